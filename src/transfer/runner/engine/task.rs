//! Carries out the work for one source path, and reports the outcome.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use argosy_api::transfers::{FileAction, FileState};
use argosy_delivery::{FaultKind, Fenced, Hold, Outcome, Record, Records, Source, Stage};
use argosy_events::tracking::Tracking;
use argosy_events::{Event, EventOutcome, FileOrigin, TransferredFile};
use argosy_model::catalog::{AfterDelivery, Listings};
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_util::backoff;
use argosy_vfs::FileVersion;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::attempt::Attempt;
use super::batch::{Batch, Member};
use super::config::Config;
use super::ledger::{FileDetails, FileKey, FileRow};
use super::queue::{Dependency, Work};
use super::tracking::ResendOrder;
use super::{TransferRun, outage_delay};
use crate::endpoint::{
    Handle, decode_version, encode_version, file_attributes, is_migrated, is_read_once, is_time_set,
};
use crate::schedule::StateError;
use crate::select::SourceFile;

/// The version of a file that has not been looked at.
const NO_VERSION: FileVersion = FileVersion {
    size: 0,
    modified: UnixMillis(0),
    identity: 0,
};

/// Does `work` for the active path `key`. An error must end the run.
pub(super) fn run(
    run: Arc<TransferRun>,
    config: Arc<Config>,
    key: FileKey,
    work: Work,
) -> BoxFuture<'static, Result<(), StateError>> {
    Box::pin(async move {
        let task = Task {
            run: &run,
            config: &config,
            key,
        };
        let delay = match work {
            Work::Deliver(file) => task.deliver(file).boxed().await?,
            Work::Batch(batch) => task.deliver_batch(&batch).boxed().await?,
            Work::Settle(work) => task.settle(&work.0, work.1).boxed().await?,
            Work::Resume => task.resume().await?,
            Work::Sweep(path, id) => task.sweep(path, &id).await?,
            Work::Change(action, reply) => {
                return task
                    .change(action)
                    .await
                    .map(|is_changed| task.reply(reply, is_changed));
            }
            Work::Resend(order, reply) => {
                return task
                    .resend(*order)
                    .await
                    .map(|is_changed| task.reply(reply, is_changed));
            }
        };
        report_salvaged(&run, &config);
        let is_idle = {
            let queue = &mut run.state.lock().queue;
            queue.finish(key, delay);
            queue.active.is_empty() && queue.retries.is_empty() && queue.queued() == 0
        };
        // The files that met an outage may have failed or been withdrawn, and then nothing would notice its end.
        if is_idle {
            let outages: Vec<_> = run.state.lock().queue.outages.keys().cloned().collect();
            let ended = outages.iter().filter(|dependency| **dependency != Dependency::Scan);
            ended.for_each(|dependency| run.note_available(dependency));
        }
        Ok(())
    })
}

/// Tells an operator about the downloads that were not delivered, and that their server may not give out again.
fn report_salvaged(run: &TransferRun, config: &Config) {
    for (path, size, copy) in run.endpoints.take_salvaged() {
        let reason = format!(
            "the file was replaced or removed during its download, or did not have its reported size; the download is in {} \
             on this node; if the server gives each file out once, set `read_once`, and if its sizes are wrong, `ignore_sizes`",
            copy.display()
        );
        run.record_loss(config.source_storage(), path, size, reason);
    }
}

/// Returns the files of an abandoned batch that must stay together, because a server has given one out for the only time.
pub(super) async fn rescue_batch(
    run: &TransferRun,
    config: &Config,
    batch: &Batch,
) -> Result<Option<Batch>, StateError> {
    let mut members = Vec::new();
    let mut has_copies = false;
    for member in &batch.members {
        let attempt = Attempt::for_member(run, config, config.source_endpoint()?, member);
        has_copies |= attempt.source.copied_version().await?.is_some();
        members.extend(attempt.is_unchanged().await?.then(|| member.clone()));
    }
    Ok(has_copies.then(|| Batch {
        members,
        ..batch.clone()
    }))
}

/// The work for one path. Methods that return a duration return the delay before the next attempt, should one be needed.
struct Task<'a> {
    run: &'a TransferRun,
    config: &'a Config,
    key: FileKey,
}

