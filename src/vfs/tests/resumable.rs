//! Uploads in steps: what came is kept for as long as its client can go on with it.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use argosy_model::catalog::Operation::{List, Read, Write};
use argosy_model::catalog::{AccountToken, TokenRights, TokenScope};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_session::Credential;
use bytes::Bytes;

use super::fixture::{House, User, account, grant, name, path};
use crate::limits::{COPY_AT_ONCE_BYTES_MAX, STEP_UPLOADS_MAX};
use crate::staged::takeover;
use crate::{Cleaned, NewUpload, ResumableUpload, VfsError};

/// An upload of `length` bytes that is kept for an hour.
fn new_upload(at: &str, length: usize) -> NewUpload {
    NewUpload {
        path: path(at),
        length: Some(length as u64),
        overwrite: false,
        note: "note".to_owned(),
        keep: Duration::from_secs(3600),
    }
}

impl User {
    /// Begins an upload in steps to `at`, sends `content` and lets go of it.
    async fn steps(&self, at: &str, content: &'static [u8]) -> u128 {
        let new = new_upload(at, content.len());
        let id = self.vfs.begin_steps(&self.session, &new).await.unwrap();
        let upload = self.go_on(id).await;
        upload.file().write_at(0, Bytes::from_static(content)).await.unwrap();
        upload.rest().await.unwrap();
        id
    }

    async fn go_on(&self, id: u128) -> ResumableUpload {
        let upload = self.vfs.go_on_with_steps(&self.session, id).await;
        upload.unwrap().unwrap()
    }

    async fn offset(&self, id: u128) -> u64 {
        let state = self.vfs.steps(&self.session, id).await;
        state.unwrap().unwrap().offset
    }
}

/// Where the record of an upload lies.
fn record_of(house: &House, id: u128) -> PathBuf {
    let name = format!("upload-{id:032x}");
    house.staged().into_iter().find(|path| path.ends_with(&name)).unwrap()
}

#[tokio::test]
async fn an_upload_in_steps_whose_name_was_taken_keeps_its_bytes_and_is_published_once_the_name_is_free() {
    let house = House::new();
    let alice = User::alice(&house);
    let id = alice.steps("/a", b"all of it").await;
    let upload = alice.go_on(id).await;
    house.put("a", b"faster");
    assert_eq!(upload.publish().await, Err(VfsError::Exists));
    assert_eq!(house.get("a").unwrap(), b"faster");
    assert_eq!(alice.offset(id).await, 9);
    alice.remove("/a").await.unwrap();
    alice.go_on(id).await.publish().await.unwrap();
    assert_eq!(house.get("a").unwrap(), b"all of it");
    assert!(house.staged().is_empty());
}

#[tokio::test]
async fn of_an_upload_in_steps_only_a_step_that_broke_off_is_told_as_aborted_and_only_the_last_as_an_uploaded_file() {
    let house = House::new();
    let alice = User::alice(&house);
    let mut expected = vec![("upload-continued", "success")];
    let told = || {
        let operations = alice.vfs.inner.journal.tally().counts().operations;
        assert!(operations.values().all(|count| *count == 1), "{operations:?}");
        operations.into_keys().collect::<Vec<_>>()
    };
    let id = alice.steps("/a", b"all of it").await;
    assert_eq!(told(), expected);
    // Nothing came.
    alice.go_on(id).await.rest().await.unwrap();
    assert_eq!(told(), expected);
    let upload = alice.go_on(id).await;
    upload.file().write_at(0, Bytes::from_static(b"ALL")).await.unwrap();
    assert_eq!(upload.rest_broken().await.unwrap().offset, 9);
    expected.insert(0, ("upload-aborted", "success"));
    assert_eq!(told(), expected);
    alice.go_on(id).await.publish().await.unwrap();
    expected.insert(0, ("file-uploaded", "success"));
    assert_eq!(told(), expected);
}

