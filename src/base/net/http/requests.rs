//! Limits the memory that HTTP requests in progress can use, per request, per connection and per node.
//!
//! HTTP/2 lets a client start a hundred requests on each connection with very few bytes. Every connection may have
//! [`RESERVED_REQUESTS`] in progress, and further ones take slots from a pool. Authenticated and unauthenticated
//! connections have separate slots, so that clients without credentials cannot use up those of the others. A site,
//! or after a login a user, gets another slot only while it holds no more than remain free, so that it cannot take all.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use argosy_util::span;
use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, Version, header};
use hyper::body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tracing::{Instrument, Span};

use crate::Permit;
use crate::limits::{MAX_HEADER_FIELDS, MAX_SHARED_REQUESTS, RESERVED_REQUESTS, TRAILER_SLOTS};

/// The request slots that a set of connections share.
#[derive(Debug, Default)]
pub struct RequestPool(Mutex<PoolState>);

#[derive(Debug, Default)]
struct PoolState {
    used: Slots,
    /// The number of slots of both types that each holder has.
    by_holder: BTreeMap<Holder, usize>,
}

/// Whom the slots of a connection are counted for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Holder {
    Site(IpAddr),
    User(Arc<str>),
}

impl RequestPool {
    /// Creates a pool with all slots free.
    pub const fn new() -> Self {
        Self(Mutex::new(PoolState {
            used: Slots {
                unauthenticated: 0,
                authenticated: 0,
            },
            by_holder: BTreeMap::new(),
        }))
    }
}

/// Numbers of shared slots in use.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
struct Slots {
    unauthenticated: usize,
    authenticated: usize,
}

impl Slots {
    fn total(self) -> usize {
        self.unauthenticated + self.authenticated
    }
}

/// The requests in progress on one connection.
#[derive(Debug, Default)]
struct Usage {
    holder: Option<Holder>,
    is_authenticated: bool,
    requests: usize,
    /// The number of those requests that can have HTTP/2 trailers.
    with_trailers: usize,
}

impl Usage {
    fn shared_slots(&self) -> Slots {
        let mut slots = Slots::default();
        if self.is_authenticated {
            slots.authenticated = self.requests.saturating_sub(RESERVED_REQUESTS);
        } else {
            let needed = self.requests + self.with_trailers * TRAILER_SLOTS;
            slots.unauthenticated = needed.saturating_sub(RESERVED_REQUESTS);
        }
        slots
    }
}

/// Admits the requests of one HTTP connection, and holds its permit until a request has been authenticated.
#[derive(Debug)]
pub struct RequestLimiter {
    pool: &'static RequestPool,
    usage: Mutex<Usage>,
    permit: Mutex<Option<Permit>>,
}

impl RequestLimiter {
    /// Creates the limiter of an unauthenticated connection. `permit` is `None` if no listener accepted it.
    pub fn new(pool: &'static RequestPool, permit: Option<Permit>) -> Arc<Self> {
        Arc::new(Self {
            pool,
            usage: Mutex::new(Usage {
                holder: permit.as_ref().map(|permit| Holder::Site(permit.site)),
                ..Usage::default()
            }),
            permit: Mutex::new(permit),
        })
    }

    /// Marks the connection as authenticated. It then no longer counts as an unauthenticated connection, and cannot be
    /// evicted.
    pub fn set_authenticated(&self, user: &dyn std::fmt::Display) {
        if !self.is_authenticated() {
            self.update(|usage| {
                usage.is_authenticated = true;
                usage.holder = Some(Holder::User(user.to_string().into()));
            });
            let permit = self.permit.lock().take();
            drop(permit);
        }
    }

    /// Returns `true` if a request on this connection has been authenticated.
    pub fn is_authenticated(&self) -> bool {
        self.usage.lock().is_authenticated
    }

