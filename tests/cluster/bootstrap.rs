//! Cluster creation and membership: init, join tokens, join, removal and restart.

use std::os::unix::fs::PermissionsExt;

use serde_json::json;

use crate::admin::events::read_journal;
use crate::support::process::CommandOutput;
use crate::support::{Account, Cluster, Login, concurrent_guard, eventually, limits};

/// Asserts that joining with `token` fails with a useful error and leaves no partial node behind.
#[track_caller]
fn assert_join_rejected(cluster: &Cluster, token: &str, description: &str) -> CommandOutput {
    let node = cluster.next_node();
    let result = cluster.run_join(&node, token).assert_failed();
    assert!(
        result.stderr.trim().len() > 20,
        "{description}: the error is too short: `{}`",
        result.stderr
    );
    assert!(
        !result.combined().contains("panicked"),
        "{description}: {}",
        result.combined()
    );
    assert!(
        token.len() < 20 || !result.combined().contains(token),
        "{description}: the error contains the token"
    );
    assert!(
        !node.data_dir.join("cluster").exists(),
        "{description}: a partial node was left behind and would block the next attempt"
    );
    let _ = std::fs::remove_dir_all(&node.data_dir);
    result
}

fn member_count(cluster: &Cluster) -> usize {
    cluster.api(0).get("/api/v1/nodes").assert_ok().json()["nodes"]
        .as_array()
        .unwrap()
        .len()
}

#[test]
fn first_node_serves_only_sftp_and_issues_owner_token() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let api = cluster.api(0);
    assert_eq!(api.get("/api/v1/status").assert_ok().json()["role"], "leader");
    assert_eq!(api.with_token(None).get("/health/live").status, 200);
    assert_eq!(api.with_token(None).get("/health/cluster").status, 200);
    let account = Account::create(&cluster);
    assert!(Login::new(&cluster, &account, 0).succeeds());
    let services = api.get("/api/v1/services").assert_ok().json()["objects"].clone();
    let kinds: Vec<_> = services
        .as_array()
        .unwrap()
        .iter()
        .map(|service| &service["spec"]["type"])
        .collect();
    assert_eq!(
        kinds,
        ["sftp"],
        "plaintext services must be enabled explicitly by an administrator"
    );
    let key = std::fs::metadata(cluster.nodes[0].data_dir.join("cluster/node.key")).unwrap();
    assert_eq!(key.permissions().mode() & 0o777, 0o600);
}

#[test]
fn init_rejects_existing_node_directory() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    let node = &cluster.nodes[0];
    let mut command = crate::support::cluster::argosy();
    command.arg("init");
    node.add_flags(&mut command);
    let result = crate::support::process::run(command, b"").assert_failed();
    assert!(!result.stdout.contains("token: "), "{}", result.stdout);
    assert!(Login::new(&cluster, &account, 0).succeeds());
}

#[test]
#[ignore = "full: starts a cluster for one case"]
fn init_join_and_seal_support_json_output() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let token = cluster.join_token(0);
    let node = cluster.next_node();
    let run = |args: &[&str], input: &str| {
        let mut command = crate::support::cluster::argosy();
        command.args(args).args(["--output", "json"]);
        if args[0] == "node" {
            command.arg("--data").arg(&node.data_dir);
        } else {
            node.add_flags(&mut command);
        }
        let result = crate::support::process::run(command, input.as_bytes()).assert_ok();
        serde_json::from_str::<serde_json::Value>(&result.stdout).unwrap()
    };
    let joined = run(&["join", "--token-stdin"], &token);
    assert!(joined["node"] == node.name && joined["id"].is_u64(), "{joined}");
    assert_eq!(
        run(&["node", "key", "seal", "--new-passphrase-stdin"], "correct horse")["sealed"],
        true
    );
    std::fs::remove_dir_all(&node.data_dir).unwrap();
    let initialized = run(&["init"], "");
    assert!(
        initialized["token"].is_string() && initialized["authority"].is_string(),
        "{initialized}"
    );
}

