//! Lists the archive. Its paths are its only index, so a search reads the days, the owner and the folder that it names.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use argosy_model::catalog::archive::{ARCHIVE_FOLDER, DAY, owner_folder, parse_day};
use argosy_model::catalog::{ObjectId, StoragePath, Tenant, View};
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_storage::{Entry, Folder};

use super::{ArchivedFile, JOB, child};
use crate::{FileType, Inner, SystemCaller, VfsError};

/// Number of entries that are read from a folder at once.
const LISTING_BATCH: usize = 1000;

/// Selects the parts of the archive that are read.
#[derive(Debug, Clone, Default)]
pub struct ArchiveSearch {
    /// Only the files of this partner or account.
    pub owner: Option<ObjectId>,
    /// Only the files that were at this path or below it.
    pub path: Option<StoragePath>,
    /// The earliest time of archiving, inclusive.
    pub since: Option<UnixMillis>,
    /// The latest, exclusive.
    pub until: Option<UnixMillis>,
    /// The [position](ArchivedFile::position) of the last file of the previous page.
    pub after: Option<(UnixMillis, String)>,
    /// The maximum number of files.
    pub limit: usize,
}

/// The result of a search.
#[derive(Debug, Clone, Default)]
pub struct ArchivePage {
    /// The files, the latest first.
    pub files: Vec<ArchivedFile>,
    /// Whether there may be more.
    pub has_more: bool,
    /// The archives that could not be read, each with the error.
    pub gaps: Vec<(StoragePath, VfsError)>,
}

impl ArchivedFile {
    /// Returns its place in the order of the results, which descends.
    pub fn position(&self) -> (UnixMillis, String) {
        (self.time, self.location.to_string())
    }
}

/// The archive at the root of a storage, or in a folder of a tenant.
#[derive(Clone)]
pub(super) struct Archive {
    pub caller: SystemCaller,
    pub base: StoragePath,
}

/// The folder of one owner on one day.
pub(super) struct OwnerFolder {
    pub folder: VirtualPath,
    pub owner: Option<ObjectId>,
    /// Whether release 0.1.0 has written it, so that its paths do not start with the storage.
    is_of_transfer: bool,
}

impl Inner {
    /// Returns the archives of our own storages. Storages with one location have one archive.
    pub(super) fn archives(self: &Arc<Self>, view: &View) -> Vec<Archive> {
        let roots = view
            .storages
            .keys()
            .map(|name| StoragePath::new(name, &VirtualPath::root()));
        let tenants = view.tenants.values().flat_map(|tenant| Tenant::locations(&tenant.spec));

        let mut archives = Vec::<Archive>::new();
        for base in tenants.chain(roots) {
            if let Some(storage) = view.storages.get(&base.storage)
                && !storage.spec.is_remote()
                && (!storage.spec.read_only || view.operational.may_be_copy())
                && !archives.iter().any(|known| {
                    known.base.path == base.path && known.caller.storage.spec.location() == storage.spec.location()
                })
            {
                let caller = self.for_job(JOB, storage);
                archives.push(Archive { caller, base });
            }
        }
        archives
    }

    /// Returns the latest files in the archives that `reads` accepts, among those that `accepts` does.
    pub(super) async fn search_archives(
        self: &Arc<Self>,
        search: &ArchiveSearch,
        reads: &(dyn Fn(&StoragePath) -> bool + Sync),
        accepts: &(dyn Fn(&ArchivedFile) -> bool + Sync),
    ) -> ArchivePage {
        let view = (self.view)();
        let mut page = ArchivePage::default();

        let mut days = BTreeMap::<_, Vec<_>>::new();
        for archive in self.archives(&view).into_iter().filter(|archive| reads(&archive.base)) {
            match archive.days().await {
                Ok(found) => {
                    for (day, folder) in found.into_iter().filter(|(day, _)| search.reads_day(*day)) {
                        days.entry(Reverse(day)).or_default().push((archive.clone(), folder));
                    }
                }
                Err(error) => page.gaps.push((archive.base, error)),
            }
        }

        for folders in days.into_values() {
            if page.files.len() > search.limit {
                break;
            }
            for (archive, folder) in folders {
                if let Err(error) = archive
                    .search_day(&view, &folder, search, accepts, &mut page.files)
                    .await
                {
                    page.gaps.push((archive.base, error));
                }
            }
        }

        keep_latest(&mut page.files, search.limit + 1);
        page.has_more = page.files.len() > search.limit;
        page.files.truncate(search.limit);
        page
    }
}

fn keep_latest(files: &mut Vec<ArchivedFile>, count: usize) {
    files.sort_by_cached_key(|file| Reverse(file.position()));
    files.truncate(count);
}

impl ArchiveSearch {
    fn reads_day(&self, day: UnixMillis) -> bool {
        self.since.is_none_or(|since| since < day + DAY)
            && self.until.is_none_or(|until| day < until)
            && self.after.as_ref().is_none_or(|(time, _)| day <= *time)
    }

    fn accepts(&self, file: &ArchivedFile) -> bool {
        self.since.is_none_or(|since| since <= file.time)
            && self.until.is_none_or(|until| file.time < until)
            && self
                .path
                .as_ref()
                .is_none_or(|path| file.entry.original.is_within(path))
            && self.after.as_ref().is_none_or(|after| file.position() < *after)
    }
}

