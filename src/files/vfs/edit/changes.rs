//! Describes the unpublished changes to a file, so that they can be applied to any version of it. No I/O.

use std::ops::Range;

use argosy_storage::{FileState, Rewrite};
use rangemap::{RangeMap, RangeSet};

use crate::limits::MAX_EDITED_RANGES;

/// Where a part of the changed file comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    /// The published file.
    Base,
    /// A hole.
    Zeros,
    /// The upload that holds what the client has written in order from offset 0.
    Prefix,
    /// The upload that holds all other writes, in the order of their arrival.
    Log,
}

/// `length` bytes at `offset` of `source`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Piece {
    pub source: Source,
    pub offset: u64,
    pub length: u64,
}

/// The place of written data. Consecutive writes have the same one, and are merged.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Place {
    source: Source,
    /// The offset in the source minus the offset of the write, modulo 2^64.
    shift: u64,
}

/// How the offsets of writes are determined.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Positioning {
    /// The client chooses them.
    #[default]
    Absolute,
    /// They count from the end of the published file, wherever that is when they are applied.
    Append,
}

/// The writes and size changes since the last publication.
#[derive(Default)]
pub(super) struct Changes {
    pub positioning: Positioning,
    places: RangeMap<u64, Place>,
    /// The keys of `places`, merged.
    written: RangeSet<u64>,
    /// The smallest size to which the client has cut the file.
    cut: Option<u64>,
    /// The end of the furthest write, or the size that the client has set since.
    end: u64,
    rewrite: Rewrite,
}

impl Changes {
    pub fn is_empty(&self) -> bool {
        self.rewrite.state() == FileState::Untouched
    }

    /// Returns whether the changes must be published before another write is recorded.
    pub fn is_full(&self) -> bool {
        self.places.len() >= MAX_EDITED_RANGES
    }

    /// Returns whether the result is the same for every version of the published file.
    pub fn is_replacement(&self) -> bool {
        self.rewrite.state() == FileState::Staged
    }

    /// Returns the length of what has been written from offset 0 without a gap.
    pub fn contiguous_len(&self) -> u64 {
        match self.positioning {
            Positioning::Absolute => self.written.get(&0).map_or(0, |range| range.end),
            Positioning::Append => 0,
        }
    }

    /// Returns whether the client has cut the file to less than `size` bytes.
    pub fn is_cut_below(&self, size: u64) -> bool {
        self.cut.is_some_and(|cut| cut < size)
    }

    /// Returns whether they leave every byte of a published file of `base` bytes as it is.
    pub fn only_extend(&self, base: u64) -> bool {
        let first = self.piece(base, 0..base.max(1));
        self.kept(base) == base && first.source == Source::Base && first.length >= base
    }

    /// Returns the offset from which writes count, in a published file of `base` bytes.
    fn origin(&self, base: u64) -> u64 {
        match self.positioning {
            Positioning::Absolute => 0,
            Positioning::Append => base,
        }
    }

    /// Returns how much of a published file of `base` bytes the client has not cut off.
    fn kept(&self, base: u64) -> u64 {
        if self.is_replacement() {
            return 0;
        }
        self.cut.map_or(base, |cut| cut.min(base))
    }

    /// Returns the size of the result, for a published file of `base` bytes.
    pub fn size(&self, base: u64) -> u64 {
        self.kept(base).max(self.origin(base).saturating_add(self.end))
    }

    /// Returns the size of all holes if the result were extended to `size` bytes. Appends leave none.
    pub fn hole_bytes(&self, base: u64, size: u64) -> u64 {
        let beyond_base = self.kept(base).min(size)..size;
        self.written.gaps(&beyond_base).map(|gap| gap.end - gap.start).sum()
    }

    /// Records a write at `offset`, which an append ignores. Its data is `stored`.
    pub fn record_write(&mut self, offset: u64, stored: Piece) {
        let start = match self.positioning {
            Positioning::Absolute => offset,
            Positioning::Append => self.end,
        };
        let range = start..start + stored.length;
        let place = Place {
            source: stored.source,
            shift: stored.offset.wrapping_sub(start),
        };
        self.end = self.end.max(range.end);
        self.places.insert(range.clone(), place);
        self.written.insert(range);
        self.rewrite.record_write(self.contiguous_len());
    }

    /// Records a new size. One that extends the file does not cut off what others publish in the meantime.
    pub fn record_size(&mut self, base: u64, size: u64) {
        if size < self.size(base) {
            self.cut = Some(self.cut.map_or(size, |cut| cut.min(size)));
            self.places.remove(size..u64::MAX);
            self.written.remove(size..u64::MAX);
        }
        self.end = size;
        self.rewrite.record_size(size, self.contiguous_len());
    }

    /// Returns the longest piece of the result that starts at `range.start` and lies within `range`, which is not empty.
    pub fn piece(&self, base: u64, range: Range<u64>) -> Piece {
        let origin = self.origin(base);
        let position = range.start;
        let piece = |source, offset, end: u64| Piece {
            source,
            offset,
            length: end.min(range.end) - position,
        };
        let rest = position.saturating_sub(origin)..u64::MAX;
        let next_write = match self.places.overlapping(&rest).next() {
            Some((written, place)) if origin + written.start <= position => {
                let offset = (position - origin).wrapping_add(place.shift);
                return piece(place.source, offset, origin + written.end);
            }
            Some((written, _)) => origin + written.start,
            None => u64::MAX,
        };
        if position < self.kept(base) {
            piece(Source::Base, position, next_write.min(self.kept(base)))
        } else {
            piece(Source::Zeros, 0, next_write)
        }
    }
}
