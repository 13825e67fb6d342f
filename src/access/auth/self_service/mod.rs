//! Self-service management of an account's SSH keys and tokens, and token authentication.
//!
//! The protocol servers handle the requests, and `account_writer` commits the changes. Password changes are in
//! `password_change`.
//!
//! # Tokens
//!
//! A token consists of [`TOKEN_PREFIX`], 256 random bits, a dot and the encoded account name. The name allows a lookup
//! without scanning other accounts. Only the token's SHA-256 digest is stored; a random secret of this size needs no
//! slow hash.

use std::fmt;
use std::hash::Hash;
use std::net::IpAddr;
use std::sync::Arc;

use argosy_crypto::keys;
use argosy_model::catalog::codec::encoded_len;
use argosy_model::catalog::limits::{DEFAULT_TOKEN_LIFETIME, MAX_KEYS, MAX_SELF_SERVICE_BYTES, MAX_TOKENS};
use argosy_model::catalog::{Account, AccountToken, AuthorizedKey, CredentialKind, Object, TokenScope};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_session::{Credential, Principal, Session};
use argosy_util::crypto::{RandomError, random, sha256};
use argosy_util::error::{Explain, Message};
use argosy_util::text::capitalize;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use zeroize::Zeroizing;

use super::bounded_map::BoundedMap;
use super::limits::{
    MAX_KEY_COMMENT_BYTES, MAX_SELF_SERVICE_ATTEMPTS, MAX_SELF_SERVICE_CHANGES, MAX_SELF_SERVICE_COUNTERS,
    MAX_TOKEN_BYTES, SELF_SERVICE_WINDOW_MILLIS,
};
use super::owner_mail::OwnerNotice;
use super::password_change::{AccountWriteError, CredentialChange};
use super::{AuthError, Authenticator};

/// The prefix of every account token, which lets secret scanners detect leaked tokens.
pub const TOKEN_PREFIX: &str = "argosy_account_";

/// A failed self-service change. It is displayed for a page, as `DETAIL. HINT` without a final period.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SelfServiceError {
    /// An administrator has disallowed the change, or the session's credential is not sufficient for it.
    Forbidden(Message),
    /// The request is invalid.
    Invalid(Message),
    /// The key or token does not exist.
    NotFound(Message),
    /// The account has made too many changes recently.
    RateLimited(Message),
    /// The change could not be attempted, or its outcome is unknown.
    Unavailable(Message),
}

impl Explain for SelfServiceError {
    fn explain(&self) -> Message {
        match self {
            Self::Forbidden(message)
            | Self::Invalid(message)
            | Self::NotFound(message)
            | Self::RateLimited(message)
            | Self::Unavailable(message) => message.clone(),
        }
    }
}

impl fmt::Display for SelfServiceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Message { detail, hint } = self.explain();
        match hint {
            Some(hint) => write!(f, "{detail}. {}", capitalize(hint)),
            None => f.write_str(&detail),
        }
    }
}

/// A request to create a token.
#[derive(Debug, Clone)]
pub struct NewToken {
    /// The token's name, which is unique within the account.
    pub name: Name,
    /// The access that the token grants.
    pub scope: TokenScope,
    /// The expiry time. The default is after [`DEFAULT_TOKEN_LIFETIME`].
    pub expires_at: Option<UnixMillis>,
}

/// A request to add an SSH key.
#[derive(Debug, Clone)]
pub struct NewKey {
    /// The key, in a format that [`keys::parse_user_key`] accepts.
    pub line: String,
    /// A comment that replaces the one in `line`.
    pub comment: Option<String>,
    /// The expiry time, if any.
    pub expires_at: Option<UnixMillis>,
}

/// A description of a change, for the permission check and the journal.
struct ChangeDescription {
    credential: CredentialKind,
    action: &'static str,
    subject: String,
    notice: Option<OwnerNotice>,
}

/// Returns the `SHA256:...` fingerprint of a stored key, or an empty string if the key cannot be parsed.
pub fn key_fingerprint(key: &AuthorizedKey) -> String {
    keys::line_fingerprint(&key.key)
}

/// Fails if an administrator has locked this type of credential against self-service changes.
pub fn check_not_locked(account: &Account, credential: CredentialKind) -> Result<(), SelfServiceError> {
    if account.locked_credentials.contains(&credential) {
        let label = credential.as_str();
        let message = format!("Only an administrator can change the {label} of this account");
        return Err(SelfServiceError::Forbidden(Message::new(message)));
    }
    Ok(())
}