#[test]
fn init_and_serve_report_interrupted_init() {
    let data = tempfile::tempdir().unwrap();
    std::fs::create_dir(data.path().join("cluster")).unwrap();
    for args in [&["init", "--name", "n", "--peer", "127.0.0.1:1"][..], &["serve"]] {
        let mut command = crate::support::cluster::argosy();
        command.args(args).arg("--data").arg(data.path());
        let result = crate::support::process::run(command, b"").assert_failed();
        assert!(
            result.stderr.contains("remove the `cluster` directory"),
            "{}",
            result.stderr
        );
    }
}

#[test]
fn rejects_forged_truncated_and_foreign_join_tokens() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let other = Cluster::start(1);
    let valid = cluster.join_token(0);
    let foreign = other.join_token(0);
    // The token ends with the secret. Change one character of it.
    let mut tampered = valid.clone();
    let index = tampered.len() - 4;
    let replacement = if &tampered[index..=index] == "A" { "B" } else { "A" };
    tampered.replace_range(index..=index, replacement);
    for (description, token) in [
        ("an empty token", String::new()),
        ("a word", "token".to_owned()),
        ("a path", "/etc/passwd".to_owned()),
        ("a truncated token", valid[..valid.len() / 2].to_owned()),
        ("a token with trailing data", format!("{valid}0")),
        ("a tampered secret", tampered),
        ("an oversized token", "a".repeat(1_000_000)),
    ] {
        assert_join_rejected(&cluster, &token, description);
    }
    // Another cluster's token points to that cluster and must not add a node to this one.
    let node = cluster.next_node();
    let before = member_count(&other);
    let result = cluster.run_join(&node, &foreign);
    assert_eq!(
        member_count(&cluster),
        1,
        "a foreign token admitted a node: {}",
        result.combined()
    );
    assert!(member_count(&other) <= before + 1);
    assert_eq!(member_count(&cluster), 1);
    cluster.assert_no_panics();
}

#[test]
fn join_token_is_single_use_and_expires() {
    let _guard = concurrent_guard();
    let mut cluster = Cluster::start(1);
    let token = cluster.join_token(0);
    let node = cluster.next_node();
    cluster.run_join(&node, &token).assert_ok();
    node.start();
    cluster.nodes.push(node);
    cluster.wait_ready(1);
    cluster.wait_voters(2);
    assert_join_rejected(&cluster, &token, "a used token");
    assert_eq!(member_count(&cluster), 2);
    let response = cluster.api(0).post("/api/v1/join-tokens", &json!({"ttl": "1s"}));
    if response.status == 200 {
        let json = response.json();
        let expired = json["token"].as_str().unwrap().to_owned();
        std::thread::sleep(std::time::Duration::from_millis(2_500));
        assert_join_rejected(&cluster, &expired, "an expired token");
        assert_eq!(member_count(&cluster), 2);
    } else {
        panic!(
            "failed to create a token with a custom TTL: {} {}",
            response.status,
            response.text()
        );
    }
}

