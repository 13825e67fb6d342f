//! Tests of the scheduler and the runner together, which count log entries and calls.

use std::sync::atomic::{AtomicUsize, Ordering};

use argosy_catalog::Catalog;
use argosy_cluster::NodeId;
use argosy_model::catalog::limits::MAX_OPERATIONAL_OPS;
use argosy_model::catalog::{JobId, OperationalOp};
use argosy_model::clock::Clock;

use super::scheduler::{CAPABILITY, Capability};
use super::*;
use crate::peers::PeerRouter;
use crate::testing::FakeCluster;

const JOBS: usize = 5_000;

/// A kind with [`JOBS`] jobs, each of which reports an error and then waits.
#[derive(Default)]
struct Counted {
    listings: AtomicUsize,
    runs: Arc<AtomicUsize>,
}

impl Job for Counted {
    fn kind(&self) -> &'static str {
        "test"
    }

    fn instances(&self, _: &View) -> Vec<Name> {
        self.listings.fetch_add(1, Ordering::SeqCst);
        (0..JOBS).map(name).collect()
    }

    fn run(&self, _: Name, lease: Lease) -> BoxFuture<'static, Result<(), JobError>> {
        let runs = self.runs.clone();
        Box::pin(async move {
            lease.report(Some("the server is down".to_owned())).await?;
            runs.fetch_add(1, Ordering::SeqCst);
            std::future::pending().await
        })
    }
}

fn name(index: usize) -> Name {
    Name::parse(&index.to_string()).unwrap()
}

fn assign(index: usize, token: Option<u64>, node: u64) -> OperationalOp {
    OperationalOp::Assign {
        job: JobId::new("test", &name(index)),
        token,
        node: Some(NodeId(node)),
    }
}

async fn commit(node: &NodeHandle, operations: Vec<OperationalOp>) -> u64 {
    node.commit_operations(operations, Duration::ZERO).await.unwrap()
}

async fn wait_until(condition: impl Fn() -> bool) {
    let reached = async {
        while !condition() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(LEASE_EXPIRY * 3, reached).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn failover_takes_few_entries_and_idle_jobs_cost_nothing() {
    let cluster = FakeCluster::new(Catalog::default());
    let node = cluster.handle(Clock::system());
    let mut router = PeerRouter::default();
    router.add(CAPABILITY, &(), |(), _, ()| async { Ok(Capability::default()) });
    cluster.peers.lock().insert(NodeId(1), Arc::new(router));

    // The unreachable node holds all leases, and 100 more of jobs that no longer exist.
    let leases: Vec<_> = (0..JOBS + 100).map(|index| assign(index, None, 2)).collect();
    for batch in leases.chunks(MAX_OPERATIONAL_OPS) {
        commit(&node, batch.to_vec()).await;
    }
    let start = node.view().revision;

    let kind = Arc::new(Counted::default());
    let context = JobContext {
        node: node.clone(),
        kinds: vec![kind.clone()],
    };
    tokio::spawn(scheduler::run(context.clone()));
    tokio::spawn(runner::run(context));

    wait_until(|| kind.runs.load(Ordering::SeqCst) == JOBS).await;
    assert_eq!(node.view().operational.leases.len(), JOBS);
    let entries = node.view().revision - start;
    assert!(entries < 100, "{entries} entries");

    // The time is simulated.
    tokio::time::sleep(POLL_INTERVAL * 4).await;
    let cost = || (node.view().revision, kind.listings.load(Ordering::SeqCst));
    let before = cost();
    tokio::time::sleep(Duration::from_secs(120)).await;
    assert_eq!(cost(), before);

    // A new token ends the run, although the node is the same.
    let token = node.view().operational.leases[&JobId::new("test", &name(0))].token;
    commit(&node, vec![assign(0, Some(token), 1)]).await;
    wait_until(|| kind.runs.load(Ordering::SeqCst) == JOBS + 1).await;
}

#[tokio::test]
async fn stale_token_fails_only_its_own_change() {
    let node = FakeCluster::new(Catalog::default()).handle(Clock::system());
    let token = commit(&node, (0..3).map(|index| assign(index, None, 1)).collect()).await;

    // The view shows that the first token is stale. The second change makes the third stale within the entry.
    let mut changes = vec![
        assign(0, None, 2),
        assign(1, Some(token), 2),
        assign(1, Some(token), 2),
        assign(2, Some(token), 2),
    ];
    let revision = batch::commit_current(&node, &mut changes, |change| change)
        .await
        .unwrap();

    let view = node.view();
    let tokens: Vec<_> = view.operational.leases.values().map(|lease| lease.token).collect();
    assert_eq!(tokens, [token, token, revision]);
    assert_eq!(changes, [assign(2, Some(token), 2)]);
}
