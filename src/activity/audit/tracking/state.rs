//! What the index keeps about a file, and how its state follows from that.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use argosy_events::partners::{PartnerRole, RelatedPartner};
use argosy_events::tracking::{Delivery, DeliverySource, Download, FileCopy, TrackedFile, Tracking, TrackingState};
use argosy_events::{
    ArrivalRoute, Attribution, Event, EventOutcome, FileVerb, Outcome, RecordedEvent, StuckMember, TransferredFile,
};
use argosy_model::catalog::{InDoubtRule, ObjectId, StoragePath, TransferDestination};
use argosy_model::clock::UnixMillis;
use argosy_model::hold::HoldReason;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_model::routing::MAX_GROUP_PARTNERS;
use rusqlite::Connection;
use serde::{Deserialize, Serialize};

use super::codec::{Hex, select};
use super::{Stamp, Viewer, copies};
use crate::IndexError;

/// Maximum number of downloads, of copies and of passes that a file is shown with. The audit log has all of them.
pub(super) const MAX_LISTED: usize = MAX_GROUP_PARTNERS + 100;

/// Maximum number of partners under which a file is found.
const MAX_PARTNERS: usize = 1000;

/// A partner that an event about a file concerns.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct FilePartner {
    pub id: ObjectId,
    pub name: Name,
    /// The tenant of the event.
    pub tenant: Option<ObjectId>,
}

impl FilePartner {
    pub fn new(partner: &RelatedPartner, tenant: Option<ObjectId>) -> Self {
        Self {
            id: partner.id,
            name: partner.name.clone(),
            tenant,
        }
    }

    /// Returns the partner from which the file of an event came.
    fn sender(RecordedEvent { event, attribution }: &RecordedEvent) -> Option<Self> {
        let partner = match event {
            Event::FileOperation(_) => attribution.main_partner()?,
            _ => attribution.partner_in_role(PartnerRole::Sender)?.clone(),
        };
        Some(Self::new(&partner, attribution.tenant_id))
    }
}

fn keep_min<T: Ord>(slot: &mut Option<T>, value: T) {
    *slot = slot.take().into_iter().chain([value]).min();
}

fn keep_max<T: Ord>(slot: &mut Option<T>, value: T) {
    *slot = slot.take().max(Some(value));
}

/// The event with which a file came to be known.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Arrival {
    /// Set if a transfer's event replaces the arrival, which may have been lost with its node.
    is_implied: bool,
    stamp: Stamp,
    pub name: String,
    sender: Option<String>,
    sender_id: Option<ObjectId>,
    pub tenant: Option<ObjectId>,
    partner: Option<FilePartner>,
    storage: Option<Name>,
    size: u64,
    rejection: Option<String>,
    /// Whether it is the archive of a batch, whose files are counted instead.
    pub is_batch: bool,
    /// The key of the event on this node.
    pub key: i64,
}

impl Arrival {
    /// Returns the arrival or rejection that an event reports or implies.
    fn of(recorded: &RecordedEvent, stamp: Stamp, key: i64) -> Option<Self> {
        let RecordedEvent { event, attribution } = recorded;
        let tracking = event.tracking()?;

        let new = |path: &VirtualPath, storage: Option<&Name>, size| Self {
            is_implied: false,
            stamp,
            name: name_of(path),
            sender: tracking.sender.clone(),
            sender_id: tracking.sender_id,
            tenant: attribution.tenant_id,
            partner: FilePartner::sender(recorded),
            storage: storage.cloned(),
            size,
            rejection: None,
            is_batch: false,
            key,
        };

        if let Event::FileOperation(operation) = event {
            if operation.details.found {
                return Some(Self {
                    partner: None,
                    ..new(
                        &operation.path,
                        operation.details.storage.as_ref(),
                        operation.details.size?,
                    )
                });
            }

            let rejection = match (operation.verb, &operation.outcome) {
                (FileVerb::Arrived, _) => None,
                (FileVerb::UploadAborted | FileVerb::OpenFailed, EventOutcome::Failed(code, reason))
                    if code.outcome() != Outcome::Aborted =>
                {
                    Some(reason.clone())
                }
                _ => return None,
            };
            let size = operation.details.size.unwrap_or(operation.bytes);
            return Some(Self {
                rejection,
                ..new(&operation.path, operation.details.storage.as_ref(), size)
            });
        }

        if let Some(file) = event.handled_file() {
            let location = file.arrival()?;
            return Some(new(&location.path, Some(&location.storage), file.size?));
        }

        let file = event.transferred_file()?;
        let is_implied = !matches!(event, Event::FileFound { .. });
        if is_implied && file.destinations.is_empty() {
            return None;
        }

        Some(Self {
            is_implied,
            is_batch: !file.members.is_empty(),
            ..new(&file.path, Some(&file.storage), file.size)
        })
    }
}

