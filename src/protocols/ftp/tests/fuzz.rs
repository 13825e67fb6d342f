//! The fuzz target for FTP commands.

use argosy_model::catalog::ServiceKind;
use argosy_model::units::ByteSize;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::fixture::Fixture;
use crate::wire::{Line, LineFramer};

/// The input is the lines after the login. Each gets one final reply.
#[test]
fn fuzz_ftp_commands() {
    let runtime = argosy_fuzz::runtime();
    // Active mode would connect to other programs on this machine.
    let fixture = runtime.block_on(async { Fixture::new(ServiceKind::Ftp, |service| service.ftp.active = false) });
    fixture.update_account(|account| account.restrictions.max_upload_size = Some(ByteSize(1 << 20)));
    argosy_fuzz::run("ftp_commands", |input| {
        argosy_fuzz::empty_folder(fixture.folder.path());
        std::fs::create_dir_all(fixture.disk_path("d")).unwrap();
        fixture.write_file("a", b"first\nsecond\r\n");
        fixture.write_file("d/b", &[7; 5000]);
        runtime.block_on(send(&fixture, input));
    });
}

async fn send(fixture: &Fixture, input: &[u8]) {
    let mut client = fixture.alice().await;
    let mut data = None;
    for line in input.split_inclusive(|byte| *byte == b'\n') {
        let mut framer = LineFramer::default();
        framer.push(line);
        match framer.next_line() {
            Ok(Some(Line::Valid(line))) if line.trim_ascii().is_empty() => continue,
            Ok(Some(_)) => client.stream().write_all(line).await.unwrap(),
            _ => break,
        }
        let (mut code, text) = client.reply().await;
        if code == 227 || code == 229 {
            let mut numbers = text.rsplit(|ch: char| !ch.is_ascii_digit()).flat_map(str::parse::<u16>);
            let port = numbers.next().unwrap() + if code == 227 { numbers.next().unwrap() * 256 } else { 0 };
            data = TcpStream::connect((client.host, port)).await.ok();
        } else if code == 150 {
            // The server ignores this content unless the transfer is an upload.
            if let Some(mut data) = data.take() {
                let _ = data.write_all(b"one\r\ntwo\r").await;
                let _ = data.shutdown().await;
                let _ = data.read_to_end(&mut Vec::new()).await;
            }
            code = client.reply().await.0;
        }
        assert!((200..600).contains(&code), "{code} after {}", line.escape_ascii());
        // After REIN, wrong passwords would be delayed and then banned.
        if matches!(code, 220 | 221 | 421) {
            break;
        }
    }
}
