//! Tests for staging uploads and publishing them atomically on commit.

use argosy_model::catalog::Operation::{self, List, Read, Write};
use argosy_session::CloseReason;
use bytes::Bytes;

use crate::tests::fixture::{Fixture, User, grant, reading, resuming, writing};
use crate::{AttributeChange, OpenOptions, VfsError};

#[tokio::test]
async fn new_file_is_staged_and_published_on_commit() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let file = alice.start_upload("/report.csv", b"half").await;
    assert_eq!(fixture.read_file("report.csv"), None);
    assert_eq!(fixture.staged_files().len(), 1);
    file.write_at(4, Bytes::from_static(b" and half")).await.unwrap();
    file.commit().await.unwrap();
    assert_eq!(fixture.read_file("report.csv").unwrap(), b"half and half");
    assert!(fixture.staged_files().is_empty());
}

#[tokio::test]
async fn truncated_file_stays_visible_until_publish() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"old");
    let alice = User::alice(&fixture);
    let file = alice.start_upload("/a", b"newer").await;
    let other = User::new(&fixture, &fixture.node(2), "alice");
    assert_eq!(other.download("/a").await.unwrap(), b"old");
    assert_eq!(other.size("/a").await, Ok(3));
    file.commit().await.unwrap();
    assert_eq!(other.download("/a").await.unwrap(), b"newer");
}

#[tokio::test]
async fn open_without_truncate_writes_in_place() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"0123456789");
    let alice = User::alice(&fixture);
    let file = alice.open("/a", &resuming()).await.unwrap();
    file.write_at(2, Bytes::from_static(b"xx")).await.unwrap();
    assert_eq!(alice.download("/a").await.unwrap(), b"01xx456789");
    file.commit().await.unwrap();
    assert_eq!(fixture.read_file("a").unwrap(), b"01xx456789");
}

#[tokio::test]
async fn append_ignores_offset() {
    let fixture = Fixture::new();
    fixture.write_file("old", b"abc");
    let alice = User::alice(&fixture);
    let options = OpenOptions {
        append: true,
        ..resuming()
    };
    for (target, expected) in [("old", &b"abcdefghi"[..]), ("new", b"defghi")] {
        let file = alice.open(&format!("/{target}"), &options).await.unwrap();
        file.write_at(0, Bytes::from_static(b"def")).await.unwrap();
        file.write_at(u64::MAX, Bytes::from_static(b"ghi")).await.unwrap();
        file.commit().await.unwrap();
        assert_eq!(fixture.read_file(target).unwrap(), expected);
    }
}

#[tokio::test]
async fn session_sees_own_staged_upload_by_name() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let file = alice.start_upload("/up", b"12345").await;
    assert_eq!(alice.size("/up").await, Ok(5));
    assert_eq!(alice.names("/").await, [("up".to_owned(), 5)]);
    let change = AttributeChange {
        mode: Some(0o4600),
        ..AttributeChange::default()
    };
    alice
        .vfs
        .set_attributes(&alice.session, &crate::tests::fixture::path("/up"), &change)
        .await
        .unwrap();
    let second = alice
        .open(
            "/up",
            &OpenOptions {
                read: true,
                ..resuming()
            },
        )
        .await
        .unwrap();
    assert_eq!(second.read_at(0, 100).await.unwrap(), &b"12345"[..]);
    drop(second);
    alice.rename("/up", "/moved", false).await.unwrap();
    assert_eq!(alice.size("/up").await, Err(VfsError::NotFound));
    assert_eq!(alice.size("/moved").await, Ok(5));
    file.commit().await.unwrap();
    assert_eq!(fixture.read_file("moved").unwrap(), b"12345");
    assert_eq!(alice.lstat("/moved").await.unwrap().mode, 0o600);
    assert_eq!(fixture.read_file("up"), None);
}

