//! Room on the disk for the Raft log: the file that is written has all its blocks from the start, and a reserve of
//! blocks waits for the next one, so that a disk that others fill does not stop consensus.
//!
//! What it guarantees: once a log file is prepared, appends to it need no free space. When the next file finds none,
//! the reserve is given up for it. While there is little room the node says so, and the leader refuses changes, so that
//! little is appended. Between the moment that a file is begun and its preparation lie at most
//! [`LOG_PREPARE_EVERY`](crate::limits::LOG_PREPARE_EVERY) bytes; a disk that fills in just that moment does stop the
//! node, and the next start gives up the reserve.
//!
//! A used-up quota (of a user, a group or a project) is a full disk too, though the file system has room: only who asks
//! for blocks hears of it.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::{Mutex, MutexGuard};
use rustix::fs::FallocateFlags;
use rustix::io::Errno;

use crate::limits::{APPLIED_ROOM_BYTES, LOG_RESERVE_BYTES, LOG_ROOM_BYTES, SPACE_BACK_BYTES, SPACE_LOW_BYTES};

/// How many bytes are free where a path lies.
type FreeBytes = Box<dyn Fn(&Path) -> io::Result<u64> + Send + Sync>;
/// Gives a file so many bytes of blocks from its beginning.
type Allocate = Box<dyn Fn(&File, FallocateFlags, u64) -> Result<(), Errno> + Send + Sync>;

/// The room of one node's log.
pub struct DiskReserve {
    log: PathBuf,
    reserve: PathBuf,
    state: Mutex<State>,
    free: FreeBytes,
    allocate: Allocate,
}

#[derive(Default)]
struct State {
    /// The log file that has its room.
    prepared: Option<OsString>,
    /// The file system cannot reserve blocks: said once.
    unsupported: bool,
    /// Little room, as it was last seen.
    low: bool,
}

impl DiskReserve {
    /// For the log in `log`, with the reserve as the file `reserve` on the same file system.
    pub fn new(log: PathBuf, reserve: PathBuf) -> Self {
        Self {
            log,
            reserve,
            state: Mutex::default(),
            free: Box::new(free_bytes),
            allocate: Box::new(allocate),
        }
    }

    /// Before a start: on a full disk the reserve is given up, so that applied state can be stored.
    pub fn give_way(&self) -> io::Result<()> {
        if !self.log.exists() || !self.reserve.exists() {
            return Ok(());
        }
        if (self.free)(&self.log)? < SPACE_LOW_BYTES || !self.has_room_for_state()? {
            tracing::warn!(reserve = %self.reserve.display(), "the disk is nearly full: the reserve is given up");
            fs::remove_file(&self.reserve)?;
        }
        Ok(())
    }

    /// Tries it with a file that goes at once.
    fn has_room_for_state(&self) -> io::Result<bool> {
        let trial = self.reserve.with_extension("trial");
        let tried = self.make_file(&trial, APPLIED_ROOM_BYTES);
        if trial.exists() {
            fs::remove_file(&trial)?;
        }
        Ok(!tried.is_err_and(|error| Errno::from_io_error(&error).is_some_and(is_full)))
    }

    /// Sees to it that the newest log file has its room. Cheap when it has.
    pub fn prepare(&self) {
        let mut state = self.state();
        if let Err(error) = self.prepare_newest(&mut state) {
            tracing::error!(folder = %self.log.display(), %error, "the Raft log has no preallocated room");
            state.low = true;
        }
    }

