//! Durations and sizes that are read and printed with a unit, such as `10m` and `5GiB`.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// Units of time in milliseconds, largest first.
const TIME_UNITS: [(&str, u64); 5] = [
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("m", 60_000),
    ("s", 1_000),
    ("ms", 1),
];

/// Units of size in bytes, in the order in which they are preferred for printing.
const SIZE_UNITS: [(&str, u64); 13] = [
    ("TiB", 1 << 40),
    ("TB", 1_000_000_000_000),
    ("GiB", 1 << 30),
    ("GB", 1_000_000_000),
    ("MiB", 1 << 20),
    ("MB", 1_000_000),
    ("KiB", 1 << 10),
    ("KB", 1_000),
    ("B", 1),
    ("T", 1 << 40),
    ("G", 1 << 30),
    ("M", 1 << 20),
    ("K", 1 << 10),
];

/// Text that is not a valid duration or size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UnitError {
    /// Not a valid [`TimeSpan`].
    #[error("expected a duration with a unit, such as 500ms, 90s, 10m, 12h or 30d")]
    Duration,
    /// Not a valid [`ByteSize`].
    #[error("expected a size such as 1000, 64KiB, 500MB or 5GiB")]
    Size,
}

/// A duration with millisecond precision, written `500ms`, `90s`, `10m`, `12h`, `30d` or `1h30m`.
///
/// Only zero may be written without a unit. It is printed in the largest unit that divides it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TimeSpan(pub Duration);

impl TimeSpan {
    /// Creates a duration from milliseconds.
    pub const fn millis(millis: u64) -> Self {
        Self(Duration::from_millis(millis))
    }

    /// Creates a duration from seconds.
    pub const fn secs(seconds: u64) -> Self {
        Self(Duration::from_secs(seconds))
    }

    /// Creates a duration from minutes.
    pub const fn mins(minutes: u64) -> Self {
        Self::secs(minutes * 60)
    }

    /// Creates a duration from hours.
    pub const fn hours(hours: u64) -> Self {
        Self::mins(hours * 60)
    }

    /// Creates a duration from days of 24 hours.
    pub const fn days(days: u64) -> Self {
        Self::hours(days * 24)
    }

    /// Returns the duration in milliseconds for arithmetic on timestamps, saturating at `i64::MAX`.
    pub fn signed_millis(self) -> i64 {
        i64::try_from(self.0.as_millis()).unwrap_or(i64::MAX)
    }

    /// Returns the duration, or `None` if it is zero. Many settings use zero for "never".
    pub fn non_zero(self) -> Option<Duration> {
        (!self.0.is_zero()).then_some(self.0)
    }
}

impl FromStr for TimeSpan {
    type Err = UnitError;

    fn from_str(text: &str) -> Result<Self, UnitError> {
        let parse = || {
            let mut rest = text;
            let mut total = 0_u64;
            loop {
                let (number, tail) = split_number(rest)?;
                let (unit, tail) = tail.split_at(tail.find(|c: char| c.is_ascii_digit()).unwrap_or(tail.len()));
                total = total.checked_add(scale(number, unit, &TIME_UNITS)?)?;
                if tail.is_empty() {
                    return Some(total);
                }
                rest = tail;
            }
        };
        let millis = if text == "0" { Some(0) } else { parse() };
        millis.map(Self::millis).ok_or(UnitError::Duration)
    }
}

impl fmt::Display for TimeSpan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match u64::try_from(self.0.as_millis()).unwrap_or(u64::MAX) {
            0 => f.write_str("0s"),
            millis => write_scaled(f, millis, &TIME_UNITS),
        }
    }
}

/// A number of bytes (or bytes per second), written `1000`, `64KiB`, `500MB` or `5GiB`.
///
/// `K`, `M`, `G` and `T` are short for the binary units. It is printed in the largest unit that divides it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ByteSize(pub u64);

impl FromStr for ByteSize {
    type Err = UnitError;

