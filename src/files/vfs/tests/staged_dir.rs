//! Tests for staged folders, which are either published complete or removed.

use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use argosy_events::Journal;
use argosy_model::catalog::Operation;
use argosy_storage::posix::{FaultPoint, Faults};
use rustix::io::Errno;

use super::fixture::{Fixture, User, grant, path, resuming};
use crate::{CleanupStats, OpenOptions, StagedFolder, VfsError};

async fn stage(alice: &User, target: &str) -> Result<StagedFolder, VfsError> {
    alice.vfs.create_staged_folder(&alice.session, &path(target)).await
}

/// Returns `alice` with the VFS that fills the folder. The folder is not removed while this user exists.
fn within(alice: &User, folder: &StagedFolder) -> User {
    User {
        vfs: folder.vfs().clone(),
        session: alice.session.clone(),
    }
}

/// Creates a subfolder and a file in `/new`.
async fn fill(alice: &User, folder: &StagedFolder) {
    let within = within(alice, folder);
    within.create_folder("/new/sub").await.unwrap();
    within.upload("/new/sub/f", b"12345").await.unwrap();
    assert_eq!(within.size("/new/sub/f").await, Ok(5));
}

/// Waits until a dropped folder has been removed. This takes several rounds, because its last holder submits the
/// removal to the pool.
async fn settle(alice: &User) {
    for _ in 0..3 {
        alice.settle().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn publish_reveals_folder_and_events_with_normal_attributes() {
    let fixture = Fixture::new();
    let journal = Journal::default();
    let alice = User::new(&fixture, &fixture.node_with_journal(journal.clone()), "alice");
    alice.create_folder("/made").await.unwrap();
    let event_counts = || {
        let operations = journal.counters().counts().operations;
        ["folder-created", "file-uploaded"]
            .map(|event| operations.get(&(event, "success")).copied().unwrap_or_default())
    };
    let folder = stage(&alice, "/new").await.unwrap();
    fill(&alice, &folder).await;
    assert_eq!(alice.lstat("/new").await, Err(VfsError::NotFound));
    assert_eq!((alice.names("/").await.len(), event_counts()), (1, [1, 0]));
    folder.finish(true).await.unwrap();
    assert_eq!(alice.download("/new/sub/f").await.unwrap(), b"12345");
    assert_eq!((fixture.staged_files().len(), event_counts()), (0, [3, 1]));
    let mode_and_owner = |target: &str| {
        let metadata = std::fs::metadata(fixture.on_disk(target)).unwrap();
        (metadata.mode(), metadata.uid(), metadata.gid())
    };
    assert_eq!(mode_and_owner("new"), mode_and_owner("made"));
}

#[tokio::test(flavor = "multi_thread")]
async fn inherits_setgid_bit_from_parent() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    alice.create_folder("/team").await.unwrap();
    std::fs::set_permissions(fixture.on_disk("team"), std::fs::Permissions::from_mode(0o2755)).unwrap();
    alice.create_folder("/team/made").await.unwrap();
    stage(&alice, "/team/new").await.unwrap().finish(true).await.unwrap();
    let mode = |target: &str| std::fs::metadata(fixture.on_disk(target)).unwrap().mode();
    assert_eq!(mode("team/new"), mode("team/made"));
}

#[tokio::test(flavor = "multi_thread")]
async fn aborted_or_dropped_folder_leaves_nothing() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    for abort_explicitly in [true, false] {
        let folder = stage(&alice, "/new").await.unwrap();
        fill(&alice, &folder).await;
        // Outside a staged folder, this upload would be retained for resumption.
        let unfinished = within(&alice, &folder).start_upload("/new/big", b"12345").await;
        drop(unfinished);
        if abort_explicitly {
            folder.finish(false).await.unwrap();
        } else {
            drop(folder);
            settle(&alice).await;
        }
        assert_eq!(
            (fixture.staged_files().len(), alice.names("/").await.len()),
            (0, 0),
            "{abort_explicitly}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn aborted_file_is_not_published_with_folder() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let folder = stage(&alice, "/new").await.unwrap();
    fill(&alice, &folder).await;
    let exclusive = OpenOptions {
        exclusive: true,
        ..resuming()
    };
    let aborted = within(&alice, &folder).open("/new/big", &exclusive).await.unwrap();
    // Dropping a file does not wait for its cleanup, which may run after the folder is published.
    folder.finish(true).await.unwrap();
    alice.interrupt(aborted).await;
    assert_eq!((fixture.read_file("new/big"), fixture.staged_files().len()), (None, 0));
    assert_eq!(fixture.read_file("new/sub/f").unwrap(), b"12345");
}

#[tokio::test(flavor = "multi_thread")]
async fn failed_publish_removes_folder_and_keeps_destination() {
    let fixture = Fixture::new();
    let journal = Journal::default();
    let alice = User::new(&fixture, &fixture.node_with_journal(journal.clone()), "alice");
    let folder = stage(&alice, "/new").await.unwrap();
    fill(&alice, &folder).await;
    fixture.write_file("new/theirs", b"theirs");
    assert_eq!(folder.finish(true).await, Err(VfsError::Exists));
    let event_counts = journal.counters().counts().operations;
    assert_eq!(event_counts.get(&("folder-created", "error")), Some(&1));
    assert_eq!(event_counts.get(&("folder-created", "success")), None);
    assert_eq!(alice.names("/new").await, [("theirs".to_owned(), 6)]);
    assert_eq!(stage(&alice, "/new").await.err(), Some(VfsError::Exists));
    let failing = User::new(
        &fixture,
        &fixture.node_failing(FaultPoint::Rename, Errno::NOSPC),
        "alice",
    );
    let folder = stage(&failing, "/other").await.unwrap();
    assert_eq!(folder.finish(true).await, Err(VfsError::Full));
    assert_eq!(
        (fixture.staged_files().len(), fixture.on_disk("other").exists()),
        (0, false)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn sync_failure_after_publish_records_only_success() {
    let fixture = Fixture::new();
    let fails = Arc::new(AtomicBool::new(false));
    let failing = fails.clone();
    let hook = move |point: FaultPoint| {
        let should_fail = point == FaultPoint::SyncFolder && failing.load(Ordering::SeqCst);
        should_fail.then_some(Errno::IO)
    };
    let alice = User::new(&fixture, &fixture.node_with_faults(1, Faults::from_hook(hook)), "alice");
    let folder = stage(&alice, "/new").await.unwrap();
    fails.store(true, Ordering::SeqCst);
    let result = folder.finish(true).await;
    assert!(matches!(result, Err(VfsError::Io(_))), "{result:?}");
    assert!(fixture.on_disk("new").is_dir());
    let event_counts = alice.vfs.inner.journal.counters().counts().operations;
    assert_eq!(event_counts.get(&("folder-created", "success")), Some(&1));
    assert_eq!(event_counts.get(&("folder-created", "error")), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn restart_removes_folder_left_by_crash() {
    let fixture = Fixture::new();
    let before = User::alice(&fixture);
    let folder = stage(&before, "/new").await.unwrap();
    fill(&before, &folder).await;
    // Outside a staged folder, this upload would be retained for resumption.
    std::mem::forget(within(&before, &folder).start_upload("/new/big", b"12345").await);
    std::mem::forget(folder);
    assert_eq!(before.vfs.clean_at_start().await, CleanupStats::default());
    let after = User::alice(&fixture);
    assert_eq!(
        after.vfs.clean_at_start().await,
        CleanupStats {
            retained: 0,
            removed: 2
        }
    );
    assert_eq!((fixture.staged_files().len(), after.names("/").await.len()), (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn authorizes_by_final_paths() {
    let fixture = Fixture::new();
    fixture.write_file("there", b"x");
    fixture.set_grants(vec![grant(
        "/new",
        &[Operation::MakeFolder, Operation::Write, Operation::List],
    )]);
    let alice = User::alice(&fixture);
    let denied = |operation| Some(VfsError::Denied(operation));
    assert_eq!(stage(&alice, "/old").await.err(), denied(Operation::MakeFolder));
    let folder = stage(&alice, "/new").await.unwrap();
    fill(&alice, &folder).await;
    let outside = within(&alice, &folder).upload("/f", b"x").await;
    assert_eq!(outside.err(), denied(Operation::Write));
    fixture.set_grants(vec![grant("/new", &[Operation::Write])]);
    assert_eq!(folder.finish(true).await.err(), denied(Operation::MakeFolder));
    assert_eq!(
        (fixture.staged_files().len(), fixture.on_disk("new").exists()),
        (0, false)
    );
}
