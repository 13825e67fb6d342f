//! Replication, verification and retention of the audit log.

use std::path::{Path, PathBuf};
use std::time::Duration;

use argosy_events::{Head, JournalId, Record, list_segments};
use argosy_model::clock::{Clock, UnixMillis};
use serde_json::Value;

use crate::support::cluster::argosy;
use crate::support::{Account, Cluster, Login, concurrent_guard, eventually, limits, process};

/// Time for a checkpoint or an expiry to be committed.
const RETENTION_TIMEOUT: Duration = Duration::from_secs(60);

fn text(dir: &Path) -> String {
    let segments = list_segments(dir).unwrap().into_iter();
    segments
        .map(|segment| String::from_utf8(segment.read().unwrap()).unwrap())
        .collect()
}

fn records(dir: &Path) -> Vec<Record> {
    text(dir)
        .lines()
        .filter_map(|line| Record::parse(line.as_bytes()).ok())
        .collect()
}

fn own_dir(cluster: &Cluster, node: usize) -> PathBuf {
    cluster.nodes[node].data_dir.join("events")
}

fn replica_dir(cluster: &Cluster, node: usize, journal: &JournalId) -> PathBuf {
    cluster.nodes[node]
        .data_dir
        .join("audit/journals")
        .join(journal.as_str())
}

fn journal_of(cluster: &Cluster, node: usize) -> JournalId {
    records(&own_dir(cluster, node))[0].journal()
}

#[track_caller]
fn wait_for_text(dir: &Path, expected: &str) {
    eventually(&format!("{expected} in {}", dir.display()), RETENTION_TIMEOUT, || {
        text(dir).contains(expected).then_some(()).ok_or_else(String::new)
    });
}

fn upload(cluster: &Cluster, account: &Account, node: usize, name: &str) {
    let login = Login::new(cluster, account, node);
    login.sftp(&format!("put /etc/hostname /{name}")).assert_ok();
}

fn restart(cluster: &Cluster, node: usize, change: impl FnOnce()) {
    cluster.nodes[node].stop();
    change();
    cluster.nodes[node].start();
    cluster.wait_ready(node);
}

/// Runs `argosy events verify`, and returns its exit code and each finding as `KIND LOCATION FIRST-LAST`.
fn verify(cluster: &Cluster, folder: Option<&Path>) -> (i32, Vec<String>) {
    let mut command = argosy();
    command.args(["events", "verify", "-o", "json"]);
    match folder {
        Some(folder) => command.arg(folder),
        None => command.arg("--data").arg(&cluster.nodes[0].data_dir),
    };
    let output = process::run(command, b"");
    let report: Value = serde_json::from_str(&output.stdout).unwrap_or_else(|_| panic!("{}", output.combined()));
    let findings = report["findings"].as_array().unwrap().iter().map(|finding| {
        let location = finding["location"].as_str().unwrap().rsplit('/').next().unwrap();
        let kind = finding["kind"].as_str().unwrap();
        format!("{kind} {location} {}-{}", finding["first"], finding["last"])
    });
    (output.status.code().unwrap(), findings.collect())
}

#[track_caller]
fn wait_until_verified(cluster: &Cluster) {
    eventually("a clean verification", limits::START, || match verify(cluster, None) {
        (0, _) => Ok(()),
        other => Err(format!("{other:?}")),
    });
}

/// Replaces `from` with `to` in the journal in `dir` and recomputes all hashes. Returns the changed record's number.
fn forge(dir: &Path, from: &str, to: &str) -> u64 {
    let mut head = Head::default();
    let mut changed = None;
    for segment in list_segments(dir).unwrap() {
        let mut forged = String::new();
        for line in std::fs::read_to_string(&segment.path).unwrap().lines() {
            let record = Record::parse(line.as_bytes()).unwrap();
            let mut fields = line
                .split_once(',')
                .unwrap()
                .1
                .rsplit_once(",\"prev_hash\"")
                .unwrap()
                .0
                .to_owned();
            if changed.is_none() && fields.contains(from) {
                fields = fields.replace(from, to);
                changed = Some(record.sequence());
            }
            let body = format!("{{{fields}}}");
            let record = Record::chained(&record.journal(), record.sequence(), head, body.as_bytes());
            head = record.head();
            forged += &format!("{}\n", record.line());
        }
        std::fs::write(segment.path, forged).unwrap();
    }
    changed.unwrap()
}

