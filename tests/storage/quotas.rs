//! Tests quotas with real clients, on one node and across a cluster.

use std::time::Duration;

use argosy_storage::testing::{Flavor, ObjectServer};
use serde_json::{Value, json};

use crate::admin::events::read_journal;
use crate::support::process::CommandOutput;
use crate::support::{Account, Cluster, Login, Service, concurrent_guard, eventually, limits};

fn cli(cluster: &Cluster, command: &str) -> CommandOutput {
    let arguments: Vec<_> = command.split(' ').collect();
    cluster.cli(0, &arguments, b"").assert_ok()
}

/// Waits until `node` lists the account's only quota with this usage, and with nothing left to scan or to return.
#[track_caller]
fn await_usage(cluster: &Cluster, node: usize, account: &Account, bytes: u64, files: u64) {
    let path = format!("/api/v1/quotas?account={}", account.name);
    eventually("the usage is listed", Duration::from_secs(60), || {
        let quota = &cluster.api(node).get(&path).assert_ok().json()["quotas"][0];
        let found = ["used_bytes", "used_files", "reserved_bytes", "scan_pending"].map(|field| &quota[field]);
        let is_expected = json!(found) == json!([bytes, files, 0, false]);
        is_expected.then_some(()).ok_or_else(|| quota.to_string())
    });
}

/// Runs `quotas.py` for a new account on `storage`.
fn check_every_operation(cluster: &Cluster, storage: &str) -> Account {
    let mut account = Account::new(cluster);
    account.spec["home"]["storage"] = json!(storage);
    account.allow_links();
    account.put(cluster, 0);
    let mount = format!(
        "account mount add {} --path /q --storage {storage} --folder /limited",
        account.name
    );
    cli(
        cluster,
        &format!("{mount} --allow all --quota-size 1000 --quota-files 4"),
    );
    let ftp = Service::create_as(cluster, "ftp", &json!({"ftp": {"passive_ports": "23000-23999"}}));
    let http = Service::create_as(cluster, "http", &json!({}));
    await_usage(cluster, 0, &account, 0, 0);
    let arguments = json!({
        "posix": storage == "files", "password": account.password, "ftp_port": ftp.port, "http_port": http.port,
    });
    Login::new(cluster, &account, 0)
        .python("quotas.py", arguments)
        .assert_ok();
    account
}

#[test]
#[ignore = "full: slow"]
fn no_operation_exceeds_a_quota_or_makes_its_usage_drift() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let account = check_every_operation(&cluster, "files");
    let local = account.write_local_file(&cluster, "large", &[0; 2000]);
    let login = Login::new(&cluster, &account, 0);
    login.sftp(&format!("put {} /q/large", local.display())).assert_failed();

    std::fs::write(cluster.path("files/limited/outside"), [0; 50]).unwrap();
    cli(&cluster, &format!("account quota rescan --account {}", account.name));
    await_usage(&cluster, 0, &account, 150, 2);
    let list = cli(&cluster, "account quota list").stdout;
    assert!(list.contains("/limited") && list.contains("150B"), "{list}");
    let events = read_journal(&cluster, 0);
    let named = |name: &str| -> Vec<&Value> { events.iter().filter(|event| event["event"] == name).collect() };
    let exceeded = named("quota-exceeded")[0];
    assert_eq!(
        json!([exceeded["account"], exceeded["limit"], exceeded["max"]]),
        json!([account.name, "size", 1000])
    );
    assert_eq!(named("quota-rescanned")[0]["folder"], "/limited");
    let metrics = cluster.api(0).get("/metrics").text();
    assert!(
        metrics.contains(r#"argosy_quota_folders{state="ok",storage="files"} 1"#),
        "{metrics}"
    );
}

#[test]
#[ignore = "full: repeats a test on MinIO"]
fn quotas_hold_on_a_bucket() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let bucket = ObjectServer::shared(Flavor::Minio).create_bucket("quotas");
    let path = "/api/v1/storages/bucket?wait=enforced&timeout=25s";
    cluster.api(0).put(path, &bucket.spec()).assert_enforced();
    let account = check_every_operation(&cluster, "bucket");
    await_usage(&cluster, 0, &account, 100, 1);
    cli(&cluster, "account quota rescan");
    await_usage(&cluster, 0, &account, 100, 1);
}

#[test]
#[ignore = "full: waits for a reservation to expire"]
fn three_nodes_share_a_quota_with_and_without_a_quorum() {
    const SIZE: u64 = 100_000;
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let account = Account::create(&cluster);
    account.write_sparse_file("existing", 10 * SIZE);
    let local = account.write_local_file(&cluster, "file", &vec![0; SIZE as usize]);
    let fill = |node: usize, prefix: &str| {
        let puts = (0..100).map(|number| format!("put {} {prefix}-{node}-{number}\n", local.display()));
        let login = Login::new(&cluster, &account, node);
        login.sftp(&puts.collect::<String>()).assert_failed();
    };
    let stored = || {
        let files = std::fs::read_dir(&account.home).unwrap();
        files.map(|file| file.unwrap().metadata().unwrap().len()).sum::<u64>() / SIZE
    };
    let await_quorum = |has_quorum: u8| {
        eventually("the quorum changes", limits::START, || {
            let metrics = cluster.api(0).get("/metrics").text();
            let has_changed = metrics.contains(&format!("argosy_raft_quorum {has_quorum}"));
            has_changed.then_some(()).ok_or_else(String::new)
        });
    };

    cli(&cluster, "group create limited --quota-size 7000000");
    cli(&cluster, &format!("group member add limited {} --wait", account.name));
    await_usage(&cluster, 0, &account, 10 * SIZE, 1);
    std::thread::scope(|scope| {
        for node in 0..3 {
            scope.spawn(move || fill(node, "together"));
        }
    });
    // The last uploads can refuse each other.
    assert!((68..=70).contains(&stored()), "{}", stored());
    fill(1, "rest");
    assert_eq!(stored(), 70);
    await_usage(&cluster, 0, &account, 70 * SIZE, 61);

    cli(
        &cluster,
        &format!("account set {} --quota-size 10000000 --wait", account.name),
    );
    cluster.nodes[1].pause();
    cluster.nodes[2].pause();
    await_quorum(0);
    fill(0, "alone");
    assert_eq!(stored(), 80);
    cluster.nodes[1].resume();
    cluster.nodes[2].resume();
    await_quorum(1);
    await_usage(&cluster, 1, &account, 80 * SIZE, 71);

    let login = Login::new(&cluster, &account, 2);
    login.sftp(&format!("put {} unreported", local.display())).assert_ok();
    cluster.nodes[2].kill();
    await_usage(&cluster, 0, &account, 81 * SIZE, 72);
    fill(0, "last");
    assert_eq!(stored(), 100);
}

#[test]
#[ignore = "full: slow"]
fn folders_cannot_be_created_without_end() {
    let cluster = crate::support::shared_cluster();
    let mut account = Account::new(&cluster);
    account.spec["home"]["quota_files"] = json!(4);
    for number in 0..1005 {
        std::fs::create_dir_all(account.home.join(number.to_string())).unwrap();
    }
    account.put(&cluster, 0);
    await_usage(&cluster, 0, &account, 5 * 4096, 5);
    let login = Login::new(&cluster, &account, 0);
    login.sftp("mkdir more").assert_failed();
    login.sftp("rmdir 0").assert_ok();
    await_usage(&cluster, 0, &account, 4 * 4096, 4);
    login.sftp("mkdir more").assert_ok();
}
