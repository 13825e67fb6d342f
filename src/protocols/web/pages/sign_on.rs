//! Single sign-on: sends the browser to an identity provider, and handles its callback on any node.

use argosy_auth::AuthError;
use argosy_auth::provider::{ExternalIdentity, PendingSignOn, ProviderError};
use argosy_auth::reason::{Reason, ReasonCode};
use argosy_model::catalog::ProviderSource;
use argosy_model::ids::Name;
use argosy_net::http::sign_on::{SignOnCookie, redirect_uri};
use askama::Template;
use http::request::Parts;
use http::{HeaderValue, StatusCode, header};
use hyper::body::Incoming;
use serde::{Deserialize, Serialize};

use super::html::{Layout, display_name, render};
use super::sign_in::safe_redirect_target;
use super::{RefreshPage, field, read_form, second_factor};
use crate::auth::{self, LoginError};
use crate::connection::Connection;
use crate::limits::MAX_SIGN_ON_TARGET_BYTES;
use crate::response::Response;
use crate::web_session;

/// The path of the redirect URI that is registered with the provider.
pub(super) const CALLBACK_PATH: &str = "/sign-in/callback";

/// The authentication method in events.
const METHOD: &str = "sso";

/// The same message is used for every failure, so that it does not reveal the cause.
const SIGN_ON_FAILED: &str = "Single sign-on didn’t complete, or this account can’t sign in here. \
    If it happens again, contact your administrator.";

/// A button on the sign-in page.
pub(super) struct ProviderButton {
    pub(super) provider: Name,
    pub(super) label: String,
}

/// The contents of the cookie.
#[derive(Serialize, Deserialize)]
struct SignOnState {
    provider: Name,
    pending: PendingSignOn,
    /// The page to open afterwards.
    next: String,
}

#[derive(Template)]
#[template(path = "sign_on_failed.html")]
struct FailurePage<'a> {
    layout: Layout<'a>,
    text: &'a str,
    next: &'a str,
}

/// Returns a button for each of the service's providers that offers single sign-on.
pub(super) fn buttons(connection: &Connection) -> Vec<ProviderButton> {
    let view = (connection.service.node.views)();
    let service = view.services.get(&connection.service.name);
    let providers = service.map(|service| service.spec.providers(&view));
    let buttons = providers.into_iter().flatten().filter_map(|provider| {
        let ProviderSource::Oidc(spec) = &provider.spec.source else {
            return None;
        };
        Some(ProviderButton {
            provider: provider.name.clone(),
            label: display_name(spec.display_name.as_deref().unwrap_or(provider.name.as_str())),
        })
    });
    buttons.collect()
}

/// Handles `POST /sign-in/sso`. The form has a provider and a redirect target.
pub(super) async fn begin(connection: &Connection, head: &Parts, body: &mut Incoming) -> Response {
    let _read_limit = connection.limit_buffering();
    let fields = match read_form(connection, body).await {
        Ok(fields) => fields,
        Err(response) => return *response,
    };
    let _busy = connection.mark_busy();
    let next = Some(field(&fields, "next")).filter(|next| next.len() <= MAX_SIGN_ON_TARGET_BYTES);
    let next = safe_redirect_target(next.as_deref().unwrap_or_default());
    let result = send_to_provider(connection, head, &field(&fields, "provider"), next).await;
    result.unwrap_or_else(|reason| refuse(connection, "", reason, next))
}

async fn send_to_provider(
    connection: &Connection,
    head: &Parts,
    provider: &str,
    next: &str,
) -> Result<Response, Reason> {
    let node = &connection.service.node;
    let mut offered = buttons(connection).into_iter().map(|button| button.provider);
    let provider = offered.find(|name| name.as_str() == provider);
    let provider = provider.ok_or_else(|| Reason::from(&AuthError::ProviderNotUsed))?;
    let callback = redirect_uri(&head.headers, CALLBACK_PATH);
    let callback =
        callback.ok_or_else(|| Reason::new(ReasonCode::Invalid, "the request has no valid `Origin` header"))?;
    let begun = node.authenticator.begin_sign_on(&provider, &callback).await;
    let (url, pending) = begun.map_err(|error| Reason::from(&error))?;
    let state = SignOnState {
        provider,
        pending,
        next: next.to_owned(),
    };
    let sealed = cookie(connection).set(&state, node.clock.now());
    let sealed = sealed.map_err(|error| Reason::new(ReasonCode::Unavailable, error))?;
    Ok(with_cookie(navigate(connection, &url), &sealed))
}

