//! Local time with its offset as text; what two events of one second have in common is made once.

use argosy_model::clock::UnixMillis;
use jiff::tz::TimeZone;
use parking_lot::Mutex;

/// The text of the second that was asked for last.
#[derive(Debug, Default)]
pub(super) struct Stamp(Mutex<Second>);

#[derive(Debug, Default)]
struct Second {
    /// Seconds since 1970.
    at: i64,
    /// `2027-01-31T12:00:00`; empty: none yet.
    time: String,
    /// `+01:00`
    offset: String,
}

impl Stamp {
    /// `at` with milliseconds.
    pub(super) fn of(&self, at: UnixMillis) -> String {
        let (second, millis) = (at.0.div_euclid(1000), at.0.rem_euclid(1000));
        let mut last = self.0.lock();
        if last.time.is_empty() || last.at != second {
            let Ok(timestamp) = jiff::Timestamp::from_second(second) else {
                return at.to_rfc3339();
            };
            let zoned = timestamp.to_zoned_datetime(TimeZone::system());
            *last = Second {
                at: second,
                time: zoned.strftime("%Y-%m-%dT%H:%M:%S").to_string(),
                offset: zoned.strftime("%:z").to_string(),
            };
        }
        format!("{}.{millis:03}{}", last.time, last.offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stamp_is_the_same_moment_to_the_millisecond_whatever_was_asked_before() {
        let stamp = Stamp::default();
        for at in [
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
            let text = stamp.of(UnixMillis(at));
            assert_eq!(UnixMillis::from_rfc3339(&text).ok(), Some(UnixMillis(at)), "{text}");
            assert_eq!(text.len(), "2027-01-31T12:00:00.000+01:00".len(), "{text}");
        }
    }
}
