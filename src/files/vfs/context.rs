//! Maps virtual paths to mounts and authorizes operations on them, also on behalf of a backend.
//!
//! Decisions come from `access` and always use the latest view.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use argosy_events::tracking::Tracking;
use argosy_model::access::{Access, Decision, may_move_folder};
use argosy_model::catalog::{Mount, Operation, Storage, StoragePath, View};
use argosy_model::identity::{ExternalIdentity, effective_account};
use argosy_model::ids::Name;
use argosy_model::path::{VirtualPath, windows};
use argosy_session::{CloseReason, Session};
use argosy_storage::names::is_reserved;
use argosy_storage::{Backend, Caller, ClientId, Location, MountedPath, Policy, Request};
use argosy_util::error::Message;
use parking_lot::Mutex;

use super::archive::client::{Archiving, Target};
use super::upload::allowance::Allowance;
use super::upload::owner::UploadStart;
use super::upload::partial::PartialView;
use super::{FileType, Inner, VfsError};

/// Context of one VFS operation.
#[derive(Clone)]
pub(super) struct OpContext {
    pub(super) inner: Arc<Inner>,
    pub(super) session: Arc<Session>,
    /// Whether the operation may record `file-arrived`.
    pub(super) records_arrivals: bool,
    /// Keeps a backend from changing the content of a published file, whatever the grants allow.
    pub(super) denies_overwrite: bool,
    /// The permission of an edit, which stands in for reading and replacing the file when the edit is made in a copy.
    pub(super) edit_permission: Option<Operation>,
    /// The account's own uploads, on which `write` replaces other permissions.
    pub(super) allowances: Vec<Arc<Allowance>>,
    /// The identity that the commit of an open file gives it, for its record.
    pub(super) closing_tracking: Option<Arc<Mutex<Option<Tracking>>>>,
    /// Whether the client never comes back to a file that has arrived.
    pub(super) hands_over_at_once: bool,
    /// See [`Vfs::with_own_block`](crate::Vfs::with_own_block).
    pub(super) own_block: Option<u64>,
    pub(super) partial_view: PartialView,
    /// Whether the client takes a new file for an existing one, and so must be seen to write all of it.
    pub(super) must_write_all: bool,
    pub(super) archiving: Archiving,
    /// The file that the operation may destroy.
    pub(super) target: Arc<Mutex<Target>>,
    /// The file that the events are about.
    pub(super) tracking: Option<Tracking>,
    /// Protocol name recorded in events, together with `peer`.
    pub(super) protocol: &'static str,
    pub(super) peer: SocketAddr,
    /// ID of the calling client within its session, if known.
    client: Option<u64>,
    /// How the upload that this context authorizes began.
    pub(super) upload_start: Option<UploadStart>,
    started_at: Instant,
    access_cache: Arc<Mutex<AccessCache>>,
}

/// The account's `Access` for the most recently used view.
#[derive(Default)]
struct AccessCache {
    cached: Option<CachedAccess>,
    is_disabled: bool,
}

/// An `Access` and, for an external user, the identity from which it was derived.
struct CachedAccess {
    access: Arc<Access>,
    identity: Option<Arc<ExternalIdentity>>,
}

/// Returns whether the account still has the same mount at this path.
pub(super) fn is_mounted(access: &Access, mounted: &MountedPath) -> bool {
    access.mount_of(&mounted.path).is_some_and(|mount| {
        mount.path == mounted.mount_point && mount.folder == mounted.folder && mount.storage == mounted.storage.name
    })
}

/// Returns whether the mount is now the same folder on another storage, and the account's partner owns both while its files move.
fn is_being_moved(access: &Access, mounted: &MountedPath) -> bool {
    let Some((mount, partner)) = access.mount_of(&mounted.path).zip(access.account().partner.as_deref()) else {
        return false;
    };
    let is_own = |storage: &Name| {
        let owner = access.view().partner_at(&StoragePath::new(storage, &mount.folder));
        owner.is_some_and(|owner| owner.name == *partner)
    };

    mount.path == mounted.mount_point
        && mount.folder == mounted.folder
        && is_own(mount.storage.name())
        && is_own(&mounted.storage.name)
}

