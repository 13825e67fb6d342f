//! The format of an encrypted file, as specified in `docs/reference/encryption-format.md`. No I/O.
//!
//! A file is a series of blocks of [`BLOCK_BYTES`], of which the last is shorter. Each holds one chunk of the content,
//! and the first also holds the header. No block therefore spans two parts of a multipart upload.

use std::fmt;
use std::ops::Range;

use argosy_model::clock::UnixMillis;
use argosy_util::crypto::random;
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::key_wrap::{AES_256, AesKek, KeyWrap};
use zeroize::Zeroizing;

use super::origin::Origin;
use crate::StorageError;

/// Size of the header.
pub const HEADER_BYTES: usize = 88;
/// Size of every block but the last.
pub const BLOCK_BYTES: usize = 16 * 1024;
/// Maximum size of the content. A key must not be used with more than 2^32 random nonces (NIST SP 800-38D, 8.3).
pub(super) const MAX_SIZE: u64 = 1 << 44;

const MAGIC: &[u8; 7] = b"ARGOENC";
const VERSION: u8 = 1;
/// Where the wrapped file key starts in the header.
const FILE_KEY_OFFSET: usize = 48;
const NONCE_BYTES: usize = 12;
const TAG_BYTES: usize = 16;
const OVERHEAD: u64 = (NONCE_BYTES + TAG_BYTES) as u64;
/// What a block holds besides its nonce and tag.
const CAPACITY: u64 = BLOCK_BYTES as u64 - OVERHEAD;

/// Why a file is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum DecryptError {
    #[error("the file is not encrypted")]
    NotEncrypted,
    #[error("the file has the encryption format {0}, which this release does not know")]
    UnknownVersion(u8),
    #[error("the file needs storage key {0}, which is missing or belongs to another storage")]
    UnknownKey(KeyId),
    #[error("the file needs storage key {0}, which is destroyed but can still be restored")]
    DestroyedKey(KeyId),
    #[error("the file is damaged or incomplete, or was modified outside Argosy")]
    Damaged,
}

/// Identifies a storage key. In hexadecimal, it is the name of the key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyId(pub u64);

