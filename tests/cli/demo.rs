//! Tests of `argosy demo`, the first command in the README, which runs three nodes on one machine.

use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use serde_json::json;

use crate::support::cluster::argosy;
use crate::support::process::{self, Process};
use crate::support::{client, eventually, limits, temp_dir};

/// Time limit for creating three nodes in a debug build while other tests are running.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(120);

const SFTP_PORT: u16 = 2022;
const ADMIN_PORT: u16 = 8443;
/// All default ports of the demo.
const PORTS: [u16; 7] = [SFTP_PORT, 2121, 2990, 7400, 8080, ADMIN_PORT, 8444];

fn check_ports_free(offset: u16) -> Result<(), String> {
    for node in 1..=3_u8 {
        for port in PORTS {
            let address = SocketAddr::from(([127, 0, 0, node], port + offset));
            TcpListener::bind(address).map_err(|error| format!("{address}: {error}"))?;
        }
    }
    Ok(())
}

/// Returns a port offset that no other test uses. It avoids the default ports, which a real demo may be using.
fn free_offset() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    let base = 10_000 + (std::process::id() % 200) as u16 * 40;
    let mut offsets = std::iter::repeat_with(|| base + NEXT.fetch_add(2, Ordering::Relaxed));
    offsets.find(|offset| check_ports_free(*offset).is_ok()).unwrap()
}

fn demo_command(dir: &Path, offset: u16) -> Command {
    let mut command = temporary_demo_command(offset);
    command.arg("--dir").arg(dir);
    command
}

fn temporary_demo_command(offset: u16) -> Command {
    let mut command = argosy();
    command.args(["demo", "--port-offset", &offset.to_string()]);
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
        if output.contains("Press Ctrl-C to stop the demo.") {
            Ok(())
        } else {
            Err(output)
        }
    });
    demo
}

