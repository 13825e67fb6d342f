//! Serves one HTTP/1.1 or HTTP/2 connection and routes its requests to the file API, account API, WebDAV or web client.
//!
//! A connection ends when the peer closes it, a limit is reached, or the node drains.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use argosy_model::catalog::{ClientCertificates, HttpSettings, Object, Service};
use argosy_model::ids::Name;
use argosy_model::ingress::PerIngress;
use argosy_model::x509::ClientCertificate;
use argosy_net::http::{LingeringStream, RequestLimiter, RequestPool};
use argosy_net::limits::{DISCARD_IDLE_TIMEOUT, DRAINED_IDLE_TIMEOUT, MAX_DISCARD_TIME};
use argosy_net::{AcceptedConnection, BulkTransfers};
use argosy_protocol_core::limits::MAX_LOGIN_ATTEMPTS;
use argosy_util::task::spawn;
use argosy_vfs::Vfs;
use futures_util::FutureExt;
use http::request::Parts;
use http::{Method, Request, StatusCode, Version, header};
use http_body_util::BodyExt;
use hyper::body::{Body, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::activity::{Activity, BufferLimitGuard, BusyGuard, CountingStream, Liveness, Watchdog};
use super::limits::{
    CONNECTION_BUFFER_BYTES, CONNECTION_WINDOW_BYTES, DISCARD_TIMEOUT, MAX_DISCARD_BYTES, MAX_HEAD_BYTES, MAX_STREAMS,
    STREAM_WINDOW_BYTES, WATCHDOG_INTERVAL,
};
use super::response::{self, Response};
use super::{HttpService, account_api, as2, dav, files, pages, web_session};

/// The request slots of all HTTP services on this node.
static REQUEST_POOLS: PerIngress<RequestPool> = PerIngress {
    direct: RequestPool::new(),
    gateway: RequestPool::new(),
};

/// State shared by all requests on one connection.
pub struct Connection {
    pub(super) service: Arc<HttpService>,
    pub(super) settings: Arc<Object<Service>>,
    pub(super) peer: SocketAddr,
    /// The connection as the authenticator sees it.
    pub(super) login_client: argosy_auth::LoginClient,
    /// VFS handle for this peer.
    pub(super) vfs: Vfs,
    /// Client certificate from the TLS handshake.
    pub(super) certificate: Option<Arc<ClientCertificate>>,
    /// The uploads in progress.
    pub(super) uploads: Arc<BulkTransfers>,
    /// Whether the connection uses TLS.
    secure: bool,
    activity: Arc<Activity>,
    limiter: Arc<RequestLimiter>,
    /// The cache key of the latest request's `Authorization` header, if that header was accepted.
    pub(super) accepted_credentials: Mutex<Option<crate::session_cache::CacheKey>>,
    failures: AtomicU32,
    /// When the connection is closed unless it is authenticated.
    login_deadline: Mutex<Instant>,
    /// Notified when the maximum number of failed logins is reached.
    too_many_failures: Notify,
    /// Set if an HTTP/2 client has started a request on a drained node, and must send later ones elsewhere.
    needs_goaway: AtomicBool,
}

impl Connection {
    /// Returns `http` or `https`.
    pub(super) fn protocol(&self) -> &'static str {
        if self.secure { "https" } else { "http" }
    }

    /// Returns `true` if the connection uses TLS.
    pub(super) fn is_secure(&self) -> bool {
        self.secure
    }

    /// Marks the connection as authenticated, so that it no longer counts against the limit on unauthenticated
    /// connections.
    pub(super) fn set_authenticated(&self, session: &argosy_session::Session) {
        if session.is_visitor() {
            // Visitors must not use up the requests of the link's account.
            let owner = match &session.tenant {
                Some(tenant) => format!("/tenant/{tenant}"),
                None => session.account_id().to_string(),
            };
            self.set_authenticated_as(&format!("visitors of {owner}"), None);
        } else {
            self.set_authenticated_as(session.account_id(), session.tenant.as_ref());
        }
    }

    /// Like [`set_authenticated`](Self::set_authenticated), for a client without a session. The users of a tenant
    /// have one share of the request slots together.
    pub(super) fn set_authenticated_as(&self, user: &dyn std::fmt::Display, tenant: Option<&Name>) {
        match tenant {
            Some(tenant) => self.limiter.set_authenticated(&format_args!("/tenant/{tenant}")),
            None => self.limiter.set_authenticated(user),
        }
        self.activity.set_authenticated();
    }

    /// Gives the client `extra` time to authenticate, but at most `limit` from now.
    pub(super) fn postpone_login(&self, extra: Duration, limit: Duration) {
        let mut deadline = self.login_deadline.lock();
        *deadline = (*deadline + extra).min(Instant::now() + limit).max(*deadline);
    }

    /// Counts a failed login and triggers a shutdown once the limit is reached.
    pub(super) fn count_failed_login(&self) {
        let failures = self.failures.fetch_add(1, Ordering::Relaxed) + 1;
        if failures >= MAX_LOGIN_ATTEMPTS {
            self.too_many_failures.notify_one();
        }
    }

    /// Returns `true` if client certificates became required after this connection was opened without one. The client
    /// must reconnect to present one.
    fn lacks_certificate(&self) -> bool {
        let required =
            |settings: Arc<Object<Service>>| settings.spec.tls.client_certificates == ClientCertificates::Required;
        self.secure && self.certificate.is_none() && self.service.settings().is_some_and(required)
    }

    fn is_authenticated(&self) -> bool {
        self.limiter.is_authenticated()
    }

    /// Marks the server as busy until the guard is dropped, so that the waiting peer is not considered stalled.
    pub(super) fn mark_busy(&self) -> BusyGuard {
        self.activity.mark_busy()
    }

    /// Limits how much data from an unauthenticated peer is buffered until the guard is dropped.
    pub(super) fn limit_buffering(&self) -> BufferLimitGuard {
        self.activity.limit_buffering()
    }

    /// Returns the HTTP settings from the latest view.
    pub(super) fn http_settings(&self) -> SharedHttpSettings {
        SharedHttpSettings(self.service.settings().unwrap_or_else(|| self.settings.clone()))
    }
}

