//! Applies the objects in `ARGOSY_APPLY_FILE` when the cluster is created, and whenever the file changes.
//!
//! A restart or a new node applies nothing, so that it cannot undo what an administrator has changed since.

use std::ffi::OsString;
use std::path::Path;

use argosy_cli::error::CliError;
use argosy_cli::sys;
use argosy_util::crypto::sha256;

use crate::bootstrap::variable;
use crate::limits::{APPLY_INTERVAL, MAX_APPLY_INTERVAL};

/// The file in the data directory that has the SHA-256 of the last content that needs no applying.
const HASH_FILE: &str = "applied-file.sha256";

fn hash(file: &str) -> std::io::Result<String> {
    std::fs::read(file).map(|content| hex::encode(sha256(&content)))
}

/// Notes whether the node that is being created in `data` is the first of its cluster, which alone applies the present content.
pub fn prepare(data: &Path, is_first: bool) -> Result<(), CliError> {
    if let Some(file) = variable("ARGOSY_APPLY_FILE") {
        let unreadable = |error| CliError::usage(format!("failed to read ARGOSY_APPLY_FILE {file}")).with_source(error);
        let hash = Some(hash(&file).map_err(unreadable)?).filter(|_| !is_first);
        sys::write_file(&data.join(HASH_FILE), hash.unwrap_or_default().as_bytes(), 0o600)?;
    }
    Ok(())
}

/// Starts the thread that applies the file through the running node in `data`, if the variable is set.
pub fn follow(data: &Path) {
    let Some(file) = variable("ARGOSY_APPLY_FILE") else {
        return;
    };
    let data = data.to_owned();
    std::thread::spawn(move || {
        let mut applied = std::fs::read_to_string(data.join(HASH_FILE)).unwrap_or_default();
        let mut interval = APPLY_INTERVAL;
        loop {
            interval = match apply_if_changed(&data, &file, &mut applied) {
                Ok(()) => APPLY_INTERVAL,
                Err(error) => {
                    tracing::warn!(file, error, "failed to apply the file; will retry");
                    (2 * interval).min(MAX_APPLY_INTERVAL)
                }
            };
            std::thread::sleep(interval);
        }
    });
}

fn apply_if_changed(data: &Path, file: &str, applied: &mut String) -> Result<(), String> {
    let hash = hash(file).map_err(|error| error.to_string())?;
    if hash == *applied {
        return Ok(());
    }
    let words = ["argosy", "apply", "--yes", "--file", file, "--data"];
    match crate::execute(words.into_iter().map(OsString::from).chain([data.into()]).collect()) {
        0 => *applied = hash,
        exit => return Err(format!("`argosy apply` ended with exit code {exit}")),
    }
    sys::write_file(&data.join(HASH_FILE), applied.as_bytes(), 0o600).map_err(|error| error.to_string())
}
