//! The operations of [`Backend`], with sizes converted in both directions.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use argosy_model::catalog::Operation;
use argosy_model::clock::UnixMillis;
use argosy_model::health::ObjectStoreReport;
use argosy_model::path::VirtualPath;
use argosy_util::error::Explain;
use argosy_util::task::dyn_async;
use bytes::Bytes;
use futures_util::future::{BoxFuture, join_all};

use super::download::Download;
use super::staged::intact_size;
use super::upload::Upload;
use super::{EncryptedBackend, plain_size, stored_request, stored_size, to_plain};
use crate::names::join;
use crate::{
    AttributeChange, Attributes, Backend, Capabilities, CleanupStats, Entry, File, FileType, Folder, FsStats,
    LockedUpload, MountedPath, NewName, NewUpload, OpenOptions, ProbeError, ProbeTarget, PropertyUpdate, Request,
    StorageError, UploadState, WritableFile,
};

/// Number of headers that a listing reads at the same time.
const CONCURRENT_HEADERS: usize = 16;

/// Returns the attributes of the content if they follow from the stored ones, even during a migration.
fn convert(stored: &Attributes, own: Option<&Arc<Upload>>) -> Option<Attributes> {
    let size = match own.map(|upload| upload.size()) {
        _ if stored.file_type == FileType::Partial => plain_size(intact_size(stored.size)),
        _ if stored.file_type != FileType::File => stored.size,
        Some(size) => size,
        None => return None,
    };
    Some(Attributes { size, ..stored.clone() })
}

pub(super) fn to_plain_state(state: UploadState) -> UploadState {
    UploadState {
        length: state.length.map(plain_size),
        offset: plain_size(state.offset),
        ..state
    }
}

impl EncryptedBackend {
    /// Returns the attributes of the content of a published file.
    async fn describe(&self, request: &Request, stored: Attributes) -> Result<Attributes, StorageError> {
        match self.classify(request).await? {
            Some((found, _)) => Ok(found),
            None => self.apply_origin(request, stored).await.map(to_plain),
        }
    }

    /// Opens a folder for a caller that needs only names and sizes, so that rewritten files cost no request.
    pub async fn list_sizes(&self, request: &Request) -> Result<Box<dyn Folder>, StorageError> {
        self.open_listing(request, Detail::Sizes).await
    }

    async fn open_listing(&self, request: &Request, detail: Detail) -> Result<Box<dyn Folder>, StorageError> {
        Ok(Box::new(Listing {
            inner: self.inner.list(request).await?,
            backend: self.clone(),
            request: request.clone(),
            detail,
        }))
    }
}

impl EncryptedBackend {
    async fn plain_attributes(&self, request: &Request, stored: Attributes) -> Result<Attributes, StorageError> {
        match convert(&stored, self.own_upload(request).as_ref()) {
            Some(attributes) => Ok(attributes),
            None => self.describe(request, stored).await,
        }
    }
}

#[dyn_async]
impl Backend for EncryptedBackend {
    async fn stat(&self, request: &Request, follow: bool) -> Result<Attributes, StorageError> {
        let stored = self.inner.stat(request, follow).await?;
        self.plain_attributes(request, stored).await
    }

    async fn stat_target(&self, request: &Request) -> Result<Attributes, StorageError> {
        let stored = self.inner.stat_target(request).await?;
        self.plain_attributes(request, stored).await
    }

    async fn list(&self, request: &Request) -> Result<Box<dyn Folder>, StorageError> {
        self.open_listing(request, Detail::Versions).await
    }

    async fn open_for_reading(&self, request: &Request) -> Result<Arc<dyn File>, StorageError> {
        if let Some(file) = self.open_own(request, &OpenOptions::reading())? {
            return Ok(file);
        }

        let stored = self.inner.open_for_reading(request).await?;
        Ok(Arc::new(Download::open(self, stored).await?))
    }

    async fn open_for_writing(
        &self,
        request: &Request,
        options: &OpenOptions,
    ) -> Result<Arc<dyn WritableFile>, StorageError> {
        match self.open_own(request, options)? {
            Some(file) => Ok(file),
            None => self.open_upload(request, options).await,
        }
    }

    async fn set_attributes(
        &self,
        request: &Request,
        change: &AttributeChange,
        follow: bool,
    ) -> Result<(), StorageError> {
        if let Some(upload) = self.own_upload(request) {
            return upload.set_attributes(request, change).await;
        }

        let Some(size) = change.size else {
            return self.inner.set_attributes(request, change, follow).await;
        };

        // The backend below must never get a size, because it would cut the file.
        let rest = AttributeChange {
            size: None,
            ..change.clone()
        };

        self.inner
            .set_attributes(request, &AttributeChange::default(), follow)
            .await?;
        let current = self.stat(request, follow).await?;
        if current.size == size {
            return self.inner.set_attributes(request, &rest, follow).await;
        }

        request.authorize(Operation::Overwrite)?;
        change.check_keeps_size(None)
    }

