//! Encrypts the body of a node's key file with a key derived from a passphrase using Argon2id.
//!
//! The application supplies the passphrase, and `key_file` reads and writes the file.
//!
//! Sealed format: Argon2id memory in KiB, passes and lanes (4 bytes each, big endian), salt (16 bytes), random nonce
//! (12 bytes), AES-256-GCM ciphertext and tag. The header before the nonce is authenticated.

use std::fmt;

use argon2::{Algorithm, Argon2, Params, Version};
use aws_lc_rs::aead::{AES_256_GCM, Aad, Nonce, RandomizedNonceKey};
use zeroize::Zeroizing;

use super::{limits, random};
use crate::NodeError;

/// A failure to encrypt or decrypt the key file with a passphrase.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SealError {
    #[error("the file is truncated")]
    Truncated,
    #[error("incorrect passphrase")]
    WrongPassphrase,
    #[error("encryption failed")]
    Encrypt,
    #[error("invalid encryption key")]
    InvalidKey,
    #[error(
        "key derivation with {memory} KiB and {passes} passes exceeds the limits of {} KiB and {} passes",
        limits::MAX_SEAL_MEMORY_KIB,
        limits::MAX_SEAL_PASSES
    )]
    TooCostly { memory: u32, passes: u32 },
    #[error("failed to derive a key from the passphrase: {0}")]
    Derive(#[from] argon2::Error),
}

const SALT_BYTES: usize = 16;
const HEADER_BYTES: usize = 12 + SALT_BYTES;
const NONCE_BYTES: usize = 12;

/// Passphrase that seals a node's key file: either text or the contents of a file.
#[derive(Clone)]
pub struct Passphrase(Zeroizing<Vec<u8>>);

impl Passphrase {
    /// Creates a passphrase. Fails if `bytes` is empty or unreasonably long.
    pub fn new(bytes: Zeroizing<Vec<u8>>) -> Result<Self, NodeError> {
        match bytes.len() {
            0 => Err(NodeError::new("the passphrase is empty")),
            length if length > limits::MAX_PASSPHRASE_BYTES => Err(NodeError::new(format!(
                "the passphrase of {length} bytes exceeds the limit of {} bytes",
                limits::MAX_PASSPHRASE_BYTES
            ))),
            _ => Ok(Self(bytes)),
        }
    }
}

impl fmt::Debug for Passphrase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Passphrase(..)")
    }
}

/// A key derived from a passphrase, together with its derivation parameters.
pub(crate) struct SealingKey {
    header: [u8; HEADER_BYTES],
    key: Zeroizing<[u8; 32]>,
}

impl SealingKey {
    /// Derives a key from `passphrase` with a new salt. This is slow, so do not call it on an async runtime thread.
    pub(crate) fn new(passphrase: &Passphrase) -> Result<Self, NodeError> {
        let mut header = [0; HEADER_BYTES];
        let costs = [limits::SEAL_MEMORY_KIB, limits::SEAL_PASSES, limits::SEAL_LANES];
        for (field, cost) in header.as_chunks_mut().0.iter_mut().zip(costs) {
            *field = cost.to_be_bytes();
        }
        header[12..].copy_from_slice(&random::<SALT_BYTES>()?);
        Self::derive(header, passphrase).map_err(|error| NodeError::new(error.to_string()))
    }

    /// Decrypts the output of [`encrypt`](Self::encrypt). Also returns the derived key for use in later writes.
    pub(crate) fn decrypt(passphrase: &Passphrase, sealed: &[u8]) -> Result<(Self, Zeroizing<Vec<u8>>), SealError> {
        let (header, rest) = sealed.split_first_chunk::<HEADER_BYTES>().ok_or(SealError::Truncated)?;
        let (nonce, body) = rest.split_first_chunk::<NONCE_BYTES>().ok_or(SealError::Truncated)?;
        let seal = Self::derive(*header, passphrase)?;
        let mut body = Zeroizing::new(body.to_vec());
        let decrypted = seal
            .cipher()?
            .open_in_place(Nonce::from(nonce), Aad::from(header), &mut body);
        // The file's checksum was valid, so a failure means a wrong passphrase rather than corruption.
        let length = decrypted.map_err(|_| SealError::WrongPassphrase)?.len();
        body.truncate(length);
        Ok((seal, body))
    }

