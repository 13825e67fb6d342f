//! What a protocol reads from and writes to: the socket, with TLS round it or not.
//!
//! Whose certificate is shown is left to the protocol, which gives the configuration.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::limits::{REFUSED_BYTES_MAX, REFUSED_WAIT};
use super::permit::Counted;
use super::proxy::{ProxyError, V1_SIGNATURE, V2_SIGNATURE};
use super::rejections::{Refusal, Register};

/// How a service's connections are secured before its protocol begins.
#[derive(Debug, Clone)]
pub enum Security {
    /// Not at all, or by the protocol itself.
    Plain,
    /// By TLS, with this configuration.
    Tls(Arc<rustls::ServerConfig>),
}

/// A connection's bytes; `W` is what lies below TLS.
#[derive(Debug)]
pub struct Stream<W = Wire>(Inner<W>);

#[derive(Debug)]
enum Inner<W> {
    Plain(W),
    Tls(Box<Secured<W>>),
}

/// Bytes inside TLS, with the configuration that it was agreed upon by.
#[derive(Debug)]
struct Secured<W> {
    stream: TlsStream<W>,
    config: Arc<rustls::ServerConfig>,
}

impl<W> Stream<W> {
    /// Without TLS.
    pub fn plain(wire: W) -> Self {
        Self(Inner::Plain(wire))
    }

    /// Inside TLS, which was agreed upon by `config`.
    pub fn secured(stream: TlsStream<W>, config: Arc<rustls::ServerConfig>) -> Self {
        Self(Inner::Tls(Box::new(Secured { stream, config })))
    }

    /// The configuration by which TLS was agreed upon; compare it with what a [`TlsSource`](super::TlsSource) gives now
    /// (`Arc::ptr_eq`) to know whether something was changed since.
    pub fn tls_config(&self) -> Option<&Arc<rustls::ServerConfig>> {
        match &self.0 {
            Inner::Plain(_) => None,
            Inner::Tls(secured) => Some(&secured.config),
        }
    }

    /// What lies below TLS, or is read and written itself.
    pub fn wire_mut(&mut self) -> &mut W {
        match &mut self.0 {
            Inner::Plain(wire) => wire,
            Inner::Tls(secured) => secured.stream.get_mut().0,
        }
    }

    /// What TLS agreed upon; `None`: there is none.
    pub fn tls(&self) -> Option<&rustls::ServerConnection> {
        match &self.0 {
            Inner::Plain(_) => None,
            Inner::Tls(secured) => Some(secured.stream.get_ref().1),
        }
    }

    /// The certificates that the client has shown, its own first; none: it has shown none, or there is no TLS. `auth`
    /// says whose they are.
    pub fn client_chain(&self) -> &[rustls_pki_types::CertificateDer<'static>] {
        self.tls().and_then(|tls| tls.peer_certificates()).unwrap_or_default()
    }

    /// Whether the client resumed a session that it had before.
    pub fn is_resumed(&self) -> bool {
        let kind = self.tls().and_then(|tls| tls.handshake_kind());
        matches!(kind, Some(rustls::HandshakeKind::Resumed))
    }
}

impl Stream {
    /// `early` is what was read of the connection already. What follows is looked at until it is clear that it is no
    /// PROXY header: one that comes here is a stranger's, and ends the connection.
    pub(super) fn new(
        socket: TcpStream,
        early: Vec<u8>,
        peer: SocketAddr,
        register: Arc<Register>,
        counted: Counted,
    ) -> Self {
        Self::plain(Wire {
            socket,
            _counted: Some(counted),
            early,
            readers: register.readers.clone(),
            opening: Some(Opening {
                seen: [0; SEEN_MAX],
                length: 0,
                peer,
                register,
            }),
        })
    }

    /// Puts TLS round it, as the server. For services that begin with TLS the listener has done it.
    ///
    /// # Errors
    /// The handshake failed or took longer than `deadline`, or TLS is there already.
    pub async fn secure(self, config: Arc<rustls::ServerConfig>, deadline: Duration) -> Result<Self, Unsecured> {
        self.secure_marked(config, deadline, &[]).await
    }

