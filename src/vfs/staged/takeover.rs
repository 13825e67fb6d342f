//! Copies another node's staged file into a new one, so that its old holder's descriptor reaches nothing any more.
//!
//! A long copy is made in turns. Between two of them it lies there as a file of its own, with what it is the copy of in
//! its name: whoever goes on with the upload after a client that did not wait for the end, on any node, goes on there.
//! Which file is taken over, and what happens to the old one, is left to `partial`.

use std::os::fd::OwnedFd;
use std::time::{Duration, Instant};

use rustix::fs::{AtFlags, Mode, OFlags};
use rustix::io::Errno;

use super::partial::{self, names_in, open_again, whole_of};
use super::resume_record::{self, Looked};
use super::{MODE_MASK, StagedName, Target, hash, map_errno, random, rename_in, staging_folder, state_of, target_of};
use crate::limits::{
    COPY_AT_ONCE_BYTES_MAX, COPY_BUFFER_BYTES, COPY_LOOK_EVERY, COPY_STEP_BYTES, COPY_TURN, QUIET_MILLIS,
};
use crate::local::{self, FaultPoint, FileState, check_reserve};
use crate::resolve::{MountedPath, OpContext};
use crate::{AttributeChange, VfsError};

/// A long copy between two turns.
struct Copying {
    /// What is copied.
    from: StagedName,
    /// Where to.
    name: StagedName,
    /// How many bytes it will have.
    whole: u64,
}

/// What a turn has come to.
enum Turn {
    /// Nothing is left to be copied.
    Ended,
    /// There is more.
    More(Copying),
    /// Somebody else is at it, and has so many bytes.
    Elsewhere(u64),
}

/// Goes on with `found` in a new file under the name `taken`; the new file and its bytes. [`VfsError::TakenOver`]:
/// someone else was faster. [`VfsError::Busy`]: that takes long, and [`bring`] is to be asked first.
pub(super) fn take_copy(
    asker: &OpContext,
    place: &MountedPath,
    folder: &OwnedFd,
    (found, taken): (&StagedName, &StagedName),
) -> Result<(OwnedFd, u64), VfsError> {
    let old = open_old(folder, found)?.ok_or(VfsError::TakenOver)?;
    let whole = whole_of(&old, look(&old)?.attributes.size);
    if whole > COPY_AT_ONCE_BYTES_MAX {
        return Err(VfsError::Busy(format!(
            "another node may still write to this upload, and its {whole} bytes are not copied yet; try again"
        )));
    }
    let under_way = StagedName::new(Target::UNDER_WAY, b"", asker.inner.node, random(asker.inner.life)?);
    let new = make(folder, &under_way)?;
    let copied = copy(asker, place, (&old, &new), whole, || true)
        .and_then(|_| look(&new))
        .inspect_err(|_| remove(folder, &under_way))?;
    finish(folder, (found, &under_way, taken), (&old, &new))?;
    Ok((new, copied.attributes.size))
}

/// Copies what another node may still write to of the upload to `place`, or of the one in steps with this id, until it
/// lies there as one that was kept, which anyone may go on in. Each turn waits for one of the threads for long work.
pub(crate) async fn bring(asker: &OpContext, place: &MountedPath, upload: Option<u128>) -> Result<(), VfsError> {
    let _slot = asker.inner.slots.take(&asker.session)?;
    let pool = asker.inner.pool(&place.storage);
    let quiet = Duration::from_millis(QUIET_MILLIS.unsigned_abs());
    let mut copying = None;
    // How far somebody else has come, and since when no further.
    let mut seen = (0, Instant::now());
    loop {
        let waits = seen.1.elapsed() < quiet;
        let (asker, place, begun) = (asker.clone(), place.clone(), copying.take());
        let job = move || take_turn(&asker, &place, upload, begun, waits);
        let turn = pool.run_content(job).await?;
        match turn {
            Turn::Ended => return Ok(()),
            Turn::More(more) => {
                copying = Some(more);
                seen.1 = Instant::now();
            }
            Turn::Elsewhere(bytes) => {
                if bytes != seen.0 {
                    seen = (bytes, Instant::now());
                }
                tokio::time::sleep(COPY_LOOK_EVERY).await;
            }
        }
    }
}

/// Removes what was copied of files that are gone; how many copies that were.
pub(super) fn clean(folder: &OwnedFd) -> Result<u64, VfsError> {
    let mut copies = names_in(folder, |name| name.kept && name.target == Target::COPY)?;
    if copies.is_empty() {
        return Ok(0);
    }
    let there: Vec<String> = names_in(folder, |name| !name.kept)?.iter().map(mark_of).collect();
    copies.retain(|copy| !there.iter().any(|mark| copy.shown.starts_with(mark.as_bytes())));
    for copy in &copies {
        remove(folder, copy);
    }
    Ok(copies.len() as u64)
}

