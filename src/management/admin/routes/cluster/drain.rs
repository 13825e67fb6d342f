//! `/api/v1/nodes/ID/drain` and `/api/v1/nodes/ID/undrain`: take a node out of service and return it.
//!
//! The node itself stores the state, so it must be reachable, but no quorum is needed. Requests return at once, and the
//! caller polls for progress.

use argosy_api::cluster::{DrainNode, DrainStatus, GetDrain, UndrainNode};
use argosy_api::{Problem, ProblemCode};
use argosy_cluster::NodeId;
use argosy_events::Event;
use argosy_model::health::{DrainProgress, DrainRequest};
use argosy_node::peers::CallError;

use super::node::{Target, member_name, resolve_node, target_name};
use crate::peers::DRAIN;
use crate::request::dispatch::{Call, Route, route};
use crate::{AdminApi, limits};

pub(super) fn routes() -> Vec<Route> {
    vec![route(progress), route(drain), route(undrain)]
}

async fn progress(call: Call, GetDrain { id }: GetDrain) -> Result<DrainStatus, Problem> {
    let (id, progress) = send(&call, &id, DrainRequest::Query).await?;
    Ok(describe(&call, id, progress).await)
}

async fn drain(call: Call, DrainNode { id, options }: DrainNode) -> Result<DrainStatus, Problem> {
    if options.force {
        change(&call, &id, DrainRequest::Force, "force").await
    } else {
        change(&call, &id, DrainRequest::Drain, "drain").await
    }
}

async fn undrain(call: Call, UndrainNode { id }: UndrainNode) -> Result<DrainStatus, Problem> {
    change(&call, &id, DrainRequest::Undrain, "undrain").await
}

/// Carries out `request`, and records it in the journal as `action`.
async fn change(call: &Call, id: &str, request: DrainRequest, action: &'static str) -> Result<DrainStatus, Problem> {
    let result = match call.confirm_role().await {
        Err(problem) if request != DrainRequest::Undrain || problem.code != ProblemCode::NotConfirmed => Err(problem),
        // A standby is needed most when there is no quorum. The caller is an owner according to this node's view.
        _ => send(call, id, request).await,
    };
    call.node.journal.record(Event::DrainRequested {
        request: call.caller.audit(&result),
        target: target_name(call, id),
        action,
    });
    let (id, progress) = result?;
    Ok(describe(call, id, progress).await)
}

async fn send(api: &AdminApi, id: &str, request: DrainRequest) -> Result<(NodeId, DrainProgress), Problem> {
    let Target { id, name } = resolve_node(api, id)?;
    match api.node.call(id, DRAIN, &request, limits::NODE_DRAIN_DEADLINE).await {
        Ok(progress) => Ok((id, progress)),
        Err(error @ CallError::Message(..)) => Err(Problem::internal(error)),
        Err(CallError::Rejected(reason)) => Err(Problem::failed(format!("{name}: {reason}"))),
        Err(CallError::Unreachable(reason)) => Err(Problem::failed(format!("{name} is unreachable: {reason}"))
            .with_hint("retry when it is running, because it stores its own drain state")),
    }
}

/// Describes what node `id` must still give up. Leadership and leases count only if another node can take them.
async fn describe(api: &AdminApi, id: NodeId, progress: DrainProgress) -> DrainStatus {
    let reports = api.node.member_reports(limits::PEER_DEADLINE).await;
    let mut other_voter = false;
    let mut other_server = false;
    for other in reports.iter().filter(|other| other.id != id) {
        if let Some(report) = other.result.as_ref().ok().filter(|report| !report.drained) {
            other_voter |= other.member.voter;
            other_server |= !report.listening.is_empty();
        }
    }

    let status = api.node.status();
    let view = api.node.view();
    let leases = view
        .operational
        .leases
        .values()
        .filter(|lease| lease.node == Some(id))
        .count();
    let leader = status.leader == Some(id);
    let can_move = other_voter && status.quorum;

    let mut waiting_for = Vec::new();
    let mut warnings = Vec::new();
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

    DrainStatus {
        name: member_name(&status, id),
        drained: progress.drained,
        complete: progress.drained && waiting_for.is_empty(),
        connections: progress.connections,
        leases,
        leader,
        waiting_for,
        warnings,
    }
}