/// Waits until the ports of a stopped demo are free. The demo first finishes any setup step in progress.
#[track_caller]
fn wait_for_nodes_to_exit(offset: u16) {
    eventually("the demo's nodes have exited", STARTUP_TIMEOUT, || {
        check_ports_free(offset)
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
    let offset = free_offset();
    let upload = temp.path().join("sent");
    std::fs::write(&upload, b"survives a restart").unwrap();

    let first_log = temp.path().join("first.log");
    let mut demo = start(demo_command(&dir, offset), &first_log);
    let output = std::fs::read_to_string(&first_log).unwrap();
    assert!(
        output.contains("the stuck order") && output.lines().count() <= 20,
        "{output}"
    );
    let globex = run_on_first_node(&dir, "partner show globex").combined();
    assert!(globex.contains("No transfer takes Order.csv"), "{globex}");
    sftp(&dir, 2, SFTP_PORT + offset, &format!("put {} file\n", upload.display())).assert_ok();
    eventually("the sample history", limits::LINE, || {
        let mut list = argosy();
        list.args(["file", "list", "--partner", "acme", "--since", "2d", "--data"])
            .arg(dir.join("node-3"));
        let text = process::run(list, b"").combined();
        text.contains("delivered").then_some(()).ok_or(text)
    });
    // A second demo in the same directory fails, and must not stop the nodes of the first.
    process::run(demo_command(&dir, offset), b"").assert_failed();
    let new_port = SFTP_PORT + free_offset();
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

    let rejected = process::run(demo_command(&dir, offset + 1), b"").assert_failed();
    let expected = format!("uses port offset {offset}");
    assert!(rejected.stderr.contains(&expected), "{}", rejected.stderr);
    let mut restart = argosy();
    restart.arg("demo").arg("--dir").arg(&dir);
    let second_log = temp.path().join("second.log");
    let mut demo = start(restart, &second_log);
    let output = std::fs::read_to_string(&second_log).unwrap();
    assert!(output.contains("Starting the cluster"), "{output}");
    let commands = std::fs::read_to_string(dir.join("commands.txt")).unwrap();
    assert!(commands.contains(&format!("sftp://127.0.0.1:{new_port}")), "{commands}");
    let download = temp.path().join("back");
    sftp(&dir, 3, new_port, &format!("get file {}\n", download.display())).assert_ok();
    assert_eq!(std::fs::read(download).unwrap(), b"survives a restart");
    assert!(demo.stop().success());
}

/// Builds a command that runs `line` in a shell in `dir`, as if it were pasted into a terminal.
fn shell_command(dir: &Path, line: &str) -> Command {
    let mut command = process::command("sh");
    // With `exec`, signals reach the command instead of the shell. `kill` is a shell builtin.
    let prefix = if line.starts_with("kill ") { "" } else { "exec " };
    command.arg("-c").arg(format!("{prefix}{line}")).current_dir(dir);
    command
}

/// Runs the demo's printed `commands` verbatim in `dir`, and returns the node that the last one restarts.
fn run_printed_commands(commands: &[&str], dir: &Path, offset: u16) -> Process {
    let (serve, commands) = commands.split_last().unwrap();
    let mut session = None;
    let mut transcript = String::new();
    for line in commands {
        if line.starts_with("sftp ") {
            let steps = json!([["sftp> ", "put cert.pem by-sftp"], ["closed", null]]);
            let args = ["sh", "-c", line];
            let arguments = json!({"command": args, "steps": steps, "seconds": limits::CLIENT.as_secs()});
            let mut terminal = client::python_command("terminal.py", &arguments.to_string());
            terminal.current_dir(dir);
            session = Some(Process::start("sftp", terminal, &dir.join("screen")));
            eventually("the SFTP upload has finished", limits::LINE, || {
                std::fs::metadata(dir.join("files/demo/by-sftp")).map_err(|error| error.to_string())
            });
        } else if line.contains(" account disable ") {
            let mut session = session.take().unwrap();
            assert!(session.exit_status().is_none(), "the session ended too early");
            process::run(shell_command(dir, line), b"").assert_ok();
            assert!(session.wait(limits::LINE).success(), "the session was not closed");
        } else if line.starts_with("cat ") {
            eventually("the handler has written the upload", limits::LINE, || {
                let output = process::run(shell_command(dir, line), b"").combined();
                output.contains("/uploads/cert.pem").then_some(()).ok_or(output)
            });
        } else if line.contains(" file list --transfer ") {
            eventually("the transfer has delivered the upload", limits::LINE, || {
                let output = process::run(shell_command(dir, line), b"").combined();
                let is_delivered = |row: &str| row.contains(".pdf ") && row.contains(" delivered ");
                output.lines().any(is_delivered).then_some(()).ok_or(output)
            });
        } else if line.contains("argosy status ") {
            // The exit code depends on whether the cluster has noticed the killed node.
            let output = process::run(shell_command(dir, line), b"");
            assert!(matches!(output.status.code(), Some(0 | 7)), "{}", output.combined());
        } else {
            transcript += &process::run(shell_command(dir, line), b"").assert_ok().stdout;
        }
    }
    // The results of WebDAV and explicit FTPS, implicit FTPS, HTTP, and `history`.
    for expected in ["cert.pem", "sku,description", "Welcome to the Argosy demo", "REVISION"] {
        assert!(transcript.contains(expected), "`{expected}` is missing:\n{transcript}");
    }
    assert!(std::fs::read(dir.join("INV-1041.pdf")).unwrap().starts_with(b"%PDF"));

    let list = |node| sftp(dir, node, SFTP_PORT + offset, "ls by-sftp\n");
    list(1).assert_ok();
    list(3).assert_failed();
    let node_3 = Process::start("node-3", shell_command(dir, serve), &dir.join("restarted.log"));
    eventually("node-3 serves again", STARTUP_TIMEOUT, || {
        let result = list(3);
        result.status.success().then_some(()).ok_or_else(|| result.combined())
    });
    node_3
}

fn run_on_first_node(dir: &Path, arguments: &str) -> process::CommandOutput {
    process::run(shell_command(dir, &format!("./argosy {arguments} --data node-1")), b"")
}

fn wait_for_health(dir: &Path, partner: &str, health: &str) {
    eventually(&format!("{partner} is {health}"), STARTUP_TIMEOUT, || {
        let output = run_on_first_node(dir, &format!("partner show {partner} -o json"));
        let shown: serde_json::Value = serde_json::from_str(&output.stdout).unwrap_or_default();
        (shown["status"]["health"] == health)
            .then_some(())
            .ok_or_else(|| output.combined())
    });
}

/// Waits until the stuck file is the only open alert.
fn wait_for_the_stuck_file(dir: &Path) {
    eventually("the alert about the stuck file", STARTUP_TIMEOUT, || {
        let mut summaries = Vec::new();
        for partner in ["acme", "bank", "globex"] {
            let output = run_on_first_node(dir, &format!("partner show {partner} -o json"));
            let shown: serde_json::Value = serde_json::from_str(&output.stdout).unwrap_or_default();
            let alerts = shown["status"]["alerts"].as_array().into_iter().flatten();
            let open = alerts.filter(|alert| alert["state"] == "open");
            summaries.extend(open.map(|alert| alert["explanation"]["summary"].clone()));
        }
        let is_only_alert = summaries == [json!("No transfer takes Order.csv of Globex Inc")];
        is_only_alert.then_some(()).ok_or_else(|| format!("{summaries:?}"))
    });
}

fn test_and_delete_partners(dir: &Path) {
    eventually("the bank has its encrypted file", STARTUP_TIMEOUT, || {
        std::fs::metadata(dir.join("files/bank-server/in/PAY-0311.csv.pgp")).map_err(|error| error.to_string())
    });
    eventually("the renamed file is delivered", STARTUP_TIMEOUT, || {
        std::fs::metadata(dir.join("files/erp/globex/inbox/PO-7700.csv")).map_err(|error| error.to_string())
    });
    for partner in ["acme", "bank", "globex"] {
        wait_for_health(dir, partner, "healthy");
        run_on_first_node(dir, &format!("partner test {partner}")).assert_ok();
        run_on_first_node(dir, &format!("partner delete {partner} --yes")).assert_ok();
    }
}

#[test]
#[ignore = "full: takes 40 s"]
fn printed_commands_work_and_ctrl_c_cleans_up() {
    let temp = temp_dir();
    let log = temp.path().join("demo.log");
    let offset = free_offset();
    let mut demo = start(temporary_demo_command(offset), &log);
    let output = std::fs::read_to_string(&log).unwrap();
    // Stop the demo gracefully even if a step fails. Killing it would orphan its nodes.
    let outcome = std::panic::catch_unwind(|| {
        let file = output.split_whitespace().find(|word| word.ends_with("/commands.txt"));
        let text = std::fs::read_to_string(file.unwrap()).unwrap();
        let (_, instructions) = text.split_once("\n  cd ").unwrap();
        let dir = PathBuf::from(instructions.lines().next().unwrap());
        let commands: Vec<_> = instructions
            .lines()
            .filter_map(|line| line.strip_prefix("  "))
            .collect();
        wait_for_the_stuck_file(&dir);
        let node_3 = run_printed_commands(&commands, &dir, offset);
        test_and_delete_partners(&dir);
        (node_3, dir)
    });
    let exit_status = demo.interrupt();
    let (mut node_3, dir) = outcome.unwrap_or_else(|failure| std::panic::resume_unwind(failure));
    assert!(exit_status.success());
    let node_3_status = node_3.exit_status();
    assert!(
        node_3_status.is_some_and(|status| status.success()),
        "the restarted node was not stopped"
    );
    assert!(!dir.exists(), "{} was not removed", dir.display());
    wait_for_nodes_to_exit(offset);
}

#[test]
#[ignore = "full: starts the demo repeatedly"]
fn demo_recovers_from_kill_during_setup() {
    let temp = temp_dir();
    let dir = temp.path().join("demo");
    let offset = free_offset();
    // Simulate a kill during `init`.
    std::fs::create_dir_all(dir.join("node-1/cluster")).unwrap();
    std::fs::write(dir.join("node-1/cluster/node.key.new"), b"half").unwrap();
    let mut demo = start(demo_command(&dir, offset), &temp.path().join("first.log"));
    assert!(demo.stop().success());

    // Simulate a kill while node 3 was joining, and before the token and password that the cluster had already stored
    // were written to disk.
    let node_3_dir = dir.join("node-3");
    let saved_identity = temp.path().join("half");
    std::fs::rename(node_3_dir.join("cluster"), &saved_identity).unwrap();
    std::fs::remove_dir_all(&node_3_dir).unwrap();
    std::fs::create_dir(&node_3_dir).unwrap();
    std::fs::rename(&saved_identity, node_3_dir.join("cluster")).unwrap();
    std::fs::remove_file(dir.join("admin-token")).unwrap();
    std::fs::remove_file(dir.join("demo-password")).unwrap();
    let second_log = temp.path().join("second.log");
    let mut demo = start(demo_command(&dir, offset), &second_log);
    let output = std::fs::read_to_string(&second_log).unwrap();
    assert!(output.contains("node-3 has joined"), "{output}");
    assert!(dir.join("demo-password").exists());
    sftp(&dir, 3, SFTP_PORT + offset, "ls\n").assert_ok();
    let server = format!("https://127.0.0.1:{}", ADMIN_PORT + offset);
    let mut command = argosy();
    command.args(["account", "list", "--server", &server, "--token-file"]);
    command.arg(dir.join("admin-token")).arg("--ca");
    command.arg(dir.join("node-1/cluster/ca.crt"));
    process::run(command, b"").assert_ok();
    assert!(demo.stop().success());
}

#[test]
#[ignore = "full: starts the demo"]
fn stopping_demo_during_setup_leaves_no_nodes() {
    let temp = temp_dir();
    let log = temp.path().join("demo.log");
    let offset = free_offset();
    let mut demo = Process::start("demo", demo_command(&temp.path().join("demo"), offset), &log);
    eventually("the second node has joined", STARTUP_TIMEOUT, || {
        let output = std::fs::read_to_string(&log).unwrap_or_default();
        let joined = output.contains("node-2 has joined");
        joined.then_some(()).ok_or(output)
    });
    assert!(demo.stop().success());
    wait_for_nodes_to_exit(offset);
}

#[test]
#[ignore = "full: starts the demo"]
fn closing_terminal_leaves_no_nodes() {
    let temp = temp_dir();
    let offset = free_offset();
    let command = demo_command(&temp.path().join("demo"), offset);
    // Strip the wrapper before `--`, which would kill the demo together with its terminal.
    let args = command.get_args().skip_while(|arg| *arg != "--").skip(1);
    let args: Vec<_> = args.map(|arg| arg.to_str().unwrap()).collect();
    let steps = json!([["node-2 has joined", null]]);
    let arguments = json!({"command": args, "steps": steps, "seconds": STARTUP_TIMEOUT.as_secs()}).to_string();
    process::run(client::python_command("terminal.py", &arguments), b"").assert_ok();
    wait_for_nodes_to_exit(offset);
}

#[test]
fn demo_rejects_directory_that_others_can_write_to() {
    let temp = temp_dir();
    let shared = temp.path().join("shared");
    let foreign = temp.path().join("foreign");
    for dir in [&shared, &foreign] {
        std::fs::create_dir(dir).unwrap();
    }
    std::fs::set_permissions(&shared, std::fs::Permissions::from_mode(0o777)).unwrap();
    std::os::unix::fs::chown(&foreign, Some(65534), None).unwrap();
    for dir in [shared, foreign] {
        let output = process::run(demo_command(&dir, free_offset()), b"").assert_failed();
        assert!(output.stderr.contains("another user can write to"), "{}", output.stderr);
        assert_eq!(dir.read_dir().unwrap().count(), 0);
    }
}

#[test]
fn demo_reports_port_in_use_and_creates_nothing() {
    let temp = temp_dir();
    let offset = free_offset();
    let occupied = TcpListener::bind(("127.0.0.2", SFTP_PORT + offset)).unwrap();
    let dir = temp.path().join("demo");
    let result = process::run(demo_command(&dir, offset), b"").assert_failed();
    let output = result.combined();
    assert!(
        output.contains(&format!("127.0.0.2:{}", SFTP_PORT + offset)),
        "{output}"
    );
    assert!(output.contains("--port-offset"), "{output}");
    assert!(!dir.join("node-1").exists());
    drop(occupied);
}
