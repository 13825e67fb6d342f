//! Metrics and rate-limited journal events for connections that are rejected before a protocol sees them.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use argosy_events::metrics::{CounterVec, Metrics};
use argosy_events::{Event, Journal, ReasonCode};
use argosy_model::catalog::ObjectId;
use argosy_model::ids::Name;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::limits::{MAX_LINGERING_CONNECTIONS, MAX_RECORD_BURST, MAX_RECORDS_PER_SECOND};
use super::permit::ConnectionLimitError;
use super::proxy::ProxyError;

/// The reason why a connection was rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RejectReason {
    /// The service currently accepts no connections, for the given reason.
    Unavailable(String),
    /// A connection limit has been reached.
    Limit(ConnectionLimitError),
    /// The connection had not logged in and was closed to make room for another one.
    Evicted,
    /// The address is outside the service's allowed networks.
    AddressNotAllowed(IpAddr),
    /// The address is banned. The text names the ban and its expiry.
    Banned(String),
    /// The PROXY header is missing, invalid or untrusted.
    Proxy(ProxyError),
    /// TLS could not be established, for the given reason.
    Tls(String),
}

impl RejectReason {
    /// Returns the value of the `reason` label in metrics.
    pub fn label(&self) -> &'static str {
        match self {
            Self::Unavailable(_) => "unready",
            Self::Limit(ConnectionLimitError::Unauthenticated(_)) => "unauthenticated",
            Self::Limit(ConnectionLimitError::QueueFull) => "queue-full",
            Self::Evicted => "evicted",
            Self::Limit(
                ConnectionLimitError::UnauthenticatedPerAddress(..) | ConnectionLimitError::UnauthenticatedPerSite(..),
            ) => "unauthenticated-per-address",
            Self::Limit(ConnectionLimitError::PerAddress(..)) => "connections-per-address",
            Self::Limit(ConnectionLimitError::Total(_)) => "connections",
            Self::AddressNotAllowed(_) => "source",
            Self::Banned(_) => "banned",
            Self::Proxy(_) => "proxy",
            Self::Tls(_) => "tls",
        }
    }

    fn code(&self) -> ReasonCode {
        match self {
            Self::Unavailable(_) => ReasonCode::Unavailable,
            Self::Limit(_) | Self::Evicted => ReasonCode::Limit,
            Self::AddressNotAllowed(_) => ReasonCode::NetworkNotAllowed,
            Self::Banned(_) => ReasonCode::Banned,
            Self::Proxy(_) => ReasonCode::ProtocolError,
            Self::Tls(_) => ReasonCode::HandshakeFailed,
        }
    }
}

impl std::fmt::Display for RejectReason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Unavailable(reason) | Self::Banned(reason) => f.write_str(reason),
            Self::Limit(error) => error.fmt(f),
            Self::Evicted => f.write_str("evicted before login, because there are too many connections"),
            Self::AddressNotAllowed(address) => write!(f, "the service does not allow connections from {address}"),
            Self::Proxy(error) => error.fmt(f),
            Self::Tls(reason) => write!(f, "failed to establish TLS: {reason}"),
        }
    }
}

/// Connection counters shared by all listeners of a node.
#[derive(Debug)]
pub struct ListenerCounters {
    pub(super) accepted: CounterVec<1>,
    pub(super) rejected: CounterVec<2>,
    pub(super) probes: CounterVec<1>,
    pub(super) proxy_errors: CounterVec<1>,
}

impl ListenerCounters {
    /// Registers the counters in `metrics`.
    pub fn new(metrics: &Metrics) -> Self {
        Self {
            accepted: metrics.counter_vec(
                "argosy_listener_accepted_total",
                "Connections passed to a protocol handler.",
                ["service"],
            ),
            rejected: metrics.counter_vec(
                "argosy_listener_rejected_total",
                "Connections rejected before they reached a protocol handler, or evicted before login.",
                ["reason", "service"],
            ),
            probes: metrics.counter_vec(
                "argosy_listener_probes_total",
                "Connections that the peer closed without sending data, such as the TCP checks of a load balancer.",
                ["service"],
            ),
            proxy_errors: metrics.counter_vec(
                "argosy_listener_proxy_errors_total",
                "PROXY protocol headers that were missing, invalid or sent from an untrusted address.",
                ["kind"],
            ),
        }
    }
}

