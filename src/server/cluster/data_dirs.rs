//! Marks this node's data directory and tells the VFS where the members keep theirs, so that no storage serves one.

use std::fs::File;
use std::io::ErrorKind;
use std::path::PathBuf;

use argosy_node::NodeHandle;
use argosy_node::enforcement::{ENFORCED, EnforcedRequest};
use argosy_storage::names::DATA_DIR_MARKER;
use argosy_vfs::Vfs;

use crate::config::NodeConfig;
use crate::{StartError, limits};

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

/// Creates the marker by which every storage recognizes a data directory, in each of `dirs` that exists.
///
/// # Errors
/// Fails if a marker is missing and cannot be created.
pub fn mark(dirs: &[PathBuf]) -> Result<(), StartError> {
    for dir in dirs {
        let path = dir.join(DATA_DIR_MARKER);
        if let Err(source) = File::create_new(&path)
            && !matches!(source.kind(), ErrorKind::AlreadyExists | ErrorKind::NotFound)
        {
            return Err(StartError::DataDirMarker { path, source });
        }
    }

    Ok(())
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
