//! Wraps the socket that russh uses.
//!
//! The wrapper can be aborted by other tasks, throttles reading when `sftp::flow` reports too much buffered data, and
//! signals when written data has been flushed. It also reads ahead, because russh reads a packet's length and body
//! separately, and it batches the packets of a fast upload.

use std::future::Future;
use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use argosy_net::ReadWithOverflow;
use futures_util::task::AtomicWaker;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{Notify, watch};
use tokio::task::coop::{has_budget_remaining, poll_proceed};
use tokio::time::{Instant, Sleep};

use super::batches::ReadBatcher;
use super::limits::{
    BATCH_PAUSE, DEFERRED_READ_INTERVAL, MAX_UNSENT_BYTES, MIN_READ_BYTES, OVERFLOW_BYTES, SLOW_READ_INTERVAL,
    UNSENT_TIMEOUT,
};
use crate::sftp::flow::{FlowControl, ReadMode};

/// Shared state through which other tasks abort a connection's socket and track its unsent data and activity.
#[derive(Debug)]
pub struct SocketControl {
    aborted: watch::Sender<bool>,
    read_waker: AtomicWaker,
    write_waker: AtomicWaker,
    unsent: AtomicU64,
    flushed: Notify,
    opened_at: Instant,
    last_active_millis: AtomicU64,
}

impl SocketControl {
    /// Creates the state for a new connection.
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            aborted: watch::Sender::new(false),
            read_waker: AtomicWaker::new(),
            write_waker: AtomicWaker::new(),
            unsent: AtomicU64::new(0),
            flushed: Notify::new(),
            opened_at: Instant::now(),
            last_active_millis: AtomicU64::new(0),
        })
    }

    /// Makes all pending and future reads and writes fail.
    pub fn abort(&self) {
        self.aborted.send_replace(true);
        self.read_waker.wake();
        self.write_waker.wake();
        self.flushed.notify_waiters();
    }

    /// Waits until the socket is aborted.
    pub async fn aborted(&self) {
        let mut aborted = self.aborted.subscribe();
        let _ = aborted.wait_for(|aborted| *aborted).await;
    }

    /// Waits until the unsent data is below the limit or a timeout expires, then counts `bytes` as unsent.
    pub async fn reserve(&self, bytes: usize) {
        let _ = tokio::time::timeout(UNSENT_TIMEOUT, async {
            loop {
                let mut flushed = std::pin::pin!(self.flushed.notified());
                flushed.as_mut().enable();
                if self.unsent.load(Ordering::Acquire) < MAX_UNSENT_BYTES {
                    return;
                }
                flushed.await;
            }
        })
        .await;
        self.unsent.fetch_add(bytes as u64, Ordering::AcqRel);
    }

    /// Records activity: the peer has sent data or consumed data that it requested.
    pub fn touch(&self) {
        let millis = self.opened_at.elapsed().as_millis();
        self.last_active_millis
            .store(u64::try_from(millis).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Returns the time of the peer's last activity.
    pub fn last_active(&self) -> Instant {
        self.opened_at + std::time::Duration::from_millis(self.last_active_millis.load(Ordering::Relaxed))
    }
}

/// The stream passed to russh.
pub struct Socket<S> {
    stream: S,
    control: Arc<SocketControl>,
    flow: Arc<FlowControl>,
    throttle_pause: Option<(ReadMode, Pin<Box<Sleep>>)>,
    batcher: ReadBatcher,
    /// The pause during which a batch of packets accumulates.
    batch_pause: Option<Pin<Box<Sleep>>>,
    /// Data read beyond what russh last requested.
    read_ahead: Vec<u8>,
    /// The part of `read_ahead` that has not been consumed yet.
    unread: Range<usize>,
}

impl<S> Socket<S> {
    /// Wraps `stream` so that `control` can abort it and `flow` can throttle it.
    pub fn new(stream: S, control: Arc<SocketControl>, flow: Arc<FlowControl>) -> Self {
        Self {
            stream,
            control,
            flow,
            throttle_pause: None,
            batcher: ReadBatcher::default(),
            batch_pause: None,
            read_ahead: Vec::new(),
            unread: 0..0,
        }
    }

    fn check_aborted(&self) -> io::Result<()> {
        if *self.control.aborted.borrow() {
            return Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "the connection was aborted",
            ));
        }
        Ok(())
    }
}

