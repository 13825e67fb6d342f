//! Uploads whose folder is renamed meanwhile: what is open ends where the folder went, what was kept is found there.

use std::time::Duration;

use argosy_model::catalog::Durability;
use argosy_session::CloseReason;
use bytes::Bytes;

use super::fixture::{House, User, account, mount, name, resuming};
use super::takeover::{node_that_stops, wait_for};
use crate::VfsError;
use crate::local::FaultPoint;

/// `alice` and `eve`, who have the same home, with a folder `/in/deep` in it.
async fn two(house: &House) -> (User, User) {
    house.account("eve", account("/alice"));
    let alice = User::alice(house);
    alice.make_folder("/in").await.unwrap();
    alice.make_folder("/in/deep").await.unwrap();
    let eve = User::new(house, &alice.vfs, "eve");
    (alice, eve)
}

#[tokio::test]
async fn what_was_kept_is_gone_on_with_where_its_folder_was_renamed_to_by_each_account_and_on_each_node() {
    let house = House::new();
    let (alice, eve) = two(&house).await;
    for user in [&alice, &eve] {
        let file = user.begin("/in/deep/big", b"12345").await;
        user.interrupt(file).await;
    }
    alice.rename("/in", "/done", false).await.unwrap();
    alice.make_folder("/in").await.unwrap();
    alice.make_folder("/in/deep").await.unwrap();
    assert_eq!(alice.size("/in/deep/big").await, Err(VfsError::NotFound));
    assert_eq!(alice.names("/in/deep").await, []);
    for (name, rest) in [("eve", &b"67"[..]), ("alice", b"6789")] {
        let user = User::new(&house, &house.node(2), name);
        assert_eq!(user.size("/done/deep/big").await, Ok(5));
        assert_eq!(user.names("/done/deep").await, [("big".to_owned(), 5)]);
        let file = user.open("/done/deep/big", &resuming()).await.unwrap();
        file.write_at(5, Bytes::from_static(rest)).await.unwrap();
        file.commit().await.unwrap();
        let whole = [b"12345", rest].concat();
        assert_eq!(house.get("done/deep/big").unwrap(), whole);
        std::fs::remove_file(house.on_disk("done/deep/big")).unwrap();
    }
    assert!(house.staged().is_empty());
}

#[tokio::test]
async fn an_open_upload_ends_in_the_folder_that_was_renamed_meanwhile_whoever_renamed_it() {
    let house = House::new();
    let (alice, eve) = two(&house).await;
    let files = [
        alice.begin("/in/a", b"hers").await,
        eve.begin("/in/deep/b", b"other").await,
    ];
    alice.rename("/in", "/done", false).await.unwrap();
    assert_eq!(alice.size("/in/a").await, Err(VfsError::NotFound));
    assert_eq!(alice.size("/done/a").await, Ok(4));
    assert_eq!(eve.names("/done/deep").await, [("b".to_owned(), 5)]);
    for file in files {
        file.write_at(0, Bytes::from_static(b"W")).await.unwrap();
        file.commit().await.unwrap();
    }
    assert_eq!(house.get("done/a").unwrap(), b"Wers");
    assert_eq!(house.get("done/deep/b").unwrap(), b"Wther");
    assert!(house.staged().is_empty());
}

#[tokio::test]
async fn an_upload_that_ends_while_its_folder_is_renamed_is_held_no_longer() {
    let house = House::new();
    house.storage(|storage| storage.durability = Durability::Relaxed);
    let (alice, _) = two(&house).await;
    let held = |at: &[u8]| {
        let holder = Some((alice.session.id, 0));
        alice.vfs.inner.held.get(holder, &name("disk"), at).is_some()
    };
    for round in 0..200 {
        let (from, to) = if round % 2 == 0 {
            ("/in", "/done")
        } else {
            ("/done", "/in")
        };
        let file = alice.begin(&format!("{from}/a"), b"12345").await;
        let ending = async {
            // Each time a little later, so that some end at the moment at which their folder has got its name.
            std::thread::sleep(Duration::from_micros(5 * (round % 40)));
            file.commit().await
        };
        let (renamed, _) = tokio::join!(alice.rename(from, to, false), ending);
        renamed.unwrap();
        assert!(!held(b"alice/in/a") && !held(b"alice/done/a"), "round {round}");
    }
}

#[tokio::test]
async fn a_folder_is_renamed_while_an_upload_to_another_one_waits_for_the_disk() {
    let house = House::new();
    let (vfs, here, go_on) = node_that_stops(&house, FaultPoint::SyncFile, 1);
    let alice = User::new(&house, &vfs, "alice");
    alice.make_folder("/in").await.unwrap();
    let file = alice.begin("/a", b"12345").await;
    let ending = tokio::spawn(file.commit());
    wait_for(here).await;
    let renaming = tokio::time::timeout(Duration::from_secs(60), alice.rename("/in", "/done", false));
    assert_eq!(renaming.await, Ok(Ok(())));
    go_on.send(()).unwrap();
    ending.await.unwrap().unwrap();
    assert_eq!(house.get("a").unwrap(), b"12345");
}

#[tokio::test]
async fn an_upload_whose_folder_was_renamed_through_another_node_fails_and_is_kept_there() {
    let house = House::new();
    let (alice, _) = two(&house).await;
    let file = alice.begin("/in/a", b"12345").await;
    let other = User::new(&house, &house.node(2), "alice");
    other.rename("/in", "/done", false).await.unwrap();
    assert_eq!(file.commit().await, Err(VfsError::NotFound));
    assert_eq!(alice.size("/done/a").await, Ok(5));
    let file = other.open("/done/a", &resuming()).await.unwrap();
    file.commit().await.unwrap();
    assert_eq!(house.get("done/a").unwrap(), b"12345");
}

#[tokio::test]
async fn an_upload_does_not_follow_its_folder_out_of_the_mount_or_under_another() {
    let house = House::new();
    house.account("root", account("/"));
    let (alice, _) = two(&house).await;
    let root = User::new(&house, &alice.vfs, "root");
    root.make_folder("/bob").await.unwrap();
    let file = alice.begin("/in/a", b"12345").await;
    root.rename("/alice/in", "/bob/in", false).await.unwrap();
    assert_eq!(file.commit().await, Err(VfsError::NotFound));
    assert!(!house.root().join("bob/in/a").exists());
    root.rename("/bob/in", "/alice/in", false).await.unwrap();
    assert_eq!(alice.size("/in/a").await, Ok(5));

    let mut spec = account("/alice");
    spec.mounts = vec![mount("/other", "/elsewhere", None)];
    house.account("alice", spec);
    let file = alice.begin("/in/b", b"12345").await;
    root.rename("/alice/in", "/alice/other", false).await.unwrap();
    let moved = CloseReason::Revoked("the folder of this upload was moved or taken away".into());
    assert_eq!(file.commit().await, Err(VfsError::Revoked(moved)));
    assert_eq!(house.get("other/b"), None);
}
