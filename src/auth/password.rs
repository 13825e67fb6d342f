//! Password hashing and verification with Argon2id.
//!
//! These functions block; `pool` runs them on dedicated threads.

use argon2::password_hash::{PasswordHasher, PasswordVerifier};
use argon2::{ARGON2ID_IDENT, Algorithm, Argon2, Params, Version};
use argosy_model::catalog::PasswordHash;

use super::limits::{HASH_LANES, HASH_MEMORY_KIB, HASH_PASSES, MAX_HASH_MEMORY_KIB, MAX_PASSWORD_BYTES};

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

/// A failure of the system's random number generator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the random number generator failed")]
pub struct RandomError;

/// Returns `N` cryptographically secure random bytes.
pub fn random<const N: usize>() -> Result<[u8; N], RandomError> {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).map_err(|_| RandomError)?;
    Ok(bytes)
}

/// Hashes a new password with Argon2id.
///
/// Takes about 20 ms and [`HASH_MEMORY_KIB`] KiB of memory, so do not call this on an async runtime thread.
///
/// # Errors
/// Rejects empty and oversized passwords.
pub fn hash_password(password: &str) -> Result<PasswordHash, PasswordHashError> {
    if password.is_empty() {
        return Err(PasswordHashError::Empty);
    }
    if password.len() > MAX_PASSWORD_BYTES {
        return Err(PasswordHashError::TooLong(password.len()));
    }
    let params = Params::new(HASH_MEMORY_KIB, HASH_PASSES, HASH_LANES, None)?;
    let salt: [u8; 16] = random()?;
    Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
        .hash_password_with_salt(password.as_bytes(), &salt)
        .map(|hash| PasswordHash(hash.to_string()))
        .map_err(PasswordHashError::Hash)
}

/// Returns `true` if `password` matches the PHC string `hash`. A hash that is not Argon2id, or needs more than
/// [`MAX_HASH_MEMORY_KIB`], never matches.
pub(super) fn matches(password: &[u8], hash: &str) -> bool {
    let Ok(parsed) = argon2::PasswordHash::new(hash) else {
        return false;
    };
    let Ok(params) = Params::try_from(&parsed) else {
        return false;
    };
    parsed.algorithm == ARGON2ID_IDENT
        && params.m_cost() <= MAX_HASH_MEMORY_KIB
        && Argon2::default().verify_password(password, &parsed).is_ok()
}

/// Returns the SHA-256 digest of a stored hash. A session stores it to detect a later password change.
pub fn digest(hash: &str) -> [u8; 32] {
    let mut bytes = [0; 32];
    bytes.copy_from_slice(aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, hash.as_bytes()).as_ref());
    bytes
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
            "$argon2i$v=19$m=4096,t=3,p=1$c2FsdHNhbHQ$MTIzNDU2Nzg5MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTI",
            "$argon2id$v=19$m=4194304,t=2,p=1$c2FsdHNhbHQ$MTIzNDU2Nzg5MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTI",
        ] {
            assert!(!matches(b"x", hash), "{hash}");
        }
    }
}