/// A service's [`HttpSettings`], which are not copied because they can contain a logo.
pub(super) struct SharedHttpSettings(Arc<Object<Service>>);

impl std::ops::Deref for SharedHttpSettings {
    type Target = HttpSettings;

    fn deref(&self) -> &HttpSettings {
        &self.0.spec.http
    }
}

/// Serves one connection.
pub async fn serve(service: Arc<HttpService>, settings: Arc<Object<Service>>, accepted: AcceptedConnection) {
    let AcceptedConnection {
        mut stream,
        peer,
        accepted_at,
        permit,
        state,
        mut drain,
        ..
    } = accepted;

    let verified = service
        .node
        .authenticator
        .verify_client_chain(stream.client_chain(), &service.name);
    let certificate = match verified {
        Ok(certificate) => certificate,
        Err(error) => {
            return service.node.record_rejected_connection(
                &service.rejection_log,
                &service.name,
                peer,
                (&error).into(),
            );
        }
    };

    let activity = Arc::new(Activity::default());
    let login_deadline = Mutex::new(accepted_at + service.node.timeouts.login);
    let request_pool = &REQUEST_POOLS[service.node.ingress()];
    let connection = Arc::new(Connection {
        login_client: argosy_auth::LoginClient {
            service: service.name.clone(),
            peer,
            protocol: if stream.tls().is_some() { "https" } else { "http" },
            on_wait: Some(permit.wait_hook()),
        },
        uploads: stream.bulk_transfers(),
        secure: stream.tls().is_some(),
        vfs: service.node.vfs.for_peer(peer),
        service,
        settings,
        peer,
        certificate,
        activity: activity.clone(),
        limiter: RequestLimiter::new(request_pool, Some(permit)),
        accepted_credentials: Mutex::new(None),
        failures: AtomicU32::new(0),
        login_deadline,
        needs_goaway: AtomicBool::new(false),
        too_many_failures: Notify::new(),
    });

    let spec = &connection.settings.spec;
    let stall = connection.service.node.timeouts.body_idle;
    let builder = builder(spec, stall);

    let handler = connection.clone();
    let handler_drain = drain.clone();
    let http_service = service_fn(move |request: Request<Incoming>| {
        let limiter = handler.limiter.clone();
        let connection = handler.clone();
        let drain = handler_drain.clone();
        let is_http2 = request.version() == Version::HTTP_2;
        connection
            .needs_goaway
            .store(is_http2 && drain.is_closing_idle(), Ordering::Relaxed);
        limiter.serve(request, move |request| {
            handle(connection, request).map(move |mut response| {
                // Announce the close, so that the client sends its next request on a new connection.
                if !is_http2 && drain.is_closing_idle() {
                    response
                        .headers_mut()
                        .insert(header::CONNECTION, http::HeaderValue::from_static("close"));
                }
                response
            })
        })
    });

    let stream = CountingStream::new(LingeringStream::new(stream), activity.clone());
    let serves_as2 = spec.http.as2 && as2::is_in_use(&connection);
    let serving = builder.serve_connection(
        TokioIo::new(as2::UnfoldingStream::new(stream, serves_as2)),
        http_service,
    );
    let mut serving = std::pin::pin!(serving);

    let idle = spec.idle_timeout.non_zero();
    let mut watchdog = Watchdog::new(Instant::now());
    let login_deadline = || state.extend_login(*connection.login_deadline.lock());
    let mut shutting_down = false;

    loop {
        let should_close = tokio::select! {
            result = serving.as_mut() => {
                if let Err(error) = result {
                    // Connection errors are caused by the peer. Rejected requests have already received a response.
                    tracing::debug!(%peer, %error, "HTTP connection failed");
                    if serves_as2 && error.downcast_ref().is_some_and(hyper::Error::is_parse) {
                        as2::record_rejection(&connection, &format!("the request is not valid HTTP: {error}"));
                    }
                }
                connection.vfs.note_departure(&connection.service.name, peer, argosy_vfs::Departure::Close);
                return;
            }
            () = connection.too_many_failures.notified() => true,
            _ = drain.started(), if !shutting_down => true,
            () = tokio::time::sleep(WATCHDOG_INTERVAL) => {
                let now = Instant::now();
                let is_drained = drain.is_closing_idle();
                // The end of a response may still be buffered, so the shutdown itself gets as long as a stalled body.
                let drained_idle = is_drained.then_some(if shutting_down { stall } else { DRAINED_IDLE_TIMEOUT });
                let idle = idle.into_iter().chain(drained_idle).min();
                match watchdog.check(&activity, now, idle, stall) {
                    Liveness::Stalled => {
                        tracing::debug!(%peer, "closing stalled HTTP connection");
                        return;
                    }
                    // Idle again after the graceful shutdown started: the peer does not even read the final response.
                    Liveness::Idle if shutting_down => return,
                    Liveness::Idle => true,
                    // GOAWAY lets the running requests finish.
                    Liveness::Active if connection.needs_goaway.load(Ordering::Relaxed) => true,
                    Liveness::Active => now >= login_deadline() && !connection.is_authenticated() || connection.lacks_certificate(),
                }
            }
        };

        if should_close && !shutting_down {
            serving.as_mut().graceful_shutdown();
            shutting_down = true;
        }
        if should_close && !connection.is_authenticated() && Instant::now() >= login_deadline() + WATCHDOG_INTERVAL {
            // The peer never sent a complete request, so there is nothing to shut down gracefully.
            return;
        }
    }
}

