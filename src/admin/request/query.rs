//! Extractors and parsers for query parameters, path segments and request bodies. Unknown parameters are rejected.

use std::sync::Arc;
use std::time::Duration;

use argosy_cluster::RequestId;
use argosy_model::catalog::View;
use argosy_model::ids::Name;
use axum::body::Body;
use axum::extract::{FromRequest, FromRequestParts, Query, Request};
use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, header};
use http_body_util::BodyExt;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::changes::propose::RequestFingerprint;
use crate::problem::{Problem, ProblemKind};
use crate::security::authn::Caller;
use crate::{AdminApi, limits};

/// The consistency level of a read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Consistency {
    /// Reads the state that this node has applied, which may be stale.
    Local,
    /// Reads a state that includes every change committed before the request arrived.
    #[default]
    Linearizable,
}

impl Consistency {
    /// Parses `local` or `linearizable`.
    pub fn parse(text: &str) -> Result<Self, Problem> {
        match text {
            "local" => Ok(Self::Local),
            "linearizable" => Ok(Self::Linearizable),
            _ => {
                let detail = "`consistency` must be `linearizable` or `local`";
                Err(Problem::new(ProblemKind::Malformed, detail))
            }
        }
    }
}

/// The query parameters of a read.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReadQuery {
    /// The required consistency level.
    #[serde(default)]
    pub consistency: Consistency,
    /// The oldest revision that the response may reflect.
    #[serde(default)]
    pub min_revision: Option<u64>,
}

/// The query parameters of a write.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WriteQuery {
    #[serde(default)]
    wait: Option<String>,
    #[serde(default)]
    timeout: Option<String>,
}

/// The query parameters of a write that supports a dry run.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlanQuery {
    #[serde(default)]
    wait: Option<String>,
    #[serde(default)]
    timeout: Option<String>,
    /// Reports what would change without changing anything.
    #[serde(default)]
    pub dry_run: bool,
}

impl PlanQuery {
    /// Returns the parameters that are common to all writes.
    pub fn to_write_query(&self) -> WriteQuery {
        WriteQuery {
            wait: self.wait.clone(),
            timeout: self.timeout.clone(),
        }
    }
}

impl WriteQuery {
    /// Returns how long to wait for every member to enforce the change, or `None` to respond without waiting.
    pub fn wait(&self) -> Result<Option<Duration>, Problem> {
        let malformed = |detail: String| Err(Problem::new(ProblemKind::Malformed, detail));
        match (self.wait.as_deref(), self.timeout.as_deref()) {
            (None, None) => Ok(None),
            (None, Some(_)) => malformed("`timeout` requires `wait=enforced`".to_owned()),
            (Some("enforced"), timeout) => {
                let seconds = match timeout {
                    None => Some(limits::DEFAULT_WAIT_SECONDS),
                    Some(text) => text.strip_suffix('s').unwrap_or(text).parse().ok(),
                };
                match seconds.filter(|seconds| (1..=limits::MAX_WAIT_SECONDS).contains(seconds)) {
                    Some(seconds) => Ok(Some(Duration::from_secs(seconds))),
                    None => malformed(format!("`timeout` must be from 1s to {}s", limits::MAX_WAIT_SECONDS)),
                }
            }
            (Some(_), _) => malformed("`wait` must be `enforced`".to_owned()),
        }
    }
}

/// Extracts query parameters, and rejects invalid ones with a [`Problem`].
pub struct QueryParams<T>(pub T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for QueryParams<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, Problem> {
        Query::<T>::try_from_uri(&parts.uri)
            .map(|Query(options)| Self(options))
            .map_err(|error| {
                use std::error::Error as _;
                let reason = error.source().map_or_else(|| error.to_string(), ToString::to_string);
                Problem::new(ProblemKind::Malformed, format!("invalid query: {reason}"))
            })
    }
}

/// Extracts a path segment and percent-decodes it once. Rejects invalid UTF-8 with a [`Problem`].
pub struct PathSegment(pub String);

impl<S: Send + Sync> FromRequestParts<S> for PathSegment {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        axum::extract::Path::<String>::from_request_parts(parts, state)
            .await
            .map(|axum::extract::Path(segment)| Self(segment))
            .map_err(|_| Problem::new(ProblemKind::Malformed, "the path is not percent-encoded UTF-8"))
    }
}

