//! Tests for server-side hashing and copying: ranges, rejections and permission checks while they run.

use std::sync::{Arc, OnceLock};

use argosy_model::catalog::Operation::{self, List, Overwrite, Read, Write};
use argosy_session::{CloseReason, Session};
use argosy_storage::posix::{FaultPoint, Faults};
use rustix::io::Errno;

use super::fixture::{Fixture, User, account, grant, mount, name, path, reading, writing};
use crate::limits::{BULK_READ_BYTES, STRICT_WRITEBACK_BYTES};
use crate::{AttributeChange, HashAlgorithm, HashRequest, OpenOptions, VfsError};

fn whole_file(hash: HashAlgorithm) -> HashRequest {
    HashRequest {
        hash,
        start: 0,
        length: None,
        block_size: None,
        max_output_bytes: 1000,
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn noise(length: usize) -> Vec<u8> {
    (0..length as u32)
        .map(|number| (number.wrapping_mul(2_654_435_761) >> 13) as u8)
        .collect()
}

#[tokio::test]
async fn hashes_match_standard_test_vectors() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"abc");
    let alice = User::alice(&fixture);
    for (hash, expected) in [
        (HashAlgorithm::Md5, "900150983cd24fb0d6963f7d28e17f72"),
        (HashAlgorithm::Sha1, "a9993e364706816aba3e25717850c26c9cd0d89d"),
        (
            HashAlgorithm::Sha256,
            "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad",
        ),
        (
            HashAlgorithm::Sha384,
            "cb00753f45a35e8bb5a03d699ac65007272c32ab0eded1631a8b605a43ff5bed8086072ba1e7cc2358baeca134c825a7",
        ),
        (
            HashAlgorithm::Sha512,
            "ddaf35a193617abacc417349ae20413112e6fa4e89a97ea20a9eeee64b55d39a2192992a274fc1a836ba3c23a3feebbd454d4423643c\
             e80e2a9ac94fa54ca49f",
        ),
    ] {
        let actual = alice
            .vfs
            .hashes(&alice.session, &path("/a"), whole_file(hash))
            .await
            .unwrap();
        assert_eq!(hex(&actual), expected, "{hash:?}");
    }
}

#[tokio::test]
async fn hashes_requested_range_and_blocks_up_to_eof() {
    let fixture = Fixture::new();
    let content = noise(2 * BULK_READ_BYTES + 1000);
    fixture.write_file("a", &content);
    fixture.write_file("empty", b"");
    let alice = User::alice(&fixture);
    let file = alice.open("/a", &reading()).await.unwrap();
    let end = content.len();
    for (start, length, block_size) in [
        (0, None, None),
        (0, Some(1), None),
        (100, Some(BULK_READ_BYTES as u64), None),
        (0, None, Some(BULK_READ_BYTES as u64)),
        (7, None, Some(100_000)),
        (7, Some(200_000), Some(100_000)),
        (0, Some(1 << 40), Some(300_000)),
        (end as u64 - 5, None, Some(256)),
        (end as u64, None, None),
        (end as u64, None, Some(256)),
        (1 << 40, None, None),
    ] {
        let request = HashRequest {
            start,
            length,
            block_size,
            ..whole_file(HashAlgorithm::Md5)
        };
        let from = end.min(start as usize);
        let to = length.map_or(end, |length| end.min(from.saturating_add(length as usize)));
        let expected: Vec<u8> = match block_size {
            None => md5::compute(&content[from..to]).0.to_vec(),
            Some(block_size) => content[from..to]
                .chunks(block_size as usize)
                .flat_map(|block| md5::compute(block).0)
                .collect(),
        };
        let actual = file.hashes(request).await.unwrap();
        assert_eq!(hex(&actual), hex(&expected), "{start} {length:?} {block_size:?}");
    }
    let actual = alice
        .vfs
        .hashes(&alice.session, &path("/empty"), whole_file(HashAlgorithm::Md5))
        .await;
    assert_eq!(actual.unwrap(), md5::compute(b"").0);
}

#[tokio::test]
async fn rejects_hash_output_over_limit() {
    let fixture = Fixture::new();
    fixture.write_file("a", &noise(100_000));
    let alice = User::alice(&fixture);
    let request = HashRequest {
        block_size: Some(256),
        ..whole_file(HashAlgorithm::Sha512)
    };
    let actual = alice.vfs.hashes(&alice.session, &path("/a"), request).await;
    assert!(matches!(actual, Err(VfsError::Limit(_))), "{actual:?}");
}

