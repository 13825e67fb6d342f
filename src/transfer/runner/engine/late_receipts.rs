//! Ends the doubt about a file once its AS2 partner has sent a valid receipt after all.

use std::convert::Infallible;
use std::time::Duration;

use argosy_api::transfers::{FileAction, FileState};
use argosy_delivery::Step;
use tokio::sync::oneshot;

use super::TransferRun;
use super::config::Config;
use super::ledger::FileRow;
use super::queue::Work;
use crate::schedule::StateError;

/// Interval at which the files in doubt are compared with the receipts, if either has changed.
const INTERVAL: Duration = Duration::from_secs(2);

impl TransferRun {
    pub(super) async fn follow_late_receipts(&self, config: &Config) -> Result<Infallible, StateError> {
        if config.routes.iter().all(|route| route.spec.as2_partner.is_none()) {
            return std::future::pending().await;
        }

        let mut revisions = self.node.revisions.clone();
        revisions.mark_changed();
        loop {
            tokio::time::sleep(INTERVAL).await;
            if self.queue.load().held == 0 || !revisions.has_changed().unwrap_or(false) {
                continue;
            }

            revisions.mark_unchanged();
            for key in self.queue.keys(|state| state == FileState::InDoubt, None, usize::MAX) {
                if let Some(row) = self.ledger.file(key).await?
                    && self.is_confirmed(config, &row)
                {
                    // The attempt finds the receipt, and sends nothing.
                    self.queue
                        .push(key, Work::Change(FileAction::Retry, None, oneshot::channel().0));
                }
            }
        }
    }

    /// Returns whether every destination at which the file is in doubt has confirmed it.
    fn is_confirmed(&self, config: &Config, row: &FileRow) -> bool {
        let is_confirmed_at = |key: &String, id: Option<&str>| {
            let route = config.routes.iter().find(|route| route.key == *key)?;
            let partner = route.spec.as2_partner.as_ref()?;
            Some(self.node.as2.as_ref()?.is_delivered(partner, id?))
        };

        let mut doubts = Vec::new();
        for (key, progress) in &row.record.destinations {
            if let Some(Step::InDoubt(handle)) = &progress.step {
                doubts.push(is_confirmed_at(key, handle.temporary.as_deref()) == Some(true));
            }
        }
        !doubts.is_empty() && doubts.iter().all(|is_confirmed| *is_confirmed)
    }
}
