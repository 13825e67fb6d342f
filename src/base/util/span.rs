//! The spans that tie a log line to its connection, request and session.
//!
//! They have the level `ERROR`, so that they appear at every log level. [`crate::task`] carries them into other tasks.

use std::fmt::Display;

use tracing::field::{Empty, display};
use tracing::{Span, error_span};

/// A filter directive that enables these spans, also if the rest of the filter names only other modules.
pub const DIRECTIVE: &str = concat!(module_path!(), "=error");

/// Returns the span of a connection to `service`.
pub fn connection(service: &str) -> Span {
    error_span!(parent: None, "connection", %service, peer = Empty, session = Empty)
}

/// Returns the span of an HTTP request on the current connection.
pub fn request() -> Span {
    error_span!("request", id = Empty, session = Empty)
}

/// Adds the client's address to the current connection.
pub fn record_peer(peer: &dyn Display) {
    Span::current().record("peer", display(peer));
}

/// Adds the session ID to the current request or, outside a request, to the current connection.
pub fn record_session(id: &dyn Display) {
    Span::current().record("session", display(id));
}

/// Adds the request ID to the current request.
pub fn record_request_id(id: &dyn Display) {
    Span::current().record("id", display(id));
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use tracing::Instrument;
    use tracing_subscriber::prelude::*;
    use tracing_subscriber::{EnvFilter, fmt};

    use super::*;
    use crate::task::{blocking, spawn};

    #[tokio::test]
    async fn warnings_of_other_tasks_and_threads_name_the_session() {
        let [text, json] = [(); 2].map(|()| tempfile::NamedTempFile::new().unwrap());
        tracing_subscriber::registry()
            .with(EnvFilter::new(format!("disk=warn,{DIRECTIVE}")))
            .with(fmt::layer().with_ansi(false).with_writer(text.reopen().unwrap()))
            .with(fmt::layer().json().with_writer(json.reopen().unwrap()))
            .init();
        let handle = async {
            record_session(&"5e55");
            spawn(blocking(|| tracing::warn!(target: "disk", "full"))).await
        };
        let serve = async {
            record_peer(&"192.0.2.1:7");
            handle.instrument(request()).await
        };
        serve.instrument(connection("web")).await.unwrap().unwrap();

        let [text, json] = [text, json].map(|file| std::fs::read_to_string(file).unwrap());
        let expected = "WARN connection{service=web peer=192.0.2.1:7}:request{session=5e55}: disk: full";
        assert!(text.contains(expected), "{text}");
        let line: Value = serde_json::from_str(&json).unwrap();
        assert_eq!(line["span"], json!({ "name": "request", "session": "5e55" }));
        assert_eq!(line["spans"][0]["peer"], "192.0.2.1:7");
    }
}
