//! Lists a folder in batches, merging entries on disk, mounts, the session's staged uploads and partial uploads.
//!
//! Memory use is independent of the number of entries and partial uploads. Only mounts and the session's staged uploads
//! are held in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use argosy_model::access::Access;
use argosy_model::catalog::{Mount, Object, Operation, Storage};
use argosy_model::clock::UnixMillis;
use argosy_model::path::{VirtualPath, fold_case};
use bytes::Bytes;
use parking_lot::Mutex;
use rustix::fs::{Dir, OFlags};
use rustix::io::Errno;

use super::handle_limits::OpenSlot;
use super::limits::MAX_BATCH_ENTRIES;
use super::local::{is_staging, map_errno, stat_at};
use super::resolve::{MountRelation, MountedPath, OpContext, ResolvedPath, mount_relation};
use super::staged::{FolderId, partial};
use super::{Attributes, Entry, FileType, VfsError};

/// An open folder listing. Its memory use is independent of the size of the folder.
pub struct Listing {
    pub(super) context: OpContext,
    pub(super) storage: Option<(Arc<Object<Storage>>, OpenSlot)>,
    pub(super) reader: Arc<Mutex<FolderReader>>,
}

impl Listing {
    /// Returns up to `max` more entries, excluding `.` and `..`. An empty result marks the end of the listing.
    pub async fn next(&mut self, max: usize) -> Result<Vec<Entry>, VfsError> {
        let (context, reader) = (self.context.clone(), self.reader.clone());
        let job = move || {
            let mut reader = reader.lock();
            reader.next(&context, max)
        };
        match &self.storage {
            Some((storage, _)) => self.context.inner.pool(storage).run(job).await,
            None => job(),
        }
    }
}

/// State of one listing. Batches are read on the pool.
pub(super) struct FolderReader {
    path: VirtualPath,
    /// The folder's mounted path and its path with symbolic links resolved. `None` for a virtual folder.
    location: Option<(MountedPath, VirtualPath)>,
    /// The folder on disk. `None` if there is none or it has been read to the end.
    folder: Option<DiskCursor>,
    /// Mounts and the session's staged uploads. They are returned first and hide entries of the same name on disk.
    overlay: BTreeMap<Bytes, Attributes>,
    returned: ReturnedNames,
}

/// Names already returned from `overlay`.
#[derive(Default)]
struct ReturnedNames {
    names: BTreeSet<Bytes>,
    /// Whether names are case-folded, because the disk may hold the same name in a different case.
    case_insensitive: bool,
}

impl ReturnedNames {
    fn insert(&mut self, name: &Bytes) {
        self.names.insert(match self.case_insensitive {
            true => fold_case(name).into(),
            false => name.clone(),
        });
    }

    fn contains(&self, name: &[u8]) -> bool {
        match self.case_insensitive {
            true => self.names.contains(fold_case(name).as_slice()),
            false => self.names.contains(name),
        }
    }
}

/// Cursor over a folder on disk, which yields its entries and then its partial uploads.
struct DiskCursor {
    entries: Dir,
    id: FolderId,
    /// Name of the last partial upload returned, or empty if there was none yet. `None` until all entries have been
    /// read.
    partials_after: Option<Vec<u8>>,
}

