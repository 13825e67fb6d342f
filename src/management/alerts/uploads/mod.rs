//! Finds the symptoms of what partners do themselves: their uploads, logins and downloads.
//!
//! They follow from the audit index, so every node finds the same ones. The index is read only after it has changed.

mod archive;
mod outboxes;
mod presence;
mod retries;
mod round;
#[cfg(test)]
mod tests;
mod unrouted;

use std::sync::Arc;

use argosy_audit::tracking::Unfinished;
use argosy_audit::{AuditIndex, SearchError};
use argosy_model::catalog::View;
use argosy_model::catalog::tables::alerts::Cause;
use argosy_model::clock::UnixMillis;
use argosy_node::NodeHandle;
use argosy_vfs::Vfs;

use self::outboxes::Outboxes;
use self::presence::Presence;
use self::retries::Retries;
use self::round::Round;
use self::unrouted::UnroutedFile;
use crate::assess::Symptom;
use argosy_events::Event;

/// The causes whose symptoms follow from [`Unfinished`], and last as long as their alert.
const LASTING_CAUSES: [Cause; 3] = [Cause::Refused, Cause::Interrupted, Cause::TemporaryName];

/// Observes the uploads, logins and downloads of partners.
pub struct Uploads {
    index: Arc<AuditIndex>,
    /// The [progress](AuditIndex::progress) of the index before it was last read.
    progress: Option<u64>,
    unfinished: Unfinished,
    unrouted: Vec<UnroutedFile>,
    /// The events of the archive, with their times.
    archive: Vec<(UnixMillis, Event)>,
    node: NodeHandle,
    outboxes: Outboxes,
    presence: Presence,
    retries: Retries,
}

impl Uploads {
    /// Creates an observer that has read nothing yet.
    pub fn new(index: Arc<AuditIndex>, node: NodeHandle, vfs: Vfs) -> Self {
        Self {
            index,
            progress: None,
            unfinished: Unfinished::default(),
            unrouted: Vec::new(),
            archive: Vec::new(),
            node: node.clone(),
            outboxes: Outboxes::default(),
            presence: Presence::new(vfs),
            retries: Retries::new(node),
        }
    }

    /// Returns all current symptoms. Cancel safe.
    ///
    /// # Errors
    /// Fails if the index cannot be read or is being built. Nothing is known about the alerts then.
    pub async fn symptoms(&mut self, view: &Arc<View>, now: UnixMillis) -> Result<Vec<Symptom>, SearchError> {
        let round = Round::new(view, now);

        let progress = Some(self.index.progress());
        if progress != self.progress {
            self.unfinished = self.index.unfinished(round.earliest(&LASTING_CAUSES)).await?;
            self.unrouted = unrouted::search(&self.index, &round).await?;
            // The nodes of 0.1.0 cannot store these causes.
            if self.node.feature_level() >= 2 {
                let since = round.earliest(&[Cause::Unread, Cause::Evicted]);
                self.archive = archive::search(&self.index, since).await?;
            }
            self.outboxes.refresh(&self.index).await?;
            self.progress = progress;
        }
        self.outboxes.search_if_due(&self.index, &round).await?;

        let mut findings = round.findings(&self.unfinished, self.outboxes.found());
        findings.extend(round.of_unrouted(&self.unrouted, self.outboxes.found()));
        findings.extend(
            self.archive
                .iter()
                .filter_map(|(time, event)| round.of_archive(*time, event)),
        );
        self.presence.remove_missing(&round, &mut findings).await;
        self.retries.postpone(&round, &mut findings).await;

        Ok(findings.into_iter().map(|finding| finding.symptom).collect())
    }
}
