//! `/api/v1/cluster-ca` and `POST /api/v1/nodes/ID/rotate-key`: the cluster CA and the keys of the nodes.

use std::sync::Arc;

use argosy_api::kinds::schema;
use argosy_cluster::CaError;
use argosy_events::Event;
use argosy_model::catalog::AdminRole;
use argosy_model::clock::UnixMillis;
use argosy_model::units::TimeSpan;
use argosy_model::x509::Certificate;
use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use axum::routing::{get, post};
use http::StatusCode;
use serde_json::{Map, Value, json};

use super::Route;
use super::node::{resolve_node, truncate};
use super::status::member_name;
use crate::changes::propose;
use crate::dto::fields::FieldReader;
use crate::openapi::{OperationDoc, array_schema, object_schema, type_schema};
use crate::problem::{Problem, ProblemKind};
use crate::request::query::{self, PathSegment};
use crate::security::authn::Caller;
use crate::{AdminApi, limits};

/// Returns the routes for the cluster CA and the node keys.
pub fn routes() -> Vec<Route> {
    let text = || type_schema("string");
    let mut fields = vec![
        ("generation", type_schema("integer")),
        ("fingerprint", text()),
        ("not_after", json!({ "type": ["string", "null"] })),
        ("previous", json!({ "type": ["object", "null"] })),
        ("certificate", text()),
    ];
    let show = OperationDoc::new("Show the cluster CA that this node uses", object_schema(&fields));
    fields.push(("pending_nodes", array_schema(text())));
    let overlap =
        json!({ "type": ["string", "null"], "description": "A duration from 0s to 365d. The default is 30d." });
    let body = schema::object(Map::from_iter([("overlap".to_owned(), overlap)]));
    let rotate = OperationDoc::new("Replace the cluster CA", object_schema(&fields)).optional_body(body);
    let retire = OperationDoc::new("End the overlap of the previous cluster CA", object_schema(&fields));
    let key = object_schema(&[("name", text()), ("fingerprint", text())]);
    let key = OperationDoc::new("Replace the key of a node", key);
    vec![
        Route::new("GET", "/api/v1/cluster-ca", get(show_ca), show),
        Route::new("POST", "/api/v1/cluster-ca/rotate", post(rotate_ca), rotate),
        Route::new("POST", "/api/v1/cluster-ca/retire", post(retire_ca), retire),
        Route::new("POST", "/api/v1/nodes/{id}/rotate-key", post(rotate_key), key),
    ]
}

fn to_hex(bytes: [u8; 32]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn describe_ca(api: &AdminApi) -> Value {
    let fingerprint = |der: &[u8]| format!("sha256:{}", to_hex(argosy_crypto::sha256(der)));
    let certificates = api.node.certificates();
    let previous = certificates.previous.as_ref().map(|previous| {
        let until = UnixMillis(i64::try_from(previous.until_ms).unwrap_or(i64::MAX));
        json!({ "fingerprint": fingerprint(&previous.certificate), "overlap_ends_at": until })
    });
    let ca = Certificate::from_stored(&certificates.ca);
    json!({
        "generation": certificates.generation,
        "fingerprint": fingerprint(&certificates.ca),
        "not_after": ca.metadata().map(|metadata| metadata.not_after),
        "previous": previous,
        "certificate": certificates.ca_pem(),
    })
}

async fn show_ca(State(api): State<Arc<AdminApi>>) -> Response {
    propose::json_response(StatusCode::OK, &describe_ca(&api))
}

/// Confirms the caller's role, runs `change`, and responds with the resulting CA.
async fn change_ca(
    api: &AdminApi,
    caller: &Caller,
    change: impl Future<Output = Result<Vec<String>, CaError>>,
) -> Result<Response, Problem> {
    caller.confirm_role(api, AdminRole::Owner).await?;
    let pending = change.await.map_err(|error| {
        let problem = |kind| Problem::new(kind, error.to_string());
        match &error {
            CaError::Unavailable(_) => problem(ProblemKind::Unavailable),
            CaError::Unknown(_) => problem(ProblemKind::OutcomeUnknown).with("outcome", "unknown"),
            CaError::OverlapActive | CaError::Concurrent => problem(ProblemKind::InUse),
            CaError::Node(_) => problem(ProblemKind::NodeOperationFailed),
        }
    })?;
    let mut body = describe_ca(api);
    body["pending_nodes"] = pending.into();
    Ok(propose::json_response(StatusCode::OK, &body))
}

async fn rotate_ca(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    body: Body,
) -> Result<Response, Problem> {
    let bytes = query::read_body(body).await?;
    let mut overlap = limits::DEFAULT_CA_OVERLAP;
    if !bytes.is_empty() {
        let value = serde_json::from_slice(&bytes)
            .map_err(|_| Problem::new(ProblemKind::Malformed, "the body is not valid JSON"))?;
        let mut fields = FieldReader::new(value, "")?;
        let requested: Option<TimeSpan> = fields.take("overlap")?;
        fields.finish()?;
        overlap = requested.map_or(overlap, |requested| requested.0);
    }
    if overlap > limits::MAX_CA_OVERLAP {
        let reason = format!("must be at most {}", TimeSpan(limits::MAX_CA_OVERLAP));
        return Err(Problem::invalid("overlap", reason));
    }
    propose::run_to_completion(async move {
        let result = change_ca(&api, &caller, api.node.rotate_ca(overlap)).await;
        api.node.journal.record(Event::ClusterCaRotated {
            request: caller.audit(&result),
            overlap_seconds: overlap.as_secs(),
        });
        result
    })
    .await
}

async fn retire_ca(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
) -> Result<Response, Problem> {
    propose::run_to_completion(async move {
        let result = change_ca(&api, &caller, api.node.retire_previous_ca()).await;
        let request = caller.audit(&result);
        api.node.journal.record(Event::ClusterCaRetired { request });
        result
    })
    .await
}

async fn rotate_key(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    segment: PathSegment,
) -> Result<Response, Problem> {
    let task = async move {
        let result = rotate_node_key(&api, &caller, &segment).await;
        api.node.journal.record(Event::NodeKeyRotated {
            request: caller.audit(&result),
            target: result
                .as_ref()
                .map_or_else(|_| truncate(&segment), |(name, _)| name.clone()),
        });
        result
    };
    let (name, fingerprint) = propose::run_to_completion(task).await?;
    let body = json!({ "name": name, "fingerprint": to_hex(fingerprint) });
    Ok(propose::json_response(StatusCode::OK, &body))
}

/// Rotates the key of the node that `segment` identifies, and returns its name and the new fingerprint.
async fn rotate_node_key(
    api: &AdminApi,
    caller: &Caller,
    segment: &PathSegment,
) -> Result<(String, [u8; 32]), Problem> {
    caller.confirm_role(api, AdminRole::Owner).await?;
    let id = resolve_node(api, segment)?;
    let name = member_name(&api.node.status(), id);
    match api.node.rotate_node_key(id).await {
        Ok(fingerprint) => Ok((name, fingerprint)),
        Err(error) => {
            let detail = format!("failed to rotate the key of node `{name}`: {error}");
            Err(Problem::new(ProblemKind::NodeOperationFailed, detail))
        }
    }
}
