//! Node-to-node requests outside the Raft log: listing and closing sessions, draining, and querying enforced revisions.
//!
//! Requests and responses are JSON. The cluster crate transports them and accepts them only from members.

use std::collections::BTreeMap;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use argosy_automation::engine::Engine;
use argosy_cluster::{NodeId, PeerService, PeerServiceError};
use argosy_model::ids::{Name, SessionId};
use argosy_session::{CloseReason, Registry, Session};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::limits;
use super::traffic::TrafficSampler;

/// An invalid request or response between nodes.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum PeerMessageError {
    #[error("failed to encode a message: {0}")]
    Encode(#[source] serde_json::Error),
    #[error("failed to decode a `{route}` message: {error}")]
    Decode {
        route: String,
        #[source]
        error: serde_json::Error,
    },
    #[error("unknown route `{0}`")]
    UnknownRoute(String),
    #[error("`{0}` is not a session ID")]
    InvalidSessionId(String),
    #[error(transparent)]
    Drain(std::io::Error),
}

/// Route that lists sessions.
pub const SESSIONS: &str = "sessions";
/// Route that closes a session.
pub const CLOSE_SESSION: &str = "close-session";
/// Route that reports the enforced revision.
pub const ENFORCED: &str = "enforced";
/// Route that changes or reports the drain state.
pub const DRAIN: &str = "drain";
/// Route that reports the state of the event handlers. The request is ignored.
pub const HANDLERS: &str = "event-handlers";
/// Route that reports the traffic of the last hour. The request is ignored.
pub const TRAFFIC: &str = "traffic";

/// Route that lists an account's sessions on behalf of that account.
pub const ACCOUNT_SESSIONS: &str = "own-sessions";
/// Route that closes one of an account's sessions on behalf of that account.
pub const CLOSE_ACCOUNT_SESSION: &str = "close-own-session";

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
    /// Other problems that need an operator's attention, such as clock skew or a failing worker.
    #[serde(default)]
    pub advice: Vec<String>,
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
    /// Whether the node is drained, so that the leader moves its leases to other nodes.
    #[serde(default)]
    pub drained: bool,
    /// The version of Argosy.
    #[serde(default)]
    pub version: String,
    /// The number of open sessions.
    #[serde(default)]
    pub sessions: usize,
    /// The offset of the system clock from cluster time, positive if it is ahead. Offsets up to a minute are ignored.
    #[serde(default)]
    pub clock_offset_seconds: i64,
}

/// The result of a node's latest probe of a storage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageReport {
    /// What the probe found.
    pub state: StorageState,
    /// The details, unless the storage is healthy or pending.
    pub reason: Option<String>,
}

/// The state of a storage on one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StorageState {
    /// The storage has not been probed since it was created or changed.
    Pending,
    /// The storage passed the probe.
    Healthy,
    /// The storage works, but has no space for uploads.
    Full,
    /// The storage is missing or does not respond.
    Unreachable,
    /// The storage can be read but not written.
    Unwritable,
    /// The other nodes do not see the files that this node writes.
    NotShared,
}

impl StorageState {
    /// Returns the name used in the API and in metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Healthy => "healthy",
            Self::Full => "full",
            Self::Unreachable => "unreachable",
            Self::Unwritable => "unwritable",
            Self::NotShared => "not-shared",
        }
    }

    /// Returns whether the node cannot use the storage. A full storage still serves downloads and deletions.
    pub fn is_failure(self) -> bool {
        matches!(self, Self::Unreachable | Self::Unwritable | Self::NotShared)
    }
}

/// Callback that returns this node's report. Must be cheap.
pub type EnforcementSource = Arc<dyn Fn() -> EnforcementReport + Send + Sync>;

