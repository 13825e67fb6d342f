//! Decides whether the writes to a file that was opened without truncation replace it. No I/O.
//!
//! OpenSSH's `scp` replaces a file by writing from offset 0 and then setting the size. Until that last step, a server
//! cannot tell it from an edit of the file's beginning. Such a *rewrite* is therefore staged while it is *undecided*. It
//! becomes a *replacement* once the client has set a size and written every byte below it, and is an ordinary upload from
//! then on.

use crate::FileState;

/// The progress of an upload towards replacing a file. Each `length` is that of the staged data before the first gap.
#[derive(Debug, Clone, Copy, Default)]
pub struct Rewrite {
    is_replacement: bool,
    declared_size: Option<u64>,
    is_written: bool,
}

impl Rewrite {
    /// Returns `Untouched`, `Undecided` or, for a replacement, `Staged`.
    pub fn state(&self) -> FileState {
        if self.is_replacement {
            FileState::Staged
        } else if self.is_written || self.declared_size.is_some() {
            FileState::Undecided
        } else {
            FileState::Untouched
        }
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
        self.is_replacement |= size <= length;
    }
}

#[cfg(test)]
mod tests {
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
        for (steps, state) in [
            (&[][..], Untouched),
            (&[Size(3)], Undecided),
            (&[Size(0)], Staged),
            (&[WriteUpTo(6)], Undecided),
            (&[WriteUpTo(3), Size(3)], Staged),
            (&[Size(3), WriteUpTo(2)], Undecided),
            (&[Size(3), WriteUpTo(3)], Staged),
            (&[WriteUpTo(3), Size(3), Size(4)], Staged),
        ] {
            let mut rewrite = Rewrite::default();
            let mut length = 0;
            for step in steps {
                match *step {
                    WriteUpTo(end) => {
                        length = end;
                        rewrite.record_write(length);
                    }
                    Size(size) => rewrite.record_size(size, length),
                }
            }
            assert_eq!(rewrite.state(), state, "{steps:?}");
        }
    }
}
