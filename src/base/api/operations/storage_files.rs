//! The backup and the restore of the files of a storage, which other programs carry out.

use argosy_model::ids::Name;
use argosy_model::units::TimeSpan;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::options::Revision;

operations! {
    /// Confirm after a restore that the files of a storage are back, or accept their loss.
    ConfirmFiles: POST "/api/v1/storages/{name}/confirm-files", Owner { Path name: Name } -> Revision;
    /// Record that another program has backed up the files of a storage, or has failed to.
    RecordFileBackup: POST "/api/v1/storages/{name}/record-backup", Owner { Path name: Name, Body report: FileBackupReport } -> Revision;
}

/// An attempt to back up the files of a storage.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FileBackupReport {
    /// The time between two backups. 0 means that no more are expected.
    #[schemars(extend("x-max" = "366d"))]
    pub interval: TimeSpan,
    /// Whether the attempt failed.
    #[serde(default)]
    pub failed: bool,
}
