//! Decides whether the writes to a file replace it or change a copy of it, and publishes the result.

use std::ops::Range;
use std::sync::Arc;

use argosy_model::catalog::Operation;
use argosy_model::clock::UnixMillis;
use parking_lot::Mutex;

use super::Status;
use crate::encrypted::download::Download;
use crate::encrypted::format::MAX_SIZE;
use crate::encrypted::policy::{Access, StoredPolicy};
use crate::encrypted::staged::{Background, StagedFile, StartedWrite};
use crate::encrypted::{EncryptedBackend, is_same_file, plain_size, stored_size, to_plain, to_plain_error};
use crate::{
    AttributeChange, Attributes, Caller, Chunk, Committed, File, FileState, Location, MountedPath, OpenOptions,
    OpenResult, Precondition, Request, StorageError,
};

/// The published file that was opened without truncation.
pub(super) struct Original {
    stored: Attributes,
    size: u64,
    /// How much of it the client has not cut off.
    kept: u64,
    /// Open for writing, but never written.
    handle: Option<Arc<dyn File>>,
    reader: Option<Arc<Download>>,
    /// Whether the upload has taken over content from it.
    is_copied: bool,
}

impl Original {
    pub(super) fn new(stored: Attributes, size: u64, handle: Option<Arc<dyn File>>) -> Self {
        Self {
            stored,
            size,
            kept: size,
            handle,
            reader: None,
            is_copied: false,
        }
    }
}

fn conflict() -> StorageError {
    StorageError::Busy(
        "another client changed the file while it was open, so this change was not made; try again".to_owned(),
    )
}

/// The state of a file that is open for writing.
pub(super) struct Content {
    backend: EncryptedBackend,
    request: Request,
    pub(super) status: Arc<Mutex<Status>>,
    /// `None` for a new file, and once the client has replaced all of it.
    original: Option<Original>,
    /// `None` until the original is changed.
    pub(super) staged: Option<StagedFile>,
    size: u64,
    has_declared_size: bool,
    /// The times that the client has set since its last write. Storing the last block would change them.
    times: Option<(UnixMillis, UnixMillis)>,
    /// The size of an interrupted upload that is being continued.
    resumed_size: u64,
    is_written: bool,
    is_inspected: bool,
    /// Set for good once the content has been given to a scanner, because any open handle may still publish it.
    pub(super) is_sealed: bool,
    may_only_append: bool,
    copy_policy: Option<Arc<StoredPolicy>>,
}

impl Content {
    pub(super) fn new(backend: &EncryptedBackend, request: &Request, info: &OpenResult, is_inspected: bool) -> Self {
        let status = Status {
            size: 0,
            state: FileState::Staged,
            has_original: false,
            failure: None,
            location: info.location.clone(),
            staged: None,
            is_removed: false,
        };
        Self {
            backend: backend.clone(),
            request: request.clone(),
            status: Arc::new(Mutex::new(status)),
            original: None,
            staged: None,
            size: 0,
            has_declared_size: false,
            times: None,
            resumed_size: 0,
            is_written: false,
            is_inspected,
            is_sealed: false,
            may_only_append: false,
            copy_policy: None,
        }
    }

    pub(super) fn start_with(&mut self, staged: StagedFile) {
        (self.size, self.resumed_size, self.staged) = (staged.length(), staged.length(), Some(staged));
        self.report();
    }

    pub(super) fn start_with_original(&mut self, original: Original) {
        (self.size, self.original, self.staged) = (original.size, Some(original), None);
        (self.has_declared_size, self.times, self.resumed_size) = (false, None, 0);
        self.report();
    }

