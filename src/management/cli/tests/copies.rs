//! Tests copying an account by applying the output of `get` under another name.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copied_account_keeps_keys_but_not_password() {
    let server = TestServer::new().await;
    let key = generate_host_key(HostKeyAlgorithm::Ed25519).unwrap().public;
    server.run("storage create files --root /srv/files", 0);
    let spec = serde_json::json!({
        "password": "correct horse battery",
        "keys": [key],
        "allowed_networks": ["10.0.0.0/8"],
        "home": { "storage": "files", "folder": "/alice" },
    });
    server.node.put("accounts/alice", spec).await;
    let mut copy = server.node.request("GET", "/api/v1/accounts/alice", &[], "").await.body;
    copy["name"] = "bob".into();
    copy["spec"]["home"]["folder"] = "/bob".into();
    let file = server.write("bob.yaml", &output::render(Format::Yaml, &copy).unwrap());
    server.run(&format!("apply -f {file}"), 0);
    let view = server.node.cluster.view();
    let [alice, bob] = ["alice", "bob"].map(|name| view.accounts.get(name).unwrap().spec.clone());
    assert!(alice.password.is_some() && bob.password.is_none());
    assert_eq!(
        (&bob.keys, &bob.allowed_networks),
        (&alice.keys, &alice.allowed_networks)
    );
    assert_eq!(bob.home.as_ref().unwrap().folder.to_string(), "/bob");
}
