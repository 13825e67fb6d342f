//! Tests for group mounts and for restrictions on size, name, rate and staleness. The latest view applies, even to
//! files that are already open.

use std::time::{Duration, Instant};

use argosy_model::catalog::fields::pattern::{Scope, Syntax};
use argosy_model::catalog::testing::object;
use argosy_model::catalog::{
    Grant, GrantScope, Group, Operation, Operations, Pattern, Restrictions, Service, Settings,
};
use argosy_model::units::{ByteSize, TimeSpan};
use bytes::Bytes;
use futures_util::FutureExt;
use parking_lot::Mutex;

use crate::tests::fixture::{Fixture, User, account, grant, mount, name, path, reading, resuming, writing};
use crate::{AttributeChange, OpenFile, OpenOptions, VfsError, VfsHooks};

fn set_restrictions(fixture: &Fixture, restrictions: Restrictions) {
    let mut spec = account("/alice");
    spec.restrictions = restrictions.into();
    spec.grants = vec![grant("/", &[Operation::Links])];
    fixture.set_account("alice", spec);
}

fn max_upload_size(bytes: u64) -> Restrictions {
    Restrictions {
        max_upload_size: Some(ByteSize(bytes)),
        ..Restrictions::default()
    }
}

pub(crate) fn patterns(globs: &[&str]) -> Vec<Pattern> {
    let parse = |glob: &&str| Pattern::parse(Syntax::Glob, Scope::FileName, glob).unwrap();
    globs.iter().map(parse).collect()
}

fn set_group_mount(fixture: &Fixture, grants: Option<Vec<Grant>>) {
    let mut spec = account("/alice");
    spec.home = None;
    spec.groups = vec![name("team").into()];
    fixture.set_account("alice", spec);
    let spec = Group {
        mounts: vec![mount("/team/box", "/box", grants)],
        ..Group::default()
    };
    fixture.update_view(|view| {
        view.groups.insert(name("team"), object("team", spec));
    });
}

#[track_caller]
fn assert_limit_error<T>(result: Result<T, VfsError>) {
    assert!(matches!(result, Err(VfsError::Limit(_))), "{:?}", result.err());
}

#[tokio::test]
async fn group_mount_is_listed_usable_and_revocable() {
    let fixture = Fixture::new();
    fixture.update_storage(|storage| storage.list_partial_uploads = true);
    set_group_mount(&fixture, Some(vec![grant("/team/box", &Operation::ALL)]));
    let alice = User::alice(&fixture);
    assert_eq!(alice.names("/").await, [("team".to_owned(), 0)]);
    assert_eq!(alice.names("/team").await.len(), 1);
    alice.upload("/team/box/a", b"content").await.unwrap();
    let open = alice.open("/team/box/a", &reading()).await.unwrap();
    let upload = alice.start_upload("/team/box/b", b"half").await;
    set_group_mount(&fixture, Some(vec![grant("/team/box", &[Operation::List])]));
    assert_eq!(open.read_at(0, 1).await, Err(VfsError::Denied(Operation::Read)));
    assert_eq!(upload.commit().await, Err(VfsError::Denied(Operation::Write)));
    // The file, and the partial upload retained after the denied commit.
    assert_eq!(alice.names("/team/box").await.len(), 2);
    fixture.update_view(|view| {
        view.groups.insert(name("team"), object("team", Group::default()));
    });
    assert!(matches!(open.read_at(0, 1).await, Err(VfsError::Revoked(_))));
    assert_eq!(alice.list("/team").await.err(), Some(VfsError::NotFound));
}

