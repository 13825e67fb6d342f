//! Commands that change the catalog, and their outcomes.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::tables::last_applied::SourceRecord;
use super::tables::removals::FileRequest;
use super::{AdminSession, EphemeralOp, ObjectKey, OperationalOp, Rejection, Spec};
use crate::clock::UnixMillis;
use crate::identity::AccountId;
use crate::ids::Name;

/// A transaction together with the actor that requested it. The proposer determines all times, names, salts and hashes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Command {
    /// The requester and its credential. Authorization is checked again when the command is applied.
    pub actor: Actor,
    /// The client's address, or `None` if the request originated on the proposer's machine.
    pub from: Option<IpAddr>,
    /// The time of the request by the proposer's clock.
    pub at: UnixMillis,
    /// The changes to apply.
    pub transaction: Transaction,
}

/// The requester of a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Actor {
    /// Root or the user that runs a node, acting through the local socket, `init` or the node's background tasks.
    Root {
        /// The node's name.
        node: String,
        /// The name or UID of the operating system user, unless it is root.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        user: Option<String>,
    },
    /// An administrator who authenticated with an API token.
    Administrator {
        /// The administrator's name, which is recorded with the change.
        name: Name,
        /// The token's name.
        token: Name,
        /// SHA-256 of the presented secret, so that the command is rejected if the secret has since been rotated.
        #[serde(with = "hex")]
        secret_hash: [u8; 32],
    },
    /// An administrator who has signed in with a password or by single sign-on.
    Session(Box<AdminSession>),
    /// An authenticated account acting on its own behalf. It may change only its own locks and web sessions, and those
    /// of its password, keys and tokens that are not locked.
    Account {
        /// The local account or external user.
        name: AccountId,
    },
}

/// A set of changes that is applied atomically.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Transaction {
    /// Preconditions that must be met before the changes are applied.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub expected: Vec<(ObjectKey, Precondition)>,
    /// The [basis](super::View::basis_of) of a change that was planned from a view that no quorum has confirmed. It is
    /// checked when the change is proposed, and not again when it is reviewed or approved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub basis: Option<u64>,
    /// Objects to create or replace. [`Command::encode`] encodes them separately.
    #[serde(skip)]
    pub puts: Vec<(Name, Spec)>,
    /// Objects to delete. A missing object is not an error unless a precondition requires it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deletes: Vec<ObjectKey>,
    /// Accounts with the day on which each was used, in days since 1970-01-01 UTC. Only nodes may report usage. It
    /// changes no object revision and is not recorded in the history. Unknown names are ignored.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub last_used: Vec<(Name, u32)>,
    /// Changes to WebDAV locks and revoked web sessions, which an account requests for itself. They change no object
    /// revision and are not recorded in the history.
    #[serde(rename = "ephemeral", skip_serializing_if = "Vec::is_empty")]
    pub ephemeral_ops: Vec<EphemeralOp>,
    /// Changes to leases and to the state of jobs. They change no object revision and are not recorded in the history.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub operational: Vec<OperationalOp>,
    /// What happens to the files of deleted partners.
    #[serde(skip_serializing_if = "Vec::is_empty", alias = "partner_files")]
    pub file_requests: Vec<FileRequest>,
    /// Whether a partner that is deleted keeps its identity and the records of its transfers for an undo. It needs feature
    /// level 2.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keeps_identities: bool,
    /// What a file says about objects, which need not change. A record needs the right to write its object.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub applied: Vec<(ObjectKey, SourceRecord)>,
    /// Set if the objects come from a file or the history, and so may have credentials that were revoked since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replay: Option<Replay>,
    /// The accounts and administrators for which a new or removed password revokes nothing that the old one created.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub keep_credentials: BTreeSet<ObjectKey>,
    /// What happens if the change needs approval.
    #[serde(skip_serializing_if = "ApprovalOptions::is_default")]
    pub approval: ApprovalOptions,
    /// Approves or rejects a change request. The other changes in the transaction are then ignored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub decision: Option<Decision>,
}

/// The options of a change whose objects come from a file or the history.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Replay {
    /// The objects whose revoked access may return. For credentials, the actor must be an owner.
    pub revive: BTreeSet<ObjectKey>,
}

/// What an administrator has said about a change.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ApprovalOptions {
    /// Why the change is made. A change that needs approval is rejected without one.
    pub reason: Option<String>,
    /// Whether [`Actor::Root`] is a person on the local socket. The node's own tasks never need approval.
    pub is_from_socket: bool,
    /// Whether that person applies the change without approval.
    pub is_override: bool,
}

impl ApprovalOptions {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// The answer to a change request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Decision {
    /// The ID of the request.
    pub request: u64,
    /// Whether the change is to be applied.
    pub approves: bool,
}

/// Why a change was made, and who has allowed it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(default)]
pub struct Justification {
    /// The reason that the administrator gave.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The ID of the change request, if the change needed approval.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change_request: Option<u64>,
    /// The administrator who approved it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub approved_by: Option<String>,
    /// Whether it needed approval, but was made with an emergency override.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub emergency_override: bool,
}

/// A precondition on an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Precondition {
    /// It must not exist (`If-None-Match: *`).
    Absent,
    /// It must exist (`If-Match: *`).
    Present,
    /// Its current revision must be this one (`If-Match: "REVISION"`).
    Revision(u64),
}

impl Precondition {
    /// Returns the precondition that only the state of an object at `revision` meets. `None` is a missing object.
    pub fn exactly(revision: Option<u64>) -> Self {
        revision.map_or(Self::Absent, Self::Revision)
    }

    /// Returns whether an object with the revision `current`, or a missing one, meets the precondition.
    pub fn is_met_by(self, current: Option<u64>) -> bool {
        match self {
            Self::Present => current.is_some(),
            exact => exact == Self::exactly(current),
        }
    }
}

/// The result of applying a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Outcome {
    /// All changes were applied. The changed objects have the command's revision.
    Applied,
    /// The changes need approval. They were stored as a change request, whose ID is the command's revision.
    Requested,
    /// The command was rejected and changed nothing.
    Rejected(Rejection),
}

impl std::fmt::Display for Actor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Root { node, user } => write!(f, "{}@{node}", user.as_deref().unwrap_or("root")),
            Self::Administrator { name, .. } => write!(f, "{name}"),
            Self::Session(session) => write!(f, "{}", session.user.id()),
            Self::Account { name } => write!(f, "account {name}"),
        }
    }
}

impl Transaction {
    /// Iterates over the objects that the transaction puts and deletes.
    pub fn keys(&self) -> impl Iterator<Item = ObjectKey> {
        let puts = self.puts.iter().map(|(name, spec)| ObjectKey::new(spec.kind(), name));
        puts.chain(self.deletes.iter().cloned())
    }

    /// Returns a transaction that replaces the object `name` with `spec`, unless it has changed since `revision`.
    pub fn update(name: Name, revision: u64, spec: Spec) -> Self {
        let kind = spec.kind();
        Self {
            puts: vec![(name.clone(), spec)],
            expected: vec![(ObjectKey { kind, name }, Precondition::Revision(revision))],
            ..Self::default()
        }
    }
}
