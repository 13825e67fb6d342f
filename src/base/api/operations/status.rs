//! The health of a node and of the cluster. All of these operations work without a quorum.

use std::collections::BTreeMap;

use argosy_model::health::{Coordination, NodeFailure, NodeResources, ObjectStoreReport, StorageState};
use argosy_model::ids::Name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::Open;
use crate::cluster::Member;

/// Maximum number of storages that a summary names.
const MAX_NAMED_STORAGES: usize = 5;

operations! {
    /// Check that the node is running.
    GetLiveness: GET "/health/live", Public {} -> Liveness;
    /// Check that the node is ready for clients.
    GetReadiness: GET "/health/ready", Public {} -> Readiness;
    /// Check that the cluster can accept changes.
    GetClusterHealth: GET "/health/cluster", Public {} -> ClusterHealth;
    /// Get Prometheus metrics.
    GetMetrics: GET "/metrics", Public {} -> Metrics;
    /// Get the cluster status as seen by this node, even without a quorum.
    GetStatus: GET "/api/v1/status", Viewer + Tenants {} -> Status;
    /// Get this OpenAPI document.
    GetOpenApi: GET "/api/v1/openapi.json", Viewer + Tenants {} -> Value;
}

/// Metrics in the Prometheus text format.
#[derive(Serialize, Deserialize, JsonSchema)]
#[schemars(extend("x-media-type" = "text/plain; version=0.0.4; charset=utf-8"))]
pub struct Metrics;

/// The response of a running node.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Liveness {
    /// Always true.
    pub live: bool,
}

/// Whether a node accepts clients. The status is 503 if it does not.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(extend("x-also-status" = "503"))]
pub struct Readiness {
    /// Whether the node is ready.
    pub ready: bool,
    /// Why it is not.
    pub reasons: Vec<String>,
}

/// Whether the cluster accepts changes. The status is 503 without a quorum.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(extend("x-also-status" = "503"))]
pub struct ClusterHealth {
    /// Whether a majority of the voters is reachable.
    pub quorum: bool,
    /// The node's Raft role.
    pub role: String,
    /// Whether the node knows a leader.
    pub leader_known: bool,
    /// The last log index that the node has applied.
    pub applied: u64,
    /// The number of members.
    pub members: usize,
}

/// The state of the cluster as seen by one node.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Status {
    /// The version of Argosy.
    pub version: String,
    /// The ID of the cluster.
    pub cluster: String,
    /// The responding node.
    pub node: NodeIdentity,
    /// Its Raft role.
    pub role: String,
    /// The name of the leader.
    pub leader: Option<String>,
    /// Whether a majority of the voters is reachable.
    pub quorum: bool,
    /// The summary.
    pub state: ClusterState,
    /// The messages of the findings that make the cluster degraded.
    pub problems: Vec<String>,
    /// The messages of the other findings.
    pub warnings: Vec<String>,
    /// What needs an operator's attention.
    pub findings: Vec<Finding>,
    /// The number of voters.
    pub voters: usize,
    /// The number of further voters that can fail without loss of the quorum.
    pub failure_tolerance: usize,
    /// The Raft term.
    pub term: u64,
    /// The last committed log index.
    pub committed: u64,
    /// The last applied log index.
    pub applied: u64,
    /// The last index in the node's log.
    pub last_log: u64,
    /// The feature level that all nodes support.
    pub feature_level: u32,
    /// The hash of the applied state.
    pub state_hash: String,
    /// The node's ability to take part in the cluster.
    pub health: RaftHealth,
    /// The number of sessions on the node.
    pub sessions: usize,
    /// The node's background workers.
    pub workers: Vec<Worker>,
    /// The state of each member.
    pub nodes: Vec<NodeStatus>,
    /// The state of each gateway.
    pub gateways: Vec<GatewayStatus>,
}

impl Status {
    /// Returns what the responding node has observed of its storages, for a message about a lost quorum.
    pub fn storage_summary(&self) -> String {
        let name = &self.node.name;
        let local = self.nodes.iter().find(|node| node.member.id == self.node.id);
        match local.filter(|node| !node.storages.is_empty()) {
            Some(node) => format!("storages as last probed by {name}: {}", list_storages(&node.storages)),
            None => format!("no storage is reported by {name}"),
        }
    }
}

