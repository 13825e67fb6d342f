//! Takeovers from another node: what its old holder does late never reaches the published file.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use argosy_model::clock::{Clock, UnixMillis};
use argosy_session::CloseReason;
use bytes::Bytes;
use parking_lot::Mutex;
use rustix::io::Errno;

use super::fixture::{House, User, path, resuming, writing};
use crate::limits::{COPY_AT_ONCE_BYTES_MAX, COPY_STEP_BYTES, POOL_THREADS_MAX, QUIET_MILLIS};
use crate::local::{FaultPoint, Faults};
use crate::staged::partial;
use crate::{Cleaned, OpenOptions, Vfs, VfsError};

/// A node that stops at `point`, after it was looked whether the upload still is its own, when it comes there the
/// `nth` time; it says so and waits to be told to go on.
pub(super) fn node_that_stops(house: &House, point: FaultPoint, nth: usize) -> (Vfs, Receiver<()>, Sender<()>) {
    let (arrived, here) = channel();
    let (go_on, told) = channel::<()>();
    let (told, times) = (Mutex::new(told), Mutex::new(0));
    let plan = move |at| {
        if at == point {
            let mut times = times.lock();
            *times += 1;
            if *times == nth {
                arrived.send(()).unwrap();
                told.lock().recv().unwrap();
            }
        }
        None
    };
    (house.node_with(1, Faults::planned(plan)), here, go_on)
}

/// Each step of a copy says that it begins, and waits until it is told to go on or nobody is left to tell it.
fn copies_that_wait() -> (Faults, Receiver<()>, Sender<()>) {
    let (arrived, here) = channel();
    let (go_on, told) = channel::<()>();
    let told = Mutex::new(told);
    let plan = move |at| {
        if at == FaultPoint::CopyRange {
            let _ = arrived.send(());
            let _ = told.lock().recv();
        }
        None
    };
    (Faults::planned(plan), here, go_on)
}

pub(super) async fn wait_for(here: Receiver<()>) {
    tokio::task::spawn_blocking(move || here.recv().unwrap()).await.unwrap();
}

/// Goes on with `/big` at `size` bytes on node 2 and publishes it.
async fn publish_elsewhere(house: &House, size: u64, rest: &'static [u8]) {
    let other = User::new(house, &house.node(2), "alice");
    let file = other.open("/big", &resuming()).await.unwrap();
    assert_eq!(file.attributes().await.unwrap().size, size);
    file.write_at(size, Bytes::from_static(rest)).await.unwrap();
    file.commit().await.unwrap();
    assert!(house.staged().is_empty());
}

#[tokio::test]
async fn a_late_write_of_another_nodes_old_holder_does_not_reach_the_published_file() {
    let house = House::new();
    let (vfs, here, go_on) = node_that_stops(&house, FaultPoint::Write, 2);
    let old = User::new(&house, &vfs, "alice");
    let file = Arc::new(old.begin("/big", b"12345").await);
    let writer = file.clone();
    let late = tokio::spawn(async move { writer.write_at(0, Bytes::from_static(b"late, late")).await });
    wait_for(here).await;
    publish_elsewhere(&house, 5, b"6789").await;
    go_on.send(()).unwrap();
    let _ = late.await.unwrap();
    assert_eq!(house.get("big").unwrap(), b"123456789");
    let file = Arc::into_inner(file).unwrap();
    assert_eq!(file.commit().await, Err(VfsError::TakenOver));
    assert_eq!(house.get("big").unwrap(), b"123456789");
    assert!(house.staged().is_empty());
}

#[tokio::test]
async fn a_late_cut_of_another_nodes_old_holder_does_not_reach_the_published_file() {
    let house = House::new();
    let (vfs, here, go_on) = node_that_stops(&house, FaultPoint::Cut, 1);
    let old = User::new(&house, &vfs, "alice");
    let file = old.begin("/big", b"12345").await;
    // Together in one block, so that the file has no hole and the other node goes on behind it.
    file.write_at(7, Bytes::from_static(b"ahead")).await.unwrap();
    drop(file);
    wait_for(here).await;
    publish_elsewhere(&house, 12, b"rest").await;
    go_on.send(()).unwrap();
    old.settle().await;
    assert_eq!(house.get("big").unwrap(), b"12345\0\0aheadrest");
    assert!(house.staged().is_empty());
}

