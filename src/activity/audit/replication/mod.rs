//! Replicates every journal to every member, outside Raft.
//!
//! A node keeps one request open to each other member. The response has the member's [`Inventory`] and the records
//! that the node asked for. Each journal is requested from one member at a time: its writer if possible, and otherwise
//! the member with the longest copy.

mod pull;
mod serve;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use argosy_cluster::NodeId;
use argosy_events::metrics::{Counter, Samples};
use argosy_events::{Event, Head, JournalId, JournalStore};
use argosy_model::catalog::tables::checkpoints::CommittedJournals;
use argosy_model::clock::UnixMillis;
use argosy_node::NodeHandle;
use argosy_util::task::blocking;
use parking_lot::Mutex;

use crate::forecast::Forecast;
use crate::inventory::{Extent, Inventory, WAIT_ROUTE};
use crate::{CompletenessSource, MissingEvents};

/// Time that a node waits for another to receive its last records.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// Time without being up to date after which a member's events are reported as possibly missing.
const MAX_COMPLETE_LAG: Duration = Duration::from_secs(3);
/// Time before records are requested again from a member whose copy is in conflict.
const CONFLICT_RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Free space that retention keeps on the data disk. Replication pauses at half of it, well before Raft runs low.
const DISK_HEADROOM_BYTES: u64 = 256 * 1024 * 1024;

/// The state of replication on this node.
pub struct Replication {
    pub(super) store: JournalStore,
    pub(super) node: NodeHandle,
    pub(super) audit_dir: PathBuf,
    pub(super) early_expiries: Counter,
    pub(super) forecast: Mutex<Option<Forecast>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    peers: BTreeMap<NodeId, Peer>,
    /// The copies that contradict this node's copy or a checkpoint, by journal and by the name of their node.
    conflicts: BTreeMap<(JournalId, String), Conflict>,
    /// The committed state at the time of the latest request.
    committed: CommittedJournals,
    /// Why replicas cannot be written.
    write_failure: Option<String>,
}

/// What this node knows about another member.
struct Peer {
    name: String,
    /// The latest inventory.
    inventory: Option<Inventory>,
    /// Whether the last request succeeded, or `None` until the first has ended.
    is_reachable: Option<bool>,
    /// When this node last had all of the member's own journal.
    current_at: Option<UnixMillis>,
    /// The same on the monotonic clock, or when this node first knew of the member.
    lag_start: Instant,
}

struct Conflict {
    reason: String,
    retry_at: Instant,
}

/// The space on the data disk, in bytes.
pub(super) struct DiskSpace {
    pub total: u64,
    pub free: u64,
    /// The free space that the audit log must leave.
    pub headroom: u64,
}

impl Replication {
    /// Creates the state and registers its metrics. Nothing is replicated until [`run`](Self::run) is called.
    pub fn new(node: &NodeHandle, store: JournalStore, audit_dir: PathBuf) -> Arc<Self> {
        let metrics = &node.metrics;
        let replication = Arc::new(Self {
            store,
            node: node.clone(),
            audit_dir,
            early_expiries: metrics.counter(
                "argosy_audit_early_expiries_total",
                "Times that events were deleted for lack of space before they reached `audit.max_age`.",
            ),
            forecast: Mutex::default(),
            state: Mutex::default(),
        });
        let scraped = replication.clone();
        metrics.on_scrape("audit_replication", move |samples| scraped.report_metrics(samples));
        replication
    }

    /// Returns the source of the nodes whose latest events this node may lack.
    pub fn completeness(self: &Arc<Self>) -> CompletenessSource {
        let replication = self.clone();
        Arc::new(move || replication.missing_events())
    }

    /// Returns the latest estimate of the growth of the audit log, or `None` without a day of recent events.
    pub fn forecast(&self) -> Option<Forecast> {
        *self.forecast.lock()
    }

    /// Waits until the reachable members have all of this node's journal, for at most [`HANDOVER_TIMEOUT`].
    pub async fn hand_over(&self) {
        let request = self.inventory().wait_request();
        self.node.call_others(WAIT_ROUTE, &request, HANDOVER_TIMEOUT).await;
    }

    pub(super) fn inventory(&self) -> Inventory {
        let copies = self.store.journals().into_iter().map(|journal| {
            let extent = Extent {
                first: journal.first,
                head: journal.head,
                bytes: journal.bytes,
                files: Vec::new(),
            };
            (journal.id, extent)
        });
        Inventory {
            local: self.store.local(),
            copies: copies.collect(),
            problems: self.problems(),
        }
    }

    /// Returns whether a member, including this node, may still write to `journal`.
    pub(super) fn is_active(&self, journal: &JournalId) -> bool {
        let may_write = |peer: &Peer| match &peer.inventory {
            Some(inventory) => inventory.local == *journal,
            None => peer.name == journal.node(),
        };
        *journal == self.store.local() || self.state.lock().peers.values().any(may_write)
    }

