//! Requests and responses on one HTTP/1.1 connection, which is reopened when the server closes it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use argosy_net::http_client::{self, Body, Connection, OpenError, Tls};
use argosy_net::limits::MAX_REDIRECTS;
use argosy_net::outbound::check_url;
use argosy_util::connection;
use argosy_util::error::Message;
use bytes::Bytes;
use http::header::{ACCEPT_ENCODING, AUTHORIZATION, LOCATION};
use http::{HeaderMap, HeaderName, Method, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use parking_lot::Mutex;
use reqwest::Url;
use rustls::SignatureScheme;
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::sign::CertifiedKey;

use super::{HttpConnector, location};
use crate::client::{Observer, RemoteError, Step, printable};
use crate::connect::{report_handshake, tls_error, unobserved, within};

/// Maximum size of an unwanted response body that is read in order to keep the connection.
const MAX_DISCARDED_BYTES: usize = 64 * 1024;
/// A change, which is never repeated, does not use a connection that has been idle for longer.
const MAX_IDLE_BEFORE_CHANGE: Duration = Duration::from_secs(1);

/// A request that can be sent more than once.
#[derive(Clone)]
pub(super) struct Request {
    method: Method,
    pub url: Url,
    headers: Vec<(String, String)>,
    /// The values of the headers that no error may quote.
    secrets: Vec<String>,
    body: Bytes,
}

impl Request {
    pub fn new(method: Method, url: Url) -> Self {
        Self {
            method,
            url,
            headers: Vec::new(),
            secrets: Vec::new(),
            body: Bytes::new(),
        }
    }

    pub fn webdav(method: &'static str, url: Url) -> Result<Self, RemoteError> {
        Ok(Self::new(
            method.parse().map_err(|_| RemoteError::Unsupported(method))?,
            url,
        ))
    }

    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    pub fn secret_header(mut self, name: &str, value: &str) -> Self {
        self.secrets.push(value.to_owned());
        self.header(name, value)
    }

    pub fn body(mut self, body: Bytes) -> Self {
        self.body = body;
        let length = self.body.len().to_string();
        self.header("content-length", &length)
    }

    fn is_read(&self) -> bool {
        matches!(self.method.as_str(), "GET" | "HEAD" | "PROPFIND")
    }
}

/// The state of one client.
pub(super) struct Session {
    pub connector: HttpConnector,
    /// The connection to the storage's origin, unless it is closed or a response is using it.
    idle: Mutex<Option<(Connection, Instant)>>,
    /// Set after a timeout or a failure to connect, so that the pool decides about the next attempt.
    has_failed: AtomicBool,
    /// Set when the server refuses the credential.
    was_refused: AtomicBool,
}

impl Session {
    pub async fn open(connector: HttpConnector, observer: &Observer) -> Result<Arc<Self>, RemoteError> {
        let session = Self {
            connector,
            idle: Mutex::default(),
            has_failed: AtomicBool::new(false),
            was_refused: AtomicBool::new(false),
        };
        let connection = session.dial(&session.connector.base, observer).await?;
        *session.idle.lock() = Some((connection, Instant::now()));
        Ok(Arc::new(session))
    }

    pub fn is_usable(&self) -> bool {
        !self.has_failed.load(Ordering::Relaxed) && !self.was_refused()
    }

    pub fn was_refused(&self) -> bool {
        self.was_refused.load(Ordering::Relaxed)
    }

    fn is_own_origin(&self, url: &Url) -> bool {
        url.origin() == self.connector.base.origin()
    }

    async fn dial(&self, url: &Url, observer: &Observer) -> Result<Connection, RemoteError> {
        let HttpConnector { base, dialer, tls, .. } = &self.connector;
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        let port = url.port_or_known_default().unwrap_or_default();

        let tcp = dialer.connect(host, port, &|step| observer(Step::Dial(step))).await?;
        if url.host() != base.host() && dialer.proxy.is_none() {
            check_public(&format!("https://{}", tcp.peer_addr()?))?;
        }

        let mut config = tls.clone();
        if !self.is_own_origin(url) {
            let anonymous = Arc::make_mut(&mut config);
            anonymous.client_auth_cert_resolver = Arc::new(NoClientCertificate);
            anonymous.resumption = Resumption::disabled();
        }

        let tls = Tls {
            config,
            host,
            on_handshake: &|session| report_handshake(session, observer),
        };
        let tls = (url.scheme() == "https").then_some(tls);

        Connection::open(dialer, tcp, tls).await.map_err(|error| match error {
            OpenError::TlsTimeout => RemoteError::Unreachable(Message::new(error.to_string())),
            OpenError::Tls(error) if self.is_own_origin(url) => tls_error(error, observer),
            // The certificate at the target of a redirect must not be offered as that of the server.
            OpenError::Tls(error) => tls_error(error, &unobserved()),
            OpenError::Http(error) => transport_error(error),
        })
    }

    /// Takes the idle connection, if it suits `request` and is still open.
    async fn reuse(&self, request: &Request) -> Option<Connection> {
        let (mut connection, since) = self.idle.lock().take()?;
        if !self.is_own_origin(&request.url) {
            return None;
        }
        if !request.is_read() && since.elapsed() > MAX_IDLE_BEFORE_CHANGE {
            return None;
        }
        let ready = tokio::time::timeout(self.connector.dialer.timeout, connection.is_ready()).await;
        (ready == Ok(true)).then_some(connection)
    }

    /// Opens another connection for `url`.
    pub async fn reconnect(&self, url: &Url) -> Result<Connection, RemoteError> {
        self.idle.lock().take();
        let result = self.dial(url, &unobserved()).await;
        result.inspect_err(|_| self.has_failed.store(true, Ordering::Relaxed))
    }

    /// Sends `request` with `body` and waits, without a time limit, for the head of the response.
    pub async fn exchange(
        self: Arc<Self>,
        mut connection: Connection,
        request: Request,
        body: Body,
    ) -> Result<Response, RemoteError> {
        let url = &request.url;
        let host = url.authority();
        let is_own_origin = self.is_own_origin(url);
        let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
        let target = format!("{}{query}", url.path());

        let mut builder =
            http_client::request(request.method.clone(), host, &target).header(ACCEPT_ENCODING, "identity");
        if is_own_origin && let Some(authorization) = &self.connector.authorization {
            builder = builder.header(AUTHORIZATION, authorization);
        }
        for (name, value) in &request.headers {
            builder = builder.header(name, value);
        }

        let invalid = |_| RemoteError::InvalidName("the path is not valid in a URL".into());
        let sending = connection.send(builder.body(body).map_err(invalid)?);
        let (head, body) = sending.await.map_err(transport_error)?.into_parts();

        if is_own_origin && head.status == StatusCode::UNAUTHORIZED {
            self.was_refused.store(true, Ordering::Relaxed);
        }

        Ok(Response {
            status: head.status,
            headers: head.headers,
            is_folder_redirect: false,
            request,
            body,
            connection: Some(connection),
            session: self,
        })
    }

    /// Sends `request`. A read is repeated once if the server closes a reused connection; a change never is.
    pub async fn send(self: &Arc<Self>, request: &Request) -> Result<Response, RemoteError> {
        let mut reused = self.reuse(request).await;
        loop {
            let may_repeat = reused.is_some() && request.is_read();
            let connection = match reused.take() {
                Some(connection) => connection,
                None => self.reconnect(&request.url).await?,
            };
            let body = Full::new(request.body.clone()).map_err(|never| match never {});
            let exchange = self.clone().exchange(connection, request.clone(), body.boxed_unsync());
            let timeout = self.connector.dialer.timeout;
            let result = within(timeout, "the response", async { Ok(exchange.await) }).await;
            match result.inspect_err(|_| self.has_failed.store(true, Ordering::Relaxed))? {
                Err(RemoteError::Unreachable(_)) if may_repeat => {}
                result => return result,
            }
        }
    }

    /// Sends a read and follows redirects, except the one that adds a `/` to the URL of a folder.
    pub async fn fetch(self: &Arc<Self>, mut request: Request) -> Result<Response, RemoteError> {
        for _ in 0..=MAX_REDIRECTS {
            let mut response = self.send(&request).await?;
            let Some(target) = response.redirect_target() else {
                return Ok(response);
            };

            response.is_folder_redirect = target.path().ends_with('/')
                && location::names_below(&request.url, target.path()).is_some_and(|names| names.is_empty());
            // Properties are asked of the configured URL only, because changes would not follow the redirect either.
            if response.is_folder_redirect || !matches!(request.method, Method::GET | Method::HEAD) {
                return Ok(response);
            }

            let is_other_host = target.host() != self.connector.base.host();
            // Through a proxy, only the certificate keeps a request for another name away from internal servers.
            let needs_tls = request.url.scheme() == "https" || is_other_host;
            if !location::is_http(&target) || needs_tls && target.scheme() != "https" {
                return Err(RemoteError::Failed(
                    "it redirects to a URL that is not https:// or that has a login".into(),
                ));
            }
            if is_other_host {
                check_public(target.as_str())?;
            }

            response.discard().await;
            request.url = target;
        }

        Err(RemoteError::Protocol(Message::new(format!(
            "more than {MAX_REDIRECTS} redirects"
        ))))
    }
}

fn check_public(url: &str) -> Result<(), RemoteError> {
    let is_public = Url::parse(url).is_ok_and(|url| check_url(&url, false).is_ok());
    let refused = || RemoteError::Failed("it redirects to another host with an internal address".into());
    is_public.then_some(()).ok_or_else(refused)
}

fn transport_error(error: hyper::Error) -> RemoteError {
    let message = printable(connection::describe(&error).as_bytes());
    match connection::tls_cause(&error) {
        // With TLS 1.3, the server's verdict on the client certificate arrives after the handshake.
        Some(rustls::Error::AlertReceived(alert)) if is_about_certificate(*alert) => {
            RemoteError::LoginRefused(Message::hinted(message, "check the client certificate in `tls`"))
        }
        _ if error.is_parse() => {
            RemoteError::Protocol(Message::hinted(message, "check the scheme and the port of `url`"))
        }
        _ => RemoteError::Unreachable(Message::new(format!(
            "the connection to the remote server failed: {message}"
        ))),
    }
}

fn is_about_certificate(alert: rustls::AlertDescription) -> bool {
    use rustls::AlertDescription::{
        BadCertificate, CertificateExpired, CertificateRequired, CertificateRevoked, CertificateUnknown, UnknownCA,
    };
    matches!(
        alert,
        BadCertificate | CertificateExpired | CertificateRequired | CertificateRevoked | CertificateUnknown | UnknownCA
    )
}

#[derive(Debug)]
struct NoClientCertificate;

impl ResolvesClientCert for NoClientCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        None
    }

    fn has_certs(&self) -> bool {
        false
    }
}

