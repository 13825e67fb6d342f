//! Tells what a change does to the files of partners, and waits for the job that does it.

use std::time::Duration;

use argosy_api::changes::{Action, ObjectDiff, Plan};
use argosy_api::partner_removal::DeletionFolder;
use argosy_api::{Problem, ProblemCode};
use argosy_model::catalog::partner_folders::{FolderPlan, FolderUsers};
use argosy_model::catalog::tables::removals::{FileRequest, Removal, RemovalState};
use argosy_model::catalog::{Kind, Object, ObjectId, Partner, Rights, StoragePath, Transaction, View};
use argosy_model::ids::Name;
use argosy_util::text::enumerate;
use tokio::time::Instant;

use super::history::ChangedObjects;
use crate::{AdminApi, limits};

/// How long a response waits for the files to be moved or deleted.
const MAX_WAIT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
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
        let after = super::plan::view_after(view, transaction)?;
        let users = FolderUsers::new(&after);
        for partner in partners {
            let mut action = "moved aside";
            if transaction.partner_files.contains(&FileRequest::Delete(partner.id)) {
                action = "deleted";
                plan.consequences
                    .insert(0, super::consequences::deleted_files(partner.title()));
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
            plan.consequences
                .insert(0, super::consequences::deleted_files(removal.partner.as_str()));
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

/// Returns the requests that move back the files of the partners that a rollback restores. Adds what it cannot restore
/// to `warnings`.
///
/// # Errors
/// Fails if a new partner has the name of one, whose accounts would then get the new one's files.
pub fn restore(view: &View, changes: &ChangedObjects, warnings: &mut Vec<String>) -> Result<Vec<FileRequest>, Problem> {
    let mut requests = Vec::new();

    for (key, change) in changes
        .iter()
        .filter(|(key, change)| key.kind == Kind::Partner && !change.has_moved)
    {
        let Some(original) = &change.original else { continue };
        let is_kept = view.operational.removals.of(original.id).is_some();
        match &change.current {
            Some(current) if current.id == original.id => {}
            Some(_) if is_kept => {
                let detail = format!("{key} has been deleted since, and a new partner has its name");
                return Err(Problem::new(ProblemCode::Invalid, detail)
                    .with_hint("delete the new partner first, or roll back only the other objects"));
            }
            Some(_) => warnings.push(format!(
                "{key} was deleted and created again; the earlier settings will apply to the present files"
            )),
            None => {
                requests.push(FileRequest::Restore(original.id));
                if !is_kept {
                    warnings.push(format!(
                        "{key}: no files are kept from that revision, so none are restored"
                    ));
                }
                warnings.push(format!(
                    "{key}: partial uploads, share links and the records of transfers and AS2 messages are not \
                     restored, so a transfer that keeps its source files sends them again"
                ));
            }
        }
    }

    Ok(requests)
}

/// Adds what holds up the work on the files of deleted partners to the `problem` of a change that must wait for it.
pub fn explain_delay(view: &View, rights: &Rights, mut problem: Problem) -> Problem {
    let mut reasons = Vec::new();
    for removal in view.operational.removals.values() {
        if removal.state != RemovalState::Kept
            && removal.is_visible_to(view, rights)
            && let Some(error) = removal.error(view)
            && !reasons.contains(&error)
            && reasons.len() < limits::MAX_WARNINGS
        {
            reasons.push(error);
        }
    }
    if reasons.is_empty() {
        return problem;
    }
    problem.detail = format!("{}: {}", problem.detail, reasons.join("; "));
    problem.with_hint(
        "until then, give new objects another name and another folder; `argosy partner deleted` shows the state",
    )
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

/// Waits briefly for the work that `revision` has recorded for `partners`, and returns a warning for what remains.
pub async fn wait(api: &AdminApi, revision: u64, partners: &[ObjectId]) -> Vec<String> {
    if partners.is_empty() {
        return Vec::new();
    }

    let deadline = Instant::now() + MAX_WAIT;
    let _ = api.node.applied(revision, limits::READ_DEADLINE).await;

    loop {
        let view = api.node.view();
        let mut warnings = Vec::new();
        let mut is_progressing = false;
        for id in partners {
            if let Some(removal) = view.operational.removals.of(*id)
                && removal.state != RemovalState::Kept
            {
                is_progressing |= removal.error(&view).is_none() && view.operational.pause.is_none();
                let state = removal
                    .error(&view)
                    .unwrap_or("`argosy partner deleted` shows its state");
                warnings.push(format!(
                    "the work on the files of partner `{}` has not finished; {state}",
                    removal.partner
                ));
            }
        }

        if !is_progressing || Instant::now() >= deadline {
            warnings.truncate(limits::MAX_WARNINGS);
            return warnings;
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
