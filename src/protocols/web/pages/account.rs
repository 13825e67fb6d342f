//! The account settings page: tabs for signing in, SSH keys, tokens, sessions and connection details.
//!
//! `credentials` handles the key and token forms, and `sessions` handles the session form. `argosy_auth` decides which
//! changes are allowed.

use std::sync::Arc;

use argosy_auth::self_service::{check_not_locked, key_fingerprint};
use argosy_auth::totp::TotpUser;
use argosy_auth::{OtherAccess, describe_effects};
use argosy_auth::{PasswordChangeError, PasswordChoice, SelfServiceError};
use argosy_model::catalog::AuthorizedKey;
use argosy_model::catalog::tables::shares::ShareSummary;
use argosy_model::catalog::{Account, CredentialKind, inherit};
use argosy_model::endpoints::{self, Endpoint};
use argosy_model::ids::Name;
use argosy_protocol_core::account_sessions::{AccountSession, AccountSessionList};
use askama::Template;
use http::StatusCode;
use http::request::Parts;
use hyper::body::Incoming;
use zeroize::Zeroizing;

use super::html::{Layout, display_name, render};
use super::{
    credentials, field, message_page, other_account_page, read_form, redirect, require_session, sessions, sign_in,
};
use crate::account_api;
use crate::auth::{self, LoginError};
use crate::connection::Connection;
use crate::response::{ErrorResponse, Response};
use crate::session_cache::SessionGuard;
use crate::uri::Query;
use crate::web_session::WebSession;

/// Confirmation messages, keyed by the value of `?done=`.
const SUCCESS_MESSAGES: [(&str, &str); 6] = [
    ("key", "SSH key added."),
    ("key-deleted", "SSH key deleted."),
    ("token-deleted", "Token deleted."),
    ("session", "Session signed out."),
    ("totp", "Two-step verification is on."),
    ("totp-deleted", "Two-step verification was turned off."),
];

/// A tab of the account page.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Tab {
    SignIn,
    Keys,
    Tokens,
    Sessions,
    Connection,
}

impl Tab {
    /// Returns the tab of the submitted form, of the confirmation in `?done=`, or that `?tab=` names.
    fn of(head: &Parts) -> Self {
        let query = Query::parse(head.uri.query()).unwrap_or_default();
        let tab = field(&query, "tab");
        let done = field(&query, "done");
        match head
            .uri
            .path()
            .split('/')
            .nth(2)
            .unwrap_or(if tab.is_empty() { &done } else { &tab })
        {
            "keys" | "key" | "key-deleted" => Self::Keys,
            "tokens" | "token-deleted" => Self::Tokens,
            "sessions" | "session" => Self::Sessions,
            "connection" => Self::Connection,
            _ => Self::SignIn,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::SignIn => "sign-in",
            Self::Keys => "keys",
            Self::Tokens => "tokens",
            Self::Sessions => "sessions",
            Self::Connection => "connection",
        }
    }
}

/// The message at the top of the account page.
pub(super) enum Notice<'a> {
    None,
    Success(&'a str),
    Error(&'a str),
    /// The only time that a token's secret is shown.
    NewToken {
        token: &'a Name,
        secret: &'a str,
    },
}

#[derive(Template)]
#[template(path = "account.html")]
struct AccountPage<'a> {
    layout: Layout<'a>,
    name: &'a Name,
    /// The identity provider of an external user, whose credentials cannot be changed here.
    provider: Option<&'a Name>,
    account: &'a Account,
    notice: Notice<'a>,
    /// The fields of a rejected form, which are shown again.
    submitted: &'a Query,
    tab: Tab,
    /// Present only on its tab, because it needs a request to every node.
    sessions: Option<AccountSessionList>,
    endpoints: Vec<Endpoint>,
    current: &'a WebSession,
    /// Whether adding a key or token requires the password.
    asks_for_password: bool,
    password_rules: String,
    /// The links that a change of the password ends.
    links: Vec<ShareSummary>,
    /// The number of unused recovery codes, or `None` if the user has no second factor.
    recovery_codes: Option<usize>,
}

