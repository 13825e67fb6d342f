//! Lists a folder in batches, merging the client's staged uploads, entries on disk and partial uploads.
//!
//! Memory use is independent of the number of entries and partial uploads. Only the client's staged uploads are held in
//! memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use argosy_model::catalog::Operation;
use argosy_model::path::fold_case;
use argosy_util::task::dyn_async;
use bytes::Bytes;
use parking_lot::Mutex;
use rustix::fs::{Dir, OFlags};
use rustix::io::Errno;

use super::resolve::OpContext;
use super::staged::{FolderId, partial};
use super::sys::{map_errno, stat_at};
use crate::names::{is_nfs_deleted, is_staging, split};
use crate::{Attributes, Entry, FileType, Folder, FolderDigest, Location, MountedPath, StorageError};

struct PosixFolder {
    context: OpContext,
    mounted: MountedPath,
    reader: Arc<Mutex<FolderReader>>,
}

/// Opens a folder. Runs on the pool.
pub(super) fn open(context: &OpContext, mounted: MountedPath) -> Result<Box<dyn Folder>, StorageError> {
    let reader = Arc::new(Mutex::new(FolderReader::open(context, mounted.clone())?));
    Ok(Box::new(PosixFolder {
        context: context.clone(),
        mounted,
        reader,
    }))
}

/// Returns the digest of a folder, which is incomplete if that has too many entries. Runs on the pool.
pub(super) fn digest(context: &OpContext, mounted: MountedPath) -> Result<FolderDigest, StorageError> {
    let mut reader = match FolderReader::open(context, mounted) {
        Err(StorageError::NotFound) => return Ok(FolderDigest::MISSING),
        reader => reader?,
    };

    let mut digest = FolderDigest::EMPTY;
    for entry in reader.next(context, FolderDigest::MAX_ENTRIES + 1)? {
        digest.add(&entry.name, &entry.attributes);
    }
    Ok(digest)
}

#[dyn_async]
impl Folder for PosixFolder {
    async fn next(&mut self, max: usize) -> Result<Vec<Entry>, StorageError> {
        let reader = self.reader.clone();
        self.context
            .run(&self.mounted, move |context| reader.lock().next(context, max))
            .await
    }
}

/// State of one listing. Batches are read on the pool.
struct FolderReader {
    location: Location,
    /// The folder on disk. `None` once it has been read to the end.
    folder: Option<DiskCursor>,
    /// The client's staged uploads. They are returned first and hide entries of the same name on disk.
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
        self.names.insert(if self.case_insensitive {
            fold_case(name).into()
        } else {
            name.clone()
        });
    }

    fn contains(&self, name: &[u8]) -> bool {
        if self.case_insensitive {
            self.names.contains(fold_case(name).as_slice())
        } else {
            self.names.contains(name)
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

impl FolderReader {
    fn open(context: &OpContext, mounted: MountedPath) -> Result<Self, StorageError> {
        let resolved = context.resolve(mounted, true)?;
        context.caller.authorize(Operation::List, &resolved)?;
        if resolved.stat()?.metadata.attributes.file_type != FileType::Folder {
            return Err(StorageError::NotFolder);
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
            .posix
            .uploads
            .in_folder(context.caller.client, storage, &resolved.rel)
        {
            if staged.is_undecided() && !staged.has_deferred_changes() {
                continue;
            }
            let name = split(&staged.read().rel).1.to_vec();
            overlay.insert(Bytes::from(name), staged.attributes()?);
        }

        let returned = ReturnedNames {
            case_insensitive: context.posix.case_insensitive(&resolved.mounted.storage),
            ..ReturnedNames::default()
        };
        Ok(Self {
            location: resolved.location,
            folder: Some(folder),
            overlay,
            returned,
        })
    }

    /// Returns up to `max` more entries, or none at the end. Runs on the pool.
    fn next(&mut self, context: &OpContext, max: usize) -> Result<Vec<Entry>, StorageError> {
        if self.location.path != self.location.mounted.path {
            context.caller.policy.authorize(Operation::List, &self.location.path)?;
        }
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
    fn partials(&mut self, context: &OpContext, max: usize) -> Result<Vec<Entry>, StorageError> {
        let (Some(folder), mounted) = (&mut self.folder, &self.location.mounted) else {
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

    fn next_on_disk(&mut self) -> Result<Option<Entry>, StorageError> {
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
            if matches!(name, b"." | b"..") || is_staging(name) || is_nfs_deleted(name) || self.returned.contains(name)
            {
                continue;
            }

            let fd = folder
                .entries
                .fd()
                .map_err(|errno| map_errno("reading the folder", errno))?;
            let metadata = match stat_at(fd, name) {
                Ok(metadata) => metadata,
                // Removed since the folder was read.
                Err(Errno::NOENT | Errno::STALE) => continue,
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
