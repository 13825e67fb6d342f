//! Tests `argosy events search` and `argosy events follow` across nodes.

use serde_json::{Value, json};

use crate::support::cluster::{ADMIN_PORT, argosy};
use crate::support::process::Process;
use crate::support::{Account, Cluster, Login, concurrent_guard, eventually, limits, shared_cluster};

/// Searches on `node` until the result has `count` events, and returns them.
#[track_caller]
fn search(cluster: &Cluster, node: usize, filter: &str, count: usize) -> Vec<Value> {
    let line = format!("events search -o json {filter}");
    eventually(&line, limits::START, || {
        let output = cluster.cli(node, &line.split(' ').collect::<Vec<_>>(), b"");
        let events: Vec<Value> = output
            .stdout
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect();
        (output.status.success() && events.len() == count)
            .then_some(events)
            .ok_or(output.combined())
    })
}

#[test]
fn any_node_says_who_downloaded_a_file() {
    let cluster = shared_cluster();
    let account = Account::create(&cluster);
    let name = format!("={}.csv", account.name);
    let local = account.write_local_file(&cluster, "report", b"1,2,3");
    let uploader = Login::new(&cluster, &account, 0);
    let downloader = Login::new(&cluster, &account, 1);
    uploader.sftp(&format!("put {} /{name}", local.display())).assert_ok();
    downloader.sftp(&format!("get /{name} {}", local.display())).assert_ok();

    let question = format!("--type file-downloaded --path {name} --since 7d");
    for node in 0..3 {
        let event = &search(&cluster, node, &question, 1)[0];
        assert_eq!(
            (&event["account"], &event["node"]),
            (&json!(account.name), &json!("n2"))
        );
    }
    let transfers = format!("--type file-arrived --type file-downloaded --path /{}", account.name);
    let both = search(&cluster, 2, &format!("{transfers} --oldest-first"), 2);
    assert_eq!(both[0]["event"], "file-arrived");
    assert_eq!(search(&cluster, 2, &format!("{transfers} --limit 1"), 1), both[1..]);
    let by_address = format!("{transfers} --address {}", uploader.source_ip);
    assert_eq!(search(&cluster, 2, &by_address, 1), both[..1]);
    let by_id = format!("--id {}", both[1]["id"].as_str().unwrap());
    assert_eq!(search(&cluster, 0, &by_id, 1), both[1..]);

    for (option, expected) in [("", format!("/{name} 5 bytes")), (" --csv", format!("\"/{name}\""))] {
        let line = format!("events search {question}{option}");
        let text = cluster
            .cli(2, &line.split(' ').collect::<Vec<_>>(), b"")
            .assert_ok()
            .stdout;
        assert!(text.lines().count() == 2 && text.contains(&expected), "{text}");
    }
    let invalid = cluster.cli(0, &["events", "search", "--since", "someday"], b"");
    assert_eq!(invalid.status.code(), Some(2), "{}", invalid.combined());
    for query in ["after=x", "order=x", "type=x", "x=1"] {
        cluster
            .api(0)
            .get(&format!("/api/v1/events?{query}"))
            .assert_problem(&[400]);
    }

    eventually("the search is recorded", limits::START, || {
        let reads = cluster.api(0).get("/api/v1/events?type=audit-read&node=n3").text();
        reads.contains(&format!("path={name}")).then_some(()).ok_or(reads)
    });
}

#[test]
fn auditor_follows_another_node_until_the_token_is_revoked() {
    let cluster = shared_cluster();
    let account = Account::create(&cluster);
    let api = cluster.api(2);
    let name = format!("auditor-{}", account.name);
    api.put(&format!("/api/v1/administrators/{name}"), &json!({"role": "auditor"}))
        .assert_ok();
    let token_path = format!("/api/v1/api-tokens/{name}");
    let created = api.put(&token_path, &json!({"administrator": name})).assert_ok().json();

    let node = &cluster.nodes[2];
    let log = cluster.path(&format!("{name}.log"));
    let mut command = argosy();
    command
        .args(["events", "follow", "--account", &account.name, "--server"])
        .arg(format!("https://{}", node.socket_addr(ADMIN_PORT)))
        .arg("--ca")
        .arg(node.data_dir.join("cluster/ca.crt"))
        .env("ARGOSY_TOKEN", created["secrets"][0]["secret"].as_str().unwrap());
    let mut follower = Process::start("follower", command, &log);
    let wait_for = |expected: &str| {
        eventually(expected, limits::START, || {
            let text = std::fs::read_to_string(&log).unwrap();
            text.contains(expected).then_some(()).ok_or(text)
        });
    };
    wait_for("DETAILS");
    let login = Login::new(&cluster, &account, 0);
    login.sftp("mkdir /before").assert_ok();
    wait_for("/before");

    api.delete(&token_path).assert_ok();
    login.sftp("mkdir /after").assert_ok();
    assert_eq!(follower.wait(limits::START).code(), Some(1));
    wait_for("the stream ended");
    assert!(!std::fs::read_to_string(&log).unwrap().contains("/after"));
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn search_works_without_a_quorum_and_names_the_lost_node() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(2);
    let started = search(&cluster, 0, "--type node-started --node n2", 1);
    cluster.nodes[1].kill();
    cluster.nodes[0].kill();
    std::fs::write(cluster.nodes[0].data_dir.join("audit/index.sqlite"), [7; 8192]).unwrap();
    cluster.nodes[0].start();

    assert_eq!(search(&cluster, 0, "--type node-started --node n2", 1), started);
    let output = cluster.cli(0, &["events", "search", "--node", "n2"], b"").assert_ok();
    assert!(
        output.stderr.starts_with("warning: events of n2"),
        "{}",
        output.combined()
    );
    let page = cluster.api(0).get("/api/v1/events?node=n2").assert_ok().json();
    assert_eq!(page["missing"][0]["node"], "n2", "{page}");
}
