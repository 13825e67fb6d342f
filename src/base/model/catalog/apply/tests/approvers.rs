//! Who counts as a second person, and which changes wait for one.

use serde_json::{Value, json};

use super::*;
use crate::catalog::tables::change_requests::RequestState;
use crate::identity::ExternalIdentity;

fn local(user: &str) -> Actor {
    Actor::Administrator {
        name: name(user),
        token: name(user),
        secret_hash: [1; 32],
    }
}

fn external(provider: &str, user: &str, subject: &str) -> Actor {
    let identity = ExternalIdentity {
        subject: subject.to_owned(),
        groups: vec!["staff".to_owned()],
        ..ExternalIdentity::new(name(provider), name(user), UnixMillis(0))
    };
    Actor::Session(Box::new(AdminSession {
        id: [0; 16],
        user: AdminUser::External(Box::new(identity)),
        totp: None,
        started_at: UnixMillis(0),
        expires_at: UnixMillis(1000),
    }))
}

fn new_owner(user: &str) -> Transaction {
    let token = ApiToken {
        administrator: name(user).into(),
        tenants: AllowList::Any,
        secret_hash: [1; 32],
        expires_at: None,
    };
    let mut transaction = put(user, owner());
    transaction.puts.push((name(user), token.into()));
    transaction
}

fn provider(issuer: &str, role: Option<AdminRole>) -> Spec {
    let mut provider = IdentityProvider::new(ProviderSource::Oidc(OidcProvider {
        issuer: issuer.to_owned(),
        ..OidcProvider::default()
    }));
    provider.group_mappings.extend(role.map(|role| GroupMapping {
        external: "staff".to_owned(),
        groups: Vec::new(),
        admin_role: Some(role),
        tenants: AllowList::Any,
    }));
    provider.into()
}

fn turn_on() -> Transaction {
    let mut settings = Settings::default();
    settings.approval.kinds = vec![Kind::Account, Kind::Authority, Kind::Gateway];
    put("cluster", settings.into())
}

fn with_owners() -> Fixture {
    let mut fixture = Fixture::new();
    for user in ["anna", "bert"] {
        assert_eq!(fixture.apply_as_root(new_owner(user)), Outcome::Applied);
    }
    fixture
}

#[track_caller]
fn request(fixture: &mut Fixture, actor: Actor, mut transaction: Transaction) -> u64 {
    transaction.approval.reason = Some("needed".to_owned());
    assert_eq!(fixture.apply_as(actor, transaction), Outcome::Requested);
    fixture.revision
}

fn decision(request: u64, approves: bool) -> Transaction {
    Transaction {
        decision: Some(Decision { request, approves }),
        ..Transaction::default()
    }
}

fn related_to(requester: &Actor) -> Outcome {
    let requester = requester.to_string();
    Outcome::Rejected(Denial::RelatedApprover { requester }.into())
}

#[test]
fn person_is_identified_by_subject() {
    let mut fixture = with_owners();
    for id in ["sso", "twin"] {
        let spec = provider("https://sso.example", Some(AdminRole::Owner));
        assert_eq!(fixture.apply_as_root(put(id, spec)), Outcome::Applied);
    }
    let earlier = external("sso", "dora0", "1");
    assert_eq!(fixture.apply_as(earlier, new_owner("puppet")), Outcome::Applied);
    assert_eq!(fixture.apply_as_root(turn_on()), Outcome::Applied);

    let dora = external("sso", "dora", "1");
    let id = request(&mut fixture, dora.clone(), new_owner("carl"));
    for alias in [
        external("sso", "dora2", "1"),
        external("twin", "dora2", "1"),
        external("twin", "Dora@example.org", "2"),
    ] {
        let outcome = fixture.apply_as(alias, decision(id, true));
        assert_eq!(outcome, Outcome::Rejected(Denial::OwnRequest.into()));
    }
    assert_eq!(fixture.apply_as(local("puppet"), decision(id, true)), related_to(&dora));
    let erin = external("sso", "erin", "3");
    assert_eq!(fixture.apply_as(erin, decision(id, true)), Outcome::Applied);

    for (actor, expected) in [
        (external("twin", "dora2", "1"), RequestState::Withdrawn),
        (external("sso", "dora", "2"), RequestState::Rejected),
    ] {
        let id = request(&mut fixture, dora.clone(), new_owner("other"));
        assert_eq!(fixture.apply_as(actor, decision(id, false)), Outcome::Applied);
        let requests = &fixture.catalog.view.change_requests.all;
        assert_eq!(requests.get(&id).unwrap().stored_state, expected);
    }
    fixture.check_restored();
}

