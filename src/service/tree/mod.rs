//! A folder with all that is in it: removed, moved, copied or given other modes step by step, within bounds, for every
//! protocol. What is in it is found by `walk`.
//!
//! Each step is judged by the Vfs as if it were asked for alone.

mod walk;

use std::future::pending;
use std::sync::Arc;

use argosy_model::catalog::Operation;
use argosy_model::path::VirtualPath;
use argosy_session::Session;
use argosy_vfs::{AttributeChange, Attributes, FileType, OpenOptions, Permissions, Vfs, VfsError};
use tokio::sync::oneshot;

use super::tree::walk::Found;

/// Entries of a folder with all that is in it, for one request.
pub const ENTRIES_MAX: usize = 100_000;
/// Bytes of the paths of all that is in such a tree: they are held until it is done.
pub const PATHS_BYTES_MAX: usize = 32 * 1024 * 1024;
/// How deep such a tree may be.
pub const DEPTH_MAX: usize = 64;
/// Entries of a tree whose refusals are told; with more the request stops there.
pub const FAILURES_MAX: usize = 1_000;

/// The door and who goes through it.
#[derive(Clone, Copy)]
pub struct Walker<'a> {
    /// The files.
    pub vfs: &'a Vfs,
    /// Who asks.
    pub session: &'a Arc<Session>,
}

/// One of a tree with which something was not done, and why.
#[derive(Debug, Clone)]
pub struct Failure {
    /// Which.
    pub path: VirtualPath,
    /// Why not.
    pub error: VfsError,
}

/// A copy that takes the place of something else, with the names that both have meanwhile.
#[derive(Debug)]
pub struct CopyOver {
    /// What is copied.
    pub from: VirtualPath,
    /// It is a file.
    pub is_file: bool,
    /// It is a folder and comes with all that is in it.
    pub deep: bool,
    /// Where to.
    pub to: VirtualPath,
    /// The copy's name until nothing of it is missing.
    pub beside: VirtualPath,
    /// The name that what was there has from then on, until it is removed.
    pub aside: VirtualPath,
}

impl CopyOver {
    /// What was refused of the copy, by the name that it was to get.
    fn by_its_name(&self, Failure { path, error }: Failure) -> Failure {
        let named = path.below(&self.beside).and_then(|rest| self.to.join(rest).ok());
        let path = named.unwrap_or(path);
        Failure { path, error }
    }
}

/// Ends once whoever waits for a copy has `left`.
async fn gone(left: oneshot::Receiver<()>) -> VfsError {
    let _ = left.await;
    VfsError::Io("the client left before all was copied".to_owned())
}

/// More is in a folder than one request may touch.
pub fn too_many() -> VfsError {
    VfsError::Limit(format!(
        "the folder holds more than {ENTRIES_MAX} entries, is deeper than {DEPTH_MAX}, or its paths are too long \
         together; do it in parts"
    ))
}

/// Of what a move to another storage leaves where it was.
fn stays(why: &str) -> VfsError {
    VfsError::Unsupported(format!("{why}: it stays where it is"))
}

fn may_remove(permissions: &Permissions, path: &VirtualPath, file_type: FileType) -> Result<(), VfsError> {
    let operation = match file_type {
        FileType::Folder => Operation::RemoveFolder,
        _ => Operation::Delete,
    };
    match permissions.allow(operation, path) {
        true => Ok(()),
        false => Err(VfsError::Denied(operation)),
    }
}

/// Whether it is the server that failed, and not what was asked that is refused.
fn is_of_server(error: &VfsError) -> bool {
    matches!(
        error,
        VfsError::Io(_) | VfsError::Full | VfsError::Busy(_) | VfsError::Stale(_)
    )
}

/// What was refused of a copy; an error where that has broken it off, or the storage has failed.
fn refused_alone(failures: Vec<Failure>) -> Result<Vec<Failure>, VfsError> {
    let failed = failures.iter().find(|failure| is_of_server(&failure.error));
    let last = failures.last().filter(|_| failures.len() >= FAILURES_MAX);
    let broken_off = failed.or(last).map(|failure| failure.error.clone());
    broken_off.map_or(Ok(failures), Err)
}

