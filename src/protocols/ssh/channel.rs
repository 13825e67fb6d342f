//! An open channel, and the task that serves it: SFTP or a program.
//!
//! Which channels there may be is left to `handler`; the words of SFTP, to `sftp`; how a program runs, to `exec`.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use argosy_service::ServiceContext;
use argosy_session::Session;
use futures_util::FutureExt;
use russh::Channel;
use russh::server::Msg;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::PROTOCOL;
use super::backlog::Backlog;
use super::channel_input::Intake;
use super::channel_output::{ChannelOutlet, Writer};
use super::exec::{self, ProgramChannel};
use crate::scp;
use crate::sftp::flow::Flow;
use crate::sftp::inbox::Inbox;
use crate::sftp::{self, Ended};

/// A channel that is open.
pub(super) struct Open {
    pub(super) writer: Arc<Writer>,
    /// `None`: nothing runs on it yet.
    pub(super) subsystem: Option<Subsystem>,
}

/// What a channel is used for.
pub(super) enum Subsystem {
    /// SFTP.
    Sftp { inbox: Arc<Inbox>, worker: Worker },
    /// A program.
    Program { intake: Arc<Intake>, worker: Worker },
}

/// Ends its task when dropped.
pub(super) struct Worker(JoinHandle<()>);

impl Drop for Worker {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Open {
    /// One that is accepted now. What it receives comes by the handler.
    pub(super) async fn new(channel: Channel<Msg>) -> Self {
        let writer = Writer {
            packet_bytes: channel.writable_packet_size().await.clamp(1, 64 * 1024),
            half: channel.split().1,
            backlog: Backlog::default(),
            opened: Instant::now(),
        };
        Self {
            writer: Arc::new(writer),
            subsystem: None,
        }
    }

    /// Whether what ran on it has closed it. russh tells only of channels that the peer closes first.
    pub(super) fn has_ended(&self) -> bool {
        match &self.subsystem {
            None => false,
            Some(Subsystem::Sftp { worker, .. } | Subsystem::Program { worker, .. }) => worker.0.is_finished(),
        }
    }
}

impl Subsystem {
    /// Starts a program; `is_last` is as in [`ProgramChannel`].
    pub(super) fn program(
        node: &ServiceContext,
        session: Arc<Session>,
        flow: Arc<Flow>,
        outlet: ChannelOutlet,
        (program, is_last): (scp::Program, Arc<AtomicBool>),
    ) -> Self {
        session.speaks(program.protocol());
        let vfs = node.vfs.for_client();
        let intake = Intake::new(flow.clone());
        let running = ProgramChannel {
            outlet,
            intake: intake.clone(),
            flow,
            is_last,
        };
        let worker = tokio::spawn(exec::run(program, scp::Context { vfs, session }, running));
        Self::Program {
            intake,
            worker: Worker(worker),
        }
    }

    /// Starts SFTP for a client that shows this SSH version.
    pub(super) fn sftp(
        node: &ServiceContext,
        session: Arc<Session>,
        flow: Arc<Flow>,
        outlet: ChannelOutlet,
        version: &[u8],
    ) -> Self {
        session.speaks(PROTOCOL);
        let (handle, channel) = (outlet.handle.clone(), outlet.channel);
        let inbox = Inbox::new(flow.clone());
        let serving = sftp::serve(sftp::Channel {
            vfs: node.vfs.for_client(),
            session: session.clone(),
            clock: node.clock.clone(),
            inbox: inbox.clone(),
            flow,
            packet_bytes: outlet.writer.packet_bytes,
            outlet,
            link_first: sftp::sends_link_first(version),
        });
        let left = inbox.clone();
        let worker = tokio::spawn(async move {
            let ended = AssertUnwindSafe(serving).catch_unwind().await.unwrap_or_else(|_| {
                tracing::error!(session = %session.id, "an SFTP channel panicked; only it has ended");
                Ended::Broken("the server failed".to_owned())
            });
            // Or what nobody takes would count as under way for as long as the connection lasts.
            left.close(None);
            exec::end_sftp(&handle, channel, ended).await;
        });
        Self::Sftp {
            inbox,
            worker: Worker(worker),
        }
    }
}
