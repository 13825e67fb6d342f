//! `argosy demo`: runs a three-node cluster with every protocol and sample files as local processes.
//!
//! The demo runs the same commands as an administrator would. To add a feature to it, add its objects to
//! `objects.yaml`, a port to [`PORTS`], and commands to try to `instructions.txt`. A system test runs those commands.

mod bootstrap;
mod history;
mod layout;
mod nodes;

use std::collections::BTreeMap;
use std::io::{IsTerminal, Write};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use argosy_api::field;
use argosy_api::kinds::Shown;
use argosy_api::objects::Object;
use argosy_api::partners::PartnerStatus;
use argosy_cli::sys::{self, SysError};
use argosy_model::catalog::{Certificate, Kind, Service};
use argosy_server::config::{ConfigError, NodeConfig};
use argosy_util::error::explained;
use serde::Deserialize;
use serde_json::Value;
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

use self::layout::Layout;
use self::nodes::{NodeProcess, READY_TIMEOUT};
use crate::init;

/// The numbers of the nodes.
const NODES: [u8; 3] = [1, 2, 3];
/// The number that stands for the gateway.
const GATEWAY: u8 = 9;
const ADMIN_PORT: u16 = 8443;
const PEER_PORT: u16 = 7400;
/// The default port of each service, by service name.
const PORTS: &[(&str, u16)] = &[
    ("sftp", 2022),
    ("ftps", 2121),
    ("ftps-implicit", 2990),
    ("http", 8080),
    ("https", 8444),
];
/// Keeps all ports below the range that Linux uses for outgoing connections.
const MAX_PORT_OFFSET: i64 = 20_000;
/// The text that is printed once the cluster is ready.
const INSTRUCTIONS: &str = include_str!("instructions.txt");
/// What the instructions say about a build with Cargo's `dev` profile.
const BUILD_NOTE: &str =
    "This build is mostly unoptimized, and not for benchmarks. For full speed, use `cargo run --release -- demo`.";
/// The commands to try, and the client settings that keep them short, by file name.
const CLIENT_FILES: &[(&str, &str)] = &[
    ("commands.txt", include_str!("commands.txt")),
    (
        "curlrc",
        "cacert = cert.pem\nuser = demo:{{password}}\nfail\nno-progress-meter\n",
    ),
    // Each demo generates a new host key, which `ssh` would reject if it had stored an earlier demo's key.
    ("ssh_config", include_str!("ssh_config")),
];
/// The file that exists in the directory of a cluster with [`Layout::OwnPorts`].
const OWN_PORTS_FILE: &str = ".own-ports";
/// The sample file that no transfer takes, in the demo directory.
const STUCK_ORDER: &str = "files/partners/globex/inbox/Order.csv";
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Why the demo failed.
#[explained]
#[derive(Debug, thiserror::Error)]
pub enum DemoError {
    #[error(transparent)]
    Sys(#[from] SysError),
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// An I/O error, with the operation or file that it concerns.
    #[error("{0}: {1}")]
    Io(String, std::io::Error),
    #[error("the cluster in {} uses port offset {offset}", .dir.display())]
    #[hint("omit --port-offset, or choose another directory")]
    PortOffsetChanged { dir: PathBuf, offset: u16 },
    #[error("cannot listen on {address}: {error}")]
    #[hint("stop the program that uses the port (see `lsof -i`), or create a new demo with `--port-offset 100`")]
    PortUnavailable { address: SocketAddr, error: std::io::Error },
    #[error("another user can write to {}", .0.display())]
    #[hint("choose a directory that does not exist yet, or one that only you can write to")]
    UntrustedDir(PathBuf),
    #[error("the demo was interrupted")]
    Interrupted,
    #[error("`{command}` failed: {stderr}")]
    Command { command: String, stderr: String },
    #[error("{} exited during startup ({status}); last log lines:\n{log}", node_name(*.node))]
    NodeExited { node: u8, status: ExitStatus, log: String },
    #[error("{} was not ready within {READY_TIMEOUT:?}: {reason}\nLast log lines:\n{log}", node_name(*.node))]
    NotReady {
        node: u8,
        reason: Box<DemoError>,
        log: String,
    },
    /// The node reports that it cannot run one of the demo's services.
    #[error("{0}")]
    ServiceFailed(String),
    #[error("the node has not opened its ports yet")]
    ServicePending,
    #[error("cannot generate the demo account's key: {0}")]
    Key(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("cannot write the sample history: {0}")]
    History(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("the cluster did not return the new token")]
    MissingToken,
    #[error("cannot read the output of a command: {0}")]
    Output(#[from] serde_json::Error),
}

/// Arguments of `argosy demo`.
#[derive(Debug, Clone, clap::Args)]
pub struct DemoArgs {
    /// Store the cluster in this directory and reuse it on later runs [default: a temporary directory]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Add this number to every port, if the default ports are in use
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(..=MAX_PORT_OFFSET))]
    port_offset: Option<u16>,
}