pub(super) fn name_of(path: &VirtualPath) -> String {
    String::from_utf8_lossy(path.file_name().unwrap_or_default()).into_owned()
}

/// The partners that have sent some files.
pub(super) struct Senders {
    pub partners: BTreeSet<ObjectId>,
    /// When the oldest of those files got its ID.
    pub since: Option<UnixMillis>,
}

/// A file that an account has sent with success.
pub(super) struct Accepted<'a> {
    pub sender_id: ObjectId,
    pub time: UnixMillis,
    /// The first and the last name that the account gave it.
    pub names: Vec<&'a str>,
}

/// The first event of a tenant about a file. For that tenant, it replaces an arrival elsewhere.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct TenantEntry {
    pub tenant_id: ObjectId,
    stamp: Stamp,
    tenant: Name,
    pub name: String,
    storage: Option<Name>,
    size: Option<u64>,
}

impl TenantEntry {
    fn of(RecordedEvent { event, attribution }: &RecordedEvent, stamp: Stamp) -> Option<Self> {
        let new = |path: &VirtualPath, storage: Option<&Name>, size: Option<u64>| {
            Some(Self {
                tenant_id: attribution.tenant_id?,
                stamp,
                tenant: attribution.tenant.clone()?,
                name: name_of(path),
                storage: storage.cloned(),
                size,
            })
        };

        if let Some(file) = event.handled_file() {
            return new(&file.path, Some(&file.storage), file.size);
        }

        match event {
            Event::FileOperation(operation) => new(
                &operation.path,
                operation.details.storage.as_ref(),
                operation.details.size,
            ),
            Event::TransferStep {
                storage,
                storage_path,
                size,
                ..
            } => new(storage_path.as_ref()?, Some(storage), Some(*size)),
            Event::As2Received { path, size, .. } => new(path, None, Some(*size)),
            _ => {
                let file = event.transferred_file()?;
                new(&file.path, Some(&file.storage), Some(file.size))
            }
        }
    }
}

/// A download with the tenant and the partner of its event.
#[derive(Debug, Serialize, Deserialize)]
struct StoredDownload {
    download: Download,
    tenant: Option<ObjectId>,
    partner: Option<RelatedPartner>,
}

impl StoredDownload {
    /// Returns a key by which the latest download of a copy by an account comes first.
    fn order(&self) -> impl Ord {
        let Download {
            account,
            location,
            time,
            ..
        } = &self.download;
        (account, location, Reverse(time), self.tenant, &self.partner)
    }

    fn describe(&self) -> Download {
        Download {
            partner: self.partner.clone(),
            ..self.download.clone()
        }
    }
}

/// The row of `files`. A file without an arrival, such as one that still has a temporary name, is not listed.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct FileRow {
    pub arrival: Option<Arrival>,
    /// The last name that the sender or an administrator gave it, and the tenant of that event.
    renamed: Option<(Stamp, String, Option<ObjectId>)>,
    /// The administrators who have renamed or moved it, each with the tenant of that event.
    renamed_by: BTreeSet<(String, Option<ObjectId>)>,
    /// The administrator who has last had it sent again, and the tenant of that event.
    resent_by: Option<(Stamp, String, Option<ObjectId>)>,
    /// The partners to which it belonged when an administrator moved it.
    pub former_owners: BTreeSet<ObjectId>,
    sha256: Option<(Stamp, Hex)>,
    downloads: Vec<StoredDownload>,
    /// One entry for each tenant that has handled the file.
    pub entries: Vec<TenantEntry>,
    /// The partners that its events concern.
    pub partners: BTreeSet<FilePartner>,
    /// The partner that sent it over AS2 into an account that is not its own.
    as2_sender: Option<FilePartner>,
    /// For an archive or a marker, the tracking IDs of the files from which it was made.
    pub made_from: BTreeSet<String>,
    /// Whether one of its events belongs to no tenant.
    is_central: bool,
}

