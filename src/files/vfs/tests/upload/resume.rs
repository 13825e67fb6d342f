//! Tests for retaining, listing, resuming, taking over and cleaning up interrupted uploads.

use std::time::Duration;

use argosy_model::clock::{Clock, UnixMillis};
use argosy_storage::posix::{FaultPoint, Faults};
use bytes::Bytes;
use futures_util::FutureExt;

use crate::tests::fixture::{Fixture, User, reading, resuming, writing};
use crate::{CleanupStats, OpenOptions, VfsError};

#[tokio::test]
async fn partial_is_visible_only_to_its_account() {
    let fixture = Fixture::new();
    fixture.update_storage(|storage| storage.list_partial_uploads = true);
    let mut shared = crate::tests::fixture::account("/alice");
    shared.enabled = true;
    fixture.set_account("eve", shared);
    let alice = User::alice(&fixture);
    let file = alice.start_upload("/big", b"12345").await;
    alice.interrupt(file).await;
    assert_eq!(fixture.read_file("big"), None);
    for user in [&alice, &User::new(&fixture, &fixture.node(2), "alice")] {
        assert_eq!(user.size("/big").await, Ok(5));
        assert_eq!(user.names("/").await, [("big".to_owned(), 5)]);
    }
    let eve = User::new(&fixture, &alice.vfs, "eve");
    assert_eq!(eve.size("/big").await, Err(VfsError::NotFound));
    assert_eq!(eve.names("/").await, []);
}

#[tokio::test]
async fn cancelled_open_is_cleaned_up_off_session_thread() {
    let fixture = Fixture::new();
    let (sender, receiver) = std::sync::mpsc::channel();
    let faults = Faults::from_hook(move |point| {
        if point == FaultPoint::Truncate {
            sender.send(std::thread::current().id()).unwrap();
        }
        None
    });
    let alice = User::new(&fixture, &fixture.node_with_faults(1, faults), "alice");
    let file = alice.start_upload("/big", b"12345").await;
    alice.interrupt(file).await;
    let options = resuming();
    let mut opening = Box::pin(alice.open("/big", &options));
    let busy = alice.block_pool();
    assert!(
        opening.as_mut().now_or_never().is_none(),
        "the open finished although the pool is blocked"
    );
    busy.wait();
    // After this, the file is open but the future has not returned it.
    alice.settle().await;
    drop(opening);
    alice.settle().await;
    let threads: Vec<_> = receiver.try_iter().collect();
    assert_eq!(threads.len(), 2, "expected one cleanup for each of the two opens");
    assert!(!threads.contains(&std::thread::current().id()));
}

#[tokio::test]
async fn partial_is_not_listed_by_default_and_is_removed_with_its_folder() {
    let fixture = Fixture::new();
    fixture.write_file("in/whole", b"1");
    let alice = User::alice(&fixture);
    for target in ["/in/big", "/other"] {
        let file = alice.start_upload(target, b"12345").await;
        alice.interrupt(file).await;
    }
    assert_eq!(alice.size("/in/big").await, Ok(5));
    assert_eq!(alice.names("/in").await, [("whole".to_owned(), 1)]);
    alice.remove("/in/whole").await.unwrap();
    let folder = crate::tests::fixture::path("/in");
    alice.vfs.remove_folder(&alice.session, &folder).await.unwrap();
    assert_eq!((fixture.staged_files().len(), alice.size("/other").await), (1, Ok(5)));
}

#[tokio::test]
async fn session_resumes_upload_that_has_just_lost_its_last_writer() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let old = alice.start_upload("/big", b"12345").await;
    // The two steps of dropping `old`, with the open between them.
    let finish_release =
        argosy_storage::posix::testing::start_release(crate::storages::moving::backend_file(&*old.inner().file));
    let resumed = alice.open("/big", &resuming()).await.unwrap();
    finish_release();
    old.suppress_event();
    resumed.write_at(5, Bytes::from_static(b"6")).await.unwrap();
    resumed.commit().await.unwrap();
    assert_eq!(fixture.read_file("big").unwrap(), b"123456");
}

