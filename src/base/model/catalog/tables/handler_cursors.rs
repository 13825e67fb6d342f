//! The replicated progress of event handlers: a cursor for each journal, and the dead letters.
//!
//! It is operational state, which is created and removed with the handler. A dead letter only refers to its event, so
//! events never pass through Raft.

use std::collections::BTreeMap;

use argosy_state_machine::{Change, CodecError};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};

use super::{Row, Table};
use crate::clock::UnixMillis;
use crate::ids::Name;

/// The creation of a handler, which distinguishes it from earlier handlers of the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Creation {
    /// The revision that created the handler.
    pub revision: u64,
    /// The time of the request. Earlier events are not delivered.
    pub at: UnixMillis,
}

/// How far a handler has come.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The handler's creation.
    pub created: Creation,
    /// By journal ID, the sequence number up to which every event has been delivered, skipped or dead-lettered.
    pub cursors: BTreeMap<String, u64>,
}

impl Row for Position {
    type Key = Name;
    const PREFIX: &str = "delivery/";
}

/// An event that a handler has given up on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetter {
    /// The time of the last attempt.
    pub failed_at: UnixMillis,
    /// Why it failed.
    pub error: String,
    /// Whether an administrator has requested another delivery, which has not ended yet.
    pub retry: bool,
}

impl Row for DeadLetter {
    /// The handler and the event ID.
    type Key = (Name, String);
    const PREFIX: &str = "delivery/";
}

/// What a node has done for a handler since its last report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    /// The cursors that have advanced.
    pub position: Position,
    /// By event ID, new dead letters, and `None` for those that have been delivered.
    pub dead_letters: BTreeMap<String, Option<DeadLetter>>,
}

/// A change to the state of one handler. Unknown handlers and events are ignored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum HandlerOp {
    /// Records progress. Cursors never move back, so several nodes may report on one journal.
    Advance(Progress),
    /// Requests another attempt for the events with these IDs, and lists those that are not listed.
    Retry(Vec<String>),
    /// Removes the dead letters with these event IDs.
    Discard(Vec<String>),
}

/// The state of all handlers. Cloning is cheap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HandlerCursors {
    /// The position of every handler.
    pub positions: Table<Position>,
    /// Grouped by handler, so that counting them is cheap.
    dead_letters: OrdMap<Name, OrdMap<String, DeadLetter>>,
}

impl HandlerCursors {
    /// Returns the dead letters of a handler, by event ID.
    pub fn dead_letters(&self, handler: &Name) -> OrdMap<String, DeadLetter> {
        self.dead_letters.get(handler).cloned().unwrap_or_default()
    }

    /// Counts the dead letters of the selected handlers.
    pub(crate) fn count_dead_letters(&self, is_selected: impl Fn(&Name) -> bool) -> usize {
        let selected = self.dead_letters.iter().filter(|(handler, _)| is_selected(handler));
        selected.map(|(_, letters)| letters.len()).sum()
    }

    /// Adds the state of a handler that has been put, unless it has some.
    pub fn create(&mut self, handler: &Name, created: Creation, changes: &mut Vec<Change>) {
        if !self.positions.contains_key(handler) {
            let cursors = BTreeMap::new();
            changes.push(self.positions.put(handler.clone(), Position { created, cursors }));
        }
    }

    /// Removes the state of a deleted handler.
    pub fn remove(&mut self, handler: &Name, changes: &mut Vec<Change>) {
        for id in self.dead_letters(handler).keys() {
            changes.push(self.set_dead_letter(handler, id, None));
        }
        changes.push(self.positions.delete(handler));
    }

    /// Applies `operation`, and appends the changed rows to `changes`.
    pub(crate) fn apply(&mut self, handler: &Name, operation: &HandlerOp, at: UnixMillis, changes: &mut Vec<Change>) {
        let letters = self.dead_letters(handler);
        match operation {
            HandlerOp::Advance(progress) => self.advance(handler, progress, changes),
            HandlerOp::Retry(_) if !self.positions.contains_key(handler) => {}
            HandlerOp::Retry(ids) => {
                for id in ids {
                    let unlisted = DeadLetter {
                        failed_at: at,
                        error: String::new(),
                        retry: true,
                    };
                    let mut letter = letters.get(id).cloned().unwrap_or(unlisted);
                    letter.retry = true;
                    changes.push(self.set_dead_letter(handler, id, Some(letter)));
                }
            }
            HandlerOp::Discard(ids) => {
                for id in ids.iter().filter(|id| letters.contains_key(*id)) {
                    changes.push(self.set_dead_letter(handler, id, None));
                }
            }
        }
    }

    fn advance(&mut self, handler: &Name, progress: &Progress, changes: &mut Vec<Change>) {
        let position = self.positions.get(handler);
        let Some(mut position) = position.filter(|old| old.created == progress.position.created).cloned() else {
            return;
        };
        for (journal, sequence) in &progress.position.cursors {
            let cursor = position.cursors.entry(journal.clone()).or_default();
            *cursor = (*cursor).max(*sequence);
        }
        changes.push(self.positions.put(handler.clone(), position));
        for (id, letter) in &progress.dead_letters {
            changes.push(self.set_dead_letter(handler, id, letter.clone()));
        }
    }

    /// Loads a stored row. Returns `false` if the row belongs to no handler.
    pub(crate) fn restore(&mut self, key: &[u8], row: &[u8]) -> Result<bool, CodecError> {
        let Some(((handler, id), letter)) = DeadLetter::decode(key, row)? else {
            return self.positions.restore(key, row);
        };
        self.set_dead_letter(&handler, &id, Some(letter));
        Ok(true)
    }

    fn set_dead_letter(&mut self, handler: &Name, id: &str, letter: Option<DeadLetter>) -> Change {
        let change = DeadLetter::change(&(handler.clone(), id.to_owned()), letter.as_ref());
        let letters = self.dead_letters.entry(handler.clone()).or_default();
        match letter {
            Some(letter) => letters.insert(id.to_owned(), letter),
            None => letters.remove(id),
        };
        if letters.is_empty() {
            self.dead_letters.remove(handler);
        }
        change
    }
}
