//! What a service shows of itself: host keys, and the certificates that vouch for them.
//!
//! Which key is shown to whom is left to `protocols`; opening sealed keys, to `reconcile`.

use argosy_model::catalog::limits::KEY_BYTES_MAX;
use argosy_model::clock::UnixMillis;
use russh::keys::ssh_key::PrivateKey;
use russh::keys::ssh_key::certificate::CertType;
use russh::keys::{Algorithm, Certificate, PublicKey};

use super::certificates::{moment, signed_well};
use super::shown_claim;

/// An invalid host key or host certificate. The message follows a field name.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum HostIdentityError {
    #[error("is no OpenSSH private key: {0}")]
    InvalidPrivateKey(#[source] russh::keys::ssh_key::Error),
    #[error("has an unreadable certificate: {0}")]
    InvalidStoredCertificate(#[source] russh::keys::ssh_key::Error),
    #[error("has {0} bytes, over the limit of {KEY_BYTES_MAX}")]
    TooLarge(usize),
    #[error("is no OpenSSH certificate, one line as in a `-cert.pub` file: {0}")]
    InvalidCertificate(#[source] russh::keys::ssh_key::Error),
    #[error("is a user's certificate; sign the host key with `ssh-keygen -h`")]
    UserCertificate,
    #[error("belongs to an unreadable host key: {0}")]
    InvalidPublicKey(#[source] russh::keys::ssh_key::Error),
    #[error("certifies another key than this host key; sign the `public` that is shown here")]
    KeyMismatch,
    #[error("has ended; sign the host key again")]
    Expired,
    #[error("is not valid yet; set it once it is, or sign the host key again with `-V -5m:+52w`")]
    NotYetValid,
    #[error("has critical options, for which clients refuse it; sign the host key without `-O`")]
    CriticalOptions,
    #[error("cannot be written: {0}")]
    Encode(#[source] russh::keys::ssh_key::Error),
    #[error(transparent)]
    Signature(#[from] super::SshSignatureError),
}

/// A host key in use.
#[derive(Debug)]
pub struct HostIdentity {
    /// The key pair.
    pub key: PrivateKey,
    /// The certificate of its public half.
    pub certificate: Option<Certificate>,
}

impl HostIdentity {
    /// A key that nobody vouches for.
    pub fn plain(key: PrivateKey) -> Self {
        Self { key, certificate: None }
    }

    /// Reads what the catalog holds: a private key in OpenSSH's PEM form, a certificate as
    /// [`parse_host_certificate`] gives it. A certificate that cannot be read is an error: nothing is left out silently.
    pub fn parse(pem: &str, certificate: Option<&str>) -> Result<Self, HostIdentityError> {
        let key = PrivateKey::from_openssh(pem).map_err(HostIdentityError::InvalidPrivateKey)?;
        let certificate = certificate
            .map(|line| Certificate::from_openssh(line).map_err(HostIdentityError::InvalidStoredCertificate))
            .transpose()?;
        Ok(Self { key, certificate })
    }

    /// The key's algorithm.
    pub fn algorithm(&self) -> Algorithm {
        self.key.algorithm()
    }

    /// When its certificate ends; `None`: there is none, or it never ends.
    pub fn certified_until(&self) -> Option<UnixMillis> {
        self.certificate
            .as_ref()
            .and_then(|certificate| moment(certificate.valid_before()))
    }
}

/// The id of a host certificate that the catalog holds, fit for a journal, and when it ends; `None`: it never does. One
/// that cannot be read has none either: opening its key tells of it.
pub fn host_certificate_end(line: &str) -> Option<(String, UnixMillis)> {
    let certificate = Certificate::from_openssh(line).ok()?;
    let end = moment(certificate.valid_before())?;
    Some((shown_claim(certificate.key_id()), end))
}

/// Reads the line of a `-cert.pub` file that certifies the host key `public` (`algorithm base64`). Gives it without the
/// comment. Refused with the reason: a user's certificate, another key's, a weak or wrong signature, one with critical
/// options, one that is not valid yet `now`, or has ended unless it `may_have_ended`.
pub fn parse_host_certificate(
    line: &str,
    public: &str,
    now: UnixMillis,
    may_have_ended: bool,
) -> Result<String, HostIdentityError> {
    if line.len() > KEY_BYTES_MAX {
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
    signed_well(&certificate)?;
    let end = moment(certificate.valid_before());
    if !may_have_ended && end.is_some_and(|end| end <= now) {
        return Err(HostIdentityError::Expired);
    }
    // It would take the place of the one that clients accept.
    if moment(certificate.valid_after()).is_none_or(|start| now < start) {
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
