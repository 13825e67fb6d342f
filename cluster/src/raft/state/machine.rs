//! Implements openraft's state machine on top of a [`Replica`].
//!
//! Entries are applied in order, stored, published and then acknowledged. The `replica` module defines the effect of an
//! entry, and `store` persists the state and snapshots.

use std::io;
use std::sync::Arc;

use arc_swap::ArcSwap;
use futures_util::future::BoxFuture;
use futures_util::{Stream, TryStreamExt};
use openraft::entry::EntryPayload;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{AsyncRuntime, RaftSnapshotBuilder};
use parking_lot::{Mutex, MutexGuard};

use super::applied_store::{AppliedStore, StateReplacement, StateSnapshot};
use super::repair::RepairError;
use super::repair_buffer::RepairBuffer;
use super::replica::{Replica, Rows, on_disk};
use super::state_check::{Checkpoints, StateHash};
use crate::envelope::Blob;
use crate::envelope::wire::StateHeaderV1;
use crate::limits::MAX_APPLY_BATCH;
use crate::raft::convert;
use crate::raft::fatal::FatalLatch;
use crate::raft::index_watch::IndexWatch;
use crate::raft::snapshot::{SnapshotData, SnapshotReader, SnapshotStore};
use crate::raft::snapshot_policy::SnapshotSchedule;
use crate::raft::types::{LogId, RaftSnapshot, SnapshotMeta, StoredMembership, TypeConfig};
use crate::store::format;
use crate::{CodecError, StateMachine};

/// State recovered at startup.
#[derive(Debug, Clone, Default)]
pub struct RecoveredState {
    /// State header, including the log position.
    pub head: StateHeaderV1,
    /// All rows, with stubs in place of disk-only values.
    pub rows: Rows,
}

/// The state as published to the rest of the node. It is swapped atomically and read without waiting.
pub(in crate::raft) struct PublishedState<M: StateMachine> {
    view: ArcSwap<M::View>,
    rows: ArcSwap<PublishedRows>,
    checkpoints: Mutex<Checkpoints>,
    revision: IndexWatch,
}

/// The rows that a published view was built from.
pub(in crate::raft) struct PublishedRows {
    /// Last applied index, or 0 if no entry has been applied.
    pub(in crate::raft) revision: u64,
    /// Term of the last applied entry.
    pub(in crate::raft) term: u64,
    pub(in crate::raft) hash: StateHash,
    pub(in crate::raft) rows: Rows,
}

impl<M: StateMachine> PublishedState<M> {
    fn new(replica: &Replica<M>) -> Self {
        Self {
            view: ArcSwap::new(Arc::new(replica.view())),
            rows: ArcSwap::new(Arc::new(published_rows(replica))),
            checkpoints: Mutex::default(),
            revision: IndexWatch::new(replica.revision()),
        }
    }

    fn publish(&self, replica: &Replica<M>) {
        self.view.store(Arc::new(replica.view()));
        self.rows.store(Arc::new(published_rows(replica)));
        self.revision.set(replica.revision());
    }

    pub(in crate::raft) fn view(&self) -> Arc<M::View> {
        self.view.load_full()
    }

    pub(in crate::raft) fn rows(&self) -> Arc<PublishedRows> {
        self.rows.load_full()
    }

    /// Returns the state hashes at the retained checkpoints and at the last applied index.
    pub(in crate::raft) fn hashes(&self) -> (Vec<(u64, StateHash)>, (u64, StateHash)) {
        let current = self.rows();
        let latest = (current.revision, current.hash);
        (self.checkpoints().all(), latest)
    }

    fn checkpoints(&self) -> MutexGuard<'_, Checkpoints> {
        self.checkpoints.lock()
    }

    pub(in crate::raft) fn revision(&self) -> &IndexWatch {
        &self.revision
    }
}

fn published_rows<M: StateMachine>(replica: &Replica<M>) -> PublishedRows {
    PublishedRows {
        revision: replica.revision(),
        term: replica.position().0.map_or(0, |last| last.leader_id.term),
        hash: replica.hash(),
        rows: replica.rows(),
    }
}

/// The state machine that openraft drives.
pub(in crate::raft) struct Machine<M: StateMachine> {
    replica: Mutex<Replica<M>>,
    published: Arc<PublishedState<M>>,
    applied: Arc<dyn AppliedStore>,
    snapshots: Arc<dyn SnapshotStore>,
    fatal: FatalLatch,
    /// Entries that Raft delivered during a repair. `None` unless a repair is in progress.
    repair_buffer: Option<RepairBuffer>,
    /// Last index that Raft delivered for applying. A repaired state may be ahead of it.
    last_delivered: u64,
    /// Decides when the next snapshot is due.
    snapshot_schedule: Arc<SnapshotSchedule>,
}

