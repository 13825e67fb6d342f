//! A change on one node is enforced on every node, while transfers run.

use std::time::{Duration, Instant};

use serde_json::json;

use crate::support::{Account, Cluster, Login, among_others, eventually, limits, shared};

/// Large enough that a slow reader does not reach its end during a test.
const LONG_BYTES: u64 = 64 << 20;

#[test]
fn an_account_made_on_one_node_signs_in_on_the_others_at_once() {
    let shared = shared();
    for (made, used) in [(0, 1), (0, 2), (1, 0), (2, 1)] {
        let account = Account::new(&shared);
        account.tell(&shared, made);
        assert!(
            Login::new(&shared, &account, used).works(),
            "made on node {made}, refused on node {used}"
        );
        assert!(Login::new(&shared, &account, used).by_password().works());
    }
}

#[test]
fn disabling_an_account_on_one_node_ends_its_downloads_on_all() {
    let shared = shared();
    let mut account = Account::create(&shared);
    account.plant_long("long", LONG_BYTES);
    let mut readers: Vec<_> = [0, 1, 0, 2]
        .map(|at| Login::new(&shared, &account, at).talk("slow_get.py", json!({"path": "/long"})))
        .into();
    for reader in &mut readers {
        reader.expect("bytes");
    }
    let begun = Instant::now();
    account.change(&shared, 2, json!({"enabled": false}));
    let answered = begun.elapsed();
    for reader in &mut readers {
        let ended = reader.within("ended", limits::ENFORCED);
        assert_ne!(ended["ended"], "end of file", "{ended}");
    }
    assert!(answered < Duration::from_secs(3), "enforcing took {answered:?}");
    account.await_no_sessions(&shared, 1);
    for at in [0, 1, 2] {
        assert!(
            !Login::new(&shared, &account, at).works(),
            "a disabled account signs in at node {at}"
        );
    }
    account.change(&shared, 0, json!({"enabled": true}));
    assert!(
        Login::new(&shared, &account, 2).works(),
        "an account that was enabled again is refused"
    );
}

#[test]
fn deleting_an_account_ends_its_sessions_on_all_nodes() {
    let shared = shared();
    let account = Account::create(&shared);
    let mut idle: Vec<_> = [0, 1, 2]
        .map(|at| Login::new(&shared, &account, at).talk("idle.py", json!({})))
        .into();
    for client in &mut idle {
        client.expect("started");
    }
    let path = format!("{}?wait=enforced", account.path());
    shared.api(1).delete(&path).enforced();
    for client in &mut idle {
        client.within("ended", limits::ENFORCED);
    }
    assert!(!Login::new(&shared, &account, 0).works());
}

#[test]
fn an_upload_of_a_disabled_account_is_not_published() {
    let shared = shared();
    let mut account = Account::create(&shared);
    account.plant("kept", b"the old content");
    let arguments = json!({"path": "/kept", "pause": 0.01});
    let mut writer = Login::new(&shared, &account, 1).talk("slow_put.py", arguments);
    writer.expect("bytes");
    let holding = json!({"path": "/new", "count": 3, "hold": true});
    let mut holder = Login::new(&shared, &account, 0).talk("slow_put.py", holding);
    holder.expect("holding");
    account.change(&shared, 2, json!({"enabled": false}));
    writer.within("ended", limits::ENFORCED);
    holder.say("close it");
    holder.expect("ended");
    assert_eq!(std::fs::read(account.home.join("kept")).unwrap(), b"the old content");
    assert!(!account.home.join("new").exists(), "a revoked upload was published");
}

