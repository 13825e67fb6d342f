//! An account changes its SSH keys and its tokens, as far as it may; and a token lets in.
//!
//! How it is asked is left to the protocols, how the catalog is changed to the node. Its password is `password_change`'s.
//!
//! # Tokens
//!
//! A token is [`TOKEN_PREFIX`], 256 random bits, a dot, and the name of its account, so that it is found without
//! looking through others'. Only its SHA-256 is kept: there is nothing to guess that a slow hash would protect.

use std::net::IpAddr;
use std::sync::Arc;

use argosy_model::catalog::limits::{KEYS_MAX, TEXT_BYTES_MAX, TOKENS_MAX};
use argosy_model::catalog::{Account, AccountToken, AuthorizedKey, Object, OwnCredential, TokenScope};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_session::{Credential, Principal, Session};
use aws_lc_rs::digest;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use russh::keys::PublicKey;
use zeroize::Zeroizing;

use super::limits::{OWN_CHANGE_TRIES, OWN_CHANGES_MAX, OWN_CHANGES_WITHIN_MILLIS, TOKEN_BYTES_MAX};
use super::password::{RandomError, random};
use super::password_change::{NotWritten, OwnChange};
use super::{AuthError, Authenticator, keys};

/// What every token of an account begins with, so that scanners of repositories find it.
pub const TOKEN_PREFIX: &str = "argosy_account_";

/// Why an account did not change itself. Each text is for the peer, a sentence without its full stop.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SelfServiceError {
    /// An administrator has forbidden it, or what it came by is not enough.
    #[error("{0}")]
    Forbidden(String),
    /// What was asked for cannot be.
    #[error("{0}")]
    Invalid(String),
    /// There is no such key or token.
    #[error("{0}")]
    Missing(String),
    /// It has changed itself too often of late.
    #[error("{0}")]
    TooMany(String),
    /// It could not be tried, or it is not known whether it was done.
    #[error("{0}")]
    Unavailable(String),
}

/// A token that is wished for.
#[derive(Debug, Clone)]
pub struct NewToken {
    /// Names it among those of its account.
    pub name: Name,
    /// What it is for.
    pub scope: TokenScope,
    /// When it ends.
    pub expires_at: Option<UnixMillis>,
}

/// A key that is wished for.
#[derive(Debug, Clone)]
pub struct NewKey {
    /// A line of a `.pub` file.
    pub line: String,
    /// In place of the line's own comment.
    pub comment: Option<String>,
    /// When it ends.
    pub expires_at: Option<UnixMillis>,
}

/// What is changed, for the journal.
struct What {
    own: OwnCredential,
    change: &'static str,
    subject: String,
}

/// `SHA256:...` of a key in the form of the catalog; empty for what is no key.
pub fn fingerprint_of(key: &AuthorizedKey) -> String {
    PublicKey::from_openssh(&key.key).map_or_else(|_| String::new(), |key| keys::fingerprint(&key))
}

/// Whether `own` may be changed by the account itself.
pub fn may_change_own(account: &Account, own: OwnCredential) -> Result<(), SelfServiceError> {
    if account.locked_credentials.contains(&own) {
        let what = own.as_str();
        let text = format!("An administrator keeps the {what} of this account: ask one for a change");
        return Err(SelfServiceError::Forbidden(text));
    }
    Ok(())
}

impl Authenticator {
    /// Whether `shown` is a token that lets an account in; where `claimed` is given, that one.
    ///
    /// # Errors
    /// It is none, has ended, or the account may not sign in; the reason is for the journal.
    pub fn token(
        &self,
        shown: &str,
        claimed: Option<&str>,
        service: &Name,
        from: IpAddr,
    ) -> Result<Principal, AuthError> {
        let name = account_of(shown).ok_or(AuthError::MalformedToken)?;
        if claimed.is_some_and(|claimed| claimed != name.as_str()) {
            return Err(AuthError::TokenOfOtherAccount);
        }
        self.keeps_out(name.as_str(), from)?;
        self.fresh()?;
        let view = (self.inner.views)();
        let scene = self.scene(&view, service, from);
        let account = view.account(name.as_str());
        let account = account.ok_or(AuthError::UnknownAccount)?;
        let secret_hash = hash(shown);
        let tokens = &account.spec.tokens;
        let token = tokens.iter().find(|token| token.secret_hash == secret_hash);
        let token = token.ok_or(AuthError::UnknownToken)?;
        let credential = Credential::Token {
            secret_hash,
            name: token.name.clone(),
        };
        scene.credential_holds(&name, &account.spec, &credential)?;
        scene.may_sign_in(&account)?;
        Ok(Principal {
            account: name,
            credential,
        })
    }

