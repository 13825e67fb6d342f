//! Where an account is signed in, on its own page: the sessions of all nodes, and their end.

use std::collections::BTreeSet;

use argosy_model::ids::SessionId;
use argosy_service::account_sessions::Everywhere;
use http::StatusCode;
use http::request::Parts;
use hyper::body::Incoming;

use super::account::Own;
use super::{field, said, to};
use crate::account_api::end_session;
use crate::connection::Connection;
use crate::limits::SESSIONS_SHOWN_MAX;
use crate::response::Response;

/// Lists the account's sessions on all nodes. A browser session appears once, however many nodes it uses.
pub(super) async fn list(own: &Own<'_>) -> Everywhere {
    let node = &own.connection.service.node;
    let mut all = node.own_sessions.list(own.live.session().account().clone()).await;
    let mut browsers = BTreeSet::new();
    all.sessions
        .retain(|session| session.web.is_none_or(|web| browsers.insert(web.id)));
    all.sessions.truncate(SESSIONS_SHOWN_MAX);
    all
}

/// POST: ends a session of the account, on whatever node; one of a browser, on all.
pub(super) async fn end(connection: &Connection, head: &Parts, body: Incoming) -> Response {
    let (own, sent) = match Own::by_form(connection, head, body).await {
        Ok(asked) => asked,
        Err(answer) => return *answer,
    };
    let _working = connection.work();
    let Ok(id) = field(&sent, "id").parse::<SessionId>() else {
        return to("/account");
    };
    match end_session(connection, own.live.session().account(), id).await {
        // Where there was none it has ended meanwhile.
        Ok(_) => to("/account?done=session"),
        Err(reason) => {
            tracing::warn!(%reason, "a web session could not be ended everywhere");
            let text = "The cluster could not be told to end the session everywhere. Try again in a moment.";
            said(connection, StatusCode::SERVICE_UNAVAILABLE, "Not ended", text)
        }
    }
}
