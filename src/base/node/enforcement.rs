//! What a member reports about itself: the revision that it has enforced, and its problems.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use argosy_model::health::{GatewayReport, NodeFailure, NodeResources, StorageReport};
use argosy_model::ids::Name;
use serde::{Deserialize, Serialize};

use crate::NodeHandle;
use crate::peers::{MemberResponse, PeerRoute, PeerRouter};

/// Returns the report of a member.
pub const ENFORCED: PeerRoute<EnforcedRequest, EnforcementReport> = PeerRoute::new("enforced").waiting();
/// Maximum time for which a request waits for its revision.
const MAX_WAIT: Duration = Duration::from_secs(2);
/// Interval at which a waiting request checks the revision.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Request for [`ENFORCED`]. The default does not wait.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct EnforcedRequest {
    /// The node responds as soon as it has enforced this revision.
    pub revision: u64,
    /// Maximum time to wait for the revision, in milliseconds. Capped at [`MAX_WAIT`].
    pub wait_millis: u64,
}

/// The enforcement status that a node's reconciler reports.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnforcementReport {
    /// The latest revision for which the node has swapped its view, closed sessions and tried to open and close ports.
    pub revision: u64,
    /// The reason for each object that could not be enforced, by `KIND/NAME`.
    #[serde(default)]
    pub failures: BTreeMap<String, String>,
    /// The address of each open port, by service.
    #[serde(default)]
    pub listening: BTreeMap<Name, SocketAddr>,
    /// The connection to each enabled gateway.
    #[serde(default)]
    pub gateways: BTreeMap<Name, GatewayReport>,
    /// Other problems that need an operator's attention, such as clock skew or a failing worker.
    #[serde(default)]
    pub advice: Vec<NodeFailure>,
    /// Problems of other systems, which do not degrade the cluster.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The node's data directory and the directories in it, with symbolic links resolved. No storage may overlap them.
    #[serde(default)]
    pub data_dirs: Vec<String>,
    /// The result of the latest probe of each storage.
    #[serde(default)]
    pub storages: BTreeMap<Name, StorageReport>,
    /// The revision whose storages are listed in `storages`, or `None` if the node does not probe them.
    #[serde(default)]
    pub storages_revision: Option<u64>,
    /// The encrypted storages on which an open upload does not use the newest key.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outdated_uploads: Vec<Name>,
    /// Whether the node is drained, so that the leader moves its leases to other nodes.
    #[serde(default)]
    pub drained: bool,
    /// The version of Argosy.
    #[serde(default)]
    pub version: String,
    /// The number of open sessions.
    #[serde(default)]
    pub sessions: usize,
    /// The offset of the system clock from cluster time, positive if it is ahead. Offsets up to 1.5 seconds are ignored.
    #[serde(default)]
    pub clock_offset_seconds: i64,
    /// Whether the node's own configuration lets scripts run.
    #[serde(default)]
    pub runs_scripts: bool,
    /// Its uptime, memory and disk.
    #[serde(default)]
    pub resources: NodeResources,
}

/// Callback that returns this node's report. Must be cheap.
pub type EnforcementSource = Arc<dyn Fn() -> EnforcementReport + Send + Sync>;

impl NodeHandle {
    /// Asks every member for its current report.
    pub async fn member_reports(&self, timeout: Duration) -> Vec<MemberResponse<EnforcementReport>> {
        self.call_all(ENFORCED, &EnforcedRequest::default(), timeout).await
    }
}

/// Serves [`ENFORCED`] with the reports of `source`.
pub fn add_route(router: &mut PeerRouter, source: EnforcementSource) {
    router.add(ENFORCED, &source, |source, _, request| async move {
        let deadline = tokio::time::Instant::now() + Duration::from_millis(request.wait_millis).min(MAX_WAIT);
        loop {
            let report = source();
            if report.revision >= request.revision || tokio::time::Instant::now() >= deadline {
                return Ok(report);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    });
}
