//! `POST /api/v1/rollback` restores objects to their state at a revision, and `POST /api/v1/undo` reverts one change.
//! Either is a new change.
//!
//! ```json
//! {"revision": 120, "objects": [{"kind": "account", "name": "alice"}], "revive": []}
//! ```
//!
//! `changes::rollback` defines which fields are restored and which are skipped.

use std::collections::BTreeSet;

use argosy_api::changes::{Changed, Planned, Rollback, SkippedFields, Undo};
use argosy_api::options::WriteOptions;
use argosy_api::{Problem, ProblemCode};
use argosy_cluster::NodeError;
use argosy_model::catalog::{
    Account, Kind, Object, ObjectKey, Precondition, Registered, Replay, Secret, Spec, TotpOwner, Transaction, View,
};
use argosy_util::text::enumerate;

use crate::changes::history::ChangedObjects;
use crate::changes::retry::Retries;
use crate::changes::rollback::{target, target_without_new_credentials};
use crate::changes::{history, partner_files, plan};
use crate::dto::{MovedSecret, moved_secret};
use crate::request::dispatch::{Call, Route, change_route};
use crate::request::options;
use crate::request::options::current_view;
use crate::{AdminApi, limits};

/// Maximum number of revived objects that a message names.
const MAX_NAMED_OBJECTS: usize = 20;

pub(super) fn routes() -> Vec<Route> {
    vec![change_route(rollback), change_route(undo)]
}

/// What is reverted.
enum Scope {
    /// Everything after a revision, in the given objects or in all.
    Since(Vec<ObjectKey>),
    /// The change of one revision.
    Change,
}

/// A rollback or an undo.
struct Reversal {
    revision: u64,
    scope: Scope,
    revive: Vec<ObjectKey>,
    /// Whether the credentials that were added since are revoked instead of kept.
    revokes_new: bool,
    write: WriteOptions,
    is_dry_run: bool,
}

impl Reversal {
    fn is_undo(&self) -> bool {
        matches!(self.scope, Scope::Change)
    }

    /// Extends the hint of a reference error, which may be caused by credentials that a rollback has skipped.
    fn add_hint(&self, mut problem: Problem) -> Problem {
        let is_reference = matches!(problem.code, ProblemCode::InUse | ProblemCode::MissingReference);
        if !self.is_undo() && is_reference && problem.members.object.is_some() {
            *problem.hint.get_or_insert_default() += ", or name the keys and tokens to roll back too (`revive`, \
                --revive), or select only the objects that can be rolled back (`objects`, --object)";
        }
        problem
    }
}

async fn rollback(call: Call, request: Rollback) -> Result<Changed<Planned>, Problem> {
    let reversal = Reversal {
        revision: request.target.revision,
        scope: Scope::Since(request.target.objects),
        revive: request.target.revive,
        revokes_new: request.target.revoke_new,
        write: request.write,
        is_dry_run: request.dry_run.dry_run,
    };
    revert(call, reversal).await
}

async fn undo(call: Call, request: Undo) -> Result<Changed<Planned>, Problem> {
    let reversal = Reversal {
        revision: request.target.revision,
        scope: Scope::Change,
        revive: request.target.revive,
        revokes_new: false,
        write: request.write,
        is_dry_run: request.dry_run.dry_run,
    };
    revert(call, reversal).await
}

async fn revert(call: Call, request: Reversal) -> Result<Changed<Planned>, Problem> {
    let wait = options::wait(&request.write)?;
    let operation = if request.is_undo() { "undo" } else { "rollback" };
    let fingerprint = call.fingerprint(operation).await?;
    let mut retries = Retries::new(fingerprint, wait, None, limits::MAX_PATCH_ATTEMPTS);

    loop {
        current_view(&call).await?;
        let mut warnings = Vec::new();
        let objects = match &request.scope {
            Scope::Since(only) => {
                let changes = history::changed_since(&call, &call.caller.rights, request.revision, only).await?;
                warnings = changes.warnings();
                changes.objects
            }
            Scope::Change => {
                let records = history::revision_records(&call, &call.caller.rights, request.revision).await?;
                crate::changes::undo::changed_objects(&call.view(), records)?
            }
        };

        let restored = partner_files::restore(&call.node.view(), &objects, &mut warnings)?;
        let revive = named_objects(&request.revive, &objects);
        if !request.is_undo() {
            check_restored_partners(&objects, &revive)?;
        }

        let created = created_objects(&objects);
        let (mut transaction, mut skipped) = build_transaction(&call, objects, &request, &revive).await?;
        for key in remove_partner_keys(&call.node.view(), &created, &mut transaction)? {
            skipped.retain(|entry| entry.kind != key.kind || entry.name != key.name);
        }
        transaction.file_requests = restored;
        transaction
            .keys()
            .try_for_each(|key| call.caller.require_write(key.kind))?;

        warnings.extend(check_revived(&call.node.view(), &transaction, &revive)?);
        transaction.replay = Some(Replay { revive });
        let view = call.view();

        if request.is_dry_run {
            let planned = plan::dry_run(&call, &call.caller, transaction).await;
            let mut planned = planned.map_err(|problem| request.add_hint(problem))?;
            planned.details.skipped = Some(skipped);
            return Ok(Changed { warnings, ..planned });
        }

        let details = Planned {
            dry_run: false,
            needs_approval: false,
            plan: Some(plan::of(&view, &transaction)),
            skipped: Some(skipped),
        };
        if transaction.puts.is_empty() && transaction.deletes.is_empty() {
            return Ok(Changed {
                revision: view.revision,
                warnings,
                details,
                ..Changed::default()
            });
        }

        if let Some(result) = retries.attempt(&call, &call.caller, transaction, Vec::new()).await {
            let mut changed = result.map_err(|problem| request.add_hint(problem))?;
            changed.warnings.extend(warnings);
            return Ok(changed.with(details));
        }
    }
}

