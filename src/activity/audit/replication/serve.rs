//! Responds to other nodes' requests for journals.

use std::collections::BTreeMap;
use std::io::{self, Read, Seek, SeekFrom};
use std::sync::Arc;
use std::time::Duration;

use argosy_events::JournalId;
use argosy_events::verify::files::FileExtent;
use argosy_node::peers::{PeerRoute, PeerRouter};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{HANDOVER_TIMEOUT, Replication, on_disk};
use crate::inventory::{INVENTORY_ROUTE, Inventory, MAX_READ_BYTES, READ_ROUTE, ReadRequest, WAIT_ROUTE};

/// Peer route for a [`PullRequest`]. The response is a line with an [`Inventory`], followed by records.
pub(super) const PULL_ROUTE: PeerRoute<PullRequest, Bytes> = PeerRoute::raw("audit-pull").waiting();
/// Time for which a [`PullRequest`] waits for a record.
const PULL_WAIT: Duration = Duration::from_secs(1);
/// Maximum size of the records in one response. The last record of each journal may exceed it.
pub(super) const MAX_PULL_BYTES: usize = 1024 * 1024;
/// Maximum number of journals in one response.
const MAX_PULLED_JOURNALS: usize = 8;

#[derive(Serialize, Deserialize)]
pub(super) struct PullRequest {
    /// The journals to send, each with the sequence number after which to start.
    pub after: BTreeMap<JournalId, u64>,
    pub max_bytes: usize,
    /// Whether to wait if there is no record to send.
    pub wait: bool,
}

impl Replication {
    /// Serves the routes of the audit log.
    pub fn add_routes(self: &Arc<Self>, router: &mut PeerRouter) {
        router.add(PULL_ROUTE, self, |this, _, request| async move {
            if request.wait {
                this.wait_for_records(&request.after, PULL_WAIT).await;
            }
            Ok(on_disk(&this, move |this| this.records(&request)).await?)
        });
        router.add(WAIT_ROUTE, self, |this, _, request| async move {
            let after = BTreeMap::from([(request.journal, request.sequence.saturating_sub(1))]);
            this.wait_for_records(&after, HANDOVER_TIMEOUT).await;
            Ok(())
        });
        router.add(INVENTORY_ROUTE, self, |this, _, with_files| async move {
            if with_files {
                return Ok(on_disk(&this, Self::inventory_with_files).await?);
            }
            Ok(this.inventory())
        });
        router.add(READ_ROUTE, self, |this, _, request| async move {
            Ok(on_disk(&this, move |this| this.read_file(&request)).await?)
        });
    }

    fn has_record_after(&self, journal: &JournalId, after: u64) -> bool {
        self.store
            .extent(journal)
            .is_some_and(|copy| copy.head.sequence > after)
    }

    async fn wait_for_records(&self, after: &BTreeMap<JournalId, u64>, timeout: Duration) {
        let mut changes = self.store.subscribe();
        let has_records = || {
            after
                .iter()
                .any(|(journal, after)| self.has_record_after(journal, *after))
        };
        let wait = async { while !has_records() && changes.changed().await.is_ok() {} };
        let _ = tokio::time::timeout(timeout, wait).await;
    }

    fn records(&self, request: &PullRequest) -> io::Result<Bytes> {
        let mut response = serde_json::to_vec(&self.inventory())?;
        let pending = request.after.iter();
        let pending = pending.filter(|(journal, after)| self.has_record_after(journal, **after));
        let pending: Vec<_> = pending.take(MAX_PULLED_JOURNALS).collect();
        for (journal, after) in &pending {
            let max_bytes = request.max_bytes.min(MAX_PULL_BYTES) / pending.len();
            for record in self.store.reader(journal, **after).read(usize::MAX, max_bytes)? {
                response.push(b'\n');
                response.extend_from_slice(record.line().as_bytes());
            }
        }
        Ok(response.into())
    }

    fn inventory_with_files(&self) -> io::Result<Inventory> {
        let mut inventory = self.inventory();
        for (journal, copy) in &mut inventory.copies {
            for segment in self.store.segments(journal)? {
                copy.files.extend(FileExtent::of(&segment)?);
            }
        }
        Ok(inventory)
    }

    fn read_file(&self, request: &ReadRequest) -> io::Result<Bytes> {
        let file = self.store.open_segment(&request.journal, request.file)?;
        let mut file = file.ok_or_else(|| io::Error::other("a file has expired or was deleted in the meantime"))?;

        let mut bytes = vec![0; request.length.min(MAX_READ_BYTES) as usize];
        file.seek(SeekFrom::Start(request.offset))?;
        file.read_exact(&mut bytes)?;
        Ok(bytes.into())
    }
}
