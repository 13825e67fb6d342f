//! Creates and revokes share links, and authenticates the people who hold one.
//!
//! A holder gets a session of the link's owner, which the link's scope restricts. The owner's current permissions,
//! restrictions and quotas therefore apply, and the session ends when the link is revoked.

use std::net::IpAddr;
use std::sync::Arc;

use argosy_events::{Event, Requester};
use argosy_model::access::Access;
use argosy_model::catalog::codec::encoded_len;
use argosy_model::catalog::limits::MAX_SHARE_BYTES;
use argosy_model::catalog::tables::shares::{Share, ShareOp, SharePolicy, ShareTarget};
use argosy_model::catalog::{
    Account, Object, OperationalOp, Outcome, PasswordHash, Precondition, Rejection, StoragePath, Transaction, View,
    Violation,
};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_model::units::TimeSpan;
use argosy_session::{Credential, Principal, Session};
use argosy_util::crypto::sha256;
use argosy_util::task::spawn;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use zeroize::Zeroizing;

use super::limits::SELF_SERVICE_TIMEOUT;
use crate::limits::{DEFAULT_SHARE_LIFETIME, MAX_NEW_SHARES, MAX_PASSWORD_BYTES};
use crate::lockout::throttle::{AuthMethod, Lockout};
use crate::pool::VerifyResult;
use crate::{AuthError, Authenticator, SelfServiceError};

/// Starts the name under which the wrong passwords for a link are counted. No account's name contains a slash.
pub(crate) const LOCKOUT_PREFIX: &str = "Share/";

/// A failure to change a share link.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ShareCommitError {
    /// The cluster rejected the change.
    #[error(transparent)]
    Rejected(Box<Rejection>),
    /// The change could not be attempted, or its outcome is unknown. The message is for the log.
    #[error("{0}")]
    Unavailable(String),
}

impl From<ShareCommitError> for SelfServiceError {
    fn from(error: ShareCommitError) -> Self {
        match error {
            ShareCommitError::Rejected(rejection) => match *rejection {
                Rejection::Invalid(Violation::ShareRevoked) => not_found(),
                Rejection::Invalid(violation) => Self::Invalid(violation.to_string()),
                _ => Self::Unavailable("The account was modified at the same time. Try again".to_owned()),
            },
            ShareCommitError::Unavailable(reason) => {
                tracing::warn!(reason, "failed to change a share link");
                Self::Unavailable("The cluster is not responding. Check your links and try again".to_owned())
            }
        }
    }
}

fn not_found() -> SelfServiceError {
    SelfServiceError::NotFound("This link does not exist or has already been revoked".to_owned())
}

/// A request to create a link. The caller has checked that the account can access `path`.
pub struct NewShare {
    /// The file or folder.
    pub path: VirtualPath,
    /// What the holder can do.
    pub target: ShareTarget,
    /// How long the link is valid. The default is 7 days or the account's maximum, if that is less.
    pub lifetime: Option<TimeSpan>,
    /// The password that the holder must enter.
    pub password: Option<Zeroizing<String>>,
    /// Maximum number of downloads or uploads.
    pub max_uses: Option<u32>,
}

/// Returns the account whose links `session` may list, create and revoke.
///
/// # Errors
/// Fails for a token or temporary credential, which a link could outlive, and for an external user, whose removal from
/// the provider would go unnoticed.
pub fn link_owner(view: &View, session: &Session) -> Result<Arc<Object<Account>>, SelfServiceError> {
    let forbidden = |message: &str| SelfServiceError::Forbidden(message.to_owned());
    let credential = &session.principal.credential;
    if credential.token_hash().is_some() || credential.temporary().is_some() || session.is_visitor() {
        return Err(forbidden(
            "Links cannot be managed with a token or temporary credential. Use the account's own password",
        ));
    }
    let account = session
        .account_id()
        .local_name()
        .and_then(|name| view.accounts.get(name));
    account.ok_or_else(|| forbidden("Only local accounts can share links"))
}

/// Returns the link that has `token`, whether or not it is still valid.
pub fn find(view: &View, token: &str) -> Option<Arc<Share>> {
    let hash = sha256(token.as_bytes());
    let share = view.operational.shares.all().get(&Share::id_of(&hash)?)?;
    (share.token_hash == hash).then(|| share.clone())
}

/// Returns where `path` leads for `account`.
fn locate(view: &Arc<View>, account: &Arc<Object<Account>>, path: &VirtualPath) -> Option<StoragePath> {
    let access = Access::new(view.clone(), account.clone());
    let mount = access.mount_of(path)?;
    Some(StoragePath {
        path: VirtualPath::resolve(&mount.folder, path.relative_to(&mount.path)?).ok()?,
        ..mount.location()
    })
}

