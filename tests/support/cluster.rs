//! Clusters of real nodes on unique loopback addresses, set up with the CLI as an administrator would.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use argosy_storage::testing::{Bucket, Codec};
use serde_json::{Value, json};

use super::process::{self, CommandOutput, Process};
use super::{AdminClient, address, eventually, limits};

/// The passphrase of [`Cluster::back_up`].
pub const BACKUP_PASSPHRASE: &str = "a long backup passphrase";

/// Port for traffic between nodes.
pub const PEER_PORT: u16 = 7401;
/// Port of the admin API.
pub const ADMIN_PORT: u16 = 7443;
/// Port of the default SFTP service.
pub const SFTP_PORT: u16 = 7422;

/// A node under test.
pub struct Node {
    /// Node name: `n1`, `n2` and so on.
    pub name: String,
    /// Loopback address that the node listens on.
    pub address: Ipv4Addr,
    /// Data directory.
    pub data_dir: PathBuf,
    /// File that receives the node's standard output and standard error.
    pub log_path: PathBuf,
    process: Mutex<Option<Process>>,
}

/// A cluster under test. Its nodes share the same storage.
pub struct Cluster {
    /// API token of the initial administrator.
    pub token: String,
    /// All nodes that were created, including stopped and removed ones.
    pub nodes: Vec<Node>,
    /// The bucket of the storage `files`, if that is not a folder.
    pub bucket: Option<Bucket>,
    /// Converts the files of the storage that [`encrypt`](Self::encrypt) was called for.
    pub codec: Codec,
    addresses: [Ipv4Addr; 4],
    folder: tempfile::TempDir,
}

/// Returns the folder in which a script of `tests/storage` has mounted a shared file system: at `own` for the test, and
/// under each node's name. A node sees its mount at `own`.
pub fn mounts() -> Option<PathBuf> {
    std::env::var_os("ARGOSY_TEST_MOUNTS").map(PathBuf::from)
}

/// Returns a command that runs the `argosy` binary under test.
pub fn argosy() -> Command {
    process::command(env!("CARGO_BIN_EXE_argosy"))
}

impl Node {
    fn new(folder: &Path, number: usize, address: Ipv4Addr) -> Self {
        let name = format!("n{number}");
        Self {
            data_dir: folder.join(&name),
            log_path: folder.join(format!("{name}.log")),
            name,
            address,
            process: Mutex::new(None),
        }
    }

    /// Returns the node's process, or `None` if it was never started.
    pub fn process(&self) -> MutexGuard<'_, Option<Process>> {
        self.process.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the node's address combined with `port`.
    pub fn socket_addr(&self, port: u16) -> SocketAddr {
        (self.address, port).into()
    }

    /// Adds the flags for the node's data directory, name and addresses to `command`.
    pub fn add_flags(&self, command: &mut Command) {
        command
            .arg("--data")
            .arg(&self.data_dir)
            .args(["--name", &self.name])
            .args(["--peer", &self.socket_addr(PEER_PORT).to_string()])
            .args(["--service-address", &self.address.to_string()])
            .args(["--admin", &self.socket_addr(ADMIN_PORT).to_string()]);
    }

    /// Starts the node without waiting for it to become ready.
    pub fn start(&self) {
        self.start_with(|_| {});
    }

    /// Starts the node with its wall clock `days` days ahead.
    pub fn start_days_ahead(&self, days: u32) {
        self.start_with(|command| {
            command
                .env("LD_PRELOAD", "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1")
                .env("FAKETIME", format!("+{days}d"))
                .env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        });
    }

    /// Starts the node after `configure` has added arguments or environment variables.
    pub fn start_with(&self, configure: impl FnOnce(&mut Command)) {
        let mut command = argosy();
        if let Some(mounts) = mounts() {
            let script = r#"mount --bind "$0" "${0%/*}/own" && exec "$@""#;
            command = process::command("unshare");
            command
                .args(["--mount", "sh", "-c", script])
                .arg(mounts.join(&self.name))
                .arg(env!("CARGO_BIN_EXE_argosy"));
        }
        command.arg("serve").arg("--data").arg(&self.data_dir);
        configure(&mut command);
        *self.process() = Some(Process::start(&self.name, command, &self.log_path));
    }

