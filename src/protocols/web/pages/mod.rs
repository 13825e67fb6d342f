//! The web client: server-rendered pages that work without JavaScript where practical and are enhanced by the scripts
//! in `assets`.
//!
//! | Path | Purpose |
//! |---|---|
//! | `/files/...` | Lists a folder, or redirects to the download of a file. |
//! | `/sign-in`, `/sign-out` | Sets and clears the session cookie. |
//! | `/sign-in/sso`, `/sign-in/callback` | Starts and completes a single sign-on. |
//! | `/account`, `/account/...` | The account settings page and its forms. |
//! | `/forgot-password`, `/set-credentials` | Requests a password reset link, and uses one or an invitation. |
//! | `/branding/...` | The service's logo and color. |
//! | `/assets/...` | Scripts, styles and icons. |
//!
//! Each page includes its account name in the requests that it makes, and they are rejected for any other account. This
//! matters when a different account signs in from another tab of the same browser.
//!
//! `web_session` manages the cookie. The scripts use the file API.

mod account;
mod assets;
mod branding;
mod challenge;
mod credentials;
mod deleted;
mod folder;
pub mod html;
mod links;
mod listing;
mod overview;
mod second_factor;
mod sent;
mod sessions;
pub mod shared;
mod sign_in;
mod sign_on;

use std::sync::Arc;

use argosy_model::ids::Name;
use askama::Template;
use futures_util::FutureExt;
use html::{Layout, display_name, render};
use http::request::Parts;
use http::{Method, StatusCode, header};
use hyper::body::Incoming;

use super::auth::{RequestAuthError, other_account_message};
use super::connection::Connection;
use super::limits::MAX_FORM_BYTES;
use super::request::read_body;
use super::response::{self, ErrorResponse, Response};
use super::session_cache::SessionGuard;
use super::uri::Query;
use super::web_session::{self, WebSession};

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

/// Opens `url` from a page of this origin, so that the browser sends the `SameSite=Strict` cookie.
#[derive(Template)]
#[template(path = "refresh.html")]
struct RefreshPage<'a> {
    layout: Layout<'a>,
    url: &'a str,
}

/// Handles one request to the web client.
pub async fn handle(connection: &Arc<Connection>, head: &Parts, body: &mut Incoming) -> Response {
    let is_safe_method = web_session::is_safe_method(&head.method);
    let path = head.uri.path();
    let account_form = account::Form::at(path);

    let allowed = match path {
        "/sign-in" | "/account" | "/forgot-password" | argosy_auth::links::PATH | sent::PATH | deleted::PATH => {
            "GET, HEAD, POST"
        }
        "/sign-out" | "/sign-in/code" | "/sign-in/challenge" | "/sign-in/sso" => "POST",
        _ if account_form.is_some() => "POST",
        sign_on::CALLBACK_PATH => "GET",
        _ => "GET, HEAD",
    };
    if !allowed.split(", ").any(|method| method == head.method.as_str()) {
        return response::method_not_allowed(allowed);
    }

    if !is_safe_method && !web_session::is_same_origin(connection, head) {
        let text = "This request was blocked because it didn’t come from this site.";
        return message_page(connection, StatusCode::FORBIDDEN, "Request blocked", text);
    }

    let mut response = match path {
        "/sign-in" if is_safe_method => sign_in::get(connection, head).boxed().await,
        "/sign-in" => sign_in::post(connection, body).boxed().await,
        "/sign-in/code" => second_factor::post_code(connection, body).boxed().await,
        "/sign-in/challenge" => challenge::post(connection, body).boxed().await,
        "/sign-in/sso" => sign_on::begin(connection, head, body).boxed().await,
        sign_on::CALLBACK_PATH => sign_on::finish(connection, head).boxed().await,
        "/sign-out" => sign_in::sign_out(connection, head).boxed().await,
        "/forgot-password" if links::offers_reset(connection) => {
            links::request_reset(connection, head, body).boxed().await
        }
        argosy_auth::links::PATH => links::set_credentials(connection, head, body).boxed().await,
        "/" => redirect("/files/"),
        "/account" if is_safe_method => account::get(connection, head).boxed().await,
        deleted::PATH => deleted::handle(connection, head, body).boxed().await,
        sent::PATH => sent::handle(connection, head, body).boxed().await,
        _ => match (
            account_form,
            serve_static(connection, path),
            path.strip_prefix("/files"),
        ) {
            (Some(form), ..) => account::post(connection, head, body, form).boxed().await,
            (_, Some(response), _) => response,
            (.., Some(rest)) if rest.is_empty() || rest.starts_with('/') => {
                folder::get(connection, head, rest).boxed().await
            }
            _ => message_page(
                connection,
                StatusCode::NOT_FOUND,
                "Page not found",
                "The page you’re looking for doesn’t exist.",
            ),
        },
    };

    if connection.is_secure() {
        // Browsers log a warning if this header arrives over plain HTTP.
        let opener = http::HeaderName::from_static("cross-origin-opener-policy");
        response::set_header(&mut response, opener, "same-origin");
    }

    response
}

