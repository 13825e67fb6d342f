//! The endpoints of a bucket, and one HTTP exchange with one of them.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use argosy_model::clock::{Clock, UnixMillis};
use argosy_net::outbound::PooledClient;
use futures_util::TryStreamExt;
use http::{Method, StatusCode};
use jiff::fmt::rfc2822::DateTimeParser;
use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpService};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::limits::{FAILOVER_TIMEOUT, MAX_RESPONSE_BYTES, MIN_SEND_BYTES_PER_SECOND, RESPONSE_TIMEOUT};
use super::request::RawResponse;

/// Receives the operation, the result and the duration of each attempt of a request.
pub type RequestObserver = Arc<dyn Fn(&'static str, &'static str, Duration) + Send + Sync>;

/// One server of a bucket.
pub struct Endpoint {
    /// The URL of the bucket.
    pub url: String,
    /// The scheme, host and port.
    pub origin: String,
    pub pool: PooledClient,
    /// Set if its latest request has failed.
    pub failed_at: Mutex<Option<Instant>>,
    /// When it last sent anything but a server error.
    pub responded_at: Mutex<Instant>,
    /// Held by the one task that checks whether it works.
    pub ping: tokio::sync::Mutex<()>,
    /// How far its clock is ahead of cluster time in milliseconds, as far as the dates of its responses prove that.
    clock_offset: Mutex<i64>,
}

impl Endpoint {
    pub fn new(url: &reqwest::Url, pool: PooledClient) -> Self {
        Self {
            url: url.as_str().trim_end_matches('/').to_owned(),
            origin: url.origin().ascii_serialization(),
            pool,
            failed_at: Mutex::default(),
            responded_at: Mutex::new(Instant::now()),
            ping: tokio::sync::Mutex::default(),
            clock_offset: Mutex::default(),
        }
    }

    pub fn has_failed(&self) -> bool {
        self.failed_at.lock().is_some()
    }

    /// Returns how far its clock is ahead of cluster time in milliseconds, if it is too far off for claims.
    pub fn clock_skew(&self) -> Option<i64> {
        let offset = *self.clock_offset.lock();
        (Duration::from_millis(offset.unsigned_abs()) > argosy_claims::MAX_CLOCK_SKEW).then_some(offset)
    }

    /// Moves the estimate of the clock's offset just far enough to explain `date`, which is in whole seconds. A slow
    /// exchange therefore neither causes nor hides a skew.
    fn note_date(&self, date: UnixMillis, exchange: Range<UnixMillis>) {
        let lowest = date.0 - exchange.end.0;
        let highest = date.0 + 1000 - exchange.start.0;
        let mut offset = self.clock_offset.lock();
        *offset = (*offset).min(highest).max(lowest);
    }
}

/// The connections to one bucket.
pub struct Transport {
    pub preferred: Endpoint,
    pub fallbacks: Vec<Endpoint>,
    pub observer: RequestObserver,
    /// The cluster time.
    pub clock: Clock,
    /// The date of the latest response, and when that arrived.
    pub date: Mutex<Option<(UnixMillis, Instant)>>,
    /// When a request last used up its time, unless one has succeeded since.
    pub gave_up_at: Mutex<Option<Instant>>,
}

impl Transport {
    pub fn endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        std::iter::once(&self.preferred).chain(&self.fallbacks)
    }

    /// Returns the first endpoint that has not failed, or else the one that has failed least recently.
    pub fn current(&self) -> &Endpoint {
        self.endpoints()
            .min_by_key(|endpoint| *endpoint.failed_at.lock())
            .unwrap_or(&self.preferred)
    }

    pub fn can_fail_over(&self) -> bool {
        self.endpoints().filter(|endpoint| !endpoint.has_failed()).count() > 1
    }

    /// Returns whether the latest request to each endpoint has failed.
    pub fn is_down(&self) -> bool {
        self.current().has_failed()
    }

    /// Returns a lower bound of the time on the store's clock, whatever this node's clock says. It is about a second behind.
    pub fn store_time(&self) -> UnixMillis {
        self.date.lock().map_or_else(
            || Clock::system().now(),
            |(date, received_at)| date + received_at.elapsed(),
        )
    }

    /// Sends a request once and reads the whole response, so that a connection that breaks in a body is retried like any
    /// other. `limit` is the time allowed for the head, after that for sending, and for each piece of the body.
    /// The body is cut off after `wanted_bytes`.
    pub async fn exchange(
        &self,
        endpoint: &Endpoint,
        request: HttpRequest,
        limit: Duration,
        wanted_bytes: usize,
    ) -> Result<(StatusCode, RawResponse), HttpError> {
        let sending = Duration::from_secs((request.body().content_length() / MIN_SEND_BYTES_PER_SECOND) as u64);
        let is_head = request.method() == Method::HEAD;
        let sent_at = self.clock.now();

        let start = async {
            // The rest of an abandoned write must not arrive when a link returns, and replace a newer file.
            let send_timeout = if self.fallbacks.is_empty() {
                RESPONSE_TIMEOUT
            } else {
                FAILOVER_TIMEOUT
            };
            let client = endpoint.pool.client_for(&endpoint.url, send_timeout).await;
            let client = client.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))?;
            client.call(request).await
        };

        let (head, body) = timeout(limit + sending, start)
            .await
            .map_err(|_| timed_out())??
            .into_parts();
        let mut response = RawResponse {
            headers: head.headers,
            ..RawResponse::default()
        };

        if let Ok(date) = DateTimeParser::new().parse_timestamp(response.header("date")) {
            let date = UnixMillis(date.as_millisecond());
            *self.date.lock() = Some((date, Instant::now()));
            endpoint.note_date(date, sent_at..self.clock.now());
        }

        let length = response.header("content-length").parse().ok();
        let mut content = Vec::with_capacity(
            length
                .filter(|length| !is_head && *length <= MAX_RESPONSE_BYTES)
                .map_or(0, |length| wanted_bytes.min(length)),
        );

        let mut body = body.bytes_stream();
        while content.len() <= wanted_bytes {
            if !head.status.is_server_error() {
                *endpoint.responded_at.lock() = Instant::now();
            }

            let piece = timeout(limit, body.try_next()).await.map_err(|_| timed_out())?;
            let Some(piece) = piece.map_err(|error| HttpError::new(HttpErrorKind::Interrupted, error))? else {
                break;
            };
            if content.len() + piece.len() > MAX_RESPONSE_BYTES {
                let error = io::Error::other("the response is too large");
                return Err(HttpError::new(HttpErrorKind::Decode, error));
            }
            content.extend_from_slice(&piece);
        }

        content.truncate(wanted_bytes);
        response.body = content.into();
        Ok((head.status, response))
    }
}

pub fn timed_out() -> HttpError {
    HttpError::new(HttpErrorKind::Timeout, io::Error::from(ErrorKind::TimedOut))
}
