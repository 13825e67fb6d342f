//! Files, SQLite and standard output, read back with other programs than those that wrote them.

use std::io::{BufRead, BufReader};

use serde_json::{Value, json};

use super::{HOSTILE_PATH, Workload, await_events, parse_json, read_lines};
use crate::support::cluster::{SFTP_PORT, argosy};
use crate::support::{Cluster, concurrent_guard, eventually, limits, process};

const READ_CSV: &str = "import csv, json, sys
print(json.dumps(list(csv.DictReader(open(sys.argv[1], newline=''), strict=True))))";
const READ_SQLITE: &str = "import json, sqlite3, sys
rows = sqlite3.connect('file:%s?mode=ro' % sys.argv[1], uri=True).execute('SELECT record FROM argosy_events')
print(json.dumps([json.loads(record) for record, in rows]))";

#[test]
#[ignore = "full: slow"]
fn events_reach_files_and_sqlite_while_nobody_reads_standard_output() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let node = &cluster.nodes[0];
    let output = cluster.path("output");
    node.stop();
    let mut command = argosy();
    command
        .arg("serve")
        .arg("--data")
        .arg(&node.data_dir)
        .env("ARGOSY_OUTPUT_DIR", &output);
    let (server, stdout) = process::Process::start_with_pipe("n1", command, &node.log_path);
    *node.process() = Some(server);
    cluster.wait_ready(0);
    eventually("the SFTP port is open", limits::START, || {
        std::net::TcpStream::connect(node.socket_addr(SFTP_PORT)).map_err(|error| error.to_string())
    });

    let mut workload = Workload::new(&cluster);
    // Together, these write more than a pipe holds.
    for number in 0..4 {
        workload.add_handler(&format!("stdout-{number}"), json!({"type": "file", "stdout": true}));
    }
    workload.add_handler("json", json!({"type": "file"}));
    workload.add_handler("csv", json!({"type": "file", "format": "csv"}));
    workload.add_handler("sqlite", json!({"type": "database", "driver": "sqlite"}));
    let expected = workload.run();

    let json = || {
        Ok(read_lines(&output.join("json/events.jsonl"))
            .iter()
            .map(|line| parse_json(line))
            .collect())
    };
    assert_eq!(await_events("the JSON file", &expected, json), expected);
    let python = |script: &str, file: &str| -> Result<Vec<Value>, String> {
        let mut command = process::command("python3");
        command.args(["-c", script]).arg(output.join(file));
        let output = process::run(command, b"");
        serde_json::from_str(&output.stdout).map_err(|_| output.stderr)
    };
    assert_eq!(
        await_events("SQLite", &expected, || python(READ_SQLITE, "sqlite/events.sqlite")),
        expected
    );
    let rows = await_events("the CSV file", &expected, || python(READ_CSV, "csv/events.csv"));
    assert!(
        rows.values()
            .any(|row| row["path"] == HOSTILE_PATH.replace('\n', "\u{fffd}")),
        "{rows:?}"
    );
    assert!(
        rows.values()
            .any(|row| row["account"].as_str().unwrap().starts_with("'=1+1,")),
        "{rows:?}"
    );

    node.stop();
    let first = parse_json(&BufReader::new(stdout).lines().next().unwrap().unwrap());
    assert_eq!(first, expected[first["id"].as_str().unwrap()]);
}
