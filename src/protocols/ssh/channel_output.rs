//! What one channel sends, on its way through russh: in time, and no more than the peer takes.
//!
//! What is sent is left to `sftp` and `scp`.

use std::sync::Arc;

use bytes::Bytes;
use russh::server::{Handle, Msg};
use russh::{ChannelId, ChannelWriteHalf};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::backlog::Backlog;
use super::handler::Order;
use super::limits::STALL_MAX;
use super::socket::Line;
use crate::sftp::{Gone, Outlet};

/// The sending side of a channel, from its opening on.
pub(super) struct Writer {
    pub(super) half: ChannelWriteHalf<Msg>,
    pub(super) backlog: Backlog,
    /// Bytes of the largest packet that the peer takes.
    pub(super) packet_bytes: usize,
    /// When the peer was told that it is open.
    pub(super) opened: Instant,
}

/// The way out of one channel: no more goes there than the peer's window has room for. What russh would have to keep
/// holds up all channels, and for ever once the peer has closed this one.
pub(super) struct ChannelOutlet {
    pub(super) handle: Handle,
    pub(super) channel: ChannelId,
    pub(super) writer: Arc<Writer>,
    line: Arc<Line>,
    orders: mpsc::Sender<Order>,
}

impl Outlet for ChannelOutlet {
    async fn send(&self, chunk: Bytes) -> Result<(), Gone> {
        self.writer.backlog.add(chunk.len()).await;
        self.line.reserve(chunk.len()).await;
        self.in_time(self.writer.half.data_bytes(chunk)).await
    }
}

impl ChannelOutlet {
    pub(super) fn new(handle: Handle, writer: Arc<Writer>, line: Arc<Line>, orders: mpsc::Sender<Order>) -> Self {
        Self {
            handle,
            channel: writer.half.id(),
            writer,
            line,
            orders,
        }
    }

    /// Sends to the peer's standard error.
    pub(super) async fn complain(&self, text: Bytes) -> Result<(), Gone> {
        self.line.reserve(text.len()).await;
        self.in_time(self.writer.half.extended_data_bytes(1, text)).await
    }

    /// Ends the connection: its client does better with a new one.
    pub(super) fn wear_out(&self) {
        let _ = self.orders.try_send(Order::Worn);
    }

    /// Waits while the peer takes nothing, but not for ever.
    async fn in_time(&self, sending: impl Future<Output = Result<(), russh::Error>>) -> Result<(), Gone> {
        match tokio::time::timeout(STALL_MAX, sending).await {
            Ok(Ok(())) => {
                self.line.touch();
                Ok(())
            }
            Ok(Err(_)) => Err(Gone),
            Err(_) => {
                let _ = self.orders.try_send(Order::Stalled);
                Err(Gone)
            }
        }
    }
}
