//! Creates and revokes share links, and authenticates the people who hold one.
//!
//! A holder gets a session of the link's owner, which the link's scope restricts. The owner's current permissions,
//! restrictions and quotas therefore apply, and the session ends when the link is revoked.

mod notices;
mod recipients;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use argosy_events::{Event, Requester};
use argosy_model::access::Access;
use argosy_model::catalog::codec::encoded_len;
use argosy_model::catalog::limits::{MAX_MESSAGE_CHARS, MAX_SHARE_BYTES};
use argosy_model::catalog::tables::shares::{
    EndedShare, FolderContents, Share, ShareActivity, ShareOp, SharePolicy, ShareTarget,
};
use argosy_model::catalog::{
    Account, Object, OperationalOp, Outcome, PasswordHash, Precondition, Rejection, StoragePath, Transaction, View,
    Violation,
};
use argosy_model::clock::UnixMillis;
use argosy_model::identity::AccountId;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_model::units::TimeSpan;
use argosy_session::{Credential, Principal, Session};
use argosy_util::crypto::sha256;
use argosy_util::error::{Explain, Message};
use argosy_util::task::spawn;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use parking_lot::Mutex;
use zeroize::Zeroizing;

use self::recipients::MailLimits;
pub use self::recipients::{Challenge, parse_recipients};
use crate::limits::{
    DEFAULT_SHARE_LIFETIME, MAX_NEW_SHARES, MAX_PASSWORD_BYTES, MAX_SHARE_MAILS, SELF_SERVICE_TIMEOUT,
    SHARE_COUNT_DELAY,
};
use crate::lockout::throttle::{AuthMethod, Lockout};
use crate::pool::VerifyResult;
use crate::self_service::HourlyCounts;
use crate::{AuthError, Authenticator, SelfServiceError};

/// Maximum number of files in the [`FolderContents`] of one account's unexpired links.
const MAX_LISTED_FILES: usize = 100_000;

/// Starts the name under which the wrong passwords for a link are counted. No account's name contains a slash.
pub(crate) const LOCKOUT_PREFIX: &str = "Share/";

/// What a node counts about links.
pub(crate) struct ShareState {
    created: HourlyCounts<AccountId>,
    /// The uses of links without a limit that have not been committed yet.
    uses: Mutex<BTreeMap<Name, u32>>,
    mail: MailLimits,
    /// The first downloads that are being committed.
    downloads: Mutex<BTreeSet<notices::Download>>,
    /// The mails that have told an account of a download or an upload.
    notices: HourlyCounts<AccountId>,
}

impl ShareState {
    pub(crate) fn new() -> Self {
        Self {
            created: HourlyCounts::new(MAX_NEW_SHARES),
            uses: Mutex::default(),
            mail: MailLimits::new(),
            downloads: Mutex::default(),
            notices: HourlyCounts::new(MAX_SHARE_MAILS),
        }
    }
}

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
                Rejection::Invalid(violation) => Self::Invalid(violation.explain()),
                _ => Self::Unavailable(Message::hinted(
                    "The account was modified at the same time",
                    "try again",
                )),
            },
            ShareCommitError::Unavailable(reason) => {
                tracing::warn!(reason, "failed to change a share link");
                Self::Unavailable(Message::hinted(
                    "The cluster is not responding",
                    "check your links and try again",
                ))
            }
        }
    }
}

fn not_found() -> SelfServiceError {
    SelfServiceError::NotFound("This link does not exist or has already been revoked".into())
}

/// A request to create a link. The caller has checked that the account can access `path`.
pub struct NewShare {
    /// The file or folder, or the folder that contains all files of `target`.
    pub path: VirtualPath,
    /// What the holder can do.
    pub target: ShareTarget,
    /// What a link to a folder covers, unless it includes later files.
    pub contents: Option<FolderContents>,
    /// How long the link is valid. The default is 7 days or the account's maximum, if that is less.
    pub lifetime: Option<TimeSpan>,
    /// The password that the holder must enter.
    pub password: Option<Zeroizing<String>>,
    /// Maximum number of uploads, or of downloads of each file.
    pub max_uses: Option<u32>,
    /// Shown on the link's page and in its mail.
    pub message: String,
    /// The addresses to which the caller will [send the link](Authenticator::send_share).
    pub recipients: Vec<String>,
    /// Whether only the recipients can use the link.
    pub restricted: bool,
}

