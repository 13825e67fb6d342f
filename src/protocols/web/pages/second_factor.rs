//! The pages that ask for a one-time code and enroll a user, and the account page's forms for the second factor.
//!
//! A session starts only after the code has been verified. Until then, the form has a sealed `Ticket`, which is
//! valid on every node and only for this step.

use argosy_auth::reason::{Reason, ReasonCode};
use argosy_auth::totp::{RecoveryCodes, TotpError, TotpSecret, TotpUser};
use argosy_auth::{AuthError, SelfServiceError};
use argosy_crypto::qr::qr_path;
use argosy_model::catalog::TotpId;
use argosy_model::clock::UnixMillis;
use argosy_net::sealed;
use argosy_session::Principal;
use askama::Template;
use http::StatusCode;
use hyper::body::Incoming;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::account::AccountContext;
use super::html::{Layout, display_name, render};
use super::sign_in::{self, SignInForm};
use super::{field, message_page, read_form, redirect};
use crate::account_api::confirm_password;
use crate::auth::{self, LoginError};
use crate::connection::Connection;
use crate::limits::TICKET_LIFETIME_MILLIS;
use crate::response::Response;
use crate::uri::Query;
use crate::web_session::{self, WebSession};

/// The name of the authentication method in events.
const METHOD: &str = "one-time-code";
const WRONG_CODE: &str = "The code is incorrect or has already been used, or there have been too many attempts";
const UNAVAILABLE: &str = "This isn’t possible right now. Try again in a moment";

/// A sign-in that has not started a session yet.
#[derive(Serialize, Deserialize)]
struct Ticket {
    session: WebSession,
    expires_at: UnixMillis,
    /// The secret that the user is enrolling.
    secret: Option<TotpSecret>,
    /// Only the ticket knows this about the user of a directory.
    must_change_password: bool,
}

enum Step<'a> {
    Code,
    Enroll {
        secret: &'a str,
        uri: zeroize::Zeroizing<String>,
        width: usize,
        path: String,
    },
    RecoveryCodes {
        codes: &'a [String],
    },
}

#[derive(Template)]
#[template(path = "second_factor.html")]
struct SecondFactorPage<'a> {
    layout: Layout<'a>,
    step: Step<'a>,
    message: &'a str,
    ticket: &'a str,
    next: &'a str,
}

impl Ticket {
    fn purpose(connection: &Connection) -> String {
        format!("second factor/{}", connection.service.name)
    }

    fn issue(
        connection: &Connection,
        principal: &Principal,
        secret: Option<TotpSecret>,
        must_change_password: bool,
    ) -> Result<String, LoginError> {
        let node = &connection.service.node;
        let session = WebSession::new(connection, principal);
        let ticket = Self {
            session: session.ok_or_else(|| unavailable("cannot start a web session with this credential"))?,
            expires_at: UnixMillis(node.clock.now().0.saturating_add(TICKET_LIFETIME_MILLIS)),
            secret,
            must_change_password,
        };
        sealed::seal(&node.secret, &Self::purpose(connection), &ticket).map_err(unavailable)
    }

    /// Returns the principal and the ticket, unless that has expired or its credentials are no longer valid.
    fn redeem(connection: &Connection, sealed: &str) -> Option<(Principal, Self)> {
        let node = &connection.service.node;
        let ticket: Self = sealed::open(&node.secret, &Self::purpose(connection), sealed)?;
        let principal = ticket.session.principal(connection).ok()?;
        (node.clock.now() < ticket.expires_at).then_some((principal, ticket))
    }
}

fn unavailable(reason: impl std::fmt::Display) -> LoginError {
    LoginError::Rejected(Reason::new(ReasonCode::Unavailable, reason))
}

/// A form that asks for a code.
struct CodeForm<'a> {
    principal: &'a Principal,
    secret: Option<&'a TotpSecret>,
    ticket: &'a str,
    next: &'a str,
}

