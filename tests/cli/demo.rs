//! Tests of `argosy demo`, the first command in the README, which runs three nodes on one machine.

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::json;

use crate::support::cluster::argosy;
use crate::support::process::{self, Process};
use crate::support::{client, eventually, limits, temp_dir};

/// Time limit for creating three nodes in a debug build while other tests are running.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(120);

/// Returns three ports that are currently free.
fn free_ports() -> [u16; 3] {
    let listeners = [0; 3].map(|_| TcpListener::bind("127.0.0.1:0").unwrap());
    listeners.map(|listener| listener.local_addr().unwrap().port())
}

fn demo_command(dir: &Path, ports: [u16; 3]) -> Command {
    let mut command = temporary_demo_command(ports);
    command.arg("--dir").arg(dir);
    command
}

/// Builds the command for a demo in a temporary directory. It avoids the default ports, which a real demo may be using.
fn temporary_demo_command(ports: [u16; 3]) -> Command {
    let mut command = argosy();
    command.arg("demo");
    for (option, port) in ["--sftp-port", "--admin-port", "--peer-port"].iter().zip(ports) {
        command.arg(option).arg(port.to_string());
    }
    command
}

fn sftp(dir: &Path, node: u8, port: u16, batch: &str) -> process::CommandOutput {
    let mut command = process::command("sftp");
    command
        .args(["-b", "-", "-P", &port.to_string(), "-i"])
        .arg(dir.join("demo-key"));
    command.args(["-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null"]);
    command.arg(format!("demo@127.0.0.{node}"));
    process::run(command, batch.as_bytes())
}

/// Starts the demo and waits until it has printed all of its instructions.
fn start(demo: Command, log: &Path) -> Process {
    let mut demo = Process::start("demo", demo, log);
    eventually("the demo is ready", STARTUP_TIMEOUT, || {
        let output = std::fs::read_to_string(log).unwrap_or_default();
        assert!(demo.exit_status().is_none(), "the demo exited: {output}");
        if output.contains("Ctrl-C stops the demo.") {
            Ok(())
        } else {
            Err(output)
        }
    });
    demo
}

/// Waits until the ports of a stopped demo are free. The demo first finishes any setup step in progress.
#[track_caller]
fn wait_for_nodes_to_exit(ports: [u16; 3]) {
    eventually("the demo's nodes have exited", STARTUP_TIMEOUT, || {
        for node in 1..=3_u8 {
            for port in ports {
                let address = SocketAddr::from(([127, 0, 0, node], port));
                TcpListener::bind(address).map_err(|error| format!("{address}: {error}"))?;
            }
        }
        Ok(())
    });
}

/// `cargo run` needs `default-run` if a package has several binaries, even if only one of them is built.
#[test]
fn cargo_run_defaults_to_argosy() {
    let mut command = Command::new(env!("CARGO"));
    command.args(["metadata", "--no-deps", "--format-version=1", "--manifest-path"]);
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml"));
    let result = process::run(command, b"");
    let metadata: serde_json::Value = serde_json::from_str(&result.stdout).unwrap();
    let packages = metadata["packages"].as_array().unwrap();
    let argosy_package = packages.iter().find(|package| package["name"] == "argosy").unwrap();
    assert_eq!(argosy_package["default_run"], "argosy");
}

#[test]
fn demo_serves_three_nodes_and_survives_restart() {
    let temp = temp_dir();
    let dir = temp.path().join("demo");
    let ports = free_ports();
    let upload = temp.path().join("sent");
    std::fs::write(&upload, b"survives a restart").unwrap();

    let first_log = temp.path().join("first.log");
    let mut demo = start(demo_command(&dir, ports), &first_log);
    sftp(&dir, 2, ports[0], &format!("put {} file\n", upload.display())).assert_ok();
    let output = std::fs::read_to_string(&first_log).unwrap();
    for line in ["sftp -P", "account create alice", "account disable alice", "kill -9"] {
        assert!(
            output.contains(line),
            "the demo's instructions lack `{line}`:\n{output}"
        );
    }
    let [new_port, ..] = self::free_ports();
    let mut command = argosy();
    command.args(["service", "set", "sftp", "--wait", "--port", &new_port.to_string()]);
    command.arg("--data").arg(dir.join("node-2"));
    process::run(command, b"").assert_ok();
    assert!(demo.stop().success());
    let rejected = sftp(&dir, 1, new_port, "ls\n");
    assert!(
        !rejected.status.success(),
        "a node is still running after the demo stopped"
    );

    let [sftp_port, admin, peer] = ports;
    let rejected = process::run(demo_command(&dir, [sftp_port, peer, admin]), b"").assert_failed();
    let expected = format!("uses port {admin}; omit --admin-port");
    assert!(rejected.stderr.contains(&expected), "{}", rejected.stderr);
    let mut restart = argosy();
    restart.arg("demo").arg("--dir").arg(&dir);
    let second_log = temp.path().join("second.log");
    let mut demo = start(restart, &second_log);
    let output = std::fs::read_to_string(&second_log).unwrap();
    let address = format!("127.0.0.3:{new_port}");
    assert!(
        output.contains("Found the cluster") && output.contains(&address),
        "{output}"
    );
    let download = temp.path().join("back");
    sftp(&dir, 3, new_port, &format!("get file {}\n", download.display())).assert_ok();
    assert_eq!(std::fs::read(download).unwrap(), b"survives a restart");
    assert!(demo.stop().success());
    let rejected = process::run(demo_command(&dir, ports), b"").assert_failed();
    let expected = format!("uses port {new_port}; omit --sftp-port");
    assert!(rejected.stderr.contains(&expected), "{}", rejected.stderr);
}

