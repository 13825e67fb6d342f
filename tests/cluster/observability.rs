//! What one sees of a node from outside: its metrics beside real traffic, its log as JSON, and who may ask by the local
//! socket.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use crate::auth::preauth::{metric, metric_in};
use crate::support::account::noise;
use crate::support::{Account, Cluster, Login, among_others, eventually, limits, process, shared};

#[test]
fn the_metrics_count_what_clients_really_did() {
    let _among = among_others();
    let cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    let check = |line: &str, expected: f64| {
        eventually(line, limits::LINE, || match metric(&cluster, 0, line) {
            found if found == expected => Ok(()),
            found => Err(format!("{found}, not {expected}")),
        });
    };
    let (sessions, by_key) = (
        "argosy_sessions{protocol=\"sftp\"}",
        "argosy_logins_total{method=\"publickey\",result=\"accepted\"}",
    );
    check(sessions, 0.0);
    check(by_key, 0.0);

    const UP: usize = 1_234_567;
    const DOWN: usize = 765_432;
    let up = account.plant_outside(&cluster, "up", &noise(1, UP));
    account.plant("down", &noise(2, DOWN));
    let login = Login::new(&cluster, &account, 0);
    let (wanted, here) = (format!("put {} /up", up.display()), "get /down /dev/null");
    login.sftp(&format!("{wanted}\n{here}\n{here}")).ok();
    login.sftp("get /missing /dev/null").refused();
    let wrong = json!({"tries": 1, "names": [account.name]});
    login.clone().by_password().python("failed_logins.py", wrong).ok();
    check(by_key, 2.0);
    check("argosy_logins_total{method=\"password\",result=\"refused\"}", 1.0);
    check("argosy_transferred_bytes_total{direction=\"in\"}", UP as f64);
    check("argosy_transferred_bytes_total{direction=\"out\"}", 2.0 * DOWN as f64);
    let operations = |name: &str| format!("argosy_operations_total{{operation=\"{name}\",outcome=\"success\"}}");
    check(&operations("file-uploaded"), 1.0);
    check(&operations("file-downloaded"), 2.0);
    check(sessions, 0.0);
    let transfers =
        |figure: &str, name: &str| format!("argosy_transfer_duration_seconds_{figure}{{operation=\"{name}\"}}");
    check(&transfers("count", "file-uploaded"), 1.0);
    check(&transfers("count", "file-downloaded"), 2.0);
    for line in [
        transfers("sum", "file-uploaded").as_str(),
        transfers("sum", "file-downloaded").as_str(),
        "argosy_storage_fsync_duration_seconds_count{storage=\"files\"}",
        "argosy_storage_fsync_duration_seconds_sum{storage=\"files\"}",
        "argosy_raft_log_fsyncs_total",
        "argosy_raft_log_fsync_seconds_total",
    ] {
        assert!(metric(&cluster, 0, line) > 0.0, "{line} tells of nothing");
    }

    let mut open = login.talk("idle.py", json!({}));
    open.expect("started");
    check(sessions, 1.0);
    drop(open);
    check(sessions, 0.0);

    let revision = account.tell(&cluster, 0).revision() as f64;
    assert!(metric(&cluster, 0, "argosy_enforced_revision") >= revision);
    check("argosy_raft_apply_lag_entries", 0.0);

    let status = cluster.api(0).get("/api/v1/status").ok().json();
    let (workers, text) = (
        status["workers"].as_array().unwrap(),
        cluster.api(0).get("/metrics").text(),
    );
    let names = |kind: &str| -> Vec<_> {
        let of_kind = workers.iter().filter(|worker| worker["kind"] == kind);
        of_kind.map(|worker| worker["name"].as_str().unwrap()).collect()
    };
    assert_eq!(names("essential"), ["service-reconciler", "session-reconciler"]);
    assert!(names("housekeeping").contains(&"reseal"), "{workers:?}");
    for worker in workers {
        let (name, state) = (&worker["name"], &worker["state"]);
        assert!(
            state == "running" && worker["restarts"] == 0 && worker["last_error"].is_null(),
            "{worker}"
        );
        for line in [
            format!("argosy_worker_up{{worker={name}}} 1\n"),
            format!("argosy_worker_restarts_total{{worker={name}}} 0\n"),
        ] {
            assert!(text.contains(&line), "{line} is not in {text}");
        }
    }
}

