//! Revocation workload. An account is disabled while it transfers data on every node over several protocols, and later
//! tries to log in again.

use std::fs::File;
use std::path::PathBuf;
use std::process::Child;
use std::time::{Duration, Instant};

use argosy_chaos::invariants::revoked::{LoginOutcome, RevokedLogin, RevokedSession};
use argosy_cluster::harness_error;
use argosy_cluster::sim::HarnessError;
use serde_json::json;

use super::clients::Protocol;
use super::files::FileWorkload;
use crate::cluster::Cluster;
use crate::limits::{CLIENT_TIMEOUT, PROBE_INTERVAL};
use crate::resource_usage;

/// Upload protocols. Downloads use only SFTP, because curl would keep reading buffered data after its connection is
/// closed.
const UPLOAD_PROTOCOLS: [Protocol; 3] = [Protocol::Sftp, Protocol::Ftps, Protocol::Https];
/// Protocols for the later logins, one with a key and one with a password. The list is short because each failed
/// password login delays the next.
const RELOGIN_PROTOCOLS: [Protocol; 2] = [Protocol::Sftp, Protocol::Https];
/// Messages with which OpenSSH and curl report a rejected login.
const REJECTION_MESSAGES: [&str; 2] = ["Permission denied", "returned error: 401"];
/// Name of the file to download.
const DOWNLOAD: &str = "for-download";
/// Size of each transfer in bytes, large enough to last well beyond the revocation.
const TRANSFER_BYTES: u64 = 64 * 1024 * 1024;
/// Maximum time to wait for the account's sessions to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// An account that is about to be disabled. On each node it has one running upload per protocol and one running
/// download.
pub struct RevocationTarget {
    name: &'static str,
    transfers: Vec<RunningTransfer>,
}

struct RunningTransfer {
    node: usize,
    way: Protocol,
    /// Local destination, if this is a download.
    download_path: Option<PathBuf>,
    client: Child,
}

impl RevocationTarget {
    /// Creates the account and starts its transfers.
    ///
    /// # Errors
    /// Fails if the account cannot be created or a transfer does not start.
    pub fn start(cluster: &Cluster, files: &FileWorkload, name: &'static str) -> Result<Self, HarnessError> {
        cluster.create_account(name)?;

        let source = files.folder().join("big");
        let home = cluster.folder.join("files").join(name);
        std::fs::create_dir_all(&home).map_err(|error| harness_error!("{}: {error}", home.display()))?;
        for file in [&source, &home.join(DOWNLOAD)] {
            let result = File::create(file).and_then(|file| file.set_len(TRANSFER_BYTES));
            result.map_err(|error| harness_error!("{}: {error}", file.display()))?;
        }

        if cluster.bucket.is_some() || cluster.codec.0.is_some() {
            let content = std::fs::read(&source).map_err(|error| harness_error!("{}: {error}", source.display()))?;
            let content = cluster.codec.encode(&content);
            match &cluster.bucket {
                Some(storage) => storage.bucket.put(&format!("{name}/{DOWNLOAD}"), &content),
                None => std::fs::write(home.join(DOWNLOAD), content)
                    .map_err(|error| harness_error!("{}: {error}", home.display()))?,
            }
        }

        let mut target = Self {
            name,
            transfers: Vec::new(),
        };

        for node in 0..cluster.nodes.len() {
            for protocol in UPLOAD_PROTOCOLS {
                let to = upload_name(name, node, protocol);
                let client = files.clients().spawn_slow_put(protocol, node, name, &source, &to)?;
                target.transfers.push(RunningTransfer {
                    node,
                    way: protocol,
                    download_path: None,
                    client,
                });
            }

            let download_path = files.folder().join(format!("{name}-{node}-copy"));
            let client = files.clients().spawn_slow_get(node, name, DOWNLOAD, &download_path)?;
            target.transfers.push(RunningTransfer {
                node,
                way: Protocol::Sftp,
                download_path: Some(download_path),
                client,
            });
        }

        target.wait_started(cluster)?;
        Ok(target)
    }

    /// Waits until every transfer has moved some bytes and is still running.
    fn wait_started(&mut self, cluster: &Cluster) -> Result<(), HarnessError> {
        let deadline = Instant::now() + CLIENT_TIMEOUT;
        loop {
            let mut pending = None;
            for transfer in &mut self.transfers {
                let direction = if transfer.download_path.is_none() {
                    "upload"
                } else {
                    "download"
                };
                let description = format!(
                    "the slow {direction} via {} at n{}",
                    transfer.way.name(),
                    transfer.node + 1
                );

                if let Ok(Some(status)) = transfer.client.try_wait() {
                    return Err(harness_error!("{description} exited early: {status}"));
                }

                let has_started = match &transfer.download_path {
                    // A bucket shows nothing of an upload until its first part is complete.
                    None if cluster.bucket.is_some() => {
                        uploading_sessions(cluster, transfer.node, self.name) >= UPLOAD_PROTOCOLS.len()
                    }
                    None => resource_usage::upload_has_started(
                        cluster,
                        &upload_name(self.name, transfer.node, transfer.way),
                    ),
                    Some(download_path) => std::fs::metadata(download_path).is_ok_and(|metadata| metadata.len() > 0),
                };
                if !has_started {
                    pending = Some(description);
                }
            }

            match pending {
                None => return Ok(()),
                Some(description) if Instant::now() > deadline => {
                    return Err(harness_error!("{description} did not start in time"));
                }
                Some(_) => std::thread::sleep(PROBE_INTERVAL),
            }
        }
    }

