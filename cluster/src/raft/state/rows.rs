//! Keys and stored formats of the cluster metadata rows: settings, node names, join tokens and request IDs.
//!
//! These rows are stored next to those of the application state machine. The `replica` and `cluster` modules write
//! them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::replica::{Rows, range};
use crate::envelope::wire::{Framed, framed};
use crate::envelope::{Blob, CaV1};
use crate::{CodecError, NodeId};

/// Key prefix of the application state machine's rows.
pub const MACHINE: u8 = b'm';
const SETTINGS: u8 = b's';
const CA: u8 = b'c';
const NODE: u8 = b'n';
const NAME: u8 = b'u';
const PERMANENT_LEARNER: u8 = b'l';
const TOKEN: u8 = b't';
const REQUEST: u8 = b'r';

/// Cluster-wide settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::raft) struct SettingsRowV1 {
    /// Feature level of the cluster, or 0 before bootstrap.
    pub feature_level: u32,
    /// ID of the newest data key.
    pub data_key_id: u32,
    /// ID to assign to the next node that joins.
    pub next_node: u64,
}

/// An admitted node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::raft) struct NodeRowV1 {
    pub name: String,
}

/// A join token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::raft) struct TokenRowV1 {
    pub secret_hash: [u8; 32],
    pub expires_ms: u64,
    pub used: Option<TokenUseV1>,
}

/// The node and the request that used a join token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::raft) struct TokenUseV1 {
    pub node: u64,
    pub request_hash: [u8; 32],
}

/// An applied request, keyed by its revision. New rows therefore sort last, which is cheap to store, and the first rows
/// are the oldest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::raft) struct RequestRowV1 {
    pub request: [u8; 16],
    pub body_hash: [u8; 32],
    pub outcome: Blob,
    pub is_transient: bool,
}

framed! {
    60 "settings row" SettingsRowV1,
    61 "node row" NodeRowV1,
    62 "join token row" TokenRowV1,
    63 "request row" RequestRowV1,
    68 "CA row" CaV1,
}

fn key(prefix: u8, rest: &[u8]) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + rest.len());
    key.push(prefix);
    key.extend_from_slice(rest);
    key
}

pub(in crate::raft) fn machine_key(machine_key: &[u8]) -> Vec<u8> {
    key(MACHINE, machine_key)
}

pub(in crate::raft) fn settings_key() -> Vec<u8> {
    key(SETTINGS, &[])
}

pub(in crate::raft) fn ca_key() -> Vec<u8> {
    key(CA, &[])
}

pub(in crate::raft) fn node_key(node: u64) -> Vec<u8> {
    key(NODE, &node.to_be_bytes())
}

/// Returns the key of the row whose presence marks `node` as a permanent learner.
pub(in crate::raft) fn permanent_learner_key(node: u64) -> Vec<u8> {
    key(PERMANENT_LEARNER, &node.to_be_bytes())
}

pub(in crate::raft) fn name_key(name: &str) -> Vec<u8> {
    key(NAME, name.as_bytes())
}

pub(in crate::raft) fn token_key(token: &[u8; 16]) -> Vec<u8> {
    key(TOKEN, token)
}

/// Returns `true` if the stored key belongs to a request ID row.
pub fn is_request_row(key: &[u8]) -> bool {
    key.first() == Some(&REQUEST)
}

pub(in crate::raft) fn request_key(revision: u64) -> Vec<u8> {
    key(REQUEST, &revision.to_be_bytes())
}

/// Read access to the cluster metadata rows at one revision.
#[derive(Clone)]
pub struct ClusterRows(Rows);

impl ClusterRows {
    pub(crate) fn new(rows: Rows) -> Self {
        Self(rows)
    }

    /// Returns the feature level of the cluster, or 0 before bootstrap.
    pub fn feature_level(&self) -> u32 {
        self.settings().map_or(0, |settings| settings.feature_level)
    }

    /// Returns the ID of the newest data key, or 0 before bootstrap.
    pub fn data_key_id(&self) -> u32 {
        self.settings().map_or(0, |settings| settings.data_key_id)
    }

    /// Returns the cluster CA, if it has ever been rotated.
    pub fn rotated_ca(&self) -> Option<CaV1> {
        self.get(&ca_key()).ok()?
    }

    /// Returns the number of times that the cluster was recovered or restored.
    pub fn epoch(&self) -> u64 {
        self.settings().map_or(0, |settings| NodeId(settings.next_node).epoch())
    }

    /// Returns the number of retained request IDs.
    #[cfg(test)]
    pub fn request_id_count(&self) -> u64 {
        range(&self.0, REQUEST).count() as u64
    }

    /// Returns the name of an admitted node, unless the node was removed.
    pub fn node_name(&self, node: u64) -> Option<String> {
        let row: NodeRowV1 = self.get(&node_key(node)).ok()??;
        Some(row.name)
    }

    /// Returns `true` if `node` is exempt from automatic promotion.
    pub fn is_permanent_learner(&self, node: NodeId) -> bool {
        self.0.contains_key(&*permanent_learner_key(node.0))
    }

    /// Returns the IDs and names of all admitted nodes that were not removed.
    pub fn nodes(&self) -> BTreeMap<NodeId, String> {
        let named = range(&self.0, NODE).filter_map(|(key, _)| {
            let node = u64::from_be_bytes(key.get(1..)?.try_into().ok()?);
            Some((NodeId(node), self.node_name(node)?))
        });
        named.collect()
    }

    /// Returns `true` if this ID was assigned and its node was permanently removed. An unreadable row does not count as
    /// a removal.
    pub fn was_removed(&self, node: NodeId) -> bool {
        let assigned = self.settings().is_some_and(|settings| node.0 < settings.next_node);
        assigned && matches!(self.get::<NodeRowV1>(&node_key(node.0)), Ok(None))
    }

    /// Returns `true` if a join token was issued with this secret, even if it has since been used or has expired.
    pub fn join_token_is_known(&self, token: &[u8; 16], secret_hash: &[u8; 32]) -> bool {
        let row: Option<TokenRowV1> = self.get(&token_key(token)).ok().flatten();
        row.is_some_and(|row| row.secret_hash == *secret_hash)
    }

    fn settings(&self) -> Option<SettingsRowV1> {
        self.get(&settings_key()).ok()?
    }

    pub(in crate::raft) fn get<T: Framed>(&self, key: &[u8]) -> Result<Option<T>, CodecError> {
        get(&self.0, key)
    }
}

/// Returns the decoded row for `key`.
pub(in crate::raft) fn get<T: Framed>(rows: &Rows, key: &[u8]) -> Result<Option<T>, CodecError> {
    rows.get(key)
        .map(|value| T::decode(&bytes::Bytes::copy_from_slice(value)))
        .transpose()
}

/// Returns all join token rows in key order.
pub(in crate::raft) fn tokens(rows: &Rows) -> impl Iterator<Item = (&[u8], &[u8])> {
    range(rows, TOKEN)
}

/// Returns the revisions at which requests were applied, oldest first.
pub(in crate::raft) fn request_revisions(rows: &Rows) -> impl Iterator<Item = u64> {
    range(rows, REQUEST).filter_map(|(key, _)| Some(u64::from_be_bytes(key.get(1..)?.try_into().ok()?)))
}

/// Returns each applied request with its revision.
pub(in crate::raft) fn requests(rows: &Rows) -> impl Iterator<Item = Result<(u64, RequestRowV1), CodecError>> {
    request_revisions(rows).filter_map(|revision| {
        let row = get::<RequestRowV1>(rows, &request_key(revision)).transpose()?;
        Some(row.map(|row| (revision, row)))
    })
}
