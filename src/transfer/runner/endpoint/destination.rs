//! Writes, publishes and checks the outputs of a transfer at one destination.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use argosy_delivery::{Completion, Fault, FaultKind, Probe, Record};
use argosy_model::catalog::{OverwriteRule, TransferDestination, Verification};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use argosy_storage::{PrefixHash, Restriction};
use argosy_util::error::{Explain, Message};
use argosy_vfs::{Endpoint, FileWriter, TemporaryState, VfsError};
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use serde::{Deserialize, Serialize};

use super::{
    EndpointContext, MAX_KNOWN_FOLDERS, MAX_NAME_ATTEMPTS, OrFault, SourcePath, StoredFile, check_storage, fault,
    is_aside, no_free_name, numbered, short_digest,
};
use crate::copy::{Content, CopyError, copy, has_content, hash_prefix};

/// Identifies an output and its temporary object on any node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handle {
    /// The storage of the destination.
    pub storage: Name,
    /// A digest of where that storage was. Elsewhere, a missing temporary object proves nothing.
    location: String,
    /// The final path on that storage.
    pub path: VirtualPath,
    /// The name of the temporary object. `None` if the file is written under its final name.
    pub temporary: Option<String>,
    /// The size in bytes, once the output is written.
    pub size: u64,
    /// The SHA-256 in hexadecimal, once the output is written.
    pub sha256: Option<String>,
    /// Whether the output is a marker, which replaces an earlier one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_marker: bool,
}

impl Handle {
    /// Returns the handle of the AS2 message `id`, which has the file `path` for the partner that `storage` stands for.
    pub fn of_message(storage: Name, path: VirtualPath, id: String) -> Self {
        Self {
            storage,
            location: String::new(),
            path,
            temporary: Some(id),
            size: 0,
            sha256: None,
            is_marker: false,
        }
    }

    /// Returns the handle of a mail with the file `path`. Sending it publishes it.
    pub fn of_mail(storage: Name, path: VirtualPath) -> Self {
        Self {
            temporary: None,
            ..Self::of_message(storage, path, String::new())
        }
    }

    /// Returns the handle as that of a marker.
    #[must_use]
    pub fn into_marker(self) -> Self {
        Self {
            is_marker: true,
            ..self
        }
    }

    /// Returns whether writing the output also publishes it.
    pub fn is_direct(&self) -> bool {
        self.temporary.is_none()
    }
}

impl EndpointContext {
    /// Removes the temporary object of `handle` from its storage, if it exists.
    pub async fn discard(&self, endpoint: &Endpoint, handle: &Handle) -> Result<(), Fault> {
        self.release_name(handle);
        let Some(name) = &handle.temporary else { return Ok(()) };
        self.resumable.lock().remove(name);
        endpoint.discard(&handle.path, name).or_fault(endpoint).await
    }

    /// Reserves a final name for the output with the temporary object `owner`. Returns `false` if it is reserved already.
    fn reserve_name(&self, name: &(Name, VirtualPath), owner: Option<&str>) -> bool {
        let mut reserved = self.reserved.lock();
        if reserved.contains_key(name) {
            return false;
        }
        reserved.insert(name.clone(), owner.map(str::to_owned));
        true
    }

    /// Lets another output choose the final name of `handle`, unless the name has passed to another handle.
    fn release_name(&self, handle: &Handle) {
        let mut reserved = self.reserved.lock();

        // On a storage that ignores case, the name is reserved in its folded form.
        for path in [handle.path.clone(), handle.path.fold_case()] {
            let name = (handle.storage.clone(), path);
            if reserved.get(&name) == Some(&handle.temporary) {
                reserved.remove(&name);
                return;
            }
        }
    }

    /// Releases the final names of a dropped record. Otherwise the next file would find its name taken, and choose another.
    pub(crate) fn release_names(&self, record: &Record<Handle>) {
        for progress in record.destinations.values() {
            if let Some(step) = &progress.step {
                self.release_name(step.handle());
            }
        }
        for handle in &record.garbage {
            self.release_name(handle);
        }
    }
}

