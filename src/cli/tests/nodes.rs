//! Nodes that are made and removed.

use std::sync::atomic::Ordering;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_is_removed_in_part_as_long_as_host_keys_are_sealed_as_it_knows_them() {
    let served = Served::new().await;
    served.run("host-key create main", 0);
    // What it was sealed with cannot be had just now.
    served.node.cluster.oldest_data_key.store(2, Ordering::SeqCst);
    served.run("node remove 2", 6);
    served.run("node remove 2", 1);

    let served = Served::new().await;
    served.node.cluster.deposed.store(true, Ordering::SeqCst);
    served.run("node remove 2", 6);
}

#[test]
fn a_folder_that_holds_a_node_is_refused_for_what_it_is_by_now() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().display();
    let token = folder.path().join("token");
    std::fs::write(&token, "argosy-join-x\n").unwrap();
    std::fs::create_dir(folder.path().join("cluster")).unwrap();
    let refused = || {
        let new = format!("--data {data} --name n1 --peer 10.0.0.1:7400");
        execute_line(&format!("argosy init {new}"), 3);
        execute_line(&format!("argosy join {new} --token-file {}", token.display()), 3);
    };
    // Broken off; then whole.
    refused();
    std::fs::write(folder.path().join(crate::server::config::FILE_NAME), "").unwrap();
    refused();
}

#[test]
fn a_watch_that_never_ran_says_at_once_that_no_node_answers() {
    let folder = tempfile::tempdir().unwrap();
    let begun = std::time::Instant::now();
    execute_line(&format!("argosy --data {} watch --from 7", folder.path().display()), 5);
    assert!(begun.elapsed() < limits::RETRY_MAX);
}