impl Authenticator {
    /// Creates a link for the session's account. Returns it with its token, which cannot be retrieved later.
    ///
    /// # Errors
    /// See [`SelfServiceError`].
    pub async fn create_share(
        &self,
        session: &Session,
        node: &str,
        new: NewShare,
    ) -> Result<(Share, Zeroizing<String>), SelfServiceError> {
        let (view, now) = (self.inner.node.view(), self.inner.node.clock.now());
        let account = link_owner(&view, session)?;
        let session_expired = |_| SelfServiceError::Forbidden("Your session has expired. Sign in again".to_owned());
        self.validate_new_session(session, node).map_err(session_expired)?;
        let policy = SharePolicy::of(&view, &account.spec);
        if !policy.allows(&new.target) {
            let message = format!("You may not create {} links. Ask an administrator", new.target.kind());
            return Err(SelfServiceError::Forbidden(message));
        }
        let max = policy.max_lifetime;
        let lifetime = new.lifetime.unwrap_or(DEFAULT_SHARE_LIFETIME.min(max));
        if lifetime.0.is_zero() || lifetime > max {
            let message = format!("The lifetime must be more than 0s and at most {max}");
            return Err(SelfServiceError::Invalid(message));
        }
        let location = locate(&view, &account, &new.path);
        let location = location.ok_or_else(|| SelfServiceError::Invalid("This path cannot be shared".to_owned()))?;
        if !self.inner.share_counts.try_count(&account.name, now) {
            let message = format!("You have reached the limit of {MAX_NEW_SHARES} new links per hour. Try again later");
            return Err(SelfServiceError::RateLimited(message));
        }
        let random =
            argosy_util::crypto::random::<24>().map_err(|error| SelfServiceError::Unavailable(error.to_string()))?;
        let token = Zeroizing::new(URL_SAFE_NO_PAD.encode(random));
        let token_hash = sha256(token.as_bytes());
        let share = Share {
            id: Share::id_of(&token_hash).ok_or_else(not_found)?,
            token_hash,
            account: account.name.clone(),
            path: new.path,
            location,
            target: new.target,
            password: match new.password {
                Some(password) => Some(self.hash_share_password(&password, session.peer.ip()).await?),
                None => None,
            },
            created_at: now,
            expires_at: UnixMillis(now.0.saturating_add(lifetime.signed_millis())),
            max_uses: new.max_uses,
            uses: 0,
        };
        if encoded_len(&share) > MAX_SHARE_BYTES {
            return Err(SelfServiceError::Invalid(
                "This path is too long to be shared".to_owned(),
            ));
        }
        let event = Event::ShareCreated {
            share: share.id.clone(),
            account: share.account.clone(),
            peer: session.peer,
            kind: share.target.kind(),
            path: share.path.clone(),
            expires_at: share.expires_at,
            max_uses: share.max_uses,
            has_password: share.password.is_some(),
        };
        let create = ShareOp::Create {
            share: Box::new(share.clone()),
            max_links: policy.max_links,
        };
        let mut transaction = only(create);
        let unchanged = Precondition::Revision(account.revision);
        transaction.expected = vec![(session.account_id().object_key(), unchanged)];
        self.commit_share(transaction, Some(event)).await?;
        Ok((share, token))
    }

    /// Revokes the link `id` of the session's account.
    ///
    /// # Errors
    /// See [`SelfServiceError`].
    pub async fn revoke_share(&self, session: &Session, id: &str) -> Result<(), SelfServiceError> {
        let view = self.inner.node.view();
        let account = link_owner(&view, session)?;
        let share = view.operational.shares.all().get(id);
        let share = share
            .filter(|share| share.account == account.name)
            .ok_or_else(not_found)?;
        let event = Event::ShareRevoked {
            share: share.id.clone(),
            requester: Requester {
                account: Some(share.account.clone()),
                peer: Some(session.peer),
                protocol: session.protocol(),
                ..Requester::default()
            },
            path: share.path.clone(),
        };
        let transaction = only(ShareOp::Revoke(share.id.clone()));
        Ok(self.commit_share(transaction, Some(event)).await?)
    }

    /// Counts one download or upload, if `share` has a limit. Only then does this need a quorum.
    ///
    /// # Errors
    /// Fails if the link has been used up or revoked on any node, or if that is unknown.
    pub async fn count_share_use(&self, share: &Share) -> Result<(), ShareCommitError> {
        match share.max_uses {
            Some(_) => self.commit_share(only(ShareOp::Use(share.id.clone())), None).await,
            None => Ok(()),
        }
    }

