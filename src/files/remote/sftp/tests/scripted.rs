//! Tests against a server whose replies are scripted, and often hostile.

use russh::keys::ssh_key::private::Ed25519Keypair;
use russh::server::{Auth, ChannelOpenHandle, Config, Handler, Msg};
use russh::{Channel, ChannelId};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::super::wire::Fields;
use super::*;

/// Takes the type, ID and fields of a request, and returns the bytes to send. `None` selects [`default_reply`].
type Script = Arc<Mutex<dyn FnMut(u8, u32, Fields) -> Option<Vec<u8>> + Send>>;

const HANDLE: &[u8] = b"\x80\0\xff";

fn string(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes()[..], bytes].concat()
}

fn packet(kind: u8, id: u32, fields: &[u8]) -> Vec<u8> {
    string(&[&[kind][..], &id.to_be_bytes(), fields].concat())
}

fn status(id: u32, code: u32) -> Vec<u8> {
    packet(kind::STATUS, id, &code.to_be_bytes())
}

fn default_reply(kind: u8, id: u32) -> Vec<u8> {
    match kind {
        kind::INIT => packet(kind::VERSION, 3, &[string(FSYNC), string(b"1")].concat()),
        kind::OPEN | kind::OPENDIR => packet(kind::HANDLE, id, &string(HANDLE)),
        kind::STAT | kind::LSTAT => status(id, 2),
        kind::READ | kind::READDIR => status(id, 1),
        _ => status(id, 0),
    }
}

/// Answers a READ of `file` with at most `limit` bytes.
fn read_reply(id: u32, mut fields: Fields, file: &[u8], limit: usize) -> Vec<u8> {
    assert_eq!(fields.string().unwrap(), HANDLE);
    let offset = fields.u64().unwrap() as usize;
    let length = fields.u32().unwrap() as usize;
    match file.get(offset..file.len().min(offset + length.min(limit))) {
        None | Some([]) => status(id, 1),
        Some(data) => packet(kind::DATA, id, &string(data)),
    }
}

fn size_reply(id: u32, size: u64) -> Vec<u8> {
    packet(
        kind::ATTRS,
        id,
        &[&attribute::SIZE.to_be_bytes()[..], &size.to_be_bytes()].concat(),
    )
}

struct Server(Script);

impl Handler for Server {
    type Error = russh::Error;

    async fn auth_none(&mut self, _: &str) -> Result<Auth, Self::Error> {
        Ok(Auth::Accept)
    }

    async fn channel_open_session(
        &mut self,
        channel: Channel<Msg>,
        reply: ChannelOpenHandle,
        _: &mut russh::server::Session,
    ) -> Result<(), Self::Error> {
        reply.accept().await;
        let script = self.0.clone();
        let mut stream = channel.into_stream();
        tokio::spawn(async move {
            while let Ok(length) = stream.read_u32().await {
                let mut request = vec![0; length as usize];
                stream.read_exact(&mut request).await?;
                let kind = request[0];
                let mut fields = Fields(Bytes::from(request).slice(1..));
                let id = fields.u32().unwrap();
                let reply = (script.lock())(kind, id, fields);
                stream
                    .write_all(&reply.unwrap_or_else(|| default_reply(kind, id)))
                    .await?;
            }
            std::io::Result::Ok(())
        });
        Ok(())
    }

    async fn subsystem_request(
        &mut self,
        channel: ChannelId,
        _: &str,
        session: &mut russh::server::Session,
    ) -> Result<(), Self::Error> {
        session.channel_success(channel)
    }
}

