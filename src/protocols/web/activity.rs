//! Tracks the activity of a connection to detect idle and stalled peers and to limit buffering before authentication.
//!
//! The `connection` module closes connections based on the result.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::task::AtomicWaker;
use http_body_util::BodyExt;
use hyper::body::{Frame, SizeHint};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

use super::limits::MAX_PREAUTH_BYTES;
use super::response::Body;

/// Activity counters of one connection.
#[derive(Debug, Default)]
pub struct Activity {
    bytes: AtomicU64,
    /// Number of requests whose response has not been fully sent.
    in_flight: AtomicU64,
    /// Number of those requests that are waiting for the server rather than for the peer.
    busy: AtomicU64,
    started: AtomicU64,
    authenticated: AtomicBool,
    /// Number of live [`BufferLimitGuard`]s.
    buffer_limits: AtomicU64,
    /// Bytes read from the unauthenticated peer since this counter was last reset.
    preauth_bytes: AtomicU64,
    /// Wakes the reader when it may read again.
    reader: AtomicWaker,
}

/// Counts a request as in flight until dropped.
#[derive(Debug)]
pub struct RequestGuard(Arc<Activity>);

/// Marks the server as busy with a request until dropped, so that the peer is not considered stalled.
#[derive(Debug)]
pub struct BusyGuard(Arc<Activity>);

/// Limits the bytes read from an unauthenticated peer to [`MAX_PREAUTH_BYTES`] until dropped.
#[derive(Debug)]
pub struct BufferLimitGuard(Arc<Activity>);

impl Activity {
    /// Records the start of a request.
    pub fn start_request(self: &Arc<Self>) -> RequestGuard {
        self.in_flight.fetch_add(1, Ordering::Relaxed);
        self.started.fetch_add(1, Ordering::Relaxed);
        RequestGuard(self.clone())
    }

    /// Marks the server as busy until the guard is dropped.
    pub fn mark_busy(self: &Arc<Self>) -> BusyGuard {
        self.busy.fetch_add(1, Ordering::Relaxed);
        BusyGuard(self.clone())
    }

    /// Limits reads from an unauthenticated peer until the guard is dropped.
    ///
    /// Used whenever incoming data would accumulate in memory: while credentials are being received or verified, and
    /// while a response waits for the peer to read it.
    pub fn limit_buffering(self: &Arc<Self>) -> BufferLimitGuard {
        self.buffer_limits.fetch_add(1, Ordering::SeqCst);
        BufferLimitGuard(self.clone())
    }

    /// Marks the connection as authenticated, which lifts the read limit.
    pub fn set_authenticated(&self) {
        if !self.authenticated.load(Ordering::SeqCst) {
            self.authenticated.store(true, Ordering::SeqCst);
            self.reader.wake();
        }
    }

