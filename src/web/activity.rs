//! What is seen of a connection from outside: bytes that move, and whose turn it is; by it one that stands still ends.
//!
//! What follows from it is done by `connection`.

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
use tokio::time::{Instant, Sleep};

use super::limits::{LINGER_BYTES_MAX, LINGER_MAX, STRANGER_BYTES_MAX};
use super::response::Body;

/// Counts of one connection.
#[derive(Debug, Default)]
pub struct Activity {
    bytes: AtomicU64,
    /// Requests whose answer is not sent to its end.
    open: AtomicU64,
    /// Of these, those in which we have the next move.
    working: AtomicU64,
    begun: AtomicU64,
    signed_in: AtomicBool,
    /// Requests for which what a stranger sends stays in memory.
    holding: AtomicU64,
    /// Bytes that a stranger has sent meanwhile.
    ahead: AtomicU64,
    /// Waits to read more of them.
    reader: AtomicWaker,
}

/// A request that is counted until it is dropped.
#[derive(Debug)]
pub struct Open(Arc<Activity>);

/// While it lives, the next move is ours.
#[derive(Debug)]
pub struct Working(Arc<Activity>);

/// While it lives, a stranger's bytes stay in memory, and of them come no more than [`STRANGER_BYTES_MAX`].
#[derive(Debug)]
pub struct Holding(Arc<Activity>);

impl Activity {
    /// A request begins.
    pub fn begin(self: &Arc<Self>) -> Open {
        self.open.fetch_add(1, Ordering::Relaxed);
        self.begun.fetch_add(1, Ordering::Relaxed);
        Open(self.clone())
    }

    /// The next move is ours.
    pub fn work(self: &Arc<Self>) -> Working {
        self.working.fetch_add(1, Ordering::Relaxed);
        Working(self.clone())
    }

    /// What comes stays in memory: a proof is awaited or judged, or an answer not taken.
    pub fn hold(self: &Arc<Self>) -> Holding {
        self.holding.fetch_add(1, Ordering::SeqCst);
        Holding(self.clone())
    }

    /// Somebody has signed in: from now on everything is read as it comes.
    pub fn signed_in(&self) {
        if !self.signed_in.load(Ordering::SeqCst) {
            self.signed_in.store(true, Ordering::SeqCst);
            self.reader.wake();
        }
    }

