//! Bounds the number of series in a scrape.
//!
//! If there are too many, the largest metrics get equal shares, which each fills with the series of whole objects. All
//! metrics take the objects in the same order, so that rules can join them. Failing objects move to the front. The others
//! keep their order from one scrape to the next, so a series ends only when another object needs its place.

use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};

use prometheus::proto::{LabelPair, Metric, MetricFamily, MetricType};

use super::{BUCKETS, OVERFLOW_LABEL, Samples, set_value};

/// Maximum number of series, apart from the totals of those that are omitted. These keep a scrape below 10,000.
const MAX_SERIES: usize = 9_000;
/// The labels that name an object in the metrics that have several labels. Otherwise the first one does.
const OBJECT_LABELS: [&str; 6] = ["partner", "provider", "scanner", "service", "storage", "transfer"];

/// The hash of an object or of a series. A scrape has too many of them to copy their names.
type Key = u64;

/// The limit, and what it remembers of the previous scrape.
#[derive(Debug, Default)]
pub(super) struct SeriesLimit {
    /// The maximum number of series of one metric, if there is any.
    share: Option<usize>,
    /// The position of each object.
    positions: HashMap<Key, usize>,
    /// The value of each counter.
    counters: HashMap<Key, f64>,
    /// The increase of counters while they were omitted, by the series that has their total.
    totals: HashMap<Key, f64>,
}

/// What the gauges say about an object.
#[derive(Default)]
struct Standing {
    is_failing: bool,
    is_partner_server: bool,
}

impl SeriesLimit {
    /// Replaces the series for which there is no room with their totals, and adds a metric that counts them.
    pub fn apply(&mut self, families: &mut Vec<MetricFamily>) {
        self.update_share(families);
        if self.share.is_some() {
            self.update_positions(families);
        }

        let previous = std::mem::take(&mut self.counters);
        let mut samples = Samples(Vec::new());
        for family in families.iter_mut() {
            let omitted = self.shorten(family, &previous);
            if omitted > 0 {
                samples.gauge(
                    "argosy_metrics_omitted_series",
                    "Series that a metric leaves out, so that the node has fewer than 10,000.",
                    &[("metric", family.name())],
                    omitted as f64,
                );
            }
        }

        families.retain(|family| !family.get_metric().is_empty());
        families.extend(samples.0);
    }

    /// The share only shrinks until everything fits easily, because each change starts or ends series.
    fn update_share(&mut self, families: &[MetricFamily]) {
        let sizes = Vec::from_iter(families.iter().map(|family| family.get_metric().len() * width(family)));
        let total = |share: usize| sizes.iter().map(|size| share.min(*size)).sum::<usize>();

        if total(usize::MAX) <= MAX_SERIES / 10 * 9 {
            self.share = None;
        }
        while total(self.share.unwrap_or(usize::MAX)) > MAX_SERIES {
            self.share = Some(self.share.unwrap_or(MAX_SERIES) * 9 / 10);
        }
    }

    fn update_positions(&mut self, families: &[MetricFamily]) {
        let mut objects = HashMap::<_, Standing>::new();
        for family in families {
            for series in family.get_metric() {
                let standing = objects.entry(object(series)).or_default();
                if series.get_gauge().get_value() > 0.0 {
                    standing.is_failing |= is_failure(family.name(), series);
                    standing.is_partner_server |= family.name() == "argosy_storage_partner";
                }
            }
        }

        let mut order = Vec::new();
        for (object, standing) in objects {
            let previous = self.positions.get(&key(object)).copied().unwrap_or(usize::MAX);
            order.push((!standing.is_failing, standing.is_partner_server, previous, object));
        }
        order.sort_unstable();

        self.positions = order.into_iter().map(|(.., object)| key(object)).zip(0..).collect();
    }

    /// Returns the rank of `series` in `family`. Of expiry times, the earliest come first.
    fn rank(&self, family: &MetricFamily, series: &Metric) -> (i64, usize) {
        let is_expiry = family.name().ends_with("_timestamp_seconds");
        let time = if is_expiry { series.get_gauge().get_value() } else { 0.0 };
        let position = self.positions.get(&key(object(series))).copied();

        (time as i64, position.unwrap_or(usize::MAX))
    }

    /// Returns the lowest rank for which `family` has no room.
    fn cutoff(&self, family: &MetricFamily) -> Option<(i64, usize)> {
        let room = self.share? / width(family);
        if family.get_metric().len() <= room {
            return None;
        }

        let mut ranks = Vec::from_iter(family.get_metric().iter().map(|series| self.rank(family, series)));
        Some(*ranks.select_nth_unstable(room).1)
    }

