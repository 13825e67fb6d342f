use rustls::SupportedProtocolVersion;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::*;

/// Serves the entry of `responses` for each request's path, optionally over TLS, and closes the connection.
async fn serve(listener: TcpListener, tls: Option<TlsAcceptor>, responses: Vec<(&'static str, Vec<u8>)>) {
    loop {
        let (stream, _) = listener.accept().await.unwrap();
        match &tls {
            Some(tls) => {
                if let Ok(stream) = tls.accept(stream).await {
                    respond(stream, &responses).await;
                }
            }
            None => respond(stream, &responses).await,
        }
    }
}

async fn respond(mut stream: impl AsyncRead + AsyncWrite + Unpin, responses: &[(&'static str, Vec<u8>)]) {
    let mut request = Vec::new();
    while !request.ends_with(b"\r\n\r\n") {
        request.push(stream.read_u8().await.unwrap());
    }
    let request = String::from_utf8(request).unwrap();
    let path = request.split(' ').nth(1).unwrap();
    let response = responses.iter().find(|(known, _)| *known == path);
    let _ = stream.write_all(&response.unwrap().1).await;
    let _ = stream.shutdown().await;
}

/// Returns an acceptor whose certificate is expired, self-signed and issued for a different name.
fn acceptor(version: &'static SupportedProtocolVersion) -> TlsAcceptor {
    let key = rcgen::KeyPair::generate().unwrap();
    let mut params = rcgen::CertificateParams::new(vec!["other.example".to_owned()]).unwrap();
    params.not_after = rcgen::date_time_ymd(2020, 1, 1);
    let certificate = params.self_signed(&key).unwrap().der().clone();
    let key = rustls_pki_types::PrivateKeyDer::try_from(key.serialize_der()).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[version])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key)
        .unwrap();
    TlsAcceptor::from(Arc::new(config))
}

async fn listen(scheme: &str) -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("{scheme}://{}", listener.local_addr().unwrap());
    (listener, url)
}

const LIMITS: RequestLimits = RequestLimits {
    timeout: Duration::from_secs(60),
    max_response_bytes: 100_000,
};

fn client(trust: &ServerTrust) -> HttpClient {
    let mut client = HttpClient::new(trust, LIMITS).unwrap();
    client.proxies = Matcher::builder().build_lossy();
    client
}

async fn check(url: &str, expected: Result<&str, &str>) {
    match (client(&ServerTrust::Unverified).download(url).await, expected) {
        (Ok(found), Ok(body)) => assert_eq!(found, body.as_bytes(), "{url}"),
        (Err(reason), Err(part)) => assert!(reason.to_string().contains(part), "{url}: {reason}"),
        (found, _) => panic!("{url}: {found:?}"),
    }
}

