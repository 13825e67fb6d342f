//! The admin API under `/api/v1`, with the health and metrics endpoints.
//!
//! [`AdminApi`] authenticates a caller, validates the request and proposes the change to the cluster. Any node accepts
//! any request.

pub mod certificates;
pub mod cluster_handle;
pub mod connection;
pub mod crypto;
pub mod dto;
pub mod limits;
pub mod metrics_cache;
pub mod openapi;
pub mod peers;
pub mod problem;
pub mod reseal;
pub mod routes;
pub mod serve;

pub mod changes;
pub mod request;
pub mod security;
#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used, reason = "test support")]
pub mod testing;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use argosy_events::Journal;
use argosy_model::clock::Clock;
use argosy_net::Banned;
use argosy_session::Registry;
use tokio::sync::Semaphore;

use self::changes::watch::{Changes, Follower};
use self::cluster_handle::ClusterPort;
use self::metrics_cache::Scrapes;
use self::security::token_throttle::Failures;

/// Whether the node should be sent clients, and why not.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Readiness {
    /// Every reason against it; none: ready.
    pub reasons: Vec<String>,
}

/// What the node tells of its own health.
#[derive(Clone)]
pub struct NodeHealth {
    /// For `/health/ready`; must not depend on a quorum.
    pub ready: Arc<dyn Fn() -> Readiness + Send + Sync>,
    /// For `/metrics`: Prometheus' text format.
    pub metrics: Arc<dyn Fn() -> String + Send + Sync>,
    /// For `/api/v1/status`: the background workers, as a JSON array.
    pub workers: Arc<dyn Fn() -> serde_json::Value + Send + Sync>,
}

/// What an [`AdminApi`] is made of.
pub struct AdminParts {
    /// The cluster.
    pub cluster: Arc<dyn ClusterPort>,
    /// This node's sessions.
    pub registry: Arc<Registry>,
    /// Where events go.
    pub journal: Journal,
    /// The clock.
    pub clock: Clock,
    /// This node's name.
    pub node: String,
    /// This node's health.
    pub health: NodeHealth,
    /// Whose requests are refused where they need a token.
    pub banned: Banned,
}

/// The admin API of a node.
pub struct AdminApi {
    pub(crate) cluster: Arc<dyn ClusterPort>,
    pub(crate) registry: Arc<Registry>,
    pub(crate) journal: Journal,
    pub(crate) clock: Clock,
    pub(crate) node: String,
    pub(crate) health: NodeHealth,
    pub(crate) scrapes: Scrapes,
    banned: Banned,
    tokens: security::authn::Tokens,
    pub(crate) failures: Failures,
    pub(crate) builds: Arc<Semaphore>,
    pub(crate) watchers: Arc<Semaphore>,
    pub(crate) watch_pace: changes::watch::Pace,
    /// Must be run by the owner of the API, or watches report no changes.
    pub follower: Arc<Follower>,
}

impl AdminApi {
    /// Puts it together; serves nothing yet.
    pub fn new(parts: AdminParts) -> Arc<Self> {
        Arc::new(Self {
            follower: Arc::new(Follower::new(parts.cluster.clone())),
            cluster: parts.cluster,
            registry: parts.registry,
            journal: parts.journal,
            clock: parts.clock,
            node: parts.node,
            health: parts.health,
            scrapes: Scrapes::default(),
            banned: parts.banned,
            tokens: security::authn::Tokens::default(),
            failures: Failures::default(),
            builds: Arc::new(Semaphore::new(limits::BUILDS_MAX)),
            watchers: Arc::new(Semaphore::new(limits::WATCHERS_MAX)),
            watch_pace: changes::watch::Pace::default(),
        })
    }

    /// The routes, guarded. Requests must carry a [`security::authn::Origin`] as extension, or they are refused.
    pub fn router(self: &Arc<Self>) -> axum::Router {
        routes::router(self.clone())
    }

    /// Why requests from there are refused just now, if they are; the local socket's never.
    pub(crate) fn banned(&self, origin: security::authn::Origin) -> Option<String> {
        origin.address().and_then(|address| (self.banned)(address))
    }

    pub(crate) fn changes(&self) -> Arc<Changes> {
        self.follower.changes.clone()
    }
}
