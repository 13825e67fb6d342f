//! The runs of schedules, and the errors of other objects that have a job but no page of their own.

use argosy_api::cluster::ListJobs;
use argosy_api::schedules::{ListScheduleStatus, RunBackup, ScheduleStatus, SendReport};

use crate::navigation::form_url;
use crate::prelude::*;

/// Returns the status of each object of `kind`, if they are schedules.
pub async fn statuses(ctx: &Context, kind: Kind) -> Result<Vec<ScheduleStatus>> {
    Ok(match kind {
        _ if ctx.is_limited() => Vec::new(),
        Kind::ReportSchedule => ctx.call(ListScheduleStatus {}).await?.reports,
        Kind::BackupSchedule => ctx.call(ListScheduleStatus {}).await?.backups,
        _ => Vec::new(),
    })
}

/// Returns why the job of the settings or of an `expected-file` is failing.
pub async fn job_error(ctx: &Context, kind: Kind, name: &str) -> Result<Option<String>> {
    let id = match kind {
        _ if ctx.is_limited() => return Ok(None),
        Kind::Settings => format!("notifications/{name}"),
        Kind::ExpectedFile => format!("{kind}/{name}"),
        _ => return Ok(None),
    };
    let jobs = ctx.call(ListJobs {}).await?.jobs;
    Ok(jobs.into_iter().find(|job| job.name == id).and_then(|job| job.error))
}

/// Runs a schedule at once.
pub async fn run(ctx: Context, Path((plural, name)): Path<(String, String)>) -> Result {
    let kind = super::parse_kind(&plural)?;
    let page = form_url(kind, &name);
    let name = name.parse()?;
    let (status, success) = match kind {
        Kind::ReportSchedule => (ctx.call(SendReport { name }).await?, "The report was delivered"),
        Kind::BackupSchedule => (ctx.call(RunBackup { name }).await?, "The backup was written"),
        _ => return Err(Error::not_found()),
    };
    let toast = match status.error {
        _ if status.pending => "The run has started",
        Some(_) => "The run has failed",
        None => success,
    };
    Ok(ctx.redirect(&page, toast))
}