    /// Brings the status up to date.
    fn report(&mut self) {
        // As `scp` does, the client has written everything below the size that it has set.
        let is_replaced =
            self.has_declared_size && self.staged.as_ref().is_some_and(|staged| staged.length() >= self.size);
        self.original.take_if(|original| is_replaced && !original.is_copied);
        let mut status = self.status.lock();
        status.state = match (&self.staged, &self.original) {
            (None, _) => FileState::Untouched,
            (_, Some(original)) if !original.is_copied => FileState::Undecided,
            _ => FileState::Staged,
        };
        (status.size, status.has_original) = (self.size, self.original.is_some());
        status.staged = self.staged.as_ref().map(|staged| staged.file.clone());
    }

    /// Makes the upload fail if `result` is an error.
    fn require<T>(&mut self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        self.report();
        result.inspect_err(|error| self.status.lock().fail(error))
    }

    fn location(&self) -> Location {
        self.status.lock().location()
    }

    /// Returns whether there are unpublished changes to a file that was opened without truncation.
    pub(super) fn has_copy(&self) -> bool {
        self.copy_policy.is_some() && self.staged.is_some()
    }

    pub(super) fn move_to(&mut self, location: Location) {
        self.request.mounted = location.mounted.clone();
        self.status.lock().location = location;
    }

    /// Accepts the file with which a migration has replaced the original.
    async fn follow_migration(&mut self) {
        if let Some(original) = &mut self.original
            && !(self.backend.view)().operational.migrations.is_empty()
            && let Ok(file) = self.backend.examine(&self.request).await
            && self.backend.is_rewrite_of(&file, &original.stored, original.size)
        {
            original.stored = file.stored();
        }
    }

    fn is_posix(&self) -> bool {
        self.request.mounted.storage.spec.posix().is_some()
    }

    fn staged(&mut self) -> Result<&mut StagedFile, StorageError> {
        self.staged
            .as_mut()
            .ok_or_else(|| StorageError::Unsupported("the file has been closed".to_owned()))
    }

    /// Returns the open file below.
    pub(super) fn file(&self) -> Option<Arc<dyn File>> {
        self.staged
            .as_ref()
            .map(|staged| staged.file.clone())
            .or_else(|| self.original.as_ref()?.handle.clone())
    }

    /// Fails if the storage does not let the original be continued at `offset`, such as after an interrupted upload.
    async fn check_start(&self, offset: u64) -> Result<(), StorageError> {
        match &self.original {
            Some(Original {
                handle: Some(handle),
                stored,
                size,
                ..
            }) if offset > 0 => handle
                .resume_at(if offset == *size {
                    stored.size
                } else {
                    stored_size(offset)
                })
                .await
                .map_err(to_plain_error),
            _ => Ok(()),
        }
    }

    /// Prepares a change that leads to `size` bytes. The first one starts the upload that will replace the original.
    async fn prepare(&mut self, size: u64, is_edit: bool) -> Result<(), StorageError> {
        self.status.lock().failure().map_or(Ok(()), Err)?;
        if size > MAX_SIZE {
            return Err(StorageError::too_large(MAX_SIZE));
        }
        if self.is_sealed || self.staged.as_ref().is_some_and(|staged| staged.is_finished) {
            return Err(StorageError::Unsupported(
                "the upload is complete; open the file again to change it".to_owned(),
            ));
        }
        let (None, Some(original)) = (&self.staged, &mut self.original) else {
            return Ok(());
        };
        original.is_copied = is_edit;
        let (mut request, policy) = StoredPolicy::apply(
            &self.request,
            if self.may_only_append {
                Access::Append
            } else {
                Access::Same
            },
        );
        // The backend below must not take the copy for the file, or else a rename would discard the original.
        request.caller.client = None;
        if is_edit {
            // What a crash leaves of a copy must not count as an interrupted upload of the account.
            request.caller.owner = "/copies".into();
        }
        let cipher = self.backend.new_cipher().await?;
        let options = OpenOptions {
            write: true,
            create: true,
            truncate: true,
            inspect: self.is_inspected,
            ..OpenOptions::default()
        };
        let file = self.backend.inner.open(&request, &options).await?;
        (self.staged, self.copy_policy) = (
            Some(StagedFile::new(
                file,
                cipher,
                self.request.caller.policy.hashes_uploads(),
            )),
            Some(policy),
        );
        if is_edit {
            self.open_original().await?;
        }
        Ok(())
    }

