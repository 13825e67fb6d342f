//! In-memory write buffer in front of sled.
//!
//! The buffer is a queue of layers, which a background thread writes oldest first. Changes go into the newest layer,
//! where they overwrite earlier changes to the same row. That layer is periodically sealed and written. Freezing also
//! seals it, and holds back all newer layers so that the frozen values do not change.
//!
//! While the disk is full, layers wait in memory, because sled can neither read nor write after one of its writes has
//! run out of space. If sled does fail, the buffer accepts only disk-only values, which have no other copy, up to a
//! limit.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::applied::catch_panic;
use super::packs;
use crate::limits::{
    APPLIED_HEADROOM_POLL_INTERVAL, APPLIED_WRITE_BYTES, APPLIED_WRITE_INTERVAL, MAX_APPLIED_PENDING_BYTES,
};
use crate::raft::{FatalLatch, OnDiskPredicate, RowChange, ValueSnapshot};

type Changes = BTreeMap<Arc<[u8]>, Option<Arc<[u8]>>>;

/// Preallocates disk space for upcoming writes. Returns `false` if the disk is full.
pub(super) type ReserveSpaceFn = Box<dyn Fn() -> bool + Send + Sync>;

/// Buffered changes to one sled tree, shared with the thread that writes them.
pub(super) struct WriteBuffer {
    state: Mutex<State>,
    /// Wakes the writer thread to write a layer or to shut down.
    work: Condvar,
    /// Notified when the writer thread has made progress, failed or stopped.
    written: Condvar,
    on_disk: OnDiskPredicate,
    reserve_space: ReserveSpaceFn,
    fatal: FatalLatch,
}

struct State {
    tree: sled::Tree,
    layers: VecDeque<Layer>,
    /// Sequence number of the next layer.
    next_number: u64,
    /// Number of active freezes per layer number. Later layers are held back.
    frozen: BTreeMap<u64, usize>,
    bytes: usize,
    failure: Option<String>,
    phase: Phase,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Running,
    /// The writer thread writes all remaining layers and then exits.
    Draining,
    /// The writer thread exits without writing the remaining layers.
    Aborting,
    Stopped,
}

struct Layer {
    number: u64,
    sealed: bool,
    bytes: usize,
    changes: Arc<Changes>,
}

impl WriteBuffer {
    /// Creates the buffer and spawns its writer thread.
    pub(super) fn start(
        tree: sled::Tree,
        on_disk: OnDiskPredicate,
        reserve_space: ReserveSpaceFn,
        fatal: FatalLatch,
    ) -> io::Result<Arc<Self>> {
        let buffer = Arc::new(Self {
            state: Mutex::new(State {
                tree,
                layers: VecDeque::new(),
                next_number: 1,
                frozen: BTreeMap::new(),
                bytes: 0,
                failure: None,
                phase: Phase::Running,
            }),
            work: Condvar::new(),
            written: Condvar::new(),
            on_disk,
            reserve_space,
            fatal,
        });

        let writer = buffer.clone();
        std::thread::Builder::new()
            .name("argosy-applied".to_owned())
            .spawn(move || writer.run_writer())?;
        Ok(buffer)
    }

    /// Returns the active tree.
    pub(super) fn tree(&self) -> sled::Tree {
        self.lock().tree.clone()
    }

    /// Returns whether a sled write has failed. No further writes are attempted after that.
    pub(super) fn has_failed(&self) -> bool {
        self.lock().failure.is_some()
    }

    /// Records a sled error that occurred while writing a replacement state.
    pub(super) fn fail(&self, error: &io::Error) {
        self.lock().fail(error);
        self.written.notify_all();
    }

    /// Buffers `changes`. Blocks only while the buffer exceeds its size limit.
    pub(super) fn add(&self, changes: Vec<RowChange>) {
        let mut state = self.lock();
        let failed = state.failure.is_some();
        let was_empty = state.layers.is_empty();
        let was_small = state.bytes < APPLIED_WRITE_BYTES;

        let layer = state.open_layer();
        let bytes_before = layer.bytes;
        let layer_changes = Arc::make_mut(&mut layer.changes);
        for change in changes {
            if failed && !(self.on_disk)(&change.key) {
                continue;
            }
            layer.bytes += change.key.len() + change.value.as_ref().map_or(0, |value| value.len());
            layer_changes.insert(change.key, change.value);
        }
        state.bytes += state.layers.back().map_or(0, |layer| layer.bytes - bytes_before);

        // In all other cases the thread is waiting for its timer and should not be woken for every change.
        if was_empty || (was_small && state.bytes >= APPLIED_WRITE_BYTES) {
            self.work.notify_one();
        }

        if failed && state.bytes > MAX_APPLIED_PENDING_BYTES {
            self.fatal.raise(format!(
                "failed to store the applied state: {}; the in-memory buffer is full. Check the disk and its \
                     free space, then restart the node",
                state.failure.as_deref().unwrap_or_default()
            ));
        }

        while state.bytes > MAX_APPLIED_PENDING_BYTES && state.failure.is_none() && state.phase == Phase::Running {
            self.written.wait(&mut state);
        }
    }