    /// Passes `request` to `handler`, or responds with 431 if it has too many header fields, or 503 if no slot is free.
    /// Removes the body from the response to HEAD, which hyper does only for HTTP/1.1.
    ///
    /// A rejected request is freed before this returns, not when the future is first polled. The extensions of an HTTP/2
    /// request with a body hold its slot, for a task that reads the body after the response.
    pub fn serve<I, B, H, F>(
        self: Arc<Self>,
        request: Request<I>,
        handler: H,
    ) -> impl Future<Output = Result<Response<ResponseBody<B>>, Infallible>>
    where
        I: Body,
        B: Body,
        H: FnOnce(Request<I>) -> F,
        F: Future<Output = Response<B>>,
    {
        let is_head = request.method() == Method::HEAD;
        let is_http2 = request.version() == Version::HTTP_2;

        let slot = if request.headers().len() > MAX_HEADER_FIELDS {
            Err(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE)
        } else {
            self.reserve(is_http2 && !request.body().is_end_stream())
                .ok_or(StatusCode::SERVICE_UNAVAILABLE)
        };
        let admitted = slot.map(move |slot| (slot, request));

        async move {
            let (slot, mut request) = match admitted {
                Ok((slot, request)) => (Arc::new(slot), request),
                Err(status) => return Ok(rejection(status)),
            };
            if slot.with_trailers {
                request.extensions_mut().insert(slot.clone());
            }

            let (mut head, body) = handler(request).await.into_parts();
            if is_head && let Some(length @ 1..) = body.size_hint().exact() {
                head.headers.entry(header::CONTENT_LENGTH).or_insert(length.into());
            }

            let body = ResponseBody {
                body: (!is_head).then_some(body),
                slot: is_http2.then_some(slot),
                span: Span::current(),
            };
            Ok(Response::from_parts(head, body))
        }
        .instrument(span::request())
    }

    fn reserve(self: Arc<Self>, with_trailers: bool) -> Option<RequestSlot> {
        let has_room = self.update(|usage| {
            usage.requests += 1;
            usage.with_trailers += usize::from(with_trailers);
        });
        let slot = RequestSlot {
            limiter: self,
            with_trailers,
        };
        has_room.then_some(slot)
    }

    /// Applies `change` and adjusts the pool. Returns `false` if that took more slots than the holder may have.
    fn update(&self, change: impl FnOnce(&mut Usage)) -> bool {
        let mut usage = self.usage.lock();
        let before = usage.shared_slots();
        let previous_holder = usage.holder.clone();
        change(&mut usage);
        let after = usage.shared_slots();
        if before == after {
            return true;
        }

        let mut pool = self.pool.0.lock();
        let PoolState { used, by_holder } = &mut *pool;
        used.unauthenticated = used.unauthenticated + after.unauthenticated - before.unauthenticated;
        used.authenticated = used.authenticated + after.authenticated - before.authenticated;

        let mut adjust = |holder: Holder, change: isize| {
            let held = by_holder
                .remove(&holder)
                .unwrap_or_default()
                .saturating_add_signed(change);
            by_holder.extend((held > 0).then_some((holder, held)));
            held
        };

        if let Some(holder) = previous_holder {
            adjust(holder, -before.total().cast_signed());
        }
        let held = usage
            .holder
            .clone()
            .map_or(0, |holder| adjust(holder, after.total().cast_signed()));
        if usage.is_authenticated {
            return used.authenticated + held <= MAX_SHARED_REQUESTS;
        }

        // A login moves the connection's requests to the authenticated slots even if none is free, so those in use
        // count here too.
        used.total() + held <= MAX_SHARED_REQUESTS
    }
}

/// Builds a response without a body, because a body would stay in memory for as long as the client does not read it.
fn rejection<B>(status: StatusCode) -> Response<ResponseBody<B>> {
    let mut response = Response::new(ResponseBody {
        body: None,
        slot: None,
        span: Span::none(),
    });
    *response.status_mut() = status;
    if status == StatusCode::SERVICE_UNAVAILABLE {
        let delay = HeaderValue::from_static("1");
        response.headers_mut().insert(header::RETRY_AFTER, delay);
    }
    response
}

/// Counts a request as in progress until dropped.
#[derive(Debug)]
struct RequestSlot {
    limiter: Arc<RequestLimiter>,
    with_trailers: bool,
}

impl Drop for RequestSlot {
    fn drop(&mut self) {
        self.limiter.update(|usage| {
            usage.requests -= 1;
            usage.with_trailers -= usize::from(self.with_trailers);
        });
    }
}

/// A response body that keeps the slot of an HTTP/2 request until all its data has been sent.
#[derive(Debug)]
pub struct ResponseBody<B> {
    body: Option<B>,
    slot: Option<Arc<RequestSlot>>,
    /// The span of the request, which hyper has left by the time it reads the body.
    span: Span,
}

/// A chunk of a response. hyper drops the body once the last chunk is queued, but the chunk waits for flow control.
struct Chunk {
    data: Bytes,
    _slot: Arc<RequestSlot>,
}

