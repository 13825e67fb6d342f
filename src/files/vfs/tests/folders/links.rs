//! Tests for links. They are followed only within the mount, stored as relative paths, and authorized on both the link
//! and its target.

use std::os::unix::fs::symlink;

use argosy_events::Journal;
use argosy_model::catalog::Operation::{self, Append, Delete, Links, List, Overwrite, Read, SetAttributes, Write};

use crate::tests::fixture::{Fixture, User, account, grant, mount, path, writing};
use crate::{FileType, VfsError};

async fn create_link(user: &User, target: &str, link_path: &str) -> Result<(), VfsError> {
    user.vfs
        .create_symlink(&user.session, target.as_bytes(), &path(link_path))
        .await
}

async fn read_link(user: &User, link_path: &str) -> Result<String, VfsError> {
    let text = user.vfs.read_link(&user.session, &path(link_path)).await?;
    Ok(String::from_utf8(text.to_vec()).unwrap())
}

fn forbidden(result: &Result<(), VfsError>) -> bool {
    matches!(result, Err(VfsError::Forbidden(_)))
}

#[tokio::test]
async fn follows_links_within_mount() {
    let fixture = Fixture::new();
    fixture.write_file("real/dir/file", b"content");
    symlink("real/dir", fixture.on_disk("short")).unwrap();
    symlink("../dir/file", fixture.on_disk("real/dir/self")).unwrap();
    let alice = User::alice(&fixture);
    assert_eq!(alice.download("/short/file").await.unwrap(), b"content");
    assert_eq!(alice.download("/short/self").await.unwrap(), b"content");
    assert_eq!(alice.lstat("/short").await.unwrap().file_type, FileType::Link);
    let followed = alice
        .vfs
        .attributes(&alice.session, &path("/short"), true)
        .await
        .unwrap();
    assert_eq!(followed.file_type, FileType::Folder);
    alice.upload("/short/new", b"n").await.unwrap();
    alice.upload("/short/self", b"through the link").await.unwrap();
    assert_eq!(fixture.read_file("real/dir/new").unwrap(), b"n");
    assert_eq!(fixture.read_file("real/dir/file").unwrap(), b"through the link");
    assert_eq!(alice.lstat("/short/self").await.unwrap().file_type, FileType::Link);
}

#[tokio::test]
async fn never_follows_link_out_of_mount() {
    let fixture = Fixture::new();
    fixture.write_file("in/file", b"x");
    std::fs::create_dir_all(fixture.root().join("bob")).unwrap();
    std::fs::write(fixture.root().join("bob/secret"), b"secret").unwrap();
    for (text, link_path) in [
        ("/etc", "absolute"),
        ("../bob", "up"),
        ("in/../../bob", "round"),
        ("loop", "loop"),
    ] {
        symlink(text, fixture.on_disk(link_path)).unwrap();
        let alice = User::alice(&fixture);
        for below in ["", "/secret"] {
            let link_path = format!("/{link_path}{below}");
            let followed = alice.vfs.attributes(&alice.session, &path(&link_path), true).await;
            assert_eq!(followed.err(), Some(VfsError::OutOfMount), "{link_path}");
            assert_eq!(
                alice.open(&link_path, &crate::tests::fixture::reading()).await.err(),
                Some(VfsError::OutOfMount),
                "{link_path}"
            );
            assert_eq!(
                alice.open(&link_path, &writing()).await.err(),
                Some(VfsError::OutOfMount),
                "{link_path}"
            );
            assert_eq!(
                alice.list(&link_path).await.err(),
                Some(VfsError::OutOfMount),
                "{link_path}"
            );
        }
        let inner = format!("/{link_path}/secret");
        assert_eq!(alice.remove(&inner).await, Err(VfsError::OutOfMount));
        assert_eq!(alice.rename(&inner, "/mine", false).await, Err(VfsError::OutOfMount));
        assert_eq!(alice.create_folder(&inner).await, Err(VfsError::OutOfMount));
        alice.remove(&format!("/{link_path}")).await.unwrap();
    }
    assert_eq!(std::fs::read(fixture.root().join("bob/secret")).unwrap(), b"secret");
}

