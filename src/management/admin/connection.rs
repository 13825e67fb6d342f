//! Serves one HTTP/1.1 or HTTP/2 connection to the admin API, and closes it when it is idle or the node shuts down.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use argosy_net::Permit;
use argosy_net::http::{LingeringStream, RequestLimiter, RequestPool};
use argosy_util::span;
use axum::Router;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::Instant;
use tower::ServiceExt;

use super::limits;
use super::request::body_drain;
use super::security::authn::Origin;
use super::security::budgets::ConnectionPlace;

/// The request slots of the admin API. They are separate from those of the file services.
static REQUEST_POOL: RequestPool = RequestPool::new();

/// Request extension that becomes true when the node shuts down, so that streaming responses can end.
#[derive(Clone)]
pub struct ShutdownSignal(pub watch::Receiver<bool>);

/// Serves `router` on `stream` until the peer disconnects, no request has been in flight for `idle`, or `stop` becomes
/// true.
///
/// On shutdown, requests in flight get [`limits::DRAIN_DEADLINE`] to complete. `permit` is released when the first
/// request has been authenticated.
pub async fn serve<S>(
    stream: S,
    permit: Option<Permit>,
    router: Router,
    origin: Origin,
    idle: Duration,
    mut stop: watch::Receiver<bool>,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let activity = Arc::new(Activity::default());
    let observed_activity = activity.clone();
    let shutdown = ShutdownSignal(stop.clone());
    let limiter = RequestLimiter::new(&REQUEST_POOL, permit);
    let place = ConnectionPlace::default();

    let service = service_fn(move |mut request: http::Request<Incoming>| {
        // The request counts as in flight until its response body has been sent or dropped.
        let in_flight = activity.start_request();
        request.extensions_mut().insert(origin);
        request.extensions_mut().insert(shutdown.clone());
        request.extensions_mut().insert(limiter.clone());
        request.extensions_mut().insert(place.clone());

        let router = router.clone();
        limiter.clone().serve(request, move |request| async move {
            if let Ok(id) = crate::request::options::request_id(request.headers()) {
                span::record_request_id(&hex::encode(id.0));
            }

            let (request, unread) = body_drain::track(request);
            let Ok(response) = router.oneshot(request).await;
            unread.finish(response).await.map(|body| {
                axum::body::Body::new(body.map_frame(move |frame| {
                    let _guard = &in_flight;
                    frame
                }))
            })
        })
    });

    let builder = builder();
    let connection = builder.serve_connection(TokioIo::new(LingeringStream::new(stream)), service);
    let mut connection = std::pin::pin!(connection);

    let result = tokio::select! {
        result = connection.as_mut() => Some(result),
        () = wait_until_idle(&observed_activity, idle) => None,
        _ = stop.wait_for(|stop| *stop) => None,
    };
    let result = match result {
        Some(result) => Ok(result),
        None => {
            connection.as_mut().graceful_shutdown();
            tokio::time::timeout(limits::DRAIN_DEADLINE, connection).await
        }
    };

    // Connection errors are caused by the peer, and rejected requests already got a response, so debug level is enough.
    if let Ok(Err(error)) = result {
        tracing::debug!(?origin, %error, "admin connection failed");
    }
}

fn builder() -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(limits::HEADER_DEADLINE)
        .max_buf_size(limits::MAX_HEADER_BYTES);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(limits::MAX_STREAMS)
        .max_header_list_size(limits::MAX_HEADER_LIST_BYTES)
        .keep_alive_interval(limits::HEADER_DEADLINE)
        .keep_alive_timeout(limits::HANDSHAKE_DEADLINE);
    builder
}

/// Request counters of one connection. They are polled, so that a request does not have to wake a task.
#[derive(Default)]
struct Activity {
    in_flight: AtomicU64,
    started: AtomicU64,
}

impl Activity {
    fn start_request(self: &Arc<Self>) -> InFlight {
        self.started.fetch_add(1, Ordering::SeqCst);
        self.in_flight.fetch_add(1, Ordering::SeqCst);
        InFlight(self.clone())
    }
}

