//! Admin API client for tests. Uses one connection per request, and a timeout for every step.

#[path = "../../chaos/live/src/http_client.rs"]
mod http_client;

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;

use self::http_client::{Server, send_request, tls_config};
use super::limits;

/// Client for the admin API of one node, with an optional bearer token.
#[derive(Clone)]
pub struct AdminClient {
    server: Server,
    authorization: Option<String>,
}

/// A response from the admin API.
#[derive(Debug, Clone)]
pub struct ApiResponse {
    /// Description of the request, for assertion messages.
    pub request: String,
    /// HTTP status code.
    pub status: u16,
    /// Header fields, with lower-case names.
    pub headers: Vec<(String, String)>,
    /// Response body.
    pub body: Vec<u8>,
}

impl AdminClient {
    /// Creates a client that trusts only the CA in the PEM file `ca`.
    pub fn new(address: SocketAddr, ca: &Path, token: Option<&str>) -> Self {
        Self {
            server: Server {
                address,
                tls: tls_config(ca).unwrap(),
                connect_timeout: limits::LINE,
                io_timeout: limits::RESPONSE,
            },
            authorization: bearer(token),
        }
    }

    /// Returns a copy that sends a different token, or none.
    pub fn with_token(&self, token: Option<&str>) -> Self {
        Self {
            authorization: bearer(token),
            ..self.clone()
        }
    }

    /// Returns a copy with a different response timeout.
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        let server = Server {
            io_timeout: timeout,
            ..self.server.clone()
        };
        Self { server, ..self.clone() }
    }

    /// Sends a GET request.
    #[track_caller]
    pub fn get(&self, path: &str) -> ApiResponse {
        self.request("GET", path, &[], b"")
            .unwrap_or_else(|error| panic!("GET {path}: {error}"))
    }

    /// Sends a PUT request with an object's spec.
    #[track_caller]
    pub fn put(&self, path: &str, spec: &Value) -> ApiResponse {
        self.put_with_headers(path, &[], spec)
    }

    /// Sends a PATCH request with a merge patch of an object.
    #[track_caller]
    pub fn patch(&self, path: &str, patch: &Value) -> ApiResponse {
        self.request("PATCH", path, &[], patch.to_string().as_bytes()).unwrap()
    }

    /// Like [`put`](Self::put), with extra headers.
    #[track_caller]
    pub fn put_with_headers(&self, path: &str, headers: &[(&str, &str)], spec: &Value) -> ApiResponse {
        self.try_put(path, headers, spec)
            .unwrap_or_else(|error| panic!("PUT {path}: {error}"))
    }

    /// Sends a PUT request with an object's spec. Returns an error if no complete response arrives.
    pub fn try_put(&self, path: &str, headers: &[(&str, &str)], spec: &Value) -> Result<ApiResponse, String> {
        let body = serde_json::json!({ "spec": spec }).to_string();
        self.request("PUT", path, headers, body.as_bytes())
    }

    /// Sends a POST request with a JSON body.
    #[track_caller]
    pub fn post(&self, path: &str, body: &Value) -> ApiResponse {
        self.request("POST", path, &[], &serde_json::to_vec(body).unwrap())
            .unwrap_or_else(|error| panic!("POST {path}: {error}"))
    }

    /// Sends a DELETE request.
    #[track_caller]
    pub fn delete(&self, path: &str) -> ApiResponse {
        self.request("DELETE", path, &[], b"")
            .unwrap_or_else(|error| panic!("DELETE {path}: {error}"))
    }

    /// Sends an arbitrary request. Returns an error if no complete response arrives.
    pub fn request(
        &self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> Result<ApiResponse, String> {
        let authorization = self.authorization.as_deref().map(|value| ("authorization", value));
        // Many tests prepare a home before they create its account.
        let adoption = (argosy_api::options::ADOPT_FILES_HEADER, "true");
        let headers: Vec<_> = authorization
            .into_iter()
            .chain(headers.iter().copied())
            .chain([adoption])
            .collect();
        let received = send_request(&self.server, method, path, &headers, body).map_err(|error| error.to_string())?;
        Ok(ApiResponse {
            request: format!("{method} {path} at {}", self.server.address),
            status: received.status,
            headers: received.headers,
            body: received.body,
        })
    }
}

fn bearer(token: Option<&str>) -> Option<String> {
    token.map(|token| format!("Bearer {token}"))
}

impl ApiResponse {
    /// Returns the value of the header `name`, which must be in lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers
            .iter()
            .find(|(key, _)| key == name)
            .map(|(_, value)| value.as_str())
    }

    /// Returns the body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Returns the body as JSON, or `null` if it is not valid JSON.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or(Value::Null)
    }

    /// Asserts that the status is 2xx.
    #[track_caller]
    pub fn assert_ok(self) -> Self {
        assert!(
            (200..300).contains(&self.status),
            "{} returned {}: {}",
            self.request,
            self.status,
            self.text()
        );
        self
    }

    /// Asserts that the change succeeded and that every member has enforced it.
    #[track_caller]
    pub fn assert_enforced(self) -> Self {
        let response = self.assert_ok();
        let json = response.json();
        let states = json["enforced"].as_object();
        let all_enforced =
            states.is_some_and(|nodes| !nodes.is_empty() && nodes.values().all(|node| node["state"] == "enforced"));
        assert!(
            all_enforced,
            "{} is not enforced on all nodes: {}",
            response.request,
            response.text()
        );
        response
    }

    /// Asserts that the response is a problem document (RFC 9457) with one of `statuses`.
    #[track_caller]
    pub fn assert_problem(self, statuses: &[u16]) -> Self {
        let context = format!("{} returned {}: {}", self.request, self.status, self.text());
        assert!(
            statuses.contains(&self.status),
            "{context}; expected one of {statuses:?}"
        );
        let content_type = self.header("content-type").unwrap_or_default();
        assert!(
            content_type.starts_with("application/problem+json"),
            "{context}; unexpected content type `{content_type}`"
        );
        let problem = self.json();
        assert!(problem["title"].is_string(), "{context}; the title is missing");
        assert_eq!(
            problem["status"], self.status,
            "{context}; the body has a different status"
        );
        self
    }

    /// Returns the revision that was assigned to a change.
    #[track_caller]
    pub fn revision(&self) -> u64 {
        let json = self.json();
        json["revision"]
            .as_u64()
            .unwrap_or_else(|| panic!("{}: no revision in {}", self.request, self.text()))
    }
}
