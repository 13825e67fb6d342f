//! Files that the node itself writes to a storage, such as backups. No account or permission is involved.
//!
//! Symbolic links are never followed, because an account may have created them.

use std::fs::File;
use std::io::Write;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use argosy_model::catalog::{Object, Storage};
use argosy_model::path::VirtualPath;
use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;

use super::{Root, STAGING_FOLDER, StagedName, Target, map_errno, split, staged_name_nonce};
use crate::local::{is_staging, rename_no_replace};
use crate::pool::Pool;
use crate::{Inner, Vfs, VfsError};

/// A file in the staging folder. It is removed on drop, or after a crash by the cleanup at the next start.
struct StagedSystemFile {
    pool: Pool,
    staging: Arc<OwnedFd>,
    name: Vec<u8>,
    file: File,
}

impl Drop for StagedSystemFile {
    fn drop(&mut self) {
        let (staging, name) = (self.staging.clone(), std::mem::take(&mut self.name));
        self.pool.submit(move || {
            let _ = rustix::fs::unlinkat(&*staging, name.as_slice(), AtFlags::empty());
        });
    }
}

impl Vfs {
    /// Atomically and durably creates the file `path` in `storage`, and any missing folders.
    ///
    /// # Errors
    /// Fails if the file exists, if the path contains a symbolic link, or if `content` yields an error.
    pub async fn create_system_file<E: From<VfsError>>(
        &self,
        storage: &Arc<Object<Storage>>,
        path: &VirtualPath,
        content: impl Stream<Item = Result<Bytes, E>>,
    ) -> Result<(), E> {
        let (pool, rel) = (self.inner.pool(storage), writable_path(storage, path)?);
        let (inner, target) = (self.inner.clone(), storage.clone());
        let mut staged = pool.run(move || stage(&inner, &target)).await?;
        let mut content = std::pin::pin!(content);
        while let Some(chunk) = content.try_next().await? {
            let write = move || match (&staged.file).write_all(&chunk) {
                Ok(()) => Ok(staged),
                Err(error) => Err(map_errno(
                    "writing the file",
                    Errno::from_io_error(&error).unwrap_or(Errno::IO),
                )),
            };
            staged = pool.run(write).await?;
        }
        let (inner, target) = (self.inner.clone(), storage.clone());
        Ok(pool.run(move || publish(&inner, &target, &staged, &rel)).await?)
    }

    /// Removes the file `path` from `storage`, if it exists.
    pub async fn remove_system_file(&self, storage: &Arc<Object<Storage>>, path: &VirtualPath) -> Result<(), VfsError> {
        let (inner, target, rel) = (self.inner.clone(), storage.clone(), writable_path(storage, path)?);
        let remove = move || {
            let (folder, name) = split(&rel);
            let folder = inner.open_root(&target)?.open_folder(folder)?;
            rustix::fs::unlinkat(&folder, name, AtFlags::empty()).map_err(|errno| map_errno("removing the file", errno))
        };
        match self.inner.pool(storage).run(remove).await {
            Err(VfsError::NotFound) => Ok(()),
            result => result,
        }
    }
}

/// Returns `path` relative to the storage's root, if the node may write there.
fn writable_path(storage: &Object<Storage>, path: &VirtualPath) -> Result<Vec<u8>, VfsError> {
    if storage.spec.read_only {
        return Err(VfsError::Forbidden("the storage is read-only".to_owned()));
    }
    if path.components().any(is_staging) {
        return Err(VfsError::InvalidName("the staging folder is reserved".to_owned()));
    }
    Ok(path.relative_to(&VirtualPath::root()).unwrap_or_default().to_vec())
}

fn stage(inner: &Inner, storage: &Object<Storage>) -> Result<StagedSystemFile, VfsError> {
    let root: Root = inner.open_root(storage)?;
    let rel = [STAGING_FOLDER, b"/system"].concat();
    root.create_folder_all(&rel, 0o700, |_| Ok(()))?;
    let staging = root.open_folder(&rel)?;
    let nonce = staged_name_nonce(inner.instance_id)?;
    let name = StagedName::new(Target::TRANSIENT, b"", inner.node, nonce).to_bytes();
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    let file = rustix::fs::openat(&staging, name.as_slice(), flags, Mode::from_raw_mode(0o640));
    Ok(StagedSystemFile {
        file: file.map_err(|errno| map_errno("creating the file", errno))?.into(),
        pool: inner.pool(storage),
        staging: Arc::new(staging),
        name,
    })
}

/// Syncs and renames the file. The storage's `durability` does not apply, because it describes uploads.
fn publish(inner: &Inner, storage: &Object<Storage>, staged: &StagedSystemFile, rel: &[u8]) -> Result<(), VfsError> {
    let sync_folder = |folder: &OwnedFd| {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let synced = rustix::fs::openat(folder, c".", flags, Mode::empty()).and_then(rustix::fs::fsync);
        synced.map_err(|errno| map_errno("syncing the folder", errno))
    };
    inner.sync_file(&storage.name, &staged.file)?;
    let (root, (folder, name)) = (inner.open_root(storage)?, split(rel));
    root.create_folder_all(folder, 0o750, sync_folder)?;
    let folder = root.open_folder(folder)?;
    rename_no_replace((&staged.staging, &staged.name), (&folder, name), &inner.faults)
        .map_err(|errno| map_errno("publishing the file", errno))?;
    sync_folder(&folder)
}
