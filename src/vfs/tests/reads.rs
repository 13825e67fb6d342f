//! Reading: ends, holes, offsets beyond 4 GiB, what is counted.

use std::sync::atomic::Ordering;
use std::time::Instant;

use argosy_events::{Event, Journal};
use argosy_model::catalog::Operation::{self, List, Read};
use argosy_model::catalog::{Account, Durability, Restrictions};
use argosy_model::units::ByteSize;
use argosy_session::CloseReason;
use bytes::Bytes;

use super::fixture::{House, User, account, grant, reading, writing};
use crate::limits::{AS_FOUND_MAX, READ_BYTES_MAX};
use crate::{AttributeChange, OpenOptions, VfsError, fast_path};

#[tokio::test]
async fn a_read_gives_fewer_bytes_only_at_the_end() {
    let house = House::new();
    let content: Vec<u8> = (0..600_000_u32).map(|number| (number % 251) as u8).collect();
    house.put("a", &content);
    let alice = User::alice(&house);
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
        file.read_at(0, READ_BYTES_MAX + 1).await,
        Err(VfsError::Limit(_))
    ));
    assert!(matches!(file.read_at(u64::MAX, 1).await, Err(VfsError::Unsupported(_))));
}

#[tokio::test]
async fn a_sparse_file_is_written_beyond_4_gib_and_its_hole_reads_as_zeros() {
    const FAR: u64 = 5 << 30;
    let house = House::new();
    let alice = User::alice(&house);
    let file = alice.open("/sparse", &writing()).await.unwrap();
    file.write_at(FAR, Bytes::from_static(b"end")).await.unwrap();
    file.commit().await.unwrap();
    assert_eq!(alice.size("/sparse").await, Ok(FAR + 3));
    let file = alice.open("/sparse", &reading()).await.unwrap();
    assert_eq!(file.read_at(FAR - 2, 100).await.unwrap(), &b"\0\0end"[..]);
    assert_eq!(file.read_at(1 << 32, 4).await.unwrap(), &[0; 4][..]);
}

#[tokio::test]
async fn a_cut_and_a_grown_file_have_the_size_asked_for() {
    let house = House::new();
    house.put("a", b"0123456789");
    let alice = User::alice(&house);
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
async fn bytes_are_counted_as_they_move_for_their_session_and_once_for_the_node() {
    let house = House::new();
    let alice = User::alice(&house);
    alice.upload("/a", &[7; 1000]).await.unwrap();
    alice.download("/a").await.unwrap();
    assert_eq!(alice.session.bytes(), (1000, 1000));
    let journal = &alice.vfs.inner.journal;
    let moved = || {
        let counts = journal.tally().counts();
        (counts.bytes_in, counts.bytes_out)
    };
    assert_eq!(moved(), (1000, 1000));
    // The end of the session tells of the same bytes.
    journal.record(Event::SessionEnded {
        account: alice.session.account().clone(),
        peer: alice.session.peer,
        protocol: "sftp",
        session: alice.session.id,
        reason: String::new(),
        bytes_in: 1000,
        bytes_out: 1000,
    });
    assert_eq!(moved(), (1000, 1000));
}

#[tokio::test]
async fn a_download_that_breaks_off_is_told_as_aborted() {
    let house = House::new();
    house.put("a", b"content");
    let check = async |read: usize, asked_for: Option<u64>, closed: bool, expected: &'static str| {
        let journal = Journal::default();
        let alice = User::new(&house, &house.node_writing(journal.clone()), "alice");
        let file = alice.open("/a", &reading()).await.unwrap();
        if let Some(bytes) = asked_for {
            file.is_asked_for(bytes);
        }
        file.read_at(0, read).await.unwrap();
        match closed {
            true => file.commit().await.unwrap(),
            false => alice.interrupt(file).await,
        }
        let told = journal.tally().counts().operations;
        assert_eq!(
            told,
            [((expected, "success"), 1)].into(),
            "{read} of {asked_for:?}, {closed}"
        );
    };
    check(7, None, false, "file-downloaded").await;
    check(6, None, false, "download-aborted").await;
    check(6, None, true, "file-downloaded").await;
    check(3, Some(3), false, "file-downloaded").await;
    check(2, Some(3), false, "download-aborted").await;
}

#[tokio::test]
async fn who_writes_into_what_he_fetches_is_told_to_have_fetched_it() {
    let house = House::new();
    house.put("a", b"content");
    let both = OpenOptions {
        write: true,
        ..reading()
    };
    let check = async |closed: bool, expected: [&'static str; 2]| {
        let journal = Journal::default();
        let alice = User::new(&house, &house.node_writing(journal.clone()), "alice");
        let file = alice.open("/a", &both).await.unwrap();
        assert_eq!(file.read_at(0, 6).await.unwrap(), &b"conten"[..]);
        file.write_at(0, Bytes::from_static(b"c")).await.unwrap();
        match closed {
            true => file.commit().await.unwrap(),
            false => alice.interrupt(file).await,
        }
        let told = journal.tally().counts().operations;
        assert_eq!(told, expected.map(|verb| ((verb, "success"), 1)).into(), "{closed}");
    };
    check(true, ["file-uploaded", "file-downloaded"]).await;
    check(false, ["upload-aborted", "download-aborted"]).await;
}

