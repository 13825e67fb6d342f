//! The import of partners, and the actions on a selection of them.

use regex::Regex;
use serde_json::json;

use super::{Client, Console, HOSTILE};
use crate::support::{Cluster, concurrent_guard};

const IMPORT: &str = "/console/partner-import";
const LIST: &str = "/console/partners";

/// Submits a form, and then confirms its dialog. Returns the last response.
fn review_and_confirm(client: &Client, path: &str, fields: &[(&str, &str)]) -> String {
    let dialog = client.post(path, fields).assert_ok().text();
    let button = Regex::new(r#"name="confirm" value="(\w+)""#).unwrap();
    let found = button.captures(&dialog).expect(&dialog);

    let mut confirmed = fields.to_vec();
    confirmed.push(("confirm", &found[1]));
    client.post(path, &confirmed).assert_ok().text()
}

#[test]
#[ignore = "full: slow"]
fn partners_are_imported_and_changed_together() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let operator = Client::sign_in(&cluster, "operator");
    let viewer = Client::sign_in(&cluster, "viewer");
    let read = |name: &str| {
        cluster
            .api(0)
            .get(&format!("/api/v1/partners/{name}"))
            .assert_ok()
            .json()
    };

    let example = operator.get(&format!("{IMPORT}/example")).assert_ok().text();
    let file = format!("{example}x/{HOSTILE},,,,\n");
    let form = [("csv", file.as_str()), ("storage", "files"), ("login", "password")];
    assert_eq!(viewer.post(IMPORT, &form).status, 403);

    let preview = operator.post(IMPORT, &form).assert_ok().text();
    assert!(
        preview.contains("Import 2 partners") && preview.contains("Left out"),
        "{preview}"
    );
    assert!(!preview.contains("<img src=x"), "{preview}");
    cluster.api(0).get("/api/v1/partners/northwind").assert_problem(&[404]);

    let result = review_and_confirm(&operator, IMPORT, &form);
    assert_eq!(result.matches("<span class=\"copy\">").count(), 2, "{result}");
    assert_eq!(read("northwind")["spec"]["folders"][0]["path"], "/partners/northwind");

    let repeated = operator.post(IMPORT, &form).assert_ok().text();
    assert_eq!(repeated.matches(">Rejected<").count(), 2, "{repeated}");
    assert!(!repeated.contains("name=\"confirm\""), "{repeated}");

    let list = viewer
        .get(&format!("{LIST}?connection=login&q=traders"))
        .assert_ok()
        .text();
    assert!(
        list.contains("Northwind Traders") && !list.contains("tailspin"),
        "{list}"
    );

    let selection = [("partner", "northwind"), ("partner", "tailspin")];
    let with_action = |action: &'static str| [selection[0], selection[1], ("action", action)];
    for (action, field, expected) in [
        ("disable", "enabled", false),
        ("enable", "enabled", true),
        ("pause", "paused", true),
        ("resume", "paused", false),
    ] {
        assert_eq!(viewer.post(LIST, &with_action(action)).status, 403, "{action}");
        review_and_confirm(&operator, LIST, &with_action(action));

        let partners = ["northwind", "tailspin"].map(read);
        assert_eq!(partners[0]["revision"], partners[1]["revision"], "{action}");
        assert!(
            partners.iter().all(|partner| partner["spec"][field] == json!(expected)),
            "{action}"
        );
    }

    assert_eq!(operator.post(LIST, &with_action("dismiss")).status, 303);
    let redirect = viewer.post(LIST, &with_action("export"));
    let export = viewer.get(redirect.header("location").unwrap()).assert_ok().text();
    assert_eq!(export.matches("kind: account").count(), 2, "{export}");
}

#[test]
#[ignore = "full: starts Chromium"]
fn file_is_imported_and_a_selection_paused_in_the_browser() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let file = cluster.path("partners.csv");
    std::fs::write(&file, "name;company\nacme;Acme Corp\nbolt;Bolt Ltd\n").unwrap();

    let mut console = Console::sign_in(&cluster, "operator");
    console.open(IMPORT);
    console.pick_files("#csv-file", &[file.as_path()]);
    console.wait_until("document.querySelector('#csv').value.includes('Bolt')");
    console.click_text("Review");
    console.wait_for_text("Import 2 partners");
    console.assert_accessible();
    console.click_text("Import");
    console.wait_for_text("Created 2 partners");
    console.assert_accessible();

    console.click_text("Done");
    console.wait_for_text("Any connection");
    console.click_text("Select all");
    console.assert_accessible();
    console.screenshots("partner-selection");
    console.click_text("Continue");
    console.wait_for_text("Pause the deliveries to 2 partners");
    console.click_text("Save");
    console.wait_until("document.querySelector('tbody')?.innerText.match(/Paused/g)?.length === 2");
}
