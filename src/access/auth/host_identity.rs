//! SSH host keys and host certificates.
//!
//! The SSH server chooses which key to present to a client, and the reconciler unseals the private keys.

use argosy_model::catalog::limits::MAX_KEY_BYTES;
use argosy_model::clock::UnixMillis;
use argosy_util::error::explained;
use russh::keys::ssh_key::PrivateKey;
use russh::keys::ssh_key::certificate::CertType;
use russh::keys::{Algorithm, Certificate, PublicKey};

use super::certificates::{timestamp_from_seconds, verify_ca_signature};
use super::sanitize_for_log;

/// An invalid host key or host certificate. The message follows a field name.
#[explained]
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum HostIdentityError {
    #[error("is not an OpenSSH private key: {0}")]
    InvalidPrivateKey(#[source] russh::keys::ssh_key::Error),
    #[error("has an invalid certificate: {0}")]
    InvalidStoredCertificate(#[source] russh::keys::ssh_key::Error),
    #[error("must not exceed {MAX_KEY_BYTES} bytes (got {0})")]
    TooLarge(usize),
    #[error("is not an OpenSSH certificate (expected the single line of a `-cert.pub` file): {0}")]
    InvalidCertificate(#[source] russh::keys::ssh_key::Error),
    #[error("is a user certificate")]
    #[hint("sign the host key with `ssh-keygen -h`")]
    UserCertificate,
    #[error("belongs to a host key that cannot be parsed: {0}")]
    InvalidPublicKey(#[source] russh::keys::ssh_key::Error),
    #[error("was issued for a different key")]
    #[hint("sign the key in this host key's `public_key` field")]
    KeyMismatch,
    #[error("has expired")]
    #[hint("sign the host key again")]
    Expired,
    #[error("is not valid yet")]
    #[hint("wait until it is, or sign the host key again with `-V -5m:+52w`")]
    NotYetValid,
    #[error("has critical options, so clients would reject it")]
    #[hint("sign the host key without `-O`")]
    CriticalOptions,
    #[error("cannot be encoded: {0}")]
    Encode(#[source] russh::keys::ssh_key::Error),
    #[error(transparent)]
    Signature(#[from] super::SshSignatureError),
}

/// An unsealed host key and its optional certificate.
#[derive(Debug)]
pub struct HostIdentity {
    /// The key pair.
    pub key: PrivateKey,
    /// The host certificate for the public key.
    pub certificate: Option<Certificate>,
}

impl HostIdentity {
    /// Creates an identity without a certificate.
    pub fn without_certificate(key: PrivateKey) -> Self {
        Self { key, certificate: None }
    }

    /// Parses a host key from the catalog: a private key in OpenSSH PEM format, and a certificate as returned by
    /// [`parse_host_certificate`]. An invalid certificate is an error and is not silently ignored.
    pub fn parse(pem: &str, certificate: Option<&str>) -> Result<Self, HostIdentityError> {
        let key = PrivateKey::from_openssh(pem).map_err(HostIdentityError::InvalidPrivateKey)?;
        let certificate = certificate
            .map(|line| Certificate::from_openssh(line).map_err(HostIdentityError::InvalidStoredCertificate))
            .transpose()?;
        Ok(Self { key, certificate })
    }

    /// Returns the key's algorithm.
    pub fn algorithm(&self) -> Algorithm {
        self.key.algorithm()
    }

    /// Returns the expiry time of the certificate, or `None` if there is no certificate or it never expires.
    pub fn certificate_expires_at(&self) -> Option<UnixMillis> {
        self.certificate
            .as_ref()
            .and_then(|certificate| timestamp_from_seconds(certificate.valid_before()))
    }
}

/// Returns the key ID (sanitized for logging) and the expiry time of a stored host certificate.
///
/// Returns `None` if the certificate never expires or cannot be parsed. A parse error is reported when the host key is
/// loaded.
pub fn host_certificate_expiry(line: &str) -> Option<(String, UnixMillis)> {
    let certificate = Certificate::from_openssh(line).ok()?;
    let expires_at = timestamp_from_seconds(certificate.valid_before())?;
    Some((sanitize_for_log(certificate.key_id()), expires_at))
}

/// Validates a `-cert.pub` line for the host key `public` (`algorithm base64`) and returns it without its comment.
///
/// # Errors
/// Rejects user certificates, certificates for another key, weak or invalid signatures, critical options, and
/// certificates that are not yet valid at `now`. Rejects expired certificates unless `allow_expired` is set.
pub fn parse_host_certificate(
    line: &str,
    public: &str,
    now: UnixMillis,
    allow_expired: bool,
) -> Result<String, HostIdentityError> {
    if line.len() > MAX_KEY_BYTES {
        return Err(HostIdentityError::TooLarge(line.len()));
    }

    let mut certificate = Certificate::from_openssh(line.trim()).map_err(HostIdentityError::InvalidCertificate)?;
    if certificate.cert_type() != CertType::Host {
        return Err(HostIdentityError::UserCertificate);
    }

    let key = PublicKey::from_openssh(public).map_err(HostIdentityError::InvalidPublicKey)?;
    if key.key_data() != certificate.public_key() {
        return Err(HostIdentityError::KeyMismatch);
    }

    verify_ca_signature(&certificate)?;
    let expires_at = timestamp_from_seconds(certificate.valid_before());
    if !allow_expired && expires_at.is_some_and(|expires_at| expires_at <= now) {
        return Err(HostIdentityError::Expired);
    }
    // A certificate that is not valid yet would replace one that clients accept.
    if timestamp_from_seconds(certificate.valid_after()).is_none_or(|start| now < start) {
        return Err(HostIdentityError::NotYetValid);
    }

    if !certificate.critical_options().is_empty() {
        return Err(HostIdentityError::CriticalOptions);
    }

    certificate.set_comment("");
    certificate
        .to_openssh()
        .map(|text| text.trim_end().to_owned())
        .map_err(HostIdentityError::Encode)
}
