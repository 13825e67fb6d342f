//! `POST /api/v1/rollback`: restores objects to their state at a revision, as a new change.
//!
//! ```json
//! {"revision": 120, "objects": [{"kind": "account", "name": "alice"}], "with_credentials": false}
//! ```
//!
//! `changes::rollback` defines which fields are restored and which are skipped.

use std::collections::BTreeSet;

use argosy_api::changes::{Changed, Planned, Rollback, RollbackTarget, SkippedFields};
use argosy_api::{Problem, ProblemCode};
use argosy_cluster::NodeError;
use argosy_model::catalog::{
    Account, Kind, Object, ObjectKey, Precondition, Registered, Secret, Spec, Transaction, View,
};

use crate::changes::history::ChangedObjects;
use crate::changes::retry::Retries;
use crate::changes::rollback::target;
use crate::changes::{history, partner_files, plan};
use crate::dto::{MovedSecret, moved_secret};
use crate::request::dispatch::{Call, Route, change_route};
use crate::request::options;
use crate::request::options::current_view;
use crate::{AdminApi, limits};

pub(super) fn routes() -> Vec<Route> {
    vec![change_route(rollback)]
}

/// Extends the hint of a reference error, which may be caused by credentials that were excluded from the rollback.
fn add_hint(target: &RollbackTarget, mut problem: Problem) -> Problem {
    let is_reference = matches!(problem.code, ProblemCode::InUse | ProblemCode::MissingReference);
    if !target.with_credentials && is_reference && problem.members.object.is_some() {
        *problem.hint.get_or_insert_default() += ", or also roll back credentials (`with_credentials`, \
            --with-credentials), or select only the objects that can be rolled back (`objects`, --object)";
    }
    problem
}

async fn rollback(call: Call, request: Rollback) -> Result<Changed<Planned>, Problem> {
    let target = &request.target;
    let wait = options::wait(&request.write)?;
    let fingerprint = call.fingerprint("rollback").await?;
    let mut retries = Retries::new(fingerprint, wait, None, limits::MAX_PATCH_ATTEMPTS);

    loop {
        current_view(&call).await?;
        let changes = history::changed_since(&call, &call.caller.rights, target.revision, &target.objects).await?;
        let mut warnings = changes.warnings();
        let restored = partner_files::restore(&call.node.view(), &changes.objects, &mut warnings)?;
        if !target.with_credentials {
            check_restored_partners(&changes.objects)?;
        }

        let created = created_objects(&changes.objects);
        let (mut transaction, mut skipped) = build_transaction(&call, changes.objects, target).await?;
        for key in remove_partner_keys(&call.node.view(), &created, &mut transaction)? {
            skipped.retain(|entry| entry.kind != key.kind || entry.name != key.name);
        }
        transaction.file_requests = restored;
        transaction
            .keys()
            .try_for_each(|key| call.caller.require_write(key.kind))?;
        let view = call.view();

        if request.dry_run.dry_run {
            let planned = plan::dry_run(&call, &call.caller, transaction).await;
            let mut planned = planned.map_err(|problem| add_hint(target, problem))?;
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
            let mut changed = result.map_err(|problem| add_hint(target, problem))?;
            changed.warnings.extend(warnings);
            return Ok(changed.with(details));
        }
    }
}

/// Builds the rollback transaction, and the list of objects with fields that are not restored.
async fn build_transaction(
    api: &AdminApi,
    changes: ChangedObjects,
    request: &RollbackTarget,
) -> Result<(Transaction, Vec<SkippedFields>), Problem> {
    let with_credentials = request.with_credentials;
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

        let is_pruned = original
            .as_ref()
            .is_some_and(|original| original.revision > request.revision);
        if with_credentials && is_pruned && matches!(key.kind, Kind::Account | Kind::Totp) {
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
        let mut restored =
            target(&key, original_spec.as_ref(), current_spec.as_ref(), with_credentials).with_latest_crls(last);
        match (&mut restored.spec, &current_spec) {
            (Some(Spec::Account(account)), current) if with_credentials => {
                account.keep_revocations(current.as_ref().and_then(Account::from_spec), api.node.clock.now());
            }
            (Some(spec), Some(current)) if !with_credentials => check_endpoint(&key, current, spec)?,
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

/// Checks that each deleted partner would work again after a rollback that restores no credentials.
fn check_restored_partners(changes: &ChangedObjects) -> Result<(), Problem> {
    let is_restored = |change: &history::ChangedObject| change.current.is_none() && !change.has_moved;
    for (key, change) in changes {
        if is_restored(change)
            && let Some(original) = &change.original
            && let Some(partner) = original.spec.partner()
            && changes
                .get(&ObjectKey::new(Kind::Partner, partner))
                .is_some_and(is_restored)
            && !target(key, Some(&original.spec), None, false).skipped.is_empty()
        {
            let detail = format!("partner `{partner}` cannot be restored without the credentials of {key}");
            return Err(Problem::new(ProblemCode::Invalid, detail).with_hint(
                "also restore credentials (`with_credentials`, --with-credentials), or select only the other objects \
                 (`objects`, --object)",
            ));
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
        .with_hint("also roll back credentials (`with_credentials`, --with-credentials), or set both fields directly"))
}
