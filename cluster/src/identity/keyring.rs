//! Seals and unseals secrets with the cluster's data keys.
//!
//! The replicated state determines the active key, and `node` fetches missing keys from other members.
//!
//! Sealed format: key ID (4 bytes, big endian), format (1 byte), random nonce (12 bytes), AES-256-GCM ciphertext and
//! tag. The key ID, the format and the caller's context are authenticated, so a secret can be unsealed only in the
//! context that it was sealed for.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use aws_lc_rs::aead::{AES_256_GCM, Aad, Nonce, RandomizedNonceKey};
use zeroize::Zeroizing;

use super::random;
use crate::NodeError;

const FORMAT: u8 = 1;
const KEY_ID_BYTES: usize = 4;
const NONCE_BYTES: usize = 12;
const TAG_BYTES: usize = 16;
const HEADER_BYTES: usize = KEY_ID_BYTES + 1 + NONCE_BYTES;

/// Key material of a data key.
pub(crate) type DataKey = Zeroizing<[u8; 32]>;

/// A failure to unseal a secret.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum UnsealError {
    /// This node does not have the key with this ID. Another member may have it.
    KeyMissing(u32),
    /// The data is corrupt or was sealed by another cluster or for another context.
    Invalid(&'static str),
}

/// The data keys of this node, by ID.
#[derive(Default)]
pub(crate) struct KeyRing {
    keys: ArcSwap<BTreeMap<u32, Arc<DataKey>>>,
}

impl KeyRing {
    pub(crate) fn new(keys: impl IntoIterator<Item = (u32, DataKey)>) -> Self {
        let keys = keys
            .into_iter()
            .map(|(id, key)| (id, Arc::new(key)))
            .collect::<BTreeMap<_, _>>();
        Self {
            keys: ArcSwap::from_pointee(keys),
        }
    }

    /// Adds a key. An existing key with the same ID is not replaced.
    pub(crate) fn add(&self, id: u32, key: DataKey) {
        let key = Arc::new(key);
        self.keys.rcu(|keys| {
            let mut keys = BTreeMap::clone(keys);
            keys.entry(id).or_insert_with(|| key.clone());
            keys
        });
    }

    /// Returns the IDs of all keys, in ascending order.
    pub(crate) fn ids(&self) -> Vec<u32> {
        self.keys.load().keys().copied().collect()
    }

    /// Returns the key material for `id`, for example to send it to another member.
    pub(crate) fn secret(&self, id: u32) -> Option<Arc<DataKey>> {
        self.keys.load().get(&id).cloned()
    }

    /// Seals `secret` with key `id`, bound to `context`.
    pub(crate) fn seal(&self, id: u32, context: &[u8], secret: &[u8]) -> Result<Vec<u8>, NodeError> {
        let to_error =
            |reason: &str| NodeError::new(format!("failed to seal a secret with data key {id:08x}: {reason}"));
        let key = self
            .secret(id)
            .ok_or_else(|| to_error("this node does not have the key yet; try again shortly"))?;
        let cipher = RandomizedNonceKey::new(&AES_256_GCM, &key[..]).map_err(|_| to_error("invalid key"))?;
        let mut body = Vec::with_capacity(secret.len() + TAG_BYTES);
        body.extend_from_slice(secret);
        let nonce = cipher
            .seal_in_place_append_tag(associated_data(id, context), &mut body)
            .map_err(|_| to_error("encryption failed"))?;
        let mut sealed = Vec::with_capacity(HEADER_BYTES + body.len());
        sealed.extend_from_slice(&id.to_be_bytes());
        sealed.push(FORMAT);
        sealed.extend_from_slice(nonce.as_ref());
        sealed.extend_from_slice(&body);
        Ok(sealed)
    }

    /// Derives a secret from key `id` and `context`. Every holder of the key derives the same secret.
    pub(crate) fn derive(&self, id: u32, context: &[u8]) -> Option<DataKey> {
        let key = self.secret(id)?;
        // The label separates this from all other uses of the key.
        let key = aws_lc_rs::hmac::Key::new(aws_lc_rs::hmac::HMAC_SHA256, &key[..]);
        let mut bytes = b"argosy derived secret 1\0".to_vec();
        bytes.extend_from_slice(&id.to_be_bytes());
        bytes.extend_from_slice(context);
        let mut derived = Zeroizing::new([0; 32]);
        derived.copy_from_slice(aws_lc_rs::hmac::sign(&key, &bytes).as_ref());
        Some(derived)
    }

