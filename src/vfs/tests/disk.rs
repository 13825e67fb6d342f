//! Disks that fail or fill: the upload fails and is not published, the storage is marked, the node goes on.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use argosy_model::catalog::Durability;
use argosy_model::units::ByteSize;
use bytes::Bytes;
use rustix::io::Errno;

use super::fixture::{House, User, name, path, reading, resuming, writing};
use crate::limits::{READ_INLINE_BYTES_MAX, WRITE_BYTES_MAX};
use crate::local::{FaultPoint, Faults};
use crate::{AttributeChange, VfsError};

#[tokio::test]
async fn a_failed_fsync_fails_that_upload_which_is_not_published_and_fsync_is_not_tried_again() {
    for errno in [Errno::IO, Errno::NOSPC, Errno::DQUOT] {
        let house = House::new();
        let tries = Arc::new(AtomicUsize::new(0));
        let counted = tries.clone();
        let faults = Faults::planned(move |at| {
            let first = at == FaultPoint::SyncFile && counted.fetch_add(1, Ordering::SeqCst) == 0;
            first.then_some(errno)
        });
        let alice = User::new(&house, &house.node_with(1, faults), "alice");
        let result = alice.upload("/a", b"lost").await;
        assert!(matches!(result, Err(VfsError::Io(_))), "{result:?}");
        assert_eq!(tries.load(Ordering::SeqCst), 1);
        assert_eq!(house.get("a"), None);
        assert!(house.staged().is_empty());
        assert_eq!(alice.vfs.unhealthy_storages(), [name("disk")]);
        alice.upload("/b", b"works again").await.unwrap();
        assert_eq!(house.get("b").unwrap(), b"works again");
        assert!(alice.vfs.unhealthy_storages().is_empty());
    }
}

#[tokio::test]
async fn nobody_goes_on_with_an_upload_whose_fsync_failed() {
    let house = House::new();
    let tries = AtomicUsize::new(0);
    let faults = Faults::planned(move |at| {
        let first = at == FaultPoint::SyncFile && tries.fetch_add(1, Ordering::SeqCst) == 0;
        first.then_some(Errno::IO)
    });
    let alice = User::new(&house, &house.node_with(1, faults), "alice");
    let file = alice.begin("/a", b"lost").await;
    let failed = file.sync().await.err();
    assert!(matches!(failed, Some(VfsError::Io(_))), "{failed:?}");
    let again = User::new(&house, &alice.vfs, "alice");
    assert_eq!(again.open("/a", &resuming()).await.err(), failed);
    alice.interrupt(file).await;
    assert!(house.staged().is_empty());
}

#[tokio::test]
async fn a_file_that_another_node_replaces_while_it_is_read_does_not_make_its_storage_unhealthy() {
    for (errno, unhealthy) in [(Errno::STALE, 0), (Errno::IO, 1)] {
        let house = House::new();
        house.put("a", &[7; READ_INLINE_BYTES_MAX + 1]);
        let alice = User::new(&house, &house.node_failing(FaultPoint::Read, errno), "alice");
        let file = alice.open("/a", &reading()).await.unwrap();
        let read = file.read_at(0, READ_INLINE_BYTES_MAX + 1).await;
        assert!(matches!(read, Err(VfsError::Io(_))), "{read:?}");
        assert_eq!(alice.vfs.unhealthy_storages().len(), unhealthy, "{errno}");
    }
}

#[tokio::test]
async fn an_interrupted_upload_that_does_not_reach_the_disk_is_not_kept() {
    let house = House::new();
    let alice = User::new(&house, &house.node_failing(FaultPoint::Cut, Errno::IO), "alice");
    let file = alice.begin("/a", b"lost").await;
    alice.interrupt(file).await;
    assert!(house.staged().is_empty());
}

#[tokio::test]
async fn an_upload_that_is_let_go_of_after_a_refused_write_is_not_told_as_done() {
    for (errno, outcome) in [(None, "success"), (Some(Errno::NOSPC), "error")] {
        let house = House::new();
        let faults = Faults::planned(move |at| errno.filter(|_| at == FaultPoint::Write));
        let alice = User::new(&house, &house.node_with(1, faults), "alice");
        let file = alice.open("/a", &writing()).await.unwrap();
        let written = file.write_at(0, Bytes::from_static(b"x")).await;
        assert_eq!(written.err(), errno.map(|_| VfsError::Full));
        alice.interrupt(file).await;
        let told = alice.vfs.inner.journal.tally().counts().operations;
        assert_eq!(told.into_keys().collect::<Vec<_>>(), [("upload-aborted", outcome)]);
    }
}

