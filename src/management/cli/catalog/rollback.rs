//! `argosy history rollback REVISION`: restores objects to their state at a revision, as a new change.

use argosy_api::changes::{Planned, Rollback, RollbackTarget, SkippedFields};
use argosy_api::options::{DryRun, Idempotency, WriteOptions};
use argosy_model::catalog::ObjectKey;
use clap::Args;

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
    /// Also roll back passwords, keys, tokens, trusted CAs, bans and `enabled` flags
    #[arg(long)]
    with_credentials: bool,

    /// Do not prompt for confirmation; required without a terminal
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    change: ChangeArgs,
}

fn parse_object_ref(text: &str) -> Result<ObjectKey, ValueError> {
    let (kind, name) = text
        .split_once('/')
        .ok_or(ValueError::Expected("KIND/NAME, such as account/alice"))?;
    let kind = parse::kind(kind)?;
    let name = name.parse().map_err(ValueError::invalid)?;
    Ok(ObjectKey { kind, name })
}

impl Run for RollbackArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let mut rollback = Rollback {
            write: WriteOptions::default(),
            dry_run: DryRun { dry_run: true },
            idempotency: Idempotency::default(),
            target: RollbackTarget {
                revision: self.revision,
                objects: self.object,
                with_credentials: self.with_credentials,
            },
        };

        if self.change.dry_run {
            return edit::print_plan(context, &context.call(rollback).await?);
        }

        if !self.yes {
            if !confirm::is_interactive() {
                let message = "cannot prompt for confirmation without a terminal";
                return Err(CliError::usage(message).with_hint("review the rollback with --dry-run, then pass --yes"));
            }
            let planned = context.call(rollback.clone()).await?;
            planned.warnings.iter().for_each(output::warn);
            let question = format!("{}Proceed?", diff::render_plan(&planned.details));
            confirm::prompt_for_plan(context, &question, planned.details.plan.as_ref()).await?;
        }

        rollback.dry_run = DryRun::default();
        rollback.write = self.change.options();
        rollback.idempotency = self.change.idempotency()?;
        let response = context.call(rollback).await?;

        if context.format == Format::Table {
            output::emit(&diff::render_plan(&response.details))?;
            print_skipped(&response.details, self.with_credentials)?;
        }
        edit::print_result(
            context,
            &format!("rolled back to revision {}", self.revision),
            &response,
        )
    }
}

/// Prints the fields that were not rolled back. Some are skipped even with `--with-credentials`.
fn print_skipped(planned: &Planned, with_credentials: bool) -> Result<(), CliError> {
    let hint = if with_credentials {
        ""
    } else {
        " (use --with-credentials to roll back these fields too)"
    };
    let mut text = String::new();
    for SkippedFields { kind, name, fields } in planned.skipped.iter().flatten() {
        text += &format!(
            "Not restored in {kind} `{name}`: {}{hint}\n",
            one_line(&fields.join(", "))
        );
    }
    output::emit(&text)
}
