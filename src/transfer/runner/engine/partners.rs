//! Holds the files that came from a disabled partner, and resumes them when it is enabled.
//!
//! A file is from a partner if it is in its folders, or if tracking says that the partner has sent it or a file from
//! which it was made. Scans leave out the former, so that they need no record and keep their order.
//! `attempt::partners` stops every other way.

use std::convert::Infallible;

use argosy_api::transfers::FileState;
use argosy_delivery::Fault;
use argosy_events::tracking::Tracking;
use argosy_model::catalog::ObjectId;
use argosy_model::catalog::tables::alerts::Cause;

use super::TransferRun;
use super::config::Config;
use super::queue::Work;
use crate::select::SourceFile;
use crate::wakeups::Topic;

/// Returns the note of a scan about a file that `fault` holds.
pub(super) fn waiting_reason(fault: &Fault) -> String {
    format!("waits because {fault}")
}

impl TransferRun {
    /// Returns the partners that have sent the file or what it was made from.
    pub(super) async fn sending_partners(&self, tracking: Option<&Tracking>) -> Vec<ObjectId> {
        let Some(tracking) = tracking else { return Vec::new() };
        let view = (self.node.views)();
        tracking.sending_partners(&*self.node.tracker, &view).await
    }

    /// Fails if a disabled partner has sent `file`, which has not been identified yet.
    pub(super) async fn check_listed_sender(&self, config: &Config, file: &SourceFile) -> Result<(), Fault> {
        if !self.partners.is_needed() {
            return Ok(());
        }

        let placed = self.find_placement(config, file).await;
        let senders = self
            .sending_partners(placed.as_ref().map(|placed| &placed.tracking))
            .await;
        self.partners.check_senders(&senders)
    }

    /// Has the files looked at that are held for some partners of a group, because others may have been resumed.
    pub(super) fn resume_held_groups(&self, config: &Config) {
        if !config.has_group() {
            return;
        }

        let is_held = |state| matches!(state, FileState::Failed | FileState::InDoubt);
        let keys = self.queue.keys(is_held, None, usize::MAX);
        self.queue
            .push_batch(keys.into_iter().map(|key| (key, Work::Resume)).collect());
    }

    /// Continues with the files that have waited, whenever their partner is enabled or may have been given their key.
    pub(super) async fn resume_for_partners(&self, config: &Config) -> Infallible {
        let has_key = config.routes.iter().any(|route| route.spec.partner_key.is_some());
        let identifiers = self
            .node
            .wakeups
            .subscribe(Vec::from_iter(has_key.then_some(Topic::Identifiers)));

        loop {
            tokio::select! {
                () = self.partners.wait_until_enabled() => {}
                () = identifiers.changed() => if !self.troubles.has(Cause::UnknownKey) {
                    continue;
                },
            }

            self.queue.retry_now();
            self.resume_held_groups(config);
            if config.spec.trigger.is_continuous() && !config.spec.paused {
                self.request_scan();
            }
        }
    }
}
