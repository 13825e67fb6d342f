//! A [`Backend`] that leads each operation through the gate, and shows moved files with their original versions.
//!
//! A client's operation that began before the switch continues at the new location. A job's fails as in an outage, because
//! what it has found out so far is about the old location. It then starts again with the new settings.

use std::borrow::Cow;
use std::sync::{Arc, Weak};
use std::time::Duration;

use argosy_model::catalog::tables::storage_moves::MovedFiles;
use argosy_model::catalog::{Object, Storage};
use argosy_model::clock::UnixMillis;
use argosy_model::health::Unavailability;
use argosy_model::path::VirtualPath;
use argosy_storage::{
    AttributeChange, Attributes, Backend, ByteStream, Capabilities, CleanupStats, File, FileType, FileVersion,
    FileWriter, Folder, FolderDigest, FsStats, LockedUpload, MountedPath, Move, NameLock, NewName, NewUpload,
    OpenOptions, ProbeTarget, PropertyUpdate, Request, Room, TemporaryState, TransferBackend, UploadState,
    WritableFile,
};
use argosy_util::error::Message;
use argosy_util::task::dyn_async;
use bytes::Bytes;

use super::file::{Download, Listing, Original, Temporary, Upload};
use super::files::Files;
use super::gate::{Gate, Pass, Work};
use crate::system::OWNER as JOB_OWNER;
use crate::{Inner, VfsError};

/// One version of a storage on this node.
pub(crate) struct MoveLayer {
    vfs: Weak<Inner>,
    gate: Arc<Gate>,
    files: Files,
}

/// A storage as one operation sees it.
#[derive(Clone)]
pub(super) struct Site {
    pub vfs: Arc<Inner>,
    pub gate: Arc<Gate>,
    pub files: Files,
    pub moved: Option<Arc<MovedFiles>>,
}

/// An operation that has passed the gate.
struct Call<'a> {
    site: Site,
    request: Cow<'a, Request>,
    pass: Option<Pass>,
}

impl MoveLayer {
    pub fn new(vfs: &Inner, storage: &Arc<Object<Storage>>, backend: Arc<dyn Backend>) -> Self {
        Self {
            vfs: vfs.this.clone(),
            gate: vfs.gates.of(storage),
            files: Files {
                backend,
                storage: storage.clone(),
            },
        }
    }

    async fn enter<'a>(&self, request: &'a Request, work: Work) -> Result<Call<'a>, VfsError> {
        let vfs = self.vfs.upgrade();
        let vfs = vfs.ok_or_else(|| VfsError::Busy("the node is stopping".into()))?;
        let (view, pass) = self.gate.enter(&vfs, work).await?;

        let moves = &view.operational.storage_moves;
        let name = &self.files.storage.name;
        let mut files = self.files.clone();
        let mut request = Cow::Borrowed(request);

        if moves.has_moved_since(name, files.storage.revision) {
            if *request.caller.owner == *JOB_OWNER {
                let reason = Message::hinted("the storage has just been moved", "try again");
                return Err(VfsError::Busy(reason));
            }
            files.storage = view.storages.get(name).ok_or(VfsError::NotFound)?.clone();
            files.backend = vfs.bare_backend(&files.storage);
        }
        if moves.has_moved_since(name, request.mounted.storage.revision) {
            request.to_mut().mounted.storage = files.storage.clone();
        }

        let site = Site {
            vfs,
            gate: self.gate.clone(),
            files,
            moved: moves.moved(name).cloned(),
        };
        Ok(Call { site, request, pass })
    }

    fn stored(&self) -> &dyn Backend {
        &*self.files.backend
    }
}

impl Site {
    /// Returns the means to find the original of the file at `mounted`, if it can have one.
    pub async fn original(&self, mounted: &MountedPath) -> Result<Option<Original>, VfsError> {
        let Some(moved) = &self.moved else { return Ok(None) };
        let Some(path) = mounted.storage_path(&mounted.path) else {
            return Ok(None);
        };
        let Some((folder, name)) = path.parent().zip(path.file_name()) else {
            return Ok(None);
        };

        let originals = self.vfs.manifests.originals(&self.files, moved, &folder).await?;
        let name = Bytes::copy_from_slice(name);
        Ok(originals.may_have(&name).then_some(Original { originals, name }))
    }

