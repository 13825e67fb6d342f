//! Tests that a node's memory stays bounded when clients do not read responses or stall in large numbers.

use std::io::Write;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use crate::auth::preauth::{connect_from, memory_kib};
use crate::support::account::random_bytes;
use crate::support::{
    Account, Cluster, Login, Service, address, concurrent_guard, exclusive_guard, process, shared_cluster,
};
use crate::web::file_api::curl;

/// Maximum memory growth for a client that requests 120 MiB and reads none of it. This equals the amount of input that
/// a node buffers for one connection.
const MAX_UNREAD_KIB: u64 = 24 * 1024;

#[test]
#[ignore = "full: runs alone"]
fn unread_responses_use_bounded_memory_and_are_delivered() {
    let cluster = shared_cluster().cluster();
    let _exclusive = exclusive_guard();
    let account = Account::create(cluster);
    let content = account.write_file("content", &random_bytes(9, 4 << 20));
    let arguments = json!({"path": "/content", "content": content});
    let mut reader = Login::new(cluster, &account, 0).spawn_python("many_reads.py", arguments);
    reader.expect("ready");
    let status = |field| cluster.nodes[0].process().as_ref().unwrap().status_kib(field);
    cluster.nodes[0].process().as_ref().unwrap().reset_peak_memory();
    let before = status("VmRSS");
    reader.send("ask");
    let received = reader.expect("received")["received"].as_u64().unwrap();
    let growth = status("VmHWM").saturating_sub(before);
    assert!(
        received / 1024 > 4 * MAX_UNREAD_KIB,
        "only {received} bytes were requested"
    );
    assert!(growth < MAX_UNREAD_KIB, "memory grew by {growth} KiB");
}

#[test]
#[ignore = "full: load test with 500 clients"]
fn stalled_clients_use_bounded_memory_and_block_no_others() {
    let cluster = shared_cluster().cluster();
    let _exclusive = exclusive_guard();
    let account = Account::create(cluster);
    let login = Login::new(cluster, &account, 1);
    let mut session = login.spawn_python("idle.py", json!({}));
    session.expect("started");
    let before = memory_kib(cluster, 1);
    let mut connections = Vec::new();
    for _ in 0..25 {
        let from = address::allocate_client();
        for _ in 0..20 {
            let mut stream = connect_from(from, login.server);
            let _ = stream.write_all(b"SSH-2.0-stalled\r\n");
            connections.push(stream);
        }
    }
    std::thread::sleep(Duration::from_secs(1));
    let growth = memory_kib(cluster, 1).saturating_sub(before);
    assert!(growth < 64 * 1024, "500 stalled clients used {growth} KiB");
    // The stalled clients affect neither new logins nor existing sessions.
    login.attempt().unwrap();
    session.send("list /");
    assert!(session.expect("command")["error"].is_null());
}

#[test]
#[ignore = "full: runs alone"]
fn http2_streams_use_bounded_memory() {
    let _guard = concurrent_guard();
    let cluster = Cluster::start(1);
    let account = Account::create(&cluster);
    let service = Service::create_with_tls(&cluster, "https", &json!({}));
    let login = service.login(&account, 0);
    let sources: Vec<_> = (0..20).map(|_| address::allocate_client()).collect();
    let file = "/api/files/v1/tree/f";
    let wrong_password = json!({"authorization": "Basic eDp5"});
    account.write_file("f", &random_bytes(10, 250_000));
    let credentials = STANDARD.encode(format!("{}:{}", account.name, account.password));
    let signed_in = json!({"authorization": format!("Basic {credentials}")});
    for (mut arguments, max_mib) in [
        (json!({"method": "PUT", "path": file, "references": 900}), 48),
        (
            json!({"method": "POST", "path": "/sign-in", "references": 90, "headers": {"sec-fetch-site": "same-origin"}}),
            48,
        ),
        (
            json!({"method": "PUT", "path": file, "trailers": 900, "headers": wrong_password}),
            112,
        ),
        (json!({"method": "GET", "path": file, "headers": signed_in}), 560),
    ] {
        let description = arguments.to_string();
        arguments["sources"] = json!(sources);
        arguments["streams"] = json!(100);
        let before = memory_kib(&cluster, 0);
        let mut flood = login.spawn_python("http2_flood.py", arguments);
        flood.expect("flooded");
        // The handlers run after the frames have been processed.
        std::thread::sleep(Duration::from_millis(500));
        let growth = memory_kib(&cluster, 0).saturating_sub(before);
        assert!(growth < max_mib * 1024, "{description}: memory grew by {growth} KiB");
        let url = format!("https://{}/api/files/v1/tree/", login.server);
        process::run(curl(&account, &["--fail", "--http2", &url]), b"").assert_ok();
    }
}
