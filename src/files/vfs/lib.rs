//! An account's view of storage: mounts, permissions, staged uploads and file events.
//!
//! Every protocol reaches files through [`Vfs`], which authorizes each operation against the latest view of the
//! catalog. A staged upload becomes visible only when it is committed.
//!
//! - Every call checks the session, the account and the permission against the latest view. An open file repeats the
//!   check on each read, write and commit, using a cached result until the view changes. If a path goes through a
//!   symbolic link, the resolved path is authorized too.
//! - A new or truncated file is staged and published on commit. An interrupted one is a *partial upload*, which the
//!   account can see, remove, or resume by opening it for writing without truncation.
//! - An upload to a folder that a transfer empties is stored under its ID, and has its name through a replicated record.
//! - `write` is enough to finish, verify or withdraw an upload of the account's own, until it has been handed over.
//! - An existing file that cannot be changed in place is edited in a copy, which a sync or the commit publishes.
//! - What is deleted or replaced on our own storages goes to the [archive].
//! - The VFS makes no system calls. Each operation is one call to the [backend](argosy_storage::Backend) of a storage,
//!   which asks back for the permissions that depend on what it finds.
//! - The node's own jobs use a [`SystemCaller`] instead of a session, transfers an [`Endpoint`], and administrators
//!   [`AdminFiles`].

pub mod archive;
mod commit_queue;
mod context;
mod edit;
mod events;
mod file;
mod handle;
pub mod limits;
mod listing;
mod moves;
mod partner_folders;
mod permissions;
mod properties;
pub mod quota;
mod record;
pub mod removal;
pub mod storages;
mod system;
mod task;
mod testing;
#[cfg(test)]
mod tests;
pub mod tree;
mod upload;
mod writers;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use archive::client::Archiving;
pub use archive::job::Keep;
use argosy_events::{ArrivalRoute, FileVerb, Journal};
use argosy_model::catalog::{AgeSource, ObjectId, Operation, View, ViewSource};
use argosy_model::clock::Clock;
use argosy_model::path::VirtualPath;
use argosy_session::Session;
pub use argosy_storage::object::MemoryBudget;
use argosy_storage::posix::{Faults, Posix};
pub use argosy_storage::{
    ASIDE_PREFIX, AttributeChange, Attributes, BufferPool, ByteStream, Chunk, CleanupStats, Entry, FileType,
    FileVersion, FileWriter, FsStats, Move, NewUpload, OpenOptions, Precondition, ProbeError, ProbeTarget,
    StorageError as VfsError, TemporaryState, UploadState,
};
use argosy_storage::{Environment, MountedPath, NewName, Policy};
use argosy_util::error::Message;
use bytes::Bytes;
use context::{MountRelation, OpContext, check_new_name};
pub use events::audit::failed_outcome;
pub use events::tracking::PendingTransfers;
pub use events::tracking::is_logged_copy;
use events::tracking::stored_at;
use file::{BackendFile, FileKind, OpenFileInner};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
pub use handle::OpenFile;
pub use handle::after_download::PendingDownload;
pub use handle::hash_copy::{HashAlgorithm, HashRequest, IncrementalHash};
use handle::limits::HandleLimiter;
use handle::rate_limit::RateLimiter;
pub use listing::Listing;
pub use listing::latest::LatestListing;
pub use listing::ls_format::{full_time_line, long_line, owner_name, push_name};
use parking_lot::Mutex;
pub use permissions::Permissions;
pub use quota::{QuotaAccounting, QuotaHold, QuotaStatus};
pub use record::Departure;
pub use record::handover::{ArrivalHook, FileArrival, Handover};
use record::table::Records;
use storages::backends::Backends;
pub use storages::backends::{ObjectContextSource, RemoteBackendFactory};
use storages::health::{Health, HealthMonitor};
pub use system::SystemCaller;
pub use system::administrator::{AdminFiles, FileUpload};
pub use system::endpoint::Endpoint;
use tokio::sync::Semaphore;
use upload::allowance::Purpose;
pub use upload::next::name_as_sent;
pub use upload::open::OPEN_UPLOADS;
use upload::overlap::Overlap;
use upload::partial::PartialView;
pub use upload::resumable::ResumableUpload;
pub use upload::scan::{ScanRequest, ScanVerdict, Scanner};
pub use writers::GROWTH_TIME;

/// Entry point for all file operations. There is one per node; clones are cheap.
#[derive(Clone)]
pub struct Vfs {
    inner: Arc<Inner>,
    /// Protocol name recorded in events. Defaults to the session's protocol.
    protocol: Option<&'static str>,
    /// ID of the calling client within its session. A client sees its own staged uploads under their target names. With
    /// `None`, no staged uploads are visible.
    client: Option<u64>,
    /// Peer address recorded in events. Defaults to the session's peer.
    peer: Option<SocketAddr>,
    /// Whether files that are created or renamed through this handle are recorded as `file-arrived`.
    records_arrivals: bool,
    hands_over_at_once: bool,
    /// See [`Vfs::with_own_block`].
    own_block: Option<u64>,
    partial_view: PartialView,
    archiving: Archiving,
}

