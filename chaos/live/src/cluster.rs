//! A real cluster with one process and one address per node, set up the way an administrator would.
//!
//! Later configuration changes are in `changes`.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use argosy_catalog::Catalog;
use argosy_cluster::harness_error;
use argosy_cluster::sim::HarnessError;
use argosy_cluster::{BackupContent, Passphrase};
use argosy_storage::testing::Codec;
use parking_lot::{Mutex, MutexGuard};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use super::api::AdminClient;
use super::bucket::{BucketStorage, Store};
use super::events::EventTarget;
use super::faults::clocks::FakeClocks;
use super::faults::disk::Disk;
use super::faults::net::Network;
use super::limits::{
    ADMIN_PORT, CHANGE_TIMEOUT, ELECTION_TIMEOUT, FTP_PORT, FTPS_IMPLICIT_PORT, FTPS_PORT, HTTP_PORT, HTTPS_PORT,
    NODE_DISK_BYTES, POLL_INTERVAL, RESPONSE_TIMEOUT, SFTP_PORT, START_TIMEOUT, STATUS_TIMEOUT, STOP_TIMEOUT,
    STORAGE_DISK_BYTES,
};
use super::workload::clients::PASSWORD;

/// Account used by the workload.
pub const ACCOUNT: &str = "loader";
/// Name of the certificate for the TLS services.
const CERTIFICATE: &str = "files";

/// Generates the SSH key pair of the workload account.
///
/// # Errors
/// Fails if `ssh-keygen` fails.
pub fn generate_key(file: &Path) -> Result<(), HarnessError> {
    let file = file.display().to_string();
    let args = [
        "ssh-keygen",
        "-q",
        "-t",
        "ed25519",
        "-N",
        "",
        "-C",
        ACCOUNT,
        "-f",
        &file,
    ];
    super::faults::net::run_command(&args).map(drop)
}

/// A node's files and, while it is running, its process.
#[derive(Default)]
pub struct Node {
    /// Node name: `n1`, `n2` and so on.
    pub name: String,
    /// Data directory.
    pub data: PathBuf,
    /// File that receives the process's stdout and stderr.
    pub log: PathBuf,
    process: Mutex<Option<Child>>,
}

/// A set of nodes that share one storage.
#[derive(Default)]
pub struct Cluster {
    /// Network that connects the nodes.
    pub net: Network,
    /// All nodes.
    pub nodes: Vec<Node>,
    /// Working directory of the run.
    pub folder: PathBuf,
    /// Dedicated file systems, if the fault needs them: first the storage's, then one per node.
    pub disks: Vec<Disk>,
    /// The bucket, if the storage is not a folder.
    pub bucket: Option<BucketStorage>,
    /// Converts the files on the storage.
    pub codec: Codec,
    /// Fake clocks, if the fault needs them.
    pub clocks: Option<FakeClocks>,
    /// Target of the event handler.
    pub events: EventTarget,
    program: PathBuf,
    token: String,
}

/// Options for starting a cluster.
#[derive(Debug, Clone, Copy)]
pub struct ClusterOptions<'a> {
    /// Path of the binary under test.
    pub program: &'a Path,
    /// Working directory of the run.
    pub folder: &'a Path,
    /// Number of voters.
    pub nodes: usize,
    /// Number of learners.
    pub learners: usize,
    /// Round trip between any two nodes. Requires `loopback` unless it is zero.
    pub round_trip: Duration,
    /// Use loopback addresses behind proxies even if network namespaces are available.
    pub loopback: bool,
    /// Put the storage and each data directory on a dedicated file system.
    pub disks: bool,
    /// Give each node a fake clock that can be offset.
    pub clocks: bool,
    /// Use a bucket as the storage.
    pub bucket: Option<Store>,
}