#[test]
fn approving_a_role_does_not_vouch_for_a_prepared_provider() {
    let mut fixture = with_owners();
    let original = put("sso", provider("https://sso.example", None));
    assert_eq!(fixture.apply_as_root(original), Outcome::Applied);
    let redirected = put("sso", provider("https://anna.example", None));
    assert_eq!(fixture.apply_as(local("anna"), redirected), Outcome::Applied);
    assert_eq!(fixture.apply_as_root(turn_on()), Outcome::Applied);
    for change in [
        put("sso", provider("https://anna.example", Some(AdminRole::Owner))),
        put("reviewed", provider("https://sso.example", None)),
        put("reviewed", provider("https://sso.example", Some(AdminRole::Owner))),
    ] {
        let id = request(&mut fixture, local("anna"), change);
        assert_eq!(fixture.apply_as(local("bert"), decision(id, true)), Outcome::Applied);
    }
    for requester in [local("anna"), external("sso", "x", "1")] {
        let id = request(&mut fixture, requester.clone(), new_owner("carl"));
        let outcome = fixture.apply_as(external("sso", "y", "2"), decision(id, true));
        assert_eq!(outcome, related_to(&requester));
    }
    let id = request(&mut fixture, external("reviewed", "x", "1"), new_owner("carl"));
    let outcome = fixture.apply_as(external("reviewed", "y", "2"), decision(id, true));
    assert_eq!(outcome, Outcome::Applied);
}

#[test]
fn turning_approval_on_needs_an_approver_and_revokes_join_tokens() {
    // The fixture's own owner has no credential.
    let mut fixture = Fixture::new();
    assert_eq!(fixture.apply_as_root(new_owner("anna")), Outcome::Applied);
    let mut with_puppet = new_owner("puppet");
    with_puppet.puts.extend(turn_on().puts);
    for change in [turn_on(), with_puppet] {
        let outcome = fixture.apply_as(local("anna"), change);
        assert_eq!(outcome, Outcome::Rejected(Violation::NoApprover.into()));
    }
    let token = JoinToken {
        issuer: local("anna"),
        expires_at: UnixMillis(1000),
    };
    for change in [new_owner("bert"), put("join", token.into()), turn_on()] {
        assert_eq!(fixture.apply_as_root(change), Outcome::Applied);
    }
    assert!(fixture.catalog.view.join_tokens.is_empty());
}

/// Returns the transaction that replaces top-level `fields` of an object.
fn edit(fixture: &Fixture, kind: Kind, object: &str, fields: Value) -> Transaction {
    let mut value = fixture.catalog.view.object(&key(kind, object)).unwrap().spec.to_value();
    for (field, new) in fields.as_object().unwrap() {
        value[field.as_str()] = new.clone();
    }
    put(
        object,
        kind.deserialize_spec(&value).map_err(SpecError::into_inner).unwrap(),
    )
}

fn waits(fixture: &Fixture, transaction: &Transaction, at: UnixMillis) -> bool {
    let mut command = Command {
        actor: local("anna"),
        from: None,
        at,
        transaction: transaction.clone(),
    };
    command.transaction.approval.reason = Some("needed".to_owned());
    let outcome = Catalog::dry_run(&fixture.catalog.view, &command.encode());
    assert!(!matches!(outcome, Outcome::Rejected(_)), "{outcome:?}");
    outcome == Outcome::Requested
}

#[test]
fn revocations_never_wait_and_what_decides_administrators_always_does() {
    let mut fixture = with_owners();
    let acme = Account {
        password: Some(PasswordHash("hash".to_owned())),
        keys: vec![AuthorizedKey {
            key: "key".to_owned(),
            comment: String::new(),
            expires_at: None,
        }],
        ..Account::default()
    };
    let authority = Authority {
        revoked_serials: vec![1],
        ..Authority::default()
    };
    for change in [
        put("acme", acme.into()),
        put("ca", authority.into()),
        put("dmz", Gateway::default().into()),
        put("sso", provider("https://sso.example", None)),
        turn_on(),
    ] {
        assert_eq!(fixture.apply_as_root(change), Outcome::Applied);
    }
    let now = UnixMillis(100);
    #[rustfmt::skip]
    let edits = [
        (Kind::Administrator, "bert", json!({"enabled": false}), false),
        (Kind::Administrator, "bert", json!({"enabled": false, "password": "hash"}), true),
        (Kind::ApiToken, "anna", json!({"administrator": "bert"}), true),
        (Kind::Account, "acme", json!({"keys": []}), false),
        (Kind::Account, "acme", json!({"password": null, "enabled": false}), false),
        (Kind::Account, "acme", json!({"keys": [{"key": "other"}]}), true),
        (Kind::Account, "acme", json!({"keys": [], "password": "other"}), true),
        (Kind::Authority, "ca", json!({"revoked_serials": [1, 2]}), false),
        (Kind::Authority, "ca", json!({"revoked_serials": [2]}), true),
        (Kind::Gateway, "dmz", json!({"enabled": false}), false),
        (Kind::IdentityProvider, "sso", json!({"issuer": "https://anna.example"}), true),
        (Kind::Settings, "cluster", json!({"admin_session_lifetime": "30d"}), true),
        (Kind::Settings, "cluster", json!({"throttle": {"max_failures_per_address": 0}}), true),
        (Kind::Settings, "cluster", json!({"organization": "Example"}), false),
        (Kind::Storage, "files", json!({"root": "/home"}), true),
        (Kind::Storage, "files", json!({"read_only": true}), false),
    ];
    for (kind, object, fields, expected) in edits {
        let change = edit(&fixture, kind, object, fields);
        assert_eq!(waits(&fixture, &change, now), expected, "{change:?}");
    }
    assert!(!waits(&fixture, &delete(Kind::ApiToken, "bert"), now));
    assert!(waits(&fixture, &put("finance", Tenant::default().into()), now));

    // Removing the key of an inactive account would make its password work again.
    let limit = edit(&fixture, Kind::Settings, "cluster", json!({"max_inactivity": "1d"}));
    assert_eq!(fixture.apply_as_root(limit), Outcome::Applied);
    let removal = edit(&fixture, Kind::Account, "acme", json!({"keys": []}));
    assert!(!waits(&fixture, &removal, now));
    assert!(waits(&fixture, &removal, UnixMillis(3 * 86_400_000)));
}

