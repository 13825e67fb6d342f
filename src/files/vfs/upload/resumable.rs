//! Resumable uploads, which span several requests.
//!
//! One request creates the upload, later requests on any node continue it by ID, and the last one publishes it. The
//! protocols define the request format.

use std::sync::Arc;

use argosy_events::FileVerb;
use argosy_model::catalog::Operation;
use argosy_model::path::VirtualPath;
use argosy_session::Session;
use argosy_storage::{Backend, LockedUpload, MountedPath, Policy, Request};

use super::owner::{UploadStart, new_upload_id};
use crate::context::{OpContext, locate_in_mount};
use crate::file::{BackendFile, FileKind, OpenFileInner};
use crate::task::{finish_on_drop, start};
use crate::{NewUpload, OpenFile, UploadState, Vfs, VfsError};

/// A resumable upload locked by one request. No other request, on any node, can continue it in the meantime. Dropping
/// it retains the data received so far.
pub struct ResumableUpload {
    file: OpenFile,
    state: UploadState,
}

impl Vfs {
    /// Creates a resumable upload and returns its ID. Permissions, limits, file filters and free space are checked as
    /// for any upload.
    ///
    /// # Errors
    /// Fails like [`open`](Self::open), and with [`VfsError::Busy`] if the account already has
    /// [`MAX_RESUMABLE_UPLOADS`](crate::limits::MAX_RESUMABLE_UPLOADS) unfinished uploads.
    pub async fn create_resumable(&self, session: &Arc<Session>, new: &NewUpload) -> Result<u128, VfsError> {
        let context = self.context(session);
        let result = create(&context, new).await;
        if let Err(error) = &result {
            context.record_refused_upload(&new.path, error);
        }
        result
    }

    /// Returns the progress of one of the account's uploads, or `None` if another request has it locked.
    ///
    /// # Errors
    /// Returns [`VfsError::NotFound`] if the ID is unknown, has expired, or belongs to another account, or if the
    /// upload's folder has changed its partner. Returns
    /// [`VfsError::Exists`] if the upload has been published and has [left a mark](NewUpload::leaves_mark).
    pub async fn resumable_state(&self, session: &Arc<Session>, id: u128) -> Result<Option<UploadState>, VfsError> {
        let context = self.context(session).for_resumable(id);
        let (backend, request) = find(&context, id).await?;
        let Some(state) = backend.resumable_state(&request, id).await? else {
            return Ok(None);
        };

        check_owner(&context, id, &state)?;
        Ok(Some(state))
    }

    /// Locks one of the account's uploads to continue it. Returns `None` if another request has it locked.
    ///
    /// # Errors
    /// Fails like [`resumable_state`](Self::resumable_state) and [`open`](Self::open).
    pub async fn lock_resumable(&self, session: &Arc<Session>, id: u128) -> Result<Option<ResumableUpload>, VfsError> {
        let context = self.context(session).for_resumable(id);
        context.admit().await?;
        let slot = context.inner.handle_limiter.acquire(&context.session)?;
        let (backend, request) = find(&context, id).await?;
        let Some(LockedUpload { file, resumable, state }) = backend.lock_resumable(&request, id).await? else {
            return Ok(None);
        };

        if let Err(error) = check_owner(&context, id, &state) {
            resumable.suspend().await?;
            return Err(error);
        }

        let file = BackendFile::Resuming(file, resumable);
        let file = OpenFile::new(OpenFileInner::new(&context, file, FileKind::Ordinary, false, slot));
        Ok(Some(ResumableUpload { file, state }))
    }

    /// Aborts one of the account's uploads and removes its data. Returns `false` if another request has it locked.
    ///
    /// # Errors
    /// Fails like [`resumable_state`](Self::resumable_state).
    pub async fn abort_resumable(&self, session: &Arc<Session>, id: u128) -> Result<bool, VfsError> {
        let context = self.context(session).for_resumable(id);
        let (backend, request) = find(&context, id).await?;
        finish_on_drop(async move {
            let path = backend.abort_resumable(&request, id).await?;
            Ok(path
                .inspect(|path| context.record(FileVerb::UploadAborted, path, None, None))
                .is_some())
        })
        .await
    }

    /// Removes the mark that one of the account's uploads has left when it was published.
    ///
    /// # Errors
    /// Returns [`VfsError::NotFound`] if there is none.
    pub async fn remove_mark(&self, session: &Arc<Session>, id: u128) -> Result<(), VfsError> {
        let (backend, request) = find(&self.context(session).for_resumable(id), id).await?;
        backend.remove_mark(&request, id).await
    }

    /// Checks that new files of these `sizes` beside `path` would fit into the quotas together. Reserves nothing.
    ///
    /// # Errors
    /// Returns [`VfsError::QuotaExceeded`] if they would not.
    pub async fn check_quota(&self, session: &Arc<Session>, path: &VirtualPath, sizes: &[u64]) -> Result<(), VfsError> {
        let context = self.context(session);
        let (_, request) = context.request_open(Operation::Write, path)?;
        context.check_quota(&request, sizes).await
    }
}

impl ResumableUpload {
    /// Returns the upload's state at the time it was locked.
    pub fn state(&self) -> &UploadState {
        &self.state
    }

