use std::time::{Duration, Instant};

use argosy_model::catalog::{DataPeer, Service, ServiceKind, TlsVersion};
use argosy_model::ids::Name;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use super::client::{AsyncStream, Client};
use super::fixture::{Fixture, content};
use crate::limits::{DATA_CLOSE_TIMEOUT, MAX_LINGERING_CONNECTIONS};

fn explicit(change: impl FnOnce(&mut Service)) -> Fixture {
    Fixture::new(ServiceKind::Ftps, change)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn implicit_tls_starts_with_first_byte() {
    let fixture = Fixture::new(ServiceKind::FtpsImplicit, |_| {});
    let mut client = Client::new(fixture.connect().await, fixture.connector());
    client.start_tls().await;
    assert_eq!(client.reply().await.0, 220);
    client.log_in().await;
    assert_eq!(client.upload("STOR f", b"content").await, 226);
    assert_eq!(client.download("RETR f").await, (226, b"content".to_vec()));
    assert_eq!(fixture.registry.list()[0].protocol(), "ftps");
    let mut plain = fixture.connect().await;
    plain.write_all(b"USER alice\r\n").await.unwrap();
    let mut rest = Vec::new();
    let _ = plain.read_to_end(&mut rest).await;
    assert!(!rest.starts_with(b"220"), "{}", rest.escape_ascii());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn plain_service_with_certificate_offers_optional_tls() {
    let fixture = Fixture::new(ServiceKind::Ftp, |service| {
        service.tls.certificates = vec![Name::parse("main").unwrap().into()];
    });
    for mut client in [fixture.alice().await, fixture.secure_alice().await] {
        assert_eq!(client.upload("STOR f", b"content").await, 226);
        assert_eq!(client.download("RETR f").await, (226, b"content".to_vec()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn discards_plaintext_pipelined_after_auth() {
    let fixture = explicit(|service| service.ftp.require_tls_control = false);
    let mut client = fixture.client().await;
    client.send("AUTH TLS\r\nUSER eve\r\nNOOP").await;
    assert_eq!(client.reply().await.0, 234);
    client.start_tls().await;
    assert_eq!(
        client.code("PASS secret").await,
        503,
        "the injected USER command was processed"
    );
    client.log_in().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn required_tls_blocks_plaintext_login_and_data() {
    let fixture = explicit(|_| {});
    let mut client = fixture.client().await;
    assert_eq!(client.code("USER alice").await, 534);
    assert_eq!(client.code("PASS secret").await, 503);
    client.auth_tls().await;
    client.log_in().await;
    let stream = client.connect_passive().await;
    assert_eq!(client.code("LIST").await, 521, "a plaintext transfer was allowed");
    drop(stream);
    assert_eq!(client.code("PBSZ 0").await, 200);
    assert_eq!(client.code("PROT C").await, 534);
    assert_eq!(client.code("PROT P").await, 200);
    assert_eq!(client.download("LIST").await.0, 226);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rein_disconnects_after_tls_becomes_required() {
    let fixture = explicit(|service| service.ftp.require_tls_control = false);
    let mut client = fixture.alice().await;
    assert_eq!(client.code("REIN").await, 220);
    client.log_in().await;
    fixture.update_service(|service| service.ftp.require_tls_control = true);
    let (code, text) = client.command("REIN").await;
    assert!(code == 421 && text.contains("changed"), "{text}");
    assert_eq!((client.reply().await.0, fixture.registry.count()), (0, 0));
    assert_eq!(fixture.client().await.code("USER alice").await, 534);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_certificate_applies_only_to_new_sessions() {
    let fixture = explicit(|_| {});
    fixture.write_file("f", b"content");
    let mut client = fixture.secure_alice().await;
    fixture.replace_certificate();
    // A new connector has no session to resume, so it verifies the certificate.
    client.connector = fixture.connector();
    assert_eq!(client.download("RETR f").await, (226, b"content".to_vec()));
    let mut next = fixture.client().await;
    assert_eq!(next.code("AUTH TLS").await, 234);
    let host = rustls::pki_types::ServerName::try_from("localhost").unwrap();
    assert!(fixture.connector().connect(host, next.take_stream()).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn session_survives_failed_data_handshake() {
    let fixture = explicit(|_| {});
    fixture.write_file("f", b"content");
    let mut client = fixture.secure_alice().await;
    for line in ["RETR f", "STOR g"] {
        let mut stream = client.connect_passive().await;
        assert_eq!(client.code(line).await, 150);
        stream
            .write_all(b"this is no handshake, this is text in clear")
            .await
            .unwrap();
        let (code, text) = client.reply().await;
        assert!(code == 425 && text.contains("TLS"), "{text}");
        drop(stream);
        let stream = client.connect_passive().await;
        assert_eq!(client.code(line).await, 150);
        drop(stream);
        assert_eq!(client.reply().await.0, 425);
    }
    assert_eq!(client.download("RETR f").await, (226, b"content".to_vec()));
    fixture
        .wait_until("the staged file is removed", |fixture| fixture.staged_count() == 0)
        .await;
    assert_eq!(fixture.read_file("g"), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_control_handshake_closes_connection() {
    let fixture = explicit(|_| {});
    let mut client = fixture.client().await;
    assert_eq!(client.code("AUTH TLS").await, 234);
    client.send("this is no handshake, this is text in clear").await;
    let mut rest = Vec::new();
    client.stream().read_to_end(&mut rest).await.unwrap();
    // Expect exactly one TLS record, a fatal alert.
    assert!(
        rest.len() == 7 && rest[0] == 21 && rest[5] == 2,
        "{}",
        rest.escape_ascii()
    );
    fixture.client().await.auth_tls().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handshake_timeout_closes_connection_and_frees_slot() {
    for kind in [ServiceKind::Ftps, ServiceKind::FtpsImplicit] {
        let fixture = Fixture::with_short_login(kind);
        for first_bytes in [&b""[..], b"\x16\x03\x01\x02\x00\x01", b"USER alice\r\nPASS secret\r\n"] {
            let mut silent = fixture.connect().await;
            if kind == ServiceKind::Ftps {
                silent.write_all(b"AUTH TLS\r\n").await.unwrap();
            }
            // On a busy machine the login deadline may already have passed.
            let _ = silent.write_all(first_bytes).await;
            let mut received = Vec::new();
            let ended = tokio::time::timeout(Duration::from_secs(60), silent.read_to_end(&mut received)).await;
            assert!(ended.is_ok(), "{kind:?}: the connection stayed open");
            let text = received.escape_ascii().to_string();
            assert!(!text.contains("331") && !text.contains("230"), "{kind:?}: {text}");
            drop(silent);
            let is_free = |fixture: &Fixture| fixture.listener.as_ref().unwrap().unauthenticated() == 0;
            fixture.wait_until("the connection slot is free", is_free).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_close_notify_fails_upload_unless_allowed() {
    for allow_missing in [false, true] {
        let fixture = explicit(|service| service.ftp.allow_missing_close_notify = allow_missing);
        let content = content(1_000_000);
        let mut client = fixture.secure_alice().await;
        let stream = client.connect_passive().await;
        assert_eq!(client.code("STOR f").await, 150);
        let (relay_end, client_end) = tokio::io::duplex(1 << 20);
        // Relay the bytes between client and server, so that the connection can be cut below the TLS layer.
        let (mut relay_read, mut relay_write) = tokio::io::split(relay_end);
        let (mut read, mut write) = stream.into_split();
        let up = tokio::spawn(async move {
            let _ = tokio::io::copy(&mut relay_read, &mut write).await;
            let _ = write.shutdown().await;
        });
        let down = tokio::spawn(async move {
            let _ = tokio::io::copy(&mut read, &mut relay_write).await;
        });
        let host = rustls::pki_types::ServerName::try_from("localhost").unwrap();
        let mut tls = client.connector.connect(host, client_end).await.unwrap();
        tls.write_all(&content).await.unwrap();
        tls.flush().await.unwrap();
        drop(tls);
        up.await.unwrap();
        let (code, text) = client.reply().await;
        down.abort();
        assert_eq!(code, if allow_missing { 226 } else { 426 }, "{text}");
        assert_eq!(
            fixture.read_file("f").is_some_and(|stored| stored == content),
            allow_missing
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upload_without_close_notify_must_match_allo_size() {
    let fixture = explicit(|service| service.ftp.allow_missing_close_notify = true);
    let mut client = fixture.secure_alice().await;
    for (announced, code) in [("ALLO 4", 426), ("ALLO 3", 226)] {
        assert_eq!(client.code(announced).await, 200);
        let mut stream = client.start_transfer("STOR f").await;
        stream.write_all(b"abc").await.unwrap();
        stream.flush().await.unwrap();
        drop(stream);
        assert_eq!(client.reply().await.0, code, "{announced}");
        assert_eq!(fixture.read_file("f").is_some(), code == 226);
    }
}

/// Drops both connections of `client` during an upload. Returns the content of the target file, if it exists
/// afterwards.
async fn kill_during_upload(fixture: &Fixture, mut client: Client) -> Option<Vec<u8>> {
    let mut stream = client.start_transfer("STOR f").await;
    stream.write_all(&content(100_000)).await.unwrap();
    stream.flush().await.unwrap();
    fixture
        .wait_until("all received data is written", |fixture| {
            fixture.staged_sizes() == [100_000]
        })
        .await;
    drop(client);
    drop(stream);
    fixture
        .wait_until("the session ends", |fixture| fixture.registry.count() == 0)
        .await;
    fixture.read_file("f")
}

/// Single-threaded, so that the server sees both connections close simultaneously, as it can when a process is killed.
#[tokio::test]
async fn killed_client_publishes_nothing_without_close_notify() {
    for kind in [ServiceKind::Ftp, ServiceKind::Ftps] {
        let fixture = Fixture::new(kind, |service| service.ftp.allow_missing_close_notify = true);
        let client = match kind {
            ServiceKind::Ftp => fixture.alice().await,
            _ => fixture.secure_alice().await,
        };
        assert_eq!(kill_during_upload(&fixture, client).await, None, "{kind:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn publishes_announced_upload_after_quit_and_disconnect() {
    let fixture = explicit(|service| service.ftp.allow_missing_close_notify = true);
    let mut client = fixture.secure_alice().await;
    assert!(client.code("ALLO 7").await < 300);
    let mut stream = client.start_transfer("STOR f").await;
    stream.write_all(b"content").await.unwrap();
    stream.flush().await.unwrap();
    client.send("QUIT").await;
    drop(client);
    drop(stream);
    fixture
        .wait_until("the upload is published", |fixture| fixture.read_file("f").is_some())
        .await;
    assert_eq!(fixture.read_file("f").unwrap(), b"content");
}

/// Single-threaded, so that the server sees both connections close simultaneously.
#[tokio::test]
async fn early_quit_publishes_unconfirmed_upload_only_if_client_stays() {
    for is_killed in [false, true] {
        let fixture = Fixture::plain();
        let mut client = fixture.alice().await;
        let mut stream = client.start_transfer("STOR f").await;
        client.send("QUIT").await;
        stream.write_all(b"data").await.unwrap();
        fixture
            .wait_until("all received data is written", |fixture| fixture.staged_sizes() == [4])
            .await;
        drop(stream);
        if !is_killed {
            assert_eq!(client.reply().await.0, 226);
            assert_eq!(client.reply().await.0, 221);
        }
        drop(client);
        fixture
            .wait_until("the session ends", |fixture| fixture.registry.count() == 0)
            .await;
        assert_eq!(fixture.read_file("f").is_none(), is_killed);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resumed_upload_must_match_allo_size_despite_close_notify() {
    let fixture = explicit(|_| {});
    let mut client = fixture.secure_alice().await;
    let mut stream = client.start_transfer("STOR f").await;
    stream.write_all(b"abc").await.unwrap();
    stream.flush().await.unwrap();
    fixture
        .wait_until("all received data is written", |fixture| fixture.staged_sizes() == [3])
        .await;
    drop(stream);
    assert_eq!(client.reply().await.0, 426);
    for (rest, expected) in [("d", 426), ("def", 226)] {
        assert!(fixture.read_file("f").is_none());
        assert_eq!(client.code("ALLO 6").await, 200);
        assert_eq!(client.code("REST 3").await, 350);
        assert_eq!(client.upload("STOR f", rest.as_bytes()).await, expected);
    }
    assert_eq!(fixture.read_file("f").unwrap(), b"abcdef");
}

#[tokio::test]
async fn announced_size_is_a_minimum_in_ascii_mode() {
    let fixture = Fixture::plain();
    let mut client = fixture.alice().await;
    assert_eq!(client.code("TYPE A").await, 200);
    for (announced, expected) in [(4, 426), (3, 226), (2, 226)] {
        assert_eq!(client.code(&format!("ALLO {announced}")).await, 200);
        assert_eq!(client.upload("STOR f", b"a\r\n").await, expected);
    }
}

#[tokio::test]
async fn refuses_unconfirmed_upload_behind_a_full_queue() {
    let fixture = Fixture::plain();
    let mut client = fixture.alice().await;
    let mut stream = client.start_transfer("STOR f").await;
    client.send(&["PWD"; 40].join("\r\n")).await;
    stream.write_all(b"data").await.unwrap();
    drop(stream);
    assert_eq!(client.reply().await.0, 426);
    assert!(fixture.read_file("f").is_none());
}

/// An on-path attacker could append QUIT to AUTH. Single-threaded, so that the server sees both connections close
/// simultaneously.
#[tokio::test]
async fn discards_plaintext_quit_pipelined_after_auth() {
    let fixture = explicit(|service| service.ftp.allow_missing_close_notify = true);
    let mut client = fixture.client().await;
    client.send("AUTH TLS\r\nQUIT").await;
    assert_eq!(client.reply().await.0, 234);
    client.start_tls().await;
    client.log_in().await;
    assert_eq!((client.code("PBSZ 0").await, client.code("PROT P").await), (200, 200));
    assert_eq!(kill_during_upload(&fixture, client).await, None);
}

/// Behavior of an attacker that connects to the data port before the client.
#[derive(Debug, Clone, Copy)]
enum Attack {
    StaysSilent,
    Disconnects,
    SendsGarbage,
    /// Resumes a TLS session from its own FTP session.
    ResumesOwnSession,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn attacker_on_data_port_cannot_read_or_block_transfer() {
    let fixture = explicit(|service| service.ftp.data_peer = DataPeer::Resumed);
    fixture.write_file("f", b"content");
    let mut client = fixture.secure_alice().await;
    let other = fixture.secure_alice().await;
    for attack in [
        Attack::StaysSilent,
        Attack::Disconnects,
        Attack::SendsGarbage,
        Attack::ResumesOwnSession,
    ] {
        let port = client.epsv().await;
        let attacker = TcpSocket::new_v4().unwrap();
        attacker.bind("127.0.0.9:0".parse().unwrap()).unwrap();
        let mut attacker = attacker.connect(([127, 0, 0, 1], port).into()).await.unwrap();
        let data = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        assert_eq!(client.code("RETR f").await, 150, "{attack:?}");
        let mut attacker_stream: Box<dyn AsyncStream> = match attack {
            Attack::StaysSilent => Box::new(attacker),
            Attack::Disconnects => {
                drop(attacker);
                Box::new(tokio::io::empty())
            }
            Attack::SendsGarbage => {
                attacker.write_all(b"this is no handshake").await.unwrap();
                Box::new(attacker)
            }
            Attack::ResumesOwnSession => other.wrap_data_stream(attacker).await,
        };
        let mut data = client.wrap_data_stream(data).await;
        let mut received = Vec::new();
        data.read_to_end(&mut received).await.unwrap();
        assert_eq!(
            (client.reply().await.0, &received[..]),
            (226, &b"content"[..]),
            "{attack:?}"
        );
        let mut stolen = Vec::new();
        let _ = attacker_stream.read_to_end(&mut stolen).await;
        assert!(!stolen.windows(7).any(|window| window == b"content"), "{attack:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_connection_must_resume_control_session() {
    let fixture = explicit(|service| service.ftp.data_peer = DataPeer::Resumed);
    fixture.write_file("f", b"content");
    let mut client = fixture.secure_alice().await;
    for _ in 0..5 {
        assert_eq!(client.download("RETR f").await, (226, b"content".to_vec()));
    }
    // Neither a full handshake nor a resumed session of another client is accepted.
    let mut other = fixture.secure_alice().await;
    client.connector = fixture.connector();
    let stream = client.connect_passive().await;
    assert_eq!(client.code("RETR f").await, 150);
    let _fresh = client.wrap_data_stream(stream).await;
    assert_eq!(client.reply().await.0, 522);
    std::mem::swap(&mut client.connector, &mut other.connector);
    let stream = client.connect_passive().await;
    assert_eq!(client.code("RETR f").await, 150);
    let _foreign = client.wrap_data_stream(stream).await;
    assert_eq!(client.reply().await.0, 522);
}

/// The server issues a TLS session before it has verified the peer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sessions_issued_to_other_peer_grant_no_data_access() {
    for version in [TlsVersion::V12, TlsVersion::V13] {
        let fixture = explicit(|service| {
            service.ftp.data_peer = DataPeer::Resumed;
            service.tls.max_version = version;
        });
        fixture.reload_tls();
        fixture.write_file("f", b"content");
        let mut client = fixture.secure_alice().await;
        // Another client at the same address.
        let mut neighbour = fixture.client().await;
        neighbour.auth_tls().await;
        let port = client.epsv().await;
        client.send("RETR f").await;
        for _ in 0..3 {
            let stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            let mut stolen = Vec::new();
            // Read to EOF, because the tickets arrive after the handshake.
            let _ = neighbour.wrap_data_stream(stream).await.read_to_end(&mut stolen).await;
            assert_eq!(stolen, b"", "{version:?}");
        }
        let stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let mut received = Vec::new();
        client
            .wrap_data_stream(stream)
            .await
            .read_to_end(&mut received)
            .await
            .unwrap();
        assert_eq!(
            (client.reply().await.0, client.reply().await.0, &received[..]),
            (150, 226, &b"content"[..]),
            "{version:?}"
        );
        // A client that reconnects with TLS sessions cached from an earlier connection also works.
        let mut reconnected = fixture.client().await;
        reconnected.connector = client.connector.clone();
        reconnected.auth_tls().await;
        reconnected.log_in().await;
        assert_eq!(reconnected.code("PBSZ 0").await, 200);
        assert_eq!(reconnected.code("PROT P").await, 200);
        for _ in 0..3 {
            assert_eq!(
                reconnected.download("RETR f").await,
                (226, b"content".to_vec()),
                "{version:?}"
            );
        }
    }
}

/// The client reads each upload connection to EOF, where it receives the tickets for later connections.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_use_tickets_sustain_many_uploads() {
    let fixture = explicit(|service| service.ftp.data_peer = DataPeer::Resumed);
    let mut client = fixture.secure_alice().await;
    for number in 0..200 {
        let mut stream = client.start_transfer("STOR f").await;
        stream.write_all(b"content").await.unwrap();
        stream.shutdown().await.unwrap();
        let _ = stream.read_to_end(&mut Vec::new()).await;
        assert_eq!(client.reply().await.0, 226, "upload {number}");
    }
}

/// If the client closed with unread data, its kernel would discard upload data that is still in flight.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn server_sends_nothing_until_upload_ends() {
    for version in [TlsVersion::V12, TlsVersion::V13] {
        let fixture = explicit(|service| service.tls.max_version = version);
        fixture.reload_tls();
        let mut client = fixture.secure_alice().await;
        let stream = client.connect_passive().await;
        assert_eq!(client.code("STOR f").await, 150);
        let host = rustls::pki_types::ServerName::try_from("localhost").unwrap();
        let mut stream = fixture.connector().connect(host, stream).await.unwrap();
        stream.write_all(b"content").await.unwrap();
        stream.flush().await.unwrap();
        fixture
            .wait_until("all received data is written", |fixture| fixture.staged_sizes() == [7])
            .await;
        let early = stream.get_ref().0.try_read(&mut [0; 8]).unwrap_err();
        assert_eq!(early.kind(), std::io::ErrorKind::WouldBlock, "{version:?}");
        stream.shutdown().await.unwrap();
        assert_eq!(client.reply().await.0, 226, "{version:?}");
        assert_eq!(fixture.read_file("f").unwrap(), b"content");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_lingering_data_connections() {
    let fixture = explicit(|_| {});
    // Connections linger only until a timeout, so on a busy machine the first may close before the last opens. Retry in
    // that case.
    for _ in 0..20 {
        let mut client = fixture.secure_alice().await;
        let started = Instant::now();
        let mut open_streams = Vec::new();
        loop {
            let mut stream = client.start_transfer("LIST").await;
            stream.read_to_end(&mut Vec::new()).await.unwrap();
            open_streams.push(stream);
            if open_streams.len() > MAX_LINGERING_CONNECTIONS {
                break;
            }
            assert_eq!(client.reply().await.0, 226);
        }
        let early = tokio::time::timeout(Duration::from_millis(300), client.reply()).await;
        if started.elapsed() >= DATA_CLOSE_TIMEOUT {
            continue;
        }
        assert!(early.is_err(), "{early:?}");
        drop(open_streams);
        assert_eq!(client.reply().await.0, 226);
        return;
    }
    panic!("every attempt took longer than {DATA_CLOSE_TIMEOUT:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abor_cancels_tls_transfer_and_next_one_succeeds() {
    let fixture = explicit(|_| {});
    fixture.write_file("f", &content(30_000_000));
    let mut client = fixture.secure_alice().await;
    let stream = client.start_transfer("RETR f").await;
    assert_eq!(client.code("ABOR").await, 426);
    assert_eq!(client.reply().await.0, 226);
    drop(stream);
    let (code, received) = client.download("RETR f").await;
    assert_eq!((code, received.len()), (226, 30_000_000));
}
