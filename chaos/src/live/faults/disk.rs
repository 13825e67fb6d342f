//! A small file system of its own for a folder, to be filled, emptied and frozen: a sparse image with ext4, mounted by root.
//!
//! Which one is filled when is left to `nemesis`.

use std::fs::File;
use std::path::{Path, PathBuf};

use argosy_cluster::harness_error;
use argosy_cluster::sim::HarnessError;
use rustix::fs::FallocateFlags;
use rustix::io::Errno;

use super::net::run;

/// Where the harness takes all room.
const FILLER: &str = "filler";

/// A mounted file system; taken down when dropped.
pub struct Disk {
    mount: PathBuf,
    image: PathBuf,
}

impl Disk {
    /// A file system of so many bytes at `mount`, which is made.
    ///
    /// # Errors
    /// Without root, or without loop devices.
    pub fn new(mount: &Path, bytes: u64) -> Result<Self, HarnessError> {
        let told = |error: std::io::Error| harness_error!("{}: {error}", mount.display());
        std::fs::create_dir_all(mount).map_err(told)?;
        let image = mount.with_extension("image");
        File::create(&image)
            .and_then(|file| file.set_len(bytes))
            .map_err(told)?;
        let (from, to) = (image.display().to_string(), mount.display().to_string());
        run(&["mkfs.ext4", "-q", "-F", "-m", "0", &from])?;
        run(&["mount", "-o", "loop", &from, &to])?;
        Ok(Self {
            mount: mount.to_owned(),
            image,
        })
    }

    /// Takes every block that is left.
    ///
    /// # Errors
    /// What the system said.
    pub fn fill(&self) -> Result<(), HarnessError> {
        let told = |error: std::io::Error| harness_error!("cannot fill {}: {error}", self.mount.display());
        let filler = File::create(self.mount.join(FILLER)).map_err(told)?;
        let mut size = rustix::fs::statvfs(&self.mount)
            .map_err(|error| told(error.into()))?
            .f_bsize
            << 20;
        let mut end = 0;
        while size >= 4096 {
            match rustix::fs::fallocate(&filler, FallocateFlags::empty(), end, size) {
                Ok(()) => end += size,
                Err(Errno::NOSPC) => size /= 2,
                Err(Errno::INTR) => {}
                // Whatever else it is, the disk may have room.
                Err(error) => return Err(told(error.into())),
            }
        }
        Ok(())
    }

    /// Whether this process sees what takes all room: another file system may stand there in its namespace.
    pub fn is_filled_for(&self, pid: u32) -> bool {
        let filler = self.mount.join(FILLER);
        let inside = filler.strip_prefix("/").unwrap_or(&filler);
        PathBuf::from(format!("/proc/{pid}/root")).join(inside).exists()
    }

    /// From now on whoever writes there waits.
    ///
    /// # Errors
    /// What the system said.
    pub fn freeze(&self) -> Result<(), HarnessError> {
        run(&["fsfreeze", "--freeze", &self.mount.display().to_string()]).map(drop)
    }

    /// What waits goes on.
    ///
    /// # Errors
    /// What the system said.
    pub fn thaw(&self) -> Result<(), HarnessError> {
        thaw(&self.mount.display().to_string())
    }

    /// Gives the room back.
    ///
    /// # Errors
    /// What the system said.
    pub fn free(&self) -> Result<(), HarnessError> {
        match std::fs::remove_file(self.mount.join(FILLER)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(harness_error!("cannot make room in {}: {error}", self.mount.display()))
            }
            _ => Ok(()),
        }
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // What waits there could not be killed. One that is not frozen says so.
        drop(self.thaw());
        // Lazily: what ends just now may still hold a file.
        drop(run(&["umount", "-l", &self.mount.display().to_string()]));
        drop(std::fs::remove_file(&self.image));
    }
}

fn thaw(mount: &str) -> Result<(), HarnessError> {
    run(&["fsfreeze", "--unfreeze", mount]).map(drop)
}

/// Takes down what a killed harness left below `folder`.
pub fn sweep(folder: &Path) {
    let Ok(folder) = std::fs::canonicalize(folder) else {
        return;
    };
    let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let places = mounts.lines().filter_map(|line| line.split_whitespace().nth(1));
    for place in places.filter(|place| Path::new(place).starts_with(&folder)) {
        drop(thaw(place));
        drop(run(&["umount", "-l", place]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[ignore = "needs root to mount a tmpfs"]
    fn a_filled_disk_takes_nothing_and_is_seen_by_who_lives_there_until_it_has_room() {
        let mount = std::env::temp_dir().join(format!("argosy-chaos-full-{}", std::process::id()));
        std::fs::create_dir_all(&mount).unwrap();
        let place = mount.display().to_string();
        let mounted = run(&["mount", "-t", "tmpfs", "-o", "size=16m", "argosy-test", &place]);
        assert_eq!(mounted.map(drop), Ok(()), "mounting needs root");
        let disk = Disk {
            image: mount.with_extension("image"),
            mount: mount.clone(),
        };
        let (own, more) = (std::process::id(), mount.join("more"));
        assert!(!disk.is_filled_for(own));
        disk.fill().unwrap();
        assert!(disk.is_filled_for(own));
        assert!(std::fs::write(&more, "1").is_err());
        disk.free().unwrap();
        assert!(!disk.is_filled_for(own));
        std::fs::write(&more, "1").unwrap();
        drop(disk);
        std::fs::remove_dir(&mount).unwrap();
    }
}
