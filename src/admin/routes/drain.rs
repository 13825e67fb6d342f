//! `/api/v1/nodes/ID/drain` and `/api/v1/nodes/ID/undrain`: take a node out of service and return it.
//!
//! The node itself stores the state, so it must be reachable, but no quorum is needed. Requests return at once, and the
//! caller polls for progress.

use std::sync::Arc;

use argosy_cluster::NodeId;
use argosy_events::Event;
use argosy_model::catalog::AdminRole;
use argosy_model::health::{DrainProgress, DrainRequest};
use argosy_node::peers::CallError;
use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{get, post};
use http::StatusCode;
use serde::Deserialize;
use serde_json::json;

use super::Route;
use super::node::{resolve_node, truncate};
use super::status::member_name;
use crate::changes::propose;
use crate::openapi::{OperationDoc, array_schema, object_schema, type_schema};
use crate::peers::DRAIN;
use crate::problem::{Problem, ProblemKind};
use crate::request::query::{PathSegment, QueryParams};
use crate::security::authn::Caller;
use crate::{AdminApi, limits};

/// Returns the drain routes.
pub fn routes() -> Vec<Route> {
    let flag = || type_schema("boolean");
    let doc = |summary| {
        let state = object_schema(&[
            ("name", type_schema("string")),
            ("drained", flag()),
            ("complete", flag()),
            ("connections", json!({ "type": ["integer", "null"] })),
            ("leases", type_schema("integer")),
            ("leader", flag()),
            ("waiting_for", array_schema(type_schema("string"))),
            ("warnings", array_schema(type_schema("string"))),
        ]);
        OperationDoc::new(summary, state)
    };
    let force = "Close the ports and all client connections now, even if uploads and downloads fail.";
    let drain_doc = doc("Start draining a node").query("force", flag(), force);
    vec![
        Route::new(
            "GET",
            "/api/v1/nodes/{id}/drain",
            get(progress),
            doc("Get the progress of a drain"),
        ),
        Route::new("POST", "/api/v1/nodes/{id}/drain", post(drain), drain_doc),
        Route::new(
            "POST",
            "/api/v1/nodes/{id}/undrain",
            post(undrain),
            doc("Return a drained node to service"),
        ),
    ]
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct DrainQuery {
    #[serde(default)]
    force: bool,
}

async fn progress(State(api): State<Arc<AdminApi>>, segment: PathSegment) -> Result<Response, Problem> {
    let id = resolve_node(&api, &segment)?;
    let progress = send(&api, id, DrainRequest::Query).await?;
    Ok(respond(&api, id, progress).await)
}

async fn drain(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    segment: PathSegment,
    QueryParams(query): QueryParams<DrainQuery>,
) -> Result<Response, Problem> {
    match query.force {
        true => change(api, caller, segment, DrainRequest::Force, "force").await,
        false => change(api, caller, segment, DrainRequest::Drain, "drain").await,
    }
}

async fn undrain(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    segment: PathSegment,
) -> Result<Response, Problem> {
    change(api, caller, segment, DrainRequest::Undrain, "undrain").await
}

/// Carries out `request`, and records it in the journal as `action`.
async fn change(
    api: Arc<AdminApi>,
    caller: Caller,
    segment: PathSegment,
    request: DrainRequest,
    action: &'static str,
) -> Result<Response, Problem> {
    let task_api = api.clone();
    let task = async move {
        let result = authorize_and_send(&task_api, &caller, &segment, request).await;
        let target = result.as_ref().map(|(id, _)| member_name(&task_api.node.status(), *id));
        task_api.node.journal.record(Event::DrainRequested {
            request: caller.audit(&result),
            target: target.unwrap_or_else(|_| truncate(&segment)),
            action,
        });
        result
    };
    let (id, progress) = propose::run_to_completion(task).await?;
    Ok(respond(&api, id, progress).await)
}

async fn authorize_and_send(
    api: &AdminApi,
    caller: &Caller,
    segment: &PathSegment,
    request: DrainRequest,
) -> Result<(NodeId, DrainProgress), Problem> {
    match caller.confirm_role(api, AdminRole::Owner).await {
        // A standby is needed most when there is no quorum. The caller is an owner according to this node's view.
        Err(problem) if request == DrainRequest::Undrain && problem.kind == ProblemKind::NotConfirmed => {}
        confirmed => confirmed?,
    }
    let id = resolve_node(api, segment)?;
    Ok((id, send(api, id, request).await?))
}

async fn send(api: &AdminApi, id: NodeId, request: DrainRequest) -> Result<DrainProgress, Problem> {
    let name = member_name(&api.node.status(), id);
    let detail = match api.node.call(id, DRAIN, &request, limits::NODE_DRAIN_DEADLINE).await {
        Ok(progress) => return Ok(progress),
        Err(error @ CallError::Message(..)) => return Err(Problem::new(ProblemKind::Internal, error.to_string())),
        Err(CallError::Rejected(reason)) => format!("{name}: {reason}"),
        Err(CallError::Unreachable(reason)) => {
            format!("{name} is unreachable: {reason}; retry when it is running, because it stores its own drain state")
        }
    };
    Err(Problem::new(ProblemKind::NodeOperationFailed, detail))
}

/// Describes what node `id` must still give up. Leadership and leases count only if another node can take them.
async fn respond(api: &AdminApi, id: NodeId, progress: DrainProgress) -> Response {
    let reports = api.node.member_reports(limits::PEER_DEADLINE).await;
    let (mut other_voter, mut other_server) = (false, false);
    for other in reports.iter().filter(|other| other.id != id) {
        if let Some(report) = other.result.as_ref().ok().filter(|report| !report.drained) {
            other_voter |= other.member.voter;
            other_server |= !report.listening.is_empty();
        }
    }
    let (status, view) = (api.node.status(), api.node.view());
    let leases = view
        .operational
        .leases
        .values()
        .filter(|lease| lease.node == Some(id))
        .count();
    let leader = status.leader == Some(id);
    let can_move = other_voter && status.quorum;
    let (mut waiting_for, mut warnings) = (Vec::new(), Vec::new());
    if progress.drained {
        match progress.connections {
            None => waiting_for.push("load balancers to notice".to_owned()),
            Some(0) => {}
            Some(1) => waiting_for.push("1 connection to finish".to_owned()),
            Some(count) => waiting_for.push(format!("{count} connections to finish")),
        }
        for (held, what) in [(leader, "leadership"), (leases > 0, "jobs")] {
            if held && can_move {
                waiting_for.push(format!("{what} to move"));
            } else if held {
                warnings.push(format!("no other node can take over the {what}"));
            }
        }
        if !other_server {
            warnings
                .push("no other node accepts clients; the service is unavailable until a node is undrained".to_owned());
        }
    }
    let body = json!({
        "name": member_name(&status, id),
        "drained": progress.drained,
        "complete": progress.drained && waiting_for.is_empty(),
        "connections": progress.connections,
        "leases": leases,
        "leader": leader,
        "waiting_for": waiting_for,
        "warnings": warnings,
    });
    propose::json_response(StatusCode::OK, &body)
}