    /// Looks at the disk: prepares the newest log file, makes the reserve anew where there is room again. Gives
    /// whether there is little room. Blocks for a moment.
    pub fn look(&self) -> io::Result<bool> {
        self.prepare();
        let free = (self.free)(&self.log)?;
        let mut reserved = self.reserve.exists();
        if !reserved && !self.state().unsupported && free >= LOG_RESERVE_BYTES + SPACE_BACK_BYTES {
            // Without the state: consensus asks for it at each append, and must not wait for this fsync.
            reserved = self.make_reserve()?;
        }
        let mut state = self.state();
        let before = state.low;
        let enough = if before { SPACE_BACK_BYTES } else { SPACE_LOW_BYTES };
        state.low = free < enough || !(reserved || state.unsupported) || (before && state.prepared.is_none());
        if state.low && !before {
            tracing::error!(
                folder = %self.log.display(),
                free_mib = free >> 20,
                "the data folder is nearly full: changes are refused while this node leads; make room on its file system, \
                 or in the quota that it counts in"
            );
        } else if before && !state.low {
            tracing::info!(free_mib = free >> 20, "the data folder has room again");
        }
        Ok(state.low)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn prepare_newest(&self, state: &mut State) -> io::Result<()> {
        let mut newest = None;
        for entry in fs::read_dir(&self.log)? {
            let name = entry?.file_name();
            let is_log = Path::new(&name).extension().is_some_and(|suffix| suffix == "wal");
            if is_log && newest.as_ref().is_none_or(|known| *known < name) {
                newest = Some(name);
            }
        }
        let Some(newest) = newest.filter(|newest| state.prepared.as_ref() != Some(newest)) else {
            return Ok(());
        };
        let file = OpenOptions::new().write(true).open(self.log.join(&newest))?;
        let reserve_blocks = || (self.allocate)(&file, FallocateFlags::KEEP_SIZE, LOG_ROOM_BYTES);
        let mut reserved = reserve_blocks();
        if reserved.is_err_and(is_full) && self.reserve.exists() {
            tracing::warn!(reserve = %self.reserve.display(), "the reserve is given up for the Raft log");
            fs::remove_file(&self.reserve)?;
            reserved = reserve_blocks();
        }
        match reserved {
            Ok(()) => {}
            Err(Errno::OPNOTSUPP | Errno::NOSYS) => self.say_unsupported(state),
            Err(error) => return Err(error.into()),
        }
        state.prepared = Some(newest);
        Ok(())
    }

    fn make_reserve(&self) -> io::Result<bool> {
        let made = self.make_file(&self.reserve, LOG_RESERVE_BYTES);
        let Err(error) = made.and_then(|file| file.sync_all()) else {
            // A new log file may have needed it by now.
            return Ok(self.reserve.exists());
        };
        if self.reserve.exists() {
            fs::remove_file(&self.reserve)?;
        }
        match Errno::from_io_error(&error) {
            Some(Errno::OPNOTSUPP | Errno::NOSYS) => self.say_unsupported(&mut self.state()),
            Some(errno) if is_full(errno) => {}
            _ => return Err(error),
        }
        Ok(false)
    }

    /// Makes a file of so many bytes that has all its blocks. What a failure leaves of it stays.
    fn make_file(&self, path: &Path, bytes: u64) -> io::Result<File> {
        let file = File::create(path)?;
        (self.allocate)(&file, FallocateFlags::empty(), bytes)?;
        Ok(file)
    }

    fn say_unsupported(&self, state: &mut State) {
        if !std::mem::replace(&mut state.unsupported, true) {
            tracing::warn!(
                folder = %self.log.display(),
                "this file system cannot reserve blocks: a full disk stops this node at once"
            );
        }
    }
}

fn allocate(file: &File, flags: FallocateFlags, bytes: u64) -> Result<(), Errno> {
    rustix::fs::fallocate(file, flags, 0, bytes)
}

/// Whether there are no more blocks: in the file system, or in a quota.
fn is_full(errno: Errno) -> bool {
    matches!(errno, Errno::NOSPC | Errno::DQUOT)
}

fn free_bytes(path: &Path) -> io::Result<u64> {
    let space = rustix::fs::statvfs(path)?;
    Ok(space.f_bavail.saturating_mul(space.f_frsize))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

    const MIB: u64 = 1 << 20;

    fn room(folder: &Path) -> (DiskReserve, Arc<AtomicU64>) {
        let log = folder.join("log");
        fs::create_dir(&log).unwrap();
        fs::write(log.join("r-1.wal"), b"entries").unwrap();
        let free = Arc::new(AtomicU64::new(1 << 40));
        let mut room = DiskReserve::new(log, folder.join("reserve"));
        let source = free.clone();
        room.free = Box::new(move |_| Ok(source.load(Ordering::Relaxed)));
        (room, free)
    }

    #[test]
    fn each_log_file_gets_its_blocks_and_keeps_its_size() {
        let folder = tempfile::tempdir().unwrap();
        let (room, _) = room(folder.path());
        for name in ["r-1.wal", "r-2.wal"] {
            let path = folder.path().join("log").join(name);
            fs::write(&path, b"entries").unwrap();
            assert!(!room.look().unwrap());
            let found = fs::metadata(&path).unwrap();
            assert_eq!(
                (found.len(), found.blocks() * 512 >= LOG_ROOM_BYTES),
                (7, true),
                "{name}"
            );
        }
        let reserve = fs::metadata(folder.path().join("reserve")).unwrap();
        assert!(reserve.blocks() * 512 >= LOG_RESERVE_BYTES);
    }

    #[test]
    fn little_room_is_said_until_there_is_clearly_more() {
        let folder = tempfile::tempdir().unwrap();
        let (room, free) = room(folder.path());
        for (now, expected) in [
            (1 << 40, false),
            (SPACE_LOW_BYTES + MIB, false),
            (SPACE_LOW_BYTES - MIB, true),
            (SPACE_LOW_BYTES + MIB, true),
            (SPACE_BACK_BYTES + MIB, false),
        ] {
            free.store(now, Ordering::Relaxed);
            assert_eq!(room.look().unwrap(), expected, "{} MiB free", now / MIB);
        }
        // Without the reserve there is little room whatever is free, until it can be made again.
        fs::remove_file(folder.path().join("reserve")).unwrap();
        assert!(room.look().unwrap());
        free.store(1 << 40, Ordering::Relaxed);
        assert!(!room.look().unwrap());
    }

    #[test]
    fn a_used_up_quota_is_a_full_disk_though_the_file_system_has_room() {
        for errno in [Errno::NOSPC, Errno::DQUOT] {
            let folder = tempfile::tempdir().unwrap();
            let (mut room, _) = room(folder.path());
            let reserve = folder.path().join("reserve");
            let full = Arc::new(AtomicBool::new(false));
            let (is_used_up, held) = (full.clone(), reserve.clone());
            // Only what the reserve held can be had then.
            room.allocate = Box::new(move |_, _, _| {
                let refused = is_used_up.load(Ordering::Relaxed) && held.exists();
                if refused { Err(errno) } else { Ok(()) }
            });
            assert!(!room.look().unwrap());
            room.give_way().unwrap();
            assert!(reserve.exists(), "{errno}: there is room");

            full.store(true, Ordering::Relaxed);
            fs::write(folder.path().join("log/r-2.wal"), b"entries").unwrap();
            assert!(room.look().unwrap(), "{errno}: the next log file has taken the reserve");
            assert!(!reserve.exists(), "{errno}");

            full.store(false, Ordering::Relaxed);
            assert!(!room.look().unwrap(), "{errno}: there is room again");
            full.store(true, Ordering::Relaxed);
            room.give_way().unwrap();
            assert!(!reserve.exists(), "{errno}: a start needs it");
            let names = fs::read_dir(folder.path())
                .unwrap()
                .map(|entry| entry.unwrap().file_name());
            assert_eq!(names.collect::<Vec<_>>(), ["log"]);
        }
    }
}