    /// Returns whether this node's copy of `journal` has a different record than `head`, or none in its place. A record
    /// outside the copy is not contradicted. Blocks.
    pub(super) fn contradicts(&self, journal: &JournalId, head: Head) -> io::Result<bool> {
        let covers = || {
            let copy = self.store.extent(journal);
            copy.filter(|copy| (copy.first..=copy.head.sequence).contains(&head.sequence))
        };
        if covers().is_none_or(|copy| copy.head == head) {
            return Ok(false);
        }
        let records = self.store.reader(journal, head.sequence.saturating_sub(1)).read(1, 1)?;
        // The record may have expired in the meantime.
        Ok(records.first().is_none_or(|record| record.head() != head) && covers().is_some())
    }

    /// Records that the copy of `journal` on the node `source` is in conflict, or with `None` that it is not.
    pub(super) fn set_conflict(&self, journal: &JournalId, source: &str, reason: Option<String>) {
        let key = (journal.clone(), source.to_owned());
        let Some(reason) = reason else {
            self.state.lock().conflicts.remove(&key);
            return;
        };
        let conflict = Conflict {
            reason: reason.clone(),
            retry_at: Instant::now() + CONFLICT_RETRY_INTERVAL,
        };
        if self.state.lock().conflicts.insert(key, conflict).is_none() {
            tracing::error!(%journal, source, reason, "copies of a journal are in conflict; run `argosy events verify`");
            self.node.journal.record(Event::AuditConflict {
                journal: journal.to_string(),
                source: source.to_owned(),
                reason,
            });
        }
    }

    pub(super) fn has_conflict(&self, journal: &JournalId) -> bool {
        self.state.lock().conflicts.keys().any(|(other, _)| other == journal)
    }

    /// Blocks.
    pub(super) fn disk_space(&self) -> io::Result<DiskSpace> {
        let disk = rustix::fs::statvfs(&self.audit_dir)?;
        let total = disk.f_blocks.saturating_mul(disk.f_frsize);
        Ok(DiskSpace {
            total,
            free: disk.f_bavail.saturating_mul(disk.f_frsize),
            headroom: DISK_HEADROOM_BYTES.min(total / 4),
        })
    }

    /// Returns the problems of the audit log, which `argosy status` shows.
    pub fn problems(&self) -> Vec<String> {
        let state = self.state.lock();
        let conflicts = state
            .conflicts
            .iter()
            .map(|((journal, source), Conflict { reason, .. })| {
                format!(
                    "audit log: the copy of {journal} on {source} is in conflict: {reason}; run `argosy events verify`"
                )
            });
        let failure = state.write_failure.iter();
        let failure = failure.map(|failure| format!("audit log: replication is paused: {failure}"));
        let warnings = self
            .node
            .journal
            .warnings()
            .into_iter()
            .map(|text| format!("audit log: {text}"));
        conflicts.chain(failure).chain(warnings).collect()
    }

    fn missing_events(&self) -> Vec<MissingEvents> {
        let own = self.inventory();
        let state = self.state.lock();

        let mut missing = BTreeMap::new();
        for peer in state.peers.values() {
            let reason = match peer.is_reachable {
                Some(true) if peer.current_at.is_some() && peer.lag_start.elapsed() < MAX_COMPLETE_LAG => continue,
                Some(false) => "the node is unreachable",
                Some(true) | None => "replication is behind; run `argosy events status`",
            };
            missing.insert(peer.name.as_str(), (peer.current_at, reason));
        }

        let inventories = || state.peers.values().filter_map(|peer| peer.inventory.as_ref());
        let reachable = state.peers.values().filter(|peer| peer.is_reachable == Some(true));
        for (journal, copy) in reachable
            .flat_map(|peer| &peer.inventory)
            .flat_map(|other| &other.copies)
        {
            let end = own.end(journal).max(state.committed.get(journal).expired);
            if copy.head.sequence > end && inventories().all(|other| other.local != *journal) {
                let reason = "an earlier journal of the node has not been copied completely";
                missing.entry(journal.node()).or_insert((None, reason));
            }
        }

        let describe = |(node, (since, reason)): (&str, (_, &str))| MissingEvents {
            node: node.to_owned(),
            since,
            reason: reason.to_owned(),
        };
        missing.into_iter().map(describe).collect()
    }

    fn report_metrics(&self, samples: &mut Samples) {
        let bytes: u64 = self.store.journals().iter().map(|journal| journal.bytes).sum();
        samples.gauge(
            "argosy_audit_journal_bytes",
            "Size of this node's journal and of its replicas of the other journals.",
            &[],
            bytes as f64,
        );
        let state = self.state.lock();
        samples.gauge(
            "argosy_audit_conflicts",
            "Copies of journals that contradict this node's copy or a checkpoint.",
            &[],
            state.conflicts.len() as f64,
        );
        for peer in state.peers.values() {
            samples.gauge(
                "argosy_audit_replication_lag_seconds",
                "Time since this node last confirmed that it has all events of the member. Up to a second when idle.",
                &[("peer", &peer.name)],
                peer.lag_start.elapsed().as_secs_f64(),
            );
        }
    }
}

/// Passes `replication` to `work`, which reads or writes its files.
pub(super) async fn on_disk<T: Send + 'static>(
    replication: &Arc<Replication>,
    work: impl FnOnce(&Replication) -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let replication = replication.clone();
    blocking(move || work(&replication)).await?
}