#[tokio::test]
async fn a_file_uploaded_anew_in_steps_takes_its_partial_away_and_no_other() {
    let house = House::new();
    let alice = User::alice(&house);
    for at in ["/a", "/b"] {
        let file = alice.begin(at, b"12345").await;
        alice.interrupt(file).await;
    }
    let id = alice.steps("/a", b"all of it").await;
    alice.go_on(id).await.publish().await.unwrap();
    alice.rename("/a", "/taken", false).await.unwrap();
    assert_eq!(alice.size("/a").await, Err(VfsError::NotFound));
    assert_eq!(alice.size("/b").await, Ok(5));
}

#[tokio::test]
async fn an_upload_in_steps_survives_a_folder_in_its_way_and_a_folder_or_a_right_that_is_gone() {
    let house = House::new();
    let alice = User::alice(&house);
    alice.make_folder("/in").await.unwrap();
    let id = alice.steps("/in/a", b"all of it").await;
    let upload = alice.go_on(id).await;
    alice.make_folder("/in/a").await.unwrap();
    assert_eq!(upload.publish().await, Err(VfsError::IsFolder));
    alice.vfs.remove_folder(&alice.session, &path("/in/a")).await.unwrap();
    let upload = alice.go_on(id).await;
    alice.vfs.remove_folder(&alice.session, &path("/in")).await.unwrap();
    assert_eq!(upload.publish().await, Err(VfsError::NotFound));
    alice.make_folder("/in").await.unwrap();
    let upload = alice.go_on(id).await;
    house.grants(vec![grant("/", &[List, Read])]);
    assert_eq!(upload.publish().await, Err(VfsError::Denied(Write)));
    house.grants(vec![grant("/", &[List, Read, Write])]);
    assert_eq!(alice.offset(id).await, 9);
    alice.go_on(id).await.publish().await.unwrap();
    assert_eq!(house.get("in/a").unwrap(), b"all of it");
}

#[tokio::test]
async fn an_upload_in_steps_is_kept_for_as_long_as_was_promised_however_soon_others_are_cleaned() {
    let mut house = House::new();
    let id = User::alice(&house).steps("/a", b"all of it").await;
    let now = Clock::system().now().0;
    for (minutes, removed) in [(50, 0), (70, 1)] {
        house.clock = Clock::fixed(UnixMillis(now + minutes * 60_000));
        let alice = User::alice(&house);
        let cleaned = alice.vfs.clean_departed(&[1], Duration::from_secs(600)).await;
        assert_eq!(cleaned, Cleaned { kept: 0, removed }, "after {minutes} minutes");
        assert_eq!(alice.vfs.steps(&alice.session, id).await.is_ok(), removed == 0);
    }
    assert!(house.staged().is_empty());
}

#[tokio::test]
async fn an_upload_in_steps_goes_on_through_a_node_whose_clock_is_a_day_ahead() {
    let mut house = House::new();
    let alice = User::alice(&house);
    let id = alice.steps("/a", b"all of it").await;
    house.clock = Clock::fixed(UnixMillis(Clock::system().now().0 + 24 * 3_600_000));
    assert_eq!(User::alice(&house).offset(id).await, 9);
    assert_eq!(alice.offset(id).await, 9);
}

#[tokio::test]
async fn an_upload_in_steps_lives_from_its_last_byte_however_old_its_record_is() {
    let house = House::new();
    let alice = User::alice(&house);
    let id = alice.steps("/a", b"all of it").await;
    let record = std::fs::File::options().write(true).open(record_of(&house, id));
    let long_ago = SystemTime::now() - Duration::from_secs(7200);
    record.unwrap().set_modified(long_ago).unwrap();
    let cleaned = alice.vfs.clean_departed(&[1], Duration::from_secs(600)).await;
    assert_eq!(cleaned, Cleaned::default());
    assert_eq!(alice.offset(id).await, 9);
}

#[tokio::test]
async fn an_upload_whose_record_cannot_be_read_ends_with_its_bytes_after_the_longest_time_that_one_is_kept() {
    let later = br#"{"version":2,"sent_by":"carrier pigeon"}"#;
    for unreadable in [&b""[..], br#"{"version":1,"path":[47"#, &[0; 40], later] {
        let mut house = House::new();
        let id = User::alice(&house).steps("/a", b"all of it").await;
        std::fs::write(record_of(&house, id), unreadable).unwrap();
        let now = Clock::system().now().0;
        for (hours, removed, left) in [(2, 0, 2), (23, 0, 2), (25, 1, 0)] {
            house.clock = Clock::fixed(UnixMillis(now + hours * 3_600_000));
            let cleaned = house.node(1).clean_departed(&[1], Duration::from_secs(600)).await;
            let found = (cleaned, house.staged().len());
            assert_eq!(
                found,
                (Cleaned { kept: 0, removed }, left),
                "{unreadable:?} after {hours} hours"
            );
        }
    }
}