#[tokio::test]
async fn a_file_that_another_node_publishes_while_its_name_is_freed_stays() {
    for is_given_up in [true, false] {
        let house = House::new();
        let (vfs, here, go_on) = node_that_stops(&house, FaultPoint::Remove, 1);
        let alice = User::new(&house, &vfs, "alice");
        let freeing = if is_given_up {
            let exclusive = OpenOptions {
                exclusive: true,
                ..writing()
            };
            drop(alice.open("/a", &exclusive).await.unwrap());
            None
        } else {
            house.put("a", b"old");
            let (file, user) = (alice.begin("/a", b"12345").await, alice.clone());
            Some(tokio::spawn(async move {
                user.rename("/a", "/b", false).await.unwrap();
                file.commit().await
            }))
        };
        wait_for(here).await;
        let other = User::new(&house, &house.node(2), "alice");
        other.upload("/a", b"new").await.unwrap();
        go_on.send(()).unwrap();
        if let Some(freeing) = freeing {
            freeing.await.unwrap().unwrap();
            assert_eq!(house.get("b").unwrap(), b"12345");
        }
        alice.settle().await;
        assert_eq!(house.get("a").unwrap(), b"new", "given up: {is_given_up}");
        assert!(house.staged().is_empty());
    }
}

#[tokio::test]
async fn a_file_that_a_killed_node_had_taken_aside_gets_its_name_again() {
    let house = House::new();
    let (new, published) = (house.root().join("new"), house.on_disk("a"));
    let plan = move |at: FaultPoint| match at {
        // Another node publishes at this moment, and what would put its file back does not come to it.
        FaultPoint::Remove => {
            std::fs::write(&new, b"new").unwrap();
            std::fs::rename(&new, &published).unwrap();
            None
        }
        FaultPoint::RenameNoReplace => Some(Errno::IO),
        _ => None,
    };
    let killed = User::new(&house, &house.node_with(1, Faults::planned(plan)), "alice");
    let exclusive = OpenOptions {
        exclusive: true,
        ..writing()
    };
    let file = killed.open("/a", &exclusive).await.unwrap();
    killed.interrupt(file).await;
    assert_eq!(house.get("a"), None);
    let cleaned = house.node(1).clean_at_start().await;
    assert_eq!(
        (cleaned, house.get("a").unwrap()),
        (Cleaned::default(), b"new".to_vec())
    );
    assert!(house.staged().is_empty());
}

#[tokio::test]
async fn no_new_file_begins_in_the_place_of_an_upload_that_ends_while_another_node_looks_for_it() {
    let house = House::new();
    let file = User::alice(&house).begin("/big", b"12345").await;
    let other = User::new(&house, &house.node(2), "alice");
    let asker = other.vfs.asker(&other.session);
    let place = asker.place(&path("/big")).unwrap().unwrap();
    let seen = asker.spot(place.clone(), true).unwrap();
    file.commit().await.unwrap();
    assert_eq!(partial::take_over(&asker, seen).err(), Some(VfsError::TakenOver));
    std::fs::remove_file(house.on_disk("big")).unwrap();
    let free = asker.spot(place, true).unwrap();
    assert!(matches!(partial::take_over(&asker, free), Ok(Err(_))));
}

#[tokio::test]
async fn what_goes_on_from_another_node_is_copied_with_its_looks_with_and_without_the_kernels_help() {
    use std::os::unix::fs::{MetadataExt, PermissionsExt};
    for fault in [None, Some(Errno::XDEV), Some(Errno::NOSYS)] {
        let house = House::new();
        let old = User::alice(&house);
        let content: Vec<u8> = (0..3_000_000_u32).map(|at| (at % 251) as u8).collect();
        let file = old.begin("/big", &content).await;
        let before = house.staged().remove(0);
        std::fs::set_permissions(&before, std::fs::Permissions::from_mode(0o640)).unwrap();
        let inode = std::fs::metadata(&before).unwrap().ino();
        let faults = Faults::planned(move |at| fault.filter(|_| at == FaultPoint::CopyRange));
        let new = User::new(&house, &house.node_with(2, faults), "alice");
        let taken = new.open("/big", &resuming()).await.unwrap();
        assert_eq!(house.staged().len(), 1);
        taken.commit().await.unwrap();
        let after = std::fs::metadata(house.on_disk("big")).unwrap();
        assert_eq!((after.mode() & 0o7777, after.len()), (0o640, 3_000_000));
        assert_ne!(after.ino(), inode);
        assert!(house.get("big").unwrap() == content, "{fault:?}");
        old.interrupt(file).await;
        assert!(house.staged().is_empty());
    }
}

#[tokio::test]
async fn large_uploads_that_go_on_from_another_node_leave_threads_to_the_others() {
    let house = House::new();
    let old = User::alice(&house);
    let content = vec![7_u8; COPY_AT_ONCE_BYTES_MAX as usize + 1];
    let names: Vec<_> = (0..POOL_THREADS_MAX).map(|number| format!("/{number}")).collect();
    let mut held = Vec::new();
    for name in &names {
        held.push(old.begin(name, &content).await);
    }
    let (copying, here, go_on) = copies_that_wait();
    let new = User::new(&house, &house.node_with(2, copying), "alice");
    let open = |name: String| {
        let new = new.clone();
        tokio::spawn(async move { new.open(&name, &resuming()).await.map(drop) })
    };
    let opening: Vec<_> = names.into_iter().map(open).collect();
    wait_for(here).await;
    let other = tokio::time::timeout(Duration::from_secs(60), new.make_folder("/other"));
    assert_eq!(other.await, Ok(Ok(())), "the copies have all threads");
    drop(go_on);
    for opened in opening {
        assert_eq!(opened.await.unwrap(), Ok(()));
    }
}

