use argosy_model::catalog::{PassiveAddress, PassiveNetwork, Service, ServiceKind, ServiceOverride};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::client::Client;
use super::fixture::Fixture;

fn fixed_address(address: &str) -> PassiveAddress {
    PassiveAddress::Address(address.parse().unwrap())
}

/// Returns the address that PASV announces to a client at 127.0.0.1 when the service has the given settings.
async fn pasv(change: impl FnOnce(&mut Service)) -> String {
    let fixture = Fixture::new(ServiceKind::Ftp, change);
    let mut client = fixture.alice().await;
    let (code, text) = client.command("PASV").await;
    assert_eq!(code, 227, "{text}");
    let numbers: Vec<&str> = text.split(['(', ')']).nth(1).unwrap().split(',').collect();
    numbers[..4].join(".")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pasv_address_prefers_network_then_node_then_service() {
    assert_eq!(pasv(|_| {}).await, "127.0.0.1");
    assert_eq!(
        pasv(|service| service.ftp.passive_address = fixed_address("192.0.2.1")).await,
        "192.0.2.1"
    );
    let name = PassiveAddress::Name("localhost".to_owned());
    assert_eq!(pasv(|service| service.ftp.passive_address = name).await, "127.0.0.1");
    let set_for_node = |service: &mut Service, node: &str| {
        service.ftp.passive_address = fixed_address("192.0.2.1");
        let node_override = ServiceOverride {
            passive_address: Some(fixed_address("192.0.2.2")),
            ..ServiceOverride::default()
        };
        service.nodes.insert(node.to_owned(), node_override);
    };
    assert_eq!(pasv(|service| set_for_node(service, "node-1")).await, "192.0.2.2");
    assert_eq!(pasv(|service| set_for_node(service, "node-2")).await, "192.0.2.1");
    let set_for_network = |service: &mut Service, clients: &str| {
        set_for_node(service, "node-1");
        service.ftp.passive_networks = vec![PassiveNetwork {
            clients: clients.parse().unwrap(),
            address: fixed_address("192.0.2.3"),
        }];
    };
    assert_eq!(
        pasv(|service| set_for_network(service, "127.0.0.0/8")).await,
        "192.0.2.3"
    );
    assert_eq!(
        pasv(|service| set_for_network(service, "10.0.0.0/8")).await,
        "192.0.2.2"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn epsv_works_when_pasv_address_is_unresolvable() {
    // One name resolves only to IPv6, and the other does not resolve.
    for name in ["::1", "nowhere.invalid"] {
        let address = PassiveAddress::Name(name.to_owned());
        let fixture = Fixture::new(ServiceKind::Ftp, |service| service.ftp.passive_address = address);
        fixture.write_file("f", b"content");
        let mut client = fixture.alice().await;
        let (code, text) = client.command("PASV").await;
        assert!(code == 425 && text.contains("EPSV"), "{name}: {text}");
        assert_eq!(client.code("RETR f").await, 425, "{name}");
        assert_eq!(client.download("RETR f").await, (226, b"content".to_vec()), "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ipv6_requires_epsv_or_eprt() {
    let fixture = Fixture::bind("[::1]:0", ServiceKind::Ftp, |service| service.ftp.epsv = false);
    fixture.write_file("f", b"content");
    let mut client = fixture.alice().await;
    assert_eq!(client.code("PASV").await, 425);
    assert_eq!(client.download("RETR f").await, (226, b"content".to_vec()));
    let listener = TcpListener::bind("[::1]:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    assert_eq!(client.code(&format!("EPRT |2|::1|{port}|")).await, 200);
    client.send("RETR f").await;
    let mut received = Vec::new();
    let (mut stream, _) = listener.accept().await.unwrap();
    stream.read_to_end(&mut received).await.unwrap();
    assert_eq!(
        (client.reply().await.0, client.reply().await.0, &received[..]),
        (150, 226, &b"content"[..])
    );
    assert_eq!(client.code(&format!("EPRT |2|::2|{port}|")).await, 501);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn both_connections_need_proxy_header_behind_balancer() {
    let fixture = Fixture::new(ServiceKind::Ftp, |service| {
        service.proxy_networks = vec!["127.0.0.0/8".parse().unwrap()];
    });
    fixture.write_file("f", b"content");
    let header = b"PROXY TCP4 192.0.2.7 198.51.100.9 5000 21\r\n";
    let mut control = fixture.connect().await;
    control.write_all(header).await.unwrap();
    let mut client = Client::new(control, fixture.connector());
    assert_eq!(client.reply().await.0, 220);
    client.log_in().await;
    let (_, text) = client.command("PASV").await;
    assert!(
        text.contains("(198,51,100,9,"),
        "PASV did not announce the address that the client connected to: {text}"
    );
    assert_eq!(fixture.registry.list()[0].peer.to_string(), "192.0.2.7:5000");
    let port = client.epsv().await;
    let mut bare = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    bare.write_all(b"no header\r\n").await.unwrap();
    assert!(!matches!(bare.read(&mut [0; 8]).await, Ok(1..)));
    let mut data = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    data.write_all(b"PROXY TCP4 192.0.2.7 198.51.100.9 5001 50000\r\n")
        .await
        .unwrap();
    assert_eq!(client.code("RETR f").await, 150);
    let mut received = Vec::new();
    data.read_to_end(&mut received).await.unwrap();
    assert_eq!((client.reply().await.0, &received[..]), (226, &b"content"[..]));
    assert_eq!(
        client.code("PORT 127,0,0,1,200,1").await,
        501,
        "PORT accepted the balancer's address"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proxy_header_precedes_tls_on_both_connections() {
    for kind in [ServiceKind::Ftps, ServiceKind::FtpsImplicit] {
        let fixture = Fixture::new(kind, |service| {
            service.proxy_networks = vec!["127.0.0.0/8".parse().unwrap()];
        });
        fixture.write_file("f", b"content");
        let mut control = fixture.connect().await;
        let header = b"PROXY TCP4 192.0.2.7 198.51.100.9 5000 21\r\n";
        control.write_all(header).await.unwrap();
        let mut client = Client::new(control, fixture.connector());
        if kind == ServiceKind::Ftps {
            assert_eq!(client.reply().await.0, 220);
            client.auth_tls().await;
        } else {
            client.start_tls().await;
            assert_eq!(client.reply().await.0, 220);
        }
        client.log_in().await;
        assert_eq!((client.code("PBSZ 0").await, client.code("PROT P").await), (200, 200));
        let port = client.epsv().await;
        let mut data = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let header = b"PROXY TCP4 192.0.2.7 198.51.100.9 5001 50000\r\n";
        data.write_all(header).await.unwrap();
        assert_eq!(client.code("RETR f").await, 150, "{kind:?}");
        let mut received = Vec::new();
        client
            .wrap_data_stream(data)
            .await
            .read_to_end(&mut received)
            .await
            .unwrap();
        assert_eq!(
            (client.reply().await.0, &received[..]),
            (226, &b"content"[..]),
            "{kind:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn untrusted_proxy_header_is_recorded_once() {
    for kind in [ServiceKind::Ftp, ServiceKind::Ftps, ServiceKind::FtpsImplicit] {
        let mut fixture = Fixture::new(kind, |_| {});
        let mut stream = fixture.connect().await;
        let header = b"PROXY TCP4 192.0.2.7 198.51.100.9 5000 21\r\n";
        stream.write_all(header).await.unwrap();
        let _ = stream.read_to_end(&mut Vec::new()).await;
        fixture.listener.take().unwrap().stop().await.closed().await;
        assert_eq!(fixture.journal.counters().counts().connections_rejected, 1, "{kind:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn passive_ports_are_reused() {
    let fixture = Fixture::new(ServiceKind::Ftp, |service| service.ftp.passive_ports = (27_990, 27_993));
    fixture.write_file("f", b"content");
    let mut client = fixture.alice().await;
    for _ in 0..20 {
        assert_eq!(client.download("RETR f").await, (226, b"content".to_vec()));
    }
    let mut waiting = Vec::new();
    let mut rejected = 0;
    for _ in 0..6 {
        let mut client = fixture.alice().await;
        rejected += u32::from(client.code("EPSV").await == 425);
        waiting.push(client);
    }
    assert!(rejected >= 2, "sessions from one address shared the four passive ports");
    drop(waiting);
    fixture
        .wait_until("the waiting sessions end", |fixture| fixture.registry.count() == 1)
        .await;
    assert_eq!(client.download("RETR f").await, (226, b"content".to_vec()));
}
