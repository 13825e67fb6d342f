//! Additional flags and subcommands of `argosy transfer`.

mod flags;
mod status;

use std::time::Instant;

use argosy_api::transfers::{FileAction, TransferReport};
use argosy_model::catalog::Kind;
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_model::units::TimeSpan;
use clap::{Args, Subcommand};
use http::Method;
use serde::Deserialize;
use serde_json::{Value, json};

use self::flags::TransferArgs;
use self::status::count_files;
use crate::client::percent_encode;
use crate::confirm::ConfirmArgs;
use crate::error::{CliError, Exit};
use crate::events::EventsCommand;
use crate::output::{self, Column, Format, format_scalar};
use crate::resource::edit::{object_path, print_result};
use crate::resource::read::{self, fetch_pages};
use crate::resource::{CustomFlags, CustomVerbs, Extension, NameArg};
use crate::{Context, Run, limits, parse};

const PLAN_COLUMNS: &[Column] = &[("PATH", "path"), ("BYTES", "size"), ("TO", "targets")];
const FILE_COLUMNS: &[Column] = &[
    ("PATH", "path"),
    ("BYTES", "size"),
    ("STATE", "state"),
    ("ATTEMPTS", "attempts"),
    ("NEXT-ATTEMPT", "retry_at"),
    ("ERROR", "error"),
];

/// Additional subcommands of `argosy transfer`.
#[derive(Debug, Subcommand)]
enum TransferCommand {
    /// Show what a transfer is doing, with the progress of its files
    Status {
        #[command(flatten)]
        target: NameArg,
        /// Keep showing the status as it changes, until interrupted
        #[arg(long)]
        watch: bool,
    },
    /// Look for files now, whatever the trigger
    Run {
        #[command(flatten)]
        target: NameArg,
        /// Only list the files that would be taken; works while the transfer is paused
        #[arg(long)]
        dry_run: bool,
        /// Wait until the run has ended, and exit with code 6 if a file has failed or is in doubt, also from an earlier run
        #[arg(long, conflicts_with = "dry_run")]
        wait: bool,
        /// Maximum time to wait; the run continues after it
        #[arg(long, value_name = "DURATION", default_value = "1h", requires = "wait")]
        timeout: TimeSpan,
    },
    /// Stop a transfer from starting further files
    Pause(NameArg),
    /// Let a paused transfer continue
    Resume(NameArg),
    /// List, retry, skip and forget the files that a transfer has a record of
    #[command(subcommand)]
    File(FileCommand),
    /// Show what a transfer has done, or what it has done with one file, newest first
    ///
    /// The history comes from the audit log. `argosy events search --path PATH` also shows who uploaded a file, and what
    /// other transfers did with it.
    History {
        #[command(flatten)]
        target: NameArg,
        /// The name or path of a file in the source or in a destination, or a glob
        #[arg(value_name = "PATH")]
        path: Option<String>,
        /// Maximum number of events, or 0 for all [default: 100 in a table, otherwise all]
        #[arg(long, value_name = "COUNT")]
        limit: Option<usize>,
    },
}

#[derive(Debug, Subcommand)]
enum FileCommand {
    /// List the files that are being delivered, have failed or are in doubt
    List {
        #[command(flatten)]
        target: NameArg,
        /// List the files in this state instead
        #[arg(long, value_parser = ["active", "retrying", "failed", "in-doubt", "skipped", "kept"])]
        state: Option<String>,
    },
    /// Send files again that have failed or are in doubt
    ///
    /// The partner may already have a file that is in doubt, so ask them first.
    Retry(Selection),
    /// Give up files that have failed or are in doubt
    ///
    /// They stay in the source, and are ignored until they change.
    Skip {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// Forget kept or skipped files, so that they are delivered again
    Forget {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
}

#[derive(Debug, Args)]
struct Selection {
    #[command(flatten)]
    target: NameArg,
    /// Paths in the source storage, from `transfer file list`
    #[arg(value_name = "PATH", value_parser = parse::virtual_path, required_unless_present = "all")]
    paths: Vec<VirtualPath>,
    /// Select all such files, except for those in doubt
    #[arg(long, conflicts_with = "paths")]
    all: bool,
}

/// Adds the flags, the verbs and the status to `extension`.
pub fn customize(extension: &mut Extension) {
    extension.create = CustomFlags::of::<TransferArgs<true>>();
    extension.set = CustomFlags::of::<TransferArgs<false>>();
    extension.update = Some(flags::update);
    extension.headings = flags::HEADINGS;
    extension.verbs = CustomVerbs::of::<TransferCommand>();
    extension.add_status = |context, transfers| Box::pin(status::add_status(context, transfers));
    (extension.rows, extension.describe) = (status::rows, status::describe);
}

fn route(target: &NameArg, rest: &str) -> String {
    format!("{}/{rest}", object_path(Kind::Transfer, &target.name))
}

async fn post(context: &Context, target: &NameArg, rest: &str, body: Option<&Value>) -> Result<Value, CliError> {
    Ok(context
        .client
        .send(Method::POST, &route(target, rest), &[], body)
        .await?
        .body)
}

impl Run for TransferCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        match self {
            Self::Status { target, watch } => status::print(context, &route(&target, "status"), watch).await,
            Self::Run {
                target, dry_run: true, ..
            } => print_plan(context, &target).await,
            Self::Run {
                target, wait, timeout, ..
            } => {
                let response = post(context, &target, "run", None).await?;
                if !wait {
                    return output::print_message(
                        context.format,
                        &format!("transfer `{}` started", target.name),
                        &response,
                    );
                }
                let requested_at = UnixMillis::deserialize(&response["requested_at"]).map_err(CliError::other)?;
                await_run(context, &target, requested_at, timeout).await
            }
            Self::Pause(target) => {
                let response = post(context, &target, "pause", None).await?;
                print_result(context, &format!("transfer `{}` paused", target.name), &response)
            }
            Self::Resume(target) => {
                let response = post(context, &target, "resume", None).await?;
                print_result(context, &format!("transfer `{}` resumed", target.name), &response)
            }
            Self::File(command) => command.run(context).await,
            Self::History { target, path, limit } => {
                // The history of a transfer outlasts it.
                let any = format!("/api/v1/events?transfer={}&limit=1", percent_encode(&target.name));
                if context.client.get(&any).await?.body["events"][0].is_null()
                    && let Err(error) = read::get(context, Kind::Transfer, &target.name).await
                    && error.status == Some(404)
                {
                    return Err(error);
                }
                EventsCommand::of_transfer(target.name, path, limit).run(context).await
            }
        }
    }
}