/// Returns the account whose links `session` may list, create and revoke.
///
/// # Errors
/// Fails for a token or temporary credential, which a link could outlive.
pub fn link_owner(view: &View, session: &Session) -> Result<Arc<Object<Account>>, SelfServiceError> {
    let credential = &session.principal.credential;
    if credential.token_hash().is_some() || credential.temporary().is_some() || session.is_visitor() {
        return Err(SelfServiceError::Forbidden(Message::hinted(
            "Links cannot be managed with a token or temporary credential",
            "use the account's own password",
        )));
    }
    session
        .effective_account(view)
        .map_err(|_| SelfServiceError::Forbidden(Message::hinted("Your session has expired", "sign in again")))
}

/// Iterates over the links of the session's user, without those of an earlier external user who had the same name.
pub fn owned_by<'a>(view: &'a View, session: &Session) -> impl Iterator<Item = &'a Arc<Share>> + use<'a> {
    let subject = session.identity().map(|identity| identity.subject.clone());
    view.operational
        .shares
        .of_account(&session.principal.id())
        .filter(move |share| share.external.as_ref().map(|identity| &identity.subject) == subject.as_ref())
}

/// Like [`owned_by`], for the links that have ended.
pub fn ended_links<'a>(view: &'a View, session: &Session) -> impl Iterator<Item = &'a Arc<EndedShare>> + use<'a> {
    let subject = session.identity().map(|identity| identity.subject.clone());
    let ended = view.operational.shares.ended_of(&session.principal.id());
    ended.filter(move |ended| ended.share.external.as_ref().map(|identity| &identity.subject) == subject.as_ref())
}

/// Returns the links that `account`, which is that of `session`, may create.
///
/// Only a directory with a service account tells us that a user has left, so the links of other external users are short-lived.
pub fn policy(view: &View, session: &Session, account: &Account) -> SharePolicy {
    let mut policy = SharePolicy::of(view, account);
    let provider = session.provider().and_then(|name| view.identity_providers.get(name));
    if provider.is_some_and(|provider| !provider.spec.can_look_up()) {
        policy.max_lifetime = policy.max_lifetime.min(DEFAULT_SHARE_LIFETIME);
    }
    policy
}

/// Returns the link that has `token`, whether or not it is still valid.
pub fn find(view: &View, token: &str) -> Option<Arc<Share>> {
    let hash = sha256(token.as_bytes());
    let share = view.operational.shares.all().get(&Share::id_of(&hash)?)?;
    (share.token_hash == hash).then(|| share.clone())
}

