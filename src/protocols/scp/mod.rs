//! What runs on an exec request: scp as it was before it became SFTP (`scp -O`, `scp -t`, `scp -f`), and the commands
//! by which transfer clients compare hashes. Nothing else, and never a shell: what WinSCP's SCP mode asks of one is
//! looked up in a table.
//!
//! The channel itself is left to `ssh`; files, to `vfs`. One command runs at a time in one channel.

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
mod winscp;
pub mod wire;

use std::future::Future;
use std::sync::Arc;

use argosy_model::path::VirtualPath;
use argosy_service::error_log;
use argosy_session::Session;
use argosy_vfs::{FileType, Vfs, VfsError};
use bytes::Bytes;

pub use command::{Program, Refused};
pub use winscp::is_winscp;

use input::Input;

/// What copies are called in sessions and events.
const COPY: &str = "scp";
/// What the other programs are called there.
const EXEC: &str = "exec";

/// The peer, or its connection, is gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Gone;

/// A channel, as a program sees it: standard input, output and error.
pub trait Channel: Send + Sync + 'static {
    /// Says that something is done for the peer, until it is dropped.
    type Held: Send;

    /// What the peer sent next; `None`: it sends no more.
    fn receive(&self) -> impl Future<Output = Option<Bytes>> + Send;
    /// Sends; waits while the peer takes nothing.
    fn send(&self, bytes: Bytes) -> impl Future<Output = Result<(), Gone>> + Send;
    /// Sends to the peer's standard error.
    fn complain(&self, text: Bytes) -> impl Future<Output = Result<(), Gone>> + Send;
    /// Notes that the peer is being served, with so many bytes in memory.
    fn hold(&self, bytes: usize) -> Self::Held;
    /// Whether the node holds so much that little must do.
    fn is_crowded(&self) -> bool;
}

/// Who asks whom.
#[derive(Clone)]
pub struct Context {
    /// The files.
    pub vfs: Vfs,
    /// Who asks.
    pub session: Arc<Session>,
}

impl Context {
    /// Notes in the log what the peer is not told.
    fn note(&self, error: &VfsError) {
        error_log::note(error, &self.session);
    }

    /// Whether the path leads to a folder, as far as the account may look.
    async fn is_folder(&self, path: &VirtualPath) -> bool {
        let found = self.vfs.attributes(&self.session, path, true).await;
        found.is_ok_and(|found| found.file_type == FileType::Folder)
    }
}

/// Why a program ends before its end.
enum Stop {
    /// The peer, or its connection, is gone.
    Gone,
    /// The peer gives up this copy.
    GivenUp,
    /// It is not begun; the text is for the peer.
    Refused(String),
    /// What the peer sends next may be part of it; the text is for the peer.
    Broken(String),
}

/// How a program has ended.
struct Ended {
    /// What it ends with.
    status: u32,
    /// Whatever the peer sends next is for the next program.
    in_step: bool,
}

/// What a program ends with that could not do all.
const FAILED: u32 = 1;

/// Ends scp: with what stopped it, told where somebody listens, or with whether there were errors.
async fn end<C: Channel>(channel: &C, result: Result<(), Stop>, errors: u64) -> Ended {
    let in_step = matches!(result, Ok(()) | Err(Stop::GivenUp | Stop::Refused(_)));
    let status = match result {
        Ok(()) if errors == 0 => 0,
        Err(Stop::Refused(reason) | Stop::Broken(reason)) => {
            let line = status::line("scp", b"", &reason);
            let _ = channel.send(wire::refusal(wire::FATAL, &line).into()).await;
            FAILED
        }
        Ok(()) | Err(Stop::Gone | Stop::GivenUp) => FAILED,
    };
    Ended { status, in_step }
}

impl From<Gone> for Stop {
    fn from(_: Gone) -> Self {
        Self::Gone
    }
}

impl Program {
    /// What sessions and events call what it speaks.
    pub fn protocol(&self) -> &'static str {
        match self {
            Self::Sink { .. } | Self::Source { .. } | Self::WinScp => COPY,
            Self::Hash { .. } => EXEC,
        }
    }
}

/// Runs a program to its end; what it ends with. Dropping the future drops all open files: an upload is interrupted.
pub async fn run<C: Channel>(program: Program, context: Context, channel: &C) -> u32 {
    let context = Context {
        vfs: context.vfs.speaking(program.protocol()),
        ..context
    };
    let mut input = Input::new(channel);
    match program {
        Program::WinScp => winscp::run(&context, &mut input).await,
        program => run_one(program, &context, &mut input).await.status,
    }
}

/// Runs a program that has the peer for itself until it ends.
async fn run_one<C: Channel>(program: Program, context: &Context, input: &mut Input<'_, C>) -> Ended {
    match program {
        Program::Sink {
            recursive,
            preserve,
            into_folder,
            target,
        } => {
            let flags = sink::Flags {
                recursive,
                preserve,
                into_folder,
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
            let command = hash::Command { name, hash, binary };
            let status = hash::run(context, input, &command, &paths).await;
            Ended {
                status: status.unwrap_or(FAILED),
                in_step: status.is_ok(),
            }
        }
        // It runs the others.
        Program::WinScp => Ended {
            status: FAILED,
            in_step: false,
        },
    }
}
