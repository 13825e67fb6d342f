//! Removing the last entry of an allow list never lifts its restriction.

use std::collections::BTreeSet;

use argosy_api::findings::FindingCode;
use argosy_model::catalog::{SETTINGS_NAME, Transaction};
use argosy_model::schema::{for_each_node, is_allow_list, properties};

use super::*;

/// What becomes of a list without entries.
enum Empty {
    AllowsNothing,
    /// It allows nothing, and is also what an omitted list stands for.
    IsDefault,
    IsRefused,
}

/// The kind, JSON pointer and a valid entry of each allow list.
fn allow_lists() -> Vec<(Kind, &'static str, Value, Empty)> {
    use Empty::{AllowsNothing, IsDefault, IsRefused};
    let name = || json!("x");
    let network = || json!("192.0.2.0/24");
    let hours = json!({ "days": ["mon"], "from": "08:00", "to": "18:00", "time_zone": "UTC" });
    let mut lists = vec![
        (Kind::Administrator, "/tenants", name(), IsRefused),
        (Kind::ApiToken, "/tenants", name(), IsRefused),
        (Kind::Gateway, "/client_networks", network(), AllowsNothing),
        (Kind::IdentityProvider, "/allowed_groups", name(), AllowsNothing),
        (Kind::IdentityProvider, "/group_mappings/0/tenants", name(), IsRefused),
        (Kind::Partner, "/shares_files_with", name(), IsDefault),
        (Kind::Service, "/accounts", name(), AllowsNothing),
        (Kind::Service, "/identity_providers", name(), AllowsNothing),
        (Kind::Settings, "/metrics_networks", network(), AllowsNothing),
        (Kind::Tenant, "/services", name(), AllowsNothing),
        (Kind::Transfer, "/steps/0/signers", name(), IsRefused),
    ];
    for kind in [Kind::Account, Kind::Group, Kind::Service] {
        lists.extend([
            (kind, "/allowed_networks", network(), AllowsNothing),
            (kind, "/restrictions/files_allowed", json!("*.csv"), AllowsNothing),
            (kind, "/restrictions/hours", hours.clone(), AllowsNothing),
        ]);
    }
    lists
}

/// Returns a valid spec in which every allow list is omitted.
fn minimal(kind: Kind) -> Value {
    match kind {
        Kind::Administrator => json!({ "role": "operator" }),
        Kind::ApiToken => json!({ "administrator": "anna" }),
        Kind::Gateway => json!({ "address": "10.0.9.5:7500" }),
        Kind::IdentityProvider => json!({ "type": "http", "url": "https://example.org/",
            "group_mappings": [{ "external": "staff", "admin_role": "operator" }] }),
        Kind::Service => json!({ "port": 22, "host_keys": ["main"] }),
        Kind::Transfer => json!({ "source": { "storage": "a", "path": "/in" }, "destinations": [{ "storage": "b" }],
            "steps": [{ "type": "pgp-decrypt", "keys": ["ours"] }] }),
        _ => json!({}),
    }
}

/// Returns the minimal spec with `value` at `pointer`.
fn with(kind: Kind, pointer: &str, value: Value) -> Value {
    let mut spec = minimal(kind);
    let field = pointer
        .split('/')
        .skip(1)
        .fold(&mut spec, |parent, key| match key.parse::<usize>() {
            Ok(index) => &mut parent[index],
            Err(_) => &mut parent[key],
        });
    *field = value;
    spec
}

#[test]
fn only_any_or_the_default_allows_everything() {
    let node = TestNode::new();
    for (kind, pointer, entry, empty) in allow_lists() {
        let parse = |spec| build_one(&node, kind, SETTINGS_NAME, spec).map(|parsed| parsed.spec);
        let set = |value| parse(with(kind, pointer, value));
        let shown = |spec: Spec| spec_to_json(&spec).pointer(pointer).cloned();
        let context = format!("{kind} {pointer}");
        let default = match empty {
            Empty::IsDefault => json!([]),
            Empty::AllowsNothing | Empty::IsRefused => json!("any"),
        };
        assert_eq!(shown(parse(minimal(kind)).unwrap()), Some(default), "{context}");
        for value in [json!("any"), json!([entry])] {
            assert_eq!(shown(set(value.clone()).unwrap()), Some(value), "{context}");
        }
        let listed = set(json!([entry])).unwrap();
        let unlimited = set(json!("any")).unwrap();
        let warnings = |before: &Spec, after: &Spec| {
            let key = key(kind, SETTINGS_NAME);
            let mut view = View::default();
            view.substitute(&key, Some(before.clone())).unwrap();

            let transaction = Transaction {
                puts: vec![(key.name, after.clone())],
                ..Transaction::default()
            };
            let change = argosy_review::Change::new(view.into(), &transaction, None).unwrap();
            let mut found = argosy_review::review(&change).unwrap().findings.finish();
            found.retain(|finding| finding.code == FindingCode::RestrictionLifted);
            found
        };
        assert_eq!(warnings(&listed, &unlimited).len(), 1, "{context}");
        assert_eq!(warnings(&unlimited, &listed).len(), 0, "{context}");
        for invalid in [json!(null), json!(""), json!("all")] {
            let problem = set(invalid).unwrap_err();
            assert!(problem.detail.contains("a list or `any`"), "{context}: {problem}");
        }
        match empty {
            Empty::AllowsNothing => {
                // Defaults are left out of exports and of the stored form, so the empty list must not count as one.
                let stored = spec_without_defaults(&set(json!([])).unwrap());
                assert_eq!(stored.pointer(pointer), Some(&json!([])), "{context}");
            }
            Empty::IsDefault => assert_eq!(shown(set(json!([])).unwrap()), Some(json!([])), "{context}"),
            Empty::IsRefused => {
                let problem = set(json!([])).unwrap_err();
                assert!(problem.to_string().contains("write `any`"), "{context}: {problem}");
            }
        }
    }
}

#[test]
fn table_has_every_allow_list() {
    let mut declared = BTreeSet::new();
    for kind in Kind::ALL {
        for_each_node(&mut kind.schema().clone(), &mut |node| {
            let lists = properties(node).filter(|(_, field)| is_allow_list(field));
            declared.extend(lists.map(|(name, _)| (kind, name.clone())));
        });
    }
    let listed = allow_lists().into_iter();
    let listed = listed.map(|(kind, pointer, ..)| (kind, pointer.rsplit('/').next().unwrap().to_owned()));
    assert_eq!(BTreeSet::from_iter(listed), declared);
}

#[test]
fn refuses_what_would_allow_more_than_it_seems_to() {
    let node = TestNode::new();
    #[rustfmt::skip]
    let cases = [
        (Kind::Account, "a", json!({ "principals": null }), "spec.principals"),
        (Kind::Account, "a", json!({ "restrictions": { "hours": [{ "days": [] }] } }), "spec.restrictions.hours[0].days"),
        (Kind::Account, "a", json!({ "restrictions": { "hours": [{ "days": null }] } }), "spec.restrictions.hours[0].days"),
        (Kind::Service, "a", with(Kind::Service, "/groups", json!(["staff"])), "spec.groups"),
        (Kind::Tenant, "any", json!({}), "name"),
        (Kind::Group, "any", json!({}), "name"),
    ];
    for (kind, name, spec, field) in cases {
        let problem = build_one(&node, kind, name, spec).err().unwrap();
        assert_eq!(problem.to_json()["field"], field, "{}", problem.detail);
    }
}
