//! Tests for listings: batches, mounts and names that are not UTF-8.

use argosy_model::catalog::Operation::{List, Read};

use crate::tests::fixture::{Fixture, User, account, grant, mount};
use crate::{FileType, VfsError};

#[tokio::test]
async fn lists_in_batches_without_dot_entries() {
    let fixture = Fixture::new();
    for number in 0..50 {
        fixture.write_file(&format!("file-{number}"), b"1234");
    }
    let alice = User::alice(&fixture);
    let mut listing = alice.list("/").await.unwrap();
    let mut seen = std::collections::BTreeSet::new();
    loop {
        let entries = listing.next(7).await.unwrap();
        assert!(entries.len() <= 7);
        if entries.is_empty() {
            break;
        }
        for entry in entries {
            assert_eq!((entry.attributes.file_type, entry.attributes.size), (FileType::File, 4));
            assert!(seen.insert(entry.name));
        }
    }
    assert_eq!(seen.len(), 50);
    assert!(listing.next(7).await.unwrap().is_empty());
}

#[tokio::test]
async fn partial_uploads_are_listed_last_and_looked_up_lazily() {
    let fixture = Fixture::new();
    fixture.update_storage(|storage| storage.list_partial_uploads = true);
    let alice = User::alice(&fixture);
    for number in 0..7 {
        let file = alice.start_upload(&format!("/part-{number}"), b"123").await;
        alice.interrupt(file).await;
    }
    fixture.write_file("part-3", b"whole");
    fixture.write_file("a", b"");
    let mut listing = alice.list("/").await.unwrap();
    alice.remove("/part-5").await.unwrap();
    let mut names = Vec::new();
    loop {
        let entries = listing.next(2).await.unwrap();
        if entries.is_empty() {
            break;
        }
        names.extend(entries.into_iter().map(|entry| entry.name));
    }
    names[..2].sort();
    assert_eq!(names, ["a", "part-3", "part-0", "part-1", "part-2", "part-4", "part-6"]);
}

#[tokio::test]
async fn supports_non_utf8_names() {
    use std::os::unix::ffi::OsStrExt;
    let fixture = Fixture::new();
    let odd = b"\xff\xfe \n\\";
    fixture.write_file("x", b"");
    std::fs::write(fixture.on_disk("").join(std::ffi::OsStr::from_bytes(odd)), b"odd").unwrap();
    let alice = User::alice(&fixture);
    let entries = alice.list("/").await.unwrap().next(10).await.unwrap();
    assert!(entries.iter().any(|entry| &entry.name[..] == odd));
    let odd = argosy_model::path::VirtualPath::parse(&[b"/", &odd[..]].concat()).unwrap();
    assert_eq!(alice.vfs.attributes(&alice.session, &odd, true).await.unwrap().size, 3);
}

#[tokio::test]
async fn lists_mounts_and_their_ancestors_once() {
    let fixture = Fixture::new();
    let mut spec = account("/alice");
    spec.mounts = vec![
        mount("/shared", "/pool/shared", Some(vec![grant("/shared", &[List, Read])])),
        mount(
            "/far/away/box",
            "/pool/box",
            Some(vec![grant("/far/away/box", &[List])]),
        ),
    ];
    fixture.set_account("alice", spec);
    fixture.write_file("shared/hidden-by-the-mount", b"x");
    fixture.write_file("own", b"12");
    std::fs::create_dir_all(fixture.root().join("pool/shared")).unwrap();
    std::fs::write(fixture.root().join("pool/shared/from-pool"), b"123").unwrap();
    let alice = User::alice(&fixture);
    let names = |target: &'static str| {
        let alice = alice.clone();
        async move {
            alice
                .names(target)
                .await
                .into_iter()
                .map(|(name, _)| name)
                .collect::<Vec<_>>()
        }
    };
    assert_eq!(names("/").await, ["far", "own", "shared"]);
    assert_eq!(names("/far").await, ["away"]);
    assert_eq!(names("/far/away").await, ["box"]);
    assert_eq!(names("/far/away/box").await, [] as [&str; 0]);
    assert_eq!(names("/shared").await, ["from-pool"]);
    assert_eq!(alice.lstat("/far").await.unwrap().file_type, FileType::Folder);
    std::os::unix::fs::symlink(".", fixture.on_disk("own-way")).unwrap();
    for target in ["/far", "/own-way/far"] {
        assert_eq!(alice.upload(target, b"x").await, Err(VfsError::IsFolder), "{target}");
    }
    assert_eq!(alice.lstat("/far/away/box").await.unwrap().file_type, FileType::Folder);
    assert!(
        fixture.root().join("pool/box").is_dir(),
        "the mount's folder was not created on first use"
    );
}

