//! Staged uploads: written in the hidden folder, published at their end, kept or removed when interrupted.
//!
//! The states of one upload and its steps. Which uploads a session holds is left to `registry`; finding, taking over and
//! cleaning those of others to `partial` and `clean`; folders that are filled before anybody sees them to `staged_dir`; opening
//! and writing files to `open` and `file`.

pub(super) mod clean;
mod interrupt;
mod name;
pub(super) mod parent_rename;
pub(super) mod partial;
mod publish;
pub(super) mod registry;
pub(super) mod replace_lock;
pub(super) mod resume_record;
pub(super) mod safe_unlink;
pub(super) mod staged_dir;
pub(super) mod takeover;

use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use argosy_model::ids::Name;
use argosy_model::path::VirtualPath;
use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;

use self::name::hash;
use self::registry::Holder;
use super::limits::ATTEMPTS_MAX;
use super::local::{self, MODE_MASK, Root, STAGING, map_errno, split, state_at, state_of};
use super::resolve::{MountedPath, OpContext, ResolvedPath};
use super::written_ranges::Pieces;
use super::{AttributeChange, Attributes, Condition, Inner, VfsError};

pub(super) use name::{Folder, StagedName, Target};

/// One staged upload that is open on this node.
pub(super) struct Staged {
    /// Who sees it by its target's name; `None`: nobody does before its end.
    holder: Option<Holder>,
    pub(super) storage: Name,
    /// The account's staging folder.
    folder: OwnedFd,
    /// The file itself, open for reading and writing; shared by all handles of the session.
    pub(super) file: Arc<OwnedFd>,
    /// Device and inode: whether the name still is this file.
    identity: (u64, u64),
    /// Handles that may write.
    writers: AtomicUsize,
    /// Counts what was done to the file itself; each is counted once it is done.
    changes: AtomicU64,
    /// How many of them are known to be on stable storage.
    synced: AtomicU64,
    /// An upload in steps: it is found by its id and not by its target, and is kept until it expires. The lock ends
    /// with it.
    steps: Option<Steps>,
    /// What must hold of the file that it replaces.
    pub(super) condition: OnceLock<Condition>,
    state: RwLock<State>,
    pub(super) pieces: Mutex<Pieces>,
    /// Held while one chunk of any handle goes to the end.
    pub(super) appending: Mutex<()>,
    /// A write of any handle has failed, or was refused; the end of each says so.
    pub(super) failed: Mutex<Option<VfsError>>,
}

/// What an upload in steps has besides.
pub(super) struct Steps {
    /// Its id.
    pub(super) id: u128,
    /// Nothing that has the name meanwhile is replaced.
    pub(super) only_new: bool,
    /// The locked record; changes with each new one.
    pub(super) lock: Mutex<OwnedFd>,
}

/// What changes in the life of a staged upload.
pub(super) struct State {
    pub(super) stage: Stage,
    pub(super) name: StagedName,
    /// Where it will be published; `place.path` is the path asked for.
    pub(super) place: MountedPath,
    /// The same behind links.
    pub(super) path: VirtualPath,
    /// The same relative to the storage's root.
    pub(super) rel: Vec<u8>,
    /// The client has set a mode, which then wins over a replaced file's.
    pub(super) mode_set: bool,
    /// The empty file that reserves the name: device and inode.
    pub(super) reserved: Option<(u64, u64)>,
    /// What had its name when it got that, and is to be replaced: device and inode.
    pub(super) old: Option<(u64, u64)>,
}

/// Where a staged upload stands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Stage {
    /// Being written.
    Active,
    /// Under its name; the handles that are left write in place.
    Published,
    /// Its session removed it.
    Removed,
    /// Another session has taken it over.
    TakenOver,
    /// The storage failed; it will not be published.
    Failed(VfsError),
    /// Interrupted, then kept or removed.
    Ended,
}

impl Stage {
    /// Whether the upload can be written and published; why not.
    fn check(&self) -> Result<(), VfsError> {
        match self {
            Self::Active | Self::Published => Ok(()),
            Self::Removed => Err(VfsError::NotFound),
            Self::TakenOver | Self::Ended => Err(VfsError::TakenOver),
            Self::Failed(error) => Err(error.clone()),
        }
    }
}

/// The staging folder of one account; `None`: it has none.
pub(super) fn staging_folder(root: &Root, account: &Name) -> Result<Option<OwnedFd>, VfsError> {
    match root.open_at(&folder_of(account), OFlags::PATH | OFlags::DIRECTORY, 0) {
        Ok(fd) => Ok(Some(fd)),
        Err(Errno::NOENT) => Ok(None),
        Err(errno) => Err(map_errno("opening the staging folder", errno)),
    }
}

