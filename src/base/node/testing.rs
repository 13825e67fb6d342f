//! An in-process fake cluster for tests. It runs a real state machine, and its members can be made unreachable.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use argosy_cluster::{
    Applied, ApplyContext, ClusterStatus, Committed, IssuedJoinToken, Member, NodeError, NodeId, PeerError,
    PeerService, ProposeError, ReadError, RequestId, Row, RowQuery, StateMachine,
};
use argosy_events::Journal;
use argosy_events::metrics::Metrics;
use argosy_model::catalog::{
    Command, EncodedCommand, JobId, OperationalOp, Outcome, View, ViewSource, feature_level, history,
};
use argosy_model::clock::Clock;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use zeroize::Zeroizing;

use crate::jobs::Lease;
use crate::jobs::batch::Batcher;
use crate::peers::PeerRouter;
use crate::{ClusterHandle, NodeHandle};

/// The body hash and result of a request, stored for deduplication.
type RecordedRequest = (Option<[u8; 32]>, Committed<Outcome>);

/// Assigns `job` to `node`, as the leader would, and returns its lease.
pub async fn lease(node: &NodeHandle, job: JobId) -> Lease {
    let assign = OperationalOp::Assign {
        token: node.view().operational.leases.get(&job).map(|lease| lease.token),
        job: job.clone(),
        node: Some(node.id()),
    };
    let token = node.commit_operations(vec![assign], Duration::ZERO).await.unwrap();
    let batcher = Batcher::spawn(node.clone());
    Lease::acquire(node, &batcher, &job, token).await.unwrap()
}

/// The state machine of a [`FakeCluster`], as a trait object.
trait State: Send {
    fn apply(&mut self, context: ApplyContext, command: &Command) -> Applied<Outcome>;
    fn view(&self, revision: u64) -> Arc<View>;
}

impl<M> State for M
where
    M: StateMachine<Command = EncodedCommand, Outcome = Outcome, View = View>,
{
    fn apply(&mut self, context: ApplyContext, command: &Command) -> Applied<Outcome> {
        // As in a real cluster, what is applied is decoded from the log.
        let command = M::decode_command(&M::encode_command(&command.clone().encode())).unwrap();
        StateMachine::apply(self, context, &command)
    }

    fn view(&self, revision: u64) -> Arc<View> {
        Arc::new(StateMachine::view(self, revision))
    }
}

/// The state machine, unless the test makes the views, and the last applied revision.
type SharedState = Arc<Mutex<(Option<Box<dyn State>>, u64)>>;

/// A fake cluster that applies proposals immediately and can inject faults.
pub struct FakeCluster {
    state: SharedState,
    requests: Mutex<HashMap<RequestId, RecordedRequest>>,
    /// If false, every proposal and linearizable read fails.
    pub quorum: AtomicBool,
    /// If true, proposals are applied but their outcome is reported as unknown.
    pub lose_outcomes: AtomicBool,
    /// If true, the next removal of a node loses the quorum.
    pub lose_quorum_on_removal: AtomicBool,
    /// If true, the removal of a node takes effect but reports an error.
    pub interrupt_removal: AtomicBool,
    /// While a test holds this lock, a removal takes effect but does not return.
    pub removal_gate: tokio::sync::Mutex<()>,
    /// ID of the current data key. Removing a node increments it.
    pub data_key: AtomicU32,
    /// ID of the oldest data key that can still unseal secrets.
    pub oldest_data_key: AtomicU32,
    /// The feature level that all members support.
    pub feature_level: AtomicU32,
    /// Request handlers of the reachable members.
    pub peers: Mutex<BTreeMap<NodeId, Arc<PeerRouter>>>,
    /// The members, including this node.
    pub members: Mutex<BTreeMap<NodeId, Member>>,
    revisions: tokio::sync::watch::Sender<u64>,
    /// The stored rows, including those of the history.
    pub rows: Mutex<BTreeMap<Vec<u8>, Vec<u8>>>,
    /// History rows up to this revision are pruned after each read.
    pub prune_history_up_to: AtomicU64,
    /// The time since the last contact with a leader.
    pub leader_contact_age: Mutex<Duration>,
    /// A committed command that this node applies only at its next linearizable read or proposal.
    pub unapplied: Mutex<Option<Command>>,
    /// The number of linearizable reads so far.
    pub reads: AtomicU32,
    /// The number of proposals so far.
    pub proposals: AtomicU32,
    /// How many of the next reads and proposals time out.
    pub timeouts: AtomicU32,
    /// Replaces the view of the catalog.
    views: Option<ViewSource>,
}

