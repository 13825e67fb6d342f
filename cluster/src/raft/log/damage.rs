//! Distinguishes a damaged log from one whose last write was interrupted.
//!
//! `raft-log` discards an incomplete record at the end of the log, which is correct after a crash. It cannot tell that
//! from a missing last file or a corrupt length field, and would then silently drop acknowledged entries.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use raft_log::RaftLogAction;
use raft_log::codeq::Decode;

use super::Wal;

/// The first bytes of a record that stores the commit index. One follows nearly every append.
const COMMIT_RECORD_TYPE: [u8; 4] = [0, 0, 0, 2];

/// A failure to open the log. The messages continue a sentence whose subject is the log.
#[derive(Debug, thiserror::Error)]
pub enum OpenLogError {
    /// Data that was synced to disk no longer exists.
    #[error("is damaged: one of its files is missing or has been truncated")]
    Incomplete,
    /// A record fails its checksum or contradicts the earlier records.
    #[error("is damaged: one of its files contains corrupt data")]
    Corrupt(#[source] io::Error),
    /// The operating system reported an error.
    #[error("cannot be opened: {0}")]
    Io(#[source] io::Error),
}

impl From<io::Error> for OpenLogError {
    fn from(error: io::Error) -> Self {
        match error.kind() {
            // Errors of the operating system never have these kinds.
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof | io::ErrorKind::Other => Self::Corrupt(error),
            _ => Self::Io(error),
        }
    }
}

/// A file next to the log directory that holds the offset up to which the log has been synced, followed by the
/// offset's complement as a check.
///
/// The file itself is never synced, and write errors are ignored: an older or missing offset only detects less.
pub(super) struct SyncedOffset(Option<File>);

impl SyncedOffset {
    fn path(folder: &Path) -> PathBuf {
        folder.with_extension("synced")
    }

    /// Opens or creates the file for the log in `folder`.
    pub(super) fn open(folder: &Path) -> Self {
        let mut options = File::options();
        options.write(true).create(true).truncate(false);
        Self(options.open(Self::path(folder)).ok())
    }

    /// Records that the log is on disk up to `offset`.
    pub(super) fn record(&self, offset: u64) {
        if let Some(file) = &self.0 {
            let _ = file.write_all_at([offset, !offset].map(u64::to_be_bytes).as_flattened(), 0);
        }
    }

    fn read(folder: &Path) -> Option<u64> {
        let bytes = fs::read(Self::path(folder)).ok()?;
        let offset = u64::from_be_bytes(*bytes.first_chunk()?);
        (u64::from_be_bytes(*bytes.last_chunk()?) == !offset).then_some(offset)
    }
}

/// Checks that the files in `folder` reach the synced offset without a gap. Each file is named after its start offset.
pub(super) fn check_files(folder: &Path) -> Result<(), OpenLogError> {
    let synced = SyncedOffset::read(folder).unwrap_or(0);
    let mut files = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if let Ok(start) = raft_log::chunked_wal::Config::parse_chunk_file_name(&entry.file_name().to_string_lossy()) {
            files.push(start..start.saturating_add(entry.metadata()?.len()));
        }
    }
    files.sort_unstable_by_key(|file| file.start);
    let mut end = files.first().map_or(0, |file| file.start);
    for file in files {
        if file.start <= end {
            end = file.end;
        }
    }
    if end < synced {
        return Err(OpenLogError::Incomplete);
    }
    Ok(())
}

/// Returns the error for an entry whose length points beyond the end of its file. `rest` is the rest of that file.
///
/// Nothing follows an interrupted write, so an intact record in `rest` shows that the length is corrupt.
pub(super) fn short_entry_error(rest: &[u8]) -> io::Error {
    let has_record = (0..rest.len())
        .filter_map(|offset| rest.get(offset..))
        .any(|bytes| bytes.starts_with(&COMMIT_RECORD_TYPE) && RaftLogAction::<Wal>::decode(bytes).is_ok());
    if has_record {
        io::Error::new(io::ErrorKind::InvalidData, "the length of an entry is corrupt")
    } else {
        io::ErrorKind::UnexpectedEof.into()
    }
}
