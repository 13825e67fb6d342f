//! Starts a new epoch: turns a stopped survivor, or a backup, into a cluster with one voter.
//!
//! The new epoch has none of the old members, and assigns node IDs from a new range, so it never connects to an old
//! member and rejects their connections. A survivor keeps its certificate, so its old peers can authenticate the
//! rejection and learn that they are superseded. A restored node has a new ID that no old member accepts, so restoring
//! a backup cannot affect the cluster that it came from.

use std::collections::BTreeSet;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use argosy_util::error::explained;
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::sync::watch;

use super::backup::{self, BackupError, BackupSummary};
use super::join::check_peer_address;
use super::lifecycle::{Node, to_peer};
use super::messages::PositionReplyV1;
use super::{InitOptions, limits, serve};
use crate::envelope::wire::Framed;
use crate::identity::{ClusterKeys, Identity, KeyStore, check_node_name, fingerprint, new_data_key, random};
use crate::raft::{FatalLatch, NodeRecord, OfflineState, on_disk};
use crate::transport::{CallError, Client, Lane, PeerTable, REMOVED, SUPERSEDED, TlsCredentials};
use crate::{NodeError, NodeId, Passphrase, RequestId, StateMachine, store};

/// A reason why a survivor must not start a new epoch.
#[explained]
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum RecoverError {
    #[error("a quorum is reachable ({}), so nothing was changed", .0.join(", "))]
    #[hint("start this node normally")]
    QuorumReachable(Vec<String>),
    #[error("node {peer} has revision {revision}, which is newer than this node's, so nothing was changed")]
    #[hint("run the recovery on {peer} instead, or stop it to discard its changes")]
    NewerSurvivor { peer: String, revision: u64 },
    #[error("node {0} is in a cluster that no longer includes this node, so nothing was changed")]
    #[hint("use an empty data directory to join that cluster")]
    Removed(String),
    #[error("this node never received the cluster's state and keys")]
    #[hint("use another node or a backup")]
    Unsynchronized,
    #[error(transparent)]
    Node(#[from] NodeError),
}

/// A node that is not running. Its data directory is locked while this value exists.
///
/// All methods block on disk I/O, so they are meant for a command-line process.
pub struct StoppedNode<M: StateMachine> {
    state: OfflineState<M>,
    identity: Identity,
    key_store: KeyStore,
}

impl<M: StateMachine> StoppedNode<M> {
    /// Opens the node in `dir`. Its state includes every entry in its log, whether or not it is known to be committed.
    ///
    /// # Errors
    /// Fails if the node is running.
    pub fn open(dir: &Path, passphrase: Option<&Passphrase>) -> Result<Self, NodeError> {
        let key_store = KeyStore::open(dir, passphrase)?;
        let identity = Identity::load(dir)?;
        let storage = store::open(dir, on_disk::<M>, &FatalLatch::default())?;
        Ok(Self {
            state: OfflineState::open(identity.node, storage).map_err(state_error)?,
            identity,
            key_store,
        })
    }

    /// Creates a node with a new ID and key from a backup, whose attached files go into `attachments`. The directory is usable only after
    /// [`start_epoch`](Self::start_epoch).
    pub fn restore(
        options: &InitOptions,
        backup: impl Read,
        passphrase: &Passphrase,
        attachments: &Path,
    ) -> Result<(Self, BackupSummary), BackupError> {
        check_node_name(&options.name)?;
        check_peer_address(&options.peer_address)?;
        let (manifest, mut body) = backup::open(backup, passphrase)?;
        manifest
            .keys
            .create_node(options, first_node_id(manifest.summary.epoch + 1)?)?;
        let mut node = Self::open(&options.dir, options.passphrase.as_ref())?;
        node.state.load(&mut body.snapshot())?;
        body.extract(attachments)?;
        Ok((node, manifest.summary))
    }

    /// Returns a view of the state.
    pub fn view(&self) -> M::View {
        self.state.view()
    }

    /// Returns the value of the state machine's last row whose key starts with `prefix`.
    pub fn last_value(&self, prefix: &[u8]) -> Result<Option<Arc<[u8]>>, NodeError> {
        self.state.last_value(prefix).map_err(state_error)
    }

    /// Returns the names of the other members.
    pub fn other_members(&self) -> Vec<String> {
        let others = self
            .state
            .members()
            .into_iter()
            .filter(|(id, _)| *id != self.identity.node);
        others.map(|(_, record)| record.name).collect()
    }

    /// Returns whether this node is the only member, and so has a quorum already.
    pub fn is_only_member(&self) -> bool {
        self.state.members().into_keys().eq([self.identity.node])
    }

    /// Returns whether this node lacks the newest data key. Secrets that are sealed with it are then unreadable.
    pub fn lacks_data_key(&self) -> bool {
        let newest = self.state.cluster_rows().data_key_id();
        self.key_store.ring().secret(newest).is_none()
    }

    /// Queries the other members, and checks that a recovery is needed and that this node is the best reachable
    /// survivor. Returns the names of the members that responded.
    pub async fn check_recoverable(&self) -> Result<Vec<String>, RecoverError> {
        let own = self.identity.node;
        let mut members = self.state.members();
        if members.is_empty() || ClusterKeys::of(&self.identity, &self.key_store).is_none() {
            return Err(RecoverError::Unsynchronized);
        }

        members.remove(&own);
        let table: PeerTable = members.iter().map(|(id, record)| (*id, to_peer(record))).collect();
        let (_sender, table) = watch::channel(Arc::new(table));
        let credentials = TlsCredentials::new(
            self.identity.cluster,
            self.identity.certificate.clone(),
            self.identity.ca_certificate.clone(),
            self.key_store.node_key(),
        )?;
        let client = Client::new(&credentials, table)?;

        let query = |id: &NodeId| client.call(*id, Lane::Peer, serve::POSITION, Bytes::new(), limits::SURVIVOR_TIMEOUT);
        let responses = join_all(members.keys().map(query)).await;

        let mut reachable = BTreeSet::from([own]);
        let mut positions = Vec::new();
        for ((id, record), response) in members.into_iter().zip(responses) {
            match response.map(|body| PositionReplyV1::decode(&body)) {
                Ok(Ok(position)) => {
                    reachable.insert(id);
                    positions.push((record.name, position));
                }
                Err(CallError::Rejected {
                    status: REMOVED | SUPERSEDED,
                    ..
                }) => {
                    return Err(RecoverError::Removed(record.name));
                }
                Ok(Err(_)) | Err(_) => {}
            }
        }

        let mut names: Vec<_> = positions.iter().map(|(name, _)| name.clone()).collect();
        if self.state.is_quorum(&reachable) || positions.iter().any(|(_, position)| position.quorum) {
            names.insert(0, self.identity.name.clone());
            return Err(RecoverError::QuorumReachable(names));
        }

        let logs = positions.into_iter().map(|(name, position)| (position.last_log, name));
        check_newest(self.state.last_log(), logs).map(|()| names)
    }

    /// Applies a command. It takes effect together with [`start_epoch`](Self::start_epoch), or not at all.
    pub fn apply(&mut self, command: &M::Command) -> Result<M::Outcome, NodeError> {
        self.state.apply(RequestId(random()?), command).map_err(state_error)
    }

    /// Atomically makes this node the only member, invalidates all join tokens, and activates a data key that the old
    /// members do not have. Returns the new epoch.
    pub async fn start_epoch(mut self) -> Result<u64, NodeError> {
        let own = self.identity.node;
        let rows = self.state.cluster_rows();
        let next_node = if own.epoch() > rows.epoch() {
            NodeId(own.0 + 1)
        } else {
            first_node_id(rows.epoch() + 1)?
        };
        let highest_key = self.key_store.ring().ids().last().copied().unwrap_or_default();
        let (key_id, key) = new_data_key(highest_key.max(rows.data_key_id()))?;
        self.key_store.add_data_key(key_id, &key)?;
        let record = NodeRecord {
            name: self.identity.name.clone(),
            peer_address: self.identity.peer_address.clone(),
            fingerprint: fingerprint(&self.identity.certificate),
            next_fingerprint: None,
        };
        self.state
            .start_epoch(record, next_node, key_id)
            .await
            .map_err(state_error)?;
        Ok(next_node.epoch())
    }
}

/// Checks that none of the `others` has a newer log. Logs are compared by the term and then the index of their last
/// entry, because a deposed leader can have a longer log that lacks acknowledged changes.
fn check_newest(own: (u64, u64), others: impl Iterator<Item = ((u64, u64), String)>) -> Result<(), RecoverError> {
    match others.max() {
        Some((last, peer)) if last > own => Err(RecoverError::NewerSurvivor { peer, revision: last.1 }),
        _ => Ok(()),
    }
}

fn state_error(error: io::Error) -> NodeError {
    NodeError::new(format!("failed to access this node's state: {error}"))
}

/// Returns the first node ID of `epoch`. It is random, because one backup can be restored several times, and the
/// resulting clusters may use the same storage, where node IDs identify the owners of staged uploads.
fn first_node_id(epoch: u64) -> Result<NodeId, NodeError> {
    let thousands = u64::from(u32::from_be_bytes(random()?)) % (NodeId::PER_EPOCH / 2_000);
    Ok(NodeId(epoch * NodeId::PER_EPOCH + thousands * 1_000 + 1))
}

impl<M: StateMachine> Node<M> {
    /// Records whether `peer` has started a new epoch, given the error of a call to it, if any.
    pub(super) fn check_epoch(&self, peer: NodeId, error: Option<&CallError>) {
        match error {
            Some(CallError::Rejected { status: SUPERSEDED, .. }) => {
                let is_new = self.superseded_by.lock().replace(peer).is_none();
                if is_new && let Some(name) = self.core.cluster_rows().node_name(peer.0) {
                    tracing::error!(
                        node = %name,
                        "a peer was recovered and started a new epoch without this node; stop this node, and join it \
                         again with an empty data directory"
                    );
                }
            }
            Some(_) => {}
            None => {
                self.superseded_by.lock().take_if(|reporter| *reporter == peer);
            }
        }
    }

    /// Explains why this node must not serve clients, if one of its peers has started a new epoch without it.
    pub(super) fn superseded_reason(&self) -> Option<String> {
        let peer = (*self.superseded_by.lock())?;
        let name = self.core.cluster_rows().node_name(peer.0)?;
        Some(format!(
            "node {name} was recovered and started a new epoch without this node; stop this node, and join it again \
             with an empty data directory"
        ))
    }
}

/// Detects a peer that has started a new epoch. Nothing else would, if enough old members are back to form a quorum.
pub(super) async fn epoch_check_loop<M: StateMachine>(node: Arc<Node<M>>) {
    loop {
        tokio::time::sleep(limits::EPOCH_CHECK_INTERVAL).await;
        let peers: Vec<NodeId> = node.peers.borrow().keys().copied().collect();
        let node = &node;
        let ping = |peer| async move { (peer, node.ping(peer, limits::EPOCH_CHECK_INTERVAL).await) };
        let mut pings: FuturesUnordered<_> = peers.into_iter().map(ping).collect();
        while let Some((peer, response)) = pings.next().await {
            node.check_epoch(peer, response.as_ref().err());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn survivor_with_later_term_is_newer_than_one_with_longer_log() {
        for (own, other, is_newest) in [
            ((3, 100), (3, 100), true),
            ((3, 100), (3, 101), false),
            ((3, 100), (2, 150), true),
            ((2, 150), (3, 100), false),
        ] {
            let result = check_newest(own, [(other, "n2".to_owned())].into_iter());
            assert_eq!(result.is_ok(), is_newest, "{own:?} against {other:?}");
        }
    }
}
