//! What all temporary copies of files on the node's own disk need: free space, and a key that exists only in memory.

use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;

use argosy_util::error::Message;
use aws_lc_rs::cipher::{AES_256, EncryptingKey, EncryptionContext, UnboundCipherKey};
use bytes::Bytes;

/// Space that is left free for the Raft log and the journal, which are on the same disk.
const MIN_FREE_BYTES: u64 = 1 << 30;
/// The free space is checked each time that this much has been written to a file.
pub const SPACE_CHECK_BYTES: u64 = 8 << 20;

/// Fails unless `size` more bytes in `file` leave enough of the node's disk free.
pub fn check_space(file: impl AsFd, size: u64) -> io::Result<()> {
    let disk = rustix::fs::fstatvfs(file)?;
    if disk.f_bavail.saturating_mul(disk.f_frsize) < MIN_FREE_BYTES.saturating_add(size) {
        let message = Message::hinted(
            "less than 1GiB would be free in the node's data directory",
            "free some space",
        );
        return Err(io::Error::new(io::ErrorKind::StorageFull, message));
    }
    Ok(())
}

/// The AES-256-CTR key of one spool file. It exists only in memory, and the mode lets a ZIP archive complete its headers.
#[derive(Debug, Clone)]
pub struct SpoolKey(Arc<EncryptingKey>);

impl SpoolKey {
    /// Returns a new random key.
    pub fn generate() -> io::Result<Self> {
        let secret = zeroize::Zeroizing::new(argosy_util::crypto::random::<32>().map_err(io::Error::other)?);
        Ok(Self(Arc::new(
            UnboundCipherKey::new(&AES_256, &*secret)
                .and_then(EncryptingKey::ctr)
                .map_err(io::Error::other)?,
        )))
    }

    /// Encrypts or decrypts the `data` at `offset`.
    pub fn apply(&self, offset: u64, data: &[u8]) -> io::Result<Bytes> {
        let counter = u128::from(offset / 16).to_be_bytes();
        let skipped = offset as usize % 16;
        let mut aligned = [&[0; 16][..skipped], data].concat();
        self.0
            .less_safe_encrypt(&mut aligned, EncryptionContext::Iv128(counter.into()))
            .map_err(io::Error::other)?;
        Ok(Bytes::from(aligned).slice(skipped..))
    }
}
