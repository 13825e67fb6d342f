//! Creates the folders of a partner's account that are missing when it logs in.
//!
//! The change that adds the account also creates them, but its node or the storage can fail before that is done, and a
//! partner is not allowed to create its own inbox.

use argosy_model::catalog::{Account, Mount, Object};
use futures_util::future::BoxFuture;

use crate::{Vfs, VfsError, limits};

/// Number of accounts at which the node forgets which ones it has checked.
const MAX_CHECKED_ACCOUNTS: usize = 100_000;

impl Vfs {
    /// Creates the granted folders in the home of a partner's account. Does nothing once that has succeeded on this node.
    pub fn create_partner_folders<'a>(&'a self, account: &'a Object<Account>) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let Some(home) = &account.spec.home else { return };
            if account.spec.partner.is_none() || self.inner.checked_accounts.lock().contains(&account.id) {
                return;
            }

            let creation = tokio::time::timeout(limits::START_FOLDER_TIMEOUT, self.create_granted_folders(home));
            if creation.await != Ok(Ok(())) {
                return;
            }

            let mut checked = self.inner.checked_accounts.lock();
            if checked.len() >= MAX_CHECKED_ACCOUNTS {
                checked.clear();
            }
            checked.insert(account.id);
        })
    }

    async fn create_granted_folders(&self, home: &Mount) -> Result<(), VfsError> {
        let view = (self.inner.view)();
        let storage = view.storages.get(home.storage.name()).ok_or(VfsError::NotFound)?;
        if storage.spec.is_remote() || storage.spec.read_only {
            return Ok(());
        }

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
