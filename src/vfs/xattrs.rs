//! Stores protocol-defined properties of a file or folder in an extended attribute, and maps virtual paths to
//! account-independent storage paths.
//!
//! The xattr follows the file when it is renamed, and an upload that replaces the file inherits it. Its content is
//! opaque to the VFS.

use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;

use argosy_events::FileVerb;
use argosy_model::catalog::{self, Operation};
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_session::Session;
use bytes::Bytes;
use rustix::fs::{OFlags, XattrFlags};
use rustix::io::Errno;

use super::audit::event_recorder;
use super::handle::OpenFile;
use super::limits::MAX_XATTR_BYTES;
use super::local::{self, FaultPoint, map_errno};
use super::resolve::{MountRelation, MountedPath, OpContext, ResolvedPath, mount_relation};
use super::staged::replace_lock;
use super::{AttributeChange, FileType, Vfs, VfsError};

const XATTR_NAME: &str = "user.argosy.dav";

impl Vfs {
    /// Returns the canonical storage path of `path`, which is the same for all accounts. Symbolic links are resolved.
    /// The path need not exist, but its parent must.
    ///
    /// Returns `None` for a virtual folder or another path outside all storages. With `for_write`, requires any
    /// modifying permission at the path, and otherwise the same permission as [`attributes`](Self::attributes).
    pub async fn storage_path(
        &self,
        session: &Arc<Session>,
        path: &VirtualPath,
        for_write: bool,
    ) -> Result<Option<catalog::StoragePath>, VfsError> {
        let context = self.context(session);
        let Some(mounted) = context.locate(path)? else {
            return Ok(None);
        };
        authorize_locate(&context, path, for_write)?;
        let job_path = mounted.clone();
        let found = context
            .run(&mounted, move |context| resolve_relative(context, job_path, for_write))
            .await?;
        let Some(rel) = found else { return Ok(None) };
        let storage = &mounted.storage;
        // Fold case based on the setting alone. Another node may not yet have detected what this node has.
        let path = VirtualPath::parse(&rel).and_then(|path| storage.spec.normalize_case(path));
        let path = path.map_err(|error| VfsError::InvalidName(error.to_string()))?;
        let storage = storage.name.clone();
        Ok(Some(catalog::StoragePath { storage, path }))
    }

    /// Returns the xattr of a file or folder (empty if it has none), following symbolic links. Requires the same
    /// permission as [`attributes`](Self::attributes).
    pub async fn xattr(&self, session: &Arc<Session>, path: &VirtualPath) -> Result<Bytes, VfsError> {
        let context = self.context(session);
        let Some(mounted) = context.locate(path)? else {
            return Ok(Bytes::new());
        };
        context.authorize_stat(path)?;
        let job_path = mounted.clone();
        let job = move |context: &OpContext| {
            let resolved = context.resolve(job_path, true)?;
            if resolved.path != resolved.mounted.path {
                context.authorize_stat(&resolved.path)?;
            }
            match &resolved.stat {
                Some(stat) => read(format!("/proc/self/fd/{}", stat.fd.as_raw_fd()), true),
                None => Ok(Bytes::new()),
            }
        };
        context.run(&mounted, job).await
    }

    /// Returns the xattrs of the given entries of a folder, in order (empty for those that have none). Requires the
    /// list permission.
    pub async fn xattrs_in(
        &self,
        session: &Arc<Session>,
        folder: &VirtualPath,
        names: Vec<Bytes>,
    ) -> Result<Vec<Bytes>, VfsError> {
        let context = self.context(session);
        let Some(mounted) = context.locate(folder)? else {
            return Ok(vec![Bytes::new(); names.len()]);
        };
        context.authorize(Operation::List, folder)?;
        let job_path = mounted.clone();
        context
            .run(&mounted, move |context| read_all(context, job_path, &names))
            .await
    }

    /// Replaces the xattr of a file or folder with at most [`MAX_XATTR_BYTES`]. An empty value removes it.
    ///
    /// # Errors
    /// Returns [`VfsError::Unsupported`] if the file system has no extended attributes, and [`VfsError::Full`] if the
    /// value is too large for it.
    pub async fn set_xattr(&self, session: &Arc<Session>, path: &VirtualPath, value: Bytes) -> Result<(), VfsError> {
        let context = self.context(session);
        let job = move |context: &OpContext, mounted| write(context, mounted, &value);
        let record = event_recorder(FileVerb::AttributesSet, path, None);
        Self::change_path(&context, [Operation::SetAttributes], path, job, record).await
    }

