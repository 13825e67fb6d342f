//! The admin API under `/api/v1`, with the health and metrics endpoints.
//!
//! [`AdminApi`] authenticates a caller, validates the request and proposes the change to the cluster. Any node accepts
//! any request.

pub mod connection;
pub mod doctor;
pub mod dto;
pub mod limits;
pub mod metrics_cache;
pub mod openapi;
pub mod peers;
pub mod problem;
pub mod routes;
pub mod serve;
pub mod traffic;

pub mod changes;
pub mod request;
pub mod security;
#[allow(clippy::unwrap_used, reason = "test support")]
pub mod testing;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use argosy_api::Problem;
use argosy_audit::{AuditIndex, SearchError};
use argosy_automation::engine::Engine;
use argosy_automation::scan::Scanners;
use argosy_events::party::SharedLimit;
use argosy_model::health::{Finding, Readiness};
use argosy_net::BanCheck;
use argosy_net::tls::SharedSecret;
use argosy_node::NodeHandle;
use argosy_node::supervisor::WorkerStatus;
use argosy_session::Registry;
use argosy_vfs::AdminFiles;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;

use self::metrics_cache::MetricsCache;
use self::routes::accounts::access::AccountFiles;
use self::routes::monitoring::diagnostics::{As2Tester, StorageTester};
use self::security::token_throttle::TokenThrottle;

/// Callbacks that report the node's health.
#[derive(Clone)]
pub struct NodeHealth {
    /// Returns the readiness for `/health/ready`. Must not depend on a quorum.
    pub ready: Arc<dyn Fn() -> Readiness + Send + Sync>,
    /// Renders the metrics for `/metrics` in the Prometheus text format.
    pub metrics: Arc<dyn Fn(argosy_events::metrics::Detail) -> String + Send + Sync>,
    /// Returns the status of the background workers for `/api/v1/status`.
    pub workers: Arc<dyn Fn() -> Vec<WorkerStatus> + Send + Sync>,
    /// Returns further warnings for `/api/v1/status` that are the same on every node, such as expiring certificates.
    pub warnings: Arc<dyn Fn() -> Vec<Finding> + Send + Sync>,
}

/// This node's copy of the audit log.
pub struct AuditDeps {
    /// The search index of all journals.
    pub index: Arc<AuditIndex>,
}

/// Dependencies of an [`AdminApi`].
pub struct AdminApiDeps {
    /// This node.
    pub node: NodeHandle,
    /// Registry of this node's sessions.
    pub registry: Arc<Registry>,
    /// The audit log. Only tests have none.
    pub audit: Option<AuditDeps>,
    /// The event handlers of this node, if it runs any.
    pub handlers: Option<Arc<Engine>>,
    /// The clients of the scanners.
    pub scanners: Arc<Scanners>,
    /// Tests a storage from this node.
    pub storage_tester: StorageTester,
    /// Sends test messages to AS2 partners.
    pub as2_tester: As2Tester,
    /// The files of accounts and storages. Only tests have none.
    pub files: Option<Arc<dyn AccountFiles>>,
    /// The operations on single files. Only tests have none.
    pub admin_files: Option<AdminFiles>,
    /// The node's authenticator.
    pub authenticator: argosy_auth::Authenticator,
    /// The cluster's key, which seals sessions.
    pub secret: SharedSecret,
    /// Health callbacks of this node.
    pub health: NodeHealth,
    /// Ban lookup. Requests that need a token are rejected if they come from a banned address.
    pub banned: BanCheck,
}

