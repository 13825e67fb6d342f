//! Storages whose file system ignores case. The folders here do not: both spellings are there, so that a refusal is the
//! decision's and not the disk's.

use argosy_model::catalog::{Grant, Operation, Operations};

use super::fixture::{House, User, account, grant, mount, name, path, writing};
use crate::VfsError;
use crate::case::{have_second_spellings, may_be_anothers};

/// `alice` may do everything but read below `/secret`, which is there in two spellings.
fn house() -> House {
    let house = House::new();
    for at in ["secret/a", "SECRET/a", "b"] {
        house.put(at, b"content");
    }
    let denied = Grant {
        deny: Operations::NONE.with(Operation::Read),
        ..grant("/secret", &[])
    };
    house.grants(vec![grant("/", &Operation::ALL), denied]);
    house
}

#[tokio::test]
async fn a_denial_holds_for_every_spelling_where_the_storage_ignores_case() {
    let house = house();
    let alice = User::alice(&house);
    alice.download("/SECRET/a").await.unwrap();
    house.storage(|storage| storage.case_insensitive = true);
    for at in ["/secret/a", "/SECRET/a", "/Secret/A"] {
        assert_eq!(alice.download(at).await, Err(VfsError::Denied(Operation::Read)), "{at}");
    }
    alice.download("/b").await.unwrap();
    alice.upload("/New", b"new").await.unwrap();
    assert_eq!(house.get("New").as_deref(), Some(&b"new"[..]), "its own spelling stays");
}

#[tokio::test]
async fn a_storage_that_is_found_to_ignore_case_is_judged_so_and_told_until_its_setting_says_it() {
    let house = house();
    let alice = User::alice(&house);
    // As such a file system shows the staging folder.
    std::fs::create_dir(house.root().join(".ARGOSY-STAGING")).unwrap();
    alice.download("/SECRET/a").await.unwrap();
    alice.upload("/c", b"").await.unwrap();
    assert_eq!(alice.vfs.unhealthy_storages(), [name("disk")]);
    let refused = alice.download("/SECRET/a").await;
    assert_eq!(refused, Err(VfsError::Denied(Operation::Read)));
    house.storage(|storage| storage.case_insensitive = true);
    assert!(alice.vfs.unhealthy_storages().is_empty());
    // A storage of the same name in another place is another one.
    let elsewhere = tempfile::tempdir().unwrap();
    house.storage(|storage| {
        storage.case_insensitive = false;
        storage.root = elsewhere.path().display().to_string();
    });
    alice.upload("/SECRET", b"").await.unwrap();
    alice.download("/SECRET").await.unwrap();
    assert!(alice.vfs.unhealthy_storages().is_empty());
}

#[tokio::test]
async fn what_is_mounted_later_at_a_storages_root_is_looked_at_anew() {
    let house = house();
    let alice = User::alice(&house);
    alice.upload("/c", b"").await.unwrap();
    alice.vfs.clean_at_start().await;
    assert!(alice.vfs.unhealthy_storages().is_empty());
    let second = house.root().join(".ARGOSY-STAGING");
    std::fs::create_dir(&second).unwrap();
    alice.vfs.clean_at_start().await;
    assert_eq!(alice.vfs.unhealthy_storages(), [name("disk")]);
    std::fs::remove_dir(&second).unwrap();
    alice.vfs.clean_at_start().await;
    assert!(alice.vfs.unhealthy_storages().is_empty());
}

#[test]
fn a_file_system_to_which_nobody_uploads_is_judged_by_its_names() {
    for (listed, case_insensitive, expected) in [
        (&["in", "Out"][..], true, Some(true)),
        (&["in", "Out"], false, Some(false)),
        // Both are there, as they can be where case counts.
        (&["in", "IN"], false, Some(false)),
        (&[], true, None),
    ] {
        let names: Vec<_> = listed.iter().map(|name| name.as_bytes().to_vec()).collect();
        let is_there = |asked: &[u8]| {
            let is_it = |name: &Vec<u8>| name == asked || case_insensitive && name.eq_ignore_ascii_case(asked);
            names.iter().any(is_it)
        };
        assert_eq!(have_second_spellings(&names, is_there), expected, "{listed:?}");
    }
}

