//! Single-use links at which the owner of an account sets a credential: invitations and password resets.
//!
//! A token is the encoded account name, a dot and a secret.
//!
//! - The secret of an invitation is random. The account stores the token's hash until the link is used.
//! - The secret of a password reset is its expiry time and a MAC over that time and the account's revision. Requesting
//!   one writes nothing, so anonymous clients cannot displace the catalog's history.
//!
//! Using a link changes the account on the condition that its revision is still the same, so it succeeds at most once
//! in the cluster. It never starts a session.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use argosy_events::{Event, EventOutcome, ReasonCode};
use argosy_model::catalog::{Account, CredentialKind, Object, RequiredAuth, View, inherit};
use argosy_model::clock::UnixMillis;
use argosy_model::endpoints;
use argosy_model::ids::Name;
use argosy_session::{Credential, Principal};
use argosy_util::crypto::{RandomError, random};
use argosy_util::error::Message;
use argosy_util::task::{blocking, spawn};
use aws_lc_rs::{constant_time, hmac};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use futures_util::future::BoxFuture;
use tokio::sync::Semaphore;
use zeroize::Zeroizing;

use super::limits::{
    MAX_PENDING_RESET_LINKS, MAX_RESET_ACCOUNTS_PER_EMAIL, MAX_RESET_LINKS_PER_ACCOUNT, MAX_RESET_REQUESTS_PER_ADDRESS,
    RESET_LINK_MINUTES,
};
use super::owner_mail::OwnerNotice;
use super::password_change::current_credential;
use super::reason::Reason;
use super::self_service::{HourlyCounts, append_key, key_fingerprint};
use super::totp::TotpUser;
use super::{
    AccountWriteError, AuthError, Authenticator, CredentialChange, NewKey, PasswordChangeError, SelfServiceError,
    password_policy, sanitize_for_log,
};

/// The path of the web client's page that a link opens. The token is in the query parameter `token`.
pub const PATH: &str = "/set-credentials";

/// A plain-text message to the owner of an account.
pub struct AccountMail {
    /// The tenant towards whose limit it counts.
    pub tenant: Option<Name>,
    /// The recipient's address.
    pub to: String,
    /// The subject.
    pub subject: String,
    /// The body, which contains a secret.
    pub body: String,
}

/// Returns a person's message as a quoted paragraph, so that it cannot pass for our own text. Empty text stays empty.
pub fn quote(message: &str) -> String {
    let lines = String::from_iter(
        message
            .trim()
            .lines()
            .map(|line| format!("> {}\n", argosy_util::text::visible(line))),
    );
    if lines.is_empty() { lines } else { lines + "\n" }
}

/// Sends a message through the SMTP server of the settings.
pub type AccountMailer = Box<dyn Fn(AccountMail) -> BoxFuture<'static, Result<(), Reason>> + Send + Sync>;

/// A node's state for password resets.
pub(super) struct PasswordResets {
    by_address: HourlyCounts<IpAddr>,
    by_account: HourlyCounts<Name>,
    pending: Semaphore,
}

/// The connection on which a link is requested or used.
#[derive(Debug, Clone)]
pub struct LinkClient {
    /// The service that accepted the connection.
    pub service: Name,
    /// The client's address.
    pub peer: SocketAddr,
    /// The protocol name, for the journal.
    pub protocol: &'static str,
}

/// A valid link.
pub struct Link {
    /// The account as it was when the link was checked.
    pub account: Arc<Object<Account>>,
    /// Whether the link is an invitation instead of a password reset.
    pub is_invitation: bool,
    /// Whether the account has a second factor, whose code is then required.
    pub needs_code: bool,
    /// What the account and its groups require for a login.
    required_auth: RequiredAuth,
}

impl Link {
    /// Returns whether the link can set the password.
    pub fn offers_password(&self) -> bool {
        may_set(&self.account.spec, self.required_auth, CredentialKind::Password)
    }

    /// Returns whether the link can add an SSH key.
    pub fn offers_key(&self) -> bool {
        self.is_invitation && may_set(&self.account.spec, self.required_auth, CredentialKind::Keys)
    }

    /// Returns whether a password and a key must both be given.
    pub fn needs_both(&self) -> bool {
        self.required_auth == RequiredAuth::PasswordAndKey && self.offers_password() && self.offers_key()
    }
}

/// What a user enters at a link. An empty field was not filled in.
pub struct LinkInput {
    /// The new password.
    pub password: Zeroizing<String>,
    /// An SSH public key.
    pub key: String,
    /// A one-time code or recovery code.
    pub code: Zeroizing<String>,
}