#[tokio::test]
async fn rejects_reading_partial() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let file = alice.start_upload("/big", b"12345").await;
    alice.interrupt(file).await;
    let denied = VfsError::Denied(argosy_model::catalog::Operation::Read);
    assert_eq!(alice.open("/big", &reading()).await.err(), Some(denied));
}

#[tokio::test]
async fn published_file_hides_partial() {
    let fixture = Fixture::new();
    fixture.update_storage(|storage| storage.list_partial_uploads = true);
    let alice = User::alice(&fixture);
    let file = alice.start_upload("/big", b"12345").await;
    alice.interrupt(file).await;
    fixture.write_file("big", b"whole file");
    assert_eq!(alice.size("/big").await, Ok(10));
    assert_eq!(alice.names("/").await, [("big".to_owned(), 10)]);
    assert_eq!(alice.download("/big").await.unwrap(), b"whole file");
}

#[tokio::test]
async fn interrupted_upload_is_removed_if_partials_are_disabled() {
    let fixture = Fixture::new();
    fixture.update_storage(|storage| storage.keep_partial_uploads = false);
    let alice = User::alice(&fixture);
    let file = alice.start_upload("/big", b"12345").await;
    alice.interrupt(file).await;
    assert_eq!(alice.size("/big").await, Err(VfsError::NotFound));
    assert!(fixture.staged_files().is_empty());
}

#[tokio::test]
async fn resumes_on_another_node() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let file = alice.start_upload("/big", b"12345").await;
    alice.interrupt(file).await;
    let other = User::new(&fixture, &fixture.node(2), "alice");
    let no_create = OpenOptions {
        create: false,
        ..resuming()
    };
    let file = other.open("/big", &no_create).await.unwrap();
    assert_eq!(file.stored_size().await.unwrap(), 5);
    file.write_at(5, Bytes::from_static(b"6789")).await.unwrap();
    file.commit().await.unwrap();
    assert_eq!(fixture.read_file("big").unwrap(), b"123456789");
    assert!(fixture.staged_files().is_empty());
}

#[tokio::test]
async fn append_continues_at_end_of_partial() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let file = alice.start_upload("/big", b"12345").await;
    alice.interrupt(file).await;
    let append = OpenOptions {
        append: true,
        ..resuming()
    };
    let file = alice.open("/big", &append).await.unwrap();
    file.write_at(5, Bytes::from_static(b"678")).await.unwrap();
    file.commit().await.unwrap();
    assert_eq!(fixture.read_file("big").unwrap(), b"12345678");
}

#[tokio::test]
async fn old_writer_cannot_write_publish_or_delete_after_takeover() {
    let fixture = Fixture::new();
    for nodes in [(1, 1), (1, 2)] {
        let first = fixture.node(nodes.0);
        let second = if nodes.0 == nodes.1 {
            first.clone()
        } else {
            fixture.node(nodes.1)
        };
        let old = User::new(&fixture, &first, "alice");
        let new = User::new(&fixture, &second, "alice");
        let writer = old.start_upload("/big", b"12345").await;
        let publisher = old.open("/big", &resuming()).await.unwrap();
        let taker = new.open("/big", &resuming()).await.unwrap();
        assert_eq!(
            writer.write_at(5, Bytes::from_static(b"old")).await,
            Err(VfsError::TakenOver)
        );
        assert_eq!(publisher.commit().await, Err(VfsError::TakenOver));
        assert!(matches!(
            old.remove("/big").await,
            Err(VfsError::TakenOver | VfsError::NotFound)
        ));
        old.interrupt(writer).await;
        assert_eq!(fixture.staged_files().len(), 1);
        taker.write_at(5, Bytes::from_static(b"new")).await.unwrap();
        taker.commit().await.unwrap();
        assert_eq!(fixture.read_file("big").unwrap(), b"12345new");
        assert!(fixture.staged_files().is_empty());
        std::fs::remove_file(fixture.on_disk("big")).unwrap();
    }
}

