//! The interfaces of open files, by what they are opened for.

use std::any::Any;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use argosy_model::clock::UnixMillis;
use argosy_util::task::dyn_async;
use bytes::Bytes;

use crate::{AttributeChange, Attributes, Chunk, Granted, Location, Precondition, PrefixHash, StorageError};

/// Identifies a file on a node regardless of its name, like a device and an inode number.
pub type FileId = (u64, u64);

/// What was determined when a file was opened.
#[derive(Clone)]
pub struct OpenResult {
    /// The file's path.
    pub location: Location,
    /// The access that the policy granted. The VFS checks it again before each read and write.
    pub granted: Granted,
    /// The attributes of an existing file that was opened without truncating it.
    pub attributes: Option<Attributes>,
    /// Size of the published file at the path, if there was one.
    pub existing_size: Option<u64>,
    /// Bytes that the upload already had, if it was resumed or is open through another handle.
    pub resumed_size: u64,
    /// Whether the upload has data from before an interruption.
    pub is_resumed: bool,
    /// The owner's interrupted upload that was to replace the existing file, if that was opened for writing.
    pub hidden_upload: Option<HiddenUpload>,
    /// The identity of the file, if the storage has identities.
    pub id: Option<FileId>,
    /// Number of file descriptors that the file holds in addition to the first.
    pub extra_descriptors: usize,
}

impl OpenResult {
    /// Describes a file that has no identity and is not resumed. `original` is the existing file, unless it was truncated.
    pub fn new(location: Location, granted: Granted, original: Option<Attributes>) -> Self {
        Self {
            location,
            granted,
            existing_size: original.as_ref().map(|original| original.size),
            attributes: original,
            resumed_size: 0,
            is_resumed: false,
            hidden_upload: None,
            id: None,
            extra_descriptors: 0,
        }
    }
}

/// An interrupted upload that was to replace an existing file, which hides it.
///
/// A client that tries to resume that upload would write the end of the new file into the old one.
#[derive(Debug, Clone, Copy)]
pub struct HiddenUpload {
    /// Its size in bytes.
    pub size: u64,
    /// Set for a rewrite that is idle but was not released. It may be one of several connections that edit the file, so
    /// only a write at this offset, which is the end of the file, counts as resuming.
    pub only_at: Option<u64>,
}

impl HiddenUpload {
    /// Fails with `Interrupted` if a handle whose first write is at `offset` may be resuming the upload.
    pub fn check_first_write(self, offset: u64) -> Result<(), StorageError> {
        if offset == 0 || self.only_at.is_some_and(|end| end != offset) {
            return Ok(());
        }
        Err(StorageError::Interrupted(self.size))
    }
}

/// Where the writes to a file go.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileState {
    /// To the published file, if there are any. This is also the state of a download.
    InPlace,
    /// An existing file was opened without truncation and is still unchanged.
    Untouched,
    /// Such a file has changes, but it is not yet known whether they replace it or edit it.
    Undecided,
    /// Such a file has changes that edit it, and that the next sync or commit publishes in a copy.
    Edited,
    /// To an upload that has not been published.
    Staged,
    /// To an upload that another handle has published.
    Published,
}

/// The result of a commit.
pub enum Committed {
    /// Nothing was published. If the file was open for writing, it has these attributes now.
    InPlace(Option<Attributes>),
    /// An upload was published.
    Published(Box<Published>),
}

/// An upload that has been published.
pub struct Published {
    /// Where it was published.
    pub location: Location,
    /// The attributes of the published file.
    pub attributes: Attributes,
    /// Size of the file that it replaced, if there was one.
    pub replaced_size: Option<u64>,
    /// Whether no other handle still writes to it.
    pub is_complete: bool,
    /// The hash of as much of the content as was written in order, at least if the policy asks for hashes. The VFS
    /// reads the rest back.
    pub hash: Option<PrefixHash>,
    /// The name that the content has in the folder instead of its own. See [`WritableFile::store_as`].
    pub content_name: Option<Bytes>,
}

/// A file that is open for reading, or also for [writing](WritableFile). Calls may run concurrently, and none blocks the
/// caller's thread. A read-only file is closed by dropping it.
#[dyn_async]
pub trait File: Any + Send + Sync {
    /// Returns what was determined when the file was opened.
    fn open_result(&self) -> &OpenResult;

    /// Returns the current path of an upload that may have been renamed since it was opened.
    fn current_location(&self) -> Option<Location> {
        None
    }

