//! The operations that managed transfers need in addition to those of clients.
//!
//! A transfer writes a *temporary object*, whose name it chooses, and publishes it in a separate call that any node
//! can make. Publishing consumes the object, so it succeeds at most once. No cleanup of the storage removes one.

use std::sync::Arc;

use argosy_model::clock::UnixMillis;
use argosy_model::health::Unavailability;
use argosy_util::task::dyn_async;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};

use crate::{Attributes, File, MountedPath, Request, StorageError};

/// How the name starts under which a transfer removes a source file.
pub const ASIDE_PREFIX: &str = ".argosy-aside-";
/// Maximum number of names that [`TransferBackend::list_temporaries`] returns.
pub const MAX_LISTED_TEMPORARIES: usize = 10_000;
/// The folder in the staging folder that holds temporary objects. The cleanup of a POSIX storage removes empty folders
/// of the first level, and this one must stay.
pub(crate) const TEMPORARY_FOLDER: &str = "transfers/files";
/// Size of one read.
const READ_BYTES: usize = 256 * 1024;

/// The content of a file, in order.
pub type ByteStream = BoxStream<'static, Result<Bytes, StorageError>>;

/// Distinguishes the contents that a path has had. A rename or a new mode does not change it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FileVersion {
    /// Size in bytes.
    pub size: u64,
    /// Time of the last content change.
    pub modified: UnixMillis,
    /// Derived from the inode number or the entity tag. 0 if the storage has neither.
    pub identity: u32,
}

impl FileVersion {
    /// Returns the version of a file with these attributes.
    pub fn of(attributes: &Attributes) -> Self {
        Self {
            size: attributes.size,
            modified: attributes.modified,
            identity: (attributes.version_tag >> 32) as u32,
        }
    }
}

/// Whether a temporary object exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TemporaryState {
    /// It exists, and has not been published.
    Present,
    /// It is gone from a place that only transfers change, so it was published or discarded.
    Consumed,
    /// The storage has removed it, and it was never published.
    Aborted,
    /// It is gone, and someone else may have removed it.
    Missing,
}

/// What the caller of [`TransferBackend::move_file`] knows.
#[derive(Debug, Clone, Copy, Default)]
pub struct Move {
    /// The target has never been used, so it need not be looked up.
    pub is_unused: bool,
    /// An object store fails with `NotFound` unless the file is this version. Other storages ignore it.
    pub version: Option<FileVersion>,
}

/// Writes a file in order. Dropping it leaves an unknown part of the data.
#[dyn_async]
pub trait FileWriter: Send + 'static {
    /// Returns the number of bytes that were taken over from an earlier attempt.
    fn resumed_size(&self) -> u64 {
        0
    }

    /// Appends `data`. A later call may report its failure.
    async fn write(&mut self, data: Bytes) -> Result<(), StorageError>;

    /// Takes all content from this `version` of a file on the same storage, without transferring it through the node.
    ///
    /// Returns `false` if the caller must write it instead. Fails with `NotFound` if the file is another version.
    async fn copy_from(&mut self, _source: &MountedPath, _version: FileVersion) -> Result<bool, StorageError> {
        Ok(false)
    }

    /// Precedes the data of a delivery, with its size and with a key that is the same for each attempt.
    fn announce(&mut self, _key: &str, _size: u64) {}

    /// Sets the modification time that [`finish`](Self::finish) gives the file, if the storage can set one.
    fn set_modified(&mut self, _time: UnixMillis) {}

    /// Makes the file durable. With `verify`, a remote server must also report the size that was written, and the error
    /// is `NotFound` if it has accepted a temporary object and no longer has it.
    async fn finish(self: Box<Self>, verify: bool) -> Result<(), StorageError>;

    /// Gives up a file that is written under its final name. Returns whether nothing of it remains.
    async fn abort(self: Box<Self>) -> bool {
        false
    }
}

