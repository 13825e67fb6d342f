//! What can be asked of the catalog, and what it can answer.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::{EphemeralOp, ObjectKey, Rejection, Spec};
use crate::clock::UnixMillis;
use crate::ids::Name;

/// A change, with who asks for it. Time, names, salts and hashes are fixed by the proposer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Command {
    /// Who asks, and by which credential; judged again in apply.
    pub actor: Actor,
    /// From which address it was asked; `None`: on the proposer's machine itself.
    pub from: Option<IpAddr>,
    /// The proposer's clock.
    pub at: UnixMillis,
    /// What is to change.
    pub transaction: Transaction,
}

/// Who asks for a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Actor {
    /// The system's root on a node, through the local socket, `init` or the node's own tasks.
    Root {
        /// The node's name.
        node: String,
    },
    /// An administrator by a bearer token.
    Administrator {
        /// Whose name stands in the change.
        name: Name,
        /// The token's name.
        token: Name,
        /// SHA-256 of the secret that was shown, so that a secret that was replaced since counts no more.
        #[serde(with = "hex")]
        secret_hash: [u8; 32],
    },
    /// An account for itself, after it proved who it is: it may change its own password, keys and
    /// tokens, unless that is forbidden, and what it holds, nothing else.
    Account {
        /// Its name.
        name: Name,
    },
}

/// Several changes that are made together or not at all.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Transaction {
    /// What must hold before.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub expected: Vec<(ObjectKey, Expected)>,
    /// Objects to create or replace. [`Command::encode`] encodes them separately.
    #[serde(skip)]
    pub puts: Vec<(Name, Spec)>,
    /// Objects to remove; it is no error if one is not there, unless expected otherwise.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deletes: Vec<ObjectKey>,
    /// Accounts that were used on a day (days since 1970-01-01 UTC); only the nodes themselves report it. No
    /// revision, no history; names that do not exist are passed over.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub seen: Vec<(Name, u32)>,
    /// Locks and ends of web sessions, which an account changes for itself. No revision, no history.
    #[serde(rename = "ephemeral", skip_serializing_if = "Vec::is_empty")]
    pub held: Vec<EphemeralOp>,
}

/// What must hold of an object before a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Expected {
    /// It must not exist (`If-None-Match: *`).
    Absent,
    /// It must exist (`If-Match: *`).
    Present,
    /// Its last change must be this one (`If-Match: "REVISION"`).
    Revision(u64),
}

/// What a command did.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Outcome {
    /// Everything was changed; the objects' revision is the command's.
    Applied,
    /// Nothing was changed.
    Rejected(Rejection),
}

impl std::fmt::Display for Actor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Root { node } => write!(f, "root@{node}"),
            Self::Administrator { name, .. } => write!(f, "{name}"),
            Self::Account { name } => write!(f, "account {name}"),
        }
    }
}