/// Returns the fault after which a file starts again under a new temporary name, at the cost of no attempt. Truncating
/// the old object instead could take effect late, after it has been prepared.
fn restart(reason: impl Explain) -> Fault {
    Fault::new(
        FaultKind::Outage,
        Message::caused("cannot resume the file, so it will be sent again", &reason),
    )
}

/// One destination of a transfer.
pub struct Destination<'a> {
    /// The run of the transfer.
    pub run: &'a EndpointContext,
    /// The destination's storage.
    pub endpoint: &'a Endpoint,
    /// The destination's settings.
    pub spec: &'a TransferDestination,
    /// The file that is being delivered, whose folder must be another one.
    pub source: Option<&'a SourcePath>,
    /// Whether the source is deleted afterwards, so that it is skipped only if the existing file has the same content.
    pub deletes_source: bool,
    /// The modification time to give the file.
    pub modified: Option<UnixMillis>,
    /// Interrupts the writing of a temporary file when a partner is disabled.
    pub partners: Option<&'a super::PartnerCheck>,
    /// Lets an API recognize another attempt at the same output.
    pub idempotency_key: Option<String>,
}

fn vanished() -> Fault {
    Fault::new(
        FaultKind::Vanished,
        Restriction::CollectsUploads.message("the temporary file was removed as soon as it was uploaded"),
    )
}

impl<'a> Destination<'a> {
    /// Returns a destination that knows nothing about the source.
    pub fn new(run: &'a EndpointContext, endpoint: &'a Endpoint, spec: &'a TransferDestination) -> Self {
        Self {
            run,
            endpoint,
            spec,
            source: None,
            deletes_source: false,
            modified: None,
            partners: None,
            idempotency_key: None,
        }
    }

    /// Fails unless a file with this size and hash may be skipped because `target` exists.
    pub async fn check_skippable(&self, target: &VirtualPath, size: u64, sha256: &str) -> Result<(), Fault> {
        if !self.deletes_source || self.has_file(target, size, sha256).await? {
            return Ok(());
        }
        let message = Message::hinted(
            format!("{target} exists with other content, so the source is not deleted"),
            "change `overwrite`, or name a folder in `archive`",
        );
        Err(Fault::new(FaultKind::Failed, message))
    }

    /// Returns whether `path` is known to have this size and hash.
    async fn has_file(&self, path: &VirtualPath, size: u64, sha256: &str) -> Result<bool, Fault> {
        let endpoint = self.endpoint;
        let spec = &self.endpoint.storage().spec;
        // The size alone could be that of an older file. A read could use up the partner's only download.
        let matches = async {
            let has_size = (endpoint.version(path).await?)
                .is_some_and(|found| !spec.capabilities().exact_sizes || found.size == size);
            if !has_size || !spec.capabilities().repeatable_reads {
                return Ok(false);
            }
            has_content(endpoint.read(path, 0).await?, size, sha256).await
        };
        match matches.await {
            Err(VfsError::NotFound | VfsError::StorageDenied(_)) => Ok(false),
            result => std::future::ready(result).or_fault(endpoint).await,
        }
    }

    fn is_remote(&self) -> bool {
        self.endpoint.is_remote()
    }

    fn throttle(&self, content: &Content) -> Option<&crate::copy::Throttle> {
        content.needs_throttle(self.is_remote()).then_some(&self.run.throttle)
    }

    fn location(&self) -> String {
        short_digest(&serde_json::json!(self.endpoint.storage().spec.location()).to_string())
    }

    fn replaces(&self) -> bool {
        self.spec.overwrite == OverwriteRule::Replace
    }

    async fn is_taken(&self, path: &VirtualPath) -> Result<bool, Fault> {
        self.endpoint.has_file(path).or_fault(self.endpoint).await
    }

