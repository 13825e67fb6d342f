//! What a session may do, told before it tries: so that a page offers nothing that would be refused.
//!
//! The decision is `access`'s; what is tried all the same is decided again.

use std::sync::Arc;

use argosy_model::access::{Access, may_move_folder};
use argosy_model::catalog::Operation;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;

use super::FileType;
use super::resolve::{MountRelation, authorize, standing};

/// What a session may do, by one view.
pub struct Permissions {
    pub(super) access: Arc<Access>,
    pub(super) service: Name,
}

impl Permissions {
    /// Whether `operation` may be done at `path`. Mounts, and folders that lead to them, cannot be moved or removed.
    pub fn allow(&self, operation: Operation, path: &VirtualPath) -> bool {
        let fixed = [Operation::Rename, Operation::Delete, Operation::RemoveFolder].contains(&operation);
        if fixed && standing(&self.access, path) != MountRelation::Ordinary {
            return false;
        }
        authorize(&self.access, operation, path).is_ok()
    }

    /// Whether `operation` may be done to something in `folder` or deeper, as far as grants tell it without names.
    pub fn allow_within(&self, operation: Operation, folder: &VirtualPath) -> bool {
        self.access.may_within(operation, folder)
    }

    /// Whether something is mounted for the account in `folder` or deeper.
    pub fn has_mounts_in(&self, folder: &VirtualPath) -> bool {
        let mut mounts = self.access.mounts();
        mounts.any(|mount| mount.path != *folder && mount.path.is_within(folder))
    }

    /// Whether something at `from` may get the name `to`: by the right at both ends, by the limits on files, and by what
    /// is denied below a folder.
    pub fn rename(&self, file_type: FileType, from: &VirtualPath, to: &VirtualPath) -> bool {
        let ends = [from, to];
        let taken = match file_type {
            FileType::Folder => may_move_folder(&self.access, from, to),
            _ => ends
                .iter()
                .all(|path| self.access.check_file_filters(&self.service, path).is_ok()),
        };
        taken && ends.iter().all(|path| self.allow(Operation::Rename, path))
    }

    /// Whether a file at `path` may be read: by its right, and by the limits on files.
    pub fn reads(&self, path: &VirtualPath) -> bool {
        self.carries(Operation::Read, path)
    }

    /// Whether `operation` may be done to a file at `path`: by its right, and by the limits on files.
    pub fn carries(&self, operation: Operation, path: &VirtualPath) -> bool {
        self.allow(operation, path) && self.access.check_file_filters(&self.service, path).is_ok()
    }

    /// Whether patterns have a say: to ask for each name of a large folder then takes its time.
    pub fn go_by_patterns(&self) -> bool {
        self.access.goes_by_patterns(&self.service)
    }
}
