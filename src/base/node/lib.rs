//! The handle through which a component reaches its node and the cluster, and the means to run background work.
//!
//! Components get a [`NodeHandle`] when they are constructed. With it they read the view, propose
//! changes, seal secrets and [call](NodeHandle::call) other members.

mod backup;
pub mod clock_skew;
mod cluster_handle;
pub mod enforcement;
pub mod jobs;
pub mod local_user;
pub mod logins;
pub mod peers;
mod proposal;
pub mod reseal;
pub mod sessions;
pub mod supervisor;
#[allow(clippy::unwrap_used, reason = "test support")]
pub mod testing;

use std::ops::Deref;
use std::sync::Arc;

use argosy_cluster::NodeId;
use argosy_events::Journal;
use argosy_events::metrics::Metrics;
use argosy_model::catalog::ViewSource;
use argosy_model::clock::Clock;

pub use self::cluster_handle::ClusterHandle;
pub use self::proposal::{CommitError, Proposal};

/// A running node. It dereferences to its [`ClusterHandle`], and clones are cheap.
#[derive(Clone)]
pub struct NodeHandle {
    /// The node's name.
    pub name: String,
    /// The [cluster time](Clock::cluster).
    pub clock: Clock,
    /// The node's event journal.
    pub journal: Journal,
    /// The registry of the node's metrics.
    pub metrics: Metrics,
    /// The cluster that the node is a member of.
    pub cluster: Arc<dyn ClusterHandle>,
}

impl Deref for NodeHandle {
    type Target = dyn ClusterHandle;

    fn deref(&self) -> &Self::Target {
        &*self.cluster
    }
}

impl NodeHandle {
    /// Returns whether this node considers itself the leader. It may have lost its quorum.
    pub fn is_leader(&self) -> bool {
        self.status().leader == Some(self.id())
    }

    /// Returns whether this node is the leader and is in contact with a quorum.
    pub fn is_confirmed_leader(&self) -> bool {
        self.confirmed_leader() == Some(self.id())
    }

    /// Returns the leader, unless this node has no contact with a quorum.
    pub fn confirmed_leader(&self) -> Option<NodeId> {
        let status = self.status();
        if !status.quorum {
            return None;
        }
        status.leader
    }

    /// Returns the source of the latest view, for code that needs nothing else from the node.
    pub fn views(&self) -> ViewSource {
        let cluster = self.cluster.clone();
        Arc::new(move || cluster.view())
    }
}
