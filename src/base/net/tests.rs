use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use super::*;

/// A server that sends the peer and local addresses and then echoes. It panics on `!` and responds to `?` with
/// [`keepalive_idle_seconds`]. An `a` logs the client in.
struct Echo {
    policy: Mutex<AdmissionPolicy>,
    security: Security,
}

impl Serve for Echo {
    fn admission_policy(&self) -> Result<AdmissionPolicy, ServeError> {
        Ok(self.policy.lock().clone())
    }

    fn security(&self) -> Result<Security, ServeError> {
        Ok(self.security.clone())
    }

    fn busy_reply(&self) -> Option<BusyReply> {
        Some(BusyReply {
            security: self.security.clone(),
            message: b"busy\n".to_vec(),
        })
    }

    fn serve(self: Arc<Self>, accepted: AcceptedConnection) -> ServeFuture {
        Box::pin(async move {
            let AcceptedConnection {
                mut stream,
                peer,
                local,
                permit,
                mut drain,
                ..
            } = accepted;
            let greeting = format!("{peer} {local}\n");
            stream.write_all(greeting.as_bytes()).await.unwrap();
            let mut byte = [0];
            let mut permit = Some(permit);
            loop {
                tokio::select! {
                    read = stream.read_exact(&mut byte) => if read.is_err() { return },
                    _ = drain.started() => {
                        let _ = stream.write_all(b"bye\n").await;
                        let _ = stream.shutdown().await;
                        return;
                    }
                }
                assert_ne!(&byte, b"!", "on purpose");
                if byte == *b"a" {
                    drop(permit.take());
                }
                if byte == *b"?" {
                    byte = [keepalive_idle_seconds(&stream)];
                }
                stream.write_all(&byte).await.unwrap();
            }
        })
    }
}

/// Returns the idle time in seconds before TCP keepalive probes start, or 0 if keepalive is disabled.
fn keepalive_idle_seconds(stream: &Stream) -> u8 {
    let socket = stream.socket().tcp();
    let idle = sockopt::tcp_keepidle(socket).unwrap();
    let enabled = sockopt::socket_keepalive(socket).unwrap();
    if enabled { idle.as_secs().try_into().unwrap() } else { 0 }
}

fn default_policy() -> AdmissionPolicy {
    AdmissionPolicy {
        unauthenticated: PermitLimits {
            total: 100,
            per_address: 2,
        },
        connections: PermitLimits {
            total: 0,
            per_address: 0,
        },
        proxy_networks: Vec::new(),
        allowed_networks: AllowList::Any,
    }
}

struct Fixture {
    listener: Listener,
    counters: Arc<ListenerCounters>,
    banned: Arc<Mutex<Option<IpAddr>>>,
}

fn name() -> Name {
    Name::parse("echo").unwrap()
}

impl Fixture {
    fn new(policy: AdmissionPolicy) -> Self {
        Self::secured(policy, Security::Plain)
    }

    fn secured(policy: AdmissionPolicy, security: Security) -> Self {
        let banned = Arc::new(Mutex::new(None));
        let counters = Arc::new(ListenerCounters::default());
        let context = ListenerContext {
            journal: Journal::default(),
            counters: counters.clone(),
            challenges: None,
            ban_check: {
                let banned = banned.clone();
                Arc::new(move |address| (*banned.lock() == Some(address)).then(|| "banned".to_owned()))
            },
        };
        let serve = Arc::new(Echo {
            policy: Mutex::new(policy),
            security,
        });
        let listener = Listener::open("127.0.0.1:0".parse().unwrap(), name(), serve, context).unwrap();
        Self {
            listener,
            counters,
            banned,
        }
    }

    async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.listener.local_addr()).await.unwrap()
    }

    fn rejected(&self, label: &'static str) -> u64 {
        self.counters.rejected.with([label, "echo"]).get()
    }
}

/// Reads one line from the server. Returns `None` if the connection closes first.
async fn read_line(stream: &mut (impl tokio::io::AsyncRead + Unpin)) -> Option<String> {
    let mut text = Vec::new();
    loop {
        match stream.read_u8().await {
            Ok(b'\n') => return Some(String::from_utf8(text).unwrap()),
            Ok(byte) => text.push(byte),
            Err(_) => return None,
        }
    }
}

