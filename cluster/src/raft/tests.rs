//! Single-node tests on a real disk and runtime: recovery after a clean shutdown, a crash and corruption.

use std::path::Path;
use std::sync::Arc;
use std::thread::{self, ThreadId};
use std::time::Duration;
use std::{fs, io};

use bytes::Bytes;
use openraft::storage::RaftStateMachine;
use openraft::type_config::TypeConfigExt;
use openraft_rt_tokio::TokioRuntime;
use parking_lot::Mutex;

use super::state::machine::Machine;
use super::types::SnapshotMeta;
use super::*;
use crate::envelope::wire::StateHeaderV1;
use crate::envelope::{AppCommand, ApplyResult, Envelope};
use crate::sim::Ledger;
use crate::{RequestId, StateMachine, store};

type TestCore = Core<TokioRuntime, Ledger>;

/// Transport for a cluster without peers.
#[derive(Clone)]
struct NoPeers;

impl PeerTransport for NoPeers {
    async fn call(&self, _: &Peer, _: Rpc, _: Bytes, _: Duration) -> Result<Bytes, CallError> {
        Err(CallError::Unreachable("there is no other node".to_owned()))
    }

    async fn send_snapshot(&self, _: &Peer, _: Bytes, _: SnapshotData, _: Duration) -> Result<Bytes, CallError> {
        Err(CallError::Unreachable("there is no other node".to_owned()))
    }
}

async fn start(folder: &Path) -> (TestCore, log::DiskLog) {
    let fatal = FatalLatch::default();
    let storage = store::open(folder, on_disk::<Ledger>, &fatal).unwrap();
    let config = CoreConfig {
        node: NodeId(1),
        heartbeat: Duration::from_millis(20),
        snapshot_interval: 10_000,
        trailing_logs: 0,
        state_check_interval: Duration::from_secs(1),
    };
    let log = storage.log.clone();
    let core = TestCore::start(config, NoPeers, storage.log, storage.state, fatal)
        .await
        .unwrap();
    core.bootstrap(NodeRecord::default(), 1, 1).await.unwrap();
    (core, log)
}

async fn write(core: &TestCore, operation: u64) -> Result<ApplyResult, CoreError> {
    let request = RequestId(u128::from(operation).to_be_bytes());
    let command = AppCommand::new(request, Ledger::encode_command(&operation).into());
    core.propose(Envelope::App(command).encode()).await
}

async fn write_many(core: &TestCore, operations: std::ops::Range<u64>) {
    for operation in operations {
        assert!(matches!(write(core, operation).await, Ok(ApplyResult::App { .. })));
    }
}

fn ledger(core: &TestCore) -> Vec<u64> {
    core.view().iter().copied().collect()
}

fn run(test: impl Future<Output = ()>) {
    TypeConfig::<TokioRuntime>::run(test);
}

/// Waits until the log's lock file is released. openraft does not join all of its tasks on shutdown, and one of them
/// holds a handle to the log.
async fn wait_for_log_unlock(folder: &Path) {
    let lock = fs::File::options().write(true).open(folder.join("log/LOCK")).unwrap();
    let unlocked = async {
        while lock.try_lock().is_err() {
            TypeConfig::<TokioRuntime>::sleep(Duration::from_millis(1)).await;
        }
    };
    let result = TypeConfig::<TokioRuntime>::timeout(Duration::from_secs(60), unlocked).await;
    assert!(
        result.is_ok(),
        "the log is still locked one minute after the node stopped"
    );
}

/// Stops the node. If `clean` is false, leaves the data directory as a crash would.
async fn stop_node(core: TestCore, log: log::DiskLog, clean: bool, folder: &Path) {
    core.stop().await;
    drop((core, log));
    wait_for_log_unlock(folder).await;
    if !clean {
        fs::remove_file(folder.join("state.clean")).unwrap();
    }
}

