//! The page on which an account sees what has become of its links and uploads, and revokes links.
//!
//! It names no transfer or other account. The script `shares.js` creates the links.

use argosy_api::files::{TrackedFile, TrackedFiles, TrackingState};
use argosy_model::catalog::tables::shares::ShareSummary;
use argosy_model::clock::UnixMillis;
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
pub(super) const PATH: &str = "/account/sent";

#[derive(Template)]
#[template(path = "sent.html")]
struct SentPage<'a> {
    layout: Layout<'a>,
    account: &'a str,
    is_partner: bool,
    shares: Vec<ShareSummary>,
    /// `None` if they cannot be listed at the moment.
    uploads: Option<TrackedFiles>,
    revoked: bool,
    error: String,
}

impl SentPage<'_> {
    fn status(&self, file: &TrackedFile) -> &'static str {
        status(file, self.is_partner)
    }
}

fn parse_time(text: &str) -> UnixMillis {
    UnixMillis::from_rfc3339(text).unwrap_or(UnixMillis(0))
}

/// Returns the path by which a link is known to its owner.
fn title(share: &ShareSummary) -> &str {
    share.files.first().map_or(&share.path, |file| &file.path)
}

/// Returns the state of a file in the terms of its sender.
pub(super) fn status(file: &TrackedFile, is_partner: bool) -> &'static str {
    let is_on_route = is_partner || !file.partners.is_empty() || !file.deliveries.is_empty();
    let is_collected = file
        .downloads
        .iter()
        .any(|download| Some(&download.account) != file.sender.as_ref());
    match file.state {
        TrackingState::Rejected => "Rejected",
        TrackingState::Collected if is_collected => "Received and collected",
        _ if file.delivered_at().is_some() => "Received and delivered",
        TrackingState::Waiting if is_partner => "Received, being processed",
        TrackingState::Waiting => "Received, not delivered yet",
        TrackingState::Failed | TrackingState::InDoubt | TrackingState::Skipped => "Received, but not delivered",
        _ if is_collected => "Received and collected",
        _ if file.copies.is_empty() => "Deleted or replaced",
        _ if is_on_route => "Received",
        _ => "Uploaded",
    }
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

    let after = head.uri.query().and_then(|query| query.strip_prefix("after="));
    let uploads = connection.vfs.sent_files(session, after).await;
    let shares = match after {
        Some(_) => Vec::new(),
        None => files::shares::list(connection, session).unwrap_or_default(),
    };

    let account = session.effective_account(&(connection.service.node.views)());
    let is_partner = account.is_ok_and(|account| account.spec.partner.is_some());

    let page = SentPage {
        layout: Layout::new(connection, Some(session.account())),
        account: session.account().as_str(),
        is_partner,
        shares,
        uploads,
        revoked: head.uri.query() == Some("revoked"),
        error,
    };
    render(&page, status)
}
