//! `GET /api/v1/traffic`: the traffic of the whole cluster in each minute of the last hour. Works without a quorum.

use std::sync::Arc;

use argosy_model::clock::UnixMillis;
use axum::extract::State;
use axum::response::Response;
use axum::routing::get;
use http::StatusCode;
use serde_json::json;

use super::Route;
use crate::changes::propose;
use crate::openapi::{OperationDoc, array_schema, object_schema, type_schema};
use crate::peers::TRAFFIC;
use crate::traffic::{MINUTE_MILLIS, MINUTES, Minute, Minutes};
use crate::{AdminApi, limits};

/// Returns the traffic route.
pub fn routes() -> Vec<Route> {
    let counts = ["bytes_in", "bytes_out", "sessions", "failed_logins", "failed_files"];
    let mut minute = counts.map(|name| (name, type_schema("integer"))).to_vec();
    minute.push(("start", json!({ "type": "string", "format": "date-time" })));
    let schema = object_schema(&[
        ("minutes", array_schema(object_schema(&minute))),
        ("unreachable", array_schema(type_schema("string"))),
    ]);
    let doc = OperationDoc::new("Get the traffic of all nodes in each minute of the last hour", schema);
    vec![Route::new("GET", "/api/v1/traffic", get(traffic), doc)]
}

async fn traffic(State(api): State<Arc<AdminApi>>) -> Response {
    let (mut nodes, mut unreachable) = (Vec::<Minutes>::new(), Vec::new());
    for response in api.node.call_all(TRAFFIC, &(), limits::PEER_DEADLINE).await {
        match response.result {
            Ok(minutes) => nodes.push(minutes),
            Err(_) => unreachable.push(response.member.name),
        }
    }
    let current = api.node.clock.now().0.div_euclid(MINUTE_MILLIS);
    let minutes = (current + 1 - MINUTES..=current).map(|number| {
        let mut total = Minute::default();
        for minute in nodes.iter().filter_map(|minutes| minutes.get(&number)) {
            total.traffic.add(minute.traffic);
            total.sessions += minute.sessions;
        }
        let mut value = json!(total);
        value["start"] = json!(UnixMillis(number * MINUTE_MILLIS));
        value
    });
    let body = json!({ "minutes": minutes.collect::<Vec<_>>(), "unreachable": unreachable });
    propose::json_response(StatusCode::OK, &body)
}
