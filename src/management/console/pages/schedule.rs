//! The schedules that a form offers in words, and the preview of their next runs.

use argosy_model::catalog::{Calendar, CronSchedule};
use argosy_model::clock::Clock;
use jiff::tz::TimeZone;

use crate::prelude::*;

/// A cron expression with the placeholders of `forms.js`, and its label.
pub const PATTERNS: [(&str, &str); 9] = [
    ("", "No schedule"),
    ("*/5 * * * *", "Every 5 minutes"),
    ("*/15 * * * *", "Every 15 minutes"),
    ("0 * * * *", "Every hour"),
    ("time * * *", "Every day at"),
    ("time * * MON-FRI", "Monday to Friday at"),
    ("time * * weekday", "Every week on"),
    ("time day * *", "Every month on day"),
    ("cron", "Cron expression"),
];

/// Returns the route.
pub fn routes() -> Router {
    Router::new().route("/console/schedule", get(preview))
}

/// Describes a valid cron expression in words.
pub fn describe(cron: &str) -> String {
    CronSchedule::parse(cron, "UTC").map_or_else(|_| cron.to_owned(), |schedule| schedule.describe())
}

#[derive(Template)]
#[template(source = "{{ self.0 }}", ext = "html")]
struct Preview(String);

async fn preview(ctx: Context) -> Result {
    let Some(cron) = ctx.query.trimmed("cron") else {
        return render(&Preview(String::new()));
    };

    let zone = match ctx.query.trimmed("zone") {
        Some(zone) => zone,
        None => super::partners::settings(&ctx).await?.spec.time_zone.clone(),
    };

    let mut schedule = match CronSchedule::parse(&cron, &zone) {
        Ok(schedule) => schedule,
        Err(error) => return render(&Preview(crate::html::sentence(format!("this {error}")))),
    };
    if let Ok(holidays) = ctx.object(Kind::Calendar, ctx.query.get("holidays")).await {
        schedule = schedule.except(&serde_json::from_value::<Calendar>(holidays.spec).map_err(Error::internal)?);
    }

    let local = TimeZone::get(&zone).map_err(Error::invalid)?;
    let runs = std::iter::successors(Some(Clock::system().now()), |time| schedule.after(*time))
        .skip(1)
        .take(3);
    let runs = Vec::from_iter(runs.map(|time| {
        time.to_timestamp()
            .to_zoned_datetime(local.clone())
            .strftime("%a %-d %b %Y, %H:%M")
            .to_string()
    }));

    render(&Preview(format!("Next: {} ({zone})", runs.join(" · "))))
}