#[tokio::test]
async fn a_failed_write_fails_that_upload_for_good() {
    for (errno, expected, left) in [
        (Errno::IO, None, 0),
        (Errno::NOSPC, Some(VfsError::Full), 1),
        (Errno::DQUOT, Some(VfsError::Full), 1),
    ] {
        let house = House::new();
        let writes = AtomicUsize::new(0);
        let faults = Faults::planned(move |at| {
            let second = at == FaultPoint::Write && writes.fetch_add(1, Ordering::SeqCst) == 1;
            second.then_some(errno)
        });
        let alice = User::new(&house, &house.node_with(1, faults), "alice");
        let file = alice.begin("/a", b"first").await;
        let error = file.write_at(5, Bytes::from_static(b"second")).await.unwrap_err();
        if let Some(expected) = expected {
            assert_eq!(error, expected);
        }
        assert_eq!(file.write_at(5, Bytes::from_static(b"third")).await, Err(error.clone()));
        assert_eq!(file.commit().await, Err(error));
        assert_eq!(house.get("a"), None);
        assert_eq!(house.staged().len(), left);
        assert_eq!(alice.vfs.unhealthy_storages(), [name("disk")]);
    }
}

#[tokio::test]
async fn a_file_larger_than_the_storage_can_hold_is_not_published_without_its_end() {
    let house = House::new();
    let writes = AtomicUsize::new(0);
    let faults = Faults::planned(move |at| {
        let second = at == FaultPoint::Write && writes.fetch_add(1, Ordering::SeqCst) == 1;
        second.then_some(Errno::FBIG)
    });
    let alice = User::new(&house, &house.node_with(1, faults), "alice");
    let file = alice.begin("/a", b"first").await;
    let refused = file.write_at(5, Bytes::from_static(b"second")).await;
    assert!(matches!(refused, Err(VfsError::Limit(_))), "{refused:?}");
    assert_eq!(file.commit().await, refused);
    assert_eq!(house.get("a"), None);
    assert!(house.staged().is_empty() && alice.vfs.unhealthy_storages().is_empty());
}

#[tokio::test]
async fn an_upload_is_not_published_without_a_write_that_was_refused_for_its_place_or_length() {
    let house = House::new();
    let alice = User::alice(&house);
    for (offset, bytes) in [(u64::MAX, 1), (5, WRITE_BYTES_MAX + 1)] {
        let file = alice.begin("/a", b"first").await;
        let refused = file.write_at(offset, vec![0; bytes].into()).await;
        assert!(matches!(refused, Err(VfsError::Limit(_))), "{refused:?}");
        assert_eq!(file.commit().await, refused);
        assert_eq!(house.get("a"), None);
    }
    assert!(house.staged().is_empty());
}

#[tokio::test]
async fn a_failed_rename_leaves_the_old_file() {
    let house = House::new();
    house.put("a", b"old");
    let alice = User::new(&house, &house.node_failing(FaultPoint::Rename, Errno::IO), "alice");
    assert!(matches!(alice.upload("/a", b"new").await, Err(VfsError::Io(_))));
    assert_eq!(house.get("a").unwrap(), b"old");
}

#[tokio::test]
async fn a_failed_fsync_of_a_file_written_in_place_fails_its_end() {
    let house = House::new();
    house.put("a", b"old");
    let alice = User::new(&house, &house.node_failing(FaultPoint::SyncFile, Errno::IO), "alice");
    let file = alice.open("/a", &resuming()).await.unwrap();
    file.write_at(0, Bytes::from_static(b"x")).await.unwrap();
    assert!(matches!(file.commit().await, Err(VfsError::Io(_))));
}

#[tokio::test]
async fn a_file_that_is_cut_without_a_write_is_synced_too_by_its_handle_and_by_its_name() {
    let house = House::new();
    house.put("a", b"old");
    let alice = User::new(&house, &house.node_failing(FaultPoint::SyncFile, Errno::IO), "alice");
    let cut = AttributeChange {
        size: Some(1),
        ..AttributeChange::default()
    };
    let file = alice.open("/a", &resuming()).await.unwrap();
    file.set_attributes(&cut).await.unwrap();
    assert!(matches!(file.commit().await, Err(VfsError::Io(_))));
    let cut = AttributeChange { size: Some(0), ..cut };
    let by_name = alice.vfs.set_attributes(&alice.session, &path("/a"), &cut).await;
    assert!(matches!(by_name, Err(VfsError::Io(_))));
}

#[tokio::test]
async fn a_relaxed_storage_answers_without_an_fsync() {
    let house = House::new();
    house.storage(|storage| storage.durability = Durability::Relaxed);
    let faults = Faults::planned(|at| matches!(at, FaultPoint::SyncFile | FaultPoint::SyncFolder).then_some(Errno::IO));
    let alice = User::new(&house, &house.node_with(1, faults), "alice");
    alice.upload("/a", b"quick").await.unwrap();
    assert_eq!(house.get("a").unwrap(), b"quick");
}

