//! `argosy report NAME`.

use argosy_api::files::AccountFilter;
use argosy_api::reports::{AtRevision, GetReport, Report, ReportName};
use clap::Args;
use serde_json::Value;

use crate::error::CliError;
use crate::file::PeriodArgs;
use crate::output::{self, Format, one_line};
use crate::{Context, Run, parse};

const NAMES: &[&str] = &[
    "volume",
    "deadlines",
    "dormant-accounts",
    "access",
    "credentials",
    "changes",
];

/// Arguments of `argosy report`.
#[derive(Debug, Args)]
pub struct ReportArgs {
    /// The report; the default period is 30 days, or 90 for dormant-accounts
    #[arg(value_parser = parse::one_of::<ReportName>(NAMES))]
    name: ReportName,
    #[command(flatten)]
    period: PeriodArgs,
    /// For access and credentials: an earlier revision, as shown by `argosy history`
    #[arg(long, value_name = "REVISION")]
    revision: Option<u64>,
    /// Only the rows about this account
    #[arg(long, value_name = "NAME")]
    account: Option<String>,
    /// Print CSV
    #[arg(long)]
    csv: bool,
    /// Print a page for a browser or a printer
    #[arg(long, conflicts_with = "csv")]
    html: bool,
}

impl Run for ReportArgs {
    async fn run(self, context: &Context) -> Result<(), CliError> {
        let report = context
            .call(GetReport {
                report: self.name,
                period: self.period.into(),
                filter: AccountFilter { account: self.account },
                at: AtRevision {
                    revision: self.revision,
                },
            })
            .await?;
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
                output::emit(&format!("{}\n{statements}\n", self.name.title()))?;
                output::print_rows(Format::Table, &columns, &rows, &Value::Null)
            }
            format => output::print_value(format, &report.json),
        }
    }
}
