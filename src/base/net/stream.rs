//! The byte stream of a connection, with or without TLS.
//!
//! The protocol supplies the TLS configuration and so chooses the server certificate.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::bulk::{BulkReader, BulkTransfers};
use super::limits::{LINGER_TIMEOUT, MAX_LINGER_BYTES, ORDERLY_CLOSE_TIMEOUT};
use super::permit::ConnectionGuard;
use super::proxy::{ProxyError, V1_SIGNATURE, V2_SIGNATURE};
use super::rejections::{ConnectionRecorder, RejectReason};
use super::socket::Socket;
use super::state::ConnectionState;

/// How a service secures connections before its protocol starts.
#[derive(Debug, Clone)]
pub enum Security {
    /// No TLS at this stage. The protocol may negotiate its own encryption.
    Plain,
    /// Implicit TLS with this configuration.
    Tls(Arc<rustls::ServerConfig>),
}

/// A plain or TLS stream over the transport `W`.
#[derive(Debug)]
pub struct Stream<W = TcpTransport> {
    inner: Inner<W>,
    /// Set for an accepted connection until the peer has sent data.
    state: Option<Arc<ConnectionState>>,
}

#[derive(Debug)]
enum Inner<W> {
    Plain(W),
    Tls(Box<Secured<W>>),
}

/// A TLS stream and the configuration that its handshake used.
#[derive(Debug)]
struct Secured<W> {
    stream: TlsStream<W>,
    config: Arc<rustls::ServerConfig>,
}

impl<W> Stream<W> {
    /// Wraps a transport without TLS.
    pub fn plain(transport: W) -> Self {
        Self {
            inner: Inner::Plain(transport),
            state: None,
        }
    }

    /// Wraps a TLS stream whose handshake used `config`.
    pub fn secured(stream: TlsStream<W>, config: Arc<rustls::ServerConfig>) -> Self {
        Self {
            inner: Inner::Tls(Box::new(Secured { stream, config })),
            state: None,
        }
    }

    /// Returns the configuration that the handshake used. To detect a change since then, compare it with the current
    /// result of a [`TlsSource`](super::TlsSource) using `Arc::ptr_eq`.
    pub fn tls_config(&self) -> Option<&Arc<rustls::ServerConfig>> {
        match &self.inner {
            Inner::Plain(_) => None,
            Inner::Tls(secured) => Some(&secured.config),
        }
    }

    /// Returns the underlying transport.
    pub fn transport_mut(&mut self) -> &mut W {
        match &mut self.inner {
            Inner::Plain(transport) => transport,
            Inner::Tls(secured) => secured.stream.get_mut().0,
        }
    }

    /// Returns the TLS connection state, or `None` without TLS.
    pub fn tls(&self) -> Option<&rustls::ServerConnection> {
        match &self.inner {
            Inner::Plain(_) => None,
            Inner::Tls(secured) => Some(secured.stream.get_ref().1),
        }
    }

    /// Returns the certificate chain that the client presented, leaf first. Empty if it presented none or there is no
    /// TLS.
    ///
    /// `argosy-auth` maps the chain to an account.
    pub fn client_chain(&self) -> &[rustls_pki_types::CertificateDer<'static>] {
        self.tls().and_then(|tls| tls.peer_certificates()).unwrap_or_default()
    }

    /// Returns `true` if the client resumed an earlier TLS session.
    pub fn is_resumed(&self) -> bool {
        let kind = self.tls().and_then(|tls| tls.handshake_kind());
        matches!(kind, Some(rustls::HandshakeKind::Resumed))
    }

    /// Passes on the result of an I/O operation, noting whether it shows that the peer has disconnected.
    fn observe<T>(&self, result: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if let (Some(state), Poll::Ready(Err(error))) = (&self.state, &result)
            && (is_reset(error) || error.kind() == io::ErrorKind::UnexpectedEof)
        {
            state.set_disconnected();
        }
        result
    }
}

impl Stream {
    /// Wraps an accepted socket. `buffered` holds the bytes that have already been read from it.
    ///
    /// The first bytes are checked for a PROXY signature. A header at this point is untrusted and fails the connection.
    pub(super) fn new(
        socket: Socket,
        buffered: Vec<u8>,
        peer: SocketAddr,
        recorder: Arc<ConnectionRecorder>,
        guard: Option<ConnectionGuard>,
        state: Option<Arc<ConnectionState>>,
    ) -> Self {
        let inner = Inner::Plain(TcpTransport {
            socket,
            _guard: guard,
            buffered,
            bulk: None,
            linger_permits: recorder.linger_permits.clone(),
            detector: Some(ProxyHeaderDetector {
                prefix: [0; MAX_SIGNATURE_LEN],
                length: 0,
                peer,
                recorder,
            }),
        });
        Self { inner, state }
    }

