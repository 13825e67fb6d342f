//! The `calendar` resource.

use jiff::civil::Date;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::{FieldError, KindMetadata, Resource};

/// The holidays on which a transfer has no scheduled run and no file is expected.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["dates"]))]
pub struct Calendar {
    /// The holidays, such as `2027-03-26`, or `12-25` for every year.
    #[schemars(length(min = 1, max = 1000), extend("x-comma" = true, "uniqueItems" = true))]
    pub dates: Vec<String>,
}

impl Calendar {
    /// Returns whether `date` is a holiday.
    pub fn contains(&self, date: Date) -> bool {
        let text = date.to_string();
        self.dates.iter().any(|holiday| text.ends_with(holiday))
    }
}

impl Resource for Calendar {
    const METADATA: KindMetadata = KindMetadata {
        command: "transfer calendar",
        columns: &[("NAME", "name"), ("DATES", "spec.dates")],
        example: "\
Examples:
  argosy transfer calendar create bank-holidays --date 01-01,12-25,12-26 --date 2027-03-26,2027-03-29
  argosy transfer set orders --holidays bank-holidays",
        ..KindMetadata::new("calendar", "calendars", "Manage the holidays of transfers")
    };

    fn validate(&mut self) -> Result<(), FieldError> {
        for (index, text) in self.dates.iter().enumerate() {
            // 2000 was a leap year.
            let full = if text.len() == 5 {
                format!("2000-{text}")
            } else {
                text.clone()
            };
            if !full.parse::<Date>().is_ok_and(|date| date.to_string() == full) {
                let reason = "must be a date such as 2027-03-26, or 12-25 for every year";
                return Err(FieldError::new(format!("dates[{index}]"), reason));
            }
        }
        Ok(())
    }
}