async fn echoes(stream: &mut TcpStream) -> bool {
    let mut byte = [0];
    stream.write_all(b"a").await.is_ok() && stream.read_exact(&mut byte).await.is_ok() && byte == *b"a"
}

fn nets(text: &str) -> Vec<IpNet> {
    vec![text.parse().unwrap()]
}

#[tokio::test]
async fn connections_outlive_stopped_listener() {
    let fixture = Fixture::new(default_policy());
    let address = fixture.listener.local_addr();
    let mut stream = fixture.connect().await;
    read_line(&mut stream).await.unwrap();
    let remaining = fixture.listener.stop().await;
    assert!(TcpStream::connect(address).await.is_err());
    assert!(echoes(&mut stream).await && !remaining.is_empty());
    let rebound = TcpSocket::new_v4().unwrap();
    rebound.set_reuseaddr(true).unwrap();
    rebound.bind(address).unwrap();
    drop(remaining);
    assert!(echoes(&mut stream).await);
}

#[tokio::test]
async fn accepted_sockets_have_keepalive() {
    let fixture = Fixture::new(default_policy());
    let mut client = fixture.connect().await;
    read_line(&mut client).await.unwrap();
    client.write_all(b"?").await.unwrap();
    let idle = Duration::from_secs(client.read_u8().await.unwrap().into());
    assert_eq!(idle, limits::KEEPALIVE_IDLE);
}

#[tokio::test]
async fn drain_signals_and_closes_connection() {
    let fixture = Fixture::new(default_policy());
    let mut stream = fixture.connect().await;
    read_line(&mut stream).await.unwrap();
    let remaining = fixture.listener.stop().await;
    remaining.drain(Duration::from_secs(60));
    assert_eq!(read_line(&mut stream).await.as_deref(), Some("bye"));
    remaining.closed().await;
    assert!(remaining.is_empty());
}

#[tokio::test]
async fn panic_affects_only_its_connection() {
    let fixture = Fixture::new(default_policy());
    let mut panicking = fixture.connect().await;
    let mut other = fixture.connect().await;
    read_line(&mut panicking).await.unwrap();
    read_line(&mut other).await.unwrap();
    panicking.write_all(b"!").await.unwrap();
    assert_eq!(read_line(&mut panicking).await, None);
    assert!(echoes(&mut other).await);
    let mut third = fixture.connect().await;
    read_line(&mut third).await.unwrap();
}

#[tokio::test]
async fn rejects_and_counts_connections_over_limit() {
    for (total, per_address, reason) in [(0, 1, "connections-per-address"), (1, 0, "connections")] {
        let fixture = Fixture::new(AdmissionPolicy {
            connections: PermitLimits { total, per_address },
            ..default_policy()
        });
        let mut first = fixture.connect().await;
        read_line(&mut first).await.unwrap();
        assert!(echoes(&mut first).await);
        let mut second = fixture.connect().await;
        assert_eq!(read_line(&mut second).await.as_deref(), Some("busy"));
        assert_eq!(read_line(&mut second).await, None);
        assert_eq!(fixture.rejected(reason), 1);
        assert_eq!(fixture.counters.accepted.with(["echo"]).get(), 1);
    }
}

#[tokio::test]
async fn queued_connection_is_served_after_login_of_another() {
    let fixture = Fixture::new(default_policy());
    let mut burst = Vec::new();
    for _ in 0..10 {
        burst.push(fixture.connect().await);
    }
    for stream in &mut burst {
        assert!(read_line(stream).await.unwrap().starts_with("127.0.0.1"));
        assert!(fixture.listener.unauthenticated() <= 2);
        assert!(echoes(stream).await);
    }
}

#[tokio::test]
async fn rejects_banned_and_disallowed_addresses() {
    let fixture = Fixture::new(default_policy());
    *fixture.banned.lock() = Some("127.0.0.1".parse().unwrap());
    assert_eq!(read_line(&mut fixture.connect().await).await, None);
    *fixture.banned.lock() = None;
    assert!(read_line(&mut fixture.connect().await).await.is_some());
    let restricted = Fixture::new(AdmissionPolicy {
        allowed_networks: AllowList::Only(vec!["10.0.0.0/8".parse().unwrap()]),
        ..default_policy()
    });
    assert_eq!(read_line(&mut restricted.connect().await).await, None);
    assert_eq!((fixture.rejected("banned"), restricted.rejected("source")), (1, 1));
}

