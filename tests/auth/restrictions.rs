//! Tests account and service restrictions over SFTP: upload sizes, file names, hours, rates, allowed accounts and bans.

use std::time::Instant;

use serde_json::{Value, json};

use crate::admin::events::read_journal;
use crate::support::background::BackgroundClient;
use crate::support::cluster::SFTP_PORT;
use crate::support::{Account, Cluster, Login, Service, eventually, limits, shared_cluster};

/// Rate limit in these tests, in bytes per second.
const RATE: u64 = 512 * 1024;

fn start_client(cluster: &Cluster, account: &Account, node: usize) -> BackgroundClient {
    let mut client = Login::new(cluster, account, node).spawn_python("sftp_commands.py", json!({}));
    client.expect("started");
    client
}

/// Sends the command `line` and returns its duration in seconds. Asserts that it fails with an error that contains
/// `expected_error`, or succeeds if that is `None`.
#[track_caller]
fn check(client: &mut BackgroundClient, line: &str, expected_error: Option<&str>) -> f64 {
    client.send(line);
    let report = client.expect_within("command", limits::CLIENT);
    match (report["error"].as_str(), expected_error) {
        (None, None) => {}
        (Some(error), Some(expected_error)) if error.contains(expected_error) => {}
        _ => panic!("expected {expected_error:?}, got {report}"),
    }
    report["seconds"].as_f64().unwrap()
}

#[test]
fn oversized_upload_is_rejected_and_not_published() {
    let shared = shared_cluster();
    let mut account = Account::create(&shared);
    account.write_file("old", &[7; 50_000]);
    account.update(&shared, 0, json!({"restrictions": {"max_upload_size": 100_000}}));
    for node in [0, 1, 2] {
        let mut client = start_client(&shared, &account, node);
        check(&mut client, "put /fits 100000", None);
        check(&mut client, "size /fits 100000", None);
        check(&mut client, "put /over 100001", Some("must not exceed 100000 bytes"));
        check(&mut client, "size /over 1", Some("Errno 2"));
        check(&mut client, "append /fits 1", Some("must not exceed 100000 bytes"));
        check(
            &mut client,
            "overwrite /old 100001",
            Some("must not exceed 100000 bytes"),
        );
        check(
            &mut client,
            "truncate /fits 100001",
            Some("must not exceed 100000 bytes"),
        );
        check(&mut client, "truncate /fits 5", None);
    }
    assert!(!account.home.join("over").exists());
    // A changed limit applies to open sessions.
    let mut client = start_client(&shared, &account, 0);
    account.update(&shared, 1, json!({"restrictions": {"max_upload_size": 10}}));
    check(&mut client, "put /small 11", Some("must not exceed 10 bytes"));
    account.update(&shared, 1, json!({"restrictions": null}));
    check(&mut client, "put /small 200000", None);
}

#[test]
fn file_filters_apply_to_transfers_and_renames() {
    let shared = shared_cluster();
    let mut account = Account::create_with_links(&shared);
    account.write_file("setup.exe", b"program");
    account.write_file("notes.txt", b"text");
    std::fs::create_dir_all(account.home.join("folder.d")).unwrap();
    let restrictions = json!({"files_denied": ["*.exe"], "files_allowed": ["*.txt", "*.exe", "/^[0-9]+$/"]});
    account.update(&shared, 0, json!({"restrictions": restrictions}));
    let mut client = start_client(&shared, &account, 1);
    let denied = Some("ermission");
    check(&mut client, "put /a.txt 10", None);
    check(&mut client, "put /123 10", None);
    check(&mut client, "put /a.EXE 10", denied);
    check(&mut client, "put /a.csv 10", denied);
    check(&mut client, "get /notes.txt", None);
    check(&mut client, "get /setup.exe", denied);
    check(&mut client, "rename /notes.txt /notes.exe", denied);
    check(&mut client, "rename /setup.exe /setup.txt", denied);
    check(&mut client, "rename /notes.txt /other.txt", None);
    check(&mut client, "rename /folder.d /folder.e", None);
    check(&mut client, "link setup.exe /looks.txt", None);
    check(&mut client, "get /looks.txt", denied);
    assert!(account.home.join("setup.exe").exists());
}

/// Waits for the client's current command, asserts that it succeeded and returns its duration in seconds.
#[track_caller]
fn await_success(client: &mut BackgroundClient) -> f64 {
    let report = client.expect_within("command", limits::CLIENT);
    assert!(report["error"].is_null(), "{report}");
    report["seconds"].as_f64().unwrap()
}

