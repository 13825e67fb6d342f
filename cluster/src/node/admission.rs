//! Answers the empty nodes that have the bootstrap secret. See [`crate::bootstrap`].

use std::net::SocketAddr;
use std::sync::Arc;

use tokio::time::Instant;

use super::lifecycle::Node;
use super::limits;
use crate::bootstrap::protocol::{ReplyV1, RequestV1};
use crate::{NodeId, StateMachine};

impl<M: StateMachine> Node<M> {
    pub(super) async fn answer_empty_node(self: &Arc<Self>, from: SocketAddr, request: RequestV1) -> ReplyV1 {
        match request {
            RequestV1::Query { name, address } => {
                let by_name = self
                    .core
                    .cluster_rows()
                    .nodes()
                    .into_iter()
                    .find(|(_, known)| *known == name);
                let mut members = self.core.metrics().members.into_iter();
                let by_address = members.find(|(_, member)| member.peer_address == address);
                ReplyV1::Member {
                    cluster: self.identity.cluster.0,
                    former: by_name.map(|(id, _)| id).or(by_address.map(|(id, _)| id)),
                }
            }
            RequestV1::Vote { .. } => ReplyV1::Refused("it has data".to_owned()),
            RequestV1::Admit { former } => {
                // A removal must finish even if the caller disconnects.
                let node = self.clone();
                let admitted = tokio::spawn(async move { node.admit_empty_node(from, former).await }).await;
                let admitted = admitted.map_err(|error| error.to_string()).flatten();
                admitted.map_or_else(ReplyV1::Refused, ReplyV1::Token)
            }
        }
    }

    async fn admit_empty_node(self: &Arc<Self>, from: SocketAddr, former: Option<NodeId>) -> Result<String, String> {
        let admission = self.admission.as_ref().ok_or("it has no bootstrap secret")?;
        let _slot = self
            .bootstrap_slot
            .try_acquire()
            .map_err(|_| "it is admitting another node")?;
        self.linearize(limits::TOKEN_LOOKUP_TIMEOUT).await.map_err(|_| {
            "it has no quorum; start the other nodes, or, if most have lost their data, run `argosy node recover` \
             on this peer"
        })?;
        if let Some(former) = former {
            if self.is_running(former).await {
                return Err(format!(
                    "node {former} has the same name or address, and is running; stop it, or choose another name"
                ));
            }
            tracing::warn!(
                %from,
                %former,
                "an empty node with the bootstrap secret replaces a node that does not answer"
            );
        }
        (admission.admit)(former).await
    }

    /// Returns whether `node` answers within the time that a lost connection takes to come back.
    async fn is_running(&self, node: NodeId) -> bool {
        let deadline = Instant::now() + limits::QUORUM_CHECK_TIMEOUT;
        while node != self.id && self.ping(node, limits::PING_TIMEOUT).await.is_err() {
            if Instant::now() >= deadline {
                return false;
            }
            tokio::time::sleep(limits::LEADER_POLL_INTERVAL).await;
        }
        true
    }
}
