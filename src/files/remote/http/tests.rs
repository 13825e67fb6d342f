//! Tests against real servers and against a scripted peer.

use std::collections::VecDeque;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use argosy_net::dial::Stream;
use bytes::Bytes;
use parking_lot::Mutex;
use rustls::RootCertStore;
use rustls::pki_types::PrivateKeyDer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::transfer::MAX_BUFFERED_BYTES;
use super::*;
use crate::client::RemoteEntry;
use crate::client::RemoteError::{
    Denied, Exists, Failed, Full, InvalidName, LoginRefused, NotFound, Protocol, Settings, Unreachable, Unsupported,
    Untrusted,
};
use crate::connect::unobserved;
use crate::testing::http::{DavProgram, DavServer};

const TIMEOUT: Duration = Duration::from_secs(60);

macro_rules! assert_fails {
    ($call:expr, $error:pat) => {{
        let result = $call.await.map(drop);
        assert!(matches!(result, Err($error)), "{result:?}");
    }};
}

/// A self-signed certificate for 127.0.0.1, which serves both sides.
struct Identity(rcgen::CertifiedKey<rcgen::KeyPair>);

impl Identity {
    fn new() -> Self {
        Self(rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap())
    }

    fn key(&self) -> PrivateKeyDer<'static> {
        self.0.signing_key.serialize_der().try_into().unwrap()
    }

    fn roots(&self) -> Arc<RootCertStore> {
        let mut roots = RootCertStore::empty();
        roots.add(self.0.cert.der().clone()).unwrap();
        Arc::new(roots)
    }

    fn client(&self, has_certificate: bool) -> Arc<ClientConfig> {
        let builder = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        let builder = builder.unwrap().with_root_certificates(self.roots());
        Arc::new(if has_certificate {
            builder
                .with_client_auth_cert(vec![self.0.cert.der().clone()], self.key())
                .unwrap()
        } else {
            builder.with_no_client_auth()
        })
    }

    fn server(&self) -> tokio_rustls::TlsAcceptor {
        let verifier = rustls::server::WebPkiClientVerifier::builder_with_provider(self.roots(), provider());
        let builder = rustls::ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
        let builder = builder
            .unwrap()
            .with_client_cert_verifier(verifier.allow_unauthenticated().build().unwrap());
        Arc::new(
            builder
                .with_single_cert(vec![self.0.cert.der().clone()], self.key())
                .unwrap(),
        )
        .into()
    }
}

fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::aws_lc_rs::default_provider())
}

async fn connect(
    dialect: Dialect,
    url: &str,
    login: &HttpLogin,
    tls: Arc<ClientConfig>,
) -> Result<Box<dyn Client>, RemoteError> {
    HttpConnector::new(dialect, &url.parse().unwrap(), login, tls, Dialer::direct(TIMEOUT))?
        .connect(&unobserved())
        .await
}

async fn get(client: &dyn Client, path: &[u8], offset: u64) -> Result<Vec<u8>, RemoteError> {
    let mut reader = client.read(path, offset).await?;
    let mut data = Vec::new();
    while let Some(chunk) = reader.next().await? {
        data.extend(&chunk[..]);
    }
    Ok(data)
}

async fn put(client: &dyn Client, path: &[u8], mode: WriteMode, data: &[u8]) -> Result<(), RemoteError> {
    let mut writer = client.write(path, mode).await?;
    for chunk in data.chunks(100_000) {
        writer.write(Bytes::copy_from_slice(chunk)).await?;
    }
    writer.finish().await
}

async fn list(client: &dyn Client, path: &[u8]) -> Result<Vec<RemoteEntry>, RemoteError> {
    let mut listing = client.list(path).await?;
    let mut entries = Vec::new();
    loop {
        match listing.next().await? {
            batch if batch.is_empty() => return Ok(entries),
            batch => entries.extend(batch),
        }
    }
}