/// Guard that counts a request as in flight until it is dropped.
struct InFlight(Arc<Activity>);

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.in_flight.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Completes once no request has been in flight for at least `idle`.
async fn wait_until_idle(activity: &Activity, idle: Duration) {
    let mut last_started = None;
    let mut idle_since = Instant::now();
    loop {
        let started = activity.started.load(Ordering::SeqCst);
        if last_started != Some(started) || activity.in_flight.load(Ordering::SeqCst) > 0 {
            last_started = Some(started);
            idle_since = Instant::now();
        } else if idle_since.elapsed() >= idle {
            return;
        }
        tokio::time::sleep(idle / limits::IDLE_CHECKS).await;
    }
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use http_body_util::Empty;
    use tokio::sync::Notify;

    use super::*;

    const IDLE: Duration = Duration::from_millis(300);
    const SLOW_REQUEST: Duration = Duration::from_millis(900);
    /// A timeout that does not expire even on a heavily loaded machine.
    const LONG: Duration = Duration::from_secs(60);

    /// Returns an HTTP/2 client, which replies to pings, and the server task. `slow_started` is notified of each slow
    /// request.
    async fn connect(
        idle: Duration,
        slow_started: Arc<Notify>,
        stop: watch::Receiver<bool>,
    ) -> (
        hyper::client::conn::http2::SendRequest<Empty<bytes::Bytes>>,
        tokio::task::JoinHandle<()>,
    ) {
        let (client_io, server_io) = tokio::io::duplex(64 * 1024);
        let slow = move || {
            slow_started.notify_one();
            async {
                tokio::time::sleep(SLOW_REQUEST).await;
                "slow"
            }
        };
        let router = Router::new()
            .route("/fast", get(async || "fast"))
            .route("/slow", get(slow));
        let server = tokio::spawn(serve(server_io, None, router, Origin::Local { uid: 0 }, idle, stop));
        let (sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(client_io))
            .await
            .unwrap();
        tokio::spawn(connection);
        (sender, server)
    }

    async fn fetch(
        sender: &mut hyper::client::conn::http2::SendRequest<Empty<bytes::Bytes>>,
        path: &str,
    ) -> hyper::Result<String> {
        let request = http::Request::get(format!("http://node{path}"))
            .body(Empty::new())
            .unwrap();
        let response = sender.send_request(request).await?;
        let bytes = response.into_body().collect().await?.to_bytes();
        Ok(String::from_utf8(bytes.to_vec()).unwrap())
    }

    #[tokio::test]
    async fn closes_idle_connection_to_live_peer() {
        let (_stop, stopped) = watch::channel(false);
        // On a busy machine the connection may time out before the request is sent, so one successful attempt is
        // enough.
        for _ in 0..20 {
            let started = Instant::now();
            let (mut sender, server) = connect(IDLE, Arc::default(), stopped.clone()).await;
            let response = fetch(&mut sender, "/fast").await;
            server.await.unwrap();
            assert!(started.elapsed() >= IDLE / 2, "ended after {:?}", started.elapsed());
            assert!(sender.ready().await.is_err());
            if response.is_ok_and(|response| response == "fast") {
                return;
            }
        }
        panic!("no attempt received a response");
    }

    #[tokio::test]
    async fn request_in_flight_keeps_connection_open() {
        let (_stop, stopped) = watch::channel(false);
        // On a busy machine the connection may time out between requests, so one successful attempt is enough.
        for _ in 0..20 {
            let (mut sender, server) = connect(IDLE, Arc::default(), stopped.clone()).await;
            let responses = [fetch(&mut sender, "/slow").await, fetch(&mut sender, "/fast").await];
            server.await.unwrap();
            if let [Ok(slow), Ok(fast)] = responses {
                assert_eq!([slow, fast], ["slow", "fast"]);
                return;
            }
        }
        panic!("the connection was closed during or right after a request in every attempt");
    }

    /// Sends two requests on one HTTP/1.1 connection and returns the raw responses. The first has a body of `length`
    /// bytes that the handler does not read. As with many clients, the body is sent shortly after the headers.
    async fn responses_after_unread_body(length: usize) -> String {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let (_stop, stopped) = watch::channel(false);
        let (client_io, server_io) = tokio::io::duplex(64 * 1024);
        let router = Router::new().route("/", axum::routing::post(async || "unread").get(async || "next"));
        tokio::spawn(serve(server_io, None, router, Origin::Local { uid: 0 }, LONG, stopped));
        let (mut reader, mut writer) = tokio::io::split(client_io);
        let reading = tokio::spawn(async move {
            let mut responses = Vec::new();
            while !responses.ends_with(b"next") && reader.read_buf(&mut responses).await.unwrap() > 0 {}
            String::from_utf8(responses).unwrap()
        });
        let head = format!("POST / HTTP/1.1\r\nhost: n\r\ncontent-length: {length}\r\n\r\n");
        writer.write_all(head.as_bytes()).await.unwrap();
        tokio::time::sleep(IDLE / 6).await;
        // The server may already have closed the connection.
        let _ = writer.write_all(&vec![b'x'; length]).await;
        let _ = writer.write_all(b"GET / HTTP/1.1\r\nhost: n\r\n\r\n").await;
        reading.await.unwrap()
    }

    #[tokio::test]
    async fn drains_unread_body_or_announces_close() {
        let responses = responses_after_unread_body(5).await;
        assert!(
            responses.contains("unread") && responses.ends_with("next"),
            "{responses}"
        );
        let responses = responses_after_unread_body(2 * limits::MAX_BODY_DRAIN_BYTES).await;
        assert!(
            responses.contains("connection: close") && responses.ends_with("unread"),
            "{responses}"
        );
    }

    #[tokio::test]
    async fn ambiguous_framing_gets_one_response_and_closes() {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        for lengths in [
            "content-length: 5\r\ntransfer-encoding: chunked",
            "transfer-encoding: chunked\r\ncontent-length: 5",
            "content-length: 5\r\ncontent-length: 13",
            "transfer-encoding: xchunked",
        ] {
            let (_stop, stopped) = watch::channel(false);
            let (mut client_io, server_io) = tokio::io::duplex(64 * 1024);
            let router = Router::new().route("/", axum::routing::post(async || "one").get(async || "next"));
            tokio::spawn(serve(server_io, None, router, Origin::Local { uid: 0 }, LONG, stopped));
            let next = "GET / HTTP/1.1\r\nhost: n\r\n\r\n";
            let sent = format!("POST / HTTP/1.1\r\nhost: n\r\n{lengths}\r\n\r\n3\r\nabc\r\n0\r\n\r\n{next}");
            client_io.write_all(sent.as_bytes()).await.unwrap();
            let mut responses = Vec::new();
            // The read completes only if the server closes the connection.
            let reading = tokio::time::timeout(LONG / 2, client_io.read_to_end(&mut responses)).await;
            let responses = String::from_utf8(responses).unwrap();
            assert!(reading.is_ok(), "{lengths}: {responses}");
            assert_eq!(responses.matches("HTTP/1.1 ").count(), 1, "{lengths}: {responses}");
            assert!(!responses.ends_with("next"), "{lengths}: {responses}");
        }
    }

    #[tokio::test]
    async fn shutdown_lets_requests_in_flight_complete() {
        let (stop, stopped) = watch::channel(false);
        let slow_started = Arc::new(Notify::new());
        let (mut sender, server) = connect(LONG, slow_started.clone(), stopped).await;
        let pending = tokio::spawn(async move { fetch(&mut sender, "/slow").await });
        slow_started.notified().await;
        stop.send_replace(true);
        assert_eq!(pending.await.unwrap().unwrap(), "slow");
        server.await.unwrap();
    }
}
