//! `GET /api/v1/status`: this node's view of the cluster and its members. Works without a quorum.

use std::sync::Arc;

use argosy_cluster::{ClusterStatus, Member, NodeId};
use argosy_model::catalog::{Object, Service};
use argosy_model::health::Finding;
use argosy_node::enforcement::EnforcementReport;
use argosy_node::peers::MemberResponse;
use axum::extract::State;
use axum::response::Response;
use axum::routing::get;
use http::StatusCode;
use serde_json::{Value, json};

use super::Route;
use crate::changes::propose;
use crate::openapi::{OperationDoc, array_schema, object_schema, type_schema};
use crate::{AdminApi, limits};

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
    let states = ["listening", "disabled", "drained", "failed", "pending", "unreachable"];
    let mut service = object_schema(&[("state", json!({ "type": "string", "enum": states }))]);
    for field in ["address", "reason"] {
        service["properties"][field] = json!({ "type": ["string", "null"] });
    }
    let services = json!({ "type": "object", "additionalProperties": service });
    let states = [
        "healthy",
        "full",
        "unreachable",
        "unwritable",
        "not-shared",
        "pending",
        "unknown",
    ];
    let mut storage = object_schema(&[("state", json!({ "type": "string", "enum": states }))]);
    storage["properties"]["reason"] = json!({ "type": ["string", "null"] });
    let storages = json!({ "type": "object", "additionalProperties": storage });
    let one_of = |values: &[&str]| json!({ "type": "string", "enum": values });
    let finding = object_schema(&[
        ("severity", one_of(&["problem", "warning"])),
        ("message", text()),
        ("subject", json!({ "type": ["string", "null"] })),
    ]);
    let mut member = object_schema(&[
        ("id", number()),
        ("name", text()),
        ("state", one_of(&["healthy", "drained", "unhealthy", "unreachable"])),
        ("role", one_of(&["leader", "voter", "learner"])),
        ("services", services),
        ("drained", json!({ "type": ["boolean", "null"] })),
        ("storages", storages),
    ]);
    // These are missing if the node is unreachable.
    member["properties"]["version"] = text();
    for field in ["sessions", "lag", "clock_offset_seconds"] {
        member["properties"][field] = number();
    }
    let schema = object_schema(&[
        ("version", text()),
        ("cluster", text()),
        ("node", object_schema(&[("id", number()), ("name", text())])),
        ("role", text()),
        ("leader", json!({ "type": ["string", "null"] })),
        ("quorum", type_schema("boolean")),
        (
            "state",
            json!({ "type": "string", "enum": ["healthy", "degraded", "no-quorum"] }),
        ),
        ("problems", array_schema(text())),
        ("warnings", array_schema(text())),
        ("findings", array_schema(finding)),
        ("voters", number()),
        ("failure_tolerance", number()),
        ("term", number()),
        ("committed", number()),
        ("applied", number()),
        ("health", type_schema("object")),
        ("sessions", number()),
        ("workers", array_schema(worker)),
        ("nodes", array_schema(member)),
    ]);
    let doc = OperationDoc::new(
        "Get the cluster status as seen by this node, even without a quorum",
        schema,
    );
    vec![Route::new("GET", "/api/v1/status", get(status), doc)]
}