#[tokio::test]
async fn home_grants_do_not_apply_to_open_file_of_removed_mount() {
    let fixture = Fixture::new();
    let mut spec = account("/alice");
    spec.mounts = vec![mount("/box", "/pool", Some(vec![grant("/box", &Operation::ALL)]))];
    fixture.set_account("alice", spec);
    let alice = User::alice(&fixture);
    alice.upload("/box/a", b"theirs").await.unwrap();
    let file = alice.open("/box/a", &resuming()).await.unwrap();
    fixture.set_account("alice", account("/alice"));
    let truncate = AttributeChange {
        size: Some(0),
        ..AttributeChange::default()
    };
    assert!(matches!(
        file.set_attributes(&truncate).await,
        Err(VfsError::Revoked(_))
    ));
    assert_eq!(std::fs::read(fixture.root().join("pool/a")).unwrap(), b"theirs");
}

#[tokio::test]
async fn upload_over_size_limit_fails_entirely() {
    let fixture = Fixture::new();
    set_restrictions(&fixture, max_upload_size(10));
    let alice = User::alice(&fixture);
    alice.upload("/fits", &[1; 10]).await.unwrap();
    let file = alice.start_upload("/over", &[1; 10]).await;
    assert_limit_error(file.write_at(10, Bytes::from_static(b"x")).await);
    assert_limit_error(file.write_at(0, Bytes::from_static(b"x")).await);
    assert_limit_error(file.commit().await);
    // A hole counts towards the size.
    let file = alice.open("/hole", &writing()).await.unwrap();
    assert_limit_error(file.write_at(1 << 40, Bytes::from_static(b"x")).await);
    alice.interrupt(file).await;
    alice.settle().await;
    assert_eq!((fixture.read_file("over"), fixture.read_file("hole")), (None, None));
    assert!(fixture.staged_files().is_empty(), "{:?}", fixture.staged_files());

    let change = AttributeChange {
        size: Some(11),
        ..AttributeChange::default()
    };
    assert_limit_error(alice.vfs.set_attributes(&alice.session, &path("/fits"), &change).await);
    let file = alice.open("/fits", &resuming()).await.unwrap();
    assert_limit_error(file.set_attributes(&change).await);
    file.commit().await.unwrap();
    let append = OpenOptions {
        append: true,
        ..resuming()
    };
    let file = alice.open("/fits", &append).await.unwrap();
    assert_limit_error(file.write_at(0, Bytes::from_static(b"x")).await);
    assert_limit_error(file.commit().await);
    assert_eq!(fixture.read_file("fits").unwrap().len(), 10);
}

#[tokio::test]
async fn lowered_size_limit_applies_to_open_and_partial_uploads() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let file = alice.start_upload("/open", &[1; 10]).await;
    let partial = alice.start_upload("/kept", &[1; 10]).await;
    alice.interrupt(partial).await;
    set_restrictions(&fixture, max_upload_size(5));
    assert_limit_error(file.commit().await);
    let file = alice.open("/kept", &resuming()).await.unwrap();
    assert_limit_error(file.write_at(10, Bytes::from_static(b"x")).await);
    assert_limit_error(file.commit().await);
    assert_eq!((fixture.read_file("open"), fixture.read_file("kept")), (None, None));
}

#[tokio::test]
async fn file_filters_apply_to_transfers_renames_and_links() {
    let fixture = Fixture::new();
    fixture.write_file("a.exe", b"program");
    fixture.write_file("a.txt", b"text");
    fixture.write_file("folder.exe/b.txt", b"text");
    let alice = User::alice(&fixture);
    let upload = alice.start_upload("/new.exe", b"half").await;
    set_restrictions(
        &fixture,
        Restrictions {
            files_denied: patterns(&["*.exe"]),
            ..Restrictions::default()
        },
    );
    let assert_filtered =
        |result: Result<(), VfsError>| assert!(matches!(result, Err(VfsError::Filtered(_))), "{result:?}");
    assert_filtered(upload.write_at(0, Bytes::from_static(b"x")).await);
    assert_filtered(upload.commit().await);
    assert_filtered(alice.upload("/B.EXE", b"x").await);
    assert_filtered(alice.download("/a.exe").await.map(drop));
    assert_filtered(alice.rename("/a.txt", "/b.exe", false).await);
    assert_filtered(alice.rename("/a.exe", "/b.txt", false).await);
    assert_filtered(
        alice
            .vfs
            .create_hard_link(&alice.session, &path("/a.exe"), &path("/b.txt"))
            .await,
    );
    assert_filtered(
        alice
            .vfs
            .create_symlink(&alice.session, b"a.txt", &path("/c.exe"))
            .await,
    );
    alice
        .vfs
        .create_symlink(&alice.session, b"a.exe", &path("/link.txt"))
        .await
        .unwrap();
    assert_filtered(alice.download("/link.txt").await.map(drop));
    alice.download("/folder.exe/b.txt").await.unwrap();
    alice.rename("/folder.exe", "/other.exe", false).await.unwrap();
    alice.remove("/a.exe").await.unwrap();
    assert_eq!(fixture.read_file("new.exe"), None);
}

