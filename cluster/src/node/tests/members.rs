//! Tests for joining and removing members.

use super::*;
use crate::envelope::wire::Framed;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn join_token_is_single_use() {
    let mut cluster = TestCluster::single_node().await;
    let node = cluster.machines[0].node().clone();
    let token = node.create_join_token(Duration::from_secs(60)).await.unwrap().text;
    assert_eq!(cluster.join(&token).await.unwrap(), NodeId(2));
    let used = cluster.join(&token).await.unwrap_err().to_string();
    assert!(used.contains("already used"), "{used}");
    let short = node.create_join_token(Duration::from_millis(1)).await.unwrap().text;
    tokio::time::sleep(Duration::from_millis(5)).await;
    let expired = cluster.join(&short).await.unwrap_err().to_string();
    assert!(expired.contains("expired"), "{expired}");
    let foreign = TestCluster::single_node().await.machines[0]
        .node()
        .create_join_token(TIMEOUT)
        .await
        .unwrap()
        .text;
    let foreign_error = cluster.join(&foreign).await.unwrap_err().to_string();
    assert!(foreign_error.contains("none of the token's"), "{foreign_error}");
    let garbled = cluster.join("argosy-join-garbled").await.unwrap_err().to_string();
    assert!(garbled.contains("not a join token"), "{garbled}");
    assert!(node.create_join_token(Duration::ZERO).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn state_machine_redeems_or_revokes_join_token() {
    let mut cluster = TestCluster::single_node().await;
    let node = cluster.machines[0].node().clone();
    let revoked = node.create_join_token(TIMEOUT).await.unwrap();
    put(&node, &hex::encode(revoked.id), "revoked").await;
    let error = cluster.join(&revoked.text).await.unwrap_err().to_string();
    assert!(error.contains("was revoked"), "{error}");
    assert_eq!(node.known_nodes().len(), 1);

    let valid = node.create_join_token(TIMEOUT).await.unwrap();
    assert_eq!(cluster.join(&valid.text).await.unwrap(), NodeId(2));
    let query = RowQuery {
        prefix: hex::encode(valid.id).into_bytes(),
        limit: 1,
        ..RowQuery::default()
    };
    assert_eq!(node.rows(query).await.unwrap()[0].value, b"node-3");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn duplicate_name_is_rejected_without_consuming_token() {
    let mut cluster = TestCluster::single_node().await;
    let token = cluster.machines[0]
        .node()
        .create_join_token(Duration::from_secs(60))
        .await
        .unwrap()
        .text;
    let options = JoinOptions {
        learner: false,
        dir: cluster.folder.path().join("twin"),
        name: "node-1".into(),
        peer_address: free_address().into(),
        token: token.clone(),
        passphrase: None,
    };
    let error = Cluster::<Map>::join(&options).await.unwrap_err().to_string();
    assert!(error.contains("another member has this name"), "{error}");
    assert!(!options.dir.exists());
    // The failed join did not consume the token.
    assert_eq!(cluster.join(&token).await.unwrap(), NodeId(2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_token_does_not_need_admission_slot() {
    let cluster = TestCluster::single_node().await;
    let node = cluster.machines[0].node().node().clone();
    let token = cluster.machines[0]
        .node()
        .create_join_token(TIMEOUT)
        .await
        .unwrap()
        .text;
    let token = crate::identity::JoinToken::parse(&token).unwrap();
    let _only_permit = node.admission_slot.acquire().await.unwrap();
    for (id, secret, expected) in [
        ([9; 16], *token.secret, 409),
        (token.id, [9; 32], 409),
        (token.id, *token.secret, 503),
    ] {
        let request = messages::JoinRequestV1 {
            learner: false,
            token: id,
            secret,
            name: "node-2".into(),
            peer_address: free_address().into(),
            csr: crate::envelope::Blob(Bytes::new()),
        };
        let rejected = node.admit(request).await.unwrap_err();
        assert_eq!(rejected.status, expected, "{rejected:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn joins_through_follower() {
    let mut cluster = TestCluster::three_nodes().await;
    let follower = cluster.follower_index();
    let token = cluster.machines[follower]
        .node()
        .create_join_token(Duration::from_secs(60))
        .await
        .unwrap()
        .text;
    assert_eq!(cluster.join(&token).await.unwrap(), NodeId(4));
    cluster.machines[3].start().await;
    cluster
        .wait_until("four voters", |status| {
            status.members.values().filter(|member| member.voter).count() == 4
        })
        .await;
    put(cluster.machines[3].node(), "a", "4").await;
    cluster.wait_for_value("a", "4").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removal_rejects_node_and_rotates_data_key() {
    let mut cluster = TestCluster::three_nodes().await;
    let leader = cluster.leader_index();
    let follower = cluster.follower_index();
    let third = 3 - leader - follower;
    let key_before = cluster.machines[follower].node().data_key_id();
    let removed = cluster.machines[third].node().clone();
    cluster.machines[follower]
        .node()
        .remove_node(removed.id())
        .await
        .unwrap();
    let removed_machine = cluster.machines.remove(third);
    cluster
        .wait_until("two members", |status| status.members.len() == 2 && status.quorum)
        .await;
    cluster
        .wait_until("a new data key", |_| {
            cluster.running().all(|node| node.data_key_id() > key_before)
        })
        .await;
    let knows_removal = |node: &Cluster<Map>| !node.node().peers.borrow().contains_key(&removed.id());
    cluster
        .wait_until("the node is dropped from all peer tables", |_| {
            cluster.running().all(knows_removal)
        })
        .await;
    for node in cluster.running() {
        let rejected = removed.call(node.id(), "x", Bytes::new(), TIMEOUT).await;
        assert!(matches!(rejected, Err(PeerError::Unreachable(_))), "{rejected:?}");
    }
    // The peer table lags slightly behind the membership. Requests on connections that are still open must not receive
    // keys either.
    let held = Vec::new();
    let authority = true;
    let request = messages::KeysRequestV1 {
        known_ids: held,
        needs_ca_key: authority,
    }
    .encode();
    for node in cluster.running() {
        let response = node.node().handle_keys_request(removed.id(), &request).unwrap();
        let response = messages::KeysReplyV1::decode(&response).unwrap();
        assert!(response.keys.is_empty() && response.ca_key.is_none());
    }
    let rejected = removed
        .propose(new_request_id(), Put("a".into(), "1".into()), Duration::from_secs(2))
        .await;
    assert!(rejected.is_err());
    let sealed = cluster.machines[0].node().seal(b"row", b"secret").unwrap();
    assert_eq!(
        cluster.machines[1]
            .node()
            .unseal(b"row", &sealed)
            .await
            .unwrap()
            .as_slice(),
        b"secret"
    );
    assert!(
        removed.node().key_store.ring().unseal(b"row", &sealed).is_err(),
        "the removed node has the new data key"
    );
    put(cluster.machines[0].node(), "a", "2").await;
    let reason = tokio::time::timeout(TIMEOUT, removed.failed()).await.unwrap();
    assert!(reason.contains("it was removed"), "{reason}");
    // The name of a removed node can be reused, but its ID cannot.
    removed_machine.running.unwrap().stop().await;
    let token = cluster.machines[0]
        .node()
        .create_join_token(Duration::from_secs(60))
        .await
        .unwrap()
        .text;
    assert_eq!(cluster.join(&token).await.unwrap(), NodeId(4));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offline_node_learns_of_removal_from_single_member() {
    let mut cluster = TestCluster::three_nodes().await;
    let leader = cluster.leader_index();
    let follower = cluster.follower_index();
    let third = 3 - leader - follower;
    let id = NodeId(third as u64 + 1);
    cluster.machines[third].stop().await;
    cluster.machines[leader].node().remove_node(id).await.unwrap();
    let knows_removal = |node: &Cluster<Map>| node.node().core.cluster_rows().was_removed(id);
    cluster
        .wait_until("the removal is recorded", |_| cluster.running().all(knows_removal))
        .await;
    cluster.machines[follower].kill();
    let removed = cluster.machines[third].start().await;
    let reason = tokio::time::timeout(TIMEOUT, removed.failed()).await.unwrap();
    assert!(reason.contains("1 of the 2 members"), "{reason}");
    assert!(removed.was_removed() && !cluster.machines[leader].node().was_removed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn learner_gets_data_keys_and_ca_key_before_promotion() {
    let mut cluster = TestCluster::single_node().await;
    let leader = cluster.machines[0].node().node().clone();
    let token = cluster.machines[0]
        .node()
        .create_join_token(TIMEOUT)
        .await
        .unwrap()
        .text;
    let id = cluster.join(&token).await.unwrap();
    cluster
        .wait_until("a learner", |status| status.members.len() == 2)
        .await;
    let held = Vec::new();
    let authority = true;
    let request = messages::KeysRequestV1 {
        known_ids: held,
        needs_ca_key: authority,
    }
    .encode();
    let shared_keys = || {
        let response = leader.handle_keys_request(id, &request).unwrap();
        let response = messages::KeysReplyV1::decode(&response).unwrap();
        (response.keys.len(), response.ca_key.is_some())
    };
    // No learner is promoted while another membership change holds the lock.
    let change_guard = leader.membership_lock.lock().await;
    let learner = cluster.machines[1].start().await;
    cluster
        .wait_until("the learner has the data key", |_| {
            learner.node().key_store.ring().ids() == leader.key_store.ring().ids()
        })
        .await;
    cluster
        .wait_until("the learner has the CA key", |_| {
            learner.node().key_store.ca_key().is_some()
        })
        .await;
    assert_eq!(shared_keys(), (1, true));
    drop(change_guard);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn learner_with_fatal_error_is_not_promoted() {
    let mut cluster = TestCluster::single_node().await;
    let leader = cluster.machines[0].node().node().clone();
    let token = cluster.machines[0]
        .node()
        .create_join_token(TIMEOUT)
        .await
        .unwrap()
        .text;
    let id = cluster.join(&token).await.unwrap();
    // No learner is promoted while another membership change holds the lock.
    let change_guard = leader.membership_lock.lock().await;
    let learner = cluster.machines[1].start().await;
    cluster
        .wait_until("the learner has caught up", |_| {
            let has_keys = learner.node().key_store.ring().ids() == leader.key_store.ring().ids();
            has_keys && learner.node().core.applied() == leader.core.applied()
        })
        .await;
    assert!(leader.ping(id, TIMEOUT).await.is_ok());
    learner.node().core.fatal().raise("as planned".into());
    drop(change_guard);
    let rejected = leader.ping(id, TIMEOUT).await.unwrap_err().to_string();
    assert!(rejected.contains("as planned"), "{rejected}");
    for _ in 0..3 {
        leader.reconcile_members().await.unwrap();
        tokio::time::sleep(limits::RECONCILE_INTERVAL).await;
    }
    assert_eq!(leader.core.metrics().voters.len(), 1);
    put(cluster.machines[0].node(), "a", "1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stale_member_list_does_not_readmit_removed_node() {
    let mut cluster = TestCluster::three_nodes().await;
    let leader = cluster.leader_index();
    let follower = cluster.follower_index();
    let third = 3 - leader - follower;
    let id = NodeId(third as u64 + 1);
    let member = cluster.machines[leader].node().status().members[&id].clone();
    cluster.machines[leader].node().remove_node(id).await.unwrap();
    cluster.machines[third].kill();
    let survivor = cluster.machines[follower].node().node().clone();
    cluster
        .wait_until("the removal is recorded", |_| {
            survivor.core.cluster_rows().was_removed(id)
        })
        .await;
    cluster.machines[leader].kill();
    while !survivor.is_leaderless() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    let known_peer = |node| crate::identity::KnownPeer {
        node,
        address: member.peer_address.clone(),
        fingerprint: member.fingerprint,
        next_fingerprint: None,
    };
    // Also list a node that the survivor cannot know yet, which must be accepted.
    survivor.learn_members(&[known_peer(id), known_peer(NodeId(9))]);
    let peers = survivor.peers.borrow().clone();
    assert!(peers.contains_key(&NodeId(9)), "{peers:?}");
    assert!(!peers.contains_key(&id), "{peers:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_transfers_leadership_before_removing_itself() {
    let mut cluster = TestCluster::three_nodes().await;
    let leader = cluster.leader_index();
    let id = NodeId(leader as u64 + 1);
    let error = cluster.machines[leader]
        .node()
        .remove_node(NodeId(9))
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("not a member"), "{error}");
    cluster.machines[leader].node().remove_node(id).await.unwrap();
    let removed_machine = cluster.machines.remove(leader);
    cluster
        .wait_until("two members", |status| status.members.len() == 2 && status.quorum)
        .await;
    put(cluster.machines[0].node(), "a", "1").await;
    removed_machine.running.unwrap().stop().await;
}

/// Interrupts a removal right after the node left the Raft membership, runs `complete`, and checks that the removal
/// finishes.
async fn check_interrupted_removal(complete: impl AsyncFnOnce(&TestCluster)) {
    let mut cluster = TestCluster::three_nodes().await;
    let third = 3 - cluster.leader_index() - cluster.follower_index();
    let id = NodeId(third as u64 + 1);
    let key_before = cluster.machines[third].node().data_key_id();
    cluster.machines[third].kill();
    let started = Instant::now();
    while cluster.running().any(|node| node.status().members.contains_key(&id)) {
        assert!(started.elapsed() < TIMEOUT, "node {id} is still a member");
        // Only the leader can remove a node, and on a busy machine the leader may have changed, so try every node.
        for node in cluster.running() {
            let _ = node.node().core.remove(id).await;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    cluster
        .wait_until("two members", |status| status.members.len() == 2 && status.quorum)
        .await;
    assert!(cluster.running().all(|node| node.known_nodes().contains_key(&id)));
    complete(&cluster).await;
    cluster
        .wait_until("the node is unregistered and the data key is rotated", |_| {
            cluster
                .running()
                .all(|node| !node.known_nodes().contains_key(&id) && node.data_key_id() > key_before)
        })
        .await;
    assert_eq!(cluster.running().next().unwrap().known_nodes().len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_removal_resumes_on_retry() {
    check_interrupted_removal(async |cluster| {
        let index = cluster.machines.iter().position(|machine| machine.running.is_none());
        let id = NodeId(index.unwrap() as u64 + 1);
        cluster.machines[cluster.follower_index()]
            .node()
            .remove_node(id)
            .await
            .unwrap();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_completes_interrupted_removal() {
    check_interrupted_removal(async |cluster| {
        let leader = cluster.machines[cluster.leader_index()].node().node();
        let _change = leader.membership_lock.lock().await;
        let metrics = leader.core.metrics();
        let now = tokio::time::Instant::now();
        leader.remove_expired_orphan(&metrics, now).await;
        assert_eq!(
            leader.core.cluster_rows().nodes().len(),
            3,
            "the removal was completed before the grace period expired"
        );
        leader
            .remove_expired_orphan(&metrics, now + limits::ORPHAN_TIMEOUT)
            .await;
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_rotation_reuses_key_only_for_same_holders() {
    let cluster = TestCluster::single_node().await;
    let node = cluster.machines[0].node().node();
    let keys_after = async |missing: u64| {
        let holders = [NodeId(1), NodeId(missing)];
        node.distribute_new_key(&holders, Duration::ZERO).await.unwrap_err();
        node.key_store.ring().ids().len()
    };
    assert_eq!(
        [keys_after(8).await, keys_after(8).await, keys_after(9).await],
        [2, 2, 3]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_completes_interrupted_promotion() {
    let cluster = TestCluster::three_nodes().await;
    let voters = |status: &ClusterStatus| status.members.values().filter(|member| member.voter).count();
    let id = NodeId(cluster.follower_index() as u64 + 1);
    let started = Instant::now();
    let change_guard = 'promote: loop {
        // Only the leader can promote a node, and on a busy machine the leader may have changed, so try every node.
        for node in cluster.running() {
            let change_guard = node.node().membership_lock.lock().await;
            if node.node().core.change_role_partially(id, true).await.is_ok() {
                break 'promote change_guard;
            }
        }
        assert!(started.elapsed() < TIMEOUT, "no node is the leader");
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    cluster
        .wait_until("two committed voters", |status| voters(status) == 2)
        .await;
    drop(change_guard);
    cluster
        .wait_until("three committed voters", |status| voters(status) == 3)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn init_rejects_invalid_name_or_address_without_side_effects() {
    let folder = tempfile::tempdir().unwrap();
    let check = |name: &str, address: &str, expected: &str| {
        let options = InitOptions {
            dir: folder.path().join("node"),
            name: name.into(),
            peer_address: address.parse().unwrap(),
            passphrase: None,
        };
        let error = Cluster::<Map>::init(&options).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
        assert!(!options.dir.exists());
    };
    check("", "127.0.0.1:7400", "invalid node name");
    check("a b", "127.0.0.1:7400", "invalid node name");
    check(&"n".repeat(64), "127.0.0.1:7400", "invalid node name");
    check("n", "0.0.0.0:7400", "other nodes cannot connect");
    check("n", "127.0.0.1:0", "other nodes cannot connect");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn successor_is_never_shutting_down() {
    let cluster = TestCluster::three_nodes().await;
    cluster.make_leader(NodeId(1)).await;
    cluster.machines[2].node().step_down().await;
    let leader = cluster.machines[0].node().node();
    let started = Instant::now();
    let successor = loop {
        if let Some(successor) = leader.choose_successor(&leader.core.metrics()).await {
            break successor;
        }
        // On a busy machine the other node may respond too late, or an election may have intervened.
        assert!(
            started.elapsed() < TIMEOUT,
            "no successor was found: {:#?}",
            leader.status()
        );
        cluster.make_leader(NodeId(1)).await;
    };
    assert_eq!(successor, NodeId(2));
}
