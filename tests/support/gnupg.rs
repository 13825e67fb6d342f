//! Runs the real `gpg`.

use std::fs;
use std::process::Command;

/// A partner who uses GnuPG in the folder `home`.
pub struct GnuPg {
    /// Its keyring and working directory.
    pub home: tempfile::TempDir,
}

impl GnuPg {
    /// Creates an empty keyring.
    pub fn create() -> Self {
        Self {
            home: tempfile::tempdir().unwrap(),
        }
    }

    /// Runs a shell script in which `gpg` needs no terminal, and returns its output.
    #[track_caller]
    pub fn run(&self, script: &str) -> String {
        let gpg = r#"gpg() { command gpg --batch --trust-model always --pinentry-mode loopback "$@"; }"#;
        let mut command = Command::new("sh");
        command.args(["-ec", &format!("{gpg}\n{script}")]);
        let output = command
            .env("GNUPGHOME", self.home.path())
            .current_dir(&self.home)
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{script}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).unwrap()
    }

    /// Returns the content of a file in `home`.
    pub fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.home.path().join(name)).unwrap()
    }
}

impl Drop for GnuPg {
    fn drop(&mut self) {
        let mut command = Command::new("gpgconf");
        let _ = command
            .args(["--kill", "gpg-agent"])
            .env("GNUPGHOME", self.home.path())
            .status();
    }
}
