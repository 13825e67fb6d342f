//! Partials: staged uploads that their session has let go of, or that nobody writes to any more.
//!
//! Their account sees them with their size and can go on with them, from any node; nobody can read them.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use argosy_model::clock::UnixMillis;
use argosy_model::ids::Name;
use rustix::fs::{AtFlags, Mode, OFlags, SeekFrom};
use rustix::io::Errno;

use super::{
    Folder, Stage, Staged, StagedName, Steps, Target, hash, map_errno, random, rename_in, staging_folder, state_at,
    state_of, takeover, target_of,
};
use crate::limits::{ATTEMPTS_MAX, QUIET_MILLIS, STAGED_MAX};
use crate::local::{self, FileState, state_now};
use crate::resolve::{MountedPath, OpContext, ResolvedPath};
use crate::written_ranges::Pieces;
use crate::{AttributeChange, VfsError};

/// A staged file that was looked at.
pub(crate) struct Found {
    pub(crate) name: StagedName,
    pub(crate) state: FileState,
}

impl Found {
    /// Whether its account is shown it: it was kept, or nobody has written to it for a while.
    pub(crate) fn is_shown(&self, now: UnixMillis) -> bool {
        self.name.kept || now.0.saturating_sub(self.state.changed.0) > QUIET_MILLIS
    }

    /// When its last byte came. When it changed last says less: what a killed node leaves is given the name of a kept one
    /// only at its next start. Its client may have dated it back, but not to before it was made.
    fn written(&self) -> UnixMillis {
        let made = self.state.made.map_or(i64::MIN, |(seconds, nanos)| {
            seconds
                .saturating_mul(1000)
                .saturating_add(i64::from(nanos / 1_000_000))
        });
        UnixMillis(self.state.attributes.modified.0.max(made).min(self.state.changed.0))
    }
}

/// The staged files of a folder that `wanted` picks, at most [`STAGED_MAX`].
pub(super) fn names_in(folder: &OwnedFd, wanted: impl Fn(&StagedName) -> bool) -> Result<Vec<StagedName>, VfsError> {
    let mut names = Vec::new();
    let entries = match local::entries(folder) {
        Ok(entries) => entries,
        Err(Errno::NOENT) => return Ok(names),
        Err(errno) => return Err(map_errno("reading the staging folder", errno)),
    };
    for entry in entries.take(STAGED_MAX) {
        let entry = entry.map_err(|errno| map_errno("reading the staging folder", errno))?;
        if let Some(name) = StagedName::parse(entry.file_name().to_bytes()).filter(&wanted) {
            names.push(name);
        }
    }
    Ok(names)
}

pub(super) fn found(folder: &OwnedFd, names: Vec<StagedName>) -> Vec<Found> {
    let look = |name: StagedName| {
        let state = state_at(folder, &name.to_bytes()).ok()?;
        Some(Found { name, state })
    };
    names.into_iter().filter_map(look).collect()
}

/// Those that their account is shown, each with the size that whoever goes on with it finds.
fn found_to_show(asker: &OpContext, storage: &Name, folder: &OwnedFd, names: Vec<StagedName>) -> Vec<Found> {
    let now = asker.inner.clock.now();
    let mut found = found(folder, names);
    found.retain(|found| found.is_shown(now));
    for found in &mut found {
        found.state.attributes.partial = true;
    }
    for left_open in found.iter_mut().filter(|found| !found.name.kept) {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let size = &mut left_open.state.attributes.size;
        if let Some(holder) = asker.inner.held.by_file(storage, &left_open.name) {
            *size = holder.pieces().whole();
        } else if let Ok(file) = rustix::fs::openat(folder, left_open.name.to_bytes(), flags, Mode::empty()) {
            *size = whole_of(&file, *size);
        }
    }
    found
}

/// The staged bytes of an upload in steps.
pub(crate) fn of_upload(folder: &OwnedFd, id: u128) -> Result<Option<Found>, VfsError> {
    newest(folder, Target::of_upload(id))
}

/// The newest staged file of the account for a target.
pub(super) fn newest(folder: &OwnedFd, target: Target) -> Result<Option<Found>, VfsError> {
    let names = names_in(folder, |name| name.target.is(target))?;
    Ok(found(folder, names).into_iter().max_by_key(|found| found.state.changed))
}

/// The partials of a spot that the account is shown where no finished file is.
fn all_shown(asker: &OpContext, spot: &ResolvedPath, folder: &OwnedFd) -> Result<Vec<Found>, VfsError> {
    // Most often there is none, and then nobody need ask for the folder itself.
    let wanted = hash(spot.name());
    let mut names = names_in(folder, |name| name.target.name == wanted)?;
    if !names.is_empty() {
        let target = target_of(spot);
        names.retain(|name| name.target.is(target));
    }
    Ok(found_to_show(asker, &spot.place.storage.name, folder, names))
}

/// The partial that the account is shown at a spot where no finished file is.
pub(crate) fn shown(asker: &OpContext, spot: &ResolvedPath) -> Result<Option<Found>, VfsError> {
    let Some(folder) = staging_folder(&spot.root, asker.session.account())? else {
        return Ok(None);
    };
    let found = all_shown(asker, spot, &folder)?;
    Ok(found.into_iter().max_by_key(|found| found.state.changed))
}

