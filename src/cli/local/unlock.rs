//! Where the passphrase comes from that this machine's node key is sealed under. It never stands in argv.
//!
//! What is sealed, and how, is left to the cluster crate.

use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use argosy_cluster::Passphrase;
use clap::Args;
use zeroize::Zeroizing;

use crate::cli::error::CliError;
use crate::cli::input;
use crate::cli::limits::SECRET_BYTES_MAX;

/// The name under which systemd hands it over.
const CREDENTIAL: &str = "argosy-node-key";
/// What is asked for on the terminal.
const WHOSE: &str = "this node's key";

/// Where the passphrase comes from; without a flag, from systemd or from the file that `argosy.toml` names.
#[derive(Debug, Clone, Default, Args)]
pub struct UnlockArgs {
    /// The passphrase of this node's key file is in this file, which only its owner can read [env: ARGOSY_PASSPHRASE_FILE]
    #[arg(long, value_name = "FILE", conflicts_with_all = ["unlock_prompt", "unlock_stdin"])]
    passphrase_file: Option<PathBuf>,
    /// Ask on the terminal for the passphrase of this node's key file
    #[arg(long, conflicts_with = "unlock_stdin")]
    unlock_prompt: bool,
    /// Read the passphrase of this node's key file from standard input (one line)
    #[arg(long)]
    unlock_stdin: bool,
}

impl UnlockArgs {
    /// The file that was named, from the root on, for `argosy.toml`.
    pub fn file(&self) -> Result<Option<PathBuf>, CliError> {
        let absolute = |file: &PathBuf| {
            std::path::absolute(file)
                .map_err(|error| CliError::usage(format!("--passphrase-file {}: {error}", file.display())))
        };
        self.passphrase_file.as_ref().map(absolute).transpose()
    }

    /// The passphrase that opens the file as it is: from where the flags say, else the credential of systemd, else the
    /// file that the configuration names.
    pub fn present(&self, configured: Option<&Path>) -> Result<Option<Passphrase>, CliError> {
        if self.unlock_prompt || self.unlock_stdin {
            return typed(input::present_password(self.unlock_stdin, WHOSE)?).map(Some);
        }
        self.handed_over(configured)
    }

    /// The passphrase for a key that is being made.
    pub fn first(&self) -> Result<Option<Passphrase>, CliError> {
        if self.unlock_prompt || self.unlock_stdin {
            return typed(input::password(self.unlock_stdin, WHOSE)?).map(Some);
        }
        let configured = std::env::var_os("ARGOSY_PASSPHRASE_FILE").map(PathBuf::from);
        self.handed_over(configured.as_deref())
    }

    fn handed_over(&self, configured: Option<&Path>) -> Result<Option<Passphrase>, CliError> {
        if let Some(file) = &self.passphrase_file {
            return of_file(file).map(Some);
        }
        // systemd alone writes there, and lets the service alone read.
        let credential = std::env::var_os("CREDENTIALS_DIRECTORY").map(|folder| Path::new(&folder).join(CREDENTIAL));
        if let Some(credential) = credential.filter(|file| file.exists()) {
            return content(&credential).map(Some);
        }
        configured.map(of_file).transpose()
    }
}

/// A passphrase that was typed.
pub fn typed(text: Zeroizing<String>) -> Result<Passphrase, CliError> {
    passphrase(Zeroizing::new(text.as_bytes().to_vec()))
}

/// The passphrase in a file, which nobody but its owner may read.
pub fn of_file(path: &Path) -> Result<Passphrase, CliError> {
    let status = std::fs::metadata(path).map_err(|error| unreadable(path).because(error))?;
    let mode = status.permissions().mode() & 0o777;
    if mode & 0o077 != 0 {
        return Err(CliError::failed(format!(
            "the passphrase file {0} has mode {mode:o}: others can read or change it. Make it yours alone: chmod 600 {0}",
            path.display()
        )));
    }
    content(path)
}

/// All that a file holds, but for the line break at its end: bytes, so that a random file will do.
fn content(path: &Path) -> Result<Passphrase, CliError> {
    let mut bytes = Zeroizing::new(Vec::new());
    std::fs::File::open(path)
        .and_then(|file| file.take(SECRET_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|error| unreadable(path).because(error))?;
    if bytes.ends_with(b"\n") {
        bytes.pop();
        if bytes.ends_with(b"\r") {
            bytes.pop();
        }
    }
    passphrase(bytes).map_err(|error| unreadable(path).because(error))
}

fn passphrase(bytes: Zeroizing<Vec<u8>>) -> Result<Passphrase, CliError> {
    Passphrase::new(bytes).map_err(|error| CliError::usage(error.to_string()))
}

fn unreadable(path: &Path) -> CliError {
    CliError::failed(format!("no passphrase can be read from {}", path.display()))
}