    /// Returns the reader of the original, and how much of it is kept.
    async fn open_original(&mut self) -> Result<(Option<Arc<Download>>, u64), StorageError> {
        if self.original.as_ref().is_some_and(|original| original.reader.is_none()) {
            self.follow_migration().await;
        }
        let Some(original) = self.original.as_mut().filter(|original| original.kept > 0) else {
            return Ok((None, 0));
        };
        if original.reader.is_none() {
            let file = self.backend.open_stored(&self.request).await?;
            if !file
                .open_result()
                .attributes
                .as_ref()
                .is_some_and(|found| is_same_file(found, &original.stored))
            {
                return Err(conflict());
            }
            let reader = Download::open(&self.backend, file).await?;
            if reader.size != original.size {
                return Err(conflict());
            }
            original.reader = Some(Arc::new(reader));
        }
        Ok((original.reader.clone(), original.kept))
    }

    /// Completes `range` with what the client has not written.
    async fn fill(&mut self, range: Range<u64>) -> Result<(), StorageError> {
        let ((original, length), policy) = (self.open_original().await?, self.request.caller.policy.clone());
        self.original.iter_mut().for_each(|original| original.is_copied = true);
        self.staged()?
            .fill(
                range,
                Background {
                    original: original.as_deref(),
                    policy: &*policy,
                    length,
                },
            )
            .await
    }

    /// Like [`fill`](Self::fill), where the storage would allow an edit or a hole without encryption.
    async fn fill_gaps(&mut self, range: Range<u64>) -> Result<(), StorageError> {
        let length = self.staged()?.length();
        if self.resumed_size > 0 {
            return Err(StorageError::Busy(format!(
                "data is missing at offset {length}; resume the upload there"
            )));
        }
        match &self.original {
            _ if self.is_posix() => self.fill(range).await,
            Some(original) if length < original.kept => Err(StorageError::unsupported(
                "changing part of a file; upload the whole file instead",
            )),
            _ => Err(StorageError::Unsupported(format!(
                "this storage needs a file to be written in order, and the data at offset {length} is missing"
            ))),
        }
    }

    /// Writes at `offset`, or at the end if the handle `appends`.
    pub(super) async fn write(
        &mut self,
        mut offset: u64,
        appends: bool,
        data: &[u8],
    ) -> Result<Option<StartedWrite>, StorageError> {
        let write = async {
            let is_resuming = !std::mem::replace(&mut self.is_written, true) && self.resumed_size > 0;
            // OpenSSH resumes by appending, but also sends the offset.
            if is_resuming && appends && offset != 0 && offset != self.size {
                return Err(StorageError::Busy(format!(
                    "the interrupted upload has {} bytes; resume it there",
                    self.size
                )));
            }
            if appends {
                offset = self.size;
                self.request
                    .caller
                    .policy
                    .check_upload_size(offset + data.len() as u64)?;
            }
            let (end, is_first) = (offset.saturating_add(data.len() as u64), self.staged.is_none());
            if is_first {
                self.check_start(offset).await?;
                self.may_only_append = appends;
            }
            if self.may_only_append && !appends {
                self.request
                    .caller
                    .reauthorize(Operation::Overwrite, &self.location())?;
            }
            self.prepare(end, appends || offset > 0).await?;
            if is_first && offset > 0 {
                self.fill(0..offset.min(self.size)).await?;
            }
            if is_resuming && offset == 0 && !self.is_posix() {
                self.resize(0).await?;
            }
            let write = self.staged()?.write(offset, data).await?;
            (self.size, self.times) = (self.size.max(end), None);
            while let Some(chunk) = self.staged()?.excess()? {
                self.fill_gaps(chunk).await?;
            }
            Ok(write)
        };
        let result = write.await;
        self.require(result)
    }

