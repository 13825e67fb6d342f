//! Whether this node has the latest events of the other nodes.

use std::sync::Arc;

use argosy_model::clock::UnixMillis;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A node whose latest events the answering node may lack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MissingEvents {
    /// The node that recorded the events.
    pub node: String,
    /// Events after this time may be missing. Without it, any of the node's events may be missing.
    pub since: Option<UnixMillis>,
    /// Why the events are not here.
    pub reason: String,
}

/// Returns the nodes whose latest events this node may lack. It does not block.
pub type CompletenessSource = Arc<dyn Fn() -> Vec<MissingEvents> + Send + Sync>;
