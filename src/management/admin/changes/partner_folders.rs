//! The folders that a change gives to a partner: creates them, and warns of the files that they already have.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use argosy_api::findings::FindingCode as Code;
use argosy_model::catalog::{Kind, Object, ObjectKey, Spec, Storage, StorageBackend, StoragePath, Transaction, View};
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use tokio::time::{Instant, timeout, timeout_at};

use super::observed::Observation;
use crate::{AccountFiles, AdminApi, limits};

/// Number of folders that are listed or created at the same time.
pub const CONCURRENT_FOLDERS: usize = 16;

/// The folders on our own storages and shares that the new accounts and transfers of partners use.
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
                    folders.extend(home.granted_folders().map(|folder| (folder, Some(key.clone()))));
                }
                Spec::Transfer(transfer) => {
                    for output in transfer.outputs() {
                        folders.entry(output.folder).or_insert(None);
                    }
                    let source = transfer.input().folder;
                    folders.entry(source).or_insert(None).get_or_insert(key);
                }
                _ => {}
            }
        }

        let puts = transaction.puts.iter();
        let new_shares = puts.filter(|(_, spec)| matches!(spec, Spec::Storage(storage) if is_our_share(storage)));
        let new_shares = Vec::from_iter(new_shares.map(|(name, _)| name));

        folders.retain(|folder: &StoragePath, _| {
            let storage = view.storages.get(&folder.storage).map(|storage| &storage.spec);
            let is_usable = match storage {
                Some(storage) => !storage.read_only && (!storage.is_remote() || is_our_share(storage)),
                None => new_shares.contains(&&folder.storage),
            };
            is_usable && !folder.path.as_bytes().contains(&b'{')
        });

        Self { folders }
    }

    /// Keeps only `base` and the folders below it.
    pub fn within(mut self, base: &StoragePath) -> Self {
        self.folders.retain(|folder, _| folder.is_within(base));
        self
    }

    /// Returns whether `folder` is one of them.
    pub fn contains(&self, folder: &StoragePath) -> bool {
        self.folders.contains_key(folder)
    }

    /// Warns of each folder that has files, or cannot be listed. The catalog must have authorized the change.
    pub async fn occupied(&self, api: &AdminApi) -> Vec<Observation> {
        let deadline = Instant::now() + limits::FOLDER_DEADLINE;
        let mut lookups = Vec::new();
        for (folder, user) in &self.folders {
            if let Some(user) = user {
                lookups.push(warn_of_files(api, folder, user, deadline));
            }
        }
        let warnings: Vec<_> = stream::iter(lookups).buffered(CONCURRENT_FOLDERS).collect().await;
        warnings.into_iter().flatten().collect()
    }

    /// Creates the folders once the change is committed, and returns the failures.
    ///
    /// The work continues if it takes longer than a request may. A partner's login creates what is still missing.
    pub async fn create(&self, api: &AdminApi) -> Vec<String> {
        let Some(files) = &api.files else { return Vec::new() };
        let view = api.node.view();
        let deadline = Instant::now() + limits::ALL_FOLDERS_DEADLINE;

        let mut creations = Vec::new();
        for folder in self.folders.keys() {
            if let Some(storage) = view.storages.get(&folder.storage) {
                creations.push(try_to_create(files.clone(), storage.clone(), folder.clone(), deadline).boxed());
            }
        }
        if creations.is_empty() {
            return Vec::new();
        }

        let task = tokio::spawn(stream::iter(creations).buffered(CONCURRENT_FOLDERS).collect::<Vec<_>>());
        let Ok(Ok(results)) = timeout(limits::FOLDER_DEADLINE, task).await else {
            return vec!["the partners' folders are still being created; this node logs any failure".to_owned()];
        };

        let mut failures = Vec::from_iter(results.into_iter().flatten());
        let count = failures.len();
        if count > limits::MAX_WARNINGS {
            failures.truncate(limits::MAX_WARNINGS);
            failures.push(format!(
                "{count} folders in all were not created; create them on the storage"
            ));
        }
        failures
    }
}

/// Returns whether `storage` is an SMB share that belongs to no partner.
pub fn is_our_share(storage: &Storage) -> bool {
    storage.partner.is_none() && matches!(storage.backend, StorageBackend::Smb(_))
}

/// Runs `request` until `deadline`, and does not start it after that.
pub async fn until<T>(deadline: Instant, request: BoxFuture<'_, io::Result<T>>) -> io::Result<T> {
    if Instant::now() >= deadline {
        return Err(ErrorKind::TimedOut.into());
    }
    timeout_at(deadline, request).await?
}

/// Creates `folder`, and returns the failure if there is one.
pub async fn try_to_create(
    files: Arc<dyn AccountFiles>,
    storage: Arc<Object<Storage>>,
    folder: StoragePath,
    deadline: Instant,
) -> Option<String> {
    let error = until(deadline, files.create_folder(storage, folder.path.clone()))
        .await
        .err()?;
    tracing::warn!(%folder, %error, "failed to create a partner's folder");
    Some(format!("failed to create the folder {folder}: {error}"))
}

async fn warn_of_files(
    api: &AdminApi,
    folder: &StoragePath,
    user: &ObjectKey,
    deadline: Instant,
) -> Option<Observation> {
    let storage = api.node.view().storages.get(&folder.storage)?.clone();
    let listing = api.files.as_deref()?.list(storage, folder.path.clone(), String::new());
    let listing = match until(deadline, listing).await {
        Ok(listing) => listing,
        Err(error) if error.kind() == ErrorKind::NotFound => return None,
        Err(error) => {
            let warning = format!("{folder} could not be checked for the files of an earlier partner: {error}");
            return Some(Observation::new(Code::NotChecked, user, warning));
        }
    };

    let is_account = user.kind == Kind::Account;
    // An account's `inbox` and `outbox` do not count as content here, because they are examined by themselves.
    let is_other_folder = |name: &str| is_account && !matches!(name, "inbox" | "outbox");
    let mut entries = listing.entries.iter();
    if !entries.any(|entry| entry.size.is_some() || is_other_folder(&entry.name)) {
        return None;
    }

    let consequence = if is_account {
        "the partner gets access to"
    } else {
        "the transfer takes when it runs"
    };
    let warning = format!("{folder} already has files, which {consequence}; they may be those of an earlier partner");
    Some(Observation::new(Code::FilesPresent, user, warning))
}