#[tokio::test]
async fn swapping_folder_for_link_cannot_escape_mount() {
    let fixture = Fixture::new();
    std::fs::create_dir_all(fixture.root().join("bob")).unwrap();
    std::fs::write(fixture.root().join("bob/file"), b"secret").unwrap();
    fixture.write_file("dir/file", b"mine");
    let alice = User::alice(&fixture);
    let dir = fixture.on_disk("dir");
    let aside = fixture.on_disk("aside");
    let done = std::sync::Arc::new(std::sync::atomic::AtomicBool::new(false));
    let stop = done.clone();
    let swapper = std::thread::spawn(move || {
        while !stop.load(std::sync::atomic::Ordering::Relaxed) {
            std::fs::rename(&dir, &aside).unwrap();
            symlink("../bob", &dir).unwrap();
            std::fs::remove_file(&dir).unwrap();
            std::fs::rename(&aside, &dir).unwrap();
        }
    });
    let mut read = 0;
    // Most attempts may hit a moment when the folder is missing, so repeat until enough have succeeded.
    for round in 0..1_000_000 {
        if round >= 500 && read >= 20 {
            break;
        }
        if let Ok(content) = alice.download("/dir/file").await {
            assert_eq!(content, b"mine");
            read += 1;
        }
        // The upload may fail, depending on timing, but it must never land outside the mount.
        let _ = alice.upload("/dir/new", b"n").await;
    }
    done.store(true, std::sync::atomic::Ordering::Relaxed);
    swapper.join().unwrap();
    assert!(read >= 20);
    assert!(!fixture.root().join("bob/new").exists());
}

#[tokio::test]
async fn creating_links_needs_a_grant() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"x");
    let alice = User::alice(&fixture);
    assert_eq!(create_link(&alice, "a", "/l").await, Err(VfsError::Denied(Links)));
    let linked = alice
        .vfs
        .create_hard_link(&alice.session, &path("/a"), &path("/l"))
        .await;
    assert_eq!(linked, Err(VfsError::Denied(Links)));
}

#[tokio::test]
async fn stores_client_link_without_parent_components() {
    let fixture = Fixture::new();
    fixture.allow_links();
    fixture.write_file("a/b/file", b"x");
    let alice = User::alice(&fixture);
    for (to, link_path, stored) in [
        ("/a/b/file", "/a/link1", "b/file"),
        ("/a/b/file", "/link2", "a/b/file"),
        ("../b/nothing", "/a/b/link3", "nothing"),
        ("./file", "/a/b/link4", "./file"),
        ("/", "/s", "."),
        // The kernel would resolve this text to the storage's parent folder.
        ("s/s/../../x", "/y", "x"),
    ] {
        create_link(&alice, to, link_path).await.unwrap();
        assert_eq!(read_link(&alice, link_path).await.unwrap(), stored);
        let on_disk = std::fs::read_link(fixture.on_disk(&link_path[1..])).unwrap();
        assert_eq!(on_disk.to_str(), Some(stored));
    }
    // Each of these would lead to Bob's files once `b` is moved up.
    for to in ["../../bob/pay.csv", "/bob/pay.csv", "..", "x/../../bob"] {
        assert!(forbidden(&create_link(&alice, to, "/a/b/up").await), "{to}");
    }
    for (to, link_path) in [("../../../etc/passwd", "/a/b/out"), ("..", "/out")] {
        assert_eq!(create_link(&alice, to, link_path).await, Err(VfsError::OutOfMount));
    }
    assert_eq!(create_link(&alice, "x", "/link2").await, Err(VfsError::Exists));
    assert!(matches!(
        create_link(&alice, "", "/l").await,
        Err(VfsError::InvalidName(_))
    ));
    assert!(matches!(
        create_link(&alice, "a\0b", "/l").await,
        Err(VfsError::InvalidName(_))
    ));
    assert!(matches!(
        create_link(&alice, "/.argosy-staging", "/l").await,
        Err(VfsError::InvalidName(_))
    ));
    assert_eq!(alice.download("/a/link1").await.unwrap(), b"x");
}

#[tokio::test]
async fn link_moves_only_with_its_folder() {
    let fixture = Fixture::new();
    fixture.allow_links();
    fixture.set_account("staff", account("/"));
    fixture.write_file("a/bob/pay.csv", b"decoy");
    fixture.write_file("../bob/pay.csv", b"secret");
    let alice = User::alice(&fixture);
    let staff = User::new(&fixture, &alice.vfs, "staff");
    create_link(&alice, "bob/pay.csv", "/a/l").await.unwrap();
    assert!(forbidden(&alice.rename("/a/l", "/report.csv", true).await));
    assert!(forbidden(&staff.rename("/alice/a/l", "/report.csv", false).await));
    alice.rename("/a/l", "/a/report.csv", false).await.unwrap();
    staff.rename("/alice/a", "/a", false).await.unwrap();
    assert_eq!(staff.download("/a/report.csv").await.unwrap(), b"decoy");
}

