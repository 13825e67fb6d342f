//! Encrypts and authenticates a backup of any length with a passphrase.
//!
//! ```text
//! "ARGOBACK"  8 bytes
//! version     1 byte, currently 1
//! file key    88 bytes: a random AES-256 key, sealed with the passphrase as described in `seal`
//! checksum    CRC-32C of the sealed key, which distinguishes damage from a wrong passphrase
//! chunks      each: 64 KiB of AES-256-GCM ciphertext and its tag; the last one is shorter and may be empty
//! ```
//!
//! A chunk's nonce contains its number and whether it is the last (the STREAM construction), so reordering, truncation
//! and appended data are detected.

use std::io::{self, Read, Write};

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use zeroize::Zeroizing;

use super::random;
use super::seal::{Passphrase, SealError, SealingKey};
use crate::BackupError;

const MAGIC: &[u8; 8] = b"ARGOBACK";
const VERSION: u8 = 1;
const SEALED_KEY_BYTES: usize = 88;
const CHUNK_BYTES: usize = 64 * 1024;
const TAG_BYTES: usize = 16;

/// The file key and the number of the next chunk.
struct ChunkKey {
    key: LessSafeKey,
    next: u64,
}

impl ChunkKey {
    fn new(key: &[u8]) -> io::Result<Self> {
        let key = UnboundKey::new(&AES_256_GCM, key).map_err(io::Error::other)?;
        Ok(Self {
            key: LessSafeKey::new(key),
            next: 0,
        })
    }

    fn next_nonce(&mut self, is_last: bool) -> Nonce {
        let mut nonce = [0; 12];
        nonce[..8].copy_from_slice(&self.next.to_be_bytes());
        nonce[11] = u8::from(is_last);
        self.next += 1;
        Nonce::assume_unique_for_key(nonce)
    }
}

/// Encrypts what is written to it. The output is valid only after [`finish`](Self::finish).
pub(crate) struct Encryptor<W> {
    output: W,
    key: ChunkKey,
    chunk: Zeroizing<Vec<u8>>,
}

impl<W: Write> Encryptor<W> {
    /// Writes the header. Deriving the key is slow, so do not call this on an async runtime thread.
    pub(crate) fn new(mut output: W, passphrase: &Passphrase) -> Result<Self, BackupError> {
        let key = Zeroizing::new(random::<32>()?);
        let sealed = SealingKey::new(passphrase)?.encrypt(&*key).map_err(io::Error::other)?;
        let checksum = crc32c::crc32c(&sealed).to_be_bytes();
        output.write_all(&[&MAGIC[..], &[VERSION], &sealed, &checksum].concat())?;
        Ok(Self {
            output,
            key: ChunkKey::new(&*key)?,
            chunk: Zeroizing::new(Vec::with_capacity(CHUNK_BYTES + TAG_BYTES)),
        })
    }

    /// Writes the last chunk.
    pub(crate) fn finish(mut self) -> io::Result<()> {
        self.write_chunk()
    }

    fn write_chunk(&mut self) -> io::Result<()> {
        let nonce = self.key.next_nonce(self.chunk.len() < CHUNK_BYTES);
        let sealed = self
            .key
            .key
            .seal_in_place_append_tag(nonce, Aad::empty(), &mut *self.chunk);
        sealed.map_err(io::Error::other)?;
        self.output.write_all(&self.chunk)?;
        self.chunk.clear();
        Ok(())
    }
}

impl<W: Write> Write for Encryptor<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(CHUNK_BYTES - self.chunk.len());
        self.chunk.extend_from_slice(&bytes[..count]);
        if self.chunk.len() == CHUNK_BYTES {
            self.write_chunk()?;
        }
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

/// Decrypts the output of an [`Encryptor`]. Returns only authenticated bytes, and fails with
/// [`io::ErrorKind::InvalidData`] otherwise.
pub(crate) struct Decryptor<R> {
    input: R,
    key: ChunkKey,
    chunk: Zeroizing<Vec<u8>>,
    /// The part of `chunk` that is authenticated and has not been returned yet.
    unread: std::ops::Range<usize>,
    is_complete: bool,
}

