//! Clients of SFTP that ask for much and take nothing of it, by the hundred.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use russh::client::{Config, Handle, Msg, connect_stream};
use russh::keys::{PrivateKey, PrivateKeyWithHashAlg, load_secret_key};
use russh::{Channel, ChannelMsg};
use serde_json::json;

use crate::auth::preauth::{connect, memory, metric};
use crate::support::account::noise;
use crate::support::signing_in::Trusting;
use crate::support::{Account, Login, alone, eventually, limits, shared};

const CLIENTS: usize = 500;
/// Logins at one time: fewer than may be there without a proof from one address.
const LOGINS_AT_ONCE: usize = 16;
/// What each asks for: so many reads of so many bytes, nearly 4 GiB in all.
const READS: u32 = 32;
const READ_BYTES: u32 = 256 * 1024;
/// How much memory all of them may take together: half a MiB for each, for an answer on its way out and its session, and
/// what reads of all clients together may take ahead of that.
const MEMORY_KIB_MAX: u64 = CLIENTS as u64 * 512 + 256 * 1024;

/// INIT, and OPEN of `large` for reading.
const OPEN: &[u8] = b"\0\0\0\x05\x01\0\0\0\x03\0\0\0\x16\x03\0\0\0\x01\0\0\0\x05large\0\0\0\x01\0\0\0\0";
/// What comes before the eight bytes of its handle.
const HANDLE: &[u8] = b"\0\0\0\x11\x66\0\0\0\x01\0\0\0\x08";

/// Signs in and asks for all of `large`. It takes its handle and a little more: nobody empties its channel, so that it
/// gives no further window. It ends with what this gives.
async fn ask(login: &Login, key: Arc<PrivateKey>) -> (Handle<Trusting>, Channel<Msg>) {
    let stream = connect(login.from, login.server);
    stream.set_nodelay(true).unwrap();
    stream.set_nonblocking(true).unwrap();
    let stream = tokio::net::TcpStream::from_std(stream).unwrap();
    let mut config = Config::default();
    config.window_size = 10_000;
    config.channel_buffer_size = 1;
    let mut client = connect_stream(Arc::new(config), stream, Trusting).await.unwrap();
    let key = PrivateKeyWithHashAlg::new(key, None);
    let answer = client.authenticate_publickey(&login.account.name, key).await;
    assert!(answer.unwrap().success());
    let mut files = client.channel_open_session().await.unwrap();
    files.request_subsystem(true, "sftp").await.unwrap();
    files.data_bytes(OPEN).await.unwrap();
    let mut said: Vec<u8> = Vec::new();
    let handle = loop {
        if let Some(at) = said.windows(HANDLE.len()).position(|part| part == HANDLE)
            && let Some(handle) = said.get(at + HANDLE.len()..at + HANDLE.len() + 8)
        {
            break handle.to_vec();
        }
        if let ChannelMsg::Data { data } = files.wait().await.unwrap() {
            said.extend_from_slice(&data);
        }
    };
    let read = |number: u32| {
        let offset = u64::from(number) * u64::from(READ_BYTES);
        [
            &b"\0\0\0\x1d\x05"[..],
            &number.to_be_bytes(),
            b"\0\0\0\x08",
            &handle,
            &offset.to_be_bytes(),
            &READ_BYTES.to_be_bytes(),
        ]
        .concat()
    };
    let reads: Vec<u8> = (0..READS).flat_map(read).collect();
    files.data_bytes(reads).await.unwrap();
    (client, files)
}

#[test]
#[ignore = "full: load test with 500 clients"]
fn five_hundred_clients_of_sftp_that_take_no_answer_cost_bounded_memory_and_hold_up_nobody_else() {
    let cluster = shared().cluster();
    let _alone = alone();
    let (account, other) = (Account::create(cluster), Account::create(cluster));
    account.plant("large", &noise(92, (READS * READ_BYTES) as usize));
    let logins = [(); 5].map(|()| Login::new(cluster, &account, 1));
    let key = Arc::new(load_secret_key(&account.key, None).unwrap());
    let friend = Login::new(cluster, &other, 1);
    let mut signed_in = friend.talk("idle.py", json!({}));
    signed_in.expect("started");
    let before = memory(cluster, 1);

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let asking = (0..CLIENTS).map(|number| ask(&logins[number % logins.len()], key.clone()));
    let held: Vec<_> = runtime.block_on(stream::iter(asking).buffer_unordered(LOGINS_AT_ONCE).collect());
    std::thread::sleep(Duration::from_secs(1));
    signed_in.say("list /");
    assert!(signed_in.expect("did")["error"].is_null());
    assert!(friend.works(), "nobody comes in beside them");
    let grown = memory(cluster, 1).saturating_sub(before);
    let sessions = metric(cluster, 1, "argosy_sessions{protocol=\"sftp\"} ");
    println!("{CLIENTS} clients that take nothing cost {grown} KiB");
    assert!(sessions > CLIENTS as f64, "{sessions} sessions are left");
    assert!(
        grown < MEMORY_KIB_MAX,
        "{CLIENTS} clients that take nothing cost {grown} KiB"
    );

    drop((held, runtime));
    eventually("their sessions have ended", limits::LINE, || {
        let left = account.sessions(cluster, 1).len();
        (left == 0).then_some(()).ok_or_else(|| format!("{left} are left"))
    });
}
