//! Tests with nodes that crash, are unreachable or stay offline for a long time.

use futures_util::future::join_all;

use super::*;
use crate::node::find_leader::LeaderSearch;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_continue_after_leader_crash_and_it_catches_up() {
    let mut cluster = TestCluster::three_nodes().await;
    put(cluster.machines[0].node(), "a", "1").await;
    let mut attempts = 0;
    let (leader, survivor) = loop {
        let leader = cluster.leader_index();
        let survivor = cluster.follower_index();
        cluster.machines[leader].kill();
        let started = Instant::now();
        let node = cluster.machines[survivor].node();
        let result = node
            .propose(new_request_id(), Put("a".into(), "2".into()), TIMEOUT)
            .await;
        let elapsed = started.elapsed();
        if result.is_ok() && elapsed < Duration::from_secs(3) {
            break (leader, survivor);
        }
        // One fast attempt is enough, since a busy machine can delay any of them.
        attempts += 1;
        assert!(attempts < 5, "{result:?} after {elapsed:?}");
        cluster.machines[leader].start().await;
        cluster
            .wait_until("all nodes see a quorum", |status| status.quorum)
            .await;
    };
    for n in 0..50 {
        put(cluster.machines[survivor].node(), &format!("k{n}"), "v").await;
    }
    cluster.machines[leader].start().await;
    cluster.wait_for_value("k49", "v").await;
    cluster
        .wait_until("one cluster", |status| status.quorum && status.members.len() == 3)
        .await;
    put(cluster.machines[leader].node(), "a", "3").await;
    cluster.wait_for_value("a", "3").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quorum_loss_fails_writes_fast_and_allows_local_reads() {
    let mut cluster = TestCluster::three_nodes().await;
    put(cluster.machines[0].node(), "a", "1").await;
    cluster.wait_for_value("a", "1").await;
    let leader = cluster.leader_index();
    let follower = cluster.follower_index();
    let third = 3 - leader - follower;
    cluster.machines[leader].kill();
    cluster.machines[third].kill();
    let node = cluster.machines[follower].node();
    // Wait until the connection to the dead leader is known to be closed. Before that, a proposal may have reached it,
    // and the outcome would be unknown rather than rejected.
    let dead = NodeId(leader as u64 + 1);
    while !node.node().client.is_down(dead, Lane::Peer) {
        let _ = node.call(dead, "x", Bytes::new(), Duration::from_millis(20)).await;
    }
    // Use the fastest attempt, since a busy machine can delay any of them.
    let mut fastest = Duration::MAX;
    for _ in 0..20 {
        let started = Instant::now();
        let rejected = node
            .propose(new_request_id(), Put("a".into(), "2".into()), TIMEOUT)
            .await;
        fastest = fastest.min(started.elapsed());
        assert!(
            matches!(rejected, Err(ProposeError::Unavailable { .. })),
            "{rejected:?}"
        );
        if fastest < Duration::from_secs(1) {
            break;
        }
    }
    assert!(fastest < Duration::from_secs(1), "{fastest:?}");
    assert_eq!(node.view().get("a").unwrap(), "1");
    assert!(node.linearize(TIMEOUT).await.is_err());
    cluster.wait_until("the quorum is lost", |status| !status.quorum).await;
    cluster
        .wait_until("no leader and no reachable peer", |status| {
            let unreachable = status.peers.values().filter(|link| !link.reachable);
            status.leader.is_none() && unreachable.count() == 2
        })
        .await;
    // Restarting one node restores the quorum.
    cluster.machines[leader].start().await;
    cluster.wait_until("a quorum of two", |status| status.quorum).await;
    cluster
        .wait_until("a leader and one reachable peer", |status| {
            let reachable = status
                .peers
                .values()
                .filter(|link| link.reachable && link.round_trip.is_some());
            status.leader.is_some() && reachable.count() == 1
        })
        .await;
    put(cluster.machines[follower].node(), "a", "3").await;
    cluster.wait_for_value("a", "3").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn finds_quorum_while_proposal_connections_are_pending() {
    let cluster = TestCluster::three_nodes().await;
    let leader = cluster.leader_index();
    let follower = cluster.follower_index();
    let node = cluster.machines[follower].node().node().clone();
    let others = (0..3)
        .filter(|index| *index != follower)
        .map(|index| NodeId(index as u64 + 1));
    let _guards = join_all(others.map(|other| node.client.block_calls(other, Lane::Peer))).await;
    let mut search = LeaderSearch {
        hint: None,
        avoid: Some(NodeId(leader as u64 + 1)),
    };
    let deadline = tokio::time::Instant::now() + TIMEOUT;
    while let Err(reason) = node.find_leader(&mut search, deadline).await {
        assert!(tokio::time::Instant::now() < deadline, "{reason}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn isolated_leader_rejects_before_appending() {
    let mut cluster = TestCluster::three_nodes().await;
    let leader = cluster.leader_index();
    for index in (0..3).filter(|index| *index != leader) {
        cluster.machines[index].kill();
    }
    let node = cluster.machines[leader].node();
    // The leader notices the quorum loss long before an election timeout elapses.
    while node.node().check_leader_quorum().is_ok() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let last = node.status().last_log;
    // Use the fastest attempt, since a busy machine can delay any of them.
    let mut fastest = Duration::MAX;
    for _ in 0..20 {
        let started = Instant::now();
        let rejected = node
            .propose(new_request_id(), Put("a".into(), "2".into()), TIMEOUT)
            .await;
        assert!(
            matches!(rejected, Err(ProposeError::Unavailable { .. })),
            "{rejected:?}"
        );
        assert_eq!(node.status().last_log, last);
        assert!(node.linearize(TIMEOUT).await.is_err());
        fastest = fastest.min(started.elapsed());
        if fastest < Duration::from_secs(1) {
            break;
        }
    }
    assert!(fastest < Duration::from_secs(1), "{fastest:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lagging_node_catches_up_from_snapshot() {
    let mut cluster = TestCluster::three_nodes().await;
    let follower = cluster.follower_index();
    cluster.machines[follower].stop().await;
    let leader = cluster.leader_index();
    for n in 0..SNAPSHOT_INTERVAL * 4 {
        put(cluster.machines[leader].node(), &format!("k{}", n % 50), &n.to_string()).await;
    }
    cluster.machines[follower].start().await;
    cluster
        .wait_for_value("k49", &(SNAPSHOT_INTERVAL * 4 - 1).to_string())
        .await;
    cluster
        .wait_until("one state", |status| {
            status.quorum && status.applied >= SNAPSHOT_INTERVAL * 4
        })
        .await;
    let hashes: Vec<_> = cluster.running().map(|node| node.status().state_hash).collect();
    assert!(hashes.windows(2).all(|pair| pair[0] == pair[1]), "{hashes:?}");
    // A node that joins now also starts from a snapshot.
    cluster.add_node().await;
    cluster
        .wait_for_value("k49", &(SNAPSHOT_INTERVAL * 4 - 1).to_string())
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn join_succeeds_despite_corrupt_snapshot() {
    let mut cluster = TestCluster::single_node().await;
    for n in 0..SNAPSHOT_INTERVAL * 3 + 50 {
        put(cluster.machines[0].node(), &format!("k{}", n % 50), &n.to_string()).await;
    }
    let snapshots = std::fs::read_dir(cluster.machines[0].folder.join("snapshots")).unwrap();
    let newest = snapshots.map(|file| file.unwrap().path()).max().unwrap();
    let mut bytes = std::fs::read(&newest).unwrap();
    bytes[30] ^= 1;
    std::fs::write(&newest, bytes).unwrap();
    cluster.add_node().await;
    cluster
        .wait_for_value("k49", &(SNAPSHOT_INTERVAL * 3 + 49).to_string())
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_commands_replicate_to_restarted_node() {
    let mut cluster = TestCluster::three_nodes().await;
    let follower = cluster.follower_index();
    cluster.machines[follower].kill();
    let leader = cluster.leader_index();
    let large = "x".repeat(2 * 1024 * 1024);
    for n in 0..6 {
        put(cluster.machines[leader].node(), &format!("k{n}"), &large).await;
    }
    cluster.machines[follower].start().await;
    cluster.wait_for_value("k5", &large).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_with_stale_membership_finds_leader() {
    let mut cluster = TestCluster::three_nodes().await;
    // Node 4 joins and becomes the leader while node 3 is offline, so node 3 does not know it.
    cluster.machines[2].stop().await;
    cluster.add_node().await;
    cluster
        .wait_until("four voters", |status| {
            status.members.values().filter(|member| member.voter).count() == 4
        })
        .await;
    cluster.make_leader(NodeId(4)).await;
    put(cluster.machines[0].node(), "a", "1").await;
    cluster.machines[2].start().await;
    cluster.wait_for_value("a", "1").await;
    cluster.make_leader(NodeId(4)).await;
    cluster.wait_until("node 4 leads all", |status| status.quorum).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn call_to_node_that_knows_no_current_member_suggests_rejoin() {
    let mut cluster = TestCluster::three_nodes().await;
    cluster.machines[2].stop().await;
    for _ in 0..2 {
        cluster.add_node().await;
    }
    cluster
        .wait_until("five voters", |status| {
            status.members.values().filter(|member| member.voter).count() == 5
        })
        .await;
    let caller = cluster.machines[3].node().clone();
    for index in [0, 1] {
        let id = NodeId(cluster.machines[index].number);
        caller.remove_node(id).await.unwrap();
        cluster.machines[index].kill();
    }
    cluster.machines[2].start().await;
    let started = Instant::now();
    loop {
        match caller.call(NodeId(3), "x", Bytes::new(), TIMEOUT).await {
            Err(PeerError::Unreachable(reason)) if reason.contains("remove it and rejoin it") => break,
            other => assert!(started.elapsed() < TIMEOUT, "{other:?}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn background_task_panic_stops_node() {
    let cluster = TestCluster::single_node().await;
    let node = cluster.machines[0].node();
    node.node().spawn_critical("test task", async { panic!("as planned") });
    let reason = node.failed().await;
    assert!(reason.contains("\"test task\" terminated unexpectedly"), "{reason}");
}
