//! Keeps the data of unpublished changes on the storage, and reads the file as its client sees it.

use std::ops::Range;
use std::sync::Arc;

use argosy_model::catalog::{Object, Operation, Storage};
use argosy_storage::{
    Backend, File, FileState, HiddenUpload, Location, MountedPath, Policy, Published, Request, WritableFile,
};
use bytes::Bytes;
use parking_lot::Mutex;

use super::changes::{Changes, Piece, Positioning, Source};
use super::{Status, TRANSIENT_OWNER};
use crate::context::OpContext;
use crate::limits::{FILL_BYTES, MAX_ATTEMPTS, SMALL_EDIT_BYTES};
use crate::quota::{EditQuota, TrackedFile};
use crate::{AttributeChange, Attributes, FileType, OpenOptions, VfsError};

/// An upload that is written in order.
pub(super) struct Scratch {
    pub file: Arc<dyn WritableFile>,
    pub length: u64,
}

/// The published file, open for reading.
struct Reader {
    file: Arc<dyn File>,
    _tracked: Option<Arc<TrackedFile>>,
}

/// A size that the client has set before it has written that much.
#[derive(Clone)]
pub(super) struct EarlySize {
    size: u64,
    /// The published file at that time.
    base: Attributes,
}

impl EarlySize {
    /// Returns whether it would cut off data of `current` that may have been written since.
    pub fn conflicts_with(&self, current: &Attributes) -> bool {
        current.size > self.size && !is_same_version(current, &self.base)
    }
}

/// The state of an edit.
pub(super) struct Draft {
    pub context: OpContext,
    pub status: Arc<Mutex<Status>>,
    /// The permission under which the changes were made: `Append` or `Overwrite`.
    permission: Operation,
    /// The latest known version of the published file.
    pub base: Attributes,
    reader: Option<Reader>,
    /// Set until the first write.
    hidden_upload: Option<HiddenUpload>,
    is_verified: bool,
    /// Whether a new size is staged with the data, because the client may be replacing the file.
    stages_size: bool,
    early_size: Option<EarlySize>,
    pub changes: Changes,
    pub prefix: Option<Scratch>,
    pub log: Option<Scratch>,
    /// The mode and the times that are published with the changes.
    pub deferred: AttributeChange,
    pub quota: EditQuota,
    /// The latest publication, if the file has been replaced and no commit has reported that.
    pub unreported: Option<Box<Published>>,
    /// Whether the archive has the file as it was before this edit.
    pub has_archived: bool,
}

/// Returns whether two sets of attributes describe the same version of a file.
pub(super) fn is_same_version(left: &Attributes, right: &Attributes) -> bool {
    match left.version_tag {
        0 => left.size == right.size && left.modified == right.modified,
        tag => tag == right.version_tag,
    }
}

/// Returns the error for an edit on a remote storage, where nothing can tell reliably whether a file has changed.
pub(super) fn no_remote_edits() -> VfsError {
    VfsError::unsupported("appending, resuming or changing part of a file; upload the whole file in order instead")
}

impl Draft {
    /// Starts without changes to `base`, which `file` has opened for writing.
    pub fn new(
        context: &OpContext,
        status: Arc<Mutex<Status>>,
        file: &dyn File,
        base: Attributes,
        options: &OpenOptions,
    ) -> Self {
        let opened = file.open_result();
        Self {
            context: context.clone(),
            status,
            permission: opened.granted.write().unwrap_or(Operation::Overwrite),
            base,
            reader: None,
            hidden_upload: opened.hidden_upload,
            is_verified: false,
            stages_size: options.may_replace() || opened.location.mounted.storage.spec.is_remote(),
            early_size: None,
            changes: Changes::default(),
            prefix: None,
            log: None,
            deferred: AttributeChange::default(),
            quota: EditQuota::new(context, &opened.location),
            unreported: None,
            has_archived: false,
        }
    }

    pub fn location(&self) -> Location {
        self.status.lock().location.clone()
    }

    pub fn is_remote(&self) -> bool {
        self.status.lock().location.mounted.storage.spec.is_remote()
    }

    /// Returns whether the files of the storage, and its uploads, can be read without side effects.
    fn can_read_back(&self) -> bool {
        let status = self.status.lock();
        status.location.mounted.storage.spec.capabilities().readable_uploads
    }

    pub fn size(&self) -> u64 {
        self.changes.size(self.base.size)
    }

