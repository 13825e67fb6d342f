//! Edits of files that cannot be changed in place: on buckets, on encrypted and remote storages, and behind a scanner.
//!
//! The writes of an edit go to unpublished uploads on the same storage. A sync or a commit applies them to a copy of the
//! current version of the file, which is scanned and then replaces exactly that version. If another client was faster, on
//! any node, the changes are applied to its version instead. Concurrent edits therefore combine as they do in place.
//!
//! What the client writes in order from offset 0 is kept apart, so that a replacement is published without a copy.

mod changes;
mod draft;
mod handle;
mod publish;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};

use argosy_model::catalog::StoragePath;
use argosy_model::path::VirtualPath;
use argosy_storage::{ClientId, FileState, Location, MountedPath, NewName, OpenResult, Policy, WritableFile};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

use self::changes::Positioning;
use self::draft::Draft;
use self::handle::Handle;
use crate::context::OpContext;
use crate::limits::EDIT_DESCRIPTORS;
use crate::quota::storage_path;
use crate::task::finish_on_drop;
use crate::{AttributeChange, Attributes, BufferPool, Entry, FileType, OpenOptions, VfsError};

/// The owner of uploads that are never resumed. What a crash leaves of them is no interrupted upload of the account.
pub(crate) const TRANSIENT_OWNER: &str = "/edits";

/// The edits that are open on a node.
#[derive(Default)]
pub(crate) struct Edits {
    by_client: Mutex<HashMap<Option<ClientId>, Vec<Weak<Edit>>>>,
    /// The files that are being published. Taking turns avoids wasted copies, and bounds the space that they occupy.
    turns: Mutex<BTreeMap<StoragePath, Weak<tokio::sync::Mutex<()>>>>,
}

/// The changes of one client to one file. All handles that the client has on the file share this.
pub(crate) struct Edit {
    draft: Arc<tokio::sync::Mutex<Draft>>,
    status: Arc<Mutex<Status>>,
    buffers: Arc<BufferPool>,
}

/// What can be read about an edit without waiting for its calls.
struct Status {
    location: Location,
    state: FileState,
    /// The size that the client sees, while it has unpublished changes.
    changed_size: Option<u64>,
    failure: Option<VfsError>,
    handles: usize,
}

/// Returns the options of an upload that replaces the file.
fn replacing() -> OpenOptions {
    OpenOptions {
        write: true,
        create: true,
        truncate: true,
        ..OpenOptions::default()
    }
}

fn is_within(path: &StoragePath, parent: &StoragePath) -> bool {
    path.storage == parent.storage && path.path.is_within(&parent.path)
}

impl Edits {
    fn insert(&self, client: Option<ClientId>, edit: &Arc<Edit>) {
        let mut by_client = self.by_client.lock();
        by_client.retain(|_, edits| {
            edits.retain(|edit| edit.strong_count() > 0);
            !edits.is_empty()
        });
        by_client.entry(client).or_default().push(Arc::downgrade(edit));
    }

    fn all(&self) -> Vec<Arc<Edit>> {
        let by_client = self.by_client.lock();
        by_client.values().flatten().filter_map(Weak::upgrade).collect()
    }

    /// Waits until no other edit on this node is publishing the file at `location`.
    fn take_turn(&self, location: &Location) -> impl Future<Output = OwnedMutexGuard<()>> + use<> {
        let mut turns = self.turns.lock();
        turns.retain(|_, turn| turn.strong_count() > 0);
        let slot = turns.entry(storage_path(location)).or_default();
        let turn = slot.upgrade().unwrap_or_default();
        *slot = Arc::downgrade(&turn);
        turn.lock_owned()
    }
}

