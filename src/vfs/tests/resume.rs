//! Uploads that were interrupted: kept, shown, gone on with, taken over, cleaned.

use std::time::Duration;

use argosy_model::clock::{Clock, UnixMillis};
use bytes::Bytes;
use futures_util::FutureExt;

use super::fixture::{House, User, reading, resuming, writing};
use crate::local::{FaultPoint, Faults};
use crate::{Cleaned, OpenOptions, VfsError};

#[tokio::test]
async fn an_interrupted_upload_is_kept_and_shown_with_its_size_only_to_its_account() {
    let house = House::new();
    let mut shared = super::fixture::account("/alice");
    shared.enabled = true;
    house.account("eve", shared);
    let alice = User::alice(&house);
    let file = alice.begin("/big", b"12345").await;
    alice.interrupt(file).await;
    assert_eq!(house.get("big"), None);
    for user in [&alice, &User::new(&house, &house.node(2), "alice")] {
        assert_eq!(user.size("/big").await, Ok(5));
        assert_eq!(user.names("/").await, [("big".to_owned(), 5)]);
    }
    let eve = User::new(&house, &alice.vfs, "eve");
    assert_eq!(eve.size("/big").await, Err(VfsError::NotFound));
    assert_eq!(eve.names("/").await, []);
}

#[tokio::test]
async fn an_upload_whose_opener_has_gone_is_put_in_order_on_no_thread_of_the_sessions() {
    let house = House::new();
    let (tell, told) = std::sync::mpsc::channel();
    let faults = Faults::planned(move |at| {
        if at == FaultPoint::Cut {
            tell.send(std::thread::current().id()).unwrap();
        }
        None
    });
    let alice = User::new(&house, &house.node_with(1, faults), "alice");
    let file = alice.begin("/big", b"12345").await;
    alice.interrupt(file).await;
    let options = resuming();
    let mut opening = Box::pin(alice.open("/big", &options));
    let busy = alice.keep_storage_busy();
    assert!(opening.as_mut().now_or_never().is_none(), "it waits for the storage");
    busy.wait();
    // It is open then, and nobody has taken it.
    alice.settle().await;
    drop(opening);
    alice.settle().await;
    let threads: Vec<_> = told.try_iter().collect();
    assert_eq!(threads.len(), 2, "both ends are put in order");
    assert!(!threads.contains(&std::thread::current().id()));
}

#[tokio::test]
async fn reading_a_kept_partial_is_refused() {
    let house = House::new();
    let alice = User::alice(&house);
    let file = alice.begin("/big", b"12345").await;
    alice.interrupt(file).await;
    let refused = VfsError::Denied(argosy_model::catalog::Operation::Read);
    assert_eq!(alice.open("/big", &reading()).await.err(), Some(refused));
}

#[tokio::test]
async fn a_kept_partial_is_hidden_where_a_finished_file_has_the_name() {
    let house = House::new();
    let alice = User::alice(&house);
    let file = alice.begin("/big", b"12345").await;
    alice.interrupt(file).await;
    house.put("big", b"whole file");
    assert_eq!(alice.size("/big").await, Ok(10));
    assert_eq!(alice.names("/").await, [("big".to_owned(), 10)]);
    assert_eq!(alice.download("/big").await.unwrap(), b"whole file");
}

#[tokio::test]
async fn an_interrupted_upload_is_removed_where_the_storage_says_so() {
    let house = House::new();
    house.storage(|storage| storage.keep_partial_uploads = false);
    let alice = User::alice(&house);
    let file = alice.begin("/big", b"12345").await;
    alice.interrupt(file).await;
    assert_eq!(alice.size("/big").await, Err(VfsError::NotFound));
    assert!(house.staged().is_empty());
}