async fn check_real_server(program: DavProgram) {
    use WriteMode::{New, Replace, Resume};
    let identity = Identity::new();
    let pem = identity.0.cert.pem() + &identity.0.signing_key.serialize_pem();
    let server = DavServer::start(program, Some(&pem));
    let url = &server.url;
    let root = server.root();
    let tls = identity.client(true);
    let login = |password: &str| HttpLogin::Basic(DavServer::USER.into(), password.to_owned().into());
    let good = login(DavServer::PASSWORD);
    let bad = login("wrong");
    assert_fails!(connect(Dialect::WebDav, url, &bad, tls.clone()), LoginRefused(_));
    assert_fails!(connect(Dialect::Plain, url, &bad, tls.clone()), LoginRefused(_));
    assert_fails!(
        connect(Dialect::WebDav, url, &good, Identity::new().client(true)),
        Untrusted(_)
    );
    // A reset can overtake the alert.
    assert_fails!(
        connect(Dialect::WebDav, url, &good, identity.client(false)),
        LoginRefused(_) | Unreachable(_)
    );
    let wrong_url = format!("{url}/missing");
    assert_fails!(connect(Dialect::WebDav, &wrong_url, &good, tls.clone()), Settings(_));
    let dav = &*connect(Dialect::WebDav, url, &good, tls.clone()).await.unwrap();

    dav.create_folder(b"in #1").await.unwrap();
    assert_fails!(dav.create_folder(b"in #1"), Exists);
    assert_fails!(dav.create_folder(b"no/parent"), Failed(_));
    let mut names = [
        "a b+c",
        "100%",
        "%2e%2e",
        "q?x=1#y",
        "<&>'\"",
        "gr\u{fc}\u{df}e",
        "a:b;c",
        " edge ",
    ];
    for name in names {
        put(dav, format!("/in #1/{name}").as_bytes(), New, name.as_bytes())
            .await
            .unwrap();
        assert_eq!(fs::read(root.join("in #1").join(name)).unwrap(), name.as_bytes());
    }
    let mut entries = list(dav, b"in #1").await.unwrap();
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    names.sort_unstable();
    assert_eq!(
        entries.iter().map(|entry| &entry.name).collect::<Vec<_>>(),
        names.iter().collect::<Vec<_>>()
    );
    for RemoteEntry { name, attributes } in entries {
        assert_eq!(
            (attributes.file_type, attributes.size),
            (FileType::File, Some(name.len() as u64))
        );
        assert!(attributes.modified.is_some());
        assert_eq!(dav.stat(&[b"in #1/", &name[..]].concat()).await, Ok(attributes));
    }
    if program == DavProgram::Apache {
        put(dav, b"\xff", New, b"").await.unwrap();
        assert!(root.join(std::ffi::OsStr::from_bytes(b"\xff")).exists());
        assert!(
            list(dav, b".")
                .await
                .unwrap()
                .iter()
                .any(|entry| entry.name == b"\xff"[..])
        );
    }

    let large: Vec<u8> = (0..3 * MAX_BUFFERED_BYTES).map(|index| (index % 251) as u8).collect();
    put(dav, b"large", New, &large).await.unwrap();
    put(dav, b"empty", Replace, b"").await.unwrap();
    assert!(fs::read(root.join("large")).unwrap() == large);
    drop(dav.read(b"large", 0).await.unwrap());
    for offset in [0, 1000, large.len(), large.len() + 1] {
        assert!(get(dav, b"large", offset as u64).await.unwrap() == large[offset.min(large.len())..]);
    }
    assert_eq!(get(dav, b"empty", 0).await.unwrap(), b"");
    assert_fails!(put(dav, b"large", New, b"x"), Exists);
    assert_fails!(dav.write(b"large", Resume(1)), Unsupported(_));
    assert_fails!(get(dav, b"missing", 0), NotFound);
    assert_fails!(get(dav, b"in #1", 0), Failed(_));
    assert_fails!(list(dav, b"missing"), NotFound);
    assert_fails!(list(dav, b"large"), NotFound | Failed(_));
    assert_fails!(dav.stat(b"a/../../b"), InvalidName(_));

    // None of these may remove anything.
    assert_fails!(dav.remove(b"in #1"), Failed(_));
    assert_fails!(dav.remove_folder(b"in #1"), Failed(_));
    assert_fails!(dav.remove_folder(b"large"), NotFound | Failed(_));
    assert_fails!(dav.rename(b"large", b"in #1", true), Exists);
    assert_fails!(dav.rename(b"in #1", b"large", true), Exists);
    assert_fails!(dav.rename(b"missing", b"large", true), NotFound);
    assert_fails!(dav.rename(b"empty", b"large", false), Exists);
    dav.rename(b"large", b"large", true).await.unwrap();
    assert_eq!(fs::read_dir(root.join("in #1")).unwrap().count(), names.len());
    assert_eq!(dav.stat(b"large").await.unwrap().size, Some(large.len() as u64));

    dav.rename(b"empty", b"large", true).await.unwrap();
    dav.rename(b"in #1", b"out 100%", false).await.unwrap();
    assert_eq!(fs::read(root.join("large")).unwrap(), b"");
    for name in names {
        dav.remove(format!("out 100%/{name}").as_bytes()).await.unwrap();
    }
    dav.remove_folder(b"out 100%").await.unwrap();
    assert!(!root.join("out 100%").exists());

    dav.create_folder(b"folder").await.unwrap();
    let plain = &*connect(Dialect::Plain, url, &good, tls).await.unwrap();
    put(plain, b"folder/a b", New, b"plain").await.unwrap();
    assert_eq!(plain.stat(b"folder/a b").await, dav.stat(b"folder/a b").await);
    assert_eq!(get(plain, b"folder/a b", 2).await.unwrap(), b"ain");
    assert_fails!(plain.remove(b"folder"), Failed(_) | Unsupported(_));
    assert_fails!(list(plain, b"folder"), Unsupported(_));
    assert_fails!(plain.rename(b"large", b"other", false), Unsupported(_));
    plain.remove(b"folder/a b").await.unwrap();
    assert_fails!(plain.stat(b"folder/a b"), NotFound);
}

