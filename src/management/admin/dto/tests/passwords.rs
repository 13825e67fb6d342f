use std::sync::Arc;

use argosy_model::catalog::Account;
use serde_json::{Value, json};

use super::*;
use crate::testing::TestNode;

fn key(name: &str) -> ObjectKey {
    ObjectKey {
        kind: Kind::Account,
        name: Name::parse(name).unwrap(),
    }
}

#[test]
fn rejects_password_that_contains_own_name() {
    let node = TestNode::new();
    let view = View::default();
    for (kind, spec) in [
        (Kind::Account, json!({"password": "long enough for Alice"})),
        (
            Kind::Administrator,
            json!({"password": "long enough for Alice", "role": "viewer"}),
        ),
    ] {
        let context = ParseContext::new(&view, &node.api.node, UnixMillis(5));
        let build_as = |name| build(&ObjectKey { kind, ..key(name) }, spec.clone(), "spec", &context).map(drop);
        let rejected = build_as("alice").unwrap_err();
        assert!(
            rejected.to_string().contains("must not contain the"),
            "{}",
            rejected.detail
        );
        build_as("bob").unwrap();
    }
}

#[test]
fn enforces_password_policy_and_lists_all_violations() {
    let node = TestNode::new();
    let build_in = |view: &View, spec: Value| {
        let context = ParseContext::new(view, &node.api.node, UnixMillis(5));
        build(&key("alice"), spec, "spec", &context).map(|built| built.spec)
    };
    let object = |name: &str, spec: Spec| {
        let mut view = View::default();
        match spec {
            Spec::Account(spec) => {
                view.accounts
                    .insert(Name::parse(name).unwrap(), Arc::new(new_object(name, spec)));
            }
            Spec::Settings(spec) => {
                view.settings
                    .insert(Name::parse(name).unwrap(), Arc::new(new_object(name, spec)));
            }
            other => panic!("{other:?}"),
        }
        view
    };
    let settings = json!({"passwords": {"min_length": 12, "min_entropy": 40, "history_count": 1}});
    let settings = Kind::Settings.deserialize_spec(&settings).unwrap();
    let mut view = object("cluster", settings);
    let rejected = build_in(&view, json!({"password": "password1"})).unwrap_err();
    for word in ["9 characters", "at least 12", "bits of entropy", "at least 40"] {
        assert!(rejected.to_string().contains(word), "{word}: {}", rejected.detail);
    }
    assert!(!rejected.to_string().contains("password1"), "{}", rejected.detail);

    let mut set = |password: &str, must_change: bool| -> Result<Account, Problem> {
        let built = build_in(
            &view,
            json!({"password": password, "password_must_change": must_change}),
        )?;
        let Spec::Account(account) = built else { panic!() };
        view.accounts = object("alice", Spec::Account(account.clone())).accounts;
        Ok(account)
    };
    let first = set("a first long phrase", true).unwrap();
    assert_eq!(first.password_state.changed_at, Some(UnixMillis(5)));
    assert!(first.password_state.must_change && first.password_state.previous_hashes.is_empty());
    let second = set("the second, longer phrase", false).unwrap();
    assert_eq!(
        second.password_state.previous_hashes,
        vec![first.password.clone().unwrap()]
    );
    // The result does not show whether a guess is the current password or an earlier one.
    let mut current = second;
    for guess in ["a first long phrase", "a first long phrase", "and yet another phrase"] {
        let next = set(guess, false).unwrap();
        assert_ne!(next.password, current.password);
        assert_eq!(next.password_state.previous_hashes, vec![current.password.unwrap()]);
        current = next;
    }
}

fn new_object<T>(name: &str, spec: T) -> Object<T> {
    Object {
        name: Name::parse(name).unwrap(),
        spec,
        revision: 1,
        id: Default::default(),
        changed_by: String::new(),
        changed_at: UnixMillis(0),
    }
}

#[test]
fn reset_revokes_self_added_keys_unless_they_are_kept() {
    let node = TestNode::new();
    let keys = [public_key(), public_key()];
    let build_in = |view: &View, mut spec: Value| {
        spec["keys"] = json!(keys);
        let now = UnixMillis(5 + view.accounts.len() as i64);
        let context = ParseContext::new(view, &node.api.node, now);
        let Spec::Account(account) = build(&key("alice"), spec, "spec", &context).unwrap().spec else {
            panic!()
        };
        account
    };

    let mut alice = build_in(&View::default(), json!({"password": "a first long phrase"}));
    let own = alice.keys[1].clone();
    alice.record_self_added(&own);

    let mut view = View::default();
    view.accounts
        .insert(key("alice").name, Arc::new(new_object("alice", alice)));

    for (spec, is_kept) in [
        (json!({"password": "and yet another phrase"}), false),
        (json!({"password": null}), false),
        (json!({"password": null, "keep_credentials": true}), true),
        (json!({"description": "unrelated"}), true),
    ] {
        let account = build_in(&view, spec.clone());
        assert_eq!(account.keys.len(), 1 + usize::from(is_kept), "{spec}");
        assert_eq!(account.keys.contains(&own), is_kept, "{spec}");
        assert_eq!(account.is_self_added(&own), is_kept, "{spec}");
    }
}

#[test]
fn api_token_expires_by_default() {
    let node = TestNode::new();
    let view = View::default();
    let context = ParseContext::new(&view, &node.api.node, UnixMillis(5));
    let key = ObjectKey::new(Kind::ApiToken, &Name::parse("ci").unwrap());

    for spec in [
        json!({"administrator": "anna"}),
        json!({"administrator": "anna", "expires_at": null}),
    ] {
        let Spec::ApiToken(token) = build(&key, spec, "spec", &context).unwrap().spec else {
            panic!()
        };
        assert!(token.expires_at.is_some());
    }
}
