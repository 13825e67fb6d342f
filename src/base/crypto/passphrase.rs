//! Encrypts a text with a passphrase.
//!
//! After [`HEADER`] come lines of Base64: a salt of 16 bytes, and the AES-256-GCM ciphertext with its tag. The key is
//! derived with Argon2id (RFC 9106, second recommended parameters) and is used once, so the nonce is zero.

use argon2::{Algorithm, Argon2, Params, Version};
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use zeroize::Zeroizing;

/// The first line of an encrypted text.
pub const HEADER: &str = "ARGOSY ENCRYPTED EXPORT 1";

fn derive(passphrase: &str, salt: &[u8; 16]) -> Option<(LessSafeKey, Nonce)> {
    let argon2 = Argon2::new(
        Algorithm::Argon2id,
        Version::V0x13,
        Params::new(64 * 1024, 3, 4, None).ok()?,
    );
    let mut key = Zeroizing::new([0; 32]);
    argon2.hash_password_into(passphrase.as_bytes(), salt, &mut *key).ok()?;
    Some((
        LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &*key).ok()?),
        Nonce::assume_unique_for_key([0; 12]),
    ))
}

/// Encrypts `text`. Returns `None` if there are no random numbers or no memory.
pub fn encrypt(text: &str, passphrase: &str) -> Option<String> {
    let salt = argosy_util::crypto::random().ok()?;
    let mut data = text.as_bytes().to_vec();
    let (key, nonce) = derive(passphrase, &salt)?;
    key.seal_in_place_append_tag(nonce, Aad::from(HEADER), &mut data).ok()?;
    let lines: String = [&salt[..], &data]
        .concat()
        .chunks(57)
        .map(|line| BASE64_STANDARD.encode(line) + "\n")
        .collect();
    Some(format!("{HEADER}\n{lines}"))
}

/// Reverses [`encrypt`]. Returns `None` if the passphrase is wrong or the text is damaged.
pub fn decrypt(text: &str, passphrase: &str) -> Option<String> {
    let mut bytes = BASE64_STANDARD
        .decode(String::from_iter(text.strip_prefix(HEADER)?.split_whitespace()))
        .ok()?;
    let (salt, data) = bytes.split_first_chunk_mut()?;
    let (key, nonce) = derive(passphrase, salt)?;
    String::from_utf8(key.open_in_place(nonce, Aad::from(HEADER), data).ok()?.to_vec()).ok()
}
