//! Tests of managed transfers.

mod api;
pub mod as2;
mod dispatch;
mod dmz;
pub mod failures;
mod handover;
mod partners;
mod quirks;
mod refusals;
mod schedule;
mod smb;
mod steps;
mod tracking;
mod waits;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use argosy_remote::testing::sftp::Sshd;
use argosy_remote::testing::smb::Samba;
use serde_json::{Value, json};

use crate::support::process::CommandOutput;
use crate::support::{Account, Cluster, Login, eventually};

/// Time for a transfer to act, allowing for a failover of a debug build on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A transfer, and an account of the same name whose home in the storage `files` has the folders `in` and `out`.
///
/// The transfer is deleted on drop.
struct Fixture<'a> {
    cluster: &'a Cluster,
    account: Account,
    name: String,
    spec: Value,
}

impl<'a> Fixture<'a> {
    /// Creates the account and the folders. [`put`](Self::put) creates the transfer, which moves files from `in` to `out`.
    fn new(cluster: &'a Cluster) -> Self {
        let account = Account::create(cluster);
        let name = account.name.clone();
        for folder in ["in", "out"] {
            fs::create_dir_all(account.home.join(folder)).unwrap();
        }
        let spec = json!({
            "source": {"storage": "files", "path": format!("/{name}/in"), "stable_for": "5s", "linger": "0s"},
            "destinations": [{"storage": "files", "path": format!("/{name}/out")}],
            "after": "delete",
        });
        Self {
            cluster,
            account,
            name,
            spec,
        }
    }

    /// Merges `fields` into the spec, creates or replaces the transfer, and waits until every node has the change.
    ///
    /// Objects are merged and null removes a field. An object given for a list is merged into its first item, so
    /// `{"destinations": {"overwrite": "skip"}}` changes one field of the first destination.
    #[track_caller]
    fn put(&mut self, fields: Value) {
        merge(&mut self.spec, fields);
        let path = format!("{}?wait=enforced&timeout=25s", self.api_path());
        self.cluster.api(0).put(&path, &self.spec).assert_enforced();
    }

    fn api_path(&self) -> String {
        format!("/api/v1/transfers/{}", self.name)
    }

    /// Runs `argosy transfer VERB NAME ARGUMENTS...` on `node`, where `line` is the verb and the arguments.
    fn cli(&self, node: usize, line: &str) -> CommandOutput {
        let mut words: Vec<_> = line.split_whitespace().collect();
        if words[0] == "file" {
            words.extend(["--transfer", self.name.as_str()]);
        } else {
            words.insert(1, &self.name);
            words.insert(0, "transfer");
        }
        self.cluster.cli(node, &words, b"")
    }

    /// Waits until the output of `transfer status` on `node` satisfies `condition`, and returns it.
    #[track_caller]
    fn await_status(&self, node: usize, condition: impl Fn(&Value) -> bool) -> Value {
        eventually("the status of the transfer", TIMEOUT, || {
            let output = self.cli(node, "status -o json");
            let status = serde_json::from_str(&output.stdout).ok();
            status.filter(&condition).ok_or_else(|| output.combined())
        })
    }

    /// Waits until `observer` reports that a node other than `previous` runs the transfer, and returns that node.
    #[track_caller]
    fn await_owner(&self, observer: usize, previous: Option<usize>) -> usize {
        let owner = |status: &Value| self.cluster.nodes.iter().position(|node| status["node"] == node.name);
        let status = self.await_status(observer, |status| {
            let is_working = ["idle", "waiting", "running"]
                .iter()
                .any(|state| status["state"] == *state);
            is_working && owner(status).is_some() && owner(status) != previous
        });
        owner(&status).unwrap()
    }

    /// Returns the location on disk of `path` in the account's home.
    fn path(&self, path: &str) -> PathBuf {
        self.account.home.join(path)
    }

