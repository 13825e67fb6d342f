//! What a migration does to files, and when it declares a key unused.

use argosy_model::catalog::StoragePath;
use argosy_model::catalog::archive::{ArchiveEntry, ArchiveReason, day_of};
use argosy_storage::encrypted::KeySource;
use argosy_vfs::archive::ArchiveSearch;

use super::*;
use crate::wrapping::key_id;

impl Fixture {
    /// Runs a migration that must leave `key` in use, because of something unsearched that contains `reason`.
    async fn assert_rekey_keeps(&self, key: &Name, reason: &str) {
        let progress = self.rekey().await;
        assert!(
            progress.unsearched.iter().any(|text| text.contains(reason)),
            "{progress:?}"
        );
        assert!(self.warnings().iter().any(|text| text.contains("was incomplete")));
        assert_ne!(self.key(key).state, StorageKeyState::Unused);
    }

    async fn assert_rekey_releases(&self, key: &Name) {
        let progress = self.rekey().await;
        assert_eq!(self.key(key).state, StorageKeyState::Unused, "{progress:?}");
        assert_eq!(self.read("files", "/file").await.unwrap(), CONTENT);
    }
}

#[tokio::test]
async fn enabling_encryption_rewrites_plain_files_and_serves_them_meanwhile() {
    let fixture = Fixture::new();
    fixture.put_storage("files", "root", false).await;
    fixture.write_on_disk("root/deep/file", CONTENT);
    fixture.put_storage("files", "root", true).await;
    fixture.settle().await;
    assert_eq!(fixture.read("files", "/deep/file").await.unwrap(), CONTENT);

    // A check does not take the place of the migration that is running.
    let progress = fixture.migrate(MigrationMode::Check).await.unwrap();
    assert_eq!(progress.rewritten_files, 1);
    assert_eq!(progress.rewritten_bytes, CONTENT.len() as u64);
    let stored = fs::read(fixture.on_disk("root/deep/file")).unwrap();
    assert!(!stored.windows(CONTENT.len()).any(|window| window == CONTENT));
    assert_eq!(fixture.read("files", "/deep/file").await.unwrap(), CONTENT);
}

#[tokio::test]
async fn archived_file_keeps_its_time() {
    let fixture = Fixture::new();
    fixture.put_storage("files", "root", false).await;
    let root = StoragePath::new(&name("files"), &VirtualPath::root());
    let entry = ArchiveEntry {
        day: day_of(fixture.node.clock.now()),
        owner: None,
        original: StoragePath::new(&root.storage, &path("/file")),
        base: root,
        tracking_id: None,
        serial: 1,
        reason: ArchiveReason::Deleted,
        account: None,
    };
    fixture.write_on_disk(&format!("root{}", entry.location().unwrap().path), CONTENT);

    let search = ArchiveSearch {
        limit: 10,
        ..ArchiveSearch::default()
    };
    let archive = fixture.vfs.admin_files();
    let before = archive.search_archive(&search, &|_| true, &|_| true).await.files;
    assert_eq!(before.len(), 1);

    // The copy must get another time than the original.
    loop {
        fixture.write_on_disk("root/clock", CONTENT);
        let written = fixture.caller("files").attributes(&path("/clock")).await.unwrap();
        if written.changed > before[0].time {
            break;
        }
    }

    fixture.put_storage("files", "root", true).await;
    fixture.settle().await;
    assert_eq!(fixture.migrate(MigrationMode::Check).await.unwrap().rewritten_files, 2);
    assert_eq!(
        archive.search_archive(&search, &|_| true, &|_| true).await.files,
        before
    );
}

#[tokio::test]
async fn new_storage_is_checked_for_files_that_it_cannot_read() {
    let fixture = Fixture::new();
    fixture.write_on_disk("root/old", CONTENT);
    fixture.put_storage("files", "root", true).await;
    fixture.settle().await;
    let view = fixture.node.view();
    let running = view.operational.migrations.running(&name("files"));
    assert_eq!(running.map(|migration| migration.mode), Some(MigrationMode::Check));

    let progress = fixture.migrate(MigrationMode::Check).await.unwrap();
    assert_eq!(progress.unreadable_files, 1);
    assert!(progress.unreadable[0].starts_with("/old: "), "{progress:?}");
    assert!(fixture.warnings().iter().any(|text| text.contains("cannot be read")));
    assert_eq!(fs::read(fixture.on_disk("root/old")).unwrap(), CONTENT);
}

#[tokio::test]
async fn rekey_rewrites_each_file_once_and_releases_the_old_key() {
    let (fixture, old) = Fixture::with_file().await;
    fixture.rotate().await;
    assert_eq!(fixture.rekey().await.rewritten_files, 1);
    assert_eq!(fixture.key(&old).state, StorageKeyState::Unused);
    let file = fixture.caller("files").examine(&path("/file")).await.unwrap();
    assert_eq!(file.key.unwrap().to_string(), fixture.newest_key().as_str());
    assert_eq!(fixture.rekey().await.rewritten_files, 0);
}

