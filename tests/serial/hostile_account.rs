//! One account, or one tenant's administrator, does its worst while others work.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};

use crate::admin::events::read_journal;
use crate::admin::{tenant_budgets, tenants};
use crate::support::background::BackgroundClient;
use crate::support::client::python_command;
use crate::support::{Account, Administrator, Cluster, Login, Service, eventually, exclusive_guard, limits, process};

const MIB: u64 = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(180);

/// Returns the total size of the files at or below `path`.
fn size(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| size(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0, |metadata| metadata.len()),
    }
}

#[test]
#[ignore = "full: runs alone"]
fn hostile_account_does_not_hurt_another_partner() {
    let _guard = exclusive_guard();
    let cluster = Cluster::start(3);
    let cli = |line: &str| {
        cluster
            .cli(0, &line.split(' ').collect::<Vec<_>>(), b"a long enough passphrase")
            .assert_ok()
    };
    cli("storage set files --allow-unsafe-names false");
    let partner = Account::create(&cluster);
    let mut hostile = Account::create_with_links(&cluster);
    hostile.spec["home"]["quota_size"] = json!(MIB);
    hostile.spec["sharing"] = json!({"allow": "all"});
    hostile.put(&cluster, 0);
    let ftp = Service::create_as(&cluster, "ftp", &json!({"ftp": {"passive_ports": "23000-23999"}}));
    let http = Service::create_as(&cluster, "http", &json!({}));
    let arguments = json!({"folder": cluster.path(""), "signing_secret": "AAAA", "password": ""});
    let mut target = BackgroundClient::start(python_command("notification_servers.py", &arguments.to_string()));
    let url = format!("http://127.0.0.1:{}/", target.expect("ports")["ports"]["http"]);
    let action = json!({"type": "webhook", "url": url, "allow_private_network": true});
    let handler = json!({"filter": {"events": ["file-arrived"]}, "action": action});
    let created = cluster.api(0).put("/api/v1/event-handlers/erp?wait=enforced", &handler);
    let revision = created.assert_enforced().json()["revision"].take();

    let local = partner.write_local_file(&cluster, "order", b"an order");
    let logins = [0, 1, 2].map(|node| Login::new(&cluster, &partner, node));
    let hosts: Vec<_> = logins.iter().map(|login| login.server.ip()).collect();
    let arguments = json!({
        "seconds": 60, "hosts": hosts, "password": hostile.password, "ftp_port": ftp.port, "http_port": http.port,
    });
    let mut sent = BTreeSet::new();
    let output = std::thread::scope(|scope| {
        let attack = scope
            .spawn(|| Login::new(&cluster, &hostile, 0).python_with_timeout("hostile_account.py", arguments, TIMEOUT));
        while !attack.is_finished() {
            let path = format!("/order-{}", sent.len());
            logins[sent.len() % 3]
                .sftp(&format!("put {} {path}", local.display()))
                .assert_ok();
            assert_eq!(std::fs::read(partner.home.join(&path[1..])).unwrap(), b"an order");
            sent.insert(path);
        }
        attack.join().unwrap().assert_ok()
    });
    println!("{} uploads; {}", sent.len(), output.combined());
    for accepted in ["POST keys", "POST tokens", "POST shares", "POST uploads", "LOCK dav"] {
        assert!(output.stdout.contains(accepted), "{accepted}");
    }

    let arrival = |event: &Value| {
        let is_arrival = event["event"] == "file-arrived" && event["account"] == partner.name;
        is_arrival.then(|| event["path"].as_str().unwrap().to_owned())
    };
    let mut notified = BTreeSet::new();
    while notified != sent {
        notified.extend(arrival(
            &target.expect_within("body", TIMEOUT)["body"]
                .as_str()
                .unwrap()
                .parse()
                .unwrap(),
        ));
    }
    let events: Vec<_> = (0..3).flat_map(|node| read_journal(&cluster, node)).collect();
    assert_eq!(events.iter().filter_map(arrival).collect::<BTreeSet<_>>(), sent);
    for name in ["failures-summarized", "handler-dead-letter"] {
        assert!(events.iter().any(|event| event["event"] == name), "{name}");
    }
    cluster.api(0).get(&format!("/api/v1/history/{revision}")).assert_ok();
    let history = cluster
        .api(0)
        .get(&format!("/api/v1/history?kind=account&name={}", hostile.name));
    assert_eq!(history.assert_ok().json()["entries"].as_array().unwrap().len(), 2 + 10);

    // The quota applies once to files and once to partial uploads.
    eventually("the storage is within the budget", limits::START, || {
        let used = size(&cluster.path("files")) - size(&partner.home);
        (used <= 2 * MIB).then_some(()).ok_or(format!("{used} bytes"))
    });
    let backup = cluster.path("backup");
    cli(&format!(
        "backup create {} --backup-passphrase-file -",
        backup.display()
    ));
    assert!(size(&backup) < 2 * MIB, "{}", size(&backup));
    let budget = argosy_model::catalog::AuditSettings::default().account_budget();
    for node in &cluster.nodes {
        let [journal, raft] = ["events", "cluster"].map(|folder| size(&node.data_dir.join(folder)));
        println!("journal: {journal}, Raft: {raft}, backup: {}", size(&backup));
        assert!(journal < budget + 2 * MIB && raft < 64 * MIB);
    }
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: runs alone"]
fn hostile_tenant_does_not_hurt_another_tenant_or_the_owner() {
    const BUDGET: u64 = 2 * MIB;
    let _guard = exclusive_guard();
    let cluster = tenant_budgets::start(BUDGET);
    let other = Administrator::create(&cluster, "victim-operator", "--role operator --tenant victim");
    let owner = Administrator::with_token(&cluster, &cluster.token);
    owner.run("tenant set finance --max-accounts 2");
    let command = tenant_budgets::attack(&cluster, &other, BUDGET, 45);
    let mut partner = Account::new(&cluster);
    partner.name = "victim.partner".to_owned();
    partner.home = cluster.path("files/victim/partner");
    partner.spec["tenant"] = json!(tenants::VICTIM);
    partner.spec["home"]["folder"] = json!("/victim/partner");
    partner.put(&cluster, 0);
    let _victim = tenants::populate(&cluster);
    let local = partner.write_local_file(&cluster, "order", b"an order");
    let login = Login::new(&cluster, &partner, 0);
    let revision = other
        .api
        .put("/api/v1/groups/victim.first", &json!({}))
        .assert_ok()
        .revision();

    let mut rounds = 0;
    let output = std::thread::scope(|scope| {
        let attack = scope.spawn(move || process::run_with_timeout(command, b"", 2 * TIMEOUT));
        // More rounds would use up the other tenant's own budget.
        while !attack.is_finished() && rounds < 300 {
            for (administrator, name) in [(&other, "victim.busy"), (&owner, "central")] {
                let spec = json!({"password": format!("a long enough passphrase {rounds}")});
                let api = &administrator.api;
                api.put(&format!("/api/v1/accounts/{name}?dry_run=true"), &spec)
                    .assert_ok();
                api.put(&format!("/api/v1/accounts/{name}"), &spec).assert_ok();
                api.get("/api/v1/events?limit=10").assert_ok();
                api.get("/api/v1/files?limit=10").assert_ok();
            }
            login
                .sftp(&format!("put {} /hush-{rounds}", local.display()))
                .assert_ok();
            rounds += 1;
        }
        attack.join().unwrap().assert_ok()
    });
    println!("{rounds} rounds; {}", output.combined());
    assert!(rounds >= 3);

    other.api.get(&format!("/api/v1/history/{revision}")).assert_ok();
    tenant_budgets::assert_within_budget(&cluster, BUDGET);
    let backup = cluster.path("backup");
    let arguments = [
        "backup",
        "create",
        backup.to_str().unwrap(),
        "--backup-passphrase-file",
        "-",
    ];
    cluster.cli(0, &arguments, b"a long enough passphrase").assert_ok();
    assert!(size(&backup) < 8 * MIB, "{}", size(&backup));
    let raft = size(&cluster.nodes[0].data_dir.join("cluster"));
    assert!(raft < 64 * MIB, "{raft}");
    cluster.assert_no_panics();
}
