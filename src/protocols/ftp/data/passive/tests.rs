use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::net::TcpSocket;

use super::*;

const LOCALHOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

fn expected(client: &str, policy: DataPeer) -> ExpectedPeer {
    ExpectedPeer {
        client: client.parse().unwrap(),
        policy,
        balancers: None,
    }
}

fn behind_balancer(client: &str) -> ExpectedPeer {
    ExpectedPeer {
        balancers: Some(vec!["127.0.0.0/8".parse().unwrap()].into()),
        ..expected(client, DataPeer::SameAddress)
    }
}

/// Returns a range of one unused port. The port is outside the kernel's ephemeral range, and each call and each test
/// process starts searching at a different offset.
fn free_port_range() -> (u16, u16) {
    static NEXT_OFFSET: AtomicU16 = AtomicU16::new(0);
    let first = (std::process::id() % 100) as u16 * 16;
    let candidates = std::iter::repeat_with(|| 26_000 + (first + NEXT_OFFSET.fetch_add(1, Ordering::Relaxed)) % 1_600);
    let is_free = |port: &u16| std::net::TcpListener::bind((LOCALHOST, *port)).is_ok();
    let port = candidates.take(1_600).find(is_free).unwrap();
    (port, port)
}

async fn connect(from: &str, port: u16) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(format!("{from}:0").parse().unwrap()).unwrap();
    socket.connect(SocketAddr::new(LOCALHOST, port)).await.unwrap()
}

async fn with_timeout<T>(future: impl Future<Output = T>) -> T {
    timeout(Duration::from_secs(60), future).await.unwrap()
}

async fn is_closed(stream: &TcpStream) -> bool {
    with_timeout(stream.readable()).await.unwrap();
    !matches!(stream.try_read(&mut [0]), Err(error) if error.kind() == io::ErrorKind::WouldBlock)
}

#[test]
fn policy_determines_allowed_peers() {
    use DataPeer::{Resumed, SameAddress, SameNetwork};
    for (control, policy, data, allowed) in [
        ("10.0.0.1", SameAddress, "10.0.0.1", true),
        ("10.0.0.1", SameAddress, "::ffff:10.0.0.1", true),
        ("10.0.0.1", SameAddress, "10.0.0.2", false),
        ("10.0.0.1", SameNetwork, "10.0.0.2", true),
        ("10.0.0.1", SameNetwork, "10.0.1.1", false),
        ("2001:db8::1", SameNetwork, "2001:db8::ffff", true),
        ("2001:db8::1", SameNetwork, "2001:db8:0:1::1", false),
        ("2001:db8::1", SameAddress, "2001:db8::2", false),
        ("10.0.0.1", Resumed, "192.0.2.1", true),
    ] {
        assert_eq!(
            expected(control, policy).allows(data.parse().unwrap()),
            allowed,
            "{control} {data}"
        );
    }
}

#[test]
fn sessions_conflict_if_connection_could_match_both() {
    use DataPeer::{Resumed, SameAddress, SameNetwork};
    for (one, other, conflicts) in [
        (("10.0.0.1", SameAddress), ("10.0.0.1", SameAddress), true),
        (("10.0.0.1", SameAddress), ("10.0.0.2", SameAddress), false),
        (("10.0.0.1", SameAddress), ("10.0.0.2", SameNetwork), true),
        (("10.0.0.1", SameNetwork), ("10.0.1.2", SameNetwork), false),
        (("10.0.0.1", Resumed), ("192.0.2.1", SameAddress), true),
    ] {
        let one = expected(one.0, one.1);
        let other = expected(other.0, other.1);
        assert_eq!(
            (one.conflicts_with(&other), other.conflicts_with(&one)),
            (conflicts, conflicts),
            "{one:?} {other:?}"
        );
    }
    // A client of another service connects directly, without a PROXY header, from a balancer's address.
    let direct = expected("127.0.0.1", SameAddress);
    let balanced = behind_balancer("192.0.2.1");
    assert!(direct.conflicts_with(&balanced) && balanced.conflicts_with(&direct));
    assert!(!expected("192.0.2.2", SameAddress).conflicts_with(&balanced));
}

