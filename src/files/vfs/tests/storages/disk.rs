//! Tests for failing and full disks. The upload fails and is not published, the storage is marked unhealthy, and the
//! node keeps running.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use argosy_model::catalog::Durability;
use argosy_model::units::ByteSize;
use argosy_storage::posix::{FaultPoint, Faults};
use bytes::Bytes;
use rustix::io::Errno;

use crate::limits::{MAX_INLINE_READ_BYTES, MAX_WRITE_BYTES};
use crate::tests::fixture::{Fixture, User, name, path, reading, resuming, writing};
use crate::{AttributeChange, VfsError};

#[tokio::test]
async fn failed_fsync_fails_upload_and_is_not_retried() {
    for errno in [Errno::IO, Errno::NOSPC, Errno::DQUOT] {
        let fixture = Fixture::new();
        let attempts = Arc::new(AtomicUsize::new(0));
        let counted = attempts.clone();
        let faults = Faults::from_hook(move |point| {
            let first = point == FaultPoint::SyncFile && counted.fetch_add(1, Ordering::SeqCst) == 0;
            first.then_some(errno)
        });
        let alice = User::new(&fixture, &fixture.node_with_faults(1, faults), "alice");
        let result = alice.upload("/a", b"lost").await;
        assert!(matches!(result, Err(VfsError::Io(_))), "{result:?}");
        assert_eq!(attempts.load(Ordering::SeqCst), 1);
        assert_eq!(fixture.read_file("a"), None);
        assert!(fixture.staged_files().is_empty());
        assert_eq!(alice.vfs.unhealthy_storages(), [name("disk")]);
        alice.upload("/b", b"works again").await.unwrap();
        assert_eq!(fixture.read_file("b").unwrap(), b"works again");
        assert!(alice.vfs.unhealthy_storages().is_empty());
    }
}

#[tokio::test]
async fn upload_cannot_be_resumed_after_failed_fsync() {
    let fixture = Fixture::new();
    let attempts = AtomicUsize::new(0);
    let faults = Faults::from_hook(move |point| {
        let first = point == FaultPoint::SyncFile && attempts.fetch_add(1, Ordering::SeqCst) == 0;
        first.then_some(Errno::IO)
    });
    let alice = User::new(&fixture, &fixture.node_with_faults(1, faults), "alice");
    let file = alice.start_upload("/a", b"lost").await;
    let failed = file.sync().await.err();
    assert!(matches!(failed, Some(VfsError::Io(_))), "{failed:?}");
    let again = User::new(&fixture, &alice.vfs, "alice");
    assert_eq!(again.open("/a", &resuming()).await.err(), failed);
    alice.interrupt(file).await;
    assert!(fixture.staged_files().is_empty());
}

#[tokio::test]
async fn stale_read_handle_does_not_mark_storage_unhealthy() {
    for (errno, unhealthy) in [(Errno::STALE, 0), (Errno::IO, 1)] {
        let fixture = Fixture::new();
        fixture.write_file("a", &[7; MAX_INLINE_READ_BYTES + 1]);
        let alice = User::new(&fixture, &fixture.node_failing(FaultPoint::Read, errno), "alice");
        let file = alice.open("/a", &reading()).await.unwrap();
        let read = file.read_at(0, MAX_INLINE_READ_BYTES + 1).await;
        assert!(matches!(read, Err(VfsError::Io(_))), "{read:?}");
        assert_eq!(alice.vfs.unhealthy_storages().len(), unhealthy, "{errno}");
    }
}

#[tokio::test]
async fn interrupted_upload_is_discarded_on_disk_error() {
    let fixture = Fixture::new();
    let alice = User::new(
        &fixture,
        &fixture.node_failing(FaultPoint::Truncate, Errno::IO),
        "alice",
    );
    let file = alice.start_upload("/a", b"lost").await;
    alice.interrupt(file).await;
    assert!(fixture.staged_files().is_empty());
}

