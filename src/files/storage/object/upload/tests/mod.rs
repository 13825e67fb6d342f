//! Tests of uploads against real servers, through two nodes that share only the bucket and a coordinator.

mod coordination;
mod outages;
mod providers;

use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::Operation;
use argosy_model::clock::{Clock, UnixMillis};
use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};

use super::buffer::MIB;
use crate::limits::UPLOAD_IDLE_MILLIS;
use crate::object::tests::{Node, content, is_copy};
use crate::testing::{Bucket, Fault, Flavor, ObjectServer, RelayedRequest};
use crate::*;

const PART: usize = 5 * MIB;
const CHUNK: usize = 250_000;

fn nodes(flavor: Flavor) -> [Node; 2] {
    nodes_of(&ObjectServer::shared(flavor).bucket())
}

fn nodes_of(bucket: &Bucket) -> [Node; 2] {
    nodes_with(bucket, &Arc::default())
}

fn nodes_with(bucket: &Bucket, coordinator: &Arc<crate::object::Coordinator>) -> [Node; 2] {
    [(); 2].map(|()| {
        let mut node = Node::of(bucket, &serde_json::json!({}), coordinator);
        node.client = Some(ClientId(1, 1));
        node
    })
}

impl Node {
    /// Opens a file for writing. `flags` has the initials of the other options, with `x` for `exclusive`.
    async fn try_open(&self, name: &str, flags: &str) -> Result<Arc<dyn WritableFile>, StorageError> {
        let options = OpenOptions {
            write: true,
            create: flags.contains('c'),
            truncate: flags.contains('t'),
            append: flags.contains('a'),
            exclusive: flags.contains('x'),
            inspect: flags.contains('i'),
            ..OpenOptions::default()
        };
        self.backend.open_for_writing(&self.at(name), &options).await
    }

    async fn start(&self, name: &str, flags: &str, offset: usize, data: &[u8]) -> Arc<dyn WritableFile> {
        let file = self.try_open(name, flags).await.unwrap();
        write(&*file, offset, data).await.unwrap();
        file
    }

    async fn upload(&self, name: &str, flags: &str, offset: usize, data: &[u8]) {
        publish(self.start(name, flags, offset, data).await).await.unwrap();
    }

    /// Leaves an interrupted upload of `data`.
    async fn interrupt(&self, name: &str, data: &[u8]) {
        self.start(name, "ct", 0, data).await.release(true).await;
    }

    /// Returns the size of a file, and whether it is partial.
    async fn stat(&self, name: &str) -> Option<(usize, bool)> {
        match self.backend.stat(&self.at(name), true).await {
            Err(StorageError::NotFound) => None,
            found => found
                .map(|found| Some((found.size as usize, found.file_type == crate::FileType::Partial)))
                .unwrap(),
        }
    }

    fn advance(&self, millis: i64) {
        self.clock.set(UnixMillis(self.clock.now().0 + millis));
    }

    #[track_caller]
    fn assert_content(&self, name: &str, expected: &[u8]) {
        assert!(self.bucket.get(name).unwrap() == expected, "{name} has other content");
    }

    #[track_caller]
    fn assert_clean(&self) {
        assert_eq!(self.bucket.keys(".argosy-staging/"), [""; 0]);
        if self.bucket.flavor != Flavor::Azurite {
            assert_eq!(self.bucket.multipart_uploads(), [""; 0]);
        }
    }
}

/// Writes with all chunks pending at once.
async fn write(file: &dyn WritableFile, offset: usize, data: &[u8]) -> Result<(), StorageError> {
    let chunks = (offset..).step_by(CHUNK).zip(data.chunks(CHUNK));
    let writes = chunks.map(|(offset, chunk)| file.write_at(offset as u64, Bytes::copy_from_slice(chunk)));
    join_all(writes).await.into_iter().collect()
}

async fn publish(file: Arc<dyn WritableFile>) -> Result<Published, StorageError> {
    match file.commit().await? {
        Committed::Published(published) => Ok(*published),
        Committed::InPlace(_) => panic!("nothing was published"),
    }
}

fn size(size: usize) -> AttributeChange {
    AttributeChange {
        size: Some(size as u64),
        ..AttributeChange::default()
    }
}

fn is_unsupported<T>(result: Result<T, StorageError>) -> bool {
    matches!(result, Err(StorageError::Unsupported(_)))
}

