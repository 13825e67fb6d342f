//! From a session and a virtual path to a place on a storage, and to what may be done there.
//!
//! The decision itself is `access`'s, always on the latest view; walking the disk is left to `local`.

use std::cell::OnceCell;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use argosy_model::access::{Access, Decision};
use argosy_model::catalog::{Mount, Object, Operation, Storage, View};
use argosy_model::path::VirtualPath;
use argosy_session::{CloseReason, Session};
use parking_lot::Mutex;

use super::local::{Real, Root, STAGING, StatHandle, is_staging, join, real_path, split};
use super::staged::registry::Holder;
use super::staged::staged_dir::StagedDir;
use super::{Inner, VfsError};

/// One session at the door, with one thing that it wants.
#[derive(Clone)]
pub(super) struct OpContext {
    pub(super) inner: Arc<Inner>,
    pub(super) session: Arc<Session>,
    /// The folder that it fills before anybody sees it.
    pub(super) unseen: Option<Arc<StagedDir>>,
    /// What is spoken, and by whom, for events.
    pub(super) protocol: &'static str,
    pub(super) peer: SocketAddr,
    /// Which of the session's clients it is; `None`: nobody knows.
    client: Option<u64>,
    begun: Instant,
    /// What the account has in the view that was asked last; `None`: it is asked for each time.
    known: Option<Arc<Mutex<Option<Arc<Access>>>>>,
}

/// Where a virtual path lies; the disk was not asked yet.
#[derive(Clone)]
pub(super) struct MountedPath {
    pub(super) path: VirtualPath,
    pub(super) storage: Arc<Object<Storage>>,
    /// Where the mount is seen.
    pub(super) at: VirtualPath,
    /// The mount's folder on the storage.
    pub(super) folder: VirtualPath,
}

impl MountedPath {
    /// The mount's folder, relative to the storage's root.
    pub(super) fn folder_rel(&self) -> &[u8] {
        &self.folder.as_bytes()[1..]
    }

    /// The path below the mount's folder.
    pub(super) fn below(&self) -> &[u8] {
        self.path.below(&self.at).unwrap_or_default()
    }

    /// Whether the account still has the mount in which it lies.
    pub(super) fn is_mounted(&self, access: &Access) -> bool {
        access.mount_of(&self.path).is_some_and(|mount| {
            mount.path == self.at && mount.folder == self.folder && mount.storage == self.storage.name
        })
    }

    /// The same, and its storage still has the same root: what is changed here is not left where nobody looks.
    pub(super) fn takes_changes(&self, access: &Access) -> bool {
        let storage = access.view().storages.get(&self.storage.name);
        self.is_mounted(access) && storage.is_some_and(|storage| storage.spec.root == self.storage.spec.root)
    }

    /// Refuses `operation` on what was opened here once the account has another mount at this path, or none.
    pub(super) fn check_mounted(&self, access: &Access, operation: Operation) -> Result<(), VfsError> {
        if self.takes_changes(access) || operation == Operation::Read && self.is_mounted(access) {
            return Ok(());
        }
        let what = "the folder of this file was moved or taken away".to_owned();
        Err(VfsError::Revoked(CloseReason::Revoked(what)))
    }
}

/// A place that was looked at on the disk, with the path that goes through no link.
pub(super) struct ResolvedPath {
    pub(super) root: Root,
    pub(super) place: MountedPath,
    /// Relative to the storage's root.
    pub(super) rel: Vec<u8>,
    /// The same as the account sees it; differs from the path asked for where a link was followed.
    pub(super) path: VirtualPath,
    pub(super) seen: Option<StatHandle>,
    /// What was seen is open for reading.
    pub(super) opened: bool,
    /// The folder that holds it, once it was opened.
    folder: OnceCell<OwnedFd>,
}

impl ResolvedPath {
    pub(super) fn new(
        root: Root,
        place: MountedPath,
        rel: Vec<u8>,
        path: VirtualPath,
        seen: Option<StatHandle>,
    ) -> Self {
        Self {
            root,
            place,
            rel,
            path,
            seen,
            opened: false,
            folder: OnceCell::new(),
        }
    }

