//! Commands that navigate or modify the file tree: CWD, CDUP, PWD, MKD, RMD, DELE, RNFR, RNTO, MFMT, SITE CHMOD and
//! SITE UTIME.

use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_vfs::{AttributeChange, FileType, VfsError};

use super::{CommandContext, TaskOutput, TaskResult};
use crate::resume::forget_size;
use crate::state::{Action, SessionState, StateChange, VfsTask};
use crate::wire::command::parse_time_and_path;
use crate::wire::reply::quote_path;
use crate::wire::{Command, Reply, time};

impl SessionState {
    pub(crate) fn pwd(&self) -> Reply {
        Reply::new(
            257,
            [&quote_path(self.folder.as_bytes())[..], b" is the current directory."].concat(),
        )
    }

    pub(crate) fn rnto(&mut self, path: &[u8]) -> Action {
        let Some(from) = self.rename_from.take() else {
            return Action::Reply(Reply::new(503, "Use RNFR first."));
        };
        match self.resolve_path(path) {
            Ok(to) => Action::Task(VfsTask::Rename { from, to }),
            Err(reply) => Action::Reply(reply),
        }
    }

    /// Resolves the command's path argument and returns the VFS task for it.
    pub(crate) fn build_task(&mut self, command: Command) -> Action {
        let facts = self.facts;
        let hash = self.hash;

        let (argument, to_task): (Vec<u8>, Box<dyn FnOnce(VirtualPath) -> VfsTask>) = match command {
            Command::Cwd(path) => (path, Box::new(VfsTask::ChangeFolder)),
            Command::Cdup => (b"..".to_vec(), Box::new(VfsTask::ChangeFolder)),
            Command::Mkd(path) => (path, Box::new(VfsTask::CreateFolder)),
            Command::Rmd(path) => (path, Box::new(VfsTask::RemoveFolder)),
            Command::Dele(path) => (path, Box::new(VfsTask::Delete)),
            Command::Rnfr(path) => (path, Box::new(VfsTask::RenameFrom)),
            Command::Size(path) => (path, Box::new(VfsTask::Size)),
            Command::Mdtm(argument) => {
                let set_time =
                    parse_time_and_path(&argument).and_then(|(time, path)| Some((time, self.resolve_path(path).ok()?)));
                (argument, Box::new(move |path| VfsTask::Modified(path, set_time)))
            }
            Command::Mfmt(time, path) => (path, Box::new(move |path| VfsTask::SetModified(path, time))),
            Command::SiteUtime(accessed, modified, path) => {
                (path, Box::new(move |path| VfsTask::SetTimes(path, accessed, modified)))
            }
            Command::SiteChmod(mode, path) => (path, Box::new(move |path| VfsTask::SetMode(path, mode))),
            Command::Mlst(path) => (path, Box::new(move |path| VfsTask::Mlst(path, facts))),
            Command::Hash(path) => (path, Box::new(move |path| VfsTask::Hash(path, hash))),
            Command::Xhash(hash, path, range) => (path, Box::new(move |path| VfsTask::Xhash(path, hash, range))),
            Command::Stat(Some((options, path))) => (path, Box::new(move |path| VfsTask::List(path, options))),
            _ => return Action::Reply(Reply::new(500, "Unknown command.")),
        };

        match self.resolve_path(&argument) {
            Ok(path) => Action::Task(to_task(path)),
            Err(reply) => Action::Reply(reply),
        }
    }
}

fn ok_reply(code: u16, text: &str) -> TaskResult {
    Ok(Reply::new(code, text).into())
}

/// Runs a task that navigates or modifies the file tree.
pub(super) async fn run_task(context: &CommandContext, task: VfsTask) -> TaskResult {
    let vfs = &context.vfs;
    let session = &context.session;

    match task {
        VfsTask::ChangeFolder(path) => {
            if vfs.attributes(session, &path, true).await?.file_type != FileType::Folder {
                return Err(VfsError::NotFolder);
            }
            let text = [&quote_path(path.as_bytes())[..], b" is the current directory."].concat();
            Ok(TaskOutput {
                reply: Reply::new(250, text),
                change: Some(StateChange::Folder(path)),
            })
        }
        VfsTask::CreateFolder(path) => {
            vfs.create_folder(session, &path, None).await?;
            let text = [&quote_path(path.as_bytes())[..], b" created."].concat();
            Ok(Reply::new(257, text).into())
        }
        VfsTask::RemoveFolder(path) => {
            vfs.remove_folder(session, &path).await?;
            ok_reply(250, "Directory removed.")
        }
        VfsTask::Delete(path) => {
            vfs.remove(session, &path).await?;
            forget_size(context, &path);
            ok_reply(250, "File deleted.")
        }
        VfsTask::RenameFrom(path) => {
            vfs.attributes(session, &path, false).await?;
            Ok(TaskOutput {
                reply: Reply::new(350, "Ready for RNTO."),
                change: Some(StateChange::RenameFrom(path)),
            })
        }
        VfsTask::Rename { from, to } => {
            // As is customary for FTP servers, replace an existing target. The VFS checks the overwrite permission.
            vfs.rename_or_move(session, &from, &to, true).await?;
            forget_size(context, &to);
            ok_reply(250, "Rename successful.")
        }
        VfsTask::SetMode(path, mode) => {
            let change = AttributeChange {
                mode: Some(mode),
                ..AttributeChange::default()
            };
            vfs.set_attributes(session, &path, &change).await?;
            ok_reply(200, "File mode changed.")
        }
        VfsTask::SetModified(path, time) => {
            let accessed = vfs.attributes(session, &path, true).await?.accessed;
            set_times(context, &path, accessed, time).await?;
            let text = format!("Modify={}; ", time::format(time)).into_bytes();
            Ok(Reply::new(213, [&text[..], path.as_bytes()].concat()).into())
        }
        VfsTask::SetTimes(path, accessed, modified) => {
            set_times(context, &path, accessed, modified).await?;
            ok_reply(200, "File times changed.")
        }
        _ => ok_reply(500, "Not a file management command."),
    }
}

async fn set_times(
    context: &CommandContext,
    path: &VirtualPath,
    accessed: UnixMillis,
    modified: UnixMillis,
) -> Result<(), VfsError> {
    let change = AttributeChange {
        times: Some((accessed, modified)),
        ..AttributeChange::default()
    };
    context.vfs.set_attributes(&context.session, path, &change).await
}
