//! The sign-in form and sign-out.
//!
//! The `auth` module checks the credentials, as it does for API clients.

use argosy_auth::{AuthError, PasswordChangeError};
use argosy_session::Principal;
use askama::Template;
use http::StatusCode;
use http::request::Parts;
use hyper::body::Incoming;
use zeroize::Zeroizing;

use super::html::{Layout, display_name, render};
use super::sign_on::{self, ProviderButton};
use super::{challenge, field, message_page, read_form, redirect, second_factor};
use crate::auth::{self, AuthOutcome, LoginError};
use crate::connection::Connection;
use crate::response::Response;
use crate::uri::Query;
use crate::web_session;

/// The same message is used for every failure, so that it does not reveal the cause.
const SIGN_IN_FAILED: &str = "Incorrect username or password, or this account can’t sign in here.";

const EXPIRED_IN_DIRECTORY: &str = "Your password has expired. Change it where you usually do, and then sign in again.";
pub(super) const EXPIRED: &str = "Your sign-in has expired. Sign in again to continue.";

/// A sign-in whose password has been verified.
#[derive(Clone, Copy)]
pub(super) struct SignIn<'a> {
    /// The name of the authentication method in events.
    pub method: &'static str,
    pub must_change_password: bool,
    /// The URL to redirect to at the end.
    pub next: &'a str,
}

impl SignIn<'_> {
    /// Takes the next step: the second factor, a new password, or the start of the session. A provider of the second factor
    /// may need `password`.
    pub(super) async fn proceed(
        self,
        connection: &Connection,
        principal: Principal,
        password: Option<Zeroizing<String>>,
    ) -> Result<Response, LoginError> {
        let authenticator = &connection.service.node.authenticator;
        let verified = authenticator.verify_second_factor(principal, password, None, &connection.login_client);
        let principal = match verified.await {
            Ok(principal) => principal,
            Err(error) => return challenge::ask_or_reject(connection, error, self),
        };
        if self.must_change_password {
            return second_factor::before_password_change(connection, &principal, self.next);
        }
        start_session(connection, &principal, self.method, self.next).await
    }
}

/// The state of the sign-in form.
pub(super) struct SignInForm<'a> {
    /// The URL to redirect to after sign-in.
    next: &'a str,
    /// The message shown above the form.
    pub(super) message: &'a str,
    /// The username to fill in.
    name: &'a str,
    /// Whether the form also asks for a new password.
    change_password: bool,
    /// Shows that the user gave a one-time code before the new password.
    ticket: &'a str,
}

#[derive(Template)]
#[template(path = "sign_in.html")]
struct SignInPage<'a> {
    layout: Layout<'a>,
    form: &'a SignInForm<'a>,
    buttons: Vec<ProviderButton>,
    offers_reset: bool,
    /// The rules of the cluster. Those of the account's groups would reveal that it exists.
    password_rules: String,
}

impl<'a> SignInForm<'a> {
    pub(super) fn new(next: &'a str) -> Self {
        Self {
            next,
            message: "",
            name: "",
            change_password: false,
            ticket: "",
        }
    }

    pub(super) fn to_response(&self, connection: &Connection, status: StatusCode) -> Response {
        let page = SignInPage {
            layout: Layout::new(connection, None),
            form: self,
            buttons: sign_on::buttons(connection),
            offers_reset: super::links::offers_reset(connection),
            password_rules: (connection.service.node.views)().settings().passwords.describe(),
        };
        render(&page, status)
    }
}

/// Returns `url` if it is a page of the web client, and `/files/` otherwise. This prevents open redirects.
pub(super) fn safe_redirect_target(url: &str) -> &str {
    let is_local = ["/files/", "/account"].iter().any(|prefix| url.starts_with(prefix));
    let is_printable = url.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    if is_local && is_printable { url } else { "/files/" }
}

/// Handles `GET /sign-in`. A signed-in user is redirected, unless the `name` parameter is present and differs from the
/// current account. An empty `name` counts as different.
pub(super) async fn get(connection: &Connection, head: &Parts) -> Response {
    let query = Query::parse(head.uri.query()).unwrap_or_default();
    let next = field(&query, "next");
    let name = field(&query, "name");
    let mut form = SignInForm::new(safe_redirect_target(&next));
    form.name = &name;
    if let Ok((session, _)) = web_session::authenticate_cookie(connection, &head.headers).await {
        if query.get("name").is_none() || name == session.account.as_str() {
            return redirect(form.next);
        }
        form.message = "Another account is signed in on this browser. Signing in here will replace it.";
    }
    form.to_response(connection, StatusCode::OK)
}

