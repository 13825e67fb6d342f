//! Changes that need a second administrator, and the attempts to get around that.

use serde_json::{Value, json};

use crate::support::administrator::words;
use crate::support::process::CommandOutput;
use crate::support::{Administrator, Cluster, concurrent_guard, eventually, limits};

/// Returns the ID of the request that a command has made.
#[track_caller]
fn request_id(output: &CommandOutput) -> String {
    assert_eq!(output.status.code(), Some(9), "{}", output.combined());
    let rest = output.stderr.split_once("change request ").unwrap().1;
    rest.split(';').next().unwrap().to_owned()
}

#[track_caller]
pub fn request(administrator: &Administrator<'_>, line: &str) -> String {
    request_id(&administrator.cli(&format!("{line} --reason CHG-1")))
}

fn state(administrator: &Administrator<'_>, id: &str) -> Value {
    administrator.api.get(&format!("/api/v1/change-requests/{id}")).json()["request"]["state"].take()
}

/// Creates the owners anna and bert, and then runs `lines` on the local socket.
fn set_up<'a>(cluster: &'a Cluster, lines: &[&str]) -> [Administrator<'a>; 2] {
    let owners = ["anna", "bert"].map(|name| Administrator::create(cluster, name, "--role owner"));
    for line in lines {
        cluster.cli(0, &words(line), b"").assert_ok();
    }
    owners
}

