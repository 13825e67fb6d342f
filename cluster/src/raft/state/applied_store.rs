//! Interface to the store that persists the applied state across restarts and holds the disk-only row values.
//!
//! The `replica` module defines the meaning of the rows, and `store` defines their on-disk format.

use std::io;
use std::sync::Arc;

use super::replica::{RowChange, Rows, row_hash};
use crate::envelope::wire::StateHeaderV1;

/// Returns `true` if the value for a stored key is kept on disk only. Memory then holds its [stub](stub) instead.
pub type OnDiskPredicate = fn(&[u8]) -> bool;

/// Point-in-time view of the stored values, unaffected by changes that are applied later.
pub trait ValueSnapshot: Send + Sync {
    /// Returns the value for `key`.
    fn get(&self, key: &[u8]) -> io::Result<Option<Arc<[u8]>>>;
}

/// Store for the applied state. It may lose any data in a crash, because the log and snapshots can rebuild it.
pub trait AppliedStore: Send + Sync + 'static {
    /// Applies `changes`. They are visible to reads immediately but may reach the disk later.
    fn apply(&self, changes: Vec<RowChange>);
    /// Starts writing a replacement state alongside the current one.
    fn start_replacement(&self) -> io::Result<Box<dyn StateReplacement>>;
    /// Returns the current value for `key`.
    fn value(&self, key: &[u8]) -> io::Result<Option<Arc<[u8]>>>;
    /// Returns a point-in-time view of all values.
    fn freeze(&self) -> Arc<dyn ValueSnapshot>;
    /// Flushes pending changes and records a clean shutdown. Called after the last entry has been applied.
    fn close(&self, head: &StateHeaderV1) -> io::Result<()>;
}

/// A replacement state that is being written row by row.
pub trait StateReplacement: Send {
    /// Adds the next row. Rows must be added in key order.
    fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<()>;
    /// Replaces the current state with this one.
    fn finish(self: Box<Self>) -> io::Result<()>;
}

/// An immutable copy of the complete state, from which a snapshot is written.
#[derive(Clone)]
pub struct StateSnapshot {
    /// State header, including the log position.
    pub head: StateHeaderV1,
    /// All rows, with stubs in place of disk-only values.
    pub rows: Rows,
    /// Source of the disk-only values.
    pub values: Arc<dyn ValueSnapshot>,
    /// Identifies the keys that have disk-only values.
    pub on_disk: OnDiskPredicate,
}

impl StateSnapshot {
    /// Calls `visit` for every row in key order, loading one disk-only value at a time.
    pub fn for_each_row(&self, mut visit: impl FnMut(&[u8], &[u8]) -> io::Result<()>) -> io::Result<()> {
        for (key, value) in &self.rows {
            if !(self.on_disk)(key) {
                visit(key, value)?;
                continue;
            }
            let stored = self.values.get(key)?;
            let stored = stored.filter(|stored| **value == stub(key, stored));
            let stored = stored.ok_or_else(|| io::Error::other("a disk-only row is missing or corrupt"))?;
            visit(key, &stored)?;
        }
        Ok(())
    }
}

/// Returns the in-memory placeholder for a disk-only value: the row's contribution to the state hash.
pub fn stub(key: &[u8], value: &[u8]) -> [u8; 16] {
    row_hash(key, value).to_be_bytes()
}

/// Returns the in-memory form of a row's value: a stub if it is disk-only, otherwise the value itself.
pub fn in_memory_value(on_disk: OnDiskPredicate, key: &[u8], value: &[u8]) -> Arc<[u8]> {
    if on_disk(key) {
        Arc::from(stub(key, value).as_slice())
    } else {
        Arc::from(value)
    }
}
