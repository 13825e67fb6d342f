//! Peer requests that enforce an account's `max_sessions` and bandwidth limit across the cluster.
//!
//! [`slots`](crate::slots) does the counting, and [`bandwidth`](crate::bandwidth) computes the shares.

use std::sync::Arc;

use argosy_node::NodeHandle;
use argosy_node::peers::{PeerRoute, PeerRouter};
use argosy_node::supervisor::StopSignal;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, MissedTickBehavior};

use crate::Registry;
use crate::bandwidth::{EXCHANGE_INTERVAL, EXCHANGE_TIMEOUT, Flow};
use crate::slots::{BROADCAST_INTERVAL, LeaderClient, LeaderError, REQUEST_TIMEOUT, SlotRequest, SlotUpdate};

/// Requests a session slot from the leader, and returns whether it was granted.
const REQUEST_SLOT: PeerRoute<SlotRequest, bool> = PeerRoute::new("request-slot");
/// Reports the slots that the sender's sessions hold.
const UPDATE_SLOTS: PeerRoute<Vec<SlotUpdate>, ()> = PeerRoute::new("update-slots");
/// Returns a member's demand for each flow.
const DEMANDS: PeerRoute<Vec<Flow>, Vec<u64>> = PeerRoute::new("bandwidth-demand");

impl LeaderClient for NodeHandle {
    fn node_id(&self) -> u64 {
        self.id().0
    }

    fn request_slot(&self, request: SlotRequest) -> BoxFuture<'static, Result<bool, LeaderError>> {
        let node = self.clone();
        Box::pin(async move {
            let leader = node.confirmed_leader().ok_or(LeaderError::NoLeader)?;
            let granted = node.call(leader, REQUEST_SLOT, &request, REQUEST_TIMEOUT).await;
            granted.map_err(LeaderError::request)
        })
    }
}

/// Serves the routes for slots and bandwidth.
pub fn add_routes(router: &mut PeerRouter, node: &NodeHandle, registry: &Arc<Registry>) {
    let state = (node.clone(), registry.clone());
    router.add(REQUEST_SLOT, &state, |(node, registry), from, request| async move {
        if !node.is_confirmed_leader() {
            return Err(LeaderError::NotLeader.into());
        }
        Ok(registry.slots().try_grant(from.0, &request, Instant::now()))
    });
    router.add(UPDATE_SLOTS, registry, |registry, from, updates| async move {
        registry.slots().apply_updates(from.0, &updates, Instant::now());
        Ok(())
    });
    router.add(DEMANDS, registry, |registry, _, flows| async move {
        Ok(registry.bandwidth().demands(&flows, Instant::now()))
    });
}

/// Broadcasts the slots held by this node's sessions. Returns once `stop` is set, all slots are released, and the
/// release has been broadcast.
pub async fn broadcast_updates(node: NodeHandle, registry: Arc<Registry>, mut stop: StopSignal) {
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

        let node = node.clone();
        let calls = async move { node.call_others(UPDATE_SLOTS, &updates, BROADCAST_INTERVAL).await };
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

/// Keeps this node's shares up to date. Sends nothing while no limited account transfers data on this node.
pub async fn exchange_demands(node: NodeHandle, registry: Arc<Registry>) {
    let mut timer = tokio::time::interval(EXCHANGE_INTERVAL);
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        timer.tick().await;
        let mut others = node.status().members;
        others.remove(&node.id());
        let flows = registry.bandwidth().start_exchange(others.len(), Instant::now());
        if flows.is_empty() {
            continue;
        }
        let answers = node.call_others(DEMANDS, &flows, EXCHANGE_TIMEOUT).await;
        let answers: Vec<_> = answers.into_iter().filter_map(|answer| answer.result.ok()).collect();
        registry.bandwidth().finish_exchange(&flows, &answers, Instant::now());
    }
}
