//! `GET /api/v1/sessions` and `POST /api/v1/sessions/ID/close`: live sessions of all nodes.

use std::sync::Arc;

use argosy_cluster::{Member, NodeId, PeerError};
use argosy_events::Event;
use argosy_model::catalog::AdminRole;
use argosy_model::ids::SessionId;
use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{get, post};
use futures_util::future::join_all;
use http::StatusCode;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Route;
use crate::changes::propose;
use crate::openapi::{Doc, DocExt, fields, list, of_type};
use crate::peers::{self, CLOSE_SESSION, CloseAnswer, CloseQuestion, SESSIONS, SessionsAnswer, SessionsQuestion};
use crate::problem::{Problem, ProblemKind};
use crate::request::list_query;
use crate::request::query::{Options, PathPart};
use crate::security::authn::Caller;
use crate::{AdminApi, limits};

/// Its routes.
pub fn routes() -> Vec<Route> {
    let text = || of_type("string");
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
    session.extend([("bytes_in", of_type("integer")), ("bytes_out", of_type("integer"))]);
    let silent = list(fields(&[("node", text()), ("reason", text())]));
    let page = fields(&[
        ("sessions", list(fields(&session))),
        ("count", of_type("integer")),
        ("unreachable", silent),
        ("next", json!({ "type": ["string", "null"] })),
    ]);
    let mut sessions = Doc::new("List the sessions of all nodes", page).pages(text());
    for name in ["account", "service", "protocol", "node"] {
        sessions = sessions.option(name, text(), "Only what this fits.");
    }
    let closed = Doc::new("Close a session", fields(&[("closed", text()), ("node", text())]));
    vec![
        Route::new("GET", "/api/v1/sessions", get(self::list_sessions), sessions),
        Route::new("POST", "/api/v1/sessions/{id}/close", post(close), closed),
    ]
}

/// What a member answered.
pub struct Asked<T> {
    /// Which member.
    pub id: NodeId,
    /// What the membership knows of it.
    pub member: Member,
    /// Its answer, or why there is none.
    pub answer: Result<T, MemberError>,
}

/// Why a member gave no usable response.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    /// The member could not be reached.
    #[error("{0}")]
    Unreachable(String),
    /// The member rejected the request.
    #[error("it refused to answer: {0}")]
    Rejected(String),
    /// The request or the response could not be encoded or decoded.
    #[error(transparent)]
    Message(#[from] peers::PeerMessageError),
}

/// Asks every member, all at once.
pub async fn ask<Q: Serialize, T: DeserializeOwned>(
    api: &AdminApi,
    route: &'static str,
    question: &Q,
) -> Vec<Asked<T>> {
    let members = api.cluster.status().members;
    join_all(members.into_iter().map(|(id, member)| {
        let question = peers::encode(question);
        let call = async move {
            match api.cluster.call(id, route, question?, limits::PEER_DEADLINE).await {
                Ok(bytes) => Ok(peers::decode(route, &bytes)?),
                Err(PeerError::Unreachable(reason)) => Err(MemberError::Unreachable(reason)),
                Err(PeerError::Refused(reason)) => Err(MemberError::Rejected(reason)),
            }
        };
        async move {
            let answer = call.await;
            Asked { id, member, answer }
        }
    }))
    .await
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct SessionQuery {
    account: Option<String>,
    service: Option<String>,
    protocol: Option<String>,
    node: Option<String>,
    limit: Option<String>,
    after: Option<String>,
}

async fn list_sessions(
    State(api): State<Arc<AdminApi>>,
    Options(query): Options<SessionQuery>,
) -> Result<Response, Problem> {
    let limit = query
        .limit
        .as_deref()
        .map_or(Ok(limits::PAGE_DEFAULT), list_query::limit)?;
    let question = SessionsQuestion {
        account: query.account,
        service: query.service,
        protocol: query.protocol,
        after: query.after,
    };
    let asked: Vec<Asked<SessionsAnswer>> = ask(&api, SESSIONS, &question).await;
    let (mut found, mut unreachable, mut count) = (Vec::new(), Vec::new(), 0);
    for node in asked {
        let name = node.member.name;
        let is_meant = query.node.as_deref().is_none_or(|meant| meant == name);
        match node.answer {
            Ok(answer) => {
                count += answer.count;
                if is_meant {
                    found.extend(answer.sessions.into_iter().map(|row| (row, name.clone())));
                }
            }
            Err(reason) if is_meant => unreachable.push(json!({ "node": name, "reason": reason.to_string() })),
            // Nobody misses its sessions.
            Err(_) => {}
        }
    }
    found.sort_by(|(one, _), (other, _)| one.id.cmp(&other.id));
    let next = (found.len() > limit).then(|| {
        found.truncate(limit);
        found.last().map(|(row, _)| row.id.clone())
    });
    let sessions: Vec<_> = found
        .into_iter()
        .map(|(row, node)| {
            let mut shown = serde_json::to_value(row).unwrap_or(Value::Null);
            shown["node"] = node.into();
            shown
        })
        .collect();
    let body = json!({ "sessions": sessions, "count": count, "unreachable": unreachable, "next": next.flatten() });
    Ok(propose::json(StatusCode::OK, &body))
}

async fn close(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    part: PathPart,
) -> Result<Response, Problem> {
    let id: SessionId = part
        .0
        .parse()
        .map_err(|error| Problem::new(ProblemKind::Malformed, format!("{error}")))?;
    let closing = async move {
        let closed = close_anywhere(&api, &caller, id).await;
        api.journal.record(Event::SessionCloseRequested {
            request: caller.audit(&closed),
            session: id,
            target: closed.as_ref().ok().cloned(),
        });
        closed
    };
    let node = propose::to_its_end(closing).await?;
    let body = json!({ "closed": id.to_string(), "node": node });
    Ok(propose::json(StatusCode::OK, &body))
}

/// Asks every node to close the session; gives the name of the one that had it.
async fn close_anywhere(api: &AdminApi, caller: &Caller, id: SessionId) -> Result<String, Problem> {
    caller.confirm(api, AdminRole::Operator).await?;
    let asked: Vec<Asked<CloseAnswer>> = ask(api, CLOSE_SESSION, &CloseQuestion { id: id.to_string() }).await;
    let mut unreachable = Vec::new();
    for node in asked {
        match node.answer {
            Ok(answer) if answer.closed => return Ok(node.member.name),
            Ok(_) => {}
            Err(reason) => unreachable.push(json!({ "node": node.member.name, "reason": reason.to_string() })),
        }
    }
    if unreachable.is_empty() {
        return Err(Problem::new(
            ProblemKind::NotFound,
            format!("no node has a session {id}"),
        ));
    }
    let detail = format!("no node that answers has a session {id}, but not every node answers");
    Err(Problem::new(ProblemKind::NodeOperationFailed, detail).with("unreachable", unreachable))
}