/// Resolves `dir` and checks that no other user can write to it. The demo follows links in its directory, stops the
/// processes behind the sockets there, and tells the user to run a program from it.
fn trusted_dir(dir: &Path) -> Result<PathBuf, DemoError> {
    let fail = |error| DemoError::Io(dir.display().to_string(), error);
    let resolved = dir.canonicalize().map_err(fail)?;
    let metadata = resolved.metadata().map_err(fail)?;
    if metadata.uid() != rustix::process::geteuid().as_raw() || metadata.mode() & 0o022 != 0 {
        return Err(DemoError::UntrustedDir(resolved));
    }
    Ok(resolved)
}

/// Runs the demo until it receives a shutdown signal.
pub fn run(args: &DemoArgs) -> Result<(), DemoError> {
    // On macOS, this can be the link that the demo is about to replace.
    let program = std::env::current_exe()
        .and_then(std::fs::canonicalize)
        .map_err(|error| DemoError::Io("failed to locate the current executable".to_owned(), error))?;
    let runtime = sys::runtime()?;
    let shutdown = watch_shutdown_signals(&runtime)?;

    let dir = match &args.dir {
        Some(dir) => {
            std::path::absolute(dir).map_err(|error| DemoError::Io(format!("--dir {}", dir.display()), error))?
        }
        None => random_temp_dir()?,
    };
    sys::create_private_dir(&dir)?;
    let dir = trusted_dir(&dir)?;

    let mut demo = Demo {
        dir,
        temporary: args.dir.is_none(),
        port_offset: 0,
        layout: Layout::OwnAddresses,
        program,
        nodes: Vec::new(),
        runtime,
        shutdown,
    };

    let result = demo.select_ports(args.port_offset).and_then(|()| demo.run());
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

/// Returns the path of a temporary demo directory. The name is random, so another user cannot create it first. It
/// is short, because the sockets in it must fit into 103 bytes on macOS, where the folder above it already has 56.
fn random_temp_dir() -> Result<PathBuf, DemoError> {
    let random = u32::from_le_bytes(argosy_util::crypto::random().map_err(SysError::Random)?);
    Ok(std::env::temp_dir().join(format!("argosy-demo-{random:08x}")))
}

/// Returns the name of a node or the gateway, which is also the name of its data directory.
fn node_name(number: u8) -> String {
    if number == GATEWAY {
        "gateway".to_owned()
    } else {
        format!("node-{number}")
    }
}

/// The values of a template's `{{name}}` placeholders.
type Variables = BTreeMap<String, String>;

/// Returns those of the named values that exist.
fn variables<const N: usize>(values: [(&str, Option<String>); N]) -> Variables {
    let existing = values
        .into_iter()
        .filter_map(|(name, value)| Some((name.to_owned(), value?)));
    existing.collect()
}

/// Fills in the placeholders of `template`. A line is omitted if one of its placeholders has no value.
fn render(template: &str, variables: &Variables) -> String {
    let render_line = |line: &str| {
        let mut parts = line.split("{{");
        let mut rendered = parts.next()?.to_owned();
        for part in parts {
            let (name, rest) = part.split_once("}}")?;
            rendered.extend([variables.get(name)?.as_str(), rest]);
        }
        Some(rendered)
    };
    template.split_inclusive('\n').filter_map(render_line).collect()
}

/// Quotes `text` for a POSIX shell, if necessary.
fn shell_quote(text: &str) -> String {
    if text.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c)) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

