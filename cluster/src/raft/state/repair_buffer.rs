//! Bounded, ordered buffer for the entries that Raft delivers while a node waits for its repaired state.

use openraft::entry::EntryPayload;

use super::repair::RepairError;
use crate::limits::{MAX_REPAIR_BUFFER_BYTES, MAX_REPAIR_BUFFER_ENTRIES};
use crate::raft::types::LogEntry;

/// Consecutive entries in log order.
#[derive(Default)]
pub(in crate::raft) struct RepairBuffer {
    entries: Vec<LogEntry>,
    bytes: usize,
    /// True if a limit was exceeded, which makes the buffer unusable.
    overflowed: bool,
}

impl RepairBuffer {
    /// Appends the next entry.
    pub(in crate::raft) fn push(&mut self, entry: LogEntry) {
        if let EntryPayload::Normal(command) = &entry.payload {
            self.bytes += command.0.len();
        }
        if self.overflowed || self.bytes > MAX_REPAIR_BUFFER_BYTES || self.entries.len() >= MAX_REPAIR_BUFFER_ENTRIES {
            self.overflowed = true;
            self.entries = Vec::new();
            return;
        }
        self.entries.push(entry);
    }

    /// Removes and returns the entries after `index`, up to `last_delivered`. Fails if any of them are missing.
    pub(in crate::raft) fn take_after(
        &mut self,
        index: u64,
        last_delivered: u64,
    ) -> Result<Vec<LogEntry>, RepairError> {
        if last_delivered <= index {
            return Ok(Vec::new());
        }
        let missing = || RepairError::MissingEntries { index, last_delivered };
        if self.overflowed {
            return Err(missing());
        }
        let start = self.entries.iter().position(|entry| entry.log_id.index == index + 1);
        let entries = self.entries.split_off(start.ok_or_else(missing)?);
        Ok(entries)
    }
}
