//! Sends the output of `sftp` and `scp` through russh, with backpressure and a timeout for stalled peers.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::poll_immediate;
use russh::server::{Handle, Msg};
use russh::{ChannelId, ChannelWriteHalf};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::backlog::Backlog;
use super::handler::Notification;
use super::limits::STALL_TIMEOUT;
use super::socket::SocketControl;
use crate::sftp::flow::FlowControl;
use crate::sftp::{DisconnectedError, ReplySink};

/// The sending side of a channel, created when the channel is opened.
pub(super) struct ChannelWriter {
    pub(super) write_half: ChannelWriteHalf<Msg>,
    pub(super) backlog: Backlog,
    /// The peer's maximum packet size, in bytes.
    pub(super) packet_bytes: usize,
    /// The time at which the channel was confirmed to the peer.
    pub(super) opened_at: Instant,
}

/// The output of one channel.
///
/// It never passes russh more than fits in the peer's window. Data that russh has to queue blocks all channels of the
/// connection, and does so forever if the peer closes this channel.
pub(super) struct ChannelOutput {
    pub(super) handle: Handle,
    pub(super) channel: ChannelId,
    pub(super) writer: Arc<ChannelWriter>,
    socket_control: Arc<SocketControl>,
    flow: Arc<FlowControl>,
    notifications: mpsc::Sender<Notification>,
}

impl ReplySink for ChannelOutput {
    async fn send(&self, chunk: Bytes) -> Result<(), DisconnectedError> {
        self.writer.backlog.add(chunk.len()).await;
        self.socket_control.reserve(chunk.len()).await;
        self.with_stall_timeout(self.writer.write_half.data_bytes(chunk)).await
    }
}

impl ChannelOutput {
    pub(super) fn new(
        handle: Handle,
        writer: Arc<ChannelWriter>,
        socket_control: Arc<SocketControl>,
        flow: Arc<FlowControl>,
        notifications: mpsc::Sender<Notification>,
    ) -> Self {
        Self {
            handle,
            channel: writer.write_half.id(),
            writer,
            socket_control,
            flow,
            notifications,
        }
    }

    /// Sends `text` to the peer's standard error.
    pub(super) async fn send_stderr(&self, text: Bytes) -> Result<(), DisconnectedError> {
        self.socket_control.reserve(text.len()).await;
        self.with_stall_timeout(self.writer.write_half.extended_data_bytes(1, text))
            .await
    }

    /// Asks the connection to close because it has used too many channels, so that the client reconnects.
    pub(super) fn request_reconnect(&self) {
        let _ = self.notifications.try_send(Notification::TooManyClosedChannels);
    }

    /// Awaits `sending`. If the peer accepts no data within [`STALL_TIMEOUT`], asks the connection to close.
    async fn with_stall_timeout(
        &self,
        sending: impl Future<Output = Result<(), russh::Error>>,
    ) -> Result<(), DisconnectedError> {
        let mut sending = std::pin::pin!(sending);
        let result = match poll_immediate(&mut sending).await {
            Some(sent) => Ok(sent),
            None => {
                let _blocked = self.flow.track_blocked_reply();
                tokio::time::timeout(STALL_TIMEOUT, sending).await
            }
        };
        match result {
            Ok(Ok(())) => {
                self.socket_control.touch();
                Ok(())
            }
            Ok(Err(_)) => Err(DisconnectedError),
            Err(_) => {
                let _ = self.notifications.try_send(Notification::Stalled);
                Err(DisconnectedError)
            }
        }
    }
}
