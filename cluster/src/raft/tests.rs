//! One node on a real disk and a real runtime: what comes back after a clean stop, after a crash, after damage.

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
use crate::envelope::wire::StateHeadV1;
use crate::envelope::{AppCommand, ApplyResult, Envelope};
use crate::sim::Ledger;
use crate::{RequestId, StateMachine, store};

type TestCore = Core<TokioRuntime, Ledger>;

/// Nobody else is there.
#[derive(Clone)]
struct Alone;

impl PeerTransport for Alone {
    async fn call(&self, _: &Peer, _: Rpc, _: Bytes, _: Duration) -> Result<Bytes, CallError> {
        Err(CallError::Unreachable("there is no other node".to_owned()))
    }

    async fn send_snapshot(&self, _: &Peer, _: Bytes, _: SnapshotData, _: Duration) -> Result<Bytes, CallError> {
        Err(CallError::Unreachable("there is no other node".to_owned()))
    }
}

async fn start(folder: &Path) -> (TestCore, log::DiskLog) {
    let fatal = Fatal::default();
    let storage = store::open(folder, on_disk::<Ledger>, &fatal).unwrap();
    let config = CoreConfig {
        node: NodeId(1),
        heartbeat: Duration::from_millis(20),
        snapshot_every: 10_000,
        keep_behind_snapshot: 0,
        compare_every: Duration::from_secs(1),
    };
    let log = storage.log.clone();
    let core = TestCore::start(config, Alone, storage.log, storage.state, fatal)
        .await
        .unwrap();
    core.found(NodeRecord::default(), 1, 1).await.unwrap();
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

/// Waits until the lock of the log is free: a task of consensus that it does not wait for when it stops has a handle.
async fn closed(folder: &Path) {
    let lock = fs::File::options().write(true).open(folder.join("log/LOCK")).unwrap();
    let free = async {
        while lock.try_lock().is_err() {
            TypeConfig::<TokioRuntime>::sleep(Duration::from_millis(1)).await;
        }
    };
    let waited = TypeConfig::<TokioRuntime>::timeout(Duration::from_secs(60), free).await;
    assert!(
        waited.is_ok(),
        "the log is still open a minute after the node has stopped"
    );
}

/// Stops in good order or, without, leaves what a crash leaves.
async fn end(core: TestCore, log: log::DiskLog, in_good_order: bool, folder: &Path) {
    core.stop().await;
    drop((core, log));
    closed(folder).await;
    if !in_good_order {
        fs::remove_file(folder.join("state.clean")).unwrap();
    }
}

#[test]
fn state_is_the_same_after_a_clean_stop_and_after_a_crash() {
    for in_good_order in [true, false] {
        run(async {
            let folder = tempfile::tempdir().unwrap();
            let (core, log) = start(folder.path()).await;
            write_many(&core, 0..30).await;
            let before = core.metrics();
            end(core, log, in_good_order, folder.path()).await;
            assert!(!folder.path().join("state.bad-1").exists());

            let (core, log) = start(folder.path()).await;
            assert!(core.wait_applied(before.applied, Duration::from_secs(60)).await);
            assert_eq!(ledger(&core), (0..30).collect::<Vec<_>>());
            assert_eq!(folder.path().join("state.bad-1").exists(), !in_good_order);
            assert!(
                matches!(write(&core, 3).await, Ok(ApplyResult::App { revision, .. }) if revision < before.applied)
            );
            end(core, log, true, folder.path()).await;
        });
    }
}

#[test]
fn a_snapshot_and_the_log_after_it_rebuild_the_state_and_the_log_is_purged() {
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
        end(core, log, false, folder.path()).await;

        let (core, log) = start(folder.path()).await;
        assert!(core.wait_applied(before.applied, Duration::from_secs(60)).await);
        assert_eq!(ledger(&core), (0..60).collect::<Vec<_>>());
        end(core, log, false, folder.path()).await;

        for snapshot in fs::read_dir(folder.path().join("snapshots")).unwrap() {
            fs::remove_file(snapshot.unwrap().path()).unwrap();
        }
        let refused = store::open(folder.path(), on_disk::<Ledger>, &Fatal::default())
            .err()
            .unwrap();
        for advice in ["join a new one", "apply the last export"] {
            assert!(refused.0.contains(advice), "{refused}");
        }
    });
}