#[tokio::test]
async fn renaming_upload_removes_only_file_it_was_replacing() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    for (name, left) in [("a", None), ("b", Some(&b"another's"[..]))] {
        let target = format!("/{name}");
        fixture.write_file(name, b"old");
        let file = alice.start_upload(&target, b"new").await;
        if let Some(content) = left {
            let other = User::new(&fixture, &fixture.node(2), "alice");
            other.upload(&target, content).await.unwrap();
        }
        alice.rename(&target, "/moved", true).await.unwrap();
        assert_eq!(fixture.read_file(name).as_deref(), left);
        file.commit().await.unwrap();
        assert_eq!(fixture.read_file("moved").unwrap(), b"new");
    }
}

#[tokio::test]
async fn request_upload_is_hidden_from_its_session() {
    let fixture = Fixture::new();
    fixture.write_file("up", b"old");
    let mut alice = User::alice(&fixture);
    alice.vfs = alice.vfs.for_requests();
    let file = alice.start_upload("/up", b"12345").await;
    assert_eq!(alice.size("/up").await, Ok(3));
    assert_eq!(alice.names("/").await, [("up".to_owned(), 3)]);
    assert_eq!(alice.download("/up").await.unwrap(), b"old");
    alice.rename("/up", "/moved", false).await.unwrap();
    file.commit().await.unwrap();
    assert_eq!(fixture.read_file("up").unwrap(), b"12345");
    assert_eq!(fixture.read_file("moved").unwrap(), b"old");
}

#[tokio::test]
async fn clients_of_one_session_see_only_own_uploads() {
    let fixture = Fixture::new();
    fixture.write_file("up", b"old");
    let alice = User::alice(&fixture);
    let [one, other] = [(), ()].map(|()| User {
        vfs: alice.vfs.for_client(),
        session: alice.session.clone(),
    });
    let file = one.start_upload("/up", b"12345").await;
    assert_eq!((one.size("/up").await, other.size("/up").await), (Ok(5), Ok(3)));
    assert_eq!(other.download("/up").await.unwrap(), b"old");
    file.commit().await.unwrap();
    assert_eq!(other.download("/up").await.unwrap(), b"12345");
}

#[tokio::test]
async fn staged_upload_is_hidden_from_other_sessions() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let _file = alice.start_upload("/up", b"12345").await;
    for other in [
        User::new(&fixture, &alice.vfs, "alice"),
        User::new(&fixture, &fixture.node(2), "alice"),
    ] {
        assert_eq!(other.size("/up").await, Err(VfsError::NotFound));
        assert_eq!(other.names("/").await, []);
        assert_eq!(other.open("/up", &reading()).await.err(), Some(VfsError::NotFound));
        assert_eq!(other.remove("/up").await, Err(VfsError::NotFound));
    }
}

#[tokio::test]
async fn session_can_remove_own_staged_upload() {
    let fixture = Fixture::new();
    fixture.write_file("up", b"old");
    let alice = User::alice(&fixture);
    let file = alice.start_upload("/up", b"12345").await;
    alice.remove("/up").await.unwrap();
    assert_eq!(fixture.read_file("up"), None);
    assert!(fixture.staged_files().is_empty());
    assert_eq!(
        file.write_at(5, Bytes::from_static(b"6")).await,
        Err(VfsError::NotFound)
    );
    assert_eq!(file.commit().await, Err(VfsError::NotFound));
    assert_eq!(fixture.read_file("up"), None);
}

#[tokio::test]
async fn exclusive_create_reserves_name_at_open() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let exclusive = OpenOptions {
        exclusive: true,
        truncate: false,
        ..writing()
    };
    let file = alice.open("/only", &exclusive).await.unwrap();
    let other = User::new(&fixture, &fixture.node(2), "alice");
    assert_eq!(other.open("/only", &exclusive).await.err(), Some(VfsError::Exists));
    assert_eq!(alice.open("/only", &exclusive).await.err(), Some(VfsError::Exists));
    file.write_at(0, Bytes::from_static(b"mine")).await.unwrap();
    assert_eq!(fixture.read_file("only").unwrap(), b"");
    let is_sticky = || std::os::unix::fs::MetadataExt::mode(&fixture.on_disk("only").metadata().unwrap()) & 0o1000 != 0;
    assert!(is_sticky());
    file.commit().await.unwrap();
    assert!(!is_sticky());
    assert_eq!(fixture.read_file("only").unwrap(), b"mine");
    assert_eq!(other.open("/only", &exclusive).await.err(), Some(VfsError::Exists));
}