    /// Decrypts the output of [`seal`](Self::seal) for the same `context`.
    pub(crate) fn unseal(&self, context: &[u8], sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, UnsealError> {
        if sealed.len() < HEADER_BYTES + TAG_BYTES {
            return Err(UnsealError::Invalid("the data is too short"));
        }
        let (header, body) = sealed.split_at(HEADER_BYTES);
        let id = u32::from_be_bytes([header[0], header[1], header[2], header[3]]);
        if header[KEY_ID_BYTES] != FORMAT {
            return Err(UnsealError::Invalid("unsupported format"));
        }
        let key = self.secret(id).ok_or(UnsealError::KeyMissing(id))?;
        let invalid = |_| UnsealError::Invalid("the data is corrupt or was sealed for a different context");
        let cipher = RandomizedNonceKey::new(&AES_256_GCM, &key[..]).map_err(invalid)?;
        let nonce = Nonce::try_assume_unique_for_key(&header[KEY_ID_BYTES + 1..]).map_err(invalid)?;
        let mut body = Zeroizing::new(body.to_vec());
        let length = cipher
            .open_in_place(nonce, associated_data(id, context), &mut body)
            .map_err(invalid)?
            .len();
        body.truncate(length);
        Ok(body)
    }
}

/// Generates a data key and its ID.
///
/// IDs increase by a random step, so keys that two leaders generate concurrently are unlikely to share an ID. If they
/// do, a node that has one of the keys rejects the other.
pub(crate) fn new_data_key(newest: u32) -> Result<(u32, DataKey), NodeError> {
    let step = u32::from(u16::from_be_bytes(random()?)) + 1;
    let id = newest
        .checked_add(step)
        .ok_or_else(|| NodeError::new("data key IDs are exhausted"))?;
    Ok((id, Zeroizing::new(random()?)))
}

fn associated_data(id: u32, context: &[u8]) -> Aad<Vec<u8>> {
    let mut bytes = Vec::with_capacity(KEY_ID_BYTES + 1 + context.len());
    bytes.extend_from_slice(&id.to_be_bytes());
    bytes.push(FORMAT);
    bytes.extend_from_slice(context);
    Aad::from(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ring() -> KeyRing {
        KeyRing::new([(1, Zeroizing::new([1; 32])), (2, Zeroizing::new([2; 32]))])
    }

    #[test]
    fn unseal_requires_same_context() {
        let ring = ring();
        let sealed = ring.seal(2, b"row/a", b"secret").unwrap();
        assert_eq!(sealed[..4], [0, 0, 0, 2]);
        assert_eq!(ring.unseal(b"row/a", &sealed).unwrap().as_slice(), b"secret");
        assert!(matches!(ring.unseal(b"row/b", &sealed), Err(UnsealError::Invalid(_))));
    }

    #[test]
    fn rejects_modified_or_truncated_data() {
        let ring = ring();
        let sealed = ring.seal(1, b"row", b"secret").unwrap();
        for index in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[index] ^= 3;
            assert!(ring.unseal(b"row", &changed).is_err(), "byte {index}");
        }
        for length in 0..sealed.len() {
            assert!(ring.unseal(b"row", &sealed[..length]).is_err(), "length {length}");
        }
    }

    #[test]
    fn reports_id_of_missing_key() {
        let sealed = ring().seal(2, b"row", b"secret").unwrap();
        let incomplete = KeyRing::new([(1, Zeroizing::new([1; 32]))]);
        assert_eq!(
            incomplete.unseal(b"row", &sealed).unwrap_err(),
            UnsealError::KeyMissing(2)
        );
        assert!(incomplete.seal(2, b"row", b"secret").is_err());
        incomplete.add(2, Zeroizing::new([2; 32]));
        assert_eq!(incomplete.unseal(b"row", &sealed).unwrap().as_slice(), b"secret");
    }

    #[test]
    fn sealing_is_randomized() {
        let ring = ring();
        assert_ne!(
            ring.seal(1, b"row", b"secret").unwrap(),
            ring.seal(1, b"row", b"secret").unwrap()
        );
    }
}
