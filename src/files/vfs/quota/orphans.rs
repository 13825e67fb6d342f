//! Charges *orphans*: files that have been deleted or replaced, but occupy a file system until they are closed.
//!
//! The node that has such a file open holds its size in the quotas. It looks for orphans after its own deletions, and
//! regularly for those of other nodes, jobs and programs.

use std::sync::{Arc, Weak};

use argosy_model::catalog::tables::quota_usage::Amount;
use argosy_model::identity::AccountId;
use argosy_model::ids::Name;
use argosy_storage::{File, FileId, Location};
use argosy_util::error::Message;
use parking_lot::Mutex;

use super::accounting::Charge;
use crate::context::OpContext;
use crate::{Vfs, VfsError};

/// Number of an account's latest handles that are examined when it opens another file.
const CHECKED_AT_OPEN: usize = 16;

/// The handles on this node whose files are in a folder that has a quota, oldest first.
#[derive(Default)]
pub(crate) struct TrackedFiles(Mutex<Vec<Weak<TrackedFile>>>);

/// A handle that is examined until this is dropped.
pub(crate) struct TrackedFile {
    file: Weak<dyn File>,
    storage: Name,
    id: FileId,
    account: AccountId,
    size_at_open: Option<u64>,
    /// Shared by all handles of the file.
    charge: Arc<Charge>,
}

impl TrackedFiles {
    fn select(&self, filter: impl Fn(&TrackedFile) -> bool) -> Vec<Arc<TrackedFile>> {
        let all = self.0.lock();
        all.iter()
            .filter_map(Weak::upgrade)
            .filter(|file| filter(file))
            .collect()
    }
}

/// Charges those of `handles` that have become orphans.
async fn examine(handles: Vec<Weak<TrackedFile>>) {
    for handle in handles {
        if let Some(handle) = handle.upgrade()
            && let Some(file) = handle.file.upgrade()
            && let bytes @ 1.. = file.orphaned_bytes().await
        {
            handle.charge.occupy(Amount::bytes(bytes));
        }
    }
}

fn downgrade(handles: Vec<Arc<TrackedFile>>) -> Vec<Weak<TrackedFile>> {
    handles.iter().map(Arc::downgrade).collect()
}

impl Vfs {
    /// Charges all files on this node that have been deleted or replaced while they are open.
    pub async fn count_orphans(&self) {
        let all = self.inner.tracked_files.0.lock().clone();
        examine(all).await;
    }
}

impl OpContext {
    /// Starts to track a file that has just been opened, if a quota concerns it and it can become an orphan.
    pub(crate) fn track(&self, file: &Arc<dyn File>) -> Option<Arc<TrackedFile>> {
        let opened = file.open_result();
        let id = opened.id?;
        let targets = Some(self.quota_targets(&opened.location)).filter(|targets| !targets.is_empty())?;
        let storage = opened.location.mounted.storage.name.clone();
        let mut all = self.inner.tracked_files.0.lock();
        all.retain(|handle| handle.strong_count() > 0);
        let mut others = all.iter().filter_map(Weak::upgrade);
        let charge = match others.find(|other| other.id == id && other.storage == storage) {
            Some(other) => other.charge.clone(),
            None => Arc::new(self.inner.quotas.charge(targets)),
        };
        let tracked = Arc::new(TrackedFile {
            file: Arc::downgrade(file),
            storage,
            id,
            account: self.session.account_id().clone(),
            size_at_open: opened.existing_size,
            charge,
        });
        all.push(Arc::downgrade(&tracked));
        Some(tracked)
    }

    /// Charges the orphans that this account may have just created by removing or replacing a file of `size` bytes.
    pub(crate) async fn count_orphans(&self, size: Option<u64>) {
        if size.is_some() {
            let account = self.session.account_id();
            let is_candidate = |handle: &TrackedFile| handle.account == *account || handle.size_at_open == size;
            examine(downgrade(self.inner.tracked_files.select(is_candidate))).await;
        }
    }

    /// Fails if the account's orphans alone exceed a quota at `location`. Other nodes learn of them only after a delay,
    /// during which a client could otherwise upload and delete there, and open here, any number of files.
    pub(crate) async fn check_orphans(&self, location: &Location) -> Result<(), VfsError> {
        let account = self.session.account_id();
        let mut own = self.inner.tracked_files.select(|handle| handle.account == *account);
        if own.is_empty() {
            return Ok(());
        }

        examine(own.iter().rev().take(CHECKED_AT_OPEN).map(Arc::downgrade).collect()).await;
        own.retain(|handle| handle.charge.held() != Amount::ZERO);
        own.sort_by_key(|handle| Arc::as_ptr(&handle.charge));
        own.dedup_by_key(|handle| Arc::as_ptr(&handle.charge));
        if own.is_empty() {
            return Ok(());
        }

        for (folder, label) in self.quota_targets(location) {
            let charges = own.iter().map(|handle| &handle.charge);
            let in_folder = charges.filter(|charge| charge.targets().contains_key(&folder));
            let total = in_folder.fold(Amount::ZERO, |total, charge| total + charge.held());
            if !total.fits(label.limit.amount()) {
                return Err(VfsError::QuotaExceeded(Message::hinted(
                    "deleted files that are still open occupy all of it",
                    "close them",
                )));
            }
        }

        Ok(())
    }
}