impl<M: StateMachine> Machine<M> {
    pub(in crate::raft) fn new(
        recovered: RecoveredState,
        applied: Arc<dyn AppliedStore>,
        snapshots: Arc<dyn SnapshotStore>,
        fatal: FatalLatch,
    ) -> Result<Self, CodecError> {
        let replica = Replica::restore(&recovered.head, recovered.rows)?;
        Ok(Self {
            published: Arc::new(PublishedState::new(&replica)),
            repair_buffer: None,
            last_delivered: replica.revision(),
            snapshot_schedule: Arc::default(),
            replica: Mutex::new(replica),
            applied,
            snapshots,
            fatal,
        })
    }

    pub(in crate::raft) fn published(&self) -> Arc<PublishedState<M>> {
        self.published.clone()
    }

    fn replica(&mut self) -> &mut Replica<M> {
        self.replica.get_mut()
    }

    /// Applies `entries`, publishes the result and then responds.
    fn apply_batch<RT: AsyncRuntime>(&mut self, entries: Vec<EntryResponder<TypeConfig<RT>>>) -> io::Result<()> {
        let published = self.published.clone();
        let mut changes = Vec::new();
        let mut responses = Vec::new();

        for (entry, responder) in entries {
            let index = entry.log_id.index;
            self.last_delivered = index;
            if let EntryPayload::Normal(Blob(bytes)) = &entry.payload {
                // Count the entry even if it is not applied now, because it stays in the log until the next snapshot.
                self.snapshot_schedule.record_entry(bytes.len());
            }

            if self.replica().contains(index) {
                // A repaired state already includes this entry.
                continue;
            }
            if let Some(repair_buffer) = &mut self.repair_buffer {
                repair_buffer.push(entry);
                continue;
            }

            let applied = self.replica().apply(&entry, &mut changes);
            let result = applied.map_err(|error| raise_apply_error(&self.fatal, index, &error))?;
            published.checkpoints().record(index, || self.replica().hash());
            responses.push((responder, result));
        }

        if responses.is_empty() {
            return Ok(());
        }
        self.applied.apply(changes);
        published.publish(self.replica());

        for (responder, result) in responses {
            if let Some(responder) = responder {
                responder.send(result);
            }
        }
        Ok(())
    }

    /// Persists all applied state for a clean shutdown.
    pub(in crate::raft) fn close(&mut self) {
        let head = self.replica().head();
        if let Err(error) = self.applied.close(&head) {
            tracing::warn!(
                %error,
                "failed to persist the applied state; it will be rebuilt from the snapshot and log at the next start"
            );
        }
    }

    /// Returns an immutable copy of the current state.
    pub(in crate::raft) fn freeze(&mut self) -> StateSnapshot {
        let values = self.applied.freeze();
        let replica = self.replica();
        StateSnapshot {
            head: replica.head(),
            rows: replica.rows(),
            values,
            on_disk: on_disk::<M>,
        }
    }

    /// Publishes the state after it was replaced entirely, and clears the checkpoints of the old state.
    fn publish_replacement(&mut self) {
        let published = self.published.clone();
        published.checkpoints().clear();
        published.publish(self.replica());
    }

    /// Stops applying entries because the state has diverged. The first call returns that state so that it can be
    /// quarantined.
    pub(in crate::raft) fn start_repair(&mut self) -> Option<StateSnapshot> {
        if self.repair_buffer.is_some() {
            return None;
        }
        self.repair_buffer = Some(RepairBuffer::default());
        Some(self.freeze())
    }

    /// Clears the repair buffer and returns the index after which all entries are buffered. Any state that includes
    /// this index can be used for the repair.
    pub(in crate::raft) fn reset_repair_buffer(&mut self) -> u64 {
        if let Some(repair_buffer) = &mut self.repair_buffer {
            *repair_buffer = RepairBuffer::default();
        }
        self.last_delivered.max(self.replica().revision())
    }

