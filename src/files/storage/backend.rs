//! The interface that every type of storage implements.

use std::sync::Arc;
use std::time::Duration;

use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_util::task::dyn_async;
use bytes::Bytes;

use crate::{
    AttributeChange, Attributes, BufferPool, CleanupStats, Entry, File, FileId, FolderDigest, FsStats, Location,
    MountedPath, NewUpload, OpenOptions, ProbeTarget, Request, Resumable, Room, StorageError, TransferBackend,
    UploadState, WritableFile,
};

/// What a node provides to its backends. Clones are cheap.
#[derive(Clone)]
pub struct Environment {
    /// The node's ID, which marks what it stages.
    pub node: u64,
    /// Random per process start. Distinguishes what this process stages from what an earlier run left.
    pub instance_id: u32,
    /// The node's clock.
    pub clock: Clock,
    /// Buffers for the results of reads.
    pub buffers: Arc<BufferPool>,
    /// Receives what backends observe about their storage.
    pub monitor: Arc<dyn Monitor>,
}

/// Receives observations for health checks and metrics. It does not block.
pub trait Monitor: Send + Sync {
    /// Records an observation about `storage`.
    fn observe(&self, storage: &Name, observation: Observation<'_>);
}

/// Something that a backend has observed about its storage.
#[derive(Debug, Clone, Copy)]
pub enum Observation<'a> {
    /// The storage responds. Clears `Unreachable`, and an old `ReadFailed`.
    Reachable,
    /// The storage as a whole is missing or does not respond.
    Unreachable(&'a StorageError),
    /// Reading a file failed through the storage's fault.
    ReadFailed(&'a StorageError),
    /// Writing failed through the storage's fault. The next published upload clears this.
    WriteFailed(&'a StorageError),
    /// The file at this path of an encrypted storage was refused.
    Undecryptable(&'a VirtualPath, &'a crate::encrypted::DecryptError),
    /// An fsync took this long.
    Synced(Duration),
    /// The storage's settings have been found not to match it, for the given reason.
    Misconfigured(&'a str),
    /// The storage is no longer misconfigured.
    Reconfigured,
}

/// The optional abilities for which callers have an alternative. Others simply fail as unsupported.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Capabilities {
    /// Symbolic and hard links.
    pub links: bool,
    /// Properties of files and folders.
    pub properties: bool,
    /// Writing to a published file. Without it, the caller makes an edit by uploading a changed copy.
    pub edits_in_place: bool,
    /// Changing a file without a quorum. A bucket knows this once it has been written to.
    pub changes_without_quorum: bool,
}

/// The result of a rename or a hard link.
#[derive(Clone)]
pub struct NewName {
    /// The new name.
    pub location: Location,
    /// What was given the name, as it was before. `None` for an unfinished upload, or if nothing changed.
    pub attributes: Option<Attributes>,
    /// The identity of that entry, if the storage has identities.
    pub id: Option<FileId>,
    /// Size of the published file that ceased to exist: the replaced target, or the old version of a renamed upload.
    pub replaced_size: Option<u64>,
}

/// A resumable upload that one request has locked until its file is closed.
pub struct LockedUpload {
    /// The upload, open for writing at `state.offset`.
    pub file: Arc<dyn WritableFile>,
    /// Stores its progress.
    pub resumable: Arc<dyn Resumable>,
    /// The progress so far.
    pub state: UploadState,
}

/// Holds a lock of [`Backend::lock_name`] until it is dropped.
pub type NameLock = Box<dyn Send + Sync>;

/// Computes new properties from the current ones.
pub type PropertyUpdate = Box<dyn FnOnce(&[u8]) -> Bytes + Send>;

/// One storage on one node. A new instance is built whenever the storage's settings change.
///
/// Before a call, the VFS has authorized the requested path as far as that is possible without a lookup, and has
/// rejected reserved names and changes to mount points. Each method documents the remaining checks. A backend with
/// symbolic links also repeats every check for the resolved path.
///
/// A backend of our own storages offers all content that it deletes or overwrites to the caller's
/// [`Archiver`](crate::Archiver) first.
///
/// The VFS polls the future of a change to completion even if its client disconnects. Other futures may be dropped at
/// any time. No method blocks the caller's thread.
#[dyn_async]
pub trait Backend: TransferBackend {
    /// Returns the optional abilities of the storage.
    fn capabilities(&self) -> Capabilities;

    /// Returns the attributes of the client's own upload at the path, or else of the published entry, or else of the
    /// owner's [partial](crate::FileType::Partial) upload. Follows a final symbolic link if `follow` is set.
    async fn stat(&self, request: &Request, follow: bool) -> Result<Attributes, StorageError>;

    /// Like [`stat`](Self::stat) without following a link, for a name that is probably free. A bucket then answers sooner.
    async fn stat_target(&self, request: &Request) -> Result<Attributes, StorageError> {
        self.stat(request, false).await
    }

    /// Opens a folder. The listing includes the client's own uploads and never the staging folder.
    async fn list(&self, request: &Request) -> Result<Box<dyn Folder>, StorageError>;

    /// Opens a published file, or the client's own upload, after [`Caller::authorize_open`](crate::Caller::authorize_open).
    async fn open_for_reading(&self, request: &Request) -> Result<Arc<dyn File>, StorageError>;

    /// Opens or creates a file, after the same check. The options are valid, and include `write`.
    ///
    /// A new or truncated file is staged until its commit. Opening the owner's interrupted upload for writing without
    /// truncation resumes it, and takes it over from its current writer. A published file that is opened for writing
    /// without truncation must only be released again, unless the storage [edits in place](Capabilities::edits_in_place).
    async fn open_for_writing(
        &self,
        request: &Request,
        options: &OpenOptions,
    ) -> Result<Arc<dyn WritableFile>, StorageError>;

    /// Changes attributes, after [`Caller::authorize_attributes`](crate::Caller::authorize_attributes). For the client's
    /// own upload, `Write` or `Overwrite` is enough.
    async fn set_attributes(
        &self,
        request: &Request,
        change: &AttributeChange,
        follow: bool,
    ) -> Result<(), StorageError>;

    /// Creates a folder. Its parent must exist.
    async fn create_folder(&self, request: &Request, mode: Option<u32>) -> Result<(), StorageError>;

    /// Removes an empty folder.
    async fn remove_folder(&self, request: &Request) -> Result<(), StorageError>;

    /// Removes a file, a link or an unfinished upload. Returns the size if it was a published file.
    async fn remove(&self, request: &Request) -> Result<Option<u64>, StorageError>;

    /// Removes the client's own upload or the owner's partial upload, but never a published file. Requires `Write`.
    async fn remove_upload(&self, request: &Request) -> Result<(), StorageError>;

    /// Renames an entry within the storage, after [`Caller::authorize_rename`](crate::Caller::authorize_rename).
    /// Replacing a target requires both `overwrite` and the `Overwrite` permission.
    async fn rename(&self, request: &Request, to: &MountedPath, overwrite: bool) -> Result<NewName, StorageError>;

    /// Returns the means to probe the storage.
    fn probe(&self) -> Arc<dyn ProbeTarget>;

    /// Retains or removes what earlier runs of this node left, according to the storage's settings. Runs at the start
    /// and periodically, also for a read-only storage, which it must not change.
    async fn clean_leftovers(&self) -> Result<CleanupStats, StorageError> {
        Ok(CleanupStats::default())
    }

    /// Removes expired resumable uploads, and other abandoned uploads that have been unchanged for `age`. `members`
    /// holds the IDs of all cluster nodes, whether or not they are up. Must not change a read-only storage.
    async fn clean_expired(&self, _members: &[u64], _age: Duration) -> Result<CleanupStats, StorageError> {
        Ok(CleanupStats::default())
    }

    /// Removes the owner's interrupted and suspended uploads, oldest first, until its unfinished uploads have at most
    /// `max_bytes` and their number is at most [`MAX_TRIMMED_UPLOADS`](crate::limits::MAX_TRIMMED_UPLOADS).
    async fn trim_partials(&self, _request: &Request, _max_bytes: u64) -> Result<(), StorageError> {
        Ok(())
    }

    /// Excludes the other callers that lock `name`, on any node. A storage needs no lock if its preconditions are atomic
    /// with respect to every other change.
    async fn lock_name(&self, _name: &[u8]) -> Result<NameLock, StorageError> {
        Ok(Box::new(()))
    }

    /// Fails if it is known that no commit with a precondition could succeed now, so that a caller can refuse early.
    async fn check_conditions_available(&self) -> Result<(), StorageError> {
        Ok(())
    }

    /// Returns whether the storage hangs or is misconfigured.
    fn is_impaired(&self) -> bool {
        false
    }

    /// Returns statistics of the file system that contains the path.
    async fn space(&self, _request: &Request) -> Result<FsStats, StorageError> {
        Err(StorageError::unsupported("querying the free space"))
    }

    /// Returns how far the storage is from refusing uploads, if it can run out of space and says so.
    async fn room(&self, _request: &Request) -> Option<Room> {
        None
    }

    /// Returns the caller's path with symbolic links resolved. The path need not exist. Authorizes nothing.
    async fn resolve(&self, request: &Request) -> Result<VirtualPath, StorageError> {
        Ok(request.mounted.path.clone())
    }

    /// Returns the attributes of the folders of some mounts, in order, as far as they are cheap to obtain.
    async fn stat_mount_folders(&self, _folders: Vec<VirtualPath>) -> Vec<Option<Attributes>> {
        Vec::new()
    }

    /// Returns the digest of what [`list`](Self::list) would give a job for each folder, in order, at a lower cost.
    /// It is `None` for a folder that cannot be read in this way.
    async fn digest_folders(&self, _requests: Vec<Request>) -> Result<Vec<Option<FolderDigest>>, StorageError> {
        Err(StorageError::unsupported("digests of folders"))
    }

    /// Creates a symbolic link to `target`, which is the text sent by the client. Returns the link's resolved path.
    async fn create_symlink(&self, _request: &Request, _target: Bytes) -> Result<VirtualPath, StorageError> {
        Err(StorageError::unsupported("symbolic links"))
    }

    /// Returns the relative target of a symbolic link.
    async fn read_link(&self, _request: &Request) -> Result<Bytes, StorageError> {
        Err(StorageError::unsupported("symbolic links"))
    }

    /// Gives the file a second name.
    async fn create_hard_link(&self, _request: &Request, _link: &MountedPath) -> Result<NewName, StorageError> {
        Err(StorageError::unsupported("hard links"))
    }

    /// Returns the opaque properties of a file or folder, which are empty if it has none.
    async fn properties(&self, _request: &Request) -> Result<Bytes, StorageError> {
        Ok(Bytes::new())
    }

    /// Returns the properties of the given entries of a folder, in order.
    async fn properties_in(&self, _request: &Request, names: Vec<Bytes>) -> Result<Vec<Bytes>, StorageError> {
        Ok(vec![Bytes::new(); names.len()])
    }

    /// Replaces the properties of a file or folder. An empty value removes them.
    async fn set_properties(&self, _request: &Request, _value: Bytes) -> Result<(), StorageError> {
        Err(StorageError::unsupported("properties"))
    }

    /// Updates the properties, and the access and modification times if given. Concurrent updates from any node are
    /// serialized, and either both changes apply or neither does.
    async fn update_properties(
        &self,
        _request: &Request,
        _update: PropertyUpdate,
        _times: Option<(UnixMillis, UnixMillis)>,
    ) -> Result<(), StorageError> {
        Err(StorageError::unsupported("properties"))
    }

    /// Creates an empty upload to the path, which later requests of the owner continue by its `id` on any node. Checks
    /// the permission, the file filters, the size limit and
    /// [`MAX_RESUMABLE_UPLOADS`](crate::limits::MAX_RESUMABLE_UPLOADS).
    async fn create_resumable(&self, _request: &Request, _id: u128, _new: &NewUpload) -> Result<(), StorageError> {
        Err(StorageError::unsupported("resumable uploads"))
    }

    /// Returns whether the owner has this upload here. In this and the following calls, the request's path is any mount
    /// on the storage, and the upload's own path is mapped with [`Policy::locate`](crate::Policy::locate).
    async fn has_resumable(&self, _request: &Request, _id: u128) -> Result<bool, StorageError> {
        Ok(false)
    }

    /// Returns the progress of an upload, or `None` if another request has it locked.
    ///
    /// This and the following calls fail with `NotFound` if the upload has expired, with `OutOfTokenScope` if
    /// authorizing `Write` at its path does, and with `Exists` if it has been published and has [left a mark](NewUpload::leaves_mark).
    async fn resumable_state(&self, _request: &Request, _id: u128) -> Result<Option<UploadState>, StorageError> {
        Err(StorageError::NotFound)
    }

    /// Locks an upload to continue it, after [`Caller::authorize_reopen`](crate::Caller::authorize_reopen). Returns
    /// `None` if another request has it locked. Committing the file ends the upload.
    async fn lock_resumable(&self, _request: &Request, _id: u128) -> Result<Option<LockedUpload>, StorageError> {
        Err(StorageError::NotFound)
    }

    /// Removes an upload and returns its path, or `None` if another request has it locked.
    async fn abort_resumable(&self, _request: &Request, _id: u128) -> Result<Option<VirtualPath>, StorageError> {
        Err(StorageError::NotFound)
    }

    /// Removes the mark of an upload that has been published.
    async fn remove_mark(&self, _request: &Request, _id: u128) -> Result<(), StorageError> {
        Err(StorageError::NotFound)
    }
}

/// An open folder. Its memory use is independent of the number of entries.
#[dyn_async]
pub trait Folder: Send + Sync {
    /// Returns between 1 and `max` more entries, excluding `.` and `..`, or none at the end.
    async fn next(&mut self, max: usize) -> Result<Vec<Entry>, StorageError>;

    /// Returns the first of the names that were left out so far, because they cannot be used safely.
    fn unusable_names(&self) -> &[Bytes] {
        &[]
    }
}

/// An upload, as [`excess_uploads`] sees it.
pub(crate) struct Unfinished {
    pub size: u64,
    pub changed: UnixMillis,
    pub is_open: bool,
}

/// Returns the uploads that [`Backend::trim_partials`] removes.
pub(crate) fn excess_uploads<T>(mut uploads: Vec<(Unfinished, T)>, max_bytes: u64) -> Vec<T> {
    uploads.sort_by_key(|(upload, _)| std::cmp::Reverse((upload.is_open, upload.changed)));
    let mut bytes = 0_u64;
    let mut count = 0;
    let mut excess = Vec::new();
    for (upload, file) in uploads {
        let total = bytes.saturating_add(upload.size);
        if upload.is_open || (upload.size == 0 || total <= max_bytes) && count < crate::limits::MAX_TRIMMED_UPLOADS {
            bytes = total;
            count += 1;
        } else {
            excess.push(file);
        }
    }
    excess
}
