use std::sync::atomic::Ordering;
use std::time::Duration;

use argosy_model::catalog::ServiceKind;
use argosy_model::units::TimeSpan;
use argosy_session::CloseReason;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::client::Client;
use super::fixture::{Fixture, content};

/// A file size that spans several chunks and is not a multiple of the chunk size.
const LARGE_FILE_BYTES: u32 = 3_000_003;

/// Leaves a partial upload with the content `0123456789`.
async fn interrupt_upload(fixture: &Fixture, client: &mut Client, name: &str) {
    let mut stream = client.start_transfer(&format!("STOR {name}")).await;
    stream.write_all(b"0123456789").await.unwrap();
    fixture
        .wait_until("all received data is written", |fixture| fixture.staged_sizes() == [10])
        .await;
    assert_eq!(client.command("ABOR").await.0, 426);
    assert_eq!(client.reply().await.0, 226);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upload_and_download_round_trip() {
    for kind in [ServiceKind::Ftp, ServiceKind::Ftps] {
        let fixture = Fixture::new(kind, |_| {});
        let mut client = match kind {
            ServiceKind::Ftp => fixture.alice().await,
            _ => fixture.secure_alice().await,
        };
        for (name, bytes) in [("empty", 0), ("one", 1), ("piece", 262_144), ("long", LARGE_FILE_BYTES)] {
            let content = content(bytes);
            assert_eq!(client.upload(&format!("STOR {name}"), &content).await, 226, "{name}");
            assert!(fixture.read_file(name).unwrap() == content, "{name}");
            let (code, received) = client.download(&format!("RETR {name}")).await;
            assert_eq!(code, 226, "{name}");
            assert!(received == content, "{name}");
        }
        assert_eq!(fixture.staged_count(), 0);
        assert_eq!(client.code("QUIT").await, 221);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transfer_starts_at_rest_offset() {
    let fixture = Fixture::plain();
    let content = content(LARGE_FILE_BYTES);
    fixture.write_file("f", &content);
    let mut client = fixture.alice().await;
    assert_eq!(client.code("REST 1000000").await, 350);
    let (code, received) = client.download("RETR f").await;
    assert_eq!(code, 226);
    assert!(received == content[1_000_000..]);
    assert_eq!(client.code(&format!("REST {LARGE_FILE_BYTES}")).await, 350);
    assert_eq!(client.download("RETR f").await, (226, Vec::new()));
    assert_eq!(client.code(&format!("REST {}", LARGE_FILE_BYTES + 1)).await, 350);
    assert_eq!(client.download("RETR f").await.0, 554);
    fixture.write_file("g", &content[..1_000_000]);
    assert_eq!(client.code("REST 1000000").await, 350);
    assert_eq!(client.upload("STOR g", &content[1_000_000..]).await, 226);
    assert!(fixture.read_file("g").unwrap() == content);
    fixture.write_file("h", b"abc");
    assert_eq!(client.code("REST 4").await, 350);
    assert_eq!(client.upload("STOR h", b"x").await, 554);
    assert_eq!(client.code("REST 4").await, 350);
    assert_eq!(client.upload("STOR missing", b"x").await, 550);
    assert_eq!(client.upload("APPE h", b"def").await, 226);
    assert_eq!(fixture.read_file("h").unwrap(), b"abcdef");
    assert_eq!(client.upload("APPE new", b"n").await, 226);
    assert_eq!(
        (fixture.read_file("new").unwrap(), fixture.staged_count()),
        (b"n".to_vec(), 0)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_upload_can_be_resumed() {
    let fixture = Fixture::plain();
    let content = content(LARGE_FILE_BYTES);
    let mut client = fixture.alice().await;
    let mut stream = client.start_transfer("STOR f").await;
    stream.write_all(&content[..2_000_000]).await.unwrap();
    stream.flush().await.unwrap();
    assert_eq!(client.command("ABOR").await.0, 426);
    assert_eq!(client.reply().await.0, 226);
    drop(stream);
    assert_eq!(fixture.read_file("f"), None);
    let (code, text) = client.command("SIZE f").await;
    assert_eq!(code, 213, "{text}");
    let partial_size: usize = text[4..].parse().unwrap();
    assert!(partial_size > 0 && partial_size <= 2_000_000, "{partial_size}");
    assert_eq!(client.code(&format!("REST {partial_size}")).await, 350);
    assert_eq!(client.upload("STOR f", &content[partial_size..]).await, 226);
    assert!(fixture.read_file("f").unwrap() == content);
    assert_eq!(fixture.staged_count(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upload_that_was_interrupted_after_its_last_byte_does_not_look_complete() {
    let fixture = Fixture::plain();
    for name in ["append", "restart", "published", "deleted"] {
        let mut first = fixture.alice().await;
        interrupt_upload(&fixture, &mut first, name).await;
        assert_eq!(first.command(&format!("SIZE {name}")).await.1, "213 0");

        let mut second = fixture.alice().await;
        let append = format!("APPE {name}");
        assert_eq!(second.upload(&append, b"9").await, 550);
        if name != "append" {
            assert_eq!(second.upload(&format!("STOR {name}"), b"0123456789").await, 226);
        }
        match name {
            "append" => assert_eq!(first.upload(&append, b"0123456789").await, 226),
            "published" => assert_eq!(first.upload(&append, b"other").await, 550),
            "deleted" => {
                assert_eq!(first.code("DELE deleted").await, 250);
                assert_eq!(first.upload(&append, b"0123456789").await, 226);
            }
            _ => {}
        }
        assert_eq!(fixture.read_file(name).unwrap(), b"0123456789");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resuming_with_other_data_is_refused() {
    const START: usize = 100_000 - 64 * 1024;
    let content = vec![b'x'; 120_000];
    let mut changed = content.clone();
    changed[START + 7] = b'y';

    for (prepare, store) in [("SIZE f", "APPE f"), (&format!("REST {START}"), "STOR f")] {
        for (local, code) in [(&content[..], 226), (&changed[..], 550), (&content[..99_999], 550)] {
            let fixture = Fixture::plain();
            let mut client = fixture.alice().await;
            let mut stream = client.start_transfer("STOR f").await;
            stream.write_all(&content[..100_000]).await.unwrap();
            let is_written = |fixture: &Fixture| fixture.staged_sizes() == [100_000];
            fixture.wait_until("all received data is written", is_written).await;
            assert_eq!((client.command("ABOR").await.0, client.reply().await.0), (426, 226));

            client.command(prepare).await;
            assert_eq!(client.upload(store, &local[START..]).await, code, "{store}");
            assert!(
                fixture.read_file("f") == (code == 226).then(|| content.clone()),
                "{store}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn command_after_abor_finds_upload_interrupted() {
    let fixture = Fixture::plain();
    let mut client = fixture.alice().await;
    for round in 1..=20 {
        let mut stream = client.start_transfer("APPE f").await;
        stream.write_all(&vec![b'x'; 100_000 + 65_536]).await.unwrap();
        let is_written = |fixture: &Fixture| fixture.staged_sizes() == [round * 100_000 + 65_536];
        fixture.wait_until("all received data is written", is_written).await;
        client.send("ABOR\r\nSTAT /\r\nSIZE f").await;
        assert_eq!((client.reply().await.0, client.reply().await.0), (426, 226));
        assert_eq!(client.reply().await.1, "213-Listing:\n213 End of listing.");
        assert_eq!(client.reply().await.1, format!("213 {}", round * 100_000));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resuming_truncates_partial_upload_but_not_published_file() {
    let fixture = Fixture::plain();
    let mut client = fixture.alice().await;
    interrupt_upload(&fixture, &mut client, "f").await;
    assert_eq!(client.code("REST 4").await, 350);
    assert_eq!(client.upload("STOR f", b"new").await, 226);
    assert_eq!(fixture.read_file("f").unwrap(), b"0123new");
    fixture.write_file("g", b"0123456789");
    assert_eq!(client.code("REST 4").await, 350);
    assert_eq!(client.upload("STOR g", b"new").await, 226);
    assert_eq!(fixture.read_file("g").unwrap(), b"0123new789");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ncftp_cannot_continue_partial_upload() {
    let fixture = Fixture::plain();
    let mut client = fixture.alice().await;
    assert_eq!(client.code("CLNT NcFTPPut 3.2.6").await, 200);
    interrupt_upload(&fixture, &mut client, "f").await;
    assert_eq!(client.code("SIZE f").await, 550);
    assert_eq!(client.code("MLST f").await, 550);
    assert_eq!(client.upload("APPE f", b"new").await, 550);
    assert_eq!(client.code("REST 9").await, 350);
    assert_eq!(client.upload("STOR f", b"new").await, 550);
    assert_eq!(client.upload("STOR f", b"new").await, 226);
    assert_eq!(client.upload("APPE f", b"er").await, 226);
    assert_eq!(fixture.read_file("f").unwrap(), b"newer");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ascii_mode_converts_only_line_endings() {
    let fixture = Fixture::plain();
    let mut client = fixture.alice().await;
    assert_eq!(client.code("TYPE A").await, 200);
    assert_eq!(client.upload("STOR f", b"a\r\nb\rc\nd\r\n\r").await, 226);
    assert_eq!(fixture.read_file("f").unwrap(), b"a\nb\rc\nd\n\r");
    fixture.write_file("g", b"a\nb\r\nc");
    assert_eq!(client.download("RETR g").await, (226, b"a\r\nb\r\nc".to_vec()));
    let long: Vec<u8> = b"line of a text\r\n".repeat(100_000);
    assert_eq!(client.upload("STOR h", &long).await, 226);
    assert!(fixture.read_file("h").unwrap() == b"line of a text\n".repeat(100_000));
    assert!(client.download("RETR h").await == (226, long));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn control_connection_responds_during_transfer() {
    let fixture = Fixture::plain();
    let content = content(30_000_000);
    fixture.write_file("f", &content);
    let mut client = fixture.alice().await;
    let mut stream = client.start_transfer("RETR f").await;
    assert_eq!(client.command("NOOP").await.0, 200);
    let (code, text) = client.command("STAT").await;
    assert!(code == 211 && text.contains("Transfer in progress"), "{text}");
    // Other commands, and those queued behind them, are processed in order after the transfer.
    client.send("PWD").await;
    client.send("NOOP").await;
    client.send("QUIT").await;
    let mut received = Vec::new();
    stream.read_to_end(&mut received).await.unwrap();
    assert!(received == content);
    let mut codes = Vec::new();
    for _ in 0..5 {
        codes.push(client.reply().await.0);
    }
    assert_eq!(codes, [226, 257, 200, 221, 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn publishing_allows_noop_and_stat_but_not_abort() {
    let fixture = Fixture::plain();
    let mut client = fixture.alice().await;
    let mut stream = client.start_transfer("STOR f").await;
    fixture.block_sync.store(true, Ordering::SeqCst);
    stream.write_all(b"content").await.unwrap();
    drop(stream);
    while !client.command("STAT").await.1.contains("Finalizing upload") {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(client.code("NOOP").await, 200);
    client.send("ABOR").await;
    client.send("PWD").await;
    assert_eq!(
        fixture.read_file("f"),
        None,
        "the file was published before it was synced"
    );
    fixture.block_sync.store(false, Ordering::SeqCst);
    let (code, text) = client.reply().await;
    assert!(code == 226 && text.contains("stored"), "{text}");
    assert_eq!((client.reply().await.0, client.reply().await.0), (226, 257));
    assert_eq!(fixture.read_file("f").unwrap(), b"content");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abor_with_telnet_prefix_cancels_download() {
    let fixture = Fixture::plain();
    fixture.write_file("f", &content(30_000_000));
    let mut client = fixture.alice().await;
    let stream = client.start_transfer("RETR f").await;
    client.stream().write_all(b"\xff\xf4\xff\xf2ABOR\r\n").await.unwrap();
    assert_eq!(client.reply().await.0, 426);
    assert_eq!(client.reply().await.0, 226);
    drop(stream);
    assert_eq!(client.code("ABOR").await, 226);
    let (code, received) = client.download("RETR f").await;
    assert_eq!((code, received.len()), (226, 30_000_000));
}

/// Like ftplib and the BSD client, sends the last byte of the line as urgent data with nothing after it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handles_abor_sent_as_urgent_data() {
    let fixture = Fixture::plain();
    fixture.write_file("f", &content(30_000_000));
    let stream = fixture.connect().await;
    let socket = std::os::fd::AsFd::as_fd(&stream).try_clone_to_owned().unwrap();
    let mut client = super::client::Client::new(stream, fixture.connector());
    assert_eq!(client.reply().await.0, 220);
    client.log_in().await;
    let _stream = client.start_transfer("RETR f").await;
    rustix::net::send(&socket, b"ABOR\r\n", rustix::net::SendFlags::OOB).unwrap();
    assert_eq!((client.reply().await.0, client.reply().await.0), (426, 226));
}

/// Single-threaded, so that the server sees ABOR and the data EOF simultaneously.
#[tokio::test]
async fn abor_coinciding_with_eof_prevents_publish() {
    let fixture = Fixture::plain();
    fixture.write_file("f", b"before");
    let mut client = fixture.alice().await;
    let mut stream = client.start_transfer("STOR f").await;
    stream.write_all(b"half").await.unwrap();
    fixture
        .wait_until("all received data is written", |fixture| fixture.staged_sizes() == [4])
        .await;
    client.send("ABOR").await;
    drop(stream);
    assert_eq!((client.reply().await.0, client.reply().await.0), (426, 226));
    assert_eq!(fixture.read_file("f").unwrap(), b"before");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn download_fails_if_file_is_truncated() {
    for kind in [ServiceKind::Ftp, ServiceKind::Ftps] {
        let fixture = Fixture::new(kind, |_| {});
        fixture.write_file("f", &content(30_000_000));
        let mut client = match kind {
            ServiceKind::Ftp => fixture.alice().await,
            _ => fixture.secure_alice().await,
        };
        let mut stream = client.start_transfer("RETR f").await;
        let file = std::fs::File::options()
            .write(true)
            .open(fixture.disk_path("f"))
            .unwrap();
        file.set_len(1_000_000).unwrap();
        let mut received = Vec::new();
        let ended = stream.read_to_end(&mut received).await;
        assert!(
            received.len() < 30_000_000,
            "the download finished before the file was truncated"
        );
        assert_eq!(
            ended.is_ok(),
            kind == ServiceKind::Ftp,
            "only a TLS client should see the truncation as a read error"
        );
        let (code, text) = client.reply().await;
        assert!(code == 451 && text.contains("truncated"), "{text}");
        assert_eq!(client.download("RETR f").await.0, 226);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn active_mode_connects_to_client() {
    let fixture = Fixture::plain();
    fixture.write_file("f", b"content");
    let mut client = fixture.alice().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    assert_eq!(
        client
            .code(&format!("PORT 127,0,0,1,{},{}", port >> 8, port & 255))
            .await,
        200
    );
    client.send("RETR f").await;
    let (mut stream, _) = listener.accept().await.unwrap();
    let mut received = Vec::new();
    stream.read_to_end(&mut received).await.unwrap();
    assert_eq!(
        (client.reply().await.0, client.reply().await.0, &received[..]),
        (150, 226, &b"content"[..])
    );
    assert_eq!(client.code(&format!("EPRT |1|127.0.0.1|{port}|")).await, 200);
    client.send("STOR g").await;
    let (mut stream, _) = listener.accept().await.unwrap();
    stream.write_all(b"up").await.unwrap();
    drop(stream);
    assert_eq!((client.reply().await.0, client.reply().await.0), (150, 226));
    assert_eq!(fixture.read_file("g").unwrap(), b"up");
    drop(listener);
    assert_eq!(client.code(&format!("EPRT |1|127.0.0.1|{port}|")).await, 200);
    assert_eq!(client.code("RETR f").await, 425);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stou_generates_unique_name() {
    let fixture = Fixture::plain();
    let mut client = fixture.alice().await;
    std::fs::create_dir(fixture.disk_path("d")).unwrap();
    for (line, expected) in [
        ("STOU", "upload."),
        ("STOU d/a", "d/a"),
        ("STOU d/a", "d/a."),
        ("STOU d", "d."),
    ] {
        let mut stream = client.connect_passive().await;
        let (code, text) = client.command(line).await;
        assert_eq!(code, 150, "{text}");
        let name = text.strip_prefix("150 FILE: ").unwrap().to_owned();
        assert_eq!(&name[..name.find('.').map_or(name.len(), |dot| dot + 1)], expected);
        stream.write_all(b"x").await.unwrap();
        drop(stream);
        let (code, text) = client.reply().await;
        assert!(code == 226 && text.contains(&name), "{text}");
        assert_eq!(fixture.read_file(&name).unwrap(), b"x");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stou_reports_usable_non_utf8_name() {
    let fixture = Fixture::plain();
    let mut client = fixture.alice().await;
    let stream = client.connect_passive().await;
    client.stream().write_all(b"STOU caf\xe9\r\n").await.unwrap();
    let mut reply = Vec::new();
    while !reply.ends_with(b"\r\n") {
        reply.push(client.stream().read_u8().await.unwrap());
    }
    let name = reply.strip_prefix(b"150 FILE: ").unwrap();
    drop(stream);
    assert_eq!(client.reply().await.0, 226);
    let command = [b"DELE ", name].concat();
    client.stream().write_all(&command).await.unwrap();
    assert_eq!(client.reply().await.0, 250);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn closing_session_aborts_upload_without_publishing() {
    let fixture = Fixture::plain();
    let mut client = fixture.alice().await;
    let mut stream = client.start_transfer("STOR f").await;
    stream.write_all(&content(LARGE_FILE_BYTES)).await.unwrap();
    fixture.registry.list()[0].close(CloseReason::Revoked("the account was disabled".to_owned()));
    assert_eq!(client.reply().await.0, 426);
    let (code, text) = client.reply().await;
    assert!(code == 421 && !text.contains("disabled"), "{text}");
    assert_eq!(client.reply().await.0, 0);
    drop(stream);
    fixture
        .wait_until("the session ends", |fixture| fixture.registry.count() == 0)
        .await;
    assert_eq!(fixture.read_file("f"), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drain_finishes_transfer_and_closes_idle_sessions() {
    let mut fixture = Fixture::plain();
    let content = content(20_000_000);
    fixture.write_file("f", &content);
    let mut idle = fixture.alice().await;
    let mut busy = fixture.alice().await;
    let mut stream = busy.start_transfer("RETR f").await;
    let remaining = fixture.listener.take().unwrap().stop().await;
    remaining.drain(Duration::from_secs(60));
    let (code, text) = idle.reply().await;
    assert!(code == 421 && text.contains("shutting down"), "{text}");
    let mut received = Vec::new();
    stream.read_to_end(&mut received).await.unwrap();
    assert!(received == content);
    assert_eq!((busy.reply().await.0, busy.reply().await.0), (226, 421));
    remaining.closed().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn session_survives_stalled_transfer() {
    let fixture = Fixture::new(ServiceKind::Ftp, |service| {
        service.ftp.data_idle_timeout = TimeSpan::secs(2)
    });
    fixture.write_file("f", &content(30_000_000));
    let mut client = fixture.alice().await;
    let stream = client.start_transfer("RETR f").await;
    let (code, text) = client.reply().await;
    assert!(code == 426 && text.contains("2 seconds"), "{text}");
    drop(stream);
    assert_eq!(client.code("NOOP").await, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn upload_is_not_published_if_control_closes_just_after_data() {
    let fixture = Fixture::plain();
    // An attempt does not count if this thread is held up between the two steps.
    for _ in 0..100 {
        fixture.write_file("f", b"complete");
        let mut client = fixture.alice().await;
        let mut stream = client.start_transfer("STOR f").await;
        stream.write_all(b"fragment").await.unwrap();
        let start = std::time::Instant::now();
        drop(stream);
        std::thread::sleep(Duration::from_millis(5));
        drop(client);
        let counts = start.elapsed() < Duration::from_millis(15);
        fixture
            .wait_until("the session ends", |fixture| fixture.registry.count() == 0)
            .await;
        if counts {
            return assert_eq!(fixture.read_file("f").unwrap(), b"complete");
        }
    }
    panic!("the machine is too busy");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_that_is_shorter_than_the_interrupted_upload_is_not_published() {
    let fixture = Fixture::plain();
    fixture.write_file("f", b"old");
    let mut client = fixture.alice().await;
    client.command("ALLO 100").await;
    assert_eq!(client.upload("STOR f", b"interrupted").await, 426);
    drop(client);
    // The event follows the release of the upload, which can outlast the session.
    let is_released = |fixture: &Fixture| {
        let operations = fixture.journal.counters().counts().operations;
        operations.keys().any(|(event, _)| *event == "upload-aborted")
    };
    fixture.wait_until("the upload is released", is_released).await;
    let mut client = fixture.alice().await;
    let _data = client.connect_passive().await;
    assert_eq!((client.code("REST 3").await, client.code("STOR f").await), (350, 550));
    assert_eq!(client.upload("STOR f", b"part").await, 550);
    assert_eq!(fixture.read_file("f").unwrap(), b"old");
    assert_eq!(client.upload("STOR f", b"new").await, 226);
}
