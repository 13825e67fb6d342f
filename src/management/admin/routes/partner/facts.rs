//! Gathers the facts about the health of partners that the caller may see.

use argosy_audit::Search;
use argosy_audit::tracking::Topic;
use argosy_events::EventType;
use argosy_events::filter::Filter;
use argosy_model::catalog::AdminRole;
use argosy_partners::alerts::staleness;
use argosy_partners::health::Facts;
use argosy_reports::credentials;
use futures_util::FutureExt;

use crate::request::dispatch::Call;
use crate::routes::alerts;

/// Reads the facts from this node's view and its audit log. It asks no other node.
pub async fn read(call: &Call) -> Facts {
    let mut facts = Facts::new(alerts::reader(call), call.node.clock.now(), call.authenticator.clone());
    let view = facts.view.clone();
    facts.staleness = staleness(&view, call.node.status().quorum);

    let last_files = call.try_index(|index| index.latest(Topic::PartnerFile).boxed()).await;
    facts.last_files = last_files.map(|all| all.into_iter().map(|(id, latest)| (id, latest.time)).collect());

    if call.caller.rights.role >= AdminRole::Auditor {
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
