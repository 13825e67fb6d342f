//! Tests that operations are recorded even if the client disconnects while they run.

use argosy_events::Journal;
use bytes::Bytes;
use futures_util::FutureExt;

use crate::tests::fixture::{Fixture, User, path, resuming};
use crate::{AttributeChange, OpenOptions};

#[tokio::test]
async fn records_changes_after_client_disconnects() {
    let fixture = Fixture::new();
    fixture.allow_links();
    let journal = Journal::default();
    let alice = User::new(&fixture, &fixture.node_with_journal(journal.clone()), "alice");
    for file in ["old", "here", "first", "changed", "noted", "open"] {
        fixture.write_file(file, b"x");
    }
    std::fs::create_dir(fixture.on_disk("folder")).unwrap();
    let open = alice.open("/open", &resuming()).await.unwrap();
    let change = AttributeChange {
        size: Some(3),
        ..AttributeChange::default()
    };
    let vfs = &alice.vfs;
    let session = &alice.session;
    let [folder, link, first, second, changed, noted] =
        ["/folder", "/link", "/first", "/second", "/changed", "/noted"].map(path);
    let busy = alice.block_pool();
    let results = [
        alice.remove("/old").now_or_never(),
        alice.rename("/here", "/there", false).now_or_never(),
        alice.create_folder("/new").now_or_never(),
        vfs.remove_folder(session, &folder).now_or_never(),
        vfs.create_symlink(session, b"first", &link).now_or_never(),
        vfs.create_hard_link(session, &first, &second).now_or_never(),
        vfs.set_attributes(session, &changed, &change).now_or_never(),
        vfs.update_xattr(session, &noted, |_| Bytes::from_static(b"note"), None)
            .now_or_never(),
        open.set_attributes(&change).now_or_never(),
    ];
    assert!(
        results.iter().all(Option::is_none),
        "operations finished although the pool is blocked: {results:?}"
    );
    busy.wait();
    alice.settle().await;
    assert_eq!(
        (fixture.read_file("old"), fixture.read_file("there")),
        (None, Some(b"x".to_vec()))
    );
    let operations = journal.counters().counts().operations;
    for (event, expected) in [
        ("file-deleted", 1),
        ("renamed", 1),
        ("folder-created", 1),
        ("folder-removed", 1),
        ("linked", 2),
        ("attributes-set", 3),
    ] {
        let matching = operations.iter().filter(|((name, _), _)| *name == event);
        assert_eq!(matching.map(|(_, count)| count).sum::<u64>(), expected, "{event}");
    }
}

#[tokio::test]
async fn rejected_resume_is_not_recorded_as_download() {
    let fixture = Fixture::new();
    fixture.write_file("f", b"old content");
    let journal = Journal::default();
    let alice = User::new(&fixture, &fixture.node_with_journal(journal.clone()), "alice");
    let interrupted = alice.open("/f", &resuming()).await.unwrap();
    interrupted.write_at(0, Bytes::from_static(b"new")).await.unwrap();
    alice.interrupt(interrupted).await;
    let options = OpenOptions {
        read: true,
        ..resuming()
    };
    let file = alice.open("/f", &options).await.unwrap();
    file.write_at(3, Bytes::from_static(b"x")).await.unwrap_err();
    file.commit().await.unwrap_err();
    let operations = journal.counters().counts().operations;
    let expected = [("upload-aborted", "aborted"), ("upload-aborted", "error")];
    assert_eq!(operations, expected.map(|key| (key, 1)).into());
}
