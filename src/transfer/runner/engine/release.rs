//! Decides which held files an administrator may release. `attempt::release` holds them.

use argosy_api::transfers::{FileAction, FileState, HeldFile, ReleaseRequest, TransferError};
use argosy_events::tracking::NotIndexed;
use argosy_model::catalog::StoragePath;
use argosy_model::catalog::tables::change_requests::{ADMINISTRATOR_SENDER, Person};

use super::TransferRun;
use super::bulk::Bulk;
use super::config::Config;
use super::control::failed;
use super::ledger::{FileRow, Release};
use super::queue::Work;
use crate::select::MAX_ARRIVAL_AGE;

/// A release that has been authorized for one file.
pub(super) struct ReleaseOrder {
    /// The hold that was examined. The order applies to no later one.
    pub held: Release,
    pub actor: String,
}

impl FileRow {
    /// Returns the release that the file waits for.
    fn awaited_release(&self) -> Option<&Release> {
        if self.state() != FileState::Held {
            return None;
        }
        self.file.release.as_ref()
    }

    /// Describes the file if it is held.
    pub(super) fn held(&self) -> Option<HeldFile> {
        let release = self.awaited_release()?;
        let tracking = self.file.tracking.as_ref();
        Some(HeldFile {
            sha256: release.sha256.clone(),
            since: release.held_at,
            reason: release.reason,
            original: release.original.clone(),
            tracking_id: tracking.map(|tracking| tracking.id.clone()),
            sender: tracking.and_then(|tracking| tracking.sender.clone()),
            resent_by: self.file.resent_by.clone(),
            is_own: false,
        })
    }
}

impl TransferRun {
    /// Returns whether the latest configuration has `require_release`.
    pub(super) fn requires_release(&self) -> bool {
        let config = self.config.lock();
        config.as_ref().is_none_or(|config| config.spec.require_release)
    }

    /// Looks at the held files again if `config` requires no release.
    pub(super) fn resume_held_files(&self, config: &Config) {
        if config.spec.require_release || self.queue.load().unreleased == 0 {
            return;
        }

        let keys = self.queue.keys(|state| state == FileState::Held, None, usize::MAX);
        self.queue
            .push_batch(keys.into_iter().map(|key| (key, Work::Resume)).collect());
    }

    /// Returns the releases for the files of `request`. Fails if a named file is refused.
    pub(super) async fn plan_release(&self, config: &Config, request: &ReleaseRequest) -> Result<Bulk, TransferError> {
        let requested_at = self.node.clock.now();

        let mut bulk = Bulk::default();
        for key in self.keys_for(config, FileAction::Release, request.paths.clone())? {
            let Some(row) = self.ledger.file(key).await.map_err(failed)? else {
                continue;
            };
            let Some(held) = row.awaited_release() else { continue };

            let tracking = row.file.tracking.as_ref();
            let has_id = request.ids.is_empty() || tracking.is_some_and(|tracking| request.ids.contains(&tracking.id));
            let has_hash = request.sha256.is_empty() || request.sha256.contains(&held.sha256);

            let refusal = if !has_id || !has_hash || held.held_at > requested_at {
                TransferError::Replaced(row.file.path.clone())
            } else if config.spec.require_release && self.may_have_sent(config, &request.person, &row).await? {
                TransferError::OwnFile(row.file.path.clone())
            } else {
                let order = ReleaseOrder {
                    held: held.clone(),
                    actor: request.actor.clone(),
                };
                bulk.add(key, |reply| Work::Release(Box::new(order), reply));
                continue;
            };

            if !request.paths.is_empty() {
                return Err(refusal);
            }
        }

        Ok(bulk)
    }

    /// Returns whether `person` may be the sender of the file.
    async fn may_have_sent(&self, config: &Config, person: &Person, row: &FileRow) -> Result<bool, TransferError> {
        let view = (self.node.views)();
        if let Some(name) = &row.file.resent_by
            && person.may_have_sent(&view, &format!("{ADMINISTRATOR_SENDER}{name}"))
        {
            return Ok(true);
        }
        let Some(tracking) = &row.file.tracking else {
            return Ok(false);
        };

        // The record can lack the sender, and that of a tenant has a pseudonym for a sender outside the tenant.
        let tracker = &self.node.tracker;
        let not_indexed = |NotIndexed| failed("the sender is not in the audit index of the transfer's node; try again");
        let tracked = tracker.file(&tracking.id).await.map_err(not_indexed)?;
        if tracked.is_none() && config.spec.tenant.is_some() && tracking.sender_id.is_none() {
            return Err(not_indexed(NotIndexed));
        }

        let mut senders = Vec::from_iter(tracking.sender.clone());
        if let Some(tracked) = tracked {
            senders.extend(tracked.sender);

            // An administrator who gives a file the name or the folder that the transfer selects has sent it too.
            let renamers = tracked.renamed_by.iter();
            senders.extend(renamers.map(|name| format!("{ADMINISTRATOR_SENDER}{name}")));
        }

        // A file that has arrived through another storage is tracked under that storage.
        for alias in view.aliases(&StoragePath::new(config.source_storage(), &row.file.path)) {
            let placed = tracker.find_since(&alias, row.file.arrived - MAX_ARRIVAL_AGE).await;
            let Some(placed) = placed.map_err(not_indexed)? else {
                continue;
            };

            let aliased = tracker.file(&placed.tracking.id).await.map_err(not_indexed)?;
            let renamers = aliased.into_iter().flat_map(|file| file.renamed_by);
            senders.extend(renamers.map(|name| format!("{ADMINISTRATOR_SENDER}{name}")));
            senders.extend(placed.tracking.sender);
        }

        Ok(senders.iter().any(|sender| person.may_have_sent(&view, sender)))
    }
}