    /// Performs the server side of a TLS handshake. For services with implicit TLS the listener has already done this.
    ///
    /// # Errors
    /// Fails if the handshake fails or takes longer than `timeout`, or if TLS is already active.
    pub async fn accept_tls(
        self,
        config: Arc<rustls::ServerConfig>,
        timeout: Duration,
    ) -> Result<Self, HandshakeError> {
        self.accept_tls_with_resumption_data(config, timeout, &[]).await
    }

    /// Like [`accept_tls`](Self::accept_tls), and stores `resumption_data` (at most 64 bytes) in the resumable session.
    /// The client cannot read the data, but the configuration's ticketer and session storage can.
    ///
    /// # Errors
    /// See [`accept_tls`](Self::accept_tls).
    pub async fn accept_tls_with_resumption_data(
        self,
        config: Arc<rustls::ServerConfig>,
        timeout: Duration,
        resumption_data: &[u8],
    ) -> Result<Self, HandshakeError> {
        let Inner::Plain(transport) = self.inner else {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "TLS is already active").into());
        };

        let handshake = TlsAcceptor::from(config.clone()).accept_with(transport, |connection| {
            connection.set_resumption_data(resumption_data);
        });
        match tokio::time::timeout(timeout, handshake.into_fallible()).await {
            Ok(Ok(secured)) => Ok(Self {
                state: self.state,
                ..Self::secured(secured, config)
            }),
            Ok(Err((error, transport))) => {
                // A probe closes before the handshake, or resets the connection once the server has answered. A client
                // that closes in the middle of the handshake has probably rejected the certificate.
                let is_silent = transport.detector.as_ref().is_some_and(|detector| detector.length == 0);
                if let Some(state) = self.state
                    && (is_silent || is_reset(&error))
                {
                    state.set_disconnected();
                }

                // rustls sends an alert for the errors that it detects.
                let alert_sent = error.get_ref().is_some_and(|cause| cause.is::<rustls::Error>());
                let permit = if alert_sent {
                    transport.linger_permits.try_acquire_owned().ok()
                } else {
                    None
                };
                let lingering = permit.map(|permit| (transport.socket, permit));
                Err(HandshakeError { error, lingering })
            }
            Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "handshake timed out").into()),
        }
    }

    /// Returns the handle through which the protocol announces uploads, so that they are read in batches.
    pub fn bulk_transfers(&mut self) -> Arc<BulkTransfers> {
        self.transport_mut().bulk.get_or_insert_default().transfers.clone()
    }

    /// Returns the underlying socket.
    pub fn socket(&self) -> &Socket {
        match &self.inner {
            Inner::Plain(transport) => &transport.socket,
            Inner::Tls(secured) => &secured.stream.get_ref().0.socket,
        }
    }
}

impl<W: AsyncRead + AsyncWrite + AsRef<Socket> + Unpin> Stream<W> {
    /// Waits until the peer closes the connection, and returns whether it had read everything. Otherwise its system
    /// resets the connection (RFC 1122, section 4.2.2.13). Sends nothing, because that would cause a reset too.
    pub async fn wait_for_orderly_close(&mut self) -> bool {
        let read = async {
            tokio::io::copy(self, &mut tokio::io::sink())
                .await
                .map_err(|error| error.kind())
        };
        // Many clients close without TLS's close_notify.
        if !matches!(
            tokio::time::timeout(ORDERLY_CLOSE_TIMEOUT, read).await,
            Ok(Ok(_) | Err(io::ErrorKind::UnexpectedEof))
        ) {
            return false;
        }
        let socket: &Socket = (*self.transport_mut()).as_ref();
        !socket.is_reset_after_eof().await
    }
}

impl AsRef<Socket> for TcpTransport {
    fn as_ref(&self) -> &Socket {
        &self.socket
    }
}

/// A failed TLS handshake.
#[derive(Debug)]
pub struct HandshakeError {
    /// The cause of the failure.
    pub error: io::Error,
    /// The socket of a client that was sent an alert and may not have read it yet.
    lingering: Option<(Socket, OwnedSemaphorePermit)>,
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        Self { error, lingering: None }
    }
}

