//! Looks up the paths of a caller on disk, and asks its policy about those that symbolic links lead to.

use std::cell::OnceCell;
use std::ops::Deref;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use argosy_model::catalog::Operation;
use argosy_model::path::VirtualPath;
use argosy_util::error::Explain;

use super::Posix;
use super::sys::{RealPath, Root, StatHandle, real_path};
use crate::names::{join, split};
use crate::{Caller, FileType, Location, MountedPath, StorageError};

/// Context of one operation.
#[derive(Clone)]
pub(super) struct OpContext {
    pub(super) posix: Arc<Posix>,
    pub(super) caller: Caller,
}

/// A path that has been looked up on disk, with symbolic links resolved.
pub(super) struct ResolvedPath {
    pub(super) root: Root,
    pub(super) location: Location,
    /// Resolved path relative to the storage root.
    pub(super) rel: Vec<u8>,
    pub(super) stat: Option<StatHandle>,
    /// Whether the descriptor in `stat` is open for reading and does not only refer to the entry.
    pub(super) is_open: bool,
    /// The parent folder, opened on first use.
    parent_fd: OnceCell<OwnedFd>,
}

impl Deref for ResolvedPath {
    type Target = Location;

    fn deref(&self) -> &Location {
        &self.location
    }
}

impl ResolvedPath {
    pub(super) fn new(
        root: Root,
        mounted: MountedPath,
        rel: Vec<u8>,
        path: VirtualPath,
        stat: Option<StatHandle>,
    ) -> Self {
        Self {
            root,
            location: Location { mounted, path },
            rel,
            stat,
            is_open: false,
            parent_fd: OnceCell::new(),
        }
    }

    /// Closes the entry's descriptor, before the entry is removed or replaced. NFS would otherwise move the file aside
    /// first, and a replacement would not be atomic.
    pub(super) fn closed(mut self) -> Self {
        if let Some(stat) = &mut self.stat {
            stat.fd = None;
        }
        self
    }

    /// Returns a descriptor of the parent folder.
    pub(super) fn parent_fd(&self) -> Result<&OwnedFd, StorageError> {
        if let Some(folder) = self.parent_fd.get() {
            return Ok(folder);
        }
        let folder = self.root.open_folder(self.parent())?;
        Ok(self.parent_fd.get_or_init(|| folder))
    }

    /// Returns the parent folder's path relative to the storage root.
    pub(super) fn parent(&self) -> &[u8] {
        split(&self.rel).0
    }

    /// Returns the last path component.
    pub(super) fn name(&self) -> &[u8] {
        split(&self.rel).1
    }

    /// Returns the name of the entry in [`parent_fd`](Self::parent_fd), also for the storage root.
    pub(super) fn name_or_dot(&self) -> &[u8] {
        if self.rel.is_empty() { b"." } else { self.name() }
    }

    /// Returns the lookup result, or [`StorageError::NotFound`] if nothing exists at the path.
    pub(super) fn stat(&self) -> Result<&StatHandle, StorageError> {
        self.stat.as_ref().ok_or(StorageError::NotFound)
    }
}

impl OpContext {
    /// Returns `mode` with read access for the group if the account may not read `path`. What such an account writes is
    /// meant for others, who may collect it directly from the storage.
    pub(super) fn keep_group_access(&self, path: &VirtualPath, file_type: FileType, mode: u32) -> u32 {
        let group_bits = if file_type == FileType::Folder { 0o050 } else { 0o040 };
        if mode & group_bits == group_bits || self.caller.policy.authorize(Operation::Read, path).is_ok() {
            mode
        } else {
            mode | group_bits
        }
    }

    /// Looks a path up on disk, creating the mount's folder if it is missing. Runs on the pool.
    pub(super) fn resolve(&self, mounted: MountedPath, follow: bool) -> Result<ResolvedPath, StorageError> {
        let resolved = self.lookup(mounted, follow)?;
        self.posix
            .check_aliases(&resolved.root, &resolved.mounted.storage, &resolved.rel)?;
        Ok(resolved)
    }

    /// Looks up an entry that is to be created or removed, and authorizes `operation` on it. Fails with `error` if links
    /// resolve it to a path that leads to a mount.
    pub(super) fn resolve_entry(
        &self,
        operation: Operation,
        mounted: MountedPath,
        error: StorageError,
    ) -> Result<ResolvedPath, StorageError> {
        let resolved = self.resolve(mounted, false)?.closed();
        self.caller.authorize(operation, &resolved)?;
        if resolved.path != resolved.mounted.path && self.caller.policy.leads_to_mount(&resolved.path)? {
            return Err(error);
        }
        Ok(resolved)
    }

    fn lookup(&self, mounted: MountedPath, follow: bool) -> Result<ResolvedPath, StorageError> {
        let root = self.open_root(&mounted)?;

        let is_hidden = |below: &[u8]| {
            let path = self.resolved_virtual_path(&mounted, below);
            path.and_then(|path| self.caller.policy.authorize_stat(&path)).is_err()
        };
        let walk = || {
            real_path(
                &root,
                (mounted.folder_rel(), mounted.path_in_mount()),
                follow,
                &is_hidden,
            )
        };

        let mut real = walk();
        let missing = match &real {
            Ok(real) => real.entry.stat.is_none(),
            Err(error) => *error == StorageError::NotFound,
        };

        // A parent within the mount shows that the mount's folder exists.
        let has_parent = real
            .as_ref()
            .is_ok_and(|real| !real.below.is_empty() && real.entry.parent.is_some());
        let mount_folder_exists = |root: &Root| matches!(root.lstat(mounted.folder_rel()), Ok(Some(_)));
        let may_create = !mounted.folder.is_root() && !mounted.storage.spec.read_only;
        if missing && may_create && !has_parent && !mount_folder_exists(&root) {
            root.create_folder_all(mounted.folder_rel(), MOUNT_FOLDER_MODE, |folder| {
                self.sync_folder(&mounted.storage, folder)
            })?;
            real = walk();
        }

        let RealPath { below, entry } = real?;
        let path = if below == mounted.path_in_mount() {
            mounted.path.clone()
        } else {
            self.resolved_virtual_path(&mounted, &below)?
        };
        let rel = join(mounted.folder_rel(), &below);
        Ok(ResolvedPath {
            parent_fd: entry.parent.map_or_else(OnceCell::new, OnceCell::from),
            ..ResolvedPath::new(root, mounted, rel, path, entry.stat)
        })
    }

    /// Opens the root of the path's storage, and marks the storage as unhealthy if that fails.
    pub(super) fn open_root(&self, mounted: &MountedPath) -> Result<Root, StorageError> {
        self.posix.open_root(&mounted.storage)
    }

    /// Converts a resolved path below the mount point to a virtual path, which must be in the same mount.
    fn resolved_virtual_path(&self, mounted: &MountedPath, below: &[u8]) -> Result<VirtualPath, StorageError> {
        let path = VirtualPath::resolve(&mounted.mount_point, below)
            .map_err(|error| StorageError::InvalidName(error.explain()))?;
        match self.caller.policy.locate(&path)? {
            Some(found) if found.mount_point == mounted.mount_point => Ok(path),
            _ => Err(StorageError::OutOfMount),
        }
    }

    /// Runs `job` on the pool of the path's storage.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        mounted: &MountedPath,
        job: impl FnOnce(&Self) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let context = self.clone();
        self.posix.pool(&mounted.storage).run(move || job(&context)).await
    }
}

/// Mode of a mount's folder when the VFS creates it.
const MOUNT_FOLDER_MODE: u32 = 0o750;
