//! Keeps a storage and its target as they are while it is being moved.

use argosy_model::catalog::{Kind, View, Violation};
use argosy_state_machine::Change;

use super::Touched;

/// Forgets what earlier moves have left at a location that a storage no longer has.
pub(super) fn follow(before: &View, next: &mut View, touched: &Touched, changes: &mut Vec<Change>) {
    for key in touched.keys().filter(|key| key.kind == Kind::Storage) {
        let old = before.storages.get(&key.name).map(|storage| storage.spec.location());
        let new = next.storages.get(&key.name).map(|storage| storage.spec.location());
        if old != new {
            next.operational.storage_moves.forget(&key.name, changes);
        }
    }
}

/// Checks that every running move can go on after the change at `revision`.
pub(super) fn check(next: &View, touched: &Touched, revision: u64) -> Result<(), Violation> {
    for (name, running) in next.operational.storage_moves.running() {
        let is_new = running.revision == revision;
        if !is_new && touched.is_empty() {
            continue;
        }
        let Some(reason) = running.refusal(name, next) else {
            continue;
        };

        let storage = name.clone();
        let target = running.target.clone();
        return Err(if is_new {
            Violation::CannotMove(storage, reason)
        } else {
            Violation::StorageMoving { storage, target }
        });
    }
    Ok(())
}
