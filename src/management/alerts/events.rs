//! Derives the events `alert-opened` and `alert-ended` from the changes to the table.

use std::sync::Arc;

use argosy_events::Event;
use argosy_model::catalog::tables::Table;
use argosy_model::catalog::tables::alerts::{Alert, AlertState};
use argosy_model::catalog::{ObjectId, View};
use argosy_reports::alerts::{Files, explain};

/// Returns the events that lead from `before` to the alerts of `view`, each with the ID of its subject.
///
/// An alert that has never needed a person has none. A dismissal is recorded by the request for it.
pub fn since(before: &Table<Alert, Arc<Alert>>, view: &View) -> Vec<(ObjectId, Event)> {
    let after = &view.operational.alerts;
    let mut events = Vec::new();

    for (id, old) in before.iter() {
        let has_ended = match after.get(id) {
            None => old.has_opened,
            // Only files that were dismissed earlier are left.
            Some(new) => old.state() == AlertState::Open && !new.has_opened,
        };
        if has_ended {
            let event = Event::AlertEnded {
                alert: id.clone(),
                cause: old.cause.to_string(),
                kind: old.subject.kind.to_string(),
                name: old.subject.name.clone(),
                partner: old.partner.clone(),
                summary: explain(view, id, old, Files::Named).summary,
            };
            events.push((old.subject_id, event));
        }
    }

    for (id, new) in after.iter() {
        let was_open = before
            .get(id)
            .is_some_and(|old| old.state() == AlertState::Open && old.dismissed_until == new.dismissed_until);
        if new.state() == AlertState::Open && !was_open {
            let event = Event::AlertOpened {
                alert: id.clone(),
                cause: new.cause.to_string(),
                kind: new.subject.kind.to_string(),
                name: new.subject.name.clone(),
                partner: new.partner.clone(),
                summary: explain(view, id, new, Files::Named).summary,
            };
            events.push((new.subject_id, event));
        }
    }

    events
}
