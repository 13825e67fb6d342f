//! Tests for interrupted uploads that were replacing a file. Resuming must never append the end of the new file to the
//! old one.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, SystemTime};

use argosy_model::clock::{Clock, UnixMillis};
use bytes::Bytes;

use crate::tests::fixture::{Fixture, User, account, resuming};
use crate::{OpenOptions, VfsError};

const OLD: &[u8] = b"the old file";

fn appending() -> OpenOptions {
    OpenOptions {
        append: true,
        ..resuming()
    }
}

/// Sleeps long enough for file timestamps to differ.
async fn tick() {
    tokio::time::sleep(Duration::from_millis(20)).await;
}

/// Creates `/older` and `/big`, then interrupts an upload that replaces `/big` after five bytes.
async fn interrupted_replace() -> (Fixture, User) {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    alice.upload("/older", OLD).await.unwrap();
    alice.upload("/big", OLD).await.unwrap();
    let file = alice.start_upload("/big", b"12345").await;
    alice.interrupt(file).await;
    tick().await;
    (fixture, alice)
}

/// Opens `/big` and writes at the end of the old file.
async fn resume_at_end(user: &User, options: &OpenOptions) -> Result<(), VfsError> {
    let file = user.open("/big", options).await?;
    file.write_at(OLD.len() as u64, Bytes::from_static(b"rest")).await
}

/// Asserts that `/big` contains `content` and that both nodes can append to it.
async fn assert_appendable(fixture: &Fixture, content: &[u8]) {
    for node in [1, 2] {
        let alice = User::new(fixture, &fixture.node(node), "alice");
        let file = alice.open("/big", &appending()).await.unwrap();
        file.write_at(0, Bytes::from_static(b"+")).await.unwrap();
        file.commit().await.unwrap();
    }
    assert_eq!(fixture.read_file("big").unwrap(), [content, b"++"].concat());
}

#[tokio::test]
async fn rejects_resuming_into_old_file_on_any_node() {
    let (fixture, alice) = interrupted_replace().await;
    let existing = OpenOptions {
        read: true,
        create: false,
        ..resuming()
    };
    for user in [&alice, &User::new(&fixture, &fixture.node(2), "alice")] {
        for options in [resuming(), appending(), existing.clone()] {
            let error = resume_at_end(user, &options).await.err();
            assert_eq!(error, Some(VfsError::Interrupted(5)), "{options:?}");
        }
        assert_eq!(user.download("/big").await.unwrap(), OLD);
    }
}

#[tokio::test]
async fn new_mode_and_times_of_old_file_do_not_allow_resuming() {
    for mode in [0o644, 0o444] {
        let fixture = Fixture::new();
        let alice = User::alice(&fixture);
        alice.upload("/big", OLD).await.unwrap();
        let old = std::fs::File::open(fixture.on_disk("big")).unwrap();
        old.set_permissions(Permissions::from_mode(mode)).unwrap();
        let file = alice.start_upload("/big", b"12345").await;
        alice.interrupt(file).await;
        tick().await;
        old.set_permissions(Permissions::from_mode(0o600)).unwrap();
        old.set_modified(SystemTime::now()).unwrap();
        let other = User::new(&fixture, &fixture.node(2), "alice");
        for options in [resuming(), appending()] {
            assert_eq!(resume_at_end(&other, &options).await, Err(VfsError::Interrupted(5)));
        }
    }
}

#[tokio::test]
async fn can_append_to_file_replaced_by_another_program() {
    let replacements: [fn(&Fixture); 3] = [
        // The size is the same, and the inode number may be reused.
        |fixture| {
            std::fs::remove_file(fixture.on_disk("big")).unwrap();
            fixture.write_file("big", OLD);
        },
        |fixture| std::fs::rename(fixture.on_disk("older"), fixture.on_disk("big")).unwrap(),
        |fixture| fixture.write_file("big", b"in place"),
    ];
    for replace in replacements {
        let (fixture, _) = interrupted_replace().await;
        replace(&fixture);
        let content = fixture.read_file("big").unwrap();
        assert_appendable(&fixture, &content).await;
    }
}

#[tokio::test]
async fn can_append_after_complete_upload() {
    let (fixture, _) = interrupted_replace().await;
    let other = User::new(&fixture, &fixture.node(2), "alice");
    other.upload("/big", b"new").await.unwrap();
    assert!(fixture.staged_files().is_empty());
    assert_appendable(&fixture, b"new").await;
}

#[tokio::test]
async fn renaming_old_file_away_and_back_does_not_allow_resuming() {
    let (_fixture, alice) = interrupted_replace().await;
    alice.rename("/big", "/away", true).await.unwrap();
    alice.rename("/away", "/big", true).await.unwrap();
    assert_eq!(resume_at_end(&alice, &resuming()).await, Err(VfsError::Interrupted(5)));
}

