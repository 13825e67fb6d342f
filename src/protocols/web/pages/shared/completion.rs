//! Notices when the last byte of a download through a link has been handed to the connection.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use argosy_model::catalog::tables::shares::Share;
use argosy_model::path::VirtualPath;
use bytes::Bytes;
use http::{StatusCode, header};
use http_body_util::BodyExt;
use hyper::body::{Frame, SizeHint};

use crate::connection::Connection;
use crate::response::{Body, Response};

/// Records the download of `file`, or of everything, once all of `response` has been sent. A range does not count.
pub(super) fn record(
    connection: &Connection,
    share: &Share,
    file: Option<VirtualPath>,
    response: Response,
) -> Response {
    if response.status() != StatusCode::OK {
        return response;
    }

    let authenticator = connection.service.node.authenticator.clone();
    let id = share.id.clone();
    let on_end = move || authenticator.record_share_download(&id, file);

    let length = response.headers().get(header::CONTENT_LENGTH);
    let remaining = length.and_then(|length| length.to_str().ok()?.parse().ok());
    if remaining == Some(0) {
        on_end();
        return response;
    }

    response.map(|body| {
        WatchedBody {
            body,
            remaining,
            on_end: Some(Box::new(on_end)),
        }
        .boxed_unsync()
    })
}

struct WatchedBody {
    body: Body,
    /// The bytes that are left, if the length is known. hyper does not poll such a body to its end.
    remaining: Option<u64>,
    on_end: Option<Box<dyn FnOnce() + Send>>,
}

impl hyper::body::Body for WatchedBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));

        let is_complete = match &frame {
            Some(Ok(frame)) => {
                let sent = frame.data_ref().map_or(0, Bytes::len) as u64;
                self.remaining = self.remaining.map(|remaining| remaining.saturating_sub(sent));
                self.remaining == Some(0)
            }
            Some(Err(_)) => {
                self.on_end = None;
                false
            }
            None => self.remaining.is_none(),
        };
        if is_complete && let Some(on_end) = self.on_end.take() {
            on_end();
        }

        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
