//! The page on which an account sees what has become of its links and uploads, and revokes links.
//!
//! It names no transfer or other account. The script `shares.js` creates the links.

use std::collections::BTreeSet;
use std::sync::Arc;

use argosy_api::files::{TrackedFile, TrackedFiles, TrackingState};
use argosy_auth::shares::owned_by;
use argosy_model::catalog::tables::shares::{Share, ShareSummary, SharedFile};
use argosy_model::clock::UnixMillis;
use argosy_session::Session;
use argosy_vfs::VfsError;
use askama::Template;
use futures_util::{StreamExt, stream};
use http::request::Parts;
use http::{Method, StatusCode};
use hyper::body::Incoming;
use tokio::time::sleep;

use super::account::AccountContext;
use super::html::{Layout, display_name, render};
use super::{field, redirect};
use crate::connection::Connection;
use crate::files::archive::plan::collect_items;
use crate::files::shares::current_version;
use crate::limits::OVERVIEW_TIMEOUT;
use crate::response::Response;
use crate::{account_api, files};

/// The path of the page.
pub(super) const PATH: &str = "/account/sent";

/// Maximum number of sent files that the page looks for on their storage, and how many at a time.
const MAX_CHECKED_FILES: usize = 500;
const CONCURRENT_CHECKS: usize = 8;

#[derive(Template)]
#[template(path = "sent.html")]
struct SentPage<'a> {
    layout: Layout<'a>,
    account: &'a str,
    is_partner: bool,
    /// The links, those that have ended last.
    shares: Vec<ShareSummary>,
    /// The ID of a link and the path, for each file that is no longer as it was sent.
    gone: BTreeSet<(String, String)>,
    /// `None` if they cannot be listed at the moment.
    uploads: Option<TrackedFiles>,
    revoked: bool,
    error: String,
}

impl SentPage<'_> {
    fn status(&self, file: &TrackedFile) -> &'static str {
        status(file, self.is_partner)
    }

    fn is_gone(&self, share: &ShareSummary, path: &str) -> bool {
        self.gone.contains(&(share.id.clone(), path.to_owned()))
    }
}

fn has_ended(share: &ShareSummary) -> bool {
    ["expired", "revoked"].contains(&share.state.as_str())
}

/// Returns the files and folders that the newest links no longer serve.
async fn find_gone(connection: &Connection, session: &Arc<Session>) -> BTreeSet<(String, String)> {
    let node = &connection.service.node;
    let view = (node.views)();
    let mut shares = Vec::from_iter(owned_by(&view, session).filter(|share| node.clock.now() < share.expires_at));
    shares.sort_by_key(|share| std::cmp::Reverse(share.created_at));

    let mut checks = Vec::new();
    for share in shares {
        let files = share.target.files();
        checks.extend(files.iter().map(|file| check(connection, session, share, Some(file))));
        if files.is_empty() {
            checks.push(check(connection, session, share, None));
        }
    }
    checks.truncate(MAX_CHECKED_FILES);

    let results = stream::iter(checks).buffer_unordered(CONCURRENT_CHECKS);
    let results: Vec<_> = results.take_until(sleep(OVERVIEW_TIMEOUT)).collect().await;
    results.into_iter().flatten().collect()
}

/// Returns the entry of [`SentPage::gone`] if `file`, or else the folder of `share`, is gone.
async fn check(
    connection: &Connection,
    session: &Arc<Session>,
    share: &Share,
    file: Option<&SharedFile>,
) -> Option<(String, String)> {
    let path = file.map_or(&share.path, |file| &file.path);
    let is_there = match file {
        Some(file) => current_version(connection, session, path)
            .await
            .map(|version| version == file.version),
        None => has_contents(connection, session, share).await,
    };

    let is_gone = matches!(is_there, Ok(false) | Err(VfsError::NotFound | VfsError::IsFolder));
    is_gone.then(|| {
        (
            share.id.to_string(),
            String::from_utf8_lossy(path.as_bytes()).into_owned(),
        )
    })
}

/// Returns whether the folder of `share` still has all files that were sent.
async fn has_contents(connection: &Connection, session: &Arc<Session>, share: &Share) -> Result<bool, VfsError> {
    let Some(contents) = &share.contents else {
        return connection
            .vfs
            .attributes(session, &share.path, false)
            .await
            .map(|_| true);
    };

    let items = collect_items(&connection.vfs, session, vec![share.path.clone()]).await;
    let items = items.map_err(|(_, error)| error)?;
    let files = items.iter().filter(|item| !item.is_folder);
    let sent = files.filter(|item| contents.contains(&item.path, item.listed_version()));
    Ok(sent.count() >= contents.file_count())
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
    let mut shares = Vec::new();
    let mut gone = BTreeSet::new();
    if after.is_none() {
        shares.extend(files::shares::list(connection, session).unwrap_or_default());
        shares.extend(files::shares::list_ended(connection, session).unwrap_or_default());
        gone = find_gone(connection, session).await;
    }

    let account = session.effective_account(&(connection.service.node.views)());
    let is_partner = account.is_ok_and(|account| account.spec.partner.is_some());

    let page = SentPage {
        layout: Layout::new(connection, Some(session.account())),
        account: session.account().as_str(),
        is_partner,
        shares,
        gone,
        uploads,
        revoked: head.uri.query() == Some("revoked"),
        error,
    };
    render(&page, status)
}
