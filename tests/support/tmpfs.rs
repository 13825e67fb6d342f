//! A small file system that a test can fill.

use std::path::PathBuf;
use std::process::Command;

/// A tmpfs mount. Unmounts on drop.
pub struct Tmpfs(pub PathBuf);

impl Tmpfs {
    pub fn mount(mount_point: PathBuf, options: &str) -> Self {
        std::fs::create_dir_all(&mount_point).unwrap();
        let status = Command::new("mount")
            .args(["-t", "tmpfs", "-o", options, "tmpfs"])
            .arg(&mount_point)
            .status()
            .unwrap();
        assert!(status.success(), "failed to mount a tmpfs; these tests require root");
        Self(mount_point)
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
        let _ = std::fs::remove_dir(&self.0);
    }
}
