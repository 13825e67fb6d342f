//! Closes or aborts an open file and records its event.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use argosy_events::{ArrivalRoute, FileOperation, FileVerb};
use argosy_model::catalog::Operation;
use argosy_model::clock::UnixMillis;
use argosy_storage::{Committed, FileState, Location, PrefixHash};
use futures_util::FutureExt;

use super::{FileKind, OpenFileInner};
use crate::context::OpContext;
use crate::events::tracking::stored_at;
use crate::task::start;
use crate::{Attributes, Vfs, VfsError};

/// What must be known about a file before its backend closes it.
struct Closing {
    location: Location,
    /// Whether the handle writes a whole file rather than changes an existing one.
    is_whole_file: bool,
}

/// The events of an aborted upload or download. They are recorded on drop, so also if the node stops before the file is
/// released.
struct Aborted {
    file: Arc<OpenFileInner>,
    upload: Option<FileOperation>,
    download: Option<FileOperation>,
}

impl Drop for Aborted {
    fn drop(&mut self) {
        for event in [self.upload.take(), self.download.take()].into_iter().flatten() {
            self.file.context.emit(event);
        }
    }
}

impl OpenFileInner {
    /// Keeps the file from being aborted on drop. Returns whether that had already been done.
    pub(crate) fn mark_closed(&self) -> bool {
        self.io_state.closed.swap(true, Ordering::SeqCst)
    }

    /// Closes a download without an event. Its data was not sent anywhere, and the caller records its own event.
    pub(crate) fn close_unrecorded(&self) {
        self.mark_closed();
    }

    fn closing(&self) -> Closing {
        Closing {
            location: self.location(),
            is_whole_file: matches!(self.file.state(), FileState::Staged | FileState::Published),
        }
    }

    /// Commits the file, which has been marked as closed. Returns the attributes of the published upload, if there was
    /// one.
    pub(crate) async fn commit(&self) -> Result<Option<Attributes>, VfsError> {
        match self.kind {
            FileKind::Created | FileKind::CreatedLog => self.commit_created().await,
            _ => self.commit_file().await,
        }
    }

    /// Returns whether the handle is a successor that the client has not used, and therefore needs no event.
    fn is_unused_successor(&self) -> bool {
        self.is_successor.load(Ordering::Relaxed)
            && self.bytes_transferred() == (0, 0)
            && self.file.state() != FileState::Staged
    }

    pub(super) async fn commit_file(&self) -> Result<Option<Attributes>, VfsError> {
        let needs_event = !self.is_unused_successor();
        let mut closing = self.closing();
        if self.write_permission.is_none() {
            self.record_download(&closing, None).await;
            return Ok(None);
        }

        self.context.set_caching(true);
        let mut upload = self.context.clone();
        upload.tracking = self
            .io_state
            .original
            .get()
            .or(self.io_state.assigned.get())
            .cloned()
            .or_else(|| upload.new_tracking());
        // A copy has the identity of its original, which also names that one's content.
        if self.io_state.original.get().is_none() {
            self.context.set_closing_tracking(upload.tracking.clone());
        }

        let result = self.publish(&upload).await;
        if result.is_err() {
            self.trim_partials().await;
        }

        if let Ok(Committed::Published(published)) = &result {
            let inner = &self.context.inner;
            inner
                .health
                .record_upload_success(&self.mounted().storage.name, &inner.journal);
            if published.content_name.is_none() {
                let remember = upload.remember_upload(&published.location, &published.attributes, true);
                remember.boxed().await;
            }
            closing = Closing {
                location: published.location.clone(),
                is_whole_file: true,
            };
        }

        if let Ok(Committed::InPlace(Some(edited))) = &result
            && self.bytes_transferred().1 > 0
        {
            upload.remember_edit(&closing.location, edited).boxed().await;
        }

        let is_upload = self.is_upload(&closing, result.as_ref().err());
        if is_upload && needs_event {
            self.record_upload(&upload, &closing, &result).await;
        }

        // Record the download too. Otherwise writing a single byte would hide that the whole file was read.
        if needs_event && (!is_upload || self.bytes_transferred().0 > 0) {
            let download_error = if is_upload { None } else { result.as_ref().err() };
            self.record_download(&closing, download_error).await;
        }

        result.map(|committed| match committed {
            Committed::Published(published) => Some(published.attributes),
            Committed::InPlace(_) => None,
        })
    }

