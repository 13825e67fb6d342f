//! `argosy report ...`: prints and mails reports.

use argosy_api::files::AccountFilter;
use argosy_api::reports::{AtRevision, GetReport, MailReport, Report, ReportName, ReportRecipients};
use clap::{Args, Subcommand};
use serde_json::Value;

use crate::error::CliError;
use crate::file::PeriodArgs;
use crate::output::{self, Format, one_line};
use crate::resource::read::warn_of_unknown_partners;
use crate::{Context, Run};

/// The subcommands of `argosy report` that print a report.
#[derive(Debug, Subcommand)]
pub enum ReportCommand {
    /// Show the volume and the failures of each partner
    ///
    /// The default period is 30 days.
    Volume(ReportArgs),
    /// Show how many expected files came in time
    ///
    /// The default period is 30 days.
    Deadlines(ReportArgs),
    /// List the accounts that have not been used
    ///
    /// The default period is 90 days.
    DormantAccounts(ReportArgs),
    /// Show who can reach which folder
    ///
    /// With --since or --until, it shows who could at any time in that period, and from when until when.
    Access(ReportArgs),
    /// List all keys, certificates and tokens
    Credentials(ReportArgs),
    /// Show the changes of each administrator
    ///
    /// The default period is 30 days.
    Changes(ReportArgs),
}

/// Arguments of every report.
#[derive(Debug, Args)]
pub struct ReportArgs {
    #[command(flatten)]
    period: PeriodArgs,
    /// For access and credentials, instead of a period: an earlier revision, as shown by `argosy history`
    #[arg(long, value_name = "REVISION")]
    revision: Option<u64>,
    /// Only the rows about this partner
    #[arg(long, value_name = "NAME")]
    partner: Option<String>,
    /// Only the rows about this account
    #[arg(long, value_name = "NAME")]
    account: Option<String>,
    /// Print CSV
    #[arg(long)]
    csv: bool,
    /// Print a page for a browser or a printer
    #[arg(long, conflicts_with = "csv")]
    html: bool,
    /// Mail the report to these addresses instead of printing it (comma-separated)
    #[arg(long, value_name = "ADDRESS", value_delimiter = ',', conflicts_with_all = ["csv", "html"])]
    mail_to: Vec<String>,
}

impl Run for ReportCommand {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let (name, args) = match self {
            Self::Volume(args) => (ReportName::Volume, args),
            Self::Deadlines(args) => (ReportName::Deadlines, args),
            Self::DormantAccounts(args) => (ReportName::DormantAccounts, args),
            Self::Access(args) => (ReportName::Access, args),
            Self::Credentials(args) => (ReportName::Credentials, args),
            Self::Changes(args) => (ReportName::Changes, args),
        };
        args.print(context, name).await
    }
}

async fn mail(context: &Context, wanted: GetReport, to: Vec<String>) -> Result<(), CliError> {
    let message = format!("report `{}` mailed to {}", wanted.report, to.join(", "));
    let operation = MailReport {
        report: wanted.report,
        period: wanted.period,
        filter: wanted.filter,
        at: wanted.at,
        recipients: ReportRecipients { to },
    };
    let reply = context.call(operation).await?;
    context.print(&message, &reply.json)
}

impl ReportArgs {
    async fn print(self, context: &Context, name: ReportName) -> Result<(), CliError> {
        warn_of_unknown_partners(context, self.partner.as_slice()).await;

        let wanted = GetReport {
            report: name,
            period: self.period.into(),
            filter: AccountFilter {
                account: self.account,
                partner: self.partner,
            },
            at: AtRevision {
                revision: self.revision,
            },
        };

        if !self.mail_to.is_empty() {
            return mail(context, wanted, self.mail_to).await;
        }

        let report = context.call(wanted).await?;
        match context.format {
            _ if self.csv => output::emit(&report.to_csv()),
            _ if self.html => output::emit(&report.to_html()),
            Format::Table => {
                let titles = Vec::from_iter(
                    report
                        .columns
                        .iter()
                        .map(|column| Report::heading(column).to_uppercase()),
                );
                let columns = Vec::from_iter(
                    titles
                        .iter()
                        .zip(&report.columns)
                        .map(|(title, column)| (title.as_str(), column.as_str())),
                );
                let rows = Vec::from_iter(report.rows.iter().map(|row| {
                    Value::from_iter(report.columns.iter().map(|column| (column, Report::cell(row, column))))
                }));

                let statements = String::from_iter(report.statements().iter().map(|line| one_line(line) + "\n"));
                output::emit(&format!("{}\n{statements}\n", name.title()))?;
                output::print_rows(Format::Table, &columns, &rows, &Value::Null)
            }
            format => output::print_value(format, &report.json),
        }
    }
}
