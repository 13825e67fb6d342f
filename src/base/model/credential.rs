//! The credential with which a session authenticated.
//!
//! `auth` revalidates it for as long as the session lasts.

use std::sync::Arc;

use ipnet::IpNet;

use crate::clock::UnixMillis;
use crate::ids::Name;
use crate::x509::ClientCertificate;

/// The credential with which a session authenticated. It is revalidated against each new view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Credential {
    /// A password, identified by a digest of the stored hash that it matched, so that any password change is detected.
    /// For an external user there is no stored hash, and the digest is ignored.
    Password {
        /// SHA-256 of the PHC string.
        hash_digest: [u8; 32],
    },
    /// A sign-on at an identity provider in the browser. The provider decides which credentials that takes.
    SingleSignOn,
    /// An OpenSSH user certificate signed by a trusted CA.
    Certificate(Box<CertifiedKey>),
    /// A TLS client certificate that authenticates the account.
    ClientCertificate(Arc<ClientCertificate>),
    /// A credential used over a TLS connection whose client certificate does not authenticate the account on its own.
    /// The certificate must nevertheless remain trusted.
    WithClientCertificate(Box<(Credential, Arc<ClientCertificate>)>),
    /// A password and a key or certificate, in the order in which they were verified. Both must remain valid.
    Both(Box<(Credential, Credential)>),
    /// An SSH public key.
    Key {
        /// The key as `algorithm base64`, like [`crate::catalog::AuthorizedKey::key`].
        key: String,
        /// The fingerprint (`SHA256:...`), for display.
        fingerprint: String,
    },
    /// A token that the account created for a program. It satisfies all of the account's authentication requirements.
    Token {
        /// SHA-256 of the token's secret.
        secret_hash: [u8; 32],
        /// The token's name, for display.
        name: Name,
    },
    /// The name of a temporary credential, and its password or key. The digest is that of the password itself.
    Temporary(Box<(Name, Credential)>),
    /// The ID of a share link. Its holder acts as the account, within the scope of the link.
    Share(Name),
    /// A message that meets the requirements of this AS2 partner.
    As2(Name),
}

impl Credential {
    /// Returns the TLS client certificate, if there is one.
    pub fn client_certificate(&self) -> Option<&ClientCertificate> {
        match self {
            Self::ClientCertificate(certificate) => Some(certificate),
            Self::WithClientCertificate(pair) => Some(&pair.1),
            Self::Both(both) => both.0.client_certificate().or_else(|| both.1.client_certificate()),
            _ => None,
        }
    }

    /// Returns whether the credential is or includes a password.
    pub fn has_password(&self) -> bool {
        match self {
            Self::Password { .. } => true,
            Self::Key { .. }
            | Self::Certificate(_)
            | Self::ClientCertificate(_)
            | Self::Token { .. }
            | Self::Share(_)
            | Self::As2(_)
            | Self::SingleSignOn => false,
            Self::WithClientCertificate(pair) => pair.0.has_password(),
            Self::Temporary(temporary) => temporary.1.has_password(),
            Self::Both(both) => both.0.has_password() || both.1.has_password(),
        }
    }

    /// Returns whether the credential is or includes a key or certificate.
    pub fn has_key(&self) -> bool {
        match self {
            Self::Password { .. } | Self::Token { .. } | Self::Share(_) | Self::As2(_) | Self::SingleSignOn => false,
            Self::Key { .. } | Self::Certificate(_) | Self::ClientCertificate(_) => true,
            Self::WithClientCertificate(pair) => pair.0.has_key(),
            Self::Temporary(temporary) => temporary.1.has_key(),
            Self::Both(both) => both.0.has_key() || both.1.has_key(),
        }
    }

    /// Returns whether the client presented a TLS certificate, either to authenticate or alongside another credential.
    pub fn has_client_certificate(&self) -> bool {
        match self {
            Self::ClientCertificate(_) | Self::WithClientCertificate(_) => true,
            Self::Password { .. }
            | Self::Key { .. }
            | Self::Certificate(_)
            | Self::Token { .. }
            | Self::Temporary(_)
            | Self::Share(_)
            | Self::As2(_)
            | Self::SingleSignOn => false,
            Self::Both(both) => both.0.has_client_certificate() || both.1.has_client_certificate(),
        }
    }

