//! What the operations of accounts without `delete` are doing to which names.
//!
//! An intent has no expiry, because a node that does not respond may be at work for any time.

use argosy_state_machine::{Change, CodecError, NodeId};
use argosy_util::crypto::short_hash;
use serde::{Deserialize, Serialize};

use super::{Row, RowKey, Table};
use crate::catalog::{ObjectId, StoragePath};
use crate::clock::UnixMillis;
use crate::path::fold_case;

/// A path with more components counts as its ancestor at this depth.
const MAX_DEPTH: usize = 32;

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

impl Origin {
    fn bounds(account: ObjectId) -> [Self; 2] {
        [InstanceId::MIN, InstanceId::MAX].map(|instance| Self { account, instance })
    }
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

impl PathDigest {
    /// Returns the digest of `location`, which is the same for all spellings on a case-insensitive storage.
    pub fn new(location: &StoragePath) -> Self {
        let storage = location.storage.as_str().as_bytes();
        let components = location.path.components().take(MAX_DEPTH);
        let names = std::iter::once(storage).chain(components);

        Self(Vec::from_iter(names.map(|name| short_hash(&fold_case(name)) as u32)))
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.0.starts_with(&other.0) || other.0.starts_with(&self.0)
    }
}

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

impl Action {
    /// Returns whether one of the actions could bring a handed-over file to where the other changes an upload.
    pub fn excludes(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Change(changed), Self::Move { to, .. }) | (Self::Move { to, .. }, Self::Change(changed)) => {
                changed.overlaps(to)
            }
            _ => false,
        }
    }

    /// Returns whether the action can alter what is at `path`.
    pub fn affects(&self, path: &PathDigest) -> bool {
        match self {
            Self::Change(changed) => changed.overlaps(path),
            Self::Move { from, to } => from.overlaps(path) || to.overlaps(path),
        }
    }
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
    /// Iterates over the running intents of `account`.
    pub fn running_for(&self, account: ObjectId) -> impl Iterator<Item = (InstanceId, &Action)> {
        let [first, last] = Origin::bounds(account);
        let id = |origin, number| IntentId { origin, number };

        let rows = self.running.range(id(first, u64::MIN)..=id(last, u64::MAX));
        rows.map(|(id, intent)| (id.origin.instance, &intent.action))
    }

    /// Iterates over the times at which each instance has last ended an intent of `account`.
    pub fn ended_for(&self, account: ObjectId) -> impl Iterator<Item = (InstanceId, UnixMillis)> {
        let [first, last] = Origin::bounds(account);

        let rows = self.ended.range(first..=last);
        rows.map(|(origin, end)| (origin.instance, end.0))
    }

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

    /// Loads a stored row. Returns `false` if it belongs to another table.
    pub fn restore(&mut self, key: &[u8], row: &[u8]) -> Result<bool, CodecError> {
        Ok(self.running.restore(key, row)? || self.ended.restore(key, row)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::{OperationalOp, OperationalState};
    use crate::ids::Name;
    use crate::path::VirtualPath;

    fn digest(path: &str) -> PathDigest {
        let path = VirtualPath::parse(path.as_bytes()).unwrap();
        PathDigest::new(&StoragePath::new(&Name::parse("disk").unwrap(), &path))
    }

    #[test]
    fn move_excludes_a_change_at_or_below_its_target() {
        let deep = "/x".repeat(MAX_DEPTH + 1);

        for (changed, target, expected) in [
            ("/a/b", "/a/b", true),
            ("/a/b", "/A/B", true),
            ("/a/b", "/a", true),
            ("/a/b", "/a/c", false),
            ("/source", "/a", false),
            (&format!("{deep}/a"), &deep, true),
        ] {
            let change = Action::Change(digest(changed));
            let moving = Action::Move {
                from: digest("/source"),
                to: digest(target),
            };

            assert_eq!(change.excludes(&moving), expected, "{changed} {target}");
            assert_eq!(moving.excludes(&change), expected, "{changed} {target}");
        }
    }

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
                action: Action::Change(digest("/a")),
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
        assert_eq!(restored.intents.running_for(account).count(), 1);
        assert!(restored.intents.ended_for(account).eq([(7, UnixMillis(5))]));
    }
}