    /// Applies the overwrite rule to `target`, and returns a new handle, or `previous` if this run can continue it.
    /// Returns `None` if the output is to be skipped.
    pub async fn reserve(&self, target: &VirtualPath, previous: Option<&Handle>) -> Result<Option<Handle>, Fault> {
        let is_resumable = |name: &String| self.run.resumable.lock().contains(name);
        if let Some(previous) = previous.filter(|previous| previous.temporary.as_ref().is_some_and(is_resumable)) {
            return Ok(Some(previous.clone()));
        }

        let id = self.run.new_id()?;
        let temporary = if self.is_remote() {
            if self.endpoint.capabilities().atomic_rename {
                self.spec.temporary_name_for(&id)
            } else {
                None
            }
        } else {
            Some(id)
        };

        let owner = temporary.as_deref();
        let path = match self.spec.overwrite {
            OverwriteRule::Skip if self.is_taken(target).await? => return Ok(None),
            // The publication checks this in any case, and a remote server is not asked twice.
            OverwriteRule::Fail if !self.is_remote() && self.is_taken(target).await? => {
                return Err(fault(self.endpoint, VfsError::Exists).await);
            }
            OverwriteRule::Rename => match previous {
                Some(previous) if self.reuse_name(previous, owner).await? => previous.path.clone(),
                _ => self.free_name(target, owner).await?,
            },
            _ => target.clone(),
        };

        Ok(Some(Handle {
            storage: self.endpoint.storage().name.clone(),
            location: self.location(),
            path,
            temporary,
            size: 0,
            sha256: None,
            is_marker: false,
        }))
    }

    fn reservation_key(&self, path: &VirtualPath) -> (Name, VirtualPath) {
        let storage = self.endpoint.storage();
        let path = if storage.spec.ignores_case() {
            path.fold_case()
        } else {
            path.clone()
        };
        (storage.name.clone(), path)
    }

    /// Passes the final name of `previous` to `owner`. Returns `false` if a file or another output has that name.
    async fn reuse_name(&self, previous: &Handle, owner: Option<&str>) -> Result<bool, Fault> {
        let name = self.reservation_key(&previous.path);
        // The handle may be from an earlier run.
        self.run.reserve_name(&name, previous.temporary.as_deref());
        let is_own = self.run.reserved.lock().get(&name) == Some(&previous.temporary);
        if !is_own || self.is_taken(&previous.path).await? {
            return Ok(false);
        }
        self.run.reserved.lock().insert(name, owner.map(str::to_owned));
        Ok(true)
    }

    /// Reserves a name for `owner` that neither a file nor another output of this run has.
    async fn free_name(&self, target: &VirtualPath, owner: Option<&str>) -> Result<VirtualPath, Fault> {
        for attempt in 0..MAX_NAME_ATTEMPTS {
            let path = numbered(target, attempt)?;
            let name = self.reservation_key(&path);
            // In this order, because a name is released only after its file exists.
            if !self.run.reserve_name(&name, owner) {
                continue;
            }
            let is_taken = self.is_taken(&path).await;
            if is_taken == Ok(false) {
                return Ok(path);
            }
            self.run.reserved.lock().remove(&name);
            is_taken?;
        }
        Err(no_free_name())
    }

