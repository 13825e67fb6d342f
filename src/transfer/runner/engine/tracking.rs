//! Finds the tracking ID of a source file, and sends a tracked file again.
//!
//! A resend has its own record, and follows the delivery protocol with a remaining copy as its source. That copy stays.

use std::collections::BTreeMap;
use std::time::Duration;

use argosy_api::transfers::{FileAction, FileState, TransferError};
use argosy_delivery::{Record, Stage};
use argosy_events::tracking::{Delivery, FileCopy, LocationRole, Placement, TrackedFile, Tracking, TrackingState};
use argosy_events::{Event, FileOrigin, TransferredFile};
use argosy_model::catalog::{AfterDelivery, Kind, ObjectKey, OverwriteRule, StoragePath, TransferDestination};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_storage::identity::Found;
use argosy_util::crypto::short_hash;
use argosy_util::error::{Explain, Message};
use argosy_vfs::{Endpoint, FileVersion, is_logged_copy};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::TransferRun;
use super::config::{Config, Route};
use super::control::failed;
use super::ledger::{FileDetails, FileKey, FileRow, Resend};
use super::queue::Work;
use crate::endpoint::encode_version;
use crate::endpoint::identity::file_attributes;
use crate::select::{MAX_ARRIVAL_AGE, SourceFile};
use argosy_model::catalog::archive::ArchiveEntry;

/// How long after its announcement the ID of a file may become known. Its event may come from another node.
const MAX_EVENT_DELAY: Duration = Duration::from_secs(3);

/// How long a resend waits for a delivered file to reach the archive.
const MAX_SETTLE_TIME: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(25);

fn refuse<T>(reason: impl Explain) -> Result<T, TransferError> {
    Err(TransferError::CannotResend(reason.explain()))
}

impl TransferRun {
    /// Describes a source file for an event.
    pub(super) fn describe(&self, location: StoragePath, size: u64, tracking: Option<&Tracking>) -> TransferredFile {
        TransferredFile {
            origin: Box::new(FileOrigin::new(tracking, &(self.node.views)())),
            ..TransferredFile::new(self.name.clone(), location, size)
        }
    }

    /// Returns how `file` has come into the source, if that was recorded.
    ///
    /// Where that decides whether or under what name the file is delivered, this waits for a rebuild of the index.
    pub(super) async fn find_placement(&self, config: &Config, file: &SourceFile) -> Option<Placement> {
        let recorded = config.source_endpoint().ok();
        let is_remote = recorded.is_some_and(Endpoint::is_remote);
        if let Some(placed) = recorded.and_then(|source| source.placement(&file.path, file.version)) {
            return Some(placed);
        }

        let location = StoragePath::new(config.source_storage(), &file.path);
        let found = Found {
            changed: file.arrived,
            ..file.version.into()
        };

        loop {
            if let Ok(placed) = self
                .node
                .tracker
                .find_since(&location, file.arrived - MAX_ARRIVAL_AGE)
                .await
            {
                return placed.filter(|placed| is_logged_copy(&placed.copy, found));
            }

            // A file that stays in the source may have been delivered under an earlier name.
            let needs_sender = config.spec.require_release || config.uses_sender();
            let needs_history = config.spec.after == AfterDelivery::Keep && !is_remote;
            if !needs_sender && !needs_history && !(self.node.views)().has_disabled_partner() {
                return None;
            }
        }
    }

    /// Returns what the audit log says about the file `id`, after a rebuild of the index if there is one.
    pub(super) async fn wait_for_tracked_file(&self, id: &str) -> Option<TrackedFile> {
        loop {
            if let Ok(file) = self.node.tracker.file(id).await {
                return file;
            }
        }
    }

