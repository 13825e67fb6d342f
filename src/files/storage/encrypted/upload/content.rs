//! Writes an upload, and publishes it.

use std::ops::Range;
use std::sync::Arc;

use argosy_model::clock::UnixMillis;
use argosy_util::error::Message;
use parking_lot::Mutex;

use super::Status;
use crate::encrypted::download::Download;
use crate::encrypted::format::MAX_SIZE;
use crate::encrypted::staged::{Background, StagedFile, StartedWrite};
use crate::encrypted::{EncryptedBackend, plain_size, to_plain};
use crate::{
    AttributeChange, Attributes, Chunk, Committed, File, FileState, MountedPath, OpenResult, Precondition, Request,
    Resumable, StorageError, WritableFile,
};

/// The state of an upload.
pub(super) struct Content {
    backend: EncryptedBackend,
    request: Request,
    pub(super) status: Arc<Mutex<Status>>,
    /// The upload on the storage below.
    file: Arc<dyn WritableFile>,
    /// `None` once the upload has been published or released.
    staged: Option<StagedFile>,
    /// The attributes at the publication.
    published: Option<Attributes>,
    size: u64,
    /// The times that the client has set since its last write. Storing the last block would change them.
    times: Option<(UnixMillis, UnixMillis)>,
    /// Whether the upload continues an interrupted one, and nothing has been written yet.
    is_resuming: bool,
}

impl Content {
    pub(super) fn new(backend: &EncryptedBackend, request: &Request, info: &OpenResult, staged: StagedFile) -> Self {
        let size = staged.length();
        let status = Status {
            size,
            state: FileState::Staged,
            failure: None,
            location: info.location.clone(),
            is_removed: false,
        };
        Self {
            backend: backend.clone(),
            request: request.clone(),
            status: Arc::new(Mutex::new(status)),
            file: staged.file.clone(),
            staged: Some(staged),
            published: None,
            size,
            times: None,
            is_resuming: size > 0,
        }
    }

    /// Brings the status up to date, and makes the upload fail if `result` is an error.
    fn require<T>(&mut self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        let mut status = self.status.lock();
        status.size = self.size;
        result.inspect_err(|error| status.fail(&*self.file, error))
    }

    fn check_not_failed(&self) -> Result<(), StorageError> {
        self.status.lock().failure(&*self.file).map_or(Ok(()), Err)
    }

    fn is_posix(&self) -> bool {
        self.request.mounted.storage.spec.posix().is_some()
    }

    pub(super) fn staged(&mut self) -> Result<&mut StagedFile, StorageError> {
        self.staged
            .as_mut()
            .ok_or_else(|| StorageError::Unsupported("the file has been closed".into()))
    }

    /// Fails unless the content may be changed, and may reach up to `end`.
    fn check_changeable(&self, end: u64) -> Result<(), StorageError> {
        self.check_not_failed()?;
        if end > MAX_SIZE {
            return Err(StorageError::too_large(MAX_SIZE));
        }
        match &self.staged {
            Some(staged) if !staged.is_finished => self.backend.check_key(&staged.cipher),
            _ => Err(StorageError::Unsupported(Message::hinted(
                "the upload is complete",
                "open the file again to change it",
            ))),
        }
    }

    /// Fails if extending the file to `size` would leave too many holes.
    fn check_holes(&mut self, size: u64) -> Result<(), StorageError> {
        if size <= self.size {
            return Ok(());
        }
        StorageError::check_holes(self.staged()?.hole_bytes(size))
    }

    /// Writes zeros where the client has written nothing within `range`.
    async fn fill_holes(&mut self, range: Range<u64>) -> Result<(), StorageError> {
        let policy = self.request.caller.policy.clone();
        let zeros = Background {
            original: None,
            policy: &*policy,
            length: 0,
        };
        self.staged()?.fill(range, zeros).await
    }

    /// Writes at `offset`, or at the end if the handle `appends`.
    pub(super) async fn write(
        &mut self,
        mut offset: u64,
        appends: bool,
        data: &[u8],
    ) -> Result<Option<StartedWrite>, StorageError> {
        let write = async {
            let is_resuming = std::mem::take(&mut self.is_resuming);
            // OpenSSH resumes by appending, but also sends the offset.
            if is_resuming && (offset > self.size || appends && offset != 0 && offset != self.size) {
                return Err(StorageError::Busy(Message::hinted(
                    format!("the interrupted upload has {} bytes", self.size),
                    "resume it there",
                )));
            }

            if appends {
                offset = self.size;
                self.request
                    .caller
                    .policy
                    .check_upload_size(offset + data.len() as u64)?;
            }

            let end = offset.saturating_add(data.len() as u64);
            self.check_changeable(end)?;
            self.check_holes(offset)?;
            if is_resuming && offset == 0 && !self.is_posix() {
                self.resize(0).await?;
            }

            let write = self.staged()?.write(offset, data).await?;
            self.size = self.size.max(end);
            self.times = None;

            while let Some(chunk) = self.staged()?.excess()? {
                // Other storages could not replace the zeros later.
                if !self.is_posix() {
                    return Err(StorageError::Unsupported(Message::new(format!(
                        "this storage needs a file to be written in order, and the data at offset {} is missing",
                        self.staged()?.length()
                    ))));
                }
                self.fill_holes(chunk).await?;
            }
            Ok(write)
        };

        let result = write.await;
        self.require(result)
    }