/// What the VFS needs from the crates above it. A node provides everything; a test only what it uses.
#[derive(Default)]
pub struct VfsHooks {
    /// Operations are rejected while this age exceeds the `max_staleness` setting.
    pub leader_contact_age: Option<AgeSource>,
    /// Scans files. Without it, no file that needs a scan is accepted.
    pub scanner: Option<Arc<dyn Scanner>>,
    /// Called for each `file-arrived` on this node, and for each file that a transfer publishes from it.
    pub arrival_hook: Option<ArrivalHook>,
    /// Replicates the records of uploads. Without it, every upload is published at its close.
    pub node: Option<argosy_node::NodeHandle>,
    /// Knows the tracking IDs of files. Without it, events have none.
    pub tracker: Option<Arc<dyn argosy_events::tracking::Tracker>>,
    /// Yields the field `pending` of events.
    pub pending_transfers: Option<PendingTransfers>,
    /// Gives object storages their keys, memory and metrics.
    pub object_context: Option<ObjectContextSource>,
    /// Enables remote storages, whose operations fail otherwise.
    pub remote_factory: Option<RemoteBackendFactory>,
    /// Provides the keys of encrypted storages, on which no file can be opened otherwise.
    pub keys: Option<Arc<dyn argosy_storage::encrypted::KeySource>>,
}

struct Inner {
    this: Weak<Self>,
    hooks: VfsHooks,
    view: ViewSource,
    clock: Clock,
    journal: Journal,
    backends: Backends,
    encryption: storages::encryption::Encryption,
    gates: storages::moving::Gates,
    manifests: storages::moving::Manifests,
    edits: edit::Edits,
    posix: Arc<Posix>,
    quotas: Arc<QuotaAccounting>,
    tracked_files: quota::TrackedFiles,

    handle_limiter: Arc<HandleLimiter>,
    health: Arc<Health>,
    rate_limiter: Arc<RateLimiter>,
    /// Limits the files that are hashed after their event was recorded.
    background_hashes: Arc<Semaphore>,
    /// Next ID for [`Vfs::for_client`].
    next_client: AtomicU64,
    records: Records,
    moves: moves::RunningMoves,
    open_uploads: Arc<upload::open::OpenUploads>,
    /// The accounts of partners whose folders this node has found.
    checked_accounts: Mutex<BTreeSet<(ObjectId, u64)>>,
    /// The limit on the scans of each storage that has any in progress.
    scan_turns: Mutex<BTreeMap<ObjectId, Weak<Semaphore>>>,
    confirmed_downloads: handle::after_download::ConfirmedDownloads,
    /// Keeps an account from filling the queue of a scanner.
    scan_permits: argosy_session::permits::AccountPermits,
    /// The same for all accounts of a tenant, under the tenant's name.
    tenant_scan_permits: argosy_session::permits::AccountPermits,
    /// Held while a quarantine is measured and added to.
    quarantine_lock: tokio::sync::Mutex<()>,
    room: archive::room::Rooms,
    downloads: archive::client::RecentDownloads,
}

impl Inner {
    /// Fails if `view` is older than the configured maximum staleness, or if an operation could not be recorded.
    fn check_serving(&self, view: &View) -> Result<(), VfsError> {
        self.check_journal(view)?;
        let stale = self
            .hooks
            .leader_contact_age
            .as_ref()
            .and_then(|leader_contact_age| view.staleness_error(|| leader_contact_age()));
        stale.map_or(Ok(()), |reason| Err(VfsError::Stale(reason)))
    }
}

impl Vfs {
    /// Creates the VFS. `node` is this node's ID, which becomes part of the names of staged files.
    pub fn new(view: ViewSource, clock: Clock, journal: Journal, node: u64, hooks: VfsHooks) -> Self {
        let view = storages::standby::guard_views(view);
        Self::with_faults(view, clock, journal, node, hooks, Faults::default())
    }

