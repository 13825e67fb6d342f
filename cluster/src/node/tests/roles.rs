//! Tests of permanent learners, promotion and demotion.

use super::*;

/// Returns the IDs of the voters.
fn voters(status: &ClusterStatus) -> Vec<u64> {
    let voters = status.members.iter().filter(|(_, member)| member.voter);
    voters.map(|(id, _)| id.0).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn permanent_learner_holds_keys_and_votes_only_on_request() {
    let mut cluster = TestCluster::single_node().await;
    let first = cluster.machines[0].node().clone();
    let token = first.create_join_token(Duration::from_secs(60)).await.unwrap();
    let id = cluster.join_as(&token.text, true).await.unwrap();
    let error = first.set_voter(id, true).await.unwrap_err();
    assert!(
        error.to_string().contains("unreachable or has not caught up"),
        "{error}"
    );
    let error = first.set_voter(NodeId(1), false).await.unwrap_err();
    assert!(error.to_string().contains("only voter"), "{error}");

    let learner = cluster.machines[1].start().await;
    let is_learner = |status: &ClusterStatus| status.members.get(&id).is_some_and(|member| member.permanent_learner);
    cluster
        .wait_until("a learner with all keys", |status| {
            is_learner(status) && !learner.node().lacks_keys()
        })
        .await;
    assert!(learner.node().key_store.ca_key().is_some());
    // The second node is promoted by a pass that also sees the permanent learner.
    cluster.add_node().await;
    cluster
        .wait_until("the other node votes", |status| voters(status) == [1, 3])
        .await;

    for _ in 0..2 {
        learner.set_voter(id, true).await.unwrap();
    }
    cluster
        .wait_until("three voters", |status| voters(status) == [1, 2, 3])
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn demotion_keeps_the_quorum_and_moves_leadership() {
    let mut cluster = TestCluster::three_nodes().await;
    let stopped = (cluster.leader_index() + 1) % 3;
    cluster.machines[stopped].stop().await;
    let alive: Vec<_> = cluster.running().cloned().collect();
    for node in &alive {
        let error = alive[0].set_voter(node.id(), false).await.unwrap_err();
        assert!(error.to_string().contains("1 of 2 voters are reachable"), "{error}");
        assert_eq!(voters(&node.status()), [1, 2, 3]);
        assert!(!node.node().core.cluster_rows().is_permanent_learner(node.id()));
    }

    cluster.machines[stopped].start().await;
    cluster.wait_until("a quorum", |status| status.quorum).await;
    let leader = cluster.machines[cluster.leader_index()].node().clone();
    for _ in 0..2 {
        leader.set_voter(leader.id(), false).await.unwrap();
    }
    let is_demoted = |status: &ClusterStatus| {
        status.members[&leader.id()].permanent_learner && status.quorum && status.leader != Some(leader.id())
    };
    cluster.wait_until("the old leader is a learner", is_demoted).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_demotion_does_not_remove_the_node() {
    let cluster = TestCluster::three_nodes().await;
    let index = cluster.leader_index();
    let leader = cluster.machines[index].node().node();
    let id = cluster.machines[(index + 1) % 3].node().id();
    let guard = leader.membership_lock.lock().await;
    leader.set_permanent_learner(id, true).await.unwrap();
    leader.core.change_role_partially(id, false).await.unwrap();
    drop(guard);
    cluster
        .wait_until("the change is complete", |status| {
            voters(status).len() == 2 && !leader.core.metrics().voters.contains(&id)
        })
        .await;
    assert!(leader.status().members[&id].permanent_learner);
}