    pub(crate) fn encrypt(&self, secret: &[u8]) -> Result<Vec<u8>, SealError> {
        let mut body = Zeroizing::new(secret.to_vec());
        let nonce = self
            .cipher()?
            .seal_in_place_append_tag(Aad::from(&self.header), &mut *body)
            .map_err(|_| SealError::Encrypt)?;
        let mut sealed = Vec::with_capacity(HEADER_BYTES + NONCE_BYTES + body.len());
        sealed.extend_from_slice(&self.header);
        sealed.extend_from_slice(nonce.as_ref());
        sealed.extend_from_slice(&body);
        Ok(sealed)
    }

    fn cipher(&self) -> Result<RandomizedNonceKey, SealError> {
        RandomizedNonceKey::new(&AES_256_GCM, &self.key[..]).map_err(|_| SealError::InvalidKey)
    }

    fn derive(header: [u8; HEADER_BYTES], passphrase: &Passphrase) -> Result<Self, SealError> {
        let cost = |offset: usize| {
            u32::from_be_bytes([
                header[offset],
                header[offset + 1],
                header[offset + 2],
                header[offset + 3],
            ])
        };
        let memory = cost(0);
        let passes = cost(4);
        let lanes = cost(8);
        if memory > limits::MAX_SEAL_MEMORY_KIB || passes > limits::MAX_SEAL_PASSES {
            return Err(SealError::TooCostly { memory, passes });
        }

        let params = Params::new(memory, passes, lanes, Some(32))?;
        let mut key = Zeroizing::new([0_u8; 32]);
        Argon2::new(Algorithm::Argon2id, Version::V0x13, params).hash_password_into(
            &passphrase.0,
            &header[12..],
            key.as_mut(),
        )?;
        Ok(Self { header, key })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passphrase(text: &str) -> Passphrase {
        Passphrase::new(Zeroizing::new(text.as_bytes().to_vec())).unwrap()
    }

    #[test]
    fn encryption_is_randomized_and_requires_passphrase() {
        let seal = SealingKey::new(&passphrase("right")).unwrap();
        let sealed = seal.encrypt(b"secret").unwrap();
        assert_ne!(sealed, seal.encrypt(b"secret").unwrap());
        let (rederived, decrypted) = SealingKey::decrypt(&passphrase("right"), &sealed).unwrap();
        assert_eq!(decrypted.as_slice(), b"secret");
        let resealed = rederived.encrypt(b"more").unwrap();
        assert_eq!(
            SealingKey::decrypt(&passphrase("right"), &resealed)
                .unwrap()
                .1
                .as_slice(),
            b"more"
        );
        let error = SealingKey::decrypt(&passphrase("wrong"), &sealed).err().unwrap();
        assert!(error.to_string().contains("incorrect passphrase"), "{error}");
    }

    #[test]
    fn rejects_truncated_or_too_costly_header() {
        let sealed = SealingKey::new(&passphrase("p")).unwrap().encrypt(b"secret").unwrap();
        let decrypt_error = |sealed: &[u8]| SealingKey::decrypt(&passphrase("p"), sealed).err().unwrap();
        assert!(decrypt_error(&sealed[..20]).to_string().contains("truncated"));
        assert!(
            decrypt_error(&sealed[..HEADER_BYTES + 3])
                .to_string()
                .contains("truncated")
        );
        for offset in [0, 4] {
            let mut too_costly = sealed.clone();
            too_costly[offset] = 0xff;
            assert!(decrypt_error(&too_costly).to_string().contains("exceeds the limits"));
        }
    }

    #[test]
    fn passphrase_is_length_checked_and_redacted() {
        assert!(Passphrase::new(Zeroizing::default()).is_err());
        assert!(Passphrase::new(Zeroizing::new(vec![1; limits::MAX_PASSPHRASE_BYTES + 1])).is_err());
        assert_eq!(format!("{:?}", passphrase("secret")), "Passphrase(..)");
    }
}
