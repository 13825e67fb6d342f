//! Packet queue between the SSH layer and the SFTP worker.
//!
//! Pushing never blocks. The queue's size is bounded by `flow`, which throttles the client.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::flow::{BufferGuard, FlowControl};
use super::limits::QUEUED_OVERHEAD_BYTES;
use super::wire::{self, Framer};

/// A packet in the queue.
#[derive(Debug)]
pub struct QueuedPacket {
    /// The packet, without its length field.
    pub packet: Bytes,
    /// Counts the packet as buffered until its request completes.
    pub buffer_guard: BufferGuard,
}

/// The result of popping from the queue.
#[derive(Debug)]
pub enum InboxItem {
    /// The next packet.
    Packet(QueuedPacket),
    /// No packet is available yet.
    Empty,
    /// The client sent EOF.
    Eof,
    /// The client violated the protocol. The message says how.
    ProtocolError(String),
}

/// Queue of packets from the SSH layer to the worker.
#[derive(Debug)]
pub struct Inbox {
    flow: Arc<FlowControl>,
    state: Mutex<InboxState>,
    notify: Notify,
    is_disconnected: AtomicBool,
    on_disconnect: Notify,
}

#[derive(Debug, Default)]
struct InboxState {
    framer: Framer,
    queue: VecDeque<QueuedPacket>,
    end: Option<Option<String>>,
}

impl Inbox {
    /// Creates an empty queue whose contents are counted in `flow`.
    pub fn new(flow: Arc<FlowControl>) -> Arc<Self> {
        let framer = Framer::new(flow.buffers().clone());
        Arc::new(Self {
            flow,
            state: Mutex::new(InboxState {
                framer,
                ..InboxState::default()
            }),
            notify: Notify::new(),
            is_disconnected: AtomicBool::new(false),
            on_disconnect: Notify::new(),
        })
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, InboxState> {
        self.state.lock()
    }

    /// Splits data received on the channel into packets and queues them.
    pub fn push(&self, mut received: &[u8]) {
        let mut state = self.lock();
        let mut changed = false;
        while state.end.is_none() {
            match state.framer.next(&mut received) {
                Ok(Some(packet)) => {
                    let buffer_guard = self.flow.track_buffered(packet.len() as u64 + QUEUED_OVERHEAD_BYTES);
                    state.queue.push_back(QueuedPacket { packet, buffer_guard });
                    changed = true;
                }
                Ok(None) => break,
                Err(error) => {
                    state.end = Some(Some(error.to_string()));
                    changed = true;
                }
            }
        }
        drop(state);
        if changed {
            self.notify.notify_one();
        }
    }

    /// Records that the client sent EOF.
    pub fn mark_eof(&self) {
        self.lock().end.get_or_insert(None);
        self.notify.notify_one();
    }

    /// Returns `true` if the client sent EOF after a complete packet.
    pub fn ended_cleanly(&self) -> bool {
        let state = self.lock();
        state.end == Some(None) && !state.framer.is_mid_packet()
    }

    /// Records that the channel is gone, so that no packet will arrive and no reply can be sent.
    pub fn disconnect(&self) {
        self.is_disconnected.store(true, Ordering::Release);
        self.on_disconnect.notify_one();
    }

    /// Waits until [`disconnect`](Self::disconnect) has been called. Only one task may wait.
    pub async fn disconnected(&self) {
        while !self.is_disconnected.load(Ordering::Acquire) {
            self.on_disconnect.notified().await;
        }
    }

    /// Returns `true` if a CLOSE request is queued.
    pub fn contains_close(&self) -> bool {
        self.lock().queue.iter().any(|queued| wire::is_close(&queued.packet))
    }

    /// Closes the queue and discards all queued and future packets. `reason` is the protocol error that caused this, if
    /// any.
    pub fn close(&self, reason: Option<String>) {
        let mut state = self.lock();
        *state = InboxState {
            end: Some(reason),
            ..InboxState::default()
        };
    }

    /// Removes the next packet, or reports why there is none.
    pub fn pop(&self) -> InboxItem {
        let mut state = self.lock();
        match (state.queue.pop_front(), &state.end) {
            (Some(queued), _) => InboxItem::Packet(queued),
            (None, None) => InboxItem::Empty,
            (None, Some(None)) => InboxItem::Eof,
            (None, Some(Some(reason))) => InboxItem::ProtocolError(reason.clone()),
        }
    }

    /// Returns the number of queued packets.
    #[cfg(test)]
    pub fn count(&self) -> usize {
        self.lock().queue.len()
    }

    /// Waits until a packet, an error or EOF has arrived since the previous call.
    pub async fn changed(&self) {
        self.notify.notified().await;
    }
}
