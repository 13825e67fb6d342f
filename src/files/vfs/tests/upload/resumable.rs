//! Tests for resumable uploads. Received data is retained for as long as the client can resume.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use argosy_model::catalog::Operation::{List, Read, Write};
use argosy_model::catalog::{AccountToken, TokenAccess, TokenScope};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_session::Credential;
use argosy_storage::Policy;
use argosy_storage::posix::testing;
use bytes::Bytes;

use crate::limits::{MAX_INLINE_COPY_BYTES, MAX_RESUMABLE_UPLOADS};
use crate::tests::fixture::{Fixture, User, account, grant, name, path};
use crate::{CleanupStats, NewUpload, ResumableUpload, VfsError};

/// Describes an upload of `length` bytes with a TTL of one hour.
fn new_upload(target: &str, length: usize) -> NewUpload {
    NewUpload {
        path: path(target),
        length: Some(length as u64),
        overwrite: false,
        leaves_mark: false,
        metadata: "note".to_owned(),
        ttl: Duration::from_secs(3600),
    }
}

impl User {
    /// Creates a resumable upload to `target`, writes `content` and releases it. Returns its ID.
    pub(crate) async fn stage_resumable(&self, target: &str, content: &'static [u8]) -> u128 {
        let new = new_upload(target, content.len());
        let id = self.vfs.create_resumable(&self.session, &new).await.unwrap();
        let upload = self.lock_resumable(id).await;
        upload.file().write_at(0, Bytes::from_static(content)).await.unwrap();
        upload.release().await.unwrap();
        id
    }

    pub(crate) async fn lock_resumable(&self, id: u128) -> ResumableUpload {
        let upload = self.vfs.lock_resumable(&self.session, id).await;
        upload.unwrap().unwrap()
    }

    pub(crate) async fn offset(&self, id: u128) -> u64 {
        let state = self.vfs.resumable_state(&self.session, id).await;
        state.unwrap().unwrap().offset
    }
}

/// Returns the disk location of an upload's record.
fn record_path(fixture: &Fixture, id: u128) -> PathBuf {
    let name = format!("upload-{id:032x}");
    fixture
        .staged_files()
        .into_iter()
        .find(|path| path.ends_with(&name))
        .unwrap()
}

#[tokio::test]
async fn survives_name_conflict_and_publishes_once_name_is_free() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let id = alice.stage_resumable("/a", b"all of it").await;
    let upload = alice.lock_resumable(id).await;
    fixture.write_file("a", b"faster");
    assert_eq!(upload.publish().await, Err(VfsError::Exists));
    assert_eq!(fixture.read_file("a").unwrap(), b"faster");
    assert_eq!(alice.offset(id).await, 9);
    alice.remove("/a").await.unwrap();
    alice.lock_resumable(id).await.publish().await.unwrap();
    assert_eq!(fixture.read_file("a").unwrap(), b"all of it");
    assert!(fixture.staged_files().is_empty());
}

#[tokio::test]
async fn records_continued_aborted_and_uploaded_events() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let mut expected = vec![("upload-appended", "success")];
    let events = || {
        let operations = alice.vfs.inner.journal.counters().counts().operations;
        assert!(operations.values().all(|count| *count == 1), "{operations:?}");
        operations.into_keys().collect::<Vec<_>>()
    };
    let id = alice.stage_resumable("/a", b"all of it").await;
    assert_eq!(events(), expected);
    // A request that sends no data records no event.
    alice.lock_resumable(id).await.release().await.unwrap();
    assert_eq!(events(), expected);
    let upload = alice.lock_resumable(id).await;
    upload.file().write_at(0, Bytes::from_static(b"ALL")).await.unwrap();
    assert_eq!(upload.release_aborted().await.unwrap().offset, 9);
    expected.insert(0, ("upload-aborted", "aborted"));
    assert_eq!(events(), expected);
    alice.lock_resumable(id).await.publish().await.unwrap();
    expected.insert(0, ("file-arrived", "success"));
    assert_eq!(events(), expected);
}

