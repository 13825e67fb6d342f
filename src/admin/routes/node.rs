//! `/api/v1/nodes`: lists, removes, promotes and demotes members, and transfers leadership.
//!
//! The cluster crate implements the operations. This module also reseals the catalog's secrets after a node is removed.

use std::collections::BTreeMap;
use std::sync::Arc;

use argosy_cluster::{NodeError, NodeId};
use argosy_events::Event;
use argosy_model::catalog::{AdminRole, Object, Spec};
use argosy_node::reseal;
use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{delete, get, post};
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::status::{member_name, member_to_json};
use super::{Route, join_token};
use crate::changes::propose;
use crate::openapi::{DocExt, OperationDoc, array_schema, object_schema, type_schema};
use crate::problem::{Problem, ProblemKind};
use crate::request::list_query::{self, Glob};
use crate::request::query::{PathSegment, QueryParams};
use crate::security::authn::Caller;
use crate::{AdminApi, limits};

/// Returns the membership routes.
pub fn routes() -> Vec<Route> {
    let text = || type_schema("string");
    let nodes = OperationDoc::new(
        "List cluster members",
        object_schema(&[
            ("nodes", array_schema(type_schema("object"))),
            ("next", json!({ "type": ["string", "null"] })),
        ]),
    );
    let name = json!({ "type": "string", "minLength": 1, "maxLength": limits::MAX_FILTER_BYTES });
    let nodes = nodes
        .query(
            "name",
            name,
            "Return only nodes whose name matches this pattern, which may contain `*` and `?`.",
        )
        .with_pagination(text());
    let removed = object_schema(&[
        ("removed", type_schema("integer")),
        ("name", text()),
        ("resealed", type_schema("object")),
    ]);
    let removed = OperationDoc::new("Remove a node permanently", removed);
    let transfer = OperationDoc::new("Transfer leadership to a node", object_schema(&[("leader", text())]));
    let role = || object_schema(&[("name", text()), ("voter", type_schema("boolean"))]);
    let promoted = OperationDoc::new("Make a learner a voter", role());
    let demoted = OperationDoc::new("Make a node a permanent learner", role());
    vec![
        Route::new("POST", "/api/v1/nodes/{id}/promote", post(set_voter::<true>), promoted),
        Route::new("POST", "/api/v1/nodes/{id}/demote", post(set_voter::<false>), demoted),
        Route::new("GET", "/api/v1/nodes", get(self::list_nodes), nodes),
        Route::new("DELETE", "/api/v1/nodes/{id}", delete(self::remove), removed),
        Route::new(
            "POST",
            "/api/v1/nodes/{id}/transfer-leader",
            post(self::transfer_leader),
            transfer,
        ),
    ]
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct NodeQuery {
    name: Option<String>,
    limit: Option<String>,
    after: Option<u64>,
}

async fn list_nodes(
    State(api): State<Arc<AdminApi>>,
    QueryParams(query): QueryParams<NodeQuery>,
) -> Result<Response, Problem> {
    let limit = query
        .limit
        .as_deref()
        .map_or(Ok(limits::DEFAULT_PAGE_SIZE), list_query::parse_limit)?;
    let name = query.name.as_deref().map(Glob::parse).transpose()?;
    let status = api.node.status();
    let members = status.members.iter().filter(|(id, member)| {
        let is_after_cursor = query.after.is_none_or(|after| id.0 > after);
        is_after_cursor && name.as_ref().is_none_or(|pattern| pattern.matches(&member.name))
    });
    let mut members: Vec<_> = members.take(limit + 1).collect();
    let next = (members.len() > limit).then(|| {
        members.truncate(limit);
        members.last().map(|(id, _)| id.0.to_string())
    });
    let nodes: Vec<_> = members
        .into_iter()
        .map(|(id, node)| member_to_json(&status, *id, node))
        .collect();
    Ok(propose::json_response(
        StatusCode::OK,
        &json!({ "nodes": nodes, "next": next.flatten() }),
    ))
}

/// Resolves a node ID or name to a member, or to a node whose removal was interrupted.
pub(super) fn resolve_node(api: &AdminApi, segment: &PathSegment) -> Result<NodeId, Problem> {
    find_node(&api.node.known_nodes(), segment)
}

/// Finds a node by ID or name. Fails if `segment` is one node's ID and another node's name, because removing the wrong
/// node cannot be undone.
fn find_node(known: &BTreeMap<NodeId, String>, segment: &PathSegment) -> Result<NodeId, Problem> {
    let by_id = segment.0.parse().map(NodeId).ok().filter(|id| known.contains_key(id));
    let by_name = known.iter().find(|(_, name)| **name == segment.0).map(|(id, _)| *id);
    let error = |kind, reason: &str| {
        let listed: Vec<_> = known.iter().map(|(id, name)| format!("{id} ({name})")).collect();
        let detail = format!("{reason} {}; known nodes: {}", truncate(segment), listed.join(", "));
        Err(Problem::new(kind, detail))
    };
    match (by_id, by_name) {
        (Some(number), Some(name)) if number != name => error(
            ProblemKind::Invalid,
            "nothing was done: one node's ID and another node's name are both",
        ),
        (Some(id), _) | (None, Some(id)) => Ok(id),
        (None, None) => error(ProblemKind::NotFound, "unknown node"),
    }
}

/// Truncates a path segment for use in messages and events.
pub(super) fn truncate(segment: &PathSegment) -> String {
    segment.0.chars().take(128).collect()
}

fn operation_failed(error: &NodeError) -> Problem {
    Problem::new(ProblemKind::NodeOperationFailed, error.to_string())
}

async fn remove(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    segment: PathSegment,
) -> Result<Response, Problem> {
    let (task_api, task_caller) = (api.clone(), caller.clone());
    let task = async move {
        let removed = remove_node(&task_api, &task_caller, &segment).await;
        let target = match &removed {
            Ok((_, name)) => name.clone(),
            Err(_) => truncate(&segment),
        };
        task_api.node.journal.record(Event::NodeRemoved {
            request: task_caller.audit(&removed),
            target,
        });
        removed
    };
    let (id, name) = propose::run_to_completion(task).await?;
    // The removed node may hold the old data key, so nothing may stay sealed with it.
    let mut body = json!({ "removed": id, "name": name });
    // Catch up first, because this node's view may be stale and still use an old data key.
    match api.node.linearize(limits::PROPOSE_DEADLINE).await {
        Ok(_) => {
            if let Err(problem) = join_token::revoke_issued_on(&api, &caller, &name).await {
                tracing::error!(node = %name, error = %problem.detail, "failed to revoke a removed node's join tokens");
            }
            body["resealed"] = reseal_all(&api, &caller).await;
        }
        Err(error) => {
            let state = format!("failed: cannot confirm which secrets must be resealed: {error}");
            tracing::error!(node = %name, reason = %state, "failed to reseal secrets");
            let view = api.node.view();
            let objects = reseal::objects_with_secrets(&view);
            let failed = objects
                .iter()
                .map(|object| (reseal_label(object), Value::from(state.clone())));
            body["resealed"] = failed.collect::<Map<_, _>>().into();
            body["unconfirmed"] = state.into();
        }
    }
    Ok(propose::json_response(StatusCode::OK, &body))
}

/// Removes the node that `segment` identifies, and returns its ID and name.
async fn remove_node(api: &AdminApi, caller: &Caller, segment: &PathSegment) -> Result<(NodeId, String), Problem> {
    caller.confirm_role(api, AdminRole::Owner).await?;
    let id = resolve_node(api, segment)?;
    if id == api.node.id() {
        let detail = "a node cannot remove itself, so nothing was done; send the request to another member";
        return Err(Problem::new(ProblemKind::Invalid, detail));
    }
    let name = api.node.known_nodes().remove(&id).unwrap_or_else(|| truncate(segment));
    // Wait for a live leader. If there is none, the removal has not started.
    let confirm_leader = || api.node.linearize(limits::PROPOSE_DEADLINE);
    confirm_leader().await.map_err(|error| {
        let detail = format!("cannot remove node `{name}`: {}; nothing was changed", error.reason);
        Problem::new(ProblemKind::Unavailable, detail)
    })?;
    super::audit::collect_journal(api, id).await;
    let Err(error) = api.node.remove_node(id).await else {
        return Ok((id, name));
    };
    // A removal has several steps, and the leader can fail between them or before it responds.
    if confirm_leader().await.is_ok() && api.node.status().members.contains_key(&id) {
        return Err(operation_failed(&error));
    }
    Err(Problem::new(ProblemKind::OutcomeUnknown, error.to_string()).with("outcome", "unknown"))
}

/// Reseals every secret with the newest data key, and returns the result for each object.
async fn reseal_all(api: &Arc<AdminApi>, caller: &Caller) -> Value {
    let mut results = Map::new();
    for object in reseal::stale_objects(&api.node.view(), api.node.data_key_id()) {
        let label = reseal_label(&object);
        let result = match reseal_one(api, caller, &object).await {
            Ok(()) => "resealed".to_owned(),
            // The leader reseals in the background too, and may have been faster.
            Err(_) if is_resealed(api, &object).await => "resealed".to_owned(),
            Err(problem) => {
                tracing::error!(object = label, error = %problem.detail, "failed to reseal secrets");
                format!("failed: {}", problem.detail)
            }
        };
        results.insert(label, result.into());
    }
    Value::Object(results)
}

/// Returns whether the cluster confirms that `object` no longer uses an old data key.
async fn is_resealed(api: &AdminApi, object: &Object<Spec>) -> bool {
    api.node.linearize(limits::PROPOSE_DEADLINE).await.is_ok()
        && !reseal::stale_objects(&api.node.view(), api.node.data_key_id())
            .iter()
            .any(|stale| reseal_label(stale) == reseal_label(object))
}

fn reseal_label(object: &Object<Spec>) -> String {
    format!("{}/{}", object.spec.kind(), object.name)
}

async fn reseal_one(api: &Arc<AdminApi>, caller: &Caller, object: &Object<Spec>) -> Result<(), Problem> {
    let transaction = reseal::transaction(&api.node, object).await;
    let transaction = transaction.map_err(|error| Problem::new(ProblemKind::NodeOperationFailed, error.to_string()))?;
    propose::commit(api, caller, transaction).await.map(|_| ())
}

async fn transfer_leader(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    segment: PathSegment,
) -> Result<Response, Problem> {
    let task = async move {
        let result = transfer_leadership(&api, &caller, &segment).await;
        api.node.journal.record(Event::LeadershipTransferred {
            request: caller.audit(&result),
            target: result.as_ref().map_or_else(|_| truncate(&segment), String::clone),
        });
        result
    };
    let leader = propose::run_to_completion(task).await?;
    Ok(propose::json_response(StatusCode::OK, &json!({ "leader": leader })))
}

/// Transfers leadership to the node that `segment` identifies, and returns its name.
async fn transfer_leadership(api: &AdminApi, caller: &Caller, segment: &PathSegment) -> Result<String, Problem> {
    caller.confirm_role(api, AdminRole::Owner).await?;
    let id = resolve_node(api, segment)?;
    let result = api.node.transfer_leadership(Some(id)).await;
    result.map_err(|error| operation_failed(&error))?;
    Ok(member_name(&api.node.status(), id))
}

async fn set_voter<const VOTER: bool>(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    segment: PathSegment,
) -> Result<Response, Problem> {
    let task = async move {
        let result = change_role(&api, &caller, &segment, VOTER).await;
        api.node.journal.record(Event::NodeRoleRequested {
            request: caller.audit(&result),
            target: result.as_ref().map_or_else(|_| truncate(&segment), String::clone),
            role: if VOTER { "voter" } else { "learner" },
        });
        result
    };
    let name = propose::run_to_completion(task).await?;
    Ok(propose::json_response(
        StatusCode::OK,
        &json!({ "name": name, "voter": VOTER }),
    ))
}

/// Promotes or demotes the node that `segment` identifies, and returns its name.
async fn change_role(api: &AdminApi, caller: &Caller, segment: &PathSegment, voter: bool) -> Result<String, Problem> {
    caller.confirm_role(api, AdminRole::Owner).await?;
    let id = resolve_node(api, segment)?;
    let result = api.node.set_voter(id, voter).await;
    result.map_err(|error| operation_failed(&error))?;
    // Catch up, so that the caller's next request sees the new role. The change is committed even if this fails.
    let _ = api.node.linearize(limits::READ_DEADLINE).await;
    Ok(member_name(&api.node.status(), id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_node_by_id_or_name_unless_ambiguous() {
        let known = [(1, "1"), (4, "2"), (5, "4"), (6, "berlin")];
        let known = BTreeMap::from(known.map(|(id, name)| (NodeId(id), name.to_owned())));
        let check = |segment: &str, expected: Result<u64, ProblemKind>| {
            let found = find_node(&known, &PathSegment(segment.to_owned()));
            let found = found.map(|id| id.0).map_err(|problem| problem.kind);
            assert_eq!(found, expected, "{segment}");
        };
        check("1", Ok(1));
        check("2", Ok(4));
        check("5", Ok(5));
        check("berlin", Ok(6));
        check("4", Err(ProblemKind::Invalid));
        check("3", Err(ProblemKind::NotFound));
    }
}
