//! A single HTTP/1.1 exchange with a node, over the local socket or TLS.
//!
//! Failover between endpoints is implemented in the parent module.

use std::fs::File;
use std::future::Future;
use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use argosy_api::operation::Request;
use argosy_api::{Problem, ProblemCode};
use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, HOST};
use http::{HeaderValue, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper_util::rt::TokioIo;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use zeroize::Zeroizing;

use crate::client::Reply;
use crate::error::CliError;
use crate::limits;

type BoxError = Box<dyn std::error::Error + Send + Sync>;
type RequestBody = UnsyncBoxBody<Bytes, std::io::Error>;

/// Size of each read from a file that is uploaded, in bytes.
const CHUNK_BYTES: u64 = 256 * 1024;

/// The address of a node's admin API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Endpoint {
    /// The admin socket in a data directory.
    Socket(PathBuf),
    /// A remote server, reached over TLS.
    Server {
        /// `host:port`.
        authority: String,
        /// The DNS name or IP address that the server's certificate must match.
        name: ServerName<'static>,
    },
}

/// The TLS configuration and API token for remote servers.
#[derive(Clone)]
pub struct RemoteConfig {
    /// The TLS configuration, which determines the trusted servers.
    pub tls: Arc<rustls::ClientConfig>,
    /// The API token. If empty, no `Authorization` header is sent.
    pub token: Zeroizing<String>,
}

/// A failed exchange with one endpoint.
#[derive(Debug)]
pub enum RequestError {
    /// The request was not sent.
    NotSent(CliError),
    /// The request may have been sent, but no valid response arrived.
    NoResponse(CliError),
    /// The node responded with an error. The flag is true if the error is the cluster's decision on this request.
    Rejected(CliError, bool),
}

