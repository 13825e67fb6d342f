//! Tests for changing a storage's root while it is in use, or the partner of a folder.

use std::time::Duration;

use argosy_model::catalog::{Kind, ObjectKey};
use argosy_storage::names::DATA_DIR_MARKER;
use bytes::Bytes;
use tempfile::TempDir;

use crate::VfsError;
use crate::tests::fixture::{Fixture, User, name, path, reading, resuming};

/// Points the storage at a new empty folder.
fn change_root(fixture: &Fixture) -> TempDir {
    let new_root = tempfile::tempdir().unwrap();
    fixture.update_storage(|storage| storage.posix_mut().root = new_root.path().display().to_string());
    new_root
}

#[tokio::test]
async fn hung_storage_recovers_after_root_change() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let hung = alice.block_pool();
    let new_root = change_root(&fixture);
    let uploaded = tokio::time::timeout(Duration::from_secs(30), alice.upload("/a", b"new")).await;
    hung.wait();
    uploaded.unwrap().unwrap();
    assert_eq!(std::fs::read(new_root.path().join("alice/a")).unwrap(), b"new");
}

#[tokio::test]
async fn root_change_revokes_writes_but_not_reads() {
    let fixture = Fixture::new();
    fixture.write_file("old", b"old");
    let alice = User::alice(&fixture);
    let read = alice.open("/old", &reading()).await.unwrap();
    let in_place = alice.open("/old", &resuming()).await.unwrap();
    let new = alice.start_upload("/new", b"1").await;
    let _new_root = change_root(&fixture);
    for file in [in_place, new] {
        let written = file.write_at(0, Bytes::from_static(b"lost")).await;
        assert!(matches!(written, Err(VfsError::Revoked(_))), "{written:?}");
        let committed = file.commit().await;
        assert!(matches!(committed, Err(VfsError::Revoked(_))), "{committed:?}");
    }
    assert_eq!(read.read_at(0, 10).await.unwrap(), &b"old"[..]);
    assert_eq!(fixture.read_file("old").unwrap(), b"old");
}

#[tokio::test]
async fn upload_to_old_root_does_not_block_folder_removal() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    alice.create_folder("/in").await.unwrap();
    let folder = path("/in");
    let _upload = alice.start_upload("/in/a", b"1").await;
    assert_eq!(
        alice.vfs.remove_folder(&alice.session, &folder).await,
        Err(VfsError::NotEmpty)
    );
    let _new_root = change_root(&fixture);
    alice.create_folder("/in").await.unwrap();
    assert_eq!(alice.vfs.remove_folder(&alice.session, &folder).await, Ok(()));
}

#[tokio::test]
async fn root_must_not_overlap_a_data_directory() {
    let fixture = Fixture::new();
    let base = fixture.root().canonicalize().unwrap();
    for folder in ["node/data/cluster", "node/data-files"] {
        std::fs::create_dir_all(base.join(folder)).unwrap();
    }
    fixture.set_account("alice", crate::tests::fixture::account("/"));
    let alice = User::alice(&fixture);
    alice.vfs.set_data_dirs(2, vec![base.join("node/data")]);
    let link = base.join("link");
    for (folder, usable) in [
        ("node", false),
        ("node/data", false),
        ("node/data/cluster", false),
        ("node/data-files", true),
    ] {
        std::os::unix::fs::symlink(folder, &link).unwrap();
        for root in [&link, &base.join(folder)] {
            fixture.update_storage(|storage| storage.posix_mut().root = root.display().to_string());
            assert_eq!(alice.lstat("/").await.is_ok(), usable, "{folder}");
            assert_eq!(alice.upload("/a", b"x").await.is_ok(), usable, "{folder}");
            assert_eq!(alice.vfs.unhealthy_storages().is_empty(), usable, "{folder}");
        }
        std::fs::remove_file(&link).unwrap();
    }
}