    /// Installs a correct state and applies the entries that were buffered in the meantime.
    pub(in crate::raft) fn finish_repair(
        &mut self,
        loaded: LoadedState<M>,
        data: &SnapshotData,
    ) -> Result<(), RepairError> {
        let LoadedState {
            head,
            mut replica,
            rows,
        } = loaded;

        let Some(repair_buffer) = &mut self.repair_buffer else {
            return Err(RepairError::NotRepairing);
        };
        let entries = repair_buffer.take_after(replica.revision(), self.last_delivered)?;

        let mut changes = Vec::new();
        for entry in &entries {
            let index = entry.log_id.index;
            if let Err(error) = replica.apply(entry, &mut changes) {
                return Err(raise_apply_error(&self.fatal, index, &error).into());
            }
        }

        self.snapshots.adopt(&head, data)?;
        rows.finish()?;
        self.applied.apply(changes);

        self.repair_buffer = None;
        *self.replica() = replica;
        self.publish_replacement();

        Ok(())
    }

    /// Ensures that the next snapshot Raft requests is written, regardless of how little has changed.
    pub(in crate::raft) fn force_next_snapshot(&mut self) {
        self.snapshot_schedule.force_next();
    }

    /// Makes the state diverge by inserting a row that no command wrote.
    #[cfg(test)]
    pub(in crate::raft) fn corrupt(&mut self, key: &[u8], value: &[u8]) -> Result<(), CodecError> {
        let head = self.replica().head();
        let mut rows = self.replica().rows();
        rows.insert(super::rows::machine_key(key).into(), value.into());
        *self.replica() = Replica::restore(&head, rows)?;
        let published = self.published.clone();
        published.publish(self.replica());
        Ok(())
    }
}

/// A complete state that was loaded from a snapshot but is not yet installed.
pub(in crate::raft) struct LoadedState<M> {
    head: StateHeaderV1,
    replica: Replica<M>,
    rows: Box<dyn StateReplacement>,
}

impl<M: StateMachine> LoadedState<M> {
    /// Loads a snapshot into the store, alongside the current state.
    pub(in crate::raft) fn read(data: &SnapshotData, applied: &dyn AppliedStore) -> io::Result<Self> {
        let mut replacement = applied.start_replacement()?;
        let reader = SnapshotReader::new(data.clone());
        let (head, rows) = format::read(reader, on_disk::<M>, |key, value| replacement.put(key, value))?;
        let replica =
            Replica::restore(&head, rows).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        Ok(Self {
            head,
            replica,
            rows: replacement,
        })
    }
}

impl<RT: AsyncRuntime, M: StateMachine> RaftStateMachine<TypeConfig<RT>> for Machine<M> {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = MachineSnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok(self.replica().position())
    }

    async fn apply<Strm>(&mut self, entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder<TypeConfig<RT>>, io::Error>> + Unpin + Send,
    {
        let mut batches = entries.try_ready_chunks(MAX_APPLY_BATCH);
        while let Some(entries) = batches.try_next().await.map_err(|error| error.1)? {
            // Even a short command can take seconds, during which heartbeats and votes must continue.
            argosy_util::task::in_place(|| self.apply_batch::<RT>(entries))?;
        }
        Ok(())
    }

    /// Returns `None` during a repair, while the state is ahead of the entries that Raft has delivered, shortly after a
    /// failed attempt, or if no snapshot is due.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<MachineSnapshotBuilder> {
        let revision = self.replica().revision();
        let rows = self.replica().rows().len();
        let too_early = self.snapshot_schedule.is_backing_off(revision)
            || !(force || self.snapshot_schedule.is_due(revision, rows));
        if self.repair_buffer.is_some() || revision > self.last_delivered || too_early {
            return None;
        }
        Some(<Self as RaftStateMachine<TypeConfig<RT>>>::get_snapshot_builder(self).await)
    }

    async fn get_snapshot_builder(&mut self) -> MachineSnapshotBuilder {
        self.snapshot_schedule.record_start();
        MachineSnapshotBuilder {
            state: Some(self.freeze()),
            snapshots: self.snapshots.clone(),
            snapshot_schedule: self.snapshot_schedule.clone(),
        }
    }

    async fn install_snapshot(&mut self, _meta: &SnapshotMeta, snapshot: SnapshotData) -> Result<(), io::Error> {
        let source = snapshot.clone();
        let applied = self.applied.clone();
        let read = move || LoadedState::<M>::read(&source, &*applied);

        // Load on a blocking thread so that reading a large state does not delay heartbeats.
        let load: BoxFuture<'static, _> = match &snapshot {
            SnapshotData::File { .. } => Box::pin(async { RT::spawn_blocking(read).await.flatten() }),
            SnapshotData::Memory(_) => Box::pin(std::future::ready(read())),
        };
        let loaded = load.await.inspect_err(|error| {
            self.fatal
                .raise(format!("failed to load the snapshot from the leader: {error}"));
        })?;

        self.snapshots.adopt(&loaded.head, &snapshot)?;
        loaded.rows.finish()?;

        let previous_revision = std::mem::replace(self.replica(), loaded.replica).revision();
        self.repair_buffer = None;
        self.last_delivered = self.replica().revision();
        self.snapshot_schedule.record_start();
        self.snapshot_schedule.record_success(self.last_delivered);

        tracing::info!(
            from = previous_revision,
            to = self.last_delivered,
            "installed a snapshot from the leader"
        );

        self.publish_replacement();
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<RaftSnapshot<SnapshotData>>, io::Error> {
        let Some((head, data)) = self.snapshots.newest()? else {
            return Ok(None);
        };
        if data.is_damaged() && self.repair_buffer.is_none() {
            let state = self.freeze();
            let new_head = state.head.clone();
            match self.snapshots.write(state).await {
                Ok(written) => return to_raft_snapshot(&new_head, written).map(Some),
                Err(error) => tracing::error!(%error, "failed to write a replacement for the corrupt snapshot"),
            }
        }
        to_raft_snapshot(&head, data).map(Some)
    }
}

