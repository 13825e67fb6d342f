//! Bidirectional streaming of size-limited messages over a single HTTP/2 request.
//!
//! Each message is sent as its length (4 bytes, big endian) followed by its payload. The payload is opaque to the
//! transport.

use std::convert::Infallible;
use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;

use super::limits;
use super::stream::RequestBody;

/// A failure to read from a stream of length-prefixed messages.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MessageStreamError {
    #[error("the stream ended in the middle of a message")]
    Truncated,
    #[error("failed to read the stream: {0}")]
    Body(#[source] hyper::Error),
    #[error("message of {0} bytes exceeds the size limit")]
    TooLarge(usize),
}

/// A stream of messages to send.
pub(crate) type OutgoingMessages = BoxStream<'static, Bytes>;

/// Response body of a bidirectional stream.
pub(super) type MessageBody = StreamBody<BoxStream<'static, Result<Frame<Bytes>, Infallible>>>;

fn encode_frame(message: &Bytes) -> Frame<Bytes> {
    let mut out = BytesMut::with_capacity(4 + message.len());
    // Messages are never this large. If one were, the wrong length would only break this stream.
    out.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
    out.put_slice(message);
    Frame::data(out.freeze())
}

/// Returns a request body that streams `messages`.
pub(super) fn request_body(messages: impl Stream<Item = Bytes> + Send + 'static) -> RequestBody {
    let frames = messages.map(|message| Ok::<_, io::Error>(encode_frame(&message)));
    BodyExt::boxed_unsync(StreamBody::new(frames))
}

/// Returns a response body that streams `messages`.
pub(super) fn response_body(messages: OutgoingMessages) -> MessageBody {
    StreamBody::new(messages.map(|message| Ok(encode_frame(&message))).boxed())
}

/// Decoder for the messages received on a bidirectional stream.
pub(crate) struct IncomingMessages {
    body: hyper::body::Incoming,
    buffer: BytesMut,
}

impl IncomingMessages {
    pub(super) fn new(body: hyper::body::Incoming) -> Self {
        Self {
            body,
            buffer: BytesMut::new(),
        }
    }

    /// Returns the next message, or `None` if the stream ended cleanly.
    ///
    /// This method has no timeout. It is cancel safe, so the caller can add one.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, MessageStreamError> {
        loop {
            if let Some(message) = self.take_message()? {
                return Ok(Some(message));
            }
            match self.body.frame().await {
                None if self.buffer.is_empty() => return Ok(None),
                None => return Err(MessageStreamError::Truncated),
                Some(Err(error)) => return Err(MessageStreamError::Body(error)),
                Some(Ok(frame)) => {
                    if let Ok(chunk) = frame.into_data() {
                        self.buffer.extend_from_slice(&chunk);
                    }
                }
            }
        }
    }

    fn take_message(&mut self) -> Result<Option<Bytes>, MessageStreamError> {
        let Some(length) = self.buffer.first_chunk::<4>() else {
            return Ok(None);
        };
        let length = u32::from_be_bytes(*length) as usize;
        if length > limits::MAX_BODY_BYTES {
            return Err(MessageStreamError::TooLarge(length));
        }
        if self.buffer.len() < 4 + length {
            return Ok(None);
        }
        self.buffer.advance(4);
        Ok(Some(self.buffer.split_to(length).freeze()))
    }
}
