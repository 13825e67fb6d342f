//! What a node reports about its handlers, to administrators and to Prometheus.

use std::collections::{BTreeMap, BTreeSet};

use argosy_events::JournalId;
use argosy_events::metrics::Samples;
use argosy_model::catalog::View;
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use serde::{Deserialize, Serialize};

use super::Engine;

/// The state of the handlers on one node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct NodeReport {
    /// The journal that the node writes, and delivers itself.
    pub journal: JournalId,
    /// The state of each handler.
    pub handlers: BTreeMap<Name, HandlerReport>,
}

/// The state of one handler on one node. Counts start when the node does.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct HandlerReport {
    /// The number of events after the cursors, whether or not they match the filter.
    pub backlog: u64,
    /// How long the oldest matching event is overdue, in seconds.
    pub lag_seconds: u64,
    /// The number of events that the target has accepted.
    pub delivered: u64,
    /// The number of failed attempts.
    pub failures: u64,
    /// The number of events that expired before they were examined.
    pub expired: u64,
    /// The time of the first failure since the last success.
    pub failing_since: Option<UnixMillis>,
    /// The latest failure. It is retained after the handler recovers.
    pub last_error: Option<Failure>,
}

/// A failed attempt.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Failure {
    /// When it failed.
    pub at: UnixMillis,
    /// Why it failed.
    pub message: String,
}

/// What a handler's task records for reports.
#[derive(Default)]
pub(super) struct Activity {
    /// The report, except for the backlog and the lag.
    pub report: HandlerReport,
    /// The journals that this node delivers.
    pub journals: BTreeSet<JournalId>,
    /// The time at which the oldest waiting event should have been sent.
    pub due: Option<UnixMillis>,
}

impl Engine {
    /// Returns the state of the handlers on this node.
    pub fn report(&self) -> NodeReport {
        let journals = self.deps.journals.journals();
        let now = self.deps.system_clock.now();

        let handlers = self.handlers.lock().clone().into_iter().map(|(name, state)| {
            let state = state.lock();
            let own = journals
                .iter()
                .filter(|journal| state.activity.journals.contains(&journal.id));
            let behind = own.filter_map(|journal| {
                let cursor = state.progress.position.cursors.get(&journal.id.to_string())?;
                Some(journal.head.sequence.saturating_sub(*cursor))
            });

            let lag_millis = state.activity.due.map_or(0, |due| now.0.saturating_sub(due.0));
            let report = HandlerReport {
                backlog: behind.sum(),
                lag_seconds: u64::try_from(lag_millis / 1000).unwrap_or(0),
                ..state.activity.report.clone()
            };
            (name, report)
        });

        NodeReport {
            journal: self.deps.journals.local(),
            handlers: handlers.collect(),
        }
    }

    /// Reports the metrics of the handlers on this node.
    pub fn report_metrics(&self, samples: &mut Samples, view: &View) {
        for (name, report) in self.report().handlers {
            samples.gauge(
                "argosy_handler_failing",
                "1 if the event handler's latest attempt on this node failed.",
                &[("handler", name.as_str())],
                report.failing_since.is_some(),
            );
            samples.gauge(
                "argosy_handler_lag_seconds",
                "How long the oldest event that this node has to deliver is overdue.",
                &[("handler", name.as_str())],
                report.lag_seconds as f64,
            );
            samples.gauge(
                "argosy_handler_backlog_events",
                "Events that this node has neither delivered nor skipped yet.",
                &[("handler", name.as_str())],
                report.backlog as f64,
            );
            samples.gauge(
                "argosy_handler_dead_letters",
                "Events in the handler's dead-letter list. Every node reports the same value.",
                &[("handler", name.as_str())],
                view.operational.handlers.dead_letters(&name).len() as f64,
            );
            samples.counter(
                "argosy_handler_delivered_total",
                "Events that the handler's target has accepted from this node.",
                &[("handler", name.as_str())],
                report.delivered as f64,
            );
            samples.counter(
                "argosy_handler_failures_total",
                "Failed attempts of the event handler.",
                &[("handler", name.as_str())],
                report.failures as f64,
            );
            samples.counter(
                "argosy_handler_expired_total",
                "Events that expired from the audit log before the handler reached them.",
                &[("handler", name.as_str())],
                report.expired as f64,
            );
        }
    }
}
