//! SSH keys, TLS certificates and tokens. Nothing here has state or does I/O, so both the server and
//! its clients use it.

pub mod certificates;
pub mod gateway;
pub mod host_key;
mod key_protection;
pub mod keys;
pub mod passphrase;
pub mod qr;

use argosy_util::crypto::{RandomError, random};
use base64::Engine as _;
use zeroize::Zeroizing;

/// Prefix of every API token, which lets secret scanners find tokens in repositories.
pub const TOKEN_PREFIX: &str = "argosy_";

/// Generates an API token: [`TOKEN_PREFIX`] followed by 256 random bits.
pub fn new_token() -> Result<Zeroizing<String>, RandomError> {
    let secret = Zeroizing::new(random::<32>()?);
    let text = Zeroizing::new(base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(*secret));
    Ok(Zeroizing::new(format!("{TOKEN_PREFIX}{}", *text)))
}

/// Hashes `bytes` at the cost of a password hash (argon2id with 19 MiB and 2 passes), to resist brute force.
///
/// Takes tens of milliseconds, so it must not be called on a runtime thread.
pub fn slow_hash(bytes: &[u8], salt: &[u8; 16]) -> Result<[u8; 32], argon2::Error> {
    let params = argon2::Params::new(19 * 1024, 2, 1, Some(32))?;
    let mut hash = [0; 32];
    argon2::Argon2::new(argon2::Algorithm::Argon2id, argon2::Version::V0x13, params)
        .hash_password_into(bytes, salt, &mut hash)?;
    Ok(hash)
}
