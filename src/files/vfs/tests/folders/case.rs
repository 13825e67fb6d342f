//! Tests for case-insensitive storages.
//!
//! The test folders are case-sensitive and contain both spellings, so any rejection comes from the VFS rather than from
//! the file system.

use argosy_model::catalog::{Grant, Operation, Operations};
use argosy_storage::posix::testing::{all_resolve_in_other_case, may_be_alias};

use crate::VfsError;
use crate::tests::fixture::{Fixture, User, account, grant, mount, name, path, writing};

/// Returns a fixture in which `alice` may do everything except read below `/secret`, which exists in two spellings.
fn setup() -> Fixture {
    let fixture = Fixture::new();
    for file in ["secret/a", "SECRET/a", "b"] {
        fixture.write_file(file, b"content");
    }
    let denied = Grant {
        deny: Operations::NONE.with(Operation::Read),
        ..grant("/secret", &[])
    };
    fixture.set_grants(vec![grant("/", &Operation::ALL), denied]);
    fixture
}

#[tokio::test]
async fn denial_covers_all_spellings() {
    let fixture = setup();
    let alice = User::alice(&fixture);
    for file in ["/secret/a", "/SECRET/a", "/Secret/A"] {
        assert_eq!(
            alice.download(file).await,
            Err(VfsError::Denied(Operation::Read)),
            "{file}"
        );
    }
    alice.download("/b").await.unwrap();
    alice.upload("/New", b"new").await.unwrap();
    assert_eq!(
        fixture.read_file("New").as_deref(),
        Some(&b"new"[..]),
        "the name's case was not preserved"
    );
}

#[tokio::test]
async fn detected_case_insensitivity_is_enforced_and_reported() {
    let fixture = setup();
    fixture.set_grants(vec![grant("/", &[Operation::Write]), grant("/secret", &Operation::ALL)]);
    let alice = User::alice(&fixture);
    // Simulate a case-insensitive file system, on which the staging folder also resolves in upper case.
    std::fs::create_dir(fixture.root().join(".ARGOSY-STAGING")).unwrap();
    let result = alice.download("/SECRET/a").await;
    assert_eq!(result, Err(VfsError::Denied(Operation::Read)));
    alice.upload("/c", b"").await.unwrap();
    assert_eq!(alice.vfs.unhealthy_storages(), [name("disk")]);
    alice.download("/SECRET/a").await.unwrap();
    fixture.update_storage(|storage| storage.posix_mut().case_insensitive = true);
    assert!(alice.vfs.unhealthy_storages().is_empty());
    // The detection does not carry over to a storage with the same name but a different root.
    let elsewhere = tempfile::tempdir().unwrap();
    fixture.update_storage(|storage| {
        storage.posix_mut().case_insensitive = false;
        storage.posix_mut().root = elsewhere.path().display().to_string();
    });
    alice.upload("/SECRET", b"").await.unwrap();
    assert_eq!(alice.download("/SECRET").await, Err(VfsError::Denied(Operation::Read)));
    assert!(alice.vfs.unhealthy_storages().is_empty());
}

#[tokio::test]
async fn cleanup_probes_case_sensitivity_again() {
    let fixture = setup();
    let alice = User::alice(&fixture);
    alice.upload("/c", b"").await.unwrap();
    alice.vfs.clean_at_start().await;
    assert!(alice.vfs.unhealthy_storages().is_empty());
    let second = fixture.root().join(".ARGOSY-STAGING");
    std::fs::create_dir(&second).unwrap();
    alice.vfs.clean_at_start().await;
    assert_eq!(alice.vfs.unhealthy_storages(), [name("disk")]);
    std::fs::remove_dir(&second).unwrap();
    alice.vfs.clean_at_start().await;
    assert!(alice.vfs.unhealthy_storages().is_empty());
}