    /// Returns the current value of a row.
    pub(super) fn value(&self, key: &[u8]) -> io::Result<Option<Arc<[u8]>>> {
        self.value_as_of(key, u64::MAX)
    }

    fn value_as_of(&self, key: &[u8], number: u64) -> io::Result<Option<Arc<[u8]>>> {
        let tree = {
            let state = self.lock();
            let layers = state.layers.iter().rev().filter(|layer| layer.number <= number);
            for layer in layers {
                if let Some(value) = layer.changes.get(key) {
                    return Ok(value.clone());
                }
            }
            state.tree.clone()
        };
        catch_panic(|| packs::get(&tree, self.on_disk, key))
    }

    /// Returns a view of the current values that does not change until it is dropped.
    pub(super) fn freeze(self: &Arc<Self>) -> Arc<FrozenValues> {
        let mut state = self.lock();
        if let Some(newest) = state.layers.back_mut() {
            newest.sealed = true;
        }
        let number = state.next_number - 1;
        *state.frozen.entry(number).or_default() += 1;
        Arc::new(FrozenValues {
            buffer: self.clone(),
            number,
        })
    }

    /// Switches to `tree` and returns the old tree. Buffered changes belong to the old tree and are discarded.
    pub(super) fn replace(&self, tree: sled::Tree) -> sled::Tree {
        let mut state = self.lock();
        state.layers.clear();
        state.bytes = 0;
        self.written.notify_all();
        std::mem::replace(&mut state.tree, tree)
    }

    /// Writes all buffered changes and stops the writer thread.
    pub(super) fn finish(&self) -> io::Result<()> {
        let mut state = self.lock();
        if state.phase == Phase::Running {
            state.phase = Phase::Draining;
        }
        self.work.notify_one();
        while state.phase == Phase::Draining {
            self.written.wait(&mut state);
        }
        match &state.failure {
            Some(reason) => Err(io::Error::other(reason.clone())),
            None if !state.layers.is_empty() => Err(io::Error::other("some buffered changes were not written")),
            None => Ok(()),
        }
    }

    /// Stops the writer thread without writing the buffered changes.
    pub(super) fn abort(&self) {
        let mut state = self.lock();
        if state.phase != Phase::Stopped {
            state.phase = Phase::Aborting;
        }
        self.work.notify_one();
        self.written.notify_all();
    }

    fn run_writer(&self) {
        while let Some((tree, number, changes)) = self.next_layer() {
            self.wait_for_space();
            let rows = changes.iter().map(|(key, value)| (&**key, value.as_deref()));
            let result = catch_panic(|| packs::write(&tree, self.on_disk, rows));
            let mut state = self.lock();
            match result {
                // The tree may have been replaced during the write, which discards the layer.
                Ok(()) => {
                    if state.layers.front().is_some_and(|layer| layer.number == number) {
                        let freed = state.layers.pop_front().map_or(0, |layer| layer.bytes);
                        state.bytes -= freed;
                    }
                }
                // The tree was replaced and dropped during the write.
                Err(_) if state.tree.name() != tree.name() => {}
                Err(error) => state.fail(&error),
            }
            self.written.notify_all();
        }
        let mut state = self.lock();
        state.phase = Phase::Stopped;
        self.written.notify_all();
    }

    /// Waits for disk space. Returns early if the node is shutting down or the buffer exceeds its size limit.
    fn wait_for_space(&self) {
        let mut waited = false;
        while !(self.reserve_space)() {
            let mut state = self.lock();
            if state.phase != Phase::Running || state.bytes > MAX_APPLIED_PENDING_BYTES {
                return;
            }
            if !waited {
                tracing::warn!("disk is full; buffering the applied state in memory until space is available");
                waited = true;
            }
            self.work.wait_for(&mut state, APPLIED_HEADROOM_POLL_INTERVAL);
        }
        if waited {
            tracing::info!("disk space is available again; writing the applied state");
        }
    }

