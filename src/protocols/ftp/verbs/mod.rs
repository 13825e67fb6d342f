//! FTP command handlers, one module per group of related commands.

mod data_setup;
pub(super) mod features;
mod login;
pub(super) mod metadata;
mod parameters;
pub(super) mod paths;
mod security;
mod transfers;

use std::sync::Arc;

use argosy_model::clock::Clock;
use argosy_session::Session;
use argosy_vfs::{Vfs, VfsError};
pub(super) use features::{is_allowed_before_login, stateless_reply};
pub(super) use parameters::{mode_reply, stru_reply};

use super::limits::{FILE_RELEASE_POLL_INTERVAL, FILE_RELEASE_TIMEOUT};
use super::state::{StateChange, VfsTask};
use super::wire::Reply;

/// The VFS, session and clock that a command operates with.
#[derive(Clone)]
pub(super) struct CommandContext {
    pub(super) vfs: Vfs,
    pub(super) session: Arc<Session>,
    pub(super) clock: Clock,
    pub(super) reported_size: crate::resume::ReportedSize,
    pub(super) software: crate::wire::command::ClientSoftware,
}

impl CommandContext {
    /// Waits until the file of an aborted transfer has been closed, which happens in the background after its queued
    /// writes. Until then, the size of the partial upload is not final.
    pub(super) async fn wait_for_aborted_transfer(&self) {
        let deadline = tokio::time::Instant::now() + FILE_RELEASE_TIMEOUT;
        while self.vfs.has_open_handles(&self.session) && tokio::time::Instant::now() < deadline {
            tokio::time::sleep(FILE_RELEASE_POLL_INTERVAL).await;
        }
    }
}

/// The reply and optional state change produced by a task.
pub(super) struct TaskOutput {
    pub(super) reply: Reply,
    pub(super) change: Option<StateChange>,
}

impl From<Reply> for TaskOutput {
    fn from(reply: Reply) -> Self {
        Self { reply, change: None }
    }
}

type TaskResult = Result<TaskOutput, VfsError>;

/// Runs a VFS task, converting any error to a reply.
pub(super) async fn run_task(context: CommandContext, task: VfsTask) -> TaskOutput {
    context.wait_for_aborted_transfer().await;
    let result = match task {
        VfsTask::Mlst(..)
        | VfsTask::Hash(..)
        | VfsTask::Xhash(..)
        | VfsTask::Size(_)
        | VfsTask::Modified(..)
        | VfsTask::List(..) => metadata::run_task(&context, task).await,
        other => paths::run_task(&context, other).await,
    };
    result.unwrap_or_else(|error| super::status::log_and_reply(&error, &context.session).into())
}
