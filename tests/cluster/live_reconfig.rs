//! A change made on one node is enforced on every node while transfers are running.

use std::time::{Duration, Instant};

use serde_json::json;

use crate::support::{Account, Cluster, Login, concurrent_guard, eventually, limits, shared_cluster};

/// File size large enough that a slow reader does not reach the end during a test.
const LARGE_FILE_BYTES: u64 = 64 << 20;

#[test]
fn new_account_can_log_in_on_other_nodes_immediately() {
    let shared = shared_cluster();
    for (create_node, login_node) in [(0, 1), (0, 2), (1, 0), (2, 1)] {
        let account = Account::new(&shared);
        account.put(&shared, create_node);
        assert!(
            Login::new(&shared, &account, login_node).succeeds(),
            "an account created on node {create_node} was rejected on node {login_node}"
        );
        assert!(Login::new(&shared, &account, login_node).with_password().succeeds());
    }
}

#[test]
fn disabling_account_aborts_downloads_on_all_nodes() {
    let shared = shared_cluster();
    let mut account = Account::create(&shared);
    account.write_sparse_file("long", LARGE_FILE_BYTES);
    let mut readers: Vec<_> = [0, 1, 0, 2]
        .map(|index| Login::new(&shared, &account, index).spawn_python("slow_get.py", json!({"path": "/long"})))
        .into();
    for reader in &mut readers {
        reader.expect("bytes");
    }
    let started = Instant::now();
    account.update(&shared, 2, json!({"enabled": false}));
    let elapsed = started.elapsed();
    for reader in &mut readers {
        let ended = reader.expect_within("ended", limits::ENFORCED);
        assert_ne!(ended["ended"], "end of file", "{ended}");
    }
    assert!(elapsed < Duration::from_secs(3), "enforcing took {elapsed:?}");
    account.await_no_sessions(&shared, 1);
    for index in [0, 1, 2] {
        assert!(
            !Login::new(&shared, &account, index).succeeds(),
            "a disabled account logged in on node {index}"
        );
    }
    account.update(&shared, 0, json!({"enabled": true}));
    assert!(
        Login::new(&shared, &account, 2).succeeds(),
        "a re-enabled account was rejected"
    );
}

#[test]
fn deleting_account_closes_sessions_on_all_nodes() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let mut idle: Vec<_> = [0, 1, 2]
        .map(|index| Login::new(&shared, &account, index).spawn_python("idle.py", json!({})))
        .into();
    for client in &mut idle {
        client.expect("started");
    }
    let path = format!("{}?wait=enforced", account.api_path());
    shared.api(1).delete(&path).assert_enforced();
    for client in &mut idle {
        client.expect_within("ended", limits::ENFORCED);
    }
    assert!(!Login::new(&shared, &account, 0).succeeds());
}

#[test]
fn upload_of_disabled_account_is_not_published() {
    let shared = shared_cluster();
    let mut account = Account::create(&shared);
    account.write_file("existing", b"the old content");
    let arguments = json!({"path": "/existing", "pause": 0.01});
    let mut writer = Login::new(&shared, &account, 1).spawn_python("slow_put.py", arguments);
    writer.expect("bytes");
    let hold_arguments = json!({"path": "/new", "count": 3, "hold": true});
    let mut holder = Login::new(&shared, &account, 0).spawn_python("slow_put.py", hold_arguments);
    holder.expect("paused");
    account.update(&shared, 2, json!({"enabled": false}));
    writer.expect_within("ended", limits::ENFORCED);
    holder.send("close it");
    holder.expect("ended");
    assert_eq!(
        std::fs::read(account.home.join("existing")).unwrap(),
        b"the old content"
    );
    assert!(!account.home.join("new").exists(), "a revoked upload was published");
}

