//! The documented behaviour of cloud services, which a relay gives to MinIO or Azurite.

use std::collections::BTreeSet;

use super::*;

fn node_posing_as(server: &'static str) -> Node {
    let [node, _] = nodes(Flavor::Minio);
    node.relay.pose_as(server);
    node
}

fn is_completion(request: &RelayedRequest) -> bool {
    request.method == "POST" && request.target.contains("uploadId=")
}

impl Node {
    async fn prepare_delivery(&self, name: &str, temporary: &str) {
        let request = self.at(name);
        let mut writer = self.backend.begin_temporary(&request, temporary, false).await.unwrap();
        writer.write(Bytes::from_static(b"today")).await.unwrap();
        writer.finish(true).await.unwrap();
    }

    /// Publishes a delivery, and returns what a transfer learns if that fails.
    async fn deliver(&self, name: &str, temporary: &str) -> Result<(), TemporaryState> {
        let request = self.at(name);
        match self.backend.publish_temporary(&request, temporary, true).await {
            Ok(()) => Ok(()),
            Err(_) => Err(self.backend.temporary_state(&request, temporary).await.unwrap()),
        }
    }

    fn abort_uploads_to(&self, name: &str) -> impl Fn(&RelayedRequest) + use<> {
        let bucket = self.bucket.clone();
        let name = name.to_owned();
        move |completion| {
            let id = completion.target.split_once("uploadId=").unwrap().1;
            bucket.request("DELETE", &name, &[("uploadId", id)], b"").unwrap();
        }
    }

