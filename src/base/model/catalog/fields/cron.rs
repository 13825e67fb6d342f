//! Cron expressions in a time zone.

use argosy_util::error::explained;
use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule, Year};
use jiff::tz::TimeZone;

use crate::catalog::Calendar;
use crate::clock::UnixMillis;

/// Maximum number of consecutive matches that holidays can remove. A calendar may cover them all.
const MAX_SKIPPED_DAYS: usize = 1100;

/// The name and the range of each field. The first is optional.
const FIELDS: [(&str, &str); 6] = [
    ("second", "0 to 59"),
    ("minute", "0 to 59"),
    ("hour", "0 to 23"),
    ("day of the month", "1 to 31"),
    ("month", "1 to 12 or JAN to DEC"),
    ("weekday", "0 to 7 or SUN to SAT"),
];

/// The weekdays by their number in Unix cron. Quartz counts them from 1.
const WEEKDAYS: [&str; 8] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT", "SUN"];

/// An invalid schedule. The message follows a field name.
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum CronError {
    #[error("is not a cron expression such as `0 6 * * MON-FRI`")]
    #[hint("give five fields: minute, hour, day of the month, month and weekday")]
    Syntax,
    #[error("has the invalid {field} `{value}`")]
    #[hint("use `*`, or values from {range} in a form such as `1,3`, `1-5` or `*/2`")]
    Field {
        field: &'static str,
        range: &'static str,
        value: String,
    },
    #[error("has a weekday number, which is `{quartz}` in Quartz and GoAnywhere but `{unix}` in Unix cron and Spring")]
    #[hint("write the one that you mean instead")]
    WeekdayNumber { quartz: String, unix: String },
    #[error("has a step in the weekday, which schedulers count differently")]
    #[hint("list the days, such as `MON,WED,FRI`")]
    WeekdayStep,
    #[error("has a day of the month and a weekday, which schedulers combine differently")]
    #[hint("write `+{0}` if both must match, or five fields that list the days if either is enough")]
    BothDays(String),
    #[error("ends with a year")]
    #[hint("remove the last field, and write weekdays as names")]
    Year,
    #[error("never matches")]
    #[hint("check the day and the month")]
    NeverMatches,
    #[error("uses `{0}`, which is not a time zone such as Europe/Berlin")]
    TimeZone(String),
}

/// The times that a cron expression matches.
///
/// A fixed time that a change to daylight saving time skips occurs at the end of the gap, and one that is repeated occurs
/// once. An expression with `*` or a step in its time fields follows elapsed time.
#[derive(Debug, Clone)]
pub struct CronSchedule {
    cron: Cron,
    zone: TimeZone,
    holidays: Calendar,
}

impl CronSchedule {
    /// Parses five fields from the minute to the weekday, optionally preceded by the second, in an IANA time zone.
    pub fn parse(expression: &str, time_zone: &str) -> Result<Self, CronError> {
        let parser = CronParser::builder()
            .year(Year::Disallowed)
            .fixed_time_rule(FixedTimeRule::NoWildcard)
            .sloppy_ranges(true)
            .build();
        let values = without_year(expression)?;
        let expression = values.join(" ");
        let cron = parser.parse(&expression);
        let schedule = Self {
            cron: cron.map_err(|_| syntax_error(&parser, &expression))?,
            zone: TimeZone::get(time_zone).map_err(|_| CronError::TimeZone(time_zone.to_owned()))?,
            holidays: Calendar::default(),
        };
        check_days(&values)?;
        schedule.after(UnixMillis(0)).ok_or(CronError::NeverMatches)?;
        Ok(schedule)
    }

    /// Returns the schedule without the times on `holidays`.
    #[must_use]
    pub fn except(self, holidays: &Calendar) -> Self {
        let holidays = holidays.clone();
        Self { holidays, ..self }
    }

    /// Describes the expression in English, without its time zone.
    pub fn describe(&self) -> String {
        self.cron.describe().trim_end_matches('.').to_owned()
    }

    /// Returns the first match after `time`.
    pub fn after(&self, time: UnixMillis) -> Option<UnixMillis> {
        let start = UnixMillis(time.0 - time.0.rem_euclid(1000)).to_timestamp();
        let mut start = start.to_zoned_datetime(self.zone.clone());
        for _ in 0..MAX_SKIPPED_DAYS {
            let next = self.cron.find_next_occurrence(&start, false).ok()?;
            if !self.holidays.contains(next.date()) {
                return Some(UnixMillis(next.timestamp().as_millisecond()));
            }
            start = next
                .date()
                .at(23, 59, 59, 0)
                .to_zoned_datetime(self.zone.clone())
                .ok()?;
        }
        None
    }

