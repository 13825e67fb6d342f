//! Records the outcome of a proposed change in the journal, with the fields that it changed.

use std::collections::BTreeSet;
use std::sync::Arc;

use argosy_api::changes::{FieldDiff, ObjectDiff};
use argosy_api::{Problem, field};
use argosy_cluster::{Committed, ProposeError};
use argosy_events::{ChangeStep, Event};
use argosy_model::catalog::history::Record;
use argosy_model::catalog::tables::handler_cursors::HandlerOp;
use argosy_model::catalog::tables::migrations::MigrationOp;
use argosy_model::catalog::tables::shares::ShareOp;
use argosy_model::catalog::{Kind, ObjectKey, OperationalOp, Outcome, Spec, Transaction, View};
use serde_json::{Value, json};

use super::{approval, history};
use crate::changes::diff;
use crate::security::authn::Caller;
use crate::{AdminApi, limits, problem};

/// `before` is the view from which `transaction` was proposed.
pub(super) async fn record_outcome(
    api: &Arc<AdminApi>,
    caller: &Caller,
    before: &View,
    transaction: &Transaction,
    result: &Result<Committed<Outcome>, ProposeError>,
) {
    let rejected = |problem: Problem| Event::ChangeRejected {
        requester: caller.requester(),
        code: problem::reason_code(&problem),
        reason: problem.to_string(),
    };
    let event = match result {
        Ok(Committed { revision, outcome }) => match outcome {
            Outcome::Requested => return approval::announce_request(api, caller, *revision).await,
            Outcome::Applied => match &transaction.decision {
                None => catalog_changed(api, caller, transaction, *revision).await,
                Some(decision) => {
                    let request = before.change_requests.all.get(&decision.request);
                    if let Some(approved) = request.and_then(|request| request.command())
                        && decision.approves
                    {
                        api.node
                            .journal
                            .record(catalog_changed(api, caller, &approved.transaction, *revision).await);
                    }
                    return approval::announce_decision(api, caller, decision.request, *revision).await;
                }
            },
            Outcome::Rejected(rejection) => rejected(problem::from_rejection(rejection)),
        },
        Err(error @ ProposeError::OutcomeUnknown { .. }) => Event::ChangeOutcomeUnknown {
            requester: caller.requester(),
            reason: error.to_string(),
        },
        Err(error) => rejected(problem::from_propose(error)),
    };
    api.node.journal.record(event);
}

async fn catalog_changed(api: &Arc<AdminApi>, caller: &Caller, transaction: &Transaction, revision: u64) -> Event {
    let mut objects = list_objects(api, transaction, revision);
    let object_count = objects.len();
    objects.truncate(limits::MAX_EVENT_OBJECTS);
    // Only the history has the exact previous versions. A view from before the proposal could miss a concurrent change.
    let records = history::read(api, Some((revision, 0)), objects.len().max(1), false).await;
    let records = records.unwrap_or_else(|problem| {
        tracing::warn!(revision, error = %problem.detail, "failed to read the changed fields for an event");
        Vec::new()
    });
    let records = records.iter().filter(|(_, record)| record.revision == revision);
    let first = records.clone().next().map(|(_, record)| record);
    let justification = first.map(|record| record.justification.clone()).unwrap_or_default();
    if justification.emergency_override {
        let mut objects = Vec::from_iter(objects.iter().map(ToString::to_string));
        if object_count > objects.len() {
            objects.push(format!("and {} more", object_count - objects.len()));
        }
        approval::announce_override(api, caller, revision, &objects);
    }
    // Of a large change, only some records were read.
    let versions = records
        .clone()
        .flat_map(|(_, record)| record.before.iter().chain(&record.after));
    let tenants = BTreeSet::from_iter(versions.map(|object| match &object.spec {
        Spec::Totp(_) => api.node.view().tenant_of(&ObjectKey::new(Kind::Totp, &object.name)),
        spec => spec.tenant().cloned(),
    }));
    let is_complete = object_count == objects.len() || caller.tenants().is_some_and(|own| own.len() == 1);
    let tenant = if tenants.len() == 1 && is_complete {
        tenants.first().cloned().flatten()
    } else {
        None
    };
    let mut space = limits::MAX_EVENT_CHANGES_BYTES;
    let changes = records.map(|(_, record)| describe(record)).filter(|change| {
        let remaining = space.checked_sub(change.to_string().len());
        space = remaining.unwrap_or(space);
        remaining.is_some()
    });
    Event::CatalogChanged {
        requester: caller.requester(),
        requested_by: if justification.approved_by.is_some() {
            first.map(|record| record.actor.clone())
        } else {
            None
        },
        justification,
        tenant,
        revision,
        objects,
        object_count,
        changes: changes.collect(),
    }
}

fn list_objects(api: &AdminApi, transaction: &Transaction, revision: u64) -> Vec<ChangeStep> {
    let puts = transaction
        .puts
        .iter()
        .map(|(name, spec)| ChangeStep::Put(ObjectKey::new(spec.kind(), name)));
    // The catalog also deletes the join tokens of an issuer who loses access.
    let view = api.node.view();
    let deleted = view.deleted.since(revision.saturating_sub(1)).into_iter().flatten();
    let join_tokens = deleted
        .filter(|(at, key)| *at == revision && key.kind == Kind::JoinToken && !transaction.deletes.contains(key))
        .map(|(_, key)| key);
    let deletes = transaction
        .deletes
        .iter()
        .chain(join_tokens)
        .map(|key| ChangeStep::Delete(key.clone()));
    let jobs = transaction.operational.iter().filter_map(|operation| match operation {
        OperationalOp::Pause { .. } => Some("pause jobs".to_owned()),
        OperationalOp::Quota { folder, .. } => Some(format!("rescan {}:{}", folder.storage, folder.path)),
        OperationalOp::Share(ShareOp::Revoke(id)) => Some(format!("revoke share link {id}")),
        OperationalOp::Migration {
            storage,
            change: MigrationOp::Start(mode),
        } => Some(format!("{mode} storage `{storage}`")),
        OperationalOp::Resume => Some("resume jobs".to_owned()),
        OperationalOp::Handler { handler, change } => match change {
            HandlerOp::Retry(ids) => Some(format!(
                "retry dead letters of event-handler `{handler}`: {}",
                ids.len()
            )),
            HandlerOp::Discard(ids) => Some(format!(
                "discard dead letters of event-handler `{handler}`: {}",
                ids.len()
            )),
            HandlerOp::Advance(_) => None,
        },
        _ => None,
    });
    puts.chain(deletes).chain(jobs.map(ChangeStep::Other)).collect()
}

/// Describes the change to one object. It contains only what a viewer can read.
fn describe(record: &Record) -> Value {
    let [before, after] = [&record.before, &record.after].map(|object| object.as_ref().map(|object| &object.spec));
    let mut change = diff::between(record.key.clone(), before, after);
    // The space of an event is kept for what is now in effect.
    if after.is_none() {
        change.fields.clear();
    }
    let mut change = json!(change);
    for field in change
        .get_mut(field!(ObjectDiff, fields))
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
    {
        if field.to_string().len() > limits::MAX_EVENT_VALUES_BYTES {
            let key = field!(FieldDiff, field);
            *field = json!({ key: field[key] });
        }
    }
    change
}
