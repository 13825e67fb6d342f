//! Carries out the work for one source path.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use argosy_api::transfers::{FileAction, FileState};
use argosy_delivery::{Outcome, Record, Records, Source};
use argosy_events::tracking::Tracking;
use argosy_events::{Event, EventOutcome, FileOrigin};
use argosy_model::catalog::{Listings, StoragePath};
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_storage::Restriction;
use argosy_storage::identity::{Evidence, Verdict, compare};
use argosy_vfs::FileVersion;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::TransferRun;
use super::attempt::Attempt;
use super::batch::{Batch, Member};
use super::config::Config;
use super::ledger::{FileDetails, FileKey, FileRow};
use super::queue::{Instability, Work};
use super::release::ReleaseOrder;
use super::renames::{History, UploadKey};
use super::tracking::ResendOrder;
use crate::endpoint::identity::find;
use crate::endpoint::{Handle, Salvaged, decode_version};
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
            Work::Refuse(work) => task.refuse(work.0, work.1).boxed().await?,
            Work::Batch(batch) => task.deliver_batch(&batch).boxed().await?,
            Work::Settle(work) => task.settle(&work.0, work.1).boxed().await?,
            Work::Resume => task.resume().await?,
            Work::Sweep(path, id) => task.sweep(path, &id).await?,
            Work::Change(action, actor, reply) => {
                return task
                    .change(action, actor)
                    .await
                    .map(|is_changed| task.reply(reply, is_changed));
            }
            Work::Release(order, reply) => {
                return task
                    .release(*order)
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
        run.queue.finish(key, delay);
        run.end_outages_without_files();

        Ok(())
    })
}

/// Tells an operator about the downloads that were not delivered, and that their server may not give out again.
fn report_salvaged(run: &TransferRun, config: &Config) {
    for Salvaged { source, size, copy } in run.endpoints.take_salvaged() {
        let reason = format!(
            "the file was replaced or removed before it was delivered, or did not have its reported size; the \
             download is in {copy}; {}; {}",
            Restriction::ReadOnce.hint(),
            Restriction::WrongSizes.hint()
        );
        run.record_loss(config, StoragePath::new(config.source_storage(), &source), size, reason);
    }
}

pub(super) fn loop_reason(output: &StoragePath) -> String {
    format!(
        "the transfer itself has written this file as {output}, which is in its source; change one of the folders, \
         and move the file away"
    )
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
        if attempt.is_unchanged().await? {
            members.push(member.clone());
        } else if member.copy.is_some() && attempt.source.version(None).await?.is_none() {
            let reason = Restriction::ReadOnce.message("the file left the source before its batch was delivered");
            run.record_loss(
                config,
                StoragePath::new(&batch.storage, &member.file.path),
                member.file.version.size,
                reason.to_string(),
            );
        }

        has_copies |= attempt.source.copies().has_only_copy().await?;
    }

    Ok(has_copies.then(|| Batch {
        members,
        ..batch.clone()
    }))
}

/// What a lookup says about a listed file.
enum Lookup {
    /// It is the listed file. Its version can differ, and `listed` is the fingerprint under which scans now list it.
    Same {
        version: FileVersion,
        listed: u64,
    },
    Different,
    Missing,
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
        if !self.run.queue.has_record(self.key) {
            return Ok(None);
        }

        let Some(FileRow {
            file: details,
            mut record,
        }) = self.run.ledger.file(self.key).await?
        else {
            return Err("the record of a file is missing; another node may have taken over".into());
        };

        let configured = self.config.endpoints.get(&details.storage).cloned();
        let Some(endpoint) = configured.or_else(|| self.run.endpoint(&(self.run.node.views)(), &details.storage))
        else {
            // Drop the record, because the source was edited and the record's storage has since been deleted.
            self.run.save_file(self.key, None).await?;
            self.run.endpoints.release_names(&record);
            return Ok(None);
        };

        if details.resend.is_some() {
            self.run
                .follow_archived_copy(&endpoint, &details, &mut record)
                .boxed()
                .await;
        }

        let version = decode_version(&record.version).unwrap_or(NO_VERSION);
        let path = details
            .resend
            .as_ref()
            .map_or(&details.path, |resend| &resend.source.location.path);
        let file = SourceFile::with_version(path.clone(), version, details.arrived);