    /// Lets the backend commit a writable file, or releases it if it must not be published.
    async fn publish(&self, upload: &OpContext) -> Result<Committed, VfsError> {
        let check = async {
            self.check_commit()?;
            if upload.is_retry() {
                upload.check_retry_size(self.file.attributes().await?.size).await?;
            }
            upload.scan(self.writer()?).await?;
            if upload.is_next_file() {
                upload.allowances.iter().for_each(|allowance| allowance.end());
            }
            upload.recheck_allowance().boxed().await
        };
        if let Err(error) = check.await {
            self.settle_in_place(self.file.state(), None);
            if !matches!(error, VfsError::Infected { .. }) {
                upload.keep_refused(self.writer()?, &error).boxed().await;
            }
            return Err(self.refuse(error, self.keeps_partial()).await);
        }

        match self.kind {
            FileKind::Edit => self.writer()?.commit().await,
            _ => self.commit_charged().await,
        }
    }

    /// Releases a file that must not be published, and returns `error`.
    pub(crate) async fn refuse(&self, error: VfsError, keep: bool) -> VfsError {
        if let Ok(resumable) = self.resumable()
            && self.io_state.assigned.get().is_some()
        {
            let _ = resumable.suspend().await;
        } else if let Ok(writer) = self.writer() {
            writer.fail(&error);
            writer.release(keep).await;
        }
        error
    }

    /// Performs the checks that precede a commit. The backend authorizes an upload itself, at the last moment.
    pub(super) fn check_commit(&self) -> Result<(), VfsError> {
        if let Some(error) = self.failure() {
            return Err(error);
        }
        if let Some(overlap) = &*self.overlap.lock() {
            overlap.check_complete(self.io_state.written_end.load(Ordering::Relaxed))?;
        }
        if self.context.must_write_all && self.bytes_transferred().1 < self.io_state.written_end.load(Ordering::Relaxed)
        {
            return Err(VfsError::Denied(Operation::Overwrite));
        }
        // A client that only looked at an interrupted upload has not completed it.
        if self.is_reading_partial && self.bytes_transferred().1 == 0 {
            return Err(VfsError::Denied(Operation::Read));
        }
        match self.file.state() {
            FileState::Staged | FileState::Published => Ok(()),
            _ => self.check_permission(self.write_permission.as_ref()),
        }
    }

    /// Closes a resumable upload without publishing it, and records it with `verb`. The file has been marked as closed.
    /// Returns the offset at which the upload continues and the time at which it expires.
    pub(crate) async fn suspend(&self, verb: FileVerb) -> Result<(u64, UnixMillis), VfsError> {
        let closing = self.closing();
        let result = self.resumable()?.suspend().await;
        self.trim_partials().await;
        let verb = if result.is_ok() { verb } else { FileVerb::UploadAborted };
        let event = self.upload_event(verb, &closing, result.as_ref().err());
        if verb != FileVerb::UploadAppended || event.bytes > 0 {
            self.context.emit(event);
        }
        result
    }

    /// Aborts the upload or download unless the file was closed. The file is released whether or not the returned future,
    /// which waits for that, is polled.
    pub(crate) fn abort(self: &Arc<Self>) -> Option<impl Future<Output = Result<(), VfsError>> + Send + use<>> {
        if self.mark_closed() {
            return None;
        }

        // Protocols that do not close a file after a rejected write also end up here.
        let closing = self.closing();
        let error = self.failure();
        self.settle_in_place(self.file.state(), None);

        let is_upload = self.is_upload(&closing, error.as_ref());
        let read = self.bytes_transferred().0;
        let size = self
            .file
            .open_result()
            .attributes
            .as_ref()
            .map(|attributes| attributes.size);
        let verb = match self.io_state.expected_bytes.get().copied().or(size) {
            Some(expected) if read < expected => FileVerb::DownloadAborted,
            _ => FileVerb::Downloaded,
        };
        let download_error = if is_upload { None } else { error.as_ref() };

        let mut aborted = Aborted {
            file: self.clone(),
            upload: is_upload.then(|| self.upload_event(FileVerb::UploadAborted, &closing, error.as_ref())),
            download: (!is_upload || read > 0).then(|| self.download_event(verb, &closing, download_error)),
        };
        if self.is_unused_successor() {
            aborted.upload = None;
            aborted.download = None;
        }

        if tokio::runtime::Handle::try_current().is_err() {
            return None;
        }
        Some(start(async move {
            let file = aborted.file.clone();
            if let Ok(writer) = file.writer() {
                writer.release(file.keeps_partial()).await;
                file.trim_partials().await;
                Vfs::remove_placeholder(&file.context).boxed().await;
            } else if let Some(event) = &mut aborted.download {
                event.details.sha256 = file.download_hash(event).await;
            }
            drop(aborted);
            Ok(())
        }))
    }

    async fn trim_partials(&self) {
        if self.quota.is_some() || self.kind == FileKind::Edit {
            self.context.trim_partials(self.mounted()).boxed().await;
        }
    }

