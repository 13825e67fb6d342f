//! The admin API client. It tries its servers in order and fails over when one is unavailable.
//!
//! A change carries a request ID, so it is applied at most once even if it is retried. `endpoint` implements a single
//! HTTP exchange.

pub mod download;
pub mod endpoint;
pub mod event_stream;
pub mod login;
pub(crate) mod pages;
pub(crate) mod profile;
mod profile_store;
pub mod target;
pub mod trust;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use argosy_api::Operation;
use argosy_api::operation::Request;
use argosy_api::options::ADOPT_FILES_HEADER;
use bytes::Bytes;
use futures_util::FutureExt;
use http::{Method, Response};
use hyper::body::Incoming;
use serde_json::Value;

use self::endpoint::{Endpoint, RemoteConfig, RequestError};
use crate::error::{CliError, Exit};
use crate::limits;

/// The header with a change's request ID, which lets the cluster recognize retries.
const REQUEST_ID_HEADER: &str = "idempotency-key";

/// A client of the admin API.
pub struct Client {
    endpoints: Vec<Endpoint>,
    remote: Option<RemoteConfig>,
    /// How long a change with an unknown outcome is retried.
    retry_timeout: Duration,
    /// Headers that are added to every request except reads.
    change_headers: Vec<(String, String)>,
    /// Whether changes give accounts the files that their new homes already have.
    adopts_files: AtomicBool,
    /// The index of the endpoint at which the next stream starts.
    stream_start: AtomicUsize,
    /// The index of the endpoint that has answered the latest request.
    answered: AtomicUsize,
}

/// A successful response.
#[derive(Debug)]
pub struct Reply<T> {
    /// The decoded body.
    pub value: T,
    /// The body for `--output`, with any fields that this version does not know.
    pub json: Value,
}

impl<T> std::ops::Deref for Reply<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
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
    /// Lets all further changes give accounts the files that their new homes already have.
    pub fn adopt_files(&self) {
        self.adopts_files.store(true, Ordering::Relaxed);
    }

    /// Creates a client that tries `endpoints` in order. Each request opens a new connection.
    pub fn new(endpoints: Vec<Endpoint>, remote: Option<RemoteConfig>) -> Self {
        Self {
            endpoints,
            remote,
            retry_timeout: limits::RETRY_TIMEOUT,
            change_headers: Vec::new(),
            adopts_files: AtomicBool::new(false),
            stream_start: AtomicUsize::new(0),
            answered: AtomicUsize::new(0),
        }
    }

    /// Returns the endpoint that has answered the latest request.
    pub fn last_endpoint(&self) -> Option<&Endpoint> {
        self.endpoints.get(self.answered.load(Ordering::Relaxed))
    }

    /// Performs an operation.
    pub fn call<O: Operation>(&self, operation: O) -> impl Future<Output = Result<Reply<O::Response>, CliError>> {
        self.request(operation.to_request(), O::decode_response)
    }

    /// Sends the request of an operation, and decodes the response.
    pub async fn request<T>(
        &self,
        mut request: Request,
        decode: fn(&[u8]) -> serde_json::Result<T>,
    ) -> Result<Reply<T>, CliError> {
        if request.method != Method::GET {
            request.headers.extend(self.change_headers.iter().cloned());
            if self.adopts_files.load(Ordering::Relaxed) {
                request.headers.push((ADOPT_FILES_HEADER.to_owned(), true.to_string()));
            }
        }
        let Reply { value, json } = self.send(&request).boxed_local().await?;
        match decode(&value) {
            Ok(value) => Ok(Reply { value, json }),
            Err(error) if request.method == Method::GET => Err(unexpected_response(error)),
            Err(error) => Err(CliError {
                exit: Exit::Unknown,
                ..unexpected_response(error)
            }),
        }
    }

    /// Sends a request, failing over between endpoints. A change with a request ID is retried while its outcome is
    /// unknown.
    async fn send(&self, request: &Request) -> Result<Reply<Bytes>, CliError> {
        let id = request.headers.iter().find(|(name, _)| *name == REQUEST_ID_HEADER);
        let is_read = request.method == Method::GET;
        let started = Instant::now();
        let mut attempts = Attempts::default();
        loop {
            if let Some(result) = self
                .try_endpoints(request, is_read || id.is_some(), &mut attempts)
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
        request: &Request,
        idempotent: bool,
        attempts: &mut Attempts,
    ) -> Option<Result<Reply<Bytes>, CliError>> {
        let connect_timeout = match self.endpoints.len() {
            1 => limits::CONNECT_TIMEOUT,
            _ => limits::FAILOVER_CONNECT_TIMEOUT,
        };

        attempts.errors.clear();
        for (index, endpoint) in self.endpoints.iter().enumerate() {
            self.answered.store(index, Ordering::Relaxed);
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

    /// Performs an operation whose content is `size` bytes of `file`, on the first endpoint that accepts a connection.
    pub async fn upload<O: Operation>(
        &self,
        operation: O,
        file: std::fs::File,
        size: u64,
    ) -> Result<Reply<O::Response>, CliError> {
        let request = operation.to_request();
        let file = Arc::new(file);

        let mut attempts = Attempts::default();
        for endpoint in &self.endpoints {
            match endpoint
                .upload(self.remote.as_ref(), &request, file.clone(), size)
                .await
            {
                Ok(Reply { value, json }) => {
                    let value = O::decode_response(&value).map_err(unexpected_response)?;
                    return Ok(Reply { value, json });
                }
                Err(RequestError::Rejected(error, _)) => return Err(error),
                Err(RequestError::NotSent(error)) => attempts.errors.push((endpoint.to_string(), error)),
                Err(RequestError::NoResponse(error)) => {
                    attempts.maybe_applied = true;
                    attempts.errors.push((endpoint.to_string(), error));
                    break;
                }
            }
        }
        Err(attempts.into_error(None))
    }

    /// Returns whether there is a server to fail over to.
    pub fn has_fallback(&self) -> bool {
        self.endpoints.len() > 1
    }

    /// Opens a stream on the first endpoint that responds, starting after the one that was tried last. The request must be
    /// safe to repeat.
    pub async fn stream(&self, request: &Request) -> Result<Response<Incoming>, CliError> {
        let mut attempts = Attempts::default();
        for _ in &self.endpoints {
            let endpoint = &self.endpoints[self.stream_start.fetch_add(1, Ordering::Relaxed) % self.endpoints.len()];
            match endpoint
                .stream(self.remote.as_ref(), request, limits::CONNECT_TIMEOUT)
                .await
            {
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
        let message = format!("the outcome of the request is unknown (last tried {endpoint}){earlier}");
        CliError::new(Exit::Unknown, message)
            .with_hint(hint)
            .with_source(message_with_cause(&last))
    }
}

fn message_with_cause(error: &CliError) -> String {
    let what = &error.message;
    match &error.source {
        Some(source) => format!("{what}: {source}"),
        None => what.to_owned(),
    }
}

/// Reports a response that does not have the expected fields.
pub(crate) fn unexpected_response(error: serde_json::Error) -> CliError {
    CliError::failed("cannot read the node's response")
        .with_hint("use the same version of `argosy` as the node")
        .with_source(error)
}

#[cfg(test)]
mod tests;