#[tokio::test]
async fn shared_port_routes_connections_by_address() {
    let ports = Arc::new(PassivePorts::default());
    let range = free_port_range();
    let mut one = ports
        .lease(LOCALHOST, range, expected("127.0.0.1", DataPeer::SameAddress))
        .unwrap();
    let mut two = ports
        .lease(LOCALHOST, range, expected("127.0.0.2", DataPeer::SameAddress))
        .unwrap();
    assert_eq!(one.port, two.port);
    let again = ports.lease(LOCALHOST, range, expected("127.0.0.2", DataPeer::SameAddress));
    assert_eq!(again.err().unwrap().kind(), io::ErrorKind::AddrInUse);
    let _second = connect("127.0.0.2", one.port).await;
    assert_eq!(
        with_timeout(two.accept()).await.unwrap().client.to_string(),
        "127.0.0.2"
    );
    let _first = connect("127.0.0.1", one.port).await;
    assert_eq!(
        with_timeout(one.accept()).await.unwrap().client.to_string(),
        "127.0.0.1"
    );
}

#[tokio::test]
async fn closes_connection_from_unexpected_address() {
    let ports = Arc::new(PassivePorts::default());
    let range = free_port_range();
    let mut lease = ports
        .lease(LOCALHOST, range, expected("127.0.0.1", DataPeer::SameAddress))
        .unwrap();
    let port = lease.port;
    let attacker = connect("127.0.0.9", port).await;
    assert!(is_closed(&attacker).await);
    let _client = connect("127.0.0.1", port).await;
    assert!(with_timeout(lease.accept()).await.is_some());
    let late = connect("127.0.0.1", port).await;
    assert!(is_closed(&late).await, "one PASV admitted a second connection");
}

#[tokio::test]
async fn dropping_lease_frees_port() {
    let ports = Arc::new(PassivePorts::default());
    let range = free_port_range();
    let lease = ports
        .lease(LOCALHOST, range, expected("127.0.0.1", DataPeer::SameAddress))
        .unwrap();
    drop(lease);
    let stray = connect("127.0.0.1", range.0).await;
    assert!(is_closed(&stray).await);
    assert!(
        ports
            .lease(LOCALHOST, range, expected("127.0.0.1", DataPeer::Resumed))
            .is_ok()
    );
}

#[tokio::test]
async fn reads_proxy_header_only_if_control_had_one() {
    let ports = Arc::new(PassivePorts::default());
    let range = free_port_range();
    let mut lease = ports.lease(LOCALHOST, range, behind_balancer("192.0.2.1")).unwrap();
    let port = lease.port;
    let mut foreign = connect("127.0.0.1", port).await;
    foreign
        .write_all(b"PROXY TCP4 192.0.2.2 198.51.100.9 5 6\r\n")
        .await
        .unwrap();
    assert!(
        is_closed(&foreign).await,
        "admitted another client behind the same balancer"
    );
    let mut bare = connect("127.0.0.1", port).await;
    bare.write_all(b"bytes of a file\n").await.unwrap();
    assert!(is_closed(&bare).await, "admitted a connection without a PROXY header");
    let mut balancer = connect("127.0.0.3", port).await;
    balancer
        .write_all(b"PROXY TCP4 192.0.2.1 198.51.100.9 5 6\r\nbytes")
        .await
        .unwrap();
    let data_socket = with_timeout(lease.accept()).await.unwrap();
    assert_eq!(
        (data_socket.client.to_string(), &data_socket.prefetched[..]),
        ("192.0.2.1".to_owned(), &b"bytes"[..])
    );
    // If the control connection had no PROXY header, a header on the data connection is ordinary file content.
    let mut direct = ports
        .lease(LOCALHOST, range, expected("127.0.0.1", DataPeer::SameAddress))
        .unwrap();
    let mut client = connect("127.0.0.1", port).await;
    client
        .write_all(b"PROXY TCP4 192.0.2.1 198.51.100.9 5 6\r\n")
        .await
        .unwrap();
    assert!(with_timeout(direct.accept()).await.unwrap().prefetched.is_empty());
}

