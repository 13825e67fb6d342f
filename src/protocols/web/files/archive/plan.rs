//! Selects the entries of an archive: everything that the account can read, in name order, with each folder before its
//! contents.
//!
//! Symbolic links inside folders are skipped, as they are when copying, because they can form cycles. This module does
//! not read file contents.

use std::sync::Arc;

use argosy_model::catalog::Operation;
use argosy_model::catalog::tables::shares::{ListedVersion, SharedFile, SharedVersion};
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_session::Session;
use argosy_util::error::Explain;
use argosy_vfs::tree::{self, too_large_error};
use argosy_vfs::{Attributes, Entry, FileType, Permissions, Vfs, VfsError};

use super::names::unique_names;
use crate::limits::{LISTING_BATCH_ENTRIES, MAX_ARCHIVE_NAMES_BYTES};

/// The name used for the root folder, which has none of its own.
pub const ROOT_NAME: &[u8] = b"files";

/// A file or folder to add to the archive.
pub struct ArchiveItem {
    pub path: VirtualPath,
    /// The path inside the archive.
    pub name: String,
    pub is_folder: bool,
    pub modified: UnixMillis,
    pub size: u64,
    /// The storage's version tag.
    pub tag: u64,
    /// If set, the archive fails rather than contain another version of the file.
    pub version: Option<SharedVersion>,
}

impl ArchiveItem {
    /// Returns the version of a file, or `None` for a folder.
    pub fn listed_version(&self) -> Option<ListedVersion> {
        (!self.is_folder).then_some(ListedVersion {
            size: self.size,
            modified: self.modified,
            tag: self.tag,
        })
    }
}

/// Returns the entries for the files of a link, without accessing the storage.
pub fn shared_items(files: &[SharedFile]) -> Vec<ArchiveItem> {
    let names = unique_names(files.iter().map(|file| file.path.file_name().unwrap_or(ROOT_NAME)));
    let items = files.iter().zip(names).map(|(file, name)| ArchiveItem {
        path: file.path.clone(),
        name,
        is_folder: false,
        modified: file.version.modified,
        tag: file.version.tag,
        size: file.version.size,
        version: Some(file.version),
    });
    items.collect()
}

/// The path that could not be added, and the cause.
type PlanError = (VirtualPath, VfsError);

struct Planner<'a> {
    vfs: &'a Vfs,
    session: &'a Arc<Session>,
    permissions: Permissions,
    items: Vec<ArchiveItem>,
    name_bytes: usize,
    /// Folders that have not been listed yet, with their archive paths and depths.
    pending_folders: Vec<(VirtualPath, String, usize)>,
}

/// Collects `roots` and their contents recursively.
///
/// Each root must exist and be readable, and a root that is a symbolic link is followed. Unreadable entries inside
/// folders are skipped.
pub async fn collect_items(
    vfs: &Vfs,
    session: &Arc<Session>,
    roots: Vec<VirtualPath>,
) -> Result<Vec<ArchiveItem>, PlanError> {
    let root_folder = VirtualPath::root();
    let permissions = vfs.permissions(session).map_err(|error| (root_folder, error))?;

    let mut planner = Planner {
        vfs,
        session,
        permissions,
        items: Vec::new(),
        name_bytes: 0,
        pending_folders: Vec::new(),
    };

    let names = unique_names(roots.iter().map(|root| root.file_name().unwrap_or(ROOT_NAME)));
    for (root, name) in roots.into_iter().zip(names) {
        let result = planner.add_root(&root, name).await;
        result.map_err(|error| (root, error))?;
    }

    while let Some((folder, name, depth)) = planner.pending_folders.pop() {
        let result = planner.add_children(&folder, &name, depth).await;
        result.map_err(|error| (folder, error))?;
    }

    Ok(planner.items)
}

impl Planner<'_> {
    fn add_item(
        &mut self,
        path: VirtualPath,
        name: String,
        attributes: &Attributes,
        depth: Option<usize>,
    ) -> Result<(), VfsError> {
        self.name_bytes += path.as_bytes().len() + name.len();
        if self.items.len() >= tree::MAX_ENTRIES || self.name_bytes > MAX_ARCHIVE_NAMES_BYTES {
            return Err(too_large_error());
        }
        if let Some(depth) = depth {
            self.pending_folders.push((path.clone(), name.clone(), depth));
        }
        self.items.push(ArchiveItem {
            path,
            name,
            is_folder: depth.is_some(),
            modified: attributes.modified,
            tag: attributes.version_tag,
            size: attributes.size,
            version: None,
        });
        Ok(())
    }

    async fn add_root(&mut self, root: &VirtualPath, name: String) -> Result<(), VfsError> {
        let attributes = self.vfs.attributes(self.session, root, true).await?;
        let depth = match attributes.file_type {
            FileType::Folder => Some(0),
            FileType::File if self.permissions.can_read(root) => None,
            FileType::File => return Err(VfsError::Denied(Operation::Read)),
            FileType::Link | FileType::Partial | FileType::Other => {
                return Err(VfsError::Unsupported("not a regular file or folder".into()));
            }
        };
        self.add_item(root.clone(), name, &attributes, depth)
    }

    async fn add_children(&mut self, folder: &VirtualPath, name: &str, depth: usize) -> Result<(), VfsError> {
        if depth >= tree::MAX_DEPTH {
            return Err(too_large_error());
        }
        let entries = match self.list_sorted(folder).await {
            // The account can see this folder but not list it, so it is archived as an empty folder.
            Err(VfsError::Denied(Operation::List) | VfsError::StorageDenied(_)) if depth > 0 => return Ok(()),
            entries => entries?,
        };
        let names = unique_names(entries.iter().map(|entry| &*entry.name));
        for (entry, child_name) in entries.iter().zip(names) {
            let path = folder.join(&entry.name);
            let path = path.map_err(|error| VfsError::InvalidName(error.explain()))?;
            let depth = match entry.attributes.file_type {
                FileType::Folder => Some(depth + 1),
                FileType::File if self.permissions.can_read(&path) => None,
                FileType::File | FileType::Link | FileType::Partial | FileType::Other => continue,
            };
            self.add_item(path, format!("{name}/{child_name}"), &entry.attributes, depth)?;
        }
        Ok(())
    }

    async fn list_sorted(&self, folder: &VirtualPath) -> Result<Vec<Entry>, VfsError> {
        let mut listing = self.vfs.list(self.session, folder).await?;
        let mut entries = Vec::new();
        loop {
            let mut batch = listing.next(LISTING_BATCH_ENTRIES).await?;
            if batch.is_empty() {
                break;
            }
            entries.append(&mut batch);
            if self.items.len() + entries.len() > tree::MAX_ENTRIES {
                return Err(too_large_error());
            }
        }
        entries.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }
}
