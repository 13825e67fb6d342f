//! Closes or aborts an open file and records the transfer event.
//!
//! Publishing is implemented in `staged`.

use std::sync::atomic::Ordering;

use argosy_events::FileVerb;

use super::OpenFileInner;
use crate::{Attributes, VfsError};

impl OpenFileInner {
    /// Commits and closes the file. Returns the attributes of the published upload, if there was one. Runs on the pool.
    pub(crate) fn commit(&self) -> Result<Option<Attributes>, VfsError> {
        let result = self.finish();
        self.close(FileVerb::Uploaded, result.as_ref().err());
        result
    }

    /// Closes the file at the protocol's request. An upload is recorded with `upload_verb`. Runs on the pool.
    pub(crate) fn close(&self, upload_verb: FileVerb, error: Option<&VfsError>) {
        self.io_state.closed.store(true, Ordering::SeqCst);
        self.release_writer();
        self.record_transfer(upload_verb, error);
    }

    /// Closes a file without a transfer event. Its data was not sent anywhere, and the caller records its own event.
    pub(crate) fn close_unrecorded(&self) {
        self.io_state.closed.store(true, Ordering::SeqCst);
    }

    fn finish(&self) -> Result<Option<Attributes>, VfsError> {
        if self.write_permission.is_none() {
            return Ok(None);
        }
        if let Some(error) = self.stored_error().clone() {
            return Err(error);
        }
        if self.is_undecided() {
            self.check_permission(self.write_permission.as_ref())?;
            self.apply_rewrite()?;
        }
        if let Some(staged) = self.upload() {
            let context = self.context.for_new_operation();
            // The limit may have been lowered since, and the data retained from an interrupted upload may exceed it.
            if context.access()?.max_upload_size(&context.session.service).is_some() {
                let size = self.attributes()?.size;
                context
                    .check_upload_size(size)
                    .inspect_err(|error| staged.fail(error))?;
            }
            return staged.commit(&context).map(Some);
        }
        self.check_permission(self.write_permission.as_ref())?;
        let changed =
            self.io_state.written.load(Ordering::Relaxed) > 0 || self.io_state.resized.load(Ordering::Relaxed);
        if self.is_strict() && changed {
            self.sync()?;
        }
        Ok(None)
    }

    /// Releases this handle's write access. If it was the last writer of an unpublished upload, interrupts the upload.
    fn release_writer(&self) {
        let (Some(staged), Some(_)) = (&self.staged, &self.write_permission) else {
            return;
        };
        if staged.drop_writer() {
            let failed = self.stored_error().clone();
            if let Some(error) = failed {
                // An upload that must not be published must not be resumable either.
                staged.fail(&error);
            }
            let view = (self.context.inner.view)();
            let storage = view.storages.get(&staged.storage);
            let keep = storage.map_or(self.mounted.storage.spec.keep_partial_uploads, |storage| {
                storage.spec.keep_partial_uploads
            });
            // An upload into a staged folder is discarded with that folder.
            staged.interrupt(
                &self.context,
                keep && self.context.staged_dir_at(&self.mounted.path).is_none(),
            );
        }
    }

    fn record_transfer(&self, upload_verb: FileVerb, error: Option<&VfsError>) {
        let io_state = &self.io_state;
        let written = io_state.written.load(Ordering::Relaxed);
        let read = io_state.read.load(Ordering::Relaxed);
        let is_whole_file = self.upload().is_some() && !self.is_undecided();
        let tried_to_write = written > 0 || matches!(error, Some(VfsError::Interrupted(_)));
        let is_upload =
            self.write_permission.is_some() && (is_whole_file || tried_to_write || self.read_permission.is_none());
        let expected = io_state
            .expected_bytes
            .get()
            .or(self.attributes_at_open.as_ref().map(|attributes| &attributes.size));
        let aborted = !io_state.closed.load(Ordering::SeqCst) && expected.is_some_and(|expected| read < *expected);
        let download_verb = match aborted {
            true => FileVerb::DownloadAborted,
            false => FileVerb::Downloaded,
        };
        let (verb, bytes) = match is_upload {
            true => (upload_verb, written),
            false => (download_verb, read),
        };
        if verb == FileVerb::UploadAppended && bytes == 0 {
            return;
        }
        let path = match &self.staged {
            Some(staged) => staged.read().mounted.path.clone(),
            None => self.mounted.path.clone(),
        };
        self.context.record(verb, &path, None, bytes, error);
        // Record the download too. Otherwise writing a single byte would hide that the whole file was read.
        if is_upload && read > 0 {
            self.context.record(download_verb, &path, None, read, None);
        }
    }
}

impl Drop for OpenFileInner {
    /// Aborts the transfer unless the file was closed. The owner ensures that this runs on the pool.
    fn drop(&mut self) {
        if !self.io_state.closed.load(Ordering::SeqCst) {
            self.release_writer();
            // Protocols that do not close a file after a rejected write also end up here.
            let failed = self.write_permission.as_ref().and_then(|_| self.stored_error().clone());
            self.record_transfer(FileVerb::UploadAborted, failed.as_ref());
        }
    }
}
