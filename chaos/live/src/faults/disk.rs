//! Dedicated file systems that can be filled, emptied, frozen and unmounted. Each is a sparse ext4 image; mounting
//! it requires root.

use std::fs::File;
use std::path::{Path, PathBuf};

use argosy_cluster::harness_error;
use argosy_cluster::sim::HarnessError;
use rustix::fs::FallocateFlags;
use rustix::io::Errno;

use super::net::run_command;

/// Name of the file that consumes all free space.
const FILLER: &str = "filler";

/// Mounted file system, unmounted when dropped.
pub struct Disk {
    mount: PathBuf,
    image: PathBuf,
}

impl Disk {
    /// Creates a file system of the given size and mounts it at `mount`, creating that directory if necessary.
    ///
    /// # Errors
    /// Fails without root or without loop devices.
    pub fn new(mount: &Path, bytes: u64) -> Result<Self, HarnessError> {
        let io_error = |error: std::io::Error| harness_error!("{}: {error}", mount.display());
        std::fs::create_dir_all(mount).map_err(io_error)?;
        let image = mount.with_extension("image");
        File::create(&image)
            .and_then(|file| file.set_len(bytes))
            .map_err(io_error)?;
        let from = image.display().to_string();
        let to = mount.display().to_string();
        run_command(&["mkfs.ext4", "-q", "-F", "-m", "0", &from])?;
        run_command(&["mount", "-o", "loop", &from, &to])?;
        Ok(Self {
            mount: mount.to_owned(),
            image,
        })
    }

    /// Allocates all free blocks.
    ///
    /// # Errors
    /// Returns any I/O error other than `ENOSPC` from the allocation.
    pub fn fill(&self) -> Result<(), HarnessError> {
        let io_error = |error: std::io::Error| harness_error!("cannot fill {}: {error}", self.mount.display());
        // Keep an earlier allocation, so that no space becomes free in between.
        let filler = File::options().create(true).append(true).open(self.mount.join(FILLER));
        let filler = filler.map_err(io_error)?;
        let mut size = rustix::fs::statvfs(&self.mount)
            .map_err(|error| io_error(error.into()))?
            .f_bsize
            << 20;
        let mut end = filler.metadata().map_err(io_error)?.len();
        while size >= 4096 {
            match rustix::fs::fallocate(&filler, FallocateFlags::empty(), end, size) {
                Ok(()) => end += size,
                Err(Errno::NOSPC) => size /= 2,
                Err(Errno::INTR) => {}
                // After any other error, the disk may still have free space.
                Err(error) => return Err(io_error(error.into())),
            }
        }
        Ok(())
    }

    /// Allocates all free blocks except for `bytes`.
    ///
    /// # Errors
    /// Fails if less than `bytes` are free.
    pub fn fill_except(&self, bytes: u64) -> Result<(), HarnessError> {
        let io_error = |error: std::io::Error| harness_error!("cannot fill {}: {error}", self.mount.display());
        let filler = File::create(self.mount.join(FILLER)).map_err(io_error)?;
        let size = self.free_bytes()?.saturating_sub(bytes);
        rustix::fs::fallocate(&filler, FallocateFlags::empty(), 0, size).map_err(|error| io_error(error.into()))
    }

    /// Returns the free space, in bytes.
    ///
    /// # Errors
    /// Fails if the mount point is missing.
    pub fn free_bytes(&self) -> Result<u64, HarnessError> {
        let usage = rustix::fs::statvfs(&self.mount);
        let usage = usage.map_err(|error| harness_error!("{}: {error}", self.mount.display()))?;
        Ok(usage.f_bavail * usage.f_frsize)
    }

    /// Unmounts the file system in the mount namespace of process `pid`, which then sees the empty mount point.
    ///
    /// # Errors
    /// Fails if it is not mounted there.
    pub fn unmount_for(&self, pid: u32) -> Result<(), HarnessError> {
        let mount = self.mount.display().to_string();
        run_command(&[
            "nsenter",
            "--mount",
            "--target",
            &pid.to_string(),
            "umount",
            "-l",
            &mount,
        ])
        .map(drop)
    }

