//! The names that a tenant owns.

use serde_json::json;

use super::*;

fn tenant(text: &str) -> Transaction {
    put(text, Spec::Tenant(Tenant::default()))
}

fn account_in(tenant: Option<&str>) -> Spec {
    Spec::Account(Account {
        tenant: tenant.map(|tenant| name(tenant).into()),
        ..Account::default()
    })
}

fn group_in(tenant: Option<&str>) -> Spec {
    Spec::Group(Group {
        tenant: tenant.map(|tenant| name(tenant).into()),
        ..Group::default()
    })
}

fn partner_in(tenant: Option<&str>, local_name: &str, partner_name: &str) -> Spec {
    let spec = json!({"tenant": tenant, "as2": {"local_name": local_name, "partner_name": partner_name}});
    Spec::Partner(serde_json::from_value(spec).unwrap())
}

/// Returns an owner with a token that is limited to `farm`.
pub(super) fn limited() -> Actor {
    Actor::Administrator {
        name: name("root"),
        token: name("limited"),
        secret_hash: [0; 32],
    }
}

/// Returns a fixture with the tenants `farm` and `sales`, after `changes`.
pub(super) fn with_tenants(changes: Vec<Transaction>) -> Fixture {
    let mut fixture = Fixture::new();
    let token = Spec::ApiToken(ApiToken {
        tenants: serde_json::from_value(json!(["farm"])).unwrap(),
        administrator: name("root").into(),
        secret_hash: [0; 32],
        expires_at: None,
    });
    for change in [tenant("farm"), tenant("sales"), put("limited", token)]
        .into_iter()
        .chain(changes)
    {
        assert_eq!(fixture.apply_as_root(change), Outcome::Applied);
    }
    fixture
}

#[test]
fn tenant_creates_only_its_own_names_and_learns_of_no_others() {
    let kinds: [fn(Option<&str>) -> Spec; 2] = [account_in, group_in];
    for spec_in in kinds {
        let own = || spec_in(Some("farm"));
        let kind = own().kind();
        let mut fixture = with_tenants(vec![
            put("bob", spec_in(None)),
            put("farrn.a", spec_in(None)),
            put("sales.a", spec_in(Some("sales"))),
            put("moved", own()),
        ]);
        // `farm.a` looks like `farrn.a`, which must not show.
        for change in [put("farm.a", own()), put("moved", own()), delete(kind, "moved")] {
            assert_eq!(fixture.apply_as(limited(), change), Outcome::Applied);
        }
        for text in [
            "bob",
            "b\u{43e}b",
            "free",
            "moved",
            "sales.a",
            "sales.b",
            "Farm.b",
            "farm",
            "farm.",
            "farmer.a",
        ] {
            let denial = Denial::NameOutsideTenant {
                key: key(kind, text),
                tenant: name("farm"),
            };
            assert_eq!(
                fixture.apply_as(limited(), put(text, own())),
                Outcome::Rejected(denial.into())
            );
        }
        for text in ["bob", "free", "sales.a", "sales.b"] {
            let mut probe = put("farm.a", own());
            probe.expected.push((key(kind, text), Precondition::Absent));
            for change in [probe, delete(kind, text)] {
                let missing = Rejection::PreconditionFailed {
                    key: key(kind, text),
                    current: None,
                };
                assert_eq!(fixture.apply_as(limited(), change), Outcome::Rejected(missing));
            }
        }
    }
}

#[test]
fn owner_cannot_give_away_the_names_of_a_tenant() {
    let mut fixture = with_tenants(vec![put("farm.a", account_in(Some("farm")))]);
    for other in [None, Some("sales")] {
        let names = ["farm.a", "farm.b", "FARM.b", "f\u{430}rm.b", "farm\u{2024}b"];
        let accounts = names.map(|text| (text, account_in(other)));
        for (text, spec) in accounts
            .into_iter()
            .chain([("acme", partner_in(other, "farm.US", "ACME"))])
        {
            let violation = Violation::ReservedName {
                key: key(spec.kind(), text),
                tenant: name("farm"),
            };
            assert_eq!(
                fixture.apply_as_root(put(text, spec)),
                Outcome::Rejected(violation.into())
            );
        }
    }
}

