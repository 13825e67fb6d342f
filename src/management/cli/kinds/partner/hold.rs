//! `argosy partner hold`: places and lifts legal holds.

use argosy_api::files::Period;
use argosy_model::catalog::archive::LegalHold;
use argosy_model::catalog::{Kind, Partner};
use argosy_model::clock::{Clock, UnixMillis};
use clap::Subcommand;
use serde_json::{Value, json};

use crate::error::CliError;
use crate::resource::edit::Target;
use crate::resource::nested::edit_items;
use crate::{Context, Run};

/// Subcommands of `argosy partner hold`.
#[derive(Debug, Subcommand)]
pub enum HoldCommand {
    /// Keep a partner's files of a period from being erased, expired or evicted
    ///
    /// The partner cannot be deleted until the hold is lifted. `argosy partner show` lists its holds.
    Place {
        #[command(flatten)]
        target: Target,
        /// The name of the hold, such as the number of a case
        #[arg(value_name = "CASE")]
        case: String,
        /// Start of the period: an RFC 3339 time, or a date in UTC; by default it has none
        #[arg(long, value_name = "TIME")]
        since: Option<String>,
        /// End of the period, in the same forms; a date includes that day; by default it has none
        #[arg(long, value_name = "TIME")]
        until: Option<String>,
    },
    /// Lift a hold, so that its files expire again
    Lift {
        #[command(flatten)]
        target: Target,
        /// The name of the hold
        #[arg(value_name = "CASE")]
        case: String,
    },
}

impl Run for HoldCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let has_name = |hold: &Value, case: &str| hold[field!(LegalHold, reason)] == case;

        match self {
            Self::Place {
                target,
                case,
                since,
                until,
            } => {
                let now: UnixMillis = Clock::system().now();
                let period = Period { since, until }.parse(now, &jiff::tz::TimeZone::UTC);
                let period = period.map_err(|error| CliError::usage(error.to_string()))?;
                let hold = LegalHold {
                    reason: case.clone(),
                    since: period.since,
                    until: period.until,
                };

                let mut place = |spec: &mut Value| {
                    edit_items(&mut spec[field!(Partner, legal_holds)], |holds| {
                        if holds.iter().any(|other| has_name(other, &case)) {
                            return Err(CliError::failed("the partner has a hold of that name"));
                        }
                        holds.push(json!(hold));
                        Ok(())
                    })
                };
                target
                    .modify(context, Kind::Partner, "has a new legal hold", &mut place)
                    .await
            }
            Self::Lift { target, case } => {
                let mut lift = |spec: &mut Value| {
                    edit_items(&mut spec[field!(Partner, legal_holds)], |holds| {
                        let index = holds.iter().position(|hold| has_name(hold, &case));
                        let missing = || CliError::failed("the partner has no hold of that name");
                        holds.remove(index.ok_or_else(missing)?);
                        Ok(())
                    })
                };
                target
                    .modify(context, Kind::Partner, "no longer has that legal hold", &mut lift)
                    .await
            }
        }
    }
}
