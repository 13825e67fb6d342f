//! `/health/live`, `/health/ready`, `/health/cluster` and `/metrics`: unauthenticated endpoints for load balancers and
//! metrics scrapers.

use std::sync::LazyLock;

use argosy_api::status::{
    ClusterHealth, GetClusterHealth, GetLiveness, GetMetrics, GetOpenApi, GetReadiness, Liveness, Readiness,
};
use argosy_api::{Problem, ProblemCode};
use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};

use crate::request::dispatch::{Call, Route, raw_route, respond, route};
use crate::security::authn::Origin;

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(live),
        raw_route(ready),
        raw_route(cluster),
        raw_route(metrics),
        raw_route(openapi),
    ]
}

async fn live(_: Call<Origin>, _: GetLiveness) -> Result<Liveness, Problem> {
    Ok(Liveness { live: true })
}

/// Readiness does not depend on a quorum. If it did, a load balancer would remove the surviving nodes when the quorum
/// is lost.
async fn ready(call: Call<Origin>, _: GetReadiness) -> Result<Response, Problem> {
    let reasons = (call.health.ready)().reasons;
    let ready = reasons.is_empty();
    let response = respond::<GetReadiness>(&Readiness { ready, reasons })?;
    Ok((status_code(ready), response).into_response())
}

async fn cluster(call: Call<Origin>, _: GetClusterHealth) -> Result<Response, Problem> {
    let status = call.node.status();
    let response = respond::<GetClusterHealth>(&ClusterHealth {
        quorum: status.quorum,
        role: status.role.to_owned(),
        leader_known: status.leader.is_some(),
        applied: status.applied,
        members: status.members.len(),
    })?;
    Ok((status_code(status.quorum), response).into_response())
}

async fn metrics(call: Call<Origin>, _: GetMetrics) -> Result<Response, Problem> {
    let networks = call.node.view().settings().metrics_networks;
    if let Origin::Remote(peer) = call.caller
        && !networks.allows_address(peer.ip())
    {
        return Err(Problem::new(
            ProblemCode::Forbidden,
            "this address is not in `metrics_networks` of the settings",
        ));
    }
    let content_type = [(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
    let text = call.metrics_cache.get_or_render(|| (call.health.metrics)()).await;
    Ok((content_type, text).into_response())
}

async fn openapi(_: Call, _: GetOpenApi) -> Result<Response, Problem> {
    static TEXT: LazyLock<String> = LazyLock::new(|| crate::openapi::document().to_string());
    Ok(([(header::CONTENT_TYPE, "application/json")], TEXT.as_str()).into_response())
}

fn status_code(healthy: bool) -> StatusCode {
    if healthy {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    }
}
