//! Tests that each API conforms to its OpenAPI document for arbitrary requests.
//!
//! schemathesis generates the requests from a fixed seed, so that failures are reproducible.

use std::process::Command;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use crate::support::cluster::ADMIN_PORT;
use crate::support::{Account, Cluster, Service, concurrent_guard, process, repository_root, target_dir};

/// Timeout for one schemathesis run.
const TIMEOUT: Duration = Duration::from_secs(180);

/// Builds a schemathesis run against `url`. `document` is the path of the OpenAPI document, and `config` is a file in
/// `tests/clients`.
fn schemathesis(cluster: &Cluster, config: &str, url: &str, document: &str) -> Command {
    let mut command = process::command(target_dir().join("test-venv/bin/st"));
    // schemathesis writes a cache and reports to its working directory.
    command.current_dir(&cluster.nodes[0].data_dir);
    command
        .arg("--config-file")
        .arg(repository_root().join("tests/clients").join(config));
    command.args(["run", &format!("{url}{document}"), "--url", url]);
    command
}

#[test]
#[ignore = "full: fuzzes the API with schemathesis"]
fn admin_api_conforms_to_openapi_document() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let _account = Account::create(&cluster);
    let api = cluster.api(0);
    api.put("/api/v1/groups/partners", &json!({})).assert_ok();
    let document = api.get("/api/v1/openapi.json").assert_ok();
    assert_eq!(document.json()["openapi"], "3.1.0");
    let node = &cluster.nodes[0];
    let url = format!("https://{}", node.socket_addr(ADMIN_PORT));
    let mut command = schemathesis(&cluster, "schemathesis.toml", &url, "/api/v1/openapi.json");
    command.args(["--header", &format!("Authorization: Bearer {}", cluster.token)]);
    command.arg("--tls-verify").arg(node.data_dir.join("cluster/ca.crt"));
    let output = process::run_with_timeout(command, b"", TIMEOUT);
    assert!(output.status.success(), "{}", output.combined());
    assert_eq!(cluster.api(0).get("/api/v1/status").status, 200);
    cluster.assert_no_panics();
}

#[test]
#[ignore = "full: fuzzes the API with schemathesis"]
fn file_api_conforms_to_openapi_document() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    let service = Service::create_as(&cluster, "http", &json!({}));
    account.write_file("a file", b"with something in it");
    std::fs::create_dir(account.home.join("folder")).unwrap();
    let url = format!("http://{}", cluster.nodes[0].socket_addr(service.port));
    let document = "/api/files/v1/openapi.json";
    let mut command = schemathesis(&cluster, "schemathesis-files.toml", &url, document);
    let credentials = STANDARD.encode(format!("{}:{}", account.name, account.password));
    command.args(["--header", &format!("Authorization: Basic {credentials}")]);
    let output = process::run_with_timeout(command, b"", TIMEOUT);
    assert!(output.status.success(), "{}", output.combined());
    cluster.assert_no_panics();
}
