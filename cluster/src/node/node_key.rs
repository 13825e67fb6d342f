//! Rotation of a node's key, in three steps:
//!
//! 1. The node adds the fingerprint of a new key to its membership record, and waits until *every* member has stored
//!    that. A member that missed the step could never authenticate the node again.
//! 2. The node stores the key and uses it.
//! 3. The old fingerprint is removed from the record.
//!
//! If the node crashes before step 2, the new key is lost and its fingerprint has no effect. After step 2, the node
//! performs step 3 when it finds that it is pending.

use std::sync::Arc;

use argosy_util::error::Message;
use bytes::Bytes;
use tokio::time::Instant;

use super::keys::run_blocking;
use super::lifecycle::Node;
use super::messages::{KeyChangeV1, MembershipReplyV1, MembershipRequestV1};
use super::{Cluster, limits, serve};
use crate::envelope::wire::Framed;
use crate::identity::NodeKey;
use crate::raft::{Metrics, NodeRecord};
use crate::transport::{CallError, Lane};
use crate::{NodeError, NodeId, StateMachine};

impl<M: StateMachine> Cluster<M> {
    /// Replaces the key of the member `target` and returns the fingerprint of the new key. On success, no member accepts
    /// the old key.
    ///
    /// Fails unless all members are reachable. It is safe to repeat after any failure.
    pub async fn rotate_node_key(&self, target: NodeId) -> Result<[u8; 32], NodeError> {
        let node = self.node();
        let last_step = if target == node.id {
            node.switch_key().await?
        } else {
            let timeout = limits::KEY_ROTATION_TIMEOUT;
            let call = node
                .client
                .call(target, Lane::Peer, serve::SWITCH_KEY, Bytes::new(), timeout);
            let reply = call.await.map_err(|error| match error {
                CallError::Rejected { message, .. } => NodeError::new(message),
                error => NodeError::new(Message::hinted(
                    format!("cannot reach the node ({error})"),
                    "repeat the command when it is up",
                )),
            })?;
            KeyChangeV1::decode(&reply).map_err(|e| NodeError::new(e.to_string()))?
        };

        let request = MembershipRequestV1::ChangeKey(last_step.clone());
        // This step closes the connections that use the old key, which may include the one that it is sent on.
        if node.change_membership(request.clone()).await.is_err() {
            node.change_membership(request).await.map_err(|error| {
                NodeError::new(Message::caused(
                    "the node uses its new key, but some members may accept the old one until they catch up",
                    &error,
                ))
            })?;
        }

        Ok(last_step.to.0)
    }
}

impl<M: StateMachine> Node<M> {
    /// Performs steps 1 and 2, and returns the change for step 3. Completes even if the caller disconnects.
    pub(super) async fn switch_key(self: &Arc<Self>) -> Result<KeyChangeV1, NodeError> {
        let task = self.runtime.spawn(self.clone().announce_and_install_key());
        task.await
            .unwrap_or_else(|e| Err(NodeError::new(format!("the rotation was aborted: {e}"))))
    }

