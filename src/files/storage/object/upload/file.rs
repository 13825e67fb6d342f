//! The handles of an upload, and the task that performs their calls in order.
//!
//! The task also runs while no call is pending, so a stalled client cannot keep memory from other uploads.

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use argosy_model::clock::UnixMillis;
use argosy_util::error::Message;
use argosy_util::task::dyn_async;
use argosy_util::task::spawn;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior};

use super::writer::{Status, Writer};
use crate::file::not_writable;
use crate::limits::MAX_QUEUED_WRITES;
use crate::object::client::Client;
use crate::object::download::Download;
use crate::{
    AttributeChange, Attributes, Caller, Chunk, Committed, File, FileState, OpenResult, Precondition, PromisedContent,
    Resumable, StorageError, WritableFile,
};

const TICK_INTERVAL: Duration = Duration::from_secs(1);

type Job = Box<dyn for<'a> FnOnce(&'a mut Writer) -> BoxFuture<'a, ()> + Send>;

/// An open upload. Dropping it interrupts the upload.
pub(super) struct Upload {
    pub(super) caller: Caller,
    pub(super) is_resumed: bool,
    pub(super) status: Arc<Mutex<Status>>,
    /// Whether the upload has been published, retained or removed.
    pub(super) has_ended: watch::Receiver<bool>,
    jobs: mpsc::Sender<Job>,
    client: Arc<Client>,
}

impl Upload {
    pub(super) fn start(mut writer: Writer) -> Arc<Self> {
        let (jobs, mut queue) = mpsc::channel::<Job>(MAX_QUEUED_WRITES);
        let (ended, has_ended) = watch::channel(false);

        writer.report();
        let caller = writer.caller.clone();
        let status = writer.status.clone();
        let client = writer.uploads.client.clone();
        let is_resumed = matches!(writer.mode, super::Mode::Resumed);

        spawn(async move {
            let mut ticks = tokio::time::interval_at(Instant::now() + TICK_INTERVAL, TICK_INTERVAL);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            loop {
                tokio::select! {
                    job = queue.recv() => match job {
                        Some(job) => job(&mut writer).await,
                        None => break,
                    },
                    _ = ticks.tick() => writer.tick().await,
                }
                if writer.outcome.is_some() {
                    ended.send_replace(true);
                }
            }
            let keep = writer.location.mounted.storage.spec.keep_partial_uploads;
            let _ = writer.release(keep).await;
        });

        Arc::new(Self {
            caller,
            is_resumed,
            status,
            has_ended,
            jobs,
            client,
        })
    }

    pub(super) fn attributes(&self) -> Attributes {
        let status = self.status.lock();
        Attributes::file(status.size, status.modified)
    }

    /// Runs `job` after all earlier ones, even if the future is dropped after its first poll.
    async fn run<T, F>(&self, job: F) -> Result<T, StorageError>
    where
        T: Send + 'static,
        F: for<'a> FnOnce(&'a mut Writer) -> BoxFuture<'a, Result<T, StorageError>> + Send + 'static,
    {
        let (sender, receiver) = oneshot::channel();
        let job: Job = Box::new(move |writer| {
            Box::pin(async move {
                let result = job(writer).await;
                writer.report();
                let _ = sender.send(result);
            })
        });
        if let Err(TrySendError::Full(_)) = self.jobs.try_send(job) {
            return Err(StorageError::Busy(Message::new(format!(
                "the file already has {MAX_QUEUED_WRITES} pending writes"
            ))));
        }
        let lost = |_| StorageError::Io(Message::hinted("an upload ended without a result", "see the log"));
        receiver.await.map_err(lost)?
    }

    /// Sets the size. Times and modes cannot be stored, but many clients set them and would report a failure.
    pub(super) async fn set_attributes(&self, change: &AttributeChange) -> Result<(), StorageError> {
        if let Some(size) = change.size {
            self.run(move |writer| Box::pin(writer.set_size(size))).await?;
        }
        change.check_keeps_owner()
    }

    pub(super) fn fail(&self, error: &StorageError) {
        self.status.lock().failure.get_or_insert_with(|| error.clone());
    }

    /// Ends the upload. While the store is down, this continues in the background, so that the client gets its error.
    pub(super) async fn release(&self, keep: bool) {
        let mut release = std::pin::pin!(self.run(move |writer| Box::pin(writer.release(keep))));
        loop {
            match tokio::time::timeout(TICK_INTERVAL, &mut release).await {
                Err(_) if !self.client.transport.is_down() => {}
                Ok(Err(error)) => return tracing::debug!(%error, "released an upload that has failed"),
                _ => return,
            }
        }
    }
}

/// One handle of an [`Upload`].
pub(super) struct UploadFile {
    upload: Arc<Upload>,
    info: OpenResult,
    appends: bool,
    /// Whether the handle counts in [`Status::writers`].
    is_writer: AtomicBool,
    precondition: Mutex<Option<Precondition>>,
}

impl UploadFile {
    pub(super) fn open(upload: Arc<Upload>, info: OpenResult, appends: bool) -> Arc<Self> {
        let is_writer = info.granted.write().is_some();
        upload.status.lock().writers += usize::from(is_writer);
        Arc::new(Self {
            upload,
            info,
            appends,
            is_writer: AtomicBool::new(is_writer),
            precondition: Mutex::new(None),
        })
    }

