//! Closes an upload to a folder that a transfer empties: stores its content under its ID, and commits its record.

use std::sync::Arc;

use argosy_events::tracking::Tracking;
use argosy_model::catalog::tables::file_records::{FileRecord, RecordId, Stage};
use argosy_model::path::VirtualPath;
use argosy_records::{Known, Named, NewFile, Table};
use argosy_storage::names::ContentName;
use argosy_storage::{
    AttributeChange, Attributes, Chunk, Committed, File, FileState, Location, MountedPath, OpenOptions, OpenResult,
    Precondition, PrefixHash, Published, Request, WritableFile,
};
use argosy_util::task::dyn_async;
use bytes::Bytes;
use futures_util::FutureExt;
use parking_lot::Mutex;

use crate::VfsError;
use crate::context::OpContext;
use crate::record::layer::{RecordLayer, Unpublished, place_of};
use crate::record::stored::explain;
use crate::record::table::contended;

/// An upload whose commit takes the records into account.
pub(in crate::record) struct Upload {
    layer: RecordLayer,
    request: Request,
    file: Arc<dyn WritableFile>,
    opened: OpenResult,
    is_exclusive: bool,
    precondition: Mutex<Option<Precondition>>,
}

/// What a commit has found out before it stores the content.
struct Closing {
    location: Location,
    tracking: Option<Tracking>,
    /// The sender's own file that has the name so far.
    replaced: Option<Unpublished>,
    /// Its record, or that of the sender's upload whose content has never been stored.
    replaced_record: Option<RecordId>,
    /// The sender's file that has the name for which this one is meant. `location` is then a name of its own.
    predecessor: Option<Known>,
    has_precondition: bool,
    content_name: Option<Bytes>,
}

impl Upload {
    pub async fn start(
        layer: &RecordLayer,
        request: &Request,
        options: &OpenOptions,
        file: Arc<dyn WritableFile>,
        opened: OpenResult,
    ) -> Arc<dyn WritableFile> {
        let upload = Self {
            layer: layer.clone(),
            request: request.clone(),
            file,
            opened,
            is_exclusive: options.create && options.exclusive,
            precondition: Mutex::default(),
        };

        // A bucket needs the name before the first part of a large file.
        let content_name = upload.content_name(&upload.opened.location, None);
        upload.file.store_as(content_name).await;
        Arc::new(upload)
    }

    /// Returns the client, if its upload to `location` can wait under an ID.
    fn sender(&self, location: &Location) -> Option<&OpContext> {
        let client = self.layer.client.as_deref()?;
        let records = &self.layer.vfs.records;

        let can_wait = location.path == location.mounted.path
            && !client.finishes_at_once()
            && self.layer.is_on_route(&location.mounted)
            && records.can_commit()
            && records.applied().has_room_for(client.sender_id()?, client.tenant_id())
            && !(self.layer.vfs.view)().operational.may_be_copy();
        can_wait.then_some(client)
    }

    fn content_name(&self, location: &Location, tracking: Option<&Tracking>) -> Option<Bytes> {
        let sender = self.sender(location)?;
        let id = match tracking {
            Some(tracking) => tracking.id.clone(),
            None => sender.new_record_id()?,
        };

        let name = ContentName {
            id: &id,
            sender: sender.sender_id()?,
            name: location.path.file_name()?,
        };
        let name = name.to_bytes();
        let mounted = &location.mounted;
        let fits = |folder: Option<VirtualPath>| folder.is_some_and(|folder| folder.join(&name).is_ok());
        (fits(mounted.path.parent()) && fits(place_of(mounted).path.parent())).then(|| name.into())
    }

    /// Returns whether a file that has got the name by now may be replaced.
    fn may_replace(&self, location: &Location) -> Result<bool, VfsError> {
        Ok(self.request.caller.authorize_publish(location)? && !self.is_exclusive)
    }

    /// Returns the request for the file that has the name `location`, which is not this upload.
    fn request_for(&self, location: &Location) -> Request {
        let mut request = self.request.clone();
        request.mounted = location.mounted.clone();
        request.caller.client = None;
        request
    }

