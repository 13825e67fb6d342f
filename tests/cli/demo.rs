//! The first command of the README: three nodes on one machine, kept and found again.

use std::net::{SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::json;

use crate::support::cluster::argosy;
use crate::support::process::{self, Process};
use crate::support::{client, eventually, folder, limits};

/// Making three nodes takes this long at most, in a debug build beside other tests.
const MADE: Duration = Duration::from_secs(120);

/// Ports that nobody has at this moment.
fn ports() -> [u16; 3] {
    let taken = [0; 3].map(|_| TcpListener::bind("127.0.0.1:0").unwrap());
    taken.map(|listener| listener.local_addr().unwrap().port())
}

fn demo(dir: &Path, ports: [u16; 3]) -> Command {
    let mut command = demo_that_is_not_kept(ports);
    command.arg("--dir").arg(dir);
    command
}

/// On ports of its own: the usual ones may be those of somebody's demo.
fn demo_that_is_not_kept(ports: [u16; 3]) -> Command {
    let mut command = argosy();
    command.arg("demo");
    for (option, port) in ["--sftp-port", "--admin-port", "--peer-port"].iter().zip(ports) {
        command.arg(option).arg(port.to_string());
    }
    command
}

fn sftp(dir: &Path, node: u8, port: u16, batch: &str) -> process::Done {
    let mut command = process::command("sftp");
    command
        .args(["-b", "-", "-P", &port.to_string(), "-i"])
        .arg(dir.join("demo-key"));
    command.args(["-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null"]);
    command.arg(format!("demo@127.0.0.{node}"));
    process::run(command, batch.as_bytes())
}

/// Starts the demo and waits until it has said all that it says.
fn start(demo: Command, log: &Path) -> Process {
    let mut running = Process::start("demo", demo, log);
    eventually("the demo is up", MADE, || {
        let said = std::fs::read_to_string(log).unwrap_or_default();
        assert!(running.ended().is_none(), "the demo ended: {said}");
        if said.contains("Ctrl-C stops the demo.") {
            Ok(())
        } else {
            Err(said)
        }
    });
    running
}

/// Waits until no node of a demo that was told to end listens any more; what it was about to make is made first.
#[track_caller]
fn none_is_left(ports: [u16; 3]) {
    eventually("the nodes of the demo have ended", MADE, || {
        for node in 1..=3_u8 {
            for port in ports {
                let address = SocketAddr::from(([127, 0, 0, node], port));
                TcpListener::bind(address).map_err(|error| format!("{address}: {error}"))?;
            }
        }
        Ok(())
    });
}

/// `cargo run` refuses to choose between programs, also where one of them is never built.
#[test]
fn cargo_run_knows_which_program_is_meant() {
    let mut command = Command::new(env!("CARGO"));
    command.args(["metadata", "--no-deps", "--format-version=1", "--manifest-path"]);
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml"));
    let done = process::run(command, b"");
    let known: serde_json::Value = serde_json::from_str(&done.out).unwrap();
    let packages = known["packages"].as_array().unwrap();
    let ours = packages.iter().find(|package| package["name"] == "argosy").unwrap();
    assert_eq!(ours["default_run"], "argosy");
}

#[test]
fn the_demo_serves_on_three_addresses_and_a_second_start_finds_what_the_first_made() {
    let place = folder();
    let dir = place.path().join("demo");
    let ports = ports();
    let bytes = place.path().join("sent");
    std::fs::write(&bytes, b"kept over a restart").unwrap();

    let first = place.path().join("first.log");
    let mut running = start(demo(&dir, ports), &first);
    sftp(&dir, 2, ports[0], &format!("put {} kept\n", bytes.display())).ok();
    let said = std::fs::read_to_string(&first).unwrap();
    for line in ["sftp -P", "account create alice", "account disable alice", "kill -9"] {
        assert!(
            said.contains(line),
            "the demo does not say what to try with `{line}`:\n{said}"
        );
    }
    let [moved, ..] = self::ports();
    let mut command = argosy();
    command.args(["service", "set", "sftp", "--wait", "--port", &moved.to_string()]);
    command.arg("--data").arg(dir.join("node-2"));
    process::run(command, b"").ok();
    assert!(running.stop().success());
    let refused = sftp(&dir, 1, moved, "ls\n");
    assert!(!refused.status.success(), "a node of the demo has outlived it");

    let [sftp_port, admin, peer] = ports;
    let refused = process::run(demo(&dir, [sftp_port, peer, admin]), b"").refused();
    let told = format!("has port {admin}: leave out --admin-port");
    assert!(refused.err.contains(&told), "{}", refused.err);
    let mut again = argosy();
    again.arg("demo").arg("--dir").arg(&dir);
    let second = place.path().join("second.log");
    let mut running = start(again, &second);
    let said = std::fs::read_to_string(&second).unwrap();
    let served = format!("127.0.0.3:{moved}");
    assert!(said.contains("Found the cluster") && said.contains(&served), "{said}");
    let back = place.path().join("back");
    sftp(&dir, 3, moved, &format!("get kept {}\n", back.display())).ok();
    assert_eq!(std::fs::read(back).unwrap(), b"kept over a restart");
    assert!(running.stop().success());
    let refused = process::run(demo(&dir, ports), b"").refused();
    let told = format!("has port {moved}: leave out --sftp-port");
    assert!(refused.err.contains(&told), "{}", refused.err);
}

/// A line that a person copies to a terminal.
fn typed(line: &str) -> Command {
    let mut command = process::command("sh");
    command.args(["-c", line]);
    command
}

/// Does what a demo has said to try, as it stands there. `dir` is the demo's folder, `place` the person's.
fn try_as_printed(said: &str, dir: &Path, place: &Path, ports: [u16; 3]) {
    // As a shell joins them.
    let joined = said.replace("\\\n", "");
    let commands: Vec<_> = joined.lines().filter_map(|line| line.strip_prefix("       ")).collect();
    let [move_files, create, use_it, disable, kill, status, serve] = commands[..] else {
        panic!("these are other steps than the test knows: {commands:#?}");
    };
    let (sent, back) = (place.join("sent"), place.join("back"));
    std::fs::write(&sent, b"as printed").unwrap();
    let put = format!("put {} sent", sent.display());
    let get = format!("get sent {}\n", back.display());
    let arrived = |account: &str| {
        let found = std::fs::read(dir.join("files").join(account).join("sent")).unwrap_or_default();
        let arrived = found == b"as printed";
        arrived.then_some(()).ok_or_else(|| format!("{} bytes", found.len()))
    };
    let done = process::run(typed(move_files), format!("{put}\n").as_bytes()).ok();
    assert_eq!(arrived("demo"), Ok(()), "{}", done.said());

    process::run(typed(create), b"").ok();
    let password = create.split('\'').nth(1).unwrap();
    let steps = json!([["assword: ", password], ["sftp> ", put], ["closed", null]]);
    let words = ["sh", "-c", use_it];
    let arguments = json!({"command": words, "steps": steps, "seconds": limits::CLIENT.as_secs()}).to_string();
    let screen = place.join("screen");
    let mut session = Process::start("sftp", client::python("terminal.py", &arguments), &screen);
    eventually("alice's file has arrived", limits::LINE, || {
        arrived("alice").map_err(|why| format!("{why}; {}", std::fs::read_to_string(&screen).unwrap_or_default()))
    });
    assert!(session.ended().is_none(), "the session ended by itself");
    process::run(typed(disable), b"").ok();
    let ended = session.wait(limits::LINE);
    assert!(ended.success(), "{}", std::fs::read_to_string(&screen).unwrap());

    process::run(typed(kill), b"").ok();
    let done = process::run(typed(move_files), get.as_bytes()).ok();
    let found = std::fs::read(&back).unwrap_or_default();
    assert_eq!(found, b"as printed", "{}", done.said());
    process::run(typed(status), b"").ok();
    // `exec`: signals are for the node, not for a shell before it.
    let mut third = Process::start("node-3", typed(&format!("exec {serve}")), &place.join("node-3.log"));
    eventually("node-3 serves again", MADE, || {
        let done = sftp(dir, 3, ports[0], &get);
        if done.status.success() {
            Ok(())
        } else {
            Err(done.said())
        }
    });
    assert!(third.interrupt().success());
}

#[test]
fn what_the_demo_says_to_try_works_as_printed_and_ctrl_c_leaves_nothing_of_it() {
    let place = folder();
    let (log, ports) = (place.path().join("demo.log"), ports());
    let mut running = start(demo_that_is_not_kept(ports), &log);
    let said = std::fs::read_to_string(&log).unwrap();
    let made = said
        .lines()
        .find_map(|line| line.strip_prefix("Making a cluster of 3 nodes in "));
    let dir = PathBuf::from(made.unwrap().trim_end_matches(" ..."));
    // Where a step fails, it is ended all the same: killed, it would leave its nodes.
    let tried = std::panic::catch_unwind(|| try_as_printed(&said, &dir, place.path(), ports));
    let ended = running.interrupt();
    if let Err(failure) = tried {
        std::panic::resume_unwind(failure);
    }
    assert!(ended.success());
    assert!(!dir.exists(), "{} is left", dir.display());
    none_is_left(ports);
}

#[test]
#[ignore = "full: starts the demo repeatedly"]
fn a_demo_that_was_killed_while_it_was_made_goes_on_at_its_next_start() {
    let place = folder();
    let dir = place.path().join("demo");
    let ports = ports();
    // While `init` was at work.
    std::fs::create_dir_all(dir.join("node-1/cluster")).unwrap();
    std::fs::write(dir.join("node-1/cluster/node.key.new"), b"half").unwrap();
    let mut running = start(demo(&dir, ports), &place.path().join("first.log"));
    assert!(running.stop().success());

    // While node 3 joined, and before a token and a password were written down that the cluster knew already.
    let (third, half) = (dir.join("node-3"), place.path().join("half"));
    std::fs::rename(third.join("cluster"), &half).unwrap();
    std::fs::remove_dir_all(&third).unwrap();
    std::fs::create_dir(&third).unwrap();
    std::fs::rename(&half, third.join("cluster")).unwrap();
    std::fs::remove_file(dir.join("admin-token")).unwrap();
    std::fs::remove_file(dir.join("demo-password")).unwrap();
    let second = place.path().join("second.log");
    let mut running = start(demo(&dir, ports), &second);
    let said = std::fs::read_to_string(&second).unwrap();
    assert!(said.contains("node-3 has joined"), "{said}");
    assert!(dir.join("demo-password").exists());
    sftp(&dir, 3, ports[0], "ls\n").ok();
    let server = format!("https://127.0.0.1:{}", ports[1]);
    let mut command = argosy();
    command.args(["account", "list", "--server", &server, "--token-file"]);
    command.arg(dir.join("admin-token")).arg("--ca");
    command.arg(dir.join("node-1/cluster/ca.crt"));
    process::run(command, b"").ok();
    assert!(running.stop().success());
}

#[test]
fn a_demo_that_is_told_to_end_while_it_is_made_leaves_no_node_behind() {
    let place = folder();
    let (log, ports) = (place.path().join("demo.log"), ports());
    let mut running = Process::start("demo", demo(&place.path().join("demo"), ports), &log);
    eventually("a second node has joined", MADE, || {
        let said = std::fs::read_to_string(&log).unwrap_or_default();
        let joined = said.contains("node-2 has joined");
        joined.then_some(()).ok_or(said)
    });
    assert!(running.stop().success());
    none_is_left(ports);
}

#[test]
fn a_demo_whose_terminal_is_closed_leaves_no_node_behind() {
    let place = folder();
    let ports = ports();
    let command = demo(&place.path().join("demo"), ports);
    // Without what comes before `--`: that would kill it together with its terminal.
    let words = command.get_args().skip_while(|word| *word != "--").skip(1);
    let words: Vec<_> = words.map(|word| word.to_str().unwrap()).collect();
    let steps = json!([["node-2 has joined", null]]);
    let arguments = json!({"command": words, "steps": steps, "seconds": MADE.as_secs()}).to_string();
    process::run(client::python("terminal.py", &arguments), b"").ok();
    none_is_left(ports);
}

#[test]
fn the_demo_says_which_port_is_taken_and_makes_nothing() {
    let place = folder();
    let ports = ports();
    let taken = TcpListener::bind(("127.0.0.2", ports[0])).unwrap();
    let dir = place.path().join("demo");
    let done = process::run(demo(&dir, ports), b"").refused();
    let said = done.said();
    assert!(said.contains(&format!("port {} on 127.0.0.2", ports[0])), "{said}");
    assert!(said.contains("--sftp-port"), "{said}");
    assert!(!dir.join("node-1").exists());
    drop(taken);
}
