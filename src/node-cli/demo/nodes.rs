//! Starts, monitors and stops the demo's node processes.

use std::path::Path;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use argosy_api::Operation;
use argosy_api::objects::Object;
use argosy_api::status::{GatewayState, GetStatus, NodeReport};
use argosy_cli::SOCKET_NAME;
use argosy_model::catalog::Kind;
use futures_util::future::join_all;
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use tokio::net::UnixStream;

use super::{Demo, DemoError, GATEWAY, NODES, PEER_PORT, POLL_INTERVAL, PORTS, node_name};

/// The log file in a node's data directory. It exists once the node has been started.
pub const LOG_FILE: &str = "log.txt";
/// How long to wait for a node to become ready.
pub const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to wait for a node to stop before killing it.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// A node that the demo started.
pub struct NodeProcess {
    number: u8,
    child: Child,
    /// Whether the process has exited and was reaped, after which its PID may be reused.
    exited: bool,
}

impl Demo {
    /// Starts a node without waiting for it.
    pub(super) fn start(&mut self, number: u8) -> Result<(), DemoError> {
        self.check_interrupted()?;
        let path = self.data_dir(number).join(LOG_FILE);
        let fail = |error: std::io::Error| DemoError::Io(path.display().to_string(), error);
        let log = std::fs::OpenOptions::new()
            .create(true)
            .append(true)
            .open(&path)
            .map_err(fail)?;
        let mut command = self.command(number, &Vec::from_iter(self.serve_command(number).split(' ')));
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        let child = command
            .spawn()
            .map_err(|error| DemoError::Io(format!("failed to start {}", node_name(number)), error))?;
        self.nodes.push(NodeProcess {
            number,
            child,
            exited: false,
        });
        Ok(())
    }

    fn serve_command(&self, number: u8) -> String {
        match number {
            GATEWAY => format!("gateway serve --listen {}", self.address(GATEWAY, PEER_PORT)),
            _ => "serve".to_owned(),
        }
    }

    /// Returns the PID of a node that the demo started.
    pub(super) fn pid(&self, number: u8) -> Option<u32> {
        let node = self.nodes.iter().find(|node| node.number == number)?;
        Some(node.child.id())
    }

    /// Waits until a node has opened the ports of the demo's services.
    pub(super) fn wait_until_ready(&mut self, number: u8) -> Result<(), DemoError> {
        let deadline = Instant::now() + READY_TIMEOUT;
        loop {
            self.check_interrupted()?;
            if let Some(node) = self.nodes.iter_mut().find(|node| node.number == number)
                && let Ok(Some(status)) = node.child.try_wait()
            {
                node.exited = true;
                let node = number;
                let log = self.log_tail(number);
                return Err(DemoError::NodeExited { node, status, log });
            }
            match self.check_ready(number) {
                Ok(()) => return Ok(()),
                Err(error) if Instant::now() > deadline => {
                    let node = number;
                    let reason = Box::new(error);
                    let log = self.log_tail(number);
                    return Err(DemoError::NotReady { node, reason, log });
                }
                Err(_) => std::thread::sleep(POLL_INTERVAL),
            }
        }
    }

    fn check_ready(&self, number: u8) -> Result<(), DemoError> {
        let asked = if number == GATEWAY { 1 } else { number };
        let services = self.objects(asked, Kind::Service)?;
        let status = GetStatus::decode_response(self.run_client(asked, &["status"], None)?.to_string().as_bytes())?;
        if number == GATEWAY {
            let own = status
                .gateways
                .iter()
                .find(|gateway| gateway.name.as_str() == node_name(GATEWAY));
            let failing =
                own.filter(|gateway| !matches!(gateway.state, GatewayState::Healthy | GatewayState::Disabled));
            return failing.map_or(Ok(()), |gateway| {
                Err(DemoError::ServiceFailed(gateway.problems.join("; ")))
            });
        }
        let node = status
            .nodes
            .into_iter()
            .find(|node| node.member.name == node_name(number));
        check_enforced(&services, node.and_then(|node| node.report))
    }

