//! Tests of what an account with only `write` may do with its own uploads, and of the reports to transfers.

use argosy_model::catalog::{AfterDelivery, Operation};
use bytes::Bytes;

use super::inbox::Inbox;
use crate::tests::fixture::{User, path, resuming, writing};
use crate::upload::allowance::Purpose;
use crate::{AttributeChange, Departure, HashAlgorithm, HashRequest, OpenOptions, Vfs, VfsError};

async fn hash(user: &User, file: &str, length: Option<u64>) -> Result<(), VfsError> {
    let request = HashRequest {
        hash: HashAlgorithm::Md5,
        start: 0,
        length,
        block_size: None,
        max_output_bytes: 64,
    };
    user.vfs.hashes(&user.session, &path(file), request).await.map(drop)
}

async fn change(user: &User, how: &str, file: &str) -> Result<(), VfsError> {
    match how {
        "replace" => user.upload(file, b"old and new").await,
        "remove" => user.remove(file).await,
        "rename" => user.rename(file, "/other", false).await,
        "rename over" => {
            user.upload("/second.tmp", b"old and new").await?;
            user.rename("/second.tmp", file, true).await
        }
        _ => {
            let append = how == "append";
            let file = user.open(file, &OpenOptions { append, ..resuming() }).await?;
            file.write_at(3, Bytes::from("new")).await?;
            file.commit().await
        }
    }
}

#[tokio::test]
async fn sender_can_change_only_its_own_upload_and_only_until_the_handover() {
    let ways = ["replace", "remove", "rename", "rename over", "append", "resume"];
    for (how, after) in ways
        .into_iter()
        .flat_map(|how| [AfterDelivery::Delete, AfterDelivery::Keep].map(|after| (how, after)))
    {
        for (case, file, is_allowed) in [
            ("connected", "/a", true),
            ("quiet", "/a", false),
            ("logged out", "/a", false),
            ("closed", "/a", true),
            ("closed long ago", "/a", false),
            ("renamed", "/a", false),
            ("logged out", "/a.tmp", true),
            ("quiet", "/a.tmp", true),
            ("connected", "/without-a-transfer.log", false),
            ("another sender", "/a", false),
            ("another sender", "/a.tmp", false),
            ("replaced outside", "/a", false),
        ] {
            let inbox = Inbox::with_transfer(after);
            let alice = &inbox.alice;
            match case {
                "another sender" => inbox.bob.upload(file, b"old").await.unwrap(),
                "renamed" => {
                    alice.upload("/a.guid", b"old").await.unwrap();
                    alice.rename("/a.guid", file, false).await.unwrap();
                }
                _ => alice.upload(file, b"old").await.unwrap(),
            }

            match case {
                "quiet" => inbox.wait(30).await,
                "logged out" => inbox.leave(Departure::Logout).await,
                "closed" | "closed long ago" => inbox.leave(Departure::Close).await,
                "replaced outside" => {
                    inbox.fixture.write_file("outside", b"old");
                    std::fs::rename(inbox.fixture.on_disk("outside"), inbox.fixture.on_disk("a")).unwrap();
                }
                _ => {}
            }
            inbox.wait(if case == "closed long ago" { 5 } else { 0 }).await;

            let result = change(alice, how, file).await;
            let is_changed = inbox.content(file).await.as_deref() != Some(b"old");
            // The next file of the sender is accepted without replacing the earlier one.
            let is_own = file == "/a" && !matches!(case, "another sender" | "replaced outside");
            let may_follow = is_own && after == AfterDelivery::Delete && matches!(how, "replace" | "rename over");
            assert_eq!(
                [result.is_ok(), is_changed],
                [is_allowed || may_follow, is_allowed],
                "{how} {file}, {case}, {after:?}: {result:?}"
            );
        }
    }
}

/// Sends `content` to `/a` in one of the ways that clients have.
async fn send(user: &User, how: &str, content: &'static [u8]) -> Result<(), VfsError> {
    if how == "rename" {
        user.upload("/a.tmp", content).await?;
        return user.rename("/a.tmp", "/a", true).await;
    }

    let options = if how == "truncate" { writing() } else { resuming() };
    let file = user.open("/a", &options).await?;
    file.write_at(0, Bytes::from(content)).await?;

    let size = AttributeChange {
        size: Some(content.len() as u64),
        ..AttributeChange::default()
    };
    match how {
        "rewrite" => file.set_attributes(&size).await?,
        "resize by name" => user.vfs.set_attributes(&user.session, &path("/a"), &size).await?,
        _ => {}
    }
    file.commit().await
}

