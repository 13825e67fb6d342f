//! The HTTP client for all outbound requests, with timeouts, size limits, CA trust, proxies and an SSRF policy.
//!
//! HTTP and SOCKS5 proxies are taken from the node's environment: `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.

mod pooled;
mod ssrf_guard;
mod verifier;

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, LazyLock, OnceLock};
use std::time::Duration;

use argosy_model::catalog::{ClientTls, FieldError, TlsTrust};
use argosy_model::x509::Certificate;
use argosy_util::connection;
use argosy_util::error::root_cause;
use argosy_util::percent;
use bytes::{Bytes, BytesMut};
use http::{Method, StatusCode, header};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Client, ClientBuilder, Proxy, Request, Url, redirect};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};

pub use self::pooled::{PooledClient, check_url};
pub use self::ssrf_guard::ResolveError;
pub(crate) use self::ssrf_guard::check_address;
pub use self::verifier::server_verifier;
use crate::limits::MAX_REDIRECTS;
use crate::tls::{Identity, TlsIdentityError};

/// A failed outbound request. `server` is its host and port, because the rest of a URL can be secret.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum RequestError {
    #[error("the address is not an http:// or https:// URL")]
    InvalidUrl,
    #[error("{server} sent a redirect that is not a valid URL")]
    InvalidRedirect { server: String },
    #[error("too many redirects (the limit is {MAX_REDIRECTS})")]
    TooManyRedirects,
    #[error("cannot connect to {server}: {source}")]
    Resolve { server: String, source: ResolveError },
    #[error("cannot connect to {server}: {}", connection::describe(.source))]
    Connect { server: String, source: reqwest::Error },
    #[error("cannot connect to {server} with TLS: {}", connection::describe(.source))]
    ConnectTls { server: String, source: reqwest::Error },
    #[error("invalid HTTP response from {server}: {}", connection::describe(.source))]
    Http { server: String, source: reqwest::Error },
    #[error("{server} returned {status}")]
    Status { server: String, status: StatusCode },
    #[error("the response from {server} is incomplete: {}", connection::describe(.source))]
    Body { server: String, source: reqwest::Error },
    #[error("the response from {server} exceeds the limit of {limit} bytes")]
    TooLarge { server: String, limit: usize },
    #[error("the request to {server} timed out after {timeout:?}")]
    Timeout { server: String, timeout: Duration },
    #[error("this node has no trusted CA certificates; install the ca-certificates package and restart the node")]
    NoSystemAuthorities,
    #[error("cannot configure TLS: {0}")]
    TlsConfig(#[from] rustls::Error),
    #[error("invalid TLS settings: {0}")]
    TlsSettings(#[from] FieldError),
    #[error("cannot use the client certificate: {0}")]
    ClientCertificate(#[from] TlsIdentityError),
    #[error("cannot create the HTTP client: {}", root_cause(.0))]
    Client(#[source] reqwest::Error),
}

/// Which servers a client accepts over TLS.
#[derive(Debug, Clone)]
pub enum ServerTrust {
    /// Those certified by a CA that the operating system trusts.
    System,
    /// Those certified by one of these CAs.
    Authorities(Vec<Certificate>),
    /// Any server. Only for content that is signed.
    Unverified,
}

/// The limits of each request.
#[derive(Debug, Clone, Copy)]
pub struct RequestLimits {
    /// Time from the DNS lookup to the last byte of the response.
    pub timeout: Duration,
    /// Maximum size of a response body.
    pub max_response_bytes: usize,
}

/// A client for one exchange with one destination.
///
/// The first request must be for the URL that an administrator configured, which may be internal. Later URLs are
/// assumed to come from the server, and may lead only to the same address or to a public one.
pub struct HttpClient {
    tls: ClientConfig,
    limits: RequestLimits,
    proxies: Matcher,
    /// The address that answered the first request.
    origin: OnceLock<IpAddr>,
}

impl HttpClient {
    /// Creates a client.
    ///
    /// # Errors
    /// Fails if there is no usable CA certificate to trust.
    pub fn new(trust: &ServerTrust, limits: RequestLimits) -> Result<Self, RequestError> {
        Ok(Self {
            tls: tls_config(trust)?,
            limits,
            proxies: Matcher::from_env(),
            origin: OnceLock::new(),
        })
    }

    /// Sends one request and reads the response, whatever its status. Does not follow redirects.
    pub async fn send(&self, request: http::Request<Bytes>) -> Result<http::Response<Bytes>, RequestError> {
        self.execute(Request::try_from(request).map_err(|_| RequestError::InvalidUrl)?)
            .await
    }

    /// Downloads `url`, following redirects. Any final status other than 200 is an error.
    pub async fn download(&self, url: &str) -> Result<Bytes, RequestError> {
        // reqwest could follow redirects, but does not pass IP literals to a resolver that could check them.
        let mut url = Url::parse(url).map_err(|_| RequestError::InvalidUrl)?;
        for _ in 0..=MAX_REDIRECTS {
            let server = server_of(&url)?;
            let response = self.execute(Request::new(Method::GET, url.clone())).await?;
            match response.status() {
                StatusCode::OK => return Ok(response.into_body()),
                status if !status.is_redirection() => return Err(RequestError::Status { server, status }),
                _ => {}
            }
            let location = response.headers().get(header::LOCATION);
            let location = location
                .and_then(|value| value.to_str().ok())
                .filter(|text| !text.is_empty());
            let next = location.and_then(|text| url.join(text).ok());
            url = next.ok_or(RequestError::InvalidRedirect { server })?;
        }
        Err(RequestError::TooManyRedirects)
    }

    async fn execute(&self, request: Request) -> Result<http::Response<Bytes>, RequestError> {
        let server = server_of(request.url())?;
        let timeout = self.limits.timeout;
        let exchange = async {
            let response = self.start(request, server.clone()).await?;
            read(response, server.clone(), self.limits.max_response_bytes).await
        };
        let result = tokio::time::timeout(timeout, exchange).await;
        result.map_err(|_| RequestError::Timeout { server, timeout })?
    }

    /// Sends `request` to an allowed address of its host, or through a proxy.
    async fn start(&self, request: Request, server: String) -> Result<reqwest::Response, RequestError> {
        let proxy = proxy_for(&self.proxies, request.url());
        let addresses = match ssrf_guard::resolve(&server, self.origin.get().copied()).await {
            Ok(addresses) => addresses,
            // Often only the proxy can resolve external names.
            Err(ResolveError::Lookup(_)) if proxy.is_some() => Vec::new(),
            Err(source) => return Err(RequestError::Resolve { server, source }),
        };
        let first = addresses.first().copied();
        let proxy = if first.is_some_and(|address| address.ip().is_loopback()) {
            None
        } else {
            proxy
        };
        let is_proxied = proxy.is_some();
        let client = self.build_client(addresses, proxy).map_err(RequestError::Client)?;
        let response = start(&client, request, server).await?;
        // The proxy's own address is never the origin. Without one, later requests may go to public addresses only.
        let peer = if is_proxied { first } else { response.remote_addr() };
        self.origin
            .get_or_init(|| peer.map_or([255; 4].into(), |peer| peer.ip().to_canonical()));
        Ok(response)
    }

    /// Builds a client that connects only to `proxy` if there is one, and otherwise only to `addresses`.
    fn build_client(&self, addresses: Vec<SocketAddr>, proxy: Option<Intercept>) -> reqwest::Result<Client> {
        match proxy {
            Some(proxy) => client_builder(&self.tls).proxy(to_proxy(&proxy)?).build(),
            None => client_builder(&self.tls)
                .dns_resolver(PinnedResolver(addresses))
                .build(),
        }
    }
}

fn client_builder(tls: &ClientConfig) -> ClientBuilder {
    Client::builder()
        .tls_backend_preconfigured(tls.clone())
        .no_proxy()
        .redirect(redirect::Policy::none())
        .user_agent(concat!("argosy/", env!("CARGO_PKG_VERSION")))
}

fn proxy_for(proxies: &Matcher, url: &Url) -> Option<Intercept> {
    proxies.intercept(&url.as_str().parse().ok()?)
}

fn to_proxy(intercept: &Intercept) -> reqwest::Result<Proxy> {
    // Like an HTTP proxy, a SOCKS proxy resolves the name.
    let proxy = Proxy::all(intercept.uri().to_string().replacen("socks5://", "socks5h://", 1))?;
    Ok(match (intercept.basic_auth(), intercept.raw_auth()) {
        (Some(credentials), _) => proxy.custom_http_auth(credentials.clone()),
        // reqwest puts these into the proxy's URL without encoding a `%`.
        (_, Some((user, password))) => proxy.basic_auth(&percent::encode(user), &percent::encode(password)),
        (None, None) => proxy,
    })
}

/// Sends `request` and waits for the head of the response.
async fn start(client: &Client, request: Request, server: String) -> Result<reqwest::Response, RequestError> {
    let is_tls = request.url().scheme() == "https";
    match client.execute(request).await.map_err(reqwest::Error::without_url) {
        Ok(response) => Ok(response),
        Err(source) if !source.is_connect() => Err(RequestError::Http { server, source }),
        Err(source) if is_tls => Err(RequestError::ConnectTls { server, source }),
        Err(source) => Err(RequestError::Connect { server, source }),
    }
}

/// Reads a body of at most `limit` bytes.
async fn read(
    mut response: reqwest::Response,
    server: String,
    limit: usize,
) -> Result<http::Response<Bytes>, RequestError> {
    let mut body = BytesMut::new();
    loop {
        match response.chunk().await.map_err(reqwest::Error::without_url) {
            Ok(None) => return Ok(http::Response::from(response).map(|_| body.freeze())),
            Ok(Some(chunk)) if body.len() + chunk.len() <= limit => body.extend_from_slice(&chunk),
            Ok(Some(_)) => return Err(RequestError::TooLarge { server, limit }),
            Err(source) => return Err(RequestError::Body { server, source }),
        }
    }
}

/// Returns `HOST:PORT` of an `http://` or `https://` URL.
fn server_of(url: &Url) -> Result<String, RequestError> {
    match (url.scheme(), url.host_str(), url.port_or_known_default()) {
        ("http" | "https", Some(host), Some(port)) => Ok(format!("{host}:{port}")),
        _ => Err(RequestError::InvalidUrl),
    }
}

/// Builds the TLS configuration for one destination. `client_key` is the unsealed `client_key` of `tls`.
///
/// # Errors
/// Fails if there is no usable CA certificate to trust, or if the key does not belong to the client certificate.
pub fn client_config(tls: &ClientTls, client_key: Option<&[u8]>) -> Result<ClientConfig, RequestError> {
    let mut config = plain_config()?;
    config.dangerous().set_certificate_verifier(server_verifier(tls)?);
    if let Some(key) = client_key {
        let identity = Identity::load(&tls.client_chain()?, key)?;
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(identity.certified_key()));
    }
    Ok(config)
}

/// Builds the TLS configuration for a destination that needs no client certificate.
///
/// # Errors
/// Fails if there is no usable CA certificate to trust.
pub fn trust_config(tls: &TlsTrust) -> Result<ClientConfig, RequestError> {
    let authorities = tls.authorities()?;
    if authorities.is_empty() {
        tls_config(&ServerTrust::System)
    } else {
        tls_config(&ServerTrust::Authorities(authorities))
    }
}

/// Returns a configuration that trusts no server. It serves `http://` URLs on a node without CA certificates.
pub fn plain_config() -> Result<ClientConfig, RequestError> {
    tls_config(&ServerTrust::Authorities(Vec::new()))
}

/// Returns the CAs of the operating system.
fn system_roots() -> Result<Arc<RootCertStore>, RequestError> {
    /// Read from disk once.
    static SYSTEM_ROOTS: LazyLock<Arc<RootCertStore>> = LazyLock::new(|| {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        Arc::new(roots)
    });

    if SYSTEM_ROOTS.is_empty() {
        return Err(RequestError::NoSystemAuthorities);
    }
    Ok(SYSTEM_ROOTS.clone())
}

fn root_store(authorities: &[Certificate]) -> Result<Arc<RootCertStore>, RequestError> {
    let mut roots = RootCertStore::empty();
    for certificate in authorities {
        roots.add(certificate.der().into())?;
    }
    Ok(Arc::new(roots))
}

fn tls_config(trust: &ServerTrust) -> Result<ClientConfig, RequestError> {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let schemes = provider.signature_verification_algorithms.supported_schemes();
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;

    let builder = match trust {
        ServerTrust::System => builder.with_root_certificates(system_roots()?),
        ServerTrust::Authorities(certificates) => builder.with_root_certificates(root_store(certificates)?),
        ServerTrust::Unverified => builder
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AcceptAnyServerCert(schemes))),
    };

    Ok(builder.with_no_client_auth())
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
mod tests;