impl CodeForm<'_> {
    fn to_response(&self, connection: &Connection, status: StatusCode, message: &str) -> Response {
        let text = self.secret.map(TotpSecret::to_base32).unwrap_or_default();
        let step = self.secret.map_or(Step::Code, |secret| {
            let uri = secret.uri(&TotpUser::of(self.principal).owner);
            let (width, path) = qr_path(&uri);
            Step::Enroll {
                secret: &text,
                uri,
                width,
                path,
            }
        });
        let page = SecondFactorPage {
            layout: Layout::new(connection, None),
            step,
            message,
            ticket: self.ticket,
            next: self.next,
        };
        render(&page, status)
    }

    fn reject(&self, connection: &Connection, error: &AuthError) -> Response {
        auth::record_failed_login(connection, self.principal.account.as_str(), METHOD, error.into());
        let (status, message) = if is_outage(error) {
            (StatusCode::SERVICE_UNAVAILABLE, UNAVAILABLE)
        } else {
            (StatusCode::UNAUTHORIZED, WRONG_CODE)
        };
        self.to_response(connection, status, &format!("{message}."))
    }
}

fn is_outage(error: &AuthError) -> bool {
    matches!(
        error,
        AuthError::SecondFactor(TotpError::NoQuorum | TotpError::Unavailable(_))
    )
}

fn recovery_codes_page(connection: &Connection, codes: &RecoveryCodes, next: &str) -> Response {
    let page = SecondFactorPage {
        layout: Layout::new(connection, None),
        step: Step::RecoveryCodes { codes: &codes.0 },
        message: "",
        ticket: "",
        next,
    };
    render(&page, StatusCode::OK)
}

/// Returns the page that asks for a code or enrolls the user, if the sign-in needs one.
pub(super) fn challenge(
    connection: &Connection,
    principal: &Principal,
    next: &str,
) -> Option<Result<Response, LoginError>> {
    Some(ask(connection, principal, missing(connection, principal)?, false, next))
}

/// What a user is asked to do.
#[derive(Clone, Copy, PartialEq)]
enum Task {
    GiveCode,
    Enroll,
}

fn missing(connection: &Connection, principal: &Principal) -> Option<Task> {
    let service = &connection.service.name;
    let authenticator = &connection.service.node.authenticator;
    match authenticator.check_second_factor(principal, service, connection.peer) {
        Err(AuthError::SecondFactor(TotpError::CodeRequired)) => Some(Task::GiveCode),
        Err(AuthError::SecondFactor(TotpError::NotEnrolled)) => Some(Task::Enroll),
        // Any other error also prevents the session from starting.
        _ => None,
    }
}

/// Returns the form for a required password change, or first the page for the second factor.
pub(super) fn before_password_change(
    connection: &Connection,
    principal: &Principal,
    next: &str,
) -> Result<Response, LoginError> {
    if let Some(task) = missing(connection, principal) {
        return ask(connection, principal, task, true, next);
    }
    let ticket = Ticket::issue(connection, principal, None, true)?;
    Ok(sign_in::ask_for_new_password(
        connection,
        principal.account.as_str(),
        &ticket,
        next,
    ))
}

fn ask(
    connection: &Connection,
    principal: &Principal,
    task: Task,
    must_change_password: bool,
    next: &str,
) -> Result<Response, LoginError> {
    let secret = (task == Task::Enroll)
        .then(TotpSecret::generate)
        .transpose()
        .map_err(unavailable)?;
    let form = CodeForm {
        principal,
        secret: secret.as_ref(),
        ticket: &Ticket::issue(connection, principal, secret.clone(), must_change_password)?,
        next,
    };
    Ok(form.to_response(connection, StatusCode::OK, ""))
}

/// Returns the second factor that the user `name` verified before being asked for a new password.
pub(super) fn verified_in(connection: &Connection, ticket: &str, name: &str) -> Option<TotpId> {
    let (principal, _) = Ticket::redeem(connection, ticket)?;
    if principal.account.as_str() != name {
        return None;
    }
    principal.second_factor
}

