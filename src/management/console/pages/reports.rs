//! Shows, downloads and mails reports.

use argosy_api::files::AccountFilter;
use argosy_api::reports::{AtRevision, GetReport, MailReport, Report, ReportName, ReportRecipients};
use argosy_model::clock::UnixMillis;
use argosy_model::units::TimeSpan;
use http::header;
use jiff::tz::TimeZone;

use super::files::{keep_form, period};
use crate::chart::{Chart, Series, Unit};
use crate::filters::Chip;
use crate::prelude::*;
use crate::review::{self, Change};

/// Maximum number of rows on the page. A download has all of them.
const MAX_ROWS: usize = 2000;

/// Maximum number of schedules that are read.
const MAX_SCHEDULES: usize = 200;

/// Returns the routes.
pub fn routes() -> Router {
    Router::new()
        .route("/console/reports", get(show))
        .route("/console/reports/mail", get(mail_form).post(mail))
}

#[derive(Template)]
#[template(path = "reports.html")]
struct ReportPage<'a> {
    ctx: &'a Context,
    name: ReportName,
    report: Result<Report>,
    mail_url: String,
    periods: Vec<Chip>,
    /// `None` if there is nothing to draw.
    chart: Option<Chart>,
    rows: Vec<Vec<Cell>>,
}

#[derive(Template)]
#[template(path = "report_mail.html")]
struct MailPage<'a> {
    ctx: &'a Context,
    name: ReportName,
    report_url: String,
    has_mail_server: bool,
    /// The schedules of this report.
    schedules: Vec<Object>,
}

impl ReportPage<'_> {
    /// Returns the filters that no preset shows.
    fn other_filters(&self) -> Vec<Chip> {
        let mut filters = vec![("partner", "Partner"), ("account", "Account"), ("revision", "Revision")];
        if !self.periods.iter().any(|chip| chip.is_current) {
            filters.extend([("since", "From"), ("until", "To")]);
        }
        self.ctx.active_filters(&filters)
    }
}

struct Cell {
    /// The heading of the column, which a narrow screen shows beside the value.
    heading: String,
    text: String,
    class: &'static str,
    time: Option<UnixMillis>,
}

impl Cell {
    fn new(row: &serde_json::Map<String, Value>, column: &str) -> Self {
        let value = row.get(column).unwrap_or(&Value::Null);
        let text = match value {
            Value::Bool(true) => "Yes".to_owned(),
            Value::Bool(false) => "No".to_owned(),
            Value::String(word) if matches!(column, "kind" | "type") => crate::html::label(word),
            _ => Report::cell(row, column),
        };
        let class = match value.as_u64() {
            Some(0) => "number muted",
            Some(_) => "number",
            None => "",
        };
        let time = value.as_str().and_then(|text| UnixMillis::from_rfc3339(text).ok());
        Self {
            heading: Report::heading(column),
            text,
            class,
            time,
        }
    }
}

fn cells(report: &Report) -> Vec<Vec<Cell>> {
    let rows = report.rows.iter().take(MAX_ROWS);
    rows.map(|row| report.columns.iter().map(|column| Cell::new(row, column)).collect())
        .collect()
}

fn chart(report: &Report) -> Option<Chart> {
    let second = if report.report == ReportName::Deadlines {
        "warning"
    } else {
        "second"
    };
    let series = report.chart.series.iter().zip(["first", second, "danger"]);
    let chart = Chart {
        title: report.chart.title.clone(),
        over_time: report.chart.over_time,
        unit: Unit::Count,
        series: series
            .map(|(name, class)| Series {
                label: Report::heading(name),
                class,
            })
            .collect(),
        points: report.chart.points.clone(),
    };
    (chart.total() > 0).then_some(chart)
}

/// Returns the preset periods of a report. The first is its default.
async fn periods(ctx: &Context, name: ReportName) -> Result<Vec<Chip>> {
    // An administrator of tenants may be unable to read the settings.
    let settings = ctx.objects(Kind::Settings, 1).await.unwrap_or_default();
    let zone = settings
        .first()
        .and_then(|settings| settings.spec["time_zone"].as_str());
    let zone = TimeZone::get(zone.unwrap_or("UTC")).unwrap_or(TimeZone::UTC);
    let now = jiff::Timestamp::now().to_zoned_datetime(zone);
    let today = UnixMillis::from_rfc3339(&now.strftime("%FT00:00:00Z").to_string()).map_err(Error::internal)?;

    // Presets are dates, so that the date pickers keep them.
    let ago = |days| {
        (today - TimeSpan::days(days).0)
            .to_timestamp()
            .strftime("%F")
            .to_string()
    };

    if name == ReportName::DormantAccounts {
        return Ok(ctx.chips(
            "since",
            &[
                ("90 days", ""),
                ("180 days", ago(180).as_str()),
                ("A year", ago(365).as_str()),
            ],
        ));
    }

    let this_month = now.strftime("%Y-%m-01").to_string();
    let first_day = UnixMillis::from_rfc3339(&format!("{this_month}T00:00:00Z")).map_err(Error::internal)?;
    let day_before = (first_day - TimeSpan::days(1).0).to_timestamp();
    let last_month = day_before.strftime("%Y-%m-01").to_string();
    let last_day = day_before.strftime("%F").to_string();

    let chip = |label: &str, since: &str, until: &str| {
        ctx.chip(label, &[("since", since), ("until", until), ("revision", "")])
    };
    let default = if name.has_period() { "30 days" } else { "Now" };
    Ok(vec![
        chip(default, "", ""),
        chip("7 days", &ago(6), ""),
        chip("This month", &this_month, ""),
        chip("Last month", &last_month, &last_day),
    ])
}