impl Walker<'_> {
    /// Removes the folder and all in it. What was removed before a refusal stays removed.
    pub async fn remove(self, top: &VirtualPath) -> Result<(), VfsError> {
        for found in self.below(top).await?.into_iter().rev() {
            match found.attributes.file_type {
                FileType::Folder => self.vfs.remove_folder(self.session, &found.path).await?,
                _ => self.vfs.remove(self.session, &found.path).await?,
            }
        }
        self.vfs.remove_folder(self.session, top).await
    }

    /// Gives `top` the mode that `of` makes of its own, and all that is in it where `deep`. What has no mode that could be
    /// set is left out there: links, and what came of interrupted uploads.
    pub async fn set_modes(self, top: &VirtualPath, deep: bool, of: impl Fn(u32) -> u32) -> Result<(), VfsError> {
        let found = self.vfs.attributes(self.session, top, true).await?;
        let mut below = match (deep, found.file_type) {
            (true, FileType::Folder) => self.below(top).await?,
            _ => Vec::new(),
        };
        below.retain(|found| {
            let Attributes { file_type, partial, .. } = found.attributes;
            !partial && matches!(file_type, FileType::File | FileType::Folder)
        });
        // A folder may lose the permission to be gone through: it comes after what is in it.
        let below = below.into_iter().rev().map(|found| (found.path, found.attributes));
        for (path, attributes) in below.chain([(top.clone(), found)]) {
            let change = AttributeChange {
                mode: Some(of(attributes.mode)),
                ..AttributeChange::default()
            };
            self.vfs.set_attributes(self.session, &path, &change).await?;
        }
        Ok(())
    }

    /// Refuses what could not be removed, or not all of it, once it is called `aside`.
    pub async fn may_go(self, top: &VirtualPath, aside: &VirtualPath) -> Result<(), VfsError> {
        let there = self.vfs.attributes(self.session, top, false).await?;
        let mut all = vec![(aside.clone(), there.file_type)];
        if there.file_type == FileType::Folder {
            for found in self.below(top).await? {
                let path = aside.join(found.path.below(top).unwrap_or_default());
                let path = path.map_err(|error| VfsError::InvalidName(error.to_string()))?;
                all.push((path, found.attributes.file_type));
            }
        }
        let permissions = self.vfs.permissions(self.session)?;
        let mut all = all.iter();
        all.try_for_each(|(path, file_type)| may_remove(&permissions, path, *file_type))
    }

    /// Moves what has the attributes `seen`. To another storage that is a copy, and then what was copied is removed;
    /// gives what was not, and why.
    pub async fn carry(
        self,
        from: &VirtualPath,
        seen: &Attributes,
        to: &VirtualPath,
        overwrite: bool,
    ) -> Result<Vec<Failure>, VfsError> {
        match self.vfs.rename(self.session, from, to, overwrite).await {
            Err(VfsError::CrossesStorages) => {}
            moved => return moved.map(|()| Vec::new()),
        }
        may_remove(&self.vfs.permissions(self.session)?, from, seen.file_type)?;
        if seen.file_type == FileType::Folder {
            return self.carry_each(from, to).await;
        }
        self.copy_file(from, to, overwrite).await?;
        self.remove_copied(from, seen).await.map(|()| Vec::new())
    }

    /// Moves `from` within its storage to the name of something else, which is called `aside` until it is there, and is
    /// then removed; gives what of that was refused.
    pub async fn replace(
        self,
        from: &VirtualPath,
        to: &VirtualPath,
        aside: &VirtualPath,
    ) -> Result<Vec<Failure>, VfsError> {
        self.vfs.rename(self.session, to, aside, false).await?;
        if let Err(error) = self.vfs.rename(self.session, from, to, false).await {
            let _ = self.vfs.rename(self.session, aside, to, false).await;
            return Err(error);
        }
        match self.vfs.attributes(self.session, aside, false).await?.file_type {
            FileType::Folder => self.clear(aside).await,
            _ => self.vfs.remove(self.session, aside).await.map(|()| Vec::new()),
        }
    }

    /// Whether [`copy_over`](Self::copy_over) comes to the same as a copy to the name itself once that is free: whether
    /// all that may be made and removed there may be under the other names too. Looks at all, and changes nothing.
    pub async fn may_copy_over(self, copy: &CopyOver) -> Result<bool, VfsError> {
        let (all, top) = match copy.is_file {
            true => (Vec::new(), FileType::File),
            false => (self.below(&copy.from).await?, FileType::Folder),
        };
        let old = self.vfs.attributes(self.session, &copy.to, false).await?.file_type;
        if self.may_go(&copy.to, &copy.aside).await.is_err() {
            return Ok(false);
        }
        let permissions = self.vfs.permissions(self.session)?;
        let alike = |rest: &[u8], file_type: FileType| {
            let (Ok(there), Ok(here)) = (copy.to.join(rest), copy.beside.join(rest)) else {
                return false;
            };
            let makes = match file_type {
                FileType::Folder => Operation::MakeFolder,
                _ => Operation::Write,
            };
            let made = permissions.allow(makes, &here) || !permissions.allow(makes, &there);
            made && may_remove(&permissions, &here, file_type).is_ok()
        };
        let mut below = all
            .iter()
            .map(|found| (found.path.below(&copy.from).unwrap_or_default(), found));
        Ok(permissions.rename(top, &copy.beside, &copy.to)
            && permissions.rename(old, &copy.to, &copy.aside)
            && alike(b"", top)
            && below.all(|(rest, found)| alike(rest, found.attributes.file_type)))
    }

    /// Copies to the name of something else, which keeps it until the copy has come; and for good where the storage fails
    /// before, or whoever waits for the copy has `left`. Gives what was refused, of the copy and of the removal.
    pub async fn copy_over(self, copy: &CopyOver, left: oneshot::Receiver<()>) -> Result<Vec<Failure>, VfsError> {
        let copied = if copy.is_file {
            tokio::select! {
                copied = self.copy_file(&copy.from, &copy.beside, false) => copied.map(|()| Vec::new()),
                error = gone(left) => Err(error),
            }
        } else {
            let all = if copy.deep {
                self.below(&copy.from).await?
            } else {
                Vec::new()
            };
            self.copy_unseen((&copy.from, &copy.beside), &all, true, gone(left))
                .await
        };
        // Of a folder that was not copied there is nothing.
        let is_beside = copy.is_file || copied.is_ok();
        let replaced = match copied {
            Ok(refused) => {
                let kept = self.replace(&copy.beside, &copy.to, &copy.aside).await;
                let refused = refused.into_iter().map(|refused| copy.by_its_name(refused));
                kept.map(|kept| refused.chain(kept).collect())
            }
            Err(error) => Err(error),
        };
        if replaced.is_err() && is_beside {
            let _ = match copy.is_file {
                true => self.vfs.remove(self.session, &copy.beside).await,
                false => self.clear(&copy.beside).await.map(|_| ()),
            };
        }
        replaced
    }

    /// Moves what has the attributes `seen` from another storage to the name of something else, which keeps it as above.
    /// Gives whether it has come, which it does as a whole or not at all, and what was refused or stays.
    pub async fn carry_over(
        self,
        copy: &CopyOver,
        seen: &Attributes,
        left: oneshot::Receiver<()>,
    ) -> Result<(bool, Vec<Failure>), VfsError> {
        may_remove(&self.vfs.permissions(self.session)?, &copy.from, seen.file_type)?;
        if copy.is_file {
            let kept = self.copy_over(copy, left).await?;
            return self.remove_copied(&copy.from, seen).await.map(|()| (true, kept));
        }
        let all = self.below(&copy.from).await?;
        let copied = self.copy_unseen((&copy.from, &copy.beside), &all, false, gone(left));
        let refused = copied.await?;
        if !refused.is_empty() {
            let refused = refused.into_iter().map(|refused| copy.by_its_name(refused));
            return Ok((false, refused.collect()));
        }
        let replaced = self.replace(&copy.beside, &copy.to, &copy.aside).await;
        if replaced.is_err() {
            let _ = self.clear(&copy.beside).await;
        }
        let mut kept = replaced?;
        kept.extend(self.remove_found(&copy.from, all, true).await?);
        Ok((true, kept))
    }

    /// Removes the folder and all in it that can be; a folder of which something stays, stays. Gives what was refused,
    /// at most [`FAILURES_MAX`], then it stops.
    pub async fn remove_each(self, top: &VirtualPath) -> Result<Vec<Failure>, VfsError> {
        let all = self.below(top).await?;
        self.remove_found(top, all, false).await
    }

    /// The same for what must not stay, whatever else the session has in hand.
    async fn clear(self, top: &VirtualPath) -> Result<Vec<Failure>, VfsError> {
        let all = self.below_within(top, u64::MAX).await?;
        self.remove_found(top, all, false).await
    }

    /// The same for what was found below `top`; where it was `copied`, what did not come along stays.
    async fn remove_found(self, top: &VirtualPath, all: Vec<Found>, copied: bool) -> Result<Vec<Failure>, VfsError> {
        let mut failures: Vec<Failure> = Vec::new();
        let all = all.into_iter().rev().map(|found| (found.path, Some(found.attributes)));
        for (path, seen) in all.chain([(top.clone(), None)]) {
            let seen = seen.filter(|seen| seen.file_type != FileType::Folder);
            if seen.is_none() && failures.iter().any(|failure| failure.path.is_within(&path)) {
                continue;
            }
            let done = match &seen {
                None => self.vfs.remove_folder(self.session, &path).await,
                Some(seen) if copied && (seen.file_type != FileType::File || seen.partial) => {
                    Err(stays("neither links nor interrupted uploads are copied"))
                }
                Some(seen) if copied => self.remove_copied(&path, seen).await,
                Some(_) => self.vfs.remove(self.session, &path).await,
            };
            match done {
                // Somebody else was faster.
                Ok(()) | Err(VfsError::NotFound) => {}
                Err(error @ VfsError::Revoked(_)) => return Err(error),
                Err(error) => failures.push(Failure { path, error }),
            }
            if failures.len() >= FAILURES_MAX {
                break;
            }
        }
        Ok(failures)
    }

    /// Removes a file that was copied elsewhere, unless it is another than was `seen` before.
    async fn remove_copied(self, path: &VirtualPath, seen: &Attributes) -> Result<(), VfsError> {
        let now = self.vfs.attributes(self.session, path, false).await?;
        if (now.mark, now.size) != (seen.mark, seen.size) {
            return Err(stays("it was changed while it was copied"));
        }
        self.vfs.remove(self.session, path).await
    }

    /// Copies a folder with all in it, and then removes what was copied. What came or changed meanwhile stays where it is;
    /// where something was refused all does, and nothing comes.
    async fn carry_each(self, from: &VirtualPath, to: &VirtualPath) -> Result<Vec<Failure>, VfsError> {
        let all = self.below(from).await?;
        let failures = self.copy_unseen((from, to), &all, false, pending()).await?;
        match failures.is_empty() {
            true => self.remove_found(from, all, true).await,
            false => Ok(failures),
        }
    }

    /// Copies a folder to a name that nothing has, with all in it that can be where `deep`, and with what clients have
    /// set of each; links are left out. Gives what was refused. Where the storage has failed, or [`FAILURES_MAX`] were
    /// refused, nothing has come.
    pub async fn copy_each(self, from: &VirtualPath, to: &VirtualPath, deep: bool) -> Result<Vec<Failure>, VfsError> {
        let all = if deep { self.below(from).await? } else { Vec::new() };
        self.copy_unseen((from, to), &all, true, pending()).await
    }

    /// Copies what was found below a folder to a name that nothing has. Nobody sees it before it is done, and it never
    /// comes where whoever waits for it has `left` before, or something was refused and not `partly` will do.
    async fn copy_unseen(
        self,
        (from, to): (&VirtualPath, &VirtualPath),
        all: &[Found],
        partly: bool,
        left: impl Future<Output = VfsError>,
    ) -> Result<Vec<Failure>, VfsError> {
        let folder = self.vfs.begin_folder(self.session, to).await?;
        let inside = Walker {
            vfs: folder.door(),
            session: self.session,
        };
        let copied = tokio::select! {
            copied = inside.fill(from, to, all) => copied,
            error = left => Err(error),
        };
        let copied = if partly { copied.and_then(refused_alone) } else { copied };
        let comes = copied.as_ref().is_ok_and(|refused| partly || refused.is_empty());
        folder.end(comes).await?;
        copied
    }

    /// Copies what was found below `from` into the new folder `to`. Gives what was refused, at most [`FAILURES_MAX`], then
    /// it stops.
    async fn fill(self, from: &VirtualPath, to: &VirtualPath, all: &[Found]) -> Result<Vec<Failure>, VfsError> {
        let _ = self.vfs.copy_note(self.session, from, to).await;
        let mut failures: Vec<Failure> = Vec::new();
        for found in all {
            let Some(rest) = found.path.below(from) else { continue };
            let target = to.join(rest);
            let target = target.map_err(|error| VfsError::InvalidName(error.to_string()))?;
            if failures.iter().any(|failure| target.is_within(&failure.path)) {
                continue;
            }
            let done = match found.attributes.file_type {
                FileType::Folder => self.vfs.make_folder(self.session, &target, None).await,
                FileType::File if !found.attributes.partial => self.copy_file(&found.path, &target, false).await,
                FileType::File | FileType::Link | FileType::Other => Ok(()),
            };
            match done {
                Ok(()) if found.attributes.file_type == FileType::Folder => {
                    let _ = self.vfs.copy_note(self.session, &found.path, &target).await;
                }
                Ok(()) => {}
                Err(error @ VfsError::Revoked(_)) => return Err(error),
                Err(error) => failures.push(Failure { path: target, error }),
            }
            if failures.len() >= FAILURES_MAX {
                break;
            }
        }
        Ok(failures)
    }

    /// Copies a file; without `overwrite` nothing may have the name.
    pub async fn copy_file(self, from: &VirtualPath, to: &VirtualPath, overwrite: bool) -> Result<(), VfsError> {
        let reading = OpenOptions {
            read: true,
            ..OpenOptions::default()
        };
        let source = self.vfs.open(self.session, from, &reading).await?;
        let attributes = source.attributes().await?;
        if attributes.file_type == FileType::Folder {
            return Err(VfsError::IsFolder);
        }
        let writing = OpenOptions {
            write: true,
            create: true,
            truncate: overwrite,
            exclusive: !overwrite,
            mode: Some(attributes.mode & 0o777),
            ..OpenOptions::default()
        };
        let target = self.vfs.open(self.session, to, &writing).await?;
        target.announce(attributes.size).await?;
        source.copy_to(0, None, &target, 0).await?;
        target.take_note(&source).await?;
        source.commit().await?;
        target.commit().await
    }

    /// Copies a folder with all in it to a name that nothing has; links are left out. Nobody sees it before it is whole,
    /// and what was refused something, or whose client has left, never comes.
    pub async fn copy(self, from: &VirtualPath, to: &VirtualPath) -> Result<(), VfsError> {
        if to.is_within(from) {
            let reason = "a folder cannot be copied into itself";
            return Err(VfsError::Unsupported(reason.to_owned()));
        }
        let all = self.below(from).await?;
        let folder = self.vfs.begin_folder(self.session, to).await?;
        let inside = Walker {
            vfs: folder.door(),
            session: self.session,
        };
        let copied = inside.fill_with_all(from, to, all).await;
        folder.end(copied.is_ok()).await?;
        copied
    }

    /// Copies all that was found below `from` into the new folder `to`, or ends with the first that is refused.
    async fn fill_with_all(self, from: &VirtualPath, to: &VirtualPath, all: Vec<Found>) -> Result<(), VfsError> {
        for found in all {
            let Some(rest) = found.path.below(from) else { continue };
            let target = to.join(rest);
            let target = target.map_err(|error| VfsError::InvalidName(error.to_string()))?;
            match found.attributes.file_type {
                FileType::Folder => self.vfs.make_folder(self.session, &target, None).await?,
                FileType::File if !found.attributes.partial => self.copy_file(&found.path, &target, false).await?,
                FileType::File | FileType::Link | FileType::Other => {}
            }
        }
        Ok(())
    }
}
