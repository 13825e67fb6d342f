//! Gives the admin API access to the files of accounts.

use std::sync::Arc;

use argosy_admin::routes::access::AccountFiles;
use argosy_model::access::{Access, Explanation};
use argosy_model::catalog::{Object, Operation, Storage};
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_vfs::Vfs;
use futures_util::future::BoxFuture;

/// [`AccountFiles`] on top of the node's VFS.
pub struct VfsFiles(pub Vfs);

impl AccountFiles for VfsFiles {
    fn explain(&self, access: Access, service: &Name, operation: Operation, path: &VirtualPath) -> Explanation {
        self.0.explain(access, service, operation, path)
    }

    fn create_folder(&self, storage: Arc<Object<Storage>>, path: VirtualPath) -> BoxFuture<'_, std::io::Result<()>> {
        Box::pin(async move {
            let created = self.0.for_job("admin", &storage).create_folder_all(&path).await;
            created.map_err(|error| std::io::Error::other(error.to_string()))
        })
    }
}