    /// Returns whether the credential is a single sign-on.
    pub fn is_single_sign_on(&self) -> bool {
        match self {
            Self::WithClientCertificate(pair) => pair.0.is_single_sign_on(),
            other => *other == Self::SingleSignOn,
        }
    }

    /// Returns the SHA-256 of the token's secret, if the credential is a token.
    pub fn token_hash(&self) -> Option<&[u8; 32]> {
        match self {
            Self::Token { secret_hash, .. } => Some(secret_hash),
            Self::WithClientCertificate(pair) => pair.0.token_hash(),
            Self::Password { .. }
            | Self::Key { .. }
            | Self::Certificate(_)
            | Self::ClientCertificate(_)
            | Self::SingleSignOn
            | Self::Temporary(_)
            | Self::Share(_)
            | Self::As2(_)
            | Self::Both(_) => None,
        }
    }

    /// Returns the ID of the share link, if the credential is one.
    pub fn share(&self) -> Option<&Name> {
        match self {
            Self::Share(id) => Some(id),
            Self::WithClientCertificate(pair) => pair.0.share(),
            _ => None,
        }
    }

    /// Returns the name and the password or key of the temporary credential that the credential is or includes.
    pub fn temporary(&self) -> Option<&(Name, Self)> {
        match self {
            Self::Temporary(temporary) => Some(temporary),
            Self::WithClientCertificate(pair) => pair.0.temporary(),
            Self::Both(both) => both.0.temporary().or_else(|| both.1.temporary()),
            _ => None,
        }
    }

    /// Returns the fingerprint of the SSH key or the TLS client certificate, if the credential includes one.
    pub fn fingerprint(&self) -> Option<String> {
        match self {
            Self::Password { .. } | Self::Token { .. } | Self::Share(_) | Self::As2(_) | Self::SingleSignOn => None,
            Self::Key { fingerprint, .. } => Some(fingerprint.clone()),
            Self::Temporary(temporary) => temporary.1.fingerprint(),
            Self::Certificate(certified) => Some(certified.fingerprint.clone()),
            Self::ClientCertificate(certificate) => Some(certificate.fingerprint_hex()),
            Self::WithClientCertificate(pair) => Some(pair.1.fingerprint_hex()),
            Self::Both(both) => both.0.fingerprint().or_else(|| both.1.fingerprint()),
        }
    }

    /// Describes the credential for display: `password`, a token's name, a key's fingerprint, or a certificate's
    /// identity and serial number.
    pub fn describe(&self) -> String {
        match self {
            Self::Password { .. } => "password".to_owned(),
            Self::SingleSignOn => "single sign-on".to_owned(),
            Self::Share(id) => format!("share link {id}"),
            Self::As2(partner) => format!("AS2 message of partner {partner}"),
            Self::Token { name, .. } => format!("token \"{name}\""),
            Self::Key { fingerprint, .. } => fingerprint.clone(),
            Self::Temporary(temporary) => {
                format!("temporary credential \"{}\" ({})", temporary.0, temporary.1.describe())
            }
            Self::Certificate(certified) => format!(
                "certificate \"{}\" (serial {}) for {}",
                certified.key_id.escape_default(),
                certified.serial,
                certified.fingerprint
            ),
            Self::ClientCertificate(certificate) => {
                format!("certificate of {} (serial {})", certificate.subject, certificate.serial)
            }
            Self::WithClientCertificate(pair) => pair.0.describe(),
            Self::Both(both) => format!("{} and {}", both.0.describe(), both.1.describe()),
        }
    }
}

/// The fields of an OpenSSH user certificate that are needed to revalidate a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertifiedKey {
    /// The CA key that signed the certificate, as `algorithm base64`.
    pub authority_key: String,
    /// The serial number.
    pub serial: u64,
    /// The key ID.
    pub key_id: String,
    /// The fingerprint (`SHA256:...`) of the certified key.
    pub fingerprint: String,
    /// The principal names for which the certificate is valid.
    pub principals: Vec<String>,
    /// The start of the validity period.
    pub valid_after: UnixMillis,
    /// The exclusive end of the validity period, or `None` if the certificate never expires.
    pub valid_before: Option<UnixMillis>,
    /// The networks from which the certificate may be used, or `None` for any network.
    pub allowed_networks: Option<Vec<IpNet>>,
}
