//! The charts of the overview, with one bar for each minute, hour or day.

use argosy_api::files::Interval;
use argosy_api::reports::ChartPoint;
use argosy_api::usage::TrafficMinute;
use argosy_model::clock::UnixMillis;
use jiff::tz::TimeZone;

use crate::chart::{Chart, Unit};

/// A field of the API's minutes or intervals, with its label and CSS class.
type Series<T = TrafficMinute> = (fn(&T) -> u64, &'static str, &'static str);

const BYTES: &[Series] = &[
    (|minute| minute.bytes_in, "Received", "first"),
    (|minute| minute.bytes_out, "Sent", "second"),
];
const SESSIONS: &[Series] = &[(|minute| minute.sessions as u64, "Open", "first")];
const FAILURES: &[Series] = &[
    (|minute| minute.failed_files, "Files", "danger"),
    (|minute| minute.failed_logins, "Logins", "warning"),
];

const FILES: &[Series<Interval>] = &[
    (|at| at.totals.arrived.files, "Arrived", "first"),
    (|at| at.totals.downloaded.files, "Downloaded", "second"),
];
const VOLUME: &[Series<Interval>] = &[
    (|at| at.totals.arrived.bytes, "Arrived", "first"),
    (|at| at.totals.downloaded.bytes, "Downloaded", "second"),
];
const FAILED_FILES: &[Series<Interval>] = &[
    (|at| at.totals.failures.files, "Failed", "danger"),
    (|at| at.totals.rejected.files, "Rejected", "warning"),
];

/// The time that the charts cover.
pub struct Range {
    /// The value of `tab` in the query.
    pub name: &'static str,
    pub length: &'static str,
    /// The format of the start of a bar.
    format: &'static str,
}

pub const RANGES: [Range; 3] = [
    Range {
        name: "",
        length: "24 hours",
        format: "%H:%M",
    },
    Range {
        name: "month",
        length: "30 days",
        format: "%-d %b",
    },
    Range {
        name: "hour",
        length: "60 minutes",
        format: "%H:%M",
    },
];

impl Range {
    fn label(&self, start: UnixMillis, zone: &TimeZone) -> String {
        start
            .to_timestamp()
            .to_zoned_datetime(zone.clone())
            .strftime(self.format)
            .to_string()
    }
}

/// A chart with its headline.
pub struct Trend {
    /// The page with the details.
    pub href: &'static str,
    pub figure: String,
    /// What the figure is, unless it is the sum over the range.
    pub caption: Option<&'static str>,
    pub chart: Chart,
}

/// Returns the charts of throughput, sessions and failures. `sessions` are open now.
pub fn all(minutes: &[TrafficMinute], sessions: u64, zone: &TimeZone) -> [Trend; 3] {
    let minutes = &Vec::from_iter(
        minutes
            .iter()
            .map(|minute| (RANGES[2].label(minute.start, zone), minute)),
    );
    [
        Trend::new("Throughput", "/console/activity", BYTES, minutes, Unit::Bytes),
        Trend {
            figure: sessions.to_string(),
            caption: Some("open now"),
            ..Trend::new("Sessions", "/console/sessions", SESSIONS, minutes, Unit::Count)
        },
        Trend::new(
            "Failures",
            "/console/activity?severity=warning",
            FAILURES,
            minutes,
            Unit::Count,
        ),
    ]
}

/// Returns the charts of files, their volume and their failures.
pub fn of_files(intervals: &[Interval], range: &Range, zone: &TimeZone) -> [Trend; 3] {
    let points = &Vec::from_iter(
        intervals
            .iter()
            .map(|interval| (range.label(interval.start, zone), interval)),
    );
    [
        Trend::new("Files", "/console/files", FILES, points, Unit::Count),
        Trend::new("Volume", "/console/reports", VOLUME, points, Unit::Bytes),
        Trend::new(
            "Failures",
            "/console/files?state=failed,in-doubt,rejected",
            FAILED_FILES,
            points,
            Unit::Count,
        ),
    ]
}

impl Trend {
    fn new<T>(title: &str, href: &'static str, series: &[Series<T>], points: &[(String, &T)], unit: Unit) -> Self {
        let points = points.iter().map(|(label, point)| ChartPoint {
            label: label.clone(),
            values: series.iter().map(|(field, ..)| field(point)).collect(),
        });
        let legend = series.iter().map(|&(_, label, class)| crate::chart::Series {
            label: label.to_owned(),
            class,
        });
        let chart = Chart {
            title: title.to_owned(),
            over_time: true,
            unit,
            series: legend.collect(),
            points: points.collect(),
        };
        Self {
            href,
            figure: unit.format(chart.total()),
            caption: None,
            chart,
        }
    }
}
