//! The `--hours` flag of accounts, groups and services.

use argosy_model::catalog::ANY;
use clap::Args;
use serde_json::{Value, json};

use crate::error::CliError;
use crate::parse::{self, NONE, ValueError};
use crate::resource::{Fields, ToPatch, put};

const DAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];

/// The times at which access is allowed.
#[derive(Debug, Args)]
pub struct HoursArgs {
    /// Allowed access hours, such as 'mon-fri 08:00-18:00 Europe/Berlin'; can be repeated; `any` lifts the restriction
    #[arg(long, value_name = "HOURS", value_parser = parse_hours, help_heading = "Restrictions")]
    hours: Vec<Value>,
}

impl HoursArgs {
    /// Sets `restrictions.hours` if the flag was given.
    pub fn put(self, fields: &mut Fields) {
        put(fields, "restrictions.hours", parse::allow_list(self.hours));
    }
}

impl ToPatch for HoursArgs {
    fn to_patch(self, _label: &str) -> Result<Fields, CliError> {
        let mut fields = Fields::new();
        self.put(&mut fields);
        Ok(fields)
    }
}

/// Parses `[DAYS] [FROM-TO] [ZONE]` into its API representation. `any` and `none` stay as they are.
fn parse_hours(text: &str) -> Result<Value, ValueError> {
    if text == ANY || text == NONE {
        return Ok(text.into());
    }

    let mut hours = Fields::new();
    for token in text.split_whitespace() {
        let (field, value) = if token.starts_with(|first: char| first.is_ascii_digit()) {
            let (from, to) = token
                .split_once('-')
                .ok_or(ValueError::Expected("a time range such as 08:00-18:00"))?;
            hours.insert("from".to_owned(), from.into());
            ("to", json!(to))
        } else if token.contains('/') || token == "UTC" {
            ("time_zone", json!(token))
        } else {
            ("days", json!(parse_days(token)?))
        };
        if hours.insert(field.to_owned(), value).is_some() {
            return Err(ValueError::Expected(
                "days, times and zone at most once each; repeat the option for each part of the week",
            ));
        }
    }

    if hours.is_empty() {
        return Err(ValueError::Expected(
            "hours such as 'mon-fri 08:00-18:00 Europe/Berlin'",
        ));
    }

    Ok(hours.into())
}

/// Expands a list of days and day ranges, such as `mon-fri,sun`.
fn parse_days(text: &str) -> Result<Vec<&'static str>, ValueError> {
    let invalid = || ValueError::Expected("days such as mon-fri or sat,sun");
    let day_index = |token: &str| DAYS.iter().position(|day| *day == token).ok_or_else(invalid);
    let mut days = Vec::new();
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let mut day = day_index(first)?;
        let last = day_index(last)?;
        // A range can wrap around the end of the week.
        loop {
            days.push(DAYS[day]);
            if day == last {
                break;
            }
            day = (day + 1) % DAYS.len();
        }
    }
    Ok(days)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_days_times_and_zone() {
        let check = |text: &str, expected: Value| assert_eq!(parse_hours(text).unwrap(), expected, "{text}");
        check(
            "mon-wed 08:00-18:00 Europe/Berlin",
            json!({ "days": ["mon", "tue", "wed"], "from": "08:00", "to": "18:00", "time_zone": "Europe/Berlin" }),
        );
        check("sat-mon", json!({ "days": ["sat", "sun", "mon"] }));
        check("fri,sun UTC", json!({ "days": ["fri", "sun"], "time_zone": "UTC" }));
        check("22:00-06:00", json!({ "from": "22:00", "to": "06:00" }));
        check("any", json!("any"));
        check("none", json!("none"));
        for text in ["", "08:00", "weekend", "mon tue", "mon-"] {
            assert!(parse_hours(text).is_err(), "{text}");
        }
    }
}