    /// Makes a token for the account behind `session`; the answer is the only one that holds its secret.
    ///
    /// # Errors
    /// See [`SelfServiceError`].
    pub async fn make_token(
        &self,
        session: &Session,
        node: &str,
        new: NewToken,
    ) -> Result<Zeroizing<String>, SelfServiceError> {
        let now = self.inner.clock.now();
        ends_later(new.expires_at, now)?;
        let secret = new_secret(session.account()).map_err(|error| SelfServiceError::Unavailable(error.to_string()))?;
        let what = What {
            own: OwnCredential::Tokens,
            change: "token-created",
            subject: new.name.to_string(),
        };
        let token = AccountToken {
            name: new.name,
            secret_hash: hash(&secret),
            scope: new.scope,
            created_at: now,
            expires_at: new.expires_at,
        };
        let add = |account: &mut Account| {
            if account.tokens.iter().any(|known| known.name == token.name) {
                let text = format!("You have a token named \"{}\" already: choose another name", token.name);
                return Err(SelfServiceError::Invalid(text));
            }
            // One that has ended only takes room.
            account
                .tokens
                .retain(|known| known.expires_at.is_none_or(|at| at > now));
            if account.tokens.len() >= TOKENS_MAX {
                let text = format!("You have {TOKENS_MAX} tokens, and no more are kept: delete one that is not needed");
                return Err(SelfServiceError::Invalid(text));
            }
            account.tokens.push(token.clone());
            Ok(())
        };
        self.change_own(session, node, what, add).await?;
        Ok(secret)
    }

    /// Deletes a token: what was let in by it ends on every node.
    ///
    /// # Errors
    /// See [`SelfServiceError`].
    pub async fn delete_token(&self, session: &Session, node: &str, name: &str) -> Result<(), SelfServiceError> {
        let what = What {
            own: OwnCredential::Tokens,
            change: "token-deleted",
            subject: super::shown_claim(name),
        };
        let delete = |account: &mut Account| {
            let before = account.tokens.len();
            account.tokens.retain(|token| token.name.as_str() != name);
            (account.tokens.len() < before)
                .then_some(())
                .ok_or_else(|| SelfServiceError::Missing("There is no token of this name".to_owned()))
        };
        self.change_own(session, node, what, delete).await
    }

    /// Adds an SSH key to the account behind `session`; gives its fingerprint.
    ///
    /// # Errors
    /// See [`SelfServiceError`].
    pub async fn add_key(&self, session: &Session, node: &str, new: NewKey) -> Result<String, SelfServiceError> {
        ends_later(new.expires_at, self.inner.clock.now())?;
        let view = (self.inner.views)();
        let legacy_dsa = view.services.values().any(|service| service.spec.ssh.legacy_dsa);
        let (key, in_line) = keys::parse_users_key(&new.line, legacy_dsa)
            .map_err(|reason| SelfServiceError::Invalid(format!("The key was not taken: {reason}")))?;
        let comment = new.comment.filter(|comment| !comment.is_empty()).unwrap_or(in_line);
        if comment.len() > TEXT_BYTES_MAX || comment.chars().any(char::is_control) {
            let text = format!("The comment must be one line of at most {TEXT_BYTES_MAX} bytes");
            return Err(SelfServiceError::Invalid(text));
        }
        let key = AuthorizedKey {
            key,
            comment,
            expires_at: new.expires_at,
        };
        let fingerprint = fingerprint_of(&key);
        let what = What {
            own: OwnCredential::Keys,
            change: "key-added",
            subject: fingerprint.clone(),
        };
        let add = |account: &mut Account| {
            if account.keys.iter().any(|known| known.key == key.key) {
                return Err(SelfServiceError::Invalid("You have this key already".to_owned()));
            }
            if account.keys.len() >= KEYS_MAX {
                let text = format!("You have {KEYS_MAX} keys, and no more are kept: delete one that is not needed");
                return Err(SelfServiceError::Invalid(text));
            }
            account.keys.push(key.clone());
            Ok(())
        };
        self.change_own(session, node, what, add).await?;
        Ok(fingerprint)
    }

    /// Deletes an SSH key: what was let in by it ends on every node.
    ///
    /// # Errors
    /// See [`SelfServiceError`].
    pub async fn delete_key(&self, session: &Session, node: &str, fingerprint: &str) -> Result<(), SelfServiceError> {
        let what = What {
            own: OwnCredential::Keys,
            change: "key-deleted",
            subject: super::shown_claim(fingerprint),
        };
        let delete = |account: &mut Account| {
            let before = account.keys.len();
            account.keys.retain(|key| fingerprint_of(key) != fingerprint);
            (account.keys.len() < before)
                .then_some(())
                .ok_or_else(|| SelfServiceError::Missing("There is no key of this fingerprint".to_owned()))
        };
        self.change_own(session, node, what, delete).await
    }

