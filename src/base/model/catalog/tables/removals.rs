//! The files of deleted partners and accounts: what a job has yet to do with them, and where they are kept.

use std::sync::Arc;

use argosy_state_machine::Change;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::past_use::PastUse;
use super::{Row, Table};
use crate::catalog::{JobId, ObjectId, ObjectKey, Rights, StoragePath, Transaction, View};
use crate::clock::UnixMillis;
use crate::ids::Name;
use crate::path::{PathError, VirtualPath};

/// The folder for the files of deleted partners and accounts, at the root of a storage or in a folder of a tenant. Clients and
/// transfers cannot list or access it.
pub const REMOVED_FOLDER: &str = ".argosy-removed";

/// What a transaction asks for the files of the partner or account with this ID. By default, a deletion moves them aside.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FileRequest {
    /// Deletes the files of a partner that the transaction deletes.
    Delete(ObjectId),
    /// Deletes the files that were moved aside.
    Purge(ObjectId),
    /// Moves the files back, if they were kept. The transaction creates their owner again.
    Restore(ObjectId),
}

/// The state of the files of a deleted partner or account.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum RemovalState {
    /// They are being moved aside.
    Moving,
    /// They are being deleted from the partner's folders.
    Deleting,
    /// They have been moved aside.
    Kept,
    /// They are being moved back, after a rollback.
    Restoring,
    /// They had been moved aside, and are being deleted.
    Purging,
}

impl RemovalState {
    /// Returns whether a job changes the folders that the partner had.
    pub fn changes_folders(self) -> bool {
        matches!(self, Self::Moving | Self::Deleting | Self::Restoring)
    }
}

impl std::fmt::Display for RemovalState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(f)
    }
}

/// A folder whose files go with their owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedFolder {
    /// Where its owner had it.
    pub folder: StoragePath,
    /// The folder of a tenant that contains it, or else the root of the storage.
    pub base: VirtualPath,
}

/// The files of a deleted partner or account.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removal {
    /// The ID that the owner had.
    pub id: ObjectId,
    /// The partner or account.
    pub owner: ObjectKey,
    /// Its tenant.
    pub tenant: Option<Name>,
    /// The revision that deleted it.
    pub revision: u64,
    /// The time of the deletion.
    pub deleted_at: UnixMillis,
    /// The state of the files.
    pub state: RemovalState,
    /// The folders that only it used. None contains another.
    pub folders: Vec<RemovedFolder>,
    /// Its folders that stayed, because others use them or no job can move them. No successor gets them.
    pub shared: Vec<StoragePath>,
    /// Its transfers with a default archive, each with the folder that holds the archive.
    pub archives: Vec<(Name, StoragePath)>,
    /// Its accounts, whose IDs identify their partial uploads.
    pub accounts: Vec<(Name, ObjectId)>,
    /// The rows that it and its accounts had, for a rollback.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub past_use: Vec<(ObjectKey, PastUse)>,
    /// A partner, its accounts and its transfers, which a rollback brings back as they were. One whose name has been used
    /// again is no longer among them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub identities: Vec<Identity>,
}

/// What an object gets back when its deletion is undone. The records of a transfer stay where they are until then.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The object.
    pub key: ObjectKey,
    /// Its ID.
    pub id: ObjectId,
    /// The day on which an account was last used, in days since 1970-01-01 UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_used: Option<u32>,
}

impl Row for Removal {
    type Key = Name;
    const PREFIX: &str = "removal/";
}

impl Removal {
    /// The kind of the job that moves and deletes the files.
    pub const JOB_KIND: &str = "partner-files";

    /// Returns the key of the row and the name of the job for the partner `id`.
    pub fn key(id: ObjectId) -> Name {
        // Digits, letters and a hyphen are always a valid name.
        Name::parse(&id.to_string()).unwrap_or_else(|_| Name::hidden())
    }