impl HandshakeError {
    /// Closes the connection gracefully.
    ///
    /// A TLS 1.3 client sends data after its last handshake message without waiting for the server's response. Closing
    /// immediately would reset the connection before the client reads the alert.
    pub async fn close(self) {
        let Some((mut socket, _permit)) = self.lingering else {
            return;
        };
        let linger = async {
            socket.shutdown().await?;
            tokio::io::copy(&mut socket.take(MAX_LINGER_BYTES), &mut tokio::io::sink()).await
        };
        // A client that is still connected after the timeout has had enough time to read the alert.
        let _ = tokio::time::timeout(LINGER_TIMEOUT, linger).await;
    }
}

/// A reader that can fill two buffers with one call.
pub trait ReadWithOverflow: AsyncRead + Unpin {
    /// Reads into `buffer`, and into `overflow` once `buffer` is full. Returns the number of bytes placed in
    /// `overflow`.
    fn poll_read_with_overflow(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
        overflow: &mut [u8],
    ) -> Poll<io::Result<usize>>;
}

impl ReadWithOverflow for Stream {
    /// Leaves `overflow` unused with TLS, and while the first bytes are still buffered or being checked for a PROXY
    /// header.
    fn poll_read_with_overflow(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
        overflow: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let socket = match &self.inner {
            Inner::Plain(transport) if transport.is_passthrough() && transport.bulk.is_none() => {
                transport.socket.direct()
            }
            _ => None,
        };
        let Some(socket) = socket else {
            return Pin::new(self).poll_read(context, buffer).map_ok(|()| 0);
        };

        loop {
            ready!(socket.poll_read_ready(context))?;
            let slices = &mut [
                io::IoSliceMut::new(buffer.initialize_unfilled()),
                io::IoSliceMut::new(overflow),
            ];
            match socket.try_read_vectored(slices) {
                Ok(read) => {
                    let in_buffer = read.min(buffer.remaining());
                    buffer.advance(in_buffer);
                    return Poll::Ready(Ok(read - in_buffer));
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
    }
}

impl<W: AsyncRead + AsyncWrite + Unpin> AsyncRead for Stream<W> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let capacity = buffer.remaining();
        let result = match &mut self.inner {
            Inner::Plain(transport) => Pin::new(transport).poll_read(context, buffer),
            Inner::Tls(secured) => Pin::new(&mut secured.stream).poll_read(context, buffer),
        };
        if let (Some(state), Poll::Ready(Ok(()))) = (&self.state, &result) {
            if buffer.remaining() < capacity {
                state.set_sent();
                self.state = None;
            } else if capacity > 0 {
                state.set_disconnected();
            }
        }
        self.observe(result)
    }
}

impl<W: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Stream<W> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let result = match &mut self.inner {
            Inner::Plain(transport) => Pin::new(transport).poll_write(context, bytes),
            Inner::Tls(secured) => Pin::new(&mut secured.stream).poll_write(context, bytes),
        };
        self.observe(result)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let result = match &mut self.inner {
            Inner::Plain(transport) => Pin::new(transport).poll_write_vectored(context, slices),
            Inner::Tls(secured) => Pin::new(&mut secured.stream).poll_write_vectored(context, slices),
        };
        self.observe(result)
    }

    fn is_write_vectored(&self) -> bool {
        match &self.inner {
            Inner::Plain(transport) => transport.is_write_vectored(),
            Inner::Tls(secured) => secured.stream.is_write_vectored(),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = match &mut self.inner {
            Inner::Plain(transport) => Pin::new(transport).poll_flush(context),
            Inner::Tls(secured) => Pin::new(&mut secured.stream).poll_flush(context),
        };
        self.observe(result)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.inner {
            Inner::Plain(transport) => Pin::new(transport).poll_shutdown(context),
            Inner::Tls(secured) => Pin::new(&mut secured.stream).poll_shutdown(context),
        }
    }
}

/// Returns `true` if `error` was caused by an untrusted PROXY header. The stream has already counted and recorded that
/// rejection.
pub fn is_untrusted_proxy_header(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<ProxyError>())
}

fn is_reset(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe)
}

/// The length of the longer of the two PROXY signatures.
const MAX_SIGNATURE_LEN: usize = 12;

/// A socket, preceded by the bytes that have already been read from it.
#[derive(Debug)]
pub struct TcpTransport {
    socket: Socket,
    /// Counts the connection towards the listener's limits until it closes or starts lingering after a failed
    /// handshake.
    _guard: Option<ConnectionGuard>,
    buffered: Vec<u8>,
    bulk: Option<Box<BulkReader>>,
    detector: Option<ProxyHeaderDetector>,
    /// Limits the connections that linger after a failed TLS handshake so that the client can read the alert.
    linger_permits: Arc<Semaphore>,
}

