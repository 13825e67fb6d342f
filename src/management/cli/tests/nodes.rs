//! Tests of commands that create, remove or connect to nodes.

use std::sync::atomic::Ordering;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_removal_is_partial_until_host_keys_are_resealed() {
    let server = TestServer::new().await;
    server.run("service host-key create main", 0);
    // Make the data key that sealed the host key unavailable.
    server.node.cluster.oldest_data_key.store(2, Ordering::SeqCst);
    server.run("node remove 2", 6);
    server.run("node remove 2", 1);

    let server = TestServer::new().await;
    server.node.cluster.lose_quorum_on_removal.store(true, Ordering::SeqCst);
    server.run("node remove 2", 6);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_fails_when_a_node_is_down() {
    let server = TestServer::new().await;
    server.run("status", 0);
    server.node.cluster.peers.lock().remove(&NodeId(2));
    server.run("status", 7);
    server.run("status --output json", 7);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_removal_is_unavailable_only_if_nothing_was_changed() {
    let server = TestServer::new().await;
    server.node.cluster.quorum.store(false, Ordering::SeqCst);
    server.run("node remove 2 --yes", 5);
    server.node.cluster.quorum.store(true, Ordering::SeqCst);
    server.node.cluster.interrupt_removal.store(true, Ordering::SeqCst);
    server.run("node remove 2 -y", 4);
}

#[test]
fn follow_fails_fast_if_first_connection_fails() {
    let dir = tempfile::tempdir().unwrap();
    let started = std::time::Instant::now();
    execute_line(&format!("argosy --data {} events follow", dir.path().display()), 5);
    assert!(started.elapsed() < limits::RETRY_TIMEOUT);
}