#[test]
fn unrelated_change_does_not_disturb_session() {
    let shared = shared_cluster();
    let mut account = Account::create(&shared);
    let mut other = Account::create(&shared);
    account.write_sparse_file("long", LARGE_FILE_BYTES);
    let arguments = json!({"path": "/long", "pause": 0.005});
    let mut reader = Login::new(&shared, &account, 0).spawn_python("slow_get.py", arguments);
    let mut idle = Login::new(&shared, &account, 1)
        .with_password()
        .spawn_python("idle.py", json!({}));
    reader.expect("bytes");
    idle.expect("started");
    other.update(&shared, 1, json!({"enabled": false}));
    account.update(&shared, 1, json!({"max_sessions": 50}));
    account.update(&shared, 2, json!({"allowed_networks": ["127.0.0.0/8"]}));
    let second = crate::support::account::public_key(crate::support::account::test_key(1));
    let first = account.spec["keys"][0].clone();
    account.update(&shared, 2, json!({"keys": [first, {"key": second}]}));
    let from = reader.expect("bytes")["bytes"].as_u64().unwrap();
    let to = eventually("the transfer continues", limits::LINE, || {
        let bytes = reader.expect("bytes")["bytes"].as_u64().unwrap();
        if bytes > from + (1 << 20) {
            Ok(bytes)
        } else {
            Err(format!("{bytes}"))
        }
    });
    assert!(to > from);
    assert!(reader.drain().iter().all(|report| report.get("ended").is_none()));
    idle.send("list /");
    assert!(idle.expect("command")["error"].is_null());
}

#[test]
fn sessions_are_listed_and_closed_from_any_node() {
    let shared = shared_cluster();
    let account = Account::create(&shared);
    let mut clients: Vec<_> = [0, 1, 2]
        .map(|index| Login::new(&shared, &account, index).spawn_python("idle.py", json!({})))
        .into();
    for client in &mut clients {
        client.expect("started");
    }
    for index in [0, 1, 2] {
        let sessions = account.sessions(&shared, index);
        let mut nodes: Vec<_> = sessions
            .iter()
            .map(|session| session["node"].as_str().unwrap())
            .collect();
        nodes.sort_unstable();
        assert_eq!(nodes, ["n1", "n2", "n3"], "as listed by node {index}: {sessions:?}");
    }
    let session_on_n2 = account
        .sessions(&shared, 0)
        .into_iter()
        .find(|session| session["node"] == "n2")
        .unwrap();
    let close_path = format!("/api/v1/sessions/{}/close", session_on_n2["id"].as_str().unwrap());
    shared.api(2).post(&close_path, &json!({})).assert_ok();
    clients[1].expect_within("ended", limits::ENFORCED);
    eventually("the session is closed", limits::LINE, || {
        let response = shared.api(2).post(&close_path, &json!({}));
        if response.status == 404 {
            Ok(())
        } else {
            Err(response.text())
        }
    });
    assert_eq!(account.sessions(&shared, 0).len(), 2);
    for client in [0, 2] {
        clients[client].send("list /");
        assert!(clients[client].expect("command")["error"].is_null());
    }
}

#[test]
fn account_session_limit_is_cluster_wide() {
    let shared = shared_cluster();
    let mut account = Account::create(&shared);
    account.update(&shared, 0, json!({"max_sessions": 2}));
    let mut clients: Vec<_> = [0, 1]
        .map(|index| Login::new(&shared, &account, index).spawn_python("idle.py", json!({})))
        .into();
    for client in &mut clients {
        client.expect("started");
    }
    for index in [0, 1, 2] {
        assert!(
            !Login::new(&shared, &account, index).succeeds(),
            "a third session was accepted on node {index}"
        );
    }
    drop(clients.pop());
    let login = Login::new(&shared, &account, 2);
    eventually("a session slot is released", limits::SLOT_RELEASE, || login.attempt());
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn session_slots_are_released_when_node_stops_or_dies() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let killed = cluster.leader(0);
    let [stopped, survivor] = [1, 2].map(|next| (killed + next) % 3);
    // Opens the only session that an account is allowed. Also returns a login on another node, which is rejected until
    // that slot is released.
    let occupy_slot = |index: usize| {
        let mut account = Account::create(&cluster);
        account.update(&cluster, survivor, json!({"max_sessions": 1}));
        let mut client = Login::new(&cluster, &account, index).spawn_python("idle.py", json!({}));
        client.expect("started");
        let blocked_login = Login::new(&cluster, &account, survivor);
        assert!(!blocked_login.succeeds(), "a second session was accepted");
        (client, blocked_login)
    };
    let (_client, blocked_login) = occupy_slot(stopped);
    cluster.nodes[stopped].stop();
    blocked_login
        .attempt()
        .expect("the stopped node's slot was not released");
    cluster.nodes[stopped].start();
    cluster.wait_ready(stopped);
    let (_client, blocked_login) = occupy_slot(killed);
    cluster.nodes[killed].kill();
    eventually(
        "the killed node's slot is released",
        limits::SLOT_RELEASE_AFTER_KILL,
        || blocked_login.attempt(),
    );
    cluster.assert_no_panics();
}
