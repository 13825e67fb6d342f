//! The protocol-defined properties of a file or folder, and account-independent storage paths.
//!
//! Properties are opaque to the VFS. They follow a file when it is renamed, and an upload that replaces it inherits them.

use std::sync::Arc;

use argosy_events::FileVerb;
use argosy_model::catalog::{self, Operation};
use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_session::Session;
use argosy_storage::Policy;
use argosy_util::error::Explain;
use bytes::Bytes;

use super::context::{MountRelation, OpContext, mount_relation};
use super::{OpenFile, Vfs, VfsError};

impl Vfs {
    /// Returns the canonical storage path of `path`, which is the same for all accounts. Symbolic links are resolved.
    /// The path need not exist, but its parent must.
    ///
    /// Returns `None` for a virtual folder or another path outside all storages. With `for_write`, requires any
    /// modifying permission at the path, and otherwise the same permission as [`attributes`](Self::attributes).
    pub async fn storage_path(
        &self,
        session: &Arc<Session>,
        path: &VirtualPath,
        for_write: bool,
    ) -> Result<Option<catalog::StoragePath>, VfsError> {
        let context = self.context(session);
        let Some(mounted) = context.locate(path)? else {
            return Ok(None);
        };
        authorize_locate(&context, path, for_write)?;

        let (backend, request) = context.request(mounted);
        let resolved = match backend.resolve(&request).await {
            Err(VfsError::NotFound) if context.leads_to_mount(path)? => return Ok(None),
            resolved => resolved?,
        };

        // The target of a link may have fewer permissions than the link.
        authorize_locate(&context, &resolved, for_write)?;

        let storage = &request.mounted.storage;
        let path = request.mounted.storage_path(&resolved);
        let path = path.ok_or_else(|| VfsError::InvalidName("the path is too long for this storage".into()))?;
        // Fold case based on the setting alone. Another node may not yet have detected what this node has.
        let path = storage.spec.normalize_case(path);
        let path = path.map_err(|error| VfsError::InvalidName(error.explain()))?;
        let storage = storage.name.clone();
        Ok(Some(catalog::StoragePath { storage, path }))
    }

    /// Returns the xattr of a file or folder (empty if it has none), following symbolic links. Requires the same
    /// permission as [`attributes`](Self::attributes).
    pub async fn xattr(&self, session: &Arc<Session>, path: &VirtualPath) -> Result<Bytes, VfsError> {
        let context = self.context(session);
        let Some(mounted) = context.locate(path)? else {
            return Ok(Bytes::new());
        };
        context.authorize_stat(path)?;
        let (backend, request) = context.request(mounted);
        backend.properties(&request).await
    }

    /// Returns the xattrs of the given entries of a folder, in order (empty for those that have none). Requires the
    /// list permission.
    pub async fn xattrs_in(
        &self,
        session: &Arc<Session>,
        folder: &VirtualPath,
        names: Vec<Bytes>,
    ) -> Result<Vec<Bytes>, VfsError> {
        let context = self.context(session);
        let Some(mounted) = context.locate(folder)? else {
            return Ok(vec![Bytes::new(); names.len()]);
        };

        context.authorize(Operation::List, folder)?;
        let (backend, request) = context.request(mounted);
        let mut values = backend.properties_in(&request, names.clone()).await?;

        let access = context.access()?;
        let is_ordinary = |name: &Bytes| {
            folder
                .join(name)
                .is_ok_and(|path| mount_relation(&access, &path) == MountRelation::Ordinary)
        };
        for (name, value) in names.iter().zip(&mut values) {
            // A mount hides the entry that has its name.
            if !value.is_empty() && !is_ordinary(name) {
                value.clear();
            }
        }

        Ok(values)
    }

    /// Replaces the xattr of a file or folder with at most [`MAX_XATTR_BYTES`](crate::limits::MAX_XATTR_BYTES).
    /// An empty value removes it.
    ///
    /// # Errors
    /// Returns [`VfsError::Unsupported`] if the file system has no extended attributes, and [`VfsError::Full`] if the
    /// value is too large for it.
    pub async fn set_xattr(&self, session: &Arc<Session>, path: &VirtualPath, value: Bytes) -> Result<(), VfsError> {
        let change = |context: OpContext, path| async move {
            let (backend, request) = context.request(context.locate_authorized(Operation::SetAttributes, &path)?);
            backend.set_properties(&request, value).await
        };
        self.context(session)
            .change_path(FileVerb::AttributesSet, path, change)
            .await
    }

    /// Replaces the xattr of a file or folder with the result of `change`, which receives the current value.
    ///
    /// Concurrent updates, from any node, are serialized so that none is lost. If `times` is given, the access and
    /// modification times are set too, and either both changes apply or neither does.
    ///
    /// # Errors
    /// Fails like [`set_xattr`](Self::set_xattr), and with [`VfsError::Busy`] if another node does not finish its
    /// update in time.
    pub async fn update_xattr(
        &self,
        session: &Arc<Session>,
        path: &VirtualPath,
        change: impl FnOnce(&[u8]) -> Bytes + Send + 'static,
        times: Option<(UnixMillis, UnixMillis)>,
    ) -> Result<(), VfsError> {
        let change = |context: OpContext, path: VirtualPath| async move {
            let path = &path;
            let update = |context: OpContext| async move {
                let (backend, request) = context.request(context.locate_authorized(Operation::SetAttributes, path)?);
                backend.update_properties(&request, Box::new(change), times).await
            };
            context.describe_upload(path, update).await
        };
        self.context(session)
            .change_path(FileVerb::AttributesSet, path, change)
            .await
    }

    /// Copies the xattr of one folder to another. Requires the permissions of [`xattr`](Self::xattr) and
    /// [`set_xattr`](Self::set_xattr).
    pub async fn copy_xattr(
        &self,
        session: &Arc<Session>,
        from: &VirtualPath,
        to: &VirtualPath,
    ) -> Result<(), VfsError> {
        let value = self.xattr(session, from).await?;
        if value.is_empty() {
            return Ok(());
        }
        self.set_xattr(session, to, value).await
    }
}

impl OpenFile {
    /// Gives this upload the xattr of the open file `from`, even if that is empty, so that it does not inherit one on
    /// commit. If the xattr cannot be stored, the upload has none.
    pub async fn copy_xattr_from(&self, from: &Self) -> Result<(), VfsError> {
        self.inner().check_write(0, 0)?;
        let value = from.inner().file.properties().await?;
        self.inner().writer()?.set_properties(value).await
    }
}

/// Checks that the account has at least one modifying permission at `path`.
fn authorize_any_change(context: &OpContext, path: &VirtualPath) -> Result<(), VfsError> {
    let changes = [
        Operation::Write,
        Operation::Overwrite,
        Operation::Append,
        Operation::Delete,
        Operation::Rename,
        Operation::MakeFolder,
        Operation::RemoveFolder,
        Operation::SetAttributes,
    ];
    if changes
        .iter()
        .any(|operation| context.authorize(*operation, path).is_ok())
    {
        return Ok(());
    }
    context.authorize(Operation::Write, path)
}

fn authorize_locate(context: &OpContext, path: &VirtualPath, for_write: bool) -> Result<(), VfsError> {
    if for_write {
        authorize_any_change(context, path)
    } else {
        context.authorize_stat(path)
    }
}