impl FakeCluster {
    /// Creates a cluster that runs `catalog`, in which node-1 leads and node-2 is unreachable.
    pub fn new(catalog: impl StateMachine<Command = EncodedCommand, Outcome = Outcome, View = View>) -> Arc<Self> {
        Self::build(Arc::new(Mutex::new((Some(Box::new(catalog)), 0))), None)
    }

    /// Creates a cluster whose views the test makes. It has no quorum, so it accepts no change.
    pub fn with_views(views: ViewSource) -> Arc<Self> {
        Self::build(SharedState::default(), Some(views))
    }

    /// Returns the same cluster as another node sees it, with faults and peers of its own. It also takes itself for node-1.
    pub fn for_another_node(&self) -> Arc<Self> {
        Self::build(self.state.clone(), self.views.clone())
    }

    /// Returns a handle of node-1, whose journal only counts events.
    pub fn handle(self: &Arc<Self>, clock: Clock) -> NodeHandle {
        NodeHandle {
            name: "node-1".to_owned(),
            clock,
            journal: Journal::default(),
            metrics: Metrics::default(),
            cluster: self.clone(),
        }
    }

    fn build(state: SharedState, views: Option<ViewSource>) -> Arc<Self> {
        let member = |name: &str| Member {
            name: name.to_owned(),
            peer_address: std::net::SocketAddr::from(([127, 0, 0, 1], 7400)).into(),
            fingerprint: [0xab; 32],
            voter: true,
            permanent_learner: false,
        };
        Arc::new(Self {
            state,
            requests: Mutex::default(),
            quorum: AtomicBool::new(views.is_none()),
            views,
            unapplied: Mutex::default(),
            reads: 0.into(),
            proposals: 0.into(),
            timeouts: 0.into(),
            leader_contact_age: Mutex::default(),
            lose_outcomes: AtomicBool::new(false),
            lose_quorum_on_removal: AtomicBool::new(false),
            interrupt_removal: AtomicBool::new(false),
            removal_gate: tokio::sync::Mutex::default(),
            data_key: 1.into(),
            oldest_data_key: 1.into(),
            feature_level: feature_level::NEWEST.into(),
            peers: Mutex::default(),
            revisions: tokio::sync::watch::Sender::new(0),
            rows: Mutex::default(),
            prune_history_up_to: 0.into(),
            members: Mutex::new(BTreeMap::from([
                (NodeId(1), member("node-1")),
                (NodeId(2), member("node-2")),
            ])),
        })
    }

    fn catch_up(&self) {
        let unapplied = self.unapplied.lock().take();
        if let Some(command) = unapplied {
            self.propose_now(RequestId([0xff; 16]), None, &command).unwrap();
        }
    }

    /// Waits for `deadline` and returns `true` if this call is to time out.
    async fn times_out(&self, deadline: Duration) -> bool {
        if self.timeouts.load(Ordering::SeqCst) == 0 {
            return false;
        }
        self.timeouts.fetch_sub(1, Ordering::SeqCst);
        tokio::time::sleep(deadline).await;
        true
    }

    fn propose_now(
        &self,
        request: RequestId,
        body_hash: Option<[u8; 32]>,
        command: &Command,
    ) -> Result<Committed<Outcome>, ProposeError> {
        if !self.quorum.load(Ordering::SeqCst) {
            return Err(ProposeError::Unavailable {
                reason: "no quorum: 1 of 2 voters is reachable".to_owned(),
            });
        }
        if let Some((recorded_hash, committed)) = self.requests.lock().get(&request) {
            return if *recorded_hash == body_hash {
                Ok(committed.clone())
            } else {
                Err(ProposeError::RequestReused { request })
            };
        }
        let mut state = self.state.lock();
        state.1 += 1;
        let revision = state.1;
        let context = ApplyContext {
            revision,
            feature_level: self.feature_level.load(Ordering::SeqCst),
        };
        let Applied { outcome, changes } = state.0.as_mut().unwrap().apply(context, command);
        let mut rows = self.rows.lock();
        for change in changes {
            match change.value {
                Some(value) => rows.insert(change.key, value.to_vec()),
                None => rows.remove(&change.key),
            };
        }
        drop(rows);
        drop(state);
        self.revisions.send_replace(revision);
        let committed = Committed { revision, outcome };
        self.requests.lock().insert(request, (body_hash, committed.clone()));
        if self.lose_outcomes.load(Ordering::SeqCst) {
            let reason = "lost the connection to the leader".to_owned();
            return Err(ProposeError::OutcomeUnknown { request, reason });
        }
        Ok(committed)
    }
}