fn builder(spec: &Service, stall: Duration) -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    let header_timeout = spec.http.header_timeout.0;
    // Ping replies count as traffic, so with a shorter interval no peer would ever appear idle or stalled. The timeout
    // is equally long because a slow peer replies only after reading everything sent before the ping.
    let keep_alive = spec.idle_timeout.0.max(stall) * 2;

    // Do not enable `pipeline_flush`: it makes hyper buffer an entire response body, however slowly the peer reads.
    builder
        .http1()
        // A client may close its side after the request and still read the response (RFC 9112, section 9.6).
        .half_close(true)
        .timer(TokioTimer::new())
        .header_read_timeout(header_timeout)
        .max_buf_size(CONNECTION_BUFFER_BYTES);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(MAX_STREAMS)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_header_list_size(u32::try_from(MAX_HEAD_BYTES).unwrap_or(u32::MAX))
        .keep_alive_interval(keep_alive)
        .keep_alive_timeout(keep_alive);
    builder
}

async fn handle(connection: Arc<Connection>, request: Request<Incoming>) -> Response {
    let request_guard = connection.activity.start_request();
    let http = connection.http_settings();
    let (head, mut body) = request.into_parts();

    let mut response = match reject_invalid_head(&head) {
        Some(response) => response,
        None => route(&connection, &http, &head, &mut body).await,
    };
    as2::record_if_misdirected(&connection, &head, &response);

    let must_drain = !response.status().is_success() && !response.headers().contains_key(header::CONNECTION);
    if must_drain && !discard_small_body(&head, &mut body).await {
        let asks_for_credentials = response.headers().contains_key(header::WWW_AUTHENTICATE)
            && !head.headers.contains_key(header::AUTHORIZATION);
        if head.version == Version::HTTP_2 && asks_for_credentials {
            // curl 7.88 hangs instead of repeating the request if the challenge arrives while it is still sending.
            discard_body(&mut body, usize::MAX, MAX_DISCARD_TIME).await;
        } else if head.version == Version::HTTP_2 {
            // Dropping the body would reset the stream, and curl then reports the reset instead of the response.
            let slot = head.extensions;
            spawn(async move {
                let _slot = slot;
                discard_body(&mut body, usize::MAX, MAX_DISCARD_TIME).await;
            });
        } else {
            response::set_static_header(&mut response, header::CONNECTION, "close");
        }
    }

    let headers = response.headers_mut();
    let fixed = |text| http::HeaderValue::from_static(text);
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, fixed("nosniff"));
    // Pages set a less strict policy, so that their forms send the origin.
    headers
        .entry(header::REFERRER_POLICY)
        .or_insert_with(|| fixed("no-referrer"));
    headers.insert(header::SERVER, fixed("Argosy"));

    if connection.secure && !http.hsts.0.is_zero() {
        let value = format!("max-age={}", http.hsts.0.as_secs());
        response::set_header(&mut response, header::STRICT_TRANSPORT_SECURITY, &value);
    }

    // An unauthenticated client could request many pages and never read them.
    let buffer_limit = (!connection.is_authenticated()).then(|| connection.limit_buffering());
    response.map(|body| request_guard.attach_to_body(body, buffer_limit))
}