    /// Returns the identity of a file in the source. One that is to be delivered gets an identity if it has none.
    pub(super) async fn identify(&self, config: &Config, file: &SourceFile) -> Option<Tracking> {
        let location = StoragePath::new(config.source_storage(), &file.path);

        let started = Instant::now();
        let placed = loop {
            let placed = self.find_placement(config, file).await;
            let is_new = placed
                .as_ref()
                .is_some_and(|placed| placed.copy.since + MAX_ARRIVAL_AGE >= file.arrived);
            if is_new
                || !file.is_announced
                || started.elapsed() > MAX_EVENT_DELAY
                || self.node.clock.now() > file.arrived + MAX_EVENT_DELAY
            {
                break placed;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        };

        // Derive the tracking ID of a found file from its version. Nothing else tells it from the previous file,
        // because another program has put both there.
        let derived = Tracking::derive(
            file.arrived,
            format!("{}/{}", location.storage, file.fingerprint()).as_bytes(),
        );

        if config.routes.is_empty()
            || placed.as_ref().is_some_and(|placed| {
                placed.copy.role != LocationRole::Found || placed.tracking.is_derived_like(&derived)
            })
        {
            let mut tracking = placed?.tracking;
            // Ask the tracker for a missing sender. The event that put the file here lacks the sender if it belongs to
            // a tenant that must not learn it.
            if tracking.sender.is_none()
                && config.uses_sender()
                && let Some(tracked) = self.wait_for_tracked_file(&tracking.id).await
            {
                tracking = tracked.tracking();
            }

            // Replace a sender that the tenant must not learn by a pseudonym, because the sender can become a part of a
            // file's name.
            if let Some(tenant) = &config.spec.tenant {
                let pseudonym = pseudonym(&tracking);
                tracking.limit_to(tenant.name(), &(self.node.views)());
                tracking.sender = tracking.sender.or(pseudonym);
            }
            return Some(tracking);
        }

        let mut found = self.describe(location, file.version.size, Some(&derived));
        found.destinations = config
            .routes
            .iter()
            .filter(|route| route.spec.takes(file.name()))
            .map(Route::label)
            .collect();
        (self.node.record)(Event::FileFound { file: found });
        Some(derived)
    }

    /// Durably queues the file `id` for `destination` or for all of its destinations, and returns those.
    pub(super) async fn resend(
        &self,
        config: &Config,
        id: &str,
        destination: Option<&str>,
        actor: Option<String>,
    ) -> Result<Vec<String>, TransferError> {
        if config.spec.batch.zip.is_some()
            || config
                .spec
                .destinations
                .iter()
                .any(TransferDestination::has_batch_marker)
        {
            return refuse(Message::hinted(
                format!("transfer `{}` delivers only whole batches", self.name),
                "copy the files of the batch to its source again",
            ));
        }

        let load = async || {
            self.node
                .tracker
                .file(id)
                .await
                .unwrap_or_default()
                .ok_or_else(|| failed("the file is not in the audit index of the transfer's node; try again"))
        };

        let deadline = Instant::now() + MAX_SETTLE_TIME;
        for delivery in load().await?.deliveries {
            let key = FileKey::new(&delivery.source.location.storage, &delivery.source.location.path);
            while self.queue.is_active(key) && Instant::now() < deadline {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }

        let file = load().await?;
        let senders = self.sending_partners(Some(&file.tracking())).await;

        let mut by_source = BTreeMap::<_, Vec<_>>::new();
        let is_selected = |delivery: &&Delivery| {
            delivery.transfer == self.name
                && destination.is_none_or(|wanted| wanted == delivery.destination)
                && config
                    .routes
                    .iter()
                    .any(|route| route.spec.has_label(&delivery.destination))
        };

        for delivery in file.deliveries.iter().filter(is_selected) {
            for route in config
                .routes
                .iter()
                .filter(|route| route.spec.has_label(&delivery.destination))
            {
                let checked = self
                    .partners
                    .check(&route.spec)
                    .and_then(|()| self.partners.check_senders(&senders))
                    .and_then(|()| self.partners.check_location(&delivery.source.location));
                if let Err(fault) = checked {
                    return refuse(Message::hinted(fault.to_string(), "enable or resume it first"));
                }
            }
            self.check_target(config, id, delivery).await?;
            by_source.entry(&delivery.source).or_default().push(delivery);
        }

        if by_source.is_empty() {
            return refuse(format!(
                "transfer `{}` no longer has the destination of the file",
                self.name
            ));
        }

        // Plan every resend before queuing any, so that nothing is queued unless everything can be.
        let mut orders = BTreeMap::new();
        for deliveries in by_source.values() {
            let mut order = self
                .plan_resend(config, &file, deliveries, by_source.len() == 1)
                .await?;
            order.row.file.resent_by.clone_from(&actor);
            orders.insert(order.row.key(), order);
        }

        let mut destinations = Vec::new();
        for (key, order) in orders {
            destinations.extend(order.event.destinations.clone());
            let (reply, receiver) = oneshot::channel();
            self.queue.push(key, Work::Resend(Box::new(order), reply));
            if receiver.await.is_err() {
                return refuse("the file is already being sent again");
            }
        }

        destinations.sort();
        destinations.dedup();
        Ok(destinations)
    }

    /// Refuses to repeat a delivery of the file `id` if that would replace a later file.
    async fn check_target(&self, config: &Config, id: &str, delivery: &Delivery) -> Result<(), TransferError> {
        let replaces = |route: &Route| {
            route.spec.has_label(&delivery.destination) && route.spec.overwrite == OverwriteRule::Replace
        };
        if let Some(target) = delivery.target.as_ref()
            && config.routes.iter().any(replaces)
            && let Some(later) = self
                .node
                .tracker
                .find(target)
                .await
                .filter(|placed| placed.tracking.id != id)
            && let Some(endpoint) = self.endpoint(&(self.node.views)(), &target.storage)
            && file_attributes(&endpoint, &target.path)
                .await
                .map_err(|error| failed(format!("failed to look for {target}: {error}")))?
                .is_some()
        {
            return refuse(Message::hinted(
                format!(
                    "the file would replace the later file {} at {target}",
                    later.tracking.id
                ),
                "try again once that has been moved away",
            ));
        }
        Ok(())
    }

    /// Returns the record of `file` with new attempts, if exactly `deliveries` were skipped. Unlike a copy that is sent again,
    /// the file then leaves the source.
    async fn revive_skipped(
        &self,
        file: &TrackedFile,
        deliveries: &[&Delivery],
    ) -> Result<Option<FileRow>, TransferError> {
        let source = &deliveries[0].source;
        let skipped = file.deliveries.iter().filter(|delivery| {
            delivery.transfer == self.name && delivery.source == *source && delivery.state == TrackingState::Skipped
        });
        if !skipped.eq(deliveries.iter().copied()) {
            return Ok(None);
        }

        let key = FileKey::new(&source.location.storage, &source.location.path);
        let Some(mut row) = self.ledger.file(key).await.map_err(failed)? else {
            return Ok(None);
        };
        let is_same_file = row.file.tracking.as_ref().is_some_and(|own| own.id == file.id);
        if !is_same_file || row.state() != FileState::Skipped || row.record.stage != Stage::Sending {
            return Ok(None);
        }

        // The recipient may have the file, so an earlier release does not count.
        row.file.release = None;
        row.record.release();
        Ok(Some(row))
    }

    /// Returns the copies of `file` from which `deliveries` can be repeated.
    fn resendable_copies<'a>(
        &self,
        file: &'a TrackedFile,
        deliveries: &[&Delivery],
        is_only_source: bool,
    ) -> Vec<&'a FileCopy> {
        let source = &deliveries[0].source;

        // Consider only the copies within this transfer's tenant. The file may have others that the tenant must not
        // read.
        let view = (self.node.views)();
        let tenant = view.tenant_of(&ObjectKey::new(Kind::Transfer, &self.name));
        let visible = tenant.map(|tenant| view.for_tenants(&[tenant].into()));
        let is_readable = |copy: &&FileCopy| visible.as_ref().is_none_or(|view| view.is_in_tenant(&copy.location));
        let is_candidate = |copy: &&FileCopy| {
            let original = ArchiveEntry::parse(&view, &copy.location).map(|entry| entry.original);
            let name = original.as_ref().unwrap_or(&copy.location).path.file_name();
            copy.location == source.location
                || copy.role != LocationRole::Delivered && (is_only_source || name == source.location.path.file_name())
        };
        let mut copies: Vec<_> = file.copies.iter().filter(is_readable).filter(is_candidate).collect();
        // A copy that was restored to where the file had been delivered is no source.
        copies.retain(|copy| {
            !deliveries
                .iter()
                .any(|delivery| delivery.target.as_ref() == Some(&copy.location))
        });
        copies
    }

