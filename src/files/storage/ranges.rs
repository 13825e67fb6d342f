//! The parts of a file that have been written or read. Clients pipeline their requests, which may arrive out of order.

use std::ops::Range;

use rangemap::RangeSet;

use super::limits::MAX_WRITTEN_RANGES;

/// A set of byte ranges whose number is limited. A range that does not fit is left out.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct ByteRanges(RangeSet<u64>);

impl ByteRanges {
    /// Returns the first `length` bytes.
    pub fn with_prefix(length: u64) -> Self {
        let mut ranges = Self::default();
        ranges.insert(0, length);
        ranges
    }

    /// Returns the length of the prefix that has no gaps.
    pub fn contiguous_len(&self) -> u64 {
        self.0.get(&0).map_or(0, |range| range.end)
    }

    /// Returns whether there is anything after a gap.
    pub fn has_gaps(&self) -> bool {
        self.0.last().is_some_and(|range| range.start > 0)
    }

    /// Returns whether another range after a gap would be left out.
    pub fn is_full(&self) -> bool {
        self.0.len() > MAX_WRITTEN_RANGES
    }

    /// Returns the ranges in order.
    pub fn to_vec(&self) -> Vec<Range<u64>> {
        self.0.iter().cloned().collect()
    }

    /// Adds `start..end`.
    pub fn insert(&mut self, start: u64, end: u64) {
        if start < end && (!self.is_full() || start <= self.contiguous_len()) {
            self.0.insert(start..end);
        }
    }

    /// Removes what lies beyond `size`.
    pub fn resize(&mut self, size: u64) {
        if size < u64::MAX {
            self.0.remove(size..u64::MAX);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_ends_at_a_gap_and_at_the_size() {
        let mut ranges = ByteRanges::with_prefix(0);
        ranges.insert(20, 30);
        ranges.insert(0, 10);
        ranges.resize(u64::MAX);
        assert_eq!((ranges.contiguous_len(), ranges.has_gaps()), (10, true));
        ranges.resize(25);
        ranges.insert(10, 20);
        assert_eq!((ranges.contiguous_len(), ranges.has_gaps()), (25, false));
    }

    #[test]
    fn full_set_grows_only_at_its_prefix() {
        let mut ranges = ByteRanges::default();
        for index in 1..=2 * MAX_WRITTEN_RANGES as u64 {
            ranges.insert(index * 10, index * 10 + 5);
        }
        ranges.insert(0, 10);
        assert_eq!(ranges.contiguous_len(), 15);
        assert_eq!(ranges.to_vec().len(), MAX_WRITTEN_RANGES + 1);
    }
}
