//! `argosy job ...`: shows and controls the background work that runs on one node at a time.

use clap::Subcommand;
use http::Method;

use crate::error::CliError;
use crate::output::{self, Column};
use crate::{Context, Run};

const COLUMNS: &[Column] = &[
    ("JOB", "name"),
    ("STATE", "state"),
    ("NODE", "node"),
    ("SINCE", "since"),
    ("ERROR", "error"),
];

/// Subcommands of `argosy job`.
#[derive(Debug, Subcommand)]
pub enum JobCommand {
    /// List the jobs and the nodes that run them
    List,
    /// Stop all jobs until they are resumed
    ///
    /// Event handlers stop too, and later continue where they stopped. Clients are not affected.
    Pause,
    /// Let paused jobs run again
    ///
    /// A restore or a recovery pauses all jobs. Do not resume them on a test copy of a cluster, because they would use the
    /// same storages and external services as the original.
    Resume,
}

impl Run for JobCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let (path, message) = match self {
            Self::List => return list(context).await,
            Self::Pause => ("/api/v1/jobs/pause", "jobs paused"),
            Self::Resume => ("/api/v1/jobs/resume", "jobs resumed"),
        };
        let response = context.client.send(Method::POST, path, &[], None).await?.body;
        output::print_message(context.format, message, &response)
    }
}

async fn list(context: &Context) -> Result<(), CliError> {
    let response = context.client.get("/api/v1/jobs").await?.body;
    let jobs = response["jobs"].as_array().map_or(&[][..], Vec::as_slice);
    output::print_rows(context.format, COLUMNS, jobs, &response)?;
    if !response["pause"].is_null() {
        let reason = output::format_scalar(&response["pause"]["reason"]);
        eprintln!("warning: jobs are paused ({reason}); run `argosy job resume`");
    }
    Ok(())
}
