//! Applied state stored in sled.
//!
//! The database does not have to be durable. It is used at startup only if the last shutdown was clean and its rows
//! match the state hash. Otherwise it is quarantined, and the state is rebuilt from the newest snapshot and the log.
//!
//! Applying a change does not wait for sled. Changes are buffered in memory, and a background thread later writes the
//! last value of each row. See `write_buffer`.

use std::fs::{self, File};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;

use super::write_buffer::{ReserveSpaceFn, WriteBuffer};
use super::{packs, quarantine, sync_dir};
use crate::envelope::wire::{Framed, StateHeaderV1};
use crate::limits::{APPLIED_BATCH_ROWS, APPLIED_CACHE_BYTES, APPLIED_HEADROOM_BYTES, APPLIED_LOCK_TIMEOUT};
use crate::raft::{
    AppliedStore, FatalLatch, OnDiskPredicate, RecoveredState, RowChange, Rows, StateReplacement, ValueSnapshot,
    in_memory_value, row_hash,
};

/// Key of the state header. It cannot collide with a row because row keys are never empty.
const HEADER_KEY: &[u8] = b"";
/// Key in sled's default tree that stores the name of the active tree. The suffix is the version of the row layout.
const CURRENT_TREE_KEY: &[u8] = b"current-2";

/// A node's applied state, stored in sled.
pub struct SledStore {
    buffer: Arc<WriteBuffer>,
    database: sled::Db,
    on_disk: OnDiskPredicate,
    clean_marker: PathBuf,
}

impl SledStore {
    /// Opens the store in `dir/state`.
    ///
    /// Also returns the state saved by the last clean shutdown if it is valid and has applied at least `min_index`.
    /// Otherwise the database is quarantined and the store starts empty.
    pub fn open(
        dir: &Path,
        min_index: Option<u64>,
        on_disk: OnDiskPredicate,
        fatal: FatalLatch,
    ) -> io::Result<(Self, Option<RecoveredState>)> {
        let path = dir.join("state");
        let clean_marker = dir.join("state.clean");

        let clean = take_clean_marker(dir, &clean_marker)?;
        if clean {
            match catch_panic(|| Self::load(&path, &clean_marker, on_disk, &fatal)) {
                Ok((store, recovered)) if min_index <= recovered.head.last.map(|last| last.index) => {
                    return Ok((store, Some(recovered)));
                }
                Ok(_) => tracing::info!("applied state is older than the newest snapshot; restoring from the snapshot"),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Err(error),
                Err(error) => tracing::warn!(%error, "applied state is unusable; rebuilding it"),
            }
        } else if path.exists() {
            tracing::info!("unclean shutdown detected; rebuilding the applied state from the snapshot and log");
        }

        quarantine::rotate_in(dir, &path)?;
        quarantine::free_space_for_rebuild(dir)?;
        let store = catch_panic(|| Self::create(&path, &clean_marker, on_disk, &fatal))?;
        Ok((store, None))
    }

    fn create(path: &Path, clean_marker: &Path, on_disk: OnDiskPredicate, fatal: &FatalLatch) -> io::Result<Self> {
        let database = open_database(path)?;
        let name = database.get(CURRENT_TREE_KEY)?.unwrap_or_else(|| b"state-0".into());
        let tree = database.open_tree(&name)?;
        Ok(Self {
            buffer: WriteBuffer::start(tree, on_disk, space_reserver(path), fatal.clone())?,
            database,
            on_disk,
            clean_marker: clean_marker.to_owned(),
        })
    }

    /// Drops the trees left over from replaced states.
    fn drop_stale_trees(&self) -> io::Result<()> {
        let current = self.buffer.tree().name();
        let default = (*self.database).name();
        for name in self.database.tree_names() {
            if name != current && name != default {
                self.database.drop_tree(name)?;
            }
        }
        Ok(())
    }

    fn load(
        path: &Path,
        clean_marker: &Path,
        on_disk: OnDiskPredicate,
        fatal: &FatalLatch,
    ) -> io::Result<(Self, RecoveredState)> {
        let store = Self::create(path, clean_marker, on_disk, fatal)?;
        let invalid_data = |reason: &str| io::Error::new(io::ErrorKind::InvalidData, reason.to_owned());

        let mut head = None;
        let mut rows = Rows::new();
        let mut hash = 0_u128;
        let tree = store.buffer.tree();

        // Look up each record separately. A single iterator would leave the entire tree in sled's cache.
        let mut next = tree.first()?;
        while let Some((key, value)) = next {
            next = tree.get_gt(&key)?;
            if &*key == HEADER_KEY {
                let stored = StateHeaderV1::decode(&Bytes::copy_from_slice(&value));
                head = Some(stored.map_err(|error| invalid_data(&error.to_string()))?);
                continue;
            }

            packs::for_each_row(on_disk, &key, &value, |key, value| {
                hash = hash.wrapping_add(row_hash(key, value));
                rows.insert(Arc::from(key), in_memory_value(on_disk, key, value));
            })?;
            packs::trigger_eviction(&tree, &key, value.len())?;
        }

        let head: StateHeaderV1 = head.ok_or_else(|| invalid_data("the state header is missing"))?;
        if head.rows != rows.len() as u64 || head.state_hash != hash.to_be_bytes() {
            return Err(invalid_data("the rows do not match the recorded state hash"));
        }

        store.drop_stale_trees()?;
        Ok((store, RecoveredState { head, rows }))
    }
}

