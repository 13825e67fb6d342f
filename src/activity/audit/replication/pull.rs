//! Requests records from the other members, and detects copies that contradict this node's.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use argosy_cluster::NodeId;
use argosy_events::{AppendError, JournalId, Record};
use argosy_model::catalog::tables::checkpoints::{CommittedJournal, CommittedJournals};
use tokio::task::{AbortHandle, JoinError, JoinSet};

use super::serve::{MAX_PULL_BYTES, PULL_ROUTE, PullRequest};
use super::{Peer, Replication, State, on_disk};
use crate::inventory::Inventory;

/// Interval at which the membership is checked, and a failed request is repeated.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Minimum time between requests to a member unless this node is behind. It limits the number of syncs under load.
const MIN_PULL_INTERVAL: Duration = Duration::from_millis(25);
/// Timeout of one request.
const PULL_TIMEOUT: Duration = Duration::from_secs(5);
/// Size of the first response, and the smallest that is requested.
const MIN_PULL_BYTES: usize = 32 * 1024;
/// Responses shrink if they take longer than this plus a round trip, so that other requests on a slow link do not wait
/// behind them.
const TARGET_PULL_DURATION: Duration = Duration::from_millis(400);
/// Interval at which a member's heads are compared with this node's copies.
const COMPARE_INTERVAL: Duration = Duration::from_secs(1);

