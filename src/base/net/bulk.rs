//! Receives uploads with few system calls and wake-ups, without giving a buffer to connections that do not upload.
//!
//! rustls and h2 read at most one record or frame per system call, and a client such as curl sends one record at a
//! time, each of which wakes the receiver. During an upload, the socket is therefore read in batches, and the kernel
//! reports it as readable only once a batch has arrived.

use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep, sleep};

use crate::limits::{MAX_BATCH_DELAY, MIN_DIRECT_READ_BYTES, READ_BATCH_BYTES};
use crate::os::set_receive_watermark;

/// The uploads in progress on one connection.
#[derive(Debug, Default)]
pub struct BulkTransfers {
    count: AtomicUsize,
    expected_bytes: AtomicU64,
}

impl BulkTransfers {
    /// Enables batched reads until the result is dropped. They use [`READ_BATCH_BYTES`] of memory, so the peer must be
    /// authenticated.
    pub fn start(&self) -> BulkTransfer<'_> {
        self.count.fetch_add(1, Ordering::Relaxed);
        BulkTransfer(self)
    }

    /// Returns `true` if an upload is in progress.
    fn is_active(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0
    }

    /// Returns `true` if a whole batch is still to come. The margin covers data that the layers above have buffered.
    fn expects_batch(&self) -> bool {
        self.expected_bytes.load(Ordering::Relaxed) >= 2 * READ_BATCH_BYTES as u64
    }
}

/// An upload in progress.
#[derive(Debug)]
pub struct BulkTransfer<'a>(&'a BulkTransfers);

impl BulkTransfer<'_> {
    /// Sets the number of bytes that the peer will send without waiting for the server.
    ///
    /// While the number is large, received data waits up to [`MAX_BATCH_DELAY`] for more. It must therefore remain 0
    /// on a connection that has flow control of its own or carries concurrent requests.
    pub fn set_expected_bytes(&self, bytes: u64) {
        self.0.expected_bytes.store(bytes, Ordering::Relaxed);
    }
}