#[tokio::test]
async fn link_event_records_resolved_target() {
    let fixture = Fixture::new();
    fixture.allow_links();
    fixture.write_file("deep/down/file", b"x");
    symlink("deep/down", fixture.on_disk("short")).unwrap();
    let events = tempfile::tempdir().unwrap();
    let journal = Journal::open(events.path(), "n", fixture.clock.clone()).unwrap();
    let vfs = fixture.node_with_journal(journal.clone());
    let alice = fixture.session("alice");
    let table = [
        ("/deep/down/file", "/link1", "/deep/down/file"),
        ("file", "/short/link2", "/deep/down/file"),
        ("../down/up", "/short/link3", "/deep/down/up"),
        ("../../etc/passwd", "/refused", "/etc/passwd"),
    ];
    for (target, link_path, _) in table {
        let result = vfs.create_symlink(&alice, target.as_bytes(), &path(link_path)).await;
        assert_eq!(result.is_ok(), link_path != "/refused", "{link_path}: {result:?}");
    }
    journal.flush();
    let file = std::fs::read_dir(events.path()).unwrap().next().unwrap().unwrap();
    let text = std::fs::read_to_string(file.path()).unwrap();
    assert_eq!(text.lines().count(), table.len(), "{text}");
    for (line, (_, link_path, expected_target)) in text.lines().zip(table) {
        let event: serde_json::Value = serde_json::from_str(line).unwrap();
        assert_eq!(
            (&event["path"], &event["target"]),
            (&link_path.into(), &expected_target.into())
        );
    }
}

#[tokio::test]
async fn absolute_link_created_through_link_resolves_correctly() {
    let fixture = Fixture::new();
    fixture.allow_links();
    fixture.write_file("deep/down/here/file", b"found");
    symlink("deep/down/here", fixture.on_disk("short")).unwrap();
    let alice = User::alice(&fixture);
    create_link(&alice, "/deep/down/here/file", "/short/l").await.unwrap();
    assert_eq!(alice.download("/short/l").await.unwrap(), b"found");
    assert_eq!(read_link(&alice, "/short/l").await.unwrap(), "file");
}

#[tokio::test]
async fn rejects_link_into_another_mount() {
    let fixture = Fixture::new();
    let mut spec = account("/alice");
    spec.mounts = vec![mount("/box", "/pool", Some(vec![grant("/box", &Operation::ALL)]))];
    spec.grants = vec![grant("/", &[Links])];
    fixture.set_account("alice", spec);
    fixture.write_file("file", b"x");
    let alice = User::alice(&fixture);
    assert_eq!(create_link(&alice, "/box/file", "/l").await, Err(VfsError::OutOfMount));
    assert_eq!(create_link(&alice, "box/file", "/l").await, Err(VfsError::OutOfMount));
    assert_eq!(create_link(&alice, "/file", "/box/l").await, Err(VfsError::OutOfMount));
    assert_eq!(create_link(&alice, "/box/file", "/box/l").await, Ok(()));
    assert_eq!(read_link(&alice, "/box/l").await.unwrap(), "file");
    let file = path("/file");
    let link = path("/box/hard");
    assert!(forbidden(
        &alice.vfs.create_hard_link(&alice.session, &file, &link).await
    ));
}

#[tokio::test]
async fn cannot_move_ancestor_of_mount_through_link() {
    let fixture = Fixture::new();
    fixture.write_file("a/b/file", b"read only");
    let mut spec = account("/alice");
    // Mount a folder of the home with fewer permissions than the home has.
    spec.mounts = vec![mount("/a/b", "/alice/a/b", Some(vec![grant("/a/b", &[List, Read])]))];
    fixture.set_account("alice", spec);
    let alice = User::alice(&fixture);
    symlink(".", fixture.on_disk("way")).unwrap();
    for from in ["/a", "/way/a"] {
        let denied = Err(VfsError::Denied(Operation::Rename));
        assert_eq!(alice.rename(from, "/free", false).await, denied, "{from}");
    }
    assert_eq!(fixture.read_file("a/b/file").unwrap(), b"read only");
}

