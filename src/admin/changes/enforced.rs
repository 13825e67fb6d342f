//! Implements `wait=enforced` by polling every member until it has enforced a revision or the timeout expires.
//!
//! A timeout affects only the reported member states, never the HTTP status, because the change is already committed.

use std::sync::Arc;
use std::time::Duration;

use argosy_cluster::{NodeId, PeerError};
use argosy_model::catalog::{Kind, Transaction};
use futures_util::future::join_all;
use serde_json::{Map, Value, json};
use tokio::time::Instant;

use crate::peers::{ENFORCED, EnforcedRequest, EnforcementReport, decode, encode};
use crate::{AdminApi, limits};

/// The condition to wait for.
#[derive(Debug, Clone, Copy)]
pub struct EnforcementTarget {
    /// The revision that members must have enforced.
    pub revision: u64,
    /// Whether a listener that fails to open makes a member's state `failed`.
    pub check_listeners: bool,
}

/// Returns whether a change affects listeners or the keys and certificates that they use.
///
/// Any other change counts as enforced even on a node where a listener has failed. Otherwise a revoked account would be
/// reported as still having access.
pub fn affects_listeners(transaction: &Transaction) -> bool {
    let puts = transaction.puts.iter().map(|(_, spec)| spec.kind());
    let deletes = transaction.deletes.iter().map(|key| key.kind);
    // Includes the objects that an applied file lists but does not change.
    let expected = transaction.expected.iter().map(|(key, _)| key.kind);
    let mut kinds = puts.chain(deletes).chain(expected);
    kinds.any(|kind| [Kind::Service, Kind::HostKey, Kind::Authority, Kind::Certificate].contains(&kind))
}

/// The enforcement state of one member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MemberState {
    /// The member has swapped its view, closed sessions and tried to open its ports.
    Enforced,
    /// The member has not reached the revision yet.
    Pending(String),
    /// The member tried to enforce the revision, but a step failed.
    Failed(String),
    /// The member did not respond.
    Unreachable(String),
}

impl MemberState {
    fn to_json(&self) -> Value {
        match self {
            Self::Enforced => json!({ "state": "enforced" }),
            Self::Pending(reason) => json!({ "state": "pending", "reason": reason }),
            Self::Failed(reason) => json!({ "state": "failed", "reason": reason }),
            Self::Unreachable(reason) => json!({ "state": "unreachable", "reason": reason }),
        }
    }
}

/// Waits until every member has enforced `target`, for at most `timeout`. Returns their states, keyed by node name.
pub async fn wait_for_members(api: &Arc<AdminApi>, target: EnforcementTarget, timeout: Duration) -> Value {
    let expires_at = Instant::now() + timeout;
    let members = api.cluster.status().members;
    let states = join_all(members.into_iter().map(|(id, member)| async move {
        let state = member_state(api, id, target, expires_at).await;
        (member.name, state.to_json())
    }));
    Value::Object(states.await.into_iter().collect::<Map<_, _>>())
}

async fn member_state(api: &AdminApi, node: NodeId, target: EnforcementTarget, expires_at: Instant) -> MemberState {
    loop {
        let remaining = expires_at.saturating_duration_since(Instant::now());
        let state = query_member(api, node, target, remaining).await;
        let remaining = expires_at.saturating_duration_since(Instant::now());
        match state {
            MemberState::Enforced | MemberState::Failed(_) => return state,
            _ if remaining.is_zero() => return state,
            MemberState::Pending(_) => {}
            MemberState::Unreachable(_) => tokio::time::sleep(limits::RETRY_DELAY.min(remaining)).await,
        }
    }
}

async fn query_member(api: &AdminApi, node: NodeId, target: EnforcementTarget, remaining: Duration) -> MemberState {
    let EnforcementTarget {
        revision,
        check_listeners,
    } = target;
    // The member waits for only half of the deadline, so that it responds before the call times out.
    let deadline = limits::PEER_DEADLINE.min(remaining.max(limits::RETRY_DELAY));
    let request = EnforcedRequest {
        revision,
        wait_millis: u64::try_from((deadline / 2).as_millis()).unwrap_or(0),
    };
    let response = match encode(&request) {
        Ok(request) => api.cluster.call(node, ENFORCED, request, deadline).await,
        Err(reason) => return MemberState::Failed(reason.to_string()),
    };
    let report: EnforcementReport = match response.map(|bytes| decode(ENFORCED, &bytes)) {
        Ok(Ok(report)) => report,
        Ok(Err(error)) => return MemberState::Failed(error.to_string()),
        Err(PeerError::Rejected(reason)) => return MemberState::Failed(reason),
        Err(PeerError::Unreachable(reason)) => return MemberState::Unreachable(reason),
    };
    if report.revision < revision {
        MemberState::Pending(format!("has only enforced revision {}", report.revision))
    } else if report.failures.is_empty() || !check_listeners {
        MemberState::Enforced
    } else {
        MemberState::Failed(report.failures.join("; "))
    }
}
