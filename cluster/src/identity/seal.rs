//! The seal of a node's key file: a passphrase becomes a key by argon2id, and that key closes and opens the file's body.
//!
//! Where the passphrase comes from is left to the product, the file itself to `key_file`.
//!
//! The sealed form: memory in KiB, passes and lanes of argon2id (4 bytes each, big endian), salt (16 bytes), nonce (12
//! bytes, random), ciphertext and tag of AES-256-GCM. What stands before the nonce is authenticated.

use std::fmt;

use argon2::{Algorithm, Argon2, Params, Version};
use aws_lc_rs::aead::{AES_256_GCM, Aad, Nonce, RandomizedNonceKey};
use zeroize::Zeroizing;

use super::{limits, random};
use crate::NodeError;

/// A failure to encrypt or decrypt the key file with a passphrase.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SealError {
    #[error("it is cut off")]
    Truncated,
    #[error("this is not the passphrase that it was sealed under")]
    WrongPassphrase,
    #[error("the cipher failed")]
    Encrypt,
    #[error("the cipher refused its key")]
    InvalidKey,
    #[error(
        "it asks for {memory} KiB and {passes} passes to derive its key, over the limits of {} and {}",
        limits::SEAL_MEMORY_KIB_MAX,
        limits::SEAL_PASSES_MAX
    )]
    TooCostly { memory: u32, passes: u32 },
    #[error("no key can be derived from the passphrase: {0}")]
    Derive(#[from] argon2::Error),
}

const SALT_BYTES: usize = 16;
const HEAD_BYTES: usize = 12 + SALT_BYTES;
const NONCE_BYTES: usize = 12;

/// What a node's key file is sealed under: words that a person remembers, or a file's bytes.
#[derive(Clone)]
pub struct Passphrase(Zeroizing<Vec<u8>>);

