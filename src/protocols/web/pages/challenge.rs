//! The page that asks the question of a RADIUS server.
//!
//! The form has a sealed `Ticket`, so the response can arrive at any node.

use argosy_auth::reason::{Reason, ReasonCode};
use argosy_auth::{AuthError, PendingLogin, Prompt};
use argosy_model::clock::UnixMillis;
use argosy_net::sealed;
use askama::Template;
use http::StatusCode;
use hyper::body::Incoming;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::html::{Layout, display_name, render};
use super::sign_in::{self, SignIn, SignInForm};
use super::{field, read_form};
use crate::auth::{self, LoginError};
use crate::connection::Connection;
use crate::limits::TICKET_LIFETIME_MILLIS;
use crate::response::Response;
use crate::web_session::WebSession;

/// The name of the authentication method in events.
const METHOD: &str = "challenge";

#[derive(Serialize, Deserialize)]
struct Ticket {
    prompt: Prompt,
    /// The other credentials, if the prompt belongs to the second factor.
    session: Option<WebSession>,
    must_change_password: bool,
    expires_at: UnixMillis,
}

#[derive(Template)]
#[template(path = "challenge.html")]
struct ChallengePage<'a> {
    layout: Layout<'a>,
    question: &'a str,
    allows_blank: bool,
    message: &'a str,
    ticket: &'a str,
    next: &'a str,
}

fn purpose(connection: &Connection) -> String {
    format!("challenge/{}", connection.service.name)
}

impl<'a> ChallengePage<'a> {
    fn new(connection: &'a Connection, prompt: &'a Prompt, ticket: &'a str, next: &'a str) -> Self {
        Self {
            layout: Layout::new(connection, None),
            question: prompt.challenge.text.trim_end_matches(':'),
            allows_blank: prompt.challenge.allows_blank(),
            message: "",
            ticket,
            next,
        }
    }
}

/// Returns the page with the question if `error` is a challenge, and otherwise the refusal.
pub(super) fn ask_or_reject(
    connection: &Connection,
    error: AuthError,
    sign_in: SignIn<'_>,
) -> Result<Response, LoginError> {
    let AuthError::Challenge(pending) = error else {
        return Err(LoginError::Rejected(Reason::from(&error)));
    };
    let failed = || LoginError::Rejected(Reason::new(ReasonCode::Unavailable, "cannot issue a ticket"));
    let session = pending
        .principal
        .map(|principal| WebSession::new(connection, &principal).ok_or_else(failed));
    let node = &connection.service.node;
    let ticket = Ticket {
        prompt: pending.prompt,
        session: session.transpose()?,
        must_change_password: sign_in.must_change_password,
        expires_at: UnixMillis(node.clock.now().0.saturating_add(TICKET_LIFETIME_MILLIS)),
    };
    let sealed = sealed::seal(&node.secret, &purpose(connection), &ticket).map_err(|_| failed())?;
    let page = ChallengePage::new(connection, &ticket.prompt, &sealed, sign_in.next);
    Ok(render(&page, StatusCode::OK))
}

/// Returns the login and whether its password must be changed, unless the ticket or its credentials are no longer valid.
fn redeem(connection: &Connection, sealed: &str) -> Option<(PendingLogin, bool)> {
    let node = &connection.service.node;
    let ticket: Ticket = sealed::open(&node.secret, &purpose(connection), sealed)?;
    let principal = ticket.session.map(|session| session.principal(connection));
    let pending = PendingLogin {
        prompt: ticket.prompt,
        principal: principal.transpose().ok()?,
    };
    (node.clock.now() < ticket.expires_at).then_some((pending, ticket.must_change_password))
}

/// Handles `POST /sign-in/challenge`.
pub(super) async fn post(connection: &Connection, body: &mut Incoming) -> Response {
    let _read_limit = connection.limit_buffering();
    let fields = match read_form(connection, body).await {
        Ok(fields) => fields,
        Err(response) => return *response,
    };

    let _busy = connection.mark_busy();
    let sealed = field(&fields, "ticket");
    let next = field(&fields, "next");
    let next = sign_in::safe_redirect_target(&next);

    let start_over = |status, message: &str| {
        let mut form = SignInForm::new(next);
        form.message = message;
        form.to_response(connection, status)
    };

    let Some((pending, must_change_password)) = redeem(connection, &sealed) else {
        return start_over(StatusCode::UNAUTHORIZED, sign_in::EXPIRED);
    };

    let prompt = pending.prompt.clone();
    let can_retry = pending.can_retry();
    let response = Zeroizing::new(field(&fields, "response"));

    let verified = if pending.principal.is_some() {
        let authenticator = &connection.service.node.authenticator;
        authenticator
            .answer_challenge(pending, response, &connection.login_client)
            .await
    } else {
        let outcome = auth::verify_credentials(connection, &prompt.username, &response, Some(pending.prompt)).await;
        outcome.and_then(|outcome| match outcome {
            auth::AuthOutcome::Authenticated(principal, _) => Ok(principal),
            _ => Err(AuthError::Incomplete),
        })
    };

    let sign_in = SignIn {
        method: METHOD,
        must_change_password,
        next,
    };
    let result = match verified {
        Ok(principal) => sign_in.proceed(connection, principal, None).await,
        Err(error) => ask_or_reject(connection, error, sign_in),
    };

    match result {
        Ok(response) => response,
        Err(LoginError::TooManySessions(text)) => start_over(StatusCode::TOO_MANY_REQUESTS, text),
        Err(LoginError::Rejected(reason)) => {
            auth::record_failed_login(connection, &prompt.username, METHOD, reason);
            if !can_retry {
                return start_over(
                    StatusCode::UNAUTHORIZED,
                    "Your sign-in wasn’t confirmed. Sign in again.",
                );
            }

            let page = ChallengePage {
                message: "Your sign-in wasn’t confirmed. Try again.",
                ..ChallengePage::new(connection, &prompt, &sealed, next)
            };
            render(&page, StatusCode::UNAUTHORIZED)
        }
    }
}
