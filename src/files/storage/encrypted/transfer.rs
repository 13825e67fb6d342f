//! The operations of transfers, which read and write files in order.

use std::sync::Arc;

use argosy_model::clock::UnixMillis;
use argosy_model::health::Unavailability;
use argosy_util::error::Explain;
use argosy_util::task::dyn_async;
use bytes::{Bytes, BytesMut};
use futures_util::{StreamExt, TryStreamExt, stream};

use super::{BLOCK_BYTES, Cipher, EncryptedBackend, Encryptor, plain_size, stored_size};
use crate::transfer::stream_file;
use crate::{
    Attributes, Backend, ByteStream, FileVersion, FileWriter, MountedPath, Move, Request, StorageError, TemporaryState,
    TransferBackend,
};

struct Writer {
    inner: Box<dyn FileWriter>,
    encryptor: Encryptor,
    cipher: Arc<Cipher>,
    backend: EncryptedBackend,
}

#[dyn_async]
impl FileWriter for Writer {
    fn resumed_size(&self) -> u64 {
        plain_size(self.inner.resumed_size())
    }

    async fn write(&mut self, data: Bytes) -> Result<(), StorageError> {
        let blocks = self.encryptor.update(&data)?;
        if blocks.is_empty() {
            return Ok(());
        }
        self.inner.write(blocks.into()).await
    }

    fn set_modified(&mut self, time: UnixMillis) {
        self.inner.set_modified(time);
    }

    async fn finish(mut self: Box<Self>, verify: bool) -> Result<(), StorageError> {
        self.backend
            .check_key(&self.cipher)
            .map_err(|error| StorageError::Io(error.explain()))?;
        self.inner.write(self.encryptor.finish()?.into()).await?;
        self.inner.finish(verify).await
    }

    async fn abort(self: Box<Self>) -> bool {
        self.inner.abort().await
    }
}

/// Cuts a stream into blocks.
struct Blocks {
    input: ByteStream,
    buffer: BytesMut,
}

impl Blocks {
    /// Reads until there is a full block, or the last one.
    async fn fill(&mut self) -> Result<(), StorageError> {
        while self.buffer.len() < BLOCK_BYTES
            && let Some(data) = self.input.try_next().await?
        {
            self.buffer.extend_from_slice(&data);
        }
        Ok(())
    }
}

impl EncryptedBackend {
    fn writer(&self, inner: Box<dyn FileWriter>, cipher: Arc<Cipher>) -> Box<dyn FileWriter> {
        let encryptor = Encryptor::new(cipher.clone(), inner.resumed_size() / BLOCK_BYTES as u64);
        Box::new(Writer {
            inner,
            encryptor,
            cipher,
            backend: self.clone(),
        })
    }

    async fn open_temporary(
        &self,
        request: &Request,
        name: &str,
    ) -> Result<Option<(Blocks, Arc<Cipher>)>, StorageError> {
        let Some(input) = self.inner.read_temporary(request, name).await? else {
            return Ok(None);
        };
        let mut blocks = Blocks {
            input: input.fuse().boxed(),
            buffer: BytesMut::new(),
        };
        blocks.fill().await?;
        let cipher = self
            .cipher(&blocks.buffer)
            .await?
            .map_err(StorageError::Undecryptable)?;
        Ok(Some((blocks, cipher)))
    }

    /// Converts a version of the content at the path to that of the stored file.
    async fn stored_version(
        &self,
        request: &Request,
        version: Option<FileVersion>,
    ) -> Result<Option<FileVersion>, StorageError> {
        let Some(version) = version else { return Ok(None) };
        // The time of an origin is never later than that of its stored file.
        if self.may_be_rewritten(&request.mounted.storage.spec, &Attributes::file(0, version.modified)) {
            match self.examine(request).await {
                Ok(file) if FileVersion::of(&file.attributes) == version => {
                    return Ok(Some(FileVersion::of(&file.stored())));
                }
                Err(error @ (StorageError::Io(_) | StorageError::Busy(_))) => return Err(error),
                _ => {}
            }
        }
        Ok(Some(FileVersion {
            size: stored_size(version.size),
            ..version
        }))
    }
}

