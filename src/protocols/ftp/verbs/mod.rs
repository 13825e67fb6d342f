//! The verbs: what each decides, and what it asks of the Vfs. A file per small family.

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

use super::state::{Change, Task};
use super::wire::Reply;

pub(super) use features::{about, before_login};
pub(super) use parameters::{mode, structure};

/// Who asks whom.
#[derive(Clone)]
pub(super) struct Context {
    pub(super) vfs: Vfs,
    pub(super) session: Arc<Session>,
    pub(super) clock: Clock,
}

/// What came of a task.
pub(super) struct Done {
    pub(super) reply: Reply,
    pub(super) change: Option<Change>,
}

impl From<Reply> for Done {
    fn from(reply: Reply) -> Self {
        Self { reply, change: None }
    }
}

type Answer = Result<Done, VfsError>;

/// Does a task.
pub(super) async fn perform(context: Context, task: Task) -> Done {
    let answer = match task {
        Task::Facts(..) | Task::Hash(..) | Task::Xhash(..) | Task::Size(_) | Task::Modified(..) | Task::List(_) => {
            metadata::perform(&context, task).await
        }
        other => paths::perform(&context, other).await,
    };
    answer.unwrap_or_else(|error| super::status::refusal(&error, &context.session).into())
}