impl KeyId {
    /// Returns the key that the start of a file names, whether or not the rest is a valid header.
    pub fn named_by(start: &[u8]) -> Option<Self> {
        let id = start.strip_prefix(MAGIC)?.get(1..)?.first_chunk()?;
        Some(Self(u64::from_be_bytes(*id)))
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A storage key, which wraps the keys of files.
#[derive(Clone)]
pub struct Key {
    /// Its ID.
    pub id: KeyId,
    /// An AES-256 key.
    pub secret: Zeroizing<[u8; 32]>,
}

/// Returns the index of the chunk that holds the byte at `offset`.
pub(super) fn chunk_at(offset: u64) -> u64 {
    offset.saturating_add(HEADER_BYTES as u64) / CAPACITY
}

/// Returns the offsets of the content that a full chunk holds.
pub(super) fn chunk_range(index: u64) -> Range<u64> {
    let start = |index: u64| index.saturating_mul(CAPACITY).saturating_sub(HEADER_BYTES as u64);
    start(index)..start(index + 1)
}

/// Returns the stored offset of the block with this index.
pub(super) fn block_offset(index: u64) -> u64 {
    index.saturating_mul(BLOCK_BYTES as u64)
}

/// Returns the stored size of a file with `size` bytes of content.
pub fn stored_size(size: u64) -> u64 {
    size.saturating_add(HEADER_BYTES as u64 + (chunk_at(size) + 1) * OVERHEAD)
}

/// Returns the size of the content in the first `stored` bytes of a file.
pub fn plain_size(stored: u64) -> u64 {
    let blocks = stored / BLOCK_BYTES as u64;
    let rest = stored % BLOCK_BYTES as u64;
    (blocks * CAPACITY + rest.saturating_sub(OVERHEAD)).saturating_sub(HEADER_BYTES as u64)
}

/// The header of a file. It is authenticated with each chunk.
#[derive(Clone)]
pub struct Header([u8; HEADER_BYTES]);

impl Header {
    /// Parses the start of a file.
    pub fn parse(start: &[u8]) -> Result<Self, DecryptError> {
        match start.strip_prefix(MAGIC) {
            None => Err(DecryptError::NotEncrypted),
            Some([version, ..]) if *version != VERSION => Err(DecryptError::UnknownVersion(*version)),
            Some(_) => start.first_chunk().copied().map(Self).ok_or(DecryptError::Damaged),
        }
    }

    fn number(&self, offset: usize) -> u64 {
        u64::from_be_bytes(std::array::from_fn(|index| self.0[offset + index]))
    }

    /// Returns the storage key that the file needs.
    pub fn key_id(&self) -> KeyId {
        KeyId(self.number(8))
    }

    /// Returns the version that the file continues, if a migration wrote it.
    pub(super) fn origin(&self) -> Option<Origin> {
        let time = |offset| UnixMillis(self.number(offset).cast_signed());
        let origin = Origin {
            version_tag: self.number(16),
            modified: time(24),
            changed: time(32),
            published_by: time(40),
        };
        (origin.version_tag != 0).then_some(origin)
    }
}

/// Encrypts and decrypts the chunks of one file.
pub struct Cipher {
    pub(super) header: Header,
    key: LessSafeKey,
}

fn failed<E>(_: E) -> StorageError {
    StorageError::Io("failed to encrypt the file".into())
}

impl Cipher {
    /// Generates the key and the header of a new file. `origin` is the version that a migration continues with it.
    pub fn generate(key: &Key, origin: Option<Origin>) -> Result<Self, StorageError> {
        let secret = Zeroizing::new(random::<32>().map_err(failed)?);
        let mut header = [0; HEADER_BYTES];
        header[..16].copy_from_slice(&[&MAGIC[..], &[VERSION], &key.id.0.to_be_bytes()].concat());
        if let Some(origin) = origin {
            let times = [origin.modified, origin.changed, origin.published_by].map(|time| time.0.to_be_bytes());
            header[16..24].copy_from_slice(&origin.version_tag.to_be_bytes());
            header[24..FILE_KEY_OFFSET].copy_from_slice(times.as_flattened());
        }
        AesKek::new(&AES_256, &*key.secret)
            .and_then(|key| key.wrap(&*secret, &mut header[FILE_KEY_OFFSET..]).map(drop))
            .map_err(failed)?;
        Ok(Self {
            header: Header(header),
            key: LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &*secret).map_err(failed)?),
        })
    }

    /// Unwraps the key of an existing file.
    pub fn new(header: Header, key: &Key) -> Result<Self, DecryptError> {
        let mut secret = Zeroizing::new([0; 32]);
        let key = AesKek::new(&AES_256, &*key.secret).and_then(|key| {
            UnboundKey::new(
                &AES_256_GCM,
                KeyWrap::unwrap(key, &header.0[FILE_KEY_OFFSET..], &mut *secret)?,
            )
        });
        Ok(Self {
            header,
            key: LessSafeKey::new(key.or(Err(DecryptError::Damaged))?),
        })
    }

    fn associated_data(&self, index: u64, is_last: bool) -> Aad<[u8; HEADER_BYTES + 9]> {
        let mut data = [u8::from(is_last); HEADER_BYTES + 9];
        data[..HEADER_BYTES].copy_from_slice(&self.header.0);
        data[HEADER_BYTES..][..8].copy_from_slice(&index.to_be_bytes());
        Aad::from(data)
    }

    /// Appends the block of a chunk to `output`. Each call draws a new nonce, so a chunk may be written again anywhere.
    pub(super) fn seal(
        &self,
        index: u64,
        is_last: bool,
        chunk: &[u8],
        output: &mut Vec<u8>,
    ) -> Result<(), StorageError> {
        if index == 0 {
            output.extend_from_slice(&self.header.0);
        }
        let nonce = random::<NONCE_BYTES>().map_err(failed)?;
        output.extend_from_slice(&nonce);
        let start = output.len();
        output.extend_from_slice(chunk);
        let tag = self.key.seal_in_place_separate_tag(
            Nonce::assume_unique_for_key(nonce),
            self.associated_data(index, is_last),
            &mut output[start..],
        );
        output.extend_from_slice(tag.map_err(failed)?.as_ref());
        Ok(())
    }