#[tokio::test]
async fn partial_is_truncated_to_contiguous_prefix() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let file = alice.start_upload("/big", b"12345").await;
    file.write_at(100, Bytes::from_static(b"ahead")).await.unwrap();
    alice.interrupt(file).await;
    assert_eq!(alice.size("/big").await, Ok(5));
}

#[tokio::test]
async fn interrupted_empty_upload_leaves_nothing() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let file = alice.open("/big", &writing()).await.unwrap();
    alice.interrupt(file).await;
    assert!(fixture.staged_files().is_empty());
}

#[tokio::test]
async fn account_can_remove_its_partial() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let file = alice.start_upload("/big", b"12345").await;
    alice.interrupt(file).await;
    User::new(&fixture, &fixture.node(2), "alice")
        .remove("/big")
        .await
        .unwrap();
    assert!(fixture.staged_files().is_empty());
    assert_eq!(alice.remove("/big").await, Err(VfsError::NotFound));
}

#[tokio::test]
async fn new_upload_removes_partial() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let file = alice.start_upload("/big", b"12345").await;
    alice.interrupt(file).await;
    alice.upload("/big", b"all of it").await.unwrap();
    assert!(fixture.staged_files().is_empty());
}

#[tokio::test]
async fn idle_upload_becomes_visible_as_partial() {
    let mut fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let _file = alice.start_upload("/big", b"12345").await;
    let now = Clock::system().now().0;
    fixture.clock = Clock::fixed(UnixMillis(now + 60_000));
    let later = User::new(&fixture, &fixture.node(2), "alice");
    assert_eq!(later.size("/big").await, Ok(5));
}

#[tokio::test]
async fn idle_upload_with_gap_is_listed_and_resumed_at_gap() {
    let mut fixture = Fixture::new();
    fixture.update_storage(|storage| storage.list_partial_uploads = true);
    let alice = User::alice(&fixture);
    let file = alice.start_upload("/big", &[1; 65_536]).await;
    file.write_at(16 << 20, Bytes::from_static(b"ahead")).await.unwrap();
    std::mem::forget(file);
    let now = Clock::system().now().0;
    fixture.clock = Clock::fixed(UnixMillis(now + 60_000));
    let later = User::new(&fixture, &fixture.node(2), "alice");
    assert_eq!(later.size("/big").await, Ok(65_536));
    assert_eq!(later.names("/").await, [("big".to_owned(), 65_536)]);
    let file = later.open("/big", &resuming()).await.unwrap();
    assert_eq!(file.stored_size().await.unwrap(), 65_536);
}

#[tokio::test]
async fn takeover_on_same_node_resumes_at_sub_block_gap() {
    let mut fixture = Fixture::new();
    fixture.update_storage(|storage| storage.list_partial_uploads = true);
    fixture.clock = Clock::fixed(UnixMillis(Clock::system().now().0 + 60_000));
    let alice = User::alice(&fixture);
    let file = alice.start_upload("/big", b"12345").await;
    file.write_at(7, Bytes::from_static(b"ahead")).await.unwrap();
    let again = User::new(&fixture, &alice.vfs, "alice");
    assert_eq!(again.size("/big").await, Ok(5));
    assert_eq!(again.names("/").await, [("big".to_owned(), 5)]);
    let resumed = again.open("/big", &resuming()).await.unwrap();
    assert_eq!(resumed.stored_size().await.unwrap(), 5);
}

