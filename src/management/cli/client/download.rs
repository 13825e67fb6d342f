//! Reads a response that is too large or too slow to be read at once.

use std::path::Path;

use argosy_api::operation::Request;
use argosy_events::verify::files::MAX_MANIFEST_BYTES;
use bytes::Bytes;
use hyper::body::Incoming;

use super::Client;
use super::event_stream::{StreamError, next_chunk};
use crate::error::CliError;
use crate::{limits, sys};

/// The body of a response that is read piece by piece.
pub struct Download {
    /// The headers of the response.
    pub headers: http::HeaderMap,
    body: Incoming,
    unread: Bytes,
}

impl Download {
    /// Sends `request`, which must be safe to repeat.
    pub async fn start(client: &Client, request: &Request) -> Result<Self, CliError> {
        let response = tokio::time::timeout(limits::RESPONSE_TIMEOUT, client.stream(request)).await;
        let (head, body) = response.map_err(|_| incomplete())??.into_parts();
        Ok(Self {
            headers: head.headers,
            body,
            unread: Bytes::new(),
        })
    }

    /// Waits until there are unread bytes. Returns `false` at the end of the body.
    async fn fill(&mut self) -> Result<bool, CliError> {
        while self.unread.is_empty() {
            match next_chunk(&mut self.body).await {
                Ok(chunk) => self.unread = chunk,
                Err(StreamError::Closed) => return Ok(false),
                Err(error) => return Err(incomplete().with_source(error)),
            }
        }
        Ok(true)
    }

    /// Parses the next line that is not empty.
    pub async fn read_json<T: serde::de::DeserializeOwned>(&mut self) -> Result<T, CliError> {
        let mut line = Vec::new();
        while (line.len() as u64) < MAX_MANIFEST_BYTES && self.fill().await? {
            let end = self.unread.iter().position(|byte| *byte == b'\n');
            line.extend_from_slice(&self.unread.split_to(end.map_or(self.unread.len(), |end| end + 1)));
            if line == b"\n" {
                line.clear();
            } else if end.is_some() {
                break;
            }
        }
        serde_json::from_slice(&line).map_err(|error| incomplete().with_source(error))
    }

    /// Writes the rest of the body to `file`.
    pub async fn copy_to(&mut self, file: &mut sys::AtomicFile) -> Result<(), CliError> {
        while self.fill().await? {
            file.write(&std::mem::take(&mut self.unread))?;
        }
        Ok(())
    }

    /// Writes the next `length` bytes to a new file.
    pub async fn save(&mut self, path: &Path, mut length: u64) -> Result<(), CliError> {
        let mut file = sys::AtomicFile::create(path, 0o600)?;
        while length > 0 {
            if !self.fill().await? {
                return Err(incomplete());
            }
            let chunk = self.unread.split_to(length.min(self.unread.len() as u64) as usize);
            length -= chunk.len() as u64;
            file.write(&chunk)?;
        }
        Ok(file.commit()?)
    }
}

/// Reports a download that has ended early.
pub fn incomplete() -> CliError {
    CliError::unavailable("the node did not send the whole response").with_hint("check its log and try again")
}
