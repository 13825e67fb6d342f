//! Reads the fields of an operation from an HTTP request, and checks them against their schemas.

use std::collections::BTreeMap;

use argosy_api::operation::{Declaration, Part, Place};
use argosy_api::{Problem, ProblemCode};
use argosy_model::catalog::Kind;
use argosy_model::schema::{member, properties};
use argosy_util::text::truncate;
use axum::body::Body;
use axum::extract::{FromRequestParts, Path, Query};
use bytes::Bytes;
use http::header;
use http::request::Parts;
use http_body_util::BodyExt;
use serde_json::{Value, json};

use crate::changes::merge;
use crate::dto::validate;
use crate::limits;

/// Returns a value for each part of `operation`, and the body as it was sent.
pub(super) async fn parts(
    operation: &Declaration,
    kind: Option<Kind>,
    head: &mut Parts,
    mut body: Body,
) -> Result<(Vec<Value>, Bytes), Problem> {
    let segments = Path::<BTreeMap<String, String>>::from_request_parts(head, &()).await;
    let Path(mut segments) = segments.map_err(|_| Problem::malformed("the path is not percent-encoded UTF-8"))?;
    segments.extend(kind.map(|kind| ("kind".to_owned(), kind.to_string())));

    let mut query = query_pairs(head)?;
    check_known(operation, &query)?;

    let mut values = Vec::new();
    let mut bytes = Bytes::new();
    for Part {
        place, name, schema, ..
    } in &operation.parts
    {
        values.push(match place {
            Place::Path => check_parameters(schema, scalar(schema, segments.remove(*name).unwrap_or_default()), name)?,
            Place::Query => check_parameters(schema, take_query(schema, &mut query)?, "")?,
            // HTTP has its own rules for each header, which the handlers apply.
            Place::Headers => properties(schema)
                .filter_map(|(name, _)| Some((name, head.headers.get(name)?.to_str().unwrap_or_default())))
                .collect(),
            Place::Content => Value::Null,
            Place::Body | Place::OptionalBody => {
                check_media_type(head)?;
                let limit = schema["x-max-bytes"]
                    .as_u64()
                    .map_or(limits::MAX_BODY_BYTES, |limit| limit as usize);
                bytes = read_body(std::mem::take(&mut body), limit).await?;

                let is_omitted = bytes.is_empty() && *place == Place::OptionalBody;
                let mut value = if is_omitted { json!({}) } else { parse_json(&bytes)? };
                validate::check_verbatim(schema, &mut value, "")?;
                value
            }
        });
    }

    Ok((values, bytes))
}

/// Returns the names and values of the query parameters, in the order given.
pub fn query_pairs(head: &Parts) -> Result<Vec<(String, String)>, Problem> {
    let query = Query::try_from_uri(&head.uri);
    Ok(query
        .map_err(|error| Problem::malformed(format!("invalid query: {error}")))?
        .0)
}

/// Rejects an unknown query parameter. Only a read that has no parameters ignores the query.
fn check_known(operation: &Declaration, query: &[(String, String)]) -> Result<(), Problem> {
    let parts = operation.parts.iter().filter(|part| part.place == Place::Query);
    let schemas: Vec<_> = parts.map(|part| &part.schema).collect();
    let ignores_query = schemas.is_empty() && operation.method == "GET";
    let is_known = |name| ignores_query || schemas.iter().any(|schema| member(schema, name).is_some());
    let Some((unknown, _)) = query.iter().find(|(name, _)| !is_known(name)) else {
        return Ok(());
    };
    let known = schemas
        .iter()
        .flat_map(|schema| properties(schema))
        .map(|(name, _)| name.as_str());
    Err(unknown_parameter(unknown, &known.collect::<Vec<_>>()))
}

pub(super) fn unknown_parameter(name: &str, known: &[&str]) -> Problem {
    let name = truncate(name, 64);
    Problem::malformed(format!("invalid query: unknown field `{name}`"))
        .with_hint(match known {
            [] => "this operation has no parameters".to_owned(),
            _ => format!("expected one of {}", known.join(", ")),
        })
        .with_field(name)
        .with_reason("is unknown")
}