#[tokio::test]
async fn replacing_file_that_took_reservation_requires_overwrite() {
    let fixture = Fixture::new();
    fixture.set_grants(vec![grant("/", &[Write, List, Read])]);
    let reserved = fixture.on_disk("only");
    let faults = argosy_storage::posix::Faults::from_hook(move |point| {
        if point == argosy_storage::posix::FaultPoint::SyncFile {
            std::fs::write(&reserved, b"unrelated").unwrap();
        }
        None
    });
    let alice = User::new(&fixture, &fixture.node_with_faults(1, faults), "alice");
    let exclusive = OpenOptions {
        exclusive: true,
        truncate: false,
        ..writing()
    };
    let file = alice.open("/only", &exclusive).await.unwrap();
    file.write_at(0, Bytes::from_static(b"mine")).await.unwrap();
    assert_eq!(file.commit().await, Err(VfsError::Exists));
    assert_eq!(fixture.read_file("only").unwrap(), b"unrelated");
}

#[tokio::test]
async fn aborted_exclusive_create_frees_name() {
    let fixture = Fixture::new();
    fixture.update_storage(|storage| storage.keep_partial_uploads = false);
    let alice = User::alice(&fixture);
    let exclusive = OpenOptions {
        exclusive: true,
        truncate: false,
        ..writing()
    };
    let file = alice.open("/only", &exclusive).await.unwrap();
    alice.interrupt(file).await;
    assert_eq!(fixture.read_file("only"), None);
    let file = alice.open("/only", &exclusive).await.unwrap();
    std::fs::write(fixture.on_disk("only"), b"unrelated").unwrap();
    alice.interrupt(file).await;
    assert_eq!(fixture.read_file("only").unwrap(), b"unrelated");
}

#[tokio::test]
async fn concurrent_uploads_are_atomic_and_last_commit_wins() {
    let fixture = Fixture::new();
    let first = User::alice(&fixture);
    let second = User::new(&fixture, &fixture.node(2), "alice");
    let one = first.start_upload("/a", &[b'1'; 100_000]).await;
    let two = second.start_upload("/a", &[b'2'; 50_000]).await;
    two.commit().await.unwrap();
    assert_eq!(fixture.read_file("a").unwrap(), [b'2'; 50_000]);
    one.commit().await.unwrap();
    assert_eq!(fixture.read_file("a").unwrap(), [b'1'; 100_000]);
    assert!(fixture.staged_files().is_empty());
}

#[tokio::test]
async fn replacing_file_created_during_upload_requires_overwrite() {
    for no_replace_unsupported in [false, true] {
        let fixture = Fixture::new();
        fixture.set_grants(vec![grant("/", &[Write, List, Read])]);
        let point = argosy_storage::posix::FaultPoint::RenameNoReplace;
        let node = if no_replace_unsupported {
            fixture.node_failing(point, rustix::io::Errno::INVAL)
        } else {
            fixture.node(1)
        };
        let alice = User::new(&fixture, &node, "alice");
        let file = alice.start_upload("/a", b"late").await;
        fixture.write_file("a", b"early");
        assert_eq!(file.commit().await, Err(VfsError::Exists));
        assert_eq!(fixture.read_file("a").unwrap(), b"early");
        assert!(fixture.staged_files().is_empty());
        alice.upload("/b", b"free").await.unwrap();
        assert_eq!(fixture.read_file("b").unwrap(), b"free");
        assert!(fixture.staged_files().is_empty());
    }
}