    /// Returns where writes go.
    fn state(&self) -> FileState;

    /// Returns the current attributes.
    async fn attributes(&self) -> Result<Attributes, StorageError>;

    /// Returns the bytes that the storage could free if this handle were closed, because the file has been deleted or
    /// replaced, or is an upload that has failed.
    async fn orphaned_bytes(&self) -> u64 {
        0
    }

    /// Reads `length` bytes at `offset`. The result is shorter only at the end of the file.
    async fn read_at(&self, offset: u64, length: usize) -> Result<Chunk, StorageError>;

    /// Like [`read_at`](Self::read_at), for hashing, copying and scanning, which should not delay transfers.
    async fn read_bulk(&self, offset: u64, length: usize) -> Result<Chunk, StorageError> {
        self.read_at(offset, length).await
    }

    /// Reads exactly `length` bytes at `offset` if they are in memory.
    fn try_read_at(&self, _offset: u64, _length: usize) -> Option<Chunk> {
        None
    }

    /// Sends up to `length` bytes at `offset` to the non-blocking `socket`, without copying them through the process.
    /// Returns their number, which is 0 if the socket is full or the file ends there. After `None`, the caller must read
    /// and write them, which also reports any error.
    async fn send_to(&self, _socket: Arc<OwnedFd>, _offset: u64, _length: usize) -> Option<usize> {
        None
    }

    /// Changes attributes. For an upload, the VFS has checked the write permission and the size limit. For a published
    /// file, the backend calls [`Caller::authorize_attributes`](crate::Caller::authorize_attributes).
    async fn set_attributes(&self, change: &AttributeChange) -> Result<(), StorageError>;

    /// Returns whether another program is known to have the file open for writing.
    async fn has_writer(&self) -> bool {
        false
    }

    /// Returns the properties of the file.
    async fn properties(&self) -> Result<Bytes, StorageError> {
        Ok(Bytes::new())
    }
}

/// The result of [`WritableFile::promise_content`].
pub struct PromisedContent {
    /// The hash of all of it, if uploads are hashed.
    pub hash: Option<PrefixHash>,
}

/// A file that is open for writing.
///
/// The VFS ends it with one call of [`commit`](Self::commit), [`release`](Self::release) or [`Resumable::suspend`], and
/// afterwards calls only [`File::open_result`]. It polls those and writes to completion. Dropping a file without such a call
/// must not publish it.
#[dyn_async]
pub trait WritableFile: File {
    /// Reads up to `length` bytes at `offset` of a resumed upload, before its first write. The result may be short.
    ///
    /// Unlike [`read_at`](File::read_at), this can return the [last bytes](crate::limits::RESUME_OVERLAP_BYTES) that a client
    /// sent, wherever they are stored. It may fail with `Unsupported` for earlier ones.
    async fn read_resumed(&self, offset: u64, length: usize) -> Result<Bytes, StorageError> {
        self.read_at(offset, length).await.map(Bytes::from)
    }

    /// Writes all of `data` at `offset`, or at the end if the file was opened for appending. Writes take effect in the
    /// order in which they are first polled. An upload with a failed write is never published.
    async fn write_at(&self, offset: u64, data: Bytes) -> Result<(), StorageError>;

    /// Copies up to `length` bytes from `source`, a file of the same storage, without transferring them through the node.
    /// Returns their number, which is 0 at the end of `source`, or `None` if the caller must read and write them.
    async fn copy_from(
        &self,
        _source: &dyn File,
        _source_offset: u64,
        _offset: u64,
        _length: u64,
    ) -> Result<Option<u64>, StorageError> {
        Ok(None)
    }

    /// Prepares to continue at `size` bytes. An upload discards any later data. An existing file is not truncated.
    async fn resume_at(&self, size: u64) -> Result<(), StorageError>;

    /// Fails if the storage has no space for an upload of `size` bytes, which the client has announced.
    async fn expect_size(&self, _size: u64) -> Result<(), StorageError> {
        Ok(())
    }

    /// Flushes the data written so far to stable storage, as far as the storage can before the commit.
    async fn sync(&self) -> Result<(), StorageError>;

    /// Makes the commit fail with `Exists` unless `precondition` accepts what is at the target at that time. Only the
    /// first call has an effect.
    fn set_precondition(&self, precondition: Precondition) -> Result<(), StorageError>;

    /// Makes later writes and the commit fail with `error`, unless there is an earlier one. The upload is retained only
    /// if the error [allows that](StorageError::allows_resume).
    fn fail(&self, error: &StorageError);

