//! A connection to a client or a server: directly, or through a tunnel to a gateway.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use argosy_util::os::PEER_LASTS_UNTIL_ACKNOWLEDGED;
use bytes::{Buf, Bytes};
use rustix::io::Errno;
use rustix::net::{RecvFlags, sockopt};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsStream;

use crate::gateway::Gateway;
use crate::limits::{ORDERLY_CLOSE_TIMEOUT, RESET_DELAY, TUNNEL_READ_BYTES};

/// A byte stream that behaves like TCP, except that writes must be flushed.
#[derive(Debug)]
pub enum Socket {
    /// A TCP connection to the peer itself.
    Direct(TcpStream),
    /// A connection that a gateway relays.
    Relayed(Box<Relayed>),
}

/// A connection that a gateway relays.
#[derive(Debug)]
pub struct Relayed {
    /// The connection to the gateway.
    pub tunnel: Tunnel,
    /// The gateway.
    pub gateway: Arc<dyn Gateway>,
    /// The address of the client or server, according to the gateway.
    pub peer: SocketAddr,
}

impl Socket {
    /// Returns the TCP connection to the peer or the gateway, for access to socket options.
    pub fn tcp(&self) -> &TcpStream {
        match self {
            Self::Direct(socket) => socket,
            Self::Relayed(relayed) => relayed.tunnel.tcp(),
        }
    }

    /// Returns the TCP connection if it carries the peer's bytes as they are.
    pub fn direct(&self) -> Option<&TcpStream> {
        match self {
            Self::Direct(socket) => Some(socket),
            Self::Relayed(_) => None,
        }
    }

    /// Returns the gateway that relays the connection.
    pub fn gateway(&self) -> Option<&Arc<dyn Gateway>> {
        match self {
            Self::Direct(_) => None,
            Self::Relayed(relayed) => Some(&relayed.gateway),
        }
    }

    /// Returns the address of the peer.
    pub fn peer_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Self::Direct(socket) => socket.peer_addr(),
            Self::Relayed(relayed) => Ok(relayed.peer),
        }
    }

    /// Returns whether input or EOF is pending. Asks the kernel, because the runtime may not have seen it yet.
    pub fn has_pending_input(&self) -> bool {
        let peeked = rustix::net::recv(self.tcp(), &mut [0][..], RecvFlags::DONTWAIT | RecvFlags::PEEK);
        !matches!(peeked, Err(Errno::AGAIN)) || matches!(self, Self::Relayed(relayed) if relayed.tunnel.has_buffered())
    }

    /// Waits until the peer sends data or disconnects, and returns whether it has sent any. Consumes nothing.
    pub(crate) async fn sends_data(&mut self) -> bool {
        match self {
            Self::Direct(socket) => matches!(socket.peek(&mut [0]).await, Ok(1..)),
            Self::Relayed(relayed) => relayed.tunnel.0.fill_buf().await.is_ok_and(|data| !data.is_empty()),
        }
    }

    /// After EOF, returns whether the peer resets the connection because data was still on its way.
    pub(crate) async fn is_reset_after_eof(&self) -> bool {
        match self {
            // A socket has no peer once both sides are done.
            Self::Direct(socket) if !PEER_LASTS_UNTIL_ACKNOWLEDGED || socket.peer_addr().is_ok() => {
                sleep(RESET_DELAY).await
            }
            Self::Direct(_) => {}
            Self::Relayed(_) => return matches!(timeout(RESET_DELAY, self.tcp().peek(&mut [0])).await, Ok(Err(_))),
        }
        !matches!(self.tcp().take_error(), Ok(None))
    }

    fn writer(&mut self) -> Pin<&mut (dyn AsyncWrite + Unpin)> {
        match self {
            Self::Direct(socket) => Pin::new(socket),
            Self::Relayed(relayed) => Pin::new(&mut relayed.tunnel.0),
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Direct(socket) => Pin::new(socket).poll_read(context, buffer),
            // A client may close TLS without `close_notify`. The loss of a gateway must not look like that.
            Self::Relayed(relayed) => Pin::new(&mut relayed.tunnel.0)
                .poll_read(context, buffer)
                .map_err(|error| match error.kind() {
                    io::ErrorKind::UnexpectedEof => io::ErrorKind::ConnectionReset.into(),
                    _ => error,
                }),
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().writer().poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().writer().poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().writer().poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.get_mut().writer().poll_shutdown(context)
    }
}

