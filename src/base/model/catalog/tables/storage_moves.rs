//! The moves of whole storages to another folder or bucket.

use std::sync::Arc;

use argosy_state_machine::{Change, CodecError};
use argosy_util::error::explained;
use argosy_util::text::format_size;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Row, Table};
use crate::catalog::{View, Violation};
use crate::clock::UnixMillis;
use crate::ids::Name;

/// How far a move is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MovePhase {
    /// It waits until every node knows of it, and checks that the target is empty.
    #[default]
    Preparing,
    /// It copies and verifies the files.
    Copying,
    /// It copies what has changed since.
    CatchingUp,
    /// Clients wait while the last changes are copied.
    Pausing,
    /// The storage is at its new location.
    Switched,
    /// It has been cancelled, and the storage is where it was.
    Cancelled,
}

impl MovePhase {
    /// Describes the phase in a few words.
    pub fn summary(self) -> &'static str {
        match self {
            Self::Preparing => "preparing",
            Self::Copying => "copying",
            Self::CatchingUp => "catching up",
            Self::Pausing => "switching",
            Self::Switched => "finished",
            Self::Cancelled => "cancelled",
        }
    }

    /// Returns whether the move has neither finished nor been cancelled.
    pub fn is_running(self) -> bool {
        self < Self::Switched
    }
}

/// What a move has done so far.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct MoveProgress {
    /// The number of files on the storage, including its archive.
    pub files: u64,
    /// Their size as they are stored.
    pub bytes: u64,
    /// The number of those that have a verified copy.
    pub copied_files: u64,
    /// Their size.
    pub copied_bytes: u64,
    /// What the move waits for.
    pub obstacle: Option<String>,
    /// The first of the files that the obstacle concerns. Only operators and owners see them.
    pub obstacle_files: Vec<String>,
}

impl MoveProgress {
    /// Says how much has been copied.
    pub fn summary(&self) -> String {
        let [copied, all] = [self.copied_bytes, self.bytes].map(format_size);
        format!("{} of {} files, {copied} of {all}", self.copied_files, self.files)
    }
}

/// The running or last move of a storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StorageMove {
    /// The revision at which it started.
    pub revision: u64,
    /// When it started.
    pub started_at: UnixMillis,
    /// The storage that describes the new location. The switch deletes it.
    pub target: Name,
    /// The old location.
    pub from: String,
    /// The new location.
    pub to: String,
    /// The current phase.
    pub phase: MovePhase,
    /// The revision at which that began.
    pub phase_revision: u64,
    /// Its progress.
    pub progress: MoveProgress,
}

impl StorageMove {
    /// The kind of the job that runs it.
    pub const JOB_KIND: &str = "storage-move";

    /// Says what an administrator can do next about the storage `name`.
    pub fn advice(&self, name: &Name) -> String {
        let Self { target, from, .. } = self;
        match self.phase {
            MovePhase::Switched => format!(
                "The old files are still in {from}. Make a backup with `argosy backup create`, because earlier ones name that location."
            ),
            MovePhase::Cancelled if self.progress.files == 0 => "No file was copied.".to_owned(),
            MovePhase::Cancelled => {
                format!("The copies are still in storage `{target}`. Another move needs an empty location.")
            }
            _ => format!(
                "It switches automatically. `argosy storage move {name} --wait` follows it, and `--cancel` ends it."
            ),
        }
    }

    fn enter(&self, phase: MovePhase, revision: u64) -> Self {
        let mut next = self.clone();
        if phase != self.phase {
            next.phase = phase;
            next.phase_revision = revision;
        }
        if !phase.is_running() {
            next.progress.obstacle = None;
            next.progress.obstacle_files.clear();
        }
        next
    }
}

impl Row for StorageMove {
    type Key = Name;
    const PREFIX: &str = "storage-move/";
}

/// What the last finished move has left at the present location of a storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MovedFiles {
    /// The revision at which the move started. It names the folder of the manifests.
    pub started: u64,
    /// The revision of the switch. The state machine sets it.
    #[serde(default)]
    pub switched: u64,
    /// The latest stored modification time of a copy.
    pub copied_until: UnixMillis,
    /// The temporary objects that transfers had not published at the old location, and now never will.
    pub unpublished: Vec<String>,
}