/// What a node's status tells of Raft, by the lines of its metrics.
fn raft_in_status(cluster: &Cluster, at: usize) -> [(&'static str, f64); 5] {
    let status = cluster.api(at).get("/api/v1/status").ok().json();
    let number = |value: &Value| value.as_u64().unwrap() as f64;
    let mut members = status["nodes"].as_array().unwrap().iter();
    let leader = members.find(|member| member["leader"] == true);
    let leads = status["leader"] == status["node"]["name"];
    // The blank keeps one name from being found as the beginning of another.
    [
        ("argosy_raft_term ", number(&status["term"])),
        ("argosy_raft_is_leader ", f64::from(u8::from(leads))),
        (
            "argosy_raft_leader_id ",
            leader.map_or(0.0, |member| number(&member["id"])),
        ),
        ("argosy_raft_committed_index ", number(&status["committed"])),
        ("argosy_raft_applied_index ", number(&status["applied"])),
    ]
}

#[test]
fn the_metrics_of_each_node_tell_the_same_of_raft_as_its_status() {
    let shared = shared();
    for (at, node) in shared.nodes.iter().enumerate() {
        // Other tests make changes meanwhile: the two are asked again until nothing came between them.
        eventually(&format!("{} tells the same both ways", node.name), limits::LINE, || {
            let expected = raft_in_status(&shared, at);
            let text = shared.api(at).get("/metrics").text();
            let found = expected.map(|(line, _)| (line, metric_in(&text, line)));
            let same = found == expected;
            same.then_some(()).ok_or_else(|| format!("{found:?}, not {expected:?}"))
        });
    }
}

#[test]
fn a_log_in_json_is_one_object_a_line() {
    let _among = among_others();
    let cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    let node = &cluster.nodes[0];
    node.stop();
    let text = node.said().len();
    node.start_with(|command| {
        command.env("ARGOSY_LOG_FORMAT", "json");
        command.env("ARGOSY_LOG_FILTER", "debug");
    });
    cluster.wait_ready(0);
    Login::new(&cluster, &account, 0).sftp("ls /").ok();
    node.stop();
    let said = node.said()[text..].to_owned();
    let lines: Vec<Value> = said
        .lines()
        .map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}")))
        .collect();
    assert!(
        lines
            .iter()
            .all(|line| line["timestamp"].is_string() && line["level"].is_string())
    );
    let serves = lines.iter().find(|line| line["message"] == "the node serves");
    assert_eq!(serves.unwrap()["node"], "n1");
}

/// Asks for the status by the socket in the folder that the process stands in, so that no folder above matters.
fn ask_by_socket(cluster: &Cluster, mut command: Command) -> process::Done {
    command
        .args([
            "curl",
            "-sS",
            "--fail",
            "--max-time",
            "10",
            "--unix-socket",
            "admin.sock",
        ])
        .arg("http://node/api/v1/status")
        .current_dir(&cluster.nodes[0].data);
    process::run_for(command, b"", Duration::from_secs(20))
}

#[test]
fn the_local_socket_answers_root_and_no_other_user() {
    let _among = among_others();
    let cluster = Cluster::start(1);
    let nobody = || {
        let mut command = process::command("setpriv");
        command.args(["--reuid", "65534", "--regid", "65534", "--clear-groups", "--"]);
        command
    };
    ask_by_socket(&cluster, process::command("env")).ok();
    ask_by_socket(&cluster, nobody()).refused();
    // Not by the folder's and the socket's permissions alone: who connects all the same is asked who it is.
    let data = &cluster.nodes[0].data;
    for (path, mode) in [(data.clone(), 0o711), (data.join("admin.sock"), 0o666)] {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
    }
    assert_eq!(ask_by_socket(&cluster, nobody()).refused().out, "");
    eventually("the refusal is logged", limits::LINE, || {
        let said = cluster.nodes[0].said();
        let told = said.contains("65534 is neither root");
        told.then_some(()).ok_or(said)
    });
    ask_by_socket(&cluster, process::command("env")).ok();
}
