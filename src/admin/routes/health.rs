//! `/health/live`, `/health/ready`, `/health/cluster` and `/metrics`: unauthenticated endpoints for load balancers and
//! metrics scrapers.

use std::sync::Arc;

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use http::{StatusCode, header};
use serde_json::json;

use super::Route;
use crate::AdminApi;
use crate::changes::propose;
use crate::openapi::{OperationDoc, array_schema, object_schema, type_schema};

/// Returns the health and metrics routes.
pub fn routes() -> Vec<Route> {
    let flag = || type_schema("boolean");
    let live = OperationDoc::new("Check that the node is running", object_schema(&[("live", flag())]));
    let ready = object_schema(&[("ready", flag()), ("reasons", array_schema(type_schema("string")))]);
    let ready = OperationDoc::new("Check that the node is ready for clients", ready.clone()).response(
        "503",
        "Not ready",
        Some(ready),
    );
    let cluster = object_schema(&[
        ("quorum", flag()),
        ("role", type_schema("string")),
        ("leader_known", flag()),
        ("applied", type_schema("integer")),
        ("members", type_schema("integer")),
    ]);
    let cluster = OperationDoc::new("Check that the cluster can accept changes", cluster.clone()).response(
        "503",
        "No quorum",
        Some(cluster),
    );
    let metrics = "text/plain; version=0.0.4; charset=utf-8";
    let metrics = OperationDoc::with_media_type("Get Prometheus metrics", metrics, type_schema("string"));
    vec![
        Route::new("GET", "/health/live", get(self::live), live),
        Route::new("GET", "/health/ready", get(self::ready), ready),
        Route::new("GET", "/health/cluster", get(self::cluster), cluster),
        Route::new("GET", "/metrics", get(self::metrics), metrics),
    ]
}

async fn live() -> Response {
    propose::json_response(StatusCode::OK, &json!({ "live": true }))
}

/// Readiness does not depend on a quorum. If it did, a load balancer would remove the surviving nodes when the quorum
/// is lost.
async fn ready(State(api): State<Arc<AdminApi>>) -> Response {
    let reasons = (api.health.ready)().reasons;
    let ready = reasons.is_empty();
    propose::json_response(status_code(ready), &json!({ "ready": ready, "reasons": reasons }))
}

async fn cluster(State(api): State<Arc<AdminApi>>) -> Response {
    let cluster_status = api.node.status();
    let body = json!({
        "quorum": cluster_status.quorum,
        "role": cluster_status.role,
        "leader_known": cluster_status.leader.is_some(),
        "applied": cluster_status.applied,
        "members": cluster_status.members.len(),
    });
    propose::json_response(status_code(cluster_status.quorum), &body)
}

async fn metrics(State(api): State<Arc<AdminApi>>) -> Response {
    let content_type = [(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
    let text = api.metrics_cache.get_or_render(|| (api.health.metrics)()).await;
    (content_type, text).into_response()
}

fn status_code(healthy: bool) -> StatusCode {
    if healthy {
        StatusCode::OK
    } else {
        StatusCode::SERVICE_UNAVAILABLE
    }
}
