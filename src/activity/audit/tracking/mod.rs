//! The state of each file, and totals, derived from the journals.
//!
//! A node indexes the journals in no particular order. So every event changes these tables only by taking a minimum, a
//! maximum or a sum, and the same events give the same rows on every node.
//!
//! `update` decodes each record and passes the event to `state`, `movement`, `totals`, `latest` and `failures`.
//! Requests read rows only through `list`, on behalf of a [`Viewer`], which decides who may see them.

mod codec;
mod copies;
mod failures;
mod latest;
mod list;
mod movement;
mod names;
mod state;
#[cfg(test)]
mod tests;
mod totals;
mod tracker;
mod unfinished;
mod update;
mod viewer;

use argosy_events::Attribution;
use argosy_model::catalog::StoragePath;
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_util::crypto::short_hash;
use serde::Serialize;

pub use self::failures::{Failure, FailureKind};
pub use self::latest::{Latest, Topic, failure_key};
pub use self::list::{FileCursor, FileSearch};
pub use self::movement::Movement;
pub use self::names::FinalName;
pub use self::totals::{QUARTER, Scope};
pub use self::tracker::FileTracker;
pub use self::unfinished::{Outbox, Unfinished};
pub(crate) use self::update::{Update, remove_expired};
pub use self::viewer::Viewer;

/// `first` and `event` are keys of `events`, with which a row expires. `key` is that of a file's arrival, and its row in
/// `file_terms`. `copies` keeps a row after the copy is gone, because its placement may be indexed later. `failures` and
/// `stored_files` have only what is unfinished, and are derived again whenever what they depend on changes.
/// Tracking IDs are [`codec::Hex`].
pub(crate) const SCHEMA: &str = "
    CREATE TABLE files (id BLOB NOT NULL UNIQUE, first INTEGER NOT NULL, key INTEGER, body BLOB NOT NULL);
    CREATE INDEX files_by_first ON files (first);
    CREATE INDEX files_by_key ON files (key);
    CREATE VIRTUAL TABLE file_terms USING fts5 (text, content='', contentless_delete=1, detail=none, tokenize=ascii);
    CREATE TABLE passes (
        file BLOB, hash INTEGER, urgency INTEGER NOT NULL, body BLOB NOT NULL, PRIMARY KEY (file, hash)
    ) WITHOUT ROWID;
    CREATE INDEX passes_by_urgency ON passes (file, urgency, hash);
    CREATE TABLE copies (
        file BLOB, hash INTEGER, placed INTEGER NOT NULL, state INTEGER NOT NULL, is_current INTEGER NOT NULL,
        location BLOB NOT NULL, body BLOB NOT NULL, PRIMARY KEY (file, hash)
    ) WITHOUT ROWID;
    CREATE INDEX copies_by_file ON copies (file, placed DESC, hash) WHERE is_current;
    CREATE INDEX copies_by_time ON copies (hash, placed);
    CREATE INDEX copies_by_location ON copies (location) WHERE is_current;
    CREATE TABLE totals (
        scope INTEGER, day INTEGER, has_partner INTEGER, name TEXT, tenant TEXT, number INTEGER NOT NULL,
        body BLOB NOT NULL, PRIMARY KEY (scope, day, has_partner, name, tenant)
    ) WITHOUT ROWID;
    CREATE TABLE total_parts (
        total INTEGER, time INTEGER, counter INTEGER, files INTEGER, bytes INTEGER, PRIMARY KEY (total, time, counter)
    ) WITHOUT ROWID;
    CREATE TABLE latest (
        topic INTEGER NOT NULL, name TEXT NOT NULL, rank INTEGER NOT NULL, event INTEGER NOT NULL, body TEXT NOT NULL,
        is_overdue INTEGER NOT NULL, UNIQUE (topic, name)
    );
    CREATE INDEX latest_overdue ON latest (name) WHERE is_overdue;
    CREATE INDEX latest_by_event ON latest (event);
    CREATE TABLE failures (
        subject TEXT NOT NULL, kind INTEGER NOT NULL, name TEXT NOT NULL, event INTEGER NOT NULL,
        is_shown INTEGER NOT NULL, body BLOB NOT NULL, UNIQUE (subject, kind, name)
    );
    CREATE INDEX failures_by_event ON failures (event);
    CREATE TABLE stored_files (
        file BLOB NOT NULL UNIQUE, sender TEXT NOT NULL, placed INTEGER NOT NULL, hash INTEGER NOT NULL
    );
    CREATE INDEX stored_files_by_sender ON stored_files (sender, placed, file);
";

/// Orders events in the same way on every node: by time, and then by sequence number. The default precedes all events.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, serde::Deserialize)]
struct Stamp(i64);

impl Stamp {
    /// Leaves one bit free.
    const SEQUENCE_BITS: u32 = 19;

    fn new(time: UnixMillis, sequence: u64) -> Self {
        Self((time.0.clamp(1, 1 << 42) << Self::SEQUENCE_BITS) | (sequence % (1 << Self::SEQUENCE_BITS)).cast_signed())
    }

    fn time(self) -> UnixMillis {
        UnixMillis(self.0 >> Self::SEQUENCE_BITS)
    }
}

/// Returns the subject of a transfer's totals and last delivery: its ID, or its name if the event has none.
fn transfer_subject(name: &Name, attribution: &Attribution) -> String {
    attribution
        .object_id
        .map_or_else(|| name.to_string(), |id| id.to_string())
}

/// Returns a key under which the files of a folder are adjacent.
fn location_key(location: &StoragePath) -> Vec<u8> {
    [location.storage.as_str().as_bytes(), location.path.as_bytes()].concat()
}

/// Returns the value of `hash` in `copies` for the location with `key`.
fn location_hash(key: &[u8]) -> i64 {
    short_hash(key).cast_signed()
}

/// Returns the keys of everything below `folder`.
fn keys_below(folder: &StoragePath) -> std::ops::Range<Vec<u8>> {
    let key = location_key(folder);
    let key = key.strip_suffix(b"/").unwrap_or(&key);
    [key, b"/"].concat()..[key, &[b'/' + 1]].concat()
}
