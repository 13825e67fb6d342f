//! Tests of concurrent and delayed changes on a store without conditional writes.

use std::sync::mpsc;

use futures_util::FutureExt;
use tokio::sync::oneshot;

use super::*;
use crate::object::{Coordinator, Notice};

/// Holds back the next request that `selects` chooses, and all later ones. Returns its arrival, and what releases it on drop.
fn hold(node: &Node, selects: fn(&RelayedRequest) -> bool) -> (oneshot::Receiver<()>, mpsc::Sender<()>) {
    let (arrived, arrival) = oneshot::channel();
    let (release, released) = mpsc::channel();
    let mut arrived = Some(arrived);
    node.relay.inject(move |request| {
        let _ = arrived.take_if(|_| selects(request))?.send(());
        let _ = released.recv();
        None
    });
    (arrival, release)
}

async fn prepare(node: &Node, target: &str, name: &str, data: &'static [u8]) {
    let mut writer = node
        .backend
        .begin_temporary(&node.at(target), name, false)
        .await
        .unwrap();
    writer.write(Bytes::from_static(data)).await.unwrap();
    writer.finish(false).await.unwrap();
}

#[tokio::test]
#[ignore = "needs Garage"]
async fn one_of_several_exclusive_changes_succeeds() {
    let nodes = nodes(Flavor::Garage);
    let [node, other] = &nodes;
    let large = content(100_000);
    for round in 0..5 {
        let name = &format!("target-{round}");
        node.bucket.put("source", b"renamed");
        prepare(other, name, name, b"delivered").await;
        let first = node.start(name, "cx", 0, b"small").await;
        let second = other.start(name, "ct", 0, &large).await;
        second.set_precondition(Box::new(|current| current.is_none())).unwrap();
        for node in &nodes {
            node.relay
                .inject(|request| (request.method != "HEAD").then_some(Fault::Delay(Duration::from_millis(20))));
        }
        let source = node.at("source");
        let target = other.at(name);
        let new_name = node.at(name).mounted;
        let (first, second, renamed, delivered) = tokio::join!(
            first.commit(),
            second.commit(),
            node.backend.rename(&source, &new_name, false),
            other.backend.publish_temporary(&target, name, false),
        );
        let stored = node.bucket.get(name).unwrap();
        let expected = [&b"small"[..], &large, b"renamed", b"delivered"]
            .map(|data| (data != stored).then_some(StorageError::Exists));
        assert_eq!([first.err(), second.err(), renamed.err(), delivered.err()], expected);
    }
}

#[tokio::test]
#[ignore = "needs Garage"]
async fn removing_a_source_never_removes_a_concurrent_upload() {
    let [node, other] = nodes(Flavor::Garage);
    let request = node.at("file");
    for upload_is_first in [false, true] {
        node.bucket.put("file", b"old");
        let version = FileVersion::of(&node.backend.stat(&request, true).await.unwrap());
        let file = other.start("file", "ct", 0, b"new").await;
        // Without coordination, the upload would land between the check of the version and the delete.
        let (started, arrival) = oneshot::channel();
        let mut started = Some(started);
        for (node, method, millis, is_first) in [
            (&node, "DELETE", 600, !upload_is_first),
            (&other, "PUT", 200, upload_is_first),
        ] {
            let mut started = started.take_if(|_| is_first);
            node.relay.inject(move |request| {
                (request.method == method && request.target.contains("/file?")).then(|| {
                    started.take().map(|started| started.send(()));
                    Fault::Delay(Duration::from_millis(millis))
                })
            });
        }
        let remove = async { assert!(node.backend.remove_file(&request, Some(version)).await.is_ok()) };
        let upload = async { assert!(publish(file).await.is_ok()) };
        if upload_is_first {
            tokio::join!(upload, arrival.then(|_| remove));
        } else {
            tokio::join!(remove, arrival.then(|_| upload));
        }
        node.assert_content("file", b"new");
    }
}

#[tokio::test]
#[ignore = "needs Garage"]
async fn store_refuses_the_request_of_a_paused_node_after_its_claim() {
    let [node, other] = nodes(Flavor::Garage);
    let request = node.at("file");
    node.bucket.put("file", b"old");
    let (arrival, release) = hold(&node, |request| {
        request.method == "DELETE" && request.target.contains("/file?")
    });
    let mut removal = node.backend.remove_file(&request, None);
    tokio::select! {
        _ = &mut removal => panic!("the request was not held"),
        _ = arrival => {}
    }
    // The removal is not polled, so it does not extend its claim.
    publish(other.start("file", "ct", 0, b"new").await).await.unwrap();
    drop(release);
    assert_eq!(removal.await, Ok(false));
    node.assert_content("file", b"new");
}