/// Returns whether a request would make the file `name` appear.
fn publishes(request: &RelayedRequest, name: &str) -> bool {
    let (path, query) = request.target.split_once('?').unwrap_or((&request.target, ""));
    let is_final = (request.method == "PUT" && !query.contains("partNumber"))
        || (request.method == "POST" && query.contains("Id="));
    is_final && path.ends_with(&format!("/{name}"))
}

/// Returns whether a request checks the condition under which `name` is published.
fn decides(flavor: Flavor, request: &RelayedRequest, name: &str) -> bool {
    match flavor {
        Flavor::Garage | Flavor::Unconditional => {
            request.method == "HEAD" && request.target.ends_with(&format!("/{name}"))
        }
        _ => publishes(request, name),
    }
}

async fn check_publishing(flavor: Flavor) {
    let [node, other] = nodes(flavor);
    let large = content(PART + 1000);
    let second = content(PART + 7);

    node.upload("empty", "ct", 0, b"").await;
    node.assert_content("empty", b"");
    node.relay.take_requests();
    node.upload("small", "ct", 0, b"abc").await;
    let writes = node
        .relay
        .take_requests()
        .into_iter()
        .filter(|request| publishes(request, "small"));
    assert_eq!(writes.count(), 1);

    // Out of order, visible to its client alone, and the last to close wins.
    let file = node.start("large", "ct", 1000, &large[1000..]).await;
    write(&*file, 0, &large[..1000]).await.unwrap();
    assert_eq!(node.stat("large").await, Some((large.len(), false)));
    assert_eq!(other.stat("large").await, None);
    other.upload("large", "ct", 0, &second).await;
    let published = publish(file).await.unwrap();
    node.assert_content("large", &large);
    let mut hash = PrefixHash::default();
    hash.extend(&large);
    assert_eq!(published.hash.unwrap().finish(), hash.finish());
    assert_eq!(published.replaced_size, Some(second.len() as u64));
    let found = node.backend.stat(&node.at("large"), true).await.unwrap();
    assert_eq!(published.attributes.version_tag, found.version_tag);

    for (index, (data, flags)) in [(&b"abc"[..], "cx"), (&large, "cx"), (&large, "cxi")]
        .into_iter()
        .enumerate()
    {
        // The response to the decisive request is lost, so its repetition fails.
        let name = format!("lost-{index}");
        let file = node.start(&name, flags, 0, data).await;
        let target = name.clone();
        let mut fault = Some(Fault::ErrorAfter);
        node.relay
            .inject(move |request| fault.take_if(|_| publishes(request, &target)));
        assert_eq!(publish(file).await.unwrap().replaced_size, None);
        node.assert_content(&name, data);

        // Another file appears just before that request.
        let name = format!("taken-{index}");
        let file = node.start(&name, flags, 0, data).await;
        let target = name.clone();
        let bucket = node.bucket.clone();
        node.relay.inject(move |request| {
            decides(flavor, request, &target).then(|| bucket.put(&target, b"first"));
            None
        });
        assert_eq!(file.commit().await.err(), Some(StorageError::Exists), "{name}");
        node.assert_content(&name, b"first");
    }

    // A precondition is evaluated again if the file changes after it was accepted.
    let file = node.start("small", "ct", 0, b"mine").await;
    let mut bucket = Some(node.bucket.clone());
    file.set_precondition(Box::new(|found| found.is_some_and(|found| found.size == 3)))
        .unwrap();
    node.relay.inject(move |request| {
        bucket
            .take_if(|_| decides(flavor, request, "small"))?
            .put("small", b"changed");
        None
    });
    assert_eq!(file.commit().await.err(), Some(StorageError::Exists));
    let file = node.start("small", "ct", 0, b"mine").await;
    node.rules.deny(&[Operation::Overwrite]);
    assert_eq!(file.commit().await.err(), Some(StorageError::Exists));
    node.assert_content("small", b"changed");
    node.rules.deny(&[]);

    for data in [&b"abc"[..], &large] {
        let file = node.start("sealed", "cti", 0, data).await;
        assert_eq!(file.seal().await.unwrap().unwrap().size, data.len() as u64);
        assert_eq!(file.read_at(1, 2).await.unwrap().as_ref(), &data[1..3]);
        assert!(is_unsupported(write(&*file, data.len(), b"more").await));
        assert!(file.commit().await.is_err());
        assert_eq!(other.stat("sealed").await, None);
    }
    node.assert_clean();
}

