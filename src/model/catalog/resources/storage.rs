//! The `storage` resource.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smart_default::SmartDefault;

use crate::catalog::{FieldError, KindMetadata, Resource};
use crate::path::{PathError, VirtualPath};
use crate::units::ByteSize;

/// A folder that every node sees under the same path: a shared mount, or the local disk of a single node.
#[derive(Debug, Clone, PartialEq, Eq, SmartDefault, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("required" = ["root"]))]
pub struct Storage {
    /// Absolute path of the folder on every node. Use a folder inside a mount, because the mount point itself also
    /// exists when nothing is mounted. It must not contain a node's data directory or be inside one.
    #[schemars(length(max = 4096), extend("format" = "path", "pattern" = "^/"))]
    pub root: String,
    /// With `strict`, an acknowledged upload survives a power failure. `relaxed` is faster and survives only a crash of
    /// the node's process.
    pub durability: Durability,
    /// Keep interrupted uploads so that they can be resumed.
    #[default(true)]
    pub keep_partial_uploads: bool,
    /// Show an account its interrupted uploads in listings, for clients that look there before they resume. These
    /// entries cannot be downloaded.
    pub list_partial_uploads: bool,
    /// Reject uploads when the free space is below this. With 0, uploads can fill the disk, which also blocks
    /// configuration changes if a node's data directory is on it.
    #[default(ByteSize(1 << 30))]
    pub reserve: ByteSize,
    /// The file system ignores case, as SMB and vfat do, so a rule for `/secret` also applies to `/SECRET`.
    pub case_insensitive: bool,
    /// Never write to the storage. Accounts can only list and download, whatever their grants allow, and the nodes do
    /// not verify that they share it.
    pub read_only: bool,
    /// A node is not ready while the storage has failed on it and is healthy on another node.
    #[default(true)]
    pub required: bool,
}

/// The failures that an acknowledged upload survives.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Durability {
    /// Uploads survive a power failure: each one is synced before it is acknowledged.
    #[default]
    Strict,
    /// Uploads survive a process crash, but not a power failure: they are not synced.
    Relaxed,
}

impl Resource for Storage {
    const METADATA: KindMetadata = KindMetadata {
        columns: &[
            ("NAME", "name"),
            ("ROOT", "spec.root"),
            ("DURABILITY", "spec.durability"),
            ("RESERVE", "spec.reserve"),
            ("STATE", "state"),
        ],
        example: "Example:\n  argosy storage create files --root /srv/files/argosy --wait",
        ..KindMetadata::new("storage", "storages", "Manage the storages that hold files")
    };

    fn validate(&mut self) -> Result<(), FieldError> {
        // Normalized, because running transfers are aborted when the root changes.
        let parts: Vec<_> = self.root.split('/').filter(|part| !part.is_empty()).collect();
        if parts.is_empty() {
            return Err(FieldError::new(
                "root",
                "must not be `/`, which would expose the entire file system; specify a folder",
            ));
        }
        self.root = format!("/{}", parts.join("/"));
        Ok(())
    }
}

impl Storage {
    /// Returns `path` case-folded if the storage is case-insensitive, and unchanged otherwise.
    ///
    /// # Errors
    /// Fails if the folded path is too long.
    pub fn normalize_case(&self, path: VirtualPath) -> Result<VirtualPath, PathError> {
        match self.case_insensitive {
            true => VirtualPath::parse(path.fold_case().as_bytes()),
            false => Ok(path),
        }
    }
}
