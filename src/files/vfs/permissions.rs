//! Advisory permission queries, so that a UI can avoid offering operations that would be denied.
//!
//! Decisions come from `access`. Every operation is authorized again when it is attempted.

use std::sync::Arc;

use argosy_model::access::{Access, Explanation, may_move_folder};
use argosy_model::catalog::Operation;
use argosy_model::catalog::folders::{Relation, Role};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_storage::names::is_reserved;

use super::context::{MountRelation, authorize, check_not_reserved, mount_relation};
use super::{FileType, Vfs};

/// A session's permissions in one view.
pub struct Permissions {
    pub(super) access: Arc<Access>,
    pub(super) service: Name,
}

impl Vfs {
    /// Returns the user's start folder, or else the first folder in which the user may upload, unless that is the root.
    pub fn working_folder(&self, principal: &argosy_session::Principal) -> Option<VirtualPath> {
        let view = (self.inner.view)();
        let account = principal.effective_account(&view).ok()?;
        let writable = Access::new(view, account.clone())
            .reach()
            .into_iter()
            .find(|reach| reach.operations.contains(&Operation::Write));
        [
            Some(account.spec.start_folder.clone()),
            writable.map(|reach| reach.path),
        ]
        .into_iter()
        .flatten()
        .find(|folder| !folder.is_root())
    }

    /// Returns whether a session on `service` may perform `operation` at `path`, and the rule that decides.
    ///
    /// The storage is not consulted, so symbolic links, quotas and scanners are not considered.
    pub fn explain(&self, access: Access, service: &Name, operation: Operation, path: &VirtualPath) -> Explanation {
        use Operation::{Append, Delete, List, Overwrite, Read, RemoveFolder, Rename, Write};
        let access = access.with_case_insensitive(self.inner.posix.detected_case_insensitive());
        let mut explanation = access.explain(operation, path);

        let has_mounts = mount_relation(&access, path) != MountRelation::Ordinary;
        let is_filtered = matches!(operation, Read | Write | Overwrite | Append | Rename);

        (explanation.allowed, explanation.rule) = if let Err(error) = check_not_reserved(path, is_reserved) {
            (false, error.to_string())
        } else if let Some(mount) = access.mount_of(path)
            && let Err(error) = super::context::check_partner(access.view(), mount.storage.name())
        {
            (false, error.to_string())
        } else if operation == List && has_mounts && access.mount_of(path).is_none() {
            (true, "a folder that leads to mounts can always be listed".to_owned())
        } else if !explanation.allowed {
            return explanation;
        } else if has_mounts && matches!(operation, Rename | Delete | RemoveFolder) {
            (
                false,
                "a mount point or a folder that leads to one cannot be renamed or removed".to_owned(),
            )
        } else if is_filtered && let Some((object, error)) = access.rejecting_filter(service, path) {
            let rule = format!("a file filter of {object} applies: {error}");
            explanation.object = object;
            (false, rule)
        } else {
            return explanation;
        };

        explanation
    }
}

impl Permissions {
    /// Returns whether `operation` is allowed at `path`. Mount points and their ancestors cannot be renamed or removed.
    pub fn allows(&self, operation: Operation, path: &VirtualPath) -> bool {
        let moves_or_removes = [Operation::Rename, Operation::Delete, Operation::RemoveFolder].contains(&operation);
        if moves_or_removes && mount_relation(&self.access, path) != MountRelation::Ordinary {
            return false;
        }
        authorize(&self.access, operation, path).is_ok()
    }

    /// Returns whether `operation` may be allowed on anything below `folder`, as far as the grants show without knowing
    /// the names.
    pub fn allows_within(&self, operation: Operation, folder: &VirtualPath) -> bool {
        self.access.may_within(operation, folder)
    }

    /// Returns whether a grant allows `operation` in some folder other than `folder`, not counting those that inherit from it.
    pub fn allows_elsewhere(&self, operation: Operation, folder: &VirtualPath) -> bool {
        self.uses_patterns()
            || self
                .access
                .reach()
                .iter()
                .any(|reach| reach.path != *folder && reach.operations.contains(&operation))
    }

    /// Returns the folders from which the account can download, and to which it cannot upload.
    pub fn download_folders(&self) -> Vec<VirtualPath> {
        let mut folders = self.access.reach();
        folders.retain(|reach| {
            reach.operations.contains(&Operation::Read) && !reach.operations.contains(&Operation::Write)
        });
        folders.into_iter().map(|reach| reach.path).collect()
    }

    /// Returns whether a partner or a transfer may get the files that are put into `folder`.
    pub fn is_on_route(&self, folder: &VirtualPath) -> bool {
        let Some(location) = self.access.mount_of(folder).and_then(|mount| mount.locate(folder)) else {
            return false;
        };

        let view = self.access.view();
        let place = view.place(&location);
        let mut sources = view.folder_users(&location, Relation::CONTAINING, &[Role::Source]);
        let is_source = sources.any(|source| source.used.is_recursive || place.may_contain(&source.place));

        is_source || view.partner_at(&location).is_some()
    }

    /// Returns whether a link to `folder` would also give access to a mount, or to the files of a partner.
    pub fn leads_elsewhere(&self, folder: &VirtualPath) -> bool {
        self.has_mounts_in(folder) || self.access.has_partner_folders_in(folder)
    }

    /// Returns whether the account has a mount anywhere below `folder`.
    pub fn has_mounts_in(&self, folder: &VirtualPath) -> bool {
        let mut mounts = self.access.mounts();
        mounts.any(|mount| mount.path != *folder && mount.path.is_within(folder))
    }

    /// Returns whether `from` may be renamed to `to`, considering the permission at both paths, the file filters, and
    /// the permissions that the content would gain.
    pub fn can_rename(&self, file_type: FileType, from: &VirtualPath, to: &VirtualPath) -> bool {
        let paths = [from, to];
        let passes_checks = match file_type {
            FileType::Folder => may_move_folder(&self.access, from, to),
            FileType::Link if from.parent() != to.parent() => false,
            _ => {
                let passes_filters = |path: &&VirtualPath| self.access.check_file_filters(&self.service, path).is_ok();
                paths.iter().all(passes_filters) && self.access.gained_by_rename(from, to).is_none()
            }
        };
        passes_checks && paths.iter().all(|path| self.allows(Operation::Rename, path))
    }

    /// Returns whether both the grants and the file filters allow reading the file at `path`.
    pub fn can_read(&self, path: &VirtualPath) -> bool {
        self.allows_file(Operation::Read, path)
    }

    /// Returns whether both the grants and the file filters allow `operation` on the file at `path`.
    pub fn allows_file(&self, operation: Operation, path: &VirtualPath) -> bool {
        self.allows(operation, path) && self.access.check_file_filters(&self.service, path).is_ok()
    }

    /// Returns whether every storage that the account can upload to keeps the modification time that a client sets.
    pub fn keeps_times(&self) -> bool {
        let writable = self
            .access
            .mounts()
            .filter(|mount| self.allows_within(Operation::Write, &mount.path));
        let mut storages = writable.filter_map(|mount| self.access.view().storages.get(mount.storage.name()));
        storages.all(|storage| storage.spec.capabilities().keeps_times)
    }

    /// Returns whether permissions depend on patterns, which makes checking every entry of a large folder slow.
    pub fn uses_patterns(&self) -> bool {
        self.access.uses_patterns(&self.service)
    }
}
