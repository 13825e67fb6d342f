//! Runs a built-in program on a channel, forwards its input and output, and reports its exit status.
//!
//! The programs are implemented in `scp`. No process is spawned, and there is no shell.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures_util::FutureExt;
use russh::ChannelId;
use russh::server::Handle;

use super::channel_input::ChannelInput;
use super::channel_output::ChannelOutput;
use super::limits::{EXIT_STATUS_DELAY, MAX_ERROR_TEXT_BYTES};
use crate::scp::{self, Channel, CommandError, DisconnectedError, Program, ScpContext};
use crate::sftp::flow::{BufferGuard, FlowControl, ReadGuard};
use crate::sftp::limits::COMPLETION_TIMEOUT;
use crate::sftp::{ReplySink, SftpExit};

/// The channel that a program runs on.
pub(super) struct ProgramChannel {
    pub(super) outlet: ChannelOutput,
    pub(super) input: Arc<ChannelInput>,
    pub(super) flow: Arc<FlowControl>,
    /// If set, the connection is closed when this program exits, unless something else on it is still in use.
    pub(super) is_last: Arc<AtomicBool>,
}

/// Marks the connection as busy and accounts for the memory in use, until dropped.
pub(super) struct BusyGuard {
    _reservation: BufferGuard,
    _reading: Option<ReadGuard>,
}

impl Channel for ProgramChannel {
    type BusyGuard = BusyGuard;

    async fn receive(&self) -> Option<Bytes> {
        self.input.recv().await
    }

    fn is_broken(&self) -> bool {
        self.input.is_broken()
    }

    async fn send(&self, bytes: Bytes) -> Result<(), DisconnectedError> {
        tokio::select! {
            biased;
            // An upload continues without its acknowledgements.
            () = self.input.disconnected() => Ok(()),
            sent = self.outlet.send(bytes) => sent.map_err(|_| DisconnectedError),
        }
    }

    async fn send_stderr(&self, text: Bytes) -> Result<(), DisconnectedError> {
        self.outlet.send_stderr(text).await.map_err(|_| DisconnectedError)
    }

    fn mark_busy(&self, bytes: usize) -> BusyGuard {
        BusyGuard {
            // Reserve one byte so that the connection does not count as idle.
            _reservation: self.flow.track_buffered(1),
            _reading: (bytes > 0).then(|| self.flow.track_read(bytes as u64)),
        }
    }

    fn is_overloaded(&self) -> bool {
        self.flow.reads_are_limited()
    }
}

/// Runs `program` to completion, sends its exit status and closes the channel.
pub(super) async fn run(program: Program, context: ScpContext, channel: ProgramChannel) {
    let vfs = context.vfs.clone();
    let session = context.session.clone();

    let running = AssertUnwindSafe(scp::run(program, context, &channel)).catch_unwind();
    let mut running = std::pin::pin!(running);
    let outcome = tokio::select! {
        biased;
        () = channel.input.disconnected() => {
            let _ = tokio::time::timeout(COMPLETION_TIMEOUT, running.as_mut()).await;
            return;
        }
        outcome = running.as_mut() => outcome,
    };

    let status = outcome.unwrap_or_else(|_| {
        tracing::error!(session = %session.id, "program on an SSH channel panicked; other channels are not affected");
        1
    });

    channel.input.close();
    let ProgramChannel {
        outlet, flow, is_last, ..
    } = &channel;
    let _ = outlet.handle.exit_status_request(outlet.channel, status).await;

    if is_last.load(Ordering::Relaxed) {
        tokio::time::sleep(EXIT_STATUS_DELAY).await;
        if is_last.load(Ordering::Relaxed) && !flow.is_busy() && !vfs.has_open_handles(&session) {
            outlet.request_reconnect();
        }
    }

    close(&outlet.handle, outlet.channel).await;
}

/// Sends the exit status of the SFTP subsystem and closes its channel.
pub(super) async fn finish_sftp(handle: &Handle, channel: ChannelId, outcome: SftpExit) {
    let status = match outcome {
        SftpExit::Eof => 0,
        SftpExit::ProtocolError(reason) => {
            let mut text = format!("SFTP: {reason}\r\n");
            text.truncate(text.floor_char_boundary(MAX_ERROR_TEXT_BYTES));
            let _ = handle.extended_data(channel, 1, text).await;
            1
        }
        SftpExit::Disconnected => return,
    };
    let _ = handle.exit_status_request(channel, status).await;
    close(handle, channel).await;
}

async fn close(handle: &Handle, channel: ChannelId) {
    let _ = handle.eof(channel).await;
    let _ = handle.close(channel).await;
}

/// Formats the message of a rejected command for the peer's terminal.
pub(super) fn format_rejection(rejection: &CommandError) -> Bytes {
    let mut text = rejection.message.clone();
    text.truncate(text.floor_char_boundary(MAX_ERROR_TEXT_BYTES));
    text.push_str("\r\n");
    text.into()
}
