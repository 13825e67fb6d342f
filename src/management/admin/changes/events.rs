//! Records the outcome of a proposed change in the journal, with the fields that it changed.

use std::collections::BTreeSet;
use std::sync::Arc;

use argosy_api::changes::{FieldDiff, ObjectDiff};
use argosy_api::{Problem, field};
use argosy_cluster::{Committed, ProposeError};
use argosy_events::partners::{PartnerRole, RelatedPartner};
use argosy_events::{ChangeStep, Event};
use argosy_model::catalog::history::Record;
use argosy_model::catalog::tables::folder_holders::HolderOp;
use argosy_model::catalog::tables::handler_cursors::HandlerOp;
use argosy_model::catalog::tables::migrations::MigrationOp;
use argosy_model::catalog::tables::removals::FileRequest;
use argosy_model::catalog::tables::shares::ShareOp;
use argosy_model::catalog::tables::storage_files::FilesOp;
use argosy_model::catalog::tables::storage_moves::StorageMoveOp;
use argosy_model::catalog::{
    Justification, Kind, Object, ObjectKey, OperationalOp, Outcome, Partner, Precondition, Spec, Transaction, View,
};
use argosy_model::clock::UnixMillis;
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
                None => {
                    let applied = Applied {
                        before,
                        transaction,
                        revision: *revision,
                        actor: caller.actor.to_string(),
                        justification: Justification {
                            reason: transaction.approval.reason.clone(),
                            ..Justification::default()
                        },
                    };
                    catalog_changed(api, caller, &applied).await
                }
                Some(decision) => {
                    let request = before.change_requests.all.get(&decision.request);
                    if let Some(approved) = request.and_then(|request| request.command())
                        && decision.approves
                    {
                        let applied = Applied {
                            before,
                            transaction: &approved.transaction,
                            revision: *revision,
                            actor: approved.actor.to_string(),
                            justification: Justification {
                                reason: approved.transaction.approval.reason.clone(),
                                change_request: Some(decision.request),
                                approved_by: Some(caller.actor.to_string()),
                                emergency_override: false,
                            },
                        };
                        api.node.journal.record(catalog_changed(api, caller, &applied).await);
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

/// What the proposer knows about a change that has been applied.
struct Applied<'a> {
    before: &'a View,
    transaction: &'a Transaction,
    revision: u64,
    actor: String,
    justification: Justification,
}

impl Applied<'_> {
    /// Returns the partners of the changed objects before the change, and in the view `after` it.
    fn partners(&self, after: &View) -> Vec<RelatedPartner> {
        let mut found: Vec<&Object<Partner>> = Vec::new();
        for (name, spec) in &self.transaction.puts {
            found.extend(self.before.partner_of(spec.kind(), name.as_str()));
            let partner = if spec.kind() == Kind::Partner {
                Some(name)
            } else {
                spec.partner()
            };
            found.extend(partner.and_then(|partner| after.partner_of(Kind::Partner, partner.as_str())));
        }
        for key in &self.transaction.deletes {
            found.extend(self.before.partner_of(key.kind, key.name.as_str()));
        }
        found.retain(|partner| partner.id.first_revision() <= self.revision);
        found.sort_by_key(|partner| partner.id);
        found.dedup_by_key(|partner| partner.id);
        found
            .into_iter()
            .map(|partner| RelatedPartner::new(partner, PartnerRole::Other))
            .collect()
    }

    /// Describes the deletion of the files of partners, which no history row shows.
    fn file_steps(&self) -> Vec<ChangeStep> {
        let mut steps = Vec::new();
        for request in &self.transaction.file_requests {
            if let FileRequest::Delete(id) = request
                && let Some(partner) = self.before.partners.values().find(|partner| partner.id == *id)
            {
                steps.push(format!("destroy the files of partner `{}`", partner.name));
            }
        }
        for removal in self.before.operational.removals.purged_by(self.transaction) {
            steps.push(format!("purge the files of deleted {}", removal.owner));
        }
        steps.into_iter().map(ChangeStep::Other).collect()
    }

    /// Returns substitutes for the first history rows, which a tenant can displace at once with another change.
    ///
    /// Unless a precondition confirms its previous version, an object is described in full, like a new one.
    fn records(&self, at: UnixMillis) -> Vec<history::IndexedRecord> {
        let record = |key: ObjectKey, before: Option<Object<Spec>>, after: Option<Object<Spec>>| Record {
            revision: self.revision,
            actor: self.actor.clone(),
            from: None,
            at,
            justification: self.justification.clone(),
            key,
            before,
            after,
        };

        let puts = self.transaction.puts.iter().map(|(name, spec)| {
            let key = ObjectKey::new(spec.kind(), name);
            let expected = &self.transaction.expected;
            let before = self
                .before
                .object(&key)
                .filter(|old| expected.contains(&(key.clone(), Precondition::Revision(old.revision))));
            let after = Object {
                id: Default::default(),
                name: name.clone(),
                spec: spec.clone(),
                revision: self.revision,
                changed_by: self.actor.clone(),
                changed_at: at,
            };
            record(key, before, Some(after))
        });

        let deletes = self
            .transaction
            .deletes
            .iter()
            .filter_map(|key| Some(record(key.clone(), Some(self.before.object(key)?), None)));
        (0_u32..)
            .zip(puts.chain(deletes))
            .take(limits::MAX_EVENT_OBJECTS)
            .collect()
    }
}

