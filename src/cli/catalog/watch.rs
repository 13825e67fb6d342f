//! `argosy watch`: streams changes to objects until interrupted.
//!
//! If the connection is lost, the watch resumes on the next server after the last revision received.

use std::time::{Duration, Instant};

use argosy_model::catalog::Kind;
use bytes::Bytes;
use clap::Args;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::Value;

use crate::cli::error::{CliError, Exit};
use crate::cli::output::{self, Format};
use crate::cli::{Context, Run, limits, parse};

/// Arguments of `argosy watch`.
#[derive(Debug, Args)]
pub struct WatchArgs {
    /// Watch only these kinds (comma-separated)
    #[arg(long, value_name = "KINDS", value_delimiter = ',', value_parser = parse::kind)]
    kind: Vec<Kind>,
    /// Start with the changes after this revision [default: the current revision]
    #[arg(long, value_name = "REVISION")]
    from: Option<u64>,
}

/// A server-sent event (WHATWG HTML standard).
#[derive(Debug, Default, PartialEq)]
struct Event {
    name: String,
    id: Option<u64>,
    data: String,
}

/// An incremental parser for server-sent events.
#[derive(Default)]
struct EventParser {
    pending: Vec<u8>,
    event: Event,
}

impl EventParser {
    /// Consumes `bytes` and returns the events that they complete. Fails if an event exceeds the size limit.
    fn feed(&mut self, bytes: &[u8]) -> Result<Vec<Event>, CliError> {
        self.pending.extend_from_slice(bytes);
        let mut events = Vec::new();
        while let Some(end) = self.pending.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = self.pending.drain(..=end).collect();
            let line = String::from_utf8_lossy(&line);
            let line = line.trim_end_matches(['\n', '\r']);
            if line.is_empty() {
                let event = std::mem::take(&mut self.event);
                if !event.data.is_empty() || !event.name.is_empty() {
                    events.push(event);
                }
                continue;
            }
            let (field, value) = line.split_once(':').unwrap_or((line, ""));
            let value = value.strip_prefix(' ').unwrap_or(value);
            match field {
                "event" => self.event.name = value.to_owned(),
                "id" => self.event.id = value.parse().ok(),
                "data" if self.event.data.is_empty() => self.event.data = value.to_owned(),
                "data" => {
                    self.event.data.push('\n');
                    self.event.data.push_str(value);
                }
                _ => {}
            }
        }
        if self.pending.len() + self.event.data.len() > limits::MAX_STREAM_EVENT_BYTES {
            return Err(CliError::failed("the node sent an event that exceeds the size limit"));
        }
        Ok(events)
    }
}

/// The reason that a stream ended.
enum StreamEnd {
    /// The connection was lost or the node is shutting down. The watch can resume.
    Interrupted(String),
    /// The node ended the watch. It cannot resume.
    Terminated(CliError),
}

impl Run for WatchArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let kinds: Vec<_> = self.kind.iter().map(|kind| kind.as_str()).collect();
        let mut last_revision = self.from;
        let mut resumable = false;
        let mut interrupted_at: Option<Instant> = None;
        loop {
            let mut query = Vec::new();
            if !kinds.is_empty() {
                query.push(format!("kinds={}", kinds.join(",")));
            }
            if let Some(last_revision) = last_revision {
                query.push(format!("from={last_revision}"));
            }
            let path = format!("/api/v1/watch?{}", query.join("&"));
            let reason = match context
                .client
                .stream(&path, &[("accept", "text/event-stream".to_owned())])
                .await
            {
                Ok(response) => {
                    interrupted_at = None;
                    let end = follow(context, response.into_body(), &mut last_revision).await?;
                    resumable = last_revision.is_some();
                    match end {
                        StreamEnd::Terminated(error) => return Err(error),
                        StreamEnd::Interrupted(reason) => reason,
                    }
                }
                // Reconnect only if the watch was established before.
                Err(error) if !resumable || error.exit != Exit::Unavailable => return Err(error),
                Err(error)
                    if interrupted_at
                        .is_some_and(|interrupted_at| interrupted_at.elapsed() > limits::RETRY_TIMEOUT) =>
                {
                    return Err(error);
                }
                Err(error) => error.to_string(),
            };
            if interrupted_at.is_none() {
                interrupted_at = Some(Instant::now());
                let revision = last_revision.unwrap_or_default();
                eprintln!(
                    "watch interrupted ({}); resuming after revision {revision}",
                    output::sanitize(&reason)
                );
            }
            tokio::time::sleep(limits::RETRY_INTERVAL).await;
        }
    }
}

