//! The HTTP/1.1 client for partners' servers, which are reached through a [`Dialer`].
//!
//! Unlike [`outbound`](crate::outbound), it follows no redirect and repeats nothing, so the caller knows whether a request
//! may have arrived.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::header::{HOST, USER_AGENT};
use http::{Method, Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use rustls::{ClientConfig, ClientConnection};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::AbortHandle;

use crate::Socket;
use crate::dial::{self, Dialer, Stream};

/// The body of a request.
pub type Body = UnsyncBoxBody<Bytes, io::Error>;

/// How a connection is secured.
pub struct Tls<'a> {
    /// The trusted CAs and the client certificate.
    pub config: Arc<ClientConfig>,
    /// The name for which the server's certificate must be valid.
    pub host: &'a str,
    /// Is called with the session after the handshake.
    pub on_handshake: &'a (dyn Fn(&ClientConnection) + Sync),
}

/// Why a connection could not be opened. No request has been sent.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum OpenError {
    #[error("the TLS handshake timed out")]
    TlsTimeout,
    #[error(transparent)]
    Tls(io::Error),
    #[error(transparent)]
    Http(hyper::Error),
}

/// An open connection. Dropping it closes the socket, also while the body of a response is being read.
pub struct Connection {
    sender: SendRequest<Body>,
    task: AbortHandle,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Connection {
    /// Starts HTTP on a socket that `dialer` has connected, within the timeout of that.
    pub async fn open(dialer: &Dialer, socket: Socket, tls: Option<Tls<'_>>) -> Result<Self, OpenError> {
        let stream: Box<dyn Stream> = match tls {
            Some(tls) => {
                let connector = tls.config.into();
                let handshake = dial::start_tls(&connector, tls.host, socket);
                let finished = tokio::time::timeout(dialer.timeout, handshake).await;
                let stream = finished.map_err(|_| OpenError::TlsTimeout)?.map_err(OpenError::Tls)?;
                (tls.on_handshake)(stream.get_ref().1);
                Box::new(stream)
            }
            None => Box::new(socket),
        };
        // Some servers compare the case of header names, and some fold long headers.
        let handshake = http1::Builder::new()
            .title_case_headers(true)
            .allow_obsolete_multiline_headers_in_responses(true)
            .handshake(TokioIo::new(ReplyFirst(stream)));
        let (sender, driver) = handshake.await.map_err(OpenError::Http)?;
        let task = tokio::spawn(driver).abort_handle();
        Ok(Self { sender, task })
    }

    /// Waits until another request can be sent. Returns `false` if the connection has been closed.
    pub async fn is_ready(&mut self) -> bool {
        self.sender.ready().await.is_ok()
    }

    /// Sends `request` and waits, without a time limit, for the head of the response.
    ///
    /// # Errors
    /// After any failure, the request may have arrived.
    pub async fn send(&mut self, request: Request<Body>) -> Result<Response<Incoming>, hyper::Error> {
        self.sender.send_request(request).await
    }
}

/// A stream whose writes stall once the server has closed it, so that reading ends the request. A server that refuses a large
/// body responds and closes at once, and a failed write would hide that response.
struct ReplyFirst(Box<dyn Stream>);

fn stall_if_closed<T>(result: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
    use io::ErrorKind::{BrokenPipe, ConnectionReset};

    match result {
        Poll::Ready(Err(error)) if matches!(error.kind(), BrokenPipe | ConnectionReset) => Poll::Pending,
        result => result,
    }
}

impl AsyncRead for ReplyFirst {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for ReplyFirst {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        stall_if_closed(Pin::new(&mut self.0).poll_write(context, data))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        stall_if_closed(Pin::new(&mut self.0).poll_write_vectored(context, data))
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        stall_if_closed(Pin::new(&mut self.0).poll_flush(context))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}

/// Starts a request for `target`, which is a path and a query, with the headers that every request has.
pub fn request(method: Method, authority: &str, target: &str) -> http::request::Builder {
    Request::builder()
        .method(method)
        .uri(target)
        .header(HOST, authority)
        .header(USER_AGENT, concat!("argosy/", env!("CARGO_PKG_VERSION")))
}
