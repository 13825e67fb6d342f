//! The admin API client. It tries its servers in order and fails over when one is unavailable.
//!
//! A change carries a request ID, so it is applied at most once even if it is retried. `endpoint` implements a single
//! HTTP exchange.

pub mod download;
pub mod endpoint;
pub mod event_stream;
pub mod login;
pub(crate) mod profile;
mod profile_store;
pub mod target;
pub mod trust;

use std::time::{Duration, Instant};

use http::{Method, Response};
use hyper::body::Incoming;
use serde_json::Value;

use self::endpoint::{ApiRequest, ApiResponse, Endpoint, RemoteConfig, RequestError};
use crate::error::{CliError, Exit, split_hint};
use crate::limits;

/// The header with a change's request ID, which lets the cluster recognize retries.
pub const REQUEST_ID_HEADER: &str = "idempotency-key";

/// A client of the admin API.
pub struct Client {
    endpoints: Vec<Endpoint>,
    remote: Option<RemoteConfig>,
    /// How long a change with an unknown outcome is retried.
    retry_timeout: Duration,
}

/// The state of a request whose attempts have all failed so far.
#[derive(Default)]
struct Attempts {
    /// Whether a node may have applied the change.
    maybe_applied: bool,
    /// The error from each endpoint in the latest round.
    errors: Vec<(String, CliError)>,
}

impl Client {
    /// Creates a client that tries `endpoints` in order. Each request opens a new connection.
    pub fn new(endpoints: Vec<Endpoint>, remote: Option<RemoteConfig>) -> Self {
        Self {
            endpoints,
            remote,
            retry_timeout: limits::RETRY_TIMEOUT,
        }
    }

    /// Returns the endpoint that is tried first.
    pub fn first_endpoint(&self) -> Option<&Endpoint> {
        self.endpoints.first()
    }

    /// Sends a GET request for `path`, which may include a query.
    pub async fn get(&self, path: &str) -> Result<ApiResponse, CliError> {
        self.send(Method::GET, path, &[], None).await
    }

    /// Sends a request, failing over between endpoints. A change with a request ID is retried while its outcome is
    /// unknown.
    pub async fn send(
        &self,
        method: Method,
        path: &str,
        headers: &[(&'static str, String)],
        body: Option<&Value>,
    ) -> Result<ApiResponse, CliError> {
        let request = ApiRequest {
            method,
            path,
            headers,
            body,
        };
        let id = headers.iter().find(|(name, _)| *name == REQUEST_ID_HEADER);
        let is_read = request.method == Method::GET;
        let started = Instant::now();
        let mut attempts = Attempts::default();
        loop {
            if let Some(result) = self
                .try_endpoints(&request, is_read || id.is_some(), &mut attempts)
                .await
            {
                return result;
            }
            let retry = id.is_some() && attempts.maybe_applied && started.elapsed() < self.retry_timeout;
            if !retry {
                return Err(attempts.into_error(id.map(|(_, id)| id.as_str())));
            }
            tokio::time::sleep(limits::RETRY_INTERVAL).await;
        }
    }

    /// Tries each endpoint at most once. Returns `None` if there was no definitive response.
    async fn try_endpoints(
        &self,
        request: &ApiRequest<'_>,
        idempotent: bool,
        attempts: &mut Attempts,
    ) -> Option<Result<ApiResponse, CliError>> {
        let connect_timeout = match self.endpoints.len() {
            1 => limits::CONNECT_TIMEOUT,
            _ => limits::FAILOVER_CONNECT_TIMEOUT,
        };
        attempts.errors.clear();
        for endpoint in &self.endpoints {
            let failure = match endpoint.send(self.remote.as_ref(), request, connect_timeout).await {
                Ok(response) => return Some(Ok(response)),
                Err(failure) => failure,
            };
            let (error, try_next) = match failure {
                RequestError::NotSent(error) => (error, true),
                RequestError::NoResponse(error) => {
                    attempts.maybe_applied |= request.method != Method::GET;
                    (error, idempotent)
                }
                RequestError::Rejected(error, decided) => match error.exit {
                    Exit::Unknown => {
                        attempts.maybe_applied = true;
                        (error, idempotent)
                    }
                    Exit::Unavailable => (error, true),
                    // A rejection that the cluster has not decided on does not rule out that an earlier attempt was
                    // applied.
                    _ if !attempts.maybe_applied || decided => return Some(Err(error)),
                    _ => (error, true),
                },
            };
            attempts.errors.push((endpoint.to_string(), error));
            if !try_next {
                break;
            }
        }
        None
    }

    /// Opens a stream on the first endpoint that responds.
    pub async fn stream(&self, path: &str, headers: &[(&'static str, String)]) -> Result<Response<Incoming>, CliError> {
        let request = ApiRequest {
            method: Method::GET,
            path,
            headers,
            body: None,
        };
        self.open_stream(&request).await
    }

    /// Like [`stream`](Self::stream), for any request that is safe to repeat.
    pub async fn open_stream(&self, request: &ApiRequest<'_>) -> Result<Response<Incoming>, CliError> {
        let mut attempts = Attempts::default();
        for endpoint in &self.endpoints {
            match endpoint.stream(self.remote.as_ref(), request).await {
                Ok(response) => return Ok(response),
                Err(RequestError::Rejected(error, _)) if error.exit != Exit::Unavailable => return Err(error),
                Err(
                    RequestError::Rejected(error, _) | RequestError::NotSent(error) | RequestError::NoResponse(error),
                ) => {
                    attempts.errors.push((endpoint.to_string(), error));
                }
            }
        }
        Err(attempts.into_error(None))
    }
}

impl Attempts {
    /// Builds the error that summarizes the failed attempts.
    fn into_error(mut self, id: Option<&str>) -> CliError {
        let last = self.errors.pop();
        let earlier: String = self
            .errors
            .iter()
            .map(|(endpoint, error)| format!("\n  also tried {endpoint}: {}", message_with_cause(error)))
            .collect();
        let Some((endpoint, last)) = last else {
            return CliError::unavailable("no server is configured");
        };
        if !self.maybe_applied {
            return CliError {
                message: format!("{}{earlier}", last.message),
                ..last
            };
        }
        let hint = match id {
            Some(id) => format!(
                "run the same command with --request-id {id} to learn the outcome; the change is applied at \
                     most once"
            ),
            None => "check the current state before retrying".to_owned(),
        };
        let message = format!("the outcome of the request is unknown (last tried {endpoint}); {hint}{earlier}");
        CliError {
            status: last.status,
            ..CliError::new(Exit::Unknown, message).with_source(message_with_cause(&last))
        }
    }
}

fn message_with_cause(error: &CliError) -> String {
    let (what, _) = split_hint(&error.message);
    match &error.source {
        Some(source) => format!("{what}: {source}"),
        None => what.to_owned(),
    }
}

/// Percent-encodes `text` for use as one path segment or query value of a URL.
pub fn percent_encode(text: &str) -> String {
    text.bytes()
        .map(|byte| match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_' | b'~' => char::from(byte).to_string(),
            // `.` is encoded too, because `.` and `..` would be treated as dot segments.
            _ => format!("%{byte:02X}"),
        })
        .collect()
}

#[cfg(test)]
mod tests;
