//! Accepts folded headers in an AS2 request, which MIME libraries write and hyper refuses (RFC 9112, section 5.2).

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::limits::MAX_HEAD_BYTES;

/// How a request for the endpoint starts.
const STARTS: [&[u8]; 4] = [b"POST /as2 ", b"POST /as2/ ", b"POST /as2?", b"POST /as2/?"];
const READ_BYTES: usize = 4096;

/// Joins the folded lines in the head of the first request, if that is for the endpoint. Everything else is unchanged.
pub struct UnfoldingStream<S> {
    stream: S,
    /// What has been read, until it is known whether and how it changes.
    undecided: Option<Vec<u8>>,
    /// What the next reads return.
    ready: Bytes,
}

impl<S> UnfoldingStream<S> {
    pub fn new(stream: S, is_enabled: bool) -> Self {
        Self {
            stream,
            undecided: is_enabled.then(Vec::new),
            ready: Bytes::new(),
        }
    }
}

/// Unfolds the head in `start`, from the line break that may precede `new` on. Returns `false` if more of it must be read.
fn unfold(start: &mut [u8], new: usize) -> bool {
    if !STARTS.iter().any(|known| start.starts_with(known)) {
        return !STARTS.iter().any(|known| known.starts_with(start));
    }
    for index in new.saturating_sub(2).max(1)..start.len() {
        match start[index - 1..] {
            [_, b'\n', b'\n', ..] | [_, b'\n', b'\r', b'\n', ..] => return true,
            [b'\r', b'\n', b' ' | b'\t', ..] => start[index - 1..=index].fill(b' '),
            [_, b'\n', b' ' | b'\t', ..] => start[index] = b' ',
            _ => {}
        }
    }
    start.len() > MAX_HEAD_BYTES
}

impl<S: AsyncRead + Unpin> AsyncRead for UnfoldingStream<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while let Some(start) = &mut this.undecided {
            let mut space = [0; READ_BYTES];
            let mut piece = ReadBuf::new(&mut space);
            ready!(Pin::new(&mut this.stream).poll_read(context, &mut piece))?;
            let new = start.len();
            start.extend_from_slice(piece.filled());
            if start.len() == new || unfold(start, new) {
                this.ready = this.undecided.take().unwrap_or_default().into();
            }
        }
        if this.ready.is_empty() {
            return Pin::new(&mut this.stream).poll_read(context, buffer);
        }
        let length = this.ready.len().min(buffer.remaining());
        buffer.put_slice(&this.ready[..length]);
        this.ready.advance(length);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for UnfoldingStream<S> {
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
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::*;

    #[tokio::test]
    async fn only_the_head_of_a_message_is_unfolded_however_it_is_split() {
        let other = "POST /as2x HTTP/1.1\r\nA: 1\r\n 2\r\n\r\n";
        for (sent, expected) in [
            (
                "POST /as2 HTTP/1.1\r\nA: 1;\r\n\t2\n 3\r\nB: 4\r\n\r\n body\r\n more",
                "POST /as2 HTTP/1.1\r\nA: 1;  \t2  3\r\nB: 4\r\n\r\n body\r\n more",
            ),
            (other, other),
            ("POST", "POST"),
        ] {
            for position in 0..sent.len() {
                let (first, second) = sent.as_bytes().split_at(position);
                let mut read = String::new();
                UnfoldingStream::new(AsyncReadExt::chain(first, second), true)
                    .read_to_string(&mut read)
                    .await
                    .unwrap();
                assert_eq!(read, expected);
            }
        }
    }
}
