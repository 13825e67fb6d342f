//! Connections that are turned away before a protocol sees them: why, how many, and what the journal is told.
//!
//! Deciding is left to `admission`.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use argosy_events::metrics::{CounterVec, Metrics};
use argosy_events::{Event, Journal};
use argosy_model::ids::Name;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::limits::{REFUSALS_RECORDED_AHEAD_MAX, REFUSALS_RECORDED_PER_SECOND, REFUSED_MAX};
use super::permit::Over;
use super::proxy::ProxyError;

/// Why a connection is turned away.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// The service takes none just now; the text says why.
    Unready(String),
    /// A limit is reached.
    Over(Over),
    /// The service is not for this address.
    Source(IpAddr),
    /// The address is banned; the text says by which ban and until when.
    Banned(String),
    /// Its PROXY header is not taken, or missing.
    Proxy(ProxyError),
    /// TLS was not agreed upon; the text says why.
    Tls(String),
}

impl Refusal {
    /// Its kind in one word, for metrics.
    pub fn word(&self) -> &'static str {
        match self {
            Self::Unready(_) => "unready",
            Self::Over(Over::All(_)) => "unauthenticated",
            Self::Over(Over::Address(..) | Over::Site(..)) => "unauthenticated-per-address",
            Self::Over(Over::Connections(..)) => "connections-per-address",
            Self::Over(Over::Everyone(_)) => "connections",
            Self::Source(_) => "source",
            Self::Banned(_) => "banned",
            Self::Proxy(_) => "proxy",
            Self::Tls(_) => "tls",
        }
    }
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Unready(reason) | Self::Banned(reason) => f.write_str(reason),
            Self::Over(over) => over.fmt(f),
            Self::Source(address) => write!(f, "the service may not be used from {address}"),
            Self::Proxy(error) => error.fmt(f),
            Self::Tls(reason) => write!(f, "no TLS: {reason}"),
        }
    }
}

/// Connection counters shared by all listeners of a node.
#[derive(Debug)]
pub struct Counts {
    pub(super) accepted: CounterVec<1>,
    pub(super) refused: CounterVec<2>,
    pub(super) proxy_errors: CounterVec<1>,
}

impl Counts {
    /// Registers the counters in `metrics`.
    pub fn new(metrics: &Metrics) -> Self {
        Self {
            accepted: metrics.counter_vec(
                "argosy_listener_accepted_total",
                "Connections passed to a protocol handler.",
                ["service"],
            ),
            refused: metrics.counter_vec(
                "argosy_listener_refused_total",
                "Connections rejected before they reached a protocol handler.",
                ["reason", "service"],
            ),
            proxy_errors: metrics.counter_vec(
                "argosy_listener_proxy_errors_total",
                "PROXY protocol headers that were missing, invalid or sent from an untrusted address.",
                ["kind"],
            ),
        }
    }
}

impl Default for Counts {
    /// Counts without exporting.
    fn default() -> Self {
        Self::new(&Metrics::default())
    }
}

/// Where one listener's accepted and refused connections are counted and told.
#[derive(Debug)]
pub(super) struct Register {
    service: Name,
    journal: Journal,
    counts: Arc<Counts>,
    flood: LogLimiter,
    /// Places for clients that got no TLS and read why.
    pub(super) readers: Arc<Semaphore>,
}

/// Keeps a flood of refusals from filling the journal or the log: of those of one second only some are recorded, and the
/// next one that is tells how many were not. Of a flood that goes on one each second is, or it would push out of the
/// journal all that came before it.
#[derive(Debug, Default)]
pub struct LogLimiter(Mutex<Told>);

/// How much of this second was told.
#[derive(Debug, Default)]
struct Told {
    since: Option<Instant>,
    recorded: u32,
    /// How many more were told than one each second.
    ahead: u32,
    unsaid: u64,
}

impl Register {
    pub(super) fn new(service: Name, journal: Journal, counts: Arc<Counts>) -> Self {
        Self {
            service,
            journal,
            counts,
            flood: LogLimiter::default(),
            readers: Arc::new(Semaphore::new(REFUSED_MAX)),
        }
    }

    pub(super) fn service(&self) -> &Name {
        &self.service
    }

    pub(super) fn accepted(&self) {
        self.counts.accepted.with([self.service.as_str()]).add(1);
    }

    /// Counts a refusal, and records it unless there are too many of them in this second.
    pub(super) fn refused(&self, peer: SocketAddr, refusal: &Refusal) {
        self.counts.refused.with([refusal.word(), self.service.as_str()]).add(1);
        if let Refusal::Proxy(error) = refusal {
            self.counts.proxy_errors.with([error.word()]).add(1);
        }
        let service = self.service.clone();
        self.flood
            .record(&self.journal, refusal.to_string(), |reason| match refusal {
                Refusal::Banned(_) => Event::ConnectionBanned { peer, service, reason },
                _ => Event::ConnectionRefused { peer, service, reason },
            });
    }
}

