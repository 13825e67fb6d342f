use std::sync::atomic::Ordering;
use std::time::Duration;

use argosy_model::catalog::testing::object;
use argosy_model::catalog::{ServiceKind, Settings};
use argosy_model::units::{ByteSize, TimeSpan};
use argosy_protocol_core::limits::MAX_LOGIN_ATTEMPTS;
use argosy_session::CloseReason;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::time::{sleep, timeout};

use super::fixture::{Fixture, content};
use crate::limits::{
    MAX_LINE_DISCARD_BYTES, MAX_QUEUED_LINES, MAX_STAT_LISTING_BYTES, PORT_IDLE_TIMEOUT, REPLY_TIMEOUT,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn session_survives_invalid_lines() {
    let fixture = Fixture::plain();
    let mut client = fixture.alice().await;
    let megabyte = "x".repeat(1024 * 1024);
    for (line, code) in [
        ("XYZZY", 500),
        (&*megabyte, 500),
        ("CWD a\0b", 501),
        ("\u{ff}\u{fe}", 500),
        ("", 500),
        ("REST x", 501),
        ("OPTS x y", 501),
        ("MODE Z", 504),
        ("PORT 1", 501),
        ("NOOP", 200),
    ] {
        assert_eq!(client.code(line).await, code, "{}", line.get(..20).unwrap_or(line));
    }
    client.stream().write_all(&[255, 251, 3]).await.unwrap();
    assert_eq!(client.code("NOOP").await, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disconnects_after_too_many_invalid_lines() {
    let fixture = Fixture::plain();
    for (line, code) in [("XYZZY", 500), ("NO\0OP", 501)] {
        let mut client = fixture.client().await;
        let mut last = code;
        for _ in 0..200 {
            last = client.code(line).await;
            if last != code {
                break;
            }
        }
        // The line that exceeded the limit got its own reply before the 421.
        assert_eq!(last, 421, "{line:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_logins_are_indistinguishable_and_limited() {
    let fixture = Fixture::plain();
    fixture.update_view(|view| {
        let settings = Settings {
            login_delay: TimeSpan::millis(0),
            ..Settings::default()
        };
        let settings = object("cluster", settings);
        view.settings.insert(settings.name.clone(), settings);
    });
    let mut client = fixture.client().await;
    let mut texts = Vec::new();
    let logins = [("alice", "wrong"), ("bob", "secret"), ("../alice", "secret")];
    for (user, password) in logins.into_iter().cycle().take(MAX_LOGIN_ATTEMPTS as usize) {
        assert_eq!(client.code(&format!("USER {user}")).await, 331);
        texts.push(client.command(&format!("PASS {password}")).await);
    }
    assert_eq!(texts.pop().unwrap().0, 421, "the attempt limit was not enforced");
    assert_eq!(texts[0].0, 530);
    assert!(texts.iter().all(|text| *text == texts[0]), "{texts:?}");
    assert_eq!((client.reply().await.0, fixture.registry.count()), (0, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_bounce_address_without_connecting() {
    let fixture = Fixture::plain();
    fixture.write_file("f", b"content");
    let mut client = fixture.alice().await;
    let listener = TcpListener::bind("127.0.0.2:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    for (line, code) in [
        (format!("PORT 127,0,0,2,{},{}", port >> 8, port & 255), 501),
        (format!("EPRT |1|127.0.0.2|{port}|"), 501),
        ("PORT 127,0,0,1,0,22".to_owned(), 504),
        ("EPRT |1|127.0.0.1|22|".to_owned(), 504),
    ] {
        assert_eq!(client.code(&line).await, code, "{line}");
        assert_eq!(client.code("RETR f").await, 425, "{line}");
    }
    use futures_util::FutureExt;
    assert!(
        listener.accept().now_or_never().is_none(),
        "the server connected to a third party"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn session_client_wins_race_for_data_port() {
    let fixture = Fixture::plain();
    fixture.write_file("f", b"content");
    let mut client = fixture.alice().await;
    let port = client.epsv().await;
    let attacker = TcpSocket::new_v4().unwrap();
    attacker.bind("127.0.0.9:0".parse().unwrap()).unwrap();
    let attacker = attacker.connect(([127, 0, 0, 1], port).into()).await.unwrap();
    attacker.readable().await.unwrap();
    assert!(
        !matches!(attacker.try_read(&mut [0; 8]), Ok(1..)),
        "data was sent to another address"
    );
    let mut data = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    assert_eq!(client.code("RETR f").await, 150);
    let mut received = Vec::new();
    data.read_to_end(&mut received).await.unwrap();
    assert_eq!((client.reply().await.0, &received[..]), (226, &b"content"[..]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disconnect_during_upload_leaves_only_partial_upload() {
    for keep_partial in [true, false] {
        let fixture = Fixture::plain();
        fixture.update_storage(|storage| storage.keep_partial_uploads = keep_partial);
        let mut client = fixture.alice().await;
        let mut stream = client.start_transfer("STOR f").await;
        stream.write_all(&content(1_000_000)).await.unwrap();
        // Close the control connection first, as the kernel does for a killed process.
        drop(client);
        drop(stream);
        fixture
            .wait_until("the session ends", |fixture| fixture.registry.count() == 0)
            .await;
        fixture
            .wait_until("only the expected staged files remain", |fixture| {
                fixture.staged_count() == usize::from(keep_partial)
            })
            .await;
        assert_eq!(fixture.read_file("f"), None, "the incomplete upload was published");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upload_must_match_allo_size() {
    let fixture = Fixture::plain();
    let mut client = fixture.alice().await;
    for (announced, code) in [("ALLO 4", 426), ("ALLO 3", 226), ("ALLO 0 R 80", 226)] {
        assert_eq!(client.code(announced).await, 200);
        assert_eq!(client.upload("STOR f", b"abc").await, code);
        assert_eq!(fixture.read_file("f").is_some(), code == 226);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upload_to_full_disk_fails_cleanly() {
    let fixture = Fixture::plain();
    fixture.update_storage(|storage| storage.posix_mut().reserve = ByteSize(u64::MAX / 2));
    let mut client = fixture.alice().await;
    assert_eq!(client.upload("STOR f", b"abc").await, 452);
    assert_eq!((fixture.read_file("f"), fixture.staged_count()), (None, 0));
    assert_eq!(client.code("NOOP").await, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn login_and_idle_timeouts_send_421() {
    let short_grace = Fixture::with_short_login(ServiceKind::Ftp);
    let (code, text) = short_grace.client().await.reply().await;
    assert!(code == 421 && text.contains("Login timeout"), "{text}");
    let fixture = Fixture::new(ServiceKind::Ftp, |service| service.idle_timeout = TimeSpan::secs(2));
    let mut client = fixture.client().await;
    assert_eq!(client.code("USER alice").await, 331);
    assert_eq!(client.code("PASS secret").await, 230);
    let (code, text) = client.reply().await;
    assert!(code == 421 && text.contains("Idle timeout"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_flood_does_not_extend_login_deadline() {
    let fixture = Fixture::with_short_login(ServiceKind::Ftp);
    let (mut replies, mut commands) = fixture.connect().await.into_split();
    tokio::spawn(async move {
        let lines = b"NOOP\r\n".repeat(1_000);
        while commands.write_all(&lines).await.is_ok() {}
    });
    let ended = timeout(Duration::from_secs(60), replies.read_to_end(&mut Vec::new())).await;
    assert!(ended.is_ok(), "the connection outlived the login deadline");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn enforces_session_limit_and_frees_closed_slot() {
    let fixture = Fixture::new(ServiceKind::Ftp, |service| service.max_sessions = 1);
    let mut first = fixture.alice().await;
    let mut second = fixture.client().await;
    assert_eq!(second.code("USER alice").await, 331);
    let (code, text) = second.command("PASS secret").await;
    assert!(code == 421 && text.contains("Too many sessions"), "{text}");
    fixture.registry.list()[0].close(CloseReason::Administrator);
    let (code, text) = first.reply().await;
    assert!(code == 421 && text.contains("administrator"), "{text}");
    fixture
        .wait_until("the session ends", |fixture| fixture.registry.count() == 0)
        .await;
    let mut third = fixture.alice().await;
    assert_eq!(third.code("REIN").await, 220);
    assert_eq!((fixture.registry.count(), third.code("PWD").await), (0, 530));
    third.log_in().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abor_cancels_wait_for_data_connection() {
    let fixture = Fixture::plain();
    let mut client = fixture.alice().await;
    let _port = client.epsv().await;
    client.send("STOR f").await;
    assert_eq!(
        client.command("NOOP").await.0,
        200,
        "waiting for the data connection blocked NOOP"
    );
    assert_eq!(client.command("ABOR").await.0, 426);
    assert_eq!(client.reply().await.0, 226);
    assert_eq!((fixture.read_file("f"), fixture.staged_count()), (None, 0));
    assert_eq!(client.upload("STOR f", b"abc").await, 226);
}

/// Both cases wait for a timeout, so they run concurrently.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "full: waits 20 s for timeouts"]
async fn session_survives_data_connect_and_handshake_timeouts_full_tier() {
    let never_connects = async {
        let fixture = Fixture::plain();
        let mut client = fixture.alice().await;
        let _port = client.epsv().await;
        let (code, text) = client.command("STOR f").await;
        assert!(
            code == 425 && text.contains("timed out waiting for the client"),
            "{text}"
        );
        assert_eq!(client.upload("STOR f", b"abc").await, 226);
    };
    let never_handshakes = async {
        let fixture = Fixture::new(ServiceKind::Ftps, |_| {});
        fixture.write_file("f", b"content");
        let mut client = fixture.secure_alice().await;
        let _silent = client.connect_passive().await;
        assert_eq!(client.code("RETR f").await, 150);
        let (code, text) = client.reply().await;
        assert!(code == 425 && text.contains("handshake timed out"), "{text}");
        assert_eq!(client.download("RETR f").await, (226, b"content".to_vec()));
    };
    tokio::join!(never_connects, never_handshakes);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unterminated_line_closes_only_its_connection() {
    let fixture = Fixture::plain();
    let mut other = fixture.alice().await;
    let mut stream = fixture.connect().await;
    let chunk = vec![b'x'; 64 * 1024];
    let mut sent = 0;
    while sent <= 2 * MAX_LINE_DISCARD_BYTES && stream.write_all(&chunk).await.is_ok() {
        sent += chunk.len();
    }
    assert!(sent < 2 * MAX_LINE_DISCARD_BYTES, "the discard limit was not enforced");
    let mut received = Vec::new();
    let _ = stream.read_to_end(&mut received).await;
    assert!(!received.starts_with(b"500"), "{}", received.escape_ascii());
    assert_eq!(other.code("NOOP").await, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disconnect_during_download_frees_session_and_port() {
    let fixture = Fixture::new(ServiceKind::Ftp, |service| service.ftp.passive_ports = (27_980, 27_980));
    fixture.write_file("f", &content(30_000_000));
    for control_first in [true, false] {
        let mut client = fixture.alice().await;
        let stream = client.start_transfer("RETR f").await;
        if control_first {
            drop(client)
        } else {
            drop(stream);
            assert_eq!(client.reply().await.0, 426);
            continue;
        }
        fixture
            .wait_until("the session ends", |fixture| fixture.registry.count() == 0)
            .await;
        drop(stream);
    }
    fixture
        .wait_until("the session ends", |fixture| fixture.registry.count() == 0)
        .await;
    // The only passive port is available again.
    let mut client = fixture.alice().await;
    assert_eq!(client.download("RETR f").await.1.len(), 30_000_000);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disk_full_during_upload_returns_552_and_publishes_nothing() {
    for keep_partial in [true, false] {
        let fixture = Fixture::plain();
        fixture.update_storage(|storage| storage.keep_partial_uploads = keep_partial);
        fixture.write_file("f", b"before");
        let mut client = fixture.alice().await;
        for line in ["STOR f", "APPE g", "STOU f"] {
            fixture.write_file("g", b"begun");
            let mut stream = client.start_transfer(line).await;
            stream.write_all(&content(1_000_000)).await.unwrap();
            stream.flush().await.unwrap();
            fixture.disk_full.store(true, Ordering::SeqCst);
            let _ = stream.write_all(&content(3_000_000)).await;
            drop(stream);
            let (code, text) = client.reply().await;
            assert_eq!(code, 552, "{line}: {text}");
            fixture.disk_full.store(false, Ordering::SeqCst);
            assert_eq!(fixture.read_file("f").unwrap(), b"before", "{line}");
        }
        // Staged files may remain only if the storage keeps partial uploads.
        fixture
            .wait_until("the staged files are removed", |fixture| {
                keep_partial || fixture.staged_count() == 0
            })
            .await;
        assert_eq!(client.upload("STOR f", b"after").await, 226);
        assert_eq!(fixture.read_file("f").unwrap(), b"after");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_upload_fails_cleanly() {
    let fixture = Fixture::plain();
    fixture.update_account(|account| account.restrictions.max_upload_size = Some(ByteSize(1_000_000)));
    let mut client = fixture.alice().await;
    let mut stream = client.start_transfer("STOR f").await;
    let _ = stream.write_all(&content(3_000_000)).await;
    drop(stream);
    assert_eq!(client.reply().await.0, 552);
    fixture
        .wait_until("the staged file is removed", |fixture| fixture.staged_count() == 0)
        .await;
    assert_eq!(fixture.read_file("f"), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn enforces_per_account_and_per_address_limits() {
    let fixture = Fixture::new(ServiceKind::Ftp, |service| service.max_connections_per_address = 2);
    fixture.update_account(|account| account.max_sessions = Some(1));
    let _first = fixture.alice().await;
    let mut second = fixture.client().await;
    let mut third = fixture.connect().await;
    let mut reply = String::new();
    third.read_to_string(&mut reply).await.unwrap();
    assert_eq!(reply, "421 Too many connections; try again later.\r\n");
    assert_eq!(second.code("USER alice").await, 331);
    let (code, text) = second.command("PASS secret").await;
    assert!(code == 421 && text.contains("for this account"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn multiline_banner_cannot_inject_reply() {
    let fixture = Fixture::new(ServiceKind::Ftp, |service| {
        service.banner = "Welcome.\r\n230 Signed in.\nNo strangers.\n".to_owned();
    });
    let mut stream = fixture.connect().await;
    let expected = b"220-Welcome.\r\n 230 Signed in.\r\n220 No strangers.\r\n";
    let mut greeting = vec![0; expected.len()];
    stream.read_exact(&mut greeting).await.unwrap();
    assert_eq!(greeting.escape_ascii().to_string(), expected.escape_ascii().to_string());
}

/// Writes `line` repeatedly until the server stops reading. Returns the number of complete lines sent and the unsent
/// remainder of the current line.
async fn flood(stream: &mut (impl AsyncWriteExt + Unpin), line: &[u8], max_bytes: usize) -> (usize, Vec<u8>) {
    let mut sent = 0;
    let rest = |sent: usize| line[sent % line.len()..].to_vec();
    while let Ok(written) = timeout(Duration::from_secs(1), stream.write(&rest(sent))).await {
        sent += written.unwrap();
        assert!(sent < max_bytes, "the server never stopped reading");
    }
    (sent / line.len(), rest(sent))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_command_queue_applies_backpressure_without_loss() {
    let fixture = Fixture::plain();
    let file_content = content(30_000_000);
    fixture.write_file("f", &file_content);
    let mut client = fixture.alice().await;
    let mut data = client.start_transfer("RETR f").await;
    let line = format!("CWD {}\r\n", "x".repeat(4_000));
    let (lines, rest) = flood(client.stream(), line.as_bytes(), 100_000_000).await;
    assert!(lines > MAX_QUEUED_LINES, "{lines} lines are too few to fill the queue");
    let mut received = Vec::new();
    data.read_to_end(&mut received).await.unwrap();
    assert!(received == file_content);
    assert_eq!(client.reply().await.0, 226);
    for _ in 0..lines {
        assert_eq!(client.reply().await.0, 553);
    }
    client.stream().write_all(&rest).await.unwrap();
    assert_eq!((client.reply().await.0, client.code("NOOP").await), (553, 200));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn truncates_long_stat_listing() {
    let fixture = Fixture::plain();
    std::fs::create_dir(fixture.disk_path("d")).unwrap();
    for number in 0..2_000 {
        std::fs::write(fixture.disk_path("d").join(format!("file-{number:05}")), "").unwrap();
    }
    let mut client = fixture.alice().await;
    let (code, text) = client.command("STAT d").await;
    assert!(
        code == 213 && text.ends_with("213 Listing truncated; use LIST."),
        "{code}"
    );
    assert!(text.len() > MAX_STAT_LISTING_BYTES / 2 && text.len() < 2 * MAX_STAT_LISTING_BYTES);
    assert_eq!(client.download("LIST d").await.0, 226);
}

/// The two cases take about 30 seconds each, so they run concurrently.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "full: waits 35 s for timeouts"]
async fn enforces_reply_timeout_and_port_idle_timeout_full_tier() {
    let never_reads = async {
        let fixture = Fixture::plain();
        let mut client = fixture.alice().await;
        flood(client.stream(), &b"HELP\r\n".repeat(1_000), 100_000_000).await;
        assert_eq!(fixture.registry.count(), 1);
        sleep(REPLY_TIMEOUT).await;
        fixture
            .wait_until("the client is disconnected", |fixture| fixture.registry.count() == 0)
            .await;
    };
    let idle_port = async {
        // No other test uses this port.
        let fixture = Fixture::new(ServiceKind::Ftp, |service| service.ftp.passive_ports = (27_999, 27_999));
        let mut client = fixture.alice().await;
        let port = client.epsv().await;
        assert_eq!(client.code("QUIT").await, 221);
        sleep(PORT_IDLE_TIMEOUT).await;
        // Probe by binding, because connecting would keep the port open.
        let is_closed = |_: &Fixture| std::net::TcpListener::bind(("127.0.0.1", port)).is_ok();
        fixture.wait_until("the passive port is closed", is_closed).await;
    };
    tokio::join!(never_reads, idle_port);
}
