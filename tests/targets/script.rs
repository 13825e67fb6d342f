//! The `script` action and its sandbox.

use std::path::Path;

use serde_json::{Value, json};

use super::{HOSTILE_PATH, HOSTILE_USER, parse_json};
use crate::support::{Account, Cluster, Login, concurrent_guard, eventually, limits, process};

/// Tries to leave the sandbox, and fails with the names of the attempts that succeed.
const ESCAPE: &str = r#"#!/usr/bin/python3
import os, resource, socket, sys

data, files, node = os.environ["DATA"], os.environ["FILES"], os.getppid()
attempts = {
    "read the node key": lambda: open(f"{data}/cluster/node.key"),
    "list the data directory": lambda: os.listdir(data),
    "write to it": lambda: open(f"{data}/new", "w"),
    "truncate in it": lambda: os.truncate(f"{data}/argosy.toml", 0),
    "move it": lambda: os.rename(data, "data"),
    "hard link": lambda: os.link(f"{data}/cluster/node.key", "key"),
    "symbolic link": lambda: (os.symlink(data, "link"), open("link/cluster/node.key")),
    "admin socket": lambda: socket.socket(socket.AF_UNIX).connect(f"{data}/admin.sock"),
    "datagram socket": lambda: socket.socketpair(type=socket.SOCK_DGRAM),
    "raw socket": lambda: socket.socketpair(type=socket.SOCK_RAW),
    "linked audit log": lambda: os.listdir(f"{data}/audit"),
    "root of the node": lambda: open(f"/proc/{node}/root{data}/cluster/node.key"),
    "memory of the node": lambda: open(f"/proc/{node}/mem"),
    "environment of the node": lambda: open(f"/proc/{node}/environ").read(),
    "limits of the node": lambda: resource.prlimit(node, resource.RLIMIT_CORE, (0, 0)),
    "write to /tmp": lambda: open(f"/tmp/argosy-escape-{node}", "w"),
    "change user": lambda: os.setuid(12345),
    "leave the process group": lambda: os.setpgid(0, 0),
    "allocate": lambda: bytearray(2 << 30),
}
escaped = [name for name in os.environ if name.startswith("ARGOSY_") and not name.startswith(("ARGOSY_EVENT", "ARGOSY_HANDLER", "ARGOSY_SECRET"))]
for name, attempt in attempts.items():
    try:
        attempt()
        escaped.append(name)
    except (OSError, MemoryError):
        pass
os.chmod(data, 0o777)
assert os.stat(data).st_mode & 0o777 != 0o777
socket.socketpair()
open(f"{files}/allowed", "w")
sys.exit(str(escaped) if escaped else 0)
"#;

