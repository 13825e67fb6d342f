//! `argosy change-request ...`: reviews, approves and rejects the changes that need a second administrator.

use argosy_api::Problem;
use argosy_api::approval::{
    Approval, ApproveChangeRequest, ChangeRequest, GetChangeRequest, ListChangeRequests, RejectChangeRequest,
    RequestFilter, RequestReview, RequestState,
};
use argosy_api::changes::Action;
use argosy_api::options::{ReadOptions, Wait, WriteOptions};
use clap::Subcommand;
use serde_json::json;

use crate::confirm::{ConfirmArgs, prompt_for_plan};
use crate::error::CliError;
use crate::output::{self, ColumnOf, Format, diff, format_time, one_line};
use crate::resource::edit;
use crate::{Context, Run};

const COLUMNS: &[ColumnOf<ChangeRequest>] = &[
    ("ID", |row| json!(row.id)),
    ("STATE", |row| json!(row.state)),
    ("REQUESTED BY", |row| json!(row.requested_by)),
    ("TIME", |row| json!(row.requested_at)),
    ("OBJECTS", |row| json!(row.subject())),
    ("REASON", |row| json!(row.reason)),
];

/// Subcommands of `argosy change-request`.
#[derive(Debug, Subcommand)]
pub enum ChangeRequestCommand {
    /// List the requests that wait for approval, newest first
    List {
        /// Also list those that are closed
        #[arg(long)]
        all: bool,
    },
    /// Show what a request would change, and its effect on access
    Show {
        /// The request's ID
        id: u64,
    },
    /// Approve a request, which applies it
    ///
    /// You must be another person than the requester, and be allowed to make the change yourself.
    Approve {
        /// The request's ID
        id: u64,
        /// Fail unless the effects are still those for which `show` printed this digest
        #[arg(long, value_name = "HEX")]
        digest: Option<String>,
        /// Wait until every node enforces the change
        #[arg(long)]
        wait: bool,
        #[command(flatten)]
        confirm: ConfirmArgs,
    },
    /// Reject a request, or withdraw your own; --reason tells the requester why
    #[command(alias = "withdraw")]
    Reject {
        /// The request's ID
        id: u64,
    },
}

impl Run for ChangeRequestCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let review = |id| {
            context.call(GetChangeRequest {
                id,
                read: ReadOptions::default(),
            })
        };

        match self {
            Self::List { all } => {
                let filter = || RequestFilter {
                    state: (!all).then_some(RequestState::Pending),
                };
                let list = |page| ListChangeRequests {
                    read: ReadOptions::default(),
                    filter: filter(),
                    page,
                };
                let requests = context.client.list(list).await?.requests;
                output::print_table(context.format, COLUMNS, &requests, &json!(requests))
            }
            Self::Show { id } => {
                let review = review(id).await?;
                let advice = match (&review.obstacle, &review.digest) {
                    (Some(obstacle), _) => format!("\nNote: {}", one_line(obstacle)),
                    (_, Some(digest)) => {
                        format!("\nTo approve it: argosy change-request approve {id} --digest {digest}")
                    }
                    _ => String::new(),
                };
                context.print((render(&review) + &advice).trim_end(), &review.json)
            }
            Self::Approve {
                id,
                digest,
                wait,
                confirm,
            } => {
                let review = review(id).await?;
                if review.obstacle.is_none() && review.plan.is_some() && confirm.prompts() {
                    let question = format!("{}\nApprove this change?", render(&review));
                    prompt_for_plan(context, &question, review.plan.as_ref()).await?;
                }

                let write = WriteOptions {
                    wait: wait.then_some(Wait::Enforced),
                    timeout: None,
                };
                let approval = Approval {
                    // Without a complete review, the empty digest makes the approval fail.
                    digest: Some(digest.or(review.value.digest).unwrap_or_default()),
                };

                let changed = context.call(ApproveChangeRequest { id, write, approval }).await?;
                edit::print_result(context, &format!("change request {id} approved and applied"), &changed)
            }
            Self::Reject { id } => {
                let request = context.call(RejectChangeRequest { id }).await?;
                context.print(&format!("change request {id} {}", request.state), &request.json)
            }
        }
    }
}

fn render(review: &RequestReview) -> String {
    let ChangeRequest {
        id,
        state,
        requested_by,
        reason,
        ..
    } = &review.request;

    let at = format_time(review.request.requested_at);
    let reason = one_line(reason);
    let mut text = format!("Change request {id} ({state}), {at}, by {requested_by}\nReason: {reason}\n");

    if let Some(decision) = &review.request.decision {
        let reason = decision
            .reason
            .as_deref()
            .map(|reason| format!(": {}", one_line(reason)));
        let by = &decision.by;
        let at = format_time(decision.at);
        let revision = decision.revision;
        text += &format!(
            "Decided by {by}, {at}, in revision {revision}{}\n",
            reason.unwrap_or_default()
        );
    }

    let Some(plan) = &review.plan else {
        return text + &format!("Objects: {}\n", review.request.subject());
    };

    text += &format!("Expires: {}\n\n", format_time(review.request.expires_at));
    for operation in &review.request.operations {
        text += &format!("Operation: {}\n", one_line(operation));
    }
    text += &diff::render_summary(plan);
    for change in plan.changes.iter().filter(|change| change.action != Action::Unchanged) {
        text += &diff::render_change(change);
    }
    text + &diff::render_access(&plan.access)
}

/// Prints the secrets of a change that waits for approval, or the whole response as JSON or YAML.
pub fn print_pending(format: Format, problem: &Problem) -> Result<(), CliError> {
    if format != Format::Table {
        return output::print_value(format, &json!(problem));
    }
    let Some(secrets) = &problem.members.secrets else {
        return Ok(());
    };
    for (name, secret) in &secrets.0 {
        output::emit(&if secrets.0.len() > 1 {
            format!("{name}  {secret}\n")
        } else {
            format!("{secret}\n")
        })?;
    }
    eprintln!("Save the secret above; it will not be shown again. It works once the change is approved.");
    Ok(())
}
