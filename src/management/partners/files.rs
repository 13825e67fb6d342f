//! Tells what a change does to the files of partners.

use argosy_api::Problem;
use argosy_api::changes::{Action, Consequence, ObjectDiff, Plan};
use argosy_api::partner_removal::DeletionFolder;
use argosy_model::catalog::partner_folders::{FolderPlan, FolderUsers};
use argosy_model::catalog::tables::removals::{FileRequest, Removal};
use argosy_model::catalog::{Kind, Object, ObjectId, Partner, StoragePath, Transaction, View};
use argosy_model::ids::Name;
use argosy_util::text::enumerate;

/// The folder in which the storages keep the default archives.
const ARCHIVE_FOLDER: &str = ".argosy-archive";

fn deleted<'a>(view: &'a View, transaction: &Transaction) -> Vec<&'a Object<Partner>> {
    let keys = transaction.deletes.iter().filter(|key| key.kind == Kind::Partner);
    keys.filter_map(|key| Some(&**view.partners.get(&key.name)?)).collect()
}

/// Describes a folder to a caller who sees `visible`.
pub fn describe(visible: &View, plan: FolderPlan) -> DeletionFolder {
    let user = plan.used_by.filter(|key| visible.contains(key.kind, &key.name));
    DeletionFolder {
        folder: plan.folder.location,
        stays_because: match user {
            Some(user) => Some(format!("{user} uses it")),
            None => plan.stays.map(|reason| reason.to_string()),
        },
    }
}

/// Describes the default archives that go with `partner`. `*` stands for the folder of each day.
pub fn archives(before: &View, after: &View, partner: &Name) -> Vec<DeletionFolder> {
    let mut folders = Vec::new();
    for transfer in before.transfers.values() {
        if transfer.spec.partner.as_deref() == Some(partner)
            && !after.contains(Kind::Transfer, &transfer.name)
            && transfer.spec.uses_default_archive()
            && let Some(base) = transfer.spec.default_archive_base(before)
            && let Some(storage) = before.storages.get(&base.storage)
            && storage.spec.partner.is_none()
            && !storage.spec.read_only
            && let Ok(path) = base
                .path
                .join(format!("{ARCHIVE_FOLDER}/*/{}", transfer.name).as_bytes())
        {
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

fn list_folders(removal: &Removal) -> String {
    let folders = Vec::from_iter(removal.locations().map(StoragePath::to_string));
    let archives = (!removal.archives.is_empty()).then_some("the default archive");
    enumerate(folders.iter().map(String::as_str).chain(archives))
}

/// Adds to `plan` what happens to files. The catalog has accepted `transaction` from a caller who sees `visible`.
pub fn add_warnings(plan: &mut Plan, view: &View, visible: &View, transaction: &Transaction) -> Result<(), Problem> {
    let partners = deleted(view, transaction);
    if !partners.is_empty() {
        let after = view.after(transaction).map_err(Problem::internal)?;
        let users = FolderUsers::new(&after);
        for partner in partners {
            let mut action = "moved aside";
            if transaction.partner_files.contains(&FileRequest::Delete(partner.id)) {
                action = "deleted";
                plan.consequences.insert(0, deleted_files(partner.title()));
            }

            let folders = users
                .plan(view, partner)
                .into_iter()
                .map(|folder| describe(visible, folder));
            for DeletionFolder { folder, stays_because } in folders.chain(archives(view, &after, &partner.name)) {
                let warning = match stays_because {
                    Some(reason) => format!("{folder} stays as it is, because {reason}"),
                    None => format!("the files in {folder} are {action}"),
                };
                warn(plan, &partner.name, warning);
            }
        }
    }

    for removal in view.operational.removals.purged_by(transaction) {
        let folders = list_folders(removal);
        if !folders.is_empty() {
            let revision = removal.revision;
            let warning = format!("the files that change {revision} moved aside from {folders} are deleted");
            plan.consequences.insert(0, deleted_files(removal.partner.as_str()));
            warn(plan, &removal.partner, warning);
        }

        for folder in &removal.shared {
            warn(
                plan,
                &removal.partner,
                format!("{folder} keeps its files, and a new partner can then be given it"),
            );
        }
    }

    for request in &transaction.partner_files {
        if let FileRequest::Restore(id) = request
            && let Some(removal) = view.operational.removals.of(*id)
            && !removal.bases().is_empty()
        {
            warn(
                plan,
                &removal.partner,
                format!("its files are moved back to {}", list_folders(removal)),
            );
        }
    }

    Ok(())
}

fn warn(plan: &mut Plan, partner: &Name, warning: String) {
    let mut changes = plan.changes.iter_mut();
    if let Some(change) = changes.find(|change| change.kind == Kind::Partner && change.name == *partner) {
        change.warnings.push(warning);
        return;
    }
    *plan.counts.entry(Action::Update).or_default() += 1;
    plan.changes.push(ObjectDiff {
        kind: Kind::Partner.into(),
        name: partner.clone(),
        action: Action::Update,
        fields: Vec::new(),
        secrets_changed: Vec::new(),
        warnings: vec![warning],
    });
}

/// Returns the partners whose files `transaction` concerns.
pub fn concerned(view: &View, transaction: &Transaction) -> Vec<ObjectId> {
    let mut ids = Vec::from_iter(deleted(view, transaction).iter().map(|partner| partner.id));
    for request in &transaction.partner_files {
        if let FileRequest::Purge(id) | FileRequest::Restore(id) = request {
            ids.push(*id);
        }
    }
    ids
}

/// Says that the files of a partner are deleted.
pub fn deleted_files(partner: &str) -> Consequence {
    Consequence {
        text: format!("The files of {partner} will be deleted, which cannot be undone."),
        breaks: true,
        irreversible: true,
    }
}