impl Default for ListenerCounters {
    /// Creates counters that are not exported.
    fn default() -> Self {
        Self::new(&Metrics::default())
    }
}

/// Counts the accepted and rejected connections of one listener, and records rejections in the journal.
#[derive(Debug)]
pub(super) struct ConnectionRecorder {
    service: Name,
    gateway: Option<Name>,
    journal: Journal,
    counters: Arc<ListenerCounters>,
    limiter: LogLimiter,
    /// Limits the connections that linger after a rejection or an eviction so that the client can read the reason.
    pub(super) linger_permits: Arc<Semaphore>,
}

/// A rate limiter that keeps a flood of rejections from filling the journal or the log.
///
/// Only a limited number of entries are written per second, and the next one written reports how many were suppressed.
/// A sustained flood is limited to one entry per second, so that it does not displace older events from the journal.
#[derive(Debug, Default)]
pub struct LogLimiter(Mutex<LimiterState>);

#[derive(Debug, Default)]
struct LimiterState {
    window_start: Option<Instant>,
    recorded: u32,
    /// The number of entries written in excess of one per second.
    burst: u32,
    suppressed: u64,
}

impl ConnectionRecorder {
    pub(super) fn new(service: Name, gateway: Option<Name>, context: &super::ListenerContext) -> Self {
        Self {
            service,
            gateway,
            journal: context.journal.clone(),
            counters: context.counters.clone(),
            limiter: LogLimiter::default(),
            linger_permits: Arc::new(Semaphore::new(MAX_LINGERING_CONNECTIONS)),
        }
    }

    pub(super) fn service(&self) -> &Name {
        &self.service
    }

    pub(super) fn record_accepted(&self) {
        self.counters.accepted.with([self.service.as_str()]).add(1);
    }

    pub(super) fn record_probe(&self) {
        self.counters.probes.with([self.service.as_str()]).add(1);
    }

    /// Counts a rejection and records it in the journal, subject to the rate limit.
    pub(super) fn record_rejected(&self, peer: SocketAddr, rejection: &RejectReason) {
        self.counters
            .rejected
            .with([rejection.label(), self.service.as_str()])
            .add(1);
        if let RejectReason::Proxy(error) = rejection {
            self.counters.proxy_errors.with([error.label()]).add(1);
        }

        let service = self.service.clone();
        let gateway = self.gateway.clone();
        self.limiter
            .record(&self.journal, rejection.to_string(), |reason| match rejection {
                RejectReason::Banned(_) => Event::ConnectionBanned {
                    peer,
                    gateway,
                    service,
                    reason,
                },
                _ => Event::ConnectionRejected {
                    code: rejection.code(),
                    peer,
                    gateway,
                    service,
                    reason,
                },
            });
    }
}

impl LogLimiter {
    /// Creates a limiter with its full allowance.
    pub const fn new() -> Self {
        Self(Mutex::new(LimiterState {
            window_start: None,
            recorded: 0,
            burst: 0,
            suppressed: 0,
        }))
    }

    /// Requests permission to write one entry. Returns the number of entries suppressed since the last one written, or
    /// `None` if this one must be suppressed too.
    pub fn try_acquire(&self) -> Option<u64> {
        self.try_acquire_at(Instant::now())
    }

    /// Records the event that `event` builds from `reason`. An event that exceeds the rate limit is only counted.
    pub fn record(&self, journal: &Journal, reason: String, event: impl FnOnce(String) -> Event) {
        self.record_for(journal, None, reason, event);
    }

    /// Like [`Self::record`], with the `subject` of [`Journal::record_for`].
    pub fn record_for(
        &self,
        journal: &Journal,
        subject: Option<ObjectId>,
        mut reason: String,
        event: impl FnOnce(String) -> Event,
    ) {
        let Some(suppressed) = self.try_acquire() else {
            return journal.count(&event(reason));
        };
        if suppressed > 0 {
            reason.push_str(&format!(" ({suppressed} earlier rejections were not recorded)"));
        }
        journal.record_for(subject, event(reason));
    }

