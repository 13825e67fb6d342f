//! The triggers of a transfer.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::catalog::{CronSchedule, FieldError};
use crate::units::TimeSpan;

/// When a transfer looks for files. `argosy transfer run` starts it at any time.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TransferTrigger {
    /// The time between two scans of the source. It cannot be combined with `cron` or `manual`.
    #[default(TimeSpan::secs(30))]
    #[schemars(extend("x-min" = "100ms", "x-max" = "30d"))]
    pub interval: TimeSpan,
    /// Run only at these times, such as `0 6 * * MON-FRI`: minute, hour, day, month and day of the week. A sixth field
    /// in front gives the second.
    #[schemars(length(min = 1, max = 256), extend("x-label" = "Schedule", "x-hint" = ""))]
    pub cron: Option<String>,
    /// Run only on request.
    #[schemars(extend("x-label" = "Only on request"))]
    pub manual: bool,
}

impl TransferTrigger {
    /// Returns whether files are taken as they arrive, and `interval` applies.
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

pub(crate) fn validate_cron(expression: &str) -> Result<(), FieldError> {
    let schedule = CronSchedule::parse(expression, "UTC");
    schedule.map(drop).map_err(|error| FieldError::new("cron", error))
}
