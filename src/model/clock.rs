//! The only source of now.
//!
//! Formatting for people is left to `cli`; deadlines of I/O use tokio's timers.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::time::{ClockId, clock_gettime};

/// A moment: milliseconds since 1970-01-01T00:00:00Z.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UnixMillis(pub i64);

impl UnixMillis {
    /// This moment for calendars; out of range becomes the nearest representable.
    pub fn to_timestamp(self) -> jiff::Timestamp {
        jiff::Timestamp::from_millisecond(self.0).unwrap_or(if self.0 < 0 {
            jiff::Timestamp::MIN
        } else {
            jiff::Timestamp::MAX
        })
    }

    /// This moment as RFC 3339 text in UTC with milliseconds; out of range becomes the nearest representable.
    pub fn to_rfc3339(self) -> String {
        format!("{:.3}", self.to_timestamp())
    }

    /// Parses RFC 3339 text with any offset.
    pub fn from_rfc3339(text: &str) -> Result<Self, TimestampError> {
        let timestamp: jiff::Timestamp = text.parse().map_err(|cause| TimestampError {
            text: text.to_owned(),
            cause,
        })?;
        Ok(Self(timestamp.as_millisecond()))
    }
}

/// Text that is not an RFC 3339 timestamp.
#[derive(Debug, Clone, thiserror::Error)]
#[error("`{text}` is not a time such as 2027-01-31T12:00:00Z: {cause}")]
pub struct TimestampError {
    text: String,
    cause: jiff::Error,
}

/// RFC 3339 text in JSON and YAML, and a number in binary formats.
impl serde::Serialize for UnixMillis {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match serializer.is_human_readable() {
            true => serializer.serialize_str(&self.to_rfc3339()),
            false => serializer.serialize_i64(self.0),
        }
    }
}

impl<'de> serde::Deserialize<'de> for UnixMillis {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        match deserializer.is_human_readable() {
            true => Self::from_rfc3339(&String::deserialize(deserializer)?).map_err(serde::de::Error::custom),
            false => i64::deserialize(deserializer).map(Self),
        }
    }
}

impl schemars::JsonSchema for UnixMillis {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "Timestamp".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({ "type": "string", "format": "date-time" })
    }
}

/// A clock: the system's, one that a test sets, or the cluster's time on a node.
#[derive(Debug, Clone, Default)]
pub struct Clock {
    kind: Kind,
}

#[derive(Debug, Clone, Default)]
enum Kind {
    #[default]
    System,
    Fixed(Arc<AtomicI64>),
    Cluster(Arc<ClusterTime>),
}

/// The time that nodes have in common.
#[derive(Debug)]
struct ClusterTime {
    machine: Clock,
    /// What the time was when the machine started, so that its clock is not followed at once if it is set meanwhile;
    /// [`NOT_AGREED`]: that clock counts.
    began: AtomicI64,
    /// By how much that clock may be ahead of the time.
    ahead_max: AtomicI64,
}

const NOT_AGREED: i64 = i64::MIN;

impl Clock {
    /// The system's clock.
    pub fn system() -> Self {
        Self::default()
    }

    /// A clock that stands still until [`set`](Self::set).
    pub fn fixed(at: UnixMillis) -> Self {
        Self {
            kind: Kind::Fixed(Arc::new(AtomicI64::new(at.0))),
        }
    }

    /// The cluster's time on a node whose own clock is `machine`: that clock's until [`agree`](Self::agree).
    pub fn of_cluster(machine: Self) -> Self {
        Self {
            kind: Kind::Cluster(Arc::new(ClusterTime {
                machine,
                began: AtomicI64::new(NOT_AGREED),
                ahead_max: AtomicI64::new(i64::MAX),
            })),
        }
    }

    /// Moves a fixed clock; no effect on others.
    pub fn set(&self, at: UnixMillis) {
        if let Kind::Fixed(fixed) = &self.kind {
            fixed.store(at.0, Ordering::SeqCst);
        }
    }

    /// The cluster's time is `off` milliseconds after the machine's clock, and goes on from there whatever that clock is
    /// set to; no effect on others.
    pub fn agree(&self, off: i64) {
        if let Kind::Cluster(time) = &self.kind {
            let now = time.machine.now().0.saturating_add(off);
            time.began.store(now.saturating_sub(since_start()), Ordering::SeqCst);
            time.ahead_max.store(0, Ordering::SeqCst);
        }
    }

    /// It is not known yet what the time is: it may be so many milliseconds earlier than this shows. No effect on others.
    pub fn doubt(&self, ahead_max: i64) {
        if let Kind::Cluster(time) = &self.kind {
            time.ahead_max.store(ahead_max, Ordering::SeqCst);
        }
    }

    /// Whether it is known what the time is.
    pub fn is_agreed(&self) -> bool {
        match &self.kind {
            Kind::System | Kind::Fixed(_) => true,
            Kind::Cluster(time) => time.began.load(Ordering::SeqCst) != NOT_AGREED,
        }
    }

    /// A moment that has surely come, for what cannot be undone: [`now`](Self::now), or earlier while that is in doubt;
    /// 1970 where nothing is known.
    pub fn surely(&self) -> UnixMillis {
        match &self.kind {
            Kind::System | Kind::Fixed(_) => self.now(),
            Kind::Cluster(time) => {
                let ahead_max = time.ahead_max.load(Ordering::SeqCst);
                UnixMillis(self.now().0.saturating_sub(ahead_max).max(0))
            }
        }
    }

    /// Now.
    pub fn now(&self) -> UnixMillis {
        match &self.kind {
            Kind::Fixed(fixed) => UnixMillis(fixed.load(Ordering::SeqCst)),
            Kind::Cluster(time) => match time.began.load(Ordering::SeqCst) {
                NOT_AGREED => time.machine.now(),
                began => UnixMillis(began.saturating_add(since_start())),
            },
            Kind::System => UnixMillis(match SystemTime::now().duration_since(UNIX_EPOCH) {
                Ok(since) => i64::try_from(since.as_millis()).unwrap_or(i64::MAX),
                Err(before) => i64::try_from(before.duration().as_millis()).map_or(i64::MIN, |millis| -millis),
            }),
        }
    }
}

/// Milliseconds since the machine started. Those that it slept count, which [`std::time::Instant`] leaves out: a node that
/// wakes while the others are down would stay behind.
fn since_start() -> i64 {
    let since = clock_gettime(ClockId::Boottime);
    since
        .tv_sec
        .saturating_mul(1_000)
        .saturating_add(since.tv_nsec / 1_000_000)
}
