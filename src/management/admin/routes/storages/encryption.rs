//! The keys and migrations of encrypted storages.

use std::sync::Arc;

use argosy_api::Open;
use argosy_api::encryption::{
    DestroyStorageKey, EncryptionStatus, GetEncryption, MigrateStorage, RestoreStorageKey, RotateStorageKey,
};
use argosy_api::options::Revision;
use argosy_api::{Problem, ProblemCode};
use argosy_model::catalog::tables::migrations::{Migration, MigrationMode, MigrationOp};
use argosy_model::catalog::{
    AdminRole, JobId, Kind, Object, ObjectKey, OperationalOp, Precondition, Storage, StorageKey, StorageKeyState,
    Transaction, View,
};
use argosy_model::ids::Name;

use crate::changes::propose;
use crate::request::dispatch::{Call, Route, route};
use crate::request::options::{current_view, find};
use crate::routes::accounts::access::files;

pub(super) fn routes() -> Vec<Route> {
    vec![
        route(read),
        route(rotate),
        route(migrate),
        route(destroy),
        route(restore),
    ]
}

fn find_encrypted(view: &View, name: &Name) -> Result<Arc<Object<Storage>>, Problem> {
    let plain = || {
        Problem::new(ProblemCode::Invalid, format!("storage `{name}` is not encrypted"))
            .with_hint(format!("run `argosy storage set {name} --encryption-enabled true`"))
    };
    Some(find(&view.storages, name)?)
        .filter(|storage| storage.spec.encryption.enabled)
        .ok_or_else(plain)
}

fn describe(view: &View, name: &Name) -> EncryptionStatus {
    let keys = view.keys_of(name);
    let lease = view.operational.leases.get(&JobId::new(Migration::JOB_KIND, name));
    let newest = view.newest_key(name);
    let pause = view
        .operational
        .pause
        .as_ref()
        .map(|_| "jobs are paused; run `argosy node job resume`".to_owned());
    EncryptionStatus {
        key: newest.map(|key| key.name.clone()),
        older_keys: keys
            .iter()
            .filter(|key| Some(**key) != newest && key.spec.state != StorageKeyState::Unused)
            .count(),
        backed_up: !keys.is_empty() && keys.iter().all(|key| key.spec.backed_up),
        migration: view.operational.migrations.get(name).cloned().map(Open::Known),
        error: view
            .operational
            .migrations
            .running(name)
            .and(pause.or_else(|| lease?.error.clone())),
    }
}

async fn read(call: Call, GetEncryption { name }: GetEncryption) -> Result<EncryptionStatus, Problem> {
    let view = call.node.view();
    let mut status = describe(&view, &find_encrypted(&view, &name)?.name);
    if let Some(Open::Known(migration)) = &mut status.migration
        && call.caller.rights.role < AdminRole::Operator
    {
        migration.progress.unreadable.clear();
    }
    Ok(status)
}

async fn rotate(call: Call, RotateStorageKey { name }: RotateStorageKey) -> Result<EncryptionStatus, Problem> {
    let storage = find_encrypted(&*current_view(&call).await?, &name)?;
    let transaction = files(&call)?.generate_key(storage).await.map_err(Problem::failed)?;
    propose::commit(&call, &call.caller, transaction).await?;
    Ok(describe(&*current_view(&call).await?, &name))
}

async fn migrate(call: Call, MigrateStorage { name, options }: MigrateStorage) -> Result<EncryptionStatus, Problem> {
    let storage = find_encrypted(&*current_view(&call).await?, &name)?;
    if options.mode != MigrationMode::Check && (storage.spec.read_only || storage.spec.is_remote()) {
        return Err(Problem::new(
            ProblemCode::Invalid,
            "the files of a read-only or remote storage cannot be rewritten",
        )
        .with_hint("move them to another storage with a transfer"));
    }
    let transaction = Transaction {
        expected: vec![unchanged(&storage)],
        operational: vec![OperationalOp::Migration {
            storage: name.clone(),
            change: MigrationOp::Start(options.mode),
        }],
        ..Transaction::default()
    };
    propose::commit(&call, &call.caller, transaction).await?;
    Ok(describe(&*current_view(&call).await?, &name))
}

