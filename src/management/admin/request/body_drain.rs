//! Drains the part of a request body that a handler left unread, typically after an error.
//!
//! If the body cannot be drained, the response carries `Connection: close`. Otherwise an HTTP/1.1 keep-alive client
//! would send its next request on a closed connection.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::Body;
use bytes::Bytes;
use http::{HeaderValue, Request, Response, Version, header};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Frame, Incoming, SizeHint};
use parking_lot::Mutex;

use crate::limits::{BODY_DRAIN_DEADLINE, MAX_BODY_DRAIN_BYTES};

/// Receives a request body that was dropped before it was fully read.
pub struct BodyDrain {
    remainder: Arc<Mutex<Option<Incoming>>>,
    /// The request has an `Expect` header, so the client sends the body only once the server starts to read it.
    expects_continue: bool,
}

/// A request body that passes its unread remainder to a [`BodyDrain`] when it is dropped.
struct TrackedBody {
    body: Option<Incoming>,
    remainder: Arc<Mutex<Option<Incoming>>>,
}

/// Wraps the body of `request` so that the returned [`BodyDrain`] receives it if the handler drops it early.
pub fn track(request: Request<Incoming>) -> (Request<Body>, BodyDrain) {
    let remainder = Arc::default();
    let drain = BodyDrain {
        remainder: Arc::clone(&remainder),
        expects_continue: request.headers().contains_key(header::EXPECT),
    };
    // HTTP/2 needs no draining, because it closes only the stream.
    let tracked = if request.version() <= Version::HTTP_11 {
        request.map(|body| {
            Body::new(TrackedBody {
                body: Some(body),
                remainder,
            })
        })
    } else {
        request.map(Body::new)
    };
    (tracked, drain)
}

impl BodyDrain {
    /// Drains the unread body, within a size and a time limit, before `response` is sent. Adds `Connection: close` if
    /// the body was not drained.
    pub async fn finish<B>(self, mut response: Response<B>) -> Response<B> {
        let remainder = self.remainder.lock().take();
        let Some(body) = remainder else { return response };
        let read = tokio::time::timeout(BODY_DRAIN_DEADLINE, read_to_end(body));
        // Reading would trigger `100 Continue` and make the client send a body that is no longer needed.
        if self.expects_continue || !matches!(read.await, Ok(true)) {
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(header::CONNECTION, close);
        }
        response
    }
}

/// Discards the body. Returns `true` if it ended within the size limit.
async fn read_to_end(mut body: Incoming) -> bool {
    let mut bytes = 0;
    while let Some(frame) = body.frame().await {
        let Ok(frame) = frame else { return false };
        bytes += frame.data_ref().map_or(0, Bytes::len);
        if bytes > MAX_BODY_DRAIN_BYTES {
            return false;
        }
    }
    true
}

impl hyper::body::Body for TrackedBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        match &mut self.body {
            Some(body) => Pin::new(body).poll_frame(context),
            None => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(|body| body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        self.body
            .as_ref()
            .map_or_else(SizeHint::default, |body| body.size_hint())
    }
}

impl Drop for TrackedBody {
    fn drop(&mut self) {
        if let Some(body) = self.body.take().filter(|body| !body.is_end_stream()) {
            *self.remainder.lock() = Some(body);
        }
    }
}