    /// Replaces the xattr of a file or folder with the result of `change`, which receives the current value.
    ///
    /// Concurrent updates, from any node, are serialized so that none is lost. If `times` is given, the access and
    /// modification times are set too, and either both changes apply or neither does.
    ///
    /// # Errors
    /// Fails like [`set_xattr`](Self::set_xattr), and with [`VfsError::Busy`] if another node does not finish its
    /// update in time.
    pub async fn update_xattr(
        &self,
        session: &Arc<Session>,
        path: &VirtualPath,
        change: impl FnOnce(&[u8]) -> Bytes + Send + 'static,
        times: Option<(UnixMillis, UnixMillis)>,
    ) -> Result<(), VfsError> {
        let context = self.context(session);
        let record = event_recorder(FileVerb::AttributesSet, path, None);
        let result = match context.locate_authorized(Operation::SetAttributes, path) {
            Ok(mounted) => {
                let pool = self.inner.pool(&mounted.storage);
                let (job_context, job_record) = (context.clone(), record.clone());
                let job = move || Ok(job_record(&job_context, update(&job_context, mounted, change, times)));
                pool.start_locking(job).await
            }
            Err(error) => Err(error),
        };
        let result = result.unwrap_or_else(|error| record(&context, Err(error)));
        self.inner.acknowledge(result).await
    }

    /// Copies the xattr of one folder to another. Requires the permissions of [`xattr`](Self::xattr) and
    /// [`set_xattr`](Self::set_xattr).
    pub async fn copy_xattr(
        &self,
        session: &Arc<Session>,
        from: &VirtualPath,
        to: &VirtualPath,
    ) -> Result<(), VfsError> {
        let value = self.xattr(session, from).await?;
        if value.is_empty() {
            return Ok(());
        }
        self.set_xattr(session, to, value).await
    }
}

impl OpenFile {
    /// Gives this upload the xattr of the open file `from`, even if that is empty, so that it does not inherit one on
    /// commit. If the xattr cannot be stored, the upload has none.
    pub async fn copy_xattr_from(&self, from: &Self) -> Result<(), VfsError> {
        let (source, target) = (from.inner()?.clone(), self.inner()?);
        target.check_write(0, 0)?;
        let value = Self::run(&source, |source| {
            read(format!("/proc/self/fd/{}", source.fd.as_raw_fd()), true)
        })
        .await?;
        Self::run(target, move |target| {
            let set = rustix::fs::fsetxattr(&*target.fd, XATTR_NAME, &value, XattrFlags::empty());
            if let Err(errno) = set {
                tracing::debug!(%errno, "failed to preserve the xattr of a copied file");
            }
            Ok(())
        })
        .await
    }
}

/// Copies the xattr of the replaced file to an upload, unless the upload already has one.
pub(super) fn inherit(upload: &OwnedFd, folder: &OwnedFd, replaced: &[u8]) {
    let Some(path) = proc_path(folder, replaced) else {
        return;
    };
    let value = match read(&path, false) {
        Ok(value) if !value.is_empty() => value,
        _ => return,
    };
    let set = rustix::fs::fsetxattr(upload, XATTR_NAME, &value, XattrFlags::CREATE);
    if let Err(errno) = set {
        tracing::debug!(%errno, "failed to preserve the xattr of a replaced file");
    }
}

/// Checks that the account has at least one modifying permission at `path`.
fn authorize_any_change(context: &OpContext, path: &VirtualPath) -> Result<(), VfsError> {
    let changes = [
        Operation::Write,
        Operation::Overwrite,
        Operation::Append,
        Operation::Delete,
        Operation::Rename,
        Operation::MakeFolder,
        Operation::RemoveFolder,
        Operation::SetAttributes,
    ];
    if changes
        .iter()
        .any(|operation| context.authorize(*operation, path).is_ok())
    {
        return Ok(());
    }
    context.authorize(Operation::Write, path)
}

fn authorize_locate(context: &OpContext, path: &VirtualPath, for_write: bool) -> Result<(), VfsError> {
    if for_write {
        authorize_any_change(context, path)
    } else {
        context.authorize_stat(path)
    }
}