    /// Waits until the oldest layer is due because of its age, the buffer size or a shutdown. Returns `None` if the
    /// thread should exit.
    fn next_layer(&self) -> Option<(sled::Tree, u64, Arc<Changes>)> {
        let mut state = self.lock();
        let mut waited = false;
        loop {
            if state.phase == Phase::Aborting || state.phase == Phase::Stopped {
                return None;
            }

            if state.failure.is_some() {
                if state.phase == Phase::Draining {
                    return None;
                }
                self.work.wait(&mut state);
                continue;
            }

            let draining = state.phase == Phase::Draining;
            let blocked = state.is_blocked_by_freeze();
            let large = state.bytes >= APPLIED_WRITE_BYTES;
            let tree = state.tree.clone();
            match state.layers.front_mut() {
                None if draining => return None,
                None => {
                    self.work.wait(&mut state);
                    waited = false;
                }
                Some(layer) if draining || (!blocked && (layer.sealed || large || waited)) => {
                    layer.sealed = true;
                    return Some((tree, layer.number, layer.changes.clone()));
                }
                Some(_) => {
                    let timeout = self.work.wait_while_for(
                        &mut state,
                        |state| {
                            state.phase == Phase::Running
                                && (state.is_blocked_by_freeze() || state.bytes < APPLIED_WRITE_BYTES)
                        },
                        APPLIED_WRITE_INTERVAL,
                    );
                    waited = timeout.timed_out();
                }
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    fn fail(&mut self, error: &io::Error) {
        tracing::warn!(%error, "failed to write the applied state; it will be rebuilt at the next start");
        self.failure = Some(error.to_string());
    }

    /// Returns whether the oldest layer is held back because an earlier state is frozen.
    fn is_blocked_by_freeze(&self) -> bool {
        let frozen = self.frozen.keys().next();
        let oldest = self.layers.front();
        oldest.is_some_and(|oldest| frozen.is_some_and(|frozen| oldest.number > *frozen))
    }

    /// Returns the layer that accepts changes, adding one if the newest is sealed.
    fn open_layer(&mut self) -> &mut Layer {
        if self.layers.back().is_none_or(|layer| layer.sealed) {
            self.layers.push_back(Layer {
                number: self.next_number,
                sealed: false,
                bytes: 0,
                changes: Arc::default(),
            });
            self.next_number += 1;
        }
        let last = self.layers.len() - 1;
        &mut self.layers[last]
    }
}

/// A point-in-time view of the values, returned by [`WriteBuffer::freeze`].
pub(super) struct FrozenValues {
    buffer: Arc<WriteBuffer>,
    number: u64,
}

impl ValueSnapshot for FrozenValues {
    fn get(&self, key: &[u8]) -> io::Result<Option<Arc<[u8]>>> {
        self.buffer.value_as_of(key, self.number)
    }
}

impl Drop for FrozenValues {
    fn drop(&mut self) {
        let mut state = self.buffer.lock();
        if let Some(count) = state.frozen.get_mut(&self.number) {
            *count -= 1;
            if *count == 0 {
                state.frozen.remove(&self.number);
            }
        }
        self.buffer.work.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::{Duration, Instant};

    use super::*;

    #[test]
    fn buffers_and_serves_changes_while_disk_is_full() {
        let dir = tempfile::tempdir().unwrap();
        let database = sled::open(dir.path()).unwrap();
        let tree = database.open_tree("state").unwrap();
        let has_space = Arc::new(AtomicBool::new(false));
        let space_flag = has_space.clone();
        let reserve_space = Box::new(move || space_flag.load(Ordering::SeqCst));
        let buffer = WriteBuffer::start(tree.clone(), |_| true, reserve_space, FatalLatch::default()).unwrap();

        let key: Arc<[u8]> = Arc::from(&b"mh1"[..]);
        let value: Arc<[u8]> = Arc::from(&b"one"[..]);
        buffer.add(vec![RowChange {
            key: key.clone(),
            value: Some(value.clone()),
        }]);
        std::thread::sleep(3 * APPLIED_WRITE_INTERVAL);
        assert!(tree.is_empty());
        assert_eq!(buffer.value(&key).unwrap(), Some(value.clone()));

        has_space.store(true, Ordering::SeqCst);
        let deadline = Instant::now() + Duration::from_secs(60);
        while tree.is_empty() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(20));
        }
        assert_eq!(packs::get(&tree, |_| true, &key).unwrap(), Some(value));
        buffer.finish().unwrap();
    }
}
