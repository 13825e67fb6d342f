//! `GET /api/v1/status`: this node's view of the cluster and its members. Works without a quorum.

use std::sync::Arc;

use argosy_cluster::{ClusterStatus, Member, NodeId};
use axum::extract::State;
use axum::response::Response;
use axum::routing::get;
use http::StatusCode;
use serde_json::{Value, json};

use super::Route;
use super::session::{MemberResponse, broadcast};
use crate::AdminApi;
use crate::changes::propose;
use crate::openapi::{OperationDoc, array_schema, object_schema, type_schema};
use crate::peers::{ENFORCED, EnforcedRequest, EnforcementReport};

/// Returns the status route.
pub fn routes() -> Vec<Route> {
    let text = || type_schema("string");
    let number = || type_schema("integer");
    let worker = object_schema(&[
        ("name", text()),
        (
            "kind",
            json!({ "type": "string", "enum": ["essential", "housekeeping"] }),
        ),
        (
            "state",
            json!({ "type": "string", "enum": ["running", "restarting", "crash-looping", "stopped"] }),
        ),
        ("restarts", number()),
        ("last_error", json!({ "type": ["string", "null"] })),
    ]);
    let schema = object_schema(&[
        ("version", text()),
        ("cluster", text()),
        ("node", object_schema(&[("id", number()), ("name", text())])),
        ("role", text()),
        ("leader", json!({ "type": ["string", "null"] })),
        ("quorum", type_schema("boolean")),
        ("term", number()),
        ("committed", number()),
        ("applied", number()),
        ("health", type_schema("object")),
        ("sessions", number()),
        ("workers", array_schema(worker)),
        ("nodes", array_schema(type_schema("object"))),
    ]);
    let doc = OperationDoc::new(
        "Get the cluster status as seen by this node, even without a quorum",
        schema,
    );
    vec![Route::new("GET", "/api/v1/status", get(status), doc)]
}

async fn status(State(api): State<Arc<AdminApi>>) -> Response {
    let status = api.cluster.status();
    let request = EnforcedRequest {
        revision: 0,
        wait_millis: 0,
    };
    let reports: Vec<MemberResponse<EnforcementReport>> = broadcast(&api, ENFORCED, &request).await;
    let nodes: Vec<_> = reports
        .into_iter()
        .map(|response| {
            let mut value = member_to_json(&status, response.id, &response.member);
            match response.result {
                Ok(report) => {
                    value["enforced"] = report.revision.into();
                    value["failures"] = report.failures.into_iter().chain(report.advice).collect();
                }
                Err(reason) => value["unreachable"] = reason.to_string().into(),
            }
            value
        })
        .collect();
    let body = json!({
        "version": env!("CARGO_PKG_VERSION"),
        "cluster": status.cluster,
        "node": { "id": status.node, "name": api.node },
        "role": status.role,
        "leader": status.leader.map(|leader| member_name(&status, leader)),
        "quorum": status.quorum,
        "term": status.term,
        "committed": status.committed,
        "applied": status.applied,
        "last_log": status.last_log,
        "feature_level": status.feature_level,
        "state_hash": status.state_hash,
        "health": status.health,
        "sessions": api.registry.count(),
        "workers": (api.health.workers)(),
        "nodes": nodes,
    });
    propose::json_response(StatusCode::OK, &body)
}

/// Returns the JSON representation of a member.
pub fn member_to_json(status: &ClusterStatus, id: NodeId, member: &Member) -> Value {
    let fingerprint: String = member.fingerprint.iter().map(|byte| format!("{byte:02x}")).collect();
    json!({
        "id": id,
        "name": member.name,
        "peer_address": member.peer_address,
        "fingerprint": fingerprint,
        "voter": member.voter,
        "leader": status.leader == Some(id),
        "replicated": status.replicated.get(&id),
    })
}

/// Returns a member's name, or `node ID` if the node is not a member.
pub fn member_name(status: &ClusterStatus, id: NodeId) -> String {
    status
        .members
        .get(&id)
        .map_or_else(|| format!("node {id}"), |member| member.name.clone())
}