/// Handles `POST /sign-in`. The form has a username, a password, a redirect target and, if a change is required, a new
/// password.
pub(super) async fn post(connection: &Connection, body: &mut Incoming) -> Response {
    let _read_limit = connection.limit_buffering();
    let fields = match read_form(connection, body).await {
        Ok(fields) => fields,
        Err(response) => return *response,
    };

    let _busy = connection.mark_busy();
    let name = field(&fields, "name");
    let next = field(&fields, "next");
    let password = Zeroizing::new(field(&fields, "password"));
    let ticket = field(&fields, "ticket");

    let mut form = SignInForm::new(safe_redirect_target(&next));
    form.name = &name;

    let mut must_change_password = false;
    let authenticated = if fields.get("new").is_some() {
        form.change_password = true;
        form.ticket = &ticket;
        let new = Zeroizing::new(field(&fields, "new"));
        if *new != field(&fields, "confirmation") {
            form.message = "The new passwords don’t match.";
            return form.to_response(connection, StatusCode::UNPROCESSABLE_ENTITY);
        }

        let verified = second_factor::verified_in(connection, &ticket, &name);
        match auth::change_password(connection, &name, password.clone(), new, verified, Default::default()).await {
            Ok(principal) => Ok((principal, "password")),
            Err(PasswordChangeError::Policy(violations)) => {
                let text = format!("The new password {}.", violations.join("; it "));
                form.message = &text;
                return form.to_response(connection, StatusCode::UNPROCESSABLE_ENTITY);
            }
            Err(PasswordChangeError::Unavailable(reason)) => {
                // The user name may be unverified, and then could be a password.
                tracing::warn!(reason, "failed to change a password");
                form.message = "Your password couldn’t be changed. Try again in a moment.";
                return form.to_response(connection, StatusCode::SERVICE_UNAVAILABLE);
            }
            Err(PasswordChangeError::Auth(error)) => {
                form.change_password = false;
                Err(error)
            }
        }
    } else {
        match auth::verify_credentials(connection, &name, &password, None).await {
            Ok(AuthOutcome::Authenticated(principal, method)) => Ok((principal, method)),
            Ok(AuthOutcome::MustChange(reason)) => {
                let text = format!("You can’t sign in yet: {reason}.");
                form.change_password = true;
                form.message = &text;
                return form.to_response(connection, StatusCode::OK);
            }
            Ok(AuthOutcome::MustChangeAfterCode(principal, _)) => {
                must_change_password = true;
                Ok((principal, "password"))
            }
            Err(error) => Err(error),
        }
    };

    let sign_in = |method| SignIn {
        method,
        must_change_password,
        next: form.next,
    };
    let has_expired = authenticated.as_ref().is_err_and(AuthError::is_expired_in_directory);
    let result = match authenticated {
        Ok((principal, method)) => sign_in(method).proceed(connection, principal, Some(password)).await,
        Err(error) => challenge::ask_or_reject(connection, error, sign_in("password")),
    };

    match result {
        Ok(response) => response,
        Err(LoginError::TooManySessions(text)) => {
            form.message = text;
            form.to_response(connection, StatusCode::TOO_MANY_REQUESTS)
        }
        Err(LoginError::Rejected(reason)) => {
            auth::record_failed_password(connection, &name, reason);
            form.message = if has_expired {
                EXPIRED_IN_DIRECTORY
            } else {
                SIGN_IN_FAILED
            };
            form.to_response(connection, StatusCode::UNAUTHORIZED)
        }
    }
}

/// Returns the form for a required password change, for a user whose one-time code `ticket` confirms.
pub(super) fn ask_for_new_password(connection: &Connection, name: &str, ticket: &str, next: &str) -> Response {
    let form = SignInForm {
        message: "You can’t sign in yet: your password must be changed.",
        name,
        change_password: true,
        ticket,
        ..SignInForm::new(next)
    };
    form.to_response(connection, StatusCode::OK)
}

/// Starts a web session and redirects to `location`, or first asks for a one-time code.
pub(super) async fn start_session(
    connection: &Connection,
    principal: &Principal,
    method: &'static str,
    location: &str,
) -> Result<Response, LoginError> {
    let location = &super::folder::landing(connection, principal, location);
    if let Some(page) = second_factor::challenge(connection, principal, location) {
        return page;
    }
    let mut response = redirect(location);
    web_session::start(connection, principal, method, &mut response).await?;
    Ok(response)
}

/// Handles `POST /sign-out`, which ends the web session on all nodes.
pub(super) async fn sign_out(connection: &Connection, head: &Parts) -> Response {
    let mut response = match web_session::sign_out(connection, &head.headers).await {
        Ok(()) => redirect("/sign-in"),
        Err(reason) => {
            tracing::warn!(%reason, "failed to end a web session on all nodes");
            let text = "You’re signed out of this browser, but your session couldn’t be ended on all servers. It will \
                 expire automatically. If someone else may have had access to it, change your password.";
            message_page(
                connection,
                StatusCode::SERVICE_UNAVAILABLE,
                "Signed out of this browser only",
                text,
            )
        }
    };
    web_session::clear_cookie(connection, &mut response);
    response
}

#[cfg(test)]
mod tests {
    use super::safe_redirect_target;

    #[test]
    fn rejects_external_redirect_targets() {
        for (url, expected) in [
            ("/files/a/?sort=size", "/files/a/?sort=size"),
            ("/account", "/account"),
            ("//evil.example", "/files/"),
            ("https://evil.example/files/", "/files/"),
            ("/\\evil.example", "/files/"),
            ("/files/\r\nX: y", "/files/"),
            ("", "/files/"),
        ] {
            assert_eq!(safe_redirect_target(url), expected);
        }
    }
}
