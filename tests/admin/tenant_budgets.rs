//! A tenant's administrator uses up its share of the admin API and of the audit log.

use std::process::Command;
use std::time::Duration;

use serde_json::json;

use super::events::read_journal;
use super::tenants::{self, SECRET, VICTIM};
use crate::support::administrator::words;
use crate::support::client::python_command;
use crate::support::cluster::ADMIN_PORT;
use crate::support::{Administrator, Cluster, concurrent_guard, process};

/// Starts a node with two tenants, whose requests may each cause `budget` bytes of events.
pub fn start(budget: u64) -> Cluster {
    let cluster = tenants::start();
    let line = format!("settings set --audit-account-budget {}B --wait", 4 * budget);
    cluster.cli(0, &words(&line), b"").assert_ok();
    let account = json!({"tenant": "finance", "password": "a long enough passphrase"});
    cluster
        .api(0)
        .put("/api/v1/accounts/finance.leaked", &account)
        .assert_ok();
    cluster
}

/// Creates `mallory`, an operator of `finance`, and returns the command of her attack.
pub fn attack(cluster: &Cluster, other: &Administrator<'_>, budget: u64, seconds: u64) -> Command {
    let mallory = Administrator::create(cluster, "mallory", "--role operator --tenant finance");
    let viewer = Administrator::create(cluster, "viola", "--role viewer --tenant finance");
    let account = cluster.api(0).get("/api/v1/accounts/finance.leaked");

    let node = &cluster.nodes[0];
    let arguments = json!({
        "host": node.socket_addr(ADMIN_PORT).ip(), "port": ADMIN_PORT, "ca": node.data_dir.join("cluster/ca.crt"),
        "token": mallory.token, "others": [other.token, cluster.token], "hidden": [VICTIM, SECRET],
        "viewer": viewer.token, "budget": budget, "seconds": seconds,
        "account_revision": account.assert_ok().json()["revision"].as_u64().unwrap(),
    });
    python_command("hostile_tenant.py", &arguments.to_string())
}

/// Asserts that the events of `mallory` have reached `budget` but not exceeded its reserve.
pub fn assert_within_budget(cluster: &Cluster, budget: u64) {
    let mut total = 0;
    for event in read_journal(cluster, 0) {
        if event["actor"] == "mallory" {
            let size = event.to_string().len() as u64;
            assert!(event["event"] != "audit-read" || size < 2048, "{event}");
            total += size;
        }
    }
    assert!((budget / 2..2 * budget).contains(&total), "{total}");
}

#[test]
#[ignore = "full: repeats a rule in a tenant"]
fn tenant_gets_only_its_share_and_can_still_revoke() {
    const BUDGET: u64 = 256 * 1024;
    let _guard = concurrent_guard();
    let cluster = start(BUDGET);
    let other = Administrator::create(&cluster, "vera", "--role auditor --tenant victim");
    let command = attack(&cluster, &other, BUDGET, 0);
    process::run_with_timeout(command, b"", Duration::from_secs(180)).assert_ok();
    assert_within_budget(&cluster, BUDGET);
}

#[test]
#[ignore = "full: repeats a rule in a tenant"]
fn rollback_says_what_the_history_of_a_tenant_has_lost() {
    let _guard = concurrent_guard();
    let cluster = tenants::start();
    let owner = Administrator::with_token(&cluster, &cluster.token);
    owner.run("tenant set finance --max-accounts 1");
    let fiona = Administrator::create(&cluster, "fiona", "--role operator --tenant finance");
    let revision = fiona
        .api
        .put("/api/v1/groups/finance.old", &json!({}))
        .assert_ok()
        .revision();
    fiona.api.delete("/api/v1/groups/finance.old").assert_ok();
    for edit in 0..8 {
        let grant = |number: u32| json!({"path": format!("/{edit}-{number:0200}").repeat(4), "allow": ["list"]});
        let spec = json!({"grants": Vec::from_iter((0..190).map(grant))});
        fiona.api.put("/api/v1/groups/finance.large", &spec).assert_ok();
    }

    let path = "/api/v1/rollback?dry_run=true";
    let whole = owner.api.post(path, &json!({"revision": revision})).assert_ok().json();
    assert!(whole["warnings"].to_string().contains("tenant `finance`"), "{whole}");
    let one = json!({"revision": revision, "objects": [{"kind": "group", "name": "finance.old"}]});
    owner.api.post(path, &one).assert_problem(&[410]);
}
