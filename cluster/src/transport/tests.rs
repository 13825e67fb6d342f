//! Transport tests over real TCP connections on 127.0.0.1.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{Notify, watch};
use tokio_rustls::TlsConnector;

use super::*;
use crate::identity::{CertificateAuthority, NodeKey, fingerprint, server_name, sign_csr};

const CLUSTER: crate::identity::ClusterId = crate::identity::ClusterId([4; 16]);
const TIMEOUT: Duration = Duration::from_secs(60);

/// Test service that echoes calls, checksums uploads and greets joining nodes. On `/hang` it notifies the test and
/// never responds.
#[derive(Default)]
struct Echo(Arc<Notify>);

impl Service for Echo {
    fn call<'a>(&'a self, from: NodeId, path: &'a str, body: Bytes) -> ResponseFuture<'a> {
        Box::pin(async move {
            match path {
                "/hang" => {
                    self.0.notify_one();
                    std::future::pending().await
                }
                "/refuse" => Err(StatusError::new(409, Message::hinted("not today", "try tomorrow"))),
                "/length" => Ok(Bytes::from(body.len().to_string())),
                _ => Ok(Bytes::from(format!("{from} {path} {}", String::from_utf8_lossy(&body)))),
            }
        })
    }

    fn stream<'a>(
        &'a self,
        _from: NodeId,
        _path: &'a str,
        head: Bytes,
        mut body: IncomingUpload,
    ) -> ResponseFuture<'a> {
        Box::pin(async move {
            let mut bytes = 0_u64;
            let mut sum = 0_u32;
            while let Some(chunk) = body.next().await? {
                bytes += chunk.len() as u64;
                sum = crc32c::crc32c_append(sum, &chunk);
            }
            Ok(Bytes::from(format!("{} {bytes} {sum}", String::from_utf8_lossy(&head))))
        })
    }

    /// Echoes messages until it receives `end`.
    fn duplex(&self, _from: NodeId, path: &str, messages: IncomingMessages) -> Result<OutgoingMessages, StatusError> {
        if path != "/duplex/echo" {
            return Err(StatusError::new(404, "unknown path"));
        }
        let next = |mut messages: IncomingMessages| async move {
            let message = messages.next().await.unwrap()?;
            (&message[..] != b"end").then_some((message, messages))
        };
        Ok(Box::pin(futures_util::stream::unfold(messages, next)))
    }

    fn join<'a>(&'a self, _from: SocketAddr, body: Bytes) -> ResponseFuture<'a> {
        Box::pin(async move { Ok(Bytes::from(format!("hello, {} bytes", body.len()))) })
    }
}

struct Node {
    id: NodeId,
    credentials: TlsCredentials,
    peers: watch::Sender<Arc<PeerTable>>,
    listener: PeerListener,
    hang_started: Arc<Notify>,
    client: Client,
}

fn credentials(authority: &CertificateAuthority, id: NodeId) -> TlsCredentials {
    let key = NodeKey::generate().unwrap();
    let certificate = sign_csr(authority, CLUSTER, id, &key.create_csr().unwrap()).unwrap();
    let authority = authority.certificate().clone();
    let key = key.to_pkcs8().to_vec().into();
    TlsCredentials::new(CLUSTER, certificate, authority, key).unwrap()
}

async fn node(authority: &CertificateAuthority, id: u64) -> Node {
    let id = NodeId(id);
    let credentials = credentials(authority, id);
    let (peers, table) = watch::channel(Arc::new(PeerTable::new()));
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let hang_started = Arc::new(Notify::new());
    let listener = listen(
        address,
        &credentials,
        table.clone(),
        Arc::new(Echo(hang_started.clone())),
    )
    .await
    .unwrap();
    let client = Client::new(&credentials, table).unwrap();
    Node {
        id,
        credentials,
        peers,
        listener,
        hang_started,
        client,
    }
}

impl Node {
    fn peer(&self) -> Peer {
        Peer {
            address: self.listener.address().into(),
            fingerprint: self.credentials.fingerprint(),
            next_fingerprint: None,
        }
    }

    fn set_peers(&self, others: &[&Node]) {
        self.peers
            .send_replace(Arc::new(others.iter().map(|node| (node.id, node.peer())).collect()));
    }