    /// Decides whether the file may have its name, and tells the storage how to store it.
    async fn prepare(&self) -> Result<Closing, VfsError> {
        let location = self.file.current_location();
        let mut location = location.unwrap_or_else(|| self.opened.location.clone());
        let client = self.layer.client.as_deref();
        let tracking = client.and_then(OpContext::take_closing_tracking);
        let mut precondition = self.precondition.lock().take();
        let has_precondition = precondition.is_some();

        let mut content_name = self.content_name(&location, tracking.as_ref());
        let mut replaced = self.layer.find(&self.request_for(&location)).await?;

        let mut predecessor = None;
        if let Some(client) = client
            && client.is_next_file()
            && content_name.is_some()
            && !has_precondition
            && let Some(path) = client.own_name(&location.path)
            && let Some(earlier) = replaced.take()
        {
            predecessor = Some(earlier.known);
            location = Location::from(MountedPath {
                path,
                ..location.mounted
            });
        }

        if let Some(existing) = &replaced {
            client.inspect(|client| client.check_allowance(&existing.attributes));
            let is_accepted = precondition
                .take()
                .is_none_or(|accepts| accepts(Some(&existing.attributes)));
            if !is_accepted || !self.may_replace(&location)? {
                return Err(VfsError::Exists);
            }

            if content_name.is_none() || !self.layer.is_open_to_client(existing) {
                // A change that depends on the file is made again for the published one.
                self.layer.settle(&location.mounted).await?;
                if has_precondition {
                    return Err(VfsError::Exists);
                }
                replaced = None;
            }
        } else if !self.is_awaited(&location).await? {
            content_name = None;
        }

        let replaced_record = match &replaced {
            Some(file) => Some(file.known.id.clone()),
            None => self.abandoned_record(&location).await?,
        };
        if let Some(precondition) = precondition {
            self.file.set_precondition(precondition)?;
        }
        self.file.store_as(content_name.clone()).await;
        Ok(Closing {
            content_name,
            location,
            tracking,
            replaced,
            replaced_record,
            predecessor,
            has_precondition,
        })
    }

    /// Returns the record that the sender's earlier upload to `location` has left, if its node has failed before it stored
    /// the content.
    async fn abandoned_record(&self, location: &Location) -> Result<Option<RecordId>, VfsError> {
        let sender_id = self.layer.client.as_ref().and_then(|client| client.sender_id());
        let known = self.layer.vfs.records.unpublished_at(&place_of(&location.mounted));
        let Some(known) = known.filter(|known| sender_id.is_some_and(|sender_id| known.is_open_to(sender_id))) else {
            return Ok(None);
        };

        let storage = self.layer.vfs.stored(&known.record.place.storage)?;
        let is_abandoned = !self.is_exclusive && storage.protocol().lacks_content(&known).await?;
        Ok(is_abandoned.then_some(known.id))
    }

    /// Returns whether a transfer is going to take the file, under this name or its final one.
    async fn is_awaited(&self, location: &Location) -> Result<bool, VfsError> {
        let Some(client) = &self.layer.client else {
            return Ok(false);
        };
        let size = self.file.attributes().await?.size;
        let pending = client.pending_transfers(Some(place_of(&location.mounted)), Some(size));
        Ok(!pending.is_empty() || client.is_temporary_name(&location.path))
    }

    /// Stores the content and gives it its name: through a record, or else by publishing it.
    async fn store(&self, closing: &Closing) -> Result<Committed, VfsError> {
        let may_replace = || Ok(!closing.has_precondition && self.may_replace(&closing.location)?);
        let storage = self.layer.vfs.stored(&closing.location.mounted.storage.name);

        // An earlier file is given up only once its successor is stored.
        if closing.replaced.is_none()
            && let Ok(storage) = &storage
            && let Some(file) = self.promised_file(closing).await
        {
            let mut committed = Committed::InPlace(None);
            let store = async {
                committed = self.file.commit().await?;
                Ok(matches!(&committed, Committed::Published(stored) if stored.content_name.is_some()))
            };
            let named = storage.protocol().store_and_name(&file, store, may_replace).await;
            if let (Some(named), Committed::Published(stored)) = (named.map_err(explain)?, &mut committed) {
                closing.apply(named, stored);
            }
            return Ok(committed);
        }

        let mut committed = self.file.commit().await?;
        if let Committed::Published(stored) = &mut committed
            && let Some(content_name) = &stored.content_name
        {
            let file = self.describe(closing, content_name, &stored.attributes, stored.hash.as_ref());
            let file = file.ok_or_else(contended)?;
            let named = storage?.protocol().name(&file, may_replace).await;
            closing.apply(named.map_err(explain)?, stored);
        }
        Ok(committed)
    }

    /// Gives the upload, which is `stored` and has the name `own`, the name of `predecessor` if a transfer frees that in time.
    async fn follow(&self, predecessor: &Known, own: &Location, stored: &mut Published) {
        let Some(client) = &self.layer.client else { return };
        let records = &self.layer.vfs.records;
        let wanted = &stored.location.mounted;

        if client.free_name(predecessor, wanted).await
            && let Some(known) = records.unpublished_at(&place_of(&own.mounted))
        {
            let record = FileRecord {
                place: place_of(wanted),
                progress: client.new_progress(&stored.location, known.record.progress.size, false),
                ..FileRecord::clone(&known.record)
            };
            if records.commit(vec![known.change_to(Some(record))]).await == Ok(true) {
                return;
            }
        }

        stored.location = own.clone();
    }

