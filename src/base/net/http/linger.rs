//! The lingering close of an HTTP connection (RFC 9112, section 9.6).

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

use crate::limits::{DISCARD_IDLE_TIMEOUT, HTTP_CLOSE_TIMEOUT, MAX_DISCARD_TIME, MIN_DISCARDED_BODY_BYTES};

/// A stream that discards input after its shutdown, until the peer closes its side or a time limit is reached.
///
/// Closing a socket with unread data resets the connection. Clients such as wget and urllib send a whole request body
/// before they read, so they would never see an early response, such as the 401 that asks for their credentials.
pub struct LingeringStream<S> {
    stream: S,
    state: CloseState,
}

enum CloseState {
    /// Shutdown has not started.
    Open,
    /// The write side is closed, and input is discarded until `timer` fires.
    Lingering {
        started_at: Instant,
        discarded: usize,
        timer: Pin<Box<Sleep>>,
    },
    /// The peer has closed its side, or a time limit was reached.
    Closed,
}

impl<S> LingeringStream<S> {
    /// Wraps `stream`.
    pub fn new(stream: S) -> Self {
        Self {
            stream,
            state: CloseState::Open,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for LingeringStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for LingeringStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if let CloseState::Open = this.state {
            ready!(Pin::new(&mut this.stream).poll_shutdown(context))?;
            this.state = CloseState::Lingering {
                started_at: Instant::now(),
                discarded: 0,
                timer: Box::pin(tokio::time::sleep(HTTP_CLOSE_TIMEOUT)),
            };
        }

        if let CloseState::Lingering {
            started_at,
            discarded,
            timer,
        } = &mut this.state
        {
            let mut scratch = [0; 16 * 1024];
            while timer.as_mut().poll(context).is_pending() {
                let mut buffer = ReadBuf::new(&mut scratch);
                let result = ready!(Pin::new(&mut this.stream).poll_read(context, &mut buffer));
                *discarded = discarded.saturating_add(buffer.filled().len());

                let now = Instant::now();
                let deadline = linger_deadline(*started_at, now, *discarded);
                if result.is_err() || buffer.filled().is_empty() || now >= deadline {
                    break;
                }
                timer.as_mut().reset(deadline);
            }
            this.state = CloseState::Closed;
        }

        Poll::Ready(Ok(()))
    }
}

/// Returns when to stop waiting for a peer that has sent `discarded` bytes since the shutdown, the last at `now`.
fn linger_deadline(started_at: Instant, now: Instant, discarded: usize) -> Instant {
    if discarded >= MIN_DISCARDED_BODY_BYTES {
        (now + DISCARD_IDLE_TIMEOUT).min(started_at + MAX_DISCARD_TIME)
    } else {
        started_at + HTTP_CLOSE_TIMEOUT
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_a_request_body_extends_the_wait_up_to_a_limit() {
        let start = Instant::now();
        for (elapsed, discarded, expected) in [(0, 100, 1), (2, 1 << 20, 7), (29, 1 << 30, 30)] {
            let deadline = linger_deadline(start, start + Duration::from_secs(elapsed), discarded);
            assert_eq!(deadline - start, Duration::from_secs(expected));
        }
    }
}
