//! The socket under russh: it can be cut from outside, is read slowly while the connection holds too much, and tells
//! when what was written has left. russh asks for a packet's length first and then for the packet; it is read at once,
//! and of a fast upload many packets are.
//!
//! How much is too much is left to `sftp::flow`.

use std::future::Future;
use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};

use argosy_net::ReadBeyond;
use futures_util::task::AtomicWaker;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{Notify, watch};
use tokio::task::coop::{has_budget_remaining, poll_proceed};
use tokio::time::{Instant, Sleep};

use super::batches::Batches;
use super::limits::{BATCH_PAUSE, BEYOND_BYTES, READ_BYTES_MIN, SLOW_READ, UNSENT_BYTES_MAX, UNSENT_WAIT};
use crate::sftp::flow::{Flow, Gate};

/// The outside view of a connection's socket.
#[derive(Debug)]
pub struct Line {
    cut: watch::Sender<bool>,
    reader: AtomicWaker,
    writer: AtomicWaker,
    unsent: AtomicU64,
    left: Notify,
    opened: Instant,
    active: AtomicU64,
}

impl Line {
    /// Of a new connection.
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            cut: watch::Sender::new(false),
            reader: AtomicWaker::new(),
            writer: AtomicWaker::new(),
            unsent: AtomicU64::new(0),
            left: Notify::new(),
            opened: Instant::now(),
            active: AtomicU64::new(0),
        })
    }

    /// Ends all reading and writing with an error.
    pub fn cut(&self) {
        self.cut.send_replace(true);
        self.reader.wake();
        self.writer.wake();
        self.left.notify_waiters();
    }

    /// Resolves once it was cut.
    pub async fn was_cut(&self) {
        let mut cut = self.cut.subscribe();
        let _ = cut.wait_for(|cut| *cut).await;
    }

    /// Waits until little enough is unsent, then counts `bytes` as unsent.
    pub async fn reserve(&self, bytes: usize) {
        let _ = tokio::time::timeout(UNSENT_WAIT, async {
            loop {
                let mut left = std::pin::pin!(self.left.notified());
                left.as_mut().enable();
                if self.unsent.load(Ordering::Acquire) < UNSENT_BYTES_MAX {
                    return;
                }
                left.await;
            }
        })
        .await;
        self.unsent.fetch_add(bytes as u64, Ordering::AcqRel);
    }

    /// The peer did something, or took something that it asked for.
    pub fn touch(&self) {
        let millis = self.opened.elapsed().as_millis();
        self.active
            .store(u64::try_from(millis).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// When the peer last did.
    pub fn last_active(&self) -> Instant {
        self.opened + std::time::Duration::from_millis(self.active.load(Ordering::Relaxed))
    }
}

/// The socket as russh gets it.
pub struct Socket<S> {
    stream: S,
    line: Arc<Line>,
    flow: Arc<Flow>,
    pause: Option<Pin<Box<Sleep>>>,
    batches: Batches,
    /// The pause in which a batch comes together.
    gathering: Option<Pin<Box<Sleep>>>,
    /// What came with the bytes that were asked for last.
    room: Vec<u8>,
    /// The part of it that nobody has taken yet.
    ahead: Range<usize>,
}

impl<S> Socket<S> {
    /// Puts `stream` under the rule of `line` and `flow`.
    pub fn new(stream: S, line: Arc<Line>, flow: Arc<Flow>) -> Self {
        Self {
            stream,
            line,
            flow,
            pause: None,
            batches: Batches::default(),
            gathering: None,
            room: Vec::new(),
            ahead: 0..0,
        }
    }

    fn check(&self) -> io::Result<()> {
        if *self.line.cut.borrow() {
            return Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "the connection was cut",
            ));
        }
        Ok(())
    }
}

impl<S: ReadBeyond> Socket<S> {
    /// Gives what has come ahead, else reads: with `more`, also what follows.
    fn receive(&mut self, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>, more: bool) -> Poll<io::Result<()>> {
        if !self.ahead.is_empty() {
            // Counts as a read: a turn of russh's task brings no more than the connection may hold at ease.
            std::task::ready!(poll_proceed(context)).made_progress();
        } else if !more {
            return Pin::new(&mut self.stream).poll_read(context, buffer);
        } else {
            self.room.resize(READ_BYTES_MIN, 0);
            if buffer.remaining() >= READ_BYTES_MIN {
                let beyond = &mut self.room[..BEYOND_BYTES];
                self.ahead = 0..std::task::ready!(self.stream.poll_read_beyond(context, buffer, beyond))?;
                return Poll::Ready(Ok(()));
            }
            let mut room = ReadBuf::new(&mut self.room);
            std::task::ready!(Pin::new(&mut self.stream).poll_read(context, &mut room))?;
            self.ahead = 0..room.filled().len();
        }
        let taken = self.ahead.len().min(buffer.remaining());
        let start = self.ahead.start;
        buffer.put_slice(&self.room[start..start + taken]);
        self.ahead.start += taken;
        Poll::Ready(Ok(()))
    }

