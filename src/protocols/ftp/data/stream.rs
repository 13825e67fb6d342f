//! The socket layer of a data connection, below TLS: read buffering, deferred writes and progress tracking.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use argosy_net::Socket;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::limits::{INITIAL_READ_BUFFER_BYTES, TRANSFER_CHUNK_BYTES};

/// Tracks how many bytes a transfer has moved and whether it is waiting for the peer.
#[derive(Debug, Default)]
pub struct TransferProgress {
    bytes: AtomicU64,
    waiting: AtomicBool,
}

impl TransferProgress {
    /// Returns the number of bytes that have passed through the socket, including TLS overhead.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Returns whether the transfer is waiting for the peer.
    pub fn is_waiting(&self) -> bool {
        self.waiting.load(Ordering::Relaxed)
    }

    /// Records the result of a socket operation: the number of bytes moved, or `None` if it would block.
    pub fn record(&self, moved: Option<usize>) {
        match moved {
            Some(bytes) => {
                self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
                self.waiting.store(false, Ordering::Relaxed);
            }
            None => self.waiting.store(true, Ordering::Relaxed),
        }
    }
}

/// Determines when written data is sent to the socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SendPolicy {
    /// Send immediately.
    Immediate,
    /// Send before the next read from the socket, because the client needs the data in order to respond.
    BeforeRead,
    /// Send when the connection is shut down.
    OnShutdown,
}

/// The socket of a data connection, with optional read and write buffering.
#[derive(Debug)]
pub struct BufferedSocket {
    socket: Socket,
    /// Received data. The range `consumed..filled` has not been returned to the caller yet.
    read_buffer: Vec<u8>,
    consumed: usize,
    filled: usize,
    /// Fill `read_buffer` with large reads, because the layer above (TLS) issues small ones.
    buffer_reads: bool,
    /// Data that has been written but not sent yet.
    unsent: Vec<u8>,
    /// Determines when written data is sent.
    pub send_policy: SendPolicy,
    progress: Arc<TransferProgress>,
}

impl AsRef<Socket> for BufferedSocket {
    fn as_ref(&self) -> &Socket {
        &self.socket
    }
}

impl BufferedSocket {
    /// Wraps `socket`. `prefetched` is data already read from it. Set `buffer_reads` if the caller issues small reads.
    pub fn new(socket: Socket, prefetched: Vec<u8>, progress: Arc<TransferProgress>, buffer_reads: bool) -> Self {
        let filled = prefetched.len();
        Self {
            socket,
            read_buffer: prefetched,
            consumed: 0,
            filled,
            buffer_reads,
            unsent: Vec::new(),
            send_policy: SendPolicy::Immediate,
            progress,
        }
    }

    fn poll_unsent(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            let polled = Pin::new(&mut self.socket).poll_write(context, &self.unsent);
            self.progress.record(bytes_written(&polled));
            let sent = ready!(polled)?;
            self.unsent.drain(..sent);
        }
        Poll::Ready(Ok(()))
    }

    fn poll_socket(
        socket: &mut Socket,
        progress: &TransferProgress,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        // The server sends nothing during an upload, so its ACKs would be delayed by 40 ms. That stalls the end of a
        // small file, which clients send only after the earlier data is acknowledged. The kernel resets TCP_QUICKACK,
        // so set it before every read.
        argosy_util::os::acknowledge_at_once(socket.tcp());
        let polled = Pin::new(socket).poll_read(context, buffer);
        progress.record(polled.is_ready().then(|| buffer.filled().len() - before));
        polled
    }
}

impl AsyncRead for BufferedSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.consumed == this.filled {
            if this.send_policy == SendPolicy::BeforeRead {
                ready!(this.poll_unsent(context))?;
                ready!(Pin::new(&mut this.socket).poll_flush(context))?;
            }

            if !this.buffer_reads || buffer.remaining() >= TRANSFER_CHUNK_BYTES {
                return Self::poll_socket(&mut this.socket, &this.progress, context, buffer);
            }

            // Start small, which is enough for a handshake or a small file, and grow once a read fills the buffer.
            if this.read_buffer.len() < INITIAL_READ_BUFFER_BYTES {
                this.read_buffer.resize(INITIAL_READ_BUFFER_BYTES, 0);
            } else if this.filled == this.read_buffer.len() && this.read_buffer.len() < TRANSFER_CHUNK_BYTES {
                this.read_buffer.resize(TRANSFER_CHUNK_BYTES, 0);
            }

            let mut read_buf = ReadBuf::new(&mut this.read_buffer);
            ready!(Self::poll_socket(
                &mut this.socket,
                &this.progress,
                context,
                &mut read_buf
            ))?;
            this.filled = read_buf.filled().len();
            this.consumed = 0;
        }

        let length = (this.filled - this.consumed).min(buffer.remaining());
        buffer.put_slice(&this.read_buffer[this.consumed..this.consumed + length]);
        this.consumed += length;
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for BufferedSocket {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        if this.send_policy != SendPolicy::Immediate {
            this.unsent.extend_from_slice(bytes);
            return Poll::Ready(Ok(bytes.len()));
        }
        ready!(this.poll_unsent(context))?;
        let polled = Pin::new(&mut this.socket).poll_write(context, bytes);
        this.progress.record(bytes_written(&polled));
        polled
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = &mut *self;
        if this.send_policy != SendPolicy::Immediate {
            let before = this.unsent.len();
            for slice in slices {
                this.unsent.extend_from_slice(slice);
            }
            return Poll::Ready(Ok(this.unsent.len() - before));
        }
        ready!(this.poll_unsent(context))?;
        let polled = Pin::new(&mut this.socket).poll_write_vectored(context, slices);
        this.progress.record(bytes_written(&polled));
        polled
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.send_policy == SendPolicy::Immediate {
            ready!(self.poll_unsent(context))?;
        }
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_unsent(context))?;
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

fn bytes_written(polled: &Poll<io::Result<usize>>) -> Option<usize> {
    match polled {
        Poll::Pending => None,
        Poll::Ready(Ok(bytes)) => Some(*bytes),
        Poll::Ready(Err(_)) => Some(0),
    }
}

/// A data connection. With TLS, EOF without close_notify is a read error.
pub type DataStream = argosy_net::Stream<BufferedSocket>;
