//! Writes a file in order under a temporary name, and renames it at the commit.

use std::sync::Arc;

use argosy_model::clock::UnixMillis;
use argosy_storage::limits::FILL_BYTES;
use argosy_storage::{
    AttributeChange, Attributes, Caller, Chunk, Committed, ExistingFile, File, FileState, FileType, Location,
    OpenOptions, OpenResult, Precondition, PrefixHash, Published, ReorderBuffer, ReorderLimits, Request, Restriction,
    StorageError, WritableFile,
};
use argosy_util::task::dyn_async;
use bytes::Bytes;
use futures_util::FutureExt;
use parking_lot::Mutex;

use super::download::Source;
use super::server::{Connection, Server, attributes, check_file, temporary_path};
use super::task::{Task, Transfer};
use crate::client::{Audience, RemoteAttributes, RemoteError, WriteMode, Writer};

const REORDER_LIMITS: ReorderLimits = ReorderLimits {
    max_bytes: 8 * 1024 * 1024,
    max_writes: 1024,
};

/// What can be read or changed without waiting for the task.
struct Status {
    size: u64,
    modified: UnixMillis,
    is_open: bool,
    failure: Option<StorageError>,
    precondition: Option<Precondition>,
}

/// The state of an upload.
struct Sink {
    server: Arc<Server>,
    caller: Caller,
    location: Location,
    status: Arc<Mutex<Status>>,
    target: Vec<u8>,
    /// Where the data goes. This is `target` if the server cannot rename.
    path: Vec<u8>,
    /// The file that was at the target when the upload was opened.
    existing: Option<RemoteAttributes>,
    /// The end of the furthest write, or the size that the client has set since.
    size: u64,
    is_exclusive: bool,
    stream: Option<(Box<dyn Writer>, Connection)>,
    is_started: bool,
    is_finished: bool,
    /// Whether `path` must be removed unless the upload is published.
    is_removable: bool,
    written: u64,
    early: ReorderBuffer,
    times: Option<(UnixMillis, UnixMillis)>,
    hash: Option<PrefixHash>,
    /// The complete file on the server.
    sealed: Option<RemoteAttributes>,
    /// Reads the sealed upload.
    source: Option<Source>,
}

fn out_of_order() -> StorageError {
    StorageError::unsupported("appending, resuming or changing part of a file; upload the whole file in order instead")
}

fn no_scanning() -> StorageError {
    StorageError::unsupported("scanning uploads, because they cannot be read back under a temporary name")
}

impl Sink {
    fn is_direct(&self) -> bool {
        !self.server.settings.rename
    }

    fn check_open(&self) -> Result<(), StorageError> {
        let status = self.status.lock();
        match &status.failure {
            Some(error) => Err(error.clone()),
            None if status.is_open => Ok(()),
            None => Err(StorageError::Unsupported("the file has been closed".into())),
        }
    }

    /// Brings the status up to date, and makes the upload fail if `result` is an error.
    fn record<T>(&mut self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        let mut status = self.status.lock();
        status.size = self.size;
        status.modified = self.server.environment.clock.now();
        result.map_err(|error| status.failure.get_or_insert(error).clone())
    }

    /// Checks that the upload may take the place of `current`.
    fn authorize_publish(&self, current: Option<&RemoteAttributes>) -> Result<(), StorageError> {
        self.caller.policy.check_upload_size(self.written)?;
        let may_replace = self.caller.authorize_publish(&self.location)? && !self.is_exclusive;
        current.map_or(Ok(()), check_file)?;
        let status = self.status.lock();
        let is_accepted = |accepts: &Precondition| accepts(current.map(attributes).as_ref());
        if status.precondition.as_ref().is_none_or(is_accepted) && (may_replace || current.is_none()) {
            status.failure.clone().map_or(Ok(()), Err)
        } else {
            Err(StorageError::Exists)
        }
    }

    /// Opens the file on the server, for the first time or after a pause.
    async fn open_stream(&mut self) -> Result<(Box<dyn Writer>, Connection), StorageError> {
        let mut mode = WriteMode::New;
        if self.is_started {
            self.verify().await?;
            mode = WriteMode::Resume(self.written);
        } else if self.is_direct() {
            self.existing = self.server.lookup(&self.target).await?;
            self.authorize_publish(self.existing.as_ref())?;
            mode = self.existing.map_or(mode, |_| WriteMode::Replace);
        }
        let connection = self.server.connect().await?;
        // The request may create the file even if it fails.
        self.is_removable |= !self.is_direct();
        let suspected = (!self.is_direct() && !self.is_started).then_some(Restriction::TemporaryNames);
        let writer = connection.write(&self.path, mode).await;
        let writer = writer.map_err(|error| error.with_advice(suspected))?;
        // An HTTP request that is not completed leaves the old file.
        self.is_removable |= !self.server.is_http;
        self.is_started = true;
        Ok((writer, connection))
    }

