//! One connection to the admin API: HTTP/1.1 or HTTP/2, ended when nothing was asked on it for long, or when the node
//! stops.
//!
//! Accepting connections and counting them is left to `serve`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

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

/// Turns true when the node stops; an extension of every request, for answers that would not end by themselves.
#[derive(Clone)]
pub struct Stopping(pub watch::Receiver<bool>);

/// Serves `router` on `stream` until the peer ends, nothing was in flight for `idle`, or `stop` turns true. What is
/// in flight at a stop has [`limits::DRAIN_DEADLINE`] to end.
pub async fn serve<S>(stream: S, router: Router, origin: Origin, idle: Duration, mut stop: watch::Receiver<bool>)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let activity = Arc::new(Activity::default());
    let seen = activity.clone();
    let stopping = Stopping(stop.clone());
    let service = service_fn(move |request: http::Request<Incoming>| {
        // Held from here until the body was sent or given up.
        let flight = activity.begin();
        let (mut request, unread) = body_drain::lend(request);
        request.extensions_mut().insert(origin);
        request.extensions_mut().insert(stopping.clone());
        let answer = router.clone().oneshot(request);
        async move {
            let answer = unread.settle(answer.await?).await;
            Ok::<_, std::convert::Infallible>(answer.map(|body| {
                axum::body::Body::new(body.map_frame(move |frame| {
                    let _held = &flight;
                    frame
                }))
            }))
        }
    });
    let builder = builder();
    let connection = builder.serve_connection(TokioIo::new(stream), service);
    let mut connection = std::pin::pin!(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => Some(ended),
        () = nothing_asked(&seen, idle) => None,
        _ = stop.wait_for(|stop| *stop) => None,
    };
    let ended = match ended {
        Some(ended) => Ok(ended),
        None => {
            connection.as_mut().graceful_shutdown();
            tokio::time::timeout(limits::DRAIN_DEADLINE, connection).await
        }
    };
    // What breaks a connection is the peer's affair; refusals were answered.
    if let Ok(Err(error)) = ended {
        tracing::debug!(%origin, %error, "an admin connection broke");
    }
}

fn builder() -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(limits::HEADER_DEADLINE)
        .max_buf_size(limits::HEADER_BYTES_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(limits::STREAMS_MAX)
        .max_header_list_size(u32::try_from(limits::HEADER_BYTES_MAX).unwrap_or(u32::MAX))
        .keep_alive_interval(limits::HEADER_DEADLINE)
        .keep_alive_timeout(limits::HANDSHAKE_DEADLINE);
    builder
}

/// What is in flight on one connection: how many requests now, and how many ever began. Looked at now and then, so
/// that a request wakes nobody.
#[derive(Default)]
struct Activity {
    open: AtomicU64,
    begun: AtomicU64,
}

impl Activity {
    fn begin(self: &Arc<Self>) -> InFlight {
        self.begun.fetch_add(1, Ordering::SeqCst);
        self.open.fetch_add(1, Ordering::SeqCst);
        InFlight(self.clone())
    }
}

