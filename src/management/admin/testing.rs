//! The admin API on a fake cluster, for tests.

use std::sync::Arc;

use argosy_auth::lockout::bans::BanIndex;
use argosy_auth::{Authenticator, AuthenticatorDeps};
use argosy_automation::scan::Scanners;
use argosy_automation::script::ScriptPolicy;
use argosy_catalog::Catalog;
use argosy_cluster::NodeId;
use argosy_events::metrics::Metrics;
use argosy_model::clock::{Clock, UnixMillis};
use argosy_model::health::Readiness;
use argosy_node::ClusterHandle;
use argosy_node::enforcement::{self, EnforcementReport};
use argosy_node::peers::PeerRouter;
use argosy_node::testing::FakeCluster;
use argosy_session::Registry;
use parking_lot::Mutex;
use zeroize::Zeroizing;

use super::security::authn::Origin;
use super::traffic::TrafficSampler;
use super::{AdminApi, AdminApiDeps, NodeHealth};

/// A node's admin API on a [`FakeCluster`], with the state that tests control.
pub struct TestNode {
    /// The fake cluster.
    pub cluster: Arc<FakeCluster>,
    /// Registry of this node's sessions.
    pub registry: Arc<Registry>,
    /// The traffic that this node reports.
    pub traffic: Arc<TrafficSampler>,
    /// A fixed clock.
    pub clock: Clock,
    /// The report that this node returns, including through [`FakeCluster::call`] as node-1.
    pub enforced: Arc<Mutex<EnforcementReport>>,
    /// The readiness that this node reports.
    pub ready: Arc<Mutex<Readiness>>,
    /// The API under test.
    pub api: Arc<AdminApi>,
    /// Kept because building it takes much longer than a request.
    router: std::sync::OnceLock<axum::Router>,
}

/// A buffered response of the API.
#[derive(Debug)]
pub struct TestResponse {
    /// HTTP status code.
    pub status: u16,
    /// Response headers.
    pub headers: http::HeaderMap,
    /// The body parsed as JSON, or null if it is not JSON.
    pub body: serde_json::Value,
    /// The body as text.
    pub text: String,
}

#[expect(clippy::new_without_default, reason = "tests construct the node explicitly")]
impl TestNode {
    /// Creates node-1 of a two-node cluster in which node-2 is unreachable.
    pub fn new() -> Self {
        Self::with_cluster(FakeCluster::new(Catalog::default()), None)
    }

    /// Creates such a node with access to `files`.
    pub fn with_files(files: Arc<dyn crate::AccountFiles>) -> Self {
        Self::with_cluster(FakeCluster::new(Catalog::default()), Some(files))
    }

    /// Returns a new node with the same catalog but an empty log of recent changes.
    #[must_use]
    pub fn restarted(self) -> Self {
        Self::with_cluster(self.cluster, None)
    }

    fn with_cluster(cluster: Arc<FakeCluster>, files: Option<Arc<dyn crate::AccountFiles>>) -> Self {
        let registry = Arc::new(Registry::default());
        let clock = Clock::fixed(UnixMillis(1_800_000_000_000));
        let report = EnforcementReport {
            revision: u64::MAX,
            ..EnforcementReport::default()
        };
        let enforced = Arc::new(Mutex::new(report));
        let ready = Arc::new(Mutex::new(Readiness::default()));
        let report = enforced.clone();
        let readiness = ready.clone();
        let mut router = PeerRouter::default();
        let traffic = Arc::default();
        let sessions = registry.clone();
        let weak = Arc::downgrade(&cluster);
        let views = Arc::new(move || {
            weak.upgrade()
                .map(|cluster| ClusterHandle::view(&*cluster))
                .unwrap_or_default()
        });
        crate::peers::add_routes(&mut router, &registry, &traffic, views);
        let report = move || EnforcementReport {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            sessions: sessions.count(),
            ..report.lock().clone()
        };
        enforcement::add_route(&mut router, Arc::new(report));
        cluster.peers.lock().insert(NodeId(1), Arc::new(router));
        let node = cluster.handle(clock.clone());
        let api = AdminApi::new(AdminApiDeps {
            scanners: Scanners::new(ScriptPolicy::default(), &Metrics::default()),
            files,
            admin_files: None,
            as2_tester: Arc::new(|_| Box::pin(async { Default::default() })),
            storage_tester: Arc::new(|_, _| Box::pin(async { Default::default() })),
            node: node.clone(),
            registry: registry.clone(),
            audit: None,
            handlers: None,
            authenticator: Authenticator::new(AuthenticatorDeps::standalone(node.clone())).unwrap(),
            secret: Arc::new(|_| Some(Zeroizing::new([7; 32]))),
            health: NodeHealth {
                ready: Arc::new(move || readiness.lock().clone()),
                metrics: Arc::new(|_| "argosy_up 1\n".to_owned()),
                workers: Arc::new(Vec::new),
                warnings: Arc::new(Vec::new),
            },
            banned: Arc::new(move |address| {
                let bans = BanIndex::new(&node.view());
                let ban = bans.administrator_ban(address, node.clock.now());
                ban.map(|ban| format!("{address} is {ban}"))
            }),
        });
        Self {
            cluster,
            registry,
            traffic,
            clock,
            enforced,
            ready,
            api,
            router: std::sync::OnceLock::new(),
        }
    }

    /// Returns the present state.
    pub fn view(&self) -> Arc<argosy_model::catalog::View> {
        self.api.node.view()
    }

    /// Returns the API, to replace one of its parts. Panics if a request is still running.
    pub fn api_mut(&mut self) -> &mut AdminApi {
        self.router.take();
        Arc::get_mut(&mut self.api).unwrap()
    }

    /// Sends `request` to the router, with `origin` as an extension if it is given.
    pub async fn send(&self, mut request: http::Request<String>, origin: Option<Origin>) -> TestResponse {
        use http_body_util::BodyExt;
        use tower::ServiceExt;
        if let Some(origin) = origin {
            request.extensions_mut().insert(origin);
        }
        let response = self
            .router
            .get_or_init(|| self.api.router())
            .clone()
            .oneshot(request.map(axum::body::Body::from))
            .await
            .unwrap();
        let (parts, body) = response.into_parts();
        let bytes = body.collect().await.unwrap().to_bytes();
        TestResponse {
            status: parts.status.as_u16(),
            headers: parts.headers,
            body: serde_json::from_slice(&bytes).unwrap_or_default(),
            text: String::from_utf8_lossy(&bytes).into_owned(),
        }
    }

    /// Sends a request as root on the local socket. Each header has the form `name: value`.
    pub async fn request(&self, method: &str, path: &str, headers: &[&str], body: &str) -> TestResponse {
        let mut request = http::Request::builder().method(method).uri(path);
        for header in headers {
            let (name, value) = header.split_once(": ").unwrap();
            request = request.header(name, value);
        }
        self.send(request.body(body.to_owned()).unwrap(), Some(Origin::Local { uid: 0 }))
            .await
    }

    /// Puts a spec as root and asserts that the request succeeds.
    pub async fn put(&self, path: &str, spec: serde_json::Value) -> TestResponse {
        let body = serde_json::json!({ "spec": spec }).to_string();
        let response = self.request("PUT", &format!("/api/v1/{path}"), &[], &body).await;
        assert_eq!(response.status, 200, "{path}: {}", response.text);
        response
    }
}