/// Returns whether a link may set a password or add a key: the account accepts that credential, and it is not locked.
pub fn may_set(account: &Account, required_auth: RequiredAuth, credential: CredentialKind) -> bool {
    let is_ignored = matches!(
        (credential, required_auth),
        (CredentialKind::Password, RequiredAuth::Key) | (CredentialKind::Keys, RequiredAuth::Password)
    );
    !is_ignored && !account.locked_credentials.contains(&credential)
}

/// Generates the token of an invitation.
///
/// # Errors
/// Fails if the random number generator fails.
pub fn new_invitation_token(account: &Name) -> Result<String, RandomError> {
    Ok(encode_token(account, &URL_SAFE_NO_PAD.encode(random::<32>()?)))
}

fn encode_token(account: &Name, secret: &str) -> String {
    format!("{}.{secret}", URL_SAFE_NO_PAD.encode(account.as_str()))
}

impl PasswordResets {
    pub(super) fn new() -> Self {
        Self {
            by_address: HourlyCounts::new(MAX_RESET_REQUESTS_PER_ADDRESS),
            by_account: HourlyCounts::new(MAX_RESET_LINKS_PER_ACCOUNT),
            pending: Semaphore::new(MAX_PENDING_RESET_LINKS),
        }
    }
}

impl Authenticator {
    /// Sends `mail` once, without retrying.
    pub async fn send_mail(&self, mail: AccountMail) -> Result<(), Reason> {
        (self.inner.mailer)(mail).await
    }

    fn reset_token(&self, account: &Object<Account>, expires_at: i64) -> Option<String> {
        let key = self.inner.node.derive(b"password reset link 1")?;
        let key = hmac::Key::new(hmac::HMAC_SHA256, &key[..]);
        // Revisions are used again after a restore from a backup, so the password and the address are included.
        let password = &account.spec.password.as_ref()?.0;
        let email = account.spec.email.as_ref()?;
        let signed = format!(
            "{}\0{}\0{expires_at}\0{password}\0{email}",
            account.name, account.revision
        );
        let mac = URL_SAFE_NO_PAD.encode(hmac::sign(&key, signed.as_bytes()));
        Some(encode_token(&account.name, &format!("{expires_at}.{mac}")))
    }

    /// Starts sending a reset link to the accounts that have `login` as their name or e-mail address. Returns `false` if
    /// the client's `network` has made too many requests.
    ///
    /// The account is looked up in a separate task, so neither the result nor its timing depends on the account.
    pub fn request_password_reset(&self, login: String, client: LinkClient, network: IpAddr) -> bool {
        let is_exempt = self
            .throttle
            .is_allowlisted(&self.inner.node.view().settings(), client.peer.ip());
        let requests = &self.inner.password_resets[self.ingress()].by_address;
        if !is_exempt && !requests.try_count(&network, self.inner.node.clock.now()) {
            return false;
        }

        let this = self.clone();
        spawn(async move {
            let mut usernames = this.accounts_with_email(&login).await;
            let is_name = this.inner.node.view().account(&login).is_some();
            if usernames.is_empty() || is_name && !usernames.contains(&login) {
                usernames.push(login);
            }

            for username in usernames {
                let id = this.inner.node.view().account(&username).map(|account| account.id);
                let outcome = match this.send_reset_link(&username, &client).await {
                    Ok(()) => EventOutcome::Success,
                    Err(reason) => EventOutcome::Failed(reason.code, reason.text),
                };
                this.inner.node.journal.record_for(
                    id,
                    Event::PasswordResetRequested {
                        account: sanitize_for_log(&username),
                        peer: client.peer,
                        service: client.service.clone(),
                        outcome,
                    },
                );
            }
        });

        true
    }

    /// Returns the names of the first accounts that have a password and the e-mail address `address`.
    async fn accounts_with_email(&self, address: &str) -> Vec<String> {
        if !address.contains('@') {
            return Vec::new();
        }

        // The search reads every account, so it counts as a pending link.
        let Ok(_permit) = self.inner.password_resets[self.ingress()].pending.try_acquire() else {
            return Vec::new();
        };

        let view = self.inner.node.view();
        let address = address.to_owned();
        let search = blocking(move || {
            let accounts = view.accounts.with_email(&address);
            let accounts = accounts.filter(|account| account.spec.password.is_some());
            let names = accounts.map(|account| account.name.to_string());
            Vec::from_iter(names.take(MAX_RESET_ACCOUNTS_PER_EMAIL))
        });
        search.await.unwrap_or_default()
    }

