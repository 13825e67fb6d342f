//! Replaces a file with a copy under the newest key, while the storage is in use.

use std::sync::Arc;

use argosy_model::catalog::tables::migrations::MigrationPhase;
use argosy_model::path::fold_case;

use super::download::Download;
use super::policy::{Access, StoredPolicy};
use super::staged::{Background, StagedFile};
use super::{Cipher, EncryptedBackend, KeyId, is_same_file, stored_size, to_plain};
use crate::{AttributeChange, Attributes, Committed, File, FileType, OpenOptions, Request, StorageError};

/// Maximum number of entries in a folder that is renamed during the last passes of a migration.
const MAX_MOVED_ENTRIES: usize = 10_000;

/// A published file of an encrypted storage.
pub struct StoredFile {
    /// The attributes of its content.
    pub attributes: Attributes,
    /// Its storage key, or `None` if it is still plain.
    pub key: Option<KeyId>,
    /// If a migration wrote it, the attributes of the file that it replaced.
    pub predecessor: Option<Attributes>,
    download: Download,
    request: Request,
}

impl StoredFile {
    /// Returns the attributes of the file as it is stored.
    fn stored(&self) -> Attributes {
        let size = self.attributes.size;
        Attributes {
            size: self.key.map_or(size, |_| stored_size(size)),
            ..self.attributes.clone()
        }
    }
}

impl EncryptedBackend {
    fn is_verifying(&self) -> bool {
        self.has_migration(|migration| migration.progress.phase == MigrationPhase::Verifying)
    }

    /// Fails if a new name for the path could hide a file from the last passes of a migration.
    pub(super) async fn check_movable(&self, request: &Request) -> Result<(), StorageError> {
        if !self.is_verifying() {
            return Ok(());
        }
        let busy = || StorageError::Busy("the server is encrypting these files; rename them later".to_owned());
        let (mut request, _) = StoredPolicy::apply(request, Access::Unrestricted);
        let file_type = match self.inner.stat(&request, false).await {
            Err(StorageError::NotFound) => return Ok(()),
            found => found?.file_type,
        };
        let (mut pending, mut count) = (vec![(request.mounted.path.clone(), file_type)], 0);
        while let Some((path, file_type)) = pending.pop() {
            request.mounted.path = path.clone();
            if file_type == FileType::File
                && let Ok(file) = self.examine(&request).await
                && file
                    .download
                    .cipher
                    .is_none_or(|cipher| self.check_key(&cipher).is_err())
            {
                return Err(busy());
            } else if file_type == FileType::Folder {
                let mut folder = self.inner.list(&request).await?;
                while let entries = folder.next(256).await?
                    && !entries.is_empty()
                {
                    count += entries.len();
                    if count > MAX_MOVED_ENTRIES {
                        return Err(busy());
                    }
                    pending.extend(
                        entries
                            .iter()
                            .filter_map(|entry| Some((path.join(&entry.name).ok()?, entry.attributes.file_type))),
                    );
                }
            }
        }
        Ok(())
    }

    /// Reads the header of a file, and authenticates it with the first chunk.
    pub async fn examine(&self, request: &Request) -> Result<StoredFile, StorageError> {
        let download = Download::open(self, self.open_stored(request).await?).await?;
        download.read_at(0, 1).await?;
        let attributes = download
            .open_result()
            .attributes
            .clone()
            .ok_or(StorageError::NotFound)?;
        let header = download.cipher.as_ref().map(|cipher| &cipher.header);
        Ok(StoredFile {
            key: header.map(|header| header.key_id()),
            predecessor: header.and_then(|header| header.predecessor(&attributes)),
            attributes,
            download,
            request: request.clone(),
        })
    }

    /// Rewrites a file, and returns its new attributes. Fails with `Exists` if it has been changed or removed.
    pub async fn rewrite(&self, file: &StoredFile) -> Result<Attributes, StorageError> {
        let (old, (request, _)) = (
            &file.attributes,
            StoredPolicy::apply(&file.request, Access::Unrestricted),
        );
        let cipher = Cipher::generate(&self.keys.newest(&self.storage).await?, Some(old))?;
        let options = OpenOptions {
            write: true,
            create: true,
            truncate: true,
            ..OpenOptions::default()
        };
        let mut staged = StagedFile::new(self.inner.open(&request, &options).await?, Arc::new(cipher), false);
        // By the last passes nothing is changed in place, and a client that keeps setting times must not hold them up.
        let (stored, is_verifying) = (file.stored(), self.is_verifying());
        staged.file.set_precondition(Box::new(move |current| {
            current.is_some_and(|current| {
                current.version_tag == stored.version_tag || is_verifying && is_same_file(current, &stored)
            })
        }))?;
        staged
            .fill(
                0..old.size,
                Background {
                    original: Some(&file.download),
                    length: old.size,
                    policy: &*request.caller.policy,
                },
            )
            .await?;
        staged.finish().await?;
        staged
            .file
            .set_attributes(&AttributeChange {
                times: Some((old.accessed, old.modified)),
                ..AttributeChange::default()
            })
            .await?;
        self.check_key(&staged.cipher)?;
        let lock = self
            .inner
            .lock_name(&fold_case(request.mounted.path.file_name().unwrap_or_default()))
            .await?;
        // The lock must outlast the commit, even if the migration is stopped.
        let commit = argosy_util::task::spawn(async move {
            let _lock = lock;
            staged.file.commit().await
        });
        match commit.await.map_err(|error| StorageError::Io(error.to_string()))?? {
            Committed::Published(published) => Ok(to_plain(published.attributes)),
            Committed::InPlace(_) => Err(StorageError::Exists),
        }
    }
}