        Ok(Some(Attempt::new(
            self.run,
            self.config,
            endpoint,
            file,
            details,
            Some(record),
        )))
    }

    /// Returns an attempt at a file that has no record, and that scans list under the fingerprint `listed`.
    fn begin(&self, file: SourceFile, listed: u64, tracking: Option<Tracking>) -> Result<Attempt<'a>, StateError> {
        let details = self.details(&file, listed, tracking)?;
        self.begin_with(file, details)
    }

    fn details(&self, file: &SourceFile, listed: u64, tracking: Option<Tracking>) -> Result<FileDetails, StateError> {
        let mut details = FileDetails::new(self.config.source_storage(), file, listed);
        details.tracking = tracking;
        details.copy = self.config.new_copy_address(self.run, self.config.source_endpoint()?)?;
        Ok(details)
    }

    fn begin_with(&self, file: SourceFile, details: FileDetails) -> Result<Attempt<'a>, StateError> {
        let endpoint = self.config.source_endpoint()?.clone();
        Ok(Attempt::new(self.run, self.config, endpoint, file, details, None))
    }

    /// Checks `file`, because a listing can be outdated.
    async fn look_up(&self, file: &SourceFile) -> Result<Lookup, StateError> {
        let endpoint = self.config.source_endpoint()?;
        let storage = endpoint.capabilities();

        let mut listed = file.fingerprint();
        let as_listed = Lookup::Same {
            version: file.version,
            listed,
        };

        let is_coarse = endpoint.is_remote()
            && (storage.listings == Listings::Coarse
                || self.run.lookups_differ.load(Ordering::Relaxed)
                || self.run.queue.was_unstable(self.key, listed));
        // Skip the lookup where opening is cheap, because reading the file checks its version too.
        if storage.cheap_open && !is_coarse && !self.config.spec.has_batches() {
            return Ok(as_listed);
        }

        let found = match find(endpoint, &file.path, file.version).await {
            Ok(Some(found)) => found,
            Ok(None) => return Ok(Lookup::Missing),
            // If the lookup fails, continue with the listed version. The attempt will meet the same error and report it.
            Err(_) => return Ok(as_listed),
        };

        let evidence = if is_coarse {
            Evidence::ListedCoarsely
        } else {
            Evidence::Listed {
                is_announced: file.is_announced,
            }
        };
        if compare(file.version, evidence, found, storage) != Verdict::Same {
            return Ok(Lookup::Different);
        }

        let version = found.version;
        if is_coarse {
            self.run
                .lookups_differ
                .fetch_or(version != file.version, Ordering::Relaxed);
        } else {
            listed = SourceFile {
                version,
                ..file.clone()
            }
            .fingerprint();
        }

        Ok(Lookup::Same { version, listed })
    }

    /// Finishes the record of the path, if it has one. Returns the delay if `file` is not to be started.
    async fn finish_earlier(&self, file: &SourceFile, listed: u64) -> Result<Option<Duration>, StateError> {
        // A second round drops the record if the first left it kept or failed.
        for _ in 0..2 {
            let Some(earlier) = self.load().await? else { break };
            if earlier.file.version == file.version {
                self.run.queue.set_listed(self.key, listed);
                return Ok(Some(earlier.resume().boxed().await?));
            }
            if earlier.adopt_listing(listed).boxed().await? {
                return Ok(Some(self.resume().boxed().await?));
            }
            let delay = earlier.resume().boxed().await?;
            if self.run.queue.state(self.key) == Some(FileState::Active) {
                return Ok(Some(delay));
            }
        }
        if self.run.queue.has_record(self.key) {
            if let Some(earlier) = self.load().await? {
                earlier.note_successor().boxed().await?;
            }
            return Ok(Some(Duration::ZERO));
        }
        if let Some(marker) = file.marker.filter(|marker| self.config.selector.use_marker(*marker)) {
            self.run.save_marker(marker.id).await;
        }
        Ok(None)
    }

    async fn deliver(&self, mut file: SourceFile) -> Result<Duration, StateError> {
        let as_listed = file.clone();
        let listed = match self.look_up(&file).await? {
            Lookup::Same { version, listed } => {
                file.version = version;
                listed
            }
            // A file that is missing from one of our own storages is no failure. A server of an object store that has
            // missed a deletion lists the file until it has caught up.
            Lookup::Missing if !self.config.source_endpoint()?.is_remote() => return Ok(Duration::ZERO),
            Lookup::Missing | Lookup::Different => return self.count_change(as_listed).await,
        };

        // Check the age again, because the file may have been written since it was listed.
        if !self.config.selector.is_old_enough(&file) {
            return Ok(Duration::ZERO);
        }

        if let Some(delay) = self.finish_earlier(&file, listed).await? {
            return Ok(delay);
        }

        let own_output = self.run.find_own_output(self.config, &file).boxed().await;
        let tracking = self.run.identify(self.config, &file).boxed().await;

        let History::Served(served) = self.run.history(self.config, &file).boxed().await else {
            return Ok(Duration::ZERO);
        };
        if !served.is_empty() {
            self.run.record_served(self.config, &file, tracking.as_ref());
        }
        self.run
            .queue
            .set_upload(self.key, tracking.as_ref().map(UploadKey::of));

        let mut details = self.details(&file, listed, tracking)?;
        details.served = served;
        let attempt = self.begin_with(file, details)?;
        if let Some(output) = own_output {
            return Ok(attempt.fail(loop_reason(&output), 0).boxed().await?);
        }

        let outcome = attempt.start().boxed().await?;
        let has_changed = outcome == Outcome::Gone { incomplete: false };
        let delay = attempt.conclude(outcome).await?;

        if has_changed {
            return self.count_change(as_listed).await;
        }

        self.run.queue.note_stable(self.key);
        Ok(delay)
    }

    /// Holds a file as failed without an attempt.
    async fn refuse(&self, mut file: SourceFile, reason: String) -> Result<Duration, StateError> {
        let Lookup::Same { version, listed } = self.look_up(&file).await? else {
            return Ok(Duration::ZERO);
        };
        file.version = version;
        if let Some(delay) = self.finish_earlier(&file, listed).await? {
            return Ok(delay);
        }

        // With an ID, the file keeps its alert if it changes again.
        let tracking = self.run.identify(self.config, &file).boxed().await;
        let attempt = self.begin(file, listed, tracking)?;
        Ok(attempt.fail(reason, 0).boxed().await?)
    }

    /// Counts an attempt at a file that was not as it was listed. It has no record, and the next scan may list it again.
    async fn count_change(&self, file: SourceFile) -> Result<Duration, StateError> {
        let queue = &self.run.queue;
        let retry = &self.config.spec.retry;

        // Do not count a change of an announced file, because its next version is announced as well. A file with a
        // record has its attempts counted there.
        if file.is_announced || queue.has_record(self.key) {
            return Ok(Duration::ZERO);
        }

        let Some(Instability { attempts, delay }) = queue.count_unstable(self.key, &file, retry) else {
            return Ok(Duration::ZERO);
        };

        // The first change of a file is normal, so it only requests another scan and is not reported as a failure.
        if attempts == 1 {
            self.run.request_scan();
            return Ok(Duration::ZERO);
        }

        let mut reason =
            "the file was not as it was listed, or changed while it was read; raise `stable_for`".to_owned();
        if self.config.source_endpoint().is_ok_and(|endpoint| endpoint.is_remote()) {
            let hints = [Restriction::WrongTimes, Restriction::WrongSizes, Restriction::NoStat].map(Restriction::hint);
            reason = format!("{reason}; {}", hints.join("; "));
        }

        let listed = file.fingerprint();
        let tracking = self.run.identify(self.config, &file).boxed().await;
        let attempt = self.begin(file, listed, tracking)?;

        if attempts < retry.max_attempts {
            attempt.record_retry(reason, attempts, delay);
            return Ok(Duration::ZERO);
        }
        Ok(attempt.fail(reason, attempts).boxed().await?)
    }

    async fn deliver_batch(&self, batch: &Batch) -> Result<Duration, StateError> {
        let file = batch.as_file();
        let endpoint = self.config.source_endpoint()?.clone();
        let details = FileDetails {
            is_batch: true,
            tracking: batch
                .is_archive
                .then(|| Tracking::derive(batch.opened_at, batch.path.as_bytes())),
            ..FileDetails::new(&batch.storage, &file, 0)
        };
        let attempt = Attempt::new(self.run, self.config, endpoint, file, details, None);
        let outcome = attempt.start().boxed().await?;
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
        if let Some(batch) = self.run.batches.open()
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
        let record = attempt.record.committed();
        attempt.protocol().sweep(id, record.as_ref()).await?;
        Ok(self.config.spec.retry.delay.0)
    }

    /// Ends the work for an operator's request.
    fn reply(&self, reply: tokio::sync::oneshot::Sender<()>, is_changed: bool) {
        self.run.queue.finish(self.key, Duration::ZERO);
        if is_changed {
            let _ = reply.send(());
        }
    }

    /// Returns whether `order` still applied.
    async fn resend(&self, ResendOrder { row, event, is_retry }: ResendOrder) -> Result<bool, StateError> {
        let is_free = matches!(self.run.queue.state(self.key), None | Some(FileState::Skipped));
        if is_free && !is_retry {
            self.run.save_file(self.key, Some(&row)).await?;
        } else if !is_retry || !self.change(FileAction::Retry, None).boxed().await? {
            return Ok(false);
        }
        (self.run.node.record)(Event::TransferResending {
            file: event,
            copy: format!("{}:{}", row.file.storage, row.file.path),
        });
        Ok(true)
    }

    /// Returns whether the file was still held as `order` has found it.
    async fn release(&self, order: ReleaseOrder) -> Result<bool, StateError> {
        let Some(attempt) = self.load().await? else {
            return Ok(false);
        };
        Ok(attempt.release(order).boxed().await?)
    }

    /// Returns whether `action` still applied to the file.
    async fn change(&self, action: FileAction, actor: Option<String>) -> Result<bool, StateError> {
        let Some(attempt) = self.load().await? else {
            return Ok(false);
        };

        let state = match self.run.queue.state(self.key) {
            Some(FileState::Active) => Some(FileState::Retrying),
            state => state,
        };

        let record = attempt.record.committed();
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
            FileAction::Skip => attempt.skip(record, actor).boxed().await?,
            FileAction::Forget => {
                attempt.forget_deliveries();
                attempt.save(None).await?;
            }
            // Only `Work::Release` says who releases what.
            FileAction::Release => return Ok(false),
        }

        Ok(true)
    }
}