    /// Disables the account through node `via`, and measures how long each session stays open. `is_reachable` returns
    /// whether the leader can reach a node.
    ///
    /// # Errors
    /// Fails if the account cannot be disabled.
    pub fn disable(
        mut self,
        cluster: &Cluster,
        via: usize,
        is_reachable: impl Fn(usize) -> bool,
    ) -> Result<Vec<RevokedSession>, HarnessError> {
        let path = format!("/api/v1/accounts/{}", self.name);

        // Leave the keys and the home unchanged, so that only disabling the account can close its sessions.
        let disabled = json!({"spec": {"enabled": false}});
        cluster.change(via, "PATCH", &path, Some(&disabled))?;
        let acknowledged_at = Instant::now();

        let mut sessions = Vec::new();
        while !self.transfers.is_empty() {
            let timed_out = acknowledged_at.elapsed() > CLOSE_TIMEOUT;
            self.transfers.retain_mut(|transfer| {
                let closed = transfer.is_closed();
                if closed || timed_out {
                    transfer.kill();
                    sessions.push(RevokedSession {
                        node: cluster.nodes[transfer.node].name.clone(),
                        protocol: transfer.way.name(),
                        is_upload: transfer.download_path.is_none(),
                        open_for: acknowledged_at.elapsed(),
                        ended: closed,
                        reachable: is_reachable(transfer.node),
                    });
                }
                !closed && !timed_out
            });

            std::thread::sleep(Duration::from_millis(2));
        }

        Ok(sessions)
    }
}

impl Drop for RevocationTarget {
    fn drop(&mut self) {
        self.transfers.iter_mut().for_each(RunningTransfer::kill);
    }
}

impl RunningTransfer {
    fn is_closed(&mut self) -> bool {
        // Also check the `ssh` child process, because `sftp` may sleep for seconds to keep to its rate limit.
        !matches!(self.client.try_wait(), Ok(None)) || self.way == Protocol::Sftp && ssh_child_exited(self.client.id())
    }

    fn kill(&mut self) {
        drop(self.client.kill());
        drop(self.client.wait());
    }
}

/// Tries to log in with a disabled account on all nodes concurrently.
pub fn try_relogin(cluster: &Cluster, files: &FileWorkload, name: &str) -> Vec<RevokedLogin> {
    let clients = files.clients();
    std::thread::scope(|scope| {
        let mut attempts = Vec::new();
        for (index, node) in cluster.nodes.iter().enumerate() {
            for protocol in RELOGIN_PROTOCOLS {
                attempts.push(scope.spawn(move || RevokedLogin {
                    node: node.name.clone(),
                    protocol: protocol.name(),
                    outcome: classify_login(clients.log_in(protocol, index, name)),
                }));
            }
        }
        // A thread that panicked has already printed its message.
        attempts.into_iter().filter_map(|login| login.join().ok()).collect()
    })
}

fn classify_login(login: Result<(), HarnessError>) -> LoginOutcome {
    match login {
        Ok(()) => LoginOutcome::Accepted,
        Err(error) if REJECTION_MESSAGES.iter().any(|rejection| error.contains(rejection)) => LoginOutcome::Rejected,
        Err(error) => LoginOutcome::OtherError(error.to_string()),
    }
}

/// Returns the number of sessions of `account` on `node` that have received file content.
fn uploading_sessions(cluster: &Cluster, node: usize, account: &str) -> usize {
    let list = cluster
        .api(node)
        .and_then(|api| api.get("/api/v1/sessions", CLIENT_TIMEOUT));
    let list = list.unwrap_or_default();
    let sessions = list["sessions"].as_array().into_iter().flatten();
    let on_node = sessions.filter(|session| session["node"] == cluster.nodes[node].name.as_str());
    on_node
        .filter(|session| session["account"] == account && session["bytes_in"] != 0)
        .count()
}

/// Returns a file name that is unique to the account, node and protocol.
fn upload_name(account: &str, node: usize, protocol: Protocol) -> String {
    format!("{account}-{node}-{}", protocol.name())
}

/// Returns `true` if the `ssh` child of the given `sftp` process has exited.
fn ssh_child_exited(sftp_pid: u32) -> bool {
    let children = std::fs::read_to_string(format!("/proc/{sftp_pid}/task/{sftp_pid}/children")).unwrap_or_default();
    children.split_whitespace().all(|child| {
        let stat = std::fs::read_to_string(format!("/proc/{child}/stat")).unwrap_or_default();
        stat.is_empty() || stat.contains(") Z ")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_authentication_errors_count_as_rejections() {
        let classify = |error: &str| classify_login(Err(error.into()));
        for rejection in [
            "exit status: 255: leaver@10.87.1.1: Permission denied (publickey,password).",
            "exit status: 22: curl: (22) The requested URL returned error: 401",
        ] {
            assert_eq!(classify(rejection), LoginOutcome::Rejected);
        }
        for other in [
            "exit status: 255: ssh: connect to host 10.87.1.1 port 7422: Connection refused",
            "exit status: 22: curl: (22) The requested URL returned error: 503",
        ] {
            assert_eq!(classify(other), LoginOutcome::OtherError(other.to_owned()));
        }
        assert_eq!(classify_login(Ok(())), LoginOutcome::Accepted);
    }
}