/// The part of a [`Backend`](crate::Backend) that serves transfers.
///
/// In a call about a temporary object, the request's path is its target, and `name` is one path component that is never
/// used for another object. The policy is asked only about symbolic links.
#[dyn_async]
pub trait TransferBackend: Send + Sync {
    /// Fails if the storage as a whole does not respond.
    async fn check_available(&self) -> Result<(), Unavailability>;

    /// Lets the next request connect at once, even if the server has refused the last login.
    fn end_backoff(&self) {}

    /// Starts to read a file at `offset`. It is opened once.
    async fn read_file(&self, request: &Request, offset: u64) -> Result<ByteStream, StorageError>;

    /// Moves a file. Fails with `Exists` if `to` is taken.
    async fn move_file(&self, request: &Request, to: &MountedPath, how: Move) -> Result<(), StorageError>;

    /// Removes a file, unless it is not the `expected` version. Returns whether it did. Only an object store can make
    /// the comparison atomic.
    async fn remove_file(&self, request: &Request, expected: Option<FileVersion>) -> Result<bool, StorageError>;

    /// Makes sure that a file that a lookup has not found stays absent. Garage can show an interrupted change to one
    /// lookup and not to the next. Fails with `Busy` if a file is there.
    async fn confirm_absence(&self, _request: &Request) -> Result<(), StorageError> {
        Ok(())
    }

    /// Creates a temporary object. With `resume`, it must exist and is continued, which only POSIX, SFTP and FTP can.
    ///
    /// Fails with `NotFound` if it needs the target's folder and that is missing.
    async fn begin_temporary(
        &self,
        request: &Request,
        name: &str,
        resume: bool,
    ) -> Result<Box<dyn FileWriter>, StorageError>;

    /// Starts to write a file under its final name. Only remote storages can.
    async fn begin_direct(&self, _request: &Request, _replace: bool) -> Result<Box<dyn FileWriter>, StorageError> {
        Err(StorageError::unsupported("writing without a temporary name"))
    }

    /// Starts to read a temporary object. Returns `None` if the storage cannot read one.
    async fn read_temporary(&self, request: &Request, name: &str) -> Result<Option<ByteStream>, StorageError>;

    /// Returns whether a temporary object exists.
    async fn temporary_state(&self, request: &Request, name: &str) -> Result<TemporaryState, StorageError>;

    /// Durably gives a finished temporary object its final name.
    ///
    /// Fails with `Exists` if that is taken and `replace` is false, and with `NotFound` if its folder is missing. If
    /// the object is gone, it may fail with either.
    async fn publish_temporary(&self, request: &Request, name: &str, replace: bool) -> Result<(), StorageError>;

    /// Removes a temporary object. Succeeds or fails with `NotFound` if there is none.
    async fn discard_temporary(&self, request: &Request, name: &str) -> Result<(), StorageError>;

    /// Returns the names that contain `part` among the temporary objects for targets in the request's folder. It may
    /// include those for other folders.
    async fn list_temporaries(&self, request: &Request, part: &str) -> Result<Vec<String>, StorageError>;
}

/// Reads an open file from `offset` to its end.
pub fn stream_file(file: Arc<dyn File>, offset: u64) -> ByteStream {
    stream_chunks(offset, move |offset, length| {
        let file = file.clone();
        async move { file.read_at(offset, length).await.map(Bytes::from) }
    })
}

/// Calls `read` with consecutive offsets and a length until it returns less than that.
pub(crate) fn stream_chunks<F: Future<Output = Result<Bytes, StorageError>> + Send + 'static>(
    offset: u64,
    read: impl Fn(u64, usize) -> F + Send + 'static,
) -> ByteStream {
    let chunks = stream::try_unfold(Some(offset), move |offset| {
        let reading = offset.map(|offset| (offset, read(offset, READ_BYTES)));
        async move {
            let Some((offset, reading)) = reading else {
                return Ok::<_, StorageError>(None);
            };
            let data = reading.await?;
            let next = (data.len() == READ_BYTES).then_some(offset + READ_BYTES as u64);
            Ok(Some((data, next)))
        }
    });
    chunks.try_filter(|data| std::future::ready(!data.is_empty())).boxed()
}