    /// Checks that `share` and its owner may be used on `service` from `client_ip` now. The caller must also
    /// [verify the password](Self::verify_share_password).
    pub fn authenticate_share(&self, share: &Share, service: &Name, client_ip: IpAddr) -> Result<Principal, AuthError> {
        self.check_key_lockout(share.account.as_str(), client_ip)?;
        self.check_staleness()?;
        let view = self.inner.node.view();
        let principal = Principal::local(share.account.clone(), Credential::Share(share.id.clone()));
        let context = self.auth_context(&view, service, client_ip);
        let account = context.check_principal(&principal)?;
        if locate(&view, &account, &share.path).as_ref() != Some(&share.location) {
            return Err(AuthError::ShareMoved);
        }
        Ok(principal)
    }

    /// Verifies the password of `share`, if it has one, with the delays and limits that apply to logins.
    pub async fn verify_share_password(
        &self,
        share: &Share,
        password: Zeroizing<String>,
        client_ip: IpAddr,
    ) -> Result<(), AuthError> {
        let Some(PasswordHash(hash)) = share.password.clone() else {
            return Ok(());
        };
        if password.is_empty() {
            return Err(AuthError::EmptyPassword);
        }
        let name = format!("{LOCKOUT_PREFIX}{}", share.id);
        self.check_passwords_accepted(&name, client_ip)?;
        let slot = self.inner.throttle.reserve_slot(&name, client_ip).await;
        let slot = slot.ok_or(AuthError::Busy)?;
        self.check_passwords_accepted(&name, client_ip)?;
        let (inner, delay) = (self.inner.clone(), self.delay(&name, client_ip));
        // Run in a separate task, so that the attempt is counted even if the client disconnects.
        let task = spawn(async move {
            let (_slot, throttle) = (slot, &inner.throttle);
            let fits = password.len() <= MAX_PASSWORD_BYTES;
            let bytes = Zeroizing::new(if fits { password.as_bytes().to_vec() } else { Vec::new() });
            let verified = inner.pool.verify(client_ip, bytes, hash).await;
            let error = match (throttle.lockout(&name, client_ip, AuthMethod::Password), verified) {
                (Some(Lockout::Immediate(error) | Lockout::AfterVerification(error)), _) => error,
                (None, VerifyResult::Busy) => return Err(AuthError::Busy),
                (None, VerifyResult::Mismatch) => AuthError::WrongPassword,
                (None, VerifyResult::Match) => return Ok(()),
            };
            throttle.record_failure(&name, client_ip).await;
            Err(error)
        });
        let result = task.await.unwrap_or(Err(AuthError::VerificationFailed));
        tokio::time::sleep(delay).await;
        result
    }

    async fn hash_share_password(&self, password: &str, client_ip: IpAddr) -> Result<PasswordHash, SelfServiceError> {
        if password.is_empty() || password.len() > MAX_PASSWORD_BYTES {
            let message = format!("The password must have 1 to {MAX_PASSWORD_BYTES} bytes");
            return Err(SelfServiceError::Invalid(message));
        }
        let hashed = self.inner.pool.hash(client_ip, Zeroizing::new(password.into())).await;
        let busy = || SelfServiceError::Unavailable("The server is busy. Try again".to_owned());
        hashed.and_then(Result::ok).ok_or_else(busy)
    }

    /// Resolves once `transaction` has been applied on this node. Records `event` even if the future is dropped.
    async fn commit_share(&self, transaction: Transaction, event: Option<Event>) -> Result<(), ShareCommitError> {
        let node = self.inner.node.clone();
        let task = argosy_util::task::spawn(async move {
            let proposal = node.propose(transaction).at_lower_bound();
            let committed = proposal.submit(SELF_SERVICE_TIMEOUT).await;
            let committed = committed.map_err(|error| ShareCommitError::Unavailable(error.to_string()))?;
            if let Outcome::Rejected(rejection) = committed.outcome {
                return Err(ShareCommitError::Rejected(Box::new(rejection)));
            }
            if let Some(event) = event {
                node.journal.record(event);
            }
            let applied = node.applied(committed.revision, SELF_SERVICE_TIMEOUT).await;
            applied.map_err(|error| ShareCommitError::Unavailable(error.to_string()))
        });
        task.await
            .map_err(|error| ShareCommitError::Unavailable(error.to_string()))?
    }
}

fn only(operation: ShareOp) -> Transaction {
    Transaction {
        operational: vec![OperationalOp::Share(operation)],
        ..Transaction::default()
    }
}