impl AsRef<[u8]> for Chunk {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for ResponseBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let Self {
            body: Some(body), span, ..
        } = &mut *self
        else {
            return Poll::Ready(None);
        };
        let frame = ready!(span.in_scope(|| Pin::new(body).poll_frame(context)));
        let attach_slot = |data| match self.slot.clone() {
            Some(slot) => Bytes::from_owner(Chunk { data, _slot: slot }),
            None => data,
        };
        Poll::Ready(frame.map(|frame| frame.map(|frame| frame.map_data(attach_slot))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or(SizeHint::with_exact(0), Body::size_hint)
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::{BodyExt, Full};

    use super::*;

    type TestResponse = Response<ResponseBody<Full<Bytes>>>;

    fn request(method: Method, fields: usize, body: &'static str) -> Request<Full<Bytes>> {
        let builder = Request::builder().version(Version::HTTP_2).method(method);
        let builder = (0..fields).fold(builder, |builder, _| builder.header("a", ""));
        builder.body(Full::from(body)).unwrap()
    }

    async fn send(limiter: &Arc<RequestLimiter>, request: Request<Full<Bytes>>) -> TestResponse {
        let handler = |_| std::future::ready(Response::new(Full::<Bytes>::from("text")));
        limiter.clone().serve(request, handler).await.unwrap()
    }

    /// Sends requests until one is rejected, and returns the unread responses to the others.
    async fn fill(limiter: &Arc<RequestLimiter>, body: &'static str) -> Vec<TestResponse> {
        let mut responses = Vec::new();
        for _ in 0..10_000 {
            match send(limiter, request(Method::PUT, 0, body)).await {
                response if response.status() == StatusCode::SERVICE_UNAVAILABLE => break,
                response => responses.push(response),
            }
        }
        responses
    }

    #[tokio::test]
    async fn exhausted_pool_leaves_reserved_requests_and_authenticated_slots() {
        static POOL: RequestPool = RequestPool::new();
        let [flood, other, signed_in] = [(); 3].map(|()| RequestLimiter::new(&POOL, None));
        let available = RESERVED_REQUESTS + MAX_SHARED_REQUESTS;
        assert_eq!(fill(&flood, "body").await.len(), available / (1 + TRAILER_SLOTS));
        let unread = fill(&flood, "").await;
        assert_eq!(unread.len(), available);
        assert_eq!(fill(&other, "").await.len(), RESERVED_REQUESTS);
        assert_eq!(fill(&other, "body").await.len(), 1);
        signed_in.set_authenticated(&"alice");
        let expected = RESERVED_REQUESTS + MAX_SHARED_REQUESTS / 2;
        assert_eq!(fill(&signed_in, "body").await.len(), expected);
        // A login moves the connection's requests to the other slots.
        flood.set_authenticated(&"mallory");
        assert_eq!(fill(&signed_in, "").await.len(), RESERVED_REQUESTS);
        assert_eq!(fill(&other, "").await.len(), RESERVED_REQUESTS);
        drop(unread);
        assert_eq!(POOL.0.lock().used, Slots::default());
    }

    #[tokio::test]
    async fn one_site_or_user_cannot_exhaust_the_pool() {
        static POOL: RequestPool = RequestPool::new();
        let connect = |host: u8, user: Option<&str>| {
            let limiter = RequestLimiter::new(&POOL, None);
            limiter.usage.lock().holder = Some(Holder::Site(IpAddr::from([192, 0, 2, host])));
            user.inspect(|user| limiter.set_authenticated(user));
            limiter
        };
        let mut unread = Vec::new();
        for host in 1..20 {
            unread.push(fill(&connect(host, Some("mallory")), "").await);
            unread.push(fill(&connect(1, None), "").await);
        }
        for (host, user) in [(2, None), (1, Some("alice"))] {
            let admitted = fill(&connect(host, user), "").await.len();
            assert!(admitted >= MAX_SHARED_REQUESTS / 8, "{admitted}");
        }
        drop(unread);
        assert!(POOL.0.lock().by_holder.is_empty());
    }

    #[tokio::test]
    async fn queued_chunk_keeps_its_slot() {
        static POOL: RequestPool = RequestPool::new();
        let limiter = RequestLimiter::new(&POOL, None);
        let mut body = send(&limiter, request(Method::GET, 0, "")).await.into_body();
        let chunk = body.frame().await;
        drop(body);
        assert_eq!(limiter.usage.lock().requests, 1);
        drop(chunk);
        assert_eq!(limiter.usage.lock().requests, 0);
    }

    #[tokio::test]
    async fn limits_header_fields_and_removes_body_for_head() {
        static POOL: RequestPool = RequestPool::new();
        let limiter = RequestLimiter::new(&POOL, None);
        let response = send(&limiter, request(Method::GET, MAX_HEADER_FIELDS + 1, "")).await;
        assert_eq!(response.status(), StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE);
        let response = send(&limiter, request(Method::HEAD, MAX_HEADER_FIELDS, "")).await;
        assert_eq!(response.headers()[header::CONTENT_LENGTH], "4");
        assert!(response.body().is_end_stream());
    }
}
