//! Who counts as a second person, and which changes wait for one.

use argosy_model::catalog::tables::change_requests::RequestState;
use argosy_model::identity::ExternalIdentity;
use serde_json::{Value, json};

use super::*;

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
    session(AdminUser::External(Box::new(identity)))
}

fn signed_in(fixture: &Fixture, user: &str) -> Actor {
    let revision = fixture.catalog.view.revision_of(&key(Kind::Administrator, user));
    session(AdminUser::Local {
        name: name(user),
        revision: revision.unwrap(),
    })
}

fn session(user: AdminUser) -> Actor {
    Actor::Session(Box::new(AdminSession {
        id: [0; 16],
        user,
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
        issuer: issuer.parse().unwrap(),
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
    let settings = Settings {
        approval: true,
        ..Settings::default()
    };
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

/// A step in the setup of the owners fiona and frank.
#[derive(Debug, Clone, Copy)]
enum SetupStep {
    /// Anna sets both passwords.
    Issue,
    /// Both sign in and change their password.
    Replace,
    /// Only fiona does.
    ReplaceOne,
    /// Both passwords are changed with the tokens.
    ReplaceWithTokens,
    /// The passwords that anna has set are restored on a node.
    Restore,
    /// Both sign in and create a token.
    CreateTokens,
    TurnOn,
    TurnOff,
}

fn set_password(user: &str, hash: &str) -> Transaction {
    let mut administrator = Administrator::new(AdminRole::Owner);
    administrator.password = Some(PasswordHash(hash.to_owned()));
    put(user, administrator.into())
}

fn perform(fixture: &mut Fixture, step: SetupStep) {
    for user in ["fiona", "frank"] {
        let replace = set_password(user, &fixture.revision.to_string());
        let (actor, change) = match step {
            SetupStep::ReplaceOne | SetupStep::TurnOn | SetupStep::TurnOff if user == "frank" => continue,
            SetupStep::Issue => (local("anna"), set_password(user, "issued")),
            SetupStep::Replace | SetupStep::ReplaceOne => (signed_in(fixture, user), replace),
            SetupStep::ReplaceWithTokens => (local(user), replace),
            SetupStep::Restore => (root(), set_password(user, "issued")),
            SetupStep::CreateTokens => {
                let mut change = new_owner(user);
                change.puts.retain(|(_, spec)| spec.kind() == Kind::ApiToken);
                (signed_in(fixture, user), change)
            }
            SetupStep::TurnOn => (local("anna"), turn_on()),
            SetupStep::TurnOff => (root(), put("cluster", Settings::default().into())),
        };
        assert_eq!(fixture.apply_as(actor, change), Outcome::Applied, "{step:?}");
    }
}

#[test]
fn no_approval_while_one_person_may_know_both_credentials() {
    use SetupStep::{CreateTokens, Issue, Replace, ReplaceOne, ReplaceWithTokens, Restore, TurnOff, TurnOn};
    let password: fn(&Fixture, &str) -> Actor = signed_in;
    let token: fn(&Fixture, &str) -> Actor = |_, user| local(user);
    for (steps, credential, is_approved) in [
        (vec![Issue, TurnOn], password, false),
        (vec![Issue, TurnOn, Replace], password, false),
        (vec![Issue, ReplaceOne, TurnOn], password, false),
        (vec![Issue, Replace, Issue, TurnOn], password, false),
        (vec![Issue, Replace, TurnOn, Restore], password, false),
        (vec![Issue, CreateTokens, ReplaceWithTokens, TurnOn], password, false),
        (vec![Issue, CreateTokens, Replace, TurnOn], token, false),
        (vec![Issue, CreateTokens, Replace, TurnOn], password, true),
        (vec![Issue, Replace, CreateTokens, TurnOn], token, true),
        (vec![Issue, Replace, TurnOn, Replace], password, true),
        (vec![Issue, TurnOn, TurnOff, Replace, TurnOn], password, true),
    ] {
        let mut fixture = with_owners();
        for step in &steps {
            perform(&mut fixture, *step);
        }
        let fiona = credential(&fixture, "fiona");
        let frank = credential(&fixture, "frank");
        let id = request(&mut fixture, fiona.clone(), new_owner("carl"));
        assert_eq!(fixture.apply_as(local("anna"), decision(id, true)), related_to(&fiona));
        let expected = if is_approved {
            Outcome::Applied
        } else {
            related_to(&fiona)
        };
        assert_eq!(fixture.apply_as(frank, decision(id, true)), expected, "{steps:?}");
        fixture.check_restored();
    }
}

#[test]
fn turning_approval_on_names_the_owners_who_must_change_their_password() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.apply_as_root(new_owner("anna")), Outcome::Applied);
    for (step, owners) in [(SetupStep::Issue, "fiona and frank"), (SetupStep::ReplaceOne, "frank")] {
        perform(&mut fixture, step);
        let owners = owners.to_owned();
        let expected = Outcome::Rejected(Violation::IssuedPasswords { owners }.into());
        assert_eq!(fixture.apply_as_root(turn_on()), expected);
    }
    let earlier = signed_in(&fixture, "frank");
    perform(&mut fixture, SetupStep::Replace);
    let ended = Outcome::Rejected(Denial::AdministratorChanged.into());
    assert_eq!(fixture.apply_as(earlier, turn_on()), ended);
    perform(&mut fixture, SetupStep::TurnOn);
}

#[test]
fn issued_password_does_not_relate_the_users_of_a_provider() {
    let mut fixture = with_owners();
    perform(&mut fixture, SetupStep::Issue);
    let fiona = signed_in(&fixture, "fiona");
    let change = put("sso", provider("https://sso.example", Some(AdminRole::Owner)));
    assert_eq!(fixture.apply_as(fiona, change), Outcome::Applied);
    perform(&mut fixture, SetupStep::TurnOn);
    let id = request(&mut fixture, external("sso", "dora", "1"), new_owner("carl"));
    let outcome = fixture.apply_as(external("sso", "erin", "2"), decision(id, true));
    assert_eq!(outcome, Outcome::Applied);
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
fn only_revocations_do_not_wait() {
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
        (Kind::Settings, "cluster", json!({"organization": "Example"}), true),
        (Kind::Storage, "files", json!({"root": "/home"}), true),
        (Kind::Storage, "files", json!({"read_only": true}), false),
        (Kind::Storage, "files", json!({"read_only": true, "root": "/home"}), true),
        (Kind::Storage, "files", json!({}), false),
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
fn pause_waits_only_if_it_ends_sooner() {
    let until = |end: i64| json!({"paused": false, "paused_until": UnixMillis(end)});
    let indefinite = json!({"paused": true, "paused_until": null});
    let none = json!({"paused": false, "paused_until": null});
    let route = json!({
        "source": {"storage": "files", "path": "/in"},
        "destinations": [{"storage": "files", "path": "/out"}],
    });

    for (kind, spec) in [(Kind::Transfer, route), (Kind::Partner, json!({}))] {
        let mut fixture = with_owners();
        let created = put("bank", kind.deserialize_spec(&spec).unwrap());
        assert_eq!(fixture.apply_as_root(created), Outcome::Applied);
        assert_eq!(fixture.apply_as_root(turn_on()), Outcome::Applied);

        for (old, new, expected) in [
            (none.clone(), until(200), false),
            (until(200), until(300), false),
            (until(200), indefinite.clone(), false),
            (until(50), none.clone(), false),
            (until(200), until(101), true),
            (until(200), none.clone(), true),
            (indefinite.clone(), until(300), true),
        ] {
            let earlier = edit(&fixture, kind, "bank", old.clone());
            assert_eq!(fixture.apply_as_root(earlier), Outcome::Applied);

            let change = edit(&fixture, kind, "bank", new.clone());
            assert_eq!(
                waits(&fixture, &change, UnixMillis(100)),
                expected,
                "{kind}: {old} to {new}"
            );
        }
    }
}

#[test]
fn pausing_jobs_never_waits_but_resuming_them_does() {
    let only = |operation| Transaction {
        operational: vec![operation],
        ..Transaction::default()
    };
    let mut fixture = with_owners();
    assert_eq!(fixture.apply_as_root(turn_on()), Outcome::Applied);

    let pause = only(OperationalOp::Pause {
        reason: "incident".to_owned(),
    });
    assert_eq!(fixture.apply_as(local("bert"), pause), Outcome::Applied);

    let id = request(&mut fixture, local("anna"), only(OperationalOp::Resume));
    let view = &fixture.catalog.view;
    assert!(view.operational.pause.is_some());
    assert_eq!(view.change_requests.all.get(&id).unwrap().tenants, None);
    fixture.check_restored();

    assert_eq!(fixture.apply_as(local("bert"), decision(id, true)), Outcome::Applied);
    assert!(fixture.catalog.view.operational.pause.is_none());
}

#[test]
fn nodes_and_accounts_make_their_own_changes_at_once() {
    let with_password = |hash: &str| {
        let account = Account {
            password: Some(PasswordHash(hash.to_owned())),
            ..Account::default()
        };
        put("acme", account.into())
    };
    let mut fixture = with_owners();
    for change in [turn_on(), with_password("old")] {
        assert_eq!(fixture.apply_as_root(change), Outcome::Applied);
    }

    let acme = Actor::Account {
        name: name("acme").into(),
    };
    assert_eq!(fixture.apply_as(acme, with_password("new")), Outcome::Applied);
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
