//! The operations of [`Backend`] on an object store.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use argosy_model::catalog::{Object, Operation, Storage};
use argosy_model::path::VirtualPath;
use argosy_util::task::dyn_async;
use futures_util::FutureExt;

use super::ObjectContext;
use super::cache::{Found, Lookup};
use super::client::{Client, ObjectError, folder_prefix};
use super::connect::Connector;
use super::download::{Download, Reader, accept_attributes};
use super::limits::{MIN_READ_BYTES, TIME_RESOLUTION};
use super::listing::Listing;
use super::probe::remove_abandoned_markers;
use super::rename::exists;
use super::tree::Node;
use super::upload::{KeyChange, Uploads};
use crate::{
    AttributeChange, Attributes, Backend, Capabilities, CleanupStats, Environment, File, FileType, Folder,
    FolderDigest, Location, LockedUpload, MountedPath, NewName, NewUpload, OpenOptions, OpenResult, ProbeTarget,
    Request, StorageError, UploadState, WritableFile,
};

/// A bucket of S3 or GCS, or a container of Azure Blob Storage.
pub struct ObjectBackend {
    connector: Arc<Connector>,
    pub(super) environment: Environment,
    read_only: bool,
    uploads: OnceLock<Arc<Uploads>>,
}

impl ObjectBackend {
    /// Creates the backend of `storage`. Sends no request.
    pub fn new(storage: &Arc<Object<Storage>>, environment: Environment, context: ObjectContext) -> Self {
        Self {
            connector: Arc::new(Connector::new(storage.clone(), context)),
            environment,
            read_only: storage.spec.read_only,
            uploads: OnceLock::new(),
        }
    }

    pub(super) async fn client(&self) -> Result<&Arc<Client>, ObjectError> {
        self.connector.client().await
    }

    async fn uploads(&self) -> Result<&Arc<Uploads>, ObjectError> {
        let client = self.client().await?;
        Ok(self
            .uploads
            .get_or_init(|| Uploads::new(client.clone(), self.environment.clone())))
    }

    /// Returns the owner's interrupted upload at a path where nothing is published.
    async fn partial(&self, request: &Request) -> Result<Attributes, StorageError> {
        // A job keeps none.
        if request.caller.client.is_none() && !request.mounted.storage.spec.keep_partial_uploads {
            return Err(StorageError::NotFound);
        }

        let partial = self.uploads().await?.partial_attributes(request).await?;
        partial.ok_or(StorageError::NotFound)
    }

    async fn existing(&self, mounted: &MountedPath) -> Result<Node, StorageError> {
        self.client()
            .await?
            .lookup(mounted)
            .await?
            .ok_or(StorageError::NotFound)
    }

    async fn open_reader(&self, request: &Request) -> Result<Reader, StorageError> {
        let client = self.client().await?;
        let buffers = &self.environment.buffers;
        if !request.mounted.path_in_mount().is_empty()
            && let Some(reader) =
                Reader::open(client, &request.caller, &client.key_of(&request.mounted)?, buffers).await?
        {
            return Ok(reader);
        }
        match client.lookup(&request.mounted).await? {
            Some(Node::File(object)) => Ok(Reader::new(client.clone(), object, buffers.clone())),
            Some(Node::Folder(_)) => Err(StorageError::IsFolder),
            // A stat finds an interrupted upload, so it is unreadable rather than missing.
            None => self
                .partial(request)
                .await
                .and(Err(StorageError::Denied(Operation::Read))),
        }
    }

    async fn open_download(&self, request: &Request, options: &OpenOptions) -> Result<Arc<dyn File>, StorageError> {
        let reader = self.open_reader(request).await?;
        let location = Location::from(request.mounted.clone());
        let granted = request.caller.authorize_open(&location, options, true)?;
        Ok(Arc::new(Download {
            info: OpenResult::new(location, granted, Some(reader.object().attributes())),
            caller: request.caller.clone(),
            reader,
        }))
    }