    /// Uploads `files`, which are paths in the account's home with their contents, by SFTP through `node`.
    #[track_caller]
    fn upload(&self, node: usize, files: &[(&str, &[u8])]) {
        let commands = files.iter().enumerate().map(|(index, (path, content))| {
            let local = self.account.write_local_file(self.cluster, &index.to_string(), content);
            format!("put {} \"{path}\"\n", local.display())
        });
        let login = Login::new(self.cluster, &self.account, node);
        login.sftp(&commands.collect::<String>()).assert_ok();
    }

    /// Waits until the audit log has at least `count` events of this transfer of the type `event`, and returns them all.
    #[track_caller]
    fn await_events(&self, event: &str, count: usize) -> Vec<Value> {
        eventually(&format!("{count} {event} events"), TIMEOUT, || {
            let mut events = search(self.cluster, &format!("--type {event}"));
            events.retain(|event| event["transfer"] == self.name.as_str());
            if events.len() >= count {
                Ok(events)
            } else {
                Err(format!("{events:?}"))
            }
        })
    }
}

impl Drop for Fixture<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- transfer status\n{}", self.cli(0, "status").combined());
        }
        let _ = self.cluster.api(0).request("DELETE", &self.api_path(), &[], b"");
    }
}

fn merge(target: &mut Value, patch: Value) {
    match (target, patch) {
        (Value::Array(items), patch @ Value::Object(_)) => merge(&mut items[0], patch),
        (Value::Object(target), Value::Object(fields)) => {
            for (name, value) in fields {
                if value.is_null() {
                    target.remove(&name);
                } else {
                    merge(target.entry(name).or_insert(Value::Null), value);
                }
            }
        }
        (target, patch) => *target = patch,
    }
}

/// Creates or replaces `object`, such as `storages/partner`, and waits until every node has the change.
#[track_caller]
fn put_object(cluster: &Cluster, object: &str, spec: &Value) {
    let path = format!("/api/v1/{object}?wait=enforced&timeout=25s");
    cluster.api(0).put(&path, spec).assert_enforced();
}

/// Returns the spec of a storage for the login folder of `server`.
fn sftp_storage(server: &Sshd) -> Value {
    json!({
        "type": "sftp",
        "host": "127.0.0.1",
        "port": server.address.port(),
        "username": Sshd::USER,
        "password": Sshd::PASSWORD,
        "host_keys": [server.fingerprint("ed25519")],
    })
}

/// Returns the spec of a storage for the share of `server`.
fn smb_storage(server: &Samba) -> Value {
    json!({
        "type": "smb", "host": "127.0.0.1", "port": server.address.port(), "share": Samba::SHARE,
        "username": Samba::USER, "password": Samba::PASSWORD,
    })
}

/// Returns the events that `argosy events search` finds with `filter`, oldest first.
fn search(cluster: &Cluster, filter: &str) -> Vec<Value> {
    let line = format!("events search -o json --oldest-first --limit 1000 {filter}");
    let output = cluster.cli(0, &line.split_whitespace().collect::<Vec<_>>(), b"");
    assert_ne!(output.status.code(), Some(2), "{}", output.combined());
    output
        .stdout
        .lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

/// Returns the sorted names in `folder`, including temporary ones. A missing folder is empty.
fn names(folder: &Path) -> Vec<String> {
    let entries = fs::read_dir(folder).into_iter().flatten();
    let mut names: Vec<_> = entries
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

/// Waits until `folder` contains exactly the sorted names `expected`.
#[track_caller]
fn await_names(folder: &Path, expected: &[&str]) {
    eventually(&format!("{} contains {expected:?}", folder.display()), TIMEOUT, || {
        let found = names(folder);
        if found == expected {
            Ok(())
        } else {
            Err(format!("{found:?}"))
        }
    });
}

/// Waits until the file at `path` has `content`.
#[track_caller]
fn await_file(path: &Path, content: &[u8]) {
    eventually(
        &format!("the content of {}", path.display()),
        TIMEOUT,
        || match fs::read(path) {
            Ok(found) if found == content => Ok(()),
            Ok(found) => Err(format!("{} other bytes", found.len())),
            Err(error) => Err(error.to_string()),
        },
    );
}
