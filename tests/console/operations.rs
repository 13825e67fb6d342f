//! The overview, the cluster page and the sessions page.

use serde_json::json;

use super::{Client, Console, HOSTILE};
use crate::support::{Account, Cluster, Login, concurrent_guard, eventually, limits, shared_cluster};

#[test]
fn viewer_sees_the_cluster_but_cannot_change_it() {
    let cluster = shared_cluster();
    let viewer = Client::sign_in(&cluster, "viewer");
    let overview = viewer.get("/console").assert_ok().text();
    assert!(overview.contains("3 of 3 nodes reachable"), "{overview}");
    let page = viewer.get("/console/cluster").assert_ok().text();
    assert_eq!(page.matches(env!("CARGO_PKG_VERSION")).count(), 3, "{page}");
    assert!(!page.contains("action=\"/console/cluster"), "{page}");
    let doctor = viewer.get("/console/doctor").assert_ok().text();
    assert!(doctor.contains("The node has no site"), "{doctor}");
    assert!(doctor.contains("backup.md\">Backup and restore</a>"), "{doctor}");
    assert!(
        doctor.contains("/console/resources/settings/cluster?field="),
        "{doctor}"
    );
    assert!(!doctor.contains("/console/support-bundle"), "{doctor}");
    assert_eq!(viewer.post("/console/support-bundle", &[]).status, 403);
    let close = format!("/console/sessions/{:032x}/close", 1);
    for path in ["/console/cluster/nodes/2/drain", "/console/cluster/add", &close] {
        assert_eq!(viewer.post(path, &[]).status, 403, "{path}");
    }
}

#[test]
fn owner_downloads_a_support_bundle() {
    let cluster = shared_cluster();
    let owner = Client::sign_in(&cluster, "owner");
    for (anonymize, has_names) in [("", true), ("true", false)] {
        let bundle = owner.post("/console/support-bundle", &[("anonymize", anonymize)]);
        assert_eq!(bundle.status, 200);
        assert!(bundle.header("content-disposition").unwrap().starts_with("attachment"));
        // A ZIP file does not compress the names of its entries.
        let archive = String::from_utf8_lossy(&bundle.body);
        assert!(archive.starts_with("PK") && archive.contains("manifest.json"));
        assert_eq!(archive.contains("nodes/n1/log.txt"), has_names);
    }
}

#[test]
fn pages_name_the_file_that_manages_an_object() {
    let cluster = shared_cluster();
    let by_hand = Account::create(&cluster);
    let name = format!("{}-applied", by_hand.name);
    let home = json!({ "storage": "files", "folder": format!("/{name}") });
    let file = json!({ "kind": "account", "name": name, "spec": { "home": home } }).to_string();
    let apply = ["apply", "--file", "-", "--source", "partners.yaml"];
    cluster.cli(0, &apply, file.as_bytes()).assert_ok();
    let operator = Client::sign_in(&cluster, "operator");
    for list in ["/console/accounts", "/console/resources/accounts"] {
        let page = operator.get(&format!("{list}/{name}")).assert_ok().text();
        assert!(page.contains("Managed by a file: <code><bdi>partners.yaml<"), "{page}");
        let page = operator.get(&format!("{list}/{}", by_hand.name)).assert_ok().text();
        assert!(!page.contains("Managed by a file"), "{page}");
    }
}

#[test]
fn operator_disconnects_a_session_of_another_node() {
    let cluster = shared_cluster();
    let account = Account::create(&cluster);
    let mut sftp = Login::new(&cluster, &account, 1).spawn_python("idle.py", json!({}));
    sftp.expect("started");
    let id = account.sessions(&cluster, 0)[0]["id"].take();
    let close = format!("/console/sessions/{}/close", id.as_str().unwrap());
    let operator = Client::sign_in(&cluster, "operator");
    let list = |node| operator.get(&format!("/console/sessions?account={}&node={node}", account.name));
    assert!(list("n2").assert_ok().text().contains(&close));
    assert!(!list("n1").assert_ok().text().contains(&close));
    assert_eq!(operator.post(&close, &[]).status, 303);
    sftp.expect("ended");
}