struct Demo {
    dir: PathBuf,
    /// Whether to remove the directory when the demo ends.
    temporary: bool,
    port_offset: u16,
    layout: Layout,
    program: PathBuf,
    nodes: Vec<NodeProcess>,
    runtime: Runtime,
    shutdown: Arc<AtomicBool>,
}

/// Stops the nodes however the demo ends, including on a panic.
impl Drop for Demo {
    fn drop(&mut self) {
        self.stop_nodes();
        if self.temporary {
            let _ = std::fs::remove_dir_all(&self.dir);
        }
    }
}

impl Demo {
    /// Sets the layout and the port offset, which are fixed for an existing cluster, and checks that the ports are free.
    fn select_ports(&mut self, requested: Option<u16>) -> Result<(), DemoError> {
        let mut ports = vec![ADMIN_PORT, PEER_PORT];
        if self.node_exists(1) {
            let config = NodeConfig::load(&self.data_dir(1), &|_| None)?;
            let offset = config.admin_address.port().saturating_sub(ADMIN_PORT);
            if requested.is_some_and(|requested| requested != offset) {
                let dir = self.dir.clone();
                return Err(DemoError::PortOffsetChanged { dir, offset });
            }

            // The service ports may have been changed since, so the nodes check those.
            self.port_offset = offset;
            if self.dir.join(OWN_PORTS_FILE).exists() {
                self.layout = Layout::OwnPorts;
            }
        } else {
            self.port_offset = requested.unwrap_or(0);
            self.layout = Layout::detect();
            if self.layout == Layout::OwnPorts {
                self.write_private_file(OWN_PORTS_FILE, "")?;
            }
            ports.extend(PORTS.iter().map(|(_, port)| port));
        }

        for port in ports {
            for address in NODES
                .into_iter()
                .chain([GATEWAY])
                .map(|number| self.address(number, port))
            {
                TcpListener::bind(address).map_err(|error| DemoError::PortUnavailable { address, error })?;
            }
        }

        Ok(())
    }

    fn run(&mut self) -> Result<(), DemoError> {
        if self.node_exists(1) {
            println!("Starting the cluster in {} ...", self.dir.display());
        } else {
            println!("Creating a cluster in {} ...", self.dir.display());
            self.init_first_node()?;
        }

        let (existing, missing): (Vec<u8>, Vec<u8>) = NODES.into_iter().partition(|number| self.node_exists(*number));
        existing.iter().try_for_each(|number| self.start(*number))?;
        existing.iter().try_for_each(|number| self.wait_until_ready(*number))?;

        if missing.contains(&bootstrap::HISTORY_NODE) {
            // The sample history needs the IDs of the objects.
            self.create_objects()?;
        }

        missing.iter().try_for_each(|number| self.add_node(*number))?;
        self.create_objects()?;
        self.start_gateway()?;

        let is_stuck = self.wait_for_stuck_order()?;
        self.print_instructions(is_stuck)?;

        while !self.is_shutting_down() {
            self.report_exited_nodes();
            std::thread::sleep(POLL_INTERVAL);
        }

        Ok(())
    }

