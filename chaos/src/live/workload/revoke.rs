//! An account is disabled while it moves bytes on every node, in several ways; later it tries to come in anew.
//!
//! What is in time is left to the invariant.

use std::fs::File;
use std::path::PathBuf;
use std::process::Child;
use std::time::{Duration, Instant};

use argosy_cluster::harness_error;
use argosy_cluster::sim::HarnessError;
use serde_json::json;

use super::clients::Way;
use super::files::Files;
use crate::invariants::revoked::{End, Login, Session};
use crate::live::cluster::Cluster;
use crate::live::limits::{CLIENT_MAX, PROBE_EVERY};
use crate::live::resource_usage;

/// The ways in which it uploads. It downloads by SFTP alone: curl would read on what has come before its connection ended.
const WAYS: [Way; 3] = [Way::Sftp, Way::Ftps, Way::Https];
/// The ways in which it comes anew: by its key, and by its password. Few: what fails by password makes the next wait.
const WAYS_ANEW: [Way; 2] = [Way::Sftp, Way::Https];
/// How OpenSSH and curl say that nobody was let in.
const REFUSALS: [&str; 2] = ["Permission denied", "returned error: 401"];
/// The name of what it downloads.
const DOWNLOAD: &str = "for-download";
/// What each session moves, in bytes: it outlives the change by far.
const BYTES: u64 = 64 * 1024 * 1024;
/// How long is looked for the end of its sessions.
const LOOK_MAX: Duration = Duration::from_secs(5);

/// An account with an open upload on each node in each way, and a download.
pub struct Leaver {
    name: &'static str,
    open: Vec<Open>,
}

struct Open {
    node: usize,
    way: Way,
    /// Where the copy grows, if it is a download.
    copy: Option<PathBuf>,
    client: Child,
}

impl Leaver {
    /// Makes the account, and lets it begin.
    ///
    /// # Errors
    /// The account could not be made, or did not come in.
    pub fn come(cluster: &Cluster, files: &Files, name: &'static str) -> Result<Self, HarnessError> {
        cluster.account(name)?;
        let (big, home) = (files.folder().join("big"), cluster.folder.join("files").join(name));
        std::fs::create_dir_all(&home).map_err(|error| harness_error!("{}: {error}", home.display()))?;
        for file in [&big, &home.join(DOWNLOAD)] {
            let made = File::create(file).and_then(|file| file.set_len(BYTES));
            made.map_err(|error| harness_error!("{}: {error}", file.display()))?;
        }
        let mut leaver = Self { name, open: Vec::new() };
        for node in 0..cluster.nodes.len() {
            for way in WAYS {
                let to = upload(name, node, way);
                let client = files.clients().put_slowly(way, node, name, &big, &to)?;
                leaver.open.push(Open {
                    node,
                    way,
                    copy: None,
                    client,
                });
            }
            let copy = files.folder().join(format!("{name}-{node}-copy"));
            let client = files.clients().get_slowly(node, name, DOWNLOAD, &copy)?;
            leaver.open.push(Open {
                node,
                way: Way::Sftp,
                copy: Some(copy),
                client,
            });
        }
        leaver.wait_begun(cluster)?;
        Ok(leaver)
    }

    /// Waits until the storage has bytes of each upload, each copy has some, and all go on.
    fn wait_begun(&mut self, cluster: &Cluster) -> Result<(), HarnessError> {
        let until = Instant::now() + CLIENT_MAX;
        loop {
            let mut waits = None;
            for open in &mut self.open {
                let what = if open.copy.is_none() { "upload" } else { "download" };
                let which = format!("the slow {what} by {} at n{}", open.way.word(), open.node + 1);
                if let Ok(Some(status)) = open.client.try_wait() {
                    return Err(harness_error!("{which} ended early: {status}"));
                }
                let has_begun = match &open.copy {
                    None => resource_usage::has_begun(cluster, &upload(self.name, open.node, open.way)),
                    Some(copy) => std::fs::metadata(copy).is_ok_and(|found| found.len() > 0),
                };
                if !has_begun {
                    waits = Some(which);
                }
            }
            match waits {
                None => return Ok(()),
                Some(which) if Instant::now() > until => return Err(harness_error!("{which} does not begin")),
                Some(_) => std::thread::sleep(PROBE_EVERY),
            }
        }
    }