impl<R: Read> Decryptor<R> {
    /// Reads the header. Deriving the key is slow, so do not call this on an async runtime thread.
    pub(crate) fn new(mut input: R, passphrase: &Passphrase) -> Result<Self, BackupError> {
        let mut start = Vec::new();
        input.by_ref().take(MAGIC.len() as u64 + 1).read_to_end(&mut start)?;
        match start.strip_prefix(MAGIC) {
            Some([VERSION]) => {}
            Some([version]) => return Err(BackupError::UnknownFormat(*version)),
            _ => return Err(BackupError::NotBackup),
        }

        let mut sealed = [0; SEALED_KEY_BYTES];
        let mut checksum = [0; 4];
        input.read_exact(&mut sealed)?;
        input.read_exact(&mut checksum)?;
        if crc32c::crc32c(&sealed).to_be_bytes() != checksum {
            return Err(BackupError::Damaged);
        }

        let (_, key) = SealingKey::decrypt(passphrase, &sealed).map_err(|error| match error {
            SealError::WrongPassphrase => BackupError::WrongPassphrase,
            _ => BackupError::Damaged,
        })?;

        Ok(Self {
            input,
            key: ChunkKey::new(&key)?,
            chunk: Zeroizing::new(Vec::with_capacity(CHUNK_BYTES + TAG_BYTES)),
            unread: 0..0,
            is_complete: false,
        })
    }

    /// Checks that the rest of the file is intact.
    pub(crate) fn finish(mut self) -> io::Result<()> {
        io::copy(&mut self, &mut io::sink()).map(drop)
    }
}

impl<R: Read> Read for Decryptor<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty() && !self.is_complete {
            let full = CHUNK_BYTES + TAG_BYTES;
            self.chunk.clear();
            self.unread = 0..0;
            let is_last = self.input.by_ref().take(full as u64).read_to_end(&mut self.chunk)? < full;
            let nonce = self.key.next_nonce(is_last);
            let plaintext = self.key.key.open_in_place(nonce, Aad::empty(), &mut self.chunk);
            self.unread = 0..plaintext.map_err(|_| io::ErrorKind::InvalidData)?.len();
            self.is_complete = is_last;
        }
        let count = (&self.chunk[self.unread.clone()]).read(buffer)?;
        self.unread.start += count;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEADER_BYTES: usize = MAGIC.len() + 1 + SEALED_KEY_BYTES + 4;

    fn passphrase(text: &str) -> Passphrase {
        Passphrase::new(Zeroizing::new(text.as_bytes().to_vec())).unwrap()
    }

    fn decrypt(file: &[u8], text: &str) -> Result<Vec<u8>, BackupError> {
        let mut plaintext = Vec::new();
        Decryptor::new(file, &passphrase(text))?.read_to_end(&mut plaintext)?;
        Ok(plaintext)
    }

    #[test]
    fn detects_wrong_passphrase_and_every_kind_of_damage() {
        let plaintext: Vec<u8> = (0..2 * CHUNK_BYTES).map(|index| (index % 251) as u8).collect();
        let mut file = Vec::new();
        let mut encryptor = Encryptor::new(&mut file, &passphrase("right")).unwrap();
        encryptor.write_all(&plaintext).unwrap();
        encryptor.finish().unwrap();
        assert_eq!(decrypt(&file, "right").unwrap(), plaintext);
        assert!(matches!(decrypt(&file, "wrong"), Err(BackupError::WrongPassphrase)));
        assert!(matches!(
            decrypt(b"kind: account", "right"),
            Err(BackupError::NotBackup)
        ));
        assert!(matches!(
            decrypt(b"ARGOBACK\x02", "right"),
            Err(BackupError::UnknownFormat(2))
        ));

        let flipped = |offset: usize| [&file[..offset], &[file[offset] ^ 1], &file[offset + 1..]].concat();
        let (header, body) = file.split_at(HEADER_BYTES);
        let chunks: Vec<_> = body.chunks(CHUNK_BYTES + TAG_BYTES).collect();
        for (case, damaged) in [
            ("a bit of the key", flipped(40)),
            ("a bit of a chunk", flipped(HEADER_BYTES + 5)),
            ("truncated header", file[..30].to_vec()),
            ("no last chunk", [header, chunks[0], chunks[1]].concat()),
            ("reordered", [header, chunks[1], chunks[0], chunks[2]].concat()),
            ("appended data", [&file[..], b"x"].concat()),
        ] {
            assert!(
                matches!(decrypt(&damaged, "right"), Err(BackupError::Damaged)),
                "{case}"
            );
        }
    }
}