    fn with_faults(
        view: ViewSource,
        clock: Clock,
        journal: Journal,
        node: u64,
        hooks: VfsHooks,
        faults: Faults,
    ) -> Self {
        let health = Arc::<Health>::default();
        let instance_id = argosy_storage::names::random_bits().unwrap_or_default();
        let environment = Environment {
            node,
            instance_id,
            clock: clock.clone(),
            buffers: Arc::default(),
            monitor: Arc::new(HealthMonitor {
                health: health.clone(),
                journal: journal.clone(),
            }),
        };

        let records = Records::new(hooks.node.clone());

        Self {
            inner: Arc::new_cyclic(|this| Inner {
                this: this.clone(),
                hooks,
                quotas: QuotaAccounting::new(view.clone(), clock.clone()),
                view,
                clock,
                journal,
                posix: Posix::new(environment.clone(), faults),
                backends: Backends::new(environment),
                encryption: Default::default(),
                gates: Default::default(),
                manifests: Default::default(),
                edits: Default::default(),
                tracked_files: Default::default(),
                handle_limiter: HandleLimiter::from_rlimit(),
                health,
                rate_limiter: Arc::default(),
                background_hashes: Arc::new(Semaphore::new(limits::MAX_BACKGROUND_HASHES)),
                next_client: AtomicU64::new(1),
                records,
                moves: Default::default(),
                open_uploads: Arc::default(),
                checked_accounts: Mutex::default(),
                scan_turns: Mutex::default(),
                confirmed_downloads: Default::default(),
                scan_permits: Default::default(),
                tenant_scan_permits: Default::default(),
                quarantine_lock: Default::default(),
                room: Default::default(),
                downloads: Default::default(),
            }),
            protocol: None,
            client: Some(0),
            peer: None,
            records_arrivals: true,
            hands_over_at_once: false,
            own_block: None,
            partial_view: PartialView::Hidden,
            archiving: Archiving::Normal,
        }
    }

    /// Returns a handle that records events under `protocol`, for sessions that use more than one protocol.
    pub fn with_protocol(&self, protocol: &'static str) -> Self {
        Self {
            protocol: Some(protocol),
            ..self.clone()
        }
    }

    /// Returns a handle for one of several clients that share a session. Until they are published, that client's
    /// uploads are visible only through this handle.
    pub fn for_client(&self) -> Self {
        Self {
            client: Some(self.inner.next_client.fetch_add(1, Ordering::Relaxed)),
            ..self.clone()
        }
    }

    /// Returns a handle for requests that cannot be attributed to a client. Uploads are not visible through it until
    /// they are published.
    pub fn for_requests(&self) -> Self {
        Self {
            client: None,
            ..self.clone()
        }
    }

    /// Returns a handle that records `peer` in events, for sessions that span several connections.
    pub fn for_peer(&self, peer: SocketAddr) -> Self {
        Self {
            peer: Some(peer),
            ..self.clone()
        }
    }

    fn with_archiving(&self, archiving: Archiving) -> Self {
        Self {
            archiving,
            ..self.clone()
        }
    }

    fn context(&self, session: &Arc<Session>) -> OpContext {
        let origin = (
            self.protocol.unwrap_or(session.protocol()),
            self.peer.unwrap_or(session.peer),
        );
        let mut context = OpContext::new(self.inner.clone(), session.clone(), origin, self.client);
        context.records_arrivals = self.records_arrivals;
        context.hands_over_at_once = self.hands_over_at_once;
        context.own_block = self.own_block;
        context.partial_view = self.partial_view.clone();
        context.archiving = self.archiving.clone();
        context
    }

    /// Returns the attributes of `path`, following a final symbolic link if `follow` is set.
    ///
    /// Requires the list permission on the parent folder, or any permission on the path itself.
    pub async fn attributes(
        &self,
        session: &Arc<Session>,
        path: &VirtualPath,
        follow: bool,
    ) -> Result<Attributes, VfsError> {
        let context = self.context(session);
        let path = &context.as_meant(path);
        let Some(mounted) = context.locate(path)? else {
            return match context.mount_relation(path)? {
                MountRelation::Ordinary => Err(VfsError::NotFound),
                _ => Ok(listing::virtual_folder(self.inner.clock.now())),
            };
        };

        context.authorize_stat(path)?;
        let (backend, request) = context.request(mounted);
        match backend.stat(&request, follow).await {
            Err(VfsError::NotFound) if context.mount_relation(path)? == MountRelation::LeadsToMount => {
                Ok(listing::virtual_folder(self.inner.clock.now()))
            }
            Ok(mut file) if file.file_type == FileType::File => {
                if context.own_block.is_some() {
                    let location = request.mounted.clone().into();
                    context.confirm_upload(&location, &file).boxed().await;
                }

                let edit = context.own_edit(&request.mounted).await;
                match edit.and_then(|edit| edit.changed_size()) {
                    Some(size) => file.size = size,
                    None => context.present_if_held(&request.mounted, &mut file),
                }
                Ok(file)
            }
            result => context.present_at(path, result?),
        }
    }

    /// Returns the session's permissions in the latest view, so that a caller can avoid offering operations that would
    /// be denied. Does not access any storage. Each operation is authorized again when it is performed.
    pub fn permissions(&self, session: &Arc<Session>) -> Result<Permissions, VfsError> {
        let access = self.context(session).access()?;
        let service = session.service.clone();
        Ok(Permissions { access, service })
    }

