//! Which keys a storage has, and when a node can use them.

use std::sync::atomic::Ordering;

use argosy_storage::encrypted::{DecryptError, KeySource};

use super::*;

#[track_caller]
fn assert_unknown_key(read: Result<Bytes, VfsError>) {
    assert!(
        matches!(read, Err(VfsError::Undecryptable(DecryptError::UnknownKey(_)))),
        "{read:?}"
    );
}

#[tokio::test]
async fn only_an_encrypted_storage_gets_a_key_and_only_with_a_quorum() {
    let fixture = Fixture::new();
    fixture.put_storage("plain", "plain", false).await;
    fixture.put_storage("files", "root", true).await;
    fixture.cluster.quorum.store(false, Ordering::SeqCst);
    fixture.settle().await;
    assert_eq!(fixture.node.view().storage_keys.values().count(), 0);

    fixture.cluster.quorum.store(true, Ordering::SeqCst);
    fixture.settle().await;
    assert_eq!(fixture.node.view().storage_keys.values().count(), 1);
    let key = fixture.newest_key();
    assert!(fixture.key(&key).is_marked());
    assert!(fixture.on_disk(&format!("root/.argosy-keys/{key}")).exists());
}

#[tokio::test]
async fn rotation_gives_new_files_a_new_key_and_keeps_the_old_one() {
    let (fixture, old) = Fixture::with_file().await;
    fixture.rotate().await;
    let new = fixture.keyring.newest(&name("files")).await.unwrap().id.to_string();
    assert_eq!(fixture.key(&name(&new)).generation, fixture.key(&old).generation + 1);
    assert_eq!(fixture.read("files", "/file").await.unwrap(), CONTENT);
}

#[tokio::test]
async fn each_key_has_a_warning_until_a_backup_contains_it() {
    let (fixture, old) = Fixture::with_file().await;
    let assert_warns_of = |key: &Name| {
        let warnings = fixture.warnings();
        assert_eq!(warnings.len(), 1, "{warnings:?}");
        assert!(
            warnings[0].starts_with(&format!("no backup contains key {key}")),
            "{warnings:?}"
        );
    };
    assert_warns_of(&old);
    let backup = fixture.node.view();
    fixture.rotate().await;
    fixture.node.record_backup(&backup).await;
    assert_warns_of(&fixture.newest_key());
    fixture.node.record_backup(&fixture.node.view()).await;
    assert_eq!(fixture.warnings(), Vec::<String>::new());
}

#[tokio::test]
async fn destroyed_key_reads_nothing_until_it_is_restored() {
    let (fixture, old) = Fixture::with_file().await;
    fixture.rotate().await;
    let read_in = async |state: StorageKeyState| {
        let key = fixture.node.view().storage_keys.get(&old).unwrap().clone();
        let spec = StorageKey {
            state,
            ..key.spec.clone()
        };
        fixture
            .commit(Transaction::update(old.clone(), key.revision, spec.into()))
            .await;
        fixture.settle().await;
        fixture.read("files", "/file").await
    };
    let refused = read_in(StorageKeyState::Destroyed).await;
    assert!(
        matches!(refused, Err(VfsError::Undecryptable(DecryptError::DestroyedKey(_)))),
        "{refused:?}"
    );
    assert_eq!(read_in(StorageKeyState::Retiring).await.unwrap(), CONTENT);
}

#[tokio::test]
async fn stolen_file_is_unreadable_elsewhere_even_under_the_name_of_its_storage() {
    let (fixture, _) = Fixture::with_file().await;
    let stolen = fs::read(fixture.on_disk("root/file")).unwrap();
    fixture.write_on_disk("first/file", &stolen);
    fixture.put_storage("thief", "first", true).await;
    fixture.settle().await;
    assert_unknown_key(fixture.read("thief", "/file").await);

    fixture.delete_storage().await;
    fixture.write_on_disk("second/file", &stolen);
    fixture.put_storage("files", "second", true).await;
    fixture.settle().await;
    assert_unknown_key(fixture.read("files", "/file").await);
}

#[tokio::test]
async fn storage_in_the_place_of_a_deleted_one_reads_its_files_but_writes_with_a_new_key() {
    let (fixture, old) = Fixture::with_file().await;
    fixture.delete_storage().await;
    fixture.put_storage("files", "root", true).await;
    fixture.settle().await;
    assert_eq!(fixture.read("files", "/file").await.unwrap(), CONTENT);
    assert_ne!(fixture.newest_key(), old);
}

#[tokio::test]
async fn key_that_cannot_be_unsealed_is_unavailable_and_is_not_replaced() {
    let (fixture, key) = Fixture::with_file().await;
    let storage = name("files");
    let restarted = new_keyring(&fixture.node);
    fixture.cluster.oldest_data_key.store(2, Ordering::SeqCst);
    restarted.follow(&fixture.node.view(), true).await;
    assert_eq!(restarted.warnings().len(), 1);
    assert!(matches!(restarted.check(&storage).await, Err(VfsError::Busy(_))));
    assert_eq!(fixture.newest_key(), key);
    // A node that has the key in memory keeps working.
    fixture.settle().await;
    assert_eq!(fixture.keyring.check(&storage).await, Ok(()));

    fixture.cluster.oldest_data_key.store(1, Ordering::SeqCst);
    restarted.follow(&fixture.node.view(), false).await;
    assert_eq!(restarted.warnings(), Vec::<String>::new());
    assert_eq!(restarted.check(&storage).await, Ok(()));
}