impl Drop for BulkTransfer<'_> {
    fn drop(&mut self) {
        self.set_expected_bytes(0);
        self.0.count.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Reads a socket in batches while an upload is in progress, and directly otherwise.
#[derive(Debug, Default)]
pub(super) struct BulkReader {
    pub(super) transfers: Arc<BulkTransfers>,
    /// The unread part of the latest batch. Its memory is freed as soon as it is empty.
    batch: Bytes,
    /// Ends the wait for a whole batch. Set exactly while the socket's low watermark is raised.
    timer: Option<Pin<Box<Sleep>>>,
    /// Whether a read has completed since the previous wait.
    has_progressed: bool,
}

impl BulkReader {
    pub(super) fn poll_read(
        &mut self,
        socket: &mut TcpStream,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.batch.is_empty() {
            if self.poll_socket(socket, context, buffer)?.is_pending() {
                self.prepare_wait(socket, context)?;
                return Poll::Pending;
            }
            self.has_progressed = true;
        }
        let length = self.batch.len().min(buffer.remaining());
        buffer.put_slice(&self.batch[..length]);
        self.batch.advance(length);
        if self.batch.is_empty() {
            self.batch = Bytes::new();
        }
        Poll::Ready(Ok(()))
    }

    /// Reads into either `buffer` or a new batch.
    fn poll_socket(
        &mut self,
        socket: &mut TcpStream,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.transfers.is_active() || buffer.remaining() >= MIN_DIRECT_READ_BYTES {
            return Pin::new(socket).poll_read(context, buffer);
        }
        ready!(socket.poll_read_ready(context))?;
        let mut batch = Vec::with_capacity(READ_BATCH_BYTES);
        ready!(pin!(socket.read_buf(&mut batch)).poll(context))?;
        self.batch = batch.into();
        Poll::Ready(Ok(()))
    }

    /// Chooses whether a whole batch or any data ends the wait. Linux reports data that is already queued when the
    /// watermark is lowered, and reports a closed connection or a full receive buffer at any watermark.
    fn prepare_wait(&mut self, socket: &TcpStream, context: &mut Context<'_>) -> io::Result<()> {
        let expects_batch = self.transfers.expects_batch();
        if std::mem::take(&mut self.has_progressed) && expects_batch {
            if let Some(timer) = &mut self.timer {
                timer.as_mut().reset(Instant::now() + MAX_BATCH_DELAY);
            } else if set_receive_watermark(socket, READ_BATCH_BYTES).is_ok() {
                self.timer = Some(Box::pin(sleep(MAX_BATCH_DELAY)));
            }
        }
        if let Some(timer) = &mut self.timer
            && (!expects_batch || timer.as_mut().poll(context).is_ready())
        {
            self.timer = None;
            set_receive_watermark(socket, 1)?;
        }
        Ok(())
    }
}

#[cfg(test)]
#[cfg(all(target_os = "linux", not(feature = "portable")))]
mod tests {
    use std::future::poll_fn;
    use std::time::Duration;

    use futures_util::FutureExt;
    use nix::sys::socket::getsockopt;
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;
    use crate::os::ReceiveLowWatermark;

    struct Fixture {
        peer: TcpStream,
        socket: TcpStream,
        reader: BulkReader,
    }

    impl Fixture {
        async fn new() -> (Self, Arc<BulkTransfers>) {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let fixture = Self {
                peer: TcpStream::connect(listener.local_addr().unwrap()).await.unwrap(),
                socket: listener.accept().await.unwrap().0,
                reader: BulkReader::default(),
            };
            let transfers = fixture.reader.transfers.clone();
            (fixture, transfers)
        }

        /// Reads up to four bytes.
        async fn read(&mut self) -> Vec<u8> {
            let mut bytes = [0; 4];
            let mut buffer = ReadBuf::new(&mut bytes);
            let reading = poll_fn(|context| self.reader.poll_read(&mut self.socket, context, &mut buffer));
            let result = tokio::time::timeout(Duration::from_secs(30), reading).await;
            result.unwrap().unwrap();
            buffer.filled().to_vec()
        }

        /// Passes a few bytes, and returns the low watermark with which the reader then waits.
        async fn next_watermark(&mut self) -> usize {
            self.peer.write_all(b"abc").await.unwrap();
            assert_eq!(self.read().await, b"abc");
            assert_eq!(self.read().now_or_never(), None);
            getsockopt(&self.socket, ReceiveLowWatermark).unwrap()
        }
    }

    #[tokio::test]
    async fn reads_ahead_only_during_a_transfer() {
        let (mut fixture, transfers) = Fixture::new().await;
        fixture.peer.write_all(b"headcontent").await.unwrap();
        assert_eq!(fixture.read().await, b"head");
        assert!(fixture.reader.batch.is_empty());
        let transfer = transfers.start();
        assert_eq!(fixture.read().await, b"cont");
        assert_eq!(fixture.reader.batch, &b"ent"[..]);
        drop(transfer);
        fixture.peer.write_all(b"next one").await.unwrap();
        assert_eq!(fixture.read().await, b"ent");
        assert_eq!(fixture.read().await, b"next");
        assert!(fixture.reader.batch.is_empty());
    }

    #[tokio::test]
    async fn waits_for_a_batch_only_while_one_is_expected_and_only_briefly() {
        let (mut fixture, transfers) = Fixture::new().await;
        let transfer = transfers.start();
        for (expected, watermark) in [
            (0, 1),
            (1 << 30, READ_BATCH_BYTES),
            (1 << 29, READ_BATCH_BYTES),
            (READ_BATCH_BYTES as u64, 1),
            (1 << 30, READ_BATCH_BYTES),
        ] {
            transfer.set_expected_bytes(expected);
            assert_eq!(fixture.next_watermark().await, watermark, "{expected}");
        }
        drop(transfer);
        assert_eq!(fixture.next_watermark().await, 1);
    }
}