    async fn call(&self, other: &Node, path: &str, body: &str) -> Result<String, CallError> {
        let body = Bytes::from(body.to_owned());
        let response = self.client.call(other.id, Lane::Peer, path, body, TIMEOUT).await?;
        Ok(String::from_utf8_lossy(&response).into_owned())
    }
}

async fn pair() -> (CertificateAuthority, Node, Node) {
    let authority = CertificateAuthority::generate(CLUSTER).unwrap();
    let a = node(&authority, 1).await;
    let b = node(&authority, 2).await;
    a.set_peers(&[&a, &b]);
    b.set_peers(&[&a, &b]);
    (authority, a, b)
}

#[tokio::test]
async fn duplex_stream_runs_until_one_side_ends_it() {
    let (_, a, b) = pair().await;
    let (sender, outgoing) = tokio::sync::mpsc::channel::<Bytes>(1);
    let outgoing = futures_util::stream::unfold(outgoing, |mut outgoing| async move {
        Some((outgoing.recv().await?, outgoing))
    });
    let target = (b.id, Lane::Consensus);
    let mut incoming = a
        .client
        .open_duplex(target, "/duplex/echo", outgoing, TIMEOUT, TIMEOUT)
        .await
        .unwrap();
    for message in [&b"one"[..], b"", &[7; 300_000]] {
        let message = Bytes::copy_from_slice(message);
        sender.send(message.clone()).await.unwrap();
        assert_eq!(incoming.next().await.unwrap(), Some(message));
    }
    sender.send(Bytes::from_static(b"end")).await.unwrap();
    assert_eq!(incoming.next().await.unwrap(), None);
    // When the server ends the stream, the client drops its outgoing stream.
    sender.closed().await;
    let empty = futures_util::stream::empty();
    let rejected = a.client.open_duplex(target, "/duplex/x", empty, TIMEOUT, TIMEOUT).await;
    assert!(matches!(rejected, Err(CallError::Rejected { status: 404, .. })));
}

#[tokio::test]
async fn members_call_each_other() {
    let (_, a, b) = pair().await;
    assert_eq!(a.call(&b, "/x", "hi").await.unwrap(), "1 /x hi");
    assert_eq!(b.call(&a, "/y", "ho").await.unwrap(), "2 /y ho");
    assert_eq!(
        a.call(&b, "/refuse", "").await.unwrap_err(),
        CallError::Rejected {
            status: 409,
            message: Message::hinted("not today", "try tomorrow")
        }
    );
}

#[tokio::test]
async fn rejects_non_member_with_valid_certificate() {
    let (authority, a, b) = pair().await;
    let c = node(&authority, 3).await;
    c.set_peers(&[&a, &b, &c]);
    let rejected = c.call(&a, "/x", "hi").await.unwrap_err();
    assert!(
        matches!(&rejected, CallError::Rejected { status: 403, message: text } if text.detail.contains("not a member")),
        "{rejected}"
    );
    // After joining, the node is accepted even though its earlier connection was rejected.
    a.set_peers(&[&a, &b, &c]);
    assert_eq!(c.call(&a, "/x", "hi").await.unwrap(), "3 /x hi");
    // A known node ID with a different certificate is rejected.
    let forged = node(&authority, 2).await;
    forged.set_peers(&[&a]);
    let rejected = forged.call(&a, "/x", "hi").await.unwrap_err();
    assert!(
        matches!(&rejected, CallError::Rejected { status: 403, .. }),
        "{rejected}"
    );
    a.set_peers(&[&a, &forged]);
    assert!(b.call(&a, "/x", "hi").await.is_err());
}

#[tokio::test]
async fn rejects_foreign_ca_in_both_directions() {
    let (_, a, b) = pair().await;
    let other = CertificateAuthority::generate(CLUSTER).unwrap();
    let foreign = node(&other, 2).await;
    foreign.set_peers(&[&a]);
    assert!(foreign.call(&a, "/x", "hi").await.is_err());
    let table = PeerTable::from([(
        b.id,
        Peer {
            address: foreign.listener.address().into(),
            ..b.peer()
        },
    )]);
    a.peers.send_replace(Arc::new(table));
    assert!(matches!(a.call(&b, "/x", "hi").await, Err(CallError::NotSent(_))));
}

