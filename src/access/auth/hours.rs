//! Checks a timestamp against allowed hours in their time zone. The only external input is the time zone database.
//!
//! The callers of `revalidate` close sessions that outlast the allowed hours.

use argosy_model::catalog::{AllowList, Hours};
use argosy_model::clock::UnixMillis;

/// The reason why access is not allowed at this time.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum HoursError {
    #[error("outside the allowed hours")]
    Outside,
    #[error("time zone `{0}` is unknown on this node")]
    UnknownZone(String),
    #[error("this node's clock is out of range")]
    ClockOutOfRange,
}

const MINUTES_PER_HOUR: u16 = 60;

/// Checks that `now` falls within one of `hours`.
///
/// An entry with a time zone that is unknown on this node never matches, so the check fails closed.
pub(super) fn check(hours: &AllowList<Hours>, now: UnixMillis) -> Result<(), HoursError> {
    let Some(hours) = hours.listed() else {
        return Ok(());
    };
    let mut error = HoursError::Outside;
    for hours in hours {
        match local_day_and_minute(&hours.time_zone, now) {
            Ok((day, minute)) if contains(hours, day, minute) => return Ok(()),
            Ok(_) => {}
            Err(reason) => error = reason,
        }
    }
    Err(error)
}

/// Returns the day of the week (0 is Monday) and the minute of the day in `zone`.
fn local_day_and_minute(zone: &str, now: UnixMillis) -> Result<(u8, u16), HoursError> {
    let zone = jiff::tz::TimeZone::get(zone).map_err(|_| HoursError::UnknownZone(zone.to_owned()))?;
    let timestamp = jiff::Timestamp::from_millisecond(now.0).map_err(|_| HoursError::ClockOutOfRange)?;
    let local = timestamp.to_zoned_datetime(zone);
    let day = local.weekday().to_monday_zero_offset().unsigned_abs();
    let minute = u16::from(local.hour().unsigned_abs()) * MINUTES_PER_HOUR + u16::from(local.minute().unsigned_abs());
    Ok((day, minute))
}

/// Returns `true` if `hours` includes `minute` on `day` (0 is Monday).
fn contains(hours: &Hours, day: u8, minute: u16) -> bool {
    let starts_on = |day: u8| hours.days >> day & 1 == 1;
    let day_before = (day + 6) % 7;
    if hours.from_minute < hours.to_minute {
        return starts_on(day) && (hours.from_minute..hours.to_minute).contains(&minute);
    }
    (starts_on(day) && minute >= hours.from_minute) || (starts_on(day_before) && minute < hours.to_minute)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn respects_weekdays_midnight_and_time_zone() {
        let hours = |days: u8, from_hour: u16, to_hour: u16, zone: &str| Hours {
            days,
            from_minute: from_hour * 60,
            to_minute: to_hour * 60,
            time_zone: zone.to_owned(),
        };
        const MONDAY: u8 = 1;
        const SUNDAY: u8 = 1 << 6;
        const DAILY: u8 = 0x7f;
        let assert_allowed = |hours: &[Hours], timestamp: &str, allowed: bool| {
            let now = UnixMillis::from_rfc3339(timestamp).unwrap();
            let hours = AllowList::Only(hours.to_vec());
            assert_eq!(check(&hours, now).is_ok(), allowed, "{hours:?} at {timestamp}");
        };
        assert_eq!(check(&AllowList::Any, UnixMillis(0)), Ok(()));
        // 2026-11-23 is a Monday.
        assert_allowed(&[], "2026-11-23T12:00:00Z", false);
        assert_allowed(&[hours(MONDAY, 8, 18, "UTC")], "2026-11-23T08:00:00Z", true);
        assert_allowed(&[hours(MONDAY, 8, 18, "UTC")], "2026-11-23T07:59:59Z", false);
        assert_allowed(&[hours(MONDAY, 8, 18, "UTC")], "2026-11-23T18:00:00Z", false);
        assert_allowed(&[hours(MONDAY, 8, 18, "UTC")], "2026-11-24T12:00:00Z", false);
        assert_allowed(&[hours(SUNDAY, 22, 6, "UTC")], "2026-11-22T23:00:00Z", true);
        assert_allowed(&[hours(SUNDAY, 22, 6, "UTC")], "2026-11-23T05:59:00Z", true);
        assert_allowed(&[hours(SUNDAY, 22, 6, "UTC")], "2026-11-22T05:00:00Z", false);
        assert_allowed(&[hours(SUNDAY, 22, 6, "UTC")], "2026-11-23T23:00:00Z", false);
        assert_allowed(&[hours(DAILY, 0, 24, "UTC")], "2026-11-23T23:59:59Z", true);
        assert_allowed(&[hours(MONDAY, 8, 9, "Europe/Berlin")], "2026-11-23T07:30:00Z", true);
        assert_allowed(&[hours(MONDAY, 8, 9, "Europe/Berlin")], "2026-07-20T06:30:00Z", true);
        assert_allowed(&[hours(MONDAY, 8, 9, "Europe/Berlin")], "2026-07-20T07:30:00Z", false);
        assert_allowed(
            &[hours(MONDAY, 8, 9, "UTC"), hours(MONDAY, 20, 21, "UTC")],
            "2026-11-23T20:30:00Z",
            true,
        );
        assert_allowed(&[hours(DAILY, 0, 24, "Nowhere/Land")], "2026-11-23T12:00:00Z", false);
    }
}
