//! The Prometheus registry of a node.
//!
//! A metric is defined once, next to the code that it measures:
//!
//! - [`Metrics::counter`], [`Metrics::counter_vec`] and [`Metrics::histogram_vec`] return handles that are updated as
//!   things happen. Their series last as long as the process, so label values must come from a bounded set and never
//!   from a client.
//! - [`Metrics::on_scrape`] reads current state at each scrape. Its series disappear with the objects they describe.
//!
//! An invalid or duplicate definition is logged and not exported; it does not stop the node. [`Metrics::render`]
//! bounds the number of series.

mod limit;
mod totals;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::proto::{self, LabelPair, Metric, MetricFamily, MetricType};
use prometheus::{HistogramOpts, IntCounter, IntCounterVec, Opts, Registry, TextEncoder};

use self::limit::SeriesLimit;

/// The label of all objects that have no series of their own. No name starts with a slash.
pub(crate) const OVERFLOW_LABEL: &str = "/other";
/// Upper bounds of the histogram buckets, in seconds.
const BUCKETS: [f64; 11] = [0.000_1, 0.001, 0.005, 0.01, 0.05, 0.1, 0.5, 1.0, 10.0, 60.0, 600.0];

/// What the reader of the metrics may learn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// The series of each object, with its name.
    Names,
    /// Only the totals of all objects.
    Totals,
}

/// A registry of metrics. Clones share the same registry.
#[derive(Debug, Clone, Default)]
pub struct Metrics {
    registry: Registry,
    limit: Arc<Mutex<SeriesLimit>>,
}

impl Metrics {
    /// Registers a counter without labels.
    pub fn counter(&self, name: &str, help: &str) -> Counter {
        Counter(self.register(name, IntCounter::new(name, help)))
    }

    /// Registers a counter with one series for each combination of label values.
    pub fn counter_vec<const N: usize>(&self, name: &str, help: &str, labels: [&str; N]) -> CounterVec<N> {
        CounterVec(self.register(name, IntCounterVec::new(Opts::new(name, help), &labels)))
    }

    /// Registers a histogram of durations with one series for each combination of label values.
    pub fn histogram_vec<const N: usize>(&self, name: &str, help: &str, labels: [&str; N]) -> HistogramVec<N> {
        let options = HistogramOpts::new(name, help).buckets(BUCKETS.to_vec());
        HistogramVec(self.register(name, prometheus::HistogramVec::new(options, &labels)))
    }

    /// Registers a function that reports samples at each scrape. It must not block.
    ///
    /// `source` is a unique identifier such as `raft`; it is not exported.
    pub fn on_scrape(&self, source: &str, read: impl Fn(&mut Samples) + Send + Sync + 'static) {
        let desc = Desc::new(source.to_owned(), source.to_owned(), Vec::new(), HashMap::new());
        let registered = desc.and_then(|desc| self.registry.register(Box::new(ScrapeCollector { desc, read })));
        log_invalid(source, registered);
    }

    /// Returns the metrics in the Prometheus text format, with fewer than 10,000 series.
    pub fn render(&self) -> String {
        self.render_with(Detail::Names)
    }

    /// Like [`render`](Self::render), for a reader who may learn `detail`.
    pub fn render_with(&self, detail: Detail) -> String {
        // Locked first, so that the limit sees the values of counters in order.
        let mut limit = self.limit.lock();
        let mut families = self.registry.gather();
        match detail {
            Detail::Names => limit.apply(&mut families),
            Detail::Totals => families.iter_mut().for_each(totals::remove_names),
        }

        let text = TextEncoder::new().encode_to_string(&families);
        text.inspect_err(|error| tracing::error!(%error, "failed to encode the metrics"))
            .unwrap_or_default()
    }

    fn register<C: Collector + Clone + 'static>(&self, name: &str, metric: prometheus::Result<C>) -> Option<C> {
        let registered = metric.and_then(|metric| self.registry.register(Box::new(metric.clone())).map(|()| metric));
        log_invalid(name, registered)
    }
}

fn log_invalid<T>(name: &str, result: prometheus::Result<T>) -> Option<T> {
    result
        .inspect_err(|error| tracing::error!(metric = name, %error, "invalid metric definition"))
        .ok()
}

/// One counter series. An update is a single atomic addition.
#[derive(Debug, Clone)]
pub struct Counter(Option<IntCounter>);

impl Counter {
    /// Adds `amount`.
    pub fn add(&self, amount: u64) {
        if let Some(counter) = &self.0 {
            counter.inc_by(amount);
        }
    }

    /// Returns the current value.
    pub fn get(&self) -> u64 {
        self.0.as_ref().map_or(0, IntCounter::get)
    }
}

/// A counter with `N` labels.
#[derive(Debug, Clone)]
pub struct CounterVec<const N: usize>(Option<IntCounterVec>);

impl<const N: usize> CounterVec<N> {
    /// Returns the series with these label values, creating it if necessary. Keep the result on a hot path.
    pub fn with(&self, values: [&str; N]) -> Counter {
        Counter(self.0.as_ref().map(|counters| counters.with_label_values(&values)))
    }

    /// Returns the value of every series, keyed by its label values in the alphabetical order of the label names.
    pub fn values(&self) -> std::collections::BTreeMap<[&'static str; N], u64> {
        series(self.0.as_ref(), |metric| metric.get_counter().get_value() as u64)
    }
}