fn resolve_relative(context: &OpContext, mounted: MountedPath, for_write: bool) -> Result<Option<Vec<u8>>, VfsError> {
    let path = mounted.path.clone();
    match context.resolve(mounted, true) {
        // The target of a link may have fewer permissions than the link.
        Ok(resolved) => authorize_locate(context, &resolved.path, for_write).map(|()| Some(resolved.rel)),
        Err(VfsError::NotFound) if context.mount_relation(&path)? != MountRelation::Ordinary => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns a `/proc` path for an entry of an open folder, for system calls that only accept paths.
fn proc_path(folder: &OwnedFd, name: &[u8]) -> Option<Vec<u8>> {
    if name.is_empty() || name.contains(&b'/') {
        return None;
    }
    let mut path = format!("/proc/self/fd/{}/", folder.as_raw_fd()).into_bytes();
    path.extend_from_slice(name);
    Some(path)
}

fn read<P: rustix::path::Arg>(path: P, follow: bool) -> Result<Bytes, VfsError> {
    let mut buffer = vec![0_u8; MAX_XATTR_BYTES];
    let length = if follow {
        rustix::fs::getxattr(path, XATTR_NAME, &mut buffer[..])
    } else {
        rustix::fs::lgetxattr(path, XATTR_NAME, &mut buffer[..])
    };
    match length {
        Ok(length) => {
            buffer.truncate(length);
            // The values of a whole folder may be held in memory for as long as a client takes to read them.
            buffer.shrink_to_fit();
            Ok(buffer.into())
        }
        // The xattr is absent or unavailable, or another program wrote one that exceeds our limit.
        Err(Errno::NODATA | Errno::OPNOTSUPP | Errno::PERM | Errno::ACCESS | Errno::RANGE | Errno::NOENT) => {
            Ok(Bytes::new())
        }
        Err(errno) => Err(map_errno("reading the file's properties", errno)),
    }
}

fn read_all(context: &OpContext, mounted: MountedPath, names: &[Bytes]) -> Result<Vec<Bytes>, VfsError> {
    let none = || vec![Bytes::new(); names.len()];
    let requested = mounted.path.clone();
    let access = context.access()?;
    let resolved = match context.resolve(mounted, true) {
        Ok(resolved) if resolved.stat.is_some() => resolved,
        _ => return Ok(none()),
    };
    context.authorize_resolved(Operation::List, &resolved)?;
    let folder = resolved.root.open_folder(&resolved.rel)?;
    let read_one = |name: &Bytes| {
        let ordinary = requested
            .join(name)
            .is_ok_and(|path| mount_relation(&access, &path) == MountRelation::Ordinary);
        match proc_path(&folder, name).filter(|_| ordinary) {
            Some(path) => read(path, false),
            None => Ok(Bytes::new()),
        }
    };
    names.iter().map(read_one).collect()
}

fn write(context: &OpContext, mounted: MountedPath, value: &[u8]) -> Result<(), VfsError> {
    let resolved = context.resolve(mounted, true)?;
    store(&open_for_update(context, &resolved)?, value)
}

fn update(
    context: &OpContext,
    mounted: MountedPath,
    change: impl FnOnce(&[u8]) -> Bytes,
    times: Option<(UnixMillis, UnixMillis)>,
) -> Result<(), VfsError> {
    let resolved = context.resolve(mounted, true)?;
    let (storage, faults) = (&resolved.mounted.storage, &context.inner.faults);
    let pool = context.inner.pool(storage);
    let _replace_guard = replace_lock::acquire(&pool, &resolved.root, &storage.spec, &resolved.rel, faults)?;
    // Authorize only now, because waiting for the lock may have taken a long time.
    let file = open_for_update(context, &resolved)?;
    let old = read(format!("/proc/self/fd/{}", file.as_raw_fd()), true)?;
    store(&file, &change(&old))?;
    if times.is_none() {
        return Ok(());
    }
    let times = AttributeChange {
        times,
        ..AttributeChange::default()
    };
    let times_result = faults.check(FaultPoint::SetTimes);
    let times_result = times_result.and_then(|()| local::set_attributes(&file, &times));
    // Roll back. Setting times fails if this process may write to the file but does not own it.
    times_result.inspect_err(|_| {
        if let Err(error) = store(&file, &old) {
            tracing::warn!(storage = %storage.name, %error, "failed to roll back a rejected property change");
        }
    })
}

/// Authorizes setting the xattr at a resolved path and opens the file.
fn open_for_update(context: &OpContext, resolved: &ResolvedPath) -> Result<OwnedFd, VfsError> {
    context.authorize_resolved(Operation::SetAttributes, resolved)?;
    let kind = resolved.stat()?.metadata.attributes.file_type;
    if !matches!(kind, FileType::File | FileType::Folder) {
        return Err(VfsError::Unsupported(
            "properties can only be set on files and folders".to_owned(),
        ));
    }
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY;
    resolved
        .root
        .open_at(&resolved.rel, flags, 0)
        .map_err(|errno| map_errno("opening the file to set its properties", errno))
}

fn store(file: &OwnedFd, value: &[u8]) -> Result<(), VfsError> {
    if value.len() > MAX_XATTR_BYTES {
        return Err(VfsError::Limit(format!(
            "the properties of a file must not exceed {MAX_XATTR_BYTES} bytes"
        )));
    }
    let result = if value.is_empty() {
        rustix::fs::fremovexattr(file, XATTR_NAME)
    } else {
        rustix::fs::fsetxattr(file, XATTR_NAME, value, XattrFlags::empty())
    };
    match result {
        Ok(()) => Ok(()),
        Err(Errno::NODATA) => Ok(()),
        Err(Errno::OPNOTSUPP) => Err(VfsError::Unsupported(
            "the storage's file system does not support properties (extended attributes)".to_owned(),
        )),
        // The value exceeds this file system's per-file limit.
        Err(Errno::TOOBIG | Errno::RANGE | Errno::NOSPC) => Err(VfsError::Full),
        Err(errno) => Err(map_errno("setting the file's properties", errno)),
    }
}
