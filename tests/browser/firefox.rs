//! The main jobs of the web client in Firefox.

use serde_json::json;

use crate::support::{Account, Service, process, repository_root, shared_cluster, temp_dir};

#[test]
#[ignore = "full: starts Firefox"]
fn uploads_downloads_and_links_work() {
    let shared = shared_cluster();
    let mut account = Account::create(&shared);
    account
        .update(&shared, 0, json!({"sharing": {"allow": "all"}}))
        .assert_enforced();
    let service = Service::create_with_tls(&shared, "https", &json!({}));
    let local = temp_dir();

    let arguments = json!({
        "origin": format!("https://{}", shared.nodes[0].socket_addr(service.port)),
        "name": account.name, "password": account.password, "folder": local.path(),
    });
    let mut command = process::command("node");
    command
        .arg(repository_root().join("tests/clients/firefox.mjs"))
        .arg(arguments.to_string());
    process::run(command, b"").assert_ok();

    for name in ["small.bin", "large.bin", "reply.txt"] {
        let stored = std::fs::read(account.home.join(name)).unwrap();
        assert!(stored == std::fs::read(local.path().join(name)).unwrap(), "{name}");
    }
}