#[tokio::test]
async fn folder_rename_requires_same_pattern_denials_on_both_sides() {
    let fixture = Fixture::new();
    fixture.write_file("in/a/x", b"");
    fixture.write_file("logs/1/x", b"");
    let mut spec = account("/alice");
    spec.grants = ["/**/*.exe", "/logs/*/*"]
        .map(|glob| Grant {
            scope: GrantScope::Matching(Pattern::parse(Syntax::Glob, Scope::Path, glob).unwrap()),
            allow: Operations::NONE,
            deny: [Operation::Delete].into_iter().collect(),
        })
        .into();
    fixture.set_account("alice", spec);
    let alice = User::alice(&fixture);
    alice.rename("/in/a", "/in/b", false).await.unwrap();
    let denied = Err(VfsError::Denied(Operation::Rename));
    assert_eq!(alice.rename("/logs/1", "/in/1", false).await, denied);
    assert_eq!(alice.rename("/in/b", "/logs/b", false).await, denied);
    // A file may lose a permission, but not gain one.
    alice.rename("/in/b/x", "/logs/1/y", false).await.unwrap();
    let gained = alice.rename("/logs/1/x", "/in/x", false).await;
    assert!(matches!(gained, Err(VfsError::Forbidden(_))), "{gained:?}");
}

#[tokio::test]
async fn service_rate_limit_changes_apply_to_open_files() {
    let fixture = Fixture::new();
    let set_service_rate = |rate: Option<u64>| {
        fixture.update_view(|view| {
            let mut spec = Service::sftp(22, Vec::new());
            spec.restrictions.upload_rate = rate.map(ByteSize);
            view.services.insert(name("sftp"), object("sftp", spec));
        });
    };
    let alice = User::alice(&fixture);
    let bob = User::new(&fixture, &fixture.node(1), "bob");
    let bob = User {
        vfs: alice.vfs.clone(),
        ..bob
    };
    let files = [alice.start_upload("/a", b"").await, bob.start_upload("/b", b"").await];
    set_service_rate(Some(100_000));
    let started = Instant::now();
    let write = |file, from: u64| {
        let file: &OpenFile = file;
        async move {
            for number in 0..10 {
                file.write_at(from + number * 2_000, Bytes::from_static(&[7; 2_000]))
                    .await
                    .unwrap();
            }
        }
    };
    tokio::join!(write(&files[0], 0), write(&files[1], 0), write(&files[0], 20_000));
    // 60,000 bytes minus a burst of 25,000.
    assert!(
        started.elapsed() >= Duration::from_millis(300),
        "{:?}",
        started.elapsed()
    );
    set_service_rate(Some(5_000));
    // At this rate, the next write would wait for more than three minutes.
    files[0].write_at(0, Bytes::from(vec![7; 1_000_000])).await.unwrap();
    set_service_rate(None);
    let unthrottled = files[0].write_at(0, Bytes::from_static(b"x"));
    tokio::time::timeout(Duration::from_secs(60), unthrottled)
        .await
        .unwrap()
        .unwrap();
    for file in files {
        file.commit().await.unwrap();
    }
}