#[tokio::test]
async fn staged_names_are_unique_and_unreachable_by_clients() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let _one = alice.start_upload("/a", b"1").await;
    let _two = alice.start_upload("/b", b"2").await;
    let names: Vec<_> = fixture
        .staged_files()
        .iter()
        .map(|file| file.file_name().unwrap().to_owned())
        .collect();
    assert!(
        names
            .iter()
            .all(|name| name.to_str().unwrap().contains("-0000000000000001-"))
    );
    assert_ne!(names[0], names[1]);
    fixture.set_account("root", crate::tests::fixture::account("/"));
    let root = User::new(&fixture, &alice.vfs, "root");
    assert!(root.names("/").await.iter().all(|(name, _)| name != ".argosy-staging"));
    for target in [
        "/.argosy-staging",
        "/.ARGOSY-Staging",
        "/.argosy-staging/x",
        "/.Argosy-Staging. .",
        "/alice/.argosy-staging",
    ] {
        assert!(
            matches!(root.lstat(target).await, Err(VfsError::InvalidName(_))),
            "{target}"
        );
        assert!(
            matches!(
                root.open(target, &writing()).await.err(),
                Some(VfsError::InvalidName(_))
            ),
            "{target}"
        );
        assert!(
            matches!(root.list(target).await.err(), Some(VfsError::InvalidName(_))),
            "{target}"
        );
        assert!(
            matches!(root.rename("/alice", target, true).await, Err(VfsError::InvalidName(_))),
            "{target}"
        );
    }
    std::os::unix::fs::symlink(".argosy-staging", fixture.root().join("link")).unwrap();
    assert_eq!(root.list("/link").await.err(), Some(VfsError::NotFound));
}

#[tokio::test]
async fn concurrent_takeovers_publish_complete_file() {
    let fixture = Fixture::new();
    let nodes = [fixture.node(1), fixture.node(2), fixture.node(3)];
    for round in 0..20 {
        let target = format!("/big-{round}");
        let alice = User::new(&fixture, &nodes[0], "alice");
        let file = alice.start_upload(&target, b"12345").await;
        alice.interrupt(file).await;
        let takers: Vec<_> = nodes
            .iter()
            .map(|node| {
                let user = User::new(&fixture, node, "alice");
                let target = target.clone();
                tokio::spawn(async move {
                    let options = OpenOptions {
                        create: false,
                        ..resuming()
                    };
                    let file = user.open(&target, &options).await?;
                    file.write_at(5, Bytes::from_static(b"678")).await?;
                    file.commit().await
                })
            })
            .collect();
        let mut published = 0;
        for taker in takers {
            match taker.await.unwrap() {
                Ok(()) => published += 1,
                Err(VfsError::TakenOver | VfsError::NotFound) => {}
                Err(error) => panic!("{error:?}"),
            }
        }
        assert!(published >= 1, "round {round}");
        assert_eq!(fixture.read_file(&target[1..]).unwrap(), b"12345678");
    }
    assert!(fixture.staged_files().is_empty());
}

/// Simulates a crash by leaking the handle of a staged upload.
async fn leak_upload(user: &User, target: &str) {
    std::mem::forget(user.start_upload(target, b"12345").await);
}

#[tokio::test]
async fn restart_retains_own_leftovers() {
    let fixture = Fixture::new();
    let before = User::alice(&fixture);
    leak_upload(&before, "/big").await;
    let other = fixture.node(2);
    assert_eq!(other.clean_at_start().await, CleanupStats::default());
    let after = User::alice(&fixture);
    assert_eq!(
        after.vfs.clean_at_start().await,
        CleanupStats {
            retained: 1,
            removed: 0
        }
    );
    assert_eq!(after.size("/big").await, Ok(5));
}