    async fn send_reset_link(&self, username: &str, client: &LinkClient) -> Result<(), Reason> {
        let resets = &self.inner.password_resets[self.ingress()];
        let view = self.inner.node.view();
        let now = self.inner.node.clock.now();

        let account = view.account(username);
        let account = account.ok_or_else(|| Reason::from(&AuthError::UnknownAccount))?;
        let to = self.reset_address(&view, &account, client)?;

        let _permit = resets
            .pending
            .try_acquire()
            .map_err(|_| Reason::new(ReasonCode::Busy, "too many messages are waiting for the SMTP server"))?;
        if !resets.by_account.try_count(&account.name, now) {
            let text = format!("the account was already sent {MAX_RESET_LINKS_PER_ACCOUNT} links within an hour");
            return Err(Reason::new(ReasonCode::Limit, text));
        }

        let groups = inherit::group_names(&view, Some(account.clone()));
        let own = view.services.get(&client.service).map(|service| &service.spec);
        let service = own
            .filter(|service| service.kind.is_tls())
            .or_else(|| endpoints::web_service(&view, &account.name, &groups));
        let url = service.and_then(|service| endpoints::web_url(&view, service));
        let token = self.reset_token(&account, now.0.saturating_add(RESET_LINK_MINUTES * 60_000));
        let (Some(url), Some(token)) = (url, token) else {
            return Err(Reason::new(ReasonCode::Unavailable, "this node cannot create a link"));
        };

        let body = format!(
            "Someone asked to reset the password of your file transfer account \"{}\".\n\n\
             To choose a new password, open this link. It works once, for {RESET_LINK_MINUTES} minutes.\n\n\
             {url}{PATH}?token={token}\n\n\
             If you did not ask for this, ignore this message. Your password has not changed.\n",
            account.name
        );

        let subject = "Reset your password".to_owned();
        let tenant = account.spec.tenant.as_deref().cloned();
        self.send_mail(AccountMail {
            tenant,
            to,
            subject,
            body,
        })
        .await
    }

    /// Returns the account's e-mail address if `client` may reset its password.
    fn reset_address(&self, view: &View, account: &Object<Account>, client: &LinkClient) -> Result<String, Reason> {
        let context = self.auth_context(view, &client.service, client.peer.ip());
        let allowed = self
            .check_staleness()
            .and_then(|()| context.check_login_allowed(account));
        allowed.map_err(|error| Reason::from(&error))?;

        let text = match &account.spec.email {
            _ if !view.settings().mail.password_reset => "password reset is turned off",
            _ if account.spec.password.is_none() => "the account has no password",
            _ if !may_set(
                &account.spec,
                inherit::required_auth(view, &account.spec),
                CredentialKind::Password,
            ) =>
            {
                "the account may not set its password"
            }
            // A link cannot ask a RADIUS server, which may need the forgotten password.
            _ if crate::totp::has_provider_rule(view, &account.spec) => {
                "the account's second factor is a RADIUS server"
            }
            None => "the account has no e-mail address",
            Some(email) => return Ok(email.clone()),
        };
        Err(Reason::new(ReasonCode::MethodNotAllowed, text))
    }

    /// Checks a token without using it up. Returns `None` if it is unknown, used or expired.
    pub fn open_link(&self, token: &str, client: &LinkClient) -> Option<Link> {
        let view = self.inner.node.view();
        let now = self.inner.node.clock.now();

        let (name, secret) = token.split_once('.')?;
        let account = view.account(std::str::from_utf8(&URL_SAFE_NO_PAD.decode(name).ok()?).ok()?)?;
        let spec = &account.spec;

        let expires_at = match secret.split_once('.') {
            Some((expires_at, _)) => {
                let expires_at = expires_at.parse().ok()?;
                let expected = self.reset_token(&account, expires_at)?;
                constant_time::verify_slices_are_equal(expected.as_bytes(), token.as_bytes()).ok()?;
                self.reset_address(&view, &account, client).ok()?;
                UnixMillis(expires_at)
            }
            // The account's networks do not apply, because they often name only the partner's servers.
            None => {
                let invitation = spec.invitation.as_ref();
                invitation
                    .filter(|stored| stored.token_hash == argosy_util::crypto::sha256(token.as_bytes()))?
                    .expires_at
            }
        };

        let is_valid =
            now < expires_at && view.is_account_enabled(spec) && spec.expires_at.is_none_or(|expiry| now < expiry);
        is_valid.then(|| Link {
            is_invitation: !secret.contains('.'),
            required_auth: inherit::required_auth(&view, &account.spec),
            needs_code: TotpUser::of(&code_owner(&account)).enrollment(&view).is_some(),
            account: account.clone(),
        })
    }

