//! Buffers the data received on a channel until its program reads it.
//!
//! Adding data never blocks. `sftp::flow` limits the buffered amount by slowing down the peer. SFTP packets use
//! `sftp::inbox` instead.

use std::collections::VecDeque;
use std::sync::Arc;

use argosy_vfs::Chunk;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{Notify, watch};

use super::limits::{INPUT_BUFFER_BYTES, SMALL_INPUT_BUFFER_BYTES};
use crate::sftp::flow::{BufferGuard, FlowControl};

/// A program's standard input. Data is coalesced into chunks that are as large as possible, because each becomes one
/// file write.
#[derive(Debug)]
pub(super) struct ChannelInput {
    flow: Arc<FlowControl>,
    state: Mutex<InputState>,
    arrived: Notify,
    is_disconnected: watch::Sender<bool>,
}

#[derive(Debug, Default)]
struct InputState {
    full: VecDeque<InputBuffer>,
    filling: Option<InputBuffer>,
    eof: bool,
    is_broken: bool,
}

/// A buffer whose full capacity counts toward flow control until it is dropped.
#[derive(Debug)]
struct InputBuffer {
    chunk: Chunk,
    filled: usize,
    _reservation: BufferGuard,
}

impl AsRef<[u8]> for InputBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.chunk.as_ref()[..self.filled]
    }
}

impl InputBuffer {
    fn new(flow: &Arc<FlowControl>, received: usize) -> Self {
        let size = if received < SMALL_INPUT_BUFFER_BYTES {
            SMALL_INPUT_BUFFER_BYTES
        } else {
            INPUT_BUFFER_BYTES
        };
        Self {
            chunk: flow.buffers().take(size),
            filled: 0,
            _reservation: flow.track_buffered(size as u64),
        }
    }

    /// Copies as much of `received` as fits and returns the rest.
    fn fill<'a>(&mut self, received: &'a [u8]) -> &'a [u8] {
        let spare = &mut self.chunk.as_mut_slice()[self.filled..];
        let (fits, rest) = received.split_at(received.len().min(spare.len()));
        spare[..fits.len()].copy_from_slice(fits);
        self.filled += fits.len();
        rest
    }

    fn is_full(&self) -> bool {
        self.filled == self.chunk.len()
    }
}

impl ChannelInput {
    /// Creates an empty input whose buffers are accounted for in `flow`.
    pub(super) fn new(flow: Arc<FlowControl>) -> Arc<Self> {
        Arc::new(Self {
            flow,
            state: Mutex::default(),
            arrived: Notify::new(),
            is_disconnected: watch::Sender::new(false),
        })
    }

    fn lock(&self) -> MutexGuard<'_, InputState> {
        self.state.lock()
    }

    /// Appends data received on the channel.
    pub(super) fn push(&self, mut received: &[u8]) {
        let mut state = self.lock();
        if state.eof {
            return;
        }
        while !received.is_empty() {
            let mut buffer = match state.filling.take() {
                Some(buffer) => buffer,
                None => InputBuffer::new(&self.flow, received.len()),
            };
            received = buffer.fill(received);
            if buffer.is_full() {
                state.full.push_back(buffer);
            } else {
                state.filling = Some(buffer);
            }
        }
        drop(state);
        self.arrived.notify_one();
    }

    /// Records that the peer has sent EOF.
    pub(super) fn set_eof(&self) {
        self.lock().eof = true;
        self.arrived.notify_one();
    }

    /// Records that the channel is gone. The data that has arrived can still be read.
    pub(super) fn disconnect(&self) {
        let mut state = self.lock();
        state.is_broken = !state.eof;
        drop(state);
        self.is_disconnected.send_replace(true);
        self.set_eof();
    }

    /// Waits until [`disconnect`](Self::disconnect) has been called.
    pub(super) async fn disconnected(&self) {
        let mut receiver = self.is_disconnected.subscribe();
        let _ = receiver.wait_for(|is_disconnected| *is_disconnected).await;
    }

    /// Returns `true` if the channel was gone before the peer had sent EOF.
    pub(super) fn is_broken(&self) -> bool {
        self.lock().is_broken
    }

    /// Discards buffered data and any that arrives later. Called when the program has exited.
    pub(super) fn close(&self) {
        let mut state = self.lock();
        *state = InputState {
            eof: true,
            ..InputState::default()
        };
    }

    /// Waits for the next chunk of data. Returns `None` at EOF. This method is cancel safe.
    pub(super) async fn recv(&self) -> Option<Bytes> {
        loop {
            {
                let mut state = self.lock();
                let next = state.full.pop_front();
                if let Some(buffer) = next.or_else(|| state.filling.take()) {
                    return Some(Bytes::from_owner(buffer));
                }
                if state.eof {
                    return None;
                }
            }
            self.arrived.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::sftp::flow::NodeFlowControl;

    fn new_input() -> (Arc<ChannelInput>, Arc<FlowControl>) {
        let flow = FlowControl::new(Arc::new(NodeFlowControl::default()));
        (ChannelInput::new(flow.clone()), flow)
    }

    #[tokio::test]
    async fn preserves_data_across_chunk_boundaries() {
        let (input, flow) = new_input();
        let mut expected = Vec::new();
        for (number, length) in [1, 5, 40_000, 300_000, 0, 3, 700_000].into_iter().enumerate() {
            let bytes: Vec<u8> = (0..length).map(|index| (index * 7 + number) as u8).collect();
            input.push(&bytes);
            expected.extend_from_slice(&bytes);
        }
        input.set_eof();
        input.push(b"too late");
        let mut received = Vec::new();
        while let Some(bytes) = input.recv().await {
            assert!(flow.is_busy());
            received.extend_from_slice(&bytes);
        }
        assert!(received == expected);
        assert!(!flow.is_busy(), "all buffers should be released");
    }

    #[tokio::test]
    async fn discards_data_after_close() {
        let (input, flow) = new_input();
        input.push(&[0; 300_000]);
        input.close();
        input.push(b"more");
        assert!(!flow.is_busy());
        assert_eq!(input.recv().await, None);
    }

    #[tokio::test]
    async fn small_packets_count_by_buffer_size() {
        let (input, flow) = new_input();
        for _ in 0..SMALL_INPUT_BUFFER_BYTES * 2 {
            input.push(b"x");
        }
        assert_eq!(input.lock().full.len(), 2);
        let first = input.recv().await.unwrap();
        assert_eq!(first.len(), SMALL_INPUT_BUFFER_BYTES);
        drop(first);
        assert!(flow.is_busy());
    }

    #[tokio::test]
    async fn reader_wakes_on_data_and_eof() {
        let (input, _) = new_input();
        let reader = input.clone();
        let task = tokio::spawn(async move { (reader.recv().await, reader.recv().await) });
        tokio::task::yield_now().await;
        input.push(b"a");
        tokio::time::sleep(Duration::from_millis(1)).await;
        input.set_eof();
        let (first, second) = task.await.unwrap();
        assert_eq!(first.unwrap(), &b"a"[..]);
        assert_eq!(second, None);
    }
}