#[tokio::test]
async fn hashing_requires_read_permission() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"content");
    fixture.set_grants(vec![grant("/", &[List, Write, Overwrite])]);
    let alice = User::alice(&fixture);
    let by_path = alice
        .vfs
        .hashes(&alice.session, &path("/a"), whole_file(HashAlgorithm::Md5))
        .await;
    assert_eq!(by_path, Err(VfsError::Denied(Read)));
    let written = alice.start_upload("/b", b"mine").await;
    assert!(matches!(
        written.hashes(whole_file(HashAlgorithm::Md5)).await,
        Err(VfsError::Unsupported(_))
    ));
    fixture.set_grants(vec![grant("/", &[List, Read])]);
    let file = alice.open("/a", &reading()).await.unwrap();
    fixture.set_grants(vec![grant("/", &[List])]);
    assert_eq!(
        file.hashes(whole_file(HashAlgorithm::Md5)).await,
        Err(VfsError::Denied(Read))
    );
    fixture.set_grants(vec![grant("/", &[List, Read])]);
    alice.session.close(CloseReason::Administrator);
    assert!(matches!(
        file.hashes(whole_file(HashAlgorithm::Md5)).await,
        Err(VfsError::Revoked(_))
    ));
}

#[tokio::test]
async fn events_distinguish_hashes_from_failed_opens_and_denials_from_errors() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"content");
    let alice = User::alice(&fixture);
    for (name, operations) in [("/a", &[List, Read][..]), ("/missing", &[List, Read]), ("/a", &[List])] {
        fixture.set_grants(vec![grant("/", operations)]);
        if alice
            .vfs
            .hashes(&alice.session, &path(name), whole_file(HashAlgorithm::Md5))
            .await
            .is_err()
        {
            assert!(alice.open(name, &reading()).await.is_err());
        }
    }
    let expected = [
        ("file-hashed", "success"),
        ("file-hashed", "error"),
        ("file-hashed", "denied"),
        ("file-open-failed", "error"),
        ("file-open-failed", "denied"),
    ];
    let operations = alice.vfs.inner.journal.counters().counts().operations;
    assert_eq!(operations, expected.map(|key| (key, 1)).into());
}

/// Copies `/a` to a new `/b` and publishes it.
async fn copy(alice: &User, from: u64, length: Option<u64>, offset: u64) -> Result<u64, VfsError> {
    let source = alice.open("/a", &reading()).await?;
    let target = alice.open("/b", &writing()).await?;
    let copied = source.copy_to(from, length, &target, offset).await?;
    target.commit().await?;
    Ok(copied)
}

#[tokio::test]
async fn kernel_and_buffered_copy_transfer_requested_range() {
    let fixture = Fixture::new();
    let content = noise(3 * BULK_READ_BYTES + 17);
    fixture.write_file("a", &content);
    let end = content.len() as u64;
    let nodes = [
        fixture.node(1),
        fixture.node_failing(FaultPoint::CopyRange, Errno::XDEV),
    ];
    for vfs in nodes {
        let alice = User::new(&fixture, &vfs, "alice");
        for (from, length, offset) in [
            (0, None, 0),
            (0, Some(end), 0),
            (5, Some(1000), 10),
            (end - 5, Some(1000), 0),
            (end + 5, None, 0),
            (0, Some(1 << 40), 1 << 20),
        ] {
            let first = end.min(from) as usize;
            let last = length.map_or(end, |length| end.min(from.saturating_add(length))) as usize;
            let range = &content[first..last.max(first)];
            assert_eq!(copy(&alice, from, length, offset).await, Ok(range.len() as u64));
            let expected = if range.is_empty() {
                Vec::new()
            } else {
                [&vec![0; offset as usize][..], range].concat()
            };
            assert!(
                fixture.read_file("b").unwrap() == expected,
                "{from} {length:?} {offset}"
            );
        }
    }
}

#[tokio::test]
async fn huge_offset_yields_no_data_and_no_storage_fault() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"content");
    let vfs = fixture.node_failing(FaultPoint::CopyRange, Errno::XDEV);
    let alice = User::new(&fixture, &vfs, "alice");
    for (start, length) in [
        (i64::MAX as u64 - 5, None),
        (i64::MAX as u64 - 5, Some(10)),
        (i64::MAX as u64, None),
        (i64::MAX as u64, Some(10)),
    ] {
        let request = HashRequest {
            start,
            length,
            ..whole_file(HashAlgorithm::Md5)
        };
        let actual = alice.vfs.hashes(&alice.session, &path("/a"), request).await;
        assert_eq!(actual, Ok(md5::compute(b"").0.to_vec()), "{start} {length:?}");
        assert_eq!(copy(&alice, start, length, 0).await, Ok(0), "{start} {length:?}");
    }
    assert!(alice.vfs.unhealthy_storages().is_empty());
}

