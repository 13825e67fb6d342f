//! Tests on a file system that has no free blocks.

use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::AtomicBool;

use super::*;
use crate::envelope::wire::StateHeaderV1;
use crate::raft::{AppliedStore, DiskReserve, FatalLatch, RowChange};
use crate::store::SledStore;

/// A size-limited tmpfs that is unmounted on drop.
struct Tmpfs(tempfile::TempDir);

impl Tmpfs {
    fn mount() -> Self {
        Self::with_size(1_536)
    }

    fn with_size(mebibytes: u32) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", &format!("size={mebibytes}m"), "argosy-test"])
            .arg(dir.path())
            .status();
        assert!(mounted.unwrap().success(), "failed to mount a tmpfs (requires root)");
        Self(dir)
    }

    /// Consumes all free blocks.
    fn fill(&self) {
        let mut filler = std::fs::File::create(self.0.path().join("filler")).unwrap();
        for size in [1 << 20, 4_096, 1] {
            while filler.write_all(&vec![0; size]).is_ok() {}
        }
    }

    fn free_space(&self) {
        std::fs::remove_file(self.0.path().join("filler")).unwrap();
    }

    fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.0.path()).status();
    }
}

fn init_machine(tmpfs: &Tmpfs) -> Machine {
    let machine = Machine {
        folder: tmpfs.path().join("node"),
        address: free_address(),
        number: 1,
        running: None,
    };
    let options = InitOptions {
        dir: machine.folder.clone(),
        name: "node-1".into(),
        peer_address: machine.address.into(),
        passphrase: None,
    };
    Cluster::<Map>::init(&options).unwrap();
    machine
}

async fn wait_for_low_space(node: &Cluster<Map>, expected: bool) {
    let started = Instant::now();
    while node.status().health.low_space != expected {
        assert!(started.elapsed() < TIMEOUT);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root to mount a tmpfs"]
async fn full_disk_rejects_changes_but_consensus_continues() {
    let tmpfs = Tmpfs::mount();
    let mut machine = init_machine(&tmpfs);
    let node = machine.start().await;
    put(&node, "a", "1").await;
    for round in 0..3 {
        tmpfs.fill();
        wait_for_low_space(&node, true).await;
        let rejected = node
            .propose(new_request_id(), Put("a".into(), "2".into()), TIMEOUT)
            .await
            .unwrap_err();
        let ProposeError::Unavailable { reason } = &rejected else {
            panic!("{rejected:?}")
        };
        assert!(reason.contains("nearly full"), "{reason}");
        // The log still accepts entries although the file system has no free blocks.
        for _ in 0..50 {
            node.create_join_token(Duration::from_secs(60)).await.unwrap();
        }
        assert_eq!(node.status().role, "leader");
        tmpfs.free_space();
        wait_for_low_space(&node, false).await;
        // Write enough for the log to start a new file.
        for n in 0..40 {
            put(&node, "big", &format!("{}", (round + n) % 10).repeat(1 << 20)).await;
        }
    }
    machine.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root to mount a tmpfs"]
async fn node_starts_and_participates_on_full_disk() {
    let tmpfs = Tmpfs::mount();
    let mut machine = init_machine(&tmpfs);
    let node = machine.start().await;
    put(&node, "a", "1").await;
    tmpfs.fill();
    machine.stop().await;
    let node = machine.start().await;
    wait_for_low_space(&node, true).await;
    let started = Instant::now();
    while let Err(error) = node.create_join_token(Duration::from_secs(60)).await {
        assert!(started.elapsed() < TIMEOUT, "{error}");
    }
    tmpfs.free_space();
    wait_for_low_space(&node, false).await;
    put(&node, "a", "3").await;
    machine.stop().await;
}

#[test]
#[ignore = "needs root to mount a tmpfs"]
fn store_drop_does_not_hang_after_enospc() {
    let tmpfs = Tmpfs::mount();
    let (store, _) = SledStore::open(tmpfs.path(), None, |_| false, FatalLatch::default()).unwrap();
    tmpfs.fill();
    let row = |n: u8| RowChange {
        key: Arc::from([n].as_slice()),
        value: Some(Arc::from(vec![n; 1 << 20])),
    };
    store.apply((0..16).map(row).collect());
    store.close(&StateHeaderV1::default()).unwrap_err();
    assert!(store.start_replacement().is_err());
    let (done_tx, done_rx) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        drop(store);
        done_tx.send(()).unwrap();
    });
    done_rx.recv_timeout(TIMEOUT).unwrap();
}

#[test]
#[ignore = "needs root to mount a tmpfs"]
fn replacement_drop_does_not_hang_after_enospc() {
    let tmpfs = Tmpfs::mount();
    let (store, _) = SledStore::open(tmpfs.path(), None, |_| false, FatalLatch::default()).unwrap();
    let mut replacement = store.start_replacement().unwrap();
    tmpfs.fill();
    let (done_tx, done_rx) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        let failed = (0..16_u8).any(|n| replacement.put(&[n], &vec![n; 1 << 20]).is_err());
        drop(replacement);
        drop(store);
        done_tx.send(failed).unwrap();
    });
    assert!(done_rx.recv_timeout(TIMEOUT).unwrap());
}