async fn check_existing_files(flavor: Flavor) {
    let [node, _] = nodes(flavor);
    node.bucket.put("file", b"0123456789");
    for flags in ["", "c", "a"] {
        let file = node.try_open("file", flags).await.unwrap();
        assert!(is_unsupported(write(&*file, 0, b"new").await));
        file.release(true).await;
    }
    node.assert_content("file", b"0123456789");

    // Holes are filled with zeros, or refused at once.
    let file = node.start("sparse", "ct", PART + 3, b"x").await;
    let too_large = file.set_attributes(&size(2 << 30)).await;
    assert!(matches!(too_large, Err(StorageError::Limit(_))));
    file.set_attributes(&size(PART + 6)).await.unwrap();
    publish(file).await.unwrap();
    node.assert_content("sparse", &[&vec![0; PART + 3][..], b"x\0\0"].concat());
    let file = node.try_open("sparse", "ct").await.unwrap();
    assert!(is_unsupported(write(&*file, 17 * MIB, b"far").await));
    file.release(true).await;

    // An interrupted replacement is reported, so that it is not resumed into the old file.
    node.interrupt("file", b"new").await;
    let file = node.try_open("file", "a").await.unwrap();
    let hidden = file.open_result().hidden_upload.unwrap();
    assert_eq!(hidden.check_first_write(7), Err(StorageError::Interrupted(3)));
    node.upload("file", "ct", 0, b"new content").await;
    node.assert_clean();
    check_renaming_replaced_files(&node).await;
    check_renaming_before_the_first_save(&node).await;
}

async fn check_renaming_before_the_first_save(node: &Node) {
    node.bucket.put("early", b"old content");
    let upload = node.start("early", "ct", 0, b"new").await;
    // The uploading client cannot rename the file while it is open.
    let mut from = node.at("early");
    from.caller.client = None;
    let away = node.at("away");
    node.backend.rename(&from, &away.mounted, false).await.unwrap();
    upload.release(true).await;
    node.backend.rename(&away, &from.mounted, false).await.unwrap();
    let file = node.try_open("early", "a").await.unwrap();
    let hidden = file.open_result().hidden_upload.unwrap();
    assert_eq!(hidden.check_first_write(11), Err(StorageError::Interrupted(3)));

    // A complete upload ends the protection, even if it has the same size.
    let upload = node.start("early", "ct", 0, b"new content").await;
    publish(upload).await.unwrap();
    node.assert_clean();
}

async fn check_renaming_replaced_files(node: &Node) {
    node.bucket.put("external", b"old content");
    node.upload("own", "ct", 0, b"old content").await;
    for name in ["external", "own"] {
        node.interrupt(name, b"new").await;
        for (from, to) in [(name, "away"), ("away", "further"), ("further", name)] {
            node.rename(from, to, false).await.unwrap();
        }
        let file = node.try_open(name, "a").await.unwrap();
        let hidden = file.open_result().hidden_upload.unwrap();
        assert_eq!(hidden.check_first_write(11), Err(StorageError::Interrupted(3)));

        // Another file ends the protection, even if it has the same size.
        node.upload("tmp", "ct", 0, b"new content").await;
        node.rename("tmp", name, true).await.unwrap();
        node.assert_clean();
    }
}

