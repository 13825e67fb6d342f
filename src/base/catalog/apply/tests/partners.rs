//! What can belong to a partner, and what disabling and enabling it does.

use argosy_model::catalog::tables::suspensions::Suspension;
use serde_json::{Value, json};

use super::*;
use crate::testing::LocalCatalog;

fn set(kind: Kind, text: &str, spec: Value) -> Transaction {
    put(text, kind.deserialize_spec(&spec).unwrap())
}

fn enable(enabled: bool) -> Transaction {
    set(Kind::Partner, "acme", json!({"enabled": enabled}))
}

fn member(text: &str) -> Transaction {
    set(Kind::Account, text, json!({"partner": "acme"}))
}

#[track_caller]
fn apply_all(fixture: &mut Fixture, changes: impl IntoIterator<Item = Transaction>) {
    for change in changes {
        assert_eq!(fixture.apply_as_root(change), Outcome::Applied);
    }
}

fn add_administrator(fixture: &mut Fixture, user: &str, role: &str) -> Actor {
    let token = ApiToken {
        administrator: name(user).into(),
        tenants: AllowList::Any,
        secret_hash: [1; 32],
        expires_at: None,
    };
    apply_all(
        fixture,
        [
            set(Kind::Administrator, user, json!({"role": role})),
            put(user, token.into()),
        ],
    );
    Actor::Administrator {
        name: name(user),
        token: name(user),
        secret_hash: [1; 32],
    }
}

#[test]
fn objects_of_a_partner_stay_within_its_boundaries() {
    let mut fixture = Fixture::new();
    let in_tenant = set(Kind::Partner, "unit.acme", json!({"tenant": "unit"}));
    apply_all(
        &mut fixture,
        [enable(true), put("unit", Tenant::default().into()), in_tenant],
    );
    let certificate = Certificate {
        partner: Some(name("unit.acme").into()),
        ..Certificate::default()
    };
    let folder = Storage {
        partner: Some(name("acme").into()),
        ..Storage::in_folder("/srv")
    };
    let numbers = 0..=argosy_model::catalog::limits::MAX_PARTNER_OBJECTS;
    let too_many = Transaction {
        puts: numbers.flat_map(|number| member(&format!("a{number}")).puts).collect(),
        ..Transaction::default()
    };
    let mut violation = |change: Transaction| match fixture.apply_as_root(change) {
        Outcome::Rejected(Rejection::Invalid(violation)) => violation,
        other => panic!("{other:?}"),
    };
    let inward = set(Kind::Account, "a", json!({"partner": "unit.acme"}));
    let outward = set(Kind::Account, "unit.a", json!({"tenant": "unit", "partner": "acme"}));
    assert!(matches!(violation(inward), Violation::RefersIntoTenant { .. }));
    assert!(matches!(violation(outward), Violation::NotShared { .. }));
    assert!(matches!(
        violation(put("tls", certificate.into())),
        Violation::PartnerInOtherTenant { .. }
    ));
    assert!(matches!(
        violation(put("files", folder.into())),
        Violation::OwnStorageOfPartner { .. }
    ));
    assert!(matches!(violation(too_many), Violation::TooManyPartnerObjects { .. }));
}

#[test]
fn disabling_a_partner_never_waits_but_enabling_does() {
    let mut fixture = Fixture::new();
    let anna = add_administrator(&mut fixture, "anna", "owner");
    add_administrator(&mut fixture, "bert", "owner");
    let turn_on = set(Kind::Settings, "cluster", json!({"approval": true}));
    apply_all(&mut fixture, [enable(true), member("a"), turn_on]);

    assert_eq!(fixture.apply_as(anna.clone(), enable(false)), Outcome::Applied);
    fixture.check_restored();

    for mut change in [enable(true), set(Kind::Account, "a", json!({}))] {
        change.approval.reason = Some("needed".to_owned());
        assert_eq!(fixture.apply_as(anna.clone(), change), Outcome::Requested);
    }
}