#[tokio::test]
#[ignore = "needs root to change a file's owner"]
async fn replaced_file_keeps_mode_and_owner() {
    use std::os::unix::fs::{MetadataExt, PermissionsExt};
    let fixture = Fixture::new();
    fixture.write_file("a", b"old");
    let file = fixture.on_disk("a");
    std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o640)).unwrap();
    let owner = (
        rustix::process::geteuid().as_raw() + 1000,
        rustix::process::getegid().as_raw() + 1000,
    );
    std::os::unix::fs::chown(&file, Some(owner.0), Some(owner.1)).unwrap();
    let alice = User::alice(&fixture);
    alice.upload("/a", b"new").await.unwrap();
    let metadata = std::fs::metadata(&file).unwrap();
    assert_eq!(fixture.read_file("a").unwrap(), b"new");
    assert_eq!(metadata.mode() & 0o7777, 0o640);
    assert_eq!((metadata.uid(), metadata.gid()), owner);
}

#[tokio::test]
async fn revoked_upload_is_never_published() {
    type Revoke = fn(&Fixture, &User) -> VfsError;
    let reasons: [Revoke; 4] = [
        |_, alice| {
            alice.session.close(CloseReason::Administrator);
            VfsError::Revoked(CloseReason::Administrator)
        },
        |fixture, _| {
            let mut spec = crate::tests::fixture::account("/alice");
            spec.enabled = false;
            fixture.set_account("alice", spec);
            VfsError::Revoked(CloseReason::Revoked("the account is disabled".into()))
        },
        |fixture, _| {
            fixture.set_grants(vec![grant("/", &[List, Read])]);
            VfsError::Denied(Operation::Write)
        },
        |fixture, _| {
            fixture.set_account("alice", crate::tests::fixture::account("/elsewhere"));
            VfsError::Revoked(CloseReason::Revoked(
                "the folder of this file was moved or unmounted".into(),
            ))
        },
    ];
    for revoke in reasons {
        let fixture = Fixture::new();
        let alice = User::alice(&fixture);
        let file = alice.start_upload("/a", b"secret").await;
        let expected = revoke(&fixture, &alice);
        assert!(file.write_at(6, Bytes::from_static(b"more")).await.is_err());
        assert_eq!(file.commit().await, Err(expected));
        assert_eq!(fixture.read_file("a"), None);
    }
}

#[tokio::test]
async fn denied_write_prevents_publish_after_permission_returns() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"old");
    let alice = User::alice(&fixture);
    let file = alice.start_upload("/a", b"one").await;
    fixture.set_grants(vec![grant("/", &[List, Read])]);
    let denied = Err(VfsError::Denied(Operation::Overwrite));
    assert_eq!(file.write_at(3, Bytes::from_static(b"two")).await, denied);
    fixture.set_account("alice", crate::tests::fixture::account("/alice"));
    assert_eq!(file.write_at(6, Bytes::from_static(b"three")).await, denied);
    assert_eq!(file.commit().await, denied);
    assert_eq!(fixture.read_file("a").unwrap(), b"old");
    std::fs::remove_file(fixture.on_disk("a")).unwrap();
    assert_eq!(
        alice.size("/a").await,
        Ok(3),
        "the partial upload does not end before the denied write"
    );
}

#[tokio::test]
async fn denied_write_on_one_handle_prevents_publish_by_any() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let first = alice.start_upload("/a", b"one").await;
    let second = alice.open("/a", &resuming()).await;
    let read = alice.open("/a", &reading()).await;
    // A write on a read-only handle is not part of the upload, so its failure does not fail the upload.
    assert!(read.unwrap().write_at(0, Bytes::from_static(b"x")).await.is_err());
    first.write_at(3, Bytes::from_static(b"two")).await.unwrap();
    fixture.set_grants(vec![grant("/", &[List, Read])]);
    let denied = Err(VfsError::Denied(Write));
    assert_eq!(second.unwrap().write_at(6, Bytes::from_static(b"3")).await, denied);
    fixture.set_account("alice", crate::tests::fixture::account("/alice"));
    assert_eq!(first.commit().await, denied);
    assert_eq!(fixture.read_file("a"), None);
}

