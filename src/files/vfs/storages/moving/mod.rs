//! Moves a storage to another folder or bucket while it is in use.
//!
//! A job copies and verifies the files until little is left. It then has every node make clients wait, copies the rest,
//! and gives the storage its new location in one commit. The old location is never changed by the move.
//!
//! A copy has other times and another identity than its original. So a *manifest* for each folder says what they were, and
//! everything above the layer sees a file as it was before the move.
//!
//! | Module | Job |
//! |---|---|
//! | `gate` | Makes the operations of this node wait, and knows which are running |
//! | `layer`, `file` | Lead every operation through the gate and the manifests |
//! | `manifest` | The versions of a folder's files at both locations |
//! | `files` | Reads and writes a location directly |
//! | `mirror` | Makes the target equal to the storage |
//! | `members` | Finds out whether the nodes are ready for the switch |
//! | `job`, `switch` | The phases, and the commit that ends them |

mod file;
mod files;
mod gate;
mod job;
mod layer;
mod manifest;
mod members;
mod mirror;
mod switch;

use argosy_events::metrics::Samples;
use argosy_model::catalog::View;

#[cfg(test)]
pub(crate) use self::file::backend_file;
pub(crate) use self::gate::{Gates, Work};
pub use self::job::StorageMoveJob;
pub(crate) use self::layer::MoveLayer;
pub(crate) use self::manifest::Manifests;
pub(crate) use self::members::add_route;

/// Reports the progress of the running moves. It is replicated, so every node reports the same values.
pub fn report_metrics(samples: &mut Samples, view: &View) {
    for (storage, running) in view.operational.storage_moves.running() {
        let progress = &running.progress;
        samples.gauge(
            "argosy_storage_move_remaining_bytes",
            "Bytes that the running move of the storage has yet to copy.",
            &[("storage", storage.as_str())],
            progress.bytes.saturating_sub(progress.copied_bytes) as f64,
        );
    }
}