/// Rejects the use of a storage whose partner is disabled.
pub(super) fn check_partner(view: &View, storage: &Name) -> Result<(), VfsError> {
    let partner = view
        .storages
        .get(storage)
        .and_then(|storage| storage.spec.partner.as_ref());
    if view.is_partner_disabled(partner) {
        return Err(VfsError::StorageDenied(
            "the folder is unavailable, because its partner is disabled".into(),
        ));
    }
    Ok(())
}

/// Rejects `operation` if the mount has changed or been removed. Changes are also rejected if the storage's location was
/// edited, because they would go to a location that is no longer reachable. The error names the `subject`.
pub(super) fn check_mounted(
    access: &Access,
    mounted: &MountedPath,
    operation: Operation,
    subject: &str,
) -> Result<(), VfsError> {
    check_partner(access.view(), &mounted.storage.name)?;
    if operation != Operation::Read {
        super::storages::encryption::check_plain_upload(access.view(), &mounted.storage)?;
    }
    let storage = access.view().storages.get(&mounted.storage.name);
    let moves = &access.view().operational.storage_moves;
    // After a move, the backend leads to the new location.
    let is_in_place = storage.is_some_and(|storage| storage.spec.location() == mounted.storage.spec.location())
        || moves.has_moved_since(&mounted.storage.name, mounted.storage.revision);
    if (is_mounted(access, mounted) || is_being_moved(access, mounted)) && (is_in_place || operation == Operation::Read)
    {
        return Ok(());
    }
    let reason = format!("the folder of this {subject} was moved or unmounted");
    Err(VfsError::Revoked(CloseReason::Revoked(reason)))
}

/// Position of a path in the mount tree.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MountRelation {
    /// A mount point, or the root.
    MountPoint,
    /// An ancestor of a mount point.
    LeadsToMount,
    /// Any other path.
    Ordinary,
}

/// Returns the position of `path` in the mount tree.
pub(super) fn mount_relation(access: &Access, path: &VirtualPath) -> MountRelation {
    let mut relation = MountRelation::Ordinary;
    if path.is_root() {
        return MountRelation::MountPoint;
    }
    for mount in access.mounts() {
        if mount.path == *path {
            return MountRelation::MountPoint;
        }
        if mount.path.is_within(path) {
            relation = MountRelation::LeadsToMount;
        }
    }
    relation
}