    /// [`secure`](Self::secure) that leaves `mark` (at most 64 bytes) in the session that the client may resume,
    /// unreadable to it: the configuration's ticketer and session storage find it there.
    ///
    /// # Errors
    /// As [`secure`](Self::secure).
    pub async fn secure_marked(
        self,
        config: Arc<rustls::ServerConfig>,
        deadline: Duration,
        mark: &[u8],
    ) -> Result<Self, Unsecured> {
        let Inner::Plain(wire) = self.0 else {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "TLS has begun already").into());
        };
        let accepting = TlsAcceptor::from(config.clone()).accept_with(wire, |connection| {
            connection.set_resumption_data(mark);
        });
        match tokio::time::timeout(deadline, accepting.into_fallible()).await {
            Ok(Ok(secured)) => Ok(Self::secured(secured, config)),
            Ok(Err((error, wire))) => {
                // What TLS itself refuses was answered with an alert.
                let is_told = error.get_ref().is_some_and(|cause| cause.is::<rustls::Error>());
                let place = if is_told {
                    wire.readers.try_acquire_owned().ok()
                } else {
                    None
                };
                let told = place.map(|place| (wire.socket, place));
                Err(Unsecured { error, told })
            }
            Err(_) => Err(io::Error::new(io::ErrorKind::TimedOut, "the handshake took too long").into()),
        }
    }

    /// The socket below, for its options.
    pub fn socket(&self) -> &TcpStream {
        match &self.0 {
            Inner::Plain(wire) => &wire.socket,
            Inner::Tls(secured) => &secured.stream.get_ref().0.socket,
        }
    }
}

/// A connection that did not get TLS.
#[derive(Debug)]
pub struct Unsecured {
    /// Why.
    pub error: io::Error,
    /// To a client that was told why, and may not have read it yet.
    told: Option<(TcpStream, OwnedSemaphorePermit)>,
}

impl From<io::Error> for Unsecured {
    fn from(error: io::Error) -> Self {
        Self { error, told: None }
    }
}

impl Unsecured {
    /// Ends the connection in order. In TLS 1.3 a client goes on behind its part of the handshake before it learns what
    /// was said to that; closed at once, the connection would be broken for it before it reads the alert.
    pub async fn end(self) {
        let Some((mut socket, _place)) = self.told else { return };
        let ending = async {
            socket.shutdown().await?;
            tokio::io::copy(&mut socket.take(REFUSED_BYTES_MAX), &mut tokio::io::sink()).await
        };
        // Whoever stays has had its time.
        let _ = tokio::time::timeout(REFUSED_WAIT, ending).await;
    }
}

/// Bytes that can be read to two places with one call.
pub trait ReadBeyond: AsyncRead + Unpin {
    /// Reads into `buffer`, and into `beyond` what that has no room for; says how many bytes came there.
    fn poll_read_beyond(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
        beyond: &mut [u8],
    ) -> Poll<io::Result<usize>>;
}