/// Lists storages with their states. Remote ones come last, and within each group the healthy ones.
fn list_storages(storages: &BTreeMap<Name, StorageStatus>) -> String {
    let is_healthy = |storage: &StorageStatus| storage.state == StorageState::Healthy.as_str();
    let mut sorted = Vec::from_iter(storages);
    sorted.sort_by_key(|&(_, storage)| (storage.remote, is_healthy(storage)));
    let mut parts = Vec::new();
    for (name, storage) in sorted.into_iter().take(MAX_NAMED_STORAGES) {
        let store = storage.object_store.as_ref().and_then(Open::known);
        let needs_claims = store.is_some_and(|store| store.coordination == Some(Coordination::Cluster));
        let limit = if needs_claims && is_healthy(storage) {
            " but needs a quorum for writes"
        } else {
            ""
        };
        parts.push(format!("{name} is {}{limit}", storage.state));
    }
    if storages.len() > MAX_NAMED_STORAGES {
        parts.push(format!("{} not shown", storages.len() - MAX_NAMED_STORAGES));
    }
    parts.join(", ")
}

/// The state of a gateway, according to the nodes that have responded.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct GatewayStatus {
    /// The name of the resource.
    pub name: Name,
    /// The address at which the nodes reach it.
    pub address: String,
    /// The summary.
    pub state: GatewayState,
    /// The nodes that are connected to it.
    pub nodes: Vec<String>,
    /// The services that are published on it.
    pub services: Vec<Name>,
    /// Its version of Argosy, if it is connected.
    pub version: Option<String>,
    /// The number of connections that it relays, if it is connected.
    pub connections: Option<u64>,
    /// Why a node is not connected, or a port is not open.
    pub problems: Vec<String>,
}

/// The summary of the state of a gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum GatewayState {
    /// Every node is connected, and every port is open.
    Healthy,
    /// Some node is not connected, or some port is not open.
    Degraded,
    /// No node is connected.
    Unreachable,
    /// It has never used a token.
    NotEnrolled,
    /// The resource is disabled.
    Disabled,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// Identifies a node.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct NodeIdentity {
    /// The node ID.
    pub id: u64,
    /// The name of the node.
    pub name: String,
}

/// The summary of a status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ClusterState {
    /// There is no problem.
    Healthy,
    /// There is a quorum, and a problem.
    Degraded,
    /// The configuration cannot be changed.
    NoQuorum,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// A problem or a warning, with the object that it is about.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "StatusFinding")]
pub struct Finding {
    /// Whether it makes the cluster degraded.
    pub severity: Severity,
    /// One line for the operator.
    pub message: String,
    /// `node/NAME`, `job/KIND/NAME` or `KIND/NAME`; null if it is about the whole cluster.
    pub subject: Option<String>,
    /// When it began, if that is known.
    pub since: Option<argosy_model::clock::UnixMillis>,
    /// Some of the accounts that it is known to affect.
    #[serde(default)]
    pub affects: Vec<String>,
    /// The ID of the open alert that it stands for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alert: Option<String>,
}

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(rename = "StatusSeverity")]
pub enum Severity {
    /// The cluster is degraded.
    Problem,
    /// Files are held up or missing, although the cluster can be healthy.
    Urgent,
    /// The cluster can still be healthy.
    Warning,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// A node's ability to take part in the cluster.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RaftHealth {
    /// Why it cannot.
    pub not_ready: Option<String>,
    /// Whether it cannot reach a majority.
    pub no_majority: bool,
    /// Whether its data directory is nearly full.
    pub low_space: bool,
    /// The time since it heard from the leader.
    pub leader_last_contact_seconds: f64,
}

/// A background worker.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Worker {
    /// The name in logs and metrics.
    pub name: String,
    /// `essential` or `housekeeping`.
    pub kind: String,
    /// `running`, `restarting`, `crash-looping` or `stopped`.
    pub state: String,
    /// The number of restarts.
    pub restarts: u32,
    /// Why it last failed.
    pub last_error: Option<String>,
}

