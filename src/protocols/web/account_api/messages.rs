//! The requests and responses of the account API. Their doc comments appear in the OpenAPI document.

use argosy_model::catalog::{AuthorizedKey, TokenAccess, TokenScope};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_protocol_core::account_sessions::AccountSession;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateToken {
    pub name: String,
    #[serde(default)]
    pub scope: TokenAccess,
    /// Restricts the token to this folder and its subfolders. Defaults to the root folder.
    #[serde(default)]
    pub folder: String,
    /// By default, the token expires after 365 days.
    #[schemars(with = "Option<UnixMillis>")]
    pub expires_at: Option<String>,
    /// The current password. Required unless Basic authentication is used.
    pub password: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AddKey {
    /// One public key, in OpenSSH, RFC 4716 or PEM format.
    pub key: String,
    pub comment: Option<String>,
    #[schemars(with = "Option<UnixMillis>")]
    pub expires_at: Option<String>,
    /// The current password. Required unless Basic authentication is used.
    pub password: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangePassword {
    pub new: String,
    /// The current password. Required unless Basic authentication is used.
    pub password: Option<String>,
    /// Also revoke the SSH keys and tokens that the account has added itself.
    #[serde(default)]
    pub revoke_keys_and_tokens: bool,
    /// Keep the account's share links.
    #[serde(default)]
    pub keep_links: bool,
}

#[derive(Serialize, JsonSchema)]
pub struct Token {
    name: String,
    scope: TokenAccess,
    folder: String,
    created_at: UnixMillis,
    expires_at: Option<UnixMillis>,
}

impl Token {
    pub fn new(name: &Name, scope: &TokenScope, created_at: UnixMillis, expires_at: Option<UnixMillis>) -> Self {
        Self {
            name: name.to_string(),
            scope: scope.access,
            folder: String::from_utf8_lossy(scope.folder.as_bytes()).into_owned(),
            created_at,
            expires_at,
        }
    }
}

#[derive(Serialize, JsonSchema)]
pub struct NewToken {
    #[serde(flatten)]
    pub token: Token,
    /// The token secret. It is returned only once.
    pub secret: String,
}

#[derive(Serialize, JsonSchema)]
pub struct TokenList {
    pub tokens: Vec<Token>,
}

#[derive(Serialize, JsonSchema)]
pub struct Key {
    /// The fingerprint in URL-safe Base64.
    id: String,
    fingerprint: String,
    key: String,
    comment: String,
    expires_at: Option<UnixMillis>,
}

impl Key {
    pub fn new(fingerprint: String, key: &AuthorizedKey) -> Self {
        let digest = fingerprint.trim_start_matches("SHA256:");
        Self {
            id: digest.replace('+', "-").replace('/', "_"),
            fingerprint,
            key: key.key.clone(),
            comment: key.comment.clone(),
            expires_at: key.expires_at,
        }
    }
}

#[derive(Serialize, JsonSchema)]
pub struct KeyList {
    pub keys: Vec<Key>,
}

#[derive(Serialize, JsonSchema)]
pub struct Session {
    id: String,
    node: String,
    protocol: String,
    from: String,
    started_at: UnixMillis,
    credential: String,
    browser: bool,
}

impl From<AccountSession> for Session {
    fn from(session: AccountSession) -> Self {
        Self {
            id: session.id.to_string(),
            node: session.node,
            protocol: session.protocol,
            from: session.from,
            started_at: session.started_at,
            credential: session.credential,
            browser: session.web.is_some(),
        }
    }
}

#[derive(Serialize, JsonSchema)]
pub struct SessionList {
    pub sessions: Vec<Session>,
    pub unresponsive_nodes: Vec<String>,
}