    /// Kills the node with SIGKILL.
    pub fn kill(&self) {
        self.process().as_mut().expect("the node was never started").kill();
    }

    /// Returns the ID of the node's process.
    pub fn pid(&self) -> u32 {
        self.process().as_ref().expect("the node was never started").pid()
    }

    /// Pauses the node with SIGSTOP.
    pub fn pause(&self) {
        self.process().as_ref().expect("the node was never started").pause();
    }

    /// Resumes the node with SIGCONT.
    pub fn resume(&self) {
        self.process().as_ref().expect("the node was never started").resume();
    }

    /// Stops the node with SIGTERM and asserts that it exits successfully.
    #[track_caller]
    pub fn stop(&self) {
        let status = self.process().as_mut().expect("the node was never started").stop();
        assert!(
            status.success(),
            "{} exited with {status} after SIGTERM\n{}",
            self.name,
            self.log_tail()
        );
    }

    /// Returns the node's entire log.
    pub fn log_text(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log_path).unwrap_or_default()).into_owned()
    }

    /// Returns the last lines of the node's log.
    pub fn log_tail(&self) -> String {
        let log = self.log_text();
        let lines: Vec<_> = log.lines().collect();
        lines[lines.len().saturating_sub(limits::LOG_LINES)..].join("\n")
    }
}

impl Cluster {
    /// Starts `count` nodes (1 to 3), waits until all are ready voters, and creates a storage named `files`.
    pub fn start(count: usize) -> Self {
        let mut cluster = Self::empty();
        cluster.init();
        for _ in 1..count {
            cluster.join();
        }
        cluster.create_storage("files", "strict");
        cluster
    }

    /// Allocates a directory and addresses for a cluster, without creating a node.
    pub fn empty() -> Self {
        Self {
            token: String::new(),
            nodes: Vec::new(),
            bucket: None,
            codec: Codec::default(),
            addresses: address::allocate_cluster(),
            folder: super::temp_dir(),
        }
    }

    /// Returns the name, address and paths of the next node, without creating it.
    pub fn next_node(&self) -> Node {
        let number = self.nodes.len();
        Node::new(self.folder.path(), number + 1, self.addresses[number])
    }

    /// Initializes and starts the first node.
    pub fn init(&mut self) {
        self.init_with(&[]);
    }

    /// Like [`init`](Self::init), with extra arguments for `argosy init`.
    pub fn init_with(&mut self, extra_args: &[&str]) {
        let node = self.next_node();
        let mut command = argosy();
        command.arg("init").args(extra_args);
        node.add_flags(&mut command);
        command.args(["--sftp-port", &SFTP_PORT.to_string()]);
        let output = process::run(command, b"").assert_ok();
        let token = output
            .stdout
            .lines()
            .find_map(|line| line.trim().strip_prefix("token: "));
        self.token = token
            .unwrap_or_else(|| panic!("`argosy init` printed no `token: `:\n{}", output.stdout))
            .trim()
            .to_owned();
        node.start();
        self.nodes.push(node);
        self.wait_ready(0);
    }

    /// Creates a join token through node `index` (zero-based).
    pub fn join_token(&self, index: usize) -> String {
        let output = self.cli(index, &["node", "join-token", "create"], b"").assert_ok();
        last_word(&output.stdout)
    }

    /// Runs `argosy join` for `node`.
    pub fn run_join(&self, node: &Node, token: &str) -> CommandOutput {
        let mut command = argosy();
        command.arg("join");
        node.add_flags(&mut command);
        command.arg("--token-stdin");
        process::run(command, format!("{token}\n").as_bytes())
    }

    /// Joins and starts another node, and waits until it is a voter.
    pub fn join(&mut self) {
        let node = self.next_node();
        self.run_join(&node, &self.join_token(0)).assert_ok();
        node.start();
        self.nodes.push(node);
        let newest = self.nodes.len() - 1;
        self.wait_ready(newest);
        self.wait_voters(self.nodes.len());
    }