    /// Writes `content` durably, verifies it and returns the handle with its size and hash. `progress` is kept at the
    /// number of bytes written.
    pub async fn write(&self, handle: &Handle, content: &Content, progress: &AtomicU64) -> Result<Handle, Fault> {
        // What the steps yield can differ between attempts.
        let is_stable = content.file().is_some();
        let content = self.checked_content(&handle.path, content).await?;

        let folder = (handle.storage.clone(), handle.path.parent().unwrap_or_default());
        self.ensure_folder(&folder).await;
        self.run.note_output(self.endpoint, &handle.path, content.size());

        let written = match &handle.temporary {
            Some(name) => {
                let written = self.write_temporary(&handle.path, name, &content, is_stable, progress);
                written.await
            }
            None => {
                // Some servers show a file only once it is complete.
                let name = self.reservation_key(&handle.path);
                let is_free = self.run.reserve_name(&name, None);
                if !is_free && self.spec.overwrite != OverwriteRule::Rename {
                    return Err(Fault::new(
                        FaultKind::Failed,
                        "another file is being written under that name",
                    ));
                }
                let written = self.write_direct(&handle.path, &content, progress).await;
                self.run.release_name(handle);
                written
            }
        };

        let sha256 = written.inspect_err(|_| {
            self.run.created_folders.lock().remove(&folder);
        })?;

        if let Some(name) = handle.temporary.as_ref()
            && self.is_remote()
        {
            self.check_separate(&handle.path, name).await?;
        }

        Ok(Handle {
            size: content.size(),
            sha256: Some(sha256),
            ..handle.clone()
        })
    }

    /// Creates a folder before its first upload, because some FTP servers report a missing one only after the data.
    async fn ensure_folder(&self, folder: &(Name, VirtualPath)) {
        if self.endpoint.capabilities().reports_missing_folders || self.run.created_folders.lock().contains(folder) {
            return;
        }
        // A server may refuse this for a folder that exists. The upload reports any real problem.
        let _ = self.endpoint.caller().create_folder_all(&folder.1).await;
        let mut folders = self.run.created_folders.lock();
        if folders.len() >= MAX_KNOWN_FOLDERS {
            folders.clear();
        }
        folders.insert(folder.clone());
    }

    /// Spools and scans the content as far as necessary.
    async fn checked_content(&self, target: &VirtualPath, content: &Content) -> Result<Content, Fault> {
        let endpoint = self.endpoint;
        let storage = self.endpoint.storage();
        if content.file().is_some_and(StoredFile::is_read_once) {
            // The file is safer on its server than in a spool file.
            check_storage(endpoint).await?;
        }
        let content = content.repeatable().await?;
        // A source could give the scanner other bytes than the destination.
        if storage.spec.scanner.is_none() {
            return Ok(content);
        }
        let spool = content.spool(self.run.spool_dir()).await?;
        let chunks = spool.stream().map_err(io::Error::other).boxed();
        endpoint.scan(target, spool.size(), chunks).or_fault(endpoint).await?;
        Ok(spool)
    }

    async fn wait_until_disabled(&self) -> Fault {
        match self.partners {
            Some(partners) => partners.wait_until_disabled(self.spec).await,
            None => std::future::pending().await,
        }
    }