impl Endpoint {
    /// Parses a server URL of the form `https://HOST:PORT`.
    pub fn from_url(url: &str) -> Result<Self, CliError> {
        let usage = |reason: &str| CliError::usage(format!("--server {url}: {reason}; expected https://HOST:PORT"));
        let uri: http::Uri = url.parse().map_err(|_| usage("invalid URL"))?;
        if uri.scheme_str() != Some("https") {
            return Err(usage("the scheme must be https to protect the token in transit"));
        }
        let authority = uri.authority().ok_or_else(|| usage("the URL has no host"))?;
        if authority.as_str().contains('@') || !matches!(uri.path(), "" | "/") || uri.query().is_some() {
            return Err(usage("the URL must contain only a host and port"));
        }
        let port = authority.port_u16().ok_or_else(|| usage("the URL has no port"))?;
        let host = authority.host().trim_start_matches('[').trim_end_matches(']');
        let authority = if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        };
        let name = ServerName::try_from(host.to_owned())
            .map_err(|_| usage("the host is neither a DNS name nor an IP address"))?;
        Ok(Self::Server { authority, name })
    }

    /// Sends `request` and reads the complete response.
    pub async fn send(
        &self,
        remote: Option<&RemoteConfig>,
        request: &Request,
        connect_timeout: Duration,
    ) -> Result<Reply<Bytes>, RequestError> {
        let exchange = async {
            let response = self.stream(remote, request, connect_timeout).await?;
            read_json(response).await.map_err(|error| self.no_response_error(error))
        };
        let result = tokio::time::timeout(limits::RESPONSE_TIMEOUT, exchange).await;
        result.map_err(|elapsed| self.no_response_error(elapsed.into()))?
    }

    /// Sends `request` and returns the response with its body unread, for streaming.
    pub async fn stream(
        &self,
        remote: Option<&RemoteConfig>,
        request: &Request,
        connect_timeout: Duration,
    ) -> Result<Response<Incoming>, RequestError> {
        let http_request = self.build_request(remote, request).map_err(RequestError::NotSent)?;
        self.send_and_check(remote, http_request, connect_timeout).await
    }

    /// Sends `request` with `size` bytes of `file` as its body, and reads the complete response.
    pub async fn upload(
        &self,
        remote: Option<&RemoteConfig>,
        request: &Request,
        file: Arc<File>,
        size: u64,
    ) -> Result<Reply<Bytes>, RequestError> {
        let mut http_request = self.build_request(remote, request).map_err(RequestError::NotSent)?;
        *http_request.body_mut() = file_body(file, size);
        let headers = http_request.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
        headers.insert(CONTENT_LENGTH, size.into());

        let exchange = async {
            let response = self
                .send_and_check(remote, http_request, limits::CONNECT_TIMEOUT)
                .await?;
            read_json(response).await.map_err(|error| self.no_response_error(error))
        };
        let result = tokio::time::timeout(limits::UPLOAD_TIMEOUT, exchange).await;
        result.map_err(|elapsed| self.no_response_error(elapsed.into()))?
    }

    /// Sends a request, and turns a response that reports a problem into an error.
    async fn send_and_check(
        &self,
        remote: Option<&RemoteConfig>,
        http_request: http::Request<RequestBody>,
        connect_timeout: Duration,
    ) -> Result<Response<Incoming>, RequestError> {
        let response = self.connect_and_send(remote, http_request, connect_timeout).await?;
        let status = response.status().as_u16();
        if status < 400 && status != ProblemCode::ApprovalPending.status() {
            return Ok(response);
        }
        let body = read_json(response)
            .await
            .map_err(|error| self.no_response_error(error))?;
        let decided = Problem::decode(&body).is_some_and(|problem| problem.members.request.is_some());
        Err(RequestError::Rejected(CliError::from_response(status, &body), decided))
    }

    async fn connect_and_send(
        &self,
        remote: Option<&RemoteConfig>,
        http_request: http::Request<RequestBody>,
        connect_timeout: Duration,
    ) -> Result<Response<Incoming>, RequestError> {
        match self {
            #[cfg(not(unix))]
            Self::Socket(_) => Err(RequestError::NotSent(
                CliError::usage("no cluster is selected, and nodes do not run on Windows")
                    .with_hint("run `argosy profile add NAME --server https://HOST:8443 --ca ca.crt --no-token --use`"),
            )),
            #[cfg(unix)]
            Self::Socket(path) => {
                let stream = with_timeout(connect_timeout, tokio::net::UnixStream::connect(path)).await;
                let stream = stream.map_err(|error| RequestError::NotSent(self.connect_error(error)))?;
                self.exchange(stream, http_request).await
            }
            Self::Server { authority, name } => {
                let not_sent = |error: std::io::Error| RequestError::NotSent(self.connect_error(error));
                let remote = remote.ok_or_else(|| not_sent(std::io::Error::other("no API token is configured")))?;
                let connect = async {
                    let stream = TcpStream::connect(authority).await?;
                    let _ = stream.set_nodelay(true);
                    let connector = tokio_rustls::TlsConnector::from(remote.tls.clone());
                    connector.connect(name.clone(), stream).await
                };
                let stream = with_timeout(connect_timeout, connect).await.map_err(not_sent)?;
                self.exchange(stream, http_request).await
            }
        }
    }

    async fn exchange<S>(
        &self,
        stream: S,
        http_request: http::Request<RequestBody>,
    ) -> Result<Response<Incoming>, RequestError>
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let no_response = |error: hyper::Error| self.no_response_error(error.into());
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream))
            .await
            .map_err(no_response)?;
        // The task ends once the response has been read or dropped.
        tokio::spawn(connection);
        sender.send_request(http_request).await.map_err(no_response)
    }

    fn build_request(
        &self,
        remote: Option<&RemoteConfig>,
        request: &Request,
    ) -> Result<http::Request<RequestBody>, CliError> {
        let host = match self {
            Self::Socket(_) => "localhost",
            Self::Server { authority, .. } => authority,
        };

        let mut http_request = http::Request::builder()
            .method(request.method)
            .uri(&request.target)
            .header(HOST, host);
        for (name, value) in &request.headers {
            http_request = http_request.header(name, value);
        }

        if let (Self::Server { .. }, Some(remote)) = (self, remote)
            && !remote.token.is_empty()
        {
            let value = Zeroizing::new(format!("Bearer {}", *remote.token));
            let mut value = HeaderValue::from_str(&value)
                .map_err(|_| CliError::usage("the API token contains invalid characters"))?;
            value.set_sensitive(true);
            http_request = http_request.header(AUTHORIZATION, value);
        }

        let body = request.body.as_ref().map(|body| Bytes::from(body.to_string()));
        if body.is_some() {
            http_request = http_request.header(CONTENT_TYPE, "application/json");
        }

        let body = Full::new(body.unwrap_or_default()).map_err(std::io::Error::other);
        http_request
            .body(body.boxed_unsync())
            .map_err(|error| CliError::failed("failed to build the request").with_source(error))
    }

    fn connect_error(&self, error: std::io::Error) -> CliError {
        let tls_error = argosy_util::connection::tls_cause(&error);
        let hint = match (self, tls_error) {
            (Self::Socket(_), _) if error.kind() == std::io::ErrorKind::PermissionDenied => {
                "run the command as root or as the user who runs the node, or use --profile or --server"
            }
            (Self::Socket(_), _) => {
                "check that `argosy serve` is running and that --data names its data directory; for a remote node, \
                 use --profile or --server"
            }
            (_, Some(rustls::Error::InvalidCertificate(_))) => {
                "check that the CA is this cluster's (DATA/cluster/ca.crt on any node) and that the node's \
                 certificate covers the host name (see `admin_names` in argosy.toml)"
            }
            _ => "check that the node is running and that this is its admin port",
        };
        CliError::unavailable(format!("cannot connect to {self}"))
            .with_hint(hint)
            .with_source(argosy_util::connection::describe(&error))
    }

    fn no_response_error(&self, error: BoxError) -> RequestError {
        let cause = argosy_util::connection::describe(&*error);
        RequestError::NoResponse(CliError::unavailable(format!("no valid response from {self}")).with_source(cause))
    }
}

