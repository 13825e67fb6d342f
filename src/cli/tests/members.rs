//! Several accounts that are changed at one time: made members of a group, or switched off.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn several_accounts_become_members_together_and_once_when_that_is_repeated_by_its_id() {
    let served = Served::new().await;
    for line in [
        "group create readers",
        "account create alice",
        "account create bob",
        "account create carol",
    ] {
        served.run(line, 0);
    }
    let accounts = || {
        let view = served.node.cluster.view();
        ["alice", "bob", "carol"].map(|name| view.accounts.get(name).unwrap())
    };
    let revisions = || accounts().map(|account| account.revision);
    let members = || {
        let groups = accounts().map(|account| account.spec.groups.len());
        groups.into_iter().sum::<usize>()
    };
    for (word, expected) in [("add", 3), ("remove", 0)] {
        // As the message names it that says that the outcome is unknown.
        let newest = revisions().into_iter().max().unwrap();
        let id = format!("{:016x}{newest:016x}", 0x5eed);
        let line = format!("group member {word} readers alice bob carol --request-id {id}");
        served.run(&line, 0);
        let made = revisions();
        assert_eq!((made, members()), ([made[0]; 3], expected), "{word}: not in one change");
        served.run(&line, 0);
        assert_eq!(revisions(), made, "{word}: made once more");
    }
    // Who is a member already, or is not there, leaves the others as they are too.
    served.run("group member add readers bob", 0);
    served.run("group member add readers alice bob", 1);
    served.run("group member add readers alice nobody", 1);
    assert_eq!(members(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn several_accounts_are_disabled_in_one_change_with_all_else_as_it_was_or_none_of_them() {
    let served = Served::new().await;
    let key = generate_host_key(HostKeyAlgorithm::Ed25519).unwrap().public;
    let key_file = served.write("alice.pub", &key);
    served.run(
        &format!("account create alice --key-file {key_file} --allowed-network 10.0.0.0/8"),
        0,
    );
    served.run("account create bob", 0);
    let accounts = || {
        let view = served.node.cluster.view();
        ["alice", "bob"].map(|name| view.accounts.get(name).unwrap())
    };
    let [alice, _] = accounts();
    for (word, enabled) in [("disable", false), ("enable", true)] {
        served.run(&format!("account {word} alice bob --wait"), 0);
        let [one, other] = accounts();
        assert_eq!((one.spec.enabled, other.spec.enabled), (enabled, enabled));
        assert_eq!(one.revision, other.revision, "{word}: not in one change");
    }
    assert_eq!(accounts()[0].spec, alice.spec);
    served.run("account disable alice nobody", 1);
    served.run("account disable", 2);
    assert!(accounts().iter().all(|account| account.spec.enabled));
}