/// Returns the hash of the file itself. A delivery has that of the steps' output, but each step has an earlier event.
fn source_hash(event: &Event) -> Option<Hex> {
    let hash = match event {
        Event::FileOperation(operation) if operation.verb != FileVerb::Edited => operation.details.sha256.as_ref()?,
        Event::TransferStep { sha256, .. } | Event::As2Received { sha256, .. } | Event::As2Sent { sha256, .. } => {
            sha256
        }
        _ => event.transferred_file().filter(|file| !file.marker)?.sha256.as_ref()?,
    };
    (!hash.is_empty()).then(|| Hex::new(hash))
}

impl FileRow {
    pub fn load(db: &Connection, id: &str) -> Result<Option<Self>, IndexError> {
        Ok(select(db, "SELECT body FROM files WHERE id = ?", [Hex::new(id)])?.pop())
    }

    /// Returns the account or external user that uploaded the file.
    pub fn sender_id(&self) -> Option<ObjectId> {
        self.arrival.as_ref()?.sender_id
    }

    /// Returns the arrival, if an account has sent the file and it was not refused.
    pub fn accepted(&self) -> Option<Accepted<'_>> {
        let arrival = self.arrival.as_ref().filter(|arrival| arrival.rejection.is_none())?;
        let mut names = vec![arrival.name.as_str()];
        names.extend(self.renamed.as_ref().map(|(_, name, _)| name.as_str()));