/// Prints the events of one stream until it ends, and updates `last_revision`.
async fn follow(context: &Context, mut body: Incoming, last_revision: &mut Option<u64>) -> Result<StreamEnd, CliError> {
    let mut parser = EventParser::default();
    loop {
        let bytes = match next_chunk(&mut body, limits::STREAM_IDLE_TIMEOUT).await {
            Ok(bytes) => bytes,
            Err(reason) => return Ok(StreamEnd::Interrupted(reason.to_string())),
        };
        for event in parser.feed(&bytes)? {
            let data: Value = serde_json::from_str(&event.data).unwrap_or_default();
            match event.name.as_str() {
                "begin" | "heartbeat" => {}
                "end" => {
                    let text = |field: &str| data[field].as_str().unwrap_or_default().to_owned();
                    if data["code"] == "shutting-down" {
                        return Ok(StreamEnd::Interrupted(text("reason")));
                    }
                    let message = format!("the watch ended: {}; {}", text("reason"), text("advice"));
                    return Ok(StreamEnd::Terminated(CliError::failed(message)));
                }
                name => print_change(context.format, name, &data)?,
            }
            *last_revision = event.id.or(*last_revision);
        }
    }
}

/// Why a stream delivered no more data.
#[derive(Debug, thiserror::Error)]
enum StreamError {
    #[error("no data received for {} s", .0.as_secs())]
    Timeout(Duration),
    #[error("the node closed the stream")]
    Closed,
    #[error(transparent)]
    Http(hyper::Error),
}

async fn next_chunk(body: &mut Incoming, idle_timeout: Duration) -> Result<Bytes, StreamError> {
    loop {
        match tokio::time::timeout(idle_timeout, body.frame()).await {
            Err(_) => return Err(StreamError::Timeout(idle_timeout)),
            Ok(None) => return Err(StreamError::Closed),
            Ok(Some(Err(error))) => return Err(StreamError::Http(error)),
            Ok(Some(Ok(frame))) => {
                if let Ok(bytes) = frame.into_data() {
                    return Ok(bytes);
                }
            }
        }
    }
}

/// Prints one change as a line of text, a line of JSON or a YAML document.
fn print_change(format: Format, name: &str, data: &Value) -> Result<(), CliError> {
    let mut document = data.clone();
    document["event"] = name.into();
    match format {
        Format::Json => output::emit(&format!("{document}\n")),
        Format::Yaml => {
            output::emit(output::document_separator(format))?;
            output::print_value(format, &document)
        }
        Format::Table => output::emit(&format!("{}\n", format_change(name, data))),
    }
}

fn format_change(name: &str, data: &Value) -> String {
    let text = |value: &Value| value.as_str().unwrap_or("?").to_owned();
    let object = &data["object"];
    let by = match object["changed_by"].as_str() {
        Some(by) => format!(" by {by}, {}", output::format_scalar(&object["changed_at"])),
        None => String::new(),
    };
    let action = match name {
        "delete" => "deleted",
        _ if data["created"] == true => "created",
        _ => "updated",
    };
    let line = format!(
        "{:>8}  {action} {} `{}`{by}",
        data["revision"].as_u64().unwrap_or_default(),
        text(&data["kind"]),
        text(&data["name"]),
    );
    output::sanitize(&line).replace('\n', " ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn parses_events_at_any_chunk_size() {
        let text = b"event: put\nid: 12\ndata: {\"a\":\ndata: 1}\n\n: comment\nevent: heartbeat\r\ndata: {}\r\n\r\n";
        for size in 1..text.len() {
            let mut parser = EventParser::default();
            let mut events = Vec::new();
            for chunk in text.chunks(size) {
                events.extend(parser.feed(chunk).unwrap());
            }
            let found: Vec<_> = events
                .iter()
                .map(|event| (event.name.as_str(), event.id, event.data.as_str()))
                .collect();
            let expected = [("put", Some(12), "{\"a\":\n1}"), ("heartbeat", None, "{}")];
            assert_eq!(found, expected, "chunk size {size}");
        }
    }

    #[test]
    fn rejects_oversized_event() {
        let mut parser = EventParser::default();
        let chunk = vec![b'x'; 1024 * 1024];
        let result = (0..32).try_for_each(|_| parser.feed(&chunk).map(|_| ()));
        assert!(result.is_err());
    }

    #[test]
    fn formats_change_as_one_sanitized_line() {
        let data = json!({
            "revision": 12, "kind": "account", "name": "a\u{1b}",
            "object": { "changed_by": "anna", "changed_at": "2027-01-31T12:00:00.000Z" },
        });
        assert_eq!(
            format_change("put", &data),
            "      12  updated account `a\u{FFFD}` by anna, 2027-01-31 12:00:00 UTC"
        );
        let created = json!({ "revision": 11, "kind": "account", "name": "a", "created": true });
        assert_eq!(format_change("put", &created), "      11  created account `a`");
        let deleted = json!({ "revision": 13, "kind": "account", "name": "a" });
        assert_eq!(format_change("delete", &deleted), "      13  deleted account `a`");
    }
}
