//! `GET /api/v1/export`: the catalog as a document for `POST /api/v1/apply`, in pages.
//!
//! Credentials are included only if an owner requests them, and are then in plaintext so that the target cluster can seal
//! them with its own key. Private keys of certificates are never included. `omitted` lists what is missing.

use std::sync::Arc;

use argosy_events::Event;
use argosy_model::catalog::{AdminRole, Kind, Object, ObjectKey, Secret, Spec};
use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use axum::routing::get;
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Route;
use super::apply::parse_key;
use crate::changes::propose;
use crate::openapi::{DocExt, OperationDoc, array_schema, object_schema, type_schema};
use crate::problem::{Problem, ProblemKind};
use crate::request::list_query;
use crate::request::query::{self, Consistency, QueryParams, ReadQuery};
use crate::security::authn::Caller;
use crate::{AdminApi, dto, limits};

/// Returns the export route.
pub fn routes() -> Vec<Route> {
    let page = object_schema(&[
        ("revision", type_schema("integer")),
        ("objects", array_schema(type_schema("object"))),
        ("omitted", array_schema(type_schema("object"))),
        ("next", json!({ "type": ["string", "null"] })),
    ]);
    let doc = OperationDoc::new("Export the catalog as a document that can be applied", page)
        .with_consistency()
        .with_pagination(type_schema("string"))
        .query(
            "with_credentials",
            type_schema("boolean"),
            "Include password hashes and keys. Requires the owner role.",
        );
    vec![Route::new("GET", "/api/v1/export", get(export), doc)]
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ExportQuery {
    #[serde(default)]
    with_credentials: bool,
    limit: Option<String>,
    after: Option<String>,
    #[serde(default)]
    consistency: Consistency,
    min_revision: Option<u64>,
}

async fn export(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    QueryParams(query): QueryParams<ExportQuery>,
) -> Result<Response, Problem> {
    if !query.with_credentials {
        return Ok(propose::json_response(
            StatusCode::OK,
            &export_page(&api, &query).await?,
        ));
    }
    caller.require_role(AdminRole::Owner)?;
    let page = match caller.confirm_role(&api, AdminRole::Owner).await {
        Ok(()) => export_page(&api, &query).await,
        Err(problem) => Err(problem),
    };
    let exported = page.as_ref().ok();
    api.node.journal.record(Event::CredentialsExported {
        request: caller.audit(&page),
        revision: exported.and_then(|page| page["revision"].as_u64()),
        object_count: exported.and_then(|page| page["objects"].as_array()).map_or(0, Vec::len),
    });
    Ok(propose::json_response(StatusCode::OK, &page?))
}

async fn export_page(api: &AdminApi, query: &ExportQuery) -> Result<Value, Problem> {
    let limit = query
        .limit
        .as_deref()
        .map_or(Ok(limits::MAX_PAGE_SIZE), list_query::parse_limit)?;
    let after = query.after.as_deref().map(parse_cursor).transpose()?;
    let read = ReadQuery {
        consistency: query.consistency,
        min_revision: query.min_revision,
    };
    let view = query::read_view(api, &read).await?;
    let kinds = Kind::export_order()
        .iter()
        .copied()
        .filter(|kind| kind.metadata().is_declarative);
    let kinds = kinds.skip_while(|kind| after.as_ref().is_some_and(|key| key.kind != *kind));
    let (mut objects, mut omitted, mut last, mut next) = (Vec::new(), Vec::new(), None, None);
    'kinds: for kind in kinds.collect::<Vec<_>>() {
        let mut cursor = after
            .as_ref()
            .filter(|key| key.kind == kind)
            .map(|key| key.name.clone());
        loop {
            let object = {
                let store = view.objects(kind);
                store.names(cursor.as_ref()).next().and_then(|name| store.object(name))
            };
            let Some(object) = object else { break };
            if objects.len() == limit {
                next = last;
                break 'kinds;
            }
            let export = dto::export(&object.spec, query.with_credentials);
            let name = &object.name;
            omitted.extend(
                export
                    .omitted
                    .iter()
                    .map(|description| json!({ "kind": kind, "name": name, "description": description })),
            );
            if let Some(mut spec) = export.spec {
                unseal(api, &object, &mut spec).await?;
                objects.push(json!({ "kind": kind, "name": name, "spec": spec }));
            }
            last = Some(format!("{kind}/{name}"));
            cursor = Some(object.name);
        }
    }
    Ok(json!({ "revision": view.revision, "objects": objects, "omitted": omitted, "next": next }))
}

/// Parses a pagination cursor of the form `KIND/NAME`.
fn parse_cursor(text: &str) -> Result<ObjectKey, Problem> {
    let parts = text.split_once('/');
    let key = parts.and_then(|(kind, name)| parse_key(kind, name));
    key.ok_or_else(|| {
        Problem::new(
            ProblemKind::Malformed,
            "`after` must be the `next` value of a previous page",
        )
    })
}

/// Replaces each sealed secret in the exported `spec` of `object` with its plaintext.
async fn unseal(api: &AdminApi, object: &Object<Spec>, spec: &mut Value) -> Result<(), Problem> {
    let (kind, name) = (object.spec.kind(), &object.name);
    for (pointer, secret) in Secret::find_all(spec) {
        let plaintext = api.node.unseal(&Secret::context(kind, name), &secret.sealed).await;
        let plaintext = plaintext.map_err(|error| {
            let detail = format!("failed to decrypt a secret of {kind} `{name}`: {error}");
            Problem::new(ProblemKind::NodeOperationFailed, detail)
        })?;
        if let Some(field) = spec.pointer_mut(&pointer) {
            *field = String::from_utf8_lossy(&plaintext).into();
        }
    }
    Ok(())
}
