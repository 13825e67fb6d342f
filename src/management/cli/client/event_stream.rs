//! Reads server-sent events from the admin API. If the connection is lost, the stream resumes on the next server.

use std::ops::ControlFlow;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use argosy_api::operation::Request;
use argosy_api::options::{EndCode, Resume, StreamEnd};
use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde::Deserialize;
use serde_json::Value;

use super::Client;
use crate::client::unexpected_response;
use crate::error::{CliError, Exit};
use crate::{input, limits, output, sys};

/// A server-sent event (WHATWG HTML standard).
#[derive(Debug, Default, PartialEq)]
struct Event {
    name: String,
    id: Option<String>,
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
                "id" => self.event.id = Some(value.to_owned()),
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

/// The ID of the last event that has been handled, from which any node can resume.
#[derive(Debug, Default)]
pub struct Cursor {
    id: Option<String>,
    /// Keeps the ID between runs.
    file: Option<PathBuf>,
    is_unsaved: bool,
}

impl Cursor {
    /// Reads the cursor from `file`, if that is given and exists.
    pub fn open(file: Option<PathBuf>) -> Result<Self, CliError> {
        let is_missing = |file: &&PathBuf| matches!(file.try_exists(), Ok(false));
        let text = file
            .as_ref()
            .filter(|file| !is_missing(file))
            .map(|file| input::read_text(file));
        let id = text.transpose()?.map(|text| text.trim().to_owned());
        let is_position = |part: &str| argosy_events::filter::parse_id(part).is_some();
        if let (Some(file), Some(id)) = (&file, id.as_ref().filter(|id| !id.is_empty()))
            && !id.split(',').all(is_position)
        {
            let message = format!("{} does not contain a cursor", file.display());
            return Err(CliError::usage(message).with_hint("name another file, or delete it to start again"));
        }
        Ok(Self {
            id: id.filter(|id| !id.is_empty()),
            file,
            is_unsaved: false,
        })
    }

    /// Returns whether there is a position to resume from.
    pub fn is_set(&self) -> bool {
        self.id.is_some()
    }

    fn advance(&mut self, id: Option<String>) {
        if id.is_some() && id != self.id {
            self.id = id;
            self.is_unsaved = true;
        }
    }

    fn save(&mut self) -> Result<(), CliError> {
        if let (Some(file), Some(id), true) = (&self.file, &self.id, self.is_unsaved) {
            sys::write_file(file, format!("{id}\n").as_bytes(), 0o600)?;
        }
        self.is_unsaved = false;
        Ok(())
    }
}

/// Passes the name and data of each event of `request` after `cursor` to `on_event`, until it returns false or the node
/// ends the stream. Cancel safe: the cursor is saved before each wait.
///
/// `on_interrupt` receives the reason and the last event ID before the stream resumes.
pub async fn read(
    client: &Client,
    request: impl Fn(Resume) -> Request,
    cursor: &mut Cursor,
    mut on_event: impl FnMut(&str, &Value) -> Result<bool, CliError>,
    on_interrupt: impl Fn(&str, &str),
) -> Result<(), CliError> {
    // Reconnect only if the stream was established before.
    let mut interrupted_at = None::<Instant>;
    loop {
        let request = request(Resume {
            last_event_id: cursor.id.clone(),
        });
        let opened = tokio::time::timeout(limits::STREAM_IDLE_TIMEOUT, client.stream(&request)).await;
        match opened.unwrap_or_else(|_| Err(CliError::unavailable("no server responded in time"))) {
            Ok(response) => {
                let Some(reason) = read_body(response.into_body(), &mut on_event, cursor).await? else {
                    return Ok(());
                };
                interrupted_at = Some(Instant::now());
                on_interrupt(&output::sanitize(&reason), cursor.id.as_deref().unwrap_or("0"));
            }
            Err(error) if error.exit != Exit::Unavailable => return Err(error),
            Err(error) if interrupted_at.is_none_or(|at| at.elapsed() > limits::RETRY_TIMEOUT) => return Err(error),
            Err(_) => {}
        }

        tokio::time::sleep(limits::RETRY_INTERVAL).await;
    }
}

/// Reads one response and advances `cursor`. Returns the reason if the stream was interrupted and can resume.
async fn read_body(
    mut body: Incoming,
    on_event: &mut impl FnMut(&str, &Value) -> Result<bool, CliError>,
    cursor: &mut Cursor,
) -> Result<Option<String>, CliError> {
    let mut parser = EventParser::default();
    loop {
        let bytes = match next_chunk(&mut body).await {
            Ok(bytes) => bytes,
            Err(reason) => return Ok(Some(reason.to_string())),
        };
        let handled = handle(parser.feed(&bytes)?, on_event, cursor);
        cursor.save()?;
        if let ControlFlow::Break(reason) = handled? {
            return Ok(reason);
        }
    }
}

fn handle(
    events: Vec<Event>,
    on_event: &mut impl FnMut(&str, &Value) -> Result<bool, CliError>,
    cursor: &mut Cursor,
) -> Result<ControlFlow<Option<String>>, CliError> {
    for event in events {
        let data: Value = serde_json::from_str(&event.data).unwrap_or_default();
        if event.name == "end" {
            let end = StreamEnd::deserialize(&data).map_err(unexpected_response)?;
            if end.code == EndCode::ShuttingDown {
                return Ok(ControlFlow::Break(Some(end.reason)));
            }
            return Err(CliError::failed(format!("the stream ended: {}", end.reason)).with_hint(end.advice));
        }
        let continues = on_event(&event.name, &data)?;
        if continues || event.name == "begin" {
            cursor.advance(event.id);
        }
        if !continues {
            return Ok(ControlFlow::Break(None));
        }
    }
    Ok(ControlFlow::Continue(()))
}

/// Why a stream delivered no more data.
#[derive(Debug, thiserror::Error)]
pub(super) enum StreamError {
    #[error("no data received for {} s", .0.as_secs())]
    Timeout(Duration),
    #[error("the node closed the stream")]
    Closed,
    #[error(transparent)]
    Http(hyper::Error),
}

/// Returns the next bytes of a body, which may be empty.
pub(super) async fn next_chunk(body: &mut Incoming) -> Result<Bytes, StreamError> {
    match tokio::time::timeout(limits::STREAM_IDLE_TIMEOUT, body.frame()).await {
        Err(_) => Err(StreamError::Timeout(limits::STREAM_IDLE_TIMEOUT)),
        Ok(None) => Err(StreamError::Closed),
        Ok(Some(frame)) => Ok(frame.map_err(StreamError::Http)?.into_data().unwrap_or_default()),
    }
}

#[cfg(test)]
mod tests {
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
                .map(|event| (event.name.as_str(), event.id.as_deref(), event.data.as_str()))
                .collect();
            let expected = [("put", Some("12"), "{\"a\":\n1}"), ("heartbeat", None, "{}")];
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
}
