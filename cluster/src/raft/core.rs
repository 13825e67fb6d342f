//! The running Raft instance of one node. Serves local calls from `node` and the peer RPCs that `node` receives.
//!
//! Forwarding, retries and caller deadlines are handled in `node`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, ForwardReason, ForwardToLeader, LinearizableReadError, RaftError};
use openraft::storage::RaftLogStorage;
use openraft::type_config::TypeConfigExt;
use openraft::{AsyncRuntime, Raft, ReadPolicy};
use parking_lot::Mutex;

use super::fatal::FatalLatch;
use super::index_watch::IndexWatch;
use super::network::{DynPeerTransport, Network, PeerTransport, Rpc};
use super::snapshot::{SnapshotData, SnapshotReader, SnapshotSink, SnapshotStore};
use super::state::applied_store::AppliedStore;
use super::state::machine::{Machine, PublishedState, RecoveredState, to_raft_snapshot};
use super::state::repair::LocalHealth;
use super::timing::PeerLinks;
use super::types::{NodeRecord, TypeConfig};
use super::{ClusterRows, CoreConfig, CoreError, Role, Rows, convert, setup};
use crate::envelope::wire::{
    AppendV1, Framed, RepairHeaderV1, RepairReplyV1, RepairRequestV1, SnapshotHeaderV1, SnapshotReplyV1, TransferV1,
    VoteRequestV1,
};
use crate::envelope::{ApplyResult, Blob, ClusterCommand, Envelope, newer_format_error};
use crate::injected_bugs::{self, Bug};
use crate::limits::{BOOTSTRAP_TIMEOUT, READ_INDEX_TIMEOUT};
use crate::store::format;
use crate::{NodeId, StateMachine};

/// The storage that [`Core::start`] needs in addition to the log.
pub struct StateParts {
    /// State recovered at startup.
    pub recovered: RecoveredState,
    /// Store for the applied state.
    pub applied: Arc<dyn AppliedStore>,
    /// Store for snapshots.
    pub snapshots: Arc<dyn SnapshotStore>,
}

/// Handle to the Raft instance of a node. Clones share the same instance.
pub struct Core<RT: AsyncRuntime, M: StateMachine> {
    pub(super) inner: Arc<Inner<RT, M>>,
}

impl<RT: AsyncRuntime, M: StateMachine> Clone for Core<RT, M> {
    fn clone(&self) -> Self {
        Self {
            inner: self.inner.clone(),
        }
    }
}

pub(super) struct Inner<RT: AsyncRuntime, M: StateMachine> {
    pub(super) raft: Raft<TypeConfig<RT>, Machine<M>>,
    pub(super) config: CoreConfig,
    pub(super) published: Arc<PublishedState<M>>,
    pub(super) snapshots: Arc<dyn SnapshotStore>,
    applied: Arc<dyn AppliedStore>,
    pub(super) fatal: FatalLatch,
    stopping: AtomicBool,
    pub(super) last_leader_contact: Mutex<Option<RT::Instant>>,
    pub(super) links: Arc<Mutex<PeerLinks>>,
    pub(super) health: Mutex<LocalHealth>,
    /// Transport for the RPCs that do not go through openraft (state reports and repair).
    pub(super) peer_transport: Box<dyn DynPeerTransport>,
}