impl<S: ReadWithOverflow> Socket<S> {
    /// Returns buffered data if there is any, and otherwise reads from the stream. Reads ahead only if
    /// `allow_read_ahead` is set.
    fn poll_read_buffered(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
        allow_read_ahead: bool,
    ) -> Poll<io::Result<()>> {
        if !self.unread.is_empty() {
            // Consume task budget as a real read would, so that one poll of russh's task cannot take in more than the
            // flow control threshold.
            std::task::ready!(poll_proceed(context)).made_progress();
        } else if !allow_read_ahead {
            return Pin::new(&mut self.stream).poll_read(context, buffer);
        } else {
            self.read_ahead.resize(MIN_READ_BYTES, 0);
            if buffer.remaining() >= MIN_READ_BYTES {
                let overflow = &mut self.read_ahead[..OVERFLOW_BYTES];
                self.unread = 0..std::task::ready!(self.stream.poll_read_with_overflow(context, buffer, overflow))?;
                return Poll::Ready(Ok(()));
            }

            let mut read_ahead = ReadBuf::new(&mut self.read_ahead);
            std::task::ready!(Pin::new(&mut self.stream).poll_read(context, &mut read_ahead))?;
            self.unread = 0..read_ahead.filled().len();
        }

        let count = self.unread.len().min(buffer.remaining());
        let start = self.unread.start;
        buffer.put_slice(&self.read_ahead[start..start + count]);
        self.unread.start += count;
        Poll::Ready(Ok(()))
    }

    /// Reads at full speed. During a fast upload, pauses briefly whenever the socket is drained, so that russh's task
    /// is not woken for each packet.
    fn poll_read_batched(&mut self, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if let Some(batch_pause) = &mut self.batch_pause {
            std::task::ready!(batch_pause.as_mut().poll(context));
            self.batch_pause = None;
        }
        let before = buffer.filled().len();
        let received = self.poll_read_buffered(context, buffer, true);
        if received.is_ready() {
            self.batcher.record_read(buffer.filled().len() - before);
        } else if has_budget_remaining() && self.batcher.should_pause() {
            // With no budget left, `Pending` only means that the task must yield, and more data may be available. The
            // pause is first polled when more data arrives, and may have elapsed by then.
            self.batch_pause = Some(Box::pin(tokio::time::sleep(BATCH_PAUSE)));
        }
        received
    }
}