    /// The folder that holds it.
    pub(super) fn folder(&self) -> Result<&OwnedFd, VfsError> {
        if let Some(folder) = self.folder.get() {
            return Ok(folder);
        }
        let folder = self.root.folder(self.parent())?;
        Ok(self.folder.get_or_init(|| folder))
    }

    /// The folder that holds it, relative to the storage's root.
    pub(super) fn parent(&self) -> &[u8] {
        split(&self.rel).0
    }

    /// Its last component.
    pub(super) fn name(&self) -> &[u8] {
        split(&self.rel).1
    }

    /// What is there, or [`VfsError::NotFound`].
    pub(super) fn seen(&self) -> Result<&StatHandle, VfsError> {
        self.seen.as_ref().ok_or(VfsError::NotFound)
    }
}

/// What a path is to the tree of mounts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MountRelation {
    /// A mount's own folder.
    MountPoint,
    /// A folder above a mount.
    LeadsToMount,
    /// Anything else.
    Ordinary,
}

/// What `path` is to the tree of mounts.
pub(super) fn standing(access: &Access, path: &VirtualPath) -> MountRelation {
    let mut standing = MountRelation::Ordinary;
    if path.is_root() {
        return MountRelation::MountPoint;
    }
    for mount in access.mounts() {
        if mount.path == *path {
            return MountRelation::MountPoint;
        }
        if mount.path.is_within(path) {
            standing = MountRelation::LeadsToMount;
        }
    }
    standing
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
            unseen: None,
            protocol,
            peer,
            client,
            begun: Instant::now(),
            known: Some(Arc::default()),
        }
    }

    /// The same with something else, which begins now.
    pub(super) fn anew(&self) -> Self {
        Self {
            begun: Instant::now(),
            known: Some(Arc::default()),
            ..self.clone()
        }
    }

    /// The folder that nobody sees yet, where `path` is its own or lies in it.
    pub(super) fn unseen_at(&self, path: &VirtualPath) -> Option<&Arc<StagedDir>> {
        self.unseen.as_ref().filter(|unseen| unseen.holds(path))
    }

    /// Who sees by its name what is uploaded here; `None`: nobody does before its end.
    pub(super) fn holder(&self) -> Option<Holder> {
        self.client.map(|client| (self.session.id, client))
    }

    /// The same for what stays open: it keeps no old view in memory.
    pub(super) fn to_keep(&self) -> Self {
        Self {
            known: None,
            ..self.clone()
        }
    }

    /// How long ago it came.
    pub(super) fn age(&self) -> Duration {
        self.begun.elapsed()
    }

    /// What the account has in the latest view; both are still good.
    pub(super) fn access(&self) -> Result<Arc<Access>, VfsError> {
        self.session.check().map_err(VfsError::Revoked)?;
        let view = (self.inner.view)();
        self.inner.fresh(&view)?;
        let revoked = |what: &str| VfsError::Revoked(CloseReason::Revoked(what.to_owned()));
        let mut known = self.known.as_ref().map(|known| known.lock());
        let access = match known.as_deref() {
            Some(Some(access)) if std::ptr::eq(access.view(), &raw const *view) => access.clone(),
            _ => {
                let Some(account) = view.accounts.get(self.session.account()) else {
                    return Err(revoked("the account was removed"));
                };
                let access = Access::of(view, account).by(&self.session.principal.credential);
                let access = Arc::new(access.knowing(self.inner.case.found()));
                if let Some(known) = &mut known {
                    **known = Some(access.clone());
                }
                access
            }
        };
        drop(known);
        let account = access.account();
        if !account.enabled {
            return Err(revoked("the account is disabled"));
        }
        if access.expires_at().is_some_and(|at| self.inner.clock.now() >= at) {
            return Err(revoked("the account or its token has ended"));
        }
        Ok(access)
    }

    /// What `path` is to the tree of mounts now.
    pub(super) fn standing(&self, path: &VirtualPath) -> Result<MountRelation, VfsError> {
        let access = self.access()?;
        Ok(standing(&access, path))
    }

    /// Whether the limits on files let one of this path in and out.
    pub(super) fn check_file_filters(&self, access: &Access, path: &VirtualPath) -> Result<(), VfsError> {
        access
            .check_file_filters(&self.session.service, path)
            .map_err(|error| VfsError::NotTaken(error.to_string()))
    }

    /// The same for a spot: for the path asked for, and for the one behind a link too.
    pub(super) fn may_carry_at(&self, spot: &ResolvedPath) -> Result<(), VfsError> {
        let access = self.access()?;
        self.check_file_filters(&access, &spot.place.path)?;
        self.check_file_filters(&access, &spot.path)
    }

    /// Refuses a file of `size` bytes where the limits on uploads do not let it become as large.
    pub(super) fn may_hold(&self, size: u64) -> Result<(), VfsError> {
        match self.access()?.max_upload_size(&self.session.service) {
            Some(max) if size > max => Err(too_large(max)),
            _ => Ok(()),
        }
    }

    /// Decides one operation on one path on the latest view.
    pub(super) fn authorize(&self, operation: Operation, path: &VirtualPath) -> Result<(), VfsError> {
        let access = self.access()?;
        authorize(&access, operation, path)
    }

    /// Where `path` lies; `None`: in no mount.
    pub(super) fn place(&self, path: &VirtualPath) -> Result<Option<MountedPath>, VfsError> {
        let access = self.access()?;
        if path.components().any(is_staging) {
            return Err(VfsError::InvalidName(format!(
                "`{}` is a name that the server keeps for itself",
                String::from_utf8_lossy(STAGING)
            )));
        }
        access
            .mount_of(path)
            .map(|mount| place_in(access.view(), mount, path))
            .transpose()
    }

    /// Where `path` lies, if `operation` may be done there. A path in no mount is denied where folders lead to
    /// mounts, and not found elsewhere.
    pub(super) fn permitted(&self, operation: Operation, path: &VirtualPath) -> Result<MountedPath, VfsError> {
        let access = self.access()?;
        match self.place(path)? {
            Some(place) => authorize(&access, operation, path).map(|()| place),
            None if standing(&access, path) == MountRelation::Ordinary => Err(self.outside(&access, path)),
            None => Err(VfsError::Denied(operation)),
        }
    }

    /// The answer for a path in no mount that leads to none: making something next to mounts is not possible.
    fn outside(&self, access: &Access, path: &VirtualPath) -> VfsError {
        let parent = path.parent().unwrap_or_else(VirtualPath::root);
        match standing(access, &parent) {
            MountRelation::Ordinary => VfsError::NotFound,
            _ => VfsError::Denied(Operation::Write),
        }
    }

    /// Whether the attributes of `path` may be seen: by whoever may list its folder, or may do anything to it.
    pub(super) fn may_look(&self, path: &VirtualPath) -> Result<(), VfsError> {
        let access = self.access()?;
        if !access.reaches(path) {
            return Err(VfsError::BeyondToken(Operation::List));
        }
        let parent = path.parent().unwrap_or_else(VirtualPath::root);
        let lists = authorize(&access, Operation::List, &parent).is_ok();
        let any = || {
            Operation::ALL
                .into_iter()
                .any(|operation| authorize(&access, operation, path).is_ok())
        };
        if lists || standing(&access, path) != MountRelation::Ordinary || any() {
            Ok(())
        } else {
            Err(VfsError::Denied(Operation::List))
        }
    }

    /// Whether `path` may be opened, `wanted` being Read or Write, as far as that is known before anybody looks at what
    /// is there. Who may not look at it learns nothing from a refusal: it is the same whatever has the name.
    pub(super) fn may_open(&self, wanted: Operation, path: &VirtualPath) -> Result<(), VfsError> {
        match self.authorize(wanted, path) {
            // Which right a write takes shows on the disk.
            Err(_) if wanted == Operation::Write && self.may_look(path).is_ok() => Ok(()),
            judged => judged,
        }
    }

    /// Looks at a place on the disk; runs on the pool. The mount's folder is made where it is missing.
    pub(super) fn spot(&self, place: MountedPath, follow: bool) -> Result<ResolvedPath, VfsError> {
        let spot = self.find(place, follow)?;
        self.inner.check_names(&spot.root, &spot.place.storage, &spot.rel)?;
        Ok(spot)
    }

    fn find(&self, place: MountedPath, follow: bool) -> Result<ResolvedPath, VfsError> {
        let root = self.root(&place)?;
        if let Some(unseen) = self.unseen_at(&place.path) {
            return unseen.spot(self, root, place);
        }
        let is_hidden = |below: &[u8]| {
            let path = self.behind_link(&place, below);
            path.and_then(|path| self.may_look(&path)).is_err()
        };
        let look = || real_path(&root, (place.folder_rel(), place.below()), follow, &is_hidden);
        let mut real = look();
        let missing = match &real {
            Ok(real) => real.seen.is_none(),
            Err(error) => *error == VfsError::NotFound,
        };
        let is_mounted = |root: &Root| matches!(root.lstat(place.folder_rel()), Ok(Some(_)));
        if missing && !place.folder.is_root() && !is_mounted(&root) {
            root.make_all(place.folder_rel(), MOUNT_FOLDER_MODE, |folder| {
                self.keep_entries(&place.storage, folder)
            })?;
            real = look();
        }
        let Real { below, seen } = real?;
        let path = if below == place.below() {
            place.path.clone()
        } else {
            self.behind_link(&place, &below)?
        };
        let rel = join(place.folder_rel(), &below);
        Ok(ResolvedPath::new(root, place, rel, path, seen))
    }

    /// Opens the root of a place's storage; a missing one marks the storage.
    pub(super) fn root(&self, place: &MountedPath) -> Result<Root, VfsError> {
        self.inner.root(&place.storage)
    }

    /// The virtual path behind a link; it must lie in the same mount.
    fn behind_link(&self, place: &MountedPath, below: &[u8]) -> Result<VirtualPath, VfsError> {
        let path = VirtualPath::resolve(&place.at, below).map_err(|error| VfsError::InvalidName(error.to_string()))?;
        match self.access()?.mount_of(&path) {
            Some(mount) if mount.path == place.at => Ok(path),
            _ => Err(VfsError::OutOfMount),
        }
    }

    /// Decides on the path asked for, and on the one behind a link too.
    pub(super) fn may_at(&self, operation: Operation, spot: &ResolvedPath) -> Result<(), VfsError> {
        let access = self.access()?;
        authorize(&access, operation, &spot.place.path)?;
        if spot.path != spot.place.path {
            authorize(&access, operation, &spot.path)?;
        }
        Ok(())
    }

    /// Runs `job` on the pool of a place's storage.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        place: &MountedPath,
        job: impl FnOnce(&Self) -> Result<T, VfsError> + Send + 'static,
    ) -> Result<T, VfsError> {
        let asker = self.clone();
        self.inner.pool(&place.storage).run(move || job(&asker)).await
    }
}