impl Authenticator {
    /// Authenticates with the token `presented`. If `username` is given, the token must belong to that account.
    ///
    /// # Errors
    /// Fails if the token is malformed, unknown or expired, or if the account may not log in. The reason is for the
    /// journal.
    pub fn authenticate_token(
        &self,
        presented: &str,
        username: Option<&str>,
        service: &Name,
        client_ip: IpAddr,
    ) -> Result<Principal, AuthError> {
        let name = token_account(presented).ok_or(AuthError::MalformedToken)?;
        if username.is_some_and(|username| username != name.as_str()) {
            return Err(AuthError::TokenOfOtherAccount);
        }

        self.check_key_lockout(name.as_str(), client_ip)?;
        self.check_staleness()?;

        let view = self.inner.node.view();
        let context = self.auth_context(&view, service, client_ip);
        let account = view.account(name.as_str());
        let account = account.ok_or(AuthError::UnknownAccount)?;

        let secret_hash = sha256(presented.as_bytes());
        let tokens = &account.spec.tokens;
        let token = tokens.iter().find(|token| token.secret_hash == secret_hash);
        let token = token.ok_or(AuthError::UnknownToken)?;

        let credential = Credential::Token {
            secret_hash,
            name: token.name.clone(),
        };
        context.check_credential(&name, &account.spec, &credential)?;
        context.check_login_allowed(&account)?;

        Ok(Principal::local(name, credential))
    }

    /// Creates a token for the session's account and returns its secret, which cannot be retrieved later.
    ///
    /// # Errors
    /// See [`SelfServiceError`].
    pub async fn create_token(
        &self,
        session: &Session,
        node: &str,
        new: NewToken,
    ) -> Result<Zeroizing<String>, SelfServiceError> {
        let now = self.inner.node.clock.now();
        check_expiry_in_future(new.expires_at, now)?;

        let secret = new_secret(session.account())
            .map_err(|error| SelfServiceError::Unavailable(Message::new(error.to_string())))?;
        let description = ChangeDescription {
            credential: CredentialKind::Tokens,
            action: "token-created",
            subject: new.name.to_string(),
            notice: Some(OwnerNotice::TokenCreated(new.name.clone())),
        };

        let token = AccountToken {
            name: new.name,
            secret_hash: sha256(secret.as_bytes()),
            scope: new.scope,
            created_at: now,
            totp: session.principal.second_factor,
            expires_at: Some(new.expires_at.unwrap_or(now + DEFAULT_TOKEN_LIFETIME.0)),
        };

        let add = |account: &mut Account| {
            if account.tokens.iter().any(|existing| existing.name == token.name) {
                let message = Message::hinted(
                    format!("You already have a token named \"{}\"", token.name),
                    "choose another name",
                );
                return Err(SelfServiceError::Invalid(message));
            }

            // Remove expired tokens so that they do not count toward the limit.
            account
                .tokens
                .retain(|existing| existing.expires_at.is_none_or(|expiry| expiry > now));
            if account.tokens.len() >= MAX_TOKENS {
                let message = Message::hinted(
                    format!("You have reached the limit of {MAX_TOKENS} tokens"),
                    "delete one that you no longer need",
                );
                return Err(SelfServiceError::Invalid(message));
            }

            account.tokens.push(token.clone());
            Ok(())
        };

        self.update_own_account(session, node, description, add).await?;
        Ok(secret)
    }

    /// Deletes a token. Sessions that used it are closed on every node.
    ///
    /// # Errors
    /// See [`SelfServiceError`].
    pub async fn delete_token(&self, session: &Session, node: &str, name: &str) -> Result<(), SelfServiceError> {
        let description = ChangeDescription {
            credential: CredentialKind::Tokens,
            action: "token-deleted",
            subject: super::sanitize_for_log(name),
            notice: None,
        };
        let delete = |account: &mut Account| {
            let before = account.tokens.len();
            account.tokens.retain(|token| token.name.as_str() != name);
            (account.tokens.len() < before)
                .then_some(())
                .ok_or_else(|| SelfServiceError::NotFound("There is no token with this name".into()))
        };
        self.update_own_account(session, node, description, delete).await
    }

