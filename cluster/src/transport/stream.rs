//! Streaming uploads, which consist of a size-limited head and a payload that is never held in memory in full.
//!
//! The wire format is the length of the head (4 bytes, big endian), the head, and the payload. Both are opaque to the
//! transport.

use std::io;

use bytes::{Buf, Bytes, BytesMut};
use futures_util::{Stream, StreamExt, TryStreamExt};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Body, Frame};
use tokio::time::timeout;

use super::{StatusError, limits};

/// Body type of all requests sent by the transport.
pub(super) type RequestBody = UnsyncBoxBody<Bytes, io::Error>;

/// Returns a request body that contains `bytes`.
pub(super) fn full_body(len: Bytes) -> RequestBody {
    http_body_util::Full::new(len)
        .map_err(|never| match never {})
        .boxed_unsync()
}

/// Returns a request body that sends `head` followed by `chunks`. Chunks are polled only as flow control permits.
pub(super) fn upload_body(head: &[u8], chunks: impl Stream<Item = io::Result<Bytes>> + Send + 'static) -> RequestBody {
    let mut first = BytesMut::with_capacity(4 + head.len());
    first.extend_from_slice(&u32::try_from(head.len()).unwrap_or(u32::MAX).to_be_bytes());
    first.extend_from_slice(head);
    let first = futures_util::stream::once(std::future::ready(Ok(first.freeze())));
    BodyExt::boxed_unsync(StreamBody::new(first.chain(chunks).map_ok(Frame::data)))
}

/// The payload of an upload being received.
pub(crate) struct IncomingUpload {
    body: hyper::body::Incoming,
    pending: Bytes,
    bytes_left: u64,
}

impl IncomingUpload {
    /// Reads the head and returns it together with the payload, which is read with [`next`](Self::next).
    pub(super) async fn open(body: hyper::body::Incoming) -> Result<(Bytes, Self), StatusError> {
        let mut incoming = Self {
            body,
            pending: Bytes::new(),
            bytes_left: limits::MAX_STREAM_BYTES,
        };
        let length = incoming.read_exact(4).await?.get_u32() as usize;
        if length > limits::MAX_STREAM_HEAD_BYTES {
            return Err(StatusError::new(
                413,
                format!("stream head of {length} bytes exceeds the size limit"),
            ));
        }
        let head = incoming.read_exact(length).await?;
        Ok((head, incoming))
    }

    /// Returns the next chunk, or `None` once the complete stream has been received.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, StatusError> {
        if !self.pending.is_empty() {
            return Ok(Some(std::mem::take(&mut self.pending)));
        }

        loop {
            if self.body.is_end_stream() {
                return Ok(None);
            }

            let frame = timeout(limits::STREAM_IDLE_TIMEOUT, self.body.frame())
                .await
                .map_err(|_| StatusError::new(408, "timed out waiting for stream data"))?;
            let data = match frame {
                None => return Ok(None),
                Some(Err(error)) => return Err(StatusError::new(400, format!("failed to read the stream: {error}"))),
                Some(Ok(frame)) => frame.into_data().unwrap_or_default(),
            };
            if data.is_empty() {
                continue;
            }

            self.bytes_left = self
                .bytes_left
                .checked_sub(data.len() as u64)
                .ok_or_else(|| StatusError::new(413, "the stream exceeds the size limit"))?;
            return Ok(Some(data));
        }
    }

    async fn read_exact(&mut self, len: usize) -> Result<Bytes, StatusError> {
        let mut buffer = BytesMut::with_capacity(len);
        while buffer.len() < len {
            let mut chunk = self
                .next()
                .await?
                .ok_or_else(|| StatusError::new(400, "the stream ended before its head was complete"))?;
            buffer.extend_from_slice(&chunk.split_to(chunk.len().min(len - buffer.len())));
            self.pending = chunk;
        }
        Ok(buffer.freeze())
    }
}
