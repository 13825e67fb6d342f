//! What survives a crash of a simulated node: its log and its snapshots. Applied state is lost each time, so each
//! start rebuilds it from snapshot and log.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use crate::envelope::wire::StateHeadV1;
use crate::raft::memory_log::MemoryLog;
use crate::raft::{
    AppliedStore, OnDisk, Recovered, Replacement, RowChange, Rows, Signal, SnapshotData, SnapshotReader, SnapshotSink,
    Snapshots, StateSnapshot, Values, Writing,
};
use crate::store::format;

/// A node's disk.
#[derive(Clone)]
pub struct Disk {
    pub(crate) log: MemoryLog,
    pub(crate) snapshots: MemorySnapshots,
}

impl Disk {
    pub(crate) fn new(sync_takes: Duration, lies: bool) -> Self {
        Self {
            log: MemoryLog::new(sync_takes, lies),
            snapshots: MemorySnapshots::new(sync_takes),
        }
    }

    /// From now on a sync of the log takes so long.
    pub fn set_sync_takes(&self, sync_takes: Duration) {
        self.log.set_sync_takes(sync_takes);
    }

    /// Whether the log's disk stands still: no sync ends.
    pub fn set_stalled(&self, stalled: bool) {
        self.log.set_stalled(stalled);
    }

    /// Whether the storage stands still, which is not the log's disk: no snapshot is written.
    pub fn set_storage_stalled(&self, stalled: bool) {
        self.log.set_storage_stalled(stalled);
        self.snapshots.stalled.set(u64::from(stalled));
    }

    /// The power fails: what was not synced is gone.
    pub(crate) fn lose_unsynced(&self) {
        self.log.lose_unsynced();
        self.snapshots.lock().lose_unsynced();
    }

    /// The process dies and the machine lives: what was written stays.
    pub(crate) fn keep_unsynced(&self) {
        self.log.keep_unsynced();
        self.snapshots.lock().sync();
    }

    /// What a start finds.
    pub(crate) fn recover(&self, store: &MemoryStore, on_disk: OnDisk) -> io::Result<Recovered> {
        let Some((_, data)) = self.snapshots.newest()? else {
            return Ok(Recovered::default());
        };
        let mut other = store.begin()?;
        let reader = SnapshotReader::new(data);
        let (head, rows) = format::read(reader, on_disk, |key, value| other.put(key, value))?;
        other.finish()?;
        Ok(Recovered { head, rows })
    }
}

/// Snapshots in memory, with a disk's honesty: the newest one is gone with the power until it is synced.
#[derive(Clone, Default)]
pub(crate) struct MemorySnapshots {
    kept: Arc<Mutex<Kept>>,
    sync_takes: Duration,
    /// States that differed from the majority's.
    pub different: Arc<Mutex<Vec<StateHeadV1>>>,
    /// Above zero: none is written.
    stalled: Signal,
}

/// A snapshot as it lies on the disk.
type Snapshot = (StateHeadV1, SnapshotData);

#[derive(Default)]
struct Kept {
    newest: Option<Snapshot>,
    synced: Option<Snapshot>,
}

impl Kept {
    fn put(&mut self, head: &StateHeadV1, data: &SnapshotData) {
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
    fn new(sync_takes: Duration) -> Self {
        Self {
            sync_takes,
            ..Self::default()
        }
    }

    fn lock(&self) -> MutexGuard<'_, Kept> {
        self.kept.lock()
    }
}

impl Snapshots for MemorySnapshots {
    fn write(&self, state: StateSnapshot) -> Writing {
        let disk = self.clone();
        Box::pin(async move {
            disk.stalled.until(|stalled| stalled == 0).await;
            let mut bytes = Vec::new();
            format::write(&mut bytes, &state)?;
            let data = SnapshotData::Memory(bytes.into());
            disk.lock().put(&state.head, &data);
            // Nobody relies on it, and the log keeps what it holds, until this has ended.
            if !disk.sync_takes.is_zero() {
                super::sleep(disk.sync_takes).await;
            }
            disk.lock().sync();
            Ok(data)
        })
    }

    fn set_aside(&self, state: StateSnapshot) -> Writing {
        let mut different = self.different.lock();
        different.push(state.head);
        Box::pin(std::future::ready(Ok(SnapshotData::Memory(Default::default()))))
    }

    fn newest(&self) -> io::Result<Option<(StateHeadV1, SnapshotData)>> {
        Ok(self.lock().newest.clone())
    }

    fn receive(&self) -> io::Result<Box<dyn SnapshotSink>> {
        Ok(Box::new(Receiving(Vec::new())))
    }

    fn adopt(&self, head: &StateHeadV1, data: &SnapshotData) -> io::Result<()> {
        let mut kept = self.lock();
        kept.put(head, data);
        kept.sync();
        Ok(())
    }
}

struct Receiving(Vec<u8>);

impl SnapshotSink for Receiving {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }

    fn finish(self: Box<Self>) -> io::Result<SnapshotData> {
        Ok(SnapshotData::Memory(self.0.into()))
    }
}

/// Values in memory that do not change.
pub(crate) struct MemoryValues(pub Rows);

impl Values for MemoryValues {
    fn get(&self, key: &[u8]) -> io::Result<Option<Arc<[u8]>>> {
        Ok(self.0.get(key).cloned())
    }
}

/// Keeps the values that a node does not keep in memory, and nothing beyond a crash. Clones are the same store.
#[derive(Clone)]
pub(crate) struct MemoryStore {
    values: Arc<Mutex<Rows>>,
    on_disk: OnDisk,
}

impl MemoryStore {
    pub fn new(on_disk: OnDisk) -> Self {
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

    fn begin(&self) -> io::Result<Box<dyn Replacement>> {
        Ok(Box::new(Other {
            store: self.clone(),
            values: Rows::new(),
        }))
    }

    fn value(&self, key: &[u8]) -> io::Result<Option<Arc<[u8]>>> {
        Ok(self.lock().get(key).cloned())
    }

    fn freeze(&self) -> Arc<dyn Values> {
        Arc::new(MemoryValues(self.lock().clone()))
    }

    fn close(&self, _head: &StateHeadV1) -> io::Result<()> {
        Ok(())
    }
}

struct Other {
    store: MemoryStore,
    values: Rows,
}

impl Replacement for Other {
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
    fn the_power_takes_the_snapshot_that_was_not_synced_and_leaves_the_one_before() {
        let disk = Disk::new(Duration::ZERO, false);
        let put = |rows| {
            let head = StateHeadV1 {
                rows,
                ..StateHeadV1::default()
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
