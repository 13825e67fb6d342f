//! Staged folders, which are filled out of sight and then published atomically.
//!
//! Callers address the contents by their final paths, under which operations are authorized and recorded. On a storage
//! that cannot stage folders, the folder is filled in place, and what was created is removed again if that fails.

use std::sync::Arc;

use argosy_events::{FileOperation, FileVerb};
use argosy_model::catalog::Operation;
use argosy_model::catalog::tables::quota_usage::Amount;
use argosy_model::path::VirtualPath;
use argosy_session::Session;
use argosy_storage::{MountedPath, StagedLocation};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::context::OpContext;
use super::{Inner, Vfs, VfsError};

type BackendFolder = Arc<dyn argosy_storage::StagedFolder>;

/// A folder that is not visible until [`finish`](Self::finish) publishes it.
///
/// If it is dropped first, the folder and its contents are removed once no operation is using it. On a storage that
/// cannot stage folders, it is visible from the start and remains if it is dropped.
pub struct StagedFolder {
    vfs: Vfs,
    session: Arc<Session>,
    staged_dir: Arc<StagedDir>,
    unused: oneshot::Receiver<()>,
}

/// State shared by all operations in a staged folder.
pub(super) struct StagedDir {
    inner: Arc<Inner>,
    /// The requested destination.
    mounted: MountedPath,
    /// `None` if the folder is filled in place.
    folder: Option<BackendFolder>,
    /// The events of the operations in the folder, or `None` once it has been published. They are held back until then,
    /// unless the folder is filled in place.
    events: Mutex<Option<Vec<FileOperation>>>,
    /// Keeps a migration waiting, which cannot see the files in the folder.
    _counted: Arc<()>,
    /// Dropped to signal that no operation is using the folder.
    _unused: oneshot::Sender<()>,
}

impl Vfs {
    /// Creates a folder that stays invisible until [`StagedFolder::finish`] publishes it. The requirements are the same
    /// as for [`create_folder`](Self::create_folder).
    pub async fn create_staged_folder(
        &self,
        session: &Arc<Session>,
        path: &VirtualPath,
    ) -> Result<StagedFolder, VfsError> {
        let mut context = self.context(session);
        let created = create(&context, path).await;
        if let Ok((staged_dir, _)) = &created {
            context.staged_dir = Some(staged_dir.clone());
        }
        let (staged_dir, unused) = context.record_result(FileVerb::FolderCreated, path, None, created)?;
        let vfs = Self {
            staged_dir: Some(staged_dir.clone()),
            ..self.clone()
        };
        Ok(StagedFolder {
            vfs,
            session: session.clone(),
            staged_dir,
            unused,
        })
    }
}

async fn create(context: &OpContext, path: &VirtualPath) -> Result<(Arc<StagedDir>, oneshot::Receiver<()>), VfsError> {
    let (backend, request) = context.request(context.locate_entry(Operation::MakeFolder, path, VfsError::Exists)?);
    super::check_new_name(&request.mounted)?;
    context.admit().await?;
    context.admit_entry(&request.mounted).await?;
    let folder = if backend.capabilities().staged_folders {
        Some(backend.create_staged_folder(&request).await?)
    } else {
        backend.create_folder(&request, None).await.map(|()| None)?
    };
    let (sender, unused) = oneshot::channel();
    let staged_dir = StagedDir {
        inner: context.inner.clone(),
        _counted: context.inner.count_upload(&request.mounted.storage),
        mounted: request.mounted,
        folder,
        events: Mutex::new(Some(Vec::new())),
        _unused: sender,
    };
    Ok((Arc::new(staged_dir), unused))
}

impl StagedFolder {
    /// Returns the VFS for filling the folder, in which its contents have their final paths.
    ///
    /// An unpublished folder is not removed while a clone of this VFS exists.
    pub fn vfs(&self) -> &Vfs {
        &self.vfs
    }

    /// Publishes the folder if `complete` is true and the destination does not exist. Otherwise removes the folder and
    /// its contents before returning.
    pub async fn finish(self, complete: bool) -> Result<(), VfsError> {
        let Self {
            vfs,
            session,
            staged_dir,
            unused,
        } = self;
        let Some(folder) = staged_dir.folder.clone() else {
            if !complete {
                staged_dir.remove_created(&vfs, &session).await;
            }
            return vfs.inner.acknowledge(Ok(())).await;
        };
        let mut result = Ok(());
        if complete {
            let context = vfs.context(&session);
            let staged_dir = staged_dir.clone();
            let folder = folder.clone();
            result = context
                .clone()
                .change(async move { staged_dir.publish(&context, &folder).await })
                .await;
        }
        drop((vfs, staged_dir));
        if !folder.is_published() {
            // Nothing is ever sent.
            let _ = unused.await;
            folder.discard().await;
        }
        result
    }
}

impl Drop for StagedDir {
    /// Returns the quota of the files in a folder that was not published.
    fn drop(&mut self) {
        if let Some(events) = self.events.get_mut().as_ref()
            && self.folder.is_some()
        {
            let uploads = events.iter().filter(|event| event.verb == FileVerb::Uploaded);
            let sizes = uploads.filter_map(|event| event.details.size);
            let change = sizes.fold(Amount::ZERO, |change, size| change - Amount::file(size));
            self.inner.record_unlimited(&self.mounted, change);
        }
    }
}

impl StagedDir {
    /// Returns whether `path` is this folder or is inside it.
    pub(super) fn contains(&self, path: &VirtualPath) -> bool {
        path.is_within(&self.mounted.path)
    }

    /// Returns where the backend keeps the contents, unless they are in place.
    pub(super) fn location(&self) -> Option<Arc<StagedLocation>> {
        self.folder.as_ref().map(|folder| folder.location())
    }

    /// Records the event of a successful operation, deferring it until the folder is visible.
    pub(super) fn record(&self, event: FileOperation) {
        match self.events.lock().as_mut() {
            Some(events) if self.folder.is_some() => return events.push(event),
            Some(events) => events.push(event.clone()),
            None => {}
        }
        self.inner.record_visible(event);
    }

    async fn publish(&self, context: &OpContext, folder: &BackendFolder) -> Result<(), VfsError> {
        let result = folder.publish(&context.request(self.mounted.clone()).1).await;
        if folder.is_published() {
            let events = self.events.lock().take();
            for event in events.into_iter().flatten() {
                self.inner.record_visible(event);
            }
        } else {
            context.record(FileVerb::FolderCreated, &self.mounted.path, None, result.as_ref().err());
        }
        result
    }

    /// Removes what was created in a folder that is filled in place, as far as the account may. Whatever others have put
    /// there in the meantime remains.
    async fn remove_created(&self, vfs: &Vfs, session: &Arc<Session>) {
        let events = self.events.lock().take();
        for event in events.into_iter().flatten().rev() {
            let _ = match event.verb {
                FileVerb::FolderCreated => vfs.remove_folder(session, &event.path).await,
                FileVerb::Uploaded => vfs.remove(session, &event.path).await,
                _ => Ok(()),
            };
        }
    }
}
