//! A folder's entries in batches: those on the disk, the mounts, the session's own uploads and the partials.
//!
//! Memory does not grow with the folder, nor with the partials; only mounts and the session's own uploads are held.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use argosy_model::access::Access;
use argosy_model::catalog::{Mount, Object, Operation, Storage};
use argosy_model::clock::UnixMillis;
use argosy_model::path::{VirtualPath, folded};
use bytes::Bytes;
use parking_lot::Mutex;
use rustix::fs::{Dir, OFlags};
use rustix::io::Errno;

use super::handle_limits::OpenSlot;
use super::limits::ENTRIES_MAX;
use super::local::{is_staging, map_errno, state_at};
use super::resolve::{MountRelation, MountedPath, OpContext, ResolvedPath, standing};
use super::staged::{Folder, partial};
use super::{Attributes, Entry, FileType, VfsError};

/// A folder being read; memory does not grow with the folder.
pub struct Listing {
    pub(super) asker: OpContext,
    pub(super) storage: Option<(Arc<Object<Storage>>, OpenSlot)>,
    pub(super) reader: Arc<Mutex<Reader>>,
}

impl Listing {
    /// At most `max` further entries; none: the end. Entries `.` and `..` are not given.
    pub async fn next(&mut self, max: usize) -> Result<Vec<Entry>, VfsError> {
        let (asker, reader) = (self.asker.clone(), self.reader.clone());
        let job = move || {
            let mut reader = reader.lock();
            reader.next(&asker, max)
        };
        match &self.storage {
            Some((storage, _)) => self.asker.inner.pool(storage).run(job).await,
            None => job(),
        }
    }
}

/// The state of one listing; lives on the pool while a batch is read.
pub(super) struct Reader {
    path: VirtualPath,
    /// Where it lies, and its path behind links; `None`: in the tree of mounts only.
    place: Option<(MountedPath, VirtualPath)>,
    /// The folder on the disk; `None`: none, or all of it was given.
    folder: Option<OnDisk>,
    /// Given first, in place of what the disk has under the name: mounts and the session's own uploads.
    first: BTreeMap<Bytes, Attributes>,
    given: Given,
}

/// Names already given from `first`.
#[derive(Default)]
struct Given {
    names: BTreeSet<Bytes>,
    /// They are folded: the disk may have one in another spelling.
    case_insensitive: bool,
}

impl Given {
    fn insert(&mut self, name: &Bytes) {
        self.names.insert(match self.case_insensitive {
            true => folded(name).into(),
            false => name.clone(),
        });
    }

    fn contains(&self, name: &[u8]) -> bool {
        match self.case_insensitive {
            true => self.names.contains(folded(name).as_slice()),
            false => self.names.contains(name),
        }
    }
}

/// A folder on the disk: its entries, and then the partials in it.
struct OnDisk {
    entries: Dir,
    itself: Folder,
    /// Once the entries are read to their end: the name of the last partial that was given; empty: none was.
    partials_after: Option<Vec<u8>>,
}

/// Attributes of a folder that exists in the tree of mounts only.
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
        mark: 0,
        partial: false,
    }
}

/// The names in `path` that lead to mounts, as folders.
fn mount_names(access: &Access, path: &VirtualPath, now: UnixMillis) -> BTreeMap<Bytes, Attributes> {
    access
        .mounts()
        .filter(|mount| access.reaches(&mount.path))
        .filter_map(|mount| mount.path.below(path))
        .filter_map(|below| below.split(|byte| *byte == b'/').next())
        .filter(|name| !name.is_empty())
        .map(|name| (Bytes::copy_from_slice(name), virtual_folder(now)))
        .collect()
}

impl Reader {
    /// A folder that exists in the tree of mounts only.
    pub(super) fn of_mounts(asker: &OpContext, path: &VirtualPath) -> Result<Self, VfsError> {
        let access = asker.access()?;
        Ok(Self {
            path: path.clone(),
            place: None,
            folder: None,
            first: mount_names(&access, path, asker.inner.clock.now()),
            given: Given::default(),
        })
    }

