//! Lets tests use an in-memory stream in place of a socket.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, DuplexStream, ReadBuf};

use crate::ReadBeyond;

impl ReadBeyond for DuplexStream {
    fn poll_read_beyond(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
        beyond: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let mut all = vec![0; buffer.remaining() + beyond.len()];
        let mut room = ReadBuf::new(&mut all);
        std::task::ready!(Pin::new(self).poll_read(context, &mut room))?;
        let read = room.filled();
        let (inside, more) = read.split_at(read.len().min(buffer.remaining()));
        buffer.put_slice(inside);
        beyond[..more.len()].copy_from_slice(more);
        Poll::Ready(Ok(more.len()))
    }
}