/// Asserts that a read of `file` completes while a throttled read of `stalled` is not being polled.
async fn assert_not_blocked_by(stalled: &OpenFile, file: &OpenFile) {
    // Exceed the burst by enough that the next read has to wait, even on a busy machine.
    stalled.read_at(0, 150_000).await.unwrap();
    let mut waiting = std::pin::pin!(stalled.read_at(0, 10));
    assert!(waiting.as_mut().now_or_never().is_none(), "the read was not throttled");
    let read = tokio::time::timeout(Duration::from_secs(60), file.read_at(0, 10));
    assert_eq!(read.await.unwrap().unwrap(), &[7; 10][..]);
    assert_eq!(waiting.await.unwrap(), &[7; 10][..]);
}

#[tokio::test]
async fn unpolled_read_does_not_block_other_session() {
    let fixture = Fixture::new();
    fixture.write_file("a", &[7; 150_000]);
    set_restrictions(
        &fixture,
        Restrictions {
            download_rate: Some(ByteSize(100_000)),
            ..Restrictions::default()
        },
    );
    let alice = User::alice(&fixture);
    let other = User {
        vfs: alice.vfs.clone(),
        ..User::alice(&fixture)
    };
    let stalled = alice.open("/a", &reading()).await.unwrap();
    assert_not_blocked_by(&stalled, &other.open("/a", &reading()).await.unwrap()).await;
}

#[tokio::test]
async fn unpolled_read_does_not_block_other_file() {
    let fixture = Fixture::new();
    fixture.write_file("a", &[7; 150_000]);
    set_restrictions(
        &fixture,
        Restrictions {
            download_rate: Some(ByteSize(100_000)),
            ..Restrictions::default()
        },
    );
    let alice = User::alice(&fixture);
    let stalled = alice.open("/a", &reading()).await.unwrap();
    assert_not_blocked_by(&stalled, &alice.open("/a", &reading()).await.unwrap()).await;
}

#[tokio::test]
async fn throttled_write_fails_when_session_closes() {
    let fixture = Fixture::new();
    set_restrictions(
        &fixture,
        Restrictions {
            upload_rate: Some(ByteSize(1_024)),
            ..Restrictions::default()
        },
    );
    let alice = User::alice(&fixture);
    let file = alice.open("/a", &writing()).await.unwrap();
    file.write_at(0, Bytes::from(vec![7; 1_000_000])).await.unwrap();
    let waiting = file.write_at(0, Bytes::from_static(b"x"));
    let (result, ()) = tokio::join!(waiting, async {
        tokio::task::yield_now().await;
        alice.session.close(argosy_session::CloseReason::Administrator);
    });
    assert!(matches!(result, Err(VfsError::Revoked(_))), "{result:?}");
}

#[tokio::test]
async fn stale_node_rejects_operations() {
    let fixture = Fixture::new();
    let age = std::sync::Arc::new(Mutex::new(Duration::ZERO));
    let source = age.clone();
    let vfs = fixture.node_with_hooks(VfsHooks {
        leader_contact_age: Some(std::sync::Arc::new(move || *source.lock())),
        ..VfsHooks::default()
    });
    let alice = User::new(&fixture, &vfs, "alice");
    let settings = Settings {
        max_staleness: Some(TimeSpan::secs(60)),
        ..Settings::default()
    };
    fixture.update_view(|view| {
        view.settings.insert(name("cluster"), object("cluster", settings));
    });
    alice.upload("/a", b"content").await.unwrap();
    let file = alice.open("/a", &reading()).await.unwrap();
    file.read_at(0, 1).await.unwrap();
    *age.lock() = Duration::from_secs(61);
    assert!(matches!(file.read_at(0, 1).await, Err(VfsError::Stale(_))));
    assert!(matches!(alice.upload("/b", b"").await, Err(VfsError::Stale(_))));
    *age.lock() = Duration::from_secs(1);
    file.read_at(0, 1).await.unwrap();
}
