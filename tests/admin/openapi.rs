//! Every API keeps what its own OpenAPI document says, whatever is asked of it.
//!
//! schemathesis makes the requests: from a fixed seed, so that a failure can be repeated.

use std::process::Command;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use crate::support::cluster::ADMIN_PORT;
use crate::support::{Account, Cluster, Service, among_others, process, repository, target};

/// How long the run may take.
const LIMIT: Duration = Duration::from_secs(180);

/// One run against `url`, whose document is at `document`; with these rules of `tests/clients`.
fn schemathesis(cluster: &Cluster, rules: &str, url: &str, document: &str) -> Command {
    let mut command = process::command(target().join("test-venv/bin/st"));
    // It keeps a cache and leaves notes where it runs.
    command.current_dir(&cluster.nodes[0].data);
    command
        .arg("--config-file")
        .arg(repository().join("tests/clients").join(rules));
    command.args(["run", &format!("{url}{document}"), "--url", url]);
    command
}

#[test]
#[ignore = "full: fuzzes the API with schemathesis"]
fn the_admin_api_keeps_what_its_document_says() {
    let _among = among_others();
    let cluster = Cluster::start(1);
    let _account = Account::create(&cluster);
    let api = cluster.api(0);
    api.put("/api/v1/groups/partners", &json!({})).ok();
    let document = api.get("/api/v1/openapi.json").ok();
    assert_eq!(document.json()["openapi"], "3.1.0");
    let node = &cluster.nodes[0];
    let url = format!("https://{}", node.at(ADMIN_PORT));
    let mut command = schemathesis(&cluster, "schemathesis.toml", &url, "/api/v1/openapi.json");
    command.args(["--header", &format!("Authorization: Bearer {}", cluster.token)]);
    command.arg("--tls-verify").arg(node.data.join("cluster/ca.crt"));
    let done = process::run_for(command, b"", LIMIT);
    assert!(done.status.success(), "{}", done.said());
    assert_eq!(cluster.api(0).get("/api/v1/status").status, 200);
    cluster.no_panics();
}

#[test]
#[ignore = "full: fuzzes the API with schemathesis"]
fn the_file_api_keeps_what_its_document_says() {
    let _among = among_others();
    let cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    let service = Service::create_as(&cluster, "http", &json!({}));
    account.plant("a file", b"with something in it");
    std::fs::create_dir(account.home.join("folder")).unwrap();
    let url = format!("http://{}", cluster.nodes[0].at(service.port));
    let document = "/api/files/v1/openapi.json";
    let mut command = schemathesis(&cluster, "schemathesis-files.toml", &url, document);
    let proof = STANDARD.encode(format!("{}:{}", account.name, account.password));
    command.args(["--header", &format!("Authorization: Basic {proof}")]);
    let done = process::run_for(command, b"", LIMIT);
    assert!(done.status.success(), "{}", done.said());
    cluster.no_panics();
}