impl Run for FileCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let (selection, action, outcome) = match self {
            Self::List { target, state } => {
                let query = Vec::from_iter(state.map(|state| format!("state={state}")));
                let (files, _) = fetch_pages(context, &route(&target, "files"), query, "files").await?;
                return output::print_rows(context.format, FILE_COLUMNS, &files, &json!({ "files": files }));
            }
            Self::Retry(selection) => (selection, FileAction::Retry, "queued for delivery"),
            Self::Skip { selection, confirm } => {
                confirm.confirm(&format!("Give up these files of transfer `{}`?", selection.target.name))?;
                (selection, FileAction::Skip, "skipped")
            }
            Self::Forget { selection, confirm } => {
                confirm.confirm(&format!(
                    "Let transfer `{}` deliver these files again?",
                    selection.target.name
                ))?;
                (selection, FileAction::Forget, "forgotten")
            }
        };
        let body = json!({ "paths": selection.paths, "all": selection.all });
        let response = post(
            context,
            &selection.target,
            &format!("files/{}", action.as_str()),
            Some(&body),
        )
        .await?;
        let files = count_files(response["count"].as_u64().unwrap_or_default());
        output::print_message(context.format, &format!("{files} {outcome}"), &response)
    }
}

async fn print_plan(context: &Context, target: &NameArg) -> Result<(), CliError> {
    let plan = post(context, target, "run?dry_run=true", None).await?;
    let files = plan["files"].as_array().map_or(&[][..], Vec::as_slice);
    output::print_rows(context.format, PLAN_COLUMNS, files, &plan)?;
    if context.format != Format::Table {
        return Ok(());
    }
    let total = count_files(plan["total"].as_u64().unwrap_or_default());
    let mut text = format!(
        "\n{total} would be taken, {} not ready; nothing was changed",
        plan["waiting"]
    );
    if let Some(held) = plan["held"].as_u64().filter(|held| *held > 0) {
        text += &format!("\n{}", describe_held(held, &target.name));
    }
    if let Some(note) = plan["note"].as_str() {
        text += &format!("\nnote: {note}");
    }
    output::print_message(context.format, &text, &plan)
}

fn describe_held(count: u64, transfer: &str) -> String {
    let files = count_files(count);
    format!("the transfer holds {files} as failed or in doubt; run `argosy transfer file list {transfer}`")
}

/// Waits for the end of the run that was requested at `requested_at`, and prints its result.
async fn await_run(
    context: &Context,
    target: &NameArg,
    requested_at: UnixMillis,
    timeout: TimeSpan,
) -> Result<(), CliError> {
    let (name, started) = (&target.name, Instant::now());
    let (mut node, mut error) = (None, None);
    loop {
        let status = context.client.get(&route(target, "status")).await?.body;
        let report = TransferReport::deserialize(&status).unwrap_or_default();
        if let Some(run) = report.last_run.filter(|run| run.started_at >= requested_at) {
            output::print_message(context.format, &status::format_run(&run), &json!(run))?;
            let message = match report.failed + report.in_doubt {
                0 if run.failed == 0 => return Ok(()),
                0 => format!("not every file was delivered; run `argosy transfer history {name}`"),
                held => describe_held(held, name),
            };
            return Err(CliError::new(Exit::Partial, message));
        }
        if report.error.is_some() && report.error != error {
            eprintln!(
                "warning: the transfer is blocked, and keeps trying: {}",
                format_scalar(&status["error"])
            );
        }
        error = report.error;
        let reason = if status["state"] == "paused" {
            "the transfer was paused".to_owned()
        } else if *node.get_or_insert_with(|| status["node"].clone()) != status["node"] {
            "the transfer has moved to another node".to_owned()
        } else if started.elapsed() >= timeout.0 {
            format!("the run has not ended within {timeout}")
        } else {
            tokio::time::sleep(limits::TRANSFER_POLL_INTERVAL).await;
            continue;
        };
        return Err(CliError::new(
            Exit::Unknown,
            format!("{reason}; run `argosy transfer status {name}`"),
        ));
    }
}
