//! A storage as the source or a destination of a transfer.
//!
//! As for any job, no symbolic link is followed. The transfer records the events.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use argosy_events::tracking::Placement;
use argosy_model::access::Departure;
use argosy_model::catalog::tables::file_records::FileRecord;
use argosy_model::catalog::tables::quota_usage::Amount;
use argosy_model::catalog::{
    Durability, Object, ScanFailurePolicy, Storage, StorageBackend, StorageCapabilities, StoragePath,
};
use argosy_model::health::Unavailability;
use argosy_model::path::VirtualPath;
use argosy_storage::{ByteStream, FileVersion, FileWriter, Move, TemporaryState};
use argosy_util::error::Message;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};

use crate::record::placement_of;
use crate::{FileType, Keep, QuotaHold, ScanRequest, ScanVerdict, SystemCaller, Vfs, VfsError};

/// A transfer's access to one storage. Paths are relative to the storage's root. Clones are cheap.
///
/// A temporary object is addressed by its target and by a name that is never used for another one.
#[derive(Clone)]
pub struct Endpoint(SystemCaller);

impl Vfs {
    /// Returns the means for the transfer `job` to access `storage`.
    pub fn endpoint(&self, job: &str, storage: &Arc<Object<Storage>>) -> Endpoint {
        self.inner.endpoint(job, storage)
    }
}

impl crate::Inner {
    pub(crate) fn endpoint(self: &Arc<Self>, job: &str, storage: &Arc<Object<Storage>>) -> Endpoint {
        // A source is removed after its delivery, which must therefore be durable. The storage's reserve applies.
        let mut strict = Object::clone(storage);
        strict.spec.keep_partial_uploads = false;
        if let StorageBackend::Posix(posix) = &mut strict.spec.backend {
            posix.durability = Durability::Strict;
        }
        let mut caller = self.for_job(job, storage);
        caller.storage = Arc::new(strict);
        Endpoint(caller)
    }
}

impl Endpoint {
    /// Returns the operations that all jobs have, such as listing a folder.
    pub fn caller(&self) -> &SystemCaller {
        &self.0
    }

    /// Returns the storage.
    pub fn storage(&self) -> &Object<Storage> {
        &self.0.storage
    }

    /// Returns what the storage can do.
    pub fn capabilities(&self) -> StorageCapabilities {
        self.storage().spec.capabilities()
    }

    /// Returns whether the storage is a server that someone else manages.
    pub fn is_remote(&self) -> bool {
        self.storage().spec.is_remote()
    }

    /// Lets the next request connect at once, even if the server has refused the last login.
    pub fn end_backoff(&self) {
        self.0.backend.end_backoff();
    }

    /// Fails if the storage as a whole does not respond.
    pub async fn check_available(&self) -> Result<(), Unavailability> {
        self.0.backend.check_available().await
    }

    /// Returns why `error`, which has just occurred, would have occurred for any file, if so. May ask the storage.
    pub async fn find_outage(&self, error: &VfsError) -> Option<Unavailability> {
        match error {
            VfsError::Busy(_)
            | VfsError::Full
            | VfsError::NotScanned(_)
            | VfsError::Unaudited(_)
            | VfsError::QuotaExceeded(_) => Some(error.clone().into()),
            VfsError::Io(_) => self.check_available().await.err(),
            _ => None,
        }
    }