/// A session as it is reported between nodes and by the API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are documented on `Session`")]
pub struct SessionRow {
    pub id: String,
    pub account: String,
    pub provider: Option<String>,
    pub service: String,
    pub protocol: String,
    pub peer: String,
    /// Start time in RFC 3339 format.
    pub started_at: String,
    pub bytes_in: u64,
    pub bytes_out: u64,
    /// Bytes per second over the last few seconds.
    pub rate_in: u64,
    pub rate_out: u64,
    /// `password`, or the fingerprint of a key.
    pub credential: String,
}

impl SessionRow {
    /// Creates the row for an open session.
    pub fn from_session(session: &Session, traffic: &TrafficSampler) -> Self {
        let (rate_in, rate_out) = traffic.rates(session.id);
        Self {
            id: session.id.to_string(),
            account: session.account().to_string(),
            provider: session.provider().map(ToString::to_string),
            service: session.service.to_string(),
            protocol: session.protocol().to_owned(),
            peer: session.peer.to_string(),
            started_at: session.started_at.to_rfc3339(),
            bytes_in: session.bytes_in.load(Ordering::Relaxed),
            bytes_out: session.bytes_out.load(Ordering::Relaxed),
            rate_in,
            rate_out,
            credential: session.principal.credential.describe(),
        }
    }
}

/// Request for [`SESSIONS`]. A session must match every filter that is set.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ListSessionsRequest {
    /// Filter by account name.
    pub account: Option<String>,
    /// Filter by identity provider.
    pub provider: Option<String>,
    /// Filter by service name.
    pub service: Option<String>,
    /// Filter by protocol.
    pub protocol: Option<String>,
    /// Pagination cursor; only sessions with a greater ID match.
    pub after: Option<String>,
    /// Maximum number of sessions to return.
    pub limit: Option<usize>,
}

impl ListSessionsRequest {
    /// Returns whether `row` matches the request.
    pub fn matches(&self, row: &SessionRow) -> bool {
        let field_matches =
            |filter: &Option<String>, value: &str| filter.as_deref().is_none_or(|filter| filter == value);
        field_matches(&self.account, &row.account)
            && (self.provider.is_none() || self.provider == row.provider)
            && field_matches(&self.service, &row.service)
            && field_matches(&self.protocol, &row.protocol)
            && self.after.as_deref().is_none_or(|after| row.id.as_str() > after)
    }
}

/// Response to [`SESSIONS`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ListSessionsResponse {
    /// The matching sessions, ordered by ID; at most [`limits::MAX_LISTED_SESSIONS`].
    pub sessions: Vec<SessionRow>,
    /// Total number of sessions on the node, ignoring the filters.
    pub count: usize,
}

/// Request for [`CLOSE_SESSION`].
#[derive(Debug, Serialize, Deserialize)]
pub struct CloseSessionRequest {
    /// ID of the session to close.
    pub id: String,
}

/// Response to [`CLOSE_SESSION`] and [`CLOSE_ACCOUNT_SESSION`].
#[derive(Debug, Serialize, Deserialize)]
pub struct CloseSessionResponse {
    /// Whether the session was found on this node and closed.
    pub closed: bool,
}

/// Request for [`ACCOUNT_SESSIONS`]. The response is a list of [`AccountSessionRow`].
#[derive(Debug, Serialize, Deserialize)]
pub struct AccountSessionsRequest {
    /// The account, as `NAME` or `PROVIDER/NAME`.
    pub account: String,
}

/// A session as it is reported to its account.
#[derive(Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are documented on `Session`")]
pub struct AccountSessionRow {
    pub id: String,
    pub protocol: String,
    /// The client's IP address.
    pub from: String,
    /// Start time in Unix milliseconds.
    pub started_at: i64,
    pub credential: String,
    /// ID of the web session in hexadecimal, and its expiry time in Unix milliseconds.
    pub web: Option<(String, i64)>,
}

