//! The open files and folders of the layer.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use argosy_model::clock::UnixMillis;
use argosy_model::path::VirtualPath;
use argosy_storage::names::MOVED_FOLDER;
use argosy_storage::{
    Archiver, AttributeChange, Attributes, Chunk, Committed, Entry, File, FileState, FileVersion, FileWriter, Folder,
    Location, Loss, MountedPath, OpenResult, Precondition, PromisedContent, Resumable, WritableFile,
};
use argosy_util::task::dyn_async;
use bytes::Bytes;
use parking_lot::Mutex;

use super::gate::{Pass, Work};
use super::layer::Site;
use super::manifest::Originals;
use crate::VfsError;

/// Finds the original of the file that has one name.
#[derive(Clone)]
pub(super) struct Original {
    pub originals: Arc<Originals>,
    pub name: Bytes,
}

impl Original {
    /// Returns the attributes that the file would have without the move.
    pub fn apply(&self, stored: Attributes) -> Attributes {
        self.originals.apply(&self.name, stored)
    }

    /// Returns an archiver that gives `inner` those attributes.
    pub fn archiver(self, inner: Arc<dyn Archiver>) -> Arc<dyn Archiver> {
        Arc::new(OriginalArchiver { original: self, inner })
    }

    fn open_result(&self, stored: &OpenResult) -> OpenResult {
        let mut opened = stored.clone();
        opened.attributes = opened.attributes.map(|stored| self.apply(stored));
        opened
    }
}

struct OriginalArchiver {
    original: Original,
    inner: Arc<dyn Archiver>,
}

impl Archiver for OriginalArchiver {
    fn path_for(&self, location: &Location, file: &Attributes, loss: Loss) -> Result<Option<VirtualPath>, VfsError> {
        self.inner.path_for(location, &self.original.apply(file.clone()), loss)
    }

    fn report_full(&self, location: &Location, file: &Attributes) {
        self.inner.report_full(location, file);
    }
}

/// A folder of a storage that has been moved.
pub(super) struct Listing {
    site: Site,
    folder: VirtualPath,
    stored: Box<dyn Folder>,
}

impl Listing {
    pub fn new(site: Site, folder: VirtualPath, stored: Box<dyn Folder>) -> Self {
        Self { site, folder, stored }
    }
}

#[dyn_async]
impl Folder for Listing {
    async fn next(&mut self, max: usize) -> Result<Vec<Entry>, VfsError> {
        let mut entries = Vec::new();
        while entries.is_empty() {
            entries = self.stored.next(max).await?;
            if entries.is_empty() {
                return Ok(entries);
            }
            entries.retain(|entry| !self.folder.is_root() || entry.name != MOVED_FOLDER);
        }

        let Site { vfs, files, moved, .. } = &self.site;
        if let Some(moved) = moved
            && entries.iter().any(|entry| self.site.may_be_copy(&entry.attributes))
        {
            let originals = vfs.manifests.originals(files, moved, &self.folder).await?;
            for entry in &mut entries {
                entry.attributes = originals.apply(&entry.name, entry.attributes.clone());
            }
        }
        Ok(entries)
    }

    fn unusable_names(&self) -> &[Bytes] {
        self.stored.unusable_names()
    }
}

/// An open file of the storage `F`, and the original that it may have.
pub(super) struct Opened<F: ?Sized, X> {
    stored: Arc<F>,
    original: Option<(Original, OpenResult)>,
    extra: X,
}

/// A moved file that is open for reading.
pub(super) type Download = Opened<dyn File, ()>;
/// A file that is open for writing. The gate counts it until it is closed.
pub(super) type Upload = Opened<dyn WritableFile, Writing>;

pub(super) struct Writing {
    site: Site,
    pass: Mutex<Option<Pass>>,
}