    /// Sets the credentials in `input` and uses the link up. Sessions that used the old password end on every node,
    /// and the keys, tokens and share links that the account has created are revoked with it. If there was an old password,
    /// returns the sentences that say so.
    ///
    /// # Errors
    /// Returns [`SelfServiceError::NotFound`] if the account has changed since the link was opened.
    pub async fn use_link(
        &self,
        link: &Link,
        input: LinkInput,
        client: &LinkClient,
    ) -> Result<Option<String>, SelfServiceError> {
        let account = &link.account;
        let sets_password = link.offers_password() && !input.password.is_empty();
        let adds_key = link.offers_key() && !input.key.trim().is_empty();

        let invalid = |message: &str| Err(SelfServiceError::Invalid(message.into()));
        if link.needs_both() && !(sets_password && adds_key) {
            return invalid("This account needs both a password and an SSH key");
        } else if !sets_password && !adds_key {
            return invalid("Enter a password or an SSH public key");
        }

        let mut change = CredentialChange {
            keeps_links: false,
            account: account.name.clone(),
            spec: Account {
                invitation: None,
                ..account.spec.clone()
            },
            revision: account.revision,
            peer: client.peer,
            protocol: client.protocol,
            action: if link.is_invitation {
                "invitation-accepted"
            } else {
                "password-reset"
            },
            subject: String::new(),
        };

        if sets_password && account.spec.password.is_some() {
            change.spec.revoke_created(&account.spec);
        }

        if adds_key {
            let key = self.parse_new_key(NewKey {
                line: input.key,
                comment: None,
                expires_at: None,
            })?;
            append_key(&mut change.spec, &key)?;
            change.subject = key_fingerprint(&key);
        }

        // A weak password must not cost a one-time code. Earlier passwords are compared only after the code.
        let policy = inherit::password_rules(&self.inner.node.view(), &account.spec);
        let violations = password_policy::violations(&policy, &input.password, account.name.as_str());
        if sets_password && !violations.is_empty() {
            return Err(policy_error(&violations));
        }

        if link.needs_code
            && self
                .verify_code(code_owner(account), input.code, client.peer)
                .await
                .is_err()
        {
            let message = Message::hinted(
                "The code is incorrect or couldn’t be checked",
                "try again with a new code",
            );
            return Err(SelfServiceError::Forbidden(message));
        }

        self.count_self_service_change(&account.name)?;
        if sets_password {
            let client_ip = client.peer.ip();
            match self
                .check_new_password(account, &policy, &input.password, client_ip)
                .await
            {
                Ok(()) => {}
                Err(PasswordChangeError::Policy(violations)) => return Err(policy_error(&violations)),
                Err(_) => return Err(unavailable()),
            }

            let bytes = Zeroizing::new(input.password.as_bytes().to_vec());
            let hash = self
                .inner
                .pool
                .hash(self.ingress(), client_ip, bytes)
                .await
                .ok_or_else(unavailable)?;
            let previous = account.spec.password.as_ref();
            let now = self.inner.node.clock.now();
            change.spec.password = Some(hash.map_err(|error| policy_error(&[error.to_string()]))?);
            change.spec.password_state = account
                .spec
                .password_state
                .after_change(previous, now, policy.history_count);
        }

        let replaces_password = sets_password && account.spec.password.is_some();
        let effects = replaces_password
            .then(|| self.password_effects(&self.inner.node.view(), &account.name, &change.spec, false));
        let notice = match &effects {
            Some(effects) => OwnerNotice::PasswordReset(effects.clone()),
            None => OwnerNotice::InvitationAccepted,
        };
        self.write_change(change, Some(&notice))
            .await
            .map(|()| effects)
            .map_err(|error| match error {
                AccountWriteError::Stale => {
                    SelfServiceError::NotFound(Message::hinted("The account has just changed", "open the link again"))
                }
                AccountWriteError::Rejected(_) | AccountWriteError::Unknown(_) => unavailable(),
            })
    }
}

/// Returns a principal that serves only to find and verify the account's second factor.
fn code_owner(account: &Object<Account>) -> Principal {
    let credential = current_credential(account).unwrap_or(Credential::Password { hash_digest: [0; 32] });
    Principal::local(account.name.clone(), credential)
}

fn policy_error(violations: &[String]) -> SelfServiceError {
    SelfServiceError::Invalid(Message::new(format!("The new password {}", violations.join("; it "))))
}

fn unavailable() -> SelfServiceError {
    SelfServiceError::Unavailable(Message::hinted(
        "The change couldn’t be confirmed",
        "try again in a moment",
    ))
}