    async fn announce_and_install_key(self: Arc<Self>) -> Result<KeyChangeV1, NodeError> {
        let unchanged = |reason: String| NodeError::new(format!("{reason}; the node keeps its key"));

        let slot = self.key_rotation_slot.try_acquire();
        let _slot = slot.map_err(|_| NodeError::new("the key of this node is already being rotated"))?;

        let unreachable = self.members_that_fail(serve::PING, Bytes::new()).await;
        if !unreachable.is_empty() {
            return Err(unchanged(format!(
                "every member must learn the new key, but these are unreachable: {}; start or remove them and repeat \
                 the command",
                unreachable.join(", ")
            )));
        }

        self.authority()?;
        let metrics = self.core.metrics();
        if metrics.leader == Some(self.id) && metrics.voters.len() > 1 {
            // A leader would reject changes while all its connections are being replaced.
            self.change_membership(MembershipRequestV1::Transfer(None)).await?;
        }

        let confirmed = self.linearize(limits::ROTATION_STEP_TIMEOUT).await;
        confirmed.map_err(|error| unchanged(error.to_string()))?;

        let key = NodeKey::generate()?;
        let old = self.credentials.fingerprint();
        let new = key.fingerprint();
        let recorded = self.core.metrics().members.get(&self.id).map(fingerprints);
        let announcement = KeyChangeV1 {
            node: self.id,
            from: recorded.ok_or_else(|| unchanged("the node is not a member".into()))?,
            to: (old, Some(new)),
        };

        let announced = self
            .change_membership(MembershipRequestV1::ChangeKey(announcement))
            .await;
        announced.map_err(|error| unchanged(error.to_string()))?;

        let node = self.clone();
        run_blocking(move || {
            let _guard = node.credentials_lock.lock();
            node.install_credentials(&key, &node.authority()?)
        })
        .await?;

        tracing::info!(fingerprint = hex::encode(new), "switched to a new node key");
        Ok(self.last_step(old, new))
    }

    fn last_step(&self, old: [u8; 32], new: [u8; 32]) -> KeyChangeV1 {
        KeyChangeV1 {
            node: self.id,
            from: (old, Some(new)),
            to: (new, None),
        }
    }

    /// Performs step 3 if this node already uses the key that it announced.
    pub(super) async fn resume_key_rotation(self: &Arc<Self>) -> Result<(), NodeError> {
        let recorded = || self.core.metrics().members.get(&self.id).map(fingerprints);
        let Some((old, Some(new))) = recorded() else {
            return Ok(());
        };
        if new != self.credentials.fingerprint() {
            return Ok(());
        }
        // The node that received the command normally performs the step.
        tokio::time::sleep(limits::KEY_ROTATION_RESUME_DELAY).await;
        if recorded() != Some((old, Some(new))) {
            return Ok(());
        }
        self.change_membership(MembershipRequestV1::ChangeKey(self.last_step(old, new)))
            .await
    }

    /// Changes the fingerprints in a member's record, and waits until every member has stored the change. The caller
    /// must hold `membership_lock`.
    pub(super) async fn change_key_as_leader(&self, change: &KeyChangeV1, metrics: &Metrics) -> MembershipReplyV1 {
        // A delayed request must not remove the fingerprint of a key that is in use by now.
        let record = metrics.members.get(&change.node);
        let Some(record) = record.filter(|record| [change.from, change.to].contains(&fingerprints(record))) else {
            return MembershipReplyV1::Failed("the node was removed or has another key by now".into());
        };

        let record = NodeRecord {
            fingerprint: change.to.0,
            next_fingerprint: change.to.1,
            ..record.clone()
        };
        let index = match self.core.replace_record(change.node, record).await {
            Ok(index) => index,
            Err(error) => return MembershipReplyV1::Failed(Message::new(error.to_string())),
        };

        let deadline = Instant::now() + limits::ROTATION_STEP_TIMEOUT;
        loop {
            let current = self.core.metrics();
            let is_stored = |id: &NodeId| *id == self.id || current.replicated.get(id).is_some_and(|at| *at >= index);
            let missing = current.members.iter().filter(|(id, _)| !is_stored(id));
            let missing: Vec<&str> = missing.map(|(_, record)| record.name.as_str()).collect();

            if missing.is_empty() && current.last_log >= index {
                return MembershipReplyV1::Done;
            }
            if Instant::now() >= deadline {
                return MembershipReplyV1::Failed(Message::new(format!("no confirmation from {}", missing.join(", "))));
            }
            tokio::time::sleep(limits::LEADER_POLL_INTERVAL).await;
        }
    }
}

fn fingerprints(record: &NodeRecord) -> ([u8; 32], Option<[u8; 32]>) {
    (record.fingerprint, record.next_fingerprint)
}
