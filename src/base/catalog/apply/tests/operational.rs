use argosy_state_machine::NodeId;

use super::*;

fn job() -> JobId {
    JobId::new("backup", &name("nightly"))
}

fn only(operation: OperationalOp) -> Transaction {
    Transaction {
        operational: vec![operation],
        ..Transaction::default()
    }
}

fn assign(token: Option<u64>, node: u64) -> Transaction {
    let job = job();
    let node = Some(NodeId(node));
    only(OperationalOp::Assign { job, token, node })
}

fn store(token: u64, value: &str) -> OperationalOp {
    OperationalOp::Store {
        job: job(),
        token,
        key: "cursor".to_owned(),
        value: Some(value.to_owned()),
    }
}

#[test]
fn only_the_current_token_can_write() {
    let mut fixture = Fixture::new();
    let history = fixture.catalog.history.clone();
    let lost = Outcome::Rejected(Rejection::LeaseLost { job: job() });
    assert_eq!(fixture.apply_as_root(assign(None, 1)), Outcome::Applied);
    let first = fixture.revision;
    assert_eq!(fixture.apply_as_root(assign(None, 2)), lost);
    assert_eq!(fixture.apply_as_root(only(store(first, "1"))), Outcome::Applied);
    assert_eq!(fixture.apply_as_root(assign(Some(first), 2)), Outcome::Applied);
    let second = fixture.revision;

    assert_eq!(fixture.apply_as_root(only(store(first, "2"))), lost);
    let late_change = Transaction {
        operational: vec![OperationalOp::Check {
            job: job(),
            token: first,
        }],
        ..put("late", storage())
    };
    assert_eq!(fixture.apply_as_root(late_change), lost);
    assert!(!fixture.catalog.view.storages.contains_key("late"));
    let row = job().state_row("cursor");
    assert_eq!(&*fixture.rows[&row], b"1");
    assert!(Catalog::is_disk_only(&row));

    let oversized = store(second, &"x".repeat(limits::MAX_JOB_STATE_VALUE_BYTES + 1));
    let rejected = Outcome::Rejected(Violation::JobStateTooLarge.into());
    assert_eq!(fixture.apply_as_root(only(oversized)), rejected);
    let batch = Transaction {
        operational: vec![store(second, "3"), store(second, "4")],
        ..Transaction::default()
    };
    assert_eq!(fixture.apply_as_root(batch), Outcome::Applied);
    assert_eq!(&*fixture.rows[&row], b"4");
    assert_eq!(fixture.catalog.history, history);
}

#[test]
fn reset_revokes_leases_pauses_jobs_and_keeps_their_state() {
    let mut fixture = Fixture::new();
    fixture.apply_as_root(assign(None, 1));
    let token = fixture.revision;
    fixture.apply_as_root(only(store(token, "1")));
    let reason = "restored".to_owned();
    assert_eq!(
        fixture.apply_as_root(only(OperationalOp::Reset {
            reason,
            is_restore: false
        })),
        Outcome::Applied
    );
    assert_ne!(fixture.apply_as_root(only(store(token, "2"))), Outcome::Applied);

    let mut rows = fixture.rows.iter().map(|(key, value)| (&key[..], value));
    let restored = Catalog::restore(&mut rows).unwrap().view.operational;
    assert_eq!(restored, fixture.catalog.view.operational);
    assert_eq!(restored.leases[&job()].node, None);
    assert_eq!(restored.pause.unwrap().reason, "restored");
    assert_eq!(&*fixture.rows[&job().state_row("cursor")], b"1");
}

#[test]
fn an_account_cannot_change_operational_state() {
    let mut fixture = Fixture::new();
    fixture.apply_as_root(put("alice", account("files")));
    let transaction = Transaction {
        operational: vec![OperationalOp::Resume],
        ..put("alice", account("files"))
    };
    assert_eq!(
        fixture.apply_as(
            Actor::Account {
                name: name("alice").into()
            },
            transaction
        ),
        Outcome::Rejected(Denial::OperationalChange.into())
    );
}

#[test]
fn handler_state_is_stored_and_removed_with_the_handler() {
    use argosy_model::catalog::tables::handler_cursors::{DeadLetter, HandlerOp, Progress};

    let mut fixture = Fixture::new();
    let kind = Kind::EventHandler;
    let spec = serde_json::json!({ "action": { "type": "webhook", "url": "https://example.org" } });
    let create = || put("erp", kind.deserialize_spec(&spec).unwrap());
    fixture.apply_as_root(create());
    let mut position = fixture.catalog.view.operational.handlers.positions["erp"].clone();
    position.cursors.insert("j".to_owned(), 5);
    let letter = DeadLetter {
        failed_at: UnixMillis(1),
        error: "rejected".to_owned(),
        retry: false,
    };
    let dead_letters = [("j-4".to_owned(), Some(letter))].into();
    let handler = name("erp");
    let change = HandlerOp::Advance(Progress { position, dead_letters });
    let advance = only(OperationalOp::Handler { handler, change });
    let stored = |fixture: &Fixture| {
        let mut rows = fixture.rows.iter().map(|(key, value)| (&key[..], value));
        let state = Catalog::restore(&mut rows).unwrap().view.operational.handlers;
        assert_eq!(state, fixture.catalog.view.operational.handlers);
        let cursors = state.positions.get("erp").map(|position| position.cursors.len());
        (cursors, state.dead_letters(&name("erp")).len())
    };
    fixture.apply_as_root(advance.clone());
    assert_eq!(stored(&fixture), (Some(1), 1));

    fixture.apply_as_root(Transaction {
        deletes: vec![ObjectKey {
            kind,
            name: name("erp"),
        }],
        ..Transaction::default()
    });
    assert_eq!(stored(&fixture), (None, 0));
    fixture.apply_as_root(create());
    fixture.apply_as_root(advance);
    assert_eq!(stored(&fixture), (Some(0), 0), "a late report changed the new handler");
}

#[test]
fn deleting_an_object_retires_its_job_even_if_the_name_returns_at_once() {
    let mut fixture = Fixture::new();
    let spec = serde_json::json!({"account": "alice", "cron": "0 6 * * *"});
    let create = put("sales", Kind::ExpectedFile.deserialize_spec(&spec).unwrap());
    let job = JobId::new("expected-file", &name("sales"));
    let assign = OperationalOp::Assign {
        job: job.clone(),
        token: None,
        node: Some(NodeId(1)),
    };
    for transaction in [put("alice", account("files")), create.clone(), only(assign)] {
        assert_eq!(fixture.apply_as_root(transaction), Outcome::Applied);
    }
    let token = fixture.revision;
    for transaction in [delete(Kind::ExpectedFile, "sales"), create] {
        assert_eq!(fixture.apply_as_root(transaction), Outcome::Applied);
    }
    let lease = fixture.catalog.view.operational.leases.get(&job).unwrap();
    assert!(
        lease.is_retired && lease.node.is_none() && lease.token > token,
        "{lease:?}"
    );
}