/// Moves the parameters that `schema` describes from `query` into an object.
fn take_query(schema: &Value, query: &mut Vec<(String, String)>) -> Result<Value, Problem> {
    let mut object = json!({});
    for (name, text) in query.extract_if(.., |(name, _)| member(schema, name).is_some()) {
        let field = &schema["properties"][&name];
        match &mut object[&name] {
            Value::Array(items) => items.push(text.into()),
            slot @ Value::Null if field["type"] == "array" => *slot = json!([text]),
            slot @ Value::Null => *slot = scalar(field, text),
            _ => {
                let name = truncate(&name, 64);
                return Err(Problem::malformed(format!("duplicate query parameter `{name}`")).with_field(name));
            }
        }
    }
    Ok(object)
}

/// Converts text to the type of `schema` if that is possible.
fn scalar(schema: &Value, text: String) -> Value {
    let parsed = match schema["type"].as_str() {
        Some("boolean") => text.parse().ok().map(Value::Bool),
        Some("integer") => text.parse().ok().map(Value::Number),
        _ => None,
    };
    parsed.unwrap_or(Value::String(text))
}

fn check_parameters(schema: &Value, mut value: Value, path: &str) -> Result<Value, Problem> {
    let code = ProblemCode::Malformed;
    validate::check_verbatim(schema, &mut value, path).map_err(|problem| Problem { code, ..problem })?;
    Ok(value)
}

/// Rejects a patch of another format than a merge patch.
fn check_media_type(head: &Parts) -> Result<(), Problem> {
    let Some(value) = head.headers.get(header::CONTENT_TYPE) else {
        return Ok(());
    };
    if head.method != "PATCH" {
        return Ok(());
    }
    let media_type = value.to_str().unwrap_or_default().split(';').next().unwrap_or_default();
    if merge::MEDIA_TYPES
        .iter()
        .any(|accepted| accepted.eq_ignore_ascii_case(media_type.trim()))
    {
        return Ok(());
    }
    let detail = format!("a patch must be sent as {}", merge::MEDIA_TYPES.join(" or "));
    Err(Problem::new(ProblemCode::UnsupportedMediaType, detail))
}

/// Reads a body of at most `limit` bytes, within a time limit.
///
/// An oversized body is read further, up to a second limit, and discarded. Closing the connection while the client is
/// still sending could make it lose the response.
async fn read_body(body: Body, limit: usize) -> Result<Bytes, Problem> {
    let read = tokio::time::timeout(limits::BODY_DEADLINE, collect_body(body, limit));
    read.await.map_err(|_| {
        let detail = format!("the body was not received within {} s", limits::BODY_DEADLINE.as_secs());
        Problem::new(ProblemCode::BodyTimeout, detail)
    })?
}

async fn collect_body(mut body: Body, limit: usize) -> Result<Bytes, Problem> {
    let mut buffer = Vec::new();
    let mut bytes = 0;
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| Problem::malformed("the request body is incomplete"))?;
        let Ok(chunk) = frame.into_data() else {
            continue;
        };
        bytes += chunk.len();
        if bytes <= limit {
            buffer.extend_from_slice(&chunk);
        } else if bytes > limits::MAX_DISCARDED_BODY_BYTES {
            break;
        }
    }
    if bytes > limit {
        let reason = format!("the body exceeds the limit of {limit} bytes");
        return Err(Problem::new(ProblemCode::TooLarge, reason));
    }
    Ok(buffer.into())
}

/// Parses a body as JSON. The error gives the line and column, but never quotes a value.
fn parse_json(bytes: &[u8]) -> Result<Value, Problem> {
    argosy_util::json::check_keys(bytes).map_err(|error| Problem::malformed(error.to_string()))?;
    serde_json::from_slice(bytes).map_err(|error| {
        let position = format!("line {}, column {}", error.line(), error.column());
        Problem::malformed(format!("the body is not valid JSON (at {position})"))
    })
}
