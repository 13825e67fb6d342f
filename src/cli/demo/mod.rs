//! `argosy demo`: runs a three-node cluster with one account as local processes.
//!
//! The demo runs the same commands as an administrator would, so it also shows how to set up a cluster. `bootstrap`
//! creates the nodes and objects on the first start; `endpoints` finds each node's SFTP address.

mod bootstrap;
mod endpoints;

use std::collections::BTreeMap;
use std::io::{IsTerminal, Write};
use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

use crate::cli::local::init;
use crate::cli::sys::{self, SysError};
use crate::server::config::ConfigError;

/// Number of demo nodes. Node N listens on 127.0.0.N.
const NODE_COUNT: u8 = 3;
/// Names and default numbers of the ports that each node listens on.
const PORTS: [(&str, u16); 3] = [("sftp", 2022), ("admin", 8443), ("peer", 7400)];
/// The file in the demo directory that records the cluster's ports.
const PORTS_FILE: &str = "ports";
/// The log file in a node's data directory. It exists once the node has been started.
const LOG_FILE: &str = "log.txt";
/// How long to wait for a node to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for a node to stop before killing it.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// Disables host key checks. Each demo generates a new host key, which `ssh` would reject if it had stored an earlier
/// demo's key for the same address.
const SKIP_HOST_KEY_CHECK: &str = "-o NoHostAuthenticationForLocalhost=yes";
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Why the demo failed.
#[derive(Debug, thiserror::Error)]
pub enum DemoError {
    #[error(transparent)]
    Sys(#[from] SysError),
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// An I/O error, with the operation or file that it concerns.
    #[error("{0}: {1}")]
    Io(String, std::io::Error),
    #[error("the cluster in {} uses port {port}; omit --{port_name}-port, or create a new cluster in another directory", .dir.display())]
    PortChanged {
        dir: PathBuf,
        port_name: &'static str,
        port: u16,
    },
    #[error(
        "failed to bind port {port} on 127.0.0.{node}: {error}\n\
         To find the process that uses it, run: ss -ltnp 'sport = :{port}'\n{hint} --{port_name}-port PORT"
    )]
    PortUnavailable {
        node: u8,
        port_name: &'static str,
        port: u16,
        error: std::io::Error,
        hint: &'static str,
    },
    #[error("the demo was interrupted")]
    Interrupted,
    #[error("{command} failed: {stderr}")]
    Command { command: String, stderr: String },
    #[error("node-{0} returned invalid JSON: {1}")]
    InvalidJson(u8, serde_json::Error),
    #[error("node-{node} exited during startup ({status}); last log lines:\n{log}")]
    NodeExited { node: u8, status: ExitStatus, log: String },
    #[error("node-{node} was not ready within {READY_TIMEOUT:?}: {reason}\nLast log lines:\n{log}")]
    NotReady {
        node: u8,
        reason: Box<DemoError>,
        log: String,
    },
    /// The node reports that it cannot run the SFTP service.
    #[error("{0}")]
    ServiceFailed(String),
    #[error("the node has not opened its ports yet")]
    ServicePending,
    #[error("cannot generate the demo account's key")]
    Key(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("the cluster did not return the new API token")]
    MissingToken,
}

/// Arguments of `argosy demo`.
#[derive(Debug, Clone, clap::Args)]
pub struct DemoArgs {
    /// Store the cluster in this directory and reuse it on later runs [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// SFTP port of each node [default: 2022, or the port of the existing cluster]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    sftp_port: Option<u16>,
    /// Admin API port of each node [default: 8443, or the port of the existing cluster]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    admin_port: Option<u16>,
    /// Peer port of each node [default: 7400, or the port of the existing cluster]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    peer_port: Option<u16>,
}

impl DemoArgs {
    /// Returns the ports to use, in the order of [`PORTS`]. An existing cluster in `dir` keeps its saved ports.
    fn ports(&self, dir: &Path) -> Result<[u16; 3], DemoError> {
        let cluster_exists = init::is_node(&node_data_dir(dir, 1));
        let saved = std::fs::read(dir.join(PORTS_FILE)).ok().filter(|_| cluster_exists);
        let saved: Option<[u16; 3]> = saved.and_then(|saved| serde_json::from_slice(&saved).ok());
        let mut ports = saved.unwrap_or(PORTS.map(|(_, default_port)| default_port));
        let requested = [self.sftp_port, self.admin_port, self.peer_port];
        for ((port, requested), (port_name, _)) in ports.iter_mut().zip(requested).zip(PORTS) {
            let requested = requested.unwrap_or(*port);
            if saved.is_some() && requested != *port {
                let (dir, port) = (dir.to_owned(), *port);
                return Err(DemoError::PortChanged { dir, port_name, port });
            }
            *port = requested;
        }
        Ok(ports)
    }
}

