//! Preallocates disk space for the Raft log, so that consensus continues when other processes fill the disk.
//!
//! The active log file has all of its blocks allocated up front, so appends to it need no free space. A reserve file
//! holds blocks for the next log file and is deleted if that file cannot be allocated otherwise. While space is low,
//! the node reports it and the leader rejects changes, so that little is appended.
//!
//! At most [`LOG_PREALLOCATE_INTERVAL_BYTES`](crate::limits::LOG_PREALLOCATE_INTERVAL_BYTES) bytes are appended between
//! the creation of a log file and its preallocation. If the disk fills up in that window, the node stops, and the next
//! start releases the reserve.
//!
//! An exhausted user, group or project quota also counts as a full disk. The file system still reports free space in
//! that case, so only an allocation detects it.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

use parking_lot::{Mutex, MutexGuard};
use rustix::fs::FallocateFlags;
use rustix::io::Errno;

use crate::limits::{
    APPLIED_HEADROOM_BYTES, LOG_PREALLOCATE_BYTES, LOG_RESERVE_BYTES, SPACE_LOW_BYTES, SPACE_RECOVERED_BYTES,
};

/// Returns the number of free bytes on the file system that contains a path.
type FreeBytes = Box<dyn Fn(&Path) -> io::Result<u64> + Send + Sync>;
/// Allocates the given number of bytes for a file, starting at offset 0.
type Allocate = Box<dyn Fn(&File, Allocation, u64) -> Result<(), Errno> + Send + Sync>;

/// Preallocated disk space for the Raft log of one node.
pub struct DiskReserve {
    log: PathBuf,
    reserve: PathBuf,
    state: Mutex<State>,
    free: FreeBytes,
    allocate: Allocate,
}

#[derive(Default)]
struct State {
    /// Name of the log file that was last preallocated.
    preallocated: Option<OsString>,
    /// True if the file system does not support preallocation. This is logged once.
    unsupported: bool,
    /// True if space was low at the last check.
    low: bool,
}

impl DiskReserve {
    /// Creates a reserve for the log directory `log`. The reserve file `reserve` must be on the same file system.
    pub fn new(log: PathBuf, reserve: PathBuf) -> Self {
        Self {
            log,
            reserve,
            state: Mutex::default(),
            free: Box::new(free_bytes),
            allocate: Box::new(allocate),
        }
    }

    /// Releases the reserve if the disk is full, so that the applied state can be stored. Called before the node
    /// starts.
    pub fn release_if_full(&self) -> io::Result<()> {
        if !self.log.exists() || !self.reserve.exists() {
            return Ok(());
        }
        if (self.free)(&self.log)? < SPACE_LOW_BYTES || !self.has_space_for_state()? {
            tracing::warn!(reserve = %self.reserve.display(), "the disk is nearly full; releasing the reserved space");
            fs::remove_file(&self.reserve)?;
        }
        Ok(())
    }

    /// Checks for space for the applied state by allocating and then deleting a probe file.
    fn has_space_for_state(&self) -> io::Result<bool> {
        let probe = self.reserve.with_extension("trial");
        let result = self.create_allocated_file(&probe, APPLIED_HEADROOM_BYTES);
        if probe.exists() {
            fs::remove_file(&probe)?;
        }
        Ok(!result.is_err_and(|error| Errno::from_io_error(&error).is_some_and(is_full)))
    }

    /// Ensures that the newest log file is preallocated. This is cheap if it already is.
    pub fn preallocate(&self) {
        let mut state = self.state();
        if let Err(error) = self.preallocate_newest(&mut state) {
            tracing::error!(folder = %self.log.display(), %error, "failed to preallocate space for the Raft log");
            state.low = true;
        }
    }

