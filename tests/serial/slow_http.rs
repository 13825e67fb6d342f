//! Tests hundreds of HTTP clients that are slow to send headers, send bodies or read responses.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use crate::auth::preauth::{connect_from, memory_kib};
use crate::support::account::random_bytes;
use crate::support::{Account, Service, address, eventually, exclusive_guard, process, shared_cluster};
use crate::web::file_api::curl;

/// Connections per source address. This is below the per-address limit for unauthenticated connections.
const CLIENTS_PER_ADDRESS: usize = 18;
/// Size of each slow upload in bytes.
const BODY_BYTES: usize = 100_000;
/// Maximum total memory growth: 320 KiB of outgoing data per reader, a little for each other client, and the read-ahead
/// budget that all responses share.
const MAX_MEMORY_KIB: u64 = 144 * 1024;
/// Time within which a normal client must be served despite the slow ones. The benchmarks measure the actual speed.
const SERVED_WITHIN: Duration = Duration::from_secs(15);

/// Opens `count` connections and sends `request(number)` on each.
fn open_connections(count: usize, server: SocketAddr, request: impl Fn(usize) -> String) -> Vec<TcpStream> {
    let mut from = address::allocate_client();
    let open = |number: usize| {
        if number.is_multiple_of(CLIENTS_PER_ADDRESS) {
            from = address::allocate_client();
        }
        let mut stream = connect_from(from, server);
        stream.write_all(request(number).as_bytes()).unwrap();
        stream.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        stream
    };
    (0..count).map(open).collect()
}

/// Reads until the server closes the connection.
fn read_until_closed(stream: &mut TcpStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    let _ = stream.read_to_end(&mut bytes);
    bytes
}

#[test]
#[ignore = "full: load test with 500 clients"]
fn slow_http_clients_use_bounded_memory_and_block_no_others() {
    let cluster = shared_cluster().cluster();
    let _exclusive = exclusive_guard();
    let account = Account::create(cluster);
    // Every connection is briefly unauthenticated, and that limit is a tenth of `max_sessions`.
    let fields = json!({"max_sessions": 6_000, "http": {"header_timeout": "15s"}});
    let service = Service::create_as(cluster, "http", &fields);
    let server = cluster.nodes[1].socket_addr(service.port);
    let large = random_bytes(91, 8 << 20);
    account.write_file("large", &large);
    let credentials = STANDARD.encode(format!("{}:{}", account.name, account.password));
    let head = |request: &str| {
        format!("{request} HTTP/1.1\r\nHost: h\r\nConnection: close\r\nAuthorization: Basic {credentials}\r\n")
    };
    let tree = "/api/files/v1/tree";
    let local = crate::support::temp_dir();
    let file = |name: &str| local.path().join(name).display().to_string();
    std::fs::write(file("sent"), &large).unwrap();
    // Times an upload and a download by a normal client.
    let round_trip = || {
        let started = Instant::now();
        let url = format!("http://{server}{tree}/work");
        process::run(curl(&account, &["--fail", "-T", &file("sent"), &url]), b"").assert_ok();
        process::run(curl(&account, &["--fail", "-o", &file("back"), &url]), b"").assert_ok();
        assert!(std::fs::read(file("back")).unwrap() == large);
        started.elapsed()
    };
    let idle_time = round_trip();
    let before = memory_kib(cluster, 1);

    let started = Instant::now();
    let mut heads = open_connections(160, server, |number| format!("GET /files/{number} HTTP/1.1\r\nHost: "));
    let mut bodies = open_connections(170, server, |number| {
        head(&format!("PUT {tree}/slow-{number}")) + &format!("Content-Length: {BODY_BYTES}\r\n\r\n")
    });
    let mut readers = open_connections(170, server, |_| head(&format!("GET {tree}/large")) + "\r\n");
    let drip = |heads: &mut [TcpStream], bodies: &mut [TcpStream]| {
        heads.iter_mut().for_each(|stream| drop(stream.write_all(b"h")));
        bodies.iter_mut().for_each(|stream| stream.write_all(b"b").unwrap());
    };
    drip(&mut heads, &mut bodies);
    let loaded_time = round_trip();
    drip(&mut heads, &mut bodies);
    let growth = memory_kib(cluster, 1).saturating_sub(before);
    println!(
        "500 slow clients use {growth} KiB; a round trip takes {idle_time:?} without them and {loaded_time:?} \
         with them"
    );
    assert!(growth < MAX_MEMORY_KIB, "500 slow clients used {growth} KiB");
    assert!(
        loaded_time < SERVED_WITHIN,
        "a round trip took {idle_time:?} without slow clients and {loaded_time:?} with them"
    );

    // Slow but authenticated clients are served to completion.
    for stream in &mut bodies {
        stream.write_all(&[b'b'; BODY_BYTES - 2]).unwrap();
    }
    for (number, stream) in bodies.iter_mut().enumerate() {
        let response = read_until_closed(stream);
        assert!(
            response.starts_with(b"HTTP/1.1 201 "),
            "body {number}: {}",
            response.escape_ascii()
        );
        assert_eq!(
            std::fs::read(account.home.join(format!("slow-{number}"))).unwrap(),
            [b'b'; BODY_BYTES]
        );
    }
    for stream in readers.iter_mut().step_by(40) {
        assert!(read_until_closed(stream).ends_with(&large));
    }
    drop(readers);
    // A connection is closed when its header timeout expires, even if bytes keep arriving.
    for stream in &mut heads {
        read_until_closed(stream);
    }
    assert!(
        started.elapsed() > Duration::from_secs(14),
        "connections were closed before the header timeout"
    );
    eventually("memory use is within the limit", Duration::from_secs(10), || {
        let growth = memory_kib(cluster, 1).saturating_sub(before);
        (growth < MAX_MEMORY_KIB)
            .then_some(())
            .ok_or_else(|| format!("{growth} KiB"))
    });
}