impl<RT: AsyncRuntime, M: StateMachine> Core<RT, M> {
    /// Starts the Raft instance. Must be called on the runtime `RT`, which runs all of its tasks.
    ///
    /// Any unrecoverable error after the start raises `fatal`.
    pub async fn start<T, LS>(
        config: CoreConfig,
        transport: T,
        log: LS,
        state: StateParts,
        fatal: FatalLatch,
    ) -> Result<Self, CoreError>
    where
        T: PeerTransport,
        LS: RaftLogStorage<TypeConfig<RT>>,
    {
        let stopped = |reason: String| CoreError::Stopped { reason };
        let raft_config = setup::raft_config(&config).map_err(|error| stopped(error.to_string()))?;

        let machine = Machine::<M>::new(
            state.recovered,
            state.applied.clone(),
            state.snapshots.clone(),
            fatal.clone(),
        )
        .map_err(|error| stopped(error.to_string()))?;
        let published = machine.published();

        let peer_transport = Box::new(transport.clone());
        let links = Arc::<Mutex<PeerLinks>>::default();
        let network = Network::<RT, T>::new(transport, links.clone());
        let raft = Raft::new(config.node.0, Arc::new(raft_config), network, log, machine)
            .await
            .map_err(|error| stopped(error.to_string()))?;
        let core = Self {
            inner: Arc::new(Inner {
                raft,
                config,
                published,
                snapshots: state.snapshots,
                applied: state.applied,
                fatal,
                stopping: AtomicBool::new(false),
                last_leader_contact: Mutex::new(None),
                links,
                health: Mutex::default(),
                peer_transport,
            }),
        };

        drop(TypeConfig::<RT>::spawn(core.clone().watch_for_failure()));
        drop(TypeConfig::<RT>::spawn(core.clone().run_state_checks()));
        drop(TypeConfig::<RT>::spawn(core.clone().run_timers()));

        Ok(core)
    }

    /// Raises the fatal latch if Raft stops without a shutdown request.
    async fn watch_for_failure(self) {
        let mut metrics = self.inner.raft.server_metrics();
        loop {
            let state = self.inner.raft.metrics().borrow_watched().running_state.clone();
            let failure = match state {
                Err(error) => Some(error.to_string()),
                Ok(()) => metrics
                    .changed()
                    .await
                    .is_err()
                    .then(|| "the Raft task exited".to_owned()),
            };
            if let Some(reason) = failure {
                if !self.inner.stopping.load(Ordering::SeqCst) {
                    self.inner.fatal.raise(format!(
                        "consensus has stopped on this node: {reason}; no acknowledged change was lost. Find \
                             the cause in the preceding log messages, fix it and restart the node"
                    ));
                }
                return;
            }
        }
    }