#[tokio::test]
#[ignore = "needs Garage"]
async fn an_aborted_delivery_is_not_taken_for_a_published_one() {
    let [node, _] = nodes(Flavor::Garage);
    let backend = &node.backend;
    let request = node.at("file");
    for data in [&b""[..], b"data"] {
        let name = |case: &str| format!("{case}-{}", data.len());
        prepare(&node, "file", &name("aborted"), data).await;
        node.bucket.put("file", b"other");
        node.bucket.delete("file");
        assert_eq!(
            backend.publish_temporary(&request, &name("aborted"), true).await,
            Err(StorageError::NotFound)
        );
        assert_eq!(
            backend.temporary_state(&request, &name("aborted")).await,
            Ok(TemporaryState::Aborted)
        );

        // The record remains, as after a crash.
        prepare(&node, "file", &name("published"), data).await;
        node.relay.inject(|request| {
            (request.method == "DELETE" && request.target.contains("published")).then_some(Fault::Status(405))
        });
        backend
            .publish_temporary(&request, &name("published"), true)
            .await
            .unwrap();
        node.assert_content("file", data);
        assert_eq!(
            backend.temporary_state(&request, &name("published")).await,
            Ok(TemporaryState::Consumed)
        );
        node.bucket.delete("file");
        assert_eq!(
            backend.publish_temporary(&request, &name("published"), true).await,
            Err(StorageError::NotFound)
        );
        assert_eq!(
            backend.temporary_state(&request, &name("published")).await,
            Ok(TemporaryState::Consumed)
        );
        node.bucket.put("file", b"other");
        assert_eq!(
            backend.temporary_state(&request, &name("published")).await,
            Ok(TemporaryState::Missing)
        );
    }
}

#[tokio::test]
#[ignore = "needs Garage"]
async fn a_copy_that_the_store_drops_is_repeated() {
    let [node, _] = nodes(Flavor::Garage);
    node.bucket.put("source", b"new");
    let mut bucket = Some(node.bucket.clone());
    node.relay.inject(move |request| {
        bucket
            .take_if(|_| decides(Flavor::Garage, request, "target"))?
            .delete("target");
        None
    });
    node.backend
        .rename(&node.at("source"), &node.at("target").mounted, true)
        .await
        .unwrap();
    node.assert_content("target", b"new");
    assert_eq!(
        node.relay
            .take_requests()
            .iter()
            .filter(|request| publishes(request, "target"))
            .count(),
        2
    );
}

#[tokio::test]
#[ignore = "needs Garage and MinIO"]
async fn a_delete_spares_a_newer_object_even_with_the_same_content() {
    for flavor in [Flavor::Garage, Flavor::Minio] {
        let [node, other] = nodes(flavor);
        let rename = async |node: &Node, from, to| {
            node.backend
                .rename(&node.at(from), &node.at(to).mounted, true)
                .await
                .is_ok()
        };
        for name in ["p", "q", "removed", "contested"] {
            node.bucket.put(name, b"same");
        }
        tokio::join!(rename(&node, "p", "q"), rename(&other, "q", "p"));
        assert!(node.bucket.get("p").or(node.bucket.get("q")).is_some(), "{flavor:?}");

        // The response to a delete is lost, and the name is used again before the next request.
        let mut bucket = Some(node.bucket.clone());
        let mut is_deleted = false;
        node.relay.inject(move |request| {
            if !is_deleted {
                is_deleted = request.method == "DELETE" && request.target.contains("/removed");
                return is_deleted.then_some(Fault::ErrorAfter);
            }
            bucket.take()?.put("removed", b"same");
            None
        });
        node.backend.remove(&node.at("removed")).await.unwrap();
        node.assert_content("removed", b"same");

        if flavor == Flavor::Garage {
            let (first, second) = tokio::join!(rename(&node, "contested", "a"), rename(&other, "contested", "b"));
            assert_ne!(first, second);
        }
    }
}

#[tokio::test]
#[ignore = "needs Garage"]
async fn claims_are_refused_while_the_clock_of_the_store_differs() {
    let clock = Clock::cluster(Clock::system());
    let coordinator = Arc::new(Coordinator::with_clock(clock.clone()));
    let [node, _] = nodes_with(&ObjectServer::shared(Flavor::Garage).bucket(), &coordinator);
    let probe = node.backend.probe();
    for offset in [-30_000, 30_000] {
        let name = &format!("file{offset}");
        let exclusive = node.start(name, "cx", 0, b"exclusive").await;
        clock.synchronize(offset);
        publish(node.start("plain", "ct", 0, b"plain").await).await.unwrap();

        assert!(matches!(probe.check().await, Err(ProbeError::ClockSkew(_))));
        assert!(matches!(exclusive.commit().await, Err(StorageError::Busy(_))));
        assert!(matches!(node.try_open(name, "cx").await, Err(StorageError::Busy(_))));
        let removed = node.backend.remove_file(&node.at("plain"), None).await;
        assert!(matches!(removed, Err(StorageError::Busy(_))));
        assert_eq!(node.bucket.get(name), None);

        clock.synchronize(0);
        probe.check().await.unwrap();
    }
    publish(node.start("last", "cx", 0, b"exclusive").await).await.unwrap();
}