/// Returns the objects that `revive` names. A deleted partner or user stands for what was deleted with it.
fn named_objects(revive: &[ObjectKey], changes: &ChangedObjects) -> BTreeSet<ObjectKey> {
    let is_deleted = |key: &ObjectKey| changes.get(key).is_some_and(|change| change.current.is_none());
    let mut named = BTreeSet::from_iter(revive.iter().cloned());

    // Second factors come last, because their accounts may be named through a partner.
    let (factors, others): (Vec<_>, Vec<_>) = changes.iter().partition(|(key, _)| key.kind == Kind::Totp);
    for (key, change) in others.into_iter().chain(factors) {
        let parent = if key.kind == Kind::Totp {
            TotpOwner::parse(key.name.as_str()).map(|owner| owner.parent())
        } else {
            let partner = change.original.as_ref().and_then(|object| object.spec.partner());
            partner.map(|name| ObjectKey::new(Kind::Partner, name))
        };
        if is_deleted(key) && parent.is_some_and(|parent| is_deleted(&parent) && named.contains(&parent)) {
            named.insert(key.clone());
        }
    }

    named
}

/// Checks that each object is named that gets a revoked credential or other access back, and returns a warning
/// that lists them. The catalog enforces that too, but reports only one object.
fn check_revived(
    view: &View,
    transaction: &Transaction,
    named: &BTreeSet<ObjectKey>,
) -> Result<Option<String>, Problem> {
    let mut revived = Vec::new();
    for (name, spec) in &transaction.puts {
        let key = ObjectKey::new(spec.kind(), name);
        if view.restores_access(&key, spec) || !view.revived_holders(&key, spec).is_empty() {
            revived.push(key);
        }
    }

    let unnamed = Vec::from_iter(revived.iter().filter(|key| !named.contains(*key)).cloned());
    if unnamed.is_empty() {
        return Ok((!revived.is_empty()).then(|| format!("this restores revoked access of {}", list(&revived))));
    }

    let flags = unnamed.iter().map(|key| format!("--revive {}/{}", key.kind, key.name));
    let flags = Vec::from_iter(flags.take(MAX_NAMED_OBJECTS)).join(" ");
    let detail = format!("this would restore revoked access of {}", list(&unnamed));
    Err(Problem::new(ProblemCode::Invalid, detail).with_hint(format!(
        "if that is intended, also restore credentials in the console, or pass `{flags}` (`revive` in the API)"
    )))
}

fn list(keys: &[ObjectKey]) -> String {
    let names = Vec::from_iter(keys.iter().take(MAX_NAMED_OBJECTS).map(ToString::to_string));
    let more = (keys.len() > names.len()).then_some("others");
    enumerate(names.iter().map(String::as_str).chain(more))
}

/// Builds the transaction, and the list of objects with fields that are not restored.
async fn build_transaction(
    api: &AdminApi,
    changes: ChangedObjects,
    request: &Reversal,
    named: &BTreeSet<ObjectKey>,
) -> Result<(Transaction, Vec<SkippedFields>), Problem> {
    let mut transaction = Transaction::default();
    let mut skipped = Vec::new();

    for (
        key,
        history::ChangedObject {
            original,
            current,
            deleted,
            has_moved,
            ..
        },
    ) in changes
    {
        if has_moved {
            continue;
        }

        // An undo is never partial: what it cannot restore without a name is refused.
        let is_exact = request.is_undo() || named.contains(&key);
        let is_pruned = original
            .as_ref()
            .is_some_and(|original| original.revision > request.revision);
        if is_exact && is_pruned && !request.is_undo() && matches!(key.kind, Kind::Account | Kind::Totp) {
            let detail = format!(
                "the history no longer has the credentials of {key} at that revision, because its user has changed \
            them often"
            );
            return Err(Problem::new(ProblemCode::Gone, detail)
                .with_hint("set them directly, or roll back only the other objects"));
        }

        let spec_of = |object: &Option<Object<Spec>>| object.as_ref().map(|object| object.spec.clone());
        let original_spec = spec_of(&original);
        let current_spec = spec_of(&current);
        if original_spec == current_spec {
            continue;
        }

        let last = current_spec.as_ref().or(deleted.as_ref().map(|object| &object.spec));
        let restored = if request.revokes_new && !is_exact {
            target_without_new_credentials(&key, original_spec.as_ref(), current_spec.as_ref())
        } else {
            target(&key, original_spec.as_ref(), current_spec.as_ref(), is_exact)
        };

        let mut restored = restored.with_latest_crls(last);
        match (&mut restored.spec, &current_spec) {
            (Some(Spec::Account(account)), current) if is_exact || request.revokes_new => {
                account.keep_revocations(current.as_ref().and_then(Account::from_spec), api.node.clock.now());
            }
            (Some(spec), Some(current)) => check_endpoint(&key, current, spec)?,
            _ => {}
        }

        if !restored.skipped.is_empty() {
            skipped.push(SkippedFields {
                kind: key.kind.into(),
                name: key.name.clone(),
                fields: restored.skipped,
            });
        }
        if restored.spec == current_spec {
            continue;
        }

        let expected = current.map_or(Precondition::Absent, |current| Precondition::Revision(current.revision));
        transaction.expected.push((key.clone(), expected));
        match restored.spec {
            Some(spec) => {
                check_secrets(api, &key, &spec).await?;
                transaction.puts.push((key.name, spec));
            }
            None => transaction.deletes.push(key),
        }
    }

    Ok((transaction, skipped))
}