    /// Waits until node `index` reports that it is ready.
    #[track_caller]
    pub fn wait_ready(&self, index: usize) {
        let node = &self.nodes[index];
        eventually(&format!("{} is ready", node.name), limits::START, || {
            if let Some(status) = node.process().as_mut().and_then(Process::exit_status) {
                panic!("{} exited with {status}\n{}", node.name, node.log_tail());
            }
            if !node.data_dir.join("cluster/ca.crt").exists() {
                return Err("the CA certificate does not exist yet".to_owned());
            }
            match self.api(index).request("GET", "/health/ready", &[], b"") {
                Ok(response) if response.status == 200 => Ok(()),
                Ok(response) => Err(format!("{} {}", response.status, response.text())),
                Err(error) => Err(error),
            }
        });
    }

    /// Waits until the first node reports `count` voters.
    #[track_caller]
    pub fn wait_voters(&self, count: usize) {
        eventually(&format!("{count} voters"), limits::START, || {
            let status = self.api(0).get("/api/v1/status").json();
            let mut voters = Vec::new();
            collect_values(&status, "voter", &mut voters);
            let voters = voters.iter().filter(|voter| **voter == &Value::Bool(true)).count();
            if voters == count {
                Ok(())
            } else {
                Err(status.to_string())
            }
        });
    }

    /// Returns a client for the admin API of node `index`, authenticated as the initial administrator.
    pub fn api(&self, index: usize) -> AdminClient {
        let node = &self.nodes[index];
        let token = (!self.token.is_empty()).then_some(self.token.as_str());
        AdminClient::new(
            node.socket_addr(ADMIN_PORT),
            &node.data_dir.join("cluster/ca.crt"),
            token,
        )
    }

    /// Runs the CLI as root against node `index`.
    pub fn cli(&self, index: usize, args: &[&str], input: &[u8]) -> CommandOutput {
        let mut command = argosy();
        command.args(args).arg("--data").arg(&self.nodes[index].data_dir);
        process::run(command, input)
    }

    /// Waits until node `observer` knows a leader, and returns the leader's index.
    #[track_caller]
    pub fn leader(&self, observer: usize) -> usize {
        eventually("a leader", limits::START, || {
            let response = self.api(observer).request("GET", "/api/v1/status", &[], b"")?;
            let status = response.json();
            leader_name(&status)
                .and_then(|name| self.nodes.iter().position(|node| node.name == name))
                .ok_or_else(|| status.to_string())
        })
    }

    /// Returns the path of `name` in the cluster's temporary directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Creates a storage whose root is a new directory of the same name. It accepts every name, so that tests can follow
    /// hostile ones through the product.
    pub fn create_storage(&self, name: &str, durability: &str) {
        let mut root = self.path(name);
        if let Some(mounts) = mounts() {
            root = tempfile::tempdir_in(mounts.join("own")).unwrap().keep();
            std::os::unix::fs::symlink(&root, self.path(name)).unwrap();
        }
        std::fs::create_dir_all(&root).unwrap();
        let spec = json!({"root": root, "durability": durability, "reserve": 0, "allow_unsafe_names": true});
        self.api(0)
            .put(&format!("/api/v1/storages/{name}?wait=enforced&timeout=25s"), &spec)
            .assert_enforced();
    }

    /// Turns on the encryption of a storage, and takes its key from a backup.
    pub fn encrypt(&mut self, storage: &str) {
        self.cli(
            0,
            &["storage", "set", storage, "--encryption-enabled", "true", "--wait"],
            b"",
        )
        .assert_ok();
        self.cli(0, &["storage", "encryption", storage, "--wait"], b"")
            .assert_ok();
        let passphrase = argosy_cluster::Passphrase::new(BACKUP_PASSPHRASE.as_bytes().to_vec().into()).unwrap();
        let file = std::fs::File::open(self.back_up("key.backup")).unwrap();
        let backup = argosy_cluster::BackupContent::<argosy_catalog::Catalog>::read(file, &passphrase).unwrap();
        self.codec = Codec::from_backup(&backup.view, storage, |context, sealed| backup.unseal(context, sealed));
    }