#[tokio::test]
async fn refused_upload_does_not_make_the_waiting_file_wait_longer() {
    let inbox = Inbox::new();
    inbox.alice.upload("/a", b"status 1").await.unwrap();
    let first = *inbox.announced.lock().last().unwrap();

    inbox.wait(20).await;
    inbox.alice.upload("/a", b"status").await.unwrap_err();
    assert_eq!(inbox.announced.lock().iter().max().unwrap().used, first.used);

    inbox.wait(10).await;
    assert_eq!(inbox.stored_names(), ["a"]);
}

#[tokio::test]
async fn only_its_sender_can_replace_a_file_that_looks_cancelled() {
    const BLOCK: usize = argosy_model::hold::UPLOAD_BLOCK_BYTES as usize;

    for (size, is_held) in [
        (BLOCK, true),
        (2 * BLOCK, true),
        (BLOCK + 1, false),
        (256 * 1024, false),
    ] {
        let inbox = Inbox::new();
        inbox.alice.upload("/a", &vec![1; size]).await.unwrap();
        inbox.leave(Departure::Logout).await;
        inbox.wait(3600).await;

        inbox.bob.upload("/a", b"other").await.unwrap_err();
        inbox.alice.upload("/a", b"whole").await.unwrap();
        assert_eq!(inbox.content("/a").await.unwrap() == b"whole", is_held, "{size}");
    }
}

#[tokio::test]
async fn only_the_same_file_continues_one_that_looks_cancelled() {
    const BLOCK: usize = argosy_model::hold::UPLOAD_BLOCK_BYTES as usize;

    for (start, byte, is_accepted) in [(BLOCK, 1, true), (BLOCK, 2, false), (2 * BLOCK, 1, false)] {
        let inbox = Inbox::new();
        inbox.alice.upload("/a", &vec![1; 2 * BLOCK]).await.unwrap();
        inbox.leave(Departure::Logout).await;
        inbox.wait(3600).await;
        assert_eq!(inbox.alice.lstat("/a").await.unwrap().size, BLOCK as u64);

        let options = OpenOptions {
            append: true,
            ..resuming()
        };
        let file = inbox.alice.open("/a", &options).await.unwrap();
        let rest = Bytes::from(vec![byte; 2 * BLOCK + 7 - start]);
        let written = file.write_at(start as u64, rest).await;
        assert_eq!(written.and(file.commit().await).is_ok(), is_accepted, "{start} {byte}");

        let size = 2 * BLOCK + if is_accepted { 7 } else { 0 };
        assert!(inbox.content("/a").await.unwrap() == vec![1; size], "{start} {byte}");
    }
}

#[tokio::test]
async fn next_file_gets_the_name_once_the_transfer_has_taken_the_earlier_one() {
    for (how, is_handed_over) in [
        ("truncate", false),
        ("truncate", true),
        ("rewrite", true),
        ("rename", false),
    ] {
        let inbox = Inbox::new();
        inbox.alice.upload("/a", b"status 1").await.unwrap();
        if is_handed_over {
            inbox.leave(Departure::Logout).await;
        }

        let view = (inbox.alice.vfs.inner.view)();
        let source = &view.transfers.get("route").unwrap().spec.source;
        let take = async {
            while inbox.announced.lock().last().unwrap().due(source) > inbox.fixture.clock.now()
                || !inbox.fixture.on_disk("a").exists()
            {
                tokio::task::yield_now().await;
            }
            let taken = inbox.fixture.read_file("a");
            std::fs::remove_file(inbox.fixture.on_disk("a")).unwrap();
            taken
        };

        let (sent, taken) = tokio::join!(send(&inbox.alice, how, b"status 2"), take);
        assert_eq!(
            (sent, taken.unwrap().as_slice()),
            (Ok(()), b"status 1".as_slice()),
            "{how}"
        );
        assert_eq!(inbox.content("/a").await.unwrap(), b"status 2", "{how}");
    }
}

