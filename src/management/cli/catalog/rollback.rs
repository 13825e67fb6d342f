//! `argosy history rollback` and `undo`: revert the changes after a revision, or one change, as a new change.

use argosy_api::changes::{Changed, Planned, Rollback, RollbackTarget, SkippedFields, Undo, UndoTarget};
use argosy_api::options::{DryRun, Idempotency, WriteOptions};
use argosy_model::catalog::ObjectKey;
use clap::Args;

use crate::client::Reply;
use crate::error::CliError;
use crate::output::{self, Format, diff, one_line};
use crate::parse::{self, ValueError};
use crate::resource::edit::{self, ChangeArgs};
use crate::{Context, Run, confirm};

/// Arguments of `argosy history rollback`.
#[derive(Debug, Args)]
pub struct RollbackArgs {
    /// Revision to roll back to
    revision: u64,
    /// Roll back only this object; can be repeated
    #[arg(long, value_name = "KIND/NAME", value_parser = parse_object_ref)]
    object: Vec<ObjectKey>,
    /// Also revoke the credentials that were added or replaced since, as after a theft
    #[arg(long)]
    revoke_new: bool,
    #[command(flatten)]
    revert: RevertArgs,
}

/// Arguments of `argosy history undo`.
#[derive(Debug, Args)]
pub struct UndoArgs {
    /// Revision of the change
    revision: u64,
    #[command(flatten)]
    revert: RevertArgs,
}

/// The options of both commands.
#[derive(Debug, Args)]
struct RevertArgs {
    /// Also restore the credentials, keys and `enabled` flag of this object; can be repeated
    #[arg(long, value_name = "KIND/NAME", value_parser = parse_object_ref)]
    revive: Vec<ObjectKey>,
    /// Do not prompt for confirmation; required without a terminal
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

/// What is reverted.
enum Target {
    Rollback(RollbackTarget),
    Undo(UndoTarget),
}

/// Parses `KIND/NAME`.
pub(super) fn parse_object_ref(text: &str) -> Result<ObjectKey, ValueError> {
    let (kind, name) = text
        .split_once('/')
        .ok_or(ValueError::Expected("KIND/NAME, such as account/alice"))?;
    let kind = parse::kind(kind)?;
    let name = name.parse().map_err(ValueError::invalid)?;
    Ok(ObjectKey { kind, name })
}

impl Run for RollbackArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let target = Target::Rollback(RollbackTarget {
            revision: self.revision,
            objects: self.object,
            revive: self.revert.revive.clone(),
            revoke_new: self.revoke_new,
        });
        let summary = format!("rolled back to revision {}", self.revision);
        self.revert.perform(context, &target, &summary).await
    }
}

impl Run for UndoArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let target = Target::Undo(UndoTarget {
            revision: self.revision,
            revive: self.revert.revive.clone(),
        });
        let summary = format!("change {} undone", self.revision);
        self.revert.perform(context, &target, &summary).await
    }
}

impl RevertArgs {
    async fn perform(&self, context: &Context, target: &Target, summary: &str) -> Result<(), CliError> {
        if self.change.dry_run {
            return edit::print_plan(context, &target.send(context, None).await?);
        }

        if !self.yes {
            if !confirm::is_interactive() {
                let message = "cannot prompt for confirmation without a terminal";
                return Err(CliError::usage(message).with_hint("review the change with --dry-run, then pass --yes"));
            }
            let planned = target.send(context, None).await?;
            planned.warnings.iter().for_each(output::warn);
            let question = format!("{}Proceed?", diff::render_plan(&planned.details));
            confirm::prompt_for_plan(context, &question, planned.details.plan.as_ref()).await?;
        }

        let response = target.send(context, Some(&self.change)).await?;

        if context.format == Format::Table {
            output::emit(&diff::render_plan(&response.details))?;
            print_skipped(&response.details)?;
        }
        edit::print_result(context, summary, &response)
    }
}

impl Target {
    /// Makes the change, or a dry run if there is no `change`.
    async fn send(&self, context: &Context, change: Option<&ChangeArgs>) -> Result<Reply<Changed<Planned>>, CliError> {
        let write: WriteOptions = change.map(ChangeArgs::options).unwrap_or_default();
        let idempotency: Idempotency = change.map(ChangeArgs::idempotency).transpose()?.unwrap_or_default();
        let dry_run = DryRun {
            dry_run: change.is_none(),
        };

        match self {
            Self::Rollback(target) => {
                let target = target.clone();
                context
                    .call(Rollback {
                        write,
                        dry_run,
                        idempotency,
                        target,
                    })
                    .await
            }
            Self::Undo(target) => {
                let target = target.clone();
                context
                    .call(Undo {
                        write,
                        dry_run,
                        idempotency,
                        target,
                    })
                    .await
            }
        }
    }
}

/// Prints the fields that were not restored.
fn print_skipped(planned: &Planned) -> Result<(), CliError> {
    let mut text = String::new();
    for SkippedFields { kind, name, fields } in planned.skipped.iter().flatten() {
        text += &format!("  {kind} `{name}`: {}\n", one_line(&fields.join(", ")));
    }
    if !text.is_empty() {
        text.insert_str(0, "Not rolled back:\n");
        text += "Credentials and `enabled` flags are rolled back only for the objects that --revive names.\n";
    }
    output::emit(&text)
}
