//! Distributes data keys. A node pulls the keys that it lacks, and the leader pushes a new key before activating it.
//!
//! Sealing is implemented in `identity::keyring`. `membership` decides when to generate a new key.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use parking_lot::MutexGuard;
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::lifecycle::Node;
use super::messages::{KeyOfferV1, KeysReplyV1, KeysRequestV1};
use super::{limits, serve};
use crate::envelope::wire::Framed;
use crate::error::NodeError;
use crate::identity::{CertificateAuthority, DataKey, UnsealError};
use crate::transport::{CallError, Lane, NOT_A_MEMBER, REMOVED, SUPERSEDED, StatusError};
use crate::{NodeId, StateMachine};

/// Status returned by a node that has a different key with the same ID.
const ID_TAKEN: u16 = 409;

impl<M: StateMachine> Node<M> {
    /// See [`Cluster::unseal`](crate::Cluster::unseal).
    pub(super) async fn unseal(&self, context: &[u8], sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, NodeError> {
        let deadline = Instant::now() + limits::UNSEAL_TIMEOUT;
        loop {
            let reason = match self.key_store.ring().unseal(context, sealed) {
                Ok(secret) => return Ok(secret),
                Err(UnsealError::Invalid(reason)) => {
                    return Err(NodeError::new(format!("failed to unseal a secret: {reason}")));
                }
                Err(UnsealError::KeyMissing(id)) => format!("no reachable member has data key {id:08x}"),
            };
            let report = self.pull_keys().await;
            if Instant::now() >= deadline {
                let last_error = report.last_error;
                return Err(NodeError::new(format!(
                    "failed to unseal a secret: {reason} ({last_error}); try again shortly"
                )));
            }
            tokio::time::sleep(limits::LEADER_POLL_INTERVAL).await;
        }
    }

    /// Returns `true` if this node lacks a key that it should have according to its applied state.
    pub(super) fn lacks_keys(&self) -> bool {
        let metrics = self.core.metrics();
        let lacks_data_key = metrics.data_key_id != 0 && self.key_store.ring().secret(metrics.data_key_id).is_none();
        let lacks_ca_key = metrics.members.contains_key(&self.id) && self.key_store.ca_key().is_none();
        // A node that has just joined has neither keys nor replicated state, so it keeps pulling until it has a key.
        lacks_data_key || lacks_ca_key || self.key_store.ring().ids().is_empty()
    }

    /// Requests missing keys and the member list from all peers. Stops as soon as no key is missing.
    pub(super) async fn pull_keys(&self) -> PullReport {
        let request = KeysRequestV1 {
            known_ids: self.key_store.ring().ids(),
            needs_ca_key: self.key_store.ca_key().is_none(),
        };
        let request = request.encode();

        let peers: Vec<NodeId> = self
            .peers
            .borrow()
            .keys()
            .copied()
            .filter(|node| *node != self.id)
            .collect();
        let mut report = PullReport {
            queried: peers.len(),
            rejected: 0,
            removed: false,
            last_error: "no other members are known".into(),
        };

        let mut requests: FuturesUnordered<_> = peers
            .into_iter()
            .map(|node| {
                let request = request.clone();
                async move {
                    (
                        node,
                        self.client
                            .call(node, Lane::Peer, serve::KEYS, request, limits::KEYS_TIMEOUT)
                            .await,
                    )
                }
            })
            .collect();
        while let Some((node, response)) = requests.next().await {
            match response.and_then(|bytes| KeysReplyV1::decode(&bytes).map_err(|e| CallError::Broken(e.to_string()))) {
                Ok(reply) => {
                    if let Err(error) = self.store_keys(reply).await {
                        report.last_error = error.to_string();
                    } else if !self.lacks_keys() {
                        break;
                    } else {
                        report.last_error = format!("node {node} does not have the keys either");
                    }
                }
                Err(error) => {
                    self.check_epoch(node, Some(&error));
                    if let CallError::Rejected {
                        status: status @ (NOT_A_MEMBER | REMOVED | SUPERSEDED),
                        ..
                    } = &error
                    {
                        report.rejected += 1;
                        report.removed |= *status != NOT_A_MEMBER;
                    }
                    report.last_error = format!("node {node}: {error}");
                }
            }
        }

        report
    }

    async fn store_keys(&self, mut reply: KeysReplyV1) -> Result<(), NodeError> {
        self.learn_members(&reply.members);
        let keys: Vec<(u32, DataKey)> = reply.keys.iter().map(|(id, key)| (*id, Zeroizing::new(*key))).collect();
        // The peer may use an older or a newer CA than this node.
        let is_ours = |key: &[u8]| CertificateAuthority::restore(self.certificates().ca.into(), key).is_ok();
        let ca_key = reply.ca_key.take().map(Zeroizing::new).filter(|key| is_ours(key));
        let key_store = self.key_store.clone();
        run_blocking(move || {
            for (id, key) in &keys {
                key_store.add_data_key(*id, key)?;
            }
            ca_key.map_or(Ok(()), |key| key_store.set_ca_key(&key))
        })
        .await
    }

    /// Handles a member's request for keys. Returns the active key and older ones, never a key that is still being
    /// distributed.
    pub(super) fn handle_keys_request(&self, from: NodeId, body: &Bytes) -> Result<Bytes, StatusError> {
        let request = KeysRequestV1::decode(body).map_err(|e| StatusError::new(400, e.to_string()))?;

        // The active key may have been generated because the requester was removed, and the peer table lags slightly
        // behind the membership. Check the membership here, after reading the key ID.
        let newest = self.core.cluster_rows().data_key_id();
        let metrics = self.core.metrics();
        let is_member = metrics.members.contains_key(&from);

        let ring = self.key_store.ring();
        let missing_ids = ring
            .ids()
            .into_iter()
            .filter(|id| is_member && *id <= newest && !request.known_ids.contains(id));
        let keys = missing_ids
            .filter_map(|id| ring.secret(id).map(|key| (id, **key)))
            .collect();
        let ca_key = (request.needs_ca_key && is_member)
            .then(|| self.key_store.ca_key())
            .flatten();
        let reply = KeysReplyV1 {
            keys,
            ca_key: ca_key.map(|key| key.to_vec()),
            members: self.known_peers(),
        };
        Ok(reply.encode())
    }

    /// Stores a key that is about to be activated. Fails if a different key has the same ID.
    pub(super) async fn handle_key_offer(&self, body: &Bytes) -> Result<Bytes, StatusError> {
        let offer = KeyOfferV1::decode(body).map_err(|e| StatusError::new(400, e.to_string()))?;
        if self
            .key_store
            .ring()
            .secret(offer.id)
            .is_some_and(|existing| **existing != offer.key)
        {
            return Err(StatusError::new(
                ID_TAKEN,
                format!("a different data key already has ID {:08x}", offer.id),
            ));
        }
        let key_store = self.key_store.clone();
        let id = offer.id;
        let key = Zeroizing::new(offer.key);
        run_blocking(move || key_store.add_data_key(id, &key))
            .await
            .map_err(|e| StatusError::new(500, e.to_string()))?;
        Ok(Bytes::new())
    }

    /// Sends a key to one member, retrying while it is unreachable.
    async fn offer_key(&self, holder: NodeId, offer: &Bytes, timeout: Duration) -> Result<Bytes, CallError> {
        let deadline = Instant::now() + timeout;
        loop {
            match self
                .client
                .call(holder, Lane::Peer, serve::KEY_OFFER, offer.clone(), timeout)
                .await
            {
                Err(CallError::NotSent(_)) if Instant::now() < deadline => {
                    tokio::time::sleep(limits::LEADER_POLL_INTERVAL).await
                }
                response => return response,
            }
        }
    }

    /// Returns a data key that no node outside `holders` knows.
    ///
    /// Reuses the key of the last failed distribution if possible, so that repeatedly failing removals do not fill the
    /// key stores. Otherwise generates a new key.
    fn next_key(&self, holders: &[NodeId]) -> Result<(u32, DataKey), NodeError> {
        let newest = self.core.metrics().data_key_id;
        let pending = self.pending_key().take();
        let reusable =
            pending.filter(|(id, offered)| *id > newest && offered.iter().all(|node| holders.contains(node)));
        match reusable.and_then(|(id, _)| Some((id, self.key_store.ring().secret(id)?))) {
            Some((id, key)) => Ok((id, Zeroizing::new(**key))),
            None => {
                let highest_stored = self.key_store.ring().ids().last().copied().unwrap_or_default();
                crate::identity::new_data_key(newest.max(highest_stored))
            }
        }
    }

    fn pending_key(&self) -> MutexGuard<'_, Option<(u32, Vec<NodeId>)>> {
        self.pending_key.lock()
    }

