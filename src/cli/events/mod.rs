//! `argosy events ...`: searches and follows the events of all nodes.

mod print;

use argosy_events::filter::Filter;
use argosy_model::clock::Clock;
use clap::{Args, Subcommand};
use serde_json::Value;

use self::print::Printer;
use crate::client::{event_stream, percent_encode};
use crate::error::CliError;
use crate::output::{self, Format};
use crate::{Context, Run, limits};

/// Subcommands of `argosy events`.
#[derive(Debug, Subcommand)]
pub enum EventsCommand {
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
        /// Print CSV
        #[arg(long, help_heading = "Options")]
        csv: bool,
    },
}

/// The filters that both commands have.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Filters")]
pub struct FilterArgs {
    /// Show events from this time on: 2027-01-31T12:00:00Z, a date in UTC, or a duration before now such as 7d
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
    /// Name of an identity provider; can be repeated
    #[arg(long, value_name = "NAME")]
    provider: Vec<String>,
    /// Administrator name; can be repeated
    #[arg(long, value_name = "NAME")]
    actor: Vec<String>,
    /// Name of a transfer; can be repeated
    #[arg(long, value_name = "NAME")]
    transfer: Vec<String>,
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
}

impl FilterArgs {
    /// Validates the filters and returns them as query parameters.
    fn into_query(self, until: Option<String>, id: Option<String>) -> Result<Vec<String>, CliError> {
        let values = [
            ("since", Vec::from_iter(self.since)),
            ("until", Vec::from_iter(until)),
            ("type", self.types),
            ("exclude_type", self.exclude_type),
            ("outcome", self.outcome),
            ("severity", Vec::from_iter(self.severity)),
            ("account", self.account),
            ("provider", self.provider),
            ("actor", self.actor),
            ("transfer", self.transfer),
            ("address", Vec::from_iter(self.address)),
            ("path", Vec::from_iter(self.path)),
            ("sha256", Vec::from_iter(self.sha256)),
            ("node", self.node),
            ("session", Vec::from_iter(self.session)),
            ("id", Vec::from_iter(id)),
        ];
        let pairs = values
            .iter()
            .flat_map(|(name, values)| values.iter().map(move |value| (*name, value.as_str())));
        let filter = Filter::parse(pairs.clone(), Clock::system().now()).map_err(|error| {
            CliError::usage(format!("--{} {}", error.parameter, error.reason)).rename("`until`", "--until")
        })?;
        let encode = |(name, value): (&str, &str)| {
            // Times are resolved once, so that all pages cover the same period.
            let value = match (name, filter.since, filter.until) {
                ("since", Some(time), _) | ("until", _, Some(time)) => time.to_rfc3339(),
                _ => value.to_owned(),
            };
            format!("{name}={}", percent_encode(&value))
        };
        Ok(pairs.map(encode).collect())
    }
}

impl EventsCommand {
    /// Returns the search for the events of a transfer, or for those about its files that match `path`.
    pub fn of_transfer(name: String, path: Option<String>, limit: Option<usize>) -> Self {
        Self::Search {
            filter: FilterArgs {
                transfer: vec![name],
                path,
                ..FilterArgs::default()
            },
            until: None,
            id: None,
            limit,
            oldest_first: false,
            csv: false,
        }
    }
}

impl Run for EventsCommand {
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
                let mut query = filter.into_query(until, id)?;
                query.extend(oldest_first.then(|| "order=oldest".to_owned()));
                let printer = Printer::new(context.format, csv)?;
                let default_limit = (context.format == Format::Table && !csv).then_some(limits::DEFAULT_TABLE_EVENTS);
                let remaining = limit.or(default_limit).filter(|limit| *limit > 0);
                search(
                    context,
                    &query,
                    remaining.unwrap_or(usize::MAX),
                    limit.is_none(),
                    printer,
                )
                .await
            }
            Self::Follow { filter, csv } => {
                let path = format!("/api/v1/events/follow?{}", filter.into_query(None, None)?.join("&"));
                let mut printer = Printer::new(context.format, csv)?;
                let mut warned = Vec::new();
                let on_event = |name: &str, data: &Value| {
                    if name == "record" {
                        return printer.print(std::slice::from_ref(data));
                    }
                    warn_about_missing(data, &mut warned);
                    printer.print(&[])
                };
                let on_interrupt = |reason: &str, _: &str| eprintln!("stream interrupted ({reason}); resuming");
                event_stream::read(&context.client, &path, on_event, on_interrupt).await
            }
        }
    }
}

/// Prints up to `remaining` events, one page at a time.
async fn search(
    context: &Context,
    query: &[String],
    mut remaining: usize,
    is_default_limit: bool,
    mut printer: Printer,
) -> Result<(), CliError> {
    let (mut after, mut warned) = (None, Vec::new());
    let (mut has_expired, mut has_damaged) = (false, false);
    while remaining > 0 {
        let mut query = query.to_vec();
        query.push(format!("limit={}", remaining.min(limits::PAGE_SIZE)));
        query.extend(after.take());
        let page = context
            .client
            .get(&format!("/api/v1/events?{}", query.join("&")))
            .await?
            .body;
        let events = page["events"].as_array().map_or(&[][..], Vec::as_slice);
        let is_open = printer.print(events)?;
        warn_about_missing(&page, &mut warned);
        if page["expired_until"].is_string() && !std::mem::replace(&mut has_expired, true) {
            let time = output::format_scalar(&page["expired_until"]);
            eprintln!("warning: events up to {time} may be missing: they have expired on this node");
        }
        if page["damaged"][0].is_string() && !std::mem::replace(&mut has_damaged, true) {
            let id = output::format_scalar(&page["damaged"][0]);
            eprintln!(
                "warning: events that were changed or removed on this node are not shown, such as {id}; \
                 run `argosy audit verify`"
            );
        }
        remaining = remaining.saturating_sub(events.len());
        match page["next"].as_str() {
            Some(next) if is_open => after = Some(format!("after={}", percent_encode(next))),
            _ => return Ok(()),
        }
    }
    if is_default_limit {
        eprintln!(
            "note: stopped after {} events; use --limit 0 for all",
            limits::DEFAULT_TABLE_EVENTS
        );
    }
    Ok(())
}

/// Prints a warning for each node in `response.missing`, except for those in `warned`, which lists the nodes of the
/// previous response.
fn warn_about_missing(response: &Value, warned: &mut Vec<Value>) {
    let previous = std::mem::take(warned);
    for missing in response["missing"].as_array().into_iter().flatten() {
        if !previous.contains(&missing["node"]) {
            let [node, since, reason] = ["node", "since", "reason"].map(|field| output::format_scalar(&missing[field]));
            let period = if missing["since"].is_null() {
                String::new()
            } else {
                format!(" after {since}")
            };
            eprintln!("warning: events of {node}{period} may be missing: {reason}");
        }
        warned.push(missing["node"].clone());
    }
}