#[tokio::test]
async fn a_copy_for_which_its_client_did_not_wait_is_gone_on_with_unless_the_upload_has_changed() {
    use std::os::unix::fs::MetadataExt;
    for changes in [false, true] {
        let house = House::new();
        let mut content = vec![7_u8; 2 * COPY_STEP_BYTES];
        let file = User::alice(&house).begin("/big", &content).await;
        let upload = house.staged().remove(0);
        let impatient = house.session("alice");
        let leaving = impatient.clone();
        let plan = move |at: FaultPoint| {
            if at == FaultPoint::CopyRange {
                leaving.close(CloseReason::Stopping);
            }
            None
        };
        let vfs = house.node_with(2, Faults::planned(plan));
        let gone = User {
            vfs: vfs.clone(),
            session: impatient,
        };
        let refused = gone.open("/big", &resuming()).await.err();
        assert_eq!(refused, Some(VfsError::Revoked(CloseReason::Stopping)));
        let copy = house.staged().into_iter().find(|path| *path != upload).unwrap();
        let copy = std::fs::metadata(copy).unwrap();
        assert!((1..content.len() as u64).contains(&copy.len()));
        if changes {
            // By then the clock of the file system has moved.
            tokio::time::sleep(Duration::from_millis(20)).await;
            file.write_at(0, Bytes::from_static(b"new")).await.unwrap();
            content[..3].copy_from_slice(b"new");
        }
        let next = User::new(&house, &house.node(3), "alice");
        next.open("/big", &resuming()).await.unwrap().commit().await.unwrap();
        assert!(house.get("big").unwrap() == content, "changes: {changes}");
        let published = std::fs::metadata(house.on_disk("big")).unwrap();
        assert_eq!(published.ino() != copy.ino(), changes);
        // What was copied of the upload before it changed is of no use any more.
        assert_eq!(vfs.clean_at_start().await.removed, u64::from(changes));
        assert_eq!(file.commit().await, Err(VfsError::TakenOver));
        assert!(house.staged().is_empty());
    }
}

#[tokio::test]
async fn nobody_waits_for_a_copy_whose_node_went_away_a_while_ago() {
    let house = House::new();
    let content = vec![7_u8; COPY_AT_ONCE_BYTES_MAX as usize + 1];
    let file = User::alice(&house).begin("/big", &content).await;
    let (copying, here, go_on) = copies_that_wait();
    let stopped = User::new(&house, &house.node_with(2, copying), "alice");
    let opening = tokio::spawn(async move { stopped.open("/big", &resuming()).await.map(drop) });
    wait_for(here).await;
    let quiet = Clock::system().now().0 + QUIET_MILLIS + 1000;
    house.clock.set(UnixMillis(quiet));
    let next = User::new(&house, &house.node(3), "alice");
    let options = resuming();
    // Who finds it still growing waits for so long.
    let limit = Duration::from_millis(QUIET_MILLIS.unsigned_abs());
    let taken = tokio::time::timeout(limit, next.open("/big", &options)).await;
    taken.expect("it was waited for").unwrap().commit().await.unwrap();
    // It was not gone, only late: that changes nothing any more.
    drop(go_on);
    let _ = opening.await.unwrap();
    assert_eq!(file.commit().await, Err(VfsError::TakenOver));
    assert!(house.get("big").unwrap() == content);
}

#[tokio::test]
async fn a_copy_that_fails_leaves_the_upload_with_its_old_holder() {
    let house = House::new();
    let file = User::alice(&house).begin("/big", b"12345").await;
    let full = Faults::planned(|at| (at == FaultPoint::CopyRange).then_some(Errno::NOSPC));
    let new = User::new(&house, &house.node_with(2, full), "alice");
    assert_eq!(new.open("/big", &resuming()).await.err(), Some(VfsError::Full));
    assert_eq!(house.staged().len(), 1);
    file.commit().await.unwrap();
    assert_eq!(house.get("big").unwrap(), b"12345");
}

#[tokio::test]
async fn a_cleaning_at_start_leaves_what_this_process_has_staged_alone() {
    let house = House::new();
    let alice = User::alice(&house);
    let empty = alice.open("/empty", &resuming()).await.unwrap();
    let begun = alice.begin("/begun", b"1").await;
    assert_eq!(alice.vfs.clean_at_start().await, Cleaned::default());
    empty.commit().await.unwrap();
    begun.commit().await.unwrap();
}
