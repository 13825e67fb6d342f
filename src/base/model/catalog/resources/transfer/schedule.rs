//! The triggers and deadlines of a transfer.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::catalog::fields::{FilePattern, deserialize_patterns, serialize_patterns, validate_patterns};
use crate::catalog::limits::MAX_FILE_PATTERNS;
use crate::catalog::{CronSchedule, FieldError, Pattern};
use crate::ids::Name;
use crate::units::TimeSpan;

/// When a transfer looks for files. `argosy transfer run` starts it at any time.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TransferTrigger {
    /// Take a file as soon as it arrives through Argosy. Ignored with `cron` or `manual`.
    #[default(true)]
    pub on_arrival: bool,
    /// The time between two scans of the source. Ignored with `cron` or `manual`.
    #[default(TimeSpan::secs(30))]
    #[schemars(extend("x-min" = "100ms", "x-max" = "30d"))]
    pub interval: TimeSpan,
    /// Run only at these times, such as `0 6 * * MON-FRI`: minute, hour, day, month and day of the week. A sixth field
    /// in front gives the second.
    #[schemars(length(min = 1, max = 256))]
    pub cron: Option<String>,
    /// What to do about times of `cron` at which the transfer could not run.
    pub missed_runs: MissedRuns,
    /// Run only on request.
    pub manual: bool,
}

/// What happens after scheduled runs were missed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MissedRuns {
    /// Run once, as soon as possible.
    #[default]
    Once,
    /// Wait for the next scheduled time.
    Skip,
}

impl TransferTrigger {
    /// Returns whether `on_arrival` and `interval` apply.
    pub fn is_continuous(&self) -> bool {
        self.cron.is_none() && !self.manual
    }

    pub(super) fn validate(&self) -> Result<(), FieldError> {
        if self.manual && self.cron.is_some() {
            return Err(FieldError::new("manual", "cannot be combined with `cron`"));
        }
        self.cron.as_deref().map_or(Ok(()), validate_cron)
    }
}

/// A recurring time by which a number of files must have arrived in the source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TransferDeadline {
    /// Identifies the deadline in events and in the status.
    pub name: Name,
    /// The times at which the files are due, such as `0 6 * * MON-FRI` for 06:00 on weekdays.
    #[schemars(length(min = 1, max = 256))]
    pub cron: String,
    /// The number of files that are expected. Files with the same path count as one.
    #[serde(default = "default_min_files")]
    #[schemars(range(min = 1, max = 1000))]
    pub min_files: u32,
    /// Count only the files whose name matches one of these globs. By default, all that the source selects.
    #[serde(
        default,
        serialize_with = "serialize_patterns",
        deserialize_with = "deserialize_patterns"
    )]
    #[schemars(with = "Vec<FilePattern>", length(max = MAX_FILE_PATTERNS))]
    pub include: Vec<Pattern>,
    /// Count only the files that arrive at most this long before the due time. By default, all since the previous one.
    #[serde(default)]
    #[schemars(extend("x-min" = "1s", "x-max" = "366d"))]
    pub window: Option<TimeSpan>,
    /// Record a warning this long before the due time if files are still missing.
    #[serde(default)]
    #[schemars(extend("x-min" = "1s", "x-max" = "366d"))]
    pub warn_before: Option<TimeSpan>,
}

pub(crate) fn default_min_files() -> u32 {
    1
}

impl TransferDeadline {
    pub(crate) fn validate(&self) -> Result<(), FieldError> {
        if self.window.is_some() && self.warn_before >= self.window {
            return Err(FieldError::new("warn_before", "must be shorter than `window`"));
        }
        validate_patterns("include", &self.include)?;
        validate_cron(&self.cron)
    }
}

pub(crate) fn validate_cron(expression: &str) -> Result<(), FieldError> {
    let schedule = CronSchedule::parse(expression, "UTC");
    schedule.map(drop).map_err(|error| FieldError::new("cron", error))
}
