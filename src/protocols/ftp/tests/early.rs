//! TLS on a data connection before it is said what is to be transferred: curl, for one, waits for it.

use std::time::Duration;

use argosy_model::catalog::{DataPeer, ServiceKind, TlsVersion};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::client::{Bytes, Client};
use super::fixture::World;

const PATIENCE: Duration = Duration::from_secs(60);

/// A passive data connection inside TLS, for no transfer as yet.
async fn early(client: &mut Client) -> Box<dyn Bytes> {
    let stream = client.passive().await;
    let secured = timeout(PATIENCE, client.wrapped(stream)).await;
    secured.expect("TLS waits for the transfer")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_waits_for_tls_on_the_data_connection_before_it_asks_for_a_transfer_is_served() {
    for (peer, version) in [
        (DataPeer::SameAddress, TlsVersion::V12),
        (DataPeer::SameAddress, TlsVersion::V13),
        (DataPeer::Resumed, TlsVersion::V12),
        (DataPeer::Resumed, TlsVersion::V13),
    ] {
        let world = World::new(ServiceKind::Ftps, |service| {
            service.ftp.data_peer = peer;
            service.tls.max_version = version;
        });
        world.tls_by_view();
        let mut client = world.secure_alice().await;
        let mut stream = early(&mut client).await;
        // Nor does it wait with what it sends.
        stream.write_all(b"content").await.unwrap();
        stream.flush().await.unwrap();
        assert_eq!(client.code("TYPE I").await, 200);
        assert_eq!(client.code("STOR f").await, 150);
        stream.shutdown().await.unwrap();
        // The tickets for the next connection are there.
        let _ = stream.read_to_end(&mut Vec::new()).await;
        assert_eq!(client.reply().await.0, 226, "{peer:?} {version:?}");
        assert_eq!(world.get("f").unwrap(), b"content");
        let mut stream = early(&mut client).await;
        assert_eq!((client.code("SIZE f").await, client.code("RETR f").await), (213, 150));
        let mut back = Vec::new();
        stream.read_to_end(&mut back).await.unwrap();
        assert_eq!(
            (client.reply().await.0, &back[..]),
            (226, &b"content"[..]),
            "{peer:?} {version:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_connection_ends_with_its_door_and_the_next_transfer_has_its_own() {
    let world = World::new(ServiceKind::Ftps, |service| service.ftp.require_tls_data = false);
    world.put("f", b"content");
    let mut client = world.secure_alice().await;
    for (line, code) in [
        ("EPSV", 229),
        ("PORT 127,0,0,1,200,1", 200),
        ("ABOR", 226),
        ("REIN", 220),
        ("PROT C", 200),
    ] {
        let mut before = early(&mut client).await;
        assert_eq!(client.code(line).await, code);
        let mut got = Vec::new();
        let ended = timeout(PATIENCE, before.read_to_end(&mut got)).await;
        assert!(ended.is_ok() && got.is_empty(), "{line}");
        if line == "REIN" {
            client.sign_in().await;
        }
        client.private = line != "PROT C";
        assert_eq!(client.download("RETR f").await, (226, b"content".to_vec()), "{line}");
    }
    // The other way round the door stays: nothing has begun there.
    let stream = client.passive().await;
    assert_eq!(client.code("PROT P").await, 200);
    client.private = true;
    assert_eq!(client.code("RETR f").await, 150);
    let mut back = Vec::new();
    let mut stream = client.wrapped(stream).await;
    stream.read_to_end(&mut back).await.unwrap();
    assert_eq!((client.reply().await.0, &back[..]), (226, &b"content"[..]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handshake_that_failed_before_its_transfer_is_answered_to_that() {
    let world = World::new(ServiceKind::Ftps, |_| {});
    world.put("f", b"content");
    let mut client = world.secure_alice().await;
    for line in ["RETR f", "STOR g"] {
        let mut stream = client.passive().await;
        stream
            .write_all(b"this is no handshake, this is text in clear")
            .await
            .unwrap();
        let ended = timeout(PATIENCE, stream.read_to_end(&mut Vec::new())).await;
        assert!(ended.is_ok(), "it goes on");
        assert_eq!(client.code(line).await, 150);
        let (code, text) = client.reply().await;
        assert!(code == 425 && text.contains("TLS"), "{text}");
    }
    assert_eq!(client.download("RETR f").await, (226, b"content".to_vec()));
    assert_eq!(world.get("g"), None);
}
