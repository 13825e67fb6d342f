//! Lockout, outages and `identity-provider test`, with a real directory.

use serde_json::json;

use super::ldap::{assert_refused, login_as, open_session, start_cluster};
use crate::support::ldap::{Slapd, put_provider, user_dn};
use crate::support::{Account, Login, Service, concurrent_guard, eventually, limits, process};

#[test]
#[ignore = "full: slow"]
fn outage_is_reported_and_lockout_covers_directory_users() {
    let _guard = concurrent_guard();
    let cluster = start_cluster(1, &["staff"]);
    let mut slapd = Slapd::start();
    let settings = json!({"login_delay": "0s", "throttle": {"max_failures_per_account": 2}});
    let api = cluster.api(0);
    api.put("/api/v1/settings/cluster?wait=enforced", &settings)
        .assert_enforced();
    let alice = slapd.add_user(&cluster, "alice");
    let local = Account::create(&cluster);
    slapd.add_group("employees", &[user_dn("alice")]);
    let mut spec = slapd.provider_spec();
    spec["group_mappings"] = json!([{"external": "employees", "groups": ["staff"], "admin_role": "viewer"}]);
    put_provider(&cluster, "corp", &spec);

    let key = alice.key.with_extension("pub");
    let mut arguments = vec![
        "identity-provider",
        "test",
        "corp",
        "--user",
        "alice",
        "--password-stdin",
    ];
    arguments.extend(["--key-file", key.to_str().unwrap()]);
    let output = cluster.cli(0, &arguments, alice.password.as_bytes()).assert_ok().stdout;
    for expected in [
        "the password was accepted",
        "the key was accepted",
        "viewer",
        "files:/ldap/alice",
        "/staff",
    ] {
        assert!(output.contains(expected), "{expected}: {output}");
    }
    let output = cluster.cli(0, &arguments, b"wrong").assert_failed().combined();
    assert!(output.contains("the test failed"), "{output}");

    // Each request has its own connection.
    let service = Service::create_with_tls(&cluster, "http", &json!({}));
    let list = || {
        let mut curl = process::command("curl");
        let user = format!("alice:{}", alice.password);
        let url = format!("http://{}/dav/", cluster.nodes[0].socket_addr(service.port));
        curl.args(["--fail", "-X", "PROPFIND", "-H", "Depth: 0", "--user", &user, &url]);
        process::run(curl, b"").assert_ok();
    };
    list();
    slapd.stop();
    list();

    let guess = |name: &str| {
        let mut login = login_as(&cluster, &alice, name);
        login.account.password = "wrong".to_owned();
        login
    };
    for name in ["alice", "ALICE"] {
        assert_refused(&cluster, &guess(name), "provider-unavailable");
    }
    assert!(Login::new(&cluster, &local, 0).with_password().succeeds());
    let status = api.get("/api/v1/status").assert_ok().json();
    assert!(
        status["warnings"]
            .to_string()
            .contains("identity provider corp is unavailable"),
        "{status}"
    );
    let awaits = |path: &str, expected: &str| {
        eventually(expected, limits::LINE, || {
            let text = api.get(path).assert_ok().text();
            if text.contains(expected) { Ok(()) } else { Err(text) }
        });
    };
    awaits("/metrics", "argosy_identity_provider_up{provider=\"corp\"} 0");
    slapd.restart();
    assert!(
        login_as(&cluster, &alice, "alice").succeeds(),
        "the outage counted no failure"
    );
    for event in ["provider-tested", "provider-unavailable", "provider-recovered"] {
        awaits(&format!("/api/v1/events?type={event}"), "corp");
    }

    for name in ["Alice", "ALICE"] {
        assert_refused(&cluster, &guess(name), "wrong-password");
    }
    awaits("/api/v1/bans", "alice");
    assert_refused(&cluster, &login_as(&cluster, &alice, "aLiCe"), "banned");
}

#[test]
#[ignore = "full: waits for max_outage"]
fn sessions_end_after_max_outage() {
    let _guard = concurrent_guard();
    let cluster = start_cluster(1, &[]);
    let mut slapd = Slapd::start();
    let alice = slapd.add_user(&cluster, "alice");
    let mut spec = slapd.provider_spec();
    spec["recheck_interval"] = json!("1s");
    spec["max_outage"] = json!("3s");
    put_provider(&cluster, "corp", &spec);
    let _session = open_session(&Login::new(&cluster, &alice, 0));
    slapd.stop();
    let await_event = |event: &str, expected: &str| {
        eventually(event, limits::CLIENT, || {
            let text = cluster
                .api(0)
                .get(&format!("/api/v1/events?type={event}"))
                .assert_ok()
                .text();
            if text.contains(expected) { Ok(()) } else { Err(text) }
        });
    };
    await_event("session-ended", "max_outage");
    // No login is needed to notice the recovery.
    slapd.restart();
    await_event("provider-recovered", "corp");
}
