//! Additional flags and subcommands of `argosy transfer`.

mod flags;
mod status;

use std::time::Instant;

use argosy_api::options::DryRun;
use argosy_api::transfers::{
    self, GetTransferStatus, PauseEnd, PauseTransfer, PlannedFile, ResumeTransfer, RunTransfer, TransferPlan,
    TransferState,
};
use argosy_model::catalog::Kind;
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::units::TimeSpan;
use argosy_util::text::plural;
use clap::Subcommand;
use serde_json::{Value, json};

use self::flags::TransferArgs;
use crate::error::{CliError, Exit};
use crate::output::{self, ColumnOf, Format};
use crate::pause::{self, EndArgs};
use crate::resource::{CustomFlags, CustomVerbs, Extension, NameArg};
use crate::{Context, Run, limits};

const PLAN_COLUMNS: &[ColumnOf<PlannedFile>] = &[
    ("PATH", |row| json!(row.path)),
    ("BYTES", |row| json!(row.size)),
    ("TO", |row| json!(row.targets)),
];

/// Additional subcommands of `argosy transfer`.
#[derive(Debug, Subcommand)]
enum TransferCommand {
    /// Show what a transfer is doing, and which files are moving, waiting or failing
    ///
    /// For what it has done, run `argosy file list --transfer NAME`. To handle a failed or held file, run
    /// `argosy file retry`, `argosy file release` or `argosy file skip`.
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
        /// Wait until the run has ended, and exit with code 6 if the transfer is blocked, or a file has failed or is in doubt, also from an earlier run
        #[arg(long, conflicts_with = "dry_run")]
        wait: bool,
        /// Maximum time to wait; the run continues after it
        #[arg(long, value_name = "DURATION", default_value = "1h", requires = "wait")]
        timeout: TimeSpan,
    },
    /// Stop a transfer from starting further files
    ///
    /// With an end, the transfer continues automatically, and makes up a scheduled run that it has missed. The new
    /// pause replaces an earlier one.
    Pause {
        #[command(flatten)]
        target: NameArg,
        #[command(flatten)]
        end: EndArgs,
    },
    /// Let a paused transfer continue
    Resume(NameArg),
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
            Self::Pause { target, end } => {
                let name = target.name.clone();
                let end = PauseEnd::from(end);
                let changed = context.call(PauseTransfer { name, end }).await?;
                pause::print(context, Kind::Transfer, &target.name, Some(end), &changed)
            }
            Self::Resume(target) => {
                let name = target.name.clone();
                let changed = context.call(ResumeTransfer { name }).await?;
                pause::print(context, Kind::Transfer, &target.name, None, &changed)
            }
        }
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
    let hint = format!("run `argosy transfer status {name}` for the cause, correct it, and use `argosy file retry`");
    CliError::new(Exit::Partial, message).with_hint(hint)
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
            report.note.iter().for_each(output::warn);
            return match report.failed + report.in_doubt {
                // An alert outlasts its outage by a moment, so only the run's own error counts.
                0 if status.state == TransferState::Blocked && status.error.is_some() => {
                    let reason = format!("the transfer is blocked: {}", status.error.unwrap_or_default());
                    Err(CliError::new(Exit::Partial, reason).with_hint("correct the cause, and run it again"))
                }
                0 if run.failed == 0 => Ok(()),
                0 => Err(CliError::new(Exit::Partial, "not every file was delivered")
                    .with_hint(format!("run `argosy file list --transfer {name}`"))),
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