impl ReadBeyond for Stream {
    /// Inside TLS, and as long as the connection's first bytes are looked at, nothing comes beyond.
    fn poll_read_beyond(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
        beyond: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let socket = match &self.0 {
            Inner::Plain(wire) if wire.is_opened() => &wire.socket,
            _ => return Pin::new(self).poll_read(context, buffer).map_ok(|()| 0),
        };
        loop {
            ready!(socket.poll_read_ready(context))?;
            let places = &mut [
                io::IoSliceMut::new(buffer.initialize_unfilled()),
                io::IoSliceMut::new(beyond),
            ];
            match socket.try_read_vectored(places) {
                Ok(read) => {
                    let inside = read.min(buffer.remaining());
                    buffer.advance(inside);
                    return Poll::Ready(Ok(read - inside));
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
        match &mut self.0 {
            Inner::Plain(wire) => Pin::new(wire).poll_read(context, buffer),
            Inner::Tls(secured) => Pin::new(&mut secured.stream).poll_read(context, buffer),
        }
    }
}

impl<W: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Stream<W> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match &mut self.0 {
            Inner::Plain(wire) => Pin::new(wire).poll_write(context, bytes),
            Inner::Tls(secured) => Pin::new(&mut secured.stream).poll_write(context, bytes),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut self.0 {
            Inner::Plain(wire) => Pin::new(wire).poll_write_vectored(context, slices),
            Inner::Tls(secured) => Pin::new(&mut secured.stream).poll_write_vectored(context, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match &self.0 {
            Inner::Plain(wire) => wire.is_write_vectored(),
            Inner::Tls(secured) => secured.stream.is_write_vectored(),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.0 {
            Inner::Plain(wire) => Pin::new(wire).poll_flush(context),
            Inner::Tls(secured) => Pin::new(&mut secured.stream).poll_flush(context),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.0 {
            Inner::Plain(wire) => Pin::new(wire).poll_shutdown(context),
            Inner::Tls(secured) => Pin::new(&mut secured.stream).poll_shutdown(context),
        }
    }
}

/// Whether a connection failed for a stranger's PROXY header: that was counted and recorded where it was read.
pub fn is_strangers_header(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|cause| cause.is::<ProxyError>())
}

/// As many bytes as the longer of the two signatures has.
const SEEN_MAX: usize = 12;

/// The socket, with what was read of it before in front.
#[derive(Debug)]
pub struct Wire {
    socket: TcpStream,
    /// Among all connections, until it ends or is a refused client's that reads why.
    _counted: Option<Counted>,
    early: Vec<u8>,
    opening: Option<Opening>,
    /// Places for clients that got no TLS and read why.
    readers: Arc<Semaphore>,
}

impl Wire {
    /// What comes now is the socket's alone, and nobody looks at it any more.
    fn is_opened(&self) -> bool {
        self.early.is_empty() && self.opening.is_none()
    }
}

/// The first bytes of a connection, looked at for a PROXY header that must not be there.
#[derive(Debug)]
struct Opening {
    seen: [u8; SEEN_MAX],
    length: usize,
    peer: SocketAddr,
    register: Arc<Register>,
}

impl Opening {
    /// `Some`: it is decided, whether there is a header.
    fn look(&mut self, bytes: &[u8]) -> Option<bool> {
        for byte in bytes.iter().take(SEEN_MAX - self.length) {
            self.seen[self.length] = *byte;
            self.length += 1;
        }
        let seen = &self.seen[..self.length];
        if seen.starts_with(V1_SIGNATURE) || seen.starts_with(V2_SIGNATURE) {
            return Some(true);
        }
        let open = V1_SIGNATURE.starts_with(seen) || V2_SIGNATURE.starts_with(seen);
        (!open).then_some(false)
    }
}

impl AsyncRead for Wire {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.is_opened() {
            return Pin::new(&mut this.socket).poll_read(context, buffer);
        }
        let before = buffer.filled().len();
        if this.early.is_empty() {
            ready!(Pin::new(&mut this.socket).poll_read(context, buffer))?;
        } else {
            let length = this.early.len().min(buffer.remaining());
            buffer.put_slice(&this.early[..length]);
            this.early.drain(..length);
        }
        let Some(opening) = &mut this.opening else {
            return Poll::Ready(Ok(()));
        };
        match opening.look(&buffer.filled()[before..]) {
            None => Poll::Ready(Ok(())),
            Some(false) => {
                this.opening = None;
                Poll::Ready(Ok(()))
            }
            Some(true) => {
                let error = ProxyError::Stranger;
                opening.register.refused(opening.peer, &Refusal::Proxy(error));
                this.opening = None;
                this.early.clear();
                buffer.set_filled(before);
                Poll::Ready(Err(io::Error::new(io::ErrorKind::InvalidData, error)))
            }
        }
    }
}

impl AsyncWrite for Wire {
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

    use tokio::net::TcpListener;

    use super::*;

    /// Reads four bytes, and what more there is.
    async fn read(stream: &mut Stream) -> (Vec<u8>, Vec<u8>) {
        let (mut inside, mut beyond) = ([0; 4], [0; 9]);
        let mut buffer = ReadBuf::new(&mut inside);
        let reading = poll_fn(|context| stream.poll_read_beyond(context, &mut buffer, &mut beyond));
        let more = reading.await.unwrap();
        (buffer.filled().to_vec(), beyond[..more].to_vec())
    }

    #[tokio::test]
    async fn who_got_no_tls_and_stays_is_left_after_its_time() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _stays = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let place = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
        let refused = Unsecured {
            error: io::ErrorKind::InvalidData.into(),
            told: Some((listener.accept().await.unwrap().0, place)),
        };
        let ended = tokio::time::timeout(REFUSED_WAIT * 10, refused.end()).await;
        assert!(ended.is_ok(), "it is waited for");
    }

    #[tokio::test]
    async fn what_there_is_no_room_for_comes_beyond_with_the_same_call() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut peer = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut stream = Stream::plain(Wire {
            socket: listener.accept().await.unwrap().0,
            _counted: None,
            early: b"ea".to_vec(),
            opening: None,
            readers: Arc::new(Semaphore::new(1)),
        });
        peer.write_all(b"content").await.unwrap();
        assert_eq!(read(&mut stream).await, (b"ea".to_vec(), Vec::new()));
        assert_eq!(read(&mut stream).await, (b"cont".to_vec(), b"ent".to_vec()));
        drop(peer);
        assert_eq!(read(&mut stream).await, (Vec::new(), Vec::new()));
    }
}
