//! The context of a backend call: its location, its staging area and its authorization policy.

use std::sync::Arc;

use argosy_model::catalog::{Object, Operation, Storage};
use argosy_model::path::VirtualPath;

use crate::names::join;
use crate::{Archiver, AttributeChange, Attributes, FileType, NewName, NewUpload, OpenOptions, StorageError};

/// A caller's path mapped to a folder of a storage. Nothing may escape that folder.
#[derive(Clone)]
pub struct MountedPath {
    /// The path as the caller knows it. A [`Policy`] authorizes such paths.
    pub path: VirtualPath,
    /// The storage, as configured when the path was mapped.
    pub storage: Arc<Object<Storage>>,
    /// The caller's path of `folder`.
    pub mount_point: VirtualPath,
    /// The mount's folder on the storage. It counts as existing, and is created on first use if necessary.
    pub folder: VirtualPath,
}

impl MountedPath {
    /// Returns the mount's folder relative to the storage root.
    pub fn folder_rel(&self) -> &[u8] {
        &self.folder.as_bytes()[1..]
    }

    /// Returns the path relative to the mount point.
    pub fn path_in_mount(&self) -> &[u8] {
        self.path.relative_to(&self.mount_point).unwrap_or_default()
    }

    /// Returns the path relative to the storage root, without resolving links. It is empty for the root.
    pub fn rel(&self) -> Vec<u8> {
        join(self.folder_rel(), self.path_in_mount())
    }

    /// Returns the location on the storage of `path`, which is in this mount.
    pub fn storage_path(&self, path: &VirtualPath) -> Option<VirtualPath> {
        VirtualPath::resolve(&self.folder, path.relative_to(&self.mount_point)?).ok()
    }
}

/// A path as it was requested and as it was found.
#[derive(Clone)]
pub struct Location {
    /// The requested path.
    pub mounted: MountedPath,
    /// The caller's path with symbolic links resolved.
    pub path: VirtualPath,
}

impl From<MountedPath> for Location {
    /// Returns the location of a path without symbolic links.
    fn from(mounted: MountedPath) -> Self {
        let path = mounted.path.clone();
        Self { mounted, path }
    }
}

impl Location {
    /// Returns the requested path, and the resolved one if it differs.
    pub fn paths(&self) -> impl Iterator<Item = &VirtualPath> {
        std::iter::once(&self.mounted.path).chain(Some(&self.path).filter(|path| **path != self.mounted.path))
    }
}

/// Identifies a client. Until they are published, its uploads are visible to it alone, under their target names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct ClientId(pub u128, pub u64);

/// The origin of a call. Clones are cheap, and an open file keeps one.
#[derive(Clone)]
pub struct Caller {
    /// Opaque key of the caller's staging area, the same on all nodes. Callers with the same key see and resume each
    /// other's interrupted uploads.
    pub owner: Arc<str>,
    /// With `None`, no upload is visible before it is published or interrupted.
    pub client: Option<ClientId>,
    /// Decides what the caller may do.
    pub policy: Arc<dyn Policy>,
    /// Decides where the content is kept that the caller deletes or replaces. With `None`, it is destroyed.
    pub archiver: Option<Arc<dyn Archiver>>,
}

/// One call to a backend.
#[derive(Clone)]
pub struct Request {
    /// The path that the call applies to.
    pub mounted: MountedPath,
    /// The origin of the call.
    pub caller: Caller,
}

impl Request {
    /// Authorizes `operation` on the requested path.
    pub fn authorize(&self, operation: Operation) -> Result<(), StorageError> {
        self.caller.policy.authorize(operation, &self.mounted.path)
    }

    /// Authorizes applying `change` to the client's own upload, on a storage without links.
    pub fn authorize_upload_attributes(&self, change: &AttributeChange) -> Result<(), StorageError> {
        self.caller.authorize_publish(&self.mounted.clone().into())?;
        change
            .size
            .map_or(Ok(()), |size| self.caller.policy.check_upload_size(size))
    }

    /// Checks that `source` may take the place of `target`, which is what exists at `to`, on a storage without links.
    /// Returns the result that the rename will have. Without `attributes`, there is nothing to do.
    pub fn authorize_rename_target(
        &self,
        source: Attributes,
        to: Location,
        target: Option<&Attributes>,
        overwrite: bool,
    ) -> Result<NewName, StorageError> {
        if target.is_some() && !overwrite {
            return Err(StorageError::Exists);
        }

        let mut renamed = NewName {
            location: to,
            attributes: None,
            id: None,
            replaced_size: None,
        };
        match renamed.location.mounted.rel().strip_prefix(&*self.mounted.rel()) {
            Some([]) => return Ok(renamed),
            Some([b'/', ..]) => return Err(StorageError::Unsupported("cannot move a folder into itself".into())),
            _ => {}
        }

        if let Some(target) = target {
            self.caller.authorize(Operation::Overwrite, &renamed.location)?;
            match (source.file_type, target.file_type) {
                (FileType::Folder, FileType::Folder) => {}
                (FileType::Folder, _) => return Err(StorageError::NotFolder),
                (_, FileType::Folder) => return Err(StorageError::IsFolder),
                _ => renamed.replaced_size = Some(target.size),
            }
        }

        renamed.attributes = Some(source);
        Ok(renamed)
    }
}