#[tokio::test]
async fn uploads_are_refused_once_less_than_the_reserve_is_free() {
    let house = House::new();
    house.storage(|storage| storage.reserve = ByteSize(u64::MAX));
    house.put("old", b"old");
    let alice = User::alice(&house);
    assert_eq!(alice.open("/a", &writing()).await.err(), Some(VfsError::Full));
    assert_eq!(alice.open("/old", &resuming()).await.err(), Some(VfsError::Full));
    assert_eq!(alice.download("/old").await.unwrap(), b"old");
    assert_eq!(alice.vfs.unhealthy_storages(), [name("disk")]);
    house.storage(|storage| storage.reserve = ByteSize(0));
    alice.upload("/a", b"fits").await.unwrap();
    assert!(alice.vfs.unhealthy_storages().is_empty());
}

#[tokio::test]
async fn a_missing_root_is_an_error_and_is_never_made() {
    let house = House::new();
    let root = house.root().join("not-mounted");
    house.storage(|storage| storage.root = root.display().to_string());
    let alice = User::alice(&house);
    assert!(matches!(alice.upload("/a", b"x").await, Err(VfsError::Io(_))));
    assert!(!root.exists());
    assert_eq!(alice.vfs.unhealthy_storages(), [name("disk")]);
    alice.vfs.clean_at_start().await;
    assert_eq!(alice.vfs.unhealthy_storages(), [name("disk")]);
    std::fs::create_dir(root).unwrap();
    alice.vfs.clean_at_start().await;
    assert!(alice.vfs.unhealthy_storages().is_empty(), "it is mounted by now");
}

#[tokio::test]
async fn a_storage_that_could_not_be_cleaned_works_again_once_it_was_though_nobody_uploads() {
    let house = House::new();
    let alice = User::alice(&house);
    let in_the_way = house.root().join(".argosy-staging");
    std::fs::write(&in_the_way, b"").unwrap();
    alice.vfs.clean_at_start().await;
    assert_eq!(alice.vfs.unhealthy_storages(), [name("disk")]);
    std::fs::remove_file(in_the_way).unwrap();
    alice.vfs.clean_at_start().await;
    assert!(alice.vfs.unhealthy_storages().is_empty());
}

/// A file system in memory of one megabyte, taken down at the end.
struct Tiny(Option<tempfile::TempDir>);

impl Drop for Tiny {
    fn drop(&mut self) {
        if let Some(folder) = self.0.take() {
            let _ = Command::new("umount").arg("-l").arg(folder.path()).status();
        }
    }
}

#[tokio::test]
#[ignore = "needs root to mount a tmpfs"]
async fn a_full_file_system_fails_the_upload_and_the_node_goes_on() {
    let folder = tempfile::tempdir().unwrap();
    let mount = Command::new("mount")
        .args(["-t", "tmpfs", "-o", "size=1m", "tmpfs"])
        .arg(folder.path())
        .status();
    assert!(mount.unwrap().success(), "this test mounts a tmpfs and so runs as root");
    let inside = tempfile::tempdir_in(folder.path()).unwrap();
    let _tiny = Tiny(Some(folder));
    let house = House::in_folder(inside);
    let alice = User::alice(&house);
    let file = alice.open("/big", &writing()).await.unwrap();
    let mut result = Ok(());
    for piece in 0..8 {
        result = file.write_at(piece * 256 * 1024, vec![1; 256 * 1024].into()).await;
        if result.is_err() {
            break;
        }
    }
    assert_eq!(result, Err(VfsError::Full));
    assert_eq!(file.commit().await, Err(VfsError::Full));
    assert_eq!(house.get("big"), None);
    assert_eq!(alice.vfs.unhealthy_storages(), [name("disk")]);
    alice.remove("/big").await.unwrap();
    alice.upload("/small", b"fits").await.unwrap();
    assert_eq!(house.get("small").unwrap(), b"fits");
    assert!(alice.vfs.unhealthy_storages().is_empty());
}