        Some(Accepted {
            sender_id: arrival.sender_id?,
            time: arrival.stamp.time(),
            names,
        })
    }

    /// Iterates over the complete downloads.
    pub fn downloads(&self) -> impl Iterator<Item = &Download> {
        self.downloads.iter().map(|stored| &stored.download)
    }

    /// Returns the partner from which the file came.
    pub fn sending_partner(&self) -> Option<&FilePartner> {
        self.as2_sender.as_ref().or(self.arrival.as_ref()?.partner.as_ref())
    }

    /// Returns the partners that have sent the files `ids`, or any file from which they were made.
    pub fn senders(db: &Connection, mut ids: Vec<String>) -> Result<Senders, IndexError> {
        let mut partners = BTreeSet::new();
        let mut visited = BTreeSet::new();

        while let Some(id) = ids.pop() {
            if visited.insert(id.clone())
                && let Some(row) = Self::load(db, &id)?
            {
                partners.extend(row.sending_partner().map(|partner| partner.id));
                ids.extend(row.made_from);
            }
        }

        let since = visited.iter().filter_map(|id| Tracking::time_of(id)).min();
        Ok(Senders { partners, since })
    }

    /// Returns the partners of the file that `viewer` may know. An account knows none.
    pub fn partners_for(&self, viewer: &Viewer) -> Vec<&FilePartner> {
        if matches!(viewer, Viewer::Sender(_)) {
            return Vec::new();
        }
        self.partners
            .iter()
            .filter(|partner| viewer.covers(partner.tenant))
            .collect()
    }

    /// Adds the partners of an event of `tenant`.
    pub fn add_partners(&mut self, partners: &[RelatedPartner], tenant: Option<ObjectId>) {
        for partner in partners {
            self.partners.insert(FilePartner::new(partner, tenant));
            if self.partners.len() > MAX_PARTNERS {
                self.partners.pop_last();
            }
        }
    }

    /// Returns whether a tenant sees only a part of what has happened to the file.
    pub fn has_crossed(&self) -> bool {
        self.entries.len() + usize::from(self.is_central) > 1
    }

    /// Adds an event, whose key in `events` is `key`.
    pub fn add(&mut self, recorded: &RecordedEvent, stamp: Stamp, key: i64) {
        let tenant = recorded.attribution.tenant_id;
        self.is_central |= tenant.is_none();

        self.entries.extend(TenantEntry::of(recorded, stamp));
        self.entries.sort();
        self.entries.dedup_by_key(|entry| entry.tenant_id);

        if let Some(arrival) = Arrival::of(recorded, stamp, key) {
            keep_min(&mut self.arrival, arrival);
        }
        if matches!(recorded.event, Event::As2Received { .. })
            && let Some(sender) = FilePartner::sender(recorded)
        {
            keep_min(&mut self.as2_sender, sender);
        }
        if let Some(file) = recorded.event.transferred_file() {
            self.made_from.extend(file.members.iter().cloned());
        }
        if let Some(hash) = source_hash(&recorded.event) {
            keep_min(&mut self.sha256, (stamp, hash));
        }

        if let Event::AdminFileRenamed { request, file } | Event::AdminFileMoved { request, file } = &recorded.event
            && request.outcome == EventOutcome::Success
        {
            keep_max(&mut self.renamed, (stamp, name_of(&file.final_location().path), tenant));
            self.renamed_by.insert((request.requester.actor.clone(), tenant));
            self.former_owners.extend(recorded.attribution.partner_id);
        }

        if let Event::AdminFileRestored { request, .. } = &recorded.event
            && request.outcome == EventOutcome::Success
        {
            self.renamed_by.insert((request.requester.actor.clone(), tenant));
        }

        if let Event::ResendRequested { request, .. } = &recorded.event
            && request.outcome == EventOutcome::Success
        {
            keep_max(&mut self.resent_by, (stamp, request.requester.actor.clone(), tenant));
        }

        let Event::FileOperation(operation) = &recorded.event else {
            return;
        };

        let account = operation.user().to_string();
        let sender = recorded.event.tracking().and_then(|tracking| tracking.sender.as_ref());
        if operation.details.via == Some(ArrivalRoute::Rename) && sender == Some(&account) {
            keep_max(&mut self.renamed, (stamp, name_of(&operation.path), tenant));
        }

        if operation.is_complete_download()
            && let Some(location) = operation.location()
        {
            let download = Download {
                account,
                location,
                time: stamp.time(),
                partner: None,
            };
            self.downloads.push(StoredDownload {
                download,
                tenant,
                partner: recorded.attribution.main_partner(),
            });

            self.downloads.sort_by(|a, b| a.order().cmp(&b.order()));
            self.downloads.dedup_by(|a, b| {
                a.download.account == b.download.account && a.download.location == b.download.location
            });
            self.downloads.truncate(MAX_LISTED);
        }
    }

    /// Returns the arrival as `viewer` may know it.
    pub fn arrival_for(&self, viewer: &Viewer) -> Option<Arrival> {
        let arrival = self.arrival.as_ref()?;
        if viewer.covers(arrival.tenant) {
            return Some(arrival.clone());
        }
        let own = self.entries.iter().filter(|entry| viewer.covers(Some(entry.tenant_id)));
        let entry = own.min_by_key(|entry| entry.stamp)?;
        Some(Arrival {
            is_implied: arrival.is_implied,
            stamp: arrival.stamp,
            name: entry.name.clone(),
            sender: None,
            sender_id: None,
            tenant: None,
            partner: None,
            storage: entry.storage.clone(),
            size: entry.size.unwrap_or(arrival.size),
            rejection: None,
            is_batch: arrival.is_batch,
            key: arrival.key,
        })
    }

    /// Combines the row with the copies and the passes of the file `id`, as far as `viewer` may know them.
    pub fn describe(&self, db: &Connection, id: &str, viewer: &Viewer) -> Result<Option<TrackedFile>, IndexError> {
        let Some(arrival) = self.arrival_for(viewer) else {
            return Ok(None);
        };

        let downloads = self.downloads.iter().filter(|stored| viewer.covers(stored.tenant));
        let downloads = Vec::from_iter(downloads.map(StoredDownload::describe));

        let copies = Vec::from_iter(copies::of_file(db, id)?.into_iter().map(|placement| placement.copy));

        let passes: Vec<Pass> = select(
            db,
            &format!("SELECT body FROM passes WHERE file = ? ORDER BY urgency, hash LIMIT {MAX_LISTED}"),
            [Hex::new(id)],
        )?;
        let current = passes
            .iter()
            .filter(|pass| pass.is_visible_to(viewer))
            .filter(|pass| arrival.is_implied || !pass.is_obsolete(&passes, &copies));
        let mut deliveries: Vec<_> = current
            .flat_map(|pass| pass.current_deliveries(&passes, &copies))
            .collect();

        let mut last_downloads = BTreeMap::new();
        for download in &downloads {
            keep_max(last_downloads.entry(&download.location).or_default(), download.time);
        }

        for delivery in deliveries
            .iter_mut()
            .filter(|delivery| delivery.state == TrackingState::Delivered)
        {
            let resent_at = if delivery.resend_given_up_at.is_none() {
                delivery.resent_at
            } else {
                None
            };
            let downloaded_at = delivery.target.as_ref().and_then(|target| *last_downloads.get(target)?);
            if downloaded_at > resent_at {
                delivery.state = TrackingState::Collected;
            }
        }
        deliveries.sort_by_key(|delivery| delivery.changed_at);

        // A delivery into the source of another transfer is only a step on the way.
        let sources = BTreeSet::from_iter(deliveries.iter().map(|delivery| &delivery.source.location));
        let is_passed_on = |delivery: &Delivery| {
            delivery.state == TrackingState::Delivered
                && delivery.target.as_ref().is_some_and(|target| sources.contains(target))
        };

        let (state, reason) = match deliveries
            .iter()
            .min_by_key(|delivery| (is_passed_on(delivery), delivery.state))
        {
            _ if arrival.rejection.is_some() => (TrackingState::Rejected, arrival.rejection.clone()),
            Some(delivery) => (delivery.state, delivery.reason.clone()),
            None if !downloads.is_empty() => (TrackingState::Collected, None),
            None if copies.is_empty() => (TrackingState::Deleted, None),
            None => (TrackingState::Arrived, None),
        };

        let renamed = self.renamed.as_ref().filter(|(_, _, tenant)| viewer.covers(*tenant));
        let is_shown = |tenant| viewer.covers(tenant) && !matches!(viewer, Viewer::Sender(_));
        let renamers = self.renamed_by.iter().filter(|(_, tenant)| is_shown(*tenant));
        let renamed_by = BTreeSet::from_iter(renamers.map(|(name, _)| name.clone()));
        let resender = self.resent_by.as_ref().filter(|(.., tenant)| is_shown(*tenant));
        let entries = self.entries.iter().filter(|entry| viewer.covers(Some(entry.tenant_id)));
        let sha256 = if viewer.covers(arrival.tenant) {
            self.sha256.clone()
        } else {
            None
        };
        let partners = self.partners_for(viewer).into_iter();
        let partners = BTreeSet::from_iter(partners.map(|partner| partner.name.clone()));

        Ok(Some(TrackedFile {
            id: id.to_owned(),
            name: renamed.map_or(&arrival.name, |(_, name, _)| name).clone(),
            sender: arrival.sender.clone(),
            sender_id: arrival.sender_id,
            tenants: entries.map(|entry| entry.tenant.clone()).collect(),
            from_partner: self
                .sending_partner()
                .map(|partner| partner.name.clone())
                .filter(|name| partners.contains(name)),
            partners: partners.into_iter().collect(),
            storage: arrival.storage.clone(),
            size: arrival.size,
            sha256: sha256.map(|(_, hash)| hash.to_string()),
            arrived_at: arrival.stamp.time(),
            state,
            reason,
            explanation: None,
            copies,
            deliveries,
            downloads,
            renamed_by: renamed_by.into_iter().collect(),
            resent_by: resender.map(|(_, name, _)| name.clone()),
        }))
    }
}

