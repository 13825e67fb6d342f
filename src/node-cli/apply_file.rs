//! Applies the objects in `ARGOSY_APPLY_FILE` once for each new content.
//!
//! The cluster remembers what has been applied, so that a node that restarts or joins with an older copy does not
//! apply that.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use argosy_api::ProblemCode;
use argosy_cli::error::Exit;
use argosy_cli::sys;
use argosy_model::catalog::{OperationalOp, SETTINGS_NAME};
use argosy_node::NodeHandle;
use argosy_server::Node;
use argosy_util::crypto::sha256;
use tokio::runtime::Handle;

use crate::bootstrap::variable;
use crate::limits::{APPLY_COMMIT_TIMEOUT, APPLY_INTERVAL, MAX_APPLY_CONFLICT_CHARS, MAX_APPLY_INTERVAL};

/// The file in the data directory that has the SHA-256 of the last content that this node has dealt with.
const HASH_FILE: &str = "applied-file.sha256";
/// The source of the objects, and the reason for their changes.
const SOURCE: &str = "ARGOSY_APPLY_FILE";
/// Precedes the hash of a content that a node has started to apply.
const TRIED: &str = "tried:";

struct AppliedFile {
    path: String,
    data: PathBuf,
    node: NodeHandle,
    runtime: Handle,
    seen: Option<String>,
    /// The replicated hash of the content that this process has read last.
    previous: Option<String>,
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
        previous: None,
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
        if content.trim_ascii() == b"[]" {
            return Ok(());
        }

        let is_seen = self.seen.as_ref() == Some(&hash);
        if is_seen && self.previous.is_some() {
            return Ok(());
        }

        if !is_seen {
            let confirmed = self.runtime.block_on(self.node.linearize(APPLY_COMMIT_TIMEOUT));
            confirmed.map_err(|error| error.to_string())?;
        }

        let view = self.node.view();
        let cluster = view.settings.get(SETTINGS_NAME).map(|settings| settings.id);
        if is_seen && cluster.is_none() {
            // The node is still replaying its log.
            return Ok(());
        }

        // The hash is replicated, and the file may contain passwords.
        let mut salt = [0; 16];
        salt.copy_from_slice(&sha256(cluster.unwrap_or_default().to_string().as_bytes())[..16]);
        let id = hex::encode(argosy_crypto::slow_hash(&content, &salt).map_err(|error| error.to_string())?);

        let known = &view.operational.applied_files.0;
        let record = |entry: String| {
            let operations = vec![OperationalOp::FileApplied(entry)];
            let recorded = self
                .runtime
                .block_on(self.node.commit_operations(operations, APPLY_COMMIT_TIMEOUT));
            recorded.map_err(|error| error.to_string())
        };

        if !is_seen && is_due(known, &id, self.previous.as_deref()) {
            let tried = format!("{TRIED}{id}");
            if known.last() != Some(&tried) {
                record(tried)?;
            }

            self.previous = Some(id.clone());
            self.seen = None;
            self.apply()?;
            record(id.clone())?;
        } else if !is_seen && known.last() != Some(&id) {
            tracing::warn!(
                file = self.path,
                "skipped the file, because the cluster knows a newer one; edit it to apply it"
            );
        }

        self.previous = Some(id);
        let stored = sys::write_file(&self.data.join(HASH_FILE), hash.as_bytes(), 0o600);
        self.seen = Some(hash);
        stored.map_err(|error| error.to_string())
    }

    fn apply(&self) -> Result<(), String> {
        let words = [
            "argosy", "apply", "--yes", "--reason", SOURCE, "--source", SOURCE, "--file", &self.path, "--data",
        ];
        let arguments = words.into_iter().map(OsString::from).chain([self.data.clone().into()]);
        let mut failure = "`argosy apply` failed; see the node's log".to_owned();
        let exit = argosy_cli::execute(&Vec::from_iter(arguments), |cli| {
            crate::dispatch(cli).inspect_err(|error| {
                // Other errors can quote the file.
                if error.code == Some(ProblemCode::Conflict) {
                    let conflicts = argosy_util::text::excerpt(&error.message, MAX_APPLY_CONFLICT_CHARS);
                    failure = format!(
                        "{conflicts}; put the current values into the file, or run \
                         `argosy apply -f FILE --source ARGOSY_APPLY_FILE --force-conflicts`"
                    );
                }
            })
        });
        if exit == 0 || exit == Exit::Pending as u8 {
            Ok(())
        } else {
            Err(failure)
        }
    }
}

/// Returns whether to apply the content `id`, which has replaced `previous` while the node was running.
///
/// A file that returns from the newest content to an earlier one is a change. Any other earlier content is an old copy.
fn is_due(known: &[String], id: &str, previous: Option<&str>) -> bool {
    let Some(last) = known.last() else { return true };
    let newest = last.trim_start_matches(TRIED);
    if newest == id {
        return last != id;
    }
    previous == Some(newest) || known.iter().all(|entry| entry.trim_start_matches(TRIED) != id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_copy_is_not_applied() {
        for (known, id, previous, expected) in [
            ("", "a", None, true),
            ("a", "b", None, true),
            ("a b", "b", Some("a"), false),
            ("a tried:b", "b", None, true),
            ("a b", "a", Some("b"), true),
            ("a b", "a", None, false),
            ("a b c", "b", Some("a"), false),
            ("a tried:b c", "b", Some("b"), false),
        ] {
            let entries = Vec::from_iter(known.split_whitespace().map(str::to_owned));
            assert_eq!(is_due(&entries, id, previous), expected, "{id} after {known}");
        }
    }
}