/// A TLS connection between a node and a gateway, which stands for one TCP connection.
///
/// `close_notify` stands for the end of the data, and a FIN for the close of the socket. Anything else is a reset, so a
/// failure never looks like the end of a file.
#[derive(Debug)]
pub struct Tunnel(pub TlsStream<TunnelTransport>);

impl Tunnel {
    /// Returns the TCP connection.
    pub fn tcp(&self) -> &Arc<TcpStream> {
        &self.0.get_ref().0.socket
    }

    fn has_buffered(&self) -> bool {
        let (transport, tls) = self.0.get_ref();
        !transport.unread.is_empty() || !tls.wants_read()
    }
}

impl Drop for Tunnel {
    /// Ends the data as the close of a TCP socket would, unless `SO_LINGER` asks for a reset.
    fn drop(&mut self) {
        let (transport, tls) = self.0.get_mut();
        if !matches!(sockopt::socket_linger(&*transport.socket), Ok(None)) {
            return;
        }
        // An unread `close_notify` would turn the close into a reset, which discards what has not been sent yet.
        let _ = rustix::net::recv(&*transport.socket, &mut [0; 64][..], RecvFlags::DONTWAIT);
        tls.send_close_notify();
        let mut transport = TunnelTransport::new(transport.socket.clone());
        let mut rest = Vec::new();
        let _ = match &mut self.0 {
            TlsStream::Client(stream) => write_all_tls(stream.get_mut().1, &mut rest),
            TlsStream::Server(stream) => write_all_tls(stream.get_mut().1, &mut rest),
        };
        rest.drain(..transport.socket.try_write(&rest).unwrap_or(0));
        if let Some(runtime) = Handle::try_current().ok()
            && !rest.is_empty()
        {
            runtime.spawn(async move { timeout(ORDERLY_CLOSE_TIMEOUT, transport.write_all(&rest)).await });
        }
    }
}

fn write_all_tls<D>(tls: &mut rustls::ConnectionCommon<D>, output: &mut Vec<u8>) -> io::Result<()> {
    while tls.wants_write() {
        tls.write_tls(output)?;
    }
    Ok(())
}

/// The socket of a [`Tunnel`]. It reads ahead, because rustls reads 4 KiB at a time, and holds no buffer while it is idle.
#[derive(Debug)]
pub struct TunnelTransport {
    socket: Arc<TcpStream>,
    unread: Bytes,
}

impl TunnelTransport {
    /// Wraps a socket. Others may keep a reference, to shut it down or to watch for its close.
    pub fn new(socket: Arc<TcpStream>) -> Self {
        Self {
            socket,
            unread: Bytes::new(),
        }
    }
}

impl AsyncRead for TunnelTransport {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.unread.is_empty() {
            ready!(self.socket.poll_read_ready(context))?;
            let mut batch = Vec::with_capacity(TUNNEL_READ_BYTES);
            match self.socket.try_read_buf(&mut batch) {
                Ok(0) => break,
                Ok(_) => self.unread = batch.into(),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Poll::Ready(Err(error)),
            }
        }
        let length = self.unread.len().min(buffer.remaining());
        buffer.put_slice(&self.unread[..length]);
        self.unread.advance(length);
        if self.unread.is_empty() {
            self.unread = Bytes::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for TunnelTransport {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.socket.poll_write_ready(context))?;
            match self.socket.try_write_vectored(slices) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return Poll::Ready(result),
            }
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    /// Sends no FIN, which would stand for the close of the socket.
    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