    pub(super) async fn read(&mut self, offset: u64, length: usize) -> Result<Chunk, StorageError> {
        let staged = self.staged()?;
        if staged.is_finished {
            let cipher = staged.cipher.clone();
            let download = Download::new(&self.backend, self.file.clone(), Some(cipher), self.size);
            return download.read_bulk(offset, length).await;
        }
        let length = self.size.saturating_sub(offset).min(length as u64) as usize;
        let mut chunk = self.backend.environment.buffers.take(length);
        if length > 0 {
            chunk.as_mut_slice().fill(0);
            self.staged()?.read(offset, chunk.as_mut_slice()).await?;
        }
        Ok(chunk)
    }

    pub(super) async fn attributes(&self) -> Result<Attributes, StorageError> {
        if let Some(published) = &self.published {
            return Ok(published.clone());
        }
        Ok(Attributes {
            size: self.size,
            ..self.file.attributes().await?
        })
    }

    async fn resize(&mut self, size: u64) -> Result<(), StorageError> {
        self.check_changeable(size)?;
        self.staged()?.truncate(size).await?;
        self.size = size;
        Ok(())
    }

    pub(super) async fn set_attributes(&mut self, change: &AttributeChange) -> Result<(), StorageError> {
        self.staged()?;
        if let Some(size) = change.size.filter(|size| *size != self.size) {
            self.check_holes(size)?;
            let result = self.resize(size).await;
            self.require(result)?;
        }
        let rest = AttributeChange {
            size: None,
            ..change.clone()
        };
        if rest == AttributeChange::default() {
            return Ok(());
        }
        if change.times.is_some() {
            self.store_tail().await?;
        }
        self.file.set_attributes(&rest).await?;
        self.times = change.times.or(self.times);
        Ok(())
    }

    pub(super) async fn resume_at(&mut self, size: u64) -> Result<(), StorageError> {
        if size < self.size {
            self.resize(size).await?;
        }
        self.require(Ok(()))
    }

    pub(super) async fn store_tail(&mut self) -> Result<(), StorageError> {
        match &mut self.staged {
            Some(staged) => staged.store_tail().await,
            None => Ok(()),
        }
    }

    pub(super) async fn sync(&mut self) -> Result<(), StorageError> {
        self.check_not_failed()?;
        if self.published.is_some() {
            return Ok(());
        }
        self.store_tail().await?;
        self.file.sync().await
    }

    /// Ends all changes, and completes the file below.
    async fn finish(&mut self) -> Result<(), StorageError> {
        let finish = async {
            self.check_not_failed()?;
            if self.staged()?.length() < self.size {
                self.fill_holes(0..self.size).await?;
            }
            self.staged()?.finish().await?;
            if let times @ Some(_) = self.times.take() {
                let change = AttributeChange {
                    times,
                    ..AttributeChange::default()
                };
                self.file.set_attributes(&change).await?;
            }
            Ok(())
        };
        let result = finish.await;
        self.require(result)
    }

    /// See [`File::seal`].
    pub(super) async fn seal(&mut self) -> Result<Option<Attributes>, StorageError> {
        if self.published.is_some() {
            return self.check_not_failed().map(|()| None);
        }
        self.finish().await?;
        Ok(self.file.seal().await?.map(to_plain))
    }

    /// Publishes the upload, unless another handle has.
    pub(super) async fn commit(&mut self, precondition: Option<Precondition>) -> Result<Committed, StorageError> {
        if self.published.is_some() {
            return self.check_not_failed().map(|()| Committed::InPlace(None));
        }
        self.finish().await?;
        let result = self.publish(precondition).await;
        self.require(result)
    }

    async fn publish(&mut self, precondition: Option<Precondition>) -> Result<Committed, StorageError> {
        let location = self.status.lock().location(&*self.file);
        let cipher = self.staged()?.cipher.clone();
        self.request.mounted = location.mounted.clone();
        self.backend.check_key(&cipher)?;

        let resolved = MountedPath {
            path: location.path,
            ..location.mounted
        };
        let _locks = self.backend.lock(&[&resolved]).await?;

        let plain = self.backend.find_plain(&self.request).await?;
        let precondition = self.backend.with_origin(&self.request, precondition).await;
        if let Some(accepts) = precondition {
            self.file.set_precondition(Box::new(move |current| {
                accepts(current.cloned().map(|stored| plain.attributes(stored)).as_ref())
            }))?;
        }

        let hash = self.staged.take().and_then(|staged| staged.hash);
        let mut published = match self.file.commit().await? {
            Committed::Published(published) => published,
            other => return Ok(other),
        };

        let mut status = self.status.lock();
        status.state = FileState::Published;
        status.location = published.location.clone();

        published.attributes = to_plain(published.attributes);
        published.replaced_size = published.replaced_size.map(|size| plain.size(size));
        published.hash = hash;
        self.published = Some(published.attributes.clone());
        Ok(Committed::Published(published))
    }

    /// Closes the file below.
    pub(super) async fn release(&mut self, keep: bool) {
        if let Some(mut staged) = self.staged.take() {
            let _ = staged.pause().await;
            staged.file.release(keep).await;
        }
    }

    pub(super) async fn suspend(&mut self, stored: &dyn Resumable) -> Result<(u64, UnixMillis), StorageError> {
        let mut staged = self.staged.take().ok_or(StorageError::NotFound)?;
        if let Err(error) = staged.pause().await {
            staged.file.fail(&error);
        }
        let (offset, expires_at) = stored.suspend().await?;
        Ok((plain_size(offset), expires_at))
    }
}
