//! The move of a storage to another folder or bucket.

use argosy_model::catalog::tables::storage_moves::StorageMove;
use argosy_model::ids::Name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Open;

operations! {
    /// Get the progress of the running or last move of a storage.
    GetStorageMove: GET "/api/v1/storages/{name}/move", Viewer { Path name: Name } -> StorageMoveStatus;
    /// Start to move the files of a storage to the location of another, unused one. The switch deletes that other storage.
    MoveStorage: POST "/api/v1/storages/{name}/move", Owner { Path name: Name, Body options: StorageMoveOptions } -> StorageMoveStatus;
    /// Cancel a move before its switch. The copies stay in the target.
    CancelStorageMove: POST "/api/v1/storages/{name}/cancel-move", Owner { Path name: Name } -> StorageMoveStatus;
}

/// Says where a storage is to be moved.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StorageMoveOptions {
    /// A storage in an empty folder or bucket, which nothing uses.
    pub to: Name,
}

/// The state of the moves of a storage.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct StorageMoveStatus {
    /// The running or last move. If its job cannot work, `progress.obstacle` says why.
    pub latest: Option<Open<StorageMove>>,
}

impl StorageMoveStatus {
    /// Returns the running or last move, unless it is one of a later release.
    pub fn known(&self) -> Option<&StorageMove> {
        self.latest.as_ref()?.known()
    }
}