    /// Returns the last match before `time`, which is a whole second.
    pub fn before(&self, time: UnixMillis) -> Option<UnixMillis> {
        let mut start = time.to_timestamp().to_zoned_datetime(self.zone.clone());
        for _ in 0..MAX_SKIPPED_DAYS {
            let previous = self.cron.find_previous_occurrence(&start, false).ok()?;
            if !self.holidays.contains(previous.date()) {
                return Some(UnixMillis(previous.timestamp().as_millisecond()));
            }
            start = previous.start_of_day().ok()?;
        }
        None
    }
}

/// Splits an expression into its fields, and drops the `*` with which Quartz selects every year.
fn without_year(expression: &str) -> Result<Vec<&str>, CronError> {
    let mut values: Vec<&str> = expression.split_whitespace().collect();
    match values.as_slice() {
        [_, _, _, _, _, _, "*"] => values.truncate(FIELDS.len()),
        // AWS has a year but no second, and always a `?` for one of the days.
        [_, _, "?", _, _, _] | [_, _, _, _, "?", _] => return Err(CronError::Year),
        [_, _, _, _, _, _, last] if last.starts_with(|first: char| first.is_ascii_digit()) => {
            return Err(CronError::Year);
        }
        _ => {}
    }
    Ok(values)
}

/// Rejects days that depend on the scheduler for which the expression was written.
fn check_days(values: &[&str]) -> Result<(), CronError> {
    let &[.., day, _, weekday] = values else {
        return Ok(());
    };

    let has_extension = |value: &str| value.to_ascii_uppercase().contains(['?', '#', 'L']);
    let is_unix = values.len() < FIELDS.len() && day != "?" && !has_extension(weekday);
    let mut steps = weekday.split(',').filter_map(|item| item.split_once('/'));
    if !steps.all(|(range, _)| range.contains('-') || (is_unix && range == "*")) {
        return Err(CronError::WeekdayStep);
    }

    if !is_unix
        && let Some(quartz) = name_weekdays(weekday, 1)
        && let Some(unix) = name_weekdays(weekday, 0)
        && quartz != unix
    {
        return Err(CronError::WeekdayNumber { quartz, unix });
    }

    // Spring requires both days. Unix cron requires either, but most versions require both if one starts with `*`.
    let has_both = !matches!(day, "*" | "?") && !matches!(weekday, "*" | "?");
    let means_either = is_unix && !day.contains('*') && !weekday.contains('*');
    if has_both && !means_either && !weekday.starts_with('+') {
        return Err(CronError::BothDays(weekday.to_owned()));
    }

    Ok(())
}

/// Replaces the weekday numbers in `field` with names. Returns `None` if one is invalid when counting from `sunday`.
fn name_weekdays(field: &str, sunday: usize) -> Option<String> {
    let mut named = String::new();
    for piece in field.split_inclusive(|character: char| !character.is_ascii_digit()) {
        let rest = piece.trim_start_matches(|character: char| character.is_ascii_digit());
        match piece.strip_suffix(rest)?.parse::<usize>() {
            Ok(number) if !named.ends_with(['#', '/']) => {
                named.push_str(WEEKDAYS.get(number.checked_sub(sunday)?)?);
                named.push_str(rest);
            }
            _ => named.push_str(piece),
        }
    }
    Some(named)
}

