//! Watches: which events are sent, how a watch resumes, and how it ends.

use std::time::Duration;

use http_body_util::BodyExt;
use serde_json::json;
use tower::ServiceExt;

use super::*;

struct Watch {
    body: axum::body::Body,
    text: String,
}

/// The name, ID and data of a server-sent event.
type SseEvent = (String, Option<u64>, Value);

impl Watch {
    async fn open(node: &TestNode, query: &str, headers: &[(&str, &str)]) -> Result<Self, TestResponse> {
        let mut request = http::Request::get(format!("/api/v1/watch{query}"));
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let mut request = request.body(axum::body::Body::empty()).unwrap();
        request
            .extensions_mut()
            .insert(Origin::Remote("192.0.2.7:40000".parse().unwrap()));
        if headers.iter().all(|(name, _)| *name != "authorization") {
            request.extensions_mut().insert(Origin::Local { uid: 0 });
        }
        let response = node.api.router().oneshot(request).await.unwrap();
        let (parts, body) = response.into_parts();
        if parts.status != 200 {
            let bytes = body.collect().await.unwrap().to_bytes();
            return Err(TestResponse {
                status: parts.status.as_u16(),
                headers: parts.headers,
                body: serde_json::from_slice(&bytes).unwrap(),
                text: String::from_utf8_lossy(&bytes).into_owned(),
            });
        }
        assert_eq!(parts.headers["content-type"], "text/event-stream");
        Ok(Self {
            body,
            text: String::new(),
        })
    }

    /// Returns the next event, or `None` once the watch has ended.
    async fn next(&mut self) -> Option<SseEvent> {
        loop {
            if let Some((event, rest)) = self.text.split_once("\n\n") {
                let field = |name: &str| {
                    let prefix = format!("{name}: ");
                    event
                        .lines()
                        .find_map(|line| line.strip_prefix(&prefix))
                        .map(str::to_owned)
                };
                let parsed = (
                    field("event").unwrap(),
                    field("id").map(|id| id.parse().unwrap()),
                    serde_json::from_str(&field("data").unwrap()).unwrap(),
                );
                self.text = rest.to_owned();
                return Some(parsed);
            }
            let frame = tokio::time::timeout(Duration::from_secs(60), self.body.frame()).await;
            let frame = frame
                .expect("timed out waiting for an event")?
                .unwrap()
                .into_data()
                .unwrap();
            self.text += std::str::from_utf8(&frame).unwrap();
        }
    }

    #[track_caller]
    fn assert_event(actual: Option<SseEvent>, event: &str, id: Option<u64>, name: &str) -> Value {
        let (found, found_id, data) = actual.expect("the watch ended unexpectedly");
        assert_eq!((found.as_str(), found_id), (event, id), "{data}");
        assert_eq!(data["name"], name);
        data
    }
}

#[tokio::test]
async fn streams_changes_and_resumes_from_revision() {
    let node = TestNode::new();
    let mut watch = Watch::open(&node, "", &[]).await.unwrap();
    let (begin, id, data) = watch.next().await.unwrap();
    assert_eq!((begin.as_str(), id, &data["revision"]), ("begin", Some(0), &json!(0)));
    node.put("storages/files", json!({ "root": "/srv" })).await;
    let data = Watch::assert_event(watch.next().await, "put", Some(1), "files");
    assert_eq!(data["object"]["spec"]["root"], "/srv");
    node.put("accounts/alice", json!({ "password": "correct horse" })).await;
    let data = Watch::assert_event(watch.next().await, "put", Some(2), "alice");
    assert_eq!((&data["kind"], &data["created"]), (&json!("account"), &json!(true)));
    assert!(!data.to_string().contains("argon2"));
    node.request("DELETE", "/api/v1/accounts/alice", &[], "").await;
    Watch::assert_event(watch.next().await, "delete", Some(3), "alice");

    let mut resumed = Watch::open(&node, "?from=1", &[]).await.unwrap();
    resumed.next().await.unwrap();
    Watch::assert_event(resumed.next().await, "delete", Some(3), "alice");
    // `Last-Event-ID`, which a browser sends when it reconnects, overrides `from` in the original URL.
    let mut resumed = Watch::open(&node, "?from=3", &[("last-event-id", "0")]).await.unwrap();
    resumed.next().await.unwrap();
    Watch::assert_event(resumed.next().await, "put", Some(1), "files");
    let mut filtered = Watch::open(&node, "?kinds=account,service&from=0", &[]).await.unwrap();
    filtered.next().await.unwrap();
    Watch::assert_event(filtered.next().await, "delete", Some(3), "alice");
}