async fn serve(
    read_once: bool,
    script: impl FnMut(u8, u32, Fields) -> Option<Vec<u8>> + Send + 'static,
) -> SftpConnector {
    let key = PrivateKey::from(Ed25519Keypair::from_seed(&[1; 32]));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut spec = spec(
        listener.local_addr().unwrap().port(),
        &key.public_key().to_openssh().unwrap(),
    );
    spec.remote.read_once = read_once;
    let server = Server(Arc::new(Mutex::new(script)));
    let mut config = Config::default();
    config.keys = vec![key];
    tokio::spawn(async move {
        let (stream, _) = listener.accept().await.unwrap();
        stream.set_nodelay(true).unwrap();
        let _ = russh::server::run_stream(Arc::new(config), stream, server)
            .await
            .unwrap()
            .await;
    });
    connector(&spec, None, None)
}

async fn connect(
    read_once: bool,
    script: impl FnMut(u8, u32, Fields) -> Option<Vec<u8>> + Send + 'static,
) -> Result<Box<dyn Client>, RemoteError> {
    serve(read_once, script).await.connect(&unobserved()).await
}

#[tokio::test]
async fn rejects_invalid_replies() {
    type Answer = fn(u32) -> Vec<u8>;
    let cases: [(u8, Answer); 15] = [
        (kind::INIT, |_| b"Welcome!\n".to_vec()),
        (kind::INIT, |_| packet(kind::VERSION, 2, b"")),
        (kind::OPEN, |id| packet(kind::HANDLE, id, &string(&[0; 2000]))),
        (kind::OPEN, |id| status(id, 0)),
        (kind::READ, |_| vec![0; 4]),
        (kind::READ, |_| vec![0xff; 4]),
        (kind::READ, |id| status(id + 10_000, 1)),
        (kind::READ, |id| packet(kind::DATA, id, &string(&[0; 32 * 1024 + 1]))),
        (kind::READ, |id| packet(kind::DATA, id, &string(&[0; 100_000]))),
        (kind::READ, |id| packet(kind::DATA, id, &string(b""))),
        (kind::READ, |id| packet(kind::DATA, id, &[0, 0, 0, 9, 1])),
        (kind::READ, |id| packet(kind::HANDLE, id, &string(b"data"))),
        (kind::READDIR, |id| packet(kind::NAME, id, &[0xff; 4])),
        (kind::READDIR, |id| packet(kind::NAME, id, &[0; 4])),
        (kind::WRITE, |id| [status(id, 0), status(id, 0)].concat()),
    ];
    for (index, (target, answer)) in cases.into_iter().enumerate() {
        let run = async {
            let client = connect(false, move |kind, id, _| (kind == target).then(|| answer(id))).await?;
            download(&*client, b"a", 0).await?;
            list(&*client, b".").await?;
            upload(&*client, b"a", WriteMode::Replace, b"data").await
        };
        let result = run.await;
        assert!(matches!(result, Err(RemoteError::Protocol(_))), "{index}: {result:?}");
    }
}

#[tokio::test]
async fn reports_a_failure_at_any_step() {
    // Neither "end of file" nor "no such file" may be taken for success or for a missing file.
    for (target, code) in [
        (kind::WRITE, 1),
        (kind::WRITE, 2),
        (kind::EXTENDED, 4),
        (kind::CLOSE, 4),
    ] {
        let client = connect(false, move |kind, id, _| (kind == target).then(|| status(id, code))).await;
        let result = upload(&*client.unwrap(), b"a", WriteMode::Replace, b"data").await;
        assert!(matches!(result, Err(RemoteError::Failed(_))), "{target}: {result:?}");
    }
    let failing = |kind, id, _| matches!(kind, kind::LSTAT | kind::READ | kind::READDIR).then(|| status(id, 4));
    let client = connect(false, failing).await.unwrap();
    assert!(matches!(
        client.rename(b"a", b"b", false).await,
        Err(RemoteError::Failed(_))
    ));
    assert!(matches!(download(&*client, b"a", 0).await, Err(RemoteError::Failed(_))));
    assert!(matches!(list(&*client, b"a").await, Err(RemoteError::Failed(_))));

    // This server's RENAME would replace the file.
    let client = connect(false, |kind, id, _| (kind == kind::LSTAT).then(|| size_reply(id, 1)))
        .await
        .unwrap();
    assert_eq!(client.rename(b"a", b"b", false).await, Err(RemoteError::Exists));
    drop(client.write(b"a", WriteMode::Replace).await.unwrap());
    assert!(!client.is_usable(), "CLOSE would complete the abandoned upload");
}