/// Checks that the secrets in `spec` can still be decrypted. They may be sealed with a data key that no longer exists.
pub(super) async fn check_secrets(api: &AdminApi, key: &ObjectKey, spec: &Spec) -> Result<(), Problem> {
    let context = Secret::context(key.kind, &key.name);
    for (_, secret) in spec.secrets() {
        let unsealed = api.node.unseal(&context, &secret.sealed).await;
        unsealed.map_err(|error: NodeError| {
            let detail = format!("{key} of that revision can no longer be decrypted ({error})");
            Problem::new(ProblemCode::Gone, detail).with_hint("roll back only the other objects")
        })?;
    }
    Ok(())
}

fn created_objects(changes: &ChangedObjects) -> BTreeSet<ObjectKey> {
    let created = changes
        .iter()
        .filter(|(_, change)| change.original.is_none() && !change.has_moved);
    created.map(|(key, _)| key.clone()).collect()
}

/// Checks that each deleted partner would work again although only the `named` objects get their credentials.
fn check_restored_partners(changes: &ChangedObjects, named: &BTreeSet<ObjectKey>) -> Result<(), Problem> {
    let is_restored = |change: &history::ChangedObject| change.current.is_none() && !change.has_moved;
    for (key, change) in changes {
        if is_restored(change)
            && !named.contains(key)
            && let Some(original) = &change.original
            && let Some(partner) = original.spec.partner()
            && changes
                .get(&ObjectKey::new(Kind::Partner, partner))
                .is_some_and(is_restored)
            && !target(key, Some(&original.spec), None, false).skipped.is_empty()
        {
            let detail = format!("partner `{partner}` cannot be restored without the credentials of {key}");
            return Err(Problem::new(ProblemCode::Invalid, detail).with_hint(format!(
                "name it with `--revive partner/{partner}` (`revive` in the API), or select only the other objects \
                 (`objects`, --object)"
            )));
        }
    }
    Ok(())
}

/// Deals with the keys and certificates of the partners that a rollback deletes. Those that were `created` since and that
/// nothing else uses are deleted and returned, so that their names are free again. The others stay without a partner.
fn remove_partner_keys(
    view: &View,
    created: &BTreeSet<ObjectKey>,
    transaction: &mut Transaction,
) -> Result<Vec<ObjectKey>, Problem> {
    let changed = BTreeSet::from_iter(transaction.keys());
    let partners = transaction.deletes.iter().filter(|key| key.kind == Kind::Partner);
    let mut kept = Vec::from_iter(partners.flat_map(|key| view.objects_of_partner(&key.name)));
    kept.retain(|key| !changed.contains(key));

    let mut deleted = Vec::new();
    if kept.is_empty() {
        return Ok(deleted);
    }

    let after = view.after(transaction).map_err(Problem::internal)?;
    for key in kept {
        let Some(mut object) = view.object(&key) else { continue };
        match &mut object.spec {
            Spec::Certificate(certificate) => certificate.partner = None,
            Spec::PgpKey(pgp_key) => pgp_key.partner = None,
            _ => continue,
        }

        transaction
            .expected
            .push((key.clone(), Precondition::Revision(object.revision)));
        if created.contains(&key) && after.referrers(&key).next().is_none() {
            transaction.deletes.push(key.clone());
            deleted.push(key);
        } else {
            transaction.puts.push((object.name, object.spec));
        }
    }

    Ok(deleted)
}

/// Checks that no current secret would be sent to the endpoint of the earlier revision.
fn check_endpoint(key: &ObjectKey, current: &Spec, restored: &Spec) -> Result<(), Problem> {
    let Some(MovedSecret { secret, endpoint }) = moved_secret(current, restored) else {
        return Ok(());
    };
    let detail = format!("{key} would use its current `{secret}` with the earlier `{endpoint}`");
    Err(Problem::new(ProblemCode::Invalid, detail)
        .with_hint("also roll back its credentials (`revive`, --revive), or set both fields directly"))
}