/// Returns the attributes of a virtual folder, which exists only in the mount tree.
pub(super) fn virtual_folder(now: UnixMillis) -> Attributes {
    Attributes {
        file_type: FileType::Folder,
        size: 0,
        mode: 0o555,
        uid: 0,
        gid: 0,
        accessed: now,
        modified: now,
        links: 2,
        version_tag: 0,
        partial: false,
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

impl FolderReader {
    /// Creates a reader for a virtual folder.
    pub(super) fn for_virtual_folder(context: &OpContext, path: &VirtualPath) -> Result<Self, VfsError> {
        let access = context.access()?;
        Ok(Self {
            path: path.clone(),
            location: None,
            folder: None,
            overlay: mount_names(&access, path, context.inner.clock.now()),
            returned: ReturnedNames::default(),
        })
    }

    /// Opens a folder. Runs on the pool.
    pub(super) fn open(context: &OpContext, mounted: MountedPath) -> Result<Self, VfsError> {
        let access = context.access()?;
        let path = mounted.path.clone();
        let resolved = match context.resolve(mounted, true) {
            Ok(resolved) => resolved,
            Err(VfsError::NotFound) if mount_relation(&access, &path) == MountRelation::LeadsToMount => {
                return Self::for_virtual_folder(context, &path);
            }
            Err(error) => return Err(error),
        };
        if resolved.stat.is_none() && mount_relation(&access, &path) == MountRelation::LeadsToMount {
            return Self::for_virtual_folder(context, &path);
        }
        context.authorize_resolved(Operation::List, &resolved)?;
        if resolved.stat()?.metadata.attributes.file_type != FileType::Folder {
            return Err(VfsError::NotFolder);
        }
        let fd = resolved
            .root
            .open_at(&resolved.rel, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW, 0)
            .map_err(|errno| map_errno("opening the folder", errno))?;
        let folder = DiskCursor {
            entries: Dir::new(fd).map_err(|errno| map_errno("reading the folder", errno))?,
            id: FolderId::new(&resolved.rel, Some(&resolved.stat()?.metadata)),
            partials_after: None,
        };
        let mut overlay = BTreeMap::new();
        let storage = &resolved.mounted.storage.name;
        for staged in context
            .inner
            .uploads
            .in_folder(context.holder(), storage, &resolved.rel)
        {
            if staged.is_undecided() && !staged.has_deferred_changes() {
                continue;
            }
            let name = super::local::split(&staged.read().rel).1.to_vec();
            overlay.insert(Bytes::from(name), staged.attributes()?);
        }
        overlay.extend(mount_attributes(context, &access, &resolved, &path));
        let returned = ReturnedNames {
            case_insensitive: context.inner.case_insensitive(&resolved.mounted.storage),
            ..ReturnedNames::default()
        };
        Ok(Self {
            path,
            location: Some((resolved.mounted, resolved.path)),
            folder: Some(folder),
            overlay,
            returned,
        })
    }

    /// Returns up to `max` more entries, or none at the end. Runs on the pool.
    pub(super) fn next(&mut self, context: &OpContext, max: usize) -> Result<Vec<Entry>, VfsError> {
        context.session.check().map_err(VfsError::Revoked)?;
        let access = context.access()?;
        if mount_relation(&access, &self.path) == MountRelation::Ordinary || self.folder.is_some() {
            super::resolve::authorize(&access, Operation::List, &self.path)?;
        }
        if let Some((mounted, path)) = &self.location {
            super::resolve::authorize(&access, Operation::List, path)?;
            if !mounted.is_mounted(&access) {
                return Err(VfsError::NotFound);
            }
        }
        let max = max.clamp(1, MAX_BATCH_ENTRIES);
        let mut entries = Vec::new();
        while entries.len() < max {
            let Some((name, attributes)) = self.overlay.pop_first() else {
                break;
            };
            self.returned.insert(&name);
            entries.push(Entry { name, attributes });
        }
        while entries.len() < max {
            match self.next_on_disk()? {
                Some(entry) => entries.push(entry),
                None => break,
            }
        }
        if entries.len() < max {
            entries.extend(self.partials(context, max - entries.len())?);
        }
        Ok(entries)
    }

    /// Returns the next partial uploads in name order if the storage lists them, skipping names that are in use.
    ///
    /// They are looked up again for every batch, because an account may have many partial uploads and many open
    /// listings.
    fn partials(&mut self, context: &OpContext, max: usize) -> Result<Vec<Entry>, VfsError> {
        let (Some(folder), Some((mounted, _))) = (&mut self.folder, &self.location) else {
            return Ok(Vec::new());
        };
        if !mounted.storage.spec.list_partial_uploads {
            self.folder = None;
            return Ok(Vec::new());
        }
        let after = folder.partials_after.get_or_insert_default();
        let fd = folder
            .entries
            .fd()
            .map_err(|errno| map_errno("reading the folder", errno))?;
        let is_unused = |name: &[u8]| !self.returned.contains(name) && stat_at(fd, name).is_err();
        let partials = partial::visible_in(context, (mounted, folder.id), (after.as_slice(), max), is_unused)?;
        if let Some(last) = partials.last() {
            after.clone_from(&last.name.target_name);
        }
        if partials.len() < max {
            self.folder = None;
        }
        let entries = partials.into_iter().map(|upload| Entry {
            name: Bytes::from(upload.name.target_name),
            attributes: upload.metadata.attributes,
        });
        Ok(entries.collect())
    }

    fn next_on_disk(&mut self) -> Result<Option<Entry>, VfsError> {
        while let Some(folder) = &mut self.folder
            && folder.partials_after.is_none()
        {
            let Some(entry) = folder.entries.read() else {
                folder.partials_after = Some(Vec::new());
                break;
            };
            let entry = match entry {
                Ok(entry) => entry,
                // The folder was removed during the listing.
                Err(Errno::NOENT) => {
                    self.folder = None;
                    break;
                }
                Err(errno) => return Err(map_errno("reading the folder", errno)),
            };
            let name = entry.file_name().to_bytes();
            if matches!(name, b"." | b"..") || is_staging(name) || self.returned.contains(name) {
                continue;
            }
            let fd = folder
                .entries
                .fd()
                .map_err(|errno| map_errno("reading the folder", errno))?;
            let metadata = match stat_at(fd, name) {
                Ok(metadata) => metadata,
                // Removed since the folder was read.
                Err(Errno::NOENT) => continue,
                Err(errno) => return Err(map_errno("reading an entry's metadata", errno)),
            };
            return Ok(Some(Entry {
                name: Bytes::copy_from_slice(name),
                attributes: metadata.attributes,
            }));
        }
        Ok(None)
    }
}

/// Returns the mounts visible in `path`, with their real attributes if they are on the same storage as `resolved`.
///
/// Other storages are not accessed, so that a hung storage cannot block the listing of another.
fn mount_attributes(
    context: &OpContext,
    access: &Access,
    resolved: &ResolvedPath,
    path: &VirtualPath,
) -> BTreeMap<Bytes, Attributes> {
    let mut names = mount_names(access, path, context.inner.clock.now());
    for (name, attributes) in &mut names {
        let Ok(child) = path.join(name) else { continue };
        // The first mount at a path hides the others.
        let mount_at_child = access.mounts().find(|mount| mount.path == child);
        let on_same_storage = |mount: &&Mount| mount.storage == resolved.mounted.storage.name;
        let Some(mount) = mount_at_child.filter(on_same_storage) else {
            continue;
        };
        if let Ok(Some(stat)) = resolved.root.lstat(&mount.folder.as_bytes()[1..]) {
            *attributes = stat.metadata.attributes;
        }
    }
    names
}