/// The staging folder of the account that asks, made where it is missing.
pub(super) fn own_staging_folder(asker: &OpContext, spot: &ResolvedPath) -> Result<OwnedFd, VfsError> {
    let account = asker.session.account();
    if let Some(folder) = staging_folder(&spot.root, account)? {
        asker.inner.look_for_case(&spot.root, &spot.place.storage);
        return Ok(folder);
    }
    let rel = folder_of(account);
    let keep = |folder: &OwnedFd| asker.keep_entries(&spot.place.storage, folder);
    spot.root.make_all(&rel, 0o700, keep)?;
    asker.inner.look_for_case(&spot.root, &spot.place.storage);
    spot.root.folder(&rel)
}

/// The target that a spot is.
fn target_of(spot: &ResolvedPath) -> Target {
    let seen = spot.folder().ok().and_then(|folder| state_of(folder).ok());
    Target::new(Folder::new(spot.parent(), seen.as_ref()), spot.name())
}

/// The staging folder of an account, relative to the storage's root: hashed, so that no two names fall together on
/// a file system that ignores case.
fn folder_of(account: &Name) -> Vec<u8> {
    let name = account.as_str().as_bytes();
    let second = hash(&[b"2:", name].concat());
    let mut rel = STAGING.to_vec();
    rel.extend_from_slice(format!("/{:016x}{second:016x}", hash(name)).as_bytes());
    rel
}

/// 64 bits for the name of a staged file: the process's `life`, then 32 random ones.
pub(super) fn random(life: u32) -> Result<u64, VfsError> {
    Ok(u64::from(life) << 32 | u64::from(random_bits()?))
}

/// 32 random bits.
pub(super) fn random_bits() -> Result<u32, VfsError> {
    let mut bytes = [0; 4];
    aws_lc_rs::rand::fill(&mut bytes)
        .map_err(|_| VfsError::Io("no random numbers for the name of an upload".to_owned()))?;
    Ok(u32::from_ne_bytes(bytes))
}

impl Staged {
    /// Makes an empty staged file for a spot whose folder exists.
    pub(super) fn create(
        asker: &OpContext,
        spot: ResolvedPath,
        mode: u32,
        exclusive: bool,
    ) -> Result<Arc<Self>, VfsError> {
        let into = state_of(spot.folder()?).map_err(|errno| map_errno("looking at the folder", errno))?;
        // In a folder that nobody sees no name need be reserved: what does that would stay if the folder got its own first.
        // And nobody can go on with what a killed node leaves of it.
        let is_seen = asker.unseen_at(&spot.place.path).is_none();
        let target = match is_seen {
            true => Target::new(Folder::new(spot.parent(), Some(&into)), spot.name()),
            false => Target::UNDER_WAY,
        };
        let (folder, name, file) = create_file(asker, &spot, target, mode)?;
        let undo = || {
            let _ = rustix::fs::unlinkat(&folder, name.to_bytes(), AtFlags::empty());
        };
        let identity = state_of(&file)
            .map_err(|errno| map_errno("looking at the upload", errno))
            .inspect_err(|_| undo())?
            .identity;
        if identity.0 != into.identity.0 {
            undo();
            return Err(other_file_system());
        }
        let reserved = if exclusive && is_seen {
            Some(reserve(&spot, mode, &file).inspect_err(|_| undo())?)
        } else {
            None
        };
        Ok(Self::begin(
            asker,
            spot,
            (folder, name, file, identity),
            Pieces::default(),
            (reserved, None),
        ))
    }

    /// Puts an open staged file in the hands of its session.
    fn begin(
        asker: &OpContext,
        spot: ResolvedPath,
        (folder, name, file, identity): (OwnedFd, StagedName, OwnedFd, (u64, u64)),
        pieces: Pieces,
        (reserved, steps): (Option<(u64, u64)>, Option<Steps>),
    ) -> Arc<Self> {
        let staged = Arc::new(Self {
            holder: asker.holder().filter(|_| steps.is_none()),
            storage: spot.place.storage.name.clone(),
            folder,
            file: Arc::new(file),
            identity,
            writers: AtomicUsize::new(1),
            changes: AtomicU64::new(1),
            synced: AtomicU64::new(0),
            steps,
            condition: OnceLock::new(),
            state: RwLock::new(State {
                stage: Stage::Active,
                name,
                place: spot.place,
                path: spot.path,
                rel: spot.rel,
                mode_set: false,
                reserved,
                old: spot.seen.map(|seen| seen.state.identity),
            }),
            pieces: Mutex::new(pieces),
            appending: Mutex::default(),
            failed: Mutex::default(),
        });
        asker.inner.held.insert(&staged, &staged.read());
        #[cfg(feature = "injected-bugs")]
        if argosy_model::injected_bugs::is(argosy_model::injected_bugs::Bug::PublishEarly) {
            staged.publish_early();
        }
        staged
    }