fn raise_apply_error(fatal: &FatalLatch, index: u64, error: &CodecError) -> io::Error {
    let reason = format!("cannot apply log entry {index}: {error}");
    fatal.raise(reason.clone());
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

/// Builds a snapshot from an immutable copy of the state while entries continue to be applied.
pub(in crate::raft) struct MachineSnapshotBuilder {
    state: Option<StateSnapshot>,
    snapshots: Arc<dyn SnapshotStore>,
    snapshot_schedule: Arc<SnapshotSchedule>,
}

impl<RT: AsyncRuntime> RaftSnapshotBuilder<TypeConfig<RT>> for MachineSnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<RaftSnapshot<SnapshotData>, io::Error> {
        let state = self.state.take();
        let state = state.ok_or_else(|| io::Error::other("the snapshot builder was already used"))?;
        let head = state.head.clone();
        let revision = head.last.map_or(0, |last| last.index);
        match self.snapshots.write(state).await {
            Ok(data) => {
                self.snapshot_schedule.record_success(revision);
                to_raft_snapshot(&head, data)
            }
            // This is not fatal (the disk is probably full). The log is just retained for longer.
            Err(error) => {
                tracing::error!(%error, "failed to write a snapshot; the log will grow until a snapshot succeeds");
                self.snapshot_schedule.record_failure(revision);
                let empty = SnapshotData::Memory(bytes::Bytes::new());
                to_raft_snapshot(&StateHeaderV1::default(), empty)
            }
        }
    }
}

/// Builds an openraft snapshot from a state header and the snapshot data.
pub(in crate::raft) fn to_raft_snapshot(
    head: &StateHeaderV1,
    data: SnapshotData,
) -> io::Result<RaftSnapshot<SnapshotData>> {
    let (last_log_id, last_membership) =
        convert::head_from_wire(head).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok(RaftSnapshot {
        meta: SnapshotMeta {
            last_log_id,
            last_membership,
        },
        snapshot: data,
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use openraft::entry::RaftEntry;
    use openraft::type_config::TypeConfigExt;
    use openraft_rt_tokio::TokioRuntime;

    use super::*;
    use crate::limits::MAX_LOG_BYTES_SINCE_SNAPSHOT;
    use crate::raft::types::{LeaderId, LogEntry};
    use crate::sim::{Ledger, MemoryStore, SimDisk};

    type Config = TypeConfig<TokioRuntime>;

    #[test]
    fn entries_buffered_during_repair_count_toward_snapshot() {
        Config::run(async {
            let applied = Arc::new(MemoryStore::new(on_disk::<Ledger>));
            let snapshots = Arc::new(SimDisk::new(Duration::ZERO, false).snapshots);
            let mut machine =
                Machine::<Ledger>::new(RecoveredState::default(), applied, snapshots, FatalLatch::default()).unwrap();
            machine.snapshot_schedule.record_success(1);
            assert!(machine.start_repair().is_some());
            let large = Blob(vec![0; MAX_LOG_BYTES_SINCE_SNAPSHOT as usize].into());
            let leader = LeaderId { term: 1, node_id: 1 };
            let entry = LogEntry::new(LogId::new(leader, 2), EntryPayload::Normal(large));
            assert!(!machine.snapshot_schedule.is_due(2, usize::MAX));
            let entries = futures_util::stream::iter([Ok((entry, None))]);
            RaftStateMachine::<Config>::apply(&mut machine, entries).await.unwrap();
            assert!(machine.snapshot_schedule.is_due(2, usize::MAX));
        });
    }
}
