//! Simulated disk that holds a node's log and snapshots across crashes.
//!
//! Applied state never survives a crash, so every start rebuilds it from the snapshot and the log.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use crate::envelope::wire::StateHeaderV1;
use crate::raft::memory_log::MemoryLog;
use crate::raft::{
    AppliedStore, IndexWatch, OnDiskPredicate, RecoveredState, RowChange, Rows, SnapshotData, SnapshotReader,
    SnapshotSink, SnapshotStore, SnapshotWriteFuture, StateReplacement, StateSnapshot, ValueSnapshot,
};
use crate::store::format;

/// The simulated disk of one node.
#[derive(Clone)]
pub struct SimDisk {
    pub(crate) log: MemoryLog,
    pub(crate) snapshots: MemorySnapshots,
}

impl SimDisk {
    pub(crate) fn new(sync_latency: Duration, ack_before_sync: bool) -> Self {
        Self {
            log: MemoryLog::new(sync_latency, ack_before_sync),
            snapshots: MemorySnapshots::new(sync_latency),
        }
    }

    /// Sets the latency of subsequent log syncs.
    pub fn set_sync_latency(&self, sync_latency: Duration) {
        self.log.set_sync_latency(sync_latency);
    }

    /// Stalls or resumes the log's disk. No sync completes while it is stalled.
    pub fn set_stalled(&self, stalled: bool) {
        self.log.set_stalled(stalled);
    }

    /// Stalls or resumes the storage, which is separate from the log's disk. No snapshot is written while it is
    /// stalled.
    pub fn set_storage_stalled(&self, stalled: bool) {
        self.log.set_storage_stalled(stalled);
        self.snapshots.stalled.set(u64::from(stalled));
    }

    /// Simulates a power failure by discarding unsynced writes.
    pub(crate) fn lose_unsynced(&self) {
        self.log.lose_unsynced();
        self.snapshots.lock().lose_unsynced();
    }

    /// Simulates a process crash, after which unsynced writes are still present.
    pub(crate) fn keep_unsynced(&self) {
        self.log.keep_unsynced();
        self.snapshots.lock().sync();
    }

    /// Restores the newest snapshot into `store`, as a node does at startup.
    pub(crate) fn recover(&self, store: &MemoryStore, on_disk: OnDiskPredicate) -> io::Result<RecoveredState> {
        let Some((_, data)) = self.snapshots.newest()? else {
            return Ok(RecoveredState::default());
        };
        let mut replacement = store.start_replacement()?;
        let reader = SnapshotReader::new(data);
        let (head, rows) = format::read(reader, on_disk, |key, value| replacement.put(key, value))?;
        replacement.finish()?;
        Ok(RecoveredState { head, rows })
    }
}

/// In-memory snapshot store. As on a real disk, a power failure loses the newest snapshot unless it was synced.
#[derive(Clone, Default)]
pub(crate) struct MemorySnapshots {
    stored: Arc<Mutex<StoredSnapshots>>,
    sync_latency: Duration,
    /// Headers of quarantined states, which diverged from the majority.
    pub quarantined: Arc<Mutex<Vec<StateHeaderV1>>>,
    /// Blocks snapshot writes while non-zero.
    stalled: IndexWatch,
}

/// A stored snapshot.
type Snapshot = (StateHeaderV1, SnapshotData);

#[derive(Default)]
struct StoredSnapshots {
    newest: Option<Snapshot>,
    synced: Option<Snapshot>,
}

impl StoredSnapshots {
    fn put(&mut self, head: &StateHeaderV1, data: &SnapshotData) {
        self.newest = Some((head.clone(), data.clone()));
    }

    fn sync(&mut self) {
        self.synced.clone_from(&self.newest);
    }

    fn lose_unsynced(&mut self) {
        self.newest.clone_from(&self.synced);
    }
}

impl MemorySnapshots {
    fn new(sync_latency: Duration) -> Self {
        Self {
            sync_latency,
            ..Self::default()
        }
    }

    fn lock(&self) -> MutexGuard<'_, StoredSnapshots> {
        self.stored.lock()
    }
}