/// A state, the event that reported it, and its reason.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Report(Stamp, TrackingState, Option<String>);

/// The events of a pass that concern one destination.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Progress {
    resent: Option<Stamp>,
    first: Option<Stamp>,
    target: Option<(Stamp, StoragePath)>,
    /// The latest success, doubt, and other result. The last kind is about all destinations that do not have the file.
    done: Option<Report>,
    doubt: Option<Report>,
    trouble: Option<Report>,
    /// The latest hold, and the file that this one repeats.
    held: Option<(Stamp, HoldReason, Option<String>)>,
    /// The partner that the file's key has last named.
    recipient: Option<(Stamp, Name)>,
    /// The partner of the destination, or else that of the transfer.
    partner: Option<(Stamp, RelatedPartner)>,
}

impl Progress {
    fn add(&mut self, event: &Event, file: &TransferredFile, stamp: Stamp) {
        use TrackingState::{Delivered, Failed, InDoubt, Skipped, Waiting};

        let report = |state, reason: &String| Report(stamp, state, Some(reason.clone()));
        match event {
            Event::TransferResending { .. } => keep_max(&mut self.resent, stamp),
            Event::TransferDelivered { .. } => self.add_delivery(file, Report(stamp, Delivered, None)),
            Event::TransferSkipped { reason, .. } if file.destination.is_some() => {
                keep_max(&mut self.done, report(Skipped, reason))
            }
            Event::TransferSkipped { reason, .. } => keep_max(&mut self.trouble, report(Skipped, reason)),
            Event::TransferInDoubt { action, reason, .. } => match action {
                InDoubtRule::AssumeDelivered => self.add_delivery(file, report(Delivered, reason)),
                InDoubtRule::Hold => keep_max(&mut self.doubt, report(InDoubt, reason)),
                InDoubtRule::Resend => keep_max(&mut self.trouble, report(Waiting, reason)),
            },
            Event::TransferRetrying { reason, .. } => keep_max(&mut self.trouble, report(Waiting, reason)),
            Event::TransferHeld { hold, original, .. } => {
                let reason = hold.doubt(original.as_deref());
                let reason = reason.unwrap_or_else(|| "the file waits to be released".to_owned());
                keep_max(&mut self.trouble, report(Waiting, &reason));
                keep_max(&mut self.held, (stamp, *hold, original.clone()));
            }
            Event::TransferReleased { .. } => keep_max(&mut self.trouble, Report(stamp, Waiting, None)),
            Event::TransferFailed { reason, .. } => keep_max(&mut self.trouble, report(Failed, reason)),
            _ => {}
        }
    }

