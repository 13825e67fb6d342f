//! The page on which an account finds its deleted and replaced files, and restores them.

use argosy_model::catalog::archive::ArchiveReason;
use argosy_vfs::VfsError;
use argosy_vfs::archive::LostFile;
use askama::Template;
use futures_util::FutureExt;
use http::request::Parts;
use http::{Method, StatusCode};
use hyper::body::Incoming;

use super::account::AccountContext;
use super::field;
use super::html::{Layout, display_name, render};
use crate::connection::Connection;
use crate::response::Response;

/// The path of the page.
pub(super) const PATH: &str = "/account/deleted";

#[derive(Template)]
#[template(path = "deleted.html")]
struct DeletedPage<'a> {
    layout: Layout<'a>,
    /// `None` if they cannot be listed at the moment.
    files: Option<Vec<LostFile>>,
    /// The path of the file that has just been restored.
    restored: Option<String>,
    error: Option<String>,
}

fn what_happened(lost: &LostFile) -> &'static str {
    match lost.file.entry.reason {
        ArchiveReason::Replaced => "Replaced",
        _ => "Deleted",
    }
}

/// Shows the page, after restoring a file if the request is a `POST`.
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
    let mut page = DeletedPage {
        layout: Layout::new(connection, Some(session.account())),
        files: None,
        restored: None,
        error: None,
    };

    if head.method == Method::POST {
        match connection
            .vfs
            .restore_lost_file(session, &field(&form, "id"))
            .boxed()
            .await
        {
            Ok(path) => page.restored = Some(display_name(path.as_bytes())),
            Err(VfsError::NotFound) => page.error = Some("it has been restored already, or has expired".to_owned()),
            Err(error) => page.error = Some(error.to_string()),
        }
    }

    page.files = connection.vfs.lost_files(session).boxed().await.ok();
    let status = if page.error.is_some() {
        StatusCode::CONFLICT
    } else {
        StatusCode::OK
    };
    render(&page, status)
}
