//! A client at the end of a long line: it hears of everything late, or of nothing any more, and sends on meanwhile.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use argosy_model::units::{ByteSize, TimeSpan};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use super::{World, connected, name, object, run};

const LATE: Duration = Duration::from_millis(100);
/// Bytes that it sends: several times what can be under way.
const SENT: usize = 32 * 1024 * 1024;

/// A port by which one client reaches `port`, and hears late what is said there; once the line is `dead`, nothing.
async fn far_from(port: u16, dead: Arc<AtomicBool>) -> u16 {
    let entrance = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let far = entrance.local_addr().unwrap().port();
    tokio::spawn(async move {
        let (client, _) = entrance.accept().await.unwrap();
        let server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let (mut from_client, mut to_client) = client.into_split();
        let (mut from_server, mut to_server) = server.into_split();
        let (said, mut heard) = mpsc::unbounded_channel();
        tokio::spawn(async move { tokio::io::copy(&mut from_client, &mut to_server).await });
        tokio::spawn(async move {
            let mut room = vec![0; 64 * 1024];
            while let Ok(read @ 1..) = from_server.read(&mut room).await {
                let _ = said.send((Instant::now() + LATE, room[..read].to_vec()));
            }
        });
        while let Some((at, bytes)) = heard.recv().await {
            sleep_until(at).await;
            if dead.load(Ordering::SeqCst) {
                continue;
            }
            if to_client.write_all(&bytes).await.is_err() {
                return;
            }
        }
    });
    far
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_under_way_when_new_keys_are_agreed_on_does_not_end_the_connection() {
    let mut world = World::new();
    world.change(|view| {
        let mut spec = view.services.get("sftp").unwrap().spec.clone();
        spec.ssh.rekey_size = ByteSize(SENT as u64 / 2);
        view.services.insert(name("sftp"), object("sftp", spec));
    });
    world.port = far_from(world.port, Arc::default()).await;
    let client = connected(&world).await;
    // Nothing runs on it: it is read as fast as it comes.
    let channel = client.channel_open_session().await.unwrap();
    channel.data_bytes(vec![0; SENT]).await.unwrap();
    assert_eq!(run(&client, "no such program").await, Some(127));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_takes_no_new_keys_and_asks_for_channels_without_end_is_cut_off() {
    let mut world = World::new();
    world.change(|view| {
        let mut spec = view.services.get("sftp").unwrap().spec.clone();
        spec.ssh.rekey_interval = TimeSpan::secs(2);
        view.services.insert(name("sftp"), object("sftp", spec));
    });
    let dead = Arc::new(AtomicBool::new(false));
    world.port = far_from(world.port, dead.clone()).await;
    let client = connected(&world).await;
    dead.store(true, Ordering::SeqCst);
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(world.registry.count(), 1);
    let asking = async {
        while world.registry.count() > 0 {
            // No answer comes.
            let _ = tokio::time::timeout(Duration::from_millis(1), client.channel_open_session()).await;
        }
    };
    let cut_off = tokio::time::timeout(Duration::from_secs(50), asking).await;
    assert!(cut_off.is_ok(), "more and more is kept for it");
}