impl AppliedStore for SledStore {
    fn apply(&self, changes: Vec<RowChange>) {
        self.buffer.add(changes);
    }

    fn start_replacement(&self) -> io::Result<Box<dyn StateReplacement>> {
        if self.buffer.has_failed() {
            let reason = "an earlier write of the applied state failed; restart the node to rebuild it";
            return Err(io::Error::other(reason));
        }
        let number = self.database.generate_id()?;
        let name = format!("state-{number}-new");
        Ok(Box::new(SledReplacement {
            tree: catch_panic(|| Ok(self.database.open_tree(&name)?))?,
            database: self.database.clone(),
            buffer: self.buffer.clone(),
            on_disk: self.on_disk,
            pending: Vec::new(),
            finished: false,
        }))
    }

    fn value(&self, key: &[u8]) -> io::Result<Option<Arc<[u8]>>> {
        self.buffer.value(key)
    }

    fn freeze(&self) -> Arc<dyn ValueSnapshot> {
        self.buffer.freeze()
    }

    fn close(&self, head: &StateHeaderV1) -> io::Result<()> {
        self.buffer.finish()?;
        catch_panic(|| {
            let tree = self.buffer.tree();
            tree.insert(HEADER_KEY, &*head.encode())?;
            self.database.insert(CURRENT_TREE_KEY, tree.name())?;
            Ok(self.database.flush().map(drop)?)
        })?;
        File::create(&self.clean_marker)?.sync_all()?;
        self.clean_marker.parent().map_or(Ok(()), sync_dir)
    }
}

impl Drop for SledStore {
    fn drop(&mut self) {
        self.buffer.abort();
        if self.buffer.has_failed() {
            // After a failed write, dropping sled blocks forever waiting for that write. Leak it instead, since the
            // process is about to exit.
            std::mem::forget((self.buffer.tree(), self.database.clone()));
        }
    }
}

/// A replacement state, which is written to a separate tree until it is complete.
struct SledReplacement {
    tree: sled::Tree,
    database: sled::Db,
    buffer: Arc<WriteBuffer>,
    on_disk: OnDiskPredicate,
    /// Rows not yet written to `tree`.
    pending: Vec<(Vec<u8>, Vec<u8>)>,
    finished: bool,
}

impl SledReplacement {
    fn flush_pending(&mut self) -> io::Result<()> {
        let rows = std::mem::take(&mut self.pending);
        let rows = rows.iter().map(|(key, value)| (&**key, Some(&**value)));
        catch_panic(|| packs::write(&self.tree, self.on_disk, rows)).inspect_err(|error| self.buffer.fail(error))
    }
}

impl StateReplacement for SledReplacement {
    fn put(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.pending.push((key.into(), value.into()));
        if self.pending.len() >= APPLIED_BATCH_ROWS || packs::is_large(value) {
            self.flush_pending()?;
        }
        Ok(())
    }

    fn finish(mut self: Box<Self>) -> io::Result<()> {
        self.flush_pending()?;
        self.finished = true;
        let old = self.buffer.replace(self.tree.clone());
        // A snapshot writer that is still reading the old tree fails and is retried.
        drop_tree(&self.database, &old);
        Ok(())
    }
}

impl Drop for SledReplacement {
    fn drop(&mut self) {
        if self.buffer.has_failed() {
            // Dropping the tree would block forever. See the `Drop` impl of `SledStore`.
            std::mem::forget(self.tree.clone());
        } else if !self.finished {
            drop_tree(&self.database, &self.tree);
        }
    }
}

fn drop_tree(database: &sled::Db, tree: &sled::Tree) {
    if let Err(error) = catch_panic(|| Ok(database.drop_tree(tree.name())?)) {
        tracing::warn!(%error, "failed to drop an unused state tree; it remains on disk until the next start");
    }
}

