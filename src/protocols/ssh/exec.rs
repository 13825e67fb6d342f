//! A program on a channel: starts what `scp` offers, carries its bytes, and ends the channel as a program ends.
//!
//! Which programs there are is left to `scp`. No process is started, and there is no shell.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures_util::FutureExt;
use russh::ChannelId;
use russh::server::Handle;

use super::channel_input::Intake;
use super::channel_output::ChannelOutlet;
use super::limits::{LAST_WORDS, TEXT_BYTES_MAX};
use crate::scp::{self, Channel, Context, Gone, Program, Refused};
use crate::sftp::flow::{Flow, Held, Reading};
use crate::sftp::{Ended, Outlet};

/// A program's channel.
pub(super) struct ProgramChannel {
    pub(super) outlet: ChannelOutlet,
    pub(super) intake: Arc<Intake>,
    pub(super) flow: Arc<Flow>,
    /// The connection ends with this program if nothing else is in use there.
    pub(super) is_last: Arc<AtomicBool>,
}

/// What is done for the peer at the moment.
pub(super) struct Serving {
    _held: Held,
    _reading: Option<Reading>,
}

impl Channel for ProgramChannel {
    type Held = Serving;

    async fn receive(&self) -> Option<Bytes> {
        self.intake.take().await
    }

    async fn send(&self, bytes: Bytes) -> Result<(), Gone> {
        self.outlet.send(bytes).await.map_err(|_| Gone)
    }

    async fn complain(&self, text: Bytes) -> Result<(), Gone> {
        self.outlet.complain(text).await.map_err(|_| Gone)
    }

    fn hold(&self, bytes: usize) -> Serving {
        Serving {
            // One at least: who is served is not idle.
            _held: self.flow.hold(1),
            _reading: (bytes > 0).then(|| self.flow.read(bytes as u64)),
        }
    }

    fn is_crowded(&self) -> bool {
        self.flow.reads_are_scarce()
    }
}

/// Runs `program` to its end, and ends the channel.
pub(super) async fn run(program: Program, context: Context, channel: ProgramChannel) {
    let (vfs, session) = (context.vfs.clone(), context.session.clone());
    let running = AssertUnwindSafe(scp::run(program, context, &channel)).catch_unwind();
    let status = running.await.unwrap_or_else(|_| {
        tracing::error!(session = %session.id, "a program's channel panicked; only it has ended");
        1
    });
    channel.intake.close();
    let ProgramChannel {
        outlet, flow, is_last, ..
    } = &channel;
    let _ = outlet.handle.exit_status_request(outlet.channel, status).await;
    if is_last.load(Ordering::Relaxed) {
        tokio::time::sleep(LAST_WORDS).await;
        if is_last.load(Ordering::Relaxed) && !flow.is_busy() && !vfs.has_open(&session) {
            outlet.wear_out();
        }
    }
    close(&outlet.handle, outlet.channel).await;
}

/// Ends a channel of SFTP as a program ends.
pub(super) async fn end_sftp(handle: &Handle, channel: ChannelId, ended: Ended) {
    let status = match ended {
        Ended::Finished => 0,
        Ended::Broken(reason) => {
            let mut text = format!("SFTP: {reason}\r\n");
            text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
            let _ = handle.extended_data(channel, 1, text).await;
            1
        }
        Ended::Gone => return,
    };
    let _ = handle.exit_status_request(channel, status).await;
    close(handle, channel).await;
}

async fn close(handle: &Handle, channel: ChannelId) {
    let _ = handle.eof(channel).await;
    let _ = handle.close(channel).await;
}

/// The text of a refusal, for the peer's terminal.
pub(super) fn refusal(refused: &Refused) -> Bytes {
    let mut text = refused.text.clone();
    text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
    text.push_str("\r\n");
    text.into()
}