async fn check_resuming(flavor: Flavor) {
    let [node, other] = nodes(flavor);
    let data = content(2 * PART + 100);
    let name = "<Error> 100%";
    node.interrupt(name, &data[..PART + 10]).await;
    assert_eq!(other.stat(name).await, Some((PART + 10, true)));
    let file = other.try_open(name, "").await.unwrap();
    assert!(is_unsupported(write(&*file, 5, b"middle").await));
    file.release(true).await;
    let file = other.try_open(name, "a").await.unwrap();
    assert!(is_unsupported(write(&*file, PART, b"from an outdated size").await));
    file.release(true).await;

    // The first writer has not been heard of since it synced, as if its node had been killed.
    let stale = node.start(name, "a", 0, &data[PART + 10..PART + 20]).await;
    stale.sync().await.unwrap();
    assert_eq!(other.stat(name).await, None);
    other.advance(UPLOAD_IDLE_MILLIS + 1);
    assert_eq!(other.stat(name).await, Some((PART + 20, true)));
    let file = other.start(name, "", PART + 20, &data[PART + 20..]).await;
    file.sync().await.unwrap();
    let _ = write(&*stale, 0, &content(PART)).await;
    assert!(stale.commit().await.is_err());
    publish(file).await.unwrap();
    node.assert_content(name, &data);

    // What the client takes as stored is not replaced with zeros.
    node.interrupt("gap", b"one").await;
    let file = other.start("gap", "", 3, b"two").await;
    write(&*file, 10, b"end").await.unwrap();
    assert!(is_unsupported(file.commit().await.map(drop)));
    file.release(false).await;

    // A stale writer has its data in memory, and its successor has already removed the record.
    let stale = node.start("small", "ct", 0, b"one").await;
    stale.sync().await.unwrap();
    write(&*stale, 3, b"stale").await.unwrap();
    other.upload("small", "", 3, b"two").await;
    assert_eq!(stale.commit().await.err(), Some(StorageError::TakenOver));
    assert!(node.bucket.get("small").unwrap().starts_with(b"onetwo"));

    // An upload that was superseded does not reappear, but its writer can still close it.
    let idle = node.start("twice", "ct", 0, b"old").await;
    idle.sync().await.unwrap();
    let [third, _] = nodes_of(&node.bucket);
    third.upload("twice", "ct", 0, b"new").await;
    node.bucket.delete("twice");
    assert_eq!(other.stat("twice").await, None);
    publish(idle).await.unwrap();

    node.interrupt("again", &data[..PART + 1]).await;
    other.upload("again", "c", 0, b"from the start").await;
    node.assert_content("again", b"from the start");
    node.interrupt("removed", b"abc").await;
    assert_eq!(other.backend.remove(&other.at("removed")).await, Ok(None));
    node.start("unwanted", "ct", 0, &data[..PART])
        .await
        .release(false)
        .await;
    assert_eq!((node.stat("removed").await, node.stat("unwanted").await), (None, None));
    assert_eq!(node.bucket.keys(".argosy-staging/uploads/"), [""; 0]);
}

