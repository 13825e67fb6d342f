//! Tests for reading: end of file, holes, offsets beyond 4 GiB and byte counters.

use std::sync::atomic::Ordering;

use argosy_events::{Event, Journal};
use argosy_model::catalog::Operation::{self, List, Read};
use argosy_model::catalog::{Account, Restrictions};
use argosy_model::units::ByteSize;
use argosy_session::CloseReason;
use argosy_storage::posix::testing;
use bytes::Bytes;

use super::fixture::{Fixture, User, account, grant, reading, writing};
use crate::limits::MAX_READ_BYTES;
use crate::{AttributeChange, OpenOptions, VfsError};

#[tokio::test]
async fn short_read_occurs_only_at_eof() {
    let fixture = Fixture::new();
    let content: Vec<u8> = (0..600_000_u32).map(|number| (number % 251) as u8).collect();
    fixture.write_file("a", &content);
    let alice = User::alice(&fixture);
    let file = alice.open("/a", &reading()).await.unwrap();
    for (offset, length) in [
        (0, 10),
        (0, 256 * 1024),
        (100, 600_000),
        (599_999, 10),
        (600_000, 10),
        (1 << 40, 10),
    ] {
        let expected = content.get(offset..).unwrap_or_default();
        let expected = &expected[..expected.len().min(length)];
        assert_eq!(
            file.read_at(offset as u64, length).await.unwrap(),
            expected,
            "{offset} {length}"
        );
    }
    assert!(matches!(
        file.read_at(0, MAX_READ_BYTES + 1).await,
        Err(VfsError::Limit(_))
    ));
    assert!(matches!(file.read_at(u64::MAX, 1).await, Err(VfsError::Unsupported(_))));
}

#[tokio::test]
async fn sparse_file_beyond_4_gib_reads_hole_as_zeros() {
    const LARGE_OFFSET: u64 = 5 << 30;
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    let file = alice.open("/sparse", &writing()).await.unwrap();
    file.write_at(LARGE_OFFSET, Bytes::from_static(b"end")).await.unwrap();
    file.commit().await.unwrap();
    assert_eq!(alice.size("/sparse").await, Ok(LARGE_OFFSET + 3));
    let file = alice.open("/sparse", &reading()).await.unwrap();
    assert_eq!(file.read_at(LARGE_OFFSET - 2, 100).await.unwrap(), &b"\0\0end"[..]);
    assert_eq!(file.read_at(1 << 32, 4).await.unwrap(), &[0; 4][..]);
}

#[tokio::test]
async fn truncates_and_extends_to_requested_size() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"0123456789");
    let alice = User::alice(&fixture);
    let options = OpenOptions {
        read: true,
        write: true,
        ..OpenOptions::default()
    };
    let file = alice.open("/a", &options).await.unwrap();
    for (size, expected) in [(4, &b"0123"[..]), (6, b"0123\0\0"), (0, b"")] {
        let change = AttributeChange {
            size: Some(size),
            ..AttributeChange::default()
        };
        file.set_attributes(&change).await.unwrap();
        assert_eq!(file.read_at(0, 100).await.unwrap(), expected);
    }
}

#[tokio::test]
async fn counts_bytes_per_session_and_once_per_node() {
    let fixture = Fixture::new();
    let alice = User::alice(&fixture);
    alice.upload("/a", &[7; 1000]).await.unwrap();
    alice.download("/a").await.unwrap();
    assert_eq!(alice.session.bytes(), (1000, 1000));
    let journal = &alice.vfs.inner.journal;
    let transferred = || {
        let counts = journal.counters().counts();
        (counts.bytes_in, counts.bytes_out)
    };
    assert_eq!(transferred(), (1000, 1000));
    // The session's final event reports the same bytes, which must not be counted again.
    journal.record(Event::SessionEnded {
        gateway: None,
        provider: None,
        groups: Vec::new(),
        service: alice.session.service.clone(),
        code: argosy_events::ReasonCode::Success,
        account: alice.session.account().clone(),
        peer: alice.session.peer,
        protocol: "sftp",
        session: alice.session.id,
        reason: String::new(),
        bytes_in: 1000,
        bytes_out: 1000,
    });
    assert_eq!(transferred(), (1000, 1000));
}

#[tokio::test]
async fn interrupted_download_is_recorded_as_aborted() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"content");
    let check = async |read: usize, expected_bytes: Option<u64>, closed: bool, expected: &'static str| {
        let journal = Journal::default();
        let alice = User::new(&fixture, &fixture.node_with_journal(journal.clone()), "alice");
        let file = alice.open("/a", &reading()).await.unwrap();
        if let Some(bytes) = expected_bytes {
            file.set_expected_bytes(bytes);
        }
        file.read_at(0, read).await.unwrap();
        if closed {
            file.commit().await.unwrap()
        } else {
            alice.interrupt(file).await
        }
        let operations = journal.counters().counts().operations;
        let outcome = if expected == "download-aborted" {
            "aborted"
        } else {
            "success"
        };
        assert_eq!(
            operations,
            [((expected, outcome), 1)].into(),
            "{read} of {expected_bytes:?}, {closed}"
        );
    };
    check(7, None, false, "file-downloaded").await;
    check(6, None, false, "download-aborted").await;
    check(6, None, true, "file-downloaded").await;
    check(3, Some(3), false, "file-downloaded").await;
    check(2, Some(3), false, "download-aborted").await;
}

