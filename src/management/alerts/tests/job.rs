//! The whole job, on a fake cluster.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use argosy_audit::AuditIndex;
use argosy_auth::{Authenticator, AuthenticatorDeps};
use argosy_catalog::Catalog;
use argosy_events::{Journal, JournalStore};
use argosy_model::catalog::tables::alerts::{AlertState, Cause, JOB_KIND};
use argosy_model::catalog::{JobId, Kind, Transaction};
use argosy_model::clock::Clock;
use argosy_node::NodeHandle;
use argosy_node::jobs::Job;
use argosy_node::testing::{FakeCluster, lease};
use argosy_vfs::{Vfs, VfsHooks};
use serde_json::{Value, json};

use super::{at, name};
use crate::AlertJob;

const TIMEOUT: Duration = Duration::from_secs(120);

async fn put_acme(node: &NodeHandle, kind: Kind, spec: Value) {
    let transaction = Transaction {
        puts: vec![(name("acme"), kind.deserialize_spec(&spec).unwrap())],
        ..Transaction::default()
    };
    node.propose(transaction).commit(TIMEOUT).await.unwrap();
}

/// Waits until all alerts are `misconfigured` and in the state `expected`, or until there is none.
async fn await_state(node: &NodeHandle, expected: Option<AlertState>) {
    let expected = BTreeSet::from_iter(expected.map(|state| (Cause::Misconfigured, state)));
    let is_expected = |_: &u64| {
        let view = node.view();
        BTreeSet::from_iter(view.alerts().map(|(_, alert)| (alert.cause, alert.state()))) == expected
    };

    let mut revisions = node.revisions();
    let reached = tokio::time::timeout(TIMEOUT, revisions.wait_for(is_expected))
        .await
        .is_ok();
    assert!(reached, "{expected:?}: {:?}", node.view().operational.alerts);
}

#[tokio::test]
async fn job_commits_only_when_an_alert_changes() {
    let folder = tempfile::tempdir().unwrap();
    let mut node = FakeCluster::new(Catalog::default()).handle(Clock::fixed(at(0)));
    node.journal = Journal::open(&folder.path().join("events"), "node-1", node.clock.clone()).unwrap();
    let store = JournalStore::open(&node.journal, &folder.path().join("journals")).unwrap();
    let index = AuditIndex::new(folder.path(), store, Arc::new(Vec::new), &node.metrics);
    tokio::spawn(index.clone().run());

    let hooks = VfsHooks::default();
    let job = AlertJob {
        node: node.clone(),
        index,
        vfs: Vfs::new(node.views(), node.clock.clone(), node.journal.clone(), 1, hooks),
        authenticator: Authenticator::new(AuthenticatorDeps::standalone(node.clone())).unwrap(),
    };
    assert!(job.instances(&node.view()).is_empty());

    // No service lets the account log in.
    put_acme(&node, Kind::Partner, json!({})).await;
    put_acme(&node, Kind::Account, json!({"partner": "acme"})).await;
    let instance = job.instances(&node.view()).remove(0);
    let held = lease(&node, JobId::new(JOB_KIND, &instance)).await;
    let revision = node.view().revision;
    tokio::spawn(job.run(instance, held));

    await_state(&node, Some(AlertState::Waiting)).await;
    node.clock.set(at(300));
    await_state(&node, Some(AlertState::Open)).await;
    assert_eq!(node.view().revision, revision + 2);

    put_acme(&node, Kind::Partner, json!({"enabled": false})).await;
    await_state(&node, None).await;
}
