//! Runs openraft's storage test suite against the disk and simulation stores, and tests disk failures.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use openraft::StorageError;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage, RaftLogStorageExt};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::TypeConfigExt;
use openraft_rt_tokio::TokioRuntime;

use super::{DiskLog, OpenLogError};
use crate::envelope::Blob;
use crate::raft::memory_log::MemoryLog;
use crate::raft::state::machine::{Machine, RecoveredState};
use crate::raft::types::{LeaderId, LogEntry, LogId, RaftVote, TypeConfig};
use crate::raft::{DiskReserve, FatalLatch, on_disk};
use crate::sim::{Ledger, MemoryStore, SimDisk};
use crate::store;

type Config = TypeConfig<TokioRuntime>;

struct DiskStoreBuilder;

impl StoreBuilder<Config, DiskLog, Machine<Ledger>, tempfile::TempDir> for DiskStoreBuilder {
    async fn build(&self) -> Result<(tempfile::TempDir, DiskLog, Machine<Ledger>), StorageError<Config>> {
        let folder = tempfile::tempdir().unwrap();
        let fatal = FatalLatch::default();
        let storage = store::open(folder.path(), on_disk::<Ledger>, &fatal).unwrap();
        let state = storage.state;
        let machine = Machine::new(state.recovered, state.applied, state.snapshots, fatal).unwrap();
        Ok((folder, storage.log, machine))
    }
}

struct MemoryStoreBuilder;

impl StoreBuilder<Config, MemoryLog, Machine<Ledger>, ()> for MemoryStoreBuilder {
    async fn build(&self) -> Result<((), MemoryLog, Machine<Ledger>), StorageError<Config>> {
        // The suite runs in real time, so the simulated disk must have no latency.
        let disk = SimDisk::new(Duration::ZERO, false);
        let snapshots = Arc::new(disk.snapshots);
        let machine = Machine::new(
            RecoveredState::default(),
            Arc::new(MemoryStore::new(on_disk::<Ledger>)),
            snapshots,
            FatalLatch::default(),
        )
        .unwrap();
        Ok(((), disk.log, machine))
    }
}

#[test]
fn disk_stores_pass_openraft_suite() {
    Config::run(Suite::test_all(DiskStoreBuilder)).unwrap();
}

#[test]
fn memory_stores_pass_openraft_suite() {
    Config::run(Suite::test_all(MemoryStoreBuilder)).unwrap();
}

fn entry(index: u64) -> LogEntry {
    let leader = LeaderId { term: 1, node_id: 1 };
    LogEntry::new(
        LogId::new(leader, index),
        openraft::EntryPayload::Normal(Blob(vec![1, 2, 3].into())),
    )
}

fn try_open(folder: &Path, fatal: FatalLatch) -> Result<DiskLog, OpenLogError> {
    let reserve = Arc::new(DiskReserve::new(folder.join("log"), folder.join("reserve")));
    DiskLog::open(&folder.join("log"), reserve, fatal)
}

fn open(folder: &Path) -> (DiskLog, FatalLatch) {
    let fatal = FatalLatch::default();
    (try_open(folder, fatal.clone()).unwrap(), fatal)
}

#[test]
fn append_fsync_failure_is_fatal_and_not_acknowledged() {
    Config::run(async {
        let folder = tempfile::tempdir().unwrap();
        let (mut log, fatal) = open(folder.path());
        RaftLogStorageExt::<Config>::blocking_append(&mut log, [entry(0)])
            .await
            .unwrap();
        assert_eq!(fatal.reason(), None);

        log.break_disk();
        assert!(
            RaftLogStorageExt::<Config>::blocking_append(&mut log, [entry(1)])
                .await
                .is_err()
        );
        let reason = fatal.raised().await;
        for part in ["fsync", &folder.path().display().to_string(), "os error 5", "check it"] {
            assert!(reason.contains(part), "{part:?} not found in {reason:?}");
        }
    });
}

#[test]
fn append_failure_before_fsync_reports_its_own_cause() {
    Config::run(async {
        let folder = tempfile::tempdir().unwrap();
        let (mut log, fatal) = open(folder.path());
        // The log rejects an entry that would leave a gap.
        for (index, accepted) in [(0, true), (2, false)] {
            let appended = RaftLogStorageExt::<Config>::blocking_append(&mut log, [entry(index)]).await;
            assert_eq!(appended.is_ok(), accepted, "entry {index}");
        }
        let reason = fatal.reason().unwrap();
        assert!(reason.contains("cannot append to the Raft log"), "{reason}");
        assert!(!reason.contains("the log writer thread has exited"), "{reason}");
    });
}

#[test]
fn vote_fsync_failure_is_fatal() {
    Config::run(async {
        let folder = tempfile::tempdir().unwrap();
        let (mut log, fatal) = open(folder.path());
        log.break_disk();
        let vote = RaftVote::new(1, 1);
        assert!(RaftLogStorage::<Config>::save_vote(&mut log, &vote).await.is_err());
        assert!(fatal.reason().is_some());
    });
}

#[test]
fn concurrent_appends_share_fsync() {
    Config::run(async {
        let folder = tempfile::tempdir().unwrap();
        let (mut log, _fatal) = open(folder.path());
        let mut pending = Vec::new();
        for index in 0..200 {
            let (sender, synced) = Config::oneshot();
            let appended = RaftLogStorage::<Config>::append(&mut log, [entry(index)], IOFlushed::signal(sender));
            appended.await.unwrap();
            pending.push(synced);
        }
        for synced in pending {
            synced.await.unwrap().unwrap();
        }
        let (fsyncs, seconds) = log.stats().fsyncs();
        assert!((1..150).contains(&fsyncs), "{fsyncs} fsyncs for 200 appends");
        assert!(seconds > 0.0);
    });
}