impl Row for MovedFiles {
    type Key = Name;
    const PREFIX: &str = "moved-files/";
}

/// A change to the move of a storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum StorageMoveOp {
    /// Starts a move from the location `from` to `to`, which is that of the storage `target`.
    Start { target: Name, from: String, to: String },
    /// Ends a move before its switch.
    Cancel,
    /// Records the phase and the progress, provided that the current phase began at `phase_revision`.
    Report {
        phase_revision: u64,
        phase: MovePhase,
        progress: MoveProgress,
    },
    /// Ends the pause that began at `phase_revision`. The same transaction gives the storage its new location.
    Switch {
        phase_revision: u64,
        progress: MoveProgress,
        moved: MovedFiles,
    },
}

/// Why a storage cannot be moved to another.
#[explained]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum MoveRefusal {
    #[error("it is being moved already")]
    #[hint("wait for that move, or cancel it")]
    Running,
    #[error("no move of it is running")]
    NotRunning,
    #[error("its move is in another phase by now")]
    Outdated,
    #[error("it or the target has been changed or deleted")]
    Changed,
    #[error("it or the target is a remote server, or belongs to a partner")]
    #[hint("only our own folders and buckets can be moved; `argosy partner move` takes a partner from a server")]
    NotOurs,
    #[error("it or the target has files in common with another storage")]
    #[hint("choose a target outside every other storage, and mount folders of one storage instead of nesting two")]
    Overlap,
    #[error("the target is in use")]
    #[hint("create a new storage in an empty folder or bucket")]
    TargetInUse,
    #[error("the target is read-only or encrypted")]
    #[hint("create it without these settings; a storage keeps its own encryption when it moves")]
    TargetSettings,
    #[error("the target ignores case, so two files could get the same name")]
    TargetIgnoresCase,
}

impl StorageMove {
    /// Returns why this move of the storage `name` cannot go on in `view`.
    pub fn refusal(&self, name: &Name, view: &View) -> Option<MoveRefusal> {
        let Some((source, target)) = view.storages.get(name).zip(view.storages.get(&self.target)) else {
            return Some(MoveRefusal::Changed);
        };
        let source = &source.spec;
        let target = &target.spec;

        let overlaps = |storage: &Name| view.overlapping_storages(storage).next().is_some();
        let mut others = view.operational.storage_moves.running();
        let has_other_move = others.any(|(storage, other)| {
            storage != name && (*storage == self.target || other.target == self.target || other.target == *name)
        });

        if source.location().to_string() != self.from || target.location().to_string() != self.to {
            Some(MoveRefusal::Changed)
        } else if [source, target].iter().any(|it| it.is_remote() || it.partner.is_some()) {
            Some(MoveRefusal::NotOurs)
        } else if *name == self.target || overlaps(name) || overlaps(&self.target) {
            Some(MoveRefusal::Overlap)
        } else if has_other_move || view.uses_storage(&self.target) {
            Some(MoveRefusal::TargetInUse)
        } else if target.read_only || target.encryption.enabled {
            Some(MoveRefusal::TargetSettings)
        } else if target.ignores_case() && !source.ignores_case() {
            Some(MoveRefusal::TargetIgnoresCase)
        } else {
            None
        }
    }
}

/// The moves of all storages. Cloning is cheap.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StorageMoves {
    latest: Table<StorageMove, Arc<StorageMove>>,
    moved: Table<MovedFiles, Arc<MovedFiles>>,
}

impl StorageMoves {
    /// Returns the running or last move of `storage`.
    pub fn latest(&self, storage: &Name) -> Option<&Arc<StorageMove>> {
        self.latest.get(storage)
    }

    /// Returns the running move of `storage`.
    pub fn of(&self, storage: &Name) -> Option<&Arc<StorageMove>> {
        self.latest(storage).filter(|latest| latest.phase.is_running())
    }

