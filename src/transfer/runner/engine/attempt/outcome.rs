//! Runs the delivery protocol for an attempt, and reports its outcome.
//!
//! Methods that return a duration return the delay before the next attempt, should one be needed.

use std::sync::atomic::Ordering;
use std::time::Duration;

use argosy_api::transfers::FileState;
use argosy_delivery::{FaultKind, Fenced, Hold, Outcome, Record, Records, Source, Stage};
use argosy_events::{Event, SourceAction, TransferredFile};
use argosy_model::catalog::AfterDelivery;
use argosy_storage::Restriction;
use argosy_util::backoff;
use futures_util::FutureExt;

use super::Attempt;
use crate::endpoint::{Handle, OpenFile, encode_version};
use crate::engine::queue::{Dependency, Shown, Work};
use crate::engine::triggers::Request;

impl Attempt<'_> {
    /// Makes the file appear in the status.
    fn show(&self) {
        let shown = Shown {
            path: self.file.path.clone(),
            started_at: self.run.node.clock.now(),
            progress: self.slot.progress.clone(),
        };
        self.run.queue.show(self.key, shown);
    }

    /// Makes the first attempt at a file that has no record.
    pub async fn start(&self) -> Result<Outcome, Fenced> {
        let version = encode_version(self.file.version);
        if let Err(fault) = self.check_origin().boxed().await {
            return self.postpone(Record::new(&version), fault).boxed().await;
        }

        self.show();
        // Save a record before a remote file is downloaded, because only a record tells a successor where the only copy
        // is.
        if self.is_file() && self.source.endpoint().is_remote() {
            self.save(Some(&Record::new(&version))).await?;
        }
        self.protocol().start(&version).await
    }

    /// Holds a file that has no record as failed.
    pub async fn fail(&self, reason: String, attempts: u32) -> Result<Duration, Fenced> {
        let record = Record {
            hold: Some(Hold::Failed),
            attempts,
            error: Some(reason),
            ..Record::new(&encode_version(self.file.version))
        };
        self.save(Some(&record)).await?;
        self.conclude(Outcome::Held(Hold::Failed)).await
    }

    /// Gives the file up at an operator's request.
    pub async fn skip(&self, record: Record<Handle>, skipped_by: Option<String>) -> Result<(), Fenced> {
        let _ = self.source.remove_redundant_copy().await;
        let copy = self.source.copies().abandon().await;

        let mut is_discarded = false;
        if record.hold == Some(Hold::Unreleased) && self.is_doubtful() && !record.has_progress() {
            self.set_replaceable(false).await;
            is_discarded = self.discard_source().boxed().await.unwrap_or_else(|fault| {
                tracing::warn!(error = %fault.message, path = %self.file.path, "failed to archive a skipped file");
                false
            });
        }

        self.protocol().skip(record).boxed().await?;
        let mut reason = "an administrator skipped the file".to_owned();
        if let Some(copy) = copy {
            reason += &format!("; its download remains in {copy}");
        }
        if is_discarded {
            reason += ", which is now in the archive";
        }
        let file = self.describe_moved();
        (self.run.node.record)(Event::TransferSkipped {
            file,
            skipped_by,
            reason,
        });
        Ok(())
    }

    /// Returns whether the source is the recorded file in another version, and then records its fingerprint `listed`.
    pub async fn adopt_listing(&self, listed: u64) -> Result<bool, Fenced> {
        let Some(mut record) = self.record.committed() else {
            return Ok(false);
        };
        // Without a hash, a migration or a new location, another version is another file.
        let may_be_same = self.is_relocated()
            || self.source.sha256().is_some()
            || self.source.endpoint().storage().spec.encryption.enabled;
        if !may_be_same || self.is_unchanged().await != Ok(true) {
            return Ok(false);
        }
        // Adopt the listing only if the source itself was confirmed. The only copy of a download says nothing about the
        // file that has its name now.
        let Some(found) = self.source.confirmed() else {
            return Ok(false);
        };
        // A header names only the last version, so the record of a kept file must follow each migration.
        if record.stage == Stage::Kept && found.predecessor == Some(self.file.version) || self.is_relocated() {
            record.version = encode_version(found.version);
            self.note_relocation();
        }
        self.record.set_listed(listed);
        self.save(Some(&record)).await?;
        Ok(true)
    }

    /// Continues from the record.
    pub async fn resume(&self) -> Result<Duration, Fenced> {
        let Some(record) = self.record.committed() else {
            return Ok(Duration::ZERO);
        };

        if self.run.queue.state(self.key) != Some(FileState::Active) {
            let is_unreleased = record.hold == Some(Hold::Unreleased);
            if is_unreleased && self.hold_reason().is_none() && !self.is_held_as_repeat() {
                return self.end_hold(record).boxed().await.map(|()| Duration::ZERO);
            }

            // The partners for which the file is held get no new attempts, so the next one ends in the same hold.
            if self.has_resumed_member(&record).boxed().await {
                let mut record = record;
                record.hold = None;
                record.roster.waiting = None;
                return self.save(Some(&record)).await.map(|()| Duration::ZERO);
            }

            let has_failed = record.hold == Some(Hold::Failed) && record.stage == Stage::Sending;
            let has_progress = record.has_progress();
            let outcome = self.protocol().resume(record).await?;

            // A failed file that has left a remote source may be lost: its server may have deleted it after the
            // download, and an earlier run may have had the only copy.
            let is_remote_source = self.source.endpoint().is_remote() && self.is_file();
            if (has_failed || is_unreleased)
                && is_remote_source
                && matches!(outcome, Outcome::Gone { .. })
                && (has_progress || self.source.version(None).boxed().await == Ok(None))
            {
                self.run.status.count_failure();
                self.record_departure(if is_unreleased {
                    "the file has left the source before it was released"
                } else {
                    "the file had failed, and has left the source before every destination had it"
                });
            }
            return Ok(Duration::ZERO);
        }

        self.source.secure_download().boxed().await;
        let is_source = self.source.endpoint().storage().name == *self.config.source_storage();
        // A file still counts as selected if it may be from an earlier date, or if we have its only copy, which is in
        // no listing.
        let is_selected = is_source && (self.config.dated.is_some() || self.config.selector.watches(&self.file.path))
            || !self.is_file()
            || self.source.copies().has_only_copy().boxed().await != Ok(false);
        let origin = self.check_origin().boxed().await;
        // The protocol does not run for a file that waits, so it cannot notice that the file is gone.
        let is_withdrawn = origin.is_err() && self.is_file() && self.is_unchanged().boxed().await == Ok(false);
        if !record.has_progress() && (!is_selected || is_withdrawn || self.is_replaced(&record).boxed().await) {
            // The file is gone, or an edit of the transfer has deselected it, so drop its record.
            self.protocol().skip(record).boxed().await?;
            self.save(None).await?;
            return Ok(Duration::ZERO);
        }

        let outcome = match origin {
            Ok(()) => {
                self.show();
                self.protocol().resume(record).boxed().await?
            }
            Err(fault) => self.postpone(record, fault).boxed().await?,
        };
        self.conclude(outcome).await
    }

    /// Returns whether another file has taken the place of one that waits. An attempt would end before it opens the file.
    async fn is_replaced(&self, record: &Record<Handle>) -> bool {
        let is_own = self.is_file() && self.resend().is_none() && !self.source.endpoint().is_remote();
        is_own
            && record.has_met_outage
            && matches!(self.source.version(None).await, Ok(Some(version)) if version != record.version)
    }

    /// Describes the file together with the reason of each partner of a group that lacks it.
    pub(super) fn describe_stuck(&self) -> TransferredFile {
        TransferredFile {
            stuck: self.stuck_members(),
            ..self.describe(None)
        }
    }

    pub(super) fn record_failure(&self, reason: &str, attempts: u32) {
        self.record_failure_of(self.describe(None), reason, attempts);
    }

    pub(super) fn record_failure_of(&self, file: TransferredFile, reason: &str, attempts: u32) {
        tracing::warn!(path = %self.file.path, reason, "failed to transfer a file");
        let reason = reason.to_owned();
        (self.run.node.record)(Event::TransferFailed { file, attempts, reason });
    }

    /// Records the failure of a file that is no longer in the source.
    fn record_departure(&self, reason: &str) {
        let mut reason = reason.to_owned();
        let endpoint = self.source.endpoint();
        if endpoint.is_remote() {
            reason += "; a copy may be in transfer-undelivered in the data directory of a node";
            if endpoint.capabilities().repeatable_reads {
                reason = format!("{reason}; {}", Restriction::ReadOnce.hint());
            }
        }
        self.record_failure(&reason, 0);
    }

    pub fn record_retry(&self, reason: String, attempts: u32, delay: Duration) {
        let file = self.describe_stuck();
        let retry_at = self.run.node.clock.now() + delay;
        (self.run.node.record)(Event::TransferRetrying {
            file,
            attempts,
            retry_at,
            reason,
        });
    }

    /// Decides what becomes of the download of a file that has not been delivered.
    async fn settle_copies(&self, outcome: &Outcome) {
        match outcome {
            Outcome::Retry { .. } => {
                self.source.secure_download().await;
                self.source.copies().hold_download().await;
            }
            Outcome::Held(_) => {
                self.source.secure_download().await;
                // Do not use our copy instead of the source, because the sender must be able to withdraw or correct a
                // file that has failed.
                self.source.copies().retain_download().await;
                let _ = self.source.remove_redundant_copy().await;
            }
            _ => {}
        }
    }

    /// Reports the outcome, and returns the delay before the next attempt.
    pub async fn conclude(&self, outcome: Outcome) -> Result<Duration, Fenced> {
        let outcome = self.hold_if_unreleased(outcome).boxed().await?;
        let run = self.run;
        let retry = &self.config.spec.retry;
        let record = self.record.committed();
        let earlier = self.record.earlier.as_ref();

        // A partner that was left out of this attempt may have been resumed during it.
        if matches!(outcome, Outcome::Held(_)) && record.as_ref().is_some_and(|record| record.roster.waiting.is_some())
        {
            run.queue.push(self.key, Work::Resume);
        }

        self.settle_copies(&outcome).boxed().await;
        match outcome {
            Outcome::Removed | Outcome::Kept => self.record_completion(),
            Outcome::Rejected { error } => {
                run.status.count_failure();
                tracing::warn!(path = %self.file.path, reason = error, "moved a file to the error folder");
                let file = TransferredFile {
                    stuck: self.stuck_members(),
                    ..self.describe_moved()
                };
                let attempts = earlier.map_or(0, |record| record.attempts) + 1;
                (run.node.record)(Event::TransferFailed {
                    file,
                    attempts,
                    reason: error,
                });
            }
            Outcome::Gone { .. } if self.resend().is_some() => {
                self.record_failure("the remaining copy was changed or removed before it was sent again", 0)
            }
            Outcome::Gone { incomplete: false } if self.is_batch() => {}
            Outcome::Gone { incomplete: false } => {
                // Report the departure of a file that was tried. One that was gone before that only shows that the
                // listing was outdated.
                let was_tried = earlier.is_some_and(|record| record.error.is_some())
                    || self.source.copies().was_opened()
                    || self.slot.progress.copied.load(Ordering::Relaxed) > 0;
                let may_be_lost = earlier.is_some() && self.source.endpoint().is_remote();
                if (was_tried || may_be_lost) && self.source.version(None).await == Ok(None) {
                    run.status.count_failure();
                    self.record_departure("the file left the source before it was delivered");
                }
            }
            Outcome::Gone { incomplete: true } => {
                run.status.count_failure();
                self.record_departure("the source changed or was removed before every destination had it");
                self.look_for_new_name();
            }
            Outcome::Held(Hold::Unreleased | Hold::Skipped) => {}
            Outcome::Held(Hold::InDoubt) => {
                if let Some(record) = record {
                    self.conclude_doubt(&record).boxed().await?;
                }
            }
            Outcome::Held(Hold::Failed) => {
                run.status.count_failure();
                if let Some(record) = record {
                    let reason = record.error.as_deref().unwrap_or_default();
                    self.record_failure_of(self.describe_stuck(), reason, record.attempts);
                }
            }
            Outcome::Retry { attempts, .. } if self.slot.was_refused() => {
                // Drop the record of a file that had not begun, so that the new configuration selects it again.
                let has_begun = self.slot.progress.size.load(Ordering::Relaxed) > 0 || attempts > 0;
                let may_have_copy =
                    earlier.is_some() && self.source.endpoint().is_remote() || self.source.copies().was_opened();
                if !has_begun && !may_have_copy && !record.is_some_and(|record| record.has_progress()) {
                    self.save(None).await?;
                    run.announce(vec![self.file.path.clone().into()]);
                    run.request_scan();
                }
            }
            Outcome::Retry { fault, attempts } if fault.kind == FaultKind::Outage => {
                if !self.has_noted_outage.load(Ordering::Relaxed) {
                    run.note_outage(self.config, Dependency::Source, self.config.source_storage(), &fault);
                }

                // A file can stay open for weeks, and must not keep the next scheduled run from starting.
                let is_in_use = OpenFile::has_caused(&fault);
                let has_unknown_key = self.record.unknown_key().is_some();
                if (is_in_use || has_unknown_key) && !self.config.spec.has_batches() {
                    run.queue.park(self.key);
                }

                self.set_in_use(is_in_use).boxed().await?;
                let delay = self.wait_for_outage(attempts);

                // Only an event of the file can say for which key or which partners it waits.
                let is_news = earlier
                    .zip(record.as_ref())
                    .is_none_or(|(earlier, record)| earlier.error != record.error || earlier.roster != record.roster);
                let awaits_recipient = self
                    .keyed_recipient()
                    .is_some_and(|to| self.awaits_partner_at(&to.route));
                if is_news && (has_unknown_key || awaits_recipient || self.members.fault().is_some()) {
                    self.record_retry(fault.to_string(), attempts, delay);
                }
                return Ok(delay);
            }
            Outcome::Retry { fault, attempts } => {
                let delay = backoff::jittered(retry.delay.0, retry.max_delay(), attempts);
                self.record_retry(fault.to_string(), attempts, delay);
                return Ok(delay);
            }
        }

        Ok(Duration::ZERO)
    }

    /// Requests a scan, because a file that is gone may have been renamed, and its new name waits for this record.
    pub(super) fn look_for_new_name(&self) {
        if self.config.spec.trigger.is_continuous() && !self.config.spec.paused {
            self.run.request_scan();
        }
    }

    /// Concludes an attempt that has met an outage. That of a disabled partner can last for weeks, so it must neither hold
    /// up other files nor hide a failure elsewhere.
    fn wait_for_outage(&self, attempts: u32) -> Duration {
        let retry = &self.config.spec.retry;
        let mut awaits_partner = self.is_origin_disabled();
        let mut awaits_other = false;
        for route in self.routes() {
            let progress = self.record.progress(&route.key);
            if progress.is_none_or(|progress| progress.done < progress.outputs.count) {
                let is_disabled = self.awaits_partner_at(route);
                awaits_partner |= is_disabled;
                awaits_other |= !is_disabled;
            }
        }
        let delay = self.run.queue.count_outage(self.key, retry);
        let failure = self.failure.lock().take();
        if awaits_partner && !awaits_other && !self.config.spec.has_batches() {
            self.run.queue.park(self.key);
        } else if awaits_partner && let Some(reason) = failure {
            let delay = delay.max(retry.delay.0);
            self.record_retry(reason, attempts, delay);
            return delay;
        }
        delay
    }

    /// Describes the file together with the place that it was moved to.
    fn describe_moved(&self) -> TransferredFile {
        self.describe(self.source.moved_to().map(|target| (&target.storage, &target.path)))
    }

    fn record_completion(&self) {
        self.run.note_available(&Dependency::Source);
        let action = match self.config.spec.after {
            _ if !self.is_file() => return,
            AfterDelivery::Keep => SourceAction::Kept,
            AfterDelivery::Delete => SourceAction::Deleted,
            AfterDelivery::Archive => SourceAction::Archived,
            AfterDelivery::Rename => SourceAction::Renamed,
        };
        let file = self.describe_moved();
        (self.run.node.record)(Event::TransferCompleted { file, action });
        if matches!(action, SourceAction::Archived | SourceAction::Renamed)
            && (self.is_foreign() || self.may_grow())
            && let Some(target) = self.source.moved_to()
        {
            self.run.taken.add_moved(&self.file, target);
        }
        self.run.status.count_completion(self.file.version.size);
        if self.config.spec.after != AfterDelivery::Keep {
            self.run.queue.note_removed(self.record.listed());
            if self.config.spec.source.marker.is_some() {
                self.run.requests.add(Request::FollowUp);
            }
        }
    }
}