#[tokio::test]
async fn only_last_event_of_revision_has_id() {
    let node = TestNode::new();
    let storage = |name: &str| json!({ "kind": "storage", "name": name, "spec": { "root": "/srv" } });
    let both = json!({ "objects": [storage("a"), storage("b")] }).to_string();
    let mut watch = Watch::open(&node, "", &[]).await.unwrap();
    watch.next().await.unwrap();
    assert_eq!(node.request("POST", "/api/v1/apply", &[], &both).await.status, 200);
    Watch::assert_event(watch.next().await, "put", None, "a");
    Watch::assert_event(watch.next().await, "put", Some(1), "b");
}

/// Creates a storage without going through the API.
async fn create_storage_as_node(node: &TestNode, name: &str) {
    let storage = Kind::Storage.deserialize_spec(&json!({ "root": "/srv" })).unwrap();
    let transaction = Transaction {
        puts: vec![(Name::parse(name).unwrap(), storage)],
        ..Transaction::default()
    };
    commit_as_node(node, transaction).await;
}

#[tokio::test]
async fn rejects_invalid_or_expired_watch_requests() {
    let node = TestNode::new();
    for (query, headers, status, problem_type) in [
        ("?kinds=robot", &[][..], 400, "malformed"),
        ("?kinds=", &[][..], 400, "malformed"),
        ("?from=-1", &[][..], 400, "malformed"),
        ("?wat=1", &[][..], 400, "malformed"),
        ("", &[("last-event-id", "abc")][..], 400, "malformed"),
        ("?from=99", &[][..], 503, "not-confirmed"),
        ("", &[("authorization", "Bearer argosy_x")][..], 401, "unauthorized"),
    ] {
        let Err(response) = Watch::open(&node, query, headers).await else {
            panic!("{query} {headers:?} was accepted");
        };
        assert_problem(&response, status, problem_type, "");
    }
    // These changes predate the node's in-memory change log.
    let late = TestNode::new();
    for name in ["one", "two"] {
        create_storage_as_node(&late, name).await;
    }
    let late = late.restarted();
    // They are read from the history instead ...
    let mut watch = Watch::open(&late, "?from=1", &[]).await.unwrap();
    watch.next().await.unwrap();
    Watch::assert_event(watch.next().await, "put", Some(2), "two");
    late.put("storages/three", json!({ "root": "/srv" })).await;
    Watch::assert_event(watch.next().await, "put", Some(3), "three");
    let Err(response) = Watch::open(&late, "?from=0", &[]).await else {
        panic!("the watch accepted a revision that is no longer in the history");
    };
    // ... unless the history no longer has them either.
    assert_problem(&response, 410, "gone", "list again");
    assert_eq!(response.body["oldest"], 1);
}

/// Creates and deletes the automatic ban `auto-0`, and returns the two revisions.
async fn create_and_delete_ban(node: &TestNode) -> (u64, u64) {
    let created = create_auto_ban(node, 0).await;
    let key = ObjectKey {
        kind: Kind::Ban,
        name: Name::parse("auto-0").unwrap(),
    };
    let deletion = Transaction {
        deletes: vec![key],
        ..Transaction::default()
    };
    (created, commit_as_node(node, deletion).await)
}

#[tokio::test]
async fn reports_deletion_of_short_lived_object() {
    let node = TestNode::new();
    node.put("storages/files", json!({ "root": "/srv" })).await;
    // The test does not yield between the two changes, so the change log sees both at once.
    let (created, deleted) = create_and_delete_ban(&node).await;
    let mut watch = Watch::open(&node, &format!("?from={created}"), &[]).await.unwrap();
    watch.next().await.unwrap();
    Watch::assert_event(watch.next().await, "delete", Some(deleted), "auto-0");
}

#[tokio::test]
async fn deletion_keeps_its_revision_in_batch() {
    let node = TestNode::new();
    let mut watch = Watch::open(&node, "", &[]).await.unwrap();
    watch.next().await.unwrap();
    let (_, deleted) = create_and_delete_ban(&node).await;
    let later = create_auto_ban(&node, 1).await;
    // The order matters. A client that read only the later event and then resumed on another node would miss the
    // deletion.
    Watch::assert_event(watch.next().await, "delete", Some(deleted), "auto-0");
    Watch::assert_event(watch.next().await, "put", Some(later), "auto-1");
}

