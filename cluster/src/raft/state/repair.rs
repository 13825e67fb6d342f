//! Compares this node's state with that of the other members and repairs it if it has diverged.
//!
//! A diverged node stops applying entries, quarantines its state and fetches the state of a member in the majority. The
//! comparison is in `state_check`, and the state machine's part of the repair is in `machine`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use openraft::AsyncRuntime;
use openraft::type_config::TypeConfigExt;

use super::machine::{LoadedState, Machine};
use super::state_check::{Divergence, StateVerdict, evaluate_reports};
use crate::envelope::wire::{Framed, RepairHeaderV1, RepairReplyV1, RepairRequestV1, StateReportV1};
use crate::limits::{MAX_REPAIRS, REPAIR_CATCH_UP_TIMEOUT, SNAPSHOT_SEND_TIMEOUT};
use crate::raft::core::Core;
use crate::raft::network::{Peer, Rpc};
use crate::raft::snapshot::SnapshotData;
use crate::raft::types::TypeConfig;
use crate::raft::{CoreError, Metrics, Role};
use crate::{NodeId, StateMachine};

/// A failure to repair diverged state, or to send this node's state for a repair.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum RepairError {
    #[error(transparent)]
    Stopped(#[from] MachineStoppedError),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Codec(#[from] crate::CodecError),
    #[error(transparent)]
    Send(#[from] crate::raft::network::CallError),
    #[error("failed to quarantine the diverged state: {0}")]
    Quarantine(#[source] std::io::Error),
    #[error("no member of the majority sent its state")]
    NoSource,
    #[error("this node has no matching state hash at log index {0}")]
    UnknownState(u64),
    #[error("this node has not applied log index {0} yet")]
    NotApplied(u64),
    #[error("node {0} is not a member")]
    NotMember(crate::NodeId),
    #[error("no repair is in progress on this node")]
    NotRepairing,
    #[error("entries between {index} and {last_delivered} are missing from the repair buffer")]
    MissingEntries { index: u64, last_delivered: u64 },
}

/// The state machine task is no longer running.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct MachineStoppedError(Box<dyn std::error::Error + Send + Sync>);

/// State consistency and disk health of a node, tracked outside of Raft.
#[derive(Debug, Default)]
pub(in crate::raft) struct LocalHealth {
    /// Result of the last state comparison.
    pub(in crate::raft) verdict: StateVerdict,
    /// True while this node is being repaired.
    pub(in crate::raft) repairing: bool,
    /// Number of repairs since startup.
    pub(in crate::raft) repairs: u32,
    /// True if this node's disk is nearly full.
    pub(in crate::raft) low_space: bool,
    /// Peers that reported a nearly full disk in the last state check.
    pub(in crate::raft) low_space_peers: BTreeSet<NodeId>,
}

impl LocalHealth {
    /// Returns `true` if no condition could block changes.
    pub(in crate::raft) fn is_healthy(&self) -> bool {
        self.verdict == StateVerdict::Agreed && !self.repairing && !self.low_space && self.low_space_peers.is_empty()
    }

    /// Returns the reason why this node, as the leader, must reject changes, if there is one.
    pub(in crate::raft) fn rejection_reason(&self, metrics: &Metrics) -> Option<String> {
        match &self.verdict {
            StateVerdict::Agreed if self.repairing => {
                return Some("the leader's state is being repaired; another node must take over".to_owned());
            }
            StateVerdict::Agreed => {}
            StateVerdict::Minority(minority) => {
                return Some(format!(
                    "the leader's state differs from the majority's at log index {}; another node must take over",
                    minority.index
                ));
            }
            StateVerdict::NoMajority { index } => return Some(no_majority_message(*index)),
        }

        if self.low_space {
            return Some("the leader's data directory is nearly full; free up space on its file system".to_owned());
        }

        let voters_with_space = metrics.voters.difference(&self.low_space_peers).count();
        (voters_with_space < metrics.voters.len() / 2 + 1).then(|| {
            format!(
                "the data directories of {} of {} voters are nearly full; free up space on their file systems",
                metrics.voters.len() - voters_with_space,
                metrics.voters.len()
            )
        })
    }
}

/// Returns the error message for diverged states without a majority.
pub(in crate::raft) fn no_majority_message(index: u64) -> String {
    format!(
        "node states differ at log index {index} and no majority agrees; changes are blocked and nothing is \
             wiped. Compare state_hash in the status of each node, then remove the diverged nodes and rejoin them \
             with an empty data directory, or create a new cluster and apply an export to it"
    )
}

impl<RT: AsyncRuntime, M: StateMachine> Core<RT, M> {
    /// Compares states periodically until this node stops.
    pub(in crate::raft) async fn run_state_checks(self) {
        let weak = Arc::downgrade(&self.inner);
        let interval = self.inner.config.state_check_interval;
        drop(self);
        loop {
            TypeConfig::<RT>::sleep(interval).await;
            // Hold only a weak reference between checks, so that a stopped node releases its files immediately.
            let Some(inner) = weak.upgrade() else { return };
            let core = Self { inner };
            let metrics = core.metrics();
            if metrics.role == Role::Stopped || core.is_stopping() {
                return;
            }
            if core.inner.fatal.reason().is_none() {
                core.compare_states(&metrics).await;
            }
        }
    }

    /// Returns the state report that this node sends to its peers.
    pub(in crate::raft) fn report(&self) -> StateReportV1 {
        let (checkpoints, latest) = self.inner.published.hashes();
        let health = self.health();
        StateReportV1 {
            checkpoints,
            current: Some(latest),
            repairing: health.repairing,
            low_space: health.low_space,
        }
    }

    async fn compare_states(&self, metrics: &Metrics) {
        let local_id = self.inner.config.node;
        self.inner.links.lock().retain(|id| metrics.members.contains_key(id));

        let peers = metrics.members.iter().filter(|(id, _)| **id != local_id);
        let requests = peers.map(|(id, record)| async move {
            let peer = Peer {
                id: *id,
                record: record.clone(),
            };

            let timeout = self.inner.config.max_election_timeout();
            let sent = TypeConfig::<RT>::now();
            let response = self
                .inner
                .peer_transport
                .call(peer, Rpc::Report, Bytes::new(), timeout)
                .await;
            let elapsed = response.is_ok().then(|| openraft::Instant::elapsed(&sent));
            self.inner.links.lock().record(*id, elapsed);

            let report = StateReportV1::decode(&response.ok()?).ok()?;
            let applied = report.current.map_or(0, |(index, _)| index);
            self.inner.links.lock().record_applied(*id, applied);
            Some((*id, report))
        });

        let mut reports: BTreeMap<_, _> = join_all(requests).await.into_iter().flatten().collect();
        let repairing_peers: BTreeSet<NodeId> =
            reports.iter().filter(|(_, r)| r.repairing).map(|(id, _)| *id).collect();
        let low_space_peers = reports.iter().filter(|(_, r)| r.low_space).map(|(id, _)| *id).collect();
        let voter_with_space = reports
            .iter()
            .find(|(id, r)| !r.low_space && metrics.voters.contains(id));
        let voter_with_space = voter_with_space.map(|(id, _)| *id);

        reports.insert(local_id, self.report());
        let verdict = evaluate_reports(local_id, &metrics.voters, &reports);
        let low_space = {
            let mut health = self.health();
            health.low_space_peers = low_space_peers;
            let previous = std::mem::replace(&mut health.verdict, verdict.clone());
            log_verdict_change(&previous, &verdict);
            health.low_space
        };

        let is_leader = metrics.role == Role::Leader;
        match verdict {
            // Transfer leadership to a voter that has enough disk space.
            StateVerdict::Agreed if is_leader && low_space && voter_with_space.is_some() => {
                drop(self.transfer_leadership(voter_with_space).await)
            }
            StateVerdict::Agreed | StateVerdict::NoMajority { .. } => {}
            StateVerdict::Minority(minority) if is_leader => {
                let successor = minority.agreeing.iter().find(|id| metrics.voters.contains(id));
                drop(self.transfer_leadership(successor.copied()).await);
            }
            StateVerdict::Minority(minority) => {
                // Repair one node at a time. The others wait until it has finished. If two nodes started at the same
                // time, the one with the lower ID continues.
                let should_repair = if self.health().repairing {
                    repairing_peers.iter().all(|other| *other > local_id)
                } else {
                    repairing_peers.is_empty() && minority.diverged.first() == Some(&local_id)
                };
                if should_repair {
                    self.repair(&minority, metrics).await;
                }
            }
        }
    }

    /// Fetches the state of a member in the majority. A failed attempt is retried at the next state check, and the node
    /// stays in repair mode until then.
    async fn repair(&self, minority: &Divergence, metrics: &Metrics) {
        let repairs = {
            let mut health = self.health();
            let was_repairing = std::mem::replace(&mut health.repairing, true);
            health.repairs += u32::from(!was_repairing);
            health.repairs
        };
        if repairs > MAX_REPAIRS {
            self.inner.fatal.raise(format!(
                "the state of this node has diverged from the majority's {repairs} times since startup \
                     despite repairs, which indicates a faulty build or faulty memory. Install the release that \
                     the other nodes run, check the memory and restart the node"
            ));
            return;
        }
        if let Err(reason) = self.try_repair(minority, metrics).await {
            tracing::warn!(%reason, "failed to repair the state of this node; retrying");
        }
    }

    async fn try_repair(&self, minority: &Divergence, metrics: &Metrics) -> Result<(), RepairError> {
        let diverged = self.with_machine(|machine| machine.start_repair()).await?;
        if let Some(diverged) = diverged {
            let quarantined = self.inner.snapshots.quarantine(diverged).await;
            quarantined.map_err(RepairError::Quarantine)?;
        }

        for source in &minority.agreeing {
            let Some(record) = metrics.members.get(source) else {
                continue;
            };

            let applied = self.with_machine(|machine| machine.reset_repair_buffer()).await?;
            let request = RepairRequestV1 {
                node: self.inner.config.node,
                index: minority.index,
                hash: minority.hash,
                applied,
            };
            let peer = Peer {
                id: *source,
                record: record.clone(),
            };

            let call = self
                .inner
                .peer_transport
                .call(peer, Rpc::Repair, request.encode(), SNAPSHOT_SEND_TIMEOUT);
            let reply = call.await.map_err(|error| error.to_string());
            let reply = reply.and_then(|reply| RepairReplyV1::decode(&reply).map_err(|error| error.to_string()));

            match reply {
                Ok(RepairReplyV1::Sent) if !self.health().repairing => return Ok(()),
                Ok(RepairReplyV1::Sent) => {
                    tracing::warn!(from = %source, "failed to install the state received from a member")
                }
                Ok(RepairReplyV1::Rejected(reason)) | Err(reason) => {
                    tracing::warn!(from = %source, reason, "failed to fetch the state from a member");
                }
            }
        }

        Err(RepairError::NoSource)
    }

    /// Handles a repair request from a diverged member by sending it this node's state.
    pub(in crate::raft) async fn send_state(&self, request: RepairRequestV1) -> RepairReplyV1 {
        match self.try_send_state(&request).await {
            Ok(()) => RepairReplyV1::Sent,
            Err(reason) => RepairReplyV1::Rejected(reason.to_string()),
        }
    }

    async fn try_send_state(&self, request: &RepairRequestV1) -> Result<(), RepairError> {
        let (checkpoints, latest) = self.inner.published.hashes();
        let hash_matches = checkpoints
            .iter()
            .chain([&latest])
            .any(|checkpoint| *checkpoint == (request.index, request.hash));
        if !hash_matches {
            return Err(RepairError::UnknownState(request.index));
        }

        if !self.wait_applied(request.applied, REPAIR_CATCH_UP_TIMEOUT).await {
            return Err(RepairError::NotApplied(request.applied));
        }

        let metrics = self.metrics();
        let record = metrics.members.get(&request.node).cloned();
        let peer = Peer {
            id: request.node,
            record: record.ok_or(RepairError::NotMember(request.node))?,
        };

        let state = self.with_machine(|machine| machine.freeze()).await?;
        let data = self.inner.snapshots.write(state).await?;
        let head = RepairHeaderV1 {}.encode();
        let sent = self
            .inner
            .peer_transport
            .send_snapshot(peer, head, data, SNAPSHOT_SEND_TIMEOUT)
            .await;
        sent.map(drop).map_err(RepairError::Send)
    }

    /// Installs the fully received state of a member in the majority.
    pub(in crate::raft) async fn install_repair_state(&self, data: SnapshotData) -> Result<(), CoreError> {
        let reject = |reason: String| CoreError::Message { reason };
        if !self.health().repairing {
            return Err(reject("this node did not request a repair".to_owned()));
        }

        let source = data.clone();
        let applied = self.applied_store();
        let read = move || LoadedState::<M>::read(&source, &*applied).map_err(|error| error.to_string());
        let loaded = match &data {
            SnapshotData::File { .. } => RT::spawn_blocking(read)
                .await
                .unwrap_or_else(|error| Err(error.to_string())),
            SnapshotData::Memory(_) => read(),
        };
        let loaded = loaded.map_err(reject)?;

        let result = self
            .with_machine(move |machine| machine.finish_repair(loaded, &data))
            .await;
        result
            .map_err(RepairError::from)
            .flatten()
            .map_err(|error| reject(error.to_string()))?;
        self.health().repairing = false;

        tracing::info!("repair complete; the state of this node matches the majority's again");
        Ok(())
    }

    /// Makes the state of this node diverge by inserting a row.
    #[cfg(test)]
    pub async fn corrupt(&self, key: Vec<u8>, value: Vec<u8>) -> Result<(), RepairError> {
        let result = self.with_machine(move |machine| machine.corrupt(&key, &value));
        Ok(result.await??)
    }

    pub(in crate::raft) fn with_machine<T: Send + 'static>(
        &self,
        action: impl FnOnce(&mut Machine<M>) -> T + Send + 'static,
    ) -> BoxFuture<'static, Result<T, MachineStoppedError>> {
        let raft = self.inner.raft.clone();
        Box::pin(async move {
            let call = raft.with_state_machine(move |machine: &mut Machine<M>| {
                let output = action(machine);
                Box::pin(async move { output })
            });
            call.await.map_err(|error| MachineStoppedError(error.into()))
        })
    }

    pub(in crate::raft) fn health(&self) -> parking_lot::MutexGuard<'_, LocalHealth> {
        self.inner.health.lock()
    }
}

/// Logs a change of the verdict once.
fn log_verdict_change(previous: &StateVerdict, current: &StateVerdict) {
    match current {
        StateVerdict::NoMajority { index } if !matches!(previous, StateVerdict::NoMajority { .. }) => {
            tracing::error!(
                index = *index,
                "node states differ and no majority agrees; changes are blocked and nothing is wiped. Compare \
                 state_hash in the status of each node, then remove the diverged nodes and rejoin them with an empty \
                 data directory, or create a new cluster and apply an export to it"
            );
        }
        StateVerdict::Minority(minority) if !matches!(previous, StateVerdict::Minority(_)) => tracing::error!(
            index = minority.index,
            majority = ?minority.agreeing,
            "the state of this node differs from the majority's; replacing it with the majority's state and \
                 saving the diverged copy in the snapshot directory"
        ),
        StateVerdict::Agreed if *previous != StateVerdict::Agreed => tracing::info!("node states agree again"),
        _ => {}
    }
}