#[test]
#[ignore = "full: slow"]
fn history_outlives_its_node_and_tampering_is_named() {
    let _guard = concurrent_guard();
    let mut cluster = Cluster::start(3);
    let account = Account::create(&cluster);
    let journal = journal_of(&cluster, 2);

    // A node that stops hands over its last record.
    cluster.nodes[1].stop();
    let replica = replica_dir(&cluster, 0, &journal_of(&cluster, 1));
    wait_for_text(&replica, "\"node-stopped\"");
    assert_eq!(text(&replica), text(&own_dir(&cluster, 1)));

    // n2 never sees n3 again, and gets its last events from n1.
    upload(&cluster, &account, 2, "invoice-1");
    wait_for_text(&replica_dir(&cluster, 0, &journal), "invoice-1");
    cluster.nodes[2].kill();
    std::fs::remove_dir_all(&cluster.nodes[2].data_dir).unwrap();
    cluster.nodes[1].start();
    wait_for_text(&replica_dir(&cluster, 1, &journal), "invoice-1");
    assert_eq!(verify(&cluster, None), (6, vec![]));

    cluster.wait_ready(1);
    eventually("the removal of n3", limits::START, || {
        let output = cluster.cli(0, &["node", "remove", "n3", "--yes"], b"");
        output.status.success().then_some(()).ok_or_else(|| output.combined())
    });
    let learner = cluster.next_node();
    let mut join = argosy();
    learner.add_flags(join.args(["join", "--learner", "--token-stdin"]));
    process::run(join, cluster.join_token(0).as_bytes()).assert_ok();
    learner.start();
    cluster.nodes.push(learner);
    let expected = text(&replica_dir(&cluster, 0, &journal));
    wait_for_text(&replica_dir(&cluster, 3, &journal), &expected);
    wait_until_verified(&cluster);
    let status = cluster.cli(3, &["events", "status"], b"").assert_ok().stdout;
    assert_eq!(status.matches(journal.as_str()).count(), 3, "{status}");

    let export = cluster.path("export");
    cluster
        .cli(3, &["events", "export", export.to_str().unwrap()], b"")
        .assert_ok();
    assert_eq!(verify(&cluster, Some(&export)), (0, vec![]));
    let exported = export.join("journals").join(journal.as_str());
    assert_eq!(text(&exported), expected);
    let file = list_segments(&exported).unwrap().remove(0).path;
    let mut command = argosy();
    command.args(["events", "verify"]).arg(file);
    let output = process::run(command, b"");
    assert!(output.status.code() == Some(2) && output.combined().contains("is a file"));
    forge(&exported, "invoice-1", "invoice-2");
    let (code, findings) = verify(&cluster, Some(&export));
    assert!(code == 1 && findings[0].starts_with("rewritten export"), "{findings:?}");

    let changed = forge(&replica_dir(&cluster, 1, &journal), "invoice-1", "invoice-2");
    assert_eq!(
        verify(&cluster, None),
        (1, vec![format!("changed n2 {changed}-{changed}")])
    );
    wait_for_text(&own_dir(&cluster, 0), "\"audit-verification-failed\"");
    let status = cluster.cli(0, &["events", "status"], b"").combined();
    assert!(status.contains("the last verification failed"), "{status}");
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: restarts nodes and waits for a checkpoint"]
fn rolled_back_journal_is_reported_and_can_be_replaced() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let account = Account::create(&cluster);
    let journal = journal_of(&cluster, 2);
    let dir = own_dir(&cluster, 2);
    let replica = replica_dir(&cluster, 0, &journal);

    // A paused node catches up.
    restart(&cluster, 2, || {});
    cluster.nodes[0].pause();
    upload(&cluster, &account, 2, "forgotten");
    cluster.nodes[0].resume();
    wait_for_text(&replica, "forgotten");
    eventually("checkpoints", RETENTION_TIMEOUT, || {
        let status = cluster.api(0).get("/api/v1/audit/status").assert_ok().json();
        let has_all = status["journals"]
            .as_array()
            .unwrap()
            .iter()
            .all(|journal| journal["checkpoint"].is_u64());
        has_all.then_some(()).ok_or_else(|| status.to_string())
    });

    let mut before = String::new();
    restart(&cluster, 2, || {
        before = text(&dir);
        wait_for_text(&replica, &before);
        std::fs::remove_file(list_segments(&dir).unwrap().pop().unwrap().path).unwrap();
    });
    upload(&cluster, &account, 2, "other-branch");
    for node in 0..3 {
        wait_for_text(&own_dir(&cluster, node), "\"audit-conflict\"");
    }
    assert_eq!(text(&replica), before);
    let status = cluster.cli(0, &["status"], b"").assert_failed().combined();
    assert!(
        status.contains(&format!("the copy of {journal} on n3 is in conflict")),
        "{status}"
    );
    assert!(
        cluster
            .api(0)
            .get("/metrics")
            .text()
            .contains("argosy_audit_conflicts 1")
    );
    let (code, findings) = verify(&cluster, None);
    assert!(
        code == 1 && findings.iter().all(|finding| finding.contains(" n3 ")),
        "{findings:?}"
    );

    restart(&cluster, 2, || std::fs::rename(&dir, cluster.path("evidence")).unwrap());
    wait_for_text(&replica_dir(&cluster, 2, &journal), &before);
    wait_for_text(&replica_dir(&cluster, 0, &journal_of(&cluster, 2)), "\"node-started\"");
    wait_until_verified(&cluster);
    eventually("a healthy status", limits::START, || {
        let output = cluster.cli(0, &["status"], b"");
        output.status.success().then_some(()).ok_or_else(|| output.combined())
    });
}