/// A request in flight; ends when it is dropped.
struct InFlight(Arc<Activity>);

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.open.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Resolves once nothing was in flight for `idle` without a break, or a little longer.
async fn nothing_asked(seen: &Activity, idle: Duration) {
    let (mut before, mut since) = (None, Instant::now());
    loop {
        let begun = seen.begun.load(Ordering::SeqCst);
        if before != Some(begun) || seen.open.load(Ordering::SeqCst) > 0 {
            (before, since) = (Some(begun), Instant::now());
        } else if since.elapsed() >= idle {
            return;
        }
        tokio::time::sleep(idle / limits::IDLE_LOOKS).await;
    }
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use http_body_util::Empty;
    use tokio::sync::Notify;

    use super::*;

    const IDLE: Duration = Duration::from_millis(300);
    const WORK: Duration = Duration::from_millis(900);
    /// Longer than any machine holds up a test.
    const LONG: Duration = Duration::from_secs(60);

    /// Two sides of a connection; the client's half answers pings as any client does. `working` hears of each slow request.
    async fn connected(
        idle: Duration,
        working: Arc<Notify>,
        stop: watch::Receiver<bool>,
    ) -> (
        hyper::client::conn::http2::SendRequest<Empty<bytes::Bytes>>,
        tokio::task::JoinHandle<()>,
    ) {
        let (here, there) = tokio::io::duplex(64 * 1024);
        let slow = move || {
            working.notify_one();
            async {
                tokio::time::sleep(WORK).await;
                "slow"
            }
        };
        let router = Router::new()
            .route("/fast", get(async || "fast"))
            .route("/slow", get(slow));
        let served = tokio::spawn(serve(there, router, Origin::Local, idle, stop));
        let (sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(here))
            .await
            .unwrap();
        tokio::spawn(connection);
        (sender, served)
    }

    async fn ask(
        sender: &mut hyper::client::conn::http2::SendRequest<Empty<bytes::Bytes>>,
        path: &str,
    ) -> hyper::Result<String> {
        let request = http::Request::get(format!("http://node{path}"))
            .body(Empty::new())
            .unwrap();
        let answer = sender.send_request(request).await?;
        let bytes = answer.into_body().collect().await?.to_bytes();
        Ok(String::from_utf8(bytes.to_vec()).unwrap())
    }

    #[tokio::test]
    async fn a_connection_on_which_nothing_is_asked_is_ended_though_its_peer_lives() {
        let (_stop, stopped) = watch::channel(false);
        // Nothing is asked either while a busy machine does not come to it: once is enough.
        for _ in 0..20 {
            let begun = Instant::now();
            let (mut sender, served) = connected(IDLE, Arc::default(), stopped.clone()).await;
            let answer = ask(&mut sender, "/fast").await;
            served.await.unwrap();
            assert!(begun.elapsed() >= IDLE / 2, "ended after {:?}", begun.elapsed());
            assert!(sender.ready().await.is_err());
            if answer.is_ok_and(|answer| answer == "fast") {
                return;
            }
        }
        panic!("nothing is answered");
    }

    #[tokio::test]
    async fn a_request_in_flight_holds_its_connection() {
        let (_stop, stopped) = watch::channel(false);
        // As above.
        for _ in 0..20 {
            let (mut sender, served) = connected(IDLE, Arc::default(), stopped.clone()).await;
            let answers = [ask(&mut sender, "/slow").await, ask(&mut sender, "/fast").await];
            served.await.unwrap();
            if let [Ok(slow), Ok(fast)] = answers {
                assert_eq!([slow, fast], ["slow", "fast"]);
                return;
            }
        }
        panic!("the connection ends in a request or right after it");
    }

    /// What is answered on one HTTP/1.1 connection to a request whose body, of so many bytes, nobody reads, and to
    /// another one after it. The body comes a moment after the head, as many clients send it.
    async fn after_an_unread_body(length: usize) -> String {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        let (_stop, stopped) = watch::channel(false);
        let (here, there) = tokio::io::duplex(64 * 1024);
        let router = Router::new().route("/", axum::routing::post(async || "unread").get(async || "next"));
        tokio::spawn(serve(there, router, Origin::Local, LONG, stopped));
        let (mut from, mut to) = tokio::io::split(here);
        let reading = tokio::spawn(async move {
            let mut answers = Vec::new();
            while !answers.ends_with(b"next") && from.read_buf(&mut answers).await.unwrap() > 0 {}
            String::from_utf8(answers).unwrap()
        });
        let head = format!("POST / HTTP/1.1\r\nhost: n\r\ncontent-length: {length}\r\n\r\n");
        to.write_all(head.as_bytes()).await.unwrap();
        tokio::time::sleep(IDLE / 6).await;
        // The server may have ended the connection by then.
        let _ = to.write_all(&vec![b'x'; length]).await;
        let _ = to.write_all(b"GET / HTTP/1.1\r\nhost: n\r\n\r\n").await;
        reading.await.unwrap()
    }

    #[tokio::test]
    async fn a_refusal_that_leaves_the_body_unread_keeps_the_connection_or_says_that_it_ends() {
        let answers = after_an_unread_body(5).await;
        assert!(answers.contains("unread") && answers.ends_with("next"), "{answers}");
        let answers = after_an_unread_body(2 * limits::UNREAD_BYTES_MAX).await;
        assert!(
            answers.contains("connection: close") && answers.ends_with("unread"),
            "{answers}"
        );
    }

    #[tokio::test]
    async fn a_request_that_can_be_read_in_two_ways_has_one_answer_and_ends_its_connection() {
        use tokio::io::{AsyncReadExt, AsyncWriteExt};
        for lengths in [
            "content-length: 5\r\ntransfer-encoding: chunked",
            "transfer-encoding: chunked\r\ncontent-length: 5",
            "content-length: 5\r\ncontent-length: 13",
            "transfer-encoding: xchunked",
        ] {
            let (_stop, stopped) = watch::channel(false);
            let (mut here, there) = tokio::io::duplex(64 * 1024);
            let router = Router::new().route("/", axum::routing::post(async || "one").get(async || "next"));
            tokio::spawn(serve(there, router, Origin::Local, LONG, stopped));
            let next = "GET / HTTP/1.1\r\nhost: n\r\n\r\n";
            let sent = format!("POST / HTTP/1.1\r\nhost: n\r\n{lengths}\r\n\r\n3\r\nabc\r\n0\r\n\r\n{next}");
            here.write_all(sent.as_bytes()).await.unwrap();
            let mut answers = Vec::new();
            // It ends by itself, or the test does not.
            let reading = tokio::time::timeout(LONG / 2, here.read_to_end(&mut answers)).await;
            let answers = String::from_utf8(answers).unwrap();
            assert!(reading.is_ok(), "{lengths}: {answers}");
            assert_eq!(answers.matches("HTTP/1.1 ").count(), 1, "{lengths}: {answers}");
            assert!(!answers.ends_with("next"), "{lengths}: {answers}");
        }
    }

    #[tokio::test]
    async fn a_stop_lets_what_is_in_flight_end() {
        let (stop, stopped) = watch::channel(false);
        let working = Arc::new(Notify::new());
        let (mut sender, served) = connected(LONG, working.clone(), stopped).await;
        let asked = tokio::spawn(async move { ask(&mut sender, "/slow").await });
        working.notified().await;
        stop.send_replace(true);
        assert_eq!(asked.await.unwrap().unwrap(), "slow");
        served.await.unwrap();
    }
}