#[tokio::test]
#[ignore = "needs rclone"]
async fn works_with_rclone() {
    check_real_server(DavProgram::Rclone).await;
}

#[tokio::test]
#[ignore = "full: needs Apache"]
async fn works_with_apache_full_tier() {
    check_real_server(DavProgram::Apache).await;
}

/// Ends a scripted reply to close the connection after it.
const CLOSE: &str = "<close>";
/// Ends a scripted reply to stop reading and writing after it.
const STALL: &str = "<stall>";

/// A server that answers each request with the next scripted reply, and records the requests.
#[derive(Default)]
struct Peer {
    url: String,
    replies: Mutex<VecDeque<String>>,
    /// The heads in lower case, each after the number of its connection and whether that has a client certificate.
    requests: Mutex<Vec<String>>,
    /// All that was received after the head of a chunked request, once its connection is closed.
    chunked_body: Mutex<Option<Vec<u8>>>,
}

impl Peer {
    async fn start(identity: Option<&Identity>) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let scheme = if identity.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://{}", listener.local_addr().unwrap());
        let peer = Arc::new(Self { url, ..Self::default() });
        let tls = identity.map(Identity::server);
        let server = peer.clone();
        tokio::spawn(async move {
            for number in 0..u32::MAX {
                let tcp: TcpStream = listener.accept().await.unwrap().0;
                tcp.set_nodelay(true).unwrap();
                let (has_certificate, stream): (bool, Box<dyn Stream>) = match &tls {
                    Some(tls) => {
                        let stream = tls.accept(tcp).await.unwrap();
                        (stream.get_ref().1.peer_certificates().is_some(), Box::new(stream))
                    }
                    None => (false, Box::new(tcp)),
                };
                tokio::spawn(server.clone().serve(format!("{number} {has_certificate} "), stream));
            }
        });
        peer
    }

    async fn serve(self: Arc<Self>, prefix: String, stream: Box<dyn Stream>) -> std::io::Result<()> {
        let mut stream = tokio::io::BufReader::new(stream);
        loop {
            let mut head = prefix.clone();
            while !head.ends_with("\r\n\r\n") {
                head.push(stream.read_u8().await?.to_ascii_lowercase().into());
            }
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
            stream
                .read_exact(&mut vec![0; length.map_or(0, |text| text.parse().unwrap())])
                .await?;
            self.requests.lock().push(head.clone());
            let reply = self.replies.lock().pop_front().unwrap();
            if head.contains("chunked") && !reply.ends_with(STALL) {
                let mut body = Vec::new();
                while !body.ends_with(b"\r\n0\r\n\r\n") && stream.read_buf(&mut body).await.unwrap_or(0) > 0 {}
                *self.chunked_body.lock() = Some(body);
            }
            stream
                .write_all(reply.trim_end_matches(CLOSE).trim_end_matches(STALL).as_bytes())
                .await?;
            stream.flush().await?;
            if reply.ends_with(CLOSE) {
                return stream.shutdown().await;
            } else if reply.ends_with(STALL) {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Sets the next replies, and returns the requests since the last call. The previous replies must be used up.
    #[track_caller]
    fn script(&self, replies: &[&str]) -> Vec<String> {
        let unused = std::mem::replace(
            &mut *self.replies.lock(),
            replies.iter().map(|&text| text.into()).collect(),
        );
        assert!(unused.is_empty(), "{unused:?}");
        std::mem::take(&mut self.requests.lock())
    }

    /// Returns a client for `/dav` that has made no request yet.
    async fn client(&self, dialect: Dialect, identity: &Identity, timeout: Duration) -> HttpClient {
        let url = format!("{}/dav", self.url);
        let login = HttpLogin::Bearer("secret".to_owned().into());
        let connector = HttpConnector::new(
            dialect,
            &url.parse().unwrap(),
            &login,
            identity.client(true),
            Dialer::direct(timeout),
        );
        HttpClient(Session::open(connector.unwrap(), &unobserved()).await.unwrap())
    }
}

/// Returns a response with a length. `head` is the status code, optionally followed by header lines.
fn reply(head: &str, body: &str) -> String {
    let (status, headers) = head.split_at(3);
    format!(
        "HTTP/1.1 {status} X{headers}\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

fn multistatus(content: &str) -> String {
    reply(
        "207",
        &format!("\u{feff}<?xml version='1.0'?><multistatus xmlns='DAV:'>{content}</multistatus>"),
    )
}

fn resource(href: &str, properties: &str) -> String {
    let propstat = format!("<propstat><prop>{properties}</prop><status>HTTP/1.1 200 OK</status></propstat>");
    format!("<response><href>{href}</href>{propstat}</response>")
}

fn file(href: &str) -> String {
    resource(href, "<resourcetype/><getcontentlength>5</getcontentlength>")
}

fn folder(href: &str) -> String {
    resource(href, "<resourcetype><collection/></resourcetype>")
}

#[tokio::test]
async fn listings_keep_only_entries_of_the_folder() {
    let peer = Peer::start(None).await;
    let dav = &peer.client(Dialect::WebDav, &Identity::new(), TIMEOUT).await;
    let accepted = [
        ("/dav/d/a%20b", "a b"),
        ("https://127.0.0.1:1/DAV/%64/absolute", "absolute"),
        ("./relative", "relative"),
        ("\n /dav//d/x&amp;y&#233;<![CDATA[<]]>\n", "x&y\u{e9}<"),
        ("/dav/d/50%+#?", "50%+#?"),
    ];
    let dropped = [
        "/dav/d/..",
        "/dav/d/../x",
        "/dav/d/%2e%2E",
        "/dav/d/%2e",
        "/dav/d/a%2Fb",
        "/dav/d/a%00",
        "/dav/d/..%5Cx",
        "/dav/d/a/b",
        "/dav/dx",
        "/etc/passwd",
        "../x",
        "//other.example/dav/d/x",
        "http://other.example/dav/d/x",
    ];
    let hrefs = accepted.iter().map(|(href, _)| href).chain(&dropped);
    let content = folder("/dav/d") + &hrefs.map(|href| file(href)).collect::<String>();
    peer.script(&[&multistatus(&content)]);
    let names: Vec<_> = list(dav, b"d")
        .await
        .unwrap()
        .into_iter()
        .map(|entry| entry.name)
        .collect();
    assert_eq!(names, accepted.map(|(_, name)| name));

    let prefixed = "<a:response xmlns:a='DAV:' xmlns='urn:x'><a:href>f</a:href><href>g</href><a:propstat>\
        <a:status>HTTP/1.1 200 OK</a:status><a:prop><a:resourcetype><collection/></a:resourcetype>\
        <b:getlastmodified xmlns:b='DAV:'>Thu, 1 Jan 1970 01:00:01 +0100</b:getlastmodified></a:prop></a:propstat>\
        <a:propstat><a:prop><a:getcontentlength>9</a:getcontentlength></a:prop><a:status>HTTP/1.1 404 X</a:status>\
        </a:propstat></a:response>";
    peer.script(&[&multistatus(prefixed)]);
    let found = dav.stat(b"d/f").await.unwrap();
    assert_eq!(
        (found.file_type, found.size, found.modified),
        (FileType::File, None, Some(UnixMillis(1000)))
    );

    let names: Vec<_> = (0..1500)
        .map(|index| format!("{}{index}", "\u{20ac}".repeat(40)))
        .collect();
    peer.script(&[&multistatus(&names.iter().map(|name| file(name)).collect::<String>())]);
    let entries = list(dav, b"d").await.unwrap();
    assert!(entries.iter().map(|entry| &entry.name).eq(&names));

    for response in [
        multistatus(""),
        multistatus(&folder("/elsewhere/")),
        multistatus(&file(&"x".repeat(1 << 20))),
        multistatus(&(file("a") + &file(&"x&amp;".repeat(10_000)))),
        multistatus(&(file("a") + &"<x>".repeat(100) + &"</x>".repeat(100))),
        multistatus(&(file("a") + &format!("<!--{}-->", "x".repeat(10_000)).repeat(500))),
        multistatus(&file("&unknown;")),
        reply(
            "207",
            &format!("<!DOCTYPE x><multistatus xmlns='DAV:'>{}</multistatus>", file("a")),
        ),
        reply("207", &format!("<multistatus xmlns='DAV:'>{}", file("a"))),
        reply("207", "<html/>"),
        "SSH-2.0-OpenSSH\r\n".into(),
    ] {
        peer.script(&[&response]);
        assert_fails!(list(dav, b"d"), Protocol(_));
    }

    // A folder with only dropped entries is not empty, and a resource of unknown type is not a file.
    peer.script(&[&multistatus(&(folder("/dav/d/") + &file("/dav/d/a%2Fb")))]);
    assert_fails!(dav.remove_folder(b"d"), Failed(_));
    peer.script(&[&multistatus(&resource("/dav/d", ""))]);
    assert_fails!(dav.remove(b"d"), Failed(_));
    assert_eq!(peer.script(&[&multistatus(&file("/dav/other"))]).len(), 1);
    assert_fails!(dav.stat(b"d"), Protocol(_));
}

#[tokio::test]
async fn only_404_and_410_mean_not_found() {
    let peer = Peer::start(None).await;
    let dav = &peer.client(Dialect::WebDav, &Identity::new(), TIMEOUT).await;
    for status in [200, 400, 403, 404, 405, 409, 410, 412, 423, 429, 500, 503, 507, 401] {
        assert!(dav.is_usable());
        peer.script(&[&reply(&status.to_string(), "text")]);
        match (status, dav.stat(b"f").await.unwrap_err()) {
            (404 | 410, NotFound) | (403, Denied(_)) | (405, Unsupported(_)) | (429 | 503, Unreachable(_)) => {}
            (507, Full) | (401, LoginRefused(_)) | (200 | 400 | 409 | 412 | 423 | 500, Failed(_)) => {}
            other => panic!("{other:?}"),
        }
    }
    assert!(!dav.is_usable());
    // All requests have used the first connection.
    assert!(peer.script(&[&reply("500", "")])[0].starts_with("0 "));
    assert_fails!(dav.write(b"f", WriteMode::New), Failed(_));
    let exists = multistatus(&file("/dav/f"));
    peer.script(&[&exists, &reply("404", ""), &reply("412", "")]);
    assert_fails!(dav.rename(b"f", b"g h", false), Exists);
    let request = &peer.script(&[&exists, &multistatus("")])[2];
    assert!(request.contains("overwrite: f") && request.contains(&format!("destination: {}/dav/g%20h", peer.url)));
    assert_fails!(dav.remove(b"f"), Failed(_));
}

#[tokio::test]
async fn incomplete_transfers_fail() {
    let peer = Peer::start(None).await;
    let plain = &peer.client(Dialect::Plain, &Identity::new(), TIMEOUT).await;
    let size = |size: usize| format!("HTTP/1.1 200 X\r\nContent-Length: {size}\r\n\r\n");
    let unframed = "HTTP/1.1 200 X\r\n\r\nabc<close>";
    for response in [
        "HTTP/1.1 200 X\r\nContent-Length: 5\r\n\r\nabc<close>",
        "HTTP/1.1 200 X\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n<close>",
    ] {
        peer.script(&[response]);
        assert_fails!(get(plain, b"f", 0), Unreachable(_));
    }
    peer.script(&[unframed, &size(5)]);
    assert_fails!(get(plain, b"f", 0), Protocol(_));
    peer.script(&[unframed, &size(3)]);
    assert_eq!(get(plain, b"f", 0).await.unwrap(), b"abc");
    peer.script(&[&reply("200", "whole")]);
    assert_fails!(get(plain, b"f", 2), Unsupported(_));
    for range in ["bytes 0-2/3", "bytes 2-4/9", "bytes 2-3/4", "nonsense"] {
        peer.script(&[&reply(&format!("206\r\nContent-Range: {range}"), "abc")]);
        assert_fails!(get(plain, b"f", 2), Protocol(_));
    }
    peer.script(&[&reply("416", ""), &size(5)]);
    assert_fails!(get(plain, b"f", 2), Protocol(_));

    let large = vec![b'x'; 2 * MAX_BUFFERED_BYTES];
    peer.script(&[&reply("201", ""), &size(0)]);
    assert_fails!(put(plain, b"f", WriteMode::Replace, &large), Protocol(_));
    peer.script(&[&reply("507", "")]);
    assert_fails!(put(plain, b"f", WriteMode::Replace, &large), Full);
    // More than the sockets can buffer.
    let huge = Bytes::from(vec![0; 64 << 20]);
    peer.script(&[&(reply("201", "") + STALL)]);
    let mut writer = plain.write(b"f", WriteMode::Replace).await.unwrap();
    assert_fails!(writer.write(huge), Protocol(_));
    assert_fails!(writer.finish(), Protocol(_));

    peer.script(&[CLOSE]);
    *peer.chunked_body.lock() = None;
    let mut writer = plain.write(b"f", WriteMode::Replace).await.unwrap();
    writer.write(large.repeat(4).into()).await.unwrap();
    drop(writer);
    let closed = async {
        while peer.chunked_body.lock().is_none() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, closed).await.unwrap();
    assert!(!peer.chunked_body.lock().take().unwrap().ends_with(b"\r\n0\r\n\r\n"));
}

#[tokio::test]
async fn only_reads_are_repeated_on_a_stale_connection() {
    let peer = Peer::start(None).await;
    let plain = &peer.client(Dialect::Plain, &Identity::new(), TIMEOUT).await;
    peer.script(&[CLOSE, &reply("200", "abc")]);
    assert_eq!(get(plain, b"f", 0).await.unwrap(), b"abc");
    peer.script(&[CLOSE]);
    assert_fails!(put(plain, b"f", WriteMode::Replace, b"x"), Unreachable(_));
    assert_eq!(peer.script(&[&reply("200", ""), CLOSE]).len(), 1);
    assert_fails!(plain.remove(b"f"), Unreachable(_));
    assert_eq!(peer.script(&[CLOSE]).len(), 2);
    assert_fails!(get(plain, b"f", 0), Unreachable(_));
    assert_eq!(peer.script(&[]).len(), 1);
}

#[tokio::test]
async fn stalls_time_out() {
    let identity = Identity::new();
    let body = "HTTP/1.1 200 X\r\nContent-Length: 5\r\n\r\nabc<stall>";
    let listing = "HTTP/1.1 207 X\r\nContent-Length: 500\r\n\r\n<multistatus xmlns='DAV:'><stall>";
    for (index, response) in [STALL, body, listing, STALL, STALL].into_iter().enumerate() {
        let peer = Peer::start(None).await;
        // Nothing depends on how far the operation gets before the timeout, but it must be able to connect.
        let mut dav = peer.client(Dialect::WebDav, &identity, TIMEOUT).await;
        Arc::get_mut(&mut dav.0).unwrap().connector.dialer.timeout = Duration::from_millis(100);
        peer.script(&[response]);
        match index {
            0 | 1 => assert_fails!(get(&dav, b"f", 0), Unreachable(_)),
            2 => assert_fails!(list(&dav, b"f"), Unreachable(_)),
            3 => assert_fails!(
                put(&dav, b"f", WriteMode::Replace, &[0; MAX_BUFFERED_BYTES + 1]),
                Unreachable(_)
            ),
            _ => {
                let mut writer = dav.write(b"f", WriteMode::Replace).await.unwrap();
                assert_fails!(writer.write(vec![0; 64 << 20].into()), Unreachable(_));
            }
        }
    }
}

#[tokio::test]
async fn redirects_carry_no_credentials_to_another_origin() {
    let identity = Identity::new();
    let peer = Peer::start(Some(&identity)).await;
    let other = Peer::start(Some(&identity)).await;
    let plain = &peer.client(Dialect::Plain, &identity, TIMEOUT).await;
    let to = |url: &str| reply(&format!("307\r\nLocation: {url}"), "");
    let away = to(&format!("{}/x?signature=1", other.url));
    peer.script(&[&to("moved"), &away]);
    other.script(&[&reply("206\r\nContent-Range: bytes 2-4/5", "abc")]);
    assert_eq!(get(plain, b"f", 2).await.unwrap(), b"abc");
    let request = &peer.script(&[&away])[1];
    assert!(request.starts_with("0 true get /dav/moved ") && request.contains("authorization: bearer secret"));
    let request = &other.script(&[&reply("404", "")])[0];
    assert!(request.starts_with("0 false get /x?signature=1 ") && !request.contains("authorization"));
    assert_fails!(plain.stat(b"f"), Failed(_));

    peer.script(&[&away]);
    let error = put(plain, b"f", WriteMode::Replace, b"x").await.unwrap_err();
    assert!(
        matches!(&error, Failed(message) if !message.contains("signature")),
        "{error}"
    );
    for url in [
        &other.url.replace("https", "http"),
        &other.url.replace("127.0.0.1", "localhost"),
        &other.url.replace("127.0.0.1", "user@127.0.0.1"),
        "https://169.254.169.254/x",
        "file:///etc/passwd",
    ] {
        peer.script(&[&to(url)]);
        assert_fails!(get(plain, b"f", 0), Failed(_));
    }
    assert_eq!(other.script(&[]).len(), 1);
    peer.script(&[to("f").as_str(); argosy_net::limits::MAX_REDIRECTS + 1]);
    assert_fails!(get(plain, b"f", 0), Protocol(_));
}

/// The input is the body of a response to `PROPFIND`. No name leads out of the folder.
#[test]
fn fuzz_webdav_listings() {
    let runtime = argosy_fuzz::runtime();
    let peer = runtime.block_on(Peer::start(None));
    let client = runtime.block_on(peer.client(Dialect::WebDav, &Identity::new(), TIMEOUT));
    argosy_fuzz::run("webdav_listings", |input| {
        // The space keeps the peer from taking the end of the input for an instruction.
        peer.script(&[&reply("207", &format!("{} ", String::from_utf8_lossy(input)))]);
        for RemoteEntry { name, .. } in runtime.block_on(list(&client, b"d")).unwrap_or_default() {
            assert!(!matches!(&name[..], b"" | b"." | b"..") && !name.contains(&b'/') && !name.contains(&0));
        }
    });
}
