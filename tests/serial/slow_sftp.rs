//! Tests hundreds of SFTP clients that request a lot of data and never read it.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use russh::client::{Config, Handle, Msg, connect_stream};
use russh::keys::{PrivateKey, PrivateKeyWithHashAlg, load_secret_key};
use russh::{Channel, ChannelMsg};
use serde_json::json;

use crate::auth::preauth::{connect_from, memory_kib, metric};
use crate::support::account::random_bytes;
use crate::support::login_probe::AcceptAnyHostKey;
use crate::support::{Account, Login, eventually, exclusive_guard, limits, shared_cluster};

const CLIENTS: usize = 500;
/// Number of concurrent logins. This is below the per-address limit for unauthenticated connections.
const CONCURRENT_LOGINS: usize = 16;
/// Number of reads that each client requests. All clients together request nearly 4 GiB.
const READS: u32 = 32;
const READ_BYTES: u32 = 256 * 1024;
/// Maximum total memory growth: 512 KiB per client for its session and one outgoing response, plus the read-ahead
/// budget that all clients share.
const MAX_MEMORY_KIB: u64 = CLIENTS as u64 * 512 + 256 * 1024;

/// An SFTP INIT packet, followed by an OPEN of `large` for reading.
const OPEN: &[u8] = b"\0\0\0\x05\x01\0\0\0\x03\0\0\0\x16\x03\0\0\0\x01\0\0\0\x05large\0\0\0\x01\0\0\0\0";
/// The bytes that precede the 16-byte handle in the HANDLE response.
const HANDLE_PREFIX: &[u8] = b"\0\0\0\x19\x66\0\0\0\x01\0\0\0\x10";

/// Logs in and requests all of `large`, but reads little more than the handle. The channel is never drained, so the
/// client grants no further window. Dropping the returned values closes the connection.
async fn start_stalled_download(login: &Login, key: Arc<PrivateKey>) -> (Handle<AcceptAnyHostKey>, Channel<Msg>) {
    let stream = connect_from(login.source_ip, login.server);
    stream.set_nodelay(true).unwrap();
    stream.set_nonblocking(true).unwrap();
    let stream = tokio::net::TcpStream::from_std(stream).unwrap();
    let mut config = Config::default();
    config.window_size = 10_000;
    config.channel_buffer_size = 1;
    let mut client = connect_stream(Arc::new(config), stream, AcceptAnyHostKey)
        .await
        .unwrap();
    let key = PrivateKeyWithHashAlg::new(key, None);
    let response = client.authenticate_publickey(&login.account.name, key).await;
    assert!(response.unwrap().success());
    let mut channel = client.channel_open_session().await.unwrap();
    channel.request_subsystem(true, "sftp").await.unwrap();
    channel.data_bytes(OPEN).await.unwrap();
    let mut received: Vec<u8> = Vec::new();
    let handle = loop {
        if let Some(position) = received
            .windows(HANDLE_PREFIX.len())
            .position(|part| part == HANDLE_PREFIX)
            && let Some(handle) = received.get(position + HANDLE_PREFIX.len()..position + HANDLE_PREFIX.len() + 16)
        {
            break handle.to_vec();
        }
        let message = tokio::time::timeout(Duration::from_secs(60), channel.wait()).await;
        if let ChannelMsg::Data { data } = message.expect("no handle was received").unwrap() {
            received.extend_from_slice(&data);
        }
    };
    let read = |number: u32| {
        let offset = u64::from(number) * u64::from(READ_BYTES);
        [
            &b"\0\0\0\x25\x05"[..],
            &number.to_be_bytes(),
            b"\0\0\0\x10",
            &handle,
            &offset.to_be_bytes(),
            &READ_BYTES.to_be_bytes(),
        ]
        .concat()
    };
    let reads: Vec<u8> = (0..READS).flat_map(read).collect();
    channel.data_bytes(reads).await.unwrap();
    (client, channel)
}

#[test]
#[ignore = "full: load test with 500 clients"]
fn stalled_sftp_clients_use_bounded_memory_and_block_no_others() {
    let cluster = shared_cluster().cluster();
    let _exclusive = exclusive_guard();
    let account = Account::create(cluster);
    let other = Account::create(cluster);
    account.write_file("large", &random_bytes(92, (READS * READ_BYTES) as usize));
    let logins = [(); 5].map(|()| Login::new(cluster, &account, 1));
    let key = Arc::new(load_secret_key(&account.key, None).unwrap());
    let other_login = Login::new(cluster, &other, 1);
    let mut session = other_login.spawn_python("idle.py", json!({}));
    session.expect("started");
    let before = memory_kib(cluster, 1);

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let downloads = (0..CLIENTS).map(|number| start_stalled_download(&logins[number % logins.len()], key.clone()));
    let connections: Vec<_> = runtime.block_on(stream::iter(downloads).buffer_unordered(CONCURRENT_LOGINS).collect());
    std::thread::sleep(Duration::from_secs(1));
    session.send("list /");
    assert!(session.expect("command")["error"].is_null());
    assert!(
        other_login.succeeds(),
        "another account cannot log in while the clients are stalled"
    );
    let growth = memory_kib(cluster, 1).saturating_sub(before);
    let sessions = metric(cluster, 1, "argosy_sessions{protocol=\"sftp\",service=\"sftp\"} ");
    println!("{CLIENTS} stalled clients use {growth} KiB");
    assert!(sessions > CLIENTS as f64, "only {sessions} sessions remain");
    assert!(growth < MAX_MEMORY_KIB, "{CLIENTS} stalled clients used {growth} KiB");

    drop((connections, runtime));
    eventually("the stalled sessions are closed", limits::LINE, || {
        let left = account.sessions(cluster, 1).len();
        (left == 0)
            .then_some(())
            .ok_or_else(|| format!("{left} sessions remain"))
    });
}
