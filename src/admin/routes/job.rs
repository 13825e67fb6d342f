//! `/api/v1/jobs`: lists, pauses and resumes the background work that runs on one node at a time.

use std::sync::Arc;

use argosy_model::catalog::{OperationalOp, Transaction, View};
use argosy_model::health::Finding;
use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{get, post};
use http::StatusCode;
use serde_json::json;

use super::Route;
use super::status::member_name;
use crate::AdminApi;
use crate::changes::propose;
use crate::openapi::{OperationDoc, array_schema, object_schema, type_schema};
use crate::problem::Problem;
use crate::security::authn::Caller;

/// Returns the job routes.
pub fn routes() -> Vec<Route> {
    let optional_text = || json!({ "type": ["string", "null"] });
    let states = ["running", "failing", "paused", "unassigned", "no-quorum"];
    let job = object_schema(&[
        ("name", type_schema("string")),
        ("state", json!({ "type": "string", "enum": states })),
        ("node", optional_text()),
        ("since", json!({ "type": "string", "format": "date-time" })),
        ("error", optional_text()),
    ]);
    let pause_schema = json!({ "type": ["object", "null"], "description": "`reason` and `since`, while paused." });
    let jobs = object_schema(&[("jobs", array_schema(job)), ("pause", pause_schema)]);
    let doc = |summary: &str| OperationDoc::new(summary, jobs.clone());
    vec![
        Route::new("GET", "/api/v1/jobs", get(list), doc("List jobs, as seen by this node")),
        Route::new("POST", "/api/v1/jobs/pause", post(pause), doc("Pause all jobs")),
        Route::new("POST", "/api/v1/jobs/resume", post(resume), doc("Resume all jobs")),
    ]
}

/// Returns one line for each reason why configured work is not being done.
pub(super) fn problems(view: &View) -> Vec<Finding> {
    let leases = &view.operational.leases;
    match &view.operational.pause {
        Some(pause) if !leases.is_empty() || !view.event_handlers.is_empty() => {
            let message = format!("jobs are paused ({}); run `argosy job resume`", pause.reason);
            vec![Finding::general(message)]
        }
        _ => leases
            .iter()
            .filter_map(|(job, lease)| {
                let message = format!("job {job} is failing: {}", lease.error.as_ref()?);
                Some(Finding::about("job", job, message))
            })
            .collect(),
    }
}

async fn list(State(api): State<Arc<AdminApi>>) -> Response {
    let (view, status) = (api.node.view(), api.node.status());
    let pause = &view.operational.pause;
    let jobs = view.operational.leases.iter().map(|(job, lease)| {
        let state = match lease.node {
            _ if pause.is_some() => "paused",
            _ if !status.quorum => "no-quorum",
            None => "unassigned",
            Some(_) if lease.error.is_some() => "failing",
            Some(_) => "running",
        };
        let node = lease.node.map(|node| member_name(&status, node));
        json!({ "name": job, "state": state, "node": node, "since": lease.since, "error": lease.error })
    });
    let body = json!({ "jobs": jobs.collect::<Vec<_>>(), "pause": pause });
    propose::json_response(StatusCode::OK, &body)
}

async fn pause(State(api): State<Arc<AdminApi>>, Extension(caller): Extension<Caller>) -> Result<Response, Problem> {
    let reason = format!("requested by {caller}");
    commit(api, &caller, OperationalOp::Pause { reason }).await
}

async fn resume(State(api): State<Arc<AdminApi>>, Extension(caller): Extension<Caller>) -> Result<Response, Problem> {
    commit(api, &caller, OperationalOp::Resume).await
}

async fn commit(api: Arc<AdminApi>, caller: &Caller, operation: OperationalOp) -> Result<Response, Problem> {
    let transaction = Transaction {
        operational: vec![operation],
        ..Transaction::default()
    };
    propose::commit(&api, caller, transaction).await?;
    Ok(list(State(api)).await)
}
