//! `argosy demo`: three nodes as three processes on this machine, with an account, to try things on.
//!
//! It uses the same commands as a person would: what is shown here is how a cluster is made. What the first start makes
//! is left to `bootstrap`; where a node serves SFTP, to `endpoints`.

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

/// Nodes of the demo; node N listens on 127.0.0.N.
const NODES: u8 = 3;
/// What has a port on each address, and its usual number.
const PORTS: [(&str, u16); 3] = [("sftp", 2022), ("admin", 8443), ("peer", 7400)];
/// The file in a demo's folder with the numbers that its cluster has.
const PORTS_NAME: &str = "ports";
/// A node's log, in its data folder; there since its first start.
const LOG_NAME: &str = "log.txt";
/// How long a node may take until it answers.
const READY_MAX: Duration = Duration::from_secs(30);
/// How long a node may take to stop before it is killed.
const STOP_MAX: Duration = Duration::from_secs(10);
/// Each demo has a host key of its own: `ssh`, which remembers the first one's, would refuse the next at its addresses.
const ANY_HOST_KEY: &str = "-o NoHostAuthenticationForLocalhost=yes";
/// How often a wait looks again.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Why the demo failed.
#[derive(Debug, thiserror::Error)]
pub enum DemoError {
    #[error(transparent)]
    Sys(#[from] SysError),
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// An I/O error, after the operation or file that it concerns.
    #[error("{0}: {1}")]
    Io(String, std::io::Error),
    #[error("the cluster in {} has port {port}: leave out --{what}-port, or make another one elsewhere", .folder.display())]
    PortChanged {
        folder: PathBuf,
        what: &'static str,
        port: u16,
    },
    #[error(
        "the demo needs port {port} on 127.0.0.{node}, but it cannot be opened: {error}.\n\
         See who has it: ss -ltnp 'sport = :{port}'. {advice} --{what}-port PORT"
    )]
    PortUnavailable {
        node: u8,
        what: &'static str,
        port: u16,
        error: std::io::Error,
        advice: &'static str,
    },
    #[error("the demo was interrupted")]
    Interrupted,
    #[error("{command} failed: {stderr}")]
    Command { command: String, stderr: String },
    #[error("the answer of node-{0} is not JSON: {1}")]
    InvalidJson(u8, serde_json::Error),
    #[error("node-{node} ended while starting ({status}); its log:\n{log}")]
    NodeExited { node: u8, status: ExitStatus, log: String },
    #[error("node-{node} was not ready within {READY_MAX:?}: {reason}\nIts log:\n{log}")]
    NotReady {
        node: u8,
        reason: Box<DemoError>,
        log: String,
    },
    /// The node reports that it cannot run the SFTP service.
    #[error("{0}")]
    ServiceFailed(String),
    #[error("it is still about to open its ports")]
    ServicePending,
    #[error("cannot generate the demo account's key")]
    Key(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("the cluster did not return the new API token")]
    MissingToken,
}

/// Options of `argosy demo`.
#[derive(Debug, Clone, clap::Args)]
pub struct DemoArgs {
    /// Keep the cluster in this folder; a second start finds it [default: a folder that is removed at the end]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Port of SFTP on each address [default: 2022, or what the kept cluster has]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    sftp_port: Option<u16>,
    /// Port of the admin API on each address [default: 8443, or what the kept cluster has]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    admin_port: Option<u16>,
    /// Port between nodes on each address [default: 7400, or what the kept cluster has]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    peer_port: Option<u16>,
}

impl DemoArgs {
    /// The ports that are asked for, as [`PORTS`] names them; of a cluster that is found in `folder`, its own.
    fn ports(&self, folder: &Path) -> Result<[u16; 3], DemoError> {
        let found = init::is_node(&data(folder, 1));
        let kept = std::fs::read(folder.join(PORTS_NAME)).ok().filter(|_| found);
        let kept: Option<[u16; 3]> = kept.and_then(|kept| serde_json::from_slice(&kept).ok());
        let mut ports = kept.unwrap_or(PORTS.map(|(_, usual)| usual));
        let asked = [self.sftp_port, self.admin_port, self.peer_port];
        for ((port, asked), (what, _)) in ports.iter_mut().zip(asked).zip(PORTS) {
            let asked = asked.unwrap_or(*port);
            if kept.is_some() && asked != *port {
                let (folder, port) = (folder.to_owned(), *port);
                return Err(DemoError::PortChanged { folder, what, port });
            }
            *port = asked;
        }
        Ok(ports)
    }
}