    fn from_str(text: &str) -> Result<Self, UnitError> {
        let bytes = split_number(text).and_then(|(number, unit)| match unit {
            "" => Some(number),
            unit => scale(number, unit, &SIZE_UNITS),
        });
        bytes.map(Self).ok_or(UnitError::Size)
    }
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            0 => f.write_str("0B"),
            bytes => write_scaled(f, bytes, &SIZE_UNITS),
        }
    }
}

fn split_number(text: &str) -> Option<(u64, &str)> {
    let (digits, rest) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    Some((digits.parse().ok()?, rest))
}

fn scale(number: u64, unit: &str, units: &[(&str, u64)]) -> Option<u64> {
    let (_, factor) = units.iter().find(|(name, _)| *name == unit)?;
    number.checked_mul(*factor)
}

fn write_scaled(f: &mut fmt::Formatter<'_>, value: u64, units: &[(&str, u64)]) -> fmt::Result {
    let mut dividing = units.iter().filter(|(_, factor)| value.is_multiple_of(*factor));
    let (unit, factor) = dividing.next().ok_or(fmt::Error)?;
    write!(f, "{}{unit}", value / factor)
}

/// Accepts a string, or an integer as if it were a string without a unit.
struct UnitVisitor<T>(UnitError, std::marker::PhantomData<T>);

impl<T: FromStr<Err = UnitError>> de::Visitor<'_> for UnitVisitor<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.to_string().trim_start_matches("expected "))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<T, E> {
        text.parse().map_err(E::custom)
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<T, E> {
        self.visit_str(&number.to_string())
    }
}

macro_rules! impl_serde {
    ($type:ident, $error:expr, $format:literal, $pattern:literal) => {
        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }

        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                deserializer.deserialize_any(UnitVisitor($error, std::marker::PhantomData))
            }
        }

        impl JsonSchema for $type {
            fn schema_name() -> Cow<'static, str> {
                stringify!($type).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                json_schema!({ "type": "string", "format": $format, "pattern": $pattern })
            }
        }
    };
}

impl_serde!(TimeSpan, UnitError::Duration, "duration", "^(0|([0-9]+(ms|s|m|h|d))+)$");
impl_serde!(ByteSize, UnitError::Size, "size", "^[0-9]+(B|[KMGT](i?B)?)?$");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_parse_and_print_in_largest_unit() {
        for (text, millis, printed) in [
            ("0", 0, "0s"),
            ("500ms", 500, "500ms"),
            ("90s", 90_000, "90s"),
            ("900s", 900_000, "15m"),
            ("1h30m", 5_400_000, "90m"),
            ("48h", 172_800_000, "2d"),
        ] {
            assert_eq!(text.parse(), Ok(TimeSpan::millis(millis)), "{text}");
            assert_eq!(TimeSpan::millis(millis).to_string(), printed);
        }
        for text in [
            "",
            "5",
            "h",
            "1w",
            "-1h",
            "1.5h",
            "1h30",
            "1 h",
            "18446744073709551615d",
        ] {
            assert_eq!(text.parse::<TimeSpan>(), Err(UnitError::Duration), "{text}");
        }
    }

    #[test]
    fn sizes_parse_and_print_in_largest_unit() {
        for (text, bytes, printed) in [
            ("0", 0, "0B"),
            ("1001", 1001, "1001B"),
            ("64K", 65_536, "64KiB"),
            ("500MB", 500_000_000, "500MB"),
            ("5GiB", 5 << 30, "5GiB"),
            ("18446744073709551615B", u64::MAX, "18446744073709551615B"),
        ] {
            assert_eq!(text.parse(), Ok(ByteSize(bytes)), "{text}");
            assert_eq!(ByteSize(bytes).to_string(), printed);
        }
        for text in ["", "K", "1KK", "1k", "-1", "1.5G", "99999999T"] {
            assert_eq!(text.parse::<ByteSize>(), Err(UnitError::Size), "{text}");
        }
    }

    #[test]
    fn nonzero_json_number_is_size_but_not_duration() {
        assert_eq!(serde_json::from_str("1024").ok(), Some(ByteSize(1024)));
        assert_eq!(serde_json::from_str("0").ok(), Some(TimeSpan::secs(0)));
        assert!(serde_json::from_str::<TimeSpan>("30").is_err());
    }
}
