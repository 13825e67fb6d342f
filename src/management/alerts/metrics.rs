//! The metrics of alerts.

use std::collections::BTreeMap;

use argosy_events::metrics::Samples;
use argosy_model::catalog::View;
use argosy_model::catalog::tables::alerts::AlertState;

/// Reports the number of alerts. They are replicated, so every node reports the same values.
pub fn report_metrics(samples: &mut Samples, view: &View) {
    let mut by_state = BTreeMap::<_, u32>::new();
    let mut by_partner = BTreeMap::<_, u32>::new();
    for (_, alert) in view.alerts() {
        *by_state.entry((alert.cause, alert.state())).or_default() += 1;
        if let Some(partner) = &alert.partner
            && alert.state() == AlertState::Open
        {
            *by_partner.entry((alert.cause, partner)).or_default() += 1;
        }
    }

    for ((cause, state), count) in by_state {
        let cause = cause.to_string();
        let state = state.to_string();
        samples.gauge(
            "argosy_alerts",
            "Alerts that are open, waiting or dismissed. An open one needs a person.",
            &[("cause", cause.as_str()), ("state", state.as_str())],
            count,
        );
    }

    for ((cause, partner), count) in by_partner {
        let cause = cause.to_string();
        samples.gauge(
            "argosy_partner_alerts",
            "Open alerts of a partner.",
            &[("cause", cause.as_str()), ("partner", partner.as_str())],
            count,
        );
    }
}
