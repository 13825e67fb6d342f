//! Nodes that stand still for a while: what they were asked then, and what they take themselves for when they go on.
//!
//! How soon the others go on is measured in `alone/faults.rs` and `alone/quorum.rs`.

use std::time::Duration;

use serde_json::{Value, json};

use crate::support::{Cluster, among_others, eventually, limits};

#[test]
fn a_change_answered_as_unknown_is_never_answered_as_failed() {
    let _among = among_others();
    let cluster = Cluster::start(3);
    let id = "0000000000000000000000000000abcd";
    let spec = json!({"max_sessions": 9});
    // For half a second a leader cannot know that nobody answers it any more, and appends. Asked later it refuses, and
    // nothing was done: then the moment is sought again.
    let others = eventually("a change of unknown outcome", limits::START, || {
        let leader = cluster.leader(0);
        let others = [(leader + 1) % 3, (leader + 2) % 3];
        let api = cluster.api(leader).with_limit(Duration::from_secs(20));
        for at in others {
            cluster.nodes[at].freeze();
        }
        let answer = api.try_put("/api/v1/accounts/unknown", &[("x-request-id", id)], &spec);
        for at in others {
            cluster.nodes[at].thaw();
        }
        let answer = answer?.problem(&[503, 504]);
        let problem = answer.json();
        if answer.status == 503 {
            return Err(problem.to_string());
        }
        assert_eq!(problem["outcome"], "unknown", "{problem}");
        assert!(problem.to_string().contains(id), "{problem}");
        Ok(others)
    });
    // The same request, repeated, ends in one change, whatever became of the first try.
    eventually("the repeated request is made", limits::START, || {
        let api = cluster.api(others[0]);
        let answer = api.try_put("/api/v1/accounts/unknown", &[("x-request-id", id)], &spec)?;
        if answer.status == 200 {
            Ok(())
        } else {
            Err(answer.text())
        }
    });
    let api = cluster.api(others[1]);
    let seen: Value = api.get("/api/v1/accounts/unknown").ok().json();
    assert_eq!(seen["spec"]["max_sessions"], 9);
    let made = api.get("/api/v1/history?kind=account&name=unknown").ok().json();
    assert_eq!(made["entries"].as_array().map(Vec::len), Some(1), "{made}");
}

#[test]
fn a_node_that_was_frozen_while_leading_does_not_take_changes_as_leader() {
    let _among = among_others();
    let cluster = Cluster::start(3);
    let old = cluster.leader(0);
    let other = (old + 1) % 3;
    cluster.nodes[old].freeze();
    eventually("another leader takes changes", limits::START, || {
        let api = cluster.api(other).with_limit(Duration::from_secs(2));
        let answer = api.try_put("/api/v1/accounts/contested", &[], &json!({"max_sessions": 2}))?;
        if answer.status == 200 {
            Ok(())
        } else {
            Err(answer.text())
        }
    });
    cluster.nodes[old].thaw();
    // It may not answer from before: the first linearizable read after it wakes shows the change.
    let seen = eventually("the old leader answers", limits::START, || {
        let api = cluster.api(old).with_limit(Duration::from_secs(3));
        let answer = api.ask("GET", "/api/v1/accounts/contested", &[], b"")?;
        match answer.status {
            503 => Err(answer.text()),
            _ => Ok(answer),
        }
    });
    assert_eq!(seen.status, 200, "a stale read: {}", seen.text());
    assert_eq!(seen.json()["spec"]["max_sessions"], 2);
}
