//! Tests that a partial upload never looks complete, and that a resumed one has each byte once.

use bytes::Bytes;

use crate::tests::fixture::{Fixture, User, resuming};
use crate::{OpenOptions, VfsError};

#[tokio::test]
async fn partial_upload_is_one_byte_short_or_hidden() {
    let fixture = Fixture::new();
    fixture.update_storage(|storage| storage.list_partial_uploads = true);
    let node = fixture.node(1);
    let alice = User::new(&fixture, &node, "alice");
    alice.interrupt(alice.start_upload("/a", b"abc").await).await;
    alice.interrupt(alice.start_upload("/empty", b"").await).await;

    assert_eq!(alice.lstat("/a").await.unwrap().size, 2);
    assert_eq!(alice.lstat("/empty").await, Err(VfsError::NotFound));
    let entries = alice.list("/").await.unwrap().next(10).await.unwrap();
    assert_eq!(Vec::from_iter(entries.iter().map(|entry| entry.attributes.size)), [2]);

    let without_resume = User { vfs: node, ..alice };
    assert_eq!(without_resume.lstat("/a").await, Err(VfsError::NotFound));
    assert_eq!(without_resume.names("/").await, []);
}

#[tokio::test]
async fn repeated_byte_is_stored_once() {
    #[derive(Debug)]
    enum Asks {
        Nothing,
        ByName,
        ByHandle,
        /// By name, before the upload has its last byte.
        Earlier,
    }

    for (append, asks, offset, data, expected) in [
        (false, Asks::ByName, 2, "c", Some("abc")),
        (false, Asks::Nothing, 3, "d", Some("abcd")),
        (true, Asks::Nothing, 2, "cd", Some("abcd")),
        (true, Asks::ByName, 3, "d", Some("abcd")),
        (true, Asks::ByName, 0, "cd", Some("abcd")),
        (true, Asks::ByHandle, 0, "cd", Some("abcd")),
        (true, Asks::Nothing, 0, "cd", None),
        (true, Asks::ByHandle, 2, "de", None),
        (true, Asks::Earlier, 2, "ccd", None),
        (false, Asks::ByName, 2, "xd", Some("abxd")),
    ] {
        let fixture = Fixture::in_memory();
        let alice = User::alice(&fixture);
        if let Asks::Earlier = asks {
            alice.interrupt(alice.start_upload("/a", b"ab").await).await;
            alice.lstat("/a").await.unwrap();
        }
        let other_client = User::new(&fixture, &alice.vfs, "alice");
        alice.interrupt(other_client.start_upload("/a", b"abc").await).await;

        if let Asks::ByName = asks {
            alice.lstat("/a").await.unwrap();
        }
        let file = alice.open("/a", &OpenOptions { append, ..resuming() }).await.unwrap();
        if let Asks::ByHandle = asks {
            assert_eq!(file.attributes().await.unwrap().size, 2);
        }

        let written = file.write_at(offset, Bytes::from(data)).await;
        let committed = file.commit().await;

        let case = format!("{append} {asks:?} {offset}");
        assert_eq!(written.and(committed).is_ok(), expected.is_some(), "{case}");
        assert_eq!(fixture.read_file("a").as_deref(), expected.map(str::as_bytes), "{case}");
    }
}