    /// Sends a new data key to the voters in `holders` and returns its ID once this node and a majority of them have
    /// stored it durably. Does not activate the key.
    pub(super) async fn distribute_new_key(&self, holders: &[NodeId], timeout: Duration) -> Result<u32, NodeError> {
        let (id, key) = self.next_key(holders)?;
        let offer = KeyOfferV1 { id, key: *key }.encode();
        let key_store = self.key_store.clone();
        run_blocking(move || key_store.add_data_key(id, &key)).await?;

        let mut stored = usize::from(holders.contains(&self.id));
        let majority = holders.len() / 2 + 1;
        let mut offered: FuturesUnordered<_> = holders
            .iter()
            .filter(|holder| **holder != self.id)
            .map(|holder| self.offer_key(*holder, &offer, timeout))
            .collect();
        let mut id_is_free = true;
        let mut reasons = Vec::new();
        while let Some(response) = offered.next().await {
            match response {
                Ok(_) => stored += 1,
                Err(error) => {
                    id_is_free &= !matches!(error, CallError::Rejected { status: ID_TAKEN, .. });
                    reasons.push(error.to_string());
                }
            }
        }

        if stored >= majority {
            return Ok(id);
        }

        if id_is_free {
            *self.pending_key() = Some((id, holders.to_vec()));
        }
        Err(NodeError::new(format!(
            "only {stored} of {} voters stored the new data key: {}",
            holders.len(),
            reasons.join("; ")
        )))
    }
}

