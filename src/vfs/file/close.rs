//! How the use of an open file ends: in order or not, and what the journal is told of it.
//!
//! How an upload is published is left to `staged`.

use std::sync::atomic::Ordering;

use argosy_events::FileVerb;

use super::OpenFileInner;
use crate::{Attributes, VfsError};

impl OpenFileInner {
    /// The end in order, with the attributes of the upload that it published, if it was one; runs on the pool.
    pub(crate) fn commit(&self) -> Result<Option<Attributes>, VfsError> {
        let result = self.finish();
        self.end(FileVerb::Uploaded, result.as_ref().err());
        result
    }

    /// The end that the protocol has seen; of an upload it is told as `upload`. Runs on the pool.
    pub(crate) fn end(&self, upload: FileVerb, error: Option<&VfsError>) {
        self.counts.ended.store(true, Ordering::SeqCst);
        self.let_go();
        self.record_end(upload, error);
    }

    /// The end of a file that was only looked into: its bytes went nowhere, and who looked has recorded it.
    pub(crate) fn end_unrecorded(&self) {
        self.counts.ended.store(true, Ordering::SeqCst);
    }

    fn finish(&self) -> Result<Option<Attributes>, VfsError> {
        if self.writes.is_none() {
            return Ok(None);
        }
        if let Some(error) = self.failed().clone() {
            return Err(error);
        }
        if let Some(staged) = &self.staged {
            let asker = self.asker.anew();
            // The limit may have fallen since, and what was kept of an interrupted upload may be above it.
            if asker.access()?.max_upload_size(&asker.session.service).is_some() {
                let size = self.attributes()?.size;
                asker.may_hold(size).inspect_err(|error| staged.fail(error))?;
            }
            return staged.commit(&asker).map(Some);
        }
        self.judge(self.writes.as_ref())?;
        let changed = self.counts.written.load(Ordering::Relaxed) > 0 || self.counts.resized.load(Ordering::Relaxed);
        if self.is_strict() && changed {
            self.sync()?;
        }
        Ok(None)
    }

    /// This handle writes no more; an upload that nobody else writes and that is not published is interrupted.
    fn let_go(&self) {
        let (Some(staged), Some(_)) = (&self.staged, &self.writes) else {
            return;
        };
        if staged.drop_writer() {
            let failed = self.failed().clone();
            if let Some(error) = failed {
                // Nobody is to go on with what may not be finished.
                staged.fail(&error);
            }
            let view = (self.asker.inner.view)();
            let storage = view.storages.get(&staged.storage);
            let keep = storage.map_or(self.place.storage.spec.keep_partial_uploads, |storage| {
                storage.spec.keep_partial_uploads
            });
            // What goes into a folder that is not finished goes with it.
            staged.interrupt(&self.asker, keep && self.asker.unseen_at(&self.place.path).is_none());
        }
    }

    fn record_end(&self, upload: FileVerb, error: Option<&VfsError>) {
        let counts = &self.counts;
        let written = counts.written.load(Ordering::Relaxed);
        let read = counts.read.load(Ordering::Relaxed);
        let uploads = self.writes.is_some() && (self.staged.is_some() || written > 0 || self.reads.is_none());
        let wanted = counts.wanted.get().or(self.found.as_ref().map(|found| &found.size));
        let broke_off = !counts.ended.load(Ordering::SeqCst) && wanted.is_some_and(|wanted| read < *wanted);
        let download = match broke_off {
            true => FileVerb::DownloadAborted,
            false => FileVerb::Downloaded,
        };
        let (verb, bytes) = match uploads {
            true => (upload, written),
            false => (download, read),
        };
        if verb == FileVerb::UploadContinued && bytes == 0 {
            return;
        }
        let path = match &self.staged {
            Some(staged) => staged.read().place.path.clone(),
            None => self.place.path.clone(),
        };
        self.asker.record(verb, &path, None, bytes, error);
        // Else one byte written would hide that all the others were fetched.
        if uploads && read > 0 {
            self.asker.record(download, &path, None, read, None);
        }
    }
}

impl Drop for OpenFileInner {
    /// The end out of order. The owner sees to it that this happens on the pool.
    fn drop(&mut self) {
        if !self.counts.ended.load(Ordering::SeqCst) {
            self.let_go();
            // Protocols that do not close a file after a refused write end here too.
            let failed = self.writes.as_ref().and_then(|_| self.failed().clone());
            self.record_end(FileVerb::UploadAborted, failed.as_ref());
        }
    }
}
