//! The page on which an account sees what has become of its uploads. It names no folder, transfer or other account.

use argosy_api::files::{TrackedFile, TrackedFiles, TrackingState};
use askama::Template;
use http::StatusCode;
use http::request::Parts;

use super::account::AccountContext;
use super::html::{Layout, display_name, render};
use super::message_page;
use crate::connection::Connection;
use crate::response::Response;

/// The path of the page.
pub(super) const PATH: &str = "/account/sent";

#[derive(Template)]
#[template(path = "sent.html")]
struct SentPage<'a> {
    layout: Layout<'a>,
    page: TrackedFiles,
}

/// Returns the state of a file in the terms of its sender.
fn status(file: &TrackedFile) -> &'static str {
    let is_collected = file
        .downloads
        .iter()
        .any(|download| Some(&download.account) != file.sender.as_ref());
    match file.state {
        TrackingState::Rejected => "Rejected",
        _ if file.delivered_at().is_some() => "Delivered",
        TrackingState::Waiting => "Not delivered yet",
        TrackingState::Failed | TrackingState::InDoubt | TrackingState::Skipped => "Not delivered",
        _ if is_collected => "Collected",
        _ if file.copies.is_empty() => "Deleted or replaced",
        _ => "Received",
    }
}

/// Shows the page.
pub(super) async fn get(connection: &Connection, head: &Parts) -> Response {
    let context = match AccountContext::authenticate(connection, head).await {
        Ok(context) => context,
        Err(response) => return *response,
    };

    let session = context.guard.session();
    let _busy = connection.mark_busy();

    let after = head.uri.query().and_then(|query| query.strip_prefix("after="));
    let Some(page) = connection.vfs.sent_files(session, after).await else {
        let text = "Your files can’t be listed right now. Try again in a moment.";
        return message_page(
            connection,
            StatusCode::SERVICE_UNAVAILABLE,
            "Sent files unavailable",
            text,
        );
    };

    render(
        &SentPage {
            layout: Layout::new(connection, Some(session.account())),
            page,
        },
        StatusCode::OK,
    )
}
