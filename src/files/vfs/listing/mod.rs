//! Lists a folder in batches, merging the mounts in it with the entries on its storage.

pub(super) mod latest;
pub(super) mod ls_format;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use argosy_events::FileVerb;
use argosy_model::access::Access;
use argosy_model::catalog::Operation;
use argosy_model::clock::UnixMillis;
use argosy_model::path::{VirtualPath, fold_case};
use argosy_session::Session;
use argosy_storage::names::is_reserved;
use argosy_storage::{Backend, Folder, MountedPath, Policy};
use bytes::Bytes;
use parking_lot::Mutex;

use super::context::{MountRelation, OpContext, authorize, is_mounted, mount_relation};
use super::handle::limits::OpenSlot;
use super::limits::MAX_BATCH_ENTRIES;
use super::listing::latest::ListedEntries;
use super::{Attributes, Entry, Vfs, VfsError};

/// An open folder listing. Its memory use is independent of the size of the folder.
pub struct Listing {
    context: OpContext,
    /// The mounts in the folder. They are returned first.
    mounts: BTreeMap<Bytes, Attributes>,
    /// `None` for a virtual folder.
    stored: Option<StoredFolder>,
    /// Receives a copy of the entries that are returned.
    pub(super) remembered: Weak<Mutex<ListedEntries>>,
}

struct StoredFolder {
    mounted: MountedPath,
    folder: Box<dyn Folder>,
    /// The names of the mounts, which hide entries on the storage. They are case-folded if `ignores_case`.
    hidden: BTreeSet<Vec<u8>>,
    ignores_case: bool,
    _slot: OpenSlot,
}

impl StoredFolder {
    fn is_hidden(&self, name: &[u8]) -> bool {
        is_reserved(name)
            || if self.ignores_case {
                !self.hidden.is_empty() && self.hidden.contains(&fold_case(name))
            } else {
                self.hidden.contains(name)
            }
    }
}

impl Vfs {
    /// Opens a folder for reading.
    pub async fn list(&self, session: &Arc<Session>, path: &VirtualPath) -> Result<Listing, VfsError> {
        let context = self.context(session);
        let result = Listing::open(&context, path).await;
        let result = context.record_result(FileVerb::Listed, path, None, result);
        context.set_caching(false);
        result
    }
}

impl Listing {
    async fn open(context: &OpContext, path: &VirtualPath) -> Result<Self, VfsError> {
        context.admit().await?;

        let access = context.access()?;
        let relation = mount_relation(&access, path);
        let mut listing = Self {
            context: context.clone(),
            mounts: mount_names(&access, path, context.inner.clock.now()),
            stored: None,
            remembered: Weak::new(),
        };

        let Some(mounted) = context.locate(path)? else {
            return if relation == MountRelation::Ordinary {
                Err(VfsError::NotFound)
            } else {
                Ok(listing)
            };
        };

        context.authorize(Operation::List, path)?;
        let slot = context.inner.handle_limiter.acquire(&context.session)?;
        let (backend, request) = context.request(mounted);
        let folder = match backend.list(&request).await {
            Err(VfsError::NotFound) if relation == MountRelation::LeadsToMount => return Ok(listing),
            folder => folder?,
        };

        listing.stat_mounts(&access, &*backend, &request.mounted).await;

        let ignores_case = context.inner.posix.case_insensitive(&request.mounted.storage);
        let key = |name: &Bytes| if ignores_case { fold_case(name) } else { name.to_vec() };
        let hidden = listing.mounts.keys().map(key).collect();
        listing.stored = Some(StoredFolder {
            mounted: request.mounted,
            folder,
            hidden,
            ignores_case,
            _slot: slot,
        });
        Ok(listing)
    }

    /// Returns where the folder is stored, unless it is virtual.
    pub(super) fn mounted(&self) -> Option<&MountedPath> {
        self.stored.as_ref().map(|stored| &stored.mounted)
    }

    /// Gives the mounts their real attributes if they are on the storage of the listed folder.
    ///
    /// Other storages are not accessed, so that a hung storage cannot block the listing of another.
    async fn stat_mounts(&mut self, access: &Access, backend: &dyn Backend, listed: &MountedPath) {
        let mut targets = Vec::new();
        let mut folders = Vec::new();
        for (name, attributes) in &mut self.mounts {
            let Ok(child) = listed.path.join(name) else { continue };
            // The first mount at a path hides the others.
            let mount = access.mounts().find(|mount| mount.path == child);
            if let Some(mount) = mount.filter(|mount| mount.storage == listed.storage.name) {
                targets.push(attributes);
                folders.push(mount.folder.clone());
            }
        }
        if folders.is_empty() {
            return;
        }
        for (target, found) in targets.into_iter().zip(backend.stat_mount_folders(folders).await) {
            if let Some(found) = found {
                *target = found;
            }
        }
    }

    /// Returns up to `max` more entries, excluding `.` and `..`. An empty result marks the end of the listing.
    pub async fn next(&mut self, max: usize) -> Result<Vec<Entry>, VfsError> {
        let access = self.context.access()?;
        if let Some(StoredFolder { mounted, .. }) = &self.stored {
            authorize(&access, Operation::List, &mounted.path)?;
            super::context::check_partner(access.view(), &mounted.storage.name)?;
            if !is_mounted(&access, mounted) {
                return Err(VfsError::NotFound);
            }
        }
        drop(access);

        let max = max.clamp(1, MAX_BATCH_ENTRIES);
        let mounts = std::iter::from_fn(|| self.mounts.pop_first()).take(max);
        let mut entries: Vec<_> = mounts.map(|(name, attributes)| Entry { name, attributes }).collect();

        while let Some(stored) = self.stored.as_mut()
            && entries.len() < max
        {
            let mut batch = stored.folder.next(max - entries.len()).await?;
            self.context.show_own_edits(&stored.mounted, &mut batch).await;
            let is_end = batch.is_empty();
            for Entry { name, attributes } in batch {
                if let Some(attributes) = self.context.present(attributes)
                    && !stored.is_hidden(&name)
                {
                    entries.push(Entry { name, attributes });
                }
            }
            if is_end || !entries.is_empty() {
                break;
            }
        }

        if let Some(remembered) = self.remembered.upgrade() {
            remembered.lock().add(&entries);
        }
        Ok(entries)
    }
}

/// Returns the attributes of a virtual folder, which exists only in the mount tree.
pub(super) fn virtual_folder(now: UnixMillis) -> Attributes {
    Attributes {
        mode: 0o555,
        ..Attributes::folder(now)
    }
}

/// Returns the children of `path` that are mount points or lead to one, as virtual folders.
fn mount_names(access: &Access, path: &VirtualPath, now: UnixMillis) -> BTreeMap<Bytes, Attributes> {
    access
        .mounts()
        .filter(|mount| access.is_visible_in_scope(&mount.path))
        .filter_map(|mount| mount.path.relative_to(path))
        .filter_map(|below| below.split(|byte| *byte == b'/').next())
        .filter(|name| !name.is_empty())
        .map(|name| (Bytes::copy_from_slice(name), virtual_folder(now)))
        .collect()
}
