//! `/health/live`, `/health/ready`, `/health/cluster` and `/metrics`: endpoints for load balancers and
//! metrics scrapers.

use std::sync::LazyLock;

use argosy_api::status::{
    ClusterHealth, GetClusterHealth, GetLiveness, GetMetrics, GetOpenApi, GetReadiness, Liveness, Readiness,
};
use argosy_api::{Problem, ProblemCode};
use argosy_events::metrics::Detail;
use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};

use crate::request::dispatch::{Call, Route, raw_route, respond, route};
use crate::security::authn::{Origin, parse_bearer, recognize};

pub(super) fn routes() -> Vec<Route> {
    let mut routes = checks();
    routes.extend([raw_route(metrics), raw_route(openapi)]);
    routes
}

/// Returns the routes under `/health`, which the health port also serves.
pub(crate) fn checks() -> Vec<Route> {
    vec![route(live), raw_route(ready), raw_route(cluster)]
}

async fn live(_: Call<Origin>, _: GetLiveness) -> Result<Liveness, Problem> {
    Ok(Liveness { live: true })
}

/// Readiness does not depend on a quorum. If it did, a load balancer would remove the surviving nodes when the quorum
/// is lost.
async fn ready(call: Call<Origin>, _: GetReadiness) -> Result<Response, Problem> {
    let mut reasons = (call.health.ready)().reasons;
    let ready = reasons.is_empty();
    if !ready && may_be_tenant(&call) {
        reasons = vec!["the node is not ready; `argosy status` shows why".to_owned()];
    }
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

/// Returns whether the cluster has tenants, and no owner has set the client's address apart for monitoring.
fn may_be_tenant(call: &Call<Origin>) -> bool {
    let Origin::Remote(peer) = call.caller else {
        return false;
    };
    let view = call.node.view();
    let networks = view.settings().metrics_networks;
    !view.tenants.is_empty() && (networks.allows_every_address() || !networks.allows_address(peer.ip()))
}

/// Returns what the client may learn. Names need the token of an administrator of the whole cluster, or an address that an owner
/// has set apart for monitoring.
async fn detail_for(call: &Call<Origin>) -> Result<Detail, Problem> {
    let networks = call.node.view().settings().metrics_networks;
    if !matches!(call.caller, Origin::Remote(_)) || !networks.allows_every_address() {
        return Ok(Detail::Names);
    }

    // Monitoring goes on when its token expires.
    let Some(caller) = recognize(&call.api, call.caller, &parse_bearer(&call.head.headers)).await else {
        return Ok(Detail::Totals);
    };
    if caller.tenants().is_some() || caller.must_enroll(&call.node.view()) {
        let problem = Problem::new(ProblemCode::Forbidden, "the metrics name the objects of all tenants");
        return Err(
            problem.with_hint("send the API token of a viewer of the whole cluster, or no token for the totals")
        );
    }
    Ok(Detail::Names)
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

    let detail = detail_for(&call).await?;
    let cache = match detail {
        Detail::Names => &call.metrics_cache,
        Detail::Totals => &call.totals_cache,
    };
    let content_type = [(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
    let text = cache.get_or_render(|| (call.health.metrics)(detail)).await;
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
