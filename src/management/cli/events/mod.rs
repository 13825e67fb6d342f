//! `argosy events ...`: searches and follows the events of all nodes, and works on the audit log that holds them.

pub mod follow;
mod print;

use argosy_api::audit::{EventFilter, EventOrder, EventPage, MissingEvents, Order, SearchEvents};
use argosy_api::options::Paging;
use argosy_model::clock::Clock;
use argosy_util::error::Message;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use self::print::Printer;
use crate::audit::{self, AuditCommand};
use crate::client::event_stream::Cursor;
use crate::client::target::GlobalArgs;
use crate::error::{CliError, Exit};
use crate::event_log::EventLogCommand;
use crate::output::{self, Format, format_time, one_line};
use crate::resource::read::warn_of_unknown_partners;
use crate::{Context, Run, block_on, limits};

/// Subcommands of `argosy events`.
#[derive(Debug, Subcommand)]
#[allow(clippy::large_enum_variant, reason = "the whole command is boxed")]
pub enum EventsCommand {
    #[command(flatten)]
    Query(QueryCommand),
    #[command(flatten)]
    Audit(AuditCommand),
    /// Forward events to the Windows Event Log (Windows only)
    #[command(subcommand)]
    EventLog(EventLogCommand),
}

impl EventsCommand {
    /// Runs the command. Not all of them need a node.
    pub fn run(self, global: &GlobalArgs) -> Result<(), CliError> {
        match self {
            Self::Query(command) => block_on(command.run(&Context::new(global)?)),
            Self::Audit(command) => block_on(audit::run(global, &command)),
            Self::EventLog(command) => command.run(global),
        }
    }
}

/// The subcommands of `argosy events` that print events.
#[derive(Debug, Subcommand)]
pub enum QueryCommand {
    /// Search the events of all nodes, newest first
    ///
    /// An event must match every given filter. Any node can answer, also without a quorum; a warning on standard error
    /// names the nodes whose latest events may be missing. With `-o json`, each event is one line.
    Search {
        #[command(flatten)]
        filter: FilterArgs,
        /// Show events before this time; a date includes that day
        #[arg(long, value_name = "TIME", help_heading = "Filters")]
        until: Option<String>,
        /// Show the event with this ID
        #[arg(long, value_name = "ID", help_heading = "Filters")]
        id: Option<String>,
        /// Maximum number of events, or 0 for all [default: 100 in a table, otherwise all]
        #[arg(long, value_name = "COUNT", help_heading = "Options")]
        limit: Option<usize>,
        /// Start with the oldest event
        #[arg(long, help_heading = "Options")]
        oldest_first: bool,
        /// Print CSV
        #[arg(long, help_heading = "Options")]
        csv: bool,
    },
    /// Print the events of all nodes as they happen, until interrupted
    ///
    /// With --since, earlier events are printed first. With `-o json`, each event is one line. If the connection is
    /// lost, the stream resumes on the next server.
    Follow {
        #[command(flatten)]
        filter: FilterArgs,
        /// Keep the position in this file, and continue from it on any node; --since applies only if it does not exist
        #[arg(long, value_name = "FILE", help_heading = "Options")]
        cursor_file: Option<std::path::PathBuf>,
        /// Print CSV
        #[arg(long, help_heading = "Options")]
        csv: bool,
    },
}

/// The filters that both commands have.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Filters")]
pub struct FilterArgs {
    /// Show events from this time on: 2027-01-31T12:00:00Z, a date, today, or a duration before now such as 7d
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Event name, such as file-downloaded; can be repeated
    #[arg(long = "type", visible_alias = "event", value_name = "EVENT")]
    types: Vec<String>,
    /// Leave out events with this name; can be repeated
    #[arg(long, value_name = "NAME")]
    exclude_type: Vec<String>,
    /// Outcome: success, denied, error or aborted; can be repeated
    #[arg(long, value_name = "OUTCOME")]
    outcome: Vec<String>,
    /// Lowest severity: info, warning, error or critical
    #[arg(long, value_name = "SEVERITY")]
    severity: Option<String>,
    /// Account name; can be repeated
    #[arg(long, visible_alias = "user", value_name = "NAME")]
    account: Vec<String>,
    /// Name or ID of a partner; can be repeated
    #[arg(long, value_name = "NAME")]
    partner: Vec<String>,
    /// Name of an identity provider; can be repeated
    #[arg(long, value_name = "NAME")]
    provider: Vec<String>,
    /// Administrator name; can be repeated
    #[arg(long, value_name = "NAME")]
    actor: Vec<String>,
    /// Name of a transfer; can be repeated
    #[arg(long, value_name = "NAME")]
    transfer: Vec<String>,
    /// Name of a tenant; can be repeated
    #[arg(long, value_name = "NAME")]
    tenant: Vec<String>,
    /// The client's IP address, or a network such as 10.0.0.0/8
    #[arg(long, value_name = "NETWORK")]
    address: Option<String>,
    /// A file name (a.csv), a path or folder (/inbox) or a glob (*.csv, /inbox/**/*.csv); matches the account's path,
    /// the path in the storage and the target of a rename or transfer
    #[arg(long, value_name = "PATH")]
    path: Option<String>,
    /// SHA-256 of the file, if file hashing was enabled
    #[arg(long, value_name = "HEX")]
    sha256: Option<String>,
    /// Node that recorded the event; can be repeated
    #[arg(long, value_name = "NODE")]
    node: Vec<String>,
    /// Session ID
    #[arg(long, value_name = "ID")]
    session: Option<String>,
    /// Tracking ID of a file
    #[arg(long, value_name = "ID")]
    tracking_id: Option<String>,
}

