//! The process of one node: its clock, its commits and its requests to the store.
//!
//! It acts only through commits and requests, so that is where a kill or a pause stops it.

use std::sync::Arc;
use std::time::Duration;

use argosy_claims::ClaimError;
use argosy_cluster::RequestId;
use argosy_cluster::sim::{self, now, sleep};
use argosy_model::catalog::tables::Table;
use argosy_model::catalog::tables::claims::{Claim, ClaimOp};
use argosy_model::catalog::tables::file_records::{FileRecords, RecordChange};
use argosy_model::clock::UnixMillis;
use argosy_records::CommitOutcome;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, pending};

use super::log::{Operation, Replica};
use super::store::{Store, StoreKind};
use super::{Occurrence, Simulation};
use crate::sim::limits::ATTEMPT_TIMEOUT;
use crate::sim::machine::{Put, Registers, RegistersView};
use crate::sim::transfers::NODES;

/// The time at the start of a run. No clock is ever before the epoch.
const START: UnixMillis = UnixMillis(60_000);
/// Longest time that the store takes for a request whose signature it has accepted, in milliseconds.
const MAX_SERVICE_MS: u64 = 900;

/// Why a request or a change has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    /// It has had no effect.
    Refused,
    /// Its signature had expired.
    Expired,
    /// It may have taken effect, or may yet.
    NoReply,
}

/// One run of the program on a node.
#[derive(Clone)]
pub struct Process {
    /// The simulation.
    pub simulation: Arc<Simulation>,
    /// The node.
    pub node: u64,
    incarnation: u64,
}

fn time_with(skew: i64) -> UnixMillis {
    UnixMillis((START + now()).0 + skew)
}

impl Process {
    /// Starts the senders, the worker and the transfer of `node`.
    pub fn start(simulation: &Arc<Simulation>, node: u64) {
        let process = Self {
            incarnation: simulation.state.lock().machines[&node].incarnation,
            simulation: simulation.clone(),
            node,
        };

        for _ in 0..2 {
            sim::spawn(process.clone().send_files());
        }
        sim::spawn(process.clone().follow_records());
        sim::spawn(process.clone().adopt_strays());
        sim::spawn(process.run_transfer());
    }

    /// Waits while the node is paused, and forever once it has been killed.
    pub async fn proceed(&self) {
        while self.simulation.state.lock().machines[&self.node].is_paused {
            sleep(Duration::from_millis(20)).await;
        }
        if self.simulation.state.lock().machines[&self.node].incarnation != self.incarnation {
            pending::<()>().await;
        }
    }

    /// Lets some time pass for this process.
    pub async fn idle(&self, min_ms: u64, max_ms: u64) {
        self.simulation.sleep_between(min_ms, max_ms).await;
        self.proceed().await;
    }

    /// Returns what this node takes for the cluster time.
    pub fn time(&self) -> UnixMillis {
        time_with(self.simulation.state.lock().machines[&self.node].node_skew)
    }

    /// Returns the time of any server of the store.
    pub fn server_time(&self) -> UnixMillis {
        let server = 1 + self.simulation.random(NODES);
        time_with(self.simulation.state.lock().machines[&server].store_skew)
    }

    /// Returns the state that this node has applied.
    pub fn replica(&self) -> Replica {
        let view = self.simulation.cluster.local_view::<RegistersView>(self.node);
        let replica = view.map(|view| self.simulation.state.lock().log.replica(&view));
        replica.unwrap_or_default()
    }

    /// Returns a number below `odds` that selects a fault, or none while the run is calm.
    fn draw(&self, odds: u64) -> Option<u64> {
        let mut state = self.simulation.state.lock();
        state.is_stormy.then(|| state.rng.below(odds))
    }

    /// Commits `operation`. Occasionally the proposal is delayed until after its timeout.
    pub async fn submit(&self, operation: Operation) -> CommitOutcome {
        self.proceed().await;

        let number = self.simulation.state.lock().log.add(operation);
        let simulation = self.simulation.clone();
        let node = self.node;
        let put = Put {
            number,
            key: 0,
            guard: 0,
            expected: None,
            level: 1,
        };
        let propose = async move {
            let request = RequestId(u128::from(number).to_be_bytes());
            let proposal = simulation
                .cluster
                .propose::<Registers<2>>(node, request, &put, ATTEMPT_TIMEOUT);
            proposal.await.is_ok()
        };

        let is_committed = if self.draw(200) == Some(0) {
            let simulation = self.simulation.clone();
            sim::spawn(async move {
                simulation.sleep_between(0, 4_000).await;
                propose.await;
                simulation.count(Occurrence::LateCommit);
            });
            false
        } else {
            propose.await
        };

        if !is_committed || !self.synchronize().await {
            self.idle(50, 100).await;
            return CommitOutcome::Unknown;
        }
        if self.simulation.state.lock().log.is_applied(number) {
            CommitOutcome::Applied
        } else {
            CommitOutcome::Rejected
        }
    }

