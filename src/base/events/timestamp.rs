//! Formats event timestamps as local time with a UTC offset.

use argosy_model::clock::UnixMillis;
use jiff::tz::TimeZone;
use parking_lot::Mutex;

/// A timestamp formatter that caches the text of the most recently formatted second.
#[derive(Debug, Default)]
pub(super) struct TimestampFormatter(Mutex<CachedSecond>);

#[derive(Debug, Default)]
struct CachedSecond {
    /// Seconds since the Unix epoch.
    unix_seconds: i64,
    /// Local time, such as `2027-01-31T12:00:00`. Empty until first use.
    time: String,
    /// UTC offset, such as `+01:00`.
    offset: String,
}

impl TimestampFormatter {
    /// Formats `time` as RFC 3339 with millisecond precision.
    pub(super) fn format(&self, time: UnixMillis) -> String {
        let second = time.0.div_euclid(1000);
        let millis = time.0.rem_euclid(1000);
        let mut cached = self.0.lock();
        if cached.time.is_empty() || cached.unix_seconds != second {
            let Ok(timestamp) = jiff::Timestamp::from_second(second) else {
                return time.to_rfc3339();
            };
            let zoned = timestamp.to_zoned_datetime(TimeZone::system());
            *cached = CachedSecond {
                unix_seconds: second,
                time: zoned.strftime("%Y-%m-%dT%H:%M:%S").to_string(),
                offset: zoned.strftime("%:z").to_string(),
            };
        }
        format!("{}.{millis:03}{}", cached.time, cached.offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_round_trip_regardless_of_cache() {
        let formatter = TimestampFormatter::default();
        for millis in [
            0,
            1,
            999,
            1_000,
            1_800_000_000_123,
            1_800_000_000_999,
            -1,
            1_800_000_001_000,
            0,
        ] {
            let text = formatter.format(UnixMillis(millis));
            assert_eq!(UnixMillis::from_rfc3339(&text).ok(), Some(UnixMillis(millis)), "{text}");
            assert_eq!(text.len(), "2027-01-31T12:00:00.000+01:00".len(), "{text}");
        }
    }
}