    /// Plans to repeat `deliveries`, which have the same source. Unless `is_only_source`, the file has several parts.
    async fn plan_resend(
        &self,
        config: &Config,
        file: &TrackedFile,
        deliveries: &[&Delivery],
        is_only_source: bool,
    ) -> Result<ResendOrder, TransferError> {
        let source = &deliveries[0].source;

        let mut tracking = file.tracking();
        if let Some(tenant) = &config.spec.tenant {
            let pseudonym = pseudonym(&tracking);
            tracking.limit_to(tenant.name(), &(self.node.views)());
            tracking.sender = tracking.sender.or(pseudonym);
        }

        let is_unfinished = |delivery: &&Delivery| delivery.state <= TrackingState::Waiting;
        let mut event = self.describe(source.location.clone(), source.size, Some(&tracking));
        event.resend = true;

        let copies = self.resendable_copies(file, deliveries, is_only_source);
        let resends = copies
            .iter()
            .map(|copy| FileKey::of_resend(&copy.location.storage, &copy.location.path));
        let keys = if deliveries.iter().any(is_unfinished) {
            resends
                .chain([FileKey::new(&source.location.storage, &source.location.path)])
                .collect()
        } else {
            Vec::new()
        };

        for key in keys {
            let row = self.ledger.file(key).await.map_err(failed)?;
            let Some(row) = row.filter(|row| {
                row.file.tracking.as_ref().is_some_and(|own| own.id == tracking.id)
                    && FileAction::Retry.applies_to(row.state())
            }) else {
                continue;
            };

            // Give the existing record new attempts, because a second record would deliver the file twice.
            let open = file
                .deliveries
                .iter()
                .filter(|other| other.transfer == self.name && other.source == *source)
                .filter(is_unfinished);
            if row.state() == FileState::InDoubt
                && open
                    .clone()
                    .any(|other| other.state == TrackingState::InDoubt && !deliveries.contains(&other))
            {
                return refuse(Message::hinted(
                    "the file is in doubt at another destination",
                    "send it to all destinations, or skip it first",
                ));
            }

            event.destinations = open.map(|delivery| delivery.destination.clone()).collect();
            return Ok(ResendOrder {
                row,
                event,
                is_retry: true,
            });
        }

        if deliveries
            .iter()
            .any(|delivery| delivery.state == TrackingState::Waiting && delivery.resent_at.is_none())
        {
            return refuse("the file is still waiting for its delivery");
        }

        event.destinations = deliveries.iter().map(|delivery| delivery.destination.clone()).collect();
        if let Some(row) = self.revive_skipped(file, deliveries).await? {
            return Ok(ResendOrder {
                row,
                event,
                is_retry: false,
            });
        }

        for copy in copies.into_iter().filter(|copy| copy.size == source.size) {
            let StoragePath { storage, path } = &copy.location;
            if self.partners.check_location(&copy.location).is_err() {
                continue;
            }
            let Some(endpoint) = self.endpoint(&(self.node.views)(), storage) else {
                continue;
            };

            let found = file_attributes(&endpoint, path)
                .await
                .map_err(|error| failed(format!("failed to look for {}: {error}", copy.location)))?;
            let Some(found) = found.filter(|found| is_logged_copy(copy, Found::of(found))) else {
                continue;
            };

            let version = FileVersion::of(&found);
            let file = FileDetails {
                tracking: Some(tracking),
                copy: config.new_copy_address(self, &endpoint).map_err(failed)?,
                resend: Some(Resend {
                    source: source.clone(),
                    destinations: resend_keys(config, &event.destinations),
                    recipient: keyed_recipient(deliveries),
                }),
                ..FileDetails::new(
                    storage,
                    &SourceFile::with_version(path.clone(), version, UnixMillis(0)),
                    0,
                )
            };

            return Ok(ResendOrder {
                row: FileRow {
                    file,
                    record: Record::new(&encode_version(version)),
                },
                event,
                is_retry: false,
            });
        }

        refuse(Message::hinted(
            "no copy of the file remains unchanged in the source or the archive",
            "ask its sender for it; `archive_period` says how long files are kept",
        ))
    }
}