#[test]
fn join_token_ends_when_revoked_or_with_its_issuer() {
    let _guard = concurrent_guard();
    let mut cluster = Cluster::start(1);
    let api = cluster.api(0);
    api.put("/api/v1/administrators/anna", &json!({"role": "owner"}))
        .assert_ok();
    let created = api.put("/api/v1/api-tokens/laptop", &json!({"administrator": "anna"}));
    let anna = api.with_token(created.assert_ok().json()["secrets"][0]["secret"].as_str());
    let [revoked, orphaned] = [(); 2].map(|()| anna.post("/api/v1/join-tokens", &json!({})).assert_ok().json());
    let names = [&revoked, &orphaned].map(|token| token["name"].as_str().unwrap());
    let listed = cluster.cli(0, &["node", "join-token", "list"], b"").assert_ok().stdout;
    for expected in [names[0], names[1], "anna", "laptop"] {
        assert!(listed.contains(expected), "{listed}");
    }

    cluster
        .cli(0, &["node", "join-token", "revoke", names[0]], b"")
        .assert_ok();
    let rejected = assert_join_rejected(&cluster, revoked["token"].as_str().unwrap(), "a revoked token");
    assert!(rejected.stderr.contains("was revoked"), "{}", rejected.stderr);
    api.delete("/api/v1/api-tokens/laptop").assert_ok();
    api.delete("/api/v1/administrators/anna").assert_ok();
    assert_join_rejected(&cluster, orphaned["token"].as_str().unwrap(), "a deleted owner's token");
    assert_eq!(member_count(&cluster), 1);
    let deletion = format!("delete join-token `{}`", names[1]);
    eventually("the journal names the deleted owner's token", limits::START, || {
        let journal = json!(read_journal(&cluster, 0)).to_string();
        journal.contains(&deletion).then_some(()).ok_or(journal)
    });

    // The new node replays the same history, which has the creation and the end of all three tokens.
    cluster.join();
    let api = cluster.api(1);
    assert_eq!(api.get("/api/v1/join-tokens").assert_ok().json()["objects"], json!([]));
    let history = api.get("/api/v1/history?kind=join-token").assert_ok().json();
    assert_eq!(history["entries"].as_array().unwrap().len(), 6, "{history}");
    assert_eq!(history["entries"][0]["actor"], "join@n2", "{history}");
}

#[test]
fn joined_node_serves_existing_data_and_survives_restart() {
    let _guard = concurrent_guard();
    let mut cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    account.write_file("before.txt", b"before");
    cluster.join();
    assert!(Login::new(&cluster, &account, 1).succeeds());
    for index in [0, 1] {
        cluster.nodes[index].stop();
    }
    for index in [0, 1] {
        cluster.nodes[index].start();
    }
    for index in [0, 1] {
        cluster.wait_ready(index);
    }
    eventually("a leader is elected after the restart", limits::START, || {
        let response = cluster.api(1).request("GET", &account.api_path(), &[], b"")?;
        if response.status == 200 {
            Ok(())
        } else {
            Err(response.text())
        }
    });
    for index in [0, 1] {
        Login::new(&cluster, &account, index)
            .sftp("get before.txt /dev/null")
            .assert_ok();
    }
}

#[test]
fn removed_node_is_excluded_and_can_be_replaced() {
    let _guard = concurrent_guard();
    let mut cluster = Cluster::start(3);
    let account = Account::create(&cluster);
    cluster.nodes[2].kill();
    cluster.cli(0, &["node", "remove", "n3"], b"").assert_ok();
    eventually("two members", limits::START, || match member_count(&cluster) {
        2 => Ok(()),
        count => Err(format!("{count} members")),
    });
    // The removed node restarts with its certificate, log and data key intact.
    cluster.nodes[2].start();
    let mut changed = account.clone();
    changed.spec["max_sessions"] = json!(7);
    changed.put(&cluster, 1);
    std::thread::sleep(std::time::Duration::from_secs(2));
    assert_eq!(member_count(&cluster), 2, "a removed node rejoined the cluster");
    let removed_api = cluster.api(2).with_timeout(std::time::Duration::from_secs(3));
    if let Ok(response) = removed_api.request("GET", &format!("{}?consistency=local", account.api_path()), &[], b"") {
        assert_ne!(
            response.json()["spec"]["max_sessions"],
            7,
            "a change was replicated to a removed node"
        );
    }
    cluster.nodes[2].kill();
    // The same join command with an empty data directory replaces the node.
    let removed = cluster.nodes.pop().unwrap();
    std::fs::remove_dir_all(&removed.data_dir).unwrap();
    cluster.join();
    assert!(Login::new(&cluster, &account, 2).succeeds());
    cluster.assert_no_panics();
}