    pub(super) async fn read(&mut self, offset: u64, length: usize) -> Result<Chunk, StorageError> {
        if self.original.is_none() {
            self.staged()?;
        }
        if let Some(staged) = self.staged.as_ref().filter(|staged| staged.is_finished) {
            return Download::new(
                &self.backend,
                staged.file.clone(),
                Some(staged.cipher.clone()),
                self.size,
            )
            .read_bulk(offset, length)
            .await;
        }
        let range = offset.min(self.size)..offset.saturating_add(length as u64).min(self.size);
        let ((original, length), policy) = (self.open_original().await?, self.request.caller.policy.clone());
        let data = Background {
            original: original.as_deref(),
            policy: &*policy,
            length,
        }
        .read(range)
        .await?;
        let mut chunk = self.backend.environment.buffers.take(data.len());
        chunk.as_mut_slice().copy_from_slice(&data);
        if let Some(staged) = self.staged.as_mut().filter(|_| !data.is_empty()) {
            staged.read(offset, chunk.as_mut_slice()).await?;
        }
        Ok(chunk)
    }

    pub(super) async fn attributes(&self) -> Result<Attributes, StorageError> {
        let mut stored = match self.file() {
            Some(file) => file.attributes().await?,
            None => self.original.as_ref().ok_or(StorageError::NotFound)?.stored.clone(),
        };
        stored.size = self.size;
        Ok(stored)
    }

    async fn resize(&mut self, size: u64) -> Result<(), StorageError> {
        self.prepare(size, false).await?;
        self.staged()?.truncate(size).await?;
        self.original
            .iter_mut()
            .for_each(|original| original.kept = original.kept.min(size));
        (self.size, self.resumed_size) = (size, self.resumed_size.min(size));
        Ok(())
    }

