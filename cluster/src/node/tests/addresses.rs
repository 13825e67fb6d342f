//! Tests of members that restart with another address.

use super::*;

/// Restarts the first `count` machines with new addresses, all at once, and waits until every node has recorded them.
async fn move_machines(cluster: &mut TestCluster, count: usize) {
    for machine in &mut cluster.machines[..count] {
        machine.stop().await;
        machine.address = free_address();
    }
    for machine in &mut cluster.machines[..count] {
        machine.start().await;
    }
    let expected: Vec<PeerAddress> = cluster.machines.iter().map(|machine| machine.address.into()).collect();
    cluster
        .wait_until("the new addresses", |status| {
            status.quorum && status.members.values().map(|member| &member.peer_address).eq(&expected)
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_member_changes_its_address_and_admits_nodes_there() {
    let mut cluster = TestCluster::single_node().await;
    move_machines(&mut cluster, 1).await;
    cluster.add_node().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn minority_and_majority_change_their_addresses() {
    let mut cluster = TestCluster::three_nodes().await;
    move_machines(&mut cluster, 1).await;
    move_machines(&mut cluster, 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copy_of_a_running_member_cannot_change_its_address() {
    let cluster = TestCluster::three_nodes().await;
    let receiver = cluster.machines[0].node();
    let address = free_address().to_string();
    let result = receiver.node().handle_announcement(NodeId(2), address.as_bytes()).await;
    assert!(result.is_err_and(|error| error.message.to_string().contains("same key")));
    let original = PeerAddress::from(cluster.machines[1].address);
    assert_eq!(receiver.status().members[&NodeId(2)].peer_address, original);
}
