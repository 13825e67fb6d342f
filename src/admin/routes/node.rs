//! `GET /api/v1/nodes`, `DELETE /api/v1/nodes/ID`, `POST /api/v1/nodes/ID/lead`, `POST /api/v1/join-tokens`: the members.
//!
//! What these do is left to the cluster crate; sealing anew what the catalog holds, after a removal, is done here.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use argosy_cluster::{NodeError, NodeId, RequestId};
use argosy_events::Event;
use argosy_model::catalog::{AdminRole, Object, Spec};
use argosy_model::units::TimeSpan;
use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{delete, get, post};
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::Route;
use super::status::{member, name_of};
use crate::changes::propose::{self, RequestFingerprint};
use crate::dto::fields::Fields;
use crate::dto::schema;
use crate::openapi::{Doc, DocExt, fields, list, of_type};
use crate::problem::{Problem, ProblemKind};
use crate::request::list_query::{self, Glob};
use crate::request::query::{self, Options, PathPart};
use crate::security::authn::Caller;
use crate::{AdminApi, crypto, limits, reseal};

/// Its routes.
pub fn routes() -> Vec<Route> {
    let text = || of_type("string");
    let nodes = Doc::new(
        "List the members",
        fields(&[
            ("nodes", list(of_type("object"))),
            ("next", json!({ "type": ["string", "null"] })),
        ]),
    );
    let name = json!({ "type": "string", "minLength": 1, "maxLength": limits::FILTER_BYTES_MAX });
    let nodes = nodes.option("name", name, "A pattern with `*` and `?`.").pages(text());
    let removed = fields(&[
        ("removed", of_type("integer")),
        ("name", text()),
        ("resealed", of_type("object")),
    ]);
    let removed = Doc::new("Remove a node for good", removed);
    let lead = Doc::new("Make a node the leader", fields(&[("leader", text())]));
    let ttl = json!({ "type": ["string", "null"], "description": "A duration from 1s to 7d. The default is 1h." });
    let ttl = schema::object(Map::from_iter([("ttl".to_owned(), ttl)]));
    let token = fields(&[("token", text()), ("ttl", text())]);
    let token = Doc::new("Issue a token with which one node can join", token).optional_body(ttl);
    vec![
        Route::new("GET", "/api/v1/nodes", get(self::list_nodes), nodes),
        Route::new("DELETE", "/api/v1/nodes/{id}", delete(self::remove), removed),
        Route::new("POST", "/api/v1/nodes/{id}/transfer-leader", post(self::lead), lead),
        Route::new("POST", "/api/v1/join-tokens", post(self::join_token), token),
    ]
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct NodeQuery {
    name: Option<String>,
    limit: Option<String>,
    after: Option<u64>,
}

async fn list_nodes(State(api): State<Arc<AdminApi>>, Options(query): Options<NodeQuery>) -> Result<Response, Problem> {
    let limit = query
        .limit
        .as_deref()
        .map_or(Ok(limits::PAGE_DEFAULT), list_query::limit)?;
    let name = query.name.as_deref().map(Glob::parse).transpose()?;
    let now = api.cluster.status();
    let members = now.members.iter().filter(|(id, member)| {
        let behind = query.after.is_none_or(|after| id.0 > after);
        behind && name.as_ref().is_none_or(|pattern| pattern.matches(&member.name))
    });
    let mut members: Vec<_> = members.take(limit + 1).collect();
    let next = (members.len() > limit).then(|| {
        members.truncate(limit);
        members.last().map(|(id, _)| id.0.to_string())
    });
    let nodes: Vec<_> = members
        .into_iter()
        .map(|(id, known)| member(&now, *id, known))
        .collect();
    Ok(propose::json(
        StatusCode::OK,
        &json!({ "nodes": nodes, "next": next.flatten() }),
    ))
}

/// The node that a path names by its number or by its name: a member, or one whose removal stopped half-way.
fn known_id(api: &AdminApi, part: &PathPart) -> Result<NodeId, Problem> {
    named(&api.cluster.known_nodes(), part)
}

/// A node's name can be another one's number: then neither is meant for sure, and what is removed is gone for good.
fn named(known: &BTreeMap<NodeId, String>, part: &PathPart) -> Result<NodeId, Problem> {
    let by_number = part.0.parse().map(NodeId).ok().filter(|id| known.contains_key(id));
    let by_name = known.iter().find(|(_, name)| **name == part.0).map(|(id, _)| *id);
    let refuse = |kind, reason: &str| {
        let listed: Vec<_> = known.iter().map(|(id, name)| format!("{id} ({name})")).collect();
        let detail = format!("{reason} {}; known are {}", shown(part), listed.join(", "));
        Err(Problem::new(kind, detail))
    };
    match (by_number, by_name) {
        (Some(number), Some(name)) if number != name => refuse(
            ProblemKind::Invalid,
            "nothing was done: one node has the number and another one the name",
        ),
        (Some(id), _) | (None, Some(id)) => Ok(id),
        (None, None) => refuse(ProblemKind::NotFound, "no node is"),
    }
}

/// What a path named, bounded, for people.
fn shown(part: &PathPart) -> String {
    part.0.chars().take(128).collect()
}

fn failed(error: &NodeError) -> Problem {
    Problem::new(ProblemKind::NodeOperationFailed, error.to_string())
}

async fn remove(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    part: PathPart,
) -> Result<Response, Problem> {
    let (remover, by) = (api.clone(), caller.clone());
    let removing = async move {
        let removed = remove_known(&remover, &by, &part).await;
        let target = match &removed {
            Ok((_, name)) => name.clone(),
            Err(_) => shown(&part),
        };
        remover.journal.record(Event::NodeRemoved {
            request: by.audit(&removed),
            target,
        });
        removed
    };
    let (id, name) = propose::to_its_end(removing).await?;
    // The removed node may hold the old data key, so nothing may stay sealed with it.
    let mut body = json!({ "removed": id, "name": name });
    // What this node had applied before may be an old state with an old data key.
    match api.cluster.linearize(limits::PROPOSE_DEADLINE).await {
        Ok(_) => body["resealed"] = reseal_all(&api, &caller).await,
        Err(error) => {
            let state = format!("failed: it cannot be confirmed which keys must be resealed: {error}");
            tracing::error!(node = %name, reason = %state, "failed to reseal secrets");
            let view = api.cluster.view();
            let objects = reseal::objects_with_secrets(&view);
            let failed = objects
                .iter()
                .map(|object| (reseal_label(object), Value::from(state.clone())));
            body["resealed"] = failed.collect::<Map<_, _>>().into();
            body["unconfirmed"] = state.into();
        }
    }
    Ok(propose::json(StatusCode::OK, &body))
}

/// Removes the node that a path names; gives its id and its name.
async fn remove_known(api: &AdminApi, caller: &Caller, part: &PathPart) -> Result<(NodeId, String), Problem> {
    caller.confirm(api, AdminRole::Owner).await?;
    let id = known_id(api, part)?;
    if id == api.cluster.id() {
        let detail = "a node cannot be removed through itself: nothing was done; ask another member";
        return Err(Problem::new(ProblemKind::Invalid, detail));
    }
    let name = api.cluster.known_nodes().remove(&id).unwrap_or_else(|| shown(part));
    api.cluster.remove_node(id).await.map_err(|error| failed(&error))?;
    Ok((id, name))
}

/// Reseals every secret with the newest data key, and returns the result for each object.
async fn reseal_all(api: &Arc<AdminApi>, caller: &Caller) -> Value {
    let mut results = Map::new();
    for object in reseal::stale_objects(&api.cluster.view(), api.cluster.data_key_id()) {
        let label = reseal_label(&object);
        let result = match reseal_one(api, caller, &object).await {
            Ok(()) => "resealed".to_owned(),
            Err(problem) => {
                tracing::error!(object = label, error = %problem.detail, "failed to reseal secrets");
                format!("failed: {}", problem.detail)
            }
        };
        results.insert(label, result.into());
    }
    Value::Object(results)
}

fn reseal_label(object: &Object<Spec>) -> String {
    format!("{}/{}", object.spec.kind(), object.name)
}

async fn reseal_one(api: &Arc<AdminApi>, caller: &Caller, object: &Object<Spec>) -> Result<(), Problem> {
    let transaction = reseal::transaction(&*api.cluster, object).await;
    let transaction = transaction.map_err(|error| Problem::new(ProblemKind::NodeOperationFailed, error.to_string()))?;
    let request = crypto::random().map(RequestId);
    let request = request.map_err(|error| Problem::new(ProblemKind::Internal, error.to_string().to_string()))?;
    let request = RequestFingerprint::new(api, request, caller, &[b"reseal", reseal_label(object).as_bytes()]).await?;
    propose::make(api, caller, transaction, request).await.map(|_| ())
}

async fn lead(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    part: PathPart,
) -> Result<Response, Problem> {
    let moving = async move {
        let moved = move_leadership(&api, &caller, &part).await;
        api.journal.record(Event::LeadershipMoved {
            request: caller.audit(&moved),
            target: moved.as_ref().map_or_else(|_| shown(&part), String::clone),
        });
        moved
    };
    let leader = propose::to_its_end(moving).await?;
    Ok(propose::json(StatusCode::OK, &json!({ "leader": leader })))
}

/// Makes the node that a path names the leader; gives its name.
async fn move_leadership(api: &AdminApi, caller: &Caller, part: &PathPart) -> Result<String, Problem> {
    caller.confirm(api, AdminRole::Owner).await?;
    let id = known_id(api, part)?;
    let moved = api.cluster.transfer_leadership(Some(id)).await;
    moved.map_err(|error| failed(&error))?;
    Ok(name_of(&api.cluster.status(), id))
}

async fn join_token(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    body: Body,
) -> Result<Response, Problem> {
    let bytes = query::body(body).await?;
    let seconds = if bytes.is_empty() {
        limits::JOIN_TOKEN_SECONDS_DEFAULT
    } else {
        let value =
            serde_json::from_slice(&bytes).map_err(|_| Problem::new(ProblemKind::Malformed, "the body is not JSON"))?;
        let mut fields = Fields::of(value, "")?;
        let ttl: Option<TimeSpan> = fields.take("ttl")?;
        let seconds = ttl.map_or(limits::JOIN_TOKEN_SECONDS_DEFAULT, |ttl| ttl.0.as_secs());
        fields.done()?;
        seconds
    };
    if !(1..=limits::JOIN_TOKEN_SECONDS_MAX).contains(&seconds) {
        let reason = format!("must be from 1s to {}", TimeSpan::secs(limits::JOIN_TOKEN_SECONDS_MAX));
        return Err(Problem::invalid("ttl", reason));
    }
    let issuing = async move {
        let token = issue_token(&api, &caller, Duration::from_secs(seconds)).await;
        api.journal.record(Event::JoinTokenIssued {
            request: caller.audit(&token),
            valid_seconds: seconds,
        });
        token
    };
    let token = propose::to_its_end(issuing).await?;
    Ok(propose::json(
        StatusCode::OK,
        &json!({ "token": token, "ttl": TimeSpan::secs(seconds) }),
    ))
}

async fn issue_token(api: &AdminApi, caller: &Caller, valid: Duration) -> Result<String, Problem> {
    caller.confirm(api, AdminRole::Owner).await?;
    let token = api.cluster.create_join_token(valid).await;
    token.map_err(|error| failed(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_named_by_number_or_name_but_not_where_that_could_be_two() {
        let known = [(1, "1"), (4, "2"), (5, "4"), (6, "berlin")];
        let known = BTreeMap::from(known.map(|(id, name)| (NodeId(id), name.to_owned())));
        let check = |part: &str, expected: Result<u64, ProblemKind>| {
            let found = named(&known, &PathPart(part.to_owned()));
            let found = found.map(|id| id.0).map_err(|problem| problem.kind);
            assert_eq!(found, expected, "{part}");
        };
        check("1", Ok(1));
        check("2", Ok(4));
        check("5", Ok(5));
        check("berlin", Ok(6));
        check("4", Err(ProblemKind::Invalid));
        check("3", Err(ProblemKind::NotFound));
    }
}
