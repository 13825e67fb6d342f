//! Tests that a node's memory stays bounded when clients do not read responses or stall in large numbers.

use std::io::Write;
use std::time::Duration;

use serde_json::json;

use crate::auth::preauth::{connect_from, memory_kib, metric};
use crate::support::account::random_bytes;
use crate::support::{Account, Login, address, eventually, exclusive_guard, shared_cluster};

/// Maximum memory growth for a client that requests 120 MiB and reads none of it. This equals the amount of input that
/// a node buffers for one connection.
const MAX_UNREAD_KIB: u64 = 24 * 1024;

#[test]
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
fn stalled_clients_use_bounded_memory_and_free_their_slots() {
    let cluster = shared_cluster().cluster();
    let _exclusive = exclusive_guard();
    let account = Account::create(cluster);
    let login = Login::new(cluster, &account, 1);
    let mut session = login.spawn_python("idle.py", json!({}));
    session.expect("started");
    let before = memory_kib(cluster, 1);
    let rejections_metric = "argosy_listener_rejected_total{reason=\"unauthenticated\",service=\"sftp\"}";
    let rejected = metric(cluster, 1, rejections_metric);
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
    // The stalled clients occupy every slot for unauthenticated connections. Existing sessions are not affected.
    assert!(!login.succeeds(), "a connection was accepted beyond the limit");
    let rejected = metric(cluster, 1, rejections_metric) - rejected;
    assert!(
        (301.0..=302.0).contains(&rejected),
        "{rejected} of 501 connections were rejected"
    );
    session.send("list /");
    assert!(session.expect("command")["error"].is_null());
    drop(connections);
    eventually("a login succeeds again", Duration::from_secs(30), || login.attempt());
}
