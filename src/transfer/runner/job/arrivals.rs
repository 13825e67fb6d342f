//! Tells the node that runs a transfer about the files that arrive on this one. A scan finds those that are lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use argosy_audit::tracking::{FileTracker, Movement};
use argosy_model::catalog::{StoragePath, Transfer, TransferMode};
use argosy_model::ids::Name;
use argosy_node::NodeHandle;
use argosy_node::peers::PeerRoute;
use argosy_vfs::FileArrival;
use parking_lot::Mutex;

use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::select::transfers_reading;

/// Peer route whose request is the name of a transfer, arrivals on its source storage, and their tracking IDs.
pub(super) const ROUTE: PeerRoute<(Name, Vec<FileArrival>, Vec<Movement>), ()> = PeerRoute::new("transfer-arrivals");
/// Maximum number of arrivals that wait to be sent for one transfer.
const MAX_PENDING: usize = 10_000;
/// Maximum number of arrivals in one request.
const MAX_BATCH: usize = 200;
/// Timeout for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Time between two requests while a transfer is starting or moving.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long requests are repeated. It outlasts a failover.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);

/// The arrivals that have not been sent yet.
#[derive(Default)]
pub struct ArrivalForwarder {
    pending: Mutex<BTreeMap<Name, Vec<FileArrival>>>,
    wake: Notify,
}

impl ArrivalForwarder {
    /// Returns the hook through which the VFS reports arrivals.
    pub fn hook(self: &Arc<Self>, node: NodeHandle) -> argosy_vfs::ArrivalHook {
        let this = self.clone();
        Box::new(move |storage: &Name, arrival: FileArrival| {
            let view = node.view();
            for transfer in transfers_reading(&view, &StoragePath::new(storage, &arrival.path)) {
                if transfer.spec.mode != TransferMode::Retention {
                    let mut pending = this.pending.lock();
                    let arrivals = pending.entry(transfer.name.clone()).or_default();
                    if arrivals.len() < MAX_PENDING {
                        arrivals.push(arrival.clone());
                    }
                    this.wake.notify_one();
                }
            }
        })
    }

    /// Sends the arrivals. Each transfer has one request at a time, so a node that is down delays no other.
    pub async fn run(self: Arc<Self>, node: NodeHandle, tracker: Arc<FileTracker>) {
        let mut requests = JoinSet::new();
        let mut sending = BTreeSet::new();
        loop {
            self.pending.lock().retain(|transfer, arrivals| {
                let is_busy = !sending.insert(transfer.clone());
                if !is_busy {
                    requests.spawn(send(
                        node.clone(),
                        tracker.clone(),
                        transfer.clone(),
                        std::mem::take(arrivals),
                    ));
                }
                is_busy
            });
            tokio::select! {
                Some(Ok(transfer)) = requests.join_next() => { sending.remove(&transfer); }
                () = self.wake.notified() => {}
            }
        }
    }
}

async fn send(node: NodeHandle, tracker: Arc<FileTracker>, transfer: Name, arrivals: Vec<FileArrival>) -> Name {
    let job = Transfer::job_id(&transfer);
    let started = Instant::now();

    for batch in arrivals.chunks(MAX_BATCH) {
        let storage = node
            .view()
            .transfers
            .get(&transfer)
            .map(|transfer| transfer.spec.source.storage.name().clone());
        let movements = batch
            .iter()
            .filter_map(|arrival| tracker.recent(&StoragePath::new(storage.as_ref()?, &arrival.path)));
        let request = (transfer.clone(), batch.to_vec(), movements.collect());

        while started.elapsed() < RETRY_TIMEOUT {
            let holder = node.view().operational.leases.get(&job).and_then(|lease| lease.node);
            if let Some(holder) = holder
                && node.call(holder, ROUTE, &request, REQUEST_TIMEOUT).await.is_ok()
            {
                break;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    transfer
}
