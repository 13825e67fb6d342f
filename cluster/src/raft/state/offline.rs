//! Changes the stored state of a stopped node without consensus, to start a new epoch.
//!
//! The result is written as a snapshot that is ahead of the whole log. Renaming that file into place is the only step
//! that changes what the node starts from, so an interruption leaves either the old cluster or the new one. Raft
//! discards the log that the snapshot covers at the next start.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::sync::Arc;

use openraft::entry::{EntryPayload, RaftEntry};

use super::applied_store::StateSnapshot;
use super::cluster;
use super::replica::{Replica, on_disk, range};
use super::rows::{ClusterRows, MACHINE};
use crate::envelope::{AppCommand, ApplyResult, Blob, Envelope, VoteV1};
use crate::limits::MAX_APPEND_BYTES;
use crate::raft::log::DiskLog;
use crate::raft::types::{LeaderId, LogEntry, LogId, Membership, NodeRecord};
use crate::raft::{AppliedStore, SnapshotStore};
use crate::store::{Storage, format};
use crate::{CodecError, NodeId, RequestId, StateMachine};

/// The state of a stopped node.
pub struct OfflineState<M: StateMachine> {
    node: NodeId,
    replica: Replica<M>,
    log: DiskLog,
    applied: Arc<dyn AppliedStore>,
    snapshots: Arc<dyn SnapshotStore>,
    /// Set while the applied store holds only what is known to be committed. Otherwise it is not marked as cleanly
    /// closed, so the next start rebuilds it.
    is_committed: bool,
}

fn decode_error(error: CodecError) -> io::Error {
    io::Error::other(error)
}

impl<M: StateMachine> OfflineState<M> {
    /// Loads the state of `node` and applies all remaining entries of its log. Any of them may have been acknowledged,
    /// even if this node never learned that it was committed.
    pub fn open(node: NodeId, storage: Storage) -> io::Result<Self> {
        let recovered = storage.state.recovered;
        let mut state = Self {
            node,
            replica: Replica::restore(&recovered.head, recovered.rows).map_err(decode_error)?,
            log: storage.log,
            applied: storage.state.applied,
            snapshots: storage.state.snapshots,
            is_committed: true,
        };
        loop {
            let last = state.replica.position().0;
            let entries = state
                .log
                .entries(last.map_or(0, |last| last.index + 1).., MAX_APPEND_BYTES)?;
            // Entries from an older term are the remains of a log that a snapshot has replaced.
            if entries.first().map(|entry| entry.log_id) <= last {
                return Ok(state);
            }
            for entry in &entries {
                state.apply_entry(entry)?;
            }
        }
    }

    /// Replaces the state with the snapshot in `input`.
    pub fn load(&mut self, input: impl Read) -> io::Result<()> {
        self.is_committed = false;
        let mut replacement = self.applied.start_replacement()?;
        let (head, rows) = format::read(input, on_disk::<M>, |key, value| replacement.put(key, value))?;
        self.replica = Replica::restore(&head, rows).map_err(decode_error)?;
        replacement.finish()
    }

    /// Returns a view of the snapshot in `input`, without storing it.
    pub fn read_view(input: impl Read) -> io::Result<M::View> {
        let (head, rows) = format::read(input, on_disk::<M>, |_, _| Ok(()))?;
        Ok(Replica::<M>::restore(&head, rows).map_err(decode_error)?.view())
    }

    /// Returns a view of the state.
    pub fn view(&self) -> M::View {
        self.replica.view()
    }

    /// Returns the term and index of the last entry that the state includes.
    pub fn last_log(&self) -> (u64, u64) {
        let last = self.replica.position().0;
        last.map_or((0, 0), |last| (last.leader_id.term, last.index))
    }

    /// Returns the cluster metadata rows.
    pub fn cluster_rows(&self) -> ClusterRows {
        ClusterRows::new(self.replica.rows())
    }

