//! Combines the series of all objects, for a reader who may not learn their names.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use prometheus::proto::{Metric, MetricFamily, MetricType};

use super::{OVERFLOW_LABEL, set_value};

/// The labels whose values are codes of ours, or name a node. Any other can name a partner.
const PUBLIC_LABELS: [&str; 19] = [
    "action",
    "cause",
    "direction",
    "kind",
    "member",
    "method",
    "metric",
    "operation",
    "outcome",
    "peer",
    "protocol",
    "reason",
    "result",
    "stage",
    "state",
    "target",
    "verdict",
    "version",
    "worker",
];

/// Replaces every name in `family`, and combines the series that then have the same labels.
pub(super) fn remove_names(family: &mut MetricFamily) {
    let mut totals = BTreeMap::<Vec<(String, String)>, Metric>::new();

    for mut series in family.take_metric() {
        let mut labels = Vec::new();
        for label in series.mut_label() {
            if !PUBLIC_LABELS.contains(&label.name()) {
                label.set_value(OVERFLOW_LABEL.to_owned());
            }
            labels.push((label.name().to_owned(), label.value().to_owned()));
        }

        match totals.entry(labels) {
            Entry::Vacant(free) => drop(free.insert(series)),
            Entry::Occupied(mut total) => combine(family, total.get_mut(), &series),
        }
    }

    family.set_metric(totals.into_values().collect());
}

/// Adds `series` to `total`. Where a sum has no meaning, the value that is closest to an alert remains.
fn combine(family: &MetricFamily, total: &mut Metric, series: &Metric) {
    let kind = family.get_field_type();
    match kind {
        MetricType::COUNTER => {
            let sum = total.get_counter().get_value() + series.get_counter().get_value();
            set_value(total, kind, sum);
        }
        MetricType::HISTOGRAM => {
            let mut sum = total.get_histogram().clone();
            let added = series.get_histogram();
            sum.set_sample_count(sum.get_sample_count() + added.get_sample_count());
            sum.set_sample_sum(sum.get_sample_sum() + added.get_sample_sum());

            let mut buckets = sum.get_bucket().to_vec();
            for (bucket, added) in buckets.iter_mut().zip(added.get_bucket()) {
                bucket.set_cumulative_count(bucket.cumulative_count() + added.cumulative_count());
            }
            sum.set_bucket(buckets);
            total.set_histogram(sum);
        }
        _ => {
            let has_suffix = |suffixes: &[&str]| suffixes.iter().any(|suffix| family.name().ends_with(suffix));
            let left = total.get_gauge().get_value();
            let right = series.get_gauge().get_value();

            let value = if has_suffix(&["_timestamp_seconds", "_free_bytes", "_up"]) {
                left.min(right)
            } else if has_suffix(&["_seconds"]) {
                left.max(right)
            } else {
                left + right
            };
            set_value(total, kind, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::metrics::{Detail, Metrics};

    #[test]
    fn totals_name_no_object() {
        let metrics = Metrics::default();
        let files = metrics.counter_vec("files_total", "Files.", ["direction", "partner"]);
        let requests = metrics.histogram_vec("request_seconds", "Requests.", ["storage"]);
        for (name, amount) in [("acme", 2), ("bolt", 3)] {
            files.with(["in", name]).add(amount);
            requests.observe([name], Duration::from_secs(amount));
        }
        metrics.on_scrape("test", |samples| {
            for (name, value) in [("acme", 5), ("bolt", 7)] {
                for gauge in ["waiting", "age_seconds", "expiry_timestamp_seconds"] {
                    samples.gauge(gauge, "A gauge.", &[("transfer", name)], value);
                }
            }
        });

        let text = metrics.render_with(Detail::Totals);
        assert!(!text.contains("acme") && !text.contains("bolt"), "{text}");
        for line in [
            r#"files_total{direction="in",partner="/other"} 5"#,
            r#"request_seconds_bucket{storage="/other",le="10"} 2"#,
            r#"request_seconds_sum{storage="/other"} 5"#,
            r#"waiting{transfer="/other"} 12"#,
            r#"age_seconds{transfer="/other"} 7"#,
            r#"expiry_timestamp_seconds{transfer="/other"} 5"#,
        ] {
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
    }
}
