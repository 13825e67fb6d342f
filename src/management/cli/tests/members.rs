//! Tests of commands that change several accounts in one transaction.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn membership_change_is_atomic_and_idempotent() {
    let server = TestServer::new().await;
    for line in [
        "group create readers",
        "account create alice",
        "account create bob",
        "account create carol",
    ] {
        server.run(line, 0);
    }
    let accounts = || {
        let view = server.node.cluster.view();
        ["alice", "bob", "carol"].map(|name| view.accounts.get(name).unwrap())
    };
    let revisions = || accounts().map(|account| account.revision);
    let members = || {
        let groups = accounts().map(|account| account.spec.groups.len());
        groups.into_iter().sum::<usize>()
    };
    for (verb, expected) in [("add", 3), ("remove", 0)] {
        // Build the ID in the format that the error for an unknown outcome reports.
        let newest = revisions().into_iter().max().unwrap();
        let id = format!("{:016x}{newest:016x}", 0x5eed);
        let line = format!("group member {verb} readers alice bob carol --request-id {id}");
        server.run(&line, 0);
        let committed = revisions();
        assert_eq!(
            (committed, members()),
            ([committed[0]; 3], expected),
            "{verb}: not applied in one transaction"
        );
        server.run(&line, 0);
        assert_eq!(revisions(), committed, "{verb}: applied twice");
    }
    // If one account is already a member or does not exist, no account is changed.
    server.run("group member add readers bob", 0);
    server.run("group member add readers alice bob", 1);
    server.run("group member add readers alice nobody", 1);
    assert_eq!(members(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn enable_and_disable_are_atomic_and_keep_other_fields() {
    let server = TestServer::new().await;
    let key = generate_host_key(HostKeyAlgorithm::Ed25519).unwrap().public;
    let key_file = server.write("alice.pub", &key);
    server.run(
        &format!("account create alice --key-file {key_file} --allowed-network 10.0.0.0/8"),
        0,
    );
    server.run("account create bob", 0);
    let accounts = || {
        let view = server.node.cluster.view();
        ["alice", "bob"].map(|name| view.accounts.get(name).unwrap())
    };
    let [alice, _] = accounts();
    for (verb, enabled) in [("disable", false), ("enable", true)] {
        server.run(&format!("account {verb} alice bob --wait"), 0);
        let [first, second] = accounts();
        assert_eq!((first.spec.enabled, second.spec.enabled), (enabled, enabled));
        assert_eq!(
            first.revision, second.revision,
            "{verb}: not applied in one transaction"
        );
    }
    assert_eq!(accounts()[0].spec, alice.spec);
    server.run("account disable alice nobody", 1);
    server.run("account disable", 2);
    assert!(accounts().iter().all(|account| account.spec.enabled));
}
