//! Lists the folders that go with a deleted partner or account.

use argosy_api::partner_removal::DeletionFolder;
use argosy_model::catalog::folders::deletion::{Deletion, StayReason};
use argosy_model::catalog::{ObjectKey, StoragePath, View};

/// The folder in which the storages keep the default archives.
const ARCHIVE_FOLDER: &str = ".argosy-archive";

/// Describes the folders and default archives of `owner` to a caller who sees `visible`. In an archive, `*` stands for the
/// folder of each day.
pub fn folders(deletion: Deletion<'_>, visible: &View, owner: &ObjectKey) -> Vec<DeletionFolder> {
    let explain = |reason| match reason {
        StayReason::Shared(user) if visible.contains(user.kind, &user.name) => format!("{user} uses it"),
        reason => reason.to_string(),
    };

    let mut folders = Vec::from_iter(deletion.plan(owner).into_iter().map(|plan| DeletionFolder {
        folder: plan.folder,
        stays_because: plan.stays.map(explain),
    }));

    for (transfer, base) in deletion.archives(owner) {
        if let Ok(path) = base.path.join(format!("{ARCHIVE_FOLDER}/*/{transfer}").as_bytes()) {
            folders.push(DeletionFolder {
                folder: StoragePath::new(&base.storage, &path),
                stays_because: None,
            });
        }
    }
    folders
}

/// Returns whether `folder` is in a default archive.
pub fn is_archive(folder: &StoragePath) -> bool {
    folder.path.components().any(|name| name == ARCHIVE_FOLDER.as_bytes())
}
