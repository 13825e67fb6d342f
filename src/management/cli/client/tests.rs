//! Tests of failover and retries against servers that are down, disconnect or reject requests.

use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixListener;

use super::*;

/// A test server's response to one request.
#[derive(Clone)]
enum MockResponse {
    /// Reads the request and closes the connection.
    Disconnect,
    /// Responds with this status and body.
    Json(u16, Value),
}

/// Test servers on Unix sockets. Each sends its responses in order and then repeats the last one.
struct MockServers {
    dir: tempfile::TempDir,
    requests: Arc<Mutex<Vec<(usize, String)>>>,
    /// How long the client retries a change with an unknown outcome.
    retry_timeout: Duration,
}

impl MockServers {
    fn new() -> Self {
        Self {
            dir: tempfile::tempdir().unwrap(),
            requests: Arc::default(),
            retry_timeout: Duration::from_secs(60),
        }
    }

    fn path(&self, number: usize) -> PathBuf {
        self.dir.path().join(format!("{number}.sock"))
    }

    fn start(&self, number: usize, responses: &[MockResponse]) {
        let listener = UnixListener::bind(self.path(number)).unwrap();
        let requests = self.requests.clone();
        let responses = responses.to_vec();
        tokio::spawn(async move {
            for index in 0..=usize::MAX {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut head = vec![0; 4096];
                let length = stream.read(&mut head).await.unwrap();
                let head = String::from_utf8_lossy(&head[..length]).into_owned();
                let id = head.lines().find_map(|line| line.strip_prefix("idempotency-key: "));
                requests.lock().push((number, id.unwrap_or("-").to_owned()));
                if let MockResponse::Json(status, body) = &responses[index.min(responses.len() - 1)] {
                    let body = body.to_string();
                    let text = format!("HTTP/1.1 {status} x\r\ncontent-length: {}\r\n\r\n{body}", body.len());
                    let _ = stream.write_all(text.as_bytes()).await;
                }
            }
        });
    }

    /// Sends a change to servers 1 and 2, optionally with a request ID.
    async fn send_change(&self, id: Option<&str>) -> Result<Reply<Bytes>, CliError> {
        let endpoints = vec![Endpoint::Socket(self.path(1)), Endpoint::Socket(self.path(2))];
        let headers: Vec<_> = id
            .map(|id| (REQUEST_ID_HEADER.to_owned(), id.to_owned()))
            .into_iter()
            .collect();
        let mut client = Client::new(endpoints, None);
        client.retry_timeout = self.retry_timeout;
        let request = Request {
            method: "PUT",
            target: "/x".to_owned(),
            headers,
            body: Some(json!({})),
        };
        client.send(&request).await
    }

    fn requests(&self) -> Vec<(usize, String)> {
        self.requests.lock().clone()
    }
}

fn request_to(number: usize, id: &str) -> (usize, String) {
    (number, id.to_owned())
}

#[tokio::test]
async fn fails_over_when_server_is_down_or_has_no_quorum() {
    let servers = MockServers::new();
    servers.start(2, &[MockResponse::Json(200, json!({ "revision": 7 }))]);
    assert_eq!(servers.send_change(Some("a")).await.unwrap().json["revision"], 7);
    servers.start(1, &[MockResponse::Json(503, json!({ "title": "no quorum" }))]);
    assert_eq!(servers.send_change(None).await.unwrap().json["revision"], 7);
    assert_eq!(
        servers.requests(),
        [request_to(2, "a"), request_to(1, "-"), request_to(2, "-")]
    );
}

#[tokio::test]
async fn retries_interrupted_change_only_with_request_id() {
    let servers = MockServers::new();
    servers.start(1, &[MockResponse::Disconnect]);
    servers.start(2, &[MockResponse::Json(200, json!({ "revision": 7 }))]);
    assert!(servers.send_change(Some("a")).await.is_ok());
    assert_eq!(servers.requests(), [request_to(1, "a"), request_to(2, "a")]);
    let error = servers.send_change(None).await.unwrap_err();
    assert_eq!(error.exit, Exit::Unknown);
    assert_eq!(servers.requests().len(), 3);
}

#[tokio::test]
async fn outcome_stays_unknown_until_cluster_decides() {
    let unknown = MockResponse::Json(504, json!({ "code": "outcome-unknown", "detail": "d", "request": "a" }));
    // A rejection before the request reaches the cluster does not reveal the outcome of the first attempt.
    let undecided = MockResponse::Json(401, json!({ "code": "unauthorized", "detail": "d" }));
    let decided = MockResponse::Json(
        412,
        json!({ "code": "precondition-failed", "detail": "stale", "request": "a" }),
    );
    let servers = MockServers::new();
    servers.start(1, std::slice::from_ref(&unknown));
    servers.start(2, &[undecided.clone(), decided]);
    let error = servers.send_change(Some("a")).await.unwrap_err();
    assert_eq!(error.exit, Exit::Precondition);
    assert_eq!(servers.requests().len(), 4);

    let servers = MockServers {
        retry_timeout: Duration::from_secs(2),
        ..MockServers::new()
    };
    servers.start(1, &[unknown]);
    servers.start(2, &[undecided]);
    let error = servers.send_change(Some("abc")).await.unwrap_err();
    assert_eq!(error.exit, Exit::Unknown);
    assert!(error.hint.as_ref().unwrap().contains("--request-id abc"), "{error}");
}

#[tokio::test]
async fn lists_unreachable_servers_and_stops_at_rejection() {
    let servers = MockServers::new();
    let error = servers.send_change(Some("a")).await.unwrap_err();
    assert_eq!(error.exit, Exit::Unavailable);
    assert!(
        error.message.contains("1.sock") && error.message.contains("2.sock"),
        "{error}"
    );
    servers.start(1, &[MockResponse::Json(422, json!({ "title": "invalid" }))]);
    servers.start(2, &[MockResponse::Json(200, json!({}))]);
    assert_eq!(servers.send_change(Some("a")).await.unwrap_err().exit, Exit::Failed);
    assert_eq!(servers.requests(), [request_to(1, "a")]);
}

#[test]
fn encodes_name_as_one_path_segment() {
    for (text, expected) in [
        ("alice", "alice"),
        ("..", "%2E%2E"),
        ("a/b?c#d", "a%2Fb%3Fc%23d"),
        ("Ü 1", "%C3%9C%201"),
    ] {
        let request = argosy_api::cluster::RemoveNode { id: text.to_owned() }.to_request();
        assert_eq!(request.target, format!("/api/v1/nodes/{expected}"));
    }
}