/// A histogram of durations with `N` labels.
#[derive(Debug, Clone)]
pub struct HistogramVec<const N: usize>(Option<prometheus::HistogramVec>);

impl<const N: usize> HistogramVec<N> {
    /// Records a duration in the series with these label values.
    pub fn observe(&self, values: [&str; N], duration: Duration) {
        if let Some(histograms) = &self.0 {
            histograms.with_label_values(&values).observe(duration.as_secs_f64());
        }
    }

    /// Returns the count and sum of every series, keyed like [`CounterVec::values`].
    pub fn values(&self) -> std::collections::BTreeMap<[&'static str; N], (u64, f64)> {
        series(self.0.as_ref(), |metric| {
            let histogram = metric.get_histogram();
            (histogram.get_sample_count(), histogram.get_sample_sum())
        })
    }
}

/// Reads every series of a metric. Label values are leaked so that tests can compare them with literals.
fn series<const N: usize, T>(
    collector: Option<&impl Collector>,
    value: impl Fn(&Metric) -> T,
) -> std::collections::BTreeMap<[&'static str; N], T> {
    let families = collector.map(Collector::collect).unwrap_or_default();
    let metrics = families.iter().flat_map(MetricFamily::get_metric);
    metrics
        .map(|metric| {
            let labels = std::array::from_fn(|index| &*metric.get_label()[index].value().to_owned().leak());
            (labels, value(metric))
        })
        .collect()
}

/// The samples that an [`Metrics::on_scrape`] function reports. Samples with the same name form one metric.
#[derive(Debug)]
pub struct Samples(Vec<MetricFamily>);

impl Samples {
    /// Reports the current value of a gauge.
    pub fn gauge(&mut self, name: &str, help: &str, labels: &[(&str, &str)], value: impl Into<f64>) {
        self.add(MetricType::GAUGE, name, help, labels, value.into());
    }

    /// Reports the total of a counter that is maintained elsewhere.
    pub fn counter(&mut self, name: &str, help: &str, labels: &[(&str, &str)], total: f64) {
        self.add(MetricType::COUNTER, name, help, labels, total);
    }

    /// Adds a series. Only the first one of a metric is validated, because a scrape can have very many.
    fn add(&mut self, kind: MetricType, name: &str, help: &str, labels: &[(&str, &str)], value: f64) {
        let mut pairs = Vec::from_iter(labels.iter().map(|(name, value)| label_pair(name, value)));
        pairs.sort_by(|left, right| left.name().cmp(right.name()));
        let mut series = Metric::from_label(pairs);
        set_value(&mut series, kind, value);

        if let Some(family) = self.0.iter_mut().rfind(|family| family.name() == name) {
            family.mut_metric().push(series);
            return;
        }

        let label_names = labels.iter().map(|(name, _)| (*name).to_owned()).collect();
        let definition = Desc::new(name.to_owned(), help.to_owned(), label_names, HashMap::new());
        if log_invalid(name, definition).is_some() {
            let mut family = MetricFamily::default();
            family.set_name(name.to_owned());
            family.set_help(help.to_owned());
            family.set_field_type(kind);
            family.set_metric(vec![series]);
            self.0.push(family);
        }
    }
}

fn label_pair(name: &str, value: &str) -> LabelPair {
    let mut pair = LabelPair::default();
    pair.set_name(name.to_owned());
    pair.set_value(value.to_owned());
    pair
}

/// Sets the value of a counter or of a gauge.
fn set_value(series: &mut Metric, kind: MetricType, value: f64) {
    if kind == MetricType::COUNTER {
        let mut counter = proto::Counter::default();
        counter.set_value(value);
        series.set_counter(counter);
    } else {
        let mut gauge = proto::Gauge::default();
        gauge.set_value(value);
        series.set_gauge(gauge);
    }
}

struct ScrapeCollector<F> {
    desc: Desc,
    read: F,
}

impl<F: Fn(&mut Samples) + Send + Sync> Collector for ScrapeCollector<F> {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.desc]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let mut samples = Samples(Vec::new());
        (self.read)(&mut samples);
        samples.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scraped_series_form_one_metric_and_disappear_with_their_objects() {
        let metrics = Metrics::default();
        let names = Arc::new(Mutex::new(vec!["b", "a"]));
        let current = names.clone();
        metrics.on_scrape("disks", move |samples| {
            for name in current.lock().iter() {
                samples.gauge("disk_up", "Help.", &[("disk", name)], true);
            }
        });
        assert_eq!(
            metrics.render(),
            "# HELP disk_up Help.\n# TYPE disk_up gauge\ndisk_up{disk=\"a\"} 1\ndisk_up{disk=\"b\"} 1\n"
        );
        names.lock().clear();
        assert_eq!(metrics.render(), "");
    }

    #[test]
    fn invalid_and_duplicate_definitions_do_not_affect_other_metrics() {
        let metrics = Metrics::default();
        metrics.counter("valid_total", "Help.").add(2);
        metrics.counter("valid_total", "Help.").add(5);
        metrics.counter_vec("not valid", "Help.", ["a"]).with(["b"]).add(1);
        metrics.on_scrape("source", |samples| samples.gauge("not valid", "Help.", &[], 1));
        assert_eq!(
            metrics.render(),
            "# HELP valid_total Help.\n# TYPE valid_total counter\nvalid_total 2\n"
        );
    }
}
