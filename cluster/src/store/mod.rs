//! On-disk state other than the Raft log: the applied state in sled, which can be rebuilt, and snapshot files, which
//! must be durable.
//!
//! See `raft::log` for the log and `raft::state::replica` for the meaning of the rows.

mod applied;
pub mod format;
mod packs;
mod quarantine;
mod snapshots;
mod write_buffer;

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use argosy_util::error::Message;

use crate::NodeError;
use crate::raft::log::{DiskLog, OpenLogError};
use crate::raft::{DiskReserve, FatalLatch, OnDiskPredicate, StateParts};

pub use applied::SledStore;
pub use snapshots::SnapshotDir;

/// The opened persistent Raft state of a node.
pub struct Storage {
    /// The Raft log and vote.
    pub log: DiskLog,
    /// Disk space reserved for the log.
    pub reserve: Arc<DiskReserve>,
    /// The state recovered at startup and the stores that persist it.
    pub state: StateParts,
}

/// Opens or creates the `log`, `state` and `snapshots` directories under `dir`.
///
/// Applied state that cannot be trusted is quarantined and rebuilt. `on_disk` selects the values that are stored on
/// disk only. Later log errors raise `fatal`.
pub fn open(dir: &Path, on_disk: OnDiskPredicate, fatal: &FatalLatch) -> Result<Storage, NodeError> {
    let open_error = |component: &str, error: &dyn std::fmt::Display| {
        NodeError::new(format!("failed to open the {component} in {}: {error}", dir.display()))
    };

    let reserve = Arc::new(DiskReserve::new(dir.join("log"), dir.join("reserve")));
    reserve.release_if_full().map_err(|error| open_error("log", &error))?;

    let snapshots = SnapshotDir::open(&dir.join("snapshots")).map_err(|error| open_error("snapshots", &error))?;
    let newest = snapshots
        .find_newest()
        .map_err(|error| open_error("newest snapshot", &error))?;
    let snapshot_index = newest.and_then(|head| head.last).map(|last| last.index);

    let opened = SledStore::open(dir, snapshot_index, on_disk, fatal.clone());
    let (applied, saved) = opened.map_err(|error| open_error("applied state", &error))?;
    let restored = match saved {
        Some(saved) => saved,
        None => snapshots
            .restore(&applied, on_disk)
            .map_err(|error| open_error("newest snapshot", &error))?,
    };

    let snapshot_dir = snapshots.clone();
    let log = DiskLog::open(&dir.join("log"), reserve.clone(), fatal.clone())
        .map_err(|error| match error {
            OpenLogError::Io(_) => NodeError::new(Message::hinted(
                format!("the Raft log in {} {error}", dir.join("log").display()),
                "check the permissions and the disk (journalctl -k, smartctl), then start the node again",
            )),
            OpenLogError::Incomplete | OpenLogError::Corrupt(_) => {
                tracing::debug!(?error, "failed to open the Raft log");
                damaged_log_error(dir, &error)
            }
        })?
        .with_retention(move || snapshot_dir.previous_snapshot_index());
    let recovered_index = restored.head.last.map(|id| id.index);

    let problem = if recovered_index < log.purged() {
        Some(format!(
            "starts after entry {}, but no intact snapshot or state covers the earlier entries (the newest \
                 ends at entry {})",
            log.purged().unwrap_or(0),
            recovered_index.unwrap_or(0),
        ))
    } else if snapshot_index.is_some() && !log.has_vote() {
        // A node persists a vote before its first snapshot. If that vote is lost, it could vote twice in the same term.
        Some("is missing, along with this node's vote and the entries that it acknowledged".to_owned())
    } else {
        None
    };
    if let Some(problem) = problem {
        return Err(damaged_log_error(dir, &problem));
    }

    Ok(Storage {
        log,
        reserve,
        state: StateParts {
            recovered: restored,
            applied: Arc::new(applied),
            snapshots: Arc::new(snapshots),
        },
    })
}

/// Returns the error for a log that has lost data. `problem` continues a sentence whose subject is the log.
fn damaged_log_error(dir: &Path, problem: &dyn std::fmt::Display) -> NodeError {
    NodeError::new(format!(
        "the Raft log in {} {problem}. This node cannot start, because it may have lost changes that it \
         acknowledged. Check the disk (journalctl -k, smartctl). If the cluster has other members, replace this \
         node: run `argosy node remove` on another one, move this data directory away and join a new one. If this \
         is the only node, run `argosy backup restore` with an empty data directory. Do not delete log files or \
         start from an old copy of the data directory. See docs/operations/damaged-log.md",
        dir.join("log").display(),
    ))
}

fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}