#[tokio::test]
async fn accepts_both_keys_during_rotation_and_only_new_key_afterwards() {
    let (authority, a, old) = pair().await;
    let new = node(&authority, 2).await;
    new.set_peers(&[&a]);
    let both = Peer {
        next_fingerprint: Some(new.credentials.fingerprint()),
        ..old.peer()
    };
    a.peers.send_replace(Arc::new(PeerTable::from([(old.id, both)])));
    old.call(&a, "/x", "").await.unwrap();
    new.call(&a, "/x", "").await.unwrap();
    a.call(&old, "/x", "").await.unwrap();

    let only_new = Peer {
        fingerprint: new.credentials.fingerprint(),
        ..old.peer()
    };
    a.peers.send_replace(Arc::new(PeerTable::from([(old.id, only_new)])));
    new.call(&a, "/x", "").await.unwrap();
    assert!(old.call(&a, "/x", "").await.is_err());
    assert!(matches!(a.call(&old, "/x", "").await, Err(CallError::NotSent(_))));
}

#[tokio::test]
async fn client_rejects_server_with_wrong_identity() {
    let (_, a, b) = pair().await;
    let swapped = PeerTable::from([(
        b.id,
        Peer {
            address: a.listener.address().into(),
            ..b.peer()
        },
    )]);
    a.peers.send_replace(Arc::new(swapped));
    assert!(matches!(a.call(&b, "/x", "hi").await, Err(CallError::NotSent(_))));
}

#[tokio::test]
async fn closes_connections_of_removed_member() {
    let (_, a, b) = pair().await;
    a.call(&b, "/x", "hi").await.unwrap();
    let hanging = a.call(&b, "/hang", "");
    let removal = async {
        b.hang_started.notified().await;
        b.set_peers(&[&b]);
    };
    let (hung, ()) = tokio::join!(hanging, removal);
    assert!(matches!(hung, Err(CallError::Broken(_))), "{hung:?}");
    let rejected = a.call(&b, "/x", "hi").await.unwrap_err();
    assert!(
        matches!(rejected, CallError::Rejected { status: 403, .. }),
        "{rejected}"
    );
    // A node also stops calling peers that are no longer in its own table.
    a.set_peers(&[&a]);
    assert!(matches!(a.call(&b, "/x", "hi").await, Err(CallError::NotSent(_))));
}

#[tokio::test]
async fn only_join_is_allowed_without_certificate() {
    let (authority, a, _b) = pair().await;
    let address = &crate::PeerAddress::from(a.listener.address());
    let pin = fingerprint(authority.certificate());
    let response = join_request(address, CLUSTER, pin, Bytes::from_static(b"me"), TIMEOUT)
        .await
        .unwrap();
    assert_eq!(&response[..], b"hello, 2 bytes");
    let large = Bytes::from(vec![0; limits::MAX_JOIN_BODY_BYTES + 1]);
    let rejected = join_request(address, CLUSTER, pin, large, TIMEOUT).await.unwrap_err();
    assert!(
        matches!(rejected, CallError::Rejected { status: 413, .. }),
        "{rejected}"
    );
    for (path, status) in [
        ("/x", 401),
        ("/stream/x", 401),
        ("/join/", 401),
        ("/", 401),
        ("/join", 200),
    ] {
        let response = super::client::post_without_certificate(address, CLUSTER, pin, path).await;
        let actual = match response {
            Ok(_) => 200,
            Err(CallError::Rejected { status, .. }) => status,
            Err(other) => panic!("{path}: {other}"),
        };
        assert_eq!(actual, status, "{path}");
    }
}

