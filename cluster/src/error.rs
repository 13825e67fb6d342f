//! Error type for creating, starting and reconfiguring a node.

use argosy_util::error::{Explain, Message};

/// A failure to create, start or reconfigure a node. The message names the operation, the cause and the remedy.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct NodeError(Message);

impl NodeError {
    /// Creates an error with the detail and the hint of `message`.
    pub fn new(message: impl Explain) -> Self {
        Self(message.explain())
    }
}

impl Explain for NodeError {
    fn explain(&self) -> Message {
        self.0.clone()
    }
}
