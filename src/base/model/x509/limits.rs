//! Limits for certificates and CRLs.

/// Maximum size of a certificate in bytes.
pub const MAX_CERTIFICATE_BYTES: usize = 16 * 1024;
/// Maximum number of certificates in a chain.
pub const MAX_CHAIN_LENGTH: usize = 8;
/// Maximum number of subject alternative names. A certificate with more is rejected.
pub const MAX_ALT_NAMES: usize = 200;
/// Maximum length of a formatted name in bytes.
pub const MAX_NAME_BYTES: usize = 1024;
/// Maximum size of a CRL in bytes.
pub const MAX_CRL_BYTES: usize = 1024 * 1024;
/// Accepted RSA key sizes in bits.
pub const RSA_BITS: std::ops::RangeInclusive<usize> = 2048..=8192;