/// A response. Its connection is reused if the body is read to the end, and closed otherwise.
pub(super) struct Response {
    pub status: StatusCode,
    /// Whether this redirects to the same path with a final `/`, as servers do for folders.
    pub is_folder_redirect: bool,
    headers: HeaderMap,
    request: Request,
    body: Incoming,
    connection: Option<Connection>,
    pub session: Arc<Session>,
}

impl Response {
    pub fn header(&self, name: HeaderName) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    pub fn is_encrypted(&self) -> bool {
        self.request.url.scheme() == "https"
    }

    fn redirect_target(&self) -> Option<Url> {
        let is_redirect = matches!(self.status.as_u16(), 301..=303 | 307 | 308);
        if !is_redirect {
            return None;
        }
        self.request.url.join(self.header(LOCATION)?).ok()
    }

    /// Returns at least one more byte of the body, or `None` at its end. Fails if it is shorter than announced.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, RemoteError> {
        let next = async {
            while let Some(frame) = self.body.frame().await {
                if let Ok(data) = frame.map_err(transport_error)?.into_data()
                    && !data.is_empty()
                {
                    return Ok(Some(data));
                }
            }
            Ok(None)
        };
        let chunk = within(self.session.connector.dialer.timeout, "data", next).await?;
        if chunk.is_none()
            && let Some(connection) = self.connection.take()
            && self.session.is_own_origin(&self.request.url)
        {
            *self.session.idle.lock() = Some((connection, Instant::now()));
        }
        Ok(chunk)
    }

    /// Returns as much of the body as arrives in time, and stops after `limit` bytes.
    pub async fn start_of_body(&mut self, limit: usize) -> Vec<u8> {
        let timeout = self.session.connector.dialer.timeout;
        let mut body = Vec::new();
        let read = async {
            while body.len() <= limit
                && let Ok(Some(chunk)) = self.chunk().await
            {
                body.extend(chunk);
            }
        };
        let _ = tokio::time::timeout(timeout, read).await;
        body
    }

    /// Reads the rest of a short body, so that the connection stays open.
    pub async fn discard(mut self) {
        self.start_of_body(MAX_DISCARDED_BYTES).await;
    }

    /// Fails unless the response has the status `expected`.
    pub async fn require(self, expected: StatusCode) -> Result<Self, RemoteError> {
        if self.status == expected {
            Ok(self)
        } else {
            Err(self.into_error().await)
        }
    }

    /// Fails unless the response confirms a change. Status 207 reports a partial failure.
    pub async fn confirm(self) -> Result<(), RemoteError> {
        match (self.status.as_u16(), &self.request.method) {
            (200 | 201 | 204, _) | (202, &Method::PUT) => {
                self.discard().await;
                Ok(())
            }
            _ => Err(self.into_error().await),
        }
    }

    /// Returns `body` without the credentials of the request, which some servers quote.
    fn without_secrets(&self, body: &[u8]) -> String {
        let connector = &self.session.connector;
        let authorization = connector.authorization.iter().filter_map(|value| value.to_str().ok());
        let values = self.request.secrets.iter().map(String::as_str).chain(authorization);
        // The last word follows a scheme such as `Bearer`.
        let secrets = values.filter_map(|value| value.split_whitespace().next_back());

        let mut text = String::from_utf8_lossy(body).into_owned();
        for secret in secrets
            .chain([connector.secret.trim()])
            .filter(|secret| !secret.is_empty())
        {
            text = text.replace(secret, "[redacted]");
        }
        text
    }

    pub async fn into_error(mut self) -> RemoteError {
        let status = self.status;
        if self.request.method == Method::POST {
            let body = self.start_of_body(MAX_DISCARDED_BYTES).await;
            return api_error(status, &printable(self.without_secrets(&body).as_bytes()));
        }

        let method = &self.request.method;
        let error = match self.redirect_target() {
            // The query can contain a secret.
            Some(target) => RemoteError::Failed(printable(
                format!(
                    "{method} is redirected to {}{}; if the storage has moved, change `url`",
                    target.origin().ascii_serialization(),
                    target.path()
                )
                .as_bytes(),
            )),
            // Another origin can speak neither for the storage's files nor for its login.
            None if !self.session.is_own_origin(&self.request.url) => {
                RemoteError::Failed(format!("{status} after a redirect to another server"))
            }
            None => status_error(status, method.as_str()),
        };
        self.discard().await;
        error
    }
}

