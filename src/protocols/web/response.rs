//! Constructors for responses: bodies, JSON and RFC 9457 problem details.
//!
//! The `status` module maps VFS errors to status codes.

use std::io;

use argosy_util::error::{Explain, Message};
use bytes::Bytes;
use http::{HeaderName, HeaderValue, StatusCode, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Empty, Full};
use schemars::JsonSchema;
use serde::Serialize;

/// A response body.
pub type Body = UnsyncBoxBody<Bytes, io::Error>;
/// An HTTP response.
pub type Response = http::Response<Body>;
/// An error response. Boxed to keep `Result`s small, because most requests succeed.
pub type ErrorResponse = Box<Response>;
/// Initial header capacity. It fits the most frequent response, a file download, without reallocation.
const HEADER_CAPACITY: usize = 12;

/// Returns an empty body.
pub fn empty_body() -> Body {
    Empty::new().map_err(|never| match never {}).boxed_unsync()
}

/// Returns a body that consists of `bytes`.
pub fn full_body(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

/// Builds a response without a body.
pub fn empty(status: StatusCode) -> Response {
    with_body(status, empty_body())
}

/// Builds a response with a body.
pub fn with_body(status: StatusCode, body: Body) -> Response {
    let mut response = http::Response::new(body);
    response.headers_mut().reserve(HEADER_CAPACITY);
    *response.status_mut() = status;
    response
}

/// Builds a response that must not be cached.
pub fn uncached(status: StatusCode, media_type: &'static str, body: Body) -> Response {
    let mut response = with_body(status, body);
    set_static_header(&mut response, header::CONTENT_TYPE, media_type);
    set_static_header(&mut response, header::CACHE_CONTROL, "no-store");
    response
}

/// Encodes a message of an API. That cannot fail, because messages have only strings as keys.
pub fn to_json(message: &impl Serialize) -> String {
    serde_json::to_string(message).unwrap_or_default()
}

/// Builds a JSON response that must not be cached.
pub fn json(status: StatusCode, message: &impl Serialize) -> Response {
    uncached(status, "application/json", full_body(to_json(message)))
}

/// Problem details (RFC 9457).
#[derive(Serialize, JsonSchema)]
pub struct Problem<'a> {
    #[schemars(pattern("^urn:argosy:problem:[a-z-]+$"))]
    r#type: String,
    title: &'a str,
    #[schemars(range(min = 400, max = 599))]
    status: u16,
    /// The kind of the problem, for programs. It is the last part of `type` and never changes.
    code: &'a str,
    /// What failed and why.
    detail: &'a str,
    /// What to do about it.
    #[serde(skip_serializing_if = "Option::is_none")]
    hint: Option<&'a str>,
}

/// Builds a [`Problem`] response with the detail and the hint of `message`.
pub fn problem(status: StatusCode, code: &str, message: impl Explain) -> Response {
    problem_response(status, code, &message.explain())
}

fn problem_response(status: StatusCode, code: &str, message: &Message) -> Response {
    let problem = Problem {
        r#type: format!("urn:argosy:problem:{code}"),
        title: status.canonical_reason().unwrap_or("Error"),
        status: status.as_u16(),
        code,
        detail: &message.detail,
        hint: message.hint.as_deref(),
    };
    uncached(status, "application/problem+json", full_body(to_json(&problem)))
}

/// Builds a [`problem`] to return as an error.
pub fn error(status: StatusCode, code: &str, message: impl Explain) -> ErrorResponse {
    Box::new(problem(status, code, message))
}

/// Reports a request whose syntax is wrong.
pub fn bad_request(message: impl Explain) -> ErrorResponse {
    error(StatusCode::BAD_REQUEST, "malformed", message)
}

/// Builds a 405 response that lists the allowed methods.
pub fn method_not_allowed(allowed: &str) -> Response {
    let detail = Message::hinted("method not allowed", format!("allowed methods: {allowed}"));
    let mut response = problem(StatusCode::METHOD_NOT_ALLOWED, "method-not-allowed", &detail);
    set_header(&mut response, header::ALLOW, allowed);
    response
}

/// Sets a header to a static value without copying it.
pub fn set_static_header(response: &mut Response, name: HeaderName, value: &'static str) {
    response.headers_mut().insert(name, HeaderValue::from_static(value));
}

/// Sets a header. Does nothing if `value` is not a valid header value.
pub fn set_header(response: &mut Response, name: HeaderName, value: &str) {
    if let Ok(value) = HeaderValue::from_str(value) {
        response.headers_mut().insert(name, value);
    }
}
