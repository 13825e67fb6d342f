//! Runs openraft's storage test suite against the disk and simulation stores, and tests disk failures.

use std::sync::Arc;
use std::time::Duration;

use openraft::StorageError;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogStorage, RaftLogStorageExt};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::TypeConfigExt;
use openraft_rt_tokio::TokioRuntime;

use super::DiskLog;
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

fn open(folder: &std::path::Path) -> (DiskLog, FatalLatch) {
    let fatal = FatalLatch::default();
    let reserve = Arc::new(DiskReserve::new(folder.to_owned(), folder.join("reserve")));
    (DiskLog::open(folder, reserve, fatal.clone()).unwrap(), fatal)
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