#[test]
fn a_node_whose_clock_is_ahead_objects_to_a_claim() {
    let now = UnixMillis(1_000_000);
    for (ahead, expected) in [(-30_000, true), (2_000, true), (30_000, false)] {
        let coordinator = Coordinator::with_clock(Clock::fixed(UnixMillis(now.0 + ahead)));
        let notice = Notice::Claimed {
            key: "key".to_owned(),
            now,
            until: now + Duration::from_secs(15),
            revision: 1,
        };
        assert_eq!(coordinator.receive(notice), expected, "{ahead}");
    }
}

#[tokio::test]
#[ignore = "needs Garage"]
async fn only_the_probe_uses_a_bucket_that_is_not_shared() {
    let [node, _] = nodes(Flavor::Garage);
    let probe = node.backend.probe();
    let file = node.start("file", "ct", 0, b"data").await;
    probe.conclude(Sharing::Separate).await;
    assert!(file.commit().await.is_err());
    assert!(node.backend.check_available().await.is_err());
    assert_eq!(node.bucket.get("file"), None);

    probe.check().await.unwrap();
    probe.remove_marker(probe.create_marker().await.unwrap()).await.unwrap();
    probe.conclude(Sharing::Shared).await;
    publish(node.start("file", "ct", 0, b"data").await).await.unwrap();
}

#[tokio::test]
#[ignore = "needs MinIO and Garage"]
async fn exclusive_create_is_refused_while_another_is_open() {
    let check = async |flavor| {
        let [node, other] = nodes(flavor);
        let first = node.start("lock", "cx", 0, b"first").await;
        assert_eq!(other.try_open("lock", "cx").await.err(), Some(StorageError::Exists));
        first.release(false).await;
        publish(other.start("lock", "cx", 0, b"second").await).await.unwrap();
        assert_eq!(node.try_open("lock", "cx").await.err(), Some(StorageError::Exists));
    };
    join_all([Flavor::Minio, Flavor::Garage].map(check)).await;
}

#[tokio::test]
#[ignore = "needs MinIO and Garage"]
async fn conflict_after_a_lost_response_is_an_unknown_outcome() {
    for flavor in [Flavor::Minio, Flavor::Garage] {
        let [node, _] = nodes(flavor);
        node.bucket.put("log", b"a");
        let file = node.start("log", "ct", 0, b"ab").await;
        let is_unchanged = |current: Option<&Attributes>| current.is_some_and(|current| current.size == 1);
        file.set_precondition(Box::new(is_unchanged)).unwrap();
        let bucket = node.bucket.clone();
        let mut is_published = false;
        node.relay.inject(move |request| {
            if is_published {
                bucket.put("log", b"abc");
                return None;
            }
            is_published = request.method == "PUT" && request.target.contains("/log");
            is_published.then_some(Fault::CutAfter)
        });
        assert!(matches!(file.commit().await, Err(StorageError::Io(_))), "{flavor:?}");
        node.assert_content("log", b"abc");
    }
}

#[tokio::test]
#[ignore = "needs Garage"]
async fn rename_holds_no_claim_on_its_source_while_it_waits_for_its_target() {
    let [node, _] = nodes(Flavor::Garage);
    let client = node.backend.client().await.unwrap();
    let first = client.claim_rename("a", "b").await.unwrap();
    assert!(first.target.is_some() && first.source.is_some());
    let second = client.claim_rename("c", "b").await.unwrap();
    assert!(second.target.is_none() && second.source.is_none());
    assert!(client.claim_rename("d", "c").await.unwrap().target.is_some());
    drop(first);
    assert!(client.claim_rename("b", "a").await.unwrap().source.is_some());
}

#[tokio::test]
#[ignore = "full: waits for a claim to expire"]
async fn paused_rename_spares_a_source_that_was_replaced_after_its_claim() {
    let [node, other] = nodes(Flavor::Garage);
    let source = node.at("file");
    let target = node.at("renamed").mounted;
    node.bucket.put("file", b"old");
    let (arrival, release) = hold(&node, |request| {
        request.method == "DELETE" && request.target.contains("/file?")
    });
    let mut rename = node.backend.rename(&source, &target, true);
    tokio::select! {
        _ = &mut rename => panic!("the request was not held"),
        _ = arrival => {}
    }
    publish(other.start("file", "ct", 0, b"new").await).await.unwrap();
    drop(release);
    assert!(rename.await.is_ok());
    node.assert_content("file", b"new");
    node.assert_content("renamed", b"old");
}