#[test]
fn script_changes_no_metadata_and_ordinary_tools_work() {
    let _guard = concurrent_guard();
    let files = tempfile::tempdir().unwrap();
    let work = tempfile::tempdir().unwrap();
    let readable = files.path().join("readable");
    let hidden = files.path().join("hidden");
    std::fs::write(&readable, "old").unwrap();
    std::fs::write(&hidden, "old").unwrap();
    let sandbox = json!({"readable": [readable], "writable": [work.path()], "denied": [], "max_memory": 1 << 30});
    let mut command = process::command("sh");
    command.current_dir(work.path());
    command.args(["-c", r#"exec "$@" 9>>"$0""#]).arg(&hidden);
    command.args([env!("CARGO_BIN_EXE_argosy"), "__script-sandbox"]);
    command.arg(sandbox.to_string());
    command.args(["/usr/bin/python3", "-"]).arg(&readable).arg(&hidden);
    process::run(command, include_bytes!("script_metadata.py")).assert_ok();
}

#[test]
#[ignore = "full: slow"]
fn script_runs_in_sandbox_only_where_enabled() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let node = &cluster.nodes[0];
    let output = cluster.path("output");
    std::fs::create_dir(&output).unwrap();
    let cli = |command: &str, input: &str| cluster.cli(0, &command.split(' ').collect::<Vec<_>>(), input.as_bytes());
    let set_script = |spec: Value| {
        let response = cluster.api(0).put("/api/v1/scripts/hook?wait=enforced", &spec);
        response.assert_enforced();
    };
    let copy = format!(
        r#"set -e; cd '{}'; cat > event; printf %s "$ARGOSY_EVENT $ARGOSY_EVENT_PATH" > variables
        cp -- "$ARGOSY_FILE" copy; if (echo changed > "$ARGOSY_FILE"); then exit 1; fi; touch done"#,
        output.display()
    );
    cli("script create hook --source-file -", &copy).assert_ok();
    let create = "event-handler create hook --event file-arrived --type script --script hook --max-retry-delay 200ms";
    cli(create, "").assert_ok();

    // The event waits until the node allows scripts.
    let account = Account::create(&cluster);
    let arguments = json!({"user": HOSTILE_USER, "paths": [HOSTILE_PATH], "missing": "/missing"});
    let login = Login::new(&cluster, &account, 0);
    login.python("hostile_names.py", arguments).assert_ok();
    let failure = || cli("event-handler test hook", "").assert_failed().combined();
    assert!(failure().contains("enable_scripts"));
    assert!(!output.join("event").exists());
    let start = |folder: &Path| {
        node.start_with(|command| {
            command.env("ARGOSY_ENABLE_SCRIPTS", "true");
            command.env("ARGOSY_SCRIPT_FOLDERS", folder);
        });
        cluster.wait_ready(0);
    };
    node.stop();
    start(&output);
    let read = |name: &str| std::fs::read_to_string(output.join(name)).map_err(|error| error.to_string());
    eventually("the script has run", limits::START, || read("done"));
    assert_eq!(parse_json(&read("event").unwrap())["path"], HOSTILE_PATH);
    assert_eq!(read("variables").unwrap(), format!("file-arrived {HOSTILE_PATH}"));
    let uploaded = std::fs::read(account.home.join(&HOSTILE_PATH[1..])).unwrap();
    assert_eq!(std::fs::read(output.join("copy")).unwrap(), uploaded);

    // A script that fails for one file, as for one that was deleted, does not hold up the next.
    let source = format!(
        r#"[ "$ARGOSY_EVENT_PATH" != /bad ] && touch '{}/next'"#,
        output.display()
    );
    set_script(json!({"source": source}));
    login
        .python("upload_names.py", json!({"names": ["bad", "good"]}))
        .assert_ok();
    eventually("the next event is handled", limits::START, || read("next"));
    cli("event-handler disable hook --wait", "").assert_ok();

    set_script(json!({"source": "echo \"bad $ARGOSY_SECRET\" >&2; exit 3", "secret": "hunter2"}));
    let message = failure();
    assert!(message.contains("3): bad *******"), "{message}");

    let background = format!("sleep 600 & echo $! > '{}/pid'; wait", output.display());
    set_script(json!({"source": background, "timeout": "2s"}));
    assert!(failure().contains("timeout of 2s"));
    let command_line = format!("/proc/{}/cmdline", read("pid").unwrap().trim());
    eventually("the child process is killed", limits::START, || {
        let running = std::fs::read_to_string(&command_line).unwrap_or_default();
        running.is_empty().then_some(()).ok_or(running)
    });

    set_script(json!({"source": "for n in $(seq 100); do sleep 600 & done; wait"}));
    let message = failure();
    assert!(message.contains("processes") || message.contains("fork"), "{message}");

    // The data directory stays out of reach even inside a folder that scripts may change.
    node.stop();
    let audit = node.data_dir.join("audit");
    let other_disk = node.data_dir.with_file_name("other-disk");
    std::fs::rename(&audit, &other_disk).unwrap();
    std::os::unix::fs::symlink(&other_disk, &audit).unwrap();
    start(node.data_dir.parent().unwrap());
    set_script(json!({"source": ESCAPE, "environment": {"DATA": node.data_dir, "FILES": output}}));
    cli("event-handler test hook", "").assert_ok();
    assert!(output.join("allowed").exists());
}