impl Archive {
    /// Returns the folders in `folder`, which need not exist.
    async fn subfolders(&self, folder: &VirtualPath) -> Result<Vec<Entry>, VfsError> {
        let mut listing = match self.caller.list_sizes(folder).await {
            Err(VfsError::NotFound) => return Ok(Vec::new()),
            listing => listing?,
        };

        let mut folders = Vec::new();
        while let entries = listing.next(LISTING_BATCH).await?
            && !entries.is_empty()
        {
            let is_folder = |entry: &Entry| entry.attributes.file_type == FileType::Folder;
            folders.extend(entries.into_iter().filter(is_folder));
        }
        Ok(folders)
    }

    /// Returns the folder of each day.
    pub async fn days(&self) -> Result<BTreeMap<UnixMillis, VirtualPath>, VfsError> {
        let root = child(&self.base.path, ARCHIVE_FOLDER.as_bytes())?;

        let mut days = BTreeMap::new();
        for entry in self.subfolders(&root).await? {
            days.extend(parse_day(&entry.name).zip(Some(child(&root, &entry.name)?)));
        }
        Ok(days)
    }

    /// Returns the folders in that of a day.
    pub async fn owner_folders(&self, view: &View, day: &VirtualPath) -> Result<Vec<OwnerFolder>, VfsError> {
        let mut owner_folders = Vec::new();
        for entry in self.subfolders(day).await? {
            let name = String::from_utf8_lossy(&entry.name);
            let owner = view.owner_of_archive_folder(&name);
            owner_folders.push(OwnerFolder {
                folder: child(day, &entry.name)?,
                is_of_transfer: name != owner_folder(owner),
                owner,
            });
        }
        Ok(owner_folders)
    }

    async fn search_day(
        &self,
        view: &View,
        day: &VirtualPath,
        search: &ArchiveSearch,
        accepts: &(dyn Fn(&ArchivedFile) -> bool + Sync),
        found: &mut Vec<ArchivedFile>,
    ) -> Result<(), VfsError> {
        for owned in self.owner_folders(view, day).await? {
            if search.owner.is_some() && search.owner != owned.owner {
                continue;
            }

            // The path can be that of a file, whose name is another one here.
            let mut walk = self.walk(owned.folder.clone());
            if let Some(path) = &search.path
                && !owned.is_of_transfer
            {
                let storage = child(&owned.folder, path.storage.as_str().as_bytes())?;
                let Some(inner) = path.path.rebase(&VirtualPath::root(), &storage) else {
                    continue;
                };
                walk.unlisted = vec![inner.clone()];
                walk.flat = (!path.path.is_root()).then(|| inner.parent()).flatten();
            }

            while let Some(files) = walk.next(view).await? {
                found.extend(files.into_iter().filter(|file| search.accepts(file) && accepts(file)));
                if found.len() > 2 * (search.limit + LISTING_BATCH) {
                    keep_latest(found, search.limit + 1);
                }
            }
        }
        Ok(())
    }

    /// Starts to read the files below `folder`.
    pub fn walk(&self, folder: VirtualPath) -> Walk<'_> {
        Walk {
            archive: self,
            unlisted: vec![folder],
            flat: None,
            current: None,
            listed: Vec::new(),
            strays: Vec::new(),
        }
    }
}

/// Reads a tree of the archive. It holds one listing at a time.
pub(super) struct Walk<'a> {
    archive: &'a Archive,
    unlisted: Vec<VirtualPath>,
    /// A folder whose subfolders are not read.
    flat: Option<VirtualPath>,
    current: Option<Listing>,
    /// The folders that have been read, each after its parent.
    pub listed: Vec<VirtualPath>,
    /// The entries whose names say nothing, such as an interrupted copy.
    pub strays: Vec<VirtualPath>,
}

struct Listing {
    folder: VirtualPath,
    entries: Box<dyn Folder>,
    is_recursive: bool,
}

impl Walk<'_> {
    /// Returns some more files, or `None` at the end.
    pub async fn next(&mut self, view: &View) -> Result<Option<Vec<ArchivedFile>>, VfsError> {
        let Some(listing) = &mut self.current else {
            let is_recursive = !self.unlisted.is_empty();
            let Some(folder) = self.unlisted.pop().or_else(|| self.flat.take()) else {
                return Ok(None);
            };

            self.current = match self.archive.caller.list(&folder).await {
                Err(VfsError::NotFound | VfsError::NotFolder) => None,
                entries => Some(Listing {
                    entries: entries?,
                    folder,
                    is_recursive,
                }),
            };
            return Ok(Some(Vec::new()));
        };

        let entries = listing.entries.next(LISTING_BATCH).await?;
        let mut files = Vec::new();
        for entry in &entries {
            let path = child(&listing.folder, &entry.name)?;
            if entry.attributes.file_type == FileType::Folder {
                self.unlisted.extend(listing.is_recursive.then_some(path));
                continue;
            }

            let location = StoragePath::new(&self.archive.base.storage, &path);
            match ArchivedFile::new(view, location, &entry.attributes) {
                Some(file) => files.push(file),
                None => self.strays.push(path),
            }
        }

        if entries.is_empty() {
            self.listed.extend(self.current.take().map(|listing| listing.folder));
        }
        Ok(Some(files))
    }
}
