//! The record of a file during an attempt: what was last committed, and the details that the next commit adds.

use argosy_delivery::{Fenced, Progress, Record, Records, Roster, Stage, Step};
use argosy_model::catalog::StoragePath;
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use parking_lot::Mutex;

use super::Attempt;
use super::recipient::Recipient;
use crate::endpoint::Handle;
use crate::engine::ledger::{FileDetails, FileRow, Published, Release, UnknownKey, json_length};

/// The bytes of a record that the list for the script after the delivery may take.
const MAX_DELIVERED_BYTES: usize = 8 * 1024;

pub(in crate::engine) struct FileRecord {
    /// The record as the attempt found it.
    pub earlier: Option<Record<Handle>>,
    committed: Mutex<Option<Record<Handle>>>,
    /// The roster of the last record, which outlasts its removal.
    roster: Mutex<Roster>,
    details: Mutex<FileDetails>,
}

impl FileRecord {
    pub(super) fn new(details: FileDetails, earlier: Option<Record<Handle>>) -> Self {
        Self {
            committed: Mutex::new(earlier.clone()),
            roster: Mutex::new(earlier.as_ref().map(|record| record.roster.clone()).unwrap_or_default()),
            earlier,
            details: Mutex::new(details),
        }
    }

    pub fn committed(&self) -> Option<Record<Handle>> {
        self.committed.lock().clone()
    }

    pub(super) fn stage(&self) -> Option<Stage> {
        Some(self.committed.lock().as_ref()?.stage)
    }

    /// Returns the committed progress at the destination `key`.
    pub(super) fn progress(&self, key: &str) -> Option<Progress<Handle>> {
        self.committed.lock().as_ref()?.destinations.get(key).cloned()
    }

    /// Returns whether the output `handle` has been committed as in doubt.
    pub(super) fn is_in_doubt(&self, handle: &Handle) -> bool {
        let committed = self.committed.lock();
        let mut entries = committed.iter().flat_map(|record| record.destinations.values());
        entries.any(|at| matches!(&at.step, Some(Step::InDoubt(doubtful)) if doubtful == handle))
    }

    /// Returns when the file or its marker arrived, whichever was later.
    pub(super) fn arrived(&self) -> UnixMillis {
        self.details.lock().arrived
    }

    /// Returns whether the file has arrived through Argosy.
    pub(super) fn is_announced(&self) -> bool {
        self.details.lock().is_announced
    }

    pub(super) fn is_remembered_by(&self, route: u64) -> bool {
        self.details.lock().remembered_by.contains(&route)
    }

    pub(super) fn set_remembered_by(&self, route: u64) {
        self.details.lock().remembered_by.push(route);
    }

    /// Returns the fingerprint under which scans list the file.
    pub(super) fn listed(&self) -> u64 {
        self.details.lock().listed
    }

    pub(super) fn set_listed(&self, listed: u64) {
        self.details.lock().listed = listed;
    }

    /// Returns the sequence number of the first output at the destination `key`.
    pub(super) fn sequence(&self, key: &str) -> Option<u64> {
        self.details.lock().sequences.get(key).copied()
    }

    pub(super) fn set_sequence(&self, key: &str, first: u64) {
        self.details.lock().sequences.insert(key.to_owned(), first);
    }

    /// Returns the output that waits for its marker at the destination `key`.
    pub(super) fn unmarked(&self, key: &str) -> Option<Published> {
        self.details.lock().unmarked.get(key).cloned()
    }

    pub(super) fn set_unmarked(&self, key: &str, output: Option<Published>) {
        let unmarked = &mut self.details.lock().unmarked;
        match output {
            Some(output) => unmarked.insert(key.to_owned(), output),
            None => unmarked.remove(key),
        };
    }

    /// Returns the seed of the file's AS2 messages, which is `new_seed` if it had none.
    pub(super) fn message_seed(&self, new_seed: String) -> String {
        self.details.lock().message_seed.get_or_insert(new_seed).clone()
    }

    pub(super) fn recipient(&self) -> Option<(Name, StoragePath)> {
        self.details.lock().recipient.clone()
    }

    pub(super) fn set_recipient(&self, recipient: &Recipient) {
        let folder = StoragePath::new(&recipient.route.storage, &recipient.route.spec.path);
        self.details.lock().recipient = Some((recipient.partner.clone(), folder));
    }

    pub(super) fn unknown_key(&self) -> Option<UnknownKey> {
        self.details.lock().unknown_key.clone()
    }

    pub(super) fn set_unknown_key(&self, key: Option<UnknownKey>) {
        self.details.lock().unknown_key = key;
    }

