//! Parses X.509 certificates and certificate revocation lists (CRLs), and verifies their signatures. Performs no I/O.
//!
//! Mapping certificates to accounts is in `auth`, and TLS handshakes are in `net`.

pub mod bundle;
mod certificate;
mod client;
pub mod limits;
pub mod name;
mod revocation;
mod signature;
#[allow(missing_docs)]
#[allow(clippy::unwrap_used, reason = "test support")]
pub mod testing;

pub use certificate::{Certificate, CertificateMetadata, KeyKind, X509ParseError};
pub use client::{ClientCertificate, TrustPathError};
pub use revocation::{CrlMetadata, RevocationList, is_anchor_revoked};
pub use signature::{SignatureError, check_signature_algorithm, verify_signature};

/// Parses a hexadecimal SHA-256 fingerprint. Colons and a `SHA256:` prefix are optional.
pub fn parse_fingerprint(text: &str) -> Option<[u8; 32]> {
    let text = text.trim();
    let text = text
        .get(..7)
        .filter(|prefix| prefix.eq_ignore_ascii_case("sha256:"))
        .map_or(text, |_| &text[7..]);
    let digits: String = text.chars().filter(|character| *character != ':').collect();
    hex::FromHex::from_hex(digits).ok()
}

#[cfg(test)]
mod tests;