    /// Reads as fast as it comes. A fast upload is left alone for a moment once all of it was read: else russh's task is
    /// woken for each packet.
    fn receive_batch(&mut self, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if let Some(gathering) = &mut self.gathering {
            std::task::ready!(gathering.as_mut().poll(context));
            self.gathering = None;
        }
        let before = buffer.filled().len();
        let received = self.receive(context, buffer, true);
        if received.is_ready() {
            self.batches.moved(buffer.filled().len() - before);
        } else if has_budget_remaining() && self.batches.pause() {
            // Without a budget the task has only had its turn, and there may be more. The pause is polled once more has
            // come; by then it may be over.
            self.gathering = Some(Box::pin(tokio::time::sleep(BATCH_PAUSE)));
        }
        received
    }
}

impl<S: ReadBeyond> AsyncRead for Socket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        this.line.reader.register(context.waker());
        this.check()?;
        match this.flow.gate(context.waker()) {
            Gate::Open => this.pause = None,
            Gate::Shut => return Poll::Pending,
            Gate::Slow => {
                if let Some(pause) = &mut this.pause {
                    std::task::ready!(pause.as_mut().poll(context));
                    this.pause = None;
                }
                std::task::ready!(this.receive(context, buffer, false))?;
                this.pause = Some(Box::pin(tokio::time::sleep(SLOW_READ)));
                return Poll::Ready(Ok(()));
            }
        }
        this.receive_batch(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.line.writer.register(context.waker());
        self.check()?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check()?;
        std::task::ready!(Pin::new(&mut self.stream).poll_flush(context))?;
        // russh flushes after it has written all that it had.
        self.line.unsent.store(0, Ordering::Release);
        self.line.left.notify_waiters();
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
    use crate::sftp::flow::{HELD_HIGH, HELD_MAX, NodeFlow, WINDOW_FULL, WINDOW_STRAINED};
    use crate::ssh::limits::{BATCH_BYTES, BATCH_TRIED_BYTES};

    fn socket() -> (DuplexStream, Socket<DuplexStream>, Arc<Line>, Arc<Flow>) {
        let (peer, stream) = tokio::io::duplex(1024);
        let (line, flow) = (Line::new(), Flow::new(Arc::new(NodeFlow::default())));
        let socket = Socket::new(stream, line.clone(), flow.clone());
        (peer, socket, line, flow)
    }

    #[tokio::test]
    async fn a_cut_ends_a_read_and_a_write_that_wait() {
        let (_peer, socket, line, _flow) = socket();
        let (mut reader, mut writer) = tokio::io::split(socket);
        let reading = tokio::spawn(async move { reader.read(&mut [0]).await });
        let writing = tokio::spawn(async move { writer.write_all(&[0; 100_000]).await });
        tokio::task::yield_now().await;
        line.cut();
        assert!(reading.await.unwrap().is_err());
        assert!(writing.await.unwrap().is_err());
        line.was_cut().await;
    }

    #[tokio::test]
    async fn a_strained_connection_is_read_slowly_and_then_not_at_all_until_it_is_relieved() {
        let (mut peer, mut socket, _line, flow) = socket();
        peer.write_all(&[0; 100]).await.unwrap();
        assert_eq!(flow.window(), WINDOW_FULL);
        let much = flow.hold(HELD_HIGH);
        assert_eq!(flow.window(), WINDOW_STRAINED);
        let start = Instant::now();
        for _ in 0..10 {
            socket.read_exact(&mut [0]).await.unwrap();
        }
        assert!(start.elapsed() >= SLOW_READ * 9);
        let too_much = flow.hold(HELD_MAX);
        let stuck = tokio::time::timeout(Duration::from_millis(50), socket.read_exact(&mut [0])).await;
        assert!(stuck.is_err());
        let waiting = tokio::spawn(async move { socket.read_exact(&mut [0]).await.map(|_| ()) });
        tokio::task::yield_now().await;
        drop((much, too_much));
        waiting.await.unwrap().unwrap();
        assert_eq!(flow.window(), WINDOW_FULL);
    }

    /// Counts how often it is read.
    struct Counted(DuplexStream, Arc<AtomicU64>);

    impl AsyncRead for Counted {
        fn poll_read(
            mut self: Pin<&mut Self>,
            context: &mut Context<'_>,
            buffer: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            self.1.fetch_add(1, Ordering::Relaxed);
            Pin::new(&mut self.0).poll_read(context, buffer)
        }
    }

    impl ReadBeyond for Counted {
        fn poll_read_beyond(
            &mut self,
            context: &mut Context<'_>,
            buffer: &mut ReadBuf<'_>,
            beyond: &mut [u8],
        ) -> Poll<io::Result<usize>> {
            self.1.fetch_add(1, Ordering::Relaxed);
            self.0.poll_read_beyond(context, buffer, beyond)
        }
    }

    fn counted() -> (DuplexStream, Socket<Counted>, Arc<AtomicU64>) {
        let (peer, stream) = tokio::io::duplex(512 * 1024);
        let (reads, flow) = (Arc::default(), Flow::new(Arc::new(NodeFlow::default())));
        let socket = Socket::new(Counted(stream, Arc::clone(&reads)), Line::new(), flow);
        (peer, socket, reads)
    }

    #[tokio::test]
    async fn a_small_packet_is_read_at_once_and_a_large_one_comes_as_it_was_sent() {
        let (mut peer, mut socket, reads) = counted();
        let sent: Vec<u8> = (0..50_000_u32).map(|at| (at % 251) as u8).collect();
        peer.write_all(&sent[..100]).await.unwrap();
        let mut found = vec![0; sent.len()];
        socket.read_exact(&mut found[..4]).await.unwrap();
        socket.read_exact(&mut found[4..100]).await.unwrap();
        assert_eq!(reads.load(Ordering::Relaxed), 1);
        peer.write_all(&sent[100..]).await.unwrap();
        drop(peer);
        for part in [100..104, 104..33_000, 33_000..33_001, 33_001..50_000] {
            socket.read_exact(&mut found[part]).await.unwrap();
        }
        assert!(found == sent);
        assert_eq!(socket.read(&mut [0]).await.unwrap(), 0);
    }

    #[tokio::test]
    async fn a_large_packet_and_the_length_of_the_next_are_read_with_one_call() {
        let (mut peer, mut socket, reads) = counted();
        let mut packet = vec![0; 32 * 1024];
        peer.write_all(&packet.repeat(8)).await.unwrap();
        for _ in 0..8 {
            let (length, rest) = packet.split_at_mut(4);
            socket.read_exact(length).await.unwrap();
            socket.read_exact(rest).await.unwrap();
        }
        // Only the first length is asked for by itself.
        assert_eq!(reads.load(Ordering::Relaxed), 1 + 8);
    }

    #[tokio::test]
    async fn a_fast_stream_is_left_alone_for_a_moment_and_a_slow_one_is_read_at_once() {
        let (mut peer, stream) = tokio::io::duplex(BATCH_TRIED_BYTES);
        let flow = Flow::new(Arc::new(NodeFlow::default()));
        let mut socket = Socket::new(stream, Line::new(), flow);
        peer.write_all(&vec![0; BATCH_TRIED_BYTES]).await.unwrap();
        socket.read_exact(&mut vec![0; BATCH_TRIED_BYTES]).await.unwrap();
        let start = Instant::now();
        assert!(socket.read(&mut [0]).now_or_never().is_none());
        assert!(socket.gathering.is_some(), "it has brought much");
        peer.write_all(&[7]).await.unwrap();
        assert_eq!(socket.read_u8().await.unwrap(), 7);
        assert!(start.elapsed() >= BATCH_PAUSE);
        assert!(socket.read(&mut [0]).now_or_never().is_none());
        assert!(socket.gathering.is_none(), "the moment has brought little");
    }

    #[tokio::test]
    async fn a_fast_stream_of_which_more_is_there_is_not_left_alone() {
        let (mut peer, stream) = tokio::io::duplex(BATCH_TRIED_BYTES);
        let flow = Flow::new(Arc::new(NodeFlow::default()));
        let mut socket = Socket::new(stream, Line::new(), flow);
        peer.write_all(&vec![0; BATCH_TRIED_BYTES]).await.unwrap();
        let (mut read, mut buffer) = (0, vec![0; 32 * 1024]);
        while let Some(part) = socket.read(&mut buffer).now_or_never() {
            read += part.unwrap();
        }
        // The task has had its turn.
        assert!((BATCH_BYTES..BATCH_TRIED_BYTES).contains(&read));
        assert!(socket.gathering.is_none());
    }

    #[tokio::test]
    async fn a_reply_waits_until_the_ones_before_have_left() {
        let (_peer, mut socket, line, _flow) = socket();
        line.reserve(UNSENT_BYTES_MAX as usize).await;
        let waiting = line.clone();
        let waiting = tokio::spawn(async move { waiting.reserve(1).await });
        tokio::task::yield_now().await;
        assert!(!waiting.is_finished());
        socket.flush().await.unwrap();
        waiting.await.unwrap();
    }
}
