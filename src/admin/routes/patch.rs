//! `PATCH /api/v1/KINDS/NAME`: applies a JSON merge patch (RFC 7396) to one object in one transaction.
//!
//! With `If-Match`, the patch applies to that revision or is rejected. Without it, the patch applies to the current
//! revision and is retried a few times after a concurrent change.

use std::sync::Arc;

use argosy_model::catalog::{Kind, ObjectKey, Precondition, Transaction};
use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::response::Response;
use http::{HeaderMap, header};

use super::object::{DesiredSpec, add_puts, build};
use crate::changes::merge;
use crate::changes::retry::Retries;
use crate::problem::{Problem, ProblemKind};
use crate::request::etag;
use crate::request::query::{self, PathSegment, QueryParams, WriteQuery};
use crate::security::authn::Caller;
use crate::{AdminApi, limits};

/// The media types accepted for a patch.
pub const MEDIA_TYPES: [&str; 2] = ["application/merge-patch+json", "application/json"];

pub(super) async fn patch(
    State(api): State<Arc<AdminApi>>,
    Extension(kind): Extension<Kind>,
    Extension(caller): Extension<Caller>,
    segment: PathSegment,
    QueryParams(options): QueryParams<WriteQuery>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, Problem> {
    caller.require_role(kind.metadata().write_role)?;
    let key = ObjectKey {
        kind,
        name: segment.name()?,
    };
    let wait = options.wait()?;
    check_media_type(&headers)?;
    let precondition = etag::parse_precondition(&headers)?;
    let body = query::read_body(body).await?;
    let request = query::fingerprint(&api, &caller, &format!("patch {key}"), &headers, &body).await?;
    let patch = merge::extract_patch(query::parse_json(&body)?, argosy_api::kinds::input_schema(kind))?;
    let mut retries = Retries::new(request, wait, precondition, limits::MAX_PATCH_ATTEMPTS);
    if body.len() <= limits::MAX_QUICK_BODY_BYTES {
        let desired = DesiredSpec::Patch(patch.clone());
        if let Some(response) = retries.try_fast_path(&api, &caller, &key, desired, precondition).await {
            return response;
        }
    }
    loop {
        let desired = DesiredSpec::Patch(patch.clone());
        let built = build(&api, &caller, vec![(key.clone(), desired, "spec".to_owned())], false).await?;
        let current_revision = built.first().and_then(|(_, _, current_revision)| *current_revision);
        let expected = match precondition {
            None | Some(Precondition::Present) => current_revision.map_or(Precondition::Absent, Precondition::Revision),
            Some(requested) => requested,
        };
        let mut transaction = Transaction {
            expected: vec![(key.clone(), expected)],
            ..Transaction::default()
        };
        let secrets = add_puts(&mut transaction, built);
        if let Some(response) = retries.attempt(&api, &caller, transaction, secrets).await {
            return response;
        }
    }
}

fn check_media_type(headers: &HeaderMap) -> Result<(), Problem> {
    let Some(value) = headers.get(header::CONTENT_TYPE) else {
        return Ok(());
    };
    let media_type = value
        .to_str()
        .unwrap_or_default()
        .split(';')
        .next()
        .unwrap_or_default()
        .trim();
    if MEDIA_TYPES
        .iter()
        .any(|accepted| accepted.eq_ignore_ascii_case(media_type))
    {
        return Ok(());
    }
    let detail = format!("a patch must be sent as {}", MEDIA_TYPES.join(" or "));
    Err(Problem::new(ProblemKind::UnsupportedMediaType, detail))
}