#[test]
fn recovers_state_after_clean_stop_and_crash() {
    for clean in [true, false] {
        run(async {
            let folder = tempfile::tempdir().unwrap();
            let (core, log) = start(folder.path()).await;
            write_many(&core, 0..30).await;
            let before = core.metrics();
            stop_node(core, log, clean, folder.path()).await;
            assert!(!folder.path().join("state.bad-1").exists());

            let (core, log) = start(folder.path()).await;
            assert!(core.wait_applied(before.applied, Duration::from_secs(60)).await);
            assert_eq!(ledger(&core), (0..30).collect::<Vec<_>>());
            assert_eq!(folder.path().join("state.bad-1").exists(), !clean);
            assert!(
                matches!(write(&core, 3).await, Ok(ApplyResult::App { revision, .. }) if revision < before.applied)
            );
            stop_node(core, log, true, folder.path()).await;
        });
    }
}

#[test]
fn rebuilds_state_from_snapshot_and_purged_log() {
    run(async {
        let folder = tempfile::tempdir().unwrap();
        let (core, log) = start(folder.path()).await;
        write_many(&core, 0..50).await;
        core.snapshot().await.unwrap();
        while core.metrics().purged < 40 {
            TypeConfig::<TokioRuntime>::sleep(Duration::from_millis(5)).await;
        }
        write_many(&core, 50..60).await;
        let before = core.metrics();
        stop_node(core, log, false, folder.path()).await;

        let (core, log) = start(folder.path()).await;
        assert!(core.wait_applied(before.applied, Duration::from_secs(60)).await);
        assert_eq!(ledger(&core), (0..60).collect::<Vec<_>>());
        stop_node(core, log, false, folder.path()).await;

        for snapshot in fs::read_dir(folder.path().join("snapshots")).unwrap() {
            fs::remove_file(snapshot.unwrap().path()).unwrap();
        }
        let error = store::open(folder.path(), on_disk::<Ledger>, &FatalLatch::default())
            .err()
            .unwrap();
        for advice in ["join a new one", "backup restore"] {
            assert!(error.to_string().contains(advice), "{error}");
        }
    });
}

#[test]
fn fails_to_open_with_snapshot_but_no_log() {
    run(async {
        let folder = tempfile::tempdir().unwrap();
        let (core, log) = start(folder.path()).await;
        write_many(&core, 0..3).await;
        core.snapshot().await.unwrap();
        while core.metrics().snapshot == 0 {
            TypeConfig::<TokioRuntime>::sleep(Duration::from_millis(5)).await;
        }
        stop_node(core, log, true, folder.path()).await;
        fs::remove_dir_all(folder.path().join("log")).unwrap();
        fs::remove_file(folder.path().join("log.synced")).unwrap();
        // The first attempt creates an empty log, which the second attempt must reject too.
        for _ in 0..2 {
            let opened = store::open(folder.path(), on_disk::<Ledger>, &FatalLatch::default());
            let error = opened.err().unwrap();
            assert!(error.to_string().contains("is missing"), "{error}");
            wait_for_log_unlock(folder.path()).await;
        }
    });
}

#[test]
fn forced_snapshot_is_written_after_small_change() {
    run(async {
        let folder = tempfile::tempdir().unwrap();
        let (core, log) = start(folder.path()).await;
        for operations in [0..50, 50..51] {
            write_many(&core, operations).await;
            let applied = core.applied();
            core.snapshot().await.unwrap();
            let written = async {
                while core.metrics().snapshot < applied {
                    TypeConfig::<TokioRuntime>::sleep(Duration::from_millis(5)).await;
                }
            };
            let result = TypeConfig::<TokioRuntime>::timeout(Duration::from_secs(60), written).await;
            assert!(result.is_ok(), "no snapshot includes entry {applied}");
        }
        stop_node(core, log, true, folder.path()).await;
    });
}