#[tokio::test]
async fn unfinished_upload_is_recorded_as_aborted_or_error() {
    for errno in [None, Some(Errno::NOSPC)] {
        let fixture = Fixture::new();
        let faults = Faults::from_hook(move |point| if point == FaultPoint::Write { errno } else { None });
        let alice = User::new(&fixture, &fixture.node_with_faults(1, faults), "alice");
        let file = alice.open("/a", &writing()).await.unwrap();
        let written = file.write_at(0, Bytes::from_static(b"x")).await;
        assert_eq!(written.err(), errno.map(|_| VfsError::Full));
        alice.interrupt(file).await;
        let operations = alice.vfs.inner.journal.counters().counts().operations;
        assert_eq!(
            operations.into_keys().collect::<Vec<_>>(),
            [("upload-aborted", errno.map_or("aborted", |_| "error"))]
        );
    }
}

#[tokio::test]
async fn failed_write_fails_upload_permanently() {
    for (errno, expected, left) in [
        (Errno::IO, None, 0),
        (Errno::NOSPC, Some(VfsError::Full), 1),
        (Errno::DQUOT, Some(VfsError::Full), 1),
    ] {
        let fixture = Fixture::new();
        let writes = AtomicUsize::new(0);
        let faults = Faults::from_hook(move |point| {
            let second = point == FaultPoint::Write && writes.fetch_add(1, Ordering::SeqCst) == 1;
            second.then_some(errno)
        });
        let alice = User::new(&fixture, &fixture.node_with_faults(1, faults), "alice");
        let file = alice.start_upload("/a", b"first").await;
        let error = file.write_at(5, Bytes::from_static(b"second")).await.unwrap_err();
        if let Some(expected) = expected {
            assert_eq!(error, expected);
        }
        assert_eq!(file.write_at(5, Bytes::from_static(b"third")).await, Err(error.clone()));
        assert_eq!(file.commit().await, Err(error));
        assert_eq!(fixture.read_file("a"), None);
        assert_eq!(fixture.staged_files().len(), left);
        assert_eq!(alice.vfs.unhealthy_storages(), [name("disk")]);
    }
}

#[tokio::test]
async fn file_too_large_for_storage_is_not_published() {
    let fixture = Fixture::new();
    let writes = AtomicUsize::new(0);
    let faults = Faults::from_hook(move |point| {
        let second = point == FaultPoint::Write && writes.fetch_add(1, Ordering::SeqCst) == 1;
        second.then_some(Errno::FBIG)
    });
    let alice = User::new(&fixture, &fixture.node_with_faults(1, faults), "alice");
    let file = alice.start_upload("/a", b"first").await;
    let result = file.write_at(5, Bytes::from_static(b"second")).await;
    assert!(matches!(result, Err(VfsError::Limit(_))), "{result:?}");
    assert_eq!(file.commit().await, result);
    assert_eq!(fixture.read_file("a"), None);
    assert!(fixture.staged_files().is_empty() && alice.vfs.unhealthy_storages().is_empty());
}

#[tokio::test]
async fn write_with_invalid_offset_or_length_prevents_publish() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    for (offset, bytes) in [(u64::MAX, 1), (5, MAX_WRITE_BYTES + 1)] {
        let file = alice.start_upload("/a", b"first").await;
        let result = file.write_at(offset, vec![0; bytes].into()).await;
        assert!(matches!(result, Err(VfsError::Limit(_))), "{result:?}");
        assert_eq!(file.commit().await, result);
        assert_eq!(fixture.read_file("a"), None);
    }
    assert!(fixture.staged_files().is_empty());
}

#[tokio::test]
async fn failed_rename_keeps_old_file() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"old");
    let alice = User::new(&fixture, &fixture.node_failing(FaultPoint::Rename, Errno::IO), "alice");
    assert!(matches!(alice.upload("/a", b"new").await, Err(VfsError::Io(_))));
    assert_eq!(fixture.read_file("a").unwrap(), b"old");
}