#[dyn_async]
impl TransferBackend for EncryptedBackend {
    async fn read_file(&self, request: &Request, offset: u64) -> Result<ByteStream, StorageError> {
        Ok(stream_file(self.open_for_reading(request).await?, offset))
    }

    async fn move_file(&self, request: &Request, to: &MountedPath, how: Move) -> Result<(), StorageError> {
        self.check_movable(request).await?;
        let _locks = self.lock(&[&request.mounted]).await?;
        let version = self.stored_version(request, how.version).await?;
        let moved = self.inner.move_file(request, to, Move { version, ..how }).await;
        if moved != Err(StorageError::NotFound) {
            return moved;
        }
        // On an object store, no lock keeps a migration from rewriting the file in between.
        match self.stored_version(request, how.version).await? {
            current if current == version => moved,
            version => self.inner.move_file(request, to, Move { version, ..how }).await,
        }
    }

    async fn remove_file(&self, request: &Request, expected: Option<FileVersion>) -> Result<bool, StorageError> {
        let _locks = self.lock(&[&request.mounted]).await?;
        let version = self.stored_version(request, expected).await?;
        if self.inner.remove_file(request, version).await? {
            return Ok(true);
        }
        match self.stored_version(request, expected).await? {
            current if current == version => Ok(false),
            current => self.inner.remove_file(request, current).await,
        }
    }

    async fn confirm_absence(&self, request: &Request) -> Result<(), StorageError> {
        self.inner.confirm_absence(request).await
    }

    async fn begin_temporary(
        &self,
        request: &Request,
        name: &str,
        resume: bool,
    ) -> Result<Box<dyn FileWriter>, StorageError> {
        let unresumable = || StorageError::unsupported("resuming an encrypted file in the middle of a block");
        let cipher = if resume {
            self.open_temporary(request, name).await?.ok_or_else(unresumable)?.1
        } else {
            self.new_cipher().await?
        };
        let inner = self.inner.begin_temporary(request, name, resume).await?;
        if !inner.resumed_size().is_multiple_of(BLOCK_BYTES as u64) {
            return Err(unresumable());
        }
        Ok(self.writer(inner, cipher))
    }

    async fn begin_direct(&self, request: &Request, replace: bool) -> Result<Box<dyn FileWriter>, StorageError> {
        let cipher = self.new_cipher().await?;
        Ok(self.writer(self.inner.begin_direct(request, replace).await?, cipher))
    }

    async fn read_temporary(&self, request: &Request, name: &str) -> Result<Option<ByteStream>, StorageError> {
        let Some((blocks, cipher)) = self.open_temporary(request, name).await? else {
            return Ok(None);
        };
        let chunks = stream::try_unfold(Some((blocks, cipher, 0)), |state| async move {
            let Some((mut blocks, cipher, index)) = state else {
                return Ok(None);
            };
            blocks.fill().await?;
            let mut block = blocks.buffer.split_to(BLOCK_BYTES.min(blocks.buffer.len()));
            let is_last = block.len() < BLOCK_BYTES;
            let chunk = Bytes::copy_from_slice(
                cipher
                    .open(index, is_last, &mut block)
                    .map_err(StorageError::Undecryptable)?,
            );
            Ok(Some((chunk, (!is_last).then_some((blocks, cipher, index + 1)))))
        });
        Ok(Some(chunks.boxed()))
    }

    async fn publish_temporary(&self, request: &Request, name: &str, replace: bool) -> Result<(), StorageError> {
        let _locks = self.lock(&[&request.mounted]).await?;
        self.inner.publish_temporary(request, name, replace).await
    }

    fn end_backoff(&self) {
        self.inner.end_backoff();
    }

    async fn check_available(&self) -> Result<(), Unavailability> {
        self.inner.check_available().await
    }

    async fn temporary_state(&self, request: &Request, name: &str) -> Result<TemporaryState, StorageError> {
        self.inner.temporary_state(request, name).await
    }

    async fn discard_temporary(&self, request: &Request, name: &str) -> Result<(), StorageError> {
        self.inner.discard_temporary(request, name).await
    }

    async fn list_temporaries(&self, request: &Request, part: &str) -> Result<Vec<String>, StorageError> {
        self.inner.list_temporaries(request, part).await
    }
}