impl<'a> Task<'a> {
    /// Returns an attempt at the recorded version, if there is one.
    async fn load(&self) -> Result<Option<Attempt<'a>>, StateError> {
        if !self.run.state.lock().queue.has_record(self.key) {
            return Ok(None);
        }
        let Some(FileRow { file: info, record }) = self.run.ledger.file(self.key).await? else {
            return Err("the record of a file is missing; another node may have taken over".into());
        };
        let configured = self.config.endpoints.get(&info.storage).cloned();
        let Some(endpoint) = configured.or_else(|| self.run.endpoint(&(self.run.node.views)(), &info.storage)) else {
            // The source was edited, and the previous storage has since been deleted.
            self.run.ledger.save_file(self.key, None).await?;
            self.run.state.lock().queue.set_record(self.key, None);
            return Ok(None);
        };
        let version = decode_version(&record.version).unwrap_or(NO_VERSION);
        let path = info
            .resend
            .as_ref()
            .map_or(&info.path, |resend| &resend.source.location.path);
        let file = SourceFile::with_version(path.clone(), version, info.arrived);
        Ok(Some(Attempt::new(
            self.run,
            self.config,
            endpoint,
            file,
            info,
            Some(record),
        )))
    }

    /// Returns an attempt at a file that has no record, and that scans list under the fingerprint `listed`.
    fn begin(&self, file: SourceFile, listed: u64, tracking: Option<Tracking>) -> Result<Attempt<'a>, StateError> {
        let endpoint = self.config.source_endpoint()?;
        let mut info = FileDetails::new(self.config.source_storage(), &file, listed);
        info.tracking = tracking;
        if is_read_once(endpoint) {
            info.backup = self.config.backup_storage.clone();
        }
        Ok(Attempt::new(self.run, self.config, endpoint.clone(), file, info, None))
    }

    /// Gives `file` the version that a lookup reports, if that is still the listed file. Otherwise returns `false`.
    async fn look_up(&self, file: &mut SourceFile, listed: &mut u64) -> Result<bool, StateError> {
        let endpoint = self.config.source_endpoint()?;
        let spec = &endpoint.storage().spec;
        // The listing is the same as when the file was last found to be different.
        let is_repeated =
            (self.run.state.lock().queue.unstable.get(&self.key)).is_some_and(|last| last.listed == *listed);
        let has_other_time = spec.is_remote()
            && (is_repeated
                || endpoint.capabilities().listings == Listings::Coarse
                || self.run.lookups_differ.load(Ordering::Relaxed));
        // A listing can be outdated. Reading the file shows that too, so an SFTP server is not asked twice.
        if endpoint.capabilities().cheap_open && !has_other_time && !self.config.spec.has_batches() {
            return Ok(true);
        }
        let attributes = match file_attributes(endpoint, &file.path).await {
            Ok(Some(attributes)) => attributes,
            Ok(None) => return Ok(false),
            // The attempt will fail and report it.
            Err(_) => return Ok(true),
        };
        let found = FileVersion::of(&attributes);
        let version = std::mem::replace(&mut file.version, FileVersion::of(&attributes));
        if has_other_time && (found.size == version.size || !spec.capabilities().exact_sizes) {
            self.run.lookups_differ.fetch_or(found != version, Ordering::Relaxed);
            return Ok(true);
        }
        // Clients set the time of a file right after its arrival.
        let is_retimed = (found.size, found.identity) == (version.size, version.identity)
            && (file.is_announced || is_time_set(&attributes));
        if is_retimed {
            *listed = file.fingerprint();
        }
        Ok(is_retimed || found == version)
    }

    /// Finishes the record of the path, if it has one. Returns the delay if `file` is not to be started.
    async fn finish_earlier(&self, file: &SourceFile, listed: u64) -> Result<Option<Duration>, StateError> {
        // A second round drops the record if the first left it kept or failed.
        for _ in 0..2 {
            let Some(earlier) = self.load().await? else { break };
            let kept = earlier
                .saved
                .lock()
                .clone()
                .filter(|record| record.stage == Stage::Kept);
            // A header names only the last version, so the record of a kept file must follow each migration.
            if let Some(record) = kept
                && is_migrated(
                    self.config.source_endpoint()?,
                    &file.path,
                    file.version,
                    earlier.file.version,
                )
                .await
                    == Ok(true)
            {
                earlier.info.lock().listed = listed;
                earlier
                    .save(Some(&Record {
                        version: encode_version(file.version),
                        ..record
                    }))
                    .await?;
                return Ok(Some(Duration::ZERO));
            }
            if earlier.file.version == file.version || earlier.accept_new_time(listed).boxed().await? {
                self.run.state.lock().queue.set_listed(self.key, listed);
                return Ok(Some(earlier.resume().boxed().await?));
            }
            let delay = earlier.resume().boxed().await?;
            if self.run.state.lock().queue.state(self.key) == Some(FileState::Active) {
                return Ok(Some(delay));
            }
        }
        if self.run.state.lock().queue.has_record(self.key) {
            return Ok(Some(Duration::ZERO));
        }
        if let Some(marker) = file.marker.filter(|marker| self.config.selector.use_marker(*marker)) {
            self.run.save_marker(marker.id).await;
        }
        Ok(None)
    }

    async fn deliver(&self, mut file: SourceFile) -> Result<Duration, StateError> {
        let as_listed = file.clone();
        let mut listed = file.fingerprint();
        if !self.look_up(&mut file, &mut listed).await? {
            // A server of a store that has missed a deletion lists the file until it has caught up.
            let endpoint = self.config.source_endpoint()?;
            if !endpoint.is_remote() && matches!(file_attributes(endpoint, &file.path).await, Ok(None)) {
                return Ok(Duration::ZERO);
            }
            return self.count_change(as_listed).await;
        }
        // The file may have been written again since it was listed.
        if !self.config.selector.is_old_enough(&file) {
            return Ok(Duration::ZERO);
        }
        if let Some(delay) = self.finish_earlier(&file, listed).await? {
            return Ok(delay);
        }
        let tracking = self.run.identify(self.config, &file).boxed().await;
        let version = encode_version(file.version);
        let attempt = self.begin(file, listed, tracking)?;
        attempt.show();
        // Only a record tells a successor where the only copy is.
        if attempt.info.lock().backup.is_some() {
            attempt.save(Some(&Record::new(&version))).await?;
        }
        let outcome = attempt.delivery().start(&version).boxed().await?;
        let has_changed = outcome == Outcome::Gone { incomplete: false };
        let delay = attempt.conclude(outcome).await?;
        if has_changed {
            return self.count_change(as_listed).await;
        }
        self.run.state.lock().queue.unstable.remove(&self.key);
        Ok(delay)
    }

    /// Counts an attempt at a file that was not as it was listed. It has no record, and the next scan may list it again.
    async fn count_change(&self, file: SourceFile) -> Result<Duration, StateError> {
        let retry = &self.config.spec.retry;
        let listed = file.fingerprint();
        let counted = {
            let queue = &mut self.run.state.lock().queue;
            // The next version is announced as well.
            let is_counted = !file.is_announced && !queue.has_record(self.key);
            is_counted
                .then(|| queue.count_unstable(self.key, &file.path, listed))
                .flatten()
                .map(|unstable| {
                    let delay = backoff::jittered(retry.delay.0, retry.max_delay(), unstable.attempts - 1);
                    if unstable.attempts > 1 {
                        unstable.until = Instant::now() + delay;
                    }
                    (unstable.attempts, delay)
                })
        };
        let reason = "the file was not as it was listed, or changed while it was read; raise `stable_for`, or see whether \
                      `argosy storage test --write` suggests an option";
        let tracking = match counted {
            Some((2.., _)) => self.run.identify(self.config, &file).boxed().await,
            _ => None,
        };
        let attempt = self.begin(file, listed, tracking)?;
        match counted {
            None => {}
            // Files do change, and one change is no failure.
            Some((1, _)) => self.run.request_scan(),
            Some((attempts, delay)) if attempts < retry.max_attempts => {
                attempt.record_retry(reason.to_owned(), attempts, delay)
            }
            Some((attempts, _)) => {
                let hold = Some(Hold::Failed);
                let error = Some(reason.to_owned());
                let record = Record {
                    hold,
                    attempts,
                    error,
                    ..Record::new(&encode_version(attempt.file.version))
                };
                attempt.save(Some(&record)).await?;
                attempt.conclude(Outcome::Held(Hold::Failed)).await?;
            }
        }
        Ok(Duration::ZERO)
    }

    async fn deliver_batch(&self, batch: &Batch) -> Result<Duration, StateError> {
        let file = batch.as_file();
        let endpoint = self.config.source_endpoint()?.clone();
        let info = FileDetails {
            is_batch: true,
            tracking: batch
                .is_archive
                .then(|| Tracking::derive(batch.opened_at, batch.path.as_bytes())),
            ..FileDetails::new(&batch.storage, &file, 0)
        };
        let version = encode_version(file.version);
        let attempt = Attempt::new(self.run, self.config, endpoint, file, info, None);
        attempt.show();
        let outcome = attempt.delivery().start(&version).boxed().await?;
        Ok(attempt.conclude(outcome).await?)
    }

    /// Continues from `record` with a file of an archive, unless an earlier run has done that.
    async fn settle(&self, member: &Member, record: Record<Handle>) -> Result<Duration, StateError> {
        let attempt = Attempt::for_member(self.run, self.config, self.config.source_endpoint()?, member);
        if attempt.is_unchanged().await == Ok(false) {
            return Ok(Duration::ZERO);
        }
        if let Some(delay) = self.finish_earlier(&member.file, member.listed).await? {
            return Ok(delay);
        }
        attempt.save(Some(&record)).await?;
        if let Some(batch) = self.run.open_batch()
            && record.hold.is_none()
        {
            (self.run.node.record)(Event::TransferStep {
                origin: FileOrigin::new(member.tracking.as_ref(), &(self.run.node.views)()),
                transfer: self.run.name.clone(),
                storage: batch.storage.clone(),
                storage_path: Some(member.file.path.clone()),
                size: member.file.version.size,
                sha256: String::new(),
                step: "zip",
                detail: format!("delivered in {}", batch.path),
                outcome: EventOutcome::Success,
            });
        }
        Ok(attempt.resume().boxed().await?)
    }

    async fn resume(&self) -> Result<Duration, StateError> {
        let Some(attempt) = self.load().await? else {
            return Ok(Duration::ZERO);
        };
        Ok(attempt.resume().boxed().await?)
    }

    async fn sweep(&self, path: VirtualPath, id: &str) -> Result<Duration, StateError> {
        let attempt = match self.load().await? {
            Some(attempt) => attempt,
            None => self.begin(SourceFile::with_version(path, NO_VERSION, UnixMillis(0)), 0, None)?,
        };
        let record = attempt.saved.lock().clone();
        attempt.delivery().sweep(id, record.as_ref()).await?;
        Ok(self.config.spec.retry.delay.0)
    }

    /// Ends the work for an operator's request.
    fn reply(&self, reply: tokio::sync::oneshot::Sender<()>, is_changed: bool) {
        self.run.state.lock().queue.finish(self.key, Duration::ZERO);
        if is_changed {
            let _ = reply.send(());
        }
    }

    /// Returns whether `order` still applied.
    async fn resend(&self, ResendOrder { row, event, is_retry }: ResendOrder) -> Result<bool, StateError> {
        let is_free = matches!(
            self.run.state.lock().queue.state(self.key),
            None | Some(FileState::Skipped)
        );
        if is_free && !is_retry {
            self.run.ledger.save_file(self.key, Some(&row)).await?;
            self.run.state.lock().queue.set_record(self.key, Some(&row));
        } else if !is_retry || !self.change(FileAction::Retry).boxed().await? {
            return Ok(false);
        }
        (self.run.node.record)(Event::TransferResending {
            file: event,
            copy: format!("{}:{}", row.file.storage, row.file.path),
        });
        Ok(true)
    }

    /// Returns whether `action` still applied to the file.
    async fn change(&self, action: FileAction) -> Result<bool, StateError> {
        let Some(attempt) = self.load().await? else {
            return Ok(false);
        };
        let state = match self.run.state.lock().queue.state(self.key) {
            Some(FileState::Active) => Some(FileState::Retrying),
            state => state,
        };
        let record = attempt.saved.lock().clone();
        let Some(mut record) = record else {
            return Ok(false);
        };
        if !state.is_some_and(|state| action.applies_to(state)) {
            return Ok(false);
        }
        match action {
            FileAction::Retry => {
                record.release();
                attempt.save(Some(&record)).await?;
            }
            FileAction::Skip => {
                attempt.delivery().skip(record).boxed().await?;
                let file = attempt.describe(None);
                let reason = "an administrator skipped the file".to_owned();
                (self.run.node.record)(Event::TransferSkipped { file, reason });
            }
            FileAction::Forget => attempt.save(None).await?,
        }
        Ok(true)
    }
}

