//! Peer requests that enforce an account's `max_sessions` across the cluster. A login requests a slot from the leader,
//! and each node broadcasts the slots that it holds.
//!
//! `argosy_session::slots` does the counting. Until all nodes support these requests, each node counts only its own
//! sessions.

use std::sync::Arc;

use argosy_admin::peers;
use argosy_cluster::{Cluster, NodeId, PeerServiceError};
use argosy_model::catalog::Catalog;
use argosy_session::Registry;
use argosy_session::slots::{BROADCAST_INTERVAL, LeaderClient, LeaderError, REQUEST_TIMEOUT, SlotRequest, SlotUpdate};
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};

use super::bans::BanCoordinator;

/// Peer route on which a node requests a session slot from the leader.
pub const REQUEST_SLOT_ROUTE: &str = "request-slot";
/// Peer route on which a node reports the slots that its sessions hold.
pub const UPDATE_SLOTS_ROUTE: &str = "update-slots";

/// Sends the session registry's slot requests to the Raft leader.
pub struct SlotLeaderClient(pub Cluster<Catalog>);

impl LeaderClient for SlotLeaderClient {
    fn node_id(&self) -> u64 {
        self.0.id().0
    }

    fn request_slot(&self, slot_request: SlotRequest) -> BoxFuture<'static, Result<bool, LeaderError>> {
        Box::pin(request_from_leader(self.0.clone(), slot_request))
    }
}

async fn request_from_leader(cluster: Cluster<Catalog>, slot_request: SlotRequest) -> Result<bool, LeaderError> {
    let status = cluster.status();

    let leader = status.leader.filter(|_| status.quorum).ok_or(LeaderError::NoLeader)?;
    let response = cluster
        .call(
            leader,
            REQUEST_SLOT_ROUTE,
            peers::encode(&slot_request).map_err(LeaderError::request)?,
            REQUEST_TIMEOUT,
        )
        .await;
    let response = response.map_err(LeaderError::request)?;
    peers::decode(REQUEST_SLOT_ROUTE, &response).map_err(LeaderError::request)
}

/// Handles a request from node `from` on either of the two routes.
pub fn handle_request(
    coordinator: &BanCoordinator,
    registry: &Registry,
    from: NodeId,
    route: &str,
    request: &[u8],
) -> Result<Bytes, PeerServiceError> {
    let (slots, now) = (registry.slots(), Instant::now());
    if route == REQUEST_SLOT_ROUTE {
        coordinator.require_leader()?;
        let slot_request: SlotRequest = peers::decode(route, request)?;
        return Ok(peers::encode(&slots.try_grant(from.0, &slot_request, now))?);
    }
    let updates: Vec<SlotUpdate> = peers::decode(route, request)?;
    slots.apply_updates(from.0, &updates, now);
    Ok(peers::encode(&())?)
}

/// Broadcasts the slots held by this node's sessions. Returns once `stop` is set, all slots are released, and the
/// release has been broadcast.
pub async fn broadcast_updates(cluster: Cluster<Catalog>, registry: Arc<Registry>, mut stop: watch::Receiver<bool>) {
    let mut timer = tokio::time::interval(BROADCAST_INTERVAL);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut done = false;
    while !done {
        let full_update = tokio::select! {
            () = registry.slots().changed() => false,
            _ = timer.tick() => true,
            _ = stop.wait_for(|stop| *stop), if !registry.holds_slots() => {
                done = true;
                false
            }
        };
        let updates = registry.take_slot_updates(full_update);
        if updates.is_empty() {
            continue;
        }
        let Ok(updates) = peers::encode(&updates) else {
            continue;
        };
        let own_id = cluster.id();
        let others = cluster.status().members.into_keys().filter(|id| *id != own_id);
        let calls = others.map(|id| {
            let (cluster, updates) = (cluster.clone(), updates.clone());
            async move { cluster.call(id, UPDATE_SLOTS_ROUTE, updates, BROADCAST_INTERVAL).await }
        });
        let calls = join_all(calls.collect::<Vec<_>>());
        let is_stopping = *stop.borrow();
        if is_stopping {
            // There may be no later broadcast, so wait for delivery. Clients that reconnect to another node must find
            // their slots free.
            calls.await;
        } else {
            // Do not wait for unresponsive nodes. A node that misses an update gets the next full one.
            tokio::spawn(calls);
        }
    }
}