#[test]
fn falls_back_to_previous_snapshot_if_newest_is_corrupt() {
    run(async {
        let folder = tempfile::tempdir().unwrap();
        let (core, log) = start(folder.path()).await;
        for round in 0..3 {
            write_many(&core, round * 50..round * 50 + 50).await;
            core.snapshot().await.unwrap();
            while core.metrics().purged < round * 50 + 40 {
                TypeConfig::<TokioRuntime>::sleep(Duration::from_millis(5)).await;
            }
        }
        // The log is purged only up to the second snapshot, in case the third one turns out to be corrupt.
        let purged = log.purged().unwrap();
        assert!((90..140).contains(&purged), "{purged}");
        write_many(&core, 150..160).await;
        let before = core.metrics();
        stop_node(core, log, false, folder.path()).await;

        let snapshots = fs::read_dir(folder.path().join("snapshots")).unwrap();
        let newest = snapshots.map(|file| file.unwrap().path()).max().unwrap();
        let mut bytes = fs::read(&newest).unwrap();
        bytes[30] ^= 1;
        fs::write(&newest, bytes).unwrap();

        let (core, log) = start(folder.path()).await;
        assert!(core.wait_applied(before.applied, Duration::from_secs(60)).await);
        assert_eq!(ledger(&core), (0..160).collect::<Vec<_>>());
        stop_node(core, log, true, folder.path()).await;
    });
}

#[test]
fn fsync_failure_is_fatal_and_not_acknowledged() {
    run(async {
        let folder = tempfile::tempdir().unwrap();
        let (core, log) = start(folder.path()).await;
        write_many(&core, 0..5).await;
        log.break_disk();
        let result = TypeConfig::<TokioRuntime>::timeout(Duration::from_secs(5), write(&core, 5)).await;
        assert!(!matches!(result, Ok(Ok(_))), "{result:?}");
        let reason = core.fatal().raised().await;
        assert!(reason.contains("cannot fsync the Raft log"), "{reason}");
        core.stop().await;
    });
}

#[test]
fn unknown_command_stops_node_with_advice() {
    run(async {
        let folder = tempfile::tempdir().unwrap();
        let (core, _log) = start(folder.path()).await;
        let unknown = Bytes::from_static(&[crate::envelope::FORMAT, 250, 1, 2, 3]);
        let result = TypeConfig::<TokioRuntime>::timeout(Duration::from_secs(5), core.propose(unknown)).await;
        assert!(!matches!(result, Ok(Ok(_))), "{result:?}");
        let reason = core.fatal().raised().await;
        assert!(reason.contains("install that release"), "{reason}");
        core.stop().await;
    });
}

#[test]
fn initial_membership_survives_clean_stop() {
    run(async {
        let folder = tempfile::tempdir().unwrap();
        let (core, log) = start(folder.path()).await;
        write_many(&core, 0..1).await;
        stop_node(core, log, true, folder.path()).await;
        let fatal = FatalLatch::default();
        let storage = store::open(folder.path(), on_disk::<Ledger>, &fatal).unwrap();
        let voters = &storage.state.recovered.head.membership.voters;
        assert_eq!(voters.len(), 1);
    });
}

#[test]
fn append_in_newer_format_stops_node_with_advice() {
    for newer_entry in [false, true] {
        run(async {
            use crate::envelope::Blob;
            use crate::envelope::wire::{AppendV1, EntryV1, Framed};
            let folder = tempfile::tempdir().unwrap();
            let (core, _log) = start(folder.path()).await;
            let mut entry = Envelope::Blank.encode().to_vec();
            entry[0] += u8::from(newer_entry);
            let append = AppendV1 {
                vote: Default::default(),
                previous: None,
                entries: vec![EntryV1 {
                    log_id: Default::default(),
                    envelope: Blob(entry.into()),
                }],
                committed: None,
            };
            let mut body = append.encode().to_vec();
            body[0] += u8::from(!newer_entry);
            assert!(core.handle(Rpc::Append, body.into()).await.is_err());
            let reason = core.fatal().reason().unwrap();
            assert!(reason.contains("install that release"), "{reason}");
            core.stop().await;
        });
    }
}