    /// Iterates over the running moves.
    pub fn running(&self) -> impl Iterator<Item = (&Name, &Arc<StorageMove>)> {
        self.latest.iter().filter(|(_, latest)| latest.phase.is_running())
    }

    /// Returns what the move that brought `storage` to its present location has left there.
    pub fn moved(&self, storage: &Name) -> Option<&Arc<MovedFiles>> {
        self.moved.get(storage)
    }

    /// Returns whether a move has switched `storage` since it had `revision`.
    pub fn has_moved_since(&self, storage: &Name, revision: u64) -> bool {
        self.moved(storage).is_some_and(|moved| moved.switched > revision)
    }

    /// Applies `change` at log index `revision`, and appends the changed rows to `changes`.
    pub(crate) fn apply(
        &mut self,
        storage: &Name,
        change: &StorageMoveOp,
        revision: u64,
        at: UnixMillis,
        changes: &mut Vec<Change>,
    ) -> Result<(), Violation> {
        let refuse = |reason| Violation::CannotMove(storage.clone(), reason);

        let next = match (change, self.of(storage).cloned()) {
            (StorageMoveOp::Start { target, from, to }, None) => StorageMove {
                revision,
                started_at: at,
                target: target.clone(),
                from: from.clone(),
                to: to.clone(),
                phase: MovePhase::Preparing,
                phase_revision: revision,
                progress: MoveProgress::default(),
            },
            (StorageMoveOp::Start { .. }, Some(_)) => return Err(refuse(MoveRefusal::Running)),
            (_, None) => return Err(refuse(MoveRefusal::NotRunning)),
            (StorageMoveOp::Cancel, Some(running)) => running.enter(MovePhase::Cancelled, revision),
            (
                StorageMoveOp::Report {
                    phase_revision,
                    phase,
                    progress,
                },
                Some(running),
            ) if *phase_revision == running.phase_revision && phase.is_running() => StorageMove {
                progress: progress.clone(),
                ..running.enter(*phase, revision)
            },
            (
                StorageMoveOp::Switch {
                    phase_revision,
                    progress,
                    moved,
                },
                Some(running),
            ) if *phase_revision == running.phase_revision && running.phase == MovePhase::Pausing => {
                let moved = MovedFiles {
                    switched: revision,
                    ..moved.clone()
                };
                changes.push(self.moved.put(storage.clone(), moved));
                StorageMove {
                    progress: progress.clone(),
                    ..running.enter(MovePhase::Switched, revision)
                }
            }
            (_, Some(_)) => return Err(refuse(MoveRefusal::Outdated)),
        };

        changes.push(self.latest.put(storage.clone(), next));
        Ok(())
    }

    /// Lets clients go on, because no job is going to end their pause.
    pub(crate) fn end_pauses(&mut self, revision: u64, changes: &mut Vec<Change>) {
        for (storage, running) in self.clone().running() {
            if running.phase == MovePhase::Pausing {
                let resumed = running.enter(MovePhase::CatchingUp, revision);
                changes.push(self.latest.put(storage.clone(), resumed));
            }
        }
    }

    /// Cancels the moves of a state that may be out of date. Their targets may have become the storages since.
    pub(crate) fn reset(&mut self, revision: u64, changes: &mut Vec<Change>) {
        for (storage, running) in self.clone().running() {
            let cancelled = running.enter(MovePhase::Cancelled, revision);
            changes.push(self.latest.put(storage.clone(), cancelled));
        }
    }

    /// Forgets the finished moves of a storage that has been deleted, or given another location.
    pub fn forget(&mut self, storage: &Name, changes: &mut Vec<Change>) {
        if self.moved.contains_key(storage) {
            changes.push(self.moved.delete(storage));
        }
        if self.latest(storage).is_some_and(|latest| !latest.phase.is_running()) {
            changes.push(self.latest.delete(storage));
        }
    }

    /// Loads a stored row. Returns `false` if it belongs to another table.
    pub(crate) fn restore(&mut self, key: &[u8], row: &[u8]) -> Result<bool, CodecError> {
        Ok(self.latest.restore(key, row)? || self.moved.restore(key, row)?)
    }
}