/// Asserts that `seconds` is plausible for transferring `bytes` at [`RATE`].
///
/// The limiter allows a burst of a quarter of a second. A slow machine may take longer, but never less.
#[track_caller]
fn assert_rate_limited(seconds: f64, bytes: u64, description: &str) {
    let min_seconds = (bytes as f64 - 0.25 * RATE as f64) / RATE as f64;
    assert!(
        (0.9 * min_seconds..min_seconds + 10.0).contains(&seconds),
        "{description}: {bytes} bytes took {seconds} s, expected {min_seconds} s"
    );
}

/// Returns the current hour of the day in UTC.
fn current_hour() -> u64 {
    let now = std::time::SystemTime::now();
    now.duration_since(std::time::UNIX_EPOCH).unwrap().as_secs() / 3600 % 24
}

fn allowed_hours(start: u64, length: u64) -> Value {
    // The end of the day is written as 24:00.
    let from = start % 24;
    let to = (start + length - 1) % 24 + 1;
    json!({"hours": [{"from": format!("{from:02}:00"), "to": format!("{to:02}:00"), "time_zone": "UTC"}]})
}

#[test]
fn allowed_hours_reject_logins_and_close_sessions() {
    let shared = shared_cluster();
    let mut account = Account::create(&shared);
    account.update(
        &shared,
        0,
        json!({"restrictions": allowed_hours(current_hour() + 23, 4)}),
    );
    let mut client = start_client(&shared, &account, 2);
    account.update(
        &shared,
        0,
        json!({"restrictions": allowed_hours(current_hour() + 3, 2)}),
    );
    client.expect_within("ended", limits::ENFORCED);
    assert!(
        !Login::new(&shared, &account, 1).succeeds(),
        "a login succeeded outside the allowed hours"
    );
    account.update(&shared, 0, json!({"restrictions": {"hours": "any"}}));
    assert!(Login::new(&shared, &account, 1).succeeds());
}

#[test]
fn account_ban_applies_on_all_nodes_until_lifted() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let mut clients = [0, 1, 2].map(|node| start_client(&shared, &account, node));
    let path = format!("/api/v1/bans/of-{}", account.name);
    let ban = json!({"account": account.name, "reason": "a test"});
    shared
        .api(0)
        .put(&format!("{path}?wait=enforced&timeout=10s"), &ban)
        .assert_enforced();
    for client in &mut clients {
        client.expect_within("ended", limits::ENFORCED);
    }
    assert!(
        !Login::new(&shared, &account, 1).succeeds(),
        "a banned account logged in"
    );
    shared.api(1).delete(&path).assert_ok();
    crate::support::eventually("the account can log in again", limits::CLIENT, || {
        Login::new(&shared, &account, 2).attempt()
    });
}

#[test]
fn network_ban_closes_sessions_and_rejects_logins() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let banned = Login::new(&shared, &account, 0);
    let mut client = banned.spawn_python("sftp_commands.py", json!({}));
    client.expect("started");
    let mut other = start_client(&shared, &account, 0);
    let path = format!("/api/v1/bans/net-{}", account.name);
    let ban = json!({"network": format!("{}/32", banned.source_ip), "reason": "a test"});
    shared
        .api(0)
        .put(&format!("{path}?wait=enforced&timeout=10s"), &ban)
        .assert_enforced();
    client.expect_within("ended", limits::ENFORCED);
    assert!(!banned.succeeds(), "a banned address logged in");
    check(&mut other, "put /file 1", None);
    shared.api(0).delete(&path).assert_ok();
}

#[test]
#[ignore = "full: slow"]
fn service_admits_and_restricts_listed_accounts_and_groups() {
    let shared = shared_cluster();
    let listed = Account::create(&shared);
    let unlisted = Account::create(&shared);
    let mut member = Account::create(&shared);
    for (group, spec) in [("sv-inner", json!({})), ("sv-outer", json!({"groups": ["sv-inner"]}))] {
        let path = format!("/api/v1/groups/{group}?wait=enforced&timeout=10s");
        shared.api(0).put(&path, &spec).assert_enforced();
    }
    member.update(&shared, 0, json!({"groups": ["sv-outer"]}));
    let default_service = shared.api(0).get("/api/v1/services/sftp").assert_ok().json();
    let port = SFTP_PORT + 7;
    let spec = json!({
        "port": port, "host_keys": default_service["spec"]["host_keys"], "accounts": [listed.name], "groups": ["sv-inner"],
        "restrictions": {"max_upload_size": 1_000, "files_denied": ["*.exe"]},
    });
    let path = "/api/v1/services/few?wait=enforced&timeout=10s";
    shared.api(0).put(path, &spec).assert_enforced();
    let login = |account: &Account| {
        let mut login = Login::new(&shared, account, 1);
        login.server.set_port(port);
        login
    };
    assert!(!login(&unlisted).succeeds(), "an unlisted account logged in");
    for account in [&listed, &member] {
        let mut client = login(account).spawn_python("sftp_commands.py", json!({}));
        client.expect("started");
        check(&mut client, "put /a 1000", None);
        check(&mut client, "put /a 1001", Some("must not exceed 1000 bytes"));
        check(&mut client, "put /a.exe 1", Some("ermission"));
    }
    // Leaving the group closes the member's session. Other sessions stay open.
    let mut member_client = login(&member).spawn_python("sftp_commands.py", json!({}));
    let mut listed_client = login(&listed).spawn_python("sftp_commands.py", json!({}));
    member_client.expect("started");
    listed_client.expect("started");
    member.update(&shared, 0, json!({"groups": []}));
    member_client.expect_within("ended", limits::ENFORCED);
    check(&mut listed_client, "put /b 1", None);
    shared.api(0).delete("/api/v1/services/few").assert_ok();
}

