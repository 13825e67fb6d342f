//! The route that tests a scanner.

use std::sync::Arc;

use argosy_automation::actions::unsealer;
use argosy_automation::scan::ScanContext;
use argosy_events::Event;
use argosy_model::catalog::AdminRole;
use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use axum::routing::post;
use http::StatusCode;
use serde_json::json;

use super::Route;
use crate::AdminApi;
use crate::changes::propose;
use crate::openapi::{OperationDoc, array_schema, object_schema, type_schema};
use crate::problem::{Problem, ProblemKind};
use crate::request::query::{PathSegment, ReadQuery, read_view};
use crate::security::authn::Caller;

/// Returns the routes.
pub fn routes() -> Vec<Route> {
    let error = json!({ "type": ["string", "null"], "description": "Why the test failed." });
    let result = object_schema(&[
        ("node", type_schema("string")),
        ("steps", array_schema(type_schema("string"))),
        ("error", error),
    ]);
    let doc = OperationDoc::new(
        "Send a clean file and the EICAR test file from this node to a scanner",
        result,
    );
    vec![Route::new("POST", "/api/v1/scanners/{name}/test", post(test), doc)]
}

async fn test(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    segment: PathSegment,
) -> Result<Response, Problem> {
    caller.confirm_role(&api, AdminRole::Owner).await?;
    let (view, name) = (read_view(&api, &ReadQuery::default()).await?, segment.name()?);
    let missing = || Problem::new(ProblemKind::NotFound, format!("scanner `{name}` does not exist"));
    let scanner = view.scanners.get(&name).cloned().ok_or_else(missing)?;
    propose::run_to_completion(async move {
        let context = ScanContext {
            view: &view,
            scanner: &scanner,
            unsealer: &unsealer(api.node.clone()),
        };
        let report = api.scanners.test(&context).await;
        let result = match &report.error {
            Some(error) => Err(Problem::new(ProblemKind::NodeOperationFailed, error.clone())),
            None => Ok(()),
        };
        api.node.journal.record(Event::ScannerTested {
            request: caller.audit(&result),
            scanner: name,
        });
        let body = json!({ "node": api.node.name, "steps": report.steps, "error": report.error });
        Ok(propose::json_response(StatusCode::OK, &body))
    })
    .await
}
