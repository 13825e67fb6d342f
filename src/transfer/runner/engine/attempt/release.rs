//! Holds a file until an administrator has released its content.
//!
//! Every step and every write follows `Destinations::outputs`, which begins with [`Attempt::check_release`]. So the
//! rule holds for new files, retries and resends alike. A release is part of the record, and ends with it.

use std::sync::atomic::{AtomicBool, Ordering};

use argosy_delivery::{Content, Fault, FaultKind, Fenced, Hold, Outcome, Record, Records};
use argosy_events::{Event, TransferredFile};
use argosy_model::hold::HoldReason;
use argosy_util::error::Message;
use futures_util::FutureExt;
use tokio::sync::OnceCell;

use super::Attempt;
use crate::endpoint::Handle;
use crate::engine::ledger::Release;
use crate::engine::queue::{Dependency, Work};
use crate::engine::release::ReleaseOrder;

/// What an attempt has found out about the release of its file.
#[derive(Default)]
pub(super) struct ReleaseCheck {
    /// The hash of the content that the source has now.
    sha256: OnceCell<String>,
    has_failed: AtomicBool,
}

impl Attempt<'_> {
    /// Returns why the file needs a release, if it does.
    pub(super) fn hold_reason(&self) -> Option<HoldReason> {
        let is_upload = self.is_file() && self.resend().is_none() && !self.source.endpoint().is_remote();
        self.config.spec.hold_reason(self.file.version.size, is_upload)
    }

    /// Fails unless the content may go to the destination `key`. After that, reading any other content fails.
    pub(super) async fn check_release(&self, key: &str, content: Content<'_>) -> Result<(), Fault> {
        if self.hold_reason().is_none() || self.has_only_markers() {
            return Ok(());
        }
        if self.is_batch() {
            let message = Message::hinted(
                "the batch was opened before `require_release` was set",
                "skip it, and then forget its files",
            );
            return Err(Fault::new(FaultKind::Permanent, message));
        }

        let granted = self.record.release().filter(|release| release.is_granted);
        // Do not read a released file again and again during an outage.
        if granted.is_some() {
            self.check_available(&Dependency::Destination(key.to_owned()))?;
        }

        // A version does not prove the content, because a writer can keep the size and restore the time.
        let read = || async move {
            let hash = self.hash(&self.source.content(content)?).await?;
            Ok::<_, Fault>(hash.finish())
        };
        let sha256 = self.release_check.sha256.get_or_try_init(read).await?;
        self.source.pin_content(sha256.clone());

        if granted.is_some_and(|release| release.sha256 == *sha256) {
            return Ok(());
        }

        // An outage costs no attempt, and outranks every other result.
        self.release_check.has_failed.store(true, Ordering::Relaxed);
        Err(Fault::new(FaultKind::Outage, "the file waits to be released"))
    }

    /// Holds the file if [`Self::check_release`] has stopped the attempt, and returns the outcome that applies.
    pub(super) async fn hold_if_unreleased(&self, outcome: Outcome) -> Result<Outcome, Fenced> {
        if self.release_check.has_failed.load(Ordering::Relaxed)
            && let Some(sha256) = self.release_check.sha256.get()
            && let Some(mut record) = self.record.committed()
            && let Some(hold) = self.hold_reason()
        {
            self.record.set_release(Release {
                sha256: sha256.clone(),
                held_at: self.run.node.clock.now(),
                is_granted: false,
                reason: hold,
            });
            record.hold = Some(Hold::Unreleased);
            record.error = hold.doubt().map(str::to_owned);
            self.save(Some(&record)).await?;

            let file = self.describe(None);
            (self.run.node.record)(Event::TransferHeld { file, hold });

            // The option may have been turned off during the attempt.
            if !self.run.requires_release() {
                self.run.queue.push(self.key, Work::Resume);
            }
            return Ok(Outcome::Held(Hold::Unreleased));
        }

        Ok(outcome)
    }

    /// Commits that the file is no longer held. Its next attempt checks the release.
    pub(super) async fn end_hold(&self, mut record: Record<Handle>) -> Result<(), Fenced> {
        record.release();
        record.error = None;
        self.save(Some(&record)).await
    }

    /// Releases the file, and returns whether it was still held as `order` has found it.
    pub async fn release(&self, order: ReleaseOrder) -> Result<bool, Fenced> {
        let Some(record) = self.record.committed() else {
            return Ok(false);
        };
        if record.hold != Some(Hold::Unreleased) || self.record.release().as_ref() != Some(&order.held) {
            return Ok(false);
        }

        // A server is not asked, because it may be down or paused. The delivery checks the file in any case.
        if !self.source.endpoint().is_remote() && self.is_unchanged().boxed().await == Ok(false) {
            self.protocol().resume(record).boxed().await?;
            return Ok(false);
        }

        let file = TransferredFile {
            sha256: Some(order.held.sha256.clone()),
            ..self.describe(None)
        };
        self.record.set_release(Release {
            is_granted: true,
            ..order.held
        });
        self.end_hold(record).await?;

        let released_by = order.actor;
        (self.run.node.record)(Event::TransferReleased { file, released_by });
        Ok(true)
    }
}
