//! Tests that a transfer takes each upload once, when its sender is done with it.

use argosy_storage::testing::{Flavor, ObjectServer};
use serde_json::json;

use super::{Fixture, await_file, await_names, names, put_object};
use crate::support::{Cluster, Login, bucket, concurrent_guard, shared_cluster};

#[test]
#[ignore = "full: slow"]
fn pooled_client_finishes_its_uploads_through_any_node() {
    let cluster = shared_cluster();
    let mut fixture = Fixture::new(&cluster);
    let home = json!({"storage": "files", "folder": format!("/{}", fixture.name), "grants": [{"allow": ["write"]}]});
    fixture
        .account
        .update(&cluster, 0, json!({"home": home}))
        .assert_enforced();
    // A paused transfer leaves a file in the source after its handover.
    fixture.put(json!({"source": {"stable_for": "1h"}, "paused": true}));

    let hosts = Vec::from_iter(cluster.nodes.iter().map(|node| node.socket_addr(0).ip()));
    let login = Login::new(&cluster, &fixture.account, 0);
    login.python("pooled_uploads.py", json!({"hosts": hosts})).assert_ok();
    fixture.upload(1, &[("in/logged-out", b"1")]);
    fixture.put(json!({"paused": false}));

    await_names(&fixture.path("out"), &["logged-out", "order.csv"]);
    await_file(&fixture.path("out/order.csv"), b"order");
    fixture.await_status(0, |status| {
        let waiting = status["waiting_files"].to_string();
        waiting.contains("in/unfinished") && waiting.contains("its sender")
    });
}

#[test]
#[ignore = "full: slow"]
fn handed_over_file_in_a_bucket_does_not_pass_for_an_upload_with_the_same_content() {
    let _guard = concurrent_guard();
    let files = ObjectServer::shared(Flavor::Minio).bucket();
    let cluster = bucket::start_cluster(3, &files.spec());

    let mut account = bucket::create_account(&cluster);
    let login = Login::new(&cluster, &account, 0);
    login.sftp("mkdir in\n").assert_ok();

    let transfer = json!({
        "source": {"storage": bucket::STORAGE, "path": format!("/{}/in", account.name), "stable_for": "1h"},
        "destinations": [{"storage": bucket::STORAGE, "path": "/out"}],
        "after": "delete",
        "paused": true,
    });
    put_object(&cluster, "transfers/route", &transfer);

    let mut home = account.spec["home"].clone();
    home["grants"] = json!([{"allow": ["list", "write", "rename"]}]);
    account.update(&cluster, 0, json!({"home": home})).assert_enforced();

    let hosts = Vec::from_iter(cluster.nodes.iter().map(|node| node.socket_addr(0).ip()));
    login
        .python("lookalike_uploads.py", json!({"hosts": hosts}))
        .assert_ok();
}

#[test]
#[ignore = "full: slow"]
fn script_finds_a_waiting_upload_under_its_name() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let output = cluster.path("output");
    std::fs::create_dir(&output).unwrap();
    cluster.nodes[0].stop();
    cluster.nodes[0].start_with(|command| {
        command.env("ARGOSY_ENABLE_SCRIPTS", "true");
        command.env("ARGOSY_SCRIPT_FOLDERS", &output);
    });
    cluster.wait_ready(0);

    let mut fixture = Fixture::new(&cluster);
    fixture.put(json!({"source": {"stable_for": "1h"}}));
    let source = format!("cp -- \"$ARGOSY_FILE\" '{}'", output.display());
    let create = ["script", "create", "hook", "--source-file", "-"];
    cluster.cli(0, &create, source.as_bytes()).assert_ok();
    let create = "event-handler create hook --event file-arrived --type script --script hook --wait";
    cluster.cli(0, &Vec::from_iter(create.split(' ')), b"").assert_ok();

    // The connection breaks, so nothing else hands the file over.
    let login = Login::new(&cluster, &fixture.account, 0);
    login.python("abandoned_upload.py", json!({"path": "in/a"})).assert_ok();
    await_file(&output.join("a"), b"order");
}