#[tokio::test]
async fn plain_file_keeps_the_old_key_in_use_until_it_is_encrypted() {
    let (fixture, old) = Fixture::with_file().await;
    fixture.write_on_disk("root/plain", CONTENT);
    fixture.rotate().await;
    assert_eq!(fixture.rekey().await.unreadable_files, 1);
    assert_eq!(fixture.key(&old).state, StorageKeyState::Retiring);
    let refused = fixture.read("files", "/plain").await;
    assert!(matches!(refused, Err(VfsError::Undecryptable(_))), "{refused:?}");

    fixture.migrate(MigrationMode::Encrypt).await.unwrap();
    assert_eq!(fixture.key(&old).state, StorageKeyState::Unused);
    assert_eq!(fixture.read("files", "/plain").await.unwrap(), CONTENT);
}

#[tokio::test]
async fn silent_member_keeps_the_old_key_in_use() {
    let (fixture, old) = Fixture::with_file().await;
    fixture.rotate().await;
    fixture.cluster.peers.lock().remove(&NodeId(2));
    fixture.assert_rekey_keeps(&old, "node-2 did not answer").await;
    fixture.start_member(2);
    fixture.assert_rekey_releases(&old).await;
}

#[tokio::test]
async fn undelivered_file_on_a_member_keeps_the_old_key_in_use() {
    let (fixture, old) = Fixture::with_file().await;
    fixture.write_on_disk("node-2/pull/order", &fs::read(fixture.on_disk("root/file")).unwrap());
    fixture.rotate().await;
    fixture.assert_rekey_keeps(&old, "transfer-undelivered").await;
    fs::remove_file(fixture.on_disk("node-2/pull/order")).unwrap();
    fixture.assert_rekey_releases(&old).await;
}

#[tokio::test]
async fn folder_under_a_missing_mount_gets_no_marker_and_releases_no_key() {
    let (fixture, old) = Fixture::with_file().await;
    let root = fixture.on_disk("root");
    let real = fixture.on_disk("real");
    fs::rename(&root, &real).unwrap();
    fixture.write_on_disk("root/stray", &fs::read(real.join("file")).unwrap());
    fixture.rotate().await;
    fixture.assert_rekey_keeps(&old, "mount its file system").await;
    assert!(!root.join(".argosy-keys").exists());

    fs::remove_dir_all(&root).unwrap();
    fs::rename(&real, &root).unwrap();
    fixture.settle().await;
    fixture.assert_rekey_releases(&old).await;
}

#[tokio::test]
async fn encryption_does_not_end_while_the_mount_is_missing() {
    let (fixture, _) = Fixture::with_file().await;
    fs::rename(fixture.on_disk("root"), fixture.on_disk("real")).unwrap();
    fs::create_dir(fixture.on_disk("root")).unwrap();
    let error = fixture.migrate(MigrationMode::Encrypt).await.unwrap_err();
    assert!(error.to_string().contains("mount its file system"), "{error}");
    assert!(
        fixture
            .node
            .view()
            .operational
            .migrations
            .running(&name("files"))
            .is_some()
    );
}

#[tokio::test]
async fn file_from_a_snapshot_puts_its_key_back_in_use() {
    let (fixture, old) = Fixture::with_file().await;
    let snapshot = fs::read(fixture.on_disk("root/file")).unwrap();
    fixture.rotate().await;
    fixture.assert_rekey_releases(&old).await;
    fixture.write_on_disk("root/restored", &snapshot);
    let progress = fixture.migrate(MigrationMode::Check).await.unwrap();
    assert_eq!(progress.rewritten_files, 0);
    assert_eq!(fixture.key(&old).state, StorageKeyState::Retiring);
    assert_eq!(fixture.read("files", "/restored").await.unwrap(), CONTENT);
}

#[tokio::test]
async fn key_stays_in_use_in_the_places_that_were_not_searched() {
    let (fixture, old) = Fixture::with_file().await;
    let first_root = fixture.key(&old).location;
    let id = key_id(fixture.node.view().storage_keys.get(&old).unwrap()).unwrap();
    fixture.keyring.add_place(id, "the quarantine").await.unwrap();
    fs::rename(fixture.on_disk("root"), fixture.on_disk("moved")).unwrap();
    fixture.put_storage("files", "moved", true).await;
    fixture.settle().await;
    fixture.rotate().await;
    assert_eq!(fixture.rekey().await.rewritten_files, 1);
    let key = fixture.key(&old);
    assert_eq!(key.used_in, [first_root.as_str(), "the quarantine"]);
    assert_eq!(key.state, StorageKeyState::Retiring);
}
