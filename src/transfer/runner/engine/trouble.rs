//! Tells the job that maintains the alerts what keeps the files of a run from moving.
//!
//! That job asks every few seconds. The answer comes from memory, and a record is read only once after each change.

use std::cell::LazyCell;
use std::collections::{BTreeMap, HashMap};

use argosy_api::transfers::{FileState, MAX_TROUBLED_FILES, Outage, TransferTrouble, TroubledFile};
use argosy_delivery::Stage;
use argosy_model::catalog::tables::alerts::{AlertFile, Cause};
use argosy_model::catalog::{Kind, ObjectKey, StoragePath};
use argosy_model::clock::UnixMillis;
use argosy_util::error::Message;
use argosy_vfs::FileArrival;
use parking_lot::Mutex;

use super::TransferRun;
use super::config::Config;
use super::ledger::{FileKey, FileRow};
use super::queue::Dependency;
use crate::endpoint::Obstacle;

/// Why a file that has a record is not delivered at once.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Condition {
    cause: Cause,
    is_retried: bool,
}

impl FileRow {
    /// Returns what is wrong with this file. An outage is reported for all files together.
    pub(super) fn condition(&self) -> Option<Condition> {
        let record = &self.record;
        let has_failed = record.attempts > 0 && record.error.is_some() && !record.has_met_outage;

        let failure = match record.stage {
            Stage::Delivered | Stage::Kept => Cause::NotRemoved,
            Stage::Sending | Stage::Rejected => Cause::Failed,
        };

        let state = self.state();
        let cause = match state {
            FileState::Retrying if has_failed => failure,
            FileState::Retrying if record.has_met_outage && self.file.is_in_use => Cause::Incomplete,
            FileState::Retrying if record.has_met_outage && self.file.unknown_key.is_some() => Cause::UnknownKey,
            FileState::Failed => failure,
            FileState::InDoubt => Cause::InDoubt,
            FileState::Held => Cause::Held,
            FileState::Active | FileState::Retrying | FileState::Skipped | FileState::Kept | FileState::Unknown => {
                return None;
            }
        };

        let is_retried = state == FileState::Retrying && has_failed;
        Some(Condition { cause, is_retried })
    }

    fn troubled_since(&self) -> UnixMillis {
        self.file.troubled_since.unwrap_or(self.file.arrived)
    }
}

/// The records that have a [`Condition`].
#[derive(Default)]
pub(super) struct Troubles(Mutex<Index>);

#[derive(Default)]
struct Index {
    by_key: HashMap<FileKey, (Cause, UnixMillis)>,
    /// The number of the last change of each record. No map is empty.
    by_cause: BTreeMap<Cause, BTreeMap<(UnixMillis, FileKey), u64>>,
    last_change: u64,
    /// The files of the last answer by the number of their change. One that must be hidden is `None`.
    described: HashMap<u64, Option<TroubledFile>>,
}

impl Troubles {
    /// Notes the record of `key` as it has been committed.
    pub(super) fn set_record(&self, key: FileKey, row: Option<&FileRow>) {
        let index = &mut *self.0.lock();
        if let Some((cause, since)) = index.by_key.remove(&key) {
            index.by_cause.entry(cause).or_default().remove(&(since, key));
            index.by_cause.retain(|_, files| !files.is_empty());
        }

        let Some(row) = row else { return };
        let Some(Condition { cause, .. }) = row.condition() else {
            return;
        };

        let since = row.troubled_since();
        index.last_change += 1;
        index.by_key.insert(key, (cause, since));
        let files = index.by_cause.entry(cause).or_default();
        files.insert((since, key), index.last_change);
    }

    /// Returns whether a record has `cause`.
    pub(super) fn has(&self, cause: Cause) -> bool {
        self.0.lock().by_cause.contains_key(&cause)
    }

    fn contains(&self, key: FileKey) -> bool {
        self.0.lock().by_key.contains_key(&key)
    }

    /// Returns the latest files of each cause with the numbers of their changes. Adds the others to `omitted`.
    fn latest(&self, omitted: &mut Vec<(Cause, u64)>) -> Vec<(FileKey, u64)> {
        let mut latest = Vec::new();
        for (cause, files) in &self.0.lock().by_cause {
            let named = files.iter().rev().take(MAX_TROUBLED_FILES);
            latest.extend(named.map(|((_, key), change)| (*key, *change)));

            if files.len() > MAX_TROUBLED_FILES {
                omitted.push((*cause, (files.len() - MAX_TROUBLED_FILES) as u64));
            }
        }
        latest
    }
}

