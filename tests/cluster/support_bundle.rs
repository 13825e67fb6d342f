//! `argosy doctor --bundle`, and the priorities of the log under systemd.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;

use serde_json::{Value, json};

use crate::admin::events::read_journal;
use crate::support::cluster::argosy;
use crate::support::process::{self, Process};
use crate::support::{Cluster, concurrent_guard, eventually, limits, temp_dir};

const UNPACK: &str = "import json, sys, zipfile
archive = zipfile.ZipFile(sys.argv[1])
print(json.dumps({name: archive.read(name).decode() for name in archive.namelist()}))";

/// Creates a bundle on the first node. Returns the command's output, and the text of each file.
pub fn unpacked(cluster: &Cluster, flags: &[&str]) -> (Value, BTreeMap<String, String>) {
    let file = cluster.path("bundle.zip");
    let mut args = vec!["doctor", "--output", "json", "--bundle", file.to_str().unwrap()];
    args.extend_from_slice(flags);
    let output = cluster.cli(0, &args, b"").assert_ok().stdout;
    assert_eq!(file.metadata().unwrap().mode() & 0o777, 0o600);
    let mut python = process::command("python3");
    python.args(["-c", UNPACK]).arg(&file);
    let files = process::run(python, b"").assert_ok().stdout;
    (
        serde_json::from_str(&output).unwrap(),
        serde_json::from_str(&files).unwrap(),
    )
}

#[test]
#[ignore = "full: slow"]
fn bundle_is_anonymized_and_needs_no_quorum() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(2);
    cluster.create_storage("zenith", "strict");
    let administrator = json!({"role": "viewer", "email": "zoe@corp.test"});
    cluster
        .api(0)
        .put("/api/v1/administrators/zelda", &administrator)
        .assert_ok();
    let (_, plain) = unpacked(&cluster, &[]);
    let (_, anonymized) = unpacked(&cluster, &["--anonymize"]);
    assert_eq!(anonymized.len(), plain.len());
    assert!(plain["nodes/n2/log.txt"].contains("node started"));
    let log = &anonymized["nodes/node#1/log.txt"];
    assert!(
        log.contains("node started") && log.contains(r#"node="node#1""#),
        "{log}"
    );
    assert!(anonymized["doctor.json"].contains("disk-space"));
    assert!(plain["nodes/n2/metrics.txt"].contains("# TYPE argosy_"));
    let address = cluster.nodes[1].socket_addr(0).ip().to_string();
    for name in ["zenith", "zelda", "corp.test", "n2", &address] {
        assert!(plain.values().any(|text| text.contains(name)), "{name}");
        for (path, text) in &anonymized {
            // The release of the kernel can contain any letters.
            let mut lines = text.lines().filter(|line| !line.contains("Linux"));
            assert_eq!(lines.find(|line| line.contains(name)), None, "{path}");
            assert!(!path.contains(name), "{path}");
        }
    }

    cluster.nodes[1].kill();
    eventually("the loss of quorum is logged", limits::START, || {
        let log = cluster.nodes[0].log_text();
        if log.contains("quorum lost") { Ok(()) } else { Err(log) }
    });
    let (output, files) = unpacked(&cluster, &[]);
    assert_eq!(output["missing_nodes"], json!(["n2"]));
    let manifest: Value = serde_json::from_str(&files["manifest.json"]).unwrap();
    assert_eq!(manifest["missing_nodes"][0]["name"], "n2");
    assert!(files["nodes/n1/log.txt"].contains("leader changed"));
    assert!(files["status.json"].contains("no-quorum"));
    cluster.api(0).post("/api/v1/support-bundles", &json!({})).assert_ok();
    eventually("each bundle is in the audit log", limits::LINE, || {
        let events = read_journal(&cluster, 0);
        let count = events
            .iter()
            .filter(|event| event["event"] == "support-bundle-requested")
            .count();
        if count == 4 {
            Ok(())
        } else {
            Err(format!("{count} events"))
        }
    });

    let node = &cluster.nodes[1];
    let log = node.log_path.metadata().unwrap();
    node.start_with(|command| {
        command.env("JOURNAL_STREAM", format!("{}:{}", log.dev(), log.ino()));
    });
    eventually("a line with a priority", limits::START, || {
        let log = node.log_text();
        let is_logged = log
            .lines()
            .any(|line| line.starts_with("<6>") && line.contains("node started"));
        if is_logged { Ok(()) } else { Err(log) }
    });
}

#[test]
fn fatal_error_has_a_priority_only_in_the_journal() {
    let dir = temp_dir();
    let path = dir.path().join("log");
    for args in [&["serve"][..], &["gateway", "serve"]] {
        for is_journal in [true, false] {
            let log = std::fs::File::create(&path).unwrap().metadata().unwrap();
            let inode = if is_journal { log.ino() } else { 0 };
            let mut command = argosy();
            command.args(args).arg("--data").arg(dir.path());
            command.env("JOURNAL_STREAM", format!("{}:{inode}", log.dev()));
            assert!(!Process::start("argosy", command, &path).wait(limits::START).success());
            let text = std::fs::read_to_string(&path).unwrap();
            assert!(text.lines().count() > 1, "{text}");
            assert!(text.lines().all(|line| line.starts_with("<3>") == is_journal), "{text}");
        }
    }
}