    /// Returns the error with which the commit would fail because of an earlier write or [`fail`](Self::fail).
    fn failure(&self) -> Option<StorageError>;

    /// Gives an upload these properties instead of those of the file that it replaces, if the storage can.
    async fn set_properties(&self, _value: Bytes) -> Result<(), StorageError> {
        Ok(())
    }

    /// Asks the commit to give a new file this [content name](crate::names::ContentName) in its folder instead of its own.
    ///
    /// That is not done if something else has the file's name by then, or if another handle still writes in place. A
    /// large upload can keep the name that it had when it began. [`Published::content_name`] has the outcome.
    async fn store_as(&self, _content_name: Option<Bytes>) {}

    /// Promises that the commit stores the content as [`store_as`](Self::store_as) has asked, without looking at the file's
    /// name. The caller can then record the file at the same time. A bucket does so for a small file, whose commit is slow.
    async fn promise_content(&self) -> Option<PromisedContent> {
        None
    }

    /// Ends all changes to an upload, through any handle, and makes all of it readable through this one. The commit then
    /// publishes exactly that content.
    ///
    /// Returns the upload's attributes, or `None` if the commit has nothing new to publish. Works for a resumable upload, and
    /// for a new file that was opened with [`inspect`](crate::OpenOptions::inspect).
    async fn seal(&self) -> Result<Option<Attributes>, StorageError>;

    /// Closes the file and publishes an upload, after checking its size against the policy and
    /// [`Caller::authorize_publish`](crate::Caller::authorize_publish). On success the file is durable under its name.
    /// On failure it has been released.
    async fn commit(&self) -> Result<Committed, StorageError>;

    /// Closes the file without publishing it. With `keep`, an upload is retained for resumption unless its
    /// [`failure`](Self::failure) rules that out. A resumable upload is retained regardless of `keep`.
    async fn release(&self, keep: bool);
}

/// The progress of a resumable upload, while one request has it [locked](crate::LockedUpload).
#[dyn_async]
pub trait Resumable: Send + Sync {
    /// Stores the total `length` of the upload, and the offset from which its data does not count as received
    /// because a checksum has yet to be verified.
    async fn update_resumable(&self, length: Option<u64>, unchecked_from: Option<u64>) -> Result<(), StorageError>;

    /// Makes the data of the upload durable, and closes and unlocks it even on failure. Returns the offset at
    /// which it continues and the time at which it expires.
    async fn suspend(&self) -> Result<(u64, UnixMillis), StorageError>;
}

/// A published file that was opened for writing on a storage that cannot change it. It carries only the result of the open.
pub struct ExistingFile(pub OpenResult);

#[dyn_async]
impl File for ExistingFile {
    fn open_result(&self) -> &OpenResult {
        &self.0
    }

    fn state(&self) -> FileState {
        FileState::Untouched
    }

    async fn attributes(&self) -> Result<Attributes, StorageError> {
        self.0.attributes.clone().ok_or(StorageError::NotFound)
    }

    async fn read_at(&self, _offset: u64, _length: usize) -> Result<Chunk, StorageError> {
        Err(not_in_place())
    }

    async fn set_attributes(&self, _change: &AttributeChange) -> Result<(), StorageError> {
        Err(not_in_place())
    }
}

#[dyn_async]
impl WritableFile for ExistingFile {
    async fn write_at(&self, _offset: u64, _data: Bytes) -> Result<(), StorageError> {
        Err(not_in_place())
    }

    async fn resume_at(&self, _size: u64) -> Result<(), StorageError> {
        Err(not_in_place())
    }

    async fn sync(&self) -> Result<(), StorageError> {
        Err(not_in_place())
    }

    fn set_precondition(&self, _precondition: Precondition) -> Result<(), StorageError> {
        Err(not_in_place())
    }

    fn fail(&self, _error: &StorageError) {}

    fn failure(&self) -> Option<StorageError> {
        Some(not_in_place())
    }

    async fn seal(&self) -> Result<Option<Attributes>, StorageError> {
        Err(not_in_place())
    }

    async fn commit(&self) -> Result<Committed, StorageError> {
        Ok(Committed::InPlace(self.0.attributes.clone()))
    }

    async fn release(&self, _keep: bool) {}
}

fn not_in_place() -> StorageError {
    StorageError::unsupported("using a file in place")
}

pub(crate) fn not_writable() -> StorageError {
    StorageError::Unsupported("the file was not opened for writing".into())
}