    async fn write(&mut self, offset: Option<u64>, data: Bytes) -> Result<(), StorageError> {
        self.check_open()?;
        if data.is_empty() {
            return Ok(());
        }

        let offset = offset.unwrap_or(self.size);
        let end = offset.saturating_add(data.len() as u64);
        self.caller.policy.check_upload_size(end)?;
        if offset < self.written || self.early.overlapping(&(offset..end)).is_some() || self.is_finished {
            return Err(out_of_order());
        }

        self.size = self.size.max(end);
        if offset > self.written {
            if !self.early.has_room(offset - self.written, data.len(), REORDER_LIMITS) {
                return Err(out_of_order());
            }
            self.early.insert(offset, &data);
            return Ok(());
        }

        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => self.open_stream().await?,
        };

        let mut next = Some(data);
        while let Some(data) = next {
            self.written += data.len() as u64;
            if let Some(hash) = &mut self.hash {
                hash.extend(&data);
            }
            let written = stream.0.write(data).await;
            written.map_err(|error| self.server.upload_error(error, Audience::Client, self.is_direct()))?;
            next = self.early.take(self.written).map(Bytes::from);
        }

        self.stream = Some(stream);
        Ok(())
    }

    fn set_attributes(&mut self, change: &AttributeChange) -> Result<(), StorageError> {
        self.check_open()?;
        self.times = change.times.or(self.times);
        let Some(size) = change.size else { return Ok(()) };
        let cuts_data = size < self.written || self.early.overlapping(&(size..u64::MAX)).is_some();
        if cuts_data || self.is_finished && size != self.written {
            return self.record(Err(out_of_order()));
        }
        StorageError::check_holes(size - self.written)?;
        self.size = size;
        self.record(Ok(()))
    }

    async fn finish_stream(&mut self) -> Result<(), RemoteError> {
        if let Some((writer, _connection)) = self.stream.take() {
            writer.finish().await?;
        }
        Ok(())
    }

    /// Checks that the server has as many bytes as were sent, and returns the file's attributes.
    async fn verify(&mut self) -> Result<RemoteAttributes, StorageError> {
        let sent = RemoteAttributes {
            file_type: FileType::File,
            size: Some(self.written),
            modified: Some(self.server.environment.clock.now()),
            mode: None,
        };

        let ignores_sizes = self.server.settings.ignore_sizes;
        match self.server.lookup(&self.path).await? {
            Some(stored) if ignores_sizes || stored.size.is_none_or(|size| size == self.written) => {
                Ok(RemoteAttributes {
                    size: sent.size,
                    ..stored
                })
            }
            // The partner may have collected the file already, and listings may omit names that begin with a dot.
            None if self.is_direct() || !self.server.settings.stat => Ok(sent),
            None => Err(StorageError::Io(
                Restriction::CollectsUploads.message("the temporary file was gone after its upload"),
            )),
            Some(stored) => Err(StorageError::Io(Restriction::WrongSizes.message(format!(
                "the remote server has stored {} bytes of an upload of {} bytes",
                stored.size.unwrap_or(0),
                self.written
            )))),
        }
    }

    /// Ends all changes, fills holes with zeros and completes the file on the server.
    async fn finish(&mut self) -> Result<RemoteAttributes, StorageError> {
        self.check_open()?;
        if let Some(sealed) = self.sealed {
            return Ok(sealed);
        }
        while self.written < self.size {
            self.caller.policy.check_active()?;
            let length = FILL_BYTES.min(self.early.first_offset().unwrap_or(self.size) - self.written);
            self.write(Some(self.written), vec![0; length as usize].into()).await?;
        }
        self.is_finished = true;
        if !self.is_started {
            self.stream = Some(self.open_stream().await?);
        }
        if self.is_direct() {
            self.authorize_publish(self.existing.as_ref())?;
        }
        let finished = self.finish_stream().await;
        finished.map_err(|error| self.server.upload_error(error, Audience::Client, self.is_direct()))?;
        self.is_removable = true;
        self.server.try_set_times(&self.path, self.times).await;
        let stored = self.verify().await?;
        Ok(*self.sealed.insert(stored))
    }

    async fn seal(&mut self) -> Result<Option<Attributes>, StorageError> {
        if self.is_direct() || self.server.settings.read_once {
            return Err(no_scanning());
        }
        let sealed = self.finish().await?;
        self.source = Some(Source::new(self.server.clone(), self.path.clone(), sealed)?);
        Ok(Some(attributes(&sealed)))
    }

    async fn read(&mut self, offset: u64, length: usize) -> Result<Chunk, StorageError> {
        self.check_open()?;
        match &mut self.source {
            Some(source) => source.read(offset, length).await,
            None if offset >= self.size => Ok(self.server.environment.buffers.take(0)),
            None => Err(StorageError::unsupported("reading an upload before it is closed")),
        }
    }

    async fn publish(&mut self) -> Result<Committed, StorageError> {
        self.source = None;
        let stored = self.finish().await?;
        if !self.is_direct() {
            // A name that was free probably still is, and the rename verifies that. Without `stat`, it cannot.
            let mut result = Err(StorageError::Exists);
            if self.existing.is_none() && self.server.settings.stat {
                result = self.rename().await;
            }
            if result == Err(StorageError::Exists) {
                self.existing = self.server.lookup(&self.target).await?;
                result = self.rename().await;
            }
            result?;
        }
        self.is_removable = false;
        Ok(Committed::Published(Box::new(Published {
            content_name: None,
            location: self.location.clone(),
            attributes: attributes(&stored),
            replaced_size: self.existing.map(|replaced| replaced.size.unwrap_or(0)),
            is_complete: true,
            hash: self.hash.take(),
        })))
    }

    async fn rename(&mut self) -> Result<(), StorageError> {
        self.authorize_publish(self.existing.as_ref())?;
        self.server
            .rename(
                &self.path,
                &self.target,
                self.existing.is_some(),
                Audience::Client,
                Some(Restriction::NoRename),
            )
            .await
    }

    async fn commit(&mut self) -> Result<Committed, StorageError> {
        let result = self.publish().await;
        let result = self.record(result);
        self.close().await;
        result
    }
}

