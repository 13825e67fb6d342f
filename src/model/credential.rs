//! What a session was let in by; it is judged again for as long as the session lasts.
//!
//! Judging it is left to `auth`.

use std::sync::Arc;

use ipnet::IpNet;

use crate::clock::UnixMillis;
use crate::ids::Name;
use crate::x509::ClientCertificate;

/// What let a session in; judged again against each new view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Credential {
    /// A password; holds SHA-256 of the stored hash that it matched, so that any change of the password shows.
    Password {
        /// SHA-256 of the PHC string.
        hash_digest: [u8; 32],
    },
    /// A certificate of a trusted authority.
    Certificate(Box<CertifiedKey>),
    /// A client certificate (TLS) that lets the account in.
    ClientCertificate(Arc<ClientCertificate>),
    /// What was proven over a connection whose client had shown a certificate that lets nobody in by itself; the
    /// certificate must stay trusted all the same.
    Within(Box<(Credential, Arc<ClientCertificate>)>),
    /// A password and a key or certificate, in the order in which they were proven; both must go on holding.
    Both(Box<(Credential, Credential)>),
    /// A public key, as `algorithm base64`.
    Key {
        /// As in [`crate::catalog::AuthorizedKey::key`].
        key: String,
        /// `SHA256:...`, for people.
        fingerprint: String,
    },
    /// A token that the account has made for one of its programs. It stands for whatever the account must prove.
    Token {
        /// SHA-256 of its secret.
        secret_hash: [u8; 32],
        /// Its name, for people.
        name: Name,
    },
}

impl Credential {
    /// Whether a password is (part of) it.
    pub fn has_password(&self) -> bool {
        match self {
            Self::Password { .. } => true,
            Self::Key { .. } | Self::Certificate(_) | Self::ClientCertificate(_) | Self::Token { .. } => false,
            Self::Within(within) => within.0.has_password(),
            Self::Both(both) => both.0.has_password() || both.1.has_password(),
        }
    }

    /// Whether a key or a certificate is (part of) it.
    pub fn has_key(&self) -> bool {
        match self {
            Self::Password { .. } | Self::Token { .. } => false,
            Self::Key { .. } | Self::Certificate(_) | Self::ClientCertificate(_) => true,
            Self::Within(within) => within.0.has_key(),
            Self::Both(both) => both.0.has_key() || both.1.has_key(),
        }
    }

    /// Whether the client has shown a certificate in TLS: as a proof, or beside one.
    pub fn has_client_certificate(&self) -> bool {
        match self {
            Self::ClientCertificate(_) | Self::Within(_) => true,
            Self::Password { .. } | Self::Key { .. } | Self::Certificate(_) | Self::Token { .. } => false,
            Self::Both(both) => both.0.has_client_certificate() || both.1.has_client_certificate(),
        }
    }

    /// SHA-256 of the token's secret, where it is one.
    pub fn token(&self) -> Option<&[u8; 32]> {
        match self {
            Self::Token { secret_hash, .. } => Some(secret_hash),
            Self::Within(within) => within.0.token(),
            Self::Password { .. }
            | Self::Key { .. }
            | Self::Certificate(_)
            | Self::ClientCertificate(_)
            | Self::Both(_) => None,
        }
    }

    /// For people: `password`, a token's name, a key's fingerprint, a certificate's id and serial number.
    pub fn shown(&self) -> String {
        match self {
            Self::Password { .. } => "password".to_owned(),
            Self::Token { name, .. } => format!("token \"{name}\""),
            Self::Key { fingerprint, .. } => fingerprint.clone(),
            Self::Certificate(certified) => format!(
                "certificate \"{}\" (serial {}) for {}",
                certified.key_id.escape_default(),
                certified.serial,
                certified.fingerprint
            ),
            Self::ClientCertificate(certificate) => {
                format!("certificate of {} (serial {})", certificate.subject, certificate.serial)
            }
            Self::Within(within) => within.0.shown(),
            Self::Both(both) => format!("{} and {}", both.0.shown(), both.1.shown()),
        }
    }
}

/// The facts of an OpenSSH user certificate by which its session is judged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertifiedKey {
    /// The key that signed it, as `algorithm base64`.
    pub authority_key: String,
    /// Its serial number.
    pub serial: u64,
    /// Its id.
    pub key_id: String,
    /// `SHA256:...` of the certified key.
    pub fingerprint: String,
    /// Whom it lets in.
    pub principals: Vec<String>,
    /// Before then it lets nobody in.
    pub valid_after: UnixMillis,
    /// From then on it lets nobody in; `None`: without end.
    pub valid_before: Option<UnixMillis>,
    /// Networks it may be used from; `None`: any.
    pub sources: Option<Vec<IpNet>>,
}
