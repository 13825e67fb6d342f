//! The keys and migrations of encrypted storages.

use std::sync::Arc;

use argosy_api::encryption::{DestroyStorageKey, EncryptionStatus, GetEncryption, MigrateStorage, RotateStorageKey};
use argosy_api::options::Revision;
use argosy_api::{Problem, ProblemCode};
use argosy_model::catalog::tables::migrations::{Migration, MigrationMode, MigrationOp};
use argosy_model::catalog::{
    AdminRole, JobId, Kind, Object, ObjectKey, OperationalOp, Precondition, Storage, StorageKeyState, Transaction, View,
};
use argosy_model::ids::Name;

use super::access::files;
use crate::changes::propose;
use crate::request::dispatch::{Call, Route, route};
use crate::request::options::{current_view, find};

pub(super) fn routes() -> Vec<Route> {
    vec![route(read), route(rotate), route(migrate), route(destroy)]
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
    let (keys, lease) = (
        view.keys_of(name),
        view.operational.leases.get(&JobId::new(Migration::JOB_KIND, name)),
    );
    let pause = view
        .operational
        .pause
        .as_ref()
        .map(|_| "jobs are paused; run `argosy job resume`".to_owned());
    EncryptionStatus {
        key: keys.first().map(|key| key.name.clone()),
        older_keys: keys
            .iter()
            .skip(1)
            .filter(|key| key.spec.state != StorageKeyState::Unused)
            .count(),
        backed_up: !keys.is_empty() && keys.iter().all(|key| key.spec.backed_up),
        migration: view.operational.migrations.get(name).cloned(),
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
    if let Some(migration) = status
        .migration
        .as_mut()
        .filter(|_| call.caller.rights.role < AdminRole::Operator)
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
    if options.mode != MigrationMode::Check && (storage.spec.read_only || storage.spec.remote().is_some()) {
        return Err(Problem::new(
            ProblemCode::Invalid,
            "the files of a read-only or remote storage cannot be rewritten",
        )
        .with_hint("move them to another storage with a transfer"));
    }
    let transaction = Transaction {
        expected: vec![(
            ObjectKey {
                kind: Kind::Storage,
                name: name.clone(),
            },
            Precondition::Revision(storage.revision),
        )],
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
    if key.spec.state != StorageKeyState::Unused && !options.force {
        return Err(Problem::new(
            ProblemCode::InUse,
            format!("files in {} may still need this key", key.spec.location),
        )
        .with_hint(format!(
            "run `argosy storage rekey {storage}` first; if the storage is empty or you give those files up, use `force` (--force)"
        )));
    }
    let object = ObjectKey {
        kind: Kind::StorageKey,
        name: name.clone(),
    };
    let transaction = Transaction {
        expected: vec![(object.clone(), Precondition::Revision(key.revision))],
        deletes: vec![object],
        operational: vec![OperationalOp::DestroyKey(name)],
        ..Transaction::default()
    };
    Ok(Revision {
        revision: propose::commit(&call, &call.caller, transaction).await?,
    })
}
