//! The file manager: pages for people, whole without a script where that is cheap, and better with the scripts in
//! `assets`.
//!
//! | Path | What is there |
//! |---|---|
//! | `/files/...` | a folder; the path of a file leads to the file |
//! | `/sign-in`, `/sign-out` | a cookie given and taken away |
//! | `/account`, `/account/...` | the account's own page, and its forms |
//! | `/assets/...` | scripts and styles |
//!
//! Each page says whose it is, and what it asks for is done for nobody else: another account may have signed in with the
//! same browser since, in another tab.
//!
//! The cookie is left to `web_session`; what scripts ask for, to the file API.

mod account;
mod assets;
mod credentials;
mod folder;
pub mod html;
mod listing;
mod sessions;
mod sign_in;

use std::sync::Arc;

use argosy_model::ids::Name;
use askama::Template;
use http::request::Parts;
use http::{Method, Request, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;

use super::auth::{NoSession, other_account};
use super::connection::Connection;
use super::limits::FORM_BYTES_MAX;
use super::response::{self, Response};
use super::session_cache::SessionGuard;
use super::uri::Query;
use super::web_session::{self, WebSession};
use html::{Layout, plain, render};

#[derive(Template)]
#[template(path = "message.html")]
struct MessagePage<'a> {
    layout: Layout<'a>,
    title: &'a str,
    text: &'a str,
}

#[derive(Template)]
#[template(path = "other_account.html")]
struct OtherAccountPage<'a> {
    layout: Layout<'a>,
    text: String,
}

/// Requests `url` again from this origin, so that the browser sends the `SameSite=Strict` cookie.
#[derive(Template)]
#[template(path = "refresh.html")]
struct RefreshPage<'a> {
    layout: Layout<'a>,
    url: &'a str,
}

/// Answers one request for a page.
pub async fn answer(connection: &Arc<Connection>, request: Request<Incoming>) -> Response {
    let (head, body) = request.into_parts();
    let looks = web_session::only_looks(&head.method);
    let path = head.uri.path();
    let allowed = match path {
        "/sign-in" | "/account" => "GET, HEAD, POST",
        "/sign-out"
        | "/account/sessions"
        | "/account/keys"
        | "/account/tokens"
        | "/account/keys/delete"
        | "/account/tokens/delete" => "POST",
        _ => "GET, HEAD",
    };
    if !allowed.split(", ").any(|method| method == head.method.as_str()) {
        return response::not_allowed(allowed);
    }
    if !looks && !web_session::is_ours(connection, &head) {
        let text = "A change must be asked for by a page of this server; this one was not.";
        return said(connection, StatusCode::FORBIDDEN, "Not done", text);
    }
    let mut answer = match path {
        "/sign-in" if looks => sign_in::page(connection, &head).await,
        "/sign-in" => sign_in::post(connection, body).await,
        "/sign-out" => sign_in::out(connection, &head).await,
        "/" => to("/files/"),
        "/account" if looks => account::page(connection, &head).await,
        "/account" => account::password(connection, &head, body).await,
        "/account/sessions" => sessions::end(connection, &head, body).await,
        "/account/keys" | "/account/tokens" | "/account/keys/delete" | "/account/tokens/delete" => {
            credentials::change(connection, &head, body).await
        }
        _ => match (assets::answer(path), path.strip_prefix("/files")) {
            (Some(answer), _) => answer,
            (None, Some(rest)) if rest.is_empty() || rest.starts_with('/') => {
                folder::page(connection, &head, rest).await
            }
            _ => said(
                connection,
                StatusCode::NOT_FOUND,
                "Not here",
                "There is no page of this name.",
            ),
        },
    };
    if connection.is_secure() {
        // Browsers complain of it where it comes by plain HTTP.
        let opener = http::HeaderName::from_static("cross-origin-opener-policy");
        response::set(&mut answer, opener, "same-origin");
    }
    match head.method {
        Method::HEAD => answer.map(|_| response::nothing()),
        _ => answer,
    }
}

