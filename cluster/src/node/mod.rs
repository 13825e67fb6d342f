//! The running node and [`Cluster`], the application's handle to it.
//!
//! Consensus is implemented in `raft`, networking in `transport` and secrets in `identity`.

mod address;
mod admission;
pub(crate) mod backup;
mod cluster_ca;
mod find_leader;
mod forward;
mod forward_batch;
mod join;
mod keys;
mod leader_contact;
mod lifecycle;
pub(crate) mod limits;
mod membership;
mod messages;
mod node_key;
mod orphans;
mod peer_log;
mod raft_transport;
mod read;
mod read_rounds;
pub(crate) mod recovery;
mod replication;
mod rows;
mod serve;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub use self::cluster_ca::{CaError, ClusterCertificates};
use crate::NodeId;
use crate::error::NodeError;
use crate::identity::Passphrase;
use crate::{Committed, PeerAddress, ProposeError, ReadError, RequestId, StateMachine};

/// A node in the cluster membership.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Name chosen by the administrator, unique within the cluster.
    pub name: String,
    /// Address at which other nodes reach this member (TCP, mutual TLS).
    pub peer_address: PeerAddress,
    /// SHA-256 of the member's public key (SubjectPublicKeyInfo). A peer that presents a different key is rejected.
    pub fingerprint: [u8; 32],
    /// Set if the member is a voter in every voter set of the committed membership. Any majority of these members is a
    /// quorum. Unset for learners and for members whose role is being changed.
    pub voter: bool,
    /// Set if the member is a learner that is not promoted automatically.
    pub permanent_learner: bool,
}

/// Options for starting a node whose data directory was created by [`Cluster::init`] or [`Cluster::join`].
#[derive(Debug, Clone)]
pub struct StartOptions {
    /// Cluster subdirectory of the data directory, containing the identity, log, state and snapshots.
    pub dir: PathBuf,
    /// Address to listen on for connections from other nodes.
    pub peer_listen: SocketAddr,
    /// Address at which other nodes reach this one. If the membership has another, the node has that changed.
    pub peer_address: Option<PeerAddress>,
    /// Heartbeat interval. The leader lease is ten times as long. Defaults to
    /// [`limits::HEARTBEAT_INTERVAL`](crate::limits::HEARTBEAT_INTERVAL).
    pub heartbeat: Duration,
    /// Number of log entries between snapshots. A large state uses a multiple of this. Defaults to 5,000.
    pub snapshot_interval: u64,
    /// Passphrase of the key file, if it is sealed.
    pub passphrase: Option<Passphrase>,
    /// Set if empty nodes may join with a bootstrap secret.
    pub admission: Option<crate::Admission>,
}

impl StartOptions {
    /// Creates default options for the given directory and listen address.
    pub fn new(dir: PathBuf, peer_listen: SocketAddr) -> Self {
        Self {
            dir,
            peer_listen,
            peer_address: None,
            heartbeat: crate::limits::HEARTBEAT_INTERVAL,
            snapshot_interval: 5_000,
            passphrase: None,
            admission: None,
        }
    }
}

/// An application's error from a [`PeerService`]. Its message is sent to the calling node.
pub type PeerServiceError = Box<dyn std::error::Error + Send + Sync>;

/// Handles application RPCs from other nodes that bypass the log, such as queries for sessions and enforced revisions.
pub trait PeerService: Send + Sync + 'static {
    /// Handles `request` on `route` from member `from`. An error message is returned to the caller.
    fn call<'a>(
        &'a self,
        from: NodeId,
        route: &'a str,
        request: Bytes,
    ) -> Pin<Box<dyn Future<Output = Result<Bytes, PeerServiceError>> + Send + 'a>>;

    /// Returns `true` if requests on `route` may block waiting for an event. Such requests have a separate concurrency
    /// limit, so they never delay others.
    fn may_wait(&self, _route: &str) -> bool {
        false
    }

    /// Returns `true` while this node should lead only if no other voter can. It still votes. Must not block.
    fn is_drained(&self) -> bool {
        false
    }

    /// Called when this node rejects a join request, before the response is sent.
    fn on_join_rejected(&self, _rejected: RejectedJoin) {}
}

/// A rejected join request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RejectedJoin {
    /// Source address of the request.
    pub from: SocketAddr,
    /// Requested node name. Empty if the request could not be decoded.
    pub name: String,
    /// Reason for the rejection.
    pub reason: String,
}

/// A failed call to another node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The connection failed or timed out.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// The peer returned an error.
    #[error("rejected: {0}")]
    Rejected(String),
}

/// A row as written by the state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// Row key.
    pub key: Vec<u8>,
    /// Row value.
    pub value: Vec<u8>,
}