impl PathSegment {
    /// Parses the segment as an object name.
    pub fn name(&self) -> Result<Name, Problem> {
        Name::parse(&self.0)
            .map_err(|error| Problem::new(ProblemKind::Malformed, error.to_string()).with("field", "name"))
    }
}

/// Waits until this node's view satisfies the consistency requirements of `query`, and returns it.
pub async fn read_view(api: &AdminApi, query: &ReadQuery) -> Result<Arc<View>, Problem> {
    if query.consistency == Consistency::Linearizable {
        api.node
            .linearize(limits::READ_DEADLINE)
            .await
            .map_err(|error| Problem::from_read(&error))?;
    }
    if let Some(revision) = query.min_revision {
        api.node
            .applied(revision, limits::READ_DEADLINE)
            .await
            .map_err(|error| Problem::from_read(&error).with("min_revision", revision))?;
    }
    Ok(api.node.view())
}

/// Returns the request ID of a write: 32 hexadecimal digits from `Idempotency-Key` or `X-Request-Id`, or a random ID if
/// neither header is present.
pub fn request_id(headers: &HeaderMap) -> Result<RequestId, Problem> {
    let mut found = None;
    for name in ["idempotency-key", "x-request-id"] {
        for value in headers.get_all(name) {
            let id = value.to_str().ok().and_then(parse_request_id).ok_or_else(|| {
                let detail = format!("the header {name} must have 32 hexadecimal digits");
                Problem::new(ProblemKind::Malformed, detail)
            })?;
            if found.is_some_and(|found| found != id) {
                let detail = "Idempotency-Key and X-Request-Id differ; send only one";
                return Err(Problem::new(ProblemKind::Malformed, detail));
            }
            found = Some(id);
        }
    }
    match found {
        Some(id) => Ok(id),
        None => argosy_crypto::random()
            .map(RequestId)
            .map_err(|reason| Problem::new(ProblemKind::Internal, reason.to_string())),
    }
}

/// A write request whose body has not been read yet.
pub struct WriteRequest {
    api: Arc<AdminApi>,
    caller: Caller,
    headers: HeaderMap,
    body: Body,
}

/// A write request whose body has been read and parsed.
pub struct ParsedWrite {
    /// The API that received the request.
    pub api: Arc<AdminApi>,
    /// The authenticated caller.
    pub caller: Caller,
    /// How long to wait for the change to be enforced, or `None` to respond without waiting.
    pub wait: Option<Duration>,
    /// The request body.
    pub body: Value,
    /// The request ID and the content hash that identify a retry of this request.
    pub request: RequestFingerprint,
}

impl FromRequest<Arc<AdminApi>> for WriteRequest {
    type Rejection = Problem;

    async fn from_request(request: Request, api: &Arc<AdminApi>) -> Result<Self, Problem> {
        let (parts, body) = request.into_parts();
        let caller = parts.extensions.get::<Caller>().cloned();
        let caller = caller.ok_or_else(|| Problem::new(ProblemKind::Internal, "the request has no caller"))?;
        Ok(Self {
            api: api.clone(),
            caller,
            headers: parts.headers,
            body,
        })
    }
}

impl WriteRequest {
    /// Reads the body and parses it as JSON. `operation` names the change in the request fingerprint.
    pub async fn read(self, operation: &str, options: &WriteQuery) -> Result<ParsedWrite, Problem> {
        let wait = options.wait()?;
        let bytes = read_body(self.body).await?;
        let request = fingerprint(&self.api, &self.caller, operation, &self.headers, &bytes).await?;
        Ok(ParsedWrite {
            api: self.api,
            caller: self.caller,
            wait,
            body: parse_json(&bytes)?,
            request,
        })
    }
}

