//! An in-process fake cluster for tests. It runs the real catalog, and its members can be made unreachable.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use argosy_auth::Authenticator;
use argosy_auth::lockout::bans::BanIndex;
use argosy_automation::scan::Scanners;
use argosy_automation::script::ScriptPolicy;
use argosy_cluster::{
    ApplyContext, ClusterStatus, Committed, IssuedJoinToken, Member, NodeError, NodeId, PeerError, PeerService,
    ProposeError, ReadError, RequestId, Row, RowQuery, StateMachine,
};
use argosy_events::Journal;
use argosy_events::metrics::Metrics;
use argosy_model::catalog::{Catalog, Command, Outcome, View, history};
use argosy_model::clock::{Clock, UnixMillis};
use argosy_session::Registry;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use zeroize::Zeroizing;

use super::cluster_handle::ClusterHandle;
use super::peers::{EnforcementReport, PeerHandler};
use super::security::authn::Origin;
use super::{AdminApi, AdminApiDeps, NodeHealth, Readiness};

/// The body hash and result of a request, stored for deduplication.
type RecordedRequest = ([u8; 32], Committed<Outcome>);

/// A fake cluster that applies proposals immediately and can inject faults.
pub struct FakeCluster {
    state: Mutex<(Catalog, u64)>,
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
    pub peers: Mutex<BTreeMap<NodeId, Arc<PeerHandler>>>,
    members: Mutex<BTreeMap<NodeId, Member>>,
    revisions: tokio::sync::watch::Sender<u64>,
    /// The stored rows, including those of the history.
    pub rows: Mutex<BTreeMap<Vec<u8>, Vec<u8>>>,
    /// History rows up to this revision are pruned after each read.
    pub prune_history_up_to: AtomicU64,
}

impl FakeCluster {
    fn new() -> Arc<Self> {
        let member = |name: &str| Member {
            name: name.to_owned(),
            peer_address: std::net::SocketAddr::from(([127, 0, 0, 1], 7400)).into(),
            fingerprint: [0xab; 32],
            voter: true,
            permanent_learner: false,
        };
        Arc::new(Self {
            state: Mutex::new((Catalog::default(), 0)),
            requests: Mutex::default(),
            quorum: AtomicBool::new(true),
            lose_outcomes: AtomicBool::new(false),
            lose_quorum_on_removal: AtomicBool::new(false),
            interrupt_removal: AtomicBool::new(false),
            removal_gate: tokio::sync::Mutex::default(),
            data_key: 1.into(),
            oldest_data_key: 1.into(),
            feature_level: Catalog::MAX_FEATURE_LEVEL.into(),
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

    fn propose_now(
        &self,
        request: RequestId,
        body_hash: [u8; 32],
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
        // As in a real cluster, what is applied is decoded from the log.
        let command = Catalog::decode_command(&Catalog::encode_command(&command.clone().encode())).unwrap();
        let mut state = self.state.lock();
        state.1 += 1;
        let revision = state.1;
        let context = ApplyContext {
            revision,
            feature_level: self.feature_level.load(Ordering::SeqCst),
        };
        let argosy_cluster::Applied { outcome, changes } = state.0.apply(context, &command);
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
        body_hash: [u8; 32],
        command: Command,
        _deadline: Duration,
    ) -> BoxFuture<'_, Result<Committed<Outcome>, ProposeError>> {
        Box::pin(async move { self.propose_now(request, body_hash, &command) })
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

    fn view(&self) -> Arc<View> {
        let state = self.state.lock();
        Arc::new(state.0.view(state.1))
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

    fn linearize(&self, _deadline: Duration) -> BoxFuture<'_, Result<u64, ReadError>> {
        Box::pin(async move {
            if self.quorum.load(Ordering::SeqCst) {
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
        let (id, text) = (
            argosy_crypto::random().unwrap(),
            format!("argosy-join-{}", ttl.as_secs()),
        );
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
                return Err(NodeError("the connection to the leader was lost".to_owned()));
            }
            // Node 7 represents a node whose removal was interrupted.
            if self.members.lock().remove(&node).is_none() && node != NodeId(7) {
                return Err(NodeError(format!("node {node} is not a member")));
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
        Box::pin(async move { Err(NodeError("node-2 is not up to date".to_owned())) })
    }

    fn set_voter(&self, node: NodeId, voter: bool) -> BoxFuture<'_, Result<(), NodeError>> {
        if let Some(member) = self.members.lock().get_mut(&node) {
            (member.voter, member.permanent_learner) = (voter, !voter);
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
                return Err(NodeError("the data key is no longer available".to_owned()));
            }
            let secret = sealed[4..]
                .strip_prefix(context)
                .ok_or(NodeError("context mismatch".to_owned()))?;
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

/// A node's admin API on a [`FakeCluster`], with the state that tests control.
pub struct TestNode {
    /// The fake cluster.
    pub cluster: Arc<FakeCluster>,
    /// Registry of this node's sessions.
    pub registry: Arc<Registry>,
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
        Self::with_cluster(FakeCluster::new())
    }

    /// Returns a new node with the same catalog but an empty log of recent changes.
    #[must_use]
    pub fn restarted(self) -> Self {
        Self::with_cluster(self.cluster)
    }

    fn with_cluster(cluster: Arc<FakeCluster>) -> Self {
        let registry = Arc::new(Registry::default());
        let clock = Clock::fixed(UnixMillis(1_800_000_000_000));
        let report = EnforcementReport {
            revision: u64::MAX,
            ..EnforcementReport::default()
        };
        let enforced = Arc::new(Mutex::new(report));
        let ready = Arc::new(Mutex::new(Readiness::default()));
        let (report, readiness) = (enforced.clone(), ready.clone());
        let peers = PeerHandler::new(registry.clone(), Arc::new(move || report.lock().clone()));
        cluster.peers.lock().insert(NodeId(1), peers);
        let api = AdminApi::new(AdminApiDeps {
            scanners: Scanners::new(ScriptPolicy::default(), &Metrics::default()),
            files: None,
            storage_tester: Arc::new(|_, _| Box::pin(async { Default::default() })),
            cluster: cluster.clone(),
            registry: registry.clone(),
            journal: Journal::default(),
            clock: clock.clone(),
            audit: None,
            handlers: None,
            authenticator: {
                let cluster = cluster.clone();
                Authenticator::new(Arc::new(move || cluster.view()), clock.clone()).unwrap()
            },
            secret: Arc::new(|_| Some(Zeroizing::new([7; 32]))),
            node: "node-1".to_owned(),
            health: NodeHealth {
                ready: Arc::new(move || readiness.lock().clone()),
                metrics: Arc::new(|| "argosy_up 1\n".to_owned()),
                workers: Arc::new(|| serde_json::json!([])),
                warnings: Arc::new(Vec::new),
            },
            banned: {
                let (cluster, clock) = (cluster.clone(), clock.clone());
                Arc::new(move |address| {
                    let bans = BanIndex::new(&cluster.view());
                    let ban = bans.administrator_ban(address, clock.now());
                    ban.map(|ban| format!("{address} is {ban}"))
                })
            },
        });
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(api.change_recorder.clone().run());
        }
        Self {
            cluster,
            registry,
            clock,
            enforced,
            ready,
            api,
            router: std::sync::OnceLock::new(),
        }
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
