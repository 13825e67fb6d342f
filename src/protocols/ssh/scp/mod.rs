//! Built-in programs for SSH exec requests: legacy SCP (`scp -O`, `scp -t`, `scp -f`) and the hash commands that
//! transfer clients use to verify files.
//!
//! No other program and no shell is ever run.

pub mod command;
mod glob;
mod hash;
mod input;
pub mod limits;
pub mod shell_words;
mod sink;
mod source;
pub mod state;
pub mod status;
pub mod wire;

use std::future::Future;
use std::sync::Arc;

use argosy_model::path::{PathError, VirtualPath};
use argosy_protocol_core::error_log;
use argosy_session::Session;
use argosy_util::error::Message;
use argosy_vfs::{FileType, Vfs, VfsError};
use bytes::Bytes;
pub use command::{CommandError, Program};
use input::InputReader;

/// Protocol name of SCP transfers in sessions and events.
const PROTOCOL_SCP: &str = "scp";
/// Protocol name of the hash commands in sessions and events.
const PROTOCOL_EXEC: &str = "exec";

/// The client closed the channel or the connection was lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DisconnectedError;

/// The standard input, output and error of a program, backed by an SSH channel.
pub trait Channel: Send + Sync + 'static {
    /// Guard that marks the connection as busy until it is dropped.
    type BusyGuard: Send;

    /// Returns the next chunk of standard input, or `None` at EOF.
    fn receive(&self) -> impl Future<Output = Option<Bytes>> + Send;
    /// Returns `true` if the input has ended because the connection was lost, and not with the client's EOF.
    fn is_broken(&self) -> bool {
        false
    }
    /// Writes to standard output. Waits while the client is not reading.
    fn send(&self, bytes: Bytes) -> impl Future<Output = Result<(), DisconnectedError>> + Send;
    /// Writes to standard error.
    fn send_stderr(&self, text: Bytes) -> impl Future<Output = Result<(), DisconnectedError>> + Send;
    /// Marks the connection as busy and counts `bytes` of read buffer against the node's memory use.
    fn mark_busy(&self, bytes: usize) -> Self::BusyGuard;
    /// Returns `true` if the node has so much data buffered that reads should be small.
    fn is_overloaded(&self) -> bool;
}

/// The VFS and the session that a program runs with.
#[derive(Clone)]
pub struct ScpContext {
    /// The virtual file system.
    pub vfs: Vfs,
    /// The client's session.
    pub session: Arc<Session>,
}

impl ScpContext {
    /// Resolves a path against the start folder.
    fn resolve(&self, path: &[u8]) -> Result<VirtualPath, PathError> {
        VirtualPath::resolve(&self.session.start_folder(), path)
    }

    /// Logs the details of a storage failure, which are not sent to the client.
    fn log_error(&self, error: &VfsError) {
        error_log::log_storage_error(error, &self.session);
    }

    /// Returns `true` if `path` resolves to a folder that the account may stat.
    async fn is_folder(&self, path: &VirtualPath) -> bool {
        let attributes = self.vfs.attributes(&self.session, path, true).await;
        attributes.is_ok_and(|attributes| attributes.file_type == FileType::Folder)
    }
}

/// The reason why a program ended early.
enum ScpError {
    /// The client closed the channel or the connection was lost.
    Disconnected,
    /// The client aborted the transfer.
    Aborted,
    /// The transfer failed. The message is sent to the client.
    Fatal(Message),
}

/// Exit status of a program that failed fully or in part.
const EXIT_FAILURE: u32 = 1;

/// Finishes an SCP transfer. Sends the fatal error to the client, if there is one to report, and derives the exit
/// status from `result` and the number of per-file `errors`.
async fn finish<C: Channel>(channel: &C, result: Result<(), ScpError>, errors: u64) -> u32 {
    match result {
        Ok(()) if errors == 0 => 0,
        Err(ScpError::Fatal(reason)) => {
            let line = status::error_line("scp", b"", &reason.to_string());
            let _ = channel.send(wire::encode_error(wire::FATAL, &line).into()).await;
            EXIT_FAILURE
        }
        Ok(()) | Err(ScpError::Disconnected | ScpError::Aborted) => EXIT_FAILURE,
    }
}

impl From<DisconnectedError> for ScpError {
    fn from(_: DisconnectedError) -> Self {
        Self::Disconnected
    }
}

impl Program {
    /// Returns the protocol name recorded in sessions and events.
    pub fn protocol(&self) -> &'static str {
        match self {
            Self::Sink { .. } | Self::Source { .. } => PROTOCOL_SCP,
            Self::Hash { .. } => PROTOCOL_EXEC,
        }
    }
}

/// Runs a program to completion and returns its exit status.
///
/// Dropping the future drops all open files, which interrupts any upload.
pub async fn run<C: Channel>(program: Program, context: ScpContext, channel: &C) -> u32 {
    let context = &ScpContext {
        vfs: context.vfs.with_protocol(program.protocol()),
        ..context
    };
    let input = &mut InputReader::new(channel);

    match program {
        Program::Sink {
            recursive,
            preserve,
            require_folder: into_folder,
            target,
        } => {
            let flags = sink::SinkOptions {
                recursive,
                preserve,
                require_folder: into_folder,
            };
            sink::run(context, input, flags, &target).await
        }
        Program::Source {
            recursive,
            preserve,
            paths,
        } => source::run(context, input, (recursive, preserve), &paths).await,
        Program::Hash {
            name,
            hash,
            binary,
            paths,
        } => {
            let command = hash::HashCommand { name, hash, binary };
            let status = hash::run(context, input, &command, &paths).await;
            status.unwrap_or(EXIT_FAILURE)
        }
    }
}
