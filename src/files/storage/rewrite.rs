//! Decides whether the writes to a file that was opened without truncation replace it. No I/O.
//!
//! OpenSSH's `scp` replaces a file by writing from offset 0 and then setting the size. Until that last step, a server
//! cannot tell it from an edit of the file's beginning. Such a *rewrite* is therefore staged while it is *undecided*. It
//! becomes a *replacement* once the client has set a size and written every byte below it, and is an ordinary upload from
//! then on.

use crate::FileState;

/// The progress of an upload towards replacing a file. Each `length` is that of the staged data before the first gap.
#[derive(Debug, Clone, Copy)]
pub struct Rewrite {
    /// The size of the file, until the upload is a replacement.
    original_size: Option<u64>,
    declared_size: Option<u64>,
    is_written: bool,
}

/// What the staged data amounts to when the client closes the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StagedContent {
    /// The original stays as it is.
    Unchanged,
    /// All of the new content.
    Complete,
    /// A change that keeps some of the original.
    Edit,
    /// Data is missing before a later write, or below the size that the client has set.
    Incomplete,
}

impl Rewrite {
    /// Starts with a file of `original_size` bytes. With `None`, for a new or truncated file, it is a replacement.
    pub fn new(original_size: Option<u64>) -> Self {
        Self {
            original_size,
            declared_size: None,
            is_written: false,
        }
    }

    /// Returns `Untouched`, `Undecided` or, for a replacement, `Staged`.
    pub fn state(&self) -> FileState {
        match self.original_size {
            None => FileState::Staged,
            Some(_) if self.is_written || self.declared_size.is_some() => FileState::Undecided,
            Some(_) => FileState::Untouched,
        }
    }

    /// Returns whether the client still sees the content of the original. It may have set a size.
    pub fn shows_original(&self) -> bool {
        self.original_size.is_some() && !self.is_written
    }

    /// Returns the last size that the client has set.
    pub(crate) fn declared_size(&self) -> Option<u64> {
        self.declared_size
    }

    /// Records a write, which may complete a replacement whose size was set in advance.
    pub fn record_write(&mut self, length: u64) {
        self.is_written = true;
        if let Some(size) = self.declared_size {
            self.record_size(size, length);
        }
    }

    /// Records that the client has set a size.
    pub fn record_size(&mut self, size: u64, length: u64) {
        self.declared_size = Some(size);
        if size <= length {
            self.original_size = None;
        }
    }

    /// Records that the staged data starts with a copy of the original, which makes it a replacement.
    pub(crate) fn record_copy(&mut self) {
        self.original_size = None;
    }

    /// Classifies the staged data for a storage that cannot change a file in place. Since nobody else can either, writes
    /// that cover the original are complete even without a size.
    pub fn content(&self, length: u64, has_gap: bool) -> StagedContent {
        match (self.original_size, self.declared_size) {
            (Some(original), Some(size)) if !self.is_written && size != original => StagedContent::Edit,
            (Some(_), _) if !self.is_written => StagedContent::Unchanged,
            (Some(original), None) if length < original => StagedContent::Edit,
            (_, size) if has_gap || size.is_some_and(|size| size > length) => StagedContent::Incomplete,
            _ => StagedContent::Complete,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::StagedContent::{Complete, Edit, Incomplete, Unchanged};
    use super::*;
    use crate::FileState::{Staged, Undecided, Untouched};

    #[derive(Debug)]
    enum Step {
        WriteUpTo(u64),
        Size(u64),
    }

    #[test]
    fn only_a_size_with_all_of_its_data_makes_a_replacement() {
        use Step::{Size, WriteUpTo};
        for (original, steps, state, content) in [
            (None, &[][..], Staged, Complete),
            (None, &[WriteUpTo(3), Size(4)], Staged, Incomplete),
            (Some(0), &[], Untouched, Unchanged),
            (Some(6), &[Size(6)], Undecided, Unchanged),
            (Some(6), &[Size(3)], Undecided, Edit),
            (Some(6), &[Size(0)], Staged, Complete),
            (Some(6), &[WriteUpTo(5)], Undecided, Edit),
            (Some(6), &[WriteUpTo(6)], Undecided, Complete),
            (Some(6), &[WriteUpTo(3), Size(3)], Staged, Complete),
            (Some(6), &[Size(3), WriteUpTo(2)], Undecided, Incomplete),
            (Some(6), &[Size(3), WriteUpTo(3)], Staged, Complete),
            (Some(6), &[WriteUpTo(3), Size(3), Size(4)], Staged, Incomplete),
        ] {
            let (mut rewrite, mut length) = (Rewrite::new(original), 0);
            for step in steps {
                match *step {
                    WriteUpTo(end) => {
                        length = end;
                        rewrite.record_write(length);
                    }
                    Size(size) => rewrite.record_size(size, length),
                }
            }
            assert_eq!(
                (rewrite.state(), rewrite.content(length, false)),
                (state, content),
                "{steps:?}"
            );
            assert_ne!(rewrite.content(length, true), Complete, "{steps:?}");
        }
    }
}