    /// Fails if the folder `key` contains anything but its marker.
    async fn check_empty(&self, key: &str) -> Result<(), StorageError> {
        let keys = self.client().await?.first_keys(key, 2).await?;
        let marker = folder_prefix(key);
        if keys.iter().all(|key| *key == marker) {
            Ok(())
        } else {
            Err(StorageError::NotEmpty)
        }
    }
}

#[dyn_async]
impl Backend for ObjectBackend {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            changes_without_quorum: self.uploads.get().is_some_and(|uploads| uploads.needs_no_claims()),
            ..Capabilities::default()
        }
    }

    async fn stat(&self, request: &Request, follow: bool) -> Result<Attributes, StorageError> {
        if let Some(attributes) = self.uploads().await?.own_attributes(request) {
            return Ok(attributes);
        }

        let client = self.client().await?;
        let caller = &request.caller;
        let now = self.environment.clock.now();
        let key = client.key_of(&request.mounted)?;

        if request.mounted.path_in_mount().is_empty() {
            return Ok(Attributes::folder(now));
        }

        self.uploads().await?.wait_for_closing(caller, &key).await;
        // OpenSSH follows its `lstat` with a `stat` or a removal. A client that repeats a call always gets a new result.
        if let Some(Lookup::File(object)) = client.cache.take_lookup(caller, &key)
            && follow
        {
            return Ok(object.attributes());
        }

        let (node, partial) = if follow && client.cache.expects(caller, Found::Nothing) {
            tokio::join!(client.lookup_target(&request.mounted), self.partial(request))
        } else if let Some(object) = client.head(&key).await? {
            (client.classify(&key, Some(object)).await, Err(StorageError::NotFound))
        } else {
            tokio::join!(client.classify(&key, None), self.partial(request))
        };

        let found = match &node {
            Ok(None) => Found::Nothing,
            Ok(Some(Node::File(object))) if object.size <= MIN_READ_BYTES => Found::SmallFile,
            _ => Found::Other,
        };
        client.cache.put_found(caller, found);

        let Some(node) = node? else {
            client.cache.put_lookup(caller, &key, Lookup::Missing);
            return partial;
        };

        if let Node::File(object) = &node
            && !follow
        {
            client.cache.put_lookup(caller, &key, Lookup::File(object.clone()));
        }
        Ok(node.attributes(now))
    }

    async fn stat_target(&self, request: &Request) -> Result<Attributes, StorageError> {
        let uploads = self.uploads().await?;
        if let Some(attributes) = uploads.own_attributes(request) {
            return Ok(attributes);
        }

        let client = self.client().await?;
        let key = client.key_of(&request.mounted)?;
        uploads.wait_for_closing(&request.caller, &key).await;

        let (node, partial) = tokio::join!(client.lookup_target(&request.mounted), self.partial(request));
        node?.map_or(partial, |node| Ok(node.attributes(self.environment.clock.now())))
    }

    async fn list(&self, request: &Request) -> Result<Box<dyn Folder>, StorageError> {
        request.authorize(Operation::List)?;
        let client = self.client().await?;
        let now = self.environment.clock.now();
        let key = client.key_of(&request.mounted)?;
        let uploads = self.uploads().await?;
        let partial = if request.mounted.storage.spec.list_partial_uploads {
            uploads.partial_entries(request).await?
        } else {
            Vec::new()
        };
        let (listing, has_keys) =
            Listing::open(client.clone(), &key, now, uploads.own_entries(request)?, partial).await?;
        if !has_keys && let Node::File(_) = self.existing(&request.mounted).await? {
            return Err(StorageError::NotFolder);
        }
        Ok(Box::new(listing))
    }

    async fn digest_folders(&self, requests: Vec<Request>) -> Result<Vec<Option<FolderDigest>>, StorageError> {
        let client = self.client().await?;
        let mut keys = Vec::new();
        for request in &requests {
            request.authorize(Operation::List)?;
            keys.push(client.key_of(&request.mounted)?);
        }
        Ok(client.digest_folders(&keys).await?)
    }

    async fn open_for_reading(&self, request: &Request) -> Result<Arc<dyn File>, StorageError> {
        let options = &OpenOptions::reading();
        match self.uploads().await?.open_own(request, options)? {
            Some(file) => Ok(file),
            None => self.open_download(request, options).await,
        }
    }

    async fn open_for_writing(
        &self,
        request: &Request,
        options: &OpenOptions,
    ) -> Result<Arc<dyn WritableFile>, StorageError> {
        let uploads = self.uploads().await?;
        self.client().await?.check_reserve(0).await?;
        uploads.open(request, options).await
    }

    async fn set_attributes(
        &self,
        request: &Request,
        change: &AttributeChange,
        _follow: bool,
    ) -> Result<(), StorageError> {
        if self.uploads().await?.set_own_attributes(request, change).await? {
            return Ok(());
        }
        let size = match self.existing(&request.mounted).await? {
            Node::File(object) => object.size,
            Node::Folder(_) => 0,
        };
        accept_attributes(&request.caller, &request.mounted.clone().into(), size, change)
    }

    async fn create_folder(&self, request: &Request, _mode: Option<u32>) -> Result<(), StorageError> {
        request.authorize(Operation::MakeFolder)?;
        let client = self.client().await?;
        let mounted = &request.mounted;
        let (node, parent) = tokio::join!(client.lookup_target(mounted), client.check_parent(mounted));
        if node?.is_some() {
            return Err(StorageError::Exists);
        }
        parent?;
        client.check_reserve(0).await?;
        client.create_marker(&client.key_of(mounted)?).await.map_err(exists)
    }

    async fn remove_folder(&self, request: &Request) -> Result<(), StorageError> {
        request.authorize(Operation::RemoveFolder)?;
        let client = self.client().await?;
        let key = client.key_of(&request.mounted)?;
        let Node::Folder(namesake) = self.existing(&request.mounted).await? else {
            return Err(StorageError::NotFolder);
        };
        self.check_empty(&key).await?;
        self.uploads()
            .await?
            .remove_interrupted(&request.caller, &key, KeyChange::FolderRemoved)
            .await;
        client.keep_parent(&key).await?;
        if let Some(object) = namesake {
            client.delete_if_unchanged(&object).await?;
        }
        let deleted = client.delete(&folder_prefix(&key)).await;
        client.coordinator.announce_folder_removal().await;
        Ok(deleted?)
    }

    async fn remove(&self, request: &Request) -> Result<Option<u64>, StorageError> {
        request.authorize(Operation::Delete)?;
        let client = self.client().await?;
        let uploads = self.uploads().await?;
        let had_upload = uploads.remove_own(request).await;
        let node = match client
            .cache
            .take_lookup(&request.caller, &client.key_of(&request.mounted)?)
        {
            Some(Lookup::File(object)) => Some(Node::File(object)),
            _ => client.lookup(&request.mounted).await?,
        };
        let object = match node {
            Some(Node::File(object)) => object,
            Some(Node::Folder(_)) => return Err(StorageError::IsFolder),
            None if had_upload || uploads.remove_partial(request).await? => return Ok(None),
            None => return Err(StorageError::NotFound),
        };
        client.keep_parent(&object.key).await?;
        let location = request.mounted.clone().into();
        let deleted = client.keep_and_delete(&request.caller, &location, object);
        deleted.boxed().await.map(Some)
    }

    async fn remove_upload(&self, request: &Request) -> Result<(), StorageError> {
        request.authorize(Operation::Write)?;
        let uploads = self.uploads().await?;
        let is_removed = uploads.remove_own(request).await || uploads.remove_partial(request).await?;
        is_removed.then_some(()).ok_or(StorageError::NotFound)
    }

    async fn rename(&self, request: &Request, to: &MountedPath, overwrite: bool) -> Result<NewName, StorageError> {
        let client = self.client().await?;
        let from = &request.mounted;
        let caller = &request.caller;
        if from.storage.spec.location() != to.storage.spec.location() {
            return Err(StorageError::CrossesStorages);
        }
        let from_key = client.key_of(from)?;
        let to_key = client.key_of(to)?;
        let uploads = self.uploads().await?;
        uploads.check_closed(request).await?;

        // Most sources are files, whose claims take longer than the lookups.
        let location = Location::from(to.clone());
        let claim = async {
            caller.authorize_rename(FileType::File, &from.clone().into(), &location)?;
            Ok::<_, StorageError>(client.claim_rename(&from_key, &to_key).boxed().await?)
        };
        let (found, parent, claims) = tokio::join!(client.lookup_pair(from, to), client.check_parent(to), claim);

        let (source, target) = found?;
        let source = source.ok_or(StorageError::NotFound)?;
        let attributes = source.attributes(self.environment.clock.now());
        caller.authorize_rename(attributes.file_type, &from.clone().into(), &location)?;
        parent?;
        let target = target.map(|target| target.attributes(attributes.modified));
        let renamed = request.authorize_rename_target(attributes, location, target.as_ref(), overwrite)?;
        match source {
            _ if renamed.attributes.is_none() => {}
            Node::File(object) => {
                // A rename in the other direction may be about to delete the target. Only its time would tell the copy from it.
                if target.is_some_and(|target| target.version_tag == object.version_tag()) {
                    tokio::time::sleep(TIME_RESOLUTION).await;
                }
                // A target may have appeared since the lookup.
                let may_replace = overwrite && caller.authorize(Operation::Overwrite, &renamed.location).is_ok();
                if may_replace && renamed.replaced_size.is_some() {
                    client.keep_current(caller, to).boxed().await?;
                }
                client.rename_file(&object, &to_key, may_replace, claims?).await?;
                uploads.remove_interrupted(caller, &to_key, KeyChange::Renamed).await;
            }
            Node::Folder(namesake) => {
                drop(claims);
                if target.is_some() {
                    self.check_empty(&to_key).await?;
                }
                let moved = client.rename_folder(&from_key, &to_key, target.is_some()).await;
                client.coordinator.announce_folder_removal().await;
                moved?;
                if let Some(object) = namesake {
                    client.delete_if_unchanged(&object).await?;
                }
            }
        }
        Ok(renamed)
    }

    async fn check_conditions_available(&self) -> Result<(), StorageError> {
        Ok(self.client().await?.check_conditions_available().await?)
    }

    async fn room(&self, _request: &Request) -> Option<crate::Room> {
        self.client().await.ok()?.room().await
    }

    fn probe(&self) -> Arc<dyn ProbeTarget> {
        self.connector.clone()
    }

    async fn clean_expired(&self, _members: &[u64], age: Duration) -> Result<CleanupStats, StorageError> {
        if self.read_only {
            return Ok(CleanupStats::default());
        }
        remove_abandoned_markers(self.client().await?, self.environment.clock.now()).await?;
        self.uploads().await?.clean_expired(age).await
    }

    async fn trim_partials(&self, request: &Request, max_bytes: u64) -> Result<(), StorageError> {
        self.uploads().await?.trim(&request.caller, max_bytes).await
    }

    async fn create_resumable(&self, request: &Request, id: u128, new: &NewUpload) -> Result<(), StorageError> {
        self.client().await?.check_reserve(0).await?;
        self.uploads().await?.create_resumable(request, id, new).await
    }

    async fn has_resumable(&self, request: &Request, id: u128) -> Result<bool, StorageError> {
        self.uploads().await?.has_resumable(request, id).await
    }

    async fn resumable_state(&self, request: &Request, id: u128) -> Result<Option<UploadState>, StorageError> {
        self.uploads().await?.resumable_state(request, id).await
    }

    async fn lock_resumable(&self, request: &Request, id: u128) -> Result<Option<LockedUpload>, StorageError> {
        self.uploads().await?.lock_resumable(request, id).await
    }

    async fn remove_mark(&self, request: &Request, id: u128) -> Result<(), StorageError> {
        self.uploads().await?.remove_mark(request, id).await
    }

    async fn abort_resumable(&self, request: &Request, id: u128) -> Result<Option<VirtualPath>, StorageError> {
        self.uploads().await?.abort_resumable(request, id).await
    }
}