    /// Stops counting as a writer. Returns how many remain, or `None` if the handle was none.
    fn leave(&self) -> Option<usize> {
        self.is_writer.swap(false, Ordering::SeqCst).then(|| {
            let mut status = self.upload.status.lock();
            status.writers -= 1;
            status.writers
        })
    }
}

#[dyn_async]
impl File for UploadFile {
    fn open_result(&self) -> &OpenResult {
        &self.info
    }

    fn state(&self) -> FileState {
        self.upload.status.lock().state
    }

    async fn attributes(&self) -> Result<Attributes, StorageError> {
        self.upload.run(|_| Box::pin(async { Ok(()) })).await?;
        Ok(self.upload.attributes())
    }

    async fn read_at(&self, offset: u64, length: usize) -> Result<Chunk, StorageError> {
        self.upload
            .run(move |writer| Box::pin(writer.read(offset, length)))
            .await
    }

    async fn set_attributes(&self, change: &AttributeChange) -> Result<(), StorageError> {
        match self.info.granted.write() {
            Some(_) => self.upload.set_attributes(change).await,
            None => Err(not_writable()),
        }
    }
}

#[dyn_async]
impl WritableFile for UploadFile {
    async fn read_resumed(&self, offset: u64, length: usize) -> Result<Bytes, StorageError> {
        self.upload
            .run(move |writer| Box::pin(writer.read_resumed(offset, length)))
            .await
    }

    async fn write_at(&self, offset: u64, data: Bytes) -> Result<(), StorageError> {
        let appends = self.appends;
        let result = self
            .upload
            .run(move |writer| Box::pin(writer.write(offset, appends, data)))
            .await;
        result.inspect_err(|error| self.fail(error))
    }

    async fn copy_from(
        &self,
        source: &dyn File,
        source_offset: u64,
        offset: u64,
        length: u64,
    ) -> Result<Option<u64>, StorageError> {
        let source = (source as &dyn Any).downcast_ref::<Download>();
        let Some(source) = source.filter(|source| source.reader.uses(&self.upload.client)) else {
            return Ok(None);
        };
        if source_offset != 0 || offset != 0 || self.appends {
            return Ok(None);
        }
        let object = source.reader.object().clone();
        self.upload
            .run(move |writer| Box::pin(writer.copy_start(object, length)))
            .await
    }

    async fn resume_at(&self, size: u64) -> Result<(), StorageError> {
        self.upload.run(move |writer| Box::pin(writer.resume_at(size))).await
    }

    async fn expect_size(&self, size: u64) -> Result<(), StorageError> {
        Ok(self.upload.client.check_reserve(size).await?)
    }

    async fn sync(&self) -> Result<(), StorageError> {
        self.upload.run(|writer| Box::pin(writer.sync())).await
    }

    fn set_precondition(&self, precondition: Precondition) -> Result<(), StorageError> {
        self.precondition.lock().get_or_insert(precondition);
        Ok(())
    }

    fn fail(&self, error: &StorageError) {
        if self.info.granted.write().is_some() {
            self.upload.fail(error);
        }
    }

    fn failure(&self) -> Option<StorageError> {
        self.info.granted.write().and(self.upload.status.lock().failure.clone())
    }

    async fn store_as(&self, content_name: Option<Bytes>) {
        let set = self.upload.run(move |writer| {
            writer.store_as(content_name.as_deref());
            Box::pin(async { Ok(()) })
        });
        let _ = set.await;
    }

    async fn promise_content(&self) -> Option<PromisedContent> {
        self.upload
            .run(|writer| Box::pin(writer.promise_content()))
            .await
            .ok()?
    }

    async fn seal(&self) -> Result<Option<Attributes>, StorageError> {
        let has_content =
            self.info.granted.write().is_some() && self.upload.run(|writer| Box::pin(writer.seal())).await?;
        Ok(has_content.then(|| self.upload.attributes()))
    }

    async fn commit(&self) -> Result<Committed, StorageError> {
        if self.leave().is_none() {
            return Ok(Committed::InPlace(None));
        }
        let precondition = self.precondition.lock().take();
        let result = self
            .upload
            .run(move |writer| Box::pin(writer.commit(precondition)))
            .await;
        if !matches!(result, Ok(Committed::Published(_))) {
            self.upload
                .release(self.info.location.mounted.storage.spec.keep_partial_uploads)
                .await;
        }
        result
    }

    async fn release(&self, keep: bool) {
        if self.leave() == Some(0) {
            self.upload.release(keep).await;
        }
    }
}

#[dyn_async]
impl Resumable for UploadFile {
    async fn update_resumable(&self, length: Option<u64>, unchecked_from: Option<u64>) -> Result<(), StorageError> {
        let is_unchecked = unchecked_from.is_some();
        self.upload
            .run(move |writer| Box::pin(writer.update_resumable(length, is_unchecked)))
            .await
    }

    async fn suspend(&self) -> Result<(u64, UnixMillis), StorageError> {
        self.leave();
        if let Some(error) = self.failure() {
            self.upload.release(true).await;
            return Err(error);
        }
        let suspended = self.upload.run(|writer| {
            Box::pin(async move {
                writer.release(true).await?;
                let record = writer.stream.record();
                Ok((record.stored.length(), record.expires_at(Duration::ZERO)))
            })
        });
        suspended.await
    }
}