    /// Adds what an event about a whole group says about this member.
    fn add_setback(&mut self, event: &Event, member: &StuckMember, stamp: Stamp) {
        let has_failed = matches!(event, Event::TransferFailed { .. }) && !member.waits;
        let state = if has_failed {
            TrackingState::Failed
        } else {
            TrackingState::Waiting
        };
        keep_max(&mut self.trouble, Report(stamp, state, Some(member.reason.clone())));
    }

    fn add_delivery(&mut self, file: &TransferredFile, report: Report) {
        let Report(stamp, ..) = report;
        if !file.marker
            && let Some(target) = file.target_location()
        {
            keep_max(&mut self.target, (stamp, target));
        }
        if !file.partial {
            keep_min(&mut self.first, stamp);
            keep_max(&mut self.done, report);
        }
    }
}

/// The way of one source file through one transfer.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Pass {
    /// The tenants that the transfer had in these events. `None` stands for no tenant.
    pub tenants: BTreeSet<Option<ObjectId>>,
    transfer: Name,
    source: StoragePath,
    size: Option<(Stamp, u64)>,
    sha256: Option<(Stamp, Hex)>,
    /// Whether the transfer itself has named the destinations, when, and which.
    wanted: Option<(bool, Stamp, Vec<String>)>,
    completed: Option<Stamp>,
    moved_to: Option<(Stamp, StoragePath)>,
    destinations: BTreeMap<String, Progress>,
}

impl Pass {
    pub fn new(transfer: &Name, source: &StoragePath) -> Self {
        Self {
            tenants: BTreeSet::new(),
            transfer: transfer.clone(),
            source: source.clone(),
            size: None,
            sha256: None,
            wanted: None,
            completed: None,
            moved_to: None,
            destinations: BTreeMap::new(),
        }
    }

    /// Notes that the transfer selects the file.
    pub fn expect(&mut self, destinations: &[String], size: u64, stamp: Stamp) {
        keep_min(&mut self.size, (stamp, size));
        keep_max(&mut self.wanted, (false, stamp, destinations.to_vec()));
        for name in destinations {
            self.destinations.entry(name.clone()).or_default();
        }
    }

    /// Notes the size and the hash of the source file, which are those in the first event.
    pub fn add_source(&mut self, event: &Event, size: u64, stamp: Stamp) {
        keep_min(&mut self.size, (stamp, size));
        if let Some(hash) = source_hash(event) {
            keep_min(&mut self.sha256, (stamp, hash));
        }
    }

    /// Adds an event of the transfer about `file`.
    pub fn add(&mut self, event: &Event, file: &TransferredFile, stamp: Stamp) {
        self.add_source(event, file.size, stamp);
        if !file.resend && !file.destinations.is_empty() {
            keep_max(&mut self.wanted, (true, stamp, file.destinations.clone()));
        }
        match (event, file.target_location()) {
            (Event::TransferCompleted { .. }, _) => keep_max(&mut self.completed, stamp),
            (Event::TransferSkipped { .. }, Some(target)) if file.destination.is_none() => {
                keep_max(&mut self.moved_to, (stamp, target))
            }
            (Event::TransferFailed { .. }, Some(target)) if !file.marker => {
                keep_max(&mut self.moved_to, (stamp, target))
            }
            _ => {}
        }

        let stuck = BTreeMap::from_iter(file.stuck.iter().map(|member| (&member.destination, member)));
        for name in &file.destinations {
            let progress = self.destinations.entry(name.clone()).or_default();
            if let Some(member) = stuck.get(name) {
                progress.add_setback(event, member, stamp);
            } else if file.destination.as_ref().is_none_or(|only| only == name) {
                progress.add(event, file, stamp);
                if let Some(recipient) = &file.recipient
                    && TransferDestination::is_key_label(name)
                {
                    keep_max(&mut progress.recipient, (stamp, recipient.clone()));
                }
            }
        }
    }