#[tokio::test]
async fn can_append_to_file_renamed_into_place() {
    let (fixture, alice) = interrupted_replace().await;
    // It does not matter that the renamed file is older than the partial upload.
    alice.rename("/older", "/big", true).await.unwrap();
    assert_appendable(&fixture, OLD).await;
}

/// Some clients upload under a temporary name and rename. A process that polls the folder then removes the file.
#[tokio::test]
async fn partial_does_not_reappear_after_rename_and_removal() {
    let (fixture, alice) = interrupted_replace().await;
    alice.rename("/older", "/big", true).await.unwrap();
    assert!(fixture.staged_files().is_empty());
    alice.remove("/big").await.unwrap();
    assert_eq!(alice.size("/big").await, Err(VfsError::NotFound));
    assert_eq!(alice.names("/").await, []);
}

#[tokio::test]
async fn can_append_to_file_replaced_by_another_account() {
    let (fixture, alice) = interrupted_replace().await;
    fixture.set_account("eve", account("/alice"));
    let eve = User::new(&fixture, &alice.vfs, "eve");
    eve.upload("/big", b"new").await.unwrap();
    assert_appendable(&fixture, b"new").await;
}

#[tokio::test]
async fn resumes_partial_after_old_file_is_removed() {
    let (fixture, alice) = interrupted_replace().await;
    alice.remove("/big").await.unwrap();
    let other = User::new(&fixture, &fixture.node(2), "alice");
    assert_eq!(other.size("/big").await, Ok(5));
    let file = other.open("/big", &resuming()).await.unwrap();
    file.write_at(5, Bytes::from_static(b"6789")).await.unwrap();
    file.commit().await.unwrap();
    assert_appendable(&fixture, b"123456789").await;
}

#[tokio::test]
async fn can_append_to_old_file_after_partial_expires() {
    let (mut fixture, _) = interrupted_replace().await;
    fixture.clock = Clock::fixed(UnixMillis(Clock::system().now().0 + 3_600_000));
    let cleaned = fixture.node(1).clean_departed(&[1, 2], Duration::from_secs(1800)).await;
    assert_eq!(cleaned.removed, 1);
    assert_appendable(&fixture, OLD).await;
}

#[tokio::test]
async fn partial_does_not_block_other_names_or_accounts() {
    let (fixture, alice) = interrupted_replace().await;
    fixture.set_account("eve", account("/alice"));
    let eve = User::new(&fixture, &alice.vfs, "eve");
    for (user, target) in [(&alice, "/older"), (&eve, "/big")] {
        let file = user.open(target, &resuming()).await.unwrap();
        file.write_at(0, Bytes::from_static(b"THE")).await.unwrap();
        file.commit().await.unwrap();
        assert_eq!(fixture.read_file(&target[1..]).unwrap(), b"THE old file");
    }
}

#[tokio::test]
async fn open_upload_blocks_old_file_only_once_idle() {
    let mut fixture = Fixture::new();
    let alice = User::alice(&fixture);
    alice.upload("/big", OLD).await.unwrap();
    let _upload = alice.start_upload("/big", b"12345").await;
    let other = User::new(&fixture, &fixture.node(2), "alice");
    assert_eq!(other.open("/big", &appending()).await.err(), None);
    fixture.clock = Clock::fixed(UnixMillis(Clock::system().now().0 + 60_000));
    let later = User::new(&fixture, &fixture.node(2), "alice");
    let error = resume_at_end(&later, &resuming()).await.err();
    assert_eq!(error, Some(VfsError::Interrupted(5)));
}

#[tokio::test]
async fn partial_retained_after_newer_file_counts_as_older() {
    for is_killed in [false, true] {
        let fixture = Fixture::new();
        let alice = User::alice(&fixture);
        alice.upload("/big", OLD).await.unwrap();
        let file = alice.start_upload("/big", &[1; 65_536]).await;
        // Leave a gap, so that retaining the upload truncates it to its contiguous prefix.
        file.write_at(16 << 20, Bytes::from_static(b"ahead")).await.unwrap();
        tick().await;
        let other = User::new(&fixture, &fixture.node(2), "alice");
        other.upload("/big", b"new").await.unwrap();
        tick().await;
        if is_killed {
            std::mem::forget(file);
            assert_eq!(fixture.node(1).clean_at_start().await.retained, 1);
        } else {
            alice.interrupt(file).await;
        }
        assert_eq!(fixture.staged_files().len(), 1);
        assert_appendable(&fixture, b"new").await;
    }
}
