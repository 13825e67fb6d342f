//! The flags and the output of the pauses of transfers and partners.

use argosy_api::objects::Object;
use argosy_api::options::Revision;
use argosy_api::transfers::{PauseEnd, TransferStatus};
use argosy_model::catalog::Kind;
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::ids::Name;
use argosy_model::units::TimeSpan;
use clap::Args;
use serde_json::Value;

use crate::client::Reply;
use crate::error::CliError;
use crate::output::format_time;
use crate::{Context, parse};

/// The flags that give a pause an end.
#[derive(Debug, Args)]
pub struct EndArgs {
    /// End the pause at this time, such as 2030-01-31T06:00:00+01:00
    #[arg(long, value_name = "TIME", value_parser = parse::time)]
    until: Option<UnixMillis>,
    /// End the pause after this time, such as 2h
    #[arg(long = "for", value_name = "DURATION", conflicts_with = "until")]
    duration: Option<TimeSpan>,
}

impl From<EndArgs> for PauseEnd {
    fn from(args: EndArgs) -> Self {
        let after_duration = args.duration.map(|duration| Clock::system().now() + duration.0);
        Self {
            until: args.until.or(after_duration),
        }
    }
}

/// Says how long a pause lasts: `until 2030-01-31 05:00:00 UTC`.
pub fn describe(end: PauseEnd) -> String {
    match end.until {
        Some(until) => format!("until {}", format_time(until)),
        None => "until it is resumed".to_owned(),
    }
}

/// Prints that an object has been paused until `end`, or resumed if there is none.
pub fn print(
    context: &Context,
    kind: Kind,
    name: &Name,
    end: Option<PauseEnd>,
    changed: &Reply<Revision>,
) -> Result<(), CliError> {
    let outcome = end.map_or("resumed".to_owned(), |end| format!("paused {}", describe(end)));
    let message = format!("{kind} `{name}` {outcome} (revision {})", changed.revision);
    context.print(&message, &changed.json)
}

/// Gives each row whose status has a pause the column `pause`, and returns whether there is any.
pub fn add_column(rows: &mut [Value]) -> bool {
    let mut has_pause = false;
    for row in rows {
        let status = row.get(field!(Object, status));
        let pause = status.and_then(|status| status.get(field!(TransferStatus, pause)));
        if let Some(end) = pause.and_then(|pause| serde_json::from_value(pause.clone()).ok()) {
            row["pause"] = describe(end).into();
            has_pause = true;
        }
    }
    has_pause
}
