//! The operations of administrators on single files. The admin API has authorized them.
//!
//! Each adds what it learns to a [`HandledFile`]. The caller then passes its event to [`AdminFiles::record`], also
//! after a failure. Only regular files are accepted, and no symbolic link is followed.

use std::io;
use std::sync::Arc;

use argosy_events::tracking::{NotIndexed, PendingTransfer, Tracking, TrackingState};
use argosy_events::{Event, HandledFile, Outcome, Stage};
use argosy_model::catalog::archive::ArchiveReason;
use argosy_model::catalog::tables::quota_usage::Amount;
use argosy_model::catalog::{ObjectId, StoragePath};
use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use argosy_model::path::{VirtualPath, fold_case};
use argosy_storage::names::is_reserved;
use argosy_storage::{TrustedPolicy, WritableFile};
use argosy_util::error::Message;
use futures_util::{FutureExt, StreamExt, TryStreamExt};

use crate::context::{check_names, check_not_reserved, check_partner};
use crate::events::tracking::identify;
use crate::storages::encryption::check_plain_upload;
use crate::tree::changed_error;
use crate::upload::scan::sealed_content;
use crate::{
    Attributes, ByteStream, Endpoint, FileType, FileVersion, Handover, Inner, Keep, Move, OpenOptions, Vfs, VfsError,
};

/// The access of administrators to the files of every storage. Clones are cheap.
#[derive(Clone)]
pub struct AdminFiles(pub(crate) Arc<Inner>);

/// The content of a new file.
pub struct FileUpload {
    /// The data.
    pub content: ByteStream,
    /// Its length in bytes. With any other, nothing is published.
    pub size: u64,
    /// Whether an existing file is replaced.
    pub replace: bool,
}

impl Vfs {
    /// Returns the means for administrators to handle files.
    pub fn admin_files(&self) -> AdminFiles {
        AdminFiles(self.inner.clone())
    }
}

impl AdminFiles {
    /// Returns the storage of `location`, if that is a path which a client could use.
    pub(crate) fn endpoint(&self, location: &StoragePath) -> Result<Endpoint, VfsError> {
        let view = (self.0.view)();
        self.0.check_serving(&view)?;
        check_partner(&view, &location.storage)?;

        let storage = view.storages.get(&location.storage).ok_or(VfsError::NotFound)?;
        check_not_reserved(&location.path, is_reserved)?;
        if storage.spec.is_remote() {
            check_names(&storage.spec, location.path.components())?;
        }

        Ok(self.0.endpoint("admin", storage))
    }

    /// Like [`Self::endpoint`], for the path of a new file.
    pub(crate) fn target_endpoint(&self, location: &StoragePath) -> Result<Endpoint, VfsError> {
        let endpoint = self.endpoint(location)?;
        let name = location.path.file_name().ok_or(VfsError::IsFolder)?;

        check_not_reserved(&location.path, |name| fold_case(name).starts_with(b".argosy-"))?;
        check_names(&endpoint.storage().spec, std::iter::once(name))?;
        Ok(endpoint)
    }

    /// Returns the partners that have sent the file at `location`, or out of whose folders it was moved. Does not access
    /// the storage.
    ///
    /// # Errors
    /// Fails if the audit log has not indexed the file's events yet.
    pub async fn owners(&self, location: &StoragePath) -> Result<Vec<ObjectId>, VfsError> {
        let Some(tracker) = &self.0.hooks.tracker else {
            return Ok(Vec::new());
        };

        let Some(placed) = tracker.find_since(location, UnixMillis(0)).await.map_err(not_indexed)? else {
            return Ok(Vec::new());
        };
        let mut owners = tracker.former_owners(&placed).await.map_err(not_indexed)?;

        let view = (self.0.view)();
        owners.extend(placed.tracking.sending_partners(&**tracker, &view).await);
        Ok(owners)
    }