    /// Returns whether a move can have written the entry.
    pub fn may_be_copy(&self, stored: &Attributes) -> bool {
        let until = self.moved.as_ref().map(|moved| moved.copied_until);
        stored.file_type == FileType::File && until.is_some_and(|until| stored.modified <= until)
    }

    /// Like [`original`](Self::original), for a file that has been found with the attributes `stored`.
    async fn original_of(
        &self,
        mounted: &MountedPath,
        stored: Option<&Attributes>,
    ) -> Result<Option<Original>, VfsError> {
        if stored.is_some_and(|stored| self.may_be_copy(stored)) {
            self.original(mounted).await
        } else {
            Ok(None)
        }
    }

    /// Converts a version that a caller knows to that of the stored file.
    pub async fn stored_version(&self, mounted: &MountedPath, version: FileVersion) -> Result<FileVersion, VfsError> {
        let Some(original) = self.original(mounted).await? else {
            return Ok(version);
        };

        let path = mounted.storage_path(&mounted.path).unwrap_or_default();
        let stored = self.files.backend.stat(&self.files.request(&path), false).await?;
        let is_meant = FileVersion::of(&original.apply(stored.clone())) == version;
        Ok(if is_meant { FileVersion::of(&stored) } else { version })
    }

    /// Passes on the result of a change, unless that may have missed the switch.
    pub fn confirm<T>(&self, result: Result<T, VfsError>) -> Result<T, VfsError> {
        let value = result?;
        self.gate.confirm(&self.vfs, &self.files.storage)?;
        Ok(value)
    }
}

impl Call<'_> {
    fn backend(&self) -> &dyn Backend {
        &*self.site.files.backend
    }

    /// Returns a second path of the operation, at the same location as the first.
    fn beside(&self, other: &MountedPath) -> MountedPath {
        let mut other = other.clone();
        if let Cow::Owned(request) = &self.request {
            other.storage = request.mounted.storage.clone();
        }
        other
    }

    async fn describe(&self, stored: Attributes) -> Result<Attributes, VfsError> {
        let original = self.site.original_of(&self.request.mounted, Some(&stored)).await?;
        Ok(match original {
            Some(original) => original.apply(stored),
            None => stored,
        })
    }

    async fn stored_version(&self, version: Option<FileVersion>) -> Result<Option<FileVersion>, VfsError> {
        match version {
            Some(version) => Ok(Some(self.site.stored_version(&self.request.mounted, version).await?)),
            None => Ok(None),
        }
    }

    /// Returns the request with an archiver that sees the file as its caller does.
    async fn deletion(&self) -> Result<Cow<'_, Request>, VfsError> {
        let mut request = Cow::Borrowed(&*self.request);
        if let Some(archiver) = &self.request.caller.archiver
            && let Some(original) = self.site.original(&request.mounted).await?
        {
            request.to_mut().caller.archiver = Some(original.archiver(archiver.clone()));
        }
        Ok(request)
    }

    /// Counts what the operation has opened for writing as an upload.
    fn upload_pass(&mut self) -> Option<Pass> {
        let mounted = &self.request.mounted;
        let path = mounted.storage_path(&mounted.path).unwrap_or_default();
        Some(self.pass.take()?.into_upload(path))
    }

    async fn upload(mut self, file: Arc<dyn WritableFile>) -> Result<Arc<Upload>, VfsError> {
        let opened = file.open_result();
        let original = match opened.existing_size {
            Some(_) => self.site.original(&self.request.mounted).await,
            None => Ok(None),
        };

        match original {
            Ok(original) => {
                let pass = self.upload_pass();
                Ok(Arc::new(Upload::new(self.site, file, original, pass)))
            }
            Err(error) => {
                file.release(opened.is_resumed).await;
                Err(error)
            }
        }
    }
}

