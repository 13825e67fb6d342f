//! `argosy file ...`: follows files, and acts on them.

mod archive;
mod change;
mod resend;
mod stored;

use argosy_api::audit::{EventFilter, EventOrder, EventPage, Order, SearchEvents};
use argosy_api::files::{
    AccountFilter, Delivery, Direction, DueTime, GetFile, GetProof, ListDeadlines, ListFiles, Period, ProofFilter,
    TrackedFile, TrackingFilter, TrackingState,
};
use argosy_events::{As2Subject, EventType};
use argosy_model::ids::Name;
use argosy_util::text::compact_size;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use self::archive::ArchiveCommand;
use self::change::ChangeCommand;
use self::resend::ResendArgs;
use self::stored::StoredCommand;
use crate::error::CliError;
use crate::output::{self, ColumnOf, Format, describe, format_time, one_line};
use crate::resource::read::warn_of_unknown_partners;
use crate::{Context, Run, alert, parse};

const STATES: &[&str] = &[
    "arrived",
    "rejected",
    "waiting",
    "delivered",
    "failed",
    "in-doubt",
    "skipped",
    "collected",
    "deleted",
];

const DIRECTIONS: &[&str] = &["in", "out"];

const COLUMNS: &[ColumnOf<TrackedFile>] = &[
    ("ID", |file| json!(file.id)),
    ("ARRIVED", |file| json!(file.arrived_at)),
    ("PARTNER", |file| json!(file.partners)),
    ("DIRECTION", |file| json!(file.direction())),
    ("SENDER", |file| json!(file.sender)),
    ("NAME", |file| json!(file.name)),
    ("SIZE", |file| json!(compact_size(file.size))),
    ("STATE", |file| json!(file.state)),
    ("NOW AT", |file| {
        file.copies.iter().map(|copy| copy.location.to_string()).collect()
    }),
    ("REASON", |file| json!(alert::reason_of(file))),
    ("NEXT", |file| json!(file.explanation.as_ref().map(alert::next_step))),
];

const DUE_COLUMNS: &[ColumnOf<DueTime>] = &[
    ("DUE", |due| json!(due.due)),
    ("NAME", |due| json!(due.deadline)),
    ("PARTNER", |due| json!(due.partner)),
    ("ACCOUNT", |due| json!(due.account)),
    ("TRANSFER", |due| json!(due.transfer)),
    ("STATE", |due| json!(due.state)),
    ("EXPECTED", |due| json!(due.expected)),
    ("ARRIVED", |due| json!(due.arrived)),
    ("LAST ARRIVAL", |due| json!(due.arrived_at)),
];

/// The flags of a period.
#[derive(Debug, Args)]
pub struct PeriodArgs {
    /// Start of the period: an RFC 3339 time, a date, `today`, `yesterday`, or a duration before now such as `7d`
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// End of the period, in the same forms; a date includes that day
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
}

impl From<PeriodArgs> for Period {
    fn from(PeriodArgs { since, until }: PeriodArgs) -> Self {
        Self { since, until }
    }
}

