//! Mail to operators and to the contacts of partners, and schedules that are run on request.

use std::collections::BTreeMap;

use serde_json::json;

use super::reports::start;
use crate::support::concurrent_guard;

#[test]
#[ignore = "full: slow"]
fn operators_and_contacts_hear_of_a_late_file() {
    let _guard = concurrent_guard();
    let mut fixture = start();
    fixture
        .cli(
            "settings set --operator unknown@example.org --operator ops@example.org",
            "",
        )
        .assert_ok();
    let contacts = json!({"contacts": [{"email": "it@acme.example", "notify": true}]});
    fixture
        .cluster
        .api(0)
        .put("/api/v1/partners/acme", &contacts)
        .assert_ok();
    fixture
        .account
        .update(&fixture.cluster, 0, json!({"partner": "acme"}))
        .assert_enforced();
    let expected = json!({"partner": "acme", "account": fixture.account.name, "cron": "*/2 * * * * *"});
    fixture
        .cluster
        .api(0)
        .put("/api/v1/expected-files/internal", &expected)
        .assert_ok();

    let mut pages = BTreeMap::new();
    while pages.len() < 2 {
        let message = fixture.servers.expect("recipients");
        let address = message["recipients"][0].as_str().unwrap().to_owned();
        pages.insert(address, message["html"].as_str().unwrap().to_owned());
    }
    assert!(pages.values().all(|page| page.contains(">Initech</p>")), "{pages:?}");
    for part in ["internal", "/console/partners/acme"] {
        assert!(pages["ops@example.org"].contains(part), "{pages:?}");
        assert!(!pages["it@acme.example"].contains(part), "{pages:?}");
    }
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn schedules_run_on_request_and_their_mistakes_only_warn() {
    let _guard = concurrent_guard();
    let mut fixture = start();
    for (name, to) in [("yearly", "audit@example.org"), ("wrong", "unknown@example.org")] {
        let spec = json!({"report": "volume", "cron": "0 0 29 2 *", "period": "1d", "to": [to]});
        fixture
            .cluster
            .api(0)
            .put(&format!("/api/v1/report-schedules/{name}"), &spec)
            .assert_ok();
    }
    let backup = json!({"storage": "files", "folder": "/backups", "passphrase": "a long passphrase"});
    fixture
        .cluster
        .api(0)
        .put("/api/v1/backup-schedules/daily", &backup)
        .assert_ok();
    fixture.upload(&["a.csv", "b.csv"]);
    fixture.cli("report schedule send yearly", "").assert_ok();
    let message = fixture.servers.expect("recipients");
    assert!(
        message["body"].as_str().unwrap().starts_with("Received: 2"),
        "{message}"
    );
    fixture.cli("report schedule send wrong", "").assert_failed();
    fixture.cli("backup schedule run daily", "").assert_ok();
    let all = fixture.cluster.api(0).get("/api/v1/schedule-status").assert_ok().json();
    for status in [&all["reports"][1], &all["backups"][0]] {
        assert!(
            status["last_run"].is_string() && status["next_run"].is_string(),
            "{all}"
        );
    }
    let status = fixture.cli("status", "").assert_ok().combined();
    assert!(status.contains("No such user"), "{status}");

    fixture.cluster.api(0).delete("/api/v1/smtp-servers/mail").assert_ok();
    for line in [
        "report schedule set yearly --period 2d",
        "report schedule show yearly",
        "status",
    ] {
        let output = fixture.cli(line, "").assert_ok().combined();
        assert!(output.contains("there is no mail server"), "{output}");
    }
}
