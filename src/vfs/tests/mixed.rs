//! Uploads that were to replace a file and were interrupted: nobody writes the end of the new file into the old one.

use std::time::Duration;

use argosy_model::clock::{Clock, UnixMillis};
use bytes::Bytes;

use super::fixture::{House, User, account, resuming};
use crate::{OpenOptions, VfsError};

const OLD: &[u8] = b"the old file";

fn appending() -> OpenOptions {
    OpenOptions {
        append: true,
        ..resuming()
    }
}

/// Times of files are a few milliseconds apart at least.
async fn tick() {
    tokio::time::sleep(Duration::from_millis(20)).await;
}

/// `/older` and `/big` are there, and what was to replace `/big` broke after five bytes.
async fn broken() -> (House, User) {
    let house = House::new();
    let alice = User::alice(&house);
    alice.upload("/older", OLD).await.unwrap();
    alice.upload("/big", OLD).await.unwrap();
    let file = alice.begin("/big", b"12345").await;
    alice.interrupt(file).await;
    tick().await;
    (house, alice)
}

/// `/big` has this content, and both nodes write at its end.
async fn goes_on(house: &House, content: &[u8]) {
    for node in [1, 2] {
        let alice = User::new(house, &house.node(node), "alice");
        let file = alice.open("/big", &appending()).await.unwrap();
        file.write_at(0, Bytes::from_static(b"+")).await.unwrap();
        file.commit().await.unwrap();
    }
    assert_eq!(house.get("big").unwrap(), [content, b"++"].concat());
}

#[tokio::test]
async fn an_interrupted_upload_is_not_gone_on_with_in_the_old_file_on_any_node() {
    let (house, alice) = broken().await;
    let existing = OpenOptions {
        read: true,
        create: false,
        ..resuming()
    };
    for user in [&alice, &User::new(&house, &house.node(2), "alice")] {
        for options in [resuming(), appending(), existing.clone()] {
            let refused = user.open("/big", &options).await.err();
            assert_eq!(refused, Some(VfsError::Interrupted(5)), "{options:?}");
        }
        assert_eq!(user.download("/big").await.unwrap(), OLD);
    }
}

#[tokio::test]
async fn once_it_was_sent_as_a_whole_the_file_is_gone_on_with() {
    let (house, _) = broken().await;
    let other = User::new(&house, &house.node(2), "alice");
    other.upload("/big", b"new").await.unwrap();
    assert!(house.staged().is_empty());
    goes_on(&house, b"new").await;
}

#[tokio::test]
async fn a_file_that_was_moved_there_since_is_gone_on_with() {
    let (house, alice) = broken().await;
    // That it is older itself does not matter.
    alice.rename("/older", "/big", true).await.unwrap();
    goes_on(&house, OLD).await;
}

/// As clients do that upload under another name and rename; what polls the folder then takes the file away.
#[tokio::test]
async fn what_came_does_not_come_back_once_the_file_that_was_moved_there_is_gone() {
    let (house, alice) = broken().await;
    alice.rename("/older", "/big", true).await.unwrap();
    assert!(house.staged().is_empty());
    alice.remove("/big").await.unwrap();
    assert_eq!(alice.size("/big").await, Err(VfsError::NotFound));
    assert_eq!(alice.names("/").await, []);
}

#[tokio::test]
async fn a_file_that_another_account_has_put_there_since_is_gone_on_with() {
    let (house, alice) = broken().await;
    house.account("eve", account("/alice"));
    let eve = User::new(&house, &alice.vfs, "eve");
    eve.upload("/big", b"new").await.unwrap();
    goes_on(&house, b"new").await;
}

#[tokio::test]
async fn once_the_old_file_is_removed_the_interrupted_upload_itself_is_gone_on_with() {
    let (house, alice) = broken().await;
    alice.remove("/big").await.unwrap();
    let other = User::new(&house, &house.node(2), "alice");
    assert_eq!(other.size("/big").await, Ok(5));
    let file = other.open("/big", &resuming()).await.unwrap();
    file.write_at(5, Bytes::from_static(b"6789")).await.unwrap();
    file.commit().await.unwrap();
    goes_on(&house, b"123456789").await;
}

#[tokio::test]
async fn once_what_came_is_cleaned_by_its_age_the_old_file_is_gone_on_with() {
    let (mut house, _) = broken().await;
    house.clock = Clock::fixed(UnixMillis(Clock::system().now().0 + 3_600_000));
    let cleaned = house.node(1).clean_departed(&[1, 2], Duration::from_secs(1800)).await;
    assert_eq!(cleaned.removed, 1);
    goes_on(&house, OLD).await;
}

#[tokio::test]
async fn files_of_other_names_and_other_accounts_are_gone_on_with_beside_it() {
    let (house, alice) = broken().await;
    house.account("eve", account("/alice"));
    let eve = User::new(&house, &alice.vfs, "eve");
    for (user, at) in [(&alice, "/older"), (&eve, "/big")] {
        let file = user.open(at, &resuming()).await.unwrap();
        file.write_at(0, Bytes::from_static(b"THE")).await.unwrap();
        file.commit().await.unwrap();
        assert_eq!(house.get(&at[1..]).unwrap(), b"THE old file");
    }
}

#[tokio::test]
async fn an_upload_that_runs_keeps_nobody_from_the_old_file_until_nothing_comes_for_a_while() {
    let mut house = House::new();
    let alice = User::alice(&house);
    alice.upload("/big", OLD).await.unwrap();
    let _runs = alice.begin("/big", b"12345").await;
    let other = User::new(&house, &house.node(2), "alice");
    assert_eq!(other.open("/big", &resuming()).await.err(), None);
    house.clock = Clock::fixed(UnixMillis(Clock::system().now().0 + 60_000));
    let later = User::new(&house, &house.node(2), "alice");
    let refused = later.open("/big", &resuming()).await.err();
    assert_eq!(refused, Some(VfsError::Interrupted(5)));
}

#[tokio::test]
async fn what_is_kept_only_after_a_newer_file_came_is_still_the_older_one() {
    for is_killed in [false, true] {
        let house = House::new();
        let alice = User::alice(&house);
        alice.upload("/big", OLD).await.unwrap();
        let file = alice.begin("/big", &[1; 65_536]).await;
        // It is cut to what is whole when it is kept.
        file.write_at(16 << 20, Bytes::from_static(b"ahead")).await.unwrap();
        tick().await;
        let other = User::new(&house, &house.node(2), "alice");
        other.upload("/big", b"new").await.unwrap();
        tick().await;
        if is_killed {
            std::mem::forget(file);
            assert_eq!(house.node(1).clean_at_start().await.kept, 1);
        } else {
            alice.interrupt(file).await;
        }
        assert_eq!(house.staged().len(), 1);
        goes_on(&house, b"new").await;
    }
}