#[tokio::test]
async fn read_link_hides_targets_outside_mount() {
    let fixture = Fixture::new();
    fixture.write_file("x", b"");
    symlink("/srv/real/place", fixture.on_disk("abs")).unwrap();
    symlink("../../up", fixture.on_disk("up")).unwrap();
    let alice = User::alice(&fixture);
    assert_eq!(read_link(&alice, "/abs").await, Err(VfsError::OutOfMount));
    assert_eq!(read_link(&alice, "/up").await, Err(VfsError::OutOfMount));
    assert!(matches!(read_link(&alice, "/x").await, Err(VfsError::Unsupported(_))));
}

#[tokio::test]
async fn authorizes_link_target() {
    let fixture = Fixture::new();
    fixture.write_file("pub/x", b"");
    fixture.write_file("secret/file", b"s");
    fixture.set_grants(vec![grant("/pub", &Operation::ALL)]);
    symlink("../secret", fixture.on_disk("pub/link")).unwrap();
    symlink("../secret/file", fixture.on_disk("pub/file")).unwrap();
    let alice = User::alice(&fixture);
    let denied = Err(VfsError::Denied(Read));
    assert_eq!(alice.download("/pub/link/file").await, denied.clone());
    assert_eq!(alice.download("/pub/file").await, denied);
    assert_eq!(alice.list("/pub/link").await.err(), Some(VfsError::Denied(List)));
    assert!(matches!(
        alice.upload("/pub/link/new", b"").await,
        Err(VfsError::Denied(_))
    ));
    assert!(matches!(alice.remove("/pub/link/file").await, Err(VfsError::Denied(_))));
    assert!(matches!(
        alice.create_folder("/pub/link/sub").await,
        Err(VfsError::Denied(_))
    ));
}

#[tokio::test]
async fn link_does_not_reveal_existence_of_denied_paths() {
    let fixture = Fixture::new();
    fixture.write_file("pub/x", b"");
    fixture.write_file("secret/folder/x", b"s");
    fixture.write_file("secret/file", b"s");
    fixture.set_grants(vec![grant("/pub", &Operation::ALL)]);
    let alice = User::alice(&fixture);
    for below in ["", "/x", "/y", "/x/y", "/../../pub/x", "/../x"] {
        for name in ["folder", "file", "missing"] {
            symlink(format!("../secret/{name}{below}"), fixture.on_disk("pub/link")).unwrap();
            let attributes = alice.vfs.attributes(&alice.session, &path("/pub/link"), true).await;
            let space = alice.vfs.space(&alice.session, &path("/pub/link")).await;
            let errors = (attributes.err(), space.err(), alice.download("/pub/link").await.err());
            let denied = |operation| Some(VfsError::Denied(operation));
            let expected = (denied(List), denied(List), denied(Read));
            assert_eq!(errors, expected, "{name}{below}");
            alice.remove("/pub/link").await.unwrap();
        }
    }
}

#[tokio::test]
async fn hard_link_needs_links_and_full_access_to_source() {
    let hard_link = |user: User| async move {
        user.vfs
            .create_hard_link(&user.session, &path("/a"), &path("/in/b"))
            .await
    };
    let needed = [Links, Read, Overwrite, Append, SetAttributes, Delete];
    let mut cases = vec![
        (needed.to_vec(), vec![Links, Write], Ok(())),
        (needed.to_vec(), vec![Links], Err(VfsError::Denied(Write))),
        (needed.to_vec(), vec![Write], Err(VfsError::Denied(Links))),
    ];
    for missing in needed {
        let rest = needed.into_iter().filter(|operation| *operation != missing).collect();
        cases.push((rest, Operation::ALL.to_vec(), Err(VfsError::Denied(missing))));
    }
    for (source, folder, expected) in cases {
        let fixture = Fixture::in_memory();
        fixture.write_file("a", b"a");
        std::fs::create_dir(fixture.on_disk("in")).unwrap();
        fixture.set_grants(vec![grant("/a", &source), grant("/in", &folder)]);
        assert_eq!(
            hard_link(User::alice(&fixture)).await,
            expected,
            "{source:?} {folder:?}"
        );
        assert_eq!(fixture.read_file("in/b").is_some(), expected.is_ok());
    }
}
