//! Replaces a file with a copy under the newest key, while the storage is in use.

use std::sync::Arc;

use argosy_model::path::fold_case;

use super::download::Download;
use super::policy::{Access, StoredPolicy};
use super::staged::{Background, StagedFile};
use super::{Cipher, EncryptedBackend, KeyId, to_plain};
use crate::{AttributeChange, Attributes, Committed, File, OpenOptions, Request, StorageError};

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

impl EncryptedBackend {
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
        let version_tag = old.version_tag;
        staged.file.set_precondition(Box::new(move |current| {
            current.is_some_and(|current| current.version_tag == version_tag)
        }))?;
        staged
            .fill(
                0..old.size,
                Background {
                    original: Some(&file.download),
                    length: old.size,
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
