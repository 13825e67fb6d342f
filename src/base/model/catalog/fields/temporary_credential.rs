//! Short-lived passwords and keys that an administrator issues for an account.

use serde::{Deserialize, Serialize};

use super::TokenScope;
use crate::clock::UnixMillis;
use crate::credential::Credential;
use crate::ids::Name;

/// A password, an SSH key or both, with their own expiry and scope. It is immutable; it can only be deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TemporaryCredential {
    /// The name, unique within its account.
    pub name: Name,
    /// SHA-256 of the generated password in hexadecimal. The password has 192 random bits, so it needs no slow hash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password_digest: Option<String>,
    /// The public key as `algorithm base64`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Limits that apply in addition to the account's own permissions.
    pub scope: TokenScope,
    /// Creation time.
    pub created_at: UnixMillis,
    /// The credential is rejected from this time on.
    pub expires_at: UnixMillis,
}

impl TemporaryCredential {
    /// Returns whether `presented` is this credential's password or key, whether or not it has expired.
    pub fn matches(&self, presented: &Credential) -> bool {
        match presented {
            Credential::Password { hash_digest } => self.password_digest == Some(hex::encode(hash_digest)),
            Credential::Key { key, .. } => self.key.as_ref() == Some(key),
            _ => false,
        }
    }
}
