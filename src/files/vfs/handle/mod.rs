//! The file handle used by the protocols.
//!
//! It authorizes, throttles and counts each call, and leaves the I/O to the backend. `file` holds the shared state.

pub(super) mod after_download;
pub(super) mod authz;
pub(super) mod hash_copy;
pub(super) mod limits;
pub(super) mod rate_limit;

use std::ops::Deref;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use argosy_events::FileVerb;
use argosy_model::path::VirtualPath;
use argosy_storage::{FileState, Policy};
use bytes::Bytes;
use futures_util::FutureExt;

use super::events::content_hash::DownloadHash;
use super::file::{FileKind, OpenFileInner};
use super::handle::authz::CachedPermission;
use super::handle::rate_limit::Direction;
use super::quota::Growth;
use super::task::{finish_on_drop, start};
use super::upload::overlap::Overlap;
use super::{AttributeChange, Attributes, Chunk, OpenOptions, Precondition, Vfs, VfsError};

/// An open file.
///
/// Dropping it without [`commit`](Self::commit) interrupts an upload, so nothing is published. An incomplete download
/// is recorded as aborted.
pub struct OpenFile {
    /// Shared with the writes in progress, which therefore finish before an interrupted upload is released.
    owner: Arc<Owner>,
    /// Whether a sync has committed `owner`.
    is_committed: AtomicBool,
    successor: tokio::sync::Mutex<Successor>,
}

/// What takes the place of an upload that has been published while its handle is still open.
enum Successor {
    /// The file has not been opened again. It was published at this path, or else at that of the upload.
    Unopened(Option<VirtualPath>),
    Open(Arc<Owner>),
    /// The upload could not be published.
    Failed(VfsError),
}

/// Aborts the upload or download on drop, unless the file was closed.
pub(super) struct Owner(Arc<OpenFileInner>);

impl Deref for Owner {
    type Target = OpenFileInner;

    fn deref(&self) -> &OpenFileInner {
        &self.0
    }
}

impl Owner {
    /// Starts to commit the file.
    fn commit(&self) -> impl Future<Output = Result<Option<Attributes>, VfsError>> + Send + use<> {
        let file = self.0.clone();
        file.mark_closed();
        start(async move { file.commit().await })
    }
}

impl Drop for Owner {
    fn drop(&mut self) {
        drop(self.0.abort());
    }
}

impl OpenFile {
    pub(super) fn new(inner: OpenFileInner) -> Self {
        Self {
            owner: Arc::new(Owner(Arc::new(inner))),
            is_committed: AtomicBool::new(false),
            successor: Successor::Unopened(None).into(),
        }
    }

    pub(super) fn inner(&self) -> &Arc<OpenFileInner> {
        &self.owner.0
    }

    /// Returns whether calls must go to the successor.
    fn is_superseded(&self) -> bool {
        self.is_committed.load(Ordering::SeqCst)
            || self.owner.ends_when_published && self.owner.file.state() == FileState::Published
    }

    /// Returns the file that serves calls now.
    pub(super) async fn current(&self) -> Result<Arc<Owner>, VfsError> {
        if !self.is_superseded() {
            return Ok(self.owner.clone());
        }
        let mut successor = tokio::task::unconstrained(self.successor.lock()).await;
        self.open_successor(&mut successor).boxed().await
    }

    async fn open_successor(&self, successor: &mut Successor) -> Result<Arc<Owner>, VfsError> {
        let first = &self.owner;
        let path = match successor {
            Successor::Open(owner) => return Ok(owner.clone()),
            Successor::Failed(error) => return Err(error.clone()),
            Successor::Unopened(path) => path.clone().unwrap_or_else(|| first.location().mounted.path),
        };
        let options = OpenOptions {
            read: first.read_permission.is_some(),
            write: first.write_permission.is_some(),
            append: first.append,
            ..OpenOptions::default()
        };
        let file = Vfs::open_file(&first.context.for_new_operation(), &path, &options).await?;
        file.owner.is_successor.store(true, Ordering::Relaxed);
        *successor = Successor::Open(file.owner.clone());
        Ok(file.owner)
    }

