//! Whose turn it is to replace a file: of several uploads that may each take the place of one content only, one does,
//! through whatever nodes they came. Who changes the note of a file takes a turn too.
//!
//! Those of one node wait for each other first, on the pool of the storage. What must hold is left to `publish`, what a
//! note becomes to `notes`.

use std::os::fd::OwnedFd;

use argosy_model::catalog::Storage;
use argosy_model::path::folded;
use parking_lot::MutexGuard;
use rustix::fs::{AtFlags, FlockOperation, Mode, OFlags};
use rustix::io::Errno;

use super::resume_record::UNFINISHED;
use super::{Root, STAGING, hash, map_errno, state_of};
use crate::VfsError;
use crate::limits::{TURN_ATTEMPTS_MAX, TURN_PAUSE};
use crate::local::{FaultPoint, Faults, state_now};
use crate::pool::Pool;

/// Beside the folders of the accounts: several may write to one file.
const FOLDER: &[u8] = b"/turns";

/// Held from the look at what is replaced until it is.
pub(crate) struct ReplaceLock<'a> {
    /// `None`: the file system has no locks, and the turn holds on this node alone.
    _everywhere: Option<Lock>,
    _here: MutexGuard<'a, ()>,
}

/// It ends with the descriptor, so with a killed process too.
struct Lock {
    folder: OwnedFd,
    name: String,
    _locked: OwnedFd,
}

impl Drop for Lock {
    fn drop(&mut self) {
        // While it is locked: who gets the lock next sees that the name is gone, and makes a file of its own.
        let _ = rustix::fs::unlinkat(&self.folder, &self.name, AtFlags::empty());
    }
}

/// What an attempt at a lock comes to.
enum Tried {
    Ours(Lock),
    /// Another node has it, or had it until now.
    Later,
    NoLocks,
}

/// The turn to replace `rel`, one for all its spellings; blocks, for jobs of the pool that take turns.
pub(crate) fn take<'a>(
    pool: &'a Pool,
    root: &Root,
    storage: &Storage,
    rel: &[u8],
    faults: &Faults,
) -> Result<ReplaceLock<'a>, VfsError> {
    let spelled = storage.case_insensitive.then(|| folded(rel));
    let rel = spelled.as_deref().unwrap_or(rel);
    for attempt in 0..TURN_ATTEMPTS_MAX {
        if attempt > 0 {
            std::thread::sleep(TURN_PAUSE);
        }
        // Let go before each pause: who waits for another node does not hold up those who replace other files.
        let here = pool.turn();
        let everywhere = match lock(root, rel, faults)? {
            Tried::Ours(lock) => Some(lock),
            Tried::NoLocks => None,
            Tried::Later => continue,
        };
        return Ok(ReplaceLock {
            _everywhere: everywhere,
            _here: here,
        });
    }
    Err(VfsError::Busy(
        "another node replaces the file at this moment; try again".to_owned(),
    ))
}

fn lock(root: &Root, rel: &[u8], faults: &Faults) -> Result<Tried, VfsError> {
    let place = [STAGING, FOLDER].concat();
    // What a killed node leaves is cleaned as a record is that was not finished.
    let name = format!("{UNFINISHED}{:016x}", hash(rel));
    let flags = OFlags::RDWR | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let folder = match root.folder(&place) {
        Ok(folder) => folder,
        // Nobody has made it yet, or cleaning took it away while it was empty.
        Err(VfsError::NotFound) => {
            root.make_all(&place, 0o700, |_| Ok(()))?;
            return Ok(Tried::Later);
        }
        Err(error) => return Err(error),
    };
    let file = match rustix::fs::openat(&folder, &name, flags, Mode::from_raw_mode(0o600)) {
        Ok(file) => file,
        Err(Errno::NOENT | Errno::STALE) => return Ok(Tried::Later),
        Err(errno) => return Err(map_errno("opening the lock of a file", errno)),
    };
    let locked = match faults.errno(FaultPoint::Lock) {
        Some(errno) => Err(errno),
        None => rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive),
    };
    match locked {
        Ok(()) => {}
        // NFS says `STALE` where the node before has removed the file since it was opened: that is no lack of locks, and
        // the next node may hold one by now. `ACCESS` is the other word for a lock that somebody has.
        Err(Errno::WOULDBLOCK | Errno::ACCESS | Errno::STALE | Errno::INTR) => return Ok(Tried::Later),
        Err(errno @ (Errno::NOLCK | Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL)) => {
            tracing::debug!(%errno, "the file system has no locks: other nodes may replace a file at the same moment");
            let _ = rustix::fs::unlinkat(&folder, &name, AtFlags::empty());
            return Ok(Tried::NoLocks);
        }
        Err(errno) => return Err(map_errno("locking the file that is replaced", errno)),
    }
    let same = state_of(&file)
        .and_then(|ours| state_now(&folder, name.as_bytes()).map(|there| there.identity == ours.identity));
    if same != Ok(true) {
        return Ok(Tried::Later);
    }
    Ok(Tried::Ours(Lock {
        folder,
        name,
        _locked: file,
    }))
}