impl ClusterHandle for FakeCluster {
    fn propose_request(
        &self,
        request: RequestId,
        body_hash: Option<[u8; 32]>,
        command: Command,
        deadline: Duration,
    ) -> BoxFuture<'_, Result<Committed<Outcome>, ProposeError>> {
        self.proposals.fetch_add(1, Ordering::SeqCst);
        self.catch_up();
        Box::pin(async move {
            if self.times_out(deadline).await {
                let reason = "timed out waiting for the commit".to_owned();
                return Err(ProposeError::OutcomeUnknown { request, reason });
            }
            self.propose_now(request, body_hash, &command)
        })
    }

    fn certificates(&self) -> argosy_cluster::ClusterCertificates {
        argosy_cluster::ClusterCertificates {
            generation: 1,
            ca: vec![1],
            node: vec![2],
            previous: None,
        }
    }

    fn rotate_ca(&self, _overlap: Duration) -> BoxFuture<'_, Result<Vec<String>, argosy_cluster::CaError>> {
        Box::pin(async { Ok(vec!["node-2".to_owned()]) })
    }

    fn retire_previous_ca(&self) -> BoxFuture<'_, Result<Vec<String>, argosy_cluster::CaError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn rotate_node_key(&self, _node: NodeId) -> BoxFuture<'_, Result<[u8; 32], NodeError>> {
        Box::pin(async { Ok([0xcd; 32]) })
    }

    fn derive(&self, _context: &[u8]) -> Option<Zeroizing<[u8; 32]>> {
        Some(Zeroizing::new([7; 32]))
    }

    fn leader_contact_age(&self) -> Duration {
        *self.leader_contact_age.lock()
    }

    fn view(&self) -> Arc<View> {
        if let Some(views) = &self.views {
            return views();
        }
        let state = self.state.lock();
        state.0.as_ref().unwrap().view(state.1)
    }

    fn revisions(&self) -> tokio::sync::watch::Receiver<u64> {
        self.revisions.subscribe()
    }

    fn rows(&self, query: RowQuery) -> BoxFuture<'_, Result<Vec<Row>, ReadError>> {
        Box::pin(async move {
            let mut rows = self.rows.lock();
            let with_prefix = rows.iter().filter(|(key, _)| key.starts_with(&query.prefix));
            let row = |(key, value): (&Vec<u8>, &Vec<u8>)| Row {
                key: key.clone(),
                value: value.clone(),
            };
            let from = query.from.as_ref();
            let found: Vec<Row> = if query.reverse {
                with_prefix
                    .rev()
                    .filter(|(key, _)| from.is_none_or(|from| *key <= from))
                    .take(query.limit)
                    .map(row)
                    .collect()
            } else {
                with_prefix
                    .filter(|(key, _)| from.is_none_or(|from| *key >= from))
                    .take(query.limit)
                    .map(row)
                    .collect()
            };
            let pruned_up_to = self.prune_history_up_to.load(Ordering::SeqCst);
            rows.retain(|key, _| history::parse_row_key(key).is_none_or(|(revision, _)| revision > pruned_up_to));
            Ok(found)
        })
    }

    fn linearize(&self, deadline: Duration) -> BoxFuture<'_, Result<u64, ReadError>> {
        self.reads.fetch_add(1, Ordering::SeqCst);
        self.catch_up();
        Box::pin(async move {
            if !self.times_out(deadline).await && self.quorum.load(Ordering::SeqCst) {
                Ok(self.state.lock().1)
            } else {
                let reason = "no leader is known".to_owned();
                Err(ReadError { reason })
            }
        })
    }

    fn applied(&self, revision: u64, _deadline: Duration) -> BoxFuture<'_, Result<(), ReadError>> {
        Box::pin(async move {
            let applied = self.state.lock().1;
            if applied >= revision {
                Ok(())
            } else {
                let reason = format!("this node has only applied revision {applied}");
                Err(ReadError { reason })
            }
        })
    }

    fn backup(
        &self,
        _: argosy_cluster::Passphrase,
        _: i64,
        _: Vec<argosy_cluster::Attachment>,
    ) -> BoxFuture<'_, Result<argosy_cluster::Backup, argosy_cluster::BackupError>> {
        Box::pin(async { Err(argosy_cluster::BackupError::Busy) })
    }

    fn status(&self) -> ClusterStatus {
        let revision = self.state.lock().1;
        let quorum = self.quorum.load(Ordering::SeqCst);
        ClusterStatus {
            cluster: "c".repeat(32),
            node: NodeId(1),
            role: "leader",
            leader: quorum.then_some(NodeId(1)),
            term: 1,
            committed: revision,
            applied: revision,
            last_log: revision,
            quorum,
            replicated: BTreeMap::new(),
            members: self.members.lock().clone(),
            peers: BTreeMap::new(),
            feature_level: self.feature_level.load(Ordering::SeqCst),
            state_hash: String::new(),
            log_fsyncs: 0,
            log_fsync_seconds: 0.0,
            health: Default::default(),
        }
    }

    fn id(&self) -> NodeId {
        NodeId(1)
    }

    fn call(
        &self,
        node: NodeId,
        route: &'static str,
        request: Bytes,
        _deadline: Duration,
    ) -> BoxFuture<'_, Result<Bytes, PeerError>> {
        Box::pin(async move {
            let peer = self.peers.lock().get(&node).cloned();
            match peer {
                None => Err(PeerError::Unreachable("connection refused".to_owned())),
                Some(peer) => peer
                    .call(NodeId(1), route, request)
                    .await
                    .map_err(|error| PeerError::Rejected(error.to_string())),
            }
        })
    }

    fn create_join_token(&self, ttl: Duration) -> BoxFuture<'_, Result<IssuedJoinToken, NodeError>> {
        let id = argosy_util::crypto::random().unwrap();
        let text = format!("argosy-join-{}", ttl.as_secs());
        Box::pin(async move { Ok(IssuedJoinToken { id, text }) })
    }

    fn known_nodes(&self) -> BTreeMap<NodeId, String> {
        let members = self.members.lock();
        let mut known: BTreeMap<_, _> = members.iter().map(|(id, member)| (*id, member.name.clone())).collect();
        known.insert(NodeId(7), "node-7".to_owned());
        known
    }

    fn remove_node(&self, node: NodeId) -> BoxFuture<'_, Result<(), NodeError>> {
        Box::pin(async move {
            if self.interrupt_removal.load(Ordering::SeqCst) {
                self.members.lock().remove(&node);
                return Err(NodeError::new("the connection to the leader was lost"));
            }
            // Node 7 represents a node whose removal was interrupted.
            if self.members.lock().remove(&node).is_none() && node != NodeId(7) {
                return Err(NodeError::new(format!("node {node} is not a member")));
            }
            if self.lose_quorum_on_removal.load(Ordering::SeqCst) {
                self.quorum.store(false, Ordering::SeqCst);
            }
            self.data_key.fetch_add(1, Ordering::SeqCst);
            drop(self.removal_gate.lock().await);
            Ok(())
        })
    }

    fn transfer_leadership(&self, _node: Option<NodeId>) -> BoxFuture<'_, Result<(), NodeError>> {
        Box::pin(async move { Err(NodeError::new("node-2 is not up to date")) })
    }

    fn set_voter(&self, node: NodeId, voter: bool) -> BoxFuture<'_, Result<(), NodeError>> {
        if let Some(member) = self.members.lock().get_mut(&node) {
            member.voter = voter;
            member.permanent_learner = !voter;
        }
        Box::pin(async { Ok(()) })
    }

    /// Returns the key ID, the context and the secret, which is XOR-masked so that a search for the plaintext fails.
    fn seal(&self, context: &[u8], secret: &[u8]) -> Result<Vec<u8>, NodeError> {
        let mut sealed = self.data_key.load(Ordering::SeqCst).to_be_bytes().to_vec();
        sealed.extend(context);
        sealed.push(0);
        sealed.extend(secret.iter().map(|byte| byte ^ 0x55));
        Ok(sealed)
    }

    fn unseal<'a>(
        &'a self,
        context: &'a [u8],
        sealed: &'a [u8],
    ) -> BoxFuture<'a, Result<Zeroizing<Vec<u8>>, NodeError>> {
        Box::pin(async move {
            if sealed[..4] < self.oldest_data_key.load(Ordering::SeqCst).to_be_bytes()[..] {
                return Err(NodeError::new("the data key is no longer available"));
            }
            let secret = sealed[4..]
                .strip_prefix(context)
                .ok_or(NodeError::new("context mismatch"))?;
            Ok(Zeroizing::new(secret[1..].iter().map(|byte| byte ^ 0x55).collect()))
        })
    }

    fn feature_level(&self) -> u32 {
        self.status().feature_level
    }

    fn data_key_id(&self) -> u32 {
        self.data_key.load(Ordering::SeqCst)
    }
}