    /// Reads up to `length` bytes at `offset`. A short or empty result means end of file.
    ///
    /// Reads may run concurrently. `length` must not exceed [`limits::MAX_READ_BYTES`](super::limits::MAX_READ_BYTES).
    pub async fn read_at(&self, offset: u64, length: usize) -> Result<Bytes, VfsError> {
        self.read_chunk(offset, length).await.map(Bytes::from)
    }

    /// Like [`read_at`](Self::read_at), but leaves space in front of the data for a protocol header.
    pub async fn read_chunk(&self, offset: u64, length: usize) -> Result<Chunk, VfsError> {
        let file = self.current().await?;
        file.check_read(offset, length)?;
        let pending_hash = file.download_hash.as_deref().map(DownloadHash::start_read);

        let charge = file.throttle(Direction::Download, length as u64).await?;
        let chunk = file.file.read_at(offset, length).await?;
        charge.refund((length - chunk.len()) as u64);
        if let Some(pending_hash) = pending_hash {
            pending_hash.finish(offset, chunk.as_ref()).await;
        }
        file.count_read(offset, chunk.len());
        Ok(chunk)
    }

    /// Reads exactly `length` bytes at `offset` if they are cached and no rate limit applies.
    ///
    /// Otherwise returns `None` without side effects. [`read_at`](Self::read_at) then returns the data or the error.
    pub fn try_read_at(&self, offset: u64, length: usize) -> Option<Bytes> {
        let file = self.unthrottled(offset, length)?;
        let chunk = file.file.try_read_at(offset, length)?;
        if let Some(hash) = &file.download_hash {
            hash.record_read(offset, chunk.as_ref());
        }
        file.count_read(offset, length);
        Some(chunk.into())
    }

    /// Sends up to `length` bytes at `offset` to the non-blocking `socket` with sendfile(2). Returns their number, which is
    /// 0 if the socket is full or the file ends there.
    ///
    /// Returns `None` without side effects if the bytes must pass through the process, for example to be decrypted, hashed
    /// or throttled, or if there is an error. [`read_at`](Self::read_at) then returns the data or the error.
    pub async fn send_to(&self, socket: &Arc<OwnedFd>, offset: u64, length: usize) -> Option<usize> {
        let file = self
            .unthrottled(offset, 0)
            .filter(|file| file.download_hash.is_none())?;
        let sent = file.file.send_to(socket.clone(), offset, length).await?;
        file.count_read(offset, sent);
        Some(sent)
    }

    /// Returns the file if this read is permitted and no rate limit applies.
    fn unthrottled(&self, offset: u64, length: usize) -> Option<&OpenFileInner> {
        let file = (!self.is_superseded()).then_some(self.inner())?;
        file.check_read(offset, length).ok()?;
        let permission = file.read_permission.as_ref();
        permission.is_some_and(CachedPermission::is_unthrottled).then_some(file)
    }

    /// Writes all of `chunk` at `offset`, or at the end if the file was opened for appending.
    ///
    /// Up to [`limits::MAX_QUEUED_WRITES`](super::limits::MAX_QUEUED_WRITES) writes may be pending. They are applied in
    /// the order in which they were first polled. `chunk` must not exceed
    /// [`limits::MAX_WRITE_BYTES`](super::limits::MAX_WRITE_BYTES). A queued write completes even if the future is
    /// dropped.
    pub async fn write_at(&self, offset: u64, chunk: Bytes) -> Result<(), VfsError> {
        let file = self.current().await?;

        let trimmed = match &mut *file.overlap.lock() {
            Some(overlap) if !chunk.is_empty() => overlap.trim(offset, chunk, file.append),
            _ => Ok((offset, chunk)),
        };
        let (offset, chunk) = trimmed.inspect_err(|error| file.fail(error))?;

        let checked = file.check_write(offset, chunk.len());
        checked.inspect_err(|error| file.mark_incomplete(error))?;
        let charge = file.throttle(Direction::Upload, chunk.len() as u64).await;
        charge.inspect_err(|error| file.mark_incomplete(error))?;
        finish_on_drop(async move { file.write(offset, chunk).await }).await
    }

