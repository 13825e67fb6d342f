//! Tests for several handles of one session on the same upload.

use std::sync::Arc;
use std::time::Duration;

use argosy_storage::posix::FaultPoint;
use bytes::Bytes;

use super::takeover::{pausing_node, wait_for};
use crate::tests::fixture::{Fixture, User, resuming};
use crate::{OpenFile, OpenOptions};

#[tokio::test]
async fn concurrent_appends_do_not_overwrite_each_other() {
    let fixture = Fixture::new();
    let (vfs, paused, resume) = pausing_node(&fixture, FaultPoint::Write, 1);
    let alice = User::new(&fixture, &vfs, "alice");
    let appending = OpenOptions {
        append: true,
        ..resuming()
    };
    let first_handle = Arc::new(alice.open("/log", &appending).await.unwrap());
    let second_handle = Arc::new(alice.open("/log", &appending).await.unwrap());
    let write = |file: &Arc<OpenFile>, line: &'static [u8]| {
        let file = file.clone();
        tokio::spawn(async move { file.write_at(0, Bytes::from_static(line)).await })
    };
    let first = write(&first_handle, b"first");
    wait_for(paused).await;
    let second = write(&second_handle, b"second");
    // Give the second write time to read the end offset, which it would do if it did not wait for the first.
    tokio::time::sleep(Duration::from_millis(100)).await;
    resume.send(()).unwrap();
    first.await.unwrap().unwrap();
    second.await.unwrap().unwrap();
    for file in [first_handle, second_handle] {
        Arc::into_inner(file).unwrap().commit().await.unwrap();
    }
    assert_eq!(fixture.read_file("log").unwrap(), b"firstsecond");
}

#[tokio::test]
async fn append_to_a_file_that_was_taken_away_is_not_acknowledged() {
    let fixture = Fixture::new();
    fixture.write_file("log", b"first");
    let alice = User::alice(&fixture);
    let file = alice
        .open(
            "/log",
            &OpenOptions {
                append: true,
                ..resuming()
            },
        )
        .await
        .unwrap();
    file.write_at(5, Bytes::from_static(b"second")).await.unwrap();
    std::fs::remove_file(fixture.on_disk("log")).unwrap();
    let deleted = Err(crate::VfsError::deleted_while_open());
    assert_eq!(file.write_at(11, Bytes::from_static(b"third")).await, deleted);
    assert_eq!(file.sync().await, deleted);
    assert_eq!(file.commit().await, deleted);
}
