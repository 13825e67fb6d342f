//! Tests bans for password guessing. Failures are counted across nodes, and a ban applies to all nodes and can be
//! listed and removed through any.

use std::time::Duration;

use serde_json::{Value, json};

use crate::admin::events::await_event;
use crate::support::background::BackgroundClient;
use crate::support::{Account, Cluster, Login, Service, eventually, limits, process};

/// Number of failed logins from one address that triggers a ban in these tests.
const MAX_FAILURES: usize = 9;

fn start_cluster() -> Cluster {
    let cluster = Cluster::start(3);
    set_throttle(
        &cluster,
        json!({"max_failures_per_address": MAX_FAILURES, "ban_duration": "10m"}),
    );
    cluster
}

/// Sets the throttle and disables login delays, which would only slow down these tests.
fn set_throttle(cluster: &Cluster, throttle: Value) {
    let spec = json!({"login_delay": "0s", "throttle": throttle});
    let path = "/api/v1/settings/cluster?wait=enforced";
    cluster.api(0).put(path, &spec).assert_enforced();
}

/// Returns the names of all bans in the local view of `node`.
fn ban_names(cluster: &Cluster, node: usize) -> Vec<String> {
    let list = cluster
        .api(node)
        .get("/api/v1/bans?consistency=local")
        .assert_ok()
        .json();
    let objects = list["objects"].as_array().unwrap();
    objects
        .iter()
        .map(|ban| ban["name"].as_str().unwrap().to_owned())
        .collect()
}

/// Returns the number of passwords that were checked and found wrong, which excludes those rejected because of a ban.
fn count_wrong_passwords(cluster: &Cluster) -> usize {
    // The events of the latest attempts may still be queued. This one is written after them.
    let events = (0..cluster.nodes.len()).flat_map(|node| {
        let marker = cluster
            .api(node)
            .post("/api/v1/join-tokens", &json!({}))
            .assert_ok()
            .json();
        await_event(cluster, node, |event| event["name"] == marker["name"])
    });
    events
        .filter(|found| found["event"] == "login-failed" && found["reason"] == "the password is wrong")
        .count()
}

/// Returns `login` with `node` as its server.
fn on_node(cluster: &Cluster, login: &Login, node: usize) -> Login {
    let mut login = login.clone();
    login.server = Login::new(cluster, &login.account, node).server;
    login
}

/// Tries a new wrong password on `node`. Returns whether the node checked it.
fn guess(cluster: &Cluster, login: &Login, node: usize) -> bool {
    let before = count_wrong_passwords(cluster);
    on_node(cluster, login, node)
        .python("failed_logins.py", json!({"tries": 1, "names": [login.account.name]}))
        .assert_ok();
    count_wrong_passwords(cluster) > before
}