/// A node's name, and that of its data folder.
fn name(number: u8) -> String {
    format!("node-{number}")
}

fn data(folder: &Path, number: u8) -> PathBuf {
    folder.join(name(number))
}

/// Runs the command.
pub fn run(args: &DemoArgs) -> Result<(), DemoError> {
    let program =
        std::env::current_exe().map_err(|error| DemoError::Io("this program's path is not known".to_owned(), error))?;
    let runtime = sys::runtime()?;
    let told_to_end = told_to_end(&runtime)?;
    let (folder, temporary) = match &args.dir {
        Some(dir) => (
            std::path::absolute(dir).map_err(|error| DemoError::Io(format!("--dir {}", dir.display()), error))?,
            false,
        ),
        None => (folder_of_its_own()?, true),
    };
    sys::make_private_folder(&folder)?;
    let mut demo = Demo {
        ports: args.ports(&folder)?,
        folder,
        temporary,
        program,
        nodes: Vec::new(),
        served: BTreeMap::new(),
        told_to_end,
    };
    let result = demo.ports_are_free().and_then(|()| demo.run());
    // What it then broke off has not failed.
    if demo.is_told_to_end() { Ok(()) } else { result }
}

/// Turns true once somebody wants the demo to end: by Ctrl-C, by `kill`, or by closing its terminal. None of these ends
/// this process at once any more, which would leave its nodes behind.
fn told_to_end(runtime: &Runtime) -> Result<Arc<AtomicBool>, DemoError> {
    let told = Arc::new(AtomicBool::new(false));
    let mut kinds = vec![SignalKind::interrupt(), SignalKind::terminate()];
    // What runs under `nohup` writes elsewhere, and is to outlive the terminal.
    if std::io::stdout().is_terminal() {
        kinds.push(SignalKind::hangup());
    }
    let _inside = runtime.enter();
    for kind in kinds {
        let mut signals =
            signal(kind).map_err(|error| DemoError::Io(format!("signal {}", kind.as_raw_value()), error))?;
        let told = told.clone();
        runtime.spawn(async move {
            signals.recv().await;
            told.store(true, Ordering::Relaxed);
        });
    }
    Ok(told)
}

/// A folder for a demo that is not kept. Nobody can foresee its name and put a node of his own there first.
fn folder_of_its_own() -> Result<PathBuf, DemoError> {
    let random = u64::from_le_bytes(sys::random()?);
    Ok(std::env::temp_dir().join(format!("argosy-demo-{random:016x}")))
}

struct Demo {
    /// As [`PORTS`] names them.
    ports: [u16; 3],
    folder: PathBuf,
    /// The folder goes with the demo.
    temporary: bool,
    program: PathBuf,
    nodes: Vec<Running>,
    /// Where each node serves SFTP; one where that is off is not here.
    served: BTreeMap<u8, SocketAddr>,
    told_to_end: Arc<AtomicBool>,
}

/// However the demo ends, by a panic too, its nodes end with it.
impl Drop for Demo {
    fn drop(&mut self) {
        self.stop();
        if self.temporary {
            let _ = std::fs::remove_dir_all(&self.folder);
        }
    }
}

struct Running {
    number: u8,
    child: Child,
    ended: bool,
}

impl Demo {
    fn run(&mut self) -> Result<(), DemoError> {
        let found = init::is_node(&self.data(1));
        if found {
            println!("Found the cluster in {}; starting its nodes.", self.folder.display());
            for number in 1..=NODES {
                if init::is_node(&self.data(number)) {
                    self.start(number)?;
                }
            }
            for number in self.nodes.iter().map(|node| node.number).collect::<Vec<_>>() {
                self.wait_until_ready(number)?;
            }
        } else {
            println!("Making a cluster of {NODES} nodes in {} ...", self.folder.display());
        }
        if !found {
            self.make_first()?;
        }
        for number in 2..=NODES {
            if !init::is_node(&self.data(number)) {
                self.make_next(number)?;
            }
        }
        self.make_account()?;
        self.goes_on()?;
        self.keep_ports()?;
        self.explain()?;
        self.watch();
        Ok(())
    }