/// Summary of the responses to a key pull.
pub(super) struct PullReport {
    /// Number of peers queried.
    queried: usize,
    /// Number of peers that rejected this node as a non-member.
    rejected: usize,
    /// Set if a peer confirmed that this node was removed.
    removed: bool,
    /// Description of the last failure.
    last_error: String,
}

impl PullReport {
    /// Returns `true` if this node appears to have been removed.
    ///
    /// One peer that confirms the removal is enough, because the others may be permanently gone. However, a node in
    /// contact with a leader is a member regardless of the responses: until it catches up, it still queries nodes that
    /// were removed while it was offline, and those may be compromised.
    fn indicates_removal(&self, has_leader_contact: bool) -> bool {
        !has_leader_contact && (self.removed || self.rejected > self.queried / 2)
    }
}

/// Runs disk I/O on a blocking thread.
pub(super) async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, NodeError> + Send + 'static,
) -> Result<T, NodeError> {
    let result = tokio::task::spawn_blocking(work).await;
    result.unwrap_or_else(|e| Err(NodeError::new(format!("disk I/O task was aborted: {e}"))))
}

/// Pulls keys while any are missing. Also pulls while there is no contact with a leader, because this node may have
/// missed a membership change or its own removal.
pub(super) async fn key_pull_loop<M: StateMachine>(node: Arc<Node<M>>) {
    let mut logged = false;
    let mut rejected_since: Option<Instant> = None;

    loop {
        let lacking = node.lacks_keys();
        // This includes a leader that has lost its quorum.
        let superseded = node.superseded_reason().is_some() && !node.core.metrics().quorum;
        if (lacking || superseded || node.is_leaderless()) && node.core.fatal().reason().is_none() {
            let report = node.pull_keys().await;
            if lacking && !node.lacks_keys() {
                logged = false;
                tracing::info!("received the cluster keys");
            } else if lacking && !logged {
                logged = true;
                tracing::info!(last_error = report.last_error, "cluster keys are missing; retrying");
            }

            let rejected = superseded || report.indicates_removal(node.core.metrics().quorum);
            let since = rejected.then(|| *rejected_since.get_or_insert_with(Instant::now));
            rejected_since = since;
            if since.is_some_and(|since| since.elapsed() >= limits::REMOVAL_DETECTION_DELAY) {
                node.removed.store(true, Ordering::Relaxed);
                if let Some(reason) = node.superseded_reason() {
                    node.core.fatal().raise(reason);
                }
                node.core.fatal().raise(format!(
                    "this node is not a member of the cluster: {} of the {} members that it knows reject it \
                         ({}), so it was removed; to reuse this machine, join with a new token and an empty data \
                         directory",
                    report.rejected, report.queried, report.last_error
                ));
            }
        } else {
            rejected_since = None;
        }

        tokio::time::sleep(limits::RECONCILE_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_with_leader_contact_ignores_removal_reports() {
        for (queried, rejected, removed, expected) in [
            (0, 0, false, false),
            (2, 0, false, false),
            (2, 1, false, false),
            (2, 2, false, true),
            (4, 1, true, true),
        ] {
            let last_error = String::new();
            let report = PullReport {
                queried,
                rejected,
                removed,
                last_error,
            };
            assert_eq!(
                report.indicates_removal(false),
                expected,
                "{rejected} of {queried}, {removed}"
            );
            assert!(!report.indicates_removal(true), "{rejected} of {queried}, {removed}");
        }
    }
}
