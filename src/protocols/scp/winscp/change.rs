//! Changes of files that WinSCP asks for by commands, with what those commands mean elsewhere.

use argosy_model::catalog::Operation;
use argosy_model::path::VirtualPath;
use argosy_service::tree::{Failure, Walker};
use argosy_vfs::{AttributeChange, FileType, VfsError};

use super::line::Change;
use super::mode::ModeChange;
use super::{Failed, Here, about};
use crate::scp::Context;
use crate::scp::shell_words::Word;

impl Here<'_> {
    /// Makes a change; the command's name, for complaints, and what came of it.
    pub(super) async fn change(&self, change: Change) -> (&'static str, Result<(), Failed>) {
        match change {
            Change::Remove(path) => ("rm", self.remove(&path).await),
            Change::Move(from, to) => ("mv", self.relocate(&from, &to).await),
            Change::Copy(from, to) => ("cp", self.copy(&from, &to).await),
            Change::MakeFolder(path) => ("mkdir", self.make_folder(&path).await),
            Change::Mode {
                recursive,
                change,
                path,
            } => ("chmod", self.set_mode(&path, recursive, &change).await),
            Change::Link { symbolic, target, link } => ("ln", self.link(symbolic, &target, &link).await),
        }
    }

    fn walker(&self) -> Walker<'_> {
        Walker {
            vfs: &self.context.vfs,
            session: &self.context.session,
        }
    }

    /// What is not there is gone, as with `-f`.
    async fn remove(&self, path: &Word) -> Result<(), Failed> {
        let Context { vfs, session } = self.context;
        let path = self.path(path)?;
        if path.is_root() {
            let reason = "the topmost folder is not removed; name what is to go";
            return Err(about(&path)(VfsError::Unsupported(reason.to_owned())));
        }
        let removed = match vfs.attributes(session, &path, false).await {
            Ok(found) if found.file_type == FileType::Folder => self.walker().remove(&path).await,
            Ok(_) => vfs.remove(session, &path).await,
            Err(error) => Err(error),
        };
        match removed {
            Err(VfsError::NotFound) => Ok(()),
            removed => removed.map_err(about(&path)),
        }
    }

    async fn relocate(&self, from: &Word, to: &Word) -> Result<(), Failed> {
        let Context { vfs, session } = self.context;
        let from = self.path(from)?;
        let seen = vfs.attributes(session, &from, false).await.map_err(about(&from))?;
        let to = self.target(&from, self.path(to)?).await;
        let moved = self.walker().carry(&from, &seen, &to, true).await;
        match moved.map_err(about(&from))?.into_iter().next() {
            Some(Failure { path, error }) => Err(about(&path)(error)),
            None => Ok(()),
        }
    }

    /// Copies a file, with its times for who may set them, or a folder with all that is in it.
    async fn copy(&self, from: &Word, to: &Word) -> Result<(), Failed> {
        let Context { vfs, session } = self.context;
        let (from, to) = (self.path(from)?, self.path(to)?);
        let seen = vfs.attributes(session, &from, true).await.map_err(about(&from))?;
        if seen.file_type == FileType::Folder {
            return self.walker().copy(&from, &to).await.map_err(about(&to));
        }
        self.walker().copy_file(&from, &to, true).await.map_err(about(&to))?;
        let permissions = vfs.permissions(session).map_err(about(&to));
        if !permissions?.allow(Operation::SetAttributes, &to) {
            return Ok(());
        }
        let times = AttributeChange {
            times: Some((seen.accessed, seen.modified)),
            ..AttributeChange::default()
        };
        vfs.set_attributes(session, &to, &times).await.map_err(about(&to))
    }

    async fn make_folder(&self, path: &Word) -> Result<(), Failed> {
        let Context { vfs, session } = self.context;
        let path = self.path(path)?;
        vfs.make_folder(session, &path, None).await.map_err(about(&path))
    }

    async fn set_mode(&self, path: &Word, recursive: bool, change: &ModeChange) -> Result<(), Failed> {
        let path = self.path(path)?;
        let changed = self.walker().set_modes(&path, recursive, |mode| change.of(mode));
        changed.await.map_err(about(&path))
    }

    async fn link(&self, symbolic: bool, target: &Word, link: &Word) -> Result<(), Failed> {
        let Context { vfs, session } = self.context;
        let link = self.path(link)?;
        let linked = if symbolic {
            vfs.make_link(session, &target.bytes, &link).await
        } else {
            vfs.make_hard_link(session, &self.path(target)?, &link).await
        };
        linked.map_err(about(&link))
    }

    /// Where something goes that is to be called `to`: into a folder of that name, if there is one.
    async fn target(&self, from: &VirtualPath, to: VirtualPath) -> VirtualPath {
        let is_folder = self.context.is_folder(&to).await;
        match from.file_name().filter(|_| is_folder) {
            Some(name) => to.join(name).unwrap_or(to),
            None => to,
        }
    }
}
