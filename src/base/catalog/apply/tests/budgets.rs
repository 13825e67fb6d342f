use argosy_model::catalog::tables::as2_messages::{As2Messages, As2Op, As2State};
use argosy_model::catalog::tables::handler_cursors::HandlerOp;
use argosy_model::catalog::tables::last_applied::SourceRecord;
use argosy_model::catalog::tables::shares::ShareOp;
use serde_json::json;

use super::shares::{only, share};
use super::*;

/// Returns a catalog with the tenant `unit`, its operator and its only account `unit.a`.
fn small_tenant() -> Fixture {
    let mut fixture = Fixture::new();
    for (kind, text, spec) in [
        (Kind::Tenant, "unit", json!({"max_accounts": 1})),
        (
            Kind::Administrator,
            "olga",
            json!({"role": "operator", "tenants": ["unit"]}),
        ),
        (Kind::ApiToken, "t", json!({"administrator": "olga"})),
        (Kind::Account, "unit.a", json!({"tenant": "unit"})),
        (Kind::Account, "alice", json!({})),
    ] {
        let spec = kind.deserialize_spec(&spec).unwrap();
        assert_eq!(fixture.apply_as_root(put(text, spec)), Outcome::Applied);
    }
    fixture
}

fn operator() -> Actor {
    Actor::Administrator {
        name: name("olga"),
        token: name("t"),
        secret_hash: [0; 32],
    }
}

fn put_group(number: usize, bytes: usize) -> Transaction {
    let group = Group {
        tenant: Some(name("unit").into()),
        description: "x".repeat(bytes),
        ..Group::default()
    };
    put(&format!("unit.g{number}"), Spec::Group(group))
}

fn put_account(bytes: usize, enabled: bool) -> Transaction {
    let account = Account {
        tenant: Some(name("unit").into()),
        description: "x".repeat(bytes),
        enabled,
        ..Account::default()
    };
    put("unit.a", Spec::Account(account))
}

fn over(fixture: &Fixture, budget: Budget) -> Outcome {
    let tenant = name("unit");
    let max = fixture.catalog.view.budget(&tenant, budget);
    Outcome::Rejected(Violation::TenantBudget { tenant, budget, max }.into())
}

/// Checks that exactly as many changes succeed as `budget` allows.
#[track_caller]
fn use_up(fixture: &mut Fixture, actor: &Actor, budget: Budget, change: impl Fn(usize) -> Transaction) {
    let max = fixture.catalog.view.budget(&name("unit"), budget);
    for number in 0..max {
        assert_eq!(fixture.apply_as(actor.clone(), change(number)), Outcome::Applied);
    }
    let outcome = fixture.apply_as(actor.clone(), change(max));
    assert_eq!(outcome, over(fixture, budget));
}

#[test]
fn full_tenant_can_shrink_and_disable_but_not_grow() {
    let mut fixture = small_tenant();
    assert!(matches!(
        fixture.apply_as(operator(), put_group(0, limits::MAX_TENANT_OBJECT_BYTES)),
        Outcome::Rejected(Rejection::Invalid(Violation::TenantObjectTooLarge { .. }))
    ));
    assert_eq!(fixture.apply_as(operator(), put_account(5_000, true)), Outcome::Applied);
    assert_eq!(fixture.apply_as_root(put_group(0, 1_200_000)), Outcome::Applied);
    let full = over(&fixture, Budget::ObjectBytes);
    for (change, expected) in [
        (put_group(1, 0), &full),
        (put_account(5_100, false), &full),
        (put_account(5_000, false), &Outcome::Applied),
        (put_group(0, 1_100_000), &Outcome::Applied),
        (delete(Kind::Group, "unit.g0"), &Outcome::Applied),
        (put_group(1, 0), &Outcome::Applied),
    ] {
        assert_eq!(&fixture.apply_as(operator(), change), expected);
    }
    fixture.check_restored();
}

