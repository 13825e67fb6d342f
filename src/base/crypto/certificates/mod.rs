//! X.509 input handling: imports PEM and PKCS#12, validates chains, and generates keys, self-signed certificates and
//! signing requests.
//!
//! Certificate parsing is in `argosy_model::x509`.

pub mod chain;
pub mod issue;
pub mod limits;
pub mod pem;
pub mod pkcs12;

use argosy_model::x509::KeyKind;
use argosy_model::x509::limits::RSA_BITS;
use argosy_util::error::explained;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject;
use zeroize::Zeroizing;

/// An unacceptable TLS key. The message follows a field name and never contains key material.
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum TlsKeyError {
    #[error("has {0} bytes, over the limit of {max}", max = limits::MAX_CHAIN_PEM_BYTES)]
    TooLarge(usize),
    #[error("is protected by a passphrase")]
    #[hint("remove it first with `openssl pkey -in FILE`")]
    Encrypted,
    #[error("is an SSH key")]
    #[hint("a TLS key in PEM format is required (PKCS#8, PKCS#1 or SEC1)")]
    SshKey,
    #[error("is not a private key in PEM format (PKCS#8, PKCS#1 or SEC1)")]
    NotPem,
    #[error("is a private key in an unsupported format")]
    UnknownFormat,
    #[error("is not usable for TLS")]
    #[hint("use RSA with at least 2048 bits, ECDSA on P-256 or P-384, or Ed25519")]
    Unusable,
    #[error("has no derivable public key")]
    NoPublicKey,
    #[error("is an RSA key of {0} bits; the size must be from {min} to {max} bits", min = RSA_BITS.start(), max = RSA_BITS.end())]
    RsaSize(usize),
    #[error("uses an unsupported algorithm")]
    #[hint("use RSA, ECDSA on P-256 or P-384, or Ed25519")]
    UnsupportedAlgorithm,
}

/// A TLS private key and its public key.
pub struct TlsKeyPair {
    /// SubjectPublicKeyInfo in DER.
    pub public: Vec<u8>,
    /// The private key in PEM.
    pub private: Zeroizing<Vec<u8>>,
}

/// Imports an unencrypted private key in PEM format (PKCS#8, PKCS#1 or SEC1), skipping any certificates. The error
/// never contains key material.
pub fn import_private_key(pem: &str) -> Result<TlsKeyPair, TlsKeyError> {
    if pem.len() > limits::MAX_CHAIN_PEM_BYTES {
        return Err(TlsKeyError::TooLarge(pem.len()));
    }
    if pem.contains("BEGIN ENCRYPTED PRIVATE KEY") || pem.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(TlsKeyError::Encrypted);
    }
    if pem.contains("BEGIN OPENSSH PRIVATE KEY") {
        return Err(TlsKeyError::SshKey);
    }
    let key = PrivateKeyDer::from_pem_slice(pem::normalize(pem).as_bytes()).map_err(|_| TlsKeyError::NotPem)?;
    let public = public_key(&key)?;
    let private = match &key {
        PrivateKeyDer::Pkcs1(der) => pem::encode("RSA PRIVATE KEY", der.secret_pkcs1_der()),
        PrivateKeyDer::Sec1(der) => pem::encode("EC PRIVATE KEY", der.secret_sec1_der()),
        PrivateKeyDer::Pkcs8(der) => pem::encode("PRIVATE KEY", der.secret_pkcs8_der()),
        _ => return Err(TlsKeyError::UnknownFormat),
    };
    Ok(TlsKeyPair {
        public,
        private: Zeroizing::new(private.into_bytes()),
    })
}

/// Returns the public key of `key`, provided that its algorithm and size are supported for TLS.
fn public_key(key: &PrivateKeyDer<'_>) -> Result<Vec<u8>, TlsKeyError> {
    let signing = any_supported_type(key).map_err(|_| TlsKeyError::Unusable)?;
    let public = signing.public_key().ok_or(TlsKeyError::NoPublicKey)?.to_vec();
    check_key_strength(KeyKind::from_spki(&public))?;
    Ok(public)
}

/// Checks that a key's algorithm and size are supported for TLS.
pub fn check_key_strength(kind: KeyKind) -> Result<(), TlsKeyError> {
    match kind {
        KeyKind::P256 | KeyKind::P384 | KeyKind::Ed25519 => Ok(()),
        KeyKind::Rsa(bits) if RSA_BITS.contains(&bits) => Ok(()),
        KeyKind::Rsa(bits) => Err(TlsKeyError::RsaSize(bits)),
        KeyKind::Other => Err(TlsKeyError::UnsupportedAlgorithm),
    }
}

/// Decodes the HMAC key of an ACME external account binding, which CAs give out in base64url with or without padding.
pub fn decode_eab_key(text: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let key = URL_SAFE_NO_PAD.decode(str::from_utf8(text).ok()?.trim().trim_end_matches('='));
    key.ok().filter(|key| !key.is_empty()).map(Zeroizing::new)
}

#[cfg(test)]
mod tests;