/// Builds a command that runs `line` in a shell, as if it were pasted into a terminal.
fn shell_command(line: &str) -> Command {
    let mut command = process::command("sh");
    command.args(["-c", line]);
    command
}

/// Runs the commands in the demo's `output` verbatim. `dir` is the demo's directory, and `temp` holds the client's
/// files.
fn run_printed_commands(output: &str, dir: &Path, temp: &Path, ports: [u16; 3]) {
    // Join continuation lines as a shell does.
    let joined = output.replace("\\\n", "");
    let commands: Vec<_> = joined.lines().filter_map(|line| line.strip_prefix("       ")).collect();
    let [transfer, create, log_in, disable, kill, status, serve] = commands[..] else {
        panic!("the demo printed unexpected commands: {commands:#?}");
    };
    let (sent, download) = (temp.join("sent"), temp.join("back"));
    std::fs::write(&sent, b"as printed").unwrap();
    let put = format!("put {} sent", sent.display());
    let get = format!("get sent {}\n", download.display());
    let check_uploaded = |account: &str| {
        let found = std::fs::read(dir.join("files").join(account).join("sent")).unwrap_or_default();
        let matches = found == b"as printed";
        matches.then_some(()).ok_or_else(|| format!("{} bytes", found.len()))
    };
    let result = process::run(shell_command(transfer), format!("{put}\n").as_bytes()).assert_ok();
    assert_eq!(check_uploaded("demo"), Ok(()), "{}", result.combined());

    process::run(shell_command(create), b"").assert_ok();
    let password = create.split('\'').nth(1).unwrap();
    let steps = json!([["assword: ", password], ["sftp> ", put], ["closed", null]]);
    let args = ["sh", "-c", log_in];
    let arguments = json!({"command": args, "steps": steps, "seconds": limits::CLIENT.as_secs()}).to_string();
    let screen = temp.join("screen");
    let mut session = Process::start("sftp", client::python_command("terminal.py", &arguments), &screen);
    eventually("alice's file is uploaded", limits::LINE, || {
        check_uploaded("alice")
            .map_err(|reason| format!("{reason}; {}", std::fs::read_to_string(&screen).unwrap_or_default()))
    });
    assert!(
        session.exit_status().is_none(),
        "the session ended before the account was disabled"
    );
    process::run(shell_command(disable), b"").assert_ok();
    let exit_status = session.wait(limits::LINE);
    assert!(exit_status.success(), "{}", std::fs::read_to_string(&screen).unwrap());

    process::run(shell_command(kill), b"").assert_ok();
    let result = process::run(shell_command(transfer), get.as_bytes()).assert_ok();
    let found = std::fs::read(&download).unwrap_or_default();
    assert_eq!(found, b"as printed", "{}", result.combined());
    process::run(shell_command(status), b"").assert_ok();
    // Use `exec` so that signals reach the node instead of the shell.
    let mut node_3 = Process::start(
        "node-3",
        shell_command(&format!("exec {serve}")),
        &temp.join("node-3.log"),
    );
    eventually("node-3 serves again", STARTUP_TIMEOUT, || {
        let result = sftp(dir, 3, ports[0], &get);
        if result.status.success() {
            Ok(())
        } else {
            Err(result.combined())
        }
    });
    assert!(node_3.interrupt().success());
}

