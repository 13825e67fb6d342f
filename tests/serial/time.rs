//! How long a login and a change take, where that is a promise or would tell something.

use std::io::Write;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::auth::logins::tries;
use crate::auth::preauth::{connect, metric};
use crate::support::{Account, Login, address, alone, shared};

/// How long a login takes, to an open SFTP channel.
fn login_seconds(login: &Login) -> f64 {
    let report = login.python("login_time.py", json!({})).ok();
    let report: Value = serde_json::from_str(report.out.lines().last().unwrap()).unwrap();
    report["seconds"].as_f64().unwrap()
}

#[test]
fn three_hundred_junk_connections_from_one_address_hold_up_nobody_else() {
    let cluster = shared().cluster();
    let _alone = alone();
    let account = Account::create(cluster);
    let login = Login::new(cluster, &account, 0);
    let (junk, server) = (address::of_client(), login.server);
    let alone_seconds = login_seconds(&login);
    let before = metric(
        cluster,
        0,
        "argosy_listener_refused_total{reason=\"unauthenticated-per-address\",service=\"sftp\"}",
    );
    let mut held = Vec::new();
    for number in 0..300 {
        let mut stream = connect(junk, server);
        let _ = stream.write_all(if number % 2 == 0 {
            b"\x16\x03\x01\x00junk"
        } else {
            b"GET / HTTP/1.1\r\n"
        });
        held.push(stream);
    }
    let seconds = login_seconds(&login);
    // Within a second; a machine that needs as long for a login alone may take twice its own time.
    assert!(
        seconds < (2.0 * alone_seconds).max(1.0),
        "a login took {seconds} s next to junk, {alone_seconds} s without"
    );
    let after = metric(
        cluster,
        0,
        "argosy_listener_refused_total{reason=\"unauthenticated-per-address\",service=\"sftp\"}",
    );
    assert!(after - before >= 200.0, "{before} refused before, {after} after");
}

#[test]
fn enforcing_a_change_takes_little_time() {
    let shared = shared().cluster();
    let _alone = alone();
    let mut account = Account::create(shared);
    let mut times: Vec<_> = (0..60_u32)
        .map(|round| {
            let begun = Instant::now();
            account.change(shared, round as usize % 3, json!({"max_sessions": round + 1}));
            begun.elapsed()
        })
        .collect();
    times.sort_unstable();
    // The promise (p99 under 250 ms) is measured by `tests/bench/enforced`; a debug build must at least come near.
    let middle = times[times.len() / 2];
    assert!(
        middle < Duration::from_millis(250),
        "the median is {middle:?}: {times:?}"
    );
}

#[test]
fn an_unknown_name_and_a_wrong_password_are_answered_alike() {
    let cluster = shared().cluster();
    let _alone = alone();
    let account = Account::create(cluster);
    // One try from each address for each name, so that no delay has grown.
    let (mut known, mut unknown) = (Vec::new(), Vec::new());
    for round in 0..5 {
        let fresh = Account::create(cluster);
        let login = Login::new(cluster, &account, 0);
        known.push(tries(&login, 1, &[&fresh.name]).remove(0));
        let login = Login::new(cluster, &account, 0);
        unknown.push(tries(&login, 1, &[&format!("nobody-at-all-{round}")]).remove(0));
    }
    assert_eq!(known[0].1, unknown[0].1, "the answers differ");
    let middle = |times: &mut Vec<(f64, String)>| {
        times.sort_by(|one, two| one.0.total_cmp(&two.0));
        times[2].0
    };
    let (known, unknown) = (middle(&mut known), middle(&mut unknown));
    assert!(
        (known - unknown).abs() < 0.15,
        "{known} s for a known name, {unknown} s for an unknown one"
    );
}
