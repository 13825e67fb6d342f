//! Holds a file until an administrator has released its content.
//!
//! Every step and every write follows `Destinations::outputs`, which begins with [`Attempt::check_holds`]. So the
//! rule holds for new files, retries and resends alike. A release is part of the record, and ends with it.

use argosy_delivery::{Content, Fault, FaultKind, Fenced, Hold, Outcome, Record, Records};
use argosy_events::{Event, TransferredFile};
use argosy_model::hold::{HoldReason, looks_cancelled};
use argosy_util::error::Message;
use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::Attempt;
use crate::endpoint::Handle;
use crate::engine::config::Route;
use crate::engine::ledger::Release;
use crate::engine::queue::{Dependency, Work};
use crate::engine::release::ReleaseOrder;

/// What an attempt has found out about the release of its file.
#[derive(Default)]
pub(super) struct ReleaseCheck {
    /// The hash of the content that the source has now.
    sha256: OnceCell<String>,
    /// The release for which the attempt has stopped.
    awaited: Mutex<Option<Release>>,
}

impl Attempt<'_> {
    /// Returns why the file needs a release, if that follows from its upload and its transfer.
    pub(super) fn hold_reason(&self) -> Option<HoldReason> {
        let is_upload = self.is_file() && self.resend().is_none() && !self.source.endpoint().is_remote();
        self.config.spec.hold_reason(is_upload && self.looks_cancelled())
    }

    fn looks_cancelled(&self) -> bool {
        // The hold outlasts the record of the upload.
        let earlier = self.record.release();
        looks_cancelled(self.file.version.size)
            || earlier.is_some_and(|release| release.reason == HoldReason::Cancelled)
            || (self.source.endpoint()).is_unconfirmed(self.source.path(), self.file.version)
    }

    /// Returns whether the file was held because something is wrong with it.
    pub(super) fn is_doubtful(&self) -> bool {
        let release = self.record.release();
        release.is_some_and(|release| release.reason != HoldReason::Release)
    }

    /// Fails unless the content may go to `route`. The reason that an operator most needs to know comes first.
    pub(super) async fn check_holds(&self, route: &Route, content: Content<'_>) -> Result<(), Fault> {
        self.await_predecessor().await?;
        if self.hold_reason() == Some(HoldReason::Cancelled) {
            self.check_release(&route.key, content).await?;
        }
        self.check_repeat(route, content).await?;
        self.check_release(&route.key, content).await
    }

    /// Returns the SHA-256 of the source. After that, reading any other content fails.
    pub(super) async fn pin_source(&self, content: Content<'_>) -> Result<&String, Fault> {
        // A version does not prove the content, because a writer can keep the size and restore the time.
        let read = || async move {
            let hash = self.hash(&self.source.content(content)?).await?;
            Ok::<_, Fault>(hash.finish())
        };
        let sha256 = self.release_check.sha256.get_or_try_init(read).await?;
        self.source.pin_content(sha256.clone());
        Ok(sha256)
    }

    /// Returns the fault that ends the attempt, after which the content with `sha256` is held.
    pub(super) fn await_release(&self, sha256: &str, reason: HoldReason, original: Option<String>) -> Fault {
        self.release_check.awaited.lock().get_or_insert_with(|| Release {
            sha256: sha256.to_owned(),
            held_at: self.run.node.clock.now(),
            is_granted: false,
            reason,
            original,
        });

        // An outage costs no attempt, and outranks every other result.
        Fault::new(FaultKind::Outage, "the file waits to be released")
    }

    /// Fails unless the content has the release that [`hold_reason`](Self::hold_reason) asks for.
    async fn check_release(&self, key: &str, content: Content<'_>) -> Result<(), Fault> {
        let Some(reason) = self.hold_reason() else {
            return Ok(());
        };
        if self.has_only_markers() {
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

        let sha256 = self.pin_source(content).await?;
        if granted.is_some_and(|release| release.sha256 == *sha256) {
            return Ok(());
        }
        Err(self.await_release(sha256, reason, None))
    }

    /// Holds the file if it has stopped the attempt for lack of a release, and returns the outcome that applies.
    pub(super) async fn hold_if_unreleased(&self, outcome: Outcome) -> Result<Outcome, Fenced> {
        let awaited = self.release_check.awaited.lock().take();
        if let Some(release) = awaited
            && let Some(mut record) = self.record.committed()
        {
            let hold = release.reason;
            let original = release.original.clone();
            self.record.set_release(release);
            record.hold = Some(Hold::Unreleased);
            // An alert has one reason for all its files.
            record.error = hold.doubt(None);
            self.save(Some(&record)).await?;
            self.set_replaceable(hold == HoldReason::Repeat && !record.has_progress())
                .await;

            let file = self.describe(None);
            (self.run.node.record)(Event::TransferHeld { file, hold, original });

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
        self.set_replaceable(false).await;
        record.release();
        record.error = None;
        self.save(Some(&record)).await
    }

    /// Says whether the sender of the file can replace it.
    pub(super) async fn set_replaceable(&self, is_replaceable: bool) {
        let endpoint = self.source.endpoint();
        let marked = endpoint.set_held(self.source.path(), self.file.version, is_replaceable);
        marked.boxed().await;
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
