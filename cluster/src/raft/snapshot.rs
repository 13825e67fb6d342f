//! Snapshot interfaces used by Raft: writing, reading at an offset, receiving and adopting snapshots.
//!
//! The `store` module implements the file format and the files. The simulation uses memory instead.

use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;

use super::state::applied_store::StateSnapshot;
use crate::envelope::wire::StateHeaderV1;

/// The bytes of a complete snapshot. Clones share the same bytes, and a handle stays valid after the file is unlinked.
#[derive(Debug, Clone)]
pub enum SnapshotData {
    /// A file that is open for reading.
    File {
        /// The open file.
        file: Arc<std::fs::File>,
        /// File length in bytes.
        bytes: u64,
        /// Set for a snapshot received from a peer. Removes the file when the last handle is dropped, unless it was
        /// adopted.
        unfinished: Option<Arc<TempSnapshotFile>>,
        /// Set if the file was found to be corrupt after it had been written successfully.
        damaged: Arc<AtomicBool>,
    },
    /// In-memory bytes, used in simulation. An empty value is a placeholder for a snapshot that failed to be written.
    Memory(Bytes),
}

impl SnapshotData {
    /// Returns the length in bytes.
    pub fn len(&self) -> u64 {
        match self {
            Self::File { bytes, .. } => *bytes,
            Self::Memory(bytes) => bytes.len() as u64,
        }
    }

    /// Returns `true` if the snapshot was found to be corrupt and must be replaced.
    pub fn is_damaged(&self) -> bool {
        matches!(self, Self::File { damaged, .. } if damaged.load(Ordering::Relaxed))
    }

    /// Reads up to `max` bytes at `offset`, or none at the end of the data. Performs a short blocking disk read.
    pub fn read_chunk(&self, offset: u64, max: usize) -> io::Result<Bytes> {
        let remaining = usize::try_from(self.len().saturating_sub(offset)).unwrap_or(usize::MAX);
        let size = remaining.min(max);
        match self {
            Self::File { file, .. } => {
                let mut buffer = vec![0; size];
                file.read_exact_at(&mut buffer, offset)?;
                Ok(buffer.into())
            }
            Self::Memory(bytes) => {
                let start = usize::try_from(offset).unwrap_or(usize::MAX).min(bytes.len());
                Ok(bytes.slice(start..start + size))
            }
        }
    }
}

/// Guard for a temporary snapshot file. Removes the file on drop unless it was [adopted](Self::mark_adopted).
#[derive(Debug)]
pub struct TempSnapshotFile {
    path: PathBuf,
    adopted: AtomicBool,
}

impl TempSnapshotFile {
    /// Creates a guard for the file at `path`.
    pub fn new(path: PathBuf) -> Self {
        Self {
            path,
            adopted: AtomicBool::new(false),
        }
    }

    /// Returns the path of the file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Records that the file was renamed to its final name and must not be removed.
    pub fn mark_adopted(&self) {
        self.adopted.store(true, Ordering::Relaxed);
    }
}

impl Drop for TempSnapshotFile {
    fn drop(&mut self) {
        if !*self.adopted.get_mut()
            && let Err(error) = std::fs::remove_file(&self.path)
        {
            tracing::debug!(%error, "failed to remove a temporary snapshot file; it remains until the next start");
        }
    }
}

/// Sequential reader for snapshot data.
pub struct SnapshotReader {
    data: SnapshotData,
    offset: u64,
}

impl SnapshotReader {
    /// Creates a reader positioned at the start of `data`.
    pub fn new(data: SnapshotData) -> Self {
        Self { data, offset: 0 }
    }
}

impl io::Read for SnapshotReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let chunk = self.data.read_chunk(self.offset, buffer.len())?;
        buffer[..chunk.len()].copy_from_slice(&chunk);
        self.offset += chunk.len() as u64;
        Ok(chunk.len())
    }
}

/// Destination for a snapshot that is being received.
pub trait SnapshotSink: Send {
    /// Appends the next bytes.
    fn write(&mut self, bytes: &[u8]) -> io::Result<()>;
    /// Makes the received bytes durable and returns a handle to them. The snapshot becomes the newest one only after
    /// [`SnapshotStore::adopt`].
    fn finish(self: Box<Self>) -> io::Result<SnapshotData>;
}

/// Future that resolves once a snapshot has been written.
pub type SnapshotWriteFuture = Pin<Box<dyn Future<Output = io::Result<SnapshotData>> + Send>>;

/// Storage for snapshots.
pub trait SnapshotStore: Send + Sync + 'static {
    /// Durably writes `state` as the newest snapshot. Must not block the calling thread for long.
    fn write(&self, state: StateSnapshot) -> SnapshotWriteFuture;
    /// Saves a state that diverged from the majority's for later diagnosis. The node never loads it again.
    fn quarantine(&self, state: StateSnapshot) -> SnapshotWriteFuture;
    /// Returns the newest intact snapshot, skipping corrupt ones.
    fn newest(&self) -> io::Result<Option<(StateHeaderV1, SnapshotData)>>;
    /// Starts receiving a snapshot from the leader.
    fn receive(&self) -> io::Result<Box<dyn SnapshotSink>>;
    /// Makes a received snapshot the newest one. The change is durable when this returns.
    fn adopt(&self, head: &StateHeaderV1, data: &SnapshotData) -> io::Result<()>;
}