#[tokio::test]
async fn client_behind_balancer_may_connect_directly() {
    let ports = Arc::new(PassivePorts::default());
    let range = free_port_range();
    let expected = ExpectedPeer {
        balancers: Some(vec!["127.0.0.9/32".parse().unwrap()].into()),
        ..expected("127.0.0.2", DataPeer::SameAddress)
    };
    let mut lease = ports.lease(LOCALHOST, range, expected).unwrap();
    let forged_header = &b"PROXY TCP4 127.0.0.2 198.51.100.9 5 6\r\n"[..];
    for (from, bytes) in [("127.0.0.3", forged_header), ("127.0.0.9", b"no header\r\n")] {
        let mut thief = connect(from, lease.port).await;
        let _ = thief.write_all(bytes).await;
        assert!(is_closed(&thief).await, "admitted {from}");
    }
    let _client = connect("127.0.0.2", lease.port).await;
    let data_socket = with_timeout(lease.accept()).await.unwrap();
    assert_eq!(data_socket.client.to_string(), "127.0.0.2");
}

#[tokio::test]
async fn resumed_policy_delivers_limited_candidates() {
    let ports = Arc::new(PassivePorts::default());
    let range = free_port_range();
    let mut lease = ports
        .lease(LOCALHOST, range, expected("127.0.0.1", DataPeer::Resumed))
        .unwrap();
    let mut waiting = Vec::new();
    for _ in 0..MAX_DATA_CANDIDATES {
        waiting.push(connect("127.0.0.9", range.0).await);
    }
    let excess = connect("127.0.0.9", range.0).await;
    assert!(is_closed(&excess).await, "the candidate limit was not enforced");
    for _ in 0..MAX_DATA_CANDIDATES {
        assert!(with_timeout(lease.accept()).await.is_some());
    }
    let _client = connect("127.0.0.1", range.0).await;
    assert_eq!(
        with_timeout(lease.accept()).await.unwrap().client.to_string(),
        "127.0.0.1"
    );
    drop(lease);
    assert!(
        is_closed(&connect("127.0.0.1", range.0).await).await,
        "admitted a connection after the lease was dropped"
    );
}

#[tokio::test]
async fn limits_concurrent_proxy_header_reads() {
    let ports = Arc::new(PassivePorts::default());
    let range = free_port_range();
    let mut lease = ports.lease(LOCALHOST, range, behind_balancer("192.0.2.1")).unwrap();
    // Connections that send no header eventually time out, on a busy machine possibly before the last one connects.
    // Retry in that case.
    let rejects_excess = async || {
        let started = Instant::now();
        let mut silent = Vec::new();
        for _ in 0..MAX_PENDING_PROXY_HEADERS {
            silent.push(connect("127.0.0.3", range.0).await);
        }
        let excess = connect("127.0.0.3", range.0).await;
        is_closed(&excess).await && started.elapsed() < PROXY_HEADER_TIMEOUT / 2
    };
    let mut attempts = 0;
    while !rejects_excess().await {
        attempts += 1;
        assert!(attempts < 20, "the limit on pending PROXY headers was not enforced");
    }
    // Each closed connection frees a slot.
    let data_socket = async {
        loop {
            let mut balancer = connect("127.0.0.3", range.0).await;
            let header = b"PROXY TCP4 192.0.2.1 198.51.100.9 5 6\r\n";
            let _ = balancer.write_all(header).await;
            if let Ok(data_socket) = timeout(Duration::from_millis(100), lease.accept()).await {
                break data_socket;
            }
        }
    };
    assert!(with_timeout(data_socket).await.is_some());
}
