//! Password hashing with Argon2id. `password_formats` verifies passwords.
//!
//! These functions block; `pool` runs them on dedicated threads.

use argon2::password_hash::PasswordHasher;
use argon2::{Algorithm, Argon2, Params, Version};
use argosy_model::catalog::{Account, PasswordHash};
use argosy_util::crypto::{RandomError, random, sha256};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;

use super::limits::{HASH_LANES, HASH_MEMORY_KIB, HASH_PASSES, MAX_PASSWORD_BYTES};
pub(super) use super::password_formats::matches;

/// The start of the salt of a hash that replaced an imported one. The [`digest`] of the imported hash follows.
const REHASH_MARKER: &[u8] = b"rehash";

/// A failure to hash a password.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum PasswordHashError {
    #[error("the password is empty")]
    Empty,
    #[error("the password is not valid UTF-8")]
    NotUtf8,
    #[error("the password must not exceed {MAX_PASSWORD_BYTES} bytes (got {0})")]
    TooLong(usize),
    #[error("failed to hash the password: {0}")]
    Hash(#[source] argon2::password_hash::Error),
    #[error(transparent)]
    Parameters(#[from] argon2::Error),
    #[error(transparent)]
    Random(#[from] RandomError),
}

/// Hashes a new password with Argon2id.
///
/// Takes about 20 ms and [`HASH_MEMORY_KIB`] KiB of memory, so do not call this on an async runtime thread.
///
/// # Errors
/// Rejects empty and oversized passwords.
pub fn hash_password(password: &str) -> Result<PasswordHash, PasswordHashError> {
    hash_with_salt(password, &random::<16>()?)
}

pub(super) fn hash_with_salt(password: &str, salt: &[u8]) -> Result<PasswordHash, PasswordHashError> {
    if password.is_empty() {
        return Err(PasswordHashError::Empty);
    }
    if password.len() > MAX_PASSWORD_BYTES {
        return Err(PasswordHashError::TooLong(password.len()));
    }
    let params = Params::new(HASH_MEMORY_KIB, HASH_PASSES, HASH_LANES, None)?;
    Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
        .hash_password_with_salt(password.as_bytes(), salt)
        .map(|hash| PasswordHash(hash.to_string()))
        .map_err(PasswordHashError::Hash)
}

/// Returns the salt for the hash that replaces `imported`. It is as unique as the salt of `imported`.
pub(super) fn rehash_salt(imported: &str) -> Vec<u8> {
    [REHASH_MARKER, &digest(imported)].concat()
}

/// Returns the SHA-256 digest of a stored hash. A session stores it to detect a later password change.
///
/// A hash that replaced an imported one has the digest of that hash, because the password has not changed.
pub fn digest(hash: &str) -> [u8; 32] {
    let salt = hash
        .rsplit('$')
        .nth(1)
        .and_then(|salt| STANDARD_NO_PAD.decode(salt).ok());
    if let Some(imported) = salt.and_then(|salt| <[u8; 32]>::try_from(salt.strip_prefix(REHASH_MARKER)?).ok()) {
        return imported;
    }
    sha256(hash.as_bytes())
}

/// Returns the digest by which sessions recognize the password of `account`. A hash that is restored later has another.
pub(super) fn session_digest(account: &Account) -> Option<[u8; 32]> {
    let digest = digest(&account.password.as_ref()?.0);
    let restored_at = account.password_state.restored_at;
    Some(restored_at.map_or(digest, |at| sha256(&[&digest[..], &at.0.to_be_bytes()].concat())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_matches_only_its_password() {
        let hash = hash_password("correct horse").unwrap();
        assert!(hash.0.starts_with("$argon2id$v=19$m=19456,t=2,p=1$"), "{}", hash.0);
        assert!(matches(b"correct horse", &hash.0));
        assert!(!matches(b"correct horsf", &hash.0));
        assert!(!matches(b"", &hash.0));
    }

    #[test]
    fn rehashing_keeps_the_digest() {
        let imported = "$2b$05$68yZrKC.Jw0s6wHNyskXIO19N3LHraphkUWe6otbGTSWyVNSI4MOu";
        let hash = hash_with_salt("pässword", &rehash_salt(imported)).unwrap().0;
        assert!(matches("pässword".as_bytes(), &hash));
        assert_eq!(crate::password_formats::imported_algorithm(&hash), None);
        assert_eq!(digest(&hash), digest(imported));
        assert_ne!(digest(&hash_password("pässword").unwrap().0), digest(imported));
    }

    #[test]
    fn rejects_empty_and_oversized_passwords() {
        assert!(hash_password("").unwrap_err().to_string().contains("empty"));
        assert!(
            hash_password(&"a".repeat(1025))
                .unwrap_err()
                .to_string()
                .contains("1024")
        );
    }

    #[test]
    fn unsupported_or_expensive_hash_never_matches() {
        for hash in [
            "",
            "$1$abc$def",
            "$argon2d$v=19$m=4096,t=3,p=1$c2FsdHNhbHQ$MTIzNDU2Nzg5MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTI",
            "$argon2id$v=19$m=4194304,t=2,p=1$c2FsdHNhbHQ$MTIzNDU2Nzg5MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTI",
        ] {
            assert!(!matches(b"x", hash), "{hash}");
        }
    }
}