/// Returns a node's name, which is also the name of its data directory.
fn node_name(number: u8) -> String {
    format!("node-{number}")
}

fn node_data_dir(dir: &Path, number: u8) -> PathBuf {
    dir.join(node_name(number))
}

/// Runs the demo until it receives a shutdown signal.
pub fn run(args: &DemoArgs) -> Result<(), DemoError> {
    let program = std::env::current_exe()
        .map_err(|error| DemoError::Io("failed to locate the current executable".to_owned(), error))?;
    let runtime = sys::runtime()?;
    let shutdown = watch_shutdown_signals(&runtime)?;
    let (dir, temporary) = match &args.dir {
        Some(dir) => (
            std::path::absolute(dir).map_err(|error| DemoError::Io(format!("--dir {}", dir.display()), error))?,
            false,
        ),
        None => (random_temp_dir()?, true),
    };
    sys::create_private_dir(&dir)?;
    let mut demo = Demo {
        ports: args.ports(&dir)?,
        dir,
        temporary,
        program,
        nodes: Vec::new(),
        sftp_addresses: BTreeMap::new(),
        shutdown,
    };
    let result = demo.check_ports_free().and_then(|()| demo.run());
    // An error caused by the shutdown is not a failure.
    if demo.is_shutting_down() { Ok(()) } else { result }
}

/// Returns a flag that is set on Ctrl-C, SIGTERM or a terminal hangup. These signals no longer terminate the process
/// directly, which would orphan the nodes.
fn watch_shutdown_signals(runtime: &Runtime) -> Result<Arc<AtomicBool>, DemoError> {
    let shutdown = Arc::new(AtomicBool::new(false));
    let mut kinds = vec![SignalKind::interrupt(), SignalKind::terminate()];
    // Under `nohup`, standard output is not a terminal and the demo must survive a hangup.
    if std::io::stdout().is_terminal() {
        kinds.push(SignalKind::hangup());
    }
    let _guard = runtime.enter();
    for kind in kinds {
        let mut signals =
            signal(kind).map_err(|error| DemoError::Io(format!("signal {}", kind.as_raw_value()), error))?;
        let shutdown = shutdown.clone();
        runtime.spawn(async move {
            signals.recv().await;
            shutdown.store(true, Ordering::Relaxed);
        });
    }
    Ok(shutdown)
}

/// Returns the path of a temporary demo directory. The name is random, so another user cannot plant a node there first.
fn random_temp_dir() -> Result<PathBuf, DemoError> {
    let random = u64::from_le_bytes(sys::random()?);
    Ok(std::env::temp_dir().join(format!("argosy-demo-{random:016x}")))
}

struct Demo {
    /// The ports, in the order of [`PORTS`].
    ports: [u16; 3],
    dir: PathBuf,
    /// Whether to remove the directory when the demo ends.
    temporary: bool,
    program: PathBuf,
    nodes: Vec<NodeProcess>,
    /// The SFTP address of each node on which the service is enabled.
    sftp_addresses: BTreeMap<u8, SocketAddr>,
    shutdown: Arc<AtomicBool>,
}

/// Stops the nodes however the demo ends, including on a panic.
impl Drop for Demo {
    fn drop(&mut self) {
        self.stop();
        if self.temporary {
            let _ = std::fs::remove_dir_all(&self.dir);
        }
    }
}

struct NodeProcess {
    number: u8,
    child: Child,
    exited: bool,
}

impl Demo {
    fn run(&mut self) -> Result<(), DemoError> {
        let cluster_exists = init::is_node(&self.data_dir(1));
        if cluster_exists {
            println!("Found the cluster in {}; starting its nodes.", self.dir.display());
            for number in 1..=NODE_COUNT {
                if init::is_node(&self.data_dir(number)) {
                    self.start(number)?;
                }
            }
            for number in self.nodes.iter().map(|node| node.number).collect::<Vec<_>>() {
                self.wait_until_ready(number)?;
            }
        } else {
            println!("Creating a cluster of {NODE_COUNT} nodes in {} ...", self.dir.display());
        }
        if !cluster_exists {
            self.init_first_node()?;
        }
        for number in 2..=NODE_COUNT {
            if !init::is_node(&self.data_dir(number)) {
                self.add_node(number)?;
            }
        }
        self.create_account()?;
        self.check_interrupted()?;
        self.save_ports()?;
        self.print_instructions()?;
        self.monitor_nodes();
        Ok(())
    }

    fn is_shutting_down(&self) -> bool {
        self.shutdown.load(Ordering::Relaxed)
    }

