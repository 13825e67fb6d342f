//! The AS2 settings of a partner.

use argosy_model::catalog::tables::as2_messages::{As2Op, As2State};
use serde_json::{Value, json};

use super::*;

fn put_acme(spec: Value) -> Transaction {
    put("acme", Kind::Partner.deserialize_spec(&spec).unwrap())
}

fn settings() -> Value {
    json!({"local_name": "US", "partner_name": "ACME"})
}

fn with_acme() -> Fixture {
    let mut fixture = Fixture::new();
    assert_eq!(
        fixture.apply_as_root(put_acme(json!({"as2": settings()}))),
        Outcome::Applied
    );
    fixture
}

#[test]
fn operator_changes_a_partner_but_not_its_as2_settings() {
    let mut fixture = with_acme();
    let token = json!({"administrator": "olga", "secret_hash": "00".repeat(32)});
    for (kind, spec) in [
        (Kind::Administrator, json!({"role": "operator"})),
        (Kind::ApiToken, token),
    ] {
        let change = put("olga", kind.deserialize_spec(&spec).unwrap());
        assert_eq!(fixture.apply_as_root(change), Outcome::Applied);
    }
    let operator = Actor::Administrator {
        name: name("olga"),
        token: name("olga"),
        secret_hash: [0; 32],
    };
    for change in [
        put_acme(json!({})),
        put_acme(json!({"as2": {"local_name": "US", "partner_name": "OTHER"}})),
        put_acme(json!({"as2": settings(), "tenant": "farm"})),
        delete(Kind::Partner, "acme"),
    ] {
        let denial = Denial::As2ByOperator { partner: name("acme") };
        assert_eq!(
            fixture.apply_as(operator.clone(), change),
            Outcome::Rejected(denial.into())
        );
    }
    let disable = put_acme(json!({"as2": settings(), "enabled": false}));
    assert_eq!(fixture.apply_as(operator, disable), Outcome::Applied);
}

#[test]
fn two_partners_cannot_have_the_same_pair_of_names() {
    let mut fixture = with_acme();
    let put_other = |settings| {
        let spec = Kind::Partner.deserialize_spec(&json!({"as2": settings}));
        put("other", spec.unwrap())
    };

    let outcome = fixture.apply_as_root(put_other(settings()));
    assert_eq!(outcome, Outcome::Rejected(Violation::As2NamesTaken.into()));

    let outcome = fixture.apply_as_root(put_other(json!({"local_name": "EU", "partner_name": "ACME"})));
    assert_eq!(outcome, Outcome::Applied);
}

#[test]
fn transfer_sends_only_to_a_partner_with_as2_settings() {
    let mut fixture = with_acme();
    let spec = json!({"source": {"storage": "files", "path": "/out"}, "destinations": [{"as2_partner": "acme"}]});
    let send = put("send", Kind::Transfer.deserialize_spec(&spec).unwrap());
    let violation = Violation::NoAs2Settings {
        transfer: name("send"),
        partner: name("acme"),
    };
    let refused = Outcome::Rejected(violation.into());
    for (change, expected) in [
        (send.clone(), &Outcome::Applied),
        (put_acme(json!({})), &refused),
        (delete(Kind::Transfer, "send"), &Outcome::Applied),
        (put_acme(json!({})), &Outcome::Applied),
        (send, &refused),
    ] {
        assert_eq!(&fixture.apply_as_root(change), expected);
    }
}

#[test]
fn messages_outlast_the_as2_settings_but_not_the_partner() {
    let mut fixture = with_acme();
    let operation = As2Op {
        key: (name("acme"), "1".to_owned()),
        expected: None,
        state: Some(As2State::Outbound(Default::default())),
    };
    let record = Transaction {
        operational: vec![OperationalOp::As2(Box::new(operation))],
        ..Transaction::default()
    };
    for (change, is_kept) in [
        (record, true),
        (put_acme(json!({})), true),
        (delete(Kind::Partner, "acme"), false),
    ] {
        assert_eq!(fixture.apply_as_root(change), Outcome::Applied);
        assert_eq!(
            fixture.catalog.view.operational.as2_messages.has_any_of(&name("acme")),
            is_kept
        );
    }
}