#[tokio::test]
async fn resumes_past_deleted_bans_until_pruned() {
    let node = TestNode::new();
    create_storage_as_node(&node, "files").await;
    let (from, deleted) = create_and_delete_ban(&node).await;
    let node = node.restarted();
    // After a restart, only the history has the deletion.
    let mut watch = Watch::open(&node, &format!("?from={from}"), &[]).await.unwrap();
    watch.next().await.unwrap();
    Watch::assert_event(watch.next().await, "delete", Some(deleted), "auto-0");
    drop(watch);

    for number in 1..=argosy_model::catalog::limits::MAX_HISTORY_BANS {
        create_auto_ban(&node, number).await;
    }
    let Err(response) = Watch::open(&node, &format!("?from={from}"), &[]).await else {
        panic!("the watch accepted a revision whose bans have been pruned");
    };
    assert_problem(&response, 410, "gone", "list again");
    assert_eq!(response.body["oldest"], deleted + 1);
    let mut others = Watch::open(&node, &format!("?from={from}&kinds=storage"), &[])
        .await
        .unwrap();
    others.next().await.unwrap();
    node.put("storages/more", json!({ "root": "/srv" })).await;
    Watch::assert_event(others.next().await, "put", Some(node.cluster.view().revision), "more");
}

#[tokio::test]
async fn watch_ends_when_token_is_deleted() {
    let node = TestNode::new();
    let token = create_administrator(&node, "anna", "viewer").await;
    let header = format!("Bearer {token}");
    let mut watch = Watch::open(&node, "?kinds=storage", &[("authorization", &header)])
        .await
        .unwrap();
    watch.next().await.unwrap();
    node.request("DELETE", "/api/v1/api-tokens/anna", &[], "").await;
    node.put("storages/files", json!({ "root": "/srv" })).await;
    let (event, _, data) = watch.next().await.unwrap();
    assert_eq!(event, "end");
    assert_eq!(data["code"], "revoked");
    assert!(data["reason"].as_str().unwrap().contains("was deleted"), "{data}");
    assert!(watch.next().await.is_none());
}

#[tokio::test]
async fn deleting_token_interrupts_large_batch() {
    let node = TestNode::new();
    let token = create_administrator(&node, "anna", "viewer").await;
    let header = format!("Bearer {token}");
    let mut watch = Watch::open(&node, "?kinds=account", &[("authorization", &header)])
        .await
        .unwrap();
    watch.next().await.unwrap();
    // More events than fit into the watch's buffer.
    let total = 3_000;
    let account = |number: usize| json!({ "kind": "account", "name": format!("a{number}"), "spec": {} });
    let body = json!({ "objects": (0..total).map(account).collect::<Vec<_>>() }).to_string();
    assert_eq!(node.request("POST", "/api/v1/apply", &[], &body).await.status, 200);
    assert_eq!(watch.next().await.unwrap().0, "put");
    node.request("DELETE", "/api/v1/api-tokens/anna", &[], "").await;
    let mut received = 1;
    loop {
        let (event, _, data) = watch.next().await.unwrap();
        if event == "end" {
            assert!(data["reason"].as_str().unwrap().contains("was deleted"), "{data}");
            break;
        }
        received += 1;
    }
    assert!(received < total, "all {received} accounts were sent");
}

/// Returns a node whose watches have frequent heartbeats and the given send deadline.
fn node_with_send_deadline(send_deadline: Duration) -> TestNode {
    let mut node = TestNode::new();
    node.api_mut().watch_timing = crate::changes::watch::WatchTiming {
        heartbeat: Duration::from_millis(1),
        send_deadline,
    };
    node
}

/// Reads up to the `end` event and returns its data. Panics if the watch has not ended after `MAX_EVENTS` events.
async fn read_until_end(watch: &mut Watch) -> Value {
    const MAX_EVENTS: usize = 3 * limits::MAX_WATCH_CHANGES;
    let mut last = None;
    for _ in 0..MAX_EVENTS {
        match watch.next().await {
            Some(received) => last = Some(received),
            None => {
                let (event, id, data) = last.unwrap();
                assert_eq!((event.as_str(), id), ("end", None), "{data}");
                return data;
            }
        }
    }
    panic!("the watch did not end: {last:?}");
}