    async fn write_temporary(
        &self,
        path: &VirtualPath,
        name: &str,
        content: &Content,
        is_stable: bool,
        progress: &AtomicU64,
    ) -> Result<String, Fault> {
        let endpoint = self.endpoint;

        let is_resumed = self.run.resumable.lock().remove(name);
        let mut writer = if !is_resumed {
            endpoint.begin(path, name, false).or_fault(endpoint).await?
        } else if is_stable {
            self.resume(path, name, content.size()).await?
        } else {
            return Err(restart("the transfer has steps now"));
        };

        let start = writer.resumed_size();
        progress.store(start, Ordering::Relaxed);
        let copied = async {
            let is_within_storage = |file: &&StoredFile| file.endpoint.storage().name == endpoint.storage().name;
            if let Some(file) = content.file().filter(is_within_storage)
                && start == 0
                && !self.run.throttle.is_limited()
                && let Some(sha256) = file.copy_within(content, &mut *writer).boxed().await?
            {
                progress.store(content.size(), Ordering::Relaxed);
                return Ok(sha256);
            }

            // The hash covers the resumed part too, which is read where that is cheaper.
            let mut hash = PrefixHash::default();
            if start > 0
                && !self.is_remote()
                && let Some(chunks) = endpoint.read_temporary(path, name).await.map_err(CopyError::Write)?
            {
                hash = hash_prefix(chunks, start).await.map_err(CopyError::Write)?;
            }

            let reader = content.open(hash).await.map_err(CopyError::Read)?;
            tokio::select! {
                biased;
                fault = self.wait_until_disabled() => Err(CopyError::Read(fault)),
                result = copy(reader, &mut *writer, self.throttle(content), progress) => result,
            }
        };

        let sha256 = match copied.await {
            Ok(sha256) => sha256,
            Err(error) => {
                drop(writer);
                let fault = self.copy_fault(error).await;
                let written = progress.load(Ordering::Relaxed);
                let has_advanced = written > start || written > 0 && fault.kind == FaultKind::Outage;
                let can_resume = endpoint.capabilities().resumable_writes;
                if is_stable && can_resume && has_advanced && fault.kind != FaultKind::Changed {
                    self.run.resumable.lock().insert(name.to_owned());
                }
                return Err(fault);
            }
        };

        let verify = self.spec.verify != Verification::None;
        if let Some(time) = self.modified {
            writer.set_modified(time);
        }

        let read_back = async {
            writer.finish(verify).await?;
            let chunks = match self.spec.verify {
                Verification::Hash => endpoint.read_temporary(path, name).await?,
                Verification::Size | Verification::None => None,
            };
            Ok::<_, VfsError>(chunks)
        };
        let chunks = match read_back.await {
            Err(VfsError::NotFound) if self.is_remote() => return Err(vanished()),
            result => std::future::ready(result).or_fault(endpoint).await?,
        };

        if let Some(chunks) = chunks
            && !has_content(chunks, content.size(), &sha256).or_fault(endpoint).await?
        {
            let message = "the copy that was read back from the destination has another SHA-256";
            return Err(Fault::new(FaultKind::Failed, message));
        }

        Ok(sha256)
    }

    async fn resume(&self, path: &VirtualPath, name: &str, size: u64) -> Result<Box<dyn FileWriter>, Fault> {
        match self.endpoint.begin(path, name, true).or_fault(self.endpoint).await {
            Ok(writer) if writer.resumed_size() <= size => Ok(writer),
            Ok(_) => Err(restart("the destination reports more bytes than were written")),
            Err(fault) if fault.kind == FaultKind::Outage => {
                self.run.resumable.lock().insert(name.to_owned());
                Err(fault)
            }
            Err(fault) => Err(restart(fault)),
        }
    }

    /// Fails with [`FaultKind::Unknown`] if the partner has or may have collected any of the file.
    async fn write_direct(&self, path: &VirtualPath, content: &Content, progress: &AtomicU64) -> Result<String, Fault> {
        let endpoint = self.endpoint;
        let replace = self.replaces();
        let unknown = |fault: Fault| Fault::new(FaultKind::Unknown, fault);

        let replaced = endpoint.replaced_by(path, replace).or_fault(endpoint).await?;
        // An outage must be noticed before the request that may create the file.
        check_storage(endpoint).await?;

        let reader = content.open(PrefixHash::default()).await?;
        let mut writer = match endpoint.begin_direct(path, replace).await {
            Ok(writer) => writer,
            Err(error) => {
                let may_exist = matches!(error, VfsError::Io(_)) && endpoint.capabilities().visible_uploads;
                let fault = fault(endpoint, error).await;
                return Err(if may_exist { unknown(fault) } else { fault });
            }
        };

        if let Some(key) = &self.idempotency_key {
            writer.announce(key, content.size());
        }

        let sha256 = match copy(reader, &mut *writer, self.throttle(content), progress).await {
            Ok(sha256) => sha256,
            Err(error) => {
                let is_removed = writer.abort().await;
                let fault = self.copy_fault(error).await;
                return Err(if is_removed { fault } else { unknown(fault) });
            }
        };

        if let Some(time) = self.modified {
            writer.set_modified(time);
        }
        match writer.finish(false).await {
            Ok(()) => {}
            // An HTTP server refuses a file only after it has been sent, and then has none of it.
            Err(error) if !matches!(error, VfsError::Io(_)) && !endpoint.capabilities().visible_uploads => {
                return Err(fault(endpoint, error).await);
            }
            Err(error) => return Err(unknown(fault(endpoint, error).await)),
        }

        // The partner may have collected the file already, or may not allow a lookup.
        if self.spec.verify != Verification::None
            && endpoint.capabilities().exact_sizes
            && let Ok(Some(stored)) = endpoint.version(path).await
            && stored.size != content.size()
            && (stored.size > 0 || endpoint.capabilities().visible_uploads)
        {
            let message = format!("the destination has stored {} of {} bytes", stored.size, content.size());
            return Err(Fault::new(FaultKind::Unknown, Restriction::WrongSizes.message(message)));
        }

        let counted = endpoint.count_file(path, content.size(), replaced);
        counted.map_err(|error| Fault::new(FaultKind::Unknown, error))?;
        Ok(sha256)
    }