#[dyn_async]
impl Transfer for Sink {
    async fn pause(&mut self) {
        if let Some(source) = &mut self.source {
            source.pause().await;
        }
        let can_resume = !self.server.is_http && self.server.settings.stat && !self.server.settings.ignore_sizes;
        // Closing a file under its final name would present it as complete.
        if self.stream.is_some() && !self.is_direct() && can_resume {
            let result = self.finish_stream().await;
            let _ = self.record(result.map_err(StorageError::from));
        }
    }

    async fn close(&mut self) {
        self.status.lock().is_open = false;
        self.source = None;
        self.early = ReorderBuffer::default();
        if !self.is_direct() {
            // Otherwise the server could still be creating the file when the removal arrives.
            let _ = self.finish_stream().await;
        }
        self.stream = None;
        if std::mem::take(&mut self.is_removable)
            && let Err(error) = self.server.remove(&self.path).await
            && error != RemoteError::NotFound
        {
            let path = String::from_utf8_lossy(&self.path);
            tracing::warn!(?path, %error, "cannot remove an unfinished upload from the remote server");
        }
    }
}

/// A file that is open for writing.
pub(super) struct Upload {
    opened: OpenResult,
    appends: bool,
    status: Arc<Mutex<Status>>,
    task: Task<Sink>,
}

/// The result of opening a file for writing.
pub(super) enum Opened {
    Upload(Arc<Upload>),
    /// The file exists, and was not truncated.
    Existing(Arc<ExistingFile>),
}