/// Mode of a mount's folder that the Vfs makes.
const MOUNT_FOLDER_MODE: u32 = 0o750;

/// The place of `path` in `mount`.
pub(super) fn place_in(view: &View, mount: &Mount, path: &VirtualPath) -> Result<MountedPath, VfsError> {
    let Some(storage) = view.storages.get(mount.storage.name()) else {
        return Err(VfsError::Io(format!(
            "the storage `{}` of this folder does not exist",
            mount.storage
        )));
    };
    if mount.folder.components().any(is_staging) {
        return Err(VfsError::Io(format!(
            "the mount at {} names the staging folder",
            mount.path
        )));
    }
    Ok(MountedPath {
        path: path.clone(),
        storage: storage.clone(),
        at: mount.path.clone(),
        folder: mount.folder.clone(),
    })
}

/// The decision as a result.
pub(super) fn authorize(access: &Access, operation: Operation, path: &VirtualPath) -> Result<(), VfsError> {
    match access.decide(operation, path) {
        Decision::Allow => Ok(()),
        Decision::BeyondToken => Err(VfsError::BeyondToken(operation)),
        Decision::Deny | Decision::NoMount => Err(VfsError::Denied(operation)),
    }
}

/// The answer to an upload that is larger than `max` bytes.
pub(super) fn too_large(max: u64) -> VfsError {
    VfsError::Limit(format!("an uploaded file may have at most {max} bytes here"))
}