impl Node {
    fn process(&self) -> MutexGuard<'_, Option<Child>> {
        self.process.lock()
    }

    /// Returns the process ID, if the node has been started and not killed.
    pub fn pid(&self) -> Option<u32> {
        self.process().as_ref().map(Child::id)
    }

    /// Returns `true` if the process exited without being killed through [`Self::kill`].
    pub fn has_exited(&self) -> bool {
        self.process()
            .as_mut()
            .is_some_and(|child| !matches!(child.try_wait(), Ok(None)))
    }

    /// Returns the exit status, if the process has exited.
    pub fn exit_status(&self) -> Option<ExitStatus> {
        self.process().as_mut()?.try_wait().ok()?
    }

    /// Returns `true` if the process is stopped by a signal.
    pub fn is_stopped(&self) -> bool {
        let stat = |pid| std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        self.pid().is_some_and(|pid| stat(pid).contains(") T "))
    }

    /// Sends a signal to the process, if there is one.
    pub fn signal(&self, signal: Signal) {
        if let Some(pid) = self.pid().and_then(|pid| Pid::from_raw(pid.cast_signed())) {
            // The process may have exited already.
            let _ = kill_process(pid, signal);
        }
    }

    /// Kills the process with SIGKILL and reaps it.
    pub fn kill(&self) {
        if let Some(mut child) = self.process().take() {
            drop(child.kill());
            drop(child.wait());
        }
    }

    /// Sends SIGTERM and waits for the process to exit.
    ///
    /// # Errors
    /// Fails if the process does not exit in time, in which case it is killed.
    pub fn stop(&self) -> Result<(), HarnessError> {
        self.signal(Signal::TERM);
        let deadline = Instant::now() + STOP_TIMEOUT;
        while !self.has_exited() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(20));
        }
        let exited = self.has_exited();
        self.kill();
        let timeout_error = || harness_error!("{} did not exit after SIGTERM", self.name);
        exited.then_some(()).ok_or_else(timeout_error)
    }
}

fn last_word(text: &str) -> Option<String> {
    let line = text.lines().rev().find(|line| !line.trim().is_empty())?;
    line.split_whitespace().last().map(str::to_owned)
}

impl Cluster {
    /// Starts all nodes, waits until they are ready, and creates the storage, account, services and event handler.
    ///
    /// # Errors
    /// Returns the error of the first step that fails.
    pub fn start(options: &ClusterOptions<'_>) -> Result<Self, HarnessError> {
        let cluster = Self::start_nodes(options)?;
        let storage = match &cluster.bucket {
            Some(bucket) => bucket.spec.clone(),
            None => json!({"root": options.folder.join("files"), "reserve": 0}),
        };
        cluster.configure(&storage)?;
        Ok(cluster)
    }

    /// Starts all nodes and waits until they are ready.
    ///
    /// # Errors
    /// Returns the error of the first step that fails.
    pub fn start_nodes(options: &ClusterOptions<'_>) -> Result<Self, HarnessError> {
        let folder = options.folder;
        let net = Network::new(options.loopback, options.round_trip)?;
        let mut cluster = Self {
            events: EventTarget::listen(net.host_address())?,
            bucket: options
                .bucket
                .map(|store| BucketStorage::start(store, net.host_address())),
            codec: Codec::default(),
            net,
            nodes: Vec::new(),
            folder: folder.to_owned(),
            disks: Vec::new(),
            clocks: options.clocks.then(|| FakeClocks::new(folder)).transpose()?,
            program: options.program.to_owned(),
            token: String::new(),
        };

        let root = folder.join("files");
        std::fs::create_dir_all(&root).map_err(|error| harness_error!("{}: {error}", folder.display()))?;

        // Mount before any node starts: later mounts are not visible in an existing namespace.
        if options.disks {
            cluster.disks.push(Disk::new(&root, STORAGE_DISK_BYTES)?);
        }

        for index in 0..options.nodes + options.learners {
            cluster.add_node(index, options)?;
        }

        Ok(cluster)
    }

    /// Creates the storage `files` with the spec `storage`, and the account, services and event handler.
    ///
    /// # Errors
    /// Returns the error of the first step that fails.
    pub fn configure(&self, storage: &Value) -> Result<(), HarnessError> {
        self.put("/api/v1/storages/files", storage)?;
        generate_key(&self.key_file())?;
        self.create_account(ACCOUNT)?;
        self.replace_certificate(0)?;
        self.put(
            "/api/v1/services/ftp",
            &json!({"type": "ftp", "port": FTP_PORT, "ftp": {"passive_ports": "50000-50005"}}),
        )?;
        let tls = json!({"certificates": [CERTIFICATE]});
        let ftp = json!({"passive_ports": "50010-50015"});
        let ftps = json!({"type": "ftps", "port": FTPS_PORT, "tls": tls, "ftp": ftp});
        self.put("/api/v1/services/ftps", &ftps)?;
        let ftp = json!({"passive_ports": "50020-50025"});
        let implicit = json!({"type": "ftps-implicit", "port": FTPS_IMPLICIT_PORT, "tls": tls, "ftp": ftp});
        self.put("/api/v1/services/ftps-implicit", &implicit)?;
        self.put("/api/v1/services/http", &json!({"type": "http", "port": HTTP_PORT}))?;
        let https = json!({"type": "https", "port": HTTPS_PORT, "tls": tls});
        self.put("/api/v1/services/https?wait=enforced", &https)?;
        self.events.create_handler(self)
    }

