//! Lets an account find and restore the files that it has deleted or replaced, and those that were in its home.

use std::sync::Arc;

use argosy_model::access::Access;
use argosy_model::catalog::archive::ArchiveReason;
use argosy_model::catalog::{ObjectId, Operation, StoragePath};
use argosy_model::path::VirtualPath;
use argosy_session::Session;
use argosy_util::error::Message;
use futures_util::TryStreamExt;

use super::{ArchiveSearch, ArchivedFile, child};
use crate::context::{OpContext, authorize};
use crate::{OpenOptions, Vfs, VfsError};

/// Maximum number of files that an account is shown.
const MAX_LOST_FILES: usize = 500;
/// Number of names that are tried for a file whose own is taken.
const MAX_NAME_ATTEMPTS: usize = 20;

/// A file that an account can restore.
#[derive(Debug, Clone)]
pub struct LostFile {
    /// Identifies it without saying where the account's folders are stored.
    pub key: String,
    /// Where it was, as the account knows the path.
    pub path: VirtualPath,
    /// The file in the archive.
    pub file: ArchivedFile,
}

/// Returns the path under which `account` can read and write what `file` was, if that is its own to restore.
fn own_path(access: &Access, account: ObjectId, file: &ArchivedFile) -> Option<VirtualPath> {
    let entry = &file.entry;
    let is_lost = matches!(entry.reason, ArchiveReason::Deleted | ArchiveReason::Replaced);
    if !is_lost || entry.account != Some(account) && entry.owner != Some(account) {
        return None;
    }

    let mut mounts = access.mounts().filter(|mount| mount.storage == entry.original.storage);
    mounts.find_map(|mount| {
        let path = entry.original.path.rebase(&mount.folder, &mount.path)?;
        let is_reached = access.mount_of(&path)?.path == mount.path;
        let is_allowed = |operation| authorize(access, operation, &path).is_ok();
        (is_reached && is_allowed(Operation::Read) && is_allowed(Operation::Write)).then_some(path)
    })
}

/// Returns `path` with a note of the `attempt` before its extension.
fn restored_name(path: &VirtualPath, attempt: usize) -> Result<VirtualPath, VfsError> {
    let name = path.file_name().unwrap_or_default();
    let dot = name.iter().rposition(|byte| *byte == b'.').filter(|dot| *dot > 0);
    let (stem, extension) = name.split_at(dot.unwrap_or(name.len()));

    let note = match attempt {
        0 => String::new(),
        1 => " (restored)".to_owned(),
        _ => format!(" (restored {attempt})"),
    };
    child(
        &path.parent().unwrap_or_default(),
        &[stem, note.as_bytes(), extension].concat(),
    )
}

impl OpContext {
    async fn lost_files(&self) -> Result<Vec<LostFile>, VfsError> {
        let access = self.access()?;
        let Some(account) = self.sender_id() else {
            return Ok(Vec::new());
        };

        let mut lost = Vec::<LostFile>::new();
        for mount in access.mounts() {
            let folder = mount.location();
            let search = ArchiveSearch {
                path: Some(folder.clone()),
                limit: MAX_LOST_FILES,
                ..ArchiveSearch::default()
            };
            let reads = |base: &StoragePath| folder.is_within(base) || base.is_within(&folder);
            let accepts = |file: &ArchivedFile| own_path(&access, account, file).is_some();

            let mut page = self.inner.search_archives(&search, &reads, &accepts).await;
            if let Some((_, error)) = page.gaps.pop() {
                return Err(error);
            }
            lost.extend(page.files.into_iter().filter_map(|file| {
                Some(LostFile {
                    key: hex::encode(&argosy_util::crypto::sha256(file.location.to_string().as_bytes())[..12]),
                    path: own_path(&access, account, &file)?,
                    file,
                })
            }));
        }

        lost.sort_by_cached_key(|lost| std::cmp::Reverse(lost.file.position()));
        lost.dedup_by(|first, second| first.key == second.key);
        lost.truncate(MAX_LOST_FILES);
        Ok(lost)
    }
}

impl Vfs {
    /// Returns the latest of the files that the session can restore.
    pub async fn lost_files(&self, session: &Arc<Session>) -> Result<Vec<LostFile>, VfsError> {
        self.context(session).lost_files().await
    }

    /// Uploads the lost file `key` again as the session, beside any file that has its name by now. Returns its path.
    ///
    /// # Errors
    /// Fails if a transfer would deliver it, and wherever an upload would.
    pub async fn restore_lost_file(&self, session: &Arc<Session>, key: &str) -> Result<VirtualPath, VfsError> {
        let context = self.context(session);
        let lost = context.lost_files().await?.into_iter().find(|lost| lost.key == key);
        let lost = lost.ok_or(VfsError::NotFound)?;
        let (source, archived) = self.inner.archived_file(&lost.file.location).await?;

        let ancestors = Vec::from_iter(std::iter::successors(lost.path.parent(), VirtualPath::parent));
        for folder in ancestors.iter().rev() {
            if self.attributes(session, folder, true).await == Err(VfsError::NotFound) {
                self.create_folder(session, folder, None).await?;
            }
        }

        let path = self.free_name(session, &lost.path).await?;
        let place = context.storage_location(&path);
        if !context.pending_transfers(place, Some(archived.size)).is_empty() {
            return Err(VfsError::Forbidden(Message::hinted(
                "files in this folder are delivered to others",
                "ask an administrator to restore it",
            )));
        }

        let options = OpenOptions {
            write: true,
            create: true,
            exclusive: true,
            ..OpenOptions::default()
        };
        let mut content = source.read(&archived.location.path, 0).await?;
        let file = self.open(session, &path, &options).await?;

        let mut offset = 0;
        while let Some(chunk) = content.try_next().await.inspect_err(|error| file.inner().fail(error))? {
            let length = chunk.len() as u64;
            file.write_at(offset, chunk).await?;
            offset += length;
        }
        file.commit().await?;

        self.inner.forget_restored(&source, &archived).await;
        Ok(path)
    }

    async fn free_name(&self, session: &Arc<Session>, wanted: &VirtualPath) -> Result<VirtualPath, VfsError> {
        for attempt in 0..MAX_NAME_ATTEMPTS {
            let path = restored_name(wanted, attempt)?;
            match self.attributes(session, &path, false).await {
                Ok(_) => {}
                Err(VfsError::NotFound) => return Ok(path),
                Err(error) => return Err(error),
            }
        }
        Err(VfsError::Exists)
    }
}