async fn destroy(call: Call, DestroyStorageKey { name, options }: DestroyStorageKey) -> Result<Revision, Problem> {
    let view = current_view(&call).await?;
    let key = find(&view.storage_keys, &name)?;
    let storage = &key.spec.storage;

    if view.newest_key(storage) == Some(&key) {
        return Err(Problem::new(
            ProblemCode::InUse,
            format!("new files on storage `{storage}` use this key"),
        )
        .with_hint(format!(
            "run `argosy storage rotate-key {storage}` and `argosy storage rekey {storage}` first"
        )));
    }

    if key.spec.is_destroyed() {
        return Err(Problem::new(ProblemCode::Invalid, "the key is destroyed already"));
    }

    let mut spec = key.spec.clone();
    let mut transaction = Transaction::default();
    if let Some(owner) = view.storage_of_key(&spec) {
        // The storage may have moved a moment ago.
        if view.keys_to_assign(owner).contains(&&key) {
            spec.assign(&view, owner);
        }
        transaction.expected.push(unchanged(owner));
    }

    if spec.state != StorageKeyState::Unused && !options.force {
        let remedy = match view.storage_of_key(&spec) {
            Some(_) if spec.used_in.contains(&spec.location) => format!("run `argosy storage rekey {storage}` first"),
            _ => "no migration can search there".to_owned(),
        };
        let message = format!("files in {} may still need this key", spec.used_in.join(" and "));
        return Err(Problem::new(ProblemCode::InUse, message).with_hint(format!(
            "{remedy}; if there are no such files or you give them up, use `force` (--force)"
        )));
    }

    spec.state = StorageKeyState::Destroyed;
    spec.restorable_until = Some(call.node.clock.now() + StorageKey::RESTORE_PERIOD);
    commit_key(&call, &key, spec, transaction).await
}

async fn restore(call: Call, RestoreStorageKey { name, options }: RestoreStorageKey) -> Result<Revision, Problem> {
    let view = current_view(&call).await?;
    let key = find(&view.storage_keys, &name)?;
    let owner = view.storage_of_key(&key.spec);

    if !key.spec.is_destroyed() && (owner.is_some() || options.storage.is_none()) {
        return Err(
            Problem::new(ProblemCode::Invalid, "the key is not destroyed").with_hint(
                "`storage` (--storage) gives another storage a key that is destroyed, or whose storage is deleted",
            ),
        );
    }

    let target = match &options.storage {
        Some(storage) => Some(find_encrypted(&view, storage)?),
        None => owner.cloned(),
    };

    let mut spec = key.spec.clone();
    spec.state = StorageKeyState::Retiring;
    spec.restorable_until = None;
    spec.add_place(&key.spec.location);

    let mut transaction = Transaction::default();
    if let Some(target) = target {
        spec.assign(&view, &target);
        transaction.expected.push(unchanged(&target));
        // A running migration starts again, because it has passed over the files with this key.
        transaction.operational.push(OperationalOp::Migration {
            storage: target.name.clone(),
            change: MigrationOp::Start(MigrationMode::Check),
        });
    }

    commit_key(&call, &key, spec, transaction).await
}

fn unchanged(storage: &Object<Storage>) -> (ObjectKey, Precondition) {
    (
        ObjectKey::new(Kind::Storage, &storage.name),
        Precondition::Revision(storage.revision),
    )
}

/// Commits `transaction` together with the new `spec` of `key`.
async fn commit_key(
    call: &Call,
    key: &Object<StorageKey>,
    spec: StorageKey,
    mut transaction: Transaction,
) -> Result<Revision, Problem> {
    let update = Transaction::update(key.name.clone(), key.revision, spec.into());
    transaction.puts.extend(update.puts);
    transaction.expected.extend(update.expected);
    Ok(Revision {
        revision: propose::commit(call, &call.caller, transaction).await?,
    })
}
