//! Metrics under real traffic, JSON logging, and access control on the local admin socket.

use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};

use crate::auth::preauth::{metric, parse_metric};
use crate::support::account::random_bytes;
use crate::support::{Account, Cluster, Login, concurrent_guard, eventually, limits, process, shared_cluster};

#[test]
#[ignore = "full: slow"]
fn metrics_match_client_activity() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    let check = |line: &str, expected: f64| {
        eventually(line, limits::LINE, || match metric(&cluster, 0, line) {
            found if found == expected => Ok(()),
            found => Err(format!("{found}, not {expected}")),
        });
    };
    let sessions = "argosy_sessions{protocol=\"sftp\",service=\"sftp\"}";
    let key_logins = "argosy_logins_total{method=\"publickey\",protocol=\"sftp\",result=\"accepted\",service=\"sftp\"}";
    check(sessions, 0.0);
    check(key_logins, 0.0);

    const UPLOAD_BYTES: usize = 1_234_567;
    const DOWNLOAD_BYTES: usize = 765_432;
    let upload = account.write_local_file(&cluster, "up", &random_bytes(1, UPLOAD_BYTES));
    account.write_file("down", &random_bytes(2, DOWNLOAD_BYTES));
    let login = Login::new(&cluster, &account, 0);
    let put = format!("put {} /up", upload.display());
    let get = "get /down /dev/null";
    login.sftp(&format!("{put}\n{get}\n{get}")).assert_ok();
    login.sftp("get /missing /dev/null").assert_failed();
    let arguments = json!({"tries": 1, "names": [account.name]});
    login
        .clone()
        .with_password()
        .python("failed_logins.py", arguments)
        .assert_ok();
    check(key_logins, 2.0);
    check(
        "argosy_logins_total{method=\"password\",protocol=\"sftp\",result=\"failed\",service=\"sftp\"}",
        1.0,
    );
    check(
        "argosy_traffic_bytes_total{direction=\"in\",protocol=\"sftp\",service=\"sftp\"}",
        UPLOAD_BYTES as f64,
    );
    check(
        "argosy_traffic_bytes_total{direction=\"out\",protocol=\"sftp\",service=\"sftp\"}",
        2.0 * DOWNLOAD_BYTES as f64,
    );
    login.sftp("rm /missing").assert_failed();
    let operations = |cause: &str, name: &str, outcome: &str| {
        let labels = format!("cause=\"{cause}\",operation=\"{name}\",outcome=\"{outcome}\"");
        format!("argosy_operations_total{{{labels},protocol=\"sftp\",service=\"sftp\"}}")
    };
    check(&operations("none", "file-arrived", "success"), 1.0);
    check(&operations("none", "file-downloaded", "success"), 2.0);
    check(&operations("not-found", "file-deleted", "error"), 1.0);
    std::fs::rename(cluster.path("files"), cluster.path("away")).unwrap();
    login.sftp("rm /missing").assert_failed();
    check(&operations("storage-error", "file-deleted", "error"), 1.0);
    std::fs::rename(cluster.path("away"), cluster.path("files")).unwrap();
    check(sessions, 0.0);
    let transfers =
        |suffix: &str, name: &str| format!("argosy_upload_download_duration_seconds_{suffix}{{operation=\"{name}\"}}");
    check(&transfers("count", "file-arrived"), 1.0);
    check(&transfers("count", "file-downloaded"), 2.0);
    for line in [
        transfers("sum", "file-arrived").as_str(),
        transfers("sum", "file-downloaded").as_str(),
        "argosy_storage_fsync_duration_seconds_count{storage=\"files\"}",
        "argosy_storage_fsync_duration_seconds_sum{storage=\"files\"}",
        "argosy_raft_log_fsyncs_total",
        "argosy_raft_log_fsync_seconds_total",
        "process_cpu_seconds_total",
        "process_max_fds",
        "process_open_fds",
        "process_resident_memory_bytes",
        "process_start_time_seconds",
        "process_threads",
        "process_virtual_memory_bytes",
    ] {
        assert!(metric(&cluster, 0, line) > 0.0, "{line} is zero");
    }

    let mut session = login.spawn_python("idle.py", json!({}));
    session.expect("started");
    check(sessions, 1.0);
    drop(session);
    check(sessions, 0.0);

    let revision = account.put(&cluster, 0).revision() as f64;
    assert!(metric(&cluster, 0, "argosy_enforced_revision") >= revision);
    check("argosy_raft_apply_lag_entries", 0.0);

    let status = cluster.api(0).get("/api/v1/status").assert_ok().json();
    let workers = status["workers"].as_array().unwrap();
    let text = cluster.api(0).get("/metrics").text();
    let names = |kind: &str| -> Vec<_> {
        let of_kind = workers.iter().filter(|worker| worker["kind"] == kind);
        of_kind.map(|worker| worker["name"].as_str().unwrap()).collect()
    };
    assert_eq!(names("essential"), ["service-reconciler", "session-reconciler"]);
    assert!(names("housekeeping").contains(&"reseal"), "{workers:?}");
    for worker in workers {
        let name = &worker["name"];
        let state = &worker["state"];
        assert!(
            state == "running" && worker["restarts"] == 0 && worker["last_error"].is_null(),
            "{worker}"
        );
        for line in [
            format!("argosy_worker_up{{worker={name}}} 1\n"),
            format!("argosy_worker_restarts_total{{worker={name}}} 0\n"),
        ] {
            assert!(text.contains(&line), "{line} is missing from {text}");
        }
    }
}