async fn check_resuming_by_id_and_cleanup(flavor: Flavor) {
    let [node, other] = nodes(flavor);
    let data = content(PART + 100);
    let hour = Duration::from_secs(3600);
    let new = NewUpload {
        path: node.at("file").mounted.path,
        length: None,
        overwrite: false,
        leaves_mark: false,
        metadata: "meta".to_owned(),
        ttl: hour,
    };
    let lock = async |node: &Node| node.backend.lock_resumable(&node.at("any"), 1).await;
    node.backend.create_resumable(&node.at("file"), 1, &new).await.unwrap();
    let LockedUpload { file, resumable, .. } = lock(&node).await.unwrap().unwrap();
    assert!(lock(&other).await.unwrap().is_none());
    resumable.update_resumable(Some(data.len() as u64), None).await.unwrap();
    write(&*file, 0, &data[..10]).await.unwrap();
    assert_eq!(resumable.suspend().await.unwrap().0, 10);

    // Data with a wrong checksum is discarded, even if part of it has been stored.
    let LockedUpload { file, resumable, state } = lock(&other).await.unwrap().unwrap();
    assert_eq!(
        (state.offset, state.length, &*state.metadata),
        (10, Some(data.len() as u64), "meta")
    );
    resumable.update_resumable(None, Some(10)).await.unwrap();
    write(&*file, 10, &content(PART)).await.unwrap();
    file.sync().await.unwrap();
    file.resume_at(10).await.unwrap();
    resumable.update_resumable(None, None).await.unwrap();
    assert_eq!(resumable.suspend().await.unwrap().0, 10);

    let file = lock(&node).await.unwrap().unwrap().file;
    write(&*file, 10, &data[10..]).await.unwrap();
    node.bucket.put("file", b"in the way");
    assert_eq!(file.commit().await.err(), Some(StorageError::Exists));
    node.bucket.delete("file");
    let LockedUpload { file, state, .. } = lock(&other).await.unwrap().unwrap();
    assert_eq!(state.offset, data.len() as u64);
    publish(file).await.unwrap();
    node.assert_content("file", &data);
    assert_eq!(lock(&node).await.err(), Some(StorageError::NotFound));
    node.assert_clean();

    node.backend
        .create_resumable(&node.at("expiring"), 2, &new)
        .await
        .unwrap();
    node.start("orphan", "cti", 0, &data).await.release(true).await;
    let records = node.bucket.keys(".argosy-staging/uploads/");
    records
        .iter()
        .filter(|key| !key.contains("resumable"))
        .for_each(|key| node.bucket.delete(key));
    assert_eq!(node.backend.clean_expired(&[], hour).await.unwrap().removed, 0);
    // The data of this upload is as old as the rest, but its record is recent.
    node.advance(7_200_000);
    node.interrupt("recent", &data[..PART + 1]).await;
    let removed = node.backend.clean_expired(&[], hour).await.unwrap().removed;
    // MinIO also lists the multipart uploads of other buckets, so the number is not exact.
    assert!(removed >= 2);
    assert_eq!(node.backend.has_resumable(&node.at("any"), 2).await, Ok(false));
    node.upload("recent", "a", 0, &data[PART + 1..]).await;
    node.interrupt("abandoned", &data).await;
    node.advance(7_200_000);
    node.backend.clean_expired(&[], hour).await.unwrap();
    node.assert_clean();

    if flavor == Flavor::Minio {
        node.bucket
            .request("POST", "of-another-tool", &[("uploads", "")], b"")
            .unwrap();
        node.backend.clean_expired(&[], hour).await.unwrap();
        assert_eq!(node.bucket.multipart_uploads(), ["of-another-tool"]);
    }
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn s3_publishes_complete_files_under_their_conditions() {
    check_publishing(Flavor::Minio).await;
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn s3_fills_holes_and_changes_no_published_file() {
    check_existing_files(Flavor::Minio).await;
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn s3_resumes_on_another_node_and_fences_the_old_writer() {
    check_resuming(Flavor::Minio).await;
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn s3_resumes_by_id_and_removes_abandoned_uploads() {
    check_resuming_by_id_and_cleanup(Flavor::Minio).await;
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn coordinated_store_uploads_like_s3() {
    check_publishing(Flavor::coordinated()).await;
    check_existing_files(Flavor::coordinated()).await;
    check_resuming(Flavor::coordinated()).await;
    check_resuming_by_id_and_cleanup(Flavor::coordinated()).await;
}

#[tokio::test]
#[ignore = "full: needs Azurite"]
async fn azure_uploads_like_s3_full_tier() {
    check_publishing(Flavor::Azurite).await;
    check_existing_files(Flavor::Azurite).await;
    check_resuming(Flavor::Azurite).await;
    check_resuming_by_id_and_cleanup(Flavor::Azurite).await;
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn last_byte_of_a_resumed_upload_is_readable() {
    let [node, other] = nodes(Flavor::Minio);
    for (name, length) in [("small", 10), ("part", PART), ("tail", PART + 1)] {
        let data = content(length);
        node.interrupt(name, &data).await;
        let file = other.try_open(name, "a").await.unwrap();
        let last = file.read_resumed(length as u64 - 1, 1).await.unwrap();
        assert_eq!(last, data[length - 1..], "{name}");
        publish(file).await.unwrap();
        node.assert_content(name, &data);
    }
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn a_failed_part_fails_the_upload_and_keeps_the_parts_before_it() {
    let [node, other] = nodes(Flavor::Minio);
    let data = content(3 * PART);
    node.relay
        .inject(|request| request.target.contains("partNumber=2&").then_some(Fault::Status(400)));
    let file = node.try_open("file", "ct").await.unwrap();
    let _ = write(&*file, 0, &data).await;
    assert!(matches!(file.commit().await, Err(StorageError::Io(_))));
    assert_eq!(other.stat("file").await, Some((PART, true)));
    other.upload("file", "a", 0, &data[PART..]).await;
    node.assert_content("file", &data);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "full: waits for stalled uploads to give up their memory"]
async fn two_hundred_uploads_share_memory_for_forty_even_if_they_stall_full_tier() {
    let [node, _] = &nodes(Flavor::Minio);
    let limit = 40 * 6 * MIB as u64;
    let data = &content(PART + 3000);
    node.budget.set_limit(limit);
    // Each stalls with a gap in its data until all have got that far.
    let stalled = (0..200).map(|index| async move {
        let file = node.start(&index.to_string(), "ct", 0, &data[..1000]).await;
        write(&*file, 2000, &data[2000..3000]).await.unwrap();
        assert!(node.budget.used() <= limit);
        file
    });
    let length = |index: usize| if index.is_multiple_of(20) { data.len() } else { 4000 };
    let finished = join_all(stalled)
        .await
        .into_iter()
        .enumerate()
        .map(|(index, file)| async move {
            write(&*file, 3000, &data[3000..length(index)]).await?;
            write(&*file, 1000, &data[1000..2000]).await?;
            assert!(node.budget.used() <= limit);
            file.commit().await
        });
    try_join_all(finished).await.unwrap();
    (0..200).for_each(|index| node.assert_content(&index.to_string(), &data[..length(index)]));
    assert_eq!(node.budget.used(), 0);
    node.assert_clean();
}