fn describe(row: &FileRow) -> Option<TroubledFile> {
    let Condition { cause, is_retried } = row.condition()?;
    Some(TroubledFile {
        cause,
        file: AlertFile {
            location: StoragePath::new(&row.file.storage, &row.file.path),
            id: row.file.tracking.as_ref().map(|tracking| tracking.id.clone()),
            key: row.file.unknown_key.as_ref().map(|unknown| unknown.key.to_string()),
        },
        since: row.troubled_since(),
        detail: Message::new(row.record.error.clone().unwrap_or_default()),
        is_retried,
    })
}

impl TransferRun {
    /// Returns what keeps files from moving, or `None` if that is not known, as before the records have been loaded.
    pub async fn trouble(&self) -> Option<TransferTrouble> {
        let config = self.config.lock().clone()?;
        let mut trouble = TransferTrouble {
            outages: self.reported_outages(&config),
            ..TransferTrouble::default()
        };

        self.add_recorded_files(&mut trouble).await?;
        self.add_stranded_files(&config, &mut trouble).await;
        Some(trouble)
    }

    /// Returns one outage for each subject. A paused transfer has none, because it would not notice their end.
    fn reported_outages(&self, config: &Config) -> Vec<Outage> {
        if config.spec.paused {
            return Vec::new();
        }

        let pending = LazyCell::new(|| self.queue.pending(config));
        let known = self.queue.outages().into_iter().map(|outage| {
            let waiting = if outage.dependency == Dependency::Scan {
                0
            } else {
                *pending
            };
            (outage.obstacle, waiting)
        });
        let hold = self.queue.hold_reason(config);
        let hold = hold.map(|reason| (Obstacle::untyped(reason), *pending));

        let now = self.node.clock.now();
        let mut outages = Vec::new();
        for (
            Obstacle {
                subject,
                unavailability,
            },
            waiting,
        ) in known.chain(hold)
        {
            outages.push(Outage {
                cause: unavailability.cause,
                subject: subject.unwrap_or_else(|| ObjectKey::new(Kind::Transfer, &self.name)),
                detail: unavailability.detail,
                retry_at: unavailability.retry_at.filter(|time| *time > now),
                waiting,
            });
        }

        outages.sort_by_key(|outage| (outage.subject.clone(), outage.cause));
        outages.dedup_by(|later, first| {
            let is_same = later.subject == first.subject;
            if is_same {
                first.waiting = first.waiting.max(later.waiting);
            }
            is_same
        });
        outages
    }

    /// Returns `None` if a record cannot be read.
    async fn add_recorded_files(&self, trouble: &mut TransferTrouble) -> Option<()> {
        let latest = self.troubles.latest(&mut trouble.omitted);
        let mut known = std::mem::take(&mut self.troubles.0.lock().described);

        let mut is_hidden = None;
        let mut described = HashMap::new();
        for (key, change) in latest {
            let file = match known.remove(&change) {
                Some(file) => file,
                None => {
                    let row = self.ledger.file(key).await.ok()?;
                    let is_hidden = is_hidden.get_or_insert_with(|| self.hidden_locations());
                    let file = row.as_ref().and_then(describe);
                    file.filter(|file| !is_hidden(&file.file.location))
                }
            };

            trouble.files.extend(file.clone());
            described.insert(change, file);
        }

        self.troubles.0.lock().described = described;
        Some(())
    }

    /// Has the files looked at that have been uploaded, renamed or deleted, because the next scan may be far off.
    pub(super) fn review_troubles(&self, arrivals: &[FileArrival]) {
        // The first listing of a run follows this.
        let Some(config) = self.config.lock().clone() else {
            return;
        };

        for arrival in arrivals {
            if arrival.handover.is_some_and(|handover| !handover.is_present) {
                let key = FileKey::new(config.source_storage(), &arrival.path);
                if self.troubles.contains(key) {
                    self.queue.check_presence(key);
                }
            }
            self.stranded.note_change(&config, &arrival.path);
        }
    }
}