#[test]
fn synced_entries_survive_restart() {
    Config::run(async {
        let folder = tempfile::tempdir().unwrap();
        let (mut log, _) = open(folder.path());
        RaftLogStorageExt::<Config>::blocking_append(&mut log, (0..10).map(entry))
            .await
            .unwrap();
        drop(log);
        let (mut log, _) = open(folder.path());
        let state = RaftLogStorage::<Config>::get_log_state(&mut log).await.unwrap();
        assert_eq!(state.last_log_id.unwrap().index, 9);
        assert_eq!(log.entries(3..7, usize::MAX).unwrap().len(), 4);
        #[expect(clippy::reversed_empty_ranges, reason = "the test covers a reversed range")]
        let inverted = log.entries(7..3, usize::MAX).unwrap();
        assert_eq!(inverted.len(), 0);
    });
}

#[test]
fn limited_read_respects_byte_limit_but_is_never_empty() {
    Config::run(async {
        let folder = tempfile::tempdir().unwrap();
        let (mut log, _) = open(folder.path());
        RaftLogStorageExt::<Config>::blocking_append(&mut log, (0..10).map(entry))
            .await
            .unwrap();
        assert_eq!(log.entries(0..10, 7).unwrap().len(), 2);
        assert_eq!(log.entries(0..10, 1).unwrap().len(), 1);
    });
}

/// Payload of the entries in [`write_three_files`].
const PAYLOAD: &[u8] = b"\x01\x02\x03 payload of an entry";

/// Writes a log of three files with ten committed entries each, and returns the files in order.
async fn write_three_files(folder: &Path) -> Vec<PathBuf> {
    let files = || {
        let paths = fs::read_dir(folder.join("log"))
            .unwrap()
            .map(|entry| entry.unwrap().path());
        let mut files: Vec<_> = paths.filter(|path| path.extension().is_some()).collect();
        files.sort();
        files
    };
    for first in [0, 10, 20] {
        if first > 0 {
            // After an interrupted write, the log continues in a new file.
            edit(files().last().unwrap(), |bytes| bytes.push(0));
        }
        let (mut log, _) = open(folder);
        for index in first..first + 10 {
            let mut entry = entry(index);
            entry.payload = openraft::EntryPayload::Normal(Blob(PAYLOAD.into()));
            let id = crate::raft::convert::log_id_to_wire(&entry.log_id);
            RaftLogStorageExt::<Config>::blocking_append(&mut log, [entry])
                .await
                .unwrap();
            super::RaftLogWriter::commit(&mut *log.log.lock(), id).unwrap();
        }
        RaftLogStorage::<Config>::save_vote(&mut log, &RaftVote::new(first + 1, 1))
            .await
            .unwrap();
    }
    files()
}

fn edit(file: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(file).unwrap();
    change(&mut bytes);
    fs::write(file, bytes).unwrap();
}

/// Returns the offset of the first payload in a log file. Its record starts 32 bytes earlier.
fn first_payload(bytes: &[u8]) -> usize {
    bytes.windows(PAYLOAD.len()).position(|bytes| bytes == PAYLOAD).unwrap()
}

#[test]
fn damage_is_detected_but_interrupted_write_is_not_damage() {
    type Damage = fn(&Path);
    let remove: Damage = |file| fs::remove_file(file).unwrap();
    let truncate: Damage = |file| edit(file, |bytes| bytes.truncate(bytes.len() / 2));
    let corrupt_payload: Damage = |file| {
        edit(file, |bytes| {
            let payload = first_payload(bytes);
            bytes[payload] ^= 1;
        });
    };
    let corrupt_length: Damage = |file| {
        edit(file, |bytes| {
            let payload = first_payload(bytes);
            bytes[payload - 3] ^= 1;
        });
    };
    let append_partial_entry: Damage = |file| {
        edit(file, |bytes| {
            let payload = first_payload(bytes);
            bytes.extend_from_within(payload - 32..payload + 5);
        });
    };
    let append_zeros: Damage = |file| edit(file, |bytes| bytes.extend([0; 4096]));
    let cases = [
        (0, remove, "incomplete"),
        (1, remove, "incomplete"),
        (2, remove, "incomplete"),
        (1, truncate, "incomplete"),
        (2, truncate, "incomplete"),
        (0, corrupt_payload, "corrupt"),
        (2, corrupt_payload, "corrupt"),
        (0, corrupt_length, "corrupt"),
        (2, corrupt_length, "corrupt"),
        (2, append_partial_entry, "30 entries"),
        (2, append_zeros, "30 entries"),
    ];
    Config::run(async move {
        for (number, (file, damage, expected)) in cases.into_iter().enumerate() {
            let folder = tempfile::tempdir().unwrap();
            damage(&write_three_files(folder.path()).await[file]);
            // A failed attempt must not modify the log in a way that hides the damage.
            for _ in 0..2 {
                let outcome = match try_open(folder.path(), FatalLatch::default()) {
                    Ok(log) => format!("{} entries", log.entries(.., usize::MAX).unwrap().len()),
                    Err(OpenLogError::Incomplete) => "incomplete".to_owned(),
                    Err(OpenLogError::Corrupt(_)) => "corrupt".to_owned(),
                    Err(error) => error.to_string(),
                };
                assert_eq!(outcome, expected, "case {number}");
            }
        }
    });
}
