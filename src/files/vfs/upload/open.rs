//! Knows which files the accounts are writing on this node, because no event is recorded until an upload ends.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use argosy_model::catalog::{ObjectId, StoragePath};
use argosy_node::peers::{PeerRoute, PeerRouter};
use argosy_storage::Location;
use parking_lot::Mutex;

use crate::Vfs;
use crate::context::OpContext;
use crate::events::tracking::stored_at;

/// Asks a node which files some accounts have open for writing.
pub const OPEN_UPLOADS: PeerRoute<BTreeSet<ObjectId>, Vec<(ObjectId, StoragePath)>> = PeerRoute::new("open-uploads");

/// Maximum number of files of one account in a response.
const MAX_LISTED: usize = 256;

/// The number of handles for each account and file.
#[derive(Default)]
pub(crate) struct OpenUploads(Mutex<BTreeMap<ObjectId, BTreeMap<StoragePath, usize>>>);

impl OpenUploads {
    /// Returns the files that `accounts` have open.
    pub fn list(&self, accounts: &BTreeSet<ObjectId>) -> Vec<(ObjectId, StoragePath)> {
        let all = self.0.lock();
        let mut found = Vec::new();
        for account in accounts {
            let files = all.get(account).into_iter().flat_map(BTreeMap::keys);
            found.extend(files.take(MAX_LISTED).map(|location| (*account, location.clone())));
        }
        found
    }

    /// Returns whether `account` has a file open in `folder`.
    pub fn has_any_in(&self, account: ObjectId, folder: &StoragePath) -> bool {
        let all = self.0.lock();
        let mut files = all.get(&account).into_iter().flat_map(BTreeMap::keys);
        files.any(|file| file.is_within(folder))
    }
}

impl Vfs {
    /// Answers the other nodes' questions about uploads.
    pub fn add_route(&self, router: &mut PeerRouter) {
        crate::record::table::add_route(router, &self.inner.records);
        crate::storages::moving::add_route(router, self);
        router.add(OPEN_UPLOADS, self, |vfs, _, accounts| async move {
            Ok(vfs.inner.open_uploads.list(&accounts))
        });
    }
}

/// An entry of [`OpenUploads`], which is removed on drop.
pub(crate) struct OpenUpload {
    uploads: Arc<OpenUploads>,
    account: ObjectId,
    location: StoragePath,
}

impl OpenUpload {
    /// Notes that the account of `context` has opened `location` for writing.
    pub fn new(context: &OpContext, location: &Location) -> Option<Self> {
        let account = context.session.object_id(&(context.inner.view)())?;
        let location = stored_at(location)?;
        let uploads = context.inner.open_uploads.clone();

        let mut all = uploads.0.lock();
        *all.entry(account).or_default().entry(location.clone()).or_default() += 1;
        drop(all);

        Some(Self {
            uploads,
            account,
            location,
        })
    }
}

impl Drop for OpenUpload {
    fn drop(&mut self) {
        let mut all = self.uploads.0.lock();
        let Some(files) = all.get_mut(&self.account) else {
            return;
        };

        match files.get_mut(&self.location) {
            Some(handles) if *handles > 1 => *handles -= 1,
            _ => {
                files.remove(&self.location);
            }
        }
        if files.is_empty() {
            all.remove(&self.account);
        }
    }
}