#[test]
fn edits_of_a_tenant_displace_only_its_own_history() {
    let mut fixture = small_tenant();
    let of_others = fixture.catalog.history.clone();
    for edit in 0..30 {
        assert_eq!(
            fixture.apply_as(operator(), put_account(200_000 + edit, true)),
            Outcome::Applied
        );
    }
    assert!(fixture.rows.values().map(|row| row.len()).sum::<usize>() < 1_300_000);
    assert_eq!(fixture.catalog.history, of_others);
    let gaps = Vec::from_iter(fixture.catalog.view.tenant_history.complete_after());
    assert_eq!(gaps, [(&name("unit"), fixture.revision - 2)]);
    assert!(
        fixture
            .rows
            .contains_key(&history::row_key(fixture.revision - 1, history::FIRST_TENANT_INDEX))
    );
    fixture.check_restored();
}

#[test]
fn share_links_and_locks_of_a_tenant_leave_room_for_others() {
    let link = |account: &str, number: usize| {
        let mut link = share(&format!("{account}{number}"), 200);
        link.account = name(account);
        only(OperationalOp::Share(ShareOp::Create(Box::new(link))))
    };
    let lock = |account: &str, number: usize| Transaction {
        ephemeral_ops: vec![EphemeralOp::Acquire(Lock {
            token: number as u128,
            location: share("any", 0).location,
            infinite: false,
            exclusive: false,
            account: name(account).into(),
            owner: String::new(),
            until: UnixMillis(200),
        })],
        ..Transaction::default()
    };
    let mut fixture = small_tenant();
    use_up(&mut fixture, &root(), Budget::Shares, |number| link("unit.a", number));
    use_up(&mut fixture, &root(), Budget::Locks, |number| lock("unit.a", number));
    let revoke = only(OperationalOp::Share(ShareOp::Revoke(name("unit.a0"))));
    for change in [link("alice", 0), lock("alice", 10_000), revoke] {
        assert_eq!(fixture.apply_as_root(change), Outcome::Applied);
    }
}

#[test]
fn handlers_of_a_tenant_are_limited_and_share_their_dead_letters() {
    let mut fixture = small_tenant();
    let spec = json!({"tenant": "unit", "action": {"type": "webhook", "url": "https://example.org/"}});
    let spec = Kind::EventHandler.deserialize_spec(&spec).unwrap();
    use_up(&mut fixture, &operator(), Budget::Handlers, |number| {
        put(&format!("unit.h{number}"), spec.clone())
    });
    use_up(&mut fixture, &operator(), Budget::DeadLetters, |number| {
        only(OperationalOp::Handler {
            handler: name(&format!("unit.h{}", number % 2)),
            change: HandlerOp::Retry(vec![number.to_string()]),
        })
    });
}

#[test]
fn change_requests_of_a_tenant_leave_room_for_others() {
    let mut fixture = small_tenant();
    let full = over(&fixture, Budget::RequestBytes);
    let mut request = |actor: Actor, number: usize| {
        let mut transaction = put_group(number, 200_000);
        transaction.approval.reason = Some("needed".to_owned());
        let command = Command {
            from: None,
            actor,
            at: UnixMillis(100),
            transaction,
        };
        let view = fixture.catalog.view.clone();
        let stored = fixture
            .catalog
            .store_request(100 + number as u64, &command.encode(), &view);
        stored.map_or_else(Outcome::Rejected, |_| Outcome::Requested)
    };
    for number in 0..5 {
        assert_eq!(request(operator(), number), Outcome::Requested);
    }
    assert_eq!(request(operator(), 5), full);
    assert_eq!(request(root(), 6), Outcome::Requested);
}

#[test]
fn busiest_as2_partner_of_a_tenant_forgets_first() {
    let mut messages = As2Messages::default();
    let keys = [("other", "1"), ("quiet", "1"), ("busy", "1"), ("busy", "2")];
    let keys = keys.map(|(partner, id)| (name(partner), id.to_owned()));
    for key in &keys {
        let operation = As2Op {
            key: key.clone(),
            expected: None,
            state: Some(As2State::Outbound(Default::default())),
        };
        messages.apply(&operation, 1, UnixMillis(0), &mut Vec::new()).unwrap();
    }
    messages.trim(2, |partner| partner.as_str() != "other", &mut Vec::new());
    assert_eq!(keys.map(|key| messages.get(&key).is_some()), [true, true, false, true]);
}