#[dyn_async]
impl Backend for MoveLayer {
    async fn stat(&self, request: &Request, follow: bool) -> Result<Attributes, VfsError> {
        let call = self.enter(request, Work::Read).await?;
        call.describe(call.backend().stat(&call.request, follow).await?).await
    }

    async fn stat_target(&self, request: &Request) -> Result<Attributes, VfsError> {
        let call = self.enter(request, Work::Read).await?;
        call.describe(call.backend().stat_target(&call.request).await?).await
    }

    async fn list(&self, request: &Request) -> Result<Box<dyn Folder>, VfsError> {
        let call = self.enter(request, Work::Read).await?;
        let stored = call.backend().list(&call.request).await?;
        if call.site.moved.is_none() {
            return Ok(stored);
        }

        let mounted = &call.request.mounted;
        let folder = mounted.storage_path(&mounted.path).unwrap_or_default();
        Ok(Box::new(Listing::new(call.site, folder, stored)))
    }

    async fn open_for_reading(&self, request: &Request) -> Result<Arc<dyn File>, VfsError> {
        let call = self.enter(request, Work::Read).await?;
        let file = call.backend().open_for_reading(&call.request).await?;

        let stored = file.open_result().attributes.as_ref();
        Ok(match call.site.original_of(&call.request.mounted, stored).await? {
            Some(original) => Arc::new(Download::new(file, original)),
            None => file,
        })
    }

    async fn open_for_writing(
        &self,
        request: &Request,
        options: &OpenOptions,
    ) -> Result<Arc<dyn WritableFile>, VfsError> {
        let call = self.enter(request, Work::Upload).await?;
        let file = call.backend().open_for_writing(&call.request, options).await?;
        Ok(call.upload(file).await?)
    }

    async fn lock_resumable(&self, request: &Request, id: u128) -> Result<Option<LockedUpload>, VfsError> {
        // An upload that has begun may end in a pause.
        let call = self.enter(request, Work::Change).await?;
        let Some(locked) = call.backend().lock_resumable(&call.request, id).await? else {
            return Ok(None);
        };

        let upload = call.upload(locked.file).await?;
        Ok(Some(LockedUpload {
            resumable: upload.resumable(locked.resumable),
            file: upload,
            state: locked.state,
        }))
    }

    async fn create_resumable(&self, request: &Request, id: u128, new: &NewUpload) -> Result<(), VfsError> {
        let mut call = self.enter(request, Work::Upload).await?;
        let _pass = call.upload_pass();
        call.backend().create_resumable(&call.request, id, new).await
    }

    async fn set_attributes(&self, request: &Request, change: &AttributeChange, follow: bool) -> Result<(), VfsError> {
        let call = self.enter(request, Work::Change).await?;
        let result = call.backend().set_attributes(&call.request, change, follow).await;
        call.site.confirm(result)
    }

    async fn create_folder(&self, request: &Request, mode: Option<u32>) -> Result<(), VfsError> {
        let call = self.enter(request, Work::Change).await?;
        let result = call.backend().create_folder(&call.request, mode).await;
        call.site.confirm(result)
    }

    async fn remove_folder(&self, request: &Request) -> Result<(), VfsError> {
        let call = self.enter(request, Work::Change).await?;
        let result = call.backend().remove_folder(&call.request).await;
        call.site.confirm(result)
    }

    async fn remove(&self, request: &Request) -> Result<Option<u64>, VfsError> {
        let call = self.enter(request, Work::Change).await?;
        let result = call.backend().remove(&*call.deletion().await?).await;
        call.site.confirm(result)
    }

    async fn remove_upload(&self, request: &Request) -> Result<(), VfsError> {
        let call = self.enter(request, Work::Change).await?;
        call.backend().remove_upload(&call.request).await
    }

