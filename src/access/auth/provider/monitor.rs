//! The health of the identity providers as this node sees it: metrics, events and warnings.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use argosy_events::Event;
use argosy_events::metrics::{CounterVec, HistogramVec, Metrics, Samples};
use argosy_model::catalog::View;
use argosy_model::ids::Name;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::ProviderError;
use crate::limits::OUTAGE_EVENT_INTERVAL;

/// Tracks the outcome of every call to a provider.
pub struct ProviderMonitor {
    record_event: Box<dyn Fn(Event) + Send + Sync>,
    calls: CounterVec<2>,
    durations: HistogramVec<1>,
    health: Mutex<BTreeMap<Name, Health>>,
}

#[derive(Default)]
struct Health {
    /// The error of the latest call, if the provider was unavailable.
    error: Option<String>,
    /// Whether the current outage is in the journal.
    is_recorded: bool,
    recorded_at: Option<Instant>,
}

impl ProviderMonitor {
    /// Creates a monitor that passes outages and recoveries to `record_event`.
    pub fn new(metrics: &Metrics, record_event: impl Fn(Event) + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self {
            record_event: Box::new(record_event),
            calls: metrics.counter_vec(
                "argosy_identity_provider_calls_total",
                "Calls to identity providers by result: ok, denied, challenge, unknown-user, unavailable or not-sent.",
                ["provider", "result"],
            ),
            durations: metrics.histogram_vec(
                "argosy_identity_provider_call_duration_seconds",
                "Duration of calls to identity providers.",
                ["provider"],
            ),
            health: Mutex::default(),
        })
    }

    /// Counts a call that failed without being sent.
    pub(super) fn record_not_sent(&self, name: &Name) {
        self.calls.with([name.as_str(), "not-sent"]).add(1);
    }

    /// Records a completed call.
    pub(super) fn record_call(&self, name: &Name, error: Option<&ProviderError>, duration: Duration) {
        let (result, outage) = match error {
            None => ("ok", None),
            Some(ProviderError::Unsupported) => return,
            Some(ProviderError::UnknownUser) => ("unknown-user", None),
            Some(ProviderError::Denied { .. } | ProviderError::PasswordExpired(_)) => ("denied", None),
            Some(ProviderError::Challenge(_)) => ("challenge", None),
            Some(ProviderError::Unavailable(reason)) => ("unavailable", Some(reason)),
        };

        self.calls.with([name.as_str(), result]).add(1);
        self.durations.observe([name.as_str()], duration);

        let mut all = self.health.lock();
        let health = all.entry(name.clone()).or_default();
        health.error = outage.cloned();
        let is_due = health
            .recorded_at
            .is_none_or(|at| at.elapsed() >= OUTAGE_EVENT_INTERVAL);
        match outage {
            Some(reason) if !health.is_recorded && is_due => {
                health.is_recorded = true;
                health.recorded_at = Some(Instant::now());
                tracing::warn!(provider = %name, %reason, "identity provider is unavailable");
                (self.record_event)(Event::ProviderFailed {
                    provider: name.clone(),
                    reason: reason.clone(),
                });
            }
            None if health.is_recorded => {
                health.is_recorded = false;
                tracing::info!(provider = %name, "identity provider has recovered");
                (self.record_event)(Event::ProviderRecovered { provider: name.clone() });
            }
            Some(_) | None => {}
        }
    }

    /// Returns `true` if the latest call to the provider found it unavailable.
    pub(super) fn is_down(&self, name: &Name) -> bool {
        self.health
            .lock()
            .get(name)
            .is_some_and(|health| health.error.is_some())
    }

    /// Forgets the providers for which `keep` returns `false`.
    pub(super) fn retain(&self, keep: impl Fn(&Name) -> bool) {
        self.health.lock().retain(|name, _| keep(name));
    }

    /// Returns one line for each provider that is unavailable.
    pub fn warnings(&self) -> Vec<String> {
        let all = self.health.lock();
        let errors = all
            .iter()
            .filter_map(|(name, health)| Some((name, health.error.as_ref()?)));
        errors
            .map(|(name, error)| format!("identity provider {name} is unavailable: {error}"))
            .collect()
    }

    /// Reports the state of each enabled provider.
    pub fn report_metrics(&self, samples: &mut Samples, view: &View) {
        for provider in view
            .identity_providers
            .values()
            .filter(|provider| provider.spec.enabled)
        {
            samples.gauge(
                "argosy_identity_provider_up",
                "0 if this node's latest call to the identity provider found it unavailable.",
                &[("provider", provider.name.as_str())],
                !self.is_down(&provider.name),
            );
        }
    }
}
