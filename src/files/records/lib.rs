//! The protocol that gives an upload its name through its record, and publishes it once.
//!
//! The content of an upload is stored under its ID, and never changes. Its sender renames, repeats or withdraws it with one
//! compare-and-set of the record, which cannot overtake the handover.
//!
//! ```text
//! Open --> HandedOver --> Published --> (the record ends)
//!   '----> Withdrawn  --> (the content is deleted)
//! ```
//!
//! A storage is changed only as a committed stage demands, so any node may take a step at any time, and may repeat it. A file
//! is published once, because that consumes its content. In a bucket it takes a copy and a deletion, so whatever changes a
//! name must first [settle](Protocol::settle) the record that has it.
//!
//! A record can be committed while its content is still being stored. It then has no version, and gets that before its
//! content is moved.
//!
//! This crate has no runtime, clock or random numbers, so the deterministic simulation runs the same code as a node.

#![allow(
    async_fn_in_trait,
    reason = "the futures are `Send` on a node, and need not be in the simulation"
)]

mod close;
mod known;
mod steps;

use std::time::Duration;

use argosy_model::catalog::tables::file_records::{FileRecord, FileRecords, RecordChange, StoredVersion};
use argosy_model::clock::UnixMillis;
use argosy_model::path::{PathError, VirtualPath};

pub use self::close::{Named, NewFile};
pub use self::known::{Known, handed_over};

/// How often a change is tried while others keep changing the record.
pub const MAX_ATTEMPTS: usize = 8;

/// Why an operation has failed. `E` is the error of the storage.
#[derive(Debug)]
pub enum RecordError<E> {
    /// A commit was impossible, or its outcome is unknown.
    NoQuorum,
    /// Others keep changing the file.
    Contended,
    /// Another file has the name.
    NameTaken,
    /// The name that the file needs is not a valid one.
    InvalidName(PathError),
    /// A request to the storage has failed, and may still take effect.
    Storage(E),
}

impl<E> From<E> for RecordError<E> {
    fn from(error: E) -> Self {
        Self::Storage(error)
    }
}

/// What has become of a commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommitOutcome {
    /// This node has applied it.
    Applied,
    /// It has had no effect. This node has applied the reason.
    Rejected,
    /// It may have taken effect, or may yet.
    Unknown,
}

/// The replicated records, as one node reaches them.
pub trait Table {
    /// Returns the records as far as this node has applied them.
    fn applied(&self) -> FileRecords;

    /// Returns whether a commit is worth trying.
    fn can_commit(&self) -> bool;

    /// Waits until this node has the changes that any node has acknowledged. Returns `false` if that is not certain.
    async fn catch_up(&self) -> bool;

    /// Commits `changes` together.
    async fn propose(&self, changes: Vec<RecordChange>) -> CommitOutcome;

    /// Returns whether to inject the bug of publishing a file before its handover is committed.
    #[cfg(feature = "injected-bugs")]
    fn publishes_before_handover(&self) -> bool {
        false
    }
}

/// A file on a storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredFile {
    /// Its size in bytes.
    pub size: u64,
    /// Its version.
    pub version: StoredVersion,
}

/// The result of [`Storage::rename`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Renamed {
    /// The file has the new name, and no longer the old one.
    Done,
    /// Something has the new name.
    TargetExists,
    /// The file does not exist.
    SourceMissing,
}

/// The files of one storage as they are stored, whatever their records say.
pub trait Storage {
    /// The error of a request.
    type Error;

    /// Returns the cluster time.
    fn now(&self) -> UnixMillis;

    /// Returns whether files can be changed without a quorum.
    fn works_without_quorum(&self) -> bool;

    /// Returns the regular file at `path`.
    async fn find(&self, path: &VirtualPath) -> Result<Option<StoredFile>, Self::Error>;

    /// Returns whether anything is at `path`, which is probably free.
    async fn is_taken(&self, path: &VirtualPath) -> Result<bool, Self::Error>;

    /// Moves a file. If that is interrupted, the file may have both names.
    async fn rename(&self, from: &VirtualPath, to: &VirtualPath, replaces: bool) -> Result<Renamed, Self::Error>;

    /// Deletes content, if it exists.
    async fn remove(&self, content: &VirtualPath) -> Result<(), Self::Error>;

    /// Returns whether both files of `size` bytes have the same content, or `None` if one of them is gone.
    async fn is_copy(&self, copy: &VirtualPath, content: &VirtualPath, size: u64) -> Result<Option<bool>, Self::Error>;

    /// Moves the `content` of `record` to the archive, if it exists. If that is interrupted, it may be in both places.
    async fn archive(&self, record: &FileRecord, content: &VirtualPath) -> Result<(), Self::Error>;

    /// Reports that a step has been committed as `record`.
    fn report_step(&self, record: &FileRecord);
}

/// The protocol for the files of one storage. Every call may be cancelled at any point.
pub struct Protocol<'a, T, S> {
    /// The records.
    pub table: &'a T,
    /// The storage.
    pub storage: &'a S,
    /// How long content is without a record at least, before a node [adopts](Self::adopt) it as unacknowledged.
    pub archive_delay: Duration,
}

impl<T: Table, S: Storage> Protocol<'_, T, S> {
    /// Returns `false` if `changes` were rejected.
    async fn commit(&self, changes: Vec<RecordChange>) -> Result<bool, RecordError<S::Error>> {
        match self.table.propose(changes).await {
            CommitOutcome::Applied => Ok(true),
            CommitOutcome::Rejected => Ok(false),
            CommitOutcome::Unknown => Err(RecordError::NoQuorum),
        }
    }
}