#[test]
fn directory_owners_maintain_their_provider_and_lose_their_role_at_once() {
    let mut fixture = with_owners();
    let at = |issuer: &str| put("sso", provider(issuer, Some(AdminRole::Owner)));
    for change in [at("https://old.example"), turn_on()] {
        assert_eq!(fixture.apply_as_root(change), Outcome::Applied);
    }
    for change in [at("https://new.example"), new_owner("carl")] {
        let id = request(&mut fixture, external("sso", "dora", "1"), change);
        let outcome = fixture.apply_as(external("sso", "erik", "2"), decision(id, true));
        assert_eq!(outcome, Outcome::Applied);
    }
    let now = UnixMillis(100);
    assert!(!waits(
        &fixture,
        &put("sso", provider("https://new.example", None)),
        now
    ));
    assert!(waits(
        &fixture,
        &put("sso", provider("https://anna.example", None)),
        now
    ));
}

#[test]
fn role_in_a_further_tenant_is_a_further_role() {
    let with = |role: &str, tenants: Value| {
        let mapping = json!({"external": "staff", "admin_role": role, "tenants": tenants});
        let mut provider = IdentityProvider::new(ProviderSource::Oidc(OidcProvider::default()));
        provider.group_mappings.push(serde_json::from_value(mapping).unwrap());
        provider
    };
    let old = with("auditor", json!(["sandbox"]));
    for (role, tenants, expected) in [
        ("viewer", json!(["sandbox"]), false),
        ("operator", json!(["sandbox"]), true),
        ("auditor", json!(["sandbox", "finance"]), true),
        ("viewer", json!("any"), true),
    ] {
        let new = with(role, tenants);
        assert_eq!(new.grants_roles_beyond(&old), expected, "{new:?}");
        assert!(!new.grants_roles_beyond(&with("owner", json!("any"))));
    }
}

#[test]
fn removing_a_role_waits_if_a_wider_one_takes_its_place() {
    let mut fixture = with_owners();
    let narrow = json!({"external": "a", "admin_role": "operator", "tenants": ["finance"]});
    let wide = json!({"external": "b", "admin_role": "auditor"});
    let map = |fixture: &Fixture, mappings: Value| {
        edit(
            fixture,
            Kind::IdentityProvider,
            "sso",
            json!({"group_mappings": mappings}),
        )
    };
    for change in [
        put("finance", Tenant::default().into()),
        put("sso", provider("https://sso.example", None)),
    ] {
        assert_eq!(fixture.apply_as_root(change), Outcome::Applied);
    }
    for change in [map(&fixture, json!([narrow, wide])), turn_on()] {
        assert_eq!(fixture.apply_as_root(change), Outcome::Applied);
    }
    assert!(waits(&fixture, &map(&fixture, json!([wide])), UnixMillis(100)));
    assert!(!waits(&fixture, &map(&fixture, json!([narrow])), UnixMillis(100)));
}

#[test]
fn person_is_recognized_by_email_address() {
    let with_email = |user: &str, email: &str| {
        let mut actor = external("sso", user, user);
        if let Actor::Session(session) = &mut actor
            && let AdminUser::External(identity) = &mut session.user
        {
            identity.email = Some(email.to_owned());
        }
        actor
    };
    let mut fixture = with_owners();
    for change in [
        put("sso", provider("https://sso.example", Some(AdminRole::Owner))),
        turn_on(),
    ] {
        assert_eq!(fixture.apply_as_root(change), Outcome::Applied);
    }
    let id = request(&mut fixture, with_email("dora", "d@example.org"), new_owner("carl"));
    for (email, expected) in [
        ("D@Example.org", Outcome::Rejected(Denial::OwnRequest.into())),
        ("e@example.org", Outcome::Applied),
    ] {
        assert_eq!(
            fixture.apply_as(with_email("erin", email), decision(id, true)),
            expected
        );
    }
}
