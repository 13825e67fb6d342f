//! The error of creating, starting or changing a node.

/// Why a node could not be made, started or changed: what was tried, on what, why, and what to do.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NodeError(pub String);