/// The admin API of a node.
pub struct AdminApi {
    pub(crate) node: NodeHandle,
    pub(crate) registry: Arc<Registry>,
    audit: Option<AuditDeps>,
    pub(crate) handlers: Option<Arc<Engine>>,
    pub(crate) scanners: Arc<Scanners>,
    pub(crate) storage_tester: StorageTester,
    pub(crate) as2_tester: As2Tester,
    pub(crate) files: Option<Arc<dyn AccountFiles>>,
    pub(crate) admin_files: Option<AdminFiles>,
    pub(crate) authenticator: argosy_auth::Authenticator,
    secret: SharedSecret,
    pub(crate) health: NodeHealth,
    pub(crate) metrics_cache: MetricsCache,
    pub(crate) totals_cache: MetricsCache,
    banned: BanCheck,
    tokens: security::authn::TokenIndex,
    pub(crate) token_throttle: TokenThrottle,
    access_log: security::access_log::AccessLog,
    operator_tests: routes::alerts::OperatorTests,
    pub(crate) doctor_permits: SharedLimit,
    pub(crate) hash_permits: SharedLimit,
    pub(crate) large_change_permits: SharedLimit,
    pub(crate) review_permits: SharedLimit,
    pub(crate) verification_permits: SharedLimit,
    budgets: security::budgets::Budgets,
    /// When the catalog last rejected a plan of this node as outdated.
    last_outdated: Mutex<Option<Instant>>,
    grouping: changes::grouping::Grouping,
}

impl AdminApi {
    /// Creates the API. It serves no requests until its [`router`](Self::router) is attached to a listener.
    pub fn new(deps: AdminApiDeps) -> Arc<Self> {
        Arc::new(Self {
            node: deps.node,
            registry: deps.registry,
            audit: deps.audit,
            handlers: deps.handlers,
            scanners: deps.scanners,
            storage_tester: deps.storage_tester,
            as2_tester: deps.as2_tester,
            files: deps.files,
            admin_files: deps.admin_files,
            authenticator: deps.authenticator,
            secret: deps.secret,
            health: deps.health,
            metrics_cache: MetricsCache::default(),
            totals_cache: MetricsCache::default(),
            banned: deps.banned,
            tokens: security::authn::TokenIndex::default(),
            token_throttle: TokenThrottle::default(),
            access_log: security::access_log::AccessLog::default(),
            operator_tests: routes::alerts::OperatorTests::default(),
            doctor_permits: SharedLimit::new(limits::MAX_CONCURRENT_DOCTOR_RUNS, 1),
            hash_permits: SharedLimit::new(limits::MAX_CONCURRENT_HASHES, 1),
            large_change_permits: SharedLimit::new(limits::MAX_CONCURRENT_LARGE_CHANGES, 1),
            review_permits: SharedLimit::new(limits::MAX_CONCURRENT_REVIEWS, 1),
            verification_permits: SharedLimit::new(limits::MAX_CONCURRENT_VERIFICATIONS, 1),
            budgets: security::budgets::Budgets::default(),
            last_outdated: Mutex::default(),
            grouping: changes::grouping::Grouping::default(),
        })
    }

    /// Returns the router, with authentication and authorization applied.
    ///
    /// A request without a [`security::authn::Origin`] extension is rejected.
    pub fn router(self: &Arc<Self>) -> axum::Router {
        request::dispatch::router(self.clone(), routes::all())
    }

    /// Returns a router that serves only `/health/*`. It never examines a token, so it cannot be used to test one.
    pub fn health_router(self: &Arc<Self>) -> axum::Router {
        request::dispatch::router(self.clone(), routes::monitoring::health::checks())
            .fallback(|| async { http::StatusCode::NOT_FOUND })
            .method_not_allowed_fallback(|| async { http::StatusCode::METHOD_NOT_ALLOWED })
    }

    /// Returns the reason if `origin` is currently banned. The local socket is never banned.
    pub(crate) fn ban_reason(&self, origin: security::authn::Origin) -> Option<String> {
        origin.address().and_then(|address| (self.banned)(address))
    }

    pub(crate) fn audit(&self) -> Result<&AuditDeps, Problem> {
        let missing = || Problem::failed("this node has no audit log");
        self.audit.as_ref().ok_or_else(missing)
    }

    /// Reads from the index for a status, which must not depend on it or wait long for it.
    pub(crate) async fn try_index<'a, T>(
        &'a self,
        read: impl FnOnce(&'a Arc<AuditIndex>) -> BoxFuture<'a, Result<T, SearchError>>,
    ) -> Option<T> {
        tokio::time::timeout(limits::PEER_DEADLINE, read(&self.audit.as_ref()?.index))
            .await
            .ok()?
            .ok()
    }
}
