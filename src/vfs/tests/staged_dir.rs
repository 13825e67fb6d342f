//! Folders that are filled before anybody sees them: whole under their name, or gone.

use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use argosy_events::Journal;
use argosy_model::catalog::Operation;
use rustix::io::Errno;

use super::fixture::{House, User, grant, path, resuming};
use crate::local::{FaultPoint, Faults};
use crate::{Cleaned, OpenOptions, UnseenFolder, VfsError};

async fn begin(alice: &User, at: &str) -> Result<UnseenFolder, VfsError> {
    alice.vfs.begin_folder(&alice.session, &path(at)).await
}

/// `alice` as she fills the folder. It is not gone before she is.
fn within(alice: &User, folder: &UnseenFolder) -> User {
    User {
        vfs: folder.door().clone(),
        session: alice.session.clone(),
    }
}

/// Puts a folder and a file into `/new`.
async fn fill(alice: &User, folder: &UnseenFolder) {
    let within = within(alice, folder);
    within.make_folder("/new/sub").await.unwrap();
    within.upload("/new/sub/f", b"12345").await.unwrap();
    assert_eq!(within.size("/new/sub/f").await, Ok(5));
}

/// Waits until what was dropped is gone: the last who holds it hands its removal to the pool.
async fn settle(alice: &User) {
    for _ in 0..3 {
        alice.settle().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_is_seen_and_told_of_once_it_is_whole_and_looks_as_if_made_there() {
    let house = House::new();
    let journal = Journal::default();
    let alice = User::new(&house, &house.node_writing(journal.clone()), "alice");
    alice.make_folder("/made").await.unwrap();
    let told = || {
        let operations = journal.tally().counts().operations;
        ["folder-created", "file-uploaded"]
            .map(|event| operations.get(&(event, "success")).copied().unwrap_or_default())
    };
    let folder = begin(&alice, "/new").await.unwrap();
    fill(&alice, &folder).await;
    assert_eq!(alice.lstat("/new").await, Err(VfsError::NotFound));
    assert_eq!((alice.names("/").await.len(), told()), (1, [1, 0]));
    folder.end(true).await.unwrap();
    assert_eq!(alice.download("/new/sub/f").await.unwrap(), b"12345");
    assert_eq!((house.staged().len(), told()), (0, [3, 1]));
    let looks = |at: &str| {
        let found = std::fs::metadata(house.on_disk(at)).unwrap();
        (found.mode(), found.uid(), found.gid())
    };
    assert_eq!(looks("new"), looks("made"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_in_one_that_hands_down_its_group_does_so_too() {
    let house = House::new();
    let alice = User::alice(&house);
    alice.make_folder("/team").await.unwrap();
    std::fs::set_permissions(house.on_disk("team"), std::fs::Permissions::from_mode(0o2755)).unwrap();
    alice.make_folder("/team/made").await.unwrap();
    begin(&alice, "/team/new").await.unwrap().end(true).await.unwrap();
    let mode = |at: &str| std::fs::metadata(house.on_disk(at)).unwrap().mode();
    assert_eq!(mode("team/new"), mode("team/made"));
}

#[tokio::test(flavor = "multi_thread")]
async fn of_a_folder_that_is_given_up_or_dropped_nothing_stays() {
    let house = House::new();
    let alice = User::alice(&house);
    for ends in [true, false] {
        let folder = begin(&alice, "/new").await.unwrap();
        fill(&alice, &folder).await;
        // Elsewhere it would be kept for resume.
        let unfinished = within(&alice, &folder).begin("/new/big", b"12345").await;
        drop(unfinished);
        if ends {
            folder.end(false).await.unwrap();
        } else {
            drop(folder);
            settle(&alice).await;
        }
        assert_eq!((house.staged().len(), alice.names("/").await.len()), (0, 0), "{ends}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn of_a_file_that_was_given_up_nothing_comes_with_its_folder() {
    let house = House::new();
    let alice = User::alice(&house);
    let folder = begin(&alice, "/new").await.unwrap();
    fill(&alice, &folder).await;
    let exclusive = OpenOptions {
        exclusive: true,
        ..resuming()
    };
    let given_up = within(&alice, &folder).open("/new/big", &exclusive).await.unwrap();
    // Whoever drops a file does not wait for its end: that may come after the folder's.
    folder.end(true).await.unwrap();
    alice.interrupt(given_up).await;
    assert_eq!((house.get("new/big"), house.staged().len()), (None, 0));
    assert_eq!(house.get("new/sub/f").unwrap(), b"12345");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_that_cannot_get_its_name_is_gone_and_what_has_the_name_stays() {
    let house = House::new();
    let journal = Journal::default();
    let alice = User::new(&house, &house.node_writing(journal.clone()), "alice");
    let folder = begin(&alice, "/new").await.unwrap();
    fill(&alice, &folder).await;
    house.put("new/theirs", b"theirs");
    assert_eq!(folder.end(true).await, Err(VfsError::Exists));
    let told = journal.tally().counts().operations;
    assert_eq!(told.get(&("folder-created", "error")), Some(&1));
    assert_eq!(told.get(&("folder-created", "success")), None);
    assert_eq!(alice.names("/new").await, [("theirs".to_owned(), 6)]);
    assert_eq!(begin(&alice, "/new").await.err(), Some(VfsError::Exists));
    let failing = User::new(&house, &house.node_failing(FaultPoint::Rename, Errno::NOSPC), "alice");
    let folder = begin(&failing, "/other").await.unwrap();
    assert_eq!(folder.end(true).await, Err(VfsError::Full));
    assert_eq!((house.staged().len(), house.on_disk("other").exists()), (0, false));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_folder_that_got_its_name_is_told_as_made_alone_though_the_storage_fails_then() {
    let house = House::new();
    let fails = Arc::new(AtomicBool::new(false));
    let failing = fails.clone();
    let plan = move |at: FaultPoint| {
        let is_due = at == FaultPoint::SyncFolder && failing.load(Ordering::SeqCst);
        is_due.then_some(Errno::IO)
    };
    let alice = User::new(&house, &house.node_with(1, Faults::planned(plan)), "alice");
    let folder = begin(&alice, "/new").await.unwrap();
    fails.store(true, Ordering::SeqCst);
    let ended = folder.end(true).await;
    assert!(matches!(ended, Err(VfsError::Io(_))), "{ended:?}");
    assert!(house.on_disk("new").is_dir());
    let told = alice.vfs.inner.journal.tally().counts().operations;
    assert_eq!(told.get(&("folder-created", "success")), Some(&1));
    assert_eq!(told.get(&("folder-created", "error")), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_a_killed_node_leaves_of_a_folder_is_removed_at_its_next_start() {
    let house = House::new();
    let before = User::alice(&house);
    let folder = begin(&before, "/new").await.unwrap();
    fill(&before, &folder).await;
    // Elsewhere it would be kept for resume.
    std::mem::forget(within(&before, &folder).begin("/new/big", b"12345").await);
    std::mem::forget(folder);
    assert_eq!(before.vfs.clean_at_start().await, Cleaned::default());
    let after = User::alice(&house);
    assert_eq!(after.vfs.clean_at_start().await, Cleaned { kept: 0, removed: 2 });
    assert_eq!((house.staged().len(), after.names("/").await.len()), (0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn rights_are_judged_by_the_names_that_all_will_have() {
    let house = House::new();
    house.put("there", b"x");
    house.grants(vec![grant(
        "/new",
        &[Operation::MakeFolder, Operation::Write, Operation::List],
    )]);
    let alice = User::alice(&house);
    let denied = |operation| Some(VfsError::Denied(operation));
    assert_eq!(begin(&alice, "/old").await.err(), denied(Operation::MakeFolder));
    let folder = begin(&alice, "/new").await.unwrap();
    fill(&alice, &folder).await;
    let outside = within(&alice, &folder).upload("/f", b"x").await;
    assert_eq!(outside.err(), denied(Operation::Write));
    house.grants(vec![grant("/new", &[Operation::Write])]);
    assert_eq!(folder.end(true).await.err(), denied(Operation::MakeFolder));
    assert_eq!((house.staged().len(), house.on_disk("new").exists()), (0, false));
}
