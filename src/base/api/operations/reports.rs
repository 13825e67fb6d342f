//! Reports, and their forms as CSV and HTML.

use argosy_events::csv;
use argosy_events::prose::{format_time, label};
use argosy_events::summary::plain;
pub use argosy_model::catalog::ReportName;
use argosy_model::clock::UnixMillis;
use argosy_util::text::{format_size, visible};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::files::{AccountFilter, Period};

operations! {
    /// Produce a report.
    ///
    /// The default period is the last 30 days, or 90 for `dormant-accounts`. `credentials` takes a revision instead.
    /// `access` takes either, and by default shows the current revision.
    GetReport: GET "/api/v1/reports/{report}", Auditor + Tenants {
        Path report: ReportName, Query period: Period, Query filter: AccountFilter, Query at: AtRevision,
    } -> Report;
    /// Produce a report and send it by e-mail once, as a schedule would.
    MailReport: POST "/api/v1/reports/{report}/mail", Owner {
        Path report: ReportName, Query period: Period, Query filter: AccountFilter, Query at: AtRevision,
        Body recipients: ReportRecipients,
    } -> ReportRecipients;
}

/// Who receives a report.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ReportRecipients {
    /// The e-mail addresses.
    #[schemars(length(min = 1, max = 50), inner(email, length(max = 254)))]
    pub to: Vec<String>,
}

/// One of the main figures of a report.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ReportTotal {
    /// What is counted. The name of a size ends in `_bytes`.
    pub name: String,
    /// The number.
    pub value: u64,
}

impl ReportTotal {
    /// Formats the value for display.
    pub fn text(&self) -> String {
        if self.name.ends_with("_bytes") {
            format_size(self.value)
        } else {
            self.value.to_string()
        }
    }
}

/// The counts of a report over time or by category.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct ReportChart {
    /// What is counted.
    pub title: String,
    /// Whether the points are consecutive hours, days, months or years in the time zone of the settings.
    pub over_time: bool,
    /// The names of the values of each point.
    pub series: Vec<String>,
    /// The oldest time or the largest category comes first.
    pub points: Vec<ChartPoint>,
}

/// One bar of a chart.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ChartPoint {
    /// The time or the category, for display.
    pub label: String,
    /// A value for each series.
    pub values: Vec<u64>,
}

const STYLE: &str = "@page{size:landscape;margin:15mm}body{font:10pt/1.4 system-ui,sans-serif;margin:1em}\
    h1{font-size:16pt}p{margin:0}table{width:100%;margin-top:1em;border-collapse:collapse}tr{break-inside:avoid}\
    th,td{padding:3pt 6pt;border-bottom:1px solid #ccc;text-align:left;vertical-align:top}\
    td{overflow-wrap:anywhere;min-width:6em}.number{text-align:right;min-width:0}";

/// Selects a state of the configuration.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AtRevision {
    /// An earlier revision that is still in the history. By default, the current one.
    pub revision: Option<u64>,
}

/// A table, and what it is based on.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Report {
    /// The report.
    pub report: ReportName,
    /// The organization of the settings.
    pub organization: Option<String>,
    /// When it was produced.
    pub created_at: UnixMillis,
    /// The start of its period, if it has one.
    pub since: Option<UnixMillis>,
    /// The end of its period, which is not a part of it.
    pub until: Option<UnixMillis>,
    /// The revision of the configuration.
    pub revision: u64,
    /// The parts of the period that were not recorded or are in the future, and other reasons why rows may be missing.
    pub gaps: Vec<String>,
    /// How to read it.
    pub notes: Vec<String>,
    /// The main figures, which include any rows that were cut off.
    #[serde(default)]
    pub totals: Vec<ReportTotal>,
    /// The chart, which includes those rows too.
    #[serde(default)]
    pub chart: ReportChart,
    /// The names of the columns, in order.
    pub columns: Vec<String>,
    /// The values of each row, by column.
    pub rows: Vec<Map<String, Value>>,
}

impl Report {
    /// Returns the lines that state the period, the gaps and the notes.
    pub fn statements(&self) -> Vec<String> {
        let mut lines = vec![match self.since.zip(self.until) {
            Some((since, until)) => format!("Period: {} to {}", format_time(since), format_time(until)),
            None => format!("Configuration at revision {}", self.revision),
        }];
        let author = self.organization.as_deref().unwrap_or("Argosy");
        lines.push(format!("Produced by {author} at {}", format_time(self.created_at)));
        lines.extend(self.gaps.iter().map(|gap| format!("Gap: {gap}")));
        if self.gaps.is_empty() && self.since.is_some() {
            let source = match self.report {
                ReportName::Access => "history of changes",
                _ => "audit log",
            };
            lines.push(format!("The {source} has no known gap in this period."));
        }
        [lines, self.notes.clone()].concat()
    }

    /// Returns the heading of a column.
    pub fn heading(column: &str) -> String {
        label(&column.replace("_bytes", " size"))
    }

    /// Returns whether a column has numbers.
    pub fn is_numeric(&self, column: &str) -> bool {
        self.rows
            .first()
            .and_then(|row| row.get(column))
            .is_some_and(Value::is_number)
    }

    /// Formats a cell for display.
    pub fn cell(row: &Map<String, Value>, column: &str) -> String {
        let value = row.get(column).unwrap_or(&Value::Null);
        let size = if column.ends_with("_bytes") {
            value.as_u64().map(format_size)
        } else {
            None
        };
        let time = value.as_str().and_then(|text| UnixMillis::from_rfc3339(text).ok());
        size.or(time.map(format_time)).unwrap_or_else(|| plain(value))
    }

    /// Returns the report as CSV (RFC 4180). The statements follow the data, in rows that start with `#`.
    pub fn to_csv(&self) -> String {
        let cell = |value: Option<&Value>| match value {
            Some(text @ Value::String(_)) => csv::cell(&plain(text)),
            other => other.map(plain).unwrap_or_default(),
        };
        let mut lines = vec![self.columns.join(",")];
        lines.extend(
            self.rows
                .iter()
                .map(|row| Vec::from_iter(self.columns.iter().map(|column| cell(row.get(column)))).join(",")),
        );
        let header = self.columns.join(",");
        lines.extend(self.statements().iter().map(|line| csv::statement_row(&header, line)));
        lines.join("\r\n") + "\r\n"
    }

    /// Returns the report as a page that needs no other file.
    pub fn to_html(&self) -> String {
        let escape = |text: String| visible(text).replace('&', "&amp;").replace('<', "&lt;");
        let line = |tag: &str, text: &dyn Fn(&str) -> String| {
            let cells = self.columns.iter().map(|column| {
                let class = if self.is_numeric(column) { " class=number" } else { "" };
                format!("<{tag}{class}>{}</{tag}>", escape(text(column)))
            });
            format!("<tr>{}</tr>\n", String::from_iter(cells))
        };

        let title = self.report.title();
        let head = line("th", &Self::heading);
        let statements = String::from_iter(
            self.statements()
                .into_iter()
                .map(|line| format!("<p>{}</p>\n", escape(line))),
        );
        let rows = String::from_iter(
            self.rows
                .iter()
                .map(|row| line("td", &|column| Self::cell(row, column))),
        );

        format!(
            "<!doctype html>\n<html lang=en>\n<meta charset=utf-8>\n<title>{title}</title>\n<style>{STYLE}</style>\n\
             <h1>{title}</h1>\n{statements}<table>\n<thead>{head}</thead>\n<tbody>\n{rows}</tbody>\n</table>\n</html>\n"
        )
    }
}