    /// Returns the version of a file, or `None` if the storage has stated that no regular file is there.
    pub async fn version(&self, path: &VirtualPath) -> Result<Option<FileVersion>, VfsError> {
        match self.0.attributes(path).await {
            Ok(found) if found.file_type == FileType::File => Ok(Some(FileVersion::of(&found))),
            Ok(_) | Err(VfsError::NotFound | VfsError::NotFolder) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns whether a regular file is at `path`, which is probably free.
    pub async fn has_file(&self, path: &VirtualPath) -> Result<bool, VfsError> {
        let (backend, request) = self.0.request(path)?;
        match backend.stat_target(&request).await {
            Err(VfsError::NotFound | VfsError::NotFolder) => Ok(false),
            found => Ok(found?.file_type == FileType::File),
        }
    }

    /// Returns who has uploaded this `version` of a file and when, if its record says so.
    pub fn placement(&self, path: &VirtualPath, version: FileVersion) -> Option<Placement> {
        placement_of(&*self.record(path, version)?)
    }

    /// Returns the SHA-256 of this `version` of a file in hexadecimal, if its record has it.
    pub fn recorded_hash(&self, path: &VirtualPath, version: FileVersion) -> Option<String> {
        self.record(path, version)?.sha256.clone()
    }

    /// Returns whether the client has left this `version` of a file as it leaves a cancelled upload.
    pub fn is_unconfirmed(&self, path: &VirtualPath, version: FileVersion) -> bool {
        let record = self.record(path, version);
        record.is_some_and(|record| record.progress.is_unconfirmed)
    }

    /// Says whether this `version` of a file is held as a repeat, which lets its sender replace it.
    pub async fn set_held(&self, path: &VirtualPath, version: FileVersion, is_held: bool) {
        let Ok((_, request)) = self.0.stored_request(path) else {
            return;
        };
        if let Some(known) = self.0.inner.record_of(&request.mounted.into(), version) {
            self.0.inner.set_held(&known.id, is_held).await;
        }
    }

    fn record(&self, path: &VirtualPath, version: FileVersion) -> Option<Arc<FileRecord>> {
        let (_, request) = self.0.stored_request(path).ok()?;
        Some(self.0.inner.record_of(&request.mounted.into(), version)?.record)
    }

    /// Lets `writer`, which writes to this storage, [copy](FileWriter::copy_from) this `version` of a file.
    pub async fn copy_within(
        &self,
        path: &VirtualPath,
        version: FileVersion,
        writer: &mut dyn FileWriter,
    ) -> Result<bool, VfsError> {
        let (_, request) = self.0.stored_request(path)?;
        writer.copy_from(&request.mounted, version).await
    }

    /// Starts to read a file at `offset`. On a remote storage, the stream holds a connection.
    pub async fn read(&self, path: &VirtualPath, offset: u64) -> Result<ByteStream, VfsError> {
        let (backend, request) = self.0.request(path)?;
        backend.read_file(&request, offset).await
    }

    /// Moves a file, without replacing one. A move to another folder needs the version, for the quotas.
    pub async fn rename(&self, from: &VirtualPath, to: &VirtualPath, how: Move) -> Result<(), VfsError> {
        let (backend, request) = self.0.request_change(from)?;
        let (_, target) = self.0.request_change(to)?;
        backend.move_file(&request, &target.mounted, how).await?;
        if let Some(moved) = how.version.map(|version| Amount::file(version.size)) {
            self.0.inner.record_unlimited(&request.mounted, Amount::ZERO - moved);
            self.0.inner.record_unlimited(&target.mounted, moved);
        }
        if !how.is_unused {
            self.0.inner.announce_arrival(&self.storage().name, to.clone().into());
        }
        Ok(())
    }

    /// Removes a file that was found to be `version`, if it exists. With `compare`, another version stays.
    /// Returns whether the path is free.
    pub async fn remove(
        &self,
        path: &VirtualPath,
        version: FileVersion,
        compare: bool,
        keep: Keep,
    ) -> Result<bool, VfsError> {
        self.remove_set_aside(path, path, version, compare, keep).await
    }

    /// Like [`remove`](Self::remove), for a file that was at `original` before it was set aside.
    pub async fn remove_set_aside(
        &self,
        path: &VirtualPath,
        original: &VirtualPath,
        version: FileVersion,
        compare: bool,
        keep: Keep,
    ) -> Result<bool, VfsError> {
        let (backend, request) = self.0.request_change(path)?;
        let request = self.0.keeping(request, keep, Some(original)).await;
        match backend.remove_file(&request, compare.then_some(version)).await {
            Ok(true) => {
                let freed = Amount::ZERO - Amount::file(version.size);
                self.0.inner.record_unlimited(&request.mounted, freed);
                Ok(true)
            }
            Err(VfsError::NotFound) => Ok(true),
            result => result,
        }
    }

    /// Makes sure that a file that a lookup has not found stays absent. Fails with `Busy` if a file is there.
    pub async fn confirm_absence(&self, path: &VirtualPath) -> Result<(), VfsError> {
        // A read-only storage needs no confirmation, because nothing can have been removed from it.
        if self.storage().spec.read_only {
            return Ok(());
        }

        let (backend, request) = self.0.request(path)?;
        backend.confirm_absence(&request).await
    }

    /// Creates the folder that contains `path`, and its ancestors.
    pub async fn create_parent(&self, path: &VirtualPath) -> Result<(), VfsError> {
        self.0.create_folder_all(&path.parent().unwrap_or_default()).await
    }

    /// Creates a temporary object, or with `resume` continues it as far as the storage can.
    pub async fn begin(&self, target: &VirtualPath, name: &str, resume: bool) -> Result<Box<dyn FileWriter>, VfsError> {
        let (backend, request) = self.0.request_change(target)?;
        self.create_in_folder(target, || backend.begin_temporary(&request, name, resume))
            .await
    }

    /// Starts to write a file under its final name on a remote storage. Call [`count_file`](Self::count_file) afterwards.
    pub async fn begin_direct(&self, target: &VirtualPath, replace: bool) -> Result<Box<dyn FileWriter>, VfsError> {
        let (backend, request) = self.0.request_change(target)?;
        self.create_in_folder(target, || backend.begin_direct(&request, replace))
            .await
    }

    pub(super) async fn create_in_folder<T, F: Future<Output = Result<T, VfsError>>>(
        &self,
        target: &VirtualPath,
        create: impl Fn() -> F,
    ) -> Result<T, VfsError> {
        self.0.inner.check_journal(&(self.0.inner.view)())?;
        match create().await {
            Err(VfsError::NotFound) => {}
            created => return created,
        }
        self.create_parent(target).await?;
        create().await
    }

    /// Starts to read a temporary object. Returns `None` if the storage cannot read one.
    pub async fn read_temporary(&self, target: &VirtualPath, name: &str) -> Result<Option<ByteStream>, VfsError> {
        let (backend, request) = self.0.request(target)?;
        backend.read_temporary(&request, name).await
    }

    /// Returns whether a temporary object exists.
    pub async fn temporary_state(&self, target: &VirtualPath, name: &str) -> Result<TemporaryState, VfsError> {
        let (backend, request) = self.0.request(target)?;
        backend.temporary_state(&request, name).await
    }

    /// Gives a finished temporary object of `size` bytes its final name.
    ///
    /// # Errors
    /// Fails with `NotFound` if the object is gone, and with `Exists` if the name is taken and `replace` is false.
    pub async fn publish(&self, target: &VirtualPath, name: &str, size: u64, replace: bool) -> Result<(), VfsError> {
        let (backend, request) = self.0.request_change(target)?;
        let request = self.0.keeping(request, Keep::replaced_if(replace), None).await;
        let replaced = self.replaced_by(target, replace).await?;
        match backend.publish_temporary(&request, name, replace).await {
            Err(error @ (VfsError::NotFound | VfsError::Exists)) => {
                if backend.temporary_state(&request, name).await? != TemporaryState::Present {
                    return Err(VfsError::NotFound);
                } else if error == VfsError::Exists {
                    return Err(error);
                }
                self.create_parent(target).await?;
                backend.publish_temporary(&request, name, replace).await?;
            }
            published => published?,
        }
        self.count_file(target, size, replaced)
    }

    /// Returns the size of the file that a publication would replace, if that matters for a quota.
    pub async fn replaced_by(&self, target: &VirtualPath, replace: bool) -> Result<Option<u64>, VfsError> {
        if replace && self.0.inner.is_counted(&self.0.request(target)?.1.mounted) {
            Ok(self.version(target).await?.map(|version| version.size))
        } else {
            Ok(None)
        }
    }

    /// Holds room for a file of `size` bytes in the quotas, until it has been published. It needs none in those that
    /// `departure` frees.
    pub async fn hold_quota(
        &self,
        target: &VirtualPath,
        size: u64,
        replace: bool,
        departure: Option<&Departure>,
    ) -> Result<QuotaHold, VfsError> {
        let hold = self.hold(target, size, replace, departure).await?;
        self.0.inner.make_room(&self.0.storage, size, || None).await;
        Ok(hold)
    }

    async fn hold(
        &self,
        target: &VirtualPath,
        size: u64,
        replace: bool,
        departure: Option<&Departure>,
    ) -> Result<QuotaHold, VfsError> {
        let replaced = self.replaced_by(target, replace).await?;
        let growth = Amount::file(size) - replaced.map_or(Amount::ZERO, Amount::file);
        let mounted = self.0.request(target)?.1.mounted;
        self.0
            .inner
            .hold_for_job(departure, &mounted, growth.max(Amount::ZERO))
            .await
    }

    /// Like [`hold_quota`](Self::hold_quota), for a file that is itself moved from `from`.
    pub async fn hold_quota_for_move(
        &self,
        from: &StoragePath,
        target: &VirtualPath,
        size: u64,
    ) -> Result<QuotaHold, VfsError> {
        let departure = Departure {
            from: from.clone(),
            archive: None,
        };
        self.hold(target, size, false, Some(&departure)).await
    }

    /// Counts a published file in the quotas and announces its arrival.
    pub fn count_file(&self, target: &VirtualPath, size: u64, replaced: Option<u64>) -> Result<(), VfsError> {
        let change = Amount::file(size) - replaced.map_or(Amount::ZERO, Amount::file);
        self.0
            .inner
            .record_unlimited(&self.0.request(target)?.1.mounted, change);
        self.0
            .inner
            .announce_arrival(&self.storage().name, target.clone().into());
        Ok(())
    }

    /// Removes a temporary object, if it exists.
    pub async fn discard(&self, target: &VirtualPath, name: &str) -> Result<(), VfsError> {
        let (backend, request) = self.0.request_change(target)?;
        match backend.discard_temporary(&request, name).await {
            Err(VfsError::NotFound) => Ok(()),
            discarded => discarded,
        }
    }

    /// Returns the names that contain `part` among the temporary objects for `folder`, and possibly for other folders.
    pub async fn temporaries(&self, folder: &VirtualPath, part: &str) -> Result<Vec<String>, VfsError> {
        let (backend, request) = self.0.request(folder)?;
        match backend.list_temporaries(&request, part).await {
            Err(VfsError::NotFound) => Ok(Vec::new()),
            names => names,
        }
    }

    /// Checks what is to be written to `target` with the storage's scanner, if it has one.
    pub async fn scan(
        &self,
        target: &VirtualPath,
        size: u64,
        content: BoxStream<'_, io::Result<Bytes>>,
    ) -> Result<(), VfsError> {
        let Some(name) = &self.storage().spec.scanner else {
            return Ok(());
        };

        let view = (self.0.inner.view)();
        let (Some(scanner), Some(client)) = (view.scanners.get(name.name()), self.0.inner.hooks.scanner.as_ref())
        else {
            return Err(VfsError::NotScanned("the scanner is unavailable".into()));
        };

        let is_unreadable = AtomicBool::new(false);
        let content = content.inspect_err(|_| is_unreadable.store(true, Ordering::Relaxed));
        let request = ScanRequest {
            view: &view,
            scanner,
            name: target.file_name().unwrap_or_default(),
            size,
            content: content.boxed(),
        };

        let error = match client.scan(request).await {
            ScanVerdict::Clean => return Ok(()),
            ScanVerdict::Infected(threat) => return Err(VfsError::Infected { threat }),
            ScanVerdict::Unscannable(reason) => {
                VfsError::Limit(Message::caused("the file cannot be scanned for viruses", &reason))
            }
            ScanVerdict::Failed(reason) => VfsError::NotScanned(reason),
        };

        if scanner.spec.on_failure != ScanFailurePolicy::Accept || is_unreadable.load(Ordering::Relaxed) {
            return Err(error);
        }
        tracing::warn!(scanner = %scanner.name, path = %target, %error, "delivering a file that was not scanned");
        Ok(())
    }
}
