//! Resumable uploads, which span several requests.
//!
//! One request creates the upload, later requests on any node continue it by ID, and the last one publishes it. The
//! data is staged like any other upload. A record file next to it holds the metadata and serves as the lock that admits
//! one writer at a time.

use std::os::fd::OwnedFd;

use argosy_model::catalog::Operation;
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_util::error::Message;
use parking_lot::Mutex;
use rustix::fs::OFlags;

use super::PosixSettings;
use super::handle::PosixHandle;
use super::open::{self, FILE_MODE};
use super::resolve::{OpContext, ResolvedPath};
use super::staged::resume_record::{self, LockOutcome, LockedRecord, ResumeRecord};
use super::staged::{
    ResumableState, StagedName, Target, cross_device_error, ensure_staging_folder, partial, staged_name_nonce,
    staging_folder, takeover,
};
use super::sys::{self, check_reserve, fstat, map_errno};
use crate::limits::{MAX_ATTEMPTS, MAX_RESUMABLE_TTL, MAX_RESUMABLE_UPLOADS};
use crate::types::Mark;
use crate::{FileType, LockedUpload, MountedPath, NewUpload, StorageError, UploadState};

/// Location of a resumable upload. The storage is identified by one of the caller's mounts on it.
#[derive(Clone)]
pub(super) struct UploadLocation {
    pub(super) mounted: MountedPath,
    pub(super) id: u128,
}

impl UploadLocation {
    /// Runs `job` on the pool of the upload's storage.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        context: &OpContext,
        job: fn(&OpContext, &Self) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let location = self.clone();
        context.run(&self.mounted, move |context| job(context, &location)).await
    }
}

/// Returns whether the upload has a record. Runs on the pool.
pub(super) fn exists(context: &OpContext, location: &UploadLocation) -> Result<bool, StorageError> {
    let folder = staging_folder(&context.open_root(&location.mounted)?, &context.caller.owner)?;
    Ok(folder.is_some_and(|folder| resume_record::exists(&folder, location.id)))
}

/// Returns the progress of an upload, or `None` if it is locked.
pub(super) async fn state(context: &OpContext, location: &UploadLocation) -> Result<Option<UploadState>, StorageError> {
    match location.run(context, inspect).await? {
        None => Ok(None),
        Some(Inspection::Released(state)) => Ok(Some(state)),
        // The writer's node crashed or was too slow to release the upload. Take it over and sync it before reporting an
        // offset.
        Some(Inspection::LeftOpen) => {
            let Some(LockedUpload {
                resumable, mut state, ..
            }) = lock(context, location).await?
            else {
                return Ok(None);
            };
            (state.offset, state.expires_at) = resumable.suspend().await?;
            Ok(Some(state))
        }
    }
}

/// Locks and opens an upload. Returns `None` if it is already locked.
pub(super) async fn lock(context: &OpContext, location: &UploadLocation) -> Result<Option<LockedUpload>, StorageError> {
    let mut attempts = 1;
    loop {
        let result = location.run(context, lock_and_open).await;
        if attempts == MAX_ATTEMPTS || !matches!(result, Err(StorageError::Busy(_))) {
            return result;
        }
        attempts += 1;
        // A large staged file must be copied first. Do that without the lock, since this request may go away before the
        // copy finishes.
        takeover::copy_in_slices(context, &location.mounted, Some(location.id)).await?;
    }
}

/// Removes an upload and returns its path, or `None` if it is locked. Runs on the pool.
pub(super) fn abort(context: &OpContext, location: &UploadLocation) -> Result<Option<VirtualPath>, StorageError> {
    let Some((folder, locked)) = lock_record(context, location)? else {
        return Ok(None);
    };
    resume_record::remove(&folder, location.id)?;
    locked.record.path().map(Some)
}