    /// Opens a folder; runs on the pool.
    pub(super) fn open(asker: &OpContext, place: MountedPath) -> Result<Self, VfsError> {
        let access = asker.access()?;
        let path = place.path.clone();
        let spot = match asker.spot(place, true) {
            Ok(spot) => spot,
            Err(VfsError::NotFound) if standing(&access, &path) == MountRelation::LeadsToMount => {
                return Self::of_mounts(asker, &path);
            }
            Err(error) => return Err(error),
        };
        if spot.seen.is_none() && standing(&access, &path) == MountRelation::LeadsToMount {
            return Self::of_mounts(asker, &path);
        }
        asker.may_at(Operation::List, &spot)?;
        if spot.seen()?.state.attributes.file_type != FileType::Folder {
            return Err(VfsError::NotFolder);
        }
        let fd = spot
            .root
            .open_at(&spot.rel, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW, 0)
            .map_err(|errno| map_errno("opening the folder", errno))?;
        let folder = OnDisk {
            entries: Dir::new(fd).map_err(|errno| map_errno("reading the folder", errno))?,
            itself: Folder::new(&spot.rel, Some(&spot.seen()?.state)),
            partials_after: None,
        };
        let mut first = BTreeMap::new();
        let storage = &spot.place.storage.name;
        for staged in asker.inner.held.in_folder(asker.holder(), storage, &spot.rel) {
            let name = super::local::split(&staged.read().rel).1.to_vec();
            first.insert(Bytes::from(name), staged.attributes()?);
        }
        first.extend(mount_attributes(asker, &access, &spot, &path));
        let given = Given {
            case_insensitive: asker.inner.case_insensitive(&spot.place.storage),
            ..Given::default()
        };
        Ok(Self {
            path,
            place: Some((spot.place, spot.path)),
            folder: Some(folder),
            first,
            given,
        })
    }

    /// At most `max` further entries; none: the end. Runs on the pool.
    pub(super) fn next(&mut self, asker: &OpContext, max: usize) -> Result<Vec<Entry>, VfsError> {
        asker.session.check().map_err(VfsError::Revoked)?;
        let access = asker.access()?;
        if standing(&access, &self.path) == MountRelation::Ordinary || self.folder.is_some() {
            super::resolve::authorize(&access, Operation::List, &self.path)?;
        }
        if let Some((place, path)) = &self.place {
            super::resolve::authorize(&access, Operation::List, path)?;
            if !place.is_mounted(&access) {
                return Err(VfsError::NotFound);
            }
        }
        let max = max.clamp(1, ENTRIES_MAX);
        let mut entries = Vec::new();
        while entries.len() < max {
            let Some((name, attributes)) = self.first.pop_first() else {
                break;
            };
            self.given.insert(&name);
            entries.push(Entry { name, attributes });
        }
        while entries.len() < max {
            match self.next_on_disk()? {
                Some(entry) => entries.push(entry),
                None => break,
            }
        }
        if entries.len() < max {
            entries.extend(self.partials(asker, max - entries.len())?);
        }
        Ok(entries)
    }

    /// The next partials, by name, where nothing else has theirs. They are looked for at each batch: an account may have
    /// many of them, and many listings open.
    fn partials(&mut self, asker: &OpContext, max: usize) -> Result<Vec<Entry>, VfsError> {
        let (Some(folder), Some((place, _))) = (&mut self.folder, &self.place) else {
            return Ok(Vec::new());
        };
        let after = folder.partials_after.get_or_insert_default();
        let fd = folder
            .entries
            .fd()
            .map_err(|errno| map_errno("reading the folder", errno))?;
        let free = |name: &[u8]| !self.given.contains(name) && state_at(fd, name).is_err();
        let found = partial::shown_in(asker, (place, folder.itself), (after.as_slice(), max), free)?;
        if let Some(last) = found.last() {
            after.clone_from(&last.name.shown);
        }
        if found.len() < max {
            self.folder = None;
        }
        let entries = found.into_iter().map(|found| Entry {
            name: Bytes::from(found.name.shown),
            attributes: found.state.attributes,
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
                // The folder was removed meanwhile.
                Err(Errno::NOENT) => {
                    self.folder = None;
                    break;
                }
                Err(errno) => return Err(map_errno("reading the folder", errno)),
            };
            let name = entry.file_name().to_bytes();
            if matches!(name, b"." | b"..") || is_staging(name) || self.given.contains(name) {
                continue;
            }
            let fd = folder
                .entries
                .fd()
                .map_err(|errno| map_errno("reading the folder", errno))?;
            let state = match state_at(fd, name) {
                Ok(state) => state,
                // Removed since the folder was read.
                Err(Errno::NOENT) => continue,
                Err(errno) => return Err(map_errno("looking at an entry", errno)),
            };
            return Ok(Some(Entry {
                name: Bytes::copy_from_slice(name),
                attributes: state.attributes,
            }));
        }
        Ok(None)
    }
}

/// The mounts seen in `path`, with the attributes of their own folders where those lie on the storage `root`. Others
/// are not asked: a storage that hangs must not hold up the listing of another.
fn mount_attributes(
    asker: &OpContext,
    access: &Access,
    spot: &ResolvedPath,
    path: &VirtualPath,
) -> BTreeMap<Bytes, Attributes> {
    let mut names = mount_names(access, path, asker.inner.clock.now());
    for (name, attributes) in &mut names {
        let Ok(child) = path.join(name) else { continue };
        // The first at a place hides the others.
        let there = access.mounts().find(|mount| mount.path == child);
        let here = |mount: &&Mount| mount.storage == spot.place.storage.name;
        let Some(mount) = there.filter(here) else {
            continue;
        };
        if let Ok(Some(seen)) = spot.root.lstat(&mount.folder.as_bytes()[1..]) {
            *attributes = seen.state.attributes;
        }
    }
    names
}
