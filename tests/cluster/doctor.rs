//! `argosy doctor` on real nodes. The unit tests of the admin API cover every condition of its checks.

use serde_json::{Value, json};

use crate::support::{Cluster, concurrent_guard, eventually, limits};

/// Waits until each check has the expected state, and returns the report.
#[track_caller]
fn await_states(cluster: &Cluster, expected: &[(&str, &str)]) -> Value {
    eventually(&format!("{expected:?}"), limits::START, || {
        let output = cluster.cli(0, &["doctor", "--skip", "settings", "-o", "json"], b"");
        assert_eq!(output.status.code(), Some(7), "{}", output.combined());
        let report: Value = serde_json::from_str(&output.stdout).unwrap();
        let checks = report["checks"].as_array().unwrap();
        let has = |name: &str, state: &str| {
            checks
                .iter()
                .any(|check| check["name"] == name && check["state"] == state)
        };
        let is_expected = expected.iter().all(|(name, state)| has(name, state));
        is_expected.then_some(report).ok_or(output.stdout)
    })
}

/// Returns `field` of each finding of `check`.
fn values_of(report: &Value, check: &str, field: &str) -> Value {
    let findings = report["findings"].as_array().unwrap().iter();
    findings
        .filter(|finding| finding["check"] == check)
        .map(|finding| finding[field].clone())
        .collect()
}

#[test]
#[ignore = "full: slow"]
fn doctor_finds_real_faults_and_works_without_a_quorum() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(2);
    let passing = [
        "network",
        "clocks",
        "versions",
        "storage-latency",
        "ports",
        "passive-addresses",
    ];
    let report = await_states(&cluster, &passing.map(|check| (check, "passed")));
    assert_eq!(values_of(&report, "backups", "severity"), json!(["error"]));
    assert_eq!(values_of(&report, "sites", "severity"), json!(["warning", "warning"]));
    assert_eq!(values_of(&report, "settings", "severity"), json!([]));
    // The disk of the test may be slow, but it works.
    assert_ne!(values_of(&report, "disk-sync", "severity")[0], "error");

    let api = cluster.api(0);
    let closed = cluster.nodes[0].socket_addr(1);
    let server = json!({ "host": closed.ip(), "port": closed.port(), "from": "mft@example.org" });
    api.put("/api/v1/smtp-servers/mail", &server).assert_ok();
    api.put("/api/v1/storages/nas", &json!({ "root": cluster.path("not/mounted") }))
        .assert_ok();
    cluster.nodes[1].kill();
    cluster.nodes[1].start_days_ahead(1);
    await_states(
        &cluster,
        &[
            ("clocks", "failed"),
            ("storages", "failed"),
            ("storage-latency", "incomplete"),
        ],
    );

    cluster.nodes[1].kill();
    eventually("the quorum is lost", limits::START, || {
        let status = api.get("/api/v1/status").json();
        (status["quorum"] == false).then_some(()).ok_or(status.to_string())
    });
    let report = await_states(&cluster, &[("nodes", "failed"), ("ports", "incomplete")]);
    assert_eq!(values_of(&report, "voters", "severity"), json!(["error"]));
    assert_eq!(values_of(&report, "nodes", "node")[0], json!(cluster.nodes[1].name));
    assert_eq!(values_of(&report, "mail", "node"), json!([cluster.nodes[0].name, null]));
}