#[test]
fn patterns_count_towards_the_objects_and_the_history_of_a_tenant() {
    let with_patterns = |group: &str, count: usize| {
        let patterns = Vec::from_iter((0..count).map(|number| format!("/^a{{2}}{number}$/")));
        let spec = json!({"tenant": "unit", "restrictions": {"files_denied": patterns}});
        put(group, Kind::Group.deserialize_spec(&spec).unwrap())
    };
    let mut fixture = small_tenant();
    let full = over(&fixture, Budget::ObjectBytes);
    assert_eq!(
        fixture.apply_as(operator(), with_patterns("unit.g", 10)),
        Outcome::Applied
    );
    assert_eq!(fixture.apply_as(operator(), with_patterns("unit.h", 10)), full);
    assert_eq!(
        fixture.apply_as(operator(), with_patterns("unit.g", 1)),
        Outcome::Applied
    );
    assert_eq!(fixture.catalog.view.tenant_history.complete_after().count(), 1);
    fixture.check_restored();
}

#[test]
fn sign_out_at_a_full_budget_ends_the_older_sessions_of_the_account() {
    let sign_out = |account: &str, session: usize, until: i64| EphemeralOp::SignOut {
        session: session as u128,
        revoked: RevokedSession {
            account: name(account).into(),
            until: UnixMillis(until),
        },
    };
    let mut fixture = small_tenant();
    let max = fixture.catalog.view.budget(&name("unit"), Budget::SignOuts);
    for session in 0..max {
        let operation = sign_out("unit.deleted", session, 200);
        let row = fixture
            .catalog
            .view
            .ephemeral
            .apply(&operation, UnixMillis(100))
            .unwrap()
            .unwrap();
        fixture.rows.insert(row.key, row.value.unwrap());
    }
    for operation in [
        sign_out("unit.a", max, 400),
        sign_out("unit.a", max + 1, 300),
        sign_out("alice", max + 2, 300),
    ] {
        let transaction = Transaction {
            ephemeral_ops: vec![operation],
            ..Transaction::default()
        };
        assert_eq!(fixture.apply_as_root(transaction), Outcome::Applied);
    }
    let state = &fixture.catalog.view.ephemeral;
    let cutoffs = ["unit.a", "alice"].map(|account| state.signed_out_until(&name(account).into()));
    assert_eq!(cutoffs, [Some(UnixMillis(400)), None]);
    assert_eq!(state.all_revoked_sessions().len(), max + 1);
    fixture.check_restored();
}

#[test]
fn administrator_signs_out_at_the_limit_without_affecting_a_namesake() {
    let session = |provider: &str| {
        let identity = argosy_model::identity::ExternalIdentity::new(name(provider), name("olga"), UnixMillis(0));
        argosy_model::catalog::AdminSession {
            id: [0xff; 16],
            user: argosy_model::catalog::AdminUser::External(Box::new(identity)),
            totp: None,
            started_at: UnixMillis(0),
            expires_at: UnixMillis(300),
        }
    };
    let own = session("corp");
    let mut fixture = small_tenant();
    for session in 0..limits::MAX_REVOKED_SESSIONS_PER_ACCOUNT as u128 {
        let revoked = RevokedSession {
            account: own.owner(),
            until: UnixMillis(200),
        };
        let operation = EphemeralOp::SignOut { session, revoked };
        fixture
            .catalog
            .view
            .ephemeral
            .apply(&operation, UnixMillis(100))
            .unwrap();
    }
    let actor = Actor::Session(Box::new(own.clone()));
    assert_eq!(fixture.apply_as(actor, own.sign_out()), Outcome::Applied);
    let view = &fixture.catalog.view;
    assert!(own.is_signed_out(view) && !session("other").is_signed_out(view));
    assert_eq!(own.user.session_expiry(view, UnixMillis(250)), UnixMillis(301));
}