#[tokio::test]
async fn records_that_cannot_be_read_take_the_places_of_their_own_account_until_they_end() {
    let mut house = House::new();
    let alice = User::alice(&house);
    let record = record_of(&house, alice.steps("/a", b"all of it").await);
    for n in 1..STEP_UPLOADS_MAX {
        std::fs::write(record.with_file_name(format!("upload-{n:032x}")), b"{").unwrap();
    }
    let new = new_upload("/b", 1);
    let refused = alice.vfs.begin_steps(&alice.session, &new).await;
    assert!(matches!(refused, Err(VfsError::Busy(_))), "{refused:?}");
    let bob = User::new(&house, &alice.vfs, "bob");
    bob.vfs.begin_steps(&bob.session, &new).await.unwrap();
    house.clock = Clock::fixed(UnixMillis(Clock::system().now().0 + 25 * 3_600_000));
    let alice = User::alice(&house);
    alice.vfs.clean_departed(&[1], Duration::from_secs(600)).await;
    assert!(house.staged().is_empty());
    alice.vfs.begin_steps(&alice.session, &new).await.unwrap();
}

#[tokio::test]
async fn a_token_neither_sees_nor_ends_an_upload_in_steps_that_it_could_not_have_begun() {
    let house = House::new();
    let alice = User::alice(&house);
    alice.make_folder("/in").await.unwrap();
    let id = alice.steps("/in/a", b"all of it").await;
    for (rights, folder, may) in [
        (TokenRights::Read, "/", false),
        (TokenRights::All, "/out", false),
        (TokenRights::Upload, "/in", true),
    ] {
        let mut spec = account("/alice");
        spec.tokens = vec![AccountToken {
            name: name("program"),
            secret_hash: [7; 32],
            scope: TokenScope {
                rights,
                folder: path(folder),
            },
            created_at: UnixMillis(0),
            expires_at: None,
        }];
        house.account("alice", spec);
        let token = Credential::Token {
            secret_hash: [7; 32],
            name: name("program"),
        };
        let (vfs, session) = (&alice.vfs, house.session_by("alice", token));
        let beyond = VfsError::BeyondToken(Write);
        let seen = vfs.steps(&session, id).await.map(|state| state.is_some());
        assert_eq!(seen, if may { Ok(true) } else { Err(beyond.clone()) }, "{rights:?}");
        let ended = vfs.end_steps(&session, id).await;
        assert_eq!(ended, if may { Ok(true) } else { Err(beyond) }, "{rights:?}");
    }
    assert!(house.staged().is_empty());
}

#[tokio::test]
async fn who_waits_for_the_copy_of_an_upload_in_steps_takes_it_from_nobody_who_goes_on_with_it() {
    let house = House::new();
    let alice = User::alice(&house);
    let content = vec![7_u8; COPY_AT_ONCE_BYTES_MAX as usize + 1];
    let new = new_upload("/a", content.len() + 1);
    let id = alice.vfs.begin_steps(&alice.session, &new).await.unwrap();
    let upload = alice.go_on(id).await;
    upload.file().write_at(0, Bytes::from(content)).await.unwrap();
    let other = User::new(&house, &house.node(2), "alice");
    let asker = other.vfs.asker(&other.session);
    let place = asker.place(&path("/a")).unwrap().unwrap();
    takeover::bring(&asker, &place, Some(id)).await.unwrap();
    let last = upload
        .file()
        .write_at(COPY_AT_ONCE_BYTES_MAX + 1, Bytes::from_static(b"!"));
    assert_eq!(last.await, Ok(()));
    upload.publish().await.unwrap();
    assert_eq!(house.get("a").unwrap().len(), new.length.unwrap() as usize);
    assert!(house.staged().is_empty());
}
