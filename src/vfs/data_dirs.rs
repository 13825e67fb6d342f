//! Keeps storages away from the data directories of the cluster's nodes, which hold their keys.
//!
//! Another node's directory counts too, because it may be on the same machine or on a shared file system.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use parking_lot::RwLock;

use super::{Vfs, VfsError};

/// The data directories of each node by node ID, with symbolic links resolved.
#[derive(Default)]
pub(super) struct DataDirs(RwLock<BTreeMap<u64, Vec<PathBuf>>>);

impl DataDirs {
    /// Fails if `root`, which must not contain symbolic links, contains a data directory or is inside one, or is in
    /// `/proc`, through which the node's memory can be read.
    pub(super) fn check(&self, root: &Path) -> Result<(), VfsError> {
        if root.starts_with("/proc") {
            return Err(VfsError::Io(format!(
                "the storage root `{}` is in /proc and would expose the node's memory; choose another folder",
                root.display()
            )));
        }
        let by_node = self.0.read();
        let mut dirs = by_node.values().flatten();
        match dirs.find(|dir| root.starts_with(dir) || dir.starts_with(root)) {
            None => Ok(()),
            Some(dir) => Err(VfsError::Io(format!(
                "the storage root `{}` overlaps `{}`, the data directory of a node, and would expose its keys; move \
                 one of them",
                root.display(),
                dir.display()
            ))),
        }
    }
}

impl Vfs {
    /// Sets the data directories of `node`, given with symbolic links resolved. A storage that contains one of them, or
    /// is inside one, is unhealthy and cannot be used.
    pub fn set_data_dirs(&self, node: u64, dirs: Vec<PathBuf>) {
        self.inner.data_dirs.0.write().insert(node, dirs);
    }
}
