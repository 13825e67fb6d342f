//! Opening and making files: which way a file is opened, and which rights that takes.
//!
//! A new or emptied file is staged; an existing one is opened in place; a partial is gone on with.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use argosy_events::FileVerb;
use argosy_model::catalog::Operation;
use argosy_model::path::VirtualPath;
use argosy_session::Session;
use rustix::fs::OFlags;

use super::fast_path::READING;
use super::file::{Counts, OpenFileInner};
use super::handle_authz::CachedPermission;
use super::handle_limits::OpenSlot;
use super::limits::{ATTEMPTS_MAX, UPLOAD_DESCRIPTORS};
use super::local::{self, FileState, FsKind, check_reserve, map_errno, state_of};
use super::path_ops::refuse_mounts_at;
use super::resolve::{MountedPath, OpContext, ResolvedPath};
use super::staged::{Stage, Staged, Steps, partial, takeover};
use super::write_queue::Writes;
use super::{Attributes, FileType, OpenFile, OpenOptions, Vfs, VfsError};

/// Mode of a new file unless the client says otherwise.
pub(super) const FILE_MODE: u32 = 0o644;

impl Vfs {
    /// Opens what is there for reading. `None`: it is a folder, and who reads both was refused nothing.
    pub async fn open_unless_folder(
        &self,
        session: &Arc<Session>,
        path: &VirtualPath,
    ) -> Result<Option<OpenFile>, VfsError> {
        let asker = self.asker(session);
        let options = OpenOptions {
            read: true,
            ..OpenOptions::default()
        };
        let error = match Self::open_file(&asker, path, &options).await {
            Ok(file) => return Ok(Some(file)),
            Err(error) => error,
        };
        let found = self.attributes(session, path, true).await;
        if found.is_ok_and(|found| found.file_type == FileType::Folder) {
            return Ok(None);
        }
        asker.record(FileVerb::OpenFailed, path, None, 0, Some(&error));
        Err(error)
    }
}

/// Opens a place on the pool of its storage. Where much must be copied before, that is done first, by few of its threads.
pub(super) async fn on_pool(
    asker: &OpContext,
    place: &MountedPath,
    options: &OpenOptions,
    mut slot: OpenSlot,
) -> Result<OpenFile, VfsError> {
    let mut attempts = 1;
    loop {
        let (job_place, options) = (place.clone(), options.clone());
        // A handle from the start: one that nobody takes any more ends on the pool, not on the thread that drops it.
        let job = move |asker: &OpContext| open(asker, job_place, &options, slot).map(OpenFile::new);
        let opened = asker.run(place, job).await;
        if attempts == ATTEMPTS_MAX || !matches!(opened, Err(VfsError::Busy(_))) {
            return opened;
        }
        attempts += 1;
        takeover::bring(asker, place, None).await?;
        slot = asker.inner.slots.take(&asker.session)?;
    }
}

/// Opens a place as `options` say; runs on the pool.
fn open(
    asker: &OpContext,
    place: MountedPath,
    options: &OpenOptions,
    slot: OpenSlot,
) -> Result<OpenFileInner, VfsError> {
    let spot = asker.spot(place, !(options.create && options.exclusive))?;
    open_at(asker, spot, options, slot)
}

/// Opens what was found, or makes it; runs on the pool, or where nothing waits.
pub(super) fn open_at(
    asker: &OpContext,
    spot: ResolvedPath,
    options: &OpenOptions,
    slot: OpenSlot,
) -> Result<OpenFileInner, VfsError> {
    let storage = spot.place.storage.clone();
    let opened = open_found(asker, spot, options, slot);
    opened.inspect_err(|error| {
        // Once no upload begins any more, none is there to find the disk full.
        if *error == VfsError::Full {
            asker.inner.health.failed(&storage.name, error, &asker.inner.journal);
        }
    })
}