impl Passphrase {
    /// Refuses an empty one, and one that is longer than anybody means.
    pub fn new(bytes: Zeroizing<Vec<u8>>) -> Result<Self, NodeError> {
        match bytes.len() {
            0 => Err(NodeError("the passphrase is empty".into())),
            length if length > limits::PASSPHRASE_BYTES_MAX => Err(NodeError(format!(
                "the passphrase has {length} bytes, over the limit of {}",
                limits::PASSPHRASE_BYTES_MAX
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

/// A passphrase at work: the key that was derived from it, and how.
pub(crate) struct Seal {
    head: [u8; HEAD_BYTES],
    key: Zeroizing<[u8; 32]>,
}

impl Seal {
    /// A new seal under `passphrase`, with a salt of its own. Takes a while: call it off the async threads.
    pub(crate) fn new(passphrase: &Passphrase) -> Result<Self, NodeError> {
        let mut head = [0; HEAD_BYTES];
        let costs = [limits::SEAL_MEMORY_KIB, limits::SEAL_PASSES, limits::SEAL_LANES];
        for (place, cost) in head.chunks_exact_mut(4).zip(costs) {
            place.copy_from_slice(&cost.to_be_bytes());
        }
        head[12..].copy_from_slice(&random::<SALT_BYTES>()?);
        Self::derive(head, passphrase).map_err(|error| NodeError(error.to_string()))
    }

    /// Opens what [`close`](Self::close) made; gives the seal too, so that the same one closes what comes after.
    pub(crate) fn open(passphrase: &Passphrase, sealed: &[u8]) -> Result<(Self, Zeroizing<Vec<u8>>), SealError> {
        let (head, rest) = sealed.split_first_chunk::<HEAD_BYTES>().ok_or(SealError::Truncated)?;
        let (nonce, body) = rest.split_first_chunk::<NONCE_BYTES>().ok_or(SealError::Truncated)?;
        let seal = Self::derive(*head, passphrase)?;
        let mut body = Zeroizing::new(body.to_vec());
        let opened = seal
            .cipher()?
            .open_in_place(Nonce::from(nonce), Aad::from(head), &mut body);
        // The file's checksum was right, so it is not damaged.
        let length = opened.map_err(|_| SealError::WrongPassphrase)?.len();
        body.truncate(length);
        Ok((seal, body))
    }

    /// Seals `secret`.
    pub(crate) fn close(&self, secret: &[u8]) -> Result<Vec<u8>, SealError> {
        let mut body = Zeroizing::new(secret.to_vec());
        let nonce = self
            .cipher()?
            .seal_in_place_append_tag(Aad::from(&self.head), &mut *body)
            .map_err(|_| SealError::Encrypt)?;
        let mut sealed = Vec::with_capacity(HEAD_BYTES + NONCE_BYTES + body.len());
        sealed.extend_from_slice(&self.head);
        sealed.extend_from_slice(nonce.as_ref());
        sealed.extend_from_slice(&body);
        Ok(sealed)
    }

    fn cipher(&self) -> Result<RandomizedNonceKey, SealError> {
        RandomizedNonceKey::new(&AES_256_GCM, &self.key[..]).map_err(|_| SealError::InvalidKey)
    }

    fn derive(head: [u8; HEAD_BYTES], passphrase: &Passphrase) -> Result<Self, SealError> {
        let cost = |at: usize| u32::from_be_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
        let (memory, passes, lanes) = (cost(0), cost(4), cost(8));
        if memory > limits::SEAL_MEMORY_KIB_MAX || passes > limits::SEAL_PASSES_MAX {
            return Err(SealError::TooCostly { memory, passes });
        }

        let params = Params::new(memory, passes, lanes, Some(32))?;
        let mut key = Zeroizing::new([0_u8; 32]);
        Argon2::new(Algorithm::Argon2id, Version::V0x13, params).hash_password_into(
            &passphrase.0,
            &head[12..],
            key.as_mut(),
        )?;
        Ok(Self { head, key })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn passphrase(text: &str) -> Passphrase {
        Passphrase::new(Zeroizing::new(text.as_bytes().to_vec())).unwrap()
    }

    #[test]
    fn what_is_sealed_opens_under_its_passphrase_alone_and_never_looks_the_same() {
        let seal = Seal::new(&passphrase("right")).unwrap();
        let sealed = seal.close(b"secret").unwrap();
        assert_ne!(sealed, seal.close(b"secret").unwrap());
        let (again, opened) = Seal::open(&passphrase("right"), &sealed).unwrap();
        assert_eq!(opened.as_slice(), b"secret");
        let closed = again.close(b"more").unwrap();
        assert_eq!(Seal::open(&passphrase("right"), &closed).unwrap().1.as_slice(), b"more");
        let refused = Seal::open(&passphrase("wrong"), &sealed).err().unwrap();
        assert!(refused.to_string().contains("not the passphrase"), "{refused}");
    }

    #[test]
    fn a_cut_or_absurd_head_is_refused_before_any_work() {
        let sealed = Seal::new(&passphrase("p")).unwrap().close(b"secret").unwrap();
        let refused = |sealed: &[u8]| Seal::open(&passphrase("p"), sealed).err().unwrap();
        assert!(refused(&sealed[..20]).to_string().contains("cut off"));
        assert!(refused(&sealed[..HEAD_BYTES + 3]).to_string().contains("cut off"));
        for at in [0, 4] {
            let mut greedy = sealed.clone();
            greedy[at] = 0xff;
            assert!(refused(&greedy).to_string().contains("over the limits"));
        }
    }

    #[test]
    fn a_passphrase_is_bounded_and_never_shown() {
        assert!(Passphrase::new(Zeroizing::default()).is_err());
        assert!(Passphrase::new(Zeroizing::new(vec![1; limits::PASSPHRASE_BYTES_MAX + 1])).is_err());
        assert_eq!(format!("{:?}", passphrase("secret")), "Passphrase(..)");
    }
}
