//! Lets tests use an in-memory stream in place of a socket.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, DuplexStream, ReadBuf};

use crate::ReadWithOverflow;

impl ReadWithOverflow for DuplexStream {
    fn poll_read_with_overflow(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
        overflow: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let mut storage = vec![0; buffer.remaining() + overflow.len()];
        let mut combined = ReadBuf::new(&mut storage);
        std::task::ready!(Pin::new(self).poll_read(context, &mut combined))?;
        let read = combined.filled();
        let (head, tail) = read.split_at(read.len().min(buffer.remaining()));
        buffer.put_slice(head);
        overflow[..tail.len()].copy_from_slice(tail);
        Poll::Ready(Ok(tail.len()))
    }
}
