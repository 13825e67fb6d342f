//! Applies the changes of an edit to the current version of the file, and replaces exactly that version.

use std::sync::Arc;
use std::time::Duration;

use argosy_storage::{Committed, Location, Policy, Precondition, Published, WritableFile};
use argosy_util::backoff;
use argosy_util::error::Message;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::changes::{Piece, Source};
use super::draft::{Draft, is_same_version, no_remote_edits};
use crate::limits::{FILL_BYTES, MAX_ATTEMPTS, MAX_EDIT_ATTEMPTS, SMALL_EDIT_BYTES};
use crate::{AttributeChange, OpenOptions, VfsError};

/// The delays between two attempts grow from the first of these to the second.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(5);
const MAX_RETRY_DELAY: Duration = Duration::from_millis(200);

/// The result of one attempt to publish.
enum Attempt {
    Published(Box<Published>),
    /// Nothing was published, possibly because another client has changed the file.
    Failed(VfsError),
}

impl Draft {
    /// Publishes the changes on the client's request, before it closes the file.
    pub async fn sync(&mut self) -> Result<(), VfsError> {
        if self.is_remote() && !self.changes.is_empty() && !self.changes.is_replacement() {
            return self.require(Err(no_remote_edits()));
        }
        self.publish().await
    }

    /// Makes the changes durable and visible. After an error they are discarded, and the edit has failed.
    pub fn publish(&mut self) -> BoxFuture<'_, Result<(), VfsError>> {
        async move {
            self.check_not_failed()?;
            if self.changes.is_empty() {
                return Ok(());
            }

            let _turn = self.context.inner.edits.take_turn(&self.location()).await;
            let is_replacement = self.changes.is_replacement();
            let result = self.publish_with_retries().await;
            self.close_base();

            if let Ok(published) = &result {
                self.quota.settle(published).await;
            } else if let Err(VfsError::Io(_)) = result {
                self.quota.request_scan();
            }

            self.discard().await;
            self.deferred = AttributeChange::default();

            let published = self.require(result)?;
            let inner = &self.context.inner;
            let storage = &published.location.mounted.storage.name;
            inner.health.record_upload_success(storage, &inner.journal);

            self.context.renew_allowance(&published.attributes);
            self.base = published.attributes.clone();
            if is_replacement || published.replaced_size.is_none() || self.unreported.is_some() {
                self.unreported = Some(published);
            }
            Ok(())
        }
        .boxed()
    }

    async fn publish_with_retries(&mut self) -> Result<Box<Published>, VfsError> {
        // A replacement stays at its name if another client renames the old file.
        if let Some(prefix) = &self.prefix
            && self.changes.is_replacement()
        {
            let started_at = &prefix.file.open_result().location;
            let mut status = self.status.lock();
            if status.location.path != started_at.path {
                status.location = started_at.clone();
            }
        }

        self.context.recheck_allowance().boxed().await?;

        let mut exists = self.refresh().await?;
        let mut failures_without_change = 0;
        for attempt in 0..MAX_EDIT_ATTEMPTS {
            if !exists && !self.changes.is_replacement() {
                if self.changes.contiguous_len() < self.base.size.max(1) {
                    return Err(VfsError::deleted_while_open());
                }
                self.changes.record_size(self.base.size, self.size());
            }

            if exists && self.cutting_size().is_some_and(|size| size.conflicts_with(&self.base)) {
                return Err(VfsError::changed_since_resize());
            }

            let location = self.location();
            let replaced = exists.then_some(self.base.size);
            self.quota.hold_result(&location, replaced, self.size()).await?;
            if let Some(prefix) = self.take_complete_prefix(&location) {
                return self.commit_prefix(&*prefix).await;
            }

            let error = match self.publish_copy(&location).await? {
                Attempt::Published(published) => return Ok(published),
                Attempt::Failed(error) => error,
            };

            tokio::time::sleep(backoff::jittered(FIRST_RETRY_DELAY, MAX_RETRY_DELAY, attempt)).await;
            let previous = self.base.clone();
            exists = self.refresh().await?;

            if exists && is_same_version(&previous, &self.base) {
                failures_without_change += 1;
                let may_pass = matches!(error, VfsError::Exists | VfsError::Busy(_));
                if !may_pass || failures_without_change > 2 * MAX_ATTEMPTS {
                    return Err(error);
                }
            } else {
                failures_without_change = 0;
            }
        }

        Err(VfsError::Busy(Message::hinted(
            "other clients keep changing the file, so this change was not made",
            "try again",
        )))
    }

    /// Returns the prefix if it is the whole result, and should be published without a copy.
    fn take_complete_prefix(&mut self, location: &Location) -> Option<Arc<dyn WritableFile>> {
        let prefix = self.prefix.as_ref()?;
        let whole = Piece {
            source: Source::Prefix,
            offset: 0,
            length: prefix.length,
        };
        let is_whole = self.size() == prefix.length && self.changes.piece(self.base.size, 0..prefix.length) == whole;
        let is_in_place = prefix.file.open_result().location.path == location.path;
        // Publish a small edit as a copy, because only a copy can be made again if another client extends the file at
        // the last moment.
        let prefers_copy = !self.changes.is_replacement() && !self.is_remote() && prefix.length <= SMALL_EDIT_BYTES;
        let prefix = self.prefix.take_if(|_| is_whole && is_in_place && !prefers_copy)?;
        Some(prefix.file)
    }

    async fn commit_prefix(&self, prefix: &dyn WritableFile) -> Result<Box<Published>, VfsError> {
        let size = self.size();
        let is_covered: Precondition = Box::new(move |current| current.is_none_or(|current| current.size <= size));
        self.commit_file(prefix, is_covered).await
    }

    /// Uploads the result, and publishes it unless the file has changed since it was read.
    async fn publish_copy(&mut self, location: &Location) -> Result<Attempt, VfsError> {
        for scratch in self.prefix.iter().chain(&self.log) {
            scratch.file.seal().await?;
        }

        let options = OpenOptions {
            inspect: !self.context.scanners(&location.mounted)?.is_empty(),
            ..super::replacing()
        };

        // The archive gets the file as it was before the first change that has destroyed something.
        let is_archived = !self.has_archived && !self.changes.only_extend(self.base.size);
        let (backend, mut request) = self.transient_request(location);
        request.caller.archiver.take_if(|_| !is_archived);
        let copy = backend.open_for_writing(&request, &options).await?;

        let mut written = self.write_result(&*copy).await;
        if self.newly_encrypted(location).is_some() {
            written = Err(VfsError::Busy(Message::hinted(
                "the storage has just been encrypted",
                "try again",
            )));
        }

        if let Err(error) = written {
            copy.release(false).await;
            return Ok(Attempt::Failed(error));
        }

        let base = self.base.clone();
        let is_unchanged: Precondition =
            Box::new(move |current| current.is_some_and(|current| is_same_version(current, &base)));
        match self.commit_file(&*copy, is_unchanged).await {
            Ok(published) => {
                self.has_archived |= is_archived;
                Ok(Attempt::Published(published))
            }
            Err(error @ (VfsError::Exists | VfsError::Busy(_))) => Ok(Attempt::Failed(error)),
            // Do not retry after any other error. The copy may have been published, and another attempt would repeat an
            // append.
            Err(error) => Err(error),
        }
    }

    async fn write_result(&mut self, copy: &dyn WritableFile) -> Result<(), VfsError> {
        // This also reads the header of a file that the changes seem to cover, since its size may depend on that.
        let mut copyable = None;
        if !self.changes.is_replacement() {
            copyable = Some(self.open_base().await?);
        }

        if self.cutting_size().is_some_and(|size| size.conflicts_with(&self.base)) {
            return Err(VfsError::changed_since_resize());
        }

        let size = self.size();
        let mut position = 0;
        while position < size {
            self.context.check_active()?;
            let mut piece = self.changes.piece(self.base.size, position..size);
            if let (Source::Base, Some(base)) = (piece.source, &copyable) {
                match copy.copy_from(&**base, position, position, piece.length).await? {
                    Some(copied @ 1..) => {
                        position += copied;
                        continue;
                    }
                    _ => copyable = None,
                }
            }

            piece.length = piece.length.min(FILL_BYTES);
            copy.write_at(position, self.read_piece(piece).await?).await?;
            position += piece.length;
            tokio::task::yield_now().await;
        }

        Ok(())
    }

    /// Scans and publishes `file`. Unless it is a replacement, `precondition` must accept the file that it replaces.
    async fn commit_file(
        &self,
        file: &dyn WritableFile,
        precondition: Precondition,
    ) -> Result<Box<Published>, VfsError> {
        let prepare = async {
            self.context.check_retry_size(self.size()).await?;

            if self.deferred != AttributeChange::default() {
                file.set_attributes(&self.deferred).await?;
            }

            if !self.changes.is_replacement() {
                file.set_precondition(precondition)?;
            } else if let Some(size) = self.cutting_size() {
                let (backend, _) = self.own_request(&self.location());
                // The precondition guards against concurrent edits. It is not needed without a quorum, when nobody can
                // edit the file.
                if backend.check_conditions_available().await.is_ok() {
                    file.set_precondition(Box::new(move |current| {
                        current.is_none_or(|current| !size.conflicts_with(current))
                    }))?;
                }
            }

            let mut upload = self.context.clone();
            upload.tracking = upload.new_tracking();
            upload.scan(file).await?;
            self.check_not_failed()
        };

        if let Err(error) = prepare.await {
            file.fail(&error);
            file.release(false).await;
            return Err(error);
        }

        let location = self.location();
        let races = self.context.check_races(&[&location]);
        let Committed::Published(mut published) = file.commit().await? else {
            return Err(VfsError::Io("the storage did not publish the edited file".into()));
        };
        if let Some(races) = races {
            races.finish();
        }

        published.location = location;
        Ok(published)
    }
}
