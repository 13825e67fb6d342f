//! Replaces a file with a copy under the newest key, while the storage is in use.

use std::sync::Arc;
use std::time::{Duration, Instant};

use argosy_model::catalog::tables::migrations::MigrationPhase;
use argosy_model::path::fold_case;
use argosy_util::error::Message;

use super::download::Download;
use super::policy::{Access, StoredPolicy};
use super::staged::{Background, StagedFile};
use super::{Cipher, EncryptedBackend, KeyId, Origin, is_same_file};
use crate::{AttributeChange, Attributes, Committed, File, FileType, OpenOptions, Request, StorageError};

/// Maximum number of entries in a folder that is renamed during the last passes of a migration.
const MAX_MOVED_ENTRIES: usize = 10_000;

/// The time that a migration allows for publishing a file on a file system, whose own clock it reads.
const POSIX_MARGIN: Duration = Duration::from_secs(10);
/// The same on an object store, whose clock may differ from that of the cluster.
const OBJECT_MARGIN: Duration = Duration::from_secs(60);
/// The speed that a migration assumes for its first attempt at a file, in bytes per millisecond.
const ASSUMED_SPEED: u64 = 8_000;
/// Number of attempts at a file, each with more time.
const MAX_ATTEMPTS: u32 = 3;

/// A published file of an encrypted storage.
pub struct StoredFile {
    /// The attributes of its content.
    pub attributes: Attributes,
    /// Its storage key, or `None` if it is still plain.
    pub key: Option<KeyId>,
    /// If a migration wrote it, the attributes that it had at that time.
    pub predecessor: Option<Attributes>,
    stored: Attributes,
    download: Download,
    request: Request,
}

impl StoredFile {
    /// Returns the attributes of the file as it is stored.
    pub fn stored(&self) -> Attributes {
        self.stored.clone()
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

        let busy = || {
            StorageError::Busy(Message::hinted(
                "the server is encrypting these files",
                "rename them later",
            ))
        };

        let (mut request, _) = StoredPolicy::apply(request, Access::Unrestricted);
        let file_type = match self.inner.stat(&request, false).await {
            Err(StorageError::NotFound) => return Ok(()),
            found => found?.file_type,
        };

        let mut pending = vec![(request.mounted.path.clone(), file_type)];
        let mut count = 0;
        while let Some((path, file_type)) = pending.pop() {
            request.mounted.path = path.clone();
            if file_type == FileType::File && self.needs_rewrite(&request).await? {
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

    async fn needs_rewrite(&self, request: &Request) -> Result<bool, StorageError> {
        match self.examine(request).await {
            Ok(file) => Ok(file
                .download
                .cipher
                .is_none_or(|cipher| self.check_key(&cipher).is_err())),
            // A file that cannot be read now may use an older key.
            Err(
                StorageError::Undecryptable(_)
                | StorageError::StorageDenied(_)
                | StorageError::Io(_)
                | StorageError::Busy(_),
            ) => Ok(true),
            Err(_) => Ok(false),
        }
    }

    /// Reads the header of a file, and authenticates it with the first chunk.
    pub async fn examine(&self, request: &Request) -> Result<StoredFile, StorageError> {
        let file = self.open_stored(request).await?;
        let download = Download::open(self, file.clone()).await?;
        download.read_at(0, 1).await?;
        let stored = file.open_result().attributes.clone().ok_or(StorageError::NotFound)?;
        let attributes = download
            .open_result()
            .attributes
            .clone()
            .ok_or(StorageError::NotFound)?;
        let header = download.cipher.as_ref().map(|cipher| &cipher.header);
        let origin = header.and_then(|header| header.origin());
        Ok(StoredFile {
            key: header.map(|header| header.key_id()),
            predecessor: origin.map(|origin| origin.attributes(attributes.clone())),
            attributes,
            stored,
            download,
            request: request.clone(),
        })
    }

    /// Rewrites a file, which keeps its version, and returns its new attributes as it is stored. Fails with `Exists` if it
    /// has been changed or removed.
    pub async fn rewrite(&self, file: &StoredFile) -> Result<Attributes, StorageError> {
        let mut copy_time = Duration::from_millis(file.attributes.size / ASSUMED_SPEED);
        for _ in 0..MAX_ATTEMPTS {
            let started = Instant::now();
            if let Some(stored) = self.rewrite_within(file, copy_time).await? {
                return Ok(stored);
            }
            copy_time = started.elapsed() * 4;
        }
        Err(StorageError::Busy(
            "the storage is getting slower with each attempt".into(),
        ))
    }

    /// Returns `None` if the copy took so long that its publication would look like a change.
    async fn rewrite_within(&self, file: &StoredFile, copy_time: Duration) -> Result<Option<Attributes>, StorageError> {
        let old = &file.attributes;
        let (request, _) = StoredPolicy::apply(&file.request, Access::Unrestricted);
        let key = self.keys.newest(&self.storage).await?;

        let options = OpenOptions {
            write: true,
            create: true,
            truncate: true,
            ..OpenOptions::default()
        };

        let started = Instant::now();
        let copy = self.inner.open_for_writing(&request, &options).await?;
        let (now, margin) = match request.mounted.storage.spec.posix() {
            Some(_) => (copy.attributes().await?.changed, POSIX_MARGIN),
            None => (self.environment.clock.now(), OBJECT_MARGIN),
        };

        let origin = Origin {
            version_tag: old.version_tag,
            modified: old.modified,
            changed: old.changed,
            published_by: now + copy_time + margin,
        };
        let mut staged = StagedFile::new(copy, Arc::new(Cipher::generate(&key, Some(origin))?), false);

        // By the last passes nothing is changed in place, and a client that keeps setting times must not hold them up.
        let stored = file.stored();
        let is_verifying = self.is_verifying();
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
        if request.mounted.storage.spec.posix().is_some() {
            staged.file.sync().await?;
        }

        self.check_key(&staged.cipher)?;
        let lock = self
            .inner
            .lock_name(&fold_case(request.mounted.path.file_name().unwrap_or_default()))
            .await?;
        if started.elapsed() > copy_time + margin / 2 {
            staged.file.release(false).await;
            return Ok(None);
        }

        // The lock must outlast the commit, even if the migration is stopped.
        let commit = argosy_util::task::spawn(async move {
            let _lock = lock;
            staged.file.commit().await
        });
        match commit
            .await
            .map_err(|error| StorageError::Io(Message::new(error.to_string())))??
        {
            Committed::Published(published) => Ok(Some(published.attributes)),
            Committed::InPlace(_) => Err(StorageError::Exists),
        }
    }
}