    pub(super) fn roster(&self) -> Roster {
        self.roster.lock().clone()
    }

    pub(super) fn release(&self) -> Option<Release> {
        self.details.lock().release.clone()
    }

    pub(super) fn set_release(&self, release: Release) {
        self.details.lock().release = Some(release);
    }

    /// Adds an output to the list for the script after the delivery, if there is room.
    pub(super) fn add_delivered(&self, output: &Handle) {
        let delivered = &mut self.details.lock().delivered;
        delivered.push((output.storage.clone(), output.path.clone()));
        if json_length(delivered) > MAX_DELIVERED_BYTES {
            delivered.pop();
        }
    }

    /// Returns that list, unless the script has run.
    pub(super) fn script_input(&self) -> Option<Vec<(Name, VirtualPath)>> {
        let details = self.details.lock();
        (!details.has_run_script).then(|| details.delivered.clone())
    }

    pub(super) fn note_script_run(&self) {
        let mut details = self.details.lock();
        details.has_run_script = true;
        details.delivered = Vec::new();
    }
}

impl Attempt<'_> {
    /// Commits whether the file waits for another program, if that has changed.
    pub(super) async fn set_in_use(&self, is_in_use: bool) -> Result<(), Fenced> {
        let was_in_use = std::mem::replace(&mut self.record.details.lock().is_in_use, is_in_use);
        if was_in_use != is_in_use
            && let Some(record) = self.record.committed()
        {
            self.record.details.lock().troubled_since = Some(self.run.node.clock.now());
            self.save(Some(&record)).await?;
        }
        Ok(())
    }

    /// Returns whether the record is from an earlier location of the storage.
    pub(super) fn is_relocated(&self) -> bool {
        self.config.relocation_of(&self.record.details.lock()).is_some()
    }

    /// Notes that the record has the version at the present location.
    pub(super) fn note_relocation(&self) {
        self.record.details.lock().relocated_at = self.config.relocated_at;
    }

    /// Returns what is stored for `record`.
    fn row(&self, record: &Record<Handle>) -> FileRow {
        let mut file = self.record.details.lock().clone();
        // Store the hash if the file may get a new time. Without the hash, a new time cannot be distinguished from a
        // new file with the same content.
        let may_be_retimed = self.source.endpoint().capabilities().file_ids
            || matches!(record.stage, Stage::Delivered | Stage::Rejected)
            || record.stage == Stage::Kept && !self.source.endpoint().is_remote()
            || file.is_announced && record.stage == Stage::Sending;
        file.sha256 = if may_be_retimed { self.source.sha256() } else { None };
        if record.stage == Stage::Kept {
            file.copy = None;
            file.recipient = None;
            file.sequences.clear();
            file.remembered_by.clear();
        }

        let mut row = FileRow {
            file,
            record: record.clone(),
        };
        row.file.troubled_since = self.troubled_since(&row);
        self.record.details.lock().troubled_since = row.file.troubled_since;
        row
    }

    /// Returns when the file got into the condition that `row` has, which is now unless it is the committed one.
    fn troubled_since(&self, row: &FileRow) -> Option<UnixMillis> {
        let condition = row.condition()?;
        let committed = self.record.committed().map(|record| FileRow {
            file: row.file.clone(),
            record,
        });

        if committed.and_then(|committed| committed.condition()) == Some(condition) {
            row.file.troubled_since
        } else {
            Some(self.run.node.clock.now())
        }
    }
}

impl Records<Handle> for Attempt<'_> {
    async fn save(&self, record: Option<&Record<Handle>>) -> Result<(), Fenced> {
        // Drop the `Kept` record of a resend. No scan finds the source of a resend, so there is nothing to remember.
        let record = record.filter(|record| record.stage != Stage::Kept || self.resend().is_none());
        let stage = record.map(|record| record.stage);
        if stage == Some(Stage::Delivered) && self.record.stage() != stage && self.is_file() {
            self.run.note_member_delivered(self.source.path()).await;
        }
        let row = record.map(|record| self.row(record));
        let saved = self
            .run
            .save_file_with(self.key, row.as_ref(), self.repeats.take_changes())
            .await;
        saved.map_err(|error| Fenced(error.to_string()))?;

        if let Some(record) = record {
            self.record.roster.lock().clone_from(&record.roster);
        }
        let previous = std::mem::replace(&mut *self.record.committed.lock(), row.map(|row| row.record));
        if record.is_none() {
            if let Some(previous) = &previous {
                self.run.endpoints.release_names(previous);
            }
            self.source.copies().discard_download();
        }
        Ok(())
    }
}