#[tokio::test]
async fn read_write_handle_records_upload_and_download() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"content");
    let both = OpenOptions {
        write: true,
        ..reading()
    };
    let check = async |closed: bool, expected: [(&'static str, &'static str); 2]| {
        let journal = Journal::default();
        let alice = User::new(&fixture, &fixture.node_with_journal(journal.clone()), "alice");
        let file = alice.open("/a", &both).await.unwrap();
        assert_eq!(file.read_at(0, 6).await.unwrap(), &b"conten"[..]);
        file.write_at(0, Bytes::from_static(b"c")).await.unwrap();
        if closed {
            file.commit().await.unwrap()
        } else {
            alice.interrupt(file).await
        }
        let operations = journal.counters().counts().operations;
        assert_eq!(operations, expected.map(|event| (event, 1)).into(), "{closed}");
    };
    check(true, [("file-edited", "success"), ("file-downloaded", "success")]).await;
    check(false, [("upload-aborted", "aborted"), ("download-aborted", "aborted")]).await;
}

#[tokio::test]
async fn read_fails_immediately_after_revocation() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"content");
    let alice = User::alice(&fixture);
    let file = alice.open("/a", &reading()).await.unwrap();
    assert_eq!(file.read_at(0, 3).await.unwrap(), &b"con"[..]);
    fixture.set_grants(vec![grant("/", &[List])]);
    assert_eq!(file.read_at(0, 3).await, Err(VfsError::Denied(Operation::Read)));
    fixture.set_grants(vec![grant("/", &[List, Read])]);
    assert_eq!(file.read_at(0, 3).await.unwrap(), &b"con"[..]);
    alice.session.close(CloseReason::Administrator);
    assert_eq!(
        file.read_at(0, 3).await,
        Err(VfsError::Revoked(CloseReason::Administrator))
    );
}

#[tokio::test]
async fn inline_read_needs_full_length_permission_and_no_rate_limit() {
    let fixture = Fixture::in_memory();
    fixture.write_file("a", b"content");
    let alice = User::alice(&fixture);
    let file = alice.open("/a", &reading()).await.unwrap();
    assert_eq!(file.try_read_at(0, 7).as_deref(), Some(&b"content"[..]));
    assert_eq!(file.try_read_at(0, 8), None, "returned a short read");
    assert_eq!(alice.session.bytes_out.load(Ordering::Relaxed), 7);
    fixture.set_grants(vec![grant("/", &[List])]);
    assert_eq!(file.try_read_at(0, 7), None, "read succeeded without permission");
    let limits = Restrictions {
        download_rate: Some(ByteSize(1_000_000)),
        ..Restrictions::default()
    };
    let rate_limited = Account {
        restrictions: limits.into(),
        ..account("/alice")
    };
    fixture.set_account("alice", rate_limited);
    assert_eq!(file.try_read_at(0, 7), None, "read bypassed the rate limit");
    assert_eq!(file.read_at(0, 7).await.unwrap(), &b"content"[..]);
}

#[tokio::test]
async fn only_a_read_of_a_file_with_a_name_closes_inline() {
    let fixture = Fixture::in_memory();
    fixture.write_file("a", b"content");
    let alice = User::alice(&fixture);
    let read = alice.open("/a", &reading()).await.unwrap();
    let upload = alice.start_upload("/b", b"small").await;
    assert!(!testing::can_close_inline(crate::storages::moving::backend_file(
        &*upload.inner().file
    )));
    assert!(testing::can_close_inline(crate::storages::moving::backend_file(
        &*read.inner().file
    )));
    std::fs::remove_file(fixture.on_disk("a")).unwrap();
    assert!(!testing::can_close_inline(crate::storages::moving::backend_file(
        &*read.inner().file
    )));
}

#[tokio::test]
async fn enforces_open_mode() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"content");
    let alice = User::alice(&fixture);
    let file = alice.open("/a", &reading()).await.unwrap();
    assert!(matches!(
        file.write_at(0, Bytes::from_static(b"x")).await,
        Err(VfsError::Unsupported(_))
    ));
    let file = alice.open("/b", &writing()).await.unwrap();
    assert!(matches!(file.read_at(0, 1).await, Err(VfsError::Unsupported(_))));
    let neither = OpenOptions::default();
    assert!(matches!(
        alice.open("/a", &neither).await.err(),
        Some(VfsError::Unsupported(_))
    ));
    let create_read_only = OpenOptions {
        create: true,
        ..reading()
    };
    assert!(matches!(
        alice.open("/c", &create_read_only).await.err(),
        Some(VfsError::Unsupported(_))
    ));
}

#[tokio::test]
async fn opens_only_regular_files() {
    let fixture = Fixture::new();
    std::fs::create_dir_all(fixture.on_disk("folder")).unwrap();
    rustix::fs::mknodat(
        rustix::fs::CWD,
        fixture.on_disk("pipe"),
        rustix::fs::FileType::Fifo,
        rustix::fs::Mode::RUSR,
        0,
    )
    .unwrap();
    let alice = User::alice(&fixture);
    for options in [reading(), writing()] {
        assert_eq!(alice.open("/folder", &options).await.err(), Some(VfsError::IsFolder));
        assert_eq!(alice.open("/", &options).await.err(), Some(VfsError::IsFolder));
        assert!(matches!(
            alice.open("/pipe", &options).await.err(),
            Some(VfsError::Unsupported(_))
        ));
    }
    assert_eq!(alice.open("/missing", &reading()).await.err(), Some(VfsError::NotFound));
    assert_eq!(
        alice.open("/missing/file", &writing()).await.err(),
        Some(VfsError::NotFound)
    );
}
