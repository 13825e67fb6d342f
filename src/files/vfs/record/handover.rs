//! Says where a file waits for its sender, and for how long.

use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::folders::{Relation, Role};
use argosy_model::catalog::tables::file_records::{FileRecord, Progress, RecordId};
use argosy_model::catalog::{AfterDelivery, StoragePath, Transfer, TransferMode, TransferSource, View};
use argosy_model::clock::UnixMillis;
use argosy_model::hold::HoldReason;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_records::{Known, Table, handed_over};
use serde::{Deserialize, Serialize};

use crate::Inner;
use crate::limits::{MAX_BATCH_TIME, MAX_NAME_WAIT};

/// How long before a transfer takes a file it is handed over, so that it is published in time.
const PUBLICATION_TIME: Duration = Duration::from_secs(1);

/// The extensions of the formats that partners exchange. No client uses one for a file that it is going to rename.
const FINAL_EXTENSIONS: &str = "7z ach asc bai bin bz2 csv dat doc docx edi edifact enc gpg gz htm html idoc jpeg jpg json \
    jsonl log mt940 ods p7m parquet pdf pgp png psv sig sta tar tgz tif tiff tsv txt x12 xls xlsx xml xz zip zst";

/// Receives the storage of a file that has arrived, and again whenever its [`Handover`] changes. It must not block.
pub type ArrivalHook = Box<dyn Fn(&Name, FileArrival) + Send + Sync>;

/// A complete file that has appeared on a storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileArrival {
    /// Its path on the storage.
    pub path: VirtualPath,
    /// `None` if no client is involved, as when a transfer has published the file.
    pub handover: Option<Handover>,
}

impl From<VirtualPath> for FileArrival {
    /// Describes a file that no client is working on.
    fn from(path: VirtualPath) -> Self {
        Self { path, handover: None }
    }
}

/// How far a sender is with its file. Of two values for one path, the greater one is the later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Handover {
    /// When the file got its name. It is compared first, so that using an earlier file has no effect on a later one.
    pub arrived: UnixMillis,
    /// When the sender last used the file.
    pub used: UnixMillis,
    /// Whether the file is there. Otherwise it has been removed, or has got another name.
    pub is_present: bool,
    /// When the sender renamed the file or left.
    pub finished: Option<UnixMillis>,
    /// The size of the file in bytes.
    pub size: u64,
}

impl Handover {
    /// Describes a file that has arrived `now`, and whose sender is still connected.
    pub fn new(size: u64, now: UnixMillis) -> Self {
        Self {
            arrived: now,
            used: now,
            is_present: true,
            finished: None,
            size,
        }
    }

    /// Returns when a transfer with this `source` takes the file.
    pub fn due(&self, source: &TransferSource) -> UnixMillis {
        // The marker says when the sender is done.
        if source.marker.is_some() {
            return self.arrived;
        }

        let quiet = self.used + source.stable_for.0;
        match self.finished {
            Some(finished) => quiet.min(finished + source.linger.0),
            None => quiet,
        }
    }
}

impl From<Progress> for Handover {
    fn from(progress: Progress) -> Self {
        Self {
            arrived: progress.named,
            used: progress.used,
            is_present: true,
            finished: progress.finished,
            size: progress.size,
        }
    }
}

/// Returns whether a transfer empties `folder`, and every transfer that reads it waits for the senders of its files.
pub(crate) fn is_emptied(view: &View, folder: &StoragePath) -> bool {
    if view.transfers.is_empty() {
        return false;
    }

    let reads_folder = |transfer: &&Transfer| {
        let source = &transfer.source;
        let is_deep_enough = source.recursive || source.path.components().count() == folder.path.components().count();
        transfer.mode != TransferMode::Retention
            && source.storage == folder.storage
            && folder.path.is_within(&source.fixed_path())
            && is_deep_enough
    };
    let users = view.folder_users(folder, Relation::CONTAINING, &[Role::Source]);
    let transfers = users.filter_map(|user| view.transfers.get(&user.key.name));
    let readers = Vec::from_iter(transfers.map(|transfer| &transfer.spec).filter(reads_folder));

    let empties = |transfer: &&Transfer| matches!(transfer.after, AfterDelivery::Delete | AfterDelivery::Archive);
    let waits =
        |transfer: &&Transfer| transfer.source.marker.is_none() && transfer.source.stable_for.0 > PUBLICATION_TIME;
    readers.iter().any(empties) && readers.iter().all(waits)
}

/// Returns whether `path` ends like the name that a file keeps: in a known format, in a number, or without an extension.
fn has_final_extension(path: &VirtualPath) -> bool {
    let name = path.file_name().unwrap_or_default();
    let Some(dot) = name.iter().rposition(|byte| *byte == b'.') else {
        return true;
    };

    let extension = &name[dot + 1..];
    let mut known = FINAL_EXTENSIONS.split(' ');
    extension.iter().all(u8::is_ascii_digit) || known.any(|known| extension.eq_ignore_ascii_case(known.as_bytes()))
}

/// Returns the folder that contains `place`.
pub(crate) fn folder_of(place: &StoragePath) -> StoragePath {
    StoragePath::new(&place.storage, &place.path.parent().unwrap_or_default())
}