/// Returns the error that an API has reported with `status` and `words`.
fn api_error(status: StatusCode, words: &str) -> RemoteError {
    let message = format!("{status} {words}").trim_end().to_owned();
    match status.as_u16() {
        401 => RemoteError::LoginRefused(Message::new(message)),
        408 | 429 | 503 => RemoteError::Deferred(Message::new(format!("the API is unavailable: {message}"))),
        // A server redirects in this way both to its login page and after it has taken a form.
        302 | 303 => RemoteError::Unreachable(Message::new(format!(
            "the API redirects instead of replying: {message}"
        ))),
        502 | 504 => RemoteError::Unreachable(Message::new(format!("a gateway has lost the API's reply: {message}"))),
        _ => RemoteError::Denied(message),
    }
}

/// Returns the error that `status` stands for in the response to `method`.
pub(super) fn status_error(status: StatusCode, method: &str) -> RemoteError {
    let message = format!("{status} for {method}");
    match (status.as_u16(), method) {
        (404 | 410, _) => RemoteError::NotFound,
        (401, _) => RemoteError::LoginRefused(Message::hinted(
            status.to_string(),
            "check the credentials, and that the server allows Basic or Bearer authentication",
        )),
        (403, _) => RemoteError::Denied(message),
        (405 | 501, "GET") => RemoteError::Failed(message),
        (411, "PUT") => RemoteError::Unsupported("large uploads, because the server rejects chunked transfer coding"),
        (412, "PUT" | "MOVE") => RemoteError::Exists,
        (507, _) => RemoteError::Full,
        // These state that nothing was stored, so the upload is not in doubt.
        (408 | 429 | 503, "PUT") => {
            RemoteError::Deferred(Message::new(format!("the remote server is unavailable: {message}")))
        }
        (409, "PUT") => RemoteError::Denied(format!("{message}; check that the parent folder exists")),
        (400..=499 | 501, "PUT") => RemoteError::Denied(message),
        (405 | 501, _) => RemoteError::Unsupported(match method {
            "DELETE" => "deleting",
            "MOVE" => "renaming",
            "MKCOL" => "creating folders",
            _ => "looking up files",
        }),
        (409, "MOVE" | "MKCOL") => RemoteError::Failed(format!("{message}; check that the parent folder exists")),
        (408 | 429 | 502..=504, _) => {
            RemoteError::Unreachable(Message::new(format!("the remote server is unavailable: {message}")))
        }
        _ => RemoteError::Failed(message),
    }
}
