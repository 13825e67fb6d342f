//! Tests how nodes share a bucket: coordination, endpoints, the number of requests, and moves to other storages.

use std::time::Duration;

use argosy_storage::testing::{Fault, Flavor, ObjectServer, Relay};
use serde_json::{Value, json};

use super::bucket_clients::{CLIENTS, Client, Site};
use crate::auth::preauth::metric;
use crate::support::account::random_bytes;
use crate::support::{Cluster, bucket, concurrent_guard, eventually, limits};

/// Counts the requests since the last call, without those of the probe and those that look for interrupted uploads.
fn count_requests(relay: &Relay) -> usize {
    relay
        .take_requests()
        .iter()
        .filter(|request| !request.target.contains(".argosy-staging"))
        .count()
}

fn wait_for_status_error(cluster: &Cluster, node: usize, expected: &str) {
    eventually(expected, limits::CLIENT, || {
        let error = cluster.cli(node, &["status"], b"").stderr;
        if error.contains(expected) { Ok(()) } else { Err(error) }
    });
}

#[test]
#[ignore = "full: waits for a probe to fail"]
fn status_without_a_quorum_reports_that_garage_has_failed() {
    let _guard = concurrent_guard();
    let server = ObjectServer::start(Flavor::Garage);
    let cluster = bucket::start_cluster(3, &server.bucket().spec());
    // Only a storage that is in use affects readiness.
    bucket::create_account(&cluster);
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    drop(server);
    wait_for_status_error(&cluster, 0, "bucket is unreachable");
    cluster.cli(0, &["node", "health"], b"").assert_failed();
}

