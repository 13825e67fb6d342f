//! Tests that revoking a credential or permission immediately closes or restricts the affected sessions on every node.

use serde_json::{Value, json};

use crate::support::account::{self, random_bytes};
use crate::support::background::BackgroundClient;
use crate::support::{Account, Cluster, Login, limits, shared_cluster};

/// Creates an account and opens one session on each of three nodes, with its key or its password.
fn open_three_sessions(cluster: &Cluster, by_key: bool) -> (Account, Vec<BackgroundClient>) {
    let account = Account::create(cluster);
    account.write_file("file", &random_bytes(3, 100_000));
    let clients = [0, 1, 2].map(|node| {
        let login = Login::new(cluster, &account, node);
        let login = if by_key { login } else { login.with_password() };
        let mut client = login.spawn_python("idle.py", json!({}));
        client.expect("started");
        client
    });
    (account, clients.into())
}

#[track_caller]
fn assert_all_closed(clients: &mut [BackgroundClient], description: &str) {
    for (node, client) in clients.iter_mut().enumerate() {
        let ended = client.expect_within("ended", limits::ENFORCED);
        assert!(ended["ended"].is_string(), "{description} at node {node}: {ended}");
    }
}

#[track_caller]
fn assert_all_open(clients: &mut [BackgroundClient], description: &str) {
    for (node, client) in clients.iter_mut().enumerate() {
        client.send("get /file");
        let report = client.expect("command");
        assert!(report["error"].is_null(), "{description} at node {node}: {report}");
    }
}

#[test]
fn revoked_key_closes_sessions_on_all_nodes() {
    let shared = shared_cluster();
    let (mut account, mut clients) = open_three_sessions(&shared, true);
    let second = json!({"key": account::public_key(account::test_key(1))});
    account.update(&shared, 1, json!({"keys": [second]}));
    assert_all_closed(&mut clients, "revoked key");
    assert!(
        !Login::new(&shared, &account, 0).succeeds(),
        "a revoked key was accepted"
    );
    account.key = account::test_key(1).to_owned();
    assert!(Login::new(&shared, &account, 2).succeeds(), "the new key was rejected");
}

#[test]
#[ignore = "full: slow"]
fn password_change_closes_password_sessions() {
    let shared = shared_cluster();
    let (mut account, mut clients) = open_three_sessions(&shared, false);
    let mut key_session = Login::new(&shared, &account, 0).spawn_python("idle.py", json!({}));
    key_session.expect("started");
    account.update(&shared, 2, json!({"password": "an entirely new one"}));
    assert_all_closed(&mut clients, "old password");
    assert_all_open(&mut [key_session], "key session after a password change");
    assert!(
        !Login::new(&shared, &account, 1).with_password().succeeds(),
        "the old password was accepted"
    );
    account.password = "an entirely new one".to_owned();
    for node in [0, 1, 2] {
        assert!(
            Login::new(&shared, &account, node).with_password().succeeds(),
            "node {node} rejected the new password"
        );
    }
    account.update(&shared, 0, json!({"password": null}));
    assert!(
        !Login::new(&shared, &account, 1).with_password().succeeds(),
        "a removed password was accepted"
    );
}

#[test]
fn removing_allowed_network_closes_its_sessions() {
    let shared = shared_cluster();
    let (mut account, mut clients) = open_three_sessions(&shared, true);
    account.update(&shared, 0, json!({"allowed_networks": ["127.0.0.0/8"]}));
    assert_all_open(&mut clients, "network is still allowed");
    account.update(
        &shared,
        0,
        json!({"allowed_networks": ["10.1.0.0/16", "2001:db8::/32"]}),
    );
    assert_all_closed(&mut clients, "network is no longer allowed");
    assert!(
        !Login::new(&shared, &account, 1).succeeds(),
        "an address outside the allowed networks logged in"
    );
    let here = Login::new(&shared, &account, 1);
    account.update(
        &shared,
        0,
        json!({"allowed_networks": [format!("{}/32", here.source_ip)]}),
    );
    assert!(here.succeeds());
    assert!(
        !Login::new(&shared, &account, 1).succeeds(),
        "an address adjacent to the allowed one logged in"
    );
}

#[test]
#[ignore = "full: waits for a limit of time"]
fn key_and_account_expiry_revoke_access() {
    let shared = shared_cluster();
    let soon = |seconds: u64| {
        let now = std::time::SystemTime::now()
            .duration_since(std::time::UNIX_EPOCH)
            .unwrap();
        rfc3339(now.as_secs() + seconds)
    };
    let (mut account, mut clients) = open_three_sessions(&shared, true);
    let key = account.spec["keys"][0]["key"].clone();
    account.update(&shared, 0, json!({"keys": [{"key": key, "expires_at": soon(12)}]}));
    assert_all_open(&mut clients, "key has not expired yet");
    for client in &mut clients {
        client.expect_within("ended", limits::LINE);
    }
    assert!(
        !Login::new(&shared, &account, 0).succeeds(),
        "an expired key was accepted"
    );
    assert!(Login::new(&shared, &account, 0).with_password().succeeds());
    account.update(&shared, 0, json!({"expires_at": soon(0)}));
    assert!(
        !Login::new(&shared, &account, 0).with_password().succeeds(),
        "an expired account logged in"
    );
}

/// Formats a Unix time as RFC 3339, using `date`.
fn rfc3339(seconds: u64) -> String {
    let mut command = crate::support::process::command("date");
    command.args(["-u", "+%Y-%m-%dT%H:%M:%SZ", "-d", &format!("@{seconds}")]);
    crate::support::process::run(command, b"")
        .assert_ok()
        .stdout
        .trim()
        .to_owned()
}