    /// Ready once more may be read.
    fn poll_room(&self, context: &mut Context<'_>) -> Poll<()> {
        if self.signed_in.load(Ordering::SeqCst) || self.ahead.load(Ordering::SeqCst) < STRANGER_BYTES_MAX {
            return Poll::Ready(());
        }
        self.reader.register(context.waker());
        if self.holding.load(Ordering::SeqCst) == 0 || self.signed_in.load(Ordering::SeqCst) {
            // Requests that have just come get their turn before more is read: they may be about to hold it.
            self.ahead.store(0, Ordering::SeqCst);
            context.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for Working {
    fn drop(&mut self) {
        self.0.working.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for Holding {
    fn drop(&mut self) {
        if self.0.holding.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.0.ahead.store(0, Ordering::SeqCst);
            self.0.reader.wake();
        }
    }
}

/// The body of an answer, counted until its last byte is handed over. While it has nothing to give, the next move is
/// ours: a storage may be slow, or a rate keep bytes back.
struct Sent {
    body: Body,
    open: Open,
    working: Option<Working>,
    _held: Option<Holding>,
}

impl Open {
    /// Goes with the body of its answer, and so does what is held for it.
    pub fn until_sent(self, body: Body, held: Option<Holding>) -> Body {
        Sent {
            body,
            open: self,
            working: None,
            _held: held,
        }
        .boxed_unsync()
    }
}

impl hyper::body::Body for Sent {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = &mut *self;
        let frame = Pin::new(&mut this.body).poll_frame(context);
        this.working = frame.is_pending().then(|| this.open.0.work());
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// What becomes of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It goes on.
    Stays,
    /// Nothing was asked for long: it is closed after the answers under way.
    Idle,
    /// The peer takes or sends nothing of what is under way.
    Stalled,
}

/// What was seen when it was looked at before.
#[derive(Debug)]
pub struct Watch {
    seen: (u64, u64),
    since: Instant,
}

impl Watch {
    /// Looked at for the first time.
    pub fn new(now: Instant) -> Self {
        Self {
            seen: (0, 0),
            since: now,
        }
    }

    /// Looks again. `idle`: how long nothing may be asked; `None`: for ever. `stall`: how long the peer may let wait.
    pub fn look(&mut self, gauge: &Activity, now: Instant, idle: Option<Duration>, stall: Duration) -> Verdict {
        let bytes = gauge.bytes.load(Ordering::Relaxed);
        let seen = (bytes, gauge.begun.load(Ordering::Relaxed));
        if seen != self.seen || gauge.working.load(Ordering::Relaxed) > 0 {
            *self = Self { seen, since: now };
            return Verdict::Stays;
        }
        let quiet = now - self.since;
        match gauge.open.load(Ordering::Relaxed) {
            0 if idle.is_some_and(|idle| quiet >= idle) => Verdict::Idle,
            0 => Verdict::Stays,
            _ if quiet >= stall => Verdict::Stalled,
            _ => Verdict::Stays,
        }
    }
}

/// A connection's bytes, counted. Its end lingers: what the peer still sends is read for a while, or the system would
/// tell it of a broken connection before it has read the last answer.
pub struct Counted<S> {
    stream: S,
    gauge: Arc<Activity>,
    end: End,
}

enum End {
    /// Not yet.
    No,
    /// Our side is closed; what comes is thrown away, at most so much, until then.
    Lingers(usize, Pin<Box<Sleep>>),
    /// Both sides are closed, or we waited for long enough.
    Yes,
}

impl<S> Counted<S> {
    pub(super) fn new(stream: S, gauge: Arc<Activity>) -> Self {
        Self {
            stream,
            gauge,
            end: End::No,
        }
    }

    fn count(&self, bytes: usize) {
        self.gauge.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Counted<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.gauge.poll_room(context));
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        let read = buffer.filled().len() - before;
        if read == 0 {
            self.end = End::Yes;
        }
        self.count(read);
        if !self.gauge.signed_in.load(Ordering::Relaxed) {
            self.gauge.ahead.fetch_add(read as u64, Ordering::SeqCst);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Counted<S> {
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
        let this = &mut *self;
        if let End::No = this.end {
            ready!(Pin::new(&mut this.stream).poll_shutdown(context))?;
            this.end = End::Lingers(LINGER_BYTES_MAX, Box::pin(tokio::time::sleep(LINGER_MAX)));
        }
        let End::Lingers(left, until) = &mut this.end else {
            return Pin::new(&mut this.stream).poll_shutdown(context);
        };
        let mut room = [0; 4096];
        while *left > 0 && until.as_mut().poll(context).is_pending() {
            let mut buffer = ReadBuf::new(&mut room);
            match ready!(Pin::new(&mut this.stream).poll_read(context, &mut buffer)) {
                Ok(()) if !buffer.filled().is_empty() => *left = left.saturating_sub(buffer.filled().len()),
                // It has closed too, or broken off: nothing of ours can be lost any more.
                _ => break,
            }
        }
        this.end = End::Yes;
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    const IDLE: Duration = Duration::from_secs(10);
    const STALL: Duration = Duration::from_secs(5);

    #[test]
    fn a_connection_ends_when_its_peer_lets_it_wait_and_not_while_we_do() {
        let gauge = Arc::new(Activity::default());
        let start = Instant::now();
        let mut watch = Watch::new(start);
        let mut look = |second: u64| watch.look(&gauge, start + Duration::from_secs(second), Some(IDLE), STALL);
        assert_eq!(look(9), Verdict::Stays);
        assert_eq!(look(10), Verdict::Idle);
        let open = gauge.begin();
        assert_eq!(look(11), Verdict::Stays);
        let working = gauge.work();
        assert_eq!(look(60), Verdict::Stays);
        drop(working);
        assert_eq!(look(64), Verdict::Stays);
        gauge.bytes.fetch_add(1, Ordering::Relaxed);
        assert_eq!(look(65), Verdict::Stays);
        assert_eq!(look(70), Verdict::Stalled);
        drop(open);
        assert_eq!(look(74), Verdict::Stays);
        assert_eq!(look(75), Verdict::Idle);
    }

    #[tokio::test]
    async fn of_a_stranger_no_more_is_read_than_may_be_held_until_its_proof_is_judged() {
        let (mut peer, here) = tokio::io::duplex(16 * 1024);
        tokio::spawn(async move { while peer.write_all(&[0; 16 * 1024]).await.is_ok() {} });
        let gauge = Arc::new(Activity::default());
        let mut stream = Counted::new(here, gauge.clone());
        let most = usize::try_from(STRANGER_BYTES_MAX).unwrap();
        let (first, second) = (gauge.hold(), gauge.hold());
        stream.read_exact(&mut vec![0; most]).await.unwrap();
        waits(&mut stream, "as much is held as may be").await;
        drop(first);
        waits(&mut stream, "one is judged still").await;
        drop(second);
        stream.read_exact(&mut vec![0; 4 * most]).await.unwrap();
        let _held = gauge.hold();
        waits(&mut stream, "the next one is judged").await;
        gauge.signed_in();
        stream.read_exact(&mut vec![0; 4 * most]).await.unwrap();
    }

    async fn waits(stream: &mut Counted<tokio::io::DuplexStream>, why: &str) {
        let mut room = [0];
        let reading = tokio::time::timeout(Duration::from_millis(50), stream.read(&mut room));
        assert!(reading.await.is_err(), "{why}");
    }
}
