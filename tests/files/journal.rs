//! The journal when its node is killed or its disk is full.

use std::path::Path;

use serde_json::json;

use crate::admin::events::{await_event, read_journal};
use crate::support::client::python_path;
use crate::support::tmpfs::Tmpfs;
use crate::support::{Account, Cluster, Login, concurrent_guard, eventually, limits, process, repository_root};

/// Runs the program from the documentation on the journal in `folder`.
fn check_chain_as_documented(folder: &Path) -> process::CommandOutput {
    let page = std::fs::read_to_string(repository_root().join("docs/concepts/journal.md")).unwrap();
    let program = page.split("```python\n").nth(1).unwrap().split("```").next().unwrap();
    let mut python = process::command(python_path());
    python.args(["-c", program]).arg(folder);
    process::run(python, b"")
}

#[test]
#[ignore = "full: slow"]
fn killed_node_keeps_acknowledged_events_and_reports_gap() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    let local = account.write_local_file(&cluster, "a", b"a");
    let commands = format!("put {} /a\nrename /a /b", local.display());
    Login::new(&cluster, &account, 0).sftp(&commands).assert_ok();
    cluster.nodes[0].kill();
    let before = read_journal(&cluster, 0);
    for name in ["file-arrived", "renamed"] {
        let is_recorded = before
            .iter()
            .any(|event| event["event"] == name && event["path"] == "/a");
        assert!(is_recorded, "{name}: {before:?}");
    }
    // Only the first of these starts follows an unclean stop.
    for _ in 0..2 {
        cluster.nodes[0].start();
        cluster.wait_ready(0);
        let second = cluster.cli(0, &["serve"], b"").assert_failed().combined();
        assert!(second.contains("already running"), "{second}");
        cluster.nodes[0].stop();
    }
    let events = read_journal(&cluster, 0);
    let gaps: Vec<_> = events.iter().filter(|event| event["event"] == "events-lost").collect();
    assert_eq!(gaps, [&events[before.len()]]);
    assert_eq!(gaps[0]["reason_code"], "unclean-stop");
    assert_eq!(gaps[0]["first_skipped"], before.len() + 1);

    let folder = cluster.nodes[0].data_dir.join("events");
    check_chain_as_documented(&folder).assert_ok();
    let first = argosy_events::list_segments(&folder).unwrap().remove(0).path;
    let changed = std::fs::read_to_string(&first).unwrap().replace("\"/b\"", "\"/c\"");
    std::fs::write(first, changed).unwrap();
    check_chain_as_documented(&folder).assert_failed();
}

#[test]
#[ignore = "full: slow"]
fn full_journal_disk_refuses_or_continues_and_recovers() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    account.write_file("existing", b"a");
    let local = account.write_local_file(&cluster, "a", b"a");
    let login = Login::new(&cluster, &account, 0);
    let upload = |name: &str| login.sftp(&format!("put {} /{name}", local.display()));
    let set_policy = |policy| {
        let args = ["settings", "set", "--audit-on-failure", policy, "--wait"];
        cluster.cli(0, &args, b"").assert_ok();
    };
    let health = |path: &str| cluster.api(0).get(path);
    let http = crate::support::service::Service::create_as(&cluster, "http", &json!({}));

    cluster.nodes[0].stop();
    let folder = cluster.nodes[0].data_dir.join("events");
    let _disk = Tmpfs::mount(folder.clone(), "size=1m");
    std::fs::write(folder.join("filler"), vec![0; 2 << 20]).unwrap_err();
    cluster.nodes[0].start();
    cluster.wait_ready(0);

    upload("continued").assert_ok();
    assert!(health("/metrics").text().contains("\nargosy_journal_writable 0"));
    let status = cluster.cli(0, &["status"], b"").assert_failed().combined();
    assert!(status.contains("journal cannot be written: No space left"), "{status}");
    health("/health/ready").assert_ok();

    set_policy("refuse");
    upload("refused").assert_failed();
    let mut curl = process::command("curl");
    curl.args(["--silent", "--user", &format!("{}:{}", account.name, account.password)]);
    curl.arg(format!(
        "http://{}/dav/existing",
        cluster.nodes[0].socket_addr(http.port)
    ));
    let download = process::run(curl, b"").stdout;
    assert!(download.contains("cannot write its audit log"), "{download}");
    assert_eq!(health("/health/ready").status, 503);

    set_policy("continue");
    upload("continued-again").assert_ok();
    set_policy("refuse");
    std::fs::remove_file(folder.join("filler")).unwrap();
    eventually("the journal has recovered", limits::START, || {
        let is_writable = health("/metrics").text().contains("\nargosy_journal_writable 1");
        is_writable.then_some(()).ok_or_else(String::new)
    });
    upload("recovered").assert_ok();
    // The queue has kept the events of the outage.
    let mut events = await_event(&cluster, 0, |event| event["reason_code"] == "journal-failed");
    events.retain(|event| event["event"] == "file-arrived");
    let paths: Vec<_> = events.iter().map(|event| &event["path"]).collect();
    assert_eq!(paths, ["/continued", "/continued-again", "/recovered"]);
    assert!(!cluster.path("files").join(&account.name).join("refused").exists());
    check_chain_as_documented(&folder).assert_ok();
}