    /// Notes whose destination an event about `file` concerns. The configuration no longer says that after a deletion.
    pub fn add_partner(&mut self, file: &TransferredFile, attribution: &Attribution, stamp: Stamp) {
        let recipient = attribution.partner_in_role(PartnerRole::Recipient).cloned();

        if let Some(name) = &file.destination
            && let Some(partner) = recipient.or_else(|| attribution.main_partner())
        {
            let progress = self.destinations.entry(name.clone()).or_default();
            keep_max(&mut progress.partner, (stamp, partner));
        }
    }

    /// Returns the state at a destination, or `None` if the transfer has not reported one.
    fn report(&self, at: &Progress) -> Option<Report> {
        // Trouble after the completion means that the file was taken again.
        let retaken = self.completed.filter(|completed| {
            [&at.trouble, &at.doubt]
                .into_iter()
                .flatten()
                .any(|report| report.0 > *completed)
        });
        let start = at.resent.max(retaken);
        // The event of a delivery can be lost with its node.
        let completed = self
            .completed
            .map(|stamp| Report(stamp, TrackingState::Delivered, None));
        let given_up = at
            .trouble
            .clone()
            .filter(|report| report.1 == TrackingState::Skipped && Some(report) > at.doubt.as_ref());
        [&at.done, &completed, &given_up, &at.doubt, &at.trouble]
            .into_iter()
            .flatten()
            .find(|report| Some(report.0) > start)
            .cloned()
    }

    fn deliveries(&self) -> Vec<Delivery> {
        let (_, since, wanted) = self.wanted.clone().unwrap_or_default();
        let wanted = BTreeSet::from_iter(wanted);
        let shown = self.destinations.iter().filter(|(name, at)| {
            let is_member = TransferDestination::split_member_label(name).is_some();
            // The events of one member of a group do not name the others.
            at.done.is_some() || at.resent.is_some() || is_member && at.doubt.is_some() || wanted.contains(*name)
        });
        let describe = |(name, at): (&String, &Progress)| {
            let mut report =
                self.report(at)
                    .unwrap_or(Report(at.resent.unwrap_or(since), TrackingState::Waiting, None));

            // A resend that was given up does not undo the first delivery.
            let mut resend_given_up_at = None;
            if let (Report(stamp, TrackingState::Skipped, reason), Some(first)) = (report.clone(), at.first) {
                let reason = reason.map(|reason| format!("the resend was not delivered: {reason}"));
                report = Report(first, TrackingState::Delivered, reason);
                resend_given_up_at = Some(stamp.time());
            }

            let Report(stamp, state, reason) = report;
            let hold = at.held.as_ref().filter(|(held_at, ..)| *held_at == stamp);

            Delivery {
                transfer: self.transfer.clone(),
                destination: name.clone(),
                recipient: match TransferDestination::split_member_label(name) {
                    Some((_, member)) => member.parse().ok(),
                    None => at.recipient.clone().map(|(_, recipient)| recipient),
                },
                partner: at.partner.clone().map(|(_, partner)| partner),
                state,
                reason,
                awaits_release: hold.is_some(),
                hold: hold.map(|(_, reason, _)| *reason),
                original: at.held.clone().and_then(|(.., original)| original),
                changed_at: stamp.time(),
                delivered_at: at
                    .first
                    .or((state == TrackingState::Delivered).then_some(stamp))
                    .map(Stamp::time),
                resent_at: at.resent.map(Stamp::time),
                resend_given_up_at,
                target: at.target.clone().map(|(_, target)| target),
                source: DeliverySource {
                    location: self.source.clone(),
                    size: self.size.map_or(0, |(_, size)| size),
                    sha256: self.sha256.clone().map(|(_, hash)| hash.to_string()),
                },
            }
        };

        let mut deliveries = Vec::from_iter(shown.map(describe));

        // The partners of a group say all that its completion does, and why it is held.
        let group_of = |name: &str| Some(TransferDestination::split_member_label(name)?.0.to_owned());
        let groups = BTreeSet::from_iter(self.destinations.keys().filter_map(|name| group_of(name.as_str())));
        let doubts = deliveries
            .iter()
            .filter(|delivery| delivery.state == TrackingState::InDoubt);
        let held = BTreeSet::from_iter(doubts.filter_map(|delivery| group_of(delivery.destination.as_str())));

        deliveries.retain(|delivery| match delivery.state {
            TrackingState::Delivered => !groups.contains(&delivery.destination),
            _ => !held.contains(&delivery.destination),
        });
        deliveries
    }

