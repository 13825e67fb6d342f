//! Constructors for responses: bodies, JSON and RFC 9457 problem details.
//!
//! The `status` module maps VFS errors to status codes.

use std::io;

use bytes::Bytes;
use http::{HeaderName, HeaderValue, StatusCode, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Empty, Full};
use serde_json::{Value, json};

/// A response body.
pub type Body = UnsyncBoxBody<Bytes, io::Error>;
/// An HTTP response.
pub type Response = http::Response<Body>;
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

/// Builds a JSON response that must not be cached.
pub fn json(status: StatusCode, value: &Value) -> Response {
    let mut response = with_body(status, full_body(value.to_string()));
    set_header(&mut response, header::CONTENT_TYPE, "application/json");
    set_header(&mut response, header::CACHE_CONTROL, "no-store");
    response
}

/// Builds a problem details response.
///
/// `code` is the stable last part of the problem type. `detail` says what failed, why, and what the client can do.
pub fn problem(status: StatusCode, code: &str, detail: &str) -> Response {
    let title = status.canonical_reason().unwrap_or("Error");
    let value = json!({
        "type": format!("urn:argosy:problem:{code}"),
        "title": title,
        "status": status.as_u16(),
        "detail": detail,
    });
    let mut response = json(status, &value);
    set_header(&mut response, header::CONTENT_TYPE, "application/problem+json");
    response
}

/// Builds a 405 response that lists the allowed methods.
pub fn method_not_allowed(allowed: &'static str) -> Response {
    let detail = format!("method not allowed; allowed methods: {allowed}");
    let mut response = problem(StatusCode::METHOD_NOT_ALLOWED, "method-not-allowed", &detail);
    response
        .headers_mut()
        .insert(header::ALLOW, HeaderValue::from_static(allowed));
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