/// Returns `path` with the query of this request, which selects the report.
fn with_query(ctx: &Context, path: &str) -> String {
    match ctx.uri.query() {
        Some(query) => format!("{path}?{query}"),
        None => path.to_owned(),
    }
}

async fn mail_form(ctx: Context) -> Result {
    let name = selected(&ctx)?.report;
    let has_mail_server = !ctx.objects(Kind::SmtpServer, 1).await?.is_empty();
    let mut schedules = ctx.objects(Kind::ReportSchedule, MAX_SCHEDULES).await?;
    let wanted = json!(name);
    schedules.retain(|schedule| schedule.spec["report"] == wanted);
    render(&MailPage {
        ctx: &ctx,
        name,
        report_url: with_query(&ctx, "/console/reports"),
        has_mail_server,
        schedules,
    })
}

/// Sends the report now, or creates a monthly schedule.
async fn mail(ctx: Context) -> Result {
    let GetReport {
        report,
        period,
        filter,
        at,
    } = selected(&ctx)?;

    let to: Vec<String> = ctx
        .form
        .get("to")
        .replace(',', " ")
        .split_whitespace()
        .map(str::to_owned)
        .collect();
    let result = if ctx.form.has("now") {
        let toast = format!("Sent the report to {}", to.join(", "));
        let recipients = ReportRecipients { to };
        let sent = ctx
            .call(MailReport {
                report,
                period,
                filter,
                at,
                recipients,
            })
            .await;
        sent.map(|_| ctx.redirect(&with_query(&ctx, "/console/reports"), &toast))
    } else {
        let schedules = ctx.objects(Kind::ReportSchedule, MAX_SCHEDULES).await?;
        let mut name = format!("monthly-{report}");
        let mut number = 1;
        while schedules.iter().any(|schedule| schedule.name.as_str() == name) {
            number += 1;
            name = format!("monthly-{report}-{number}");
        }

        let mut spec = json!({ "report": report, "cron": "0 0 1 * *", "to": to });
        spec["partner"] = json!(filter.partner);
        spec["account"] = json!(filter.account);
        if report == ReportName::DormantAccounts {
            spec["period"] = json!("90d");
        }

        let mut change = Change::new("Send this report every month", ctx.here());
        change.put(Kind::ReportSchedule, &name, spec, 0);
        review::respond(&ctx, &change).await
    };

    result.or_else(|error| review::reject(error, &[("to", "to"), ("spec.to", "to")]))
}

/// Returns the request for the report that the query selects.
fn selected(ctx: &Context) -> Result<GetReport> {
    let name = ctx.query.choice("tab")?.unwrap_or(ReportName::Volume);
    let revision = ctx
        .query
        .trimmed("revision")
        .map(|text| text.parse())
        .transpose()
        .map_err(|_| Error::invalid_filter("revision"))?;
    Ok(GetReport {
        report: name,
        period: period(&ctx.query),
        filter: AccountFilter {
            account: ctx.query.trimmed("account"),
            partner: ctx.query.trimmed("partner"),
        },
        at: AtRevision { revision },
    })
}

async fn show(ctx: Context) -> Result {
    let request = selected(&ctx)?;
    let name = request.report;
    let format = ctx.query.get("format");
    let report = ctx.call(request).await;

    let (media_type, text) = match format {
        "csv" => ("text/csv; charset=utf-8", report?.to_csv()),
        "html" => ("application/octet-stream", report?.to_html()),
        _ => {
            let periods = periods(&ctx, name).await?;
            return render(&ReportPage {
                periods,
                ctx: &ctx,
                name,
                mail_url: with_query(&ctx, "/console/reports/mail"),
                chart: report.as_ref().ok().and_then(chart),
                rows: report.as_ref().map(cells).unwrap_or_default(),
                report: keep_form(report)?,
            });
        }
    };

    let disposition = format!("attachment; filename=\"argosy-{name}.{format}\"");
    Ok((
        [
            (header::CONTENT_TYPE, media_type),
            (header::CONTENT_DISPOSITION, &disposition),
        ],
        text,
    )
        .into_response())
}
