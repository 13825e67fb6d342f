//! What happens to the files of deleted and restored partners and accounts.

use argosy_api::findings::FindingCode as Code;
use argosy_model::catalog::folders::deletion::Deletion;
use argosy_model::catalog::tables::removals::{FileRequest, Removal};
use argosy_model::catalog::{Kind, ObjectKey, StoragePath};
use argosy_util::text::enumerate;

use crate::findings::{Subject, words};
use crate::report::Report;

fn list_folders(removal: &Removal) -> String {
    let folders = Vec::from_iter(removal.locations().map(StoragePath::to_string));
    let archives = (!removal.archives.is_empty()).then_some("its files in the archive");
    enumerate(folders.iter().map(String::as_str).chain(archives))
}

impl Report<'_> {
    pub fn files(&mut self) {
        let change = self.change;
        let deletion = Deletion {
            before: &change.before,
            after: &change.after,
        };

        for key in change.keys.iter().filter(|key| deletion.has_own_files(key)) {
            self.cause = Some(key.clone());
            self.deleted_owner(deletion, key);
        }

        for request in &change.file_requests {
            let (FileRequest::Purge(id) | FileRequest::Restore(id)) = request else {
                continue;
            };
            let Some(removal) = change.before.operational.removals.of(*id) else {
                continue;
            };

            self.cause = Some(removal.owner.clone());
            if *request == FileRequest::Purge(*id) {
                self.purged(removal);
            } else if !removal.bases().is_empty() {
                let files = words(format!("the files of {}", removal.owner));
                self.say(
                    Code::FilesMoved,
                    files,
                    format!("be moved back to {}", list_folders(removal)),
                );
            }
        }
    }

    fn deleted_owner(&mut self, deletion: Deletion<'_>, owner: &ObjectKey) {
        let id = self.before.object(owner).map(|object| object.id);
        let is_deleted = id.is_some_and(|id| self.change.file_requests.contains(&FileRequest::Delete(id)));
        if is_deleted {
            let files = words(format!("the files of {}", self.subject(owner.kind, &owner.name).words));
            self.say(Code::FilesDeleted, files, "be deleted, which cannot be undone");
        }

        let folders = argosy_partners::files::folders(deletion, self.before, owner);
        for entry in &folders {
            let subject = [Subject::proper(entry.folder.to_string())];
            match &entry.stays_because {
                Some(reason) => self.say(Code::FilesStay, subject, format!("keep its files, because {reason}")),
                None if is_deleted => self.say(Code::FilesDeleted, subject, "be deleted"),
                None => self.say(Code::FilesMoved, subject, "be moved aside"),
            }
        }

        let account = self.before.accounts.get(&owner.name);
        if owner.kind == Kind::Account
            && let Some(home) = account.as_ref().and_then(|account| account.spec.home.as_ref())
            && !folders.iter().any(|entry| home.location().is_within(&entry.folder))
        {
            let subject = [Subject::proper(home.location().to_string())];
            let predicate = "not be emptied, so a new account can adopt the files";
            self.say(Code::FilesStay, subject, predicate);
        }
    }

    fn purged(&mut self, removal: &Removal) {
        let folders = list_folders(removal);
        if !folders.is_empty() {
            let revision = removal.revision;
            let files = words(format!(
                "the files of {} that change {revision} moved aside from {folders}",
                removal.owner
            ));
            self.say(Code::FilesDeleted, files, "be deleted, which cannot be undone");
        }

        let shared = removal.shared.iter().map(|folder| Subject::proper(folder.to_string()));
        self.say(
            Code::FilesStay,
            shared,
            "keep its files, and can then be given to others",
        );
    }
}
