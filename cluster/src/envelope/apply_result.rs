//! The result of applying a log entry, and its encoding for the reply to a forwarding node.

use argosy_util::error::explained;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Blob, pack, split_frame, unpack};
use crate::CodecError;

const KIND_APPLY_RESULT: u8 = 1;

/// Result of applying one log entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ApplyResult {
    /// Result of a blank or membership entry.
    Nothing,
    /// Outcome of an application command. A retry returns the original outcome.
    App {
        /// Log index at which the command was first applied.
        revision: u64,
        /// The outcome, as encoded by the state machine.
        outcome: Blob,
    },
    /// The request ID was already used with a different body. Nothing was changed.
    Reused,
    /// A cluster command was applied, now or earlier.
    Done {
        /// Log index of the command.
        revision: u64,
    },
    /// A joining node was admitted.
    Admitted {
        /// Allocated node ID. It is new, unless the same certificate signing request was admitted before.
        node: u64,
    },
    /// A cluster command was rejected. Nothing was changed.
    Rejected(CommandRejection),
}

/// The reason why a cluster command was rejected.
#[explained]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum CommandRejection {
    /// The join token does not exist, or its secret is wrong.
    #[error("unknown join token")]
    #[hint("create a new one with `argosy node join-token create`")]
    TokenUnknown,
    /// The join token has already been used.
    #[error("the join token was already used")]
    #[hint("create a new one with `argosy node join-token create`")]
    TokenUsed,
    /// The join token has expired.
    #[error("the join token has expired")]
    #[hint("create a new one with `argosy node join-token create`")]
    TokenExpired,
    /// Another member has this name.
    #[error("another member has this name")]
    #[hint("choose a different name or remove that member first")]
    NameTaken,
    /// The cluster has already been bootstrapped.
    #[error("the cluster already exists")]
    AlreadyBootstrapped,
    /// The command would decrease a value that may only increase.
    #[error("the value is older than the current one")]
    StaleValue,
    /// No node with this ID was admitted.
    #[error("no member has this ID")]
    NodeUnknown,
    /// The application has revoked the join token.
    #[error("the join token was revoked")]
    #[hint("create a new one with `argosy node join-token create`")]
    TokenRevoked,
}

impl ApplyResult {
    /// Encodes the result for the node that forwarded the proposal.
    pub fn encode(&self) -> Bytes {
        pack(KIND_APPLY_RESULT, self)
    }

    /// Decodes the output of [`encode`](Self::encode).
    pub fn decode(bytes: &Bytes) -> Result<Self, CodecError> {
        let (_, body) = split_frame("apply result", bytes)?;
        unpack("apply result", &body)
    }
}