    async fn rename(&self, request: &Request, to: &MountedPath, overwrite: bool) -> Result<NewName, VfsError> {
        let call = self.enter(request, Work::Change).await?;
        // A file system keeps the identity of a file, so its new name shows the original too.
        let original = if call.site.files.storage.spec.capabilities().file_ids {
            call.site.original(&call.request.mounted).await?
        } else {
            None
        };

        let result = call.backend().rename(&call.request, &call.beside(to), overwrite).await;
        let mut renamed = call.site.confirm(result)?;
        if let Some(original) = original {
            renamed.attributes = renamed.attributes.map(|stored| original.apply(stored));
        }
        Ok(renamed)
    }

    async fn create_symlink(&self, request: &Request, target: Bytes) -> Result<VirtualPath, VfsError> {
        let call = self.enter(request, Work::Change).await?;
        let result = call.backend().create_symlink(&call.request, target).await;
        call.site.confirm(result)
    }

    async fn create_hard_link(&self, request: &Request, link: &MountedPath) -> Result<NewName, VfsError> {
        let call = self.enter(request, Work::Change).await?;
        let result = call.backend().create_hard_link(&call.request, &call.beside(link)).await;
        call.site.confirm(result)
    }

    async fn set_properties(&self, request: &Request, value: Bytes) -> Result<(), VfsError> {
        let call = self.enter(request, Work::Change).await?;
        let result = call.backend().set_properties(&call.request, value).await;
        call.site.confirm(result)
    }

    async fn update_properties(
        &self,
        request: &Request,
        update: PropertyUpdate,
        times: Option<(UnixMillis, UnixMillis)>,
    ) -> Result<(), VfsError> {
        let call = self.enter(request, Work::Change).await?;
        let result = call.backend().update_properties(&call.request, update, times).await;
        call.site.confirm(result)
    }

    async fn read_link(&self, request: &Request) -> Result<Bytes, VfsError> {
        let call = self.enter(request, Work::Read).await?;
        call.backend().read_link(&call.request).await
    }

    async fn resolve(&self, request: &Request) -> Result<VirtualPath, VfsError> {
        let call = self.enter(request, Work::Read).await?;
        call.backend().resolve(&call.request).await
    }

    async fn properties(&self, request: &Request) -> Result<Bytes, VfsError> {
        let call = self.enter(request, Work::Read).await?;
        call.backend().properties(&call.request).await
    }

    async fn properties_in(&self, request: &Request, names: Vec<Bytes>) -> Result<Vec<Bytes>, VfsError> {
        let call = self.enter(request, Work::Read).await?;
        call.backend().properties_in(&call.request, names).await
    }

    // The rest concerns the staging folder or the storage as a whole, which a move does not copy.

    fn capabilities(&self) -> Capabilities {
        self.stored().capabilities()
    }

    fn probe(&self) -> Arc<dyn ProbeTarget> {
        self.stored().probe()
    }

    fn is_impaired(&self) -> bool {
        self.stored().is_impaired()
    }

    async fn clean_leftovers(&self) -> Result<CleanupStats, VfsError> {
        self.stored().clean_leftovers().await
    }

    async fn clean_expired(&self, members: &[u64], age: Duration) -> Result<CleanupStats, VfsError> {
        self.stored().clean_expired(members, age).await
    }

    async fn trim_partials(&self, request: &Request, max_bytes: u64) -> Result<(), VfsError> {
        self.stored().trim_partials(request, max_bytes).await
    }

    async fn lock_name(&self, name: &[u8]) -> Result<NameLock, VfsError> {
        self.stored().lock_name(name).await
    }

    async fn check_conditions_available(&self) -> Result<(), VfsError> {
        self.stored().check_conditions_available().await
    }

    async fn space(&self, request: &Request) -> Result<FsStats, VfsError> {
        self.stored().space(request).await
    }

    async fn room(&self, request: &Request) -> Option<Room> {
        self.stored().room(request).await
    }

    async fn stat_mount_folders(&self, folders: Vec<VirtualPath>) -> Vec<Option<Attributes>> {
        self.stored().stat_mount_folders(folders).await
    }