    /// Returns all voters and learners.
    pub fn members(&self) -> BTreeMap<NodeId, NodeRecord> {
        let (_, membership) = self.replica.position();
        let members = membership.membership().nodes();
        members.map(|(id, record)| (NodeId(*id), record.clone())).collect()
    }

    /// Returns whether `nodes` include a majority of every voter set.
    pub fn is_quorum(&self, nodes: &BTreeSet<NodeId>) -> bool {
        let (_, membership) = self.replica.position();
        let mut voter_sets = membership.membership().get_joint_config().iter();
        voter_sets.all(|voters| voters.iter().filter(|id| nodes.contains(&NodeId(**id))).count() > voters.len() / 2)
    }

    /// Returns the value of the state machine's last row whose key starts with `prefix`.
    pub fn last_value(&self, prefix: &[u8]) -> io::Result<Option<Arc<[u8]>>> {
        let rows = self.replica.rows();
        let last = range(&rows, MACHINE)
            .filter(|(key, _)| key[1..].starts_with(prefix))
            .last();
        match last {
            Some((key, _)) if on_disk::<M>(key) => self.applied.value(key),
            last => Ok(last.map(|(_, value)| value.into())),
        }
    }

    /// Applies a command. It is lost unless [`start_epoch`](Self::start_epoch) follows.
    pub fn apply(&mut self, request: RequestId, command: &M::Command) -> io::Result<M::Outcome> {
        let envelope = Envelope::App(AppCommand::new(request, M::encode_command(command).into()));
        let entry = LogEntry::new(self.next_log_id(), EntryPayload::Normal(Blob(envelope.encode())));
        match self.apply_entry(&entry)? {
            ApplyResult::App { outcome, .. } => M::decode_outcome(&outcome.0).map_err(decode_error),
            other => Err(io::Error::other(format!("unexpected result {other:?}"))),
        }
    }

    /// Durably makes this node the only member. `next_node` determines the epoch.
    pub async fn start_epoch(&mut self, record: NodeRecord, next_node: NodeId, data_key_id: u32) -> io::Result<()> {
        let node = self.node.0;
        let log_id = self.next_log_id();
        let name = record.name.clone();
        let membership = Membership::new(vec![BTreeSet::from([node])], BTreeMap::from([(node, record)]));
        let membership = membership.map_err(|error| io::Error::other(error.to_string()))?;
        self.apply_entry(&LogEntry::new(log_id, EntryPayload::Membership(membership)))?;

        let mut changes = Vec::new();
        let mut writer = self.replica.writer(&mut changes);
        cluster::start_epoch(&mut writer, node, &name, next_node.0, data_key_id).map_err(decode_error)?;
        self.applied.apply(changes);

        // Without the snapshot, this vote is only a lost election.
        self.log.save_vote_blocking(VoteV1 {
            term: log_id.leader_id.term,
            node,
            committed: false,
        })?;

        let snapshot = StateSnapshot {
            head: self.replica.head(),
            rows: self.replica.rows(),
            values: self.applied.freeze(),
            on_disk: on_disk::<M>,
        };
        self.snapshots.write(snapshot).await?;

        self.is_committed = true;
        Ok(())
    }

    /// Returns the ID of a new entry, in a term that this node has not seen.
    fn next_log_id(&self) -> LogId {
        let (last_term, last_index) = self.last_log();
        let leader = LeaderId {
            term: last_term.max(self.log.vote_term()) + 1,
            node_id: self.node.0,
        };
        LogId::new(leader, last_index + 1)
    }

    fn apply_entry(&mut self, entry: &LogEntry) -> io::Result<ApplyResult> {
        self.is_committed = false;
        let mut changes = Vec::new();
        let result = self.replica.apply(entry, &mut changes).map_err(decode_error)?;
        self.applied.apply(changes);
        Ok(result)
    }
}

impl<M: StateMachine> Drop for OfflineState<M> {
    fn drop(&mut self) {
        if self.is_committed
            && let Err(error) = self.applied.close(&self.replica.head())
        {
            tracing::warn!(%error, "failed to persist the applied state; it will be rebuilt at the next start");
        }
    }
}