#[tokio::test]
async fn limits_concurrent_streams_without_certificate() {
    let (authority, a, b) = pair().await;
    let check = async |config: Arc<rustls::ClientConfig>, expected: u32| {
        let stream = TcpStream::connect(b.listener.address()).await.unwrap();
        let name = server_name(CLUSTER, b.id).unwrap();
        let mut tls = TlsConnector::from(config).connect(name, stream).await.unwrap();
        // Send the HTTP/2 preface and an empty SETTINGS frame. The server's first frame is its own SETTINGS.
        let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
        tls.write_all(preface).await.unwrap();
        tls.flush().await.unwrap();
        let mut head = [0; 9];
        tls.read_exact(&mut head).await.unwrap();
        let [0, high, low, 4, ..] = head else {
            panic!("expected a SETTINGS frame: {head:?}")
        };
        let mut settings = vec![0; usize::from(u16::from_be_bytes([high, low]))];
        tls.read_exact(&mut settings).await.unwrap();
        let max_streams = settings.chunks(6).find_map(|setting| match *setting {
            [0, 3, first, second, third, last] => Some(u32::from_be_bytes([first, second, third, last])),
            _ => None,
        });
        assert_eq!(max_streams, Some(expected));
    };
    let pin = fingerprint(authority.certificate());
    check(
        tls::pinned_client_config(CLUSTER, pin).unwrap(),
        limits::MAX_UNAUTHENTICATED_STREAMS,
    )
    .await;
    check(a.credentials.client_config().unwrap(), limits::MAX_STREAMS).await;
}

#[tokio::test]
async fn join_trusts_only_pinned_ca_and_cluster() {
    let (authority, a, _b) = pair().await;
    let pin = fingerprint(authority.certificate());
    let check = async |cluster, pin| {
        let response = join_request(&a.listener.address().into(), cluster, pin, Bytes::new(), TIMEOUT).await;
        assert!(matches!(response, Err(CallError::NotSent(_))), "{response:?}");
    };
    check(CLUSTER, [0; 32]).await;
    check(crate::identity::ClusterId([5; 16]), pin).await;
    check(CLUSTER, a.credentials.fingerprint()).await;
}

#[tokio::test]
async fn client_and_server_enforce_body_limit() {
    let (_, a, b) = pair().await;
    let body = Bytes::from(vec![1; limits::MAX_BODY_BYTES]);
    let response = a.client.call(b.id, Lane::Peer, "/length", body, TIMEOUT).await.unwrap();
    assert_eq!(response, limits::MAX_BODY_BYTES.to_string());
    let body = Bytes::from(vec![1; limits::MAX_BODY_BYTES + 1]);
    let rejected = a
        .client
        .call(b.id, Lane::Peer, "/length", body.clone(), TIMEOUT)
        .await
        .unwrap_err();
    assert!(matches!(rejected, CallError::NotSent(_)));
    let rejected = a
        .client
        .call_unchecked(b.id, "/length", body, TIMEOUT)
        .await
        .unwrap_err();
    assert!(
        matches!(rejected, CallError::Rejected { status: 413, .. }),
        "{rejected}"
    );
}

async fn upload(a: &Node, b: &Node, head: &[u8], chunks: Vec<io::Result<Bytes>>) -> Result<Bytes, CallError> {
    a.client
        .upload(
            b.id,
            Lane::Snapshot,
            "/stream/x",
            head,
            futures_util::stream::iter(chunks),
            TIMEOUT,
        )
        .await
}

#[tokio::test]
async fn upload_arrives_intact() {
    let (_, a, b) = pair().await;
    let bytes = Bytes::from((0..5_000_000_u32).map(|n| (n % 251) as u8).collect::<Vec<_>>());
    let chunks = (0..50)
        .map(|n| Ok(bytes.slice(n * 100_000..(n + 1) * 100_000)))
        .collect();
    let expected = format!("head {} {}", bytes.len(), crc32c::crc32c(&bytes));
    assert_eq!(upload(&a, &b, b"head", chunks).await.unwrap(), expected);
    assert_eq!(upload(&a, &b, b"", vec![]).await.unwrap(), " 0 0");
}

#[tokio::test]
async fn upload_fails_if_source_fails() {
    let (_, a, b) = pair().await;
    let chunks = vec![Ok(Bytes::from_static(b"begun")), Err(io::Error::other("disk gone"))];
    let response = upload(&a, &b, b"head", chunks).await;
    assert!(matches!(response, Err(CallError::Broken(_))), "{response:?}");
}