    async fn remove(&self, request: &Request) -> Result<Option<u64>, StorageError> {
        let _locks = self.lock(&[&request.mounted]).await?;
        let plain = self.find_plain(request).await?;
        let own = self.own_upload(request);
        let removed = self.inner.remove(request).await?;
        own.inspect(|upload| upload.mark_removed());
        Ok(removed.map(|size| plain.size(size)))
    }

    async fn remove_upload(&self, request: &Request) -> Result<(), StorageError> {
        let own = self.own_upload(request);
        self.inner.remove_upload(request).await?;
        own.inspect(|upload| upload.mark_removed());
        Ok(())
    }

    async fn rename(&self, request: &Request, to: &MountedPath, overwrite: bool) -> Result<NewName, StorageError> {
        self.check_movable(request).await?;
        let own = self.own_upload(request);
        let locks = self.lock(&[&request.mounted, to]).await?;
        let target = Request {
            mounted: to.clone(),
            caller: request.caller.clone(),
        };
        let source = self.find_plain(request).await?;
        let replaced = self.find_plain(&target).await?;
        let displaced = self
            .own_upload(&target)
            .filter(|displaced| own.as_ref().is_none_or(|own| !Arc::ptr_eq(own, displaced)));
        let mut renamed = self.inner.rename(request, to, overwrite).await?;
        drop(locks);
        displaced.inspect(|upload| upload.mark_removed());
        if let Some(upload) = own {
            upload.follow_rename(&renamed.location);
        }
        renamed.attributes = renamed.attributes.map(|stored| source.attributes(stored));
        renamed.replaced_size = renamed.replaced_size.map(|size| replaced.size(size));
        Ok(renamed)
    }

    async fn create_hard_link(&self, request: &Request, link: &MountedPath) -> Result<NewName, StorageError> {
        self.check_movable(request).await?;
        let plain = self.find_plain(request).await?;
        let mut linked = self.inner.create_hard_link(request, link).await?;
        linked.attributes = linked.attributes.map(|stored| plain.attributes(stored));
        Ok(linked)
    }

    fn probe(&self) -> Arc<dyn ProbeTarget> {
        Arc::new(Probe {
            inner: self.inner.probe(),
            backend: self.clone(),
        })
    }

    async fn trim_partials(&self, request: &Request, max_bytes: u64) -> Result<(), StorageError> {
        self.inner.trim_partials(request, stored_size(max_bytes)).await
    }

    async fn create_resumable(&self, request: &Request, id: u128, new: &NewUpload) -> Result<(), StorageError> {
        self.inner
            .create_resumable(
                &stored_request(request),
                id,
                &NewUpload {
                    length: new.length.map(stored_size),
                    ..new.clone()
                },
            )
            .await
    }

    async fn resumable_state(&self, request: &Request, id: u128) -> Result<Option<UploadState>, StorageError> {
        Ok(self.inner.resumable_state(request, id).await?.map(to_plain_state))
    }

    async fn lock_resumable(&self, request: &Request, id: u128) -> Result<Option<LockedUpload>, StorageError> {
        let Some(locked) = self.inner.lock_resumable(&stored_request(request), id).await? else {
            return Ok(None);
        };

        let file = locked.file.clone();
        let error = match self.open_resumable(request, locked).await {
            Ok(locked) => return Ok(Some(locked)),
            Err(error) => error,
        };

        file.release(true).await;
        match error {
            // Clients start again if an upload is gone.
            StorageError::Unsupported(_) => self
                .inner
                .abort_resumable(request, id)
                .await
                .and(Err(StorageError::NotFound)),
            error => Err(error),
        }
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities {
            edits_in_place: false,
            ..self.inner.capabilities()
        }
    }

    async fn create_folder(&self, request: &Request, mode: Option<u32>) -> Result<(), StorageError> {
        self.inner.create_folder(request, mode).await
    }

    async fn remove_folder(&self, request: &Request) -> Result<(), StorageError> {
        self.inner.remove_folder(request).await
    }

    async fn clean_leftovers(&self) -> Result<CleanupStats, StorageError> {
        self.inner.clean_leftovers().await
    }

    async fn clean_expired(&self, members: &[u64], age: Duration) -> Result<CleanupStats, StorageError> {
        self.inner.clean_expired(members, age).await
    }

    async fn check_conditions_available(&self) -> Result<(), StorageError> {
        self.inner.check_conditions_available().await
    }

    fn is_impaired(&self) -> bool {
        self.inner.is_impaired()
    }

    async fn space(&self, request: &Request) -> Result<FsStats, StorageError> {
        self.inner.space(request).await
    }

    async fn resolve(&self, request: &Request) -> Result<VirtualPath, StorageError> {
        self.inner.resolve(request).await
    }

    async fn stat_mount_folders(&self, folders: Vec<VirtualPath>) -> Vec<Option<Attributes>> {
        self.inner.stat_mount_folders(folders).await
    }

    async fn create_symlink(&self, request: &Request, target: Bytes) -> Result<VirtualPath, StorageError> {
        self.inner.create_symlink(request, target).await
    }

    async fn read_link(&self, request: &Request) -> Result<Bytes, StorageError> {
        self.inner.read_link(request).await
    }