    /// Disables the account at node `through`, and sees for how long each session goes on. `reached` says of a node
    /// whether the leader reaches it.
    ///
    /// # Errors
    /// The account could not be disabled.
    pub fn disable(
        mut self,
        cluster: &Cluster,
        through: usize,
        reached: impl Fn(usize) -> bool,
    ) -> Result<Vec<Session>, HarnessError> {
        let path = format!("/api/v1/accounts/{}", self.name);
        // It keeps its keys and its home: nothing else may be what closes its sessions.
        let disabled = json!({"spec": {"enabled": false}});
        cluster.change(through, "PATCH", &path, Some(&disabled))?;
        let answered = Instant::now();
        let mut sessions = Vec::new();
        while !self.open.is_empty() {
            let over = answered.elapsed() > LOOK_MAX;
            self.open.retain_mut(|open| {
                let ended = open.has_ended();
                if ended || over {
                    open.end();
                    sessions.push(Session {
                        node: cluster.nodes[open.node].name.clone(),
                        way: open.way.word(),
                        up: open.copy.is_none(),
                        moved_until: answered.elapsed(),
                        ended,
                        reachable: reached(open.node),
                    });
                }
                !ended && !over
            });
            std::thread::sleep(Duration::from_millis(2));
        }
        Ok(sessions)
    }
}

impl Drop for Leaver {
    fn drop(&mut self) {
        self.open.iter_mut().for_each(Open::end);
    }
}

impl Open {
    fn has_ended(&mut self) -> bool {
        // `sftp` itself may sleep for seconds to keep its rate.
        !matches!(self.client.try_wait(), Ok(None)) || self.way == Way::Sftp && connection_ended(self.client.id())
    }

    fn end(&mut self) {
        drop(self.client.kill());
        drop(self.client.wait());
    }
}

/// An account that was disabled tries to come in anew, at every node at once.
pub fn come_anew(cluster: &Cluster, files: &Files, name: &str) -> Vec<Login> {
    let clients = files.clients();
    std::thread::scope(|scope| {
        let mut tries = Vec::new();
        for (at, node) in cluster.nodes.iter().enumerate() {
            for way in WAYS_ANEW {
                tries.push(scope.spawn(move || Login {
                    node: node.name.clone(),
                    way: way.word(),
                    end: end_of(clients.come_in(way, at, name)),
                }));
            }
        }
        // A thread that panicked has said so.
        tries.into_iter().filter_map(|login| login.join().ok()).collect()
    })
}

fn end_of(login: Result<(), HarnessError>) -> End {
    match login {
        Ok(()) => End::LetIn,
        Err(said) if REFUSALS.iter().any(|refusal| said.contains(refusal)) => End::Refused,
        Err(said) => End::Unclear(said.to_string()),
    }
}

/// The name of what an account uploads at a node in this way; no other account has it.
fn upload(account: &str, node: usize, way: Way) -> String {
    format!("{account}-{node}-{}", way.word())
}

/// Whether the `ssh` below this `sftp` has ended.
fn connection_ended(sftp: u32) -> bool {
    let children = std::fs::read_to_string(format!("/proc/{sftp}/task/{sftp}/children")).unwrap_or_default();
    children.split_whitespace().all(|child| {
        let stat = std::fs::read_to_string(format!("/proc/{child}/stat")).unwrap_or_default();
        stat.is_empty() || stat.contains(") Z ")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_clients_say_of_a_refusal_is_one() {
        let end = |said: &str| end_of(Err(said.into()));
        for refusal in [
            "exit status: 255: leaver@10.87.1.1: Permission denied (publickey,password).",
            "exit status: 22: curl: (22) The requested URL returned error: 401",
        ] {
            assert_eq!(end(refusal), End::Refused);
        }
        for other in [
            "exit status: 255: ssh: connect to host 10.87.1.1 port 7422: Connection refused",
            "exit status: 22: curl: (22) The requested URL returned error: 503",
        ] {
            assert_eq!(end(other), End::Unclear(other.to_owned()));
        }
        assert_eq!(end_of(Ok(())), End::LetIn);
    }
}