impl AccountSessionRow {
    fn from_session(session: &Session) -> Self {
        Self {
            id: session.id.to_string(),
            protocol: session.protocol().to_owned(),
            from: session.peer.ip().to_string(),
            started_at: session.started_at.0,
            credential: session.principal.credential.describe(),
            web: session
                .web_session()
                .map(|web| (format!("{:032x}", web.id), web.until.0)),
        }
    }
}

/// Request for [`CLOSE_ACCOUNT_SESSION`]. The response is a [`CloseSessionResponse`].
#[derive(Debug, Serialize, Deserialize)]
pub struct CloseAccountSessionRequest {
    /// ID of the session to close.
    pub id: String,
    /// The account that the session must belong to.
    pub account: String,
}

/// Request for [`ENFORCED`].
#[derive(Debug, Serialize, Deserialize)]
pub struct EnforcedRequest {
    /// The node responds as soon as it has enforced this revision.
    pub revision: u64,
    /// Maximum time to wait for the revision, in milliseconds. Capped at [`limits::PEER_DEADLINE`].
    pub wait_millis: u64,
}

/// Request for [`DRAIN`]. The response is a [`DrainProgress`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DrainRequest {
    /// Changes nothing.
    Query,
    /// Drains the node and lets its uploads and downloads finish.
    Drain,
    /// Drains the node and closes all its client connections now.
    Force,
    /// Returns the node to service.
    Undrain,
}

/// Response to [`DRAIN`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainProgress {
    /// Whether the node is drained.
    pub drained: bool,
    /// The number of remaining client connections, or `None` while the node accepts new ones.
    pub connections: Option<usize>,
}

/// Changes and reports the drain state of this node.
pub trait DrainControl: Send + Sync {
    /// Carries out `request`. Fails if the new state cannot be stored.
    fn handle(self: Arc<Self>, request: DrainRequest) -> BoxFuture<'static, std::io::Result<DrainProgress>>;
}

/// Handles requests from other members about this node.
pub struct PeerHandler {
    registry: Arc<Registry>,
    enforcement: EnforcementSource,
    drain: Option<Arc<dyn DrainControl>>,
    handlers: Option<Arc<Engine>>,
    /// Must be run by the owner of the handler, or the node reports no traffic.
    pub traffic: Arc<TrafficSampler>,
}

impl PeerHandler {
    /// Creates a handler that responds with data from `registry` and `enforcement`.
    pub fn new(registry: Arc<Registry>, enforcement: EnforcementSource) -> Arc<Self> {
        Arc::new(Self {
            registry,
            enforcement,
            drain: None,
            handlers: None,
            traffic: Arc::default(),
        })
    }

    /// Like [`new`](Self::new), for a node that can be drained and runs event handlers.
    pub fn with_drain(
        registry: Arc<Registry>,
        enforcement: EnforcementSource,
        drain: Arc<dyn DrainControl>,
        handlers: Arc<Engine>,
    ) -> Arc<Self> {
        Arc::new(Self {
            registry,
            enforcement,
            drain: Some(drain),
            handlers: Some(handlers),
            traffic: Arc::default(),
        })
    }

