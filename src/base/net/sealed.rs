//! Encrypts values into URL-safe strings that any node can open, even without a quorum.
//!
//! A string that was sealed with a previous data key cannot be opened, because a node that was removed from the cluster
//! could have forged it. Nothing here expires: a value must carry its own expiry time.

use argosy_util::crypto;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::tls::SharedSecret;

/// Maximum length of a sealed string. Browsers limit a cookie, with its name, to 4096 bytes.
pub const MAX_SEALED_BYTES: usize = 4000;

const KEY_CONTEXT: &[u8] = b"sealed value 1";

/// The reason why a value cannot be sealed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum SealError {
    #[error("this node does not have the cluster key yet")]
    NoKey,
    #[error("the session data takes {0} bytes, but a cookie holds {MAX_SEALED_BYTES}; use fewer groups or mounts")]
    TooLarge(usize),
    #[error("the session data could not be encrypted")]
    Failed,
}

/// Encrypts and authenticates `value`. It can be opened only with the same `purpose`.
pub fn seal<T: Serialize>(secret: &SharedSecret, purpose: &str, value: &T) -> Result<String, SealError> {
    let key = secret(KEY_CONTEXT).ok_or(SealError::NoKey)?;
    let body = serde_json::to_vec(value).map_err(|_| SealError::Failed)?;
    let sealed = crypto::seal(&key, purpose, body).ok_or(SealError::Failed)?;
    match sealed.len() {
        length if length > MAX_SEALED_BYTES => Err(SealError::TooLarge(length)),
        _ => Ok(sealed),
    }
}

/// Reverses [`seal`]. Returns `None` if the string was modified, or was sealed by another cluster or for another purpose.
pub fn open<T: DeserializeOwned>(secret: &SharedSecret, purpose: &str, sealed: &str) -> Option<T> {
    if sealed.len() > MAX_SEALED_BYTES {
        return None;
    }
    let key = secret(KEY_CONTEXT)?;
    serde_json::from_slice(&crypto::unseal(&key, purpose, sealed)?).ok()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn secret(byte: u8) -> SharedSecret {
        Arc::new(move |_| Some(zeroize::Zeroizing::new([byte; 32])))
    }

    #[test]
    fn opens_only_unmodified_with_same_key_and_purpose() {
        let value = (u128::MAX, "alice".to_owned());
        let open = |key, purpose: &str, sealed: &str| open::<(u128, String)>(&secret(key), purpose, sealed);
        let sealed = seal(&secret(1), "a", &value).unwrap();
        assert_ne!(seal(&secret(1), "a", &value).unwrap(), sealed);
        assert_eq!(open(1, "a", &sealed), Some(value));
        assert_eq!(open(2, "a", &sealed), None);
        assert_eq!(open(1, "b", &sealed), None);
        for index in 0..sealed.len() {
            let mut changed = sealed.clone().into_bytes();
            changed[index] = if changed[index] == b'A' { b'B' } else { b'A' };
            assert_eq!(open(1, "a", &String::from_utf8(changed).unwrap()), None, "byte {index}");
            assert_eq!(open(1, "a", &sealed[..index]), None, "{index} bytes");
        }
        let absent: SharedSecret = Arc::new(|_| None);
        assert_eq!(seal(&absent, "a", &1), Err(SealError::NoKey));
        let large = seal(&secret(1), "a", &"x".repeat(3000));
        assert!(matches!(large, Err(SealError::TooLarge(_))));
    }
}
