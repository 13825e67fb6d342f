//! Tests writes to an existing file that was opened without truncation: replacements and edits.

use std::os::unix::fs::{MetadataExt, PermissionsExt};

use Request::{Read, Size, SizeByPath, Sync, Write};
use argosy_model::catalog::Operation;
use argosy_model::clock::{Clock, UnixMillis};
use argosy_storage::posix::FaultPoint;
use bytes::Bytes;
use rustix::io::Errno;

use crate::limits::{MAX_REWRITE_GAP_BYTES, MAX_WRITTEN_RANGES};
use crate::tests::fixture::{Fixture, User, grant, path, reading, resuming};
use crate::{AttributeChange, OpenFile, OpenOptions, VfsError};

const OLD: &str = "oooooo";

#[derive(Debug, Clone, Copy)]
enum Request {
    Write(u64, &'static str),
    Size(u64),
    SizeByPath(u64),
    /// Reads the whole file through the handle, and expects this content.
    Read(&'static str),
    Sync,
}

fn with_old_file() -> (Fixture, User) {
    let fixture = Fixture::in_memory();
    fixture.write_file("f", OLD.as_bytes());
    let alice = User::alice(&fixture);
    (fixture, alice)
}

fn content(fixture: &Fixture) -> String {
    String::from_utf8(fixture.read_file("f").unwrap()).unwrap()
}

fn metadata(fixture: &Fixture) -> std::fs::Metadata {
    std::fs::metadata(fixture.on_disk("f")).unwrap()
}

fn resize(size: u64) -> AttributeChange {
    AttributeChange {
        size: Some(size),
        ..AttributeChange::default()
    }
}

async fn write(file: &OpenFile, offset: u64, text: &'static str) -> Result<(), VfsError> {
    file.write_at(offset, Bytes::from_static(text.as_bytes())).await
}

/// Opens `/f` without truncating it and performs `requests`.
async fn start(user: &User, requests: &[Request]) -> OpenFile {
    let options = OpenOptions {
        read: requests.iter().any(|request| matches!(request, Read(_))),
        ..resuming()
    };
    let file = user.open("/f", &options).await.unwrap();
    for request in requests {
        let result = match *request {
            Write(offset, text) => write(&file, offset, text).await,
            Size(size) => file.set_attributes(&resize(size)).await,
            SizeByPath(size) => user.vfs.set_attributes(&user.session, &path("/f"), &resize(size)).await,
            Read(expected) => file.read_at(0, 100).await.map(|read| assert_eq!(read, expected)),
            Sync => file.sync().await,
        };
        assert_eq!(result, Ok(()), "{request:?} of {requests:?}");
    }
    file
}

#[tokio::test]
async fn whole_file_rewritten_without_truncating() {
    let cases: &[(&[Request], &str)] = &[
        (&[Write(0, "NN"), Write(2, "N"), Size(3)], "NNN"),
        (&[Write(0, "NNNNNN"), Size(6)], "NNNNNN"),
        (&[Write(0, "NNNN"), Write(4, "NNNN"), Size(8)], "NNNNNNNN"),
        (&[Size(0)], ""),
        (&[Write(0, "A"), Write(2, "C"), Write(1, "B"), Size(3)], "ABC"),
        (&[Write(0, "NNN"), SizeByPath(3)], "NNN"),
        (&[SizeByPath(0), Write(0, "NN")], "NN"),
        (&[Size(0), Write(1, "B"), Write(0, "A")], "AB"),
        (&[Size(3), Write(0, "NN"), Write(2, "N")], "NNN"),
        (&[Read(OLD), Write(0, "NN"), Size(2), Read("NN")], "NN"),
    ];
    for (requests, expected) in cases {
        let (fixture, alice) = with_old_file();
        alice.interrupt(start(&alice, requests).await).await;
        assert_eq!(content(&fixture), OLD, "{requests:?}");

        let bob = User::new(&fixture, &fixture.node(2), "alice");
        let download = bob.open("/f", &reading()).await.unwrap();
        let file = start(&alice, requests).await;
        assert_eq!(content(&fixture), OLD, "{requests:?}");
        file.commit().await.unwrap();
        assert_eq!(content(&fixture), *expected, "{requests:?}");
        assert_eq!(download.read_at(0, 100).await.unwrap(), OLD, "{requests:?}");
        assert!(fixture.staged_files().is_empty(), "{requests:?}");
    }
}

#[tokio::test]
async fn edit_of_part_of_a_file() {
    // The requests, and the content before and after the close.
    let cases: &[(&[Request], &str, &str)] = &[
        (&[], OLD, OLD),
        (&[Write(0, "NN")], OLD, "NNoooo"),
        (&[Write(2, "NN")], "ooNNoo", "ooNNoo"),
        (&[Write(6, "NN")], "ooooooNN", "ooooooNN"),
        (&[Write(0, "NNNNNNNN")], OLD, "NNNNNNNN"),
        (&[Write(0, "A"), Write(4, "B")], OLD, "AoooBo"),
        (&[Write(0, "A"), Sync, Write(1, "B")], "ABoooo", "ABoooo"),
        (&[Write(0, "A"), Read("Aooooo")], "Aooooo", "Aooooo"),
        (&[Size(3)], OLD, "ooo"),
        (&[Write(0, "A"), Size(3)], OLD, "Aoo"),
        (&[Size(2), Write(0, "A"), Write(3, "B")], OLD, "Ao\0B"),
        (&[Size(2), Size(4)], "oo\0\0", "oo\0\0"),
        (&[Write(0, "A"), Write(4, "B"), SizeByPath(3)], "Aoo", "Aoo"),
    ];
    for (requests, before, after) in cases {
        for kernel_copies in [true, false] {
            let (fixture, mut alice) = with_old_file();
            if !kernel_copies {
                alice.vfs = fixture.node_failing(FaultPoint::CopyRange, Errno::OPNOTSUPP);
            }
            let inode = metadata(&fixture).ino();
            let file = start(&alice, requests).await;
            assert_eq!(content(&fixture), *before, "{requests:?}");
            let size = after.len() as u64;
            assert_eq!(file.attributes().await.unwrap().size, size, "{requests:?}");
            assert_eq!(alice.size("/f").await, Ok(size), "{requests:?}");
            assert_eq!(alice.names("/").await, [("f".to_owned(), size)], "{requests:?}");
            file.commit().await.unwrap();
            assert_eq!(content(&fixture), *after, "{requests:?}");
            assert_eq!(metadata(&fixture).ino(), inode, "{requests:?}");
            assert!(fixture.staged_files().is_empty(), "{requests:?}");
        }
    }
}

#[tokio::test]
async fn scattered_writes_become_an_edit_and_none_is_lost() {
    let (fixture, alice) = with_old_file();
    let count = MAX_WRITTEN_RANGES as u64 + 10;
    let requests: Vec<_> = (0..count).map(|index| Write(2 * index, "N")).collect();
    let _file = start(&alice, &requests).await;
    assert_eq!(content(&fixture).matches('N').count() as u64, count);

    let (fixture, alice) = with_old_file();
    let _file = start(&alice, &[Write(0, "N"), Write(MAX_REWRITE_GAP_BYTES + 2, "N")]).await;
    assert_eq!(metadata(&fixture).len(), MAX_REWRITE_GAP_BYTES + 3);
}

#[tokio::test]
async fn connections_write_different_ranges() {
    for first_closes_first in [true, false] {
        let (mut fixture, alice) = with_old_file();
        // The first range covers the old file, and its connection is idle by the time that the second one starts.
        let first = start(&alice, &[Write(0, "AAAAAAAA")]).await;
        fixture.clock = Clock::fixed(UnixMillis(Clock::system().now().0 + 60_000));
        let second = start(&User::new(&fixture, &fixture.node(2), "alice"), &[]).await;
        let mut first = Some(first);
        if let Some(first) = first.take_if(|_| first_closes_first) {
            first.commit().await.unwrap();
        }
        write(&second, 8, "BB").await.unwrap();
        second.commit().await.unwrap();
        if let Some(first) = first {
            first.commit().await.unwrap();
        }
        assert_eq!(content(&fixture), "AAAAAAAABB");
    }
}

#[tokio::test]
async fn client_sees_its_own_edit() {
    let (fixture, alice) = with_old_file();
    let file = start(&alice, &[Write(0, "A")]).await;
    assert_eq!(alice.download("/f").await.unwrap(), b"Aooooo");
    file.commit().await.unwrap();

    let reader = alice.open("/f", &reading()).await.unwrap();
    let file = start(&alice, &[Write(0, "B")]).await;
    assert_eq!(reader.read_at(0, 1).await.unwrap(), "B");
    reader.commit().await.unwrap();
    file.commit().await.unwrap();

    let file = start(&alice, &[Write(0, "C")]).await;
    alice.rename("/f", "/g", false).await.unwrap();
    write(&file, 1, "D").await.unwrap();
    file.commit().await.unwrap();
    assert_eq!(fixture.read_file("g").unwrap(), b"CDoooo");
    assert_eq!(fixture.read_file("f"), None);
}

#[tokio::test]
async fn delete_by_another_session_affects_only_an_edit() {
    for (requests, expected) in [
        (&[Write(0, "N")][..], None),
        (&[Write(0, "N"), Size(1)], Some(b"N".to_vec())),
    ] {
        let (fixture, alice) = with_old_file();
        let file = start(&alice, requests).await;
        User::alice(&fixture).remove("/f").await.unwrap();
        assert_eq!(alice.size("/f").await.is_ok(), expected.is_some());
        assert_eq!(file.commit().await.is_ok(), expected.is_some());
        assert_eq!(fixture.read_file("f"), expected);
    }
}

#[tokio::test]
async fn edit_stays_with_a_file_that_another_session_renames() {
    let (mut fixture, alice) = with_old_file();
    let edit = start(&alice, &[Write(0, "AAA")]).await;
    fixture.clock = Clock::fixed(UnixMillis(Clock::system().now().0 + 60_000));
    let other = User::new(&fixture, &fixture.node(2), "alice");
    other.rename("/f", "/g", false).await.unwrap();
    assert_eq!(other.size("/f").await, Err(VfsError::NotFound));
    assert_eq!(other.remove("/f").await, Err(VfsError::NotFound));
    start(&other, &[Write(0, "B")]).await.commit().await.unwrap();
    edit.commit().await.unwrap();
    assert_eq!(content(&fixture), "B");
    assert_eq!(fixture.read_file("g").unwrap(), b"AAAooo");
}

#[tokio::test]
async fn mode_and_times_take_effect_with_the_content() {
    let change = AttributeChange {
        mode: Some(0o600),
        times: Some((UnixMillis(5000), UnixMillis(5000))),
        ..AttributeChange::default()
    };
    for requests in [&[Write(0, "N")][..], &[Write(0, "N"), Size(1)]] {
        let (fixture, alice) = with_old_file();
        std::fs::set_permissions(fixture.on_disk("f"), std::fs::Permissions::from_mode(0o664)).unwrap();
        let mode_and_time = || (metadata(&fixture).mode() & 0o777, metadata(&fixture).mtime());
        start(&alice, requests).await.commit().await.unwrap();
        let before = mode_and_time();
        assert_eq!(before.0, 0o664);
        let file = start(&alice, requests).await;
        file.set_attributes(&change).await.unwrap();
        assert_eq!(mode_and_time(), before);
        file.commit().await.unwrap();
        assert_eq!(mode_and_time(), (0o600, 5));
    }
}

#[tokio::test]
async fn replacement_needs_only_overwrite() {
    let (fixture, alice) = with_old_file();
    fixture.set_grants(vec![grant("/", &[Operation::Write])]);
    let denied = alice.open("/f", &resuming()).await.err();
    assert_eq!(denied, Some(VfsError::Denied(Operation::Overwrite)));
    fixture.set_grants(vec![grant("/", &[Operation::Overwrite])]);
    start(&alice, &[Write(0, "NN"), Size(2)]).await.commit().await.unwrap();
    assert_eq!(content(&fixture), "NN");
}

#[tokio::test]
async fn rejected_request_leaves_file_unchanged() {
    // After a failed write, `scp` sets the size to what was acknowledged and closes the file.
    for sets_size in [true, false] {
        let (fixture, alice) = with_old_file();
        let file = start(&alice, &[Write(0, "NN")]).await;
        fixture.set_grants(Vec::new());
        write(&file, 2, "NN").await.unwrap_err();
        fixture.allow_links();
        if sets_size {
            file.set_attributes(&resize(2)).await.unwrap();
        }
        file.commit().await.unwrap_err();
        assert_eq!(content(&fixture), OLD);
    }
    // The first write fails, and the second is already on its way.
    let (fixture, alice) = with_old_file();
    let file = start(&alice, &[]).await;
    fixture.set_grants(Vec::new());
    write(&file, 0, "NN").await.unwrap_err();
    fixture.allow_links();
    write(&file, 2, "NN").await.unwrap_err();
    file.set_attributes(&resize(0)).await.unwrap_err();
    file.commit().await.unwrap_err();
    assert_eq!(content(&fixture), OLD);

    let (fixture, alice) = with_old_file();
    let file = start(&alice, &[Write(0, "NN")]).await;
    fixture.set_grants(Vec::new());
    file.set_attributes(&resize(2)).await.unwrap_err();
    fixture.allow_links();
    file.commit().await.unwrap_err();
    assert_eq!(content(&fixture), OLD);
}

#[tokio::test]
async fn interrupted_rewrite_cannot_be_resumed_in_old_file() {
    let (fixture, alice) = with_old_file();
    alice.interrupt(start(&alice, &[Write(0, "NN")]).await).await;
    for offset in [2, 6] {
        let file = start(&alice, &[]).await;
        assert_eq!(write(&file, offset, "N").await, Err(VfsError::Interrupted(2)));
        assert_eq!(write(&file, offset + 1, "N").await, Err(VfsError::Interrupted(2)));
        assert_eq!(alice.download("/f").await.unwrap(), OLD.as_bytes());
        file.commit().await.unwrap_err();
    }
    assert_eq!(content(&fixture), OLD);
}

#[tokio::test]
async fn rewrite_of_a_dead_node_cannot_be_resumed_in_old_file() {
    let (mut fixture, alice) = with_old_file();
    let _left_open = start(&alice, &[Write(0, "NN")]).await;
    fixture.clock = Clock::fixed(UnixMillis(Clock::system().now().0 + 60_000));
    let file = start(&User::new(&fixture, &fixture.node(2), "alice"), &[]).await;
    assert_eq!(write(&file, 6, "N").await, Err(VfsError::Interrupted(2)));
    assert_eq!(content(&fixture), OLD);
}