    fn is_told_to_end(&self) -> bool {
        self.told_to_end.load(Ordering::Relaxed)
    }

    fn goes_on(&self) -> Result<(), DemoError> {
        if self.is_told_to_end() {
            return Err(DemoError::Interrupted);
        }
        Ok(())
    }

    fn data(&self, number: u8) -> PathBuf {
        data(&self.folder, number)
    }

    fn ports_are_free(&self) -> Result<(), DemoError> {
        let found = init::is_node(&self.data(1));
        for number in 1..=NODES {
            for ((what, _), port) in PORTS.into_iter().zip(self.ports) {
                // Where a cluster that is found serves SFTP by now, only its nodes know.
                if found && what == "sftp" {
                    continue;
                }
                let address: SocketAddr = ([127, 0, 0, number], port).into();
                if let Err(error) = TcpListener::bind(address) {
                    let advice = if found {
                        "A demo that was killed leaves its nodes running: end them. \
                         This cluster keeps its ports; another one can have others: --dir DIR"
                    } else {
                        "Or choose another:"
                    };
                    return Err(DemoError::PortUnavailable {
                        node: number,
                        what,
                        port,
                        error,
                        advice,
                    });
                }
            }
        }
        Ok(())
    }

    /// Writes down which ports the cluster has, for the next start.
    fn keep_ports(&mut self) -> Result<(), DemoError> {
        if let Some(sftp) = self.served.get(&1) {
            self.ports[0] = sftp.port();
        }
        let ports = serde_json::json!(self.ports).to_string();
        Ok(sys::write_file(&self.folder.join(PORTS_NAME), ports.as_bytes(), 0o644)?)
    }

    fn explain(&self) -> Result<(), DemoError> {
        let (folder, [usual, admin, _]) = (self.folder.display(), self.ports);
        let sftp = |number: u8| {
            let address = self.served.get(&number).copied();
            address.unwrap_or_else(|| ([127, 0, 0, number], usual).into())
        };
        let (first, last) = (sftp(1), sftp(NODES));
        let password = std::fs::read_to_string(self.folder.join("demo-password")).unwrap_or_default();
        let program = self.program.display();
        let victim = self
            .nodes
            .iter()
            .find(|node| node.number == 3)
            .map_or(0, |node| node.child.id());
        println!();
        let served: Vec<_> = self.served.values().map(ToString::to_string).collect();
        match served.as_slice() {
            [] => println!(
                "Three nodes run, but their service `sftp` is off or gone: {program} service list --data {folder}/node-1"
            ),
            served => println!("Three nodes run and serve SFTP on {}.", served.join(", ")),
        }
        println!(
            "Account `demo`, password {}, key {folder}/demo-key; files in {folder}/files.",
            password.trim()
        );
        println!();
        println!("Try, in another terminal:");
        println!("  1. Move files through any node:");
        println!(
            "       sftp -P {} {ANY_HOST_KEY} -i {folder}/demo-key demo@{}",
            first.port(),
            first.ip()
        );
        println!("  2. Make an account on node 2, and use it on node 3 a moment later:");
        println!("       echo 'a good password' | {program} account create alice --data {folder}/node-2 \\");
        println!("           --home-storage files --home-folder /alice --password-stdin --wait");
        println!("       sftp -P {} {ANY_HOST_KEY} alice@{}", last.port(), last.ip());
        println!("  3. Disable it on node 1 while that session is open: the session ends.");
        println!("       {program} account disable alice --data {folder}/node-1 --wait");
        println!("  4. Kill a node; the others go on. Then start it again; it catches up.");
        println!("       kill -9 {victim}        # node-3");
        println!("       {program} status --data {folder}/node-1");
        println!("       {program} serve --data {folder}/node-3");
        println!();
        println!("Admin API: https://127.0.0.1:{admin}/api/v1/status, bearer token in {folder}/admin-token,");
        println!("authority in {folder}/node-1/cluster/ca.crt. Logs: {folder}/node-N/log.txt.");
        println!("Ctrl-C stops the demo.");
        std::io::stdout()
            .flush()
            .map_err(|error| DemoError::Io("standard output".to_owned(), error))
    }

    /// Runs until it is told to end; says when a node has ended.
    fn watch(&mut self) {
        while !self.is_told_to_end() {
            self.notice_ended();
            std::thread::sleep(LOOK_EVERY);
        }
    }