/// Returns the spec fields that set `grants` on the account's home.
fn home_with_grants(account: &Account, grants: Value) -> Value {
    let mut home = account.spec["home"].clone();
    home["grants"] = grants;
    json!({"home": home})
}

#[test]
fn revoked_grant_applies_to_open_sessions_and_transfers() {
    let shared = shared_cluster();
    let mut account = Account::create(&shared);
    account.write_sparse_file("long", 64 << 20);
    let mut clients: Vec<_> = [0, 1, 2]
        .map(|node| Login::new(&shared, &account, node).spawn_python("idle.py", json!({})))
        .into();
    let mut reader = Login::new(&shared, &account, 1).spawn_python("slow_get.py", json!({"path": "/long"}));
    let writer_args = json!({"path": "/held", "count": 3, "hold": true});
    let mut writer = Login::new(&shared, &account, 2).spawn_python("slow_put.py", writer_args);
    for client in &mut clients {
        client.expect("started");
        client.send("put /before");
        assert!(client.expect("command")["error"].is_null());
    }
    reader.expect("bytes");
    writer.expect("paused");
    let only_list = home_with_grants(&account, json!([{"path": "/", "allow": ["list"]}]));
    account.update(&shared, 0, only_list);
    reader.expect_within("ended", limits::ENFORCED);
    writer.send("close it");
    writer.expect("ended");
    assert!(
        !account.home.join("held").exists(),
        "an upload was published after its grant was revoked"
    );
    for client in &mut clients {
        for (line, allowed) in [
            ("list /", true),
            ("get /long", false),
            ("put /after", false),
            ("mkdir /folder", false),
            ("remove /before", false),
        ] {
            client.send(line);
            let report = client.expect("command");
            assert_eq!(report["error"].is_null(), allowed, "{report}");
        }
    }
    let reads_again = home_with_grants(&account, json!([{"path": "/", "allow": ["list", "read"]}]));
    account.update(&shared, 1, reads_again);
    for client in &mut clients {
        client.send("get /before");
        assert!(client.expect("command")["error"].is_null());
    }
}

#[test]
#[ignore = "full: slow"]
fn grants_are_inherited_deny_wins_and_default_is_deny() {
    let shared = shared_cluster();
    let mut account = Account::create(&shared);
    for folder in ["open/inner", "closed", "drop"] {
        std::fs::create_dir_all(account.home.join(folder)).unwrap();
    }
    for file in ["open/a", "open/inner/secret", "closed/b", "drop/c"] {
        account.write_file(file, b"content");
    }
    let grants = home_with_grants(
        &account,
        json!([
            {"path": "/", "allow": ["list"]},
            {"path": "/open", "allow": ["all"]},
            {"path": "/open/inner", "deny": ["read", "delete"]},
            {"path": "/drop", "allow": ["write"]},
        ]),
    );
    account.update(&shared, 0, grants);
    for node in [0, 1, 2] {
        let login = Login::new(&shared, &account, node);
        for (commands, allowed) in [
            ("get /open/a /dev/null", true),
            ("get /open/inner/secret /dev/null", false),
            ("rm /open/inner/secret", false),
            ("put /etc/hostname /open/inner/new", true),
            ("get /closed/b /dev/null", false),
            ("put /etc/hostname /closed/new", false),
            ("put /etc/hostname /open/../closed/new", false),
            ("get /drop/c /dev/null", false),
            ("rename /closed/b /open/stolen", false),
            ("rename /open/a /closed/given", false),
            ("ln /closed/b /open/linked", false),
            ("ls /closed", true),
        ] {
            let output = login.sftp(commands);
            assert_eq!(
                output.status.success(),
                allowed,
                "`{commands}` at node {node}: {}",
                output.combined()
            );
        }
    }
}

#[test]
fn login_in_progress_fails_if_account_is_disabled() {
    let shared = shared_cluster();
    for stop in ["before-auth", "before-channel"] {
        let mut account = Account::create(&shared);
        let mut clients: Vec<_> = [0, 1, 2]
            .map(|node| Login::new(&shared, &account, node).spawn_python("paused_login.py", json!({"stop": stop})))
            .into();
        for client in &mut clients {
            client.expect("paused_at");
        }
        account.update(&shared, 1, json!({"enabled": false}));
        for (node, client) in clients.iter_mut().enumerate() {
            client.send("go on");
            let ended = client.expect("ended");
            assert_eq!(
                ended["authenticated"], false,
                "{stop}, node {node}: a disabled account logged in"
            );
        }
        account.await_no_sessions(&shared, 0);
    }
}

#[test]
fn logins_racing_with_disable_leave_no_session() {
    let shared = shared_cluster();
    let mut account = Account::create(&shared);
    std::thread::scope(|scope| {
        for node in [0, 1, 2] {
            let login = Login::new(&shared, &account, node);
            scope.spawn(move || {
                let mut sessions: Vec<_> = (0..4).map(|_| login.spawn_python("idle.py", json!({}))).collect();
                for session in &mut sessions {
                    // Either the login succeeded and the session was then closed, or it was rejected and the client
                    // exited with an error.
                    std::thread::sleep(std::time::Duration::from_millis(30));
                    session.drain();
                }
                std::thread::sleep(std::time::Duration::from_secs(2));
            });
        }
        std::thread::sleep(std::time::Duration::from_millis(400));
        account.update(&shared, 0, json!({"enabled": false}));
        for node in [0, 1, 2] {
            account.await_no_sessions(&shared, node);
        }
    });
    assert_eq!(account.sessions(&shared, 0), Vec::<Value>::new());
}