    async fn properties(&self, request: &Request) -> Result<Bytes, StorageError> {
        self.inner.properties(request).await
    }

    async fn properties_in(&self, request: &Request, names: Vec<Bytes>) -> Result<Vec<Bytes>, StorageError> {
        self.inner.properties_in(request, names).await
    }

    async fn set_properties(&self, request: &Request, value: Bytes) -> Result<(), StorageError> {
        self.inner.set_properties(request, value).await
    }

    async fn update_properties(
        &self,
        request: &Request,
        update: PropertyUpdate,
        times: Option<(UnixMillis, UnixMillis)>,
    ) -> Result<(), StorageError> {
        self.inner.update_properties(request, update, times).await
    }

    async fn has_resumable(&self, request: &Request, id: u128) -> Result<bool, StorageError> {
        self.inner.has_resumable(request, id).await
    }

    async fn remove_mark(&self, request: &Request, id: u128) -> Result<(), StorageError> {
        self.inner.remove_mark(request, id).await
    }

    async fn abort_resumable(&self, request: &Request, id: u128) -> Result<Option<VirtualPath>, StorageError> {
        self.inner.abort_resumable(request, id).await
    }
}

/// What must be right in the entries of a listing.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Detail {
    Sizes,
    Versions,
}

struct Listing {
    detail: Detail,
    inner: Box<dyn Folder>,
    backend: EncryptedBackend,
    request: Request,
}

impl Listing {
    async fn describe(&self, entry: &mut Entry) {
        let mut request = self.request.clone();
        request.mounted.path = request.mounted.path.join(&entry.name).unwrap_or_default();
        // One unreadable file must not hide the others.
        match self.backend.describe(&request, entry.attributes.clone()).await {
            Ok(attributes) => entry.attributes = attributes,
            Err(_) if self.backend.accepts_plain() => {}
            Err(_) => entry.attributes.size = plain_size(entry.attributes.size),
        }
    }

    fn needs_origin(&self, stored: &Attributes) -> bool {
        self.detail == Detail::Versions
            && self
                .backend
                .may_be_rewritten(&self.request.mounted.storage.spec, stored)
    }
}

#[dyn_async]
impl Folder for Listing {
    async fn next(&mut self, max: usize) -> Result<Vec<Entry>, StorageError> {
        let mut entries = self.inner.next(max).await?;
        let mut ambiguous = Vec::new();
        let own: HashMap<_, _> = self.backend.own_uploads(&self.request);
        let folder = self.request.mounted.rel();
        let accepts_plain = self.backend.accepts_plain();
        for entry in &mut entries {
            match convert(&entry.attributes, own.get(&join(&folder, &entry.name))) {
                Some(attributes) => entry.attributes = attributes,
                None if accepts_plain || self.needs_origin(&entry.attributes) => ambiguous.push(entry),
                None => entry.attributes.size = plain_size(entry.attributes.size),
            }
        }
        for batch in ambiguous.chunks_mut(CONCURRENT_HEADERS) {
            join_all(Vec::from_iter(batch.iter_mut().map(|entry| self.describe(entry)))).await;
        }
        Ok(entries)
    }

    fn unusable_names(&self) -> &[Bytes] {
        self.inner.unusable_names()
    }
}

/// Also fails while the node has no key for the storage.
struct Probe {
    inner: Arc<dyn ProbeTarget>,
    backend: EncryptedBackend,
}

impl ProbeTarget for Probe {
    fn check(&self) -> BoxFuture<'_, Result<(), ProbeError>> {
        Box::pin(async {
            let result = self.inner.check().await;
            self.backend
                .keys
                .check(&self.backend.storage)
                .await
                .map_err(|error| ProbeError::Unreachable(error.explain()))?;
            result
        })
    }

    fn create_marker(&self, content: String) -> BoxFuture<'_, Result<u64, ProbeError>> {
        self.inner.create_marker(content)
    }

    fn markers(
        &self,
        max_bytes: usize,
    ) -> BoxFuture<'_, Result<std::collections::BTreeMap<String, String>, ProbeError>> {
        self.inner.markers(max_bytes)
    }

    fn has_marker(&self, marker: u64) -> BoxFuture<'_, Result<bool, ProbeError>> {
        self.inner.has_marker(marker)
    }

    fn remove_marker(&self, marker: u64) -> BoxFuture<'_, Result<(), ProbeError>> {
        self.inner.remove_marker(marker)
    }

    fn conclude(&self, sharing: crate::Sharing) -> BoxFuture<'_, ()> {
        self.inner.conclude(sharing)
    }

    fn end_backoff(&self) {
        self.inner.end_backoff();
    }

    fn confirm_within(&self, age: std::time::Duration) -> bool {
        self.inner.confirm_within(age)
    }

    fn test_behaviours(&self) -> BoxFuture<'_, Result<Vec<crate::Behaviour>, ProbeError>> {
        self.inner.test_behaviours()
    }

    fn object_store(&self) -> Option<ObjectStoreReport> {
        self.inner.object_store()
    }
}
