//! The fields that the API adds to the `account` resource.

use argosy_model::catalog::limits::{MAX_KEYS, MAX_PASSWORD_HISTORY, MAX_TOKENS};
use argosy_model::catalog::{AuthorizedKey, TemporaryCredential, TokenAccess};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Plaintext, TokenHash, Update};
use crate::accounts::{CredentialSummary, CredentialType};

/// The additional fields of a request.
#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Input {
    /// A new password, which must satisfy the password policy. Omit it to keep the current one; null removes it.
    pub password: Update<Plaintext>,
    /// A password hash from an export or another product: bcrypt, SHA-crypt, PBKDF2, yescrypt or Argon2. Only owners may set it.
    #[schemars(extend("x-hidden" = true))]
    pub password_hash: Option<Plaintext>,
    /// Keep what was created with the old password. By default, replacing or removing the password revokes it.
    #[schemars(extend("writeOnly" = true, "x-flag" = false, "x-hidden" = true))]
    pub keep_credentials: Option<bool>,
    /// Require a password change at the next login.
    pub password_must_change: Option<bool>,
    /// The password's age and history, from an export. Only owners may set it.
    #[schemars(extend("writeOnly" = true, "x-flag" = false, "x-hidden" = true))]
    pub password_state: Option<PasswordHistory>,
    /// Authorized SSH public keys.
    #[schemars(length(max = MAX_KEYS), extend("default" = [], "x-flag" = false, "x-verbatim" = true))]
    #[schemars(extend("x-label" = "SSH keys"))]
    pub keys: Vec<ShortForm<KeyInput>>,
    /// The tokens to keep; the others are deleted. Omit it to keep all. Only the account itself creates tokens.
    #[schemars(extend("maxItems" = MAX_TOKENS, "x-flag" = false, "x-hidden" = true))]
    pub tokens: Update<Vec<ShortForm<TokenInput>>>,
}

/// An object, or a string that stands for its only required field.
#[derive(Deserialize, JsonSchema)]
#[serde(untagged)]
#[allow(missing_docs, reason = "the names describe the variants")]
#[schemars(rename = "StringOr{T}")]
pub enum ShortForm<T> {
    Short(String),
    Full(T),
}

/// The age and history of a password.
#[derive(Deserialize, JsonSchema)]
pub struct PasswordHistory {
    /// When the password was set.
    pub changed_at: Option<UnixMillis>,
    /// Hashes of previous passwords, newest first.
    #[serde(default)]
    #[schemars(length(max = MAX_PASSWORD_HISTORY))]
    pub previous_hashes: Vec<String>,
}

/// An SSH public key to authorize.
#[derive(Deserialize, JsonSchema)]
pub struct KeyInput {
    /// One public key: a line of a `.pub` or `authorized_keys` file, or a key in RFC 4716 or PEM format.
    pub key: String,
    /// A comment on the key. The default is the comment in the line.
    #[schemars(extend("default" = ""))]
    pub comment: Option<String>,
    /// The key is rejected after this time.
    pub expires_at: Option<UnixMillis>,
    #[serde(rename = "fingerprint")]
    #[schemars(extend("readOnly" = true))]
    _fingerprint: Option<String>,
}

/// A token to keep or to import.
#[derive(Deserialize, JsonSchema)]
pub struct TokenInput {
    /// The fields that a response also has.
    #[serde(flatten)]
    pub token: TokenFields,
    /// The hash of the secret, from an export. Only owners may set it.
    #[schemars(extend("writeOnly" = true, "x-hidden" = true))]
    pub secret_hash: Option<TokenHash>,
}

/// A token without its secret.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct TokenFields {
    /// The token's name, unique within the account.
    pub name: Name,
    /// The operations that the token allows, within the account's permissions.
    #[serde(default)]
    pub scope: TokenAccess,
    /// The token works only in this folder.
    #[serde(default)]
    pub folder: VirtualPath,
    /// When the token was created.
    pub created_at: Option<UnixMillis>,
    /// When the token expires.
    pub expires_at: Option<UnixMillis>,
}

/// The additional fields of a response.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Output {
    /// Whether a password is set.
    pub password_set: bool,
    /// The algorithm of the password's hash, if it was imported and no login has replaced it yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub password_imported: Option<String>,
    /// Whether the password must be changed at the next login.
    pub password_must_change: bool,
    /// When the password was set.
    pub password_changed_at: Option<UnixMillis>,
    /// Authorized SSH public keys.
    pub keys: Vec<KeyOutput>,
    /// The tokens that the account has created.
    pub tokens: Vec<TokenFields>,
    /// Short-lived passwords and keys, which have their own routes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub temporary_credentials: Vec<CredentialSummary>,
    /// When the pending invitation expires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub invitation_expires_at: Option<UnixMillis>,
}

/// An authorized SSH public key.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct KeyOutput {
    /// The key, its comment and its expiry.
    #[serde(flatten)]
    pub key: AuthorizedKey,
    /// The SHA-256 fingerprint of the key.
    pub fingerprint: String,
}

impl From<&TemporaryCredential> for CredentialSummary {
    fn from(credential: &TemporaryCredential) -> Self {
        Self {
            name: credential.name.clone(),
            credential_type: match (&credential.password_digest, &credential.key) {
                (Some(_), Some(_)) => CredentialType::PasswordAndKey,
                (Some(_), None) => CredentialType::Password,
                (None, _) => CredentialType::Key,
            },
            fingerprint: credential.key.as_deref().map(argosy_crypto::keys::line_fingerprint),
            scope: credential.scope.access.into(),
            folder: credential.scope.folder.clone(),
            created_at: credential.created_at,
            expires_at: credential.expires_at,
        }
    }
}
