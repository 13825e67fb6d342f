//! Client for a node's admin API, authenticated as the initial administrator.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use argosy_cluster::harness_error;
use argosy_cluster::sim::HarnessError;
use serde_json::Value;

pub use super::http_client::RequestError;
use super::http_client::{Server, send_request, tls_config};
use super::limits::{CONNECT_TIMEOUT, RESPONSE_TIMEOUT};

/// Admin API client for one node.
#[derive(Clone)]
pub struct AdminClient {
    server: Server,
    authorization: String,
}

/// Admin API response.
#[derive(Debug, Clone)]
pub struct ApiResponse {
    /// HTTP status code.
    pub status: u16,
    /// JSON body, or `null` if the body is not JSON.
    pub body: Value,
}

impl AdminClient {
    /// Creates a client that trusts only the CA in the PEM file `ca`.
    ///
    /// # Errors
    /// Fails if the file is unreadable or invalid.
    pub fn new(address: SocketAddr, ca: &Path, token: &str) -> Result<Self, HarnessError> {
        Ok(Self {
            server: Server {
                address,
                tls: tls_config(ca)?,
                connect_timeout: CONNECT_TIMEOUT,
                io_timeout: RESPONSE_TIMEOUT,
            },
            authorization: format!("Bearer {token}"),
        })
    }

    /// Sends a request with an optional JSON body.
    ///
    /// # Errors
    /// Fails if no complete response is received.
    pub fn request(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: Option<&Value>,
        timeout: Duration,
    ) -> Result<ApiResponse, RequestError> {
        let server = Server {
            io_timeout: timeout,
            ..self.server.clone()
        };
        let headers = [&[("authorization", self.authorization.as_str())], headers].concat();
        let body = body.map(Value::to_string).unwrap_or_default();
        let response = send_request(&server, method, path, &headers, body.as_bytes())?;
        Ok(ApiResponse {
            status: response.status,
            body: serde_json::from_slice(&response.body).unwrap_or(Value::Null),
        })
    }

    /// Sends a GET request and returns the JSON body.
    ///
    /// # Errors
    /// Fails if there is no response or the status is not 200.
    pub fn get(&self, path: &str, timeout: Duration) -> Result<Value, HarnessError> {
        let response = self
            .request("GET", path, &[], None, timeout)
            .map_err(HarnessError::new)?;
        match response.status {
            200 => Ok(response.body),
            status => Err(harness_error!("GET {path}: {status} {}", response.body)),
        }
    }
}