#[tokio::test]
async fn reads_everything_despite_short_reads_and_wrong_sizes() {
    for size in [0, 70_000, 200_000, u64::MAX] {
        let file = content(200_000);
        let script = move |kind, id, fields| match kind {
            kind::STAT => Some(size_reply(id, size)),
            kind::READ => Some(read_reply(id, fields, &file, 10_000)),
            _ => None,
        };
        let client = connect(false, script).await.unwrap();
        assert!(download(&*client, b"a", 0).await.unwrap() == content(200_000), "{size}");
    }
}

#[tokio::test]
async fn a_small_file_takes_two_round_trips() {
    // The server withholds its replies until the last request of a round trip, and then sends them in reverse order.
    let mut withheld = Vec::new();
    let script = move |kind, id, fields| {
        let reply = match kind {
            kind::STAT => size_reply(id, 100_000),
            kind::READ => read_reply(id, fields, &content(100_000), usize::MAX),
            _ => default_reply(kind, id),
        };
        let is_last = matches!(kind, kind::INIT | kind::OPEN | kind::CLOSE) || reply == status(id, 1);
        withheld.insert(0, reply);
        Some(if is_last {
            std::mem::take(&mut withheld).concat()
        } else {
            Vec::new()
        })
    };
    let client = connect(false, script).await.unwrap();
    assert!(download(&*client, b"a", 0).await.unwrap() == content(100_000));
    upload(&*client, b"a", WriteMode::New, &content(100_000)).await.unwrap();
}

#[tokio::test]
async fn reads_a_read_once_file_in_order() {
    let requests = Arc::new(Mutex::new(Vec::new()));
    let seen = requests.clone();
    let script = move |kind, id, fields: Fields| {
        let offset = (kind == kind::READ).then(|| Fields(fields.0.slice(4 + HANDLE.len()..)).u64().unwrap());
        seen.lock().push((kind, offset));
        offset.map(|_| read_reply(id, fields, &content(50_000), 30_000))
    };
    let client = connect(true, script).await.unwrap();
    assert!(download(&*client, b"a", 0).await.unwrap() == content(50_000));
    let reads = [0, 30_000, 32_768, 50_000].map(|offset| (kind::READ, Some(offset)));
    let expected = [
        &[(kind::INIT, None), (kind::OPEN, None)][..],
        &reads,
        &[(kind::CLOSE, None)],
    ]
    .concat();
    assert_eq!(*requests.lock(), expected);
}

#[tokio::test]
async fn times_out_when_the_server_stalls() {
    let (session, _) = {
        let script = |kind, _, _| (kind != kind::INIT).then(Vec::new);
        let connector = serve(false, script).await;
        let mut ssh = connector.handshake(&unobserved()).await.unwrap();
        connector.log_in(&mut ssh.handle).await.unwrap();
        Session::start(ssh, Duration::from_millis(50)).await.unwrap()
    };
    let result = session.call(Request::new(kind::STAT, b"a")).await.map(drop);
    assert!(matches!(result, Err(RemoteError::Unreachable(_))) && !session.is_open());

    // A stall in the key exchange must also close the socket.
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let mut connector = connector(&spec(listener.local_addr().unwrap().port(), ""), None, None);
    connector.dialer.timeout = Duration::from_millis(300);
    let stall = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        let _ = stream.write_all(b"SSH-2.0-stalled\r\n").await;
        let _ = stream.read_to_end(&mut Vec::new()).await;
    };
    let observer = unobserved();
    let (result, closed) = tokio::join!(connector.connect(&observer), tokio::time::timeout(TIMEOUT, stall));
    assert!(matches!(result, Err(RemoteError::Unreachable(_))) && closed.is_ok());
}
