//! Cuts the writes of an upload into parts. No I/O.

use argosy_util::error::{Explain, Message, explained};
use bytes::Bytes;

use crate::object::service::Service;
use crate::{ReorderBuffer, ReorderLimits, StorageError};

pub(super) const MIB: usize = 1024 * 1024;
const REORDER_LIMITS: ReorderLimits = ReorderLimits {
    max_bytes: 16 * MIB as u64,
    max_writes: 4096,
};
/// Part sizes, each with the first part index to which it no longer applies. S3 and GCS allow 10,000 parts.
const PART_SIZES: [(usize, usize); 5] = [
    (100, 5 * MIB),
    (1_000, 8 * MIB),
    (2_000, 16 * MIB),
    (3_000, 32 * MIB),
    (10_000, 160 * MIB),
];
/// The same where all parts must have one size.
const EQUAL_PART_SIZES: [(usize, usize); 1] = [(10_000, 16 * MIB)];
/// A buffer grows with its content up to this size, and then to a whole part at once.
const SMALL_BUFFER_BYTES: usize = 256 * 1024;

/// Returns the size of the part with this index. Fails if there can be no such part.
pub(in crate::object) fn part_size(service: Service, index: usize) -> Result<usize, StorageError> {
    let (sizes, limit) = match service {
        Service::R2 => (EQUAL_PART_SIZES.as_slice(), "150 GiB"),
        _ => (PART_SIZES.as_slice(), "1 TiB"),
    };
    let size = sizes.iter().find(|(end, _)| index < *end).map(|(_, size)| *size);
    size.ok_or_else(|| StorageError::Limit(Message::new(format!("a file on this storage must not exceed {limit}"))))
}

/// Why a write cannot be buffered.
#[explained]
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum OrderError {
    #[error("an object storage cannot change data that it has stored")]
    #[hint("continue at offset {0} or upload the whole file")]
    Stored(u64),
    #[error("an object storage needs a file to be written in order, and the data at offset {0} is missing")]
    Gap(u64),
}

impl From<OrderError> for StorageError {
    fn from(error: OrderError) -> Self {
        Self::Unsupported(error.explain())
    }
}

/// The data of an upload that is not yet in a part.
#[derive(Default)]
pub(super) struct PartBuffer {
    /// File offset of `tail`.
    start: u64,
    /// Contiguous data, at most one part.
    tail: Vec<u8>,
    /// Data after `tail`.
    pub(super) early: ReorderBuffer,
}

impl PartBuffer {
    /// Creates a buffer with the contiguous data from `start` on.
    pub(super) fn new(start: u64, tail: Vec<u8>) -> Self {
        Self {
            start,
            tail,
            ..Self::default()
        }
    }

    pub(super) fn start(&self) -> u64 {
        self.start
    }

    /// Returns the end of the contiguous data.
    pub(super) fn end(&self) -> u64 {
        self.start + self.tail.len() as u64
    }

    pub(super) fn tail(&self) -> &[u8] {
        &self.tail
    }

    /// Returns how many bytes of a write can be buffered before a part must be taken.
    pub(super) fn accepts(&self, offset: u64, length: usize, part_size: usize) -> Result<usize, OrderError> {
        if offset < self.start {
            return Err(OrderError::Stored(self.end()));
        }
        if offset <= self.end() {
            return Ok(length.min(part_size - (offset - self.start) as usize));
        }
        if !self.early.has_room(offset - self.end(), length, REORDER_LIMITS) {
            return Err(OrderError::Gap(self.end()));
        }
        Ok(length)
    }

    /// Copies in data that [`accepts`](Self::accepts) has admitted. It replaces earlier data in the same range.
    pub(super) fn write(&mut self, offset: u64, data: &[u8], part_size: usize) {
        self.early.discard(offset..offset + data.len() as u64);
        if offset > self.end() {
            return self.early.insert(offset, data);
        }
        let position = (offset - self.start) as usize;
        let (replacing, new) = data.split_at(data.len().min(self.tail.len() - position));
        self.tail[position..position + replacing.len()].copy_from_slice(replacing);
        self.extend(new, part_size);
        self.advance(part_size);
    }

    /// Moves early data whose turn has come into the contiguous data, until that is a whole part.
    pub(super) fn advance(&mut self, part_size: usize) {
        while self.tail.len() < part_size
            && let Some(data) = self.early.take(self.end())
        {
            let (fitting, rest) = data.split_at(data.len().min(part_size - self.tail.len()));
            self.extend(fitting, part_size);
            self.early.insert(self.end(), rest);
        }
    }

