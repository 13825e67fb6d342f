//! Responds to other nodes' requests for journals.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use argosy_admin::peers;
use argosy_audit::inventory::{
    INVENTORY_ROUTE, Inventory, MAX_READ_BYTES, READ_ROUTE, ReadRequest, WAIT_ROUTE, WaitRequest,
};
use argosy_cluster::{NodeId, PeerService, PeerServiceError, RejectedJoin};
use argosy_events::JournalId;
use argosy_events::verify::files::FileExtent;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::{Deserialize, Serialize};

use super::{HANDOVER_TIMEOUT, Replication, blocking};

/// Peer route for a [`PullRequest`]. The response is a line with an [`Inventory`], followed by records.
pub(super) const PULL_ROUTE: &str = "audit-pull";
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

/// Handles the routes of the audit log, and passes everything else on.
struct AuditPeerService {
    replication: Arc<Replication>,
    other: Arc<dyn PeerService>,
}

impl PeerService for AuditPeerService {
    fn call<'a>(&'a self, from: NodeId, route: &'a str, body: Bytes) -> BoxFuture<'a, Result<Bytes, PeerServiceError>> {
        let replication = &self.replication;
        Box::pin(async move {
            match route {
                PULL_ROUTE => {
                    let request: PullRequest = peers::decode(route, &body)?;
                    if request.wait {
                        replication.wait_for_records(&request.after, PULL_WAIT).await;
                    }
                    Ok(blocking(replication, move |this| this.records(&request)).await?)
                }
                WAIT_ROUTE => {
                    let WaitRequest { journal, sequence } = peers::decode(route, &body)?;
                    let after = BTreeMap::from([(journal, sequence.saturating_sub(1))]);
                    replication.wait_for_records(&after, HANDOVER_TIMEOUT).await;
                    Ok(Bytes::new())
                }
                INVENTORY_ROUTE => {
                    let inventory = match peers::decode(route, &body)? {
                        true => blocking(replication, Replication::inventory_with_files).await?,
                        false => replication.inventory(),
                    };
                    Ok(peers::encode(&inventory)?)
                }
                READ_ROUTE => {
                    let request: ReadRequest = peers::decode(route, &body)?;
                    Ok(blocking(replication, move |this| this.read_file(&request)).await?)
                }
                _ => self.other.call(from, route, body).await,
            }
        })
    }

    fn may_wait(&self, route: &str) -> bool {
        [PULL_ROUTE, WAIT_ROUTE, READ_ROUTE].contains(&route) || self.other.may_wait(route)
    }

    fn is_drained(&self) -> bool {
        self.other.is_drained()
    }

    fn on_join_rejected(&self, rejected: RejectedJoin) {
        self.other.on_join_rejected(rejected);
    }
}

impl Replication {
    /// Adds the routes of the audit log to `other`.
    pub fn add_routes(self: &Arc<Self>, other: Arc<dyn PeerService>) -> Arc<dyn PeerService> {
        let replication = self.clone();
        Arc::new(AuditPeerService { replication, other })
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
            copy.files = self.store.segments(journal)?.iter().map(FileExtent::from).collect();
        }
        Ok(inventory)
    }

    fn read_file(&self, request: &ReadRequest) -> io::Result<Bytes> {
        let segments = self.store.segments(&request.journal)?;
        let segment = segments.iter().find(|segment| segment.first == request.file);
        let segment = segment.ok_or_else(|| io::Error::other("a file has expired or was deleted in the meantime"))?;
        let mut bytes = vec![0; request.length.min(MAX_READ_BYTES) as usize];
        File::open(&segment.path)?.read_exact_at(&mut bytes, request.offset)?;
        Ok(bytes.into())
    }
}