impl std::fmt::Display for Endpoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Socket(path) => write!(f, "the admin socket {}", path.display()),
            Self::Server { authority, .. } => f.write_str(authority),
        }
    }
}

/// Returns a body that reads up to `size` bytes of `file` as they are sent.
fn file_body(file: Arc<File>, size: u64) -> RequestBody {
    let mut rest = file.take(size);
    let frames = std::iter::from_fn(move || {
        let mut chunk = Vec::new();
        match rest.by_ref().take(CHUNK_BYTES).read_to_end(&mut chunk) {
            Ok(0) => None,
            Ok(_) => Some(Ok(Frame::data(Bytes::from(chunk)))),
            Err(error) => Some(Err(error)),
        }
    });
    UnsyncBoxBody::new(StreamBody::new(futures_util::stream::iter(frames)))
}

async fn read_json(response: Response<Incoming>) -> Result<Reply<Bytes>, BoxError> {
    let body = Limited::new(response.into_body(), limits::MAX_RESPONSE_BYTES);
    let value = body.collect().await?.to_bytes();
    let json = serde_json::from_slice(if value.is_empty() { b"null" } else { &value })?;
    Ok(Reply { value, json })
}

async fn with_timeout<T>(limit: Duration, future: impl Future<Output = std::io::Result<T>>) -> std::io::Result<T> {
    tokio::time::timeout(limit, future).await.unwrap_or_else(|_| {
        let message = format!("timed out after {} s", limit.as_secs());
        Err(std::io::Error::new(std::io::ErrorKind::TimedOut, message))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_url_requires_https_and_port() {
        let check = |url: &str, expected: Result<&str, &str>| match (Endpoint::from_url(url), expected) {
            (Ok(endpoint), Ok(display)) => assert_eq!(endpoint.to_string(), display),
            (Err(error), Err(fragment)) => assert!(error.message.contains(fragment), "{url}: {}", error.message),
            (found, _) => panic!("{url}: {found:?}"),
        };
        check("https://10.0.0.1:8443", Ok("10.0.0.1:8443"));
        check("https://[::1]:8443/", Ok("[::1]:8443"));
        check("https://node-1.example:8443", Ok("node-1.example:8443"));
        check("http://10.0.0.1:8443", Err("must be https"));
        check("https://10.0.0.1", Err("no port"));
        check("https://10.0.0.1:8443/api", Err("only a host and port"));
        check("https://u@10.0.0.1:8443", Err("only a host and port"));
        check("10.0.0.1:8443", Err("--server"));
    }
}