fn behind_balancer() -> AdmissionPolicy {
    AdmissionPolicy {
        proxy_networks: nets("127.0.0.0/8"),
        allowed_networks: AllowList::Only(vec!["192.0.2.0/24".parse().unwrap()]),
        ..default_policy()
    }
}

#[tokio::test]
async fn admission_uses_address_from_proxy_header() {
    let mut policy = behind_balancer();
    policy.connections.per_address = 2;
    let fixture = Fixture::new(policy);
    let connect_with = async |header: &str| {
        let mut stream = fixture.connect().await;
        stream.write_all(header.as_bytes()).await.unwrap();
        let line = read_line(&mut stream).await;
        (stream, line)
    };
    let from = |source: &str| format!("PROXY TCP4 {source} 198.51.100.9 5 22\r\n");
    let (_first, line_1) = connect_with(&from("192.0.2.1")).await;
    assert_eq!(line_1.as_deref(), Some("192.0.2.1:5 198.51.100.9:22"));
    let (_second, line_2) = connect_with(&from("192.0.2.1")).await;
    assert!(line_2.is_some());
    let (_third, line_3) = connect_with(&from("192.0.2.1")).await;
    assert_eq!(
        (line_3.as_deref(), fixture.rejected("connections-per-address")),
        (Some("busy"), 1)
    );
    *fixture.banned.lock() = Some("192.0.2.2".parse().unwrap());
    for (source, label) in [("192.0.2.2", "banned"), ("10.0.0.1", "source")] {
        assert_eq!(connect_with(&from(source)).await.1, None, "{source}");
        assert_eq!(fixture.rejected(label), 1, "{source}");
    }
    let (mut fourth, line_4) = connect_with(&format!("{}a", from("192.0.2.3"))).await;
    assert!(line_4.is_some());
    assert_eq!(
        fourth.read_u8().await.unwrap(),
        b'a',
        "data sent together with the header was lost"
    );
    // Without a client address the load balancer's own is used, which is outside the allowed networks.
    assert_eq!(connect_with("PROXY UNKNOWN\r\n").await.1, None);
}

#[tokio::test]
async fn rejects_untrusted_and_missing_proxy_headers() {
    let fixture = Fixture::new(default_policy());
    let v2 = [proxy::V2_SIGNATURE, &[0x21, 0x11, 0, 12], &[1; 12]].concat();
    for header in [&b"PROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\na"[..], &v2] {
        let mut stream = fixture.connect().await;
        let greeting = read_line(&mut stream).await.unwrap();
        assert!(greeting.starts_with("127.0.0.1"), "{greeting}");
        stream.write_all(&header[..4]).await.unwrap();
        let mut echoed = [0; 4];
        stream.read_exact(&mut echoed).await.unwrap();
        stream.write_all(&header[4..]).await.unwrap();
        let mut rest = Vec::new();
        let _ = stream.read_to_end(&mut rest).await;
        assert!(rest.len() < 12, "{}", rest.escape_ascii());
    }
    assert_eq!(fixture.counters.proxy_errors.values(), [(["untrusted"], 2)].into());
    let fixture = Fixture::new(behind_balancer());
    let mut stream = fixture.connect().await;
    stream.write_all(b"SSH-2.0-x\r\n").await.unwrap();
    assert_eq!(read_line(&mut stream).await, None);
    drop(fixture.connect().await);
    assert_eq!(fixture.counters.proxy_errors.values(), [(["missing"], 1)].into());
    let mut again = fixture.connect().await;
    let twice = b"PROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\nPROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\n";
    again.write_all(twice).await.unwrap();
    read_line(&mut again).await;
    let mut rest = Vec::new();
    let _ = again.read_to_end(&mut rest).await;
    assert!(
        rest.len() < 6,
        "a second PROXY header was treated as client data: {}",
        rest.escape_ascii()
    );
}