#[test]
#[ignore = "full: starts a cluster and a browser"]
fn drain_a_node() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let mut console = Console::sign_in(&cluster, "owner");
    console.wait_for_text("Healthy, can lose 1 node");
    console.wait_for_text("Set up the cluster");

    let account = Account::create(&cluster);
    account.write_sparse_file("long", 1 << 30);
    let mut download = Login::new(&cluster, &account, 1).spawn_python("slow_get.py", json!({ "path": "/long" }));
    download.expect("bytes");
    console.click_text("Cluster");
    console.click_text("Drain n2");
    console.wait_for_text("It stops accepting clients");
    // The dialog outlasts a refresh of the page behind it.
    console.evaluate("document.addEventListener('argosy:updated', () => (window.isRefreshed = true))");
    console.wait_until("window.isRefreshed");
    console.click_text("Drain");
    console.wait_for_text("1 connection to finish");
    console.assert_accessible();
    console.screenshots("cluster");
    console.tab_to("[aria-label='Undrain n2']");
    drop(download);
    console.wait_for_text("The node can be stopped");
    assert_eq!(console.evaluate("document.activeElement.ariaLabel"), "Undrain n2");
    assert_eq!(cluster.api(1).get("/health/ready").status, 503);
    console.click_text("Undrain n2");
    console.click_text("Undrain");
    console.wait_for_text("n2 is back in service");
    cluster.wait_ready(1);

    for (button, outcome) in [("Demote", "n3 is now a learner"), ("Promote", "n3 is now a voter")] {
        console.click_text(&format!("{button} n3"));
        console.click_text(button);
        console.wait_for_text(outcome);
    }
    console.click_text("Add a node");
    console.click_text("Add a node");
    console.wait_for_text("The token is shown only now");
    console.assert_accessible();
    console.screenshots("add-node");

    console.open("/console");
    cluster.nodes[2].kill();
    console.wait_for_text("Degraded, cannot lose a voting node");
    console.wait_for_text("n3 is unreachable");
    console.assert_accessible();
    console.screenshots("overview-degraded");
    cluster.nodes[1].kill();
    console.wait_for_text("Read-only.");
    for (page, text) in [
        ("sessions", "n2 is unreachable"),
        ("cluster", "No quorum"),
        ("cluster", "Storages as last probed by n1"),
    ] {
        console.open(&format!("/console/{page}"));
        console.wait_for_text(text);
    }
    assert_eq!(
        console.evaluate("document.querySelectorAll('main button:not(#more)').length"),
        0
    );
    console.screenshots("cluster-no-quorum");

    cluster.nodes[1].start();
    console.click_text("Remove for good");
    console.fill("Type n3 to confirm", "n3");
    console.click_text("Remove");
    eventually("n3 is removed", limits::START, || {
        let nodes = cluster.api(0).get("/api/v1/nodes").json();
        nodes["nodes"][2].is_null().then_some(()).ok_or(nodes.to_string())
    });
}

#[test]
#[ignore = "full: starts a cluster and a browser"]
fn watch_and_ban_a_session() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let mut account = Account::new(&cluster);
    account.name = HOSTILE.to_owned();
    let objects = json!({ "objects": [{ "kind": "account", "name": HOSTILE, "spec": account.spec }] });
    cluster.api(0).post("/api/v1/apply", &objects).assert_ok();
    account.write_sparse_file("long", 1 << 30);
    let mut console = Console::sign_in(&cluster, "operator");
    console.wait_for_text("No backups of the configuration are scheduled");
    let mut download = Login::new(&cluster, &account, 0).spawn_python("slow_get.py", json!({ "path": "/long" }));
    download.expect("bytes");
    console.open("/console?tab=hour");
    console.wait_for_text("iB in 60 minutes");
    console.wait_for_text("1 open now");
    console.assert_accessible();
    // The folder is a file, so every backup fails.
    std::fs::write(cluster.path("files").join("backups"), "").unwrap();
    let schedule = json!({ "storage": "files", "folder": "/backups", "interval": "1s", "passphrase": super::PASSWORD });
    cluster
        .api(0)
        .put("/api/v1/backup-schedules/often", &schedule)
        .assert_ok();
    console.wait_for_text("Backup schedule often has missed");
    console.screenshots("overview");

    console.open("/console/sessions");
    console.wait_for_text("iB/s");
    console.wait_for_text(HOSTILE);
    console.assert_accessible();
    console.screenshots("sessions");
    console.click_text("Ban");
    console.fill("Duration", "1 day");
    console.assert_accessible();
    console.screenshots("ban");
    console.click_text("Review");
    console.click_text("Save");
    console.wait_for_text("Applied on 1 of 1 node");
    download.expect("ended");
    let bans = cluster.api(0).get("/api/v1/bans").json();
    assert_eq!(bans["objects"][0]["spec"]["account"], HOSTILE);
    assert!(bans["objects"][0]["spec"]["until"].is_string(), "{bans}");
}