    /// Returns why the job is failing, if it is.
    pub fn error<'a>(&self, view: &'a View) -> Option<&'a str> {
        let job = JobId::new(Self::JOB_KIND, &Self::key(self.id));
        view.operational.leases.get(&job)?.error.as_deref()
    }

    /// Returns the tenant of the partner, unless that has been deleted too.
    pub fn current_tenant<'a>(&self, view: &'a View) -> Option<&'a Name> {
        let tenant = view.tenants.get(self.tenant.as_ref()?)?;
        (tenant.id.first_revision() <= self.revision).then_some(&tenant.name)
    }

    /// Returns whether the partner was within `rights`.
    pub fn is_visible_to(&self, view: &View, rights: &Rights) -> bool {
        rights.covers(self.current_tenant(view))
    }

    /// Iterates over the places of [`Self::folders`].
    pub fn locations(&self) -> impl Iterator<Item = &StoragePath> {
        self.folders.iter().map(|removed| &removed.folder)
    }

    /// Returns the storage roots and folders of tenants that have its files, without duplicates.
    pub fn bases(&self) -> Vec<StoragePath> {
        let mut bases = Vec::from_iter(self.archives.iter().map(|(_, base)| base.clone()));
        for removed in &self.folders {
            bases.push(StoragePath::new(&removed.folder.storage, &removed.base));
        }
        bases.sort();
        bases.dedup();
        bases
    }

    /// Returns the folder in which the files from below `base` are kept, under the same relative paths.
    pub fn kept_in(&self, base: &VirtualPath) -> Result<VirtualPath, PathError> {
        base.join(REMOVED_FOLDER.as_bytes())?
            .join(self.id.to_string().as_bytes())
    }

    /// Returns whether it keeps nothing.
    pub fn is_empty(&self) -> bool {
        self.folders.is_empty() && self.archives.is_empty() && self.shared.is_empty() && self.identities.is_empty()
    }

    /// Returns where the file that was at `location` is kept, if it has been moved aside.
    fn kept_location(&self, location: &StoragePath) -> Option<StoragePath> {
        let own_archive = format!("/{}/", crate::catalog::archive::owner_folder(Some(self.id)));
        let is_archived = String::from_utf8_lossy(location.path.as_bytes()).contains(&own_archive);
        if self.state != RemovalState::Kept || !is_archived && !self.locations().any(|own| location.is_within(own)) {
            return None;
        }

        let bases = self.bases().into_iter().filter(|base| location.is_within(base));
        let base = bases.max_by_key(|base| base.path.as_bytes().len())?;
        let path = location.path.rebase(&base.path, &self.kept_in(&base.path).ok()?)?;
        Some(StoragePath::new(&location.storage, &path))
    }
}

/// Reports that the job has done the work of a state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RemovalDone {
    /// The ID of the partner.
    pub id: ObjectId,
    /// The state. The report is ignored if there is another by now.
    pub state: RemovalState,
    /// Whether anything is kept in [`REMOVED_FOLDER`].
    pub has_kept_files: bool,
}

impl Table<Removal, Arc<Removal>> {
    /// Returns the row of the partner `id`.
    pub fn of(&self, id: ObjectId) -> Option<&Arc<Removal>> {
        self.get(&Removal::key(id))
    }

    /// Returns where the file of a deleted partner or account is kept that was put at `location` at the time `since`.
    pub fn kept_location(&self, location: &StoragePath, since: UnixMillis) -> Option<StoragePath> {
        let later = self.values().filter(|removal| since <= removal.deleted_at);
        let kept = later.filter_map(|removal| Some((removal.deleted_at, removal.kept_location(location)?)));
        kept.min().map(|(_, kept)| kept)
    }

    /// Returns the jobs whose state is kept for an undo.
    pub fn kept_jobs(&self) -> std::collections::BTreeSet<JobId> {
        let identities = self.values().flat_map(|removal| &removal.identities);
        identities.map(|identity| JobId::of_object(&identity.key)).collect()
    }

    /// Returns the rows whose kept files `transaction` deletes.
    pub fn purged_by(&self, transaction: &Transaction) -> Vec<&Arc<Removal>> {
        let rows = transaction.file_requests.iter().filter_map(|request| match request {
            FileRequest::Purge(id) => self.of(*id),
            FileRequest::Delete(_) | FileRequest::Restore(_) => None,
        });
        rows.collect()
    }

    /// Stores `removal`, or removes its row if it has no folder left.
    pub fn save(&mut self, removal: Removal) -> Change {
        let key = Removal::key(removal.id);
        if removal.is_empty() {
            self.delete(&key)
        } else {
            self.put(key, removal)
        }
    }

    pub(super) fn finish(&mut self, done: RemovalDone) -> Option<Change> {
        let mut removal = Removal::clone(self.of(done.id).filter(|removal| removal.state == done.state)?);
        removal.state = RemovalState::Kept;
        // An undo needs the row even if no file is kept, or else a transfer would fetch every file again.
        if done.state != RemovalState::Moving {
            removal.identities.clear();
        }
        if !done.has_kept_files {
            removal.folders.clear();
            removal.archives.clear();
        }
        Some(self.save(removal))
    }
}