impl<S: ReadWithOverflow> AsyncRead for Socket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        this.control.read_waker.register(context.waker());
        this.check_aborted()?;

        match this.flow.read_mode(context.waker()) {
            ReadMode::Unlimited => this.throttle_pause = None,
            ReadMode::Paused => return Poll::Pending,
            mode @ (ReadMode::Throttled | ReadMode::Deferred) => {
                if let Some((paused_in, throttle_pause)) = &mut this.throttle_pause
                    && *paused_in == mode
                {
                    std::task::ready!(throttle_pause.as_mut().poll(context));
                    this.throttle_pause = None;
                }

                std::task::ready!(this.poll_read_buffered(context, buffer, false))?;
                let interval = if mode == ReadMode::Deferred {
                    DEFERRED_READ_INTERVAL
                } else {
                    SLOW_READ_INTERVAL
                };
                this.throttle_pause = Some((mode, Box::pin(tokio::time::sleep(interval))));
                return Poll::Ready(Ok(()));
            }
        }
        this.poll_read_batched(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.control.write_waker.register(context.waker());
        self.check_aborted()?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_aborted()?;
        std::task::ready!(Pin::new(&mut self.stream).poll_flush(context))?;
        // russh flushes only after writing everything that it had queued.
        self.control.unsent.store(0, Ordering::Release);
        self.control.flushed.notify_waiters();
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    use super::*;
    use crate::server::limits::{BATCH_RETRY_BYTES, MIN_BATCH_BYTES};
    use crate::sftp::flow::{HIGH_WATERMARK, INITIAL_WINDOW, MAX_BUFFERED_BYTES, NodeFlowControl, THROTTLED_WINDOW};

    fn socket() -> (DuplexStream, Socket<DuplexStream>, Arc<SocketControl>, Arc<FlowControl>) {
        let (peer, stream) = tokio::io::duplex(1024);
        let control = SocketControl::new();
        let flow = FlowControl::new(Arc::new(NodeFlowControl::default()));
        let socket = Socket::new(stream, control.clone(), flow.clone());
        (peer, socket, control, flow)
    }

    #[tokio::test]
    async fn abort_fails_pending_read_and_write() {
        let (_peer, socket, control, _flow) = socket();
        let (mut reader, mut writer) = tokio::io::split(socket);
        let reading = tokio::spawn(async move { reader.read(&mut [0]).await });
        let writing = tokio::spawn(async move { writer.write_all(&[0; 100_000]).await });
        tokio::task::yield_now().await;
        control.abort();
        assert!(reading.await.unwrap().is_err());
        assert!(writing.await.unwrap().is_err());
        control.aborted().await;
    }

    #[tokio::test]
    async fn flow_control_throttles_stops_and_resumes_reads() {
        let (mut peer, mut socket, _socket_control, flow) = socket();
        peer.write_all(&[0; 100]).await.unwrap();
        assert_eq!(flow.window(), INITIAL_WINDOW);
        let throttling = flow.track_buffered(HIGH_WATERMARK);
        assert_eq!(flow.window(), THROTTLED_WINDOW);
        let start = Instant::now();
        for _ in 0..10 {
            socket.read_exact(&mut [0]).await.unwrap();
        }
        assert!(start.elapsed() >= SLOW_READ_INTERVAL * 9);
        let blocking = flow.track_buffered(MAX_BUFFERED_BYTES);
        let stuck = tokio::time::timeout(Duration::from_millis(50), socket.read_exact(&mut [0])).await;
        assert!(stuck.is_err());
        let waiting = tokio::spawn(async move { socket.read_exact(&mut [0]).await.map(|_| ()) });
        tokio::task::yield_now().await;
        drop((throttling, blocking));
        waiting.await.unwrap().unwrap();
        assert_eq!(flow.window(), INITIAL_WINDOW);
    }

    /// A stream that counts read calls.
    struct CountingStream(DuplexStream, Arc<AtomicU64>);

    impl AsyncRead for CountingStream {
        fn poll_read(
            mut self: Pin<&mut Self>,
            context: &mut Context<'_>,
            buffer: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            self.1.fetch_add(1, Ordering::Relaxed);
            Pin::new(&mut self.0).poll_read(context, buffer)
        }
    }

    impl ReadWithOverflow for CountingStream {
        fn poll_read_with_overflow(
            &mut self,
            context: &mut Context<'_>,
            buffer: &mut ReadBuf<'_>,
            overflow: &mut [u8],
        ) -> Poll<io::Result<usize>> {
            self.1.fetch_add(1, Ordering::Relaxed);
            self.0.poll_read_with_overflow(context, buffer, overflow)
        }
    }

    fn counting_socket() -> (DuplexStream, Socket<CountingStream>, Arc<AtomicU64>) {
        let (peer, stream) = tokio::io::duplex(512 * 1024);
        let reads = Arc::default();
        let flow = FlowControl::new(Arc::new(NodeFlowControl::default()));
        let socket = Socket::new(CountingStream(stream, Arc::clone(&reads)), SocketControl::new(), flow);
        (peer, socket, reads)
    }

    #[tokio::test]
    async fn small_packet_needs_one_read_and_large_is_intact() {
        let (mut peer, mut socket, reads) = counting_socket();
        let sent: Vec<u8> = (0..50_000_u32).map(|index| (index % 251) as u8).collect();
        peer.write_all(&sent[..100]).await.unwrap();
        let mut received = vec![0; sent.len()];
        socket.read_exact(&mut received[..4]).await.unwrap();
        socket.read_exact(&mut received[4..100]).await.unwrap();
        assert_eq!(reads.load(Ordering::Relaxed), 1);
        peer.write_all(&sent[100..]).await.unwrap();
        drop(peer);
        for part in [100..104, 104..33_000, 33_000..33_001, 33_001..50_000] {
            socket.read_exact(&mut received[part]).await.unwrap();
        }
        assert!(received == sent);
        assert_eq!(socket.read(&mut [0]).await.unwrap(), 0);
    }

    #[tokio::test]
    async fn reads_large_packet_and_next_length_in_one_call() {
        let (mut peer, mut socket, reads) = counting_socket();
        let mut packet = vec![0; 32 * 1024];
        peer.write_all(&packet.repeat(8)).await.unwrap();
        for _ in 0..8 {
            let (length, rest) = packet.split_at_mut(4);
            socket.read_exact(length).await.unwrap();
            socket.read_exact(rest).await.unwrap();
        }
        // Only the first length needs a separate read.
        assert_eq!(reads.load(Ordering::Relaxed), 1 + 8);
    }

    #[tokio::test]
    async fn pauses_for_fast_stream_but_not_for_slow_one() {
        let (mut peer, stream) = tokio::io::duplex(BATCH_RETRY_BYTES);
        let flow = FlowControl::new(Arc::new(NodeFlowControl::default()));
        let mut socket = Socket::new(stream, SocketControl::new(), flow);
        peer.write_all(&vec![0; BATCH_RETRY_BYTES]).await.unwrap();
        socket.read_exact(&mut vec![0; BATCH_RETRY_BYTES]).await.unwrap();
        let start = Instant::now();
        assert!(socket.read(&mut [0]).now_or_never().is_none());
        assert!(socket.batch_pause.is_some(), "a large batch should cause a pause");
        peer.write_all(&[7]).await.unwrap();
        assert_eq!(socket.read_u8().await.unwrap(), 7);
        assert!(start.elapsed() >= BATCH_PAUSE);
        assert!(socket.read(&mut [0]).now_or_never().is_none());
        assert!(socket.batch_pause.is_none(), "a small batch should not cause a pause");
    }

    #[tokio::test]
    async fn does_not_pause_while_data_is_available() {
        let (mut peer, stream) = tokio::io::duplex(BATCH_RETRY_BYTES);
        let flow = FlowControl::new(Arc::new(NodeFlowControl::default()));
        let mut socket = Socket::new(stream, SocketControl::new(), flow);
        peer.write_all(&vec![0; BATCH_RETRY_BYTES]).await.unwrap();
        let mut read = 0;
        let mut buffer = vec![0; 32 * 1024];
        while let Some(part) = socket.read(&mut buffer).now_or_never() {
            read += part.unwrap();
        }
        // The loop ended because the task's budget ran out.
        assert!((MIN_BATCH_BYTES..BATCH_RETRY_BYTES).contains(&read));
        assert!(socket.batch_pause.is_none());
    }

    #[tokio::test]
    async fn reserve_waits_for_flush() {
        let (_peer, mut socket, control, _flow) = socket();
        control.reserve(MAX_UNSENT_BYTES as usize).await;
        let waiting = control.clone();
        let waiting = tokio::spawn(async move { waiting.reserve(1).await });
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        socket.flush().await.unwrap();
        waiting.await.unwrap();
    }
}