    /// Bootstraps a new cluster with this node as its only voter and commits the initial settings.
    ///
    /// The first node must call this on every start until it has succeeded once. Later calls have no effect.
    pub async fn bootstrap(&self, record: NodeRecord, feature_level: u32, data_key_id: u32) -> Result<(), CoreError> {
        let node = self.inner.config.node.0;
        let initialized = self
            .inner
            .raft
            .is_initialized()
            .await
            .map_err(|error| CoreError::Stopped {
                reason: error.to_string(),
            })?;
        if !initialized {
            let members = BTreeMap::from([(node, record.clone())]);
            if let Err(error) = self.inner.raft.initialize(members).await {
                return Err(CoreError::Unavailable {
                    reason: error.to_string(),
                });
            }
        }

        let command = ClusterCommand::Bootstrap {
            name: record.name,
            node,
            feature_level,
            data_key_id,
        };

        let deadline = TypeConfig::<RT>::now() + BOOTSTRAP_TIMEOUT;
        loop {
            match self.propose_cluster(command.clone()).await {
                Ok(_) => return Ok(()),
                Err(CoreError::NotLeader { .. } | CoreError::Unavailable { .. })
                    if TypeConfig::<RT>::now() < deadline =>
                {
                    TypeConfig::<RT>::sleep(self.inner.config.heartbeat).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Proposes an encoded [`Envelope`] and waits until this node has applied and published it. Only the leader accepts
    /// proposals.
    ///
    /// A leader that has lost contact with its quorum rejects the proposal before appending it.
    ///
    /// Application commands are rejected while node states have diverged or disk space is low. Cluster commands are
    /// still accepted, because they are needed to recover.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future does not withdraw the proposal.
    pub async fn propose(&self, envelope: Bytes) -> Result<ApplyResult, CoreError> {
        if Envelope::is_app(&envelope)
            && let Some(reason) = self.rejection_reason()
        {
            return Err(CoreError::Unavailable { reason });
        }
        #[cfg(feature = "injected-bugs")]
        if let Some(result) = self.result_without_quorum(&envelope) {
            return Ok(result);
        }
        // Refuse the proposal at once if this leader has no quorum. openraft makes the same check, but only once its
        // longer lease has expired.
        let status = self.status();
        if status.role == Role::Leader && !status.quorum {
            return Err(no_quorum_error());
        }
        match self.inner.raft.client_write(Blob(envelope)).await {
            Ok(response) => Ok(response.data),
            Err(error) => Err(write_error(error)),
        }
    }

    /// Returns the reason why changes are currently rejected, if this node is the leader and there is one.
    fn rejection_reason(&self) -> Option<String> {
        if self.health().is_healthy() {
            return None;
        }
        let metrics = self.metrics();
        (metrics.role == Role::Leader)
            .then(|| self.health().rejection_reason(&metrics))
            .flatten()
    }

    /// Records whether this node's disk is nearly full. The other members learn of it at their next state check. While
    /// the flag is set and this node is the leader, it rejects changes.
    pub fn set_low_space(&self, low: bool) {
        self.health().low_space = low;
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.inner.stopping.load(Ordering::SeqCst)
    }

    /// Proposes a cluster command. See [`propose`](Self::propose).
    pub async fn propose_cluster(&self, command: ClusterCommand) -> Result<ApplyResult, CoreError> {
        self.propose(Envelope::Cluster(command).encode()).await
    }

    /// Returns the index that a linearizable read must wait for, after confirming leadership with a quorum (ReadIndex).
    ///
    /// Only the leader can do this. Other nodes request the index from the leader and then call
    /// [`wait_applied`](Self::wait_applied).
    pub async fn read_index(&self) -> Result<u64, CoreError> {
        if injected_bugs::is_active(Bug::ReadWithoutQuorum) && self.status().role == Role::Leader {
            return Ok(self.applied());
        }
        let read_log_id = self.inner.raft.get_read_log_id(ReadPolicy::ReadIndex);
        match TypeConfig::<RT>::timeout(READ_INDEX_TIMEOUT, read_log_id).await {
            Ok(Ok((read, _))) => Ok(read.index()),
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)))) => {
                Err(forward_error(&forward))
            }
            Ok(Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(error)))) => {
                Err(CoreError::Unavailable {
                    reason: format!("no quorum: {} voters responded", error.got.len()),
                })
            }
            Ok(Err(RaftError::Fatal(error))) => Err(CoreError::Stopped {
                reason: error.to_string(),
            }),
            Err(_) => Err(CoreError::Unavailable {
                reason: format!("no quorum responded within {READ_INDEX_TIMEOUT:?}"),
            }),
        }
    }

    /// Waits until this node has applied and published at least `index`. Returns `false` if `timeout` elapses first.
    pub async fn wait_applied(&self, index: u64, timeout: Duration) -> bool {
        let reached = self.revision().wait_for(|revision| revision >= index);
        TypeConfig::<RT>::timeout(timeout, reached).await.is_ok()
    }

    /// Returns a view of the state applied on this node.
    pub fn view(&self) -> Arc<M::View> {
        self.inner.published.view()
    }

    /// Returns the last applied and published index.
    pub fn applied(&self) -> u64 {
        self.revision().get()
    }

    /// Returns a watch on the last applied and published index, which can be awaited from any runtime.
    ///
    /// A view is always published before its index becomes visible here.
    pub fn revision(&self) -> &IndexWatch {
        self.inner.published.revision()
    }

    /// Returns the cluster metadata rows applied on this node.
    pub fn cluster_rows(&self) -> ClusterRows {
        ClusterRows::new(self.inner.published.rows().rows.clone())
    }

    /// Returns all rows applied on this node, with stubs in place of disk-only values.
    pub fn rows(&self) -> Rows {
        self.inner.published.rows().rows.clone()
    }

    /// Returns an immutable copy of the applied state. Later changes are buffered in memory until it is dropped.
    pub async fn freeze(&self) -> Result<super::StateSnapshot, CoreError> {
        let frozen = self.with_machine(|machine| machine.freeze()).await;
        frozen.map_err(|error| CoreError::Stopped {
            reason: error.to_string(),
        })
    }

    /// Returns the store that holds the disk-only values.
    pub fn applied_store(&self) -> Arc<dyn AppliedStore> {
        self.inner.applied.clone()
    }

    /// Handles an RPC from a peer. `body` and the response are the bytes that a [`PeerTransport`] transfers.
    pub async fn handle(&self, rpc: Rpc, body: Bytes) -> Result<Bytes, CoreError> {
        let raft = &self.inner.raft;
        let invalid_message = |error: crate::CodecError| CoreError::Message {
            reason: error.to_string(),
        };

        #[cfg(feature = "injected-bugs")]
        if let Some(response) = self.injected_response(rpc, &body) {
            return response;
        }

        match rpc {
            Rpc::Append => {
                self.check_format("append", &body)?;
                let request = AppendV1::decode(&body).map_err(invalid_message)?;
                for entry in &request.entries {
                    self.check_format("log entry", &entry.envelope.0)?;
                }

                let request = convert::append_from_wire(request).map_err(invalid_message)?;
                let last = request.last_log_id();
                let result = raft.append_entries(request).await.map_err(stopped_error)?;
                let reply = convert::append_reply_to_wire(&result, last);
                if injected_bugs::is_active(Bug::StaleLeaderAcks)
                    && matches!(reply, crate::envelope::wire::AppendReplyV1::HigherVote(_))
                {
                    return Err(CoreError::Message { reason: String::new() });
                }

                if !matches!(reply, crate::envelope::wire::AppendReplyV1::HigherVote(_)) {
                    self.record_leader_contact();
                }
                Ok(reply.encode())
            }
            Rpc::Vote => {
                let request = VoteRequestV1::decode(&body).map_err(invalid_message)?;
                let reply = raft
                    .vote(convert::vote_request_from_wire(&request))
                    .await
                    .map_err(stopped_error)?;
                Ok(convert::vote_reply_to_wire(&reply).encode())
            }
            Rpc::PreVote => {
                let request = VoteRequestV1::decode(&body).map_err(invalid_message)?;
                let reply = raft
                    .pre_vote(convert::vote_request_from_wire(&request))
                    .await
                    .map_err(stopped_error)?;
                Ok(convert::vote_reply_to_wire(&reply).encode())
            }
            Rpc::Transfer => {
                let request = TransferV1::decode(&body).map_err(invalid_message)?;
                let reply = raft.handle_transfer_leader(convert::transfer_from_wire(&request)).await;
                let reply = reply.map_err(|error| CoreError::Stopped {
                    reason: error.to_string(),
                })?;
                Ok(convert::transfer_reply_to_wire(&reply).encode())
            }
            Rpc::Report => Ok(self.report().encode()),
            Rpc::Repair => {
                let request = RepairRequestV1::decode(&body).map_err(invalid_message)?;
                Ok(self.send_state(request).await.encode())
            }
        }
    }

    /// Raises the fatal latch if `bytes` from the leader use a format that only a newer build supports. This node can
    /// never accept them, and the leader would otherwise retry forever.
    fn check_format(&self, kind: &'static str, bytes: &[u8]) -> Result<(), CoreError> {
        let Some(newer) = newer_format_error(kind, bytes) else {
            return Ok(());
        };
        Err(self.raise_incompatible(&newer))
    }

    fn raise_incompatible(&self, cause: &dyn std::fmt::Display) -> CoreError {
        let reason = format!("this node cannot follow the leader: {cause}");
        self.inner.fatal.raise(reason.clone());
        CoreError::Message { reason }
    }

    fn record_leader_contact(&self) {
        *self.inner.last_leader_contact.lock() = Some(TypeConfig::<RT>::now());
    }

    /// Starts receiving a snapshot. The transport writes the bytes to the sink, finishes it and passes the result to
    /// [`receive_snapshot`](Self::receive_snapshot).
    pub fn create_snapshot_sink(&self) -> Result<Box<dyn SnapshotSink>, CoreError> {
        self.inner.snapshots.receive().map_err(|error| CoreError::Unavailable {
            reason: format!("failed to store a snapshot from the leader: {error}"),
        })
    }

    /// Installs a fully received snapshot and returns the response for the sender. `head` is the header that was passed
    /// to [`PeerTransport::send_snapshot`].
    ///
    /// A corrupt snapshot is rejected. A snapshot in a newer format stops this node.
    pub async fn receive_snapshot(&self, head: Bytes, data: SnapshotData) -> Result<Bytes, CoreError> {
        self.check_format("snapshot header", &head)?;

        if RepairHeaderV1::matches_kind(&head) {
            let core = self.clone();
            let repair_data = data;
            let repair: BoxFuture<'static, _> = Box::pin(async move { core.install_repair_state(repair_data).await });
            repair.await?;
            return Ok(RepairReplyV1::Sent.encode());
        }

        let invalid_message = |reason: String| CoreError::Message { reason };
        let header = SnapshotHeaderV1::decode(&head).map_err(|error| invalid_message(error.to_string()))?;

        let reader = SnapshotReader::new(data.clone());
        let verified = match &data {
            // Verify on a blocking thread so that reading a large file does not delay heartbeats.
            SnapshotData::File { .. } => RT::spawn_blocking(move || format::verify(reader)).await.flatten(),
            SnapshotData::Memory(_) => format::verify(reader),
        };
        let state = verified.map_err(|error| match error.kind() {
            std::io::ErrorKind::Unsupported => self.raise_incompatible(&error),
            _ => invalid_message(error.to_string()),
        })?;

        let snapshot = to_raft_snapshot(&state, data).map_err(|error| invalid_message(error.to_string()))?;
        let raft = self.inner.raft.clone();
        let vote = convert::vote_from_wire(&header.vote);
        let install: BoxFuture<'static, _> = Box::pin(async move { raft.install_full_snapshot(vote, snapshot).await });
        let reply = install.await;
        let reply = reply.map_err(|error| CoreError::Stopped {
            reason: error.to_string(),
        })?;

        self.record_leader_contact();
        let vote = convert::vote_to_wire(&reply.vote);
        Ok(SnapshotReplyV1 { vote }.encode())
    }

    /// Triggers a background snapshot, regardless of how little has changed since the last one.
    pub async fn snapshot(&self) -> Result<(), CoreError> {
        let stopped = |reason: String| CoreError::Stopped { reason };
        let force = self.with_machine(|machine| machine.force_next_snapshot());
        force.await.map_err(|error| stopped(error.to_string()))?;
        let result = self.inner.raft.trigger().snapshot().await;
        result.map_err(|error| stopped(error.to_string()))
    }

    /// Returns the latch that is raised when this node must stop.
    pub fn fatal(&self) -> &FatalLatch {
        &self.inner.fatal
    }

    /// Shuts down gracefully: persists the applied state, records a clean shutdown and stops Raft.
    pub async fn stop(&self) {
        self.inner.stopping.store(true, Ordering::SeqCst);
        let close = self
            .inner
            .raft
            .with_state_machine(|machine: &mut Machine<M>| Box::pin(async move { machine.close() }));
        if let Err(error) = close.await {
            tracing::warn!(
                %error,
                "failed to close the applied state; it will be rebuilt from the snapshot and log at the next start"
            );
        }
        if let Err(error) = self.inner.raft.shutdown().await {
            tracing::warn!(?error, "failed to shut down Raft cleanly");
        }
    }
}

