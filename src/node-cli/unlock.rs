//! Reads the passphrase of the node's key file. The passphrase is never passed as a command-line argument.
//!
//! Sealing itself is implemented in the cluster crate.

use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use argosy_cli::error::CliError;
use argosy_cli::input;
use argosy_cli::limits::MAX_SECRET_BYTES;
use argosy_cluster::Passphrase;
use clap::Args;
use zeroize::Zeroizing;

/// Name of the systemd credential that contains the passphrase.
const SYSTEMD_CREDENTIAL: &str = "argosy-node-key";
/// Describes the key in terminal prompts.
const PROMPT_LABEL: &str = "this node's key";

/// Source of the passphrase. Defaults to the systemd credential, then to the file named in `argosy.toml`.
#[derive(Debug, Clone, Default, Args)]
pub struct UnlockArgs {
    /// Read the node key passphrase from this file, which must be accessible only to its owner [env:
    /// ARGOSY_PASSPHRASE_FILE]
    #[arg(long, value_name = "FILE", conflicts_with_all = ["passphrase_prompt", "passphrase_stdin"])]
    passphrase_file: Option<PathBuf>,
    /// Prompt for the node key passphrase
    #[arg(long, conflicts_with = "passphrase_stdin")]
    passphrase_prompt: bool,
    /// Read the node key passphrase from standard input (one line)
    #[arg(long)]
    passphrase_stdin: bool,
}

impl UnlockArgs {
    /// Returns the absolute path of `--passphrase-file`, to be stored in `argosy.toml`.
    pub fn absolute_passphrase_file(&self) -> Result<Option<PathBuf>, CliError> {
        let absolute = |file: &PathBuf| {
            std::path::absolute(file)
                .map_err(|error| CliError::usage(format!("--passphrase-file {}: {error}", file.display())))
        };
        self.passphrase_file.as_ref().map(absolute).transpose()
    }

    /// Reads the passphrase of an existing key file from the source that the flags select. Falls back to the systemd
    /// credential, then to the `configured` file.
    pub fn current_passphrase(&self, configured: Option<&Path>) -> Result<Option<Passphrase>, CliError> {
        if self.passphrase_prompt || self.passphrase_stdin {
            return passphrase_from_text(input::read_existing_password(self.passphrase_stdin, PROMPT_LABEL)?).map(Some);
        }
        self.read_non_interactive(configured)
    }

    /// Reads the passphrase for a new key file.
    pub fn initial_passphrase(&self) -> Result<Option<Passphrase>, CliError> {
        if self.passphrase_prompt || self.passphrase_stdin {
            return passphrase_from_text(input::read_new_password(self.passphrase_stdin, PROMPT_LABEL)?).map(Some);
        }
        let configured = std::env::var_os("ARGOSY_PASSPHRASE_FILE").map(PathBuf::from);
        self.read_non_interactive(configured.as_deref())
    }

    fn read_non_interactive(&self, configured: Option<&Path>) -> Result<Option<Passphrase>, CliError> {
        if let Some(file) = &self.passphrase_file {
            return read_private_file(file).map(Some);
        }
        // No permission check is needed: only systemd can write this directory, and only the service can read it.
        let credential = std::env::var_os("CREDENTIALS_DIRECTORY").map(|dir| Path::new(&dir).join(SYSTEMD_CREDENTIAL));
        if let Some(credential) = credential.filter(|file| file.exists()) {
            return read_file(&credential).map(Some);
        }
        configured.map(read_private_file).transpose()
    }
}

/// Converts text from a prompt or from standard input into a passphrase.
pub fn passphrase_from_text(text: Zeroizing<String>) -> Result<Passphrase, CliError> {
    passphrase_from_bytes(Zeroizing::new(text.as_bytes().to_vec()))
}

/// Reads a passphrase from a file. Fails if the file is accessible to group or others.
pub fn read_private_file(path: &Path) -> Result<Passphrase, CliError> {
    let metadata = std::fs::metadata(path).map_err(|error| read_error(path).with_source(error))?;
    let mode = metadata.permissions().mode() & 0o777;
    if mode & 0o077 != 0 {
        return Err(CliError::failed(format!(
            "passphrase file {} is accessible to other users (mode {mode:o})",
            path.display()
        ))
        .with_hint(format!("run `chmod 600 {}`", path.display())));
    }
    read_file(path)
}

/// Reads a file as a passphrase, without its trailing line break. The content need not be UTF-8, so a file of random
/// bytes works.
fn read_file(path: &Path) -> Result<Passphrase, CliError> {
    let mut bytes = Zeroizing::new(Vec::new());
    std::fs::File::open(path)
        .and_then(|file| file.take(MAX_SECRET_BYTES + 1).read_to_end(&mut bytes))
        .map_err(|error| read_error(path).with_source(error))?;
    let has_mark = bytes.starts_with(b"\xef\xbb\xbf") || bytes.starts_with(b"\xff\xfe");
    if let Some(text) = argosy_util::text::decode_text(&bytes)
        && has_mark
    {
        bytes = Zeroizing::new(text.into_bytes());
    }
    if bytes.ends_with(b"\n") {
        bytes.pop();
        if bytes.ends_with(b"\r") {
            bytes.pop();
        }
    }
    passphrase_from_bytes(bytes).map_err(|error| read_error(path).with_source(error))
}

fn passphrase_from_bytes(bytes: Zeroizing<Vec<u8>>) -> Result<Passphrase, CliError> {
    Passphrase::new(bytes).map_err(|error| CliError::usage(error.to_string()))
}

fn read_error(path: &Path) -> CliError {
    CliError::failed(format!("failed to read the passphrase from {}", path.display()))
}