    /// Returns the deliveries, without the unfinished ones if the transfer has since taken the file under another name.
    fn current_deliveries(&self, all: &[Self], copies: &[FileCopy]) -> Vec<Delivery> {
        let mut deliveries = self.deliveries();
        let is_unfinished =
            |delivery: &Delivery| delivery.state <= TrackingState::Waiting && delivery.delivered_at.is_none();

        if deliveries.iter().any(is_unfinished)
            && !self.has_source(copies)
            && all.iter().any(|other| other.continues(self))
        {
            deliveries.retain(|delivery| !is_unfinished(delivery));
        }
        deliveries
    }

    /// Returns whether this pass has the content of `earlier` under another name. The parts of an archive share one ID.
    fn continues(&self, earlier: &Self) -> bool {
        let is_same_size = self
            .size
            .zip(earlier.size)
            .is_some_and(|((_, own), (_, its))| own == its);
        let hashes = self.sha256.as_ref().zip(earlier.sha256.as_ref());

        self.transfer == earlier.transfer
            && self.source != earlier.source
            && is_same_size
            && hashes.is_none_or(|((_, own), (_, its))| own == its)
            && self.last_event() > earlier.last_event()
            && (self.completed.is_some() || self.has_started())
    }

    fn last_event(&self) -> Option<Stamp> {
        self.wanted.as_ref().map(|(_, stamp, _)| *stamp).max(self.completed)
    }

    /// Returns whether the file is still in the source, or where its failure has put it.
    fn has_source(&self, copies: &[FileCopy]) -> bool {
        let moved_to = self.moved_to.as_ref().map(|(_, to)| to);
        copies
            .iter()
            .any(|copy| copy.location == self.source || Some(&copy.location) == moved_to)
    }

    fn is_visible_to(&self, viewer: &Viewer) -> bool {
        if self.tenants.is_empty() {
            return viewer.covers(None);
        }
        self.tenants.iter().all(|tenant| viewer.covers(*tenant))
    }

    fn has_started(&self) -> bool {
        self.destinations
            .values()
            .any(|at| at.resent.is_some() || at.target.is_some() || self.report(at).is_some())
    }

    /// Returns a number that is lower for the passes that must be shown if a file has too many.
    pub fn urgency(&self) -> u8 {
        let states = self.deliveries().into_iter().map(|delivery| delivery.state as u8);
        match states.min() {
            Some(state) if self.has_started() => state,
            _ => u8::MAX,
        }
    }

    /// Returns whether the pass says nothing about the file any more.
    fn is_obsolete(&self, all: &[Self], copies: &[FileCopy]) -> bool {
        let mut others = all
            .iter()
            .filter(|other| other.transfer == self.transfer && other.source != self.source && other.has_started());
        if self
            .destinations
            .values()
            .any(|at| at.target.is_some() || at.resent.is_some())
        {
            return false;
        }

        // The pass of a batch stands for those of its files, and for an earlier batch that was abandoned.
        if others
            .clone()
            .any(|other| other.is_batch() && (!self.is_batch() || other.wanted > self.wanted))
        {
            return true;
        }

        let is_waiting = self
            .deliveries()
            .iter()
            .all(|delivery| delivery.state == TrackingState::Waiting);
        // The file was withdrawn, or has been taken under another name.
        !self.is_batch() && !self.has_source(copies) && (is_waiting || others.any(|other| other.wanted > self.wanted))
    }

    fn is_batch(&self) -> bool {
        self.source
            .path
            .components()
            .any(|name| name.starts_with(argosy_model::catalog::BATCH_PREFIX.as_bytes()))
    }
}