impl OpContext {
    pub(super) fn new(
        inner: Arc<Inner>,
        session: Arc<Session>,
        (protocol, peer): (&'static str, SocketAddr),
        client: Option<u64>,
    ) -> Self {
        Self {
            inner,
            session,
            records_arrivals: true,
            denies_overwrite: false,
            edit_permission: None,
            allowances: Vec::new(),
            closing_tracking: None,
            hands_over_at_once: false,
            own_block: None,
            partial_view: PartialView::Hidden,
            must_write_all: false,
            archiving: Archiving::Normal,
            target: Arc::default(),
            tracking: None,
            protocol,
            peer,
            client,
            upload_start: None,
            started_at: Instant::now(),
            access_cache: Arc::default(),
        }
    }

    /// Returns a context for a new operation of the same client, starting now.
    pub(super) fn for_new_operation(&self) -> Self {
        Self {
            started_at: Instant::now(),
            access_cache: Arc::default(),
            ..self.clone()
        }
    }

    /// Returns a context that sees none of the client's unpublished files.
    pub(super) fn without_client(self) -> Self {
        Self { client: None, ..self }
    }

    pub(super) fn client_id(&self) -> Option<ClientId> {
        self.client.map(|client| ClientId(self.session.id.0, client))
    }

    /// Returns the backend of the path's storage and the request to send to it.
    pub(super) fn request(&self, mounted: MountedPath) -> (Arc<dyn Backend>, Request) {
        let context = Arc::new(self.clone());
        let caller = Caller {
            owner: self.staging_area(&mounted),
            client: self.client_id(),
            policy: context.clone(),
            archiver: Some(context.clone()),
        };

        let stored = self.inner.backend(&mounted.storage);
        let backend = self.inner.with_records(stored, &mounted, Some(context));
        (backend, Request { mounted, caller })
    }

    /// Lets the archive give way to `bytes` that the client is about to write at `mounted`.
    pub(super) async fn make_room(&self, mounted: &MountedPath, bytes: u64) {
        let account = || self.session.object_id(&(self.inner.view)());
        self.inner.make_room(&mounted.storage, bytes, account).await;
    }

    /// Sets whether this context and its clones cache `Access`. A long-lived handle does not, because that would keep an
    /// old view in memory.
    pub(super) fn set_caching(&self, enabled: bool) {
        *self.access_cache.lock() = AccessCache {
            cached: None,
            is_disabled: !enabled,
        };
    }

    /// Returns the time since the operation started.
    pub(super) fn age(&self) -> Duration {
        self.started_at.elapsed()
    }

    /// Returns the account's `Access` in the latest view, after checking that the session, view and account are still
    /// valid.
    pub(super) fn access(&self) -> Result<Arc<Access>, VfsError> {
        self.session.check().map_err(VfsError::Revoked)?;
        let view = (self.inner.view)();
        self.inner.check_serving(&view)?;

        let revoked = |reason: &str| VfsError::Revoked(CloseReason::Revoked(reason.to_owned()));
        let mut access_cache = self.access_cache.lock();
        let identity = self.session.identity();
        let is_current = |cached: &CachedAccess| {
            std::ptr::eq(cached.access.view(), &raw const *view)
                && cached.identity.as_ref().map(Arc::as_ptr) == identity.as_ref().map(Arc::as_ptr)
        };

        let access = match &access_cache.cached {
            Some(cached) if is_current(cached) => cached.access.clone(),
            _ => {
                let account = effective_account(&view, self.session.account(), identity.as_deref());
                let account = account.map_err(|error| revoked(&error.to_string()))?;
                let access = Access::new(view, account).with_credential(&self.session.principal.credential);
                let access = Arc::new(access.with_case_insensitive(self.inner.posix.detected_case_insensitive()));
                if !access_cache.is_disabled {
                    let access = access.clone();
                    access_cache.cached = Some(CachedAccess { access, identity });
                }
                access
            }
        };
        drop(access_cache);

        let account = access.account();
        if !account.enabled {
            return Err(revoked("the account is disabled"));
        }
        if access.view().is_partner_disabled(account.partner.as_ref()) {
            return Err(revoked("its partner is disabled"));
        }
        if access
            .expires_at()
            .is_some_and(|expiry| self.inner.clock.now() >= expiry)
        {
            return Err(revoked("the account or its token has expired"));
        }

        Ok(access)
    }

    /// Returns the position of `path` in the current mount tree.
    pub(super) fn mount_relation(&self, path: &VirtualPath) -> Result<MountRelation, VfsError> {
        let access = self.access()?;
        Ok(mount_relation(&access, path))
    }

    /// Checks that the file filters allow transferring a file at `path`.
    pub(super) fn check_file_filters_in(&self, access: &Access, path: &VirtualPath) -> Result<(), VfsError> {
        access
            .check_file_filters(&self.session.service, path)
            .map_err(|error| VfsError::Filtered(Message::new(error.to_string())))
    }

    /// Maps `path` to its mount and authorizes `operation` there.
    ///
    /// A path outside all mounts is denied if it or its parent leads to a mount, and not found otherwise.
    pub(super) fn locate_authorized(&self, operation: Operation, path: &VirtualPath) -> Result<MountedPath, VfsError> {
        let access = self.access()?;
        match self.locate(path)? {
            Some(mounted) => {
                authorize(&access, self.required_permission(&access, operation, path), path).map(|()| mounted)
            }
            None if mount_relation(&access, path) == MountRelation::Ordinary => {
                Err(self.unmounted_path_error(&access, path))
            }
            None => Err(VfsError::Denied(operation)),
        }
    }

    /// Like [`locate_authorized`](Self::locate_authorized), but fails with `error` for a mount point or a path that leads
    /// to one.
    pub(super) fn locate_entry(
        &self,
        operation: Operation,
        path: &VirtualPath,
        error: VfsError,
    ) -> Result<MountedPath, VfsError> {
        let mounted = self.locate_authorized(operation, path)?;
        if self.leads_to_mount(path)? {
            Err(error)
        } else {
            Ok(mounted)
        }
    }

    /// Maps two paths to their mounts, authorizes `operation` on both, and checks that they are on the same storage.
    pub(super) fn locate_pair(
        &self,
        operation: Operation,
        first: &VirtualPath,
        second: &VirtualPath,
    ) -> Result<(MountedPath, MountedPath), VfsError> {
        let first = self.locate_authorized(operation, first)?;
        let second = self.locate_authorized(operation, second)?;
        if first.storage.spec.location() == second.storage.spec.location() {
            Ok((first, second))
        } else {
            Err(VfsError::CrossesStorages)
        }
    }

    /// Maps `path` to its mount and authorizes opening it for `operation`, as far as possible before the lookup.
    pub(super) fn request_open(
        &self,
        operation: Operation,
        path: &VirtualPath,
    ) -> Result<(Arc<dyn Backend>, Request), VfsError> {
        let Some(mounted) = self.locate(path)? else {
            // Let the permission check choose the error: denied next to a mount, otherwise not found.
            return self.locate_authorized(operation, path).and(Err(VfsError::NotFound));
        };

        let mut context = self.clone();
        if operation == Operation::Write {
            context.upload_start = Some(UploadStart::at(&(self.inner.view)(), &mounted));
        }

        let (backend, request) = context.request(mounted);
        request.caller.authorize_lookup(operation, path)?;
        if operation == Operation::Write {
            check_new_name(&request.mounted)?;
        }
        Ok((backend, request))
    }

    /// Returns the error for a path that neither is in a mount nor leads to one. Creating entries next to mounts is
    /// denied.
    fn unmounted_path_error(&self, access: &Access, path: &VirtualPath) -> VfsError {
        let parent = path.parent().unwrap_or_else(VirtualPath::root);
        match mount_relation(access, &parent) {
            MountRelation::Ordinary => VfsError::NotFound,
            _ => VfsError::Denied(Operation::Write),
        }
    }
}

impl Policy for OpContext {
    fn check_active(&self) -> Result<(), VfsError> {
        self.session.check().map_err(VfsError::Revoked)
    }