#[tokio::test]
async fn kernel_and_buffered_copy_trigger_writeback() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"");
    let source = std::fs::File::options().write(true).open(fixture.on_disk("a")).unwrap();
    source.set_len(STRICT_WRITEBACK_BYTES).unwrap();
    for vfs in [
        fixture.node(1),
        fixture.node_failing(FaultPoint::CopyRange, Errno::XDEV),
    ] {
        let alice = User::new(&fixture, &vfs, "alice");
        let source = alice.open("/a", &reading()).await.unwrap();
        let target = alice.open("/b", &writing()).await.unwrap();
        assert_eq!(source.copy_to(0, None, &target, 0).await, Ok(STRICT_WRITEBACK_BYTES));
        assert_eq!(
            argosy_storage::posix::testing::writeback_offset(crate::storages::moving::backend_file(
                &*target.inner().file
            )),
            STRICT_WRITEBACK_BYTES
        );
    }
}

#[tokio::test]
async fn copied_bytes_count_as_written_and_survive_interruption() {
    let fixture = Fixture::new();
    fixture.write_file("a", &noise(5000));
    let alice = User::alice(&fixture);
    let source = alice.open("/a", &reading()).await.unwrap();
    let target = alice.open("/b", &writing()).await.unwrap();
    assert_eq!(source.copy_to(0, Some(3000), &target, 0).await, Ok(3000));
    assert_eq!(target.bytes_transferred(), (0, 3000));
    assert_eq!(
        source.bytes_transferred(),
        (0, 0),
        "copied bytes were counted as downloaded"
    );
    alice.interrupt(target).await;
    assert_eq!(alice.size("/b").await, Ok(3000));
    assert_eq!(fixture.read_file("b"), None);
}

#[tokio::test]
async fn copy_within_file_rejects_overlapping_ranges() {
    let fixture = Fixture::new();
    let both = OpenOptions {
        read: true,
        write: true,
        ..OpenOptions::default()
    };
    let alice = User::alice(&fixture);
    for (from, length, offset, allowed) in [
        (0, Some(10), 10, true),
        (0, Some(10), 9, false),
        (10, Some(10), 0, true),
        (10, Some(10), 1, false),
        (0, None, 0, false),
        (0, None, 50, false),
        (0, None, 100, true),
        (90, None, 0, true),
        (90, None, 85, false),
        (90, Some(1000), 80, true),
    ] {
        let content = noise(100);
        fixture.write_file("a", &content);
        let one = alice.open("/a", &both).await.unwrap();
        let other = alice.open("/a", &both).await.unwrap();
        for target in [&one, &other] {
            fixture.write_file("a", &content);
            let copied = one.copy_to(from, length, target, offset).await;
            if !allowed {
                assert!(
                    matches!(copied, Err(VfsError::Unsupported(_))),
                    "{from} {length:?} {offset}"
                );
                assert_eq!(fixture.read_file("a").unwrap(), content);
                continue;
            }
            let last = length.map_or(100, |length| 100.min(from + length)) as usize;
            let range = &content[from as usize..last];
            assert_eq!(copied, Ok(range.len() as u64), "{from} {length:?} {offset}");
            let actual = fixture.read_file("a").unwrap();
            assert_eq!(&actual[offset as usize..offset as usize + range.len()], range);
        }
    }
}

#[tokio::test]
async fn copy_to_append_handle_ignores_offset() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"source");
    let alice = User::alice(&fixture);
    let appending = OpenOptions {
        write: true,
        append: true,
        ..OpenOptions::default()
    };
    let source = alice.open("/a", &reading()).await.unwrap();
    for (length, offset) in [
        (None, 0),
        (None, u64::MAX),
        (Some(6), u64::MAX),
        (Some(1 << 40), u64::MAX),
    ] {
        fixture.write_file("b", b"target ");
        let target = alice.open("/b", &appending).await.unwrap();
        assert_eq!(
            source.copy_to(0, length, &target, offset).await,
            Ok(6),
            "{length:?} {offset}"
        );
        target.commit().await.unwrap();
        assert_eq!(fixture.read_file("b").unwrap(), b"target source", "{length:?} {offset}");
    }
}

#[tokio::test]
async fn copy_requires_read_and_write_permission() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"content");
    fixture.write_file("b", b"");
    let alice = User::alice(&fixture);
    let in_place = OpenOptions {
        write: true,
        ..OpenOptions::default()
    };
    let source = alice.open("/a", &reading()).await.unwrap();
    let target = alice.open("/b", &in_place).await.unwrap();
    // Makes it an edit, which unlike an upload can continue after a rejected write.
    target.resume_at(0).await.unwrap();
    let check = async |allow: &[Operation], expected: Result<u64, VfsError>| {
        fixture.set_grants(vec![grant("/", allow)]);
        assert_eq!(source.copy_to(0, None, &target, 0).await, expected);
    };
    check(&[List, Overwrite], Err(VfsError::Denied(Read))).await;
    check(&[List, Read], Err(VfsError::Denied(Overwrite))).await;
    assert_eq!(fixture.read_file("b").unwrap(), b"");
    check(&[List, Read, Overwrite], Ok(7)).await;
    for (from, to) in [(&target, &source), (&source, &source)] {
        let copied = from.copy_to(0, None, to, 0).await;
        assert!(matches!(copied, Err(VfsError::Unsupported(_))), "{copied:?}");
    }
    alice.session.close(CloseReason::Administrator);
    let copied = source.copy_to(0, None, &target, 0).await;
    assert!(matches!(copied, Err(VfsError::Revoked(_))));
}