#[test]
#[ignore = "needs root to mount a tmpfs"]
fn rebuild_on_full_disk_reclaims_quarantined_state() {
    let tmpfs = Tmpfs::mount();
    let old_state = tmpfs.path().join("state");
    std::fs::create_dir(&old_state).unwrap();
    std::fs::write(old_state.join("db"), vec![1; 256 << 20]).unwrap();
    tmpfs.fill();
    let (store, recovered) = SledStore::open(tmpfs.path(), None, |_| false, FatalLatch::default()).unwrap();
    assert!(recovered.is_none());
    let mut rebuilt = store.start_replacement().unwrap();
    for n in 0..8_192_u32 {
        rebuilt.put(&n.to_be_bytes(), &[7; 4_096]).unwrap();
    }
    rebuilt.finish().unwrap();
}

#[test]
#[ignore = "needs root to mount a tmpfs"]
fn space_probe_does_not_starve_concurrent_writers() {
    let tmpfs = Tmpfs::with_size(256);
    let old_state = tmpfs.path().join("state");
    let spare = tmpfs.path().join("spare");
    let other = tmpfs.path().join("other");
    std::fs::create_dir(&old_state).unwrap();
    std::fs::write(old_state.join("db"), vec![1; 64 << 20]).unwrap();
    std::fs::write(&spare, vec![1; 32 << 20]).unwrap();
    tmpfs.fill();
    std::fs::remove_file(&spare).unwrap();
    let done = AtomicBool::new(false);
    let (opened, written) = std::thread::scope(|threads| {
        let writer = threads.spawn(|| {
            while !done.load(Ordering::SeqCst) {
                std::fs::write(&other, [1; 4_096])?;
            }
            std::io::Result::Ok(())
        });
        let opened = SledStore::open(tmpfs.path(), None, |_| false, FatalLatch::default());
        done.store(true, Ordering::SeqCst);
        (opened, writer.join())
    });
    opened.unwrap();
    written.unwrap().unwrap();
}

#[test]
#[ignore = "needs root to mount a tmpfs"]
fn reserve_is_released_for_next_log_file_and_recreated() {
    let tmpfs = Tmpfs::mount();
    let log = tmpfs.path().join("log");
    std::fs::create_dir(&log).unwrap();
    std::fs::write(log.join("r-1.wal"), b"entries").unwrap();
    std::fs::write(log.join("r-2.part"), b"").unwrap();
    let reserve = DiskReserve::new(log.clone(), tmpfs.path().join("reserve"));
    assert!(!reserve.check_space().unwrap());
    tmpfs.fill();
    std::fs::rename(log.join("r-2.part"), log.join("r-2.wal")).unwrap();
    assert!(reserve.check_space().unwrap());
    assert!(!tmpfs.path().join("reserve").exists());
    let mut next = std::fs::OpenOptions::new()
        .append(true)
        .open(log.join("r-2.wal"))
        .unwrap();
    next.write_all(&vec![1; 16 << 20]).unwrap();
    tmpfs.free_space();
    assert!(!reserve.check_space().unwrap());
    assert!(tmpfs.path().join("reserve").exists());
}