/// Authorizes what only a backend can know: the path after links, whether a write replaces a file, and whether an
/// upload may still be published. Every answer reflects the latest configuration, and no method blocks.
///
/// No method has a default, so that a policy allows nothing by omission. Backends mostly use the combined checks of [`Caller`].
pub trait Policy: Send + Sync {
    /// Fails if the caller has gone away or lost its access. Cheap enough for every step of a long operation.
    fn check_active(&self) -> Result<(), StorageError>;

    /// Authorizes `operation` on `path`.
    fn authorize(&self, operation: Operation, path: &VirtualPath) -> Result<(), StorageError>;

    /// Authorizes reading the attributes of `path`.
    fn authorize_stat(&self, path: &VirtualPath) -> Result<(), StorageError>;

    /// Rejects a rename through which the content would gain a permission or escape a denial.
    fn authorize_move(&self, file_type: FileType, from: &Location, to: &Location) -> Result<(), StorageError>;

    /// Checks that the file filters allow transferring a file at `path`.
    fn check_file_filters(&self, path: &VirtualPath) -> Result<(), StorageError>;

    /// Rejects `operation` if the mount has been changed or removed since `mounted` was mapped.
    fn check_mounted(&self, mounted: &MountedPath, operation: Operation) -> Result<(), StorageError>;

    /// Rejects a file of `size` bytes if it exceeds the upload size limit.
    fn check_upload_size(&self, size: u64) -> Result<(), StorageError>;

    /// Returns whether `path` is a mount point or leads to one.
    fn leads_to_mount(&self, path: &VirtualPath) -> Result<bool, StorageError>;

    /// Maps one of the caller's paths to its mount. Returns `None` if it is not in any mount.
    fn locate(&self, path: &VirtualPath) -> Result<Option<MountedPath>, StorageError>;

    /// Returns whether uploads should be [hashed](crate::Published::hash) while they are written.
    fn hashes_uploads(&self) -> bool;
}

/// The access that was granted to an open file. Only the checks of [`Caller`] create one, so a backend cannot open a file
/// without them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Granted {
    read: bool,
    write: Option<Operation>,
}

impl Granted {
    /// Returns whether the file may be read.
    pub fn read(self) -> bool {
        self.read
    }

    /// Returns the permission that each write needs: `Write`, `Overwrite` or `Append`. `None` if the file is read-only.
    pub fn write(self) -> Option<Operation> {
        self.write
    }
}

impl Caller {
    /// Authorizes `operation` on both the requested and the resolved path.
    pub fn authorize(&self, operation: Operation, location: &Location) -> Result<(), StorageError> {
        location
            .paths()
            .try_for_each(|path| self.policy.authorize(operation, path))
    }

    /// Authorizes `operation` at a location that an earlier call has mapped. The mount must be the same, or else the grants
    /// of a new mount would apply to a file of the old one.
    pub fn reauthorize(&self, operation: Operation, location: &Location) -> Result<(), StorageError> {
        self.policy.check_mounted(&location.mounted, operation)?;
        self.authorize(operation, location)
    }

    /// Checks the file filters on both the requested and the resolved path.
    pub fn check_file_filters(&self, location: &Location) -> Result<(), StorageError> {
        location
            .paths()
            .try_for_each(|path| self.policy.check_file_filters(path))
    }

    /// Fails with `error` if the requested or the resolved path is a mount point or leads to one.
    pub fn check_not_mount(&self, location: &Location, error: StorageError) -> Result<(), StorageError> {
        for path in location.paths() {
            if self.policy.leads_to_mount(path)? {
                return Err(error);
            }
        }
        Ok(())
    }

    /// Authorizes opening `path` for `operation` (`Read` or `Write`), as far as possible before the lookup.
    ///
    /// If the caller may not stat the path, the error is the same whatever exists there, so it reveals nothing.
    pub fn authorize_lookup(&self, operation: Operation, path: &VirtualPath) -> Result<(), StorageError> {
        match self.policy.authorize(operation, path) {
            // The permission that a write needs depends on what exists.
            Err(_) if operation == Operation::Write && self.policy.authorize_stat(path).is_ok() => Ok(()),
            result => result,
        }
    }