/// Returns the file that the backend has opened, because a backend recognizes only its own.
pub(crate) fn backend_file(file: &dyn File) -> &dyn File {
    let any = file as &dyn std::any::Any;
    let download = any.downcast_ref::<Download>().map(|file| &*file.stored);
    let upload = any.downcast_ref::<Upload>().map(|file| &*file.stored as &dyn File);
    download.or(upload).unwrap_or(file)
}

impl Download {
    pub fn new(stored: Arc<dyn File>, original: Original) -> Self {
        let opened = original.open_result(stored.open_result());
        Self {
            stored,
            original: Some((original, opened)),
            extra: (),
        }
    }
}

impl Upload {
    pub fn new(site: Site, stored: Arc<dyn WritableFile>, original: Option<Original>, pass: Option<Pass>) -> Self {
        let opened = original.as_ref().map(|it| it.open_result(stored.open_result()));
        Self {
            stored,
            original: original.zip(opened),
            extra: Writing {
                site,
                pass: Mutex::new(pass),
            },
        }
    }

    /// Returns the progress of this resumable upload, whose suspension closes it.
    pub fn resumable(self: &Arc<Self>, stored: Arc<dyn Resumable>) -> Arc<dyn Resumable> {
        let upload = self.clone();
        Arc::new(Resuming { upload, stored })
    }

    fn close(&self) {
        let pass = self.extra.pass.lock().take();
        drop(pass);
    }

    async fn commit_in_turn(&self) -> Result<Committed, VfsError> {
        let site = &self.extra.site;
        let entered = site.gate.enter(&site.vfs, Work::Change).await;
        let _pass = match site.confirm(entered) {
            Ok((_, pass)) => pass,
            Err(error) => {
                self.stored.release(true).await;
                return Err(error);
            }
        };

        site.confirm(self.stored.commit().await)
    }
}

#[dyn_async]
impl<F: File + ?Sized, X: Send + Sync + 'static> File for Opened<F, X> {
    fn open_result(&self) -> &OpenResult {
        match &self.original {
            Some((_, opened)) => opened,
            None => self.stored.open_result(),
        }
    }

    async fn attributes(&self) -> Result<Attributes, VfsError> {
        let stored = self.stored.attributes().await?;
        Ok(match &self.original {
            Some((original, _)) => original.apply(stored),
            None => stored,
        })
    }

    fn current_location(&self) -> Option<Location> {
        self.stored.current_location()
    }

    fn state(&self) -> FileState {
        self.stored.state()
    }

    async fn orphaned_bytes(&self) -> u64 {
        self.stored.orphaned_bytes().await
    }

    async fn read_at(&self, offset: u64, length: usize) -> Result<Chunk, VfsError> {
        self.stored.read_at(offset, length).await
    }

    async fn read_bulk(&self, offset: u64, length: usize) -> Result<Chunk, VfsError> {
        self.stored.read_bulk(offset, length).await
    }

    fn try_read_at(&self, offset: u64, length: usize) -> Option<Chunk> {
        self.stored.try_read_at(offset, length)
    }

    async fn send_to(&self, socket: Arc<OwnedFd>, offset: u64, length: usize) -> Option<usize> {
        self.stored.send_to(socket, offset, length).await
    }

    async fn set_attributes(&self, change: &AttributeChange) -> Result<(), VfsError> {
        self.stored.set_attributes(change).await
    }

    async fn has_writer(&self) -> bool {
        self.stored.has_writer().await
    }

    async fn properties(&self) -> Result<Bytes, VfsError> {
        self.stored.properties().await
    }
}

#[dyn_async]
impl WritableFile for Upload {
    async fn commit(&self) -> Result<Committed, VfsError> {
        let committed = self.commit_in_turn().await;
        self.close();
        committed
    }

    async fn release(&self, keep: bool) {
        self.stored.release(keep).await;
        self.close();
    }