/// One turn at a long copy, which `begun` says if it is not the first; `waits`: for somebody else who is at it.
fn take_turn(
    asker: &OpContext,
    place: &MountedPath,
    upload: Option<u128>,
    begun: Option<Copying>,
    waits: bool,
) -> Result<Turn, VfsError> {
    asker.session.check().map_err(VfsError::Revoked)?;
    let Some(folder) = staging_folder(&asker.root(place)?, asker.session.account())? else {
        return Ok(Turn::Ended);
    };
    let found = match begun {
        Some(copying) => Turn::More(copying),
        None => find(asker, place, (&folder, upload), waits)?,
    };
    let turn = match found {
        Turn::More(copying) => go_on(asker, place, &folder, copying),
        ended => return Ok(ended),
    };
    turn.inspect_err(|error| {
        if *error == VfsError::Full {
            let inner = &asker.inner;
            inner.health.failed(&place.storage.name, error, &inner.journal);
        }
    })
}

/// The copy to go on with: the longest that nobody is at, or a new one.
fn find(
    asker: &OpContext,
    place: &MountedPath,
    (folder, upload): (&OwnedFd, Option<u128>),
    waits: bool,
) -> Result<Turn, VfsError> {
    let target = match upload {
        Some(id) => Target::of_upload(id),
        None => target_of(&asker.spot(place.clone(), true)?),
    };
    let from = partial::newest(folder, target)?.map(|found| found.name);
    let is_elsewhere = |name: &StagedName| !name.kept && asker.inner.held.by_file(&place.storage.name, name).is_none();
    let Some(from) = from.filter(is_elsewhere) else {
        return Ok(Turn::Ended);
    };
    let Some(old) = open_old(folder, &from)? else {
        return Ok(Turn::Ended);
    };
    let state = look(&old)?;
    let whole = whole_of(&old, state.attributes.size);
    if whole <= COPY_AT_ONCE_BYTES_MAX {
        return Ok(Turn::Ended);
    }
    // What was copied before its holder changed it may hold something else.
    let mark = format!("{}{:016x}", mark_of(&from), state.changed.0);
    let copies = names_in(folder, |name| {
        name.target == Target::COPY && name.shown == mark.as_bytes()
    })?;
    let copies = partial::found(folder, copies).into_iter();
    // Nor is one waited for that has not grown for a while: its node may be gone, and what it left is kept at its next start.
    let now = asker.inner.clock.now();
    let longest = copies
        .filter(|copy| copy.name.kept || (waits && !copy.is_shown(now)))
        .max_by_key(|copy| copy.state.attributes.size);
    // Who has the record of an upload in steps goes on with it: by now that may be one who did not have to wait for a copy.
    let is_free = |id| matches!(resume_record::lock(folder, id), Ok(Looked::Ours(_)));
    let name = match longest {
        Some(copy) if !copy.name.kept => return Ok(Turn::Elsewhere(copy.state.attributes.size)),
        _ if upload.is_some_and(|id| !is_free(id)) => return Ok(Turn::Ended),
        Some(copy) => copy.name,
        None => {
            let random = random(asker.inner.life)?;
            let name = StagedName {
                kept: true,
                ..StagedName::new(Target::COPY, mark.as_bytes(), asker.inner.node, random)
            };
            make(folder, &name)?;
            name
        }
    };
    Ok(Turn::More(Copying { from, name, whole }))
}

/// Copies for as long as a turn lasts. Only who has taken the name of a kept one away writes to the copy, and what has
/// that name is on stable storage.
fn go_on(asker: &OpContext, place: &MountedPath, folder: &OwnedFd, copying: Copying) -> Result<Turn, VfsError> {
    let Copying { from, name, whole } = copying;
    let Some(old) = open_old(folder, &from)? else {
        remove(folder, &name);
        return Ok(Turn::Ended);
    };
    let (node, random) = (asker.inner.node, random(asker.inner.life)?);
    let ours = StagedName {
        kept: false,
        node,
        random,
        ..name.clone()
    };
    match rename_in(folder, &name, &ours) {
        Err(VfsError::TakenOver) => return Ok(Turn::Elsewhere(0)),
        renamed => renamed?,
    }
    let until = Instant::now() + COPY_TURN;
    let copied = open_again(folder, &ours)
        .map_err(|errno| map_errno("opening the copy of the partial", errno))
        .and_then(|new| {
            let goes_on = || Instant::now() < until && asker.session.check().is_ok();
            let is_whole = copy(asker, place, (&old, &new), whole, goes_on)?;
            rustix::fs::fsync(&new).map_err(|errno| map_errno("syncing the copy of the partial", errno))?;
            Ok((new, is_whole))
        });
    let (new, is_whole) = copied.inspect_err(|_| remove(folder, &ours))?;
    let kept = |name: StagedName| StagedName { kept: true, ..name };
    if !is_whole {
        let name = kept(ours.clone());
        rename_in(folder, &ours, &name)?;
        return Ok(Turn::More(Copying { from, name, whole }));
    }
    let taken = kept(from.taken(node, random));
    match finish(folder, (&from, &ours, &taken), (&old, &new)) {
        Ok(()) | Err(VfsError::TakenOver) => Ok(Turn::Ended),
        Err(error) => Err(error),
    }
}