impl Edit {
    /// Runs `call` after all that were polled earlier, even if the future is dropped.
    fn run<T, F>(&self, call: F) -> impl Future<Output = T> + Send + use<T, F>
    where
        T: Send + 'static,
        F: for<'a> FnOnce(&'a mut Draft) -> BoxFuture<'a, T> + Send + 'static,
    {
        let draft = self.draft.clone();
        finish_on_drop(async move {
            // Request the lock without a cooperative yield, which could change the order of writes.
            let mut draft = tokio::task::unconstrained(draft.lock()).await;
            let result = call(&mut draft).await;
            draft.report();
            result
        })
    }

    fn path(&self) -> StoragePath {
        storage_path(&self.status.lock().location)
    }

    fn is_usable(&self) -> bool {
        let status = self.status.lock();
        status.handles > 0 && status.failure.is_none()
    }

    /// Counts another handle, unless the edit has ended.
    fn try_add_handle(&self) -> bool {
        let mut status = self.status.lock();
        let is_open = status.handles > 0;
        status.handles += usize::from(is_open);
        is_open
    }

    /// Makes the edit fail, because its client has removed or replaced the file.
    pub(crate) async fn abandon(&self) {
        self.status.lock().failure.get_or_insert(VfsError::deleted_while_open());
        self.run(|draft| Box::pin(draft.release(false))).await;
    }

    /// Changes attributes by path. A new size is published at once, unless it completes a replacement.
    pub(crate) async fn set_attributes(&self, change: &AttributeChange) -> Result<(), VfsError> {
        let change = change.clone();
        let apply = self.run(move |draft| {
            Box::pin(async move {
                change
                    .size
                    .map_or(Ok(()), |size| draft.context.check_upload_size(size))?;
                draft.set_attributes(Positioning::Absolute, &change).await?;
                let is_upload = draft.changes.is_replacement() && draft.prefix.is_some();
                if change.size.is_some() && !is_upload {
                    draft.sync().await?;
                }
                Ok(())
            })
        });
        apply.await
    }

    /// Returns the size that the client sees, if it has unpublished changes.
    pub(crate) fn changed_size(&self) -> Option<u64> {
        self.status.lock().changed_size
    }

    /// Follows the rename of `from`, which contains the file, if its new path is in the edit's mount.
    fn follow_rename(&self, from: &StoragePath, to: &StoragePath) -> Option<()> {
        let mut status = self.status.lock();
        let current = storage_path(&status.location);
        if !is_within(&current, from) {
            return None;
        }
        let below = current.path.relative_to(&from.path)?;
        let moved = VirtualPath::resolve(&to.path, below).ok()?;
        let mounted = status.location.mounted.clone();
        let path = VirtualPath::resolve(&mounted.mount_point, moved.relative_to(&mounted.folder)?).ok()?;
        status.location = MountedPath { path, ..mounted }.into();
        Some(())
    }
}

impl OpContext {
    /// Returns the edits of the calling client that have not failed.
    fn own_edits(&self) -> Vec<Arc<Edit>> {
        let Some(client) = self.client_id() else {
            return Vec::new();
        };
        let by_client = self.inner.edits.by_client.lock();
        let edits = by_client.get(&Some(client)).into_iter().flatten();
        edits
            .filter_map(Weak::upgrade)
            .filter(|edit| edit.is_usable())
            .collect()
    }

    /// Returns where `mounted` leads on its storage.
    async fn resolve_on_storage(&self, mounted: &MountedPath) -> StoragePath {
        storage_path(&self.resolve(mounted.clone()).await)
    }

    /// Returns the client's edits of the file at `mounted`, or of the files in that folder.
    async fn own_edits_within(&self, mounted: &MountedPath) -> Vec<Arc<Edit>> {
        let mut edits = self.own_edits();
        if !edits.is_empty() {
            let parent = self.resolve_on_storage(mounted).await;
            edits.retain(|edit| is_within(&edit.path(), &parent));
        }
        edits
    }