/// Selects the rows to read.
#[derive(Debug, Clone, Default)]
pub struct RowQuery {
    /// Key prefix that all returned rows must have.
    pub prefix: Vec<u8>,
    /// Key to start at, inclusive. `None` starts at the first row, or at the last row if `reverse` is set.
    pub from: Option<Vec<u8>>,
    /// Maximum number of rows, capped at [`limits::MAX_READ_ROWS`](crate::limits::MAX_READ_ROWS).
    pub limit: usize,
    /// Returns rows in descending key order.
    pub reverse: bool,
}

/// Current Raft status as seen by this node.
#[derive(Debug, Clone, Serialize)]
pub struct ClusterStatus {
    /// Cluster ID generated by `init`: 128 bits in hexadecimal.
    pub cluster: String,
    /// ID of this node.
    pub node: NodeId,
    /// `leader`, `follower`, `candidate`, `learner` or `stopped`.
    pub role: &'static str,
    /// Current leader. `None` once this node has had no contact with a leader that has a quorum for an election timeout.
    pub leader: Option<NodeId>,
    /// Current Raft term.
    pub term: u64,
    /// Highest log index known to be committed.
    pub committed: u64,
    /// Highest log index applied on this node.
    pub applied: u64,
    /// Highest index in this node's log.
    pub last_log: u64,
    /// Set if the leader has heard from a quorum within one election timeout. Followers learn this from its heartbeats.
    pub quorum: bool,
    /// Highest log index replicated to each member. Available only on the leader.
    pub replicated: BTreeMap<NodeId, u64>,
    /// All members.
    pub members: BTreeMap<NodeId, Member>,
    /// This node's link to each other member. A member is missing until its first probe has ended.
    pub peers: BTreeMap<NodeId, crate::PeerLink>,
    /// Active feature level.
    pub feature_level: u32,
    /// State hash at `applied`, in hexadecimal.
    pub state_hash: String,
    /// Total number of log fsyncs.
    pub log_fsyncs: u64,
    /// Total time spent in log fsyncs, in seconds.
    pub log_fsync_seconds: f64,
    /// Health of this node.
    pub health: NodeHealth,
}

impl ClusterStatus {
    /// Returns the number of voters.
    pub fn voters(&self) -> usize {
        self.members.values().filter(|member| member.voter).count()
    }

    /// Returns how many of the reachable voters can fail without losing the quorum.
    pub fn failure_tolerance(&self, is_reachable: impl Fn(NodeId) -> bool) -> usize {
        let reachable = self
            .members
            .iter()
            .filter(|(id, member)| member.voter && is_reachable(**id));
        reachable.count().saturating_sub(self.voters() / 2 + 1)
    }
}

/// Conditions of a node that matter to an operator or a load balancer.
#[derive(Debug, Clone, Default, Serialize)]
pub struct NodeHealth {
    /// Reason why this node must not receive clients, if any: its state has diverged from the majority or is being
    /// repaired, or a peer has started a new epoch without it.
    pub not_ready: Option<String>,
    /// Set if the nodes' states have diverged and no majority agrees. Changes are rejected until an operator
    /// intervenes.
    pub no_majority: bool,
    /// Set if the data directory of this node is nearly full.
    pub low_space: bool,
    /// Time since the last contact with a leader that had a quorum, in seconds.
    pub leader_last_contact_seconds: f64,
}

/// Handle to a running node of a cluster that replicates `M`.
///
/// Clones refer to the same node. Dropping the last one stops the node abruptly unless [`stop`](Self::stop) was called
/// first.
pub struct Cluster<M: StateMachine> {
    running: Arc<lifecycle::RunningNode<M>>,
}

impl<M: StateMachine> Clone for Cluster<M> {
    fn clone(&self) -> Self {
        Self {
            running: self.running.clone(),
        }
    }
}

/// Options for [`Cluster::init`].
#[derive(Debug, Clone)]
pub struct InitOptions {
    /// Cluster subdirectory of the data directory. Must be missing or empty.
    pub dir: PathBuf,
    /// Name of this node.
    pub name: String,
    /// Address at which other nodes will reach this node.
    pub peer_address: PeerAddress,
    /// Passphrase to seal the key file with. If `None`, the file is stored unencrypted.
    pub passphrase: Option<Passphrase>,
}

/// Options for [`Cluster::join`].
#[derive(Debug, Clone)]
pub struct JoinOptions {
    /// Cluster subdirectory of the data directory. Must be missing or empty.
    pub dir: PathBuf,
    /// Name of this node.
    pub name: String,
    /// Address at which other nodes will reach this node.
    pub peer_address: PeerAddress,
    /// Token printed by `node join-token create`. Contains the cluster ID, CA fingerprint, addresses and a single-use
    /// secret.
    pub token: String,
    /// Keeps the node a learner until it is [promoted](Cluster::set_voter).
    pub learner: bool,
    /// Passphrase to seal the key file with. If `None`, the file is stored unencrypted.
    pub passphrase: Option<Passphrase>,
}