#[test]
fn printed_commands_work_and_ctrl_c_cleans_up() {
    let temp = temp_dir();
    let (log, ports) = (temp.path().join("demo.log"), free_ports());
    let mut demo = start(temporary_demo_command(ports), &log);
    let output = std::fs::read_to_string(&log).unwrap();
    let printed_dir = output
        .lines()
        .find_map(|line| line.strip_prefix("Creating a cluster of 3 nodes in "));
    let dir = PathBuf::from(printed_dir.unwrap().trim_end_matches(" ..."));
    // Stop the demo gracefully even if a step fails. Killing it would orphan its nodes.
    let outcome = std::panic::catch_unwind(|| run_printed_commands(&output, &dir, temp.path(), ports));
    let exit_status = demo.interrupt();
    if let Err(failure) = outcome {
        std::panic::resume_unwind(failure);
    }
    assert!(exit_status.success());
    assert!(!dir.exists(), "{} was not removed", dir.display());
    wait_for_nodes_to_exit(ports);
}

#[test]
#[ignore = "full: starts the demo repeatedly"]
fn demo_recovers_from_kill_during_setup() {
    let temp = temp_dir();
    let dir = temp.path().join("demo");
    let ports = free_ports();
    // Simulate a kill during `init`.
    std::fs::create_dir_all(dir.join("node-1/cluster")).unwrap();
    std::fs::write(dir.join("node-1/cluster/node.key.new"), b"half").unwrap();
    let mut demo = start(demo_command(&dir, ports), &temp.path().join("first.log"));
    assert!(demo.stop().success());

    // Simulate a kill while node 3 was joining, and before the token and password that the cluster had already stored
    // were written to disk.
    let (node_3_dir, saved_identity) = (dir.join("node-3"), temp.path().join("half"));
    std::fs::rename(node_3_dir.join("cluster"), &saved_identity).unwrap();
    std::fs::remove_dir_all(&node_3_dir).unwrap();
    std::fs::create_dir(&node_3_dir).unwrap();
    std::fs::rename(&saved_identity, node_3_dir.join("cluster")).unwrap();
    std::fs::remove_file(dir.join("admin-token")).unwrap();
    std::fs::remove_file(dir.join("demo-password")).unwrap();
    let second_log = temp.path().join("second.log");
    let mut demo = start(demo_command(&dir, ports), &second_log);
    let output = std::fs::read_to_string(&second_log).unwrap();
    assert!(output.contains("node-3 has joined"), "{output}");
    assert!(dir.join("demo-password").exists());
    sftp(&dir, 3, ports[0], "ls\n").assert_ok();
    let server = format!("https://127.0.0.1:{}", ports[1]);
    let mut command = argosy();
    command.args(["account", "list", "--server", &server, "--token-file"]);
    command.arg(dir.join("admin-token")).arg("--ca");
    command.arg(dir.join("node-1/cluster/ca.crt"));
    process::run(command, b"").assert_ok();
    assert!(demo.stop().success());
}

#[test]
fn stopping_demo_during_setup_leaves_no_nodes() {
    let temp = temp_dir();
    let (log, ports) = (temp.path().join("demo.log"), free_ports());
    let mut demo = Process::start("demo", demo_command(&temp.path().join("demo"), ports), &log);
    eventually("the second node has joined", STARTUP_TIMEOUT, || {
        let output = std::fs::read_to_string(&log).unwrap_or_default();
        let joined = output.contains("node-2 has joined");
        joined.then_some(()).ok_or(output)
    });
    assert!(demo.stop().success());
    wait_for_nodes_to_exit(ports);
}

#[test]
fn closing_terminal_leaves_no_nodes() {
    let temp = temp_dir();
    let ports = free_ports();
    let command = demo_command(&temp.path().join("demo"), ports);
    // Strip the wrapper before `--`, which would kill the demo together with its terminal.
    let args = command.get_args().skip_while(|arg| *arg != "--").skip(1);
    let args: Vec<_> = args.map(|arg| arg.to_str().unwrap()).collect();
    let steps = json!([["node-2 has joined", null]]);
    let arguments = json!({"command": args, "steps": steps, "seconds": STARTUP_TIMEOUT.as_secs()}).to_string();
    process::run(client::python_command("terminal.py", &arguments), b"").assert_ok();
    wait_for_nodes_to_exit(ports);
}

#[test]
fn demo_reports_port_in_use_and_creates_nothing() {
    let temp = temp_dir();
    let ports = free_ports();
    let occupied = TcpListener::bind(("127.0.0.2", ports[0])).unwrap();
    let dir = temp.path().join("demo");
    let result = process::run(demo_command(&dir, ports), b"").assert_failed();
    let output = result.combined();
    assert!(output.contains(&format!("port {} on 127.0.0.2", ports[0])), "{output}");
    assert!(output.contains("--sftp-port"), "{output}");
    assert!(!dir.join("node-1").exists());
    drop(occupied);
}
