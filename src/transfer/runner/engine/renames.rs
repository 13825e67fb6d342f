//! Keeps a rename within the source from causing a second delivery.
//!
//! A record belongs to a path, but a file keeps its tracking ID. So the history of that ID says which destinations have the
//! file under an earlier name. A file that is moved in from elsewhere, such as the archive, is delivered again.

use std::time::Duration;

use argosy_events::Event;
use argosy_events::tracking::{Delivery, Tracking, TrackingState};
use argosy_model::catalog::StoragePath;
use argosy_model::path::VirtualPath;
use argosy_util::crypto::short_hash;
use tokio::time::Instant;

use super::TransferRun;
use super::config::{Config, Route};
use super::ledger::{FileKey, Resend};
use crate::copy::has_content;
use crate::select::SourceFile;

/// How long a file waits for the attempt under its earlier name. After that, a later scan finds it again.
const MAX_WAIT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Identifies an upload under any of its names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct UploadKey(u64);

impl UploadKey {
    pub(super) fn of(tracking: &Tracking) -> Self {
        Self(short_hash(tracking.id.as_bytes()))
    }
}

/// What has happened to a file under earlier names.
pub(super) enum History {
    /// These destinations have it, by their [keys](Resend::destination_key).
    Served(Vec<u64>),
    /// It is not known yet whether a destination has it.
    Unsettled,
}

impl TransferRun {
    /// Finds out what this transfer has done with `file` under earlier names.
    pub(super) async fn history(&self, config: &Config, file: &SourceFile) -> History {
        let location = StoragePath::new(config.source_storage(), &file.path);
        let Some(tracking) = self.renamed_upload(config, &location).await else {
            return History::Served(Vec::new());
        };

        let key = FileKey::new(&location.storage, &location.path);
        let deadline = Instant::now() + MAX_WAIT;
        while let Some(other) = self.queue.unsettled_name(UploadKey::of(&tracking), key) {
            if !self.queue.is_active(other) || Instant::now() >= deadline {
                return History::Unsettled;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        History::Served(self.served_destinations(config, file, &tracking).await)
    }

    /// Returns the identity of the file at `location`, if the transfer may have taken it under another name.
    async fn renamed_upload(&self, config: &Config, location: &StoragePath) -> Option<Tracking> {
        let placed = self.node.tracker.find(location).await?;
        let earlier = placed.renamed_from.as_ref()?;
        if earlier.storage != location.storage || !config.selector.is_upload_path(&earlier.path) {
            return None;
        }

        // Most renames follow the upload at once, and need no query.
        let source = &config.spec.source;
        let is_prompt = |uploaded| placed.copy.since < uploaded + source.linger.0.min(source.stable_for.0);
        if source.marker.is_none() && placed.tracking.sender.is_some() && placed.tracking.time().is_some_and(is_prompt)
        {
            return None;
        }

        Some(placed.tracking)
    }

    async fn served_destinations(&self, config: &Config, file: &SourceFile, tracking: &Tracking) -> Vec<u64> {
        let Some(tracked) = self.wait_for_tracked_file(&tracking.id).await else {
            return Vec::new();
        };

        let is_archive = config.spec.batch.zip.is_some();
        let is_done = |delivery: &&Delivery| {
            delivery.transfer == self.name
                && matches!(delivery.state, TrackingState::Delivered | TrackingState::Collected)
        };

        // The outputs of an earlier transfer share their ID, so only the content tells them apart.
        let mut served = Vec::new();
        for delivery in tracked.deliveries.iter().filter(is_done) {
            let (size, sha256) = if is_archive {
                (tracked.size, &tracked.sha256)
            } else {
                (delivery.source.size, &delivery.source.sha256)
            };

            let is_same = match sha256 {
                _ if size != file.version.size => false,
                Some(sha256) if !is_archive => has_hash(config, file, sha256).await,
                _ => is_archive,
            };
            if is_same {
                served.push(Resend::destination_key(&delivery.destination));
            }
        }

        // No destination gets the file outside an archive.
        if is_archive && !served.is_empty() {
            let labels = config.routes.iter().map(Route::label);
            served.extend(labels.map(|label| Resend::destination_key(&label)));
        }

        served.sort_unstable();
        served.dedup();
        served
    }

    /// Returns whether the file that was at `path` has been given another name that the transfer takes.
    pub(super) async fn is_renamed(&self, config: &Config, path: &VirtualPath, tracking: &Tracking) -> bool {
        let earlier = StoragePath::new(config.source_storage(), path);
        let Some(tracked) = self.wait_for_tracked_file(&tracking.id).await else {
            return false;
        };

        for copy in tracked.copies {
            if copy.location.storage == earlier.storage
                && config.selector.watches(&copy.location.path)
                && let Some(placed) = self.node.tracker.find(&copy.location).await
                && placed.renamed_from.as_ref() == Some(&earlier)
            {
                return true;
            }
        }
        false
    }

    /// Records that `file` is not sent to the destinations that have it under an earlier name.
    pub(super) fn record_served(&self, config: &Config, file: &SourceFile, tracking: Option<&Tracking>) {
        let location = StoragePath::new(config.source_storage(), &file.path);
        (self.node.record)(Event::TransferSkipped {
            skipped_by: None,
            file: self.describe(location, file.version.size, tracking),
            reason: "the file was renamed after its delivery; no destination gets it twice".to_owned(),
        });
    }
}

/// Returns whether the source file is known to have this SHA-256.
async fn has_hash(config: &Config, file: &SourceFile, sha256: &str) -> bool {
    let Ok(endpoint) = config.source_endpoint() else {
        return false;
    };
    if !endpoint.capabilities().repeatable_reads {
        return false;
    }

    match endpoint.read(&file.path, 0).await {
        Ok(content) => has_content(content, file.version.size, sha256).await == Ok(true),
        Err(_) => false,
    }
}