/// Authorizes a new upload, then creates its record and an empty staged file in the retained state. Runs on the pool.
pub(super) fn create(context: &OpContext, mounted: MountedPath, new: &NewUpload, id: u128) -> Result<(), StorageError> {
    let resolved = context.resolve(mounted, true)?;
    context.caller.authorize_lookup(Operation::Write, &resolved.path)?;
    context.caller.check_not_mount(&resolved, StorageError::IsFolder)?;
    if resolved.name().is_empty() {
        return Err(StorageError::IsFolder);
    }

    let exists = match resolved.stat.as_ref().map(|stat| stat.metadata.attributes.file_type) {
        None => false,
        Some(FileType::File) => true,
        Some(FileType::Folder) => return Err(StorageError::IsFolder),
        Some(FileType::Link | FileType::Partial | FileType::Other) => {
            return Err(StorageError::Unsupported("not a regular file or folder".into()));
        }
    };
    context.caller.authorize_new_resumable(&resolved, new, exists)?;

    let length = new.length.unwrap_or(0);
    let reserve = resolved.mounted.storage.settings().reserve.0;
    check_reserve(&resolved.root.open_folder(b"")?, reserve.saturating_add(length))?;

    let folder = ensure_staging_folder(context, &resolved)?;
    let stat_folder = |fd: &OwnedFd| fstat(fd).map_err(|errno| map_errno("reading the folder's metadata", errno));
    if stat_folder(&folder)?.identity.0 != stat_folder(resolved.parent_fd()?)?.identity.0 {
        return Err(cross_device_error());
    }

    if resume_record::ids_in(&folder)?.len() >= MAX_RESUMABLE_UPLOADS {
        return Err(StorageError::Busy(Message::hinted(
            format!("the account has {MAX_RESUMABLE_UPLOADS} unfinished uploads"),
            "finish or cancel some first",
        )));
    }

    let record = ResumeRecord {
        overwrite: new.overwrite,
        mark: Mark::of(new),
        metadata: new.metadata.clone(),
        ..ResumeRecord::new(&new.path, new.length, new.ttl.min(MAX_RESUMABLE_TTL))
    };

    let name = StagedName {
        retained: true,
        ..StagedName::new(
            Target::resumable(id),
            b"",
            context.posix.env.node,
            staged_name_nonce(context.posix.env.instance_id)?,
        )
    };

    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    rustix::fs::openat(&folder, name.to_bytes(), flags, sys::to_mode(FILE_MODE))
        .and_then(sys::fsync)
        .map_err(|errno| map_errno("creating the staged file", errno))?;
    match resume_record::write(&folder, id, &record) {
        Ok(_) => Ok(()),
        Err(error) => {
            let _ = resume_record::remove(&folder, id);
            Err(error)
        }
    }
}

/// Locks the record of an unexpired upload. Returns `None` if it is already locked.
fn lock_record(
    context: &OpContext,
    location: &UploadLocation,
) -> Result<Option<(OwnedFd, LockedRecord)>, StorageError> {
    let root = context.open_root(&location.mounted)?;
    let folder = staging_folder(&root, &context.caller.owner)?.ok_or(StorageError::NotFound)?;

    match resume_record::lock(&folder, location.id)? {
        LockOutcome::Missing => Err(StorageError::NotFound),
        LockOutcome::Busy => Ok(None),
        LockOutcome::Unreadable(_, error) => Err(error),
        LockOutcome::Acquired(mut locked) => {
            let expiry = expires_at(&folder, location.id, &locked)?;
            // Check the storage's clock too. This node's clock may be ahead, and a removal affects all nodes.
            if expiry <= context.posix.env.clock.now() && expiry <= resume_record::storage_time(&folder)? {
                resume_record::remove(&folder, location.id)?;
                return Err(StorageError::NotFound);
            }

            context.caller.authorize_resumable(&locked.record.path()?)?;
            if locked.record.mark == Mark::Set {
                // Without an atomic rename, the data has both names for a moment.
                let staged = partial::find_resumable(&folder, location.id)?;
                if staged.is_none_or(|staged| staged.metadata.attributes.links > 1) {
                    sync_target_folder(context, &locked.record)?;
                    return Err(StorageError::Exists);
                }
                locked.set_mark(&folder, location.id, Mark::Wanted)?;
            }

            Ok(Some((folder, locked)))
        }
    }
}