#[tokio::test]
async fn limits_response_size_and_redirect_targets() {
    let ok = |body: &[u8]| [b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n", body].concat();
    let redirect_to = |location: &str| {
        format!("HTTP/1.1 302 Found\r\nLocation: {location}\r\nContent-Length: 0\r\n\r\n").into_bytes()
    };
    for version in [&rustls::version::TLS12, &rustls::version::TLS13] {
        let (plain, http) = listen("http").await;
        let (secure, https) = listen("https").await;
        let responses = vec![
            ("/ca.crl?x=1", ok(b"list")),
            ("/moved", redirect_to("/ca.crl?x=1")),
            ("/plain", redirect_to(&format!("{http}/moved"))),
            ("/secure", redirect_to(&format!("{https}/moved"))),
            ("/back", redirect_to(&format!("{https}/plain"))),
            ("/round", redirect_to("/round")),
            ("/relative", redirect_to("ca.crl?x=1")),
            ("/pki/old/parent", redirect_to("../../ca.crl?x=1")),
            ("/ca.crl", redirect_to("?x=1")),
            (
                "/name",
                redirect_to(&format!("{}/moved", http.replace("127.0.0.1", "localhost"))),
            ),
            ("/schemeless", redirect_to("//127.0.0.2:1/ca.crl")),
            ("/decimal", redirect_to("http://2130706434:1/ca.crl")),
            ("/mapped", redirect_to("http://[::ffff:127.0.0.2]:1/ca.crl")),
            ("/later", redirect_to("/machine")),
            ("/ftp", redirect_to("ftp://127.0.0.1/ca.crl")),
            ("/file", redirect_to("file:///etc/passwd")),
            ("/nowhere", redirect_to("")),
            ("/machine", redirect_to("http://127.0.0.2:1/ca.crl")),
            ("/cloud", redirect_to("http://169.254.169.254/latest/meta-data/")),
            ("/gone", b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n".to_vec()),
            ("/long", ok(&vec![0; LIMITS.max_response_bytes + 1])),
            ("/ssh", b"SSH-2.0-OpenSSH\r\n".to_vec()),
        ];
        tokio::spawn(serve(plain, None, responses.clone()));
        tokio::spawn(serve(secure, Some(acceptor(version)), responses));
        for (path, expected) in [
            ("/ca.crl?x=1", Ok("list")),
            ("/moved", Ok("list")),
            ("/plain", Ok("list")),
            ("/secure", Ok("list")),
            ("/back", Ok("list")),
            ("/relative", Ok("list")),
            ("/pki/old/parent", Ok("list")),
            ("/ca.crl", Ok("list")),
            ("/name", Ok("list")),
            ("/schemeless", Err("non-public address 127.0.0.2")),
            ("/decimal", Err("non-public address 127.0.0.2")),
            ("/mapped", Err("non-public address")),
            ("/later", Err("non-public address 127.0.0.2")),
            ("/round", Err("too many redirects")),
            ("/ftp", Err("not an http:// or https:// URL")),
            ("/file", Err("not")),
            ("/nowhere", Err("not")),
            ("/machine", Err("non-public address 127.0.0.2")),
            ("/cloud", Err("non-public address 169.254.169.254")),
            ("/gone", Err("404")),
            ("/long", Err("exceeds the limit")),
            ("/ssh", Err("invalid HTTP response")),
        ] {
            check(&format!("{http}{path}"), expected).await;
            check(&format!("{https}{path}"), expected).await;
        }
    }
    let (silent, url) = listen("https").await;
    tokio::spawn(async move { drop(silent.accept().await) });
    check(&url, Err("with TLS")).await;
}

#[tokio::test]
async fn client_connects_only_to_checked_addresses() {
    let (listener, _) = listen("http").await;
    let address = listener.local_addr().unwrap();
    tokio::spawn(serve(
        listener,
        None,
        vec![("/", b"HTTP/1.1 204 No Content\r\n\r\n".to_vec())],
    ));
    // This name does not resolve, so the request succeeds only without a second lookup.
    let request = client(&ServerTrust::Unverified)
        .build_client(vec![address], None)
        .unwrap()
        .get(format!("http://crl.invalid:{}/", address.port()));
    assert_eq!(request.send().await.unwrap().remote_addr(), Some(address));
}

#[tokio::test]
async fn rejects_untrusted_and_silent_servers() {
    let (listener, url) = listen("https").await;
    tokio::spawn(serve(listener, Some(acceptor(&rustls::version::TLS13)), Vec::new()));
    let ca = argosy_model::x509::testing::issuer("Other");
    let trust = ServerTrust::Authorities(vec![argosy_model::x509::testing::anchor(&ca)]);
    let error = client(&trust).download(&url).await.unwrap_err();
    assert!(error.to_string().contains("invalid peer certificate"), "{error}");

    let (_silent, url) = listen("http").await;
    let mut impatient = client(&trust);
    impatient.limits.timeout = Duration::from_millis(50);
    let error = impatient.download(&url).await.unwrap_err();
    assert!(matches!(error, RequestError::Timeout { .. }), "{error}");
}

#[tokio::test]
async fn proxy_serves_external_hosts_under_the_same_policy() {
    let (proxy, proxy_url) = listen("http").await;
    let (local, local_url) = listen("http").await;
    let ok = |body: &str| format!("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{body}").into_bytes();
    let redirect = b"HTTP/1.1 302 Found\r\nLocation: http://10.0.0.1/\r\nContent-Length: 0\r\n\r\n".to_vec();
    let responses = vec![("http://192.0.2.1/a", ok("proxied")), ("http://192.0.2.1/b", redirect)];
    tokio::spawn(serve(proxy, None, responses));
    tokio::spawn(serve(local, None, vec![("/", ok("direct"))]));
    let download = async |url: &str| {
        let mut client = client(&ServerTrust::Unverified);
        client.proxies = Matcher::builder().all(proxy_url.clone()).build_lossy();
        client.download(url).await
    };
    assert_eq!(download("http://192.0.2.1/a").await.unwrap(), "proxied");
    assert_eq!(download(&local_url).await.unwrap(), "direct");
    let error = download("http://192.0.2.1/b").await.unwrap_err();
    assert!(matches!(error, RequestError::Resolve { .. }), "{error}");
}

#[tokio::test]
async fn server_behind_proxy_cannot_redirect_to_the_proxys_machine() {
    let (proxy, proxy_url) = listen("http").await;
    let (local, local_url) = listen("http").await;
    let redirect = format!("HTTP/1.1 302 Found\r\nLocation: {local_url}/\r\nContent-Length: 0\r\n\r\n");
    // This name is not valid in DNS, so its lookup fails without a query.
    tokio::spawn(serve(
        proxy,
        None,
        vec![("http://crl..invalid/", redirect.into_bytes())],
    ));
    let secret = b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\nsecret".to_vec();
    tokio::spawn(serve(local, None, vec![("/", secret)]));
    let mut client = client(&ServerTrust::Unverified);
    client.proxies = Matcher::builder().all(proxy_url).build_lossy();
    let error = client.download("http://crl..invalid/").await.unwrap_err();
    assert!(error.to_string().contains("non-public address 127.0.0.1"), "{error}");
}

fn pooled(allow_private_network: bool, proxy: Option<&str>) -> PooledClient {
    let tls = tls_config(&ServerTrust::Unverified).unwrap();
    let mut client = PooledClient::new(tls, LIMITS, allow_private_network).unwrap();
    client.proxies = Matcher::builder()
        .all(proxy.unwrap_or_default().to_owned())
        .build_lossy();
    client
}

fn get(url: &str) -> http::Request<Bytes> {
    http::Request::get(url).body(Bytes::new()).unwrap()
}

#[tokio::test]
async fn pooled_client_rejects_private_and_metadata_literals() {
    let private = "127.0.0.1 localhost LOCALHOST. 2130706433 0x7f.1 0177.0.0.1 0 10.1.2.3 [::1] [::ffff:10.0.0.1] [64:ff9b::a00:1]";
    let metadata = "169.254.169.254 2852039166 [::ffff:a9fe:a9fe] [fd00:ec2::254] [fe80::1] 168.63.129.16";
    for (hosts, is_metadata) in [(private, false), (metadata, true)] {
        for host in hosts.split(' ') {
            let url = format!("http://{host}:1/token");
            assert_eq!(check_url(&url.parse().unwrap(), true).is_err(), is_metadata, "{host}");
            assert!(check_url(&url.parse().unwrap(), false).is_err(), "{host}");
            for proxy in [None, Some("http://127.0.0.1:1")] {
                let error = pooled(is_metadata, proxy).send(get(&url)).await.unwrap_err();
                assert!(matches!(error, RequestError::Resolve { .. }), "{host}: {error}");
                assert!(!error.to_string().contains("token"), "{error}");
            }
        }
    }
    assert_eq!(
        check_url(&"https://erp.example.org/x".parse().unwrap(), false).unwrap(),
        "erp.example.org:443"
    );
}

#[tokio::test]
async fn pooled_client_checks_resolved_addresses_and_follows_no_redirect() {
    let (listener, url) = listen("http").await;
    let redirect = b"HTTP/1.1 302 Found\r\nConnection: close\r\nLocation: /long\r\n\r\n".to_vec();
    let long = [
        &b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n"[..],
        &vec![0; LIMITS.max_response_bytes + 1],
    ]
    .concat();
    tokio::spawn(serve(listener, None, vec![("/", redirect), ("/long", long)]));
    let url = url.replace("127.0.0.1", "localhost");
    // `send` would reject this name before it is resolved.
    let direct = pooled(false, None).build(None, |builder| builder).unwrap();
    let error = direct.get(&url).send().await.unwrap_err();
    let cause = root_cause(&error).to_string();
    assert!(cause.contains("is not a public address"), "{cause}");

    let client = pooled(true, None);
    let long = format!("{url}/long");
    assert_eq!(client.send(get(&url)).await.unwrap().status(), 302);
    assert_eq!(client.send_ignoring_body(get(&long)).await.unwrap().0, 200);
    let error = client.send(get(&long)).await.unwrap_err();
    assert!(matches!(error, RequestError::TooLarge { .. }), "{error}");
}

#[tokio::test]
async fn pooled_client_leaves_a_name_to_the_proxy_only_if_private_addresses_are_allowed() {
    let (listener, proxy) = listen("http").await;
    let ok = b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n".to_vec();
    // This name is not valid in DNS, so its lookup fails without a query.
    let unknown = "http://erp..invalid/";
    let public = "http://8.8.8.8/";
    tokio::spawn(serve(listener, None, vec![(unknown, ok.clone()), (public, ok)]));
    let strict = pooled(false, Some(&proxy));
    let lenient = pooled(true, Some(&proxy));
    assert_eq!(strict.send(get(public)).await.unwrap().status(), 200);
    assert_eq!(lenient.send(get(unknown)).await.unwrap().status(), 200);
    for url in [unknown, "https://erp..invalid/"] {
        let error = strict.send(get(url)).await.unwrap_err();
        assert!(
            matches!(
                error,
                RequestError::Resolve {
                    source: ResolveError::UncheckedProxy,
                    ..
                }
            ),
            "{error}"
        );
    }
}

#[tokio::test]
async fn socks_proxy_serves_requests_under_the_same_policy() {
    let (listener, proxy) = listen("socks5").await;
    let proxy = proxy.replace("://", "://al:p%2541@");
    let accept = async |request: &[u8], response: &str| {
        let (mut stream, _) = listener.accept().await.unwrap();
        let [_, methods] = stream.read_u16().await.unwrap().to_be_bytes();
        stream.read_exact(&mut vec![0; methods.into()]).await.unwrap();
        for (reply, expected) in [(b"\x05\x02", &b"\x01\x02al\x04p%41"[..]), (b"\x01\x00", request)] {
            stream.write_all(reply).await.unwrap();
            let mut received = vec![0; expected.len()];
            stream.read_exact(&mut received).await.unwrap();
            assert_eq!(received, expected);
        }
        stream.write_all(b"\x05\x00\x00\x01addrpp").await.unwrap();
        let response = format!("HTTP/1.1 {response}\r\nConnection: close\r\n\r\n");
        respond(stream, &[("/", response.into_bytes())]).await;
    };
    // This name is not valid in DNS, so its lookup fails without a query.
    let url = "http://erp..invalid/";
    let request = b"\x05\x01\x00\x03\x0cerp..invalid\x00\x50";
    let strict = pooled(false, Some(&proxy));
    let lenient = pooled(true, Some(&proxy));
    tokio::join!(accept(request, "200 OK"), async {
        assert_eq!(lenient.send(get(url)).await.unwrap().status(), 200)
    });
    for (client, url) in [
        (&strict, url),
        (&strict, "http://10.0.0.1/"),
        (&lenient, "http://169.254.169.254/"),
    ] {
        let error = client.send(get(url)).await.unwrap_err();
        assert!(matches!(error, RequestError::Resolve { .. }), "{url}: {error}");
    }
    let mut client = client(&ServerTrust::Unverified);
    client.proxies = Matcher::builder().all(proxy).build_lossy();
    tokio::join!(accept(request, "302 Found\r\nLocation: http://127.0.0.1:1/"), async {
        let error = client.download(url).await.unwrap_err();
        assert!(error.to_string().contains("non-public address 127.0.0.1"), "{error}");
    });
}

#[tokio::test]
async fn pooled_client_replaces_stale_connections() {
    let (listener, url) = listen("http").await;
    // Each connection answers one request, and is reset when the next arrives.
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            tokio::spawn(async move {
                let mut request = Vec::new();
                while !request.ends_with(b"\r\n\r\n") {
                    let Ok(byte) = stream.read_u8().await else { return };
                    request.push(byte);
                }
                let _ = stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await;
                let _ = stream.read_u8().await;
            });
        }
    });
    let client = pooled(true, None);
    let send = async || client.send(get(&url)).await.unwrap();
    tokio::join!(send(), send(), send());
    for _ in 0..4 {
        assert_eq!(client.send_once(get(&url)).await.unwrap().status(), 204);
        assert_eq!(send().await.status(), 204);
    }
}
