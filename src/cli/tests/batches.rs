//! Many objects that are applied as several changes.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_parts_of_a_file_are_applied_though_a_node_is_down_and_that_is_told() {
    let served = Served::new().await;
    served.node.cluster.peers.lock().remove(&NodeId(2));
    let group = |number: usize| serde_json::json!({ "kind": "group", "name": format!("g{number}"), "spec": {} });
    let groups: serde_json::Value = (0..=limits::BATCH).map(group).collect();
    let file = served.write("groups.json", &groups.to_string());
    served.run(&format!("apply -f {file} --batched --wait --wait-timeout 1"), 6);
    assert_eq!(served.node.cluster.view().groups.len(), limits::BATCH + 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_deletes_than_one_change_takes_are_made_in_parts_too() {
    let served = Served::new().await;
    served.run("group create g7", 0);
    let group = |number: usize| serde_json::json!({ "kind": "group", "name": format!("g{number}") });
    let groups: Vec<serde_json::Value> = (0..=argosy_model::catalog::limits::STEPS_MAX).map(group).collect();
    let file = served.write("gone.json", &serde_json::json!({ "deletes": groups }).to_string());
    served.run(&format!("apply -f {file}"), 1);
    served.run(&format!("apply -f {file} --batched"), 0);
    assert!(served.node.cluster.view().groups.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_export_is_applied_as_a_whole_by_a_token_that_has_another_secret_in_it() {
    let served = Served::new().await;
    served.run("administrator create anna --role owner", 0);
    let made = served
        .node
        .put("api-tokens/anna", serde_json::json!({ "administrator": "anna" }))
        .await;
    let secret = made.body["secrets"][0]["secret"].as_str().unwrap();
    let token = served.write("token", &format!("{secret}\n"));
    let before = serde_json::json!({ "administrator": "anna", "secret_hash": "00".repeat(32) });
    let mut objects = vec![serde_json::json!({ "kind": "api-token", "name": "anna", "spec": before })];
    let group = |number: usize| serde_json::json!({ "kind": "group", "name": format!("g{number}"), "spec": {} });
    objects.extend((0..=limits::BATCH).map(group));
    let file = served.write("export.json", &serde_json::Value::from(objects).to_string());
    let (url, ca) = (&served.url, served.path("ca.crt"));
    let elsewhere = format!("argosy --server {url} --ca {ca} --token-file {token}");
    execute_line(&format!("{elsewhere} apply -f {file} --batched"), 0);
    assert_eq!(served.node.cluster.view().groups.len(), limits::BATCH + 1);
    // The file's secret is the one that counts now.
    execute_line(&format!("{elsewhere} group list"), 1);
}