    /// Returns the staged size, if the changes discard what the published file has beyond it.
    pub fn cutting_size(&self) -> Option<EarlySize> {
        let early = self.early_size.clone()?;
        let is_cutting = self.changes.is_replacement() || self.changes.is_cut_below(u64::MAX);
        is_cutting.then_some(early)
    }

    /// Brings the status up to date.
    pub fn report(&self) {
        let mut status = self.status.lock();
        status.changed_size = (!self.changes.is_empty()).then(|| self.size());
        status.state = if self.changes.is_replacement() || self.changes.is_empty() && self.unreported.is_some() {
            FileState::Staged
        } else if self.changes.is_empty() {
            FileState::Untouched
        } else if self.log.is_some() && self.prefix.is_none() {
            FileState::Edited
        } else {
            FileState::Undecided
        };
    }

    pub fn check_not_failed(&self) -> Result<(), VfsError> {
        self.status.lock().failure.clone().map_or(Ok(()), Err)
    }

    /// Makes the edit fail if `result` is an error.
    pub fn require<T>(&self, result: Result<T, VfsError>) -> Result<T, VfsError> {
        result.map_err(|error| self.status.lock().failure.get_or_insert(error).clone())
    }

    /// Returns a request of the account for `location`, which sees none of the client's uploads.
    fn account_request(context: &OpContext, location: &Location) -> (Arc<dyn Backend>, Request) {
        let (backend, mut request) = context.request(MountedPath {
            path: location.path.clone(),
            ..location.mounted.clone()
        });
        request.caller.client = None;
        (backend, request)
    }

    /// Returns a request for the node's own work on the file, which needs only the permission for the edit.
    pub fn own_request(&self, location: &Location) -> (Arc<dyn Backend>, Request) {
        let mut context = self.context.clone();
        context.edit_permission = Some(self.permission);
        let (backend, mut request) = Self::account_request(&context, location);
        request.caller.owner = TRANSIENT_OWNER.into();
        (backend, request)
    }

    /// Starts an upload to `location` that is never retained.
    pub async fn create_transient(
        &self,
        location: &Location,
        options: &OpenOptions,
    ) -> Result<Arc<dyn WritableFile>, VfsError> {
        let (backend, request) = self.transient_request(location);
        backend.open_for_writing(&request, options).await
    }

    /// Returns the request for such an upload.
    pub fn transient_request(&self, location: &Location) -> (Arc<dyn Backend>, Request) {
        let (backend, mut request) = self.own_request(location);
        Arc::make_mut(&mut request.mounted.storage).spec.keep_partial_uploads = false;
        (backend, request)
    }