impl TcpTransport {
    /// Returns `true` if the bytes in `buffered` have been consumed and the check for a PROXY header is complete.
    fn is_passthrough(&self) -> bool {
        self.buffered.is_empty() && self.detector.is_none()
    }
}

/// Detects an unexpected PROXY header in the first bytes of a connection.
#[derive(Debug)]
struct ProxyHeaderDetector {
    prefix: [u8; MAX_SIGNATURE_LEN],
    length: usize,
    peer: SocketAddr,
    recorder: Arc<ConnectionRecorder>,
}

impl ProxyHeaderDetector {
    /// Inspects the next bytes. Returns whether the connection starts with a PROXY signature, or `None` if more bytes
    /// are needed to decide.
    fn feed(&mut self, bytes: &[u8]) -> Option<bool> {
        for byte in bytes.iter().take(MAX_SIGNATURE_LEN - self.length) {
            self.prefix[self.length] = *byte;
            self.length += 1;
        }
        let prefix = &self.prefix[..self.length];
        if prefix.starts_with(V1_SIGNATURE) || prefix.starts_with(V2_SIGNATURE) {
            return Some(true);
        }
        let undecided = V1_SIGNATURE.starts_with(prefix) || V2_SIGNATURE.starts_with(prefix);
        (!undecided).then_some(false)
    }
}

impl AsyncRead for TcpTransport {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.is_passthrough() {
            return match (&mut this.bulk, &mut this.socket) {
                (Some(bulk), Socket::Direct(socket)) => bulk.poll_read(socket, context, buffer),
                (_, socket) => Pin::new(socket).poll_read(context, buffer),
            };
        }

        let before = buffer.filled().len();
        if this.buffered.is_empty() {
            ready!(Pin::new(&mut this.socket).poll_read(context, buffer))?;
        } else {
            let length = this.buffered.len().min(buffer.remaining());
            buffer.put_slice(&this.buffered[..length]);
            this.buffered.drain(..length);
        }

        let Some(detector) = &mut this.detector else {
            return Poll::Ready(Ok(()));
        };
        match detector.feed(&buffer.filled()[before..]) {
            None => Poll::Ready(Ok(())),
            Some(false) => {
                this.detector = None;
                Poll::Ready(Ok(()))
            }
            Some(true) => {
                let error = ProxyError::Untrusted;
                detector
                    .recorder
                    .record_rejected(detector.peer, &RejectReason::Proxy(error));
                this.detector = None;
                this.buffered.clear();
                buffer.set_filled(before);
                Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, error)))
            }
        }
    }
}

impl AsyncWrite for TcpTransport {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// Reads once and returns the contents of a four-byte buffer and of the overflow buffer.
    async fn read(stream: &mut Stream) -> (Vec<u8>, Vec<u8>) {
        let mut in_buffer = [0; 4];
        let mut overflow = [0; 9];
        let mut buffer = ReadBuf::new(&mut in_buffer);
        let reading = poll_fn(|context| stream.poll_read_with_overflow(context, &mut buffer, &mut overflow));
        let overflow_len = reading.await.unwrap();
        (buffer.filled().to_vec(), overflow[..overflow_len].to_vec())
    }

    #[tokio::test]
    async fn lingering_connection_closes_after_timeout() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
        let failure = HandshakeError {
            error: io::ErrorKind::InvalidData.into(),
            lingering: Some((Socket::Direct(listener.accept().await.unwrap().0), permit)),
        };
        let closed = tokio::time::timeout(LINGER_TIMEOUT * 10, failure.close()).await;
        assert!(closed.is_ok(), "close waited for the client beyond the timeout");
    }

    #[tokio::test]
    async fn single_read_fills_overflow_buffer() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut stream = Stream::plain(TcpTransport {
            socket: Socket::Direct(listener.accept().await.unwrap().0),
            _guard: None,
            buffered: b"ea".to_vec(),
            bulk: None,
            detector: None,
            linger_permits: Arc::new(Semaphore::new(1)),
        });
        peer.write_all(b"content").await.unwrap();
        assert_eq!(read(&mut stream).await, (b"ea".to_vec(), Vec::new()));
        assert_eq!(read(&mut stream).await, (b"cont".to_vec(), b"ent".to_vec()));
        drop(peer);
        assert_eq!(read(&mut stream).await, (Vec::new(), Vec::new()));
    }
}
