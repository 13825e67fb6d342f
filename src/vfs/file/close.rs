//! Closes or aborts an open file and records the transfer event.
//!
//! Publishing is implemented in `staged`.

use std::sync::atomic::Ordering;

use argosy_events::{ArrivalRoute, FileOperation, FileVerb};
use argosy_model::path::VirtualPath;

use super::OpenFileInner;
use crate::content_hash::{FileVersion, PrefixHash};
use crate::resolve::MountedPath;
use crate::{Attributes, VfsError};

/// How the writing through a handle ended.
#[derive(Clone, Copy)]
enum Ending<'a> {
    /// The upload was published with these attributes. Only its last writer completes it.
    Published {
        attributes: &'a Attributes,
        is_complete: bool,
    },
    /// The changes, if any, were made in place.
    Edited,
    /// The file is not complete. The verb says whether the client is expected to continue.
    Unfinished(FileVerb),
}

impl OpenFileInner {
    /// Commits and closes the file. Returns the attributes of the published upload, if there was one. Runs on the pool.
    pub(crate) fn commit(&self) -> Result<Option<Attributes>, VfsError> {
        let result = self.finish();
        self.io_state.closed.store(true, Ordering::SeqCst);
        let is_complete = self.release_writer();
        let ending = match &result {
            Ok(Some(attributes)) => Ending::Published {
                attributes,
                is_complete,
            },
            Ok(None) => Ending::Edited,
            Err(_) => Ending::Unfinished(FileVerb::UploadAborted),
        };
        self.record_transfer(ending, result.as_ref().err());
        result
    }

    /// Closes an upload without publishing it, and records it with `verb`. Runs on the pool.
    pub(crate) fn close(&self, verb: FileVerb) {
        self.io_state.closed.store(true, Ordering::SeqCst);
        self.release_writer();
        self.record_transfer(Ending::Unfinished(verb), None);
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

    /// Releases this handle's write access and returns whether it was the last writer of an upload. If so, interrupts
    /// the upload unless it was published.
    fn release_writer(&self) -> bool {
        let (Some(staged), Some(_)) = (&self.staged, &self.write_permission) else {
            return false;
        };
        if !staged.drop_writer() {
            return false;
        }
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
        true
    }

    /// Returns the file's current path, as requested and with symbolic links resolved.
    fn location(&self) -> (MountedPath, VirtualPath) {
        match &self.staged {
            Some(staged) => {
                let state = staged.read();
                (state.mounted.clone(), state.path.clone())
            }
            None => (self.mounted.clone(), self.path.clone()),
        }
    }

    /// Returns whether closing the file would have to read it to complete its hash.
    pub(crate) fn needs_read_back(&self) -> bool {
        if self.write_permission.is_none() {
            return self
                .downloaded_prefix()
                .is_some_and(|(prefix, file)| prefix.length() < file.size);
        }
        if self.upload().is_none() {
            return self.context.inner.hashes_files();
        }
        let hashed = self.upload_hash().map(|hash| hash.lock().length());
        hashed.is_some_and(|hashed| !self.attributes().is_ok_and(|file| file.size == hashed))
    }

    /// Returns the hash so far and the file's attributes, if files are hashed and the client has read all of it.
    fn downloaded_prefix(&self) -> Option<(PrefixHash, &Attributes)> {
        let attributes = self.attributes_at_open.as_ref()?;
        let prefix = self.download_hash.as_ref()?.prefix_if_complete(attributes.size)?;
        Some((prefix, attributes))
    }

    fn complete_hash(&self, prefix: PrefixHash, attributes: &Attributes, event: &FileOperation) -> Option<String> {
        let file = FileVersion {
            mounted: &self.mounted,
            fd: self.write_fd(),
            attributes,
        };
        self.context.inner.complete_hash(&file, prefix, event)
    }

    fn record_transfer(&self, ending: Ending<'_>, error: Option<&VfsError>) {
        let (read, written) = self.bytes_transferred();
        let is_whole_file = self.upload().is_some() && !self.is_undecided();
        let tried_to_write = written > 0 || matches!(error, Some(VfsError::Interrupted(_)));
        let is_upload =
            self.write_permission.is_some() && (is_whole_file || tried_to_write || self.read_permission.is_none());
        if !is_upload {
            return self.record_download(read, error);
        }
        if matches!(ending, Ending::Unfinished(FileVerb::UploadAppended)) && written == 0 {
            return;
        }
        self.record_upload(ending, written, error);
        // Record the download too. Otherwise writing a single byte would hide that the whole file was read.
        if read > 0 {
            self.record_download(read, None);
        }
    }

    fn record_upload(&self, ending: Ending<'_>, written: u64, error: Option<&VfsError>) {
        let (context, (mounted, path)) = (&self.context, self.location());
        let (verb, attributes) = match ending {
            Ending::Published { attributes, .. } => (FileVerb::Uploaded, Some(attributes.clone())),
            Ending::Edited => (FileVerb::Edited, self.attributes().ok()),
            Ending::Unfinished(verb) => (verb, None),
        };
        let mut event = context.describe_resolved(verb, &mounted, &path, error);
        event.bytes = written;
        let Some(attributes) = attributes else {
            return context.emit(event);
        };
        event.details.size = Some(attributes.size);
        let (is_complete, route, prefix) = match ending {
            Ending::Published { is_complete, .. } => {
                let prefix = self.upload_hash().map(|hash| hash.lock().take());
                (is_complete, ArrivalRoute::Upload, prefix)
            }
            _ => {
                // An edit that reaches the end may be the rest of an upload, or a replacement that was not truncated.
                let end = self.io_state.written_end.load(Ordering::Relaxed);
                let is_complete = written > 0 && (self.append || end >= attributes.size);
                let prefix = (is_complete && context.inner.hashes_files()).then(PrefixHash::default);
                (is_complete, ArrivalRoute::Edit, prefix)
            }
        };
        event.details.sha256 = prefix.and_then(|prefix| self.complete_hash(prefix, &attributes, &event));
        let arrival = (is_complete && context.is_final_name(&path)).then(|| event.clone());
        context.emit(event);
        if let Some(arrival) = arrival {
            let source = self.io_state.copied_from.get();
            context.emit_arrival(arrival, source.map_or(route, |_| ArrivalRoute::Copy), source);
        }
    }

    fn record_download(&self, read: u64, error: Option<&VfsError>) {
        let size = self.attributes_at_open.as_ref().map(|attributes| attributes.size);
        let expected = self.io_state.expected_bytes.get().copied().or(size);
        let aborted = !self.io_state.closed.load(Ordering::SeqCst) && expected.is_some_and(|expected| read < expected);
        let verb = match aborted {
            true => FileVerb::DownloadAborted,
            false => FileVerb::Downloaded,
        };
        let (mounted, path) = self.location();
        let mut event = self.context.describe_resolved(verb, &mounted, &path, error);
        (event.bytes, event.details.size) = (read, size);
        if let Some((prefix, attributes)) = self.downloaded_prefix() {
            event.details.sha256 = self.complete_hash(prefix, attributes, &event);
        }
        self.context.emit(event);
    }
}

impl Drop for OpenFileInner {
    /// Aborts the transfer unless the file was closed. The owner ensures that this runs on the pool.
    fn drop(&mut self) {
        if !self.io_state.closed.load(Ordering::SeqCst) {
            self.release_writer();
            // Protocols that do not close a file after a rejected write also end up here.
            let failed = self.write_permission.as_ref().and_then(|_| self.stored_error().clone());
            self.record_transfer(Ending::Unfinished(FileVerb::UploadAborted), failed.as_ref());
        }
    }
}
