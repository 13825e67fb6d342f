//! The place of a file or a folder on a storage.

use serde::{Deserialize, Serialize};

use crate::ids::Name;
use crate::path::VirtualPath;

/// A path within a storage. It identifies the same file for accounts that reach it through different mounts.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, schemars::JsonSchema)]
pub struct StoragePath {
    /// The name of the storage.
    pub storage: Name,
    /// The path relative to the storage root.
    pub path: VirtualPath,
}

impl StoragePath {
    /// Parses `STORAGE:/PATH`.
    pub fn parse(text: &str) -> Option<Self> {
        let (storage, path) = text.split_once(":/")?;
        Some(Self {
            storage: Name::parse(storage).ok()?,
            path: VirtualPath::parse(path.as_bytes()).ok()?,
        })
    }

    /// Returns `path` in `storage`.
    pub fn new(storage: &Name, path: &VirtualPath) -> Self {
        Self {
            storage: storage.clone(),
            path: path.clone(),
        }
    }

    /// Returns whether this is `folder` or below it.
    pub fn is_within(&self, folder: &Self) -> bool {
        self.storage == folder.storage && self.path.is_within(&folder.path)
    }
}

impl std::fmt::Display for StoragePath {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.storage, self.path)
    }
}