/// Gives a whole copy the looks of the old file and the name `taken`. The old name goes away last: whoever it belonged to
/// then finds it gone, and a holder that has looked for it already changes the old file alone.
/// [`VfsError::TakenOver`]: someone else was faster.
fn finish(
    folder: &OwnedFd,
    (found, copied, taken): (&StagedName, &StagedName, &StagedName),
    (old, new): (&OwnedFd, &OwnedFd),
) -> Result<(), VfsError> {
    take_looks(old, new)
        .and_then(|()| rename_in(folder, copied, taken))
        .inspect_err(|_| remove(folder, copied))?;
    match rustix::fs::unlinkat(folder, found.to_bytes(), AtFlags::empty()) {
        Ok(()) => Ok(()),
        Err(errno) => {
            remove(folder, taken);
            match errno {
                Errno::NOENT => Err(VfsError::TakenOver),
                errno => Err(map_errno("removing the old partial", errno)),
            }
        }
    }
}

/// Mode and times.
fn take_looks(old: &OwnedFd, new: &OwnedFd) -> Result<(), VfsError> {
    let looks = look(old)?.attributes;
    let looks = AttributeChange {
        mode: Some(looks.mode & MODE_MASK),
        times: Some((looks.accessed, looks.modified)),
        ..AttributeChange::default()
    };
    local::set_attributes(new, &looks)
}

/// Copies the first `whole` bytes, from where the new file ends, for as long as `goes_on` says so between two steps;
/// whether these are all.
fn copy(
    asker: &OpContext,
    place: &MountedPath,
    (old, new): (&OwnedFd, &OwnedFd),
    whole: u64,
    goes_on: impl Fn() -> bool,
) -> Result<bool, VfsError> {
    let begun = look(new)?.attributes.size;
    let mut done = begun;
    let mut by_kernel = true;
    let mut buffer = Vec::new();
    while done < whole {
        if done > begun && !goes_on() {
            return Ok(false);
        }
        // It ends before the storage is too full.
        check_reserve(new, place.storage.spec.reserve.0)?;
        let step = usize::try_from(whole - done).map_or(COPY_STEP_BYTES, |rest| rest.min(COPY_STEP_BYTES));
        if by_kernel {
            match kernel_copies(asker, (old, new), done, step) {
                Ok(0) => by_kernel = false,
                Ok(copied) => done += copied as u64,
                Err(Errno::INTR) => {}
                Err(Errno::XDEV | Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP | Errno::PERM) => by_kernel = false,
                Err(errno) => return Err(map_errno("copying the partial", errno)),
            }
            continue;
        }
        buffer.resize(step.min(COPY_BUFFER_BYTES), 0);
        match rustix::io::pread(old, &mut buffer[..], done) {
            // Its old holder has cut it meanwhile.
            Ok(0) => break,
            Ok(read) => {
                write_all(new, done, &buffer[..read])?;
                done += read as u64;
            }
            Err(Errno::INTR) => {}
            Err(errno) => return Err(map_errno("reading the partial", errno)),
        }
    }
    Ok(true)
}

fn kernel_copies(asker: &OpContext, (old, new): (&OwnedFd, &OwnedFd), at: u64, step: usize) -> Result<usize, Errno> {
    if let Some(errno) = asker.inner.faults.errno(FaultPoint::CopyRange) {
        return Err(errno);
    }
    let (mut from, mut to) = (at, at);
    rustix::fs::copy_file_range(old, Some(&mut from), new, Some(&mut to), step)
}

fn write_all(file: &OwnedFd, at: u64, bytes: &[u8]) -> Result<(), VfsError> {
    let mut done = 0;
    while done < bytes.len() {
        match rustix::io::pwrite(file, &bytes[done..], at + done as u64) {
            Ok(0) => return Err(VfsError::Io("copying the partial: the storage took no byte".to_owned())),
            Ok(written) => done += written,
            Err(Errno::INTR) => {}
            Err(errno) => return Err(map_errno("writing the partial", errno)),
        }
    }
    Ok(())
}

/// Begins the name that the copies of a staged file show.
fn mark_of(from: &StagedName) -> String {
    format!("{:016x}", hash(&from.to_bytes()))
}

/// `None`: it is gone.
fn open_old(folder: &OwnedFd, name: &StagedName) -> Result<Option<OwnedFd>, VfsError> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    match rustix::fs::openat(folder, name.to_bytes(), flags, Mode::empty()) {
        Ok(old) => Ok(Some(old)),
        Err(Errno::NOENT) => Ok(None),
        Err(errno) => Err(map_errno("opening the partial", errno)),
    }
}

fn make(folder: &OwnedFd, name: &StagedName) -> Result<OwnedFd, VfsError> {
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    rustix::fs::openat(folder, name.to_bytes(), flags, Mode::from_raw_mode(0o600))
        .map_err(|errno| map_errno("making a new file for the partial", errno))
}

fn remove(folder: &OwnedFd, name: &StagedName) {
    let _ = rustix::fs::unlinkat(folder, name.to_bytes(), AtFlags::empty());
}

fn look(file: &OwnedFd) -> Result<FileState, VfsError> {
    state_of(file).map_err(|errno| map_errno("looking at the partial", errno))
}
