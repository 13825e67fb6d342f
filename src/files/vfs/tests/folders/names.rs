//! Tests for creating folders, removing and renaming.

use argosy_events::Journal;
use argosy_model::catalog::Operation::{self, List, Overwrite, Read, Rename, Write};
use argosy_model::catalog::{Grant, GrantScope, Operations};

use crate::VfsError;
use crate::tests::fixture::{Fixture, User, account, grant, mount, path};

#[tokio::test]
async fn creates_folders_and_removes_empty_ones() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let remove = |target: &'static str| {
        let alice = alice.clone();
        async move { alice.vfs.remove_folder(&alice.session, &path(target)).await }
    };
    alice.create_folder("/in").await.unwrap();
    assert_eq!(alice.create_folder("/in").await, Err(VfsError::Exists));
    assert_eq!(alice.create_folder("/").await, Err(VfsError::Exists));
    assert_eq!(alice.create_folder("/no/where").await, Err(VfsError::NotFound));
    alice.upload("/in/a", b"x").await.unwrap();
    assert_eq!(remove("/in").await, Err(VfsError::NotEmpty));
    assert_eq!(alice.remove("/in").await, Err(VfsError::IsFolder));
    assert_eq!(remove("/in/a").await, Err(VfsError::NotFolder));
    alice.remove("/in/a").await.unwrap();
    assert_eq!(alice.remove("/in/a").await, Err(VfsError::NotFound));
    remove("/in").await.unwrap();
    assert_eq!(remove("/in").await, Err(VfsError::NotFound));
    assert_eq!(remove("/").await, Err(VfsError::Denied(Operation::RemoveFolder)));
}

/// A process that polls a folder may remove subfolders that appear to be empty.
#[tokio::test]
async fn cannot_remove_folder_with_open_upload() {
    let fixture = Fixture::new();
    fixture.set_account("eve", account("/alice"));
    let alice = User::alice(&fixture);
    let eve = User::new(&fixture, &alice.vfs, "eve");
    let folder = path("/in");
    let remove = || eve.vfs.remove_folder(&eve.session, &folder);
    alice.create_folder("/in").await.unwrap();
    let file = alice.start_upload("/in/a", b"12345").await;
    assert_eq!(eve.names("/in").await, []);
    assert_eq!(remove().await, Err(VfsError::NotEmpty));
    file.commit().await.unwrap();
    assert_eq!(fixture.read_file("in/a").unwrap(), b"12345");
    eve.remove("/in/a").await.unwrap();
    assert_eq!(remove().await, Ok(()));
}

#[tokio::test]
async fn rename_replaces_only_with_overwrite_flag() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"a");
    fixture.write_file("b", b"b");
    fixture.write_file("dir/x", b"x");
    let alice = User::alice(&fixture);
    assert_eq!(alice.rename("/a", "/b", false).await, Err(VfsError::Exists));
    assert_eq!(alice.rename("/a", "/a", false).await, Err(VfsError::Exists));
    assert_eq!(alice.rename("/a", "/a", true).await, Ok(()));
    assert_eq!(alice.rename("/missing", "/c", true).await, Err(VfsError::NotFound));
    assert_eq!(alice.rename("/a", "/dir", true).await, Err(VfsError::IsFolder));
    assert_eq!(alice.rename("/dir", "/b", true).await, Err(VfsError::NotFolder));
    assert!(matches!(
        alice.rename("/dir", "/dir/x/y", true).await,
        Err(VfsError::Unsupported(_) | VfsError::NotFolder)
    ));
    assert!(matches!(
        alice.rename("/dir", "/dir/y", true).await,
        Err(VfsError::Unsupported(_))
    ));
    alice.rename("/a", "/b", true).await.unwrap();
    assert_eq!(
        (fixture.read_file("a"), fixture.read_file("b").unwrap()),
        (None, b"a".to_vec())
    );
    alice.rename("/dir", "/moved", false).await.unwrap();
    assert_eq!(fixture.read_file("moved/x").unwrap(), b"x");
}