/// A new join token. It does not implement `Debug`, because it contains a secret.
pub struct IssuedJoinToken {
    /// Public ID, by which [`StateMachine::redeem_join_token`] recognizes the token.
    pub id: [u8; 16],
    /// The token for [`JoinOptions::token`].
    pub text: String,
}

impl<M: StateMachine> Cluster<M> {
    /// Initializes the data directory of a new cluster's first node with a CA, a certificate and a data key.
    ///
    /// Does not start the node. The first start creates the log with this node as the only voter.
    pub fn init(options: &InitOptions) -> Result<(), NodeError> {
        lifecycle::init(options)
    }

    /// Joins an existing cluster and initializes the data directory.
    ///
    /// Generates the private key locally and requests a certificate and node ID from a member listed in the token,
    /// which also pins the CA. The node joins as a learner and becomes a voter once it has been started with
    /// [`start`](Self::start) and has caught up, unless [`JoinOptions::learner`] is set.
    pub async fn join(options: &JoinOptions) -> Result<NodeId, NodeError> {
        join::join(options).await
    }

    /// Reseals the key file of a stopped node with a new passphrase, or stores it unencrypted if `new` is `None`. The
    /// file is replaced atomically.
    pub fn reseal(dir: &Path, current: Option<&Passphrase>, new: Option<&Passphrase>) -> Result<(), NodeError> {
        crate::identity::reseal(dir, current, new)
    }

    /// Starts the node: recovers its state, opens the peer listener and begins participating in Raft.
    ///
    /// Must be called within a tokio runtime. Raft runs on a dedicated runtime.
    pub async fn start(options: StartOptions, service: Arc<dyn PeerService>) -> Result<Self, NodeError> {
        let running = Arc::new(lifecycle::RunningNode::start(options, service).await?);
        Ok(Self { running })
    }

    /// Transfers leadership if this node is the leader, without leaving the cluster. Intended for a node that is about
    /// to [stop](Self::stop).
    pub async fn step_down(&self) {
        membership::step_down(self.node(), limits::LEADER_TRANSFER_TIMEOUT).await;
    }

    /// Stops the node: transfers leadership if it is the leader, flushes the applied state and records a clean
    /// shutdown.
    pub async fn stop(&self) {
        self.running.stop().await;
    }

    /// Waits until the node stops on a fatal error, such as a failed log fsync or an unknown command, and returns the
    /// reason.
    pub async fn failed(&self) -> String {
        self.node().core.fatal().raised().await
    }

    /// Returns `true` if the node [stopped](Self::failed) only because it was removed from the cluster.
    pub fn was_removed(&self) -> bool {
        self.node().removed.load(Ordering::Relaxed)
    }

    /// Proposes a command, forwarding it to the leader if necessary. Returns once this node has also applied it.
    pub async fn propose(
        &self,
        request: RequestId,
        command: M::Command,
        timeout: Duration,
    ) -> Result<Committed<M::Outcome>, ProposeError> {
        self.node().propose(request, None, &command, timeout).await
    }

    /// Like [`propose`](Self::propose), for a request that an external client may repeat.
    ///
    /// `body_hash` is the SHA-256 of the client's request. It identifies a retry even though the command was rebuilt
    /// with a different timestamp and different salts.
    pub async fn propose_request(
        &self,
        request: RequestId,
        body_hash: [u8; 32],
        command: M::Command,
        timeout: Duration,
    ) -> Result<Committed<M::Outcome>, ProposeError> {
        self.node().propose(request, Some(body_hash), &command, timeout).await
    }

    /// Returns the state as applied on this node. Never blocks.
    pub fn view(&self) -> Arc<M::View> {
        self.node().core.view()
    }

    /// Subscribes to the applied revision, which changes whenever a new view is published.
    pub fn revisions(&self) -> tokio::sync::watch::Receiver<u64> {
        self.node().revisions.subscribe()
    }

    /// Waits until this node has applied everything that was committed when the call was made (ReadIndex).
    pub async fn linearize(&self, timeout: Duration) -> Result<u64, ReadError> {
        self.node().linearize(timeout).await
    }

    /// Waits until this node has applied at least `revision`.
    pub async fn applied(&self, revision: u64, timeout: Duration) -> Result<(), ReadError> {
        self.node()
            .wait_applied(revision, tokio::time::Instant::now() + timeout)
            .await
    }

