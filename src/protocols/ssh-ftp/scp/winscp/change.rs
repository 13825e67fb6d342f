//! Implements the WinSCP commands that modify files: `rm`, `mv`, `cp`, `mkdir`, `chmod` and `ln`.

use argosy_model::catalog::Operation;
use argosy_model::path::VirtualPath;
use argosy_vfs::tree::{EntryFailure, TreeOps};
use argosy_vfs::{AttributeChange, FileType, VfsError};

use super::line::ModifyCommand;
use super::mode::ModeChange;
use super::{FileError, ShellState, with_path};
use crate::scp::ScpContext;
use crate::scp::shell_words::ShellWord;

impl ShellState<'_> {
    /// Runs a modifying command. Returns the command's name, for error messages, and the result.
    pub(super) async fn apply(&self, change: ModifyCommand) -> (&'static str, Result<(), FileError>) {
        match change {
            ModifyCommand::Remove(path) => ("rm", self.remove(&path).await),
            ModifyCommand::Move(from, to) => ("mv", self.move_path(&from, &to).await),
            ModifyCommand::Copy(from, to) => ("cp", self.copy(&from, &to).await),
            ModifyCommand::CreateFolder(path) => ("mkdir", self.create_folder(&path).await),
            ModifyCommand::Chmod {
                recursive,
                change,
                path,
            } => ("chmod", self.set_mode(&path, recursive, &change).await),
            ModifyCommand::Link { symbolic, target, link } => ("ln", self.link(symbolic, &target, &link).await),
        }
    }

    fn walker(&self) -> TreeOps<'_> {
        TreeOps {
            vfs: &self.context.vfs,
            session: &self.context.session,
        }
    }

    /// Removes a file or a folder tree. As with `rm -f`, a missing path is not an error.
    async fn remove(&self, path: &ShellWord) -> Result<(), FileError> {
        let ScpContext { vfs, session } = self.context;
        let path = self.resolve(path)?;
        if path.is_root() {
            let reason = "cannot remove the root folder; specify the entries to remove";
            return Err(with_path(&path)(VfsError::Unsupported(reason.to_owned())));
        }
        let removed = match vfs.attributes(session, &path, false).await {
            Ok(attributes) if attributes.file_type == FileType::Folder => self.walker().remove(&path).await,
            Ok(_) => vfs.remove(session, &path).await,
            Err(error) => Err(error),
        };
        match removed {
            Err(VfsError::NotFound) => Ok(()),
            removed => removed.map_err(with_path(&path)),
        }
    }

    async fn move_path(&self, from: &ShellWord, to: &ShellWord) -> Result<(), FileError> {
        let ScpContext { vfs, session } = self.context;
        let from = self.resolve(from)?;
        let attributes = vfs.attributes(session, &from, false).await.map_err(with_path(&from))?;
        let to = self.move_destination(&from, self.resolve(to)?).await;
        let moved = self.walker().move_path(&from, &attributes, &to, true).await;
        match moved.map_err(with_path(&from))?.into_iter().next() {
            Some(EntryFailure { path, error }) => Err(with_path(&path)(error)),
            None => Ok(()),
        }
    }

    /// Copies a folder recursively, or copies a file and preserves its times if the account may set attributes.
    async fn copy(&self, from: &ShellWord, to: &ShellWord) -> Result<(), FileError> {
        let ScpContext { vfs, session } = self.context;
        let from = self.resolve(from)?;
        let to = self.resolve(to)?;
        let attributes = vfs.attributes(session, &from, true).await.map_err(with_path(&from))?;
        if attributes.file_type == FileType::Folder {
            return self.walker().copy(&from, &to).await.map_err(with_path(&to));
        }
        self.walker()
            .copy_file(&from, &to, true)
            .await
            .map_err(with_path(&to))?;
        let permissions = vfs.permissions(session).map_err(with_path(&to));
        if !permissions?.allows(Operation::SetAttributes, &to) {
            return Ok(());
        }
        let times = AttributeChange {
            times: Some((attributes.accessed, attributes.modified)),
            ..AttributeChange::default()
        };
        vfs.set_attributes(session, &to, &times).await.map_err(with_path(&to))
    }

    async fn create_folder(&self, path: &ShellWord) -> Result<(), FileError> {
        let ScpContext { vfs, session } = self.context;
        let path = self.resolve(path)?;
        vfs.create_folder(session, &path, None).await.map_err(with_path(&path))
    }

    async fn set_mode(&self, path: &ShellWord, recursive: bool, change: &ModeChange) -> Result<(), FileError> {
        let path = self.resolve(path)?;
        let changed = self.walker().set_modes(&path, recursive, |mode| change.apply(mode));
        changed.await.map_err(with_path(&path))
    }

    async fn link(&self, symbolic: bool, target: &ShellWord, link: &ShellWord) -> Result<(), FileError> {
        let ScpContext { vfs, session } = self.context;
        let link = self.resolve(link)?;
        let linked = if symbolic {
            vfs.create_symlink(session, &target.bytes, &link).await
        } else {
            vfs.create_hard_link(session, &self.resolve(target)?, &link).await
        };
        linked.map_err(with_path(&link))
    }

    /// Returns the destination of a move: a path inside `to` if that is a folder, otherwise `to` itself.
    async fn move_destination(&self, from: &VirtualPath, to: VirtualPath) -> VirtualPath {
        let is_folder = self.context.is_folder(&to).await;
        match from.file_name() {
            Some(name) if is_folder => to.join(name).unwrap_or(to),
            _ => to,
        }
    }
}