impl Inner {
    fn transfers_taking<'a>(&self, view: &'a View, record: &FileRecord) -> Vec<&'a Transfer> {
        let Some(find) = self.hooks.pending_transfers else {
            return Vec::new();
        };

        let pending = find(view, &record.place, record.progress.size, self.clock.now());
        let transfers = pending
            .iter()
            .filter_map(|pending| view.transfers.get(&pending.transfer));
        transfers.map(|transfer| &transfer.spec).collect()
    }

    /// Returns when the file of `record` is handed over at the latest, or `None` if no transfer selects it.
    pub(crate) fn handover_time(&self, record: &FileRecord) -> Option<UnixMillis> {
        let view = (self.view)();
        let handover = Handover::from(record.progress);

        let transfers = self.transfers_taking(&view, record).into_iter();
        let due = transfers.map(|transfer| handover.due(&transfer.source)).min()?;
        Some(due - PUBLICATION_TIME)
    }

    /// Returns whether the file of `record` looks cancelled, and every transfer that selects it holds it for that reason.
    pub(crate) fn holds_as_cancelled(&self, record: &FileRecord) -> bool {
        if !record.progress.looks_cancelled() {
            return false;
        }

        let view = (self.view)();
        let is_own_storage = view
            .storages
            .get(&record.place.storage)
            .is_some_and(|storage| !storage.spec.is_remote());
        let holds = |transfer: &&Transfer| transfer.hold_reason(is_own_storage) == Some(HoldReason::Cancelled);

        let transfers = self.transfers_taking(&view, record);
        !transfers.is_empty() && transfers.iter().all(holds)
    }

    /// Returns whether the file of `record` is held for a doubt, so that its sender can replace it.
    pub(crate) fn holds_as_doubtful(&self, record: &FileRecord) -> bool {
        record.is_held || self.holds_as_cancelled(record)
    }

    /// Notes whether a transfer holds the file of the record `id` as a repeat. After a failure, the sender has its grants.
    pub(crate) async fn set_held(&self, id: &RecordId, is_held: bool) {
        let mark = |record: &FileRecord| {
            (record.is_held != is_held).then(|| FileRecord {
                is_held,
                ..record.clone()
            })
        };
        let _ = self.records.update(id, mark).await;
    }

    /// Has the transfers take the file of `known` now, because its sender needs the name. Returns whether they are about to.
    pub(crate) async fn hurry(self: &Arc<Self>, known: &Known) -> bool {
        let view = (self.view)();
        let now = self.clock.now();
        let transfers = self.transfers_taking(&view, &known.record);
        let is_prompt = |transfer: &&Transfer| transfer.trigger.is_continuous() && !transfer.paused;
        let Some(due) = self.handover_time(&known.record).map(|time| time + PUBLICATION_TIME) else {
            return false;
        };

        if now < due {
            let linger = transfers.iter().map(|transfer| transfer.source.linger.0).max();
            let finished = now - linger.unwrap_or_default();
            let finish = |record: &FileRecord| {
                let mut record = record.clone();
                record.stage = handed_over(&record.stage);
                record.progress.named = record.progress.named.min(finished);
                record.progress.finished = Some(finished);
                record.progress.connection = None;
                Some(record)
            };
            let Ok(Some(record)) = self.records.update(&known.id, finish).await else {
                return false;
            };
            let _ = self.settle(&known.id).await;

            // The transfers keep the latest times that they have heard of, unless the file has left in between.
            self.announce_removal(&record.place);
            self.announce_progress(&record);
        }

        transfers.iter().all(is_prompt) && now < due + MAX_NAME_WAIT
    }

    /// Returns the time until which the file of `record` counts as in use, if its sender may be going to rename it after a
    /// batch of uploads that is still running.
    pub(super) fn batch_activity(&self, record: &FileRecord) -> Option<UnixMillis> {
        let now = self.clock.now();
        let progress = &record.progress;
        let connection = progress.connection?;
        if has_final_extension(&record.place.path) || now >= progress.named + MAX_BATCH_TIME {
            return None;
        }
        if self
            .open_uploads
            .has_any_in(record.sender_id, &folder_of(&record.place))
        {
            return Some(now);
        }

        let records = self.records.applied();
        let latest = records.rows().get(records.of_connection(connection).next_back()?)?;
        Some(latest.progress.named).filter(|named| *named > progress.used)
    }

    pub(super) fn announce_removal(&self, place: &StoragePath) {
        let handover = Handover {
            is_present: false,
            ..Handover::new(0, self.clock.now())
        };
        self.announce_handover(place, handover);
    }

    pub(crate) fn announce_arrival(&self, storage: &Name, arrival: FileArrival) {
        if let Some(hook) = self.hooks.arrival_hook.as_ref() {
            hook(storage, arrival);
        }
    }

    pub(crate) fn announce_handover(&self, place: &StoragePath, handover: Handover) {
        let arrival = FileArrival {
            path: place.path.clone(),
            handover: Some(handover),
        };
        self.announce_arrival(&place.storage, arrival);
    }

    /// Tells the transfers how far the sender of a file is, if the file has arrived.
    pub(super) fn announce_progress(&self, record: &FileRecord) {
        if record.progress.has_arrived {
            self.announce_handover(&record.place, record.progress.into());
        }
    }
}