#[tokio::test]
async fn account_without_home_sees_only_mounts() {
    let fixture = Fixture::new();
    let mut spec = account("/alice");
    spec.home = None;
    spec.mounts = vec![mount("/a/b", "/pool", Some(vec![grant("/a/b", &[List])]))];
    fixture.set_account("alice", spec);
    let alice = User::alice(&fixture);
    assert_eq!(alice.names("/").await, [("a".to_owned(), 0)]);
    assert_eq!(alice.names("/a").await, [("b".to_owned(), 0)]);
    assert_eq!(alice.lstat("/").await.unwrap().file_type, FileType::Folder);
    assert_eq!(alice.lstat("/other").await, Err(VfsError::NotFound));
    assert_eq!(alice.list("/other").await.err(), Some(VfsError::NotFound));
    assert!(matches!(alice.create_folder("/other").await, Err(VfsError::Denied(_))));
    assert!(matches!(alice.upload("/other", b"x").await, Err(VfsError::Denied(_))));
}

#[tokio::test]
async fn listing_file_or_missing_folder_fails() {
    let fixture = Fixture::new();
    fixture.write_file("file", b"");
    let alice = User::alice(&fixture);
    assert_eq!(alice.list("/file").await.err(), Some(VfsError::NotFolder));
    assert_eq!(alice.list("/missing").await.err(), Some(VfsError::NotFound));
}

#[tokio::test]
async fn listing_stops_when_permission_is_revoked() {
    let fixture = Fixture::new();
    fixture.write_file("file", b"");
    let alice = User::alice(&fixture);
    let mut listing = alice.list("/").await.unwrap();
    fixture.set_grants(vec![grant("/", &[Read])]);
    assert_eq!(listing.next(10).await.err(), Some(VfsError::Denied(List)));
    assert_eq!(alice.list("/").await.err(), Some(VfsError::Denied(List)));
}

#[tokio::test]
async fn listing_stops_when_link_target_is_denied_or_home_moves() {
    let fixture = Fixture::new();
    fixture.write_file("in/file", b"");
    std::os::unix::fs::symlink("in", fixture.on_disk("link")).unwrap();
    let alice = User::alice(&fixture);
    let mut through_link = alice.list("/link").await.unwrap();
    fixture.set_grants(vec![grant("/link", &[List])]);
    assert_eq!(through_link.next(10).await.err(), Some(VfsError::Denied(List)));
    fixture.set_account("alice", account("/alice"));
    let mut listing = alice.list("/in").await.unwrap();
    fixture.set_account("alice", account("/elsewhere"));
    assert_eq!(listing.next(10).await.err(), Some(VfsError::NotFound));
}

#[tokio::test]
async fn clients_cannot_reach_the_copies_of_transfers() {
    let fixture = Fixture::new();
    fixture.write_file(".argosy-undelivered/t/a", b"secret");
    let alice = User::alice(&fixture);
    assert_eq!(alice.names("/").await, []);
    let download = alice.download("/.argosy-undelivered/t/a").await;
    assert!(matches!(download, Err(VfsError::InvalidName(_))), "{download:?}");
}
