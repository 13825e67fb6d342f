//! `argosy history`: lists past changes, and compares revisions of an object.

use argosy_api::changes::{CompareRevisions, ComparisonQuery, HistoryEntry, HistoryFilter, ListHistory};
use argosy_api::objects::NamePattern;
use argosy_model::catalog::{Justification, Kind};
use argosy_model::ids::Name;
use clap::{Args, Subcommand};
use serde_json::json;

use super::rollback::{RollbackArgs, UndoArgs};
use crate::error::CliError;
use crate::output::{self, ColumnOf, Format, diff, format_time, one_line};
use crate::resource::read;
use crate::{Context, Run, parse};

const COLUMNS: &[ColumnOf<HistoryEntry>] = &[
    ("REVISION", |row| json!(row.revision)),
    ("TIME", |row| json!(row.at)),
    ("ACTOR", |row| json!(row.actor)),
    ("APPROVED BY", |row| {
        if row.justification.emergency_override {
            json!("(override)")
        } else {
            json!(row.justification.approved_by)
        }
    }),
    ("FROM", |row| json!(row.from)),
    ("ACTION", |row| json!(row.action)),
    ("KIND", |row| json!(row.kind)),
    ("NAME", |row| json!(row.name)),
    ("CHANGED FIELDS", |row| json!(row.changed_fields)),
];

/// Arguments of `argosy history`.
#[derive(Debug, Args)]
pub struct HistoryArgs {
    /// Show the changes made by this revision
    #[arg(conflicts_with_all = ["kind", "name", "actor"])]
    revision: Option<u64>,
    /// Filter by object kind
    #[arg(long, value_name = "KIND", value_parser = parse::kind)]
    kind: Option<Kind>,
    /// Filter by object name; `*` matches any characters and `?` matches one
    #[arg(long, value_name = "PATTERN")]
    name: Option<String>,
    /// Filter by administrator; a user of the local socket is recorded as USER@NODE
    #[arg(long, value_name = "NAME")]
    actor: Option<String>,
    /// Maximum number of entries to list, newest first
    #[arg(long, value_name = "NUMBER", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    #[command(subcommand)]
    command: Option<HistoryCommand>,
}

#[derive(Debug, Subcommand)]
enum HistoryCommand {
    /// Compare an object at two revisions, or at one revision and now
    Diff(DiffArgs),
    /// Undo one change and keep all later ones, as a new change
    ///
    /// It is refused if it would restore a revoked credential or enable a login, unless --revive names the object.
    Undo(UndoArgs),
    /// Restore objects to their state at a revision, as a new change
    ///
    /// The changes made by the given revision are preserved. To undo only one change, use `history undo`.
    ///
    /// Passwords, keys, tokens, bans, `enabled` flags and the CAs that a service trusts are only rolled back for the
    /// objects that --revive names.
    Rollback(RollbackArgs),
}

/// Arguments of `argosy history diff`.
#[derive(Debug, Args)]
struct DiffArgs {
    /// Kind of the object
    #[arg(value_parser = parse::kind)]
    kind: Kind,
    /// Name of the object
    name: Name,
    /// Revision to compare from
    from: u64,
    /// Revision to compare to [default: the current state]
    to: Option<u64>,
}

impl Run for HistoryArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        if let Some(command) = self.command {
            // clap's own check for this would also reject the global options.
            if self.revision.is_some() || self.kind.is_some() || self.name.is_some() || self.actor.is_some() {
                let message = "a revision or a filter cannot come before `diff`, `undo` or `rollback`";
                return Err(CliError::usage(message).with_hint("to roll back only some objects, use --object"));
            }
            return match command {
                HistoryCommand::Diff(args) => args.run(context).await,
                HistoryCommand::Undo(args) => args.run(context).await,
                HistoryCommand::Rollback(args) => args.run(context).await,
            };
        }

        if let Some(revision) = self.revision {
            return show_revision(context, revision).await;
        }

        let Self { kind, actor, name, .. } = self;
        let filter = HistoryFilter { kind, actor };
        let pattern = NamePattern { name };
        let list = |page| ListHistory {
            filter: filter.clone(),
            pattern: pattern.clone(),
            page,
        };

        let limit = usize::try_from(self.limit).unwrap_or(usize::MAX);
        let mut entries = context.client.list_first(limit, list).await?.entries;
        entries.truncate(limit);

        let is_used = |(title, cell): &&ColumnOf<HistoryEntry>| {
            *title != "APPROVED BY" || entries.iter().any(|row| !cell(row).is_null())
        };
        let columns = Vec::from_iter(COLUMNS.iter().filter(is_used).copied());
        output::print_table(context.format, &columns, &entries, &json!(entries))
    }
}

/// Prints the changes made by one revision.
async fn show_revision(context: &Context, revision: u64) -> Result<(), CliError> {
    let page = read::revision(context, revision).await?;
    if context.format != Format::Table {
        return output::print_value(context.format, &json!(page));
    }

    let from = page
        .from
        .map_or("on the node itself".to_owned(), |from| format!("from {from}"));
    let at = format_time(page.at);
    let actor = one_line(&page.actor);
    let mut text = format!("Revision {revision}, {at}, by {actor} {from}\n");

    let Justification {
        reason,
        change_request,
        approved_by,
        emergency_override,
    } = &page.justification;
    text.extend(
        approved_by
            .iter()
            .zip(change_request)
            .map(|(by, id)| format!("Approved by {} (change request {id})\n", one_line(by))),
    );
    text.extend(emergency_override.then_some("Made with an emergency override, without approval\n"));
    text.extend(reason.iter().map(|reason| format!("Reason: {}\n", one_line(reason))));

    text.push('\n');
    for change in &page.objects {
        text += &diff::render_change(&change.diff);
    }
    output::emit(&text)
}

impl Run for DiffArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let Self { kind, name, from, to } = self;
        let query = ComparisonQuery { kind, name, from, to };
        let comparison = context.call(CompareRevisions { query }).await?;
        match context.format {
            Format::Table => {
                output::emit(&(diff::render_change(&comparison.diff) + &diff::render_access(&comparison.access)))
            }
            format => output::print_value(format, &comparison.json),
        }
    }
}
