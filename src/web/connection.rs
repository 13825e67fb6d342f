//! One connection from its first byte to its last: HTTP/1.1 or HTTP/2, requests to faces, and the end, which comes
//! from the peer, from a limit, or from a node that drains.
//!
//! What a request does is left to the faces.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use argosy_model::catalog::{ClientCertificates, HttpSettings, Object, Service};
use argosy_model::x509::ClientCertificate;
use argosy_net::{Accepted, Permit};
use argosy_vfs::Vfs;
use http::{Method, Request, StatusCode, Version, header};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::activity::{Activity, Counted, Holding, Verdict, Watch, Working};
use super::limits::{
    CONNECTION_BUFFER_BYTES, CONNECTION_WINDOW_BYTES, HEAD_BYTES_MAX, STREAM_WINDOW_BYTES, STREAMS_MAX, WATCH_EVERY,
};
use super::response::{self, Response};
use super::{HttpService, account_api, dav, files, pages, web_session};

/// A connection.
pub struct Connection {
    pub(super) service: Arc<HttpService>,
    pub(super) settings: Arc<Object<Service>>,
    pub(super) peer: SocketAddr,
    /// The files, for what comes over this connection.
    pub(super) vfs: Vfs,
    /// What the client has shown in the handshake.
    pub(super) certificate: Option<Arc<ClientCertificate>>,
    /// Inside TLS.
    secure: bool,
    gauge: Arc<Activity>,
    /// Held until somebody has signed in.
    permit: Mutex<Option<Permit>>,
    failures: AtomicU32,
    /// Too many proofs were refused.
    enough: Notify,
}

impl Connection {
    /// `http` or `https`.
    pub(super) fn protocol(&self) -> &'static str {
        if self.secure { "https" } else { "http" }
    }

    /// Inside TLS.
    pub(super) fn is_secure(&self) -> bool {
        self.secure
    }

    /// Somebody has signed in: the connection counts among those that have not no more.
    pub(super) fn signed_in(&self) {
        let permit = self.permit.lock().take();
        drop(permit);
        self.gauge.signed_in();
    }

    /// A proof was refused.
    pub(super) fn failed(&self) {
        let failures = self.failures.fetch_add(1, Ordering::Relaxed) + 1;
        if failures >= self.settings.spec.max_login_attempts {
            self.enough.notify_one();
        }
    }

    /// Certificates are required since this connection was opened: the client is asked for one on the next.
    fn lacks_certificate(&self) -> bool {
        let required =
            |settings: Arc<Object<Service>>| settings.spec.tls.client_certificates == ClientCertificates::Required;
        self.secure && self.certificate.is_none() && self.service.settings().is_some_and(required)
    }

    fn has_signed_in(&self) -> bool {
        self.permit.lock().is_none()
    }

    /// While it is held the peer waits for us, and is not taken for stalled.
    pub(super) fn work(&self) -> Working {
        self.gauge.work()
    }

    /// While it is held, a peer that has not signed in has no more than a little of what it sends in memory.
    pub(super) fn hold(&self) -> Holding {
        self.gauge.hold()
    }

    /// How HTTP is spoken, by the latest view.
    pub(super) fn spoken(&self) -> HttpSettings {
        let settings = self.service.settings();
        settings.unwrap_or_else(|| self.settings.clone()).spec.http.clone()
    }
}