#[tokio::test]
async fn publish_removes_only_partial_with_same_name() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    for target in ["/a", "/b"] {
        let file = alice.start_upload(target, b"12345").await;
        alice.interrupt(file).await;
    }
    let id = alice.stage_resumable("/a", b"all of it").await;
    alice.lock_resumable(id).await.publish().await.unwrap();
    alice.rename("/a", "/taken", false).await.unwrap();
    assert_eq!(alice.size("/a").await, Err(VfsError::NotFound));
    assert_eq!(alice.size("/b").await, Ok(5));
}

#[tokio::test]
async fn survives_folder_conflict_missing_parent_and_denial() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    alice.create_folder("/in").await.unwrap();
    let id = alice.stage_resumable("/in/a", b"all of it").await;
    let upload = alice.lock_resumable(id).await;
    alice.create_folder("/in/a").await.unwrap();
    assert_eq!(upload.publish().await, Err(VfsError::IsFolder));
    alice.vfs.remove_folder(&alice.session, &path("/in/a")).await.unwrap();
    let upload = alice.lock_resumable(id).await;
    alice.vfs.remove_folder(&alice.session, &path("/in")).await.unwrap();
    assert_eq!(upload.publish().await, Err(VfsError::NotFound));
    alice.create_folder("/in").await.unwrap();
    let upload = alice.lock_resumable(id).await;
    fixture.set_grants(vec![grant("/", &[List, Read])]);
    assert_eq!(upload.publish().await, Err(VfsError::Denied(Write)));
    fixture.set_grants(vec![grant("/", &[List, Read, Write])]);
    assert_eq!(alice.offset(id).await, 9);
    alice.lock_resumable(id).await.publish().await.unwrap();
    assert_eq!(fixture.read_file("in/a").unwrap(), b"all of it");
}

#[tokio::test]
async fn ttl_overrides_shorter_cleanup_age() {
    let mut fixture = Fixture::new();
    let id = User::alice(&fixture).stage_resumable("/a", b"all of it").await;
    let now = Clock::system().now().0;
    for (minutes, removed) in [(50, 0), (70, 1)] {
        fixture.clock = Clock::fixed(UnixMillis(now + minutes * 60_000));
        let alice = User::alice(&fixture);
        let cleaned = alice.vfs.clean_departed(&[1], Duration::from_secs(600)).await;
        assert_eq!(
            cleaned,
            CleanupStats { retained: 0, removed },
            "after {minutes} minutes"
        );
        assert_eq!(
            alice.vfs.resumable_state(&alice.session, id).await.is_ok(),
            removed == 0
        );
    }
    assert!(fixture.staged_files().is_empty());
}

#[tokio::test]
async fn survives_node_clock_one_day_ahead() {
    let mut fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let id = alice.stage_resumable("/a", b"all of it").await;
    fixture.clock = Clock::fixed(UnixMillis(Clock::system().now().0 + 24 * 3_600_000));
    assert_eq!(User::alice(&fixture).offset(id).await, 9);
    assert_eq!(alice.offset(id).await, 9);
}

#[tokio::test]
async fn ttl_counts_from_last_write_not_record_age() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let id = alice.stage_resumable("/a", b"all of it").await;
    let record = std::fs::File::options().write(true).open(record_path(&fixture, id));
    let long_ago = SystemTime::now() - Duration::from_secs(7200);
    record.unwrap().set_modified(long_ago).unwrap();
    let cleaned = alice.vfs.clean_departed(&[1], Duration::from_secs(600)).await;
    assert_eq!(cleaned, CleanupStats::default());
    assert_eq!(alice.offset(id).await, 9);
}

#[tokio::test]
async fn upload_with_unreadable_record_expires_after_max_ttl() {
    let newer = br#"{"version":2,"sent_by":"carrier pigeon"}"#;
    for unreadable in [&b""[..], br#"{"version":1,"path":[47"#, &[0; 40], newer] {
        let mut fixture = Fixture::new();
        let id = User::alice(&fixture).stage_resumable("/a", b"all of it").await;
        std::fs::write(record_path(&fixture, id), unreadable).unwrap();
        let now = Clock::system().now().0;
        for (hours, removed, left) in [(2, 0, 2), (23, 0, 2), (25, 1, 0)] {
            fixture.clock = Clock::fixed(UnixMillis(now + hours * 3_600_000));
            let cleaned = fixture.node(1).clean_departed(&[1], Duration::from_secs(600)).await;
            let actual = (cleaned, fixture.staged_files().len());
            assert_eq!(
                actual,
                (CleanupStats { retained: 0, removed }, left),
                "{unreadable:?} after {hours} hours"
            );
        }
    }
}