/// Reads and discards a small remainder of a rejected request's body. Returns `true` if the body has ended, so that an
/// HTTP/1.1 connection can be reused.
async fn discard_small_body(head: &Parts, body: &mut Incoming) -> bool {
    if body.is_end_stream() {
        return true;
    }
    // Reading would trigger `100 Continue` and make the client send a body that is not needed.
    if head.headers.contains_key(header::EXPECT) || body.size_hint().lower() > MAX_DISCARD_BYTES as u64 {
        return false;
    }
    discard_body(body, MAX_DISCARD_BYTES, DISCARD_TIMEOUT).await
}

/// Reads and discards a body. Returns `true` if it ended within both limits.
async fn discard_body(body: &mut Incoming, max_bytes: usize, max_time: Duration) -> bool {
    let deadline = Instant::now() + max_time;
    let mut discarded = 0_usize;
    while discarded <= max_bytes && Instant::now() < deadline {
        match timeout_at(deadline.min(Instant::now() + DISCARD_IDLE_TIMEOUT), body.frame()).await {
            Ok(Some(Ok(frame))) => discarded = discarded.saturating_add(frame.data_ref().map_or(0, |data| data.len())),
            Ok(None) => return true,
            Ok(Some(Err(_))) | Err(_) => break,
        }
    }
    false
}

/// Returns an error response if the body length is ambiguous (request smuggling), or if the body would be read as other
/// content than the client means.
fn reject_invalid_framing(head: &Parts) -> Option<Response> {
    let headers = &head.headers;
    let is_http1 = head.version <= Version::HTTP_11;
    let both = headers.contains_key(header::TRANSFER_ENCODING) && headers.contains_key(header::CONTENT_LENGTH);
    if is_http1 && (both || headers.get_all(header::CONTENT_LENGTH).iter().count() > 1) {
        let detail = "the request specifies its body length more than once";
        return Some(response::problem(StatusCode::BAD_REQUEST, "ambiguous-length", detail));
    }

    // hyper reads a body that only the end of the connection delimits as empty.
    if head.version == Version::HTTP_10 && head.method == Method::PUT && !headers.contains_key(header::CONTENT_LENGTH) {
        let detail = "an upload over HTTP/1.0 needs a Content-Length header";
        return Some(response::problem(
            StatusCode::LENGTH_REQUIRED,
            "ambiguous-length",
            detail,
        ));
    }

    let is_decoded = |coding: &[u8]| {
        matches!(
            &coding.trim_ascii().to_ascii_lowercase()[..],
            b"" | b"chunked" | b"identity"
        )
    };
    for codings in headers.get_all(header::TRANSFER_ENCODING) {
        if !codings.as_bytes().split(|byte| *byte == b',').all(is_decoded) {
            let detail = "the transfer coding is not supported; use only `chunked`";
            return Some(response::problem(StatusCode::NOT_IMPLEMENTED, "unsupported", detail));
        }
    }

    None
}

/// Returns an error response if the framing of the body is invalid or the request head is too large.
fn reject_invalid_head(head: &Parts) -> Option<Response> {
    let headers = &head.headers;
    if let Some(mut response) = reject_invalid_framing(head) {
        response::set_header(&mut response, header::CONNECTION, "close");
        return Some(response);
    }
    let lines = headers
        .iter()
        .map(|(name, value)| name.as_str().len() + value.len() + 4);
    if lines.sum::<usize>() > MAX_HEAD_BYTES {
        let detail = format!("the request headers exceed {MAX_HEAD_BYTES} bytes");
        let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
        return Some(response::problem(status, "too-long", &detail));
    }
    let target = head.uri.path_and_query().map_or(0, |target| target.as_str().len());
    if target > MAX_HEAD_BYTES / 2 {
        let detail = "the request URI is too long";
        return Some(response::problem(StatusCode::URI_TOO_LONG, "too-long", detail));
    }
    None
}