#[tokio::test]
async fn garbage_and_idle_connections_do_not_affect_members() {
    let (_, a, b) = pair().await;
    let mut silent = Vec::new();
    for n in 0..limits::MAX_UNAUTHENTICATED / 2 {
        let mut stream = TcpStream::connect(b.listener.address()).await.unwrap();
        if n % 2 == 0 {
            stream
                .write_all(&[b"\x16\x03\x01\xff\xff".as_slice(), &[n as u8; 300]].concat())
                .await
                .unwrap();
            let mut response = Vec::new();
            let _ = stream.read_to_end(&mut response).await;
        } else {
            silent.push(stream);
        }
    }
    assert_eq!(a.call(&b, "/x", "hi").await.unwrap(), "1 /x hi");
}

#[tokio::test]
async fn idle_unauthenticated_clients_do_not_lock_out_members() {
    let (_, a, b) = pair().await;
    // Idle connections are closed after the handshake timeout. On a busy machine the first may expire before the last
    // is opened, so retry.
    for _ in 0..10 {
        let started = Instant::now();
        let mut silent = Vec::new();
        for n in 0..limits::MAX_UNAUTHENTICATED.div_ceil(limits::MAX_UNAUTHENTICATED_PER_ADDRESS) {
            for _ in 0..limits::MAX_UNAUTHENTICATED_PER_ADDRESS {
                silent.push(connect_from([127, 0, 1, n as u8 + 1], b.listener.address()).await);
            }
        }
        let mut closed = connect_from([127, 0, 2, 1], b.listener.address()).await;
        let end = closed.read(&mut [0]).await;
        assert!(matches!(end, Ok(0) | Err(_)), "{end:?}");
        let closed_immediately = started.elapsed() < limits::HANDSHAKE_TIMEOUT / 2;
        assert_eq!(a.call(&b, "/x", "hi").await.unwrap(), "1 /x hi");
        if closed_immediately {
            return;
        }
    }
    panic!("a connection over the unauthenticated limit was not closed immediately");
}

async fn connect_from(from: [u8; 4], to: SocketAddr) -> TcpStream {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(SocketAddr::from((from, 0))).unwrap();
    socket.connect(to).await.unwrap()
}

