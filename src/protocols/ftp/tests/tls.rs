use std::time::{Duration, Instant};

use argosy_model::catalog::{DataPeer, Service, ServiceKind, TlsVersion};
use argosy_model::ids::Name;
use argosy_model::units::TimeSpan;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

use super::client::{Bytes, Client};
use super::fixture::{World, content};
use crate::ftp::limits::{DATA_CLOSE_MAX, LINGERING_MAX};

fn explicit(change: impl FnOnce(&mut Service)) -> World {
    World::new(ServiceKind::Ftps, change)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn implicit_tls_begins_with_the_first_byte() {
    let world = World::new(ServiceKind::FtpsImplicit, |_| {});
    let mut client = Client::new(world.connect().await, world.connector());
    client.begin_tls().await;
    assert_eq!(client.reply().await.0, 220);
    client.sign_in().await;
    assert_eq!(client.upload("STOR f", b"content").await, 226);
    assert_eq!(client.download("RETR f").await, (226, b"content".to_vec()));
    assert_eq!(world.registry.list()[0].protocol(), "ftps");
    let mut plain = world.connect().await;
    plain.write_all(b"USER alice\r\n").await.unwrap();
    let mut rest = Vec::new();
    let _ = plain.read_to_end(&mut rest).await;
    assert!(!rest.starts_with(b"220"), "{}", rest.escape_ascii());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plain_service_with_a_certificate_serves_who_comes_with_tls_and_who_comes_without() {
    let world = World::new(ServiceKind::Ftp, |service| {
        service.tls.certificates = vec![Name::parse("main").unwrap().into()];
    });
    for mut client in [world.alice().await, world.secure_alice().await] {
        assert_eq!(client.upload("STOR f", b"content").await, 226);
        assert_eq!(client.download("RETR f").await, (226, b"content".to_vec()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_was_sent_in_clear_after_auth_is_forgotten() {
    let world = explicit(|service| service.ftp.require_tls_control = false);
    let mut client = world.client().await;
    client.send("AUTH TLS\r\nUSER eve\r\nNOOP").await;
    assert_eq!(client.reply().await.0, 234);
    client.begin_tls().await;
    assert_eq!(client.code("PASS secret").await, 503, "eve was not named");
    client.sign_in().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_signs_in_before_tls_where_it_is_required() {
    let world = explicit(|_| {});
    let mut client = world.client().await;
    assert_eq!(client.code("USER alice").await, 534);
    assert_eq!(client.code("PASS secret").await, 503);
    client.secure().await;
    client.sign_in().await;
    let stream = client.passive().await;
    assert_eq!(client.code("LIST").await, 521, "no data in clear");
    drop(stream);
    assert_eq!(client.code("PBSZ 0").await, 200);
    assert_eq!(client.code("PROT C").await, 534);
    assert_eq!(client.code("PROT P").await, 200);
    assert_eq!(client.download("LIST").await.0, 226);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_signs_in_anew_in_clear_once_tls_is_required() {
    let world = explicit(|service| service.ftp.require_tls_control = false);
    let mut client = world.alice().await;
    assert_eq!(client.code("REIN").await, 220);
    client.sign_in().await;
    world.service(|service| service.ftp.require_tls_control = true);
    let (code, text) = client.ask("REIN").await;
    assert!(code == 421 && text.contains("changed"), "{text}");
    assert_eq!((client.reply().await.0, world.registry.count()), (0, 0));
    assert_eq!(world.client().await.code("USER alice").await, 534);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_certificate_is_shown_to_who_comes_next_and_data_connections_keep_that_of_their_session() {
    let world = explicit(|_| {});
    world.put("f", b"content");
    let mut client = world.secure_alice().await;
    world.exchange_certificate();
    // Nothing to resume: it looks at the certificate.
    client.connector = world.connector();
    assert_eq!(client.download("RETR f").await, (226, b"content".to_vec()));
    let mut next = world.client().await;
    assert_eq!(next.code("AUTH TLS").await, 234);
    let host = rustls::pki_types::ServerName::try_from("localhost").unwrap();
    assert!(world.connector().connect(host, next.take()).await.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_handshake_on_data_is_answered_and_the_session_goes_on() {
    let world = explicit(|_| {});
    world.put("f", b"content");
    let mut client = world.secure_alice().await;
    for line in ["RETR f", "STOR g"] {
        let mut stream = client.passive().await;
        assert_eq!(client.code(line).await, 150);
        stream
            .write_all(b"this is no handshake, this is text in clear")
            .await
            .unwrap();
        let (code, text) = client.reply().await;
        assert!(code == 425 && text.contains("TLS"), "{text}");
        drop(stream);
        let stream = client.passive().await;
        assert_eq!(client.code(line).await, 150);
        drop(stream);
        assert_eq!(client.reply().await.0, 425);
    }
    assert_eq!(client.download("RETR f").await, (226, b"content".to_vec()));
    world.until("nothing is left", |world| world.staged() == 0).await;
    assert_eq!(world.get("g"), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_handshake_on_control_ends_it() {
    let world = explicit(|_| {});
    let mut client = world.client().await;
    assert_eq!(client.code("AUTH TLS").await, 234);
    client.send("this is no handshake, this is text in clear").await;
    let mut rest = Vec::new();
    client.stream().read_to_end(&mut rest).await.unwrap();
    // One record: an alert, which is fatal.
    assert!(
        rest.len() == 7 && rest[0] == 21 && rest[5] == 2,
        "{}",
        rest.escape_ascii()
    );
    world.client().await.secure().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_makes_no_handshake_in_time_has_no_connection_and_leaves_no_place_taken() {
    for kind in [ServiceKind::Ftps, ServiceKind::FtpsImplicit] {
        let world = World::new(kind, |service| {
            service.login_grace = TimeSpan::secs(1);
            service.max_unauthenticated_per_address = 1;
        });
        for begins in [&b""[..], b"\x16\x03\x01\x02\x00\x01", b"USER alice\r\nPASS secret\r\n"] {
            let mut silent = world.connect().await;
            if kind == ServiceKind::Ftps {
                silent.write_all(b"AUTH TLS\r\n").await.unwrap();
            }
            // On a busy machine its time may be over by now.
            let _ = silent.write_all(begins).await;
            let mut said = Vec::new();
            let ended = tokio::time::timeout(Duration::from_secs(60), silent.read_to_end(&mut said)).await;
            assert!(ended.is_ok(), "{kind:?}: it stays");
            let text = said.escape_ascii().to_string();
            assert!(!text.contains("331") && !text.contains("230"), "{kind:?}: {text}");
            drop(silent);
            let is_free = |world: &World| world.listener.as_ref().unwrap().unauthenticated() == 0;
            world.until("its place is free", is_free).await;
        }
        // The one place for who has not signed in can be had, by one who has more time.
        world.service(|service| service.login_grace = TimeSpan::secs(60));
        let mut client = Client::new(world.connect().await, world.connector());
        if kind == ServiceKind::Ftps {
            assert_eq!(client.reply().await.0, 220);
            client.secure().await;
        } else {
            client.begin_tls().await;
            assert_eq!(client.reply().await.0, 220);
        }
        client.sign_in().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_without_close_notify_is_published_only_where_that_is_taken() {
    for lenient in [false, true] {
        let world = explicit(|service| service.ftp.allow_missing_close_notify = lenient);
        let content = content(1_000_000);
        let mut client = world.secure_alice().await;
        let stream = client.passive().await;
        assert_eq!(client.code("STOR f").await, 150);
        let (below, there) = tokio::io::duplex(1 << 20);
        // Between client and server, so that the connection can be cut below TLS.
        let (mut below_read, mut below_write) = tokio::io::split(below);
        let (mut read, mut write) = stream.into_split();
        let up = tokio::spawn(async move {
            let _ = tokio::io::copy(&mut below_read, &mut write).await;
            let _ = write.shutdown().await;
        });
        let down = tokio::spawn(async move {
            let _ = tokio::io::copy(&mut read, &mut below_write).await;
        });
        let host = rustls::pki_types::ServerName::try_from("localhost").unwrap();
        let mut tls = client.connector.connect(host, there).await.unwrap();
        tls.write_all(&content).await.unwrap();
        tls.flush().await.unwrap();
        drop(tls);
        up.await.unwrap();
        let (code, text) = client.reply().await;
        down.abort();
        assert_eq!(code, if lenient { 226 } else { 426 }, "{text}");
        assert_eq!(world.get("f").is_some_and(|found| found == content), lenient);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_upload_without_close_notify_must_be_as_long_as_announced() {
    let world = explicit(|service| service.ftp.allow_missing_close_notify = true);
    let mut client = world.secure_alice().await;
    for (announced, code) in [("ALLO 4", 426), ("ALLO 3", 226)] {
        assert_eq!(client.code(announced).await, 200);
        let mut stream = client.begin("STOR f").await;
        stream.write_all(b"abc").await.unwrap();
        stream.flush().await.unwrap();
        drop(stream);
        assert_eq!(client.reply().await.0, code, "{announced}");
        assert_eq!(world.get("f").is_some(), code == 226);
    }
}

/// Ends both connections of a client in the middle of an upload; what then has the file's name.
async fn killed_in_an_upload(world: &World, mut client: Client) -> Option<Vec<u8>> {
    let mut stream = client.begin("STOR f").await;
    stream.write_all(&content(100_000)).await.unwrap();
    stream.flush().await.unwrap();
    world
        .until("all that came is written", |world| world.staged_bytes() == [100_000])
        .await;
    drop(client);
    drop(stream);
    world
        .until("the session is gone", |world| world.registry.count() == 0)
        .await;
    world.get("f")
}

/// On one thread, so that the server learns of both ends at one time, as it may when a process is killed.
#[tokio::test]
async fn a_killed_client_publishes_nothing_where_tls_may_end_without_close_notify() {
    for kind in [ServiceKind::Ftp, ServiceKind::Ftps] {
        let world = World::new(kind, |service| service.ftp.allow_missing_close_notify = true);
        let client = match kind {
            ServiceKind::Ftp => world.alice().await,
            _ => world.secure_alice().await,
        };
        assert_eq!(killed_in_an_upload(&world, client).await, None, "{kind:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_says_quit_and_vanishes_has_its_upload_published() {
    let world = explicit(|service| service.ftp.allow_missing_close_notify = true);
    let mut client = world.secure_alice().await;
    let mut stream = client.begin("STOR f").await;
    stream.write_all(b"content").await.unwrap();
    stream.flush().await.unwrap();
    client.send("QUIT").await;
    drop(client);
    drop(stream);
    world.until("it is published", |world| world.get("f").is_some()).await;
    assert_eq!(world.get("f").unwrap(), b"content");
}

/// On one thread, as above. Whoever is on the way could add it to what the client sends.
#[tokio::test]
async fn a_quit_sent_in_clear_after_auth_is_forgotten_too() {
    let world = explicit(|service| service.ftp.allow_missing_close_notify = true);
    let mut client = world.client().await;
    client.send("AUTH TLS\r\nQUIT").await;
    assert_eq!(client.reply().await.0, 234);
    client.begin_tls().await;
    client.sign_in().await;
    assert_eq!((client.code("PBSZ 0").await, client.code("PROT P").await), (200, 200));
    assert_eq!(killed_in_an_upload(&world, client).await, None);
}

/// What a stranger does with a data port that it reaches before the client.
#[derive(Debug, Clone, Copy)]
enum Stranger {
    Waits,
    Leaves,
    Talks,
    /// With a session of its own, which it resumes.
    KnowsTls,
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_reaches_a_data_port_before_the_client_neither_gets_anything_nor_keeps_the_client_from_it() {
    let world = explicit(|service| service.ftp.data_peer = DataPeer::Resumed);
    world.put("f", b"content");
    let mut client = world.secure_alice().await;
    let other = world.secure_alice().await;
    for does in [Stranger::Waits, Stranger::Leaves, Stranger::Talks, Stranger::KnowsTls] {
        let port = client.port().await;
        let stranger = TcpSocket::new_v4().unwrap();
        stranger.bind("127.0.0.9:0".parse().unwrap()).unwrap();
        let mut stranger = stranger.connect(([127, 0, 0, 1], port).into()).await.unwrap();
        let own = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        assert_eq!(client.code("RETR f").await, 150, "{does:?}");
        let mut strange: Box<dyn Bytes> = match does {
            Stranger::Waits => Box::new(stranger),
            Stranger::Leaves => {
                drop(stranger);
                Box::new(tokio::io::empty())
            }
            Stranger::Talks => {
                stranger.write_all(b"this is no handshake").await.unwrap();
                Box::new(stranger)
            }
            Stranger::KnowsTls => other.wrapped(stranger).await,
        };
        let mut own = client.wrapped(own).await;
        let mut got = Vec::new();
        own.read_to_end(&mut got).await.unwrap();
        assert_eq!((client.reply().await.0, &got[..]), (226, &b"content"[..]), "{does:?}");
        let mut stolen = Vec::new();
        let _ = strange.read_to_end(&mut stolen).await;
        assert!(!stolen.windows(7).any(|seven| seven == b"content"), "{does:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_connection_resumes_the_controls_session_where_that_is_asked_for() {
    let world = explicit(|service| service.ftp.data_peer = DataPeer::Resumed);
    world.put("f", b"content");
    let mut client = world.secure_alice().await;
    for _ in 0..5 {
        assert_eq!(client.download("RETR f").await, (226, b"content".to_vec()));
    }
    // Another client's session, also a resumed one, is not the control's.
    let mut other = world.secure_alice().await;
    client.connector = world.connector();
    let stream = client.passive().await;
    assert_eq!(client.code("RETR f").await, 150);
    let _fresh = client.wrapped(stream).await;
    assert_eq!(client.reply().await.0, 522);
    std::mem::swap(&mut client.connector, &mut other.connector);
    let stream = client.passive().await;
    assert_eq!(client.code("RETR f").await, 150);
    let _foreign = client.wrapped(stream).await;
    assert_eq!(client.reply().await.0, 522);
}

/// A session is handed out before it is known to whom.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_neighbour_gets_nothing_at_a_data_port_by_sessions_that_it_was_given_there_or_before() {
    for version in [TlsVersion::V12, TlsVersion::V13] {
        let world = explicit(|service| {
            service.ftp.data_peer = DataPeer::Resumed;
            service.tls.max_version = version;
        });
        world.tls_by_view();
        world.put("f", b"content");
        let mut client = world.secure_alice().await;
        // Behind the same address.
        let mut neighbour = world.client().await;
        neighbour.secure().await;
        let port = client.port().await;
        client.send("RETR f").await;
        for _ in 0..3 {
            let stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            let mut stolen = Vec::new();
            // To its end: tickets come behind the handshake.
            let _ = neighbour.wrapped(stream).await.read_to_end(&mut stolen).await;
            assert_eq!(stolen, b"", "{version:?}");
        }
        let stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let mut back = Vec::new();
        client.wrapped(stream).await.read_to_end(&mut back).await.unwrap();
        assert_eq!(
            (client.reply().await.0, client.reply().await.0, &back[..]),
            (150, 226, &b"content"[..]),
            "{version:?}"
        );
        // Who comes again with sessions from before is served as well.
        let mut again = world.client().await;
        again.connector = client.connector.clone();
        again.secure().await;
        again.sign_in().await;
        assert_eq!(again.code("PBSZ 0").await, 200);
        assert_eq!(again.code("PROT P").await, 200);
        for _ in 0..3 {
            assert_eq!(
                again.download("RETR f").await,
                (226, b"content".to_vec()),
                "{version:?}"
            );
        }
    }
}

/// It reads each connection to its end, where an upload has the tickets for the next ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_uses_each_ticket_once_uploads_hundreds_of_files_where_sessions_have_to_be_resumed() {
    let world = explicit(|service| service.ftp.data_peer = DataPeer::Resumed);
    let mut client = world.secure_alice().await;
    for number in 0..200 {
        let mut stream = client.begin("STOR f").await;
        stream.write_all(b"content").await.unwrap();
        stream.shutdown().await.unwrap();
        let _ = stream.read_to_end(&mut Vec::new()).await;
        assert_eq!(client.reply().await.0, 226, "upload {number}");
    }
}

/// What it has not read when it closes would have its kernel throw away what is still on its way.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_only_sends_is_sent_nothing_before_its_end() {
    for version in [TlsVersion::V12, TlsVersion::V13] {
        let world = explicit(|service| service.tls.max_version = version);
        world.tls_by_view();
        let mut client = world.secure_alice().await;
        let stream = client.passive().await;
        assert_eq!(client.code("STOR f").await, 150);
        let host = rustls::pki_types::ServerName::try_from("localhost").unwrap();
        let mut stream = world.connector().connect(host, stream).await.unwrap();
        stream.write_all(b"content").await.unwrap();
        stream.flush().await.unwrap();
        world
            .until("all that came is written", |world| world.staged_bytes() == [7])
            .await;
        let early = stream.get_ref().0.try_read(&mut [0; 8]).unwrap_err();
        assert_eq!(early.kind(), std::io::ErrorKind::WouldBlock, "{version:?}");
        stream.shutdown().await.unwrap();
        assert_eq!(client.reply().await.0, 226, "{version:?}");
        assert_eq!(world.get("f").unwrap(), b"content");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_ends_no_data_connection_has_so_many_of_them_and_no_more() {
    let world = explicit(|_| {});
    // Each is kept for so long, and on a busy machine the first may have ended before the last has begun.
    for _ in 0..20 {
        let mut client = world.secure_alice().await;
        let begun = Instant::now();
        let mut kept = Vec::new();
        loop {
            let mut stream = client.begin("LIST").await;
            stream.read_to_end(&mut Vec::new()).await.unwrap();
            kept.push(stream);
            if kept.len() > LINGERING_MAX {
                break;
            }
            assert_eq!(client.reply().await.0, 226);
        }
        let early = tokio::time::timeout(Duration::from_millis(300), client.reply()).await;
        if begun.elapsed() >= DATA_CLOSE_MAX {
            continue;
        }
        assert!(early.is_err(), "{early:?}");
        drop(kept);
        assert_eq!(client.reply().await.0, 226);
        return;
    }
    panic!("each time it took longer than {DATA_CLOSE_MAX:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abor_ends_a_private_transfer_and_the_next_one_works() {
    let world = explicit(|_| {});
    world.put("f", &content(30_000_000));
    let mut client = world.secure_alice().await;
    let stream = client.begin("RETR f").await;
    assert_eq!(client.code("ABOR").await, 426);
    assert_eq!(client.reply().await.0, 226);
    drop(stream);
    let (code, back) = client.download("RETR f").await;
    assert_eq!((code, back.len()), (226, 30_000_000));
}