#[tokio::test]
async fn renaming_open_upload_onto_folder_fails_harmlessly() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"old");
    fixture.write_file("dir/x", b"x");
    let alice = User::alice(&fixture);
    let file = alice.start_upload("/a", b"new").await;
    assert_eq!(alice.rename("/a", "/dir", true).await, Err(VfsError::IsFolder));
    assert_eq!(fixture.read_file("a").unwrap(), b"old");
    file.commit().await.unwrap();
    assert_eq!(fixture.read_file("a").unwrap(), b"new");
}

#[tokio::test]
async fn rename_does_not_replace_without_noreplace_support() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"a");
    fixture.write_file("b", b"b");
    fixture.write_file("dir/x", b"x");
    let point = argosy_storage::posix::FaultPoint::RenameNoReplace;
    let alice = User::new(
        &fixture,
        &fixture.node_failing(point, rustix::io::Errno::INVAL),
        "alice",
    );
    assert_eq!(alice.rename("/a", "/b", false).await, Err(VfsError::Exists));
    alice.rename("/a", "/c", false).await.unwrap();
    assert_eq!(
        (fixture.read_file("a"), fixture.read_file("c").unwrap()),
        (None, b"a".to_vec())
    );
    alice.rename("/dir", "/moved", false).await.unwrap();
    assert_eq!(fixture.read_file("moved/x").unwrap(), b"x");
}

#[tokio::test]
async fn rename_onto_file_requires_overwrite_permission() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"a");
    fixture.write_file("b", b"b");
    fixture.set_grants(vec![grant("/", &[Rename, List, Read, Write])]);
    let alice = User::alice(&fixture);
    assert_eq!(alice.rename("/a", "/b", true).await, Err(VfsError::Denied(Overwrite)));
    alice.rename("/a", "/c", true).await.unwrap();
    fixture.set_grants(vec![grant("/in", &[Rename, List])]);
    fixture.write_file("in/a", b"a");
    assert_eq!(
        alice.rename("/in/a", "/out", false).await,
        Err(VfsError::Denied(Rename))
    );
    assert_eq!(alice.rename("/c", "/in/c", false).await, Err(VfsError::Denied(Rename)));
}

#[tokio::test]
async fn cannot_rename_folder_containing_denied_path() {
    let fixture = Fixture::new();
    fixture.write_file("a/secret/file", b"s");
    let deny = Grant {
        scope: GrantScope::Below(path("/a/secret")),
        allow: Operations::NONE,
        deny: Operations::ALL,
    };
    fixture.set_grants(vec![grant("/", &Operation::ALL), deny]);
    let alice = User::alice(&fixture);
    assert_eq!(alice.rename("/a", "/b", false).await, Err(VfsError::Denied(Rename)));
}

#[tokio::test]
async fn cannot_remove_or_rename_mount_points() {
    let fixture = Fixture::new();
    let mut spec = account("/alice");
    spec.mounts = vec![mount("/x/box", "/pool", Some(vec![grant("/x/box", &Operation::ALL)]))];
    fixture.set_account("alice", spec);
    fixture.write_file("x/own", b"");
    let alice = User::alice(&fixture);
    for target in ["/", "/x", "/x/box"] {
        let removed = alice.vfs.remove_folder(&alice.session, &path(target)).await;
        assert!(matches!(removed, Err(VfsError::Denied(_))), "{target}: {removed:?}");
        assert!(alice.remove(target).await.is_err());
        assert!(
            matches!(alice.rename(target, "/new", true).await, Err(VfsError::Denied(_))),
            "{target}"
        );
        assert_eq!(alice.create_folder(target).await, Err(VfsError::Exists));
    }
    fixture.write_file("file", b"x");
    assert!(alice.rename("/file", "/x/box", true).await.is_err());
    alice.rename("/file", "/x/box/file", false).await.unwrap();
    assert!(fixture.root().join("pool/file").exists());
}