    fn notice_ended(&mut self) {
        let program = self.program.display().to_string();
        let folder = self.folder.display().to_string();
        for node in self.nodes.iter_mut().filter(|node| !node.ended) {
            if let Ok(Some(status)) = node.child.try_wait() {
                node.ended = true;
                println!("node-{} has ended ({status}); start it again with:", node.number);
                println!("  {program} serve --data {folder}/node-{}", node.number);
            }
        }
    }

    /// In a group of its own: Ctrl-C reaches the demo alone, which ends what it has begun and then stops its nodes.
    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(arguments).env_remove("ARGOSY_DATA");
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        command
    }

    /// A client of the node's local socket.
    fn client(&self, number: u8, arguments: &[&str]) -> Command {
        let mut command = self.command(arguments);
        command.arg("--data").arg(self.data(number));
        command
    }

    /// Runs such a client to its end; gives its answer.
    fn ask(&self, number: u8, words: &[&str], input: Option<&str>) -> Result<serde_json::Value, DemoError> {
        let mut command = self.client(number, words);
        command.args(["--output", "json"]);
        let answer = finish(command, input)?;
        serde_json::from_str(&answer).map_err(|error| DemoError::InvalidJson(number, error))
    }

    fn start(&mut self, number: u8) -> Result<(), DemoError> {
        self.goes_on()?;
        let path = self.data(number).join(LOG_NAME);
        let fail = |error: std::io::Error| DemoError::Io(path.display().to_string(), error);
        let log = std::fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(&path)
            .map_err(fail)?;
        let mut command = self.command(&["serve"]);
        command
            .arg("--data")
            .arg(self.data(number))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log);
        let child = command
            .spawn()
            .map_err(|error| DemoError::Io(format!("node-{number} could not be started"), error))?;
        self.nodes.push(Running {
            number,
            child,
            ended: false,
        });
        Ok(())
    }

    fn wait_until_ready(&mut self, number: u8) -> Result<(), DemoError> {
        let deadline = Instant::now() + READY_MAX;
        loop {
            self.goes_on()?;
            let node = self.nodes.iter_mut().find(|node| node.number == number);
            if let Some(status) = node.and_then(|node| node.child.try_wait().ok().flatten()) {
                let log = self.log_tail(number);
                return Err(DemoError::NodeExited {
                    node: number,
                    status,
                    log,
                });
            }
            match self.sftp(number) {
                Ok(sftp) => {
                    self.served.extend(sftp.map(|address| (number, address)));
                    return Ok(());
                }
                Err(why) if Instant::now() > deadline => {
                    let (reason, log) = (Box::new(why), self.log_tail(number));
                    return Err(DemoError::NotReady {
                        node: number,
                        reason,
                        log,
                    });
                }
                Err(_) => std::thread::sleep(LOOK_EVERY),
            }
        }
    }

    fn log_tail(&self, number: u8) -> String {
        let text = std::fs::read_to_string(self.data(number).join(LOG_NAME)).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(10)..].join("\n")
    }

    fn stop(&mut self) {
        for node in self.nodes.iter().filter(|node| !node.ended) {
            if let Some(pid) = rustix::process::Pid::from_raw(node.child.id() as i32) {
                let _ = rustix::process::kill_process(pid, rustix::process::Signal::TERM);
            }
        }
        let deadline = Instant::now() + STOP_MAX;
        for node in &mut self.nodes {
            loop {
                match node.child.try_wait() {
                    Ok(Some(_)) | Err(_) => break,
                    Ok(None) if Instant::now() > deadline => {
                        let _ = node.child.kill();
                        let _: Result<ExitStatus, _> = node.child.wait();
                        break;
                    }
                    Ok(None) => std::thread::sleep(LOOK_EVERY),
                }
            }
        }
    }
}

/// Runs a command to its end; gives what it printed, or what it complained about.
fn finish(mut command: Command, input: Option<&str>) -> Result<String, DemoError> {
    let shown = format!("{:?}", command.get_args().take(3).collect::<Vec<_>>());
    let fail = |error: std::io::Error| DemoError::Io(shown.clone(), error);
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
    Err(DemoError::Command { command: shown, stderr })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_folder_of_a_demo_that_is_not_kept_cannot_be_foreseen() {
        assert_ne!(folder_of_its_own().unwrap(), folder_of_its_own().unwrap());
    }
}
