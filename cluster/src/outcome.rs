//! Results and errors of proposals and reads.

use argosy_util::error::explained;

/// Identifies a request, so that a retry is applied only once. Consists of 128 bits from the system RNG.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct RequestId(pub [u8; 16]);

impl std::fmt::Display for RequestId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl std::fmt::Debug for RequestId {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "RequestId({self})")
    }
}

/// A command that a majority has stored durably and that this node has applied.
#[derive(Debug, Clone)]
pub struct Committed<O> {
    /// Log index of the command. Reads at this revision or later see its effect.
    pub revision: u64,
    /// Outcome returned by the state machine, which may be a rejection.
    pub outcome: O,
}

/// The reason why a proposal did not return [`Committed`].
#[explained]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Rejected before anything was appended to the log. Nothing was changed, and it is safe to retry.
    #[error("the change was rejected and nothing was changed: {reason}")]
    Unavailable {
        /// Cause, for example `"no quorum: 1 of 3 voters are reachable"`.
        reason: String,
    },
    /// The command may or may not have been applied. Retry with the same request ID.
    #[error("the outcome of the change is unknown: {reason}")]
    #[hint("retry with request ID {request}")]
    OutcomeUnknown {
        /// Request ID to use for the retry.
        request: RequestId,
        /// Cause of the interruption.
        reason: String,
    },
    /// The request ID was already used with a different body. Nothing was changed.
    #[error("request ID {request} was already used for a different change")]
    RequestReused {
        /// The reused request ID.
        request: RequestId,
    },
    /// The command is larger than [`crate::limits::MAX_COMMAND_BYTES`]. Nothing was changed.
    #[error(
        "a change of {bytes} bytes exceeds the limit of {} bytes",
        crate::limits::MAX_COMMAND_BYTES
    )]
    TooLarge {
        /// Size of the command in bytes.
        bytes: usize,
    },
}

/// A failure to perform a linearizable read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot confirm the current state: {reason}")]
pub struct ReadError {
    /// Cause, for example `"no leader is known"`.
    pub reason: String,
}