async fn status(State(api): State<Arc<AdminApi>>) -> Response {
    let (status, revision) = (api.node.status(), api.node.view().revision);
    let (reports, handler_warnings, transfer_warnings) = tokio::join!(
        api.node.member_reports(limits::PEER_DEADLINE),
        super::event_handler::warnings(&api),
        super::transfer::warnings(&api)
    );
    let view = api.node.view();
    let failure_tolerance =
        status.failure_tolerance(|id| reports.iter().any(|report| report.id == id && report.result.is_ok()));
    let warnings = [
        warnings(&status, &reports),
        handler_warnings,
        transfer_warnings,
        (api.health.warnings)(),
    ]
    .concat();
    let (mut nodes, mut problems) = (Vec::new(), super::job::problems(&view));
    // A node that has just joined replays the log, whose earlier member lists describe a healthy cluster without it.
    if !reports.iter().any(|report| report.id == status.node) {
        problems.push(Finding::general(format!(
            "{} is not in its own member list: it is still catching up, or it has been removed",
            api.node.name
        )));
    }
    for MemberResponse { id, member, result } in reports {
        let mut node = member_to_json(&status, id, &member);
        let finding = |message| Finding::about("node", &member.name, message);
        node["role"] = json!(match (status.leader == Some(id), member.voter) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) => "learner",
        });
        let services = view.services.iter().map(|(name, service)| {
            let state = service_state(service, &member.name, result.as_ref().ok());
            (name.to_string(), state)
        });
        node["services"] = Value::Object(services.collect());
        node["drained"] = result.as_ref().ok().map(|report| report.drained).into();
        let storages = view.storages.keys().map(|name| {
            let state = match result.as_ref().map(|report| report.storages.get(name)) {
                Ok(Some(storage)) => json!(storage),
                Ok(None) => json!({ "state": "pending" }),
                Err(_) => json!({ "state": "unknown" }),
            };
            (name.to_string(), state)
        });
        node["storages"] = Value::Object(storages.collect());
        match result {
            Ok(report) => {
                let failures = report.failures.iter();
                let failures = failures.map(|(object, reason)| format!("{object}: {reason}"));
                let starting = (report.revision == 0).then(|| "waiting for the initial configuration".to_owned());
                let failures: Vec<_> = failures.chain(report.advice).chain(starting).collect();
                problems.extend(
                    failures
                        .iter()
                        .map(|failure| finding(format!("{}: {failure}", member.name))),
                );
                node["state"] = json!(match (failures.is_empty(), report.drained) {
                    (false, _) => "unhealthy",
                    (true, true) => "drained",
                    (true, false) => "healthy",
                });
                node["version"] = report.version.into();
                node["sessions"] = report.sessions.into();
                node["lag"] = revision.saturating_sub(report.revision).into();
                node["clock_offset_seconds"] = report.clock_offset_seconds.into();
                node["enforced"] = report.revision.into();
                node["failures"] = failures.into();
            }
            Err(reason) => {
                problems.push(finding(format!("{} is unreachable: {reason}", member.name)));
                node["state"] = "unreachable".into();
                node["unreachable"] = reason.to_string().into();
            }
        }
        nodes.push(node);
    }
    let state = match (status.quorum, problems.is_empty()) {
        (false, _) => "no-quorum",
        (true, false) => "degraded",
        (true, true) => "healthy",
    };
    let messages = |findings: &[Finding]| findings.iter().map(|finding| json!(finding.message)).collect::<Value>();
    let findings = [("problem", &problems), ("warning", &warnings)].into_iter();
    let findings = findings.flat_map(|(severity, findings)| {
        findings.iter().map(
            move |Finding { message, subject }| json!({ "severity": severity, "message": message, "subject": subject }),
        )
    });
    let body = json!({
        "version": env!("CARGO_PKG_VERSION"),
        "cluster": status.cluster,
        "node": { "id": status.node, "name": api.node.name },
        "role": status.role,
        "leader": status.leader.map(|leader| member_name(&status, leader)),
        "quorum": status.quorum,
        "state": state,
        "problems": messages(&problems),
        "warnings": messages(&warnings),
        "findings": findings.collect::<Value>(),
        "voters": status.voters(),
        "failure_tolerance": failure_tolerance,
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

/// Returns the conditions that an operator should know about, but that do not make the cluster degraded.
fn warnings(status: &ClusterStatus, reports: &[MemberResponse<EnforcementReport>]) -> Vec<Finding> {
    let mut warnings = Vec::new();
    let voters = status.voters();
    if voters > 0 && voters.is_multiple_of(2) {
        warnings.push(Finding::general(format!(
            "{voters} voters tolerate no more failures than {}; add a voter, or run `argosy node demote` for one",
            voters - 1
        )));
    }
    for MemberResponse { member, result, .. } in reports {
        let reported = result.iter().flat_map(|report| &report.warnings);
        warnings.extend(
            reported.map(|warning| Finding::about("node", &member.name, format!("{}: {warning}", member.name))),
        );
    }
    let mut reachable = reports
        .iter()
        .filter_map(|response| response.result.as_ref().ok())
        .peekable();
    if reachable.peek().is_some() && reachable.all(|report| report.drained) {
        let message = "every reachable node is drained, so no client can connect; run `argosy node undrain`";
        warnings.push(Finding::general(message.to_owned()));
    }
    warnings
}

/// Returns the state of a service on `node`. `report` is `None` if the node did not respond.
fn service_state(service: &Object<Service>, node: &str, report: Option<&EnforcementReport>) -> Value {
    let Some(report) = report else {
        return json!({ "state": "unreachable" });
    };
    let address = report.listening.get(&service.name);
    let failure = report.failures.get(&format!("service/{}", service.name));
    let (state, reason) = match failure {
        _ if report.revision < service.revision => ("pending", None),
        _ if !service.spec.is_enabled_on(node) => ("disabled", None),
        Some(reason) => ("failed", Some(reason)),
        None if address.is_some() => ("listening", None),
        None if report.drained => ("drained", None),
        None => ("pending", None),
    };
    json!({ "state": state, "address": address, "reason": reason })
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
        "permanent_learner": member.permanent_learner,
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
