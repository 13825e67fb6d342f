//! Finds the files in the folders of partners whose transfer was deleted or given another source.
//!
//! `outboxes` finds those in a folder that has never been a source, from which another program may collect them, much later.

use std::sync::Arc;

use argosy_audit::{AuditIndex, SearchError};
use argosy_events::tracking::Placement;
use argosy_model::catalog::folders::{Relation, Role};
use argosy_model::catalog::tables::alerts::Cause;
use argosy_model::catalog::{ObjectKey, StoragePath, TransferMode, View};

use super::round::{LOOKBACK, Round};

/// A file in a folder of `partner` that was a source.
pub(super) struct UnroutedFile {
    pub partner: ObjectKey,
    pub placed: Placement,
}

/// Returns the files that were put into a lost source before or soon after its loss.
pub(super) async fn search(index: &Arc<AuditIndex>, round: &Round<'_>) -> Result<Vec<UnroutedFile>, SearchError> {
    let earliest = round.earliest(&[Cause::Unmatched]);

    let mut files = Vec::new();
    for (partner, past) in round.view.operational.past_use.iter() {
        for source in past.sources.iter().filter(|source| source.at + LOOKBACK > earliest) {
            let period = earliest..source.at + LOOKBACK;
            for placed in index.untaken(source.folder.clone(), period).await? {
                let partner = partner.clone();
                files.push(UnroutedFile { partner, placed });
            }
        }
    }
    Ok(files)
}

/// Returns whether `file` is below the source of a transfer, which then reports it if it does not take it.
pub(super) fn is_in_source(view: &View, file: &StoragePath) -> bool {
    let users = view.folder_users(file, &[Relation::Above], &[Role::Source]);
    let mut transfers = users.filter_map(|user| view.transfers.get(&user.key.name));
    transfers.any(|transfer| transfer.spec.mode == TransferMode::Deliver)
}
