//! What each route has delivered lately, so that it can hold a file that repeats another.
//!
//! A route is a source folder and a destination. Its rows belong to no transfer, and so outlast the one that wrote them.

use argosy_state_machine::{Change, CodecError};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};

use super::{Row, RowKey, Table};
use crate::clock::UnixMillis;

/// Maximum number of files that are remembered. Beyond it, the route that has the most forgets its oldest.
pub const MAX_DELIVERED_FILES: usize = if cfg!(test) { 100 } else { 250_000 };
/// Maximum number of expired rows that one change removes.
const EXPIRY_BATCH: usize = 8;

/// Identifies what a route remembers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct DeliveredKey {
    /// A hash of the route.
    pub route: u64,
    /// A hash of the file's path, or of its content if the name does not matter.
    pub file: u64,
}

impl RowKey for DeliveredKey {
    fn encode(&self) -> Vec<u8> {
        format!("{:016x}/{:016x}", self.route, self.file).into()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (route, file) = str::from_utf8(bytes).ok()?.split_once('/')?;
        Some(Self {
            route: u64::from_str_radix(route, 16).ok()?,
            file: u64::from_str_radix(file, 16).ok()?,
        })
    }
}

/// A file that a destination has, or may have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveredFile {
    /// A hash of the SHA-256 of its content, after decryption.
    pub content: u64,
    /// The size of that content in bytes.
    pub size: u64,
    /// When it came to the route.
    pub arrived: UnixMillis,
    /// Its modification time, if it has stayed in the source.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_version: Option<UnixMillis>,
    /// Its tracking ID.
    pub tracking_id: Option<Box<str>>,
    /// When it may be forgotten.
    pub expires: UnixMillis,
}

impl Row for DeliveredFile {
    type Key = DeliveredKey;
    const PREFIX: &str = "delivered/";
}

/// Makes a route remember a file, or forget it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeliveredChange {
    /// The key of the row.
    pub key: DeliveredKey,
    /// The file.
    pub file: Option<DeliveredFile>,
}

/// The files of one route in the order of their expiry.
type RouteFiles = OrdSet<(UnixMillis, u64)>;

/// The files of all routes. Cloning is cheap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeliveredFiles {
    rows: Table<DeliveredFile>,
    routes: OrdMap<u64, RouteFiles>,
    /// Each route with the number of its files.
    by_count: OrdSet<(usize, u64)>,
    /// Each route with its first expiry.
    by_expiry: OrdSet<(UnixMillis, u64)>,
}

impl DeliveredFiles {
    /// Returns the file that is remembered under `key`.
    pub fn get(&self, key: &DeliveredKey) -> Option<&DeliveredFile> {
        self.rows.get(key)
    }

    /// Returns the number of files of all routes.
    pub fn count(&self) -> usize {
        self.rows.len()
    }

    /// Applies `change` at the cluster time `at`, and appends the changed rows to `changes`.
    pub fn apply(&mut self, change: &DeliveredChange, at: UnixMillis, changes: &mut Vec<Change>) {
        changes.push(self.set(change.key, change.file.clone()));

        for _ in 0..EXPIRY_BATCH {
            let expired = self.by_expiry.get_min().filter(|(expires, _)| *expires < at);
            let Some(&(_, route)) = expired else { break };
            changes.extend(self.forget_first(route));
        }

        if self.rows.len() > MAX_DELIVERED_FILES
            && let Some(&(_, route)) = self.by_count.get_max()
        {
            changes.extend(self.forget_first(route));
        }
    }

    /// Loads a stored row. Returns `false` if it belongs to another table.
    pub fn restore(&mut self, key: &[u8], row: &[u8]) -> Result<bool, CodecError> {
        let entry = DeliveredFile::decode(key, row)?;
        Ok(entry.map(|(key, file)| self.set(key, Some(file))).is_some())
    }

    fn forget_first(&mut self, route: u64) -> Option<Change> {
        let &(_, file) = self.routes.get(&route)?.get_min()?;
        Some(self.set(DeliveredKey { route, file }, None))
    }

    fn set(&mut self, key: DeliveredKey, file: Option<DeliveredFile>) -> Change {
        let mut files = self.routes.remove(&key.route).unwrap_or_default();
        if let Some(&(first, _)) = files.get_min() {
            self.by_expiry.remove(&(first, key.route));
            self.by_count.remove(&(files.len(), key.route));
        }

        if let Some(earlier) = self.rows.get(&key) {
            files.remove(&(earlier.expires, key.file));
        }
        files.extend(file.as_ref().map(|file| (file.expires, key.file)));

        if let Some(&(first, _)) = files.get_min() {
            self.by_expiry.insert((first, key.route));
            self.by_count.insert((files.len(), key.route));
            self.routes.insert(key.route, files);
        }

        match file {
            Some(file) => self.rows.put(key, file),
            None => self.rows.delete(&key),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[derive(Default)]
    struct State {
        files: DeliveredFiles,
        changes: Vec<Change>,
    }

    impl State {
        fn remember(&mut self, route: u64, file: u64, now: i64, expires: i64) {
            let change = DeliveredChange {
                key: DeliveredKey { route, file },
                file: Some(DeliveredFile {
                    content: file,
                    size: 1,
                    arrived: UnixMillis(now),
                    kept_version: None,
                    tracking_id: None,
                    expires: UnixMillis(expires),
                }),
            };
            self.files.apply(&change, UnixMillis(now), &mut self.changes);
        }

        fn has(&self, route: u64, file: u64) -> bool {
            self.files.get(&DeliveredKey { route, file }).is_some()
        }

        fn check_restart(&self) {
            let rows = BTreeMap::from_iter(self.changes.iter().map(|change| (&change.key, &change.value)));
            let mut restored = DeliveredFiles::default();
            for (key, row) in rows {
                assert!(row.as_ref().is_none_or(|row| restored.restore(key, row).unwrap()));
            }
            assert_eq!(restored, self.files);
        }
    }

    #[test]
    fn busy_route_pushes_out_only_its_own_oldest_files() {
        let mut state = State::default();
        state.remember(1, 0, 0, 10);
        for file in 0..1000 {
            state.remember(2, file, 0, 20 + file.cast_signed());
        }

        assert_eq!(state.files.count(), MAX_DELIVERED_FILES);
        assert!(state.has(1, 0) && state.has(2, 999) && !state.has(2, 0));
        state.check_restart();
    }

    #[test]
    fn files_of_an_idle_route_expire_with_the_changes_of_another() {
        let mut state = State::default();
        state.remember(1, 0, 0, 10);
        state.remember(1, 1, 0, 10);
        state.remember(1, 1, 5, 30);

        state.remember(2, 0, 20, 40);
        assert!(!state.has(1, 0) && state.has(1, 1) && state.has(2, 0));
        state.check_restart();
    }
}