#[test]
#[ignore = "full: slow"]
fn cluster_coordinates_a_store_and_fails_over_between_endpoints() {
    let _guard = concurrent_guard();
    let files = ObjectServer::shared(Flavor::coordinated()).bucket();
    let cluster = bucket::start_cluster(3, &files.spec());
    let (relay, relayed) = files.relayed();
    let mut spec = files.spec();
    spec["node_endpoints"] = json!({ &cluster.nodes[0].name: relayed["endpoint"], "typo": spec["endpoint"] });
    cluster
        .api(0)
        .put("/api/v1/storages/bucket?wait=enforced&timeout=25s", &spec)
        .assert_enforced();
    let shown = cluster
        .cli(1, &["storage", "show", "bucket", "-o", "json"], b"")
        .assert_ok();
    let shown: Value = serde_json::from_str(&shown.stdout).unwrap();
    assert_eq!(shown["status"]["nodes"][0]["coordination"], "cluster", "{shown}");

    let status = || cluster.cli(0, &["status"], b"").combined();
    assert!(status().contains("endpoint for typo"));

    let site = Site::new(&cluster);
    let source = cluster.path("source");
    let create = |node: usize, name: &str| {
        let url = site.url(Client::CurlHttp, node, name);
        site.curl(&[
            "-XPUT",
            "-H",
            "If-None-Match: *",
            "--data-binary",
            &node.to_string(),
            &url,
        ])
    };
    for name in ["a", "b", "c", "d", "e"] {
        let results = std::thread::scope(|scope| {
            [0, 1, 2]
                .map(|node| scope.spawn(move || create(node, name)))
                .map(|thread| thread.join().unwrap())
        });
        let stored = files.get(&site.key(name)).unwrap();
        assert_eq!(
            results.map(|output| output.status.success()),
            [b"0", b"1", b"2"].map(|data| stored == data)
        );
    }
    assert!(count_requests(&relay) > 0);

    // A node does not go on using a folder that another one has removed.
    let put = |node, name| site.put(Client::CurlFtp, node, &source, name);
    std::fs::write(&source, b"small").unwrap();
    site.login(0).sftp("mkdir d1\nrename a d1/a\nrm d1/a").assert_ok();
    site.login(1).sftp("rmdir d1").assert_ok();
    site.login(0).sftp("rename b d1/b").assert_failed();

    let content = random_bytes(1, 6 << 20);
    std::fs::write(&source, &content).unwrap();
    let failed_over = || metric(&cluster, 0, "argosy_storage_failed_over{storage=\"bucket\"}") == 1.0;
    for fault in [Fault::SlowDown, Fault::Delay(Duration::from_secs(3600))] {
        eventually("the node uses its own endpoint", limits::CLIENT, || {
            (!failed_over()).then_some(()).ok_or_else(String::new)
        });
        relay.inject(move |_| Some(fault));
        put(0, "large").assert_ok();
        assert!(failed_over());
        assert!(status().contains("own endpoint has failed"));
        relay.heal();
    }

    // Without a quorum, a node changes nothing.
    cluster.nodes[0].kill();
    cluster.nodes[1].kill();
    for client in CLIENTS {
        site.put(client, 2, &source, "large-2").assert_failed();
    }
    for change in ["mkdir d2", "rename large renamed", "rm large"] {
        site.login(2).sftp(change).assert_failed();
    }
    assert_eq!(files.get(&site.key("large-2")), None);
    assert!(files.get(&site.key("large")).unwrap() == content);
    wait_for_status_error(&cluster, 2, "bucket is healthy but needs a quorum for writes");
    for node in &cluster.nodes[..2] {
        node.start();
    }
    (0..3).for_each(|node| cluster.wait_ready(node));
    cluster.leader(0);
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn distributed_minio_is_read_but_not_written() {
    let _guard = concurrent_guard();
    let files = ObjectServer::shared(Flavor::DistributedMinio).bucket();
    let cluster = bucket::start_cluster(1, &ObjectServer::shared(Flavor::Minio).bucket().spec());
    let site = Site::new(&cluster);
    files.put(&site.key("old"), b"old");

    assert_eq!(cluster.api(0).put("/api/v1/storages/bucket", &files.spec()).status, 200);
    eventually("the refusal", limits::CLIENT, || {
        let text = cluster.cli(0, &["status"], b"").combined();
        text.contains("a MinIO with several drives").then_some(()).ok_or(text)
    });

    for client in CLIENTS {
        site.put(client, 0, "/etc/passwd".as_ref(), "old").assert_failed();
    }
    assert_eq!(files.get(&site.key("old")).unwrap(), b"old");
    site.login(0).sftp("get old /dev/null").assert_ok();
}

#[test]
#[ignore = "full: slow"]
fn garage_of_an_outdated_or_unknown_version_takes_no_uploads() {
    let _guard = concurrent_guard();
    let files = ObjectServer::shared(Flavor::OutdatedGarage).bucket();
    let cluster = bucket::start_cluster(1, &ObjectServer::shared(Flavor::Minio).bucket().spec());
    let site = Site::new(&cluster);

    let mut outdated = files.spec();
    outdated["reserve"] = 0.into();
    let mut unknown = outdated.clone();
    unknown["garage"] = json!({ "admin_endpoints": [], "admin_token": null });

    for (spec, remedy) in [(unknown, "--garage-admin-endpoint"), (outdated, "upgrade every server")] {
        assert_eq!(cluster.api(0).put("/api/v1/storages/bucket", &spec).status, 200);
        eventually(remedy, limits::CLIENT, || {
            let text = cluster.cli(0, &["status"], b"").combined();
            text.contains(remedy).then_some(()).ok_or(text)
        });

        for client in CLIENTS {
            site.put(client, 0, "/etc/passwd".as_ref(), "new").assert_failed();
        }
        assert_eq!(files.get(&site.key("new")), None);

        files.put(&site.key("old"), b"old");
        site.login(0).sftp("get old /dev/null\nrm old").assert_ok();
    }
}

#[test]
#[ignore = "full: needs Garage"]
fn garage_keeps_its_reserve_and_can_still_delete() {
    let _guard = concurrent_guard();
    let server = ObjectServer::shared(Flavor::Garage);
    let files = server.bucket();
    let cluster = bucket::start_cluster(1, &files.spec());
    let site = Site::new(&cluster);
    let status = || cluster.cli(0, &["status"], b"").combined();
    let set = |arguments: &[&str], input: &str| {
        let arguments = [
            &["storage", "set", "bucket", "--wait", "--wait-timeout", "30"],
            arguments,
        ]
        .concat();
        cluster.cli(0, &arguments, input.as_bytes())
    };
    site.login(0).sftp("mkdir in\nput /etc/hostname in/file").assert_ok();

    let endpoint = server.admin_endpoint();
    let protect = [
        "--garage-admin-endpoint",
        &endpoint,
        "--garage-admin-token-file",
        "-",
        "--reserve",
        "1MiB",
    ];
    let refused = set(&protect, &server.admin_token("GetClusterHealth")).assert_failed();
    assert!(
        refused.combined().contains("scope GetClusterStatus"),
        "{}",
        refused.combined()
    );
    site.login(0).sftp("put /etc/hostname unknown").assert_failed();

    set(&protect, &server.admin_token("GetClusterStatus")).assert_ok();
    eventually("the warning to end", limits::START, || {
        let text = status();
        if text.contains("Garage") { Err(text) } else { Ok(()) }
    });
    assert!(metric(&cluster, 0, "argosy_object_store_free_bytes{storage=\"bucket\"}") > 0.0);
    site.login(0).sftp("put /etc/hostname known").assert_ok();

    set(&["--reserve", "1000TiB"], "").assert_ok();
    let full = "argosy_storage_probe_failed{cause=\"full\",storage=\"bucket\"}";
    assert_eq!(metric(&cluster, 0, full), 1.0);
    for client in CLIENTS {
        site.put(client, 0, "/etc/hostname".as_ref(), "full").assert_failed();
    }
    site.login(0).sftp("mkdir full").assert_failed();
    site.login(0)
        .sftp("get known /dev/null\nrm in/file\nrmdir in\nrm known")
        .assert_ok();
    assert_eq!(
        files
            .keys(&site.key(""))
            .iter()
            .filter(|key| !key.ends_with('/'))
            .count(),
        0
    );
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn small_files_take_few_requests_and_move_between_storages() {
    let _guard = concurrent_guard();
    let files = ObjectServer::shared(Flavor::Minio).bucket();
    let (relay, spec) = files.relayed();
    let cluster = bucket::start_cluster(1, &spec);
    let mut site = Site::new(&cluster);
    let source = cluster.path("source");
    std::fs::write(&source, b"content").unwrap();
    site.login(0).sftp("mkdir in").assert_ok();
    // What a node has learned expires, so a slow machine needs more requests for some of the files.
    for (line, expected) in [
        ("put LOCAL in/N.part", 2),
        ("rename in/N.part in/N", 4),
        ("get in/N LOCAL", 2),
        ("rm in/N", 2),
    ] {
        let lines = (10..50).map(|number| {
            line.replace("/N", &format!("/{number}"))
                .replace("LOCAL", source.to_str().unwrap())
                + "\n"
        });
        relay.take_requests();
        site.login(0).sftp(&lines.collect::<String>()).assert_ok();
        assert_eq!(count_requests(&relay) / 40, expected, "{line}");
    }

    for number in 0..40 {
        files.put(&site.key(&format!("in/{number}")), b"content");
    }
    site.login(0).sftp("rm in/*").assert_ok();
    assert_eq!(count_requests(&relay) / 40, 2, "a wildcard");

    // `alias` is the same bucket at another address.
    cluster.create_storage("disk", "strict");
    cluster
        .api(0)
        .put("/api/v1/storages/alias?wait=enforced&timeout=25s", &files.spec())
        .assert_enforced();
    let folder = format!("/{}", site.account.name);
    let mounts = ["disk", "alias"].map(
        |name| json!({"path": format!("/{name}"), "storage": name, "folder": folder, "grants": [{"allow": ["all"]}]}),
    );
    site.account.update(&cluster, 0, json!({ "mounts": mounts }));
    let sftp = |line| site.login(0).sftp(line);
    let stored = |name| files.get(&site.key(name));
    files.put(&site.key("in/a"), b"a");
    sftp("rename in disk/in").assert_ok();
    assert_eq!(stored("in/a"), None);
    relay.inject(|request| (request.method == "PUT" && request.length > 0).then_some(Fault::Status(400)));
    sftp("rename disk/in/a b").assert_failed();
    relay.heal();
    site.curl(&[
        "-Q",
        "RNFR disk/in/a",
        "-Q",
        "RNTO b",
        &site.url(Client::CurlFtp, 0, ""),
    ])
    .assert_ok();
    for line in ["rename b alias/b", "ls disk/in/a", "rename disk moved"] {
        sftp(line).assert_failed();
    }
    assert_eq!((stored("b"), stored("moved/")), (Some(b"a".to_vec()), None));
}