    /// Reverts [`Self::unmount_for`], which hides whatever the process has written to the mount point.
    ///
    /// # Errors
    /// Fails if `mount` fails.
    pub fn mount_for(&self, pid: u32) -> Result<(), HarnessError> {
        let mount = self.mount.display().to_string();
        let device = run_command(&["findmnt", "--noheadings", "--output", "SOURCE", &mount])?;
        run_command(&[
            "nsenter",
            "--mount",
            "--target",
            &pid.to_string(),
            "mount",
            device.trim(),
            &mount,
        ])
        .map(drop)
    }

    /// Returns `true` if process `pid` sees the filler file. Its mount namespace may have another file system at that
    /// path.
    pub fn is_filled_for(&self, pid: u32) -> bool {
        let filler = self.mount.join(FILLER);
        let relative_path = filler.strip_prefix("/").unwrap_or(&filler);
        PathBuf::from(format!("/proc/{pid}/root")).join(relative_path).exists()
    }

    /// Freezes the file system, so that all writers block.
    ///
    /// # Errors
    /// Fails if `fsfreeze` fails.
    pub fn freeze(&self) -> Result<(), HarnessError> {
        run_command(&["fsfreeze", "--freeze", &self.mount.display().to_string()]).map(drop)
    }

    /// Unfreezes the file system, so that blocked writers continue.
    ///
    /// # Errors
    /// Fails if `fsfreeze` fails.
    pub fn thaw(&self) -> Result<(), HarnessError> {
        thaw(&self.mount.display().to_string())
    }

    /// Releases the space allocated by [`Self::fill`].
    ///
    /// # Errors
    /// Fails if the filler file cannot be removed.
    pub fn free(&self) -> Result<(), HarnessError> {
        // Removing the file is not enough: a child process that another thread is spawning may still have it open.
        let filler = self.mount.join(FILLER);
        let truncated = File::options().write(true).truncate(true).open(&filler);
        match truncated.and_then(|_| std::fs::remove_file(&filler)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(harness_error!("cannot free space in {}: {error}", self.mount.display()))
            }
            _ => Ok(()),
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // Blocked writers could not be killed otherwise. Thawing fails harmlessly if the file system is not frozen.
        drop(self.thaw());
        // Unmount lazily, because an exiting process may still have a file open.
        drop(run_command(&["umount", "-l", &self.mount.display().to_string()]));
        drop(std::fs::remove_file(&self.image));
    }
}

fn thaw(mount: &str) -> Result<(), HarnessError> {
    run_command(&["fsfreeze", "--unfreeze", mount]).map(drop)
}

/// Unmounts the file systems that a killed harness left under `folder`.
pub fn unmount_leftovers(folder: &Path) {
    let Ok(folder) = std::fs::canonicalize(folder) else {
        return;
    };
    let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let mount_points = mounts.lines().filter_map(|line| line.split_whitespace().nth(1));
    for mount_point in mount_points.filter(|mount_point| Path::new(mount_point).starts_with(&folder)) {
        drop(thaw(mount_point));
        drop(run_command(&["umount", "-l", mount_point]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs root to mount a tmpfs"]
    fn filled_disk_rejects_writes_until_freed() {
        let mount = std::env::temp_dir().join(format!("argosy-chaos-full-{}", std::process::id()));
        std::fs::create_dir_all(&mount).unwrap();
        let mount_point = mount.display().to_string();
        let mounted = run_command(&["mount", "-t", "tmpfs", "-o", "size=16m", "argosy-test", &mount_point]);
        assert_eq!(mounted.map(drop), Ok(()), "mounting needs root");
        let disk = Disk {
            image: mount.with_extension("image"),
            mount: mount.clone(),
        };
        let pid = std::process::id();
        let extra_file = mount.join("more");
        assert!(!disk.is_filled_for(pid));
        disk.fill().unwrap();
        assert!(disk.is_filled_for(pid));
        assert!(std::fs::write(&extra_file, "1").is_err());
        disk.free().unwrap();
        assert!(!disk.is_filled_for(pid));
        std::fs::write(&extra_file, "1").unwrap();
        drop(disk);
        std::fs::remove_dir(&mount).unwrap();
    }
}