    pub(super) async fn set_attributes(
        &mut self,
        caller: &Caller,
        change: &AttributeChange,
    ) -> Result<(), StorageError> {
        // The write permission is enough only for the client's own content.
        if let Some(original) = &self.original {
            let written = self.staged.as_ref().map_or(0, StagedFile::length);
            let allowed = if !original.is_copied && change.size.is_some_and(|size| size <= written) {
                caller.reauthorize(Operation::Overwrite, &self.location())
            } else {
                caller.authorize_attributes(&self.location(), change)
            };
            // Without its size, a replacement would keep the end of the old file.
            if change.size.is_some() && written > 0 && !original.is_copied {
                self.require(allowed)?
            } else {
                allowed?
            }
        }
        if let Some(size) = change.size {
            let result = if size == self.size {
                Ok(())
            } else {
                self.resize(size).await
            };
            self.has_declared_size |= result.is_ok();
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
        match self.file() {
            Some(file) => file.set_attributes(&rest).await?,
            None => self.backend.inner.set_attributes(&self.request, &rest, true).await?,
        }
        self.times = change.times.or(self.times);
        Ok(())
    }

    pub(super) async fn resume_at(&mut self, size: u64) -> Result<(), StorageError> {
        match (&self.original, &self.staged) {
            (Some(_), None) => self.check_start(size).await,
            (None, _) if size < self.size => self.resize(size).await.map(|()| self.report()),
            _ => Ok(()),
        }
    }

    pub(super) async fn store_tail(&mut self) -> Result<(), StorageError> {
        match &mut self.staged {
            Some(staged) => staged.store_tail().await,
            None => Ok(()),
        }
    }

    /// Ends all changes, and returns the complete file below if there is something to publish.
    pub(super) async fn finish(&mut self) -> Result<Option<Arc<dyn File>>, StorageError> {
        let finish = async {
            self.status.lock().failure().map_or(Ok(()), Err)?;
            let Some(staged) = &self.staged else { return Ok(None) };
            let file = staged.file.clone();
            if staged.length() < self.size {
                self.fill_gaps(0..self.size).await?;
            }
            self.staged()?.finish().await?;
            if let times @ Some(_) = self.times.take() {
                file.set_attributes(&AttributeChange {
                    times,
                    ..AttributeChange::default()
                })
                .await?;
            }
            Ok(Some(file))
        };
        let result = finish.await;
        self.require(result)
    }

    /// Publishes the changes. Handles that are still open then have the published file as their original.
    pub(super) async fn commit(
        &mut self,
        precondition: Option<Precondition>,
        is_last_writer: bool,
    ) -> Result<Committed, StorageError> {
        let Some(file) = self.finish().await? else {
            let attributes = self.attributes().await.ok();
            if let Some(handle) = self
                .original
                .as_mut()
                .and_then(|original| original.handle.take_if(|_| is_last_writer))
            {
                handle.commit().await?;
            }
            return Ok(Committed::InPlace(attributes));
        };
        let result = self.publish(file, precondition, is_last_writer).await;
        self.require(result)
    }

    async fn publish(
        &mut self,
        file: Arc<dyn File>,
        precondition: Option<Precondition>,
        is_complete: bool,
    ) -> Result<Committed, StorageError> {
        let (location, cipher) = (self.location(), self.staged()?.cipher.clone());

        self.request.mounted = location.mounted.clone();
        self.backend.check_key(&cipher)?;
        let _locks = self
            .backend
            .lock(&[&MountedPath {
                path: location.path,
                ..location.mounted
            }])
            .await?;
        self.follow_migration().await;
        let plain = self.backend.find_plain(&self.request).await?;
        let base = self
            .original
            .as_ref()
            .filter(|original| original.is_copied || self.is_posix())
            .map(|original| original.stored.clone());
        let is_copy = base.is_some();
        if let Some(policy) = self.copy_policy.as_ref().filter(|_| !is_copy) {
            *policy.access.lock() = Access::Same;
        }
        let precondition = self.backend.with_origin(&self.request, precondition).await;
        if is_copy || precondition.is_some() {
            file.set_precondition(Box::new(move |current| {
                base.as_ref()
                    .is_none_or(|base| current.is_some_and(|current| is_same_file(current, base)))
                    && precondition
                        .as_ref()
                        .is_none_or(|accepts| accepts(current.cloned().map(|stored| plain.attributes(stored)).as_ref()))
            }))?;
        }
        let hash = self.staged.take().and_then(|staged| staged.hash);
        let mut published = match file.commit().await {
            Ok(Committed::Published(published)) => published,
            Err(StorageError::Exists) if is_copy => return Err(conflict()),
            other => return other,
        };
        self.move_to(published.location.clone());
        self.start_with_original(Original::new(published.attributes.clone(), self.size, None));
        published.attributes = to_plain(published.attributes);
        published.replaced_size = published.replaced_size.map(|size| plain.size(size));
        (published.hash, published.is_complete) = (hash, is_complete);
        Ok(Committed::Published(published))
    }

    /// Closes the files below. A copy is never retained, so the client can simply repeat its change.
    pub(super) async fn release(&mut self, keep: bool) {
        let original = self.original.take();
        if let Some(mut staged) = self.staged.take() {
            let _ = staged.pause().await;
            staged
                .file
                .release(keep && original.as_ref().is_none_or(|original| !original.is_copied))
                .await;
        }
        if let Some(handle) = original.and_then(|original| original.handle) {
            handle.release(false).await;
        }
        self.is_sealed = true;
    }

    pub(super) async fn suspend(&mut self) -> Result<(u64, UnixMillis), StorageError> {
        let mut staged = self.staged.take().ok_or(StorageError::NotFound)?;
        if let Err(error) = staged.pause().await {
            staged.file.fail(&error);
        }
        let (stored, expires_at) = staged.file.suspend().await?;
        Ok((plain_size(stored), expires_at))
    }
}
