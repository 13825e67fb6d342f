//! `GET /api/v1/sessions` and `POST /api/v1/sessions/ID/close`: the active sessions on all nodes.

use std::sync::Arc;

use argosy_events::Event;
use argosy_model::catalog::AdminRole;
use argosy_model::ids::SessionId;
use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{get, post};
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Route;
use crate::changes::propose;
use crate::openapi::{DocExt, OperationDoc, array_schema, object_schema, type_schema};
use crate::peers::{CLOSE_SESSION, ListSessionsRequest, SESSIONS};
use crate::problem::{Problem, ProblemKind};
use crate::request::list_query;
use crate::request::query::{PathSegment, QueryParams};
use crate::security::authn::Caller;
use crate::{AdminApi, limits};

/// Returns the session routes.
pub fn routes() -> Vec<Route> {
    let text = || type_schema("string");
    let session = [
        "id",
        "account",
        "service",
        "protocol",
        "peer",
        "started_at",
        "credential",
        "node",
    ];
    let mut session: Vec<_> = session.map(|name| (name, text())).into();
    session.extend([
        ("provider", json!({ "type": ["string", "null"] })),
        ("bytes_in", type_schema("integer")),
        ("bytes_out", type_schema("integer")),
        ("rate_in", type_schema("integer")),
        ("rate_out", type_schema("integer")),
    ]);
    let unreachable = array_schema(object_schema(&[("node", text()), ("reason", text())]));
    let page = object_schema(&[
        ("sessions", array_schema(object_schema(&session))),
        ("count", type_schema("integer")),
        ("unreachable", unreachable),
        ("next", json!({ "type": ["string", "null"] })),
    ]);
    let mut sessions = OperationDoc::new("List the sessions of all nodes", page).with_pagination(text());
    for name in ["account", "provider", "service", "protocol", "node"] {
        sessions = sessions.query(name, text(), "Return only sessions that match this value.");
    }
    let closed = OperationDoc::new(
        "Close a session",
        object_schema(&[("closed", text()), ("node", text())]),
    );
    vec![
        Route::new("GET", "/api/v1/sessions", get(self::list_sessions), sessions),
        Route::new("POST", "/api/v1/sessions/{id}/close", post(close), closed),
    ]
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct SessionQuery {
    account: Option<String>,
    provider: Option<String>,
    service: Option<String>,
    protocol: Option<String>,
    node: Option<String>,
    limit: Option<String>,
    after: Option<String>,
}

async fn list_sessions(
    State(api): State<Arc<AdminApi>>,
    QueryParams(query): QueryParams<SessionQuery>,
) -> Result<Response, Problem> {
    let limit = query
        .limit
        .as_deref()
        .map_or(Ok(limits::DEFAULT_PAGE_SIZE), list_query::parse_limit)?;
    let request = ListSessionsRequest {
        account: query.account,
        provider: query.provider,
        service: query.service,
        protocol: query.protocol,
        after: query.after,
        // One more shows whether there is a next page.
        limit: Some(limit + 1),
    };
    let responses = api.node.call_all(SESSIONS, &request, limits::PEER_DEADLINE).await;
    let (mut found, mut unreachable, mut count) = (Vec::new(), Vec::new(), 0);
    for node in responses {
        let name = node.member.name;
        let is_selected = query.node.as_deref().is_none_or(|selected| selected == name);
        match node.result {
            Ok(response) => {
                count += response.count;
                if is_selected {
                    found.extend(response.sessions.into_iter().map(|row| (row, name.clone())));
                }
            }
            Err(reason) if is_selected => unreachable.push(json!({ "node": name, "reason": reason.to_string() })),
            // The query excludes this node's sessions.
            Err(_) => {}
        }
    }
    found.sort_by(|(left, _), (right, _)| left.id.cmp(&right.id));
    let next = (found.len() > limit).then(|| {
        found.truncate(limit);
        found.last().map(|(row, _)| row.id.clone())
    });
    let sessions: Vec<_> = found
        .into_iter()
        .map(|(row, node)| {
            let mut value = serde_json::to_value(row).unwrap_or(Value::Null);
            value["node"] = node.into();
            value
        })
        .collect();
    let body = json!({ "sessions": sessions, "count": count, "unreachable": unreachable, "next": next.flatten() });
    Ok(propose::json_response(StatusCode::OK, &body))
}

async fn close(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    segment: PathSegment,
) -> Result<Response, Problem> {
    let id: SessionId = segment
        .0
        .parse()
        .map_err(|error| Problem::new(ProblemKind::Malformed, format!("{error}")))?;
    let task = async move {
        let closed = close_on_any_node(&api, &caller, id).await;
        api.node.journal.record(Event::SessionCloseRequested {
            request: caller.audit(&closed),
            session: id,
            target: closed.as_ref().ok().cloned(),
        });
        closed
    };
    let node = propose::run_to_completion(task).await?;
    let body = json!({ "closed": id.to_string(), "node": node });
    Ok(propose::json_response(StatusCode::OK, &body))
}

/// Sends the close request to every node, and returns the name of the node that had the session.
async fn close_on_any_node(api: &AdminApi, caller: &Caller, id: SessionId) -> Result<String, Problem> {
    caller.confirm_role(api, AdminRole::Operator).await?;
    let responses = api.node.call_all(CLOSE_SESSION, &id, limits::PEER_DEADLINE).await;
    let mut unreachable = Vec::new();
    for node in responses {
        match node.result {
            Ok(true) => return Ok(node.member.name),
            Ok(_) => {}
            Err(reason) => unreachable.push(json!({ "node": node.member.name, "reason": reason.to_string() })),
        }
    }
    if unreachable.is_empty() {
        return Err(Problem::new(ProblemKind::NotFound, format!("no node has session {id}")));
    }
    let detail = format!("no reachable node has session {id}, but some nodes are unreachable");
    Err(Problem::new(ProblemKind::NodeOperationFailed, detail).with("unreachable", unreachable))
}