#[tokio::test]
async fn failed_fsync_fails_commit_of_in_place_write() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"old");
    let alice = User::new(
        &fixture,
        &fixture.node_failing(FaultPoint::SyncFile, Errno::IO),
        "alice",
    );
    let file = alice.open("/a", &resuming()).await.unwrap();
    file.write_at(0, Bytes::from_static(b"x")).await.unwrap();
    assert!(matches!(file.commit().await, Err(VfsError::Io(_))));
}

#[tokio::test]
async fn truncation_is_synced_by_handle_and_by_path() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"old");
    let alice = User::new(
        &fixture,
        &fixture.node_failing(FaultPoint::SyncFile, Errno::IO),
        "alice",
    );
    let truncate = AttributeChange {
        size: Some(1),
        ..AttributeChange::default()
    };
    let file = alice.open("/a", &resuming()).await.unwrap();
    file.set_attributes(&truncate).await.unwrap();
    assert!(matches!(file.commit().await, Err(VfsError::Io(_))));
    let truncate = AttributeChange {
        size: Some(0),
        ..truncate
    };
    let by_name = alice.vfs.set_attributes(&alice.session, &path("/a"), &truncate).await;
    assert!(matches!(by_name, Err(VfsError::Io(_))));
}

#[tokio::test]
async fn relaxed_storage_skips_fsync() {
    let fixture = Fixture::new();
    fixture.update_storage(|storage| storage.posix_mut().durability = Durability::Relaxed);
    let faults =
        Faults::from_hook(|point| matches!(point, FaultPoint::SyncFile | FaultPoint::SyncFolder).then_some(Errno::IO));
    let alice = User::new(&fixture, &fixture.node_with_faults(1, faults), "alice");
    alice.upload("/a", b"quick").await.unwrap();
    assert_eq!(fixture.read_file("a").unwrap(), b"quick");
}

#[tokio::test]
async fn rejects_uploads_when_free_space_is_below_reserve() {
    let fixture = Fixture::new();
    fixture.update_storage(|storage| storage.posix_mut().reserve = ByteSize(u64::MAX));
    fixture.write_file("old", b"old");
    let alice = User::alice(&fixture);
    assert_eq!(alice.open("/a", &writing()).await.err(), Some(VfsError::Full));
    assert_eq!(alice.open("/old", &resuming()).await.err(), Some(VfsError::Full));
    assert_eq!(alice.download("/old").await.unwrap(), b"old");
    assert_eq!(alice.vfs.unhealthy_storages(), [name("disk")]);
    fixture.update_storage(|storage| storage.posix_mut().reserve = ByteSize(0));
    alice.upload("/a", b"fits").await.unwrap();
    assert!(alice.vfs.unhealthy_storages().is_empty());
}

#[tokio::test]
async fn missing_root_is_error_and_is_not_created() {
    let fixture = Fixture::new();
    let root = fixture.root().join("not-mounted");
    fixture.update_storage(|storage| storage.posix_mut().root = root.display().to_string());
    let alice = User::alice(&fixture);
    assert!(matches!(alice.upload("/a", b"x").await, Err(VfsError::Io(_))));
    assert!(!root.exists());
    assert_eq!(alice.vfs.unhealthy_storages(), [name("disk")]);
    alice.vfs.clean_at_start().await;
    assert_eq!(alice.vfs.unhealthy_storages(), [name("disk")]);
    std::fs::create_dir(root).unwrap();
    alice.vfs.clean_at_start().await;
    assert!(
        alice.vfs.unhealthy_storages().is_empty(),
        "the storage is still unhealthy although its root exists"
    );
}

#[tokio::test]
async fn successful_cleanup_clears_fault_without_upload() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let obstacle = fixture.root().join(".argosy-staging");
    std::fs::write(&obstacle, b"").unwrap();
    alice.vfs.clean_at_start().await;
    assert_eq!(alice.vfs.unhealthy_storages(), [name("disk")]);
    std::fs::remove_file(obstacle).unwrap();
    alice.vfs.clean_at_start().await;
    assert!(alice.vfs.unhealthy_storages().is_empty());
}