    /// Removes and returns the contiguous data.
    pub(super) fn take_part(&mut self) -> Bytes {
        self.start = self.end();
        std::mem::take(&mut self.tail).into()
    }

    /// Removes and returns all data with its offsets. The contiguous data is first, even if it is empty.
    pub(super) fn take_all(&mut self) -> Vec<(u64, Bytes)> {
        let Self { start, tail, early } = std::mem::replace(self, Self::new(self.start, Vec::new()));
        let pieces = [(start, tail)].into_iter().chain(early.into_writes());
        pieces.map(|(offset, data)| (offset, data.into())).collect()
    }

    /// Discards the data from `size` on.
    pub(super) fn truncate(&mut self, size: u64) -> Result<(), OrderError> {
        let kept = size.checked_sub(self.start).ok_or(OrderError::Stored(self.end()))?;
        self.tail.truncate(usize::try_from(kept).unwrap_or(usize::MAX));
        self.early.discard(size..u64::MAX);
        Ok(())
    }

    fn extend(&mut self, data: &[u8], part_size: usize) {
        if self.tail.len() + data.len() > SMALL_BUFFER_BYTES {
            self.tail.reserve_exact(part_size - self.tail.len());
        }
        self.tail.extend_from_slice(data);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn part_sizes_never_shrink_and_hold_a_tebibyte_even_after_takeovers() {
        let sizes: Vec<usize> = (0..).map_while(|index| part_size(Service::Other, index).ok()).collect();
        assert_eq!((sizes.len(), sizes[0]), (10_000, 5 * MIB));
        assert!(sizes.is_sorted());
        assert!(sizes[..9_500].iter().sum::<usize>() >= 1 << 40);
    }

    #[test]
    fn writes_are_admitted_between_the_stored_data_and_the_end_of_the_window() {
        let mut buffer = PartBuffer::new(100, b"abcd".to_vec());
        for (offset, length, expected) in [
            (99, 5, Err(OrderError::Stored(104))),
            (100, 5, Ok(5)),
            (104, 50, Ok(6)),
            (105, 50, Ok(50)),
            (103 + REORDER_LIMITS.max_bytes, 1, Ok(1)),
            (103 + REORDER_LIMITS.max_bytes, 2, Err(OrderError::Gap(104))),
            (u64::MAX, 200, Err(OrderError::Gap(104))),
        ] {
            assert_eq!(buffer.accepts(offset, length, 10), expected, "{length} at {offset}");
        }
        (0..REORDER_LIMITS.max_writes as u64).for_each(|index| buffer.write(200 + index, b"x", 10));
        assert_eq!(buffer.accepts(105, 1, 10), Err(OrderError::Gap(104)));
        assert_eq!(buffer.truncate(99), Err(OrderError::Stored(104)));
        assert_eq!(buffer.truncate(202), Ok(()));
        assert_eq!((buffer.end(), buffer.early.bytes()), (104, 2));
    }

    proptest! {
        #[test]
        fn parts_and_buffer_hold_what_a_file_would(
            writes in prop::collection::vec((0..40_usize, prop::collection::vec(any::<u8>(), 1..30)), 1..60),
            part_size in 1..25_usize,
        ) {
            let mut buffer = PartBuffer::default();
            let mut parts = Vec::new();
            let mut file = BTreeMap::new();
            for (distance, data) in writes {
                let mut offset = buffer.start() + distance.saturating_sub(10) as u64;
                let mut data = &data[..];
                file.extend((offset..).zip(data.iter().copied()));
                while !data.is_empty() {
                    let length = buffer.accepts(offset, data.len(), part_size).unwrap();
                    buffer.write(offset, &data[..length], part_size);
                    offset += length as u64;
                    data = &data[length..];
                    while buffer.tail().len() == part_size {
                        parts.extend(buffer.take_part());
                        if data.is_empty() {
                            buffer.advance(part_size);
                        }
                    }
                }
            }
            let end = buffer.end();
            let early_bytes = buffer.early.bytes();
            prop_assert!(!file.contains_key(&end));
            prop_assert_eq!(early_bytes, file.range(end..).count());
            let pieces = [(0, Bytes::from(parts))].into_iter().chain(buffer.take_all());
            let held: Vec<(u64, u8)> = pieces.flat_map(|(offset, data)| (offset..).zip(data)).collect();
            prop_assert_eq!(held, file.into_iter().collect::<Vec<_>>());
        }
    }
}
