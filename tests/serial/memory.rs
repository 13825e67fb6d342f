//! What a node's memory grows by, where that could be much: answers that nobody takes, crowds that stall.

use std::io::Write;
use std::time::Duration;

use serde_json::json;

use crate::auth::preauth::{connect, memory, metric};
use crate::support::account::noise;
use crate::support::{Account, Login, address, alone, eventually, shared};

/// What a node may take for a client that asks for 120 MiB and takes none of it: as much as it holds of what one
/// connection sends.
const UNTAKEN_KIB_MAX: u64 = 24 * 1024;

#[test]
fn two_thousand_reads_whose_answers_nobody_takes_cost_little_memory_and_are_answered_in_the_end() {
    let cluster = shared().cluster();
    let _alone = alone();
    let account = Account::create(cluster);
    let content = account.plant("content", &noise(9, 4 << 20));
    let arguments = json!({"path": "/content", "content": content});
    let mut reader = Login::new(cluster, &account, 0).talk("many_reads.py", arguments);
    reader.expect("ready");
    let status = |figure| cluster.nodes[0].process().as_ref().unwrap().status_kib(figure);
    cluster.nodes[0].process().as_ref().unwrap().forget_peak();
    let before = status("VmRSS");
    reader.say("ask");
    let taken = reader.expect("taken")["taken"].as_u64().unwrap();
    let grown = status("VmHWM").saturating_sub(before);
    assert!(taken / 1024 > 4 * UNTAKEN_KIB_MAX, "only {taken} bytes were asked for");
    assert!(grown < UNTAKEN_KIB_MAX, "it took {grown} KiB more");
}

#[test]
#[ignore = "full: load test with 500 clients"]
fn five_hundred_stalled_clients_take_bounded_memory_and_leave_no_trace() {
    let cluster = shared().cluster();
    let _alone = alone();
    let account = Account::create(cluster);
    let login = Login::new(cluster, &account, 1);
    let mut signed_in = login.talk("idle.py", json!({}));
    signed_in.expect("started");
    let before = memory(cluster, 1);
    let no_place = "argosy_listener_refused_total{reason=\"unauthenticated\",service=\"sftp\"}";
    let refused = metric(cluster, 1, no_place);
    let mut held = Vec::new();
    for _ in 0..25 {
        let from = address::of_client();
        for _ in 0..20 {
            let mut stream = connect(from, login.server);
            let _ = stream.write_all(b"SSH-2.0-stalled\r\n");
            held.push(stream);
        }
    }
    std::thread::sleep(Duration::from_secs(1));
    let grown = memory(cluster, 1).saturating_sub(before);
    assert!(grown < 64 * 1024, "500 stalled clients took {grown} KiB");
    // They hold every place for who has not signed in; who has goes on.
    assert!(!login.works(), "there is a place beyond the limit");
    let refused = metric(cluster, 1, no_place) - refused;
    assert!((301.0..=302.0).contains(&refused), "{refused} of 501 were refused");
    signed_in.say("list /");
    assert!(signed_in.expect("did")["error"].is_null());
    drop(held);
    eventually("there is room again", Duration::from_secs(30), || login.tried());
}