async fn catalog_changed(api: &Arc<AdminApi>, caller: &Caller, applied: &Applied<'_>) -> Event {
    let revision = applied.revision;
    let mut objects = list_objects(api, applied.transaction, revision);
    objects.extend(applied.file_steps());
    let object_count = objects.len();
    objects.truncate(limits::MAX_EVENT_OBJECTS);

    // Only the history has the exact previous versions. A view from before the proposal could miss a concurrent change.
    let records = history::read(api, Some((revision, 0)), objects.len().max(1), false).await;
    let mut records = records.unwrap_or_else(|problem| {
        tracing::warn!(revision, error = %problem.detail, "failed to read the changed fields for an event");
        Vec::new()
    });
    records.retain(|(_, record)| record.revision == revision);
    if records.is_empty() {
        records = applied.records(api.node.clock.now());
    }

    let records = records.iter();
    let first = records.clone().next().map(|(_, record)| record);
    let mut justification = first.map(|record| record.justification.clone()).unwrap_or_default();
    // Take the justification of a purge or an operation from its transaction, because it has no record.
    let has_operation = applied
        .transaction
        .operational
        .iter()
        .any(OperationalOp::needs_approval);
    if first.is_none() && (has_operation || !applied.transaction.file_requests.is_empty()) {
        justification = applied.justification.clone();
        justification.emergency_override =
            applied.transaction.approval.is_override && justification.approved_by.is_none();
    }

    if justification.emergency_override {
        let mut objects = Vec::from_iter(objects.iter().map(ToString::to_string));
        if object_count > objects.len() {
            objects.push(format!("and {} more", object_count - objects.len()));
        }
        approval::announce_override(api, caller, revision, &objects);
    }

    // These versions can be incomplete, because only some records of a large change were read.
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
        related_partners: applied.partners(&api.node.view()),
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
    let jobs = transaction.operational.iter().filter_map(describe_operation);

    puts.chain(deletes).chain(jobs.map(ChangeStep::Other)).collect()
}

/// Says what `operation` does, if an administrator can request it.
pub(super) fn describe_operation(operation: &OperationalOp) -> Option<String> {
    match operation {
        OperationalOp::Pause { .. } => Some("pause jobs".to_owned()),
        OperationalOp::Quota { folder, .. } => Some(format!("rescan {}:{}", folder.storage, folder.path)),
        OperationalOp::Share(ShareOp::Revoke(id)) => Some(format!("revoke share link {id}")),
        OperationalOp::Migration {
            storage,
            change: MigrationOp::Start(mode),
        } => Some(format!("{mode} storage `{storage}`")),
        OperationalOp::Files { storage, change } => {
            let action = match change {
                FilesOp::Expect => "expect",
                FilesOp::Confirm => "confirm",
                FilesOp::Backup { interval, .. } if interval.0.is_zero() => "stop expecting backups of",
                FilesOp::Backup { has_failed: true, .. } => "record a failed backup of",
                FilesOp::Backup { .. } => "record a backup of",
            };
            Some(format!("{action} the files of storage `{storage}`"))
        }
        OperationalOp::StorageMove { storage, change } => match &**change {
            StorageMoveOp::Start { target, to, .. } => Some(format!("move storage `{storage}` to `{target}` ({to})")),
            StorageMoveOp::Cancel => Some(format!("cancel the move of storage `{storage}`")),
            StorageMoveOp::Report { .. } | StorageMoveOp::Switch { .. } => None,
        },
        OperationalOp::FolderHolder {
            provider,
            change: HolderOp::Release { user },
        } => Some(match user {
            Some(user) => format!("give the folders of `{provider}/{user}` to the next user of that name"),
            None => format!("give all folders of the users of `{provider}` to the next users of their names"),
        }),
        OperationalOp::RunNow(job) => Some(format!("run job {job}")),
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
    }
}

/// Describes the change to one object. It contains only what a viewer can read.
fn describe(record: &Record) -> Value {
    let [before, after] = [&record.before, &record.after].map(|object| object.as_ref().map(|object| &object.spec));
    let mut change = diff::between(record.key.clone(), before, after);
    // List no fields of a deleted object, to keep the space of the event for what is now in effect.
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

#[cfg(test)]
mod tests {
    use argosy_model::catalog::Group;
    use argosy_model::catalog::testing::object;

    use super::*;

    #[test]
    fn change_is_described_without_its_history() {
        let described = |text: &str| Group {
            description: text.to_owned(),
            ..Group::default()
        };
        let old = object("staff", described("first text"));
        let mut before = View::default();
        before.groups.insert(old.name.clone(), old.clone());
        for (precondition, is_exact) in [
            (Precondition::Revision(old.revision), true),
            (Precondition::Present, false),
        ] {
            let transaction = Transaction {
                puts: vec![(old.name.clone(), Spec::Group(described("second text")))],
                expected: vec![(ObjectKey::new(Kind::Group, &old.name), precondition)],
                ..Transaction::default()
            };
            let applied = Applied {
                before: &before,
                transaction: &transaction,
                revision: 9,
                actor: "olga".to_owned(),
                justification: Justification::default(),
            };
            let change = describe(&applied.records(UnixMillis(0))[0].1).to_string();
            assert!(change.contains("second text"), "{change}");
            assert_eq!(change.contains("first text"), is_exact, "{change}");
        }
    }
}