    async fn failed_behaviours(&self) -> Vec<Behaviour> {
        let behaviours = self.backend.probe().test_behaviours().await.unwrap();
        assert!(behaviours.len() >= 9);
        Vec::from_iter(behaviours.into_iter().filter(|tried| tried.failure.is_some()))
    }
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn delivery_counts_only_if_its_object_has_appeared() {
    let node = node_posing_as("AmazonS3");

    for (fault, expected) in [
        (Fault::Swallow, TemporaryState::Missing),
        (Fault::Refuse(404, "NoSuchUpload"), TemporaryState::Missing),
        (
            Fault::Refuse(409, "ConditionalRequestConflict"),
            TemporaryState::Aborted,
        ),
    ] {
        node.prepare_delivery("orders.csv", "t").await;
        let abort = node.abort_uploads_to("orders.csv");
        node.relay
            .inject(move |request| is_completion(request).then(|| abort(request)).map(|()| fault));
        node.relay.take_requests();

        assert_eq!(node.deliver("orders.csv", "t").await, Err(expected), "{fault:?}");
        assert_eq!(node.relay.take_requests().into_iter().filter(is_completion).count(), 1);
        node.relay.heal();
    }
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn delivery_starts_again_if_its_target_has_changed() {
    let node = node_posing_as("AmazonS3");
    node.bucket.put("orders.csv", b"yesterday");
    node.prepare_delivery("orders.csv", "first").await;

    node.bucket.delete("orders.csv");
    node.relay.inject(|request| match request.header("if-match") {
        _ if !is_completion(request) => None,
        Some(_) => Some(Fault::Refuse(404, "NoSuchKey")),
        None if request.header("if-none-match").is_some() => None,
        None => Some(Fault::Swallow),
    });
    assert_eq!(node.deliver("orders.csv", "first").await, Err(TemporaryState::Aborted));

    node.prepare_delivery("orders.csv", "second").await;
    assert_eq!(node.deliver("orders.csv", "second").await, Ok(()));
    node.assert_content("orders.csv", b"today");
    assert_eq!(node.bucket.multipart_uploads(), [""; 0]);
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn long_upload_to_amazon_leaves_its_target_alone_until_it_is_closed() {
    let node = node_posing_as("AmazonS3");
    let data = content(PART + 1);
    let file = node.start("orders.csv", "ct", 0, &data).await;
    file.sync().await.unwrap();

    let changes_target = |request: &RelayedRequest| request.method == "POST" && request.target.contains("orders.csv");
    assert!(!node.relay.take_requests().iter().any(changes_target));

    let mut conflict = Some(Fault::Refuse(409, "ConditionalRequestConflict"));
    node.relay
        .inject(move |request| conflict.take_if(|_| publishes(request, "orders.csv")));
    publish(file).await.unwrap();
    node.assert_content("orders.csv", &data);
    node.assert_clean();
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn upload_fails_if_its_object_does_not_appear() {
    let [node, _] = nodes(Flavor::Minio);
    let file = node.start("large", "ct", 0, &content(PART + 1)).await;
    node.relay
        .inject(|request| publishes(request, "large").then_some(Fault::Swallow));

    let error = file.commit().await.err().unwrap();
    assert!(error.to_string().contains("does not have the object"), "{error}");
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn bucket_with_object_lock_gets_the_checksums_that_it_requires() {
    let node = node_posing_as("AmazonS3");
    node.relay.inject(|request| {
        let has_content = request.method == "PUT" && !is_copy(request);
        (has_content && request.header("content-md5").is_none()).then_some(Fault::Refuse(400, "InvalidRequest"))
    });

    assert_eq!(node.failed_behaviours().await, []);
    node.upload("small", "ct", 0, b"abc").await;
    node.assert_content("small", b"abc");
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn parts_for_r2_have_one_size() {
    let node = node_posing_as("cloudflare");
    assert_eq!(node.failed_behaviours().await, []);
    node.upload("large", "ct", 0, &content(17 * MIB)).await;

    let requests = node.relay.take_requests();
    let parts = requests.iter().filter(|request| request.target.contains("partNumber"));
    let sizes = BTreeSet::from_iter(parts.map(|part| part.length).filter(|length| *length > MIB));
    assert_eq!(sizes, BTreeSet::from([16 * MIB]));
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn copy_in_parts_keeps_the_tags() {
    let [node, _] = nodes(Flavor::Minio);
    let tagging = [("tagging", "")];
    let tags = [
        "<Key>cost center</Key><Value>a+b=c/d</Value>",
        "<Key>empty</Key><Value></Value>",
    ];
    let document = format!(
        "<Tagging><TagSet><Tag>{}</Tag></TagSet></Tagging>",
        tags.join("</Tag><Tag>")
    );

    // This store copies in parts above a size, and at any size if the target must not exist.
    for (size, overwrite) in [(PART + 1, true), (1, false), (0, false)] {
        let target = format!("copy-{size}");
        node.bucket.put("source", &vec![7; size]);
        let (status, _) = node
            .bucket
            .request("PUT", "source", &tagging, document.as_bytes())
            .unwrap();
        assert_eq!(status, 200);

        node.rename("source", &target, overwrite).await.unwrap();
        let (_, found) = node.bucket.request("GET", &target, &tagging, b"").unwrap();
        let found = String::from_utf8(found).unwrap();
        assert!(tags.iter().all(|tag| found.contains(tag)), "{size}: {found}");
    }
}

#[tokio::test]
#[ignore = "needs MinIO"]
async fn test_of_a_store_names_what_it_lacks() {
    for flavor in [Flavor::Minio, Flavor::coordinated()] {
        let [node, _] = nodes(flavor);
        assert_eq!(node.failed_behaviours().await, [], "{flavor:?}");
        node.assert_clean();
    }

    let [node, _] = nodes(Flavor::Minio);
    node.relay.inject(|request| match request.header("x-amz-tagging") {
        Some(_) => Some(Fault::Refuse(403, "AccessDenied")),
        None => {
            (is_completion(request) && request.target.contains("/parts?")).then_some(Fault::Refuse(400, "InvalidPart"))
        }
    });
    let failures = node.failed_behaviours().await;
    let failures = Vec::from_iter(failures.into_iter().filter_map(|tried| tried.failure));
    assert_eq!(failures.len(), 2, "{failures:?}");
    assert!(failures[0].hint.as_ref().unwrap().contains("s3:GetObjectTagging"));
    assert!(failures[1].detail.contains("InvalidPart (injected by the relay)"));
}

#[tokio::test]
#[ignore = "full: needs Azurite"]
async fn copy_on_azure_appears_only_when_it_is_complete_full_tier() {
    let [node, _] = nodes(Flavor::Azurite);
    assert_eq!(node.failed_behaviours().await, []);

    for size in [3, 2 * PART + 1] {
        let data = content(size);
        node.upload("new", "ct", 0, &data).await;
        node.bucket.put("old", b"old");

        node.relay
            .inject(|request| is_copy(request).then_some(Fault::Refuse(400, "CannotVerifyCopySource")));
        node.rename("new", "old", true).await.unwrap_err();
        node.assert_content("old", b"old");

        node.relay.heal();
        node.rename("new", "old", true).await.unwrap();
        node.assert_content("old", &data);
    }

    let is_synchronous =
        |copy: &RelayedRequest| copy.header("x-ms-requires-sync").is_some() || copy.target.contains("comp=block");
    assert!(
        node.relay
            .take_requests()
            .into_iter()
            .filter(is_copy)
            .all(|copy| is_synchronous(&copy))
    );
}
