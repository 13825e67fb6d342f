//! Holds the writes that arrive early, for storages that must write a file in order. No I/O.

use std::collections::BTreeMap;
use std::ops::Range;

/// The limits of a [`ReorderBuffer`].
#[derive(Debug, Clone, Copy)]
pub struct ReorderLimits {
    /// How far beyond the contiguous data a write may end.
    pub max_bytes: u64,
    /// Maximum number of writes that wait for earlier data.
    pub max_writes: usize,
}

/// The writes that wait for earlier data.
#[derive(Default)]
pub struct ReorderBuffer {
    /// By offset. They are not empty and do not overlap.
    writes: BTreeMap<u64, Vec<u8>>,
    bytes: usize,
}

impl ReorderBuffer {
    /// Returns the size of all data.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the offset of the first write.
    pub fn first_offset(&self) -> Option<u64> {
        self.writes.keys().next().copied()
    }

    /// Returns whether `length` bytes may wait at `distance` bytes after the contiguous data.
    pub fn has_room(&self, distance: u64, length: usize, limits: ReorderLimits) -> bool {
        distance.saturating_add(length as u64) <= limits.max_bytes && self.writes.len() < limits.max_writes
    }

    /// Returns the offset of the last write that overlaps `range`.
    pub fn overlapping(&self, range: &Range<u64>) -> Option<u64> {
        let (&offset, data) = self.writes.range(..range.end).next_back()?;
        (offset + data.len() as u64 > range.start).then_some(offset)
    }

    /// Adds data that overlaps no other. It is copied, because the original may keep a much larger buffer alive.
    pub fn insert(&mut self, offset: u64, data: &[u8]) {
        if !data.is_empty() {
            self.bytes += data.len();
            self.writes.insert(offset, data.to_vec());
        }
    }

    /// Removes and returns the write that starts at `offset`.
    pub fn take(&mut self, offset: u64) -> Option<Vec<u8>> {
        self.writes.remove(&offset).inspect(|data| self.bytes -= data.len())
    }

    /// Discards the data in `range`.
    pub(crate) fn discard(&mut self, range: Range<u64>) {
        while let Some(offset) = self.overlapping(&range) {
            let data = self.take(offset).unwrap_or_default();
            let index = |position: u64| position.saturating_sub(offset).min(data.len() as u64) as usize;
            self.insert(offset, &data[..index(range.start)]);
            self.insert(range.end, &data[index(range.end)..]);
        }
    }

    /// Returns the writes by offset.
    pub(crate) fn into_writes(self) -> BTreeMap<u64, Vec<u8>> {
        self.writes
    }
}