    /// Returns the attributes of `file`, and adds its size and its identity.
    pub async fn look_up(&self, file: &mut HandledFile) -> Result<Attributes, VfsError> {
        let location = file.location();
        let endpoint = self.endpoint(&location)?;

        let found = endpoint.caller().attributes(&location.path).await?;
        match found.file_type {
            FileType::File => {}
            FileType::Folder => return Err(VfsError::IsFolder),
            FileType::Partial => return Err(VfsError::NotFound),
            FileType::Link | FileType::Other => {
                return Err(VfsError::Unsupported("the path is not a regular file".into()));
            }
        }

        file.size = Some(found.size);
        if let Some(placed) = endpoint.placement(&location.path, FileVersion::of(&found)) {
            file.tracking = Some(placed.tracking);
        } else if let Some(tracker) = &self.0.hooks.tracker {
            file.tracking = identify(tracker.find(&location).await, &found);
        }
        Ok(found)
    }

    /// Starts to read `file`.
    pub async fn download(&self, file: &mut HandledFile) -> Result<ByteStream, VfsError> {
        self.look_up(file).await?;
        read(&self.endpoint(&file.location())?, &file.path).await
    }

    /// Durably creates `file` and any missing folders, with `administrator` as its sender.
    pub async fn upload(
        &self,
        file: &mut HandledFile,
        administrator: &str,
        upload: FileUpload,
    ) -> Result<(), VfsError> {
        let endpoint = self.target_endpoint(&file.location())?;
        let size = upload.size;

        let _room = endpoint.hold_quota(&file.path, size, upload.replace, None).await?;
        self.write(&endpoint, &file.path, upload).boxed().await?;

        file.size = Some(size);
        file.tracking = Tracking::for_administrator(self.0.clock.now(), administrator);
        self.describe_arrival(file, size);
        Ok(())
    }

    /// Moves `file` to the archive.
    pub async fn delete(&self, file: &mut HandledFile) -> Result<(), VfsError> {
        let found = self.look_up(file).await?;
        let endpoint = self.endpoint(&file.location())?;

        let keep = Keep::As(ArchiveReason::Deleted);
        if !endpoint.remove(&file.path, FileVersion::of(&found), true, keep).await? {
            return Err(VfsError::Unsupported("the file has just changed, and was kept".into()));
        }
        Ok(())
    }

    /// Renames or moves `file` to its target, and creates any missing folders. Never replaces a file.
    pub async fn relocate(&self, file: &mut HandledFile) -> Result<(), VfsError> {
        let from = file.location();
        let to = file.final_location();
        let source = self.endpoint(&from)?;
        let target = self.target_endpoint(&to)?;
        let (backend, request) = source.caller().request_change(&from.path)?;
        let (_, target_request) = target.caller().request_change(&to.path)?;

        let found = self.look_up(file).await?;
        if from == to {
            return Err(VfsError::Exists);
        }
        self.check_hold_follows(file, &found)?;
        self.check_undelivered(file, found.size).await?;

        let _room = target.hold_quota_for_move(&from, &to.path, found.size).await?;
        let how = Move {
            is_unused: false,
            version: Some(FileVersion::of(&found)),
        };
        let renamed = if from.storage == to.storage {
            let rename = || backend.move_file(&request, &target_request.mounted, how);
            target.create_in_folder(&to.path, rename).await
        } else {
            Err(VfsError::CrossesStorages)
        };

        match renamed {
            Ok(()) => {
                let moved = Amount::file(found.size);
                self.0.record_unlimited(&request.mounted, Amount::ZERO - moved);
                self.0.record_unlimited(&target_request.mounted, moved);
            }
            // A rename can also cross file systems within one storage.
            Err(VfsError::CrossesStorages) => self.move_by_copy(&from, &to, &found).boxed().await?,
            Err(error) => return Err(error),
        }

        let now = self.0.clock.now();
        // A download has given the file of another program this ID, if there was one.
        file.tracking = file.tracking.take().or(self.0.found_tracking(Some(from), &found));
        file.tracking
            .get_or_insert_with(|| Tracking::derive(now, format!("{to} {}", now.0).as_bytes()));
        self.describe_arrival(file, found.size);
        Ok(())
    }

