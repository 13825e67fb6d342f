//! Limits on imported and generated certificates.

/// Maximum size of a chain in PEM format, in bytes. Allows for the longest chain of the largest certificates.
pub const MAX_CHAIN_PEM_BYTES: usize =
    argosy_model::x509::limits::MAX_CHAIN_LENGTH * argosy_model::x509::limits::MAX_CERTIFICATE_BYTES * 3 / 2;
/// Maximum size of a CRL in PEM format, in bytes.
pub const MAX_CRL_PEM_BYTES: usize = argosy_model::x509::limits::MAX_CRL_BYTES * 3 / 2;
/// Maximum total size of one CA's CRLs in DER, in bytes. They must fit into one change.
pub const MAX_TOTAL_CRL_BYTES: usize = 2 * 1024 * 1024;
/// Maximum size of a PKCS#12 file in base64, in bytes.
pub const MAX_PKCS12_BASE64_BYTES: usize = 256 * 1024;
/// Maximum total iterations of all key derivations in a PKCS#12 file. They take about a second.
pub const MAX_PKCS12_ITERATIONS: u32 = 4_000_000;
/// Maximum number of encrypted parts, and of bags, in a PKCS#12 file.
pub const MAX_PKCS12_PARTS: usize = 64;
/// Maximum length of a common name, in bytes (X.520, ub-common-name).
pub const MAX_COMMON_NAME_BYTES: usize = 64;
/// Validity of the self-signed certificate that services present until an ACME CA has issued one, in days.
pub const PLACEHOLDER_DAYS: u32 = 90;
/// Clock skew tolerated at the start of a certificate's validity period, in milliseconds.
pub const MAX_CLOCK_SKEW_MILLIS: i64 = 5 * 60 * 1000;
