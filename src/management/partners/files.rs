//! Lists the folders that go with a deleted partner or account.

use argosy_api::partner_removal::DeletionFolder;
use argosy_model::catalog::archive::{ARCHIVE_FOLDER, owner_folder};
use argosy_model::catalog::folders::deletion::{Deletion, StayReason};
use argosy_model::catalog::{ObjectKey, StoragePath, View};

/// Describes the folders and the archived files of `owner` to a caller who sees `visible`. In an archive, `*` stands for the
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

    let mut bases = std::collections::BTreeSet::from_iter(deletion.archives(owner).into_iter().map(|(_, base)| base));
    for own in folders.iter().filter(|own| own.stays_because.is_none()) {
        bases.insert(StoragePath::new(
            &own.folder.storage,
            &deletion.before.base_of(&own.folder),
        ));
    }

    let own = format!("{ARCHIVE_FOLDER}/*/{}", owner_folder(deletion.before.id_of(owner)));
    for base in bases {
        if let Ok(path) = base.path.join(own.as_bytes()) {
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