/// Refuses to write into the finished file `there` while what came of the account's last upload lies behind it: who goes
/// on with that one is told the size of the old file, and would put the end of the new one into it.
pub(crate) fn refuse_mix(asker: &OpContext, spot: &ResolvedPath, there: &FileState) -> Result<(), VfsError> {
    let Some(folder) = staging_folder(&spot.root, asker.session.account())? else {
        return Ok(());
    };
    let behind = all_shown(asker, spot, &folder)?.into_iter();
    // A file that came, or was changed, after it is not the one that it was to replace.
    let last = behind
        .filter(|found| found.written() >= there.changed)
        .max_by_key(Found::written);
    last.map_or(Ok(()), |found| Err(VfsError::Interrupted(found.state.attributes.size)))
}

/// The next partials that the account is shown in the folder `listed` on the storage of `place`: by the names under which
/// they will be published, behind `after`, at most `max`, and only those whose name is `free`.
pub(crate) fn shown_in(
    asker: &OpContext,
    (place, listed): (&MountedPath, Folder),
    (after, max): (&[u8], usize),
    free: impl Fn(&[u8]) -> bool,
) -> Result<Vec<Found>, VfsError> {
    let Some(folder) = staging_folder(&asker.root(place)?, asker.session.account())? else {
        return Ok(Vec::new());
    };
    let mut names = names_in(&folder, |name| {
        name.target.folder.is(listed) && name.shown.as_slice() > after
    })?;
    names.sort_unstable_by(|one, other| one.shown.cmp(&other.shown));
    let newest = |same: &[StagedName]| {
        let shown = found_to_show(asker, &place.storage.name, &folder, same.to_vec());
        shown.into_iter().max_by_key(|found| found.state.changed)
    };
    let by_name = names.chunk_by(|one, other| one.shown == other.shown);
    let wanted = by_name.filter(|same| same.first().is_some_and(|name| free(&name.shown)));
    Ok(wanted.filter_map(newest).take(max).collect())
}

/// Removes the partial that the account is shown at a spot; whether there was one.
pub(crate) fn remove(asker: &OpContext, spot: &ResolvedPath) -> Result<bool, VfsError> {
    let Some(folder) = staging_folder(&spot.root, asker.session.account())? else {
        return Ok(false);
    };
    let mut removed = false;
    for found in all_shown(asker, spot, &folder)? {
        match rustix::fs::unlinkat(&folder, found.name.to_bytes(), AtFlags::empty()) {
            Ok(()) => removed = true,
            Err(Errno::NOENT) => {}
            Err(errno) => return Err(map_errno("removing the partial", errno)),
        }
    }
    if removed {
        asker.keep_entries(&spot.place.storage, &folder)?;
    }
    Ok(removed)
}

/// Removes the kept partials of a target that was just published.
pub(super) fn drop_kept(folder: &OwnedFd, target: Target) {
    let kept = names_in(folder, |name| name.kept && name.target.is(target)).unwrap_or_default();
    for name in kept {
        let _ = rustix::fs::unlinkat(folder, name.to_bytes(), AtFlags::empty());
    }
}

/// The same where a finished file was moved to a spot: it would come back in its place once that file is gone.
pub(crate) fn drop_replaced(asker: &OpContext, spot: &ResolvedPath) {
    if let Ok(Some(folder)) = staging_folder(&spot.root, asker.session.account()) {
        drop_kept(&folder, target_of(spot));
    }
}

/// Goes on with the newest staged file of the account for this target, whoever holds it: it gets a higher
/// generation, and its old writer finds its name gone. `Err(spot)`: there is none.
///
/// A kept one, and one whose holder on this node waits at its lock, goes on as it is. Any other may have a writer that
/// has looked for the name and not yet written, so its bytes go on in a new file.
pub(crate) fn take_over(asker: &OpContext, spot: ResolvedPath) -> Result<Result<Arc<Staged>, ResolvedPath>, VfsError> {
    let target = target_of(&spot);
    let taken = go_on(asker, spot, target, None)?;
    if let Err(spot) = &taken {
        // It may have been published since nothing had its name, through another node too: who goes on with it sends the
        // rest alone, and a new file of that would take the place of the whole one.
        match state_now(spot.folder()?, spot.name()) {
            Ok(_) => return Err(VfsError::TakenOver),
            Err(Errno::NOENT) => {}
            Err(errno) => return Err(map_errno("looking at the target", errno)),
        }
    }
    Ok(taken)
}

/// The same for an upload in steps, whose record is locked: `steps` says its id.
pub(crate) fn take_steps(asker: &OpContext, spot: ResolvedPath, steps: Steps) -> Result<Option<Arc<Staged>>, VfsError> {
    let target = Target::of_upload(steps.id);
    go_on(asker, spot, target, Some(steps)).map(Result::ok)
}