fn open_found(
    asker: &OpContext,
    spot: ResolvedPath,
    options: &OpenOptions,
    slot: OpenSlot,
) -> Result<OpenFileInner, VfsError> {
    if !options.write && (options.create || options.truncate || options.append || options.exclusive) {
        return Err(VfsError::Unsupported(
            "making or emptying a file needs it opened for writing".to_owned(),
        ));
    }
    if !options.write && !options.read {
        return Err(VfsError::Unsupported(
            "a file is opened for reading, for writing or for both".to_owned(),
        ));
    }
    if spot.path != spot.place.path {
        asker.may_open(options.wanted(), &spot.path)?;
    }
    if options.write {
        // No listing would show a file in the place of a folder that leads to a mount.
        refuse_mounts_at(asker, &spot, VfsError::IsFolder)?;
    }
    let exclusive = options.create && options.exclusive;
    let opening = Opening {
        asker,
        options,
        slot,
        lies: spot.root.lies,
    };
    let held = asker
        .inner
        .held
        .get(asker.holder(), &spot.place.storage.name, &spot.rel);
    if let Some(staged) = held.filter(|staged| staged.read().stage == Stage::Active) {
        if exclusive {
            return Err(VfsError::Exists);
        }
        if !options.truncate {
            return opening.shared(spot, staged);
        }
    }
    let kind = spot.seen.as_ref().map(|seen| seen.state.attributes.file_type);
    match kind {
        Some(FileType::Folder) => Err(VfsError::IsFolder),
        Some(_) if exclusive => Err(VfsError::Exists),
        Some(FileType::Link) => Err(VfsError::NotFound),
        Some(FileType::Other) => Err(VfsError::Unsupported("it is neither file nor folder".to_owned())),
        Some(FileType::File) if options.truncate => opening.emptied(spot),
        Some(FileType::File) => opening.in_place(spot),
        None => opening.missing(spot, exclusive),
    }
}

/// Goes on with an upload in steps; `None`: its bytes are gone. Runs on the pool.
pub(super) fn steps(
    asker: &OpContext,
    spot: ResolvedPath,
    steps: Steps,
    slot: OpenSlot,
) -> Result<Option<OpenFileInner>, VfsError> {
    let options = &OpenOptions {
        write: true,
        ..OpenOptions::default()
    };
    let opening = Opening {
        asker,
        options,
        slot,
        lies: None,
    };
    let rights = opening.either_right(&spot)?;
    check_reserve_at(&spot)?;
    let staged = partial::take_steps(asker, spot, steps)?;
    Ok(staged.map(|staged| opening.core_of(staged, rights)))
}

struct Opening<'a> {
    asker: &'a OpContext,
    options: &'a OpenOptions,
    slot: OpenSlot,
    /// On what sort of file system; `None`: nobody has looked.
    lies: Option<FsKind>,
}

