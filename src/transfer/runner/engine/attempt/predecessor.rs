//! Delivers the files that were sent under one name in the order of their arrival.
//!
//! Such files wait side by side if the transfer was too slow for their sender. The last one must arrive last, and each can
//! only repeat the one before it.

use std::time::Duration;

use argosy_api::transfers::FileState;
use argosy_delivery::{Fault, FaultKind};
use argosy_model::catalog::StoragePath;
use argosy_vfs::name_as_sent;
use tokio::time::{Instant, sleep};

use super::Attempt;
use crate::engine::ledger::FileKey;

/// How long an attempt waits before it makes way for other files.
const MAX_WAIT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(25);

impl Attempt<'_> {
    /// Waits until the file that was sent before this one under the same name has left, or needs a person.
    pub(super) async fn await_predecessor(&self) -> Result<(), Fault> {
        let Some(earlier) = self.predecessor() else {
            return Ok(());
        };
        let key = FileKey::new(&earlier.storage, &earlier.path);
        let is_ahead = || {
            let is_moving = matches!(
                self.run.queue.state(key),
                None | Some(FileState::Active | FileState::Retrying)
            );
            is_moving && (self.run.node.views)().operational.file_records.at(&earlier).is_some()
        };

        self.yield_slot();
        let deadline = Instant::now() + MAX_WAIT;
        while is_ahead() && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
        }

        // A record can outlast its file.
        if is_ahead() && self.source.endpoint().has_file(&earlier.path).await != Ok(false) {
            self.note_own_outage();
            return Err(Fault::new(
                FaultKind::Outage,
                "an earlier file of this name has not been delivered yet",
            ));
        }
        Ok(())
    }

    fn predecessor(&self) -> Option<StoragePath> {
        let sent = name_as_sent(&self.file.path);
        if sent == self.file.path
            || !self.is_file()
            || self.config.spec.has_batches()
            || self.config.spec.source.strict_order
        {
            return None;
        }

        let view = (self.run.node.views)();
        let records = &view.operational.file_records;
        let (own_id, own) = records.at(&StoragePath::new(self.source_storage(), &self.file.path))?;
        let folder = StoragePath::new(self.source_storage(), &sent.parent()?);

        let earlier = records.in_folder(&folder).filter(|(id, record)| {
            (record.progress.named, *id) < (own.progress.named, own_id) && name_as_sent(&record.place.path) == sent
        });
        let (_, latest) = earlier.max_by_key(|(id, record)| (record.progress.named, *id))?;
        Some(latest.place.clone())
    }
}