impl LogLimiter {
    /// Of nothing yet.
    pub const fn new() -> Self {
        Self(Mutex::new(Told {
            since: None,
            recorded: 0,
            ahead: 0,
            unsaid: 0,
        }))
    }

    /// Whether a line is to be written now, and how many before it were not.
    pub fn may_tell(&self) -> Option<u64> {
        self.turn(Instant::now())
    }

    /// Records the refusal that `event` makes of its reason; one of too many is only counted.
    pub fn record(&self, journal: &Journal, mut reason: String, event: impl FnOnce(String) -> Event) {
        let Some(unsaid) = self.may_tell() else {
            return journal.count(&event(reason));
        };
        if unsaid > 0 {
            reason.push_str(&format!(
                " ({unsaid} further refusals before this one were not recorded)"
            ));
        }
        journal.record(event(reason));
    }

    /// Tells of a connection that ended before anybody had signed in.
    pub fn tell(&self, journal: &Journal, service: &Name, peer: SocketAddr, reason: &str) {
        self.record(journal, reason.to_owned(), |reason| Event::ConnectionRefused {
            peer,
            service: service.clone(),
            reason,
        });
    }

    /// Whether this refusal is to be recorded, and how many before it were not.
    fn turn(&self, now: Instant) -> Option<u64> {
        let mut told = self.0.lock();
        let seconds = told.since.map_or(1, |since| now.duration_since(since).as_secs());
        if seconds > 0 {
            told.since = Some(now);
            told.recorded = 0;
            told.ahead = told.ahead.saturating_sub(u32::try_from(seconds).unwrap_or(u32::MAX));
        }
        if told.recorded >= REFUSALS_RECORDED_PER_SECOND || told.ahead >= REFUSALS_RECORDED_AHEAD_MAX {
            told.unsaid += 1;
            return None;
        }
        told.recorded += 1;
        told.ahead += 1;
        Some(std::mem::take(&mut told.unsaid))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_flood_of_refusals_is_counted_in_full_and_recorded_in_part() {
        let service = Name::parse("sftp").unwrap();
        let (counts, journal) = (Arc::new(Counts::default()), Journal::default());
        let register = Register::new(service, journal.clone(), counts.clone());
        let start = Instant::now();
        let turns: Vec<_> = (0..25).map(|_| register.flood.turn(start)).collect();
        assert_eq!(turns.iter().flatten().count(), REFUSALS_RECORDED_PER_SECOND as usize);
        assert_eq!(register.flood.turn(start + Duration::from_secs(1)), Some(5));
        for _ in 0..300 {
            let refusal = Refusal::Proxy(ProxyError::Stranger);
            register.refused("192.0.2.1:5".parse().unwrap(), &refusal);
        }
        assert_eq!(counts.refused.values(), [(["proxy", "sftp"], 300)].into());
        assert_eq!(counts.proxy_errors.values(), [(["stranger"], 300)].into());
        assert_eq!(journal.tally().counts().connections_refused, 300);
    }

    #[test]
    fn a_flood_that_goes_on_leaves_the_journal_room_for_what_came_before_it() {
        let (flood, start, hours) = (LogLimiter::default(), Instant::now(), 6 * 3600);
        let of_second = |second: u64| {
            let now = start + Duration::from_secs(second);
            (0..=REFUSALS_RECORDED_PER_SECOND)
                .filter_map(|_| flood.turn(now))
                .count() as u64
        };
        assert_eq!(of_second(0), u64::from(REFUSALS_RECORDED_PER_SECOND));
        let recorded: u64 = (1..hours).map(of_second).sum();
        let most = hours + u64::from(REFUSALS_RECORDED_AHEAD_MAX);
        assert!((hours..=most).contains(&recorded), "{recorded}");
        assert_eq!(of_second(hours), 1);
        // After a quiet time all is as at first.
        assert_eq!(of_second(2 * hours), u64::from(REFUSALS_RECORDED_PER_SECOND));
    }

    #[test]
    fn strangers_who_connect_without_end_do_not_push_out_the_journal() {
        let folder = tempfile::tempdir().unwrap();
        let journal = Journal::open(folder.path(), "n", argosy_model::clock::Clock::system()).unwrap();
        let (flood, service) = (LogLimiter::default(), Name::parse("sftp").unwrap());
        for _ in 0..1_000 {
            flood.tell(&journal, &service, "192.0.2.1:5".parse().unwrap(), "no SSH handshake");
        }
        assert_eq!(journal.tally().counts().connections_refused, 1_000);
        let files = std::fs::read_dir(folder.path()).unwrap();
        let text: String = files
            .map(|file| std::fs::read_to_string(file.unwrap().path()).unwrap())
            .collect();
        // More than one second may have passed.
        assert!(
            text.contains("no SSH handshake") && text.lines().count() < 500,
            "{text}"
        );
    }
}
