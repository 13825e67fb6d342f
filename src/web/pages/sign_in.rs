//! Signing in and out with a form.
//!
//! Proofs are judged by the room's `sign_in`, as those of programs are.

use argosy_auth::NotChanged;
use argosy_session::Principal;
use askama::Template;
use http::StatusCode;
use http::request::Parts;
use hyper::body::Incoming;
use zeroize::Zeroizing;

use super::html::{Layout, plain, render};
use super::{field, fields, said, to};
use crate::auth::{self, Failed, Proved};
use crate::connection::Connection;
use crate::response::Response;
use crate::uri::Query;
use crate::web_session;

/// One answer for all refusals.
const WRONG: &str = "The name or the password is wrong, or you may not sign in here.";

/// The form.
pub(super) struct Form<'a> {
    /// Where to go on afterwards.
    next: &'a str,
    /// What is said above it.
    pub(super) says: &'a str,
    /// The name that was given.
    name: &'a str,
    /// A new password is asked for too.
    changes: bool,
}

#[derive(Template)]
#[template(path = "sign_in.html")]
struct SignInPage<'a> {
    layout: Layout<'a>,
    form: &'a Form<'a>,
}

impl<'a> Form<'a> {
    pub(super) fn new(next: &'a str) -> Self {
        Self {
            next,
            says: "",
            name: "",
            changes: false,
        }
    }

    pub(super) fn answer(&self, connection: &Connection, status: StatusCode) -> Response {
        let layout = Layout::new(connection, None);
        render(&SignInPage { layout, form: self }, status)
    }
}

/// Where to go on: a page of ours, never another host's.
fn next(sent: &str) -> &str {
    let ours = ["/files/", "/account"].iter().any(|ours| sent.starts_with(ours));
    let plain = sent.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    if ours && plain { sent } else { "/files/" }
}

/// GET. With a `name`, even an empty one, somebody else may sign in than who is signed in.
pub(super) async fn page(connection: &Connection, head: &Parts) -> Response {
    let query = Query::parse(head.uri.query()).unwrap_or_default();
    let (place, name) = (field(&query, "next"), field(&query, "name"));
    let mut form = Form::new(next(&place));
    form.name = &name;
    if let Ok((web, _)) = web_session::by_cookie(connection, &head.headers).await {
        if query.get("name").is_none() || name == web.account.as_str() {
            return to(form.next);
        }
        form.says = "Another account is signed in with this browser. Who signs in here takes its place.";
    }
    form.answer(connection, StatusCode::OK)
}

/// POST: name, password, where to go on; with a new password where it must be changed.
pub(super) async fn post(connection: &Connection, body: Incoming) -> Response {
    let _held = connection.hold();
    let sent = match fields(connection, body).await {
        Ok(sent) => sent,
        Err(answer) => return *answer,
    };
    let _working = connection.work();
    let (name, place) = (field(&sent, "name"), field(&sent, "next"));
    let password = Zeroizing::new(field(&sent, "password"));
    let mut form = Form::new(next(&place));
    form.name = &name;
    let proven = if sent.get("new").is_some() {
        form.changes = true;
        let new = Zeroizing::new(field(&sent, "new"));
        if *new != field(&sent, "again") {
            form.says = "The new password was not written twice alike.";
            return form.answer(connection, StatusCode::UNPROCESSABLE_ENTITY);
        }
        match auth::change_password(connection, &name, password, new).await {
            Ok(principal) => Ok((principal, "password")),
            Err(NotChanged::Rules(complaints)) => {
                let text = format!("The new password {}.", complaints.join("; it "));
                form.says = &text;
                return form.answer(connection, StatusCode::UNPROCESSABLE_ENTITY);
            }
            Err(NotChanged::Unavailable(reason)) => {
                tracing::warn!(account = %argosy_auth::shown_claim(&name), reason, "a password was not changed");
                form.says = "The password could not be changed now. Try again in a moment.";
                return form.answer(connection, StatusCode::SERVICE_UNAVAILABLE);
            }
            Err(NotChanged::Refused(refused)) => {
                form.changes = false;
                Err(refused.to_string())
            }
        }
    } else {
        match auth::prove(connection, &name, &password).await {
            Ok(Proved::Enough(principal, method)) => Ok((principal, method)),
            Ok(Proved::MustChange(reason)) => {
                let text = format!("Before you go on, choose a new password: {reason}.");
                form.changes = true;
                form.says = &text;
                return form.answer(connection, StatusCode::OK);
            }
            Err(reason) => Err(reason.to_string()),
        }
    };
    let begun = match proven {
        Ok((principal, method)) => begin(connection, &principal, method, form.next).await,
        Err(reason) => Err(Failed::Because(reason)),
    };
    match begun {
        Ok(answer) => answer,
        Err(Failed::TooMany(text)) => {
            form.says = text;
            form.answer(connection, StatusCode::TOO_MANY_REQUESTS)
        }
        Err(Failed::Because(reason)) => {
            auth::refused(connection, &name, reason);
            form.says = WRONG;
            form.answer(connection, StatusCode::UNAUTHORIZED)
        }
    }
}

/// Begins a web session and goes on to `place`.
pub(super) async fn begin(
    connection: &Connection,
    principal: &Principal,
    method: &'static str,
    place: &str,
) -> Result<Response, Failed> {
    let mut answer = to(place);
    web_session::begin(connection, principal, method, &mut answer).await?;
    Ok(answer)
}

/// POST: ends the web session on all nodes.
pub(super) async fn out(connection: &Connection, head: &Parts) -> Response {
    let mut answer = match web_session::end(connection, &head.headers).await {
        Ok(()) => to("/sign-in"),
        Err(reason) => {
            tracing::warn!(%reason, "a web session could not be ended everywhere");
            let text = "This browser has forgotten you, but the cluster could not be told to end the session \
                        everywhere. It ends by itself later; if somebody could have copied it, change your password.";
            said(
                connection,
                StatusCode::SERVICE_UNAVAILABLE,
                "Signed out here only",
                text,
            )
        }
    };
    web_session::clear(connection, &mut answer);
    answer
}

#[cfg(test)]
mod tests {
    use super::next;

    #[test]
    fn signing_in_leads_to_no_other_host() {
        for (sent, goes_to) in [
            ("/files/a/?sort=size", "/files/a/?sort=size"),
            ("/account", "/account"),
            ("//evil.example", "/files/"),
            ("https://evil.example/files/", "/files/"),
            ("/\\evil.example", "/files/"),
            ("/files/\r\nX: y", "/files/"),
            ("", "/files/"),
        ] {
            assert_eq!(next(sent), goes_to);
        }
    }
}
