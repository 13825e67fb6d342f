//! Tests that the POSIX backend shows nothing of an inspected upload before its commit, and publishes what was sealed.

use argosy_model::catalog::Operation;
use bytes::Bytes;

use crate::tests::fixture::{Fixture, User, grant, resuming, writing};
use crate::{AttributeChange, OpenFile, OpenOptions, VfsError};

fn inspected(append: bool) -> OpenOptions {
    OpenOptions {
        append,
        inspect: true,
        ..resuming()
    }
}

async fn write(file: &OpenFile, offset: u64, text: &'static str) -> Result<(), VfsError> {
    file.write_at(offset, Bytes::from_static(text.as_bytes())).await
}

async fn resize(file: &OpenFile, size: u64) -> Result<(), VfsError> {
    file.set_attributes(&AttributeChange {
        size: Some(size),
        ..AttributeChange::default()
    })
    .await
}

/// Seals the file and returns what a scanner would read.
async fn seal(file: &OpenFile) -> Option<Vec<u8>> {
    let file = file.inner().writer().unwrap();
    let size = file.seal().await.unwrap()?.size;
    let content = file.read_bulk(0, 100).await.unwrap();
    assert_eq!(content.len() as u64, size);
    Some(content.as_ref().to_vec())
}

#[tokio::test]
async fn nothing_changes_a_sealed_upload() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let file = alice
        .open(
            "/f",
            &OpenOptions {
                inspect: true,
                ..writing()
            },
        )
        .await
        .unwrap();
    write(&file, 0, "clean").await.unwrap();
    let second = alice.open("/f", &inspected(false)).await.unwrap();
    assert_eq!(seal(&file).await.unwrap(), b"clean");
    assert!(resize(&second, 1).await.is_err() && second.resume_at(1).await.is_err());
    assert!(alice.rename("/f", "/g", false).await.is_err());
    file.commit().await.unwrap();
    assert!(write(&second, 0, "virus").await.is_err());
    assert_eq!(fixture.read_file("f").unwrap(), b"clean");

    // A session that resumes the upload during the scan keeps the first from publishing it.
    let file = alice.start_upload("/g", b"clean").await;
    seal(&file).await.unwrap();
    let other = User::new(&fixture, &alice.vfs, "alice");
    let resumed = other.open("/g", &inspected(false)).await.unwrap();
    write(&resumed, 5, "virus").await.unwrap();
    assert_eq!(file.commit().await, Err(VfsError::TakenOver));
    assert_eq!(seal(&resumed).await.unwrap(), b"cleanvirus");
    assert_eq!(fixture.read_file("g"), None);
}

#[tokio::test]
async fn staged_append_needs_only_its_own_permission_and_loses_no_other_change() {
    let fixture = Fixture::new();
    fixture.write_file("log", b"a");
    fixture.set_grants(vec![grant(
        "/",
        &[Operation::Write, Operation::Append, Operation::List],
    )]);
    let alice = User::alice(&fixture);
    let other = User::new(&fixture, &fixture.node(2), "alice");
    let first = alice.open("/log", &inspected(true)).await.unwrap();
    let second = other.open("/log", &inspected(true)).await.unwrap();
    assert!(resize(&first, 0).await.is_err());
    write(&first, 0, "b").await.unwrap();
    write(&second, 0, "c").await.unwrap();
    let overwriting = alice.open("/log", &inspected(false)).await;
    assert_eq!(overwriting.err(), Some(VfsError::Denied(Operation::Overwrite)));
    first.commit().await.unwrap();
    second.commit().await.unwrap();

    let interrupted = alice.open("/log", &inspected(true)).await.unwrap();
    write(&interrupted, 0, "d").await.unwrap();
    alice.interrupt(interrupted).await;
    assert_eq!(fixture.read_file("log").unwrap(), b"abc");
    assert!(fixture.staged_files().is_empty());
}