    /// Authorizes opening a file with `options`, given whether a published file `exists` there.
    pub fn authorize_open(
        &self,
        location: &Location,
        options: &OpenOptions,
        exists: bool,
    ) -> Result<Granted, StorageError> {
        let operation = if !exists {
            Operation::Write
        } else if options.append && !options.truncate {
            Operation::Append
        } else {
            Operation::Overwrite
        };
        self.authorize_open_as(location, options, exists, operation)
    }

    /// Authorizes opening an unfinished upload, which may have been started with either `Write` or `Overwrite`.
    pub fn authorize_reopen(
        &self,
        location: &Location,
        options: &OpenOptions,
        exists: bool,
    ) -> Result<Granted, StorageError> {
        let authorize = |operation| self.authorize_open_as(location, options, exists, operation);
        authorize(Operation::Write).or_else(|error| authorize(Operation::Overwrite).map_err(|_| error))
    }

    fn authorize_open_as(
        &self,
        location: &Location,
        options: &OpenOptions,
        exists: bool,
        write_operation: Operation,
    ) -> Result<Granted, StorageError> {
        self.check_file_filters(location)?;
        let check_if = |needed: bool, operation| needed.then(|| self.authorize(operation, location)).transpose();
        // Many libraries request read access for every upload. An account that may only write can still upload with
        // them, and only its reads fail.
        let is_upload = options.write && (options.truncate || !exists);
        let read = match check_if(options.read, Operation::Read) {
            Err(StorageError::Denied(_) | StorageError::OutOfTokenScope(_)) if is_upload => false,
            result => result?.is_some(),
        };
        let write = check_if(options.write, write_operation)?.map(|()| write_operation);
        Ok(Granted { read, write })
    }

    /// Checks that an upload may be published now, and returns whether it may replace a file.
    ///
    /// Replacing a file requires `Overwrite` at open. At commit either that or `Write` is enough, and `Overwrite`
    /// decides whether a file that appeared in the meantime is replaced.
    pub fn authorize_publish(&self, location: &Location) -> Result<bool, StorageError> {
        self.policy.check_mounted(&location.mounted, Operation::Write)?;
        self.check_file_filters(location)?;
        let may_replace = self.authorize(Operation::Overwrite, location).is_ok();
        match self.authorize(Operation::Write, location) {
            Err(StorageError::Denied(_)) if may_replace => Ok(true),
            result => result.map(|()| may_replace),
        }
    }

    /// Authorizes creating a resumable upload, given whether a published file `exists` at its target.
    pub fn authorize_new_resumable(
        &self,
        location: &Location,
        new: &NewUpload,
        exists: bool,
    ) -> Result<(), StorageError> {
        if exists && !new.overwrite {
            return self
                .authorize(Operation::Write, location)
                .and(Err(StorageError::Exists));
        }
        self.check_file_filters(location)?;
        self.authorize(if exists { Operation::Overwrite } else { Operation::Write }, location)?;
        self.policy.check_upload_size(new.length.unwrap_or(0))
    }

    /// Authorizes querying or aborting a resumable upload to `path`. An account always may, and a token only if its scope
    /// covers the path.
    pub(crate) fn authorize_resumable(&self, path: &VirtualPath) -> Result<(), StorageError> {
        match self.policy.authorize(Operation::Write, path) {
            Err(error @ StorageError::OutOfTokenScope(_)) => Err(error),
            _ => Ok(()),
        }
    }

    /// Authorizes renaming an entry of `file_type`. Replacing a target also requires `Overwrite` there, which the
    /// backend checks separately.
    pub fn authorize_rename(&self, file_type: FileType, from: &Location, to: &Location) -> Result<(), StorageError> {
        for location in [from, to] {
            self.check_not_mount(location, StorageError::Denied(Operation::Rename))?;
            self.authorize(Operation::Rename, location)?;
        }
        if file_type != FileType::Folder {
            // Both names must pass, so that renaming cannot bypass the filters.
            self.check_file_filters(from)?;
            self.check_file_filters(to)?;
        }
        self.policy.authorize_move(file_type, from, to)
    }

    /// Authorizes applying `change` to a published file. Changing the size also changes the content.
    pub fn authorize_attributes(&self, location: &Location, change: &AttributeChange) -> Result<(), StorageError> {
        self.reauthorize(Operation::SetAttributes, location)?;
        change
            .size
            .map_or(Ok(()), |_| self.authorize(Operation::Overwrite, location))
    }
}