#[test]
fn a_node_that_has_a_snapshot_and_has_lost_its_log_does_not_vote_again() {
    run(async {
        let folder = tempfile::tempdir().unwrap();
        let (core, log) = start(folder.path()).await;
        write_many(&core, 0..3).await;
        core.snapshot().await.unwrap();
        while core.metrics().snapshot == 0 {
            TypeConfig::<TokioRuntime>::sleep(Duration::from_millis(5)).await;
        }
        end(core, log, true, folder.path()).await;
        fs::remove_dir_all(folder.path().join("log")).unwrap();
        // The second time there is an empty one.
        for _ in 0..2 {
            let opened = store::open(folder.path(), on_disk::<Ledger>, &Fatal::default());
            let refused = opened.err().unwrap();
            assert!(refused.0.contains("is gone"), "{refused}");
            closed(folder.path()).await;
        }
    });
}

#[test]
fn a_snapshot_that_is_asked_for_is_written_however_little_has_changed() {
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
            let waited = TypeConfig::<TokioRuntime>::timeout(Duration::from_secs(60), written).await;
            assert!(waited.is_ok(), "no snapshot holds entry {applied}");
        }
        end(core, log, true, folder.path()).await;
    });
}

#[test]
fn a_broken_newest_snapshot_costs_nothing_though_the_log_is_purged() {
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
        // Up to the second snapshot, as the third one could be found broken.
        let purged = log.purged().unwrap();
        assert!((90..140).contains(&purged), "{purged}");
        write_many(&core, 150..160).await;
        let before = core.metrics();
        end(core, log, false, folder.path()).await;

        let snapshots = fs::read_dir(folder.path().join("snapshots")).unwrap();
        let newest = snapshots.map(|file| file.unwrap().path()).max().unwrap();
        let mut bytes = fs::read(&newest).unwrap();
        bytes[30] ^= 1;
        fs::write(&newest, bytes).unwrap();

        let (core, log) = start(folder.path()).await;
        assert!(core.wait_applied(before.applied, Duration::from_secs(60)).await);
        assert_eq!(ledger(&core), (0..160).collect::<Vec<_>>());
        end(core, log, true, folder.path()).await;
    });
}

#[test]
fn a_failed_fsync_under_load_acknowledges_nothing_and_says_why_to_stop() {
    run(async {
        let folder = tempfile::tempdir().unwrap();
        let (core, log) = start(folder.path()).await;
        write_many(&core, 0..5).await;
        log.break_disk();
        let answer = TypeConfig::<TokioRuntime>::timeout(Duration::from_secs(5), write(&core, 5)).await;
        assert!(!matches!(answer, Ok(Ok(_))), "{answer:?}");
        let reason = core.fatal().raised().await;
        assert!(reason.contains("cannot fsync the Raft log"), "{reason}");
        core.stop().await;
    });
}

#[test]
fn an_unknown_command_stops_the_node_with_advice() {
    run(async {
        let folder = tempfile::tempdir().unwrap();
        let (core, _log) = start(folder.path()).await;
        let unknown = Bytes::from_static(&[crate::envelope::FORMAT, 250, 1, 2, 3]);
        let answer = TypeConfig::<TokioRuntime>::timeout(Duration::from_secs(5), core.propose(unknown)).await;
        assert!(!matches!(answer, Ok(Ok(_))), "{answer:?}");
        let reason = core.fatal().raised().await;
        assert!(reason.contains("install that release"), "{reason}");
        core.stop().await;
    });
}

#[test]
fn the_membership_of_the_first_entry_is_in_the_state_after_a_clean_stop() {
    run(async {
        let folder = tempfile::tempdir().unwrap();
        let (core, log) = start(folder.path()).await;
        write_many(&core, 0..1).await;
        end(core, log, true, folder.path()).await;
        let fatal = Fatal::default();
        let storage = store::open(folder.path(), on_disk::<Ledger>, &fatal).unwrap();
        let voters = &storage.state.recovered.head.membership.voters;
        assert_eq!(voters.len(), 1);
    });
}