    fn log_tail(&self, number: u8) -> String {
        let text = std::fs::read_to_string(self.data_dir(number).join(LOG_FILE)).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(10)..].join("\n")
    }

    /// Prints a message for each node that has exited since the last call.
    pub(super) fn report_exited_nodes(&mut self) {
        for index in 0..self.nodes.len() {
            let node = &mut self.nodes[index];
            if !node.exited
                && let Ok(Some(status)) = node.child.try_wait()
            {
                node.exited = true;
                let number = node.number;
                let name = node_name(number);
                let command = self.serve_command(number);
                println!("{name} exited ({status}). To restart it, run: ./argosy {command} --data {name}");
            }
        }
    }

    /// Stops all nodes, including those that the user restarted.
    pub(super) fn stop_nodes(&mut self) {
        // If this demo started no node, any that are running belong to another demo in the same directory.
        if self.nodes.is_empty() {
            return;
        }

        for node in self.nodes.iter().filter(|node| !node.exited) {
            let _ = kill_process(Pid::from_child(&node.child), Signal::TERM);
        }

        let deadline = Instant::now() + STOP_TIMEOUT;
        for node in &mut self.nodes {
            while matches!(node.child.try_wait(), Ok(None)) && Instant::now() < deadline {
                std::thread::sleep(POLL_INTERVAL);
            }
            let _ = node.child.kill();
            let _ = node.child.wait();
        }

        let sockets = NODES.map(|number| self.data_dir(number).join(SOCKET_NAME));
        self.runtime
            .block_on(join_all(sockets.iter().map(|socket| terminate_listener(socket))));
    }
}

/// Stops the process that listens on a node's admin socket, if there is one.
async fn terminate_listener(socket: &Path) -> Option<()> {
    let pid = listener_pid(socket).await?;

    for signal in [Signal::TERM, Signal::KILL] {
        kill_process(pid, signal).ok()?;

        let deadline = Instant::now() + STOP_TIMEOUT;
        while Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
            test_kill_process(pid).ok()?;
        }
    }
    None
}

/// Returns the PID of the process that listens on `socket`, if it belongs to the current user.
async fn listener_pid(socket: &Path) -> Option<Pid> {
    let peer = UnixStream::connect(socket).await.ok()?.peer_cred().ok()?;
    if peer.uid() != rustix::process::geteuid().as_raw() {
        return None;
    }
    Pid::from_raw(peer.pid()?)
}

/// Checks that the node reports the demo's services as enforced. Connecting to a port would not prove this, because
/// another program may be listening on it.
fn check_enforced(services: &[Object], report: Option<NodeReport>) -> Result<(), DemoError> {
    let report = report.ok_or(DemoError::ServicePending)?;
    for (name, _) in PORTS {
        let subject = Some(format!("service/{name}"));
        if let Some(failure) = report.failures.iter().find(|failure| failure.subject == subject) {
            return Err(DemoError::ServiceFailed(failure.to_string()));
        }
        let service = services.iter().find(|service| service.name.as_str() == *name);
        if report.enforced < service.map_or(1, |service| service.revision) {
            return Err(DemoError::ServicePending);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn node_is_ready_once_service_is_enforced() {
        let service = |name, revision| json!({ "kind": "service", "name": name, "revision": revision, "spec": {} });
        let services: Vec<Object> = serde_json::from_value(json!([service("sftp", 3), service("https", 12)])).unwrap();
        let check = |mut status: serde_json::Value, expected: Result<(), &str>| {
            status["version"] = "1".into();
            for field in ["sessions", "lag", "clock_offset_seconds"] {
                status[field] = 0.into();
            }
            let report = serde_json::from_value(status.clone()).ok();
            match (check_enforced(&services, report), expected) {
                (Ok(()), Ok(())) => {}
                (Err(error), Err(fragment)) => assert!(error.to_string().contains(fragment), "{status}: {error}"),
                (found, _) => panic!("{status}: {found:?}"),
            }
        };
        check(json!({ "enforced": 12, "failures": [] }), Ok(()));
        check(
            json!({ "enforced": 12, "failures": [{ "subject": "service/other", "reason": "failed" }] }),
            Ok(()),
        );
        check(json!({ "enforced": 11, "failures": [] }), Err("not opened its ports"));
        check(json!({ "unreachable": "starting" }), Err("not opened its ports"));
        let bind_failure = json!({ "subject": "service/sftp", "reason": "failed to bind: address in use" });
        check(
            json!({ "enforced": 12, "failures": [bind_failure] }),
            Err("address in use"),
        );
    }
}