#[test]
fn names_by_which_a_file_system_may_find_another_file_are_known() {
    for (name, expected) in [
        ("LETTER~1.TXT", true),
        ("a longer name~1.txt", false),
        ("secret::$DATA", true),
        ("secret::$INDEX_ALLOCATION", true),
        ("secre:0074", true),
        ("a\u{f022}b", true),
        ("cafe\u{301}", true),
        ("caf\u{e9}", false),
        ("Übung.txt", false),
        ("報告", false),
        ("letter.txt", false),
    ] {
        assert_eq!(may_be_anothers(name.as_bytes()), expected, "{name}");
    }
}

#[tokio::test]
async fn what_memory_knows_of_a_file_is_no_way_round_the_names_that_are_refused() {
    let house = House::in_folder(tempfile::tempdir_in("/dev/shm").unwrap());
    house.put("b", b"");
    house.storage(|storage| storage.case_insensitive = true);
    let alice = User::alice(&house);
    alice.lstat("/b").await.unwrap();
    assert!(matches!(alice.lstat("/b.").await, Err(VfsError::InvalidName(_))));
    let opened = alice.open("/b.", &writing()).await;
    assert!(matches!(opened.map(drop), Err(VfsError::InvalidName(_))));
}

#[tokio::test]
async fn where_case_is_ignored_a_name_that_may_be_another_files_is_taken_only_as_the_folder_lists_it() {
    let house = house();
    let alice = User::alice(&house);
    for at in ["LETTER~1.TXT", "end.", "end "] {
        house.put(at, b"there");
    }
    for (case_insensitive, refused) in [(false, false), (true, true)] {
        house.storage(|storage| storage.case_insensitive = case_insensitive);
        for at in ["/LETTER~1.TXT", "/end.", "/end "] {
            assert_eq!(alice.download(at).await.unwrap(), b"there", "{at}");
        }
        alice.upload("/NEW~1.TXT", b"").await.unwrap();
        alice.upload("/a longer name~1.txt", b"").await.unwrap();
        for at in ["/x.exe.", "/b ", "/folder./a"] {
            let uploaded = alice.upload(at, b"").await;
            let is_refused = matches!(uploaded, Err(VfsError::InvalidName(_)));
            assert_eq!(is_refused, refused, "{at}: {uploaded:?}");
        }
        for at in ["x.exe.", "b "] {
            let _ = std::fs::remove_file(house.on_disk(at));
        }
    }
}

#[tokio::test]
async fn a_mount_hides_what_the_disk_has_under_its_name_in_any_spelling() {
    let house = House::new();
    house.put("BOX/a", b"hidden");
    house.put("b", b"");
    let mut spec = account("/alice");
    spec.mounts = vec![mount("/box", "/pool", Some(vec![grant("/box", &Operation::ALL)]))];
    house.account("alice", spec);
    house.storage(|storage| storage.case_insensitive = true);
    let alice = User::alice(&house);
    let names: Vec<_> = alice.names("/").await.into_iter().map(|(name, _)| name).collect();
    assert_eq!(names, ["b", "box"]);
    assert_eq!(alice.download("/BOX/a").await, Err(VfsError::NotFound));
    assert!(alice.upload("/BOX/new", b"").await.is_err() && alice.upload("/Box", b"").await.is_err());
    alice.upload("/box/new", b"").await.unwrap();
}

#[tokio::test]
async fn two_spellings_are_one_place_to_locks_where_case_is_ignored() {
    let house = house();
    let alice = User::alice(&house);
    for case_insensitive in [false, true] {
        house.storage(|storage| storage.case_insensitive = case_insensitive);
        let (one, other) = (path("/Report"), path("/rePORT"));
        let one = alice.vfs.location(&alice.session, &one, false).await.unwrap();
        let other = alice.vfs.location(&alice.session, &other, false).await.unwrap();
        assert_eq!(one == other, case_insensitive);
    }
}
