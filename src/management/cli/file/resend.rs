//! `argosy file resend`.

use argosy_api::files::{
    Direction, ListFiles, MAX_RESENT_FILES, Period, ResendFiles, ResendSelection, Resends, TrackedFile, TrackingFilter,
    TrackingState,
};
use argosy_model::ids::Name;
use argosy_util::error::Message;
use argosy_util::text::plural;
use clap::Args;
use serde_json::json;

use super::{COLUMNS, DIRECTIONS, PeriodArgs};
use crate::confirm::ConfirmArgs;
use crate::error::CliError;
use crate::output::{self, Format, format_time, one_line};
use crate::{Context, Run, parse};

/// Maximum number of files that one command sends again.
const MAX_FILES: usize = 10_000;

/// The arguments of `argosy file resend`.
#[derive(Debug, Args)]
pub struct ResendArgs {
    /// The tracking IDs
    #[arg(value_name = "ID", required_unless_present_any = ["direction", "partner", "since"], conflicts_with_all = ["direction", "partner", "since", "until", "dry_run"], num_args = 1..=MAX_RESENT_FILES)]
    ids: Vec<String>,
    /// Instead of IDs, all delivered files of a period that came from partners, or that went to them
    #[arg(long, value_name = "DIRECTION", requires = "since", value_parser = parse::one_of::<Direction>(DIRECTIONS))]
    direction: Option<Direction>,
    /// Only the files from or to this partner
    #[arg(long, value_name = "NAME")]
    partner: Option<Name>,
    #[command(flatten)]
    period: PeriodArgs,
    /// Only to this destination, as shown by `argosy file show`
    #[arg(long, value_name = "STORAGE:PATH")]
    destination: Option<String>,
    /// Only through this transfer
    #[arg(long, value_name = "NAME")]
    transfer: Option<Name>,
    /// Only list the files of the period
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: ConfirmArgs,
}

/// Returns the delivered files that `filter` selects, the oldest first.
async fn delivered_files(
    context: &Context,
    filter: TrackingFilter,
    period: Period,
) -> Result<Vec<TrackedFile>, CliError> {
    let request = |page| ListFiles {
        filter: filter.clone(),
        period: period.clone(),
        page,
    };
    let mut list = context.client.list_first(MAX_FILES, request).await?;
    list.gaps.iter().for_each(output::warn);
    if list.next.is_some() {
        return Err(CliError::failed(format!("more than {MAX_FILES} files match")).with_hint("choose a shorter period"));
    }

    list.files.retain(|file| !file.deliveries.is_empty());
    if list.files.is_empty() {
        return Err(CliError::failed("no transfer has delivered such a file").with_hint("see `argosy file list`"));
    }
    list.files.reverse();
    Ok(list.files)
}

impl Run for ResendArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let mut ids = self.ids;
        if ids.is_empty() && self.direction.is_none() {
            return Err(CliError::usage(
                "add `--direction in` for the files from partners, or `out` for those to them",
            ));
        }
        let mut preview = String::new();

        if self.direction.is_some() {
            let filter = TrackingFilter {
                partner: self.partner.as_ref().map(Name::to_string),
                direction: self.direction,
                transfer: self.transfer.as_ref().map(Name::to_string),
                state: vec![TrackingState::Delivered, TrackingState::Collected],
                ..TrackingFilter::default()
            };
            let files = delivered_files(context, filter, self.period.into()).await?;
            if self.dry_run {
                return output::print_table(context.format, COLUMNS, &files, &json!({ "files": files }));
            }

            let line =
                |file: &TrackedFile| one_line(&format!("{}  {}", format_time(file.arrived_at), file.name)) + "\n";
            preview = files.iter().map(line).collect();
            ids = files.into_iter().map(|file| file.id).collect();
        }
        let question = format!("Deliver {} again?", plural(ids.len() as u64, "file"));
        self.confirm.confirm_after(&preview, &question)?;

        let recipient = if self.direction == Some(Direction::Outbound) {
            self.partner
        } else {
            None
        };
        let mut reply = Resends { files: Vec::new() };
        for ids in ids.chunks(MAX_RESENT_FILES) {
            let selection = ResendSelection {
                ids: ids.to_vec(),
                transfer: self.transfer.clone(),
                destination: self.destination.clone(),
                partner: recipient.clone(),
            };
            reply
                .files
                .extend(context.call(ResendFiles { selection }).await?.value.files);
        }
        report(context, &reply)
    }
}

fn report(context: &Context, reply: &Resends) -> Result<(), CliError> {
    let queued = reply.files.iter().filter(|file| !file.destinations.is_empty());
    let lines = queued.map(|file| {
        one_line(&format!(
            "queued {} for {}; see `argosy file show {}`",
            file.name,
            file.destinations.join(", "),
            file.id
        )) + "\n"
    });
    match context.format {
        Format::Table => output::emit(&String::from_iter(lines))?,
        format => output::print_value(format, &json!(reply))?,
    }

    let mut errors = Vec::from_iter(reply.files.iter().filter_map(|file| {
        let detail = format!("cannot send {} again: {}", file.name, file.error.as_ref()?);
        Some(Message {
            detail: one_line(&detail),
            hint: file.hint.clone(),
        })
    }));
    let last = errors.pop();
    errors.iter().map(Message::to_string).for_each(output::warn);
    last.map_or(Ok(()), |error| Err(CliError::explained(error)))
}