    /// Describes the upload if its record can be committed while its content is being stored.
    async fn promised_file(&self, closing: &Closing) -> Option<NewFile> {
        let content_name = closing.content_name.as_ref()?;
        if closing.has_precondition || self.is_exclusive {
            return None;
        }

        let mut file = self.describe(closing, content_name, &self.file.attributes().await.ok()?, None)?;
        let hash = self.file.promise_content().await?.hash;
        file.record.sha256 = hash.as_ref().map(PrefixHash::finish);
        file.record.version = None;
        Some(file)
    }

    fn describe(
        &self,
        closing: &Closing,
        content_name: &[u8],
        attributes: &Attributes,
        hash: Option<&PrefixHash>,
    ) -> Option<NewFile> {
        let id = ContentName::parse(content_name)?.id;
        let place = place_of(&closing.location.mounted);

        let client = self.layer.client.as_deref()?;
        let mut record = client.new_record(&closing.location, attributes, Stage::Missing, closing.tracking.clone())?;
        record.sha256 = hash
            .filter(|hash| hash.length() == attributes.size)
            .map(PrefixHash::finish);

        Some(NewFile {
            id: id.to_owned(),
            content: place.path.parent()?.join(content_name).ok()?,
            record,
            started: Tracking::time_of(id)?,
            replaced: closing.replaced_record.clone(),
        })
    }
}

impl Closing {
    /// Notes in `stored` how the upload has got its name.
    fn apply(&self, named: Named, stored: &mut Published) {
        match named {
            Named::ByRecord => stored.replaced_size = self.replaced.as_ref().map(|file| file.attributes.size),
            Named::Published { replaced_size } => {
                stored.replaced_size = replaced_size;
                stored.content_name = None;
            }
        }
    }
}

#[dyn_async]
impl File for Upload {
    fn open_result(&self) -> &OpenResult {
        &self.opened
    }

    fn current_location(&self) -> Option<Location> {
        self.file.current_location()
    }

    fn state(&self) -> FileState {
        self.file.state()
    }

    async fn attributes(&self) -> Result<Attributes, VfsError> {
        self.file.attributes().await
    }

    async fn orphaned_bytes(&self) -> u64 {
        self.file.orphaned_bytes().await
    }

    async fn read_at(&self, offset: u64, length: usize) -> Result<Chunk, VfsError> {
        self.file.read_at(offset, length).await
    }

    async fn read_bulk(&self, offset: u64, length: usize) -> Result<Chunk, VfsError> {
        self.file.read_bulk(offset, length).await
    }

    async fn set_attributes(&self, change: &AttributeChange) -> Result<(), VfsError> {
        self.file.set_attributes(change).await
    }

    async fn properties(&self) -> Result<Bytes, VfsError> {
        self.file.properties().await
    }
}

#[dyn_async]
impl WritableFile for Upload {
    async fn commit(&self) -> Result<Committed, VfsError> {
        if self.file.state() != FileState::Staged || self.file.failure().is_some() {
            self.file.store_as(None).await;
            return self.file.commit().await;
        }

        let closing = match self.prepare().await {
            Ok(closing) => closing,
            Err(error) => {
                self.file.fail(&error);
                let keep = self.request.mounted.storage.spec.keep_partial_uploads;
                self.file.release(keep).await;
                return Err(error);
            }
        };

        let mut committed = self.store(&closing).boxed().await?;
        if let Some(predecessor) = &closing.predecessor
            && let Committed::Published(stored) = &mut committed
        {
            self.follow(predecessor, &closing.location, stored).boxed().await;
        }
        Ok(committed)
    }

    fn set_precondition(&self, precondition: Precondition) -> Result<(), VfsError> {
        self.precondition.lock().get_or_insert(precondition);
        Ok(())
    }

    async fn read_resumed(&self, offset: u64, length: usize) -> Result<Bytes, VfsError> {
        self.file.read_resumed(offset, length).await
    }

    async fn write_at(&self, offset: u64, data: Bytes) -> Result<(), VfsError> {
        self.file.write_at(offset, data).await
    }

    async fn copy_from(
        &self,
        source: &dyn File,
        source_offset: u64,
        offset: u64,
        length: u64,
    ) -> Result<Option<u64>, VfsError> {
        self.file.copy_from(source, source_offset, offset, length).await
    }

    async fn resume_at(&self, size: u64) -> Result<(), VfsError> {
        self.file.resume_at(size).await
    }

    async fn expect_size(&self, size: u64) -> Result<(), VfsError> {
        self.file.expect_size(size).await
    }

    async fn sync(&self) -> Result<(), VfsError> {
        self.file.sync().await
    }

    fn fail(&self, error: &VfsError) {
        self.file.fail(error);
    }

    fn failure(&self) -> Option<VfsError> {
        self.file.failure()
    }

    async fn set_properties(&self, value: Bytes) -> Result<(), VfsError> {
        self.file.set_properties(value).await
    }

    async fn seal(&self) -> Result<Option<Attributes>, VfsError> {
        self.file.seal().await
    }

    async fn release(&self, keep: bool) {
        self.file.release(keep).await;
    }
}