    /// Like [`Self::try_acquire`], at the time `now`.
    fn try_acquire_at(&self, now: Instant) -> Option<u64> {
        let mut state = self.0.lock();
        let seconds = state
            .window_start
            .map_or(1, |since| now.duration_since(since).as_secs());
        if seconds > 0 {
            state.window_start = Some(now);
            state.recorded = 0;
            state.burst = state.burst.saturating_sub(u32::try_from(seconds).unwrap_or(u32::MAX));
        }
        if state.recorded >= MAX_RECORDS_PER_SECOND || state.burst >= MAX_RECORD_BURST {
            state.suppressed += 1;
            return None;
        }
        state.recorded += 1;
        state.burst += 1;
        Some(std::mem::take(&mut state.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn flood_is_fully_counted_but_partly_recorded() {
        let service = Name::parse("sftp").unwrap();
        let context = crate::ListenerContext::standalone(Journal::default());
        let recorder = ConnectionRecorder::new(service, None, &context);
        let counters = context.counters;
        let journal = context.journal;
        let start = Instant::now();
        let results: Vec<_> = (0..25).map(|_| recorder.limiter.try_acquire_at(start)).collect();
        assert_eq!(results.iter().flatten().count(), MAX_RECORDS_PER_SECOND as usize);
        assert_eq!(recorder.limiter.try_acquire_at(start + Duration::from_secs(1)), Some(5));
        for _ in 0..300 {
            let rejection = RejectReason::Proxy(ProxyError::Untrusted);
            recorder.record_rejected("192.0.2.1:5".parse().unwrap(), &rejection);
        }
        assert_eq!(counters.rejected.values(), [(["proxy", "sftp"], 300)].into());
        assert_eq!(counters.proxy_errors.values(), [(["untrusted"], 300)].into());
        assert_eq!(journal.counters().counts().connections_rejected, 300);
    }

    #[test]
    fn sustained_flood_is_limited_to_one_record_per_second() {
        let limiter = LogLimiter::default();
        let start = Instant::now();
        let flood_seconds = 6 * 3600;
        let recorded_in_second = |second: u64| {
            let now = start + Duration::from_secs(second);
            (0..=MAX_RECORDS_PER_SECOND)
                .filter_map(|_| limiter.try_acquire_at(now))
                .count() as u64
        };
        assert_eq!(recorded_in_second(0), u64::from(MAX_RECORDS_PER_SECOND));
        let recorded: u64 = (1..flood_seconds).map(recorded_in_second).sum();
        let max = flood_seconds + u64::from(MAX_RECORD_BURST);
        assert!((flood_seconds..=max).contains(&recorded), "{recorded}");
        assert_eq!(recorded_in_second(flood_seconds), 1);
        // A quiet period restores the full allowance.
        assert_eq!(recorded_in_second(2 * flood_seconds), u64::from(MAX_RECORDS_PER_SECOND));
    }

    #[test]
    fn connection_flood_does_not_fill_journal() {
        let folder = tempfile::tempdir().unwrap();
        let journal = Journal::open(folder.path(), "n", argosy_model::clock::Clock::system()).unwrap();
        let limiter = LogLimiter::default();
        let service = Name::parse("sftp").unwrap();
        for _ in 0..1_000 {
            limiter.record(&journal, "no SSH handshake".to_owned(), |reason| {
                Event::ConnectionRejected {
                    code: ReasonCode::HandshakeFailed,
                    gateway: None,
                    peer: "192.0.2.1:5".parse().unwrap(),
                    service: service.clone(),
                    reason,
                }
            });
        }
        assert_eq!(journal.counters().counts().connections_rejected, 1_000);
        journal.flush();
        let files = std::fs::read_dir(folder.path()).unwrap();
        let text: String = files
            .map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap())
            .collect();
        // The bound is loose because the loop may have taken more than one second.
        assert!(
            text.contains("no SSH handshake") && text.lines().count() < 500,
            "{text}"
        );
    }
}
