//! Gathers the facts about the health of partners that the caller may see.

use std::collections::BTreeMap;

use argosy_api::files::{TrackingFilter, TrackingState};
use argosy_audit::Search;
use argosy_audit::tracking::{FileSearch, Topic};
use argosy_events::filter::Filter;
use argosy_events::{Event, EventType};
use argosy_model::catalog::{AdminRole, ObjectId};
use argosy_model::clock::UnixMillis;
use argosy_partners::health::{FAILURE_PERIOD, Facts};
use argosy_reports::{credentials, deadlines};
use futures_util::FutureExt;

use crate::request::dispatch::Call;
use crate::routes::activity::file;
use crate::routes::automation::transfer;

/// Maximum number of held files, and of failed logins, that are examined.
const MAX_EXAMINED: usize = 1000;

/// Reads the facts from the configuration, the nodes and the audit log.
pub async fn read(call: &Call) -> Facts {
    let view = call.view();
    let mut facts = Facts::of_configuration(view.clone(), call.node.clock.now(), call.authenticator.clone());

    let (statuses, members) = tokio::join!(
        transfer::statuses(call, &view, AdminRole::Viewer),
        call.node.member_reports(crate::limits::PEER_DEADLINE),
    );

    for member in members {
        for (name, storage) in member.result.map(|report| report.storages).unwrap_or_default() {
            if storage.state.is_failure() {
                facts.failed_storages.insert(name, storage.reason.unwrap_or_default());
            }
        }
    }

    for status in statuses {
        facts.transfers.insert(status.name.clone(), status);
    }

    let overdue = call
        .try_index(|index| deadlines::overdue(index, &view, call.caller.tenants()).boxed())
        .await;
    facts.overdue = overdue.map(|all| all.into_iter().map(|due| (due.deadline.clone(), due)).collect());

    if !view.transfers.is_empty() {
        let search = FileSearch {
            filter: TrackingFilter {
                state: vec![TrackingState::Failed, TrackingState::InDoubt],
                ..TrackingFilter::default()
            },
            limit: MAX_EXAMINED,
            ..FileSearch::default()
        };
        let held = call
            .try_index(|index| index.files(file::viewer(call), search).boxed())
            .await;
        facts.held_files = held.unwrap_or_default().files;
    }

    if call.caller.rights.role >= AdminRole::Auditor {
        facts.failed_logins = failed_logins(call).await.unwrap_or_default();
        let presented = call
            .try_index(|index| credentials::presented(index, &view).boxed())
            .await;
        for credential in presented.unwrap_or_default() {
            let account = view.accounts.get(&credential.owner.name);
            if account.is_some_and(|account| !account.spec.certificates.is_empty()) {
                facts
                    .presented
                    .entry(credential.owner.clone())
                    .or_default()
                    .push(credential);
            }
        }
    }

    facts
}

/// Returns a search for the newest events of some types that the caller may see.
pub fn newest(call: &Call, types: &[EventType], limit: usize) -> Search {
    let mut filter = Filter::default();
    filter.set_types(types);
    if let Some(tenants) = call.caller.tenants() {
        filter.limit_to(tenants, &call.node.view());
    }
    Search {
        filter,
        oldest_first: false,
        after: None,
        limit,
    }
}

async fn failed_logins(call: &Call) -> Option<BTreeMap<ObjectId, (UnixMillis, String)>> {
    let mut search = newest(call, &[EventType::LoginFailed], MAX_EXAMINED);
    search.filter.since = Some(call.node.clock.now() - FAILURE_PERIOD);
    let page = call.try_index(|index| index.search(search).boxed()).await?;
    if page.events.is_empty() {
        return None;
    }
    let accepted = call.try_index(|index| index.latest(Topic::Login).boxed()).await?;
    let mut failed = BTreeMap::new();
    for record in &page.events {
        if let Some(login) = record.decode()
            && let Some(id) = login.attribution.account_id
            && let Event::LoginFailed { reason, .. } = login.event
            && let Some(time) = record.time()
            && accepted.get(&id.to_string()).is_none_or(|latest| latest.time < time)
        {
            failed.entry(id).or_insert((time, reason));
        }
    }
    Some(failed)
}