#[tokio::test]
async fn rejects_rename_across_storages() {
    let fixture = Fixture::new();
    let second = tempfile::tempdir().unwrap();
    fixture.update_view(|view| {
        let mut object = (**view.storages.get("disk").unwrap()).clone();
        object.name = crate::tests::fixture::name("second");
        object.spec.posix_mut().root = second.path().display().to_string();
        view.storages.insert(object.name.clone(), std::sync::Arc::new(object));
    });
    let mut spec = account("/alice");
    let mut other = mount("/other", "/", Some(vec![grant("/other", &Operation::ALL)]));
    other.storage = crate::tests::fixture::name("second").into();
    spec.mounts = vec![other];
    fixture.set_account("alice", spec);
    fixture.write_file("a", b"a");
    let alice = User::alice(&fixture);
    assert_eq!(
        alice.rename("/a", "/other/a", false).await,
        Err(VfsError::CrossesStorages)
    );
    alice.upload("/other/b", b"b").await.unwrap();
    assert_eq!(std::fs::read(second.path().join("b")).unwrap(), b"b");
}

#[tokio::test]
async fn events_record_peer_address_of_connection() {
    let fixture = Fixture::new();
    let events = tempfile::tempdir().unwrap();
    let journal = Journal::open(events.path(), "n", fixture.clock.clone()).unwrap();
    let vfs = fixture.node_with_journal(journal.clone());
    let alice = fixture.session("alice");
    let later = vfs.for_peer(([127, 0, 0, 1], 5000).into());
    vfs.create_folder(&alice, &path("/first"), None).await.unwrap();
    later.create_folder(&alice, &path("/second"), None).await.unwrap();
    journal.flush();
    let file = std::fs::read_dir(events.path()).unwrap().next().unwrap().unwrap();
    let text = std::fs::read_to_string(file.path()).unwrap();
    let ports: Vec<_> = text
        .lines()
        .map(|line| (line.contains("127.0.0.1:4000"), line.contains("127.0.0.1:5000")))
        .collect();
    assert_eq!(ports, [(true, false), (false, true)], "{text}");
}

#[tokio::test]
async fn names_that_mean_something_else_on_windows_are_not_created() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    fixture.write_file("old.", b"1");
    for name in ["/a.exe.", "/a.exe ", "/a.exe::$DATA", "/..\\a", "/NUL", "/com1.txt"] {
        for result in [
            alice.upload(name, b"").await,
            alice.create_folder(name).await,
            alice.rename("/old.", name, false).await,
        ] {
            assert!(matches!(result, Err(VfsError::InvalidName(_))), "{name}: {result:?}");
        }
    }
    assert_eq!(alice.download("/old.").await.unwrap(), b"1");
    alice.rename("/old.", "/console.txt", false).await.unwrap();
}

#[tokio::test]
async fn denied_pattern_also_matches_the_name_on_windows() {
    let fixture = Fixture::new();
    fixture.update_storage(|storage| storage.allow_unsafe_names = true);
    let mut spec = account("/alice");
    spec.restrictions.files_denied = crate::tests::access::restricted::patterns(&["*.exe"]);
    fixture.set_account("alice", spec);
    let alice = User::alice(&fixture);
    alice.upload("/a.txt.", b"").await.unwrap();
    for name in ["/a.exe.", "/a.exe ", "/a.exe::$DATA"] {
        assert!(alice.upload(name, b"").await.is_err(), "{name}");
    }
}

#[tokio::test]
async fn home_without_grants_allows_nothing() {
    let fixture = Fixture::new();
    fixture.write_file("f", b"1");
    fixture.set_grants(Vec::new());
    let alice = User::alice(&fixture);
    assert!(alice.download("/f").await.is_err() && alice.remove("/f").await.is_err());
    assert!(alice.upload("/new", b"").await.is_err() && alice.create_folder("/new").await.is_err());
}