impl Opening<'_> {
    /// The rights that are needed, if the account has them: for reading and for writing.
    fn rights(
        &self,
        spot: &ResolvedPath,
        writes: Operation,
    ) -> Result<(Option<CachedPermission>, Option<CachedPermission>), VfsError> {
        self.asker.may_carry_at(spot)?;
        let right = |wanted: bool, operation: Operation| {
            wanted
                .then(|| {
                    self.asker
                        .may_at(operation, spot)
                        .map(|()| CachedPermission::new(operation))
                })
                .transpose()
        };
        Ok((
            right(self.options.read, Operation::Read)?,
            right(self.options.write, writes)?,
        ))
    }

    /// The rights by whichever of the two let the upload begin.
    fn either_right(
        &self,
        spot: &ResolvedPath,
    ) -> Result<(Option<CachedPermission>, Option<CachedPermission>), VfsError> {
        self.rights(spot, Operation::Write)
            .or_else(|error| self.rights(spot, Operation::Overwrite).map_err(|_| error))
    }

    /// An existing file, in place: readers see what is written at once. Not the old file of an interrupted upload.
    fn in_place(self, mut spot: ResolvedPath) -> Result<OpenFileInner, VfsError> {
        let writes = if self.options.append {
            Operation::Append
        } else {
            Operation::Overwrite
        };
        let (reads, writes) = self.rights(&spot, writes)?;
        let (fd, state) = match spot.seen.take() {
            Some(seen) if spot.opened => (seen.fd, seen.state),
            _ => self.open_again(&spot)?,
        };
        if self.options.write {
            check_reserve(&fd, spot.place.storage.spec.reserve.0)?;
            partial::refuse_mix(self.asker, &spot, &state)?;
        }
        let asker = self.asker;
        let mut core = self.core(spot.place, spot.path, Arc::new(fd), (reads, writes), None);
        core.found = Some(state.attributes);
        // What the account has is at hand here; the first use of the file would gather it anew. A refusal is told there.
        if let Ok(access) = asker.access() {
            for right in [&core.reads, &core.writes].into_iter().flatten() {
                let _ = core.judge_on(&access, right);
            }
        }
        Ok(core)
    }

    /// Opens a file that was looked at as it is needed.
    fn open_again(&self, spot: &ResolvedPath) -> Result<(OwnedFd, FileState), VfsError> {
        let mut flags = match (self.options.read, self.options.write) {
            (true, true) => READING | OFlags::RDWR,
            (false, true) => READING | OFlags::WRONLY,
            _ => READING,
        };
        if self.options.append {
            flags |= OFlags::APPEND;
        }
        let fd = spot
            .root
            .open_at(&spot.rel, flags, 0)
            .map_err(|errno| map_errno("opening the file", errno))?;
        let state = state_of(&fd).map_err(|errno| map_errno("looking at the file", errno))?;
        if state.attributes.file_type != FileType::File {
            return Err(VfsError::Unsupported("it is no ordinary file any more".to_owned()));
        }
        Ok((fd, state))
    }

    /// An existing file that is emptied: staged; the old one stays for the others until the end.
    fn emptied(self, spot: ResolvedPath) -> Result<OpenFileInner, VfsError> {
        let rights = self.rights(&spot, Operation::Overwrite)?;
        let Attributes { mode, size, .. } = spot.seen()?.state.attributes;
        let mut core = self.staged(spot, mode, false, rights)?;
        core.replaces = size;
        Ok(core)
    }

    /// A name that no finished file has.
    fn missing(self, spot: ResolvedPath, exclusive: bool) -> Result<OpenFileInner, VfsError> {
        let options = self.options;
        if !options.write {
            // Where the account is shown a partial, it is told why it cannot read it.
            return Err(match partial::shown(self.asker, &spot)? {
                Some(_) => VfsError::Denied(Operation::Read),
                None => VfsError::NotFound,
            });
        }
        let rights = self.rights(&spot, Operation::Write)?;
        let spot = if options.truncate || exclusive {
            spot
        } else {
            check_reserve_at(&spot)?;
            match partial::take_over(self.asker, spot)? {
                Ok(staged) => return Ok(self.core_of(staged, rights)),
                Err(spot) => spot,
            }
        };
        if !options.create {
            return Err(VfsError::NotFound);
        }
        if spot.name().is_empty() {
            return Err(VfsError::IsFolder);
        }
        self.staged(spot, options.mode.unwrap_or(FILE_MODE), exclusive, rights)
    }

    /// A new staged upload.
    fn staged(
        self,
        spot: ResolvedPath,
        mode: u32,
        exclusive: bool,
        rights: (Option<CachedPermission>, Option<CachedPermission>),
    ) -> Result<OpenFileInner, VfsError> {
        check_reserve_at(&spot)?;
        let staged = Staged::create(self.asker, spot, mode, exclusive)?;
        Ok(self.core_of(staged, rights))
    }

    /// The session's own staged upload once more.
    fn shared(self, spot: ResolvedPath, staged: Arc<Staged>) -> Result<OpenFileInner, VfsError> {
        let rights = self.either_right(&spot)?;
        if self.options.write {
            staged.add_writer();
        }
        Ok(self.core_of(staged, rights))
    }

    fn core_of(
        self,
        staged: Arc<Staged>,
        rights: (Option<CachedPermission>, Option<CachedPermission>),
    ) -> OpenFileInner {
        let (place, path) = {
            let state = staged.read();
            (state.place.clone(), state.path.clone())
        };
        let fd = staged.file.clone();
        self.core(place, path, fd, rights, Some(staged))
    }

    fn core(
        mut self,
        place: MountedPath,
        path: argosy_model::path::VirtualPath,
        fd: Arc<OwnedFd>,
        (reads, writes): (Option<CachedPermission>, Option<CachedPermission>),
        staged: Option<Arc<Staged>>,
    ) -> OpenFileInner {
        // Asked here, where it may wait: later it is needed where nothing may.
        let lies = self.lies.or_else(|| local::lies(&*fd));
        if staged.is_some() {
            self.slot.holds(UPLOAD_DESCRIPTORS);
        }
        OpenFileInner {
            asker: self.asker.to_keep(),
            place,
            path,
            fd,
            found: None,
            reads,
            writes,
            append: self.options.append,
            staged,
            replaces: 0,
            lies,
            counts: Counts::default(),
            queued: Writes::default(),
            _slot: self.slot,
        }
    }
}

fn check_reserve_at(spot: &ResolvedPath) -> Result<(), VfsError> {
    let reserve = spot.place.storage.spec.reserve.0;
    if reserve == 0 {
        return Ok(());
    }
    check_reserve(&spot.root.folder(b"")?, reserve)
}