#[test]
#[ignore = "full: slow"]
fn applies_exactly_what_a_second_person_has_reviewed() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let viewer = Administrator::create(&cluster, "vic", "--role auditor");
    let [anna, bert] = set_up(
        &cluster,
        &[
            "group create partners",
            "account create acme --home-storage files",
            "settings set --approval true",
        ],
    );
    let change = "account set acme --allowed-network 192.0.2.0/24";
    anna.assert_refused(change, "--reason");
    assert!(anna.run(&format!("{change} --dry-run")).contains("needs the approval"));
    let id = request(&anna, change);
    let first = id.clone();
    assert!(!anna.run("account show acme").contains("192.0.2.0"));
    let review = bert.run(&format!("change-request show {id}"));
    assert!(
        ["by anna", "CHG-1", "can now only log in from 192.0.2.0/24"]
            .iter()
            .all(|part| review.contains(part)),
        "{review}"
    );
    anna.assert_refused(&format!("change-request approve {id}"), "your own request");
    viewer.assert_refused(&format!("change-request approve {id}"), "operator");
    bert.assert_refused(&format!("change-request approve {id} --digest 00"), "other effects");

    cluster.nodes[0].kill();
    cluster.nodes[0].start();
    cluster.wait_ready(0);
    bert.run(&format!("change-request approve {id} --wait"));
    assert!(anna.run("account show acme").contains("192.0.2.0/24"));
    bert.assert_refused(&format!("change-request approve {id}"), "is approved");
    for line in ["history --limit 1", "report changes"] {
        let output = viewer.run(line);
        assert!(
            output
                .lines()
                .any(|line| line.contains("anna") && line.contains("bert")),
            "{output}"
        );
    }

    // The group decides what the request means.
    let id = request(&anna, "account set acme --group partners");
    let mount = request(
        &anna,
        "group mount add partners --path /all --storage files --folder /all --allow read",
    );
    bert.run(&format!("change-request approve {mount}"));
    bert.assert_refused(&format!("change-request approve {id}"), "outdated");
    let id = request(&anna, "account set acme --description later");
    anna.run("account disable acme");
    assert_eq!(state(&bert, &id), "outdated");
    anna.run("ban create now --network 192.0.2.7 --reason attack");

    let id = request(&anna, "account enable acme");
    bert.run(&format!("change-request reject {id} --reason no"));
    assert_eq!(state(&anna, &id), "rejected");
    let id = request(&anna, &format!("history rollback {first} --object account/acme --yes"));
    anna.run(&format!("change-request withdraw {id}"));
    assert_eq!(state(&bert, &id), "withdrawn");

    anna.run("node job pause");
    let id = request(&anna, "node job resume");
    assert!(bert.run(&format!("change-request show {id}")).contains("resume jobs"));
    bert.run(&format!("change-request approve {id}"));

    const PASSWORD: &str = "the partner's own password";
    let spec = json!({"type": "ftp", "host": "partner.invalid", "username": "u", "password": PASSWORD});
    let document = json!({"objects": [{"kind": "storage", "name": "partner", "spec": spec}]}).to_string();
    let pending = anna
        .api
        .request(
            "POST",
            "/api/v1/apply",
            &[("argosy-reason", "%C3%A9")],
            document.as_bytes(),
        )
        .unwrap()
        .assert_problem(&[202]);
    let id = pending.json()["change_request"].to_string();
    let review = bert.run(&format!("change-request show {id} -o json"));
    assert!(
        review.contains("partner.invalid") && review.contains('é') && !review.contains(PASSWORD),
        "{review}"
    );
    let mut grep = crate::support::process::command("grep");
    grep.args(["-rlF", PASSWORD]).arg(&cluster.nodes[0].data_dir);
    assert_eq!(crate::support::process::run(grep, b"").stdout, "");
    bert.run(&format!("change-request approve {id}"));

    let id = request(&anna, "account delete acme");
    cluster.nodes[0].stop();
    cluster.nodes[0].start_days_ahead(8);
    cluster.wait_ready(0);
    eventually("the expiry", limits::LINE, || {
        (state(&bert, &id) == "expired")
            .then_some(())
            .ok_or("pending".to_owned())
    });
    bert.assert_refused(&format!("change-request approve {id}"), "expired");
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: slow"]
fn one_person_cannot_get_around_approval() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let [anna, bert] = set_up(&cluster, &["account create acme"]);
    let token = |output: &str| Administrator::with_token(&cluster, output);
    // What anna has prepared before approval was turned on.
    anna.run("administrator create puppet --role owner");
    let puppet = token(&anna.run("administrator token create puppet --administrator puppet"));
    puppet.run("administrator create grandchild --role owner");
    let grandchild = token(&puppet.run("administrator token create grandchild --administrator grandchild"));
    let second = token(&anna.run("administrator token create second --administrator anna"));
    let as_bert = token(&anna.run("administrator token create as-bert --administrator bert"));
    anna.run("settings set --approval true");

    let id = request(&anna, "account set acme --description x");
    for (approver, expected) in [
        (&second, "your own"),
        (&puppet, "credential"),
        (&grandchild, "credential"),
        (&as_bert, "credential"),
    ] {
        approver.assert_refused(&format!("change-request approve {id}"), expected);
    }
    let by_puppet = request(&puppet, "account delete acme");
    for approver in [&anna, &as_bert] {
        approver.assert_refused(&format!("change-request approve {by_puppet}"), "credential");
    }
    for line in [
        "settings set --approval false",
        "administrator create another --role owner",
        "administrator set bert --enabled false --role viewer",
        "administrator token rotate bert",
        "node join-token create",
    ] {
        request(&anna, line);
    }
    // Disabling never waits, but nothing can come along with it.
    request(&anna, "account set acme --enabled false --description x");
    let provider = json!({"type": "http", "url": "https://example.org/", "allowed_groups": "any", "group_mappings": [{"external": "x", "admin_role": "owner"}]});
    anna.api
        .put("/api/v1/identity-providers/own", &provider)
        .assert_problem(&[422]);
    anna.api
        .post("/api/v1/backups", &json!({"passphrase": "a long backup passphrase"}))
        .assert_problem(&[403]);
    anna.api
        .get("/api/v1/export?with_credentials=true")
        .assert_problem(&[403]);
    anna.assert_refused("report access --mail-to eve@example.org", "reports need approval");
    anna.assert_refused(
        "account delete acme --emergency-override --reason x",
        "only on the local socket",
    );

    // A token that bert has approved is still one that anna knows.
    let pending = anna.cli("administrator token create later --administrator bert --reason x");
    let later = token(&pending.stdout);
    later.api.get("/api/v1/whoami").assert_problem(&[401]);
    bert.run(&format!("change-request approve {}", request_id(&pending)));
    later.assert_refused(&format!("change-request approve {id}"), "credential");

    let local = |line: &str| cluster.cli(0, &words(line), b"");
    request_id(&local("account delete acme --reason x"));
    local("account delete acme --emergency-override").assert_failed();
    local("account delete acme --emergency-override --reason INC-7").assert_ok();
    assert!(bert.run("history --limit 1").contains("(override)"));
    assert!(
        bert.api
            .get("/metrics")
            .text()
            .contains("argosy_approval_overrides_total 1")
    );
    eventually("the event", limits::LINE, || {
        let events = bert.run("events search --type approval-overridden --severity critical");
        events.contains("INC-7").then_some(()).ok_or(events)
    });
}

#[test]
#[ignore = "full: repeats a rule in a tenant"]
fn administrators_of_a_tenant_decide_only_its_requests() {
    let _guard = concurrent_guard();
    let cluster = super::tenants::start();
    let [fiona, frank] =
        ["fiona", "frank"].map(|name| Administrator::create(&cluster, name, "--role operator --tenant finance"));
    let vera = Administrator::create(&cluster, "vera", "--role operator --tenant victim");
    let [anna, _] = set_up(
        &cluster,
        &["account create acme --tenant finance", "settings set --approval true"],
    );
    request(&vera, "account create victim.other --home-storage files");
    request(&anna, "account set acme --tenant none");
    let id = request(&fiona, "account set acme --description x");
    assert_eq!(frank.run("change-request list").lines().count(), 2);
    vera.assert_refused(&format!("change-request approve {id}"), "does not exist");
    frank.run(&format!("change-request approve {id}"));

    // A request ends with the token that made it, which its owner can revoke at once.
    let id = request(&anna, "account set acme --description stolen");
    anna.run("administrator token delete anna");
    frank.assert_refused(&format!("change-request approve {id}"), "outdated");
}