    /// Waits until Globex has its alert, which the console would otherwise lack at first. Returns whether it has one.
    fn wait_for_stuck_order(&self) -> Result<bool, DemoError> {
        let deadline = Instant::now() + READY_TIMEOUT;

        while self.dir.join(STUCK_ORDER).exists() && Instant::now() < deadline {
            self.check_interrupted()?;
            let Ok(partner) = self.run_client(1, &["partner", "show", "globex"], None) else {
                break;
            };
            if !PartnerStatus::deserialize(&partner[field!(Object, status)])?
                .alerts
                .is_empty()
            {
                return Ok(true);
            }
            std::thread::sleep(5 * POLL_INTERVAL);
        }

        self.check_interrupted()?;
        Ok(false)
    }

    /// Writes the files that the instructions refer to, then prints the instructions.
    fn print_instructions(&self, has_stuck_order: bool) -> Result<(), DemoError> {
        let password = std::fs::read_to_string(self.dir.join(bootstrap::PASSWORD_FILE)).unwrap_or_default();
        let link = self.run_client(1, &["console"], None)?;
        let gateway = self.address(GATEWAY, 0).ip();
        let has_own_ports = self.layout == Layout::OwnPorts;

        let mut variables = variables([
            ("dir", Some(shell_quote(&self.dir.to_string_lossy()))),
            ("admin", Some(self.address(1, ADMIN_PORT).port().to_string())),
            ("password", Some(password.trim().to_owned())),
            (
                "build-note",
                (env!("ARGOSY_PROFILE") == "debug").then(|| BUILD_NOTE.to_owned()),
            ),
            ("stuck-order", has_stuck_order.then(String::new)),
            ("own-ports", has_own_ports.then(String::new)),
            ("own-addresses", (!has_own_ports).then(String::new)),
            ("gateway", self.pid(GATEWAY).map(|_| gateway.to_string())),
            ("node-3-pid", self.pid(3).map(|pid| pid.to_string())),
            ("console", link["url"].as_str().map(str::to_owned)),
        ]);
        variables.extend(self.service_variables()?);

        for (name, template) in CLIENT_FILES {
            self.write_private_file(name, &render(template, &variables))?;
        }

        let certificates = self.objects(1, Kind::Certificate)?;
        if let Some(object) = certificates.iter().find(|object| object.name.as_str() == "demo")
            && let Some(chain) = &Shown::<Certificate>::deserialize(&object.spec)?.computed.chain
        {
            self.write_private_file("cert.pem", chain)?;
        }

        let link = self.dir.join("argosy");
        if link.is_symlink() {
            let _ = std::fs::remove_file(&link);
        }
        if !link.exists() {
            std::os::unix::fs::symlink(&self.program, &link)
                .map_err(|error| DemoError::Io(format!("failed to create {}", link.display()), error))?;
        }

        write!(std::io::stdout(), "\n{}", render(INSTRUCTIONS, &variables))
            .map_err(|error| DemoError::Io("standard output".to_owned(), error))
    }

    /// Returns the port of each service on node 1, and as `SERVICE-N` its address on each node and on the gateway.
    fn service_variables(&self) -> Result<Variables, DemoError> {
        let mut variables = Variables::new();

        // The services of an existing cluster may have been changed, disabled or deleted.
        for object in self.objects(1, Kind::Service)? {
            let service = Shown::<Service>::deserialize(&object.spec)?;
            let name = object.name.as_str();
            if !service.enabled || PORTS.iter().all(|(known, _)| *known != name) {
                continue;
            }
            variables.insert(name.to_owned(), service.port.to_string());

            for number in NODES {
                let overridden = service.nodes.get(&node_name(number)).and_then(|node| node.port);
                let port = overridden.unwrap_or(service.port);
                let address = SocketAddr::new(self.address(number, 0).ip(), port);
                variables.insert(format!("{name}-{number}"), address.to_string());
                variables.insert(format!("{name}-{number}-host"), address.ip().to_string());
                variables.insert(format!("{name}-{number}-port"), port.to_string());
            }

            if self.pid(GATEWAY).is_some() {
                let port = service.public_port.unwrap_or(service.port);
                let address = SocketAddr::new(self.address(GATEWAY, 0).ip(), port);
                variables.insert(format!("{name}-gateway"), address.to_string());
            }
        }

        Ok(variables)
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
        self.dir.join(node_name(number))
    }