#[tokio::test]
async fn what_the_client_has_synced_is_not_synced_again_at_its_end_unless_it_was_changed_since() {
    enum Then {
        Nothing,
        Write,
        Attributes,
    }
    for (then, expected) in [(Then::Nothing, 1), (Then::Write, 2), (Then::Attributes, 2)] {
        let house = House::new();
        let syncs = Arc::new(AtomicUsize::new(0));
        let counted = syncs.clone();
        let faults = Faults::planned(move |at| {
            if at == FaultPoint::SyncFile {
                counted.fetch_add(1, Ordering::SeqCst);
            }
            None
        });
        let alice = User::new(&house, &house.node_with(1, faults), "alice");
        let file = alice.begin("/a", b"first").await;
        file.sync().await.unwrap();
        match then {
            Then::Nothing => {}
            Then::Write => file.write_at(5, Bytes::from_static(b"more")).await.unwrap(),
            Then::Attributes => {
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
async fn writes_sent_at_once_to_a_file_system_in_memory_are_all_done() {
    let house = House::in_folder(tempfile::tempdir_in("/dev/shm").unwrap());
    let alice = User::alice(&house);
    let file = Arc::new(alice.open("/a", &writing()).await.unwrap());
    let mut expected = vec![0; 64 * 1024];
    for round in 0_u8..8 {
        let writes: Vec<_> = expected
            .chunks_mut(1024)
            .zip(0_u64..)
            .map(|(piece, at)| {
                let byte = round.wrapping_mul(31).wrapping_add(u8::try_from(at).unwrap());
                piece.fill(byte);
                let (file, piece) = (file.clone(), Bytes::copy_from_slice(piece));
                tokio::spawn(async move { file.write_at(at * 1024, piece).await })
            })
            .collect();
        for write in writes {
            write.await.unwrap().unwrap();
        }
    }
    Arc::into_inner(file).unwrap().commit().await.unwrap();
    assert!(house.get("a").unwrap() == expected);
}

/// One change of names by `alice`, in a home that has a `file` and a `folder`.
async fn change_names(alice: &User, what: &str) -> Result<(), VfsError> {
    let (vfs, session) = (&alice.vfs, &alice.session);
    match what {
        "make a folder" => alice.make_folder("/new").await,
        "remove a folder" => vfs.remove_folder(session, &path("/folder")).await,
        "remove a file" => alice.remove("/file").await,
        "rename" => alice.rename("/file", "/folder/file", false).await,
        "link" => vfs.make_link(session, b"file", &path("/new")).await,
        "hard link" => vfs.make_hard_link(session, &path("/file"), &path("/new")).await,
        _ => panic!("{what}"),
    }
}

#[tokio::test]
async fn on_a_strict_storage_a_name_is_made_moved_or_removed_only_once_its_folder_is_synced() {
    for what in [
        "make a folder",
        "remove a folder",
        "remove a file",
        "rename",
        "link",
        "hard link",
    ] {
        for durability in [Durability::Strict, Durability::Relaxed] {
            let house = House::new();
            house.storage(|storage| storage.durability = durability);
            house.put("file", b"x");
            std::fs::create_dir(house.on_disk("folder")).unwrap();
            let alice = User::new(&house, &house.node_failing(FaultPoint::SyncFolder, Errno::IO), "alice");
            let result = change_names(&alice, what).await;
            let strict = durability == Durability::Strict;
            assert_eq!(matches!(result, Err(VfsError::Io(_))), strict, "{what}: {result:?}");
            assert_eq!(result.is_ok(), !strict, "{what}: {result:?}");
            assert_eq!(alice.vfs.unhealthy_storages().len(), usize::from(strict), "{what}");
        }
    }
}

#[tokio::test]
async fn a_home_made_on_first_use_and_all_that_leads_to_it_is_synced_before_anything_in_it_is_answered() {
    let house = House::new();
    house.account("carol", super::fixture::account("/homes/of/carol"));
    let syncs = Arc::new(AtomicUsize::new(0));
    let counted = syncs.clone();
    let faults = Faults::planned(move |at| {
        counted.fetch_add(usize::from(at == FaultPoint::SyncFolder), Ordering::SeqCst);
        None
    });
    let carol = User::new(&house, &house.node_with(1, faults), "carol");
    assert_eq!(carol.names("/").await, []);
    assert_eq!(syncs.swap(0, Ordering::SeqCst), 3);
    assert_eq!(carol.names("/").await, []);
    assert_eq!(syncs.load(Ordering::SeqCst), 0);
    let failing = house.node_failing(FaultPoint::SyncFolder, Errno::IO);
    let alice = User::new(&house, &failing, "alice");
    assert!(matches!(alice.size("/").await, Err(VfsError::Io(_))));
}

#[tokio::test]
async fn every_operation_and_every_fsync_is_timed() {
    let house = House::new();
    let alice = User::alice(&house);
    alice.make_folder("/in").await.unwrap();
    alice.upload("/in/a", b"x").await.unwrap();
    alice.rename("/in/a", "/a", false).await.unwrap();
    alice.remove("/a").await.unwrap();
    alice.names("/in").await;
    let counts = alice.vfs.inner.journal.tally().counts();
    for operation in [
        "folder-created",
        "file-uploaded",
        "renamed",
        "file-deleted",
        "folder-listed",
    ] {
        let is_transfer = operation == "file-uploaded";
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
