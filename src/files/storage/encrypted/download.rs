//! Reads a complete file.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use argosy_util::task::dyn_async;
use bytes::Bytes;

use super::{Cipher, DecryptError, EncryptedBackend, HEADER_BYTES, plain_size, stored_size, to_plain};
use crate::limits::MAX_INLINE_READ_BYTES;
use crate::{AttributeChange, Attributes, Chunk, File, FileState, OpenResult, StorageError};

/// A file that is open for reading.
pub(super) struct Download {
    backend: EncryptedBackend,
    inner: Arc<dyn File>,
    /// `None` for a file that a migration has yet to encrypt.
    pub(super) cipher: Option<Arc<Cipher>>,
    pub(super) size: u64,
    info: OpenResult,
    /// Clients have many reads in flight, and one event is enough.
    is_reported: AtomicBool,
}

impl Download {
    /// Reads the header of a published file.
    pub(super) async fn open(backend: &EncryptedBackend, inner: Arc<dyn File>) -> Result<Self, StorageError> {
        let info = inner.open_result();
        let Some(stored) = info.attributes.as_ref().filter(|file| !file.is_reservation()) else {
            return Err(StorageError::Busy("the file is being uploaded".into()));
        };
        let start = inner.read_at(0, HEADER_BYTES).await?;
        let storage = &info.location.mounted.storage;
        if backend.accepts_plain() && backend.is_plain(storage, start.as_ref()).await? {
            let size = stored.size;
            return Ok(Self::new(backend, inner, None, size));
        }
        let size = plain_size(stored.size);
        let cipher = match backend.cipher(start.as_ref()).await? {
            Ok(cipher) if stored_size(size) == stored.size => cipher,
            result => return Err(backend.refuse(&info.location, result.err().unwrap_or(DecryptError::Damaged))),
        };
        let download = Self::new(backend, inner, Some(cipher), size);
        // No client has to read an empty file.
        if size == 0 {
            download.read_at(0, 0).await?;
        }
        Ok(download)
    }

    pub(super) fn new(
        backend: &EncryptedBackend,
        inner: Arc<dyn File>,
        cipher: Option<Arc<Cipher>>,
        size: u64,
    ) -> Self {
        let mut info = inner.open_result().clone();
        let storage = &info.location.mounted.storage.spec;
        info.existing_size = Some(size);
        info.attributes = info.attributes.map(|stored| match &cipher {
            Some(cipher) => Attributes {
                size,
                ..backend.apply_header(storage, stored, &cipher.header)
            },
            None => Attributes { size, ..stored },
        });

        Self {
            backend: backend.clone(),
            inner,
            cipher,
            size,
            info,
            is_reported: AtomicBool::new(false),
        }
    }

    async fn read(&self, cipher: &Cipher, offset: u64, length: usize, is_bulk: bool) -> Result<Chunk, StorageError> {
        let wanted = offset.min(self.size)..offset.saturating_add(length as u64).min(self.size);
        let mut output = self
            .backend
            .environment
            .buffers
            .take((wanted.end - wanted.start) as usize);
        // The read that has returned the last byte has also authenticated the end of the file.
        if wanted.is_empty() && self.size > 0 {
            return Ok(output);
        }

        let stored = Cipher::stored_range(&wanted, self.size);
        for start in stored.clone().step_by(MAX_INLINE_READ_BYTES) {
            let length = MAX_INLINE_READ_BYTES.min((stored.end - start) as usize);
            let mut blocks = if is_bulk {
                self.inner.read_bulk(start, length)
            } else {
                self.inner.read_at(start, length)
            }
            .await?;

            if blocks.len() != length
                || cipher
                    .decrypt(start, blocks.as_mut_slice(), offset, output.as_mut_slice())
                    .is_err()
            {
                if !self.is_reported.swap(true, Ordering::Relaxed) {
                    self.backend.refuse(&self.info.location, DecryptError::Damaged);
                }
                return Err(StorageError::Undecryptable(DecryptError::Damaged));
            }
        }

        Ok(output)
    }
}

#[dyn_async]
impl File for Download {
    fn open_result(&self) -> &OpenResult {
        &self.info
    }

    fn state(&self) -> FileState {
        FileState::InPlace
    }

    async fn attributes(&self) -> Result<Attributes, StorageError> {
        let stored = self.inner.attributes().await?;
        let storage = &self.info.location.mounted.storage.spec;
        Ok(match &self.cipher {
            Some(cipher) => to_plain(self.backend.apply_header(storage, stored, &cipher.header)),
            None => stored,
        })
    }

    async fn orphaned_bytes(&self) -> u64 {
        self.inner.orphaned_bytes().await
    }

    async fn read_at(&self, offset: u64, length: usize) -> Result<Chunk, StorageError> {
        match &self.cipher {
            Some(cipher) => self.read(cipher, offset, length, false).await,
            None => self.inner.read_at(offset, length).await,
        }
    }

    async fn read_bulk(&self, offset: u64, length: usize) -> Result<Chunk, StorageError> {
        match &self.cipher {
            Some(cipher) => self.read(cipher, offset, length, true).await,
            None => self.inner.read_bulk(offset, length).await,
        }
    }

    async fn set_attributes(&self, change: &AttributeChange) -> Result<(), StorageError> {
        self.inner
            .set_attributes(&AttributeChange {
                size: change.size.map(stored_size),
                ..change.clone()
            })
            .await
    }

    async fn properties(&self) -> Result<Bytes, StorageError> {
        self.inner.properties().await
    }
}
