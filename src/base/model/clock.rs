//! Timestamps and the clock from which all code reads the current time.
//!
//! I/O deadlines use tokio's timers instead.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

/// A timestamp in milliseconds since 1970-01-01T00:00:00Z.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UnixMillis(pub i64);

impl UnixMillis {
    /// Returns the start of the day in `zone` that is `days` after that of this time.
    #[must_use]
    pub fn start_of_day(self, zone: &jiff::tz::TimeZone, days: i16) -> Self {
        let date = self.to_timestamp().to_zoned_datetime(zone.clone()).date();
        let start = date
            .saturating_add(jiff::Span::new().days(days))
            .to_zoned_datetime(zone.clone());
        start.map_or(self, |start| Self(start.timestamp().as_millisecond()))
    }

    /// Converts to a `jiff` timestamp for calendar calculations, clamping values that are out of range.
    pub fn to_timestamp(self) -> jiff::Timestamp {
        jiff::Timestamp::from_millisecond(self.0).unwrap_or(if self.0 < 0 {
            jiff::Timestamp::MIN
        } else {
            jiff::Timestamp::MAX
        })
    }

    /// Formats the timestamp as RFC 3339 in UTC with millisecond precision, clamping values that are out of range.
    pub fn to_rfc3339(self) -> String {
        format!("{:.3}", self.to_timestamp())
    }

    /// Parses what a person enters: RFC 3339 text, or a date, which means the start of that day in UTC.
    pub fn from_date_or_time(text: &str) -> Result<Self, TimestampError> {
        let start_of_day = |error| Self::from_rfc3339(&format!("{text}T00:00:00Z")).or(Err(error));
        Self::from_rfc3339(text).or_else(start_of_day)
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

/// Saturates instead of overflowing.
impl std::ops::Add<std::time::Duration> for UnixMillis {
    type Output = Self;

    fn add(self, duration: std::time::Duration) -> Self {
        Self(self.0.saturating_add(crate::units::TimeSpan(duration).signed_millis()))
    }
}

/// Saturates instead of overflowing.
impl std::ops::Sub<std::time::Duration> for UnixMillis {
    type Output = Self;

    fn sub(self, duration: std::time::Duration) -> Self {
        Self(self.0.saturating_sub(crate::units::TimeSpan(duration).signed_millis()))
    }
}

/// Text that is not an RFC 3339 timestamp.
#[derive(Debug, Clone, thiserror::Error)]
#[error("`{text}` is not a timestamp such as 2027-01-31T12:00:00Z: {cause}")]
pub struct TimestampError {
    text: String,
    cause: jiff::Error,
}

/// Serializes as RFC 3339 text in JSON and YAML, and as a number in binary formats.
impl serde::Serialize for UnixMillis {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.serialize_str(&self.to_rfc3339())
        } else {
            serializer.serialize_i64(self.0)
        }
    }
}

