//! The members of the cluster, their keys, and the jobs that they share. A node's `id` can also be its name.

use std::collections::BTreeMap;

use argosy_model::catalog::tables::operational::Pause;
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::units::TimeSpan;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::objects::NamePattern;
use crate::options::Paging;

operations! {
    /// List cluster members.
    ListNodes: GET "/api/v1/nodes", Viewer { Query pattern: NamePattern, Query page: Paging } -> NodePage;
    /// Remove a node permanently.
    RemoveNode: DELETE "/api/v1/nodes/{id}", Owner { Path id: String } -> RemovedNode;
    /// Transfer leadership to a node.
    TransferLeadership: POST "/api/v1/nodes/{id}/transfer-leader", Owner { Path id: String } -> Leader;
    /// Make a learner a voter.
    PromoteNode: POST "/api/v1/nodes/{id}/promote", Owner { Path id: String } -> Membership;
    /// Make a node a permanent learner.
    DemoteNode: POST "/api/v1/nodes/{id}/demote", Owner { Path id: String } -> Membership;
    /// Get the progress of a drain.
    GetDrain: GET "/api/v1/nodes/{id}/drain", Viewer { Path id: String } -> DrainStatus;
    /// Start draining a node.
    DrainNode: POST "/api/v1/nodes/{id}/drain", Owner { Path id: String, Query options: DrainOptions } -> DrainStatus;
    /// Return a drained node to service.
    UndrainNode: POST "/api/v1/nodes/{id}/undrain", Owner { Path id: String } -> DrainStatus;
    /// Replace the key of a node.
    RotateNodeKey: POST "/api/v1/nodes/{id}/rotate-key", Owner { Path id: String } -> NodeKey;
    /// Create a single-use join token.
    CreateJoinToken: POST "/api/v1/join-tokens", Owner { OptionalBody options: JoinTokenOptions } -> NewJoinToken;
    /// Show the cluster CA that this node uses.
    GetClusterCa: GET "/api/v1/cluster-ca", Viewer {} -> ClusterCa;
    /// Replace the cluster CA.
    RotateClusterCa: POST "/api/v1/cluster-ca/rotate", Owner { OptionalBody options: RotationOptions } -> ClusterCa;
    /// End the overlap of the previous cluster CA.
    RetireClusterCa: POST "/api/v1/cluster-ca/retire", Owner {} -> ClusterCa;
    /// List jobs, as seen by this node.
    ListJobs: GET "/api/v1/jobs", Viewer {} -> Jobs;
    /// Pause all jobs.
    PauseJobs: POST "/api/v1/jobs/pause", Owner {} -> Jobs;
    /// Resume all jobs.
    ResumeJobs: POST "/api/v1/jobs/resume", Owner {} -> Jobs;
}

/// One page of members.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct NodePage {
    /// The members, ordered by ID.
    pub nodes: Vec<Member>,
    /// The value of `after` for the next page, if there may be one.
    pub next: Option<String>,
}

/// A member of the cluster.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Member {
    /// The node ID.
    pub id: u64,
    /// The name of the node.
    pub name: String,
    /// The host and port at which the other nodes reach it.
    pub peer_address: String,
    /// The SHA-256 of its key, in hexadecimal.
    pub fingerprint: String,
    /// Whether it votes.
    pub voter: bool,
    /// Whether it stays a learner after it has caught up.
    pub permanent_learner: bool,
    /// Whether it is the leader.
    pub leader: bool,
    /// The last log index that it has. Only the leader knows it.
    pub replicated: Option<u64>,
}

/// A node that was removed.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RemovedNode {
    /// The node ID.
    pub removed: u64,
    /// The name of the node.
    pub name: String,
    /// `resealed` or `failed: REASON` for each object with a secret, by `KIND/NAME`.
    pub resealed: BTreeMap<String, String>,
    /// Why it is unknown which secrets must be resealed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unconfirmed: Option<String>,
}

/// The result of a transfer of leadership.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Leader {
    /// The name of the new leader.
    pub leader: String,
}

/// The result of a promotion or demotion.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Membership {
    /// The name of the node.
    pub name: String,
    /// Whether it now votes.
    pub voter: bool,
}

/// The options of a drain.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct DrainOptions {
    /// Close the ports and all client connections now, even if uploads and downloads fail.
    pub force: bool,
}

/// The progress of a drain.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct DrainStatus {
    /// The name of the node.
    pub name: String,
    /// Whether the node is out of service, or leaving it.
    pub drained: bool,
    /// Whether the node can be stopped.
    pub complete: bool,
    /// The number of remaining client connections; null while the node accepts new ones.
    pub connections: Option<usize>,
    /// The number of jobs that it runs.
    pub leases: usize,
    /// Whether it is the leader.
    pub leader: bool,
    /// What must happen before the drain is complete.
    pub waiting_for: Vec<String>,
    /// What no other node can take over.
    pub warnings: Vec<String>,
}

/// The new key of a node.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct NodeKey {
    /// The name of the node.
    pub name: String,
    /// The SHA-256 of the key, in hexadecimal.
    pub fingerprint: String,
}

/// The options of a join token.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct JoinTokenOptions {
    /// How long the token works. The default is 1h.
    #[schemars(extend("x-min" = "1s", "x-max" = "7d"))]
    pub ttl: Option<TimeSpan>,
}

/// A join token that was created.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct NewJoinToken {
    /// The name under which it is listed.
    pub name: Name,
    /// The secret for `argosy join`.
    pub token: String,
    /// When it stops working.
    pub expires_at: UnixMillis,
}

/// The options of a rotation of the cluster CA.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct RotationOptions {
    /// How long clients can rely on the previous CA. The default is 30d.
    #[schemars(extend("x-max" = "365d"))]
    pub overlap: Option<TimeSpan>,
}

/// The certificate authority of the nodes.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ClusterCa {
    /// Increases with each rotation.
    pub generation: u32,
    /// `sha256:` and the hash of the certificate.
    pub fingerprint: String,
    /// When the certificate expires.
    pub not_after: Option<UnixMillis>,
    /// The CA that it has replaced, during the overlap.
    pub previous: Option<PreviousCa>,
    /// The certificate in PEM format.
    pub certificate: String,
    /// After a change, the nodes that have not adopted it yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pending_nodes: Option<Vec<String>>,
}

/// A cluster CA that has been replaced.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct PreviousCa {
    /// `sha256:` and the hash of the certificate.
    pub fingerprint: String,
    /// The time until which clients can rely on it.
    pub overlap_ends_at: UnixMillis,
}

/// The background work that runs on one node at a time.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Jobs {
    /// The jobs, ordered by name.
    pub jobs: Vec<JobStatus>,
    /// Set while all jobs are paused.
    pub pause: Option<Pause>,
    /// The objects that a restored cluster has just disabled or taken credentials from, as its original had done.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub withdrawn: Vec<String>,
}

/// The state of a job.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct JobStatus {
    /// `KIND/NAME`.
    pub name: String,
    /// Whether the job works.
    pub state: JobState,
    /// The node that holds its lease.
    pub node: Option<String>,
    /// When the lease last changed.
    pub since: UnixMillis,
    /// Why the job is failing.
    pub error: Option<String>,
}

/// Whether a job works.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum JobState {
    /// A node runs it.
    Running,
    /// Its last run has failed.
    Failing,
    /// All jobs are paused.
    Paused,
    /// No node holds its lease.
    Unassigned,
    /// It cannot start work without a quorum.
    NoQuorum,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

display_as_serialized!(JobState);
