//! Lists and dismisses alerts, and adds them to the status of the cluster and of transfers.

pub(crate) mod files;
mod retry;

use argosy_api::alerts::Cause;
use std::collections::{BTreeMap, BTreeSet};

use argosy_api::alerts::{AlertFilter, AlertState, Alerts, DismissAlerts, ListAlerts, MAX_ALERTS};
use argosy_api::options::Count;
use argosy_api::status::{Finding, Severity};
use argosy_api::transfers::{TransferState, TransferStatus};
use argosy_api::{Problem, ProblemCode};
use argosy_events::Event;
use argosy_model::catalog::tables::alerts::{Alert, AlertOp};
use argosy_model::catalog::{Kind, OperationalOp, View};
use argosy_model::ids::Name;
use argosy_partners::alerts::{AlertIndex, AlertReader, concerns_transfer, route_objects, staleness};
use argosy_partners::scope::Scopes;
use argosy_reports::alerts::Files;
use argosy_util::task::blocking;

pub(crate) use self::retry::OperatorTests;
use crate::limits;
use crate::request::dispatch::{Call, Route, route};
use crate::request::options::{current_view, find};
use crate::routes::activity::file;
use crate::routes::login::commit_problem;

pub(super) fn routes() -> Vec<Route> {
    vec![route(list), route(dismiss), route(retry::retry)]
}

/// Returns the alerts of this node's latest view, as the caller may know them.
pub(crate) fn reader(call: &Call) -> AlertReader {
    AlertReader::new(call.node.view(), call.caller.rights.clone())
}

async fn list(call: Call, ListAlerts { filter }: ListAlerts) -> Result<Alerts, Problem> {
    let reader = reader(&call);
    if let Some(partner) = &filter.partner {
        find(&reader.view.partners, partner)?;
    }
    let has_quorum = call.node.status().quorum;

    let permit = call.review_permits.acquire().await;
    let selected = blocking(move || {
        let _permit = permit;
        select(&reader, &filter, has_quorum)
    });
    let mut alerts = selected.await.map_err(Problem::internal)?;

    note_own_files(&call, &mut alerts.alerts).await;
    Ok(alerts)
}

/// Marks the held files that the caller may not release. The release checks that again.
pub(crate) async fn note_own_files(call: &Call, alerts: &mut [argosy_api::alerts::Alert]) {
    for alert in alerts.iter_mut().filter(|alert| alert.cause == Cause::Held) {
        for id in alert.files.iter().filter_map(|file| file.id.as_deref()) {
            if let Ok(file) = file::find(call, id).await {
                files::note_own_file(call, &mut alert.explanation, &file);
            }
        }
    }
}

fn select(reader: &AlertReader, filter: &AlertFilter, has_quorum: bool) -> Alerts {
    let mut found = match &filter.partner {
        Some(partner) => {
            let scopes = Scopes::find(&reader.view, vec![partner.clone()]);
            reader.by_partner(&scopes).remove(partner).unwrap_or_default()
        }
        None => reader.all(),
    };

    let is_wanted = |state: AlertState| {
        filter
            .state
            .map_or(state != AlertState::Dismissed, |wanted| wanted == state)
    };
    found.retain(|(_, alert)| reader.covers(&alert.subject) && is_wanted(alert.state()));

    let mut gaps = Vec::from_iter(staleness(&reader.cluster, has_quorum).map(|reason| reason.to_string()));
    if found.len() > MAX_ALERTS {
        gaps.push(format!("only {MAX_ALERTS} of {} alerts are listed", found.len()));
        found.truncate(MAX_ALERTS);
    }

    Alerts {
        alerts: Vec::from_iter(found.into_iter().map(|(id, alert)| reader.describe(id, alert))),
        gaps,
    }
}

/// Describes an alert that does not exist, or that the caller may not see.
fn not_found(id: &str) -> Problem {
    let detail = format!("alert `{id}` does not exist, or has ended");
    Problem::new(ProblemCode::NotFound, detail).with_hint("see `argosy alert list`")
}

async fn dismiss(call: Call, DismissAlerts { selection }: DismissAlerts) -> Result<Count, Problem> {
    call.confirm_role().await?;
    current_view(&call).await?;

    let reader = reader(&call);
    let visible = BTreeMap::from_iter(reader.visible());
    let mut selected = Vec::new();
    for id in BTreeSet::from_iter(selection.ids) {
        let alert = *visible.get(id.as_str()).ok_or_else(|| not_found(&id))?;
        if alert.state() != AlertState::Dismissed {
            selected.push((id, alert));
        }
    }

    let count = selected.len() as u64;
    if selected.is_empty() {
        return Ok(Count { count });
    }

    // The node commits this, because the catalog lets only nodes change alerts.
    let operations = Vec::from_iter(selected.iter().map(|(id, _)| OperationalOp::Alert {
        id: id.clone(),
        change: AlertOp::Dismiss,
    }));
    let committed = call.node.commit_operations(operations, limits::PROPOSE_DEADLINE).await;
    let result = committed.map_err(commit_problem);

    for (id, alert) in selected {
        let event = Event::AlertDismissed {
            request: call.caller.audit(&result),
            alert: id,
            cause: alert.cause.to_string(),
            kind: alert.subject.kind.to_string(),
            name: alert.subject.name.clone(),
        };
        call.node.journal.record_for(Some(alert.subject_id), event);
    }

    result?;
    Ok(Count { count })
}

/// Returns a finding for each open alert that the caller may see. None names a file, because viewers read the status.
pub(crate) fn findings(call: &Call) -> Vec<Finding> {
    let reader = reader(call);
    let mut open = reader.visible();
    open.retain(|(_, alert)| alert.state() == AlertState::Open);
    open.truncate(MAX_ALERTS);

    let findings = open.into_iter().map(|(id, alert)| Finding {
        severity: Severity::Urgent,
        message: reader.explain(id, alert, Files::Counted).summary,
        subject: Some(format!("{}/{}", alert.subject.kind, alert.subject.name)),
        since: Some(alert.since),
        affects: Vec::from_iter(account_of(&reader.view, alert).map(Name::to_string)),
        alert: Some(id.to_owned()),
    });
    findings.collect()
}

fn account_of<'a>(view: &'a View, alert: &'a Alert) -> Option<&'a Name> {
    let name = &alert.subject.name;
    match alert.subject.kind {
        Kind::Account => Some(name),
        Kind::ExpectedFile => view.expected_files.get(name)?.spec.account.as_deref(),
        _ => None,
    }
}

/// Adds their alerts to transfers. An outage keeps a transfer blocked while its job moves, although the new run has
/// not met that outage yet.
pub(crate) fn add_to_transfers(call: &Call, statuses: &mut [TransferStatus]) {
    let reader = reader(call);
    let mut current = reader.all();
    current.retain(|(_, alert)| alert.state() != AlertState::Dismissed);
    let index = AlertIndex::new(current);

    for status in statuses {
        let Some(transfer) = reader.cluster.transfers.get(&status.name) else {
            continue;
        };

        let keys = route_objects(&status.name, &transfer.spec, &transfer.spec.destinations);
        for (id, alert) in index.naming(&keys) {
            if !concerns_transfer(alert, &status.name, &transfer.spec) {
                continue;
            }

            // A server that only fails its probe does not block a transfer that has nothing to do.
            let is_held_up = status.state != TransferState::Idle || alert.transfers.contains(&status.name);
            if alert.cause.is_outage() && is_held_up && status.state != TransferState::Paused {
                status.state = TransferState::Blocked;
            }

            if reader.covers(&alert.subject) {
                status.alerts.push(reader.describe(id, alert));
            }
        }
    }
}