#[tokio::test]
async fn a_read_stops_at_once_when_the_right_is_taken_away() {
    let house = House::new();
    house.put("a", b"content");
    let alice = User::alice(&house);
    let file = alice.open("/a", &reading()).await.unwrap();
    assert_eq!(file.read_at(0, 3).await.unwrap(), &b"con"[..]);
    house.grants(vec![grant("/", &[List])]);
    assert_eq!(file.read_at(0, 3).await, Err(VfsError::Denied(Operation::Read)));
    house.grants(vec![grant("/", &[List, Read])]);
    assert_eq!(file.read_at(0, 3).await.unwrap(), &b"con"[..]);
    alice.session.close(CloseReason::Administrator);
    assert_eq!(
        file.read_at(0, 3).await,
        Err(VfsError::Revoked(CloseReason::Administrator))
    );
}

#[tokio::test]
async fn what_memory_holds_is_had_at_once_whole_or_not_at_all_and_only_where_no_rate_is_set() {
    let house = House::in_folder(tempfile::tempdir_in("/dev/shm").unwrap());
    house.put("a", b"content");
    let alice = User::alice(&house);
    let file = alice.open("/a", &reading()).await.unwrap();
    assert_eq!(file.read_now(0, 7).as_deref(), Some(&b"content"[..]));
    assert_eq!(file.read_now(0, 8), None, "there are fewer");
    assert_eq!(alice.session.bytes_out.load(Ordering::Relaxed), 7);
    house.grants(vec![grant("/", &[List])]);
    assert_eq!(file.read_now(0, 7), None, "the right was taken away");
    let limits = Restrictions {
        download_rate: Some(ByteSize(1_000_000)),
        ..Restrictions::default()
    };
    let paced = Account {
        restrictions: limits.into(),
        ..account("/alice")
    };
    house.account("alice", paced);
    assert_eq!(file.read_now(0, 7), None, "a rate is set");
    assert_eq!(file.read_at(0, 7).await.unwrap(), &b"content"[..]);
}

/// `opens` a file and says yes of it; no counts only while the file still is as it was found, however busy the machine.
async fn holds_as_found(opens: impl AsyncFn() -> bool) {
    for _ in 0..20 {
        let begun = Instant::now();
        if opens().await {
            return;
        }
        assert!(begun.elapsed() >= AS_FOUND_MAX, "it was opened a moment ago");
    }
    panic!("each time it took longer than {AS_FOUND_MAX:?}");
}

#[tokio::test]
async fn a_small_file_in_memory_is_closed_at_once_though_its_name_is_gone() {
    let house = House::in_folder(tempfile::tempdir_in("/dev/shm").unwrap());
    let closes_at_once = async || {
        house.put("a", b"content");
        let journal = Journal::default();
        let alice = User::new(&house, &house.node_writing(journal.clone()), "alice");
        let file = alice.open("/a", &reading()).await.unwrap();
        file.read_at(0, 7).await.unwrap();
        std::fs::remove_file(house.on_disk("a")).unwrap();
        drop(file);
        let operations = journal.tally().counts().operations;
        operations.get(&("file-downloaded", "success")) == Some(&1)
    };
    holds_as_found(closes_at_once).await;
}

#[tokio::test]
async fn a_small_upload_to_memory_ends_at_once_whatever_its_storage_promises() {
    let house = House::in_folder(tempfile::tempdir_in("/dev/shm").unwrap());
    let alice = User::alice(&house);
    for (name, durability) in [("a", Durability::Strict), ("b", Durability::Relaxed)] {
        house.storage(|storage| storage.durability = durability);
        let ends_at_once = async || {
            let upload = alice.begin(&format!("/{name}"), b"small").await;
            let at_once = fast_path::ends_at_once(upload.core().unwrap());
            upload.commit().await.unwrap();
            assert_eq!(house.get(name).unwrap(), b"small");
            at_once
        };
        holds_as_found(ends_at_once).await;
    }
}

#[tokio::test]
async fn what_may_have_grown_since_it_was_opened_is_not_given_back_on_the_callers_thread() {
    let house = House::in_folder(tempfile::tempdir_in("/dev/shm").unwrap());
    house.storage(|storage| storage.durability = Durability::Relaxed);
    house.put("a", b"content");
    let alice = User::alice(&house);
    let read = alice.open("/a", &reading()).await.unwrap();
    let upload = alice.begin("/b", b"small").await;
    tokio::time::sleep(AS_FOUND_MAX).await;
    assert!(
        !fast_path::ends_at_once(upload.core().unwrap()),
        "it may replace a large one"
    );
    assert!(fast_path::drops_at_once(read.core().unwrap()), "it has its name");
    std::fs::remove_file(house.on_disk("a")).unwrap();
    assert!(!fast_path::drops_at_once(read.core().unwrap()), "it may be large");
    upload.commit().await.unwrap();
    assert_eq!(house.get("b").unwrap(), b"small");
}

#[tokio::test]
async fn a_file_is_used_only_as_it_was_opened() {
    let house = House::new();
    house.put("a", b"content");
    let alice = User::alice(&house);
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
    let make_unwritten = OpenOptions {
        create: true,
        ..reading()
    };
    assert!(matches!(
        alice.open("/c", &make_unwritten).await.err(),
        Some(VfsError::Unsupported(_))
    ));
}

#[tokio::test]
async fn what_is_no_file_is_not_opened() {
    let house = House::new();
    std::fs::create_dir_all(house.on_disk("folder")).unwrap();
    rustix::fs::mknodat(
        rustix::fs::CWD,
        house.on_disk("pipe"),
        rustix::fs::FileType::Fifo,
        rustix::fs::Mode::RUSR,
        0,
    )
    .unwrap();
    let alice = User::alice(&house);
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