    /// Limits `family` to its share, and returns the number of series that it has lost. `previous` has the counters of
    /// the previous scrape.
    fn shorten(&mut self, family: &mut MetricFamily, previous: &HashMap<Key, f64>) -> usize {
        let cutoff = self.cutoff(family);
        let kind = family.get_field_type();
        let mut sums = BTreeMap::<Key, (Metric, f64)>::new();
        let mut omitted = 0;

        for mut series in family.take_metric() {
            let mut amount = series.get_gauge().get_value();
            if kind == MetricType::COUNTER {
                // A total of the values would fall when an object leaves it, which looks like a restart.
                let id = series_key(family, &series);
                let value = series.get_counter().get_value();
                let before = previous.get(&id).copied().unwrap_or_default();
                amount = if value < before { value } else { value - before };
                self.counters.insert(id, value);
            }

            if object(&series).is_none_or(|(_, name)| name != OVERFLOW_LABEL) {
                if cutoff.is_none_or(|cutoff| self.rank(family, &series) < cutoff) {
                    family.mut_metric().push(series);
                    continue;
                }
                omitted += width(family);
            }

            // A sum of times or of durations has no meaning.
            if kind == MetricType::HISTOGRAM || family.name().ends_with("_seconds") {
                continue;
            }

            let index = object_index(series.get_label());
            if let Some(label) = series.mut_label().get_mut(index) {
                label.set_value(OVERFLOW_LABEL.to_owned());
            }
            sums.entry(series_key(family, &series)).or_insert((series, 0.0)).1 += amount;
        }

        for (id, (mut series, mut sum)) in sums {
            if kind == MetricType::COUNTER {
                let total = self.totals.entry(id).or_default();
                *total += sum;
                sum = *total;
            }
            set_value(&mut series, kind, sum);
            family.mut_metric().push(series);
        }

        omitted
    }
}

/// Returns whether a value above zero in `series` of the gauge `name` means that its object is failing.
fn is_failure(name: &str, series: &Metric) -> bool {
    match name {
        "argosy_expected_file_overdue"
        | "argosy_handler_dead_letters"
        | "argosy_handler_failing"
        | "argosy_handler_lag_seconds"
        | "argosy_job_failing"
        | "argosy_partner_alerts"
        | "argosy_scanner_failing"
        | "argosy_storage_failed_over"
        | "argosy_storage_probe_failed"
        | "argosy_storage_unhealthy"
        | "argosy_transfer_blocked" => true,
        "argosy_transfer_files" => series.get_label().iter().any(|label| {
            label.name() == "state" && matches!(label.value(), "retrying" | "failed" | "in-doubt" | "held")
        }),
        _ => false,
    }
}

/// Returns the number of series for one combination of labels. A histogram also has `+Inf`, a sum and a count.
fn width(family: &MetricFamily) -> usize {
    match family.get_field_type() {
        MetricType::HISTOGRAM => BUCKETS.len() + 3,
        _ => 1,
    }
}

fn object_index(labels: &[LabelPair]) -> usize {
    let index = labels.iter().position(|label| OBJECT_LABELS.contains(&label.name()));
    index.unwrap_or_default()
}

/// Returns the name and the value of the label that names the object of `series`.
fn object(series: &Metric) -> Option<(&str, &str)> {
    let labels = series.get_label();
    let label = labels.get(object_index(labels))?;
    Some((label.name(), label.value()))
}

fn series_key(family: &MetricFamily, series: &Metric) -> Key {
    let labels = series.get_label().iter();
    labels.fold(key(family.name()), |earlier, label| key((earlier, label.value())))
}

fn key(value: impl Hash) -> Key {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use parking_lot::Mutex;

    use crate::metrics::Metrics;

    #[test]
    fn failing_objects_stay_visible_and_totals_stay_correct() {
        const TRANSFERS: u32 = 10_000;

        let metrics = Metrics::default();
        let durations = metrics.histogram_vec("request_seconds", "Help.", ["storage"]);
        for number in 0..1_000 {
            durations.observe([number.to_string().as_str()], Duration::ZERO);
        }

        let failing = Arc::new(Mutex::new(0..0));
        let current = failing.clone();
        metrics.on_scrape("transfers", move |samples| {
            for number in 0..TRANSFERS {
                let name = format!("{number:04}");
                let labels = [("transfer", name.as_str())];
                let is_failing = current.lock().contains(&number);
                samples.gauge("argosy_transfer_blocked", "Help.", &labels, is_failing);
                samples.counter("files_total", "Help.", &labels, f64::from(number));
            }
        });

        let mut first_total = None;
        for (range, has_last) in [(0..0, false), (9_999..TRANSFERS, true), (0..0, true), (0..9_000, false)] {
            *failing.lock() = range.clone();
            let text = metrics.render();
            let values = |start: &str| {
                let lines = text.lines().filter(|line| line.starts_with(start));
                Vec::from_iter(lines.map(|line| line.rsplit_once(' ').unwrap().1.parse::<usize>().unwrap()))
            };

            assert!(text.lines().count() < 10_000);
            assert_eq!(text.contains("files_total{transfer=\"9999\"}"), has_last, "{range:?}");
            assert_eq!(values("argosy_transfer_blocked").iter().sum::<usize>(), range.len());

            let omitted = values("argosy_metrics_omitted_series{metric=\"files_total\"}")[0];
            assert_eq!(values("files_total").len() - 1 + omitted, TRANSFERS as usize);

            let total = values("files_total{transfer=\"/other\"}")[0];
            assert_eq!(total, *first_total.get_or_insert(total), "no counter has increased");
        }
    }
}