#[test]
fn new_tenant_gets_no_name_of_another() {
    let mut service = Service::sftp(22, Vec::new());
    service.accounts = serde_json::from_value(json!(["old.gone"])).unwrap();
    let mut fixture = with_tenants(vec![
        put("HR.bob", account_in(None)),
        put("acme", partner_in(None, "edi.example.org", "ACME")),
        put("sftp", Spec::Service(service)),
    ]);
    let reserved = |kind: Kind, text: &str, owner: &str| Violation::ReservedName {
        key: key(kind, text),
        tenant: name(owner),
    };
    let confusable = Violation::ConfusableName {
        key: key(Kind::Tenant, "farrn"),
        other: name("farm"),
    };
    let listed = Violation::ReservedNameListed {
        key: key(Kind::Account, "old.gone"),
        by: key(Kind::Service, "sftp"),
    };
    for (text, violation) in [
        ("farm.east", Violation::TenantName),
        ("Farm", Violation::TenantName),
        ("bob@example", Violation::TenantName),
        ("farrn", confusable),
        ("hr", reserved(Kind::Account, "HR.bob", "hr")),
        ("edi", reserved(Kind::Partner, "acme", "edi")),
        ("old", listed),
    ] {
        assert_eq!(fixture.apply_as_root(tenant(text)), Outcome::Rejected(violation.into()));
    }
    let mut together = tenant("hr");
    together.puts.push((name("HR.bob"), account_in(Some("hr"))));
    assert_eq!(fixture.apply_as_root(together), Outcome::Applied);
}

#[test]
fn tenant_chooses_only_its_own_as2_names() {
    let mut fixture = with_tenants(vec![
        put("central", partner_in(None, "US", "BANK")),
        put("moved", partner_in(Some("farm"), "US", "ACME")),
    ]);
    for (text, local_name, partner_name, is_allowed) in [
        ("farm.a", "US", "BANK", false),
        ("farm.a", "US", "FREE", false),
        ("farm.a", "sales.US", "FREE", false),
        ("moved", "US", "FREE", false),
        ("moved", "US", "ACME", true),
        ("farm.a", "farm.US", "BANK", true),
    ] {
        let denial = Denial::As2NameOutsideTenant {
            local_name: local_name.to_owned(),
            tenant: name("farm"),
        };
        let expected = if is_allowed {
            Outcome::Applied
        } else {
            Outcome::Rejected(denial.into())
        };
        let change = put(text, partner_in(Some("farm"), local_name, partner_name));
        assert_eq!(fixture.apply_as(limited(), change), expected);
    }
}

#[test]
fn object_with_records_can_leave_a_tenant_but_enter_none() {
    let move_to = |tenant: Option<&str>| put("acme", partner_in(tenant, "US", "ACME"));
    let mut fixture = with_tenants(vec![move_to(Some("farm"))]);
    let violation = Violation::MovesRecords {
        key: key(Kind::Partner, "acme"),
    };
    let refused = Outcome::Rejected(violation.into());
    for (change, expected) in [
        (move_to(Some("sales")), &refused),
        (move_to(None), &Outcome::Applied),
        (move_to(Some("sales")), &refused),
        (delete(Kind::Partner, "acme"), &Outcome::Applied),
        (move_to(Some("sales")), &Outcome::Applied),
    ] {
        assert_eq!(&fixture.apply_as_root(change), expected);
    }
}

#[test]
fn storage_of_a_tenant_reveals_and_blocks_no_home_outside_it() {
    let remote = |tenant: Option<&str>| {
        let spec = json!({"type": "sftp", "tenant": tenant, "host": "same", "username": "user", "required": false});
        Spec::Storage(serde_json::from_value(spec).unwrap())
    };
    let user = |tenant: Option<&str>, storage: &str, folder: &str| {
        let spec = json!({"tenant": tenant, "home": {"storage": storage, "folder": folder}});
        Spec::Account(serde_json::from_value(spec).unwrap())
    };
    let tenants = [None, Some("farm"), Some("sales")];
    for first in tenants {
        for second in tenants {
            let mut fixture = with_tenants(vec![
                put("first", remote(first)),
                put("second", remote(second)),
                put("outer", user(first, "first", "/acme")),
            ]);
            let outcome = fixture.apply_as_root(put("inner", user(second, "second", "/acme/in")));
            assert_eq!(outcome == Outcome::Applied, first != second, "{first:?}, {second:?}");
        }
    }
}