#[test]
fn operator_can_only_disable_a_partner_with_restricted_files() {
    let mut fixture = Fixture::new();
    let operator = add_administrator(&mut fixture, "olga", "operator");
    let restricted = Storage {
        restricted: true,
        ..Storage::in_folder("/srv")
    };
    let mut spec = account("files");
    if let Spec::Account(account) = &mut spec {
        account.partner = Some(name("acme").into());
    }
    apply_all(
        &mut fixture,
        [enable(true), put("files", restricted.into()), put("a", spec)],
    );
    assert_eq!(fixture.apply_as(operator.clone(), enable(false)), Outcome::Applied);
    let notified = json!({"enabled": false, "contacts": [{"email": "olga@example.com", "notify": true}]});
    for change in [
        enable(true),
        put("a", account("files")),
        set(Kind::Partner, "acme", notified),
    ] {
        let denial = Denial::Restricted {
            key: key(Kind::Account, "a"),
            target: key(Kind::Storage, "files"),
        };
        assert_eq!(
            fixture.apply_as(operator.clone(), change),
            Outcome::Rejected(denial.into())
        );
    }
}

#[test]
fn time_in_which_a_partner_is_disabled_does_not_count() {
    let day = |number: i64| UnixMillis(number * 86_400_000);
    let mut catalog = LocalCatalog::default();
    catalog.apply(day(0), set(Kind::Settings, "cluster", json!({"max_inactivity": "10d"})));
    catalog.apply(day(0), enable(true));
    catalog.apply(day(0), member("unused"));
    catalog.apply(day(15), member("recent"));
    catalog.apply(
        day(15),
        set(
            Kind::ExpectedFile,
            "daily",
            json!({"account": "recent", "cron": "0 6 * * *"}),
        ),
    );
    catalog.apply(day(20), enable(false));
    assert!(catalog.view().is_expected_file_suspended(&name("daily")));
    catalog.apply(day(100), enable(true));

    let view = catalog.view();
    assert_eq!(
        view.suspension(Kind::ExpectedFile, &name("daily")),
        Some(Suspension::Ended(day(100)))
    );
    for (text, at, is_locked) in [("unused", 100, true), ("recent", 110, false), ("recent", 111, true)] {
        let exceeded = view.exceeded_inactivity(&view.account(text).unwrap(), day(at));
        assert_eq!(exceeded.is_some(), is_locked, "{text} on day {at}");
    }
    catalog.apply(day(100), delete(Kind::ExpectedFile, "daily"));
    catalog.apply(day(100), delete(Kind::Account, "recent"));
    assert!(catalog.view().operational.suspensions.is_empty());
}

#[test]
fn expected_file_is_suspended_through_the_source_of_its_transfer() {
    let server = |partner: Option<&str>| {
        let spec = json!({"type": "sftp", "host": "acme.example", "username": "us", "partner": partner});
        set(Kind::Storage, "server", spec)
    };
    let pull = |storage: &str| {
        let source = json!({"storage": storage, "path": "/out"});
        let to = json!({"storage": "files", "path": "/erp"});
        set(Kind::Transfer, "pull", json!({"source": source, "destinations": [to]}))
    };
    let daily = json!({"transfer": "pull", "cron": "0 6 * * *"});

    let mut fixture = Fixture::new();
    apply_all(&mut fixture, [enable(true), server(Some("acme")), pull("server")]);

    for (change, is_suspended) in [
        (set(Kind::ExpectedFile, "daily", daily), false),
        (enable(false), true),
        (pull("files"), false),
        (pull("server"), true),
        (server(None), false),
    ] {
        apply_all(&mut fixture, [change.clone()]);
        let view = &fixture.catalog.view;
        assert_eq!(
            view.is_expected_file_suspended(&name("daily")),
            is_suspended,
            "{change:?}"
        );
    }
}
