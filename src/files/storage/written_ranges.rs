//! Tracks the written ranges of an upload, so that an interrupted upload can be truncated to its contiguous prefix.
//!
//! Clients pipeline writes, which may arrive out of order. A resuming client trusts the file size, so there must be no
//! gap below it.

use std::collections::BTreeMap;
use std::ops::Range;

use super::limits::MAX_WRITTEN_RANGES;

/// The byte ranges written so far.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct WrittenRanges {
    /// Length of the prefix that has no gaps.
    contiguous_len: u64,
    /// Ranges after the first gap, as a map from start to end.
    out_of_order: BTreeMap<u64, u64>,
}

impl WrittenRanges {
    /// Creates the state for an upload that resumes at `contiguous_len` bytes.
    pub fn with_prefix(contiguous_len: u64) -> Self {
        Self {
            contiguous_len,
            out_of_order: BTreeMap::new(),
        }
    }

    /// Returns the length of the prefix that has no gaps.
    pub fn contiguous_len(&self) -> u64 {
        self.contiguous_len
    }

    /// Returns whether anything was written after a gap.
    pub fn has_gaps(&self) -> bool {
        !self.out_of_order.is_empty()
    }

    /// Returns whether another range after a gap would not be recorded.
    pub fn is_full(&self) -> bool {
        self.out_of_order.len() >= MAX_WRITTEN_RANGES
    }

    /// Returns all recorded ranges. They may overlap.
    pub fn to_vec(&self) -> Vec<Range<u64>> {
        let later = self.out_of_order.iter().map(|(start, end)| *start..*end);
        std::iter::once(0..self.contiguous_len).chain(later).collect()
    }

    /// Records that `start..end` was written.
    pub fn insert(&mut self, start: u64, end: u64) {
        if start > self.contiguous_len {
            if !self.is_full() {
                let longest = self.out_of_order.entry(start).or_insert(end);
                *longest = end.max(*longest);
            }
            return;
        }
        self.contiguous_len = self.contiguous_len.max(end);
        while let Some(range) = self.out_of_order.first_entry() {
            if *range.key() > self.contiguous_len {
                break;
            }
            self.contiguous_len = self.contiguous_len.max(range.remove());
        }
    }

    /// Records that the file was truncated or extended to `size`.
    pub fn resize(&mut self, size: u64) {
        self.contiguous_len = self.contiguous_len.min(size);
        self.out_of_order = std::mem::take(&mut self.out_of_order)
            .into_iter()
            .filter(|(start, _)| *start < size)
            .map(|(start, end)| (start, end.min(size)))
            .collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(written: &[(u64, u64)], contiguous_len: u64) {
        let mut ranges = WrittenRanges::default();
        for (start, end) in written {
            ranges.insert(*start, *end);
        }
        assert_eq!(ranges.contiguous_len(), contiguous_len, "{written:?}");
    }

    #[test]
    fn counts_only_contiguous_prefix() {
        check(&[], 0);
        check(&[(0, 10)], 10);
        check(&[(10, 20)], 0);
        check(&[(10, 20), (0, 10)], 20);
        check(&[(20, 30), (10, 20), (0, 5)], 5);
        check(&[(20, 30), (10, 20), (0, 10)], 30);
        check(&[(0, 10), (5, 8)], 10);
        check(&[(4, 6), (4, 9), (0, 4)], 9);
    }

    #[test]
    fn too_many_ranges_never_overstate_prefix() {
        let mut ranges = WrittenRanges::default();
        for index in (1..=2 * MAX_WRITTEN_RANGES as u64).rev() {
            ranges.insert(index * 10, index * 10 + 10);
        }
        assert!(ranges.out_of_order.len() <= MAX_WRITTEN_RANGES);
        ranges.insert(0, 10);
        assert_eq!(ranges.contiguous_len(), 10);
    }

    #[test]
    fn truncation_drops_later_ranges() {
        let mut ranges = WrittenRanges::default();
        ranges.insert(0, 10);
        ranges.insert(20, 30);
        ranges.resize(25);
        ranges.insert(10, 20);
        assert_eq!(ranges.contiguous_len(), 25);
        ranges.resize(3);
        assert_eq!(ranges, WrittenRanges::with_prefix(3));
    }
}
