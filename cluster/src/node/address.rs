//! Changes the address of a member that was restarted with another one.
//!
//! The others cannot reach such a member, but it can reach them, and announces its address to one at a time. The receiver
//! uses the address until the leader has recorded it, so the change also works if the quorum depends on that member.
//! Members are authenticated by their keys, so an address cannot make one node count as another.

use std::sync::Arc;

use argosy_util::error::Message;
use bytes::Bytes;
use tokio::time::Instant;

use super::lifecycle::Node;
use super::messages::{MembershipReplyV1, MembershipRequestV1};
use super::{limits, serve};
use crate::raft::{Metrics, NodeRecord};
use crate::transport::{Lane, StatusError};
use crate::{NodeError, NodeId, PeerAddress, StateMachine};

impl<M: StateMachine> Node<M> {
    /// Returns the address with which this node was started, as the body of a message.
    pub(super) fn encode_address(&self) -> Bytes {
        Bytes::from(self.identity.peer_address.to_string())
    }

    /// Returns whether the membership has `node` with an address other than `address`.
    fn has_other_address(&self, node: NodeId, address: &PeerAddress) -> bool {
        let metrics = self.core.metrics();
        let record = metrics.members.get(&node);
        record.is_some_and(|record| record.peer_address != *address)
    }

    /// Announces this node's address to every peer. Succeeds if one of them has it in its membership afterwards.
    async fn announce_address(self: &Arc<Self>) -> Result<(), NodeError> {
        let is_only_voter = self.core.metrics().voters.iter().eq([&self.id]);
        if is_only_voter {
            let request = MembershipRequestV1::SetAddress(self.id, self.identity.peer_address.clone());
            return self.change_membership(request).await;
        }

        let peers: Vec<NodeId> = self.peers.borrow().keys().copied().collect();
        let mut errors = Vec::new();
        for peer in &peers {
            let body = self.encode_address();
            let call = self.client.call(
                *peer,
                Lane::Peer,
                serve::ANNOUNCE_ADDRESS,
                body,
                limits::ANNOUNCEMENT_TIMEOUT,
            );
            if let Err(error) = call.await {
                errors.push(error.to_string());
            }
        }

        if errors.len() == peers.len() {
            return Err(NodeError::new(errors.join("; ")));
        }

        Ok(())
    }

    /// Handles an announcement. Completes even if the caller disconnects.
    pub(super) async fn handle_announcement(self: &Arc<Self>, from: NodeId, body: &[u8]) -> Result<Bytes, StatusError> {
        let address = String::from_utf8_lossy(body).parse::<PeerAddress>();
        let address = address.map_err(|error| StatusError::new(400, error.to_string()))?;
        if !self.has_other_address(from, &address) {
            return Ok(Bytes::new());
        }
        match tokio::spawn(self.clone().adopt_address(from, address)).await {
            Ok(Ok(())) => Ok(Bytes::new()),
            Ok(Err(error)) => Err(StatusError::new(409, error)),
            Err(error) => Err(StatusError::new(503, format!("the change was aborted: {error}"))),
        }
    }

    async fn adopt_address(self: Arc<Self>, node: NodeId, address: PeerAddress) -> Result<(), NodeError> {
        let slot = self.announcement_slot.try_acquire();
        let _slot = slot.map_err(|_| NodeError::new("another change of an address is in progress"))?;
        // A copy of a machine must not take the place of the original. One node may well answer at both addresses.
        let query = self.client.call(
            node,
            Lane::Peer,
            serve::ADDRESS,
            Bytes::new(),
            limits::OLD_ADDRESS_TIMEOUT,
        );
        let expected = Bytes::from(address.to_string());
        if query.await.is_ok_and(|reply| reply != expected) {
            return Err(NodeError::new(Message::hinted(
                "a node with the same key is running at the old address",
                "never start a node from a copy of a data directory",
            )));
        }
        *self.announced.lock() = Some((node, address.clone()));
        self.refresh_peers();
        let result = self.record_if_reachable(node, address).await;
        *self.announced.lock() = None;
        result
    }

    async fn record_if_reachable(self: &Arc<Self>, node: NodeId, address: PeerAddress) -> Result<(), NodeError> {
        // An attempt to connect to the old address may have to end first.
        let deadline = Instant::now() + limits::NEW_ADDRESS_TIMEOUT;
        while let Err(error) = self.ping(node, limits::PING_TIMEOUT).await {
            if Instant::now() >= deadline {
                return Err(NodeError::new(format!(
                    "{} cannot connect to {address}: {error}",
                    self.identity.name
                )));
            }
            tokio::time::sleep(limits::RECONCILE_INTERVAL).await;
        }
        self.change_membership(MembershipRequestV1::SetAddress(node, address))
            .await
    }

    /// Changes the address in a member's record. The caller must hold `membership_lock`.
    pub(super) async fn set_address_as_leader(
        &self,
        node: NodeId,
        address: PeerAddress,
        metrics: &Metrics,
    ) -> MembershipReplyV1 {
        let Some(old) = metrics.members.get(&node) else {
            return MembershipReplyV1::Failed("it is not a member".into());
        };

        if old.peer_address == address {
            return MembershipReplyV1::Done;
        }
        if metrics.voters != metrics.settled_voters {
            return MembershipReplyV1::Failed("a change of the voters is in progress".into());
        }

        let record = NodeRecord {
            peer_address: address.clone(),
            ..old.clone()
        };
        if let Err(error) = self.core.replace_record(node, record).await {
            return MembershipReplyV1::Failed(Message::new(error.to_string()));
        }

        tracing::info!(%node, from = %old.peer_address, to = %address, "changed the address of a member");
        MembershipReplyV1::Done
    }
}

/// Announces this node's address while the membership has another one.
pub(super) async fn announcement_loop<M: StateMachine>(node: Arc<Node<M>>) {
    let address = &node.identity.peer_address;
    let mut logged = false;
    loop {
        tokio::time::sleep(limits::ANNOUNCEMENT_INTERVAL).await;
        let has_moved = node.has_other_address(node.id, address);
        // Without a leader, this node's copy of the membership may be outdated.
        if !has_moved && !node.is_leaderless() {
            logged = false;
            continue;
        }
        let result = node.announce_address().await;
        if let Err(error) = result
            && has_moved
            && !logged
        {
            logged = true;
            tracing::warn!(%address, %error, "the cluster has not recorded the new peer address of this node; retrying");
        }
    }
}