#[test]
#[ignore = "full: slow"]
fn rate_limits_apply_per_account_and_direction() {
    let shared = shared_cluster();
    let mut account = Account::create(&shared);
    let rates = |name: &str| json!({"restrictions": {name: RATE}});
    let bytes = 3 * RATE;
    account.update(&shared, 0, rates("upload_rate"));
    let mut client = start_client(&shared, &account, 0);
    assert_rate_limited(check(&mut client, &format!("put /up {bytes}"), None), bytes, "upload");
    account.update(&shared, 0, rates("download_rate"));
    assert_rate_limited(check(&mut client, "get /up", None), bytes, "download");

    // Each direction has its own limit. Two uploads share one, and two concurrent downloads share the other.
    let both = json!({"restrictions": {"upload_rate": RATE, "download_rate": RATE}});
    account.update(&shared, 0, both);
    let lines = [
        format!("put /up-0 {bytes}"),
        format!("put /up-1 {bytes}"),
        "get /up".to_owned(),
        "get /up".to_owned(),
    ];
    let mut clients = lines.each_ref().map(|_| start_client(&shared, &account, 1));
    for (client, line) in clients.iter_mut().zip(&lines) {
        client.send(line);
    }
    let [up, other_up, down, other_down] = clients.each_mut().map(await_success);
    for (description, first, second) in [("uploads", up, other_up), ("downloads", down, other_down)] {
        assert_rate_limited(first.max(second), 2 * bytes, description);
        assert!(
            first.min(second) > 0.6 * first.max(second),
            "two {description} did not share the rate fairly: {first}, {second}"
        );
    }

    // Removing the limit speeds up a transfer that is already throttled.
    client.send(&format!("put /long {}", 40 * RATE));
    std::thread::sleep(std::time::Duration::from_millis(500));
    account.update(&shared, 0, json!({"restrictions": null}));
    let report = client.expect_within("command", limits::CLIENT);
    assert!(report["seconds"].as_f64().unwrap() < 35.0, "{report}");
}

#[test]
#[ignore = "full: transfers for 6 s"]
fn account_rate_limit_holds_across_nodes() {
    let shared = shared_cluster();
    let mut account = Account::create(&shared);
    account.update(&shared, 0, json!({"restrictions": {"upload_rate": RATE}}));
    let mut clients = [0, 1, 2].map(|node| start_client(&shared, &account, node));
    let start = Instant::now();
    for (node, client) in clients.iter_mut().enumerate() {
        client.send(&format!("put /up-{node} {}", 2 * RATE));
    }
    for client in &mut clients {
        await_success(client);
    }
    // 6 s, less the bursts and the overshoot while the shares settle. With a limit per node, it would be under 2 s.
    let seconds = start.elapsed().as_secs_f64();
    assert!(seconds > 4.0, "three uploads took only {seconds} s");
}

#[test]
#[ignore = "full: slow"]
fn service_enforces_session_and_connection_limits() {
    let shared = shared_cluster();
    let [first, second] = [(), ()].map(|()| Account::create(&shared));
    for (field, accepts_other_addresses) in [("max_sessions", false), ("max_connections_per_address", true)] {
        let service = Service::create(&shared, &json!({field: 1}));
        let holder = service.login(&first, 0);
        let mut client = holder.spawn_python("idle.py", json!({}));
        client.expect("started");
        let elsewhere = service.login(&second, 0);
        let same_address = Login {
            source_ip: holder.source_ip,
            ..elsewhere.clone()
        };
        assert!(
            !same_address.succeeds(),
            "{field}: a second login from the same address succeeded"
        );
        assert_eq!(
            elsewhere.succeeds(),
            accepts_other_addresses,
            "{field}: login from another address"
        );
        client.send("list /");
        assert!(
            client.expect("command")["error"].is_null(),
            "{field}: the first session stopped working"
        );

        if !accepts_other_addresses {
            let name = &service.name;
            let status = shared.cli(1, &["status"], b"").combined();
            let warning = format!("service {name} has refused logins at its limit of 1 sessions");
            assert!(status.contains(&warning), "{status}");

            let series = format!("argosy_sessions_refused_total{{service=\"{name}\"}}");
            assert!(super::preauth::metric(&shared, 0, &series) >= 2.0);
            eventually("the cause of the closed connection", limits::START, || {
                let mut events = read_journal(&shared, 0);
                events.retain(|event| event["event"] == "connection-rejected" && event["service"] == name.as_str());
                let is_named = events
                    .iter()
                    .any(|event| event.to_string().contains("too many sessions"));
                is_named.then_some(()).ok_or_else(|| format!("{events:?}"))
            });
        }
    }
}

