//! The requests that the admin API sends to members about their sessions, traffic, drain state and transfers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use argosy_api::transfers::{TransferCommand, TransferError, TransferReply, TransferReport};
use argosy_model::health::{DrainProgress, DrainRequest};
use argosy_model::ids::{Name, SessionId};
use argosy_node::peers::{PeerRoute, PeerRouter};
use argosy_session::{CloseReason, Registry, Session};
use serde::{Deserialize, Serialize};

use super::limits;
use super::traffic::{Minutes, TrafficSampler};

/// Lists sessions.
pub const SESSIONS: PeerRoute<ListSessionsRequest, ListSessionsResponse> = PeerRoute::new("sessions");
/// Closes a session, and returns whether the member had it.
pub const CLOSE_SESSION: PeerRoute<SessionId, bool> = PeerRoute::new("close-session");
/// Reports the traffic of the last hour.
pub const TRAFFIC: PeerRoute<(), Minutes> = PeerRoute::new("traffic");
/// Changes or reports the drain state.
pub const DRAIN: PeerRoute<DrainRequest, DrainProgress> = PeerRoute::new("drain").waiting();
/// Reports on the transfers whose leases the member holds.
pub const REPORTS_ROUTE: PeerRoute<(), BTreeMap<Name, TransferReport>> = PeerRoute::new("transfer-reports");
/// Has the holder of the named transfer's lease carry out a command.
pub const COMMAND_ROUTE: PeerRoute<(Name, TransferCommand), Result<TransferReply, TransferError>> =
    PeerRoute::new("transfer-command").waiting();
/// Time after which a member abandons a [`TransferCommand`].
pub const COMMAND_TIMEOUT: Duration = Duration::from_secs(25);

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

/// Serves [`SESSIONS`], [`CLOSE_SESSION`] and [`TRAFFIC`].
pub fn add_routes(router: &mut PeerRouter, registry: &Arc<Registry>, traffic: &Arc<TrafficSampler>) {
    let state = (registry.clone(), traffic.clone());
    router.add(SESSIONS, &state, |(registry, traffic), _, request| async move {
        let live = registry.list();
        let rows = live.iter().map(|session| session_row(session, &traffic));
        let limit = request.limit.unwrap_or(usize::MAX).min(limits::MAX_LISTED_SESSIONS);
        Ok(ListSessionsResponse {
            count: live.len(),
            sessions: rows.filter(|row| request.matches(row)).take(limit).collect(),
        })
    });
    router.add(CLOSE_SESSION, registry, |registry, _, id| async move {
        Ok(registry.close(id, CloseReason::Administrator))
    });
    router.add(TRAFFIC, traffic, |traffic, _, ()| async move { Ok(traffic.minutes()) });
}

fn session_row(session: &Session, traffic: &TrafficSampler) -> SessionRow {
    let (rate_in, rate_out) = traffic.rates(session.id);
    SessionRow {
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