/// Opens the sled database, retrying briefly while it is locked.
///
/// A store that this process has just closed releases its lock with a short delay. If another process holds the lock,
/// this returns `WouldBlock` and the caller must not quarantine the database.
fn open_database(path: &Path) -> io::Result<sled::Db> {
    let deadline = Instant::now() + APPLIED_LOCK_TIMEOUT;
    loop {
        let config = sled::Config::new().path(path).flush_every_ms(Some(500));
        let opened = config.cache_capacity(APPLIED_CACHE_BYTES).open();
        let error = match opened {
            Ok(database) => return Ok(database),
            Err(error) => error,
        };
        if !error.to_string().contains("could not acquire lock") {
            return Err(error.into());
        }
        if Instant::now() > deadline {
            let reason = format!(
                "{} is locked by another process; check whether this node is already running",
                path.display()
            );
            return Err(io::Error::new(io::ErrorKind::WouldBlock, reason));
        }
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Returns a function that preallocates blocks at the end of sled's file, so that writes accepted by sled succeed even
/// if other processes fill the disk.
///
/// On a file system without preallocation support, writes proceed without a reservation.
fn space_reserver(path: &Path) -> ReserveSpaceFn {
    let file = path.join("db");
    Box::new(move || {
        let reserved = File::options().write(true).open(&file).and_then(|file| {
            let end = file.metadata()?.len();
            Ok(argosy_util::os::preallocate(&file, end, APPLIED_HEADROOM_BYTES)?)
        });
        quarantine::space_available(reserved)
    })
}

/// Runs `operation` and converts a panic into an error, because sled panics on some kinds of corruption.
pub(super) fn catch_panic<T>(operation: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    catch_unwind(AssertUnwindSafe(operation)).unwrap_or_else(|_| Err(io::Error::other("sled panicked")))
}

/// Removes the clean-shutdown marker and returns whether it existed. The removal is durable before the database is
/// opened.
fn take_clean_marker(dir: &Path, clean_marker: &Path) -> io::Result<bool> {
    match fs::remove_file(clean_marker) {
        Ok(()) => sync_dir(dir).map(|()| true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::envelope::LogIdV1;
    use crate::limits::{APPLIED_WRITE_BYTES, RETAINED_BAD_APPLIED_STATES};
    use crate::raft::{StateSnapshot, hash_of};

    fn on_disk(key: &[u8]) -> bool {
        key.starts_with(b"mh")
    }

    fn open(dir: &Path, min_index: Option<u64>) -> (SledStore, Option<RecoveredState>) {
        SledStore::open(dir, min_index, on_disk, FatalLatch::default()).unwrap()
    }

    fn change(key: &str, value: Option<&str>) -> RowChange {
        RowChange {
            key: Arc::from(key.as_bytes()),
            value: value.map(|value| Arc::from(value.as_bytes())),
        }
    }

    fn to_rows(rows: &[(&str, &str)]) -> Rows {
        let row = |(key, value): &(&str, &str)| {
            let key: Arc<[u8]> = Arc::from(key.as_bytes());
            (key.clone(), in_memory_value(on_disk, &key, value.as_bytes()))
        };
        rows.iter().map(row).collect()
    }

    fn head(index: u64, rows: &Rows) -> StateHeaderV1 {
        StateHeaderV1 {
            last: Some(LogIdV1 {
                term: 1,
                node: 1,
                index,
            }),
            rows: rows.len() as u64,
            state_hash: hash_of(rows, on_disk).to_be_bytes(),
            ..StateHeaderV1::default()
        }
    }

    fn fill(store: &SledStore, index: u64) -> (StateHeaderV1, Rows) {
        let value = index.to_string();
        let rows = [("mkey", value.as_str()), ("mh1", "a value on disk")];
        store.apply(rows.map(|(key, value)| change(key, Some(value))).into());
        let rows = to_rows(&rows);
        (head(index, &rows), rows)
    }

    fn value(store: &SledStore, key: &str) -> Option<String> {
        let value = store.value(key.as_bytes()).unwrap();
        value.map(|value| String::from_utf8(value.to_vec()).unwrap())
    }

    #[test]
    fn reuses_state_only_after_clean_shutdown() {
        let dir = tempfile::tempdir().unwrap();
        let (store, recovered) = open(dir.path(), None);
        assert!(recovered.is_none());
        let (head, rows) = fill(&store, 9);
        store.close(&head).unwrap();
        drop(store);

        let (store, recovered) = open(dir.path(), Some(9));
        let recovered = recovered.unwrap();
        assert_eq!((&recovered.head, &recovered.rows), (&head, &rows));
        assert_eq!(value(&store, "mh1").as_deref(), Some("a value on disk"));
        drop(store);

        let (_store, recovered) = open(dir.path(), None);
        assert!(recovered.is_none(), "state was reused after an unclean shutdown");
        assert!(dir.path().join("state.bad-1").exists());
    }

    #[test]
    fn discards_state_with_wrong_hash_or_older_than_snapshot() {
        for key in [Some("mkey"), Some("mh1"), None] {
            let dir = tempfile::tempdir().unwrap();
            let (store, _) = open(dir.path(), None);
            let (head, _) = fill(&store, 9);
            if let Some(key) = key {
                store.apply(vec![change(key, Some("another value"))]);
            }
            store.close(&head).unwrap();
            drop(store);
            let (_store, recovered) = open(dir.path(), Some(if key.is_some() { 9 } else { 10 }));
            assert!(recovered.is_none());
        }
    }

    #[test]
    fn frozen_values_are_stable_and_replacement_is_atomic() {
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = open(dir.path(), None);
        let (head, rows) = fill(&store, 9);
        let frozen = StateSnapshot {
            head,
            rows,
            values: store.freeze(),
            on_disk,
        };
        store.apply(vec![change("mh1", None), change("mh2", Some("two"))]);
        assert_eq!(
            (value(&store, "mh1"), value(&store, "mh2").as_deref()),
            (None, Some("two"))
        );
        // Wait until buffered changes would normally have been written.
        std::thread::sleep(2 * crate::limits::APPLIED_WRITE_INTERVAL);
        let mut rows_read = Vec::new();
        let mut collect_row = |key: &[u8], value: &[u8]| {
            rows_read.push((
                String::from_utf8_lossy(key).into_owned(),
                String::from_utf8_lossy(value).into_owned(),
            ));
            Ok(())
        };
        frozen.for_each_row(&mut collect_row).unwrap();
        let expected = [("mh1", "a value on disk"), ("mkey", "9")];
        assert_eq!(
            rows_read,
            expected.map(|(key, value)| (key.to_owned(), value.to_owned()))
        );
        drop(frozen);

        let mut replacement = store.start_replacement().unwrap();
        replacement.put(b"mh3", b"three").unwrap();
        assert_eq!(value(&store, "mh3"), None);
        drop(replacement);
        let mut replacement = store.start_replacement().unwrap();
        replacement.put(b"mh4", b"four").unwrap();
        replacement.finish().unwrap();
        assert_eq!(
            (value(&store, "mh2"), value(&store, "mh4").as_deref()),
            (None, Some("four"))
        );
        let rows = to_rows(&[("mh4", "four")]);
        let head = super::tests::head(12, &rows);
        store.close(&head).unwrap();
        drop(store);
        let (store, recovered) = open(dir.path(), Some(12));
        assert_eq!(recovered.unwrap().rows, rows);
        assert_eq!(value(&store, "mh4").as_deref(), Some("four"));
    }

    #[test]
    fn replacement_writes_large_row_immediately() {
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = open(dir.path(), None);
        let mut replacement = store.start_replacement().unwrap();
        replacement.put(b"mh1", &[7; crate::limits::PACK_BYTES]).unwrap();
        let is_written = |name| !store.database.open_tree(name).unwrap().is_empty();
        assert!(store.database.tree_names().into_iter().any(is_written));
    }

    #[test]
    fn accepts_large_writes_while_frozen() {
        let dir = tempfile::tempdir().unwrap();
        let (store, _) = open(dir.path(), None);
        fill(&store, 3);
        let frozen = store.freeze();
        let (result_tx, result_rx) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            let large = "x".repeat(APPLIED_WRITE_BYTES / 4);
            for number in 0..8 {
                store.apply(vec![change(&format!("mkey{number}"), Some(&large))]);
            }
            drop(frozen);
            let (head, _) = fill(&store, 9);
            result_tx.send(store.close(&head)).unwrap();
        });
        result_rx.recv_timeout(Duration::from_secs(60)).unwrap().unwrap();
    }

    #[test]
    fn quarantines_corrupt_database_and_keeps_two_copies() {
        let dir = tempfile::tempdir().unwrap();
        for _ in 0..4 {
            let (store, _) = open(dir.path(), None);
            let (head, _) = fill(&store, 9);
            store.close(&head).unwrap();
            drop(store);
            fs::write(dir.path().join("state/conf"), b"no configuration of sled").unwrap();
            fs::write(dir.path().join("state/db"), vec![0xa5; 70_000]).unwrap();
        }
        let (_store, recovered) = open(dir.path(), None);
        assert!(recovered.is_none());
        let quarantined = fs::read_dir(dir.path()).unwrap().filter(|entry| {
            entry
                .as_ref()
                .unwrap()
                .file_name()
                .to_string_lossy()
                .starts_with("state.bad-")
        });
        assert_eq!(quarantined.count(), RETAINED_BAD_APPLIED_STATES);
    }
}