/// Text may also be a date, which means the start of that day in UTC.
impl<'de> serde::Deserialize<'de> for UnixMillis {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            let text = String::deserialize(deserializer)?;
            Self::from_date_or_time(&text).map_err(serde::de::Error::custom)
        } else {
            i64::deserialize(deserializer).map(Self)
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

/// A source of the current time: the system clock, a fixed clock for tests, or a node's estimate of cluster time.
#[derive(Debug, Clone, Default)]
pub struct Clock {
    kind: ClockKind,
}

#[derive(Debug, Clone, Default)]
enum ClockKind {
    #[default]
    System,
    Fixed(Arc<AtomicI64>),
    Cluster(Arc<ClusterTime>),
}

/// A node's estimate of the time that all nodes share.
#[derive(Debug)]
struct ClusterTime {
    local: Clock,
    /// The cluster time at which this machine booted, or [`NOT_SYNCHRONIZED`] while the local clock is used instead.
    /// Counting from boot keeps a step of the local clock from taking effect immediately.
    boot_time: AtomicI64,
    /// The maximum number of milliseconds by which this clock may be ahead of cluster time.
    max_ahead: AtomicI64,
}

const NOT_SYNCHRONIZED: i64 = i64::MIN;

impl Clock {
    /// Returns the system clock.
    pub fn system() -> Self {
        Self::default()
    }

    /// Creates a clock that advances only through [`set`](Self::set).
    pub fn fixed(at: UnixMillis) -> Self {
        Self {
            kind: ClockKind::Fixed(Arc::new(AtomicI64::new(at.0))),
        }
    }

    /// Creates a cluster clock, which follows the node's `local` clock until [`synchronize`](Self::synchronize) is
    /// called.
    pub fn cluster(local: Self) -> Self {
        Self {
            kind: ClockKind::Cluster(Arc::new(ClusterTime {
                local,
                boot_time: AtomicI64::new(NOT_SYNCHRONIZED),
                max_ahead: AtomicI64::new(i64::MAX),
            })),
        }
    }

    /// Sets the time of a fixed clock. Has no effect on other clocks.
    pub fn set(&self, at: UnixMillis) {
        if let ClockKind::Fixed(fixed) = &self.kind {
            fixed.store(at.0, Ordering::SeqCst);
        }
    }

    /// Sets cluster time to the local clock plus `offset` milliseconds. From then on it advances regardless of changes
    /// to the local clock. Has no effect unless this is a cluster clock.
    pub fn synchronize(&self, offset: i64) {
        if let ClockKind::Cluster(time) = &self.kind {
            let now = time.local.now().0.saturating_add(offset);
            time.boot_time
                .store(now.saturating_sub(millis_since_boot()), Ordering::SeqCst);
            time.max_ahead.store(0, Ordering::SeqCst);
        }
    }

    /// Records that cluster time is not known yet and may be up to `max_ahead` milliseconds earlier than this clock
    /// shows. Has no effect unless this is a cluster clock.
    pub fn set_uncertainty(&self, max_ahead: i64) {
        if let ClockKind::Cluster(time) = &self.kind {
            time.max_ahead.store(max_ahead, Ordering::SeqCst);
        }
    }

    /// Returns `false` for a cluster clock that has not been synchronized yet, and `true` otherwise.
    pub fn is_synchronized(&self) -> bool {
        match &self.kind {
            ClockKind::System | ClockKind::Fixed(_) => true,
            ClockKind::Cluster(time) => time.boot_time.load(Ordering::SeqCst) != NOT_SYNCHRONIZED,
        }
    }

    /// Returns a lower bound of the current time, for decisions that cannot be undone.
    ///
    /// This is [`now`](Self::now) minus the uncertainty, or the Unix epoch if the uncertainty is unknown.
    pub fn now_lower_bound(&self) -> UnixMillis {
        match &self.kind {
            ClockKind::System | ClockKind::Fixed(_) => self.now(),
            ClockKind::Cluster(time) => {
                let max_ahead = time.max_ahead.load(Ordering::SeqCst);
                UnixMillis(self.now().0.saturating_sub(max_ahead).max(0))
            }
        }
    }

    /// Returns the current time.
    pub fn now(&self) -> UnixMillis {
        match &self.kind {
            ClockKind::Fixed(fixed) => UnixMillis(fixed.load(Ordering::SeqCst)),
            ClockKind::Cluster(time) => match time.boot_time.load(Ordering::SeqCst) {
                NOT_SYNCHRONIZED => time.local.now(),
                boot_time => UnixMillis(boot_time.saturating_add(millis_since_boot())),
            },
            ClockKind::System => UnixMillis(match SystemTime::now().duration_since(UNIX_EPOCH) {
                Ok(elapsed) => i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX),
                Err(before) => i64::try_from(before.duration().as_millis()).map_or(i64::MIN, |millis| -millis),
            }),
        }
    }
}

/// Returns the milliseconds since boot, including time spent suspended.
///
/// [`std::time::Instant`] excludes that time, so a node that resumes while its peers are down would stay behind.
fn millis_since_boot() -> i64 {
    i64::try_from(argosy_util::os::since_boot().as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn date_means_the_start_of_its_day() {
        let read = |text: &str| serde_json::from_value::<UnixMillis>(text.into());
        assert_eq!(read("2030-12-31").unwrap(), read("2030-12-31T00:00:00Z").unwrap());
        assert!(read("2030-12-32").unwrap_err().to_string().starts_with("`2030-12-32`"));
        assert!(read("2030-12-31T12:00").is_err());
    }
}
