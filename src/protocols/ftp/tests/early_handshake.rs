//! Tests of a data connection handshake that precedes the transfer command. Some clients, such as curl, wait for it.

use std::time::Duration;

use argosy_model::catalog::{DataPeer, ServiceKind, TlsVersion};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::client::{AsyncStream, Client};
use super::fixture::Fixture;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Opens a passive data connection and completes its TLS handshake before any transfer command.
async fn connect_early(client: &mut Client) -> Box<dyn AsyncStream> {
    let stream = client.connect_passive().await;
    let secured = timeout(TIMEOUT, client.wrap_data_stream(stream)).await;
    secured.expect("the server deferred the handshake until the transfer command")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handshake_completes_before_transfer_command() {
    for (peer, version) in [
        (DataPeer::SameAddress, TlsVersion::V12),
        (DataPeer::SameAddress, TlsVersion::V13),
        (DataPeer::Resumed, TlsVersion::V12),
        (DataPeer::Resumed, TlsVersion::V13),
    ] {
        let fixture = Fixture::new(ServiceKind::Ftps, |service| {
            service.ftp.data_peer = peer;
            service.tls.max_version = version;
        });
        fixture.reload_tls();
        let mut client = fixture.secure_alice().await;
        let mut stream = connect_early(&mut client).await;
        // The client also sends data before the command.
        stream.write_all(b"content").await.unwrap();
        stream.flush().await.unwrap();
        assert_eq!(client.code("TYPE I").await, 200);
        assert_eq!(client.code("STOR f").await, 150);
        stream.shutdown().await.unwrap();
        // Read the session tickets for the next connection.
        let _ = stream.read_to_end(&mut Vec::new()).await;
        assert_eq!(client.reply().await.0, 226, "{peer:?} {version:?}");
        assert_eq!(fixture.read_file("f").unwrap(), b"content");
        let mut stream = connect_early(&mut client).await;
        assert_eq!((client.code("SIZE f").await, client.code("RETR f").await), (213, 150));
        let mut received = Vec::new();
        stream.read_to_end(&mut received).await.unwrap();
        assert_eq!(
            (client.reply().await.0, &received[..]),
            (226, &b"content"[..]),
            "{peer:?} {version:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelling_passive_port_closes_early_connection() {
    let fixture = Fixture::new(ServiceKind::Ftps, |service| service.ftp.require_tls_data = false);
    fixture.write_file("f", b"content");
    let mut client = fixture.secure_alice().await;
    for (line, code) in [
        ("EPSV", 229),
        ("PORT 127,0,0,1,200,1", 200),
        ("ABOR", 226),
        ("REIN", 220),
        ("PROT C", 200),
    ] {
        let mut stale = connect_early(&mut client).await;
        assert_eq!(client.code(line).await, code);
        let mut received = Vec::new();
        let ended = timeout(TIMEOUT, stale.read_to_end(&mut received)).await;
        assert!(ended.is_ok() && received.is_empty(), "{line}");
        if line == "REIN" {
            client.log_in().await;
        }
        client.private = line != "PROT C";
        assert_eq!(client.download("RETR f").await, (226, b"content".to_vec()), "{line}");
    }
    // Switching from PROT C to PROT P keeps the port, because no handshake has started on it.
    let stream = client.connect_passive().await;
    assert_eq!(client.code("PROT P").await, 200);
    client.private = true;
    assert_eq!(client.code("RETR f").await, 150);
    let mut received = Vec::new();
    let mut stream = client.wrap_data_stream(stream).await;
    stream.read_to_end(&mut received).await.unwrap();
    assert_eq!((client.reply().await.0, &received[..]), (226, &b"content"[..]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn early_handshake_failure_is_reported_to_transfer() {
    let fixture = Fixture::new(ServiceKind::Ftps, |_| {});
    fixture.write_file("f", b"content");
    let mut client = fixture.secure_alice().await;
    for line in ["RETR f", "STOR g"] {
        let mut stream = client.connect_passive().await;
        stream
            .write_all(b"this is no handshake, this is text in clear")
            .await
            .unwrap();
        let ended = timeout(TIMEOUT, stream.read_to_end(&mut Vec::new())).await;
        assert!(ended.is_ok(), "the connection stayed open after a failed handshake");
        assert_eq!(client.code(line).await, 150);
        let (code, text) = client.reply().await;
        assert!(code == 425 && text.contains("TLS"), "{text}");
    }
    assert_eq!(client.download("RETR f").await, (226, b"content".to_vec()));
    assert_eq!(fixture.read_file("g"), None);
}