/// Computes the fingerprint of a write from its request ID, preconditions and body. `operation` names the method and
/// the object.
pub async fn fingerprint(
    api: &AdminApi,
    caller: &Caller,
    operation: &str,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<RequestFingerprint, Problem> {
    let precondition = |name| {
        headers
            .get(name)
            .map_or(&b""[..], |value: &http::HeaderValue| value.as_bytes())
    };
    let parts = [
        operation.as_bytes(),
        precondition(header::IF_MATCH),
        precondition(header::IF_NONE_MATCH),
        body,
    ];
    RequestFingerprint::new(api, request_id(headers)?, caller, &parts).await
}

fn parse_request_id(text: &str) -> Option<RequestId> {
    let digits = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    let number = digits.then(|| u128::from_str_radix(text, 16).ok()).flatten()?;
    Some(RequestId(number.to_be_bytes()))
}

/// Reads the entire body, subject to a size and a time limit.
///
/// An oversized body is read further, up to a second limit, and discarded. Closing the connection while the client is
/// still sending could make it lose the response.
pub async fn read_body(body: Body) -> Result<Bytes, Problem> {
    read_body_up_to(body, limits::MAX_BODY_BYTES).await
}

/// Like [`read_body`], with a limit of `limit` bytes.
pub async fn read_body_up_to(body: Body, limit: usize) -> Result<Bytes, Problem> {
    match tokio::time::timeout(limits::BODY_DEADLINE, collect_body(body, limit)).await {
        Ok(result) => result,
        Err(_) => {
            let seconds = limits::BODY_DEADLINE.as_secs();
            Err(Problem::new(
                ProblemKind::BodyTimeout,
                format!("the body was not received within {seconds} s"),
            ))
        }
    }
}

async fn collect_body(mut body: Body, limit: usize) -> Result<Bytes, Problem> {
    let mut buffer = Vec::new();
    let mut bytes = 0;
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| Problem::new(ProblemKind::Malformed, "the request body is incomplete"))?;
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
        return Err(Problem::new(ProblemKind::TooLarge, reason));
    }
    Ok(buffer.into())
}

/// Parses a body as JSON. The error gives the line and column, but never quotes the content.
pub fn parse_json(bytes: &[u8]) -> Result<Value, Problem> {
    serde_json::from_slice(bytes).map_err(|error| {
        let position = format!("line {}, column {}", error.line(), error.column());
        Problem::new(
            ProblemKind::Malformed,
            format!("the body is not valid JSON (at {position})"),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validates_wait_and_timeout() {
        let check = |wait: Option<&str>, timeout: Option<&str>, expected: Result<Option<u64>, &str>| {
            let query = WriteQuery {
                wait: wait.map(str::to_owned),
                timeout: timeout.map(str::to_owned),
            };
            match (query.wait(), expected) {
                (Ok(found), Ok(expected)) => assert_eq!(found.map(|wait| wait.as_secs()), expected),
                (Err(problem), Err(fragment)) => assert!(problem.detail.contains(fragment), "{}", problem.detail),
                (found, expected) => panic!("{wait:?} {timeout:?}: {found:?}, expected {expected:?}"),
            }
        };
        check(None, None, Ok(None));
        check(Some("enforced"), None, Ok(Some(5)));
        check(Some("enforced"), Some("7s"), Ok(Some(7)));
        check(Some("enforced"), Some("60"), Ok(Some(60)));
        check(Some("enforced"), Some("61s"), Err("from 1s to 60s"));
        check(Some("enforced"), Some("0s"), Err("from 1s to 60s"));
        check(Some("enforced"), Some("-1s"), Err("from 1s to 60s"));
        check(Some("enforced"), Some("soon"), Err("from 1s to 60s"));
        check(Some("committed"), None, Err("must be `enforced`"));
        check(None, Some("5s"), Err("requires `wait=enforced`"));
    }

    #[test]
    fn parses_request_id_from_either_header() {
        let check = |pairs: &[(&'static str, &str)]| {
            let mut headers = HeaderMap::new();
            for (name, value) in pairs {
                headers.append(*name, value.parse().unwrap());
            }
            request_id(&headers).map(|id| id.to_string())
        };
        let id = "00112233445566778899aabbccddeeff";
        assert_eq!(check(&[("idempotency-key", id)]).unwrap(), id);
        assert_eq!(check(&[("x-request-id", &id.to_uppercase())]).unwrap(), id);
        assert_eq!(check(&[("x-request-id", id), ("idempotency-key", id)]).unwrap(), id);
        assert_ne!(check(&[]).unwrap(), check(&[]).unwrap());
        assert!(check(&[("x-request-id", "1")]).is_err());
        assert!(check(&[("x-request-id", "+0112233445566778899aabbccddeeff")]).is_err());
        assert!(check(&[("x-request-id", id), ("idempotency-key", &"0".repeat(32))]).is_err());
    }
}