/// Handles the provider's callback.
pub(super) async fn finish(connection: &Connection, head: &Parts) -> Response {
    let _busy = connection.mark_busy();
    let node = &connection.service.node;

    let cookie = cookie(connection);
    let Some(SignOnState {
        provider,
        pending,
        next,
    }) = cookie.get(&head.headers, node.clock.now())
    else {
        let text = "the browser has no sign-on in progress: it has ended or expired, or began under another host name";
        return refuse(connection, "", Reason::new(ReasonCode::InvalidToken, text), "/files/");
    };

    let query = head.uri.query().unwrap_or_default();
    let identity = match node.authenticator.finish_sign_on(&provider, pending, query).await {
        Ok(identity) => identity,
        Err(error) => {
            let username = match &error {
                AuthError::Provider(
                    _,
                    ProviderError::Denied {
                        username: Some(name), ..
                    },
                ) => name.as_str(),
                _ => "",
            };
            return refuse(connection, username, Reason::from(&error), &next);
        }
    };

    let username = identity.username.clone();
    let response = match start_session(connection, identity, &next).await {
        Ok(response) => response,
        Err(LoginError::Rejected(mut reason)) => {
            reason.provider = Some(provider);
            refuse(connection, username.as_str(), reason, &next)
        }
        Err(LoginError::TooManySessions(text)) => failure_page(connection, StatusCode::TOO_MANY_REQUESTS, text, &next),
    };

    with_cookie(response, &cookie.clear())
}

/// Starts a web session and opens `next`, or asks for the second factor first.
async fn start_session(
    connection: &Connection,
    identity: ExternalIdentity,
    next: &str,
) -> Result<Response, LoginError> {
    let authenticator = &connection.service.node.authenticator;
    let admitted = authenticator.log_in_with_sign_on(identity, &connection.login_client);
    let mut principal = admitted.map_err(|error| LoginError::Rejected(Reason::from(&error)))?;
    if let Some(certificate) = &connection.certificate {
        principal = principal.with_client_certificate(certificate);
    }

    let next = &super::folder::landing(connection, &principal, next);
    let verified = authenticator.verify_second_factor(principal, None, None, &connection.login_client);
    let sign_in = super::sign_in::SignIn {
        method: METHOD,
        must_change_password: false,
        next,
    };
    let principal = match verified.await {
        Ok(principal) => principal,
        Err(error) => return super::challenge::ask_or_reject(connection, error, sign_in),
    };

    if let Some(page) = second_factor::challenge(connection, &principal, next) {
        return page;
    }

    let mut response = navigate(connection, next);
    web_session::start(connection, &principal, METHOD, &mut response).await?;
    Ok(response)
}

fn cookie(connection: &Connection) -> SignOnCookie<'_> {
    SignOnCookie {
        name: "argosy-sign-on",
        purpose: format!("web sign-on/{}", connection.service.name),
        secret: &connection.service.node.secret,
        secure: connection.is_secure(),
    }
}

/// Adds a cookie to those that `response` already sets.
fn with_cookie(mut response: Response, cookie: &str) -> Response {
    if let Ok(value) = HeaderValue::from_str(cookie) {
        response.headers_mut().append(header::SET_COOKIE, value);
    }
    response
}

/// Returns a page that opens `url`. [`argosy_net::http::sign_on`] explains why a redirect does not work.
fn navigate(connection: &Connection, url: &str) -> Response {
    let layout = Layout::new(connection, None);
    render(&RefreshPage { layout, url }, StatusCode::OK)
}

/// Records a failed sign-on. `username` is empty if it is not known.
fn refuse(connection: &Connection, username: &str, reason: Reason, next: &str) -> Response {
    auth::record_failed_login(connection, username, METHOD, reason);
    failure_page(connection, StatusCode::UNAUTHORIZED, SIGN_ON_FAILED, next)
}

fn failure_page(connection: &Connection, status: StatusCode, text: &str, next: &str) -> Response {
    let layout = Layout::new(connection, None);
    render(&FailurePage { layout, text, next }, status)
}