    /// Returns the file to write to. It must not be committed directly; use [`publish`](Self::publish).
    pub fn file(&self) -> &OpenFile {
        &self.file
    }

    /// Updates the upload's record. `length` sets the total size unless it is already known. Data from offset
    /// `unchecked_from` onwards does not count until its checksum has been verified.
    ///
    /// # Errors
    /// Fails if the size exceeds the limit or the free space, or if the storage fails.
    pub async fn update_record(&mut self, length: Option<u64>, unchecked_from: Option<u64>) -> Result<(), VfsError> {
        if let Some(length) = length
            && self.state.length.is_none()
        {
            self.file.check_announced_size(length).await?;
        }
        let length = self.state.length.or(length);
        self.file
            .inner()
            .resumable()?
            .update_resumable(length, unchecked_from)
            .await?;
        self.state.length = length;
        Ok(())
    }

    /// Chooses the identity that the file gets when it is published.
    ///
    /// The caller then removes an upload that a scanner or a quota refuses, so that it does not vanish like a published one.
    pub fn set_tracking(&self, tracking: argosy_events::tracking::Tracking) {
        let _ = self.file.inner().io_state.assigned.set(tracking);
    }

    /// Discards all data after the first `size` bytes.
    ///
    /// # Errors
    /// Fails if the upload was taken over or the storage fails.
    pub async fn truncate(&self, size: u64) -> Result<(), VfsError> {
        self.file.resume_at(size).await
    }

    /// Syncs the received data to stable storage and unlocks the upload, so that any session of the account can
    /// continue it.
    ///
    /// # Errors
    /// Fails if the storage fails. A later state query shows how much data was retained.
    pub async fn release(self) -> Result<UploadState, VfsError> {
        self.release_with_event(FileVerb::UploadAppended).await
    }

    /// Like [`release`](Self::release), but records the request as aborted by the client.
    ///
    /// # Errors
    /// Fails like [`release`](Self::release).
    pub async fn release_aborted(self) -> Result<UploadState, VfsError> {
        self.release_with_event(FileVerb::UploadAborted).await
    }

    async fn release_with_event(self, verb: FileVerb) -> Result<UploadState, VfsError> {
        let Self { file, mut state } = self;
        let inner = file.inner().clone();
        inner.mark_closed();
        drop(file);
        (state.offset, state.expires_at) = start(async move { inner.suspend(verb).await }).await?;
        Ok(state)
    }

    /// Has the complete upload scanned without publishing it, and unlocks it.
    ///
    /// # Errors
    /// Fails like [`release`](Self::release), and if a scanner refuses the file.
    pub async fn scan(self) -> Result<(), VfsError> {
        let inner = self.file.inner();
        let verdict = inner.context.scan(inner.writer()?).await;
        let released = self.release().await;
        verdict.and(released).map(drop)
    }

    /// Publishes the upload and removes its record. Dropping the future does not cancel the operation.
    ///
    /// # Errors
    /// Fails like [`OpenFile::commit`]. The upload is retained if the target now exists or the permission was revoked.
    pub async fn publish(self) -> Result<(), VfsError> {
        self.file.commit().await
    }
}

async fn create(context: &OpContext, new: &NewUpload) -> Result<u128, VfsError> {
    let (_, request) = context.request_open(Operation::Write, &new.path)?;
    request
        .caller
        .check_not_mount(&request.mounted.clone().into(), VfsError::IsFolder)?;
    context.check_quota(&request, &[new.length.unwrap_or(0)]).await?;

    let id = new_upload_id(&(context.inner.view)(), &request.mounted)?;
    let (backend, request) = context.clone().for_resumable(id).request(request.mounted);
    backend.create_resumable(&request, id, new).await.map(|()| id)
}

impl OpContext {
    fn for_resumable(mut self, id: u128) -> Self {
        self.upload_start = Some(UploadStart::Id(id));
        self
    }
}

/// Reports an upload as gone if its folder has changed its partner. Its data stays until it expires.
fn check_owner(context: &OpContext, id: u128, state: &UploadState) -> Result<(), VfsError> {
    let Some(target) = context.locate(&state.path)? else {
        return Ok(());
    };

    let checked = UploadStart::Id(id).check_owner(&(context.inner.view)(), &target);
    checked.or(Err(VfsError::NotFound))
}

/// Finds the storage that holds the upload.
async fn find(context: &OpContext, id: u128) -> Result<(Arc<dyn Backend>, Request), VfsError> {
    let mut last_error = VfsError::NotFound;
    for mounted in one_mount_per_storage(context)? {
        let (backend, request) = context.request(mounted);
        match backend.has_resumable(&request, id).await {
            Ok(true) => return Ok((backend, request)),
            Ok(false) => {}
            // Go on after an error, so that a failing storage does not hide an upload on another one.
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

/// Returns one mount of the account for each of its writable storages.
fn one_mount_per_storage(context: &OpContext) -> Result<Vec<MountedPath>, VfsError> {
    let access = context.access()?;
    let mut mounts: Vec<MountedPath> = Vec::new();
    for mount in access.mounts() {
        if mounts.iter().all(|mounted| mount.storage != mounted.storage.name) {
            mounts.extend(locate_in_mount(access.view(), mount, &mount.path));
        }
    }
    mounts.retain(|mounted| !mounted.storage.spec.read_only);
    Ok(mounts)
}