#[tokio::test]
async fn unreadable_records_count_towards_account_limit() {
    let mut fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let record = record_path(&fixture, alice.stage_resumable("/a", b"all of it").await);
    for n in 1..MAX_RESUMABLE_UPLOADS {
        std::fs::write(record.with_file_name(format!("upload-{n:032x}")), b"{").unwrap();
    }
    let new = new_upload("/b", 1);
    let result = alice.vfs.create_resumable(&alice.session, &new).await;
    assert!(matches!(result, Err(VfsError::Busy(_))), "{result:?}");
    let bob = User::new(&fixture, &alice.vfs, "bob");
    bob.vfs.create_resumable(&bob.session, &new).await.unwrap();
    fixture.clock = Clock::fixed(UnixMillis(Clock::system().now().0 + 25 * 3_600_000));
    let alice = User::alice(&fixture);
    alice.vfs.clean_departed(&[1], Duration::from_secs(600)).await;

    // On a busy disk, the cleanup continues after its timeout.
    let deadline = std::time::Instant::now() + Duration::from_secs(300);
    while !fixture.staged_files().is_empty() {
        assert!(std::time::Instant::now() < deadline, "staged files are left");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    alice.vfs.create_resumable(&alice.session, &new).await.unwrap();
}

#[tokio::test]
async fn token_cannot_query_or_abort_upload_outside_its_scope() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    alice.create_folder("/in").await.unwrap();
    let id = alice.stage_resumable("/in/a", b"all of it").await;
    for (access, folder, allowed) in [
        (TokenAccess::Read, "/", false),
        (TokenAccess::All, "/out", false),
        (TokenAccess::Upload, "/in", true),
    ] {
        let mut spec = account("/alice");
        spec.tokens = vec![AccountToken {
            name: name("program"),
            secret_hash: [7; 32],
            scope: TokenScope {
                access,
                folder: path(folder),
            },
            created_at: UnixMillis(0),
            expires_at: None,
            totp: None,
        }];
        fixture.set_account("alice", spec);
        let token = Credential::Token {
            secret_hash: [7; 32],
            name: name("program"),
        };
        let vfs = &alice.vfs;
        let session = fixture.session_with_credential("alice", token);
        let out_of_scope = VfsError::OutOfTokenScope(Write);
        let exists = vfs.resumable_state(&session, id).await.map(|state| state.is_some());
        assert_eq!(
            exists,
            if allowed { Ok(true) } else { Err(out_of_scope.clone()) },
            "{access:?}"
        );
        let aborted = vfs.abort_resumable(&session, id).await;
        assert_eq!(
            aborted,
            if allowed { Ok(true) } else { Err(out_of_scope) },
            "{access:?}"
        );
    }
    assert!(fixture.staged_files().is_empty());
}

#[tokio::test]
async fn takeover_copy_does_not_steal_locked_upload() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let content = vec![7_u8; MAX_INLINE_COPY_BYTES as usize + 1];
    let new = new_upload("/a", content.len() + 1);
    let id = alice.vfs.create_resumable(&alice.session, &new).await.unwrap();
    let upload = alice.lock_resumable(id).await;
    upload.file().write_at(0, Bytes::from(content)).await.unwrap();
    let other = User::new(&fixture, &fixture.node(2), "alice");
    let context = other.vfs.context(&other.session);
    let mounted = context.locate(&path("/a")).unwrap().unwrap();
    testing::copy_in_slices(&other.vfs.inner.posix, &context.request(mounted).1, id)
        .await
        .unwrap();
    let last = upload
        .file()
        .write_at(MAX_INLINE_COPY_BYTES + 1, Bytes::from_static(b"!"));
    assert_eq!(last.await, Ok(()));
    upload.publish().await.unwrap();
    assert_eq!(fixture.read_file("a").unwrap().len(), new.length.unwrap() as usize);
    assert!(fixture.staged_files().is_empty());
}