impl AccountPage<'_> {
    /// Returns the keys that were added with the account's password, perhaps by a thief.
    fn own_keys(&self) -> Vec<&AuthorizedKey> {
        let keys = self.account.keys.iter();
        keys.filter(|key| self.account.is_self_added(key)).collect()
    }

    /// Returns the reason why the account cannot change this type of credential, if there is one.
    fn locked(&self, credential: CredentialKind) -> Option<SelfServiceError> {
        check_not_locked(self.account, credential).err()
    }

    /// Returns the submitted value of a form field, or `initial` if it was not submitted.
    fn value(&self, name: &str, initial: &str) -> String {
        String::from_utf8_lossy(self.submitted.get(name).unwrap_or(initial.as_bytes())).into_owned()
    }

    fn is_current(&self, session: &AccountSession) -> bool {
        session.web.is_some_and(|web| web.id == self.current.id)
    }
}

/// Context of an authenticated request to the account page.
pub(super) struct AccountContext<'a> {
    pub(super) connection: &'a Connection,
    pub(super) web_session: WebSession,
    pub(super) guard: Arc<SessionGuard>,
    tab: Tab,
    host: String,
}

impl<'a> AccountContext<'a> {
    /// Authenticates the request. On failure, returns the response to send instead.
    pub(super) async fn authenticate(connection: &'a Connection, head: &Parts) -> Result<Self, ErrorResponse> {
        let (web_session, guard) = require_session(connection, head).await?;
        if guard.session().principal.credential.temporary().is_some() {
            let text = "You signed in with a temporary password, which can’t be used to view or change the account.";
            return Err(Box::new(message_page(
                connection,
                StatusCode::FORBIDDEN,
                "Account settings unavailable",
                text,
            )));
        }
        Ok(Self {
            connection,
            web_session,
            guard,
            tab: Tab::of(head),
            host: super::requested_host(head),
        })
    }

    /// Authenticates a form submission and reads its fields. Rejects a form that was rendered for a different account.
    pub(super) async fn from_form(
        connection: &'a Connection,
        head: &Parts,
        body: &mut Incoming,
    ) -> Result<(Self, Query), ErrorResponse> {
        let context = Self::authenticate(connection, head).await?;
        let form = read_form(connection, body).await?;
        let current = context.guard.session().account();
        if form
            .get("account")
            .is_some_and(|expected| expected != current.as_str().as_bytes())
        {
            return Err(Box::new(other_account_page(connection, current)));
        }
        Ok((context, form))
    }

    /// Renders the account page, with the inputs filled in from `form`.
    pub(super) async fn render_page(&self, status: StatusCode, notice: Notice<'_>, form: &Query) -> Response {
        let name = self.guard.session().account();
        let view = (self.connection.service.node.views)();
        let Ok(account) = self.guard.session().effective_account(&view) else {
            return redirect("/sign-in");
        };

        let user = TotpUser::of(&self.guard.session().principal);
        let groups = inherit::group_names(&view, Some(account.clone()));
        let page = AccountPage {
            recovery_codes: user.enrollment(&view).map(|_| user.recovery_codes_left(&view)),
            layout: Layout::new(self.connection, Some(name)),
            name,
            provider: self.guard.session().provider(),
            account: &account.spec,
            notice,
            submitted: form,
            tab: self.tab,
            sessions: match self.tab {
                Tab::Sessions => Some(sessions::list(self).await),
                _ => None,
            },
            endpoints: endpoints::for_account(&view, name, &groups, &self.host),
            current: &self.web_session,
            asks_for_password: self.guard.session().principal.credential.has_password(),
            password_rules: inherit::password_rules(&view, &account.spec).describe(),
            links: crate::files::shares::list(self.connection, self.guard.session()).unwrap_or_default(),
        };

        render(&page, status)
    }

    fn other_access(&self) -> OtherAccess {
        let node = &self.connection.service.node;
        OtherAccess::of(&(node.views)(), self.guard.session().account(), node.clock.now())
    }

    /// Renders the page with a validation error.
    pub(super) async fn render_invalid(&self, message: &str, form: &Query) -> Response {
        self.render_page(StatusCode::UNPROCESSABLE_ENTITY, Notice::Error(message), form)
            .await
    }

    /// Renders the page with the reason why a change was rejected.
    pub(super) async fn render_error(&self, error: &SelfServiceError, form: &Query) -> Response {
        let (status, _) = account_api::error_status(error);
        self.render_page(status, Notice::Error(&format!("{error}.")), form)
            .await
    }
}