/// Returns the [`Resend::destinations`] for `labels`.
fn resend_keys(config: &Config, labels: &[String]) -> Vec<u64> {
    let is_member = |to: &TransferDestination, label: &String| to.has_label(label) && to.label() != *label;
    let destinations = config.routes.iter().map(|route| &route.spec);
    let groups = destinations.filter(|to| labels.iter().any(|label| is_member(to, label)));

    let keys = labels.iter().map(|label| Resend::destination_key(label));
    keys.chain(groups.map(Resend::members_key)).collect()
}

/// Returns the partner to which one of `deliveries` went by the file's key.
fn keyed_recipient(deliveries: &[&Delivery]) -> Option<Name> {
    let mut done = deliveries.iter().filter(|delivery| delivery.delivered_at.is_some());
    let keyed = done.find(|delivery| TransferDestination::is_key_label(&delivery.destination))?;
    keyed.recipient.clone()
}

/// A file to send again.
pub(super) struct ResendOrder {
    pub row: FileRow,
    pub event: TransferredFile,
    /// Whether `row` exists already, and is to get new attempts.
    pub is_retry: bool,
}

/// Returns a name for a sender whom a tenant must not learn. Files of different senders must not replace each other.
fn pseudonym(tracking: &Tracking) -> Option<String> {
    let sender = tracking.sender.as_ref()?;
    let id = tracking.sender_id.unwrap_or_default();
    let hash = short_hash(format!("{id}/{sender}").as_bytes());
    Some(format!("sender-{:010x}", hash >> 24))
}