    fn node_exists(&self, number: u8) -> bool {
        init::is_node(&self.data_dir(number))
    }

    /// Returns a node's address for a default port, with the port offset applied.
    fn address(&self, number: u8, port: u16) -> SocketAddr {
        self.layout.address(number, port.saturating_add(self.port_offset))
    }

    fn write_private_file(&self, name: &str, content: &str) -> Result<(), DemoError> {
        Ok(sys::write_file(&self.dir.join(name), content.as_bytes(), 0o600)?)
    }

    /// Builds an `argosy` command for a node. It runs in its own process group, so Ctrl-C reaches only the demo, which
    /// finishes its current step and stops the nodes.
    fn command(&self, number: u8, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.args(arguments).arg("--data").arg(self.data_dir(number));
        // Settings meant for a real node, such as ARGOSY_SERVICE_ADDRESS, must not move the demo off the loopback.
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("ARGOSY_") {
                command.env_remove(name);
            }
        }
        std::os::unix::process::CommandExt::process_group(&mut command, 0);
        command
    }

    /// Returns the objects of a kind.
    fn objects(&self, number: u8, kind: Kind) -> Result<Vec<Object>, DemoError> {
        let arguments = Vec::from_iter(kind.command().split(' ').chain(["list"]));
        let mut objects = self.run_client(number, &arguments, None)?;
        // `list` adds a status of its own, which is not that of an API object.
        for object in objects.as_array_mut().into_iter().flatten() {
            object[field!(Object, status)] = Value::Null;
        }
        Ok(Vec::deserialize(&objects)?)
    }

    /// Runs an `argosy` command for a node and returns its JSON output.
    fn run_client(&self, number: u8, arguments: &[&str], input: Option<&str>) -> Result<Value, DemoError> {
        let description = format!("argosy {}", arguments.join(" "));
        let mut command = self.command(number, arguments);
        command.args(["--output", "json"]);
        let output = run_to_completion(command, input).map_err(|error| DemoError::Io(description.clone(), error))?;
        match serde_json::from_slice(&output.stdout) {
            // `status` also fails when it reports a degraded cluster, which is normal while the nodes start.
            Ok(value) if output.status.success() || arguments == ["status"] => Ok(value),
            _ => Err(DemoError::Command {
                command: description,
                stderr: String::from_utf8_lossy(&output.stderr).trim_end().to_owned(),
            }),
        }
    }
}

fn run_to_completion(mut command: Command, input: Option<&str>) -> std::io::Result<Output> {
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn()?;
    if let Some(mut stdin) = child.stdin.take()
        && let Some(input) = input
    {
        writeln!(stdin, "{input}")?;
    }
    child.wait_with_output()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn temp_dir_name_is_random() {
        assert_ne!(random_temp_dir().unwrap(), random_temp_dir().unwrap());
    }

    #[test]
    fn render_omits_lines_without_a_value() {
        let variables = variables([
            ("a", Some("1".to_owned())),
            ("b", Some("{{a}}".to_owned())),
            ("missing", None),
        ]);
        let rendered = render("{{a}} and {{b}}\n{{a}} and {{missing}}\nplain\n", &variables);
        assert_eq!(rendered, "1 and {{a}}\nplain\n");
    }

    #[test]
    fn directory_is_quoted_only_if_necessary() {
        assert_eq!(shell_quote("/tmp/argosy-demo"), "/tmp/argosy-demo");
        assert_eq!(shell_quote("/bob's demo"), r"'/bob'\''s demo'");
    }
}
