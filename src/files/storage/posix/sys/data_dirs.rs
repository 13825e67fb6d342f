//! Keeps storages away from the data directories of the cluster's nodes, which hold their keys.
//!
//! Another node's directory counts too, because it may be on the same machine or on a shared file system.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use argosy_util::error::Message;
use parking_lot::RwLock;

use crate::StorageError;

/// The data directories of each node by node ID, with symbolic links resolved.
#[derive(Default)]
pub(crate) struct DataDirs(RwLock<BTreeMap<u64, Vec<PathBuf>>>);

impl DataDirs {
    pub(crate) fn set(&self, node: u64, dirs: Vec<PathBuf>) {
        self.0.write().insert(node, dirs);
    }

    /// Fails if `root`, which must not contain symbolic links, contains a data directory or is inside one, or is in
    /// `/proc`, through which the node's memory can be read.
    pub(crate) fn check(&self, root: &Path) -> Result<(), StorageError> {
        if root.starts_with("/proc") {
            return Err(StorageError::Io(Message::hinted(
                format!(
                    "the storage root `{}` is in /proc and would expose the node's memory",
                    root.display()
                ),
                "choose another folder",
            )));
        }
        let by_node = self.0.read();
        let mut dirs = by_node.values().flatten();
        match dirs.find(|dir| root.starts_with(dir) || dir.starts_with(root)) {
            None => Ok(()),
            Some(dir) => Err(StorageError::Io(Message::hinted(
                format!(
                    "the storage root `{}` overlaps `{}`, the data directory of a node, and would expose its keys",
                    root.display(),
                    dir.display()
                ),
                "move one of them",
            ))),
        }
    }
}