impl Replication {
    /// Pulls from every other member. Returns only if one of the tasks has panicked.
    pub async fn run(self: Arc<Self>) -> Result<(), JoinError> {
        let mut tasks = JoinSet::new();
        let mut running = BTreeMap::<NodeId, AbortHandle>::new();

        loop {
            let mut members = self.node.status().members;
            members.remove(&self.node.id());
            for (id, task) in running.extract_if(.., |id, _| !members.contains_key(id)) {
                task.abort();
                let mut state = self.state.lock();
                let name = state.peers.remove(&id).map(|peer| peer.name);
                state.conflicts.retain(|(_, source), _| Some(source) != name.as_ref());
            }

            for (id, member) in members {
                self.state.lock().peers.entry(id).or_insert_with(|| Peer {
                    name: member.name.clone(),
                    inventory: None,
                    is_reachable: None,
                    current_at: None,
                    lag_start: Instant::now(),
                });
                let pull = || self.clone().pull_from(id, member.name);
                running.entry(id).or_insert_with(|| tasks.spawn(pull()));
            }

            if let Some(Err(error)) = tasks.try_join_next()
                && error.is_panic()
            {
                return Err(error);
            }

            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    async fn pull_from(self: Arc<Self>, id: NodeId, name: String) {
        let mut max_bytes = MIN_PULL_BYTES;
        let mut compare_at = Instant::now();
        let mut wait = false;

        loop {
            let started = Instant::now();
            let own = self.inventory();
            let committed = self.node.view().operational.journals.clone();
            let status = self.node.status();
            let round_trip = status
                .peers
                .get(&id)
                .and_then(|link| link.round_trip)
                .unwrap_or_default();
            let is_current = status.quorum && status.applied >= status.committed;

            self.state.lock().committed = committed.clone();
            let after = self.state.lock().wanted_from(id, &own, is_current);
            let request = PullRequest { after, max_bytes, wait };

            let response = self.node.call(id, PULL_ROUTE, &request, PULL_TIMEOUT).await;
            let response = response.map_err(io::Error::other);
            let duration = started.elapsed();
            let received_at = self.node.clock.now();
            let is_full = response.as_ref().is_ok_and(|response| response.len() >= max_bytes);

            let must_compare = response.is_ok() && compare_at <= started;
            if must_compare {
                compare_at = started + COMPARE_INTERVAL;
            }

            let source = name.clone();
            let result = on_disk(&self, move |this| {
                let (inventory, is_stored) = this.receive(&source, &response?, &committed)?;
                if must_compare {
                    this.compare(&source, &inventory, &own)?;
                }
                Ok((inventory, is_stored))
            })
            .await;

            let next = match &result {
                Ok((_, true)) if is_full => started,
                Ok((_, true)) => started + MIN_PULL_INTERVAL,
                Ok((_, false)) => Instant::now() + RETRY_INTERVAL,
                Err(error) => {
                    tracing::debug!(node = name, %error, "failed to replicate journals");
                    Instant::now() + RETRY_INTERVAL
                }
            };

            max_bytes = if result.is_err() {
                MIN_PULL_BYTES
            } else if !is_full {
                max_bytes
            } else if duration < TARGET_PULL_DURATION + round_trip {
                MAX_PULL_BYTES.min(max_bytes * 2)
            } else {
                MIN_PULL_BYTES.max(max_bytes / 2)
            };
            wait = result.is_ok();

            let own = self.inventory();
            if let Some(peer) = self.state.lock().peers.get_mut(&id) {
                peer.is_reachable = Some(result.is_ok());
                if let Ok((inventory, _)) = result {
                    if own.end(&inventory.local) >= inventory.end(&inventory.local) {
                        peer.current_at = Some(received_at);
                        peer.lag_start = Instant::now();
                    }
                    peer.inventory = Some(inventory);
                }
            }

            tokio::time::sleep_until(next.into()).await;
        }
    }

    /// Stores the records of a response from the member `source`. Returns its inventory, and whether all were stored.
    fn receive(&self, source: &str, response: &[u8], committed: &CommittedJournals) -> io::Result<(Inventory, bool)> {
        let mut lines = response.split(|byte| *byte == b'\n');
        let inventory: Inventory = serde_json::from_slice(lines.next().unwrap_or_default())?;
        let records: Result<Vec<_>, _> = lines.map(Record::parse).collect();
        let mut is_stored = true;
        let records = records.map_err(io::Error::other)?;

        for records in records.chunk_by(|first, second| first.journal() == second.journal()) {
            let journal = records[0].journal();
            let result = self.append(&journal, records, &committed.get(&journal));
            is_stored &= result.is_ok();
            match result {
                Ok(()) => {
                    self.state.lock().write_failure = None;
                    self.set_conflict(&journal, source, None);
                }
                Err(error @ (AppendError::Damaged { .. } | AppendError::BrokenChain { .. })) => {
                    self.set_conflict(&journal, source, Some(error.to_string()));
                }
                Err(error) => {
                    if self.state.lock().write_failure.replace(error.to_string()).is_none() {
                        tracing::error!(%journal, %error, "replication of the audit log is paused");
                    }
                }
            }
        }

        Ok((inventory, is_stored))
    }

    fn append(&self, journal: &JournalId, records: &[Record], committed: &CommittedJournal) -> Result<(), AppendError> {
        let disk = self.disk_space()?;
        if disk.free < disk.headroom / 2 {
            return Err(io::Error::other("the data directory is low on space").into());
        }
        for checkpoint in &committed.checkpoints {
            if let Ok(index) = records.binary_search_by_key(&checkpoint.sequence, Record::sequence)
                && records[index].hash().0 != checkpoint.hash
            {
                let id = records[index].id().to_owned();
                return Err(AppendError::Damaged { id });
            }
        }
        let end = self.store.extent(journal).map_or(0, |copy| copy.head.sequence);
        let start = records.first().map_or(0, |record| record.sequence().saturating_sub(1));
        if end < start && start <= committed.expired {
            self.store.append_replica_after_gap(journal, records)
        } else {
            self.store.append_replica(journal, records)
        }
    }

    /// Compares the heads of the member `source` with this node's copies. `before` predates the member's inventory.
    ///
    /// A replica that is longer than this node's is checked when its records are appended.
    fn compare(&self, source: &str, theirs: &Inventory, before: &Inventory) -> io::Result<()> {
        let own = self.inventory();
        for journal in own.copies.keys() {
            let head = theirs.copies.get(journal).map(|copy| copy.head).unwrap_or_default();
            let end = head.sequence;
            let own_end = own.end(journal);
            let reason = if *journal == theirs.local && end < before.end(journal) {
                Some(format!("its writer is at record {end}, but had reached {own_end}"))
            } else if *journal == own.local && end > own_end {
                Some(format!("it reaches record {end}, but its writer is at {own_end}"))
            } else if end > own_end {
                continue;
            } else {
                let differs = self.contradicts(journal, head)?;
                differs.then(|| format!("record {end} has a different hash on {}", own.local.node()))
            };
            self.set_conflict(journal, source, reason);
        }
        Ok(())
    }
}

impl State {
    /// Returns the journals for which `node` is the best source, each with the sequence number after which to start.
    ///
    /// `is_current` states that the committed state is up to date.
    fn wanted_from(&self, node: NodeId, own: &Inventory, is_current: bool) -> BTreeMap<JournalId, u64> {
        let reachable = self.peers.iter().filter(|(_, peer)| peer.is_reachable == Some(true));
        let sources: Vec<_> = reachable
            .filter_map(|(id, peer)| Some((*id, &peer.name, peer.inventory.as_ref()?)))
            .collect();
        // A copy that lacks its beginning is the last resort, because records cannot be inserted later.
        let accepts_partial = is_current && self.peers.values().all(|peer| peer.is_reachable.is_some());

        let journals: BTreeSet<_> = sources.iter().flat_map(|(.., other)| other.copies.keys()).collect();
        let mut wanted = BTreeMap::new();
        for journal in journals.into_iter().filter(|journal| **journal != own.local) {
            let expired = self.committed.get(journal).expired;
            let after = own.copies.get(journal).map_or(expired, |copy| copy.head.sequence);

            let ranks = sources.iter().filter_map(|(id, name, other)| {
                let copy = other.copies.get(journal)?;
                let conflict = self.conflicts.get(&(journal.clone(), (*name).clone()));
                let is_usable =
                    conflict.is_none_or(|conflict| copy.head.sequence > after && conflict.retry_at <= Instant::now());
                let is_whole = copy.first.saturating_sub(1) <= after.max(expired);
                let rank = (is_whole, other.local == *journal, copy.head.sequence, Reverse(*id));
                (is_usable && (is_whole || accepts_partial)).then_some(rank)
            });

            if ranks.max().is_some_and(|(.., best)| best.0 == node) {
                wanted.insert(journal.clone(), after);
            }
        }

        wanted
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::inventory::Extent;

    fn journal(node: u64) -> JournalId {
        format!("n{node}-0123456789ab").parse().unwrap()
    }

    /// Returns the inventory of a node that has the records `first` to `last` of the journal of node 1.
    fn inventory(node: u64, range: Option<(u64, u64)>) -> Inventory {
        let copy = range.map(|(first, last)| {
            let mut extent = Extent {
                first,
                ..Extent::default()
            };
            extent.head.sequence = last;
            (journal(1), extent)
        });
        Inventory {
            local: journal(node),
            copies: copy.into_iter().collect(),
            problems: Vec::new(),
        }
    }

    #[test]
    fn each_journal_has_one_source() {
        // The copies on the nodes 1 to 3, an unreachable node, this node's copy, the last expired record, and the
        // expected source and position.
        let cases = [
            ([(1, 9), (1, 9), (1, 10)], 0, Some((1, 5)), 0, (1, 5)),
            ([(1, 9), (1, 7), (1, 8)], 1, Some((1, 5)), 0, (3, 5)),
            ([(1, 9), (1, 8), (1, 8)], 1, Some((1, 5)), 0, (2, 5)),
            ([(4, 9), (1, 8), (4, 9)], 0, None, 0, (2, 0)),
            ([(4, 9), (1, 8), (4, 9)], 0, None, 3, (1, 3)),
            ([(4, 9), (4, 8), (4, 9)], 0, None, 0, (1, 0)),
        ];
        for (case, (copies, unreachable, own, expired, expected)) in cases.into_iter().enumerate() {
            let mut state = State::default();
            for (node, copy) in (1..).zip(copies) {
                let peer = Peer {
                    name: format!("n{node}"),
                    inventory: Some(inventory(node, Some(copy))),
                    is_reachable: Some(node != unreachable),
                    current_at: None,
                    lag_start: Instant::now(),
                };
                state.peers.insert(NodeId(node), peer);
            }
            let checkpoints = Vec::new();
            state
                .committed
                .0
                .put(journal(1).to_string(), CommittedJournal { expired, checkpoints });
            let wanted = (1..=3).filter_map(|node| {
                let wanted = state.wanted_from(NodeId(node), &inventory(4, own), true);
                Some((node, *wanted.get(&journal(1))?))
            });
            assert_eq!(wanted.collect::<Vec<_>>(), [expected], "case {case}");
        }
    }
}
