//! Clients of HTTP that take their time, by the hundred: with heads, with bodies, with what they asked for.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use crate::auth::preauth::{connect, memory};
use crate::support::account::noise;
use crate::support::{Account, Service, address, alone, eventually, process, shared};
use crate::web::file_api::curl;

/// Clients of one address: fewer than may be there without a proof.
const OF_ADDRESS: usize = 18;
/// What each of the slow uploads has in all.
const BODY: usize = 100_000;
/// How much memory all of them may take together: for each that reads 320 KiB on their way out, little for the
/// others, and what all answers together may have read ahead.
const MEMORY_KIB_MAX: u64 = 144 * 1024;
/// Who works as always is served within this time also beside them; how fast is for benchmarks.
const SERVED_WITHIN: Duration = Duration::from_secs(15);

/// So many connections, each of which has said `words`.
fn crowd(count: usize, server: SocketAddr, words: impl Fn(usize) -> String) -> Vec<TcpStream> {
    let mut from = address::of_client();
    let one = |number: usize| {
        if number.is_multiple_of(OF_ADDRESS) {
            from = address::of_client();
        }
        let mut stream = connect(from, server);
        stream.write_all(words(number).as_bytes()).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        stream
    };
    (0..count).map(one).collect()
}

/// The rest of what the other side says until it ends.
fn rest(stream: &mut TcpStream) -> Vec<u8> {
    let mut all = Vec::new();
    let _ = stream.read_to_end(&mut all);
    all
}

#[test]
#[ignore = "full: load test with 500 clients"]
fn five_hundred_slow_clients_of_http_take_bounded_memory_and_hold_up_nobody_else() {
    let cluster = shared().cluster();
    let _alone = alone();
    let account = Account::create(cluster);
    // Each has a moment before it has signed in.
    let fields = json!({"max_unauthenticated": 600, "http": {"header_timeout": "15s"}});
    let service = Service::create_as(cluster, "http", &fields);
    let server = cluster.nodes[1].at(service.port);
    let large = noise(91, 8 << 20);
    account.plant("large", &large);
    let proof = STANDARD.encode(format!("{}:{}", account.name, account.password));
    let head = |request: &str| {
        format!("{request} HTTP/1.1\r\nHost: h\r\nConnection: close\r\nAuthorization: Basic {proof}\r\n")
    };
    let tree = "/api/files/v1/tree";
    let local = crate::support::folder();
    let file = |name: &str| local.path().join(name).display().to_string();
    std::fs::write(file("sent"), &large).unwrap();
    // Somebody who works as always: a file there and back.
    let work = || {
        let begun = Instant::now();
        let place = format!("http://{server}{tree}/work");
        process::run(curl(&account, &["--fail", "-T", &file("sent"), &place]), b"").ok();
        process::run(curl(&account, &["--fail", "-o", &file("back"), &place]), b"").ok();
        assert!(std::fs::read(file("back")).unwrap() == large);
        begun.elapsed()
    };
    let quiet = work();
    let before = memory(cluster, 1);

    let begun = Instant::now();
    let mut heads = crowd(160, server, |number| format!("GET /files/{number} HTTP/1.1\r\nHost: "));
    let mut bodies = crowd(170, server, |number| {
        head(&format!("PUT {tree}/slow-{number}")) + &format!("Content-Length: {BODY}\r\n\r\n")
    });
    let mut readers = crowd(170, server, |_| head(&format!("GET {tree}/large")) + "\r\n");
    let drip = |heads: &mut [TcpStream], bodies: &mut [TcpStream]| {
        heads.iter_mut().for_each(|stream| drop(stream.write_all(b"h")));
        bodies.iter_mut().for_each(|stream| stream.write_all(b"b").unwrap());
    };
    drip(&mut heads, &mut bodies);
    let busy = work();
    drip(&mut heads, &mut bodies);
    let grown = memory(cluster, 1).saturating_sub(before);
    println!("500 slow clients take {grown} KiB; {quiet:?} without them, {busy:?} beside them");
    assert!(grown < MEMORY_KIB_MAX, "500 slow clients took {grown} KiB");
    assert!(busy < SERVED_WITHIN, "{quiet:?} without them, {busy:?} beside them");

    // Slow is not wrong: who has signed in is served to the end.
    for stream in &mut bodies {
        stream.write_all(&[b'b'; BODY - 2]).unwrap();
    }
    for (number, stream) in bodies.iter_mut().enumerate() {
        let said = rest(stream);
        assert!(
            said.starts_with(b"HTTP/1.1 201 "),
            "body {number}: {}",
            said.escape_ascii()
        );
        assert_eq!(
            std::fs::read(account.home.join(format!("slow-{number}"))).unwrap(),
            [b'b'; BODY]
        );
    }
    for stream in readers.iter_mut().step_by(40) {
        assert!(rest(stream).ends_with(&large));
    }
    drop(readers);
    // A head that does not end in its time is the end of its connection, however often something comes.
    for stream in &mut heads {
        rest(stream);
    }
    assert!(begun.elapsed() > Duration::from_secs(14), "cut before their time");
    eventually("the memory is free again or bounded", Duration::from_secs(10), || {
        let grown = memory(cluster, 1).saturating_sub(before);
        (grown < MEMORY_KIB_MAX)
            .then_some(())
            .ok_or_else(|| format!("{grown} KiB"))
    });
}