/// Mount point of a 1 MiB tmpfs, which is unmounted on drop.
struct TmpfsMount(Option<tempfile::TempDir>);

impl Drop for TmpfsMount {
    fn drop(&mut self) {
        if let Some(folder) = self.0.take() {
            let _ = Command::new("umount").arg("-l").arg(folder.path()).status();
        }
    }
}

#[tokio::test]
#[ignore = "needs root to mount a tmpfs"]
async fn full_file_system_fails_upload_and_recovers() {
    let folder = tempfile::tempdir().unwrap();
    let mount = Command::new("mount")
        .args(["-t", "tmpfs", "-o", "size=1m", "tmpfs"])
        .arg(folder.path())
        .status();
    assert!(
        mount.unwrap().success(),
        "failed to mount a tmpfs; this test must run as root"
    );
    let inside = tempfile::tempdir_in(folder.path()).unwrap();
    let _tmpfs = TmpfsMount(Some(folder));
    let fixture = Fixture::in_folder(inside);
    let alice = User::alice(&fixture);
    let file = alice.open("/big", &writing()).await.unwrap();
    let mut result = Ok(());
    for index in 0..8 {
        result = file.write_at(index * 256 * 1024, vec![1; 256 * 1024].into()).await;
        if result.is_err() {
            break;
        }
    }
    assert_eq!(result, Err(VfsError::Full));
    assert_eq!(file.commit().await, Err(VfsError::Full));
    assert_eq!(fixture.read_file("big"), None);
    assert_eq!(alice.vfs.unhealthy_storages(), [name("disk")]);
    alice.remove("/big").await.unwrap();
    alice.upload("/small", b"fits").await.unwrap();
    assert_eq!(fixture.read_file("small").unwrap(), b"fits");
    assert!(alice.vfs.unhealthy_storages().is_empty());
}