#[tokio::test]
async fn copies_across_storages() {
    let fixture = Fixture::new();
    let content = noise(2 * BULK_READ_BYTES + 3);
    fixture.write_file("a", &content);
    let other = tempfile::tempdir().unwrap();
    fixture.add_storage("second", other.path());
    let mut spec = account("/alice");
    let mut far = mount("/far", "/", Some(vec![grant("/far", &[Write])]));
    far.storage = name("second").into();
    spec.mounts = vec![far];
    fixture.set_account("alice", spec);
    let alice = User::alice(&fixture);
    let source = alice.open("/a", &reading()).await.unwrap();
    let target = alice.open("/far/b", &writing()).await.unwrap();
    assert_eq!(source.copy_to(0, None, &target, 0).await, Ok(content.len() as u64));
    target.commit().await.unwrap();
    assert!(std::fs::read(other.path().join("b")).unwrap() == content);
}

#[tokio::test]
async fn copy_is_not_published_after_storage_error() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"content");
    let vfs = fixture.node_failing(FaultPoint::Write, Errno::NOSPC);
    let alice = User::new(&fixture, &vfs, "alice");
    assert_eq!(copy(&alice, 0, None, 0).await, Err(VfsError::Full));
    assert_eq!(fixture.read_file("b"), None);
}

#[tokio::test]
async fn copy_is_not_published_after_source_fails() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"content");
    let reader = Arc::new(OnceLock::<Arc<Session>>::new());
    let closing = reader.clone();
    let faults = Faults::from_hook(move |point| {
        if let Some(session) = closing.get()
            && point == FaultPoint::Write
        {
            session.close(CloseReason::Administrator);
        }
        // Fail the kernel copy so that the copy takes a second step.
        (point == FaultPoint::CopyRange).then_some(Errno::XDEV)
    });
    let vfs = fixture.node_with_faults(1, faults);
    let alice = User::new(&fixture, &vfs, "alice");
    let other = User::new(&fixture, &vfs, "alice");
    let source = other.open("/a", &reading()).await.unwrap();
    let target = alice.start_upload("/b", b"begun").await;
    reader.set(other.session.clone()).unwrap();
    let failed = source.copy_to(0, None, &target, 5).await;
    assert_eq!(failed, Err(VfsError::Revoked(CloseReason::Administrator)));
    assert_eq!(target.commit().await.map(|()| 0), failed);
    assert_eq!(fixture.read_file("b"), None);
}

#[tokio::test]
async fn only_times_can_be_set_on_symlink() {
    let fixture = Fixture::new();
    fixture.write_file("a", b"content");
    std::os::unix::fs::symlink("a", fixture.on_disk("link")).unwrap();
    let alice = User::alice(&fixture);
    let set = async |link_path: &str, change: AttributeChange| {
        alice
            .vfs
            .set_link_attributes(&alice.session, &path(link_path), &change)
            .await
    };
    let before = alice.lstat("/a").await.unwrap();
    let time = argosy_model::clock::UnixMillis(1_000_000_000_000);
    let times = AttributeChange {
        times: Some((time, time)),
        ..AttributeChange::default()
    };
    set("/link", times.clone()).await.unwrap();
    assert_eq!(alice.lstat("/link").await.unwrap().modified, time);
    assert_eq!(
        alice.lstat("/a").await.unwrap(),
        before,
        "the link's target was changed"
    );
    let mode = AttributeChange {
        mode: Some(0o600),
        ..AttributeChange::default()
    };
    let size = AttributeChange {
        size: Some(100),
        ..AttributeChange::default()
    };
    let owner = AttributeChange {
        owner: Some((before.uid + 1, before.gid)),
        ..AttributeChange::default()
    };
    for change in [mode.clone(), size, owner] {
        let actual = set("/link", change).await;
        assert!(matches!(actual, Err(VfsError::Unsupported(_))), "{actual:?}");
    }
    set("/a", mode).await.unwrap();
    assert_eq!(alice.lstat("/a").await.unwrap().mode, 0o600);
    assert_eq!(set("/missing", times.clone()).await, Err(VfsError::NotFound));
    fixture.set_grants(vec![grant("/", &[List, Read])]);
    assert_eq!(
        set("/link", times).await,
        Err(VfsError::Denied(Operation::SetAttributes))
    );
}
