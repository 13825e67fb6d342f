//! An account under another name, made of what `get` prints.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_get_prints_of_an_account_makes_another_with_its_keys_and_without_its_password() {
    let served = Served::new().await;
    let key = generate_host_key(HostKeyAlgorithm::Ed25519).unwrap().public;
    served.run("storage create files --root /srv/files", 0);
    let spec = serde_json::json!({
        "password": "correct horse battery",
        "keys": [key],
        "allowed_networks": ["10.0.0.0/8"],
        "home": { "storage": "files", "folder": "/alice" },
    });
    served.node.put("accounts/alice", spec).await;
    let mut copy = served.node.ask("GET", "/api/v1/accounts/alice", &[], "").await.body;
    copy["name"] = "bob".into();
    copy["spec"]["home"]["folder"] = "/bob".into();
    let file = served.write("bob.yaml", &output::written(Format::Yaml, &copy).unwrap());
    served.run(&format!("apply -f {file}"), 0);
    let view = served.node.cluster.view();
    let [alice, bob] = ["alice", "bob"].map(|name| view.accounts.get(name).unwrap().spec.clone());
    assert!(alice.password.is_some() && bob.password.is_none());
    assert_eq!(
        (&bob.keys, &bob.allowed_networks),
        (&alice.keys, &alice.allowed_networks)
    );
    assert_eq!(bob.home.as_ref().unwrap().folder.to_string(), "/bob");
}