#[tokio::test]
async fn next_file_gets_a_name_of_its_own_while_the_transfer_stands_still() {
    let inbox = Inbox::new();
    let contents = [&b"1"[..], b"22", b"333", b"4444"];
    for (how, content) in ["truncate", "truncate", "rewrite", "rename"].into_iter().zip(contents) {
        send(&inbox.alice, how, content).await.unwrap();
        assert_eq!(inbox.alice.lstat("/a").await.unwrap().size, content.len() as u64);
    }

    // A client that believes that it continues the earlier file must not create one with a gap.
    let file = inbox.alice.open("/a", &resuming()).await.unwrap();
    let written = file.write_at(1, Bytes::from("5")).await;
    assert!(written.and(file.commit().await).is_err());

    inbox.wait(30).await;
    let names = inbox.stored_names();
    let mut stored = Vec::from_iter(names.iter().map(|name| inbox.fixture.read_file(name).unwrap()));
    stored.sort();
    assert_eq!(stored, contents);
    assert!(names.iter().all(|name| crate::name_as_sent(&path(name)) == path("/a")));
}

#[tokio::test]
async fn sender_checks_and_removes_its_next_file_through_any_node() {
    let inbox = Inbox::new();
    inbox.grant(&[Operation::Write, Operation::Read, Operation::Delete]);
    inbox.alice.upload("/a", b"first").await.unwrap();
    inbox.alice.upload("/a", b"second").await.unwrap();

    let other = inbox.other_node("alice");
    assert_eq!(other.download("/a").await.unwrap(), b"second");
    other.remove("/a").await.unwrap();

    inbox.wait(30).await;
    assert_eq!(inbox.stored_names(), ["a"]);
    assert_eq!(inbox.content("/a").await.unwrap(), b"first");
}

#[tokio::test]
async fn files_wait_for_a_late_rename_only_if_their_names_may_not_be_final() {
    for (extension, waits) in [("csv.new", true), ("inprogress", true), ("CSV", false), ("001", false)] {
        let inbox = Inbox::new();
        let first = format!("0.{extension}");
        for number in 0..6 {
            inbox
                .alice
                .upload(&format!("/{number}.{extension}"), b"1")
                .await
                .unwrap();
            inbox.wait(15).await;
        }
        assert_eq!(!inbox.stored_names().contains(&first), waits, "{extension}");

        // The sender stays connected, and never renames.
        inbox.wait(15).await;
        assert!(inbox.stored_names().contains(&first), "{extension}");
    }
}

#[tokio::test]
async fn waiting_upload_is_replaced_only_by_a_retry() {
    for how in ["truncate", "rewrite", "resize by name", "rename"] {
        for (content, is_retry) in [
            ("order 1", true),
            ("order 1, continued", true),
            ("order 2", false),
            ("order 2, longer", false),
            ("order", false),
            ("", false),
        ] {
            let inbox = Inbox::new();
            inbox.alice.upload("/a", b"order 1").await.unwrap();

            let result = send(&inbox.alice, how, content.as_bytes()).await;
            let is_next_file = how == "rename" || how == "truncate" && content.starts_with("order 2");
            assert_eq!(
                result.is_ok(),
                is_retry || is_next_file,
                "{how} {content:?}: {result:?}"
            );

            let expected = if is_retry { content } else { "order 1" };
            assert_eq!(inbox.content("/a").await.unwrap(), expected.as_bytes(), "{how}");
        }
    }
}

#[tokio::test]
async fn different_file_that_would_replace_a_kept_one_is_refused_before_the_close() {
    let Inbox { alice, .. } = &Inbox::with_transfer(AfterDelivery::Keep);
    alice.upload("/a", b"order 1").await.unwrap();

    let file = alice.open("/a", &writing()).await.unwrap();
    assert_eq!(file.write_at(0, Bytes::from("order ")).await, Ok(()));
    let refused = file.write_at(6, Bytes::from("2")).await;
    assert!(matches!(refused, Err(VfsError::Forbidden(_))), "{refused:?}");
}

#[tokio::test]
async fn rename_does_not_compare_a_guess_with_another_senders_file() {
    let inbox = Inbox::new();
    inbox.grant_rename();
    inbox.bob.upload("/secret", b"1234").await.unwrap();

    for guess in ["/1", "/2"] {
        inbox.alice.upload(guess, &guess.as_bytes()[1..]).await.unwrap();
        let result = inbox.alice.rename("/secret", guess, true).await;
        assert_eq!(result, Err(VfsError::Denied(Operation::Overwrite)));
    }
}

