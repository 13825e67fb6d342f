//! Staged folders, which are filled out of sight and then published atomically.
//!
//! Until it is published, the folder is located in the account's staging folder. Callers address its contents by their
//! final virtual paths. Operations are authorized under those paths, and `resolve` redirects them to the
//! staged location. Staging cleanup removes folders left by a crash.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use argosy_model::catalog::Operation;
use async_trait::async_trait;
use rustix::fs::{AtFlags, Gid, Mode};
use rustix::io::Errno;

use super::Posix;
use super::path_ops::{FOLDER_MODE, resolve_new_folder};
use super::resolve::{OpContext, ResolvedPath};
use super::staged::{StagedName, Target, cross_device_error, ensure_staging_folder, staged_name_nonce, staging_path};
use super::sys::{FaultPoint, Metadata, fstat, map_errno, remove_all, rename_no_replace, stat_at};
use crate::limits::MAX_ATTEMPTS;
use crate::names::{join, split};
use crate::{MountedPath, Request, StagedFolder, StagedLocation, StorageError};

/// The setgid bit. Entries created in a folder with this bit inherit the folder's group.
const SET_GROUP_ID: u32 = 0o2000;

struct PosixStagedFolder(Arc<StagedDir>);

struct StagedDir {
    posix: Arc<Posix>,
    location: Arc<StagedLocation>,
    /// The destination relative to the storage root.
    rel: Vec<u8>,
    /// The account's staging folder, which contains this folder under `name`.
    folder: OwnedFd,
    name: Vec<u8>,
    is_published: AtomicBool,
}

#[async_trait]
impl StagedFolder for PosixStagedFolder {
    fn location(&self) -> Arc<StagedLocation> {
        self.0.location.clone()
    }

    async fn publish(&self, request: &Request) -> Result<(), StorageError> {
        let context = self.0.posix.context(request);
        let dir = self.0.clone();
        context.run(&request.mounted, move |context| dir.publish(context)).await
    }

    fn is_published(&self) -> bool {
        self.0.is_published.load(Ordering::SeqCst)
    }

    async fn discard(&self) {
        let _ = self.start_removal().await;
    }
}

impl PosixStagedFolder {
    fn start_removal(&self) -> impl Future<Output = Result<(), StorageError>> + use<> {
        let dir = self.0.clone();
        self.0.posix.pool(&self.0.location.target.mounted.storage).start(move || {
            // The name no longer exists if the folder was published or has already been removed.
            if let Err(errno) = remove_all(&dir.folder, &dir.name) && errno != Errno::NOENT {
                let storage = &dir.location.target.mounted.storage.name;
                tracing::warn!(%storage, %errno, "failed to remove an unpublished folder; it remains until this node restarts");
            }
            Ok(())
        })
    }
}

impl Drop for PosixStagedFolder {
    fn drop(&mut self) {
        if !self.is_published() {
            drop(self.start_removal());
        }
    }
}

/// Creates the folder in the account's staging folder. Runs on the pool.
pub(super) fn create(context: &OpContext, mounted: MountedPath) -> Result<Arc<dyn StagedFolder>, StorageError> {
    let resolved = resolve_new_folder(context, mounted)?;
    let parent_metadata =
        fstat(resolved.parent_fd()?).map_err(|errno| map_errno("reading the folder's metadata", errno))?;
    let (folder, name) = create_unique_folder(context, &resolved)?;
    let location = StagedLocation {
        target: resolved.location,
        rel: join(&staging_path(&context.caller.owner), &name),
    };
    // From here on, any failure drops `staged`, which removes the folder.
    let staged = PosixStagedFolder(Arc::new(StagedDir {
        posix: context.posix.clone(),
        location: Arc::new(location),
        rel: resolved.rel,
        folder,
        name,
        is_published: AtomicBool::new(false),
    }));
    let staged_dir = &staged.0;
    let metadata = stat_at(&staged_dir.folder, &staged_dir.name)
        .map_err(|errno| map_errno("reading the new folder's metadata", errno))?;
    if metadata.identity.0 != parent_metadata.identity.0 {
        return Err(cross_device_error());
    }
    if parent_metadata.attributes.mode & SET_GROUP_ID != 0
        && let Err(errno) = staged_dir.inherit_group(&parent_metadata, &metadata)
    {
        let storage = &staged_dir.location.target.mounted.storage.name;
        tracing::debug!(%storage, %errno, "failed to set the group of a new folder");
    }
    Ok(Arc::new(staged))
}

fn create_unique_folder(context: &OpContext, resolved: &ResolvedPath) -> Result<(OwnedFd, Vec<u8>), StorageError> {
    for _ in 0..MAX_ATTEMPTS {
        let folder = match ensure_staging_folder(context, resolved) {
            Ok(folder) => folder,
            Err(StorageError::NotFound) => continue,
            Err(error) => return Err(error),
        };
        let nonce = staged_name_nonce(context.posix.env.instance_id)?;
        let name = StagedName::new(Target::TRANSIENT, b"", context.posix.env.node, nonce).to_bytes();
        match rustix::fs::mkdirat(&folder, name.as_slice(), Mode::from_raw_mode(FOLDER_MODE)) {
            Ok(()) => return Ok((folder, name)),
            // Cleanup has just removed the empty staging folder, or the random name collided.
            Err(Errno::NOENT | Errno::EXIST) => {}
            Err(errno) => return Err(map_errno("creating the folder", errno)),
        }
    }
    Err(StorageError::Io("the staging folder was removed repeatedly".to_owned()))
}

impl StagedDir {
    /// Applies the parent's group and the setgid bit, as if the folder had been created at its destination.
    fn inherit_group(&self, parent_metadata: &Metadata, metadata: &Metadata) -> rustix::io::Result<()> {
        let folder = &self.folder;
        let name = self.name.as_slice();
        let group = Some(Gid::from_raw(parent_metadata.attributes.gid));
        rustix::fs::chownat(folder, name, None, group, AtFlags::SYMLINK_NOFOLLOW)?;
        let mode = Mode::from_raw_mode(metadata.attributes.mode | SET_GROUP_ID);
        rustix::fs::chmodat(folder, name, mode, AtFlags::empty())
    }

    /// Renames the folder to its destination . Runs on the pool.
    fn publish(&self, context: &OpContext) -> Result<(), StorageError> {
        // Filling the folder may have taken a long time, so check the permissions again.
        let target = &self.location.target;
        context.caller.reauthorize(Operation::MakeFolder, target)?;
        let (parent, name) = split(&self.rel);
        let parent_fd = context.open_root(&target.mounted)?.open_folder(parent)?;
        let folder: &OwnedFd = &self.folder;
        let faults = &self.posix.faults;
        faults.check(FaultPoint::Rename)?;
        rename_no_replace((folder, &self.name), (&parent_fd, name), faults)
            .map_err(|errno| map_errno("publishing the folder", errno))?;
        self.is_published.store(true, Ordering::SeqCst);
        context.sync_folder(&target.mounted.storage, &parent_fd)
    }
}
