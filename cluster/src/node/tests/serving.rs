//! Tests of a healthy cluster.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_node_serves_and_recovers_after_restart() {
    let mut cluster = TestCluster::single_node().await;
    let committed = put(cluster.machines[0].node(), "a", "1").await;
    assert_eq!(cluster.machines[0].node().view().get("a").unwrap(), "1");
    assert_eq!(
        cluster.machines[0].node().linearize(TIMEOUT).await.unwrap(),
        committed.revision
    );
    let sealed = cluster.machines[0].node().seal(b"row", b"secret").unwrap();
    for graceful in [true, false] {
        if graceful {
            let node = cluster.machines[0].node().clone();
            cluster.machines[0].stop().await;
            let rejected = node
                .propose(new_request_id(), Put("a".into(), "9".into()), TIMEOUT)
                .await;
            assert!(
                matches!(rejected, Err(ProposeError::Unavailable { .. })),
                "{rejected:?}"
            );
            assert_eq!(node.status().role, "stopped");
            assert_eq!(node.view().get("a").unwrap(), "1");
        } else {
            cluster.machines[0].kill();
        }
        let node = cluster.machines[0].start().await;
        node.applied(committed.revision, TIMEOUT).await.unwrap();
        assert_eq!(node.view().get("a").unwrap(), "1");
        assert_eq!(node.unseal(b"row", &sealed).await.unwrap().as_slice(), b"secret");
        put(&node, "b", "2").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_replicate_and_share_secrets() {
    let cluster = TestCluster::three_nodes().await;
    let follower = cluster.machines[cluster.follower_index()].node();
    let before = put(follower, "a", "1").await;
    assert_eq!(
        follower.view().get("a").unwrap(),
        "1",
        "the proposal returned before the proposing node applied it"
    );
    let after = put(follower, "a", "2").await;
    assert_eq!((before.outcome, after.outcome), (None, Some("1".into())));
    cluster.wait_for_value("a", "2").await;
    for node in cluster.running() {
        assert!(node.linearize(TIMEOUT).await.unwrap() >= after.revision);
        assert_eq!(node.view().get("a").unwrap(), "2");
    }
    let sealed = cluster.machines[0].node().seal(b"row", b"secret").unwrap();
    assert_eq!(
        cluster.machines[2]
            .node()
            .unseal(b"row", &sealed)
            .await
            .unwrap()
            .as_slice(),
        b"secret"
    );
    assert!(cluster.machines[2].node().unseal(b"other", &sealed).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_id_is_applied_once_across_nodes() {
    let cluster = TestCluster::three_nodes().await;
    let id = new_request_id();
    let mut revisions = Vec::new();
    for node in cluster.running() {
        let committed = node.propose(id, Put("a".into(), "1".into()), TIMEOUT).await.unwrap();
        assert_eq!(committed.outcome, None);
        revisions.push(committed.revision);
    }
    assert!(revisions.windows(2).all(|pair| pair[0] == pair[1]), "{revisions:?}");
    let other = cluster.machines[2]
        .node()
        .propose(id, Put("a".into(), "2".into()), TIMEOUT)
        .await;
    assert_eq!(other.unwrap_err(), ProposeError::RequestReused { request: id });
    let large = "x".repeat(crate::limits::MAX_COMMAND_BYTES);
    let large = cluster.machines[1]
        .node()
        .propose(new_request_id(), Put("a".into(), large), TIMEOUT)
        .await;
    assert!(matches!(large, Err(ProposeError::TooLarge { .. })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peer_calls_reach_service() {
    let cluster = TestCluster::three_nodes().await;
    let call = async |from: usize, to: u64, route: &str| {
        let node = cluster.machines[from].node();
        let response = node.call(NodeId(to), route, Bytes::from_static(b"hi"), TIMEOUT).await;
        response.map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    };
    assert_eq!(call(0, 3, "sessions").await.unwrap(), "3 heard sessions hi from 1");
    assert_eq!(
        call(1, 2, "sessions/list").await.unwrap(),
        "2 heard sessions/list hi from 2"
    );
    assert_eq!(
        call(2, 1, "fail").await.unwrap_err(),
        PeerError::Rejected("requested failure".into())
    );
    assert!(matches!(call(2, 9, "x").await, Err(PeerError::Unreachable(_))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_polling_calls_do_not_block_others() {
    let cluster = TestCluster::single_node().await;
    let node = cluster.machines[0].node();
    let call = |route| node.call(node.id(), route, Bytes::new(), TIMEOUT);
    let waiting = futures_util::future::join_all((0..=limits::MAX_PEER_CALLS).map(|_| call("wait")));
    let other = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        call("x").await
    };
    tokio::select! {
        _ = waiting => panic!("the waiting calls completed unexpectedly"),
        response = other => assert_eq!(response.unwrap(), "1 heard x  from 1"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfers_leadership_to_target() {
    let cluster = TestCluster::three_nodes().await;
    for _ in 0..2 {
        let leader = cluster.leader_index();
        let follower = cluster.follower_index();
        cluster.make_leader(NodeId(follower as u64 + 1)).await;
        put(cluster.machines[leader].node(), "a", "1").await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn start_with_unavailable_address_suggests_changing_it() {
    let mut cluster = TestCluster::single_node().await;
    cluster.machines[0].stop().await;
    // 192.0.2.0/24 is reserved for documentation (RFC 5737), so no machine has this address.
    let unavailable = SocketAddr::from(([192, 0, 2, 1], 7400));
    let options = StartOptions::new(cluster.machines[0].folder.clone(), unavailable);
    let error = Cluster::<Map>::start(options, Arc::new(EchoService(1)))
        .await
        .err()
        .unwrap();
    assert!(error.to_string().contains("change_address"), "{error}");
}
