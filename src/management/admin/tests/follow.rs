//! The stream of events, for a client that does not keep up.

use std::sync::Arc;

use argosy_audit::AuditIndex;
use argosy_events::metrics::Metrics;
use argosy_events::{Head, Journal, JournalId, JournalStore, Record};
use axum::body::Body;
use http_body_util::BodyExt;
use tower::ServiceExt;

use super::*;
use crate::AuditDeps;

/// More events than fit into the queue of a follower.
const EVENTS: u64 = 8_000;

/// What a client has read.
#[derive(Default)]
struct Client {
    /// The field `size` of each record.
    records: Vec<u64>,
    last_id: Option<String>,
    end: Option<Value>,
}

impl Client {
    async fn connect(&self, node: &TestNode) -> Body {
        let mut request = http::Request::get("/api/v1/events/follow").extension(Origin::Local { uid: 0 });
        if let Some(id) = &self.last_id {
            request = request.header("last-event-id", id);
        }
        let request = request.body(Body::empty()).unwrap();
        let response = node.api.router().oneshot(request).await.unwrap();
        assert_eq!(response.status(), 200);
        response.into_body()
    }

    /// Reads until the stream ends or all events are there, and returns the number of frames.
    async fn read(&mut self, mut body: Body) -> usize {
        let mut frames = 0;
        while self.records.last() != Some(&EVENTS)
            && let Some(frame) = body.frame().await
        {
            frames += 1;
            let data = frame.unwrap().into_data().unwrap();
            let mut name = "";
            for line in std::str::from_utf8(&data).unwrap().lines() {
                match line.split_once(": ") {
                    Some(("event", value)) => name = value,
                    Some(("id", value)) => self.last_id = Some(value.to_owned()),
                    Some(("data", value)) => self.receive(name, serde_json::from_str(value).unwrap()),
                    _ => {}
                }
            }
        }
        frames
    }

    fn receive(&mut self, name: &str, data: Value) {
        match name {
            "record" => self.records.push(data["size"].as_u64().unwrap()),
            "end" => self.end = Some(data),
            _ => {}
        }
    }
}

/// Adds uploads of another node, whose sizes count from 1 to [`EVENTS`].
fn append_events(store: &JournalStore) {
    let id: JournalId = "other-0123456789ab".parse().unwrap();
    let mut head = Head::default();
    let mut records = Vec::new();
    for size in 1..=EVENTS {
        let event = json!({ "time": "2027-01-15T08:00:00Z", "node": "other", "event": "file-arrived",
            "severity": "info", "outcome": "success", "size": size });
        let record = Record::chained(&id, size, head, event.to_string().as_bytes());
        head = record.head();
        records.push(record);
    }
    store.append_replica(&id, &records).unwrap();
}

#[tokio::test(start_paused = true)]
async fn slow_reader_is_cut_off_and_resumes_without_a_gap() {
    let folder = tempfile::tempdir().unwrap();
    let mut node = TestNode::new();
    let journal = Journal::open(&folder.path().join("events"), "node-1", node.clock.clone()).unwrap();
    let store = JournalStore::open(&journal, &folder.path().join("journals")).unwrap();
    let index = AuditIndex::new(folder.path(), store.clone(), Arc::new(Vec::new), &Metrics::default());
    node.api_mut().audit = Some(AuditDeps { index });

    let mut client = Client::default();
    let unread = client.connect(&node).await;
    append_events(&store);
    tokio::time::sleep(limits::STREAM_SEND_DEADLINE * 2).await;
    assert_eq!(client.read(unread).await, limits::MAX_STREAM_FRAMES);
    assert_eq!(client.end.take().unwrap()["code"], "slow-reader");
    assert!(client.records.len() < EVENTS as usize);

    let resumed = client.connect(&node).await;
    client.read(resumed).await;
    assert_eq!(client.end, None);
    assert!(client.records.into_iter().eq(1..=EVENTS));
}