    fn check_interrupted(&self) -> Result<(), DemoError> {
        if self.is_shutting_down() {
            return Err(DemoError::Interrupted);
        }
        Ok(())
    }

    fn data_dir(&self, number: u8) -> PathBuf {
        node_data_dir(&self.dir, number)
    }

    fn check_ports_free(&self) -> Result<(), DemoError> {
        let cluster_exists = init::is_node(&self.data_dir(1));
        for number in 1..=NODE_COUNT {
            for ((port_name, _), port) in PORTS.into_iter().zip(self.ports) {
                // The SFTP port of an existing cluster may have been changed, and only its nodes know the current one.
                if cluster_exists && port_name == "sftp" {
                    continue;
                }
                let address: SocketAddr = ([127, 0, 0, number], port).into();
                if let Err(error) = TcpListener::bind(address) {
                    let hint = if cluster_exists {
                        "If an earlier demo was killed, stop its remaining nodes. This cluster's ports are \
                             fixed; to create a cluster with other ports, use --dir DIR"
                    } else {
                        "To choose another port, use"
                    };
                    return Err(DemoError::PortUnavailable {
                        node: number,
                        port_name,
                        port,
                        error,
                        hint,
                    });
                }
            }
        }
        Ok(())
    }

    /// Saves the cluster's ports for the next start.
    fn save_ports(&mut self) -> Result<(), DemoError> {
        if let Some(sftp) = self.sftp_addresses.get(&1) {
            self.ports[0] = sftp.port();
        }
        let ports = serde_json::json!(self.ports).to_string();
        Ok(sys::write_file(&self.dir.join(PORTS_FILE), ports.as_bytes(), 0o644)?)
    }

    fn print_instructions(&self) -> Result<(), DemoError> {
        let (dir, [default_port, admin, _]) = (self.dir.display(), self.ports);
        let sftp = |number: u8| {
            let address = self.sftp_addresses.get(&number).copied();
            address.unwrap_or_else(|| ([127, 0, 0, number], default_port).into())
        };
        let (first, last) = (sftp(1), sftp(NODE_COUNT));
        let password = std::fs::read_to_string(self.dir.join("demo-password")).unwrap_or_default();
        let program = self.program.display();
        let node_3_pid = self
            .nodes
            .iter()
            .find(|node| node.number == 3)
            .map_or(0, |node| node.child.id());
        println!();
        let addresses: Vec<_> = self.sftp_addresses.values().map(ToString::to_string).collect();
        match addresses.as_slice() {
            [] => println!(
                "Three nodes are running, but the `sftp` service is disabled or deleted; see: {program} \
                     service list --data {dir}/node-1"
            ),
            addresses => println!("Three nodes are serving SFTP on {}.", addresses.join(", ")),
        }
        println!(
            "Account `demo`, password {}, key {dir}/demo-key; files in {dir}/files.",
            password.trim()
        );
        println!();
        println!("Try the following in another terminal:");
        println!("  1. Transfer files through any node:");
        println!(
            "       sftp -P {} {SKIP_HOST_KEY_CHECK} -i {dir}/demo-key demo@{}",
            first.port(),
            first.ip()
        );
        println!("  2. Create an account on node 2 and use it on node 3:");
        println!("       echo 'a good password' | {program} account create alice --data {dir}/node-2 \\");
        println!("           --home-storage files --home-folder /alice --password-stdin --wait");
        println!(
            "       sftp -P {} {SKIP_HOST_KEY_CHECK} alice@{}",
            last.port(),
            last.ip()
        );
        println!("  3. Disable the account on node 1 while its session is open. The session is closed:");
        println!("       {program} account disable alice --data {dir}/node-1 --wait");
        println!("  4. Kill a node; the others keep serving. Restart it and it catches up:");
        println!("       kill -9 {node_3_pid}        # node-3");
        println!("       {program} status --data {dir}/node-1");
        println!("       {program} serve --data {dir}/node-3");
        println!();
        println!("Admin API: https://127.0.0.1:{admin}/api/v1/status, bearer token in {dir}/admin-token,");
        println!("CA certificate in {dir}/node-1/cluster/ca.crt. Logs: {dir}/node-N/log.txt.");
        println!("Ctrl-C stops the demo.");
        std::io::stdout()
            .flush()
            .map_err(|error| DemoError::Io("standard output".to_owned(), error))
    }

