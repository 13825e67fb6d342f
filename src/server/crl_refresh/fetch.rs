//! Downloads a CRL from an `http://` or `https://` URL, with limits on size and redirects.
//!
//! The server is not authenticated: over TLS, any certificate is accepted. This is safe because a CRL is signed by its
//! CA and is used only if it is newer than the stored one. It also avoids needing a CRL to verify the server that
//! publishes the CRL (RFC 5280, section 8). As with plain HTTP, an on-path attacker cannot forge a CRL, and a withheld
//! one is noticed when the stored CRL becomes stale.

use std::error::Error;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Client, Response, StatusCode, Url, header, redirect};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

use super::ssrf_guard::{self, ResolveError};
use crate::server::limits::{MAX_CRL_REDIRECTS, MAX_CRL_RESPONSE_BYTES};

/// A failure to download a revocation list. `server` is the host and port of the request that failed.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    #[error("`{0}` is not an http:// or https:// URL")]
    InvalidUrl(String),
    #[error("{server} sent a redirect that is not a valid URL")]
    InvalidRedirect { server: String },
    #[error("too many redirects (the limit is {MAX_CRL_REDIRECTS})")]
    TooManyRedirects,
    #[error("cannot connect to {server}: {source}")]
    Resolve { server: String, source: ResolveError },
    #[error("cannot connect to {server}: {}", root_cause(.source))]
    Connect { server: String, source: reqwest::Error },
    #[error("TLS handshake with {server} failed: {}", root_cause(.source))]
    ConnectTls { server: String, source: reqwest::Error },
    #[error("invalid HTTP response from {server}: {}", root_cause(.source))]
    Http { server: String, source: reqwest::Error },
    #[error("{server} returned {status}")]
    Status { server: String, status: StatusCode },
    #[error("the response from {server} is incomplete: {}", root_cause(.source))]
    Body { server: String, source: reqwest::Error },
    #[error("the response from {server} exceeds the limit of {MAX_CRL_RESPONSE_BYTES} bytes")]
    TooLarge { server: String },
    #[error("cannot configure TLS: {0}")]
    TlsConfig(#[from] rustls::Error),
    #[error("cannot create the HTTP client: {}", root_cause(.0))]
    Client(#[source] reqwest::Error),
}

/// Returns the innermost error, because reqwest's own message omits the cause.
fn root_cause(error: &reqwest::Error) -> &dyn Error {
    let mut cause: &dyn Error = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause
}

/// Downloads an `http://` or `https://` URL. The caller limits the total time.
///
/// Redirects are followed here instead of by reqwest, so that [`ssrf_guard`] checks every hop. That includes IP literals,
/// which reqwest does not pass to a resolver.
pub async fn fetch(url: &str) -> Result<Bytes, FetchError> {
    let mut url = Url::parse(url).map_err(|_| FetchError::InvalidUrl(url.to_owned()))?;
    let mut origin = None;
    for _ in 0..=MAX_CRL_REDIRECTS {
        let (server, response) = get(&url, origin).await?;
        match response.status() {
            StatusCode::OK => return read_body(server, response).await,
            status if !status.is_redirection() => return Err(FetchError::Status { server, status }),
            _ => {}
        }
        let location = response.headers().get(header::LOCATION);
        let location = location
            .and_then(|value| value.to_str().ok())
            .filter(|text| !text.is_empty());
        // Without the peer's address the next hop cannot be checked, so the redirect is rejected.
        let (Some(next), Some(peer)) = (location.and_then(|text| url.join(text).ok()), response.remote_addr()) else {
            return Err(FetchError::InvalidRedirect { server });
        };
        origin.get_or_insert(peer.ip().to_canonical());
        url = next;
    }
    Err(FetchError::TooManyRedirects)
}

/// Sends one request to an allowed address of the URL's host. Returns the server's name and its response.
async fn get(url: &Url, origin: Option<IpAddr>) -> Result<(String, Response), FetchError> {
    let ("http" | "https", Some(host), Some(port)) = (url.scheme(), url.host_str(), url.port_or_known_default()) else {
        return Err(FetchError::InvalidUrl(url.to_string()));
    };
    let server = format!("{host}:{port}");
    let addresses = match ssrf_guard::resolve(host.trim_matches(['[', ']']), port, origin).await {
        Ok(addresses) => addresses,
        Err(source) => return Err(FetchError::Resolve { server, source }),
    };
    match build_client(addresses)?.get(url.clone()).send().await {
        Ok(response) => Ok((server, response)),
        Err(source) if !source.is_connect() => Err(FetchError::Http { server, source }),
        Err(source) if url.scheme() == "https" => Err(FetchError::ConnectTls { server, source }),
        Err(source) => Err(FetchError::Connect { server, source }),
    }
}

async fn read_body(server: String, mut response: Response) -> Result<Bytes, FetchError> {
    let mut body = BytesMut::new();
    loop {
        match response.chunk().await {
            Ok(None) => return Ok(body.freeze()),
            Ok(Some(chunk)) if body.len() + chunk.len() <= MAX_CRL_RESPONSE_BYTES => body.extend_from_slice(&chunk),
            Ok(Some(_)) => return Err(FetchError::TooLarge { server }),
            Err(source) => return Err(FetchError::Body { server, source }),
        }
    }
}

/// Builds a client that resolves every name to `addresses` and ignores proxy variables.
fn build_client(addresses: Vec<SocketAddr>) -> Result<Client, FetchError> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let verifier = AcceptAnyServerCert(provider.signature_verification_algorithms.supported_schemes());
    let tls = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    Client::builder()
        .tls_backend_preconfigured(tls)
        .dns_resolver(PinnedResolver(addresses))
        .no_proxy()
        .redirect(redirect::Policy::none())
        .user_agent(concat!("argosy/", env!("CARGO_PKG_VERSION")))
        .build()
        .map_err(FetchError::Client)
}

/// Returns addresses that were already checked. A second DNS lookup could return others (DNS rebinding).
struct PinnedResolver(Vec<SocketAddr>);

impl Resolve for PinnedResolver {
    fn resolve(&self, _name: Name) -> Resolving {
        let addresses: Addrs = Box::new(self.0.clone().into_iter());
        Box::pin(async move { Ok(addresses) })
    }
}

/// Accepts any server certificate without parsing it.
///
/// Handshake signatures are not verified either. They prove nothing for an unverified certificate, and cannot be
/// checked with the legacy certificate formats that internal servers often use.
#[derive(Debug)]
struct AcceptAnyServerCert(Vec<SignatureScheme>);

impl ServerCertVerifier for AcceptAnyServerCert {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.clone()
    }
}

#[cfg(test)]
mod tests {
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
                Some(tls) => respond(tls.accept(stream).await.unwrap(), &responses).await,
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

    async fn check(url: &str, expected: Result<&str, &str>) {
        match (fetch(url).await, expected) {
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
            let ((plain, http), (secure, https)) = (listen("http").await, listen("https").await);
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
                ("/long", ok(&vec![0; MAX_CRL_RESPONSE_BYTES + 1])),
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
        check(&url, Err("TLS handshake with")).await;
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
        let request = build_client(vec![address])
            .unwrap()
            .get(format!("http://crl.invalid:{}/", address.port()));
        assert_eq!(request.send().await.unwrap().remote_addr(), Some(address));
    }
}
