//! Tests of files that are too large for one change.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn applies_all_batches_and_reports_unreachable_node() {
    let server = TestServer::new().await;
    server.node.cluster.peers.lock().remove(&NodeId(2));
    let group = |number: usize| serde_json::json!({ "kind": "group", "name": format!("g{number}"), "spec": {} });
    let groups: serde_json::Value = (0..=limits::BATCH_SIZE).map(group).collect();
    let file = server.write("groups.json", &groups.to_string());
    server.run(&format!("apply -f {file} --batched --wait --wait-timeout 1"), 6);
    assert_eq!(server.node.cluster.view().groups.len(), limits::BATCH_SIZE + 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn splits_deletes_into_batches() {
    let server = TestServer::new().await;
    server.run("group create g7", 0);
    let group = |number: usize| serde_json::json!({ "kind": "group", "name": format!("g{number}") });
    let groups: Vec<serde_json::Value> = (0..=argosy_model::catalog::limits::MAX_TRANSACTION_STEPS)
        .map(group)
        .collect();
    let file = server.write("gone.json", &serde_json::json!({ "deletes": groups }).to_string());
    server.run(&format!("apply -f {file}"), 1);
    server.run(&format!("apply -f {file} --batched"), 0);
    assert!(server.node.cluster.view().groups.is_empty());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batched_apply_can_replace_its_own_token() {
    let server = TestServer::new().await;
    server.run("administrator create anna --role owner", 0);
    let response = server
        .node
        .put("api-tokens/anna", serde_json::json!({ "administrator": "anna" }))
        .await;
    let secret = response.body["secrets"][0]["secret"].as_str().unwrap();
    let token = server.write("token", &format!("{secret}\n"));
    let exported_spec = serde_json::json!({ "administrator": "anna", "secret_hash": "00".repeat(32) });
    let mut objects = vec![serde_json::json!({ "kind": "api-token", "name": "anna", "spec": exported_spec })];
    let group = |number: usize| serde_json::json!({ "kind": "group", "name": format!("g{number}"), "spec": {} });
    objects.extend((0..=limits::BATCH_SIZE).map(group));
    let file = server.write("export.json", &serde_json::Value::from(objects).to_string());
    let url = &server.url;
    let ca = server.path("ca.crt");
    let remote = format!("argosy --server {url} --ca {ca} --token-file {token}");
    execute_line(&format!("{remote} apply -f {file} --batched --overwrite"), 0);
    assert_eq!(server.node.cluster.view().groups.len(), limits::BATCH_SIZE + 1);
    // The secret from the file has replaced the one in use.
    execute_line(&format!("{remote} group list"), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "full: plans 4,200 objects several times"]
async fn dry_run_plans_a_file_that_is_too_large_for_one_request_full_tier() {
    let server = TestServer::new().await;
    let group = |name: &str, spec| serde_json::json!({ "kind": "group", "name": name, "spec": spec });
    let member = serde_json::json!({ "groups": ["base"], "description": "x".repeat(1_000) });

    // Every part depends on the last object.
    let mut objects = Vec::from_iter((0..4_200).map(|number| group(&format!("g{number}"), member.clone())));
    objects.push(group("base", serde_json::json!({})));
    let write = |objects: &[serde_json::Value]| server.write("large.json", &serde_json::json!(objects).to_string());
    let file = write(&objects);
    let dry_run = format!("apply -f {file} --dry-run --exit-code");

    server.run(&format!("apply -f {file}"), 1);
    server.run(&dry_run, 10);
    assert!(server.node.cluster.view().groups.is_empty());

    server.run(&format!("apply -f {file} --batched"), 0);
    server.run(&dry_run, 0);

    objects[4_000] = group("g4000", serde_json::json!({}));
    write(&objects);
    server.run(&dry_run, 10);

    objects[4_000] = group("g4000", serde_json::json!({ "groups": ["missing"] }));
    write(&objects);
    server.run(&dry_run, 1);
}