    /// Returns the client's edit of the file at `mounted`.
    pub(crate) async fn own_edit(&self, mounted: &MountedPath) -> Option<Arc<Edit>> {
        let edits = Some(self.own_edits()).filter(|edits| !edits.is_empty())?;
        let path = self.resolve_on_storage(mounted).await;
        edits.into_iter().find(|edit| edit.path() == path)
    }

    /// Publishes the client's changes at or below `mounted`, before it uses those files in another way.
    pub(crate) async fn publish_own_edits(&self, mounted: &MountedPath) -> Result<(), VfsError> {
        for edit in self.own_edits_within(mounted).await {
            edit.run(|draft| Box::pin(draft.sync())).await?;
        }
        Ok(())
    }

    /// Gives the `entries` of the folder at `mounted` the sizes that result from the client's unpublished changes.
    pub(crate) async fn show_own_edits(&self, mounted: &MountedPath, entries: &mut [Entry]) {
        let edits = self.own_edits();
        if edits.is_empty() {
            return;
        }
        let folder = self.resolve_on_storage(mounted).await;
        for edit in edits {
            let StoragePath { storage, path } = edit.path();
            if storage == folder.storage
                && path.parent().as_ref() == Some(&folder.path)
                && let Some(entry) = entries.iter_mut().find(|entry| path.file_name() == Some(&entry.name))
            {
                entry.attributes.size = edit.changed_size().unwrap_or(entry.attributes.size);
            }
        }
    }

    /// Runs `rename`. The edits on this node follow their files, and the client's edit of a replaced file fails.
    pub(crate) async fn rename_with_edits(
        &self,
        from: &MountedPath,
        to: &MountedPath,
        rename: impl Future<Output = Result<NewName, VfsError>>,
    ) -> Result<NewName, VfsError> {
        let edits = self.inner.edits.all();
        if edits.is_empty() {
            return rename.await;
        }

        self.publish_own_edits(from).await?;
        let source = self.resolve_on_storage(from).await;
        let displaced = self.own_edit(to).await;

        let renamed = rename.await?;

        let is_moved = |moved: &Attributes| moved.file_type != FileType::Link;
        if let Some(displaced) = displaced
            && renamed.replaced_size.is_some()
        {
            displaced.abandon().await;
        }

        if renamed.attributes.as_ref().is_some_and(is_moved) {
            let target = storage_path(&renamed.location);
            for edit in edits {
                edit.follow_rename(&source, &target);
            }
        }

        Ok(renamed)
    }

    /// Turns `file`, which a backend has opened for writing and which has the attributes `base`, into an edit.
    pub(crate) async fn open_edit(
        &self,
        file: Arc<dyn WritableFile>,
        base: Attributes,
        options: &OpenOptions,
    ) -> Result<Arc<dyn WritableFile>, VfsError> {
        file.release(false).await;

        let opened = OpenResult {
            id: None,
            extra_descriptors: EDIT_DESCRIPTORS,
            ..file.open_result().clone()
        };

        let mut positioning = Positioning::Absolute;
        if options.append {
            positioning = Positioning::Append;
            let hidden = opened.hidden_upload;
            hidden.map_or(Ok(()), |hidden| hidden.check_first_write(base.size))?;
        }

        let path = storage_path(&opened.location);
        let mut shared = self.own_edits().into_iter();
        if let Some(edit) = shared.find(|edit| edit.path() == path && edit.try_add_handle()) {
            return Ok(Arc::new(Handle::new(edit, opened, positioning)));
        }

        let status = Arc::new(Mutex::new(Status {
            location: opened.location.clone(),
            state: FileState::Untouched,
            changed_size: None,
            failure: None,
            handles: 1,
        }));
        let edit = Arc::new(Edit {
            draft: Arc::new(Draft::new(self, status.clone(), &*file, base, options).into()),
            status,
            buffers: self.inner.backends.environment.buffers.clone(),
        });

        self.inner.edits.insert(self.client_id(), &edit);
        Ok(Arc::new(Handle::new(edit, opened, positioning)))
    }
}