    /// Returns whether an interrupted upload is retained.
    fn keeps_partial(&self) -> bool {
        let view = (self.context.inner.view)();
        let mounted = self.mounted();
        let storage = view.storages.get(&mounted.storage.name).unwrap_or(&mounted.storage);
        // A created log is resumable only where files are edited in place.
        // The holder of a share link cannot resume, and could otherwise fill the storage without using up the link.
        storage.spec.keep_partial_uploads
            && !(self.kind == FileKind::CreatedLog && self.ends_when_published)
            && !self.context.session.is_visitor()
    }

    /// Returns whether the handle counts as an upload rather than as a download.
    fn is_upload(&self, closing: &Closing, error: Option<&VfsError>) -> bool {
        let tried_to_write = self.bytes_transferred().1 > 0 || matches!(error, Some(VfsError::Interrupted(_)));
        self.write_permission.is_some() && (closing.is_whole_file || tried_to_write || self.read_permission.is_none())
    }

    fn upload_event(&self, verb: FileVerb, closing: &Closing, error: Option<&VfsError>) -> FileOperation {
        let mut event = self.context.describe_resolved(verb, &closing.location, error);
        event.bytes = self.bytes_transferred().1;
        // Only a refused upload gets a tracking ID here. It is a file of its own, while an interrupted upload is none
        // yet.
        event.details.tracking = error.and_then(|_| self.context.new_tracking());
        event
    }

    async fn record_upload(&self, context: &OpContext, closing: &Closing, result: &Result<Committed, VfsError>) {
        let (verb, attributes) = match result {
            Ok(Committed::Published(published)) => (FileVerb::UploadStored, Some(&published.attributes)),
            Ok(Committed::InPlace(attributes)) => (FileVerb::Edited, attributes.as_ref()),
            Err(_) => (FileVerb::UploadAborted, None),
        };

        let mut event = self.upload_event(verb, closing, result.as_ref().err());
        event.details.tracking = context.tracking.clone();
        event.details.copied = self.io_state.original.get().is_some();
        let Some(attributes) = attributes else {
            return context.emit(event);
        };

        event.details.size = Some(attributes.size);
        let (is_complete, route, prefix) = match result {
            Ok(Committed::Published(published)) => {
                let prefix = if context.inner.hashes_files() {
                    published.hash.clone()
                } else {
                    None
                };
                (published.is_complete, ArrivalRoute::Upload, prefix)
            }
            _ => {
                // An edit that reaches the end may be the rest of an upload, or a replacement that was not truncated.
                let end = self.io_state.written_end.load(Ordering::Relaxed);
                let is_complete = event.bytes > 0 && (self.append || end >= attributes.size);
                let prefix = (is_complete && context.inner.hashes_files()).then(PrefixHash::default);
                (is_complete, ArrivalRoute::Edit, prefix)
            }
        };

        if verb == FileVerb::Edited && !is_complete {
            event.details.tracking = self.context.tracking.clone();
        }
        if let Some(prefix) = prefix {
            event.details.sha256 = context.hash_at(&closing.location, attributes, prefix, &event).await;
        }

        if !is_complete || !context.is_final_name(&closing.location.path) {
            return context.emit(event);
        }

        let source = self.io_state.copied_from.get();
        let route = source.map_or(route, |_| ArrivalRoute::Copy);
        // Emit this event only for the other routes, because the arrival is the only event of an ordinary upload.
        if route != ArrivalRoute::Upload {
            context.emit(event.clone());
        }
        context.emit_arrival(event, route, source);
    }

    fn download_event(&self, verb: FileVerb, closing: &Closing, error: Option<&VfsError>) -> FileOperation {
        let mut event = self.context.describe_resolved(verb, &closing.location, error);
        event.bytes = self.bytes_transferred().0;
        event.details.size = self
            .file
            .open_result()
            .attributes
            .as_ref()
            .map(|attributes| attributes.size);

        if let Some(file) = &self.file.open_result().attributes
            && event.is_complete_download()
        {
            self.context.note_download(&closing.location, file);
            if event.details.tracking.is_none() {
                event.details.tracking = self.context.inner.found_tracking(stored_at(&closing.location), file);
                event.details.found = event.details.tracking.is_some();
            }
        }
        event
    }

    async fn record_download(&self, closing: &Closing, error: Option<&VfsError>) {
        let mut event = self.download_event(FileVerb::Downloaded, closing, error);
        event.details.sha256 = self.download_hash(&event).await;
        self.context.emit(event);
    }

    /// Returns the hash of the file, if files are hashed and the client has read all of it.
    async fn download_hash(&self, event: &FileOperation) -> Option<String> {
        let attributes = self.file.open_result().attributes.as_ref()?;
        let prefix = self.download_hash.as_ref()?.prefix_if_complete(attributes.size)?;
        self.context
            .inner
            .complete_hash(self.file.clone(), attributes, prefix, event)
            .await
    }
}
