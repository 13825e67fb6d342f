//! A simulated cluster whose nodes can be started, crashed, paused and restarted. Nodes share a network and have one
//! disk each.
//!
//! The caller supplies the workload, the fault schedule and the checks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use super::HarnessError;
use super::disk::SimDisk;
use super::member::{self, StartFn};
use super::net::SimNetwork;
use super::scoped::TaskScope;
use crate::harness_error;
use crate::raft::{CoreConfig, NodeRecord};
use crate::{NodeId, StateMachine};

/// Settings shared by all nodes of a simulated cluster.
#[derive(Debug, Clone, Copy)]
pub struct SimConfig {
    /// Interval between leader heartbeats.
    pub heartbeat: Duration,
    /// Number of log entries between snapshots. A multiple of this is used if the state is large.
    pub snapshot_interval: u64,
    /// Number of entries that the log retains after they are included in a snapshot.
    pub trailing_logs: u64,
    /// Interval at which a node compares its state with that of its peers.
    pub state_check_interval: Duration,
    /// Latency of a disk sync.
    pub sync_latency: Duration,
    /// Injected bug that makes disks acknowledge a sync before it completes.
    pub ack_before_sync: bool,
}

/// Simulated nodes with their network and disks. Clones share the same cluster.
#[derive(Clone)]
pub struct SimCluster {
    /// The network between the nodes.
    pub net: SimNetwork,
    config: SimConfig,
    nodes: Arc<Mutex<BTreeMap<u64, Host>>>,
}

struct Host {
    disk: SimDisk,
    start_fn: StartFn,
}

/// Returns the membership record for node `id`.
pub(crate) fn node_record(id: u64) -> NodeRecord {
    NodeRecord {
        name: format!("node-{id}"),
        ..NodeRecord::default()
    }
}

impl SimCluster {
    /// Creates a cluster without nodes. `seed` determines the behavior of the network.
    pub fn new(seed: u64, config: SimConfig) -> Self {
        Self {
            net: SimNetwork::new(seed),
            config,
            nodes: Arc::default(),
        }
    }

    fn nodes(&self) -> MutexGuard<'_, BTreeMap<u64, Host>> {
        self.nodes.lock()
    }

    /// Adds a stopped node with an empty disk that will run state machine `M`. Replaces any existing node with this ID.
    pub fn add_node<M: StateMachine>(&self, id: u64) {
        self.crash(id, true);
        let disk = SimDisk::new(self.config.sync_latency, self.config.ack_before_sync);
        let start_fn = member::start::<M>;
        self.nodes().insert(id, Host { disk, start_fn });
    }

    /// Simulates installing another release. The node runs state machine `M` from its next start.
    pub fn install<M: StateMachine>(&self, id: u64) {
        if let Some(host) = self.nodes().get_mut(&id) {
            host.start_fn = member::start::<M>;
        }
    }

    /// Kills a node permanently and discards its disk.
    pub fn destroy_node(&self, id: u64) {
        self.crash(id, true);
        self.nodes().remove(&id);
    }

    /// Returns the IDs of all nodes, running or not.
    pub fn ids(&self) -> Vec<u64> {
        self.nodes().keys().copied().collect()
    }

    /// Returns the disk of node `id`.
    pub fn disk(&self, id: u64) -> Option<SimDisk> {
        self.nodes().get(&id).map(|host| host.disk.clone())
    }

    /// Returns whether node `id` is running.
    pub fn is_up(&self, id: u64) -> bool {
        self.net.running_node(id).is_some()
    }

    /// Starts a node from the contents of its disk.
    ///
    /// # Errors
    /// Returns an error if the node does not exist or fails to start.
    pub async fn start(&self, id: u64) -> Result<(), HarnessError> {
        let Some((disk, start_fn)) = self.nodes().get(&id).map(|host| (host.disk.clone(), host.start_fn)) else {
            return Err(harness_error!("node {id} does not exist"));
        };
        let config = CoreConfig {
            node: NodeId(id),
            heartbeat: self.config.heartbeat,
            snapshot_interval: self.config.snapshot_interval,
            trailing_logs: self.config.trailing_logs,
            state_check_interval: self.config.state_check_interval,
        };
        let scope = TaskScope::default();
        let startup = scope.spawn(start_fn(config, self.net.link(id), disk));
        let member = startup.await.map_err(HarnessError::new)??;
        self.net.register(id, member, scope);
        Ok(())
    }

    /// Kills a node immediately. If `power_fails` is set, its unsynced writes are lost.
    pub fn crash(&self, id: u64, power_fails: bool) {
        if let Some(scope) = self.net.unregister(id) {
            scope.kill();
        }
        let Some(disk) = self.disk(id) else { return };
        if power_fails {
            disk.lose_unsynced();
        } else {
            disk.keep_unsynced();
        }
    }

    /// Suspends a node, like SIGSTOP.
    pub fn pause(&self, id: u64) {
        if let Some((_, scope)) = self.net.running_node(id) {
            scope.pause();
        }
    }

    /// Resumes a paused node.
    pub fn resume(&self, id: u64) {
        if let Some((_, scope)) = self.net.running_node(id) {
            scope.resume();
        }
    }

    /// Sets the rate of a node's clock, in thousandths of the true rate.
    pub fn set_clock_rate(&self, id: u64, permille: u64) {
        if let Some((_, scope)) = self.net.running_node(id) {
            scope.set_clock_rate(permille);
        }
    }

    /// Returns the first of [`leaders`](Self::leaders), which is the one with the lowest term.
    pub fn leader(&self) -> Option<u64> {
        self.leaders().first().copied()
    }

    /// Returns all nodes that consider themselves the leader, in ascending order of term.
    pub fn leaders(&self) -> Vec<u64> {
        let running = self.net.running().into_iter();
        let mut leaders: Vec<(u64, u64)> = running
            .filter_map(|id| {
                let member = self.net.member(id)?;
                member.leadership().0.then(|| (member.metrics().term, id))
            })
            .collect();
        leaders.sort_unstable();
        leaders.into_iter().map(|(_, id)| id).collect()
    }
}
