//! The route that tests a storage.

use std::sync::Arc;

use argosy_events::Event;
use argosy_model::catalog::{AdminRole, Object, Storage};
use argosy_model::path::VirtualPath;
use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use axum::routing::post;
use futures_util::future::BoxFuture;
use http::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::Route;
use crate::AdminApi;
use crate::changes::propose;
use crate::openapi::{OperationDoc, array_schema, object_schema, type_schema};
use crate::problem::{Problem, ProblemKind};
use crate::request::query::{PathSegment, ReadQuery, parse_json, read_body, read_view};
use crate::security::authn::Caller;

/// Tests a storage from this node, within a bounded time.
pub type StorageTester = Arc<dyn Fn(Arc<Object<Storage>>, TestRequest) -> BoxFuture<'static, TestReport> + Send + Sync>;

/// The options of a test.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TestRequest {
    /// Whether to create and remove a file.
    pub write: bool,
    /// The folder of a remote storage in which to create the file.
    pub folder: VirtualPath,
}

/// The result of a test.
#[derive(Debug, Default, Serialize)]
pub struct TestReport {
    /// What was done and found, in order.
    pub steps: Vec<String>,
    /// Why the step after the last one failed.
    pub error: Option<String>,
    /// The fingerprint of the server's host key, if that is not pinned.
    pub unpinned_host_key: Option<String>,
    /// The storage's public key, if the server has refused the login.
    pub refused_public_key: Option<String>,
}

/// Returns the routes.
pub fn routes() -> Vec<Route> {
    let optional = |description: &str| json!({ "type": ["string", "null"], "description": description });
    let write = json!({ "type": "boolean", "description": "Also create and remove a file." });
    let folder = json!({ "type": "string", "description": "The folder of a remote storage in which to create it." });
    let result = object_schema(&[
        ("node", type_schema("string")),
        ("steps", array_schema(type_schema("string"))),
        ("error", optional("Why the test failed.")),
        (
            "unpinned_host_key",
            optional("The fingerprint of the server's host key, if that is not pinned."),
        ),
        (
            "refused_public_key",
            optional("The storage's public key, if the server has refused the login."),
        ),
    ]);
    let doc = OperationDoc::new("Test a storage from this node, step by step", result);
    let doc = doc.body(json!({ "type": "object", "properties": { "write": write, "folder": folder } }));
    vec![Route::new("POST", "/api/v1/storages/{name}/test", post(test), doc)]
}

async fn test(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    segment: PathSegment,
    body: Body,
) -> Result<Response, Problem> {
    caller.confirm_role(&api, AdminRole::Owner).await?;
    let request = serde_json::from_value::<TestRequest>(parse_json(&read_body(body).await?)?);
    let expected = "may have only the boolean `write` and a `folder` that begins with `/`";
    let request = request.map_err(|_| Problem::invalid("", expected))?;
    let (view, name) = (read_view(&api, &ReadQuery::default()).await?, segment.name()?);
    let missing = || Problem::new(ProblemKind::NotFound, format!("storage `{name}` does not exist"));
    let storage = view.storages.get(&name).cloned().ok_or_else(missing)?;
    if request.write && storage.spec.read_only {
        return Err(Problem::invalid("write", "cannot be used with a read-only storage"));
    }
    if !request.folder.is_root() && storage.spec.remote().is_none() {
        return Err(Problem::invalid("folder", "can be used only with a remote storage"));
    }
    propose::run_to_completion(async move {
        let write = request.write;
        let report = (api.storage_tester)(storage, request).await;
        let result = match &report.error {
            Some(error) => Err(Problem::new(ProblemKind::NodeOperationFailed, error.clone())),
            None => Ok(()),
        };
        api.node.journal.record(Event::StorageTested {
            request: caller.audit(&result),
            storage: name,
            write,
        });
        let mut body = json!(report);
        body["node"] = json!(api.node.name);
        Ok(propose::json_response(StatusCode::OK, &body))
    })
    .await
}