impl Attempt<'_> {
    /// Makes the file appear in the status.
    fn show(&self) {
        if let Some(active) = self.run.state.lock().queue.active.get_mut(&self.key) {
            active.shown = Some((self.file.path.clone(), self.run.node.clock.now(), self.progress.clone()));
        }
    }

    /// Returns whether the source is the recorded version with another time, and then records its fingerprint `listed`.
    async fn accept_new_time(&self, listed: u64) -> Result<bool, Fenced> {
        let record = self.saved.lock().clone();
        let Some(record) = record else {
            return Ok(false);
        };
        if !(self.source.sha256().is_some() || self.source.storage().encryption.enabled) {
            return Ok(false);
        }
        if self.source.version(None).await != Ok(Some(record.version.clone())) {
            return Ok(false);
        }
        self.info.lock().listed = listed;
        self.save(Some(&record)).await.map(|()| true)
    }

    async fn resume(&self) -> Result<Duration, Fenced> {
        let Some(record) = self.saved.lock().clone() else {
            return Ok(Duration::ZERO);
        };
        if self.run.state.lock().queue.state(self.key) != Some(FileState::Active) {
            let has_failed = record.hold == Some(Hold::Failed) && record.stage == Stage::Sending;
            let has_progress = record.has_progress();
            let outcome = self.delivery().resume(record).await?;
            // Its server may have deleted it after the download, and an earlier run may have had the only copy.
            let is_remote_source = self.source.storage().is_remote() && !self.is_batch() && self.resend.is_none();
            if has_failed
                && is_remote_source
                && matches!(outcome, Outcome::Gone { .. })
                && (has_progress || self.source.version(None).boxed().await == Ok(None))
            {
                self.run.state.lock().totals.failed += 1;
                self.record_departure("the file had failed, and has left the source before every destination had it");
            }
            return Ok(Duration::ZERO);
        }
        let is_source = self.info.lock().storage == *self.config.source_storage();
        // The file may be from an earlier date, and its only copy is in no listing.
        let is_selected = is_source && (self.config.dated.is_some() || self.config.selector.watches(&self.file.path))
            || self.is_batch()
            || self.resend.is_some()
            || self.source.copied_version().await != Ok(None);
        if !record.has_progress() && !is_selected {
            // An edit has deselected the file.
            self.delivery().skip(record).boxed().await?;
            self.save(None).await?;
            return Ok(Duration::ZERO);
        }
        self.show();
        let outcome = self.delivery().resume(record).boxed().await?;
        self.conclude(outcome).await
    }

    pub(super) fn record_failure(&self, reason: &str, attempts: u32) {
        tracing::warn!(path = %self.file.path, reason, "failed to transfer a file");
        let file = self.describe(None);
        let reason = reason.to_owned();
        (self.run.node.record)(Event::TransferFailed { file, attempts, reason });
    }

    /// Records the failure of a file that is no longer in the source.
    fn record_departure(&self, reason: &str) {
        let mut reason = reason.to_owned();
        if let Some(remote) = self.source.storage().remote() {
            reason += "; a copy may be in transfer-undelivered in the data directory of a node";
            if !remote.read_once {
                reason += "; if the server deletes each file that is downloaded, set `read_once` on its storage";
            }
        }
        self.record_failure(&reason, 0);
    }

    fn record_retry(&self, reason: String, attempts: u32, delay: Duration) {
        let file = self.describe(None);
        let retry_at = self.run.node.clock.now() + delay;
        (self.run.node.record)(Event::TransferRetrying {
            file,
            attempts,
            retry_at,
            reason,
        });
    }

    /// Reports the outcome, and returns the delay before the next attempt.
    async fn conclude(&self, outcome: Outcome) -> Result<Duration, Fenced> {
        let run = self.run;
        let retry = &self.config.spec.retry;
        let record = self.saved.lock().clone();
        if matches!(outcome, Outcome::Retry { .. } | Outcome::Held(_)) {
            self.source.secure_download().boxed().await;
        }
        match outcome {
            Outcome::Removed | Outcome::Kept => self.record_completion(),
            Outcome::Rejected { error } => {
                run.state.lock().totals.failed += 1;
                tracing::warn!(path = %self.file.path, reason = error, "moved a file to the error folder");
                let file = self.describe_moved();
                let attempts = self.earlier_attempts + 1;
                (run.node.record)(Event::TransferFailed {
                    file,
                    attempts,
                    reason: error,
                });
            }
            Outcome::Gone { .. } if self.resend.is_some() => {
                self.record_failure("the remaining copy was changed or removed before it was sent again", 0)
            }
            Outcome::Gone { incomplete: false } if self.is_batch() => {}
            Outcome::Gone { incomplete: false } => {
                // An outdated listing is no news, but a file that leaves after it was tried is.
                let was_tried = self.has_failed_before
                    || self.source.was_opened()
                    || self.progress.copied.load(Ordering::Relaxed) > 0;
                let may_be_lost = self.was_recorded && self.source.storage().is_remote();
                if (was_tried || may_be_lost) && self.source.version(None).await == Ok(None) {
                    run.state.lock().totals.failed += 1;
                    self.record_departure("the file left the source before it was delivered");
                }
            }
            Outcome::Gone { incomplete: true } => {
                run.state.lock().totals.failed += 1;
                self.record_departure("the source changed or was removed before every destination had it");
            }
            Outcome::Held(hold) => {
                run.state.lock().totals.failed += 1;
                if let Some(record) = record
                    && hold == Hold::Failed
                {
                    self.record_failure(record.error.as_deref().unwrap_or_default(), record.attempts);
                }
            }
            Outcome::Retry { attempts, .. } if self.is_interrupted.load(Ordering::Relaxed) => {
                // A file that had not begun is selected again, by the new configuration.
                let has_begun = self.progress.size.load(Ordering::Relaxed) > 0 || attempts > 0;
                let may_have_backup = self.info.lock().backup.is_some() && self.was_recorded;
                let may_have_copy = may_have_backup || self.source.copied_version().boxed().await != Ok(None);
                if !has_begun && !may_have_copy && !record.is_some_and(|record| record.has_progress()) {
                    self.save(None).await?;
                    run.announce(vec![self.file.path.clone()]);
                    run.request_scan();
                }
            }
            Outcome::Retry { fault, .. } if fault.kind == FaultKind::Outage => {
                if !self.has_noted_outage.load(Ordering::Relaxed) {
                    run.note_outage(
                        self.config,
                        Dependency::Source,
                        self.config.source_storage(),
                        &fault.message,
                    );
                }
                let mut state = run.state.lock();
                let outages = state.queue.active.get_mut(&self.key).map_or(1, |active| {
                    active.outages += 1;
                    active.outages
                });
                return Ok(outage_delay(retry, outages));
            }
            Outcome::Retry { fault, attempts } => {
                let delay = backoff::jittered(retry.delay.0, retry.max_delay(), attempts);
                self.record_retry(fault.message, attempts, delay);
                return Ok(delay);
            }
        }
        Ok(Duration::ZERO)
    }

    /// Describes the file together with the place that it was moved to.
    fn describe_moved(&self) -> TransferredFile {
        self.describe(self.source.moved_to().map(|target| (&target.storage, &target.path)))
    }

    fn record_completion(&self) {
        self.run.note_available(&Dependency::Source);
        let action = match self.config.spec.after {
            _ if self.is_batch() || self.resend.is_some() => return,
            AfterDelivery::Keep => "kept",
            AfterDelivery::Delete => "deleted",
            AfterDelivery::Archive => "archived",
            AfterDelivery::Rename => "renamed",
        };
        let file = self.describe_moved();
        (self.run.node.record)(Event::TransferCompleted { file, action });
        let listed = self.info.lock().listed;
        let mut state = self.run.state.lock();
        state.totals.files += 1;
        state.totals.bytes += self.file.version.size;
        if self.config.spec.after != AfterDelivery::Keep {
            state.queue.note_removed(listed);
            state.has_freed_marker |= self.config.spec.source.marker.is_some();
        }
    }
}