    /// Authenticates and decrypts a block in place, and returns its chunk.
    pub fn open<'a>(&self, index: u64, is_last: bool, block: &'a mut [u8]) -> Result<&'a [u8], DecryptError> {
        let block = block.get_mut(if index == 0 { HEADER_BYTES } else { 0 }..);
        let (nonce, sealed) = block
            .and_then(<[u8]>::split_first_chunk_mut)
            .ok_or(DecryptError::Damaged)?;
        let chunk = self.key.open_in_place(
            Nonce::assume_unique_for_key(*nonce),
            self.associated_data(index, is_last),
            sealed,
        );
        Ok(chunk.or(Err(DecryptError::Damaged))?)
    }

    /// Returns the part of a file that [`decrypt`](Self::decrypt) needs for `wanted`. It includes the last block if `wanted`
    /// ends with the file, even if that block is empty.
    pub fn stored_range(wanted: &Range<u64>, size: u64) -> Range<u64> {
        block_offset(chunk_at(wanted.start))..block_offset(chunk_at(wanted.end) + 1).min(stored_size(size))
    }

    /// Decrypts the consecutive `blocks` at the offset `stored`, and fills their part of `output`, which is the content at `offset`.
    pub fn decrypt(&self, stored: u64, blocks: &mut [u8], offset: u64, output: &mut [u8]) -> Result<(), DecryptError> {
        for (index, block) in (stored / BLOCK_BYTES as u64..).zip(blocks.chunks_mut(BLOCK_BYTES)) {
            copy_overlap(
                chunk_range(index).start,
                self.open(index, block.len() < BLOCK_BYTES, block)?,
                offset,
                output,
            );
        }
        Ok(())
    }
}

/// Copies the bytes that two parts of a file have in common.
pub(super) fn copy_overlap(source_offset: u64, source: &[u8], target_offset: u64, target: &mut [u8]) {
    let source = source
        .get(target_offset.saturating_sub(source_offset) as usize..)
        .unwrap_or_default();
    let target = target
        .get_mut(source_offset.saturating_sub(target_offset) as usize..)
        .unwrap_or_default();
    let length = source.len().min(target.len());
    target[..length].copy_from_slice(&source[..length]);
}

/// Encrypts a file that is written in order.
pub struct Encryptor {
    cipher: std::sync::Arc<Cipher>,
    index: u64,
    chunk: Vec<u8>,
}

impl Encryptor {
    /// Starts after `blocks` full blocks.
    pub fn new(cipher: std::sync::Arc<Cipher>, blocks: u64) -> Self {
        Self {
            cipher,
            index: blocks,
            chunk: Vec::new(),
        }
    }

    /// Adds content, and returns the blocks that it completes.
    pub fn update(&mut self, mut data: &[u8]) -> Result<Vec<u8>, StorageError> {
        let mut output = Vec::with_capacity(stored_size((self.chunk.len() + data.len()) as u64) as usize);
        while let range = chunk_range(self.index)
            && let Some(rest) = data.split_off(..(range.end - range.start) as usize - self.chunk.len())
        {
            self.chunk.extend_from_slice(rest);
            self.cipher.seal(self.index, false, &self.chunk, &mut output)?;
            self.chunk.clear();
            self.index += 1;
        }
        self.chunk.extend_from_slice(data);
        Ok(output)
    }

    /// Returns the last block.
    pub fn finish(self) -> Result<Vec<u8>, StorageError> {
        let mut output = Vec::new();
        self.cipher
            .seal(self.index, true, &self.chunk, &mut output)
            .map(|()| output)
    }
}