#[test]
#[ignore = "full: restarts nodes and needs faketime"]
fn expiry_passes_verification_and_deletion_by_hand_does_not() {
    let _guard = concurrent_guard();
    let mut cluster = Cluster::start(1);
    let journal: JournalId = "former-0123456789ab".parse().unwrap();
    let dir = replica_dir(&cluster, 0, &journal);
    let sequences = |dir: &Path| records(dir).iter().map(Record::sequence).collect::<Vec<_>>();
    // Waits for a round of retention in the run that `start` begins.
    let run_retention = |cluster: &Cluster, start: &dyn Fn()| {
        let manifest = cluster.nodes[0].data_dir.join("audit/manifest.json");
        let _ = std::fs::remove_file(&manifest);
        start();
        cluster.wait_ready(0);
        eventually("a manifest", RETENTION_TIMEOUT, || {
            std::fs::read(&manifest).map_err(|error| error.to_string())
        });
    };

    cluster.nodes[0].stop();
    std::fs::create_dir(&dir).unwrap();
    let mut head = Head::default();
    for (sequence, days) in (1..).zip([500, 400, 300, 200]) {
        let time = UnixMillis(Clock::system().now().0 - days * 86_400_000).to_rfc3339();
        let record = Record::chained(&journal, sequence, head, format!(r#"{{"time":"{time}"}}"#).as_bytes());
        head = record.head();
        std::fs::write(
            dir.join(format!("events-{sequence}.jsonl")),
            format!("{}\n", record.line()),
        )
        .unwrap();
    }
    run_retention(&cluster, &|| cluster.nodes[0].start());
    wait_for_text(&own_dir(&cluster, 0), "\"through\":2,\"limit\":\"max_age\"");
    assert_eq!(sequences(&dir), [3, 4]);
    for (since, warns) in [
        (&["--since", "450d"][..], true),
        (&["--since", "390d"], false),
        (&[], false),
    ] {
        let output = cluster
            .cli(0, &[&["events", "search"][..], since].concat(), b"")
            .assert_ok();
        assert_eq!(output.combined().contains("they have expired"), warns, "{since:?}");
    }

    cluster.nodes[0].stop();
    assert_eq!(verify(&cluster, Some(&cluster.nodes[0].data_dir)), (0, vec![]));
    run_retention(&cluster, &|| cluster.nodes[0].start_days_ahead(1_000));
    restart(&cluster, 0, || {
        assert_eq!(sequences(&dir), [3, 4], "a wrong clock expired records")
    });

    cluster.join();
    let replica = replica_dir(&cluster, 1, &journal);
    wait_for_text(&replica, &text(&dir));
    wait_until_verified(&cluster);
    std::fs::remove_file(dir.join("events-3.jsonl")).unwrap();
    for folder in [None, Some(&*cluster.nodes[0].data_dir)] {
        assert_eq!(verify(&cluster, folder), (1, vec!["removed n1 3-3".to_owned()]));
    }
}
