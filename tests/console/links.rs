//! What a link can put into a form.

use regex::Regex;

use super::{Client, create_administrator};
use crate::support::shared_cluster;

#[test]
fn link_fills_only_the_subject_of_a_new_object() {
    let cluster = shared_cluster();
    let client = Client::sign_in(&cluster, "owner");
    let viewer = format!("administrators/{}", create_administrator(&cluster, "viewer"));
    let input = Regex::new(r#"name="(?:draft|base)" value="([^"]*)""#).unwrap();
    for (form, query, is_filled) in [
        (viewer.as_str(), "role=owner", false),
        ("settings", "mfa.required_for.0.except_networks=10.0.0.0/8", false),
        ("storages/files", "type=sftp", false),
        ("administrators/new", "role=owner", false),
        ("accounts/new", "home.folder=/&allow_nested_homes=true", false),
        (
            "event-handlers/new",
            "action.type=webhook&action.url=https://example.org/",
            false,
        ),
        ("report-schedules/new", "to=eve@example.org", false),
        ("storages/new", "type=sftp", true),
        ("expected-files/new", "account=acme", true),
        ("event-handlers/new", "recipe=siem", true),
    ] {
        let page = client
            .get(&format!("/console/resources/{form}?{query}"))
            .assert_ok()
            .text();
        let values: Vec<_> = input.captures_iter(&page).map(|found| found[1].to_owned()).collect();
        assert_eq!(values[0] != values[1], is_filled, "{form}?{query}");
    }
}

#[test]
fn link_to_a_field_opens_its_tab() {
    let cluster = shared_cluster();
    let client = Client::sign_in(&cluster, "viewer");
    let current = Regex::new(r#"name="tab" value="([^"]*)"\s+checked"#).unwrap();
    for (form, field, tab) in [
        ("settings/cluster", "mail.operators", "General"),
        ("settings/cluster", "audit.min_age", "Audit log"),
        ("settings/cluster", "unknown", "General"),
        ("storages/files", "reserve", "Advanced"),
    ] {
        let path = format!("/console/resources/{form}?field={field}");
        let page = client.get(&path).assert_ok().text();
        assert_eq!(&current.captures(&page).expect(&page)[1], tab, "{path}");
    }
}
