//! An open session channel and the task that runs SFTP or a program on it.
//!
//! `handler` decides which channels may be opened, `sftp` implements the subsystem, and `exec` runs programs.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use argosy_protocol_core::ServiceContext;
use argosy_session::Session;
use argosy_util::task::spawn;
use futures_util::FutureExt;
use russh::Channel;
use russh::server::Msg;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::PROTOCOL;
use super::backlog::Backlog;
use super::channel_input::ChannelInput;
use super::channel_output::{ChannelOutput, ChannelWriter};
use super::exec::{self, ProgramChannel};
use crate::scp;
use crate::sftp::flow::FlowControl;
use crate::sftp::inbox::Inbox;
use crate::sftp::{self, SftpExit};

/// An open session channel.
pub(super) struct OpenChannel {
    pub(super) writer: Arc<ChannelWriter>,
    /// `None` until the client starts SFTP or a program.
    pub(super) subsystem: Option<Subsystem>,
}

/// The SFTP subsystem or program that runs on a channel.
pub(super) enum Subsystem {
    /// The SFTP subsystem.
    Sftp { inbox: Arc<Inbox>, worker: JoinHandle<()> },
    /// A built-in program, such as `scp`.
    Program {
        input: Arc<ChannelInput>,
        worker: JoinHandle<()>,
        is_upload: bool,
    },
}

impl Drop for Subsystem {
    fn drop(&mut self) {
        match self {
            // The worker ends once it has completed the uploads that the client has sent in full.
            Self::Sftp { inbox, .. } => inbox.disconnect(),
            Self::Program {
                input, is_upload: true, ..
            } => input.disconnect(),
            Self::Program { worker, .. } => worker.abort(),
        }
    }
}

impl OpenChannel {
    /// Wraps a newly accepted channel. Only the write half is retained, because incoming data arrives through the
    /// handler.
    pub(super) async fn new(channel: Channel<Msg>) -> Self {
        let writer = ChannelWriter {
            packet_bytes: channel.writable_packet_size().await.clamp(1, 64 * 1024),
            write_half: channel.split().1,
            backlog: Backlog::default(),
            opened_at: Instant::now(),
        };
        Self {
            writer: Arc::new(writer),
            subsystem: None,
        }
    }

    /// Returns `true` if the channel's task has finished and closed it. russh reports only channels that the peer
    /// closes first.
    pub(super) fn is_finished(&self) -> bool {
        match &self.subsystem {
            None => false,
            Some(Subsystem::Sftp { worker, .. } | Subsystem::Program { worker, .. }) => worker.is_finished(),
        }
    }
}

impl Subsystem {
    /// Starts a program. See [`ProgramChannel`] for `is_last`.
    pub(super) fn start_program(
        node: &ServiceContext,
        session: Arc<Session>,
        flow: Arc<FlowControl>,
        outlet: ChannelOutput,
        (program, is_last): (scp::Program, Arc<AtomicBool>),
    ) -> Self {
        session.set_protocol(program.protocol());
        let vfs = node.vfs.for_client();
        let input = ChannelInput::new(flow.clone());
        let channel = ProgramChannel {
            outlet,
            input: input.clone(),
            flow,
            is_last,
        };
        let is_upload = matches!(program, scp::Program::Sink { .. });
        let worker = spawn(exec::run(program, scp::ScpContext { vfs, session }, channel));
        Self::Program {
            input,
            worker,
            is_upload,
        }
    }

    /// Starts SFTP for a client whose SSH identification string is `version`. See [`sftp::SftpChannel`] for
    /// `publish_on_logout`.
    pub(super) fn start_sftp(
        node: &ServiceContext,
        session: Arc<Session>,
        flow: Arc<FlowControl>,
        outlet: ChannelOutput,
        version: &[u8],
        publish_on_logout: Option<watch::Receiver<bool>>,
    ) -> Self {
        session.set_protocol(PROTOCOL);

        let handle = outlet.handle.clone();
        let channel = outlet.channel;
        let inbox = Inbox::new(flow.clone());

        let own_block = argosy_model::hold::library_block(version);
        let serving = sftp::serve(sftp::SftpChannel {
            vfs: node.vfs.for_client().with_resume().with_own_block(own_block),
            session: session.clone(),
            clock: node.clock.clone(),
            inbox: inbox.clone(),
            flow,
            max_packet_bytes: outlet.writer.packet_bytes,
            sink: outlet,
            link_first: sftp::sends_link_first(version),
            publish_on_logout,
        });

        let worker_inbox = inbox.clone();
        let worker = spawn(async move {
            let outcome = AssertUnwindSafe(serving).catch_unwind().await.unwrap_or_else(|_| {
                tracing::error!(session = %session.id, "SFTP channel task panicked; other channels are not affected");
                SftpExit::ProtocolError("internal server error".to_owned())
            });
            // Otherwise unprocessed requests would count as in flight for the rest of the connection.
            worker_inbox.close(None);
            exec::finish_sftp(&handle, channel, outcome).await;
        });

        Self::Sftp { inbox, worker }
    }
}
