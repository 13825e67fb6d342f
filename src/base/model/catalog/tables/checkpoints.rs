//! What the cluster has committed about each journal of the audit log: hashes of its chain, and how much has expired.
//!
//! The journals themselves are replicated outside Raft. Verification compares them with this state.

use argosy_state_machine::Change;
use serde::{Deserialize, Serialize};

use super::{Row, Table};
use crate::clock::UnixMillis;

/// Maximum number of checkpoints per journal.
const MAX_CHECKPOINTS: usize = 32;

/// The hash of one record, which also covers all earlier records of its journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// The record's sequence number.
    pub sequence: u64,
    /// The record's hash.
    #[serde(with = "hex")]
    pub hash: [u8; 32],
    /// When the checkpoint was taken.
    pub time: UnixMillis,
}

/// The committed state of one journal.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommittedJournal {
    /// A node may delete the records up to and including this sequence number.
    pub expired: u64,
    /// Checkpoints of records that have not expired, oldest first.
    pub checkpoints: Vec<Checkpoint>,
}

impl Row for CommittedJournal {
    type Key = String;
    const PREFIX: &str = "journal/";
}

/// A change to a [`CommittedJournal`]. One that does not advance the state has no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum JournalOp {
    /// Adds a checkpoint.
    Checkpoint(Checkpoint),
    /// Raises [`CommittedJournal::expired`].
    Expire(u64),
}

/// The committed state of all journals, by ID. Cloning is cheap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CommittedJournals(pub Table<CommittedJournal>);

impl CommittedJournal {
    /// Returns the highest sequence number that the journal is known to have reached.
    pub fn end(&self) -> u64 {
        self.checkpoints.last().map_or(self.expired, |last| last.sequence)
    }

    fn apply(&mut self, operation: JournalOp) {
        match operation {
            JournalOp::Checkpoint(checkpoint) if checkpoint.sequence > self.end() => self.checkpoints.push(checkpoint),
            JournalOp::Checkpoint(_) => {}
            JournalOp::Expire(through) => {
                self.expired = self.expired.max(through);
                self.checkpoints.retain(|checkpoint| checkpoint.sequence > through);
            }
        }
        if self.checkpoints.len() > MAX_CHECKPOINTS {
            // Dropping the one with the closest neighbors keeps the rest spread over the journal.
            let spans = self.checkpoints.windows(3).map(|run| run[2].sequence - run[0].sequence);
            if let Some((_, index)) = spans.zip(1..).min() {
                self.checkpoints.remove(index);
            }
        }
    }
}

impl CommittedJournals {
    /// Returns the state of `journal`, which is empty if nothing has been committed.
    pub fn get(&self, journal: &impl ToString) -> CommittedJournal {
        self.0.get(&journal.to_string()).cloned().unwrap_or_default()
    }

    pub(crate) fn apply(&mut self, journal: &str, operation: JournalOp) -> Change {
        let mut state = self.get(&journal);
        state.apply(operation);
        self.0.put(journal.to_owned(), state)
    }

    /// Removes all checkpoints, because a recovered or restored cluster may lack the records that they refer to.
    pub(crate) fn reset(&mut self, changes: &mut Vec<Change>) {
        for (journal, mut state) in (*self.0).clone() {
            state.checkpoints.clear();
            changes.push(self.0.put(journal, state));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checkpoint(sequence: u64, hash: u8) -> JournalOp {
        JournalOp::Checkpoint(Checkpoint {
            sequence,
            hash: [hash; 32],
            time: UnixMillis(0),
        })
    }

    #[test]
    fn checkpoints_only_advance_stay_spread_and_survive_a_restart() {
        let mut journals = CommittedJournals::default();
        for sequence in 1..=1_000 {
            journals.apply("j", checkpoint(sequence, 1));
        }
        journals.apply("j", checkpoint(1_000, 2));
        let state = journals.get(&"j");
        assert_eq!((state.checkpoints.len(), state.end()), (MAX_CHECKPOINTS, 1_000));
        assert!(state.checkpoints.iter().all(|checkpoint| checkpoint.hash == [1; 32]));
        let gaps = state
            .checkpoints
            .windows(2)
            .map(|run| run[1].sequence - run[0].sequence);
        assert!(gaps.max().unwrap() <= 100);

        journals.apply("j", JournalOp::Expire(500));
        let row = journals.apply("j", JournalOp::Expire(400));
        let mut restored = CommittedJournals::default();
        assert!(restored.0.restore(&row.key, &row.value.unwrap()).unwrap());
        assert_eq!(restored, journals);
        assert_eq!(journals.get(&"j").expired, 500);
        assert!(journals.get(&"j").checkpoints[0].sequence > 500);

        journals.reset(&mut Vec::new());
        assert_eq!(journals.get(&"j").end(), 500);
    }
}
