//! What a tenant can learn about another from metrics, and from files and objects that cross between them.

use serde_json::{Value, json};

use super::tenants::{SECRET, VICTIM, start};
use crate::support::{Account, Administrator, Cluster, Login, concurrent_guard, eventually, limits};

fn create_account(cluster: &Cluster, tenant: &str) -> Account {
    let mut account = Account::new(cluster);
    account.name = format!("{tenant}.acme");
    account.home = cluster.path(&format!("files/{tenant}/acme"));
    account.spec["tenant"] = tenant.into();
    account.spec["home"]["folder"] = format!("/{tenant}/acme").into();
    account.put(cluster, 0);
    account
}

fn transfer(tenant: Option<&str>, from: &str, to: &str, name: &str) -> Value {
    json!({"tenant": tenant, "source": {"storage": "files", "stable_for": "5s", "path": from}, "after": "delete",
        "destinations": [{"storage": "files", "path": to, "name": name}]})
}

#[test]
#[ignore = "full: slow"]
fn names_in_the_metrics_need_a_token_or_a_network() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let owner = Administrator::with_token(&cluster, &cluster.token);
    let stranger = cluster.api(0).with_token(None);
    let has_names = |api: &crate::support::AdminClient| {
        let text = api.get("/metrics").assert_ok().text();
        assert!(
            text.contains("argosy_raft_quorum 1") && text.contains("storage="),
            "{text}"
        );
        text.contains("storage=\"files\"")
    };
    assert!(!has_names(&stranger) && has_names(&owner.api));

    let tenant = json!({"folders": [{"storage": "files", "path": "/finance"}]});
    owner.api.put("/api/v1/tenants/finance", &tenant).assert_ok();
    let fiona = Administrator::create(&cluster, "fiona", "--role operator --tenant finance");
    fiona.api.get("/metrics").assert_problem(&[403]);

    owner.run("settings set --metrics-network 0.0.0.0/1 --metrics-network 128.0.0.0/1");
    assert!(!has_names(&stranger));
    owner.run("settings set --metrics-network 127.0.0.0/8");
    assert!(has_names(&stranger));
}

#[test]
#[ignore = "full: slow"]
fn file_that_crosses_between_tenants_tells_neither_of_the_other() {
    let _guard = concurrent_guard();
    let cluster = start();
    let api = cluster.api(0);
    let fiona = Administrator::create(&cluster, "fiona", "--role operator --tenant finance");
    let vera = Administrator::create(&cluster, "vera", "--role operator --tenant victim");
    let sender = create_account(&cluster, VICTIM);
    let receiver = create_account(&cluster, "finance");
    for (name, spec) in [
        (
            "finance.erp",
            transfer(Some("finance"), "/finance/in", "/finance/acme", "{sender}.csv"),
        ),
        ("bridge", transfer(None, "/victim/acme", "/finance/in", "order.csv")),
    ] {
        api.put(&format!("/api/v1/transfers/{name}?wait=enforced"), &spec)
            .assert_ok();
    }
    let file = sender.write_local_file(&cluster, "file", b"content");
    Login::new(&cluster, &sender, 0)
        .sftp(&format!("put {} hush.txt", file.display()))
        .assert_ok();
    let wait_for = |state: &str| {
        eventually(state, limits::CLIENT, || {
            let files = fiona.api.get(&format!("/api/v1/files?state={state}")).text();
            files.contains("order.csv").then_some(()).ok_or(files)
        });
    };
    wait_for("delivered");
    let login = Login::new(&cluster, &receiver, 0);
    login
        .sftp(&format!("get sender-??????????.csv {}", file.display()))
        .assert_ok();
    wait_for("collected");

    for (reader, hidden) in [
        (&fiona, [VICTIM, SECRET, "bridge"]),
        (&vera, ["finance", "order.csv", "bridge"]),
    ] {
        for path in ["events", "files", "reports/volume", "status", "transfer-status"] {
            let text = reader.api.get(&format!("/api/v1/{path}")).assert_ok().text();
            assert!(!hidden.iter().any(|word| text.contains(word)), "{path}: {text}");
        }
    }
    for query in ["account=victim.acme", "transfer=bridge", "name=hush"] {
        let path = format!("/api/v1/files?{query}");
        assert_eq!(api.get(&path).json()["files"][0]["sender"], "victim.acme", "{query}");
        assert_eq!(fiona.api.get(&path).json()["files"], json!([]), "{query}");
    }

    let mut session = login.spawn_python("sftp_commands.py", json!({}));
    session.expect("started");
    eventually("each tenant counts its own sessions", limits::CLIENT, || {
        let counts = [&fiona, &vera].map(|reader| reader.api.get("/api/v1/status").json()["sessions"].as_u64());
        (counts == [Some(1), Some(0)])
            .then_some(())
            .ok_or(format!("{counts:?}"))
    });

    let moved = transfer(Some("finance"), "/finance/a", "/finance/b", "a");
    let refusal = api.put("/api/v1/transfers/bridge", &moved).text();
    assert!(refusal.contains("cannot move into a tenant"), "{refusal}");

    // After a restart, only events tell who sent the file, and the latest is one without the sender.
    drop(session);
    cluster.nodes[0].stop();
    cluster.nodes[0].start();
    cluster.wait_ready(0);
    let next = transfer(None, "/finance/acme", "/central", "{sender}.csv");
    cluster.api(0).put("/api/v1/transfers/next", &next).assert_ok();
    eventually("a central transfer knows the sender", limits::CLIENT, || {
        std::fs::metadata(cluster.path("files/central/victim.acme.csv")).map_err(|error| error.to_string())
    });
}
