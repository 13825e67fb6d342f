//! Files pass from one partner to another only if one of them says so.

use serde_json::{Value, json};

use super::*;

fn change(kind: Kind, text: &str, spec: Value) -> Transaction {
    put(text, kind.deserialize_spec(&spec).unwrap())
}

fn at(path: &str) -> Value {
    json!({ "storage": "files", "path": path })
}

fn route(text: &str, from: Value, to: Value) -> Transaction {
    change(Kind::Transfer, text, json!({ "source": from, "destinations": [to] }))
}

fn partner(text: &str, shares_with: Value) -> Transaction {
    change(
        Kind::Partner,
        text,
        json!({ "folders": [at(&format!("/p/{text}"))], "shares_files_with": shares_with }),
    )
}

fn mount(folder: &str, operation: &str) -> Value {
    json!({ "path": "/m", "storage": "files", "folder": folder, "grants": [{ "path": "/m", "allow": [operation] }] })
}

fn login(text: &str, fields: Value) -> Transaction {
    let mut spec = fields;
    spec["partner"] = json!(text);
    change(Kind::Account, text, spec)
}

/// Each list of changes is harmless until the last one.
fn crossings() -> Vec<Vec<Transaction>> {
    let alias = |root: &str| change(Kind::Storage, "alias", json!({ "type": "posix", "root": root }));
    let on_alias = json!({ "storage": "alias", "path": "/ACME/in" });
    let server = json!({ "type": "sftp", "host": "b", "username": "us", "partner": "bolt" });
    let group = |mounts: Value| change(Kind::Group, "g", json!({ "mounts": mounts }));

    let mut archiving = mount("/hub", "list");
    archiving["after_download"] = json!({ "action": "archive", "archive": "/m/done" });
    let reader = |folder: &str| login("bolt", json!({ "mounts": [mount(folder, "read")] }));
    let dated = json!({ "storage": "files", "path": "/hub", "name": "{date:%D}{name}" });

    vec![
        vec![reader("/hub/done"), login("acme", json!({ "mounts": [archiving] }))],
        vec![reader("/hub/Jan"), route("a", at("/p/acme"), at("/hub/{date:%b}"))],
        vec![reader("/hub/01"), route("a", at("/p/acme"), dated)],
        vec![route("a", at("/p/acme/in"), at("/p/bolt/out"))],
        vec![
            route("a", at("/p/acme/in"), at("/hub")),
            route("b", at("/hub"), at("/p/bolt")),
        ],
        vec![
            route("b", at("/hub/{date:%Y}"), at("/p/bolt")),
            route("a", at("/p/acme"), at("/hub/2027")),
        ],
        vec![alias("/other"), route("a", on_alias, at("/p/bolt")), alias("/srv/p")],
        vec![
            change(Kind::Storage, "b", server),
            route("a", at("/p/acme"), json!({ "storage": "b" })),
        ],
        vec![login("bolt", json!({ "mounts": [mount("/p/acme/in", "read")] }))],
        vec![
            login("acme", json!({ "mounts": [mount("/hub", "write")] })),
            login("bolt", json!({ "mounts": [mount("/hub", "read")] })),
        ],
        vec![
            group(json!([])),
            login("bolt", json!({ "groups": ["g"] })),
            group(json!([mount("/p", "read")])),
        ],
        vec![
            group(json!([])),
            change(Kind::Group, "child", json!({ "groups": ["g"] })),
            login("bolt", json!({ "groups": ["child"] })),
            group(json!([mount("/p", "read")])),
        ],
    ]
}

fn with_partners() -> Fixture {
    let mut fixture = Fixture::new();
    for text in ["acme", "bolt"] {
        assert_eq!(fixture.apply_as_root(partner(text, json!([]))), Outcome::Applied);
    }
    fixture
}

#[test]
fn route_between_partners_needs_the_consent_of_one() {
    let is_refused = |outcome| {
        matches!(
            outcome,
            Outcome::Rejected(Rejection::Invalid(Violation::FilesCross { .. }))
        )
    };

    for mut changes in crossings() {
        let mut fixture = with_partners();
        let last = changes.pop().unwrap();
        for harmless in changes {
            assert_eq!(fixture.apply_as_root(harmless), Outcome::Applied, "{last:?}");
        }
        assert!(is_refused(fixture.apply_as_root(last.clone())), "{last:?}");

        for allowed in [partner("acme", json!(["bolt"])), last.clone()] {
            assert_eq!(fixture.apply_as_root(allowed), Outcome::Applied, "{last:?}");
        }
        assert!(
            is_refused(fixture.apply_as_root(partner("acme", json!([])))),
            "{last:?}"
        );
    }
}