#[test]
#[ignore = "full: slow"]
fn leader_publishes_the_waiting_upload_of_a_node_that_has_failed() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let mut fixture = Fixture::new(&cluster);
    fixture.put(json!({"source": {"stable_for": "1h"}}));

    let login = Login::new(&cluster, &fixture.account, 2);
    login.python("abandoned_upload.py", json!({"path": "in/a"})).assert_ok();
    cluster.nodes[2].kill();

    let other = Login::new(&cluster, &fixture.account, 1);
    assert!(other.sftp("ls in\n").assert_ok().combined().contains("in/a"));
    assert!(!fixture.path("in/a").exists());

    fixture.spec["source"]["stable_for"] = json!("2s");
    let response = cluster.api(0).put(&fixture.api_path(), &fixture.spec);
    response.assert_ok();
    await_names(&fixture.path("out"), &["a"]);
    await_names(&fixture.path("in"), &[]);
}

#[test]
fn late_rename_causes_no_second_delivery() {
    let cluster = shared_cluster();
    let mut fixture = Fixture::new(&cluster);
    fixture.put(json!({"source": {"stable_for": "0s"}, "after": "keep"}));
    let rename = |node, from: &str, to: &str| {
        let login = Login::new(&cluster, &fixture.account, node);
        login.sftp(&format!("rename {from} {to}\n")).assert_ok();
    };

    fixture.upload(0, &[("in/a", b"1")]);
    fixture.await_events("transfer-completed", 1);
    for (count, from, to) in [(2, "in/a", "in/b"), (3, "in/b", "in/c")] {
        rename(count - 1, from, to);
        fixture.await_events("transfer-completed", count);
    }
    assert_eq!(names(&fixture.path("out")), ["a"]);
    assert_eq!(fixture.await_events("transfer-skipped", 2).len(), 2);

    // Moving a file into the source is a request to deliver it, and so is another upload of the same content.
    rename(0, "in/c", "c");
    rename(0, "c", "in/d");
    fixture.upload(0, &[("in/e", b"1")]);
    await_names(&fixture.path("out"), &["a", "d", "e"]);
}

#[test]
#[ignore = "full: waits for a limit of time"]
fn deadline_counts_a_renamed_file_once() {
    let cluster = shared_cluster();
    let mut fixture = Fixture::new(&cluster);
    fixture.put(json!({"paused": true}));
    let name = fixture.name.clone();
    let expect = |suffix: &str, count: u32| {
        let spec = json!({"transfer": name, "cron": "0 0 1 1 *", "min_files": count});
        put_object(&cluster, &format!("expected-files/{name}-{suffix}"), &spec);
    };
    expect("one", 1);
    expect("three", 3);

    // The first deadline shows when the file has been counted under its first name.
    fixture.upload(0, &[("in/a.guid", b"1")]);
    fixture.await_events("deadline-met", 1);
    let login = Login::new(&cluster, &fixture.account, 1);
    login.sftp("rename in/a.guid in/a\n").assert_ok();
    fixture.upload(0, &[("in/b", b"2")]);
    expect("two", 2);
    fixture.await_events("deadline-met", 2);

    fixture.upload(0, &[("in/c", b"3")]);
    let met = fixture.await_events("deadline-met", 3);
    let arrived_at = |suffix| {
        let event = met.iter().find(|event| event["deadline"] == format!("{name}-{suffix}"));
        event.unwrap()["arrived_at"].as_str().unwrap()
    };
    assert!(arrived_at("three") > arrived_at("two"), "{met:?}");

    for suffix in ["one", "two", "three"] {
        let path = format!("/api/v1/expected-files/{name}-{suffix}");
        cluster.api(0).request("DELETE", &path, &[], b"").unwrap();
    }
}

#[test]
#[ignore = "full: waits for a failover"]
fn file_is_delivered_although_its_node_dies_during_the_wait() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let mut fixture = Fixture::new(&cluster);
    fixture.put(json!({"source": {"stable_for": "15s", "linger": "15s"}}));
    let owner = fixture.await_owner(0, None);

    fixture.upload(owner, &[("in/a", b"1")]);
    cluster.nodes[owner].kill();

    await_file(&fixture.path("out/a"), b"1");
    await_names(&fixture.path("in"), &[]);
}