/// Makes a publication durable, because the process that has made it may have ended before it did.
fn sync_target_folder(context: &OpContext, record: &ResumeRecord) -> Result<(), StorageError> {
    let mounted = context.caller.policy.locate(&record.path()?)?;
    let Some(mounted) = mounted.filter(|mounted| mounted.storage.spec.posix().is_some()) else {
        return Ok(());
    };
    match context
        .resolve(mounted, false)
        .and_then(|target| context.sync_parent(&target))
    {
        Err(error) if error.is_storage_failure() => Err(error),
        _ => Ok(()),
    }
}

/// Removes the record of a published upload. Runs on the pool.
pub(super) fn remove_mark(context: &OpContext, location: &UploadLocation) -> Result<(), StorageError> {
    let folder = staging_folder(&context.open_root(&location.mounted)?, &context.caller.owner)?;
    resume_record::remove(&folder.ok_or(StorageError::NotFound)?, location.id)
}

fn expires_at(folder: &OwnedFd, id: u128, locked: &LockedRecord) -> Result<UnixMillis, StorageError> {
    let changed = resume_record::last_change(folder, id, &locked.file)?;
    Ok(locked.record.expires_at(changed))
}

/// Result of inspecting a resumable upload.
enum Inspection {
    /// The last writer released the upload, so its data is synced and contiguous.
    Released(UploadState),
    /// The last writer did not release the upload.
    LeftOpen,
}

fn inspect(context: &OpContext, location: &UploadLocation) -> Result<Option<Inspection>, StorageError> {
    let Some((folder, locked)) = lock_record(context, location)? else {
        return Ok(None);
    };
    let Some(staged) = partial::find_resumable(&folder, location.id)? else {
        // The upload was published, but the process died before it removed the record.
        resume_record::remove_record(&folder, location.id);
        return Err(StorageError::NotFound);
    };
    if !staged.name.retained {
        return Ok(Some(Inspection::LeftOpen));
    }
    let size = staged.metadata.attributes.size;
    let expires_at = expires_at(&folder, location.id, &locked)?;
    Ok(Some(Inspection::Released(upload_state(
        &locked.record,
        size,
        expires_at,
    )?)))
}

fn upload_state(record: &ResumeRecord, size: u64, expires_at: UnixMillis) -> Result<UploadState, StorageError> {
    Ok(UploadState {
        path: record.path()?,
        length: record.length,
        offset: record.unchecked_from.map_or(size, |from| from.min(size)),
        metadata: record.metadata.clone(),
        expires_at,
    })
}

fn lock_and_open(context: &OpContext, location: &UploadLocation) -> Result<Option<LockedUpload>, StorageError> {
    let Some((folder, locked)) = lock_record(context, location)? else {
        return Ok(None);
    };
    let LockedRecord {
        file: lock_file,
        record,
    } = locked;

    let unmounted = || StorageError::Unsupported("the folder of this upload was moved or unmounted".into());
    let mounted = context.caller.policy.locate(&record.path()?)?.ok_or_else(unmounted)?;
    if mounted.storage.name != location.mounted.storage.name {
        return Err(unmounted());
    }

    let resolved: ResolvedPath = context.resolve(mounted, true)?;
    let resumable = ResumableState {
        id: location.id,
        no_replace: !record.overwrite,
        record: Mutex::new(LockedRecord {
            file: lock_file,
            record: record.clone(),
        }),
    };

    let Some(file) = open::open_resumable(context, resolved, resumable)? else {
        resume_record::remove_record(&folder, location.id);
        return Err(StorageError::NotFound);
    };

    let contiguous_len = file
        .staged
        .as_ref()
        .map_or(0, |staged| staged.written_ranges().contiguous_len());
    let state = upload_state(
        &record,
        contiguous_len,
        record.expires_at(context.posix.env.clock.now()),
    )?;
    if let Some(staged) = file.staged.as_ref()
        && state.offset < contiguous_len
    {
        staged.truncate(context, state.offset)?;
    }

    let file = PosixHandle::wrap(file);
    Ok(Some(LockedUpload {
        resumable: file.clone(),
        file,
        state,
    }))
}
