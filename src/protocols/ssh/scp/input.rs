//! Buffered reader that splits the client's input into lines, acknowledgements and file data.

use argosy_util::error::Message;
use bytes::{Buf, Bytes};

use super::limits::MAX_LINE_BYTES;
use super::wire::{self, ERROR, RecordError};
use super::{Channel, ScpError};

/// Buffered reader for a channel's standard input.
pub(super) struct InputReader<'a, C> {
    channel: &'a C,
    buffer: Bytes,
}

/// The client's acknowledgement of a record or of a file's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ack {
    /// Success.
    Ok,
    /// This file or folder failed, but the transfer continues.
    Error,
    /// The client aborts the transfer.
    Fatal,
}

impl<'a, C: Channel> InputReader<'a, C> {
    pub(super) fn new(channel: &'a C) -> Self {
        Self {
            channel,
            buffer: Bytes::new(),
        }
    }

    /// Returns the underlying channel.
    pub(super) fn channel(&self) -> &'a C {
        self.channel
    }

    /// Waits until the buffer is not empty. Returns `false` at EOF.
    async fn fill(&mut self) -> bool {
        while self.buffer.is_empty() {
            // Release the consumed buffer before waiting. Otherwise a silent client would not count as idle.
            self.buffer = Bytes::new();
            match self.channel.receive().await {
                Some(received) => self.buffer = received,
                None => return false,
            }
        }
        true
    }

    /// Reads one byte. Returns `None` at EOF.
    async fn read_byte(&mut self) -> Option<u8> {
        self.fill().await.then(|| self.buffer.get_u8())
    }

    /// Reads between 1 and `max` bytes. Returns `None` at EOF.
    pub(super) async fn read_chunk(&mut self, max: u64) -> Option<Bytes> {
        if !self.fill().await {
            return None;
        }
        let length = usize::try_from(max).map_or(self.buffer.len(), |max| max.min(self.buffer.len()));
        Some(self.buffer.split_to(length))
    }

    /// Reads a line without its newline. Returns `None` at EOF.
    ///
    /// A line of [`MAX_LINE_BYTES`] or more fails. EOF in the middle of a line counts as a disconnect.
    pub(super) async fn read_line(&mut self) -> Result<Option<Vec<u8>>, ScpError> {
        let mut line = Vec::new();
        while self.fill().await {
            let end = self.buffer.iter().position(|byte| *byte == b'\n');
            let length = end.unwrap_or(self.buffer.len());
            if line.len() + length >= MAX_LINE_BYTES {
                return Err(ScpError::Fatal(Message::new(RecordError::TooLong.to_string())));
            }
            line.extend_from_slice(&self.buffer[..length]);
            self.buffer.advance(length + usize::from(end.is_some()));
            if end.is_some() {
                return Ok(Some(line));
            }
        }
        if line.is_empty() {
            Ok(None)
        } else {
            Err(ScpError::Disconnected)
        }
    }

    /// Reads an acknowledgement.
    pub(super) async fn read_ack(&mut self) -> Result<Ack, ScpError> {
        let ack = match self.read_byte().await.ok_or(ScpError::Disconnected)? {
            wire::OK => return Ok(Ack::Ok),
            ERROR => Ack::Error,
            _ => Ack::Fatal,
        };
        // Discard the human-readable error message.
        self.read_line().await?;
        Ok(ack)
    }

    /// Reads the status that the sender appends to a file's data.
    ///
    /// EOF counts as success, because phpseclib and all libssh2-based clients (including curl) send only EOF here. A
    /// broken connection does not.
    pub(super) async fn read_file_status(&mut self) -> Result<Ack, ScpError> {
        if self.fill().await {
            self.read_ack().await
        } else if self.channel.is_broken() {
            Err(ScpError::Disconnected)
        } else {
            Ok(Ack::Ok)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::sync::Arc;

    use parking_lot::Mutex;
    use proptest::prelude::*;

    use super::*;
    use crate::scp::DisconnectedError;

    /// A channel that yields fixed chunks of input and then EOF.
    struct FakeChannel(Mutex<VecDeque<Bytes>>);

    impl FakeChannel {
        fn new<'a>(chunks: impl IntoIterator<Item = &'a [u8]>) -> Self {
            Self(Mutex::new(chunks.into_iter().map(Bytes::copy_from_slice).collect()))
        }
    }

    impl Channel for FakeChannel {
        type BusyGuard = ();

        async fn receive(&self) -> Option<Bytes> {
            self.0.lock().pop_front()
        }

        async fn send(&self, _bytes: Bytes) -> Result<(), DisconnectedError> {
            Err(DisconnectedError)
        }

        async fn send_stderr(&self, _text: Bytes) -> Result<(), DisconnectedError> {
            Err(DisconnectedError)
        }

        fn mark_busy(&self, _bytes: usize) {}

        fn is_overloaded(&self) -> bool {
            false
        }
    }

    fn block_on<T>(future: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap()
            .block_on(future)
    }

    #[test]
    fn reads_lines_data_and_acks_in_order() {
        block_on(async {
            let channel = FakeChannel::new([&b"C06"[..], b"44 3 a\nab", b"c\0\x01no", b" room\n\x02\nE\n"]);
            let mut input = InputReader::new(&channel);
            assert_eq!(input.read_line().await.ok().unwrap().unwrap(), b"C0644 3 a");
            assert_eq!(input.read_chunk(3).await.unwrap(), &b"ab"[..]);
            assert_eq!(input.read_chunk(1).await.unwrap(), &b"c"[..]);
            for expected in [Ack::Ok, Ack::Error, Ack::Fatal] {
                assert_eq!(input.read_ack().await.ok().unwrap(), expected);
            }
            assert_eq!(input.read_line().await.ok().unwrap().unwrap(), b"E");
            assert!(input.read_line().await.ok().unwrap().is_none());
            assert!(input.read_chunk(1).await.is_none());
            assert!(matches!(input.read_ack().await, Err(ScpError::Disconnected)));
        });
    }

    #[test]
    fn rejects_overlong_and_unterminated_lines() {
        block_on(async {
            let longest = [vec![b'n'; MAX_LINE_BYTES - 1], b"\n".to_vec()].concat();
            let channel = FakeChannel::new([&longest[..]]);
            let line = InputReader::new(&channel).read_line().await.ok().unwrap();
            assert_eq!(line.unwrap().len(), MAX_LINE_BYTES - 1);
            for chunk_size in [1, 1_000, MAX_LINE_BYTES] {
                let endless = vec![b'n'; MAX_LINE_BYTES];
                let channel = FakeChannel::new(endless.chunks(chunk_size));
                assert!(matches!(
                    InputReader::new(&channel).read_line().await,
                    Err(ScpError::Fatal(_))
                ));
            }
            let channel = FakeChannel::new([&b"C0644 1 a"[..]]);
            assert!(matches!(
                InputReader::new(&channel).read_line().await,
                Err(ScpError::Disconnected)
            ));
        });
    }

    #[test]
    fn releases_consumed_buffer() {
        block_on(async {
            let chunk: Arc<[u8]> = Arc::from(&b"E\n"[..]);
            let channel = FakeChannel(Mutex::new(VecDeque::from([Bytes::from_owner(chunk.clone())])));
            let mut input = InputReader::new(&channel);
            assert_eq!(input.read_line().await.ok().unwrap().unwrap(), b"E");
            assert!(input.read_line().await.ok().unwrap().is_none());
            assert_eq!(Arc::strong_count(&chunk), 1);
        });
    }

    proptest! {
        #[test]
        fn lines_are_independent_of_chunking(
            lines in prop::collection::vec("[a-z]{0,20}", 0..10),
            chunk_size in 1_usize..50,
        ) {
            let sent: String = lines.iter().map(|line| format!("{line}\n")).collect();
            let channel = FakeChannel::new(sent.as_bytes().chunks(chunk_size));
            let actual: Vec<_> = block_on(async {
                let mut input = InputReader::new(&channel);
                let mut actual = Vec::new();
                while let Some(line) = input.read_line().await.ok().flatten() {
                    actual.push(String::from_utf8(line).unwrap());
                }
                actual
            });
            prop_assert_eq!(actual, lines);
        }
    }
}
