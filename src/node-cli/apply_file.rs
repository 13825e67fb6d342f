//! Applies the objects in `ARGOSY_APPLY_FILE` once for each new content.
//!
//! The cluster remembers what has been applied, so that a node that restarts or joins cannot undo what an administrator has
//! changed since.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use argosy_cli::error::Exit;
use argosy_cli::sys;
use argosy_model::catalog::OperationalOp;
use argosy_node::NodeHandle;
use argosy_server::Node;
use argosy_util::crypto::sha256;
use tokio::runtime::Handle;

use crate::bootstrap::variable;
use crate::limits::{APPLY_COMMIT_TIMEOUT, APPLY_INTERVAL, MAX_APPLY_INTERVAL};

/// The file in the data directory that has the SHA-256 of the last content that this node has dealt with.
const HASH_FILE: &str = "applied-file.sha256";

struct AppliedFile {
    path: String,
    data: PathBuf,
    node: NodeHandle,
    runtime: Handle,
    seen: Option<String>,
}

/// Starts the thread that applies the file through `node`, whose data directory is `data`, if the variable is set.
pub fn follow(data: &Path, node: &Node) {
    let Some(path) = variable("ARGOSY_APPLY_FILE") else {
        return;
    };
    let (node, failure) = node.apply_context();
    let mut file = AppliedFile {
        path,
        data: data.to_owned(),
        node,
        runtime: Handle::current(),
        seen: std::fs::read_to_string(data.join(HASH_FILE)).ok(),
    };
    std::thread::spawn(move || {
        let mut interval = APPLY_INTERVAL;
        loop {
            let error = file.apply_if_changed().err();
            interval = error.as_ref().map_or(APPLY_INTERVAL, |error| {
                tracing::warn!(file = file.path, error, "failed to apply the file; will retry");
                (2 * interval).min(MAX_APPLY_INTERVAL)
            });
            failure.send_replace(error.map(|error| format!("{} has not been applied: {error}", file.path)));
            std::thread::sleep(interval);
        }
    });
}

impl AppliedFile {
    fn apply_if_changed(&mut self) -> Result<(), String> {
        let content = std::fs::read(&self.path).map_err(|error| error.to_string())?;
        let hash = hex::encode(sha256(&content));
        if self.seen.as_ref() == Some(&hash) || content.trim_ascii() == b"[]" {
            return Ok(());
        }
        let confirmed = self.runtime.block_on(self.node.linearize(APPLY_COMMIT_TIMEOUT));
        confirmed.map_err(|error| error.to_string())?;
        let applied = self.node.view().operational.applied_files.0.clone();
        // A file that returns to an earlier content is a change. A new node may merely have an old copy.
        let is_applied = applied.last() == Some(&hash) || (self.seen.is_none() && applied.contains(&hash));
        if !is_applied {
            self.apply()?;
            let record = vec![OperationalOp::FileApplied(hash.clone())];
            let recorded = self
                .runtime
                .block_on(self.node.commit_operations(record, APPLY_COMMIT_TIMEOUT));
            recorded.map_err(|error| error.to_string())?;
        }
        let stored = sys::write_file(&self.data.join(HASH_FILE), hash.as_bytes(), 0o600);
        self.seen = Some(hash);
        stored.map_err(|error| error.to_string())
    }

    fn apply(&self) -> Result<(), String> {
        let words = [
            "argosy",
            "apply",
            "--yes",
            "--reason",
            "ARGOSY_APPLY_FILE",
            "--file",
            &self.path,
            "--data",
        ];
        let arguments = words.into_iter().map(OsString::from).chain([self.data.clone().into()]);
        match crate::execute(arguments.collect()) {
            exit if exit == 0 || exit == Exit::Pending as u8 => Ok(()),
            _ => Err("`argosy apply` failed; see the node's log".to_owned()),
        }
    }
}
