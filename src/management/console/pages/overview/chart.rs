//! Stacked bar charts with one bar for each minute.

use argosy_api::usage::TrafficMinute;

use crate::html::size;

/// Height of the tallest bar, in the units of the `viewBox` in `overview/page.html`.
const HEIGHT: f64 = 100.0;
/// Height of the shortest segment, so that a small value next to a large one is still visible.
const MIN_HEIGHT: f64 = 1.5;

/// A field of the API's minutes, with its label and CSS class.
type Series = (fn(&TrafficMinute) -> u64, &'static str, &'static str);

const BYTES: &[Series] = &[
    (|minute| minute.bytes_in, "Received", "first"),
    (|minute| minute.bytes_out, "Sent", "second"),
];
const SESSIONS: &[Series] = &[(|minute| minute.sessions as u64, "Open", "first")];
const FAILURES: &[Series] = &[
    (|minute| minute.failed_files, "Files", "danger"),
    (|minute| minute.failed_logins, "Logins", "warning"),
];

/// A chart with its headline.
pub struct Chart {
    pub title: &'static str,
    /// The page with the details.
    pub href: &'static str,
    pub figure: String,
    pub caption: &'static str,
    /// The value of the tallest bar.
    pub peak: String,
    pub series: &'static [Series],
    pub bars: Vec<Bar>,
}

/// One minute.
pub struct Bar {
    pub tooltip: String,
    /// The CSS class, top and height of each series that is not zero.
    pub segments: Vec<(&'static str, f64, f64)>,
}

/// Returns the charts of throughput, sessions and failures. `sessions` are open now.
pub fn all(minutes: &[TrafficMinute], sessions: u64) -> [Chart; 3] {
    let count = |value: u64| value.to_string();
    [
        Chart::new("Throughput", "/console/activity", BYTES, minutes, size),
        Chart {
            figure: count(sessions),
            caption: "open now",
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

impl Chart {
    fn new(
        title: &'static str,
        href: &'static str,
        series: &'static [Series],
        minutes: &[TrafficMinute],
        format: fn(u64) -> String,
    ) -> Self {
        let sum = |minute: &TrafficMinute| series.iter().map(|(field, ..)| field(minute)).sum::<u64>();
        let peak = minutes.iter().map(sum).max().unwrap_or_default();
        let bar = |minute: &TrafficMinute| {
            let mut tooltip = minute.start.to_timestamp().strftime("%H:%M UTC").to_string();
            let (mut top, mut segments) = (HEIGHT, Vec::new());
            for (field, label, class) in series {
                let value = field(minute);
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
            figure: format(minutes.iter().map(sum).sum()),
            caption: "in the last hour",
            peak: format(peak),
            series,
            bars: minutes.iter().map(bar).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use argosy_model::clock::UnixMillis;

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