#[test]
fn partners_can_read_the_same_folder_and_deliver_to_the_same_one() {
    let mut fixture = with_partners();
    for text in ["acme", "bolt"] {
        for transaction in [
            login(text, json!({ "mounts": [mount("/prices", "read")] })),
            route(text, at(&format!("/p/{text}/in")), at("/erp")),
        ] {
            assert_eq!(fixture.apply_as_root(transaction), Outcome::Applied);
        }
    }
}

#[test]
fn account_or_folder_passes_to_another_partner_only_with_consent() {
    let account = |partner: Option<&str>| change(Kind::Account, "edi", json!({ "partner": partner }));
    let release = change(Kind::Partner, "acme", json!({}));
    let adopt = |path: &str| change(Kind::Partner, "bolt", json!({ "folders": [at(path)] }));

    for (harmless, last) in [
        (vec![account(Some("acme"))], account(Some("bolt"))),
        (vec![account(Some("acme")), account(None)], account(Some("bolt"))),
        (vec![release.clone()], adopt("/p/acme/in")),
        (vec![release], adopt("/p")),
    ] {
        let mut fixture = with_partners();
        for transaction in harmless {
            assert_eq!(fixture.apply_as_root(transaction), Outcome::Applied);
        }

        assert!(matches!(
            fixture.apply_as_root(last.clone()),
            Outcome::Rejected(Rejection::Invalid(
                Violation::AccountOfOtherPartner { .. } | Violation::FolderOfOtherPartner { .. }
            ))
        ));

        let consent = change(Kind::Partner, "acme", json!({ "shares_files_with": ["bolt"] }));
        for allowed in [consent, last] {
            assert_eq!(fixture.apply_as_root(allowed), Outcome::Applied);
        }
    }
}

#[test]
fn releases_and_quotas_cannot_be_bypassed_in_any_order() {
    let transfer = |text: &str, from: &str, to: &str, mut spec: Value| {
        spec["source"] = at(from);
        spec["destinations"] = json!([at(to)]);
        change(Kind::Transfer, text, spec)
    };
    let held = transfer("pay", "/pay", "/p/bolt/out", json!({ "require_release": true }));
    let unzip = json!({ "partner": "acme", "steps": [{ "type": "unzip" }] });
    let quota = json!({ "folders": [at("/p/acme")], "quota_size": "1MiB" });

    let is_bypassed: fn(&Violation) -> bool = |violation| matches!(violation, Violation::ReleaseBypassed { .. });
    let cases = [
        (
            vec![held.clone(), route("other", at("/x"), at("/p/bolt/out"))],
            is_bypassed,
        ),
        (
            vec![held, login("bolt", json!({ "mounts": [mount("/pay", "read")] }))],
            |violation| matches!(violation, Violation::HeldFilesExposed { .. }),
        ),
        (
            vec![
                change(Kind::Partner, "acme", quota),
                transfer("unzip", "/p/acme/in", "/erp", unzip),
                route("other", at("/p/bolt/in"), at("/erp/bolt")),
            ],
            |violation| matches!(violation, Violation::UnpackingFolderShared { .. }),
        ),
    ];

    for (mut changes, is_expected) in cases {
        for _ in 0..changes.len() {
            changes.rotate_left(1);
            let (last, harmless) = changes.split_last().unwrap();

            let mut fixture = with_partners();
            for transaction in harmless {
                assert_eq!(fixture.apply_as_root(transaction.clone()), Outcome::Applied);
            }

            let outcome = fixture.apply_as_root(last.clone());
            let is_refused = matches!(&outcome, Outcome::Rejected(Rejection::Invalid(it)) if is_expected(it));
            assert!(is_refused, "{last:?}: {outcome:?}");
        }
    }
}

#[test]
fn account_does_not_pass_to_a_new_partner_of_the_same_name() {
    let account = |partner: Option<&str>| change(Kind::Account, "edi", json!({ "partner": partner }));
    let deletion = Transaction {
        deletes: vec![ObjectKey::new(Kind::Partner, &Name::parse("cora").unwrap())],
        ..Transaction::default()
    };

    let mut fixture = with_partners();
    let partner = change(Kind::Partner, "cora", json!({}));
    for transaction in [
        partner.clone(),
        account(Some("cora")),
        account(None),
        account(Some("cora")),
        account(None),
        deletion,
        partner,
    ] {
        assert_eq!(fixture.apply_as_root(transaction), Outcome::Applied);
    }

    assert!(matches!(
        fixture.apply_as_root(account(Some("cora"))),
        Outcome::Rejected(Rejection::Invalid(Violation::AccountOfDeletedPartner { .. }))
    ));
}