fn go_on(
    asker: &OpContext,
    spot: ResolvedPath,
    target: Target,
    mut steps: Option<Steps>,
) -> Result<Result<Arc<Staged>, ResolvedPath>, VfsError> {
    for attempt in 0..ATTEMPTS_MAX {
        let folder = staging_folder(&spot.root, asker.session.account())?;
        let found = match &folder {
            Some(folder) => newest(folder, target)?,
            None => None,
        };
        let (Some(folder), Some(found)) = (folder, found) else {
            // One that went away meanwhile may have been published: no new file begins in its place.
            return if attempt == 0 {
                Ok(Err(spot))
            } else {
                Err(VfsError::TakenOver)
            };
        };
        let taken = StagedName {
            target,
            ..found.name.taken(asker.inner.node, random(asker.inner.life)?)
        };
        let (file, whole) = match take(asker, &spot, &folder, &found, &taken) {
            Ok(file) => file,
            // Another session was faster.
            Err(VfsError::TakenOver) => continue,
            Err(error) => return Err(error),
        };
        let identity = state_of(&file).map_or((0, 0), |state| state.identity);
        return Ok(Ok(Staged::begin(
            asker,
            spot,
            (folder, taken, file, identity),
            Pieces::from_whole(whole),
            (None, steps.take()),
        )));
    }
    Err(VfsError::TakenOver)
}

/// Gives a staged file its next generation; the file and its bytes. A holder on this node is stopped between two of
/// its writes.
fn take(
    asker: &OpContext,
    spot: &ResolvedPath,
    folder: &OwnedFd,
    found: &Found,
    taken: &StagedName,
) -> Result<(OwnedFd, u64), VfsError> {
    let known = match asker.inner.held.by_file(&spot.place.storage.name, &found.name) {
        Some(holder) => {
            let mut state = holder.write();
            if let Stage::Failed(error) = &state.stage
                && !holder.outlives(error)
            {
                // Its holder removes it at its end.
                return Err(error.clone());
            }
            rename_in(folder, &found.name, taken)?;
            asker.inner.held.remove(&holder, &state);
            if state.stage == Stage::Active {
                state.stage = Stage::TakenOver;
            }
            Some(holder.pieces().whole())
        }
        None if found.name.kept => {
            rename_in(folder, &found.name, taken)?;
            None
        }
        None => return takeover::take_copy(asker, &spot.place, folder, (&found.name, taken)),
    };
    let file = match open_again(folder, taken) {
        Ok(file) => file,
        Err(Errno::NOENT) => return Err(VfsError::TakenOver),
        Err(errno) => return Err(map_errno("opening the partial", errno)),
    };
    let whole = whole_bytes(&file, known)?;
    Ok((file, whole))
}

/// Opens a staged file to change it. A client that sends a read-only file gives its mode at the beginning, which keeps out
/// all but root, the owner too: it has that mode again once it is open.
pub(super) fn open_again(folder: &OwnedFd, name: &StagedName) -> rustix::io::Result<OwnedFd> {
    let name = name.to_bytes();
    let name = name.as_slice();
    let flags = OFlags::RDWR | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let open = || rustix::fs::openat(folder, name, flags, Mode::empty());
    match open() {
        Err(Errno::ACCESS) => {}
        done => return done,
    }
    let mode = state_at(folder, name)?.attributes.mode;
    let set = |mode| rustix::fs::chmodat(folder, name, Mode::from_raw_mode(mode), AtFlags::empty());
    set(mode | 0o600)?;
    let opened = open();
    set(mode).and(opened)
}

/// The bytes of a partial that are whole from its beginning; it is cut to them. Where it is not `known` how many they
/// are, its writer may have died between two pieces: then they end where its first hole begins.
pub(super) fn whole_bytes(file: &OwnedFd, known: Option<u64>) -> Result<u64, VfsError> {
    let size = state_of(file)
        .map_err(|errno| map_errno("looking at the partial", errno))?
        .attributes
        .size;
    let whole = known.map_or_else(|| whole_of(file, size), |known| known.min(size));
    if whole < size {
        cut(file, whole)?;
    }
    Ok(whole)
}

/// Cuts a partial to its first `whole` bytes. It stays as old as it is: a file that came since is newer.
pub(super) fn cut(file: &OwnedFd, whole: u64) -> Result<(), VfsError> {
    let seen = state_of(file).map_err(|errno| map_errno("looking at the partial", errno))?;
    rustix::fs::ftruncate(file, whole).map_err(|errno| map_errno("cutting the partial", errno))?;
    let times = AttributeChange {
        times: Some((seen.attributes.accessed, seen.attributes.modified)),
        ..AttributeChange::default()
    };
    // Where that fails it only seems newer than it is, and is kept all the same.
    let _ = local::set_attributes(file, &times);
    Ok(())
}

/// Where the first hole of a file of `size` bytes begins.
pub(super) fn whole_of(file: &OwnedFd, size: u64) -> u64 {
    match rustix::fs::seek(file, SeekFrom::Hole(0)) {
        Ok(hole) => hole.min(size),
        // An empty file, or a file system that knows no holes.
        Err(_) => size,
    }
}
