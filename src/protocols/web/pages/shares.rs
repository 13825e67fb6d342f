//! The page on which an account lists and revokes its share links. The script `shares.js` creates them.

use argosy_auth::shares::link_owner;
use argosy_model::catalog::tables::shares::{SharePolicy, ShareSummary};
use argosy_model::clock::UnixMillis;
use argosy_session::Session;
use askama::Template;
use http::request::Parts;
use http::{Method, StatusCode};
use hyper::body::Incoming;

use super::account::AccountContext;
use super::html::{Layout, display_name, render};
use super::{field, redirect};
use crate::connection::Connection;
use crate::response::Response;
use crate::{account_api, files};

/// The path of the page.
pub(super) const PATH: &str = "/account/shares";

#[derive(Template)]
#[template(path = "shares.html")]
struct SharesPage<'a> {
    layout: Layout<'a>,
    account: &'a str,
    may_share: bool,
    shares: Vec<ShareSummary>,
    revoked: bool,
    error: String,
}

fn expiry(share: &ShareSummary) -> UnixMillis {
    UnixMillis::from_rfc3339(&share.expires_at).unwrap_or(UnixMillis(0))
}

/// Returns which links the session may create, or `None` if it may create none.
pub(super) fn policy(connection: &Connection, session: &Session) -> Option<SharePolicy> {
    let view = (connection.service.node.views)();
    let policy = argosy_auth::shares::policy(&view, session, &link_owner(&view, session).ok()?.spec);
    (policy.downloads || policy.uploads).then_some(policy)
}

/// Shows the page, after revoking a link if the request is a `POST`.
pub(super) async fn handle(connection: &Connection, head: &Parts, body: &mut Incoming) -> Response {
    let authenticated = match head.method {
        Method::POST => AccountContext::from_form(connection, head, body).await,
        _ => (AccountContext::authenticate(connection, head).await).map(|context| (context, Default::default())),
    };
    let (context, form) = match authenticated {
        Ok(parsed) => parsed,
        Err(response) => return *response,
    };

    let session = context.guard.session();
    let _busy = connection.mark_busy();

    let mut status = StatusCode::OK;
    let mut error = String::new();
    if head.method == Method::POST {
        let authenticator = &connection.service.node.authenticator;
        match authenticator.revoke_share(session, &field(&form, "id")).await {
            Ok(()) => return redirect(&format!("{PATH}?revoked")),
            Err(failure) => {
                status = account_api::error_status(&failure).0;
                error = format!("{failure}.");
            }
        }
    }

    let page = SharesPage {
        layout: Layout::new(connection, Some(session.account())),
        account: session.account().as_str(),
        may_share: policy(connection, session).is_some(),
        shares: files::shares::list(connection, session).unwrap_or_default(),
        revoked: head.uri.query() == Some("revoked"),
        error,
    };
    render(&page, status)
}