    fn authorize(&self, operation: Operation, path: &VirtualPath) -> Result<(), VfsError> {
        if self.denies_overwrite && operation == Operation::Overwrite {
            return Err(VfsError::Denied(operation));
        }
        let operation = match operation {
            Operation::Read | Operation::Write | Operation::Overwrite => self.edit_permission.unwrap_or(operation),
            _ => operation,
        };
        let access = self.access()?;
        authorize(&access, self.required_permission(&access, operation, path), path)
    }

    /// Requires the list permission on the parent, or any permission on the path itself.
    fn authorize_stat(&self, path: &VirtualPath) -> Result<(), VfsError> {
        let access = self.access()?;
        if !access.is_visible_in_scope(path) {
            return Err(VfsError::OutOfTokenScope(Operation::List));
        }
        let parent = path.parent().unwrap_or_else(VirtualPath::root);
        let can_list_parent = authorize(&access, Operation::List, &parent).is_ok();
        let has_any_permission = || {
            Operation::ALL
                .into_iter()
                .any(|operation| authorize(&access, operation, path).is_ok())
        };
        if can_list_parent || mount_relation(&access, path) != MountRelation::Ordinary || has_any_permission() {
            Ok(())
        } else {
            Err(VfsError::Denied(Operation::List))
        }
    }

    fn check_upload_size(&self, size: u64) -> Result<(), VfsError> {
        match self.access()?.max_upload_size(&self.session.service) {
            Some(max) if size > max => Err(VfsError::too_large(max)),
            _ => Ok(()),
        }
    }

    fn locate(&self, path: &VirtualPath) -> Result<Option<MountedPath>, VfsError> {
        let access = self.access()?;
        check_not_reserved(path, is_reserved)?;
        access
            .mount_of(path)
            .map(|mount| locate_in_mount(access.view(), mount, path))
            .transpose()
    }