#[tokio::test]
async fn data_directory_is_refused_under_any_path() {
    let fixture = Fixture::new();
    let base = fixture.root().canonicalize().unwrap().join("alice");
    let marker = format!("export/data/{DATA_DIR_MARKER}");
    for file in [marker.as_str(), "export/data/cluster/node.key", "export/other"] {
        fixture.write_file(file, b"x");
    }
    std::os::unix::fs::symlink("export/data/cluster", base.join("link")).unwrap();
    let alice = User::alice(&fixture);

    // The second time, the lookups are cached.
    for _ in 0..2 {
        alice.download("/export/other").await.unwrap();
        for folder in ["/export/data", "/export/data/cluster", "/link"] {
            assert!(alice.list(folder).await.is_err(), "{folder}");
            assert!(alice.download(&format!("{folder}/node.key")).await.is_err(), "{folder}");
            assert!(alice.upload(&format!("{folder}/new"), b"x").await.is_err(), "{folder}");
        }
    }
    assert!(alice.rename("/export/data", "/moved", false).await.is_err());
    assert!(alice.upload(&format!("/{DATA_DIR_MARKER}"), b"").await.is_err());

    for root in ["export/data", "export/data/cluster", "link"] {
        fixture.update_storage(|storage| storage.posix_mut().root = base.join(root).display().to_string());
        assert!(alice.upload("/new", b"x").await.is_err(), "{root}");
        assert!(!alice.vfs.unhealthy_storages().is_empty(), "{root}");
    }
}

#[tokio::test]
async fn root_must_not_be_in_proc() {
    let fixture = Fixture::new();
    let link = fixture.root().join("link");
    std::os::unix::fs::symlink("/proc/self", &link).unwrap();
    fixture.set_account("alice", crate::tests::fixture::account("/"));
    let alice = User::alice(&fixture);
    for root in ["/proc".to_owned(), link.display().to_string()] {
        fixture.update_storage(|storage| storage.posix_mut().root = root.clone());
        assert!(alice.lstat("/").await.is_err(), "{root}");
    }
}

/// Creates or deletes a partner that owns a folder in Alice's home.
fn set_owner(fixture: &Fixture, is_present: bool) {
    let spec = serde_json::json!({ "folders": [{ "storage": "disk", "path": "/alice/acme" }] });
    let spec = is_present.then(|| Kind::Partner.deserialize_spec(&spec).unwrap());
    let key = ObjectKey::new(Kind::Partner, &name("acme"));
    fixture.update_view(|view| view.substitute(&key, spec).unwrap());
}

#[tokio::test]
async fn upload_is_not_resumed_after_its_folder_has_changed_partner() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    alice.create_folder("/acme").await.unwrap();

    for (is_created, target) in [(true, "/acme/a"), (false, "/acme/b")] {
        let by_id = alice.stage_resumable(target, b"1").await;
        let locked = alice.lock_resumable(alice.stage_resumable(target, b"1").await).await;
        let beside = alice.stage_resumable("/a", b"1").await;
        alice.interrupt(alice.start_upload(target, b"1").await).await;
        assert_eq!(alice.size(target).await, Ok(1));
        assert_eq!(alice.offset(by_id).await, 1);

        set_owner(&fixture, is_created);

        assert_eq!(alice.size(target).await, Err(VfsError::NotFound));
        let state = alice.vfs.resumable_state(&alice.session, by_id).await;
        assert_eq!(state, Err(VfsError::NotFound));
        let lock = alice.vfs.lock_resumable(&alice.session, by_id).await;
        assert_eq!(lock.err(), Some(VfsError::NotFound));
        let published = locked.publish().await;
        assert!(matches!(published, Err(VfsError::Revoked(_))), "{published:?}");
        assert_eq!(alice.offset(beside).await, 1);
    }
}

#[tokio::test]
async fn upload_is_not_published_after_its_folder_has_changed_partner() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    alice.create_folder("/acme").await.unwrap();

    for is_created in [true, false] {
        let inside = alice.start_upload("/acme/a", b"1").await;
        let beside = alice.start_upload("/a", b"1").await;
        set_owner(&fixture, is_created);

        let committed = inside.commit().await;
        assert!(matches!(committed, Err(VfsError::Revoked(_))), "{committed:?}");
        beside.commit().await.unwrap();
    }
    assert_eq!(fixture.read_file("acme/a"), None);
}