/// Serves one connection.
pub async fn serve(service: Arc<HttpService>, settings: Arc<Object<Service>>, accepted: Accepted) {
    let Accepted {
        stream,
        peer,
        at,
        permit,
        mut drain,
        ..
    } = accepted;
    let shown = service
        .node
        .authenticator
        .shown_certificate(stream.client_chain(), &service.name);
    let certificate = match shown {
        Ok(certificate) => certificate,
        Err(refused) => {
            let journal = &service.node.journal;
            return service
                .refusals
                .tell(journal, &service.name, peer, &refused.to_string());
        }
    };
    let gauge = Arc::new(Activity::default());
    let grace_at = at + settings.spec.login_grace.0;
    let connection = Arc::new(Connection {
        secure: stream.tls().is_some(),
        vfs: service.node.vfs.for_peer(peer),
        service,
        settings,
        peer,
        certificate,
        gauge: gauge.clone(),
        permit: Mutex::new(Some(permit)),
        failures: AtomicU32::new(0),
        enough: Notify::new(),
    });
    let spec = &connection.settings.spec;
    let builder = builder(spec);
    let handler = connection.clone();
    let answering = service_fn(move |request| handle(handler.clone(), request));
    let serving = builder.serve_connection(TokioIo::new(Counted::new(stream, gauge.clone())), answering);
    let mut serving = std::pin::pin!(serving);
    let idle = spec.idle.non_zero();
    let stall = spec.http.body_idle.0;
    let mut watch = Watch::new(Instant::now());
    let mut ending = false;
    loop {
        let end = tokio::select! {
            ended = serving.as_mut() => {
                if let Err(error) = ended {
                    // What breaks a connection is the peer's affair; refusals were answered.
                    tracing::debug!(%peer, %error, "an HTTP connection broke");
                }
                return;
            }
            () = connection.enough.notified() => true,
            _ = drain.begun(), if !ending => true,
            () = tokio::time::sleep(WATCH_EVERY) => {
                let now = Instant::now();
                match watch.look(&gauge, now, idle, stall) {
                    Verdict::Stalled => {
                        tracing::debug!(%peer, "an HTTP peer moved nothing for too long");
                        return;
                    }
                    // The second time nothing helps any more: its last answer is not even taken.
                    Verdict::Idle if ending => return,
                    Verdict::Idle => true,
                    Verdict::Stays => now >= grace_at && !connection.has_signed_in() || connection.lacks_certificate(),
                }
            }
        };
        if end && !ending {
            serving.as_mut().graceful_shutdown();
            ending = true;
        }
        if end && !connection.has_signed_in() && Instant::now() >= grace_at + WATCH_EVERY {
            // It never said a whole request: there is nothing to end gracefully.
            return;
        }
    }
}

fn builder(spec: &Service) -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    let header = spec.http.header_timeout.0;
    // The answer to a ping is bytes that move: asked earlier, no peer would ever be idle or stalled. It comes once a
    // slow peer has read all that was sent before.
    let silent = spec.idle.max(spec.http.body_idle).0 * 2;
    // Not `pipeline_flush`: with it hyper takes in a whole body, whatever the peer reads.
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(header)
        .max_buf_size(CONNECTION_BUFFER_BYTES);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_header_list_size(u32::try_from(HEAD_BYTES_MAX).unwrap_or(u32::MAX))
        .keep_alive_interval(silent)
        .keep_alive_timeout(silent);
    builder
}

async fn handle(connection: Arc<Connection>, request: Request<Incoming>) -> Result<Response, Infallible> {
    let open = connection.gauge.begin();
    let http = connection.spoken();
    let mut answer = match refused_at_once(&request) {
        Some(answer) => answer,
        None => route(&connection, &http, request).await,
    };
    let headers = answer.headers_mut();
    let fixed = |text| http::HeaderValue::from_static(text);
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, fixed("nosniff"));
    // Pages say less strictly that their own forms tell where they come from.
    headers
        .entry(header::REFERRER_POLICY)
        .or_insert_with(|| fixed("no-referrer"));
    headers.insert(header::SERVER, fixed("Argosy"));
    if connection.secure && !http.hsts.0.is_zero() {
        let value = format!("max-age={}", http.hsts.0.as_secs());
        response::set(&mut answer, header::STRICT_TRANSPORT_SECURITY, &value);
    }
    // A stranger may ask for many pages and take none.
    let held = (!connection.has_signed_in()).then(|| connection.hold());
    Ok(answer.map(|body| open.until_sent(body, held)))
}