#[tokio::test]
async fn commit_skips_fsync_if_unchanged_since_sync() {
    enum AfterSync {
        Nothing,
        Write,
        Attributes,
    }
    for (after_sync, expected) in [
        (AfterSync::Nothing, 1),
        (AfterSync::Write, 2),
        (AfterSync::Attributes, 2),
    ] {
        let fixture = Fixture::new();
        let syncs = Arc::new(AtomicUsize::new(0));
        let counted = syncs.clone();
        let faults = Faults::from_hook(move |point| {
            if point == FaultPoint::SyncFile {
                counted.fetch_add(1, Ordering::SeqCst);
            }
            None
        });
        let alice = User::new(&fixture, &fixture.node_with_faults(1, faults), "alice");
        let file = alice.start_upload("/a", b"first").await;
        file.sync().await.unwrap();
        match after_sync {
            AfterSync::Nothing => {}
            AfterSync::Write => file.write_at(5, Bytes::from_static(b"more")).await.unwrap(),
            AfterSync::Attributes => {
                let change = AttributeChange {
                    mode: Some(0o600),
                    ..AttributeChange::default()
                };
                file.set_attributes(&change).await.unwrap();
            }
        }
        file.commit().await.unwrap();
        assert_eq!(syncs.load(Ordering::SeqCst), expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_writes_all_complete() {
    let fixture = Fixture::in_memory();
    let alice = User::alice(&fixture);
    let file = Arc::new(alice.open("/a", &writing()).await.unwrap());
    let mut expected = vec![0; 64 * 1024];
    for round in 0_u8..8 {
        let writes: Vec<_> = expected
            .chunks_mut(1024)
            .zip(0_u64..)
            .map(|(chunk, index)| {
                let byte = round.wrapping_mul(31).wrapping_add(u8::try_from(index).unwrap());
                chunk.fill(byte);
                let file = file.clone();
                let chunk = Bytes::copy_from_slice(chunk);
                tokio::spawn(async move { file.write_at(index * 1024, chunk).await })
            })
            .collect();
        for write in writes {
            write.await.unwrap().unwrap();
        }
    }
    Arc::into_inner(file).unwrap().commit().await.unwrap();
    assert!(fixture.read_file("a").unwrap() == expected);
}

/// Runs one namespace operation as `alice`, whose home must contain `file` and `folder`.
async fn run_operation(alice: &User, operation: &str) -> Result<(), VfsError> {
    let vfs = &alice.vfs;
    let session = &alice.session;
    match operation {
        "mkdir" => alice.create_folder("/new").await,
        "rmdir" => vfs.remove_folder(session, &path("/folder")).await,
        "unlink" => alice.remove("/file").await,
        "rename" => alice.rename("/file", "/folder/file", false).await,
        "link" => vfs.create_symlink(session, b"file", &path("/new")).await,
        "hard link" => vfs.create_hard_link(session, &path("/file"), &path("/new")).await,
        _ => panic!("{operation}"),
    }
}

#[tokio::test]
async fn strict_storage_syncs_folder_after_namespace_change() {
    for operation in ["mkdir", "rmdir", "unlink", "rename", "link", "hard link"] {
        for durability in [Durability::Strict, Durability::Relaxed] {
            let fixture = Fixture::in_memory();
            fixture.update_storage(|storage| storage.posix_mut().durability = durability);
            fixture.allow_links();
            fixture.write_file("file", b"x");
            std::fs::create_dir(fixture.on_disk("folder")).unwrap();
            let alice = User::new(
                &fixture,
                &fixture.node_failing(FaultPoint::SyncFolder, Errno::IO),
                "alice",
            );
            let result = run_operation(&alice, operation).await;
            let strict = durability == Durability::Strict;
            assert_eq!(
                matches!(result, Err(VfsError::Io(_))),
                strict,
                "{operation}: {result:?}"
            );
            assert_eq!(result.is_ok(), !strict, "{operation}: {result:?}");
            assert_eq!(alice.vfs.unhealthy_storages().len(), usize::from(strict), "{operation}");
        }
    }
}

#[tokio::test]
async fn new_home_and_its_ancestors_are_synced_before_use() {
    let fixture = Fixture::new();
    fixture.set_account("carol", crate::tests::fixture::account("/homes/of/carol"));
    let syncs = Arc::new(AtomicUsize::new(0));
    let counted = syncs.clone();
    let faults = Faults::from_hook(move |point| {
        counted.fetch_add(usize::from(point == FaultPoint::SyncFolder), Ordering::SeqCst);
        None
    });
    let carol = User::new(&fixture, &fixture.node_with_faults(1, faults), "carol");
    assert_eq!(carol.names("/").await, []);
    assert_eq!(syncs.swap(0, Ordering::SeqCst), 3);
    assert_eq!(carol.names("/").await, []);
    assert_eq!(syncs.load(Ordering::SeqCst), 0);
    let failing = fixture.node_failing(FaultPoint::SyncFolder, Errno::IO);
    let alice = User::new(&fixture, &failing, "alice");
    assert!(matches!(alice.size("/").await, Err(VfsError::Io(_))));
}

#[tokio::test]
async fn records_durations_of_operations_and_fsyncs() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    alice.create_folder("/in").await.unwrap();
    alice.upload("/in/a", b"x").await.unwrap();
    alice.rename("/in/a", "/a", false).await.unwrap();
    alice.remove("/a").await.unwrap();
    alice.names("/in").await;
    let counts = alice.vfs.inner.journal.counters().counts();
    for operation in [
        "folder-created",
        "file-arrived",
        "renamed",
        "file-deleted",
        "folder-listed",
    ] {
        let is_transfer = operation == "file-arrived";
        let (count, seconds) = if is_transfer {
            &counts.transfers
        } else {
            &counts.durations
        }[&[operation]];
        assert!(count == 1 && seconds > 0.0, "{operation}: {count}, {seconds}");
    }
    let (count, seconds) = counts.fsyncs[&["disk"]];
    assert!(count >= 6 && seconds > 0.0, "{count}, {seconds}");
}