#[test]
fn a_change_that_does_not_concern_a_session_does_not_disturb_it() {
    let shared = shared();
    let mut account = Account::create(&shared);
    let mut other = Account::create(&shared);
    account.plant_long("long", LONG_BYTES);
    let arguments = json!({"path": "/long", "pause": 0.005});
    let mut reader = Login::new(&shared, &account, 0).talk("slow_get.py", arguments);
    let mut idle = Login::new(&shared, &account, 1)
        .by_password()
        .talk("idle.py", json!({}));
    reader.expect("bytes");
    idle.expect("started");
    other.change(&shared, 1, json!({"enabled": false}));
    account.change(&shared, 1, json!({"max_sessions": 50}));
    account.change(&shared, 2, json!({"allowed_networks": ["127.0.0.0/8"]}));
    let second = crate::support::account::public(crate::support::account::key(1));
    let first = account.spec["keys"][0].clone();
    account.change(&shared, 2, json!({"keys": [first, {"key": second}]}));
    let from = reader.expect("bytes")["bytes"].as_u64().unwrap();
    let to = eventually("the transfer goes on", limits::LINE, || {
        let bytes = reader.expect("bytes")["bytes"].as_u64().unwrap();
        if bytes > from + (1 << 20) {
            Ok(bytes)
        } else {
            Err(format!("{bytes}"))
        }
    });
    assert!(to > from);
    assert!(reader.drain().iter().all(|report| report.get("ended").is_none()));
    idle.say("list /");
    assert!(idle.expect("did")["error"].is_null());
}

#[test]
fn sessions_of_all_nodes_are_listed_on_each_and_closed_from_any() {
    let shared = shared();
    let account = Account::create(&shared);
    let mut clients: Vec<_> = [0, 1, 2]
        .map(|at| Login::new(&shared, &account, at).talk("idle.py", json!({})))
        .into();
    for client in &mut clients {
        client.expect("started");
    }
    for at in [0, 1, 2] {
        let sessions = account.sessions(&shared, at);
        let mut nodes: Vec<_> = sessions
            .iter()
            .map(|session| session["node"].as_str().unwrap())
            .collect();
        nodes.sort_unstable();
        assert_eq!(nodes, ["n1", "n2", "n3"], "as node {at} sees it: {sessions:?}");
    }
    let of_second = account
        .sessions(&shared, 0)
        .into_iter()
        .find(|session| session["node"] == "n2")
        .unwrap();
    let close = format!("/api/v1/sessions/{}/close", of_second["id"].as_str().unwrap());
    shared.api(2).post(&close, &json!({})).ok();
    clients[1].within("ended", limits::ENFORCED);
    assert_eq!(account.sessions(&shared, 0).len(), 2);
    eventually("the session is gone", limits::LINE, || {
        let answer = shared.api(2).post(&close, &json!({}));
        if answer.status == 404 {
            Ok(())
        } else {
            Err(answer.text())
        }
    });
    for client in [0, 2] {
        clients[client].say("list /");
        assert!(clients[client].expect("did")["error"].is_null());
    }
}

#[test]
fn the_session_limit_of_an_account_holds_over_all_nodes() {
    let shared = shared();
    let mut account = Account::create(&shared);
    account.change(&shared, 0, json!({"max_sessions": 2}));
    let mut clients: Vec<_> = [0, 1]
        .map(|at| Login::new(&shared, &account, at).talk("idle.py", json!({})))
        .into();
    for client in &mut clients {
        client.expect("started");
    }
    for at in [0, 1, 2] {
        assert!(
            !Login::new(&shared, &account, at).works(),
            "a third session was begun on node {at}"
        );
    }
    drop(clients.pop());
    let elsewhere = Login::new(&shared, &account, 2);
    eventually("a place is free again", limits::PLACE_FREE, || elsewhere.tried());
}

#[test]
fn what_the_sessions_of_a_node_held_is_free_when_it_has_stopped_and_a_moment_after_it_was_killed() {
    let _among = among_others();
    let cluster = Cluster::start(3);
    let killed = cluster.leader(0);
    let [stopped, stays] = [1, 2].map(|next| (killed + next) % 3);
    // A session of an account that may have one, and a login elsewhere that finds no place.
    let begin = |at: usize| {
        let mut account = Account::create(&cluster);
        account.change(&cluster, stays, json!({"max_sessions": 1}));
        let mut client = Login::new(&cluster, &account, at).talk("idle.py", json!({}));
        client.expect("started");
        let other = Login::new(&cluster, &account, stays);
        assert!(!other.works(), "a second session was begun");
        (client, other)
    };
    let (_client, other) = begin(stopped);
    cluster.nodes[stopped].stop();
    other.tried().expect("its place is free");
    cluster.nodes[stopped].start();
    cluster.wait_ready(stopped);
    let (_client, other) = begin(killed);
    cluster.nodes[killed].kill();
    eventually("its place is free", limits::PLACE_OF_KILLED_FREE, || other.tried());
    cluster.no_panics();
}
