//! Tests that a partial upload never looks complete, and that a resumed one has each byte once.

use argosy_model::hold::UPLOAD_BLOCK_BYTES;
use argosy_storage::limits::RESUME_OVERLAP_BYTES;
use bytes::Bytes;

use crate::tests::fixture::{Fixture, User, resuming};
use crate::{OpenOptions, VfsError};

const OVERLAP: usize = RESUME_OVERLAP_BYTES as usize;
const BLOCK: usize = UPLOAD_BLOCK_BYTES as usize;

#[tokio::test]
async fn partial_upload_is_shown_shorter_or_hidden() {
    let fixture = Fixture::new();
    fixture.update_storage(|storage| storage.list_partial_uploads = true);
    let node = fixture.node(1);
    let alice = User::new(&fixture, &node, "alice");

    for (stored, shown) in [(3, 0), (2 * BLOCK, BLOCK), (OVERLAP + 2, 2)] {
        alice.interrupt(alice.start_upload("/a", &vec![1; stored]).await).await;
        assert_eq!(alice.lstat("/a").await.unwrap().size, shown as u64);
    }
    alice.interrupt(alice.start_upload("/empty", b"").await).await;

    assert_eq!(alice.lstat("/empty").await, Err(VfsError::NotFound));
    let entries = alice.list("/").await.unwrap().next(10).await.unwrap();
    assert_eq!(Vec::from_iter(entries.iter().map(|entry| entry.attributes.size)), [2]);

    let without_resume = User { vfs: node, ..alice };
    assert_eq!(without_resume.lstat("/a").await, Err(VfsError::NotFound));
    assert_eq!(without_resume.names("/").await, []);
}

#[tokio::test]
async fn only_the_same_file_continues_a_partial_upload() {
    #[derive(Debug, Clone, Copy, PartialEq)]
    enum Asks {
        Nothing,
        ByName,
        ByHandle,
        /// By name, before the upload has its last bytes.
        Earlier,
    }

    /// What the client has, compared with the file of the interrupted upload.
    #[derive(Debug, Clone, Copy)]
    enum Local {
        Same,
        /// It ends with the stored data.
        Complete,
        Shorter,
        DiffersAt(usize),
    }

    const STORED: usize = OVERLAP + 100;
    let whole = Vec::from_iter((0..STORED + 5000).map(|index| (index % 251) as u8));

    // The client sends from `start`, and numbers its first byte `offset`.
    for (append, asks, start, offset, local, is_accepted) in [
        (false, Asks::ByName, 100, 100, Local::Same, true),
        (false, Asks::ByName, 100, 100, Local::Complete, true),
        (false, Asks::Nothing, STORED, STORED, Local::Same, true),
        (false, Asks::ByName, 0, 0, Local::DiffersAt(200), true),
        (true, Asks::Nothing, 100, 100, Local::Same, true),
        (true, Asks::ByName, STORED, STORED, Local::Same, true),
        (true, Asks::ByName, 100, 0, Local::Same, true),
        (true, Asks::ByHandle, 100, 0, Local::Same, true),
        (true, Asks::Earlier, 40, 0, Local::Same, true),
        (true, Asks::Nothing, 100, 0, Local::Same, false),
        (true, Asks::Earlier, 100, 100, Local::Same, false),
        (true, Asks::ByName, 100, 100, Local::DiffersAt(100), false),
        (true, Asks::ByName, 100, 100, Local::DiffersAt(STORED - 1), false),
        (false, Asks::ByName, 100, 100, Local::DiffersAt(40_000), false),
        (false, Asks::ByName, 100, 100, Local::Shorter, false),
        (false, Asks::ByName, 0, 0, Local::Shorter, false),
        (false, Asks::ByName, STORED - 1, 100, Local::Shorter, false),
    ] {
        let fixture = Fixture::in_memory();
        let alice = User::alice(&fixture);
        if asks == Asks::Earlier {
            alice
                .interrupt(alice.start_upload("/a", &whole[..STORED - 60]).await)
                .await;
            alice.lstat("/a").await.unwrap();
        }
        let other_client = User::new(&fixture, &alice.vfs, "alice");
        alice
            .interrupt(other_client.start_upload("/a", &whole[..STORED]).await)
            .await;

        if asks == Asks::ByName {
            alice.lstat("/a").await.unwrap();
        }
        let file = alice.open("/a", &OpenOptions { append, ..resuming() }).await.unwrap();
        if asks == Asks::ByHandle {
            assert_eq!(file.attributes().await.unwrap().size, 100);
        }

        let mut content = whole.clone();
        match local {
            Local::Same => {}
            Local::Complete => content.truncate(STORED),
            Local::Shorter => content.truncate(STORED - 1),
            Local::DiffersAt(index) => content[index] ^= 1,
        }

        let mut result = Ok(());
        for (index, chunk) in content[start..].chunks(30_000).enumerate() {
            let offset = (offset + index * 30_000) as u64;
            result = result.and(file.write_at(offset, Bytes::copy_from_slice(chunk)).await);
        }

        let case = format!("{append} {asks:?} {start} {offset} {local:?}");
        assert_eq!(result.and(file.commit().await).is_ok(), is_accepted, "{case}");
        assert!(fixture.read_file("a") == is_accepted.then_some(content), "{case}");
    }
}
