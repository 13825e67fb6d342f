//! Tells the VFS where the members keep their data, so that it serves no storage that overlaps a data directory.

use std::path::PathBuf;

use argosy_node::NodeHandle;
use argosy_node::enforcement::{ENFORCED, EnforcedRequest};
use argosy_vfs::Vfs;

use crate::config::NodeConfig;
use crate::limits;

/// Returns this node's directories with symbolic links resolved. A subdirectory may be a link to another disk.
pub fn of_this_node(config: &NodeConfig) -> Vec<PathBuf> {
    let dirs = [
        config.data_dir.clone(),
        config.cluster_dir(),
        config.events_dir(),
        config.audit_dir(),
    ];
    dirs.into_iter().map(|dir| dir.canonicalize().unwrap_or(dir)).collect()
}

/// Calls [`refresh`] every [`limits::DATA_DIR_POLL_INTERVAL`].
pub async fn run(node: NodeHandle, vfs: Vfs) {
    loop {
        tokio::time::sleep(limits::DATA_DIR_POLL_INTERVAL).await;
        refresh(&node, &vfs).await;
    }
}

/// Queries the other members once. An unreachable member keeps the directories that it last reported.
pub async fn refresh(node: &NodeHandle, vfs: &Vfs) {
    let request = EnforcedRequest::default();
    let timeout = limits::DATA_DIR_QUERY_TIMEOUT;
    for response in node.call_others(ENFORCED, &request, timeout).await {
        if let Ok(report) = response.result {
            vfs.set_data_dirs(response.id.0, report.data_dirs.into_iter().map(PathBuf::from).collect());
        }
    }
}