#[tokio::test]
async fn read_only_upload_is_resumable_and_stays_read_only() {
    use std::os::unix::fs::PermissionsExt;
    let read_only = OpenOptions {
        mode: Some(0o444),
        ..writing()
    };
    for is_killed in [false, true] {
        let fixture = Fixture::new();
        let before = User::alice(&fixture);
        let file = before.open("/big", &read_only).await.unwrap();
        file.write_at(0, Bytes::from_static(b"12345")).await.unwrap();
        if is_killed {
            std::mem::forget(file);
        } else {
            before.interrupt(file).await;
        }
        // Root ignores file modes, so this passes trivially when run as root.
        let after = User::alice(&fixture);
        let cleaned = after.vfs.clean_at_start().await;
        assert_eq!((cleaned.retained, cleaned.removed), (u64::from(is_killed), 0));
        let file = after.open("/big", &resuming()).await.unwrap();
        file.write_at(5, Bytes::from_static(b"678")).await.unwrap();
        file.commit().await.unwrap();
        assert_eq!(fixture.read_file("big").unwrap(), b"12345678");
        let mode = std::fs::metadata(fixture.on_disk("big")).unwrap().permissions().mode();
        assert_eq!(mode & 0o7777, 0o444);
    }
}

#[tokio::test]
async fn restart_truncates_leftovers_at_gap() {
    let fixture = Fixture::new();
    let file = User::alice(&fixture).start_upload("/big", &[1; 65_536]).await;
    file.write_at(16 << 20, Bytes::from_static(b"ahead")).await.unwrap();
    std::mem::forget(file);
    let after = User::alice(&fixture);
    assert_eq!(
        after.vfs.clean_at_start().await,
        CleanupStats {
            retained: 1,
            removed: 0
        }
    );
    assert_eq!(after.size("/big").await, Ok(65_536));
}

#[tokio::test]
async fn resumed_upload_with_a_gap_is_not_published() {
    let fixture = Fixture::new();
    let file = User::alice(&fixture).start_upload("/big", &[1; 65_536]).await;
    file.write_at(1 << 20, Bytes::from_static(b"ahead")).await.unwrap();
    std::mem::forget(file);

    // The client sends only what was not acknowledged.
    let after = User::new(&fixture, &fixture.node(2), "alice");
    let file = after.open("/big", &resuming()).await.unwrap();
    file.write_at(65_536, vec![2; (1 << 20) - 65_536].into()).await.unwrap();
    file.write_at((1 << 20) + 5, Bytes::from_static(b"end")).await.unwrap();

    let committed = file.commit().await;
    assert!(matches!(committed, Err(VfsError::Unsupported(_))), "{committed:?}");
    assert_eq!(fixture.read_file("big"), None);
}

#[tokio::test]
async fn restart_removes_leftovers_if_partials_are_disabled() {
    let fixture = Fixture::new();
    fixture.update_storage(|storage| storage.keep_partial_uploads = false);
    leak_upload(&User::alice(&fixture), "/big").await;
    let after = User::alice(&fixture);
    let running = after.start_upload("/other", b"x").await;
    assert_eq!(
        after.vfs.clean_at_start().await,
        CleanupStats {
            retained: 0,
            removed: 1
        }
    );
    running.commit().await.unwrap();
}

#[tokio::test]
async fn restart_removes_leftover_already_published_by_link() {
    let fixture = Fixture::new();
    leak_upload(&User::alice(&fixture), "/big").await;
    std::fs::hard_link(fixture.staged_files().remove(0), fixture.on_disk("big")).unwrap();
    let after = User::alice(&fixture);
    assert_eq!(
        after.vfs.clean_at_start().await,
        CleanupStats {
            retained: 0,
            removed: 1
        }
    );
    assert_eq!(after.download("/big").await.unwrap(), b"12345");
    after.rename("/big", "/done", false).await.unwrap();
    assert_eq!(after.size("/big").await, Err(VfsError::NotFound));
}

#[tokio::test]
async fn restart_releases_reserved_name() {
    let fixture = Fixture::new();
    let before = User::alice(&fixture);
    let exclusive = OpenOptions {
        exclusive: true,
        ..resuming()
    };
    std::mem::forget(before.open("/only", &exclusive).await.unwrap());
    assert_eq!(fixture.read_file("only").unwrap(), b"");
    fixture.node(1).clean_at_start().await;
    assert_eq!(fixture.read_file("only"), None);
}

