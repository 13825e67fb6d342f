//! Tests with a client that keeps sending while the server's messages are delayed or dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::{Fixture, log_in, run};
use crate::server::SshService;
use crate::sftp::flow::{INITIAL_WINDOW, NodeFlowControl};

const LATENCY: Duration = Duration::from_millis(100);
/// Number of bytes that the client sends, several times as many as can be in flight.
const UPLOAD_BYTES: usize = 32 * 1024 * 1024;

fn rekey_after(service: &mut SshService, bytes: usize) {
    service.rekey.rekey_read_limit = bytes;
    service.rekey.rekey_write_limit = bytes;
}

/// Starts a proxy to `port` for one client and returns the proxy's port. Data from the server is delayed by
/// `latency`, or dropped once `drop_replies` is set.
async fn start_delaying_proxy(port: u16, latency: Duration, drop_replies: Arc<AtomicBool>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let proxy_port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        let (client, _) = listener.accept().await.unwrap();
        let server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let (mut from_client, mut to_client) = client.into_split();
        let (mut from_server, mut to_server) = server.into_split();
        let (sender, mut receiver) = mpsc::unbounded_channel();
        tokio::spawn(async move { tokio::io::copy(&mut from_client, &mut to_server).await });
        tokio::spawn(async move {
            let mut buffer = vec![0; 64 * 1024];
            while let Ok(read @ 1..) = from_server.read(&mut buffer).await {
                let _ = sender.send((Instant::now() + latency, buffer[..read].to_vec()));
            }
        });
        while let Some((deliver_at, bytes)) = receiver.recv().await {
            sleep_until(deliver_at).await;
            if drop_replies.load(Ordering::SeqCst) {
                continue;
            }
            if to_client.write_all(&bytes).await.is_err() {
                return;
            }
        }
    });
    proxy_port
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_in_flight_during_rekey_keeps_connection_open() {
    let mut fixture = Fixture::with(|service| rekey_after(service, UPLOAD_BYTES / 2));
    fixture.port = start_delaying_proxy(fixture.port, LATENCY, Arc::default()).await;
    let client = log_in(&fixture).await;
    // Nothing runs on this channel, so the server reads its data at full speed.
    let channel = client.channel_open_session().await.unwrap();
    channel.data_bytes(vec![0; UPLOAD_BYTES]).await.unwrap();
    assert_eq!(run(&client, "no such program").await, Some(127));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn window_grows_survives_rekey_and_is_released() {
    let node = Arc::new(NodeFlowControl::default());
    let mut fixture = Fixture::with(|service| {
        service.flow = node.clone();
        rekey_after(service, UPLOAD_BYTES);
    });
    // With this latency, the window limits even a slow machine.
    fixture.port = start_delaying_proxy(fixture.port, 3 * LATENCY, Arc::default()).await;
    let client = log_in(&fixture).await;
    let channel = client.channel_open_session().await.unwrap();
    let mut sent = 0;
    while node.window_growth() == 0 {
        assert!(sent < 16 * UPLOAD_BYTES, "the window did not grow");
        channel.data_bytes(vec![0; INITIAL_WINDOW as usize]).await.unwrap();
        sent += INITIAL_WINDOW as usize;
    }
    channel.data_bytes(vec![0; 2 * UPLOAD_BYTES]).await.unwrap();
    assert_eq!(run(&client, "no such program").await, Some(127));
    fixture.registry.list()[0].close(argosy_session::CloseReason::Administrator);
    fixture
        .wait_until("the budget is returned", |_| node.window_growth() == 0)
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disconnects_channel_flood_during_stalled_rekey() {
    let mut fixture = Fixture::with(|service| service.rekey.rekey_time_limit = Duration::from_secs(2));
    let drop_replies = Arc::new(AtomicBool::new(false));
    fixture.port = start_delaying_proxy(fixture.port, LATENCY, drop_replies.clone()).await;
    let client = log_in(&fixture).await;
    drop_replies.store(true, Ordering::SeqCst);
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(fixture.registry.count(), 1);
    let flood = async {
        while fixture.registry.count() > 0 {
            // The reply never arrives.
            let _ = tokio::time::timeout(Duration::from_millis(1), client.channel_open_session()).await;
        }
    };
    let disconnected = tokio::time::timeout(Duration::from_secs(50), flood).await;
    assert!(
        disconnected.is_ok(),
        "the server kept queueing rejections instead of disconnecting"
    );
}
