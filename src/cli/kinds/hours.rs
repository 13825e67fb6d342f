//! The `--hours` flag of accounts and services.

use clap::Args;
use serde_json::{Value, json};

use crate::cli::parse::{NONE, ValueError};
use crate::cli::resource::{Fields, put};

const DAYS: [&str; 7] = ["mon", "tue", "wed", "thu", "fri", "sat", "sun"];

/// The times at which access is allowed.
#[derive(Debug, Args)]
pub struct HoursArgs {
    /// When access is allowed: 'mon-fri 08:00-18:00 Europe/Berlin'; can be repeated; `none` for always
    #[arg(long, value_name = "HOURS", value_parser = hours, help_heading = "Restrictions")]
    hours: Vec<Value>,
}

impl HoursArgs {
    /// Sets `restrictions.hours` if the flag was given.
    pub fn put(self, fields: &mut Fields) {
        let given = !self.hours.is_empty();
        let hours: Vec<_> = self.hours.into_iter().filter(|hours| !hours.is_null()).collect();
        put(fields, "restrictions.hours", given.then_some(hours));
    }
}

/// `[DAYS] [FROM-TO] [ZONE]` as the API has it; `none` is null.
fn hours(text: &str) -> Result<Value, ValueError> {
    if text == NONE {
        return Ok(Value::Null);
    }
    let mut hours = Fields::new();
    for word in text.split_whitespace() {
        let (field, value) = if word.starts_with(|first: char| first.is_ascii_digit()) {
            let (from, to) = word
                .split_once('-')
                .ok_or(ValueError::Expected("a time range such as 08:00-18:00"))?;
            hours.insert("from".to_owned(), from.into());
            ("to", json!(to))
        } else if word.contains('/') || word == "UTC" {
            ("zone", json!(word))
        } else {
            ("days", json!(days(word)?))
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

/// `mon-fri,sun` as days.
fn days(text: &str) -> Result<Vec<&'static str>, ValueError> {
    let refuse = || ValueError::Expected("days such as mon-fri or sat,sun");
    let number = |word: &str| DAYS.iter().position(|day| *day == word).ok_or_else(refuse);
    let mut days = Vec::new();
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let (mut day, last) = (number(first)?, number(last)?);
        // A span can lead over Sunday.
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
    fn hours_are_written_as_people_say_them() {
        let check = |text: &str, expected: Value| assert_eq!(hours(text).unwrap(), expected, "{text}");
        check(
            "mon-wed 08:00-18:00 Europe/Berlin",
            json!({ "days": ["mon", "tue", "wed"], "from": "08:00", "to": "18:00", "zone": "Europe/Berlin" }),
        );
        check("sat-mon", json!({ "days": ["sat", "sun", "mon"] }));
        check("fri,sun UTC", json!({ "days": ["fri", "sun"], "zone": "UTC" }));
        check("22:00-06:00", json!({ "from": "22:00", "to": "06:00" }));
        check("none", Value::Null);
        for text in ["", "08:00", "weekend", "mon tue", "mon-"] {
            assert!(hours(text).is_err(), "{text}");
        }
    }
}