#[tokio::test]
async fn an_interrupted_upload_is_resumed_on_another_node() {
    let house = House::new();
    let alice = User::alice(&house);
    let file = alice.begin("/big", b"12345").await;
    alice.interrupt(file).await;
    let other = User::new(&house, &house.node(2), "alice");
    let no_create = OpenOptions {
        create: false,
        ..resuming()
    };
    let file = other.open("/big", &no_create).await.unwrap();
    assert_eq!(file.attributes().await.unwrap().size, 5);
    file.write_at(5, Bytes::from_static(b"6789")).await.unwrap();
    file.commit().await.unwrap();
    assert_eq!(house.get("big").unwrap(), b"123456789");
    assert!(house.staged().is_empty());
}

#[tokio::test]
async fn appending_goes_on_at_the_end_of_a_partial() {
    let house = House::new();
    let alice = User::alice(&house);
    let file = alice.begin("/big", b"12345").await;
    alice.interrupt(file).await;
    let append = OpenOptions {
        append: true,
        ..resuming()
    };
    let file = alice.open("/big", &append).await.unwrap();
    file.write_at(0, Bytes::from_static(b"678")).await.unwrap();
    file.commit().await.unwrap();
    assert_eq!(house.get("big").unwrap(), b"12345678");
}

#[tokio::test]
async fn the_old_writer_of_an_upload_taken_over_can_neither_write_nor_publish_nor_delete() {
    let house = House::new();
    for nodes in [(1, 1), (1, 2)] {
        let first = house.node(nodes.0);
        let second = if nodes.0 == nodes.1 {
            first.clone()
        } else {
            house.node(nodes.1)
        };
        let old = User::new(&house, &first, "alice");
        let new = User::new(&house, &second, "alice");
        let writer = old.begin("/big", b"12345").await;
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
        assert_eq!(house.staged().len(), 1);
        taker.write_at(5, Bytes::from_static(b"new")).await.unwrap();
        taker.commit().await.unwrap();
        assert_eq!(house.get("big").unwrap(), b"12345new");
        assert!(house.staged().is_empty());
        std::fs::remove_file(house.on_disk("big")).unwrap();
    }
}

#[tokio::test]
async fn a_partial_is_cut_to_what_is_whole_from_its_beginning() {
    let house = House::new();
    let alice = User::alice(&house);
    let file = alice.begin("/big", b"12345").await;
    file.write_at(100, Bytes::from_static(b"ahead")).await.unwrap();
    alice.interrupt(file).await;
    assert_eq!(alice.size("/big").await, Ok(5));
}

#[tokio::test]
async fn an_empty_upload_that_was_interrupted_leaves_nothing() {
    let house = House::new();
    let alice = User::alice(&house);
    let file = alice.open("/big", &writing()).await.unwrap();
    alice.interrupt(file).await;
    assert!(house.staged().is_empty());
}

#[tokio::test]
async fn a_partial_can_be_removed_by_its_account() {
    let house = House::new();
    let alice = User::alice(&house);
    let file = alice.begin("/big", b"12345").await;
    alice.interrupt(file).await;
    User::new(&house, &house.node(2), "alice").remove("/big").await.unwrap();
    assert!(house.staged().is_empty());
    assert_eq!(alice.remove("/big").await, Err(VfsError::NotFound));
}

#[tokio::test]
async fn a_file_uploaded_anew_takes_its_partial_away() {
    let house = House::new();
    let alice = User::alice(&house);
    let file = alice.begin("/big", b"12345").await;
    alice.interrupt(file).await;
    alice.upload("/big", b"all of it").await.unwrap();
    assert!(house.staged().is_empty());
}

#[tokio::test]
async fn an_upload_that_nobody_writes_to_is_shown_as_a_partial_after_a_while() {
    let mut house = House::new();
    let alice = User::alice(&house);
    let _file = alice.begin("/big", b"12345").await;
    let now = Clock::system().now().0;
    house.clock = Clock::fixed(UnixMillis(now + 60_000));
    let later = User::new(&house, &house.node(2), "alice");
    assert_eq!(later.size("/big").await, Ok(5));
}