#[tokio::test]
async fn sender_can_hash_all_of_its_own_upload_but_read_nothing() {
    let Inbox { alice, bob, .. } = &Inbox::new();
    alice.upload("/a.tmp", b"secret").await.unwrap();
    assert_eq!(hash(alice, "/a.tmp", None).await, Ok(()));
    alice.rename("/a.tmp", "/a", false).await.unwrap();
    assert_eq!(hash(alice, "/a", None).await, Ok(()));

    let denied = Err(VfsError::Denied(Operation::Read));
    assert_eq!(hash(alice, "/a", Some(1)).await, denied);
    assert_eq!(alice.download("/a").await.map(drop), denied);
    assert_eq!(hash(bob, "/a", None).await, denied);
}

#[tokio::test]
async fn sender_can_remove_a_partial_upload_and_learns_that_a_file_is_missing() {
    let Inbox {
        alice, bob, fixture, ..
    } = &Inbox::new();
    alice.interrupt(alice.start_upload("/a", b"half").await).await;

    assert_eq!(bob.remove("/a").await, Err(VfsError::NotFound));
    assert_eq!(alice.remove("/a").await, Ok(()));
    assert_eq!(alice.remove("/a").await, Err(VfsError::NotFound));
    assert!(fixture.staged_files().is_empty());
}

#[tokio::test]
async fn open_file_cannot_change_what_has_been_handed_over_or_replaced_since() {
    for options in [writing(), resuming()] {
        for is_replaced in [false, true] {
            let inbox = Inbox::new();
            inbox.alice.upload("/a", b"old").await.unwrap();
            let file = inbox.alice.open("/a", &options).await.unwrap();
            file.write_at(0, Bytes::from("old and new")).await.unwrap();

            if is_replaced {
                inbox.other_node("alice").remove("/a").await.unwrap();
                inbox.bob.upload("/a", b"bob's").await.unwrap();
            } else {
                inbox.wait(30).await;
            }

            let before = inbox.content("/a").await;
            assert!(file.commit().await.is_err(), "{options:?} {is_replaced}");
            assert_eq!(inbox.content("/a").await, before);
        }
    }
}

#[tokio::test]
async fn open_file_cannot_change_what_a_rename_has_handed_over() {
    for (options, is_synced) in [(writing(), false), (resuming(), false), (resuming(), true)] {
        let inbox = Inbox::new();
        let alice = &inbox.alice;
        inbox.grant_rename();

        alice.upload("/a", b"old").await.unwrap();
        let file = alice.open("/a", &options).await.unwrap();
        file.write_at(0, Bytes::from("old and new")).await.unwrap();

        let other = inbox.other_node("alice");
        other.rename("/a", "/b", false).await.unwrap();
        other.rename("/b", "/a", false).await.unwrap();

        let result = if is_synced {
            file.sync().await
        } else {
            file.commit().await
        };
        assert!(result.is_err(), "{options:?} {is_synced}");
        assert_eq!(inbox.content("/a").await.unwrap(), b"old");
    }
}

#[tokio::test]
async fn slow_replacement_keeps_the_transfer_waiting() {
    let inbox = Inbox::new();
    inbox.alice.upload("/a", b"").await.unwrap();
    inbox.wait(20).await;

    let file = inbox.alice.open("/a", &writing()).await.unwrap();
    for offset in 0..3 {
        inbox.wait(20).await;
        file.write_at(offset, Bytes::from("x")).await.unwrap();
        while inbox.announced.lock().last().unwrap().used < inbox.fixture.clock.now() {
            tokio::task::yield_now().await;
        }
    }

    file.commit().await.unwrap();
    assert_eq!(inbox.content("/a").await.unwrap(), b"xxx");
}

