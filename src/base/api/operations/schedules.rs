//! The runs of report schedules and backup schedules.

use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

operations! {
    /// Get the last and the next run of each report schedule and backup schedule.
    ListScheduleStatus: GET "/api/v1/schedule-status", Viewer {} -> ScheduleStatuses;
    /// Produce and deliver a scheduled report now.
    ///
    /// The response waits up to 15 seconds for the result.
    SendReport: POST "/api/v1/report-schedules/{name}/send", Owner { Path name: Name } -> ScheduleStatus;
    /// Write an additional backup now.
    ///
    /// The response waits up to 15 seconds for the result.
    RunBackup: POST "/api/v1/backup-schedules/{name}/run", Owner { Path name: Name } -> ScheduleStatus;
}

/// The state of all schedules.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ScheduleStatuses {
    /// The report schedules, ordered by name.
    pub reports: Vec<ScheduleStatus>,
    /// The backup schedules, ordered by name.
    pub backups: Vec<ScheduleStatus>,
}

/// The state of a schedule.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ScheduleStatus {
    /// The name of the schedule.
    pub name: Name,
    /// When it last ran, successfully or not.
    pub last_run: Option<UnixMillis>,
    /// When it is next due; null while it is disabled or jobs are paused.
    pub next_run: Option<UnixMillis>,
    /// Why the last run failed, or why the next one will.
    pub error: Option<String>,
    /// Whether a run that an administrator has requested is unfinished.
    pub pending: bool,
}