#[tokio::test]
async fn an_upload_left_open_with_a_gap_is_shown_up_to_the_gap_where_it_is_gone_on_with() {
    let mut house = House::new();
    let alice = User::alice(&house);
    let file = alice.begin("/big", &[1; 65_536]).await;
    file.write_at(16 << 20, Bytes::from_static(b"ahead")).await.unwrap();
    std::mem::forget(file);
    let now = Clock::system().now().0;
    house.clock = Clock::fixed(UnixMillis(now + 60_000));
    let later = User::new(&house, &house.node(2), "alice");
    assert_eq!(later.size("/big").await, Ok(65_536));
    assert_eq!(later.names("/").await, [("big".to_owned(), 65_536)]);
    let file = later.open("/big", &resuming()).await.unwrap();
    assert_eq!(file.attributes().await.unwrap().size, 65_536);
}

#[tokio::test]
async fn a_gap_that_another_session_of_the_node_left_within_one_block_is_gone_on_with_before_it() {
    let mut house = House::new();
    house.clock = Clock::fixed(UnixMillis(Clock::system().now().0 + 60_000));
    let alice = User::alice(&house);
    let file = alice.begin("/big", b"12345").await;
    file.write_at(7, Bytes::from_static(b"ahead")).await.unwrap();
    let again = User::new(&house, &alice.vfs, "alice");
    assert_eq!(again.size("/big").await, Ok(5));
    assert_eq!(again.names("/").await, [("big".to_owned(), 5)]);
    let taken = again.open("/big", &resuming()).await.unwrap();
    assert_eq!(taken.attributes().await.unwrap().size, 5);
}

#[tokio::test]
async fn staged_names_hold_the_node_and_randomness_and_cannot_be_named_by_clients() {
    let house = House::new();
    let alice = User::alice(&house);
    let _one = alice.begin("/a", b"1").await;
    let _two = alice.begin("/b", b"2").await;
    let names: Vec<_> = house
        .staged()
        .iter()
        .map(|file| file.file_name().unwrap().to_owned())
        .collect();
    assert!(
        names
            .iter()
            .all(|name| name.to_str().unwrap().contains("-0000000000000001-"))
    );
    assert_ne!(names[0], names[1]);
    house.account("root", super::fixture::account("/"));
    let root = User::new(&house, &alice.vfs, "root");
    assert!(root.names("/").await.iter().all(|(name, _)| name != ".argosy-staging"));
    for at in [
        "/.argosy-staging",
        "/.ARGOSY-Staging",
        "/.argosy-staging/x",
        "/.Argosy-Staging. .",
        "/alice/.argosy-staging",
    ] {
        assert!(matches!(root.lstat(at).await, Err(VfsError::InvalidName(_))), "{at}");
        assert!(
            matches!(root.open(at, &writing()).await.err(), Some(VfsError::InvalidName(_))),
            "{at}"
        );
        assert!(
            matches!(root.list(at).await.err(), Some(VfsError::InvalidName(_))),
            "{at}"
        );
        assert!(
            matches!(root.rename("/alice", at, true).await, Err(VfsError::InvalidName(_))),
            "{at}"
        );
    }
    std::os::unix::fs::symlink(".argosy-staging", house.root().join("door")).unwrap();
    assert_eq!(root.list("/door").await.err(), Some(VfsError::NotFound));
}

