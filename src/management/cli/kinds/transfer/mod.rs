//! Additional flags and subcommands of `argosy transfer`.

mod flags;
mod status;

use std::time::Instant;

use argosy_api::options::{DryRun, Revision};
use argosy_api::transfers::{
    self, FileFilter, FileSelection, FileState, ForgetFiles, GetTransferStatus, ListTransferFiles, PauseTransfer,
    PlannedFile, RecordedFile, ResumeTransfer, RetryFiles, RunTransfer, SkipFiles, TransferPlan, TransferState,
};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_model::units::TimeSpan;
use argosy_util::text::plural;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use self::flags::TransferArgs;
use crate::client::Reply;
use crate::confirm::ConfirmArgs;
use crate::error::{CliError, Exit};
use crate::output::{self, ColumnOf, Format};
use crate::resource::{CustomFlags, CustomVerbs, Extension, NameArg};
use crate::{Context, Run, events, limits, parse};

const PLAN_COLUMNS: &[ColumnOf<PlannedFile>] = &[
    ("PATH", |row| json!(row.path)),
    ("BYTES", |row| json!(row.size)),
    ("TO", |row| json!(row.targets)),
];
const FILE_STATES: &[&str] = &["active", "retrying", "failed", "in-doubt", "skipped", "kept"];
const FILE_COLUMNS: &[ColumnOf<RecordedFile>] = &[
    ("PATH", |row| json!(row.path)),
    ("BYTES", |row| json!(row.size)),
    ("STATE", |row| json!(row.state)),
    ("ATTEMPTS", |row| json!(row.attempts)),
    ("NEXT-ATTEMPT", |row| json!(row.retry_at)),
    ("ERROR", |row| json!(row.error)),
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
        #[arg(long, value_parser = parse::one_of::<FileState>(FILE_STATES))]
        state: Option<FileState>,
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
    extension.rows = status::rows;
    extension.describe = status::describe;
}

impl Run for TransferCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let print = |name, outcome, changed: Reply<Revision>| {
            let message = format!("transfer `{name}` {outcome} (revision {})", changed.revision);
            context.print(&message, &changed.json)
        };
        match self {
            Self::Status { target, watch } => status::print(context, &target.name, watch).await,
            Self::Run {
                target,
                dry_run,
                wait,
                timeout,
            } => {
                let name = target.name.clone();
                let dry_run = DryRun { dry_run };
                let run = context.call(RunTransfer { name, dry_run }).await?;
                match run.value {
                    transfers::Run::Plan(plan) => print_plan(context, &target.name, &plan, &run.json),
                    transfers::Run::Started { requested_at } if wait => {
                        await_run(context, &target.name, requested_at, timeout).await
                    }
                    transfers::Run::Started { .. } => {
                        context.print(&format!("transfer `{}` started", target.name), &run.json)
                    }
                }
            }
            Self::Pause(NameArg { name }) => print(name.clone(), "paused", context.call(PauseTransfer { name }).await?),
            Self::Resume(NameArg { name }) => {
                print(name.clone(), "resumed", context.call(ResumeTransfer { name }).await?)
            }
            Self::File(command) => command.run(context).await,
            Self::History { target, path, limit } => events::transfer_history(context, &target.name, path, limit).await,
        }
    }
}

impl Run for FileCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let split = |Selection { target, paths, all }| (target.name, FileSelection { paths, all });
        let (outcome, changed) = match self {
            Self::List { target, state } => {
                let list = |page| ListTransferFiles {
                    name: target.name.clone(),
                    filter: FileFilter { state },
                    page,
                };
                let files = context.client.list(list).await?.files;
                return output::print_table(context.format, FILE_COLUMNS, &files, &json!({ "files": files }));
            }
            Self::Retry(selection) => {
                let (name, selection) = split(selection);
                (
                    "queued for delivery",
                    context.call(RetryFiles { name, selection }).await?,
                )
            }
            Self::Skip { selection, confirm } => {
                let (name, selection) = split(selection);
                confirm.confirm(&format!("Give up these files of transfer `{name}`?"))?;
                ("skipped", context.call(SkipFiles { name, selection }).await?)
            }
            Self::Forget { selection, confirm } => {
                let (name, selection) = split(selection);
                confirm.confirm(&format!("Let transfer `{name}` deliver these files again?"))?;
                ("forgotten", context.call(ForgetFiles { name, selection }).await?)
            }
        };
        context.print(&format!("{} {outcome}", plural(changed.count, "file")), &changed.json)
    }
}

fn print_plan(context: &Context, name: &Name, plan: &TransferPlan, document: &Value) -> Result<(), CliError> {
    output::print_table(context.format, PLAN_COLUMNS, &plan.files, document)?;
    if context.format != Format::Table {
        return Ok(());
    }
    let total = plural(plan.total, "file");
    let waiting = plan.waiting;
    let mut text = format!("\n{total} would be taken, {waiting} not ready; nothing was changed");
    if plan.held > 0 {
        text += &format!("\n{}", held_error(plan.held, name));
    }
    text.extend(plan.note.iter().map(|note| format!("\nnote: {note}")));
    context.print(&text, document)
}

fn held_error(count: u64, name: &Name) -> CliError {
    let message = format!("the transfer holds {} as failed or in doubt", plural(count, "file"));
    CliError::new(Exit::Partial, message).with_hint(format!("run `argosy transfer file list {name}`"))
}

/// Waits for the end of the run that was requested at `requested_at`, and prints its result.
async fn await_run(
    context: &Context,
    name: &Name,
    requested_at: UnixMillis,
    timeout: TimeSpan,
) -> Result<(), CliError> {
    let started = Instant::now();
    let mut node = None;
    let mut error = None;
    loop {
        let status = context.call(GetTransferStatus { name: name.clone() }).await?.value;
        let report = status.report.unwrap_or_default();
        if let Some(run) = report.last_run.filter(|run| run.started_at >= requested_at) {
            context.print(&status::format_run(&run), &json!(run))?;
            return match report.failed + report.in_doubt {
                0 if run.failed == 0 => Ok(()),
                0 => Err(CliError::new(Exit::Partial, "not every file was delivered")
                    .with_hint(format!("run `argosy transfer history {name}`"))),
                held => Err(held_error(held, name)),
            };
        }
        if let Some(new) = status.error.as_ref()
            && status.error != error
        {
            output::warn(format!("the transfer is blocked, and keeps trying: {new}"));
        }
        error = status.error;
        let reason = if status.state == TransferState::Paused {
            "the transfer was paused".to_owned()
        } else if *node.get_or_insert_with(|| status.node.clone()) != status.node {
            "the transfer has moved to another node".to_owned()
        } else if started.elapsed() >= timeout.0 {
            format!("the run has not ended within {timeout}")
        } else {
            tokio::time::sleep(limits::TRANSFER_POLL_INTERVAL).await;
            continue;
        };
        return Err(CliError::new(Exit::Unknown, reason).with_hint(format!("run `argosy transfer status {name}`")));
    }
}