/// Finds the invalid field of a rejected expression by parsing each one alone, because croner does not name it.
fn syntax_error(parser: &CronParser, expression: &str) -> CronError {
    let values: Vec<&str> = expression.split_whitespace().collect();
    let Some(first @ (0 | 1)) = FIELDS.len().checked_sub(values.len()) else {
        return CronError::Syntax;
    };
    for (index, value) in (first..).zip(values) {
        let mut alone = ["*"; FIELDS.len()];
        alone[index] = value;
        if parser.parse(&alone.join(" ")).is_err() {
            let (field, range) = FIELDS[index];
            let value = value.to_owned();
            return CronError::Field { field, range, value };
        }
    }
    CronError::Syntax
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follows_the_time_zone_and_daylight_saving_time() {
        let time = |text: &str| UnixMillis::from_rfc3339(&format!("2026-{text}:00Z")).unwrap();
        // Berlin skips 02:00 to 03:00 on 29 March, and repeats that hour on 25 October.
        for (expression, start, expected) in [
            ("0 6 * * MON-FRI", "01-02T04:59", ["01-02T05:00", "01-05T05:00"]),
            ("30 2,14 * * *", "03-28T14:00", ["03-29T01:00", "03-29T12:30"]),
            ("30 2 * * *", "10-24T12:00", ["10-25T00:30", "10-26T01:30"]),
            ("30 * * * *", "10-25T00:00", ["10-25T00:30", "10-25T01:30"]),
        ] {
            let schedule = CronSchedule::parse(expression, "Europe/Berlin").unwrap();
            let first = schedule.after(time(start)).unwrap();
            let second = schedule.after(UnixMillis(first.0 + 1)).unwrap();
            assert_eq!([first, second], expected.map(time), "{expression}");
            assert_eq!(schedule.before(second), Some(first), "{expression}");
        }
    }

    #[test]
    fn skips_holidays_in_its_time_zone() {
        let time = |text: &str| UnixMillis::from_rfc3339(&format!("2026-12-{text}:00Z")).unwrap();
        let dates = vec!["12-25".to_owned(), "2026-12-26".to_owned(), "2025-12-27".to_owned()];
        let schedule = CronSchedule::parse("*/30 * * * *", "Europe/Berlin").unwrap();
        let schedule = schedule.except(&Calendar { dates });
        assert_eq!(schedule.after(time("24T22:30")), Some(time("26T23:00")));
        assert_eq!(schedule.before(time("26T23:00")), Some(time("24T22:30")));
    }

    #[test]
    fn expressions_of_other_schedulers_keep_their_meaning_or_are_rejected() {
        let time = |text: &str| UnixMillis::from_rfc3339(&format!("2026-01-{text}:00Z")).unwrap();
        let number = |quartz: &str, unix: &str| CronError::WeekdayNumber {
            quartz: quartz.to_owned(),
            unix: unix.to_owned(),
        };
        for (expression, expected) in [
            ("0 15 10 ? * 6L", Err(number("FRIL", "SATL"))),
            ("0 15 10 ? * FRIL", Ok("30T10:15")),
            ("15 10 * * 6#3", Err(number("FRI#3", "SAT#3"))),
            ("0 15 10 ? * FRI#3 *", Ok("16T10:15")),
            ("0 0 6 * * 2-6", Err(number("MON-FRI", "TUE-SAT"))),
            ("0 6 ? * 1,7", Err(number("SUN,SAT", "MON,SUN"))),
            ("0 6 * * 6", Ok("03T06:00")),
            ("0 0 6 * * 0", Ok("04T06:00")),
            ("0 0/5 * * * ?", Ok("01T00:05")),
            ("0 0 6 * * */2", Err(CronError::WeekdayStep)),
            ("0 6 2 * MON", Ok("02T06:00")),
            ("0 0 6 1-7 * MON", Err(CronError::BothDays("MON".to_owned()))),
            ("0 6 */2 * TUE", Err(CronError::BothDays("TUE".to_owned()))),
            ("0 6 */2 * +TUE", Ok("13T06:00")),
            ("0 15 10 * * ? 2026", Err(CronError::Year)),
            ("0 12 * * ? *", Err(CronError::Year)),
            ("@daily", Ok("02T00:00")),
        ] {
            let first =
                CronSchedule::parse(expression, "UTC").map(|schedule| schedule.after(time("01T00:00")).unwrap());
            assert_eq!(first, expected.map(time), "{expression}");
        }
    }

    #[test]
    fn rejects_invalid_schedules() {
        let error = |expression, zone| CronSchedule::parse(expression, zone).unwrap_err();
        assert_eq!(error("every day", "UTC"), CronError::Syntax);
        for (expression, expected) in [
            ("61 * * * *", "minute"),
            ("61 * * * * *", "second"),
            ("0 6 * JAN 9", "weekday"),
        ] {
            let error = error(expression, "UTC");
            assert!(
                matches!(error, CronError::Field { field, .. } if field == expected),
                "{error}"
            );
        }
        assert_eq!(error("0 0 30 2 *", "UTC"), CronError::NeverMatches);
        assert!(matches!(error("0 0 * * *", "Berlin"), CronError::TimeZone(_)));
    }
}