/// Returns where `path` leads for `account`, unless a file of `target` is in another mount.
fn locate(
    view: &Arc<View>,
    account: &Arc<Object<Account>>,
    path: &VirtualPath,
    target: &ShareTarget,
) -> Option<StoragePath> {
    let access = Access::new(view.clone(), account.clone());
    let mount = access.mount_of(path)?;
    for file in target.files() {
        if access.mount_of(&file.path)?.path != mount.path {
            return None;
        }
    }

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
        let view = self.inner.node.view();
        let now = self.inner.node.clock.now();

        let account = link_owner(&view, session)?;
        let session_expired =
            |_| SelfServiceError::Forbidden(Message::hinted("Your session has expired", "sign in again"));
        self.validate_new_session(session, node).map_err(session_expired)?;

        let policy = policy(&view, session, &account.spec);
        if !policy.allows(&new.target) {
            let message = Message::hinted(
                format!("You may not create {} links", new.target.kind()),
                "ask an administrator",
            );
            return Err(SelfServiceError::Forbidden(message));
        }

        // The nodes of 0.1.0 cannot store such a link.
        if new.contents.is_some() && self.inner.node.feature_level() < 2 {
            let message = Message::hinted(
                "This server is being upgraded",
                "include later files, or try again later",
            );
            return Err(SelfServiceError::Unavailable(message));
        }

        let unexpired = owned_by(&view, session).filter(|share| now < share.expires_at);
        let listed: usize = unexpired
            .map(|share| share.contents.as_ref().map_or(0, FolderContents::file_count))
            .sum();
        if new
            .contents
            .as_ref()
            .is_some_and(|contents| listed + contents.file_count() > MAX_LISTED_FILES)
        {
            let message = Message::hinted(
                format!("Your links to folders would cover more than {MAX_LISTED_FILES} files"),
                "revoke one of them",
            );
            return Err(SelfServiceError::Invalid(message));
        }

        let max = policy.max_lifetime;
        let lifetime = new.lifetime.unwrap_or(DEFAULT_SHARE_LIFETIME.min(max));
        if lifetime.0.is_zero() || lifetime > max {
            let message = format!("The lifetime must be more than 0s and at most {max}");
            return Err(SelfServiceError::Invalid(Message::new(message)));
        }

        let location = locate(&view, &account, &new.path, &new.target);
        let location =
            location.ok_or_else(|| SelfServiceError::Invalid("A link must stay within one storage location".into()))?;

        if new.message.chars().count() > MAX_MESSAGE_CHARS {
            return Err(SelfServiceError::Invalid(Message::new(format!(
                "The message can have at most {MAX_MESSAGE_CHARS} characters"
            ))));
        }

        self.admit_recipients(&session.principal.id(), &new)?;
        if !self.inner.shares.created.try_count(&session.principal.id(), now) {
            let message = Message::hinted(
                format!("You have reached the limit of {MAX_NEW_SHARES} new links per hour"),
                "try again later",
            );
            return Err(SelfServiceError::RateLimited(message));
        }

        let random = argosy_util::crypto::random::<24>()
            .map_err(|error| SelfServiceError::Unavailable(Message::new(error.to_string())))?;
        let token = Zeroizing::new(URL_SAFE_NO_PAD.encode(random));
        let token_hash = sha256(token.as_bytes());

        let share = Share {
            id: Share::id_of(&token_hash).ok_or_else(not_found)?,
            token_hash,
            account: account.name.clone(),
            external: session.identity().as_deref().cloned(),
            message: new.message,
            recipients: new.recipients,
            restricted: new.restricted,
            path: new.path,
            location,
            target: new.target,
            contents: new.contents,
            password: match new.password {
                Some(password) => Some(self.hash_share_password(&password, session.peer.ip()).await?),
                None => None,
            },
            created_at: now,
            expires_at: UnixMillis(now.0.saturating_add(lifetime.signed_millis())),
            max_uses: new.max_uses,
            uses: 0,
            downloaded_at: None,
            activity: (self.inner.node.feature_level() >= 2).then(ShareActivity::default),
        };

        if encoded_len(&share) - encoded_len(&share.contents) > MAX_SHARE_BYTES {
            return Err(SelfServiceError::Invalid(Message::hinted(
                "The paths, the message and the recipients are too long for one link",
                "send fewer files, or their folder",
            )));
        }

        let files = share.target.files().iter();
        let files = files.map(|file| String::from_utf8_lossy(file.path.as_bytes()).into_owned());
        let event = Event::ShareCreated {
            share: share.id.clone(),
            provider: share.owner().provider,
            account: share.account.clone(),
            peer: session.peer,
            kind: share.target.kind(),
            path: share.path.clone(),
            files: files.collect(),
            expires_at: share.expires_at,
            max_uses: share.max_uses,
            has_password: share.password.is_some(),
        };

        let mut transaction = only(ShareOp::Create(Box::new(share.clone())));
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
        link_owner(&view, session)?;
        let share = owned_by(&view, session)
            .find(|share| share.id.as_str() == id)
            .ok_or_else(not_found)?;
        let event = Event::ShareRevoked {
            share: share.id.clone(),
            provider: share.owner().provider,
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

    /// Counts one download of `file`, or else an archive or an upload. This waits for a quorum only if `share` has a limit.
    ///
    /// # Errors
    /// Fails if the link has been used up or revoked on any node, or if that is unknown.
    pub async fn count_share_use(&self, share: &Share, file: Option<&VirtualPath>) -> Result<(), ShareCommitError> {
        if share.max_uses.is_some() {
            let operation = match file {
                Some(path) if share.activity.is_some() => ShareOp::UseFile(share.id.clone(), path.clone()),
                _ => ShareOp::Use(share.id.clone()),
            };
            return self.commit_share(only(operation), None).await;
        }
        let this = self.clone();
        let mut uses = self.inner.shares.uses.lock();
        if uses.is_empty() {
            spawn(async move {
                tokio::time::sleep(SHARE_COUNT_DELAY).await;
                let counts = Vec::from_iter(std::mem::take(&mut *this.inner.shares.uses.lock()));
                if let Err(error) = this.commit_share(only(ShareOp::Count(counts)), None).await {
                    tracing::debug!(%error, "failed to count the uses of share links");
                }
            });
        }
        *uses.entry(share.id.clone()).or_default() += 1;
        Ok(())
    }

    /// Checks that `share` and its owner may be used on `service` from `client_ip` now. The caller must also
    /// [verify the password](Self::verify_share_password).
    pub async fn authenticate_share(
        &self,
        share: &Share,
        service: &Name,
        client_ip: IpAddr,
    ) -> Result<Principal, AuthError> {
        self.check_key_lockout(share.account.as_str(), client_ip)?;
        self.check_staleness()?;
        let credential = Credential::Share(share.id.clone());
        let principal = match &share.external {
            Some(identity) => Principal::external(Box::pin(self.recheck(identity)).await?, credential),
            None => Principal::local(share.account.clone(), credential),
        };
        let view = self.inner.node.view();
        let context = self.auth_context(&view, service, client_ip);
        let account = context.check_principal(&principal)?;
        if locate(&view, &account, &share.path, &share.target).as_ref() != Some(&share.location) {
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
        let slot = self.throttle.reserve_slot(&name, client_ip).await;
        let slot = slot.ok_or(AuthError::Busy)?;
        self.check_passwords_accepted(&name, client_ip)?;

        let inner = self.inner.clone();
        let throttle = self.throttle.clone();
        let delay = self.delay(&name, client_ip);
        // Run in a separate task, so that the attempt is counted even if the client disconnects.
        let task = spawn(async move {
            let _slot = slot;
            let fits = password.len() <= MAX_PASSWORD_BYTES;
            let bytes = Zeroizing::new(if fits { password.as_bytes().to_vec() } else { Vec::new() });
            let verified = inner.pool.verify(throttle.ingress, client_ip, bytes, hash).await;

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
            return Err(SelfServiceError::Invalid(Message::new(message)));
        }
        let hashed = self
            .inner
            .pool
            .hash(self.ingress(), client_ip, Zeroizing::new(password.into()))
            .await;
        let busy = || SelfServiceError::Unavailable(Message::hinted("The server is busy", "try again"));
        hashed.and_then(Result::ok).ok_or_else(busy)
    }

    /// Resolves once `transaction` has been applied on this node. Records `event` even if the future is dropped.
    async fn commit_share(&self, transaction: Transaction, event: Option<Event>) -> Result<(), ShareCommitError> {
        let node = self.inner.node.clone();
        let owner = event
            .as_ref()
            .and_then(|event| argosy_events::Attribution::new(event, &node.view()).account_id);
        let task = argosy_util::task::spawn(async move {
            let proposal = node.propose(transaction).at_lower_bound();
            let committed = proposal.submit(SELF_SERVICE_TIMEOUT).await;
            let committed = committed.map_err(|error| ShareCommitError::Unavailable(error.to_string()))?;
            if let Outcome::Rejected(rejection) = committed.outcome {
                return Err(ShareCommitError::Rejected(Box::new(rejection)));
            }
            if let Some(event) = event {
                node.journal.record_for(owner, event);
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