impl Upload {
    pub(super) async fn open(
        server: &Arc<Server>,
        request: &Request,
        options: &OpenOptions,
    ) -> Result<Opened, StorageError> {
        let caller = &request.caller;
        let location = Location::from(request.mounted.clone());
        caller.check_not_mount(&location, StorageError::IsFolder)?;

        let target = server.path(&request.mounted)?;
        let is_direct = !server.settings.rename;
        let existing = server.lookup(&target).await?;
        existing.as_ref().map_or(Ok(()), check_file)?;

        let is_exclusive = options.create && options.exclusive;
        if existing.is_some() && is_exclusive {
            return Err(StorageError::Exists);
        }

        let granted = caller.authorize_open(&location, options, existing.is_some())?;
        let original = if options.truncate { None } else { existing };
        match original {
            _ if options.inspect && (is_direct || server.settings.read_once) => return Err(no_scanning()),
            // Without a temporary file, the first write would destroy what an edit is meant to keep.
            Some(original) if options.append || is_direct && original.size != Some(0) => return Err(out_of_order()),
            Some(original) => {
                let opened = OpenResult::new(location, granted, Some(attributes(&original)));
                return Ok(Opened::Existing(Arc::new(ExistingFile(opened))));
            }
            _ if existing.is_some() => {}
            _ if options.create => server.prepare_parent(&request.mounted).await?,
            _ => return Err(StorageError::NotFound),
        }

        let status = Arc::new(Mutex::new(Status {
            size: 0,
            modified: UnixMillis(0),
            is_open: true,
            failure: None,
            precondition: None,
        }));

        let mut sink = Sink {
            server: server.clone(),
            caller: caller.clone(),
            location: location.clone(),
            status: status.clone(),
            path: if is_direct {
                target.clone()
            } else {
                temporary_path(&target)?
            },
            target,
            existing,
            size: 0,
            is_exclusive,
            stream: None,
            is_started: false,
            is_finished: false,
            is_removable: false,
            written: 0,
            early: ReorderBuffer::default(),
            times: None,
            hash: caller.policy.hashes_uploads().then(PrefixHash::default),
            sealed: None,
            source: None,
        };
        sink.record(Ok(()))?;

        Ok(Opened::Upload(Arc::new(Self {
            opened: OpenResult {
                existing_size: existing.map(|existing| existing.size.unwrap_or(0)),
                ..OpenResult::new(location, granted, None)
            },
            appends: options.append,
            status,
            task: Task::start(server.clone(), sink),
        })))
    }

    /// Returns the attributes under which its client sees the upload, unless it has ended.
    pub(super) fn visible(&self) -> Option<Attributes> {
        let status = self.status.lock();
        status.is_open.then(|| status.attributes())
    }
}

impl Status {
    fn attributes(&self) -> Attributes {
        Attributes::file(self.size, self.modified)
    }
}

#[dyn_async]
impl File for Upload {
    fn open_result(&self) -> &OpenResult {
        &self.opened
    }

    fn state(&self) -> FileState {
        FileState::Staged
    }

    async fn attributes(&self) -> Result<Attributes, StorageError> {
        self.task
            .run(|sink| Box::pin(std::future::ready(Ok(sink.status.lock().attributes()))))
            .await
    }

    async fn read_at(&self, offset: u64, length: usize) -> Result<Chunk, StorageError> {
        self.task.run(move |sink| Box::pin(sink.read(offset, length))).await
    }

    async fn set_attributes(&self, change: &AttributeChange) -> Result<(), StorageError> {
        let owned = change.clone();
        let set = self
            .task
            .run(move |sink| Box::pin(std::future::ready(sink.set_attributes(&owned))));
        set.await.and_then(|()| change.check_keeps_owner())
    }
}

#[dyn_async]
impl WritableFile for Upload {
    async fn write_at(&self, offset: u64, data: Bytes) -> Result<(), StorageError> {
        let offset = (!self.appends).then_some(offset);
        let write = self.task.run(move |sink| {
            Box::pin(async move {
                let result = sink.write(offset, data).await;
                sink.record(result)
            })
        });
        write.await.inspect_err(|error| self.fail(error))
    }

    async fn resume_at(&self, size: u64) -> Result<(), StorageError> {
        let check = move |written| if size == written { Ok(()) } else { Err(out_of_order()) };
        self.task
            .run(move |sink| Box::pin(std::future::ready(check(sink.written))))
            .await
    }

    async fn sync(&self) -> Result<(), StorageError> {
        self.task
            .run(|sink| Box::pin(std::future::ready(sink.check_open())))
            .await
    }

    fn set_precondition(&self, precondition: Precondition) -> Result<(), StorageError> {
        self.status.lock().precondition.get_or_insert(precondition);
        Ok(())
    }

    fn fail(&self, error: &StorageError) {
        self.status.lock().failure.get_or_insert_with(|| error.clone());
    }

    fn failure(&self) -> Option<StorageError> {
        self.status.lock().failure.clone()
    }

    async fn seal(&self) -> Result<Option<Attributes>, StorageError> {
        let sealed = self.task.run(|sink| Box::pin(sink.seal())).await;
        sealed.inspect_err(|error| self.fail(error))
    }

    async fn commit(&self) -> Result<Committed, StorageError> {
        self.task.run(|sink| Box::pin(sink.commit())).await
    }

    async fn release(&self, _keep: bool) {
        // If the queue is full, dropping the file cleans up.
        let _ = self.task.run(|sink| Box::pin(sink.close().map(Ok))).await;
    }
}