    /// Puts the upload under its name, whatever it holds.
    #[cfg(feature = "injected-bugs")]
    fn publish_early(&self) {
        let state = self.read();
        let (parent, name) = split(&state.rel);
        let folder = Root::open(&state.place.storage.spec.root).and_then(|root| root.folder(parent));
        if let Ok(folder) = folder {
            let from = state.name.to_bytes();
            // It may stand there already.
            let _ = rustix::fs::linkat(&self.folder, &from, &folder, name, AtFlags::empty());
        }
        drop(state);
        std::thread::sleep(std::time::Duration::from_millis(200));
    }

    pub(super) fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read()
    }

    pub(super) fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write()
    }

    /// Where it goes, unless a step on it is under way.
    pub(super) fn target_now(&self) -> Option<(MountedPath, VirtualPath)> {
        let state = self.state.try_read()?;
        Some((state.place.clone(), state.path.clone()))
    }

    /// What it has as an upload in steps.
    pub(super) fn steps(&self) -> Option<&Steps> {
        self.steps.as_ref()
    }

    /// The account's staging folder.
    pub(super) fn folder(&self) -> &OwnedFd {
        &self.folder
    }

    /// Cuts it to `size` bytes, which it has.
    pub(super) fn cut(&self, size: u64) -> Result<(), VfsError> {
        let state = self.write();
        self.check_ours(&state)?;
        rustix::fs::ftruncate(&*self.file, size).map_err(|errno| map_errno("cutting the upload", errno))?;
        self.changed();
        self.pieces().resized(size);
        Ok(())
    }

    pub(super) fn pieces(&self) -> MutexGuard<'_, Pieces> {
        self.pieces.lock()
    }

    /// The file itself was changed, or perhaps was.
    pub(super) fn changed(&self) {
        self.changes.fetch_add(1, Ordering::SeqCst);
    }

    /// What an fsync that begins now puts on stable storage, for [`synced`](Self::synced).
    pub(super) fn changes(&self) -> u64 {
        self.changes.load(Ordering::SeqCst)
    }

    /// An fsync that began at `changes` has succeeded.
    pub(super) fn synced(&self, changes: u64) {
        self.synced.fetch_max(changes, Ordering::SeqCst);
    }

    /// One more handle that may write.
    pub(super) fn add_writer(&self) {
        self.writers.fetch_add(1, Ordering::SeqCst);
    }

    /// One handle less; whether it was the last.
    pub(super) fn drop_writer(&self) -> bool {
        self.writers.fetch_sub(1, Ordering::SeqCst) == 1
    }

    /// Looks whether the staged file still is ours: a takeover gives it another name. Asked before each write; the
    /// steps that move or remove the name fail by themselves once it is gone.
    pub(super) fn check_ours(&self, state: &State) -> Result<(), VfsError> {
        state.stage.check()?;
        if state.stage == Stage::Published {
            return Ok(());
        }
        match state_at(&self.folder, &state.name.to_bytes()) {
            Ok(seen) if seen.identity == self.identity => Ok(()),
            Ok(_) | Err(Errno::NOENT) => Err(VfsError::TakenOver),
            Err(errno) => Err(map_errno("looking whether the upload was taken over", errno)),
        }
    }

    /// The storage failed under it: it will not be published.
    pub(super) fn fail(&self, error: &VfsError) {
        let mut state = self.write();
        if state.stage == Stage::Active {
            state.stage = Stage::Failed(error.clone());
        }
    }

    /// Changes attributes, for the session that holds it.
    pub(super) fn set_attributes(&self, change: &AttributeChange) -> Result<(), VfsError> {
        let mut state = self.write();
        self.check_ours(&state)?;
        if let Some(size) = change.size {
            rustix::fs::ftruncate(&*self.file, size).map_err(|errno| map_errno("changing the size", errno))?;
            self.changed();
            self.pieces().resized(size);
        }
        let result = local::set_attributes(&*self.file, change);
        self.changed();
        state.mode_set |= result.is_ok() && change.mode.is_some();
        result
    }

    /// Its attributes, as its session sees them.
    pub(super) fn attributes(&self) -> Result<Attributes, VfsError> {
        state_of(&*self.file)
            .map(|state| state.attributes)
            .map_err(|errno| map_errno("looking at the upload", errno))
    }

    /// Sends it to another target, for the session that holds it.
    pub(super) fn move_to(self: &Arc<Self>, asker: &OpContext, to: ResolvedPath) -> Result<(), VfsError> {
        let mut state = self.write();
        if state.stage != Stage::Active {
            return state.stage.check();
        }
        let name = state.name.moved(target_of(&to), to.name());
        self.rename_staged(&state.name, &name)?;
        self.free_reserved(&asker.inner, &mut state);
        asker.inner.held.remove(self, &state);
        state.name = name;
        state.place = to.place;
        state.path = to.path;
        state.rel = to.rel;
        state.old = to.seen.map(|seen| seen.state.identity);
        asker.inner.held.insert(self, &state);
        Ok(())
    }

    /// Removes it, for the session that holds it.
    pub(super) fn discard(&self, asker: &OpContext) -> Result<(), VfsError> {
        let mut state = self.write();
        if !matches!(state.stage, Stage::Active | Stage::Failed(_)) {
            return state.stage.check();
        }
        asker.inner.held.remove(self, &state);
        self.free_reserved(&asker.inner, &mut state);
        state.stage = Stage::Removed;
        match rustix::fs::unlinkat(&self.folder, state.name.to_bytes(), AtFlags::empty()) {
            Ok(()) => Ok(()),
            Err(Errno::NOENT) => Err(VfsError::TakenOver),
            Err(errno) => Err(map_errno("removing the upload", errno)),
        }
    }

    fn rename_staged(&self, from: &StagedName, to: &StagedName) -> Result<(), VfsError> {
        rename_in(&self.folder, from, to)
    }

    /// Removes the empty file that reserves the name, if it still is that file and empty.
    fn free_reserved(&self, inner: &Inner, state: &mut State) {
        let Some(identity) = state.reserved.take() else { return };
        let Ok(root) = Root::open(&state.place.storage.spec.root) else {
            return;
        };
        safe_unlink::release(inner, &root, (&state.rel, identity), &self.folder, &self.file);
    }
}