    /// Preallocates the newest log file, recreates the reserve if there is enough space, and returns `true` if space is
    /// low. Blocks briefly.
    pub fn check_space(&self) -> io::Result<bool> {
        self.preallocate();

        let free = (self.free)(&self.log)?;
        let mut reserved = self.reserve.exists();
        if !reserved && !self.state().unsupported && free >= LOG_RESERVE_BYTES + SPACE_RECOVERED_BYTES {
            // Do not hold the state lock here. The append path takes it and must not wait for this fsync.
            reserved = self.create_reserve()?;
        }

        let mut state = self.state();
        let was_low = state.low;
        let threshold = if was_low {
            SPACE_RECOVERED_BYTES
        } else {
            SPACE_LOW_BYTES
        };
        state.low = free < threshold || !(reserved || state.unsupported) || (was_low && state.preallocated.is_none());

        if state.low && !was_low {
            tracing::error!(
                folder = %self.log.display(),
                free_mib = free >> 20,
                "the data directory is nearly full, so changes are rejected while this node is the leader; \
                     free up space on its file system or in its quota"
            );
        } else if was_low && !state.low {
            tracing::info!(free_mib = free >> 20, "the data directory has enough free space again");
        }

        Ok(state.low)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn preallocate_newest(&self, state: &mut State) -> io::Result<()> {
        let mut newest = None;
        for entry in fs::read_dir(&self.log)? {
            let name = entry?.file_name();
            let is_log = Path::new(&name).extension().is_some_and(|suffix| suffix == "wal");
            if is_log && newest.as_ref().is_none_or(|current| *current < name) {
                newest = Some(name);
            }
        }

        let Some(newest) = newest.filter(|newest| state.preallocated.as_ref() != Some(newest)) else {
            return Ok(());
        };

        let file = OpenOptions::new().write(true).open(self.log.join(&newest))?;
        let reserve_blocks = || (self.allocate)(&file, Allocation::KeepSize, LOG_PREALLOCATE_BYTES);
        let mut reserved = reserve_blocks();
        if reserved.is_err_and(is_full) && self.reserve.exists() {
            tracing::warn!(reserve = %self.reserve.display(), "releasing the reserved space for the Raft log");
            fs::remove_file(&self.reserve)?;
            reserved = reserve_blocks();
        }
        match reserved {
            Ok(()) => {}
            Err(Errno::NOTSUP | Errno::NOSYS) => self.mark_unsupported(state),
            Err(error) => return Err(error.into()),
        }

        state.preallocated = Some(newest);
        Ok(())
    }

    fn create_reserve(&self) -> io::Result<bool> {
        let created = self.create_allocated_file(&self.reserve, LOG_RESERVE_BYTES);
        let Err(error) = created.and_then(|file| file.sync_all()) else {
            // The reserve may already have been released for a new log file.
            return Ok(self.reserve.exists());
        };
        if self.reserve.exists() {
            fs::remove_file(&self.reserve)?;
        }
        match Errno::from_io_error(&error) {
            Some(Errno::NOTSUP | Errno::NOSYS) => self.mark_unsupported(&mut self.state()),
            Some(errno) if is_full(errno) => {}
            _ => return Err(error),
        }
        Ok(false)
    }

    /// Creates a file with `bytes` bytes allocated. On failure, the caller must remove the partial file.
    fn create_allocated_file(&self, path: &Path, bytes: u64) -> io::Result<File> {
        let file = File::create(path)?;
        (self.allocate)(&file, Allocation::Extend, bytes)?;
        Ok(file)
    }

    fn mark_unsupported(&self, state: &mut State) {
        if !std::mem::replace(&mut state.unsupported, true) {
            tracing::warn!(
                folder = %self.log.display(),
                "the file system does not support preallocation; a full disk will stop this node immediately"
            );
        }
    }
}

/// Whether an allocation changes the size of the file.
#[derive(Clone, Copy)]
enum Allocation {
    KeepSize,
    Extend,
}

fn allocate(file: &File, allocation: Allocation, bytes: u64) -> Result<(), Errno> {
    match allocation {
        Allocation::KeepSize => argosy_util::os::preallocate(file, 0, bytes),
        Allocation::Extend => rustix::fs::fallocate(file, FallocateFlags::empty(), 0, bytes),
    }
}

/// Returns `true` if `errno` means that the file system or a quota is out of space.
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

