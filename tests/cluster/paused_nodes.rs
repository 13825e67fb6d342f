//! Paused nodes: the outcome of requests sent during a pause, and the behavior of a former leader after it resumes.
//!
//! The recovery time of the other nodes is measured in `serial/faults.rs` and `serial/quorum.rs`.

use std::time::Duration;

use serde_json::json;

use crate::support::{Cluster, concurrent_guard, eventually, limits};

#[test]
#[ignore = "full: starts a cluster for one case"]
fn unknown_outcome_is_not_reported_as_failure() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let id = "0000000000000000000000000000abcd";
    let path = "/api/v1/accounts/unknown";
    cluster.api(0).put(path, &json!({})).assert_ok();
    // For half a second the leader cannot know that it has lost its followers, and still appends entries. After that it
    // rejects requests without changing anything, in which case the test tries again.
    let followers = eventually("a change has an unknown outcome", limits::START, || {
        let leader = cluster.leader(0);
        let followers = [(leader + 1) % 3, (leader + 2) % 3];
        let api = cluster.api(leader).with_timeout(Duration::from_secs(20));
        for index in followers {
            cluster.nodes[index].pause();
        }
        let response = api.request("DELETE", path, &[("x-request-id", id)], b"");
        for index in followers {
            cluster.nodes[index].resume();
        }
        let response = response?.assert_problem(&[503, 504]);
        let problem = response.json();
        if response.status == 503 {
            return Err(problem.to_string());
        }
        assert_eq!(problem["outcome"], "unknown", "{problem}");
        assert!(problem.to_string().contains(id), "{problem}");
        Ok(followers)
    });
    // Retrying with the same request ID results in exactly one change, whatever the outcome of the first attempt.
    eventually("the retried request succeeds", limits::START, || {
        let api = cluster.api(followers[0]);
        let response = api.request("DELETE", path, &[("x-request-id", id)], b"")?;
        if response.status == 200 {
            Ok(())
        } else {
            Err(response.text())
        }
    });
    let api = cluster.api(followers[1]);
    api.get(path).assert_problem(&[404]);
    let history = api.get("/api/v1/history?kind=account&name=unknown").assert_ok().json();
    assert_eq!(history["entries"].as_array().map(Vec::len), Some(2), "{history}");
}

#[test]
#[ignore = "full: slow"]
fn resumed_former_leader_serves_no_stale_reads() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(3);
    let old_leader = cluster.leader(0);
    let other = (old_leader + 1) % 3;
    cluster.nodes[old_leader].pause();
    eventually("a new leader accepts changes", limits::START, || {
        let api = cluster.api(other).with_timeout(Duration::from_secs(2));
        let response = api.try_put("/api/v1/accounts/contested", &[], &json!({"max_sessions": 2}))?;
        if response.status == 200 {
            Ok(())
        } else {
            Err(response.text())
        }
    });
    cluster.nodes[old_leader].resume();
    // The first linearizable read after the old leader resumes must include the change.
    let read = eventually("the old leader responds", limits::START, || {
        let api = cluster.api(old_leader).with_timeout(Duration::from_secs(3));
        let response = api.request("GET", "/api/v1/accounts/contested", &[], b"")?;
        match response.status {
            503 => Err(response.text()),
            _ => Ok(response),
        }
    });
    assert_eq!(read.status, 200, "stale read: {}", read.text());
    assert_eq!(read.json()["spec"]["max_sessions"], 2);
}