/// Subcommands of `argosy file`.
#[derive(Debug, Subcommand)]
pub enum FileCommand {
    /// List the files that have arrived on any node, the newest first
    ///
    /// Names are compared without regard to case. For what a transfer is working on now, run `argosy transfer status`.
    List {
        /// Only files from or to this partner
        #[arg(long, value_name = "NAME")]
        partner: Option<String>,
        /// Only files that came from a partner, or that went to one
        #[arg(long, value_name = "DIRECTION", value_parser = parse::one_of::<Direction>(DIRECTIONS))]
        direction: Option<Direction>,
        /// Only files that this account sent or downloaded
        #[arg(long, value_name = "NAME")]
        account: Option<String>,
        /// Only files that this transfer handles
        #[arg(long, value_name = "NAME")]
        transfer: Option<String>,
        /// Only files in these states, comma-separated
        #[arg(long, value_name = "STATES", value_delimiter = ',', ignore_case = true, value_parser = parse::one_of::<TrackingState>(STATES))]
        state: Vec<TrackingState>,
        /// Only files whose name contains this text or matches this glob
        #[arg(long, value_name = "TEXT")]
        name: Option<String>,
        #[command(flatten)]
        period: PeriodArgs,
        /// Maximum number of files
        #[arg(
            long,
            value_name = "NUMBER",
            default_value = "100",
            default_value_if("csv", "true", "100000")
        )]
        limit: std::num::NonZeroUsize,
        /// Print CSV, for a spreadsheet; the default limit is then 100,000
        #[arg(long)]
        csv: bool,
    },
    /// Show where a file is, and its state for each destination
    Show {
        /// The tracking ID, as shown by `argosy file list`
        #[arg(value_parser = parse::name)]
        id: String,
    },
    /// Write a signed proof of where a file was delivered, and when it was collected
    ///
    /// The page says how a partner verifies it with `ssh-keygen`.
    Proof {
        /// The tracking ID, as shown by `argosy file list`
        #[arg(value_parser = parse::name)]
        id: String,
        /// Only the deliveries to this partner
        #[arg(long, value_name = "NAME")]
        partner: Option<Name>,
    },
    /// Write the latest AS2 receipt of a file to standard output
    ///
    /// Check it with `openssl cms -verify -in RECEIPT -CAfile CERTIFICATE -partial_chain -purpose any`.
    Receipt {
        /// The tracking ID, as shown by `argosy file list`
        #[arg(value_parser = parse::name)]
        id: String,
        /// Only a receipt from or for this AS2 partner
        #[arg(long, value_name = "NAME")]
        partner: Option<String>,
    },
    #[command(flatten)]
    Change(ChangeCommand),
    /// Send delivered files once more, from the source or the archive
    ///
    /// The `overwrite` rule of each destination applies, so by default the earlier copy must be removed first. A file
    /// that has failed or is in doubt is only retried.
    Resend(ResendArgs),
    #[command(flatten)]
    Archive(ArchiveCommand),
    #[command(flatten)]
    Stored(StoredCommand),
}

/// Additional subcommands of `argosy file expected`.
#[derive(Debug, Subcommand)]
pub enum ExpectedCommand {
    /// Show whether expected files came in time
    ///
    /// Lists the due times of each expected-file: by default those of today, and the next.
    Status {
        /// Only the expected files of this partner
        #[arg(long, value_name = "NAME")]
        partner: Option<String>,
        /// Only the expected files of this account
        #[arg(long, value_name = "NAME")]
        account: Option<String>,
        #[command(flatten)]
        period: PeriodArgs,
    },
}

async fn print_receipt(context: &Context, id: String, partner: Option<String>) -> Result<(), CliError> {
    let filter = EventFilter {
        tracking_id: Some(id),
        types: vec![EventType::join(&[
            EventType::As2Received,
            EventType::As2ReceiptReceived,
        ])],
        ..EventFilter::default()
    };

    let order = EventOrder { order: Order::Newest };
    let found = context
        .call(SearchEvents {
            filter,
            order,
            page: Default::default(),
        })
        .await?;
    let records = found.json[field!(EventPage, events)].as_array().into_iter().flatten();
    let mut records = records.filter(|record| {
        partner
            .as_ref()
            .is_none_or(|partner| record[field!(As2Subject, partner)] == **partner)
    });

    let receipt = records.find_map(argosy_api::audit::as2_receipt);
    let receipt = receipt.ok_or_else(|| CliError::other("the audit log has no AS2 receipt for this file"))?;
    std::io::Write::write_all(&mut std::io::stdout(), &receipt).map_err(CliError::other)
}

