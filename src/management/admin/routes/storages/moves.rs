//! The move of a storage to another folder or bucket.

use argosy_api::storage_moves::{CancelStorageMove, GetStorageMove, MoveStorage, StorageMoveStatus};
use argosy_api::{Open, Problem, ProblemCode};
use argosy_model::catalog::tables::storage_moves::{StorageMove, StorageMoveOp};
use argosy_model::catalog::{AdminRole, JobId, OperationalOp, View};
use argosy_model::ids::Name;

use crate::changes::propose;
use crate::request::dispatch::{Call, Route, route};
use crate::request::options::{current_view, find};

pub(super) fn routes() -> Vec<Route> {
    vec![route(read), route(start), route(cancel)]
}

fn describe(call: &Call, view: &View, name: &Name) -> StorageMoveStatus {
    let operational = &view.operational;
    let Some(latest) = operational.storage_moves.latest(name) else {
        return StorageMoveStatus { latest: None };
    };
    let mut latest = StorageMove::clone(latest);

    let lease = operational.leases.get(&JobId::new(StorageMove::JOB_KIND, name));
    let failure = match operational.pause {
        Some(_) => Some("jobs are paused; run `argosy node job resume`".to_owned()),
        None => lease.and_then(|lease| lease.error.clone()),
    };

    let progress = &mut latest.progress;
    if latest.phase.is_running() && failure.is_some() {
        progress.obstacle = failure;
        progress.obstacle_files.clear();
    }
    if call.caller.rights.role < AdminRole::Operator {
        progress.obstacle_files.clear();
    }

    StorageMoveStatus {
        latest: Some(Open::Known(latest)),
    }
}

async fn read(call: Call, GetStorageMove { name }: GetStorageMove) -> Result<StorageMoveStatus, Problem> {
    let view = call.node.view();
    find(&view.storages, &name)?;
    Ok(describe(&call, &view, &name))
}

async fn start(call: Call, MoveStorage { name, options }: MoveStorage) -> Result<StorageMoveStatus, Problem> {
    let view = current_view(&call).await?;
    let storage = find(&view.storages, &name)?;
    let target = find(&view.storages, &options.to)
        .map_err(|problem| problem.with_hint("describe the new folder or bucket with `argosy storage create` first"))?;

    // Repeating the request is harmless.
    let running = view.operational.storage_moves.of(&name);
    if running.is_some_and(|running| running.target == target.name) {
        return Ok(describe(&call, &view, &name));
    }

    let change = StorageMoveOp::Start {
        target: target.name.clone(),
        from: storage.spec.location().to_string(),
        to: target.spec.location().to_string(),
    };
    commit(&call, name, change).await
}

async fn cancel(call: Call, CancelStorageMove { name }: CancelStorageMove) -> Result<StorageMoveStatus, Problem> {
    let view = current_view(&call).await?;
    find(&view.storages, &name)?;

    if view.operational.storage_moves.of(&name).is_none() {
        let detail = format!("no move of storage `{name}` is running");
        return Err(Problem::new(ProblemCode::Invalid, detail)
            .with_hint("to undo one that has finished, move the storage to another empty folder or bucket"));
    }
    commit(&call, name, StorageMoveOp::Cancel).await
}

async fn commit(call: &Call, storage: Name, change: StorageMoveOp) -> Result<StorageMoveStatus, Problem> {
    let operation = OperationalOp::StorageMove {
        storage: storage.clone(),
        change: Box::new(change),
    };
    propose::commit_operations(call, &call.caller, vec![operation]).await?;
    Ok(describe(call, &*current_view(call).await?, &storage))
}
