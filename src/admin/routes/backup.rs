//! `POST /api/v1/backups`: streams an encrypted backup of the cluster.

use std::sync::Arc;

use argosy_api::kinds::schema;
use argosy_cluster::{Backup, Passphrase};
use argosy_events::Event;
use argosy_model::catalog::{AdminRole, MIN_BACKUP_PASSPHRASE_CHARS};
use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use http::header;
use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

use super::Route;
use crate::AdminApi;
use crate::dto::fields::FieldReader;
use crate::openapi::{DocExt, OperationDoc};
use crate::problem::{Problem, ProblemKind};
use crate::request::query::{self, QueryParams, ReadQuery};
use crate::security::authn::Caller;

const MEDIA_TYPE: &str = "application/octet-stream";

/// Returns the backup route.
pub fn routes() -> Vec<Route> {
    let passphrase = json!({ "type": "string", "minLength": MIN_BACKUP_PASSPHRASE_CHARS, "writeOnly": true });
    let mut body = schema::object(Map::from_iter([("passphrase".to_owned(), passphrase)]));
    body["required"] = json!(["passphrase"]);
    let file = json!({ "type": "string", "format": "binary" });
    let doc = OperationDoc::with_media_type(
        "Download a backup that is encrypted with a passphrase",
        MEDIA_TYPE,
        file,
    )
    .with_consistency()
    .body(body);
    vec![Route::new("POST", "/api/v1/backups", post(create), doc)]
}

async fn create(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    QueryParams(read): QueryParams<ReadQuery>,
    body: Body,
) -> Result<Response, Problem> {
    let passphrase = parse_passphrase(query::parse_json(&query::read_body(body).await?)?)?;
    let started = start(&api, &caller, &read, passphrase).await;
    api.node.journal.record(Event::BackupRequested {
        request: caller.audit(&started),
        revision: started.as_ref().ok().map(|backup| backup.summary.revision),
    });
    let chunks = futures_util::stream::try_unfold(started?, |mut backup| async move {
        let chunk = backup.next_chunk().await;
        let chunk = chunk.inspect_err(|error| tracing::warn!(%error, "failed to send a backup"));
        chunk.map(|chunk| chunk.map(|chunk| (chunk, backup)))
    });
    Ok(([(header::CONTENT_TYPE, MEDIA_TYPE)], Body::from_stream(chunks)).into_response())
}

fn parse_passphrase(body: Value) -> Result<Passphrase, Problem> {
    let mut fields = FieldReader::new(body, "")?;
    let text = fields.take_raw("passphrase");
    fields.finish()?;
    match text {
        Some(Value::String(text)) if text.chars().count() >= MIN_BACKUP_PASSPHRASE_CHARS => {
            Passphrase::new(Zeroizing::new(text.into_bytes()))
                .map_err(|_| Problem::invalid("passphrase", "is too long"))
        }
        _ => Err(Problem::invalid(
            "passphrase",
            format!("must be a string of at least {MIN_BACKUP_PASSPHRASE_CHARS} characters"),
        )),
    }
}

async fn start(api: &AdminApi, caller: &Caller, read: &ReadQuery, passphrase: Passphrase) -> Result<Backup, Problem> {
    // A token that was revoked while this node was isolated must not obtain the cluster's keys.
    caller.confirm_role(api, AdminRole::Owner).await?;
    query::read_view(api, read).await?;
    let backup = api.node.backup(passphrase, api.node.clock.now().0).await;
    backup.map_err(|error| Problem::new(ProblemKind::NodeOperationFailed, error.to_string()))
}