#[tokio::test]
async fn distinguishes_unsent_from_interrupted_requests() {
    let (authority, a, b) = pair().await;
    let stopped = node(&authority, 3).await;
    a.set_peers(&[&a, &b, &stopped]);
    stopped.set_peers(&[&a]);
    let id = stopped.id;
    let peer = stopped.peer();
    a.call(&stopped, "/x", "").await.unwrap();
    let hanging = a.client.call(id, Lane::Peer, "/hang", Bytes::new(), TIMEOUT);
    let closing = async {
        stopped.hang_started.notified().await;
        stopped.listener.close().await;
    };
    let (hung, ()) = tokio::join!(hanging, closing);
    assert!(matches!(hung, Err(CallError::Broken(_))), "{hung:?}");
    assert!(matches!(
        a.client.call(id, Lane::Peer, "/x", Bytes::new(), TIMEOUT).await,
        Err(CallError::NotSent(_))
    ));
    assert!(a.client.is_down(id, Lane::Peer) && !a.client.is_down(b.id, Lane::Peer));
    // After the node listens on its port again, the client reconnects within the maximum backoff.
    let (_keep, table) = watch::channel(Arc::new(PeerTable::from([(a.id, a.peer())])));
    // One fast attempt is enough, since a busy machine can delay any of them.
    for _ in 0..10 {
        let listener = listen(
            peer.address.default_listen(),
            &stopped.credentials,
            table.clone(),
            Arc::new(Echo::default()),
        )
        .await
        .unwrap();
        let started = Instant::now();
        while a
            .client
            .call(id, Lane::Peer, "/x", Bytes::new(), TIMEOUT)
            .await
            .is_err()
        {
            assert!(started.elapsed() < TIMEOUT, "the client did not reconnect");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        if started.elapsed() < Duration::from_secs(3) {
            return;
        }
        listener.close().await;
    }
    panic!("every reconnect took 3 s or longer");
}

#[tokio::test]
async fn hung_peer_hits_deadline_and_dead_peer_fails_keep_alive() {
    let (_, a, b) = pair().await;
    let short = Duration::from_millis(100);
    let hung = a.client.call(b.id, Lane::Peer, "/hang", Bytes::new(), short).await;
    assert!(matches!(hung, Err(CallError::Broken(_))), "{hung:?}");
    // Use the fastest attempt, since a busy machine can delay any of them.
    let mut fastest = Duration::MAX;
    for _ in 0..5 {
        fastest = fastest.min(time_to_detect_dead_peer(&a, &b).await);
        if fastest < Duration::from_secs(4) {
            break;
        }
    }
    assert!(fastest < Duration::from_secs(4), "{fastest:?}");
}

/// Measures how long a call from `a` takes to fail after `b` stops responding.
async fn time_to_detect_dead_peer(a: &Node, b: &Node) -> Duration {
    // A relay that stops forwarding simulates a machine that lost power.
    let relay = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let relay_address = relay.local_addr().unwrap();
    let target = b.listener.address();
    let (silence, silenced) = watch::channel(false);
    tokio::spawn(async move {
        let (mut client, _) = relay.accept().await.unwrap();
        let mut server = TcpStream::connect(target).await.unwrap();
        let mut silenced = silenced;
        tokio::select! {
            _ = tokio::io::copy_bidirectional(&mut client, &mut server) => {}
            () = async { let _ = silenced.wait_for(|on| *on).await; } => std::future::pending().await,
        }
    });
    a.peers.send_replace(Arc::new(PeerTable::from([(
        b.id,
        Peer {
            address: relay_address.into(),
            ..b.peer()
        },
    )])));
    a.call(b, "/x", "hi").await.unwrap();
    silence.send_replace(true);
    let started = Instant::now();
    let hung = a
        .client
        .call(b.id, Lane::Peer, "/hang", Bytes::new(), Duration::from_secs(20))
        .await;
    assert!(matches!(hung, Err(CallError::Broken(_))), "{hung:?}");
    started.elapsed()
}

/// Starts a proxy that limits traffic to `target` to about 1.2 MB/s, and returns its address.
async fn slow_proxy(target: SocketAddr) -> SocketAddr {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    // Keep the receive buffer small, because its contents also count as in flight.
    socket.set_recv_buffer_size(64 * 1024).unwrap();
    socket.bind(SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).unwrap();
    let listener = socket.listen(8).unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let (mut client_read, mut client_write) = client.into_split();
            let server = TcpStream::connect(target).await.unwrap();
            let (mut server_read, mut server_write) = server.into_split();
            tokio::spawn(async move { tokio::io::copy(&mut server_read, &mut client_write).await });
            tokio::spawn(async move {
                let mut chunk = [0; 12_000];
                let mut ticks = tokio::time::interval(Duration::from_millis(10));
                while let Ok(read @ 1..) = client_read.read(&mut chunk).await {
                    server_write.write_all(&chunk[..read]).await.unwrap();
                    ticks.tick().await;
                }
            });
        }
    });
    address
}

#[tokio::test]
async fn bulk_transfers_on_slow_link_do_not_delay_heartbeats() {
    let (_, a, b) = pair().await;
    let address = slow_proxy(b.listener.address()).await.into();
    let peer = Peer { address, ..b.peer() };
    a.peers.send_replace(Arc::new(PeerTable::from([(b.id, peer)])));
    // Use the fastest attempt, since a busy machine can delay any of them.
    let mut fastest = Duration::MAX;
    for _ in 0..5 {
        fastest = fastest.min(heartbeat_latency_under_load(&a, &b).await);
        if fastest < Duration::from_millis(600) {
            break;
        }
    }
    assert!(fastest < Duration::from_millis(600), "{fastest:?}");
}

/// Measures the latency of a small message from `a` to `b` while a snapshot and a large message are in flight.
async fn heartbeat_latency_under_load(a: &Node, b: &Node) -> Duration {
    let snapshot = upload(a, b, b"", vec![Ok(Bytes::from(vec![0; 3_000_000]))]);
    let send = |bytes| {
        let message = Bytes::from(vec![0; bytes]);
        a.client.call(b.id, Lane::Consensus, "/length", message, TIMEOUT)
    };
    let heartbeat = async {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let started = Instant::now();
        send(100).await.map(|_| started.elapsed())
    };
    let (snapshot, message, heartbeat) = tokio::join!(snapshot, send(3_000_000), heartbeat);
    assert!(snapshot.unwrap().starts_with(b" 3000000 "));
    assert_eq!(message.unwrap(), "3000000");
    heartbeat.unwrap()
}