#[test]
#[ignore = "full: many failed logins"]
fn failures_across_nodes_trigger_cluster_wide_ban() {
    let cluster = start_cluster();
    let account = Account::create(&cluster);
    let attacker = Login::new(&cluster, &account, 0);
    let bystander = Login::new(&cluster, &account, 1).with_password();
    let mut idle: BackgroundClient = attacker.spawn_python("idle.py", json!({}));
    idle.expect("started");
    let checked = (0..MAX_FAILURES + 3)
        .filter(|node| guess(&cluster, &attacker, node % 3))
        .count();
    assert_eq!(checked, MAX_FAILURES, "guesses checked across three nodes");
    let name = format!("auto-address-{}", attacker.source_ip);
    for node in 0..3 {
        assert_eq!(ban_names(&cluster, node), std::slice::from_ref(&name), "node {node}");
        let login = on_node(&cluster, &attacker, node);
        assert!(login.succeeds(), "node {node} rejected a key from the banned address");
        assert!(!login.with_password().succeeds(), "node {node} accepted a password");
        assert!(bystander.succeeds(), "another address was rejected");
    }
    idle.send("list /");
    assert!(idle.expect("command")["error"].is_null(), "the ban ended a session");
    let output = cluster
        .cli(2, &["ban", "show", &name, "--output", "json"], b"")
        .assert_ok();
    assert!(output.stdout.contains("failed logins"), "{}", output.stdout);
    cluster
        .api(1)
        .delete(&format!("/api/v1/bans/{name}?wait=enforced"))
        .assert_enforced();
    assert!(
        attacker.clone().with_password().succeeds(),
        "the login failed after the ban was removed"
    );
    assert!(guess(&cluster, &attacker, 2), "the failure count was not reset");
    for index in 0..cluster.nodes.len() {
        let events = await_event(&cluster, index, |found| found["event"] == "ban-ended");
        for (event, count) in [("ban-started", 1), ("ban-ended", 1)] {
            let found = events
                .iter()
                .filter(|found| found["event"] == event && found["ban"] == name.as_str());
            assert_eq!(found.count(), count, "node {index}: {event}");
        }
        let names_ban = |found: &Value| found["event"] == "login-failed" && found["reason"].to_string().contains(&name);
        assert!(events.iter().any(names_ban), "node {index}");
    }
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: many failed logins"]
fn account_ban_blocks_passwords_but_not_keys() {
    const GUESSES: usize = 6;
    let cluster = Cluster::start(3);
    set_throttle(
        &cluster,
        json!({"max_failures_per_account": GUESSES, "ban_duration": "10m"}),
    );
    let account = Account::create(&cluster);
    let other = Account::create(&cluster);
    let owner = Login::new(&cluster, &account, 0);
    let mut idle = owner.spawn_python("idle.py", json!({}));
    idle.expect("started");
    for number in 0..GUESSES {
        let attacker = Login::new(&cluster, &account, number % 3);
        assert!(guess(&cluster, &attacker, number % 3), "guess {number}");
    }
    let name = format!("auto-account-{}", account.name);
    for node in 0..3 {
        eventually("the node lists the ban", limits::ENFORCED, || {
            let found = ban_names(&cluster, node);
            let is_known = found == std::slice::from_ref(&name);
            is_known.then_some(()).ok_or_else(|| format!("node {node}: {found:?}"))
        });
        let login = |account| Login::new(&cluster, account, node);
        assert!(
            !login(&account).with_password().succeeds(),
            "node {node} accepted the password of the banned account"
        );
        assert!(login(&account).succeeds(), "node {node} rejected the key");
        assert!(
            login(&other).with_password().succeeds(),
            "node {node} rejected another account"
        );
    }
    idle.send("list /");
    assert!(
        idle.expect("command")["error"].is_null(),
        "the ban affected an existing session"
    );
    let path = format!("/api/v1/bans/{name}?wait=enforced");
    cluster.api(1).delete(&path).assert_enforced();
    assert!(
        Login::new(&cluster, &account, 2).with_password().succeeds(),
        "the login failed after the ban was removed"
    );
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn concurrent_guesses_exceed_limit_only_by_in_flight() {
    const GUESSERS: usize = 4;
    let cluster = start_cluster();
    let account = Account::create(&cluster);
    let hosts: Vec<_> = cluster.nodes.iter().map(|node| node.address).collect();
    let total_guessers = GUESSERS * hosts.len();
    let attacker = Login::new(&cluster, &account, 0);
    let args = json!({"hosts": hosts, "threads": GUESSERS, "tries": 3});
    let output = attacker.python("parallel_guessing.py", args).assert_ok();
    let report: Value = serde_json::from_str(output.stdout.trim()).unwrap();
    assert_eq!(report["rejected"], 3 * total_guessers);
    let checked = count_wrong_passwords(&cluster);
    assert!(
        (MAX_FAILURES..MAX_FAILURES + total_guessers).contains(&checked),
        "{checked} guesses from {total_guessers} concurrent guessers were checked; the limit is {MAX_FAILURES}"
    );
}

#[test]
#[ignore = "full: slow"]
fn http2_burst_does_not_find_password_of_signed_in_account() {
    let cluster = Cluster::start(1);
    set_throttle(&cluster, json!({"max_failures_per_address": MAX_FAILURES}));
    let account = Account::create(&cluster);
    account.write_file("f", b"x");
    let service = Service::create_with_tls(&cluster, "https", &json!({}));
    let login = service.login(&account, 0);
    let statuses = |passwords: &[String]| {
        let mut curl = process::command("curl");
        curl.args(["--no-progress-meter", "--parallel", "--parallel-max", "100"]);
        for (index, password) in passwords.iter().enumerate() {
            curl.args((index > 0).then_some("--next"))
                .args([
                    "--insecure",
                    "--output",
                    "/dev/null",
                    "--write-out",
                    "%{http_version}:%{http_code}\n",
                ])
                .args(["--interface", &login.source_ip.to_string()])
                .args(["--user", &format!("{}:{password}", account.name)])
                .arg(format!("https://{}/dav/f", login.server));
        }
        process::run(curl, b"").assert_ok().stdout
    };
    assert_eq!(statuses(std::slice::from_ref(&account.password)), "2:200\n");
    let mut guesses: Vec<_> = (0..80).map(|number| format!("guess {number}")).collect();
    // Not the last one, because the runtime may run the task that it spawned last first.
    guesses.insert(60, account.password.clone());
    assert_eq!(statuses(&guesses), "2:401\n".repeat(guesses.len()));
    // The journal's rate limit may omit some of the failures.
    assert!((1..=MAX_FAILURES).contains(&count_wrong_passwords(&cluster)));
    assert_eq!(ban_names(&cluster, 0), [format!("auto-address-{}", login.source_ip)]);
}

#[test]
#[ignore = "full: slow"]
fn only_distinct_passwords_cause_ban_and_key_sessions_survive_it() {
    let cluster = Cluster::start(3);
    set_throttle(&cluster, json!({"max_failures_per_address": 2}));
    let colleague = Login::new(&cluster, &Account::create(&cluster), 0);
    let mut idle = colleague.spawn_python("idle.py", json!({}));
    idle.expect("started");
    let mut job = colleague.clone().with_password();
    job.account = Account::create(&cluster);
    job.account.password = "outdated".to_owned();
    for node in [0, 1, 2, 0] {
        assert!(!on_node(&cluster, &job, node).succeeds());
    }
    // OpenSSH treats a failure of the password dialog as its Cancel button.
    let mut cancel = job.sftp_with(&["BatchMode=no", "PreferredAuthentications=keyboard-interactive"], None);
    cancel
        .env("SSH_ASKPASS", "/bin/false")
        .env("SSH_ASKPASS_REQUIRE", "force");
    process::run(cancel, b"").assert_failed();
    await_event(&cluster, 0, |found| found["reason"] == "no password was entered");
    assert_eq!(ban_names(&cluster, 0), [""; 0]);

    assert!(guess(&cluster, &job, 0));
    eventually("the address is banned", limits::ENFORCED, || {
        let is_banned = ban_names(&cluster, 0).len() == 1;
        is_banned.then_some(()).ok_or_else(|| "no ban".to_owned())
    });
    assert!(!colleague.clone().with_password().succeeds());
    colleague.sftp("pwd").assert_ok();
    idle.send("list /");
    assert!(idle.expect("command")["error"].is_null(), "the ban ended a session");
}

#[test]
#[ignore = "full: waits for a limit of time"]
fn manual_ban_closes_sessions_and_expires() {
    let cluster = start_cluster();
    let account = Account::create(&cluster);
    let logins: Vec<_> = (0..3).map(|node| Login::new(&cluster, &account, node)).collect();
    let mut idle: Vec<_> = logins
        .iter()
        .map(|login| {
            let mut idle = login.spawn_python("idle.py", json!({}));
            idle.expect("started");
            idle
        })
        .collect();
    cluster
        .api(0)
        .put(
            "/api/v1/bans/abuse",
            &json!({"account": account.name, "reason": "abuse"}),
        )
        .assert_ok();
    for idle in &mut idle {
        idle.expect_within("ended", limits::ENFORCED);
    }
    assert!(logins.iter().all(|login| !login.succeeds()));
    for node in 0..3 {
        assert_eq!(active_bans(&cluster, node, "account"), 1, "node {node}");
        assert_eq!(active_bans(&cluster, node, "network"), 0, "node {node}");
    }
    cluster
        .api(2)
        .delete("/api/v1/bans/abuse?wait=enforced")
        .assert_enforced();
    assert!(logins.iter().all(|login| login.succeeds()));
    let network = format!("{}/32", logins[1].source_ip);
    let until = timestamp_in(Duration::from_secs(12));
    cluster
        .api(1)
        .put(
            "/api/v1/bans/short?wait=enforced",
            &json!({"network": network, "until": until}),
        )
        .assert_enforced();
    assert!((0..3).all(|node| active_bans(&cluster, node, "network") == 1));
    assert!(!logins[1].succeeds() && logins[0].succeeds());
    await_event(&cluster, 1, |found| found["event"] == "connection-banned");
    eventually("the ban has expired", limits::LINE, || logins[1].attempt());
    assert!((0..3).all(|node| active_bans(&cluster, node, "network") == 0));
    eventually("the expired ban is deleted", limits::START, || {
        let remaining = ban_names(&cluster, 0);
        remaining
            .is_empty()
            .then_some(())
            .ok_or_else(|| format!("{remaining:?}"))
    });
}

/// Returns the number of active bans for `target` from the metrics of `node`.
fn active_bans(cluster: &Cluster, node: usize, target: &str) -> u64 {
    let text = cluster.api(node).get("/metrics").text();
    let name = format!("argosy_bans{{target=\"{target}\"}} ");
    let line = text.lines().find_map(|line| line.strip_prefix(&name));
    line.unwrap_or_else(|| panic!("no line `{name}` in:\n{text}"))
        .parse()
        .unwrap()
}

/// Returns the time `from_now` in the future as an RFC 3339 timestamp.
pub fn timestamp_in(from_now: Duration) -> String {
    let now = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap();
    let millis = i64::try_from((now + from_now).as_millis()).unwrap();
    argosy_model::clock::UnixMillis(millis).to_rfc3339()
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn without_quorum_node_enforces_share_and_allow_list() {
    let cluster = start_cluster();
    let account = Account::create(&cluster);
    let allowed = Login::new(&cluster, &account, 0).with_password();
    let throttle = json!({
        "max_failures_per_address": MAX_FAILURES, "ban_duration": "10m", "exempt_networks": [format!("{}/32", allowed.source_ip)],
    });
    set_throttle(&cluster, throttle);
    let guess_past_the_limit = || {
        let guesses = json!({"tries": MAX_FAILURES + 1, "names": [account.name]});
        let output = allowed.python("failed_logins.py", guesses).assert_ok();
        let checked = output.stdout.matches("AuthenticationException").count();
        assert_eq!(
            checked,
            MAX_FAILURES + 1,
            "guesses from an allowed network: {}",
            output.stdout
        );
        assert!(allowed.succeeds(), "an allowed network was locked out");
    };
    guess_past_the_limit();
    assert_eq!(ban_names(&cluster, 0), [""; 0]);
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    eventually("the quorum is lost", limits::START, || {
        let status = cluster.api(0).get("/api/v1/status").json();
        (status["quorum"] == false)
            .then_some(())
            .ok_or_else(|| status.to_string())
    });
    let attacker = Login::new(&cluster, &account, 0);
    let mut wrong = attacker.clone().with_password();
    for number in 0..MAX_FAILURES / 3 {
        wrong.account.password = format!("wrong {number}");
        assert!(!wrong.succeeds());
    }
    assert!(
        !attacker.clone().with_password().succeeds(),
        "a password was accepted after this node's share of the failure limit was used up"
    );
    assert!(attacker.succeeds(), "the password lockout also blocked a key");
    assert!(
        Login::new(&cluster, &account, 0).with_password().succeeds(),
        "another address was rejected"
    );
    guess_past_the_limit();
}