#[tokio::test]
async fn of_many_sessions_that_take_over_at_the_same_moment_one_publishes_a_whole_file() {
    let house = House::new();
    let nodes = [house.node(1), house.node(2), house.node(3)];
    for round in 0..20 {
        let at = format!("/big-{round}");
        let alice = User::new(&house, &nodes[0], "alice");
        let file = alice.begin(&at, b"12345").await;
        alice.interrupt(file).await;
        let takers: Vec<_> = nodes
            .iter()
            .map(|node| {
                let (user, at) = (User::new(&house, node, "alice"), at.clone());
                tokio::spawn(async move {
                    let options = OpenOptions {
                        create: false,
                        ..resuming()
                    };
                    let file = user.open(&at, &options).await?;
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
        assert_eq!(house.get(&at[1..]).unwrap(), b"12345678");
    }
    assert!(house.staged().is_empty());
}

/// Leaves a staged file as a killed node does: its handle never ends.
async fn killed_upload(user: &User, at: &str) {
    std::mem::forget(user.begin(at, b"12345").await);
}

#[tokio::test]
async fn a_node_keeps_its_leftovers_for_resume_at_its_next_start() {
    let house = House::new();
    let before = User::alice(&house);
    killed_upload(&before, "/big").await;
    let other = house.node(2);
    assert_eq!(other.clean_at_start().await, Cleaned::default());
    let after = User::alice(&house);
    assert_eq!(after.vfs.clean_at_start().await, Cleaned { kept: 1, removed: 0 });
    assert_eq!(after.size("/big").await, Ok(5));
}

#[tokio::test]
async fn what_came_of_a_read_only_file_is_kept_and_gone_on_with_and_stays_read_only() {
    use std::os::unix::fs::PermissionsExt;
    let read_only = OpenOptions {
        mode: Some(0o444),
        ..writing()
    };
    for is_killed in [false, true] {
        let house = House::new();
        let before = User::alice(&house);
        let file = before.open("/big", &read_only).await.unwrap();
        file.write_at(0, Bytes::from_static(b"12345")).await.unwrap();
        if is_killed {
            std::mem::forget(file);
        } else {
            before.interrupt(file).await;
        }
        // Root is kept out by no mode: then this holds by itself.
        let after = User::alice(&house);
        let cleaned = after.vfs.clean_at_start().await;
        assert_eq!((cleaned.kept, cleaned.removed), (u64::from(is_killed), 0));
        let file = after.open("/big", &resuming()).await.unwrap();
        file.write_at(5, Bytes::from_static(b"678")).await.unwrap();
        file.commit().await.unwrap();
        assert_eq!(house.get("big").unwrap(), b"12345678");
        let mode = std::fs::metadata(house.on_disk("big")).unwrap().permissions().mode();
        assert_eq!(mode & 0o7777, 0o444);
    }
}

#[tokio::test]
async fn leftovers_with_a_gap_are_kept_up_to_the_gap() {
    let house = House::new();
    let file = User::alice(&house).begin("/big", &[1; 65_536]).await;
    file.write_at(16 << 20, Bytes::from_static(b"ahead")).await.unwrap();
    std::mem::forget(file);
    let after = User::alice(&house);
    assert_eq!(after.vfs.clean_at_start().await, Cleaned { kept: 1, removed: 0 });
    assert_eq!(after.size("/big").await, Ok(65_536));
}

#[tokio::test]
async fn a_node_removes_its_leftovers_at_its_next_start_where_the_storage_says_so() {
    let house = House::new();
    house.storage(|storage| storage.keep_partial_uploads = false);
    killed_upload(&User::alice(&house), "/big").await;
    let after = User::alice(&house);
    let running = after.begin("/other", b"x").await;
    assert_eq!(after.vfs.clean_at_start().await, Cleaned { kept: 0, removed: 1 });
    running.commit().await.unwrap();
}

#[tokio::test]
async fn what_a_killed_node_had_published_by_a_link_is_not_kept_for_resume() {
    let house = House::new();
    killed_upload(&User::alice(&house), "/big").await;
    std::fs::hard_link(house.staged().remove(0), house.on_disk("big")).unwrap();
    let after = User::alice(&house);
    assert_eq!(after.vfs.clean_at_start().await, Cleaned { kept: 0, removed: 1 });
    assert_eq!(after.download("/big").await.unwrap(), b"12345");
    after.rename("/big", "/done", false).await.unwrap();
    assert_eq!(after.size("/big").await, Err(VfsError::NotFound));
}

#[tokio::test]
async fn a_name_reserved_by_a_killed_node_is_free_after_its_next_start() {
    let house = House::new();
    let before = User::alice(&house);
    let exclusive = OpenOptions {
        exclusive: true,
        ..resuming()
    };
    std::mem::forget(before.open("/only", &exclusive).await.unwrap());
    assert_eq!(house.get("only").unwrap(), b"");
    house.node(1).clean_at_start().await;
    assert_eq!(house.get("only"), None);
}

#[tokio::test]
async fn what_lies_on_a_storage_that_is_mounted_after_the_start_is_put_in_order_later() {
    let house = House::new();
    killed_upload(&User::alice(&house), "/big").await;
    let (root, elsewhere) = (house.root(), house.root().with_extension("unmounted"));
    std::fs::rename(root, &elsewhere).unwrap();
    let after = User::alice(&house);
    assert_eq!(after.vfs.clean_at_start().await, Cleaned::default());
    std::fs::rename(&elsewhere, root).unwrap();
    let running = after.begin("/other", b"x").await;
    assert_eq!(after.vfs.clean_at_start().await, Cleaned { kept: 1, removed: 0 });
    running.commit().await.unwrap();
}

#[tokio::test]
async fn a_name_that_is_free_again_is_not_freed_once_more_when_what_was_kept_is_cleaned() {
    let mut house = House::new();
    let alice = User::alice(&house);
    let exclusive = OpenOptions {
        exclusive: true,
        ..resuming()
    };
    let file = alice.open("/only", &exclusive).await.unwrap();
    file.write_at(0, Bytes::from_static(b"12345")).await.unwrap();
    // Somebody's empty file gets the number of the one that reserved the name, as file systems do it.
    std::fs::hard_link(house.on_disk("only"), house.on_disk("next")).unwrap();
    alice.interrupt(file).await;
    std::fs::rename(house.on_disk("next"), house.on_disk("only")).unwrap();
    house.clock = Clock::fixed(UnixMillis(Clock::system().now().0 + 3_600_000));
    let cleaned = house.node(1).clean_departed(&[1], Duration::from_secs(1800)).await;
    assert_eq!(cleaned, Cleaned { kept: 0, removed: 1 });
    assert_eq!(house.get("only").unwrap(), b"");
}

#[tokio::test]
async fn staged_files_of_a_node_that_has_left_are_cleaned_by_age_and_of_a_member_never() {
    let mut house = House::new();
    killed_upload(&User::new(&house, &house.node(3), "alice"), "/big").await;
    house.clock = Clock::fixed(UnixMillis(Clock::system().now().0 + 3_600_000));
    let node = house.node(1);
    let hour = Duration::from_secs(1800);
    assert_eq!(node.clean_departed(&[1, 2, 3], hour).await, Cleaned::default());
    assert_eq!(
        node.clean_departed(&[1, 2], Duration::from_secs(7200)).await,
        Cleaned::default()
    );
    assert_eq!(
        node.clean_departed(&[1, 2], hour).await,
        Cleaned { kept: 0, removed: 1 }
    );
    assert!(house.staged().is_empty());
}

#[tokio::test]
async fn a_record_whose_writer_was_killed_goes_once_it_is_old() {
    let mut house = House::new();
    killed_upload(&User::new(&house, &house.node(3), "alice"), "/big").await;
    let bytes = house.staged().pop().unwrap();
    std::fs::write(bytes.with_file_name(".upload-0123-89ab"), b"{").unwrap();
    let day = Duration::from_secs(24 * 3600);
    for (later_millis, removed) in [(60_000, 0), (7_200_000, 1)] {
        house.clock = Clock::fixed(UnixMillis(Clock::system().now().0 + later_millis));
        let cleaned = house.node(1).clean_departed(&[1, 2], day).await;
        assert_eq!(cleaned, Cleaned { kept: 0, removed }, "after {later_millis} ms");
    }
    assert_eq!(house.staged(), [bytes]);
}