#[tokio::test]
async fn unread_watch_ends_with_reason_and_can_resume() {
    let node = node_with_send_deadline(Duration::from_millis(200));
    node.put("storages/files", json!({ "root": "/srv" })).await;
    let mut watch = Watch::open(&node, "", &[]).await.unwrap();
    // Wait until heartbeats have filled the buffer and the watch has released its permit. Reading earlier would keep it
    // alive indefinitely.
    let deadline = tokio::time::Instant::now() + Duration::from_secs(50);
    while node.api.watch_permits.available_permits() < limits::MAX_WATCHERS {
        assert!(tokio::time::Instant::now() < deadline, "the unread watch did not end");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let data = read_until_end(&mut watch).await;
    let reason = data["reason"].as_str().unwrap();
    let advice = data["advice"].as_str().unwrap();
    assert!(reason.contains("the client read nothing for 200ms"), "{data}");
    assert!(advice.contains("from `revision`"), "{data}");
    // Resume from that revision. Retry, because a busy machine can make this reader miss the deadline too.
    node.put("storages/more", json!({ "root": "/srv" })).await;
    let mut from = data["revision"].clone();
    for _ in 0..20 {
        let mut resumed = Watch::open(&node, &format!("?from={from}"), &[]).await.unwrap();
        let received = loop {
            let received = resumed.next().await.expect("the watch ended unexpectedly");
            if received.0 == "put" || received.0 == "end" {
                break received;
            }
        };
        if received.0 == "put" {
            Watch::assert_event(Some(received), "put", Some(2), "more");
            return;
        }
        from = received.2["revision"].clone();
    }
    panic!("the resumed watch never delivered the change");
}

#[tokio::test]
async fn end_event_reports_last_sent_revision() {
    let mut node = node_with_send_deadline(Duration::from_millis(50));
    // Fill the buffer with changes only, not with heartbeats.
    node.api_mut().watch_timing.heartbeat = Duration::from_secs(3600);
    let mut watch = Watch::open(&node, "", &[]).await.unwrap();
    let deadline = tokio::time::Instant::now() + Duration::from_secs(50);
    let mut put = 0;
    while node.api.watch_permits.available_permits() < limits::MAX_WATCHERS {
        assert!(tokio::time::Instant::now() < deadline, "the unread watch did not end");
        put += 1;
        node.put(&format!("storages/s{put}"), json!({ "root": "/srv" })).await;
        tokio::time::sleep(2 * limits::WATCH_BATCH_INTERVAL).await;
    }
    let mut last = None;
    while let Some((event, id, data)) = watch.next().await {
        if event == "end" {
            assert_eq!(data["revision"].as_u64(), last, "{data}");
            return;
        }
        last = id;
    }
    panic!("the watch sent no `end` event");
}

#[tokio::test]
async fn lagging_watch_ends_with_reason() {
    let node = node_with_send_deadline(Duration::from_secs(3600));
    let mut watch = Watch::open(&node, "", &[]).await.unwrap();
    // Make more changes than the change log and the buffer can hold, without reaching the send deadline. Every event is
    // longer than this.
    let min_event_bytes = 80;
    let buffered = limits::MAX_WATCH_FRAMES * (limits::WATCH_FRAME_BYTES / min_event_bytes);
    let account = |number: usize| json!({ "kind": "account", "name": format!("a{number}"), "spec": {} });
    let batch_size = 1_000;
    for batch in 0..=(limits::MAX_WATCH_CHANGES + buffered) / batch_size {
        let objects: Vec<_> = (0..batch_size)
            .map(|number| account(batch * batch_size + number))
            .collect();
        let body = json!({ "objects": objects }).to_string();
        assert_eq!(node.request("POST", "/api/v1/apply", &[], &body).await.status, 200);
    }
    let data = read_until_end(&mut watch).await;
    assert!(
        data["reason"].as_str().unwrap().contains("fell too far behind"),
        "{data}"
    );
    assert!(data["advice"].as_str().unwrap().contains("list again"), "{data}");
}

#[tokio::test]
async fn limits_watches_and_releases_permits() {
    let node = TestNode::new();
    let mut open = Vec::new();
    for _ in 0..limits::MAX_WATCHERS {
        open.push(Watch::open(&node, "", &[]).await.unwrap());
    }
    let Err(response) = Watch::open(&node, "", &[]).await else {
        panic!("the watch limit was not enforced");
    };
    assert_problem(&response, 429, "too-many-watchers", "another node");
    open.clear();
    let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
    while Watch::open(&node, "", &[]).await.is_err() {
        assert!(tokio::time::Instant::now() < deadline, "no watch permit was released");
        tokio::task::yield_now().await;
    }
}
