//! Uploads that may take the place of one content only.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use argosy_model::catalog::Operation;
use parking_lot::Mutex;
use rustix::io::Errno;

use super::fixture::{House, User, grant};
use super::takeover::{node_that_stops, wait_for};
use crate::limits::TURN_ATTEMPTS_MAX;
use crate::local::{FaultPoint, Faults};
use crate::{OpenFile, Vfs, VfsError};

/// Begins an upload to `/a` that may replace the content `old` only.
async fn in_place_of_old(user: &User, content: &[u8]) -> OpenFile {
    in_place_of_old_at("/a", user, content).await
}

async fn in_place_of_old_at(path: &str, user: &User, content: &[u8]) -> OpenFile {
    let file = user.begin(path, content).await;
    let holds = file.set_precondition(Box::new(|there| there.is_some_and(|there| there.size == 3)));
    holds.unwrap();
    file
}

#[tokio::test]
async fn of_two_nodes_that_replace_the_same_content_at_the_same_moment_one_does() {
    let house = House::new();
    house.put("a", b"old");
    let (vfs, here, go_on) = node_that_stops(&house, FaultPoint::Replace, 1);
    let first = in_place_of_old(&User::new(&house, &vfs, "alice"), b"first").await;
    let replacing = tokio::spawn(first.commit());
    wait_for(here).await;
    // The old content still is there, and the other node has seen it.
    let other = User::new(&house, &house.node(2), "alice");
    let second = in_place_of_old(&other, b"second").await;
    let refused = second.commit().await;
    assert!(matches!(refused, Err(VfsError::Busy(_))), "{refused:?}");
    assert_eq!(house.get("a").unwrap(), b"old");
    assert_eq!(house.staged().len(), 2, "more than the first and its lock is kept");
    go_on.send(()).unwrap();
    replacing.await.unwrap().unwrap();
    assert_eq!(house.get("a").unwrap(), b"first");
    let third = in_place_of_old(&other, b"third").await;
    assert_eq!(third.commit().await, Err(VfsError::Exists));
    assert_eq!(house.get("a").unwrap(), b"first");
    let turns = house.root().join(".argosy-staging/turns");
    assert_eq!(std::fs::read_dir(turns).unwrap().count(), 0, "a lock was left");
}

#[tokio::test]
async fn only_where_there_are_no_locks_a_file_is_replaced_without_one() {
    for (errno, holds) in [
        // As NFS says where the lock before was removed meanwhile.
        (Errno::STALE, "old"),
        (Errno::ACCESS, "old"),
        (Errno::IO, "old"),
        (Errno::NOLCK, "new"),
    ] {
        let house = House::new();
        house.put("a", b"old");
        let faults = Faults::planned(move |at| (at == FaultPoint::Lock).then_some(errno));
        let file = in_place_of_old(&User::new(&house, &house.node_with(1, faults), "alice"), b"new").await;
        let ended = file.commit().await;
        assert_eq!(ended.is_ok(), holds == "new", "{errno}: {ended:?}");
        assert_eq!(house.get("a").unwrap(), holds.as_bytes(), "{errno}");
    }
}

#[tokio::test]
async fn the_end_of_an_upload_tells_of_its_own_file_whoever_has_the_name_by_then() {
    let house = House::new();
    let other = User::new(&house, &house.node(2), "alice");
    let undisturbed = other.begin("/a", b"old").await.publish().await.unwrap().unwrap();
    assert_eq!(undisturbed.mark, other.lstat("/a").await.unwrap().mark);
    let (vfs, here, go_on) = node_that_stops(&house, FaultPoint::SyncFolder, 1);
    let first = User::new(&house, &vfs, "alice").begin("/a", b"first").await;
    let ending = tokio::spawn(first.publish());
    wait_for(here).await;
    assert_eq!(house.get("a").unwrap(), b"first");
    other.upload("/a", b"second").await.unwrap();
    go_on.send(()).unwrap();
    let told = ending.await.unwrap().unwrap().unwrap();
    assert_eq!(told.size, 5);
    assert_ne!(told.mark, other.lstat("/a").await.unwrap().mark);
}

/// A node that says whether somebody was between two attempts at a lock at the moment when another file was replaced.
fn node_that_sees_who_waits(house: &House) -> (Vfs, Arc<AtomicBool>) {
    let seen = Arc::new(AtomicBool::new(false));
    let told = seen.clone();
    // Of each thread. Who waits in vain makes all attempts that there are.
    let attempts = Mutex::new(HashMap::<_, u32>::new());
    let plan = move |at| {
        let (mut attempts, thread) = (attempts.lock(), std::thread::current().id());
        if at == FaultPoint::Lock {
            *attempts.entry(thread).or_default() += 1;
        } else if at == FaultPoint::Replace {
            attempts.remove(&thread);
            let waits = attempts.values().any(|made| made % TURN_ATTEMPTS_MAX > 0);
            told.fetch_or(waits, Ordering::SeqCst);
        }
        None
    };
    (house.node_with(2, Faults::planned(plan)), seen)
}

#[tokio::test]
async fn who_waits_for_another_node_does_not_hold_up_those_who_replace_other_files() {
    let house = House::new();
    house.put("a", b"old");
    house.put("b", b"old");
    let (vfs, here, go_on) = node_that_stops(&house, FaultPoint::Replace, 1);
    let elsewhere = User::new(&house, &vfs, "alice");
    let replacing = tokio::spawn(in_place_of_old(&elsewhere, b"first").await.commit());
    wait_for(here).await;
    let (node, passed_by) = node_that_sees_who_waits(&house);
    // Once is enough. A busy machine may hold up one of them for so long that they do not meet.
    for _ in 0..20 {
        let mut waiting = Vec::new();
        for _ in 0..6 {
            let other = User::new(&house, &node, "alice");
            waiting.push(tokio::spawn(in_place_of_old(&other, b"second").await.commit()));
        }
        let free = in_place_of_old_at("/b", &User::new(&house, &node, "alice"), b"new").await;
        free.commit().await.unwrap();
        for refused in waiting {
            let refused = refused.await.unwrap();
            assert!(matches!(refused, Err(VfsError::Busy(_))), "{refused:?}");
        }
        if passed_by.load(Ordering::SeqCst) {
            break;
        }
    }
    assert!(
        passed_by.load(Ordering::SeqCst),
        "it was replaced only when nobody waited"
    );
    go_on.send(()).unwrap();
    replacing.await.unwrap().unwrap();
    assert_eq!(house.get("b").unwrap(), b"new");
}

#[tokio::test]
async fn a_right_that_goes_while_an_upload_waits_for_its_turn_is_gone() {
    let house = House::new();
    house.put("a", b"old");
    let (vfs, here, go_on) = node_that_stops(&house, FaultPoint::Lock, 1);
    let file = in_place_of_old(&User::new(&house, &vfs, "alice"), b"new").await;
    let waiting = tokio::spawn(file.commit());
    wait_for(here).await;
    house.grants(vec![grant("/", &[Operation::Read])]);
    go_on.send(()).unwrap();
    let refused = waiting.await.unwrap();
    assert!(matches!(refused, Err(VfsError::Denied(_))), "{refused:?}");
    assert_eq!(house.get("a").unwrap(), b"old");
}
