//! What a refusal leaves unread of a request's body: it is taken off the connection, or the answer says that the
//! connection ends. Otherwise the next request of an HTTP/1.1 client that keeps its connections meets a closed one.
//!
//! Reading a body that is wanted is left to `query`.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::Body;
use bytes::Bytes;
use http::{HeaderValue, Request, Response, Version, header};
use http_body_util::BodyExt;
use hyper::body::{Body as _, Frame, Incoming, SizeHint};
use parking_lot::Mutex;

use crate::limits::{UNREAD_BYTES_MAX, UNREAD_DEADLINE};

/// Where a body that nobody read to its end comes back to.
pub struct Unread {
    left: Arc<Mutex<Option<Incoming>>>,
    /// The peer sends the body only when somebody reads it.
    waits: bool,
}

/// A body in the hands of those who answer.
struct Lent {
    body: Option<Incoming>,
    left: Arc<Mutex<Option<Incoming>>>,
}

/// The request with a body that comes back when it is dropped too early.
pub fn lend(request: Request<Incoming>) -> (Request<Body>, Unread) {
    let left = Arc::default();
    let unread = Unread {
        left: Arc::clone(&left),
        waits: request.headers().contains_key(header::EXPECT),
    };
    // HTTP/2 ends the stream alone.
    let lent = match request.version() <= Version::HTTP_11 {
        true => request.map(|body| Body::new(Lent { body: Some(body), left })),
        false => request.map(Body::new),
    };
    (lent, unread)
}

impl Unread {
    /// Reads what was left, up to a bound, before the answer goes out.
    pub async fn settle<B>(self, mut answer: Response<B>) -> Response<B> {
        let left = self.left.lock().take();
        let Some(body) = left else { return answer };
        let read = tokio::time::timeout(UNREAD_DEADLINE, read_to_end(body));
        // Asked for it now, such a peer would send what nobody wants.
        if self.waits || !matches!(read.await, Ok(true)) {
            let close = HeaderValue::from_static("close");
            answer.headers_mut().insert(header::CONNECTION, close);
        }
        answer
    }
}

/// Whether the end came within the bound.
async fn read_to_end(mut body: Incoming) -> bool {
    let mut bytes = 0;
    while let Some(frame) = body.frame().await {
        let Ok(frame) = frame else { return false };
        bytes += frame.data_ref().map_or(0, Bytes::len);
        if bytes > UNREAD_BYTES_MAX {
            return false;
        }
    }
    true
}

impl hyper::body::Body for Lent {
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

impl Drop for Lent {
    fn drop(&mut self) {
        if let Some(body) = self.body.take().filter(|body| !body.is_end_stream()) {
            *self.left.lock() = Some(body);
        }
    }
}
