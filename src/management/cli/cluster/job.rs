//! `argosy node job ...`: shows and controls the background work that runs on one node at a time.

use argosy_api::cluster::{JobStatus, ListJobs, PauseJobs, ResumeJobs};
use clap::Subcommand;
use serde_json::json;

use crate::error::CliError;
use crate::output::{self, ColumnOf, one_line};
use crate::{Context, Run};

const COLUMNS: &[ColumnOf<JobStatus>] = &[
    ("JOB", |row| json!(row.name)),
    ("STATE", |row| json!(row.state)),
    ("NODE", |row| json!(row.node)),
    ("SINCE", |row| json!(row.since)),
    ("ERROR", |row| json!(row.error)),
];

/// Subcommands of `argosy node job`.
#[derive(Debug, Subcommand)]
pub enum JobCommand {
    /// List the jobs and the nodes that run them
    List,
    /// Stop all jobs until they are resumed
    ///
    /// Event handlers stop too, and later continue where they stopped. Clients are not affected.
    Pause,
    /// Let paused jobs run again, or a restored cluster take over
    ///
    /// After a restore or a recovery, a cluster only reads its storages and connects to nobody until this command. It is
    /// refused while a node of the original cluster is using one of the storages, and first repeats the revocations
    /// that the original has made since the backup.
    Resume,
}

impl Run for JobCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        match self {
            Self::List => list(context).await,
            Self::Pause => context.print("jobs paused", &context.call(PauseJobs {}).await?.json),
            Self::Resume => {
                let resumed = context.call(ResumeJobs {}).await?;
                let mut message = "jobs resumed".to_owned();
                for object in &resumed.withdrawn {
                    message += &format!("\n{object} has lost the access that the original cluster had revoked");
                }
                context.print(&message, &resumed.json)
            }
        }
    }
}

async fn list(context: &Context) -> Result<(), CliError> {
    let list = context.call(ListJobs {}).await?;
    output::print_table(context.format, COLUMNS, &list.jobs, &list.json)?;
    if let Some(pause) = &list.pause {
        let reason = one_line(&pause.reason);
        eprintln!("warning: jobs are paused ({reason}); run `argosy node job resume`");
    }
    Ok(())
}