#[test]
fn operator_of_the_cluster_leaves_a_reserve_for_owners() {
    let mut fixture = small_tenant();
    let spec = |kind: Kind, fields: serde_json::Value| kind.deserialize_spec(&fields).unwrap();
    let ban = || spec(Kind::Ban, json!({"network": "192.0.2.0/24", "services_only": true}));
    let mut setup = put("olga", spec(Kind::Administrator, json!({"role": "operator"})));
    for number in 0..limits::MAX_OPERATOR_BANS {
        setup.puts.push((name(&format!("b{number}")), ban()));
    }
    assert_eq!(fixture.apply_as_root(setup), Outcome::Applied);
    let sizes = &mut fixture.catalog.view.tenant_sizes;
    sizes.set(
        &key(Kind::Group, "large"),
        &spec(Kind::Group, json!({})),
        limits::MAX_OPERATOR_BYTES,
    );
    let used = fixture.catalog.view.central_bytes();

    for new in [ban(), spec(Kind::Account, json!({})), spec(Kind::Group, json!({}))] {
        let kind = new.kind();
        let violation = Violation::ReservedForOwners { key: key(kind, "new") };
        let outcome = fixture.apply_as(operator(), put("new", new.clone()));
        assert_eq!(outcome, Outcome::Rejected(violation.into()));
        assert_eq!(fixture.apply_as_root(put("new", new)), Outcome::Applied);
        assert_eq!(fixture.apply_as(operator(), delete(kind, "new")), Outcome::Applied);
        assert_eq!(fixture.catalog.view.central_bytes(), used);
    }
    let disable = put("alice", spec(Kind::Account, json!({"enabled": false})));
    assert_eq!(fixture.apply_as(operator(), disable), Outcome::Applied);
    assert!(matches!(
        fixture.apply_as(operator(), put_group(0, limits::MAX_TENANT_OBJECT_BYTES)),
        Outcome::Rejected(Rejection::Invalid(Violation::TenantObjectTooLarge { .. }))
    ));
}

#[test]
#[ignore = "full: fills the history"]
fn edits_of_operators_displace_no_history_of_owners_full_tier() {
    let mut fixture = small_tenant();
    let spec = Kind::Administrator
        .deserialize_spec(&json!({"role": "operator"}))
        .unwrap();
    assert_eq!(fixture.apply_as_root(put("olga", spec)), Outcome::Applied);
    let start = fixture.revision;
    let revisions = |fixture: &Fixture| {
        let rows = fixture.rows.keys().filter_map(|key| history::parse_row_key(key));
        BTreeSet::from_iter(rows.map(|(revision, _)| revision))
    };
    let mut expected = revisions(&fixture);
    for edit in 0..limits::MAX_HISTORY_REVISIONS + 2 {
        let group = Group {
            description: edit.to_string(),
            ..Group::default()
        };
        assert_eq!(
            fixture.apply_as(operator(), put("staff", Spec::Group(group))),
            Outcome::Applied
        );
    }
    expected.extend(start + 3..=fixture.revision);
    assert_eq!(revisions(&fixture), expected);
    assert_eq!(
        fixture.catalog.view.tenant_history.operators_complete_after(),
        start + 2
    );
    fixture.check_restored();
}

#[test]
fn last_applied_records_stay_within_the_tenant_and_its_budget() {
    let mut fixture = small_tenant();
    let record = |account: &str, source: usize, bytes: usize| {
        let record = SourceRecord {
            source: source.to_string(),
            fields: Some("x".repeat(bytes)),
            ..SourceRecord::default()
        };
        Transaction {
            applied: vec![(key(Kind::Account, account), record)],
            ..Transaction::default()
        }
    };
    assert_ne!(fixture.apply_as(operator(), record("alice", 0, 1)), Outcome::Applied);
    let budget = fixture.catalog.view.budget(&name("unit"), Budget::ObjectBytes);
    for (source, bytes) in [1, 1, 1, 1, budget].into_iter().enumerate() {
        assert_eq!(
            fixture.apply_as(operator(), record("unit.a", source, bytes)),
            Outcome::Applied
        );
    }
    for number in 0..=limits::MAX_TENANT_DELETIONS {
        fixture.apply_as(operator(), put_group(number, 0));
        fixture.apply_as(operator(), delete(Kind::Group, &format!("unit.g{number}")));
    }
    let table = &fixture.catalog.view.operational.last_applied;
    let sources = &table.get(&key(Kind::Account, "unit.a")).unwrap().sources;
    assert_eq!(
        Vec::from_iter(sources.iter().map(|record| record.fields.is_some())),
        [false, true, true, true]
    );
    assert!(table.get(&key(Kind::Group, "unit.g0")).is_none());
    assert!(table.get(&key(Kind::Group, "unit.g1")).is_some());
    fixture.check_restored();
}