    fn add_node(&mut self, index: usize, options: &ClusterOptions<'_>) -> Result<(), HarnessError> {
        self.net.add_node(index)?;

        let name = format!("n{}", index + 1);
        let node_dir = self.folder.join(&name);
        if options.disks {
            self.disks.push(Disk::new(&node_dir, NODE_DISK_BYTES)?);
        }

        self.nodes.push(Node {
            data: node_dir.join("data"),
            log: self.folder.join(format!("{name}.log")),
            name,
            process: Mutex::default(),
        });

        if let Some(clocks) = &self.clocks {
            clocks.set_offset(&self.nodes[index].name, 0)?;
        }

        if index == 0 {
            let port = SFTP_PORT.to_string();
            let output = self.run_setup(index, "init", &["--sftp-port", &port], "")?;
            let token = output.lines().find_map(|line| line.trim().strip_prefix("token: "));
            self.token = token.ok_or("`argosy init` printed no token")?.trim().to_owned();
            // Copy the CA certificate, because a removed node loses its own copy.
            std::fs::copy(self.nodes[0].data.join("cluster/ca.crt"), self.ca_file())
                .map_err(|error| harness_error!("{}: {error}", self.ca_file().display()))?;
            return self.serve(index);
        }

        if index >= options.nodes {
            return self.join(index, 0, &["--learner"]);
        }

        self.join(index, 0, &[])?;
        self.wait_voters(0, index + 1)
    }

    /// Joins node `index` to the cluster with a token from node `via`, and starts it. `flags` are passed to `join`.
    ///
    /// # Errors
    /// Returns the error of the first step that fails.
    pub fn join(&self, index: usize, via: usize, flags: &[&str]) -> Result<(), HarnessError> {
        let data = self.nodes[via].data.display().to_string();
        let output = self.run_cli(via, &["node", "join-token", "create", "--data", &data], "")?;
        let token = last_word(&output).ok_or("no join token was printed")?;
        self.run_setup(
            index,
            "join",
            &[&["--token-stdin"], flags].concat(),
            &format!("{token}\n"),
        )?;
        self.serve(index)
    }

    fn serve(&self, index: usize) -> Result<(), HarnessError> {
        self.spawn(index, &[])?;
        self.wait_ready(index)
    }

    fn ca_file(&self) -> PathBuf {
        self.folder.join("ca.crt")
    }

    /// Runs `argosy init` or `argosy join` with the node's name, data directory and addresses.
    fn run_setup(
        &self,
        index: usize,
        subcommand: &str,
        extra_args: &[&str],
        input: &str,
    ) -> Result<String, HarnessError> {
        let node = &self.nodes[index];
        let address = self.net.address(index);
        let data = node.data.display().to_string();
        let peer = self.net.peer_address(index).to_string();
        let admin = format!("{address}:{ADMIN_PORT}");
        let address = address.to_string();

        let args = [
            subcommand,
            "--data",
            &data,
            "--name",
            &node.name,
            "--peer",
            &peer,
            "--service-address",
            &address,
            "--admin",
            &admin,
        ];
        self.run_cli(index, &[&args, extra_args].concat(), input)
    }