#[test]
fn a_leader_that_writes_a_newer_format_stops_this_node_with_advice() {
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
fn a_leader_that_sends_a_snapshot_of_a_newer_format_stops_this_node_with_advice() {
    use crate::envelope::wire::{Framed, SnapshotHeadV1};
    use crate::sim::MemoryValues;
    let state = StateSnapshot {
        head: StateHeadV1::default(),
        rows: Rows::new(),
        values: Arc::new(MemoryValues(Rows::new())),
        on_disk: on_disk::<Ledger>,
    };
    let mut snapshot = Vec::new();
    store::format::write(&mut snapshot, &state).unwrap();
    // The file begins with its magic and its format; its first block is the state's head, behind length and checksum.
    let (format, checksum, head) = (11, 16..20, 20..20 + state.head.encode().len());
    for (newer, stops) in [("message", true), ("file", true), ("state", true), ("nothing", false)] {
        run(async {
            let folder = tempfile::tempdir().unwrap();
            let (core, _log) = start(folder.path()).await;
            let mut asked = SnapshotHeadV1 {
                vote: Default::default(),
            }
            .encode()
            .to_vec();
            let mut bytes = snapshot.clone();
            match newer {
                "message" => asked[0] += 1,
                "file" => {
                    bytes[format] += 1;
                    // Else it were the same form with a flipped bit.
                    bytes.truncate(bytes.len() - 1);
                }
                "state" => {
                    bytes[head.start] += 1;
                    let sum = crc32c::crc32c(&bytes[head.clone()]);
                    bytes[checksum.clone()].copy_from_slice(&sum.to_be_bytes());
                }
                // Damage is no reason to stop: the leader sends it again.
                _ => bytes[head.start] += 1,
            }
            let received = core.receive_snapshot(asked.into(), SnapshotData::Memory(bytes.into()));
            assert!(received.await.is_err(), "{newer}");
            let reason = core.fatal().reason();
            assert_eq!(reason.is_some(), stops, "{newer}: {reason:?}");
            let reason = reason.unwrap_or_else(|| "install that release".to_owned());
            assert!(reason.contains("install that release"), "{newer}: {reason}");
            core.stop().await;
        });
    }
}

/// Knows which thread has begun to take another state.
struct Watched {
    store: Arc<dyn AppliedStore>,
    begun_by: Mutex<Option<ThreadId>>,
}

impl AppliedStore for Watched {
    fn apply(&self, changes: Vec<RowChange>) {
        self.store.apply(changes);
    }

    fn begin(&self) -> io::Result<Box<dyn Replacement>> {
        *self.begun_by.lock() = Some(thread::current().id());
        self.store.begin()
    }

    fn value(&self, key: &[u8]) -> io::Result<Option<Arc<[u8]>>> {
        self.store.value(key)
    }

    fn freeze(&self) -> Arc<dyn Values> {
        self.store.freeze()
    }

    fn close(&self, head: &StateHeadV1) -> io::Result<()> {
        self.store.close(head)
    }
}

#[test]
fn the_state_that_a_leader_sends_is_read_on_no_thread_of_consensus() {
    run(async {
        let folder = tempfile::tempdir().unwrap();
        let fatal = Fatal::default();
        let parts = store::open(folder.path(), on_disk::<Ledger>, &fatal).unwrap().state;
        let applied = Arc::new(Watched {
            store: parts.applied,
            begun_by: Mutex::default(),
        });
        let mut machine =
            Machine::<Ledger>::new(parts.recovered, applied.clone(), parts.snapshots.clone(), fatal).unwrap();
        let snapshot = parts.snapshots.write(machine.freeze()).await.unwrap();
        let meta = SnapshotMeta::default();
        let installed = RaftStateMachine::<TypeConfig<TokioRuntime>>::install_snapshot(&mut machine, &meta, snapshot);
        installed.await.unwrap();
        let begun_by = applied.begun_by.lock().unwrap();
        assert_ne!(begun_by, thread::current().id());
    });
}