/// To another page, by GET (303).
fn to(place: &str) -> Response {
    let mut answer = response::empty(StatusCode::SEE_OTHER);
    response::set(&mut answer, header::LOCATION, place);
    response::set(&mut answer, header::CACHE_CONTROL, "no-store");
    answer
}

/// A page that says one thing; `text` is plain.
fn said(connection: &Connection, status: StatusCode, title: &str, text: &str) -> Response {
    let layout = Layout::new(connection, None);
    render(&MessagePage { layout, title, text }, status)
}

/// A page of one account has asked for something, and `now` has signed in with its browser since.
fn other(connection: &Connection, now: &Name) -> Response {
    let (layout, text) = (Layout::new(connection, Some(now)), other_account(now));
    render(&OtherAccountPage { layout, text }, StatusCode::UNAUTHORIZED)
}

/// Whose page the link stands on that was followed; `None`: it does not say so, as only those to files do.
fn link_of(head: &Parts) -> Option<Vec<u8>> {
    Query::parse(head.uri.query()).ok()?.get("of").map(<[u8]>::to_vec)
}

/// Who asks for a page; an error is what is shown instead.
async fn signed_in(connection: &Connection, head: &Parts) -> Result<(WebSession, Arc<SessionGuard>), Box<Response>> {
    let of = link_of(head);
    if of.is_some() && !web_session::is_ours(connection, head) {
        // Somebody has passed the link on: it leads whoever opens it to the file of this name.
        return Err(Box::new(to(head.uri.path())));
    }
    let refused = match web_session::by_cookie(connection, &head.headers).await {
        Ok((web, _)) if of.as_deref().is_some_and(|of| of != web.account.as_str().as_bytes()) => {
            NoSession::Other(web.account)
        }
        Ok(found) => return Ok(found),
        Err(refused) => refused,
    };
    // What a form has sent is not sent again, and most places that take one show nothing.
    let place = match web_session::only_looks(&head.method) {
        true => head.uri.path_and_query().map_or("/files/", |place| place.as_str()),
        false => "/account",
    };
    let from_elsewhere = head
        .headers
        .get("sec-fetch-site")
        .is_some_and(|site| site == "cross-site" || site == "same-site");
    Err(Box::new(match refused {
        // Browsers do not send the cookie along with a link on a page of somebody else; from a page of ours they do.
        NoSession::Nothing if from_elsewhere && head.method == Method::GET => {
            let layout = Layout::new(connection, None);
            render(&RefreshPage { layout, url: place }, StatusCode::OK)
        }
        NoSession::TooMany(text) => said(connection, StatusCode::TOO_MANY_REQUESTS, "Not now", text),
        NoSession::Other(now) => other(connection, &now),
        NoSession::Nothing => sign_in::Form::new(place).answer(connection, StatusCode::UNAUTHORIZED),
        NoSession::Refused | NoSession::Over | NoSession::Forged => {
            let mut form = sign_in::Form::new(place);
            form.says = "You are signed in no more. Sign in again to go on.";
            let mut answer = form.answer(connection, StatusCode::UNAUTHORIZED);
            web_session::clear(connection, &mut answer);
            answer
        }
    }))
}

/// The fields of a form; an error is what is shown where it is too long, or no form.
async fn fields(connection: &Connection, body: Incoming) -> Result<Query, Box<Response>> {
    let text = "The form could not be read.";
    let read = read(body).await;
    read.ok_or_else(|| Box::new(said(connection, StatusCode::BAD_REQUEST, "Not done", text)))
}

async fn read(body: Incoming) -> Option<Query> {
    let body = Limited::new(body, FORM_BYTES_MAX).collect().await.ok()?;
    let bytes = zeroize::Zeroizing::new(body.to_bytes().to_vec());
    Query::parse(Some(std::str::from_utf8(&bytes).ok()?)).ok()
}

/// A field as text.
fn field(fields: &Query, name: &str) -> String {
    String::from_utf8_lossy(fields.get(name).unwrap_or_default()).into_owned()
}
