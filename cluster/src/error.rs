//! Error type for creating, starting and reconfiguring a node.

/// A failure to create, start or reconfigure a node. The message names the operation, the cause and the remedy.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NodeError(pub String);
