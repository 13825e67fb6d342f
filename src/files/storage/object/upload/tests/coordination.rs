//! Tests of concurrent and delayed changes on a store without conditional writes.

use std::sync::mpsc;

use futures_util::FutureExt;
use tokio::sync::oneshot;

use super::*;
use crate::Move;
use crate::object::Coordinator;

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

/// Returns for each request that has published `name` since the last call whether it was a copy.
fn copies(node: &Node, name: &str) -> Vec<bool> {
    let mut requests = node.relay.take_requests();
    requests.retain(|request| publishes(request, name));
    requests.iter().map(is_copy).collect()
}

/// Leaves temporary objects in place after their publication, as a crash does.
fn keep_temporaries(node: &Node) {
    node.relay.inject(|request| {
        (request.method == "DELETE" && request.target.contains("/transfers/")).then_some(Fault::Status(405))
    });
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
#[ignore = "needs MinIO"]
async fn one_of_several_exclusive_changes_succeeds() {
    let nodes = nodes(Flavor::coordinated());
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
#[ignore = "needs MinIO"]
async fn removing_a_source_never_removes_a_concurrent_upload() {
    let [node, other] = nodes(Flavor::coordinated());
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
#[ignore = "needs MinIO"]
async fn store_refuses_the_request_of_a_paused_node_after_its_claim() {
    let check = async |is_rename: bool| {
        let [node, other] = nodes(Flavor::coordinated());
        let request = node.at("file");
        let target = node.at("renamed").mounted;
        node.bucket.put("file", b"old");
        let (arrival, release) = hold(&node, |request| {
            request.method == "DELETE" && request.target.contains("/file?")
        });

        let mut removal = std::pin::pin!(async {
            if is_rename {
                node.backend.rename(&request, &target, true).await.unwrap();
                node.assert_content("renamed", b"old");
            } else {
                assert_eq!(node.backend.remove_file(&request, None).await, Ok(false));
            }
        });
        tokio::select! {
            () = &mut removal => panic!("the request was not held"),
            _ = arrival => {}
        }

        // The removal is not polled, so it does not extend its claim.
        other.upload("file", "ct", 0, b"new").await;
        drop(release);
        removal.await;
        node.assert_content("file", b"new");
    };
    join_all([false, true].map(check)).await;
}

#[tokio::test]
#[ignore = "full: needs Garage"]
async fn an_aborted_delivery_is_not_taken_for_a_published_one_full_tier() {
    let [node, other] = nodes(Flavor::Garage);
    let request = node.at("file");
    let deliver = async |name: &str| node.backend.publish_temporary(&request, name, true).await;
    let state = async |name: &str| node.backend.temporary_state(&request, name).await.unwrap();

    for data in [&b""[..], b"data"] {
        let name = &format!("aborted-{}", data.len());
        prepare(&node, "file", name, data).await;
        node.bucket.put("file", b"other");
        node.bucket.delete("file");
        assert_eq!(deliver(name).await, Err(StorageError::NotFound));
        assert_eq!(state(name).await, TemporaryState::Aborted);

        let name = &format!("published-{}", data.len());
        prepare(&node, "file", name, data).await;
        keep_temporaries(&node);
        deliver(name).await.unwrap();
        node.assert_content("file", data);
        node.bucket.delete("file");
        assert_eq!(deliver(name).await, Err(StorageError::NotFound));
        assert_eq!(state(name).await, TemporaryState::Missing);

        let name = &format!("interrupted-{}", data.len());
        prepare(&node, "file", name, data).await;
        node.relay
            .inject(|request| is_copy(request).then_some(Fault::Status(405)));
        deliver(name).await.unwrap_err();
        node.relay.heal();

        other.upload("file", "ct", 0, b"other").await;
        assert_eq!(state(name).await, TemporaryState::Missing);
        other.backend.remove(&other.at("file")).await.unwrap();
        assert_eq!(state(name).await, TemporaryState::Missing);
    }
}

#[tokio::test]
#[ignore = "full: needs Garage"]
async fn delivery_succeeds_although_another_tool_collects_it_at_once_full_tier() {
    let [node, _] = nodes(Flavor::Garage);
    prepare(&node, "file", "name", b"data").await;

    let mut bucket = Some(node.bucket.clone());
    let mut is_copied = false;
    node.relay.inject(move |request| {
        is_copied |= is_copy(request);
        let is_verification = is_copied && decides(Flavor::Garage, request, "file");
        bucket.take_if(|_| is_verification)?.delete("file");
        None
    });

    let published = node.backend.publish_temporary(&node.at("file"), "name", false).await;
    assert_eq!(published, Ok(()));
    assert_eq!(copies(&node, "file"), [true]);
    assert_eq!(node.bucket.get("file"), None);
    node.assert_clean();
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn delivery_that_its_node_did_not_finish_is_consumed_once_its_file_is_collected() {
    let [node, other] = nodes(Flavor::coordinated());
    keep_temporaries(&node);

    for how in ["remove", "rename", "remove source", "move source"] {
        let name = &format!("{how} ü");
        let request = other.at(how);
        let archive = other.at(format!("{how} archived")).mounted;

        prepare(&node, how, name, b"data").await;
        node.backend
            .publish_temporary(&node.at(how), name, false)
            .await
            .unwrap();

        let backend = &other.backend;
        match how {
            "remove" => _ = backend.remove(&request).await.unwrap(),
            "rename" => _ = backend.rename(&request, &archive, false).await.unwrap(),
            "remove source" => assert_eq!(backend.remove_file(&request, None).await, Ok(true)),
            _ => backend.move_file(&request, &archive, Move::default()).await.unwrap(),
        }

        let state = backend.temporary_state(&request, name).await;
        assert_eq!(state, Ok(TemporaryState::Consumed), "{how}");
        other.assert_clean();
    }

    // Nothing tells this apart from a delivery that another writer has aborted.
    prepare(&node, "file", "name", b"data").await;
    node.backend
        .publish_temporary(&node.at("file"), "name", false)
        .await
        .unwrap();
    node.bucket.delete("file");

    let state = other.backend.temporary_state(&other.at("file"), "name").await;
    assert_eq!(state, Ok(TemporaryState::Missing));
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn content_is_copied_to_a_key_that_may_exist() {
    let [node, other] = nodes(Flavor::coordinated());
    let data = content(5000);

    node.bucket.put("old", b"old");
    node.upload("old", "ct", 0, &data).await;
    assert_eq!(copies(&node, "old"), [true]);

    let file = node.start("taken", "ct", 0, &data).await;
    other.upload("taken", "ct", 0, b"first").await;
    publish(file).await.unwrap();
    assert_eq!(copies(&node, "taken"), [true]);
    node.assert_content("taken", &data);

    // On a busy machine, an upload can outlast the proof that its key is free.
    for name in (0..10).map(|index| index.to_string()) {
        node.upload(&name, "ct", 0, &data).await;
        if copies(&node, &name) == [false] {
            return node.assert_clean();
        }
    }
    panic!("every new file was staged");
}

async fn check_copy_within_store(flavor: Flavor) {
    for size in [1000, 11 << 20] {
        let [node, _] = nodes(flavor);
        let data = content(size);
        node.bucket.put("source", &data);

        let source = node.at("source");
        let target = node.at("target");
        let version = FileVersion::of(&node.backend.stat(&source, false).await.unwrap());
        let outdated = FileVersion { size: 1, ..version };

        let mut writer = node.backend.begin_temporary(&target, "name", false).await.unwrap();
        let refused = writer.copy_from(&source.mounted, outdated).await;
        assert_eq!(refused, Err(StorageError::NotFound));
        assert_eq!(writer.copy_from(&source.mounted, version).await, Ok(true));
        writer.finish(false).await.unwrap();

        // On S3, the published object must be recognized as this temporary one.
        keep_temporaries(&node);
        node.backend.publish_temporary(&target, "name", false).await.unwrap();
        node.relay.heal();
        let state = node.backend.temporary_state(&target, "name").await;
        let expected = match flavor {
            Flavor::Azurite => TemporaryState::Missing,
            _ => TemporaryState::Consumed,
        };
        assert_eq!(state, Ok(expected), "{flavor:?} {size}");
        node.assert_content("target", &data);
    }
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn temporary_object_is_copied_within_its_store() {
    check_copy_within_store(Flavor::coordinated()).await;
    check_copy_within_store(Flavor::Minio).await;
}

#[tokio::test]
#[ignore = "full: needs Azurite"]
async fn temporary_object_is_copied_within_azure_full_tier() {
    check_copy_within_store(Flavor::Azurite).await;
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn small_content_is_promised_and_then_stored_whatever_has_its_name() {
    const CONTENT: &str = ".argosy-file-0123456789abcdef0123.1-0000000000000001.file";

    for (size, is_promised) in [(1000, true), (5 << 20, false)] {
        let [node, _] = nodes(Flavor::coordinated());
        let data = content(size);

        let file = node.try_open("file", "ct").await.unwrap();
        for (index, piece) in data.chunks(1 << 20).enumerate() {
            let offset = (index as u64) << 20;
            file.write_at(offset, Bytes::copy_from_slice(piece)).await.unwrap();
        }
        assert!(file.promise_content().await.is_none());
        file.store_as(Some(CONTENT.into())).await;
        assert_eq!(file.promise_content().await.is_some(), is_promised);

        node.bucket.put("file", b"other");
        file.commit().await.unwrap();
        node.assert_content(if is_promised { CONTENT } else { "file" }, &data);
    }
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn content_is_stored_under_its_id_unless_its_name_is_taken() {
    const CONTENT: &str = ".argosy-file-0123456789abcdef0123.1-0000000000000001.file";

    for flavor in [Flavor::coordinated(), Flavor::Minio] {
        for (size, is_taken) in [(1000, false), (1000, true), (11 << 20, false), (11 << 20, true)] {
            let [node, _] = nodes(flavor);
            let data = content(size);

            let file = node.try_open("file", "ct").await.unwrap();
            file.store_as(Some(CONTENT.into())).await;
            for (index, piece) in data.chunks(1 << 20).enumerate() {
                let offset = (index as u64) << 20;
                file.write_at(offset, Bytes::copy_from_slice(piece)).await.unwrap();
            }
            if is_taken {
                node.bucket.put("file", b"other");
            }

            let Ok(Committed::Published(published)) = file.commit().await else {
                panic!("{flavor:?} {size} {is_taken}");
            };
            assert_eq!(published.content_name.is_none(), is_taken);
            if !is_taken {
                assert_eq!(node.bucket.get("file"), None);
                let target = node.at("file").mounted;
                let moved = node
                    .backend
                    .move_file(&node.at(CONTENT), &target, Move::default())
                    .await;
                assert_eq!(moved, Ok(()));
            }

            node.assert_content("file", &data);
            assert_eq!(node.bucket.get(CONTENT), None);
            node.assert_clean();
        }
    }
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_change_that_was_only_seen_is_repeated() {
    let [node, _] = nodes(Flavor::coordinated());
    let request = node.at("file");
    let fail_once = |method| {
        let mut fault = Some(Fault::ErrorAfter);
        let is_change = move |request: &RelayedRequest| request.method == method && request.target.contains("/file?");
        node.relay.inject(move |request| fault.take_if(|_| is_change(request)));
    };

    for flags in ["ct", "cx"] {
        fail_once("PUT");
        let file = node.start("file", flags, 0, &content(5000)).await;
        publish(file).await.unwrap();
        assert_eq!(copies(&node, "file")[1..], [true]);

        fail_once("DELETE");
        node.backend.remove(&request).await.unwrap();
        node.backend.remove_file(&request, None).await.unwrap_err();
        let mut deletions = node.relay.take_requests();
        deletions.retain(|request| request.method == "DELETE" && request.target.contains("/file?X-Amz"));
        assert_eq!(deletions.len(), 3);
    }

    prepare(&node, "file", "name", b"data").await;
    // This must not abort the waiting delivery.
    node.backend.confirm_absence(&request).await.unwrap();
    keep_temporaries(&node);
    node.backend.publish_temporary(&request, "name", false).await.unwrap();
    node.relay.heal();
    let state = node.backend.temporary_state(&request, "name").await;
    assert_eq!(state, Ok(TemporaryState::Consumed));
    assert_eq!(copies(&node, "file"), [true, true]);
    node.assert_clean();
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_copy_that_the_store_drops_is_repeated() {
    let [node, _] = nodes(Flavor::coordinated());
    node.bucket.put("source", b"new");
    let mut bucket = Some(node.bucket.clone());
    let mut is_copied = false;
    node.relay.inject(move |request| {
        is_copied |= is_copy(request);
        bucket
            .take_if(|_| is_copied && decides(Flavor::coordinated(), request, "target"))?
            .delete("target");
        None
    });
    node.rename("source", "target", true).await.unwrap();
    node.assert_content("target", b"new");
    assert_eq!(copies(&node, "target"), [true, true]);
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_delete_spares_a_newer_object_even_with_the_same_content() {
    for flavor in [Flavor::coordinated(), Flavor::Minio] {
        let [node, other] = nodes(flavor);
        let rename = async |node: &Node, from, to| node.rename(from, to, true).await.is_ok();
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

        if flavor == Flavor::coordinated() {
            let (first, second) = tokio::join!(rename(&node, "contested", "a"), rename(&other, "contested", "b"));
            assert_ne!(first, second);
        }
    }
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn claims_are_refused_while_the_clock_of_the_store_differs() {
    let clock = Clock::cluster(Clock::system());
    let coordinator = Arc::new(Coordinator::with_clock(clock.clone()));
    let [node, _] = nodes_with(&ObjectServer::shared(Flavor::coordinated()).bucket(), &coordinator);
    let probe = node.backend.probe();
    for offset in [-30_000, 30_000] {
        let name = &format!("file{offset}");
        let exclusive = node.start(name, "cx", 0, b"exclusive").await;
        node.upload("plain", "ct", 0, b"plain").await;
        clock.synchronize(offset);

        assert!(matches!(probe.check().await, Err(ProbeError::ClockSkew(_))));
        assert!(matches!(exclusive.commit().await, Err(StorageError::Busy(_))));
        assert!(matches!(node.try_open(name, "ct").await, Err(StorageError::Busy(_))));
        let removed = node.backend.remove_file(&node.at("plain"), None).await;
        assert!(matches!(removed, Err(StorageError::Busy(_))));
        assert_eq!(node.bucket.get(name), None);

        clock.synchronize(0);
        probe.check().await.unwrap();
    }
    node.upload("last", "cx", 0, b"exclusive").await;
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn only_the_probe_uses_a_bucket_that_is_not_shared() {
    let [node, _] = nodes(Flavor::coordinated());
    let probe = node.backend.probe();
    let file = node.start("file", "ct", 0, b"data").await;
    probe.conclude(Sharing::Separate).await;
    assert!(file.commit().await.is_err());
    assert!(node.backend.check_available().await.is_err());
    assert_eq!(node.bucket.get("file"), None);

    probe.check().await.unwrap();
    probe
        .remove_marker(probe.create_marker("test".to_owned()).await.unwrap())
        .await
        .unwrap();
    probe.conclude(Sharing::Shared).await;
    node.upload("file", "ct", 0, b"data").await;
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn exclusive_create_is_refused_while_another_is_open() {
    let check = async |flavor| {
        let [node, other] = nodes(flavor);
        let first = node.start("lock", "cx", 0, b"first").await;
        assert_eq!(other.try_open("lock", "cx").await.err(), Some(StorageError::Exists));
        first.release(false).await;
        other.upload("lock", "cx", 0, b"second").await;
        assert_eq!(node.try_open("lock", "cx").await.err(), Some(StorageError::Exists));
    };
    join_all([Flavor::Minio, Flavor::coordinated()].map(check)).await;
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn conflict_after_a_lost_response_is_an_unknown_outcome() {
    for flavor in [Flavor::Minio, Flavor::coordinated()] {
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
#[ignore = "needs MinIO"]
async fn rename_holds_no_claim_on_its_source_while_it_waits_for_its_target() {
    let [node, _] = nodes(Flavor::coordinated());
    let client = node.backend.client().await.unwrap();
    let first = client.claim_rename("a", "b").await.unwrap();
    assert!(first.target.is_some() && first.source.is_some());
    let second = client.claim_rename("c", "b").await.unwrap();
    assert!(second.target.is_none() && second.source.is_none());
    assert!(client.claim_rename("d", "c").await.unwrap().target.is_some());
    drop(first);
    assert!(client.claim_rename("b", "a").await.unwrap().source.is_some());
}