    /// Reports nodes that exit, until a shutdown signal arrives.
    fn monitor_nodes(&mut self) {
        while !self.is_shutting_down() {
            self.report_exited_nodes();
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    fn report_exited_nodes(&mut self) {
        let program = self.program.display().to_string();
        let dir = self.dir.display().to_string();
        for node in self.nodes.iter_mut().filter(|node| !node.exited) {
            if let Ok(Some(status)) = node.child.try_wait() {
                node.exited = true;
                println!("node-{} exited ({status}); restart it with:", node.number);
                println!("  {program} serve --data {dir}/node-{}", node.number);
            }
        }
    }

    /// Builds an `argosy` command that runs in its own process group. Ctrl-C then reaches only the demo, which finishes
    /// its current step and stops the nodes.
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(arguments).env_remove("ARGOSY_DATA");
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        command
    }

    /// Builds a command that connects to a node's local socket.
    fn client_command(&self, number: u8, arguments: &[&str]) -> Command {
        let mut command = self.command(arguments);
        command.arg("--data").arg(self.data_dir(number));
        command
    }

    /// Runs a client command against a node and returns its JSON output.
    fn run_client(&self, number: u8, arguments: &[&str], input: Option<&str>) -> Result<serde_json::Value, DemoError> {
        let mut command = self.client_command(number, arguments);
        command.args(["--output", "json"]);
        let stdout = run_to_completion(command, input)?;
        serde_json::from_str(&stdout).map_err(|error| DemoError::InvalidJson(number, error))
    }

    fn start(&mut self, number: u8) -> Result<(), DemoError> {
        self.check_interrupted()?;
        let path = self.data_dir(number).join(LOG_FILE);
        let fail = |error: std::io::Error| DemoError::Io(path.display().to_string(), error);
        let log = std::fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(&path)
            .map_err(fail)?;
        let mut command = self.command(&["serve"]);
        command
            .arg("--data")
            .arg(self.data_dir(number))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log);
        let child = command
            .spawn()
            .map_err(|error| DemoError::Io(format!("failed to start node-{number}"), error))?;
        self.nodes.push(NodeProcess {
            number,
            child,
            exited: false,
        });
        Ok(())
    }

    fn wait_until_ready(&mut self, number: u8) -> Result<(), DemoError> {
        let deadline = Instant::now() + READY_TIMEOUT;
        loop {
            self.check_interrupted()?;
            let node = self.nodes.iter_mut().find(|node| node.number == number);
            if let Some(status) = node.and_then(|node| node.child.try_wait().ok().flatten()) {
                let log = self.log_tail(number);
                return Err(DemoError::NodeExited {
                    node: number,
                    status,
                    log,
                });
            }
            match self.sftp_address(number) {
                Ok(sftp) => {
                    self.sftp_addresses.extend(sftp.map(|address| (number, address)));
                    return Ok(());
                }
                Err(error) if Instant::now() > deadline => {
                    let (reason, log) = (Box::new(error), self.log_tail(number));
                    return Err(DemoError::NotReady {
                        node: number,
                        reason,
                        log,
                    });
                }
                Err(_) => std::thread::sleep(POLL_INTERVAL),
            }
        }
    }

    fn log_tail(&self, number: u8) -> String {
        let text = std::fs::read_to_string(self.data_dir(number).join(LOG_FILE)).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(10)..].join("\n")
    }

    fn stop(&mut self) {
        for node in self.nodes.iter().filter(|node| !node.exited) {
            if let Some(pid) = rustix::process::Pid::from_raw(node.child.id() as i32) {
                let _ = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
            }
        }
        let deadline = Instant::now() + STOP_TIMEOUT;
        for node in &mut self.nodes {
            loop {
                match node.child.try_wait() {
                    Ok(Some(_)) | Err(_) => break,
                    Ok(None) if Instant::now() > deadline => {
                        let _ = node.child.kill();
                        let _: Result<ExitStatus, _> = node.child.wait();
                        break;
                    }
                    Ok(None) => std::thread::sleep(POLL_INTERVAL),
                }
            }
        }
    }
}

/// Runs a command to completion and returns its standard output. On failure, the error includes its standard error.
fn run_to_completion(mut command: Command, input: Option<&str>) -> Result<String, DemoError> {
    let description = format!("{:?}", command.get_args().take(3).collect::<Vec<_>>());
    let fail = |error: std::io::Error| DemoError::Io(description.clone(), error);
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().map_err(fail)?;
    if let Some(mut stdin) = child.stdin.take()
        && let Some(input) = input
    {
        writeln!(stdin, "{input}").map_err(fail)?;
    }
    let output = child.wait_with_output().map_err(fail)?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let stderr = String::from_utf8_lossy(&output.stderr).trim_end().to_owned();
    Err(DemoError::Command {
        command: description,
        stderr,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temp_dir_name_is_random() {
        assert_ne!(random_temp_dir().unwrap(), random_temp_dir().unwrap());
    }
}