#[tokio::test]
async fn rename_grant_does_not_withdraw_what_has_been_handed_over() {
    let inbox = Inbox::new();
    let alice = &inbox.alice;
    inbox.grant_rename();

    alice.upload("/a", b"1").await.unwrap();
    alice.upload("/b", b"2").await.unwrap();
    assert_eq!(alice.rename("/a", "/a.tmp", false).await, Ok(()));

    inbox.leave(Departure::Logout).await;
    assert_eq!(
        alice.rename("/b", "/b.tmp", false).await,
        Err(VfsError::Denied(Operation::Delete))
    );
    assert_eq!(alice.rename("/b", "/c", false).await, Ok(()));

    alice.upload("/same", b"2").await.unwrap();
    let replaced = alice.rename("/c", "/same", true).await;
    assert_eq!(replaced, Err(VfsError::Denied(Operation::Overwrite)));

    alice.upload("/without-a-transfer.log", b"3").await.unwrap();
    std::fs::create_dir(inbox.fixture.on_disk("folder")).unwrap();
    for hidden in ["/d.tmp", "/.argosy-d", "/folder/d.tmp"] {
        let renamed = alice.rename("/without-a-transfer.log", hidden, false).await;
        assert_eq!(renamed, Err(VfsError::Denied(Operation::Delete)));
    }
}

#[tokio::test]
async fn change_that_was_allowed_does_not_reach_a_file_that_has_been_handed_over() {
    let inbox = Inbox::new();
    let alice = &inbox.alice;
    inbox.grant_rename();

    alice.upload("/order", b"1").await.unwrap();
    inbox.leave(Departure::Logout).await;
    alice.upload("/decoy", b"1").await.unwrap();

    // The change has been authorized, and has not reached the storage yet.
    let decoy = path("/decoy");
    let mut changing = alice.vfs.context(&alice.session);
    let allowance = changing.allow(Purpose::Change, &decoy).await.unwrap();

    let other = inbox.other_node("alice");
    other.remove("/decoy").await.unwrap();
    other.rename("/order", "/decoy", false).await.unwrap();

    let removed = Vfs::remove_file(&changing, &decoy, allowance.version()).await;
    assert_eq!(removed, Err(VfsError::Denied(Operation::Delete)));
    assert_eq!(inbox.content("/decoy").await.unwrap(), b"1");
}

#[tokio::test]
async fn published_file_cannot_be_changed_by_a_sender_that_could_swap_it() {
    let inbox = Inbox::with_transfer(AfterDelivery::Keep);
    inbox.grant_rename();

    inbox.alice.upload("/a", b"1").await.unwrap();
    assert_eq!(inbox.alice.remove("/a").await, Err(VfsError::Denied(Operation::Delete)));
}

#[tokio::test]
async fn placeholder_is_replaced_by_its_content_or_removed_with_it() {
    let inbox = Inbox::new();
    let alice = &inbox.alice;
    let reserving = User {
        vfs: alice.vfs.without_arrivals(),
        ..alice.clone()
    };

    reserving.upload("/a", b"").await.unwrap();
    inbox.leave(Departure::Logout).await;
    inbox.wait(60).await;
    alice.upload("/a", b"content").await.unwrap();
    assert_eq!(inbox.content("/a").await.unwrap(), b"content");

    // The client has missed the response, and tries again.
    reserving.upload("/c", b"").await.unwrap();
    for _ in 0..2 {
        alice.upload("/c", b"content").await.unwrap();
    }

    reserving.upload("/b", b"").await.unwrap();
    alice.start_upload("/b", b"cont").await.abort().await;
    assert_eq!(inbox.content("/b").await, None);
}

#[tokio::test]
async fn transfers_learn_of_each_step_of_the_sender() {
    let inbox = Inbox::new();
    let start = inbox.fixture.clock.now();
    let view = (inbox.alice.vfs.inner.view)();
    let due = || {
        let latest = inbox.announced.lock().pop().unwrap();
        (latest.due(&view.transfers.get("route").unwrap().spec.source).0 - start.0) / 1000
    };

    inbox.alice.upload("/a", b"1").await.unwrap();
    assert_eq!(due(), 30);

    inbox.wait(10).await;
    let retry = inbox.alice.start_upload("/a", b"1").await;
    assert_eq!(due(), 40);

    retry.commit().await.unwrap();
    inbox.leave(Departure::Logout).await;
    assert_eq!(due(), 15);

    inbox.alice.upload("/b.guid", b"1").await.unwrap();
    inbox.wait(9).await;
    inbox.alice.rename("/b.guid", "/b", false).await.unwrap();
    assert_eq!(due(), 24);
}