    /// Changes the account behind `session`, which is judged anew each time: what it came by may have been taken away.
    async fn change_own(
        &self,
        session: &Session,
        node: &str,
        what: What,
        edit: impl Fn(&mut Account) -> Result<(), SelfServiceError>,
    ) -> Result<(), SelfServiceError> {
        let unavailable = |text: &str| SelfServiceError::Unavailable(text.to_owned());
        if session.principal.credential.token().is_some() {
            let text = "A token changes nothing of its account: sign in with the name and the password";
            return Err(SelfServiceError::Forbidden(text.to_owned()));
        }
        let port = self.inner.changes.get();
        let port = port.ok_or_else(|| unavailable("Accounts cannot be changed here"))?;
        for _ in 0..OWN_CHANGE_TRIES {
            let view = (self.inner.views)();
            let over = |_| SelfServiceError::Forbidden("You are signed in no more: sign in again".to_owned());
            self.judge_new(session, node).map_err(over)?;
            let account: Option<Arc<Object<Account>>> = view.accounts.get(session.account());
            let account = account.ok_or_else(|| unavailable("The account is gone"))?;
            may_change_own(&account.spec, what.own)?;
            let mut spec = account.spec.clone();
            edit(&mut spec)?;
            self.count_own(&account.name)?;
            let change = OwnChange {
                account: account.name.clone(),
                spec,
                revision: account.revision,
                peer: session.peer,
                protocol: session.protocol(),
                what: what.change,
                subject: what.subject.clone(),
            };
            match port.change(change).await {
                Ok(()) => return Ok(()),
                // Somebody else has changed the account at the same time.
                Err(NotWritten::Stale) => {}
                Err(NotWritten::Refused(reason)) => {
                    tracing::warn!(account = %session.account(), reason, "an account could not change itself");
                    return Err(SelfServiceError::Forbidden(
                        "The cluster has refused the change".to_owned(),
                    ));
                }
                Err(NotWritten::Unknown(reason)) => {
                    tracing::warn!(account = %session.account(), reason, "it is not known whether an account was changed");
                    return Err(unavailable(
                        "The cluster does not answer: look in a moment whether it was done, and try again if not",
                    ));
                }
            }
        }
        Err(unavailable("The account is being changed by others: try again"))
    }
}

impl Authenticator {
    /// Counts a change that `account` makes of itself, and refuses one too many.
    pub(super) fn count_own(&self, account: &Name) -> Result<(), SelfServiceError> {
        let now = self.inner.clock.now();
        let mut counts = self.inner.own_changes.lock();
        let known = counts.get(account).copied();
        let within = |since: UnixMillis| (0..OWN_CHANGES_WITHIN_MILLIS).contains(&now.0.saturating_sub(since.0));
        let known = known.filter(|(since, _)| within(*since));
        let (since, count) = known.unwrap_or((now, 0));
        if count >= OWN_CHANGES_MAX {
            let text = format!("You have made {OWN_CHANGES_MAX} changes within an hour: go on later");
            return Err(SelfServiceError::TooMany(text));
        }
        counts.put(account.clone(), (since, count + 1));
        Ok(())
    }
}

fn ends_later(expires_at: Option<UnixMillis>, now: UnixMillis) -> Result<(), SelfServiceError> {
    match expires_at {
        Some(at) if at <= now => Err(SelfServiceError::Invalid("The end lies in the past".to_owned())),
        _ => Ok(()),
    }
}

fn new_secret(account: &Name) -> Result<Zeroizing<String>, RandomError> {
    let secret = Zeroizing::new(random::<32>()?);
    let secret = Zeroizing::new(URL_SAFE_NO_PAD.encode(*secret));
    let account = URL_SAFE_NO_PAD.encode(account.as_str());
    Ok(Zeroizing::new(format!("{TOKEN_PREFIX}{}.{account}", &*secret)))
}

/// The account that a token names; `None`: it is no token.
pub fn account_of(shown: &str) -> Option<Name> {
    if shown.len() > TOKEN_BYTES_MAX {
        return None;
    }
    let (_, account) = shown.strip_prefix(TOKEN_PREFIX)?.split_once('.')?;
    let account = URL_SAFE_NO_PAD.decode(account).ok()?;
    Name::parse(std::str::from_utf8(&account).ok()?).ok()
}

fn hash(secret: &str) -> [u8; 32] {
    let mut hash = [0; 32];
    hash.copy_from_slice(digest::digest(&digest::SHA256, secret.as_bytes()).as_ref());
    hash
}

#[cfg(test)]
mod tests;