fn no_quorum_error() -> CoreError {
    CoreError::Unavailable {
        reason: "no quorum: the leader has not reached a majority within the election timeout".to_owned(),
    }
}

fn forward_error<RT: AsyncRuntime>(forward: &ForwardToLeader<TypeConfig<RT>>) -> CoreError {
    match forward.reason {
        ForwardReason::LeaseExpired => no_quorum_error(),
        ForwardReason::NotLeader | ForwardReason::LeadershipTransfer => CoreError::NotLeader {
            leader: forward.leader_id.map(NodeId),
        },
    }
}

pub(super) fn write_error<RT: AsyncRuntime>(
    error: RaftError<TypeConfig<RT>, ClientWriteError<TypeConfig<RT>>>,
) -> CoreError {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => forward_error(&forward),
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => CoreError::Unknown {
            reason: "the leader changed before the entry was committed".to_owned(),
        },
        RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => CoreError::Membership {
            reason: error.to_string(),
        },
        RaftError::APIError(ClientWriteError::PreconditionFailed(error)) => CoreError::Unavailable {
            reason: error.to_string(),
        },
        RaftError::Fatal(error) => CoreError::Stopped {
            reason: error.to_string(),
        },
    }
}

fn stopped_error<RT: AsyncRuntime>(error: RaftError<TypeConfig<RT>>) -> CoreError {
    CoreError::Stopped {
        reason: error.to_string(),
    }
}