    /// Performs a write that has been authorized.
    pub(super) async fn write_checked(&self, offset: u64, chunk: Bytes) -> Result<(), VfsError> {
        let owner = self.current().await?;
        finish_on_drop(async move { owner.0.write(offset, chunk).await }).await
    }

    /// Checks an upload size announced by the client against the size limit, the quota and the free space, so that the
    /// upload fails early. Reserves quota, but no space.
    pub async fn check_announced_size(&self, bytes: u64) -> Result<(), VfsError> {
        let file = self.inner();
        file.check_write(0, 0)?;
        file.check_size(bytes)?;
        file.admit(Growth::Expect(bytes)).await?;
        match file.writer()?.expect_size(bytes).await {
            Err(VfsError::Full) if file.context.inner.can_make_room(&file.mounted().storage, bytes).await => Ok(()),
            expected => expected,
        }
    }

    /// Publishes the upload only if `precondition` accepts the file that is at the target at that time. Otherwise the
    /// commit fails with [`VfsError::Exists`]. Only the first call has an effect.
    pub fn set_precondition(&self, precondition: Precondition) -> Result<(), VfsError> {
        self.inner().writer()?.set_precondition(precondition)
    }

    /// Resumes an upload at `size` bytes, which must not exceed its current size, and discards any later data from
    /// before the interruption. An existing file is edited, and is not truncated.
    pub async fn resume_at(&self, size: u64) -> Result<(), VfsError> {
        let file = self.current().await?;
        if file.overlap.lock().as_ref().is_some_and(Overlap::is_held) {
            return Ok(());
        }
        *file.overlap.lock() = None;
        file.writer()?.resume_at(size).await
    }

    /// Returns the size, including all that a resumed upload has stored. The caller's data must start there.
    pub async fn stored_size(&self) -> Result<u64, VfsError> {
        self.inner().context.check_active()?;

        let file = self.current().await?;
        file.overlap.lock().take_if(|overlap| !overlap.is_held());
        Ok(file.file.attributes().await?.size)
    }

    /// Says that the caller's data starts at `offset` of a partial upload. What is stored already is compared.
    pub fn repeat_from(&self, offset: u64) -> Result<(), VfsError> {
        match &mut *self.inner().overlap.lock() {
            Some(overlap) => overlap.repeat_from(offset),
            None if offset == 0 => Ok(()),
            None => Err(VfsError::Interrupted(0)),
        }
    }

    /// Returns the current attributes of the file.
    pub async fn attributes(&self) -> Result<Attributes, VfsError> {
        self.inner().context.check_active()?;

        let file = self.current().await?;
        let mut attributes = file.file.attributes().await?;
        if let Some(overlap) = &mut *file.overlap.lock() {
            attributes.size = overlap.report(attributes.size);
        }
        Ok(attributes)
    }

    /// Returns the attributes that an existing file had when it was opened, or the current attributes of a staged
    /// upload.
    pub async fn attributes_at_open(&self) -> Result<Attributes, VfsError> {
        match &self.inner().file.open_result().attributes {
            Some(attributes) => Ok(attributes.clone()),
            None => self.attributes().await,
        }
    }

    /// Sets the number of bytes that the client requested. Once that many have been read, the download counts as
    /// complete even if the file is dropped. Only the first call has an effect.
    pub fn set_expected_bytes(&self, bytes: u64) {
        let _ = self.inner().io_state.expected_bytes.set(bytes);
    }

    /// Returns what the protocol must confirm once the client has the data, if `after_download` applies to the file.
    pub fn pending_download(&self) -> Option<super::PendingDownload> {
        self.inner().pending_download.clone()
    }

    /// Suppresses the download event, for a file that was opened only to be inspected.
    pub fn suppress_event(&self) {
        self.inner().close_unrecorded();
    }

