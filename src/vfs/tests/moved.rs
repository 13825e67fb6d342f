//! A storage that is given another root while it is in use.

use std::time::Duration;

use bytes::Bytes;
use tempfile::TempDir;

use super::fixture::{House, User, path, reading, resuming};
use crate::VfsError;

/// Gives the storage an empty folder as its root.
fn move_away(house: &House) -> TempDir {
    let elsewhere = tempfile::tempdir().unwrap();
    house.storage(|storage| storage.root = elsewhere.path().display().to_string());
    elsewhere
}

#[tokio::test]
async fn a_storage_that_hangs_works_again_without_a_restart_once_it_has_another_root() {
    let house = House::new();
    let alice = User::alice(&house);
    let hung = alice.keep_storage_busy();
    let elsewhere = move_away(&house);
    let uploaded = tokio::time::timeout(Duration::from_secs(30), alice.upload("/a", b"new")).await;
    hung.wait();
    uploaded.unwrap().unwrap();
    assert_eq!(std::fs::read(elsewhere.path().join("alice/a")).unwrap(), b"new");
}

#[tokio::test]
async fn what_is_written_after_its_storage_got_another_root_is_refused_and_what_is_read_goes_on() {
    let house = House::new();
    house.put("old", b"old");
    let alice = User::alice(&house);
    let read = alice.open("/old", &reading()).await.unwrap();
    let in_place = alice.open("/old", &resuming()).await.unwrap();
    let new = alice.begin("/new", b"1").await;
    let folder = alice.vfs.begin_folder(&alice.session, &path("/folder")).await.unwrap();
    let _elsewhere = move_away(&house);
    for file in [in_place, new] {
        let written = file.write_at(0, Bytes::from_static(b"lost")).await;
        assert!(matches!(written, Err(VfsError::Revoked(_))), "{written:?}");
        let ended = file.commit().await;
        assert!(matches!(ended, Err(VfsError::Revoked(_))), "{ended:?}");
    }
    let named = folder.end(true).await;
    assert!(matches!(named, Err(VfsError::Revoked(_))), "{named:?}");
    assert_eq!(read.read_at(0, 10).await.unwrap(), &b"old"[..]);
    assert_eq!(house.get("old").unwrap(), b"old");
}

#[tokio::test]
async fn an_upload_into_the_old_root_of_a_storage_keeps_no_folder_of_the_new_one_from_being_removed() {
    let house = House::new();
    let alice = User::alice(&house);
    alice.make_folder("/in").await.unwrap();
    let folder = path("/in");
    let _upload = alice.begin("/in/a", b"1").await;
    assert_eq!(
        alice.vfs.remove_folder(&alice.session, &folder).await,
        Err(VfsError::NotEmpty)
    );
    let _elsewhere = move_away(&house);
    alice.make_folder("/in").await.unwrap();
    assert_eq!(alice.vfs.remove_folder(&alice.session, &folder).await, Ok(()));
}
