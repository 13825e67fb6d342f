//! The policy for the node's own access to a storage.

use argosy_model::catalog::Operation;
use argosy_model::path::VirtualPath;

use crate::{FileType, Location, MountedPath, Policy, StorageError};

/// The policy of the server itself. It allows everything within one mount, and replacing a file only on request.
pub struct TrustedPolicy {
    /// The path of the request.
    pub mounted: MountedPath,
    /// Whether symbolic links may lead to other paths.
    pub follows_links: bool,
    /// Whether an existing file may be replaced.
    pub replaces: bool,
}

impl Policy for TrustedPolicy {
    fn check_active(&self) -> Result<(), StorageError> {
        Ok(())
    }

    fn authorize(&self, operation: Operation, _path: &VirtualPath) -> Result<(), StorageError> {
        match operation {
            Operation::Overwrite if !self.replaces => Err(StorageError::Exists),
            _ => Ok(()),
        }
    }

    fn authorize_stat(&self, _path: &VirtualPath) -> Result<(), StorageError> {
        Ok(())
    }

    fn authorize_move(&self, _file_type: FileType, _from: &Location, _to: &Location) -> Result<(), StorageError> {
        Ok(())
    }

    fn check_file_filters(&self, _path: &VirtualPath) -> Result<(), StorageError> {
        Ok(())
    }

    fn check_mounted(&self, _mounted: &MountedPath, _operation: Operation) -> Result<(), StorageError> {
        Ok(())
    }

    fn check_upload_size(&self, _size: u64) -> Result<(), StorageError> {
        Ok(())
    }

    fn leads_to_mount(&self, path: &VirtualPath) -> Result<bool, StorageError> {
        Ok(path.is_root())
    }

    /// A backend locates only paths that a symbolic link has led to.
    fn locate(&self, path: &VirtualPath) -> Result<Option<MountedPath>, StorageError> {
        Ok((self.follows_links || *path == self.mounted.path).then(|| MountedPath {
            path: path.clone(),
            ..self.mounted.clone()
        }))
    }

    fn hashes_uploads(&self) -> bool {
        false
    }
}