    /// Makes `folder` the session's start folder, and creates it if necessary. The session stays at the root only if the
    /// folder cannot exist, so that files do not go elsewhere after an outage.
    pub fn enter_start_folder<'a>(&'a self, session: &'a Arc<Session>, folder: VirtualPath) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let is_usable = async {
                match self.attributes(session, &folder, true).await {
                    Err(VfsError::NotFound) => {}
                    Ok(found) => return found.file_type == FileType::Folder,
                    Err(error) => return !matches!(error, VfsError::NotFolder | VfsError::OutOfTokenScope(_)),
                }

                let ancestors: Vec<_> = std::iter::successors(Some(folder.clone()), VirtualPath::parent).collect();
                for path in ancestors.iter().rev() {
                    let may_create = self.context(session).authorize(Operation::MakeFolder, path).is_ok();
                    if may_create && self.attributes(session, path, true).await == Err(VfsError::NotFound) {
                        let _ = self.create_folder(session, path, None).await;
                    }
                }
                self.attributes(session, &folder, true).await != Err(VfsError::NotFound)
            };

            if tokio::time::timeout(limits::START_FOLDER_TIMEOUT, is_usable)
                .await
                .unwrap_or(true)
            {
                session.set_start_folder(folder);
            }
        })
    }

    /// Opens or creates a file.
    ///
    /// A new or truncated file is staged and published by [`OpenFile::commit`]. So is an existing file that is written
    /// from offset 0 and given the size that was written. Other writes to it are made in place or in a copy, at the latest
    /// on sync or commit.
    /// A partial upload of the account is resumed, which takes it over from its current writer.
    pub async fn open(
        &self,
        session: &Arc<Session>,
        path: &VirtualPath,
        options: &OpenOptions,
    ) -> Result<OpenFile, VfsError> {
        let mut context = self.context(session);
        let path = &if !options.write || options.append {
            context.as_meant(path)
        } else {
            path.clone()
        };
        let mut result = Self::open_file(&context, path, options).await;

        if let Err(denied @ VfsError::Denied(Operation::Overwrite | Operation::Append)) = result {
            result = Self::reopen_upload(&mut context, path, options, denied).boxed().await;
        }

        match &result {
            Err(error) if options.write && options.create => context.record_refused_upload(path, error),
            Err(error) => context.record(FileVerb::OpenFailed, path, None, Some(error)),
            Ok(_) => {}
        }
        result
    }

    /// Opens an upload that the account has not handed over, or the next one of its name. Fails with `denied` for any other
    /// file.
    async fn reopen_upload(
        context: &mut OpContext,
        path: &VirtualPath,
        options: &OpenOptions,
        denied: VfsError,
    ) -> Result<OpenFile, VfsError> {
        if let Some(allowance) = context.allow(Purpose::Change, path).await {
            if options.truncate && context.own_name(path).is_some() {
                allowance.accept_next_file();
            }
            context.note_use(&allowance.location).await;
            return Self::open_file(context, path, options).await;
        }

        if options.append || !options.create {
            return Err(denied);
        }
        let next = context.path_of_next(path).await.ok_or(denied)?;
        context.must_write_all = !options.truncate;
        Self::open_file(context, &next, options).await
    }

    /// Opens `path` for reading. Returns `None` for a folder without recording a failed open, for callers that accept
    /// both files and folders.
    pub async fn open_unless_folder(
        &self,
        session: &Arc<Session>,
        path: &VirtualPath,
    ) -> Result<Option<OpenFile>, VfsError> {
        let context = self.context(session);
        let options = OpenOptions {
            read: true,
            ..OpenOptions::default()
        };
        let error = match Self::open_file(&context, path, &options).await {
            Ok(file) => return Ok(Some(file)),
            Err(error) => error,
        };
        let attributes = self.attributes(session, path, true).await;
        if attributes.is_ok_and(|attributes| attributes.file_type == FileType::Folder) {
            return Ok(None);
        }
        context.record(FileVerb::OpenFailed, path, None, Some(&error));
        Err(error)
    }

    async fn open_file(context: &OpContext, path: &VirtualPath, options: &OpenOptions) -> Result<OpenFile, VfsError> {
        context.admit().await?;
        if options.write {
            context.await_move(path, storages::moving::Work::Upload).await?;
        }
        let mut context = context.clone();
        context.closing_tracking = options.write.then(Arc::default);
        let context = &context;

        let (backend, request) = context.request_open(options.operation(), path)?;
        options.validate()?;
        if options.write && context.leads_to_mount(path)? {
            return Err(VfsError::IsFolder);
        }

        // A retry cannot be compared with a file that it overwrites in place.
        if context.is_retry() && request.mounted.storage.spec.capabilities().visible_uploads {
            return Err(VfsError::Denied(Operation::Overwrite));
        }

        // Under an allowance, a file is edited in a copy, so that nothing changes after the allowance has ended.
        let is_allowed_edit = !context.allowances.is_empty() && !options.truncate;
        let needs_copy = options.write
            && (is_allowed_edit
                || !context.scanners(&request.mounted)?.is_empty()
                || context.may_refuse_parts(&request.mounted));
        let options = &OpenOptions {
            inspect: options.inspect || needs_copy,
            ..options.clone()
        };

        let slot = context.inner.handle_limiter.acquire(&context.session)?;
        context.check_orphans(&request.mounted.clone().into()).await?;
        context.publish_own_edits(&request.mounted).await?;

        if !options.write {
            let file = backend.open_for_reading(&request).await?;
            if file.open_result().is_resumed {
                return Err(VfsError::Denied(Operation::Read));
            }

            if let Some(attributes) = &file.open_result().attributes {
                context.check_allowance(attributes);
            }

            let context = context.about_opened(file.open_result()).await;
            context.check_finished(&*file).await?;
            let file = BackendFile::Reading(file);
            let mut file = OpenFileInner::new(&context, file, FileKind::Ordinary, false, slot);
            file.ends_when_published = !backend.capabilities().edits_in_place;
            return Ok(OpenFile::new(file));
        }

        context.make_room(&request.mounted, 0).await;
        let (mut file, mut kind) = FileKind::open(&*backend, &request, options).await?;
        if file.open_result().existing_size.is_some() {
            context.identify_target(stored_at(&file.open_result().location)).await;
        }
        let context = context.about_opened(file.open_result()).await;

        let edits_in_place = backend.capabilities().edits_in_place;
        if let Some(base) = file.open_result().attributes.clone()
            && (options.inspect || !edits_in_place)
        {
            file = context.open_edit(file, base, options).await?;
            kind = FileKind::Edit;
        }

        let overlap = match Overlap::of(&context, &*file, options).boxed().await {
            Ok(overlap) => overlap,
            Err(error) => {
                file.release(true).await;
                return Err(error);
            }
        };

        let mut file = OpenFileInner::new(&context, BackendFile::Writing(file), kind, options.append, slot);
        file.overlap = overlap.into();
        file.is_reading_partial = options.read && file.file.open_result().is_resumed;
        file.ends_when_published = !edits_in_place;
        file.charge_creation().await.map(OpenFile::new)
    }

    /// Changes the attributes of `path`, following a final symbolic link.
    pub async fn set_attributes(
        &self,
        session: &Arc<Session>,
        path: &VirtualPath,
        change: &AttributeChange,
    ) -> Result<(), VfsError> {
        self.change_attributes(session, path, change, true).await
    }

    /// Changes the attributes of `path` without following a final symbolic link. Only the times of a link can be
    /// changed.
    pub async fn set_link_attributes(
        &self,
        session: &Arc<Session>,
        path: &VirtualPath,
        change: &AttributeChange,
    ) -> Result<(), VfsError> {
        self.change_attributes(session, path, change, false).await
    }

    async fn change_attributes(
        &self,
        session: &Arc<Session>,
        path: &VirtualPath,
        change: &AttributeChange,
        follow: bool,
    ) -> Result<(), VfsError> {
        let change = change.clone();
        let apply = |context: OpContext, path: VirtualPath| async move {
            let apply = |context| Self::apply_attributes(context, &path, &change, follow);
            match change.size {
                Some(_) => apply(context).await,
                None => context.describe_upload(&path, apply).await,
            }
        };

        let context = self.context(session);
        let path = context.as_meant(path);
        context.change_path(FileVerb::AttributesSet, &path, apply).await
    }

    async fn apply_attributes(
        context: OpContext,
        path: &VirtualPath,
        change: &AttributeChange,
        follow: bool,
    ) -> Result<(), VfsError> {
        // `Write` is enough for the session's own upload. Which permission applies is known only after the lookup.
        let mounted = context.locate_authorized(Operation::SetAttributes, path);
        let mounted = mounted.or_else(|error| context.locate_authorized(Operation::Write, path).or(Err(error)))?;

        if let Some(edit) = context.own_edit(&mounted).await
            && follow
            && (change.size.is_some() || edit.changed_size().is_some())
        {
            return edit.set_attributes(change).await;
        }

        // Resizing a published file needs `Overwrite`, but resizing the client's own upload does not.
        let edits_in_place = context.inner.backend(&mounted.storage).capabilities().edits_in_place;
        let needs_copy = change.size.is_some() && (!edits_in_place || !context.scanners(&mounted)?.is_empty());
        if change.size.is_some() {
            context.identify_target(context.storage_location(path)).await;
        }
        let mut in_place = context.clone();
        in_place.denies_overwrite = needs_copy;
        let (backend, request) = in_place.request(mounted);

        let apply = backend.set_attributes(&request, change, follow);
        match context.charge_resize(&request.mounted, change.size, apply).await {
            Err(VfsError::Denied(Operation::Overwrite)) if needs_copy && follow => {
                Self::resize_by_copy(&context, path, change).await
            }
            result => result,
        }
    }

    /// Creates a folder. Its parent must exist.
    pub async fn create_folder(
        &self,
        session: &Arc<Session>,
        path: &VirtualPath,
        mode: Option<u32>,
    ) -> Result<(), VfsError> {
        let create = |context: OpContext, path| async move {
            let (backend, request) =
                context.request(context.locate_entry(Operation::MakeFolder, &path, VfsError::Exists)?);
            check_new_name(&request.mounted)?;
            context.admit_entry(&request.mounted).await?;
            backend.create_folder(&request, mode).await
        };
        self.context(session)
            .change_path(FileVerb::FolderCreated, path, create)
            .await
    }

    /// Removes an empty folder.
    pub async fn remove_folder(&self, session: &Arc<Session>, path: &VirtualPath) -> Result<(), VfsError> {
        let remove = |context: OpContext, path| async move {
            let operation = Operation::RemoveFolder;
            let (backend, request) =
                context.request(context.locate_entry(operation, &path, VfsError::Denied(operation))?);
            backend.remove_folder(&request).await?;
            context.recount_entries(&request.mounted);
            Ok(())
        };
        self.context(session)
            .change_path(FileVerb::FolderRemoved, path, remove)
            .await
    }

    /// Removes a file or a link.
    pub async fn remove(&self, session: &Arc<Session>, path: &VirtualPath) -> Result<(), VfsError> {
        let path = self.context(session).as_meant(path);
        self.remove_version(session, &path, None).await
    }

    /// Like [`remove`](Self::remove). An object store keeps a file that is not the `expected` version.
    async fn remove_version(
        &self,
        session: &Arc<Session>,
        path: &VirtualPath,
        expected: Option<FileVersion>,
    ) -> Result<(), VfsError> {
        let context = self.context(session);
        let path = path.clone();
        context
            .clone()
            .change(async move {
                let context = context.about_deletion(&path).await;
                let result = match Self::remove_file(&context, &path, expected).await {
                    Err(VfsError::Denied(Operation::Delete)) if expected.is_none() => {
                        Self::withdraw(context.clone(), &path).boxed().await
                    }
                    result => result,
                };
                let mut event = context.describe(FileVerb::Deleted, &path, None, result.as_ref().err());
                event.details.size = result.as_ref().ok().copied().flatten();
                context.emit(event);
                result.map(|size| context.record_if_unread(&path, size))
            })
            .await
    }

    /// Removes an upload that the account has not handed over, for which `write` is enough.
    async fn withdraw(mut context: OpContext, path: &VirtualPath) -> Result<Option<u64>, VfsError> {
        let denied = VfsError::Denied(Operation::Delete);
        let Ok(mounted) = context.locate_entry(Operation::Write, path, denied.clone()) else {
            return Err(denied);
        };

        let is_published = match context.stat_stored(mounted.clone()).await {
            Ok(found) => found.file_type != FileType::Partial && !found.is_reservation(),
            Err(VfsError::NotFound) => false,
            Err(error) => return Err(error),
        };
        if !is_published {
            let (backend, request) = context.request(mounted);
            return backend.remove_upload(&request).await.map(|()| None);
        }

        let allowance = context.allow(Purpose::Change, path).await.ok_or(denied)?;
        Self::remove_file(&context, path, allowance.version()).await
    }

    /// Removes the empty file that an interrupted upload was to replace, so that it is not taken for the content.
    async fn remove_placeholder(context: &OpContext) {
        let Some(allowance) = context.allowances.iter().find(|allowance| allowance.is_placeholder()) else {
            return;
        };

        let path = &allowance.location.mounted.path;
        let context = context.for_new_operation().without_client().about(path).await;
        if context.recheck_allowance().await.is_ok()
            && let Ok(size) = Self::remove_file(&context, path, allowance.version()).await
        {
            let mut event = context.describe(FileVerb::Deleted, path, None, None);
            event.details.size = size;
            context.emit(event);
        }
    }

    /// Returns the size of what was removed, if it was a published file.
    async fn remove_file(
        context: &OpContext,
        path: &VirtualPath,
        expected: Option<FileVersion>,
    ) -> Result<Option<u64>, VfsError> {
        let (backend, request) = context.request(context.locate_entry(Operation::Delete, path, VfsError::IsFolder)?);
        let spec = &request.mounted.storage.spec;
        context.check_removable(&request.mounted).boxed().await?;

        let removal = async {
            let expected = if spec.capabilities().conditional_changes {
                expected
            } else {
                None
            };
            match expected {
                None => backend.remove(&request).await,
                Some(version) if backend.remove_file(&request, expected).await? => Ok(Some(version.size)),
                Some(_) => Err(tree::changed_error()),
            }
        };

        let edit = context.own_edit(&request.mounted).await;
        let size = context.charge_removal(&request.mounted, removal.boxed()).await?;
        if let Some(edit) = edit
            && size.is_some()
        {
            edit.abandon().await;
        }

        Ok(size)
    }

    /// Like [`rename`](Self::rename). Returns `false` if that needs a copy.
    async fn try_rename(
        &self,
        session: &Arc<Session>,
        (from, to): (&VirtualPath, &VirtualPath),
        overwrite: bool,
    ) -> Result<bool, VfsError> {
        if matches!(
            Self::locate_rename(&self.context(session), from, to),
            Err(VfsError::CrossesStorages)
        ) {
            return Ok(false);
        }
        match self.rename(session, from, to, overwrite).await {
            // A rename can also cross file systems within one storage.
            Err(VfsError::CrossesStorages) => Ok(false),
            result => result.map(|()| true),
        }
    }

    /// Like [`rename`](Self::rename). Between storages, it copies `from` and removes it once the copy is published.
    pub fn rename_or_move<'a>(
        &'a self,
        session: &'a Arc<Session>,
        from: &'a VirtualPath,
        to: &'a VirtualPath,
        overwrite: bool,
    ) -> BoxFuture<'a, Result<(), VfsError>> {
        Box::pin(async move {
            let context = self.context(session);
            if self.try_rename(session, (from, to), overwrite).await? {
                return Ok(());
            }
            let result = self.rename_by_copy(session, (from, to), overwrite).boxed().await;
            context
                .about(if result.is_ok() { to } else { from })
                .await
                .record_result(FileVerb::Renamed, from, Some(to), result)
        })
    }

    /// Renames `from` to `to`.
    ///
    /// If the target exists and `overwrite` is not set, fails with [`VfsError::Exists`]. Replacing a target requires
    /// the overwrite permission but not the delete permission.
    pub fn rename<'a>(
        &'a self,
        session: &'a Arc<Session>,
        from: &'a VirtualPath,
        to: &'a VirtualPath,
        overwrite: bool,
    ) -> BoxFuture<'a, Result<(), VfsError>> {
        Box::pin(async move {
            let context = self.context(session);
            let from = context.as_meant(from);
            let to = to.clone();

            if let Ok((source, target)) = Self::locate_rename(&context, &from, &to)
                && context.rename_needs_scan(&source, &target) == Ok(true)
            {
                let result = self.rename_by_copy(session, (&from, &to), overwrite).boxed().await;
                return context
                    .about(if result.is_ok() { &to } else { &from })
                    .await
                    .record_result(FileVerb::Renamed, &from, Some(&to), result);
            }

            context
                .clone()
                .change(async move {
                    let placed = context.find_placement(context.storage_location(&from)).await;
                    if overwrite {
                        context.identify_target(context.storage_location(&to)).await;
                    }

                    let mut to = to;
                    let mut result = Self::rename_with_allowances(&mut context.clone(), &from, &to, overwrite).await;

                    if matches!(
                        result,
                        Err(VfsError::Exists | VfsError::Denied(Operation::Overwrite) | VfsError::Forbidden(_))
                    ) && context.clone().allow(Purpose::Change, &from).boxed().await.is_some()
                        && let Some(next) = context.path_of_next(&to).boxed().await
                    {
                        let mut renaming = context.clone();
                        result = Self::rename_with_allowances(&mut renaming, &from, &next, false)
                            .boxed()
                            .await;
                        if result.is_ok() {
                            to = next;
                        }
                    }

                    context
                        .record_new_name((FileVerb::Renamed, ArrivalRoute::Rename), (&from, &to), placed, result)
                        .await
                })
                .await
        })
    }

    fn locate_rename(
        context: &OpContext,
        from: &VirtualPath,
        to: &VirtualPath,
    ) -> Result<(MountedPath, MountedPath), VfsError> {
        let pair = context.locate_pair(Operation::Rename, from, to);
        if matches!(pair, Ok(_) | Err(VfsError::CrossesStorages))
            && (context.leads_to_mount(from)? || context.leads_to_mount(to)?)
        {
            return Err(VfsError::Denied(Operation::Rename));
        }
        let (from, to) = pair?;
        check_new_name(&to)?;
        Ok((from, to))
    }

    /// Renames an entry. Its source and the file that it replaces can be uploads that the account has not handed over.
    async fn rename_with_allowances(
        context: &mut OpContext,
        from: &VirtualPath,
        to: &VirtualPath,
        overwrite: bool,
    ) -> Result<NewName, VfsError> {
        let lacks = |operation| context.authorize(operation, from).is_err();
        if lacks(Operation::Rename) || lacks(Operation::Delete) && context.is_withdrawal(from, to) {
            context.allow(Purpose::Change, from).boxed().await;
        }

        let result = Self::rename_entry(context, from, to, overwrite).await;
        if matches!(result, Err(VfsError::Denied(Operation::Overwrite)))
            && let Some(replaced) = context.allow(Purpose::Change, to).boxed().await
        {
            // In a bucket, a file that has been handed over could pass for the one that it replaces.
            if !replaced.is_placeholder() && !context.may_remove(from).boxed().await {
                return result;
            }

            context.check_retry_file(from).boxed().await?;
            return Self::rename_entry(context, from, to, overwrite).boxed().await;
        }
        result
    }

    async fn rename_entry(
        context: &OpContext,
        from: &VirtualPath,
        to: &VirtualPath,
        overwrite: bool,
    ) -> Result<NewName, VfsError> {
        let (from, to) = Self::locate_rename(context, from, to)?;
        if context.rename_needs_scan(&from, &to)? {
            return Err(VfsError::Busy(Message::hinted(
                "the configuration has just changed",
                "try again",
            )));
        }
        let (backend, request) = context.request(from);
        let rename = backend.rename(&request, &to, overwrite);
        let rename = context.charge_new_name((&request.mounted, &to), rename);
        context.rename_with_edits(&request.mounted, &to, rename).await
    }

    /// Creates a symbolic link at `link`. `target` is the text sent by the client. It must lead to the link's folder
    /// or below, within the mount, and is stored as a relative path without `..`.
    pub async fn create_symlink(
        &self,
        session: &Arc<Session>,
        target: &[u8],
        link: &VirtualPath,
    ) -> Result<(), VfsError> {
        let context = self.context(session);
        let text = Bytes::copy_from_slice(target);
        let link = link.clone();

        context
            .clone()
            .change(async move {
                let create = async {
                    let (backend, request) =
                        context.request(context.locate_entry(Operation::Links, &link, VfsError::Exists)?);
                    check_new_name(&request.mounted)?;

                    // Check the target's name too, because writing through the link can create its target.
                    let path = VirtualPath::parse(&text).unwrap_or_default();
                    check_new_name(&MountedPath {
                        path,
                        ..request.mounted.clone()
                    })?;

                    context.admit_entry(&request.mounted).await?;
                    backend.create_symlink(&request, text.clone()).await
                };

                let result = create.await;
                let folder = result.as_ref().unwrap_or(&link).parent();
                let target = VirtualPath::resolve(&folder.unwrap_or_else(VirtualPath::root), &text).ok();
                context.record_result(FileVerb::Linked, &link, target.as_ref(), result.map(|_| ()))
            })
            .await
    }

    /// Creates a hard link within one mount. The account must be allowed to modify the file under its existing name.
    pub async fn create_hard_link(
        &self,
        session: &Arc<Session>,
        existing: &VirtualPath,
        link: &VirtualPath,
    ) -> Result<(), VfsError> {
        let context = self.context(session);
        let existing = existing.clone();
        let link = link.clone();
        context
            .clone()
            .change(async move {
                let result = Self::link_file(&context, &existing, &link).await;
                context
                    .record_new_name(
                        (FileVerb::Linked, ArrivalRoute::Link),
                        (&existing, &link),
                        context.find_placement(context.storage_location(&existing)).await,
                        result,
                    )
                    .await
            })
            .await
    }

    async fn link_file(context: &OpContext, existing: &VirtualPath, link: &VirtualPath) -> Result<NewName, VfsError> {
        let (existing, link) = context.locate_pair(Operation::Links, existing, link)?;
        if context.leads_to_mount(&link.path)? {
            return Err(VfsError::Exists);
        }
        check_new_name(&link)?;
        // Refuse a hard link in a scanned folder. One of its names could be moved to a folder without a scanner, and be
        // written there.
        if !context.scanners(&link)?.is_empty() {
            let reason = Message::hinted(
                "hard links cannot be created in a folder that is scanned for viruses",
                "copy the file instead",
            );
            return Err(VfsError::Forbidden(reason));
        }
        let (backend, request) = context.request(existing);
        context.check_link_without_quota([&request.mounted, &link]).await?;
        context.publish_own_edits(&request.mounted).await?;
        backend.create_hard_link(&request, &link).await
    }

    /// Returns the relative target of a symbolic link. Requires the same permission as
    /// [`attributes`](Self::attributes).
    pub async fn read_link(&self, session: &Arc<Session>, path: &VirtualPath) -> Result<Bytes, VfsError> {
        let context = self.context(session);
        let mounted = context.locate(path)?.ok_or(VfsError::NotFound)?;
        context.authorize_stat(path)?;
        let (backend, request) = context.request(mounted);
        backend.read_link(&request).await
    }

    /// Returns statistics of the file system that contains `path`. Requires the same permission as
    /// [`attributes`](Self::attributes).
    pub async fn space(&self, session: &Arc<Session>, path: &VirtualPath) -> Result<FsStats, VfsError> {
        let context = self.context(session);
        let mounted = context.locate(path)?.ok_or(VfsError::NotFound)?;
        context.authorize_stat(path)?;
        let (backend, request) = context.request(mounted);
        backend.space(&request).await
    }

    /// Returns whether the session has any file or folder open.
    pub fn has_open_handles(&self, session: &Session) -> bool {
        self.inner.handle_limiter.has_open_handles(session.id)
    }
}
