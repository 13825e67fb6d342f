//! The totals and the chart of a report.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use argosy_api::reports::{ChartPoint, Report, ReportChart, ReportName, ReportTotal};
use argosy_events::prose::label;
use argosy_events::summary::plain;
use argosy_model::catalog::CronSchedule;
use argosy_model::clock::UnixMillis;
use argosy_model::units::TimeSpan;
use jiff::tz::TimeZone;
use serde_json::{Map, Value};

/// Maximum number of intervals. The last one has the rest of the period.
const MAX_INTERVALS: usize = 100;

/// Maximum number of categories that are named. The others are added up.
const MAX_CATEGORIES: usize = 8;

/// Counts every row of a report, whether or not the report has room for it.
pub struct Summary {
    name: ReportName,
    now: UnixMillis,
    totals: Vec<ReportTotal>,
    chart: ReportChart,
    /// The time that each point of the chart covers.
    pub intervals: Vec<Range<UnixMillis>>,
    categories: BTreeMap<String, u64>,
    /// The values that a total has counted already.
    seen: BTreeSet<(&'static str, String)>,
}

impl Summary {
    pub fn new(name: ReportName, period: &Range<UnixMillis>, zone: &str, now: UnixMillis) -> Self {
        let (title, series, totals) = match name {
            ReportName::Volume => (
                "Files",
                "received delivered still_failed",
                "received received_bytes downloaded downloaded_bytes rejected delivered still_failed",
            ),
            ReportName::Deadlines => ("Deadlines", "on_time late missed", "due on_time late missed"),
            ReportName::Changes => ("Changes", "changes", "changes administrators"),
            ReportName::DormantAccounts => ("Accounts by last login", "accounts", "dormant_accounts still_enabled"),
            ReportName::Access => ("Permissions by storage", "permissions", "accounts storages"),
            ReportName::Credentials => (
                "Credentials by kind",
                "credentials",
                "credentials expire_within_30_days expired",
            ),
        };

        let totals = totals.split(' ').map(|name| ReportTotal {
            name: name.to_owned(),
            value: 0,
        });
        let mut summary = Self {
            name,
            now,
            totals: totals.collect(),
            chart: ReportChart {
                title: title.to_owned(),
                over_time: name.has_period() && name != ReportName::DormantAccounts,
                series: series.split(' ').map(str::to_owned).collect(),
                points: Vec::new(),
            },
            intervals: Vec::new(),
            categories: BTreeMap::new(),
            seen: BTreeSet::new(),
        };

        if summary.chart.over_time {
            summary.divide(period, zone);
        }
        summary
    }

    /// Adds an empty point for each hour, day, month or year of `period`.
    fn divide(&mut self, period: &Range<UnixMillis>, zone: &str) {
        let days = period.end.0.saturating_sub(period.start.0) / TimeSpan::days(1).signed_millis();
        let (cron, format) = match days {
            ..=1 => ("0 * * * *", "%H:00"),
            2..=92 => ("0 0 * * *", "%-d %b"),
            93..=1830 => ("0 0 1 * *", "%b %Y"),
            _ => ("0 0 1 1 *", "%Y"),
        };

        let cron = CronSchedule::parse(cron, zone).ok();
        let zone = TimeZone::get(zone).unwrap_or(TimeZone::UTC);

        let mut start = period.start;
        while start < period.end {
            let end = match cron.as_ref().and_then(|cron| cron.after(start)) {
                Some(next) if self.intervals.len() + 1 < MAX_INTERVALS => next.min(period.end),
                _ => period.end,
            };

            let local = start.to_timestamp().to_zoned_datetime(zone.clone());
            self.chart.points.push(ChartPoint {
                label: local.strftime(format).to_string(),
                values: vec![0; self.chart.series.len()],
            });

            self.intervals.push(start..end);
            start = end;
        }
    }

    /// Adds a value for each series to the point that covers `time`.
    pub fn plot(&mut self, time: UnixMillis, values: &[u64]) {
        let index = self.intervals.partition_point(|interval| interval.end <= time);
        if let Some(point) = self.chart.points.get_mut(index) {
            for (sum, value) in point.values.iter_mut().zip(values) {
                *sum += value;
            }
        }
    }

    /// Adds to the total `name`, if the report has it.
    pub fn add(&mut self, name: &str, value: u64) {
        if let Some(total) = self.totals.iter_mut().find(|total| total.name == name) {
            total.value = total.value.saturating_add(value);
        }
    }

    fn add_distinct(&mut self, name: &'static str, value: String) {
        if self.seen.insert((name, value)) {
            self.add(name, 1);
        }
    }

    pub fn add_row(&mut self, row: &Map<String, Value>) {
        let text = |column: &str| row.get(column).map(plain).unwrap_or_default();
        let time = |column: &str| UnixMillis::from_rfc3339(row.get(column)?.as_str()?).ok();

        match self.name {
            ReportName::Volume | ReportName::Deadlines => {
                for (column, cell) in row {
                    // A delivery is in the rows of both its ends, so it is counted with the chart.
                    if !matches!(column.as_str(), "delivered" | "still_failed") {
                        self.add(column, cell.as_u64().unwrap_or_default());
                    }
                }
            }
            ReportName::Changes => {
                self.add("changes", 1);
                self.add_distinct("administrators", text("administrator"));
                if let Some(time) = time("time") {
                    self.plot(time, &[1]);
                }
            }
            ReportName::DormantAccounts => {
                self.add("dormant_accounts", 1);
                self.add(
                    "still_enabled",
                    u64::from(row.get("enabled") == Some(&Value::Bool(true))),
                );
                let month = text("last_login").chars().take("YYYY-MM".len()).collect();
                *self.categories.entry(month).or_default() += 1;
            }
            ReportName::Access => {
                self.add_distinct("accounts", text("account"));
                self.add_distinct("storages", text("storage"));
                *self.categories.entry(text("storage")).or_default() += 1;
            }
            ReportName::Credentials => {
                self.add("credentials", 1);
                match time("expires_at") {
                    Some(expiry) if expiry <= self.now => self.add("expired", 1),
                    Some(expiry) if expiry <= self.now + TimeSpan::days(30).0 => self.add("expire_within_30_days", 1),
                    _ => {}
                }
                *self.categories.entry(label(&text("kind"))).or_default() += 1;
            }
        }
    }

    pub fn write_to(self, report: &mut Report) {
        let mut categories = Vec::from_iter(self.categories);
        categories.sort_by_key(|(_, count)| Reverse(*count));
        if categories.len() > MAX_CATEGORIES {
            let others: u64 = categories.drain(MAX_CATEGORIES..).map(|(_, count)| count).sum();
            categories.push(("Others".to_owned(), others));
        }
        report.totals = self.totals;
        report.chart = self.chart;
        for (label, count) in categories {
            report.chart.points.push(ChartPoint {
                label,
                values: vec![count],
            });
        }
    }
}