    /// Refuses to put `file` into the source of a transfer that may have delivered it.
    ///
    /// A transfer recognizes a file that is renamed within its source, and takes any other for a new one.
    async fn check_undelivered(&self, file: &HandledFile, size: u64) -> Result<(), VfsError> {
        let Some(tracker) = &self.0.hooks.tracker else {
            return Ok(());
        };
        let Some(tracking) = &file.tracking else { return Ok(()) };

        let before = self.pending_transfers(&file.location(), size);
        let after = self.pending_transfers(&file.final_location(), size);
        let mut entered: Vec<Name> = after.into_iter().map(|next| next.transfer).collect();
        entered.retain(|name| before.iter().all(|known| known.transfer != *name));
        if entered.is_empty() {
            return Ok(());
        }

        let Some(tracked) = tracker.file(&tracking.id).await.map_err(not_indexed)? else {
            return Ok(());
        };
        let is_repeated = tracked.deliveries.iter().any(|delivery| {
            let may_have_it = delivery.delivered_at.is_some() || delivery.state == TrackingState::InDoubt;
            may_have_it && entered.contains(&delivery.transfer)
        });
        if is_repeated {
            return Err(VfsError::Unsupported(Message::hinted(
                "a transfer would take the file again, although one of its destinations may already have it",
                "use `argosy file resend`, which can also send it to only one destination",
            )));
        }
        Ok(())
    }

    /// Copies a file, which was `found` at `from`, and then removes it.
    async fn move_by_copy(&self, from: &StoragePath, to: &StoragePath, found: &Attributes) -> Result<(), VfsError> {
        let source = self.endpoint(from)?;
        let target = self.target_endpoint(to)?;
        let version = FileVersion::of(found);
        if source.has_writer(&from.path).await {
            return Err(VfsError::InUse);
        }

        // This runs after the last chunk, so that a copy of two versions is never published.
        let unchanged = {
            let source = source.clone();
            let path = from.path.clone();
            async move {
                if source.version(&path).await? != Some(version) {
                    return Err(changed_error());
                }
                Ok(bytes::Bytes::new())
            }
        };
        let content = read(&source, &from.path).await?;
        let upload = FileUpload {
            content: content.chain(unchanged.into_stream()).boxed(),
            size: found.size,
            replace: false,
        };
        self.write(&target, &to.path, upload).await?;

        // A file that has replaced the original by now is a new one, and stays. The archive has what a program still writes.
        let keep = Keep::As(ArchiveReason::Deleted);
        match source.remove(&from.path, version, true, keep).await {
            Ok(_) => Ok(()),
            Err(error) => Err(VfsError::Io(Message::caused(
                "the file was copied, but the original could not be removed",
                &error,
            ))),
        }
    }

    /// Stages, scans, publishes and counts a file. The caller holds room for it in the quotas.
    pub(crate) async fn write(
        &self,
        endpoint: &Endpoint,
        path: &VirtualPath,
        upload: FileUpload,
    ) -> Result<(), VfsError> {
        let size = upload.size;
        let replaced = endpoint.replaced_by(path, upload.replace).await?;

        let (backend, request) = endpoint.caller().request_change(path)?;
        let mut request = endpoint
            .caller()
            .keeping(request, Keep::replaced_if(upload.replace), None)
            .await;
        request.caller.policy = Arc::new(TrustedPolicy {
            mounted: request.mounted.clone(),
            follows_links: false,
            replaces: upload.replace,
        });
        let options = OpenOptions {
            write: true,
            create: true,
            truncate: true,
            inspect: endpoint.storage().spec.scanner.is_some(),
            ..OpenOptions::default()
        };

        let _counted = self.0.count_upload(endpoint.storage());
        let open = || backend.open_for_writing(&request, &options);
        let staged = endpoint.create_in_folder(path, open).await?;

        let filled = fill(endpoint, path, &*staged, upload).await;
        if let Err(error) = filled.and_then(|()| check_plain_upload(&(self.0.view)(), endpoint.storage())) {
            staged.release(false).await;
            return Err(error);
        }
        staged.commit().await?;

        let growth = Amount::file(size) - replaced.map_or(Amount::ZERO, Amount::file);
        self.0.record_unlimited(&request.mounted, growth);
        Ok(())
    }