    /// Runs the binary to completion in the namespace of node `index` and returns its stdout.
    ///
    /// # Errors
    /// Returns its stderr if it fails.
    pub fn run_cli(&self, index: usize, args: &[&str], input: &str) -> Result<String, HarnessError> {
        let io_error = |error: std::io::Error| harness_error!("argosy {args:?}: {error}");
        let mut child = self
            .net
            .node_command(index)
            .arg(&self.program)
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(io_error)?;
        if let Some(mut stdin) = child.stdin.take() {
            std::io::Write::write_all(&mut stdin, input.as_bytes()).map_err(io_error)?;
        }

        let output = child.wait_with_output().map_err(io_error)?;
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        } else {
            Err(harness_error!(
                "argosy {args:?}: {}{}",
                String::from_utf8_lossy(&output.stdout),
                String::from_utf8_lossy(&output.stderr)
            ))
        }
    }

    /// Starts node `index`. `wrapper` is prepended to the command line, for example to inject faults.
    ///
    /// # Errors
    /// Fails if the log file cannot be opened or the process cannot be started.
    pub fn spawn(&self, index: usize, wrapper: &[&str]) -> Result<(), HarnessError> {
        let node = &self.nodes[index];
        let io_error = |error: std::io::Error| harness_error!("cannot start {}: {error}", node.name);

        let out = File::options()
            .create(true)
            .append(true)
            .open(&node.log)
            .map_err(io_error)?;
        let mut command = self.net.node_command(index);
        if let Some(clocks) = &self.clocks {
            command.args(clocks.command_prefix(&node.name));
        }
        command
            .args(wrapper)
            .arg(&self.program)
            .arg("serve")
            .arg("--data")
            .arg(&node.data);
        command
            .stdin(Stdio::null())
            .stdout(out.try_clone().map_err(io_error)?)
            .stderr(out);
        let child = command.spawn().map_err(io_error)?;

        let pid = child.id();
        *node.process() = Some(child);
        self.net.register_process(index, pid)
    }

    /// Returns an admin API client for node `index`.
    ///
    /// # Errors
    /// Fails if the CA certificate does not exist yet.
    pub fn api(&self, index: usize) -> Result<AdminClient, HarnessError> {
        let address = (self.net.address(index), ADMIN_PORT).into();
        AdminClient::new(address, &self.ca_file(), &self.token)
    }

    /// Waits until node `index` reports that it is ready.
    ///
    /// # Errors
    /// Fails on timeout.
    pub fn wait_ready(&self, index: usize) -> Result<(), HarnessError> {
        self.eventually(&format!("{} is ready", self.nodes[index].name), || {
            self.api(index)?.get("/health/ready", RESPONSE_TIMEOUT).map(drop)
        })
    }

    /// Waits until node `index` reports `count` voters.
    ///
    /// # Errors
    /// Fails on timeout.
    pub fn wait_voters(&self, index: usize, count: usize) -> Result<(), HarnessError> {
        self.eventually(&format!("{count} voters"), || {
            let status = self.status(index).ok_or("no status")?;
            let text = status.to_string();
            if text.matches("\"voter\":true").count() == count {
                Ok(())
            } else {
                Err(text.into())
            }
        })
    }

    fn eventually(
        &self,
        description: &str,
        mut condition: impl FnMut() -> Result<(), HarnessError>,
    ) -> Result<(), HarnessError> {
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            match condition() {
                Ok(()) => return Ok(()),
                Err(error) if Instant::now() > deadline => {
                    return Err(harness_error!("timed out waiting for `{description}`: {error}"));
                }
                Err(_) => std::thread::sleep(Duration::from_millis(50)),
            }
        }
    }

    /// Returns the status reported by node `index`, or `None` if the request fails.
    pub fn status(&self, index: usize) -> Option<Value> {
        self.api(index).ok()?.get("/api/v1/status", STATUS_TIMEOUT).ok()
    }

    /// Creates or replaces an object through node 0.
    ///
    /// # Errors
    /// See [`Self::change`].
    pub fn put(&self, path: &str, spec: &Value) -> Result<Value, HarnessError> {
        self.change(0, "PUT", path, Some(&json!({ "spec": spec })))
    }

    /// Sends a change to node `index`, retrying with the same idempotency key while the error is temporary.
    ///
    /// # Errors
    /// Fails if the change is rejected or its outcome is still unknown at the deadline.
    pub fn change(&self, index: usize, method: &str, path: &str, body: Option<&Value>) -> Result<Value, HarnessError> {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        let id = format!("{:032x}", now.unwrap_or_default().as_nanos());

        let deadline = Instant::now() + CHANGE_TIMEOUT;
        loop {
            let headers = [("idempotency-key", id.as_str())];
            let result = self.api(index)?.request(method, path, &headers, body, CHANGE_TIMEOUT);
            let reason = match result {
                Ok(response) if (200..300).contains(&response.status) => return Ok(response.body),
                Ok(response) => {
                    let message = format!(
                        "{method} {path} at n{}: {} {}",
                        index + 1,
                        response.status,
                        response.body
                    );
                    if ![503, 504].contains(&response.status) {
                        return Err(message.into());
                    }
                    message
                }
                Err(error) => format!("{method} {path} at n{}: {error}", index + 1),
            };

            if Instant::now() > deadline {
                return Err(reason.into());
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Returns the path of the workload account's private key.
    pub fn key_file(&self) -> PathBuf {
        self.folder.join("key")
    }

    /// Creates or replaces the certificate of the TLS services through node `index`.
    ///
    /// # Errors
    /// See [`Self::change`].
    pub fn replace_certificate(&self, index: usize) -> Result<(), HarnessError> {
        let spec = json!({"self_signed": {"names": ["files.example.org"], "valid_for": "30d"}});
        let path = format!("/api/v1/certificates/{CERTIFICATE}?wait=enforced");
        self.change(index, "PUT", &path, Some(&json!({ "spec": spec })))
            .map(drop)
    }

    /// Turns on the encryption of the storage, and takes its key from a backup.
    ///
    /// # Errors
    /// Returns the error of the first step that fails.
    pub fn encrypt(&mut self) -> Result<(), HarnessError> {
        const PASSPHRASE: &str = "a long backup passphrase";

        let path = self.folder.join("key.backup");
        let data = self.nodes[0].data.to_string_lossy();
        let cli = |args: &[&str], input| self.run_cli(0, &[args, &["--data", &data]].concat(), input);

        cli(
            &["storage", "set", "files", "--encryption-enabled", "true", "--wait"],
            "",
        )?;
        cli(&["storage", "encryption", "files", "--wait"], "")?;

        cli(
            &[
                "backup",
                "create",
                &path.to_string_lossy(),
                "--backup-passphrase-file",
                "-",
            ],
            PASSPHRASE,
        )?;

        let read = || {
            BackupContent::<Catalog>::read(
                std::fs::File::open(&path)?,
                &Passphrase::new(PASSPHRASE.as_bytes().to_vec().into())?,
            )
        };
        let backup = read().map_err(|error| harness_error!("{}: {error}", path.display()))?;
        self.codec = Codec::from_backup(&backup.view, "files", |context, sealed| backup.unseal(context, sealed));

        Ok(())
    }

    /// Reads a file of the workload account directly from the storage. Returns `None` if it does not exist.
    pub fn read_stored(&self, name: &str) -> Option<Vec<u8>> {
        let path = format!("{ACCOUNT}/{name}");
        let stored = match &self.bucket {
            Some(storage) => storage.bucket.get(&path),
            None => std::fs::read(self.folder.join("files").join(path)).ok(),
        };
        stored.map(|stored| self.codec.decode(stored))
    }

    /// Creates an account that accepts the workload's key and password.
    ///
    /// # Errors
    /// Fails if the public key cannot be read or the change fails.
    pub fn create_account(&self, name: &str) -> Result<(), HarnessError> {
        let public = self.key_file().with_extension("pub");
        let public =
            std::fs::read_to_string(&public).map_err(|error| harness_error!("{}: {error}", public.display()))?;
        let spec = json!({
            "enabled": true,
            "password": PASSWORD,
            "keys": [{"key": public.trim()}],
            "home": {"storage": "files", "folder": format!("/{name}"), "grants": [{"allow": ["all"], "deny": ["links"]}]},
        });
        self.put(&format!("/api/v1/accounts/{name}?wait=enforced"), &spec)
            .map(drop)
    }

    /// Returns the node among `nodes` that leads with a quorum in the latest term, waiting for an election if
    /// necessary.
    pub fn leader_among(&self, nodes: &[usize]) -> Option<usize> {
        let deadline = Instant::now() + ELECTION_TIMEOUT;
        loop {
            let leading = nodes.iter().filter_map(|index| {
                let status = self.status(*index)?;
                let is_leader = status["role"] == "leader" && status["quorum"] == true;
                is_leader.then(|| (status["term"].as_u64(), *index))
            });
            let found = leading.max().map(|(_, index)| index);
            if found.is_some() || Instant::now() > deadline {
                return found;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Returns the latest term that any node reports.
    pub fn term(&self) -> u64 {
        let terms = (0..self.nodes.len()).filter_map(|index| self.status(index)?["term"].as_u64());
        terms.max().unwrap_or(0)
    }

    /// Returns a node that reports itself as the leader, waiting for an election if necessary.
    pub fn leader(&self) -> Option<usize> {
        let deadline = Instant::now() + ELECTION_TIMEOUT;
        loop {
            let is_leader = |index: &usize| self.status(*index).is_some_and(|status| status["role"] == "leader");
            let found = (0..self.nodes.len()).find(is_leader);
            if found.is_some() || Instant::now() > deadline {
                return found;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // A process that is blocked on a frozen file system cannot be killed.
        self.disks.iter().for_each(|disk| drop(disk.thaw()));
        self.nodes.iter().for_each(Node::kill);
    }
}
