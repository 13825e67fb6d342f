//! The account's own page: its password, keys, tokens, and where it is signed in.
//!
//! Keys and tokens are left to `credentials`, sessions to `sessions`; what may be changed is judged by `auth`.

use std::sync::Arc;

use argosy_auth::self_service::{fingerprint_of, may_change_own};
use argosy_auth::{NotChanged, SelfServiceError};
use argosy_model::catalog::{Account, OwnCredential};
use argosy_model::ids::Name;
use argosy_service::account_sessions::{Everywhere, OwnSession};
use askama::Template;
use http::StatusCode;
use http::request::Parts;
use hyper::body::Incoming;
use zeroize::Zeroizing;

use super::html::{Layout, plain, render};
use super::{credentials, field, fields, other, said, sessions, sign_in, signed_in, to};
use crate::account_api;
use crate::auth::{self as proofs, Failed};
use crate::connection::Connection;
use crate::response::Response;
use crate::session_cache::SessionGuard;
use crate::uri::Query;
use crate::web_session::WebSession;

/// What is said after something was done, by the word in `?done=`.
const DONE: [(&str, &str); 5] = [
    (
        "password",
        "Your password was changed, and whoever was signed in with the old one is so no more. Keys and tokens are good \
         as before: delete those that you do not know.",
    ),
    ("key", "The key was added."),
    ("key-deleted", "The key was deleted."),
    ("token-deleted", "The token was deleted."),
    ("session", "The session was ended."),
];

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
    account: &'a Account,
    notice: Notice<'a>,
    /// The fields of a rejected form, which are shown again.
    sent: &'a Query,
    sessions: Everywhere,
    current: &'a WebSession,
}

impl AccountPage<'_> {
    /// Returns the reason why the account cannot change this type of credential, if there is one.
    fn locked(&self, credential: OwnCredential) -> Option<SelfServiceError> {
        may_change_own(self.account, credential).err()
    }

    /// Returns the submitted value of a form field, or `initial` if it was not submitted.
    fn value(&self, name: &str, initial: &str) -> String {
        String::from_utf8_lossy(self.sent.get(name).unwrap_or(initial.as_bytes())).into_owned()
    }

    fn is_current(&self, session: &OwnSession) -> bool {
        session.web.is_some_and(|web| web.id == self.current.id)
    }
}

/// Who asks for the page.
pub(super) struct Own<'a> {
    pub(super) connection: &'a Connection,
    pub(super) web: WebSession,
    pub(super) live: Arc<SessionGuard>,
}

impl<'a> Own<'a> {
    /// An error is what is shown instead.
    pub(super) async fn of(connection: &'a Connection, head: &Parts) -> Result<Self, Box<Response>> {
        let (web, live) = signed_in(connection, head).await?;
        Ok(Self { connection, web, live })
    }

    /// Who sends a form of the page, and its fields. The form says whose page it stood on.
    pub(super) async fn by_form(
        connection: &'a Connection,
        head: &Parts,
        body: Incoming,
    ) -> Result<(Self, Query), Box<Response>> {
        let own = Self::of(connection, head).await?;
        let sent = fields(connection, body).await?;
        let now = own.live.session().account();
        if sent.get("of").is_some_and(|of| of != now.as_str().as_bytes()) {
            return Err(Box::new(other(connection, now)));
        }
        Ok((own, sent))
    }

    /// Renders the account page, with the forms filled in from `sent`.
    pub(super) async fn page(&self, status: StatusCode, notice: Notice<'_>, sent: &Query) -> Response {
        let name = self.live.session().account();
        let view = (self.connection.service.node.views)();
        let Some(account) = view.accounts.get(name) else {
            return to("/sign-in");
        };
        let page = AccountPage {
            layout: Layout::new(self.connection, Some(name)),
            name,
            account: &account.spec,
            notice,
            sent,
            sessions: sessions::list(self).await,
            current: &self.web,
        };
        render(&page, status)
    }

    /// The page with what was wrong.
    pub(super) async fn wrong(&self, says: &str, sent: &Query) -> Response {
        self.page(StatusCode::UNPROCESSABLE_ENTITY, Notice::Error(says), sent)
            .await
    }

    /// The page with why something was not changed.
    pub(super) async fn refused(&self, refused: &SelfServiceError, sent: &Query) -> Response {
        let (status, _) = account_api::status(refused);
        self.page(status, Notice::Error(&format!("{refused}.")), sent).await
    }
}

/// GET.
pub(super) async fn page(connection: &Connection, head: &Parts) -> Response {
    let own = match Own::of(connection, head).await {
        Ok(own) => own,
        Err(answer) => return *answer,
    };
    let query = Query::parse(head.uri.query()).unwrap_or_default();
    let done = field(&query, "done");
    let message = DONE.iter().find(|(word, _)| *word == done);
    let notice = message.map_or(Notice::None, |(_, text)| Notice::Success(text));
    own.page(StatusCode::OK, notice, &Query::default()).await
}

/// POST: a new password for the old one. The web session goes on with the new one; all others end.
pub(super) async fn password(connection: &Connection, head: &Parts, body: Incoming) -> Response {
    let (own, sent) = match Own::by_form(connection, head, body).await {
        Ok(asked) => asked,
        Err(answer) => return *answer,
    };
    let _working = connection.work();
    let account = own.live.session().account().clone();
    let nothing = Query::default();
    let new = Zeroizing::new(field(&sent, "new"));
    if *new != field(&sent, "again") {
        let says = "The new password was not written twice alike. It was not changed.";
        return own.wrong(says, &nothing).await;
    }
    let old = Zeroizing::new(field(&sent, "password"));
    let principal = match proofs::change_password(connection, account.as_str(), old, new).await {
        Ok(principal) => principal,
        Err(NotChanged::Refused(refused)) => {
            proofs::refused(connection, account.as_str(), refused.to_string());
            return own
                .wrong("The current password is wrong. It was not changed.", &nothing)
                .await;
        }
        Err(NotChanged::Rules(complaints)) => {
            let complaints = complaints.join("; it ");
            let says = format!("The new password {complaints}. It was not changed.");
            return own.wrong(&says, &nothing).await;
        }
        Err(NotChanged::Unavailable(reason)) => {
            tracing::warn!(%account, reason, "a password was not changed");
            let text = "It is not known whether the password was changed. Try to sign in with the new one.";
            return said(connection, StatusCode::SERVICE_UNAVAILABLE, "Not known", text);
        }
    };
    match sign_in::begin(connection, &principal, "password", "/account?done=password").await {
        Ok(answer) => answer,
        Err(Failed::TooMany(_) | Failed::Because(_)) => to("/sign-in"),
    }
}
