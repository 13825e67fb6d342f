//! SHA-256, random numbers and sealed text.

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

/// Returns the SHA-256 digest of `bytes`.
pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    let mut hash = [0; 32];
    hash.copy_from_slice(digest(&SHA256, bytes).as_ref());
    hash
}

/// Returns the first 64 bits of [`sha256`], which are the same on every node and in every release.
pub fn short_hash(bytes: &[u8]) -> u64 {
    u64::from_be_bytes(sha256(bytes).first_chunk().copied().unwrap_or_default())
}

/// Encrypts and authenticates `plaintext` as a URL-safe string, which opens only with the same `purpose`.
pub fn seal(key: &[u8; 32], purpose: &str, mut plaintext: Vec<u8>) -> Option<String> {
    let key = RandomizedNonceKey::new(&AES_256_GCM, key).ok()?;
    let nonce = key.seal_in_place_append_tag(Aad::from(purpose.as_bytes()), &mut plaintext);
    Some(URL_SAFE_NO_PAD.encode([&nonce.ok()?.as_ref()[..], &plaintext].concat()))
}

/// Reverses [`seal`]. Returns `None` if `sealed` was modified.
pub fn unseal(key: &[u8; 32], purpose: &str, sealed: &str) -> Option<Vec<u8>> {
    let mut bytes = URL_SAFE_NO_PAD.decode(sealed).ok()?;
    let (nonce, body) = bytes.split_at_mut_checked(NONCE_LEN)?;
    let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;

    let key = RandomizedNonceKey::new(&AES_256_GCM, key).ok()?;
    let plaintext = key.open_in_place(nonce, Aad::from(purpose.as_bytes()), body);
    Some(plaintext.ok()?.to_vec())
}

/// A failure of the system's random number generator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the random number generator failed")]
pub struct RandomError;

/// Fills `bytes` from a cryptographically secure generator.
pub fn fill_random(bytes: &mut [u8]) -> Result<(), RandomError> {
    aws_lc_rs::rand::fill(bytes).map_err(|_| RandomError)
}

/// Returns `N` cryptographically secure random bytes.
pub fn random<const N: usize>() -> Result<[u8; N], RandomError> {
    let mut bytes = [0; N];
    fill_random(&mut bytes).map(|()| bytes)
}

/// Returns a UUID of version 4 (RFC 9562, section 5.4).
pub fn random_uuid() -> Result<u128, RandomError> {
    let mut bytes = random::<16>()?;
    bytes[6] = bytes[6] & 0x0f | 0x40;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    Ok(u128::from_be_bytes(bytes))
}

/// Formats a UUID with hyphens (RFC 9562, section 4).
pub fn format_uuid(uuid: u128) -> String {
    let digits = format!("{uuid:032x}");
    [0..8, 8..12, 12..16, 16..20, 20..32]
        .map(|part| &digits[part])
        .join("-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_formats_are_stable() {
        assert_eq!(short_hash(b"abc"), 0xba78_16bf_8f01_cfea);
        assert_eq!(format_uuid(0xab << 64 | 1), "00000000-0000-00ab-0000-000000000001");
    }
}