/// Handles `POST /sign-in/code`.
pub(super) async fn post_code(connection: &Connection, body: &mut Incoming) -> Response {
    let _read_limit = connection.limit_buffering();
    let fields = match read_form(connection, body).await {
        Ok(fields) => fields,
        Err(response) => return *response,
    };

    let _busy = connection.mark_busy();
    let ticket = field(&fields, "ticket");
    let next = field(&fields, "next");
    let next = sign_in::safe_redirect_target(&next);

    let start_over = |status, message: &str| {
        let mut form = SignInForm::new(next);
        form.message = message;
        form.to_response(connection, status)
    };
    let expired = || start_over(StatusCode::UNAUTHORIZED, sign_in::EXPIRED);

    let Some((
        principal,
        Ticket {
            secret,
            must_change_password,
            ..
        },
    )) = Ticket::redeem(connection, &ticket)
    else {
        return expired();
    };

    let form = CodeForm {
        principal: &principal,
        secret: secret.as_ref(),
        ticket: &ticket,
        next,
    };
    let (verified, codes) = match verify_or_enroll(connection, &form, Zeroizing::new(field(&fields, "code"))).await {
        Ok(result) => result,
        Err(AuthError::SecondFactor(TotpError::AlreadyEnrolled | TotpError::NotEnrolled)) => return expired(),
        Err(error) => return form.reject(connection, &error),
    };

    let credential = &verified.credential;
    let by_password = credential.has_password() && credential.temporary().is_none();
    let must_change = match verified.external {
        Some(_) => must_change_password,
        None => by_password && auth::must_change_password(connection, &verified.id()),
    };

    let started = match codes {
        Some(codes) => {
            // The codes cannot be shown again, so they are shown even without a session. The user then signs in again.
            let mut response = recovery_codes_page(connection, &codes, next);
            if !must_change {
                let _ = web_session::start(connection, &verified, METHOD, &mut response).await;
            }
            return response;
        }
        None if must_change => before_password_change(connection, &verified, next),
        None => sign_in::start_session(connection, &verified, METHOD, next).await,
    };

    match started {
        Ok(response) => response,
        Err(LoginError::TooManySessions(text)) => start_over(StatusCode::TOO_MANY_REQUESTS, text),
        Err(LoginError::Rejected(reason)) => {
            auth::record_failed_login(connection, verified.account.as_str(), METHOD, reason);
            expired()
        }
    }
}

async fn verify_or_enroll(
    connection: &Connection,
    form: &CodeForm<'_>,
    code: Zeroizing<String>,
) -> Result<(Principal, Option<RecoveryCodes>), AuthError> {
    let authenticator = &connection.service.node.authenticator;
    let mut principal = form.principal.clone();
    let Some(secret) = form.secret else {
        return Ok((authenticator.verify_code(principal, code, connection.peer).await?, None));
    };
    let codes = authenticator.enroll(&principal, secret, &code, connection.peer).await?;
    principal.second_factor = Some(secret.id());
    Ok((principal, Some(codes)))
}

/// Handles the forms of the account page. The request path selects the action.
pub(super) async fn post_account(context: &AccountContext<'_>, path: &str, form: &Query) -> Response {
    let connection = context.connection;
    let session = context.guard.session();

    if let Err(error) = confirm_password(connection, session, Zeroizing::new(field(form, "password"))).await {
        return context.render_error(&error, &Query::default()).await;
    }

    if path == "/account/totp" {
        let page = ask(
            connection,
            &session.principal,
            Task::Enroll,
            false,
            "/account?done=totp",
        );
        let text = format!("{UNAVAILABLE}.");
        return page.unwrap_or_else(|_| message_page(connection, StatusCode::SERVICE_UNAVAILABLE, "Try again", &text));
    }

    let code = Zeroizing::new(field(form, "code"));
    let removes = path.ends_with("/delete");
    match change(connection, session.principal.clone(), code, removes).await {
        Ok(response) => response,
        Err(error) => {
            auth::record_failed_login(connection, session.account().as_str(), METHOD, (&error).into());
            let error = if is_outage(&error) {
                SelfServiceError::Unavailable(UNAVAILABLE.into())
            } else {
                SelfServiceError::Forbidden(WRONG_CODE.into())
            };
            context.render_error(&error, &Query::default()).await
        }
    }
}

/// Verifies a code, and then removes the second factor or replaces its recovery codes.
async fn change(
    connection: &Connection,
    principal: Principal,
    code: Zeroizing<String>,
    removes: bool,
) -> Result<Response, AuthError> {
    let authenticator = &connection.service.node.authenticator;
    let peer = connection.peer;
    let mut principal = authenticator.verify_code(principal, code, peer).await?;
    let id = principal.second_factor.take().ok_or(TotpError::CodeRequired)?;
    let factors = authenticator.second_factors();
    let user = TotpUser::of(&principal);
    if !removes {
        let codes = factors.replace_recovery_codes(&user, id, peer).await?;
        return Ok(recovery_codes_page(connection, &codes, "/account"));
    }
    factors.remove(&user, id, peer).await?;
    // Sessions that used the factor have ended. A user who must have one is now asked to enroll again.
    let started = sign_in::start_session(connection, &principal, "web session", "/account?done=totp-deleted").await;
    Ok(started.unwrap_or_else(|_| redirect("/sign-in")))
}