#[tokio::test]
async fn eviction_closes_oldest_unauthenticated_connection_of_busiest_address() {
    let mut policy = behind_balancer();
    policy.unauthenticated.total = 3;
    let fixture = Fixture::new(policy);
    let connect_from = async |source: &str| {
        let mut stream = fixture.connect().await;
        let header = format!("PROXY TCP4 {source} 198.51.100.9 5 22\r\n");
        stream.write_all(header.as_bytes()).await.unwrap();
        assert!(read_line(&mut stream).await.unwrap().starts_with(source));
        stream
    };
    // A connection whose header has not arrived holds none of the three permits.
    let _silent_balancer = fixture.connect().await;
    let mut session = connect_from("192.0.2.1").await;
    assert!(echoes(&mut session).await);
    let slow = connect_from("192.0.2.2").await;
    let mut oldest = connect_from("192.0.2.1").await;
    let newer = connect_from("192.0.2.1").await;
    let newcomer = connect_from("192.0.2.3").await;
    assert_eq!(read_line(&mut oldest).await, None);
    assert_eq!(fixture.counters.rejected.values(), [(["evicted", "echo"], 1)].into());
    for mut stream in [session, slow, newer, newcomer] {
        assert!(echoes(&mut stream).await);
    }
}

fn certificate() -> (rustls::pki_types::CertificateDer<'static>, Arc<rustls::ServerConfig>) {
    let generated = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let der = generated.cert.der().clone();
    let key = rustls::pki_types::PrivateKeyDer::try_from(generated.signing_key.serialize_der()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![der.clone()], key)
        .unwrap();
    (der, Arc::new(config))
}

#[tokio::test]
async fn tls_handshake_follows_proxy_header() {
    let (certificate, config) = certificate();
    let fixture = Fixture::secured(behind_balancer(), Security::Tls(config));
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let client = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let connector = tokio_rustls::TlsConnector::from(Arc::new(client));
    let mut socket = fixture.connect().await;
    socket
        .write_all(b"PROXY TCP4 192.0.2.1 198.51.100.9 5 22\r\n")
        .await
        .unwrap();
    let server_name = rustls::pki_types::ServerName::try_from("localhost").unwrap();
    let mut stream = connector.connect(server_name, socket).await.unwrap();
    assert_eq!(
        read_line(&mut stream).await.as_deref(),
        Some("192.0.2.1:5 198.51.100.9:22")
    );

    let mut plain = fixture.connect().await;
    plain
        .write_all(b"PROXY TCP4 192.0.2.1 198.51.100.9 5 22\r\nSSH-2.0-x\r\n")
        .await
        .unwrap();
    let mut rest = Vec::new();
    let _ = plain.read_to_end(&mut rest).await;
    assert!(!rest.starts_with(b"192"), "{}", rest.escape_ascii());
    assert_eq!(fixture.rejected("tls"), 1);
}

#[tokio::test]
async fn lingering_connections_do_not_count_towards_limits() {
    let (_, config) = certificate();
    let only_one = AdmissionPolicy {
        connections: PermitLimits {
            total: 1,
            per_address: 1,
        },
        ..default_policy()
    };
    let fixture = Fixture::secured(only_one, Security::Tls(config));
    let mut lingering = Vec::new();
    for _ in 0..3 {
        let mut client = fixture.connect().await;
        client
            .write_all(b"this is no handshake, this is text in clear")
            .await
            .unwrap();
        let _ = client.read_to_end(&mut Vec::new()).await;
        lingering.push(client);
    }
    assert_eq!(fixture.counters.rejected.values(), [(["tls", "echo"], 3)].into());
    drop(lingering);
}

#[tokio::test]
async fn untrusted_header_on_tls_port_is_counted_once() {
    let (_, config) = certificate();
    let fixture = Fixture::secured(default_policy(), Security::Tls(config));
    let mut stream = fixture.connect().await;
    stream
        .write_all(b"PROXY TCP4 192.0.2.1 192.0.2.2 1 2\r\n")
        .await
        .unwrap();
    let _ = stream.read_to_end(&mut Vec::new()).await;
    assert_eq!(fixture.counters.rejected.values(), [(["proxy", "echo"], 1)].into());
}
