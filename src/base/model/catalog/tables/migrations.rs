//! The migrations of encrypted storages, which bring every file to the newest key.

use argosy_state_machine::Change;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Row, Table};
use crate::catalog::View;
use crate::clock::UnixMillis;
use crate::ids::Name;

/// What a migration does. Each mode includes the earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MigrationMode {
    /// Report the files that cannot be opened, and change nothing.
    Check,
    /// Move encrypted files to the newest key.
    Rekey,
    /// Also encrypt plain files, which are served until it ends.
    Encrypt,
}

impl std::fmt::Display for MigrationMode {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(f)
    }
}

/// How far a migration is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MigrationPhase {
    /// The first pass over the storage.
    #[default]
    Running,
    /// Waiting for the uploads that had started earlier.
    Waiting,
    /// Such uploads are refused. Passes are repeated until one finds nothing to do.
    Verifying,
    /// It has ended.
    Finished,
}

/// The progress of a migration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MigrationProgress {
    /// The current phase.
    pub phase: MigrationPhase,
    /// The number of files that the latest pass has examined.
    pub examined_files: u64,
    /// The number of files that were rewritten. It can lack a few after a failover.
    pub rewritten_files: u64,
    /// Their size.
    pub rewritten_bytes: u64,
    /// The number of files that the latest pass could not read.
    pub unreadable_files: u64,
    /// The first of them, each with the reason.
    pub unreadable: Vec<String>,
    /// What could not be searched, each with the reason. An older key that may be in use there does not become unused.
    pub unsearched: Vec<String>,
    /// The latest stored modification time of a file that this or an earlier migration has rewritten.
    pub rewritten_until: Option<UnixMillis>,
}

/// The running or last migration of a storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Migration {
    /// The revision at which it started.
    pub revision: u64,
    /// What it does.
    pub mode: MigrationMode,
    /// When it started.
    pub started_at: UnixMillis,
    /// Its progress.
    pub progress: MigrationProgress,
}

impl Migration {
    /// The kind of the job that runs it.
    pub const JOB_KIND: &str = "migration";

    /// Describes the mode and the phase in a few words.
    pub fn summary(&self) -> &'static str {
        match (self.progress.phase, self.mode) {
            (MigrationPhase::Finished, _) => "finished",
            (_, MigrationMode::Check) => "checking files",
            (MigrationPhase::Running, MigrationMode::Rekey) => "moving files to the newest key",
            (MigrationPhase::Running, MigrationMode::Encrypt) => "encrypting files",
            (MigrationPhase::Waiting, _) => "waiting for earlier uploads",
            (MigrationPhase::Verifying, _) => "looking for remaining files",
        }
    }
}

impl Row for Migration {
    type Key = Name;
    const PREFIX: &str = "migration/";
}

/// The revision since which a storage is encrypted. It distinguishes the storage from earlier ones of the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EncryptedSince(pub u64);

impl Row for EncryptedSince {
    type Key = Name;
    const PREFIX: &str = "encrypted-since/";
}

/// A change to the migration of a storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum MigrationOp {
    /// Starts one. A running one starts again, and keeps its mode if that includes the new one.
    Start(MigrationMode),
    /// Records the progress of the migration that started at this revision, unless another has started since.
    Report(u64, MigrationProgress),
}

impl Table<Migration> {
    /// Returns the unfinished migration of `storage`.
    pub fn running(&self, storage: &Name) -> Option<&Migration> {
        self.get(storage)
            .filter(|migration| migration.progress.phase != MigrationPhase::Finished)
    }

    pub(crate) fn apply(
        &mut self,
        storage: &Name,
        change: &MigrationOp,
        revision: u64,
        at: UnixMillis,
    ) -> Option<Change> {
        let migration = match change {
            MigrationOp::Start(mode) => Migration {
                revision,
                mode: self.running(storage).map_or(*mode, |running| running.mode.max(*mode)),
                started_at: at,
                progress: MigrationProgress {
                    rewritten_until: self.get(storage).and_then(|last| last.progress.rewritten_until),
                    ..MigrationProgress::default()
                },
            },
            MigrationOp::Report(started, progress) => Migration {
                progress: progress.clone(),
                ..self
                    .running(storage)
                    .filter(|running| running.revision == *started && running.progress.phase <= progress.phase)?
                    .clone()
            },
        };
        Some(self.put(storage.clone(), migration))
    }
}

/// Records since when a storage is encrypted, and forgets that when it is deleted.
pub fn follow_encryption(next: &mut View, name: &Name, revision: u64) -> Option<Change> {
    let is_encrypted = next.is_encrypted(name);
    let table = &mut next.operational.encrypted_since;
    if is_encrypted == table.contains_key(name) {
        None
    } else if is_encrypted {
        Some(table.put(name.clone(), EncryptedSince(revision)))
    } else {
        Some(table.delete(name))
    }
}

/// Starts a migration with the change that turns encryption on, so that no file is refused in between. Removes that of a
/// deleted storage.
pub fn follow_storage(before: &View, next: &mut View, name: &Name, revision: u64, at: UnixMillis) -> Option<Change> {
    let is_encrypted = next.is_encrypted(name);
    let migrations = &mut next.operational.migrations;
    if !is_encrypted {
        return migrations.contains_key(name).then(|| migrations.delete(name));
    }
    let old = &before.storages.get(name)?.spec;
    let new = &next.storages.get(name)?.spec;
    let mode = match migrations.running(name) {
        _ if !old.encryption.enabled => MigrationMode::Encrypt,
        Some(running) if old.location() != new.location() => running.mode,
        _ => return None,
    };
    migrations.apply(name, &MigrationOp::Start(mode), revision, at)
}