/// Dispatches a request to its handler.
///
/// The future is as large as the largest handler future and is copied whenever it is moved, so every handler except the
/// frequently used file API is boxed.
async fn route(connection: &Arc<Connection>, http: &HttpSettings, head: &Parts, body: &mut Incoming) -> Response {
    if let Some(port) = http.redirect_port
        && !connection.secure
    {
        return redirect(head, port);
    }

    let path = head.uri.path();
    if let Some(endpoint) = connection.service.as2.as_ref()
        && http.as2
        && as2::PATHS.contains(&path)
        && as2::is_in_use(connection)
    {
        return as2::handle(connection, endpoint, head, body).boxed().await;
    } else if path.strip_prefix(files::PREFIX).is_some_and(is_segment_boundary) {
        // The web client uses the file API even when the API is disabled for other clients.
        if http.file_api || (http.web_client && web_session::uses_cookie(connection, &head.headers)) {
            return files::handle(connection, head, body).await;
        }
    } else if path.strip_prefix(account_api::PREFIX).is_some_and(is_segment_boundary) {
        if http.file_api || http.webdav || http.web_client {
            return account_api::api::handle(connection, head, body).boxed().await;
        }
    } else if http.webdav && path.strip_prefix(dav::PREFIX).is_some_and(is_segment_boundary) {
        return dav::handle(connection, head, body).boxed().await;
    } else if http.webdav && head.method == Method::OPTIONS && matches!(path, "/" | "*") {
        return dav::options();
    } else if http.webdav && head.method.as_str() == "PROPFIND" && path == "/" {
        return dav::handle_server_root(connection, head, body).boxed().await;
    } else if let Some(rest) = path.strip_prefix(pages::shared::PREFIX)
        && http.web_client
    {
        return pages::shared::handle(connection, head, body, rest).boxed().await;
    } else if http.web_client {
        return pages::handle(connection, head, body).boxed().await;
    }

    response::problem(StatusCode::NOT_FOUND, "not-found", "no resource exists at this path")
}

/// Returns `true` if `rest`, the remainder of a path after a prefix, starts at a segment boundary.
fn is_segment_boundary(rest: &str) -> bool {
    rest.is_empty() || rest.starts_with('/')
}

/// Redirects to the same URL over HTTPS. Status 308 makes the client resend the method and body.
fn redirect(head: &Parts, port: u16) -> Response {
    let host = head
        .headers
        .get(header::HOST)
        .and_then(|host| host.to_str().ok())
        .or_else(|| head.uri.authority().map(http::uri::Authority::as_str))
        .and_then(|host| host.parse::<http::uri::Authority>().ok());
    let Some(host) = host.filter(|host| !host.as_str().contains('@')) else {
        let detail = "cannot redirect to HTTPS: the request has no valid host";
        return response::problem(StatusCode::BAD_REQUEST, "no-host", detail);
    };
    let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
    let port = if port == 443 { String::new() } else { format!(":{port}") };
    let mut response = response::empty(StatusCode::PERMANENT_REDIRECT);
    response::set_header(
        &mut response,
        header::LOCATION,
        &format!("https://{}{port}{target}", host.host()),
    );
    response
}

#[cfg(test)]
mod tests {
    use argosy_model::ingress::Ingress;
    use argosy_net::limits::{MAX_SHARED_REQUESTS, RESERVED_REQUESTS};
    use http::{Request, Response, StatusCode};

    use super::{REQUEST_POOLS, RequestLimiter};

    #[tokio::test]
    async fn requests_through_gateways_take_no_slots_of_direct_clients() {
        let mut held = Vec::new();
        for (ingress, count, expected) in [
            (
                Ingress::Gateway,
                RESERVED_REQUESTS + MAX_SHARED_REQUESTS,
                StatusCode::SERVICE_UNAVAILABLE,
            ),
            (Ingress::Direct, RESERVED_REQUESTS, StatusCode::OK),
        ] {
            let limiter = RequestLimiter::new(&REQUEST_POOLS[ingress], None);
            let start = || {
                let handler = |_: Request<String>| std::future::ready(Response::new(String::new()));
                limiter.clone().serve(Request::new(String::new()), handler)
            };
            for _ in 0..count {
                held.push(start());
            }
            assert_eq!(start().await.unwrap().status(), expected);
        }
        drop(held);
    }
}