    /// Returns the attributes of the file that is published at `location`, if there is one.
    pub async fn stat(&self, location: &Location) -> Result<Option<Attributes>, VfsError> {
        let (backend, request) = self.own_request(location);
        match backend.stat(&request, true).await {
            Ok(found) if found.file_type == FileType::File => Ok(Some(found)),
            Ok(_) | Err(VfsError::NotFound) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the storage of `location` if encryption has been turned on since that was mapped.
    pub fn newly_encrypted(&self, location: &Location) -> Option<Arc<Object<Storage>>> {
        let earlier = &location.mounted.storage;
        let current = (self.context.inner.view)().storages.get(&earlier.name)?.clone();
        let is_same_place = current.spec.location() == earlier.spec.location();
        (is_same_place && current.spec.encryption.enabled && !earlier.spec.encryption.enabled).then_some(current)
    }

    /// Keeps the edit from taking a file that a migration has encrypted for plain content.
    fn follow_encryption(&mut self) {
        if let Some(storage) = self.newly_encrypted(&self.location()) {
            self.status.lock().location.mounted.storage = storage;
            self.close_base();
        }
    }

    /// Makes the current version of the file the base. Returns `false` if there is none.
    pub async fn refresh(&mut self) -> Result<bool, VfsError> {
        self.follow_encryption();
        let Some(current) = self.stat(&self.location()).await? else {
            return Ok(false);
        };
        self.context.check_allowance(&current);
        if !is_same_version(&current, &self.base) {
            self.close_base();
        }
        self.base = current;
        Ok(true)
    }

    /// Opens the published file, which may have become another version.
    pub async fn open_base(&mut self) -> Result<Arc<dyn File>, VfsError> {
        if let Some(reader) = &self.reader {
            return Ok(reader.file.clone());
        }
        if !self.can_read_back() {
            return Err(no_remote_edits());
        }
        self.follow_encryption();
        let (backend, request) = self.own_request(&self.location());
        let mut attempts = 1;
        let file = loop {
            match backend.open_for_reading(&request).await {
                // Open the file again if it was replaced while its header was read.
                Err(VfsError::Busy(_)) if attempts < MAX_ATTEMPTS => attempts += 1,
                opened => break opened?,
            }
        };
        self.base = file.open_result().attributes.clone().ok_or(VfsError::NotFound)?;
        self.context.check_allowance(&self.base);
        self.reader = Some(Reader {
            _tracked: self.context.track(&file),
            file: file.clone(),
        });
        Ok(file)
    }

    pub fn close_base(&mut self) {
        self.reader = None;
    }

    /// Fails unless the first `length` bytes of an encrypted file can be decrypted, so that the client does not learn
    /// of the damage only when it closes the file.
    async fn verify(&mut self, length: u64) -> Result<(), VfsError> {
        if self.is_verified || !self.location().mounted.storage.spec.encryption.enabled {
            return Ok(());
        }
        let file = self.open_base().await?;
        for offset in (0..length.min(self.base.size)).step_by(FILL_BYTES as usize) {
            self.context.check_active()?;
            match file.read_bulk(offset, FILL_BYTES as usize).await {
                Ok(_) => tokio::task::yield_now().await,
                // Stop verifying if another version has just been published, because its writer has read or replaced
                // the rest.
                Err(VfsError::Busy(_)) => break,
                Err(error) => return Err(error),
            }
        }
        self.is_verified = true;
        Ok(())
    }

    /// Prepares a first change that keeps some of the published file.
    async fn start_edit(&mut self) -> Result<(), VfsError> {
        let (backend, _) = self.own_request(&self.location());
        backend.check_conditions_available().await?;
        if !self.refresh().await? {
            return Err(VfsError::deleted_while_open());
        }
        self.verify(u64::MAX).await
    }

    /// Prepares a first write at offset 0, which may be the start of a replacement.
    async fn start_rewrite(&mut self) -> Result<(), VfsError> {
        match self.verify(SMALL_EDIT_BYTES).await {
            Err(VfsError::NotFound) => Ok(()),
            result => result,
        }
    }

    /// Fails if the first write must not be at `offset`.
    pub fn check_first_write(&self, offset: u64) -> Result<(), VfsError> {
        if offset > 0 && self.changes.is_empty() && self.is_remote() {
            return Err(no_remote_edits());
        }
        self.hidden_upload
            .map_or(Ok(()), |hidden| hidden.check_first_write(offset))
    }

    /// Publishes the changes if they cannot be combined with one that uses `positioning`.
    async fn switch_to(&mut self, positioning: Positioning) -> Result<(), VfsError> {
        // Limit the length of the log, so that writing the same ranges again does not occupy the storage without bound.
        let max_log_bytes = self.size().saturating_mul(2).saturating_add(SMALL_EDIT_BYTES);
        let is_log_full = self.log.as_ref().is_some_and(|log| log.length > max_log_bytes);
        if self.changes.positioning != positioning || self.changes.is_full() || is_log_full {
            self.publish().await?;
        }
        self.changes.positioning = positioning;
        self.permission = match positioning {
            Positioning::Absolute => Operation::Overwrite,
            Positioning::Append => Operation::Append,
        };
        Ok(())
    }

    /// Reserves quota for a result of `size` bytes, and for `more` bytes of written data.
    async fn reserve(&self, size: u64, more: u64) -> Result<(), VfsError> {
        let stored: u64 = self.prefix.iter().chain(&self.log).map(|scratch| scratch.length).sum();
        self.quota.hold_changes(self.base.size, size, stored + more).await
    }

    /// Writes at `offset`, which an append ignores.
    pub async fn write(&mut self, positioning: Positioning, offset: u64, data: Bytes) -> Result<(), VfsError> {
        self.check_not_failed()?;
        self.switch_to(positioning).await?;

        let is_absolute = positioning == Positioning::Absolute;
        self.check_first_write(if is_absolute { offset } else { self.size() })?;
        self.hidden_upload = None;

        if self.changes.is_empty() && is_absolute && offset == 0 {
            self.start_rewrite().await?;
        } else if self.changes.is_empty() {
            self.start_edit().await?;
        }

        let offset = if is_absolute { offset } else { self.size() };
        let length = data.len() as u64;
        let size = self.size().max(offset.saturating_add(length));
        if !is_absolute || offset > 0 && self.changes.is_empty() {
            self.context.check_upload_size(size)?;
        }
        if offset > self.size() {
            VfsError::check_holes(self.changes.hole_bytes(self.base.size, offset))?;
        }

        self.reserve(size, length).await?;

        let is_prefix = is_absolute && offset == self.prefix.as_ref().map_or(0, |prefix| prefix.length);
        let source = if is_prefix { Source::Prefix } else { Source::Log };
        let scratch = if is_prefix {
            self.prefix().await?
        } else {
            self.log().await?
        };

        let stored = Piece {
            source,
            offset: scratch.length,
            length,
        };
        scratch.file.write_at(scratch.length, data).await?;
        scratch.length += length;

        self.changes.record_write(offset, stored);
        self.deferred.times = None;
        Ok(())
    }

    /// The prefix is an ordinary upload of the account, so an interrupted `scp` leaves what any other client would.
    async fn prefix(&mut self) -> Result<&mut Scratch, VfsError> {
        let prefix = match self.prefix.take() {
            Some(prefix) => prefix,
            None => {
                let (backend, request) = Self::account_request(&self.context, &self.location());
                let options = OpenOptions {
                    inspect: self.can_read_back(),
                    ..super::replacing()
                };
                let file = backend.open_for_writing(&request, &options).await?;
                // Announce the file's full size. Unless the writes turn out to replace the file, a copy will need this
                // space.
                file.expect_size(self.size()).await?;
                Scratch { file, length: 0 }
            }
        };
        Ok(self.prefix.insert(prefix))
    }

    async fn log(&mut self) -> Result<&mut Scratch, VfsError> {
        let log = match self.log.take() {
            Some(log) => log,
            None if !self.can_read_back() => return Err(no_remote_edits()),
            None => {
                let options = OpenOptions {
                    inspect: true,
                    ..super::replacing()
                };
                let file = self.create_transient(&self.location(), &options).await?;
                // Announce the file's full size, because the copy that applies the log will need this space.
                file.expect_size(self.size()).await?;
                Scratch { file, length: 0 }
            }
        };
        Ok(self.log.insert(log))
    }

    /// Fails if the storage has no space for a copy of `size` bytes.
    async fn check_space(&self, size: u64) -> Result<(), VfsError> {
        if self.is_remote() {
            return Ok(());
        }
        let copy = self.create_transient(&self.location(), &super::replacing()).await?;
        let result = copy.expect_size(size).await;
        copy.release(false).await;
        result
    }

    /// Returns whether setting `size` through a handle with `positioning` would leave only the client's own content.
    fn is_own_size(&self, positioning: Positioning, size: u64) -> bool {
        positioning == Positioning::Absolute && (self.changes.is_replacement() || size <= self.changes.contiguous_len())
    }

    /// Remembers the version of the published file to which a staged `size` refers.
    async fn record_early_size(&mut self, size: u64) -> Result<(), VfsError> {
        let is_complete = size > 0 && self.changes.is_replacement();
        if is_complete || self.is_remote() || self.changes.is_empty() {
            return Ok(());
        }
        if let Some(early) = &mut self.early_size {
            early.size = early.size.min(size);
            return Ok(());
        }
        self.refresh().await?;
        let base = self.base.clone();
        self.early_size = Some(EarlySize { size, base });
        Ok(())
    }

    async fn set_size(&mut self, size: u64) -> Result<(), VfsError> {
        self.switch_to(Positioning::Absolute).await?;
        if size == 0 {
            self.discard().await;
            self.hidden_upload = None;
        } else if !self.is_own_size(Positioning::Absolute, size) {
            self.start_edit().await?;
            if self.changes.is_empty() && size == self.base.size {
                return Ok(());
            }
            self.check_space(size).await?;
        }
        if !self.can_read_back() && size != self.changes.contiguous_len() {
            return Err(no_remote_edits());
        }
        VfsError::check_holes(self.changes.hole_bytes(self.base.size, size))?;
        self.reserve(size, 0).await?;
        self.changes.record_size(self.base.size, size);
        Ok(())
    }

    /// Changes attributes. `Overwrite` is enough for the client's own content, and the rest needs `SetAttributes`.
    pub async fn set_attributes(&mut self, positioning: Positioning, change: &AttributeChange) -> Result<(), VfsError> {
        self.check_not_failed()?;
        let location = self.location();
        let (backend, request) = Self::account_request(&self.context, &location);

        if let Some(size) = change.size {
            let resize = async {
                if self.is_own_size(positioning, size) {
                    request.caller.reauthorize(Operation::Overwrite, &location)?;
                } else {
                    request.caller.authorize_attributes(&location, change)?;
                }
                self.set_size(size).await?;
                if self.stages_size && positioning == Positioning::Absolute {
                    self.record_early_size(size).await
                } else {
                    self.sync().await
                }
            };

            match resize.await {
                // A failed resize fails the whole draft. Without its size, a replacement would be applied as an edit
                // and keep the end of the old file.
                result if self.prefix.is_some() => self.require(result)?,
                result => result?,
            }
        }

        let rest = AttributeChange {
            size: None,
            ..change.clone()
        };
        if rest == AttributeChange::default() {
            return Ok(());
        }

        if self.changes.is_empty() {
            return backend.set_attributes(&request, &rest, true).await;
        }

        if !self.changes.is_replacement() {
            request.caller.authorize_attributes(&location, &rest)?;
        }
        if rest.owner.is_some_and(|owner| owner != (self.base.uid, self.base.gid)) {
            return Err(VfsError::unsupported("changing the owner"));
        }

        self.deferred.mode = rest.mode.or(self.deferred.mode);
        self.deferred.times = rest.times.or(self.deferred.times);
        Ok(())
    }

    pub async fn attributes(&mut self) -> Result<Attributes, VfsError> {
        if self.changes.is_empty() {
            self.refresh().await?;
            return Ok(self.base.clone());
        }
        let now = self.context.inner.clock.now();
        let (accessed, modified) = self.deferred.times.unwrap_or((now, now));
        Ok(Attributes {
            size: self.size(),
            mode: self.deferred.mode.unwrap_or(self.base.mode),
            accessed,
            modified,
            ..self.base.clone()
        })
    }

    /// Reads a piece. A scratch file must have been sealed.
    pub async fn read_piece(&mut self, piece: Piece) -> Result<Bytes, VfsError> {
        let scratch = |scratch: &Option<Scratch>| -> Option<Arc<dyn File>> { Some(scratch.as_ref()?.file.clone()) };
        let file = match piece.source {
            Source::Zeros => return Ok(vec![0; piece.length as usize].into()),
            Source::Base => Some(self.open_base().await?),
            Source::Prefix => scratch(&self.prefix),
            Source::Log => scratch(&self.log),
        };
        let file = file.ok_or(VfsError::NotFound)?;
        let data = file.read_bulk(piece.offset, piece.length as usize).await?;
        if data.len() as u64 != piece.length {
            return Err(VfsError::Io(
                "a part of the edited file is shorter than its size".into(),
            ));
        }
        Ok(data.into())
    }

    /// Returns the pieces of the result within `range`.
    fn pieces(&self, range: Range<u64>) -> Vec<Piece> {
        let end = range.end.min(self.size());
        let mut pieces = Vec::new();
        let mut position = range.start;
        while position < end {
            let piece = self.changes.piece(self.base.size, position..end);
            position += piece.length;
            pieces.push(piece);
        }
        pieces
    }

    /// Reads the result within `range`. Not every storage can read an unfinished upload, so reading written data
    /// publishes it first.
    pub async fn read(&mut self, range: Range<u64>) -> Result<Vec<u8>, VfsError> {
        self.check_not_failed()?;

        let mut attempts = 1;
        loop {
            let read = async {
                if !self.changes.is_replacement() {
                    self.open_base().await?;
                }

                let is_written = |piece: &Piece| matches!(piece.source, Source::Prefix | Source::Log);
                if self.pieces(range.clone()).iter().any(is_written) {
                    self.sync().await?;
                    self.open_base().await?;
                }

                let mut data = Vec::new();
                for piece in self.pieces(range.clone()) {
                    data.extend_from_slice(&self.read_piece(piece).await?);
                }
                Ok(data)
            };

            match read.await {
                // Reopen the base if an object store no longer has the version that was opened.
                Err(VfsError::Busy(_)) if attempts < MAX_ATTEMPTS => self.close_base(),
                result => return result,
            }

            self.check_not_failed()?;
            attempts += 1;
        }
    }

    /// Forgets the changes, and removes their data.
    pub async fn discard(&mut self) {
        for scratch in [self.prefix.take(), self.log.take()].into_iter().flatten() {
            scratch.file.release(false).await;
        }
        self.changes = Changes::default();
        self.early_size = None;
        self.quota = EditQuota::new(&self.context, &self.location());
    }

    /// Ends the edit without publishing it. With `keep`, an interrupted replacement is retained.
    pub async fn release(&mut self, keep: bool) {
        if let Some(prefix) = self.prefix.take() {
            if let Err(error) = self.check_not_failed() {
                prefix.file.fail(&error);
            }
            let is_intact = !self.changes.is_cut_below(prefix.length);
            prefix.file.release(keep && is_intact).await;
        }
        self.discard().await;
        self.close_base();
    }
}