    /// Returns this node's session registry.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    fn sessions(&self, request: &ListSessionsRequest) -> ListSessionsResponse {
        let live = self.registry.list();
        let rows = live
            .iter()
            .map(|session| SessionRow::from_session(session, &self.traffic));
        let rows = rows.filter(|row| request.matches(row));
        let limit = request.limit.unwrap_or(usize::MAX);
        ListSessionsResponse {
            count: live.len(),
            sessions: rows.take(limit.min(limits::MAX_LISTED_SESSIONS)).collect(),
        }
    }

    fn account_sessions<'a>(&self, account: &'a str) -> impl Iterator<Item = Arc<Session>> + use<'a> {
        let live = self.registry.list().into_iter();
        live.filter(move |session| session.account_id().to_string() == account)
    }

    async fn enforced(&self, request: &EnforcedRequest) -> EnforcementReport {
        let wait = Duration::from_millis(request.wait_millis).min(limits::PEER_DEADLINE);
        let deadline = tokio::time::Instant::now() + wait;
        loop {
            let report = (self.enforcement)();
            if report.revision >= request.revision || tokio::time::Instant::now() >= deadline {
                return EnforcementReport {
                    version: env!("CARGO_PKG_VERSION").to_owned(),
                    sessions: self.registry.count(),
                    ..report
                };
            }
            tokio::time::sleep(limits::ENFORCED_POLL_INTERVAL).await;
        }
    }

    async fn handle(&self, route: &str, body: &[u8]) -> Result<Bytes, PeerMessageError> {
        match route {
            SESSIONS => encode(&self.sessions(&decode(route, body)?)),
            CLOSE_SESSION => {
                let request: CloseSessionRequest = decode(route, body)?;
                let id: SessionId = request
                    .id
                    .parse()
                    .map_err(|_| PeerMessageError::InvalidSessionId(request.id.escape_debug().to_string()))?;
                let closed = self.registry.close(id, CloseReason::Administrator);
                encode(&CloseSessionResponse { closed })
            }
            ACCOUNT_SESSIONS => {
                let request: AccountSessionsRequest = decode(route, body)?;
                let sessions = self
                    .account_sessions(&request.account)
                    .take(limits::MAX_LISTED_SESSIONS);
                encode(
                    &sessions
                        .map(|session| AccountSessionRow::from_session(&session))
                        .collect::<Vec<_>>(),
                )
            }
            CLOSE_ACCOUNT_SESSION => {
                let request: CloseAccountSessionRequest = decode(route, body)?;
                let id: SessionId = request
                    .id
                    .parse()
                    .map_err(|_| PeerMessageError::InvalidSessionId(request.id.escape_debug().to_string()))?;
                let target = self.account_sessions(&request.account).find(|session| session.id == id);
                let close_reason = || CloseReason::Revoked("ended by its account".to_owned());
                let closed = target.map(|session| session.close(close_reason())).is_some();
                encode(&CloseSessionResponse { closed })
            }
            DRAIN => {
                let drain = self
                    .drain
                    .clone()
                    .ok_or_else(|| PeerMessageError::UnknownRoute(DRAIN.to_owned()))?;
                encode(
                    &drain
                        .handle(decode(route, body)?)
                        .await
                        .map_err(PeerMessageError::Drain)?,
                )
            }
            HANDLERS => encode(&self.handlers.as_ref().map(|handlers| handlers.report())),
            TRAFFIC => encode(&self.traffic.minutes()),
            ENFORCED => encode(&self.enforced(&decode(route, body)?).await),
            unknown => Err(PeerMessageError::UnknownRoute(unknown.escape_debug().to_string())),
        }
    }
}

impl PeerService for PeerHandler {
    fn call<'a>(
        &'a self,
        _from: NodeId,
        route: &'a str,
        request: Bytes,
    ) -> Pin<Box<dyn Future<Output = Result<Bytes, PeerServiceError>> + Send + 'a>> {
        Box::pin(async move { Ok(self.handle(route, &request).await?) })
    }

    fn may_wait(&self, route: &str) -> bool {
        route == ENFORCED || route == DRAIN
    }

    fn is_drained(&self) -> bool {
        (self.enforcement)().drained
    }
}

/// Serializes a request or response.
pub fn encode<T: Serialize>(message: &T) -> Result<Bytes, PeerMessageError> {
    serde_json::to_vec(message)
        .map(Bytes::from)
        .map_err(PeerMessageError::Encode)
}

/// Deserializes a request or response of `route`.
pub fn decode<T: DeserializeOwned>(route: &str, bytes: &[u8]) -> Result<T, PeerMessageError> {
    serde_json::from_slice(bytes).map_err(|error| PeerMessageError::Decode {
        route: route.to_owned(),
        error,
    })
}
