//! The `backup-schedule` resource.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::StoragePath;
use crate::catalog::folders::{FolderUse, Role};
use crate::catalog::{KindMetadata, Ref, Resource, Secret, Storage};
use crate::path::VirtualPath;
use crate::units::TimeSpan;

/// Minimum length of a backup's passphrase, in characters.
pub const MIN_BACKUP_PASSPHRASE_CHARS: usize = 8;

/// Writes an encrypted backup of the cluster to a storage at an interval.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BackupSchedule {
    /// A disabled schedule neither writes nor deletes backups.
    #[serde(default = "crate::catalog::resource::enabled")]
    #[schemars(extend("x-filter" = true))]
    pub enabled: bool,
    /// The storage that receives the backups.
    pub storage: Ref<Storage>,
    /// The folder within the storage, created on first use. Choose one that no account can reach.
    #[serde(default)]
    pub folder: VirtualPath,
    /// Time between two backups.
    #[serde(default = "default_interval")]
    #[schemars(extend("x-min" = "1s", "x-max" = "365d"))]
    pub interval: TimeSpan,
    /// Number of backups to retain. Older ones that this schedule wrote are deleted after each new backup.
    #[serde(default = "default_max_backups")]
    #[schemars(range(min = 1, max = 1000))]
    pub max_backups: u32,
    /// The passphrase that encrypts the backups. Keep a copy outside the cluster, because a restore needs it.
    #[schemars(length(min = MIN_BACKUP_PASSPHRASE_CHARS), extend("x-flag" = "backup-passphrase-file"))]
    pub passphrase: Secret,
}

fn default_interval() -> TimeSpan {
    TimeSpan::days(1)
}

fn default_max_backups() -> u32 {
    14
}

impl BackupSchedule {
    /// The kind of the job that makes the backups.
    pub const JOB_KIND: &str = "backup";
}

impl Resource for BackupSchedule {
    const METADATA: KindMetadata = KindMetadata {
        command: "backup schedule",
        columns: &[
            ("NAME", "name"),
            ("STORAGE", "spec.storage"),
            ("FOLDER", "spec.folder"),
            ("INTERVAL", "spec.interval"),
            ("MAX BACKUPS", "spec.max_backups"),
            ("ENABLED", "spec.enabled"),
            ("LAST RUN", "status.last_run"),
            ("NEXT RUN", "status.next_run"),
            ("ERROR", "status.error"),
        ],
        example: "Example:\n  argosy backup schedule create daily --storage backups --backup-passphrase-file \
            passphrase.txt",
        ..KindMetadata::new("backup-schedule", "backup-schedules", "Manage scheduled backups")
    };

    fn folders(&self) -> Vec<FolderUse> {
        vec![FolderUse::new(
            Role::Backups,
            StoragePath::new(&self.storage, &self.folder),
        )]
    }
}