    async fn digest_folders(&self, requests: Vec<Request>) -> Result<Vec<Option<FolderDigest>>, VfsError> {
        self.stored().digest_folders(requests).await
    }

    async fn has_resumable(&self, request: &Request, id: u128) -> Result<bool, VfsError> {
        self.stored().has_resumable(request, id).await
    }

    async fn resumable_state(&self, request: &Request, id: u128) -> Result<Option<UploadState>, VfsError> {
        self.stored().resumable_state(request, id).await
    }

    async fn abort_resumable(&self, request: &Request, id: u128) -> Result<Option<VirtualPath>, VfsError> {
        self.stored().abort_resumable(request, id).await
    }

    async fn remove_mark(&self, request: &Request, id: u128) -> Result<(), VfsError> {
        self.stored().remove_mark(request, id).await
    }
}

#[dyn_async]
impl TransferBackend for MoveLayer {
    async fn check_available(&self) -> Result<(), Unavailability> {
        self.stored().check_available().await
    }

    fn end_backoff(&self) {
        self.stored().end_backoff();
    }

    async fn read_file(&self, request: &Request, offset: u64) -> Result<ByteStream, VfsError> {
        let call = self.enter(request, Work::Read).await?;
        call.backend().read_file(&call.request, offset).await
    }

    async fn move_file(&self, request: &Request, to: &MountedPath, how: Move) -> Result<(), VfsError> {
        let call = self.enter(request, Work::Change).await?;
        let version = call.stored_version(how.version).await?;

        let to = call.beside(to);
        let result = call.backend().move_file(&call.request, &to, Move { version, ..how });
        call.site.confirm(result.await)
    }

    async fn remove_file(&self, request: &Request, expected: Option<FileVersion>) -> Result<bool, VfsError> {
        let call = self.enter(request, Work::Change).await?;
        let expected = call.stored_version(expected).await?;

        let result = call.backend().remove_file(&*call.deletion().await?, expected).await;
        call.site.confirm(result)
    }

    async fn confirm_absence(&self, request: &Request) -> Result<(), VfsError> {
        let call = self.enter(request, Work::Change).await?;
        call.backend().confirm_absence(&call.request).await
    }

    async fn begin_temporary(
        &self,
        request: &Request,
        name: &str,
        resume: bool,
    ) -> Result<Box<dyn FileWriter>, VfsError> {
        let mut call = self.enter(request, Work::Upload).await?;
        let writer = call.backend().begin_temporary(&call.request, name, resume).await?;

        let pass = call.upload_pass();
        Ok(Box::new(Temporary::new(call.site, writer, pass)))
    }

    async fn read_temporary(&self, request: &Request, name: &str) -> Result<Option<ByteStream>, VfsError> {
        let call = self.enter(request, Work::Read).await?;
        call.backend().read_temporary(&call.request, name).await
    }

    async fn temporary_state(&self, request: &Request, name: &str) -> Result<TemporaryState, VfsError> {
        let call = self.enter(request, Work::Read).await?;
        let mut unpublished = call.site.moved.iter().flat_map(|moved| &moved.unpublished);
        if unpublished.any(|unpublished| unpublished == name) {
            return Ok(TemporaryState::Aborted);
        }
        call.backend().temporary_state(&call.request, name).await
    }

    async fn publish_temporary(&self, request: &Request, name: &str, replace: bool) -> Result<(), VfsError> {
        let call = self.enter(request, Work::Change).await?;
        let result = call.backend().publish_temporary(&call.request, name, replace).await;
        call.site.confirm(result)
    }

    async fn discard_temporary(&self, request: &Request, name: &str) -> Result<(), VfsError> {
        let call = self.enter(request, Work::Change).await?;
        call.backend().discard_temporary(&call.request, name).await
    }

    async fn list_temporaries(&self, request: &Request, part: &str) -> Result<Vec<String>, VfsError> {
        let call = self.enter(request, Work::Read).await?;
        call.backend().list_temporaries(&call.request, part).await
    }
}