    fn setup(folder: &Path) -> (DiskReserve, Arc<AtomicU64>) {
        let log = folder.join("log");
        fs::create_dir(&log).unwrap();
        fs::write(log.join("r-1.wal"), b"entries").unwrap();
        let free = Arc::new(AtomicU64::new(1 << 40));
        let mut disk_reserve = DiskReserve::new(log, folder.join("reserve"));
        let source = free.clone();
        disk_reserve.free = Box::new(move |_| Ok(source.load(Ordering::Relaxed)));
        (disk_reserve, free)
    }

    #[test]
    fn preallocates_each_log_file_without_changing_size() {
        let folder = tempfile::tempdir().unwrap();
        let (disk_reserve, _) = setup(folder.path());
        for name in ["r-1.wal", "r-2.wal"] {
            let path = folder.path().join("log").join(name);
            fs::write(&path, b"entries").unwrap();
            assert!(!disk_reserve.check_space().unwrap());
            let metadata = fs::metadata(&path).unwrap();
            assert_eq!(
                (metadata.len(), metadata.blocks() * 512 >= LOG_PREALLOCATE_BYTES),
                (7, true),
                "{name}"
            );
        }
        let reserve = fs::metadata(folder.path().join("reserve")).unwrap();
        assert!(reserve.blocks() * 512 >= LOG_RESERVE_BYTES);
    }

    #[test]
    fn low_space_flag_has_hysteresis() {
        let folder = tempfile::tempdir().unwrap();
        let (disk_reserve, free) = setup(folder.path());
        for (available, expected) in [
            (1 << 40, false),
            (SPACE_LOW_BYTES + MIB, false),
            (SPACE_LOW_BYTES - MIB, true),
            (SPACE_LOW_BYTES + MIB, true),
            (SPACE_RECOVERED_BYTES + MIB, false),
        ] {
            free.store(available, Ordering::Relaxed);
            assert_eq!(
                disk_reserve.check_space().unwrap(),
                expected,
                "{} MiB free",
                available / MIB
            );
        }
        // Without the reserve, space counts as low regardless of the free bytes, until the reserve can be recreated.
        fs::remove_file(folder.path().join("reserve")).unwrap();
        assert!(disk_reserve.check_space().unwrap());
        free.store(1 << 40, Ordering::Relaxed);
        assert!(!disk_reserve.check_space().unwrap());
    }

    #[test]
    fn exhausted_quota_counts_as_full_disk() {
        for errno in [Errno::NOSPC, Errno::DQUOT] {
            let folder = tempfile::tempdir().unwrap();
            let (mut disk_reserve, _) = setup(folder.path());
            let reserve = folder.path().join("reserve");
            let full = Arc::new(AtomicBool::new(false));
            let quota_exhausted = full.clone();
            let reserve_path = reserve.clone();
            // With the quota exhausted, allocation succeeds only after the reserve is released.
            disk_reserve.allocate = Box::new(move |_, _, _| {
                let denied = quota_exhausted.load(Ordering::Relaxed) && reserve_path.exists();
                if denied { Err(errno) } else { Ok(()) }
            });
            assert!(!disk_reserve.check_space().unwrap());
            disk_reserve.release_if_full().unwrap();
            assert!(
                reserve.exists(),
                "{errno}: reserve released although space is available"
            );

            full.store(true, Ordering::Relaxed);
            fs::write(folder.path().join("log/r-2.wal"), b"entries").unwrap();
            assert!(
                disk_reserve.check_space().unwrap(),
                "{errno}: space should be low after the next log file used the reserve"
            );
            assert!(!reserve.exists(), "{errno}");

            full.store(false, Ordering::Relaxed);
            assert!(
                !disk_reserve.check_space().unwrap(),
                "{errno}: space should no longer be low"
            );
            full.store(true, Ordering::Relaxed);
            disk_reserve.release_if_full().unwrap();
            assert!(!reserve.exists(), "{errno}: reserve not released at startup");
            let names = fs::read_dir(folder.path())
                .unwrap()
                .map(|entry| entry.unwrap().file_name());
            assert_eq!(names.collect::<Vec<_>>(), ["log"]);
        }
    }
}
