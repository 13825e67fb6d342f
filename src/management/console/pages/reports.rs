//! Shows and downloads reports.

use argosy_api::files::AccountFilter;
use argosy_api::reports::{AtRevision, GetReport, Report, ReportName};
use http::header;

use super::files::{keep_form, period};
use crate::prelude::*;

/// Maximum number of rows on the page. A download has all of them.
const MAX_ROWS: usize = 2000;

/// Returns the routes.
pub fn routes() -> Router {
    Router::new().route("/console/reports", get(show))
}

#[derive(Template)]
#[template(path = "reports.html")]
struct ReportPage<'a> {
    ctx: &'a Context,
    name: ReportName,
    report: Result<Report>,
}

async fn show(ctx: Context) -> Result {
    let name = ctx.query.choice("tab")?.unwrap_or(ReportName::Volume);
    let format = ctx.query.get("format");
    let revision = ctx
        .query
        .trimmed("revision")
        .map(|text| text.parse())
        .transpose()
        .map_err(|_| Error::invalid_filter("revision"))?;
    let report = ctx
        .call(GetReport {
            report: name,
            period: period(&ctx.query),
            filter: AccountFilter {
                account: ctx.query.trimmed("account"),
                partner: ctx.query.trimmed("partner"),
            },
            at: AtRevision { revision },
        })
        .await;
    let (media_type, text) = match format {
        "csv" => ("text/csv; charset=utf-8", report?.to_csv()),
        "html" => ("application/octet-stream", report?.to_html()),
        _ => {
            return render(&ReportPage {
                ctx: &ctx,
                name,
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
