//! `argosy account check-access`: shows whether an account may do something, and which rule decides.

use std::net::IpAddr;

use argosy_api::accounts::{AccessQuery, CheckAccess, Restriction, ServiceAccess};
use argosy_model::ids::Name;
use clap::Args;

use crate::error::CliError;
use crate::output::one_line;
use crate::{Context, Run, parse};

/// Arguments of `argosy account check-access`.
#[derive(Debug, Args)]
pub struct CheckAccessArgs {
    /// The name of a local account
    account: Name,
    /// The path as the account sees it. Omit it to check only the login
    #[arg(long)]
    path: Option<String>,
    /// The operation, such as read, write or delete [default: list]
    #[arg(long, requires = "path", value_parser = parse::operation)]
    operation: Option<String>,
    /// The client's address [default: any that is allowed]
    #[arg(long, value_name = "IP")]
    address: Option<IpAddr>,
    /// The service [default: every enabled one]
    #[arg(long)]
    service: Option<Name>,
}

impl Run for CheckAccessArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let Self {
            account,
            path,
            operation,
            address,
            service,
        } = self;

        let address = address.map(|address| address.to_string());
        let query = AccessQuery {
            path,
            operation,
            address,
            service,
        };
        let report = context.call(CheckAccess { name: account, query }).await?;

        let services = report.services.iter().map(|ServiceAccess { service, decision }| {
            let verdict = if decision.allowed { "allowed" } else { "denied" };
            format!("{verdict} on {service}: {}", one_line(&decision.rule))
        });
        let notes = report.notes.iter().map(|note| format!("note: {}", one_line(note)));
        let restrictions = report.restrictions.iter().map(|Restriction { object, field, value }| {
            format!("restricted by {object}: {field} = {}", one_line(value))
        });

        context.print(
            &Vec::from_iter(services.chain(restrictions).chain(notes)).join("\n"),
            &report.json,
        )?;

        if report.decision.allowed {
            Ok(())
        } else {
            Err(CliError::failed("access is denied"))
        }
    }
}
