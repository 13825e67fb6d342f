//! The folders that a change gives to a partner: creates them, and warns of the files that they already have.

use std::collections::BTreeMap;

use argosy_model::catalog::{GrantScope, Kind, ObjectKey, Operation, Spec, StoragePath, Transaction, View};
use futures_util::future::join_all;
use tokio::time::timeout;

use super::hazards::Hazard;
use crate::{AdminApi, limits};

/// A change with more folders is an import of partners whose folders exist.
const MAX_FOLDERS: usize = 32;

/// The folders on our own storages that the new accounts and transfers of partners use.
pub struct PartnerFolders {
    /// Each folder, and the object through which the partner gets at its files, if there is one.
    folders: BTreeMap<StoragePath, Option<ObjectKey>>,
}

impl PartnerFolders {
    /// Finds the folders of the objects that `transaction` adds to `view`.
    pub fn added_by(view: &View, transaction: &Transaction) -> Self {
        Self::of(view, transaction, &|key| !view.contains(key.kind, &key.name))
    }

    /// Finds the folders of those objects in `transaction` for which `is_new` holds.
    pub fn of(view: &View, transaction: &Transaction, is_new: &dyn Fn(&ObjectKey) -> bool) -> Self {
        let mut folders = BTreeMap::new();
        for (name, spec) in &transaction.puts {
            let key = ObjectKey::new(spec.kind(), name);
            if spec.partner().is_none() || !is_new(&key) {
                continue;
            }
            match spec {
                Spec::Account(account) => {
                    let Some(home) = &account.home else { continue };
                    for grant in &home.grants {
                        if let GrantScope::Below(path) = &grant.scope
                            && grant.allow.contains(Operation::List)
                            && let Some(folder) = home.locate(path)
                        {
                            folders.insert(folder, Some(key.clone()));
                        }
                    }
                }
                Spec::Transfer(transfer) => {
                    for folder in transfer.locations() {
                        folders.entry(folder).or_insert(None);
                    }
                    let source = StoragePath::new(transfer.source.storage.name(), &transfer.source.path);
                    folders.entry(source).or_insert(None).get_or_insert(key);
                }
                _ => {}
            }
        }
        folders.retain(|folder: &StoragePath, _| {
            let storage = view.storages.get(&folder.storage);
            let has_date = folder.path.as_bytes().contains(&b'{');
            !has_date && storage.is_some_and(|storage| !storage.spec.is_remote() && !storage.spec.read_only)
        });
        if folders.len() > MAX_FOLDERS {
            folders.clear();
        }
        Self { folders }
    }

    /// Returns whether `folder` is one of them.
    pub fn contains(&self, folder: &StoragePath) -> bool {
        self.folders.contains_key(folder)
    }

    /// Warns of each folder that has files. The catalog must have authorized the change.
    pub async fn occupied(&self, api: &AdminApi) -> Vec<Hazard> {
        let mut lookups = Vec::new();
        for (folder, user) in &self.folders {
            if let Some(user) = user {
                lookups.push(warn_of_files(api, folder, user));
            }
        }
        let warnings = join_all(lookups).await;
        warnings.into_iter().flatten().collect()
    }

    /// Creates the folders once the change is committed, and returns the failures.
    pub async fn create(&self, api: &AdminApi) -> Vec<String> {
        let view = api.node.view();
        let deadline = tokio::time::Instant::now() + limits::FOLDER_DEADLINE;
        let mut failures = Vec::new();
        let Some(files) = api.files.as_deref() else {
            return failures;
        };
        for folder in self.folders.keys() {
            let Some(storage) = view.storages.get(&folder.storage) else {
                continue;
            };
            let creation = files.create_folder(storage.clone(), folder.path.clone());
            let created = tokio::time::timeout_at(deadline, creation).await;
            if let Err(error) = created.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                failures.push(format!("failed to create the folder {folder}: {error}"));
            }
        }
        failures
    }
}

async fn warn_of_files(api: &AdminApi, folder: &StoragePath, user: &ObjectKey) -> Option<Hazard> {
    let storage = api.node.view().storages.get(&folder.storage)?.clone();
    let listing = api.files.as_deref()?.list(storage, folder.path.clone(), String::new());
    let listing = timeout(limits::FOLDER_DEADLINE, listing).await.ok()?.ok()?;
    let is_account = user.kind == Kind::Account;
    // These two are examined by themselves.
    let is_other_folder = |name: &str| is_account && !matches!(name, "inbox" | "outbox");
    let mut entries = listing.entries.iter();
    if !entries.any(|entry| entry.size.is_some() || is_other_folder(&entry.name)) {
        return None;
    }
    let consequence = if is_account {
        "the partner gets access to"
    } else {
        "will be transferred"
    };
    Some((user.clone(), format!("{folder} already has files, which {consequence}")))
}
