//! Tests for renaming the folder of an upload. Open and partial uploads follow the folder to its new path.

use std::time::Duration;

use argosy_model::catalog::Durability;
use argosy_session::CloseReason;
use argosy_storage::posix::FaultPoint;
use bytes::Bytes;

use super::takeover::{pausing_node, wait_for};
use crate::VfsError;
use crate::tests::fixture::{Fixture, User, account, mount, name, resuming};

/// Returns `alice` and `eve`, who share a home that contains the folder `/in/deep`.
async fn shared_home(fixture: &Fixture) -> (User, User) {
    fixture.set_account("eve", account("/alice"));
    let alice = User::alice(fixture);
    alice.create_folder("/in").await.unwrap();
    alice.create_folder("/in/deep").await.unwrap();
    let eve = User::new(fixture, &alice.vfs, "eve");
    (alice, eve)
}

#[tokio::test]
async fn partial_follows_renamed_folder_for_all_accounts_and_nodes() {
    let fixture = Fixture::new();
    fixture.update_storage(|storage| storage.list_partial_uploads = true);
    let (alice, eve) = shared_home(&fixture).await;
    for user in [&alice, &eve] {
        let file = user.start_upload("/in/deep/big", b"12345").await;
        user.interrupt(file).await;
    }
    alice.rename("/in", "/done", false).await.unwrap();
    alice.create_folder("/in").await.unwrap();
    alice.create_folder("/in/deep").await.unwrap();
    assert_eq!(alice.size("/in/deep/big").await, Err(VfsError::NotFound));
    assert_eq!(alice.names("/in/deep").await, []);
    for (name, rest) in [("eve", &b"67"[..]), ("alice", b"6789")] {
        let user = User::new(&fixture, &fixture.node(2), name);
        assert_eq!(user.size("/done/deep/big").await, Ok(5));
        assert_eq!(user.names("/done/deep").await, [("big".to_owned(), 5)]);
        let file = user.open("/done/deep/big", &resuming()).await.unwrap();
        file.write_at(5, Bytes::from_static(rest)).await.unwrap();
        file.commit().await.unwrap();
        let expected = [b"12345", rest].concat();
        assert_eq!(fixture.read_file("done/deep/big").unwrap(), expected);
        std::fs::remove_file(fixture.on_disk("done/deep/big")).unwrap();
    }
    assert!(fixture.staged_files().is_empty());
}

#[tokio::test]
async fn open_upload_follows_folder_renamed_by_any_account() {
    let fixture = Fixture::new();
    fixture.update_storage(|storage| storage.list_partial_uploads = true);
    let (alice, eve) = shared_home(&fixture).await;
    let files = [
        alice.start_upload("/in/a", b"hers").await,
        eve.start_upload("/in/deep/b", b"other").await,
    ];
    alice.rename("/in", "/done", false).await.unwrap();
    assert_eq!(alice.size("/in/a").await, Err(VfsError::NotFound));
    assert_eq!(alice.size("/done/a").await, Ok(4));
    assert_eq!(eve.names("/done/deep").await, [("b".to_owned(), 5)]);
    for file in files {
        file.write_at(0, Bytes::from_static(b"W")).await.unwrap();
        file.commit().await.unwrap();
    }
    assert_eq!(fixture.read_file("done/a").unwrap(), b"Wers");
    assert_eq!(fixture.read_file("done/deep/b").unwrap(), b"Wther");
    assert!(fixture.staged_files().is_empty());
}

#[tokio::test]
async fn commit_racing_with_folder_rename_unregisters_upload() {
    let fixture = Fixture::new();
    fixture.update_storage(|storage| storage.posix_mut().durability = Durability::Relaxed);
    let (alice, _) = shared_home(&fixture).await;
    let is_registered = |rel: &[u8]| {
        let client = argosy_storage::ClientId(alice.session.id.0, 0);
        argosy_storage::posix::testing::has_upload(&alice.vfs.inner.posix, client, &name("disk"), rel)
    };
    for round in 0..200 {
        let (from, to) = if round % 2 == 0 {
            ("/in", "/done")
        } else {
            ("/done", "/in")
        };
        let file = alice.start_upload(&format!("{from}/a"), b"12345").await;
        let commit = async {
            // Vary the delay so that some commits coincide with the rename.
            std::thread::sleep(Duration::from_micros(5 * (round % 40)));
            file.commit().await
        };
        let (renamed, _) = tokio::join!(alice.rename(from, to, false), commit);
        renamed.unwrap();
        assert!(
            !is_registered(b"alice/in/a") && !is_registered(b"alice/done/a"),
            "round {round}"
        );
    }
}

#[tokio::test]
async fn folder_rename_does_not_wait_for_unrelated_upload() {
    let fixture = Fixture::new();
    let (vfs, paused, resume) = pausing_node(&fixture, FaultPoint::SyncFile, 1);
    let alice = User::new(&fixture, &vfs, "alice");
    alice.create_folder("/in").await.unwrap();
    let file = alice.start_upload("/a", b"12345").await;
    let commit = tokio::spawn(file.commit());
    wait_for(paused).await;
    let renaming = tokio::time::timeout(Duration::from_secs(60), alice.rename("/in", "/done", false));
    assert_eq!(renaming.await, Ok(Ok(())));
    resume.send(()).unwrap();
    commit.await.unwrap().unwrap();
    assert_eq!(fixture.read_file("a").unwrap(), b"12345");
}

#[tokio::test]
async fn folder_rename_on_other_node_fails_and_retains_upload() {
    let fixture = Fixture::new();
    let (alice, _) = shared_home(&fixture).await;
    let file = alice.start_upload("/in/a", b"12345").await;
    let other = User::new(&fixture, &fixture.node(2), "alice");
    other.rename("/in", "/done", false).await.unwrap();
    assert_eq!(file.commit().await, Err(VfsError::NotFound));
    assert_eq!(alice.size("/done/a").await, Ok(5));
    let file = other.open("/done/a", &resuming()).await.unwrap();
    file.commit().await.unwrap();
    assert_eq!(fixture.read_file("done/a").unwrap(), b"12345");
}

#[tokio::test]
async fn upload_does_not_follow_folder_out_of_its_mount() {
    let fixture = Fixture::new();
    fixture.set_account("root", account("/"));
    let (alice, _) = shared_home(&fixture).await;
    let root = User::new(&fixture, &alice.vfs, "root");
    root.create_folder("/bob").await.unwrap();
    let file = alice.start_upload("/in/a", b"12345").await;
    root.rename("/alice/in", "/bob/in", false).await.unwrap();
    assert_eq!(file.commit().await, Err(VfsError::NotFound));
    assert!(!fixture.root().join("bob/in/a").exists());
    root.rename("/bob/in", "/alice/in", false).await.unwrap();
    assert_eq!(alice.size("/in/a").await, Ok(5));

    let mut spec = account("/alice");
    spec.mounts = vec![mount("/other", "/elsewhere", None)];
    fixture.set_account("alice", spec);
    let file = alice.start_upload("/in/b", b"12345").await;
    root.rename("/alice/in", "/alice/other", false).await.unwrap();
    let moved = CloseReason::Revoked("the folder of this upload was moved or unmounted".into());
    assert_eq!(file.commit().await, Err(VfsError::Revoked(moved)));
    assert_eq!(fixture.read_file("other/b"), None);
}