#[test]
fn snapshot_in_newer_format_stops_node_with_advice() {
    use crate::envelope::wire::{Framed, SnapshotHeaderV1};
    use crate::sim::MemoryValues;
    let state = StateSnapshot {
        head: StateHeaderV1::default(),
        rows: Rows::new(),
        values: Arc::new(MemoryValues(Rows::new())),
        on_disk: on_disk::<Ledger>,
    };
    let mut snapshot = Vec::new();
    store::format::write(&mut snapshot, &state).unwrap();
    // The file starts with the magic number and the format version. The first block holds the state header, preceded by
    // its length and checksum.
    let format = 11;
    let checksum = 16..20;
    let head = 20..20 + state.head.encode().len();
    for (newer, stops) in [("message", true), ("file", true), ("state", true), ("nothing", false)] {
        run(async {
            let folder = tempfile::tempdir().unwrap();
            let (core, _log) = start(folder.path()).await;
            let mut header = SnapshotHeaderV1 {
                vote: Default::default(),
            }
            .encode()
            .to_vec();
            let mut bytes = snapshot.clone();
            match newer {
                "message" => header[0] += 1,
                "file" => {
                    bytes[format] += 1;
                    // Without this change, the file would look like the current format with a flipped bit.
                    bytes.truncate(bytes.len() - 1);
                }
                "state" => {
                    bytes[head.start] += 1;
                    let sum = crc32c::crc32c(&bytes[head.clone()]);
                    bytes[checksum.clone()].copy_from_slice(&sum.to_be_bytes());
                }
                // Corruption is not fatal, because the leader resends the snapshot.
                _ => bytes[head.start] += 1,
            }
            let received = core.receive_snapshot(header.into(), SnapshotData::Memory(bytes.into()));
            assert!(received.await.is_err(), "{newer}");
            let reason = core.fatal().reason();
            assert_eq!(reason.is_some(), stops, "{newer}: {reason:?}");
            let reason = reason.unwrap_or_else(|| "install that release".to_owned());
            assert!(reason.contains("install that release"), "{newer}: {reason}");
            core.stop().await;
        });
    }
}

/// Store wrapper that records the thread on which a state replacement was started.
struct ThreadRecordingStore {
    store: Arc<dyn AppliedStore>,
    replacement_thread: Mutex<Option<ThreadId>>,
}

impl AppliedStore for ThreadRecordingStore {
    fn apply(&self, changes: Vec<RowChange>) {
        self.store.apply(changes);
    }

    fn start_replacement(&self) -> io::Result<Box<dyn StateReplacement>> {
        *self.replacement_thread.lock() = Some(thread::current().id());
        self.store.start_replacement()
    }

    fn value(&self, key: &[u8]) -> io::Result<Option<Arc<[u8]>>> {
        self.store.value(key)
    }

    fn freeze(&self) -> Arc<dyn ValueSnapshot> {
        self.store.freeze()
    }

    fn close(&self, head: &StateHeaderV1) -> io::Result<()> {
        self.store.close(head)
    }
}

#[test]
fn snapshot_is_loaded_off_consensus_thread() {
    run(async {
        let folder = tempfile::tempdir().unwrap();
        let fatal = FatalLatch::default();
        let parts = store::open(folder.path(), on_disk::<Ledger>, &fatal).unwrap().state;
        let applied = Arc::new(ThreadRecordingStore {
            store: parts.applied,
            replacement_thread: Mutex::default(),
        });
        let mut machine =
            Machine::<Ledger>::new(parts.recovered, applied.clone(), parts.snapshots.clone(), fatal).unwrap();
        let snapshot = parts.snapshots.write(machine.freeze()).await.unwrap();
        let meta = SnapshotMeta::default();
        let installed = RaftStateMachine::<TypeConfig<TokioRuntime>>::install_snapshot(&mut machine, &meta, snapshot);
        installed.await.unwrap();
        let replacement_thread = applied.replacement_thread.lock().unwrap();
        assert_ne!(replacement_thread, thread::current().id());
    });
}