    fn authorize_move(&self, file_type: FileType, from: &Location, to: &Location) -> Result<(), VfsError> {
        let access = self.access()?;
        let creation = match file_type {
            FileType::Folder => Operation::MakeFolder,
            _ => Operation::Write,
        };
        if access.move_breaks_route(creation, &from.path, &to.path) {
            return Err(VfsError::Denied(creation));
        }

        if file_type == FileType::Folder {
            let has_links = from.path != from.mounted.path || to.path != to.mounted.path;
            let allowed = may_move_folder(&access, &from.mounted.path, &to.mounted.path)
                && (!has_links || may_move_folder(&access, &from.path, &to.path));
            return allowed.then_some(()).ok_or(VfsError::Denied(Operation::Rename));
        }

        // This is decided for the file that the backend has found, because another could take its name at any earlier time.
        if file_type == FileType::File
            && let Err(denied) = self.authorize(Operation::Delete, &from.mounted.path)
            && self.is_withdrawal(&from.mounted.path, &to.mounted.path)
        {
            return Err(denied);
        }

        match access.gained_by_rename(&from.path, &to.path) {
            None => Ok(()),
            Some(operation) => Err(VfsError::Forbidden(Message::new(format!(
                "the account may not `{}` this file, so it cannot rename it to a path where it may",
                operation.as_str()
            )))),
        }
    }

    fn check_file_filters(&self, path: &VirtualPath) -> Result<(), VfsError> {
        self.check_file_filters_in(&*self.access()?, path)
    }

    fn check_mounted(&self, mounted: &MountedPath, operation: Operation) -> Result<(), VfsError> {
        let subject = if operation == Operation::Write {
            "upload"
        } else {
            "file"
        };

        let access = self.access()?;
        if let Some(start) = &self.upload_start {
            start.check_owner(access.view(), mounted)?;
        }
        check_mounted(&access, mounted, operation, subject)
    }

    fn leads_to_mount(&self, path: &VirtualPath) -> Result<bool, VfsError> {
        Ok(self.mount_relation(path)? != MountRelation::Ordinary)
    }

    fn hashes_uploads(&self) -> bool {
        self.inner.hashes_files()
    }
}

/// Rejects a path with a component for which `is_reserved` holds.
pub(super) fn check_not_reserved(path: &VirtualPath, is_reserved: fn(&[u8]) -> bool) -> Result<(), VfsError> {
    let Some(name) = path.components().find(|name| is_reserved(name)) else {
        return Ok(());
    };
    Err(VfsError::InvalidName(Message::new(format!(
        "the name `{}` is reserved by the server",
        String::from_utf8_lossy(name)
    ))))
}

/// Rejects a name that would mean something else on Windows, unless the storage allows those.
pub(super) fn check_new_name(mounted: &MountedPath) -> Result<(), VfsError> {
    check_names(&mounted.storage.spec, mounted.path.file_name().into_iter())
}

pub(super) fn check_names<'a>(storage: &Storage, mut names: impl Iterator<Item = &'a [u8]>) -> Result<(), VfsError> {
    match names.find_map(windows::ambiguity) {
        Some(reason) if !storage.allow_unsafe_names => Err(VfsError::InvalidName(Message::hinted(
            format!("the name {reason}, which is unsafe on Windows"),
            "choose another name",
        ))),
        _ => Ok(()),
    }
}

/// Maps `path` to its location in `mount`.
pub(super) fn locate_in_mount(view: &View, mount: &Mount, path: &VirtualPath) -> Result<MountedPath, VfsError> {
    let Some(storage) = view.storages.get(mount.storage.name()) else {
        return Err(VfsError::Io(Message::new(format!(
            "the storage `{}` of this folder does not exist",
            mount.storage
        ))));
    };
    check_partner(view, &storage.name)?;

    if mount.folder.components().any(is_reserved) {
        return Err(VfsError::Io(Message::new(format!(
            "the mount at {} refers to a reserved folder",
            mount.path
        ))));
    }

    // Check the names on a remote storage, because a server that runs Windows would resolve some of them to a file that
    // has other grants.
    if storage.spec.is_remote() {
        check_names(&storage.spec, path.components().skip(mount.path.components().count()))?;
    }

    Ok(MountedPath {
        path: path.clone(),
        storage: storage.clone(),
        mount_point: mount.path.clone(),
        folder: mount.folder.clone(),
    })
}

/// Converts the access decision for `operation` on `path` to a `Result`.
pub(super) fn authorize(access: &Access, operation: Operation, path: &VirtualPath) -> Result<(), VfsError> {
    match access.decide(operation, path) {
        Decision::Allow => Ok(()),
        Decision::OutsideTokenScope => Err(VfsError::OutOfTokenScope(operation)),
        Decision::Deny | Decision::NoMount => Err(VfsError::Denied(operation)),
    }
}