    /// Waits until this node has applied what is committed by now.
    async fn synchronize(&self) -> bool {
        self.proceed().await;
        let read = self
            .simulation
            .cluster
            .read::<RegistersView>(self.node, ATTEMPT_TIMEOUT);
        let view = read.await;
        self.proceed().await;

        view.map(|view| self.simulation.state.lock().log.replica(&view)).is_ok()
    }

    /// Sends a request to the store. It may be refused, lost or late, or its reply may be lost.
    pub async fn request<T: Send + 'static>(
        &self,
        effect: impl FnOnce(&mut Store) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        self.signed_request(None, effect).await
    }

    /// Like [`request`](Self::request), with a signature that `expires`.
    pub async fn signed_request<T: Send + 'static>(
        &self,
        expires: Option<UnixMillis>,
        effect: impl FnOnce(&mut Store) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        self.proceed().await;

        let process = self.clone();
        let serve = move |max_ms| async move {
            let simulation = &process.simulation;
            if expires.is_some_and(|expires| expires < process.server_time()) {
                simulation.count(Occurrence::ExpiredSignature);
                return Err(Failure::Expired);
            }
            simulation.sleep_between(1, max_ms).await;
            Ok(effect(&mut simulation.state.lock().store))
        };

        // Changes under a claim are few, and their faults matter most.
        let result = match self.draw(if expires.is_some() { 60 } else { 200 }) {
            Some(0 | 1) => {
                let simulation = self.simulation.clone();
                sim::spawn(async move {
                    simulation.delay().await;
                    simulation.count(Occurrence::LateRequest);
                    drop(serve(MAX_SERVICE_MS).await);
                });
                Err(Failure::NoReply)
            }
            Some(2) => Err(Failure::Refused),
            Some(3) => Err(Failure::NoReply),
            Some(4) => serve(20).await.and(Err(Failure::NoReply)),
            _ => serve(20).await,
        };

        self.idle(1, 20).await;
        result
    }
}

impl argosy_records::Table for Process {
    fn applied(&self) -> FileRecords {
        self.replica().records
    }

    fn can_commit(&self) -> bool {
        true
    }

    async fn catch_up(&self) -> bool {
        self.synchronize().await
    }

    async fn propose(&self, changes: Vec<RecordChange>) -> CommitOutcome {
        let added = changes.iter().find(|change| change.expected.is_none());
        let upload = added.and_then(|change| change.id.parse().ok());

        let outcome = self.submit(Operation::Records(changes)).await;
        if let Some(upload) = upload
            && outcome == CommitOutcome::Unknown
            && self.simulation.plan.kind == StoreKind::Bucket
        {
            self.simulation.state.lock().store.tally(upload).may_be_repeated = true;
        }
        outcome
    }

    #[cfg(feature = "injected-bugs")]
    fn publishes_before_handover(&self) -> bool {
        self.simulation.plan.bug == Some(super::Bug::PublishBeforeHandover)
    }
}

impl argosy_claims::Node for Process {
    fn claims(&self) -> Table<Claim> {
        self.replica().claims
    }

    fn commit(&self, operation: ClaimOp) -> BoxFuture<'static, Result<(), ClaimError>> {
        // The end of a run drops the claims that are still held.
        if self.simulation.state.lock().is_over {
            return pending().boxed();
        }

        let process = self.clone();
        let committed = async move {
            match process.submit(Operation::Claim(operation)).await {
                CommitOutcome::Applied => Ok(()),
                CommitOutcome::Rejected | CommitOutcome::Unknown => Err(ClaimError::NotCommitted),
            }
        };
        let committed = committed.boxed().shared();
        sim::spawn(committed.clone().map(drop));
        committed.boxed()
    }

    fn now(&self) -> UnixMillis {
        self.time()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        let process = self.clone();
        async move {
            sleep(duration).await;
            process.proceed().await;
        }
        .boxed()
    }

    #[cfg(feature = "injected-bugs")]
    fn releases_early(&self) -> bool {
        self.simulation.plan.bug == Some(super::Bug::ReleaseClaimEarly)
    }
}
