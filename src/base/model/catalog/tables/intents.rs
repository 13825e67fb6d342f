//! The intents that members of 0.1.0 commit.
//!
//! Nothing reads them. They are applied only because every member must compute the same state during a rolling upgrade,
//! and are removed once the cluster has [file records](super::file_records).

use argosy_state_machine::{Change, CodecError, NodeId};
use serde::{Deserialize, Serialize};

use super::{Row, RowKey, Table};
use crate::catalog::ObjectId;
use crate::clock::UnixMillis;

/// Identifies one run of a node. A node that has been restarted cannot answer for its earlier run.
pub type InstanceId = u32;

/// An account on one instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Origin {
    /// The account for which the operations run.
    pub account: ObjectId,
    /// The instance on which they run.
    pub instance: InstanceId,
}

impl RowKey for Origin {
    fn encode(&self) -> Vec<u8> {
        format!("{}/{}", self.account, self.instance).into()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (account, instance) = std::str::from_utf8(bytes).ok()?.split_once('/')?;
        Some(Self {
            account: ObjectId::parse(account)?,
            instance: instance.parse().ok()?,
        })
    }
}

/// Identifies an intent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct IntentId {
    /// Whose intent it is.
    pub origin: Origin,
    /// A number that the instance uses once.
    pub number: u64,
}

impl RowKey for IntentId {
    fn encode(&self) -> Vec<u8> {
        [self.origin.encode(), self.number.encode()].join(&b'/')
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let separator = memchr::memrchr(b'/', bytes)?;
        Some(Self {
            origin: Origin::decode(&bytes[..separator])?,
            number: u64::decode(&bytes[separator + 1..])?,
        })
    }
}

/// The hashes of a storage's name and of the components of a path. Its size is bounded, and it may match too many paths.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PathDigest(Vec<u32>);

/// What an operation is about to do.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum Action {
    /// Change or remove what is at a path, because it has not been handed over.
    Change(PathDigest),
    /// Rename a file or folder that may have been handed over.
    Move { from: PathDigest, to: PathDigest },
}

/// An action that may be in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intent {
    /// The node that performs it.
    pub node: NodeId,
    /// What it does.
    pub action: Action,
}

impl Row for Intent {
    type Key = IntentId;
    const PREFIX: &str = "intent/";
}

/// When the latest intent of an [`Origin`] has ended, in cluster time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastEnd(pub UnixMillis);

impl Row for LastEnd {
    type Key = Origin;
    const PREFIX: &str = "intent-end/";
}

/// A change to the intents. It is never rejected, so that many can share a transaction, and it can be repeated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[expect(missing_docs, reason = "the variants describe their fields")]
pub enum IntentOp {
    /// Adds an intent, even if it excludes another. Its node checks that afterwards.
    Begin { id: IntentId, intent: Intent },
    /// Removes an intent, and records the time.
    End(IntentId),
    /// Removes the times that are earlier than `before`.
    Expire { before: UnixMillis },
}

/// The intents of all nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Intents {
    /// The intents that have not ended.
    pub running: Table<Intent>,
    /// When the others have ended.
    pub ended: Table<LastEnd>,
}

impl Intents {
    /// Applies `operation` at the cluster time `at`, and appends the changed rows to `changes`.
    pub fn apply(&mut self, operation: &IntentOp, at: UnixMillis, changes: &mut Vec<Change>) {
        match operation {
            IntentOp::Begin { id, intent } => changes.push(self.running.put(*id, intent.clone())),
            IntentOp::End(id) if self.running.contains_key(id) => {
                changes.push(self.running.delete(id));

                let latest = self.ended.get(&id.origin).map_or(at, |end| end.0.max(at));
                changes.push(self.ended.put(id.origin, LastEnd(latest)));
            }
            IntentOp::End(_) => {}
            IntentOp::Expire { before } => {
                for (origin, end) in self.ended.clone().iter() {
                    if end.0 < *before {
                        changes.push(self.ended.delete(origin));
                    }
                }
            }
        }
    }

    /// Removes all rows.
    pub fn clear(&mut self, changes: &mut Vec<Change>) {
        let Self { running, ended } = std::mem::take(self);
        changes.extend(running.keys().map(|id| Intent::change(id, None)));
        changes.extend(ended.keys().map(|origin| LastEnd::change(origin, None)));
    }

    /// Loads a stored row. Returns `false` if it belongs to another table.
    pub fn restore(&mut self, key: &[u8], row: &[u8]) -> Result<bool, CodecError> {
        Ok(self.running.restore(key, row)? || self.ended.restore(key, row)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::{OperationalOp, OperationalState};

    #[test]
    fn intents_and_their_ends_survive_a_restart() {
        let account = ObjectId::default();
        let id = |number| IntentId {
            origin: Origin { account, instance: 7 },
            number,
        };
        let begin = |number| IntentOp::Begin {
            id: id(number),
            intent: Intent {
                node: NodeId(1),
                action: Action::Change(PathDigest(vec![1, 2])),
            },
        };

        let mut state = OperationalState::default();
        let mut changes = Vec::new();
        for operation in [begin(1), begin(2), IntentOp::End(id(1))] {
            let operation = OperationalOp::Intent(operation);
            state.apply(&operation, 1, UnixMillis(5), &mut changes).unwrap();
        }

        let rows = std::collections::BTreeMap::from_iter(changes.into_iter().map(|change| (change.key, change.value)));
        let mut restored = OperationalState::default();
        for (key, row) in rows {
            assert!(row.is_none_or(|row| restored.restore(&key, &row).unwrap()));
        }

        assert_eq!(restored, state);

        let mut removed = Vec::new();
        restored.intents.clear(&mut removed);
        assert_eq!((removed.len(), restored.intents), (2, Intents::default()));
    }
}