#[tokio::test]
async fn cleans_storage_mounted_after_start() {
    let fixture = Fixture::new();
    leak_upload(&User::alice(&fixture), "/big").await;
    let root = fixture.root();
    let elsewhere = fixture.root().with_extension("unmounted");
    std::fs::rename(root, &elsewhere).unwrap();
    let after = User::alice(&fixture);
    assert_eq!(after.vfs.clean_at_start().await, CleanupStats::default());
    std::fs::rename(&elsewhere, root).unwrap();
    let running = after.start_upload("/other", b"x").await;
    assert_eq!(
        after.vfs.clean_at_start().await,
        CleanupStats {
            retained: 1,
            removed: 0
        }
    );
    running.commit().await.unwrap();
}

#[tokio::test]
async fn cleanup_does_not_release_reservation_twice() {
    let mut fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let exclusive = OpenOptions {
        exclusive: true,
        ..resuming()
    };
    let file = alice.open("/only", &exclusive).await.unwrap();
    file.write_at(0, Bytes::from_static(b"12345")).await.unwrap();
    // Simulate inode reuse, in which an unrelated empty file gets the reservation's inode number.
    std::fs::hard_link(fixture.on_disk("only"), fixture.on_disk("next")).unwrap();
    alice.interrupt(file).await;
    std::fs::rename(fixture.on_disk("next"), fixture.on_disk("only")).unwrap();
    fixture.clock = Clock::fixed(UnixMillis(Clock::system().now().0 + 3_600_000));
    let cleaned = fixture.node(1).clean_departed(&[1], Duration::from_secs(1800)).await;
    assert_eq!(
        cleaned,
        CleanupStats {
            retained: 0,
            removed: 1
        }
    );
    assert_eq!(fixture.read_file("only").unwrap(), b"");
}

#[tokio::test]
async fn cleans_old_files_of_departed_nodes_but_not_members() {
    let mut fixture = Fixture::new();
    leak_upload(&User::new(&fixture, &fixture.node(3), "alice"), "/big").await;
    fixture.clock = Clock::fixed(UnixMillis(Clock::system().now().0 + 3_600_000));
    let node = fixture.node(1);
    let max_age = Duration::from_secs(1800);
    assert_eq!(node.clean_departed(&[1, 2, 3], max_age).await, CleanupStats::default());
    assert_eq!(
        node.clean_departed(&[1, 2], Duration::from_secs(7200)).await,
        CleanupStats::default()
    );
    assert_eq!(
        node.clean_departed(&[1, 2], max_age).await,
        CleanupStats {
            retained: 0,
            removed: 1
        }
    );
    assert!(fixture.staged_files().is_empty());
}

#[tokio::test]
async fn removes_unfinished_record_once_old() {
    let mut fixture = Fixture::new();
    leak_upload(&User::new(&fixture, &fixture.node(3), "alice"), "/big").await;
    let data_file = fixture.staged_files().pop().unwrap();
    std::fs::write(data_file.with_file_name(".upload-0123-89ab"), b"{").unwrap();
    let day = Duration::from_secs(24 * 3600);
    for (later_millis, removed) in [(60_000, 0), (7_200_000, 1)] {
        fixture.clock = Clock::fixed(UnixMillis(Clock::system().now().0 + later_millis));
        let cleaned = fixture.node(1).clean_departed(&[1, 2], day).await;
        assert_eq!(
            cleaned,
            CleanupStats { retained: 0, removed },
            "after {later_millis} ms"
        );
    }
    assert_eq!(fixture.staged_files(), [data_file]);
}

#[tokio::test]
async fn partial_is_neither_read_nor_published_by_opening_it() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    alice.interrupt(alice.start_upload("/big", b"12345").await).await;
    let file = alice
        .open(
            "/big",
            &OpenOptions {
                read: true,
                ..resuming()
            },
        )
        .await
        .unwrap();
    assert!(file.read_at(0, 5).await.is_err());
    let _ = file.commit().await;
    assert_eq!(fixture.read_file("big"), None);
}