    /// Adds an SSH key to the session's account and returns its fingerprint.
    ///
    /// # Errors
    /// See [`SelfServiceError`].
    pub async fn add_key(&self, session: &Session, node: &str, new: NewKey) -> Result<String, SelfServiceError> {
        let key = self.parse_new_key(new)?;
        let fingerprint = key_fingerprint(&key);
        let description = ChangeDescription {
            credential: CredentialKind::Keys,
            action: "key-added",
            subject: fingerprint.clone(),
            notice: Some(OwnerNotice::KeyAdded(fingerprint.clone())),
        };
        let add = |account: &mut Account| append_key(account, &key).map(|()| account.record_self_added(&key));
        self.update_own_account(session, node, description, add).await?;
        Ok(fingerprint)
    }

    pub(super) fn parse_new_key(&self, new: NewKey) -> Result<AuthorizedKey, SelfServiceError> {
        check_expiry_in_future(new.expires_at, self.inner.node.clock.now())?;
        let view = self.inner.node.view();
        let legacy_dsa = view.services.values().any(|service| service.spec.ssh.legacy_dsa);
        let (key, line_comment) = keys::parse_user_key(&new.line, legacy_dsa)
            .map_err(|reason| SelfServiceError::Invalid(Message::caused("The key was rejected", &reason)))?;
        let comment = new
            .comment
            .filter(|comment| !comment.is_empty())
            .unwrap_or(line_comment);
        if comment.len() > MAX_KEY_COMMENT_BYTES || comment.chars().any(char::is_control) {
            let message = format!("The comment must be one line of at most {MAX_KEY_COMMENT_BYTES} bytes");
            return Err(SelfServiceError::Invalid(Message::new(message)));
        }
        Ok(AuthorizedKey {
            key,
            comment,
            expires_at: new.expires_at,
        })
    }

    /// Deletes an SSH key. Sessions that used it are closed on every node.
    ///
    /// # Errors
    /// See [`SelfServiceError`].
    pub async fn delete_key(&self, session: &Session, node: &str, fingerprint: &str) -> Result<(), SelfServiceError> {
        let description = ChangeDescription {
            credential: CredentialKind::Keys,
            action: "key-deleted",
            subject: super::sanitize_for_log(fingerprint),
            notice: None,
        };
        let delete = |account: &mut Account| {
            let before = account.keys.len();
            account.keys.retain(|key| key_fingerprint(key) != fingerprint);
            account.prune_self_added();
            (account.keys.len() < before)
                .then_some(())
                .ok_or_else(|| SelfServiceError::NotFound("There is no key with this fingerprint".into()))
        };
        self.update_own_account(session, node, description, delete).await
    }

    /// Applies `edit` to the session's account, retrying on conflicts. Each attempt revalidates the session, because
    /// its credential may have been revoked.
    async fn update_own_account(
        &self,
        session: &Session,
        node: &str,
        description: ChangeDescription,
        edit: impl Fn(&mut Account) -> Result<(), SelfServiceError>,
    ) -> Result<(), SelfServiceError> {
        if session.principal.credential.token_hash().is_some() {
            let message = Message::hinted(
                "A token cannot be used to change the account",
                "sign in with your username and password",
            );
            return Err(SelfServiceError::Forbidden(message));
        }

        if session.provider().is_some() {
            let message = "Your credentials are managed by your organization and cannot be changed here";
            return Err(SelfServiceError::Forbidden(message.into()));
        }

        if session.principal.credential.temporary().is_some() {
            let message = "A temporary credential cannot be used to change the account";
            return Err(SelfServiceError::Forbidden(message.into()));
        }

        for _ in 0..MAX_SELF_SERVICE_ATTEMPTS {
            let view = self.inner.node.view();
            let session_expired =
                |_| SelfServiceError::Forbidden(Message::hinted("Your session has expired", "sign in again"));
            self.validate_new_session(session, node).map_err(session_expired)?;

            let account: Option<Arc<Object<Account>>> = view.accounts.get(session.account());
            let account =
                account.ok_or_else(|| SelfServiceError::Unavailable(Message::new("The account no longer exists")))?;
            check_not_locked(&account.spec, description.credential)?;

            let mut spec = account.spec.clone();
            edit(&mut spec)?;
            let size = |account: &Account| encoded_len(&(&account.keys, &account.tokens));
            if size(&spec) > size(&account.spec).max(MAX_SELF_SERVICE_BYTES) {
                let message = Message::hinted(
                    "Your keys and tokens take too much space",
                    "delete some that you no longer need",
                );
                return Err(SelfServiceError::Invalid(message));
            }

            self.count_self_service_change(&account.name)?;
            let change = CredentialChange {
                keeps_links: false,
                account: account.name.clone(),
                spec,
                revision: account.revision,
                peer: session.peer,
                protocol: session.protocol(),
                action: description.action,
                subject: description.subject.clone(),
            };

            match self.write_change(change, description.notice.as_ref()).await {
                Ok(()) => return Ok(()),
                // The account was modified concurrently, so retry.
                Err(AccountWriteError::Stale) => {}
                Err(AccountWriteError::Rejected(reason)) => {
                    tracing::warn!(account = %session.account(), reason, "self-service change rejected");
                    return Err(SelfServiceError::Forbidden("The cluster rejected the change".into()));
                }
                Err(AccountWriteError::Unknown(reason)) => {
                    tracing::warn!(account = %session.account(), reason, "self-service change has an unknown outcome");
                    return Err(SelfServiceError::Unavailable(Message::hinted(
                        "The cluster is not responding",
                        "check shortly whether the change was applied, and try again if it was not",
                    )));
                }
            }
        }

        Err(SelfServiceError::Unavailable(Message::hinted(
            "The account is being modified by another request",
            "try again",
        )))
    }
}

