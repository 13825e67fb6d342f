//! Tests the duration of logins and changes, where it is guaranteed or could leak information.

use std::io::Write;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::auth::logins::failed_logins;
use crate::auth::preauth::{connect_from, metric};
use crate::support::{Account, Login, address, exclusive_guard, shared_cluster};

/// Returns the time in seconds from connecting to having an open SFTP channel.
fn login_seconds(login: &Login) -> f64 {
    let report = login.python("login_time.py", json!({})).assert_ok();
    let report: Value = serde_json::from_str(report.stdout.lines().last().unwrap()).unwrap();
    report["seconds"].as_f64().unwrap()
}

#[test]
#[ignore = "full: runs alone"]
fn junk_connections_from_one_address_do_not_delay_logins() {
    let cluster = shared_cluster().cluster();
    let _exclusive = exclusive_guard();
    let account = Account::create(cluster);
    let login = Login::new(cluster, &account, 0);
    let junk = address::allocate_client();
    let server = login.server;
    let baseline_seconds = login_seconds(&login);
    let before = metric(cluster, 0, "argosy_listener_accepted_total{service=\"sftp\"}");
    let mut connections = Vec::new();
    for number in 0..300 {
        let mut stream = connect_from(junk, server);
        let _ = stream.write_all(if number % 2 == 0 {
            b"\x16\x03\x01\x00junk"
        } else {
            b"GET / HTTP/1.1\r\n"
        });
        connections.push(stream);
    }
    let seconds = login_seconds(&login);
    // Allow one second, or twice the baseline on a slow machine.
    assert!(
        seconds < (2.0 * baseline_seconds).max(1.0),
        "a login took {seconds} s with junk connections and {baseline_seconds} s without"
    );
    let after = metric(cluster, 0, "argosy_listener_accepted_total{service=\"sftp\"}");
    assert!(
        after - before <= 100.0,
        "too many connections were admitted: {before} before, {after} after"
    );
}

#[test]
#[ignore = "full: runs alone"]
fn change_is_enforced_quickly() {
    let shared = shared_cluster().cluster();
    let _exclusive = exclusive_guard();
    let mut account = Account::create(shared);
    let mut times: Vec<_> = (0..60_u32)
        .map(|round| {
            let started = Instant::now();
            account.update(shared, round as usize % 3, json!({"max_sessions": round + 1}));
            started.elapsed()
        })
        .collect();
    times.sort_unstable();
    // `tests/bench/enforced` measures the guarantee (p99 below 250 ms). A debug build only has to come close.
    let median = times[times.len() / 2];
    assert!(
        median < Duration::from_millis(250),
        "the median is {median:?}: {times:?}"
    );
}

#[test]
#[ignore = "full: runs alone"]
fn unknown_name_and_wrong_password_are_indistinguishable() {
    let cluster = shared_cluster().cluster();
    let _exclusive = exclusive_guard();
    let account = Account::create(cluster);
    // Use each address and each name only once, so that no login backoff applies.
    let mut known = Vec::new();
    let mut unknown = Vec::new();
    for round in 0..5 {
        let fresh = Account::create(cluster);
        let login = Login::new(cluster, &account, 0);
        known.push(failed_logins(&login, 1, &[&fresh.name]).remove(0));
        let login = Login::new(cluster, &account, 0);
        unknown.push(failed_logins(&login, 1, &[&format!("nobody-at-all-{round}")]).remove(0));
    }
    assert_eq!(known[0].1, unknown[0].1, "the responses differ");
    let median = |times: &mut Vec<(f64, String)>| {
        times.sort_by(|a, b| a.0.total_cmp(&b.0));
        times[2].0
    };
    let known = median(&mut known);
    let unknown = median(&mut unknown);
    assert!(
        (known - unknown).abs() < 0.15,
        "{known} s for a known name, {unknown} s for an unknown one"
    );
}
