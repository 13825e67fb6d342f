//! Tests for conditional uploads, which may replace only a particular version of a file.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use argosy_model::catalog::Operation;
use argosy_storage::posix::{FaultPoint, Faults};
use parking_lot::Mutex;
use rustix::io::Errno;

use super::takeover::{pausing_node, wait_for};
use crate::limits::MAX_LOCK_ATTEMPTS;
use crate::tests::fixture::{Fixture, User, grant};
use crate::{OpenFile, Vfs, VfsError};

/// Starts an upload to `/a` whose precondition accepts only the content `old`, identified by its size.
async fn conditional_upload(user: &User, content: &[u8]) -> OpenFile {
    conditional_upload_to("/a", user, content).await
}

async fn conditional_upload_to(path: &str, user: &User, content: &[u8]) -> OpenFile {
    let file = user.start_upload(path, content).await;
    let result = file.set_precondition(Box::new(|existing| existing.is_some_and(|existing| existing.size == 3)));
    result.unwrap();
    file
}

#[tokio::test]
async fn only_one_concurrent_conditional_replace_succeeds() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"old");
    let (vfs, paused, resume) = pausing_node(&fixture, FaultPoint::Replace, 1);
    let first = conditional_upload(&User::new(&fixture, &vfs, "alice"), b"first").await;
    let replacing = tokio::spawn(first.commit());
    wait_for(paused).await;
    // The old content is still present, so the precondition would hold on the other node too.
    let other = User::new(&fixture, &fixture.node(2), "alice");
    let second = conditional_upload(&other, b"second").await;
    let result = second.commit().await;
    assert!(matches!(result, Err(VfsError::Busy(_))), "{result:?}");
    assert_eq!(fixture.read_file("a").unwrap(), b"old");
    assert_eq!(
        fixture.staged_files().len(),
        2,
        "expected only the first upload and its lock file"
    );
    resume.send(()).unwrap();
    replacing.await.unwrap().unwrap();
    assert_eq!(fixture.read_file("a").unwrap(), b"first");
    let third = conditional_upload(&other, b"third").await;
    assert_eq!(third.commit().await, Err(VfsError::Exists));
    assert_eq!(fixture.read_file("a").unwrap(), b"first");
    let lock_folder = fixture.root().join(".argosy-staging/locks");
    assert_eq!(
        std::fs::read_dir(lock_folder).unwrap().count(),
        0,
        "a lock file was left behind"
    );
}

#[tokio::test]
async fn replaces_without_lock_only_if_locks_are_unsupported() {
    for (errno, expected) in [
        // NFS returns this if the previous lock file was removed in the meantime.
        (Errno::STALE, "old"),
        (Errno::ACCESS, "old"),
        (Errno::IO, "old"),
        (Errno::NOLCK, "new"),
    ] {
        let fixture = Fixture::new();
        fixture.write_file("a", b"old");
        let faults = Faults::from_hook(move |point| (point == FaultPoint::Lock).then_some(errno));
        let file = conditional_upload(
            &User::new(&fixture, &fixture.node_with_faults(1, faults), "alice"),
            b"new",
        )
        .await;
        let result = file.commit().await;
        assert_eq!(result.is_ok(), expected == "new", "{errno}: {result:?}");
        assert_eq!(fixture.read_file("a").unwrap(), expected.as_bytes(), "{errno}");
    }
}

#[tokio::test]
async fn publish_returns_own_attributes_despite_concurrent_replace() {
    let fixture = Fixture::new();
    let other = User::new(&fixture, &fixture.node(2), "alice");
    let undisturbed = other.start_upload("/a", b"old").await.publish().await.unwrap().unwrap();
    assert_eq!(undisturbed.version_tag, other.lstat("/a").await.unwrap().version_tag);
    let (vfs, paused, resume) = pausing_node(&fixture, FaultPoint::SyncFolder, 1);
    let first = User::new(&fixture, &vfs, "alice").start_upload("/a", b"first").await;
    let publishing = tokio::spawn(first.publish());
    wait_for(paused).await;
    assert_eq!(fixture.read_file("a").unwrap(), b"first");
    other.upload("/a", b"second").await.unwrap();
    resume.send(()).unwrap();
    let attributes = publishing.await.unwrap().unwrap().unwrap();
    assert_eq!(attributes.size, 5);
    assert_ne!(attributes.version_tag, other.lstat("/a").await.unwrap().version_tag);
}

/// Returns a node and a flag that is set if a file is replaced while another thread is between two lock attempts.
fn node_detecting_overlap(fixture: &Fixture) -> (Vfs, Arc<AtomicBool>) {
    let overlapped = Arc::new(AtomicBool::new(false));
    let flag = overlapped.clone();
    // Attempts per thread. A waiter that never gets the lock makes exactly `MAX_LOCK_ATTEMPTS` attempts.
    let attempts = Mutex::new(HashMap::<_, u32>::new());
    let hook = move |point| {
        let mut attempts = attempts.lock();
        let thread = std::thread::current().id();
        if point == FaultPoint::Lock {
            *attempts.entry(thread).or_default() += 1;
        } else if point == FaultPoint::Replace {
            attempts.remove(&thread);
            let has_waiter = attempts.values().any(|count| count % MAX_LOCK_ATTEMPTS > 0);
            flag.fetch_or(has_waiter, Ordering::SeqCst);
        }
        None
    };
    (fixture.node_with_faults(2, Faults::from_hook(hook)), overlapped)
}

#[tokio::test]
async fn waiting_for_lock_does_not_block_other_files() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"old");
    fixture.write_file("b", b"old");
    let (vfs, paused, resume) = pausing_node(&fixture, FaultPoint::Replace, 1);
    let elsewhere = User::new(&fixture, &vfs, "alice");
    let replacing = tokio::spawn(conditional_upload(&elsewhere, b"first").await.commit());
    wait_for(paused).await;
    let (node, overlapped) = node_detecting_overlap(&fixture);
    // One overlap is enough. Retry, because a busy machine may delay one side so much that they do not overlap.
    for _ in 0..20 {
        let mut waiting = Vec::new();
        for _ in 0..6 {
            let other = User::new(&fixture, &node, "alice");
            waiting.push(tokio::spawn(conditional_upload(&other, b"second").await.commit()));
        }
        let free = conditional_upload_to("/b", &User::new(&fixture, &node, "alice"), b"new").await;
        free.commit().await.unwrap();
        for task in waiting {
            let result = task.await.unwrap();
            assert!(matches!(result, Err(VfsError::Busy(_))), "{result:?}");
        }
        if overlapped.load(Ordering::SeqCst) {
            break;
        }
    }
    assert!(
        overlapped.load(Ordering::SeqCst),
        "the other file was replaced only while no upload was waiting"
    );
    resume.send(()).unwrap();
    replacing.await.unwrap().unwrap();
    assert_eq!(fixture.read_file("b").unwrap(), b"new");
}

#[tokio::test]
async fn permission_revoked_while_waiting_for_lock_is_enforced() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"old");
    let (vfs, paused, resume) = pausing_node(&fixture, FaultPoint::Lock, 1);
    let file = conditional_upload(&User::new(&fixture, &vfs, "alice"), b"new").await;
    let waiting = tokio::spawn(file.commit());
    wait_for(paused).await;
    fixture.set_grants(vec![grant("/", &[Operation::Read])]);
    resume.send(()).unwrap();
    let result = waiting.await.unwrap();
    assert!(matches!(result, Err(VfsError::Denied(_))), "{result:?}");
    assert_eq!(fixture.read_file("a").unwrap(), b"old");
}
