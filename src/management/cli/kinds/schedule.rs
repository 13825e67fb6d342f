//! The verbs that run a report schedule or a backup schedule at once, and the runs in `list` and `show`.

use argosy_api::objects::Object;
use argosy_api::schedules::{ListScheduleStatus, RunBackup, ScheduleStatus, SendReport};
use argosy_model::catalog::Kind;
use clap::Subcommand;
use serde_json::{Value, json};

use crate::error::CliError;
use crate::output::one_line;
use crate::resource::{CustomVerbs, Extension, NameArg};
use crate::{Context, Run};

/// Additional subcommands of `argosy report schedule`.
#[derive(Debug, Subcommand)]
pub enum ReportScheduleCommand {
    /// Produce and deliver the report now
    Send(NameArg),
}

/// Additional subcommands of `argosy backup schedule`.
#[derive(Debug, Subcommand)]
pub enum BackupScheduleCommand {
    /// Write an additional backup now
    Run(NameArg),
}

/// Adds the verb and the status of `kind` to `extension`.
pub fn customize(kind: Kind, extension: &mut Extension) {
    if kind == Kind::ReportSchedule {
        extension.verbs = CustomVerbs::of::<ReportScheduleCommand>();
        extension.add_status = |context, objects| Box::pin(add_status(context, Kind::ReportSchedule, objects));
    } else {
        extension.verbs = CustomVerbs::of::<BackupScheduleCommand>();
        extension.add_status = |context, objects| Box::pin(add_status(context, Kind::BackupSchedule, objects));
    }
    extension.describe = |fields| {
        let status = fields[field!(Object, status)].take();
        for name in [
            field!(ScheduleStatus, last_run),
            field!(ScheduleStatus, next_run),
            field!(ScheduleStatus, error),
        ] {
            fields[name] = status[name].clone();
        }
    };
}

async fn add_status(context: &Context, kind: Kind, objects: &mut [Value]) -> Result<(), CliError> {
    if objects.is_empty() {
        return Ok(());
    }
    let all = context.call(ListScheduleStatus {}).await?.value;
    let statuses = if kind == Kind::ReportSchedule {
        all.reports
    } else {
        all.backups
    };
    for object in objects {
        let status = statuses
            .iter()
            .find(|status| object[field!(Object, name)] == status.name.as_str());
        object[field!(Object, status)] = json!(status);
    }
    Ok(())
}

impl Run for ReportScheduleCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let Self::Send(NameArg { name }) = self;
        let reply = context.call(SendReport { name }).await?;
        context.print(outcome(&reply.value, "the report was delivered")?, &reply.json)
    }
}

impl Run for BackupScheduleCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let Self::Run(NameArg { name }) = self;
        let reply = context.call(RunBackup { name }).await?;
        context.print(outcome(&reply.value, "the backup was written")?, &reply.json)
    }
}

fn outcome(status: &ScheduleStatus, success: &'static str) -> Result<&'static str, CliError> {
    match &status.error {
        _ if status.pending => Ok("the run has not finished yet; `show` will have its result"),
        Some(error) => Err(CliError::failed(one_line(error))),
        None => Ok(success),
    }
}