/// The state of a member.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct NodeStatus {
    /// The entry in the membership.
    #[serde(flatten)]
    pub member: Member,
    /// The summary.
    pub state: NodeState,
    /// The part that it has in Raft.
    pub role: NodeRole,
    /// Whether it is out of service; null if it is unreachable.
    pub drained: Option<bool>,
    /// The state of each service.
    #[schemars(with = "BTreeMap<String, ServiceStatus>")]
    pub services: BTreeMap<Name, ServiceStatus>,
    /// The state of each storage.
    #[schemars(with = "BTreeMap<String, StorageStatus>")]
    pub storages: BTreeMap<Name, StorageStatus>,
    /// Missing if the node is unreachable.
    #[serde(flatten)]
    pub report: Option<NodeReport>,
    /// Why the node did not respond.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unreachable: Option<String>,
}

impl NodeStatus {
    /// What to do about a node that is unreachable.
    pub const UNREACHABLE_FIX: &str = "start the node and check its peer port, or replace it";
}

/// What a reachable member reports.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct NodeReport {
    /// The version of Argosy.
    pub version: String,
    /// The number of open sessions.
    pub sessions: usize,
    /// The latest revision that it has enforced.
    pub enforced: u64,
    /// The number of revisions by which that is behind.
    pub lag: u64,
    /// The offset of its clock from cluster time, positive if it is ahead. Offsets up to 1.5 seconds are ignored.
    pub clock_offset_seconds: i64,
    /// Why it is unhealthy.
    pub failures: Vec<NodeFailure>,
    /// Its uptime, memory and disk.
    #[serde(default)]
    pub resources: NodeResources,
}

/// The summary of the state of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum NodeState {
    /// It serves clients.
    Healthy,
    /// It is out of service.
    Drained,
    /// It reports a failure.
    Unhealthy,
    /// It did not respond.
    Unreachable,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// The part that a member has in Raft.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum NodeRole {
    /// It orders the changes.
    Leader,
    /// It counts towards the quorum.
    Voter,
    /// It only receives the changes.
    Learner,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// The state of a service on one node.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ServiceStatus {
    /// Whether the port is open.
    pub state: ServiceState,
    /// The address and port that it listens on.
    pub address: Option<String>,
    /// Why it has failed.
    pub reason: Option<String>,
}

/// Whether the port of a service is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ServiceState {
    /// It is open.
    Listening,
    /// The service is disabled on the node.
    Disabled,
    /// The node is out of service.
    Drained,
    /// It could not be opened or configured.
    Failed,
    /// The node has not enforced the latest change yet.
    Pending,
    /// The node did not respond.
    Unreachable,
    /// A value of a later release. No node sends it.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// The result of a node's latest probe of a storage.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct StorageStatus {
    /// `healthy`, `full`, `unreachable`, `unwritable`, `not-shared`, `clock-skew`, `disabled`, `pending`, or `unknown` if the node did not
    /// respond.
    pub state: String,
    /// The details of a failure.
    pub reason: Option<String>,
    /// Whether the storage is on a remote server.
    #[serde(default)]
    pub remote: bool,
    /// How the node uses the storage, if it is an object store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object_store: Option<Open<ObjectStoreReport>>,
}

display_as_serialized!(ClusterState, GatewayState, Severity, NodeState, NodeRole, ServiceState);

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn storage_list_starts_with_failures_and_names_what_needs_a_quorum() {
        let bucket = |state: &str, coordination: &str| {
            let store =
                json!({ "endpoint": "http://127.0.0.1:3900", "failed_over": false, "coordination": coordination });
            json!({ "state": state, "object_store": store })
        };
        let storages = json!({
            "a": { "state": "unreachable", "remote": true },
            "b": { "state": "healthy" },
            "c": bucket("healthy", "store"),
            "d": bucket("healthy", "cluster"),
            "e": bucket("unreachable", "cluster"),
            "f": { "state": "full" },
        });
        let storages: BTreeMap<Name, StorageStatus> = serde_json::from_value(storages).unwrap();
        assert_eq!(
            list_storages(&storages),
            "e is unreachable, f is full, b is healthy, c is healthy, \
             d is healthy but needs a quorum for writes, 1 not shown"
        );
    }
}