impl Authenticator {
    /// Counts a self-service change by `account`, and fails if it exceeds the rate limit.
    pub(super) fn count_self_service_change(&self, account: &Name) -> Result<(), SelfServiceError> {
        if !self
            .inner
            .self_service_counts
            .try_count(account, self.inner.node.clock.now())
        {
            let message = Message::hinted(
                format!("You have reached the limit of {MAX_SELF_SERVICE_CHANGES} changes per hour"),
                "try again later",
            );
            return Err(SelfServiceError::RateLimited(message));
        }
        Ok(())
    }
}

/// A rate limit. For each key, it stores the start of the current window and the number of actions since then.
pub(super) struct HourlyCounts<K> {
    limit: u32,
    windows: Mutex<BoundedMap<K, (UnixMillis, u32)>>,
}

impl<K: Hash + Eq + Clone> HourlyCounts<K> {
    pub(super) fn new(limit: u32) -> Self {
        let windows = Mutex::new(BoundedMap::new(MAX_SELF_SERVICE_COUNTERS));
        Self { limit, windows }
    }

    /// Counts an action, or returns `false` if it would exceed the limit.
    pub(super) fn try_count(&self, key: &K, now: UnixMillis) -> bool {
        let mut windows = self.windows.lock();
        // Concurrent callers read the clock before they get the lock, so `now` can be before the start of the window.
        let is_current =
            |since: UnixMillis| now.0.saturating_sub(since.0).saturating_abs() < SELF_SERVICE_WINDOW_MILLIS;
        let window = windows.get(key).copied().filter(|(since, _)| is_current(*since));
        let (since, count) = window.unwrap_or((now, 0));
        windows.insert(key.clone(), (since, self.limit.min(count + 1)));
        count < self.limit
    }
}

pub(super) fn append_key(account: &mut Account, key: &AuthorizedKey) -> Result<(), SelfServiceError> {
    if account.keys.iter().any(|existing| existing.key == key.key) {
        return Err(SelfServiceError::Invalid("You have already added this key".into()));
    }
    if account.keys.len() >= MAX_KEYS {
        let message = Message::hinted(
            format!("You have reached the limit of {MAX_KEYS} keys"),
            "delete one that you no longer need",
        );
        return Err(SelfServiceError::Invalid(message));
    }
    account.keys.push(key.clone());
    Ok(())
}

fn check_expiry_in_future(expires_at: Option<UnixMillis>, now: UnixMillis) -> Result<(), SelfServiceError> {
    match expires_at {
        Some(expiry) if expiry <= now => Err(SelfServiceError::Invalid(
            "The expiry time must be in the future".into(),
        )),
        _ => Ok(()),
    }
}

fn new_secret(account: &Name) -> Result<Zeroizing<String>, RandomError> {
    let secret = Zeroizing::new(random::<32>()?);
    let secret = Zeroizing::new(URL_SAFE_NO_PAD.encode(*secret));
    let account = URL_SAFE_NO_PAD.encode(account.as_str());
    Ok(Zeroizing::new(format!("{TOKEN_PREFIX}{}.{account}", *secret)))
}

/// Returns the account name embedded in a token, or `None` if the token is malformed.
pub fn token_account(presented: &str) -> Option<Name> {
    if presented.len() > MAX_TOKEN_BYTES {
        return None;
    }
    let (_, account) = presented.strip_prefix(TOKEN_PREFIX)?.split_once('.')?;
    let account = URL_SAFE_NO_PAD.decode(account).ok()?;
    Name::parse(std::str::from_utf8(&account).ok()?).ok()
}

#[cfg(test)]
mod tests;