    async fn copy_fault(&self, error: CopyError) -> Fault {
        match error {
            CopyError::Read(fault) => fault,
            CopyError::Write(error) => fault(self.endpoint, error).await,
        }
    }

    /// Gives a written output its final name. After a failure, only [`probe`](Self::probe) tells whether it has that.
    pub async fn publish(&self, handle: &Handle) -> Result<Completion, Fault> {
        let name = handle.temporary.as_deref().unwrap_or_default();
        let published = self.endpoint.publish(&handle.path, name, handle.size, self.replaces());
        match published.await {
            Ok(()) => {
                self.run.release_name(handle);
                Ok(Completion::Published)
            }
            Err(VfsError::Exists) if self.spec.overwrite == OverwriteRule::Skip => {
                let sha256 = handle.sha256.as_deref().unwrap_or_default();
                self.check_skippable(&handle.path, handle.size, sha256)
                    .await
                    .map(|()| Completion::Skipped)
            }
            Err(error) => Err(fault(self.endpoint, error).await),
        }
    }

    /// Finds out whether an output has been published.
    pub async fn probe(&self, handle: &Handle) -> Result<Probe, Fault> {
        let endpoint = self.endpoint;
        let path = &handle.path;
        let (Some(name), Some(sha256)) = (&handle.temporary, &handle.sha256) else {
            return Ok(Probe::Unknown);
        };
        let state = endpoint.temporary_state(path, name).or_fault(endpoint).await?;
        if state == TemporaryState::Present {
            return Ok(Probe::Unpublished);
        }
        self.run.release_name(handle);
        if state == TemporaryState::Aborted {
            return Ok(Probe::Aborted);
        }

        let is_safe = state == TemporaryState::Consumed || self.is_remote() && self.spec.safe_temporary_files;
        if is_safe && handle.location == self.location() {
            return Ok(Probe::Published);
        }
        Ok(if self.has_file(path, handle.size, sha256).await? {
            Probe::Published
        } else {
            Probe::Unknown
        })
    }

    /// Removes the temporary objects that earlier runs of the transfer have left, except those of the `needed` handles.
    ///
    /// These must be all handles of the records as this run found them. Earlier runs can no longer commit, so nobody will
    /// publish any other of their objects. On a remote server, subfolders are not searched.
    pub async fn remove_orphans(&self, needed: &[Handle]) -> Result<(), Fault> {
        let endpoint = self.endpoint;
        let folder = &self.spec.path;
        let names = endpoint.temporaries(folder, &self.run.tag).or_fault(endpoint).await?;
        // Any target in the folder leads to the same temporary objects.
        let target = folder.join(b"file");
        let target = target.map_err(|error| Fault::new(FaultKind::Permanent, error))?;
        for name in names {
            let is_needed = needed.iter().any(|handle| handle.temporary.as_ref() == Some(&name));
            if !is_needed && self.run.is_from_earlier_run(&name) && !is_aside(name.as_bytes()) {
                endpoint.discard(&target, &name).or_fault(endpoint).await?;
            }
        }
        Ok(())
    }
}
