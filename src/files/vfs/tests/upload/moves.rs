//! A move that fails between its copy and its deletion is completed.

use std::time::Duration;

use argosy_model::catalog::StoragePath;

use super::inbox::Inbox;
use crate::VfsError;
use crate::tests::fixture::{name, path};

/// Runs a move of `old` to `new` that creates `copies` and ends with `error`, and then the node's background work.
async fn interrupt(inbox: &Inbox, covers_folder: bool, copies: &[(&str, &str)], error: VfsError) {
    let inner = &inbox.alice.vfs.inner;
    let clock = &inbox.fixture.clock;
    clock.set(argosy_model::clock::Clock::system().now());

    let [from, to] = ["/alice/old", "/alice/new"].map(|place| StoragePath::new(&name("disk"), &path(place)));
    let work = async {
        write(inbox, copies);
        Err::<(), _>(error)
    };
    inner.guard_move(from, to, covers_folder, work).await.unwrap_err();

    clock.set(clock.now() + Duration::from_secs(60));
    let node = inbox.cluster.handle(clock.clone());
    inner.complete_moves(&node).await;
    assert!(node.view().operational.moves.is_empty());
}

fn write(inbox: &Inbox, files: &[(&str, &str)]) {
    for (file, content) in files {
        std::fs::create_dir_all(inbox.fixture.on_disk(file).parent().unwrap()).unwrap();
        inbox.fixture.write_file(file, content.as_bytes());
    }
}

fn outage() -> VfsError {
    VfsError::Io("the storage is down".into())
}

#[tokio::test]
async fn old_name_is_removed_only_if_the_new_one_has_its_content() {
    for (copies, error, names) in [
        (&[("new", "1")][..], outage(), &["new"][..]),
        (&[("new", "2")], outage(), &["new", "old"]),
        (&[], outage(), &["old"]),
        (&[("new", "1")], VfsError::Exists, &["new", "old"]),
    ] {
        let inbox = Inbox::new();
        write(&inbox, &[("old", "1")]);
        interrupt(&inbox, true, copies, error).await;
        assert_eq!(inbox.stored_names(), names, "{copies:?}");
    }
}

#[tokio::test]
async fn rest_of_a_folder_follows_only_if_the_move_covers_it() {
    for covers_folder in [true, false] {
        let inbox = Inbox::new();
        write(&inbox, &[("old/a", "1"), ("old/sub/b", "2")]);
        interrupt(&inbox, covers_folder, &[("new/a", "1")], outage()).await;

        let has = |file| inbox.fixture.on_disk(file).exists();
        assert!(has("new/a") && !has("old/a"));
        assert_eq!([has("new/sub/b"), !has("old/sub/b"), !has("old")], [covers_folder; 3]);
    }
}