impl Run for FileCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        match self {
            Self::List {
                partner,
                direction,
                account,
                transfer,
                state,
                name,
                period,
                limit,
                csv,
            } => {
                warn_of_unknown_partners(context, partner.as_slice()).await;
                let filter = TrackingFilter {
                    partner,
                    direction,
                    account,
                    transfer,
                    state,
                    name,
                };

                let period = Period::from(period);
                let mut list = context
                    .client
                    .list_first(limit.get(), |page| ListFiles {
                        filter: filter.clone(),
                        period: period.clone(),
                        page,
                    })
                    .await?;
                list.gaps.iter().for_each(output::warn);

                if list.next.take().is_some() || list.files.len() > limit.get() {
                    output::warn("more files may match; raise --limit");
                }
                list.files.truncate(limit.get());
                if csv {
                    return output::emit(&argosy_api::files::to_csv(&list.files, &[]));
                }
                output::print_table(context.format, COLUMNS, &list.files, &json!(list))
            }
            Self::Show { id } => {
                let file = context.call(GetFile { id }).await?;
                match context.format {
                    Format::Table => output::emit(&render(&file)),
                    format => output::print_value(format, &file.json),
                }
            }
            Self::Change(command) => command.run(context).await,
            Self::Stored(command) => command.run(context).await,
            Self::Proof { id, partner } => {
                let filter = ProofFilter { partner };
                let proof = context.call(GetProof { id, filter }).await?;
                context.print(proof.text.trim_end(), &proof.json)
            }
            Self::Receipt { id, partner } => print_receipt(context, id, partner).await,
            Self::Resend(args) => args.run(context).await,
            Self::Archive(command) => command.run(context).await,
        }
    }
}

impl Run for ExpectedCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let Self::Status {
            partner,
            account,
            period,
        } = self;
        warn_of_unknown_partners(context, partner.as_slice()).await;
        let list = context
            .call(ListDeadlines {
                filter: AccountFilter { account, partner },
                period: period.into(),
            })
            .await?;
        list.gaps.iter().for_each(output::warn);
        output::print_table(context.format, DUE_COLUMNS, &list.deadlines, &list.json)
    }
}

fn render(file: &TrackedFile) -> String {
    let optional = |text: &Option<String>| one_line(text.as_deref().unwrap_or("-"));
    let mut lines = vec![
        ("Tracking ID", one_line(&file.id)),
        ("Name", one_line(&file.name)),
        ("Sender", optional(&file.sender)),
        ("Arrived", format_time(file.arrived_at)),
        ("Size", compact_size(file.size)),
        ("SHA-256", optional(&file.sha256)),
        ("State", file.state.to_string()),
    ];

    if let Some(explanation) = &file.explanation {
        lines.push(("Reason", one_line(&explanation.summary)));
        lines.extend(alert::details(explanation));
    } else {
        lines.extend(file.reason.iter().map(|reason| ("Reason", one_line(reason))));
    }

    lines.extend(file.partners.iter().map(|partner| ("Partner", partner.to_string())));
    lines.extend(file.copies.iter().map(|copy| {
        (
            "Now at",
            one_line(&format!(
                "{} ({})",
                copy.location,
                output::format_scalar(&json!(copy.role))
            )),
        )
    }));
    if file.copies.is_empty() {
        lines.push(("Now at", format!("no folder; see `argosy file archived {}`", file.id)));
    }
    lines.extend(file.downloads.iter().map(|download| {
        (
            "Downloaded",
            one_line(&format!("{} by {}", format_time(download.time), download.account)),
        )
    }));
    lines.push((
        "Events",
        format!("argosy events search --tracking-id {}", one_line(&file.id)),
    ));

    let delivery = |to: &Delivery| json!({ "transfer": to.transfer, "destination": to.destination, "state": to.state, "time": to.changed_at, "resent": to.resent_at, "reason": to.reason });
    describe::align(&lines, "")
        + &describe::render(&json!({ "deliveries": Value::from_iter(file.deliveries.iter().map(delivery)) }))
}
