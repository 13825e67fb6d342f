//! The timestamp format of MDTM, MFMT, MLSD and SITE UTIME: `YYYYMMDDHHMMSS` in UTC (RFC 3659, section 2.3).

use argosy_model::clock::UnixMillis;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

/// The start of year 0.
const YEAR_0: UnixMillis = UnixMillis(-62_167_219_200_000);

/// Parses `YYYYMMDDHHMMSS` or `YYYYMMDDHHMM`, with an optional fraction of a second.
pub fn parse(text: &str) -> Option<UnixMillis> {
    let (integer_part, fraction) = text.split_once('.').unwrap_or((text, ""));
    let digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    if !digits(integer_part) || !digits(fraction) || !matches!(integer_part.len(), 12 | 14) || fraction.len() > 9 {
        return None;
    }

    let field = |from: usize, to: usize| {
        integer_part
            .get(from..to)
            .map_or(Some(0), |field| field.parse::<i16>().ok())
    };
    let field_i8 = |from: usize, to: usize| field(from, to).and_then(|number| i8::try_from(number).ok());

    // Map a leap second to the preceding second.
    let second = field_i8(12, 14)?.min(59);
    let date = DateTime::new(
        field(0, 4)?,
        field_i8(4, 6)?,
        field_i8(6, 8)?,
        field_i8(8, 10)?,
        field_i8(10, 12)?,
        second,
        0,
    );

    let epoch_millis = date
        .ok()?
        .to_zoned_datetime(TimeZone::UTC)
        .ok()?
        .timestamp()
        .as_millisecond();
    let millis: i64 = format!("{fraction:0<3}").get(..3)?.parse().ok()?;
    Some(UnixMillis(epoch_millis + millis))
}

/// Formats `time` with a precision of one second, clamped to the range of four-digit years.
pub fn format(time: UnixMillis) -> String {
    let time = time.max(YEAR_0).to_timestamp().to_zoned_datetime(TimeZone::UTC);
    time.strftime("%Y%m%d%H%M%S").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_and_formats_utc_timestamps() {
        for (text, expected) in [
            ("20261124001530", Some("2026-11-24T00:15:30.000Z")),
            ("202611240015", Some("2026-11-24T00:15:00.000Z")),
            ("20261124001530.25", Some("2026-11-24T00:15:30.250Z")),
            ("19700101000000", Some("1970-01-01T00:00:00.000Z")),
            ("20240229235960", Some("2024-02-29T23:59:59.000Z")),
            ("20230229000000", None),
            ("20261324001530", None),
            ("2026112400153", None),
            ("+0261124001530", None),
            ("", None),
        ] {
            let parsed = parse(text);
            assert_eq!(parsed.map(UnixMillis::to_rfc3339).as_deref(), expected, "{text}");
        }
        let fractional = UnixMillis::from_rfc3339("2026-11-24T00:15:30.9Z").unwrap();
        for (time, expected) in [
            (fractional, "20261124001530"),
            (UnixMillis(i64::MAX), "99991230220000"),
            (UnixMillis(i64::MIN), "00000101000000"),
        ] {
            assert_eq!(format(time), expected, "{time:?}");
        }
    }
}
