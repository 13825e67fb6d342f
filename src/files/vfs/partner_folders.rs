//! Creates the folders of a partner's account that are missing when it logs in.
//!
//! The change that adds the account also creates them, but its node or the storage can fail before that is done, or
//! someone can remove them. A partner is not allowed to create its own inbox.

use std::sync::Arc;

use argosy_model::catalog::{Account, Mount, Object, Storage};
use futures_util::future::BoxFuture;

use crate::{Vfs, VfsError, limits};

/// Number of accounts at which the node forgets which ones it has checked.
const MAX_CHECKED_ACCOUNTS: usize = 100_000;

impl Vfs {
    /// Creates the granted folders in the home of a partner's account. On a bucket, where looking takes long, a node does so
    /// once for each version of the storage.
    pub fn create_partner_folders<'a>(&'a self, account: &'a Object<Account>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let view = (self.inner.view)();
            let (Some(home), Some(_)) = (&account.spec.home, &account.spec.partner) else {
                return;
            };
            let Some(storage) = view.storages.get(home.storage.name()) else {
                return;
            };

            let key = (account.id, storage.revision);
            if storage.spec.is_remote() || storage.spec.read_only || self.inner.checked_accounts.lock().contains(&key) {
                return;
            }

            let creation =
                tokio::time::timeout(limits::START_FOLDER_TIMEOUT, self.create_granted_folders(storage, home));
            if creation.await != Ok(Ok(())) || storage.spec.posix().is_some() {
                return;
            }

            let mut checked = self.inner.checked_accounts.lock();
            if checked.len() >= MAX_CHECKED_ACCOUNTS {
                checked.clear();
            }
            checked.insert(key);
        })
    }

    async fn create_granted_folders(&self, storage: &Arc<Object<Storage>>, home: &Mount) -> Result<(), VfsError> {
        let caller = self.for_administrator(storage);
        for folder in home.granted_folders().filter(|folder| folder.path != home.folder) {
            match caller.attributes(&folder.path).await {
                Ok(_) => {}
                Err(VfsError::NotFound) => caller.create_folder_all(&folder.path).await?,
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}