    /// Reads state machine rows, including [disk-only](StateMachine::is_disk_only) ones, from a snapshot of this node's
    /// applied state. A disk-only value may be newer than the snapshot. Runs on a blocking thread.
    ///
    /// The result is limited in both rows and bytes, so fewer rows than requested do not indicate the end. Continue
    /// after the last row until the result is empty.
    pub async fn rows(&self, query: RowQuery) -> Result<Vec<Row>, ReadError> {
        self.node().rows(query).await
    }

    /// Returns the Raft status as seen by this node.
    pub fn status(&self) -> ClusterStatus {
        self.node().status()
    }

    /// Returns the time since this node last heard from, or was itself, a leader with a quorum.
    ///
    /// Measured in boot time, which advances during suspend. The value is persisted, so neither a restart nor a reboot
    /// reduces it.
    pub fn leader_contact_age(&self) -> Duration {
        self.node().leader_contact.age()
    }

    /// Returns the ID of this node.
    pub fn id(&self) -> NodeId {
        self.node().id
    }

    /// Calls the [`PeerService`] of a member, which may be this node. Bypasses the log. `timeout` is extended for a
    /// distant member.
    pub async fn call(&self, node: NodeId, route: &str, request: Bytes, timeout: Duration) -> Result<Bytes, PeerError> {
        self.node().call_app(node, route, request, timeout).await
    }

    /// Issues a single-use join token that expires after `ttl`. The token is committed before it is returned.
    ///
    /// It admits a node only if [`StateMachine::redeem_join_token`] agrees, which is how an application revokes it.
    pub async fn create_join_token(&self, ttl: Duration) -> Result<IssuedJoinToken, NodeError> {
        self.node().create_join_token(ttl).await
    }

    /// Returns all nodes that hold a name in this node's applied state: the members, and nodes whose admission or
    /// removal is incomplete.
    ///
    /// [`remove_node`](Self::remove_node) accepts any of them. The leader eventually cleans up incomplete changes
    /// automatically.
    pub fn known_nodes(&self) -> BTreeMap<NodeId, String> {
        self.node().core.cluster_rows().nodes()
    }

    /// Permanently removes a member. Its connections are rejected, its ID is never reused, and a new data key is
    /// generated.
    ///
    /// The caller must then reseal its secrets (see [`seal`](Self::seal)).
    pub async fn remove_node(&self, node: NodeId) -> Result<(), NodeError> {
        self.node()
            .change_membership(messages::MembershipRequestV1::Remove(node))
            .await
    }

    /// Promotes `node` to a voter, or demotes it to a permanent learner. A leader that is demoted transfers leadership
    /// first. Idempotent.
    ///
    /// Fails without changing anything if too few voters are reachable for a quorum before or after the change, or if a
    /// learner to promote is unreachable or has not caught up.
    pub async fn set_voter(&self, node: NodeId, voter: bool) -> Result<(), NodeError> {
        let request = if voter {
            messages::MembershipRequestV1::Promote(node)
        } else {
            messages::MembershipRequestV1::Demote(node)
        };
        self.node().change_membership(request).await
    }

    /// Transfers leadership to `node`, or to any up-to-date voter if it is `None`.
    pub async fn transfer_leadership(&self, node: Option<NodeId>) -> Result<(), NodeError> {
        self.node()
            .change_membership(messages::MembershipRequestV1::Transfer(node))
            .await
    }

    /// Seals a secret with the active data key, bound to `context` (the row that will store it). The first 4 bytes of
    /// the result are the key ID, big endian.
    pub fn seal(&self, context: &[u8], secret: &[u8]) -> Result<Vec<u8>, NodeError> {
        self.node().key_store.ring().seal(self.data_key_id(), context, secret)
    }

    /// Derives a secret from the active data key and `context`. All members derive the same secret, and it changes with
    /// the key. Returns `None` if this node does not have the key yet.
    pub fn derive(&self, context: &[u8]) -> Option<zeroize::Zeroizing<[u8; 32]>> {
        self.node().key_store.ring().derive(self.data_key_id(), context)
    }

    /// Unseals a secret sealed by any member. Fetches the data key from other members if it is missing.
    pub async fn unseal(&self, context: &[u8], sealed: &[u8]) -> Result<zeroize::Zeroizing<Vec<u8>>, NodeError> {
        self.node().unseal(context, sealed).await
    }

    /// Returns the active feature level in this node's applied state. Cheaper than [`status`](Self::status).
    pub fn feature_level(&self) -> u32 {
        self.node().core.cluster_rows().feature_level()
    }

    /// Returns the ID of the active data key.
    pub fn data_key_id(&self) -> u32 {
        self.node().core.cluster_rows().data_key_id()
    }

    fn node(&self) -> &Arc<lifecycle::Node<M>> {
        &self.running.node
    }
}