#[test]
fn detects_case_insensitivity_from_existing_names() {
    for (listed, case_insensitive, expected) in [
        (&["in", "Out"][..], true, Some(true)),
        (&["in", "Out"], false, Some(false)),
        // Both spellings are listed, which is possible on a case-sensitive file system.
        (&["in", "IN"], false, Some(false)),
        (&[], true, None),
    ] {
        let names: Vec<_> = listed.iter().map(|name| name.as_bytes().to_vec()).collect();
        let exists = |requested: &[u8]| {
            let is_match =
                |name: &Vec<u8>| name == requested || case_insensitive && name.eq_ignore_ascii_case(requested);
            names.iter().any(is_match)
        };
        assert_eq!(all_resolve_in_other_case(&names, exists), expected, "{listed:?}");
    }
}

#[test]
fn recognizes_possible_alias_names() {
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
        assert_eq!(may_be_alias(name.as_bytes()), expected, "{name}");
    }
}

#[tokio::test]
async fn fast_path_rejects_alias_names() {
    let fixture = Fixture::in_memory();
    fixture.write_file("b", b"");
    fixture.update_storage(|storage| storage.posix_mut().case_insensitive = true);
    let alice = User::alice(&fixture);
    alice.lstat("/b").await.unwrap();
    assert!(matches!(alice.lstat("/b.").await, Err(VfsError::InvalidName(_))));
    let opened = alice.open("/b.", &writing()).await;
    assert!(matches!(opened.map(drop), Err(VfsError::InvalidName(_))));
}

#[tokio::test]
async fn possible_alias_must_match_listed_name() {
    let fixture = setup();
    fixture.update_storage(|storage| storage.allow_unsafe_names = true);
    let alice = User::alice(&fixture);
    for file in ["LETTER~1.TXT", "end.", "end "] {
        fixture.write_file(file, b"there");
    }
    for (case_insensitive, expect_rejected) in [(false, false), (true, true)] {
        fixture.update_storage(|storage| storage.posix_mut().case_insensitive = case_insensitive);
        for file in ["/LETTER~1.TXT", "/end.", "/end "] {
            assert_eq!(alice.download(file).await.unwrap(), b"there", "{file}");
        }
        alice.upload("/NEW~1.TXT", b"").await.unwrap();
        alice.upload("/a longer name~1.txt", b"").await.unwrap();
        for file in ["/x.exe.", "/b ", "/folder./a"] {
            let uploaded = alice.upload(file, b"").await;
            let is_rejected = matches!(uploaded, Err(VfsError::InvalidName(_)));
            assert_eq!(is_rejected, expect_rejected, "{file}: {uploaded:?}");
        }
        for file in ["x.exe.", "b "] {
            let _ = std::fs::remove_file(fixture.on_disk(file));
        }
    }
}

#[tokio::test]
async fn mount_hides_disk_entry_in_any_case() {
    let fixture = Fixture::new();
    fixture.write_file("BOX/a", b"hidden");
    fixture.write_file("b", b"");
    let mut spec = account("/alice");
    spec.mounts = vec![mount("/box", "/pool", Some(vec![grant("/box", &Operation::ALL)]))];
    fixture.set_account("alice", spec);
    fixture.update_storage(|storage| storage.posix_mut().case_insensitive = true);
    let alice = User::alice(&fixture);
    let names: Vec<_> = alice.names("/").await.into_iter().map(|(name, _)| name).collect();
    assert_eq!(names, ["b", "box"]);
    assert_eq!(alice.download("/BOX/a").await, Err(VfsError::NotFound));
    assert!(alice.upload("/BOX/new", b"").await.is_err() && alice.upload("/Box", b"").await.is_err());
    alice.upload("/box/new", b"").await.unwrap();
}

#[tokio::test]
async fn spellings_share_lock_path_if_case_insensitive() {
    let fixture = setup();
    let alice = User::alice(&fixture);
    for case_insensitive in [false, true] {
        fixture.update_storage(|storage| storage.posix_mut().case_insensitive = case_insensitive);
        let first = path("/Report");
        let second = path("/rePORT");
        let first = alice.vfs.storage_path(&alice.session, &first, false).await.unwrap();
        let second = alice.vfs.storage_path(&alice.session, &second, false).await.unwrap();
        assert_eq!(first == second, case_insensitive);
    }
}
