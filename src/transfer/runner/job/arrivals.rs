//! Tells the node that runs a transfer about the files that arrive on this one. A scan finds those that are lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use argosy_audit::{AuditIndex, Search};
use argosy_events::filter::Filter;
use argosy_model::catalog::Transfer;
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_node::NodeHandle;
use argosy_node::peers::PeerRoute;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::engine::Senders;
use crate::schedule::StateError;

/// Peer route whose request is the name of a transfer and paths on its source storage.
pub(super) const ROUTE: PeerRoute<(Name, Vec<VirtualPath>), ()> = PeerRoute::new("transfer-arrivals");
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
/// Maximum number of events that are searched for the arrival of one file.
const MAX_SENDER_EVENTS: usize = 100;

/// Finds the senders of files in the audit log, which every node has.
pub(super) struct AuditSenders(pub Arc<AuditIndex>);

#[async_trait::async_trait]
impl Senders for AuditSenders {
    async fn find(&self, storage: &Name, path: &VirtualPath, since: UnixMillis) -> Result<Option<String>, StateError> {
        let text = path.to_string();
        let mut filter = Filter::parse([("type", "file-arrived"), ("path", text.as_str())], since)?;
        filter.since = Some(since);
        let search = Search {
            filter,
            oldest_first: false,
            after: None,
            limit: MAX_SENDER_EVENTS,
        };
        let events = self.0.search(search).await?.events.into_iter();
        let mut events = events.filter_map(|event| serde_json::from_str::<Value>(event.line()).ok());
        let event = events.find(|event| event["storage"] == storage.as_str() && event["storage_path"] == text);
        Ok(event.and_then(|event| Some(event["account"].as_str()?.to_owned())))
    }
}

/// The arrivals that have not been sent yet.
#[derive(Default)]
pub struct ArrivalForwarder {
    pending: Mutex<BTreeMap<Name, Vec<VirtualPath>>>,
    wake: Notify,
}

impl ArrivalForwarder {
    /// Returns the hook through which the VFS reports arrivals.
    pub fn hook(self: &Arc<Self>, node: NodeHandle) -> argosy_vfs::ArrivalHook {
        let this = self.clone();
        Box::new(move |storage: &Name, path: &VirtualPath| {
            for transfer in node.view().transfers.values() {
                let Transfer { source, trigger, .. } = &transfer.spec;
                let is_in_source = source.storage.name() == storage && path.is_within(&source.fixed_path());
                if is_in_source && trigger.on_arrival && trigger.is_continuous() {
                    let mut pending = this.pending.lock();
                    let paths = pending.entry(transfer.name.clone()).or_default();
                    if paths.len() < MAX_PENDING {
                        paths.push(path.clone());
                    }
                    this.wake.notify_one();
                }
            }
        })
    }

    /// Sends the arrivals. Each transfer has one request at a time, so a node that is down delays no other.
    pub async fn run(self: Arc<Self>, node: NodeHandle) {
        let (mut requests, mut sending) = (JoinSet::new(), BTreeSet::new());
        loop {
            self.pending.lock().retain(|transfer, paths| {
                let is_busy = !sending.insert(transfer.clone());
                if !is_busy {
                    requests.spawn(send(node.clone(), transfer.clone(), std::mem::take(paths)));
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

async fn send(node: NodeHandle, transfer: Name, paths: Vec<VirtualPath>) -> Name {
    let (job, started) = (Transfer::job_id(&transfer), Instant::now());
    for batch in paths.chunks(MAX_BATCH) {
        let request = (transfer.clone(), batch.to_vec());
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