/// Requests that two readers could read in two ways, and heads that are too long.
fn refused_at_once(request: &Request<Incoming>) -> Option<Response> {
    let headers = request.headers();
    let old = request.version() <= Version::HTTP_11;
    let both = headers.contains_key(header::TRANSFER_ENCODING) && headers.contains_key(header::CONTENT_LENGTH);
    if old && (both || headers.get_all(header::CONTENT_LENGTH).iter().count() > 1) {
        let detail = "the request says the length of its body twice; say it once";
        let mut answer = response::problem(StatusCode::BAD_REQUEST, "ambiguous-length", detail);
        response::set(&mut answer, header::CONNECTION, "close");
        return Some(answer);
    }
    let lines = headers
        .iter()
        .map(|(name, value)| name.as_str().len() + value.len() + 4);
    if lines.sum::<usize>() > HEAD_BYTES_MAX {
        let detail = format!("the head of the request has more than {HEAD_BYTES_MAX} bytes");
        let status = StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE;
        return Some(response::problem(status, "too-long", &detail));
    }
    let uri = request.uri();
    let target = uri.path_and_query().map_or(0, |target| target.as_str().len());
    if target > HEAD_BYTES_MAX / 2 {
        let detail = "the target of the request is too long";
        return Some(response::problem(StatusCode::URI_TOO_LONG, "too-long", detail));
    }
    None
}

/// To the face that answers. A request's future has room for the largest of them, and is copied whole while the request
/// is handed down: what is asked for less often than files by programs lies in a box of its own.
async fn route(connection: &Arc<Connection>, http: &HttpSettings, request: Request<Incoming>) -> Response {
    if let Some(port) = http.redirect_port.filter(|_| !connection.secure) {
        return redirect(&request, port);
    }
    let path = request.uri().path();
    if path.strip_prefix(files::PREFIX).is_some_and(is_below) {
        // Without the API for programs its requests are still those of the file manager.
        if http.file_api || (http.file_manager && web_session::is_shown(connection, request.headers())) {
            return files::answer(connection, request).await;
        }
    } else if path.strip_prefix(account_api::PREFIX).is_some_and(is_below) {
        if http.file_api || http.webdav || http.file_manager {
            return Box::pin(account_api::api::answer(connection, request)).await;
        }
    } else if http.webdav && path.strip_prefix(dav::PREFIX).is_some_and(is_below) {
        return Box::pin(dav::answer(connection, request)).await;
    } else if http.webdav && request.method() == Method::OPTIONS && matches!(path, "/" | "*") {
        return dav::options();
    } else if http.webdav && request.method().as_str() == "PROPFIND" && path == "/" {
        return Box::pin(dav::top(connection, request)).await;
    } else if http.file_manager {
        return Box::pin(pages::answer(connection, request)).await;
    }
    response::problem(StatusCode::NOT_FOUND, "not-found", "nothing is served under this path")
}

/// Whether what follows a face's prefix is its own.
fn is_below(rest: &str) -> bool {
    rest.is_empty() || rest.starts_with('/')
}

/// To the same place by HTTPS; the method and the body are sent again (308).
fn redirect(request: &Request<Incoming>, port: u16) -> Response {
    let host = request
        .headers()
        .get(header::HOST)
        .and_then(|host| host.to_str().ok())
        .or_else(|| request.uri().authority().map(http::uri::Authority::as_str))
        .and_then(|host| host.parse::<http::uri::Authority>().ok());
    let Some(host) = host.filter(|host| !host.as_str().contains('@')) else {
        let detail = "the request names no host to go on to by HTTPS";
        return response::problem(StatusCode::BAD_REQUEST, "no-host", detail);
    };
    let target = request.uri().path_and_query().map_or("/", |target| target.as_str());
    let port = if port == 443 { String::new() } else { format!(":{port}") };
    let mut answer = response::empty(StatusCode::PERMANENT_REDIRECT);
    response::set(
        &mut answer,
        header::LOCATION,
        &format!("https://{}{port}{target}", host.host()),
    );
    answer
}