    fn set_precondition(&self, accepts: Precondition) -> Result<(), VfsError> {
        let Some((original, _)) = &self.original else {
            return self.stored.set_precondition(accepts);
        };

        let original = original.clone();
        self.stored.set_precondition(Box::new(move |stored| {
            accepts(stored.map(|stored| original.apply(stored.clone())).as_ref())
        }))
    }

    async fn read_resumed(&self, offset: u64, length: usize) -> Result<Bytes, VfsError> {
        self.stored.read_resumed(offset, length).await
    }

    async fn write_at(&self, offset: u64, data: Bytes) -> Result<(), VfsError> {
        self.stored.write_at(offset, data).await
    }

    async fn copy_from(
        &self,
        source: &dyn File,
        source_offset: u64,
        offset: u64,
        length: u64,
    ) -> Result<Option<u64>, VfsError> {
        let source = backend_file(source);
        let [from, to] =
            [source.open_result(), self.open_result()].map(|it| it.location.mounted.storage.spec.location());
        if from != to {
            return Ok(None);
        }
        self.stored.copy_from(source, source_offset, offset, length).await
    }

    async fn resume_at(&self, size: u64) -> Result<(), VfsError> {
        self.stored.resume_at(size).await
    }

    async fn expect_size(&self, size: u64) -> Result<(), VfsError> {
        self.stored.expect_size(size).await
    }

    async fn sync(&self) -> Result<(), VfsError> {
        self.extra.site.confirm(self.stored.sync().await)
    }

    fn fail(&self, error: &VfsError) {
        self.stored.fail(error);
    }

    fn failure(&self) -> Option<VfsError> {
        self.stored.failure()
    }

    async fn set_properties(&self, value: Bytes) -> Result<(), VfsError> {
        self.stored.set_properties(value).await
    }

    async fn store_as(&self, content_name: Option<Bytes>) {
        self.stored.store_as(content_name).await;
    }

    async fn promise_content(&self) -> Option<PromisedContent> {
        self.stored.promise_content().await
    }

    async fn seal(&self) -> Result<Option<Attributes>, VfsError> {
        self.stored.seal().await
    }
}

struct Resuming {
    upload: Arc<Upload>,
    stored: Arc<dyn Resumable>,
}

#[dyn_async]
impl Resumable for Resuming {
    async fn update_resumable(&self, length: Option<u64>, unchecked_from: Option<u64>) -> Result<(), VfsError> {
        self.stored.update_resumable(length, unchecked_from).await
    }

    async fn suspend(&self) -> Result<(u64, UnixMillis), VfsError> {
        let suspended = self.stored.suspend().await;
        self.upload.close();
        suspended
    }
}

/// A temporary object that a transfer writes. The gate counts it until it is finished.
pub(super) struct Temporary {
    site: Site,
    stored: Box<dyn FileWriter>,
    _pass: Option<Pass>,
}

impl Temporary {
    pub fn new(site: Site, stored: Box<dyn FileWriter>, pass: Option<Pass>) -> Self {
        Self {
            site,
            stored,
            _pass: pass,
        }
    }
}

#[dyn_async]
impl FileWriter for Temporary {
    async fn copy_from(&mut self, source: &MountedPath, version: FileVersion) -> Result<bool, VfsError> {
        let version = self.site.stored_version(source, version).await?;
        self.stored.copy_from(source, version).await
    }

    fn resumed_size(&self) -> u64 {
        self.stored.resumed_size()
    }

    async fn write(&mut self, data: Bytes) -> Result<(), VfsError> {
        self.stored.write(data).await
    }

    fn announce(&mut self, key: &str, size: u64) {
        self.stored.announce(key, size);
    }

    fn set_modified(&mut self, time: UnixMillis) {
        self.stored.set_modified(time);
    }

    async fn finish(self: Box<Self>, verify: bool) -> Result<(), VfsError> {
        let Self { stored, _pass, .. } = *self;
        stored.finish(verify).await
    }

    async fn abort(self: Box<Self>) -> bool {
        self.stored.abort().await
    }
}
