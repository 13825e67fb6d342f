//! `POST /api/v1/totp-enrollments/{name}/enroll`: generates a second factor. `object` has the routes that list, import
//! and delete them.

use std::sync::Arc;

use argosy_auth::totp::{RecoveryCodes, TotpSecret};
use argosy_model::catalog::tables::totp_usage::TotpOp;
use argosy_model::catalog::{Kind, ObjectKey, OperationalOp, Precondition, Secret, Totp, TotpOwner, Transaction};
use axum::Extension;
use axum::extract::State;
use axum::response::Response;
use axum::routing::post;
use http::StatusCode;
use serde_json::json;

use super::Route;
use crate::AdminApi;
use crate::changes::propose;
use crate::openapi::{OperationDoc, object_schema, type_schema};
use crate::problem::{Problem, ProblemKind};
use crate::request::query::PathSegment;
use crate::security::authn::Caller;

/// Returns the route that enrolls a user.
pub fn routes() -> Vec<Route> {
    let enrolled = object_schema(&[
        ("revision", type_schema("integer")),
        ("secret", type_schema("string")),
        ("uri", type_schema("string")),
        (
            "recovery_codes",
            json!({ "type": "array", "items": type_schema("string") }),
        ),
    ]);
    let doc = OperationDoc::new(
        "Generate a secret and recovery codes for a user who is not enrolled",
        enrolled,
    );
    vec![Route::new(
        "POST",
        "/api/v1/totp-enrollments/{name}/enroll",
        post(enroll),
        doc,
    )]
}

async fn enroll(
    State(api): State<Arc<AdminApi>>,
    Extension(caller): Extension<Caller>,
    segment: PathSegment,
) -> Result<Response, Problem> {
    let owner = TotpOwner::parse(&segment.0).and_then(|owner| Some((owner.object_name()?, owner)));
    let (name, owner) = owner.ok_or_else(|| Problem::invalid("name", format!("must be {}", TotpOwner::FORMS)))?;
    let secret = TotpSecret::generate().map_err(internal)?;
    let codes = RecoveryCodes::generate().map_err(internal)?;
    let (kind, text) = (Kind::Totp, secret.to_base32());
    let sealed = api.node.seal(&Secret::context(kind, &name), text.as_bytes());
    let spec = Totp {
        secret: Secret::new(sealed.map_err(internal)?),
        id: secret.id(),
        ..Totp::default()
    };
    let transaction = Transaction {
        puts: vec![(name.clone(), spec.into())],
        operational: vec![OperationalOp::Totp {
            name: name.clone(),
            id: secret.id(),
            change: TotpOp::SetRecoveryCodes(codes.hashes()),
        }],
        expected: vec![(ObjectKey { kind, name }, Precondition::Absent)],
        ..Transaction::default()
    };
    let revision = propose::commit(&api, &caller, transaction)
        .await
        .map_err(|mut problem| {
            if problem.kind == ProblemKind::PreconditionFailed {
                problem.detail = format!("`{owner}` is already enrolled; run `argosy totp delete {owner}` first");
            }
            problem
        })?;
    let body = json!({ "revision": revision, "secret": *text, "uri": *secret.uri(&owner), "recovery_codes": *codes.0 });
    Ok(propose::json_response(StatusCode::OK, &body))
}

fn internal(error: impl ToString) -> Problem {
    Problem::new(ProblemKind::Internal, error.to_string())
}
