//! A record as it was read, and the changes that a sender or a handover makes to it.

use std::sync::Arc;

use argosy_model::catalog::tables::file_records::{FileRecord, FileRecords, Progress, RecordChange, RecordId, Stage};
use argosy_model::catalog::{ObjectId, StoragePath};

/// Returns `stage` after the handover.
pub fn handed_over(stage: &Stage) -> Stage {
    match stage.clone() {
        Stage::Open { content } => Stage::HandedOver { content },
        Stage::Published { .. } => Stage::Published { is_handed_over: true },
        other => other,
    }
}

/// One version of a record. Each of its changes is rejected once there is a later version.
#[derive(Debug, Clone)]
pub struct Known {
    /// Its key.
    pub id: RecordId,
    /// The record.
    pub record: Arc<FileRecord>,
}

impl Known {
    /// Returns the record `id`.
    pub fn get(records: &FileRecords, id: &str) -> Option<Self> {
        let (id, record) = records.rows().get_key_value(id)?;
        Some(Self {
            id: id.clone(),
            record: record.clone(),
        })
    }

    /// Returns the record of the file with the name `place`. A published file may be gone since.
    pub fn at(records: &FileRecords, place: &StoragePath) -> Option<Self> {
        Self::get(records, records.at(place)?.0)
    }

    /// Returns whether the file is in its folder only through this record.
    pub fn is_unpublished(&self) -> bool {
        self.record.stage.unpublished().is_some()
    }

    /// Returns whether `account` has sent the file, and can still withdraw or rename it through the record.
    pub fn is_open_to(&self, account: ObjectId) -> bool {
        self.is_open() && self.record.sender_id == account
    }

    pub(crate) fn is_open(&self) -> bool {
        matches!(self.record.stage, Stage::Open { .. })
    }

    /// Returns the change that replaces this version with `record`.
    pub fn change_to(&self, record: Option<FileRecord>) -> RecordChange {
        RecordChange {
            id: self.id.clone(),
            expected: Some(self.record.revision),
            record,
        }
    }

    /// Returns the change after which the content of an open file is deleted.
    pub fn withdrawal(&self) -> RecordChange {
        let mut record = FileRecord::clone(&self.record);
        if let Stage::Open { content } = record.stage {
            record.stage = Stage::Withdrawn { content };
        }
        record.progress.connection = None;
        self.change_to(Some(record))
    }

    /// Returns the record of an open file that its sender has renamed to `place`.
    pub fn renamed(&self, place: StoragePath, progress: Progress) -> FileRecord {
        let mut record = FileRecord {
            place,
            progress,
            ..FileRecord::clone(&self.record)
        };

        // A file that loses a final name is published too. A restore can lose the record, and its content has that name.
        if progress.has_arrived || self.record.progress.has_arrived {
            record.stage = handed_over(&record.stage);
        }
        record
    }
}
