//! Finds the first gap that a writer has left in a staged file, after the writer's process has ended.
//!
//! A gap is a hole in the file. Where holes are not reported, the writer records the length of its contiguous data before it
//! makes a gap.

use std::os::fd::OwnedFd;

use argosy_util::error::Message;
use rustix::fs::SeekFrom;

use super::{StagedName, StagedUpload, State, map_errno};
use crate::StorageError;
use crate::posix::sys::{os, xattr};

/// Extended attribute of a staged file that holds a length up to which it has no gap, as a big-endian `u64`.
const PREFIX_XATTR: &str = "user.argosy.prefix";

impl StagedUpload {
    /// Must precede a write at `offset`, and a change of the size to `offset`.
    pub(crate) fn prepare_gap(&self, offset: u64) -> Result<(), StorageError> {
        if os::REPORTS_HOLES {
            return Ok(());
        }

        let contiguous_len = self.written_ranges().contiguous_len();
        if offset <= contiguous_len {
            return Ok(());
        }

        xattr::set_on_staged(&self.file, PREFIX_XATTR, &contiguous_len.to_be_bytes())
            .map_err(|errno| map_errno("recording a gap in the upload", errno))
    }

    /// Fails if a resumed upload has a gap. What followed its first gap was discarded, and the client may not know that.
    pub(super) fn check_resumed_without_gap(&self, state: &State) -> Result<(), StorageError> {
        if state.name.generation == 1 || !self.written_ranges().has_gaps() {
            return Ok(());
        }

        Err(StorageError::Unsupported(Message::hinted(
            "a part of this resumed upload is missing",
            "send the whole file",
        )))
    }
}

/// Returns the offset of the first gap in a staged file of `size` bytes.
pub(super) fn first_gap(file: &OwnedFd, name: &StagedName, size: u64) -> u64 {
    if os::REPORTS_HOLES {
        // This fails if the file is empty, or the file system does not support holes.
        return rustix::fs::seek(file, SeekFrom::Hole(0)).map_or(size, |hole| hole.min(size));
    }

    // A retained upload has been cut at its first gap.
    if name.retained {
        return size;
    }

    let mut value = [0; 8];
    match rustix::fs::fgetxattr(file, PREFIX_XATTR, &mut value[..]) {
        Ok(_) => u64::from_be_bytes(value).min(size),
        Err(os::NO_XATTR) => size,
        Err(_) => 0,
    }
}