/// Handles `GET /account`.
pub(super) async fn get(connection: &Connection, head: &Parts) -> Response {
    let context = match AccountContext::authenticate(connection, head).await {
        Ok(context) => context,
        Err(response) => return *response,
    };
    let query = Query::parse(head.uri.query()).unwrap_or_default();
    let done = field(&query, "done");
    if done == "password" {
        let count = |name| field(&query, name).parse().unwrap_or(0);
        let revoked = OtherAccess {
            keys: count("keys"),
            tokens: count("tokens"),
            links: count("links"),
        };
        let text = format!(
            "Your password was changed. {}",
            describe_effects(revoked, context.other_access())
        );
        return context
            .render_page(StatusCode::OK, Notice::Success(&text), &Query::default())
            .await;
    }

    let message = SUCCESS_MESSAGES.iter().find(|(key, _)| *key == done);
    let notice = message.map_or(Notice::None, |(_, text)| Notice::Success(text));
    context.render_page(StatusCode::OK, notice, &Query::default()).await
}

/// The subject of a form on the account page.
pub(super) enum Form {
    Password,
    SecondFactor,
    Sessions,
    Credentials,
}

impl Form {
    /// Returns the form that is submitted to `path`.
    pub(super) fn at(path: &str) -> Option<Self> {
        match path.strip_prefix("/account")? {
            "" => Some(Self::Password),
            "/totp" | "/totp/recovery-codes" | "/totp/delete" => Some(Self::SecondFactor),
            "/sessions" => Some(Self::Sessions),
            "/keys" | "/keys/delete" | "/tokens" | "/tokens/delete" => Some(Self::Credentials),
            _ => None,
        }
    }
}

/// Authenticates and handles the submission of a form.
pub(super) async fn post(connection: &Connection, head: &Parts, body: &mut Incoming, form: Form) -> Response {
    let (context, fields) = match AccountContext::from_form(connection, head, body).await {
        Ok(parsed) => parsed,
        Err(response) => return *response,
    };
    let _busy = connection.mark_busy();
    match form {
        Form::Password => change_password(&context, &fields).await,
        Form::SecondFactor => super::second_factor::post_account(&context, head.uri.path(), &fields).await,
        Form::Sessions => sessions::end(&context, &fields).await,
        Form::Credentials => super::credentials::post(&context, head.uri.path(), &fields).await,
    }
}

/// Handles the password form. The current web session continues with the new password, and all others end.
async fn change_password(context: &AccountContext<'_>, form: &Query) -> Response {
    let connection = context.connection;
    let account = context.guard.session().account().clone();

    let new = Zeroizing::new(field(form, "new"));
    if *new != field(form, "confirmation") {
        let message = "The new passwords don’t match. Your password wasn’t changed.";
        return context.render_invalid(message, form).await;
    }

    let old = Zeroizing::new(field(form, "password"));
    let second_factor = context.guard.session().principal.second_factor;
    let choice = PasswordChoice {
        revokes_keys_and_tokens: form.get("keep_keys_and_tokens").is_none(),
        keeps_links: form.get("keep_links").is_some(),
    };
    let before = context.other_access();
    let principal = match auth::change_password(connection, account.as_str(), old, new, second_factor, choice).await {
        Ok(principal) => principal,
        Err(PasswordChangeError::Auth(error)) => {
            auth::record_failed_password(connection, account.as_str(), (&error).into());
            return context
                .render_invalid("The current password is incorrect. Your password wasn’t changed.", form)
                .await;
        }
        Err(PasswordChangeError::Policy(violations)) => {
            let violations = violations.join("; it ");
            let message = format!("The new password {violations}. Your password wasn’t changed.");
            return context.render_invalid(&message, form).await;
        }
        Err(PasswordChangeError::Unavailable(reason)) => {
            tracing::warn!(%account, reason, "failed to change a password");
            let text = "We couldn’t confirm that your password was changed. Try signing in with the new password.";
            return message_page(
                connection,
                StatusCode::SERVICE_UNAVAILABLE,
                "Password change not confirmed",
                text,
            );
        }
    };

    let OtherAccess { keys, tokens, links } = before.without(context.other_access());
    let next = format!("/account?done=password&keys={keys}&tokens={tokens}&links={links}");
    match sign_in::start_session(connection, &principal, "password", &next).await {
        Ok(response) => response,
        Err(LoginError::TooManySessions(_) | LoginError::Rejected(_)) => redirect("/sign-in"),
    }
}