    /// Changes attributes of the open file. A successful change of an unpublished upload is part of that upload and has
    /// no event of its own.
    pub async fn set_attributes(&self, change: &AttributeChange) -> Result<(), VfsError> {
        let owner = self.current().await?;
        let change = change.clone();
        let context = self.inner().context.for_new_operation();

        if owner.0.file.state() != FileState::Staged {
            context
                .admit()
                .await
                .inspect_err(|error| owner.0.mark_incomplete(error))?;
        }

        let recorded = finish_on_drop(async move {
            let file = &owner.0;
            match file.set_attributes(&change).await {
                Ok(()) if file.file.state() == FileState::Staged => Ok(false),
                result => context.record_result(
                    FileVerb::AttributesSet,
                    &file.mounted().path,
                    None,
                    result.map(|()| true),
                ),
            }
        });

        if recorded.await? {
            self.inner().context.inner.acknowledge(Ok(())).await
        } else {
            Ok(())
        }
    }

    /// Flushes the data written so far to stable storage, like fsync(2).
    ///
    /// On success, the changes to a file that was opened without truncating it, and any appended data, are published.
    /// Any other upload stays unpublished until its commit.
    pub async fn sync(&self) -> Result<(), VfsError> {
        self.inner().context.check_active()?;

        let file = self.current().await?;
        if !file.publishes_on_sync() {
            if file.kind == FileKind::Edit {
                file.check_permission(file.write_permission.as_ref())?;
            }
            return match file.writer() {
                Ok(writer) => writer.sync().await,
                Err(_) => Ok(()),
            };
        }

        let mut successor = self.successor.lock().await;
        if file.mark_closed() {
            return self.open_successor(&mut successor).boxed().await.map(drop);
        }

        self.is_committed.store(true, Ordering::SeqCst);
        // Store a failure in advance, which remains if this future is dropped.
        *successor = Successor::Failed(VfsError::Io("a sync of the file was interrupted".into()));
        let path = file.location().mounted.path;
        if let Err(error) = file.context.inner.acknowledge(file.commit().await).await {
            *successor = Successor::Failed(error.clone());
            return Err(error);
        }

        *successor = Successor::Unopened(Some(path));
        drop(file);
        // Open the successor now, because only an open file follows a rename. If that fails, the next call reports it.
        let _ = self.open_successor(&mut successor).boxed().await;
        Ok(())
    }

    /// Closes the file and publishes an upload.
    ///
    /// On success, the complete file is on stable storage under its final name. The commit starts when this function is
    /// called; dropping the future does not cancel it.
    pub fn commit(self) -> impl Future<Output = Result<(), VfsError>> + Send + 'static {
        let commit = self.publish();
        async move { commit.await.map(|_| ()) }
    }

    /// Like [`commit`](Self::commit), but returns the attributes of the published file, or `None` if there was no
    /// upload. A later lookup by name could already see a different file.
    pub fn publish(self) -> impl Future<Output = Result<Option<Attributes>, VfsError>> + Send + 'static {
        let first = &self.owner;
        let changed_vfs = first.write_permission.as_ref().map(|_| first.context.inner.clone());
        let own_commit = (!self.is_committed.into_inner()).then(|| first.commit());
        let successor_commit = match self.successor.into_inner() {
            Successor::Unopened(_) => Ok(None),
            Successor::Open(successor) => Ok(Some(successor.commit())),
            Successor::Failed(error) => Err(error),
        };
        async move {
            let commits = async {
                let mut published = None;
                for commit in [own_commit, successor_commit?].into_iter().flatten() {
                    published = commit.await?;
                }
                Ok(published)
            };
            match changed_vfs {
                Some(vfs) => vfs.acknowledge(commits.await).await,
                None => commits.await,
            }
        }
    }

    /// Interrupts an upload as dropping it does, but waits until the storage has released it. No write may be in progress.
    pub(super) async fn abort(self) {
        if let Some(released) = self.inner().abort() {
            let _ = released.await;
        }
    }

    /// Returns whether the handle has started to rewrite an existing file, but has not completed it to a size that it
    /// has set. A commit would treat that as an edit, which is right only if the client has finished.
    pub fn is_partial_rewrite(&self) -> bool {
        match self.successor.try_lock().as_deref() {
            Ok(Successor::Open(successor)) => successor.file.state() == FileState::Undecided,
            _ => self.inner().file.state() == FileState::Undecided,
        }
    }

    /// Returns the number of bytes read and written through this handle.
    pub fn bytes_transferred(&self) -> (u64, u64) {
        self.inner().bytes_transferred()
    }
}
