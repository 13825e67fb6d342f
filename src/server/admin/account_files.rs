//! Gives the admin API access to the files of accounts and storages.

use std::io;
use std::sync::Arc;

use argosy_admin::routes::accounts::access::AccountFiles;
use argosy_api::diagnostics::{FolderEntry, FolderListing};
use argosy_model::access::{Access, Explanation};
use argosy_model::catalog::{Object, Operation, Storage, Transaction};
use argosy_model::health::DiskSpace;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_storage::names::is_reserved;
use argosy_vfs::{FileType, Vfs, VfsError};
use futures_util::future::BoxFuture;

/// Maximum number of entries in a listing.
const MAX_LISTED_ENTRIES: usize = 1000;
/// Maximum number of entries that are read for it.
const MAX_READ_ENTRIES: usize = 100_000;

/// [`AccountFiles`] on top of the node's VFS.
pub struct VfsFiles(pub Vfs, pub Arc<argosy_encryption::Keyring>);

impl AccountFiles for VfsFiles {
    fn explain(&self, access: Access, service: &Name, operation: Operation, path: &VirtualPath) -> Explanation {
        self.0.explain(access, service, operation, path)
    }

    fn storage_in_other_use(&self) -> BoxFuture<'_, Option<Name>> {
        Box::pin(self.0.storage_in_other_use())
    }

    fn noted_withdrawals<'a>(
        &'a self,
        node: &'a argosy_node::NodeHandle,
    ) -> BoxFuture<'a, Option<argosy_model::catalog::withdrawals::Withdrawals>> {
        Box::pin(argosy_backup::withdrawals::read_notes(node, &self.0))
    }

    fn create_folder(&self, storage: Arc<Object<Storage>>, path: VirtualPath) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            self.0
                .for_administrator(&storage)
                .create_folder_all(&path)
                .await
                .map_err(to_io)
        })
    }

    fn look_up(&self, storage: Arc<Object<Storage>>, path: VirtualPath) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            self.0
                .for_administrator(&storage)
                .attributes(&path)
                .await
                .map(drop)
                .map_err(to_io)
        })
    }

    fn list(
        &self,
        storage: Arc<Object<Storage>>,
        path: VirtualPath,
        text: String,
    ) -> BoxFuture<'_, io::Result<FolderListing>> {
        Box::pin(async move {
            if path.components().any(is_reserved) {
                return Err(to_io(VfsError::NotFound));
            }

            let mut folder = self.0.for_administrator(&storage).list(&path).await.map_err(to_io)?;
            let text = text.to_lowercase();

            let mut entries = Vec::new();
            let mut read = 0;
            while read < MAX_READ_ENTRIES {
                let batch = folder.next(MAX_LISTED_ENTRIES).await.map_err(to_io)?;
                if batch.is_empty() {
                    break;
                }

                read += batch.len();
                let batch = batch
                    .iter()
                    .filter(|entry| !is_reserved(&entry.name))
                    .map(|entry| FolderEntry {
                        name: String::from_utf8_lossy(&entry.name).into_owned(),
                        size: (entry.attributes.file_type != FileType::Folder).then_some(entry.attributes.size),
                        modified: entry.attributes.modified,
                    });
                entries.extend(batch.filter(|entry| entry.name.to_lowercase().contains(&text)));
                entries
                    .sort_by(|left, right| (left.size.is_some(), &left.name).cmp(&(right.size.is_some(), &right.name)));
                entries.truncate(MAX_LISTED_ENTRIES + 1);
            }

            let truncated = read >= MAX_READ_ENTRIES || entries.len() > MAX_LISTED_ENTRIES;
            entries.truncate(MAX_LISTED_ENTRIES);
            Ok(FolderListing { entries, truncated })
        })
    }

    fn generate_key(&self, storage: Arc<Object<Storage>>) -> BoxFuture<'_, io::Result<Transaction>> {
        Box::pin(async move { self.1.generate(&storage).await.map_err(io::Error::other) })
    }

    fn space(&self, storage: Arc<Object<Storage>>) -> BoxFuture<'_, Option<DiskSpace>> {
        Box::pin(async move {
            let stats = self.0.for_administrator(&storage).space().await.ok()?;
            Some(DiskSpace {
                free: stats.bavail.saturating_mul(stats.frsize),
                total: stats.blocks.saturating_mul(stats.frsize),
            })
        })
    }
}

fn to_io(error: VfsError) -> io::Error {
    match error {
        VfsError::NotFound | VfsError::NotFolder => io::Error::new(io::ErrorKind::NotFound, error),
        _ => io::Error::other(error),
    }
}
