//! `POST /api/v1/join-tokens`: issues a join token. `object` has the routes that list and revoke them.

use std::sync::Arc;

use argosy_api::kinds::schema;
use argosy_events::Event;
use argosy_model::catalog::{Actor, AdminRole, JoinToken, Kind, ObjectKey, Transaction};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::units::TimeSpan;
use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use axum::routing::post;
use http::StatusCode;
use serde::Serialize;
use serde_json::{Map, json};

use super::Route;
use crate::changes::propose;
use crate::dto::fields::FieldReader;
use crate::openapi::{OperationDoc, object_schema, type_schema};
use crate::problem::{Problem, ProblemKind};
use crate::request::query;
use crate::security::authn::Caller;
use crate::{AdminApi, limits};

/// Returns the route that issues join tokens.
pub fn routes() -> Vec<Route> {
    let ttl = json!({ "type": ["string", "null"], "description": "A duration from 1s to 7d. The default is 1h." });
    let body = schema::object(Map::from_iter([("ttl".to_owned(), ttl)]));
    let created = object_schema(&[
        ("name", schema::name()),
        ("token", type_schema("string")),
        ("expires_at", json!({ "type": "string", "format": "date-time" })),
    ]);
    let doc = OperationDoc::new("Create a single-use join token", created).optional_body(body);
    vec![Route::new("POST", "/api/v1/join-tokens", post(create), doc)]
}

#[derive(Serialize)]
struct CreatedToken {
    name: Name,
    token: String,
    expires_at: UnixMillis,
}

async fn create(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    body: Body,
) -> Result<Response, Problem> {
    let bytes = query::read_body(body).await?;
    let seconds = if bytes.is_empty() {
        limits::DEFAULT_JOIN_TOKEN_SECONDS
    } else {
        let value = serde_json::from_slice(&bytes)
            .map_err(|_| Problem::new(ProblemKind::Malformed, "the body is not valid JSON"))?;
        let mut fields = FieldReader::new(value, "")?;
        let ttl: Option<TimeSpan> = fields.take("ttl")?;
        let seconds = ttl.map_or(limits::DEFAULT_JOIN_TOKEN_SECONDS, |ttl| ttl.0.as_secs());
        fields.finish()?;
        seconds
    };
    if !(1..=limits::MAX_JOIN_TOKEN_SECONDS).contains(&seconds) {
        let reason = format!("must be from 1s to {}", TimeSpan::secs(limits::MAX_JOIN_TOKEN_SECONDS));
        return Err(Problem::invalid("ttl", reason));
    }
    let task = async move {
        let created = issue(&api, &caller, TimeSpan::secs(seconds)).await;
        api.node.journal.record(Event::JoinTokenIssued {
            request: caller.audit(&created),
            name: created.as_ref().ok().map(|created| created.name.clone()),
            ttl_seconds: seconds,
        });
        created
    };
    let created = propose::run_to_completion(task).await?;
    Ok(propose::json_response(StatusCode::OK, &json!(created)))
}

/// Has the cluster issue a token, and then creates its object. Without the object, the token admits no node.
async fn issue(api: &Arc<AdminApi>, caller: &Caller, ttl: TimeSpan) -> Result<CreatedToken, Problem> {
    caller.confirm_role(api, AdminRole::Owner).await?;
    let issued = api.node.create_join_token(ttl.0).await;
    let issued = issued.map_err(|error| Problem::new(ProblemKind::NodeOperationFailed, error.to_string()))?;
    let name = JoinToken::name(&issued.id).map_err(|error| Problem::new(ProblemKind::Internal, error.to_string()))?;
    let mut expires_at = UnixMillis(api.node.clock.now().0.saturating_add(ttl.signed_millis()));
    if let Some(limit) = caller.expires_at(&api.node.view()) {
        expires_at = expires_at.min(limit);
    }
    let issuer = caller.actor.clone();
    let transaction = Transaction {
        puts: vec![(name.clone(), JoinToken { issuer, expires_at }.into())],
        ..Transaction::default()
    };
    propose::commit(api, caller, transaction).await?;
    Ok(CreatedToken {
        name,
        token: issued.text,
        expires_at,
    })
}

/// Revokes the tokens that were created through the local socket of the removed node `removed`.
pub(super) async fn revoke_issued_on(api: &Arc<AdminApi>, caller: &Caller, removed: &str) -> Result<(), Problem> {
    let mut transaction = Transaction::default();
    for (name, token) in api.node.view().join_tokens.iter() {
        if matches!(&token.spec.issuer, Actor::Root { node, .. } if node == removed) {
            let (kind, name) = (Kind::JoinToken, name.clone());
            transaction.deletes.push(ObjectKey { kind, name });
        }
    }
    if !transaction.deletes.is_empty() {
        propose::commit(api, caller, transaction).await?;
    }
    Ok(())
}
