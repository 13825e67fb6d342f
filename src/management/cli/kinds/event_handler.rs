//! Additional subcommands of `argosy event-handler`, and the status in `list` and `show`.

use argosy_api::handlers::{
    DeadLetter, DiscardDeadLetters, HandlerError, HandlerState, HandlerStatus, LetterSelection, ListDeadLetters,
    ListHandlerStatus, RetryDeadLetters, TestHandler,
};
use argosy_api::objects::Object;
use argosy_events::Fields;
use argosy_model::ids::Name;
use argosy_util::text::plural;
use clap::{Args, Subcommand};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::confirm::ConfirmArgs;
use crate::error::CliError;
use crate::output::{self, ColumnOf, format_scalar, format_time, one_line};
use crate::resource::read::ReadArgs;
use crate::resource::{CustomVerbs, Extension, NameArg};
use crate::{Context, Run};

const DEAD_LETTER_COLUMNS: &[ColumnOf<DeadLetter>] = &[
    ("ID", |row| json!(row.id)),
    ("FAILED", |row| json!(row.failed_at)),
    ("EVENT", |row| json!(row.event)[field!(Fields<'_>, event)].take()),
    ("ACCOUNT", |row| json!(row.event)[field!(Fields<'_>, account)].take()),
    ("PATH", |row| json!(row.event)[field!(Fields<'_>, path)].take()),
    ("RETRYING", |row| json!(row.retry)),
    ("ERROR", |row| json!(row.error)),
];

/// Additional subcommands of `argosy event-handler`.
#[derive(Debug, Subcommand)]
enum EventHandlerCommand {
    /// Send a sample event to the handler's target
    ///
    /// The node that you are connected to sends one `handler-sample` event, whatever the filter is and even if the handler
    /// is disabled. The event has the field `test` and describes a file that does not exist.
    Test(NameArg),
    /// List, retry and discard the events that a handler has given up on
    #[command(subcommand)]
    DeadLetter(DeadLetterCommand),
}

#[derive(Debug, Subcommand)]
enum DeadLetterCommand {
    /// List dead letters, oldest first
    ///
    /// With `-o json`, each has the complete event.
    List {
        #[command(flatten)]
        target: NameArg,
        #[command(flatten)]
        read: ReadArgs,
    },
    /// Deliver dead letters again
    ///
    /// They are delivered in the background with the handler's current action, and leave the list if that succeeds.
    Retry(Selection),
    /// Remove dead letters without delivering them
    ///
    /// The events remain in the audit log.
    Discard {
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
    /// IDs of the events, from `dead-letter list`
    #[arg(value_name = "ID")]
    ids: Vec<String>,
    /// Select all dead letters of the handler
    #[arg(long, conflicts_with = "ids")]
    all: bool,
}

/// Adds the verbs and the status to `extension`.
pub fn customize(extension: &mut Extension) {
    extension.verbs = CustomVerbs::of::<EventHandlerCommand>();
    extension.add_status = |context, handlers| Box::pin(add_status(context, handlers));
    extension.rows = |mut row| {
        row["last_error"] = HandlerStatus::deserialize(&row[field!(Object, status)])
            .ok()
            .and_then(describe_error)
            .into();
        vec![row]
    };
    extension.describe = |fields| {
        if let Ok(status) = HandlerStatus::deserialize(&fields[field!(Object, status)].take()) {
            fields["state"] = json!(status.state);
            fields["backlog"] = json!(status.backlog);
            fields["lag"] = json!(status.lag);
            fields["dead_letters"] = json!(status.dead_letters);
            fields["nodes"] = json!(status.nodes);
            fields["last_error"] = describe_error(status).into();
        }
    };
}

fn describe_error(status: HandlerStatus) -> Option<String> {
    let HandlerError { node, at, message } = status.last_error?;
    let has_recovered = status.state == HandlerState::Running;
    let prefix = if has_recovered { "recovered: " } else { "" };
    Some(one_line(&format!("{prefix}{message} ({node}, {})", format_time(at))))
}

async fn add_status(context: &Context, handlers: &mut [Value]) -> Result<(), CliError> {
    let statuses = context.call(ListHandlerStatus {}).await?.value.handlers;
    for handler in handlers {
        handler[field!(Object, status)] = json!(
            statuses
                .iter()
                .find(|status| handler[field!(Object, name)] == status.name.as_str())
        );
    }
    Ok(())
}

impl Run for EventHandlerCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let (changed, outcome) = match self {
            Self::Test(target) => return test(context, target.name).await,
            Self::DeadLetter(DeadLetterCommand::List { target, read }) => {
                let name = target.name;
                let read = read.options();
                let letters = context.call(ListDeadLetters { name, read }).await?.value.dead_letters;
                return output::print_table(context.format, DEAD_LETTER_COLUMNS, &letters, &json!(letters));
            }
            Self::DeadLetter(DeadLetterCommand::Retry(selection)) => {
                let (name, selection) = selection.into_parts()?;
                (
                    context.call(RetryDeadLetters { name, selection }).await?,
                    "queued for delivery",
                )
            }
            Self::DeadLetter(DeadLetterCommand::Discard { selection, confirm }) => {
                let (name, selection) = selection.into_parts()?;
                confirm.confirm(&format!("Discard these dead letters of event handler `{name}`?"))?;
                (context.call(DiscardDeadLetters { name, selection }).await?, "discarded")
            }
        };

        let letters = plural(changed.count, "dead letter");
        context.print(&format!("{letters} {outcome}"), &changed.json)
    }
}

impl Selection {
    fn into_parts(self) -> Result<(Name, LetterSelection), CliError> {
        let Self { target, ids, all } = self;
        if ids.is_empty() && !all {
            return Err(CliError::usage("give the IDs from `dead-letter list`, or --all"));
        }
        Ok((target.name, LetterSelection { ids, all }))
    }
}

async fn test(context: &Context, name: Name) -> Result<(), CliError> {
    let test = context.call(TestHandler { name }).await?;
    let node = &test.node;
    let id = format_scalar(&test.event[field!(Fields<'_>, id)]);
    if test.delivered {
        return context.print(&format!("{node} delivered the sample event {id}"), &test.json);
    }
    let error = one_line(test.error.as_deref().unwrap_or_default());
    Err(CliError::other(format!(
        "{node} failed to deliver the sample event: {error}"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_of_a_running_handler_is_marked_as_recovered() {
        let error = json!({ "message": "refused", "node": "n1", "at": "2027-01-31T12:00:00Z" });
        let describe = |state: &str| {
            let status = json!({
                "name": "h", "state": state, "backlog": 0, "lag": "0s", "dead_letters": 0, "last_error": error,
                "nodes": [],
            });
            describe_error(HandlerStatus::deserialize(&status).unwrap()).unwrap()
        };
        assert_eq!(describe("failing"), "refused (n1, 2027-01-31 12:00:00 UTC)");
        assert_eq!(describe("running"), "recovered: refused (n1, 2027-01-31 12:00:00 UTC)");
    }
}