fn serve_static(connection: &Connection, path: &str) -> Option<Response> {
    if path.starts_with("/branding/") {
        branding::serve(&connection.http_settings(), path)
    } else {
        assets::serve(path)
    }
}

/// Returns the host that the client asked for. The client chooses it, so it is only for display to the same client.
fn requested_host(head: &Parts) -> String {
    let header = head
        .headers
        .get(header::HOST)
        .and_then(|host| host.to_str().ok()?.parse().ok());
    let authority: Option<http::uri::Authority> = head.uri.authority().cloned().or(header);
    authority
        .map(|authority| authority.host().to_owned())
        .unwrap_or_default()
}

/// Returns a 303 redirect to `location`.
fn redirect(location: &str) -> Response {
    let mut response = response::empty(StatusCode::SEE_OTHER);
    response::set_header(&mut response, header::LOCATION, location);
    response::set_header(&mut response, header::CACHE_CONTROL, "no-store");
    response
}

/// Renders a page with a title and a plain-text message.
fn message_page(connection: &Connection, status: StatusCode, title: &str, text: &str) -> Response {
    let layout = Layout::new(connection, None);
    render(&MessagePage { layout, title, text }, status)
}

/// Renders the error page for a request from a stale tab, after `current` has signed in with the same browser.
fn other_account_page(connection: &Connection, current: &Name) -> Response {
    let layout = Layout::new(connection, Some(current));
    let text = other_account_message(current);
    render(&OtherAccountPage { layout, text }, StatusCode::UNAUTHORIZED)
}

/// Returns the `account` query parameter, which names the account whose page contained the link. Only links to files
/// have it.
fn link_account(head: &Parts) -> Option<Vec<u8>> {
    Query::parse(head.uri.query()).ok()?.get("account").map(<[u8]>::to_vec)
}

/// Authenticates a page request by its cookie. On failure, returns the response to send instead.
async fn require_session(
    connection: &Connection,
    head: &Parts,
) -> Result<(WebSession, Arc<SessionGuard>), ErrorResponse> {
    let expected_account = link_account(head);
    if expected_account.is_some() && !web_session::is_same_origin(connection, head) {
        // The link was shared outside the web client. Drop the parameter, so that it opens the recipient's file at this
        // path.
        return Err(Box::new(redirect(head.uri.path())));
    }

    let error = match web_session::authenticate_cookie(connection, &head.headers).await {
        Ok((web_session, _))
            if expected_account
                .as_deref()
                .is_some_and(|expected_account| expected_account != web_session.account.as_str().as_bytes()) =>
        {
            RequestAuthError::OtherAccount(web_session.account)
        }
        Ok(session) => return Ok(session),
        Err(error) => error,
    };

    // A form is not resubmitted after sign-in, and most form endpoints have no page, so return to the account page.
    let next = if web_session::is_safe_method(&head.method) {
        head.uri.path_and_query().map_or("/files/", |target| target.as_str())
    } else {
        "/account"
    };

    let from_other_origin = head
        .headers
        .get("sec-fetch-site")
        .is_some_and(|site| site == "cross-site" || site == "same-site");
    Err(Box::new(match error {
        // Browsers omit the cookie when following a link from another site, but send it when our own page reloads the
        // URL.
        RequestAuthError::NoCredentials if from_other_origin && head.method == Method::GET => {
            let layout = Layout::new(connection, None);
            render(&RefreshPage { layout, url: next }, StatusCode::OK)
        }
        RequestAuthError::TooManySessions(text) => {
            message_page(connection, StatusCode::TOO_MANY_REQUESTS, "Too many sessions", text)
        }
        RequestAuthError::OtherAccount(current) => other_account_page(connection, &current),
        RequestAuthError::NoCredentials => {
            sign_in::SignInForm::new(next).to_response(connection, StatusCode::UNAUTHORIZED)
        }
        RequestAuthError::InvalidCredentials | RequestAuthError::SessionExpired | RequestAuthError::CrossSite => {
            let mut form = sign_in::SignInForm::new(next);
            form.message = "Your session has expired. Sign in again to continue.";
            let mut response = form.to_response(connection, StatusCode::UNAUTHORIZED);
            web_session::clear_cookie(connection, &mut response);
            response
        }
    }))
}

/// Reads a submitted form. Returns an error page if it is too large or malformed.
async fn read_form(connection: &Connection, body: &mut Incoming) -> Result<Query, ErrorResponse> {
    let text = "The form couldn’t be read. Go back and try again.";
    let form = parse_form(body).await;
    form.ok_or_else(|| {
        Box::new(message_page(
            connection,
            StatusCode::BAD_REQUEST,
            "Invalid request",
            text,
        ))
    })
}

async fn parse_form(body: &mut Incoming) -> Option<Query> {
    let bytes = read_body(body, MAX_FORM_BYTES).await?;
    Query::parse(Some(std::str::from_utf8(&bytes).ok()?)).ok()
}

/// Returns the value of a form field, or an empty string if it is missing.
fn field(form: &Query, name: &str) -> String {
    String::from_utf8_lossy(form.get(name).unwrap_or_default()).into_owned()
}
