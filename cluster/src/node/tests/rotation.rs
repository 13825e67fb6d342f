//! Rotation of the cluster CA and of node keys.

use super::super::messages::{KeyChangeV1, MembershipRequestV1};
use super::*;
use crate::identity::{Identity, fingerprint};

const HOUR: Duration = Duration::from_secs(3600);

impl TestCluster {
    /// Rotates the key of `target` through the machine `via`. Repeats, as an administrator would after an election.
    async fn rotate_key(&self, via: usize, target: u64) -> [u8; 32] {
        let started = Instant::now();
        loop {
            match self.machines[via].node().rotate_node_key(NodeId(target)).await {
                Ok(fingerprint) => return fingerprint,
                Err(error) => assert!(started.elapsed() < TIMEOUT, "{error}"),
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Waits until all running nodes accept only the key `expected` from `target`.
    async fn wait_for_only_key(&self, target: u64, expected: [u8; 32]) {
        let is_only_key = |node: &Cluster<Map>| {
            let record = &node.node().core.metrics().members[&NodeId(target)];
            (record.fingerprint, record.next_fingerprint) == (expected, None)
        };
        self.wait_until("only the new key", |_| self.running().all(is_only_key))
            .await;
    }
}

#[tokio::test]
async fn node_that_missed_two_ca_rotations_returns_and_admits_new_nodes() {
    let mut cluster = TestCluster::three_nodes().await;
    cluster.make_leader(NodeId(1)).await;
    let old_token = cluster.machines[0].node().create_join_token(HOUR).await.unwrap().text;
    cluster.machines[2].stop().await;

    let follower = cluster.machines[1].node().clone();
    assert_eq!(follower.rotate_ca(HOUR).await.unwrap(), ["node-3"]);
    assert!(cluster.running().all(|node| node.certificates().previous.is_some()));
    assert!(matches!(follower.rotate_ca(HOUR).await, Err(CaError::OverlapActive)));
    for _ in 0..2 {
        follower.retire_previous_ca().await.unwrap();
    }
    follower.rotate_ca(Duration::ZERO).await.unwrap();
    let current = follower.certificates();
    assert_eq!((current.generation, current.previous), (3, None));
    let old_token = crate::identity::JoinToken::parse(&old_token).unwrap();
    let secret_hash = crate::identity::token_secret_hash(&old_token.secret);
    assert!(
        !follower
            .node()
            .core
            .cluster_rows()
            .join_token_is_known(&old_token.id, &secret_hash)
    );

    cluster.machines[2].start().await;
    let all_switched = |_: &ClusterStatus| cluster.running().all(|node| node.certificates().ca == current.ca);
    cluster.wait_until("the new CA", all_switched).await;
    cluster.make_leader(NodeId(3)).await;
    cluster.add_node().await;
    put(cluster.machines[3].node(), "after", "rotation").await;
    cluster.wait_for_value("after", "rotation").await;
    for machine in &mut cluster.machines {
        machine.stop().await;
        assert_eq!(
            Identity::load(&machine.folder).unwrap().ca_certificate.to_vec(),
            current.ca
        );
    }
}

#[tokio::test]
async fn rotates_all_keys_unless_member_is_down() {
    let mut cluster = TestCluster::three_nodes().await;
    cluster.make_leader(NodeId(1)).await;
    let old = cluster.machines[1].node().node().credentials.fingerprint();
    cluster.machines[2].stop().await;
    for (target, expected) in [(2, "unreachable: node-3"), (3, "cannot reach the node")] {
        let error = cluster.machines[0]
            .node()
            .rotate_node_key(NodeId(target))
            .await
            .unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
    cluster.wait_for_only_key(2, old).await;
    cluster.machines[2].start().await;

    // The leader through a follower, a node through itself, and a node through another one.
    for (via, target) in [(1, 1), (1, 2), (0, 3)] {
        let machine = &cluster.machines[target as usize - 1];
        let old = fingerprint(&machine.node().certificates().node);
        let new = cluster.rotate_key(via, target).await;
        assert_ne!(new, old);
        assert_eq!(fingerprint(&Identity::load(&machine.folder).unwrap().certificate), new);
        cluster.wait_for_only_key(target, new).await;
    }
    cluster.machines[0].kill();
    cluster.machines[0].start().await;
    cluster.wait_until("a quorum", |status| status.quorum).await;
    // The new node replays a log that contains the old keys.
    put(cluster.machines[0].node(), "before", "join").await;
    cluster.add_node().await;
    put(cluster.machines[3].node(), "after", "join").await;
    cluster.wait_for_value("after", "join").await;
}

#[tokio::test]
async fn key_rotation_survives_crash_after_each_step() {
    let mut cluster = TestCluster::three_nodes().await;
    cluster.make_leader(NodeId(1)).await;
    let old = cluster.machines[1].node().node().credentials.fingerprint();
    let announcement = MembershipRequestV1::ChangeKey(KeyChangeV1 {
        node: NodeId(2),
        from: (old, None),
        to: (old, Some([1; 32])),
    });
    let leader = cluster.machines[0].node().node().clone();
    leader.change_membership(announcement.clone()).await.unwrap();
    cluster.machines[1].kill();
    cluster.machines[1].start().await;
    cluster.wait_until("a quorum", |status| status.quorum).await;
    put(cluster.machines[1].node(), "after", "step 1").await;

    let new = cluster.machines[1].node().node().switch_key().await.unwrap().to.0;
    // The first announcement arrives again, and would remove the key that is now in use.
    assert!(leader.change_membership(announcement).await.is_err());
    cluster.machines[2].kill();
    cluster.machines[1].kill();
    cluster.machines[1].start().await;
    cluster.wait_for_only_key(2, new).await;
    cluster.machines[2].start().await;
    cluster.wait_until("a quorum", |status| status.quorum).await;
    put(cluster.machines[2].node(), "after", "step 2").await;
    cluster.wait_for_only_key(2, new).await;
}
