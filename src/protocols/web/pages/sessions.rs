//! Lists and ends an account's sessions from the account page.

use std::collections::BTreeSet;

use argosy_model::ids::SessionId;
use argosy_protocol_core::account_sessions::AccountSessionList;
use http::StatusCode;

use super::account::AccountContext;
use super::{field, message_page, redirect};
use crate::account_api::end_session;
use crate::limits::MAX_LISTED_SESSIONS;
use crate::response::Response;
use crate::uri::Query;

/// Lists the account's sessions on all nodes. A browser session appears once, however many nodes it uses.
pub(super) async fn list(context: &AccountContext<'_>) -> AccountSessionList {
    let node = &context.connection.service.node;
    let mut list = node
        .account_sessions
        .list(context.guard.session().account_id().clone())
        .await;
    let mut browsers = BTreeSet::new();
    list.sessions
        .retain(|session| session.web.is_none_or(|web| browsers.insert(web.id)));
    list.sessions.truncate(MAX_LISTED_SESSIONS);
    list
}

/// Handles the form that ends a session on any node. A browser session is ended on all nodes.
pub(super) async fn end(context: &AccountContext<'_>, form: &Query) -> Response {
    let connection = context.connection;
    let Ok(id) = field(form, "id").parse::<SessionId>() else {
        return redirect("/account");
    };
    match end_session(connection, context.guard.session().account_id(), id).await {
        // If the session was not found, it has already ended.
        Ok(_) => redirect("/account?done=session"),
        Err(reason) => {
            tracing::warn!(%reason, "failed to end a web session on all nodes");
            let text = "The session couldn’t be signed out on all servers. Try again in a moment.";
            message_page(
                connection,
                StatusCode::SERVICE_UNAVAILABLE,
                "Couldn’t sign out the session",
                text,
            )
        }
    }
}