impl FilterArgs {
    /// Validates the filters. Durations are resolved once, so that all pages cover the same period.
    pub fn into_filter(self, until: Option<String>, id: Option<String>) -> Result<EventFilter, CliError> {
        let mut filter = EventFilter {
            since: self.since,
            until,
            types: self.types,
            exclude_type: self.exclude_type,
            outcome: self.outcome,
            severity: Vec::from_iter(self.severity),
            account: self.account,
            provider: self.provider,
            actor: self.actor,
            transfer: self.transfer,
            partner: self.partner,
            tenant: self.tenant,
            address: self.address,
            path: self.path,
            sha256: Vec::from_iter(self.sha256),
            node: self.node,
            session: Vec::from_iter(self.session),
            tracking_id: self.tracking_id,
            id,
        };

        let parsed = filter
            .parse(
                Clock::system().now(),
                &argosy_model::catalog::Settings::default().zone(),
            )
            .map_err(|error| {
                let mut message = Message::about(format_args!("--{}", error.parameter), &error.reason);
                // A reason quotes only other parameters.
                message.detail = argosy_util::text::render_code_spans(&message.detail, &|name| format!("--{name}"));
                CliError::from_error(Exit::Usage, &message)
            })?;
        for (text, time) in [(&mut filter.since, parsed.since), (&mut filter.until, parsed.until)] {
            // Only the cluster knows when a day starts.
            if text
                .as_ref()
                .is_some_and(|text| text.parse::<argosy_model::units::TimeSpan>().is_ok())
            {
                *text = time.map(|time| time.to_rfc3339());
            }
        }

        Ok(filter)
    }
}

impl Run for QueryCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        match self {
            Self::Search {
                filter,
                until,
                id,
                limit,
                oldest_first,
                csv,
            } => {
                warn_of_unknown_partners(context, &filter.partner).await;
                let order = if oldest_first { Order::Oldest } else { Order::Newest };
                search(context, filter.into_filter(until, id)?, order, limit, csv).await
            }
            Self::Follow {
                filter,
                cursor_file,
                csv,
            } => {
                warn_of_unknown_partners(context, &filter.partner).await;
                let filter = filter.into_filter(None, None)?;
                let mut cursor = Cursor::open(cursor_file)?;
                let mut printer = Printer::new(context.format, csv)?;
                // The output may be appended to that of the last run.
                printer.has_header = csv && cursor.is_set();

                let print = |event: Option<&Value>| printer.print(event.map(std::slice::from_ref).unwrap_or_default());
                follow::follow(&context.client, filter, &mut cursor, print, |text| output::warn(text)).await
            }
        }
    }
}

/// Fetches one page of events.
async fn fetch(context: &Context, filter: &EventFilter, order: Order, page: Paging) -> Result<EventPage, CliError> {
    let filter = filter.clone();
    let order = EventOrder { order };
    Ok(context.call(SearchEvents { filter, order, page }).await?.value)
}

/// Prints up to `limit` events, one page at a time.
async fn search(
    context: &Context,
    filter: EventFilter,
    order: Order,
    limit: Option<usize>,
    csv: bool,
) -> Result<(), CliError> {
    let mut printer = Printer::new(context.format, csv)?;
    let default_limit = (context.format == Format::Table && !csv).then_some(limits::DEFAULT_TABLE_EVENTS);
    let mut remaining = limit.or(default_limit).filter(|limit| *limit > 0).unwrap_or(usize::MAX);

    let mut after = None;
    let mut warned = Vec::new();
    let mut has_expired = false;
    let mut has_damaged = false;

    while remaining > 0 {
        let limit = Some(remaining.min(limits::PAGE_SIZE));
        let page = fetch(context, &filter, order, Paging { limit, after }).await?;
        let events: Vec<_> = page.events.iter().map(|event| json!(event)).collect();
        let is_open = printer.print(&events)?;

        warn_about_missing(&page.missing, &mut warned, |text| output::warn(text));
        if let Some(time) = page.expired_until.map(format_time)
            && !std::mem::replace(&mut has_expired, true)
        {
            eprintln!("warning: events up to {time} may be missing: they have expired on this node");
        }
        if let Some(id) = page.damaged.first().map(|id| one_line(id))
            && !std::mem::replace(&mut has_damaged, true)
        {
            eprintln!(
                "warning: events that were changed or removed on this node are not shown, such as {id}; \
                 run `argosy events verify`"
            );
        }

        remaining = remaining.saturating_sub(events.len());
        after = page.next;
        if after.is_none() || !is_open {
            return Ok(());
        }
    }

    if limit.is_none() {
        eprintln!(
            "note: stopped after {} events; use --limit 0 for all",
            limits::DEFAULT_TABLE_EVENTS
        );
    }

    Ok(())
}

/// Warns of each node in `missing`, except for those in `warned`, the nodes of the previous response.
fn warn_about_missing(missing: &[MissingEvents], warned: &mut Vec<String>, warn: impl Fn(&str)) {
    for MissingEvents { node, since, reason } in missing.iter().filter(|missing| !warned.contains(&missing.node)) {
        let period = since.map_or(String::new(), |since| format!(" after {}", format_time(since)));
        warn(&format!("events of {node}{period} may be missing: {reason}"));
    }
    *warned = missing.iter().map(|missing| missing.node.clone()).collect();
}