#[test]
#[ignore = "full: waits for a limit of time"]
fn service_rate_and_hours_apply_only_to_its_sessions() {
    let shared = shared_cluster();
    let accounts = [(), ()].map(|()| Account::create(&shared));
    let mut service = Service::create(&shared, &json!({"restrictions": {"upload_rate": RATE}}));
    let mut clients = accounts.each_ref().map(|account| {
        let mut client = service.login(account, 2).spawn_python("sftp_commands.py", json!({}));
        client.expect("started");
        client
    });
    let mut elsewhere = start_client(&shared, &accounts[0], 2);
    let bytes = 3 * RATE / 2;
    // Measure from before the first upload, because each client times only its own.
    let start = Instant::now();
    for client in &mut clients {
        client.send(&format!("put /up {bytes}"));
    }
    for client in &mut clients {
        await_success(client);
    }
    assert_rate_limited(start.elapsed().as_secs_f64(), 2 * bytes, "uploads of two accounts");

    service.update(&json!({"restrictions": allowed_hours(current_hour() + 3, 2)}));
    for client in &mut clients {
        client.expect_within("ended", limits::ENFORCED);
    }
    assert!(
        !service.login(&accounts[1], 0).succeeds(),
        "a login succeeded outside the service's allowed hours"
    );
    check(&mut elsewhere, &format!("size /up {bytes}"), None);
}

#[test]
fn password_must_change_blocks_password_login() {
    let shared = shared_cluster();
    let mut account = Account::create(&shared);
    account.update(&shared, 0, json!({"password_must_change": true}));
    let login = Login::new(&shared, &account, 1);
    assert!(login.succeeds(), "the key was rejected");
    assert!(
        !login.clone().with_password().succeeds(),
        "the old password was accepted"
    );
    account.update(
        &shared,
        0,
        json!({"password": account.password, "password_must_change": false}),
    );
    assert!(login.with_password().succeeds());
}

#[test]
#[ignore = "full: slow"]
fn restrictions_of_inherited_groups_apply_to_members() {
    let shared = shared_cluster();
    let mut account = Account::create(&shared);
    let inner = format!("{}-inner", account.name);
    let outer = format!("{}-outer", account.name);
    let cli = |line: String| shared.cli(0, &crate::support::administrator::words(&line), b"");
    cli(format!(
        "group create {outer} --files-denied *.exe --max-upload-size 100B --password-min-length 40"
    ))
    .assert_ok();
    cli(format!("group create {inner} --group {outer}")).assert_ok();
    let mut client = start_client(&shared, &account, 1);
    account.update(
        &shared,
        0,
        json!({"groups": [inner], "restrictions": {"max_upload_size": 1000}}),
    );
    check(&mut client, "put /a.txt 100", None);
    check(&mut client, "put /a.exe 1", Some(""));
    check(&mut client, "put /b.txt 101", Some("must not exceed 100 bytes"));
    let refused = shared.cli(
        0,
        &["account", "password", &account.name, "--password-stdin"],
        b"correct horse battery staple\n",
    );
    assert!(refused.assert_failed().stderr.contains("40"));
    let report = cli(format!("account check-access {}", account.name)).assert_ok().stdout;
    assert!(
        report.contains(&format!("group `{outer}`: restrictions.files_denied")),
        "{report}"
    );

    let login = Login::new(&shared, &account, 2);
    cli(format!("group set {outer} --required-auth password --wait")).assert_ok();
    assert!(!login.succeeds() && login.clone().with_password().succeeds());
    cli(format!("group set {outer} --required-auth any --wait")).assert_ok();
    let mut client = start_client(&shared, &account, 1);
    cli(format!("group set {outer} --allowed-network 192.0.2.0/24 --wait")).assert_ok();
    client.expect("ended");
    assert!(!login.succeeds());
    let report = cli(format!("account check-access {} --address 10.0.0.1", account.name))
        .assert_failed()
        .stdout;
    assert!(report.lines().next().unwrap().contains(&outer), "{report}");
}
