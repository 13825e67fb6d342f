//! The network of a run: network namespaces if available (they require root), otherwise loopback addresses behind
//! proxies. Faults affect only the links between nodes; clients can always reach every node.

use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Command, Stdio};
use std::time::Duration;

use argosy_cluster::harness_error;
use argosy_cluster::sim::HarnessError;

use super::netns::Namespaces;
use super::proxy::Loopback;
use crate::limits::PEER_PORT;

/// Fault on one direction of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkFault {
    /// Blocks all traffic.
    Cut,
    /// Drops this percentage of packets.
    Loss(u64),
    /// Limits the bandwidth to this many bytes per second.
    Throttle(u64),
    /// Delays all traffic by this many milliseconds.
    Delay(u64),
}

/// Network of a run, torn down when dropped.
pub enum Network {
    /// One namespace and one address per node.
    Namespaces(Namespaces),
    /// Loopback addresses, with a proxy in front of each node.
    Loopback(Loopback),
}

/// Runs a command to completion and returns its stdout.
///
/// # Errors
/// Returns its exit status and stderr if it fails.
pub fn run_command(args: &[&str]) -> Result<String, HarnessError> {
    let (program, arguments) = args.split_first().ok_or("no command")?;
    let output = Command::new(program)
        .args(arguments)
        .stdin(Stdio::null())
        .output()
        .map_err(|error| harness_error!("{program}: {error}"))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    let stderr = String::from_utf8_lossy(&output.stderr);
    Err(harness_error!(
        "`{}`: {}: {}",
        args.join(" "),
        output.status,
        stderr.trim()
    ))
}

/// Builds a command that the kernel kills when the harness dies, and that runs in its own session. Without that, a
/// background process that touches the terminal would be stopped together with its process group.
pub fn isolated_command(args: &[&str]) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "--", "setsid"]).args(args);
    command
}

impl Default for Network {
    fn default() -> Self {
        Self::Loopback(Loopback::default())
    }
}

impl Network {
    /// Creates the network, using namespaces if they are available and `loopback` is `false`. `round_trip` applies
    /// only with `loopback`.
    ///
    /// # Errors
    /// Currently never fails: without namespaces it falls back to loopback addresses.
    pub fn new(loopback: bool, round_trip: Duration) -> Result<Self, HarnessError> {
        if loopback {
            return Ok(Self::Loopback(Loopback::with_latency(round_trip / 2)));
        }
        match Namespaces::new() {
            Ok(namespaces) => Ok(Self::Namespaces(namespaces)),
            Err(error) => {
                println!("  network namespaces are unavailable ({error}); using loopback addresses behind proxies");
                Ok(Self::default())
            }
        }
    }

    /// Returns the address of the services and admin API of node `index` (zero-based).
    pub fn address(&self, index: usize) -> Ipv4Addr {
        match self {
            Self::Namespaces(namespaces) => namespaces.address(index),
            Self::Loopback(loopback) => loopback.address(index),
        }
    }

    /// Returns the address at which every node reaches the harness.
    pub fn host_address(&self) -> Ipv4Addr {
        match self {
            Self::Namespaces(namespaces) => namespaces.host_address(),
            Self::Loopback(_) => Ipv4Addr::LOCALHOST,
        }
    }

    /// Returns the address at which other nodes reach node `index`.
    pub fn peer_address(&self, index: usize) -> SocketAddr {
        match self {
            Self::Namespaces(namespaces) => (namespaces.address(index), PEER_PORT).into(),
            Self::Loopback(loopback) => loopback.proxy_address(index),
        }
    }

    /// Sets up networking for another node.
    ///
    /// # Errors
    /// Fails if the namespace cannot be created.
    pub fn add_node(&mut self, index: usize) -> Result<(), HarnessError> {
        match self {
            Self::Namespaces(namespaces) => namespaces.add_node(index),
            Self::Loopback(_) => Ok(()),
        }
    }

    /// Returns a command prefix that runs a program in the network environment of node `index`.
    pub fn node_command(&self, index: usize) -> Command {
        match self {
            Self::Namespaces(namespaces) => {
                let mut command = Command::new("ip");
                command.args(["netns", "exec", &namespaces.namespace(index)]);
                command.args(["setpriv", "--pdeathsig", "KILL", "--", "setsid"]);
                command
            }
            Self::Loopback(loopback) => {
                let mut command = isolated_command(&["env"]);
                command.arg(format!("ARGOSY_PEER_LISTEN={}", loopback.listen_address(index)));
                command
            }
        }
    }

    /// Registers `pid` as the process of node `index`.
    ///
    /// # Errors
    /// Fails if the node's proxy cannot be started.
    pub fn register_process(&self, index: usize, pid: u32) -> Result<(), HarnessError> {
        match self {
            Self::Namespaces(_) => Ok(()),
            Self::Loopback(loopback) => loopback.register_process(index, pid),
        }
    }

    /// Applies a fault to the traffic from node `from` to node `to`.
    ///
    /// # Errors
    /// Fails if the packet filter cannot apply the fault.
    pub fn set_link_fault(&self, from: usize, to: usize, fault: LinkFault) -> Result<(), HarnessError> {
        match self {
            Self::Namespaces(namespaces) => namespaces.set_link_fault(from, to, fault),
            Self::Loopback(loopback) => {
                loopback.set_link_fault(from, to, fault);
                Ok(())
            }
        }
    }

    /// Restores all links and returns the number of packets or chunks that hit a fault since the last call.
    ///
    /// # Errors
    /// Fails if the packet filter rules cannot be read or flushed.
    pub fn heal(&self) -> Result<u64, HarnessError> {
        match self {
            Self::Namespaces(namespaces) => namespaces.heal(),
            Self::Loopback(loopback) => Ok(loopback.heal()),
        }
    }
}