    /// Creates a backup with [`BACKUP_PASSPHRASE`], and returns its path.
    pub fn back_up(&self, name: &str) -> PathBuf {
        let file = self.path(name);
        self.cli(
            0,
            &[
                "backup",
                "create",
                file.to_str().unwrap(),
                "--backup-passphrase-file",
                "-",
            ],
            BACKUP_PASSPHRASE.as_bytes(),
        )
        .assert_ok();
        file
    }

    /// Prints the last lines of every node's log.
    pub fn print_logs(&self) {
        for node in &self.nodes {
            eprintln!("--- log tail of {} ({})\n{}", node.name, node.address, node.log_tail());
        }
    }

    /// Asserts that no node has logged a panic.
    #[track_caller]
    pub fn assert_no_panics(&self) {
        for node in &self.nodes {
            let log = node.log_text();
            let panics: Vec<_> = log.lines().filter(|line| line.contains("panicked at")).collect();
            assert!(panics.is_empty(), "{} panicked: {panics:?}", node.name);
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.print_logs();
        }
    }
}

/// Returns the name of the leader in a status document.
pub fn leader_name(status: &Value) -> Option<String> {
    let mut leaders = Vec::new();
    collect_values(status, "leader", &mut leaders);
    let leader = *leaders
        .iter()
        .find(|leader| !leader.is_null() && !leader.is_boolean())?;
    if let Some(name) = leader.as_str().filter(|name| name.starts_with('n')) {
        return Some(name.to_owned());
    }
    let id = leader.as_u64().or_else(|| leader.as_str()?.parse().ok())?;
    let mut members = Vec::new();
    collect_values(status, "members", &mut members);
    members.iter().find_map(|members| member_name(members, id))
}

fn member_name(members: &Value, id: u64) -> Option<String> {
    match members {
        Value::Object(by_id) => by_id.get(&id.to_string())?["name"].as_str().map(str::to_owned),
        Value::Array(list) => list
            .iter()
            .find(|member| member["id"] == id || member["node"] == id)
            .and_then(|member| member["name"].as_str())
            .map(str::to_owned),
        _ => None,
    }
}

/// Appends all values stored under `key`, at any depth, to `found`.
pub fn collect_values<'a>(value: &'a Value, key: &str, found: &mut Vec<&'a Value>) {
    match value {
        Value::Object(fields) => {
            for (name, field) in fields {
                if name == key {
                    found.push(field);
                }
                collect_values(field, key, found);
            }
        }
        Value::Array(items) => items.iter().for_each(|item| collect_values(item, key, found)),
        _ => {}
    }
}

fn last_word(text: &str) -> String {
    let line = text.lines().rev().find(|line| !line.trim().is_empty());
    let word = line.and_then(|line| line.split_whitespace().last());
    word.unwrap_or_else(|| panic!("no token was printed")).to_owned()
}

/// Handle to the three-node cluster that tests share. Each test creates its own accounts.
pub struct SharedCluster {
    cluster: &'static Cluster,
    _guard: std::sync::RwLockReadGuard<'static, ()>,
}

/// Returns the shared cluster, starting it on first use.
pub fn shared_cluster() -> SharedCluster {
    static CLUSTER: OnceLock<Cluster> = OnceLock::new();
    let guard = super::concurrent_guard();
    SharedCluster {
        cluster: CLUSTER.get_or_init(|| Cluster::start(3)),
        _guard: guard,
    }
}

impl SharedCluster {
    /// Returns a reference that outlives this handle, for a test that releases its concurrency guard early.
    pub fn cluster(&self) -> &'static Cluster {
        self.cluster
    }
}

impl std::ops::Deref for SharedCluster {
    type Target = Cluster;
    fn deref(&self) -> &Cluster {
        self.cluster
    }
}

impl Drop for SharedCluster {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.cluster.print_logs();
        }
    }
}