/// Returns the Raft values in a node's status, each paired with the name of its metric.
fn raft_metrics_from_status(cluster: &Cluster, index: usize) -> [(&'static str, f64); 5] {
    let status = cluster.api(index).get("/api/v1/status").assert_ok().json();
    let number = |value: &Value| value.as_u64().unwrap() as f64;
    let mut members = status["nodes"].as_array().unwrap().iter();
    let leader = members.find(|member| member["leader"] == true);
    let is_leader = status["leader"] == status["node"]["name"];
    // The trailing space prevents a name from matching as the prefix of another.
    [
        ("argosy_raft_term ", number(&status["term"])),
        ("argosy_raft_is_leader ", f64::from(u8::from(is_leader))),
        (
            "argosy_raft_leader_id ",
            leader.map_or(0.0, |member| number(&member["id"])),
        ),
        ("argosy_raft_committed_index ", number(&status["committed"])),
        ("argosy_raft_applied_index ", number(&status["applied"])),
    ]
}

#[test]
fn raft_metrics_match_status() {
    let shared = shared_cluster();
    for (index, node) in shared.nodes.iter().enumerate() {
        // Other tests make changes concurrently, so retry until no change falls between the two requests.
        eventually(
            &format!("the metrics and status of {} agree", node.name),
            limits::LINE,
            || {
                let expected = raft_metrics_from_status(&shared, index);
                let text = shared.api(index).get("/metrics").text();
                let found = expected.map(|(line, _)| (line, parse_metric(&text, line)));
                let same = found == expected;
                same.then_some(()).ok_or_else(|| format!("{found:?}, not {expected:?}"))
            },
        );
    }
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn json_log_has_one_object_per_line() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    let node = &cluster.nodes[0];
    node.stop();
    let log_offset = node.log_text().len();
    node.start_with(|command| {
        command.env("ARGOSY_LOG_FORMAT", "json");
        command.env("ARGOSY_LOG_FILTER", "debug");
    });
    cluster.wait_ready(0);
    Login::new(&cluster, &account, 0).sftp("ls /").assert_ok();
    node.stop();
    let output = node.log_text()[log_offset..].to_owned();
    let lines: Vec<Value> = output
        .lines()
        .map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}")))
        .collect();
    assert!(
        lines
            .iter()
            .all(|line| line["timestamp"].is_string() && line["level"].is_string())
    );
    let started = lines.iter().find(|line| line["message"] == "node started");
    assert_eq!(started.unwrap()["node"], "n1");
    // This line comes from the task that runs russh, not from the one that accepted the connection.
    let login = lines.iter().find(|line| line["message"] == "session started").unwrap();
    assert_eq!(login["span"]["service"], "sftp", "{login}");
    assert_eq!(login["span"]["session"].as_str().map(str::len), Some(32), "{login}");
}

/// Requests the status over the admin socket. Uses a relative path so that the permissions of parent directories do not
/// matter.
fn status_via_socket(cluster: &Cluster, mut command: Command) -> process::CommandOutput {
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
        .current_dir(&cluster.nodes[0].data_dir);
    process::run_with_timeout(command, b"", Duration::from_secs(20))
}

#[test]
#[ignore = "full: slow"]
fn admin_socket_rejects_unprivileged_users() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let unprivileged = || {
        let mut command = process::command("setpriv");
        command.args(["--reuid", "65534", "--regid", "65534", "--clear-groups", "--"]);
        command
    };
    status_via_socket(&cluster, process::command("env")).assert_ok();
    status_via_socket(&cluster, unprivileged()).assert_failed();
    // Even with permissive file modes, the node checks the peer credentials of each connection.
    let data = &cluster.nodes[0].data_dir;
    for (path, mode) in [(data.clone(), 0o711), (data.join("admin.sock"), 0o666)] {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
    }
    assert_eq!(status_via_socket(&cluster, unprivileged()).assert_failed().stdout, "");
    eventually("the rejection is logged", limits::LINE, || {
        let output = cluster.nodes[0].log_text();
        let logged = output.contains("65534 is neither root");
        logged.then_some(()).ok_or(output)
    });
    status_via_socket(&cluster, process::command("env")).assert_ok();
}
