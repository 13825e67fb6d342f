//! Holds the files that came from a disabled partner, and resumes them when it is enabled.
//!
//! A file is from a partner if it is in its folders, or if tracking says that the partner has sent it. Scans leave out the
//! former, so that they need no record and keep their order. `attempt::partners` stops every other way.

use std::convert::Infallible;

use argosy_delivery::Fault;
use argosy_events::tracking::Tracking;
use argosy_model::catalog::{Kind, ObjectId, StoragePath};

use super::TransferRun;
use super::config::Config;
use crate::select::SourceFile;

/// Returns the note of a scan about a file that `fault` holds.
pub(super) fn waiting_reason(fault: &Fault) -> String {
    format!("waits because {fault}")
}

impl TransferRun {
    /// Returns the partner that has sent the file, however many transfers have passed it on since.
    pub(super) async fn sending_partner(&self, tracking: Option<&Tracking>) -> Option<ObjectId> {
        let tracking = tracking?;
        let view = (self.node.views)();

        // Avoid the index for a file from one of our accounts, unless a disabled partner's AS2 messages arrive there.
        if let Some(account) = tracking.sender.as_deref().and_then(|name| view.account(name))
            && tracking.sender_id.is_none_or(|id| id == account.id)
            && !view.partners.suspended().any(|partner| {
                let as2 = partner.spec.as2.as_ref();
                as2.is_some_and(|as2| as2.receive.account.as_deref() == Some(&account.name))
            })
        {
            return Some(view.partner_of(Kind::Account, account.name.as_str())?.id);
        }

        self.node.tracker.file(&tracking.id).await?.sending_partner
    }

    /// Fails if a disabled partner has sent `file`, which has not been identified yet.
    pub(super) async fn check_listed_sender(&self, config: &Config, file: &SourceFile) -> Result<(), Fault> {
        if !self.partners.is_needed() {
            return Ok(());
        }

        let location = StoragePath::new(config.source_storage(), &file.path);
        let written = file.version.modified.min(file.arrived);
        let placed = self.node.tracker.find(&location).await;
        let placed = placed.filter(|placed| placed.copy.matches(file.version.size, written));

        let sender = self
            .sending_partner(placed.as_ref().map(|placed| &placed.tracking))
            .await;
        self.partners.check_sender(sender)
    }

    /// Continues with the files that have waited, whenever their partner is enabled.
    pub(super) async fn resume_for_partners(&self, config: &Config) -> Infallible {
        loop {
            self.partners.wait_until_enabled().await;

            self.queue.retry_now();
            if config.spec.trigger.is_continuous() && !config.spec.paused {
                self.request_scan();
            }
        }
    }
}