/// Renames within a staging folder; a name that is gone was taken over.
fn rename_in(folder: &OwnedFd, from: &StagedName, to: &StagedName) -> Result<(), VfsError> {
    match rustix::fs::renameat(folder, from.to_bytes(), folder, to.to_bytes()) {
        Ok(()) => Ok(()),
        Err(Errno::NOENT) => Err(VfsError::TakenOver),
        Err(errno) => Err(map_errno("renaming the staged upload", errno)),
    }
}

/// What is staged could not be moved there in one step.
fn other_file_system() -> VfsError {
    VfsError::Unsupported(
        "this folder is another file system than its storage's root: make it a storage of its own".to_owned(),
    )
}

fn create_file(
    asker: &OpContext,
    spot: &ResolvedPath,
    target: Target,
    mode: u32,
) -> Result<(OwnedFd, StagedName, OwnedFd), VfsError> {
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let mode = Mode::from_raw_mode(mode & MODE_MASK);
    for _ in 0..ATTEMPTS_MAX {
        let folder = match own_staging_folder(asker, spot) {
            Ok(folder) => folder,
            Err(VfsError::NotFound) => continue,
            Err(error) => return Err(error),
        };
        let name = StagedName::new(target, spot.name(), asker.inner.node, random(asker.inner.life)?);
        match rustix::fs::openat(&folder, name.to_bytes(), flags, mode) {
            Ok(file) => return Ok((folder, name, file)),
            // Cleaning took the empty folder away at this moment, or the dice fell alike.
            Err(Errno::NOENT | Errno::EXIST) => {}
            Err(errno) => return Err(map_errno("making the staged file", errno)),
        }
    }
    Err(VfsError::Io("the staging folder went away again and again".to_owned()))
}

/// Extended attribute of a staged file that names its reservation, so that a killed node's can be taken back.
const RESERVED_ATTRIBUTE: &str = "user.argosy.reserved";

/// Reserves a name with an empty file; fails if anything has it.
fn reserve(spot: &ResolvedPath, mode: u32, staged: &OwnedFd) -> Result<(u64, u64), VfsError> {
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let empty = rustix::fs::openat(
        spot.folder()?,
        spot.name(),
        flags,
        Mode::from_raw_mode(mode & MODE_MASK),
    )
    .map_err(|errno| map_errno("reserving the name", errno))?;
    let identity = state_of(&empty)
        .map_err(|errno| map_errno("looking at the reserved name", errno))?
        .identity;
    let mut note = format!("{:x}:{:x}:", identity.0, identity.1).into_bytes();
    note.extend_from_slice(&spot.rel);
    // Not every file system has extended attributes; without one a killed node leaves an empty file.
    let _ = rustix::fs::fsetxattr(staged, RESERVED_ATTRIBUTE, &note, rustix::fs::XattrFlags::empty());
    Ok(identity)
}