#[tokio::test]
async fn upload_revoked_during_fsync_is_not_published() {
    let fixture = Fixture::new();
    let session = fixture.session("alice");
    let closed = session.clone();
    let faults = argosy_storage::posix::Faults::from_hook(move |point| {
        if point == argosy_storage::posix::FaultPoint::SyncFile {
            closed.close(CloseReason::Administrator);
        }
        None
    });
    let vfs = fixture.node_with_faults(1, faults);
    let alice = User { vfs, session };
    let revoked = VfsError::Revoked(CloseReason::Administrator);
    assert_eq!(alice.upload("/a", b"secret").await, Err(revoked));
    assert_eq!(fixture.read_file("a"), None);
}

#[test]
fn handles_are_send_and_sync() {
    fn assert_send_sync<T: Send + Sync>() {}
    assert_send_sync::<crate::Vfs>();
    assert_send_sync::<crate::OpenFile>();
    assert_send_sync::<crate::Listing>();
}

#[tokio::test]
async fn read_handle_does_not_publish_and_later_writes_are_in_place() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let first = alice.start_upload("/a", b"one").await;
    let read = alice.open("/a", &reading()).await.unwrap();
    read.commit().await.unwrap();
    assert_eq!(fixture.read_file("a"), None);
    let second = alice.open("/a", &resuming()).await.unwrap();
    first.commit().await.unwrap();
    assert_eq!(fixture.read_file("a").unwrap(), b"one");
    second.write_at(3, Bytes::from_static(b"two")).await.unwrap();
    second.commit().await.unwrap();
    assert_eq!(fixture.read_file("a").unwrap(), b"onetwo");
}

#[tokio::test]
async fn writing_after_publish_requires_overwrite() {
    let fixture = Fixture::new();
    fixture.set_grants(vec![grant("/", &[Write])]);
    let alice = User::alice(&fixture);
    let first = alice.start_upload("/a", b"one").await;
    let second = alice.open("/a", &resuming()).await.unwrap();
    first.commit().await.unwrap();
    let denied = Err(VfsError::Denied(Operation::Overwrite));
    assert_eq!(second.write_at(0, Bytes::from_static(b"two")).await, denied);
    assert_eq!(second.commit().await, denied);
    assert_eq!(fixture.read_file("a").unwrap(), b"one");
}

#[tokio::test]
async fn upload_survives_unrelated_view_change() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let file = alice.start_upload("/a", b"one").await;
    fixture.set_account("carol", crate::tests::fixture::account("/carol"));
    file.write_at(3, Bytes::from_static(b"two")).await.unwrap();
    file.commit().await.unwrap();
    assert_eq!(fixture.read_file("a").unwrap(), b"onetwo");
}

#[tokio::test]
async fn concurrent_writes_all_complete() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let file = std::sync::Arc::new(alice.open("/a", &writing()).await.unwrap());
    let writes: Vec<_> = (0..64_u8)
        .map(|index| {
            let file = file.clone();
            tokio::spawn(async move { file.write_at(u64::from(index) * 1000, vec![index; 1000].into()).await })
        })
        .collect();
    for write in writes {
        write.await.unwrap().unwrap();
    }
    std::sync::Arc::into_inner(file).unwrap().commit().await.unwrap();
    let content = fixture.read_file("a").unwrap();
    assert_eq!(content.len(), 64_000);
    assert!(
        content
            .chunks(1000)
            .enumerate()
            .all(|(index, bytes)| bytes == [index as u8; 1000])
    );
}

#[tokio::test]
async fn removed_folder_fails_commit_and_new_folder_hides_partial() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    alice.create_folder("/in").await.unwrap();
    let file = alice.start_upload("/in/a", b"x").await;
    std::fs::remove_dir(fixture.on_disk("in")).unwrap();
    assert_eq!(file.commit().await, Err(VfsError::NotFound));
    // Ensure that the creation times differ, because the new folder may reuse the old one's inode.
    tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    alice.create_folder("/in").await.unwrap();
    assert_eq!(alice.size("/in/a").await, Err(VfsError::NotFound));
    assert_eq!(alice.names("/in").await, []);
}