    /// Returns `Ready` when more data may be read.
    fn poll_capacity(&self, context: &mut Context<'_>) -> Poll<()> {
        if self.authenticated.load(Ordering::SeqCst) || self.preauth_bytes.load(Ordering::SeqCst) < MAX_PREAUTH_BYTES {
            return Poll::Ready(());
        }
        self.reader.register(context.waker());
        if self.buffer_limits.load(Ordering::SeqCst) == 0 || self.authenticated.load(Ordering::SeqCst) {
            // Yield before reading more: requests that have just arrived may be about to take a guard.
            self.preauth_bytes.store(0, Ordering::SeqCst);
            context.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for BusyGuard {
    fn drop(&mut self) {
        self.0.busy.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for BufferLimitGuard {
    fn drop(&mut self) {
        if self.0.buffer_limits.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.0.preauth_bytes.store(0, Ordering::SeqCst);
            self.0.reader.wake();
        }
    }
}

/// A response body that keeps its request in flight until the last byte is handed to hyper.
///
/// While the inner body is pending, the server counts as busy: the storage may be slow, or a rate limit may apply.
struct TrackedBody {
    body: Body,
    request: RequestGuard,
    busy: Option<BusyGuard>,
    _buffer_limit: Option<BufferLimitGuard>,
}

impl RequestGuard {
    /// Attaches this guard and `buffer_limit` to a response body, so that both live until the body has been sent.
    pub fn attach_to_body(self, body: Body, buffer_limit: Option<BufferLimitGuard>) -> Body {
        TrackedBody {
            body,
            request: self,
            busy: None,
            _buffer_limit: buffer_limit,
        }
        .boxed_unsync()
    }
}

impl hyper::body::Body for TrackedBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = &mut *self;
        let frame = Pin::new(&mut this.body).poll_frame(context);
        this.busy = frame.is_pending().then(|| this.request.0.mark_busy());
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Result of a liveness check of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Liveness {
    /// The connection stays open.
    Active,
    /// No request arrived within the idle timeout. The connection is shut down gracefully.
    Idle,
    /// A request is in flight, but the peer neither reads nor sends.
    Stalled,
}

/// Detects idle and stalled connections by comparing the counters with those of the previous check.
#[derive(Debug)]
pub struct Watchdog {
    counters: (u64, u64),
    since: Instant,
}

impl Watchdog {
    /// Creates a watchdog whose timers start at `now`.
    pub fn new(now: Instant) -> Self {
        Self {
            counters: (0, 0),
            since: now,
        }
    }

    /// Checks the connection. `idle` is the longest allowed time without a request (`None` for no limit). `stall` is
    /// the longest allowed time without progress on a request.
    pub fn check(&mut self, activity: &Activity, now: Instant, idle: Option<Duration>, stall: Duration) -> Liveness {
        let bytes = activity.bytes.load(Ordering::Relaxed);
        let counters = (bytes, activity.started.load(Ordering::Relaxed));
        if counters != self.counters || activity.busy.load(Ordering::Relaxed) > 0 {
            *self = Self { counters, since: now };
            return Liveness::Active;
        }
        let quiet = now - self.since;
        match activity.in_flight.load(Ordering::Relaxed) {
            0 if idle.is_some_and(|idle| quiet >= idle) => Liveness::Idle,
            0 => Liveness::Active,
            _ if quiet >= stall => Liveness::Stalled,
            _ => Liveness::Active,
        }
    }
}

/// A stream that counts transferred bytes.
pub struct CountingStream<S> {
    stream: S,
    activity: Arc<Activity>,
}

impl<S> CountingStream<S> {
    pub(super) fn new(stream: S, activity: Arc<Activity>) -> Self {
        Self { stream, activity }
    }

    fn count(&self, bytes: usize) {
        self.activity.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for CountingStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.activity.poll_capacity(context));
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        let read = buffer.filled().len() - before;
        self.count(read);
        if !self.activity.authenticated.load(Ordering::Relaxed) {
            self.activity.preauth_bytes.fetch_add(read as u64, Ordering::SeqCst);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CountingStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(context, bytes))?;
        self.count(written);
        Poll::Ready(Ok(written))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write_vectored(context, slices))?;
        self.count(written);
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    const IDLE: Duration = Duration::from_secs(10);
    const STALL: Duration = Duration::from_secs(5);

    #[test]
    fn times_out_only_while_waiting_for_peer() {
        let activity = Arc::new(Activity::default());
        let start = Instant::now();
        let mut watch = Watchdog::new(start);
        let mut check = |second: u64| watch.check(&activity, start + Duration::from_secs(second), Some(IDLE), STALL);
        assert_eq!(check(9), Liveness::Active);
        assert_eq!(check(10), Liveness::Idle);
        let request = activity.start_request();
        assert_eq!(check(11), Liveness::Active);
        let busy = activity.mark_busy();
        assert_eq!(check(60), Liveness::Active);
        drop(busy);
        assert_eq!(check(64), Liveness::Active);
        activity.bytes.fetch_add(1, Ordering::Relaxed);
        assert_eq!(check(65), Liveness::Active);
        assert_eq!(check(70), Liveness::Stalled);
        drop(request);
        assert_eq!(check(74), Liveness::Active);
        assert_eq!(check(75), Liveness::Idle);
    }

    #[tokio::test]
    async fn limits_reads_until_authenticated() {
        let (mut peer, local) = tokio::io::duplex(16 * 1024);
        tokio::spawn(async move { while peer.write_all(&[0; 16 * 1024]).await.is_ok() {} });
        let activity = Arc::new(Activity::default());
        let mut stream = CountingStream::new(local, activity.clone());
        let limit = usize::try_from(MAX_PREAUTH_BYTES).unwrap();
        let first = activity.limit_buffering();
        let second = activity.limit_buffering();
        stream.read_exact(&mut vec![0; limit]).await.unwrap();
        assert_read_blocks(&mut stream, "read exceeded the limit").await;
        drop(first);
        assert_read_blocks(&mut stream, "read resumed while a guard was still held").await;
        drop(second);
        stream.read_exact(&mut vec![0; 4 * limit]).await.unwrap();
        let _buffer_limit = activity.limit_buffering();
        assert_read_blocks(&mut stream, "read ignored a new guard").await;
        activity.set_authenticated();
        stream.read_exact(&mut vec![0; 4 * limit]).await.unwrap();
    }

    async fn assert_read_blocks(stream: &mut CountingStream<tokio::io::DuplexStream>, message: &str) {
        let mut scratch = [0];
        let reading = tokio::time::timeout(Duration::from_millis(50), stream.read(&mut scratch));
        assert!(reading.await.is_err(), "{message}");
    }
}
