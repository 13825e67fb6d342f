//! Downloads with `GET` and uploads with `PUT`.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use argosy_net::http_client::Connection;
use argosy_util::error::Message;
use argosy_util::task::dyn_async;
use bytes::{Bytes, BytesMut};
use futures_util::future::BoxFuture;
use futures_util::stream;
use http::header::{CONTENT_LENGTH, CONTENT_RANGE, TRANSFER_ENCODING};
use http::{Method, StatusCode};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use reqwest::Url;
use tokio::sync::mpsc;

use super::session::{Request, Response, Session};
use super::{not_a_file, stat};
use crate::client::{Reader, RemoteError, Writer};
use crate::connect::within;

/// An upload up to this size is sent with a `Content-Length`. A larger one is streamed in chunks of at most this size.
pub(super) const MAX_BUFFERED_BYTES: usize = 256 * 1024;

pub(super) struct Download {
    /// `None` if the offset is at or after the end of the file.
    response: Option<Response>,
    url: Url,
    position: u64,
    /// The size of the file, if the response states it.
    size: Option<u64>,
    /// Whether a lost connection can be distinguished from the end of the body.
    is_delimited: bool,
}

impl Download {
    pub async fn start(session: &Arc<Session>, url: Url, offset: u64) -> Result<Self, RemoteError> {
        let mut request = Request::new(Method::GET, url.clone());
        if offset > 0 {
            request = request.header("range", &format!("bytes={offset}-"));
        }

        let response = session.fetch(request).await?;
        let length: Option<u64> = response.header(CONTENT_LENGTH).and_then(|text| text.parse().ok());
        let is_chunked = response
            .header(TRANSFER_ENCODING)
            .is_some_and(|text| text.eq_ignore_ascii_case("chunked"));
        let is_delimited = length.is_some() || is_chunked || response.is_encrypted();

        let (response, size) = match response.status {
            _ if response.is_folder_redirect => return Err(not_a_file()),
            StatusCode::OK if offset == 0 => (Some(response), length),
            StatusCode::OK if length.is_some_and(|size| size <= offset) => (None, None),
            StatusCode::OK => return Err(RemoteError::Unsupported("reading from an offset")),
            StatusCode::PARTIAL_CONTENT => match response.header(CONTENT_RANGE).and_then(parse_range) {
                Some((start, size)) if start == offset => (Some(response), Some(size)),
                _ => return Err(RemoteError::Protocol("the range is not the requested one".into())),
            },
            StatusCode::RANGE_NOT_SATISFIABLE => {
                response.discard().await;
                if stat(session, url.clone()).await?.size.is_none_or(|size| size > offset) {
                    return Err(RemoteError::Protocol("a range inside the file was rejected".into()));
                }
                (None, None)
            }
            _ => return Err(response.into_error().await),
        };

        Ok(Self {
            response,
            url,
            position: offset,
            size,
            is_delimited,
        })
    }
}

/// Returns the first position and the size of the file from `bytes FIRST-LAST/SIZE`, where the size can be `*`.
fn parse_range(text: &str) -> Option<(u64, u64)> {
    let (range, size) = text.strip_prefix("bytes ")?.split_once('/')?;
    let (first, last) = range.split_once('-')?;
    let size = match size {
        "*" => last.parse::<u64>().ok()?.checked_add(1)?,
        size => size.parse().ok()?,
    };
    Some((first.parse().ok()?, size))
}

#[dyn_async]
impl Reader for Download {
    async fn next(&mut self) -> Result<Option<Bytes>, RemoteError> {
        let Some(response) = &mut self.response else {
            return Ok(None);
        };
        let chunk = response.chunk().await?;
        self.position = self
            .position
            .saturating_add(chunk.as_ref().map_or(0, Bytes::len) as u64);
        if chunk.is_none() && self.size.is_none() && !self.is_delimited {
            let unknown = || RemoteError::Protocol("the file has no size, so it may be incomplete".into());
            self.size = Some(
                stat(&response.session, self.url.clone())
                    .await?
                    .size
                    .ok_or_else(unknown)?,
            );
        }
        match self.size {
            Some(size) if self.position > size || chunk.is_none() && self.position < size => {
                Err(wrong_size(size, self.position))
            }
            _ => Ok(chunk),
        }
    }
}

fn wrong_size(size: u64, transferred: u64) -> RemoteError {
    RemoteError::Protocol(Message::new(format!(
        "the file has {size} bytes, but {transferred} were sent or received"
    )))
}

pub(super) struct Upload {
    session: Arc<Session>,
    request: Request,
    size: u64,
    state: UploadState,
}

