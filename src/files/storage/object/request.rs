//! A request to an object store before it is signed, and its response.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use argosy_model::clock::UnixMillis;
use argosy_util::percent;
use bytes::Bytes;
use http::{HeaderMap, Method};
use object_store::client::HttpRequestBody;

use super::client::{ObjectError, malformed};
use super::conditions::EarlyClaim;
use super::limits::RETRY_TIMEOUT;
use super::wire;

/// What must be at the target of a write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Condition {
    Any,
    Absent,
    /// The object with this entity tag or, on GCS, this generation.
    Version(String),
}

/// Tells whether an attempt of a conditional request has failed in a way that leaves its effect unknown.
#[derive(Debug, Clone, Default)]
pub struct Doubt(Arc<AtomicBool>);

impl Doubt {
    pub fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

#[derive(Clone)]
pub struct RawRequest {
    pub method: Method,
    /// Empty for the bucket.
    pub key: String,
    /// Names and encoded values.
    pub query: Vec<(&'static str, String)>,
    pub headers: Vec<(String, String)>,
    pub body: HttpRequestBody,
    pub condition: Condition,
    /// Adds a time to the condition where the cluster checks it. Another upload of the same content has the same entity tag.
    pub modified: Option<UnixMillis>,
    /// The claim on `key`, if the caller has it already.
    pub claim: Option<EarlyClaim>,
    /// A header, and the value that the object has there once this request has taken effect.
    pub result_header: Option<(&'static str, String)>,
    /// How much of the body of the response is read.
    pub wanted_bytes: usize,
    /// Zero for a single attempt.
    pub retry_timeout: Duration,
    pub accepts_own_conflict: bool,
    pub doubt: Option<Doubt>,
    /// Whether it copies content that is already staged as the replacement of `key`.
    pub is_repair: bool,
    /// Whether it belongs to a probe, which also runs while other requests are refused.
    pub is_probe: bool,
}

impl RawRequest {
    /// Starts a request for an object, or for the bucket if `key` is empty.
    pub fn new(method: Method, key: &str) -> Self {
        Self {
            method,
            key: key.to_owned(),
            query: Vec::new(),
            headers: Vec::new(),
            body: HttpRequestBody::empty(),
            condition: Condition::Any,
            modified: None,
            claim: None,
            result_header: None,
            wanted_bytes: usize::MAX,
            retry_timeout: RETRY_TIMEOUT,
            accepts_own_conflict: false,
            doubt: None,
            is_repair: false,
            is_probe: false,
        }
    }

    pub fn query(mut self, name: &'static str, value: &str) -> Self {
        self.query.push((name, percent::encode(value)));
        self
    }

    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    pub fn body(mut self, body: impl Into<HttpRequestBody>) -> Self {
        self.body = body.into();
        self
    }

    /// Makes the request fail with [`ObjectError::Precondition`] unless `condition` holds.
    pub fn only_if(mut self, condition: &Condition) -> Self {
        self.condition = condition.clone();
        self
    }

    /// Takes the condition and the claim of `other`, and reports to its [`Doubt`].
    pub fn conditional_like(mut self, other: &Self) -> Self {
        self.doubt = other.doubt.clone();
        self.claim = other.claim.clone();
        self.only_if(&other.condition)
    }

    pub fn results_in(mut self, header: &'static str, value: &str) -> Self {
        self.result_header = Some((header, value.to_owned()));
        self
    }

    /// Counts a failed condition as success if an earlier attempt may have caused it. The response can be empty.
    pub fn accept_own_conflict(mut self) -> Self {
        self.accepts_own_conflict = true;
        self
    }

    pub fn retry_for(mut self, timeout: Duration) -> Self {
        self.retry_timeout = timeout;
        self
    }

    /// Names the operation, as in the metrics.
    pub fn operation(&self) -> &'static str {
        let has = |parameter: &str| self.query.iter().any(|(name, _)| *name == parameter);
        match self.method {
            Method::HEAD => "head",
            Method::GET if self.query.is_empty() => "get",
            Method::GET => "list",
            Method::DELETE => "delete",
            _ if self.is_copy() => "copy",
            _ if self.query.is_empty() => "put",
            _ if has("partNumber") || has("blockid") => "put-part",
            _ if has("uploads") => "create-upload",
            _ => "complete-upload",
        }
    }

    pub fn is_copy(&self) -> bool {
        self.headers.iter().any(|(name, _)| name.ends_with("-copy-source"))
    }

    /// Returns whether the body is the content of an object or a part.
    pub fn has_content(&self) -> bool {
        matches!(self.operation(), "put" | "put-part")
    }

    pub fn is_completion(&self) -> bool {
        self.operation() == "complete-upload"
    }

    /// Returns whether the request creates, replaces or deletes the object at its key.
    pub fn is_change(&self) -> bool {
        !self.method.is_safe() && self.query.is_empty() || self.is_completion()
    }
}

/// A successful response.
#[derive(Debug, Default)]
pub struct RawResponse {
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl RawResponse {
    /// Returns the value of a header. Empty if it is missing.
    pub fn header(&self, name: &str) -> &str {
        let value = self.headers.get(name).and_then(|value| value.to_str().ok());
        value.unwrap_or_default()
    }

    pub fn text(&self) -> std::borrow::Cow<'_, str> {
        String::from_utf8_lossy(&self.body)
    }

    /// Returns the text of the first element named `name`.
    pub fn element(&self, name: &str) -> Result<String, ObjectError> {
        wire::text(&self.text(), name).ok_or_else(malformed)
    }

    /// Returns the entity tag, in quotes, of what a request has written.
    pub fn etag(&self) -> Result<String, ObjectError> {
        match self.element("ETag").as_deref().unwrap_or(self.header("etag")) {
            "" => Err(malformed()),
            etag => Ok(wire::quote(etag)),
        }
    }
}
