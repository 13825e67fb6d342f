//! What goes into an archive: all that the account may read, by name, folders before what is in them.
//!
//! Links in folders are left out, as from a copy: one can lead round in a circle. Reading is left to the archive.

use std::sync::Arc;

use argosy_model::catalog::Operation;
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_service::tree::{self, too_many};
use argosy_session::Session;
use argosy_vfs::{Entry, FileType, Permissions, Vfs, VfsError};

use super::names::apart;
use crate::limits::{ARCHIVE_NAMES_BYTES_MAX, ENTRIES_PER_STEP};

/// What the topmost folder, which has no name, is called.
pub(super) const TOPMOST: &[u8] = b"files";

/// One of an archive.
pub(super) struct Item {
    pub(super) path: VirtualPath,
    /// As it is called in the archive.
    pub(super) name: String,
    pub(super) folder: bool,
    pub(super) modified: UnixMillis,
}

/// What was not found or may not be read, and why.
type Refused = (VirtualPath, VfsError);

struct Gathering<'a> {
    vfs: &'a Vfs,
    session: &'a Arc<Session>,
    permissions: Permissions,
    items: Vec<Item>,
    bytes: usize,
    /// Folders that are still to be read, and how deep they are.
    folders: Vec<(VirtualPath, String, usize)>,
}

/// Looks at all of `tops`, and at what is in them. What is named must be there and be readable; a link that is named is
/// followed as everywhere. What is found in folders and may not be read is left out.
pub(super) async fn gather(vfs: &Vfs, session: &Arc<Session>, tops: Vec<VirtualPath>) -> Result<Vec<Item>, Refused> {
    let topmost = VirtualPath::root();
    let permissions = vfs.permissions(session).map_err(|error| (topmost, error))?;
    let mut gathering = Gathering {
        vfs,
        session,
        permissions,
        items: Vec::new(),
        bytes: 0,
        folders: Vec::new(),
    };
    let names = apart(tops.iter().map(|top| top.file_name().unwrap_or(TOPMOST)));
    for (top, name) in tops.into_iter().zip(names) {
        let put = gathering.top(&top, name).await;
        put.map_err(|error| (top, error))?;
    }
    while let Some((folder, name, depth)) = gathering.folders.pop() {
        let read = gathering.folder(&folder, &name, depth).await;
        read.map_err(|error| (folder, error))?;
    }
    Ok(gathering.items)
}

impl Gathering<'_> {
    fn put(
        &mut self,
        path: VirtualPath,
        name: String,
        modified: UnixMillis,
        depth: Option<usize>,
    ) -> Result<(), VfsError> {
        self.bytes += path.as_bytes().len() + name.len();
        if self.items.len() >= tree::ENTRIES_MAX || self.bytes > ARCHIVE_NAMES_BYTES_MAX {
            return Err(too_many());
        }
        if let Some(depth) = depth {
            self.folders.push((path.clone(), name.clone(), depth));
        }
        self.items.push(Item {
            path,
            name,
            folder: depth.is_some(),
            modified,
        });
        Ok(())
    }

    async fn top(&mut self, top: &VirtualPath, name: String) -> Result<(), VfsError> {
        let attributes = self.vfs.attributes(self.session, top, true).await?;
        let depth = match attributes.file_type {
            FileType::Folder => Some(0),
            FileType::File if self.permissions.reads(top) => None,
            FileType::File => return Err(VfsError::Denied(Operation::Read)),
            FileType::Link | FileType::Other => {
                return Err(VfsError::Unsupported("it is neither a file nor a folder".to_owned()));
            }
        };
        self.put(top.clone(), name, attributes.modified, depth)
    }

    async fn folder(&mut self, folder: &VirtualPath, name: &str, depth: usize) -> Result<(), VfsError> {
        if depth >= tree::DEPTH_MAX {
            return Err(too_many());
        }
        let entries = match self.entries(folder).await {
            // It stands there empty, as one who may see that it is there and no more sees it.
            Err(VfsError::Denied(Operation::List)) if depth > 0 => return Ok(()),
            entries => entries?,
        };
        let names = apart(entries.iter().map(|entry| &*entry.name));
        for (entry, own) in entries.iter().zip(names) {
            let path = folder.join(&entry.name);
            let path = path.map_err(|error| VfsError::InvalidName(error.to_string()))?;
            let depth = match entry.attributes.file_type {
                FileType::Folder => Some(depth + 1),
                FileType::File if self.permissions.reads(&path) => None,
                FileType::File | FileType::Link | FileType::Other => continue,
            };
            self.put(path, format!("{name}/{own}"), entry.attributes.modified, depth)?;
        }
        Ok(())
    }

    async fn entries(&self, folder: &VirtualPath) -> Result<Vec<Entry>, VfsError> {
        let mut listing = self.vfs.list(self.session, folder).await?;
        let mut entries = Vec::new();
        loop {
            let mut some = listing.next(ENTRIES_PER_STEP).await?;
            if some.is_empty() {
                break;
            }
            entries.append(&mut some);
            if self.items.len() + entries.len() > tree::ENTRIES_MAX {
                return Err(too_many());
            }
        }
        entries.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }
}
