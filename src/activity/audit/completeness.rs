//! Whether this node has the latest events of the other nodes, and which events have expired.

use std::path::Path;
use std::sync::Arc;

use argosy_api::audit::MissingEvents;
use argosy_model::clock::UnixMillis;

/// Returns the nodes whose latest events this node may lack. It does not block.
pub type CompletenessSource = Arc<dyn Fn() -> Vec<MissingEvents> + Send + Sync>;

/// Name of the file in the audit directory that has the time of the newest expired event, as JSON.
pub const EXPIRY_FILE_NAME: &str = "expired-until";

/// Returns the time of the newest event that has expired on this node. Blocks.
pub fn expired_until(audit_dir: &Path) -> Option<UnixMillis> {
    serde_json::from_slice(&std::fs::read(audit_dir.join(EXPIRY_FILE_NAME)).ok()?).ok()
}