enum UploadState {
    Buffering(BytesMut),
    Streaming(ChunkedBody),
    Failed(RemoteError),
}

/// A request whose body is being sent.
pub(super) struct ChunkedBody {
    /// `None` ends the body. Closing the channel without it fails the request, so that no server takes a part for the
    /// whole.
    chunks: mpsc::Sender<Option<Bytes>>,
    pub response: BoxFuture<'static, Result<Response, RemoteError>>,
}

impl ChunkedBody {
    async fn start(session: &Arc<Session>, request: &Request) -> Result<Self, RemoteError> {
        // The body cannot be sent twice, so a connection that the server is about to close is not worth the risk.
        let connection = session.reconnect(&request.url).await?;
        Ok(Self::on(session, connection, request.clone()))
    }

    /// Prepares `request`, which starts with the first chunk.
    pub fn on(session: &Arc<Session>, connection: Connection, request: Request) -> Self {
        let (chunks, mut receiver) = mpsc::channel::<Option<Bytes>>(1);
        let frames = stream::poll_fn(move |context| {
            receiver.poll_recv(context).map(|message| match message {
                Some(chunk) => chunk.map(|data| Ok(Frame::data(data))),
                None => Some(Err(io::Error::from(ErrorKind::ConnectionAborted))),
            })
        });
        let body = StreamBody::new(frames).boxed_unsync();
        let response = Box::pin(session.clone().exchange(connection, request, body));
        Self { chunks, response }
    }

    pub async fn send(&mut self, session: &Session, chunk: Option<Bytes>) -> Result<(), RemoteError> {
        let send = async {
            tokio::select! {
                biased;
                response = &mut self.response => Err(match response? {
                    response if response.status.is_success() => {
                        RemoteError::Protocol("the upload was confirmed before it was complete".into())
                    }
                    response => response.into_error().await,
                }),
                Ok(()) = self.chunks.send(chunk) => Ok(()),
            }
        };
        within(session.connector.dialer.timeout, "the server to accept data", send).await
    }
}

impl Upload {
    pub fn new(session: Arc<Session>, request: Request) -> Self {
        Self {
            session,
            request: request.header("content-type", "application/octet-stream"),
            size: 0,
            state: UploadState::Buffering(BytesMut::new()),
        }
    }
}

#[dyn_async]
impl Writer for Upload {
    async fn write(&mut self, mut data: Bytes) -> Result<(), RemoteError> {
        self.size += data.len() as u64;

        // This state remains if the future is dropped.
        let interrupted = UploadState::Failed(RemoteError::Unreachable("the upload was interrupted".into()));
        let state = std::mem::replace(&mut self.state, interrupted);

        let write = async {
            let mut put = match state {
                UploadState::Failed(error) => return Err(error),
                UploadState::Streaming(put) => put,
                UploadState::Buffering(mut buffer) if buffer.len() + data.len() <= MAX_BUFFERED_BYTES => {
                    buffer.extend_from_slice(&data);
                    return Ok(UploadState::Buffering(buffer));
                }
                UploadState::Buffering(buffer) => {
                    let mut put = ChunkedBody::start(&self.session, &self.request).await?;
                    put.send(&self.session, Some(buffer.freeze())).await?;
                    put
                }
            };

            while !data.is_empty() {
                let chunk = data.split_to(data.len().min(MAX_BUFFERED_BYTES));
                put.send(&self.session, Some(chunk)).await?;
            }
            Ok(UploadState::Streaming(put))
        };

        self.state = write.await.unwrap_or_else(UploadState::Failed);
        match &self.state {
            UploadState::Failed(error) => Err(error.clone()),
            _ => Ok(()),
        }
    }

    async fn finish(self: Box<Self>) -> Result<(), RemoteError> {
        let Self {
            session,
            request,
            size,
            state,
        } = *self;
        let mut put = match state {
            UploadState::Failed(error) => return Err(error),
            UploadState::Buffering(buffer) => {
                return session.send(&request.body(buffer.freeze())).await?.confirm().await;
            }
            UploadState::Streaming(put) => put,
        };
        put.send(&session, None).await?;
        let response = within(session.connector.dialer.timeout, "the response", &mut put.response).await?;
        response.confirm().await?;
        // Behind some gateways, a server confirms a chunked upload and stores an empty file. A failed lookup does not
        // contradict the confirmation: the login may be limited to uploads, or the partner has taken the file.
        match stat(&session, request.url).await.map(|attributes| attributes.size) {
            Ok(Some(stored)) if stored != size => Err(wrong_size(stored, size)),
            _ => Ok(()),
        }
    }
}
