//! Stacked bar charts with one bar for each minute, hour or day.

use argosy_api::files::Interval;
use argosy_api::usage::TrafficMinute;
use argosy_model::clock::UnixMillis;
use jiff::tz::TimeZone;

use crate::html::size;

/// Height of the tallest bar, in the units of the `viewBox` in `overview/page.html`.
const HEIGHT: f64 = 100.0;
/// Height of the shortest segment, so that a small value next to a large one is still visible.
const MIN_HEIGHT: f64 = 1.5;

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
    /// The length of a bar, and the format of its start.
    pub step: &'static str,
    format: &'static str,
}

pub const RANGES: [Range; 3] = [
    Range {
        name: "",
        length: "24 hours",
        step: "an hour",
        format: "%H:%M %Z",
    },
    Range {
        name: "month",
        length: "30 days",
        step: "a day",
        format: "%F",
    },
    Range {
        name: "hour",
        length: "60 minutes",
        step: "a minute",
        format: "%H:%M %Z",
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
pub struct Chart {
    pub title: &'static str,
    /// The page with the details.
    pub href: &'static str,
    pub figure: String,
    /// What the figure is, unless it is the sum over the range.
    pub caption: Option<&'static str>,
    /// The value of the tallest bar.
    pub peak: String,
    /// The label and the CSS class of each series.
    pub series: Vec<(&'static str, &'static str)>,
    pub bars: Vec<Bar>,
}

/// One minute, hour or day.
pub struct Bar {
    pub tooltip: String,
    /// The CSS class, top and height of each series that is not zero.
    pub segments: Vec<(&'static str, f64, f64)>,
}

/// Returns the charts of throughput, sessions and failures. `sessions` are open now.
pub fn all(minutes: &[TrafficMinute], sessions: u64) -> [Chart; 3] {
    let count = |value: u64| value.to_string();
    let minutes = &Vec::from_iter(
        minutes
            .iter()
            .map(|minute| (RANGES[2].label(minute.start, &TimeZone::UTC), minute)),
    );
    [
        Chart::new("Throughput", "/console/activity", BYTES, minutes, size),
        Chart {
            figure: count(sessions),
            caption: Some("open now"),
            ..Chart::new("Sessions", "/console/sessions", SESSIONS, minutes, count)
        },
        Chart::new(
            "Failures",
            "/console/activity?severity=warning",
            FAILURES,
            minutes,
            count,
        ),
    ]
}

/// Returns the charts of files, their volume and their failures.
pub fn of_files(intervals: &[Interval], range: &Range, zone: &TimeZone) -> [Chart; 3] {
    let count = |value: u64| value.to_string();
    let points = &Vec::from_iter(
        intervals
            .iter()
            .map(|interval| (range.label(interval.start, zone), interval)),
    );
    [
        Chart::new("Files", "/console/files", FILES, points, count),
        Chart::new("Volume", "/console/reports", VOLUME, points, size),
        Chart::new(
            "Failures",
            "/console/files?state=failed,in-doubt,rejected",
            FAILED_FILES,
            points,
            count,
        ),
    ]
}

impl Chart {
    fn new<T>(
        title: &'static str,
        href: &'static str,
        series: &[Series<T>],
        points: &[(String, &T)],
        format: fn(u64) -> String,
    ) -> Self {
        let sum = |(_, point): &(String, &T)| series.iter().map(|(field, ..)| field(point)).sum::<u64>();
        let peak = points.iter().map(sum).max().unwrap_or_default();
        let bar = |(start, point): &(String, &T)| {
            let mut tooltip = start.clone();
            let mut top = HEIGHT;
            let mut segments = Vec::new();
            for (field, label, class) in series {
                let value = field(point);
                tooltip.push_str(&format!("\n{label}: {}", format(value)));
                if value > 0 {
                    let height = (HEIGHT * value as f64 / peak as f64).max(MIN_HEIGHT);
                    top -= height;
                    segments.push((*class, top, height));
                }
            }
            Bar { tooltip, segments }
        };
        Self {
            title,
            href,
            figure: format(points.iter().map(sum).sum()),
            caption: None,
            peak: format(peak),
            series: series.iter().map(|(_, label, class)| (*label, *class)).collect(),
            bars: points.iter().map(bar).collect(),
        }
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn stacks_series_and_scales_to_the_peak() {
        let minutes = [(750, 250), (0, 1)].map(|(bytes_in, bytes_out)| TrafficMinute {
            start: UnixMillis(0),
            bytes_in,
            bytes_out,
            sessions: 0,
            failed_logins: 0,
            failed_files: 0,
        });
        let [throughput, _, failures] = all(&minutes, 0);
        assert_eq!(throughput.figure, size(1001));
        assert_eq!(
            throughput.bars[0].segments,
            [("first", 25.0, 75.0), ("second", 0.0, 25.0)]
        );
        assert_eq!(
            throughput.bars[1].segments,
            [("second", HEIGHT - MIN_HEIGHT, MIN_HEIGHT)]
        );
        assert!(failures.bars[0].segments.is_empty());
    }
}