    pub(crate) fn pending_transfers(&self, location: &StoragePath, size: u64) -> Vec<PendingTransfer> {
        match self.0.hooks.pending_transfers {
            Some(find) => find(&(self.0.view)(), location, size, self.0.clock.now()),
            None => Vec::new(),
        }
    }

    /// Notes that `file` has arrived at its final location, unless its name there is temporary.
    pub(crate) fn describe_arrival(&self, file: &mut HandledFile, size: u64) {
        let location = file.final_location();
        let temporary_names = (self.0.view)().settings().temporary_names;

        file.arrived = !temporary_names.contains(location.path.file_name().unwrap_or_default());
        if file.arrived {
            file.pending = self.pending_transfers(&location, size);
        }
    }

    /// Records the event of an operation, and tells the transfers what has changed.
    ///
    /// # Errors
    /// Fails if the event cannot be written, and `audit.on_failure` is `refuse`.
    pub async fn record(&self, event: Event) -> Result<(), VfsError> {
        if let Some(tracker) = &self.0.hooks.tracker {
            tracker.observe(&event);
        }

        let is_change = event.outcome() == Outcome::Success && !matches!(event, Event::AdminFileDownloaded { .. });
        let is_upload = matches!(event, Event::AdminFileUploaded { .. });
        let file = event.handled_file().cloned();
        self.0.journal.record(event);

        if let Some(file) = file
            && is_change
        {
            let now = self.0.clock.now();
            let finished = Handover {
                finished: Some(now),
                ..Handover::new(file.size.unwrap_or_default(), now)
            };
            if !is_upload {
                let removed = Handover {
                    is_present: false,
                    ..Handover::new(0, now)
                };
                self.0.announce_handover(&file.location(), removed);
            }
            if let Some(location) = file.arrival() {
                self.0.announce_handover(&location, finished);
            }
        }

        // The index has only synced events, and the administrator is about to look the file up.
        let _ = self.0.journal.wait_until(Stage::Synced).await;
        self.0.acknowledge(Ok(())).await
    }
}

fn not_indexed(_: NotIndexed) -> VfsError {
    let detail = "this node's audit log does not say yet whose file it is";
    VfsError::Io(Message::hinted(detail, "try again later, or use another node"))
}

/// Starts to read a file, unless that would take it away from a transfer.
async fn read(endpoint: &Endpoint, path: &VirtualPath) -> Result<ByteStream, VfsError> {
    if !endpoint.capabilities().repeatable_reads {
        let reason = "this server gives out each file only once, so only a transfer may read it";
        return Err(VfsError::Unsupported(reason.into()));
    }
    endpoint.read(path, 0).await
}

/// Writes the content of `upload` to `staged`, and scans it if the storage has a scanner.
async fn fill(
    endpoint: &Endpoint,
    path: &VirtualPath,
    staged: &dyn WritableFile,
    FileUpload { mut content, size, .. }: FileUpload,
) -> Result<(), VfsError> {
    let wrong_size = || VfsError::Unsupported(Message::new(format!("the content does not have {size} bytes")));
    staged.expect_size(size).await?;

    let mut written = 0;
    while let Some(chunk) = content.try_next().await? {
        let length = chunk.len() as u64;
        if length > size - written {
            return Err(wrong_size());
        }
        if length > 0 {
            staged.write_at(written, chunk).await?;
        }
        written += length;
    }
    if written != size {
        return Err(wrong_size());
    }

    if endpoint.storage().spec.scanner.is_none() {
        return Ok(());
    }
    staged.seal().await?;
    let sealed = sealed_content(staged, size).map_err(io::Error::other).boxed();
    endpoint.scan(path, size, sealed).await
}