impl SnapshotStore for MemorySnapshots {
    fn write(&self, state: StateSnapshot) -> SnapshotWriteFuture {
        let disk = self.clone();
        Box::pin(async move {
            disk.stalled.wait_for(|stalled| stalled == 0).await;
            let mut bytes = Vec::new();
            format::write(&mut bytes, &state)?;
            let data = SnapshotData::Memory(bytes.into());
            disk.lock().put(&state.head, &data);
            // Until this future completes, nothing relies on the snapshot and the log retains the entries that it
            // covers.
            if !disk.sync_latency.is_zero() {
                super::sleep(disk.sync_latency).await;
            }
            disk.lock().sync();
            Ok(data)
        })
    }

    fn quarantine(&self, state: StateSnapshot) -> SnapshotWriteFuture {
        let mut quarantined = self.quarantined.lock();
        quarantined.push(state.head);
        Box::pin(std::future::ready(Ok(SnapshotData::Memory(Default::default()))))
    }

    fn newest(&self) -> io::Result<Option<(StateHeaderV1, SnapshotData)>> {
        Ok(self.lock().newest.clone())
    }

    fn receive(&self) -> io::Result<Box<dyn SnapshotSink>> {
        Ok(Box::new(MemorySink(Vec::new())))
    }

    fn adopt(&self, head: &StateHeaderV1, data: &SnapshotData) -> io::Result<()> {
        let mut stored = self.lock();
        stored.put(head, data);
        stored.sync();
        Ok(())
    }
}

struct MemorySink(Vec<u8>);

impl SnapshotSink for MemorySink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn finish(self: Box<Self>) -> io::Result<SnapshotData> {
        Ok(SnapshotData::Memory(self.0.into()))
    }
}

/// Immutable in-memory values.
pub(crate) struct MemoryValues(pub Rows);

impl ValueSnapshot for MemoryValues {
    fn get(&self, key: &[u8]) -> io::Result<Option<Arc<[u8]>>> {
        Ok(self.0.get(key).cloned())
    }
}

/// In-memory replacement for the on-disk value store. Its contents are lost in a crash. Clones share the same store.
#[derive(Clone)]
pub(crate) struct MemoryStore {
    values: Arc<Mutex<Rows>>,
    on_disk: OnDiskPredicate,
}

impl MemoryStore {
    pub fn new(on_disk: OnDiskPredicate) -> Self {
        Self {
            values: Arc::default(),
            on_disk,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Rows> {
        self.values.lock()
    }
}

impl AppliedStore for MemoryStore {
    fn apply(&self, changes: Vec<RowChange>) {
        let mut values = self.lock();
        for change in changes.into_iter().filter(|change| (self.on_disk)(&change.key)) {
            match change.value {
                Some(value) => drop(values.insert(change.key, value)),
                None => drop(values.remove(&change.key)),
            }
        }
    }

    fn start_replacement(&self) -> io::Result<Box<dyn StateReplacement>> {
        Ok(Box::new(MemoryReplacement {
            store: self.clone(),
            values: Rows::new(),
        }))
    }

    fn value(&self, key: &[u8]) -> io::Result<Option<Arc<[u8]>>> {
        Ok(self.lock().get(key).cloned())
    }

    fn freeze(&self) -> Arc<dyn ValueSnapshot> {
        Arc::new(MemoryValues(self.lock().clone()))
    }

    fn close(&self, _head: &StateHeaderV1) -> io::Result<()> {
        Ok(())
    }
}

struct MemoryReplacement {
    store: MemoryStore,
    values: Rows,
}

impl StateReplacement for MemoryReplacement {
    fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        if (self.store.on_disk)(key) {
            self.values.insert(Arc::from(key), Arc::from(value));
        }
        Ok(())
    }

    fn finish(self: Box<Self>) -> io::Result<()> {
        *self.store.lock() = self.values;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn power_failure_reverts_to_last_synced_snapshot() {
        let disk = SimDisk::new(Duration::ZERO, false);
        let put = |rows| {
            let head = StateHeaderV1 {
                rows,
                ..StateHeaderV1::default()
            };
            disk.snapshots
                .lock()
                .put(&head, &SnapshotData::Memory(Vec::new().into()));
        };
        let newest = || disk.snapshots.lock().newest.as_ref().map(|(head, _)| head.rows);
        put(1);
        disk.lose_unsynced();
        assert_eq!(newest(), None);
        put(2);
        disk.keep_unsynced();
        put(3);
        assert_eq!(newest(), Some(3));
        disk.lose_unsynced();
        assert_eq!(newest(), Some(2));
    }
}
