//! Answers the `lstat` calls with which a client expands a wildcard from the listing that it has just received.
//!
//! Only buckets take part, where a lookup is a request. The server's own decisions never use these answers.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use argosy_model::path::VirtualPath;
use argosy_session::Session;
use argosy_storage::{MountedPath, Policy};
use parking_lot::Mutex;

use crate::limits::{LISTING_TTL, MAX_REMEMBERED_ENTRIES};
use crate::{Attributes, Entry, FileType, Listing, Vfs, VfsError};

/// The latest listing of one client.
#[derive(Default)]
pub struct LatestListing(Mutex<Option<Arc<Mutex<ListedEntries>>>>);

/// The entries that follow the one for which the client has asked last.
pub(crate) struct ListedEntries {
    asked_at: Instant,
    folder: Option<MountedPath>,
    entries: VecDeque<Entry>,
    /// Whether a lookup has agreed with the listing. A client that checks a single file thus gets a current answer.
    is_confirmed: bool,
}

impl ListedEntries {
    pub(crate) fn add(&mut self, entries: &[Entry]) {
        if self.asked_at.elapsed() < LISTING_TTL {
            let room = MAX_REMEMBERED_ENTRIES - self.entries.len();
            self.entries.extend(entries.iter().take(room).cloned());
        }
    }

    /// Removes the entries up to that of `file`, and returns its attributes.
    fn advance_to(&mut self, file: &MountedPath) -> Option<Attributes> {
        let folder = self.folder.as_ref()?;
        let is_in_folder = file.path.parent()? == folder.path
            && file.mount_point == folder.mount_point
            && file.folder == folder.folder
            && Arc::ptr_eq(&file.storage, &folder.storage);
        if !is_in_folder || self.asked_at.elapsed() >= LISTING_TTL {
            return None;
        }
        let name = file.path.file_name()?;
        let entry = std::iter::from_fn(|| self.entries.pop_front()).find(|entry| entry.name == name)?;
        Some(entry.attributes)
    }
}

impl LatestListing {
    /// Forgets the listing. The caller must do this after every request that is not a part of a listing or an `lstat`.
    pub fn forget(&self) {
        *self.0.lock() = None;
    }

    /// Like [`Vfs::list`], and remembers the entries as they are read.
    pub async fn list(&self, vfs: &Vfs, session: &Arc<Session>, path: &VirtualPath) -> Result<Listing, VfsError> {
        let listed = Arc::new(Mutex::new(ListedEntries {
            asked_at: Instant::now(),
            folder: None,
            entries: VecDeque::new(),
            is_confirmed: false,
        }));

        // This comes first, so that a concurrent write discards the listing.
        *self.0.lock() = Some(listed.clone());

        let mut listing = vfs.list(session, path).await?;
        if let Some(folder) = listing.mounted().cloned()
            && !folder.storage.spec.capabilities().mounted
            && !folder.storage.spec.is_remote()
        {
            listed.lock().folder = Some(folder);
            listing.remembered = Arc::downgrade(&listed);
            let expiring = Arc::downgrade(&listed);
            argosy_util::task::spawn(async move {
                tokio::time::sleep(LISTING_TTL).await;
                if let Some(expired) = expiring.upgrade() {
                    expired.lock().entries = VecDeque::new();
                }
            });
        }

        Ok(listing)
    }

    /// Like [`Vfs::attributes`] without following a link. While the client asks for files in the order of the listing,
    /// only the first one is looked up.
    pub async fn lstat(&self, vfs: &Vfs, session: &Arc<Session>, path: &VirtualPath) -> Result<Attributes, VfsError> {
        let listed = self.0.lock().clone();
        let mut expected = None;
        if let Some(listed) = &listed {
            let context = vfs.context(session);
            let entry = context.locate(path)?.and_then(|file| listed.lock().advance_to(&file));
            let is_confirmed = listed.lock().is_confirmed;
            match entry {
                None => self.forget(),
                Some(other) if other.file_type != FileType::File => {}
                Some(file) if is_confirmed => return context.authorize_stat(path).map(|()| file),
                Some(file) => expected = Some(file),
            }
        }
        let found = vfs.attributes(session, path, false).await;
        if let Some((listed, expected)) = listed.zip(expected) {
            if found.as_ref() == Ok(&expected) {
                listed.lock().is_confirmed = true;
            } else {
                self.forget();
            }
        }
        found
    }
}
